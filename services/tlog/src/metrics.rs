//! The Prometheus metrics of the writer and the auditor.

use std::{
    sync::{Arc, Mutex},
    time::SystemTime,
};

use jangbu_program::{Failure, metrics::MetricsListener};
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) failures: Counter,
    /// The checkpoint covers all events before this time. Until a round has set it, it is the start of the process.
    covered_until: Arc<Mutex<SystemTime>>,
}

impl Metrics {
    pub(crate) async fn start(listener: &MetricsListener) -> Result<Metrics, Failure> {
        let metrics = Metrics { failures: Counter::default(), covered_until: Arc::new(Mutex::new(SystemTime::now())) };
        let served = metrics.clone();
        listener.serve(move || served.registry()).await?;
        Ok(metrics)
    }

    /// Records that the stored checkpoint covers all events before `time`.
    pub(crate) fn set_covered_until(&self, time: SystemTime) {
        *self.covered_until.lock().expect("no holder panics") = time;
    }

    /// Computes the lag at each scrape, so that it also grows while a round fails or hangs.
    fn registry(&self) -> Registry {
        let covered_until = *self.covered_until.lock().expect("no holder panics");
        let lag: Gauge = Gauge::default();
        lag.set(covered_until.elapsed().unwrap_or_default().as_secs() as i64);
        let mut registry = Registry::with_prefix("jangbu_tlog");
        registry.register("lag_seconds", "Time since the checkpoint was last known to cover all events", lag);
        registry.register("failures", "Rounds that failed and were retried", self.failures.clone());
        registry
    }
}
