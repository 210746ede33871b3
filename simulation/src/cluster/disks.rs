//! Disk faults: slow, hanging, full, failing, corrupted, restored and lost disks.

use super::{
    Cluster,
    revert::{FollowUp, Revert, VolumeSnapshot},
    settings::Setting,
};
use crate::{
    actors::member_changes::FOUNDERS_REMOVED_MAX,
    disk::DiskFaults,
    marks,
    plan::{RoomFor, Step, Survival, Target},
};

/// How long a node is down before it reads from a disk that returns wrong bits.
const DOWN_BEFORE_FLIPS_MS: u64 = 50;

/// How long a node is down while its disk is restored.
const DOWN_FOR_RESTORE_MS: u64 = 100;

impl Cluster<'_> {
    pub(super) fn slow_disk(&mut self, node: Target, ms: u64) -> Revert {
        let place = self.resolve(node);
        Revert::Setting(Setting::SlowDisk { place, ms })
    }

    pub(super) fn hang_disk(&mut self, node: Target, until_ms: u64) -> Revert {
        let place = self.resolve(node);
        self.nodes[place].pace.hang_disk_until(until_ms * 1_000_000);
        Revert::Nothing
    }

    /// The others may elect a leader only when their votes are durable.
    pub(super) fn hang_storage(&mut self, until_ms: u64) -> Revert {
        let members = self.members.borrow().clone();
        members.iter().for_each(|place| self.nodes[*place].pace.hang_disk_until(until_ms * 1_000_000));
        let leader = self.resolve(Target::Leader);
        self.note_struck(&members);
        self.take_down(leader, Survival::All)
    }

    pub(super) fn break_disk(&mut self, node: Target, break_it: impl FnOnce(&mut DiskFaults)) -> Revert {
        let place = self.resolve(node);
        let mut faults = DiskFaults::default();
        break_it(&mut faults);
        self.nodes[place].disk_suffered = true;
        Revert::Setting(Setting::BrokenDisk { place, faults })
    }

    pub(super) fn lower_disk_space(&mut self, node: Target, count: usize, room_for: RoomFor) -> Revert {
        let first = self.resolve(node);
        let mut places = self.members.borrow().clone();
        let position = places.iter().position(|place| *place == first).unwrap_or(0);
        places.rotate_left(position);
        places.truncate(count);
        self.note_struck(&places);

        let mut data = self.recorder.data();
        let limits = &mut data.limits;
        limits.low_disks.extend(&places);
        // An operator who changes the members may remove two voters, and so leave fewer disks with space.
        let removed_max = if self.plan.changes_members_from_ms.is_some() { FOUNDERS_REMOVED_MAX } else { 0 };
        limits.may_lack_space = 2 * limits.low_disks.len() >= self.plan.nodes - removed_max;
        limits.may_refuse_splits |= room_for == RoomFor::Nothing;
        Revert::Setting(Setting::LowDisks { places, room_for })
    }

    pub(super) fn flip_reads(&mut self, node: Target, percent: u64, restart: bool, now_ms: u64) -> Revert {
        if restart {
            let place = self.resolve(node);
            let revert = self.take_down(place, Survival::Nothing);
            self.revert_at(now_ms + DOWN_BEFORE_FLIPS_MS, revert);
        }
        self.break_disk(node, |faults| faults.reads_flip_percent = percent)
    }

    pub(super) fn set_trap(&mut self, node: Target, step: Step, survival: Survival) -> Revert {
        let place = self.resolve(node);
        self.describe_fault(&[place], format!("{} will lose power at a durability point", self.nodes[place].name));
        self.nodes[place].disk.set_trap(step, survival);
        Revert::Nothing
    }

    pub(super) fn rot_at_rest(&mut self, node: Target) -> Revert {
        let place = self.resolve(node);
        let up = self.take_down(place, Survival::Nothing);
        self.rot_log(place);
        up
    }

    pub(super) fn rot_alive(&mut self, node: Target) -> Revert {
        let place = self.resolve(node);
        self.rot_log(place);
        Revert::Nothing
    }

    /// Flips a bit in the synced part of a node's log.
    fn rot_log(&mut self, place: usize) {
        self.look_at_disks();
        self.mark_lost(place);
        // Only in the newest segment can damage be mistaken for a torn tail.
        let part = match self.nodes[place].disk.durable_log_tail() {
            Some(newest) if self.rng.percent(50) => newest.path.display().to_string(),
            _ => "/log/".to_owned(),
        };
        let rot = self.nodes[place].disk.rot(&part, 90);
        let text = rot.map_or("nothing to rot".into(), |(_, offset)| format!("a bit flips at byte {offset}"));
        self.recorder.line("faults", "rot", text);
        // Before the node reads it: what it then accepts as its log must be what was written.
        self.look_at_disks();
    }

    pub(super) fn rot_snapshot(&mut self) {
        let place = self.resolve(Target::Leader);
        self.nodes[place].disk_suffered = true;
        let rot = self.nodes[place].disk.rot("/snapshots/", 100);
        if rot.is_none() {
            self.report_skipped("snapshot-damaged", "the leader had no snapshot on its simulated disk");
        }
        let text = rot.map_or("no snapshot to rot".into(), |(_, offset)| format!("a bit flips at byte {offset}"));
        self.recorder.line("faults", "rot", text);
    }

    pub(super) fn wipe(&mut self, node: Target) -> Revert {
        let place = self.resolve(node);
        let up = self.take_down(place, Survival::Nothing);
        self.mark_lost(place);
        let node = &mut self.nodes[place];
        node.disk.wipe();
        // Installed snapshots moved the state from directory to directory.
        (0..1_000).for_each(|number| node.engines.forget(&node.data_dir.join(format!("group-0/state-{number}"))));
        if self.root.is_some() {
            let _ = std::fs::remove_dir_all(&node.data_dir);
        }
        node.wiped = true;
        self.recorder.mark(&marks::DISK_LOST);
        up
    }

    /// Takes a snapshot of a node's volume, which is restored when the fault's time is over. RocksDB's real files are
    /// left alone.
    pub(super) fn save_volume(&mut self, node: Target) -> Revert {
        let place = self.resolve(node);
        let node = &self.nodes[place];
        let Some(engines) = &node.memory_engines else { return Revert::Nothing };
        let snapshot = VolumeSnapshot { place, disk: node.disk.save(), rows: engines.save() };
        Revert::Then(Box::new(FollowUp::RestoreVolume(snapshot)))
    }

    /// Restores a follower's volume and starts it again. Nothing can protect a cluster whose leader, or whose second
    /// node, loses entries.
    pub(super) fn restore_volume(&mut self, VolumeSnapshot { place, disk, rows }: VolumeSnapshot, now_ms: u64) {
        let follows_a_leader = self.recorder.leader().is_some_and(|leader| leader != place);
        if !follows_a_leader || self.nodes.iter().any(|node| node.lost) {
            self.report_skipped("disk-restored", "its node was no follower, or a node was lost");
            return;
        }
        let up = self.take_down(place, Survival::Nothing);
        self.revert_at(now_ms + DOWN_FOR_RESTORE_MS, up);
        self.mark_lost(place);
        let node = &mut self.nodes[place];
        node.disk.restore(disk);
        node.memory_engines.as_ref().expect("its rows were saved").restore(rows);
        node.wiped = true;
        self.recorder.line("faults", "restored", format!("the disk of {} has gone back in time", node.name));
    }

    /// Marks a node as never to be trusted again; another will replace it.
    fn mark_lost(&mut self, place: usize) {
        self.recorder.data().lost.insert(place);
        self.recorder.data().observations.remove(&place);
        self.nodes[place].disk_suffered = true;
        self.nodes[place].lost = true;
    }
}
