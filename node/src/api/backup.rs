//! Streams this node's newest snapshot and its Raft log to a backup client. A peer that is repairing its state also
//! downloads the snapshot this way.
//!
//! There are two calls:
//!
//! * `ReadSnapshot`: The client first requests the snapshot's manifest. It then requests one file at a time, by name
//!   and offset, and the node sends the rest of that file in chunks.
//! * `ReadLog`: The client specifies the last entry that it already has, and the node streams the entries that follow.
//!   After each series of entries, the node sends a *mark*, which identifies the replica's state at that point. A
//!   restore uses the mark to verify its result.
//!
//! A slow client delays only itself. The node sends no more than the client's flow-control window, and reads a chunk
//! from disk only after the previous chunk was sent.
//!
//! Invariants
//! * Only applied entries are sent, so every entry in a backup is committed.
//! * The log is sent without a gap. The call fails if needed entries were purged, or if this log has a different entry
//!   at the index of the client's last entry.
//! * A stream ends with the status OK only if the call has succeeded. An error is delivered even if the client is slow
//!   and the queue of replies is full.
//! * A client that stops making progress is disconnected. Otherwise the snapshot that it is reading would occupy disk
//!   space indefinitely.
//! * While a client is reading a snapshot, the node postpones taking a new one. A new snapshot would trigger a purge of
//!   the log entries that the client needs next.
//! * While a client is reading the log, a purge retains the entries that the client hasn't received yet, within the
//!   limits on the log's size (`group/snapshot_schedule.rs`).
//! * Data that was read after the caller's credential expired or was revoked is never sent.
//!
//! Not here: when a snapshot is taken (`group/snapshot_schedule.rs`), where a backup is stored (`ops`).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::ready,
    stream::{self, BoxStream},
};
use jangbu_proto::{
    Malformed,
    cluster::v1::{
        EntryId, ReadLogReply, ReadLogRequest, ReadSnapshotReply, ReadSnapshotRequest, StateMark as WireMark,
    },
    reason,
};
use jangbu_raft_store::{LogId, SnapshotData, StateMark, StoreError, log_id};
use openraft::async_runtime::WatchReceiver as _;
use sha2::{Digest as _, Sha256};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::status::to_status;
use crate::{
    auth::authorization::Authorization,
    error::CallError,
    group::{Group, log_readers::LogReader, read_index::check_has_state},
    peers::snapshot_sender::OutgoingSnapshots,
    process::Process,
};

/// The size of one piece of a file. A few pieces fit the stream's window.
const PIECE_BYTES: usize = 1 << 20;

/// The number of replies that are read ahead of the network.
const REPLIES_AHEAD: usize = 2;

/// How long a caller may take to ask for the next file, or to take the next reply.
pub(crate) const PROGRESS_LIMIT: Duration = Duration::from_secs(120);

/// How long applied entries are gathered before they are sent: a backup is at least this far behind.
const GATHER: Duration = Duration::from_millis(100);

/// The replica staleness above which the log isn't served. It is longer than an election. A replica that is cut off
/// looks like an idle cluster, so a backup that read from it would archive nothing without noticing.
const LOG_STALENESS_MAX: Duration = Duration::from_secs(5);

/// The most concurrent calls: one for a snapshot, one for the log, and one of each whose client is gone unnoticed.
const READERS_MAX: usize = 4;

/// The replies to a call. The last item is an error unless the call has succeeded.
pub type ReplyStream<T> = BoxStream<'static, Result<T, Status>>;

#[derive(Clone)]
pub struct BackupApi {
    process: Arc<Process>,
    group: Arc<Group>,
    readers: Arc<Semaphore>,
}

/// The stream of a call's replies, and its caller.
struct Replies<T> {
    sender: mpsc::Sender<Result<T, Status>>,
    check_caller: CallerCheck,
}

/// Fails if the caller may no longer read.
pub type CallerCheck = Box<dyn Fn() -> Result<(), CallError> + Send + Sync>;

pub fn credential_check(caller: &Authorization) -> CallerCheck {
    let caller = caller.clone();
    Box::new(move || caller.check_credential())
}

impl BackupApi {
    pub fn new(process: Arc<Process>, group: Arc<Group>) -> Self {
        Self { process, group, readers: Arc::new(Semaphore::new(READERS_MAX)) }
    }

    /// Starts to serve the newest snapshot. Returns the index of its last entry, and the stream of its files.
    pub async fn snapshot(
        &self,
        check_caller: CallerCheck,
        requests: Streaming<ReadSnapshotRequest>,
    ) -> Result<(u64, ReplyStream<ReadSnapshotReply>), CallError> {
        self.check_can_send_snapshot()?;
        let permit = self.admit()?;
        let newest = self.group.raft.get_snapshot().await.map_err(|fatal| CallError::internal(fatal.to_string()))?;
        let newest = newest.ok_or_else(|| {
            CallError::precondition(reason::NOT_INITIALIZED, "this node has no snapshot yet; take one first")
        })?;
        // Building this very snapshot may have revealed damage in the meantime.
        self.check_can_send_snapshot()?;
        let index = newest.meta.last_log_id.map_or(0, |id| id.index);
        let outgoing = self.process.peers.common.outgoing_snapshots.clone();
        let files = self.answer(check_caller, permit, move |replies| async move {
            let _sending = outgoing.begin();
            send_files(newest.snapshot, requests, replies, &outgoing).await
        });
        Ok((index, files))
    }

    /// Starts to serve the log after the client's last entry, and returns the stream of entries.
    pub async fn log(
        &self,
        caller: &Authorization,
        asked: ReadLogRequest,
    ) -> Result<ReplyStream<ReadLogReply>, CallError> {
        let permit = self.admit()?;
        let after =
            asked.after.ok_or_else(|| Malformed::new("after", "is missing: specify the last entry in the backup"))?;
        let this = self.clone();
        Ok(self.answer(credential_check(caller), permit, move |replies| async move {
            this.send_log(after, &asked.after_sha256, asked.follow, replies).await
        }))
    }

    /// Takes a snapshot unless the newest one reaches `index_min`, and returns the snapshot's index.
    pub async fn prepare_snapshot(&self, index_min: u64, deadline: Instant) -> Result<u64, CallError> {
        self.check_can_send_snapshot()?;
        let newest = self.group.raft.metrics().borrow_watched().snapshot;
        match newest {
            Some(newest) if newest.index >= index_min => Ok(newest.index),
            _ if self.group.applied.get() >= index_min => self.group.take_snapshot(deadline).await,
            _ => Err(CallError::unavailable(
                reason::STALE,
                format!("entry {index_min} hasn't been applied on this node yet"),
            )),
        }
    }

    fn check_can_send_snapshot(&self) -> Result<(), CallError> {
        check_has_state(&self.group.state)?;
        let damage = self.group.state.damage().borrow().clone();
        damage.map_or(Ok(()), |damage| Err(StoreError::Corrupt(damage).into()))
    }

    fn admit(&self) -> Result<OwnedSemaphorePermit, CallError> {
        self.readers.clone().try_acquire_owned().map_err(|_| CallError::Overloaded {
            what: "too many backups are reading from this node",
            retry_after: Duration::from_secs(5),
        })
    }

    /// Runs `work` until it is done, the client disconnects or this node stops; its error is the last reply.
    fn answer<T, F>(
        &self,
        check_caller: CallerCheck,
        permit: OwnedSemaphorePermit,
        work: impl FnOnce(Replies<T>) -> F,
    ) -> ReplyStream<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<(), CallError>> + Send + 'static,
    {
        let (replies, answer) = mpsc::channel(REPLIES_AHEAD);
        let work = work(Replies { sender: replies.clone(), check_caller });
        let closing = self.process.clients.stop.clone();
        let task = self.process.clients.tracker.spawn(async move {
            let _permit = permit;
            tokio::select! {
                biased;
                () = closing.cancelled() => Err(crate::error::shutting_down()),
                () = replies.closed() => Ok(()),
                done = work => done,
            }
        });

        // The error bypasses the queue of replies, which may be full.
        let final_error = async move {
            let result = task.await.unwrap_or_else(|aborted| Err(CallError::internal(aborted.to_string())));
            result.err().map(to_status)
        };
        let ending = stream::once(final_error).filter_map(ready).map(Err);
        ReceiverStream::new(answer).chain(ending).boxed()
    }

    /// Sends the applied entries after `after`. With `follow`, it keeps sending entries as they are applied.
    async fn send_log(
        &self,
        after: EntryId,
        after_sha256: &[u8],
        follow: bool,
        replies: Replies<ReadLogReply>,
    ) -> Result<(), CallError> {
        let mut after = log_id(after.term, after.node_id, after.index);
        let reader = self.group.snapshots.log_readers.begin(after.index);
        self.check_cluster_reaches(after.index).await?;
        // A replica that is behind its client waits until it has caught up.
        if !self.group.applied.reached(after.index.max(1), Instant::now() + PROGRESS_LIMIT).await {
            let message = format!("entry {} hasn't been applied on this node yet; use another node", after.index);
            return Err(CallError::unavailable(reason::STALE, message));
        }
        self.check_contents(after, after_sha256).await?;
        loop {
            let mark = self.group.state.mark();
            self.check_log_reaches(&mark)?;
            self.check_history(after)?;
            self.send_entries(&mut after, &mark, &reader, &replies).await?;
            self.check_fresh()?;
            if !follow {
                return Ok(());
            }
            sleep(GATHER).await;
            // The wait is short, so that the staleness is also checked while no entries arrive.
            let has_advanced = timeout(LOG_STALENESS_MAX / 5, self.group.applied.past(after.index)).await;
            if has_advanced == Ok(false) {
                return Err(crate::error::shutting_down());
            }
        }
    }

    /// Fails if the whole cluster's log ends before an entry that a backup has. Blocks on a quorum if this replica's
    /// does. A backup has only committed entries, so the cluster has then lost some.
    async fn check_cluster_reaches(&self, index: u64) -> Result<(), CallError> {
        if self.group.applied.get() >= index {
            return Ok(());
        }
        let is_current = self.group.reader.check(Instant::now() + LOG_STALENESS_MAX).await.is_ok();
        let applied_index = self.group.applied.get();
        if is_current && applied_index < index {
            let message = format!("the backup has entry {index}, but the cluster's log ends at entry {applied_index}");
            return Err(CallError::precondition(reason::HISTORY_DIFFERS, message));
        }
        Ok(())
    }

    fn check_fresh(&self) -> Result<(), CallError> {
        if self.group.reader.staleness().is_some_and(|staleness| staleness <= LOG_STALENESS_MAX) {
            return Ok(());
        }
        Err(CallError::unavailable(reason::STALE, "this replica may be missing the latest entries; use another node"))
    }

    /// Fails if the state is ahead of the log, as between the installation of a snapshot and the purge that follows it.
    /// The log may then end in a former leader's entries that were never committed, although they are before the mark.
    fn check_log_reaches(&self, mark: &StateMark) -> Result<(), CallError> {
        let index = mark.at.log_index;
        if self.group.log.log_id_at(index).is_some() || self.group.log_stats.purged_index() >= Some(index) {
            return Ok(());
        }
        Err(CallError::unavailable(reason::STALE, "this replica is installing a snapshot; use another node"))
    }

    /// Fails if this log has a different entry at the index of the client's last entry. A purged entry passes.
    fn check_history(&self, after: LogId) -> Result<(), CallError> {
        match self.group.log.log_id_at(after.index) {
            Some(here) if here != after => {
                let message = format!(
                    "entry {} is {here} on this node but {after} in the backup: their histories differ",
                    after.index
                );
                Err(CallError::precondition(reason::HISTORY_DIFFERS, message))
            }
            _ => Ok(()),
        }
    }

    /// Fails if this log has the id of the client's last entry, but other contents. Passes if either side doesn't have
    /// the contents.
    async fn check_contents(&self, after: LogId, sha256: &[u8]) -> Result<(), CallError> {
        if sha256.is_empty() || self.group.log.log_id_at(after.index) != Some(after) {
            return Ok(());
        }
        let read = self.group.log.encoded_entries(after.index, after.index + 1).await;
        let entries = read.map_err(|error| CallError::internal(error.to_string()))?;
        if entries.iter().all(|entry| Sha256::digest(entry)[..] == *sha256) {
            return Ok(());
        }
        let message = format!("entry {} has different contents on this node and in the backup", after.index);
        Err(CallError::precondition(reason::HISTORY_DIFFERS, message))
    }

    /// Sends all entries after `after` up to the mark, and the mark with the last of them.
    async fn send_entries(
        &self,
        after: &mut LogId,
        mark: &StateMark,
        reader: &LogReader<'_>,
        replies: &Replies<ReadLogReply>,
    ) -> Result<(), CallError> {
        while after.index < mark.at.log_index {
            let read = self.group.log.encoded_entries(after.index + 1, mark.at.log_index + 1).await;
            let entries = read.map_err(|error| CallError::internal(error.to_string()))?;
            let last = after.index + entries.len() as u64;
            // The log id is looked up after the read, because a purge may run at the same time.
            *after = match self.group.log.log_id_at(last) {
                Some(id) if !entries.is_empty() => id,
                _ => return Err(crate::error::entry_purged(after.index + 1)),
            };

            let mark = if last == mark.at.log_index { Some(wire_mark(mark)) } else { None };
            push(replies, ReadLogReply { entries, mark }).await?;
            reader.advance(last);
        }
        Ok(())
    }
}

/// Answers each request with the file that it names, or with the manifest if it names no file.
async fn send_files(
    snapshot: SnapshotData,
    mut requests: Streaming<ReadSnapshotRequest>,
    replies: Replies<ReadSnapshotReply>,
    outgoing: &OutgoingSnapshots,
) -> Result<(), CallError> {
    while let Ok(request) = timeout(PROGRESS_LIMIT, requests.message()).await {
        // A client whose stream broke gets no response.
        let Ok(Some(ReadSnapshotRequest { file, offset })) = request else { return Ok(()) };
        if file.is_empty() {
            let timestamp = snapshot.timestamp().await.inspect_err(|_| outgoing.refused.notify_one())?;
            push(&replies, ReadSnapshotReply { manifest: snapshot.manifest(), timestamp, ..Default::default() })
                .await?;
        } else {
            send_file(&snapshot, &file, offset, &replies).await?;
        }
    }
    Err(stuck())
}

/// Sends one file of the snapshot in pieces, from `offset` to its end.
async fn send_file(
    snapshot: &SnapshotData,
    file: &str,
    mut offset: u64,
    replies: &Replies<ReadSnapshotReply>,
) -> Result<(), CallError> {
    let bytes = match snapshot.description().file(file) {
        Some(info) if offset <= info.bytes => info.bytes,
        Some(info) => {
            return Err(Malformed::new(
                "offset",
                format!("{offset} is beyond the end of {file} ({} bytes)", info.bytes),
            )
            .into());
        }
        None => return Err(Malformed::new("file", format!("{file:?} isn't in the manifest")).into()),
    };
    loop {
        let data = snapshot.read(file, offset, PIECE_BYTES).await?;
        offset += data.len() as u64;
        let end = offset == bytes || data.is_empty();
        push(replies, ReadSnapshotReply { data, end, ..Default::default() }).await?;
        if end {
            return Ok(());
        }
    }
}

/// Sends one reply, if the caller's credential is still valid. Fails if the caller doesn't take the reply in time.
async fn push<T>(replies: &Replies<T>, reply: T) -> Result<(), CallError> {
    (replies.check_caller)()?;
    // A client that disconnects ends the call by itself ([`BackupApi::answer`]).
    timeout(PROGRESS_LIMIT, replies.sender.send(Ok(reply))).await.map(drop).map_err(|_| stuck())
}

fn stuck() -> CallError {
    CallError::unavailable(reason::NOT_READY, "the backup has stalled; start it again to resume")
}

fn wire_mark(mark: &StateMark) -> WireMark {
    WireMark {
        log_index: mark.at.log_index,
        digest: Bytes::copy_from_slice(&mark.at.digest),
        audit_hash: Bytes::copy_from_slice(&mark.audit_hash),
        timestamp: mark.at.timestamp,
    }
}
