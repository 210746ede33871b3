//! Asks the other voters for their *conditions*: whether they are fit to lead, and how far they have applied the log.
//!
//! Not here: a node's own condition (`status/health.rs`), and the stored replies (`status/members.rs`).

use std::{collections::BTreeSet, time::Duration};

use futures_util::{Stream, StreamExt as _, future::ready, stream::FuturesUnordered};
use jangbu_proto::cluster::v1::{ConditionReply, ConditionRequest};
use jangbu_raft_store::type_config::StoredMembership;
use tokio::time::timeout;

use super::{Peers, Purpose};
use crate::status::quorum::is_quorum;

/// Returns whether this node can call enough voters to be elected. Blocks on them.
pub async fn reaches_quorum(peers: &Peers, membership: &StoredMembership) -> bool {
    let mut responses = ask_voters(peers, membership, peers.common.timings.read_index_max());
    let mut reached = BTreeSet::from([peers.common.identity.node_id]);
    while !is_quorum(membership.get_joint_config(), |id| reached.contains(&id)) {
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
