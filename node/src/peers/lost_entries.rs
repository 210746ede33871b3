//! Detects, on the leader, a follower that has lost entries which it had acknowledged.
//!
//! This happens when a node's disk is restored from a snapshot of its volume or virtual machine. Raft assumes that an
//! acknowledgement is permanent. Such a follower's vote could elect a leader that is missing an acknowledged transfer.
//!
//! For example:
//! 1. The follower acknowledges entry 9, and the leader records the acknowledgement.
//! 2. The follower's disk is rolled back to a time before entry 9.
//! 3. The follower answers a later request with a *conflict*: a response that says that it doesn't have entry 9.
//! 4. The leader sees that the conflict contradicts the acknowledgement, and reports the loss to the follower on every
//!    replication stream from then on.
//! 5. The follower stops permanently.
//!
//! The leader does the check, because only the leader knows whether an acknowledgement preceded a request. A follower
//! that has lost entries can never be trusted again, so the leader's report is still correct if it arrives late or
//! twice.
//!
//! Invariants
//! * A conflict proves a loss only if it arrives on a stream that this leader opened after it had received the
//!   acknowledgement. On an older stream, the conflict could be a delayed response from before the follower had the
//!   entry.
//! * Acknowledgements to an earlier leader prove nothing, because a later leader may have replaced those entries.
//! * A follower that installs a snapshot may first drop the entries that the snapshot covers, so their absence proves
//!   nothing either.
//!
//! Not here: how the follower stops (`api/peer.rs`), and what can't be detected
//! (docs/internals/decisions/0007-identity.md).

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
};

use jangbu_raft_store::{LeaderId, LogId, TypeConfig, panics::poisoned};
use openraft::raft::{AppendError, AppendResult};

/// What this node has learnt about the logs of its followers, whenever it led since its start.
#[derive(Default)]
pub struct FollowerLogs {
    by_node_id: Mutex<BTreeMap<u64, FollowerLog>>,
}

#[derive(Default)]
struct FollowerLog {
    /// The last entry that the follower has acknowledged, and the leader that it has acknowledged it to.
    acknowledged: Option<(LeaderId, LogId)>,
    /// The index of the last entry in the newest snapshot that the follower may have begun to install.
    snapshot_index: u64,
    /// An entry that the follower has acknowledged and then lost.
    lost: Option<LogId>,
}

/// What a follower had acknowledged before a request or a stream was sent to it. Its responses are compared with this.
#[derive(Debug, Clone, Copy)]
pub struct Baseline {
    follower: u64,
    leader: LeaderId,
    acknowledged: Option<LogId>,
}

/// A response shows that the follower has lost an entry that it had acknowledged.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("node {follower} has lost entry {index}, which it had acknowledged")]
pub struct EntryLost {
    follower: u64,
    index: u64,
}

impl FollowerLogs {
    /// Returns the baseline for requests of `leader` that are sent to `follower` from now on.
    pub fn baseline(&self, follower: u64, leader: LeaderId) -> Baseline {
        let acknowledged = match self.lock().get(&follower).and_then(|log| log.acknowledged) {
            Some((acknowledged_to, entry)) if acknowledged_to == leader => Some(entry),
            _ => None,
        };
        Baseline { follower, leader, acknowledged }
    }

    /// Returns the last entry that the follower of `baseline` has acknowledged to the same leader by now.
    pub fn acknowledged_now(&self, baseline: Baseline) -> Option<LogId> {
        self.baseline(baseline.follower, baseline.leader).acknowledged
    }

    /// Notes that a follower has acknowledged `entry` by installing a snapshot that ends with it.
    pub fn note_installed(&self, follower: u64, leader: LeaderId, entry: LogId) {
        let mut logs = self.lock();
        let log = logs.entry(follower).or_default();
        log.acknowledged = log.acknowledged.max(Some((leader, entry)));
    }

    /// Notes a follower's response. Fails if the response proves that the follower has lost an entry.
    pub fn observe(&self, baseline: Baseline, response: &AppendResult<TypeConfig>) -> Result<(), EntryLost> {
        let mut logs = self.lock();
        let log = logs.entry(baseline.follower).or_default();
        match response {
            Ok(Some(entry)) => log.acknowledged = log.acknowledged.max(Some((baseline.leader, *entry))),
            Err(AppendError::Conflict { log_id: missing, .. }) if log.must_hold(baseline, missing) => {
                let lost = EntryLost { follower: baseline.follower, index: missing.index };
                if log.lost.replace(*missing).is_none() {
                    let node = baseline.follower;
                    tracing::error!(
                        "{lost}: was its disk restored from a snapshot? Run: jangbu node replace {node} PEER"
                    );
                }
                return Err(lost);
            }
            Ok(None) | Err(_) => {}
        }
        Ok(())
    }

    /// Notes that a follower is about to be told to install a snapshot that ends with the entry at `last_index`.
    pub fn note_snapshot(&self, follower: u64, last_index: u64) {
        let mut logs = self.lock();
        let log = logs.entry(follower).or_default();
        log.snapshot_index = log.snapshot_index.max(last_index);
    }

    /// Returns an entry that this follower has acknowledged and then lost, if one is known.
    pub fn lost_entry(&self, follower: u64) -> Option<LogId> {
        self.lock().get(&follower)?.lost
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, FollowerLog>> {
        self.by_node_id.lock().unwrap_or_else(poisoned)
    }
}

impl FollowerLog {
    /// Whether a follower with an intact disk certainly has this entry of the leader's log.
    fn must_hold(&self, baseline: Baseline, entry: &LogId) -> bool {
        let Some(acknowledged) = baseline.acknowledged else { return false };
        let may_be_replaced_by_snapshot = acknowledged.index < self.snapshot_index;
        entry.index <= acknowledged.index && !may_be_replaced_by_snapshot
    }
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::log_id;

    use super::*;

    const FOLLOWER: u64 = 2;
    const LEADER: LeaderId = LeaderId { term: 3, node_id: 1 };

    fn acknowledge(logs: &FollowerLogs, index: u64) {
        let response = Ok(Some(log_id(3, 1, index)));
        logs.observe(logs.baseline(FOLLOWER, LEADER), &response).expect("an acknowledgement proves no loss");
    }

    fn conflict(index: u64) -> AppendResult<TypeConfig> {
        Err(AppendError::Conflict { log_id: log_id(3, 1, index), hint: None })
    }

    #[test]
    fn a_conflict_at_an_acknowledged_entry_proves_its_loss() {
        let logs = FollowerLogs::default();
        acknowledge(&logs, 9);
        assert_eq!(logs.observe(logs.baseline(FOLLOWER, LEADER), &conflict(10)), Ok(()), "10 wasn't acknowledged");
        assert_eq!(logs.lost_entry(FOLLOWER), None);
        assert!(logs.observe(logs.baseline(FOLLOWER, LEADER), &conflict(9)).is_err());
        assert_eq!(logs.lost_entry(FOLLOWER), Some(log_id(3, 1, 9)));
    }

    #[test]
    fn a_delayed_conflict_from_before_the_acknowledgement_proves_nothing() {
        let logs = FollowerLogs::default();
        let earlier = logs.baseline(FOLLOWER, LEADER);
        acknowledge(&logs, 9);
        assert_eq!(logs.observe(earlier, &conflict(5)), Ok(()));
    }

    #[test]
    fn an_acknowledgement_to_an_earlier_leader_proves_nothing() {
        let logs = FollowerLogs::default();
        acknowledge(&logs, 9);
        let elected_again = LeaderId { term: 5, ..LEADER };
        assert_eq!(logs.observe(logs.baseline(FOLLOWER, elected_again), &conflict(9)), Ok(()));
    }

    #[test]
    fn entries_that_a_snapshot_replaces_may_be_missing() {
        let logs = FollowerLogs::default();
        acknowledge(&logs, 9);
        let before_the_snapshot = logs.baseline(FOLLOWER, LEADER);
        logs.note_snapshot(FOLLOWER, 15);
        assert_eq!(logs.observe(before_the_snapshot, &conflict(9)), Ok(()));
        acknowledge(&logs, 15);
        assert!(logs.observe(logs.baseline(FOLLOWER, LEADER), &conflict(15)).is_err(), "it was installed");
    }
}
