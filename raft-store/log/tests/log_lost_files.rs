//! Deletes, moves and replaces the files of an open log, and checks that no acknowledged record is lost.

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use jangbu_raft_log::{
    ChecksumKey, Command, DataDirectory, Entry, Fatal, LogConfig, LogSetup, LogStore, StoreError, log_id,
    testing::ManualLanes,
    vfs::{StdVfs, Vfs},
};
use openraft::{
    EntryPayload, RaftLogReader,
    entry::RaftEntry,
    storage::{IOFlushed, RaftLogStorage},
};
use tempfile::{TempDir, tempdir};

const LOG: &str = "group-0/log";
const ANCHOR: &str = "group-0/ANCHOR";
const OLDEST: &str = "group-0/log/000000000001.segment";
const NEWEST: &str = "group-0/log/000000000003.segment";

/// An open log in a data directory.
struct TestLog {
    data_dir: PathBuf,
    lanes: ManualLanes,
    log: LogStore,
    fatal: Fatal,
}

impl TestLog {
    /// Creates a log with the entries 0 to 6, in three segments of up to three entries.
    async fn create(parent: &TempDir, key: u8) -> Self {
        let mut subject = Self::open(&parent.path().join(format!("node-{key}")), key).await.unwrap();
        subject.append(0..7).await;
        subject
    }

    async fn open(data_dir: &Path, key: u8) -> Result<Self, StoreError> {
        let directory = DataDirectory::open(Arc::new(StdVfs), data_dir, 1)?;
        let setup = LogSetup {
            dir: data_dir.join(LOG),
            group: 0,
            config: LogConfig { segment_bytes: 4096, ..LogConfig::default() },
            must_exist: directory.is_initialized(),
            snapshot_index: None,
            new_key: ChecksumKey::new([key; 16]),
            owner: Some(directory.clone()),
        };
        let (lanes, fatal) = (ManualLanes::default(), Fatal::default());
        let log = lanes.finish(LogStore::open(setup, Arc::new(StdVfs), Arc::new(lanes.clone()), fatal.clone())).await?;
        if !directory.is_initialized() {
            directory.initialize([key; 16], log.fingerprint())?;
        }
        Ok(Self { data_dir: data_dir.to_owned(), lanes, log, fatal })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.data_dir.join(name)
    }

    async fn append(&mut self, indexes: Range<u64>) {
        for index in indexes {
            self.log.append([entry(index)], IOFlushed::noop()).await.unwrap();
            self.lanes.drain();
        }
    }

    async fn check_files(&self) {
        self.lanes.finish(self.log.check_files()).await;
        self.lanes.drain();
    }

    /// Asserts that a start after a crash finds exactly these entries.
    async fn assert_restarts_with(self, indexes: Range<u64>) {
        assert!(self.fatal.cause().is_none() && self.log.stats().lost_files().is_none());
        let TestLog { lanes, mut log, .. } = Self::open(&self.data_dir, 0).await.unwrap();
        let entries = lanes.finish(log.try_get_log_entries(..)).await.unwrap();
        assert_eq!(entries, Vec::from_iter(indexes.map(entry)));
    }
}

fn entry(index: u64) -> Entry {
    Entry::new(log_id(1, 1, index), EntryPayload::Normal(Command(vec![index as u8; 900].into())))
}

#[tokio::test]
async fn a_deleted_moved_or_replaced_file_is_copied_back() {
    let harms: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::rename(path, path.with_extension("moved")).unwrap(),
        |path| {
            fs::copy(path, path.with_extension("copy")).unwrap();
            fs::rename(path.with_extension("copy"), path).unwrap();
        },
    ];
    for name in [OLDEST, NEWEST, ANCHOR] {
        for harm in harms {
            let parent = tempdir().unwrap();
            let mut subject = TestLog::create(&parent, 1).await;
            harm(&subject.path(name));
            subject.append(7..8).await;
            subject.check_files().await;
            subject.append(8..9).await;
            subject.assert_restarts_with(0..9).await;
        }
    }
}

#[tokio::test]
async fn a_replaced_directory_that_returns_after_more_entries_is_refused() {
    let parent = tempdir().unwrap();
    let mut subject = TestLog::create(&parent, 1).await;
    let original = parent.path().join("original");
    fs::rename(subject.path("group-0"), &original).unwrap();
    fs::create_dir_all(subject.path(LOG)).unwrap();
    subject.check_files().await;
    subject.append(7..9).await;

    fs::remove_dir_all(subject.path("group-0")).unwrap();
    fs::rename(&original, subject.path("group-0")).unwrap();
    assert!(TestLog::open(&subject.data_dir, 0).await.is_err());
}

#[tokio::test]
async fn closing_the_log_copies_a_deleted_file_back() {
    let parent = tempdir().unwrap();
    let subject = TestLog::create(&parent, 1).await;
    fs::remove_file(subject.path(NEWEST)).unwrap();
    subject.lanes.finish(subject.log.close()).await.unwrap();
    subject.assert_restarts_with(0..7).await;
}

#[tokio::test]
async fn nothing_is_acknowledged_while_a_directory_or_the_identity_is_away() {
    for name in [LOG, "group-0", "identity"] {
        // Without a check, the writer notices the loss when it needs a new segment for entry 9.
        for (is_checked, last_durable) in [(true, 6), (false, 8)] {
            let parent = tempdir().unwrap();
            let mut subject = TestLog::create(&parent, 1).await;
            let away = parent.path().join("away");
            fs::rename(subject.path(name), &away).unwrap();
            if is_checked {
                subject.check_files().await;
            }
            subject.append(7..14).await;
            subject.check_files().await;
            assert_eq!(subject.log.stats().last_durable_index(), Some(last_durable), "{name}");
            assert!(subject.log.stats().lost_files().is_some() && !subject.path(name).exists(), "{name}");

            fs::rename(&away, subject.path(name)).unwrap();
            subject.check_files().await;
            subject.assert_restarts_with(0..14).await;
        }
    }
}

#[tokio::test]
async fn a_deleted_identity_returns_only_as_an_exact_copy_in_the_same_directory() {
    for is_same_directory in [true, false] {
        let parent = tempdir().unwrap();
        let subject = TestLog::create(&parent, 1).await;
        let other = TestLog::create(&parent, 2).await;
        let identity = fs::read(subject.path("identity")).unwrap();
        fs::remove_file(subject.path("identity")).unwrap();
        if !is_same_directory {
            fs::remove_dir_all(&subject.data_dir).unwrap();
            fs::create_dir_all(subject.path(LOG)).unwrap();
        }

        fs::copy(other.path("identity"), subject.path("identity")).unwrap();
        subject.check_files().await;
        assert!(subject.log.stats().lost_files().is_some());

        fs::write(subject.path("identity"), identity).unwrap();
        subject.check_files().await;
        assert_eq!(subject.log.stats().lost_files().is_none(), is_same_directory);
    }
}

#[tokio::test]
async fn a_truncated_anchor_is_rewritten() {
    let parent = tempdir().unwrap();
    let subject = TestLog::create(&parent, 1).await;
    fs::write(subject.path(ANCHOR), "").unwrap();
    subject.check_files().await;
    subject.assert_restarts_with(0..7).await;
}

#[tokio::test]
async fn a_truncated_segment_without_entries_is_replaced() {
    let parent = tempdir().unwrap();
    let mut subject = TestLog::create(&parent, 1).await;
    subject.log.start_new_segment().unwrap();
    subject.log.purge(log_id(1, 1, 6)).await.unwrap();
    subject.lanes.drain();
    fs::write(subject.path("group-0/log/000000000004.segment"), "").unwrap();
    subject.check_files().await;
    assert!(subject.log.stats().lost_segment().is_some());

    subject.log.start_new_segment().unwrap();
    subject.lanes.drain();
    assert!(subject.log.stats().lost_segment().is_none());
    subject.assert_restarts_with(7..7).await;
}

#[tokio::test]
async fn missing_spares_and_purged_segments_are_ignored() {
    let parent = tempdir().unwrap();
    let mut subject = TestLog::create(&parent, 1).await;
    fs::remove_file(subject.path(OLDEST)).unwrap();
    subject.log.purge(log_id(1, 1, 5)).await.unwrap();
    subject.lanes.drain();

    let mut spares = StdVfs.list(&subject.path(LOG)).unwrap();
    spares.retain(|path| path.extension().is_none());
    assert!(!spares.is_empty());
    spares.iter().for_each(|spare| fs::remove_file(spare).unwrap());
    subject.append(7..14).await;
    subject.check_files().await;
    assert!(!subject.path(OLDEST).exists());
    subject.assert_restarts_with(6..14).await;
}

#[tokio::test]
async fn a_segment_or_an_anchor_of_another_node_is_refused() {
    for name in [OLDEST, NEWEST, ANCHOR] {
        let parent = tempdir().unwrap();
        let subject = TestLog::create(&parent, 1).await;
        let other = TestLog::create(&parent, 2).await;
        fs::copy(other.path(name), subject.path(name)).unwrap();
        let error = TestLog::open(&subject.data_dir, 0).await.err().expect("the file is refused").to_string();
        assert!(error.contains(name) && error.contains("belongs to another node"), "{error}");
    }
}
