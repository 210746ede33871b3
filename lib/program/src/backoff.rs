//! Exponential backoff with jitter, for a service that waits out an outage.

use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use tracing::{info, warn};

/// The pause after the first failure. It doubles with each further failure, up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The least time between two log lines about one outage, and between two about a recovery.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Counts and logs the failures of one dependency, and pauses after each.
///
/// The first failure after a logged recovery is always logged, so the log never ends with a recovery that didn't last.
pub struct Backoff {
    dependency: &'static str,
    failures: Counter,
    pause: Duration,
    /// When the last line was logged, if that line reported a failure.
    failure_logged_at: Option<Instant>,
    recovery_logged_at: Option<Instant>,
}

impl Backoff {
    pub fn new(dependency: &'static str, failures: Counter) -> Backoff {
        Backoff { dependency, failures, pause: PAUSE_MIN, failure_logged_at: None, recovery_logged_at: None }
    }

    /// Counts a failure, logs it unless a failure was logged recently, and pauses.
    pub async fn failed(&mut self, cause: &str) {
        self.failures.inc();
        if is_due(self.failure_logged_at) {
            warn!(cause, "the {} failed; retrying", self.dependency);
            self.failure_logged_at = Some(Instant::now());
        }
        let jitter = 0.5 + rand::random::<f64>() / 2.0;
        tokio::time::sleep(self.pause.mul_f64(jitter)).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }

    /// Resets the pause. Logs the end of an outage, unless a recovery was logged recently.
    pub fn succeeded(&mut self) {
        self.pause = PAUSE_MIN;
        if self.failure_logged_at.is_some() && is_due(self.recovery_logged_at) {
            info!("the {} is available again", self.dependency);
            self.failure_logged_at = None;
            self.recovery_logged_at = Some(Instant::now());
        }
    }
}

fn is_due(logged_at: Option<Instant>) -> bool {
    logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL)
}
