//! Tests that a node's statistics count each write request exactly once, under the outcome that the client saw.

use std::{collections::BTreeMap, time::Duration};

use jangbu_ledger::TransferFlags;
use jangbu_proto::{
    cluster::v1::Resource,
    jangbu::v1::{CreateTransfersRequest, Transfer},
};
use tonic::Request;

use crate::{
    harness::{Cluster, payment, slow_elections, until},
    quotas::hold,
};

/// Returns node 1's count of each outcome that has occurred.
async fn outcomes(cluster: &Cluster) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    let metrics = cluster.get(1, "/metrics").await;
    for line in metrics.lines().filter(|line| line.starts_with("jangbu_write_requests_total{")) {
        let (_, labelled) = line.split_once("outcome=\"").expect("it has an outcome");
        let (outcome, count) = labelled.split_once("\"} ").expect("it has a count");
        counts.insert(outcome.to_owned(), count.parse().expect("a number"));
    }
    counts.retain(|_, count| *count > 0);
    counts
}

/// Runs `call`, and waits until exactly one more request is counted, with the `expected` outcome.
async fn assert_counted<T>(cluster: &Cluster, expected: &str, call: impl Future<Output = T>) {
    let mut counts = outcomes(cluster).await;
    call.await;
    *counts.entry(expected.to_owned()).or_default() += 1;
    until(async || outcomes(cluster).await, |found| *found == counts).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_fails_for_any_reason_except_the_rules_of_the_ledger() {
    let cluster = Cluster::adjusted(1, |config| config.limits.message_bytes_max = 2 << 20).await;
    cluster.open_accounts().await;
    assert_counted(&cluster, "ok", cluster.transfers(1, &[payment(1, 1)])).await;
    assert_counted(&cluster, "ok", cluster.transfers(1, &[Transfer { ledger: 2, ..payment(2, 1) }])).await;

    let malformed = Transfer { flags: u32::from(TransferFlags::PENDING.0) << 20, ..payment(3, 1) };
    assert_counted(&cluster, "invalid", cluster.transfers(1, &[malformed])).await;
    let oversized = vec![payment(3, 1); 200_000];
    assert_counted(&cluster, "invalid", cluster.transfers(1, &oversized)).await;

    cluster.set_quota(Resource::Pendings, Some(1), 1).await;
    assert_counted(&cluster, "quota_exceeded", cluster.transfers(1, &[hold(4), hold(5)])).await;
    assert_counted(&cluster, "quota_exceeded", cluster.transfers(1, &[hold(6)])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_its_client_abandons_counts_as_timed_out() {
    let mut cluster = Cluster::adjusted(2, slow_elections).await;
    cluster.open_accounts().await;
    cluster.kill(2).await;
    let before = outcomes(&cluster).await;

    let mut ledger = cluster.ledger(1).await;
    let request = Request::new(CreateTransfersRequest { transfers: vec![payment(1, 1)] });
    let _ = tokio::time::timeout(Duration::from_millis(300), ledger.create_transfers(request)).await;
    // On a slow machine, the node may notice first that it has lost its quorum.
    let failed_count = |counts: &BTreeMap<String, u64>| -> u64 {
        ["timed_out", "unavailable"].iter().filter_map(|outcome| counts.get(*outcome)).sum()
    };
    until(async || failed_count(&outcomes(&cluster).await), |count| *count == failed_count(&before) + 1).await;
}
