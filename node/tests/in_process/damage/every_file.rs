//! Applies each kind of damage to each file of a cleanly stopped node, and then starts the node on the damaged files.
//!
//! Each case starts the node on a separate copy of the data directory, and on addresses that the other two voters don't
//! know. The node can therefore connect to them to fetch a snapshot, but the leader can't resend an entry or a vote
//! that the node has lost.
//!
//! Every case checks that:
//! * the outcome is the one that [`Original::expected_outcomes`] lists;
//! * a node that refuses to start doesn't change any file, and also refuses on a second attempt;
//! * a node that starts still has its term, its whole log and all payments, and never returns wrong data;
//! * a node that starts ends up with an intact state and an intact snapshot.

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    os::unix::fs::MetadataExt as _,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, stream};
use jangbu_node::{Environment, NodeConfig};
use jangbu_proto::cluster::v1::StatusReply;
use jangbu_raft_store::{
    log::record::{Kind, record_bytes},
    manifest::{self, Manifest},
};
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    bad_block::BadBlock, file_name, files_under, never_scrub, paths_under, pay_batch, read_everything, scrub_often,
    take_snapshot, until_applied,
};
use crate::harness::{Cluster, POLL_INTERVAL, slow_elections};

/// The node whose files are damaged.
const NODE: u64 = 3;

/// The payments in one log entry. An entry is then smaller than a block, and a segment holds about five entries.
const BATCH_COUNT: u128 = 20;

/// The payments that the snapshot covers.
const SNAPSHOT_COUNT: u128 = 140;

/// All payments. There is one flush after the snapshot, and the last payments are only in the log.
const PAYMENTS_COUNT: u128 = 340;

const BLOCK_BYTES: usize = 4 << 10;

/// How many cases run at the same time. A case mostly waits for timers and syncs.
const CONCURRENT_CASES: usize = 6;

/// The deadline of one case, which only a case that hangs reaches.
const CASE_DEADLINE: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn no_damage_to_any_file_loses_a_payment_or_is_served() {
    let original = Original::prepare().await;
    let cases = original.cases();
    let results: Vec<Result<(), String>> =
        stream::iter(&cases).map(|case| original.check(case)).buffer_unordered(CONCURRENT_CASES).collect().await;

    let mut failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    failures.sort();
    assert!(failures.is_empty(), "{} of {} cases failed:\n{}", failures.len(), cases.len(), failures.join("\n"));
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The node runs with the state that it had.
    Starts,
    /// The node replaces its state, during the start or afterwards.
    Repairs,
    /// The node refuses to start.
    Refuses,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    Delete,
    Empty,
    Truncate,
    Zero(Block),
    Overwrite(Block),
    FlipBit,
    /// Each read of the block fails. This doesn't affect RocksDB, which has its own access to files.
    Unreadable(Block),
}

/// A block of the used part of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Block {
    First,
    Middle,
    Last,
}

impl Block {
    fn range(self, used_bytes: usize) -> Range<usize> {
        let offset = match self {
            Self::First => 0,
            Self::Middle => used_bytes / 2,
            Self::Last => used_bytes - 1,
        };
        let start = offset / BLOCK_BYTES * BLOCK_BYTES;
        start..used_bytes.min(start + BLOCK_BYTES)
    }
}

fn used_bytes(file: &[u8]) -> usize {
    log_records(file).last().map_or(file.len(), |record| record.bytes.end)
}

impl Damage {
    const ALL: [Self; 12] = [
        Self::Delete,
        Self::Empty,
        Self::Truncate,
        Self::Zero(Block::First),
        Self::Zero(Block::Middle),
        Self::Zero(Block::Last),
        Self::Overwrite(Block::First),
        Self::Overwrite(Block::Middle),
        Self::Overwrite(Block::Last),
        Self::FlipBit,
        Self::Unreadable(Block::First),
        Self::Unreadable(Block::Last),
    ];

    /// Returns the contents of a file after this damage, or `None` if the file is deleted.
    fn apply(self, intact: &[u8]) -> Option<Vec<u8>> {
        let used_bytes = used_bytes(intact);
        let mut bytes = intact.to_vec();
        match self {
            Self::Delete => return None,
            _ if intact.is_empty() => {}
            Self::Empty => bytes.clear(),
            Self::Truncate => bytes.truncate(used_bytes / 2),
            Self::Zero(block) => bytes[block.range(used_bytes)].fill(0),
            Self::Overwrite(block) => bytes[block.range(used_bytes)].fill(0xa5),
            Self::FlipBit => bytes[used_bytes / 2] ^= 0x10,
            Self::Unreadable(_) => {}
        }
        Some(bytes)
    }

    /// Returns the bytes of a file that can't be read after this damage.
    fn unreadable_bytes(self, intact: &[u8]) -> Option<Range<usize>> {
        match self {
            Self::Unreadable(block) if !intact.is_empty() => Some(block.range(used_bytes(intact))),
            _ => None,
        }
    }
}

struct Case {
    /// The file's path within the data directory.
    file: PathBuf,
    damage: Damage,
    /// The file's contents after the damage, or `None` if the file is deleted.
    contents: Option<Vec<u8>>,
    unreadable_bytes: Option<Range<usize>>,
}

/// The stopped node's intact directory, and the two voters that still run.
struct Original {
    cluster: Cluster,
    /// The node's last status before it stopped.
    status: StatusReply,
}

fn small_files(config: &mut NodeConfig) {
    slow_elections(config);
    never_scrub(config);
    config.storage.log_segment_bytes = Some(16 << 10);
    config.storage.log_retention_entries = 5;
    config.storage.absent_voter_log_bytes = 0;
    config.storage.flush_events = Some(160);
    config.storage.digest_interval_ms = 100;
}

impl Original {
    async fn prepare() -> Self {
        let mut cluster = Cluster::adjusted(3, small_files).await;
        cluster.open_accounts().await;
        for batch in 0..PAYMENTS_COUNT / BATCH_COUNT {
            let last = (batch + 1) * BATCH_COUNT;
            pay_batch(&cluster, 1, batch * BATCH_COUNT + 1..=last).await;
            until_applied(&cluster, NODE, last).await;
            if last == SNAPSHOT_COUNT {
                for id in [NODE, 1, 2] {
                    until_applied(&cluster, id, last).await;
                    take_snapshot(&cluster, id).await;
                }
                cluster.until(NODE, "its log is purged", |status| status.purged_index > 0).await;
            }
        }
        // This entry's record says that the payments are committed, so the node applies them without a leader.
        cluster.pay(1, PAYMENTS_COUNT + 1, 1).await;
        until_applied(&cluster, NODE, PAYMENTS_COUNT + 1).await;
        let status = cluster.status(NODE).await.expect("the node responds");
        cluster.stop(NODE).await;
        // Neither the node's log nor any snapshot has this entry, so no copy of the node can win an election.
        cluster.pay(1, PAYMENTS_COUNT + 2, 1).await;

        let original = Self { cluster, status };
        original.assert_is_representative();
        original
    }

    fn directory(&self) -> PathBuf {
        self.cluster.data_dir(NODE)
    }

    fn assert_is_representative(&self) {
        let log = files_under(&self.directory().join("group-0/log"));
        assert!(log.iter().filter(|file| file_name(file).ends_with(".segment")).count() >= 3, "{log:?}");

        let mut tables = files_under(&self.directory().join("group-0/state-0"));
        tables.retain(|file| file_name(file).ends_with(".sst"));
        assert!(tables.iter().any(|table| is_linked(table)), "the state shares a table with the snapshot");
        assert!(tables.iter().any(|table| !is_linked(table)), "the state has a table that is newer than the snapshot");
    }

    /// Returns a case for each file and each damage, except where the result would equal that of another case.
    fn cases(&self) -> Vec<Case> {
        let directory = self.directory();
        let mut cases = Vec::new();
        for path in files_under(&directory) {
            let file = path.strip_prefix(&directory).unwrap();
            // Writing to a snapshot's hard link is the same as writing to the state's table.
            let is_second_link = file.starts_with("group-0/snapshots") && is_linked(&path);
            let damages: &[Damage] = if is_second_link { &[Damage::Delete] } else { &Damage::ALL };

            let intact = fs::read(&path).unwrap();
            let mut seen = vec![(Some(intact.clone()), None)];
            for &damage in damages {
                let contents = damage.apply(&intact);
                let is_read_by_rocksdb = file.starts_with("group-0/state-0");
                let unreadable_bytes = if is_read_by_rocksdb { None } else { damage.unreadable_bytes(&intact) };
                let result = (contents.clone(), unreadable_bytes.clone());
                if !seen.contains(&result) {
                    seen.push(result);
                    cases.push(Case { file: file.to_owned(), damage, contents, unreadable_bytes });
                }
            }
        }
        cases
    }

    /// Returns the outcomes that are correct for a case. A node must start despite any damage to a file that isn't
    /// listed here, so a new kind of file that the node depends on fails the test until it is listed.
    fn expected_outcomes(&self, case: &Case) -> &'static [Outcome] {
        let components: Vec<&str> = case.file.to_str().unwrap().split('/').collect();
        match components[..] {
            ["identity"] | ["group-0", "CURRENT"] => &[Outcome::Refuses],
            // After a clean stop, each of the anchor's two blocks holds a complete copy.
            ["group-0", "ANCHOR"] if matches!(case.damage, Damage::Delete | Damage::Empty) => &[Outcome::Refuses],
            ["group-0", "log", name] if name.ends_with(".segment") => self.expected_for_segment(case),
            ["group-0", "state-0", name] if name == "CURRENT" || name.ends_with(".sst") => &[Outcome::Repairs],
            ["group-0", "state-0", name] if name.starts_with("MANIFEST-") => match case.damage {
                Damage::Delete | Damage::Empty | Damage::Zero(Block::First) | Damage::Overwrite(Block::First) => {
                    &[Outcome::Repairs]
                }
                // RocksDB may take this damage for a torn write, and open the state of an earlier flush. If that state
                // is recent enough, the log restores the rest.
                _ => &[Outcome::Repairs, Outcome::Starts],
            },
            _ => &[Outcome::Starts],
        }
    }

    /// A node tolerates damage to a log segment only if it is an older one that its snapshot covers.
    fn expected_for_segment(&self, case: &Case) -> &'static [Outcome] {
        let path = self.directory().join(&case.file);
        let intact = fs::read(&path).unwrap();
        let records = log_records(&intact);

        let log = files_under(&self.directory().join("group-0/log"));
        let is_older = log.iter().any(|other| other.extension() == path.extension() && *other > path);
        let is_needed =
            |record: &LogRecord| record.kind == Kind::Entry as u8 && record.index > self.status.snapshot_index;
        if is_older && !records.iter().any(is_needed) {
            return &[Outcome::Starts];
        }
        if case.unreadable_bytes.is_some() {
            return &[Outcome::Refuses];
        }

        let damaged = case.contents.as_deref().unwrap_or_default();
        let is_changed = |range: Range<usize>| intact.get(range.clone()) != damaged.get(range);
        let first_lost = records.iter().position(|record| is_changed(record.bytes.clone()));
        match first_lost {
            None => &[Outcome::Starts],
            // Marks hold nothing that was acknowledged, and those at the log's end may lie behind the anchor.
            Some(first) if records[first..].iter().all(|record| record.kind == Kind::Mark as u8) => {
                &[Outcome::Refuses, Outcome::Starts]
            }
            Some(_) => &[Outcome::Refuses],
        }
    }

    /// Runs a case, and describes its failure. Catches panics, so that one run reports all cases that fail.
    async fn check(&self, case: &Case) -> Result<(), String> {
        let expected = self.expected_outcomes(case);
        let mut last_seen = "the node is starting".to_owned();
        let run = AssertUnwindSafe(self.run(case, &mut last_seen)).catch_unwind();
        let result = timeout(CASE_DEADLINE, run).await;
        let found = match result {
            Ok(Ok(outcome)) if expected.contains(&outcome) => return Ok(()),
            Ok(Ok(outcome)) => format!("{outcome:?}"),
            Ok(Err(panic)) => panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "a panic".to_owned()),
            Err(_) => "a timeout".to_owned(),
        };
        let file = case.file.display();
        let failure = format!("{file}, {:?}: expected {expected:?}, got {found} (last seen: {last_seen})", case.damage);
        eprintln!("{failure}");
        Err(failure)
    }

    /// Starts the node from a damaged copy of its directory, and checks the guarantees that this file's head lists.
    /// Keeps the latest observation in `last_seen`, for the report of a failure.
    async fn run(&self, case: &Case, last_seen: &mut String) -> Outcome {
        let adjust = |config: &mut NodeConfig| {
            small_files(config);
            scrub_often(config);
        };
        let vfs = Arc::new(BadBlock { file: case.file.clone(), bytes: case.unreadable_bytes.clone() });
        let environment_of = move |_: u64| {
            let mut environment = Environment::production();
            environment.store.log_vfs = vfs.clone();
            environment.store.state_vfs = vfs.clone();
            environment
        };
        let mut copy = Cluster::fresh_in(0, adjust, Box::new(environment_of)).await;
        let directory = copy.data_dir(NODE);
        copy_with_hard_links(&self.directory(), &directory);
        match &case.contents {
            // This write keeps the inode, so it also changes the file's other links.
            Some(contents) => fs::write(directory.join(&case.file), contents).unwrap(),
            None => fs::remove_file(directory.join(&case.file)).unwrap(),
        }
        let mut files_before = BTreeMap::new();
        for file in files_under(&directory) {
            files_before.insert(file.clone(), fs::read(file).unwrap());
        }

        if let Err(error) = copy.try_start(NODE).await {
            *last_seen = error.to_string();
            let names_file = last_seen.contains(case.file.to_str().unwrap());
            assert!(names_file || case.unreadable_bytes.is_none(), "the read error doesn't name {:?}", case.file);
            assert!(copy.try_start(NODE).await.is_err(), "node {NODE} started at the second attempt");
            if case.file == Path::new("group-0/CURRENT") {
                // The intact log is opened before this file is read, which may advance the anchor.
                files_before.remove(&directory.join("group-0/ANCHOR"));
            }
            for (file, before) in files_before {
                let is_unchanged = fs::read(&file).is_ok_and(|after| after == before);
                assert!(is_unchanged, "a refused start changed {}", file.display());
            }
            return Outcome::Refuses;
        }

        let outcome = loop {
            let ended = &mut copy.nodes.get_mut(&NODE).expect("the node has started").ended;
            if ended.is_finished() {
                let cause = ended.await;
                panic!("the node stopped: {cause:?}");
            }
            match self.outcome_if_healthy(&copy).await {
                Ok(outcome) => break outcome,
                Err(reason) => *last_seen = reason,
            }
            sleep(POLL_INTERVAL).await;
        };
        *last_seen = "the node is healthy".to_owned();
        copy.kill(NODE).await;
        outcome
    }

    /// Returns the outcome for a running node, or the reason why the node isn't healthy yet.
    async fn outcome_if_healthy(&self, copy: &Cluster) -> Result<Outcome, String> {
        let read = read_everything(copy, NODE, PAYMENTS_COUNT).await;
        let status = copy.status(NODE).await.ok_or("the node doesn't respond")?;
        if !status.state_damage.is_empty() {
            return Err(format!("the state is damaged: {}", status.state_damage));
        }
        read.map_err(|error| error.to_string())?;
        if status.term < self.status.term || status.last_log_index < self.status.last_log_index {
            return Err(format!("the node went back to term {}, entry {}", status.term, status.last_log_index));
        }
        let snapshots = paths_under(&copy.data_dir(NODE).join("group-0/snapshots"));
        if !snapshots.iter().any(|path| is_intact_snapshot(path)) {
            return Err("the node has no intact snapshot".to_owned());
        }

        match status.recent_repairs_count {
            0 => Ok(Outcome::Starts),
            1 => Ok(Outcome::Repairs),
            count => panic!("one damaged file caused {count} repairs"),
        }
    }
}

fn is_intact_snapshot(directory: &Path) -> bool {
    let Ok(bytes) = fs::read(directory.join(manifest::FILE_NAME)) else { return false };
    let Ok(manifest) = Manifest::parse(&bytes) else { return false };
    manifest.files.iter().all(|file| {
        fs::read(directory.join(&file.name)).is_ok_and(|bytes| format!("{:032x}", xxh3_128(&bytes)) == file.xxh3_128)
    })
}

fn is_linked(file: &Path) -> bool {
    fs::metadata(file).unwrap().nlink() > 1
}

/// Copies a directory. Files that are hard links to each other remain so within the copy.
fn copy_with_hard_links(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    let mut copies_by_inode = BTreeMap::new();
    for source in paths_under(from) {
        let target = to.join(source.strip_prefix(from).unwrap());
        let metadata = fs::metadata(&source).unwrap();
        if metadata.is_dir() {
            fs::create_dir(&target).unwrap();
        } else if let Some(earlier_copy) = copies_by_inode.insert(metadata.ino(), target.clone()) {
            fs::hard_link(earlier_copy, &target).unwrap();
        } else {
            fs::copy(&source, &target).unwrap();
        }
    }
}

struct LogRecord {
    /// The record's offsets in its segment, including its header and padding.
    bytes: Range<usize>,
    kind: u8,
    /// The log index, if the record is an entry.
    index: u64,
}

/// Returns the records of an intact log segment, or nothing for any other file. The offsets of the fields are those in
/// `raft-store/log/src/log/record.rs`.
fn log_records(file: &[u8]) -> Vec<LogRecord> {
    let u64_at = |offset: usize| u64::from_le_bytes(file[offset..offset + 8].try_into().unwrap());
    let position_at = |start: usize| u64_at(start + 16);

    let mut records = Vec::new();
    let mut start = 0;
    // A reused segment has old records behind its end, which have other positions.
    while file[start..].starts_with(b"JBLR") && position_at(start) == position_at(0) + start as u64 {
        let body_bytes = u32::from_le_bytes(file[start + 32..start + 36].try_into().unwrap());
        let end = start + record_bytes(body_bytes as usize) as usize;
        records.push(LogRecord { bytes: start..end, kind: file[start + 36], index: u64_at(start + 64) });
        start = end;
    }
    records
}
