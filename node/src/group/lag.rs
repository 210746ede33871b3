//! Measures how far one log index trails another, as a duration rather than a number of entries.
//!
//! A lag in entries is misleading: an idle node can be stuck only one entry behind, whereas a healthy busy node is
//! always many entries behind.

use std::time::Duration;

use jangbu_raft_store::LogStats;
use tokio::time::Instant;

use crate::config::SLOW_SYNC;

/// The most syncs that an entry waits for: the one in progress, two that begin a new segment, and its own.
const SYNCS_PER_ENTRY_MAX: u32 = 4;

/// Returns how long an entry may wait for a disk that is slow, but within the liveness guarantee.
pub fn sync_allowance(log: &LogStats) -> Duration {
    // The mean trails a disk that has just become slow, and some syncs take longer than the mean.
    let sync_max = SLOW_SYNC.min(2 * log.recent_sync_time());
    SYNCS_PER_ENTRY_MAX * sync_max
}

/// Remembers one value of the leading index, until the trailing index has reached it.
pub struct Lag {
    milestone: u64,
    set_at: Instant,
}

impl Default for Lag {
    fn default() -> Self {
        Self { milestone: 0, set_at: Instant::now() }
    }
}

impl Lag {
    /// Takes the current indexes, and returns a lower bound of the time since `leading` passed `trailing`.
    pub fn observe(&mut self, trailing: u64, leading: u64) -> Duration {
        if trailing >= self.milestone {
            *self = Self { milestone: leading, set_at: Instant::now() };
            return Duration::ZERO;
        }
        self.set_at.elapsed()
    }
}

/// Adds up the time in which an index lags, and subtracts half of the time in which it keeps up. So a series of delays
/// counts like one long delay, even if the index reaches its milestone at every second observation.
#[derive(Default)]
pub struct Deficit {
    lag: Lag,
    total: Duration,
    observed_at: Option<Instant>,
}

/// The limit of a deficit, so that a long stall is soon forgotten. It exceeds every threshold.
const DEFICIT_MAX: Duration = Duration::from_secs(15);

impl Deficit {
    /// Takes the current indexes, and returns the deficit. A lag of up to `allowance` counts as keeping up.
    pub fn observe(&mut self, trailing: u64, leading: u64, allowance: Duration) -> Duration {
        let elapsed = self.observed_at.replace(Instant::now()).map_or(Duration::ZERO, |at| at.elapsed());
        let keeps_up = self.lag.observe(trailing, leading) <= allowance;
        self.total =
            if keeps_up { self.total.saturating_sub(elapsed / 2) } else { DEFICIT_MAX.min(self.total + elapsed) };
        self.total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the longest lag in ten seconds, in which the leading index grows by 100 a second.
    async fn longest_lag_s(trailing_at: fn(second: u64) -> u64) -> u64 {
        let mut lag = Lag::default();
        let mut longest = Duration::ZERO;
        for second in 0..=10 {
            longest = longest.max(lag.observe(trailing_at(second), 100 * (second + 1)));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        longest.as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_index_has_no_lag_but_a_crawling_one_has() {
        assert_eq!(longest_lag_s(|second| 100 * second).await, 0);
        assert_eq!(longest_lag_s(|second| second).await, 10);
    }

    #[tokio::test(start_paused = true)]
    async fn delays_add_up_if_they_take_half_of_the_time() {
        for (catches_up_every_s, allowance_s, expected_s) in [(1, 0, 0), (2, 0, 5), (4, 0, 12), (4, 4, 0)] {
            let mut deficit = Deficit::default();
            for second in 0..=20 {
                deficit.observe(second - second % catches_up_every_s, second + 1, Duration::from_secs(allowance_s));
                tokio::time::advance(Duration::from_secs(1)).await;
            }
            assert_eq!(deficit.total.as_secs(), expected_s);
        }
    }
}
