//! The on-disk Raft log: a write-ahead log with group commit. Each Raft group has one ordered stream of records, which
//! is divided into segment files.
//!
//! A write, such as `append` or `save_vote`, goes through these steps:
//!
//! 1. The call adds its records to a queue. An append also adds its entries to the in-memory index and cache.
//! 2. The Log lane writes all queued records to the segment files, and syncs them with one `fdatasync`.
//! 3. The Log lane acknowledges the records by running their callbacks, in order.
//!
//! The *Log lane* is the thread that writes the log (`blocking.rs`). A *position* is a byte offset from the beginning
//! of the stream. Positions keep increasing even when segment files are reused. A record gets its position when it is
//! queued, so records reach the disk in queue order.
//!
//! ```text
//! record.rs       defines the format of a record
//! segment.rs      creates, names and reuses segment files
//! index.rs        maps each entry to its position, and to the leader that proposed it
//! cache.rs        keeps the newest entries in memory
//! writer.rs       writes and syncs queued records, starts new segments, and reclaims purged segments
//! anchor.rs       maintains a file that records how far the log has been synced
//! lost_files.rs   detects files that were deleted while open, and restores them
//! scrub.rs        verifies stored entries in the background
//! recovery.rs     reads the files at startup, truncates a torn tail, and detects corruption
//! sync_times.rs   keeps a histogram of sync durations
//! ```
//!
//! Invariants
//! * Votes and entries share one stream, so if a record is recovered after a crash, all earlier records are recovered
//!   too.
//! * A record is acknowledged only after it is synced, and records are acknowledged in stream order.
//! * An entry is evicted from the cache only after it has been written to disk.
//! * A failed write or sync is never retried. The store fails permanently (`error.rs`).
//!
//! Not here: openraft's storage traits (`log_store.rs`).

mod anchor;
mod cache;
mod index;
mod lost_files;
pub mod record;
mod recovery;
mod scrub;
mod segment;
mod sync_times;
mod writer;

use std::{
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use anchor::{Anchor, AnchorFile};
use bytes::Bytes;
use cache::Cache;
use index::{EntryLocation, Index};
use lost_files::LostFiles;
pub use record::ChecksumKey;
use record::{Body, Kind, LogIdOrVote};
pub(crate) use recovery::has_records;
pub use recovery::{InspectedPart, Inspection, LostEnd, RecoveryRules, inspect, inspect_part, replace_entry};
pub use scrub::LogScrub;
use segment::Segment;
pub use sync_times::SyncHistogram;
use sync_times::SyncTimes;
pub(crate) use writer::OnDurable;
use writer::{Queue, SegmentWriter};

use crate::{
    RecentMean,
    blocking::{Blocking, Lane, run_blocking},
    error::{Fatal, StoreError},
    identity::{DataDirectory, OpenIdentity},
    type_config::{self, Entry, LogId, Vote},
    vfs::Vfs,
};

/// Sizes and limits of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// The size of a segment. Larger segments are changed less often, and smaller ones let purged space be reused
    /// sooner.
    pub segment_bytes: u64,
    /// The newest entries stay in memory up to this size. Replication and applying read older ones from the disk.
    pub cache_bytes: u64,
    /// The size of entries in one message to a follower; at least one entry is sent.
    pub append_bytes_max: u64,
    /// How many purged segments are kept for reuse, because a sync of existing blocks needs no journal commit of the
    /// file system. It should be at least as many as one purge frees, so that no new files are needed.
    pub spares_max: usize,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, cache_bytes: 32 << 20, append_bytes_max: 1 << 20, spares_max: 4 }
    }
}

/// The parameters for opening a log.
pub struct LogSetup {
    /// The directory of the group's segments. The anchor is the file `ANCHOR` next to this directory.
    pub dir: PathBuf,
    pub group: u32,
    pub config: LogConfig,
    /// Whether this node had a log before, so that an empty directory is a loss and not a first start.
    pub must_exist: bool,
    /// The last index that the node's own snapshot covers. Older segments that end by then may be damaged.
    pub snapshot_index: Option<u64>,
    /// The key of the checksums, if the log is created now.
    pub new_key: ChecksumKey,
    /// The data directory that the log must belong to. With `None`, the log of any node is accepted.
    pub owner: Option<DataDirectory>,
}

/// The open log of one group.
pub(crate) struct Log {
    dir: PathBuf,
    group: u32,
    pub(crate) config: LogConfig,
    vfs: Arc<dyn Vfs>,
    /// The identity of the data directory that the log belongs to, if the log has an owner.
    identity: Option<Arc<OpenIdentity>>,
    blocking: Arc<dyn Blocking>,
    pub(crate) fatal: Fatal,
    /// The log's state in memory. Its lock is never held during disk I/O.
    memory: Mutex<LogMemory>,
    /// The writer of the current segment. Only the Log lane uses it, so its lock is never contended.
    writer: Mutex<SegmentWriter>,
    spares: Mutex<segment::Spares>,
    /// The anchor's file, which the Spare lane updates. A log whose lost end was accepted has none until it is
    /// closed.
    anchor_file: Mutex<Option<AnchorFile>>,
    sync_times: SyncTimes,
    /// This mean includes the writes and the waits for the Log lane, because a commit waits for these too.
    recent_sync_time: RecentMean,
}

/// The part of the log that is in memory. It is ahead of the disk by what is queued.
pub(crate) struct LogMemory {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) index: Index,
    cache: Cache,
    /// The segments whose files exist, oldest first.
    segments: Vec<Arc<Segment>>,
    queue: Queue,
    /// The point that the last sync has reached, and that the next update of the anchor records.
    durable_end: Anchor,
    /// Whether `durable_end` has advanced since the last update of the anchor was queued.
    is_anchor_stale: bool,
    /// The position that the last periodic update has written to the anchor.
    anchored_position: u64,
    pub(crate) skipped: Skipped,
    /// Whether the log rejects entries and votes, because its final anchor wouldn't cover them.
    is_closed: bool,
    lost_files: LostFiles,
}

/// The segments that recovery has skipped, and that have yet to be removed.
#[derive(Default)]
pub(crate) struct Skipped {
    pub(crate) paths: Vec<PathBuf>,
    /// The last skipped entry, if no record has purged it. The index treats it as purged already.
    pub(crate) last_entry: Option<LogId>,
}

/// Entries to read: the first ones from the disk, the others already in memory.
pub(crate) struct Selection {
    on_disk: Vec<EntryOnDisk>,
    in_memory: Vec<Entry>,
}

/// What a read does if a committed entry is unreadable because its segment is lost (`lost_files.rs`).
#[derive(Clone, Copy)]
pub(crate) enum IfLost {
    /// The store fails, because this replica needs the entry itself.
    Fail,
    /// The read returns no entries, because a snapshot can take their place.
    ReturnNothing,
}

/// An entry to read from its file. Holding its segment keeps the file from being reused.
struct EntryOnDisk {
    segment: Arc<Segment>,
    index: u64,
    location: EntryLocation,
}

impl Log {
    /// Recovers the log, or creates it, on the Log lane. Blocks on a disk.
    pub(crate) async fn open(
        setup: LogSetup,
        accepts_lost_end: bool,
        vfs: Arc<dyn Vfs>,
        blocking: Arc<dyn Blocking>,
        fatal: Fatal,
    ) -> Result<Arc<Self>, StoreError> {
        let lane = blocking.clone();
        run_blocking(&*lane, Lane::Log, move || recovery::open(setup, accepts_lost_end, vfs, blocking, fatal)).await
    }

    pub(crate) fn memory(&self) -> MutexGuard<'_, LogMemory> {
        self.memory.lock().unwrap_or_else(crate::panics::poisoned)
    }

    /// Queues `entries`; `done` is called once they are durable. They are readable when this returns.
    pub(crate) fn append(self: &Arc<Self>, entries: impl Iterator<Item = Entry>, done: OnDurable) -> io::Result<()> {
        let mut memory = self.open_memory()?;
        let mut entries = entries.peekable();
        let mut done = Some(done);
        if entries.peek().is_none() {
            // There are no entries. An empty record carries the callback, so that it is called in order.
            self.queue(&mut memory, Kind::Mark, LogIdOrVote::NONE, Body::default(), done.take());
        }

        while let Some(entry) = entries.next() {
            let (header, payload) = type_config::encode_entry(&entry);
            let body = Body { header: Some(header), payload };
            let body_bytes = body.len() as u32;
            memory.index.check_next(entry.log_id).map_err(io::Error::other)?;
            // The last entry carries the callback.
            let done = if entries.peek().is_none() { done.take() } else { None };
            let position = self.queue(&mut memory, Kind::Entry, entry.log_id.into(), body, done);
            memory.index.append(entry.log_id, EntryLocation { position, body_bytes });
            memory.cache.push(entry, body_bytes);
        }

        self.evict(&mut memory);
        self.wake(memory);
        Ok(())
    }

    /// Queues `vote`; `done` is called once it is durable.
    pub(crate) fn save_vote(self: &Arc<Self>, vote: Vote, done: OnDurable) -> io::Result<()> {
        let mut memory = self.open_memory()?;
        self.queue(&mut memory, Kind::Vote, vote.into(), Body::default(), Some(done));
        memory.vote = Some(vote);
        self.wake(memory);
        Ok(())
    }

    /// Calls `done` once everything that was queued before is durable: at once, if the writer is idle.
    pub(crate) fn when_durable(self: &Arc<Self>, done: OnDurable) -> io::Result<()> {
        let mut memory = self.running_memory()?;
        if memory.queue.is_idle() {
            drop(memory);
            done.io_completed(Ok(()));
            return Ok(());
        }
        self.queue(&mut memory, Kind::Mark, LogIdOrVote::NONE, Body::default(), Some(done));
        self.wake(memory);
        Ok(())
    }

    /// Rejects further entries and votes, and starts a last sync, which also covers the writer's unsynced mark.
    pub(crate) fn begin_closing(self: &Arc<Self>) {
        let Ok(mut memory) = self.open_memory() else { return };
        memory.is_closed = true;
        self.queue(&mut memory, Kind::Mark, LogIdOrVote::NONE, Body::default(), None);
        self.wake(memory);
    }

    /// Writes the final anchor, after the work that is queued on the log's lanes. Blocks on a disk.
    pub(crate) async fn finish_closing(self: &Arc<Self>) -> Result<(), StoreError> {
        self.wait_for_lanes().await;
        let log = self.clone();
        run_blocking(&*self.blocking, Lane::Spare, move || log.write_final_anchor()).await
    }

    /// Waits for the writer's current step, and for the recycling of segments that the step has queued.
    pub(crate) async fn wait_for_lanes(&self) {
        run_blocking(&*self.blocking, Lane::Log, || ()).await;
        run_blocking(&*self.blocking, Lane::Spare, || ()).await;
    }

    /// Notes the last committed entry. It is written with the next record, or by [`Self::write_committed`].
    pub(crate) fn save_committed(&self, committed: Option<LogId>) -> io::Result<()> {
        self.running_memory()?.committed = committed;
        Ok(())
    }

    /// Queues a record with the last committed entry, if the writer is idle and no synced record names that entry yet.
    pub(crate) fn write_committed(self: &Arc<Self>) -> io::Result<()> {
        let mut memory = self.running_memory()?;
        if memory.queue.is_idle() && memory.queue.committed() != memory.committed {
            self.queue(&mut memory, Kind::Mark, LogIdOrVote::NONE, Body::default(), None);
            self.wake(memory);
        }
        Ok(())
    }

    /// Removes the entries after `after`, or all entries if it is `None`. The removal isn't durable when this returns,
    /// but becomes durable before anything that is queued later.
    pub(crate) fn truncate_after(self: &Arc<Self>, after: Option<LogId>) -> io::Result<()> {
        let mut memory = self.running_memory()?;
        self.queue(&mut memory, Kind::Truncate, LogIdOrVote::of(after), Body::default(), None);
        memory.index.truncate_after(after.map(|id| id.index));
        let next = memory.index.next_or_first();
        memory.cache.truncate(next);
        self.wake(memory);
        Ok(())
    }

    /// Begins a new segment, unless the current one is intact and holds no entry. Returns the index of the last entry.
    pub(crate) fn start_new_segment(self: &Arc<Self>) -> io::Result<u64> {
        let mut memory = self.open_memory()?;
        let last_index = memory.index.last().map_or(0, |id| id.index);
        let last_in_older_segments = memory.index.last_before(memory.queue.segment_start());
        let is_lost = memory.segments.last().is_some_and(|segment| segment.is_lost());
        if !is_lost && last_in_older_segments == memory.index.last_before(memory.queue.end()) {
            return Ok(last_index);
        }
        memory.roll();
        let position = self.queue(&mut memory, Kind::Mark, LogIdOrVote::NONE, Body::default(), None);
        // If all entries are purged already, no further purge would free the lost segment.
        if is_lost && memory.index.first_position().is_none() {
            memory.queue.reclaim_to(position);
        }
        self.wake(memory);
        Ok(last_index)
    }

    /// Removes the entries up to `upto`, inclusive. Their space is reused once that is durable.
    pub(crate) fn purge(self: &Arc<Self>, upto: LogId) -> io::Result<()> {
        let mut memory = self.running_memory()?;
        let position = self.queue(&mut memory, Kind::Purge, upto.into(), Body::default(), None);
        memory.index.purge(upto);
        let first = memory.index.first();
        memory.cache.purge(first);
        let keep_from = memory.index.first_position().unwrap_or(position);
        memory.queue.reclaim_to(keep_from);
        self.wake(memory);
        Ok(())
    }

    /// Selects the entries of `start..end` that the log holds, as far as their bodies fit into `bytes_max`. The first
    /// entry always fits.
    pub(crate) fn select(&self, start: u64, end: u64, bytes_max: u64) -> io::Result<Selection> {
        let memory = self.running_memory()?;
        let start = start.max(memory.index.first());
        let held_end = end.min(memory.index.next_or_first());
        let end = memory.index.end_within(start, held_end, bytes_max).max(start);

        let cached_from = memory.cache.first().unwrap_or(end).clamp(start, end);
        let on_disk = (start..cached_from).map(|index| memory.entry_on_disk(index)).collect();
        Ok(Selection { on_disk, in_memory: memory.cache.range(cached_from, end) })
    }

    /// Reads a selection. Blocks on a disk only for entries that are no longer in memory. A failed read is fatal for
    /// the store, unless `if_lost` allows it.
    pub(crate) async fn read(self: &Arc<Self>, selection: Selection, if_lost: IfLost) -> io::Result<Vec<Entry>> {
        let Selection { on_disk, mut in_memory } = selection;
        if on_disk.is_empty() {
            return Ok(in_memory);
        }

        // No snapshot can replace an uncommitted entry, so a leader that has lost one could never commit again.
        let replaceable_end = match if_lost {
            IfLost::Fail => 0,
            IfLost::ReturnNothing => self.memory().committed.map_or(0, |committed| committed.index + 1),
        };
        let group = self.group;
        let read = run_blocking(&*self.blocking, Lane::Entries, move || {
            let mut entries = Vec::with_capacity(on_disk.len() + in_memory.len());
            for EntryOnDisk { segment, index, location } in on_disk {
                match read_entry(&segment, group, index, location) {
                    Ok(entry) => entries.push(entry),
                    Err(error) => {
                        segment.check_length();
                        let is_replaceable = segment.is_lost() && index < replaceable_end;
                        return if is_replaceable { Ok(Vec::new()) } else { Err(error) };
                    }
                }
            }
            entries.append(&mut in_memory);
            Ok(entries)
        });
        read.await.map_err(|error| io::Error::other(self.fatal.raise(error)))
    }

    /// Locks the memory, or fails if the store has failed.
    ///
    /// The check is made under the lock, so that no callback is lost: one that was queued before the failure is called
    /// with the error (`writer.rs`), and later calls are refused here.
    fn running_memory(&self) -> io::Result<MutexGuard<'_, LogMemory>> {
        let memory = self.memory();
        self.fatal.check()?;
        Ok(memory)
    }

    /// Locks the memory, or fails if the store has failed or the log is closed.
    fn open_memory(&self) -> io::Result<MutexGuard<'_, LogMemory>> {
        let memory = self.running_memory()?;
        if memory.is_closed {
            return Err(io::Error::other("the log is closed"));
        }
        Ok(memory)
    }

    /// Queues a record, in a new segment if the current one is full, and returns the record's position.
    ///
    /// Call this before applying the record to `memory`: a new segment's header must describe the state before the
    /// record.
    fn queue(
        &self,
        memory: &mut LogMemory,
        kind: Kind,
        subject: LogIdOrVote,
        body: Body,
        done: Option<OnDurable>,
    ) -> u64 {
        let committed = LogIdOrVote::of(memory.committed);
        if memory.queue.is_full(body.len(), self.config.segment_bytes) {
            memory.roll();
        }
        memory.queue.push(kind, subject, committed, body, done)
    }

    /// Drops the oldest cached entries while the cache is too large, but no entry that has yet to be written.
    fn evict(&self, memory: &mut LogMemory) {
        while memory.cache.bytes() > self.config.cache_bytes
            && let Some(oldest) = memory.cache.first()
            && memory.index.location(oldest).end() <= memory.queue.written()
        {
            memory.cache.evict();
        }
    }
}

impl LogMemory {
    /// Returns the log id of an entry that the log holds, or of the last one that it purged.
    pub(crate) fn log_id_at(&self, index: u64) -> Option<LogId> {
        if let Some(purged) = self.index.purged()
            && purged.index == index
        {
            return Some(purged);
        }
        let is_held = (self.index.first()..self.index.next_or_first()).contains(&index);
        if is_held { Some(self.index.log_id(index)) } else { None }
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        self.durable_end.log_fingerprint
    }

    fn entry_on_disk(&self, index: u64) -> EntryOnDisk {
        let location = self.index.location(index);
        EntryOnDisk { segment: self.segment_of(location.position), index, location }
    }

    /// Queues the header of a segment that begins now.
    fn roll(&mut self) {
        let key = self.segments.last().expect("there is a segment to write to").key;
        let head = record::SegmentHeader { key, vote: self.vote, purged: self.index.purged(), next: self.index.next() };
        self.queue.roll(head, self.index.last(), LogIdOrVote::of(self.committed));
    }

    fn segment_of(&self, position: u64) -> Arc<Segment> {
        let after = self.segments.partition_point(|segment| segment.start <= position);
        self.segments[after.checked_sub(1).expect("a segment is kept as long as the index has entries in it")].clone()
    }
}

/// Reads an entry from its segment, and verifies that it is intact and has this index. Blocks on a disk.
fn read_entry(segment: &Segment, group: u32, index: u64, location: EntryLocation) -> Result<Entry, StoreError> {
    let offset = location.position - segment.start;
    let damaged = |reason: String| StoreError::damaged(&segment.path, offset, reason);
    let mut bytes = vec![0; location.bytes() as usize];
    segment.read_at(&mut bytes, offset)?;

    let record = record::parse(&bytes, segment.key, segment.sequence, location.position, group)
        .map_err(|bad| damaged(bad.to_string()))?;
    if record.header.kind != Kind::Entry || record.header.subject.index != index {
        return Err(damaged(format!("expected entry {index}, which was written at this position")));
    }
    let range = record.body_range();
    type_config::decode_entry(Bytes::from(bytes).slice(range)).map_err(|malformed| damaged(malformed.to_string()))
}

/// Sizes and positions of a log, for metrics and for deciding when to take a snapshot.
#[derive(Clone)]
pub struct LogStats(pub(crate) Arc<Log>);

impl LogStats {
    /// Returns the number of bytes that were ever appended. It only increases.
    pub fn position(&self) -> u64 {
        self.0.memory().queue.end()
    }

    /// Returns a position that the anchor has recorded. The log can never be opened with an earlier end.
    pub fn anchored_position(&self) -> u64 {
        self.0.memory().anchored_position
    }

    /// Returns the number of bytes that were not purged, and that a restart has to read.
    pub fn bytes_unpurged(&self) -> u64 {
        let memory = self.0.memory();
        let end = memory.queue.end();
        end - memory.index.first_position().unwrap_or(end)
    }

    /// Returns the index up to which to purge, so that the remaining entries up to `last` number at most `entries_kept`
    /// and take at most `bytes_kept`. Returns `None` if there is nothing to purge, or if the log doesn't hold `last`.
    pub fn last_to_purge(&self, last: u64, entries_kept: u64, bytes_kept: u64) -> Option<u64> {
        self.0.memory().index.last_to_purge(last, entries_kept, bytes_kept)
    }

    /// Returns the index of the last durable entry.
    pub fn last_durable_index(&self) -> Option<u64> {
        let memory = self.0.memory();
        memory.index.last_before(memory.queue.durable())
    }

    /// Returns the newest vote, whether or not it is durable. A node doesn't act on a vote before this method returns
    /// it.
    pub fn vote(&self) -> Option<Vote> {
        self.0.memory().vote
    }

    /// Returns the index of the last entry that was purged.
    pub fn purged_index(&self) -> Option<u64> {
        self.0.memory().index.purged().map(|id| id.index)
    }

    pub fn segments_count(&self) -> usize {
        self.0.memory().segments.len()
    }

    /// Returns how many more segments the log has than it would need if each were half full. Segments that end early
    /// take as much disk space as full ones.
    pub fn surplus_segments_count(&self) -> usize {
        let memory = self.0.memory();
        let bytes = memory.queue.end() - memory.segments[0].start;
        let needed_count = 2 * bytes / self.0.config.segment_bytes;
        memory.segments.len().saturating_sub(needed_count as usize)
    }

    /// Returns the index up to which to purge in order to free the oldest `count` segments. Returns `None` if there is
    /// nothing to purge.
    pub fn last_in_oldest_segments(&self, count: usize) -> Option<u64> {
        let memory = self.0.memory();
        let last = memory.index.last_before(memory.segments.get(count)?.start)?;
        if last >= memory.index.first() { Some(last) } else { None }
    }

    /// Returns how long the disk has made nothing durable although records wait. Unlike `sync_times`, this also shows a
    /// sync that hangs.
    pub fn unsynced_for(&self) -> Duration {
        self.0.memory().queue.unsynced_for()
    }

    /// Returns the mean duration of the last few syncs, each with the write that precedes it.
    pub fn recent_sync_time(&self) -> Duration {
        self.0.recent_sync_time.get()
    }

    /// Returns the durations of the syncs since the log was opened.
    pub fn sync_times(&self) -> SyncHistogram {
        self.0.sync_times.read()
    }
}
