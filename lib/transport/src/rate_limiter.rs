//! A rate limiter: the generic cell rate algorithm, which is a leaky bucket that stores a single instant.
//!
//! Work is measured in time: at 100 calls a second, one call costs 10 ms. Each cost adds to a debt, which the passing
//! of time pays off. More work may begin while the debt is no greater than the burst that the caller allows.
//!
//! Invariants
//! * The debt is never negative, so idle time saves up nothing beyond the burst.
//!
//! Not here: a clock, a lock, and the choice between waiting and refusing. They are the caller's.

use std::time::Duration;

use tokio::time::Instant;

/// Limits the rate of some work. A new limiter has no debt.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// The instant at which the debt is paid off, if anything was ever charged.
    paid_off_at: Option<Instant>,
}

impl RateLimiter {
    /// Checks that the debt is at most `burst`. The error is the time to wait until it is.
    pub fn check(&self, now: Instant, burst: Duration) -> Result<(), Duration> {
        let debt = self.debt(now);
        if debt <= burst { Ok(()) } else { Err(debt - burst) }
    }

    /// Adds the cost of some work to the debt.
    pub fn charge(&mut self, now: Instant, cost: Duration) {
        self.paid_off_at = Some(now + self.debt(now) + cost);
    }

    fn debt(&self, now: Instant) -> Duration {
        match self.paid_off_at {
            Some(paid_off_at) => paid_off_at.saturating_duration_since(now),
            None => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn debt_beyond_the_burst_is_waited_for_and_idle_time_is_not_saved_up() {
        let start = Instant::now();
        let burst = 2 * SECOND;
        let mut limiter = RateLimiter::default();
        for now in [start, start + 60 * SECOND] {
            limiter.charge(now, burst);
            assert_eq!(limiter.check(now, burst), Ok(()));
            limiter.charge(now, 3 * SECOND);
            assert_eq!(limiter.check(now, burst), Err(3 * SECOND));
            assert_eq!(limiter.check(now + 3 * SECOND, burst), Ok(()));
        }
    }
}
