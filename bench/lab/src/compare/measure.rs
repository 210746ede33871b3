//! Measures one workload on one system: the highest rate, the latency at 80 % of it, and the rate after a follower was
//! killed.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jangbu_cli::development::load::tally::{Answers, Quantiles};
use serde::Serialize;

use super::{
    driver::{Load, Pace},
    system::{PLACES, System},
    workload::{Row, SIXTEEN_CALLERS},
};
use crate::usage::{Usage, memory_bytes};

/// Latency is measured in an open loop at this share of the highest rate, without coordinated omission.
const OPEN_LOOP_SHARE: f64 = 0.8;

/// How often, and how many times at most, the replicas are checked for background work between workloads.
const SETTLE_INTERVAL: Duration = Duration::from_millis(200);
const SETTLE_CHECKS_MAX: u32 = 15;
/// Three idle replicas with heartbeats and timers use less of a CPU, …
const IDLE_SHARE: f64 = 0.15;
/// … and write less between two checks.
const IDLE_BYTES: u64 = 1 << 20;

/// The load before a replica is killed to measure recovery, …
const BEFORE_CRASH: Duration = Duration::from_secs(1);
/// … and from then until its start: long enough for a slow election. The report's columns name it.
const DOWNTIME: Duration = Duration::from_secs(3);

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
    pub closed: Quantiles,
    /// Latency in an open loop at 80 % of that rate. `None`, like the next: not measured.
    pub open: Option<Quantiles>,
    /// After a follower was killed.
    pub per_second_while_killed: Option<f64>,
    /// Reads by replica; empty if only one was used.
    pub places: Vec<Place>,
    pub cpu_us_per_operation_and_replica: f64,
    pub bytes_written_per_operation_and_replica: f64,
    pub memory_mib_largest_replica: f64,
}

/// The result of one replica, in the closed loop.
#[derive(Clone, Debug, Serialize)]
pub struct Place {
    pub place: &'static str,
    pub per_second: f64,
    pub closed: Quantiles,
}

impl Outcome {
    pub fn text(&self) -> String {
        let Outcome { row, system, per_second, cpu_us_per_request, closed: Quantiles { p50_ms, p99_ms, .. }, .. } =
            self;
        format!(
            "{system:<11} {row:<49} {per_second:>10.0} a second, {cpu_us_per_request:.0} µs of CPU a request, \
             p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms"
        )
    }
}

impl Times {
    fn closed_loop(self) -> Pace {
        Pace { warm_up: self.warm_up, measured: self.measured, rate: None }
    }
}

/// Measures the highest rate of a workload, and the latency below it.
pub async fn rate_and_latency(system: &dyn System, row: &'static Row, seed: u64, times: Times) -> Result<Outcome> {
    let per_request = f64::from(row.per_request());
    let outcome = highest_rate(system, row, seed, times).await?;

    let rate = (outcome.per_second / per_request * OPEN_LOOP_SHARE).max(1.0);
    let open = latency_at(system, row, seed + 1, times, rate).await?;
    Ok(Outcome { open: Some(open), ..outcome })
}

/// Measures the latency of a workload in an open loop, at `rate` requests per second.
///
/// Fails if a replica has ended, or if nothing was answered.
async fn latency_at(system: &dyn System, row: &Row, seed: u64, times: Times, rate: f64) -> Result<Quantiles> {
    let pace = Pace { rate: Some(rate), ..times.closed_loop() };
    let load = Load::begin(system.callers(row).await?, row, seed, pace);
    let answers = load.finish_due().await?;
    check_measurement(system, &answers)?;
    Ok(answers.quantiles())
}

/// Measures a workload in a closed loop.
///
/// Fails if a replica has ended, or if nothing was answered.
pub async fn highest_rate(system: &dyn System, row: &'static Row, seed: u64, times: Times) -> Result<Outcome> {
    let per_request = f64::from(row.per_request());
    settled(system).await;
    let load = Load::begin(system.callers(row).await?, row, seed, times.closed_loop());
    let (before, after) = usage_during(system, &load).await;
    let memory_bytes = system.replicas().into_iter().map(memory_bytes).max().unwrap_or(0);
    let answers = load.finish().await?;
    check_measurement(system, &answers)?;

    let operations = answers.answers.len() as f64 * per_request;
    let used = sum_of_differences(&before, &after);
    let per_operation = |amount: f64| amount / operations / PLACES.len() as f64;

    Ok(Outcome {
        row: row.name,
        system: system.name(),
        per_second: answers.per_second() * per_request,
        cpu_us_per_request: used.cpu_seconds * 1e6 / answers.answers.len() as f64,
        closed: answers.quantiles(),
        open: None,
        per_second_while_killed: None,
        places: if row.is_read() { places(&answers) } else { Vec::new() },
        cpu_us_per_operation_and_replica: per_operation(used.cpu_seconds * 1e6),
        bytes_written_per_operation_and_replica: per_operation(used.bytes_written as f64),
        memory_mib_largest_replica: memory_bytes as f64 / f64::from(1 << 20),
    })
}

/// Refuses the answers of a load that has just ended, unless they come from a working system with all its replicas.
fn check_measurement(system: &dyn System, answers: &Answers) -> Result<()> {
    let replicas_count = system.replicas().len();
    ensure!(replicas_count == PLACES.len(), "only {replicas_count} of {} replicas are running", PLACES.len());
    ensure!(!answers.answers.is_empty(), "no request was answered in the measured time");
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

fn places(answers: &Answers) -> Vec<Place> {
    let of = |(number, place): (usize, &'static str)| {
        let answers = answers.of(number);
        Place { place, per_second: answers.per_second(), closed: answers.quantiles() }
    };
    let places: Vec<Place> = PLACES.into_iter().enumerate().map(of).filter(|place| place.per_second > 0.0).collect();
    if places.len() > 1 { places } else { Vec::new() }
}

/// The resources that each replica had used at the start and at the end of the measured time.
async fn usage_during(system: &dyn System, load: &Load) -> (Vec<Usage>, Vec<Usage>) {
    let usage = || system.replicas().into_iter().map(Usage::of_tree).collect();
    tokio::time::sleep_until(load.measured_from.into()).await;
    let before = usage();
    tokio::time::sleep_until(load.until.into()).await;
    (before, usage())
}

fn sum_of_differences(before: &[Usage], after: &[Usage]) -> Usage {
    before.iter().zip(after).fold(Usage::default(), |sum, (before, after)| {
        let used = after.since(*before);
        Usage { cpu_seconds: sum.cpu_seconds + used.cpu_seconds, bytes_written: sum.bytes_written + used.bytes_written }
    })
}

/// The rate after a follower was killed. Afterwards all replicas run again.
pub async fn while_killed(system: &mut dyn System, row: &Row, seed: u64, times: Times) -> Result<f64> {
    settled(system).await;
    system.make_ready_for_a_kill().await?;
    let load = Load::begin(system.callers(row).await?, row, seed + 2, times.closed_loop());
    tokio::time::sleep_until(load.measured_from.into()).await;
    system.kill_follower().await?;
    let killed = Instant::now();
    let answers = load.finish().await?;
    system.revive().await?;
    Ok(answers.between(killed, answers.until).per_second() * f64::from(row.per_request()))
}

/// How a system recovers from the loss of its leader, and how soon a replica is ready after a crash.
#[derive(Clone, Debug, Serialize)]
pub struct Recovery {
    pub system: &'static str,
    /// The longest time without an answer to any of sixteen callers; `None` without automatic failover.
    pub leader_killed_pause_ms: Option<f64>,
    /// From the start of a replica that was killed [`DOWNTIME`] before, under load, until it has caught up.
    pub start_after_crash_ms: f64,
    /// From that start until the replica has answered a payment and a linearizable lookup; `None`: not measured.
    pub start_after_crash_serving_ms: Option<f64>,
    /// The same two of one that is started right after it was killed, with the same data.
    pub immediate_restart_ms: f64,
    pub immediate_restart_serving_ms: Option<f64>,
}

pub async fn recovery(system: &mut dyn System, times: Times) -> Result<Recovery> {
    system.make_ready_for_a_kill().await?;
    let pace = Pace { measured: BEFORE_CRASH + DOWNTIME, ..times.closed_loop() };
    let load = Load::begin(system.callers(&SIXTEEN_CALLERS).await?, &SIXTEEN_CALLERS, 77, pace);
    tokio::time::sleep_until((load.measured_from + BEFORE_CRASH).into()).await;
    let is_replaced = match system.kill_leader() {
        Some(kill) => kill.await.map(|()| true)?,
        None => false,
    };
    if !is_replaced {
        system.kill_follower().await?;
    }
    let restart = async {
        tokio::time::sleep(DOWNTIME).await;
        revival_ms(system).await
    };
    // A pause that outlasts the load counts in full, and doesn't delay the restart.
    let (answers, (start_after_crash_ms, start_after_crash_serving_ms)) = tokio::try_join!(load.finish_due(), restart)?;
    settled(system).await;
    system.kill_follower().await?;
    let (immediate_restart_ms, immediate_restart_serving_ms) = revival_ms(system).await?;
    Ok(Recovery {
        system: system.name(),
        leader_killed_pause_ms: is_replaced.then_some(ms(answers.longest_pause().1)),
        start_after_crash_ms,
        start_after_crash_serving_ms,
        immediate_restart_ms,
        immediate_restart_serving_ms,
    })
}

/// The times until the killed replica has caught up, and until it serves.
async fn revival_ms(system: &mut dyn System) -> Result<(f64, Option<f64>)> {
    let began = Instant::now();
    let serving = system.revive().await?;
    Ok((ms(began.elapsed()), serving.map(ms)))
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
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

        fn open_accounts(&self, _count: u64) -> BoxFuture<'_, Result<()>> {
            unreachable!("the measurement opens no accounts")
        }

        fn callers<'a>(&'a self, _row: &'a Row) -> BoxFuture<'a, Result<Vec<Box<dyn Caller>>>> {
            let callers = (0..self.callers_count).map(|_| Box::new(FakeCaller) as Box<dyn Caller>).collect();
            std::future::ready(Ok(callers)).boxed()
        }

        fn kill_follower(&mut self) -> BoxFuture<'_, Result<()>> {
            unreachable!("the measurement kills no replica")
        }

        fn kill_leader(&mut self) -> Option<BoxFuture<'_, Result<()>>> {
            None
        }

        fn revive(&mut self) -> BoxFuture<'_, Result<Option<Duration>>> {
            unreachable!("the measurement kills no replica")
        }
    }

    const TIMES: Times = Times { warm_up: Duration::ZERO, measured: Duration::from_millis(100) };

    async fn error_of(system: FakeSystem) -> String {
        highest_rate(&system, &SIXTEEN_CALLERS, 0, TIMES).await.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn a_system_with_a_dead_replica_has_no_rate() {
        let error = error_of(FakeSystem { replicas_count: 2, callers_count: 1 }).await;
        assert_eq!(error, "only 2 of 3 replicas are running");
    }

    #[tokio::test]
    async fn a_system_with_a_dead_replica_has_no_latency() {
        let system = FakeSystem { replicas_count: 2, callers_count: 1 };
        let error = latency_at(&system, &SIXTEEN_CALLERS, 0, TIMES, 100.0).await.unwrap_err();
        assert_eq!(error.to_string(), "only 2 of 3 replicas are running");
    }

    #[tokio::test]
    async fn a_system_that_answers_nothing_has_no_rate() {
        let error = error_of(FakeSystem { replicas_count: 3, callers_count: 0 }).await;
        assert_eq!(error, "no request was answered in the measured time");
    }
}
