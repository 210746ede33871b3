//! Measures how far one log index trails another, as a duration rather than a number of entries.
//!
//! A lag in entries is misleading: an idle node can be stuck only one entry behind, whereas a healthy busy node is
//! always many entries behind.

use std::time::Duration;

use tokio::time::Instant;

use super::local::RaftStatus;

/// How long entries have waited on this node. Each duration is a lower bound.
#[derive(Clone, Copy, Default)]
pub struct Delays {
    /// How long entries have waited without any being committed.
    pub commits_stalled: Duration,
    /// How long a committed entry has waited to be applied.
    pub apply_lag: Duration,
}

/// Derives [`Delays`] from a series of observations.
#[derive(Default)]
pub struct DelayTracker {
    commits: Lag,
    applying: Lag,
}

impl DelayTracker {
    pub fn observe(&mut self, now: Instant, raft: &RaftStatus) -> Delays {
        let next_to_commit = raft.last_index.min(raft.committed_index + 1);
        Delays {
            commits_stalled: self.commits.observe(now, raft.committed_index, next_to_commit),
            apply_lag: self.applying.observe(now, raft.applied_index, raft.applicable_index),
        }
    }
}

/// Remembers one value of a leading index, until a trailing index has reached it.
#[derive(Default)]
pub struct Lag {
    milestone: u64,
    set_at: Option<Instant>,
}

impl Lag {
    /// Takes the current indexes, and returns a lower bound of the time since `leading` passed `trailing`.
    pub fn observe(&mut self, now: Instant, trailing: u64, leading: u64) -> Duration {
        // The leading index falls when the log is truncated.
        let has_caught_up = trailing >= self.milestone.min(leading);
        match self.set_at {
            Some(set_at) if !has_caught_up => now - set_at,
            _ => {
                *self = Self { milestone: leading, set_at: Some(now) };
                Duration::ZERO
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the longest lag in ten seconds, in which the leading index grows by 100 a second.
    fn longest_lag_s(trailing_at: fn(second: u64) -> u64) -> u64 {
        let start = Instant::now();
        let mut lag = Lag::default();
        let lag_at = |second| lag.observe(start + Duration::from_secs(second), trailing_at(second), 100 * (second + 1));
        (0..=10).map(lag_at).max().unwrap().as_secs()
    }

    #[test]
    fn a_busy_index_has_no_lag_but_a_crawling_one_has() {
        assert_eq!(longest_lag_s(|second| 100 * second), 0);
        assert_eq!(longest_lag_s(|second| second), 10);
    }
}
