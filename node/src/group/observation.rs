//! Takes the snapshot of this node's status (`status/local.rs`) from Raft, the store and the process.
//!
//! Invariants
//! * Taking a snapshot waits for neither a disk nor a peer, so a node with a stalled disk can still report that.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use jangbu_raft_store::{LogId, panics::poisoned};
use openraft::{Instant as _, async_runtime::WatchReceiver as _};
use tokio::time::{Instant, sleep};

use super::{Group, membership::last_contact_age};
use crate::{
    auth::tls,
    process::Process,
    status::{
        changes::ChangeLog,
        delays::DelayTracker,
        local::{Follower, LocalStatus, PolicyStatus, RaftStatus, StorageStatus},
    },
};

/// How long a node reports that it has copied a deleted file back, so that periodic health checks see the problem.
const COPIED_BACK_PROBLEM_FOR: Duration = Duration::from_hours(1);

/// What is kept from one snapshot to the next.
#[derive(Default)]
pub(super) struct History {
    delays: DelayTracker,
    policy: PolicyStatus,
    latest: Option<Arc<LocalStatus>>,
}

impl Group {
    /// Takes a new snapshot.
    pub fn status(&self) -> Arc<LocalStatus> {
        let Process { config, environment, identity, peers, metrics, clock_skew, draining, .. } = &*self.process;
        let mut history = self.history();
        let raft = self.raft_status();
        let status = Arc::new(LocalStatus {
            id: config.node_id,
            timings: peers.common.timings.clone(),
            avoids_leadership: config.avoid_leadership,
            is_read_replica: identity.info.read_replica,
            is_in_cluster: identity.cluster_id().is_some(),
            is_draining: *draining.borrow(),
            is_clock_wrong: clock_skew.is_wrong(),
            has_log_time: clock_skew.timestamp().is_some(),
            staleness: self.reader.staleness(),
            reaches_leader: raft.leader_id.is_none_or(|leader| peers.reaches_leader(leader)),
            leader_fault: self.reader.leader_fault(),
            credential_problems: tls::problems(self.process.tls.as_ref(), metrics, &*environment.clock),
            storage: self.storage_status(),
            delays: history.delays.observe(Instant::now(), &raft),
            policy: history.policy,
            raft,
        });
        history.latest = Some(status.clone());
        status
    }

    /// Returns the latest snapshot, for callers that run too often to take one. The leadership task takes a snapshot
    /// at least once in each heartbeat.
    pub fn recent_status(&self) -> Arc<LocalStatus> {
        let latest = self.history().latest.clone();
        latest.unwrap_or_else(|| self.status())
    }

    /// Sets what later snapshots say about the leadership policy.
    pub fn publish_policy(&self, policy: PolicyStatus) {
        self.history().policy = policy;
    }

    /// Logs partial failures when they begin and when they end. Never returns.
    pub async fn log_changes(self: Arc<Self>) {
        let mut log = ChangeLog::default();
        loop {
            let status = self.recent_status();
            log.observe(&status);
            sleep(status.timings.election_max).await;
        }
    }

    fn raft_status(&self) -> RaftStatus {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        // A borrow would block the Raft core.
        let metrics = self.raft.metrics().borrow_watched().clone();
        let mut status = RaftStatus {
            state: metrics.state,
            stopped_because: metrics.running_state.as_ref().err().map(ToString::to_string),
            term: metrics.current_term,
            vote: self.log_stats.vote(),
            leader_id: metrics.current_leader,
            configurations: metrics.membership_config.get_joint_config().clone(),
            last_index: metrics.last_log_index.unwrap_or(0),
            committed_index: index(metrics.cluster_committed),
            applicable_index: index(metrics.local_committed),
            applied_index: self.applied.get(),
            quorum_contact_age: metrics.last_quorum_acked.map(|at| at.elapsed()),
            ..RaftStatus::default()
        };

        let Some(replication) = &metrics.replication else { return status };
        for id in metrics.membership_config.voter_ids().filter(|id| *id != metrics.id) {
            let follower = Follower {
                synced_index: index(replication.get(&id).copied().flatten()),
                contact_age: last_contact_age(&metrics, id),
                transfer_time: self.process.peers.transfer_time(id),
            };
            status.followers.insert(id, follower);
        }
        status
    }

    fn storage_status(&self) -> StorageStatus {
        let log = &self.log_stats;
        let own_disk = self.members.reports().disks.get(&self.process.config.node_id).copied();
        StorageStatus {
            synced_index: log.last_durable_index().max(log.purged_index()).unwrap_or(0),
            log_position: log.position(),
            unsynced_for: log.unsynced_for(),
            sync_time: log.recent_sync_time(),
            lost_files: log.lost_files(),
            lost_segment: log.lost_segment(),
            copied_back: log.file_copied_back_within(COPIED_BACK_PROBLEM_FOR),
            is_low_on_space: own_disk.is_some_and(|disk| disk.is_low),
            has_state: self.state.has_state(),
            damage: self.state.damage().borrow().clone(),
            is_unconfirmed_copy: self.repair.is_unconfirmed_copy(),
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(poisoned)
    }
}
