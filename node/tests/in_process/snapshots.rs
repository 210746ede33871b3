//! Tests snapshots: catching up from a snapshot, log retention, scheduling, and snapshots that can't be opened.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use jangbu_node::Environment;
use jangbu_proto::{
    cluster::v1::{AddMemberRequest, ReadSnapshotRequest, TakeSnapshotRequest, VerifyRequest},
    jangbu::v1::CreateTransfersRequest,
};

use jangbu_raft_store::{
    blocking::Lane,
    manifest::{FILE_NAME, Manifest},
};
use tokio::sync::mpsc;

use crate::harness::{Cluster, intercepted, no_log_retention, payment};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_behind_the_purged_log_catches_up_by_snapshot() {
    let mut cluster = Cluster::adjusted(3, no_log_retention).await;
    cluster.open_accounts().await;
    let away = cluster.a_follower().await;
    cluster.kill(away).await;
    let rest: Vec<u64> = (1..=3).filter(|id| *id != away).collect();
    for round in 0..20_u128 {
        let transfers = (0..100).map(|n| payment(1 + round * 100 + n, 1)).collect();
        cluster.ledger(rest[0]).await.create_transfers(CreateTransfersRequest { transfers }).await.unwrap();
    }
    for id in &rest {
        let taken = cluster.operator(*id).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap().into_inner();
        assert!(taken.log_index > 0);
        cluster.until(*id, "its log is purged", |status| status.purged_index >= taken.log_index).await;
    }
    cluster.start(away).await;
    cluster.until(away, "it has it all", |status| status.events_count == 2_000).await;
    let status = cluster.until(away, "it came by snapshot", |status| status.snapshot_index > 0).await;
    assert!(status.purged_index > 0);
    assert_eq!(cluster.paid(away, None).await.unwrap(), 2_000);
    cluster.until_equal().await;
    let report = cluster.operator(away).await.verify(VerifyRequest::default()).await.unwrap().into_inner();
    assert_eq!(report.digest, report.digest_recount);
    assert_eq!(report.totals[0].debits_posted, "2000");
    assert_eq!(report.totals[0].credits_posted, "2000");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_alive_at_each_step_of_loading_a_snapshot() {
    let (hold, mut held_steps) = mpsc::unbounded_channel();
    let is_holding = Arc::new(AtomicBool::new(false));
    let world = {
        let is_holding = is_holding.clone();
        move |id: u64| {
            let hold = hold.clone();
            let is_holding = is_holding.clone();
            intercepted(Environment::production(), move |lane, work| {
                if id == 2 && lane == Lane::Snapshot && is_holding.load(Ordering::SeqCst) {
                    let _test_may_have_ended = hold.send(work);
                    return None;
                }
                Some(work)
            })
        }
    };
    let mut cluster = Cluster::in_environments(1, no_log_retention, world).await;
    cluster.open_accounts().await;
    let mut operator = cluster.operator(1).await;
    operator.take_snapshot(TakeSnapshotRequest {}).await.unwrap();
    cluster.until(1, "its log is purged", |status| status.purged_index > 0).await;
    cluster.start(2).await;
    is_holding.store(true, Ordering::SeqCst);
    let request = AddMemberRequest { peer_addresses: vec![cluster.nodes[&2].peer_address.clone()] };
    tokio::spawn(async move { operator.add_member(request).await });

    let mut has_said_loading = false;
    let probe_before_each_step = async {
        while let Some(step) = held_steps.recv().await {
            (cluster.nodes[&2].core_answers)().await;
            assert!(cluster.get(2, "/livez").await.starts_with("HTTP/1.1 200"));
            has_said_loading |= cluster.get(2, "/readyz").await.contains("loading a snapshot");
            step();
        }
    };
    tokio::select! {
        () = probe_before_each_step => unreachable!("the cluster keeps a sender"),
        _ = cluster.until(2, "it has installed the snapshot", |status| status.snapshot_index > 0) => {}
    }
    assert!(has_said_loading);
}

/// A thousand of the largest entries are a gigabyte, which a restart would read.
#[tokio::test(flavor = "multi_thread")]
async fn log_retention_behind_a_snapshot_is_bounded_by_bytes() {
    let cluster = Cluster::adjusted(1, |config| config.storage.log_retention_bytes = 30_000).await;
    cluster.open_accounts().await;
    for round in 0..20_u128 {
        // 12,800 bytes, and a little about them.
        let transfers = (0..100).map(|n| payment(1 + round * 100 + n, 1)).collect();
        cluster.ledger(1).await.create_transfers(CreateTransfersRequest { transfers }).await.unwrap();
    }
    assert!(cluster.metric(1, "jangbu_log_unpurged_bytes").await > 256_000);
    cluster.operator(1).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap();
    cluster.until(1, "its log is purged", |status| status.purged_index > 0).await;
    let kept = cluster.metric(1, "jangbu_log_unpurged_bytes").await;
    assert!((12_800..=30_000).contains(&kept), "two such entries stay, not {kept} bytes");
}

/// Otherwise a backup that takes longer than the time between two snapshots would never find the log after its own.
#[tokio::test(flavor = "multi_thread")]
async fn the_next_snapshot_is_postponed_while_a_backup_reads_one_but_not_for_ever() {
    let cluster = Cluster::adjusted(1, |config| config.storage.snapshot_after_log_bytes = 16 << 10).await;
    cluster.open_accounts().await;
    let mut operator = cluster.operator(1).await;
    let mut ledger = cluster.ledger(1).await;
    let read = operator.take_snapshot(TakeSnapshotRequest {}).await.unwrap().into_inner().log_index;
    let _reading = operator.read_snapshot(tokio_stream::pending::<ReadSnapshotRequest>()).await.unwrap();
    let mut ids = 1..;
    while cluster.status(1).await.expect("it answers").snapshot_index <= read {
        let transfers = ids.by_ref().take(20).map(|id| payment(id, 1)).collect();
        ledger.create_transfers(CreateTransfersRequest { transfers }).await.unwrap();
    }
    assert!(cluster.metric(1, "jangbu_log_unpurged_bytes").await >= 64 * (16 << 10));
}

/// A backup that began while the node took one by itself waited for ten minutes, in vain.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_requested_during_another_is_taken_too() {
    let cluster = Cluster::with_accounts(1).await;
    for round in 0..10 {
        cluster.pay(1, 1 + 2 * round, 1).await;
        let mut first = cluster.operator(1).await;
        let mut second = cluster.operator(1).await;
        let before = tokio::spawn(async move { first.take_snapshot(TakeSnapshotRequest {}).await });
        cluster.pay(1, 2 + 2 * round, 1).await;
        let applied = cluster.status(1).await.expect("it answers").applied_index;
        let taken = second.take_snapshot(TakeSnapshotRequest {}).await.expect("it is taken").into_inner();
        assert!(taken.log_index >= applied, "round {round}: {} is of before {applied}", taken.log_index);
        before.await.expect("nothing panics").expect("the first is taken, too");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_no_receiver_can_open_is_refused_and_replaced_by_its_sender() {
    let mut cluster = Cluster::adjusted(3, no_log_retention).await;
    cluster.open_accounts().await;
    let away = cluster.a_follower().await;
    cluster.kill(away).await;
    let rest: Vec<u64> = (1..=3).filter(|id| *id != away).collect();
    let transfers = (1..=500).map(|id| payment(id, 1)).collect();
    cluster.ledger(rest[0]).await.create_transfers(CreateTransfersRequest { transfers }).await.unwrap();
    for id in &rest {
        let taken = cluster.operator(*id).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap().into_inner();
        cluster.until(*id, "its log is purged", |status| status.purged_index >= taken.log_index).await;
    }
    for id in &rest {
        cluster.stop(*id).await;
        harm_unnoticed(&cluster, *id);
    }
    for id in &rest {
        cluster.start(*id).await;
    }
    for id in &rest {
        cluster.until_ready(*id).await;
    }

    cluster.start(away).await;
    cluster.until(away, "it came by a snapshot after all", |status| status.events_count == 500).await;
    cluster.until_equal().await;
    let refused = cluster.metric(away, "jangbu_snapshots_refused_total").await;
    assert!((1..=3).contains(&refused), "each snapshot is sent, and refused, once: {refused} times");
    cluster.pay(away, 1_000, 1).await;
}

/// Damages a node's snapshot as if it had happened before it was checksummed: everything about it agrees.
fn harm_unnoticed(cluster: &Cluster, id: u64) {
    let directory = cluster.data_dir(id).join("group-0/snapshots");
    let snapshot = std::fs::read_dir(directory).unwrap().next().expect("there is one").unwrap().path();
    let mut manifest = Manifest::parse(&std::fs::read(snapshot.join(FILE_NAME)).unwrap()).unwrap();
    // RocksDB's own manifest is copied into a snapshot; its tables are shared with the state.
    let info = manifest.files.iter_mut().find(|info| info.name.starts_with("MANIFEST")).expect("it has a manifest");
    let path = snapshot.join(&info.name);
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    info.xxh3_128 = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(&bytes));
    std::fs::write(snapshot.join(FILE_NAME), manifest.encode()).unwrap();
}
