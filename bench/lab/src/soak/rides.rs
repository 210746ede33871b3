//! The load of a soak: `jangbu load --transactions --two-phase 100% --rate N --ack-log FILE`.
//!
//! The command's code runs in this process, so that the soak sees its progress, and the time of each response.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use futures_util::{FutureExt as _, future::LocalBoxFuture};
use jangbu_cli::development::load::{
    self, Run,
    driver::{self, Step},
    open_loop::Load,
    report::Report as LoadReport,
    request::Class,
    tally::{Answers, Tally},
};
use jangbu_program::{connection, failure::Failure, text::grouped};
use jangbu_tests::{Cluster, until};

use super::{
    report::{InjectedFault, Window},
    schedule::STALL_MARGIN,
};

/// The deadline of a step, which outlasts a fault. A step fails earlier if its client has used up its retry budget.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The default of `jangbu load`.
const IN_FLIGHT_MAX: u32 = 50_000;

/// The share of the due steps that must be booked. Some steps fail while there is no leader.
const BOOKED_PERCENT_MIN: u64 = 99;

const STEPS_PER_RIDE: u32 = 2;

/// A running load.
pub struct Rides {
    run: Arc<Run>,
    began: Instant,
    sending: LocalBoxFuture<'static, Result<Tally, Failure>>,
}

impl Rides {
    /// Starts a load that runs until [`Rides::finish`]. Returns when its first timed step is acknowledged.
    pub async fn start(nodes: &Cluster, rides_per_second: u32, seed: u64, ack_log: PathBuf) -> Result<Rides> {
        let endpoints: Vec<String> = nodes.ids().iter().map(|id| nodes.node(*id).addresses.client.clone()).collect();
        let transport = nodes.transport();
        let run = arguments(seed, ack_log).prepare(&endpoints, RETRY_TIMEOUT, &transport).await?;
        let load = Load {
            run: run.clone(),
            steps: vec![Step { per_second: f64::from(rides_per_second * STEPS_PER_RIDE), lasts: Duration::MAX }],
            in_flight_max: IN_FLIGHT_MAX,
            endpoints: endpoints.clone(),
            transport: transport.clone(),
        };
        let connect = move |number: usize| {
            connection::client(&load::rotated(&endpoints, number), None, RETRY_TIMEOUT, &transport)
        };
        let thread = driver::on_thread(move || load.send(connect));
        let mut sending = thread.map(|ended| ended.flatten()).boxed_local();
        tokio::select! {
            () = until_progress(&run) => {}
            ended = &mut sending => {
                ended?;
                bail!("the load stopped before booking any steps");
            }
        }
        Ok(Rides { run, began: Instant::now(), sending })
    }

    /// Returns the time since the load began, which is the time axis of the report.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub fn steps_count(&self) -> u64 {
        self.run.steps_acknowledged()
    }

    /// Waits until another step is acknowledged.
    pub async fn until_progress(&self) {
        until_progress(&self.run).await;
    }

    /// Stops the load, waits for the steps in flight, and completes the ack log.
    pub async fn finish(self) -> Result<Booked, Failure> {
        self.run.stop();
        let tally = self.sending.await?;
        Ok(Booked {
            answers: tally.answers(|_| true).between(self.began, Instant::now()),
            summary: LoadReport::of(&self.run, &tally, Default::default()),
        })
    }
}

async fn until_progress(run: &Run) {
    let before = run.steps_acknowledged();
    until("a step is acknowledged", async || (run.steps_acknowledged() > before).then_some(())).await;
}

/// Returns the options of the load. Its rate and duration are given separately, in a [`Step`].
fn arguments(seed: u64, ack_log: PathBuf) -> load::Arguments {
    load::Arguments {
        transactions: true,
        two_phase: 1_000_000, // in millionths
        ack_log: Some(ack_log),
        retry_timeout: RETRY_TIMEOUT,
        accounts: 10_000,
        clients: 12,
        batch: 1,
        duration: Duration::ZERO,
        rate: None,
        count: None,
        hot: 0,
        read: 0,
        ids: load::Ids::Time,
        node: Vec::new(),
        ledger: 700,
        seed,
        cluster_id: None,
    }
}

/// The result of a finished load.
pub struct Booked {
    pub answers: Answers,
    summary: LoadReport,
}

impl Booked {
    pub fn steps_count(&self) -> u64 {
        self.summary.steps.as_ref().map_or(0, |steps| steps.acknowledged)
    }

    /// Fails if the ledger has refused a step, or if too few steps were booked.
    pub fn check(&self) -> Result<String> {
        let steps = self.summary.steps.as_ref().expect("the load sends steps");
        ensure!(steps.refused.is_empty(), "the ledger refused steps: {:?}", steps.refused);

        let due_count = self.summary.total.all(|class| class.offered);
        let rides = grouped(self.summary.total.classes.finish.answered);
        let mut found = format!("{rides} rides; {} of {} steps", grouped(steps.acknowledged), grouped(due_count));
        for (reason, count) in &self.summary.failures {
            found.push_str(&format!("; {reason}: {count}"));
        }
        ensure!(steps.acknowledged * 100 >= due_count * BOOKED_PERCENT_MIN, "only {found}");
        Ok(found)
    }

    /// Divides the run into whole windows of this length, and sums up the responses that arrived in each.
    pub fn windows(&self, length: Duration) -> Vec<Window> {
        let mut windows = Vec::new();
        let mut end = self.answers.from + length;
        while end <= self.answers.until {
            let answers = self.answers.between(end - length, end);
            windows.push(Window {
                second: (end - self.answers.from).as_secs_f64(),
                rides_per_second: answers.of(Class::Finish as usize).per_second(),
                latency: (!answers.answers.is_empty()).then(|| answers.quantiles()),
            });
            end += length;
        }
        windows
    }
}

/// Fails if a step took longer than the faults during its wait explain. `faults` must be in chronological order.
pub fn check_stalls(answers: &Answers, faults: &[InjectedFault]) -> Result<String> {
    for answer in &answers.answers {
        let took = answer.latency.as_secs_f64();
        let ended = (answer.at - answers.from).as_secs_f64();
        let began = ended - took;
        let mut explained = STALL_MARGIN.as_secs_f64();
        for fault in faults {
            // A fault doesn't excuse a step that was already late when the fault began.
            if began <= fault.repaired_second && fault.second <= began + explained {
                explained += fault.stall_seconds_max;
            }
        }
        ensure!(
            took <= explained,
            "a step that was due at {began:.1} s took {took:.1} s, but {explained:.1} s are allowed"
        );
    }
    Ok(format!("the slowest step took {:.1} s", answers.quantiles().max_ms / 1e3))
}

#[cfg(test)]
mod tests {
    use jangbu_cli::development::load::tally::Outcome;

    use super::*;
    use crate::soak::schedule;

    /// Returns whether the check accepts a step that was due at this time of the run.
    fn accepts_step(due: Duration, took: Duration, faults: &[InjectedFault]) -> bool {
        let mut tally = Tally::new(Instant::now());
        tally.record(0, tally.began + due, took, Outcome::Answered);
        check_stalls(&tally.answers(|_| true), faults).is_ok()
    }

    #[test]
    fn a_stall_is_explained_only_by_a_concurrent_fault_that_needs_so_long() {
        let faults = [InjectedFault { second: 30.0, name: "a fault", repaired_second: 40.0, stall_seconds_max: 6.0 }];
        for (due_second, took_seconds, is_explained) in [(10, 4, true), (10, 9, false), (31, 9, true), (31, 17, false)]
        {
            let is_accepted = accepts_step(Duration::from_secs(due_second), Duration::from_secs(took_seconds), &faults);
            assert_eq!(is_accepted, is_explained, "{took_seconds} s from second {due_second}");
        }
    }

    #[test]
    fn a_step_that_waits_for_the_repair_fails_the_check_even_if_another_fault_follows() {
        for fault in schedule::faults().take(24).filter(|fault| !fault.duration().is_zero()) {
            let repaired_second = fault.duration().as_secs_f64();
            let stall_seconds_max = fault.stall_max(fault.duration()).as_secs_f64();
            let faults = [
                InjectedFault { second: 0.0, name: fault.name(), repaired_second, stall_seconds_max },
                InjectedFault { second: repaired_second, name: "next", repaired_second: 60.0, stall_seconds_max: 6.0 },
            ];
            assert!(!accepts_step(Duration::from_secs(1), fault.duration(), &faults), "{}", fault.name());
        }
    }
}
