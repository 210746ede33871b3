//! Counts write requests by their outcome: in total for the metrics, and in recent windows for the node's status.

use std::{collections::VecDeque, sync::Mutex};

use jangbu_proto::cluster::v1;
use jangbu_raft_store::panics::poisoned;
use prometheus_client::metrics::counter::Counter;

use crate::telemetry::{metrics::Metrics, outcome_labels::WriteOutcome};

/// The time that a status covers, which is four minutes. That shows a fault of a client that writes once a minute.
const SAMPLES_PER_STATUS: usize = 240;

/// The length of a window, which is 40 s.
pub(super) const SAMPLES_PER_WINDOW: usize = 40;

/// One value for each of [`WriteOutcome::ALL`].
type ByOutcome<T> = [T; WriteOutcome::ALL.len()];

pub(super) struct WriteCounts {
    totals: ByOutcome<Counter>,
    /// The recent values of `totals`, the newest first.
    samples: Mutex<VecDeque<ByOutcome<u64>>>,
}

impl WriteCounts {
    pub(super) fn new(metrics: &Metrics) -> Self {
        let totals = WriteOutcome::ALL.map(|outcome| metrics.outcomes.write_requests(outcome));
        Self { totals, samples: Mutex::default() }
    }

    pub(super) fn count(&self, outcome: WriteOutcome) {
        self.totals[outcome as usize].inc();
    }

    pub(super) fn sample(&self) {
        let mut samples = self.samples.lock().unwrap_or_else(poisoned);
        samples.push_front(self.totals.each_ref().map(Counter::get));
        samples.truncate(SAMPLES_PER_STATUS + 1);
    }

    /// Returns windows of this length that end with the latest sample, the oldest first. The time before the node's
    /// start counts as idle.
    pub(super) fn windows(&self, samples_per_window: usize) -> Vec<v1::WriteWindow> {
        let samples = self.samples.lock().unwrap_or_else(poisoned);
        let totals_before =
            |windows_count| samples.get(windows_count * samples_per_window).copied().unwrap_or_default();
        let ages = 0..SAMPLES_PER_STATUS / samples_per_window;
        ages.rev().map(|age| window(totals_before(age + 1), totals_before(age))).collect()
    }
}

fn window(start: ByOutcome<u64>, end: ByOutcome<u64>) -> v1::WriteWindow {
    let mut window = v1::WriteWindow::default();
    for outcome in WriteOutcome::ALL {
        let count = end[outcome as usize] - start[outcome as usize];
        window.requests_count += count;
        if outcome != WriteOutcome::Ok && count > 0 {
            window.failures.push(v1::WriteFailures { outcome: outcome.name().into(), count });
        }
    }
    window
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of windows with a failure, after each of 400 samples. Writes fail until `failing_samples`
    /// samples have been taken.
    fn failed_windows(failing_samples: usize) -> Vec<usize> {
        let counts = WriteCounts::new(&Metrics::new(1));
        let mut failed_windows = Vec::new();
        for sample in 0..400 {
            counts.count(if sample < failing_samples { WriteOutcome::Overloaded } else { WriteOutcome::Ok });
            counts.sample();
            let windows = counts.windows(SAMPLES_PER_WINDOW);
            failed_windows.push(windows.iter().filter(|window| !window.failures.is_empty()).count());
        }
        failed_windows
    }

    #[test]
    fn only_a_lasting_fault_reaches_three_windows() {
        assert_eq!(failed_windows(SAMPLES_PER_WINDOW).iter().max(), Some(&2));
        assert_eq!(failed_windows(SAMPLES_PER_WINDOW).last(), Some(&0));
        assert_eq!(failed_windows(400)[2 * SAMPLES_PER_WINDOW], 3);
    }

    #[test]
    fn the_latest_second_comes_last() {
        let counts = WriteCounts::new(&Metrics::new(1));
        counts.count(WriteOutcome::Overloaded);
        counts.sample();
        counts.count(WriteOutcome::Ok);
        counts.sample();
        let seconds = counts.windows(1);
        let [.., failed, succeeded] = &seconds[..] else { panic!("{seconds:?}") };
        assert_eq!((failed.requests_count, failed.failures.len()), (1, 1));
        assert_eq!((succeeded.requests_count, succeeded.failures.len()), (1, 0));
    }

    #[test]
    fn the_outcomes_are_listed_in_the_order_of_their_declaration() {
        assert!(WriteOutcome::ALL.iter().enumerate().all(|(index, outcome)| *outcome as usize == index));
    }
}
