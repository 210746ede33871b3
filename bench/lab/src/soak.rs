//! `jangbu-lab soak`: an hour of rides under faults, with a continuous backup and a copy in PostgreSQL.
//!
//! ```text
//!     deployment   three nodes, the backup, the publisher, PostgreSQL and Prometheus, and their faults
//!     schedule     the order of the faults
//!     rides        the load, and its latency
//!     checks       compares the ack log, the replicas, the restored backup and the SQL copy
//!     alerts       Prometheus with the shipped rules, and the check that short faults page nobody
//!     report       the samples and the verdict;  chart: the samples as SVG
//! ```
//!
//! Invariants
//! * Once the deployment has started, a run that fails or is interrupted still leaves its report and all logs.
//! * A process that exits by itself fails the run. Only the repair of a fault restarts a process.
//! * Traffic stays in namespaces that this program made (`network.rs`).
//!
//! Not here: bounds on how long clients wait after a fault (`faults.rs`).

mod alerts;
mod chart;
mod checks;
mod deployment;
mod report;
mod rides;
mod schedule;

use std::{
    fs, io,
    panic::AssertUnwindSafe,
    path::{self, Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::Args;
use futures_util::FutureExt as _;
use jangbu_program::{
    failure::{Failure, IoContext as _, Kind},
    interruption,
    output::{self, Output},
    text,
};
use tokio::time::sleep;

use self::{
    deployment::Deployment,
    report::{InjectedFault, Report, Sample},
    rides::{Rides, check_stalls},
    schedule::Fault,
};
use crate::{
    faults::{self, NODES_COUNT},
    network::Network,
    nodes,
};

/// The number of sampling intervals in a long run. In an hour, each has ten seconds.
const SAMPLES_COUNT: u32 = 360;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab soak                                      an hour, with a fault every minute
  jangbu-lab soak --duration 8m --fault-interval 20s   a smoke test that covers every fault
  jangbu-lab soak --report monday -o json              a different directory, with samples on standard output

Requires root, and `postgres` and `prometheus` on the PATH. Exits with code 3 if a check fails, or 77 if not run
as root.")]
pub struct Arguments {
    /// How long to book rides for. The run takes longer if its faults fall behind schedule.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = text::duration)]
    duration: Duration,
    /// The interval between faults. A fault lasts 8 to 14 s, which is longer than it may stall a step.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = text::duration)]
    fault_interval: Duration,
    /// Rides per second. A ride is a hold followed by a capture with two splits.
    #[arg(long, value_name = "RIDES", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: u32,
    /// The random seed for choosing accounts and amounts.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// A new directory for the chart, the samples and the logs.
    #[arg(long, value_name = "DIR", default_value = "soak-report")]
    report: PathBuf,
    /// A new directory for the backup, the database and the ack log. It is removed at the end.
    #[arg(long, value_name = "DIR", default_value_os_t = nodes::default_directory())]
    dir: PathBuf,
}

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        self.check()?;
        faults::leave_the_host_or_exit();
        let directory = nodes::new_directory(&path::absolute(&self.dir)?)?;
        let logs = self.report.join("logs");
        fs::create_dir_all(&logs).during(|| logs.display().to_string())?;
        let report = Report::new(self.rate);

        output::note("starting three nodes, PostgreSQL, the backup, the publisher and Prometheus");
        let network = Network::new(NODES_COUNT).with_far_bridge();
        let deployment = run_phase(Deployment::start(&network, directory.path(), &logs)).await?;
        let mut soak = Soak { arguments: &self, deployment, report };

        let _shutdown = interruption::graceful_shutdown("finishing in-flight rides and writing the report");
        let advice = format!("see the chart and the logs in {}", self.report.display());
        let ended = soak.run().await;
        if let Err(failure) = &ended {
            soak.report.add_failure("the run is complete", failure);
        }
        soak.report.conclude();
        write_report(&soak.report, &self.report)?;
        output::show(output, &soak.report, Report::text)?;
        ended?;
        if !soak.report.verdict.passed {
            return Err(Failure::new(Kind::Unhealthy, "one or more checks failed").advise(advice));
        }
        output::note(advice);
        Ok(())
    }

    fn check(&self) -> Result<(), Failure> {
        if self.fault_interval < Duration::from_secs(1) || self.fault_interval > self.duration {
            return Err(Failure::usage("--fault-interval must be at least 1s, and at most --duration"));
        }
        if self.report.exists() {
            let message = format!("{} already exists", self.report.display());
            return Err(Failure::usage(message).advise("remove it, or specify a different directory with --report"));
        }
        Ok(())
    }

    fn sample_interval(&self) -> Duration {
        (self.duration / SAMPLES_COUNT).max(Duration::from_secs(1))
    }
}

/// A run whose deployment has started.
struct Soak<'a> {
    arguments: &'a Arguments,
    deployment: Deployment<'a>,
    report: Report,
}

impl Soak<'_> {
    /// Books rides under faults, and then checks the books. A failed check goes to the report, and is not an error.
    async fn run(&mut self) -> Result<(), Failure> {
        output::note("creating the accounts and the first holds");
        let ack_log = self.deployment.ack_log();
        let nodes = &self.deployment.cluster.nodes;
        let rides = run_phase(Rides::start(nodes, self.arguments.rate, self.arguments.seed, ack_log)).await?;
        interruption::rolled_back();
        interruption::progress("the soak test is incomplete");
        interruption::advise(format!("partial results are in {}", self.arguments.report.display()));

        let recovered = run_phase(self.inject_faults(&rides)).await;
        let finished = rides.finish().await;
        if let Ok(booked) = &finished {
            self.report.load = booked.windows(self.arguments.sample_interval());
        }
        self.record("recovery from each fault", recovered)?;
        let booked = finished?;
        self.record("enough rides booked", run_phase(async { booked.check() }).await)?;
        let stalls = run_phase(async { check_stalls(&booked.answers, &self.report.faults) }).await;
        self.record("no unexplained stall", stalls)?;

        // After a failure, a fault may still be present. The books are worth checking all the same.
        output::note("verifying the cluster, restoring the backup, and verifying the SQL copy");
        let once = run_phase(checks::acknowledged_steps(&self.deployment, booked.steps_count())).await;
        self.record("each acknowledged step exists once", once)?;
        let restored = run_phase(checks::backup(&self.deployment)).await;
        self.record("the restored backup matches", restored)?;
        let copied = run_phase(checks::sql_copy(&self.deployment)).await;
        self.record("the SQL copy matches", copied)?;
        let alerted = run_phase(alerts::check(self.arguments.fault_interval)).await;
        self.record("no needless critical alert", alerted)?;
        let running = run_phase(async { self.deployment.check_running() }).await;
        self.record("no process has exited", running.map(|()| "all are running".to_owned()))
    }

    /// Adds the outcome of a check to the report, and saves the report. Fails if a signal has interrupted the check.
    fn record(&mut self, what: &'static str, outcome: Result<String, Failure>) -> Result<(), Failure> {
        match outcome {
            Ok(found) => self.report.add_success(what, found),
            Err(failure) if failure.kind.is_signal() => return Err(failure),
            Err(failure) => self.report.add_failure(what, &failure),
        }
        write_report(&self.report, &self.arguments.report)
    }

    /// Injects a fault in the middle of each interval, and takes samples between the faults.
    async fn inject_faults(&mut self, rides: &Rides) -> Result<String> {
        let interval = self.arguments.fault_interval;
        let faults_count = self.arguments.duration.div_duration_f64(interval) as u32;
        for (number, fault) in (1..=faults_count).zip(schedule::faults()) {
            self.sample_until(interval * number - interval / 2, rides).await?;
            let steps = text::grouped(rides.steps_count());
            output::note(format!("{steps:>9} steps booked; fault {number} of {faults_count}: {}", fault.name()));
            self.inject(fault, rides).await.context(fault.name())?;
            write_report(&self.report, &self.arguments.report)?;
        }
        self.sample_until(self.arguments.duration, rides).await?;
        Ok(format!("{faults_count} faults"))
    }

    /// Injects a fault and repairs it. Returns when all nodes serve and rides are booked.
    async fn inject(&mut self, fault: Fault, rides: &Rides) -> Result<()> {
        let began = rides.elapsed();
        let injected = self.begin_and_repair(fault, rides).await;
        let ended = rides.elapsed();
        self.report.faults.push(InjectedFault {
            second: began.as_secs_f64(),
            name: fault.name(),
            repaired_second: ended.as_secs_f64(),
            stall_seconds_max: fault.stall_max(ended - began).as_secs_f64(),
        });
        injected
    }

    async fn begin_and_repair(&mut self, fault: Fault, rides: &Rides) -> Result<()> {
        self.deployment.begin(fault).await?;
        sleep(fault.duration()).await;
        // Each fault leaves a quorum, so rides must resume without the repair.
        rides.until_progress().await;
        self.deployment.repair(fault).await?;
        rides.until_progress().await;
        Ok(())
    }

    /// Takes samples until the load has run for `end`. It takes one sample even if that time has passed.
    async fn sample_until(&mut self, end: Duration, rides: &Rides) -> Result<()> {
        loop {
            self.deployment.check_running()?;
            let processes = self.deployment.resources()?;
            self.report.samples.push(Sample { second: rides.elapsed().as_secs_f64(), processes });
            let Some(left) = end.checked_sub(rides.elapsed()) else { return Ok(()) };
            sleep(left.min(self.arguments.sample_interval())).await;
        }
    }
}

/// Runs a phase until it ends or a signal arrives. The test harness reports a missed deadline with a panic, which
/// becomes a failure here, so that the report is still written.
async fn run_phase<T>(phase: impl Future<Output = Result<T>>) -> Result<T, Failure> {
    match interruption::interruptible(AssertUnwindSafe(phase).catch_unwind()).await? {
        Ok(ended) => ended.map_err(|error| Failure::general(format!("{error:#}"))),
        Err(panic) => match panic.downcast::<String>() {
            Ok(message) => Err(Failure::general(*message)),
            Err(_) => Err(Failure::general("an assertion failed: see standard error")),
        },
    }
}

/// Writes `soak.json` and `soak.svg`.
fn write_report(report: &Report, directory: &Path) -> Result<(), Failure> {
    let context = || format!("writing the report to {}", directory.display());
    let json = serde_json::to_string_pretty(report).map_err(io::Error::other)?;
    fs::write(directory.join("soak.json"), json).during(context)?;
    fs::write(directory.join("soak.svg"), chart::svg(report)).during(context)
}
