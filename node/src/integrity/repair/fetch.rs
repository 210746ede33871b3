//! Downloads a voter's snapshot for a repair. It uses the same protocol as a backup, and the same verification as a
//! snapshot from the leader.
//!
//! An interrupted download resumes if the voter still has the same snapshot.
//!
//! Not here: the serving side (`api/peer.rs`, `api/backup.rs`).

use std::sync::Arc;

use jangbu_proto::cluster::v1::{PrepareSnapshotRequest, ReadSnapshotReply, ReadSnapshotRequest};
use jangbu_raft_store::{ReceiveError, Repair};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

use crate::{
    error::CallError,
    group::disk_space::check_snapshot_fits,
    peers::{Link, envelope},
    process::Process,
};

/// Why a voter's snapshot didn't become the replacement.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("no majority confirms its digest; start the other voters, and run `jangbu verify`")]
    Unconfirmed,
    #[error("{0}")]
    Call(String),
    #[error(transparent)]
    NoSpace(#[from] CallError),
    #[error(transparent)]
    Receive(#[from] ReceiveError),
}

pub(super) struct Fetch<'a> {
    pub process: &'a Process,
    pub files: &'a Repair,
    pub link: Arc<Link>,
}

impl Fetch<'_> {
    /// Has the voter take a snapshot unless it has one that this node's log continues. Returns the snapshot's index.
    pub(super) async fn prepare(&self) -> Result<u64, FetchError> {
        self.call_prepare(false).await
    }

    /// Downloads and verifies the snapshot at `index`, and makes it the replacement. Blocks on the voter and the disk.
    pub(super) async fn download(&self, index: u64) -> Result<(), FetchError> {
        let result = self.receive(index).await;
        if matches!(&result, Err(FetchError::Receive(error)) if error.is_senders_fault()) {
            self.process.metrics.snapshots_refused.inc();
            // If this report is lost, the next attempt repeats it.
            let _ = self.call_prepare(true).await;
        }
        result
    }

    async fn call_prepare(&self, was_refused: bool) -> Result<u64, FetchError> {
        let envelope = Some(self.link.envelope());
        let request = PrepareSnapshotRequest { envelope, index_min: self.files.index_min(), was_refused };
        let reply = self.within_limit(async { self.link.client()?.prepare_snapshot(request).await }).await?;
        Ok(reply.into_inner().log_index)
    }

    async fn receive(&self, index: u64) -> Result<(), FetchError> {
        let (requests, queued) = mpsc::unbounded_channel();
        // If the call has failed, the next reply reports that.
        let request_file = |file: &str, offset| drop(requests.send(ReadSnapshotRequest { file: file.into(), offset }));
        let call = envelope::in_header(&self.link.envelope(), UnboundedReceiverStream::new(queued));
        let mut replies =
            self.within_limit(async { self.link.client()?.read_snapshot(call).await }).await?.into_inner();

        // An empty name requests the manifest.
        request_file("", 0);
        let manifest = self.next_reply(&mut replies).await?.manifest;
        let mut incoming = self.files.receive(manifest, index).await?;
        check_snapshot_fits(self.process, incoming.missing_bytes())?;
        tracing::info!(peer = self.link.id, index, bytes = incoming.missing_bytes(), "fetching a peer's snapshot");

        for (file, mut offset) in incoming.wants() {
            request_file(&file, offset);
            loop {
                let ReadSnapshotReply { data, end, .. } = self.next_reply(&mut replies).await?;
                let piece_bytes = data.len() as u64;
                incoming.write(&file, offset, data).await?;
                offset += piece_bytes;
                if end {
                    break;
                }
            }
        }
        // The voter keeps the snapshot until the call ends, and the verification can take long.
        drop((requests, replies));
        Ok(self.files.use_received_snapshot(incoming).await?)
    }

    async fn next_reply(&self, replies: &mut Streaming<ReadSnapshotReply>) -> Result<ReadSnapshotReply, FetchError> {
        let reply = self.within_limit(replies.message()).await?;
        reply.ok_or_else(|| FetchError::Call("the stream ended before the snapshot was complete".into()))
    }

    async fn within_limit<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, FetchError> {
        let limit = self.link.common.timings.snapshot_progress_timeout;
        match timeout(limit, call).await {
            Ok(result) => result.map_err(|status| FetchError::Call(status.message().to_owned())),
            Err(_) => {
                self.link.drop_channel();
                Err(FetchError::Call(format!("no response within {limit:?}")))
            }
        }
    }
}
