//! Measures the capacity, of which `overload` and `drill` offer multiples.
//!
//! Goodput is the number of operations per second that succeed within their client's deadline. The capacity of a
//! cluster is its highest goodput. Batches grow with the load, so it is found only by offering more than the cluster
//! can serve: each trial offers a multiple of the best goodput so far, until the goodput stops rising.
//!
//! A service has several functions, and can have a high goodput while one of them fails. Its capacity is therefore the
//! highest load at which all functions are served.
//!
//! Given an estimate, such as the previous result, both searches need fewer trials.

pub mod drift;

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
const MULTIPLES: [f64; 2] = [2.0, 1.5];

/// The loads of the only trials, as multiples of an estimate. The higher load shows whether the capacity has risen, and
/// the lower load keeps the cost of an overload from lowering the result.
const ESTIMATE_MULTIPLES: [f64; 2] = [1.5, 1.1];

/// A smaller factor between two goodputs is noise.
const GAIN_MIN: f64 = 1.1;

/// A system that doesn't serve this load, in operations per second, doesn't work at all.
const RATE_MIN: u32 = 10;

/// Returns the highest goodput in operations per second. Fails if there is no goodput.
///
/// `trial` offers the given number of operations per second in an open loop for [`TRIAL_SECONDS`], and waits for them.
/// It returns when each successful operation ended, measured from the start of the trial.
pub async fn highest_goodput(
    estimate: Option<u32>,
    mut trial: impl AsyncFnMut(u32) -> Result<Vec<Duration>, Failure>,
) -> Result<u32, Failure> {
    let first_rates = match estimate {
        Some(estimate) => ESTIMATE_MULTIPLES.map(|multiple| (f64::from(estimate) * multiple).ceil() as u32).to_vec(),
        None => vec![FIRST_RATE],
    };
    let mut best = 0;
    for rate in first_rates {
        best = goodput(&trial(rate).await?).max(best);
    }
    if best == 0 {
        let failure = Failure::general("failed to measure the capacity: no operation succeeded");
        return Err(failure.advise("use an idle machine, or raise --cpu"));
    }
    if estimate.is_some() {
        return Ok(best);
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

/// Returns the highest load in operations per second that `is_served`, to within a tenth.
///
/// `is_served` offers the given load for [`TRIAL_SECONDS`]. The search raises the load until it isn't served, and then
/// bisects. It doubles the load, or raises it by a fifth if it starts a fifth below an estimate.
pub async fn highest_served_load(
    estimate: Option<u32>,
    mut is_served: impl AsyncFnMut(u32) -> Result<bool, Failure>,
) -> Result<u32, Failure> {
    let mut served = 0;
    let mut not_served = None;
    let mut rate = estimate.map_or(FIRST_RATE, |estimate| estimate - estimate / 5);
    while rate >= RATE_MIN {
        // The second trial keeps one stall of the machine from ending the search.
        if is_served(rate).await? || (not_served.is_none() && is_served(rate).await?) {
            served = rate;
        } else {
            not_served = Some(rate);
        }
        rate = match not_served {
            None if estimate.is_some() => rate + rate / 5,
            None => 2 * rate,
            Some(not_served) if f64::from(not_served) <= f64::from(served) * GAIN_MIN => return Ok(served),
            Some(not_served) => served.midpoint(not_served),
        };
    }
    let failure = Failure::general(format!("failed to measure the capacity: not even {RATE_MIN}/s are served"));
    Err(failure.advise("use an idle machine, or raise --cpu"))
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
            let found = highest_goodput(None, async |rate: u32| Ok(serve(rate, limit))).await;
            assert_eq!(found.ok(), Some(limit));
            let found = highest_goodput(Some(limit * 3 / 4), async |rate: u32| Ok(serve(rate, limit))).await;
            assert_eq!(found.ok(), Some(limit));
        }
    }

    #[tokio::test]
    async fn one_stalled_trial_does_not_end_the_search() {
        let mut limits = [5_000, 10].into_iter();
        let found = highest_goodput(None, async |rate: u32| Ok(serve(rate, limits.next().unwrap_or(5_000)))).await;
        assert_eq!(found.ok(), Some(5_000));
    }

    #[tokio::test]
    async fn a_system_without_goodput_has_no_capacity() {
        assert!(highest_goodput(None, async |_: u32| Ok(Vec::new())).await.is_err());
        assert!(highest_served_load(None, async |_: u32| Ok(false)).await.is_err());
    }

    #[tokio::test]
    async fn the_highest_served_load_is_found_to_within_a_tenth() {
        for limit in [60, 600, 730, 5_000] {
            for estimate in [None, Some(limit / 2), Some(limit), Some(limit * 2)] {
                let found = highest_served_load(estimate, async |rate: u32| Ok(rate <= limit)).await.unwrap();
                assert!((limit * 9 / 10..=limit).contains(&found), "{found} instead of {limit}");
            }
        }
    }
}
