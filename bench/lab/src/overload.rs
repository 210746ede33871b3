//! `jangbu-lab overload`: goodput and latency of a cluster that is offered many times its capacity.
//!
//! ```text
//!     CPU 0          three nodes with TLS, perhaps with a part of it only       confinement
//!     CPU 1          this program: the clients, and an import beside            client, transport
//!                    health probes, elections, the nodes' CPU time              observer
//! ```
//!
//! Each kind of client gets fresh nodes, whose capacity is measured first. The steps then offer multiples of it on the
//! same connections, and a last step measures the recovery. No client uses a library: `rush` measures the libraries.
//!
//! Invariants
//! * An interrupted run stops its nodes, removes their control group, and reports what it has measured.

mod client;
mod grpc_connection;
mod http_client;
mod observer;
mod report;
mod transport;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use clap::Args;
use futures_util::future::try_join;
use jangbu_cli::{
    development::{
        dev::{self, StartArgs},
        load::{self, Run, driver::Step, open_loop::Load, report::Summary, tally::Tally},
    },
    monitoring::verify,
};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_program::{
    credentials::SharedTransport,
    failure::Failure,
    interruption::{self, Shutdown},
    output::{self, Output},
    progress, text,
};

use crate::{
    capacity,
    confinement::Confinement,
    nodes,
    overload::{
        client::{Kind, LoadClient},
        observer::Observer,
        report::{Curve, Report, StepResult},
        transport::CountingTransport,
    },
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab overload                                          three kinds of clients
  jangbu-lab overload --clients backoff --connections 2000     one kind, on many connections
  jangbu-lab overload --jangbud OTHER                          a different build of the node
  jangbu-lab overload --steps 1,3 --seconds 5                  a quick run")]
pub struct Arguments {
    /// The kinds of clients to test, one after the other.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "backoff,retry-storm,http")]
    clients: Vec<Kind>,
    /// Number of clients, each with its own connection.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=5_000))]
    connections: u32,
    /// The offered load, as multiples of the capacity.
    #[arg(long, value_name = "MULTIPLES", value_delimiter = ',', default_value = "1,3,10")]
    steps: Vec<f64>,
    /// Duration of each step.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(2..=3_600))]
    seconds: u32,
    /// The combined CPU share of all nodes. A value below 100% requires root and cgroups.
    #[arg(long, value_name = "SHARE", default_value = "20%", value_parser = text::share)]
    cpu: u32,
    /// Path to the node binary. Default: `jangbud` in the same directory as this binary.
    #[arg(long, value_name = "PATH")]
    jangbud: Option<PathBuf>,
    /// A directory for the nodes' data. It is created at the start and removed at the end.
    #[arg(long, value_name = "DIR", default_value_os_t = nodes::default_directory())]
    dir: PathBuf,
}

/// For preparations and checks, which may follow an overload.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client waits for an answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// Of all requests, those that read balances, in millionths.
const READ: u32 = 500_000;

/// The share of the capacity that a bystander asks for throughout: it pays in another ledger, at the third node.
const BYSTANDER: f64 = 0.01;

/// Of all transfers, those in two phases: half of them are new, and half post or void earlier ones.
const TWO_PHASE: u32 = 120_000;

/// Requests that are due beyond it aren't sent. Each takes some 10 KB.
const IN_FLIGHT_MAX: u32 = 50_000;

/// The load after the steps, in multiples of the capacity.
const RECOVERY: f64 = 0.5;

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        let directory = nodes::new_directory(&self.dir)?;
        let mut shutdown = interruption::graceful_shutdown("stopping the nodes and reporting the results so far");
        let mut report = Report::new(self.connections, self.seconds);
        let mut ended = self.measure(directory.path(), &mut report, &mut shutdown).await;
        drop(directory);
        if shutdown.check().is_err() {
            interruption::rolled_back();
            ended = Err(shutdown.failure());
        }
        report.cut_short = ended.as_ref().err().map(|failure| failure.message.clone());
        output::show(output, &report, Report::text)?;
        ended
    }

    async fn measure(&self, directory: &Path, report: &mut Report, shutdown: &mut Shutdown) -> Result<(), Failure> {
        let confinement = Confinement::new(directory, &dev::jangbud(self.jangbud.as_deref())?, self.cpu)?;
        report.cpu_percent = confinement.cpu_percent;
        for kind in &self.clients {
            let bar = progress::spinner(format!("{kind}: starting nodes"));
            let directory = directory.join(kind.to_string());
            let arguments = StartArgs {
                jangbud: Some(confinement.program.clone()),
                network: Some("metro".into()),
                ..StartArgs::three_in(&directory)
            };
            let (cluster, _nodes) = shutdown.or(nodes::start(&arguments, TIMEOUT)).await?;
            let experiment = Experiment {
                arguments: self,
                kind: *kind,
                observer: Observer::start(cluster)?,
                ack_log: directory.join("acknowledged"),
            };
            let curve = experiment.run(shutdown, |phase| bar.set_message(format!("{kind}: {phase}"))).await?;
            bar.finish_and_clear();
            output::note(format!("{}\n", curve.text()));
            report.curves.push(curve);
            shutdown.check()?;
        }
        Ok(())
    }
}

/// One kind of client on one cluster.
struct Experiment<'a> {
    arguments: &'a Arguments,
    kind: Kind,
    observer: Observer,
    ack_log: PathBuf,
}

impl Experiment<'_> {
    async fn run(self, shutdown: &mut Shutdown, phase: impl Fn(String)) -> Result<Curve, Failure> {
        phase("capacity".into());
        let search = capacity::find(async |rate: u32| self.trial(rate).await);
        let capacity = f64::from(shutdown.or(search).await?);
        let term = shutdown.or(self.observer.term()).await?;

        let multiples = self.multiples();
        let seconds = self.arguments.seconds;
        let steps: Vec<Step> = multiples.iter().map(|multiple| step(multiple * capacity, seconds)).collect();
        phase(format!(
            "{} steps of {seconds} s, starting at {:.0} requests per second",
            steps.len(),
            steps[0].per_second
        ));
        let counted = Arc::new(CountingTransport::new(self.observer.transport.clone()));
        let crowd = load::Arguments { ack_log: Some(self.ack_log.clone()), ..self.load(READ, TWO_PHASE) };
        let crowd = shutdown.or(self.prepare(crowd)).await?;
        let bystander = load::Arguments { clients: 1, accounts: 100, ledger: 701, ..self.load(0, 0) };
        let bystander = shutdown.or(self.prepare(bystander)).await?;
        let probes_failed_before = self.observer.probes_failed();
        let load = try_join(
            async {
                let tally = self.send(self.kind, self.offer(&crowd, &steps), counted.clone()).await;
                bystander.stop();
                tally
            },
            self.stand_by(&bystander, capacity, seconds * steps.len() as u32),
        );
        tokio::pin!(load);
        let (tally, beside) = tokio::select! {
            tally = &mut load => tally?,
            () = shutdown.requested() => {
                crowd.stop();
                load.await?
            }
        };

        let probes_failed = self.observer.probes_failed() - probes_failed_before;

        phase("verification".into());
        let verified = shutdown.or(self.verify()).await;
        let problems = match verified {
            Ok(problems) => problems,
            Err(_) if shutdown.check().is_err() => vec!["not verified because the run was interrupted".into()],
            Err(failure) => vec![format!("not verified: {}", failure.message)],
        };
        // An interrupted run has fewer.
        let steps_done = tally.seconds_count() / seconds as usize;
        let done = multiples.iter().enumerate().take(steps_done);
        let mut steps: Vec<StepResult> =
            done.map(|(index, multiple)| self.step(&tally, &beside, &counted, index, *multiple)).collect();
        let recovery = (steps.len() == multiples.len()).then(|| steps.pop()).flatten();
        let recovery_seconds = recovery.iter().flat_map(|_| {
            let first = (multiples.len() - 1) * seconds as usize;
            (first..first + seconds as usize).map(|second| Summary::of(&tally, second..second + 1))
        });
        Ok(Curve {
            client: self.kind,
            capacity,
            recovered_after_s: report::recovered_after(recovery_seconds),
            recovery,
            steps,
            elections: self.observer.term().await.map_or(0, |now| now - term),
            probes_failed,
            imported: self.observer.imported(),
            memory_mib: self.observer.memory_mib(),
            problems,
        })
    }

    /// Pays at a constant rate until it is stopped, which is expected after so many seconds.
    async fn stand_by(&self, run: &Arc<Run>, capacity: f64, seconds: u32) -> Result<Tally, Failure> {
        let per_second = (capacity * BYSTANDER).max(1.0);
        let steps = [step(per_second, seconds + TIMEOUT.as_secs() as u32)];
        let endpoints = self.endpoints()[2..].to_vec();
        self.send(Kind::Backoff, Load { endpoints, ..self.offer(run, &steps) }, self.observer.transport.clone()).await
    }

    /// The steps, and the recovery.
    fn multiples(&self) -> Vec<f64> {
        self.arguments.steps.iter().copied().chain([RECOVERY]).collect()
    }

    fn step(
        &self,
        tally: &Tally,
        bystander: &Tally,
        counted: &CountingTransport,
        index: usize,
        multiple: f64,
    ) -> StepResult {
        let seconds = self.arguments.seconds as usize;
        let at = |second: usize| tally.began + Duration::from_secs(second as u64);
        let from = index * seconds;
        let until = (index + 1) * seconds;
        // The bystander begins while the others prepare.
        let lead = tally.began.saturating_duration_since(bystander.began).as_secs_f64().round() as usize;
        StepResult {
            bystander: Summary::of(bystander, lead + from..lead + until).classes.pay,
            sent: counted.requests(at(from), at(until)),
            multiple,
            seconds: self.arguments.seconds,
            cpu_seconds: self.observer.cpu_seconds(at(from), at(until)),
            summary: Summary::of(tally, from..until),
        }
    }

    /// Runs one trial of the search for the capacity.
    async fn trial(&self, rate: u32) -> Result<Vec<Duration>, Failure> {
        let run = self.prepare(self.load(READ, TWO_PHASE)).await?;
        let load = self.offer(&run, &[step(f64::from(rate), capacity::TRIAL_SECONDS)]);
        let tally = self.send(self.kind, load, self.observer.transport.clone()).await?;
        Ok(capacity::success_times(&tally))
    }

    fn offer(&self, run: &Arc<Run>, steps: &[Step]) -> Load {
        let endpoints = self.endpoints();
        let transport = self.observer.transport.clone();
        Load { run: run.clone(), steps: steps.to_vec(), in_flight_max: IN_FLIGHT_MAX, endpoints, transport }
    }

    /// Sends a load through clients of one kind, which are spread over the nodes.
    async fn send(&self, kind: Kind, load: Load, transport: SharedTransport) -> Result<Tally, Failure> {
        let nodes = self.observer.cluster.nodes.iter();
        let addresses: Vec<String> = if kind == Kind::Http {
            nodes.filter_map(|node| node.api.clone()).collect()
        } else {
            load.endpoints.clone()
        };
        let connect = move |number: usize| -> Result<LoadClient, Failure> {
            let address = addresses[number % addresses.len()].clone();
            Ok(LoadClient::new(kind, address, transport.clone()))
        };
        load.send(connect).await
    }

    fn load(&self, read: u32, two_phase: u32) -> load::Arguments {
        load::Arguments {
            duration: Duration::ZERO,
            count: None,
            accounts: 10_000,
            batch: 1,
            clients: self.arguments.connections,
            rate: None,
            transactions: false,
            hot: 0,
            two_phase,
            read,
            ids: load::Ids::Time,
            node: Vec::new(),
            ack_log: None,
            ledger: 700,
            seed: 1,
            retry_timeout: PATIENCE,
            cluster_id: None,
        }
    }

    async fn prepare(&self, load: load::Arguments) -> Result<Arc<Run>, Failure> {
        load.prepare(&self.endpoints(), TIMEOUT, &self.observer.transport).await
    }

    fn endpoints(&self) -> Vec<String> {
        self.observer.cluster.client_addresses()
    }

    async fn verify(&self) -> Result<Vec<String>, Failure> {
        let global = GlobalOptions {
            endpoints: self.endpoints(),
            cluster_id: None,
            output: Output::Table,
            timeout: TIMEOUT,
            credentials: self.observer.cluster.credentials(),
        };
        let ack_log = Some(self.ack_log.clone());
        let arguments = verify::Arguments { acknowledged: ack_log, audit: true, deep: false, allow_absent: false };
        Ok(arguments.report_of(&global).await?.problems)
    }
}

fn step(per_second: f64, seconds: u32) -> Step {
    Step { per_second, lasts: Duration::from_secs(seconds.into()) }
}
