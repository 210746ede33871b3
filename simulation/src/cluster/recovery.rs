//! Checks each recovery of a log, and the anchor on which recovery relies.
//!
//! What a node found at its start is compared with what is durable afterwards.
//!
//! Recovery is one piece of blocking work, which opens the segments for writing. So it is over in the step of the
//! simulation in which a segment is opened that way.
//!
//! Not here: whether the logs hold what was committed (`invariants/committed_is_durable.rs`).

use jangbu_raft_store::log::record::HEADER_BYTES;

use super::{Cluster, NodeState};
use crate::{
    disk::{DiskStats, LogTail, SimDisk},
    marks,
    time::NS_PER_MS,
};

const INVARIANT: &str = "recovery_repairs_the_log";
const ANCHOR_INVARIANT: &str = "the_anchor_keeps_up";

/// The time between two checks of an anchor. A node updates its anchor several times as often.
const ANCHOR_CHECK_EVERY_MS: u64 = 1_000;

/// A node that has needed this long to stop may have given up waiting for its disk (`node/src/node.rs`).
const LOG_CLOSE_LIMIT_MS: u64 = 5_000;

/// The positions that a check has found on a node's disk.
#[derive(Clone, Copy)]
pub(super) struct AnchorCheck {
    log_end: u64,
    newest_slot: u64,
}

/// What was on a node's disk when the node started.
#[derive(Clone)]
pub(super) struct Recovery {
    pub(super) found: LogTail,
    /// Whether more than the log's last mark was readable without being durable.
    pub(super) found_unsynced: bool,
    /// The position in the newest valid slot of the anchor.
    anchor: u64,
    stats: DiskStats,
}

impl Recovery {
    /// Notes what is on the disk of a node that is about to start. Returns `None` if the disk has no log.
    pub(super) fn begin(disk: &SimDisk) -> Option<Self> {
        let found = disk.visible_log_tail()?;
        let durable = disk.durable_log_tail().filter(|durable| durable.path == found.path);
        let durable_bytes = durable.map_or(0, |durable| durable.valid.len());
        let found_unsynced = found.valid.len() > durable_bytes + HEADER_BYTES;
        let anchor = disk.visible_anchor_slots().pop().unwrap_or(0);
        Some(Self { found, found_unsynced, anchor, stats: disk.stats() })
    }

    /// Returns whether the disk has failed or returned wrong data since the node started.
    fn was_disturbed(&self, disk: &SimDisk) -> bool {
        disk.stats().disturbances() > self.stats.disturbances()
    }

    /// Returns whether recovery has erased damage as if it were a torn tail.
    fn has_cut_damage(&self, disk: &SimDisk) -> bool {
        let is_erased = |now: LogTail| now.path == self.found.path && !now.is_damaged();
        self.found.is_damaged() && disk.visible_log_tail().is_none_or(is_erased)
    }

    /// Returns what is wrong with the log that a power failure would leave after this recovery.
    fn mistake(&self, disk: &SimDisk) -> Option<String> {
        let Some(durable) = disk.durable_log_tail().filter(|durable| durable.path == self.found.path) else {
            return Some("the newest valid segment is not durable".into());
        };
        if !durable.valid.starts_with(&self.found.valid) {
            let found_bytes = self.found.valid.len();
            let durable_bytes = durable.valid.len();
            return Some(format!("it found {found_bytes} bytes of valid records, but {durable_bytes} are durable"));
        }
        if durable.has_headless_successor {
            return Some("a segment without a valid header is not durably removed".into());
        }
        if !durable.stale.is_empty() {
            return Some(format!("{} records of the torn tail are not durably erased", durable.stale.len()));
        }
        None
    }
}

impl Cluster<'_> {
    /// Checks a node's recovery, if it has just ended.
    pub(super) fn check_recovery(&mut self, node_index: usize) {
        let node = &mut self.nodes[node_index];
        if node.state == NodeState::Down {
            return;
        }
        let disk = &node.disk;
        let Some(recovery) = &node.recovery else { return };
        let is_over = disk.stats().segments_opened > recovery.stats.segments_opened;
        if !is_over {
            return;
        }

        let recovery = node.recovery.take().expect("the node was recovering");
        let end = disk.visible_log_tail().map_or(0, |tail| tail.end_position());
        let mistake = if recovery.was_disturbed(disk) {
            None
        } else if end < recovery.anchor {
            Some(format!("the log now ends at byte {end}, before its anchor at byte {}", recovery.anchor))
        } else if recovery.has_cut_damage(disk) {
            Some("it cut the log, although a later record proves that an invalid record was synced".to_owned())
        } else if node.lost || node.damage.has_struck_log {
            None
        } else {
            recovery.mistake(disk)
        };
        if let Some(mistake) = mistake {
            self.recorder.violation(INVARIANT, format!("{} has recovered its log wrongly: {mistake}", node.name));
        }
        self.mark_recovery(&recovery);
        self.accept_damaged_log(node_index, recovery.anchor);
    }

    /// Checks that the anchor of each healthy node has reached the end that its log had at the previous check, and that
    /// neither slot is left behind.
    pub(super) fn check_anchors(&mut self, now_ms: u64) {
        for node_index in 0..self.nodes.len() {
            let is_healthy = self.is_healthy(node_index, now_ms * NS_PER_MS) && self.is_serving(node_index);
            let node = &mut self.nodes[node_index];
            if !is_healthy || node.damage.has_struck_log {
                node.anchor_check = None;
                continue;
            }
            if !now_ms.is_multiple_of(ANCHOR_CHECK_EVERY_MS) {
                continue;
            }

            // A slot is invalid only if a fault has damaged it.
            let [older_slot, newest_slot] = node.disk.durable_anchor_slots()[..] else { continue };
            let log_end = node.disk.durable_log_tail().map_or(0, |tail| tail.end_position());
            let Some(before) = node.anchor_check.replace(AnchorCheck { log_end, newest_slot }) else { continue };
            let is_slot_left_behind = newest_slot > before.newest_slot && older_slot < before.newest_slot;
            if newest_slot < before.log_end || is_slot_left_behind {
                let text = format!(
                    "the anchor of {} is at bytes {older_slot} and {newest_slot}, but its log had reached byte {} \
                     {ANCHOR_CHECK_EVERY_MS} ms ago",
                    node.name, before.log_end
                );
                self.recorder.violation(ANCHOR_INVARIANT, text);
            }
        }
    }

    /// Checks that a node which has stopped cleanly has recorded the end of its log in both slots of its anchor.
    pub(super) fn check_final_anchor(&self, node_index: usize, now_ms: u64) {
        let node = &self.nodes[node_index];
        let has_stopped_quickly = node.stop_requested_ms.is_some_and(|at_ms| now_ms < at_ms + LOG_CLOSE_LIMIT_MS);
        let has_closed_log = self.is_serving(node_index) && has_stopped_quickly && !node.was_disturbed();
        if !has_closed_log || node.damage.has_struck_log {
            return;
        }
        let Some(&older_slot) = node.disk.durable_anchor_slots().first() else { return };
        let log_end = node.disk.durable_log_tail().map_or(0, |tail| tail.end_position());
        // A final mark holds nothing that was acknowledged.
        if older_slot + (HEADER_BYTES as u64) < log_end {
            let text = format!("{} has stopped with a slot at byte {older_slot} of {log_end}", node.name);
            self.recorder.violation(ANCHOR_INVARIANT, text);
        }
    }

    /// Checks that a node which has ended didn't refuse a sound log. Faults of its disk that are over excuse nothing.
    pub(super) fn check_refusal(&self, node_index: usize, why: &str) {
        let node = &self.nodes[node_index];
        let Some(recovery) = &node.recovery else { return };
        let is_about_log = why.contains("group-0/log") || why.contains("group-0/ANCHOR");
        if is_about_log && !node.lost && !node.may_refuse_to_start() && !recovery.was_disturbed(&node.disk) {
            self.recorder.violation(INVARIANT, format!("{} refused a log that it must accept: {why}", node.name));
        }
    }

    /// Records a mark for each shape of torn tail that a recovery has met.
    fn mark_recovery(&self, recovery: &Recovery) {
        let found = &recovery.found;
        if found.stale.iter().any(|record| !record.is_intact) {
            self.recorder.mark(&marks::TORN_RECORD_FOUND);
        }
        if found.stale.iter().any(|record| record.is_intact) {
            self.recorder.mark(&marks::HOLE_FOUND);
        }
        if found.has_cut_header {
            self.recorder.mark(&marks::CUT_HEADER_FOUND);
        }
        if found.has_headless_successor {
            self.recorder.mark(&marks::HEADLESS_FOUND);
        }
    }
}
