//! Counts the results of one run, and compares them with the targets.
//!
//! A run has three phases: half of the capacity, the rush, and a tenth of the capacity.
//! * A rate counts the rides that completed during a phase. So a backlog that completes later doesn't raise the rate.
//! * The other results cover every ride that the rush can have harmed: the rides that ended after the rush began.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{
    library::Library,
    rides::{Phase, RideResult},
};
use crate::results::recovered_after;

const SECONDS_BEFORE_RUSH: u32 = 5;
const SECONDS_AFTER_RUSH: u32 = 10;

// The targets, which docs/internals/lab.md explains.
const RATE_SHARE_MIN: f64 = 0.7;
const CAPTURED_SHARE_MIN: f64 = 0.99;
const UNKNOWN_SHARE_LIMIT: f64 = 0.01;
const RECOVERY_SECONDS_MAX: usize = 5;

/// If a larger share of the rides starts late, the run shows the limit of the load generator, not that of the nodes.
const STARTED_LATE_SHARE_MAX: f64 = 0.05;

/// The load that a run offers.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Load {
    /// The capacity is in rides per second.
    pub capacity: u32,
    /// The rush offers this multiple of the capacity.
    pub factor: u32,
    pub rush_seconds: u32,
}

impl Load {
    pub fn phases(&self) -> [Phase; 3] {
        [
            Phase { rides_per_second: self.capacity.div_ceil(2), seconds: SECONDS_BEFORE_RUSH },
            Phase { rides_per_second: self.capacity * self.factor, seconds: self.rush_seconds },
            Phase { rides_per_second: self.capacity.div_ceil(10), seconds: SECONDS_AFTER_RUSH },
        ]
    }
}

/// The result of one rush through one library.
#[derive(Debug, Serialize)]
pub struct Run {
    library: Library,
    #[serde(flatten)]
    pub load: Load,
    /// The rides completed per second before the rush.
    pub rate_before_rush: f64,
    /// The rides completed per second during the rush.
    pub rate_in_rush: f64,
    /// The rate in the rush, divided by the capacity.
    pub rate_share: f64,
    /// The share of the successful holds whose capture succeeded too.
    pub captured_share: f64,
    /// The share of the rides in which the outcome of a step is unknown.
    pub unknown_share: f64,
    /// The share of the rides that the load generator started late.
    pub started_late_share: f64,
    /// The p99 latency of the completed rides. It is absent if no ride completed.
    pub p99_ms: Option<u32>,
    /// The recovery time is absent if the cluster hadn't recovered when the load ended.
    recovered_after_s: Option<usize>,
    /// The number of failed rides, by step and error.
    pub errors: BTreeMap<String, u64>,
    seconds: Vec<Second>,
}

/// The counts of one second of a run.
#[derive(Clone, Debug, Default, Serialize)]
struct Second {
    /// The rides that were due in this second.
    offered: u64,
    /// The offered rides that the load generator started late.
    started_late: u64,
    /// The offered rides that completed within a second.
    completed_in_time: u64,
    /// The offered rides that failed, by step and error.
    errors: BTreeMap<String, u64>,
    /// The rides that completed in this second, whenever they were due.
    completed: u64,
}

impl Run {
    pub fn new(library: Library, load: Load, results: &[RideResult]) -> Run {
        let seconds = count_by_second(load, results);
        let (before, rest) = seconds.split_at(SECONDS_BEFORE_RUSH as usize);
        let (rush, after) = rest.split_at(load.rush_seconds as usize);
        // The first second is left out, because it begins with no ride in flight.
        let rate_before_rush = completed_per_second(&before[1..]);
        let rate_in_rush = completed_per_second(rush);
        let recovered_after_s = recovered_after(after.iter().map(|second| (second.completed_in_time, second.offered)));

        let rush_began_ms = SECONDS_BEFORE_RUSH * 1_000;
        let rides: Vec<&RideResult> = results.iter().filter(|ride| ride.ended_ms >= rush_began_ms).collect();
        let count = |is_counted: fn(&RideResult) -> bool| rides.iter().filter(|ride| is_counted(ride)).count() as f64;
        let mut errors: BTreeMap<String, u64> = BTreeMap::new();
        for error in rides.iter().filter_map(|ride| ride.error()) {
            *errors.entry(error).or_default() += 1;
        }
        Run {
            library,
            load,
            rate_before_rush,
            rate_in_rush,
            rate_share: share(rate_in_rush, f64::from(load.capacity)),
            captured_share: share(count(RideResult::is_completed), count(RideResult::is_held)),
            unknown_share: share(count(RideResult::is_unknown), rides.len() as f64),
            started_late_share: share(count(RideResult::is_started_late), rides.len() as f64),
            p99_ms: p99_ms(&rides),
            recovered_after_s,
            errors,
            seconds,
        }
    }

    /// Returns a message for each missed target, and for a load that couldn't be offered.
    pub fn problems(&self) -> Vec<String> {
        let name = self.name();
        let mut problems = Vec::new();
        if self.started_late_share > STARTED_LATE_SHARE_MAX {
            let late = percent(self.started_late_share);
            problems.push(format!("{name}: the load generator started {late} of the rides late"));
        }
        if self.rate_share < RATE_SHARE_MIN {
            problems.push(format!("{name}: the rate fell to {} of the capacity", percent(self.rate_share)));
        }
        if self.captured_share < CAPTURED_SHARE_MIN {
            problems.push(format!("{name}: only {} of the booked holds were captured", percent(self.captured_share)));
        }
        if self.unknown_share >= UNKNOWN_SHARE_LIMIT {
            problems.push(format!("{name}: {} of the rides have an unknown outcome", percent(self.unknown_share)));
        }
        if self.recovered_after_s.is_none_or(|seconds| seconds > RECOVERY_SECONDS_MAX) {
            problems.push(format!("{name}: recovery took {}", self.recovery_text()));
        }
        problems
    }

    pub fn name(&self) -> String {
        format!("{} at {} ×", self.library.name(), self.load.factor)
    }

    pub fn recovery_text(&self) -> String {
        match self.recovered_after_s {
            Some(seconds) => format!("{seconds} s"),
            None => format!("{SECONDS_AFTER_RUSH} s or more"),
        }
    }
}

fn count_by_second(load: Load, results: &[RideResult]) -> Vec<Second> {
    let seconds_count = SECONDS_BEFORE_RUSH + load.rush_seconds + SECONDS_AFTER_RUSH;
    let mut seconds = vec![Second::default(); seconds_count as usize];
    for ride in results {
        let due = &mut seconds[ride.due_ms as usize / 1_000];
        due.offered += 1;
        due.started_late += u64::from(ride.is_started_late());
        due.completed_in_time += u64::from(ride.is_completed_in_time());
        if let Some(error) = ride.error() {
            *due.errors.entry(error).or_default() += 1;
        }
        if let Some(ended) = seconds.get_mut(ride.ended_ms as usize / 1_000) {
            ended.completed += u64::from(ride.is_completed());
        }
    }
    seconds
}

fn completed_per_second(seconds: &[Second]) -> f64 {
    let completed: u64 = seconds.iter().map(|second| second.completed).sum();
    completed as f64 / seconds.len() as f64
}

fn p99_ms(rides: &[&RideResult]) -> Option<u32> {
    let completed = rides.iter().filter(|ride| ride.is_completed());
    let mut latencies: Vec<u32> = completed.map(|ride| ride.latency_ms()).collect();
    latencies.sort_unstable();
    latencies.get(latencies.len() * 99 / 100).copied()
}

/// Returns 0 if `whole` is 0, so that a run without any success misses its targets.
fn share(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole } else { 0.0 }
}

pub fn percent(share: f64) -> String {
    format!("{:.1} %", 100.0 * share)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::rush::rides::{NOT_TRIED, OK, OUTCOME_UNKNOWN};

    /// Judges 25 seconds with ten rides each, of which the seconds 5 to 14 are the rush. Each ride completes in 50 ms,
    /// except that `change` is applied to the rides that are due in `seconds`.
    fn judge(seconds: Range<u32>, change: fn(&mut RideResult)) -> Run {
        let mut results = Vec::new();
        for due_ms in (0..25_000_u32).step_by(100) {
            let mut ride =
                RideResult { due_ms, started_ms: due_ms, ended_ms: due_ms + 50, hold: OK.into(), capture: OK.into() };
            if seconds.contains(&(due_ms / 1_000)) {
                change(&mut ride);
            }
            results.push(ride);
        }
        Run::new(Library::Go, Load { capacity: 10, factor: 3, rush_seconds: 10 }, &results)
    }

    fn refuse(ride: &mut RideResult) {
        ride.hold = "Overloaded".into();
        ride.capture = NOT_TRIED.into();
    }

    #[test]
    fn refused_holds_miss_no_target_while_the_rate_stays_high() {
        let run = judge(5..7, refuse);
        assert!(run.problems().is_empty(), "{:?}", run.problems());
        assert_eq!((run.rate_before_rush, run.rate_in_rush), (10.0, 8.0));
        assert_eq!(run.errors["hold Overloaded"], 20);
    }

    #[test]
    fn rides_that_complete_after_the_rush_do_not_raise_its_rate() {
        let run = judge(10..15, |ride| ride.ended_ms += 5_000);
        assert_eq!(run.problems(), ["Go at 3 ×: the rate fell to 50.0 % of the capacity"]);
        assert_eq!(run.p99_ms, Some(5_050));
    }

    #[test]
    fn a_capture_with_an_unknown_outcome_does_not_count_as_captured() {
        let run = judge(5..6, |ride| ride.capture = OUTCOME_UNKNOWN.into());
        let expected = [
            "Go at 3 ×: only 95.0 % of the booked holds were captured",
            "Go at 3 ×: 5.0 % of the rides have an unknown outcome",
        ];
        assert_eq!(run.problems(), expected);
    }

    #[test]
    fn recovery_lasts_from_the_end_of_the_rush_to_the_last_bad_second() {
        assert!(judge(15..20, refuse).problems().is_empty());
        assert_eq!(judge(20..21, |ride| ride.ended_ms += 1_000).problems(), ["Go at 3 ×: recovery took 6 s"]);
        assert_eq!(judge(24..25, refuse).problems(), ["Go at 3 ×: recovery took 10 s or more"]);
    }

    #[test]
    fn a_load_that_could_not_be_offered_is_a_problem() {
        let run = judge(5..7, |ride| {
            ride.started_ms += 600;
            ride.ended_ms += 600;
        });
        assert_eq!(run.problems(), ["Go at 3 ×: the load generator started 10.0 % of the rides late"]);
    }
}
