//! Marks the rare situations that a node meets when it starts again.
//!
//! Not here: how a node is stopped and started (`lifecycle.rs`).

use super::Cluster;
use crate::marks;

impl Cluster<'_> {
    /// Records the marks of a node that is about to start.
    pub(super) fn mark_restart(&self, place: usize) {
        if self.has_flushed_several_stripes(place) {
            self.recorder.mark(&marks::STRIPES_RESTORED);
        }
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
