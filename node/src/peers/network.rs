//! Implements openraft's network: votes, entries, snapshots and leadership transfers to one peer.
//!
//! Invariants
//! * Every call has a deadline, and a stream that makes no progress is dropped together with its connection.
//! * The node accepts a response to a vote request or a heartbeat even after openraft's own timeout has expired,
//!   because that timeout is too short for a peer with a slow disk.
//! * If a peer rejects this node's identity (`envelope.rs`), the peer is reported as `Unreachable`, so that openraft
//!   waits before it retries.
//!
//! Not here: the receiving side (`api/peer.rs`).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, TryFutureExt as _, stream};
use jangbu_proto::{
    cluster::v1::{self as wire, TransferLeaderReply, peer_client::PeerClient, transfer_leader_reply},
    entry::NodeInfo,
};
use jangbu_raft_store::{SnapshotData, TypeConfig, Vote};
use jangbu_transport::Channel;
use openraft::{
    OptionalSend,
    base::{BoxFuture, BoxStream},
    errors::{RPCError, ReplicationClosed, StreamingError},
    network::{
        Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
    },
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use tokio::{sync::Mutex, time::timeout};
use tonic::{Response, Status};

use super::{
    Link, Peers, Purpose, append, convert,
    errors::{network_error, rpc_error, silent},
    heartbeat::Heartbeats,
    snapshot_sender,
};

/// How long to wait before the next attempt to reach a peer.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

pub struct Network {
    pub peers: Arc<Peers>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, node: &NodeInfo) -> PeerNetwork {
        self.network(target, node, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &NodeInfo) -> PeerNetwork {
        self.network(target, node, Purpose::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &NodeInfo) -> PeerNetwork {
        self.network(target, node, Purpose::Snapshot)
    }
}

impl Network {
    fn network(&self, target: u64, node: &NodeInfo, bulk: Purpose) -> PeerNetwork {
        PeerNetwork {
            bulk: self.peers.link(target, node, bulk),
            control: self.peers.link(target, node, Purpose::Control),
            purpose: bulk,
            heartbeats: Mutex::default(),
        }
    }
}

/// One of openraft's connections to one peer.
pub struct PeerNetwork {
    /// The connection that carries entries, heartbeats or snapshots.
    bulk: Arc<Link>,
    /// The connection that carries votes and leadership transfers.
    control: Arc<Link>,
    /// What `bulk` carries.
    purpose: Purpose,
    /// The stream of heartbeats. The mutex is never locked: openraft only needs this type to be `Sync`.
    heartbeats: Mutex<Heartbeats>,
}

impl NetBackoff<TypeConfig> for PeerNetwork {
    fn backoff(&self) -> Option<Backoff> {
        let doubling = std::iter::successors(Some(BACKOFF_MIN), |last| Some((*last * 2).min(BACKOFF_MAX)));
        Some(Backoff::new(doubling))
    }
}

impl NetStreamAppend<TypeConfig> for PeerNetwork {
    /// Sends entries in a pipeline, or heartbeats one at a time, depending on this connection's purpose.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.purpose == Purpose::Append {
            let common = self.bulk.common.clone();
            let check = move |answer: append::Answer| {
                let urgent_purge_index = common.urgent_purge_index.load(Ordering::Relaxed);
                fail_if_behind(answer, urgent_purge_index)
            };
            let opening = append::stream(self.bulk.clone(), input);
            return Box::pin(opening.map_ok(move |answers: BoxStream<'s, append::Answer>| answers.map(check).boxed()));
        }
        // openraft sends no further heartbeat to this peer meanwhile. It would only queue on the same connection.
        let limit = self.bulk.common.timings.response_max();
        let answers = stream::unfold((self, input), move |(this, mut input)| async move {
            let heartbeat = input.next().await?;
            let sending = this.heartbeats.get_mut().send(&this.bulk, heartbeat);
            let answer = timeout(limit, sending).await.unwrap_or_else(|_| Err(no_response(limit)));
            Some((answer, (this, input)))
        });
        Box::pin(std::future::ready(Ok(answers.boxed())))
    }
}

/// Fails the replication to a peer that holds back an urgent purge. openraft then purges, and sends that peer a
/// snapshot.
fn fail_if_behind(answer: append::Answer, urgent_purge_index: u64) -> append::Answer {
    let is_behind = matches!(&answer, Ok(Ok(matched)) if matched.map_or(0, |id| id.index) < urgent_purge_index);
    if is_behind {
        return Err(network_error(
            "the peer is missing entries that must be purged because the disk is filling up or a segment is lost"
                .into(),
        ));
    }
    answer
}

impl NetVote<TypeConfig> for PeerNetwork {
    async fn vote(
        &mut self,
        asked: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_for_vote(asked, async |mut peer, request| peer.vote(request).await).await
    }

    async fn pre_vote(
        &mut self,
        asked: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_for_vote(asked, async |mut peer, request| peer.pre_vote(request).await).await
    }
}

impl PeerNetwork {
    async fn ask_for_vote(
        &self,
        asked: VoteRequest<TypeConfig>,
        ask: impl AsyncFnOnce(PeerClient<Channel>, wire::VoteRequest) -> Result<Response<wire::VoteReply>, Status>,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = convert::vote_request_to_wire(&asked, self.control.envelope());
        let client = self.control.client().map_err(|status| rpc_error(&self.control, status))?;
        let reply = within(&self.control, ask(client, request)).await?;
        convert::vote_reply_from_wire(reply.into_inner()).map_err(|error| network_error(error.to_string()))
    }
}

impl NetTransferLeader<TypeConfig> for PeerNetwork {
    async fn transfer_leader(
        &mut self,
        asked: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = convert::transfer_to_wire(&asked, self.control.envelope());
        let mut client = self.control.client().map_err(|status| rpc_error(&self.control, status))?;
        let reply = within(&self.control, client.transfer_leader(request)).await?.into_inner();
        transfer_reply(&asked, reply)
    }
}

fn transfer_reply(
    asked: &TransferLeaderRequest<TypeConfig>,
    reply: TransferLeaderReply,
) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
    use transfer_leader_reply::Outcome;
    Ok(match reply.outcome {
        Some(Outcome::Accepted(_)) => Ok(()),
        Some(Outcome::VoteChanged(vote)) => Err(TransferLeaderError::VoteChanged {
            expected: *asked.from_leader(),
            actual: convert::vote_from_wire(Some(vote)).map_err(|error| network_error(error.to_string()))?,
        }),
        Some(Outcome::LogNotFlushed(id)) => Err(TransferLeaderError::LogNotFlushed {
            expected: asked.last_log_id().cloned(),
            // Index 0 means that the peer has flushed nothing yet.
            actual: if id.index > 0 { Some(convert::log_id_from_wire(id)) } else { None },
        }),
        None => return Err(network_error("the reply has no outcome".into())),
    })
}

impl NetSnapshot<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        // openraft's limit is on the whole transfer, whose length depends on the state's size: the transfer has a
        // progress timeout instead.
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if self.bulk.common.is_silent() {
            return Err(silent().into());
        }
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = snapshot_sender::send(self.bulk.clone(), vote, snapshot.snapshot) => sent,
        }
    }
}

/// Waits a limited time for a call to a peer, and converts a failure to openraft's error.
async fn within<T>(link: &Link, call: impl Future<Output = Result<T, Status>>) -> Result<T, RPCError<TypeConfig>> {
    let limit = link.common.timings.response_max();
    match timeout(limit, call).await {
        Ok(reply) => reply.map_err(|status| rpc_error(link, status)),
        Err(_) => Err(no_response(limit)),
    }
}

fn no_response(limit: Duration) -> RPCError<TypeConfig> {
    network_error(format!("no response within {limit:?}"))
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::log_id;

    use super::*;

    #[test]
    fn replication_fails_only_for_a_peer_that_holds_back_an_urgent_purge() {
        let acknowledged = |index: u64| -> append::Answer { Ok(Ok(Some(log_id(1, 1, index)))) };
        assert!(fail_if_behind(acknowledged(9), 0).is_ok());
        assert!(fail_if_behind(acknowledged(9), 9).is_ok());
        assert!(fail_if_behind(acknowledged(9), 10).is_err());
    }
}
