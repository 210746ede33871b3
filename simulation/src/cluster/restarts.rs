//! Marks the rare situations that a node meets when it starts again.
//!
//! Not here: how a node is stopped and started (`lifecycle.rs`).

use super::Cluster;
use crate::{actors::forger::LogFiles, marks};

impl Cluster<'_> {
    /// Records the marks of a node that is about to start.
    pub(super) fn mark_restart(&self, place: usize) {
        if self.has_flushed_several_stripes(place) {
            self.recorder.mark(&marks::STRIPES_RESTORED);
        }
        if self.plan.forges_records && self.has_forgery_for_recovery(place) {
            self.recorder.mark(&marks::FORGERY_SEARCHED);
        }
    }

    fn has_forgery_for_recovery(&self, place: usize) -> bool {
        let node = &self.nodes[place];
        let dir = node.log_dir();
        // The copy has none of the disk's faults, and reading it draws no random numbers of the disk.
        let disk = node.disk.durable_image(&dir).mount();
        LogFiles { disk, dir }.has_forgery_for_recovery()
    }

    /// Whether the node's last status showed more accounts than one stripe has, and enough events for several flushes.
    fn has_flushed_several_stripes(&self, place: usize) -> bool {
        let config = self.nodes[place].config.borrow().state();
        let data = self.recorder.data();
        let Some(observation) = data.observations.get(&place) else { return false };
        let has_several_stripes = observation.status.accounts_count > config.accounts_per_stripe as u64;
        let has_flushed_often = observation.status.events_count > 3 * config.flush_events as u64;
        has_several_stripes && has_flushed_often
    }
}
