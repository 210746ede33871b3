//! Remembers the recent failures on one connection to a peer.

use std::time::Duration;

use tokio::time::Instant;

/// A transfer of this size may time out on a link that is merely slow. Less data is a sign of a dead link.
const BULK_BYTES_MIN: usize = 128 << 10;

/// The largest factor by which timeouts grow. With `metro`, a mebibyte then passes at about 0.3 Mbit/s.
const FACTOR_MAX: u32 = 16;

/// How long timeouts stay prolonged after the last interrupted transfer.
const PROLONGED_FOR: Duration = Duration::from_mins(5);

/// How long failed calls are remembered after the last attempt.
pub const FAILURES_MEMORY: Duration = Duration::from_secs(5);

/// Doubles a connection's timeouts after each interrupted bulk transfer, so that a retry has more time.
#[derive(Default)]
pub struct TimeoutBackoff {
    factor: u32,
    raised_at: Option<Instant>,
}

impl TimeoutBackoff {
    /// Returns the factor by which to multiply the connection's timeouts.
    pub fn factor(&self) -> u32 {
        let is_prolonged = self.raised_at.is_some_and(|at| at.elapsed() < PROLONGED_FOR);
        if is_prolonged { self.factor } else { 1 }
    }

    /// Notes that a call has failed while `bytes` were in flight.
    pub fn note_interruption(&mut self, bytes: usize) {
        if bytes >= BULK_BYTES_MIN {
            self.factor = FACTOR_MAX.min(2 * self.factor());
            self.raised_at = Some(Instant::now());
        }
    }
}

/// Tracks the calls to a leader since the last call that the leader served.
#[derive(Default)]
pub struct UnservedCalls(Option<Attempts>);

#[derive(Clone, Copy)]
struct Attempts {
    first_at: Instant,
    last_at: Instant,
}

impl UnservedCalls {
    pub fn note_attempt(&mut self) {
        let now = Instant::now();
        let first_at = self.0.map_or(now, |attempts| attempts.first_at);
        self.0 = Some(Attempts { first_at, last_at: now });
    }

    pub fn note_served(&mut self) {
        self.0 = None;
    }

    /// Returns the time from the first to the last of those calls. It is zero if the last call was long ago.
    pub fn failing_for(&self) -> Duration {
        match self.0 {
            Some(Attempts { first_at, last_at }) if last_at.elapsed() < FAILURES_MEMORY => last_at - first_at,
            _ => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_interrupted_bulk_transfer_prolongs_the_timeouts() {
        let mut backoff = TimeoutBackoff::default();
        backoff.note_interruption(1_000);
        assert_eq!(backoff.factor(), 1);
        for expected in [2, 4, 8, 16, 16] {
            backoff.note_interruption(1 << 20);
            assert_eq!(backoff.factor(), expected);
        }
        advance(PROLONGED_FOR).await;
        assert_eq!(backoff.factor(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_count_as_failing_only_while_they_are_repeated() {
        let second = Duration::from_secs(1);
        let mut calls = UnservedCalls::default();
        calls.note_attempt();
        advance(second).await;
        assert_eq!(calls.failing_for(), Duration::ZERO, "a single call may only be slow");
        calls.note_attempt();
        assert_eq!(calls.failing_for(), second);
        advance(FAILURES_MEMORY).await;
        assert_eq!(calls.failing_for(), Duration::ZERO);
    }
}
