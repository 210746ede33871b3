//! A segment of the archived log: consecutive entries, and the digest of the state after the last of them.
//!
//! ```text
//!     length u32, description (JSON)     the log ids before the first and of the last entry; the recorded digest
//!     length u32, entry                  as in the log (proto/src/entry.rs), repeated
//! ```
//!
//! Integers are little-endian.
//!
//! Invariants
//! * Entries are consecutive; any other is refused when it is added.
//! * A segment that was read has as many entries as were written, and ends with the same log id.
//! * Field names are JSON keys: a renamed field keeps its key with `#[serde(rename)]`.
//!
//! Not here: the object that contains it (`repository.rs`).

use bytes::{Buf as _, BufMut as _, Bytes};
use jangbu_proto::{
    cluster::v1::{self, EntryId},
    entry::Entry,
};
use serde::{Deserialize, Serialize};

use crate::text;

const FORMAT: u32 = 1;

/// The size of the length that precedes the description and each entry.
const LENGTH_BYTES: usize = size_of::<u32>();

/// A log id, as backups store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId {
    pub term: u64,
    pub node_id: u64,
    pub index: u64,
}

impl From<LogId> for EntryId {
    fn from(at: LogId) -> EntryId {
        EntryId { term: at.term, node_id: at.node_id, index: at.index }
    }
}

/// The first and the last index of a segment, which are its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    pub first: u64,
    pub last: u64,
}

impl Span {
    pub fn name(&self) -> String {
        format!("log/{:020}-{:020}", self.first, self.last)
    }

    /// Parses the name of a segment's object. Returns `None` for any other name.
    pub fn parse(name: &str) -> Option<Span> {
        let (first, last) = name.strip_prefix("log/")?.split_once('-')?;
        let span = Span { first: first.parse().ok()?, last: last.parse().ok()? };
        let is_valid = span.first <= span.last && span.name() == name;
        if is_valid { Some(span) } else { None }
    }
}

/// The digest of the state after an entry, as a node recorded it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateMark {
    pub log_index: u64,
    /// The digest of the ledger's state, in hexadecimal.
    pub digest: String,
    /// The hash of the audit trail, in hexadecimal.
    pub audit_hash: String,
    /// The log time at the entry.
    pub timestamp: u64,
}

impl From<v1::StateMark> for StateMark {
    fn from(mark: v1::StateMark) -> StateMark {
        StateMark {
            log_index: mark.log_index,
            digest: text::hex(&mark.digest),
            audit_hash: text::hex(&mark.audit_hash),
            timestamp: mark.timestamp,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Description {
    format: u32,
    after: LogId,
    last: LogId,
    entries_count: u64,
    /// The digest of the state after the last entry, if it was recorded.
    mark: Option<StateMark>,
}

/// Collects entries for a segment.
#[derive(Debug)]
pub struct Builder {
    after: LogId,
    last: LogId,
    entries: Vec<Bytes>,
    bytes: usize,
    mark: Option<StateMark>,
}

impl Builder {
    /// Starts an empty segment, whose first entry will follow the entry `after`.
    pub fn after(after: LogId) -> Builder {
        Builder { after, last: after, entries: Vec::new(), bytes: 0, mark: None }
    }

    /// Appends an entry, and drops the recorded mark, which was of the entry before. Fails unless the entry is the next
    /// one in the log.
    pub fn push(&mut self, entry: Bytes) -> Result<(), String> {
        self.last = check_follows(self.last, &entry)?;
        self.bytes += entry.len() + LENGTH_BYTES;
        self.entries.push(entry);
        self.mark = None;
        Ok(())
    }

    /// Records the state after the last entry.
    pub fn record(&mut self, mark: StateMark) -> Result<(), String> {
        if mark.log_index != self.last.index {
            return Err(format!(
                "the digest is for entry {}, but the last entry is {}",
                mark.log_index, self.last.index
            ));
        }
        self.mark = Some(mark);
        Ok(())
    }

    pub fn last(&self) -> LogId {
        self.last
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn mark(&self) -> Option<&StateMark> {
        self.mark.as_ref()
    }

    pub fn span(&self) -> Span {
        Span { first: self.after.index + 1, last: self.last.index }
    }

    /// Returns the segment's bytes: its description, and then its entries.
    pub fn encode(&self) -> Vec<u8> {
        let description = Description {
            format: FORMAT,
            after: self.after,
            last: self.last,
            entries_count: self.entries.len() as u64,
            mark: self.mark.clone(),
        };
        let json = serde_json::to_vec(&description).expect("text and numbers are always JSON");
        let mut out = Vec::with_capacity(LENGTH_BYTES + json.len() + self.bytes);
        put_part(&mut out, &json);
        for entry in &self.entries {
            put_part(&mut out, entry);
        }
        out
    }
}

/// A segment that was read.
#[derive(Debug)]
pub struct Segment {
    pub after: LogId,
    pub last: LogId,
    /// The log index and the bytes of each entry.
    pub entries: Vec<(u64, Bytes)>,
    pub mark: Option<StateMark>,
}

impl Segment {
    /// Parses a segment, and checks its entries against its description and against `span`, which comes from the
    /// object's name. The error says what is wrong with the segment.
    pub fn parse(payload: Vec<u8>, span: Span) -> Result<Segment, String> {
        let mut rest = Bytes::from(payload);
        let json = take_part(&mut rest)?;
        let description: Description = serde_json::from_slice(&json).map_err(|error| error.to_string())?;
        if description.format != FORMAT {
            return Err(format!("unknown format {}", description.format));
        }

        let mut last = description.after;
        let mut entries = Vec::new();
        while rest.has_remaining() {
            let entry = take_part(&mut rest)?;
            last = check_follows(last, &entry)?;
            entries.push((last.index, entry));
        }

        let matches_name = span == Span { first: description.after.index + 1, last: last.index };
        if last != description.last || entries.len() as u64 != description.entries_count || !matches_name {
            return Err("the segment's entries don't match its metadata".into());
        }
        Ok(Segment { after: description.after, last, entries, mark: description.mark })
    }

    /// Returns whether the segment contains the entry `id`, or begins right after it.
    pub fn continues(&self, id: LogId) -> bool {
        if id == self.after {
            return true;
        }
        let Some(position) = id.index.checked_sub(self.after.index + 1) else { return false };
        let Some((_, encoded)) = self.entries.get(position as usize) else { return false };
        let Ok(entry) = Entry::parse(encoded.clone()) else { return false };
        entry.term == id.term && entry.node_id == id.node_id
    }
}

fn put_part(out: &mut Vec<u8>, part: &[u8]) {
    out.put_u32_le(part.len() as u32);
    out.extend_from_slice(part);
}

/// Splits the next length-prefixed part off `rest`.
fn take_part(rest: &mut Bytes) -> Result<Bytes, String> {
    let length = rest.try_get_u32_le().map_err(|_| "the segment is truncated")? as usize;
    if rest.len() < length {
        return Err("the segment is truncated".into());
    }
    Ok(rest.split_to(length))
}

/// Checks that an entry may follow `last`, and returns its log id.
fn check_follows(last: LogId, entry: &Bytes) -> Result<LogId, String> {
    let Entry { term, node_id, index, .. } = Entry::parse(entry.clone()).map_err(|malformed| malformed.to_string())?;
    if index != last.index + 1 || (term, node_id) < (last.term, last.node_id) {
        return Err(format!("entry {index} of term {term} doesn't follow entry {} of term {}", last.index, last.term));
    }
    Ok(LogId { term, node_id, index })
}

#[cfg(test)]
mod tests {
    use jangbu_proto::entry::Payload;

    use super::*;

    fn entry(term: u64, index: u64) -> Bytes {
        Entry { term, node_id: 1, index, payload: Payload::Command(Bytes::from(vec![7; index as usize])) }.encode()
    }

    fn at(term: u64, index: u64) -> LogId {
        LogId { term, node_id: 1, index }
    }

    fn mark(log_index: u64) -> StateMark {
        StateMark { log_index, digest: "d1".into(), audit_hash: "a1".into(), timestamp: 9 }
    }

    fn built() -> Builder {
        let mut builder = Builder::after(at(2, 10));
        for (term, index) in [(2, 11), (3, 12), (3, 13)] {
            builder.push(entry(term, index)).unwrap();
        }
        builder.record(mark(13)).unwrap();
        builder
    }

    #[test]
    fn a_segment_round_trips() {
        let builder = built();
        let segment = Segment::parse(builder.encode(), builder.span()).unwrap();
        assert_eq!((segment.after, segment.last, segment.mark), (at(2, 10), at(3, 13), Some(mark(13))));
        let indexes: Vec<u64> = segment.entries.iter().map(|(index, _)| *index).collect();
        assert_eq!(indexes, [11, 12, 13]);
        assert_eq!(segment.entries[1].1, entry(3, 12));
    }

    #[test]
    fn a_non_consecutive_entry_is_refused() {
        let mut builder = Builder::after(at(2, 10));
        for wrong in [entry(2, 10), entry(2, 12), entry(1, 11), Bytes::from_static(b"rubbish")] {
            assert!(builder.push(wrong).is_err());
        }
        assert!(builder.record(mark(11)).is_err(), "of an entry that isn't there");
        builder.push(entry(2, 11)).unwrap();
        builder.record(mark(11)).unwrap();
        builder.push(entry(2, 12)).unwrap();
        assert_eq!(builder.mark(), None, "what was recorded is of an entry before");
    }

    #[test]
    fn truncation_gaps_and_renaming_are_detected() {
        let builder = built();
        let bytes = builder.encode();
        let span = builder.span();
        for length in 0..bytes.len() {
            assert!(Segment::parse(bytes[..length].to_vec(), span).is_err(), "cut to {length}");
        }
        assert!(Segment::parse(bytes.clone(), Span { first: 11, last: 14 }).is_err());
        let twice = [&bytes[..], &bytes[bytes.len() - (4 + entry(3, 13).len())..]].concat();
        assert!(Segment::parse(twice, span).is_err(), "the last entry twice");
    }

    #[test]
    fn a_segments_name_sorts_by_its_first_entry_and_reads_back() {
        let span = Span { first: 7, last: 12 };
        assert_eq!(span.name(), "log/00000000000000000007-00000000000000000012");
        assert_eq!(Span::parse(&span.name()), Some(span));
        for name in ["log/7-12", "log/x", "full/7-12", "log/00000000000000000012-00000000000000000007"] {
            assert_eq!(Span::parse(name), None, "{name}");
        }
    }
}
