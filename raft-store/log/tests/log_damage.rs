//! Corrupts the files of a log, and checks which kinds of damage make recovery fail, which are tolerated, and which are
//! found by scrubbing.

use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::FutureExt;
use jangbu_raft_log::{
    ChecksumKey, Command, DataDirectory, Entry, Fatal, LogConfig, LogSetup, LogStore, StoreError, Vote,
    blocking::Lane,
    log::{LostEnd, RecoveryRules, inspect, inspect_part, record::HEADER_BYTES},
    log_id,
    testing::{CrashVfs, ManualLanes, Survival},
    vfs::{OpenMode, Vfs},
};
use openraft::{
    EntryPayload, RaftLogReader,
    entry::RaftEntry,
    storage::{IOFlushed, RaftLogStorage},
};

const DIR: &str = "/node/group-0/log";
const ANCHOR: &str = "/node/group-0/ANCHOR";
const SLOT_OFFSETS: [u64; 2] = [0, 4096];

/// With this payload, a segment holds three entries.
const PAYLOAD_BYTES: usize = 900;

/// A number of failing reads that no test reaches.
const ALWAYS: u64 = u64::MAX;

/// An open log with its disk and its lanes.
struct TestLog {
    disk: CrashVfs,
    lanes: ManualLanes,
    log: LogStore,
}

impl TestLog {
    async fn with_entries(count: u64) -> Self {
        let first_start = LogSetup { must_exist: false, ..setup(None) };
        let mut subject = Self::open(&CrashVfs::default(), first_start).await.unwrap();
        subject.append(0..count).await;
        subject
    }

    async fn open(disk: &CrashVfs, setup: LogSetup) -> Result<Self, StoreError> {
        let lanes = ManualLanes::default();
        let opening = LogStore::open(setup, Arc::new(disk.clone()), Arc::new(lanes.clone()), Fatal::default());
        let log = lanes.finish(opening).await?;
        Ok(Self { disk: disk.clone(), lanes, log })
    }

    /// Appends and syncs the entries one at a time.
    async fn append(&mut self, indexes: Range<u64>) {
        for index in indexes {
            self.log.append([entry(index)], IOFlushed::noop()).await.unwrap();
            self.lanes.drain();
        }
    }

    async fn entries(&mut self) -> Vec<Entry> {
        self.lanes.finish(self.log.try_get_log_entries(..)).await.unwrap()
    }

    /// Closes the log, and returns what is durable on its disk.
    async fn close(&self) -> CrashVfs {
        self.lanes.finish(self.log.close()).await.unwrap();
        self.disk.restart(Survival::Lost)
    }
}

fn setup(snapshot_index: Option<u64>) -> LogSetup {
    let config = LogConfig { segment_bytes: 4096, spares_max: 0, ..LogConfig::default() };
    LogSetup {
        dir: DIR.into(),
        group: 0,
        config,
        must_exist: true,
        snapshot_index,
        new_key: ChecksumKey::new([1; 16]),
        owner: None,
    }
}

/// Returns a payload that can be searched for in the segments.
fn payload(index: u64) -> Vec<u8> {
    vec![b'a' + index as u8; PAYLOAD_BYTES]
}

fn entry(index: u64) -> Entry {
    Entry::new(log_id(1, 1, index), EntryPayload::Normal(Command(payload(index).into())))
}

fn entries(indexes: Range<u64>) -> Vec<Entry> {
    indexes.map(entry).collect()
}

/// Returns the disk of a closed log with the entries 0 to 8, in three segments.
async fn closed_log() -> CrashVfs {
    let subject = TestLog::with_entries(9).await;
    let disk = subject.close().await;
    assert_eq!(segments(&disk).len(), 3);
    disk
}

fn segments(disk: &CrashVfs) -> Vec<PathBuf> {
    disk.list(Path::new(DIR)).unwrap()
}

/// Returns the segment and the offset of an entry's payload.
fn find_payload(disk: &CrashVfs, index: u64) -> (PathBuf, u64) {
    let wanted = payload(index);
    for path in segments(disk) {
        if let Some(offset) = disk.contents(&path).windows(PAYLOAD_BYTES).rposition(|bytes| bytes == wanted) {
            return (path, offset as u64);
        }
    }
    panic!("entry {index} is not on the disk");
}

fn damage_body(disk: &CrashVfs, index: u64) {
    let (path, offset) = find_payload(disk, index);
    disk.flip(&path, offset);
}

fn truncate(disk: &CrashVfs, path: &Path, bytes: u64) {
    let file = disk.open(path, OpenMode::Write).unwrap();
    file.set_len(bytes).unwrap();
    file.sync_data().unwrap();
}

/// Overwrites a segment with zeros, from an entry's payload to the end.
fn zero_from(disk: &CrashVfs, index: u64) {
    let (path, offset) = find_payload(disk, index);
    let bytes = disk.len(&path).unwrap();
    truncate(disk, &path, offset);
    truncate(disk, &path, bytes);
}

/// Asserts that a start reports damage without writing to the disk, and returns the message.
async fn assert_refused(disk: &CrashVfs, snapshot_index: Option<u64>) -> String {
    let operations = disk.operations();
    let error = TestLog::open(disk, setup(snapshot_index)).await.err().expect("the damage is detected");
    assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
    assert_eq!(disk.operations(), operations, "a refused start changes nothing");
    error.to_string()
}

#[tokio::test]
async fn a_closed_log_is_refused_if_a_needed_segment_is_missing_or_has_lost_its_end() {
    let closed = closed_log().await;
    for path in segments(&closed) {
        let disk = closed.restart(Survival::Lost);
        disk.lose(&path);
        assert_refused(&disk, Some(1)).await;

        let last_used = closed.contents(&path).iter().rposition(|byte| *byte != 0).unwrap() as u64;
        for bytes in (0..last_used).step_by(32) {
            let disk = closed.restart(Survival::Lost);
            truncate(&disk, &path, bytes);
            assert_refused(&disk, Some(1)).await;
        }
    }
    for index in 0..9 {
        let disk = closed.restart(Survival::Lost);
        zero_from(&disk, index);
        assert_refused(&disk, Some(1)).await;
    }
}

#[tokio::test]
async fn either_slot_alone_protects_a_closed_log() {
    for offset in SLOT_OFFSETS {
        let disk = closed_log().await;
        disk.flip(Path::new(ANCHOR), offset);
        let mut intact = TestLog::open(&disk.restart(Survival::Lost), setup(None)).await.unwrap();
        assert_eq!(intact.entries().await, entries(0..9));

        zero_from(&disk, 8);
        assert!(assert_refused(&disk, None).await.contains("ends before its anchor"));
    }
}

#[tokio::test]
async fn a_log_without_a_valid_anchor_is_refused() {
    let disk = closed_log().await;
    let anchor = Path::new(ANCHOR);
    for offset in SLOT_OFFSETS {
        disk.flip(anchor, offset + 12);
    }
    assert!(assert_refused(&disk, None).await.contains(ANCHOR));
    truncate(&disk, anchor, 0);
    assert!(assert_refused(&disk, None).await.contains(ANCHOR));
    disk.lose(anchor);
    assert!(assert_refused(&disk, None).await.contains(ANCHOR));
}

#[tokio::test]
async fn a_vote_is_anchored_without_waiting_for_the_anchor() {
    let mut subject = TestLog::with_entries(1).await;
    let anchor_before = subject.disk.contents(Path::new(ANCHOR));
    let vote_offset = subject.log.stats().position();
    let vote = Vote::new(2, 1);
    let mut saving = std::pin::pin!(subject.log.save_vote(&vote));
    assert!(saving.as_mut().now_or_never().is_none());
    while subject.lanes.step(Lane::Log) {}
    saving.now_or_never().expect("only the Log lane is needed").unwrap();
    assert_eq!(subject.disk.contents(Path::new(ANCHOR)), anchor_before);

    subject.lanes.drain();
    let disk = subject.disk.restart(Survival::Lost);
    truncate(&disk, &segments(&disk)[0], vote_offset);
    assert_refused(&disk, None).await;
}

#[tokio::test]
async fn a_new_segment_is_anchored() {
    let disk = TestLog::with_entries(4).await.disk.restart(Survival::Lost);
    disk.lose(&segments(&disk)[1]);
    assert_refused(&disk, None).await;
}

#[tokio::test]
async fn periodic_updates_sync_the_anchor_only_if_the_log_has_advanced() {
    let subject = TestLog::with_entries(2).await;
    let syncs = subject.disk.syncs();
    for _ in 0..3 {
        subject.log.update_anchor();
        subject.lanes.drain();
    }
    assert_eq!(subject.disk.syncs(), syncs + 1);

    let disk = subject.disk.restart(Survival::Lost);
    zero_from(&disk, 1);
    assert_refused(&disk, None).await;
}

#[tokio::test]
async fn a_closed_log_rejects_entries_and_votes() {
    let mut subject = TestLog::with_entries(1).await;
    subject.close().await;
    assert!(subject.log.append([entry(1)], IOFlushed::noop()).await.is_err());
    assert!(subject.lanes.finish(subject.log.save_vote(&Vote::new(2, 1))).await.is_err());
}

#[tokio::test]
async fn reopening_a_closed_log_leaves_its_files_as_they_were() {
    let disk = closed_log().await;
    let files = || -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = segments(&disk).into_iter().chain([PathBuf::from(ANCHOR)]);
        paths.map(|path| (path.clone(), disk.contents(&path))).collect()
    };
    damage_body(&disk, 4);
    let before = files();
    TestLog::open(&disk, setup(Some(8))).await.unwrap().lanes.drain();
    assert_eq!(files(), before);
}

/// The ways in which a segment can be bad.
const DAMAGES: [fn(&CrashVfs, &Path); 7] = [
    |disk, path| disk.flip(path, 0),
    |disk, path| disk.flip(path, 1000),
    |disk, path| truncate(disk, path, 0),
    |disk, path| truncate(disk, path, 2000),
    |disk, path| disk.lose(path),
    |disk, path| disk.fail_reads(path, 0, ALWAYS),
    |disk, path| disk.fail_reads(path, 4095, ALWAYS),
];

/// Asserts that a start fails without writing to the disk, and names `path`.
async fn assert_fails_naming(disk: &CrashVfs, snapshot_index: Option<u64>, path: &Path) {
    let operations = disk.operations();
    let error = TestLog::open(disk, setup(snapshot_index)).await.err().expect("the log is refused");
    assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
    assert_eq!(disk.operations(), operations, "a refused start changes nothing");
}

#[tokio::test]
async fn a_bad_older_segment_is_skipped_only_if_the_snapshot_covers_it() {
    for damage in DAMAGES {
        for (place, last_index) in [(0, 2), (1, 5)] {
            let disk = closed_log().await;
            let path = segments(&disk).remove(place);
            damage(&disk, &path);
            assert_fails_naming(&disk, Some(last_index - 1), &path).await;

            let before = segments(&disk);
            let mut subject = TestLog::open(&disk, setup(Some(last_index))).await.unwrap();
            subject.lanes.drain();
            assert_eq!(subject.log.log_id_at(last_index), Some(log_id(1, 1, last_index)));
            assert_eq!(segments(&disk), before, "nothing is removed before the state has loaded");

            subject.lanes.finish(subject.log.purge_skipped_segments()).await.unwrap();
            assert!(segments(&disk).iter().all(|kept| *kept > path));
            subject.append(9..10).await;
            let mut restarted = TestLog::open(&disk.restart(Survival::Lost), setup(None)).await.unwrap();
            assert_eq!(restarted.entries().await, entries(last_index + 1..10));
        }
    }
}

#[tokio::test]
async fn the_newest_segment_is_never_skipped() {
    for damage in DAMAGES {
        let disk = closed_log().await;
        let path = segments(&disk).remove(2);
        damage(&disk, &path);
        assert_fails_naming(&disk, Some(8), &path).await;
    }
}

#[tokio::test]
async fn the_vote_and_a_truncation_survive_the_loss_of_their_segment() {
    let mut subject = TestLog::with_entries(3).await;
    let vote = Vote::new(2, 2);
    subject.lanes.finish(subject.log.save_vote(&vote)).await.unwrap();
    subject.log.start_new_segment().unwrap();
    subject.log.truncate_after(Some(log_id(1, 1, 0))).await.unwrap();
    let replacement = Entry::new_blank(log_id(2, 2, 1));
    subject.log.append([replacement.clone()], IOFlushed::noop()).await.unwrap();
    let disk = subject.close().await;
    disk.lose(&segments(&disk)[0]);

    let rules = RecoveryRules { snapshot_index: Some(0), ..RecoveryRules::default() };
    let found = inspect_part(&disk, Path::new(DIR), 0, rules, 0..9, 9).unwrap().inspection;
    assert_eq!((found.vote, found.purged), (Some(vote), Some(log_id(1, 1, 0))));
    assert_eq!(found.entries, [replacement]);
}

#[tokio::test]
async fn a_log_can_grow_before_its_skipped_segments_are_purged() {
    let disk = closed_log().await;
    damage_body(&disk, 1);
    let mut subject = TestLog::open(&disk, setup(Some(2))).await.unwrap();
    subject.append(9..14).await;
    let mut restarted = TestLog::open(&subject.close().await, setup(Some(2))).await.unwrap();
    assert_eq!(restarted.entries().await, entries(3..14));
}

#[tokio::test]
async fn a_transient_read_error_skips_nothing() {
    for offset in [0, 4095] {
        let disk = closed_log().await;
        disk.fail_reads(&segments(&disk)[1], offset, 1);
        let mut subject = TestLog::open(&disk, setup(Some(8))).await.unwrap();
        subject.lanes.finish(subject.log.purge_skipped_segments()).await.unwrap();
        assert_eq!(subject.entries().await, entries(0..9));
    }
}

#[tokio::test]
async fn an_unreadable_slot_is_tolerated_only_if_the_other_is_valid() {
    let anchor = Path::new(ANCHOR);
    for (unreadable, other) in [(SLOT_OFFSETS[0], SLOT_OFFSETS[1]), (SLOT_OFFSETS[1], SLOT_OFFSETS[0])] {
        let disk = closed_log().await;
        disk.fail_reads(anchor, unreadable, ALWAYS);
        let mut subject = TestLog::open(&disk, setup(None)).await.unwrap();
        assert_eq!(subject.entries().await, entries(0..9));

        let disk = closed_log().await;
        disk.fail_reads(anchor, unreadable, ALWAYS);
        disk.flip(anchor, other);
        assert_fails_naming(&disk, None, anchor).await;
    }
}

#[tokio::test]
async fn a_purged_segment_with_an_unreadable_block_is_not_reused() {
    let disk = closed_log().await;
    let mut with_spares = setup(None);
    with_spares.config.spares_max = 4;
    let TestLog { lanes, mut log, .. } = TestLog::open(&disk, with_spares).await.unwrap();
    let (path, offset) = find_payload(&disk, 1);
    disk.fail_reads(&path, offset, ALWAYS);
    assert!(lanes.finish(log.scrub(0, 9, u64::MAX)).await.damage.is_some());

    log.purge(log_id(1, 1, 2)).await.unwrap();
    lanes.drain();
    for file in segments(&disk) {
        let mut bytes = [0; 4096];
        disk.open(&file, OpenMode::Read).unwrap().read_at(&mut bytes, 0).expect("the bad file is gone");
    }
}

#[tokio::test]
async fn a_new_segment_begins_only_after_an_entry() {
    let subject = TestLog::with_entries(1).await;
    for _ in 0..3 {
        assert_eq!(subject.log.start_new_segment().unwrap(), 0);
        subject.lanes.drain();
    }
    assert_eq!(segments(&subject.disk).len(), 2);
}

#[tokio::test]
async fn a_power_failure_does_not_bring_back_a_damaged_segment_that_was_purged() {
    let mut subject = TestLog::with_entries(9).await;
    let (path, payload_offset) = find_payload(&subject.disk, 1);
    subject.disk.flip(&path, payload_offset - HEADER_BYTES as u64);
    subject.log.purge(log_id(1, 1, 2)).await.unwrap();
    subject.lanes.drain();
    assert!(!segments(&subject.disk).contains(&path));

    let mut restarted = TestLog::open(&subject.disk.restart(Survival::Lost), setup(Some(2))).await.unwrap();
    assert_eq!(restarted.entries().await, entries(3..9));
}

/// Opens a log with a damaged body, purges its segment, appends into a new segment, and closes the log.
async fn purge_append_and_close(disk: &CrashVfs) -> std::io::Result<()> {
    let TestLog { lanes, mut log, .. } = TestLog::open(disk, setup(Some(7))).await?;
    lanes.finish(log.purge_skipped_segments()).await?;
    log.append(entries(9..11), IOFlushed::noop()).await?;
    lanes.finish(log.close()).await?;
    Ok(())
}

#[tokio::test]
async fn no_crash_while_opening_purging_or_closing_prevents_the_next_start() {
    let damaged = closed_log().await;
    damage_body(&damaged, 4);
    for die_at in 0.. {
        let disk = damaged.restart(Survival::Lost);
        disk.die_at(die_at);
        let outcome = purge_append_and_close(&disk).await;
        for survival in [Survival::Lost, Survival::Kept, Survival::TornLast(die_at), Survival::Some(die_at)] {
            let case = format!("operation {die_at}, {survival:?}");
            let mut subject = TestLog::open(&disk.restart(survival), setup(Some(7))).await.expect(&case);
            subject.lanes.finish(subject.log.purge_skipped_segments()).await.expect(&case);
            assert_eq!(subject.entries().await.first(), Some(&entry(6)), "{case}");
        }
        if disk.operations() <= die_at {
            outcome.expect("the disk has not crashed");
            break;
        }
    }
}

#[tokio::test]
async fn a_log_whose_loss_was_accepted_starts_only_after_it_is_closed() {
    let disk = closed_log().await;
    zero_from(&disk, 8);
    let rules = RecoveryRules { accepts_lost_end: true, ..RecoveryRules::default() };
    let part = inspect_part(&disk, Path::new(DIR), 0, rules, 0..0, 0).unwrap();
    assert_eq!(part.held, 0..8);
    assert!(matches!(part.lost_end, Some(LostEnd::Short { .. })));

    let lanes = ManualLanes::default();
    let vfs = Arc::new(disk.clone());
    let opening = LogStore::open_accepting_lost_end(setup(None), vfs, Arc::new(lanes.clone()), Fatal::default());
    let log = lanes.finish(opening).await.unwrap();
    let mut subject = TestLog { disk, lanes, log };
    subject.append(8..12).await;
    assert_refused(&subject.disk.restart(Survival::Lost), None).await;

    let disk = subject.close().await;
    let mut restarted = TestLog::open(&disk, setup(None)).await.unwrap();
    assert_eq!(restarted.entries().await, entries(0..12));
}

#[tokio::test]
async fn a_lost_identity_is_not_mistaken_for_a_first_start() {
    let mut subject = TestLog::with_entries(0).await;
    let disk = subject.disk.clone();
    let open = || DataDirectory::open(Arc::new(disk.clone()), Path::new("/node"), 1);
    let directory = open().expect("the first start was interrupted after it had created the log");
    directory.initialize([1; 16], subject.log.fingerprint()).unwrap();
    subject.append(0..1).await;

    let identity = Path::new("/node/identity");
    truncate(&disk, identity, 0);
    assert!(matches!(open(), Err(StoreError::Damaged { .. })));
    disk.lose(identity);
    assert!(matches!(open(), Err(StoreError::Damaged { .. })));
    assert!(!disk.exists(identity));
    assert_eq!(inspect(&disk, Path::new(DIR), 0).unwrap().entries, entries(0..1));
}

#[tokio::test]
async fn scrubbing_reports_damage_to_a_cached_entry_and_the_log_keeps_running() {
    let mut subject = TestLog::with_entries(9).await;
    damage_body(&subject.disk, 4);
    // The first read of entry 0 is wrong too, but only once.
    subject.disk.lie_at(subject.disk.reads(), 1);
    let scrub = subject.lanes.finish(subject.log.scrub(0, 9, u64::MAX)).await;
    assert!(matches!(scrub.damage, Some((4, StoreError::Damaged { .. }))), "{scrub:?}");
    assert_eq!(scrub.next_index, 5);
    subject.append(9..10).await;
}

#[tokio::test]
async fn scrubbing_reads_only_durable_unpurged_entries_within_its_budget() {
    let TestLog { lanes, mut log, .. } = TestLog::with_entries(9).await;
    log.purge(log_id(1, 1, 3)).await.unwrap();
    let first = lanes.finish(log.scrub(0, 20, 1)).await;
    assert_eq!(first.next_index, 5);

    log.append([entry(9)], IOFlushed::noop()).await.unwrap();
    let rest = lanes.finish(log.scrub(5, 20, u64::MAX)).await;
    assert_eq!((rest.next_index, rest.bytes), (20, 4 * first.bytes));
    assert!(rest.damage.is_none());

    let purged = lanes.finish(log.scrub(0, 2, u64::MAX)).await;
    assert_eq!((purged.next_index, purged.bytes), (2, 0));
}
