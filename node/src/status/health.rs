//! Derives this node's readiness, problems and fitness from its snapshot.
//!
//! A node is *live* while its process runs, and *ready* when it can serve a linearizable read: it is in a cluster,
//! knows a leader, and a quorum has confirmed that leader within [`STALENESS_MAX`]. A node that isn't ready still
//! serves stale local reads.
//!
//! Whether writes succeed is a separate check ([`LocalStatus::payments_fail_because`]). Log replication can stall while
//! heartbeats succeed, and the node must then stay ready, so that balances can still be read.
//!
//! Not here: `/readyz`, which also performs a read (`monitoring.rs`).

use std::time::Duration;

use jangbu_proto::cluster::v1::{Fitness, Problem, ProblemKind};
use openraft::ServerState;

use super::{local::LocalStatus, quorum};

/// How stale the state of a ready node may be: a few missed rounds, as after an election.
pub const STALENESS_MAX: Duration = Duration::from_secs(2);

/// One condition of readiness.
pub struct Requirement {
    pub name: &'static str,
    /// Returns why the node doesn't meet the requirement.
    pub fails_because: fn(&LocalStatus) -> Option<String>,
    /// Whether a failure rules out every read. A missing leader doesn't: stale reads need no leader, and a linearizable
    /// read can wait for one.
    pub is_needed_for_any_read: bool,
}

pub const REQUIREMENTS: &[Requirement] = &[
    Requirement {
        name: "running",
        fails_because: |status| status.is_draining.then(|| "it is draining".into()),
        is_needed_for_any_read: true,
    },
    Requirement {
        name: "cluster",
        fails_because: |status| match (status.is_in_cluster, status.storage.has_state) {
            (false, _) => Some("it is not in a cluster yet".into()),
            (true, false) => Some("it hasn't received the cluster's state yet".into()),
            (true, true) => None,
        },
        is_needed_for_any_read: true,
    },
    Requirement {
        name: "raft",
        fails_because: |status| Some(format!("its Raft core has stopped: {}", status.raft.stopped_because.as_ref()?)),
        is_needed_for_any_read: true,
    },
    Requirement {
        name: "leader",
        fails_because: |status| status.raft.leader_id.is_none().then(|| "no leader is known".into()),
        is_needed_for_any_read: false,
    },
];

impl LocalStatus {
    /// Returns why this node isn't ready, or `None` if it was ready at the last response of a quorum.
    pub fn not_ready_because(&self) -> Option<String> {
        if let Some(reason) = REQUIREMENTS.iter().find_map(|requirement| (requirement.fails_because)(self)) {
            return Some(reason);
        }
        match self.staleness {
            None => Some("it hasn't caught up since it started".into()),
            Some(staleness) if staleness > STALENESS_MAX => {
                let cause = self.stale_because().map(|cause| format!(": {cause}")).unwrap_or_default();
                Some(format!("its state is up to {staleness:.1?} old{cause}"))
            }
            Some(_) => None,
        }
    }

    /// Returns why this node can't answer even reads that need no quorum, or `None` if it can.
    pub fn stale_reads_fail_because(&self) -> Option<String> {
        // A read replica serves no reads until it has caught up.
        if self.is_read_replica && self.staleness.is_none() {
            return self.not_ready_because();
        }
        let mut needed = REQUIREMENTS.iter().filter(|requirement| requirement.is_needed_for_any_read);
        needed.find_map(|requirement| (requirement.fails_because)(self))
    }

    /// Returns why payments through this node fail, or `None` if they got through at the last response of a quorum.
    pub fn payments_fail_because(&self) -> Option<String> {
        if let Some(reason) = self.not_ready_because() {
            return Some(reason);
        }
        if self.is_leader() {
            return self.writes_fail_because();
        }
        self.leader_fault.clone().or_else(|| self.forwarding_fails_because())
    }

    /// Returns why this leader completes no writes although a quorum follows it, or `None` if it completes them.
    pub fn writes_fail_because(&self) -> Option<String> {
        let Self { id, delays, .. } = self;
        if !self.has_log_time {
            return Some(format!("the leader, node {id}, has an incorrect clock"));
        }
        if delays.apply_lag > self.timings.takeover_max() {
            return Some(format!("the leader, node {id}, is {:.1?} behind in applying entries", delays.apply_lag));
        }
        if delays.commits_stalled <= self.timings.takeover_max() {
            return None;
        }

        let mut reason = format!("commits have stalled for {:.1?}", delays.commits_stalled);
        let is_lagging = |id: &u64| self.responds(*id) && self.synced_index_of(*id) < self.raft.applicable_index;
        let lagging_voters = list_nodes(self.raft.followers.keys().copied().filter(is_lagging));
        if !lagging_voters.is_empty() {
            reason += &format!("; the leader is still replicating entries to {lagging_voters}");
        }
        Some(reason)
    }

    /// Returns why this node's state is stale, if the node can tell.
    fn stale_because(&self) -> Option<String> {
        if self.delays.apply_lag > STALENESS_MAX / 2 {
            Some(format!("it is {:.1?} behind in applying entries", self.delays.apply_lag))
        } else if self.policy.is_silent {
            Some("it is the leader, but can't commit, and is waiting for another node to be elected".into())
        } else if self.is_leader() && !quorum::is_quorum(&self.raft.configurations, |id| self.responds(id)) {
            let unreachable = list_nodes(self.unreachable_voters());
            Some(format!("it is the leader but has no quorum, because it can't reach {unreachable}"))
        } else {
            self.forwarding_fails_because()
        }
    }

    fn forwarding_fails_because(&self) -> Option<String> {
        let leader = self.raft.leader_id.filter(|_| !self.reaches_leader)?;
        Some(format!("its requests to the leader, node {leader}, are failing"))
    }

    /// Returns whether the log can't acknowledge entries, because a sync has stalled or its files are missing.
    pub fn is_disk_stalled(&self) -> bool {
        self.storage.unsynced_for > self.timings.disk_hang() || self.storage.lost_files.is_some()
    }

    /// Returns whether this node counts towards a quorum: it votes, keeps up with a leader, and its disk responds.
    pub fn is_healthy_voter(&self) -> bool {
        let is_fresh = self.staleness.is_some_and(|staleness| staleness <= STALENESS_MAX);
        self.is_voter() && is_fresh && !self.is_disk_stalled()
    }

    /// Returns how well this node would do as the next leader.
    pub fn fitness(&self) -> Fitness {
        let is_applying_stalled = self.delays.apply_lag > self.timings.disk_hang();
        if self.is_clock_wrong || self.is_disk_stalled() || is_applying_stalled {
            Fitness::Unfit
        } else if self.storage.damage.is_some() {
            Fitness::Damaged
        } else if self.is_draining {
            Fitness::Draining
        } else if self.policy.is_suspect {
            Fitness::Suspect
        } else if self.avoids_leadership {
            Fitness::LastChoice
        } else {
            Fitness::Fit
        }
    }

    /// Returns the conditions that will make this node fail unless an operator fixes them.
    pub fn problems(&self) -> Vec<Problem> {
        let storage = &self.storage;
        let mut problems = Vec::new();
        let mut report = |kind: ProblemKind, detail: String| problems.push(Problem { kind: kind.into(), detail });

        if let Some(reason) = &storage.lost_files {
            let advice = "don't restart it, because its open files may be the only copy";
            let detail = format!("its files are missing, so it acknowledges nothing ({reason}); {advice}");
            report(ProblemKind::FilesMissing, detail);
        }
        if let Some(path) = &storage.lost_segment {
            let advice = "don't restart the node until a snapshot has replaced its log";
            report(ProblemKind::LogSegmentLost, format!("{} was truncated or lost; {advice}", path.display()));
        }
        if let Some(path) = &storage.copied_back {
            let advice = "exclude the data directory from clean-up jobs";
            let detail = format!("{} was deleted or replaced, and was copied back; {advice}", path.display());
            report(ProblemKind::FileCopiedBack, detail);
        }
        if self.is_disk_stalled() {
            report(ProblemKind::DiskStalled, format!("its disk has stalled for {:.1?}", storage.unsynced_for));
        }
        let election_sync = self.policy.election_sync_max;
        if election_sync > self.timings.election_min / 2 && self.not_ready_because().is_some() {
            let detail = format!("its disk took at least {election_sync:.0?} to sync, which slows the election");
            report(ProblemKind::DiskSlowsElection, detail);
        }
        if self.is_clock_wrong {
            report(ProblemKind::ClockWrong, "its clock is out of sync with a majority of the nodes".into());
        }
        if storage.is_low_on_space {
            report(ProblemKind::DiskAlmostFull, "its disk is almost full".into());
        }
        if let Some(damage) = &storage.damage {
            report(ProblemKind::StateDamaged, format!("its state is damaged, and it is attempting a repair: {damage}"));
        }
        if storage.is_unconfirmed_copy {
            let detail = "its state is an unconfirmed copy of a peer's state, so its digest isn't an independent check";
            report(ProblemKind::StateUnconfirmed, detail.into());
        }
        problems.extend_from_slice(&self.credential_problems);
        problems
    }

    /// Returns the name of this node's Raft role, as operators see it.
    pub fn role(&self) -> &'static str {
        if self.raft.stopped_because.is_some() {
            return "Stopped";
        }
        if self.raft.configurations.is_empty() {
            return "Uninitialized";
        }
        match self.raft.state {
            ServerState::Leader => "Leader",
            ServerState::Follower => "Follower",
            ServerState::Learner => "Learner",
            ServerState::Candidate => "Candidate",
            ServerState::Shutdown => "Stopped",
        }
    }
}

/// Formats node ids as in "node 1, node 3".
pub fn list_nodes(ids: impl IntoIterator<Item = u64>) -> String {
    let names: Vec<String> = ids.into_iter().map(|id| format!("node {id}")).collect();
    names.join(", ")
}
