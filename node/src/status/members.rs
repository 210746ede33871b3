//! The last report of each member.
//!
//! Two polls deliver the reports. Every node asks the voters for their disks and log positions
//! (`integrity/digests.rs`), because any node may become the leader. Only the leader asks for their conditions
//! (`leadership/task.rs`).
//!
//! The reports are kept only in memory.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use jangbu_proto::cluster::v1::{ConditionReply, DigestsReply};
use jangbu_raft_store::panics::poisoned;
use tokio::time::Instant;

/// The reports, which the tasks of a group share. Cheap to clone.
#[derive(Clone, Default)]
pub struct Members(Arc<Mutex<Reports>>);

impl Members {
    pub fn reports(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(poisoned)
    }
}

/// The maps' keys are node ids.
#[derive(Default)]
pub struct Reports {
    /// The voters that responded to this leader's last poll.
    pub conditions: BTreeMap<u64, Condition>,
    /// When that poll ended. It is `None` before the first poll of a term.
    pub conditions_at: Option<Instant>,
    /// The disks of the voters and of this node.
    pub disks: BTreeMap<u64, DiskReport>,
    /// The last committed entry that each voter has stored durably.
    durable_indexes: BTreeMap<u64, u64>,
}

/// What a voter reports to its leader.
pub struct Condition {
    pub reply: ConditionReply,
    /// The time since which the voter has reported the same fitness in every poll.
    pub fitness_since: Instant,
}

/// What a node reports about its disk. The default stands for a disk that sets no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskReport {
    pub is_low: bool,
    /// How many open pending transfers the disk has space for, including those that are open now. `None` means no
    /// limit.
    pub pendings_max: Option<u64>,
    /// How many events the journal can have in all while half of the margin stays free. `None` means no limit.
    pub events_max: Option<u64>,
}

impl Reports {
    /// Replaces the conditions with the replies to one poll.
    pub fn record_conditions(&mut self, now: Instant, replies: impl IntoIterator<Item = (u64, ConditionReply)>) {
        let before = std::mem::take(&mut self.conditions);
        for (id, reply) in replies {
            let unchanged = before.get(&id).filter(|condition| condition.reply.fitness == reply.fitness);
            let fitness_since = unchanged.map_or(now, |condition| condition.fitness_since);
            self.conditions.insert(id, Condition { reply, fitness_since });
        }
        self.conditions_at = Some(now);
    }

    pub fn forget_conditions(&mut self) {
        self.conditions.clear();
        self.conditions_at = None;
    }

    /// Records a voter's disk and log position.
    pub fn record_storage(&mut self, voter: u64, reply: &DigestsReply) {
        let DigestsReply { is_disk_low, pendings_max, events_max, durable_index, .. } = *reply;
        self.disks.insert(voter, DiskReport { is_low: is_disk_low, pendings_max, events_max });

        // A restarted voter may report less than its log holds.
        let known_index = self.durable_indexes.entry(voter).or_default();
        *known_index = durable_index.max(*known_index);
    }

    /// Returns the last entry that a voter has stored durably, so that a purge can retain the entries after it.
    ///
    /// A voter that hasn't reported since this node started is assumed to need the whole log after `purged_index`. That
    /// position stays until the voter reports, so once its entries are purged, no further log is kept for it.
    pub fn durable_index_or_assume(&mut self, voter: u64, purged_index: u64) -> u64 {
        *self.durable_indexes.entry(voter).or_insert(purged_index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_higher_report_moves_a_position() {
        let mut reports = Reports::default();
        assert_eq!(reports.durable_index_or_assume(2, 10), 10);
        assert_eq!(reports.durable_index_or_assume(2, 50), 10);
        for durable_index in [70, 60] {
            reports.record_storage(2, &DigestsReply { durable_index, ..DigestsReply::default() });
        }
        assert_eq!(reports.durable_index_or_assume(2, 50), 70);
    }
}
