//! A scenario in which an attacker tries to forge log records by embedding them in entry bodies. A test and a fuzz
//! target both run it.
//!
//! The attacker knows everything except the checksum key. The scenario runs the same writes twice. The first time, each
//! piece of each body is numbered, which reveals where the pieces end up in the newest segment. That segment is a
//! reused file, so old pieces also remain beyond the end of the log. The second time, those pieces are replaced with
//! forged record headers that have the correct segment number and position. The scenario then simulates a crash, and
//! recovers the log.
//!
//! Invariants
//! * Recovery succeeds, and returns every acknowledged entry.
//! * Recovery returns only entries that were really appended. It never returns a vote, because the scenario doesn't
//!   save one.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use bytes::Bytes;
use openraft::{
    EntryPayload, RaftLogReader as _,
    entry::RaftEntry as _,
    storage::{IOFlushed, RaftLogStorage as _},
};

use super::{CrashVfs, ManualLanes, Survival};
use crate::{
    ChecksumKey, Command, Entry, Fatal, LogConfig, LogSetup, LogStore, StoreError,
    log::record::{HEADER_BYTES, Header, Kind, LogIdOrVote},
    log_id,
    vfs::Vfs as _,
};

/// The key with which the attacker computes checksums.
pub const GUESSED_KEY: ChecksumKey = ChecksumKey::new([0; 16]);

const DIR: &str = "/log";

/// Enough to reuse each segment many times.
const STEPS_MAX: usize = 64;

/// Begins each numbered piece of a body in the rehearsal.
const TAG: [u8; 8] = *b"a piece:";

/// The bytes of a body that may become one header.
type Piece = [u8; HEADER_BYTES];

/// Writes a log as `input` says, crashes it, and recovers it. `Err`: what recovery got wrong.
///
/// `input`: the disk operation that never happens, what survives the crash, the kind of forged record, then one byte
/// for each entry: its size, and whether the entries before it are purged. The pieces that aren't forged headers are
/// filled from `input`.
pub fn recover_hostile_bodies(key: ChecksumKey, input: &[u8]) -> Result<(), String> {
    let Some((&[die_at, survival, forgery], steps)) = input.split_first_chunk::<3>() else { return Ok(()) };
    let survival = match survival % 4 {
        0 => Survival::Lost,
        1 => Survival::Kept,
        2 => Survival::TornLast(survival.into()),
        _ => Survival::Some(survival.into()),
    };
    let script = Script { key, die_at: die_at.into(), survival, steps: &steps[..steps.len().min(STEPS_MAX)] };

    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("it needs nothing of the system");
    runtime.block_on(async {
        let rehearsal = script.run(numbered).await;
        let forged = forge(&rehearsal.disk, forgery);

        let piece = |number: u64| -> Piece {
            match forged.get(&number) {
                Some(header) => *header,
                None => std::array::from_fn(|at| input[(number as usize + at) % input.len()]),
            }
        };
        let crashed = script.run(piece).await;
        crashed.check(key).await
    })
}

/// The writes and the crash that the rehearsal and the real run have in common.
struct Script<'a> {
    key: ChecksumKey,
    die_at: u64,
    survival: Survival,
    steps: &'a [u8],
}

/// The disk after a crash, and what was written to it.
struct Crashed {
    disk: CrashVfs,
    appended: Vec<Entry>,
    acknowledged_count: usize,
}

impl Script<'_> {
    /// Appends one entry for each step, until the disk crashes. `piece` returns the bytes of each numbered piece of the
    /// bodies. The disk operations are the same whatever those bytes are.
    async fn run(&self, piece: impl Fn(u64) -> Piece) -> Crashed {
        let disk = CrashVfs::default();
        let lanes = ManualLanes::default();
        let mut log = open(self.key, &disk, &lanes).await.expect("the disk is sound so far");
        disk.die_at(disk.operations() + self.die_at);

        let mut appended = Vec::<Entry>::new();
        let mut acknowledged_count = 0;
        let mut numbers = 0..;
        for (step, index) in self.steps.iter().zip(0..) {
            let purges = step & 0x10 == 0;
            let pieces_count = usize::from(step & 0x0f);

            // The errors of the purge and the append show in `synced`.
            if purges && let Some(last) = appended.last() {
                drop(log.purge(last.log_id).await);
            }
            let body: Bytes = numbers.by_ref().take(pieces_count).flat_map(&piece).collect();
            let entry = Entry::new(log_id(1, 1, index), EntryPayload::Normal(Command(body)));
            appended.push(entry.clone());
            drop(log.append([entry], IOFlushed::noop()).await);
            if lanes.finish(log.synced()).await.is_err() {
                break;
            }
            acknowledged_count += 1;
        }

        lanes.clear();
        Crashed { disk: disk.restart(self.survival), appended, acknowledged_count }
    }
}

impl Crashed {
    /// Recovers the log, and checks the module's invariant.
    async fn check(&self, key: ChecksumKey) -> Result<(), String> {
        const READS: &str = "a log that has opened can be read";
        let lanes = ManualLanes::default();
        let mut log = open(key, &self.disk, &lanes).await.map_err(|error| error.to_string())?;
        let vote = log.read_vote().await.expect(READS);
        let purged = log.get_log_state().await.expect(READS).last_purged_log_id;
        let entries = lanes.finish(log.try_get_log_entries(0..u64::MAX)).await.expect(READS);

        let first = purged.map_or(0, |purged| purged.index as usize + 1);
        let held = first..first + entries.len();
        let is_genuine = self.appended.get(held.clone()) == Some(&entries[..]);
        if vote.is_some() || !is_genuine || held.end < self.acknowledged_count {
            return Err(format!(
                "recovered {vote:?} and entries {held:?}; {} were acknowledged",
                self.acknowledged_count
            ));
        }
        Ok(())
    }
}

async fn open(new_key: ChecksumKey, disk: &CrashVfs, lanes: &ManualLanes) -> Result<LogStore, StoreError> {
    // More than a page: the writer fills up each page that it begins with zeros.
    let config = LogConfig { segment_bytes: 8 << 10, spares_max: 1, ..LogConfig::default() };
    let setup =
        LogSetup { dir: DIR.into(), group: 0, config, must_exist: false, snapshot_index: None, new_key, owner: None };
    lanes.finish(LogStore::open(setup, Arc::new(disk.clone()), Arc::new(lanes.clone()), Fatal::default())).await
}

/// Returns a piece for the rehearsal: the tag, and then the piece's number.
fn numbered(number: u64) -> Piece {
    let mut piece = [0; HEADER_BYTES];
    piece[..8].copy_from_slice(&TAG);
    piece[8..16].copy_from_slice(&number.to_le_bytes());
    piece
}

/// Returns a header for each numbered piece in the newest segment, valid in that place under the guessed key.
fn forge(rehearsed: &CrashVfs, forgery: u8) -> BTreeMap<u64, Piece> {
    let sequence = |path: &Path| path.file_name()?.to_str()?.strip_suffix(".segment")?.parse::<u64>().ok();
    let paths = rehearsed.list(Path::new(DIR)).expect("the directory was made durably");
    let (segment, path) = paths.iter().filter_map(|path| Some((sequence(path)?, path))).max().expect("there is one");
    let bytes = rehearsed.contents(path);

    let word = |at: usize| bytes.get(at..at + 8).map_or(0, |word| u64::from_le_bytes(word.try_into().expect("eight")));
    let header = |offset: usize| Header {
        segment,
        // The first header has the position at which the segment starts.
        position: word(16) + offset as u64,
        durable: if forgery & 4 == 0 { 1 << 62 } else { 0 },
        group: 0,
        kind: [Kind::Mark, Kind::Vote, Kind::Truncate, Kind::Purge][usize::from(forgery % 4)],
        body_bytes: 0,
        body_checksum: GUESSED_KEY.of_body(&[]),
        subject: LogIdOrVote { term: 1, node_id: 1, index: 0 },
        committed: LogIdOrVote::NONE,
    };

    let pieces = (0..bytes.len()).filter(|offset| bytes[*offset..].starts_with(&TAG));
    pieces.map(|offset| (word(offset + 8), header(offset).encode(GUESSED_KEY))).collect()
}
