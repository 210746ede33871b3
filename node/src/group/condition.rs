//! Reports whether this node is healthy enough to be the leader (its *condition*), and fetches the same report from
//! other voters.
//!
//! A leader uses these reports to decide whether it should step down (`leader_check.rs`), and which voter should
//! succeed it (`membership/successor.rs`). Health reports use the same facts to name the cause of an outage.
//!
//! Invariants
//! * Safety never depends on a report. A wrong report can only cause or prevent a transfer of the leadership.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, future::ready, stream::FuturesUnordered};
use jangbu_proto::cluster::v1::{ConditionReply, ConditionRequest, Fitness};
use jangbu_raft_store::{LogStats, panics::poisoned, type_config::StoredMembership};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::{
    peers::{Peers, Purpose},
    process::Process,
};

/// How long a node is a poor successor after it has stepped down. Some faults show only while a node leads, so two
/// such nodes would otherwise pass the leadership back and forth.
const SUSPECT_FOR: Duration = Duration::from_secs(30);

/// The condition of this node.
pub struct Condition {
    process: Arc<Process>,
    log: LogStats,
    damage: watch::Receiver<Option<String>>,
    findings: Mutex<Findings>,
}

/// What the group's background tasks have last observed.
#[derive(Default)]
pub struct Findings {
    /// How long entries have waited without any being committed.
    pub commits_stalled: Duration,
    /// How long a committed entry has waited to be applied here.
    pub apply_lag: Duration,
    /// The voters that don't respond to this leader.
    pub unreachable_voters: Vec<u64>,
    /// The voters that respond to this leader, but are missing committed entries.
    pub lagging_voters: Vec<u64>,
    /// The voters that have told this leader that they are receiving or installing a snapshot.
    pub restoring_voters: Vec<u64>,
    /// The voters that responded in this leader's last round of checks.
    pub voters: BTreeMap<u64, VoterFitness>,
    /// Whether this node leads, and commits have stalled until a voter has caught up.
    pub is_restoring_quorum: bool,
    /// The longest sync of the log during the current election.
    pub election_sync_max: Duration,
    /// When this node last began to transfer the leadership because it wasn't fit to lead.
    pub stepped_down_at: Option<Instant>,
}

/// The fitness that a voter reports to this leader.
#[derive(Clone, Copy)]
pub struct VoterFitness {
    pub fitness: Fitness,
    /// The time since which the voter has reported this fitness in every round.
    pub since: Instant,
}

impl Condition {
    pub fn new(process: Arc<Process>, log: LogStats, damage: watch::Receiver<Option<String>>) -> Self {
        Self { process, log, damage, findings: Mutex::default() }
    }

    pub fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(poisoned)
    }

    /// Returns how well this node would do as the next leader.
    pub fn fitness(&self) -> Fitness {
        let storage_lag = self.log.unsynced_for().max(self.findings().apply_lag);
        if self.process.clock_skew.is_wrong() || storage_lag > self.process.peers.common.timings.disk_hang() {
            Fitness::Unfit
        } else if self.damage.borrow().is_some() {
            Fitness::Damaged
        } else if *self.process.draining.borrow() {
            Fitness::Draining
        } else if self.has_stepped_down_within(SUSPECT_FOR) {
            Fitness::Suspect
        } else if self.process.config.avoid_leadership {
            Fitness::LastChoice
        } else {
            Fitness::Fit
        }
    }

    pub fn has_stepped_down_within(&self, period: Duration) -> bool {
        self.findings().stepped_down_at.is_some_and(|at| at.elapsed() < period)
    }

    /// Returns why this leader completes no writes although a quorum follows it, or `None` if it completes them.
    pub fn writes_fail_because(&self) -> Option<String> {
        let this_node = self.process.config.node_id;
        if self.process.clock_skew.timestamp().is_none() {
            return Some(format!("the leader, node {this_node}, has an incorrect clock"));
        }

        let limit = self.process.peers.common.timings.takeover_max();
        let Findings { commits_stalled, apply_lag, lagging_voters, .. } = &*self.findings();
        if *apply_lag > limit {
            return Some(format!("the leader, node {this_node}, is {apply_lag:.1?} behind in applying entries"));
        }
        if *commits_stalled <= limit {
            return None;
        }
        let mut reason = format!("commits have stalled for {commits_stalled:.1?}");
        if !lagging_voters.is_empty() {
            reason += &format!("; the leader is still replicating entries to {}", list_nodes(lagging_voters));
        }
        Some(reason)
    }
}

/// Formats node ids as in "node 1, node 3".
pub fn list_nodes(ids: &[u64]) -> String {
    let names: Vec<String> = ids.iter().map(|id| format!("node {id}")).collect();
    names.join(", ")
}

/// Returns whether `ids` include a majority of the voters. During a change, that applies to the old and the new voters.
pub fn is_quorum(membership: &StoredMembership, ids: &BTreeSet<u64>) -> bool {
    let is_majority = |voters: &BTreeSet<u64>| voters.intersection(ids).count() > voters.len() / 2;
    membership.get_joint_config().iter().all(is_majority)
}

/// Returns whether this node can call enough voters to be elected. Blocks on them.
pub async fn reaches_quorum(peers: &Peers, membership: &StoredMembership) -> bool {
    let mut responses = ask_voters(peers, membership, peers.common.timings.read_index_max());
    let mut reached = BTreeSet::from([peers.common.identity.node_id]);
    while !is_quorum(membership, &reached) {
        let Some((id, _)) = responses.next().await else { return false };
        reached.insert(id);
    }
    true
}

/// Asks all other voters for their conditions, and yields each response that arrives within `limit`.
pub fn ask_voters(
    peers: &Peers,
    membership: &StoredMembership,
    limit: Duration,
) -> impl Stream<Item = (u64, ConditionReply)> + Unpin + use<> {
    ask(peers, membership, limit, ConditionRequest::default())
}

/// Does what [`ask_voters`] does, but yields only the voters that reach a quorum themselves.
pub fn ask_electable_voters(
    peers: &Peers,
    membership: &StoredMembership,
    limit: Duration,
) -> impl Stream<Item = (u64, ConditionReply)> + Unpin + use<> {
    ask(peers, membership, limit, ConditionRequest { requires_quorum: true, ..ConditionRequest::default() })
}

fn ask(
    peers: &Peers,
    membership: &StoredMembership,
    limit: Duration,
    request: ConditionRequest,
) -> impl Stream<Item = (u64, ConditionReply)> + Unpin + use<> {
    let calls = FuturesUnordered::new();
    for id in membership.voter_ids().filter(|id| *id != peers.common.identity.node_id) {
        let node = membership.membership().get_node(&id).expect("a voter is a member");
        let link = peers.link(id, node, Purpose::Control);
        let request = ConditionRequest { envelope: Some(link.envelope()), ..request.clone() };
        calls.push(async move {
            let mut client = link.client().ok()?;
            let reply = timeout(limit, client.condition(request)).await.ok()?.ok()?;
            Some((id, reply.into_inner()))
        });
    }
    calls.filter_map(ready)
}
