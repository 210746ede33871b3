//! Runs the callers of a system in a closed loop: each caller sends its next request when it has a response.

use std::time::{Duration, Instant};

use anyhow::Result;
use jangbu_cli::development::load::tally::{Answers, Outcome, Tally};
use tokio::task::JoinSet;

use super::{
    system::Caller,
    workload::{Requests, Row},
};

/// A running load.
pub struct Load {
    pub began: Instant,
    callers: JoinSet<Result<Ended>>,
}

/// A caller keeps its connection until the load is finished: the process that serves it may yet be measured.
type Ended = (Tally, Box<dyn Caller>);

impl Load {
    pub fn begin(callers: Vec<Box<dyn Caller>>, row: &Row, seed: u64, lasts: Duration) -> Load {
        let began = Instant::now();
        let mut tasks = JoinSet::new();
        for (number, caller) in callers.into_iter().enumerate() {
            let requests = Requests::new(*row, seed << 32 | number as u64);
            tasks.spawn(work(caller, requests, began, lasts));
        }
        Load { began, callers: tasks }
    }

    /// Waits for all callers, and returns their responses, however late.
    pub async fn finish(mut self) -> Result<Answers> {
        let mut tally = Tally::new(self.began);
        while let Some(ended) = self.callers.join_next().await {
            tally.add(ended??.0);
        }
        Ok(tally.answers(|_| true))
    }
}

/// Drives one caller until the time is up, or until its first error.
async fn work(mut caller: Box<dyn Caller>, mut requests: Requests, began: Instant, lasts: Duration) -> Result<Ended> {
    let mut tally = Tally::new(began);
    while began.elapsed() < lasts {
        let request = requests.draw();
        let sent = Instant::now();
        caller.ask(&request).await?;
        tally.record(0, sent, sent.elapsed(), Outcome::Answered);
    }
    Ok((tally, caller))
}
