//! The fault `disk-rolled-back`, which starts a voter from an old copy of its disk, and the checks of the guard that
//! must detect it. Source: `node/src/peers/log_positions.rs`.
//!
//! The guard needs a voter that remembers a longer log. So the disk is rolled back only if all other voters have
//! durably recorded one, and the node runs only while it reaches one of them and no new node has joined.
//!
//! Invariants
//! * The node is fenced durably before it votes for another node or stores another leader's entry.
//! * The guard never stops a node that has all its synced data, whatever other faults the node has.
//!
//! Not here: `disk-restored`, which only the leader may be able to detect (`disks.rs`).

use jangbu_raft_store::{log::Inspection, vfs::read_file};

use super::{
    Cluster,
    hosts::{Node, durable_log},
    revert::{FollowUp, Revert, VolumeSnapshot},
};
use crate::{
    marks,
    plan::{Survival, Target},
    time::NS_PER_MS,
};

const INVARIANT: &str = "a_rollback_is_detected";

/// Part of the error of a node that a voter remembers with a longer log (`LogPositions::rollback`).
pub(super) const LOST_LOG_END: &str = "has lost the end of its log";

/// The voters must remember this much more than the copy has, because each start may add a few records to the log.
const MARGIN_BYTES: u64 = 2 << 10;

/// The time between two checks of a rolled-back node's log.
const CHECK_EVERY_MS: u64 = 100;

/// The log in the copy of a node's disk.
pub(super) struct CopiedLog {
    contents: Inspection,
    end_position: u64,
}

impl Cluster<'_> {
    /// Copies a voter's volume, which is rolled back when the fault's time is over.
    pub(super) fn copy_for_rollback(&mut self, node: Target) -> Revert {
        let node_index = self.resolve(node);
        let node = &self.nodes[node_index];
        let Ok(Some(contents)) = durable_log(node) else { return Revert::Nothing };
        let Some(tail) = node.disk.durable_log_tail() else { return Revert::Nothing };
        // A node with an empty log may know no voters, and so would believe none.
        if contents.entries.is_empty() && contents.purged.is_none() {
            return Revert::Nothing;
        }
        let Some(snapshot) = self.snapshot_volume(node_index) else { return Revert::Nothing };
        let log = CopiedLog { contents, end_position: tail.end_position() };
        Revert::Then(Box::new(FollowUp::RollBackVolume(snapshot, log)))
    }

    /// Rolls a volume back, if the guard must detect that and the cluster can tolerate the node's loss.
    pub(super) fn roll_back_volume(&mut self, snapshot: VolumeSnapshot, log: CopiedLog, now_ms: u64) {
        let node_index = snapshot.node_index;
        let id = self.ids.borrow()[node_index];
        let remembers_more = |peer: &usize| {
            self.nodes[*peer].recorded_position(id).is_some_and(|position| position > log.end_position + MARGIN_BYTES)
        };
        let is_detectable = !self.has_added_nodes() && self.members_except(node_index).iter().all(remembers_more);
        if !is_detectable || self.nodes[node_index].lost || !self.can_afford_to_lose(node_index) {
            return;
        }
        self.recorder.confirm_fault("disk-rolled-back", Some(node_index));
        self.restart_from_volume(snapshot, now_ms);
        self.nodes[node_index].rolled_back_to = Some(log);
    }

    /// Checks a rolled-back node that isn't fenced yet, and keeps it down while the guard can't work.
    pub(super) fn supervise_rollback(&mut self, node_index: usize, now_ms: u64) {
        if self.nodes[node_index].rolled_back_to.is_none() {
            return;
        }
        let has_added_nodes = self.has_added_nodes();
        if has_added_nodes || now_ms.is_multiple_of(CHECK_EVERY_MS) {
            self.check_takes_no_part(node_index);
        }

        let is_reachable =
            |peer: &usize| self.is_healthy(*peer, now_ms * NS_PER_MS) && self.are_connected(node_index, *peer);
        let reaches_voter = self.members_except(node_index).iter().any(is_reachable);
        if has_added_nodes {
            // A new voter remembers nothing.
            self.stop(node_index, Survival::All);
            self.nodes[node_index].must_stay_down = true;
            self.nodes[node_index].rolled_back_to = None;
        } else if !reaches_voter {
            self.stop(node_index, Survival::All);
            self.nodes[node_index].up_at_ms = Some(now_ms + 1);
        }
    }

    /// Checks a node that has exited with the message `why`, if the guard has stopped it.
    pub(super) fn check_rollback_fence(&mut self, node_index: usize, why: &str) {
        if !why.contains(LOST_LOG_END) {
            return;
        }
        let node = &self.nodes[node_index];
        if !node.lost {
            self.recorder.violation(INVARIANT, format!("{} was fenced, but has lost no data: {why}", node.name));
        }
        // A disturbed disk may have failed to write the fence, so the node must be detected again.
        if node.rolled_back_to.is_none() || node.was_disturbed() {
            return;
        }

        let files = node.disk.durable_image(&node.group_dir()).mount();
        if !files.exists(&node.group_dir().join("FENCED")) {
            self.recorder.violation(INVARIANT, format!("{} has exited, but its fence is not durable", node.name));
        }
        self.recorder.mark(&marks::ROLLBACK_FENCED);
        self.check_takes_no_part(node_index);
        self.nodes[node_index].rolled_back_to = None;
    }

    /// Reports a violation, once, if a rolled-back node has stored a vote or an entry for another node. A node stores
    /// both before it responds.
    fn check_takes_no_part(&mut self, node_index: usize) {
        let node = &self.nodes[node_index];
        let Some(CopiedLog { contents: copy, .. }) = &node.rolled_back_to else { return };
        let Ok(Some(log)) = durable_log(node) else { return };
        let id = self.ids.borrow()[node_index];

        let has_voted = log.vote != copy.vote && log.vote.is_some_and(|vote| vote.leader_id.node_id != id);
        let copied_last = copy.entries.last().map(|entry| entry.log_id).or(copy.purged);
        let mut new_entries = log.entries.iter().filter(|entry| Some(entry.log_id) > copied_last);
        let has_appended = new_entries.any(|entry| entry.log_id.leader_id.node_id != id);
        if has_voted || has_appended {
            let text = format!("{} has voted or acknowledged an entry on an old copy of its disk", node.name);
            self.recorder.violation(INVARIANT, text);
            self.nodes[node_index].rolled_back_to = None;
        }
    }

    fn has_added_nodes(&self) -> bool {
        self.nodes.len() > self.plan.nodes + self.plan.read_replicas
    }
}

impl Node {
    /// Returns the log position that this node has durably recorded for the peer with this id.
    fn recorded_position(&self, peer_id: u64) -> Option<u64> {
        let files = self.disk.durable_image(&self.group_dir()).mount();
        let bytes = read_file(&*files, &self.data_dir.join("log-positions")).ok()?;
        let (json, _checksum) = bytes.split_last_chunk::<4>()?;
        let stored: serde_json::Value = serde_json::from_slice(json).ok()?;
        stored.pointer(&format!("/peers/{peer_id}/position"))?.as_u64()
    }
}
