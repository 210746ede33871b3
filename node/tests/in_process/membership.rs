//! Tests membership changes and leadership transfers, including those that must be refused.

use std::time::Duration;

use jangbu_proto::cluster::v1::{
    AddMemberRequest, InitializeRequest, MoveLeaderRequest, PromoteMemberRequest, RemoveMemberRequest,
};
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::harness::{Cluster, PATIENCE, long_leases, reason, slow_elections};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_added_promoted_and_takes_the_place_of_a_dead_one() {
    let mut cluster = Cluster::with_accounts(3).await;
    cluster.pay(1, 1, 10).await;
    let dead = cluster.a_follower().await;
    cluster.kill(dead).await;

    cluster.start(4).await;
    let alive = (1..=3).find(|id| *id != dead).unwrap();
    // Asked of any node that runs, leader or not.
    let mut operator = cluster.operator(alive).await;
    let peer_address = cluster.nodes[&4].peer_address.clone();
    operator.add_member(AddMemberRequest { peer_addresses: vec![peer_address.clone()] }).await.unwrap();
    operator
        .add_member(AddMemberRequest { peer_addresses: vec![peer_address] })
        .await
        .expect("asking again is not an error");
    cluster.until(4, "it has the books", |status| status.accounts_count == 2 && status.events_count == 1).await;
    let status = cluster.status(4).await.unwrap();
    assert_eq!(status.role, "Learner");

    // The leader may have yet to hear how far it is.
    let deadline = Instant::now() + PATIENCE;
    while let Err(status) = operator.promote_member(PromoteMemberRequest { node_ids: vec![4] }).await {
        assert!(reason(&status) == "LAGGING" && Instant::now() < deadline, "{status:?}");
        sleep(Duration::from_millis(20)).await;
    }
    operator.remove_member(RemoveMemberRequest { node_id: dead, force: false }).await.unwrap();
    operator.remove_member(RemoveMemberRequest { node_id: dead, force: false }).await.expect("it is done already");
    cluster
        .until(4, "it votes, and the dead node is gone", |status| {
            let voters: Vec<u64> = status
                .members
                .iter()
                .filter(|member| member.voter)
                .map(|member| member.node.as_ref().unwrap().node_id)
                .collect();
            voters.len() == 3 && voters.contains(&4) && !voters.contains(&dead)
        })
        .await;
    cluster.pay(4, 2, 10).await;
    assert_eq!(cluster.paid(alive, None).await.unwrap(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_is_never_used_again() {
    let mut cluster = Cluster::adjusted(3, long_leases).await;
    let leader = cluster.leader(1).await;
    let follower = cluster.a_follower().await;
    let mut operator = cluster.operator(leader).await;
    operator.remove_member(RemoveMemberRequest { node_id: follower, force: true }).await.unwrap();
    cluster.kill(follower).await;
    std::fs::remove_dir_all(cluster.data_dir(follower)).unwrap();
    // At new addresses: a late call for its predecessor would end it, as a node that has lost its data directory.
    cluster.nodes.remove(&follower);
    cluster.start(follower).await;
    let peer_address = cluster.nodes[&follower].peer_address.clone();
    let status = operator.add_member(AddMemberRequest { peer_addresses: vec![peer_address] }).await.unwrap_err();
    assert_eq!((status.code(), reason(&status).as_str()), (Code::FailedPrecondition, "NODE_IN_USE"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_lose_the_quorum_is_refused() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader(1).await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let mut operator = cluster.operator(leader).await;
    let status = operator.remove_member(RemoveMemberRequest { node_id: 99, force: false }).await.unwrap_err();
    assert_eq!(reason(&status), "UNKNOWN_NODE");

    cluster.kill(others[0]).await;
    // Of the two that would be left, one is dead.
    let status = operator.remove_member(RemoveMemberRequest { node_id: others[1], force: true }).await.unwrap_err();
    assert_eq!((status.code(), reason(&status).as_str()), (Code::FailedPrecondition, "NO_QUORUM_LEFT"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_learner_is_not_promoted_and_payments_go_on() {
    let mut cluster = Cluster::with_accounts(3).await;
    let leader = cluster.leader(1).await;
    let dead = cluster.a_follower().await;
    cluster.kill(dead).await;
    cluster.start(4).await;
    let mut operator = cluster.operator(leader).await;
    let peer_addresses = vec![cluster.nodes[&4].peer_address.clone()];
    operator.add_member(AddMemberRequest { peer_addresses }).await.unwrap();
    cluster.until(leader, "the learner has caught up", |status| status.members[3].lag_entries == Some(0)).await;
    cluster.kill(4).await;

    let status = operator.promote_member(PromoteMemberRequest { node_ids: vec![4] }).await.unwrap_err();
    assert!(status.message().contains("node 4 isn't responding"), "{status:?}");
    cluster.pay(leader, 1, 10).await;
    let members = cluster.status(leader).await.unwrap().members;
    assert!(!members[3].voter);
    assert!(members[3].last_contact_age_ms > members[leader as usize - 1].last_contact_age_ms, "{members:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leadership_is_not_given_to_a_dead_node() {
    let mut cluster = Cluster::adjusted(3, long_leases).await;
    let leader = cluster.leader(1).await;
    let dead = cluster.a_follower().await;
    let term = cluster.status(leader).await.unwrap().term;
    cluster.kill(dead).await;
    let status = cluster.operator(leader).await.move_leader(MoveLeaderRequest { node_id: dead }).await.unwrap_err();
    assert!(status.message().contains("isn't responding to the leader"), "{status:?}");
    assert_eq!(cluster.status(leader).await.unwrap().term, term, "there was no election");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leadership_moves_to_the_requested_node() {
    let cluster = Cluster::adjusted(3, slow_elections).await;
    cluster.open_accounts().await;
    let leader = cluster.leader(1).await;
    let to = leader % 3 + 1;
    // Asked of a node that is neither.
    let mut operator = cluster.operator(to % 3 + 1).await;
    let moved = operator.move_leader(MoveLeaderRequest { node_id: to }).await.unwrap().into_inner();
    assert_eq!(moved.leader_id, to);
    cluster.pay(leader, 1, 10).await;
    assert_eq!(cluster.leader(leader).await, to);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_initialized_once() {
    let cluster = Cluster::of(1).await;
    let peer_addresses = vec![cluster.nodes[&1].peer_address.clone()];
    let status = cluster
        .operator(1)
        .await
        .initialize(InitializeRequest { peer_addresses, ..Default::default() })
        .await
        .unwrap_err();
    assert_eq!(reason(&status), "ALREADY_INITIALIZED");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_id_may_jump_by_at_most_a_thousand() {
    let mut cluster = Cluster::with_accounts(1).await;
    let mut operator = cluster.operator(1).await;
    cluster.start(1_001).await;
    cluster.start(1_002).await;
    let add = |id: u64| AddMemberRequest { peer_addresses: vec![cluster.nodes[&id].peer_address.clone()] };

    assert_eq!(reason(&operator.add_member(add(1_002)).await.unwrap_err()), "REFUSED");
    operator.add_member(add(1_001)).await.unwrap();
    cluster.until(1, "it reports the highest id", |status| status.highest_node_id == 1_001).await;
}
