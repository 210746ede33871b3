//! A moving average of how long an operation takes. One task updates the average, and any task can read it.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Each new duration makes up one part in this many of the average.
const PARTS_COUNT: u64 = 8;

/// An exponentially weighted moving average of durations. It is zero until the first duration is recorded.
#[derive(Debug, Default)]
pub struct RecentMean {
    mean_ns: AtomicU64,
}

impl RecentMean {
    /// Adds a duration. Concurrent calls may lose an update.
    pub fn record(&self, took: Duration) {
        let mean_ns = self.mean_ns.load(Ordering::Relaxed);
        let new_mean_ns = mean_ns - mean_ns / PARTS_COUNT + took.as_nanos() as u64 / PARTS_COUNT;
        self.mean_ns.store(new_mean_ns, Ordering::Relaxed);
    }

    pub fn get(&self) -> Duration {
        Duration::from_nanos(self.mean_ns.load(Ordering::Relaxed))
    }
}
