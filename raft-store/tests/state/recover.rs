//! Tests disaster recovery after a majority of the nodes is lost. The recovery runs on a surviving node's data
//! directory.

use std::{fs, path::Path};

use jangbu_raft_store::{
    DirectoryStatus, Entry, LogId, Vote,
    inspect::Inspector,
    log_id,
    recover::{NewCluster, Survivor},
    restore::{AuditNote, RestoreError},
    testing::leave_without_destructors,
    type_config::encode_entry,
};
use openraft::{
    EntryPayload,
    storage::{IOFlushed, RaftLogStorage},
};

use crate::harness::*;

fn open_survivor(dir: &Path, accepts_lost_end: bool) -> Result<Survivor, RestoreError> {
    Survivor::open(dir, Inspector::open(dir)?.accept_lost_end(accepts_lost_end))
}

fn new_cluster() -> NewCluster {
    let note = AuditNote { actor: "anna".into(), action: "recover".into(), detail: String::new(), time: SECOND };
    NewCluster { id: [8; 16], supersedes_old_cluster: true, old_backup: None, note }
}

/// Recovers a directory without a backup, and returns the last entry that was kept.
async fn recover(dir: &Path, accepts_lost_end: bool) -> Result<LogId, RestoreError> {
    let survivor = open_survivor(dir, accepts_lost_end)?;
    let last = survivor.history.last().log_id;
    survivor.begin(last).await?.finish(&new_cluster()).await?;
    Ok(last)
}

#[test]
fn a_conflicting_tail_is_replaced_even_if_the_recovery_fails_at_its_last_step() {
    let blank = |term, index| Entry { log_id: log_id(term, 1, index), payload: EntryPayload::Blank };
    let mut replica = Replica::new(Kind::Rocks, tiny());
    replica.store().directory.join([7; 16]).unwrap();
    replica.apply(membership(&[1, 2, 3]));
    drop(replica.snapshot());
    let mut log = replica.store().log.clone();
    now(log.append(replica.log.iter().cloned().chain((2..=5).map(|index| blank(1, index))), IOFlushed::noop()))
        .unwrap();
    now(log.close()).unwrap();
    replica.store = None;
    drop(log);

    let dir = replica.dir.path();
    let backup = [blank(1, 2), blank(2, 3)].map(|entry| {
        let (header, payload) = encode_entry(&entry);
        bytes::Bytes::from([&header[..], &payload].concat())
    });
    let obstacle = dir.join("identity.unfinished");
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        for is_obstructed in [true, false] {
            let mut recovery = open_survivor(dir, false).unwrap().begin(log_id(2, 1, 3)).await.unwrap();
            recovery.add_committed(backup.iter().cloned()).await.unwrap();
            if !is_obstructed {
                return recovery.finish(&new_cluster()).await.unwrap();
            }

            fs::create_dir(&obstacle).unwrap();
            recovery.finish(&new_cluster()).await.unwrap_err();
            fs::remove_dir(&obstacle).unwrap();
            let interrupted = open_survivor(dir, false).unwrap();
            assert_eq!(interrupted.status, DirectoryStatus::Recovering { last_index: 3 });
            assert_eq!((interrupted.cluster_id, interrupted.history.last().log_id), ([7; 16], log_id(2, 1, 3)));
        }
    });

    let recovered = Inspector::open(dir).unwrap();
    let entries = recovered.log(2..5, 3).unwrap().entries;
    let log_ids: Vec<LogId> = entries.iter().map(|entry| entry.log_id).collect();
    assert_eq!(log_ids, [log_id(1, 1, 2), log_id(2, 1, 3), log_id(4, 1, 4)]);
    assert_eq!(recovered.snapshots().unwrap()[0].manifest.as_ref().unwrap().cluster_id, "08".repeat(16));
    leave_without_destructors();
}

#[test]
fn a_survivor_whose_state_is_ahead_of_its_log_continues_from_its_state() {
    let mut replica = Replica::new(Kind::Rocks, tiny());
    replica.store().directory.join([7; 16]).unwrap();
    replica.apply(membership(&[1, 2, 3]));
    replica.apply_body(accounts_body(SECOND, &[account(1)]));
    drop(replica.snapshot());
    let first = Entry { log_id: log_id(1, 1, 0), payload: EntryPayload::Blank };
    now(replica.store().log.append([first], IOFlushed::noop())).unwrap();
    replica.store = None;

    let dir = replica.dir.path();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let last = runtime.block_on(recover(dir, false)).unwrap();
    assert_eq!(last, log_id(1, 1, 2));
    let log = Inspector::open(dir).unwrap().log(0..u64::MAX, 1).unwrap();
    assert_eq!((log.purged, log.entries[0].log_id), (Some(last), log_id(2, 1, 3)));
    leave_without_destructors();
}

#[test]
fn a_short_log_or_a_missing_anchor_is_recovered_only_on_request() {
    for loses_anchor in [false, true] {
        let mut replica = Replica::new(Kind::Rocks, tiny());
        replica.store().directory.join([7; 16]).unwrap();
        replica.apply(membership(&[1, 2, 3]));
        replica.apply_body(accounts_body(SECOND, &[account(1)]));
        drop(replica.snapshot());

        let mut log = replica.store().log.clone();
        now(log.append(replica.log.clone(), IOFlushed::noop())).unwrap();
        let vote_offset = log.stats().position();
        now(log.save_vote(&Vote::new(5, 2))).unwrap();
        now(log.close()).unwrap();
        replica.store = None;

        let dir = replica.dir.path();
        if loses_anchor {
            fs::remove_file(dir.join("group-0/ANCHOR")).unwrap();
        } else {
            let segment = fs::File::options().write(true).open(dir.join("group-0/log/000000000001.segment")).unwrap();
            segment.set_len(vote_offset).unwrap();
        }

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let refusal = runtime.block_on(recover(dir, false)).unwrap_err();
        assert!(refusal.to_string().contains("--accept-short-log"), "{refusal}");
        assert_eq!(runtime.block_on(recover(dir, true)).unwrap(), log_id(1, 1, 2));

        let recovered = Inspector::open(dir).unwrap().log(3..u64::MAX, 1).unwrap();
        assert_eq!(recovered.entries[0].log_id, log_id(6, 1, 3), "the new term follows the last vote");
    }
    leave_without_destructors();
}

#[test]
fn the_recovery_of_a_short_log_keeps_the_entries_after_the_snapshot() {
    let mut replica = Replica::new(Kind::Rocks, tiny());
    let dir = replica.dir.path().to_owned();
    replica.store().directory.join([7; 16]).unwrap();
    replica.apply(membership(&[1, 2, 3]));
    replica.apply_body(accounts_body(SECOND, &[account(1)]));
    drop(replica.snapshot());
    let snapshot = dir.join("group-0/snapshots/snap-00000000000000000002-1");
    let manifest = fs::read(snapshot.join("jangbu.manifest")).unwrap();

    // The second snapshot only serves to flush the state. The first one's manifest then takes its place.
    replica.apply_body(accounts_body(2 * SECOND, &[account(2)]));
    drop(replica.snapshot());
    let mut log = replica.store().log.clone();
    now(log.append(replica.log.clone(), IOFlushed::noop())).unwrap();
    now(log.close()).unwrap();
    replica.store = None;
    fs::remove_dir_all(dir.join("group-0/snapshots")).unwrap();
    fs::create_dir_all(&snapshot).unwrap();
    fs::write(snapshot.join("jangbu.manifest"), manifest).unwrap();
    fs::remove_file(dir.join("group-0/ANCHOR")).unwrap();

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    assert_eq!(runtime.block_on(recover(&dir, true)).unwrap(), log_id(1, 1, 3));
    assert!(Inspector::open(&dir).unwrap().log(0..u64::MAX, 1).unwrap().held.contains(&3));
    leave_without_destructors();
}

#[test]
fn a_state_that_awaits_a_repair_is_refused() {
    for has_replacement in [true, false] {
        let mut replica = Replica::new(Kind::Rocks, tiny());
        replica.store().directory.join([7; 16]).unwrap();
        replica.store = None;
        let dir = replica.dir.path();
        if has_replacement {
            fs::create_dir(dir.join("group-0/replacement")).unwrap();
        } else {
            fs::write(dir.join("group-0/state-0/CURRENT"), "damaged").unwrap();
        }

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let recovery = runtime.block_on(recover(dir, false)).unwrap_err();
        let skip = runtime.block_on(jangbu_raft_store::skip::examine(dir)).map(drop).unwrap_err();
        for refusal in [recovery, skip] {
            assert!(refusal.to_string().contains("start the node first"), "{refusal}");
        }
    }
    leave_without_destructors();
}
