//! Rate-limits log lines that untrusted clients can cause: ten thousand failed connections must not fill a disk.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::rate_limiter::RateLimiter;

/// The shortest time between two log lines. It is short enough to show that a problem goes on.
const INTERVAL: Duration = Duration::from_secs(1);

/// Lets one log line pass per second, and counts the others.
#[derive(Debug, Default)]
pub(crate) struct LogRateLimit(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    limiter: RateLimiter,
    suppressed: u64,
}

impl LogRateLimit {
    /// Returns the number of lines suppressed since the last one if this one may be logged, otherwise `None`.
    pub(crate) fn acquire(&self) -> Option<u64> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if state.limiter.check(now, Duration::ZERO).is_err() {
            state.suppressed += 1;
            return None;
        }
        state.limiter.charge(now, INTERVAL);
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_line_passes_and_then_one_a_second_with_the_number_suppressed() {
        let limit = LogRateLimit::default();
        assert_eq!([limit.acquire(), limit.acquire(), limit.acquire()], [Some(0), None, None]);
        tokio::time::advance(INTERVAL).await;
        assert_eq!([limit.acquire(), limit.acquire()], [Some(2), None]);
    }
}
