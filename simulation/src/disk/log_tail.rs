//! Reads the end of a log from a disk's bytes, to judge the product's recovery.
//!
//! Only constants and the checksum functions come from the product, so a mistake of its parser isn't repeated here. The
//! format is described in `raft-store/log/src/log/record.rs`.

use std::path::{Path, PathBuf};

use jangbu_raft_store::log::record::{ALIGNMENT, ChecksumKey, HEADER_BYTES, HEADER_CHECKSUM};

use super::SimDisk;

/// Each record begins with these bytes.
pub(super) const MAGIC: &[u8] = b"JBLR";

// These are the offsets of a header's fields.
const POSITION_AT: usize = 16;
const DURABLE_AT: usize = 24;
const BODY_BYTES_AT: usize = 32;
const BODY_CHECKSUM_AT: usize = 40;

/// The offset of the checksum key in a segment.
const KEY_AT: usize = HEADER_BYTES + 8;

/// The newest segment of a log that has a valid first record.
#[derive(Clone)]
pub struct LogTail {
    pub path: PathBuf,
    /// The segment's bytes up to its first invalid record.
    pub valid: Vec<u8>,
    /// The records from there on that have a valid header. Recovery must erase them.
    pub stale: Vec<Record>,
    /// Whether the first invalid record has only the beginning of its header.
    pub has_cut_header: bool,
    /// Whether a newer segment exists, without a valid first record.
    pub has_headless_successor: bool,
}

/// A record with a valid header. Its numbers are offsets in its segment.
#[derive(Clone)]
pub struct Record {
    pub end: usize,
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

    /// Returns whether this tail still has a header for the last record of `earlier`. A final mark may be missing.
    pub fn reaches(&self, earlier: &LogTail) -> bool {
        let end = self.stale.last().map_or(self.valid.len(), |record| record.end);
        self.path == earlier.path && end + HEADER_BYTES >= earlier.valid.len()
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
    path.file_name()?.to_str()?.strip_suffix(".log")?.parse().ok()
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
        Some(Record { end, synced: durable.saturating_sub(self.start) as usize, is_intact })
    }
}

/// Returns `BYTES` bytes from `offset` on, or `None` if the slice ends before that.
fn field<const BYTES: usize>(bytes: &[u8], offset: usize) -> Option<[u8; BYTES]> {
    bytes.get(offset..)?.first_chunk().copied()
}
