//! The controller's Prometheus metrics.
//!
//! `jangbu_controller_problems` has a series for each `reason` of `problems.rs`, which is also the reason of the
//! Kubernetes Event.

use jangbu_program::{Failure, metrics::MetricsListener};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

#[derive(Clone, Default)]
pub(crate) struct Metrics {
    pub(crate) problems: Family<[(&'static str, String); 1], Gauge>,
    pub(crate) voters_outdated: Gauge,
    pub(crate) actions: Counter,
    pub(crate) enrollments_denied: Counter,
}

impl Metrics {
    pub(crate) async fn start(listener: &MetricsListener) -> Result<Metrics, Failure> {
        let metrics = Metrics::default();
        let served = metrics.clone();
        listener.serve(move || served.registry()).await?;
        Ok(metrics)
    }

    fn registry(&self) -> Registry {
        let Metrics { problems, voters_outdated, actions, enrollments_denied } = self.clone();
        let mut registry = Registry::with_prefix("jangbu_controller");
        registry.register("problems", "Persistent problems that may require operator action", problems);
        registry.register("voters_outdated", "Voters whose pod has yet to be upgraded", voters_outdated);
        registry.register("actions", "Changes made to the cluster and its pods", actions);
        registry.register("enrollments_denied", "Enrolment requests without a valid node token", enrollments_denied);
        registry
    }
}
