//! Tests skipping a request that crashes every replica. The request is located in a stopped node's log and marked as
//! skipped, after which replicas no longer execute it.

use std::path::Path;

use jangbu_ledger::{CreateTransferStatus, TransferId};
use jangbu_proto::batch::{Replies, TIME_MAX};
use jangbu_raft_store::{
    Command, Entry, StateConfig, Store, StoreConfig, StoreEnv, TypeConfig, log_id,
    skip::{ReplayReport, examine},
    testing::leave_without_destructors,
};
use openraft::{
    EntryPayload, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
    type_config::TypeConfigExt,
};

use crate::{harness::*, snapshots::raise_version};

/// These transfers would be later than log time can be: an assertion of the rules fails. The last one is a retry of
/// what was done.
fn poison() -> Payload {
    EntryPayload::Normal(Command(transfers_body(
        TIME_MAX,
        &[transfer(100, 1, 2, 5), transfer(101, 1, 2, 6), transfer(1, 1, 2, 10)],
    )))
}

fn requests(body: bytes::Bytes) -> Payload {
    EntryPayload::Normal(Command(body))
}

async fn open_node(dir: &Path, node_id: u64) -> Store {
    let config = StoreConfig { node_id, ..store_config(dir, StateConfig::default()) };
    jangbu_raft_store::open(config, StoreEnv::production()).await.unwrap()
}

/// A stopped node with a log of which nothing was applied yet.
async fn stopped_node(node_id: u64, log: Vec<Payload>) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open_node(dir.path(), node_id).await;
    store.directory.join([7; 16]).unwrap();
    let entries: Vec<Entry> =
        (0..).zip(log).map(|(index, payload)| Entry { log_id: log_id(1, 1, index), payload }).collect();
    let (done, durable) = TypeConfig::oneshot();
    store.log.append(entries, IOFlushed::signal(done)).await.unwrap();
    durable.await.unwrap().unwrap();
    dir
}

fn poisoned_log() -> Vec<Payload> {
    vec![
        membership(&[1, 2]),
        requests(raise_version(2)),
        requests(accounts_body(SECOND, &[account(1), account(2)])),
        requests(transfers_body(SECOND, &[transfer(1, 1, 2, 10)])),
        poison(),
        requests(transfers_body(SECOND * 2, &[transfer(2, 1, 2, 20)])),
    ]
}

fn code(examined: &ReplayReport, node_id: u64) -> String {
    examined.code(node_id).expect("there is a faulty entry")
}

#[tokio::test]
async fn requests_that_stop_every_replica_are_marked_and_never_executed() {
    let dirs = [stopped_node(1, poisoned_log()).await, stopped_node(2, poisoned_log()).await];
    let mut codes = Vec::new();
    for dir in &dirs {
        let examined = examine(dir.path()).await.unwrap();
        assert!(examine(dir.path()).await.is_err(), "the directory is locked meanwhile");
        let faulty = examined.faulty.as_ref().expect("an assertion fails");
        assert_eq!((faulty.log_id, examined.last.index), (log_id(1, 1, 4), 5));
        assert_eq!(faulty.failure.as_deref(), Some("log time fits in 63 bits"));
        assert_eq!(faulty.transfers.iter().map(|transfer| transfer.id.0).collect::<Vec<_>>(), [100, 101]);
        assert_eq!(faulty.existing.iter().map(|transfer| transfer.id.0).collect::<Vec<_>>(), [1], "a retry stands");
        codes.push([code(&examined, 1), code(&examined, 2)]);
        examined.mark_skipped().unwrap();
        drop(examined);

        let again = examine(dir.path()).await.unwrap();
        assert_eq!(again.faulty.as_ref().expect("it is marked").failure, None);
        assert_eq!([code(&again, 1), code(&again, 2)], codes[0], "the mark doesn't change the code");
        again.mark_skipped().unwrap();
    }
    assert_eq!(codes[0], codes[1], "each node knows the other's code");
    assert_ne!(codes[0][0], codes[0][1], "and has one of its own");

    let mut marks = Vec::new();
    for (node_id, dir) in (1..).zip(&dirs) {
        let mut store = open_node(dir.path(), node_id).await;
        for entry in store.log.clone().try_get_log_entries(0..).await.unwrap() {
            store.state.apply_alone(entry).await.unwrap();
        }
        let read = store.reader.lookup_transfers([1, 2, 100, 101].map(TransferId).to_vec()).await.unwrap().value;
        assert_eq!(read.iter().map(|transfer| transfer.id.0).collect::<Vec<_>>(), [1, 2], "neither was executed");
        let (trail, ..) = store.reader.audit(1, 10).await.unwrap();
        assert_eq!(trail.last().map(|record| record.log_index), Some(4), "it stands in the audit trail");
        marks.push(store.reader.mark());

        // A client that retries learns that it was not done, and stops no replica again.
        let retry = requests(transfers_body(SECOND * 3, &[transfer(101, 1, 2, 6), transfer(1, 1, 2, 10)]));
        let applied = store.state.apply_alone(Entry { log_id: log_id(2, 1, 6), payload: retry }).await.unwrap();
        let replies = Replies::parse(applied.replies).unwrap();
        let statuses: Vec<u32> = replies.iter().flat_map(|reply| reply.results().map(|result| result.status)).collect();
        assert_eq!(statuses, [CreateTransferStatus::IdAlreadyFailed.code(), CreateTransferStatus::Exists.code()]);
    }
    assert_eq!(marks[0], marks[1], "both replicas hold the same");
    leave_without_destructors();
}

#[tokio::test]
async fn another_state_before_the_entry_gives_another_code() {
    let mut other = poisoned_log();
    other[3] = requests(transfers_body(SECOND, &[transfer(1, 1, 2, 11)]));
    let dirs = [stopped_node(1, poisoned_log()).await, stopped_node(2, other).await];
    let examined = [examine(dirs[0].path()).await.unwrap(), examine(dirs[1].path()).await.unwrap()];
    assert_ne!(code(&examined[0], 1), code(&examined[1], 1));
    leave_without_destructors();
}

#[tokio::test]
async fn nothing_is_marked_that_can_be_applied_or_is_not_a_request() {
    let mut sound = poisoned_log();
    sound.remove(4);
    let dir = stopped_node(1, sound).await;
    let examined = examine(dir.path()).await.unwrap();
    assert!(examined.faulty.is_none() && examined.code(1).is_none());
    examined.mark_skipped().unwrap();
    drop(examined);
    assert!(examine(dir.path()).await.unwrap().faulty.is_none(), "no entry was marked");

    // Log time ends with the transfer, so the expiry entry has none left.
    let mut with_expiry = poisoned_log();
    with_expiry[4] = requests(transfers_body(TIME_MAX, &[transfer(100, 1, 2, 5)]));
    with_expiry[5] = requests(expiry_body(TIME_MAX));
    let dir = stopped_node(1, with_expiry).await;
    let refused = examine(dir.path()).await.err().expect("an expiry entry has no requests").to_string();
    assert!(refused.contains("entry 5") && refused.contains("can't be skipped"), "{refused}");
    leave_without_destructors();
}
