//! The fault `damage`, and the outcome that each kind of damage must have. Source: `docs/internals/repair.md`.
//!
//! | damaged file                           | a running node               | the next start                   |
//! |----------------------------------------|------------------------------|----------------------------------|
//! | a table of the state                   | repairs its state            | repairs its state                |
//! | a table that only the snapshot has     | takes a new snapshot         | succeeds                         |
//! | an older segment in a snapshot         | purges it, or reopens        | succeeds                         |
//! | an applied entry in another segment    | purges the entry's segment   | fails, or keeps the anchored log |
//! | any other part of a segment            | may exit when it needs it    | fails, or keeps the anchored log |
//! | the anchor                             | continues                    | fails unless a slot is intact    |
//! | `identity` or `CURRENT`                | continues                    | fails                            |
//! | a deleted segment or anchor            | copies it back               | as above, until it is copied     |
//! | a deleted `identity`                   | stops acknowledging          | fails                            |
//! | a deleted `CURRENT`                    | writes it again              | fails, until it is written       |
//! | any other file                         | continues                    | succeeds                         |
//!
//! A node may exit after a failing or wrong read, but it must start again once the fault has ended. A refused start
//! must destroy nothing, so the damage is mostly undone after a refusal, and the node must then start. Otherwise, the
//! node is replaced.
//!
//! Not here: the checks of a recovered log and of the anchor (`recovery.rs`), and wrong digests (`divergence.rs`).

use std::collections::BTreeSet;

use jangbu_proto::cluster::v1::{ProblemKind, StatusReply};
use jangbu_raft_store::schema::Family;

use super::{
    Cluster, NodeState,
    hosts::{Node, durable_log},
    node_damage::DamagedFile,
    revert::Revert,
};
use crate::{
    disk::{DiskFaults, ReadFault},
    marks,
    plan::{Condition, Damage, DamageKind, DataFile, Survival, file::name_of},
};

/// How long a crashed node is down while its file is damaged.
const DOWN_MS: u64 = 50;

/// The time between two checks of the damage that remains after the faults have ended.
const SETTLE_EVERY_MS: u64 = 50;

/// The share of the refusals after which the damage is undone, if that is possible.
const UNDONE_PERCENT: u64 = 85;

impl Node {
    /// Returns whether the node has lasting damage that it must heal, or that may keep it from starting.
    pub(super) fn is_damaged(&self) -> bool {
        self.damage.state_number.is_some() || self.damage.files.iter().any(|file| self.needs_attention(file))
    }

    pub(super) fn has_damaged_state(&self) -> bool {
        self.damage.state_number.is_some()
    }

    /// Returns whether the node's damage allows it to refuse to start.
    pub(super) fn may_refuse_to_start(&self) -> bool {
        self.needs_lost_snapshot() || self.damage.files.iter().any(|file| self.may_prevent_start(file))
    }

    /// Returns whether the node may have no membership left, which a repair needs (`docs/internals/repair.md`).
    fn needs_lost_snapshot(&self) -> bool {
        self.damage.has_lost_snapshot && self.has_damaged_state()
    }

    /// Returns whether the node's damage allows it to exit while it serves. A deleted file that is open still works.
    pub(super) fn may_exit_while_serving(&self) -> bool {
        self.damage.files.iter().any(|file| file.damage.file.is_segment() && file.inode.is_some())
    }

    /// Returns whether the node's damage requires it to refuse to start.
    pub(super) fn must_refuse_to_start(&self) -> bool {
        let is_essential = |file: &DamagedFile| matches!(file.damage.file, DataFile::Identity | DataFile::Current);
        // A crash may have come after a deleted file was written again, but before its name was durable.
        let is_back = |file: &DamagedFile| file.inode.is_none() && self.disk.mount().exists(&file.path);
        self.damage.files.iter().any(|file| (is_essential(file) && !is_back(file)) || self.has_destroyed_anchor(file))
    }

    /// Returns whether the node's identity is deleted, so that the node must not write to its log.
    fn has_lost_identity(&self) -> bool {
        self.damage.files.iter().any(|file| file.damage.file == DataFile::Identity && file.inode.is_none())
    }

    fn may_prevent_start(&self, file: &DamagedFile) -> bool {
        match file.damage.file {
            DataFile::NewestSegment | DataFile::OlderSegment => !self.is_still_covered(file),
            DataFile::Identity | DataFile::Current => true,
            _ => self.has_destroyed_anchor(file),
        }
    }

    /// Returns whether a snapshot covers a damaged segment. A repair can replace the snapshot with a peer's older one.
    fn is_still_covered(&self, file: &DamagedFile) -> bool {
        let is_in_snapshot = file.covered_index.is_some() && file.covered_index <= self.disk.newest_snapshot_index();
        is_in_snapshot && !self.damage.has_lost_snapshot
    }

    fn has_destroyed_anchor(&self, file: &DamagedFile) -> bool {
        file.damage.file == DataFile::Anchor && self.disk.visible_anchor_slots().is_empty()
    }

    fn needs_attention(&self, file: &DamagedFile) -> bool {
        file.damage.file == DataFile::SnapshotTable || file.applied_index.is_some() || self.may_prevent_start(file)
    }
}

impl Cluster<'_> {
    /// Brings a node into the fault's condition, and damages its file or begins to disturb its reads.
    pub(super) fn inject_damage(&mut self, damage: Damage, now_ms: u64) -> Revert {
        let node_index = self.resolve(damage.node);
        let [kind, file, condition] = [name_of(&damage.damage), name_of(&damage.file), name_of(&damage.condition)];
        let text = format!("{} ({condition}): {file}, {kind}", self.nodes[node_index].name);
        self.set_fault_description(&[node_index], text);
        match damage.condition {
            Condition::Running => {}
            Condition::Stopped => self.request_stop(node_index, now_ms),
            Condition::Crashed => {
                let survival = *self.rng.pick(&[Survival::All, Survival::Some, Survival::Nothing]);
                let revert = self.take_down(node_index, survival);
                self.revert_at(now_ms + DOWN_MS, revert);
            }
        }

        if damage.damage.is_lasting() {
            self.nodes[node_index].damage.planned.push((self.current_fault, damage));
            return Revert::Nothing;
        }
        let fault = Some(ReadFault { file: damage.file, percent: *self.rng.pick(&[10, 50, 100]) });
        let faults = match damage.damage {
            DamageKind::FailingReads => DiskFaults { failing_reads: fault, ..DiskFaults::default() },
            _ => DiskFaults { wrong_reads: fault, ..DiskFaults::default() },
        };
        self.break_disk(damage.node, faults)
    }

    /// Returns whether only a minority of the voters would have lost data if this node were to lose some now.
    pub(super) fn can_afford_to_lose(&self, node_index: usize) -> bool {
        let members = self.members.borrow();
        let is_affected = |member: &usize| self.nodes[*member].lost || self.nodes[*member].is_damaged();
        let mut affected = BTreeSet::from_iter(members.iter().copied().filter(is_affected));
        affected.insert(node_index);
        // The clients know only the initial voters, so one of them must remain.
        let keeps_initial_voter = members.iter().any(|member| *member < self.plan.nodes && !affected.contains(member));
        // While nodes are joining, it isn't known which of them vote.
        !self.is_changing_members() && keeps_initial_voter && 2 * affected.len() < members.len()
    }

    /// Applies the planned damage whose time has come, and forgets the damage that the node has removed.
    pub(super) fn update_damage(&mut self, node_index: usize) {
        for (fault, damage) in std::mem::take(&mut self.nodes[node_index].damage.planned) {
            let node = &mut self.nodes[node_index];
            if damage.condition == Condition::Stopped && node.state == NodeState::Up {
                node.damage.planned.push((fault, damage));
            } else if self.recorder.is_injecting_faults() {
                let skip_reason = self.apply_damage(node_index, damage).err();
                self.recorder.data().faults[fault].skip_reason = skip_reason;
            }
        }

        let Node { disk, damage, .. } = &mut self.nodes[node_index];
        damage.files.retain(|file| {
            let has_directory = file.path.parent().is_some_and(|directory| disk.mount().exists(directory));
            let is_rewritten = file.damage.file == DataFile::Anchor && disk.visible_anchor_slots().len() == 2;
            has_directory && disk.inode(&file.path) == file.inode && !is_rewritten
        });
        self.note_repair(node_index);
    }

    /// Damages a file permanently. Returns the reason if that isn't possible.
    fn apply_damage(&mut self, node_index: usize, damage: Damage) -> Result<(), &'static str> {
        if self.nodes[node_index].lost || self.nodes[node_index].replaced || !self.can_afford_to_lose(node_index) {
            return Err("its node was lost, or a majority would have been damaged");
        }
        self.check_disks();
        match damage.file {
            DataFile::StateTable => self.corrupt_value(node_index)?,
            DataFile::SharedTable => {
                self.corrupt_value(node_index)?;
                // Without a snapshot of its own, the node needs a peer's anyway.
                let _ = self.damage_file(node_index, Damage { file: DataFile::SnapshotTable, ..damage });
            }
            _ => self.damage_file(node_index, damage)?,
        }

        let node_damage = &mut self.nodes[node_index].damage;
        node_damage.tables_count += u32::from(damage.file.is_table());
        // Without its identity, a node pauses its log at any point, so the anchor may stay behind.
        let pauses_log = damage.file == DataFile::Identity && damage.damage == DamageKind::Deleted;
        node_damage.has_struck_log |= damage.file.is_segment() || pauses_log;
        node_damage.has_lost_snapshot |= damage.file == DataFile::SnapshotManifest;
        // Whatever recovery would still accept of a damaged log must be what was written.
        self.check_disks();
        Ok(())
    }

    /// Flips a bit in one flushed value of a node's state. The node finds it at its next snapshot at the latest.
    fn corrupt_value(&mut self, node_index: usize) -> Result<(), &'static str> {
        const NO_VALUE: &str = "the node had flushed too little, or uses RocksDB";
        let node = &mut self.nodes[node_index];
        // A start reads the metadata before a flush can overwrite it, and a page of the journal is never rewritten.
        let prevents_start = node.state == NodeState::Down && self.rng.percent(50);
        let family = if prevents_start { Family::Meta } else { Family::Journal };
        let number = node.durable_state_number().ok_or(NO_VALUE)?;

        let engines = node.memory_engines.as_ref().ok_or(NO_VALUE)?;
        let corrupted = engines.with_flushed_rows(&node.state_dir(number), |rows| {
            let keys = Vec::from_iter(rows.keys().filter(|key| key.0 == family).cloned());
            if keys.is_empty() {
                return false;
            }
            let value = rows.get_mut(self.rng.pick(&keys)).expect("the key was just listed");
            let mut bytes = value.to_vec();
            bytes[0] = bytes[0].wrapping_add(1);
            *value = bytes.into();
            true
        });
        if corrupted != Some(true) {
            return Err(NO_VALUE);
        }
        node.damage.state_number = Some(number);
        Ok(())
    }

    /// Damages a random file of one kind, and notes which of the log's records that affects.
    fn damage_file(&mut self, node_index: usize, damage: Damage) -> Result<(), &'static str> {
        let node = &self.nodes[node_index];
        let path = node.disk.pick_file(damage.file).ok_or("the node had no such file")?;
        let is_damaged_already = node.damage.files.iter().any(|file| file.path == path);
        if damage.damage == DamageKind::Deleted && damage.file.is_segment() && is_damaged_already {
            return Err("the node would copy the segment's earlier damage to a file that isn't tracked");
        }
        let mut records = node.disk.durable_records(&path);
        let held_entries = durable_log(node).ok().flatten().map(|log| log.entries).unwrap_or_default();
        let last_entry = records.iter().rev().find_map(|record| record.entry);
        let intact = (node.state == NodeState::Down).then(|| node.disk.save_file(&path));
        let bytes = node.disk.damage(&path, damage.damage);
        records.retain(|record| record.start < bytes.end && bytes.start < record.end);

        let status = self.last_status(node_index);
        // A node without a snapshot reports the index 0.
        let is_covered = |index: &u64| damage.file == DataFile::OlderSegment && *index.max(&1) <= status.snapshot_index;
        let covered_index = last_entry.map(|log_id| log_id.index).filter(is_covered);

        let inode = node.disk.inode(&path);
        let mut damaged_entries = records.iter().filter_map(|record| record.entry);
        let applied_entry = damaged_entries.find(|log_id| {
            let is_held = held_entries.iter().any(|entry| entry.log_id == *log_id);
            is_held && log_id.index <= status.applied_index
        });

        let name = path.file_name().unwrap_or_default().display();
        self.recorder.line(&node.name, "damaged", format!("bytes {bytes:?} of {name}"));
        self.nodes[node_index].damage.files.push(DamagedFile {
            damage,
            path,
            inode,
            intact,
            covered_index,
            applied_index: applied_entry.map(|log_id| log_id.index),
            end_position: records.last().map_or(0, |record| record.end_position),
        });
        Ok(())
    }

    /// Notes that a node has durably replaced its damaged state, and that it serves again.
    fn note_repair(&mut self, node_index: usize) {
        let is_serving = self.is_serving(node_index);
        let node = &mut self.nodes[node_index];
        node.damage.is_replaying &= !is_serving;
        let Some(damaged_number) = node.damage.state_number else { return };
        if node.durable_state_number().is_some_and(|number| number != damaged_number) {
            node.damage.state_number = None;
            node.damage.is_replaying = true;
            self.recorder.line(&node.name, "installed", "its damaged state is replaced".into());
            // The leader would soon resend any entries that the repair has dropped, which would hide their loss.
            self.check_disks();
        }
    }

    /// Tells the finisher which members it must still wait for. Once a node has healed all that a running node can
    /// heal, it is restarted, which shows whether the remaining damage prevents a start.
    pub(super) fn settle_damage(&mut self, now_ms: u64) {
        if !now_ms.is_multiple_of(SETTLE_EVERY_MS) {
            return;
        }
        let mut unsettled = Vec::new();
        let members = self.members.borrow().clone();
        for node_index in members {
            let name = self.nodes[node_index].name.clone();
            if self.nodes[node_index].lost {
                unsettled.push(format!("{name} has not been replaced"));
            } else if let Some(remedy) = self.missing_remedy(node_index) {
                unsettled.push(format!("{name} has not {remedy}"));
            } else if self.nodes[node_index].may_refuse_to_start() {
                unsettled.push(format!("{name} has neither started with its damaged files nor refused to"));
                if self.is_serving(node_index) {
                    self.stop(node_index, Survival::All);
                    self.nodes[node_index].up_at_ms = Some(now_ms + DOWN_MS);
                }
            }
        }
        self.recorder.data().unsettled_damage = Some(unsettled);
    }

    /// Describes a remedy that the documents promise for a running node, if the node has yet to apply it.
    fn missing_remedy(&self, node_index: usize) -> Option<&'static str> {
        let node = &self.nodes[node_index];
        if node.has_lost_identity() {
            return None;
        }
        let status = self.last_status(node_index);
        if node.has_damaged_state() || !status.state_damage.is_empty() {
            return Some("repaired its state");
        }
        if self.has_unconfirmed_copy(node_index) {
            return Some("had its copy of a peer's state confirmed");
        }
        if node.divergence.is_some() {
            return Some("been fenced for its wrong digest");
        }

        for file in &node.damage.files {
            if file.inode.is_none() && !file.damage.file.is_table() {
                let is_needed = matches!(file.damage.file, DataFile::Anchor | DataFile::Current)
                    || file.applied_index.is_some_and(|index| index > status.purged_index);
                // `update_damage` forgets the deletion once the path leads to a file again.
                if is_needed && self.is_serving(node_index) {
                    return Some("copied its deleted file back");
                }
                continue;
            }
            // A segment whose damage the node has seen must be freed, because the next start reads all of it.
            let was_seen = file.inode.is_some_and(|inode| node.disk.was_damage_read(inode));
            if file.applied_index.is_some_and(|index| was_seen || index > status.purged_index) {
                return Some("purged its damaged log segment");
            }
            if file.damage.file == DataFile::SnapshotTable {
                return Some("replaced its damaged snapshot");
            }
        }
        None
    }

    pub(super) fn has_unconfirmed_copy(&self, node_index: usize) -> bool {
        self.last_status(node_index).problems.iter().any(|problem| problem.kind() == ProblemKind::StateUnconfirmed)
    }

    /// Returns the last status that a node has reported, or an empty status.
    fn last_status(&self, node_index: usize) -> StatusReply {
        self.recorder.data().observations.get(&node_index).map(|seen| seen.status.clone()).unwrap_or_default()
    }

    /// Checks that a node doesn't serve although it had to refuse to start.
    pub(super) fn check_required_refusal(&mut self, node_index: usize) {
        if self.nodes[node_index].must_refuse && self.is_serving(node_index) {
            let node = &mut self.nodes[node_index];
            node.must_refuse = false;
            let text = format!("{} has started without its anchor, its identity or its CURRENT file", node.name);
            self.recorder.violation("damage_has_its_outcome", text);
        }
    }

    /// Checks that a fault explains each repair. Otherwise, a repair would hide bugs such as a missing sync.
    pub(super) fn check_repairs_are_explained(&self) {
        for (node_index, node) in self.nodes.iter().enumerate() {
            let repairs_count = self.last_status(node_index).recent_repairs_count;
            let justified_count = node.damage.tables_count;
            if repairs_count > justified_count && node.disk.stats().disturbances() == 0 {
                let text = format!("{} needed {repairs_count} repairs for {justified_count} damaged tables", node.name);
                self.recorder.violation("damage_has_its_outcome", text);
            }
        }
    }

    /// Undoes the damage because of which a node has refused to start, or else marks the node as lost.
    pub(super) fn handle_refusal(&mut self, node_index: usize) {
        let node = &mut self.nodes[node_index];
        let can_undo = node.damage.files.iter().all(|file| file.intact.is_some() || !node.may_prevent_start(file));
        if !can_undo || node.needs_lost_snapshot() || !self.rng.percent(UNDONE_PERCENT) {
            return self.mark_lost(node_index);
        }

        let undone = Vec::from_iter(node.damage.files.extract_if(.., |file| file.intact.is_some()));
        for intact in undone.into_iter().rev().filter_map(|file| file.intact) {
            node.disk.restore_file(intact);
        }
        node.failures_count = 0;
        self.recorder.line(&node.name, "restored", "its damaged files are intact again".into());
    }

    /// Forgets the damaged segments of a node whose recovery has accepted its log.
    pub(super) fn accept_damaged_log(&mut self, node_index: usize, anchor: u64) {
        let files = &mut self.nodes[node_index].damage.files;
        // The node may change any of its files from now on.
        for file in files.iter_mut().filter(|file| file.damage.file != DataFile::Current) {
            file.intact = None;
        }
        let accepted = Vec::from_iter(files.extract_if(.., |file| file.damage.file.is_segment()));
        if !accepted.is_empty() {
            self.recorder.mark(&marks::DAMAGED_LOG_ACCEPTED);
        }
        // Beyond the anchor, damage looks like a torn write (decision 0051). The node may have forgotten what it has
        // acknowledged, which no protocol survives, so it takes no further part.
        if accepted.iter().any(|file| file.covered_index.is_none() && file.end_position > anchor) {
            self.mark_lost(node_index);
            self.stop(node_index, Survival::All);
            self.nodes[node_index].must_stay_down = true;
        }
    }
}
