//! A hostile client whose transfers have the bytes of log record headers
//! (docs/internals/decisions/0029-keyed-hashes.md).
//!
//! The log reuses the files of purged segments, with their old contents. If the power fails right after such a file has
//! become the newest segment, recovery searches all of it for records of that segment. So the forger sends a header for
//! each of the next segments, and each header claims that much more of the log was durable. A node that believed one
//! would refuse to start, which violates `a_node_stops_only_for_a_reason`.
//!
//! The forger knows everything but the log's key: it reads the numbers of the segments from the nodes' disks. The rules
//! refuse its transfers, but only after they are in the log.
//!
//! Not here: forged headers behind the end of a segment that has its own header
//! (`raft-store/log/src/testing/hostile_bodies.rs`).

use std::{path::PathBuf, sync::Arc, time::Duration};

use jangbu_raft_store::{
    ChecksumKey,
    log::record::{ALIGNMENT, HEADER_BYTES, Header, Kind, LogIdOrVote, parse_header},
    testing::GUESSED_KEY,
    vfs::{Vfs, read_file},
};
use tokio::time::sleep;

use super::{CallerConfig, recorded_call};
use crate::{
    auditor::records::{Level, Op, Transfer},
    client_adapter::transfer_in,
    random::Rng,
    recorder::{Phase, Recorder},
};

/// The forger's number among the clients.
pub const NUMBER: u32 = 8_700;

/// How many of the next segments a request has headers for. A small file is reused sooner than that.
const SEGMENTS_AHEAD: u64 = 16;

/// The pause between two requests. A small segment takes longer to fill, so each gets some forged headers.
const PAUSE: Duration = Duration::from_millis(80);

/// Where a forged header begins in its transfer. In the log, the author's name precedes the transfers.
const HEADER_OFFSET: usize = ALIGNMENT as usize - "c8700".len();

/// The position that a forged header claims. Without a segment's own header, recovery doesn't know which to expect.
const FORGED_POSITION: u64 = 1 << 61;

/// A forged header claims that the log was durable up to this position, which no real log reaches.
const FORGED_DURABLE: u64 = 1 << 62;

/// The directory of a node's log, and the disk that it is on.
pub struct LogFiles {
    pub disk: Arc<dyn Vfs>,
    pub dir: PathBuf,
}

/// A segment of a log. Segments are ordered by their numbers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Segment {
    number: u64,
    path: PathBuf,
}

/// Sends forged headers until the load ends. `logs` has the logs of the initial members.
pub async fn forger(recorder: Recorder, config: CallerConfig, logs: Vec<LogFiles>) {
    let client = config.client();
    let mut rng = Rng::new(config.seed, "forger");
    recorder.data().callers_running += 1;
    while recorder.phase() <= Phase::Load {
        sleep(PAUSE).await;
        if !recorder.is_under_load() {
            continue;
        }

        let Some(newest) = rng.pick(&logs).newest_segment() else { continue };
        let next_segments = newest.number + 1..=newest.number + SEGMENTS_AHEAD;
        let op = Op::CreateTransfers(next_segments.map(forged_transfer).collect());
        recorded_call(&recorder, &client, NUMBER, op, Level::Linearizable, config.retries()).await;
    }
    recorder.data().callers_running -= 1;
}

/// Returns a header that is valid in this segment under the guessed key, if the segment has lost its own header.
fn forged_header(segment: u64) -> [u8; HEADER_BYTES] {
    let log_id = LogIdOrVote { term: 1, node_id: 1, index: 0 };
    let header = Header {
        segment,
        position: FORGED_POSITION,
        durable: FORGED_DURABLE,
        group: 0,
        kind: Kind::Mark,
        body_bytes: 0,
        body_checksum: GUESSED_KEY.of_body(&[]),
        subject: log_id,
        committed: log_id,
    };
    header.encode(GUESSED_KEY)
}

/// Returns a transfer whose record holds a forged header. In the first request of an entry, that header is aligned as a
/// record of the log is.
fn forged_transfer(segment: u64) -> Transfer {
    // The bytes before the header give the transfer an id that no other client uses.
    let mut record = [0; jangbu_ledger::Transfer::BYTES];
    record[..HEADER_OFFSET].fill(0x7f);
    record[..8].copy_from_slice(&segment.to_le_bytes());
    record[HEADER_OFFSET..][..HEADER_BYTES].copy_from_slice(&forged_header(segment));
    transfer_in(&jangbu_ledger::Transfer::decode(&record))
}

impl LogFiles {
    /// Returns whether recovery will read a forged header, which differs from a genuine header only by its key.
    pub fn has_forgery_for_recovery(&self) -> bool {
        let Some(segment) = self.newest_segment() else { return false };
        let Ok(bytes) = read_file(&*self.disk, &segment.path) else { return false };
        if has_own_header(&bytes, segment.number) {
            return false;
        }

        let forged = forged_header(segment.number);
        let mut offsets = (0..bytes.len()).step_by(ALIGNMENT as usize);
        offsets.any(|offset| bytes[offset..].starts_with(&forged))
    }

    fn newest_segment(&self) -> Option<Segment> {
        let paths = self.disk.list(&self.dir).ok()?;
        paths.into_iter().filter_map(Segment::from_path).max()
    }
}

impl Segment {
    /// Returns `None` unless the file's name has the form `NUMBER.segment`.
    fn from_path(path: PathBuf) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let number = name.strip_suffix(".segment")?.parse().ok()?;
        Some(Self { number, path })
    }
}

/// Returns whether a file begins with a valid record of this segment, under the key that this record holds.
fn has_own_header(bytes: &[u8], segment: u64) -> bool {
    // The offsets are those of `raft-store/log/src/log/record.rs`.
    const POSITION_OFFSET: usize = 16;
    const KEY_OFFSET: usize = HEADER_BYTES + 8;

    let Some(position) = bytes.get(POSITION_OFFSET..).and_then(|rest| rest.first_chunk::<8>()) else { return false };
    let Some(key) = bytes.get(KEY_OFFSET..).and_then(|rest| rest.first_chunk::<16>()) else { return false };
    parse_header(bytes, ChecksumKey::new(*key), segment, u64::from_le_bytes(*position), 0).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_adapter::transfer_out;

    #[test]
    fn a_forged_transfer_is_a_header_of_its_segment_under_the_guessed_key_only() {
        let mut record = [0; 128];
        transfer_out(&forged_transfer(9)).encode(&mut record);
        let header = &record[HEADER_OFFSET..];
        let is_header = |key: ChecksumKey, segment: u64| parse_header(header, key, segment, FORGED_POSITION, 0).is_ok();
        assert!(is_header(GUESSED_KEY, 9));
        assert!(!is_header(GUESSED_KEY, 10));
        assert!(!is_header(ChecksumKey::new([1; 16]), 9));
    }
}
