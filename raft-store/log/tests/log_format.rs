//! Compatibility tests for the log's on-disk format. They check that the stored fixtures can still be opened, and that
//! the same calls still write the same bytes.
//!
//! `fixtures/log-v3` was written in version 3 of the format. While that version is current, any unintended change to
//! the format fails these tests.
//!
//! Each new format version gets its own fixture directory. To create it, run
//! `UPDATE_FIXTURES=1 cargo test -p jangbu-raft-log --test log_format`.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use bytes::Bytes;
use jangbu_proto::entry::NodeInfo;
use jangbu_raft_log::{
    ChecksumKey, Command, Entry, Fatal, LogConfig, LogSetup, LogStore, Vote,
    log::{Inspection, inspect},
    testing::{CrashVfs, ManualLanes},
    type_config::log_id,
    vfs::{OpenMode, StdVfs, Vfs},
};
use openraft::{
    EntryPayload, Membership,
    entry::RaftEntry,
    storage::{IOFlushed, RaftLogStorage},
};

const GROUP: u32 = 3;
const DIR: &str = "/log";

fn fixture() -> PathBuf {
    PathBuf::from("tests/fixtures/log-v3")
}

fn command(term: u64, index: u64, bytes: usize) -> Entry {
    let body: Bytes = (0..bytes).map(|place| (place as u64 * 7 + index) as u8).collect();
    Entry::new(log_id(term, 2, index), EntryPayload::Normal(Command(body)))
}

fn membership(term: u64, index: u64) -> Entry {
    let node = |id: u64| NodeInfo {
        peer_address: format!("10.0.0.{id}:7000"),
        client_address: format!("10.0.0.{id}:7001"),
        data_center: format!("dc-{id}"),
        incarnation: [id as u8; 16],
        cluster_version_max: 2,
        read_replica: false,
    };
    let nodes: BTreeMap<u64, NodeInfo> = (1..=3).map(|id| (id, node(id))).collect();
    let membership = Membership::new(vec![(1..=3).collect()], nodes).unwrap();
    Entry::new(log_id(term, 2, index), EntryPayload::Membership(membership))
}

/// One of everything, over several segments, the first of them purged.
async fn write() -> CrashVfs {
    let disk = CrashVfs::default();
    let lanes = ManualLanes::default();
    let config = LogConfig { segment_bytes: 1024, cache_bytes: 0, append_bytes_max: 1, spares_max: 0 };
    let setup = LogSetup {
        dir: DIR.into(),
        group: GROUP,
        config,
        must_exist: false,
        snapshot_index: None,
        new_key: ChecksumKey::new([1; 16]),
        owner: None,
    };
    let opening = LogStore::open(setup, Arc::new(disk.clone()), Arc::new(lanes.clone()), Fatal::default());
    let mut log = lanes.finish(opening).await.unwrap();
    lanes.finish(log.clone().save_vote(&Vote::new_committed(1, 2))).await.unwrap();
    let blank = Entry::new(log_id(1, 2, 1), EntryPayload::Blank);
    log.append([membership(1, 0), blank, command(1, 2, 300)], IOFlushed::noop()).await.unwrap();
    lanes.drain();
    log.append([command(1, 3, 200), command(1, 4, 64)], IOFlushed::noop()).await.unwrap();
    log.truncate_after(Some(log_id(1, 2, 3))).await.unwrap();
    log.save_committed(Some(log_id(1, 2, 3))).await.unwrap();
    lanes.drain();
    lanes.finish(log.clone().save_vote(&Vote::new(2, 3))).await.unwrap();
    log.append((4..9).map(|index| command(2, index, 100)), IOFlushed::noop()).await.unwrap();
    log.purge(log_id(1, 2, 2)).await.unwrap();
    lanes.drain();
    disk
}

fn expected() -> Inspection {
    Inspection {
        vote: Some(Vote::new(2, 3)),
        committed: Some(log_id(1, 2, 3)),
        purged: Some(log_id(1, 2, 2)),
        entries: [command(1, 3, 200)].into_iter().chain((4..9).map(|index| command(2, index, 100))).collect(),
    }
}

#[tokio::test]
async fn a_log_of_version_3_opens_with_its_contents() {
    assert_eq!(inspect(&StdVfs, &fixture(), GROUP).unwrap(), expected());
}

#[tokio::test]
async fn the_same_calls_write_the_bytes_of_version_2() {
    let disk = write().await;
    assert_eq!(inspect(&disk, DIR.as_ref(), GROUP).unwrap(), expected());
    let written = disk.list(DIR.as_ref()).unwrap();
    if std::env::var_os("UPDATE_FIXTURES").is_some() {
        StdVfs.create_dir_all(&fixture()).unwrap();
        for path in &written {
            let file = StdVfs.open(&fixture().join(path.file_name().unwrap()), OpenMode::Create).unwrap();
            file.write_all_at(&disk.contents(path), 0).unwrap();
        }
    }
    let kept = StdVfs.list(&fixture()).unwrap();
    assert!(kept.len() > 1, "more than one segment: {kept:?}");
    assert_eq!(kept.len(), written.len());
    for (kept, written) in kept.iter().zip(&written) {
        assert_eq!(kept.file_name(), written.file_name());
        assert!(std::fs::read(kept).unwrap() == disk.contents(written), "{} was written differently", kept.display());
    }
}
