//! Tests that a panic in a client's call fails only that call, whereas a panic in one of the node's own tasks
//! terminates `jangbud`.
//!
//! Not here: checking that the process really exits (`tests/cluster/skip_entry.rs`).

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use jangbu_node::Environment;
use jangbu_proto::{
    cluster::v1::TakeSnapshotRequest,
    jangbu::v1::{ChangeEventsFilter, GetChangeEventsRequest},
};
use jangbu_raft_store::{
    blocking::{Lane, Work},
    panics::is_critical,
};

use crate::harness::{Cluster, intercepted};

#[derive(Default)]
struct Bug {
    is_armed: AtomicBool,
    /// For each piece of work: its lane, and whether a panic of the task that queued it would be critical.
    queued: Mutex<Vec<(Lane, bool)>>,
}

impl Bug {
    /// Makes every query panic while the bug is armed.
    fn filter(&self, lane: Lane, work: Work) -> Work {
        if !self.is_armed.load(Ordering::Relaxed) {
            return work;
        }
        self.queued.lock().unwrap().push((lane, is_critical()));
        if lane == Lane::Read { Box::new(|| panic!("a bug in a query")) } else { work }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_a_query_aborts_only_its_call() {
    let bug = Arc::new(Bug::default());
    let planted = bug.clone();
    let world = move |_| {
        let bug = planted.clone();
        intercepted(Environment::production(), move |lane, work| Some(bug.filter(lane, work)))
    };
    let cluster = Cluster::in_environments(1, |_| {}, world).await;
    cluster.open_accounts().await;
    let mut ledger = cluster.ledger(1).await;
    // The search for a time reads the disk.
    let events = GetChangeEventsRequest {
        filter: Some(ChangeEventsFilter { timestamp_min: 1, limit: 1, ..Default::default() }),
        ..Default::default()
    };

    bug.is_armed.store(true, Ordering::Relaxed);
    ledger.get_change_events(events).await.expect_err("the query panics");
    assert!(cluster.try_http(1, "GET", "/v1/events?after=1", None).await.is_none(), "the query panics");
    cluster.pay(1, 1, 5).await;
    cluster.operator(1).await.take_snapshot(TakeSnapshotRequest {}).await.expect("the state is flushed");
    bug.is_armed.store(false, Ordering::Relaxed);

    assert_eq!(ledger.get_change_events(events).await.expect("the connection is open").into_inner().events.len(), 1);
    assert_eq!(cluster.try_http(1, "GET", "/v1/events?after=1", None).await.map(|answer| answer.status), Some(200));
    let queued = bug.queued.lock().unwrap();
    let of = |wanted: Lane| queued.iter().filter(move |(lane, _)| *lane == wanted).map(|(_, is_critical)| *is_critical);
    assert_eq!(of(Lane::Read).collect::<Vec<_>>(), [false, false], "the tasks of the two calls");
    assert_eq!(of(Lane::Flush).next(), Some(true), "the task of the state machine");
}
