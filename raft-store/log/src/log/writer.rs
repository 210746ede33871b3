//! Writes queued log records to disk with group commit: one sync covers all records that were queued during the
//! previous sync.
//!
//! Queueing a record starts the writer if it is idle. The writer runs on the log's I/O thread (the *Log lane*), and
//! repeats these steps until the queue is empty:
//!
//! 1. Write all queued records, with one write call per segment file.
//! 2. Call `fdatasync` once, and then run the records' callbacks in order. This step is a separate job on the Log lane,
//!    so that the simulator can inject a crash between the write and the sync.
//! 3. If the queue is now empty, write a *mark*: a small record that says how far the log is durable. The mark itself
//!    isn't synced.
//!
//! A single append costs one thread handoff, one write and one sync. The *mark* record shows recovery that the
//! preceding records were synced. If one of them turns out to be invalid, recovery then reports corruption instead of
//! discarding the record as an incomplete write (a *torn tail*).
//!
//! Invariants
//! * A segment is complete and synced before the next segment is written, so only the last segment can have a torn
//!   tail.
//! * After the first failure nothing is written, and every waiting callback gets the error.
//! * While log files are missing, the writer pauses and keeps its records queued (`lost_files.rs`).
//! * A purged segment is reused only after the log record that describes the purge is durable.
//!
//! Not here: backpressure. The queue is bounded by admission control on the leader, and by the replication window on a
//! follower.

use std::{
    io::{self, IoSlice},
    ops::Range,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use openraft::storage::IOFlushed;
use tokio::time::Instant;

use super::{
    Log, LogMemory,
    anchor::Anchor,
    record::{ALIGNMENT, Body, HEADER_BYTES, Header, Kind, LogIdOrVote, SegmentHeader, record_bytes},
    segment::{self, Segment, Spares},
};
use crate::{
    blocking::Lane,
    error::StoreError,
    type_config::{LogId, TypeConfig},
    vfs::PAGE_BYTES,
};

/// The next segment is prepared once a quarter of the current one is used: early enough not to wait for it, late enough
/// that a node with little load never spends the space.
const SPARE_WANTED_AT: u64 = 4;

/// Bodies up to this size are copied next to their header: cheaper than another slice in the call.
const COPIED_BODY_BYTES_MAX: usize = 16 << 10;

/// A callback that is called when its record is durable, or with the error that prevents this.
pub(crate) type OnDurable = IOFlushed<TypeConfig>;

/// Records that wait to be written, and the positions that the stream has reached.
pub(crate) struct Queue {
    waiting: Vec<QueuedRecord>,
    /// The time at which the writer started, or last completed a sync. It is `None` while the writer is idle.
    writing_since: Option<Instant>,
    /// Whether the writer has no next step, and waits for [`Log::resume_writer`].
    is_paused: bool,
    /// The position that the next record gets.
    end: u64,
    /// The number of the segment that the next record goes to.
    sequence: u64,
    /// The position at which the segment `sequence` starts.
    segment_start: u64,
    /// The position up to which the stream is written to the operating system, but perhaps not to the disk.
    written: u64,
    /// The position up to which the stream is synced.
    durable: u64,
    /// Nothing before this position is needed once everything queued is durable.
    keep_from: u64,
    /// The last committed entry that a record names. Only records that are synced, or queued for a sync, count.
    committed: Option<LogId>,
}

/// A record that waits to be written.
struct QueuedRecord {
    segment: u64,
    position: u64,
    kind: Kind,
    subject: LogIdOrVote,
    committed: LogIdOrVote,
    body: Body,
    done: Option<OnDurable>,
}

/// Everything that was queued when the writer took it.
struct Round {
    records: Vec<QueuedRecord>,
    end: u64,
    keep_from: u64,
}

/// A round that is written and not synced yet.
struct Written {
    end: u64,
    keep_from: u64,
    callbacks: Vec<OnDurable>,
}

/// Writes to the current segment. Only the Log lane uses it.
pub(super) struct SegmentWriter {
    current: Arc<Segment>,
    /// The position up to which the stream is synced. It is written into each header.
    durable: u64,
    gather: Gather,
    /// Whether a spare for the next segment was requested.
    spare_wanted: bool,
}

impl Queue {
    /// Returns an empty queue that continues the stream at `end`, in `segment`. Everything before `end` must be
    /// durable.
    pub(super) fn new(segment: &Segment, end: u64) -> Self {
        Self {
            waiting: Vec::new(),
            writing_since: None,
            is_paused: false,
            end,
            sequence: segment.sequence,
            segment_start: segment.start,
            written: end,
            durable: end,
            keep_from: 0,
            committed: None,
        }
    }

    /// Returns whether everything that was queued is durable, except perhaps a mark.
    pub(super) fn is_idle(&self) -> bool {
        self.writing_since.is_none() && self.waiting.is_empty()
    }

    /// Returns how long the writer has made nothing durable although records wait.
    pub(super) fn unsynced_for(&self) -> Duration {
        self.writing_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn committed(&self) -> Option<LogId> {
        self.committed
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    pub(crate) fn durable(&self) -> u64 {
        self.durable
    }

    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn segment_start(&self) -> u64 {
        self.segment_start
    }

    /// Allows the segments before `keep_from` to be reclaimed, once everything that is queued now is durable.
    pub(super) fn reclaim_to(&mut self, keep_from: u64) {
        self.keep_from = self.keep_from.max(keep_from);
    }

    /// Returns whether a record with a body of this size must go to the next segment. A record that is larger than a
    /// segment gets a segment of its own.
    pub(super) fn is_full(&self, body_bytes: usize, segment_bytes: u64) -> bool {
        let used = self.end - self.segment_start;
        let has_records = used > record_bytes(SegmentHeader::BYTES);
        has_records && used + record_bytes(body_bytes) > segment_bytes
    }

    /// Begins the next segment, with `head` as its first record. `last` is the log's last entry.
    pub(super) fn roll(&mut self, head: SegmentHeader, last: Option<LogId>, committed: LogIdOrVote) {
        self.sequence += 1;
        self.segment_start = self.end;
        let body = Body { header: None, payload: head.encode() };
        self.push(Kind::SegmentHeader, LogIdOrVote::of(last), committed, body, None);
    }

    fn take(&mut self) -> Round {
        Round { records: std::mem::take(&mut self.waiting), end: self.end, keep_from: self.keep_from }
    }

    /// Queues a record in the current segment, and returns the record's position.
    pub(super) fn push(
        &mut self,
        kind: Kind,
        subject: LogIdOrVote,
        committed: LogIdOrVote,
        body: Body,
        done: Option<OnDurable>,
    ) -> u64 {
        let position = self.end;
        self.end += record_bytes(body.len());
        self.committed = committed.log_id();
        self.waiting.push(QueuedRecord { segment: self.sequence, position, kind, subject, committed, body, done });
        position
    }
}

impl SegmentWriter {
    pub(super) fn new(current: Arc<Segment>, durable: u64) -> Self {
        Self { current, durable, gather: Gather::default(), spare_wanted: false }
    }

    /// Encodes a record, and adds it to the next write.
    fn stage(&mut self, record: &QueuedRecord, group: u32) {
        let header = Header {
            segment: record.segment,
            position: record.position,
            durable: self.durable,
            group,
            kind: record.kind,
            body_bytes: record.body.len() as u32,
            body_checksum: record.body.checksum(self.current.key),
            subject: record.subject,
            committed: record.committed,
        };
        self.gather.push(&header.encode(self.current.key), record.position, &record.body);
    }

    /// Writes everything that was staged, in one call.
    ///
    /// If the write begins a new page and ends within it, the page is filled up with zeros. To write only a part of a
    /// page that isn't cached, the kernel would first read the page from the disk.
    fn write_staged(&mut self, segment_bytes: u64) -> Result<(), StoreError> {
        let Some(positions) = self.gather.positions.clone() else { return Ok(()) };
        let offset = positions.start - self.current.start;
        let end = positions.end - self.current.start;

        let page_bytes = PAGE_BYTES as u64;
        let last_page_start = end / page_bytes * page_bytes;
        if offset <= last_page_start {
            let padded_end = end.next_multiple_of(page_bytes).min(segment_bytes);
            let zeros_count = padded_end.saturating_sub(end);
            self.gather.copy(&[0; PAGE_BYTES][..zeros_count as usize]);
        }

        let written = self.current.file.write_vectored_at(&self.gather.slices(), offset);
        self.gather.clear();
        written.map_err(|error| StoreError::io("write", &self.current.path, error))
    }

    fn sync(&mut self, end: u64) -> Result<(), StoreError> {
        self.current.sync()?;
        self.durable = end;
        Ok(())
    }
}

impl Log {
    /// Starts the writer if it is idle. Takes the lock guard, so that nothing can be queued between the check and the
    /// start.
    pub(super) fn wake(self: &Arc<Self>, mut memory: MutexGuard<'_, LogMemory>) {
        if memory.queue.writing_since.is_none() && !memory.queue.waiting.is_empty() {
            memory.queue.writing_since = Some(Instant::now());
            drop(memory);
            self.next_step(Self::write_step);
        }
    }

    pub(super) fn spares(&self) -> MutexGuard<'_, Spares> {
        self.spares.lock().expect("no disk work is done under this lock")
    }

    fn writer(&self) -> MutexGuard<'_, SegmentWriter> {
        self.writer.lock().expect("a panic on the Log lane ends the process")
    }

    /// Queues a step of the writer on the Log lane, and doesn't wait for it.
    fn next_step(self: &Arc<Self>, step: impl FnOnce(&Arc<Self>) + Send + 'static) {
        let log = self.clone();
        drop(self.blocking.run(Lane::Log, Box::new(move || step(&log))));
    }

    /// Writes everything that is queued, and then schedules its sync.
    fn write_step(self: &Arc<Self>) {
        let mut memory = self.memory();
        if memory.lost_files.unresolved.is_some() {
            memory.queue.is_paused = true;
            return;
        }
        let round = memory.queue.take();
        let round_end =
            Anchor { segment: memory.queue.sequence, position: round.end, vote: memory.vote, ..memory.durable_end };
        drop(memory);

        if let Some(written) = self.write_round(round) {
            self.next_step(move |log| log.sync_step(written, round_end));
        }
    }

    /// Syncs what was written, calls its callbacks in order, and reclaims purged segments. Then the writer starts again
    /// if more was queued meanwhile, or else writes a mark and becomes idle. A failed sync stops the log.
    fn sync_step(self: &Arc<Self>, written: Written, round_end: Anchor) {
        let began = Instant::now();
        let synced = self.writer().sync(written.end);
        self.sync_times.record(began.elapsed());
        if let Err(error) = synced {
            return self.stop(written.callbacks, error);
        }

        let mut memory = self.memory();
        memory.queue.durable = written.end;
        let previous_end = std::mem::replace(&mut memory.durable_end, round_end);
        memory.is_anchor_stale = true;
        self.recent_sync_time.record(memory.queue.unsynced_for());
        memory.queue.writing_since = Some(Instant::now());
        drop(memory);

        for done in written.callbacks {
            done.io_completed(Ok(()));
        }
        // Votes and new segments are rare, so they don't wait for the anchor's periodic update.
        if round_end.vote != previous_end.vote || round_end.segment != previous_end.segment {
            self.update_anchor();
        }
        self.reclaim(written.keep_from);

        let is_running = self.mark();
        if is_running {
            let mut memory = self.memory();
            memory.queue.writing_since = None;
            self.wake(memory);
        }
    }

    /// Writes a mark that says how far the stream is durable, unless a queued record is about to say so, the segment is
    /// full, or the log is closed. Returns false if the write has failed and stopped the log.
    fn mark(self: &Arc<Self>) -> bool {
        let mut memory = self.memory();
        if memory.is_closed || !memory.queue.waiting.is_empty() || memory.queue.is_full(0, self.config.segment_bytes) {
            return true;
        }

        let committed = LogIdOrVote::of(memory.committed);
        let committed_and_synced = memory.queue.committed;
        memory.queue.push(Kind::Mark, LogIdOrVote::NONE, committed, Body::default(), None);
        // No sync follows this mark, so a power failure can lose the commit that it names.
        memory.queue.committed = committed_and_synced;
        let round = memory.queue.take();
        drop(memory);
        self.write_round(round).is_some()
    }

    /// Writes a round's records without the final sync. If that fails, pauses or stops the log and returns `None`.
    fn write_round(self: &Arc<Self>, mut round: Round) -> Option<Written> {
        let result = self.write(&round.records);
        if let Err(error) = &result
            && error.is_lost_data()
        {
            self.postpone(round, error);
            return None;
        }

        let callbacks = round.records.iter_mut().filter_map(|record| record.done.take()).collect();
        match result {
            Ok(()) => {
                self.memory().queue.written = round.end;
                Some(Written { end: round.end, keep_from: round.keep_from, callbacks })
            }
            Err(error) => {
                self.stop(callbacks, error);
                None
            }
        }
    }

    /// Writes records, and begins a new segment at each segment header among them. Requests a spare once enough of the
    /// current segment is used.
    fn write(self: &Arc<Self>, records: &[QueuedRecord]) -> Result<(), StoreError> {
        let mut writer = self.writer();
        // A postponed round may begin with records that were synced along with their segment.
        let durable = writer.durable;
        for record in records.iter().skip_while(|record| record.position < durable) {
            if record.kind == Kind::SegmentHeader {
                self.roll(&mut writer, record)?;
            }
            writer.stage(record, self.group);
        }

        let used_bytes = writer.durable - writer.current.start;
        if !writer.spare_wanted && used_bytes > self.config.segment_bytes / SPARE_WANTED_AT {
            writer.spare_wanted = true;
            self.replenish();
        }
        writer.write_staged(self.config.segment_bytes)
    }

    /// Completes and syncs the current segment, and begins the next one.
    fn roll(self: &Arc<Self>, writer: &mut SegmentWriter, head: &QueuedRecord) -> Result<(), StoreError> {
        writer.write_staged(self.config.segment_bytes)?;
        writer.sync(head.position)?;

        self.check_directory()?;
        let spare = self.spares().take();
        let bytes = self.config.segment_bytes;
        let next =
            segment::create(&*self.vfs, &self.dir, spare, head.segment, head.position, writer.current.key, bytes)?;
        writer.current = Arc::new(next);
        writer.spare_wanted = false;
        self.memory().segments.push(writer.current.clone());
        Ok(())
    }

    /// Frees the segments that lie wholly before `keep_from`.
    pub(super) fn reclaim(self: &Arc<Self>, keep_from: u64) {
        let purged: Vec<_> = {
            let mut memory = self.memory();
            // A segment ends where the next one starts, so the newest segment is never freed.
            let later = memory.segments.iter().skip(1);
            let count = later.take_while(|segment| segment.start <= keep_from).count();
            memory.segments.drain(..count).collect()
        };
        if !purged.is_empty() {
            self.retire(purged);
        }
    }

    /// Returns a round to the queue and pauses the writer, because the directory for the next segment is gone.
    fn postpone(self: &Arc<Self>, round: Round, error: &StoreError) {
        let mut memory = self.memory();
        let later = std::mem::replace(&mut memory.queue.waiting, round.records);
        memory.queue.waiting.extend(later);
        memory.queue.is_paused = true;
        drop(memory);
        self.pause_writer(error);
    }

    /// Makes the writer pause before its next write. Call this on the Log lane.
    pub(super) fn pause_writer(self: &Arc<Self>, error: &StoreError) {
        let mut memory = self.memory();
        if memory.lost_files.unresolved.replace(error.to_string()).is_some() {
            return;
        }
        // With a waiting record, an idle log counts as stalled too, and flushes of the state wait for it.
        if !memory.is_closed {
            self.queue(&mut memory, Kind::Mark, LogIdOrVote::NONE, Body::default(), None);
        }
        self.wake(memory);
        tracing::error!(%error, "files of this node are missing; it acknowledges nothing until they return");
    }

    /// Lets a paused writer continue. Call this on the Log lane.
    pub(super) fn resume_writer(self: &Arc<Self>) {
        let mut memory = self.memory();
        let had_lost_files = memory.lost_files.unresolved.take().is_some();
        let was_paused = std::mem::take(&mut memory.queue.is_paused);
        drop(memory);
        if had_lost_files {
            tracing::info!("the missing files of this node have returned");
        }
        if was_paused {
            self.next_step(Self::write_step);
        }
    }

    /// Continues writing in `copy`, if that is a copy of the current segment. Call this on the Log lane.
    pub(super) fn redirect_writer(&self, copy: &Arc<Segment>) {
        let mut writer = self.writer();
        if writer.current.sequence == copy.sequence {
            writer.current = copy.clone();
        }
    }

    /// Fails the log: every waiting callback gets the error, and the writer never starts again.
    fn stop(&self, callbacks: Vec<OnDurable>, error: StoreError) {
        let cause = self.fatal.raise(error);
        let waiting = std::mem::take(&mut self.memory().queue.waiting);
        let waiting = waiting.into_iter().filter_map(|record| record.done);
        for done in callbacks.into_iter().chain(waiting) {
            done.io_completed(Err(io::Error::other(cause.clone())));
        }
    }
}

/// Gathers records for one write: small pieces are copied into one buffer, large bodies are not copied.
#[derive(Default)]
struct Gather {
    /// The range of the stream that the gathered records take, or `None` if there are no records.
    positions: Option<Range<u64>>,
    copied: Vec<u8>,
    pieces: Vec<Piece>,
}

/// One slice of a write.
enum Piece {
    /// The slice is this range of `Gather::copied`.
    Copied(Range<usize>),
    /// The slice is a large body, which isn't copied.
    Body(Bytes),
}

impl Gather {
    /// Adds a record with its padding. The record must directly follow the one that was added last.
    fn push(&mut self, header: &[u8; HEADER_BYTES], position: u64, body: &Body) {
        let start = self.positions.as_ref().map_or(position, |positions| positions.start);
        self.positions = Some(start..position + record_bytes(body.len()));

        self.copy(header);
        self.copy(body.header());
        if body.payload.len() <= COPIED_BODY_BYTES_MAX {
            self.copy(&body.payload);
        } else {
            self.pieces.push(Piece::Body(body.payload.clone()));
        }
        let padding = record_bytes(body.len()) as usize - HEADER_BYTES - body.len();
        self.copy(&[0; ALIGNMENT as usize][..padding]);
    }

    fn copy(&mut self, bytes: &[u8]) {
        let start = self.copied.len();
        self.copied.extend_from_slice(bytes);
        match self.pieces.last_mut() {
            Some(Piece::Copied(range)) => range.end = self.copied.len(),
            _ => self.pieces.push(Piece::Copied(start..self.copied.len())),
        }
    }

    fn slices(&self) -> Vec<IoSlice<'_>> {
        self.pieces
            .iter()
            .map(|piece| match piece {
                Piece::Copied(range) => IoSlice::new(&self.copied[range.clone()]),
                Piece::Body(bytes) => IoSlice::new(bytes),
            })
            .collect()
    }

    fn clear(&mut self) {
        self.positions = None;
        self.copied.clear();
        self.pieces.clear();
    }
}
