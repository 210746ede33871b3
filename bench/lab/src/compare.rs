//! `jangbu-lab compare`: the same workloads on Jangbu, PostgreSQL and TigerBeetle, in one run on one machine.
//!
//! ```text
//!     workload   what is requested: pure, the same for every system
//!     system     what a system must be able to do          jangbu  postgres  tigerbeetle
//!     name       starts a system by its name
//!     driver     clients in closed and open loops
//!     measure    one workload on one system
//!     report     medians, spreads, ratios: tables or JSON
//! ```
//!
//! Runs of the systems are interleaved, round by round, each with three fresh replicas that sync what they acknowledge.
//! Compare ratios within one run, never results of different runs or machines.
//!
//! Invariants
//! * An interrupted or failed run still reports what it has measured.
//! * A system other than Jangbu that fails or hangs ends only its own round. The run then exits with an error.
//!
//! Not here: proofs that nothing is lost (`jangbu verify`, `jangbu demo`, the simulation).

mod driver;
mod jangbu;
mod measure;
mod name;
mod postgres;
mod process;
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

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use jangbu_program::{
    failure::{Failure, IoContext as _},
    interruption,
    output::{self, Output},
    progress,
};

use self::{
    measure::{Outcome, Times},
    name::Name,
    report::{FailedRound, Report},
    system::System,
    workload::{ROWS, Row},
};
use crate::nodes;

/// Long enough to connect, to fill queues, and for clients to batch their calls.
const WARM_UP: Duration = Duration::from_millis(500);

/// `--quick` begins no round that would end later at the pace so far: five minutes, less a margin for a slower round.
const QUICK_TIME: Duration = Duration::from_secs(270);

/// A phase hangs if it takes this long, beyond a multiple of the measured time. Above the systems' own timeouts, which
/// say more.
const PHASE_PATIENCE: Duration = Duration::from_secs(180);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  jangbu-lab compare                                       every workload on every system, three rounds
  jangbu-lab compare --quick                               the main workloads, within five minutes
  jangbu-lab compare --systems jangbu --rounds 1           Jangbu alone
  jangbu-lab compare --rows callers --seconds 2            workloads whose name contains a word

TigerBeetle must be 0.17.9 or later, and needs 10 GiB of memory.")]
pub struct Arguments {
    /// Only the main workloads, only their highest rate, for a second each, and only as many rounds as fit into five
    /// minutes.
    #[arg(long)]
    quick: bool,
    /// What to compare. By default TigerBeetle is included if `tigerbeetle` is on the PATH.
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = Name::usual())]
    systems: Vec<Name>,
    /// Only workloads whose name contains this. May be repeated.
    #[arg(long, value_name = "WORD")]
    rows: Vec<String>,
    /// How often each system is started and measured.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=20))]
    rounds: u32,
    /// Duration of each measurement; there are three per workload, after a warm-up of half a second.
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=600))]
    #[arg(default_value_if("quick", "true", "1"))]
    seconds: u32,
    /// A directory for the data of the systems; created, and removed at the end. Needs up to 20 GB.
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
        let mut shutdown =
            interruption::graceful_shutdown("the systems are stopped, and what was measured is reported");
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
            count => Err(Failure::general(format!("rounds of other systems failed: {count}; the report says why"))),
        }
    }

    async fn measure(&self, report: &mut Report) -> Result<()> {
        let rows = self.chosen();
        let steps = u64::from(self.rounds) * self.systems.len() as u64 * (rows.len() as u64 + 1);
        let bar = progress::bar("measuring", steps);
        let announce = |text: String| bar.set_message(text);
        let began = Instant::now();
        for round in 1..=self.rounds {
            let note = |outcome: &Outcome| {
                bar.suspend(|| output::note(format!("round {round}: {}", outcome.text())));
                bar.inc(1);
            };
            for &name in self.systems.iter().filter(|_| !rows.is_empty()) {
                let directory = self.directory(name)?;
                match self.measure_round(name, &directory, round, report, &announce, &note).await {
                    Ok(()) => {}
                    Err(error) if name == Name::Jangbu => return Err(error.context(format!("jangbu, round {round}"))),
                    Err(error) => {
                        let failed = FailedRound { system: name.text(), round, cause: format!("{error:#}") };
                        bar.suspend(|| output::note(failed.text()));
                        report.failed_rounds.push(failed);
                    }
                }
                fs::remove_dir_all(&directory).during(|| directory.display().to_string())?;
            }
            if self.quick && began.elapsed() / round * (round + 1) > QUICK_TIME {
                report.rounds = round;
                break;
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Starts a system, measures all its workloads and its recovery, and stops it.
    async fn measure_round(
        &self,
        name: Name,
        directory: &Path,
        round: u32,
        report: &mut Report,
        announce: &dyn Fn(String),
        note: &dyn Fn(&Outcome),
    ) -> Result<()> {
        let announce = |phase: &str| announce(format!("{}, round {round}: {phase}", name.text()));
        let mut system = self.phase("starting", &announce, name.start(directory)).await?;
        let able: Vec<_> = self.chosen().into_iter().filter(|row| system.can(row)).collect();
        for rows in able.chunk_by(|one, next| one.accounts_count == next.accounts_count) {
            self.phase("opening accounts", &announce, system.open_accounts(rows[0].accounts_count)).await?;
            // The other systems have one way to be reached, and are measured once for all of ours.
            let alike: Vec<_> = rows.chunk_by(|one, next| name != Name::Jangbu && one.has_requests_of(next)).collect();
            self.measure_rows(system.as_mut(), &alike, round, report, &announce, note).await?;
        }
        self.phase("opening accounts", &announce, system.open_accounts(workload::ACCOUNTS_COUNT)).await?;
        let recovery = self.phase("recovery", &announce, measure::recovery(system.as_mut(), self.times())).await?;
        report.recoveries.push(recovery);
        Ok(())
    }

    /// Measures the first row of each group, for all of it. Replicas are killed last: one that has rejoined may still
    /// repair itself.
    async fn measure_rows(
        &self,
        system: &mut dyn System,
        groups: &[&[&'static Row]],
        round: u32,
        report: &mut Report,
        announce: &dyn Fn(&str),
        note: &dyn Fn(&Outcome),
    ) -> Result<()> {
        let name = system.name();
        let seed = u64::from(round) << 8;
        let times = self.times();
        for rows in groups {
            let row = rows[0];
            let outcome = match self.quick {
                true => self.phase(row.name, announce, measure::highest_rate(system, row, seed, times)).await?,
                false => self.phase(row.name, announce, measure::rate_and_latency(system, row, seed, times)).await?,
            };
            for outcome in rows.iter().map(|row| Outcome { row: row.name, ..outcome.clone() }) {
                note(&outcome);
                report.outcomes.push(outcome);
            }
        }
        for rows in groups.iter().filter(|_| !self.quick) {
            let title = format!("{}, a follower is killed", rows[0].name);
            let per_second = self.phase(&title, announce, measure::while_killed(system, rows[0], seed, times)).await?;
            rows.iter().for_each(|row| report.add_while_killed(name, row.name, per_second));
        }
        Ok(())
    }

    /// Runs one phase of a round within a time limit. An error names the phase.
    async fn phase<T>(&self, title: &str, announce: &dyn Fn(&str), work: impl Future<Output = Result<T>>) -> Result<T> {
        announce(title);
        let limit = PHASE_PATIENCE + self.times().measured * 10;
        let ended = tokio::time::timeout(limit, work).await;
        ended.unwrap_or_else(|_| Err(anyhow!("not finished after {} s", limit.as_secs()))).context(title.to_owned())
    }

    fn times(&self) -> Times {
        Times { warm_up: WARM_UP, measured: Duration::from_secs(self.seconds.into()) }
    }

    fn chosen(&self) -> Vec<&'static Row> {
        let is_chosen = |row: &&Row| self.rows.is_empty() || self.rows.iter().any(|word| row.name.contains(word));
        ROWS.iter().filter(|row| row.is_quick || !self.quick).filter(is_chosen).collect()
    }

    fn directory(&self, name: Name) -> Result<PathBuf> {
        let directory = fs::canonicalize(&self.dir)?.join(name.text());
        fs::create_dir_all(&directory).during(|| directory.display().to_string())?;
        // A system that runs as another user needs access to its directory.
        fs::set_permissions(&self.dir, Permissions::from_mode(0o755)).during(|| self.dir.display().to_string())?;
        Ok(directory)
    }
}
