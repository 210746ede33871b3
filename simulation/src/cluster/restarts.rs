//! Marks the rare situations that a node meets when it starts again.
//!
//! Not here: how a node is stopped and started (`lifecycle.rs`).

use super::Cluster;
use crate::{actors::forger::LogFiles, marks};

/// A node that has applied the events for this many flushes has most likely completed one.
const FLUSHES_MIN: u64 = 3;

impl Cluster<'_> {
    /// Records the marks of a node that is about to start.
    pub(super) fn mark_restart(&self, node_index: usize) {
        if self.has_flushed_several_stripes(node_index) {
            self.recorder.mark(&marks::STRIPES_RESTORED);
        }
        if self.plan.forges_records && self.has_forgery_for_recovery(node_index) {
            self.recorder.mark(&marks::FORGERY_SEARCHED);
        }
    }

    /// Returns whether the node's recovery will come across a log record that a client has forged inside its own data.
    fn has_forgery_for_recovery(&self, node_index: usize) -> bool {
        let node = &self.nodes[node_index];
        let dir = node.log_dir();
        // The copy has none of the disk's faults, and reading it draws no random numbers of the disk.
        let disk = node.disk.durable_image(&dir).mount();
        LogFiles { disk, dir }.has_forgery_for_recovery()
    }

    /// Returns whether the node's last status showed more accounts than one stripe of the stored state has, and enough
    /// events for several flushes.
    fn has_flushed_several_stripes(&self, node_index: usize) -> bool {
        let config = self.nodes[node_index].config.borrow().state();
        let data = self.recorder.data();
        let Some(observation) = data.observations.get(&node_index) else { return false };
        let has_several_stripes = observation.status.accounts_count > config.accounts_per_stripe as u64;
        let has_flushed_often = observation.status.events_count > FLUSHES_MIN * config.flush_events as u64;
        has_several_stripes && has_flushed_often
    }
}
