//! `jangbu-lab overload`: offers a cluster a multiple of its capacity, through a client library or plain clients.
//!
//! ```text
//!     CPU 0             three nodes with TLS, perhaps with only a part of the CPU
//!     CPU 1             this program, and the load generator
//!
//!     rides             the workload of the libraries;  access: its accounts, token and addresses
//!     library           builds a library's load generator, from bench/lab/rides/
//!     generator         runs rides through a load generator;  rust_generator: the Rust library's, in this process
//!     transfers         the workload of the plain clients;  plain_client, grpc_connection, http_client: those clients
//!     failures          the names of the plain clients' failures
//!     observer          health probes, elections, and an import under load
//!     measurement       the results of one spike;  report: their medians, and the targets
//! ```
//!
//! Each kind of client gets fresh nodes, whose capacity is measured before and after each run.
//!
//! Invariants
//! * An interrupted experiment stops its nodes and its load generator, and reports the rows that are complete.
//! * The exit code is 0 only if every run is complete, and no target is missed.

mod access;
mod failures;
mod generator;
mod grpc_connection;
mod http_client;
mod library;
mod measurement;
mod observer;
mod plain_client;
mod report;
mod rides;
mod rust_generator;
mod transfers;

use std::{
    fmt,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, ValueEnum};
use jangbu_cli::development::dev::{self, StartArgs};
use jangbu_program::{
    failure::{Failure, IoContext as _, Kind},
    interruption,
    output::{self, Output},
    progress, text,
};
use serde::Serialize;

use self::{
    generator::Rides,
    library::{Library, Paths},
    measurement::{Measurement, Spike},
    observer::Observer,
    plain_client::Protocol,
    report::{Report, Row},
    transfers::Transfers,
};
use crate::{capacity::drift::Capacities, confinement::Confinement, nodes};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab overload                                                every kind of client
  jangbu-lab overload --via go --clients 20 --runs 1                 a quick run
  jangbu-lab overload --via grpc --factors 2,10 --jangbud OTHER      a different build of the node
  jangbu-lab overload --via python --sources old/clients             a different version of the library
  jangbu-lab overload --via rust --clients 1000 --cpu 20%            a test of survival and recovery

docs/internals/lab.md lists the targets. Exits with code 3 if a target is missed or the load couldn't be generated, \
or 1 if a run failed.")]
pub struct Arguments {
    /// The kinds of clients to test, one after the other.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "rust,go,typescript,java,python,grpc,grpc-retries,http"
    )]
    via: Vec<Via>,
    /// The numbers of clients. Each client has its own connections, and prefers one of the nodes. The capacity is
    /// measured with the first number.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "20,200",
        value_parser = clap::value_parser!(u32).range(1..=5_000)
    )]
    clients: Vec<u32>,
    /// The load during each spike, as a multiple of the capacity. Default: 3 for Rust, and 2 for the others.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=100))]
    factors: Vec<u32>,
    /// An estimate of the capacity in rides or requests per second, which saves the initial search.
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u32).range(10..=100_000))]
    capacity: Option<u32>,
    /// Duration of each spike.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(2..=120))]
    seconds: u32,
    /// Duration of the light load after each spike, in which the recovery is measured.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(2..=120))]
    recovery_seconds: u32,
    /// How often each spike is repeated, not counting discarded runs. The report shows the medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// The combined CPU share of all nodes, at least 10%. A value below 100% requires root and cgroups.
    #[arg(long, value_name = "SHARE", default_value = "100%", value_parser = text::share)]
    cpu: u32,
    /// An alternative copy of the clients/ directory, for the HTTP libraries. The Rust library is always the version
    /// built into this binary.
    #[arg(long, value_name = "DIR", default_value = SOURCES, hide_default_value = true)]
    sources: PathBuf,
    /// Path to the node binary. Default: `jangbud` in the same directory as this binary.
    #[arg(long, value_name = "PATH")]
    jangbud: Option<PathBuf>,
    /// A directory for the nodes' data and the load generators. It is created at the start and removed at the end.
    #[arg(long, value_name = "DIR", default_value_os_t = nodes::default_directory())]
    dir: PathBuf,
}

/// A kind of client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Via {
    /// The Rust library.
    Rust,
    /// The Go library.
    Go,
    /// The TypeScript library.
    Typescript,
    /// The Java library.
    Java,
    /// The Python library.
    Python,
    /// Plain gRPC clients that wait for the retry delay.
    Grpc,
    /// Plain gRPC clients that retry up to three times, without waiting.
    GrpcRetries,
    /// Plain HTTP/1.1 clients with a pool of connections, which never retry.
    Http,
}

/// How a kind of client sends its load.
enum Sender {
    Library(Library),
    Plain(Protocol),
}

impl Via {
    fn sender(self) -> Sender {
        match self {
            Via::Rust => Sender::Library(Library::Rust),
            Via::Go => Sender::Library(Library::Go),
            Via::Typescript => Sender::Library(Library::Typescript),
            Via::Java => Sender::Library(Library::Java),
            Via::Python => Sender::Library(Library::Python),
            Via::Grpc => Sender::Plain(Protocol::Grpc),
            Via::GrpcRetries => Sender::Plain(Protocol::GrpcWithImmediateRetries),
            Via::Http => Sender::Plain(Protocol::Http),
        }
    }
}

impl fmt::Display for Via {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("none is hidden").get_name())
    }
}

/// The load that one kind of client offers to one cluster.
trait Workload {
    /// Returns the highest goodput, in rides or requests per second.
    async fn find_capacity(&mut self, clients_count: u32, estimate: Option<u32>) -> Result<u32, Failure>;

    /// Offers a spike through new clients.
    async fn offer(&mut self, spike: Spike) -> Result<Measurement, Failure>;
}

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients");

/// The time limit of preparations and checks, which may follow an overload.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The value of `--cpu` that doesn't limit the nodes, in millionths.
const WHOLE_CPU: u32 = 1_000_000;

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        let sources = self.sources.canonicalize().during(|| self.sources.display().to_string())?;
        let directory = nodes::new_directory(&self.dir)?;
        let paths = Paths { sources, directory: directory.path().to_owned() };
        let mut shutdown = interruption::graceful_shutdown("stopping the nodes and reporting the completed runs");
        let mut report = Report::new(f64::from(self.cpu) / 1e4);
        let mut ended = shutdown.or(self.measure(&paths, &mut report)).await;
        drop(directory);
        if shutdown.check().is_err() {
            interruption::rolled_back();
            ended = Err(shutdown.failure());
        }

        report.cut_short = ended.as_ref().err().map(|failure| failure.message.clone());
        output::show(output, &report, Report::text)?;
        ended?;
        if report.problems.is_empty() {
            return Ok(());
        }
        Err(Failure::new(Kind::Unhealthy, report.problems.join("; ")))
    }

    async fn measure(&self, paths: &Paths, report: &mut Report) -> Result<(), Failure> {
        // The compilers run first, while this process may still use all CPUs.
        for via in &self.via {
            if let Sender::Library(library) = via.sender() {
                library.build(paths).await?;
            }
        }
        let confinement = self.confine(&paths.directory)?;

        for (index, &via) in self.via.iter().enumerate() {
            let directory = paths.directory.join(format!("cluster-{index}"));
            let arguments = StartArgs {
                jangbud: Some(confinement.program.clone()),
                network: Some("metro".into()),
                ..StartArgs::three_in(&directory)
            };
            let (cluster, _nodes) = nodes::start(&arguments, TIMEOUT).await?;
            let observer = Observer::start(cluster)?;
            match via.sender() {
                Sender::Library(library) => {
                    let mut rides = Rides::prepare(&observer.cluster, library, paths).await?;
                    self.measure_spikes(via, &mut rides, &observer, report).await?;
                }
                Sender::Plain(protocol) => {
                    let mut transfers = Transfers::new(&observer, protocol, directory.join("acknowledged"));
                    self.measure_spikes(via, &mut transfers, &observer, report).await?;
                }
            }
        }
        Ok(())
    }

    /// Adds a row to the report for each number of clients and each factor.
    async fn measure_spikes(
        &self,
        via: Via,
        workload: &mut impl Workload,
        observer: &Observer,
        report: &mut Report,
    ) -> Result<(), Failure> {
        let bar = progress::spinner(format!("{via}: measuring the capacity"));
        let estimate = match self.capacity {
            Some(capacity) => capacity,
            None => workload.find_capacity(self.clients[0], None).await?,
        };
        let mut before = workload.find_capacity(self.clients[0], Some(estimate)).await?;
        for &clients_count in &self.clients {
            for &factor in self.factors_of(via) {
                let Arguments { seconds, recovery_seconds, .. } = *self;
                let spike = Spike { clients_count, capacity: before, factor, seconds, recovery_seconds };
                let mut row = Row::new(via, spike);
                let term = observer.term().await?;
                let probes_failed = observer.probes_failed();
                bar.set_message(row.name());
                while !row.runs.is_complete(self.runs as usize) {
                    let mut measured = workload.offer(Spike { capacity: before, ..spike }).await?;
                    let after = workload.find_capacity(self.clients[0], Some(before)).await?;
                    let capacities = Capacities { before, after };
                    // The workload's share is relative to the capacity before the spike.
                    measured.goodput_share *= f64::from(before) / capacities.mean();
                    output::note(format!("{}: {capacities}", row.name()));
                    row.runs.add(capacities, measured);
                    before = after;
                }
                row.elections = observer.term().await? - term;
                row.probes_failed = observer.probes_failed() - probes_failed;
                row.memory_mib = observer.memory_mib();
                report.add(row);
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    fn confine(&self, directory: &Path) -> Result<Confinement, Failure> {
        let confinement = Confinement::new(directory, &dev::jangbud(self.jangbud.as_deref())?, self.cpu)?;
        if self.cpu < WHOLE_CPU && confinement.cpu_percent >= 100.0 {
            let failure = Failure::general("failed to limit the nodes' CPU share");
            return Err(failure.advise("run it as root with a share of at least 10%, or use --cpu 100%"));
        }
        Ok(confinement)
    }

    fn factors_of(&self, via: Via) -> &[u32] {
        if !self.factors.is_empty() {
            return &self.factors;
        }
        // The other load generators need more CPU time for each ride or request.
        if via == Via::Rust { &[3] } else { &[2] }
    }
}
