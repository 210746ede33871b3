//! The format of one log record: a header, a body, and zero padding up to the next multiple of 32 bytes.
//!
//! ```text
//!  0 magic u32            4 group u32            8 checksum of the header, u64
//! 16 position u64        24 durable u64
//! 32 body_bytes u32      36 kind u8, zero [u8; 3]
//! 40 checksum of the body u64
//! 48 subject    { term u64, node_id u64, index u64 }
//! 72 committed  { term u64, node_id u64, index u64 }
//! 96 body
//! ```
//!
//! All integers are little-endian. Checksums use SipHash-1-3, keyed with a secret that is unique to the log.
//!
//! `position` is the record's byte offset from the beginning of the log. `subject` is the log id or the vote that the
//! record describes. For a vote, `index` is 1 if the vote is committed, and 0 otherwise. `committed` is the last entry
//! that was known to be committed when the record was queued. In both `subject` and `committed`, a value with all bits
//! set means "none".
//!
//! Invariants
//! * A record is valid only where it was written, because its checksum covers its segment number, position and Raft
//!   group. Stale records in a reused file are therefore never mistaken for new records.
//! * A client can't forge a record, because checksums can't be computed without the secret key. This matters because a
//!   reused file still contains old client data, and recovery scans that data when it looks for valid records.
//! * `durable` is a position up to which the log had already been synced when this record was written. It may lag
//!   behind the synced position, but is never ahead of it.
//! * Every byte is either covered by a checksum or known to be zero.

use std::{fmt, hash::Hasher as _, ops::Range};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use jangbu_proto::entry;
use siphasher::sip::SipHasher13;

use crate::type_config::{LeaderId, LogId, Vote, log_id};

pub const HEADER_BYTES: usize = 96;

/// Records begin at multiples of this, so that recovery's search behind an invalid record has few places to check.
pub const ALIGNMENT: u64 = 32;

const MAGIC: u32 = u32::from_le_bytes(*b"JBLR");

/// The format of the log's files. Each segment's header names it.
const FORMAT_VERSION: u32 = 3;

/// The bytes of a header that hold its own checksum.
pub const HEADER_CHECKSUM: Range<usize> = 8..16;

/// The secret key of a log's checksums. It is drawn when the log is created, and stored in each segment's header.
///
/// A salted CRC wouldn't do: it is linear, so a client could change a body and keep its checksum without knowing the
/// salt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ChecksumKey([u8; 16]);

impl ChecksumKey {
    /// Makes a key from `secret`, which must be random if clients choose the log's bodies.
    pub const fn new(secret: [u8; 16]) -> Self {
        Self(secret)
    }

    /// Returns the checksum of a header. It covers the segment's number and all bytes of the header except the checksum
    /// itself.
    pub fn of_header(self, segment: u64, header: &[u8; HEADER_BYTES]) -> u64 {
        self.checksum(segment, &[&header[..HEADER_CHECKSUM.start], &header[HEADER_CHECKSUM.end..]])
    }

    /// Returns the checksum of a body that is given in pieces. It can't be taken for a header's checksum, because it
    /// covers the segment number 0, which no segment has.
    pub fn of_body(self, pieces: &[&[u8]]) -> u64 {
        self.checksum(0, pieces)
    }

    /// Returns a value that identifies the log with this key, and doesn't reveal the key.
    pub(crate) fn fingerprint(self) -> u64 {
        // No segment has this number, so the result is not the checksum of any record.
        self.checksum(u64::MAX, &[])
    }

    fn checksum(self, prefix: u64, pieces: &[&[u8]]) -> u64 {
        let mut hasher = SipHasher13::new_with_key(&self.0);
        hasher.write(&prefix.to_le_bytes());
        for piece in pieces {
            hasher.write(piece);
        }
        hasher.finish()
    }
}

impl fmt::Debug for ChecksumKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChecksumKey").finish_non_exhaustive()
    }
}

/// The kind of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The first record of a segment: what recovery must know without the segments before it. The subject is the last
    /// entry before the segment.
    SegmentHeader = 1,
    Entry = 2,
    Vote = 3,
    /// Removes all entries after the subject.
    Truncate = 4,
    /// Removes all entries up to the subject.
    Purge = 5,
    /// Carries only what every header has: how far the stream is durable, and which entry is committed.
    Mark = 6,
}

impl Kind {
    fn from_code(code: u8) -> Option<Self> {
        [Self::SegmentHeader, Self::Entry, Self::Vote, Self::Truncate, Self::Purge, Self::Mark]
            .into_iter()
            .find(|kind| *kind as u8 == code)
    }
}

/// A log id or a vote, or none, in 24 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogIdOrVote {
    pub term: u64,
    pub node_id: u64,
    pub index: u64,
}

impl LogIdOrVote {
    pub const NONE: Self = Self { term: u64::MAX, node_id: u64::MAX, index: u64::MAX };

    pub fn of(id: Option<LogId>) -> Self {
        id.map_or(Self::NONE, Self::from)
    }

    pub(super) fn of_vote(vote: Option<Vote>) -> Self {
        vote.map_or(Self::NONE, Self::from)
    }

    pub fn log_id(self) -> Option<LogId> {
        if self == Self::NONE {
            return None;
        }
        Some(log_id(self.term, self.node_id, self.index))
    }

    pub fn vote(self) -> Option<Vote> {
        if self == Self::NONE {
            return None;
        }
        Some(Vote { leader_id: LeaderId { term: self.term, node_id: self.node_id }, committed: self.index == 1 })
    }

    pub(super) fn put(self, bytes: &mut impl BufMut) {
        bytes.put_u64_le(self.term);
        bytes.put_u64_le(self.node_id);
        bytes.put_u64_le(self.index);
    }

    pub(super) fn get(bytes: &mut &[u8]) -> Self {
        Self { term: bytes.get_u64_le(), node_id: bytes.get_u64_le(), index: bytes.get_u64_le() }
    }
}

impl From<LogId> for LogIdOrVote {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, node_id: id.leader_id.node_id, index: id.index }
    }
}

impl From<Vote> for LogIdOrVote {
    fn from(vote: Vote) -> Self {
        Self { term: vote.leader_id.term, node_id: vote.leader_id.node_id, index: vote.committed as u64 }
    }
}

/// The header of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The number of the record's segment. The checksum covers it, but it isn't stored.
    pub segment: u64,
    /// The offset of the record's first byte in the log's stream.
    pub position: u64,
    /// A position up to which the stream was synced when this record was written.
    pub durable: u64,
    pub group: u32,
    pub kind: Kind,
    pub body_bytes: u32,
    pub body_checksum: u64,
    pub subject: LogIdOrVote,
    /// The last entry that was known to be committed when this record was queued.
    pub committed: LogIdOrVote,
}

/// A body in up to two pieces, so that an entry's megabyte is written without a copy.
#[derive(Debug, Clone, Default)]
pub(super) struct Body {
    pub(super) header: Option<[u8; entry::HEADER_BYTES]>,
    pub(super) payload: Bytes,
}

impl Body {
    pub(super) fn header(&self) -> &[u8] {
        self.header.as_ref().map_or(&[], |header| header)
    }

    pub(super) fn len(&self) -> usize {
        self.header().len() + self.payload.len()
    }

    pub(super) fn checksum(&self, key: ChecksumKey) -> u64 {
        key.of_body(&[self.header(), &self.payload[..]])
    }
}

/// Returns the size of a record in the stream, header and padding included.
pub fn record_bytes(body_bytes: usize) -> u64 {
    (HEADER_BYTES as u64 + body_bytes as u64).next_multiple_of(ALIGNMENT)
}

impl Header {
    /// Encodes the header, with its checksum under `key`.
    pub fn encode(&self, key: ChecksumKey) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut rest = &mut bytes[..];
        rest.put_u32_le(MAGIC);
        rest.put_u32_le(self.group);
        rest.put_bytes(0, HEADER_CHECKSUM.len());
        rest.put_u64_le(self.position);
        rest.put_u64_le(self.durable);
        rest.put_u32_le(self.body_bytes);
        rest.put_u32_le(self.kind as u32);
        rest.put_u64_le(self.body_checksum);
        self.subject.put(&mut rest);
        self.committed.put(&mut rest);

        let checksum = key.of_header(self.segment, &bytes);
        bytes[HEADER_CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Returns the position at which the next record begins.
    pub fn end(&self) -> u64 {
        self.position + record_bytes(self.body_bytes as usize)
    }
}

/// Why there is no valid record where one should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordError {
    /// Nothing was written here, or something else was.
    NoRecord,
    Header(&'static str),
    /// The header is valid and the body isn't.
    Body,
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoRecord => write!(f, "no record begins here"),
            Self::Header(reason) => write!(f, "the record's header is invalid: {reason}"),
            Self::Body => write!(f, "the record's checksum does not match its contents"),
        }
    }
}

/// A valid record.
#[derive(Debug)]
pub struct ParsedRecord<'a> {
    pub header: Header,
    bytes: &'a [u8],
}

impl<'a> ParsedRecord<'a> {
    pub fn body(&self) -> &'a [u8] {
        &self.bytes[self.body_range()]
    }

    /// Returns where the body lies within the bytes that were parsed.
    pub fn body_range(&self) -> Range<usize> {
        HEADER_BYTES..HEADER_BYTES + self.header.body_bytes as usize
    }
}

/// Parses the header at the start of `bytes`, without a look at its body. Fails unless the header was written for this
/// key, segment, position and group.
pub fn parse_header(
    bytes: &[u8],
    key: ChecksumKey,
    segment: u64,
    position: u64,
    group: u32,
) -> Result<Header, RecordError> {
    let bytes = bytes.first_chunk::<HEADER_BYTES>().ok_or(RecordError::NoRecord)?;
    let mut rest = &bytes[..];
    if rest.get_u32_le() != MAGIC {
        return Err(RecordError::NoRecord);
    }
    let stored_group = rest.get_u32_le();
    let checksum = rest.get_u64_le();
    if key.of_header(segment, bytes) != checksum {
        return Err(RecordError::Header("its checksum does not match"));
    }

    let header = Header {
        segment,
        group: stored_group,
        position: rest.get_u64_le(),
        durable: rest.get_u64_le(),
        body_bytes: rest.get_u32_le(),
        kind: u8::try_from(rest.get_u32_le())
            .ok()
            .and_then(Kind::from_code)
            .ok_or(RecordError::Header("unknown kind"))?,
        body_checksum: rest.get_u64_le(),
        subject: LogIdOrVote::get(&mut rest),
        committed: LogIdOrVote::get(&mut rest),
    };
    if header.position != position {
        return Err(RecordError::Header("it belongs to another position"));
    }
    if header.group != group {
        return Err(RecordError::Header("it belongs to another group"));
    }
    Ok(header)
}

/// Parses the record at `position`, and verifies its header, its body and its padding. `bytes` begins with the record,
/// and may be longer.
pub fn parse(
    bytes: &[u8],
    key: ChecksumKey,
    segment: u64,
    position: u64,
    group: u32,
) -> Result<ParsedRecord<'_>, RecordError> {
    let header = parse_header(bytes, key, segment, position, group)?;
    let bytes = bytes.get(..record_bytes(header.body_bytes as usize) as usize).ok_or(RecordError::Body)?;
    let found = ParsedRecord { header, bytes };
    let padding = &bytes[found.body_range().end..];
    let is_intact = key.of_body(&[found.body()]) == found.header.body_checksum && padding.iter().all(|byte| *byte == 0);
    if is_intact { Ok(found) } else { Err(RecordError::Body) }
}

/// The body of a segment's first record. It holds the log's state at that point, so that the segments before can be
/// removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentHeader {
    pub key: ChecksumKey,
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    /// The index that the next entry must have, or `None` if any index is accepted.
    pub next: Option<u64>,
}

impl SegmentHeader {
    pub const BYTES: usize = 80;

    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(Self::BYTES);
        bytes.put_u32_le(FORMAT_VERSION);
        bytes.put_u32_le(0);
        bytes.put_slice(&self.key.0);
        LogIdOrVote::of_vote(self.vote).put(&mut bytes);
        LogIdOrVote::of(self.purged).put(&mut bytes);
        bytes.put_u64_le(self.next.unwrap_or(u64::MAX));
        bytes.freeze()
    }

    /// Returns the key in a segment's first record, unverified, because that record's checksums can only be computed
    /// with it. No client's bytes ever lie there.
    pub(super) fn claimed_key(record: &[u8]) -> ChecksumKey {
        ChecksumKey(record[HEADER_BYTES + 8..][..16].try_into().expect("sixteen bytes"))
    }

    /// Parses the body of a segment's first record. Fails with the format version if this binary doesn't know it, and
    /// with 0 if the length is wrong.
    pub fn parse(mut bytes: &[u8]) -> Result<Self, u32> {
        let version = if bytes.len() == Self::BYTES { bytes.get_u32_le() } else { 0 };
        if version != FORMAT_VERSION {
            return Err(version);
        }
        bytes.advance(4);
        let key = ChecksumKey(bytes.get_u128().to_be_bytes());
        let vote = LogIdOrVote::get(&mut bytes).vote();
        let purged = LogIdOrVote::get(&mut bytes).log_id();
        let next = bytes.get_u64_le();
        Ok(Self { key, vote, purged, next: (next != u64::MAX).then_some(next) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: ChecksumKey = ChecksumKey::new([1; 16]);

    fn sample(body: &Body) -> Vec<u8> {
        let header = Header {
            segment: 3,
            position: 640,
            durable: 320,
            group: 0,
            kind: Kind::Entry,
            body_bytes: body.len() as u32,
            body_checksum: body.checksum(KEY),
            subject: log_id(2, 1, 9).into(),
            committed: LogIdOrVote::NONE,
        };
        let mut bytes = [&header.encode(KEY)[..], body.header(), &body.payload].concat();
        bytes.resize(record_bytes(body.len()) as usize, 0);
        bytes
    }

    #[test]
    fn a_record_reads_back_as_it_was_written() {
        let body = Body { header: Some([7; 32]), payload: Bytes::from_static(b"payload") };
        let bytes = sample(&body);
        let found = parse(&bytes, KEY, 3, 640, 0).unwrap();
        assert_eq!(found.header.subject.log_id(), Some(log_id(2, 1, 9)));
        assert_eq!(found.header.committed.log_id(), None);
        assert_eq!(found.body(), [&[7; 32][..], b"payload"].concat());
        assert_eq!(found.header.end() - 640, bytes.len() as u64);
    }

    #[test]
    fn any_flipped_bit_is_noticed() {
        let bytes = sample(&Body { header: None, payload: Bytes::from_static(b"payload") });
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(parse(&bytes, KEY, 3, 640, 0).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_record_is_invalid_in_any_other_place() {
        let bytes = sample(&Body::default());
        assert!(parse(&bytes, KEY, 3, 640, 0).is_ok());
        assert!(matches!(parse(&bytes, KEY, 4, 640, 0), Err(RecordError::Header(_))), "an earlier use of the file");
        assert!(matches!(parse(&bytes, KEY, 3, 672, 0), Err(RecordError::Header(_))));
        assert!(matches!(parse(&bytes, KEY, 3, 640, 1), Err(RecordError::Header(_))));
        assert_eq!(parse(&bytes[..64], KEY, 3, 640, 0).unwrap_err(), RecordError::NoRecord);
    }

    #[test]
    fn a_record_is_invalid_under_any_other_key() {
        assert!(parse_header(&sample(&Body::default()), ChecksumKey::new([2; 16]), 3, 640, 0).is_err());
        assert_eq!(format!("{KEY:?}"), "ChecksumKey { .. }");
    }

    /// A torn write can leave a client's earlier bytes behind a new header.
    #[test]
    fn another_body_with_the_same_crc_is_noticed() {
        const CRC_POLYNOMIAL: [u8; 5] = [0xf1, 0x76, 0xec, 0x05, 0x01];
        let mut bytes = sample(&Body { header: None, payload: Bytes::from_static(&[0; 5]) });
        assert_eq!(crc32c::crc32c(&[0; 5]), crc32c::crc32c(&CRC_POLYNOMIAL));
        bytes[HEADER_BYTES..][..5].copy_from_slice(&CRC_POLYNOMIAL);
        assert_eq!(parse(&bytes, KEY, 3, 640, 0).unwrap_err(), RecordError::Body);
    }

    #[test]
    fn a_segment_header_reads_back_as_it_was_written() {
        let vote = Vote { leader_id: LeaderId { term: 4, node_id: 2 }, committed: true };
        for head in [
            SegmentHeader { key: KEY, vote: None, purged: None, next: None },
            SegmentHeader { key: KEY, vote: Some(vote), purged: Some(log_id(1, 2, 3)), next: Some(17) },
        ] {
            assert_eq!(SegmentHeader::parse(&head.encode()), Ok(head));
        }
        assert_eq!(SegmentHeader::parse(&[9, 0, 0, 0]), Err(0));
    }
}
