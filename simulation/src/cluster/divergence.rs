//! The fault `wrong-digest`, which gives one replica a state that is well-formed, but differs from the others.
//!
//! The fault changes the digest in the header of a stopped node's state, and adds a marker row. Snapshots copy that
//! row, which shows where the wrong state has spread. Once the node is fenced, the fault is undone and the node starts
//! again. That stands in for a replacement, and so combines with the loss of another node.
//!
//! Invariants
//! * The replica is fenced durably, once the other voters can outvote it.
//! * No repair takes the wrong state for a confirmed one.
//!
//! Not checked: a leader's snapshot is trusted, and so is an unconfirmed copy (`docs/internals/repair.md`). The fault
//! is undone on a node that gets the wrong state in one of these ways.

use jangbu_raft_store::{
    codec::{add_checksum, verify_checksum},
    engine::memory::Image,
    schema::{Family, STATE_HEADER},
    state_header::StateHeader,
    vfs::read_file,
};

use super::{Cluster, hosts::Node, node_damage::Divergence, revert::Revert};
use crate::{
    marks,
    plan::{Survival, Target},
    recorder::Phase,
};

pub(super) const INVARIANT: &str = "a_wrong_replica_is_fenced";

/// Part of the error of a replica that a majority has outvoted.
pub(super) const OUTVOTED: &str = "but a majority has";

/// The key of the marker row.
const MARKER: &[u8] = b"wrong digest";

/// How long a node is down while its digest is changed.
const DOWN_MS: u64 = 50;

/// A voter whose state is unloadable or unconfirmed reports no digest, so it can't help to outvote the wrong replica
/// that blocks its repair. An operator resolves that after this time.
const DEADLOCK_MS: u64 = 15_000;

impl Cluster<'_> {
    /// Kills a node, and falsifies the digest of its flushed state.
    pub(super) fn falsify_digest(&mut self, node: Target, now_ms: u64) -> Revert {
        let node_index = self.resolve(node);
        let revert = self.take_down(node_index, Survival::All);
        self.revert_at(now_ms + DOWN_MS, revert);

        let node = &mut self.nodes[node_index];
        if node.lost || node.with_state(toggle_digest) != Some(true) {
            self.skip_current_fault("the node had no intact flushed state, or uses RocksDB");
            return Revert::Nothing;
        }
        node.divergence = Some(Divergence { healed_at_ms: None });
        self.recorder.data().wrong_digests.insert(node_index);
        Revert::Nothing
    }

    /// Checks where a node's new state has come from. Call this when the node has just switched to that state.
    pub(super) fn check_new_state(&mut self, node_index: usize, now_ms: u64) {
        let node = &mut self.nodes[node_index];
        let is_wrong = node.with_state(|rows| rows.contains_key(&(Family::Meta, MARKER.to_vec()))) == Some(true);
        if !is_wrong {
            node.divergence = None;
            return;
        }
        if node.divergence.is_some() {
            return;
        }

        let files = node.disk.durable_image(&node.group_dir()).mount();
        let is_repair = files.exists(&node.group_dir().join("replacement"));
        // The first line of this file is its checksum.
        let unconfirmed = read_file(&*files, &node.group_dir().join("unconfirmed")).unwrap_or_default();
        let is_unconfirmed = String::from_utf8_lossy(&unconfirmed).lines().count() > 1;
        if is_repair && !is_unconfirmed {
            self.recorder.violation(INVARIANT, format!("{} has repaired its state from a wrong replica", node.name));
        }
        self.recorder.data().wrong_digests.insert(node_index);
        self.correct_digest(node_index, now_ms);
    }

    /// Handles the exit of a wrong replica that has been outvoted.
    pub(super) fn handle_fence(&mut self, node_index: usize, now_ms: u64) {
        let node = &self.nodes[node_index];
        let files = node.disk.durable_image(&node.group_dir()).mount();
        if !files.exists(&node.group_dir().join("FENCED")) && !node.was_disturbed() {
            self.recorder.violation(INVARIANT, format!("{} has exited, but its fence is not durable", node.name));
        }
        self.recorder.mark(&marks::FENCED);
        self.correct_digest(node_index, now_ms);
    }

    /// Undoes the fault if no majority can outvote the wrong replica although all other faults have ended.
    pub(super) fn resolve_deadlock(&mut self, node_index: usize, now_ms: u64) {
        let Some(divergence) = &mut self.nodes[node_index].divergence else { return };
        if self.recorder.phase() != Phase::Healing {
            return;
        }
        let waited_ms = now_ms - *divergence.healed_at_ms.get_or_insert(now_ms);
        let is_stuck = |member: &usize| {
            self.nodes[*member].has_damaged_state() || self.nodes[*member].lost || self.has_unconfirmed_copy(*member)
        };
        let has_stuck_voter = self.members.borrow().iter().any(is_stuck);
        if waited_ms > DEADLOCK_MS && (has_stuck_voter || self.is_replacing()) {
            self.correct_digest(node_index, now_ms);
        }
    }

    /// Restarts a node with the right digest, and without the files that record the wrong one.
    fn correct_digest(&mut self, node_index: usize, now_ms: u64) {
        self.stop(node_index, Survival::All);
        let node = &mut self.nodes[node_index];
        node.with_state(toggle_digest);
        for name in ["FENCED", "digests", "snapshots", "incoming", "repair", "replacement"] {
            node.disk.remove_durably(&node.group_dir().join(name));
        }
        node.damage.has_lost_snapshot = true;
        node.divergence = None;
        node.up_at_ms = Some(now_ms + DOWN_MS);
        self.recorder.line(&node.name, "corrected", "its digest is right again".into());
    }
}

impl Node {
    /// Lets `access` read or change the flushed rows of the state in use. Returns `None` if they aren't in memory.
    fn with_state<T>(&self, access: impl FnOnce(&mut Image) -> T) -> Option<T> {
        let directory = self.state_dir(self.durable_state_number()?);
        self.memory_engines.as_ref()?.with_flushed_rows(&directory, access)
    }
}

/// Makes a right digest wrong, or a wrong digest right again. Returns false if the state has no intact header.
fn toggle_digest(rows: &mut Image) -> bool {
    let header_key = (Family::Meta, STATE_HEADER.to_vec());
    let payload = rows.get(&header_key).and_then(|value| verify_checksum(Family::Meta, STATE_HEADER, value).ok());
    let Some(mut header) = payload.and_then(StateHeader::decode) else { return false };

    // A digest is a sum, so this difference survives all later entries. Adding it twice cancels it.
    header.head.digest.journal = header.head.digest.journal.wrapping_add(1 << 127);
    rows.insert(header_key, add_checksum(Family::Meta, STATE_HEADER, header.encode()).into());

    let marker_key = (Family::Meta, MARKER.to_vec());
    if rows.remove(&marker_key).is_none() {
        rows.insert(marker_key, add_checksum(Family::Meta, MARKER, Vec::new()).into());
    }
    true
}
