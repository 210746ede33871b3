//! The faults `log-end-lost` and `state-damaged`, which permanently damage the files of one node.
//!
//! Invariants
//! * A node whose log has lost its end after a clean stop refuses to start (checked in `recovery.rs`).
//! * A node whose state is damaged is never replaced for that. It must repair itself (checked in `actors/finisher.rs`).

use jangbu_raft_store::{group_directory::GroupDirectory, schema::Family};

use super::{Cluster, hosts::Node, revert::Revert};
use crate::plan::{LogDamage, Survival, Target};

impl Cluster<'_> {
    /// Tells a node to stop. Its log is damaged once it has stopped cleanly.
    pub(super) fn stop_for_log_damage(&mut self, node: Target, damage: LogDamage, now_ms: u64) -> Revert {
        let node_index = self.resolve(node);
        self.request_stop(node_index, now_ms);
        let node = &mut self.nodes[node_index];
        if node.stop_requested_ms.is_some() {
            node.planned_log_damage = Some(damage);
        }
        Revert::Nothing
    }

    /// Damages the log of a node that has just stopped cleanly, if that was planned.
    pub(super) fn damage_log_if_planned(&mut self, node_index: usize) {
        let node = &mut self.nodes[node_index];
        let Some(damage) = node.planned_log_damage.take() else { return };
        let Some(tail) = node.disk.durable_log_tail() else { return };
        // A node exits without its final anchor if it was still starting, or if its disk hangs or fails.
        let has_closed_log =
            node.recovery.is_none() && !node.had_disk_fault && node.delays.are_usual(self.recorder.now_ns());
        if !has_closed_log || !self.recorder.is_injecting_faults() || self.is_replacing() {
            return;
        }
        self.check_disks();
        self.mark_lost(node_index);
        self.recorder.confirm_fault("log-end-lost", Some(node_index));

        let node = &mut self.nodes[node_index];
        node.disk.damage_log_end(&tail, damage);
        node.tail_before_damage = Some(tail);
        self.recorder.line("faults", "rot", format!("the end of the log of {} is lost: {damage:?}", node.name));
    }

    /// Flips a bit in one flushed value of a node's state. Snapshots that the node takes later contain that value too.
    pub(super) fn damage_state(&mut self, node: Target, at_start: bool, with_snapshot: bool) -> Revert {
        let node_index = self.resolve(node);
        let revert = if at_start { self.take_down(node_index, Survival::Nothing) } else { Revert::Nothing };

        // Each start reads the metadata. A page of the journal is never rewritten, so its damage lasts.
        let family = if at_start { Family::Meta } else { Family::Journal };
        let node = &mut self.nodes[node_index];
        let engines = node.memory_engines.as_ref().expect("the plan was validated");
        let number = durable_state_number(node);
        let dir = node.group_dir().join(format!("state-{number}"));
        if !engines.corrupt_value(&dir, family, self.rng.next_u64()) {
            self.skip_current_fault("the node had flushed too little");
            return revert;
        }

        if with_snapshot {
            node.had_disk_fault = true;
            node.disk.rot(".sst", 100);
        }
        self.recorder.data().damaged_states.insert(node_index, number);
        self.check_disks();
        revert
    }

    /// Notes that a node has durably replaced its damaged state.
    pub(super) fn note_repair(&mut self, node_index: usize) {
        let Some(damaged_number) = self.recorder.data().damaged_states.get(&node_index).copied() else { return };
        let node = &self.nodes[node_index];
        if durable_state_number(node) != damaged_number {
            self.recorder.data().damaged_states.remove(&node_index);
            self.recorder.line(&node.name, "installed", "its damaged state is replaced".into());
            // The leader would soon resend any entries that the repair has dropped, which would hide their loss.
            self.check_disks();
        }
    }

    /// Checks that a fault explains each repair. Otherwise, a repair would hide bugs such as a missing sync.
    pub(super) fn check_repairs_are_explained(&self) {
        for (node_index, node) in self.nodes.iter().enumerate() {
            let data = self.recorder.data();
            let repairs_count = data.observations.get(&node_index).map_or(0, |seen| seen.status.recent_repairs_count);
            let was_damaged =
                data.faults.iter().any(|fault| fault.kind == "state-damaged" && fault.nodes.contains(&node_index));
            drop(data);
            if repairs_count > 0 && !was_damaged && !node.had_disk_fault {
                let text = format!("{} has repaired a state that no fault had damaged", node.name);
                self.recorder.violation("a_node_repairs_only_damage", text);
            }
        }
    }

    pub(super) fn has_damaged_state(&self, node_index: usize) -> bool {
        self.recorder.data().damaged_states.contains_key(&node_index)
    }
}

/// Returns the number of the state that a node would use after a power failure.
fn durable_state_number(node: &Node) -> u64 {
    let image = node.disk.durable_image(&node.group_dir());
    let directory = GroupDirectory::new(image.mount(), node.engines.clone(), node.group_dir());
    directory.current().ok().flatten().unwrap_or(0)
}
