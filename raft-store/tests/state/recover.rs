//! Recovery from a lost majority, in the directory of a survivor.

use std::fs;

use jangbu_raft_store::{
    Entry, StateConfig, StoreEnv, TypeConfig, Vote, inspect::Inspector, log_id, recover::make_only_member,
    restore::AuditNote, testing::leave_without_destructors,
};
use openraft::{
    EntryPayload,
    storage::{IOFlushed, RaftLogStorage},
    type_config::TypeConfigExt,
};

use crate::harness::*;

#[test]
fn a_survivor_whose_state_is_ahead_of_its_log_continues_from_its_state() {
    let mut replica = Replica::new(Kind::Rocks, tiny());
    replica.store().directory.join([7; 16]).unwrap();
    replica.apply(membership(&[1, 2, 3]));
    replica.apply_body(accounts_body(SECOND, &[account(1)]));
    drop(replica.snapshot());
    replica.store = None;

    let dir = replica.dir.path();
    let last = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let config = store_config(dir, StateConfig::default());
        let mut store = jangbu_raft_store::open(config, StoreEnv::production()).await.unwrap();
        let (done, durable) = TypeConfig::oneshot();
        let first = Entry { log_id: log_id(1, 1, 0), payload: EntryPayload::Blank };
        store.log.append([first], IOFlushed::signal(done)).await.unwrap();
        durable.await.unwrap().unwrap();
        drop(store);
        let note = AuditNote { actor: "anna".into(), action: "recover".into(), detail: String::new(), time: SECOND };
        make_only_member(dir, &note, false).await.unwrap()
    });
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
            let segment = fs::File::options().write(true).open(dir.join("group-0/log/000000000001.log")).unwrap();
            segment.set_len(vote_offset).unwrap();
        }

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let note = AuditNote { actor: "anna".into(), action: "recover".into(), detail: String::new(), time: SECOND };
        let refusal = runtime.block_on(make_only_member(dir, &note, false)).unwrap_err();
        assert!(refusal.to_string().contains("--accept-short-log"), "{refusal}");
        assert_eq!(runtime.block_on(make_only_member(dir, &note, true)).unwrap(), log_id(1, 1, 2));

        let recovered = Inspector::open(dir).unwrap().log(0..u64::MAX, 1).unwrap();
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
    let note = AuditNote { actor: "anna".into(), action: "recover".into(), detail: String::new(), time: SECOND };
    assert_eq!(runtime.block_on(make_only_member(&dir, &note, true)).unwrap(), log_id(1, 1, 3));
    assert_eq!(Inspector::open(&dir).unwrap().log(0..u64::MAX, 1).unwrap().purged, Some(log_id(1, 1, 2)));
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
        let note = AuditNote { actor: "anna".into(), action: "recover".into(), detail: String::new(), time: SECOND };
        let recovery = runtime.block_on(make_only_member(dir, &note, false)).unwrap_err();
        let skip = runtime.block_on(jangbu_raft_store::skip::examine(dir)).map(drop).unwrap_err();
        for refusal in [recovery, skip] {
            assert!(refusal.to_string().contains("start the node first"), "{refusal}");
        }
    }
    leave_without_destructors();
}
