//! Reads the end of a log from a disk's bytes, to judge the product's recovery.
//!
//! Only constants and the checksum functions come from the product, so a mistake of its parser isn't repeated here. The
//! format is described in `raft-store/log/src/log/record.rs`.

use std::path::{Path, PathBuf};

use jangbu_raft_store::{
    LogId,
    log::record::{ALIGNMENT, ChecksumKey, HEADER_BYTES, HEADER_CHECKSUM, Kind},
    log_id,
};

use super::SimDisk;

/// Each record begins with these bytes.
pub(super) const MAGIC: &[u8] = b"JBLR";

// These are the offsets of a header's fields.
const POSITION_AT: usize = 16;
const DURABLE_AT: usize = 24;
const BODY_BYTES_AT: usize = 32;
const KIND_AT: usize = 36;
const BODY_CHECKSUM_AT: usize = 40;
const SUBJECT_AT: usize = 48;

/// The size of a slot of the anchor, including its padding.
const SLOT_BYTES: usize = 4 << 10;

// These are the offsets of the fields in a slot of the anchor.
const SLOT_POSITION_AT: usize = 12;
const SLOT_CHECKSUM_AT: usize = 52;

/// The offset of the checksum key in a segment.
const KEY_AT: usize = HEADER_BYTES + 8;

/// The newest segment of a log that has a valid first record.
#[derive(Clone)]
pub struct LogTail {
    pub path: PathBuf,
    /// The position of the segment's first byte in the log's stream.
    start: u64,
    /// The segment's bytes up to its first invalid record.
    pub valid: Vec<u8>,
    /// The records from there on that have a valid header. Recovery must erase them.
    pub stale: Vec<Record>,
    /// Whether the first invalid record has only the beginning of its header.
    pub has_cut_header: bool,
    /// Whether a newer segment exists, without a valid first record.
    pub has_headless_successor: bool,
}

/// A record with a valid header. Offsets count from the beginning of its segment.
#[derive(Clone)]
pub struct Record {
    pub start: usize,
    pub end: usize,
    /// The position in the log's stream at which the record ends.
    pub end_position: u64,
    /// The log id, if the record is an entry.
    pub entry: Option<LogId>,
    /// How far the segment was synced when the record was written.
    pub synced: usize,
    /// Whether the body matches its checksum, and is padded with zeros.
    pub is_intact: bool,
}

impl SimDisk {
    /// Returns the tail of the log that a process would read now.
    pub fn visible_log_tail(&self) -> Option<LogTail> {
        let inner = self.lock();
        LogTail::find(inner.names.iter().map(|(path, file)| (path, &inner.files[*file].bytes)))
    }

    /// Returns the tail of the log without what is unsynced.
    pub fn durable_log_tail(&self) -> Option<LogTail> {
        let inner = self.lock();
        LogTail::find(inner.durable_names.iter().map(|(path, file)| (path, &inner.files[*file].durable)))
    }

    /// Returns the durable records of the file at `path` that have a valid header, or nothing if it isn't a segment.
    pub fn durable_records(&self, path: &Path) -> Vec<Record> {
        let inner = self.lock();
        let bytes = &inner.files[inner.durable_names[path]].durable;
        let Some(segment) = segment_number(path).and_then(|number| Segment::open(number, bytes)) else {
            return Vec::new();
        };
        (0..bytes.len()).step_by(ALIGNMENT as usize).filter_map(|offset| segment.record(offset)).collect()
    }

    /// Returns the position in each valid slot of the anchor, in ascending order, as a process would read it now.
    pub fn visible_anchor_slots(&self) -> Vec<u64> {
        let inner = self.lock();
        let anchor = inner.names.iter().find(|(path, _)| path.ends_with("ANCHOR"));
        anchor.map(|(_, file)| anchor_slots(&inner.readable_bytes(*file))).unwrap_or_default()
    }

    /// Returns the same as [`Self::visible_anchor_slots`], without what is unsynced.
    pub fn durable_anchor_slots(&self) -> Vec<u64> {
        let inner = self.lock();
        let anchor = inner.durable_names.iter().find(|(path, _)| path.ends_with("ANCHOR"));
        anchor.map(|(_, file)| anchor_slots(&inner.files[*file].durable)).unwrap_or_default()
    }
}

/// Parses an anchor, whose format is described in `raft-store/log/src/log/anchor.rs`.
fn anchor_slots(bytes: &[u8]) -> Vec<u64> {
    let position_in = |slot: &[u8]| {
        let checksum = u32::from_le_bytes(field(slot, SLOT_CHECKSUM_AT)?);
        let position = u64::from_le_bytes(field(slot, SLOT_POSITION_AT)?);
        (checksum == crc32c::crc32c(&slot[..SLOT_CHECKSUM_AT])).then_some(position)
    };
    let mut positions = Vec::from_iter(bytes.chunks(SLOT_BYTES).filter_map(position_in));
    positions.sort_unstable();
    positions
}

impl LogTail {
    /// Returns whether recovery has a part of a write to discard.
    pub fn is_torn(&self) -> bool {
        !self.stale.is_empty() || self.has_cut_header || self.has_headless_successor
    }

    /// Returns whether a later record proves that the first invalid record was synced.
    pub fn is_damaged(&self) -> bool {
        self.stale.iter().any(|record| record.synced > self.valid.len())
    }

    /// Returns the position in the log's stream at which the last record with a valid header ends.
    pub fn end_position(&self) -> u64 {
        self.stale.last().map_or(self.start + self.valid.len() as u64, |record| record.end_position)
    }

    /// Finds the tail among a disk's files, which are sorted by their paths.
    fn find<'a>(files: impl DoubleEndedIterator<Item = (&'a PathBuf, &'a Vec<u8>)>) -> Option<LogTail> {
        let mut has_headless_successor = false;
        for (path, bytes) in files.rev() {
            let Some(number) = segment_number(path) else { continue };
            match Segment::open(number, bytes) {
                Some(segment) => return Some(segment.tail(path, has_headless_successor)),
                None => has_headless_successor = true,
            }
        }
        None
    }
}

/// Returns the number of the log segment at `path`, or `None` for any other file.
pub(super) fn segment_number(path: &Path) -> Option<u64> {
    if !path.parent()?.ends_with("log") {
        return None;
    }
    path.file_name()?.to_str()?.strip_suffix(".segment")?.parse().ok()
}

struct Segment<'a> {
    number: u64,
    /// The position of the segment's first byte in the log's stream.
    start: u64,
    key: ChecksumKey,
    bytes: &'a [u8],
}

impl<'a> Segment<'a> {
    /// Returns `None` if the segment's first record is invalid.
    fn open(number: u64, bytes: &'a [u8]) -> Option<Self> {
        let key = ChecksumKey::new(field(bytes, KEY_AT)?);
        let start = u64::from_le_bytes(field(bytes, POSITION_AT)?);
        let segment = Segment { number, start, key, bytes };
        let first = segment.record(0)?;
        first.is_intact.then_some(segment)
    }

    /// Divides the segment into its intact records from the start, and what follows the first invalid record.
    fn tail(&self, path: &Path, has_headless_successor: bool) -> LogTail {
        let mut end = 0;
        while let Some(record) = self.record(end).filter(|record| record.is_intact) {
            end = record.end;
        }
        let offsets_behind = (end..self.bytes.len()).step_by(ALIGNMENT as usize);
        LogTail {
            path: path.to_owned(),
            start: self.start,
            valid: self.bytes[..end].to_vec(),
            stale: offsets_behind.filter_map(|offset| self.record(offset)).collect(),
            has_cut_header: self.begins_header(end) && self.record(end).is_none(),
            has_headless_successor,
        }
    }

    /// Returns whether the bytes at `offset` begin like a header that was written for this place.
    fn begins_header(&self, offset: usize) -> bool {
        let position = field(self.bytes, offset + POSITION_AT).map(u64::from_le_bytes);
        position == Some(self.start + offset as u64) && self.bytes[offset..].starts_with(MAGIC)
    }

    /// Parses the record at `offset`. Returns `None` unless a valid header is there.
    fn record(&self, offset: usize) -> Option<Record> {
        if !self.begins_header(offset) {
            return None;
        }
        let header: [u8; HEADER_BYTES] = field(self.bytes, offset)?;
        let checksum = u64::from_le_bytes(field(&header, HEADER_CHECKSUM.start)?);
        if checksum != self.key.of_header(self.number, &header) {
            return None;
        }

        let durable = u64::from_le_bytes(field(&header, DURABLE_AT)?);
        let body_bytes = u32::from_le_bytes(field(&header, BODY_BYTES_AT)?) as usize;
        let body_checksum = u64::from_le_bytes(field(&header, BODY_CHECKSUM_AT)?);
        let body_at = offset + HEADER_BYTES;
        let end = (body_at + body_bytes).next_multiple_of(ALIGNMENT as usize);
        let is_intact = self.bytes.get(body_at..end).is_some_and(|padded| {
            let is_padded_with_zeros = padded[body_bytes..].iter().all(|byte| *byte == 0);
            is_padded_with_zeros && self.key.of_body(&[&padded[..body_bytes]]) == body_checksum
        });
        let subject = |index: usize| field(&header, SUBJECT_AT + 8 * index).map(u64::from_le_bytes);
        let is_entry = header[KIND_AT] == Kind::Entry as u8;
        Some(Record {
            start: offset,
            end,
            end_position: self.start + end as u64,
            entry: if is_entry { Some(log_id(subject(0)?, subject(1)?, subject(2)?)) } else { None },
            synced: durable.saturating_sub(self.start) as usize,
            is_intact,
        })
    }
}

/// Returns `BYTES` bytes from `offset` on, or `None` if the slice ends before that.
fn field<const BYTES: usize>(bytes: &[u8], offset: usize) -> Option<[u8; BYTES]> {
    bytes.get(offset..)?.first_chunk().copied()
}
