//! Asks a member for its digests. The reply also carries that member's clock, disk space, log position and membership.
//!
//! Not here: the periodic poll, and the comparison of the digests (`integrity/digests.rs`).

use std::time::Duration;

use jangbu_proto::{
    cluster::v1::{DigestsReply, DigestsRequest},
    entry::NodeInfo,
};
use jangbu_raft_store::{DigestHistory, type_config::StoredMembership};
use tokio::time::timeout;
use tonic::{Response, Status};

use super::{Peers, Purpose, envelope};

const ASK_LIMIT: Duration = Duration::from_secs(2);

/// Returns the other voters and learners. Read replicas aren't trusted, so they are never asked.
pub fn polled_members(peers: &Peers, membership: &StoredMembership) -> Vec<(u64, NodeInfo)> {
    let others = membership.nodes().filter(|(id, _)| **id != peers.common.identity.node_id);
    others.filter(|(_, node)| !node.read_replica).map(|(id, node)| (*id, node.clone())).collect()
}

/// Asks a peer for all the digests that it has kept. Returns `None` unless the peer responds in time.
pub async fn ask_for_history(peers: &Peers, id: u64, node: &NodeInfo) -> Option<DigestHistory> {
    digests_of(ask(peers, id, node, true).await?)
}

/// Asks a peer for its digests. Returns `None` unless the peer responds in time.
pub async fn ask(peers: &Peers, id: u64, node: &NodeInfo, with_history: bool) -> Option<DigestsReply> {
    call(peers, id, node, with_history).await?.ok()
}

/// Calls `Digests`, and returns the reply or the error. Returns `None` if neither arrives in time.
pub async fn call(peers: &Peers, id: u64, node: &NodeInfo, with_history: bool) -> Option<Result<DigestsReply, Status>> {
    let link = peers.link(id, node, Purpose::Control);
    // A peer that is starting reads only the header (`api/starting.rs`).
    let request =
        envelope::in_header(&link.envelope(), DigestsRequest { envelope: Some(link.envelope()), with_history });
    let reply = timeout(ASK_LIMIT, link.client().ok()?.digests(request)).await.ok()?;
    match &reply {
        // A starting node asks before it votes or serves, so it never acts on a jump that its peers are ignoring.
        Ok(reply) => reply.get_ref().time_reference.iter().for_each(|reference| peers.common.clock.adopt(reference)),
        // Learners send no other requests: a refusal here is how a removed one learns of its removal.
        Err(status) => link.note_refusal(status),
    }
    Some(reply.map(Response::into_inner))
}

/// Returns the digests of a reply by log index, or `None` if one of them has the wrong length.
pub fn digests_of(reply: DigestsReply) -> Option<DigestHistory> {
    reply.digests.into_iter().map(|at| Some((at.log_index, at.digest[..].try_into().ok()?))).collect()
}
