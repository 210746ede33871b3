//! Recovers the log from its files at startup: keeps the valid records, truncates a torn tail, and fails on corruption.
//!
//! ```text
//! …06.segment         07.segment                                     08.segment
//! [header][..][..]    [header][entry][entry][invalid][entry]  zeros  (no header: was being created)
//!                                           ^ truncate here, unless a later record proves this one was synced
//! ```
//!
//! Any part of the unsynced data may survive a crash. An invalid record can therefore be followed by valid records and
//! still be part of a harmless *torn tail*: writes that were never synced, and so never acknowledged. To distinguish a
//! torn tail from corruption, each record stores the position up to which the log was durable when the record was
//! written. If a later record shows that the invalid record was durable, acknowledged data is lost, and the replica
//! must stop. If the later records are lost too, recovery detects the loss from the *anchor*, a separate file that
//! records how far the log has been synced (`anchor.rs`).
//!
//! A *position* counts bytes from the beginning of the log's stream, and an *offset* counts bytes from the beginning of
//! a segment. An *older* segment is any segment but the newest. A *fingerprint* identifies the log that a file belongs
//! to, and must match the fingerprint in the data directory's identity file.
//!
//! A segment is *covered* if every entry in it and in all earlier segments has been purged, truncated or included in
//! the node's snapshot. Recovery can skip covered segments. It needs only the vote and the last log id from them, and
//! the next segment's header contains both.
//!
//! | situation                                                          | meaning                   | action         |
//! |--------------------------------------------------------------------|---------------------------|----------------|
//! | there are no segments, and the directory was never initialized     | this is the first start   | create the log |
//! | there are no segments, but the directory was initialized           | the log was lost          | fail           |
//! | a covered older segment is missing, invalid or unreadable          | the segment isn't needed  | skip it        |
//! | any other older segment is missing, invalid or unreadable          | the log is damaged        | fail           |
//! | the newest segment is unreadable                                   | the log's end is unknown  | fail           |
//! | a segment or the anchor has the wrong fingerprint                  | it is another node's file | fail           |
//! | a segment header has an unknown format version                     | a newer binary wrote it   | fail           |
//! | the newest segment has neither a valid header nor durable records  | it was never completed    | remove it      |
//! | a record is invalid, but a later record shows that it was durable  | the log is damaged        | fail           |
//! | the valid records end before the anchor's position                 | the tail was lost         | fail           |
//! | there is no valid anchor, but the directory was initialized        | the log's end is unknown  | fail           |
//! | any other record is invalid                                        | the log ends here         | truncate       |
//! | a valid record contradicts earlier records                         | the log is damaged        | fail           |
//! | two reads of the same data disagree on what to remove or truncate  | the disk is unreliable    | fail           |
//!
//! Invariants
//! * Either every acknowledged record is recovered, or recovery fails. There is one exception (decision 0051). The
//!   anchor is updated in the background, so after a crash it may not include the last acknowledged records. If those
//!   records are also corrupted, and no surviving record shows that they were durable, recovery mistakes them for a
//!   torn tail and discards them.
//! * No file is changed until the whole log has been checked. Skipped segments aren't removed until the state machine
//!   has loaded its state.
//! * Before recovery skips or truncates anything, it reads the data a second time, and both reads must agree.
//! * Valid records at the end of the log may be readable without being durable, so recovery writes them again. It
//!   writes only bytes whose checksums it has verified, so a faulty read can't corrupt the log.
//! * Records from a torn tail never reappear, because recovery erases them before any new record is written.
//! * A client can't influence recovery by crafting the contents of an entry, even if those bytes are left over in a
//!   reused file (`testing/hostile_bodies.rs`).
//! * The recovered log is made durable before it is used.
//! * The cost of recovery is bounded by the size of the unpurged log.

use std::{
    fmt,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use bytes::Bytes;

use super::{
    Log, LogMemory, LogSetup, Skipped,
    anchor::{Anchor, AnchorFile, anchor_path},
    cache::Cache,
    index::{EntryLocation, Index},
    lost_files::LostFiles,
    record::{
        ALIGNMENT, Body, ChecksumKey, HEADER_BYTES, Header, Kind, LogIdOrVote, ParsedRecord, RecordError,
        SegmentHeader, parse, parse_header, record_bytes,
    },
    segment::{self, Name, Segment, Spares},
    sync_times::SyncTimes,
    writer::{Queue, SegmentWriter},
};
use crate::{
    RecentMean,
    blocking::Blocking,
    error::{Fatal, REPLACE_ADVICE, StoreError},
    identity::DataDirectory,
    type_config::{self, Entry, LogId, Vote},
    vfs::{OpenMode, Vfs, create_dir_durable, replace_file},
};

/// How many bytes of a tail are read again at a time. They are few enough to stay in the CPU's cache.
const COMPARED_BYTES: usize = 256 << 10;

/// The byte with which a torn tail is overwritten. If the sync of that write fails, the tail reads as overwritten while
/// its records are still on the disk. So the byte isn't zero: the next recovery recognizes it, and writes it again.
const ERASED: u8 = 0xe5;

/// The advice to an operator whose log ends before its anchor, or has no anchor.
const LOST_END_ADVICE: &str = "Keep the directory for analysis, and replace this node with one that has a new node_id \
    and an empty data_dir (jangbu node replace). If the other replicas have been lost too, restore a backup, or accept \
    the loss of the missing records with jangbu recover --accept-short-log.";

/// The advice to an operator whose directory has an anchor that a running node has renamed (`lost_files.rs`).
const OUTDATED_COPY_ADVICE: &str = "ANCHOR.replaced shows that this directory is an outdated copy, which took the \
    place of the data directory while the node was running. Put the original directory back, because the copy may be \
    missing acknowledged payments. If the original is gone, replace this node (jangbu node replace).";

/// Recovers the log in `setup.dir`, or creates it at the first start, and returns it ready for writing. Blocks on a
/// disk.
///
/// Also recycles the segments that were purged, and takes over the spare files.
pub(super) fn open(
    setup: LogSetup,
    accepts_lost_end: bool,
    vfs: Arc<dyn Vfs>,
    blocking: Arc<dyn Blocking>,
    fatal: Fatal,
) -> Result<Arc<Log>, StoreError> {
    let LogSetup { dir, group, config, must_exist, snapshot_index, new_key, owner } = setup;
    let log_fingerprint = owner.as_ref().and_then(DataDirectory::log_fingerprint);
    let rules = RecoveryRules { must_exist, snapshot_index, accepts_lost_end, log_fingerprint };
    let directory = Directory { vfs: &*vfs, dir: &dir, group, rules };
    let listing = directory.list()?;
    let scan = directory.scan_and_confirm(&listing)?;
    scan.warn_of_damage();
    let oldest = scan.oldest_sequence().unwrap_or(0);
    let older = listing.segments.iter().filter(|sequence| **sequence < oldest);
    let paths = older.map(|sequence| segment::segment_path(&dir, *sequence)).collect();
    let skipped = Skipped { paths, last_entry: scan.last_skipped };

    create_dir_durable(&*vfs, &dir).map_err(|error| StoreError::io("create the log's directory", &dir, error))?;
    let has_lost_end = scan.lost_end.is_some();
    if has_lost_end {
        // New records could reach the old anchor, which would hide the loss.
        AnchorFile::remove(&*vfs, &dir)?;
    }
    let recovered = match directory.repair(scan)? {
        Some(recovered) => recovered,
        None => directory.begin(new_key, config.segment_bytes)?,
    };

    let last = recovered.segments.last().expect("there is a segment to write to");
    let queue = Queue::new(last, recovered.end);
    let writer = SegmentWriter::new(last.clone(), recovered.end);
    let (ready, spare_number) = directory.adopt_spares(&listing, config.spares_max)?;
    let Replay { vote, committed, index, .. } = recovered.replay;
    let durable_end =
        Anchor { segment: last.sequence, position: recovered.end, vote, log_fingerprint: last.key.fingerprint() };
    let anchor_file = if has_lost_end { None } else { Some(AnchorFile::create(&*vfs, &dir, durable_end)?) };

    let keep_from = index.first_position().unwrap_or(recovered.end);
    let has_skipped_entries = skipped.last_entry.is_some();
    let memory = LogMemory {
        vote,
        committed,
        index,
        cache: Cache::default(),
        segments: recovered.segments,
        queue,
        durable_end,
        is_anchor_stale: false,
        anchored_position: durable_end.position,
        skipped,
        is_closed: false,
        lost_files: LostFiles::default(),
    };
    let log = Arc::new(Log {
        group,
        config,
        vfs: vfs.clone(),
        identity: owner.as_ref().map(DataDirectory::open_file),
        blocking,
        fatal,
        memory: Mutex::new(memory),
        writer: Mutex::new(writer),
        spares: Mutex::new(Spares::new(ready, spare_number)),
        anchor_file: Mutex::new(anchor_file),
        sync_times: SyncTimes::default(),
        recent_sync_time: RecentMean::default(),
        dir,
    });
    if !has_skipped_entries {
        log.reclaim(keep_from);
    }
    Ok(log)
}

/// The contents of a stopped node's log.
#[derive(Debug, Clone, PartialEq)]
pub struct Inspection {
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    pub entries: Vec<Entry>,
}

/// A part of a stopped node's log, and the damage that the rules have tolerated.
#[derive(Debug)]
pub struct InspectedPart {
    /// The log's contents, with the wanted entries. Skipped entries count as purged.
    pub inspection: Inspection,
    /// The indexes of all entries that the log holds.
    pub held: Range<u64>,
    pub lost_end: Option<LostEnd>,
}

/// What recovery requires of a log, and which damage it tolerates.
#[derive(Debug, Clone, Copy, Default)]
pub struct RecoveryRules {
    /// Whether a missing log or anchor is damage, rather than a first start.
    pub must_exist: bool,
    /// The last index that the node's own snapshot covers. Older segments that end by then may be damaged.
    pub snapshot_index: Option<u64>,
    /// Whether a [`LostEnd`] is reported instead of being an error.
    pub accepts_lost_end: bool,
    /// The fingerprint that the segments and the anchor must have, if it is known.
    pub log_fingerprint: Option<u64>,
}

/// The reason why a log may be missing records that its node has acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostEnd {
    /// The anchor is missing, or has no valid slot.
    NoAnchor,
    /// The log ends before its anchor. `vote` is the vote that the anchor records.
    Short { missing_bytes: u64, vote: Option<Vote> },
}

impl fmt::Display for LostEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAnchor => write!(f, "the log's anchor is missing or invalid, so the log may be incomplete"),
            Self::Short { missing_bytes, .. } => {
                write!(f, "the log ends before its anchor: at least {missing_bytes} synced bytes are missing")
            }
        }
    }
}

/// Returns whether anything was written to the log in `dir` after its creation. Changes nothing. Blocks on a disk.
pub(crate) fn has_records(vfs: &dyn Vfs, dir: &Path, group: u32) -> Result<bool, StoreError> {
    let directory = Directory { vfs, dir, group, rules: RecoveryRules::default() };
    let scan = directory.scan(&directory.list()?, &mut Vec::new())?;
    Ok(scan.end > record_bytes(SegmentHeader::BYTES))
}

/// Reads the log of a stopped node by the default rules of recovery, and changes nothing. Blocks on a disk.
pub fn inspect(vfs: &dyn Vfs, dir: &Path, group: u32) -> Result<Inspection, StoreError> {
    inspect_part(vfs, dir, group, RecoveryRules::default(), 0..u64::MAX, usize::MAX).map(|part| part.inspection)
}

/// Reads the log of a stopped node like [`inspect`], but returns only the first `entries_max` entries within `wanted`.
///
/// Every record is still read and verified. Memory holds one segment at a time, and the returned entries.
pub fn inspect_part(
    vfs: &dyn Vfs,
    dir: &Path,
    group: u32,
    rules: RecoveryRules,
    wanted: Range<u64>,
    entries_max: usize,
) -> Result<InspectedPart, StoreError> {
    let directory = Directory { vfs, dir, group, rules };
    let scan = directory.scan(&directory.list()?, &mut Vec::new())?;
    scan.warn_of_damage();
    let Scan { files, replay: Replay { vote, committed, index, .. }, lost_end, .. } = scan;
    let held = index.first()..index.next_or_first();

    let mut entries = Vec::new();
    let mut indexes = (held.start.max(wanted.start)..held.end.min(wanted.end)).take(entries_max).peekable();
    for (place, file) in files.iter().enumerate() {
        let end = files.get(place + 1).map_or(u64::MAX, SegmentFile::start);
        // Load only the segments that hold a wanted entry.
        if indexes.peek().is_none_or(|at| index.location(*at).position >= end) {
            continue;
        }
        let image = directory.load(file, Vec::new())?;
        while let Some(at) = indexes.next_if(|at| index.location(*at).position < end) {
            let offset = index.location(at).position - file.start();
            let found = directory.parse(&image, offset).expect("the scan has just parsed it");
            let entry = type_config::decode_entry(Bytes::copy_from_slice(found.body()));
            entries.push(entry.map_err(|error| StoreError::damaged(&file.path, offset, error.to_string()))?);
        }
    }
    let inspection = Inspection { vote, committed, purged: index.purged(), entries };
    Ok(InspectedPart { inspection, held, lost_end })
}

/// Replaces an entry of a stopped node's log by another one with the same log id and length. Blocks on a disk.
///
/// The change is durable when this returns. After a crash, the log has either the old entry or the new one.
/// No position changes, so the anchor stays valid. Skipped segments must have been purged.
pub fn replace_entry(vfs: &dyn Vfs, dir: &Path, group: u32, entry: &Entry) -> Result<(), StoreError> {
    let rules = RecoveryRules { must_exist: true, ..RecoveryRules::default() };
    let directory = Directory { vfs, dir, group, rules };
    let Scan { files, replay: Replay { index, .. }, .. } = directory.scan(&directory.list()?, &mut Vec::new())?;
    assert!((index.first()..index.next_or_first()).contains(&entry.log_id.index), "the caller has read this entry");
    let position = index.location(entry.log_id.index).position;
    let file = files.iter().rfind(|file| file.start() <= position).expect("an entry lies in a segment");
    let mut image = directory.load(file, Vec::new())?;
    let offset = position - file.start();
    let ParsedRecord { header: old, .. } = directory.parse(&image, offset).expect("the scan has just parsed it");

    let (header, payload) = type_config::encode_entry(entry);
    let body = Body { header: Some(header), payload };
    assert_eq!(
        (old.subject, old.body_bytes as usize),
        (LogIdOrVote::from(entry.log_id), body.len()),
        "only an entry of the same log id and length leaves the records behind it where they are"
    );

    let new = Header { body_checksum: body.checksum(file.key), ..old };
    let record = [&new.encode(file.key)[..], body.header(), &body.payload].concat();
    image.bytes[offset as usize..][..record.len()].copy_from_slice(&record);
    replace_file(vfs, &file.path, &image.bytes).map_err(|error| StoreError::io("replace", &file.path, error))
}

/// The result of replaying the stream, record by record.
#[derive(Default)]
struct Replay {
    vote: Option<Vote>,
    committed: Option<LogId>,
    index: Index,
    /// How far the stream was durable, as its records and the anchor say.
    durable: u64,
    /// The entry before those that were replayed, as the oldest segment's header or a truncation names it.
    preceding_entry: Option<LogId>,
}

/// A log that is repaired or new, and whose segments are open for writing.
struct Recovered {
    segments: Vec<Arc<Segment>>,
    replay: Replay,
    /// The position that the next record gets.
    end: u64,
}

/// The contents of the log's directory, verified.
struct Scan {
    files: Vec<SegmentFile>,
    /// The newest segment, if a crash left it without a valid header.
    headless: Option<SegmentFile>,
    replay: Replay,
    /// The position after the last valid record.
    end: u64,
    /// How many bytes behind the end hold records that were never acknowledged, and must not reappear.
    stale: u64,
    /// Whether something other than zeros lies behind the end.
    torn: bool,
    /// The last bytes before the end, of which no record says that they are durable.
    unconfirmed: Vec<u8>,
    /// The loss that the rules have accepted, if any.
    lost_end: Option<LostEnd>,
    /// What is wrong with the segment before `files`, if that segment was skipped.
    damage: Option<StoreError>,
    /// The last entry of the skipped segments, unless a record has purged it.
    last_skipped: Option<LogId>,
}

impl Scan {
    fn oldest_sequence(&self) -> Option<u64> {
        self.files.first().map(|file| file.sequence)
    }

    fn warn_of_damage(&self) {
        let cause = match &self.damage {
            None => return,
            // The error's own text would advise replacing the node.
            Some(StoreError::Damaged { path, offset, reason, .. }) => {
                format!("{} at byte {offset}: {reason}", path.display())
            }
            Some(error) => error.to_string(),
        };
        tracing::warn!(%cause, "skipping a bad log segment that the snapshot covers; check the disk");
    }
}

/// The files in the log's directory.
struct Listing {
    /// The sequence numbers of the segments, ascending.
    segments: Vec<u64>,
    /// The number and the path of each spare file.
    spares: Vec<(u64, PathBuf)>,
}

/// The directory of one group's log.
struct Directory<'a> {
    vfs: &'a dyn Vfs,
    dir: &'a Path,
    group: u32,
    rules: RecoveryRules,
}

/// A segment's file, of which only the header was read.
struct SegmentFile {
    sequence: u64,
    path: PathBuf,
    /// The position of the segment's first byte, or `None` if the segment has no valid header.
    head: Option<u64>,
    /// The checksum key from the segment's header. It is unverified if the header is invalid.
    key: ChecksumKey,
}

impl SegmentFile {
    /// Returns the position of the segment's first byte.
    fn start(&self) -> u64 {
        self.head.expect("a segment without a header is removed or refused before it is used")
    }

    fn invalid_header(&self) -> StoreError {
        StoreError::damaged(&self.path, 0, "the segment's header is invalid")
    }
}

/// The whole contents of a segment's file. Only one is held at a time, because a log may be larger than memory.
struct Image<'a> {
    file: &'a SegmentFile,
    bytes: Vec<u8>,
}

/// A summary of the valid record headers from a segment's first invalid record on.
struct Beyond {
    /// The highest position that one of these headers says was durable.
    durable: u64,
    /// The offset at which the last of these headers' records ends, or the last bytes that are [`ERASED`].
    end: u64,
}

impl Directory<'_> {
    /// Lists the segments and the spares, and warns of any other file.
    fn list(&self) -> Result<Listing, StoreError> {
        let mut listing = Listing { segments: Vec::new(), spares: Vec::new() };
        if !self.vfs.exists(self.dir) {
            return Ok(listing);
        }
        let paths = self.vfs.list(self.dir).map_err(|error| StoreError::io("list", self.dir, error))?;
        for path in paths {
            match Name::of(&path) {
                Name::Segment(sequence) => listing.segments.push(sequence),
                Name::Spare(number) => listing.spares.push((number, path)),
                Name::Unknown => {
                    tracing::warn!(path = %path.display(), "ignored an unknown file in the log's directory")
                }
            }
        }
        listing.segments.sort_unstable();
        Ok(listing)
    }

    /// Scans the log. If something would be skipped, removed or cut off, confirms that by a second read, and fails if
    /// the two reads disagree.
    fn scan_and_confirm(&self, listing: &Listing) -> Result<Scan, StoreError> {
        let mut buffer = Vec::new();
        let disagreement = || {
            let error = std::io::Error::other("the disk returned different data on a second read; nothing was changed");
            StoreError::io("read the log", self.dir, error)
        };
        let mut scan = self.scan(listing, &mut buffer)?;
        if scan.damage.is_some() {
            let oldest = scan.oldest_sequence();
            scan = self.scan(listing, &mut buffer)?;
            if scan.damage.is_some() && scan.oldest_sequence() != oldest {
                return Err(disagreement());
            }
        }

        // A reused segment always has old records behind its end. So most starts find a tail, and comparing that tail
        // saves a second scan.
        if scan.headless.is_none() && (!scan.torn || self.is_tail_unchanged(&scan, &buffer)?) {
            return Ok(scan);
        }

        let again = self.scan(listing, &mut buffer)?;
        let outcome = |scan: &Scan| (scan.oldest_sequence(), scan.end, scan.headless.is_some());
        if outcome(&again) == outcome(&scan) { Ok(again) } else { Err(disagreement()) }
    }

    /// Returns whether a second read finds the same bytes behind the end of the log. `newest` holds the newest segment
    /// as it was scanned.
    fn is_tail_unchanged(&self, scan: &Scan, newest: &[u8]) -> Result<bool, StoreError> {
        let file = scan.files.last().expect("a torn tail lies in a segment");
        let read = || {
            let opened = self.vfs.open(&file.path, OpenMode::Read)?;
            let mut again = vec![0; COMPARED_BYTES];
            let tail_offset = scan.end - file.start();
            for (expected, offset) in
                newest[tail_offset as usize..].chunks(COMPARED_BYTES).zip((tail_offset..).step_by(COMPARED_BYTES))
            {
                let count = opened.read_at(&mut again, offset)?;
                if again[..count] != *expected {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        read().map_err(|error| StoreError::log_read(&file.path, error))
    }

    /// Verifies and replays the segments in order, to find the end of the log and what lies behind it. Changes nothing
    /// on disk, and leaves the newest segment's bytes in `buffer`.
    fn scan(&self, listing: &Listing, buffer: &mut Vec<u8>) -> Result<Scan, StoreError> {
        let anchor = Anchor::read(self.vfs, self.dir)?;
        let (mut files, mut damage) = self.newest_run(&listing.segments)?;
        let headless = self.split_headless(&mut files)?;
        self.check_owner(anchor, &files)?;
        if files.is_empty() && self.rules.must_exist {
            return Err(StoreError::damaged(self.dir, 0, "this node's log is missing: no segment files found"));
        }

        // If a loss is accepted, the log is cut where it would be cut without an anchor.
        let durable = match anchor {
            Some(anchor) if !self.rules.accepts_lost_end => anchor.position,
            _ => 0,
        };
        let mut replay = Replay { durable, ..Replay::default() };
        let mut end = 0;
        let mut stale = 0;
        let mut torn = false;
        let mut unconfirmed = Vec::new();
        let mut skipped_count = 0;
        for (place, file) in files.iter().enumerate() {
            let next = files.get(place + 1);
            let replayed = self.load(file, std::mem::take(buffer)).and_then(|image| {
                let end = self.replay(&image, next, place == skipped_count, &mut replay)?;
                Ok((image, end))
            });
            let image;
            (image, end) = match replayed {
                Ok(replayed) => replayed,
                // A segment with another key belongs to another log, so its header says nothing about this one.
                Err(error) if is_bad_file(&error) && next.is_some_and(|next| next.key == file.key) => {
                    // Start again at the next segment. `check_beginning` decides whether that is enough.
                    replay = Replay { durable, ..Replay::default() };
                    skipped_count = place + 1;
                    damage = Some(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            let offset = end - file.start();
            stale = self.look_beyond(&image, offset).end.min(image.bytes.len() as u64).saturating_sub(offset);
            if place + 1 == files.len() {
                // This is the newest segment. Keep the bytes that may not be durable, so that `repair` writes them
                // again.
                let durable = replay.durable.clamp(file.start(), end) - file.start();
                unconfirmed = image.bytes[durable as usize..offset as usize].to_vec();
                // The tail counts as torn if any of its bytes isn't zero. Unlike `any`, `fold` compiles to vector
                // instructions.
                torn = image.bytes[offset as usize..].iter().fold(0, |bits, byte| bits | byte) != 0;
            }
            *buffer = image.bytes;
        }
        files.drain(..skipped_count);

        if let Some(headless) = &headless {
            self.check_never_synced(headless, end)?;
        }
        let lost_end = self.check_end(anchor, files.last(), end)?;
        let last_skipped = match files.first() {
            Some(oldest) => self.check_beginning(oldest, &replay, &mut damage)?,
            None => None,
        };
        if let Some(last_skipped) = last_skipped {
            replay.index.purge(last_skipped);
        }
        Ok(Scan { files, headless, replay, end, stale, torn, unconfirmed, lost_end, damage, last_skipped })
    }

    /// Fails if the anchor or a segment belongs to the log of another node or incarnation.
    fn check_owner(&self, anchor: Option<Anchor>, files: &[SegmentFile]) -> Result<(), StoreError> {
        let Some(expected) = self.rules.log_fingerprint else { return Ok(()) };
        let path = match files.iter().find(|file| file.key.fingerprint() != expected) {
            Some(file) => file.path.clone(),
            None if anchor.is_some_and(|anchor| anchor.log_fingerprint != expected) => anchor_path(self.dir),
            None => return Ok(()),
        };
        let reason = format!(
            "this file belongs to another node, or to another incarnation of this node, so it may be missing entries \
             and votes that this node has acknowledged. {REPLACE_ADVICE}"
        );
        Err(StoreError::Refused { path, reason })
    }

    /// Compares the end of the log with its anchor. A loss is an error, unless the rules accept it.
    fn check_end(
        &self,
        anchor: Option<Anchor>,
        newest: Option<&SegmentFile>,
        end: u64,
    ) -> Result<Option<LostEnd>, StoreError> {
        let (lost_end, path, offset) = match anchor {
            None if self.rules.must_exist => (LostEnd::NoAnchor, anchor_path(self.dir), 0),
            Some(anchor) if end < anchor.position => {
                let lost_end = LostEnd::Short { missing_bytes: anchor.position - end, vote: anchor.vote };
                let offset = match newest {
                    Some(newest) if newest.sequence == anchor.segment => end - newest.start(),
                    _ => 0,
                };
                (lost_end, segment::segment_path(self.dir, anchor.segment), offset)
            }
            _ => return Ok(None),
        };
        if self.rules.accepts_lost_end {
            return Ok(Some(lost_end));
        }
        let is_outdated_copy = anchor.is_none() && self.vfs.exists(&segment::set_aside_path(&path));
        let advice = if is_outdated_copy { OUTDATED_COPY_ADVICE } else { LOST_END_ADVICE };
        Err(StoreError::Damaged { path, offset, reason: lost_end.to_string(), advice })
    }

    /// Removes or cuts off what was never acknowledged, and opens the segments for writing. Returns `None` if there
    /// never was a log.
    fn repair(&self, scan: Scan) -> Result<Option<Recovered>, StoreError> {
        let Scan { files, headless, replay, end, stale, unconfirmed, .. } = scan;
        if let Some(headless) = headless {
            tracing::info!(path = %headless.path.display(), "removed a log segment that was never synced");
            let removed = self.vfs.remove_file(&headless.path).and_then(|()| self.vfs.sync_dir(self.dir));
            removed.map_err(|error| StoreError::io("drop an unfinished log segment", &headless.path, error))?;
        }
        let Some(newest) = files.last() else { return Ok(None) };
        self.finish_tail(newest, &unconfirmed, end, stale)?;
        let segments = files.into_iter().map(|file| self.open(file)).collect::<Result<_, _>>()?;
        Ok(Some(Recovered { segments, replay, end }))
    }

    /// Returns the consecutive segments that end with the newest, back to a gap or to an older segment whose header is
    /// invalid or unreadable. In the latter case, also returns that segment's error.
    fn newest_run(&self, sequences: &[u64]) -> Result<(Vec<SegmentFile>, Option<StoreError>), StoreError> {
        let run = sequences.chunk_by(|older, newer| older + 1 == *newer).next_back().unwrap_or_default();
        let mut files = Vec::new();
        let mut damage = None;
        for sequence in run {
            let is_newest = run.last() == Some(sequence);
            let error = match self.file(*sequence) {
                Ok(file) if is_newest || file.head.is_some() => {
                    files.push(file);
                    continue;
                }
                Ok(file) => file.invalid_header(),
                Err(error) if !is_newest && is_bad_file(&error) => error,
                Err(error) => return Err(error),
            };
            files.clear();
            damage = Some(error);
        }
        Ok((files, damage))
    }

    /// Reads the header of the segment with this number. An invalid header is not an error here, but a valid header of
    /// an unknown format is refused.
    fn file(&self, sequence: u64) -> Result<SegmentFile, StoreError> {
        let path = segment::segment_path(self.dir, sequence);
        let mut bytes = vec![0; record_bytes(SegmentHeader::BYTES) as usize];
        let read = self.vfs.open(&path, OpenMode::Read).and_then(|file| file.read_at(&mut bytes, 0));
        read.map_err(|error| StoreError::log_read(&path, error))?;

        let key = SegmentHeader::claimed_key(&bytes);
        let head = claimed_position(&bytes)
            .and_then(|start| parse(&bytes, key, sequence, start, self.group).ok())
            .filter(|found| found.header.kind == Kind::SegmentHeader);
        if let Some(Err(version)) = head.as_ref().map(|found| SegmentHeader::parse(found.body())) {
            let reason = format!("unknown log format {version}; run the version that wrote it, or a newer one");
            return Err(StoreError::Refused { path, reason });
        }
        let head = head.map(|found| found.header.position);
        Ok(SegmentFile { sequence, path, head, key })
    }

    /// Reads a segment into `bytes`: reused memory is cheaper than new memory.
    fn load<'a>(&self, file: &'a SegmentFile, mut bytes: Vec<u8>) -> Result<Image<'a>, StoreError> {
        let mut read = || {
            let file = self.vfs.open(&file.path, OpenMode::Read)?;
            bytes.resize(file.len()? as usize, 0);
            file.read_at(&mut bytes, 0)
        };
        let count = read().map_err(|error| StoreError::log_read(&file.path, error))?;
        bytes.truncate(count);
        Ok(Image { file, bytes })
    }

    /// Takes the newest segment out of `files` and returns it, if it has no valid header. A crash then came between the
    /// segment's creation and the sync of its first write.
    ///
    /// A missing header is damage if no usable segment precedes it, unless this is the first start.
    fn split_headless(&self, files: &mut Vec<SegmentFile>) -> Result<Option<SegmentFile>, StoreError> {
        let Some(mut headless) = files.pop_if(|newest| newest.head.is_none()) else { return Ok(None) };
        match files.last() {
            // The key in an invalid header can't be trusted, and all segments of a log have the same key.
            Some(before) => headless.key = before.key,
            None if headless.sequence == 1 && !self.rules.must_exist => {}
            None => return Err(headless.invalid_header()),
        }
        Ok(Some(headless))
    }

    /// Fails if a record in a segment without a valid header says that the stream was durable beyond `end`.
    fn check_never_synced(&self, headless: &SegmentFile, end: u64) -> Result<(), StoreError> {
        let image = self.load(headless, Vec::new())?;
        if self.look_beyond(&image, 0).durable > end {
            return Err(headless.invalid_header());
        }
        Ok(())
    }

    fn parse<'a>(&self, image: &'a Image<'_>, offset: u64) -> Result<ParsedRecord<'a>, RecordError> {
        let bytes = image.bytes.get(offset as usize..).unwrap_or_default();
        parse(bytes, image.file.key, image.file.sequence, image.file.start() + offset, self.group)
    }

    /// Applies the records of one segment to `replay`, and returns the position at which they end. `is_first` says
    /// whether this is the oldest segment.
    ///
    /// A segment with a `next` one must be valid up to that segment's start. The newest segment ends at its first
    /// invalid record, unless a later record proves that the invalid one was durable.
    fn replay(
        &self,
        image: &Image<'_>,
        next: Option<&SegmentFile>,
        is_first: bool,
        replay: &mut Replay,
    ) -> Result<u64, StoreError> {
        let mut offset = 0;
        let damaged = |offset, reason| Err(StoreError::damaged(&image.file.path, offset, reason));
        loop {
            let position = image.file.start() + offset;
            if next.is_some_and(|next| next.start() == position) {
                return Ok(position);
            }
            let bad = match self.parse(image, offset) {
                Ok(found) => {
                    if let Err(reason) = replay.apply(&found.header, found.body(), is_first && offset == 0) {
                        return damaged(offset, reason);
                    }
                    offset = found.header.end() - image.file.start();
                    continue;
                }
                Err(bad) => bad,
            };
            return match next {
                Some(next) => damaged(offset, format!("{bad}; segment {} proves that it was durable", next.sequence)),
                None if self.look_beyond(image, offset).durable > position => {
                    damaged(offset, format!("{bad}; later records prove that it was durable"))
                }
                None => Ok(position),
            };
        }
    }

    /// Searches a segment for valid record headers from `offset` on, where there is no valid record. Returns how far
    /// these headers say that the stream was durable, and where their records end.
    ///
    /// Most of the searched bytes were chosen by clients, who can't forge a header without the key.
    fn look_beyond(&self, image: &Image<'_>, offset: u64) -> Beyond {
        let mut beyond = Beyond { durable: 0, end: offset };
        let mut offset = offset as usize;
        while offset + HEADER_BYTES <= image.bytes.len() {
            let bytes = &image.bytes[offset..];
            if bytes.starts_with(&[ERASED; ALIGNMENT as usize]) {
                beyond.end = beyond.end.max(offset as u64 + ALIGNMENT);
            }
            let position = claimed_position(bytes).unwrap_or(u64::MAX);
            // A header must claim the position at which it lies. That can't be checked if the segment's start is
            // unknown.
            let in_place = image.file.head.is_none_or(|start| start + offset as u64 == position);
            match in_place.then(|| parse_header(bytes, image.file.key, image.file.sequence, position, self.group)) {
                Some(Ok(header)) => {
                    beyond.durable = beyond.durable.max(header.durable);
                    beyond.end = beyond.end.max(offset as u64 + record_bytes(header.body_bytes as usize));
                    // Skip an intact record as a whole, but search on inside a torn one.
                    let whole = parse(bytes, image.file.key, image.file.sequence, position, self.group).is_ok();
                    offset +=
                        if whole { record_bytes(header.body_bytes as usize) as usize } else { ALIGNMENT as usize };
                }
                _ => offset += ALIGNMENT as usize,
            }
        }
        beyond
    }

    /// Fails if the segments before `oldest` held entries that are neither purged nor in the snapshot. Otherwise,
    /// returns the last of their entries that isn't purged.
    ///
    /// `damage` says why the preceding segment is unusable. It is set here if that segment is missing.
    fn check_beginning(
        &self,
        oldest: &SegmentFile,
        replay: &Replay,
        damage: &mut Option<StoreError>,
    ) -> Result<Option<LogId>, StoreError> {
        let first_unpurged = replay.index.purged().map_or(0, |purged| purged.index + 1);
        if oldest.sequence == 1 || replay.index.first() <= first_unpurged {
            return Ok(None);
        }

        let last_index = replay.index.first() - 1;
        let error = damage.take().unwrap_or_else(|| {
            let reason = format!("the segment is missing, along with entries {first_unpurged} to {last_index}");
            StoreError::damaged(segment::segment_path(self.dir, oldest.sequence - 1), 0, reason)
        });
        let is_covered = self.rules.snapshot_index.is_some_and(|snapshot_index| last_index <= snapshot_index);
        match replay.preceding_entry {
            Some(last) if is_covered && last.index == last_index => {
                *damage = Some(error);
                Ok(Some(last))
            }
            _ => Err(error),
        }
    }

    /// Overwrites what lies behind the end, and makes everything before it durable.
    ///
    /// Data may be readable and yet never become durable: after a failed sync the kernel marks its pages clean, and the
    /// next sync has nothing to do. So whatever no record says to be durable is written again. Older segments were
    /// synced whole before the next one was created.
    fn finish_tail(&self, newest: &SegmentFile, unconfirmed: &[u8], end: u64, stale: u64) -> Result<(), StoreError> {
        let path = &newest.path;
        let offset = end - newest.start();
        let finish = || {
            let file = self.vfs.open(path, OpenMode::Write)?;
            if !unconfirmed.is_empty() {
                file.write_all_at(unconfirmed, offset - unconfirmed.len() as u64)?;
            }
            if stale > 0 {
                tracing::info!(path = %path.display(), offset, stale, "truncated a torn tail, which was never acknowledged");
                file.write_all_at(&vec![ERASED; stale as usize], offset)?;
            }
            file.sync_data()?;
            self.vfs.sync_dir(self.dir)
        };
        finish().map_err(|error| StoreError::io("finalise the log's tail", path, error))
    }

    fn open(&self, segment: SegmentFile) -> Result<Arc<Segment>, StoreError> {
        let start = segment.start();
        let SegmentFile { sequence, path, key, .. } = segment;
        let file = self.vfs.open(&path, OpenMode::Write).map_err(|error| StoreError::io("open", &path, error))?;
        Ok(Arc::new(Segment::new(sequence, start, key, path, file)?))
    }

    /// Creates the first segment of a new log: fills it with zeros, and writes its header. The segment is durable when
    /// this returns.
    fn begin(&self, key: ChecksumKey, segment_bytes: u64) -> Result<Recovered, StoreError> {
        let segment = segment::create(self.vfs, self.dir, None, 1, 0, key, segment_bytes)?;
        let filled = segment::fill(&*segment.file, segment_bytes);
        filled.map_err(|error| StoreError::io("fill a log segment", &segment.path, error))?;

        let payload = SegmentHeader { key, vote: None, purged: None, next: None }.encode();
        let body = Body { header: None, payload };
        let header = Header {
            segment: 1,
            position: 0,
            durable: 0,
            group: self.group,
            kind: Kind::SegmentHeader,
            body_bytes: body.len() as u32,
            body_checksum: body.checksum(key),
            subject: LogIdOrVote::NONE,
            committed: LogIdOrVote::NONE,
        };

        let written = segment.file.write_all_at(&[&header.encode(key)[..], &body.payload].concat(), 0);
        written.map_err(|error| StoreError::io("write", &segment.path, error))?;
        segment.sync()?;
        Ok(Recovered { segments: vec![Arc::new(segment)], replay: Replay::default(), end: header.end() })
    }

    /// Removes the spares beyond `spares_max`. Returns the paths of the others, and the highest number that any spare
    /// had.
    fn adopt_spares(&self, listing: &Listing, spares_max: usize) -> Result<(Vec<PathBuf>, u64), StoreError> {
        let number = listing.spares.iter().map(|(number, _)| *number).max().unwrap_or(0);
        let mut paths: Vec<_> = listing.spares.iter().map(|(_, path)| path.clone()).collect();
        for path in paths.drain(spares_max.min(paths.len())..) {
            self.vfs.remove_file(&path).map_err(|error| StoreError::io("remove a spare log segment", &path, error))?;
        }
        Ok((paths, number))
    }
}

impl Replay {
    /// Applies a record. Fails with the reason if the record contradicts those before it. `is_first` says whether it is
    /// the first record of the oldest segment.
    fn apply(&mut self, header: &Header, body: &[u8], is_first: bool) -> Result<(), String> {
        let Header { kind, subject, position, body_bytes, committed, durable, .. } = *header;
        self.durable = self.durable.max(durable);
        self.committed = committed.log_id().or(self.committed);
        match kind {
            Kind::SegmentHeader => return self.apply_segment_header(subject.log_id(), body, is_first),
            Kind::Entry => {
                let id = subject.log_id().ok_or("an entry without a log id")?;
                self.index.check_next(id)?;
                self.index.append(id, EntryLocation { position, body_bytes });
            }
            Kind::Vote => self.vote = subject.vote(),
            Kind::Truncate => {
                let last_kept = subject.log_id();
                if last_kept.is_none_or(|id| id.index < self.index.first()) {
                    self.preceding_entry = last_kept;
                }
                self.index.truncate_after(last_kept.map(|id| id.index));
            }
            Kind::Purge => self.index.purge(subject.log_id().ok_or("a purge without a log id")?),
            Kind::Mark => {}
        }
        Ok(())
    }

    /// Applies a segment's header. The oldest segment's header sets the initial state, and any other must agree with
    /// the records before it.
    fn apply_segment_header(&mut self, last: Option<LogId>, body: &[u8], is_first: bool) -> Result<(), String> {
        let head = SegmentHeader::parse(body).expect("the version was checked when the segment was read");
        if is_first {
            self.vote = head.vote;
            self.index = Index::new(head.next, head.purged);
            self.preceding_entry = last;
            return Ok(());
        }
        // Skipped entries count as purged before a record says so, and a segment may have begun in between.
        if let Some(purged) = head.purged {
            self.index.purge(purged);
        }
        let replayed = SegmentHeader { vote: self.vote, purged: self.index.purged(), next: self.index.next(), ..head };
        (head == replayed).then_some(()).ok_or_else(|| {
            format!("the segment's header is {head:?}, but replaying the preceding records yields {replayed:?}")
        })
    }
}

/// Returns whether an error is the fault of a file, and not of permissions, memory or the binary's version.
fn is_bad_file(error: &StoreError) -> bool {
    error.is_lost_data() || error.is_read_error()
}

/// Returns the position that a header at the beginning of `bytes` claims, unverified.
fn claimed_position(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(16..24)?.try_into().expect("eight bytes")))
}
