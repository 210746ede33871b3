//! The load driver: sends requests in a closed or an open loop, and tallies their outcomes. It knows no protocol.
//!
//! ```text
//!     pace ── due time ──► next request ──► calls in flight ── outcome ──► tally
//! ```
//!
//! One driver runs in one task. For more CPUs, run several and add up their tallies.
//!
//! Invariants
//! * Latency counts from when a request was due, however late it was sent (no coordinated omission).
//! * A request that is due and can't be sent counts as offered and failed. So does a request that is answered after the
//!   timeout.

use std::time::{Duration, Instant};

use futures_util::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream, FuturesUnordered},
};
use jangbu_program::failure::Failure;
use tokio::time::sleep_until;

use super::tally::{Outcome, Tally};

/// Requests that are sent later than this were delayed by more than the timer: the driver is too slow for the rate.
const LATE: Duration = Duration::from_millis(10);

/// Beyond this delay an open loop skips requests. If it tried to catch up, it would read responses late and blame the
/// nodes.
const BEHIND: Duration = Duration::from_millis(50);

/// A request that isn't sent yet.
pub struct Call<F> {
    /// The request's class. Each class is tallied separately.
    pub class: usize,
    /// Whether an open loop that is far behind its schedule may skip the request.
    pub may_skip: bool,
    /// Sends the request when it is first polled.
    pub outcome: F,
}

/// Sends requests until the pace ends or `next` returns `None`, then waits for those in flight. `next` gets the due
/// time.
pub async fn drive<F: Future<Output = Outcome>>(pace: Pace, mut next: impl FnMut(Instant) -> Option<Call<F>>) -> Tally {
    let Pace { began, mode, mut arrivals, in_flight_max, timeout } = pace;
    let mut tally = Tally::new(began);
    let mut calls = FuturesUnordered::new();
    let mut is_sending = true;
    loop {
        let takes_arrival = is_sending && (mode == Mode::Open || calls.len() < in_flight_max);
        let arrival: Option<Instant> = tokio::select! {
            biased;
            Some((class, due, latency, outcome)) = calls.next() => {
                tally.record(class, due, latency, in_time(outcome, latency, timeout));
                continue;
            }
            arrival = arrivals.next(), if takes_arrival => arrival,
            else => return tally,
        };
        let Some(due) = arrival else {
            is_sending = false;
            continue;
        };
        let Some(Call { class, may_skip, outcome }) = next(due) else {
            is_sending = false;
            continue;
        };
        // In a closed loop, the time to generate a request isn't latency.
        let now = Instant::now();
        let due = if mode == Mode::Closed { now } else { due };
        if mode == Mode::Open && (calls.len() >= in_flight_max || (may_skip && now - due >= BEHIND)) {
            tally.record(class, due, Duration::ZERO, Outcome::NotSent);
            continue;
        }
        if now - due > LATE {
            tally.sent_late(class, due);
        }
        calls.push(outcome.map(move |outcome| (class, due, due.elapsed(), outcome)));
    }
}

/// Turns a response that came after the timeout into a failure.
fn in_time(outcome: Outcome, latency: Duration, timeout: Duration) -> Outcome {
    match outcome {
        Outcome::Answered if latency > timeout => Outcome::failed("late"),
        outcome => outcome,
    }
}

/// When requests are due, and how many may be in flight.
pub struct Pace {
    began: Instant,
    mode: Mode,
    arrivals: BoxStream<'static, Instant>,
    in_flight_max: usize,
    timeout: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Closed,
    Open,
}

impl Pace {
    /// Returns the pace of a closed loop, which keeps `in_flight` requests in flight.
    pub fn closed(began: Instant, lasts: Duration, in_flight: usize) -> Pace {
        let arrivals = stream::iter(std::iter::repeat_with(Instant::now).take_while(move |now| *now - began < lasts));
        Pace {
            began,
            mode: Mode::Closed,
            arrivals: Box::pin(arrivals),
            in_flight_max: in_flight,
            timeout: Duration::MAX,
        }
    }

    /// An open loop: requests that are due beyond `in_flight_max` aren't sent. Others are up to a millisecond late,
    /// which is the resolution of tokio's timer.
    pub fn open(began: Instant, schedule: Schedule, in_flight_max: usize) -> Pace {
        // The clock is read once per tick, so that a driver that is behind still yields to read its responses.
        let arrivals = stream::unfold((schedule, began), move |(mut schedule, mut now)| async move {
            let due = began + schedule.next()?;
            if due > now {
                sleep_until(due.into()).await;
                now = Instant::now();
            }
            Some((due, (schedule, now)))
        });
        Pace { began, mode: Mode::Open, arrivals: Box::pin(arrivals), in_flight_max, timeout: Duration::MAX }
    }

    /// Counts responses whose latency exceeds `timeout` as failures.
    pub fn with_retry_timeout(self, timeout: Duration) -> Pace {
        Pace { timeout, ..self }
    }
}

/// Starts a thread with its own runtime for a driver with many requests in flight, so that no other task delays them.
pub fn on_thread<T, F, W>(work: W) -> impl Future<Output = Result<T, Failure>>
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
    W: FnOnce() -> F + Send + 'static,
{
    let thread = tokio::task::spawn_blocking(move || -> Result<T, Failure> {
        // All connections have their turn before more is sent.
        let runtime = tokio::runtime::Builder::new_current_thread().event_interval(10_000).enable_all().build()?;
        // One task polls all calls: it would use up its budget with a few of them, and poll the rest in vain.
        Ok(runtime.block_on(tokio::task::coop::unconstrained(work())))
    });
    async move { thread.await.map_err(|error| Failure::general(format!("a thread failed: {error}")))? }
}

/// A rate, and how long it lasts.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    pub per_second: f64,
    pub lasts: Duration,
}

/// When each request of a thread is due, from the start.
pub struct Schedule {
    /// Each step's end, and the time between two requests of this thread.
    steps: Vec<(Duration, Duration)>,
    next: Duration,
}

impl Schedule {
    pub fn new(steps: &[Step], thread: usize, threads_count: usize) -> Schedule {
        let mut end = Duration::ZERO;
        let mut intervals = Vec::with_capacity(steps.len());
        for step in steps {
            end += step.lasts;
            let interval = Duration::from_secs_f64(threads_count as f64 / step.per_second);
            intervals.push((end, interval));
        }

        // The threads start at even offsets within the first interval, so that they send in turn.
        let next = match intervals.first() {
            Some((_, interval)) => *interval * thread as u32 / threads_count as u32,
            None => Duration::ZERO,
        };
        Schedule { steps: intervals, next }
    }
}

impl Iterator for Schedule {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        let due = self.next;
        let (_, interval) = self.steps.iter().find(|(end, _)| due < *end)?;
        self.next += *interval;
        Some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due_ms(steps: &[(f64, u64)], thread: usize, threads_count: usize) -> Vec<u128> {
        let step = |(per_second, ms): &(f64, u64)| Step { per_second: *per_second, lasts: Duration::from_millis(*ms) };
        let steps: Vec<Step> = steps.iter().map(step).collect();
        Schedule::new(&steps, thread, threads_count).map(|due| due.as_millis()).collect()
    }

    #[test]
    fn requests_are_due_at_the_rate_of_their_step() {
        assert_eq!(due_ms(&[(10.0, 200), (20.0, 100), (5.0, 400)], 0, 1), [0, 100, 200, 250, 300, 500]);
        assert_eq!(due_ms(&[], 0, 1), [0; 0]);
    }

    #[test]
    fn threads_send_in_turn() {
        assert_eq!(due_ms(&[(10.0, 400)], 0, 2), [0, 200]);
        assert_eq!(due_ms(&[(10.0, 400)], 1, 2), [100, 300]);
    }

    /// Drives requests that each take `takes`.
    async fn driven(pace: Pace, count: usize, takes: Duration) -> Tally {
        let mut calls = (0..count).map(|_| {
            let outcome = async move {
                if !takes.is_zero() {
                    tokio::time::sleep(takes).await;
                }
                Outcome::Answered
            };
            Call { class: 0, may_skip: false, outcome }
        });
        drive(pace, |_| calls.next()).await
    }

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn a_closed_loop_waits_only_for_responses() {
        let tally = driven(Pace::closed(Instant::now(), Duration::MAX, 1), 1_000, Duration::ZERO).await;
        let summary = tally.summary(0, 0..usize::MAX);
        // If each waited for tokio's timer, half of them would take more than a quarter of its tick.
        assert!(summary.answered == 1_000 && summary.p50_ms < 0.25, "{summary:?}");
    }

    #[tokio::test]
    async fn unsent_requests_and_late_responses_count_as_failed() {
        let began = Instant::now() - 100 * MS;
        let schedule = Schedule::new(&[Step { per_second: 100.0, lasts: 100 * MS }], 0, 1);
        let tally = driven(Pace::open(began, schedule, 3).with_retry_timeout(MS), 99, 500 * MS).await;
        let summary = tally.summary(0, 0..1);
        assert_eq!((summary.offered, summary.failed, tally.not_sent(0..1), tally.failures["late"]), (10, 10, 7, 3));
    }
}
