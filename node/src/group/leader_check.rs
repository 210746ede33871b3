//! Detects a leader that slows the cluster down, whatever the cause, by comparing it with the other voters.
//!
//! The leader polls the voters for their status (`condition.rs`) once per election timeout. The leader should step down
//! in two cases:
//!
//! * The leader lags persistently: it is behind in more than a third of the polls. The leader is *behind* if it still
//!   hasn't synced or applied an entry that another voter had already applied at an earlier poll.
//! * A majority of the voters can't forward requests to the leader. These failures are ignored while the leader has a
//!   backlog of entries, because a backlog also makes forwarded requests time out.
//!
//! Invariants
//! * The leader never steps down because of a delay that affects all voters, such as one caused by overload, large
//!   entries or equally slow disks.
//!
//! Not here: a leader that can't commit (`watchdog.rs`) or commits slowly (`slow_leader.rs`), the transfer of the
//! leadership (`step_down.rs`).

use std::{collections::BTreeMap, sync::Arc};

use futures_util::StreamExt as _;
use jangbu_proto::cluster::v1::ConditionReply;
use jangbu_raft_store::{LogStats, Raft, type_config::StoredMembership};
use openraft::async_runtime::WatchReceiver as _;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{
    group::{
        applied_index::AppliedIndex,
        condition::{Condition, VoterFitness, ask_voters},
        lag::{Deficit, sync_allowance},
        leadership::Leadership,
    },
    peers::{Peers, link_health::FAILURES_MEMORY},
};

/// In how many consecutive rounds forwarding must fail. After a stall, the voters need a moment to notice its end.
const FAILED_ROUNDS_MIN: u32 = 3;

type Reports = BTreeMap<u64, ConditionReply>;

pub struct LeaderCheck {
    pub raft: Raft,
    pub peers: Arc<Peers>,
    pub log: LogStats,
    pub applied: AppliedIndex,
    pub condition: Arc<Condition>,
    pub leadership: watch::Receiver<Leadership>,
    /// Whether this node leads, and should step down.
    pub should_step_down: watch::Sender<bool>,
}

impl LeaderCheck {
    /// Checks this node in each term in which it leads, until the node stops.
    pub async fn run(self) {
        let mut leadership = self.leadership.clone();
        while leadership.wait_for(Leadership::is_here).await.is_ok() {
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                () = self.check_periodically() => {}
            }
            self.condition.findings().voters.clear();
            self.publish(None);
        }
    }

    async fn check_periodically(&self) {
        let timings = &self.peers.common.timings;
        let mut deficit = Deficit::default();
        let mut failed_rounds = 0;
        let mut excused_until = Instant::now();
        let mut ticks = interval(timings.election_max);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
            let reports: Reports = ask_voters(&self.peers, &membership, timings.read_index_max()).collect().await;
            self.record(&reports);

            let furthest_index = reports.values().map(|report| report.applied_index).max().unwrap_or(0);
            let behind_for =
                deficit.observe(self.synced_and_applied_index(), furthest_index, sync_allowance(&self.log));
            let is_behind = behind_for > timings.disk_hang();

            // A backlog makes forwarded requests time out too, and the voters remember that for a while.
            if self.has_backlog() {
                excused_until = Instant::now() + FAILURES_MEMORY;
            }
            let has_failed = is_forwarding_failing(&membership, &reports) && Instant::now() >= excused_until;
            failed_rounds = if has_failed { failed_rounds + 1 } else { 0 };

            if is_behind {
                self.publish(Some("it is far behind another voter in syncing or applying entries"));
            } else if failed_rounds >= FAILED_ROUNDS_MIN {
                self.publish(Some("a majority of the voters can't forward requests to it"));
            } else {
                self.publish(None);
            }
        }
    }

    fn record(&self, reports: &Reports) {
        let mut findings = self.condition.findings();
        let restoring = reports.iter().filter(|(_, report)| report.is_restoring_snapshot);
        findings.restoring_voters = restoring.map(|(id, _)| *id).collect();

        findings.voters.retain(|id, voter| reports.get(id).is_some_and(|report| report.fitness() == voter.fitness));
        for (id, report) in reports {
            findings.voters.entry(*id).or_insert(VoterFitness { fitness: report.fitness(), since: Instant::now() });
        }
    }

    fn synced_and_applied_index(&self) -> u64 {
        let synced_index = self.log.last_durable_index().max(self.log.purged_index());
        self.applied.get().min(synced_index.unwrap_or(0))
    }

    fn has_backlog(&self) -> bool {
        let findings = self.condition.findings();
        findings.commits_stalled.max(findings.apply_lag) > self.peers.common.timings.takeover_max()
    }

    fn publish(&self, reason: Option<&str>) {
        if *self.should_step_down.borrow() == reason.is_some() {
            return;
        }
        if let Some(reason) = reason {
            tracing::warn!("this leader is stepping down because {reason}");
        }
        self.should_step_down.send_replace(reason.is_some());
    }
}

/// Returns whether a quorum responds to the leader, but no majority can forward requests to it.
fn is_forwarding_failing(membership: &StoredMembership, reports: &Reports) -> bool {
    // The leader counts itself as responding, and as served.
    let voters_count = membership.voter_ids().count();
    let has_quorum = 1 + reports.len() > voters_count / 2;
    let served_count = 1 + reports.values().filter(|report| report.reaches_leader).count();
    has_quorum && served_count <= voters_count / 2
}
