//! Tests that cancelled state verifications don't pile up work on the I/O threads, and that a cancelled query doesn't
//! keep the database open.

use std::sync::{Arc, Mutex};

use futures_util::{FutureExt as _, future::BoxFuture};
use jangbu_raft_store::{
    StoreEnv,
    blocking::{Blocking, Lane, Work},
    vfs::StdVfs,
};

use crate::harness::*;

/// Keeps the work of queries and scrubs in their lanes for ever.
#[derive(Default)]
struct Stalled(Mutex<Vec<Work>>);

impl Blocking for Stalled {
    fn run(&self, lane: Lane, work: Work) -> BoxFuture<'static, ()> {
        if !matches!(lane, Lane::Read | Lane::Scrub) {
            return Inline.run(lane, work);
        }
        self.0.lock().unwrap().push(work);
        std::future::pending().boxed()
    }
}

#[test]
fn cancelled_verifications_leave_one_piece_of_work_in_each_lane() {
    let dir = tempfile::tempdir().unwrap();
    let vfs = Arc::new(StdVfs);
    let lanes = Arc::new(Stalled::default());
    let env =
        StoreEnv { log_vfs: vfs.clone(), state_vfs: vfs, engines: engines(Kind::Memory), blocking: lanes.clone() };
    let store = now(jangbu_raft_store::open(store_config(dir.path(), tiny()), env)).unwrap();
    for _ in 0..10 {
        assert!(store.reader.verify(None).now_or_never().is_none());
        assert!(store.reader.scrub().now_or_never().is_none());
    }
    assert_eq!(std::mem::take(&mut *lanes.0.lock().unwrap()).len(), 2);
}

#[test]
fn a_cancelled_query_leaves_no_work_that_holds_the_state() {
    let dir = tempfile::tempdir().unwrap();
    let vfs = Arc::new(StdVfs);
    let lanes = Arc::new(Stalled::default());
    let env = StoreEnv { log_vfs: vfs.clone(), state_vfs: vfs, engines: engines(Kind::Rocks), blocking: lanes.clone() };
    let store = now(jangbu_raft_store::open(store_config(dir.path(), tiny()), env)).unwrap();
    assert!(store.reader.audit(1, 1).now_or_never().is_none());
    drop(store);
    // RocksDB keeps its directory locked while any work holds it.
    assert!(open(dir.path(), engines(Kind::Rocks), tiny()).is_ok());
    assert_eq!(std::mem::take(&mut *lanes.0.lock().unwrap()).len(), 1);
}
