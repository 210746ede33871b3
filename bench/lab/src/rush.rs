//! `jangbu-lab rush`: overloads a cluster with rides through each client library.
//!
//! A ride is a hold, and then its capture with two splits. The clients have TLS, a token for one ledger, and their
//! library's default settings. The nodes have a part of one CPU, and the clients have another CPU.
//!
//! ```text
//!     cluster           the accounts, the token and the clients' addresses
//!     rides             the plan of an open loop, and the result of each ride
//!     library           builds a library's load generator, from bench/lab/rush/
//!     generator         runs plans through a load generator;  rust_generator: the Rust library's, in this process
//!     run               counts and judges the results of one rush;  report: shows all runs
//! ```
//!
//! Invariants
//! * An interrupted experiment stops its nodes and its load generator, and reports the runs that are complete.
//! * The exit code is 0 only if every run is complete, and no target is missed.
//!
//! Not here: overload with plain transfers, and clients that misbehave (`overload`).

mod cluster;
mod generator;
mod library;
mod report;
mod rides;
mod run;
mod rust_generator;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use jangbu_cli::development::dev::{self, StartArgs};
use jangbu_program::{
    failure::{Failure, IoContext as _, Kind},
    interruption,
    output::{self, Output},
    progress, text,
};

use self::{
    cluster::Access,
    generator::Generator,
    library::{Library, Paths},
    report::Report,
    rides::{Phase, Planner},
    run::{Load, Run},
};
use crate::{capacity, confinement::Confinement, nodes, results::machine};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab rush                                               all five libraries
  jangbu-lab rush --libraries go --capacity 500 --factors 3     one run, without measuring the capacity first
  jangbu-lab rush --libraries python --sources old/clients      a different version of the library

Targets: goodput during the spike is at least 70 % of the capacity; 99 % of the booked holds are captured;
under 1 % of the rides have an unknown outcome; and the cluster recovers within 5 s.
Exits with code 3 if a target is missed or the load couldn't be generated, or 1 if a run failed.")]
pub struct Arguments {
    /// The libraries to test, one after the other. Each library gets fresh nodes.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "go,python,typescript,java,rust")]
    libraries: Vec<Library>,
    /// The capacity in rides per second. Default: the highest goodput, which is measured first.
    #[arg(long, value_name = "RIDES_PER_S", value_parser = clap::value_parser!(u32).range(10..=100_000))]
    capacity: Option<u32>,
    /// The load during each spike, as a multiple of the capacity. Default: 3 for Go and Rust, and 2 for the others.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=100))]
    factors: Vec<u32>,
    /// Duration of each spike.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(2..=120))]
    seconds: u32,
    /// Number of clients, each with its own connections. Preferred nodes are assigned round-robin.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=200))]
    clients: u32,
    /// The combined CPU share of all nodes, at least 10%. A value below 100% requires root and cgroups.
    #[arg(long, value_name = "SHARE", default_value = "20%", value_parser = text::share)]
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

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients");

/// The time in which the nodes must start, with their small share of a CPU.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The value of `--cpu` that doesn't limit the nodes, in millionths.
const WHOLE_CPU: u32 = 1_000_000;

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        let sources = self.sources.canonicalize().during(|| self.sources.display().to_string())?;
        let directory = nodes::new_directory(&self.dir)?;
        let paths = Paths { sources, directory: directory.path().to_owned() };
        let mut shutdown = interruption::graceful_shutdown("stopping the nodes and reporting the completed runs");
        let machine = machine();
        let mut runs = Vec::new();
        let mut ended = shutdown.or(self.measure(&paths, &mut runs)).await;
        drop(directory);
        if shutdown.check().is_err() {
            interruption::rolled_back();
            ended = Err(shutdown.failure());
        }

        let problems = runs.iter().flat_map(Run::problems).collect();
        let report = Report {
            machine,
            sources: paths.sources,
            clients: self.clients,
            cpu_percent: f64::from(self.cpu) / 1e4,
            cut_short: ended.as_ref().err().map(|failure| failure.message.clone()),
            runs,
            problems,
        };
        output::show(output, &report, Report::text)?;
        ended?;
        if report.problems.is_empty() {
            return Ok(());
        }
        Err(Failure::new(Kind::Unhealthy, report.problems.join("; ")))
    }

    /// Adds each run to `runs` when it is complete.
    async fn measure(&self, paths: &Paths, runs: &mut Vec<Run>) -> Result<(), Failure> {
        // The compilers run first, while this process may still use all CPUs.
        for library in &self.libraries {
            library.build(paths).await?;
        }
        let confinement = self.confine(&paths.directory)?;
        for (index, library) in self.libraries.iter().copied().enumerate() {
            let bar = progress::spinner(format!("{}: starting nodes", library.name()));
            let arguments = StartArgs {
                jangbud: Some(confinement.program.clone()),
                network: Some("metro".into()),
                ..StartArgs::three_in(&paths.directory.join(format!("cluster-{index}")))
            };
            let (cluster, _nodes) = nodes::start(&arguments, START_TIMEOUT).await?;
            let access = Access::prepare(&cluster, library, self.clients as usize).await?;
            let mut planner = Planner::new(self.clients as usize);

            let capacity = match self.capacity {
                Some(capacity) => capacity,
                None => {
                    bar.set_message(format!("{}: measuring the capacity", library.name()));
                    let mut generator = Generator::start(library, paths, &access)?;
                    find_capacity(&mut generator, &mut planner).await?
                }
            };
            for &factor in self.factors_of(library) {
                bar.set_message(format!("{}: {factor} times {capacity} rides per second", library.name()));
                let load = Load { capacity, factor, rush_seconds: self.seconds };
                let warm_up = planner.plan(&[Phase::warm_up(capacity)])?;
                let plan = planner.plan(&load.phases())?;
                let mut generator = Generator::start(library, paths, &access)?;
                generator.run(&warm_up).await?;
                let results = generator.run(&plan).await?;
                runs.push(Run::new(library, load, &results));
            }
            bar.finish_and_clear();
        }
        Ok(())
    }

    fn confine(&self, directory: &Path) -> Result<Confinement, Failure> {
        let confinement = Confinement::new(directory, &dev::jangbud(self.jangbud.as_deref())?, self.cpu)?;
        // With a whole CPU the nodes serve the load easily, and would seem to meet every target.
        if self.cpu < WHOLE_CPU && confinement.cpu_percent >= 100.0 {
            let failure = Failure::general("failed to limit the nodes' CPU share");
            return Err(failure.advise("run it as root with a share of at least 10%, or use --cpu 100%"));
        }
        Ok(confinement)
    }

    fn factors_of(&self, library: Library) -> &[u32] {
        if !self.factors.is_empty() {
            return &self.factors;
        }
        match library {
            Library::Go | Library::Rust => &[3],
            // These load generators need more CPU time for each ride.
            Library::Python | Library::Typescript | Library::Java => &[2],
        }
    }
}

/// Returns the capacity in rides per second.
async fn find_capacity(generator: &mut Generator, planner: &mut Planner) -> Result<u32, Failure> {
    generator.run(&planner.plan(&[Phase::warm_up(capacity::FIRST_RATE)])?).await?;
    let trial = async |rides_per_second: u32| -> Result<Vec<Duration>, Failure> {
        let plan = planner.plan(&[Phase { rides_per_second, seconds: capacity::TRIAL_SECONDS }])?;
        let results = generator.run(&plan).await?;
        let completed = results.iter().filter(|ride| ride.is_completed());
        Ok(completed.map(|ride| Duration::from_millis(ride.ended_ms.into())).collect())
    };
    capacity::find(trial).await
}
