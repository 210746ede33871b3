//! Sends a snapshot to a replica that is too far behind to catch up from the log.
//!
//! 1. The sender offers the snapshot by sending its manifest (the list of its files).
//! 2. The receiver replies with the files that it needs, and the offset at which to start in each.
//! 3. The sender streams those files in chunks, followed by an end marker.
//! 4. The receiver installs the snapshot, and replies with its current Raft vote.
//!
//! The receiver requests only the data that it is missing, so an interrupted transfer of the same snapshot resumes.
//!
//! Invariants
//! * A node doesn't offer a snapshot if its state is known to be damaged.
//! * If the receiver rejects a snapshot as damaged or unusable, this node verifies its own files
//!   (`integrity/scrubber.rs`). A snapshot that the receiver can't open is offered again only after
//!   `OFFER_AGAIN_AFTER`.
//! * Transfers to read replicas have the lowest priority. Only one read replica receives a snapshot at a time. Its
//!   transfer pauses whenever this node is sending a snapshot to a member that isn't a read replica.
//! * Read replicas aren't trusted. If one rejects a snapshot, this node doesn't verify its files or take a new
//!   snapshot.
//! * A transfer fails if it makes no progress for `snapshot_progress_timeout`. The sender allows extra time, in
//!   proportion to the snapshot's size, for the steps in which the receiver verifies the files.
//!
//! Not here: the receiving side (`snapshot_receiver.rs`), the contents of a snapshot (`raft-store`).

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use futures_util::stream;
use jangbu_proto::{
    cluster::v1::{
        FileWant, SnapshotChunk, SnapshotEnd, SnapshotInstalled, SnapshotMessage, SnapshotOffer, SnapshotReply,
        snapshot_message::Message as Sent, snapshot_reply::Message as Replied,
    },
    reason,
};
use jangbu_raft_store::{SnapshotData, TypeConfig, Vote};
use openraft::{
    errors::{RPCError, StreamingError, Unreachable},
    raft::SnapshotResponse,
};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Streaming};

use super::{
    Link, convert,
    errors::{ignored_response, network_error, rpc_error},
    refusals::Refusals,
};

/// The size of one chunk: a few of them fit the stream's window.
const CHUNK_BYTES: usize = 1 << 20;

/// The number of chunks that are read ahead of the network.
const CHUNKS_AHEAD: usize = 2;

/// The time to install a snapshot, as a multiple of the progress timeout. The time to verify it is added.
const INSTALL_LIMITS: u32 = 60;

/// The lowest rate of verification that the sender waits for. It allows two reads of every file on a slow, busy disk.
const VERIFIED_BYTES_PER_SECOND_MIN: u64 = 10 << 20;

/// The time after which an unanswered offer counts as a transfer. A refusal takes less time, so the peer is probably
/// verifying many files.
const SLOW: Duration = Duration::from_secs(1);

/// How long a snapshot that its receiver couldn't open isn't offered again: the cause may have been temporary, but
/// megabytes must not be sent in a loop.
const OFFER_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// The pause after a receiver had no disk space. It gives the receiver time to purge its log, and limits how often a
/// large manifest is sent.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(3);

/// How long the log is kept after a transfer, so that the peer can read the entries that follow the snapshot.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

type Failure = StreamingError<TypeConfig>;

/// Counts the snapshots that this node is sending, to peers and to backups.
#[derive(Default)]
pub struct OutgoingSnapshots {
    transfers: Mutex<Transfers>,
    /// This is notified when a snapshot can't be read, or a peer refuses it as damaged. It wakes the scrubber.
    pub refused: Notify,
    refusals: Mutex<Refusals>,
    /// A transfer to a read replica holds this lock.
    read_replica_turn: tokio::sync::Mutex<()>,
    /// Each transfer to another member subscribes to this channel, which is therefore closed while there is none.
    urgent: watch::Sender<()>,
}

#[derive(Default)]
struct Transfers {
    in_progress: usize,
    last_ended: Option<Instant>,
}

/// A guard that counts as one transfer in progress until it is dropped.
pub struct OutgoingSnapshot<'a>(&'a OutgoingSnapshots);

impl OutgoingSnapshots {
    pub fn begin(&self) -> OutgoingSnapshot<'_> {
        self.state().in_progress += 1;
        OutgoingSnapshot(self)
    }

    /// Wakes the scrubber, unless this peer has refused too many intact snapshots.
    pub fn note_refusal(&self, peer: u64) {
        if self.refusals().record(peer, Instant::now()) {
            self.refused.notify_one();
        }
    }

    pub fn refusals(&self) -> MutexGuard<'_, Refusals> {
        self.refusals.lock().expect("no holder of this lock panics")
    }

    /// Waits until no other snapshot is being sent to a member. Other read replicas wait until the guard is dropped.
    async fn take_read_replica_turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        let turn = self.read_replica_turn.lock().await;
        self.urgent.closed().await;
        turn
    }

    /// Runs `work`, which counts as a transfer once it has taken `SLOW`.
    pub async fn retain_log_if_slow<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Ok(done) = timeout(SLOW, &mut work).await {
            return done;
        }
        let _sending = self.begin();
        work.await
    }

    /// Whether a peer may still need the log behind a snapshot that it was sent.
    pub fn need_log(&self, now: Instant) -> bool {
        let transfers = self.state();
        transfers.in_progress > 0 || transfers.last_ended.is_some_and(|ended| now < ended + CATCH_UP_LIMIT)
    }

    fn state(&self) -> MutexGuard<'_, Transfers> {
        self.transfers.lock().expect("no holder of this lock panics")
    }
}

impl Drop for OutgoingSnapshot<'_> {
    fn drop(&mut self) {
        let mut transfers = self.0.state();
        transfers.in_progress -= 1;
        transfers.last_ended = Some(Instant::now());
    }
}

/// Sends a snapshot and returns when it is installed there. Blocks on the peer.
pub async fn send(
    link: Arc<Link>,
    vote: Vote,
    snapshot: SnapshotData,
) -> Result<SnapshotResponse<TypeConfig>, Failure> {
    if snapshot.is_of_damaged_state() {
        return Err(Unreachable::from_string("this node's state is damaged").into());
    }
    let manifest = snapshot.manifest();
    if link.unusable_snapshot().as_ref() == Some(&manifest) {
        return Err(Unreachable::from_string("the peer can't open this snapshot").into());
    }
    let outgoing = &link.common.outgoing_snapshots;
    let _turn = if link.is_read_replica { Some(outgoing.take_read_replica_turn().await) } else { None };
    let sent = Transfer::open(link.clone(), vote, &snapshot).await;
    let sent = match sent {
        Ok(mut transfer) => {
            let result = transfer.run(&snapshot).await;
            if transfer.is_receiver_full {
                sleep(NO_SPACE_PAUSE).await;
            }
            result.inspect_err(|_| link.timeout_backoff().note_interruption(transfer.sent_bytes))
        }
        Err(error) => Err(error),
    };
    if sent.is_err() {
        link.drop_channel();
    }
    let response = sent?;
    if link.is_read_replica {
        // As with entries, a read replica must not depose the leader, nor take back its acknowledgement later.
        if response.vote != vote {
            return Err(ignored_response().into());
        }
        if let Some(last) = snapshot.description().last_log_id() {
            link.common.follower_logs.note_installed(link.id, vote.leader_id, last);
        }
    }
    Ok(response)
}

/// One `InstallSnapshot` call to a peer.
struct Transfer {
    link: Arc<Link>,
    requests: mpsc::Sender<SnapshotMessage>,
    replies: Streaming<SnapshotReply>,
    manifest: Bytes,
    /// How long the transfer may go without progress.
    limit: Duration,
    sent_bytes: usize,
    /// Whether the receiver has refused the snapshot for lack of disk space.
    is_receiver_full: bool,
}

impl Transfer {
    /// Starts the call, with the offer of the snapshot as its first message.
    async fn open(link: Arc<Link>, vote: Vote, snapshot: &SnapshotData) -> Result<Self, RPCError<TypeConfig>> {
        let limit = link.common.timings.snapshot_progress_timeout;
        let offer = SnapshotOffer {
            envelope: Some(link.envelope()),
            vote: Some(convert::vote_to_wire(&vote)),
            manifest: snapshot.manifest(),
        };
        let (requests, outgoing) = mpsc::channel(CHUNKS_AHEAD);
        requests.try_send(message(Sent::Offer(offer))).expect("the channel is empty");
        let outgoing = stream::unfold(outgoing, |mut outgoing| async { Some((outgoing.recv().await?, outgoing)) });
        let failed = |status| rpc_error(&link, status);
        let mut client = link.client().map_err(failed)?;
        let replies = timeout(limit, client.install_snapshot(outgoing)).await.map_err(late)?.map_err(failed)?;
        Ok(Self {
            link,
            requests,
            replies: replies.into_inner(),
            manifest: snapshot.manifest(),
            limit,
            sent_bytes: 0,
            is_receiver_full: false,
        })
    }

    /// Sends the files that the receiver asks for, and waits until the receiver has installed the snapshot.
    async fn run(&mut self, snapshot: &SnapshotData) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let outgoing = self.link.common.outgoing_snapshots.clone();
        let verifying = verification_limit(snapshot.description().files.iter().map(|file| file.bytes).sum());
        // The receiver first verifies the files of an interrupted attempt.
        let want = match outgoing.retain_log_if_slow(self.reply(self.limit + verifying)).await? {
            Replied::Want(want) => want,
            // The receiver has this state already, or a newer one.
            Replied::Installed(installed) => return response(installed),
        };
        let names: BTreeSet<_> = want.files.iter().map(|wanted| &wanted.file).collect();
        if names.len() < want.files.len() {
            return Err(network_error("the receiver requested a file twice".into()));
        }

        // The transfer counts only from here on. A dead peer is offered a snapshot again and again, and no log should
        // be kept for it.
        let _sending = outgoing.begin();
        let _urgent = if self.link.is_read_replica { None } else { Some(outgoing.urgent.subscribe()) };
        for file in want.files {
            self.send_file(snapshot, file).await?;
        }
        let last_index = snapshot.description().last_log_id.as_ref().map_or(0, |id| id.index);
        self.link.common.follower_logs.note_snapshot(self.link.id, last_index);
        self.push(Sent::End(SnapshotEnd {})).await?;
        match self.reply(self.limit * INSTALL_LIMITS + verifying).await? {
            Replied::Installed(installed) => response(installed),
            Replied::Want(_) => Err(network_error("the receiver sent a second request".into())),
        }
    }

    async fn send_file(&mut self, snapshot: &SnapshotData, want: FileWant) -> Result<(), RPCError<TypeConfig>> {
        let mut offset = want.from_offset;
        loop {
            if self.link.is_read_replica {
                // If the receiver gives up meanwhile, the next attempt resumes the transfer.
                self.link.common.outgoing_snapshots.urgent.closed().await;
            }
            let data = snapshot.read(&want.file, offset, CHUNK_BYTES).await;
            if data.as_ref().is_err_and(|error| error.is_lost_data() || error.is_read_error()) {
                self.link.common.outgoing_snapshots.refused.notify_one();
            }
            let data = data.map_err(|error| network_error(format!("reading the snapshot: {error}")))?;
            if data.is_empty() {
                return Ok(());
            }
            let bytes = data.len() as u64;
            self.sent_bytes += data.len();
            self.push(Sent::Chunk(SnapshotChunk { file: want.file.clone(), offset, data })).await?;
            offset += bytes;
        }
    }

    async fn push(&mut self, sent: Sent) -> Result<(), RPCError<TypeConfig>> {
        let pushed = timeout(self.limit, self.requests.send(message(sent))).await.map_err(late)?;
        match pushed {
            Ok(()) => Ok(()),
            // The receiver has ended the call; its status has the reason.
            Err(_) => match self.reply(self.limit).await {
                Err(error) => Err(error),
                Ok(_) => Err(network_error("the stream ended".into())),
            },
        }
    }

    async fn reply(&mut self, limit: Duration) -> Result<Replied, RPCError<TypeConfig>> {
        let reply = timeout(limit, self.replies.message()).await.map_err(late)?;
        let reply = match reply {
            Ok(reply) => reply,
            Err(status) => {
                self.is_receiver_full = reason::details(&status).reason == reason::LOW_DISK_SPACE;
                self.note_refusal(&status);
                return Err(rpc_error(&self.link, status));
            }
        };
        reply.and_then(|reply| reply.message).ok_or_else(|| network_error("the receiver has disconnected".into()))
    }

    fn note_refusal(&self, status: &tonic::Status) {
        let is_damaged = status.code() == Code::InvalidArgument;
        let is_unusable = reason::details(status).reason == reason::SNAPSHOT_UNUSABLE;
        if is_unusable || (is_damaged && self.link.is_read_replica) {
            self.link.note_unusable_snapshot(self.manifest.clone(), OFFER_AGAIN_AFTER);
        }
        if (is_unusable || is_damaged) && !self.link.is_read_replica {
            self.link.common.outgoing_snapshots.note_refusal(self.link.id);
        }
    }
}

/// Returns how long a receiver may take to verify `bytes`. The connection's keepalive notices a dead receiver earlier.
fn verification_limit(bytes: u64) -> Duration {
    Duration::from_secs(bytes / VERIFIED_BYTES_PER_SECOND_MIN)
}

fn response(installed: SnapshotInstalled) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
    let vote = convert::vote_from_wire(installed.vote).map_err(|error| network_error(error.to_string()))?;
    Ok(SnapshotResponse::new(vote))
}

fn message(sent: Sent) -> SnapshotMessage {
    SnapshotMessage { message: Some(sent) }
}

fn late(_: tokio::time::error::Elapsed) -> RPCError<TypeConfig> {
    network_error("the snapshot transfer has stalled".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_log_behind_a_snapshot_is_retained_for_its_receiver() {
        let snapshots = OutgoingSnapshots::default();
        assert!(!snapshots.need_log(Instant::now()));
        let first = snapshots.begin();
        let second = snapshots.begin();
        drop(first);
        tokio::time::advance(CATCH_UP_LIMIT * 2).await;
        assert!(snapshots.need_log(Instant::now()), "another is in progress");
        drop(second);
        assert!(snapshots.need_log(Instant::now()), "it has just been installed");
        tokio::time::advance(CATCH_UP_LIMIT).await;
        assert!(!snapshots.need_log(Instant::now()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_is_retained_during_slow_work_only() {
        let snapshots = OutgoingSnapshots::default();
        let is_retained_after = async |time| {
            sleep(time).await;
            snapshots.need_log(Instant::now())
        };
        assert!(!snapshots.retain_log_if_slow(is_retained_after(SLOW / 2)).await);
        assert!(!snapshots.need_log(Instant::now()));
        assert!(snapshots.retain_log_if_slow(is_retained_after(CATCH_UP_LIMIT * 2)).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_replica_waits_for_another_and_for_a_voter() {
        let snapshots = OutgoingSnapshots::default();
        let first = snapshots.take_read_replica_turn().await;
        let mut second = pin!(snapshots.take_read_replica_turn());
        assert!(timeout(SLOW, &mut second).await.is_err());
        let to_voter = snapshots.urgent.subscribe();
        drop(first);
        assert!(timeout(SLOW, &mut second).await.is_err());
        drop(to_voter);
        assert!(timeout(SLOW, &mut second).await.is_ok());
    }

    #[test]
    fn a_receiver_has_time_to_read_a_terabyte_twice() {
        let bytes = 1 << 40;
        let disk_bytes_per_second = 50 << 20;
        assert!(verification_limit(bytes).as_secs() > 2 * bytes / disk_bytes_per_second);
    }
}
