//! Marks the rare situations that a node meets when it starts again.
//!
//! Not here: how a node is stopped and started (`lifecycle.rs`).

use super::Cluster;
use crate::{actors::forger::LogFiles, marks};

impl Cluster<'_> {
    /// Records the marks of a node that is about to start.
    pub(super) fn mark_restart(&self, node_index: usize) {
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
}
