//! The node-to-node gRPC service, `cluster.v1.Peer`: handles votes, log entries, snapshots, forwarded writes and
//! ReadIndex requests.
//!
//! Invariants
//! * A call has no effect until its *envelope*, which identifies the cluster and both nodes, is checked. A message is
//!   refused if its sender has since been removed from the cluster (`peers/envelope.rs`).
//! * This replica stops permanently if a leader reports that the replica has lost entries (`peers/lost_entries.rs`). It
//!   also stops if it knows that an entry is committed, but finds that the leader's log doesn't contain that entry.
//!
//! Not here: the calling side (`peers`), who may become a member (`group/membership.rs`).

use std::{
    future::ready,
    sync::{Arc, atomic::Ordering},
    task::Poll,
};

use futures_util::{StreamExt, TryStreamExt as _, stream, stream::BoxStream};
use jangbu_proto::{
    batch::{Batch, RepliesBuilder},
    cluster::v1::{
        Accepted, AppendReply, AppendRequest, AuditRecord, ConditionReply, ConditionRequest, DigestAt, DigestsReply,
        DigestsRequest, EchoReply, EchoRequest, ForwardReply, ForwardRequest, PrepareSnapshotReply,
        PrepareSnapshotRequest, ProbeReply, ProbeRequest, ReadIndexReply, ReadIndexRequest, ReadSnapshotReply,
        ReadSnapshotRequest, RecordRequest, SnapshotMessage, SnapshotReply, SupersedeReply, SupersedeRequest,
        TransferLeaderReply, TransferLeaderRequest, VoteReply, VoteRequest, peer_server::Peer,
        transfer_leader_reply::Outcome as Transferred,
    },
    reason,
    request::PackedRequest,
};
use jangbu_raft_store::TypeConfig;
use openraft::{
    async_runtime::WatchReceiver,
    raft::{AppendEntriesRequest, TransferLeaderError},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Duration, Instant},
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    authentication::peer_identity_of,
    backup::{BackupApi, ReplyStream},
    status::to_status,
    time_left,
};
use crate::{
    error::CallError,
    group::Group,
    leadership::probe::Prober,
    peers::{
        append,
        conditions::reaches_quorum,
        convert,
        envelope::{self, PeerIdentity},
    },
    process::Process,
};

#[derive(Clone)]
pub struct PeerApi {
    pub process: Arc<Process>,
    pub group: Arc<Group>,
    pub backup: BackupApi,
}

#[tonic::async_trait]
impl Peer for PeerApi {
    type AppendStream = BoxStream<'static, Result<AppendReply, Status>>;
    type InstallSnapshotStream = BoxStream<'static, Result<SnapshotReply, Status>>;
    type ReadSnapshotStream = ReplyStream<ReadSnapshotReply>;
    type ReadIndexStreamStream = BoxStream<'static, Result<ReadIndexReply, Status>>;
    type ForwardStreamStream = BoxStream<'static, Result<ForwardReply, Status>>;

    /// Passes a leader's entries or heartbeats to Raft. If a request is refused, the responses end with that refusal.
    async fn append(&self, request: Request<Streaming<AppendRequest>>) -> Result<Response<Self::AppendStream>, Status> {
        let caller = peer_identity_of(&request);
        let mut requests = request.into_inner();
        let Some(first) = requests.message().await? else {
            return Ok(Response::new(Box::pin(stream::empty())));
        };
        let from = self.group.envelope_check.voter(caller, first.envelope.as_ref()).await.map_err(to_status)?;
        if let Some(lost) = first.lost_entry {
            return Err(self.stop_for_lost_entry(from, lost.index));
        }
        self.process.peers.common.note_call_by_leader();
        let api = self.clone();
        let (refuse, mut refusal) = oneshot::channel();
        let mut refuse = Some(refuse);
        // A request that can't be decoded ends the stream like a broken connection: the sender starts a new one.
        let readable = stream::iter([Ok(first)])
            .chain(requests)
            .map(move |request: Result<AppendRequest, Status>| {
                let decoded = append::from_wire(request.ok()?);
                let request = match decoded {
                    Ok(request) => request,
                    Err(error) => {
                        tracing::warn!(from, %error, "failed to decode an append request");
                        return None;
                    }
                };
                if let Err(status) = api.check_append(from, &request) {
                    // Without a receiver the caller has gone.
                    let _ = refuse.take()?.send(status);
                    return None;
                }
                Some(request)
            })
            .take_while(|request| ready(request.is_some()))
            .filter_map(ready);
        let answers = self.group.raft.stream_append(readable).map(|answer| match answer {
            Ok(result) => Ok(convert::append_result_to_wire(result)),
            Err(fatal) => Err(to_status(CallError::internal(fatal.to_string()))),
        });
        let refusal = stream::poll_fn(move |_| Poll::Ready(refusal.try_recv().ok().map(Err)));
        Ok(Response::new(Box::pin(answers.chain(refusal))))
    }

    async fn vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteReply>, Status> {
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        self.group.envelope_check.voter(caller, request.envelope.as_ref()).await.map_err(to_status)?;
        let asked = convert::vote_request_from_wire(request).map_err(malformed)?;
        let reply = self.group.raft.vote(asked).await.map_err(stopped)?;
        Ok(Response::new(convert::vote_reply_to_wire(&reply)))
    }

    async fn pre_vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteReply>, Status> {
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        self.group.envelope_check.voter(caller, request.envelope.as_ref()).await.map_err(to_status)?;
        let asked = convert::vote_request_from_wire(request).map_err(malformed)?;
        if self.group.status().policy.is_restoring_quorum {
            let message = "this leader is bringing a voter up to date, and a new leader would have to start over";
            return Err(to_status(CallError::unavailable(reason::LAGGING, message)));
        }
        let reply = self.group.raft.pre_vote(asked).await.map_err(stopped)?;
        Ok(Response::new(convert::vote_reply_to_wire(&reply)))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderReply>, Status> {
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        self.group.envelope_check.voter(caller, request.envelope.as_ref()).await.map_err(to_status)?;
        let asked = convert::transfer_from_wire(request).map_err(malformed)?;
        let outcome = match self.group.raft.handle_transfer_leader(asked).await.map_err(stopped)? {
            Ok(()) => Transferred::Accepted(Accepted {}),
            Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                Transferred::VoteChanged(convert::vote_to_wire(&actual))
            }
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                Transferred::LogNotFlushed(actual.as_ref().map(convert::log_id_to_wire).unwrap_or_default())
            }
        };
        Ok(Response::new(TransferLeaderReply { outcome: Some(outcome) }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotMessage>>,
    ) -> Result<Response<Self::InstallSnapshotStream>, Status> {
        let caller = peer_identity_of(&request);
        let (replies, outgoing) = mpsc::channel(2);
        let reception = self.group.snapshot_reception.clone();
        // The snapshot gets a task of its own: an installation must not stop halfway when the sender disconnects.
        self.process.background.tracker.spawn(async move {
            if let Err(error) = reception.receive(caller, request.into_inner(), &replies).await {
                tracing::warn!(%error, "failed to receive a snapshot");
                let _ = replies.send(Err(to_status(error))).await;
            }
        });
        let outgoing = stream::unfold(outgoing, |mut outgoing| async { Some((outgoing.recv().await?, outgoing)) });
        Ok(Response::new(Box::pin(outgoing)))
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexReply>, Status> {
        self.clone().confirm_read(peer_identity_of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn forward(&self, request: Request<ForwardRequest>) -> Result<Response<ForwardReply>, Status> {
        self.clone().propose_forwarded(peer_identity_of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn read_index_stream(
        &self,
        request: Request<Streaming<ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexStreamStream>, Status> {
        let api = self.clone();
        let caller = peer_identity_of(&request);
        let replies = request.into_inner().and_then(move |asked| api.clone().confirm_read(caller, asked));
        Ok(Response::new(Box::pin(replies)))
    }

    async fn forward_stream(
        &self,
        request: Request<Streaming<ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStreamStream>, Status> {
        let api = self.clone();
        let caller = peer_identity_of(&request);
        let replies = request.into_inner().and_then(move |asked| api.clone().propose_forwarded(caller, asked));
        Ok(Response::new(Box::pin(replies)))
    }

    /// Reports this replica's digests, and also its clock, its membership's log id and its disk space.
    async fn digests(&self, request: Request<DigestsRequest>) -> Result<Response<DigestsReply>, Status> {
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        self.group.envelope_check.replica(caller, request.envelope.as_ref()).await.map_err(to_status)?;

        let to_wire = |(log_index, digest): (u64, [u8; 16])| DigestAt { log_index, digest: digest.to_vec().into() };
        let digests = if self.group.repair.is_unconfirmed_copy() {
            Vec::new()
        } else if request.with_history {
            self.group.state.digest_history().into_iter().map(to_wire).collect()
        } else {
            self.group.state.digests().into_iter().map(to_wire).collect()
        };
        let membership = self.group.raft.server_metrics().borrow_watched().membership_config.clone();
        let disk = self.group.disk_space.report();
        let starting_at = self.process.peers.common.log_positions.own_at_start();
        let clock_ns = self.process.clock_skew.read().time_ns;
        Ok(Response::new(DigestsReply {
            digests,
            clock_ns,
            time_reference: self.process.clock.report(),
            membership: membership.log_id().as_ref().map(convert::log_id_to_wire),
            voter_ids: membership.voter_ids().collect(),
            is_disk_low: disk.is_low,
            pendings_max: disk.pendings_max,
            events_max: disk.events_max,
            durable_index: self.group.snapshots.durable_index(),
            log_position: starting_at.unwrap_or_else(|| self.group.log_stats.anchored_position()),
        }))
    }

    async fn condition(&self, request: Request<ConditionRequest>) -> Result<Response<ConditionReply>, Status> {
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        let from = self.group.envelope_check.replica(caller, request.envelope.as_ref()).await.map_err(to_status)?;
        // A node whose Raft core is blocked must not look like a possible successor.
        self.group.raft.with_raft_state(|_| ()).await.map_err(stopped)?;
        if request.requires_quorum {
            let membership = self.group.raft.server_metrics().borrow_watched().membership_config.clone();
            if !reaches_quorum(&self.process.peers, &membership).await {
                return Err(to_status(CallError::unavailable(reason::NO_QUORUM, "no quorum responds to this node")));
            }
        }
        let status = self.group.status();
        Ok(Response::new(ConditionReply {
            fitness: status.fitness().into(),
            applied_index: status.raft.applied_index,
            reaches_leader: self.process.peers.reaches_leader(from),
            is_restoring_snapshot: self.group.snapshot_reception.is_in_progress(),
            is_healthy_voter: status.is_healthy_voter(),
            is_damaged: status.storage.damage.is_some(),
            is_leaving: self.process.is_leaving.load(Ordering::SeqCst) || status.is_draining,
        }))
    }

    async fn probe(&self, request: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        let leader = self.group.envelope_check.member(caller, request.envelope.as_ref()).map_err(to_status)?;
        let Some(speed) = Prober::new(&self.group).measure_without(leader).await else {
            let message = "no quorum without the leader responds to this node in time";
            return Err(to_status(CallError::unavailable(reason::NO_QUORUM, message)));
        };
        Ok(Response::new(speed.into()))
    }

    async fn echo(&self, request: Request<EchoRequest>) -> Result<Response<EchoReply>, Status> {
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        self.group.envelope_check.member(caller, request.envelope.as_ref()).map_err(to_status)?;
        let sync_ns = self.group.log_stats.recent_sync_time().as_nanos() as u64;
        Ok(Response::new(EchoReply { padding: request.padding, sync_ns }))
    }

    async fn prepare_snapshot(
        &self,
        request: Request<PrepareSnapshotRequest>,
    ) -> Result<Response<PrepareSnapshotReply>, Status> {
        let deadline = self.deadline(&request);
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        let from = self.group.envelope_check.member(caller, request.envelope.as_ref()).map_err(to_status)?;
        if request.was_refused {
            self.process.peers.common.outgoing_snapshots.note_refusal(from);
        }
        let log_index = self.backup.prepare_snapshot(request.index_min, deadline).await.map_err(to_status)?;
        Ok(Response::new(PrepareSnapshotReply { log_index }))
    }

    async fn read_snapshot(
        &self,
        request: Request<Streaming<ReadSnapshotRequest>>,
    ) -> Result<Response<Self::ReadSnapshotStream>, Status> {
        let envelope = envelope::of_header(request.metadata()).map_err(malformed)?;
        let check = self.group.envelope_check.clone();
        let from = check.member(peer_identity_of(&request), Some(&envelope)).map_err(to_status)?;
        let check_caller = Box::new(move || check.check_member(from));
        let (index, replies) = self.backup.snapshot(check_caller, request.into_inner()).await.map_err(to_status)?;
        tracing::info!(peer = from, index, "a peer is reading this node's snapshot to repair its state");
        Ok(Response::new(replies))
    }

    async fn record(&self, request: Request<RecordRequest>) -> Result<Response<AuditRecord>, Status> {
        let deadline = self.deadline(&request);
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        let from = self.group.envelope_check.member(caller, request.envelope.as_ref()).map_err(to_status)?;
        self.must_lead()?;
        let recorded = self.group.administration.record_for(from, request.command, deadline).await;
        recorded.map(Response::new).map_err(to_status)
    }

    async fn supersede(&self, request: Request<SupersedeRequest>) -> Result<Response<SupersedeReply>, Status> {
        let deadline = self.deadline(&request);
        let caller = peer_identity_of(&request);
        let request = request.into_inner();
        self.group.envelope_check.member(caller, request.envelope.as_ref()).map_err(to_status)?;
        self.group.recovery_guard.arm(request.accepts_data_loss, deadline).await.map_err(to_status)?;
        Ok(Response::new(SupersedeReply {}))
    }
}

impl PeerApi {
    /// Refuses a request from a node that is no longer a member. Stops this replica if the request would replace a
    /// committed entry.
    fn check_append(&self, from: u64, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), Status> {
        self.group.envelope_check.check_replica(from).map_err(to_status)?;
        let leaders_entries = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
        let Some(index) = self.group.log.find_replaced_commit(&request.vote, leaders_entries) else { return Ok(()) };
        Err(self.fence(format!(
            "entry {index} is committed on this node, but the leader, node {from}, has a different entry at that \
             index. The other nodes have lost acknowledged entries: was a disk restored from a snapshot? This data \
             directory may hold the only copy of those entries. Keep it, and follow docs/operating/recovery.md to read \
             them and replace this node"
        )))
    }

    /// Stops this replica because the leader has proof that it has lost the entry at `index`.
    fn stop_for_lost_entry(&self, leader: u64, index: u64) -> Status {
        let this = self.process.config.node_id;
        self.fence(format!(
            "node {this} has lost entry {index}, which it had acknowledged to node {leader}: its data directory has \
             been rolled back, for example by a restore from a disk snapshot. It must not vote again under its old id: \
             start it with a new node_id and an empty data_dir, and run: jangbu node replace {this} PEER (its peer \
             address)"
        ))
    }

    /// Stops this replica for good, and returns the status for the leader. Blocks on the disk.
    fn fence(&self, cause: String) -> Status {
        // Entries and heartbeats arrive on two streams at once.
        if self.group.fatal.cause().is_none() {
            self.group.state.fence(cause.clone());
        }
        to_status(CallError::unavailable(reason::FENCED, cause))
    }

    /// Returns the log id that a member must have applied before a linearizable read. Blocks on a quorum.
    async fn confirm_read(self, caller: PeerIdentity, request: ReadIndexRequest) -> Result<ReadIndexReply, Status> {
        let deadline = Instant::now() + self.process.peers.common.timings.read_index_max();
        let from = self.group.envelope_check.member(caller, request.envelope.as_ref()).map_err(to_status)?;
        self.must_lead()?;
        // Without a vote, the sender doesn't count towards the quorum.
        let vote = convert::vote_from_wire(request.vote).ok();
        let confirmed = self.group.reader.confirm(from, vote, deadline).await.map_err(to_status)?;
        self.process.peers.send_commit(from);
        let writes_fail_because = self.group.recent_status().writes_fail_because();
        Ok(ReadIndexReply { read_log_id: Some(convert::log_id_to_wire(&confirmed)), writes_fail_because })
    }

    /// Proposes the requests that a member has forwarded, and returns their results. Blocks on a quorum.
    async fn propose_forwarded(self, caller: PeerIdentity, request: ForwardRequest) -> Result<ForwardReply, Status> {
        let arrived = Instant::now();
        let from = self.group.envelope_check.member(caller, request.envelope.as_ref()).map_err(to_status)?;
        let batch = Batch::parse(request.requests).map_err(malformed)?;
        // Requests aren't forwarded a second time. The node that forwarded them looks for the leader itself.
        self.must_lead()?;
        let limit = Duration::from_millis(request.deadline_ms.into()).min(self.process.config.limits.deadline_max());
        let requests: Vec<_> = batch.into_requests().map(PackedRequest::from).collect();
        let permit = self.process.write_capacity.admit_forwarded(&requests).map_err(to_status)?;
        let trace = self.process.environment.traces.forwarded(&request.trace_contexts);
        let applied = self.group.batcher.submit(requests, permit, arrived + limit, trace).await.map_err(to_status)?;
        // The clients of these requests may read from the forwarding node next, so that node needs the commit index.
        self.process.peers.send_commit(from);
        let mut replies = RepliesBuilder::new();
        for reply in &applied.replies {
            replies.push_view(reply);
        }
        Ok(ForwardReply { replies: replies.finish(), log_index: applied.log_index, term: applied.term })
    }

    fn must_lead(&self) -> Result<(), Status> {
        if self.group.leadership.borrow().is_here() {
            return Ok(());
        }
        Err(to_status(CallError::unavailable(reason::NOT_LEADER, "this node isn't the leader")))
    }

    fn deadline<T>(&self, request: &Request<T>) -> Instant {
        let max = self.process.config.limits.deadline_max();
        Instant::now() + time_left(request.metadata()).unwrap_or(max).min(max)
    }
}

fn malformed(error: jangbu_proto::Malformed) -> Status {
    to_status(error.into())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    to_status(CallError::internal(error.to_string()))
}
