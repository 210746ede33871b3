//! `jangbu-lab compare`: the same workloads on Jangbu, PostgreSQL and TigerBeetle, in one run on one machine.
//!
//! ```text
//!     workload   what is requested: pure, the same for every system
//!     system     what a system must be able to do          jangbu  postgres  tigerbeetle
//!     name       starts a system by its name
//!     driver     callers in a closed loop;  python: the same loop in Python processes
//!     measure    one workload on one system
//!     report     medians, spreads, ratios and targets: tables or JSON
//! ```
//!
//! Runs of the systems are interleaved, round by round, each with three fresh replicas that sync what they acknowledge.
//! The workloads with TLS get three further replicas.
//! Compare ratios within one run, never results of different runs or machines.
//!
//! Invariants
//! * The highest rate and the latency of reads are measured on the same data in every system.
//! * A result counts only if all three replicas are still running at the end of the load.
//! * An interrupted or failed run still reports what it has measured.
//! * A system other than Jangbu that fails or hangs loses only its own results. The run then exits with an error.
//!
//! Not here: proofs that nothing is lost (`jangbu verify`, `jangbu demo`, the simulation).

mod driver;
mod jangbu;
mod measure;
mod name;
mod postgres;
mod python;
mod report;
mod system;
mod tigerbeetle;
mod workload;

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use jangbu_program::{
    failure::{Failure, IoContext as _},
    interruption,
    output::{self, Output},
    progress,
};

use self::{
    measure::Times,
    name::Name,
    report::{FailedRound, Report},
    system::System,
    workload::{FAILOVER, PRELOAD, ROWS, Row},
};
use crate::nodes;

/// Long enough to connect, to fill queues, and for clients to batch their calls.
const WARM_UP: Duration = Duration::from_millis(500);

/// A phase hangs if it takes this long, beyond a multiple of the measured time. Above the systems' own timeouts, which
/// say more.
const PHASE_PATIENCE: Duration = Duration::from_secs(180);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab compare                                all workloads, and the failover
  jangbu-lab compare --systems jangbu --rounds 1    Jangbu only
  jangbu-lab compare --rows orders                  workloads whose name contains a word
  jangbu-lab compare --systems jangbu --rows 'orders, 48' --rounds 1 --seconds 30
                                                    one workload, long enough to attach a profiler

TigerBeetle must be 0.18.2 or later, and needs 10 GiB of memory.
The Python rows of the other systems need the packages of bench/lab/requirements.txt, which run.sh installs.")]
pub struct Arguments {
    /// The systems to compare. By default, TigerBeetle is included if `tigerbeetle` is on the PATH.
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = Name::usual())]
    systems: Vec<Name>,
    /// Run only the workloads whose name contains this text, such as `rides` or `failover`. May be repeated.
    #[arg(long, value_name = "WORD")]
    rows: Vec<String>,
    /// Skip the workloads whose name contains this text. May be repeated.
    #[arg(long, value_name = "WORD")]
    skip: Vec<String>,
    /// How many times each system is started and measured.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=20))]
    rounds: u32,
    /// Duration of each measurement, after a warm-up of half a second.
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// A directory for the systems' data, which needs up to 20 GB. It is created at the start and removed at the end.
    #[arg(long, value_name = "DIR", default_value_os_t = nodes::default_directory())]
    dir: PathBuf,
}

/// With the whole chain of causes, and the advice and exit code of the first, if it has any.
fn failure(error: anyhow::Error) -> Failure {
    let message = format!("{error:#}");
    match error.downcast::<Failure>() {
        Ok(cause) => Failure { message, ..cause },
        Err(_) => Failure::general(message),
    }
}

impl Arguments {
    pub async fn run(self, output: Output) -> Result<(), Failure> {
        let directory = nodes::new_directory(&self.dir)?;
        let began = Instant::now();
        let mut report = Report::new(self.rounds, self.seconds);
        let mut shutdown = interruption::graceful_shutdown("stopping the systems and reporting the results so far");
        let ended = tokio::select! {
            ended = self.measure(&mut report) => ended.map_err(failure),
            () = shutdown.requested() => {
                interruption::rolled_back();
                Err(shutdown.failure())
            }
        };
        drop(directory);
        report.seconds_taken = began.elapsed().as_secs();
        report.cut_short = ended.as_ref().err().map(|failure| failure.message.clone());
        output::show(output, &report, Report::text)?;
        ended?;
        match report.failed_rounds.len() {
            0 => Ok(()),
            count => Err(Failure::general(format!("failures of other systems: {count}; see the report for details"))),
        }
    }

    async fn measure(&self, report: &mut Report) -> Result<()> {
        for word in self.rows.iter().chain(&self.skip) {
            let is_known = ROWS.iter().any(|row| row.name.contains(word)) || FAILOVER.name.contains(word);
            ensure!(is_known, "no workload has `{word}` in its name");
        }
        let steps = u64::from(self.rounds) * self.systems.len() as u64;
        let bar = progress::bar("measuring", steps);
        for round in 1..=self.rounds {
            let note = |text: String| bar.suspend(|| output::note(format!("round {round}: {text}")));
            for &name in &self.systems {
                let announce = |phase: &str| bar.set_message(format!("{}, round {round}: {phase}", name.text()));
                let turn = Turn { name, round, announce: &announce, note: &note };
                for has_tls in [false, true] {
                    let directory = self.directory(name)?;
                    if let Err(error) = self.measure_replicas(&turn, &directory, has_tls, report).await {
                        turn.record_failure(error, report).with_context(|| format!("jangbu, round {round}"))?;
                    }
                    fs::remove_dir_all(&directory).during(|| directory.display().to_string())?;
                }
                bar.inc(1);
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Starts a system, measures either the workloads with TLS or those without it, and stops the system.
    async fn measure_replicas(
        &self,
        turn: &Turn<'_>,
        directory: &Path,
        has_tls: bool,
        report: &mut Report,
    ) -> Result<()> {
        let rows: Vec<_> = self.chosen().into_iter().filter(|row| row.has_tls() == has_tls).collect();
        let has_failover = self.is_chosen(&FAILOVER) && !has_tls;
        if rows.is_empty() && !has_failover {
            return Ok(());
        }

        let mut system = self.phase("starting", turn.announce, turn.name.start(directory, has_tls)).await?;
        self.phase(PRELOAD.name, turn.announce, preload(system.as_ref())).await?;
        for row in rows.into_iter().filter(|row| system.can(row)) {
            let measuring = measure::highest_rate(system.as_ref(), row, u64::from(turn.round), self.times());
            match self.phase(row.name, turn.announce, measuring).await {
                Ok(outcome) => {
                    (turn.note)(outcome.text());
                    report.outcomes.push(outcome);
                }
                Err(error) => turn.record_failure(error, report)?,
            }
        }
        // The failover is last, because the killed leader isn't restarted.
        if has_failover {
            let failover = self.phase(FAILOVER.name, turn.announce, measure::failover(system.as_mut())).await?;
            report.failovers.extend(failover);
        }
        Ok(())
    }

    /// Runs one phase of a round within a time limit. An error names the phase.
    async fn phase<T>(&self, title: &str, announce: &dyn Fn(&str), work: impl Future<Output = Result<T>>) -> Result<T> {
        announce(title);
        let limit = PHASE_PATIENCE + self.times().measured * 10;
        let ended = tokio::time::timeout(limit, work).await;
        ended.unwrap_or_else(|_| Err(anyhow!("timed out after {} s", limit.as_secs()))).context(title.to_owned())
    }

    fn times(&self) -> Times {
        Times { warm_up: WARM_UP, measured: Duration::from_secs(self.seconds.into()) }
    }

    /// Returns the workloads in the order of their measurement. Reads come first, because a faster system holds more
    /// data after a timed write.
    fn chosen(&self) -> Vec<&'static Row> {
        let mut rows: Vec<&'static Row> = ROWS.iter().filter(|row| self.is_chosen(row)).collect();
        rows.sort_by_key(|row| !row.is_read());
        rows
    }

    fn is_chosen(&self, row: &Row) -> bool {
        let is_selected = self.rows.is_empty() || self.rows.iter().any(|word| row.name.contains(word));
        let is_skipped = self.skip.iter().any(|word| row.name.contains(word));
        is_selected && !is_skipped
    }

    fn directory(&self, name: Name) -> Result<PathBuf> {
        let directory = fs::canonicalize(&self.dir)?.join(name.text());
        fs::create_dir_all(&directory).during(|| directory.display().to_string())?;
        // A system that runs as another user needs access to its directory.
        fs::set_permissions(&self.dir, Permissions::from_mode(0o755)).during(|| self.dir.display().to_string())?;
        Ok(directory)
    }
}

/// Gives a new system the accounts and transfers with which every system begins.
async fn preload(system: &dyn System) -> Result<()> {
    system.open_accounts().await?;
    let mut caller = system.callers(&PRELOAD).await?.remove(0);
    for request in workload::preload_requests() {
        caller.ask(&request).await?;
    }
    system.finish_preload().await
}

/// One system's part of a round.
struct Turn<'a> {
    name: Name,
    round: u32,
    /// Shows the current phase in the progress bar.
    announce: &'a dyn Fn(&str),
    /// Prints a line above the progress bar.
    note: &'a dyn Fn(String),
}

impl Turn<'_> {
    /// Adds the failure of another system to the report. A failure of Jangbu is returned, and ends the run.
    fn record_failure(&self, error: anyhow::Error, report: &mut Report) -> Result<()> {
        if self.name == Name::Jangbu {
            return Err(error);
        }
        let failed = FailedRound { system: self.name.text(), round: self.round, cause: format!("{error:#}") };
        (self.note)(format!("{} failed: {}", failed.system, failed.cause));
        report.failed_rounds.push(failed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn chosen(command: &str) -> Vec<&'static Row> {
        Command::parse_from(command.split(' ')).arguments.chosen()
    }

    #[test]
    fn reads_are_measured_before_all_writes() {
        let rows = chosen("compare");
        let first_write = rows.iter().position(|row| !row.is_read()).unwrap();
        let last_read = rows.iter().rposition(|row| row.is_read()).unwrap();
        assert!(last_read < first_write);
    }

    #[test]
    fn each_workload_can_be_selected_alone() {
        for row in ROWS {
            let command = Command::parse_from(["compare", "--rows", row.name]);
            assert_eq!(command.arguments.chosen().len(), 1, "{}", row.name);
        }
    }
}
