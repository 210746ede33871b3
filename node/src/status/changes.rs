//! Logs each partial failure when it begins and when it ends: a stalled disk, a lost quorum, an unreachable voter.

use std::{collections::BTreeSet, mem};

use super::{local::LocalStatus, quorum};

/// The failures that have been logged. It expects a snapshot once in each election timeout.
#[derive(Default)]
pub struct ChangeLog {
    is_disk_stalled: bool,
    is_cut_off: bool,
    unreachable_voters: BTreeSet<u64>,
    /// Whether this node was sending heartbeats in the previous snapshot.
    was_sending: bool,
}

impl ChangeLog {
    pub fn observe(&mut self, status: &LocalStatus) {
        let is_disk_stalled = status.is_disk_stalled();
        match (mem::replace(&mut self.is_disk_stalled, is_disk_stalled), is_disk_stalled) {
            (false, true) => tracing::error!("log sync is stalled; this node can't acknowledge entries"),
            (true, false) => tracing::info!("log sync has resumed"),
            _ => {}
        }

        let is_cut_off = status.staleness.is_some_and(|staleness| staleness > status.timings.takeover_max());
        match (mem::replace(&mut self.is_cut_off, is_cut_off), is_cut_off) {
            (false, true) => tracing::warn!(
                "no leader with a quorum is reachable: writes and linearizable reads fail on this node; stale reads \
                 are available"
            ),
            (true, false) => tracing::info!("a leader with a quorum is reachable again"),
            _ => {}
        }

        // A voter can only have responded if this leader has been sending for a while.
        let is_sending = status.is_leader() && !status.policy.is_silent;
        if mem::replace(&mut self.was_sending, is_sending) && is_sending {
            self.observe_voters(status);
        } else if !status.is_leader() {
            self.unreachable_voters.clear();
        }
    }

    fn observe_voters(&mut self, status: &LocalStatus) {
        let unreachable = status.unreachable_voters();
        let consequence = match quorum::margin(&status.raft.configurations, |id| status.responds(id)) {
            1.. => "writes continue",
            0 => "writes continue; the cluster can't tolerate another node failure",
            _ => "writes are waiting for a quorum",
        };
        for peer in unreachable.difference(&self.unreachable_voters) {
            tracing::warn!(peer, consequence, "a voter is unreachable");
        }
        for peer in self.unreachable_voters.difference(&unreachable) {
            tracing::info!(peer, consequence, "a voter is reachable again");
        }
        self.unreachable_voters = unreachable;
    }
}
