//! Disk faults: slow, hanging, full, failing, restored and lost disks.
//!
//! Not here: damage to single files (`damage.rs`).

use jangbu_raft_store::blocking::Lane;

use super::{
    Cluster,
    revert::{FollowUp, Revert, VolumeSnapshot},
    settings::Setting,
};
use crate::{
    actors::member_changes::INITIAL_MEMBERS_REMOVED_MAX,
    disk::DiskFaults,
    marks,
    plan::{RoomFor, Step, Survival, Target},
    time::NS_PER_MS,
};

/// How long a node is down while its disk is restored.
const DOWN_FOR_RESTORE_MS: u64 = 100;

/// No run installs so many snapshots on one node, each of which moves the state to the next directory.
const STATE_DIRS_MAX: u64 = 1_000;

impl Cluster<'_> {
    pub(super) fn slow_disk(&mut self, node: Target, ms: u64) -> Revert {
        let node_index = self.resolve(node);
        Revert::Setting(Setting::SlowDisk { node_index, ms })
    }

    pub(super) fn slow_lane(&mut self, node: Target, lane: Lane, ms: u64) -> Revert {
        let node_index = self.resolve(node);
        Revert::Setting(Setting::SlowLane { node_index, lane, ms })
    }

    pub(super) fn hang_disk(&mut self, node: Target, until_ms: u64) -> Revert {
        let node_index = self.resolve(node);
        self.nodes[node_index].delays.hang_disk_until(until_ms * NS_PER_MS);
        Revert::Nothing
    }

    /// Hangs the disks of all members, and kills the leader. The others may elect a leader only when their votes are
    /// durable.
    pub(super) fn hang_storage(&mut self, until_ms: u64) -> Revert {
        let members = self.members.borrow().clone();
        for &node_index in &members {
            self.nodes[node_index].delays.hang_disk_until(until_ms * NS_PER_MS);
        }
        let leader = self.resolve(Target::Leader);
        self.note_affected(&members);
        self.take_down(leader, Survival::All)
    }

    pub(super) fn break_disk(&mut self, node: Target, faults: DiskFaults) -> Revert {
        let node_index = self.resolve(node);
        Revert::Setting(Setting::BrokenDisk { node_index, faults })
    }

    /// Lets the disks of `count` members, from the target on, report little free space. Tells the auditor which
    /// refusals that justifies.
    pub(super) fn lower_disk_space(&mut self, node: Target, count: usize, room_for: RoomFor) -> Revert {
        let first = self.resolve(node);
        let mut node_indexes = self.members.borrow().clone();
        let position = node_indexes.iter().position(|node_index| *node_index == first).unwrap_or(0);
        node_indexes.rotate_left(position);
        node_indexes.truncate(count);
        self.note_affected(&node_indexes);

        let mut data = self.recorder.data();
        let limits = &mut data.limits;
        limits.low_disks.extend(&node_indexes);
        // An operator who changes the members may remove two voters, and so leave fewer disks with space.
        let removed_max = if self.plan.changes_members_from_ms.is_some() { INITIAL_MEMBERS_REMOVED_MAX } else { 0 };
        limits.may_lack_space = 2 * limits.low_disks.len() >= self.plan.nodes - removed_max;
        if room_for == RoomFor::Nothing {
            limits.may_refuse_splits = true;
        }
        Revert::Setting(Setting::LowDisks { node_indexes, room_for })
    }

    /// Lets a node lose power when its disk reaches the operation `step`.
    pub(super) fn set_trap(&mut self, node: Target, step: Step, survival: Survival) -> Revert {
        let node_index = self.resolve(node);
        let text = format!("{} will lose power at a durability point", self.nodes[node_index].name);
        self.set_fault_description(&[node_index], text);
        self.nodes[node_index].disk.set_trap(step, survival);
        Revert::Nothing
    }

    /// Powers a node off, and replaces its disk by an empty one.
    pub(super) fn wipe(&mut self, node: Target) -> Revert {
        let node_index = self.resolve(node);
        let revert = self.take_down(node_index, Survival::Nothing);
        self.mark_lost(node_index);
        let node = &mut self.nodes[node_index];
        node.disk.wipe();
        for number in 0..STATE_DIRS_MAX {
            node.engines.forget(&node.state_dir(number));
        }
        if self.root.is_some() {
            let _ = std::fs::remove_dir_all(&node.data_dir);
        }
        node.wiped = true;
        self.recorder.mark(&marks::DISK_LOST);
        revert
    }

    /// Takes a snapshot of a node's volume, which is restored when the fault's time is over. RocksDB's real files are
    /// left alone.
    pub(super) fn save_volume(&mut self, node: Target) -> Revert {
        let node_index = self.resolve(node);
        let Some(snapshot) = self.snapshot_volume(node_index) else { return Revert::Nothing };
        Revert::Then(Box::new(FollowUp::RestoreVolume(snapshot)))
    }

    /// Returns a snapshot of a node's volume, or `None` if the node uses RocksDB.
    pub(super) fn snapshot_volume(&self, node_index: usize) -> Option<VolumeSnapshot> {
        let node = &self.nodes[node_index];
        let engines = node.memory_engines.as_ref()?;
        Some(VolumeSnapshot { node_index, disk: node.disk.save(), rows: engines.save() })
    }

    /// Restores a follower's volume and starts it again. The other voters may not have recorded a later log position
    /// yet, so the node must have a leader that can detect the loss.
    pub(super) fn restore_volume(&mut self, snapshot: VolumeSnapshot, now_ms: u64) {
        let node_index = snapshot.node_index;
        let follows_a_leader = self.recorder.leader().is_some_and(|leader| leader != node_index);
        if !follows_a_leader || self.nodes.iter().any(|node| node.lost) {
            return;
        }
        self.recorder.confirm_fault("disk-restored", Some(node_index));
        self.restart_from_volume(snapshot, now_ms);
    }

    /// Powers a node off, and lets it start from an earlier snapshot of its volume.
    pub(super) fn restart_from_volume(&mut self, snapshot: VolumeSnapshot, now_ms: u64) {
        let VolumeSnapshot { node_index, disk, rows } = snapshot;
        let revert = self.take_down(node_index, Survival::Nothing);
        self.revert_at(now_ms + DOWN_FOR_RESTORE_MS, revert);
        self.mark_lost(node_index);
        let node = &mut self.nodes[node_index];
        node.disk.restore(disk);
        node.memory_engines.as_ref().expect("its rows were saved").restore(rows);
        node.wiped = true;
        self.recorder.line("faults", "restored", format!("the disk of {} has gone back in time", node.name));
    }

    /// Marks a node as never to be trusted again; another will replace it.
    pub(super) fn mark_lost(&mut self, node_index: usize) {
        self.recorder.data().lost_nodes.insert(node_index);
        self.recorder.data().observations.remove(&node_index);
        self.nodes[node_index].divergence = None;
        self.nodes[node_index].lost = true;
    }
}
