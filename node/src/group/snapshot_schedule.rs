//! Decides when to take a snapshot, and how much of the log to purge afterwards.
//!
//! A snapshot is taken when the log has grown by a configured number of bytes, on request, or when the scrubber has
//! found damage. openraft's own policy isn't used because it counts entries, and an entry may hold one transfer or
//! eight thousand.
//!
//! Before each snapshot, the node starts a new log segment, and waits until all entries in the older segments are
//! applied. The snapshot then covers those segments completely, so damage to them can't prevent the node from starting.
//!
//! A purge keeps some of the entries that the snapshot covers, so that a peer that was briefly away can catch up from
//! the log. The number and total size of these entries are limited, because a restart reads the whole remaining log.
//!
//! A peer that receives a snapshot then needs the entries that follow it. If a newer snapshot purged those entries, the
//! peer would need that snapshot too, and under load might never catch up. The node therefore postpones the next
//! snapshot while a peer or a backup is reading the current one. A purge also keeps the entries that a backup hasn't
//! read yet (`log_readers.rs`), and those that another voter is missing (`status/members.rs`).
//!
//! Invariants
//! * The log that is kept for a peer or a backup is limited to `LOG_GROWTH_FACTOR_MAX` times the *snapshot interval*,
//!   which is the configured number of log bytes between two snapshots.
//! * If the disk has less room than that before it becomes low (`disk_space.rs`), the limit drops to the remaining
//!   room, but never below one snapshot interval. The entries kept for peers and backups are therefore purged before
//!   the disk runs low.
//! * Frequent snapshots can't fill the disk with nearly empty segments, although each snapshot starts a new segment and
//!   every segment takes up its full size. The log has at most `SURPLUS_SEGMENTS_MAX` more segments than its entries
//!   need.
//! * The limits apply to each voter and backup separately. If an absent voter falls too far behind, the node stops
//!   keeping entries for that voter, but still keeps the entries that a backup needs.
//!
//! Not here: the contents of a snapshot (`raft-store`), sending it (`peers/snapshot_sender.rs`).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use jangbu_proto::reason;
use jangbu_raft_store::{LogStats, LogStore, Raft};
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout, timeout_at};

use super::{applied_index::AppliedIndex, disk_space::DiskSpace, log_readers::LogReaders};
use crate::{
    config::Storage,
    error::CallError,
    peers::{Common, Peers},
    status::members::Members,
};

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// How many times larger than usual the log may grow while a peer or a backup needs it.
const LOG_GROWTH_FACTOR_MAX: u64 = 64;

/// How long a requested snapshot is awaited before it is requested again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// How long a snapshot waits for a new segment and for the entries before it. Without a quorum, they are never applied.
const NEW_SEGMENT_WAIT_MAX: Duration = Duration::from_secs(5);

/// How many surplus segments stay in the log behind a snapshot. A segment takes its full size on disk, however early a
/// snapshot ends it.
const SURPLUS_SEGMENTS_KEPT: usize = 4;

/// The number of surplus segments from which a snapshot begins no new one. Only a log that is kept for a voter or a
/// backup has that many.
const SURPLUS_SEGMENTS_MAX: usize = 16;

pub struct SnapshotSchedule {
    raft: Raft,
    log_store: LogStore,
    log: LogStats,
    applied: AppliedIndex,
    after_log_bytes: u64,
    /// The most entries that stay in the log behind a snapshot.
    log_retention_entries: u64,
    /// The most bytes that stay in the log behind a snapshot.
    log_retention_bytes: u64,
    /// The most bytes of log that are kept for another voter.
    absent_voter_log_bytes: u64,
    disk_space: Arc<DiskSpace>,
    peers: Arc<Common>,
    pub log_readers: LogReaders,
    members: Members,
}

impl SnapshotSchedule {
    pub fn new(
        storage: &Storage,
        raft: Raft,
        log_store: LogStore,
        applied: AppliedIndex,
        disk_space: Arc<DiskSpace>,
        peers: &Peers,
        members: Members,
    ) -> Self {
        Self {
            raft,
            log: log_store.stats(),
            log_store,
            applied,
            after_log_bytes: storage.snapshot_after_log_bytes,
            log_retention_entries: storage.log_retention_entries,
            log_retention_bytes: storage.log_retention_bytes,
            absent_voter_log_bytes: storage.absent_voter_log_bytes,
            disk_space,
            peers: peers.common.clone(),
            log_readers: LogReaders::default(),
            members,
        }
    }

    /// Runs until openraft has ended.
    pub async fn run(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.take_when_due() => {}
            () = self.purge_behind_them() => {}
        }
    }

    /// Triggers a snapshot whenever the log has grown enough, until Raft stops.
    async fn take_when_due(&self) {
        let mut ticks = interval(CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let transfers = &self.peers.outgoing_snapshots;
        let mut position_at_last_snapshot = 0;
        loop {
            ticks.tick().await;
            let log_bytes = self.log.bytes_unpurged();
            let position = self.log.position();
            // Entries that are kept behind the last snapshot don't count twice, and purged entries don't count at all.
            let new_bytes = log_bytes.min(position - position_at_last_snapshot);
            let due_bytes =
                if transfers.need_log(Instant::now()) { self.retained_bytes_max() } else { self.after_log_bytes };
            if new_bytes >= due_bytes {
                position_at_last_snapshot = position;
                tracing::info!(applied = self.applied.get(), log_bytes, "taking a snapshot");
                if !self.trigger().await {
                    return;
                }
            }
        }
    }

    /// Begins a new segment and triggers a snapshot. Blocks on the disk. Returns false if Raft has stopped.
    pub async fn trigger(&self) -> bool {
        self.begin_segment(NEW_SEGMENT_WAIT_MAX).await;
        self.raft.trigger().snapshot().await.is_ok()
    }

    /// Begins a new segment, and waits until the entries before it are applied. Gives up after `wait_max`, because the
    /// snapshot is needed in any case.
    async fn begin_segment(&self, wait_max: Duration) {
        if self.log.surplus_segments_count() >= SURPLUS_SEGMENTS_MAX {
            return;
        }
        let deadline = Instant::now() + wait_max;
        // Without a spare, the new segment's syncs would be slower, and a full disk would stop the node.
        let has_spare = timeout_at(deadline, self.log_store.prepare_spare()).await.unwrap_or(false);
        if has_spare && let Ok(last_index) = self.log_store.start_new_segment() {
            self.applied.reached(last_index, deadline).await;
        }
    }

    /// Purges the log after each snapshot. Also checks periodically, because more can be purged when a backup or a
    /// voter has advanced, or the disk has filled. Runs until Raft stops.
    async fn purge_behind_them(&self) {
        let mut taken = self.raft.watch_snapshot_progress();
        loop {
            let has_raft_ended = matches!(timeout(CHECK_EVERY, taken.changed()).await, Ok(Err(_)));
            if has_raft_ended {
                return;
            }
            let Some(snapshot) = taken.get() else { continue };
            let Some(upto) = self.last_to_purge(snapshot.index) else { continue };
            if self.raft.trigger().purge_log(upto).await.is_err() {
                return;
            }
            // openraft postpones the purge while it sends those entries to a peer. On a filling disk that replication
            // is ended (`peers/network.rs`).
            if self.log.bytes_unpurged() >= self.disk_space.room_bytes() {
                self.peers.urgent_purge_index.store(upto, Ordering::Relaxed);
            }
        }
    }

    /// Returns the last entry to purge behind a snapshot, or `None` if there is nothing to purge.
    fn last_to_purge(&self, snapshot_index: u64) -> Option<u64> {
        let by_size = self.log.last_to_purge(snapshot_index, self.log_retention_entries, self.log_retention_bytes);
        let excess_count = self.log.surplus_segments_count().saturating_sub(SURPLUS_SEGMENTS_KEPT);
        let by_segments = self.log.last_in_oldest_segments(excess_count).filter(|last| *last <= snapshot_index);
        let upto = by_size.max(by_segments)?;
        let purged_index = self.log.purged_index().unwrap_or(0);
        let spared = self.spare_voters(upto, purged_index).min(self.spare_readers(upto, purged_index));
        if spared == upto || spared > purged_index { Some(spared) } else { None }
    }

    /// Lowers `upto` to the position of the slowest reader whose unread entries are within the limits.
    fn spare_readers(&self, upto: u64, purged_index: u64) -> u64 {
        let lowest_index = self.lowest_position_within(self.retained_bytes_max()).unwrap_or(purged_index);
        let upto = self.log_readers.slowest(lowest_index).unwrap_or(upto).min(upto);
        if let Some(read_index) = self.log_readers.slowest(purged_index).filter(|index| *index < upto) {
            tracing::warn!(
                read_index,
                upto,
                log_bytes = self.log.bytes_unpurged(),
                "purging entries that a backup hasn't read, because the log is too large or the disk is filling up; \
                 the backup will have a gap"
            );
        }
        upto
    }

    /// Lowers `upto` to the position of the slowest other voter whose missing entries are within the limits.
    fn spare_voters(&self, mut upto: u64, purged_index: u64) -> u64 {
        let own_id = self.peers.identity.node_id;
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let voters: Vec<u64> = membership.membership().voter_ids().collect();
        if voters.is_empty() {
            // Raft has just started, and has yet to publish its membership.
            return purged_index;
        }
        if self.absent_voter_log_bytes == 0 || !voters.contains(&own_id) {
            return upto;
        }

        let bytes_max = self.voter_log_bytes_max();
        let lowest_index = self.lowest_position_within(bytes_max).unwrap_or(purged_index);
        for voter in voters.into_iter().filter(|voter| *voter != own_id) {
            let index = self.members.reports().durable_index_or_assume(voter, purged_index);
            if index >= lowest_index {
                upto = upto.min(index);
            } else if (purged_index..upto).contains(&index) {
                tracing::warn!(
                    voter,
                    index,
                    bytes_max,
                    "no longer retaining the log for a voter; it may need a snapshot"
                );
            }
        }
        upto
    }

    /// Returns how much log may be kept for a voter now. None is kept if a refused snapshot could fit without the log.
    fn voter_log_bytes_max(&self) -> u64 {
        match self.disk_space.take_snapshot_shortfall_bytes() {
            Some(shortfall_bytes) if shortfall_bytes <= self.log.bytes_unpurged() => 0,
            _ => self.absent_voter_log_bytes.min(self.retained_bytes_max()),
        }
    }

    /// Returns the lowest index that is followed by at most `bytes_max` of log, or `None` if the whole log is smaller.
    fn lowest_position_within(&self, bytes_max: u64) -> Option<u64> {
        self.log.last_to_purge(self.log.last_durable_index()?, u64::MAX, bytes_max)
    }

    /// Returns the position that this node reports to the other voters: the last entry that is applied and durable.
    /// Neither a power failure nor a new leader can remove the entries up to it.
    pub fn durable_index(&self) -> u64 {
        let stored_index = self.log.last_durable_index().max(self.log.purged_index());
        self.applied.get().min(stored_index.unwrap_or(0))
    }

    /// How large the log may be while a peer or a backup needs it. The room on the disk shrinks as the log grows, so
    /// the log takes at most half of the room that there would be without it. The other half is for what is written
    /// until the purge.
    fn retained_bytes_max(&self) -> u64 {
        let with_large_disk = self.after_log_bytes.saturating_mul(LOG_GROWTH_FACTOR_MAX);
        self.disk_space.room_bytes().clamp(self.after_log_bytes, with_large_disk)
    }

    /// Takes a snapshot of at least what is applied now; returns its index. Blocks on the disk.
    pub async fn take(&self, deadline: Instant) -> Result<u64, CallError> {
        if self.applied.get() == 0 {
            return Err(CallError::precondition(reason::NOT_INITIALIZED, "there is no state to snapshot yet"));
        }
        // The other half of the time is left for the snapshot itself.
        let half_of_the_time = deadline.saturating_duration_since(Instant::now()) / 2;
        self.begin_segment(half_of_the_time.min(NEW_SEGMENT_WAIT_MAX)).await;

        let applied = self.applied.get();
        let mut progress = self.raft.watch_snapshot_progress();
        let taken = async {
            loop {
                self.raft.trigger().snapshot().await.map_err(|fatal| CallError::internal(fatal.to_string()))?;
                // openraft ignores the trigger while it takes a snapshot, which may be too old. So the trigger is
                // repeated.
                let taken = progress.wait_until(move |at| at.as_ref().is_some_and(|id| id.index >= applied));
                match timeout(RETRY_AFTER, taken).await {
                    Ok(Ok(at)) => return Ok(at.map_or(0, |id| id.index)),
                    Ok(Err(_)) => return Err(crate::error::shutting_down()),
                    Err(_) => {}
                }
            }
        };
        let late = || CallError::unavailable(reason::NOT_READY, "the snapshot is still being taken; check again later");
        timeout_at(deadline, taken).await.unwrap_or_else(|_| Err(late()))
    }
}
