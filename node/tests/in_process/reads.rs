//! Tests linearizable and stale reads, with and without a quorum.

use std::time::Duration;

use jangbu_proto::{
    cluster::v1::{AddMemberRequest, AuditRequest, ListQuotasRequest, ListTokensRequest, VerifyRequest},
    jangbu::v1::{BoundedStaleness, LookupAccountsRequest, ReadOptions, read_options::Consistency},
};
use tokio::time::{Instant, timeout};
use tonic::{Code, Request};

use crate::harness::{Cluster, PATIENCE, local, long_leases, number, reason};

fn bounded(max_ms: u32) -> Option<Consistency> {
    Some(Consistency::BoundedStaleness(BoundedStaleness { max_ms }))
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_only_stale_reads_are_available() {
    let mut cluster = Cluster::with_accounts(3).await;
    cluster.pay(1, 1, 10).await;
    for id in 1..=3 {
        assert_eq!(cluster.paid(id, None).await.unwrap(), 10);
    }
    cluster.kill(2).await;
    cluster.kill(3).await;

    assert_eq!(cluster.paid(1, local()).await.unwrap(), 10);
    assert_eq!(cluster.paid(1, bounded(60_000)).await.unwrap(), 10);

    let refused = loop {
        let mut request = Request::new(LookupAccountsRequest { ids: vec![number(1)], read: None });
        request.set_timeout(Duration::from_millis(800));
        let refused = cluster.ledger(1).await.lookup_accounts(request).await.expect_err("nobody can confirm it");
        // On a busy machine the word of the deadline may be here before the node's.
        if refused.code() == Code::Unavailable {
            break refused;
        }
    };
    assert!(["NO_QUORUM", "NO_LEADER"].contains(&reason(&refused).as_str()), "{refused:?}");

    cluster.until(1, "its state is stale", |status| status.staleness_ns > 300_000_000).await;
    let refused = cluster.paid(1, bounded(100)).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::Unavailable, "STALE"));
    for consistency in [local(), bounded(60_000)] {
        let request = LookupAccountsRequest { ids: vec![number(1)], read: Some(ReadOptions { consistency }) };
        let read_at = cluster.ledger(1).await.lookup_accounts(request).await.unwrap().into_inner().read_at.unwrap();
        assert!(read_at.staleness_ns > 100_000_000, "a stale read reports its staleness: {read_at:?}");
    }

    cluster.start(2).await;
    cluster.pay(1, 2, 10).await;
    assert_eq!(cluster.paid(2, None).await.unwrap(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_reports_its_staleness() {
    let cluster = Cluster::with_accounts(3).await;
    let follower = cluster.a_follower().await;
    let mut ledger = cluster.ledger(follower).await;
    let mut read = async |consistency| {
        let request = LookupAccountsRequest { ids: vec![number(1)], read: Some(ReadOptions { consistency }) };
        ledger.lookup_accounts(request).await.unwrap().into_inner().read_at.unwrap()
    };
    assert_eq!(read(None).await.staleness_ns, 0);
    let bounded = read(bounded(5_000)).await;
    assert!((1..=5_000_000_000).contains(&bounded.staleness_ns), "{bounded:?}");
    let local = read(local()).await;
    assert!((1..u64::MAX).contains(&local.staleness_ns), "{local:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uninitialized_node_reports_unbounded_staleness() {
    let cluster = Cluster::fresh(1, |_| {}).await;
    assert_eq!(cluster.status(1).await.unwrap().staleness_ns, u64::MAX);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_and_its_leader_are_not_a_quorum_of_four() {
    let mut cluster = Cluster::adjusted(4, long_leases).await;
    cluster.open_accounts().await;
    let leader = cluster.leader(1).await;
    let follower = cluster.a_follower().await;
    assert_eq!(cluster.paid(follower, None).await.unwrap(), 0);
    for id in (1..=4).filter(|id| ![leader, follower].contains(id)) {
        cluster.kill(id).await;
    }
    let read = timeout(Duration::from_millis(500), cluster.paid(follower, None)).await;
    assert!(!matches!(read, Ok(Ok(_))), "{read:?}");
}

/// The leader asks only one of them, which of the two isn't known here.
#[tokio::test(flavor = "multi_thread")]
async fn reads_at_the_leader_survive_the_loss_of_one_follower_but_not_of_both() {
    let mut cluster = Cluster::adjusted(3, long_leases).await;
    cluster.open_accounts().await;
    let leader = cluster.leader(1).await;
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for follower in followers.iter().copied() {
        cluster.paid(leader, None).await.unwrap();
        cluster.kill(follower).await;
        cluster.paid(leader, None).await.expect("the other follower confirms it");
        cluster.start(follower).await;
        cluster.until_ready(follower).await;
    }
    cluster.paid(leader, None).await.unwrap();
    for follower in followers {
        cluster.kill(follower).await;
    }
    cluster.paid(leader, None).await.expect_err("its lease confirms nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_state_refuses_reads_instead_of_reporting_an_empty_ledger() {
    let mut cluster = Cluster::with_accounts(1).await;
    cluster.pay(1, 1, 10).await;
    cluster.start(2).await;
    let mut operator = cluster.operator(2).await;
    let refusals = [
        cluster.paid(2, local()).await.unwrap_err(),
        operator.list_tokens(ListTokensRequest::default()).await.unwrap_err(),
        operator.list_quotas(ListQuotasRequest::default()).await.unwrap_err(),
        operator.audit(AuditRequest { from_number: 1, limit: 10 }).await.unwrap_err(),
        operator.verify(VerifyRequest::default()).await.unwrap_err(),
    ];
    for refusal in refusals {
        assert_eq!((refusal.code(), reason(&refusal).as_str()), (Code::Unavailable, "NOT_READY"), "{refusal:?}");
    }

    let peer_addresses = vec![cluster.nodes[&2].peer_address.clone()];
    cluster.operator(1).await.add_member(AddMemberRequest { peer_addresses }).await.unwrap();
    // The first read that it answers has all that was paid before it joined.
    let deadline = Instant::now() + PATIENCE;
    let paid = loop {
        match cluster.paid(2, local()).await {
            Ok(paid) => break paid,
            Err(refusal) => assert!(Instant::now() < deadline, "{refusal:?}"),
        }
    };
    assert_eq!(paid, 10);
}
