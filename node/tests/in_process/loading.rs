//! A node that starts with many accounts: what it does before it has loaded them.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_node::{Environment, NodeConfig};
use jangbu_proto::{
    cluster::v1::{CreateTokenRequest, ListTokensRequest, MoveLeaderRequest, RevokeTokenRequest, Role, Token},
    jangbu::v1::LookupTransfersRequest,
};
use jangbu_raft_store::blocking::{Lane, Work};
use tokio::time::sleep;
use tonic::Status;

use crate::{
    harness::{Cluster, intercepted, local, number, reason, slow_elections, until},
    quotas::hold,
};

/// Loaders that wait until the test lets them go on.
#[derive(Default)]
struct Gate(Mutex<Vec<Work>>);

impl Gate {
    fn open(&self) {
        self.0.lock().unwrap().drain(..).for_each(|work| work());
    }

    fn filter(&self, lane: Lane, work: Work) -> Option<Work> {
        if lane != Lane::Load {
            return Some(work);
        }
        self.0.lock().unwrap().push(work);
        None
    }
}

fn loads_in_background(config: &mut NodeConfig) {
    slow_elections(config);
    config.storage.background_load_accounts_min = 0;
    // The accounts and one payment are flushed; the next payment is only in the log.
    config.storage.flush_events = Some(3);
}

/// A cluster in which account 1 has paid 20.
async fn cluster() -> (Cluster, Arc<Gate>) {
    let gate = Arc::new(Gate::default());
    let kept = gate.clone();
    let world = move |_| {
        let gate = kept.clone();
        intercepted(Environment::production(), move |lane, work| gate.filter(lane, work))
    };
    let cluster = Cluster::in_world(3, loads_in_background, world).await;
    cluster.open_accounts().await;
    cluster.pay(1, 1, 10).await;
    cluster.pay(1, 2, 10).await;
    (cluster, gate)
}

/// Restarts a follower whose log says that all so far is committed. Returns it, and the leader that it has heard from since.
async fn restart_a_follower(cluster: &mut Cluster) -> (u64, u64) {
    let follower = cluster.a_follower().await;
    cluster.until_equal().await;
    // The commit index is written with the next record: that of a repeated payment.
    cluster.pay(1, 2, 10).await;
    cluster.until_equal().await;
    cluster.stop(follower).await;
    cluster.start(follower).await;
    cluster.pay(follower, 2, 10).await;
    (follower, cluster.leader(follower).await)
}

async fn transfers_found(cluster: &Cluster, id: u64) -> Result<usize, Status> {
    let request = LookupTransfersRequest { ids: (1..=3).map(number).collect(), ..Default::default() };
    Ok(cluster.ledger(id).await.lookup_transfers(request).await?.into_inner().transfers.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loading_node_counts_towards_the_quorum_and_serves_payments_and_balances() {
    let (mut cluster, gate) = cluster().await;
    let (loading, leader) = restart_a_follower(&mut cluster).await;
    cluster.kill(6 - leader - loading).await;

    cluster.pay(loading, 3, 10).await;
    for consistency in [None, local()] {
        let is_answered = |paid: &Result<u128, Status>| paid.as_ref().inspect(|paid| assert_eq!(**paid, 30)).is_ok();
        until(async || cluster.paid(loading, consistency).await, is_answered).await;
    }
    assert_eq!(reason(&transfers_found(&cluster, loading).await.unwrap_err()), "NOT_READY");
    let status = cluster.status(loading).await.unwrap();
    assert_eq!((status.ready, status.not_ready_because.as_str()), (false, "it is loading its accounts"));

    // More than the loader leaves for its last turn.
    for id in 10..50 {
        cluster.pay(loading, id, 1).await;
    }
    gate.open();
    for id in 50..60 {
        cluster.pay(loading, id, 1).await;
    }
    cluster.until_ready(loading).await;
    assert_eq!(cluster.paid(loading, None).await.unwrap(), 80);
    assert_eq!(transfers_found(&cluster, loading).await.unwrap(), 3);
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_loading_node_serves_no_balance_before_it_has_applied_its_log() {
    let (mut cluster, gate) = cluster().await;
    let (loading, _) = restart_a_follower(&mut cluster).await;
    for other in (1..=3).filter(|id| *id != loading) {
        cluster.kill(other).await;
    }
    assert_eq!(reason(&cluster.paid(loading, local()).await.unwrap_err()), "NOT_READY");

    gate.open();
    cluster.until(loading, "it has loaded", |status| !status.not_ready_because.contains("loading")).await;
    assert_eq!(cluster.paid(loading, local()).await.unwrap(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loading_node_knows_tokens_and_revocations() {
    let (mut cluster, gate) = cluster().await;
    let secret_hash = vec![7; 32].into();
    let token = Token { token_id: "shop".into(), secret_hash, role: Role::Writer.into(), ..Token::default() };
    cluster.operator(1).await.create_token(CreateTokenRequest { token: Some(token) }).await.unwrap();
    // So that a snapshot is due at the start.
    for _ in 0..20 {
        cluster.pay(1, 2, 10).await;
    }
    cluster.adjust = |config| {
        loads_in_background(config);
        config.storage.snapshot_after_log_bytes = 4 << 10;
    };
    let (loading, leader) = restart_a_follower(&mut cluster).await;
    let listed = async || cluster.operator(loading).await.list_tokens(ListTokensRequest {}).await.unwrap().into_inner();
    assert!(matches!(&listed().await.tokens[..], [token] if token.revoked_at == 0));

    cluster.operator(leader).await.revoke_token(RevokeTokenRequest { token_id: "shop".into() }).await.unwrap();
    until(listed, |listed| listed.tokens[0].revoked_at > 0).await;
    gate.open();
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loading_node_does_not_become_the_leader() {
    let (mut cluster, gate) = cluster().await;
    let (loading, leader) = restart_a_follower(&mut cluster).await;
    let other = 6 - leader - loading;
    // With its acknowledgement alone, so the leader has heard that it loads.
    cluster.kill(other).await;
    cluster.pay(leader, 3, 10).await;
    let refused = cluster.operator(leader).await.move_leader(MoveLeaderRequest { node_id: loading }).await.unwrap_err();
    assert!(refused.message().contains("loading"), "{refused:?}");

    // Only the loading node has all entries: no other can be elected.
    cluster.kill(leader).await;
    cluster.start(other).await;
    gate.0.lock().unwrap().pop().expect("the other loads, too")();
    // Several election timeouts.
    sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.status(loading).await.unwrap().role, "Follower");

    gate.open();
    cluster.pay(other, 4, 10).await;
    assert_eq!(cluster.paid(other, None).await.unwrap(), 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loading_node_admits_a_bounded_number_of_pending_transfers() {
    let (mut cluster, _gate) = cluster().await;
    let (follower, _) = restart_a_follower(&mut cluster).await;
    assert_eq!(cluster.transfers(follower, &[hold(3)]).await.unwrap(), ["created"]);
    let full_request = vec![hold(3); jangbu_ledger::EVENTS_MAX];
    for _ in 0..12 {
        cluster.transfers(follower, &full_request).await.unwrap();
    }
    assert_eq!(cluster.transfers(follower, &full_request).await.unwrap_err(), jangbu_proto::reason::NOT_READY);
    cluster.pay(follower, 4, 10).await;
}
