//! Runs the load driver (`jangbu_cli::development::load::driver`) once per caller of a system, with a warm-up and
//! sub-millisecond pacing.
//!
//! In a closed loop, each caller sends its next request after the answer, which finds the highest rate. In an open
//! loop, every request has a time at which it should be sent, and latency counts from then, even if a slow answer
//! delayed it.
//!
//! ```text
//!     pacer (a thread) ── a permit per request that is due ──► callers ── the next slot's time ──► request
//! ```
//!
//! tokio's timer isn't used: its resolution of a millisecond is longer than many answers take.

use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use futures_util::stream::{self, BoxStream};
use jangbu_cli::development::load::{
    driver::{self, Call},
    tally::{Answers, Outcome, Tally},
};
use tokio::{
    sync::{Mutex, Semaphore},
    task::JoinSet,
};

use super::{
    system::Caller,
    workload::{Requests, Row},
};

/// Between two checks of the pacer, which shares the machine with the measured systems.
const PACE_MIN: Duration = Duration::from_micros(100);

#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Answers during this time aren't counted.
    pub warm_up: Duration,
    pub measured: Duration,
    /// Requests per second, over all callers; `None`: a closed loop.
    pub rate: Option<f64>,
}

/// A running load. The class of a request is the replica that its caller prefers ([`Caller::place`]).
pub struct Load {
    began: Instant,
    pub measured_from: Instant,
    pub until: Instant,
    callers: JoinSet<Result<Ended>>,
}

/// A caller keeps its connection until the load is finished: the process that serves it may yet be measured.
type Ended = (Tally, Box<dyn Caller>);

impl Load {
    pub fn begin(callers: Vec<Box<dyn Caller>>, row: &Row, seed: u64, pace: Pace) -> Load {
        let began = Instant::now();
        let lasts = pace.warm_up + pace.measured;
        let slots = pace.rate.map(|rate| Slots::start(began, began + lasts, rate, callers.len()));
        let mut tasks = JoinSet::new();
        for (number, caller) in callers.into_iter().enumerate() {
            let pace = match &slots {
                Some(slots) => driver::Pace::queued(began, slots.clone().arrivals()),
                None => driver::Pace::closed(began, lasts, 1),
            };
            tasks.spawn(work(caller, Requests::new(*row, seed << 32 | number as u64), pace));
        }
        Load { began, measured_from: began + pace.warm_up, until: began + lasts, callers: tasks }
    }

    /// Waits for all callers. Returns the answers in the measured time.
    pub async fn finish(self) -> Result<Answers> {
        let from = self.measured_from;
        let until = self.until;
        let all = self.tally().await?.answers(|_| true);
        Ok(all.between(from, until.min(all.until)))
    }

    /// Waits for all callers. Returns the answers to requests that were due in the measured time, however late.
    pub async fn finish_due(self) -> Result<Answers> {
        let from = self.measured_from;
        let until = self.until;
        let due = self.tally().await?.answers(|answer| (from..until).contains(&(answer.at - answer.latency)));
        Ok(Answers { from, until, answers: due.answers })
    }

    async fn tally(mut self) -> Result<Tally> {
        let mut tally = Tally::new(self.began);
        while let Some(ended) = self.callers.join_next().await {
            tally.add(ended??.0);
        }
        Ok(tally)
    }
}

/// Drives one caller. Its first error ends it.
async fn work(caller: Box<dyn Caller>, requests: Requests, pace: driver::Pace) -> Result<Ended> {
    let class = caller.place();
    let state = Mutex::new((caller, requests));
    let first_error = OnceLock::<anyhow::Error>::new();
    let shared = &state;
    let error = &first_error;
    let next = move |_: Instant| {
        let outcome = async move {
            let mut state = shared.lock().await;
            let request = state.1.draw();
            let Err(failure) = state.0.ask(&request).await else { return Outcome::Answered };
            let _ = error.set(failure);
            Outcome::failed("error")
        };
        error.get().is_none().then_some(Call { class, may_skip: false, outcome })
    };
    let tally = driver::drive(pace, next).await;
    first_error.into_inner().map_or(Ok((tally, state.into_inner().0)), Err)
}

/// The due times of an open loop. The first idle caller takes the next one.
struct Slots {
    began: Instant,
    until: Instant,
    rate: f64,
    /// A permit for each slot that is due; at the end one more per caller, so that it ends.
    due: Semaphore,
    next: AtomicU64,
}

impl Slots {
    fn start(began: Instant, until: Instant, rate: f64, callers_count: usize) -> Arc<Slots> {
        let slots = Arc::new(Slots { began, until, rate, due: Semaphore::new(0), next: AtomicU64::new(0) });
        let weak = Arc::downgrade(&slots);
        thread::spawn(move || release(&weak, callers_count));
        slots
    }

    fn at(&self, slot: u64) -> Instant {
        self.began + Duration::from_secs_f64(slot as f64 / self.rate)
    }

    fn arrivals(self: Arc<Self>) -> BoxStream<'static, Instant> {
        Box::pin(stream::unfold(self, |slots| async move {
            slots.due.acquire().await.expect("it is never closed").forget();
            let at = slots.at(slots.next.fetch_add(1, Ordering::Relaxed));
            let is_in_time = at < slots.until;
            is_in_time.then_some((at, slots))
        }))
    }
}

/// The pacer: adds a permit for every slot when it is due. Ends with the slots, or when all callers have ended.
fn release(slots: &Weak<Slots>, callers_count: usize) {
    let mut next = 0;
    while let Some(slots) = slots.upgrade() {
        let now = Instant::now();
        let first = next;
        while slots.at(next) <= now.min(slots.until) {
            next += 1;
        }
        slots.due.add_permits((next - first) as usize);
        if now >= slots.until {
            slots.due.add_permits(callers_count);
            return;
        }
        let pause = slots.at(next) - now;
        drop(slots);
        thread::sleep(pause.max(PACE_MIN));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;

    use super::*;
    use crate::compare::workload::{Request, SIXTEEN_CALLERS};

    struct Quick;

    impl Caller for Quick {
        fn ask<'a>(&'a mut self, _: &'a Request) -> BoxFuture<'a, Result<()>> {
            Box::pin(async { Ok(()) })
        }
    }

    #[tokio::test]
    async fn an_open_loop_asks_for_each_slot_once_and_ends() {
        let pace = Pace { warm_up: Duration::ZERO, measured: Duration::from_millis(100), rate: Some(1_000.0) };
        let callers: Vec<Box<dyn Caller>> = vec![Box::new(Quick), Box::new(Quick)];
        let load = Load::begin(callers, &SIXTEEN_CALLERS, 1, pace);
        assert_eq!(load.finish_due().await.unwrap().answers.len(), 100);
    }
}
