//! Runs plans through a load generator, which books each ride when it is due. A generator never repeats a failed call.
//!
//! The generator of an HTTP library is a child process, with this protocol:
//!
//! ```text
//!     environment       JANGBU_CA, JANGBU_TOKEN and JANGBU_CLUSTER_ID
//!     arguments         for each client, the nodes' addresses, separated by commas
//!     standard input    for each ride, a line:  DUE_MS CLIENT_INDEX TRANSACTION_ID RIDER DRIVER
//!                       then the line `run`, which starts the clock at 0
//!     standard output   for each ride, a line:  DUE_MS STARTED_MS ENDED_MS HOLD CAPTURE
//! ```
//!
//! `HOLD` and `CAPTURE` are `ok` or the name of the library's error. A refusal by the library's own queue is
//! `OverloadedLocally`. `CAPTURE` is `-` if the hold has failed.
//!
//! The generator writes its lines, in any order, when the last ride has ended. It then reads the next plan, and keeps
//! its clients. All generators book the same ride as `rust_generator`.

use std::{io, process::Stdio, time::Duration};

use jangbu_client::Transactions;
use jangbu_cluster::local_cluster::LocalCluster;
use jangbu_program::failure::{Failure, IoContext as _};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, BufWriter},
    process::{Child, ChildStdin},
    time::timeout,
};

use super::{
    Workload,
    access::Access,
    library::{Library, Paths},
    measurement::{Measurement, Spike},
    rides::{Phase, Planner, Ride, RideResult},
    rust_generator,
};
use crate::capacity;

/// How long a generator may run after its last ride was due. The libraries' deadlines end a ride within 20 s, and the
/// rest is for a generator that has fallen behind.
const MARGIN: Duration = Duration::from_secs(90);

/// The load after a spike, as a share of the capacity.
const RECOVERY_LOAD: f64 = 0.1;

/// The workload of a library.
pub struct Rides<'a> {
    library: Library,
    paths: &'a Paths,
    access: Access,
    planner: Planner,
}

impl<'a> Rides<'a> {
    pub async fn prepare(cluster: &LocalCluster, library: Library, paths: &'a Paths) -> Result<Self, Failure> {
        let access = Access::prepare(cluster, library).await?;
        Ok(Rides { library, paths, access, planner: Planner::default() })
    }

    /// Starts a generator, and warms it up for a load of `rides_per_second`.
    async fn start_generator(&mut self, clients_count: u32, rides_per_second: u32) -> Result<Generator, Failure> {
        let mut generator = Generator::start(self.library, self.paths, &self.access, clients_count)?;
        generator.run(&self.planner.plan(&[Phase::warm_up(rides_per_second)], clients_count)?).await?;
        Ok(generator)
    }
}

impl Workload for Rides<'_> {
    async fn find_capacity(&mut self, clients_count: u32, estimate: Option<u32>) -> Result<u32, Failure> {
        let mut generator = self.start_generator(clients_count, estimate.unwrap_or(capacity::FIRST_RATE)).await?;
        let trial = async |per_second: u32| -> Result<Vec<Duration>, Failure> {
            let plan = self.planner.plan(&[Phase { per_second, seconds: capacity::TRIAL_SECONDS }], clients_count)?;
            let results = generator.run(&plan).await?;
            let completed = results.iter().filter(|ride| ride.is_completed());
            Ok(completed.map(|ride| Duration::from_millis(ride.ended_ms.into())).collect())
        };
        capacity::highest_goodput(estimate, trial).await
    }

    async fn offer(&mut self, spike: Spike) -> Result<Measurement, Failure> {
        let plan = self.planner.plan(&spike.phases(RECOVERY_LOAD), spike.clients_count)?;
        let mut generator = self.start_generator(spike.clients_count, spike.capacity).await?;
        Ok(Measurement::of_rides(spike, &generator.run(&plan).await?))
    }
}

/// A load generator with its clients. It ends when it is dropped.
enum Generator {
    Process(Box<Child>),
    Rust(Vec<Transactions>),
}

impl Generator {
    /// Starts a generator, which inherits the CPU of this process.
    fn start(library: Library, paths: &Paths, access: &Access, clients_count: u32) -> Result<Generator, Failure> {
        let Some(mut command) = library.command(paths) else {
            return rust_generator::connect(access, clients_count).map(Generator::Rust);
        };
        command.env("JANGBU_CA", &access.ca).env("JANGBU_TOKEN", access.token.reveal());
        command.env("JANGBU_CLUSTER_ID", &access.cluster_id);
        command.args(access.addresses(clients_count).iter().map(|nodes| nodes.join(",")));
        // In a process group of its own, the generator doesn't get the terminal's Ctrl-C, which this program handles.
        command.process_group(0).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let child = command.spawn().during(|| format!("starting the load generator for {}", library.name()))?;
        Ok(Generator::Process(Box::new(child)))
    }

    /// Waits until all rides of the plan have ended, and returns their results in any order.
    async fn run(&mut self, plan: &[Ride]) -> Result<Vec<RideResult>, Failure> {
        let last_due_ms = plan.last().map_or(0, |ride| ride.due_ms);
        let limit = Duration::from_millis(u64::from(last_due_ms)) + MARGIN;
        let running = async {
            match self {
                Generator::Process(child) => run_in_child(child, plan).await,
                Generator::Rust(ledgers) => Ok(rust_generator::run(ledgers, plan).await),
            }
        };
        let Ok(results) = timeout(limit, running).await else {
            return Err(Failure::general(format!("the load generator didn't finish within {} s", limit.as_secs())));
        };
        results
    }
}

async fn run_in_child(child: &mut Child, plan: &[Ride]) -> Result<Vec<RideResult>, Failure> {
    let input = child.stdin.as_mut().expect("the input is a pipe");
    write_plan(input, plan).await.during(|| "writing to the load generator".into())?;

    let output = child.stdout.as_mut().expect("the output is a pipe");
    let mut lines = BufReader::new(output).lines();
    let mut results = Vec::with_capacity(plan.len());
    while results.len() < plan.len() {
        let Some(line) = lines.next_line().await.during(|| "reading from the load generator".into())? else {
            return Err(Failure::general("the load generator exited before reporting all rides"));
        };
        let Some(result) = parse_result(&line) else {
            return Err(Failure::general(format!(
                "the load generator wrote `{line}`, which is not a valid ride result"
            )));
        };
        results.push(result);
    }
    Ok(results)
}

async fn write_plan(input: &mut ChildStdin, plan: &[Ride]) -> io::Result<()> {
    let mut input = BufWriter::new(input);
    for ride in plan {
        let Ride { due_ms, client_index, rider, driver, .. } = ride;
        let line = format!("{due_ms} {client_index} {} {rider} {driver}\n", ride.transaction_id());
        input.write_all(line.as_bytes()).await?;
    }
    input.write_all(b"run\n").await?;
    input.flush().await
}

fn parse_result(line: &str) -> Option<RideResult> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [due_ms, started_ms, ended_ms, hold, capture] = fields[..] else {
        return None;
    };
    Some(RideResult {
        due_ms: due_ms.parse().ok()?,
        started_ms: started_ms.parse().ok()?,
        ended_ms: ended_ms.parse().ok()?,
        hold: hold.to_owned(),
        capture: capture.to_owned(),
    })
}
