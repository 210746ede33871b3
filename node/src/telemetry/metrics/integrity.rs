//! Defines the metrics that show whether the stored data is intact.

use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};

use super::FloatGauge;

/// The metrics of the scrubber and of repairs.
#[derive(Default)]
pub struct Integrity {
    pub scrub_bytes: Counter,
    pub scrub_passes: Counter,
    pub scrub_errors: Counter,
    pub scrub_progress: FloatGauge,
    pub(super) state_damaged: Gauge,
    pub(super) recent_repairs: Gauge,
}

impl Integrity {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("scrub_bytes", "Bytes verified by the scrubber", self.scrub_bytes.clone());
        registry.register("scrub_passes", "Completed scrubber passes", self.scrub_passes.clone());
        registry.register("scrub_errors", "Damaged log entries and snapshot files found", self.scrub_errors.clone());
        registry.register("scrub_progress_ratio", "Progress of the current scrubber pass", self.scrub_progress.clone());
        registry.register("state_damaged", "1 while the state is known to be damaged", self.state_damaged.clone());
        registry.register("state_repairs_recent", "State repairs in the last 7 days", self.recent_repairs.clone());
    }
}
