//! Reads a node's snapshot for the backup: the manifest, one file, and that file again from an offset.

use futures_util::stream;
use jangbu_proto::cluster::v1::{ReadSnapshotReply, ReadSnapshotRequest, TakeSnapshotRequest};
use jangbu_raft_store::manifest::{FileInfo, Manifest};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::{Backup, Failure, Source};
use crate::{
    invariants::{Notice, backups_are_true::State},
    marks,
};

impl Backup {
    /// Reads the node's newest snapshot. If the backup can't go on without a snapshot, the node takes a new one first.
    pub(super) async fn read_snapshot(&mut self, source: &mut Source) -> Result<(), Failure> {
        if self.needs_snapshot {
            source.stub.take_snapshot(TakeSnapshotRequest {}).await?;
        }
        let mut call = SnapshotCall::open(source).await?;
        let first = call.next_reply().await?;
        let manifest = Manifest::parse(&first.manifest)
            .map_err(|error| Failure::Violation(format!("sent a malformed manifest: {error}")))?;

        self.archive_snapshot(&manifest, first.timestamp)?;
        self.check_random_file(&mut call, &manifest).await?;
        self.recorder.mark(&marks::BACKUP_READ_SNAPSHOT);
        Ok(())
    }

    /// Checks that a snapshot ends at an entry of the backup's history, and passes its state to the invariants.
    fn archive_snapshot(&mut self, manifest: &Manifest, timestamp: u64) -> Result<(), Failure> {
        let last = manifest.last_log_id().ok_or_else(|| Status::unavailable("the snapshot is empty"))?;
        let known = *self.archived.entry(last.index).or_insert(last);
        if known != last {
            return Err(Failure::Violation(format!("has a snapshot at entry {last}, which is {known} in the backup")));
        }

        let state = State { log_index: last.index, digest: manifest.digest.clone(), timestamp };
        self.recorder.notify(&Notice::StateArchived(state));
        self.needs_snapshot = false;
        Ok(())
    }

    /// Reads one file whole, and again from an offset as a resumed download would. Checks that both reads agree.
    async fn check_random_file(&mut self, call: &mut SnapshotCall, manifest: &Manifest) -> Result<(), Failure> {
        let file = self.rng.pick(&manifest.files);
        let offset = self.rng.range(0, file.bytes);
        let whole = call.read_file(file, 0).await?;
        let rest = call.read_file(file, offset).await?;
        if !self.may_files_change && !whole.ends_with(&rest) {
            return Err(Failure::Violation(format!("sent other bytes of {} from offset {offset}", file.name)));
        }
        Ok(())
    }
}

/// One open `ReadSnapshot` call.
struct SnapshotCall {
    requests: mpsc::UnboundedSender<ReadSnapshotRequest>,
    replies: Streaming<ReadSnapshotReply>,
}

impl SnapshotCall {
    /// Opens the call, and asks for the manifest.
    async fn open(source: &mut Source) -> Result<Self, Status> {
        let (requests, mut receiver) = mpsc::unbounded_channel();
        requests.send(ReadSnapshotRequest::default()).expect("the receiver is still here");
        let outgoing = stream::poll_fn(move |context| receiver.poll_recv(context));
        let replies = source.stub.read_snapshot(outgoing).await?.into_inner();
        Ok(Self { requests, replies })
    }

    async fn next_reply(&mut self) -> Result<ReadSnapshotReply, Status> {
        self.replies.message().await?.ok_or_else(|| Status::unavailable("the call has ended"))
    }

    /// Returns a file from `offset` to its end, and checks its length against the manifest.
    async fn read_file(&mut self, file: &FileInfo, offset: u64) -> Result<Vec<u8>, Failure> {
        // If the call has ended, the next reply says why.
        let _ = self.requests.send(ReadSnapshotRequest { file: file.name.clone(), offset });
        let mut bytes = Vec::new();
        loop {
            let piece = self.next_reply().await?;
            bytes.extend_from_slice(&piece.data);
            if piece.end {
                break;
            }
        }

        let end = offset + bytes.len() as u64;
        if end != file.bytes {
            return Err(Failure::Violation(format!("ended {} at byte {end} of {}", file.name, file.bytes)));
        }
        Ok(bytes)
    }
}
