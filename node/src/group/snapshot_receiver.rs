//! Receives a snapshot from the leader over the network, verifies it, and hands it to the store, which installs it.
//!
//! Invariants
//! * The snapshot replaces the current state only after all its files have been verified against the manifest and
//!   opened successfully.
//! * A transfer is aborted if it makes no progress for `snapshot_progress_timeout`.
//! * The node receives only one snapshot at a time.
//! * A snapshot that doesn't fit on the disk is refused before any file is requested.
//!
//! Not here: the messages and the sending side (`snapshot_sender.rs`), how files become the state (`raft-store`).

use std::{sync::Arc, time::Duration};

use jangbu_proto::{
    Malformed,
    cluster::v1::{
        FileWant, SnapshotEnd, SnapshotInstalled, SnapshotMessage, SnapshotReply, SnapshotWant,
        snapshot_message::Message as Sent, snapshot_reply::Message as Replied,
    },
    reason,
};
use jangbu_raft_store::{Incoming, LogStore, OfferResponse, Raft, ReceiveError, SnapshotReceiver, Vote};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::{Mutex, mpsc},
    time::timeout,
};
use tonic::Streaming;

use crate::{
    error::CallError,
    group::disk_space::check_snapshot_fits,
    peers::{
        convert,
        envelope::{EnvelopeCheck, PeerIdentity},
    },
    process::Process,
    telemetry::loading::log_while_loading,
};

pub struct SnapshotReception {
    pub raft: Raft,
    pub envelope_check: Arc<EnvelopeCheck>,
    pub receiver: SnapshotReceiver,
    pub log: LogStore,
    pub process: Arc<Process>,
    /// How long a transfer may wait for its turn, or for its next message.
    pub limit: Duration,
    pub one_at_a_time: Mutex<()>,
}

impl SnapshotReception {
    /// Receives one snapshot, and sends the replies while it does.
    pub async fn receive(
        &self,
        caller: PeerIdentity,
        mut messages: Streaming<SnapshotMessage>,
        replies: &mpsc::Sender<Result<SnapshotReply, tonic::Status>>,
    ) -> Result<(), CallError> {
        let offer = match self.next(&mut messages).await? {
            Sent::Offer(offer) => offer,
            _ => return Err(Malformed::new("message", "must begin with an offer").into()),
        };
        // The sender is checked again after each long wait, because it may have been removed from the cluster.
        let from = self.envelope_check.voter(caller, offer.envelope.as_ref()).await?;
        let vote = convert::vote_from_wire(offer.vote)?;
        let _turn = timeout(self.limit, self.one_at_a_time.lock()).await.map_err(|_| stuck())?;
        self.envelope_check.check_replica(from)?;
        let mut incoming = match self.receiver.begin(offer.manifest).await.map_err(receive_error)? {
            OfferResponse::Wanted(incoming) => incoming,
            OfferResponse::Here => {
                // A leader that missed the response to an earlier transfer offers a snapshot that is installed already.
                tracing::info!(from, "the offered snapshot is already installed");
                let vote = self.raft.metrics().borrow_watched().vote;
                return self.acknowledge(&vote, replies).await;
            }
        };
        check_snapshot_fits(&self.process, incoming.missing_bytes())?;

        let files: Vec<FileWant> =
            incoming.wants().into_iter().map(|(file, from_offset)| FileWant { file, from_offset }).collect();
        tracing::info!(from, files = files.len(), "receiving a snapshot");
        reply(replies, Replied::Want(SnapshotWant { files })).await;
        self.receive_files(from, &mut messages, &mut incoming).await?;

        let finished = log_while_loading("the snapshot for verification", incoming.finish()).await;
        let snapshot = finished.map_err(|error| self.refuse(error))?;

        self.envelope_check.check_replica(from)?;
        let install = self.raft.install_full_snapshot(vote, snapshot);
        let installed = log_while_loading("the snapshot for installation", install).await;
        let installed = installed.map_err(|error| CallError::internal(error.to_string()))?;
        tracing::info!(from, "the snapshot is installed");
        self.acknowledge(&installed.vote, replies).await
    }

    /// Returns whether a snapshot is being received, verified or installed.
    pub fn is_in_progress(&self) -> bool {
        self.one_at_a_time.try_lock().is_err()
    }

    /// Tells the leader that the snapshot is installed, once the log is synced. The sync matters because Raft skips a
    /// snapshot whose entries are committed here already, and those entries may not be on this disk yet.
    async fn acknowledge(
        &self,
        vote: &Vote,
        replies: &mpsc::Sender<Result<SnapshotReply, tonic::Status>>,
    ) -> Result<(), CallError> {
        self.log.synced().await?;
        reply(replies, Replied::Installed(SnapshotInstalled { vote: Some(convert::vote_to_wire(vote)) })).await;
        Ok(())
    }

    /// Writes chunks until the sender's end message. Checks for each message that the sender may still call.
    async fn receive_files(
        &self,
        from: u64,
        messages: &mut Streaming<SnapshotMessage>,
        incoming: &mut Incoming,
    ) -> Result<(), CallError> {
        loop {
            let message = self.next(messages).await?;
            self.envelope_check.check_replica(from)?;
            match message {
                Sent::Chunk(chunk) => {
                    incoming.write(&chunk.file, chunk.offset, chunk.data).await.map_err(|error| self.refuse(error))?;
                }
                Sent::End(SnapshotEnd {}) => return Ok(()),
                Sent::Offer(_) => return Err(Malformed::new("message", "contains a second offer").into()),
            }
        }
    }

    fn refuse(&self, error: ReceiveError) -> CallError {
        if error.is_senders_fault() {
            self.process.metrics.snapshots_refused.inc();
        }
        receive_error(error)
    }

    async fn next(&self, messages: &mut Streaming<SnapshotMessage>) -> Result<Sent, CallError> {
        let message = timeout(self.limit, messages.message()).await.map_err(|_| stuck())?;
        let message = message.map_err(|status| CallError::unavailable(reason::NOT_READY, status.message()))?;
        let message = message.ok_or_else(|| {
            Malformed::new("message", "is missing: the stream ended before the snapshot was complete")
        })?;
        message.message.ok_or_else(|| Malformed::new("message", "is empty").into())
    }
}

async fn reply(replies: &mpsc::Sender<Result<SnapshotReply, tonic::Status>>, message: Replied) {
    // A sender that has gone doesn't get it; the received files stay for its next attempt.
    let _ = replies.send(Ok(SnapshotReply { message: Some(message) })).await;
}

fn stuck() -> CallError {
    CallError::unavailable(reason::NOT_READY, "the snapshot transfer has stalled")
}

fn receive_error(error: ReceiveError) -> CallError {
    match error {
        ReceiveError::Malformed(malformed) => malformed.into(),
        ReceiveError::TooSoon => CallError::unavailable(reason::NOT_READY, error.to_string()),
        ReceiveError::Unusable(_) => CallError::precondition(reason::SNAPSHOT_UNUSABLE, error.to_string()),
        ReceiveError::Store(error) => error.into(),
    }
}
