//! `jangbu-lab overload`: goodput and latency of a cluster that is offered many times its capacity.
//!
//! ```text
//!     CPU 0          three nodes with TLS, perhaps with a part of it only       confinement
//!     CPU 1          this program: the clients, and an import beside            client, transport
//!                    health probes, elections, the nodes' CPU time              observer
//!                    new clients, beside a loop of connections                  newcomers
//! ```
//!
//! Each kind of client gets fresh nodes. Their capacity is the highest rate at which they answer 99 % of these clients'
//! requests, with a p99 latency of at most 500 ms. Then follow the steps, from half of the capacity to many times as
//! much, on the same connections, and at last the recovery. The result is a table or JSON, and a chart.
//!
//! Invariants
//! * An interrupted run stops its nodes, removes their control group, and reports what it has measured.

mod chart;
mod client;
mod grpc_connection;
mod http_client;
mod newcomers;
mod observer;
mod report;
mod transport;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use clap::Args;
use futures_util::future::try_join3;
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
    failure::{Failure, IoContext as _},
    interruption::{self, Shutdown},
    output::{self, Output},
    progress, text,
};

use crate::{
    confinement::Confinement,
    nodes,
    overload::{
        client::{Kind, LoadClient},
        newcomers::Newcomers,
        observer::Observer,
        report::{Cost, Curve, P99_MS_MAX, Report, StepResult},
        transport::CountingTransport,
    },
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab overload                                          four kinds of clients, several minutes each
  jangbu-lab overload --clients library --connections 2000     this project's library, on many connections
  jangbu-lab overload --clients backoff,http --newcomers       how soon a new client pays, on each port
  jangbu-lab overload --jangbud OTHER                          another build of the node
  jangbu-lab overload --steps 1,3 --seconds 5                  a first look")]
pub struct Arguments {
    /// The kinds of clients, one after the other.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "library,backoff,retry-storm,http")]
    clients: Vec<Kind>,
    /// Number of clients, each with its own connection.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=5_000))]
    connections: u32,
    /// The offered load, in multiples of the capacity.
    #[arg(long, value_name = "MULTIPLES", value_delimiter = ',', default_value = "0.5,0.8,1,1.5,2,3,5,10,20")]
    steps: Vec<f64>,
    /// Duration of each step.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u32).range(2..=3_600))]
    seconds: u32,
    /// The share of a CPU that all nodes have together. Below 100%, this needs root and control groups.
    #[arg(long, value_name = "SHARE", default_value = "20%", value_parser = text::share)]
    cpu: u32,
    /// During the steps, connect to one node in a loop, and measure how soon new clients from other addresses pay at
    /// the same port. The loop's handshakes lower the goodput.
    #[arg(long)]
    newcomers: bool,
    /// Path of the node binary. Default: `jangbud` beside this binary.
    #[arg(long, value_name = "PATH")]
    jangbud: Option<PathBuf>,
    /// Write a chart to this file, as SVG.
    #[arg(long, value_name = "FILE", default_value = "overload.svg")]
    chart: PathBuf,
    /// A directory for the nodes' data; created, and removed at the end.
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

/// The numbers of requests in flight with which the capacity is looked for. More requests give larger batches and a
/// higher rate, until responses come too late. The list is long enough for the latency bound to end the search.
const IN_FLIGHT: [u32; 11] = [16, 32, 64, 128, 256, 512, 1_024, 2_048, 4_096, 8_192, 16_384];
const SATURATED_SECONDS: u32 = 4;
/// More requests per second than any cluster on one CPU answers.
const ALWAYS_DUE: f64 = 100_000.0;

/// Requests that are due beyond it aren't sent. Each takes some 10 KB.
const IN_FLIGHT_MAX: u32 = 50_000;

/// The load after the steps, in multiples of the capacity.
const RECOVERY: f64 = 0.7;

/// Beyond it, clients with a new connection for each attempt need more than this program's CPU for their handshakes.
const CONNECTION_STORM_MAX: f64 = 3.0;

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        let directory = nodes::new_directory(&self.dir)?;
        let mut shutdown = interruption::graceful_shutdown("the nodes are stopped, and what was measured is reported");
        let mut report = Report::new(self.connections, self.seconds);
        let mut ended = self.measure(directory.path(), &mut report, &mut shutdown).await;
        drop(directory);
        if shutdown.check().is_err() {
            interruption::rolled_back();
            ended = Err(shutdown.failure());
        }
        report.cut_short = ended.as_ref().err().map(|failure| failure.message.clone());
        std::fs::write(&self.chart, chart::svg(&report)).during(|| self.chart.display().to_string())?;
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
                observer: shutdown.or(Observer::start(cluster)).await?,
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
        let (capacity, in_flight) = shutdown.or(self.capacity()).await?;
        phase("CPU time per request".into());
        let payment = shutdown.or(self.saturate(in_flight, 0, 0)).await?;
        let lookup = shutdown.or(self.saturate(in_flight, 1_000_000, 0)).await?;
        let term = shutdown.or(self.observer.term()).await?;

        let multiples = self.multiples();
        let seconds = self.arguments.seconds;
        let steps: Vec<Step> = multiples.iter().map(|multiple| step(multiple * capacity, seconds)).collect();
        phase(format!("{} steps of {seconds} s, from {:.0} requests a second", steps.len(), steps[0].per_second));
        let counted = Arc::new(CountingTransport::new(self.observer.transport.clone()));
        let crowd = load::Arguments { ack_log: Some(self.ack_log.clone()), ..self.load(READ, TWO_PHASE) };
        let crowd = shutdown.or(self.prepare(crowd)).await?;
        let bystander = load::Arguments { clients: 1, accounts: 100, ledger: 701, ..self.load(0, 0) };
        let bystander = shutdown.or(self.prepare(bystander)).await?;
        let newcomers = if self.arguments.newcomers {
            Some(shutdown.or(Newcomers::prepare(&self.observer.cluster, self.kind)).await?)
        } else {
            None
        };
        let probes_failed_before = self.observer.probes_failed();
        let load = try_join3(
            async {
                let tally = self.send(self.kind, self.offer(&crowd, &steps), counted.clone()).await;
                bystander.stop();
                if let Some(newcomers) = &newcomers {
                    newcomers.stop();
                }
                tally
            },
            self.stand_by(&bystander, capacity, seconds * steps.len() as u32),
            async {
                match &newcomers {
                    Some(newcomers) => newcomers.run().await.map(Some),
                    None => Ok(None),
                }
            },
        );
        tokio::pin!(load);
        let (tally, beside, newcomer_attempts) = tokio::select! {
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
            Err(_) if shutdown.check().is_err() => vec!["not verified, as the run was interrupted".into()],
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
            idle_cpu: self.observer.idle_cpu,
            payment,
            lookup,
            recovered_after_s: report::recovered_after(recovery_seconds),
            recovery,
            steps,
            newcomers: newcomer_attempts.map(|attempts| attempts.since(tally.began)),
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
        let is_possible = |multiple: &f64| self.kind != Kind::ConnectionStorm || *multiple <= CONNECTION_STORM_MAX;
        self.arguments.steps.iter().copied().filter(is_possible).chain([RECOVERY]).collect()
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

    /// Returns the highest rate that keeps the latency bound, and the number of requests in flight that reached it.
    async fn capacity(&self) -> Result<(f64, u32), Failure> {
        let mut best = None;
        for in_flight in IN_FLIGHT {
            let measured = self.saturate(in_flight, READ, TWO_PHASE).await?;
            if measured.keeps_latency_bound {
                if best.is_none_or(|(per_second, _)| measured.per_second > per_second) {
                    best = Some((measured.per_second, in_flight));
                }
            } else if best.is_some() {
                break;
            }
        }
        best.ok_or_else(|| {
            Failure::general(format!("{}: no load was served with a p99 of {P99_MS_MAX} ms", self.kind))
                .advise("give the nodes more --cpu, or use fewer --connections")
        })
    }

    /// The rate and the cost of requests, if so many are always in flight.
    async fn saturate(&self, in_flight: u32, read: u32, two_phase: u32) -> Result<Cost, Failure> {
        let run = self.prepare(self.load(read, two_phase)).await?;
        let steps = [step(ALWAYS_DUE, SATURATED_SECONDS)];
        let load = Load { in_flight_max: in_flight, ..self.offer(&run, &steps) };
        let tally = self.send(self.kind, load, self.observer.transport.clone()).await?;
        // In the first second, caches and queues fill.
        let summary = Summary::of(&tally, 1..SATURATED_SECONDS as usize);
        let at = |second: u32| tally.began + Duration::from_secs(second.into());
        let cpu_seconds = self.observer.cpu_seconds(at(1), at(SATURATED_SECONDS));
        let answered = summary.all(|class| class.answered);
        let seconds = f64::from(SATURATED_SECONDS - 1);
        let used = (cpu_seconds - self.observer.idle_cpu * seconds).max(0.0);
        Ok(Cost {
            per_second: answered as f64 / seconds,
            cpu_us: used * 1e6 / answered.max(1) as f64,
            keeps_latency_bound: report::keeps_latency_bound(&summary),
        })
    }

    fn offer(&self, run: &Arc<Run>, steps: &[Step]) -> Load {
        let endpoints = self.endpoints();
        let transport = self.observer.transport.clone();
        Load { run: run.clone(), steps: steps.to_vec(), in_flight_max: IN_FLIGHT_MAX, endpoints, transport }
    }

    /// Sends a load through clients of one kind, which prefer the nodes in turn.
    async fn send(&self, kind: Kind, load: Load, transport: SharedTransport) -> Result<Tally, Failure> {
        let nodes = self.observer.cluster.nodes.iter();
        let addresses: Vec<String> =
            if kind.is_http() { nodes.filter_map(|node| node.api.clone()).collect() } else { load.endpoints.clone() };
        let connect =
            move |number: usize| LoadClient::new(kind, &load::rotated(&addresses, number), PATIENCE, transport.clone());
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
