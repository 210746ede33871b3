//! Measures the capacity, of which `overload`, `rush` and `drill` offer multiples.
//!
//! Goodput is the number of operations per second that succeed within their client's deadline. The capacity is the
//! highest goodput. Batches grow with the load, so it is found only by offering more than the system can serve: each
//! trial offers a multiple of the best goodput so far, until the goodput stops rising.

use std::time::Duration;

use jangbu_cli::development::load::tally::Tally;
use jangbu_program::{failure::Failure, output};

/// The duration of a trial, including its warm-up.
pub const TRIAL_SECONDS: u32 = 5;

/// Queues fill and batches grow at the start of a trial, so these seconds aren't counted.
const WARM_UP_SECONDS: u32 = 2;

/// The load of the first trial, in operations per second. Nodes with a fifth of a CPU serve roughly this much.
pub const FIRST_RATE: u32 = 600;

/// The search ends when none of these multiples of the best goodput raises it. With two, one stall can't end it.
const MULTIPLES: [f64; 2] = [1.5, 2.0];

/// A smaller factor between two goodputs is noise.
const GAIN_MIN: f64 = 1.1;

/// Returns the capacity in operations per second. Fails if the first trial has no goodput.
///
/// `trial` offers the given number of operations per second in an open loop for [`TRIAL_SECONDS`], and waits for them.
/// It returns when each successful operation ended, measured from the start of the trial.
pub async fn find(mut trial: impl AsyncFnMut(u32) -> Result<Vec<Duration>, Failure>) -> Result<u32, Failure> {
    let mut best = goodput(&trial(FIRST_RATE).await?);
    if best == 0 {
        let failure = Failure::general(format!("failed to measure the capacity: no goodput at {FIRST_RATE}/s"));
        return Err(failure.advise("use an idle machine, or raise --cpu"));
    }
    let mut trials_without_gain = 0;
    while trials_without_gain < MULTIPLES.len() {
        let rate = (f64::from(best) * MULTIPLES[trials_without_gain]).ceil() as u32;
        let measured = goodput(&trial(rate).await?);
        output::note(format!("capacity trial: offered {rate}/s, goodput {measured}/s"));
        if f64::from(measured) > f64::from(best) * GAIN_MIN {
            trials_without_gain = 0;
        } else {
            trials_without_gain += 1;
        }
        best = best.max(measured);
    }
    Ok(best)
}

/// Returns when each successful request of a load ended, measured from the start of the load.
pub fn success_times(tally: &Tally) -> Vec<Duration> {
    let answers = tally.answers(|_| true).answers;
    answers.iter().map(|answer| answer.at - tally.began).collect()
}

/// Returns the goodput of a trial. A backlog that is served after the trial doesn't count.
fn goodput(success_times: &[Duration]) -> u32 {
    let measured = u64::from(WARM_UP_SECONDS)..u64::from(TRIAL_SECONDS);
    let count = success_times.iter().filter(|time| measured.contains(&time.as_secs())).count();
    count as u32 / (TRIAL_SECONDS - WARM_UP_SECONDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a trial on a system that serves at most `limit` operations per second, and queues the rest.
    fn serve(rate: u32, limit: u32) -> Vec<Duration> {
        let numbers = 0..u64::from(rate * TRIAL_SECONDS);
        numbers.map(|number| Duration::from_secs(number) / rate.min(limit)).collect()
    }

    #[tokio::test]
    async fn the_capacity_is_the_highest_goodput_without_the_backlog() {
        for limit in [60, 600, 730, 5_000] {
            let found = find(async |rate: u32| Ok(serve(rate, limit))).await;
            assert_eq!(found.ok(), Some(limit));
        }
    }

    #[tokio::test]
    async fn one_stalled_trial_does_not_end_the_search() {
        let mut limits = [5_000, 10].into_iter();
        let found = find(async |rate: u32| Ok(serve(rate, limits.next().unwrap_or(5_000)))).await;
        assert_eq!(found.ok(), Some(5_000));
    }

    #[tokio::test]
    async fn a_system_without_goodput_has_no_capacity() {
        assert!(find(async |_: u32| Ok(Vec::new())).await.is_err());
    }
}
