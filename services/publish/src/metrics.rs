//! The publisher's Prometheus metrics.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use jangbu_program::{Failure, backoff::Backoff, metrics::MetricsListener};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// The time that isn't counted as lag. An idle publisher learns only at the end of each long poll, every 2 seconds,
/// that it is still caught up.
const LAG_ALLOWANCE: Duration = Duration::from_secs(3);

type Side = [(&'static str, &'static str); 1];

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) events: Counter,
    failures: Family<Side, Counter>,
    lag: Gauge,
    /// When the publisher was last known to be caught up. At first this is the start of the process.
    caught_up_at: Arc<Mutex<Instant>>,
}

impl Metrics {
    pub(crate) async fn start(listener: &MetricsListener) -> Result<Metrics, Failure> {
        let metrics = Metrics {
            events: Counter::default(),
            failures: Family::default(),
            lag: Gauge::default(),
            caught_up_at: Arc::new(Mutex::new(Instant::now())),
        };
        let served = metrics.clone();
        listener.serve(move || served.registry()).await?;
        Ok(metrics)
    }

    /// Returns a backoff that counts the failures of one side: the sink, the cluster or the token.
    pub(crate) fn backoff(&self, side: &'static str) -> Backoff {
        Backoff::new(side, self.failures.get_or_create_owned(&[("side", side)]))
    }

    /// Records that the sink has every event that the cluster had at this time.
    pub(crate) fn caught_up(&self, at: Instant) {
        *self.caught_up_at.lock().expect("no holder panics") = at;
    }

    /// Returns the registry for one scrape. The lag is computed here, so that it grows while the publisher is blocked.
    fn registry(&self) -> Registry {
        let behind = self.caught_up_at.lock().expect("no holder panics").elapsed();
        self.lag.set(behind.saturating_sub(LAG_ALLOWANCE).as_secs() as i64);
        let mut registry = Registry::with_prefix("jangbu_publish");
        registry.register("events", "Events in batches acknowledged by the sink", self.events.clone());
        registry.register("failures", "Failed attempts, by side: sink, cluster or token", self.failures.clone());
        registry.register(
            "lag_seconds",
            "Time since the publisher was last known to be caught up, minus 3 s",
            self.lag.clone(),
        );
        registry
    }
}
