//! Estimates response latency, and from it the timeout after which a node counts as unresponsive.
//!
//! The timeout is the moving average of the response times plus four times their mean deviation, as for TCP's
//! retransmissions (RFC 6298). When all nodes become slow, the timeout follows within a few replies, so slowness isn't
//! taken for silence for long.

use std::{
    sync::{Mutex, MutexGuard},
    time::Duration,
};

/// The least time beyond the average: busy nodes delay a reply by some ten milliseconds now and then, and the fastest
/// election takes 350.
const MARGIN_MIN: Duration = Duration::from_millis(100);

/// The highest limit. A node that is overloaded refuses a call sooner (`limits.queue_wait_ms_max`).
const LIMIT_MAX: Duration = Duration::from_secs(2);

/// The limit before the first reply, which may need a new connection to another continent.
const LIMIT_AT_FIRST: Duration = Duration::from_millis(500);

pub(crate) struct ResponseTime(Mutex<Estimate>);

struct Estimate {
    average: Duration,
    /// The average distance from `average`.
    deviation: Duration,
}

impl Default for ResponseTime {
    fn default() -> Self {
        Self(Mutex::new(Estimate { average: Duration::ZERO, deviation: LIMIT_AT_FIRST / 4 }))
    }
}

impl ResponseTime {
    /// Adds the response time of a successful attempt to the estimate.
    pub(crate) fn observe(&self, took: Duration) {
        // A reply that has waited for an election says little of the next ones.
        let took = took.min(3 * self.limit());
        let mut estimate = self.lock();
        estimate.deviation = (estimate.deviation * 3 + estimate.average.abs_diff(took)) / 4;
        estimate.average = (estimate.average * 7 + took) / 8;
    }

    /// Returns how long a node may be silent before it counts as unresponsive: from 0.1 to 2 seconds.
    pub(crate) fn limit(&self) -> Duration {
        let estimate = self.lock();
        let margin = (estimate.deviation * 4).max(MARGIN_MIN);
        (estimate.average + margin).min(LIMIT_MAX)
    }

    fn lock(&self) -> MutexGuard<'_, Estimate> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_response_times() {
        let response_time = ResponseTime::default();
        let limit_after = |replies_count: usize, took_ms: u64| {
            (0..replies_count).for_each(|_| response_time.observe(Duration::from_millis(took_ms)));
            response_time.limit().as_millis()
        };
        assert_eq!(limit_after(0, 0), 500);
        assert!((100..=110).contains(&limit_after(20, 5)));
        assert!(limit_after(1, 300) > 300, "one late reply is enough");
        assert!((390..=410).contains(&limit_after(50, 300)), "steadily slow");
        assert!((100..=110).contains(&limit_after(50, 5)), "fast again");
        assert!(limit_after(1, 2_000) < 400, "after an election");
        assert_eq!(limit_after(50, 10_000), 2_000);
    }
}
