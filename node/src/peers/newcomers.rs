//! Decides whether to accept calls from an unknown node, which may have joined the cluster while this node was offline.
//!
//! Such a new member may be the leader by now, and then only its calls can bring this node up to date. But a valid
//! certificate doesn't prove membership. This node therefore refuses an unknown caller at first, and asks the known
//! voters for their newest membership:
//!
//! * If a quorum reports the same membership as this node, a newer one can't have been committed. This node keeps
//!   refusing unknown callers.
//! * Otherwise, this node may have missed a membership change. It accepts the caller's retries, but only for Raft RPCs.
//!
//! Invariants
//! * If a quorum confirms that this node's membership is the newest, this node refuses all unknown callers.
//! * Calls never wait for the voters' responses, and callers can't trigger more than one poll per `PAUSE`.
//!
//! Not here: which calls count as Raft RPCs, and the handling of removed nodes (`envelope.rs`).

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use jangbu_proto::{cluster::v1::DigestsRequest, entry::NodeInfo};
use jangbu_raft_store::{LogId, Raft, panics::poisoned, type_config::StoredMembership};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::{Peers, Purpose, convert};
use crate::status::quorum;

/// How long a voter may take to respond before it counts as unreachable. It is long enough for a busy machine.
const ASK_LIMIT: Duration = Duration::from_secs(2);

/// The pause between two rounds of asking the voters.
const PAUSE: Duration = Duration::from_millis(100);

/// How long a round lets unknown callers in. It is longer than a candidate waits between two requests for a vote.
const DOUBT_LIMIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Newcomers {
    called: Notify,
    /// The membership that no quorum confirmed in the last round, and when that round ended.
    doubted: Mutex<Option<(LogId, Instant)>>,
}

impl Newcomers {
    /// Returns whether the last round left it possible that `membership` lacks members. Starts another round.
    pub fn are_possible(&self, membership: &StoredMembership) -> bool {
        self.called.notify_one();
        let doubted = *self.doubted.lock().unwrap_or_else(poisoned);
        doubted.is_some_and(|(id, at)| Some(id) == *membership.log_id() && at.elapsed() < DOUBT_LIMIT)
    }

    /// Asks the voters whenever an unknown node has called.
    pub async fn run(self: Arc<Self>, raft: Raft, peers: Arc<Peers>) {
        loop {
            self.called.notified().await;
            let membership = raft.server_metrics().borrow_watched().membership_config.clone();
            let doubted = if is_current(&membership, &peers).await { None } else { *membership.log_id() };
            *self.doubted.lock().unwrap_or_else(poisoned) = doubted.map(|id| (id, Instant::now()));
            sleep(PAUSE).await;
        }
    }
}

/// Returns whether a quorum of the voters confirms `membership` as their newest. Blocks on them until that is decided.
async fn is_current(membership: &StoredMembership, peers: &Peers) -> bool {
    let mut agreeing = BTreeSet::new();
    let mut answers = FuturesUnordered::new();
    // These voters have agreed, or may still agree.
    let mut possible: BTreeSet<u64> = membership.voter_ids().collect();
    for (&id, node) in membership.nodes().filter(|(id, _)| possible.contains(id)) {
        if id == peers.common.identity.node_id {
            agreeing.insert(id);
        } else {
            answers.push(ask_membership_log_id(peers, id, node).map(move |theirs| (id, theirs)).boxed());
        }
    }
    let is_quorum = |nodes: &BTreeSet<u64>| quorum::is_quorum(membership.get_joint_config(), |id| nodes.contains(&id));
    while is_quorum(&possible) && !is_quorum(&agreeing) {
        let Some((id, theirs)) = answers.next().await else { break };
        if theirs == *membership.log_id() {
            agreeing.insert(id);
        } else {
            possible.remove(&id);
        }
    }
    is_quorum(&agreeing)
}

/// Asks a peer for the log id of its newest membership. Returns `None` if the peer has none, or doesn't respond.
async fn ask_membership_log_id(peers: &Peers, id: u64, node: &NodeInfo) -> Option<LogId> {
    let link = peers.link(id, node, Purpose::Control);
    let request = DigestsRequest { envelope: Some(link.envelope()), with_history: false };
    let mut client = link.client().ok()?;
    let Ok(Ok(reply)) = timeout(ASK_LIMIT, client.digests(request)).await else { return None };
    reply.into_inner().membership.map(convert::log_id_from_wire)
}
