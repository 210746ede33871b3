//! Recovery from a lost majority, in the directory of a survivor.

use jangbu_raft_store::{
    Entry, StateConfig, StoreEnv, TypeConfig, inspect::Inspector, log_id, recover::make_only_member,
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
