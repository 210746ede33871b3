//! Searches for the capacity: the highest offered rate at which 99 % of the rides complete within a second.
//!
//! The search doubles the rate until a trial fails, and then bisects. A trial begins when all earlier rides have ended.

use std::time::{Duration, Instant};

use jangbu_program::failure::Failure;

use super::{
    generator::Generator,
    rides::{Phase, Planner, RideResult},
};

const IN_TIME_SHARE_MIN: f64 = 0.99;

/// The rate of the first trial, in rides per second.
const FIRST_RATE: u32 = 200;

/// A shorter trial would pass a rate far above the capacity, because the backlog would still clear within a second.
const TRIAL_SECONDS: u32 = 3;

/// No trial begins later, so that the search offers load for at most 30 s.
const LAST_TRIAL_AFTER: Duration = Duration::from_secs(27);

/// Returns the capacity in rides per second.
pub async fn find(generator: &mut Generator, planner: &mut Planner) -> Result<u32, Failure> {
    let began = Instant::now();
    generator.run(&planner.plan(&[Phase::warm_up(FIRST_RATE)])?).await?;

    let mut bounds = Bounds::default();
    let mut last_error = None;
    while let Some(rate) = bounds.next_rate()
        && began.elapsed() < LAST_TRIAL_AFTER
    {
        let plan = planner.plan(&[Phase { rides_per_second: rate, seconds: TRIAL_SECONDS }])?;
        let results = generator.run(&plan).await?;
        let in_time_count = results.iter().filter(|ride| ride.is_completed_in_time()).count();
        bounds.record(rate, in_time_count as f64 >= IN_TIME_SHARE_MIN * results.len() as f64);
        last_error = results.iter().find_map(RideResult::error);
    }
    bounds.highest_passed.ok_or_else(|| {
        let cause = last_error.as_deref().unwrap_or("the rides were too slow");
        let failure = Failure::general(format!("no trial completed 99 % of its rides within 1 s ({cause})"));
        failure.advise("use an idle machine, raise --cpu, or set --capacity")
    })
}

/// The rates between which the capacity lies, by the trials so far.
#[derive(Default)]
struct Bounds {
    highest_passed: Option<u32>,
    lowest_failed: Option<u32>,
}

impl Bounds {
    /// Returns the rate of the next trial, or `None` if the capacity is known to within a tenth.
    fn next_rate(&self) -> Option<u32> {
        match (self.highest_passed, self.lowest_failed) {
            (None, None) => Some(FIRST_RATE),
            (Some(passed), None) => Some(passed * 2),
            (None, Some(failed)) => Some(failed.div_ceil(2)),
            (Some(passed), Some(failed)) if failed - passed <= passed.div_ceil(10) => None,
            (Some(passed), Some(failed)) => Some(passed.midpoint(failed)),
        }
    }

    fn record(&mut self, rate: u32, has_passed: bool) {
        if has_passed {
            self.highest_passed = Some(rate);
        } else {
            self.lowest_failed = Some(rate);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_ends_at_most_a_tenth_below_the_capacity() {
        for capacity in [60, 200, 730, 3_000] {
            let mut bounds = Bounds::default();
            while let Some(rate) = bounds.next_rate() {
                bounds.record(rate, rate <= capacity);
            }
            let found = bounds.highest_passed.unwrap();
            assert!((capacity * 9 / 10..=capacity).contains(&found), "found {found} for {capacity}");
        }
    }
}
