//! Measures one system: the highest rate of a workload, and the pause when the leader is killed.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jangbu_cli::development::load::tally::{Answers, Quantiles};
use serde::Serialize;

use super::{
    driver::Load,
    python::PythonLoad,
    system::{REPLICAS_COUNT, System},
    workload::{FAILOVER, Requests, Row},
};
use crate::usage::Usage;

/// How often, and how many times at most, the replicas are checked for background work between workloads.
const SETTLE_INTERVAL: Duration = Duration::from_millis(200);
const SETTLE_CHECKS_MAX: u32 = 15;
/// Three idle replicas with heartbeats and timers use less of a CPU, …
const IDLE_SHARE: f64 = 0.15;
/// … and write less between two checks.
const IDLE_BYTES: u64 = 1 << 20;

/// How long the load runs before the leader is killed.
const BEFORE_KILL: Duration = Duration::from_secs(1);
/// How long callers send new requests after the kill. They wait for their last response, so a longer pause counts too.
const AFTER_KILL: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub struct Times {
    pub warm_up: Duration,
    pub measured: Duration,
}

/// The result of one workload on one system. Rates count operations ([`Row::per_request`]), not requests.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    pub row: &'static str,
    pub system: &'static str,
    pub per_second: f64,
    /// The CPU time of all replicas together for each request, in microseconds.
    pub cpu_us_per_request: f64,
    /// Latency in the closed loop.
    pub latency: Quantiles,
}

impl Outcome {
    pub fn text(&self) -> String {
        let Outcome { row, system, per_second, latency, .. } = self;
        format!("{system:<11} {row:<30} {per_second:>7.0}/s, {}", latency.text())
    }
}

/// Measures a workload in a closed loop.
///
/// Fails if a replica has ended, or if nothing was answered.
pub async fn highest_rate(system: &dyn System, row: &'static Row, seed: u64, times: Times) -> Result<Outcome> {
    settled(system).await;
    let lasts = times.warm_up + times.measured;
    let (used, all) = if row.is_python() {
        let load = PythonLoad::begin(system, row, seed, lasts).await?;
        let used = usage_during(system, load.began, times).await;
        (used, load.finish().await?)
    } else {
        let mut callers = system.callers(row).await?;
        // A connection's first request is slow, and hundreds of them would outlast the warm-up.
        let request = Requests::new(*row, seed).draw();
        for caller in &mut callers {
            caller.ask(&request).await?;
        }
        let load = Load::begin(callers, row, seed, lasts);
        let used = usage_during(system, load.began, times).await;
        (used, load.finish().await?)
    };
    let answers = all.between(all.from + times.warm_up, all.from + lasts);
    check_measurement(system, &answers)?;

    Ok(Outcome {
        row: row.name,
        system: system.name(),
        per_second: answers.per_second() * f64::from(row.per_request()),
        cpu_us_per_request: used.cpu_seconds * 1e6 / answers.answers.len() as f64,
        latency: answers.quantiles(),
    })
}

/// Refuses the answers of a load that has just ended, unless they come from a working system with all its replicas.
fn check_measurement(system: &dyn System, answers: &Answers) -> Result<()> {
    let replicas_count = system.replicas().len();
    ensure!(replicas_count == REPLICAS_COUNT, "only {replicas_count} of {REPLICAS_COUNT} replicas are running");
    ensure!(!answers.answers.is_empty(), "no requests completed during the measurement");
    Ok(())
}

/// Waits for background work of the previous workload, so that no workload pays for another.
async fn settled(system: &dyn System) {
    let usage = || system.replicas().into_iter().map(Usage::of_tree).collect::<Vec<_>>();
    let mut before = usage();
    for _ in 0..SETTLE_CHECKS_MAX {
        tokio::time::sleep(SETTLE_INTERVAL).await;
        let now = usage();
        let used = sum_of_differences(&before, &now);
        if used.cpu_seconds <= SETTLE_INTERVAL.as_secs_f64() * IDLE_SHARE && used.bytes_written < IDLE_BYTES {
            return;
        }
        before = now;
    }
}

/// Returns the resources that all replicas use during the measured time of a load that started at `began`.
async fn usage_during(system: &dyn System, began: Instant, times: Times) -> Usage {
    let usage = || system.replicas().into_iter().map(Usage::of_tree).collect::<Vec<_>>();
    let from = began + times.warm_up;
    tokio::time::sleep_until(from.into()).await;
    let before = usage();
    tokio::time::sleep_until((from + times.measured).into()).await;
    sum_of_differences(&before, &usage())
}

fn sum_of_differences(before: &[Usage], after: &[Usage]) -> Usage {
    before.iter().zip(after).fold(Usage::default(), |sum, (before, after)| {
        let used = after.since(*before);
        Usage { cpu_seconds: sum.cpu_seconds + used.cpu_seconds, bytes_written: sum.bytes_written + used.bytes_written }
    })
}

/// The result of killing a system's leader under load.
#[derive(Debug, Serialize)]
pub struct Failover {
    pub system: &'static str,
    /// The longest time without a response to any caller, from the kill on.
    pub pause_ms: f64,
}

/// Kills the leader under load. Returns `None` if the system has no automatic failover.
pub async fn failover(system: &mut dyn System) -> Result<Option<Failover>> {
    settled(system).await;
    let name = system.name();
    let callers = system.callers(&FAILOVER).await?;
    let Some(kill) = system.kill_leader() else { return Ok(None) };

    let load = Load::begin(callers, &FAILOVER, 0, BEFORE_KILL + AFTER_KILL);
    tokio::time::sleep(BEFORE_KILL).await;
    let killed = Instant::now();
    kill.await?;
    let answers = load.finish().await?;
    let (_, pause) = answers.between(killed, answers.until).longest_pause();
    Ok(Some(Failover { system: name, pause_ms: pause.as_secs_f64() * 1e3 }))
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, future::BoxFuture};

    use super::*;
    use crate::compare::{system::Caller, workload::Request};

    /// A system whose replicas are all this process.
    struct FakeSystem {
        replicas_count: usize,
        callers_count: usize,
    }

    struct FakeCaller;

    impl Caller for FakeCaller {
        fn ask<'a>(&'a mut self, _request: &'a Request) -> BoxFuture<'a, Result<()>> {
            tokio::time::sleep(Duration::from_millis(1)).map(Ok).boxed()
        }
    }

    impl System for FakeSystem {
        fn name(&self) -> &'static str {
            "fake"
        }

        fn replicas(&self) -> Vec<u32> {
            vec![std::process::id(); self.replicas_count]
        }

        fn can(&self, _row: &Row) -> bool {
            true
        }

        fn open_accounts(&self) -> BoxFuture<'_, Result<()>> {
            unreachable!("the measurement opens no accounts")
        }

        fn callers<'a>(&'a self, _row: &'a Row) -> BoxFuture<'a, Result<Vec<Box<dyn Caller>>>> {
            let callers = (0..self.callers_count).map(|_| Box::new(FakeCaller) as Box<dyn Caller>).collect();
            std::future::ready(Ok(callers)).boxed()
        }
    }

    const TIMES: Times = Times { warm_up: Duration::ZERO, measured: Duration::from_millis(100) };

    async fn error_of(system: FakeSystem) -> String {
        highest_rate(&system, &FAILOVER, 0, TIMES).await.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn a_system_with_a_dead_replica_has_no_rate() {
        let error = error_of(FakeSystem { replicas_count: 2, callers_count: 1 }).await;
        assert_eq!(error, "only 2 of 3 replicas are running");
    }

    #[tokio::test]
    async fn a_system_that_answers_nothing_has_no_rate() {
        let error = error_of(FakeSystem { replicas_count: 3, callers_count: 0 }).await;
        assert_eq!(error, "no requests completed during the measurement");
    }
}
