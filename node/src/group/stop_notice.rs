//! Stops this node when it learns that it was removed from the cluster, that it has started on an old copy of its disk
//! (`peers/log_positions.rs`), or that its cluster was *superseded*: replaced by a new cluster in a disaster recovery.
//!
//! A removed node may never see its removal in its own log, because the leader stops sending it entries. When the node
//! next calls a peer, for example to request a vote, the peer refuses and returns the committed membership that
//! excludes the node. The node then exits. It also exits if it applies its own removal.
//!
//! A recovery gives the survivor a new cluster id, so it refuses calls from the old cluster. Once an operator has
//! allowed writes (`pending_recovery.rs`), the refusal names the cluster that was superseded. A running node of the old
//! cluster gets that refusal no later than its next poll of the members (`digests.rs`).
//!
//! A node that is starting polls the members before it takes part in Raft ([`ask_before_start`]). Otherwise two nodes
//! could form a quorum and acknowledge a payment before they learn that they must stop.
//!
//! Invariants
//! * A notice of removal stops this node only if it comes from the same cluster, and cites a committed membership that
//!   is newer than every membership in this node's log. A removal is final, because node ids are never reused.
//! * A notice that the cluster was superseded stops this node only if it comes from a voter or learner in this node's
//!   membership. With TLS, the sender's certificate proves its identity. The notice is accepted even if this node has a
//!   higher Raft term than the sender, because the old cluster may have continued to hold elections.
//!
//! Not here: where the notices come from (`peers/envelope.rs`).

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::future::join_all;
use jangbu_proto::{cluster::v1::StopNotice, entry::NodeInfo, reason};
use jangbu_raft_store::{LogId, Raft, StateReader, type_config::StoredMembership};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tonic::Code;

use crate::{
    error::NodeError,
    peers::{Common, PeerNotice, Peers, convert, digests},
};

/// How often a node checks that it is still in the membership that it has applied. Long enough for the response of a
/// leader that removed itself to reach the operator first.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub struct NoticeHandler {
    pub raft: Raft,
    pub state: StateReader,
    pub peers: Arc<Common>,
    pub notices: mpsc::Receiver<PeerNotice>,
    /// The channel that ends the process with an error.
    pub end: mpsc::UnboundedSender<NodeError>,
    /// Whether this node has already warned that the membership records another address for it.
    pub moved: bool,
}

impl NoticeHandler {
    /// Runs until this node must stop.
    pub async fn run(mut self) {
        let mut ticks = interval(CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let cause = tokio::select! {
                biased;
                notice = self.notices.recv() => match notice {
                    Some(notice) => {
                        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
                        cause_to_stop(&self.peers, &notice, &membership)
                    }
                    None => return,
                },
                _ = ticks.tick() => {
                    self.check_address();
                    self.removal_in_own_log()
                }
            };
            if let Some(cause) = cause {
                fence_if_rolled_back(&self.state, &cause);
                // Without a receiver the process is ending anyway.
                let _ = self.end.send(cause);
                return;
            }
        }
    }

    fn removal_in_own_log(&self) -> Option<NodeError> {
        let node = self.peers.identity.node_id;
        self.state.removed(node).map(|_| NodeError::Removed { node, how: "found in its own log".into() })
    }

    /// Warns once if this node's address differs from the one that the membership records for it.
    fn check_address(&mut self) {
        let metrics = self.raft.server_metrics();
        let known =
            metrics.borrow_watched().membership_config.membership().get_node(&self.peers.identity.node_id).cloned();
        let now = &self.peers.identity.info.peer_address;
        let moved = known.as_ref().is_some_and(|known| known.peer_address != *now);
        if moved && !self.moved {
            let known = known.map(|known| known.peer_address);
            tracing::warn!(
                known,
                now,
                "the membership has a different address for this node; run: jangbu member update {now}"
            );
        }
        self.moved = moved;
    }
}

/// Asks the other voters and learners whether this node must stop, and fails if one of them says so. Blocks until all
/// of them have responded, but at most for one election timeout.
///
/// `notices` must receive the notices of `peers`.
pub async fn ask_before_start(
    peers: &Peers,
    mut notices: mpsc::Receiver<PeerNotice>,
    membership: &StoredMembership,
) -> Result<(), NodeError> {
    let timings = &peers.common.timings;
    // A member is asked again after a failure, because the network may still be coming up.
    let ask = async |(id, node): (u64, NodeInfo)| {
        while !responds(peers, id, &node).await {
            sleep(timings.heartbeat).await;
        }
    };
    let all_responded = join_all(digests::polled_members(peers, membership).into_iter().map(ask));
    let mut asking = pin!(timeout(timings.election_max, all_responded));
    let mut is_asking = true;
    loop {
        // The last response may bring a notice, so the queue is emptied before this function returns.
        tokio::select! {
            biased;
            Some(received) = notices.recv() => {
                if let Some(cause) = cause_to_stop(&peers.common, &received, membership) {
                    return Err(cause);
                }
            }
            _ = &mut asking, if is_asking => {
                is_asking = false;
                notices.close();
            }
            else => return Ok(()),
        }
    }
}

/// Polls a member, and returns whether it has responded. A refusal is a response, and any notice in it is passed on.
async fn responds(peers: &Peers, id: u64, node: &NodeInfo) -> bool {
    match digests::call(peers, id, node, false).await {
        Some(Ok(_)) => true,
        Some(Err(status)) => {
            status.code() == Code::PermissionDenied || reason::details(&status).reason == reason::NOT_READY
        }
        None => false,
    }
}

/// Keeps this node from ever starting again if a rollback of its disk is the cause of its stop. Blocks on the disk.
pub fn fence_if_rolled_back(state: &StateReader, cause: &NodeError) {
    if let NodeError::RolledBack(reason) = cause {
        state.fence(reason.clone());
    }
}

/// Returns the error with which this node stops, if a notice proves that it must.
fn cause_to_stop(peers: &Common, received: &PeerNotice, membership: &StoredMembership) -> Option<NodeError> {
    let PeerNotice { by, notice } = received;
    let cluster_id = peers.identity.cluster_id();
    if proves_removal(notice, cluster_id, membership.log_id().as_ref()) {
        return Some(NodeError::Removed { node: peers.identity.node_id, how: format!("reported by node {by}") });
    }
    if membership.voter_ids().any(|voter| voter == *by)
        && let Some(reason) = peers.log_positions.rollback(*by, notice.log_position)
    {
        return Some(NodeError::RolledBack(reason));
    }
    supersession(received, cluster_id, membership)
}

/// Returns the error with which this node stops, if a notice proves that its cluster was superseded.
fn supersession(
    received: &PeerNotice,
    cluster_id: Option<[u8; 16]>,
    membership: &StoredMembership,
) -> Option<NodeError> {
    let PeerNotice { by, notice } = received;
    let cluster_id = cluster_id?;
    let sender = membership.membership().get_node(by)?;
    let names_this_cluster = notice.predecessor_cluster_ids.iter().any(|id| id[..] == cluster_id);
    if sender.read_replica || !names_this_cluster {
        return None;
    }
    let successor = notice.cluster_id[..].try_into().ok()?;
    Some(NodeError::Superseded { reported_by: *by, successor })
}

/// Returns whether a peer's notice proves that this node was removed. `own` is the log id of the newest membership in
/// this node's log.
fn proves_removal(notice: &StopNotice, cluster_id: Option<[u8; 16]>, own: Option<&LogId>) -> bool {
    let Some(agreed) = notice.removed_by.map(convert::log_id_from_wire) else { return false };
    cluster_id.is_some_and(|id| id[..] == notice.cluster_id[..]) && own.is_none_or(|own| *own < agreed)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use jangbu_raft_store::log_id;

    use super::*;

    fn removal(cluster: u8, term: u64, index: u64) -> StopNotice {
        let removed_by = Some(convert::log_id_to_wire(&log_id(term, 1, index)));
        StopNotice { cluster_id: vec![cluster; 16].into(), removed_by, ..StopNotice::default() }
    }

    #[test]
    fn a_later_membership_of_the_same_cluster_is_accepted() {
        let proves = |own: Option<LogId>| proves_removal(&removal(7, 2, 40), Some([7; 16]), own.as_ref());
        assert!(proves(Some(log_id(2, 1, 39))));
        assert!(proves(None), "it was removed before it heard of anything");
        let never_agreed_on = log_id(1, 3, 90);
        assert!(proves(Some(never_agreed_on)), "a later term counts for more");
    }

    #[test]
    fn an_earlier_or_foreign_membership_is_ignored() {
        let proves = |own: LogId| proves_removal(&removal(7, 2, 40), Some([7; 16]), Some(&own));
        assert!(!proves(log_id(2, 1, 40)), "it has that one itself");
        assert!(!proves(log_id(2, 1, 41)), "the peer is behind");
        assert!(!proves(log_id(3, 1, 20)), "the peer is behind");
        assert!(!proves_removal(&removal(8, 2, 40), Some([7; 16]), None));
        assert!(!proves_removal(&removal(7, 2, 40), None, None), "this node is in no cluster");
        assert!(!proves_removal(&StopNotice { removed_by: None, ..removal(7, 2, 40) }, Some([7; 16]), None));
    }

    #[test]
    fn only_a_voter_or_a_learner_that_names_this_cluster_supersedes_it() {
        let read_replica = NodeInfo { read_replica: true, ..NodeInfo::default() };
        let nodes = BTreeMap::from([(1, NodeInfo::default()), (2, NodeInfo::default()), (3, read_replica)]);
        let membership = openraft::Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
        let membership = StoredMembership::new(Some(log_id(9, 1, 900)), membership);
        let is_believed = |by: u64, predecessor: u8| {
            let notice =
                StopNotice { predecessor_cluster_ids: vec![vec![predecessor; 16].into()], ..removal(8, 2, 40) };
            supersession(&PeerNotice { by, notice }, Some([7; 16]), &membership).is_some()
        };
        assert!(is_believed(1, 7) && is_believed(2, 7));
        assert!(!is_believed(1, 6), "it has superseded another cluster");
        assert!(!is_believed(3, 7), "node 3 is a read replica");
        assert!(!is_believed(4, 7), "node 4 isn't a member");
    }
}
