//! Checks each recovery of a log: compares what the node found at its start with what is durable afterwards.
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
};

const INVARIANT: &str = "recovery_repairs_the_log";

/// What was on a node's disk when the node started.
#[derive(Clone)]
pub(super) struct Recovery {
    pub(super) found: LogTail,
    /// Whether more than the log's last mark was readable without being durable.
    pub(super) found_unsynced: bool,
    stats: DiskStats,
}

impl Recovery {
    /// Notes what is on the disk of a node that is about to start. Returns `None` if the disk has no log.
    pub(super) fn begin(disk: &SimDisk) -> Option<Self> {
        let found = disk.visible_log_tail()?;
        let durable = disk.durable_log_tail().filter(|durable| durable.path == found.path);
        let durable_bytes = durable.map_or(0, |durable| durable.valid.len());
        let found_unsynced = found.valid.len() > durable_bytes + HEADER_BYTES;
        Some(Self { found, found_unsynced, stats: disk.stats() })
    }

    /// Returns whether the disk has failed or returned wrong data since the node started.
    fn was_disturbed(&self, disk: &SimDisk) -> bool {
        let now = disk.stats();
        now.failures > self.stats.failures || now.flips > self.stats.flips
    }

    /// Returns whether recovery has erased damage as if it were a torn tail. Recovery may accept a damaged entry that a
    /// snapshot covers, but it then keeps the later records.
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
        if recovery.was_disturbed(disk) {
            return;
        }
        let has_lost_end = node.tail_before_damage.take().is_some_and(|before| !recovery.found.reaches(&before));
        let mistake = if has_lost_end {
            Some("it accepted a log that has lost records since its clean stop".to_owned())
        } else if recovery.has_cut_damage(disk) {
            Some("it cut the log, although a later record proves that an invalid record was synced".to_owned())
        } else if node.lost {
            return;
        } else {
            recovery.mistake(disk)
        };
        if let Some(mistake) = mistake {
            self.recorder.violation(INVARIANT, format!("{} has recovered its log wrongly: {mistake}", node.name));
        }
        self.mark_recovery(&recovery);
    }

    /// Checks that a node which has ended didn't refuse a sound log. Faults of its disk that are over excuse nothing.
    pub(super) fn check_refusal(&self, node_index: usize, why: &str) {
        let node = &self.nodes[node_index];
        let Some(recovery) = &node.recovery else { return };
        let is_about_log = why.contains("group-0/log") || why.contains("group-0/ANCHOR");
        if is_about_log && !node.lost && !recovery.was_disturbed(&node.disk) {
            self.recorder.violation(INVARIANT, format!("{} refused a log that no fault has damaged: {why}", node.name));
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
