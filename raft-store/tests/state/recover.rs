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
