//! Discards the runs of a spike during which the machine's speed has drifted.
//!
//! A spike is scored relative to the capacity, which on a shared machine can change by a third within minutes. So
//! `overload` and `drill` measure the capacity before and after each run, and compare the two.

use std::fmt;

use serde::Serialize;

/// A run is discarded if its higher capacity exceeds its lower capacity by more than this.
const DRIFT_PERCENT_MAX: u32 = 15;

/// After this many discarded runs, the machine is too noisy for a median.
const DISCARDED_MAX: usize = 3;

/// The capacity before and after a run, in operations per second.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Capacities {
    pub before: u32,
    pub after: u32,
}

impl Capacities {
    /// Returns the capacity against which the run is scored.
    pub fn mean(self) -> f64 {
        f64::from(self.before).midpoint(f64::from(self.after))
    }

    fn is_steady(self) -> bool {
        100 * self.before.abs_diff(self.after) <= DRIFT_PERCENT_MAX * self.before.min(self.after)
    }
}

impl fmt::Display for Capacities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.is_steady() { "kept" } else { "discarded" };
        write!(f, "capacity {}/s before and {}/s after, run {verdict}", self.before, self.after)
    }
}

#[derive(Debug, Serialize)]
pub struct Run<T> {
    pub capacities: Capacities,
    pub result: T,
}

/// The runs of one spike, including the discarded runs.
#[derive(Debug, Default, Serialize)]
pub struct Runs<T>(Vec<Run<T>>);

impl<T> Runs<T> {
    pub fn add(&mut self, capacities: Capacities, result: T) {
        self.0.push(Run { capacities, result });
    }

    pub fn discarded_count(&self) -> usize {
        self.0.iter().filter(|run| !run.capacities.is_steady()).count()
    }

    /// Returns whether so many runs were discarded that a report must show the range of all runs.
    pub fn is_noisy(&self) -> bool {
        self.discarded_count() >= DISCARDED_MAX
    }

    pub fn is_complete(&self, wanted_count: usize) -> bool {
        self.is_noisy() || self.reported().count() >= wanted_count
    }

    /// Returns the runs that were kept, or all runs if the machine is too noisy.
    pub fn reported(&self) -> impl Iterator<Item = &Run<T>> {
        let is_noisy = self.is_noisy();
        self.0.iter().filter(move |run| is_noisy || run.capacities.is_steady())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_that_drift_by_over_15_percent_are_discarded_until_there_are_three() {
        let reported = |runs: &Runs<u32>| runs.reported().map(|run| run.result).collect::<Vec<u32>>();
        let mut runs: Runs<u32> = Runs::default();
        runs.add(Capacities { before: 100, after: 115 }, 1);
        runs.add(Capacities { before: 100, after: 116 }, 2);
        runs.add(Capacities { before: 116, after: 100 }, 3);
        assert_eq!(reported(&runs), [1]);
        assert!(runs.is_complete(1));
        assert!(!runs.is_complete(2));

        runs.add(Capacities { before: 100, after: 50 }, 4);
        assert_eq!(reported(&runs), [1, 2, 3, 4]);
        assert!(runs.is_complete(10));
    }
}
