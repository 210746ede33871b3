//! `jangbu-lab overload-python`: a rush of calls through the Python library, with TLS and without.
//!
//! The library uses HTTP/1.1, where each request in flight needs a connection of its own. Slow responses make it open
//! connections, and their TLS handshakes make responses slower. The run without TLS shows what the same nodes serve
//! when connections are cheap.
//!
//! ```text
//!     CPU 0          three nodes, with a part of it only            confinement
//!     CPU 1          the clients, in one Python process             tests/lab/python_load.py
//! ```
//!
//! Each run gets fresh nodes, and is offered the same calls at the same times.
//!
//! Invariants
//! * An interrupted experiment stops its nodes and its load generator, and reports the runs that are complete.
//! * The exit code is 0 only if every run is complete, and no aim that was measured is missed.
//!
//! Not here: the capacity, and multiples of it (`overload`).

mod report;

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use clap::Args;
use jangbu_ops::{
    common::local_cluster::LocalCluster,
    development::dev::{self, StartArgs},
};
use jangbu_shared::{
    failure::{During as _, Failure, Kind},
    interruption::{self, Shutdown},
    output::{self, Output},
    progress, text,
};
use tokio::{process::Command, time::timeout};

use self::report::{Mode, Report, Run, Second, Settings};
use crate::{confinement::Confinement, nodes, results::machine};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab overload-python                                  with TLS and without: 50 s of load each
  jangbu-lab overload-python --modes tls                      only the recovery is judged
  jangbu-lab overload-python --library OLD/src                another copy of clients/python/src
  jangbu-lab overload-python --steps 1200,100 --seconds 8     a first look

The aims: in each step, TLS serves 90 % of the rate without TLS; and the cluster recovers within 5 s after the load falls.
Exit code 3 if an aim is missed or the load couldn't be offered, 1 if a run failed.")]
pub struct Arguments {
    /// The runs, one after the other. The rates are compared only if there are both.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "tls,plain")]
    modes: Vec<Mode>,
    /// The offered load of each step, in calls per second.
    #[arg(long, value_name = "RATES", value_delimiter = ',', default_value = "100,400,1200,100,100",
          value_parser = clap::value_parser!(u32).range(1..=5_000))]
    steps: Vec<u32>,
    /// Duration of each step. Rates are those of its second half.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(2..=120))]
    seconds: u32,
    /// Number of `AsyncClient`s, each with its own connections.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=200))]
    clients: u32,
    /// The share of a CPU that all nodes have together, at least 10%. Below 100%, this needs root and control groups.
    #[arg(long, value_name = "SHARE", default_value = "10%", value_parser = text::share)]
    cpu: u32,
    /// The directory that contains the package `jangbu`. Default: clients/python/src of the sources of this binary.
    #[arg(long, value_name = "DIR", default_value = LIBRARY, hide_default_value = true)]
    library: PathBuf,
    /// Path of the node binary. Default: `jangbud` beside this binary.
    #[arg(long, value_name = "PATH")]
    jangbud: Option<PathBuf>,
    /// A directory for the nodes' data; created, and removed at the end.
    #[arg(long, value_name = "DIR", default_value_os_t = nodes::default_directory())]
    dir: PathBuf,
}

const LOAD_GENERATOR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python_load.py");
const LIBRARY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python/src");

/// The time in which the nodes must start, with their small share of a CPU.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How much longer than its steps the load generator may run. It has a minute to prepare, and a minute for its last
/// calls.
const GENERATOR_MARGIN: Duration = Duration::from_secs(150);

/// The value of `--cpu` that doesn't limit the nodes, in millionths.
const WHOLE_CPU: u32 = 1_000_000;

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        self.check_library()?;
        let directory = nodes::new_directory(&self.dir)?;
        let mut shutdown = interruption::graceful_shutdown("the nodes are stopped, and complete runs are reported");
        let machine = machine();
        let mut runs = Vec::new();
        let mut ended = self.measure(directory.path(), &mut runs, &mut shutdown).await;
        drop(directory);
        if shutdown.check().is_err() {
            interruption::rolled_back();
            ended = Err(shutdown.failure());
        }

        let mut report = Report::new(machine, self.settings(), runs);
        report.cut_short = ended.as_ref().err().map(|failure| failure.message.clone());
        output::show(output, &report, Report::text)?;
        ended?;
        if report.problems.is_empty() {
            return Ok(());
        }
        Err(Failure::new(Kind::Unhealthy, report.problems.join("; ")))
    }

    /// Fails unless `--library` has the package. Otherwise Python might import an installed copy instead.
    fn check_library(&self) -> Result<(), Failure> {
        if self.library.join("jangbu/__init__.py").is_file() {
            return Ok(());
        }
        let message = format!("{} doesn't contain the package `jangbu`", self.library.display());
        Err(Failure::usage(message).advise("name a copy of clients/python/src with --library"))
    }

    fn settings(&self) -> Settings {
        Settings {
            library: self.library.clone(),
            clients: self.clients,
            steps: self.steps.clone(),
            seconds: self.seconds as usize,
            cpu_percent: f64::from(self.cpu) / 1e4,
        }
    }

    /// Adds each run to `runs` when it is complete.
    async fn measure(&self, directory: &Path, runs: &mut Vec<Run>, shutdown: &mut Shutdown) -> Result<(), Failure> {
        let confinement = Confinement::new(directory, &dev::jangbud(self.jangbud.as_deref())?, self.cpu)?;
        // With a whole CPU the nodes serve this load easily, and would seem to meet every aim.
        if self.cpu < WHOLE_CPU && confinement.cpu_percent >= 100.0 {
            let failure = Failure::general("the nodes' share of the CPU can't be limited");
            return Err(failure.advise("run it as root with a share of at least 10%, or use --cpu 100%"));
        }
        for (number, mode) in self.modes.iter().copied().enumerate() {
            let bar = progress::spinner(format!("{}: starting nodes", mode.name()));
            let arguments = StartArgs {
                jangbud: Some(confinement.program.clone()),
                network: Some("metro".into()),
                plain: mode == Mode::Plain,
                ..StartArgs::three_in(&directory.join(format!("run-{number}")))
            };
            let (cluster, _nodes) = shutdown.or(nodes::start(&arguments, START_TIMEOUT)).await?;
            bar.set_message(format!("{}: {} steps of {} s", mode.name(), self.steps.len(), self.seconds));
            let seconds = shutdown.or(self.offer_load(&cluster, mode)).await?;
            bar.finish_and_clear();
            runs.push(Run::new(mode, &self.settings(), seconds));
        }
        Ok(())
    }

    /// Runs the load generator, and returns what it counted in each second.
    async fn offer_load(&self, cluster: &LocalCluster, mode: Mode) -> Result<Vec<Second>, Failure> {
        let seconds_count = self.steps.len() * self.seconds as usize;
        let limit = Duration::from_secs(seconds_count as u64) + GENERATOR_MARGIN;
        let generator = self.generator_command(cluster, mode).spawn().during(|| "python3".into())?;
        let Ok(ended) = timeout(limit, generator.wait_with_output()).await else {
            return Err(Failure::general(format!("the load generator didn't end within {} s", limit.as_secs())));
        };
        let ended = ended.during(|| "python3".into())?;
        if !ended.status.success() {
            return Err(Failure::general(format!("the load generator failed ({}); its error is above", ended.status)));
        }
        let seconds: Vec<Second> = serde_json::from_slice(&ended.stdout)
            .map_err(|error| Failure::general(format!("the load generator's result can't be read: {error}")))?;
        assert_eq!(seconds.len(), seconds_count, "the load generator reports each second");
        Ok(seconds)
    }

    /// The load generator inherits this program's CPU, and is killed when its handle is dropped.
    fn generator_command(&self, cluster: &LocalCluster, mode: Mode) -> Command {
        let mut command = Command::new("python3");
        command.env("PYTHONPATH", &self.library).env("PYTHONDONTWRITEBYTECODE", "1");
        command.arg(LOAD_GENERATOR);
        command.arg("--clients").arg(self.clients.to_string());
        command.arg("--seconds").arg(self.seconds.to_string());
        command.arg("--steps").args(self.steps.iter().map(u32::to_string));

        let scheme = if mode == Mode::Plain { "http" } else { "https" };
        let addresses = cluster.nodes.iter().filter_map(|node| node.api.as_ref());
        command.arg("--nodes").args(addresses.map(|address| format!("{scheme}://{address}")));
        let credentials = cluster.credentials();
        for (option, file) in [("--ca", credentials.ca), ("--cert", credentials.cert), ("--key", credentials.key)] {
            if let Some(file) = file {
                command.arg(option).arg(file);
            }
        }

        // In a process group of its own, the generator doesn't get the terminal's Ctrl-C, which this program handles.
        command.process_group(0).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }
}
