//! Splits the latency of log entries into a base latency, which the network and the disks always need, and the
//! additional latency that load causes.
//!
//! The *base latency* is that of the fastest recent entry. Between data centres it consists mostly of round trips,
//! which larger batches wouldn't shorten. For that reason, only the additional latency determines how long the batcher
//! waits for more requests, and only that latency counts as overload.
//!
//! Not here: batching (`batcher.rs`), and the latency target (`limits/concurrency.rs`).

use std::time::Duration;

use tokio::time::Instant;

/// The base latency comes from the current window and the previous one. So it follows within a minute when the
/// nearest follower is lost, while a short spike doesn't raise it.
const WINDOW: Duration = Duration::from_secs(30);

/// The least base latency. A faster entry spends its time on CPUs and disks, which larger entries do relieve.
const BASE_MIN: Duration = Duration::from_millis(2);

/// The latencies of the entries that one leader has applied, from sending an entry to its response.
#[derive(Default)]
pub(super) struct EntryLatency {
    mean: Duration,
    base: Duration,
    /// The current window, which is absent before the first entry.
    window: Option<Window>,
}

struct Window {
    began: Instant,
    fastest: Duration,
}

impl EntryLatency {
    pub(super) fn record(&mut self, took: Duration, now: Instant) {
        let new_window = Window { began: now, fastest: took };
        let Some(window) = &mut self.window else {
            *self = Self { mean: took, base: took, window: Some(new_window) };
            return;
        };
        if now - window.began >= WINDOW {
            self.base = window.fastest;
            *window = new_window;
        }
        window.fastest = window.fastest.min(took);
        self.base = self.base.min(took);
        self.mean = (self.mean * 3 + took) / 4;
    }

    /// Returns the moving average of the latency.
    pub(super) fn mean(&self) -> Duration {
        self.mean
    }

    /// Returns the base latency, which is zero if the nodes are next to each other.
    pub(super) fn base(&self) -> Duration {
        if self.base < BASE_MIN { Duration::ZERO } else { self.base }
    }

    /// Returns the part of the mean latency that load has added.
    pub(super) fn beyond_base(&self) -> Duration {
        self.mean.saturating_sub(self.base())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_latency_counts_as_load_until_it_has_lasted_for_a_whole_window() {
        let mut latency = EntryLatency::default();
        let mut now = Instant::now();
        let mut added_ms_after = |seconds: u64, took_ms: u64| {
            for _ in 0..seconds * 10 {
                now += Duration::from_millis(100);
                latency.record(Duration::from_millis(took_ms), now);
            }
            latency.beyond_base().as_micros().div_ceil(1_000)
        };
        assert_eq!(added_ms_after(20, 10), 0);
        assert_eq!(added_ms_after(30, 60), 50);
        assert_eq!(added_ms_after(30, 60), 0);
        assert_eq!(added_ms_after(30, 1), 1, "so short a latency doesn't count as distance");
    }
}
