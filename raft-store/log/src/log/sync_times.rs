//! A histogram of the log's sync durations, which are the disk's contribution to write latency.
//!
//! The thread that syncs the log updates the histogram without a lock, and the metrics exporter reads it.
//!
//! Not here: exporting the histogram (`node/src/telemetry/metrics/readings.rs`).

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The number of finite bucket bounds. Each is twice the one before, from 62.5 µs for a good disk to 16 s for a dead
/// one.
const BOUNDS: usize = 19;
const FIRST_BOUND: Duration = Duration::from_nanos(62_500);

#[derive(Debug, Default)]
pub(super) struct SyncTimes {
    /// The number of syncs in each bucket. The last bucket counts the syncs that exceeded every bound.
    counts: [AtomicU64; BOUNDS + 1],
    sum_ns: AtomicU64,
}

/// A copy of the histogram of sync durations.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SyncHistogram {
    pub sum: Duration,
    pub count: u64,
    /// Each bucket's upper bound in seconds, and its number of syncs. The counts aren't cumulative, and the last bound
    /// is infinite.
    pub buckets: Vec<(f64, u64)>,
}

impl SyncTimes {
    pub(super) fn record(&self, took: Duration) {
        let bucket = bounds().position(|bound| took <= bound).unwrap_or(BOUNDS);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_ns.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
    }

    pub(super) fn read(&self) -> SyncHistogram {
        let counts = self.counts.each_ref().map(|count| count.load(Ordering::Relaxed));
        let bounds = bounds().map(|bound| bound.as_secs_f64()).chain([f64::INFINITY]);
        SyncHistogram {
            sum: Duration::from_nanos(self.sum_ns.load(Ordering::Relaxed)),
            count: counts.iter().sum(),
            buckets: bounds.zip(counts).collect(),
        }
    }
}

fn bounds() -> impl Iterator<Item = Duration> {
    (0..BOUNDS as u32).map(|power| FIRST_BOUND * 2u32.pow(power))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_counted_once_in_the_smallest_bucket_that_holds_it() {
        let times = SyncTimes::default();
        for took in [FIRST_BOUND, FIRST_BOUND + Duration::from_nanos(1), Duration::from_secs(3_600)] {
            times.record(took);
        }
        let SyncHistogram { sum, count, buckets } = times.read();
        assert_eq!((count, sum), (3, FIRST_BOUND * 2 + Duration::from_nanos(1) + Duration::from_secs(3_600)));
        let filled: Vec<(f64, u64)> = buckets.iter().copied().filter(|(_, count)| *count > 0).collect();
        assert_eq!(filled, [(0.000_062_5, 1), (0.000_125, 1), (f64::INFINITY, 1)]);
    }

    #[test]
    fn the_buckets_cover_fast_and_stalled_disks() {
        assert_eq!(bounds().last(), Some(Duration::from_nanos(16_384_000_000)));
    }
}
