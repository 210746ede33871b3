//! Exponential backoff with jitter, for a service that waits out an outage.

use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use tracing::{info, warn};

/// The pause after a failure doubles, from the first to the second.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Between two log lines about failures. The counter has them all.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Counts and logs the failures of one dependency, and pauses after each.
pub struct Backoff {
    dependency: &'static str,
    failures: Counter,
    pause: Duration,
    logged_at: Option<Instant>,
    /// Whether the last log line reported a failure.
    is_reported: bool,
}

impl Backoff {
    pub fn new(dependency: &'static str, failures: Counter) -> Backoff {
        Backoff { dependency, failures, pause: PAUSE_MIN, logged_at: None, is_reported: false }
    }

    pub async fn failed(&mut self, cause: &str) {
        self.failures.inc();
        if self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            warn!(cause, "the {} failed; retrying", self.dependency);
            self.logged_at = Some(Instant::now());
            self.is_reported = true;
        }
        tokio::time::sleep(self.pause.mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }

    pub fn succeeded(&mut self) {
        self.pause = PAUSE_MIN;
        if std::mem::take(&mut self.is_reported) {
            info!("the {} is available again", self.dependency);
        }
    }
}
