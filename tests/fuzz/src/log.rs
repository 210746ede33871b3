//! Log entries, the records of the log's files, and recovery from those.

use bytes::Bytes;
use jangbu_control::{ControlState, VERSION_MAX};
use jangbu_proto::{
    batch::{self, Batch},
    entry::Entry,
};
use jangbu_raft_log::{
    ChecksumKey,
    log::record::{HEADER_BYTES, HEADER_CHECKSUM, Kind, SegmentHeader, parse, parse_header, record_bytes},
    testing::recover_hostile_bodies,
    type_config,
};

/// The expected place of the record.
const SEGMENT: u64 = 7;
const POSITION: u64 = 4_096;
const GROUP: u32 = 0;

const KEY: ChecksumKey = ChecksumKey::new([1; 16]);

pub fn log_entry(bytes: &[u8]) {
    let Ok(entry) = Entry::parse(Bytes::copy_from_slice(bytes)) else { return };
    assert_eq!(&entry.encode()[..], bytes, "one entry, one encoding");
    let Ok(entry) = type_config::decode_entry(Bytes::copy_from_slice(bytes)) else { return };
    let (header, payload) = type_config::encode_entry(&entry);
    assert_eq!(type_config::decode_entry([&header[..], &payload].concat().into()).as_ref(), Ok(&entry));
    if let openraft::EntryPayload::Normal(type_config::Command(body)) = entry.payload {
        let Ok(batch) = Batch::parse(body) else { return };
        if batch.kind() == batch::Kind::Admin {
            // Whatever an administrative entry says, every replica records the same or stops.
            let mut control = ControlState::default();
            let applied = control.apply(1, 1, batch.admin(), VERSION_MAX).is_ok();
            assert_eq!(control.records_count(), u64::from(applied));
        }
    }
}

/// Parses the bytes as they are, and with a right magic number, place and checksums, which a fuzzer doesn't find.
pub fn log_record(bytes: &[u8]) {
    check(bytes);
    let mut bytes = bytes.to_vec();
    if bytes.len() < HEADER_BYTES {
        return;
    }
    bytes[..4].copy_from_slice(b"JBLR");
    bytes[4..8].copy_from_slice(&GROUP.to_le_bytes());
    bytes[16..24].copy_from_slice(&POSITION.to_le_bytes());
    // A body that may lie within what there is.
    let claimed = u32::from_le_bytes(bytes[32..36].try_into().expect("four bytes"));
    if claimed as usize <= bytes.len() - HEADER_BYTES {
        let body = &bytes[HEADER_BYTES..HEADER_BYTES + claimed as usize];
        let checksum = KEY.of_body(&[body]);
        bytes[40..48].copy_from_slice(&checksum.to_le_bytes());
        bytes.resize(bytes.len().max(record_bytes(claimed as usize) as usize), 0);
    }
    let checksum = KEY.of_header(SEGMENT, bytes.first_chunk().expect("there is a header"));
    bytes[HEADER_CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
    check(&bytes);
}

/// Recovers a log of reused segments after a crash; the bytes choose the crash and the bodies, forged headers among
/// them.
pub fn log_recovery(bytes: &[u8]) {
    assert_eq!(recover_hostile_bodies(KEY, bytes), Ok(()));
}

fn check(bytes: &[u8]) {
    if let Ok(header) = parse_header(bytes, KEY, SEGMENT, POSITION, GROUP) {
        assert_eq!(header.encode(KEY), bytes[..HEADER_BYTES], "one header, one encoding");
        assert!(header.end() > POSITION);
    }
    let Ok(found) = parse(bytes, KEY, SEGMENT, POSITION, GROUP) else { return };
    assert!(found.body_range().end <= bytes.len());
    let body = found.body();
    match found.header.kind {
        Kind::SegmentHeader => drop(SegmentHeader::parse(body)),
        Kind::Entry => log_entry(body),
        Kind::Vote | Kind::Truncate | Kind::Purge | Kind::Mark => {}
    }
    let _ = (found.header.subject.vote(), found.header.subject.log_id(), found.header.committed.log_id());
}
