//! Membership: nodes are added, removed and replaced, and a wiped or foreign node is refused.

use std::time::Duration;

use jangbu_proto::cluster::v1::{AddMemberRequest, RemoveMemberRequest};
use jangbu_tests::{Cluster, Payments, Settings, Sizes, Workload, check_history, damage, payment, until, until_ok};
use tonic::Code;
use tonic_types::StatusExt as _;

use crate::durability::heavy;

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_node_catches_up_by_snapshot_despite_a_crash_during_the_transfer() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let away = cluster.other_than(&[leader]);
    let workload = Workload::start_at(&cluster, &cluster.ids(), heavy()).await;
    workload.until_progress(100, "before anything happens").await;

    cluster.node_mut(away).kill();
    cluster.purges_what_is_needed_by(away).await;

    // Killed while a snapshot arrives, three times.
    for _ in 0..3 {
        cluster.node_mut(away).start();
        let incoming = cluster.node(away).data.join("group-0/incoming");
        until("a snapshot begins to arrive, or has arrived", async || {
            let arriving = !damage::files_under(&incoming).is_empty();
            let arrived = cluster.client(away).status().await.is_ok_and(|status| status.snapshot_index > 0);
            (arriving || arrived).then_some(())
        })
        .await;
        cluster.node_mut(away).kill();
    }
    // A node that lags by more than two seconds isn't ready, and under full load on a busy machine that lasts.
    workload.slow_down();
    cluster.node_mut(away).start();
    cluster.until_serving().await;
    workload.until_progress(100, "with all three again").await;
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_replaced_by_a_fresh_one_under_load() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let dead = cluster.other_than(&[leader]);
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != dead).collect();
    let workload = Workload::start_at(&cluster, &others, heavy()).await;
    workload.until_progress(100, "before anything happens").await;

    cluster.node_mut(dead).kill();
    cluster.purges_what_is_needed_by(dead).await;
    // The leader's log stays as short as its follower's, although it now offers the dead node a snapshot.
    let snapshots = |place: usize| cluster.node(others[place]).output().matches("taking a snapshot").count();
    let before = [0, 1].map(snapshots);
    let taken = until("one has taken six more snapshots", async || {
        Some([0, 1].map(|place| snapshots(place) - before[place])).filter(|taken| taken[0].max(taken[1]) >= 6)
    })
    .await;
    assert!(taken[0].min(taken[1]) >= 2, "{taken:?}");
    cluster.new_node(4).start();
    cluster.add_member(4).await;
    cluster.remove_member(dead).await;
    let _dead = cluster.detach(dead);
    workload.until_progress(100, "with the new node").await;
    check_history(&mut cluster, &workload.stop().await).await;

    // The new one counts: with it, the cluster can lose another.
    let lost = cluster.other_than(&[4]);
    cluster.node_mut(lost).kill();
    let transfer = payment(1);
    until_ok("two of the three pay", async || {
        cluster.client(4).create_transfers(std::slice::from_ref(&transfer), Duration::from_secs(5)).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_is_refused_under_its_old_id_with_advice() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let wiped = cluster.other_than(&[leader]);
    let workload = Workload::start(&cluster).await;
    workload.until_progress(100, "before anything happens").await;

    cluster.node_mut(wiped).kill();
    cluster.node_mut(wiped).wipe();
    cluster.node_mut(wiped).start();
    let ended = cluster.node_ended(wiped, "it has forgotten what it promised").await;
    ended.assert_gave_up_saying(&["lost its data directory", "new node_id", "jangbu node replace"]);
    workload.until_progress(100, "without the wiped node").await;

    // Under a new id it can be added.
    cluster.new_node(4).start();
    cluster.add_member(4).await;
    cluster.remove_member(wiped).await;
    let _wiped = cluster.detach(wiped);
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_removed_while_it_was_away_is_notified_and_ends() {
    let mut cluster = Cluster::start_with_slow_elections().await;
    let leader = cluster.leader().await;
    let gone = cluster.other_than(&[leader]);
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != gone).collect();
    let workload = Workload::start_at(&cluster, &others, Payments::default()).await;
    cluster.node_mut(gone).kill();
    cluster.remove_member(gone).await;

    let mut gone = cluster.detach(gone);
    let term = cluster.status(leader).await.term;
    for how in ["reported by node", "recorded in its data directory"] {
        gone.start();
        let ended = gone.ended("it was removed").await;
        ended.assert_gave_up_saying(&[&format!("was removed from the cluster ({how}"), "Don't start it again"]);
    }
    workload.until_progress(100, "without the node that was removed").await;
    assert_eq!(cluster.status(leader).await.term, term, "it didn't disturb the others");
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_removed_while_they_run_end_and_a_leader_first_answers_the_call_that_removed_it() {
    let mut cluster = Cluster::start_with(Settings { nodes_count: 4, ..Settings::default() }).await;
    let leader = cluster.leader().await;
    let follower = cluster.other_than(&[leader]);
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| ![leader, follower].contains(id)).collect();
    let workload = Workload::start_at(&cluster, &others, Payments::default()).await;
    for removed in [follower, leader] {
        let leader = cluster.leader().await;
        let request = RemoveMemberRequest { node_id: removed, force: false };
        let removal = cluster.client(leader).operator().remove_member(request).await;
        removal.unwrap_or_else(|status| panic!("node {removed} is removed: {status}"));
        let mut gone = cluster.detach(removed);
        let ended = gone.ended("it was removed").await;
        ended.assert_gave_up_saying(&["was removed from the cluster", "Don't start it again"]);
        workload.until_progress(100, "with one node less").await;
    }
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster_is_refused() {
    let mut cluster = Cluster::start().await;
    let mut foreign = cluster.start_foreign().await;
    // A client at the stranger's port would be served from the stranger's state: only an operator can tell.
    let workload = Workload::start_at(&cluster, &[2, 3], Payments::default()).await;
    cluster.move_leader(2).await;

    // It can't be added …
    let peer_address = foreign.node(1).addresses.peer.clone();
    let refused = cluster
        .client(2)
        .operator()
        .add_member(AddMemberRequest { peer_addresses: vec![peer_address] })
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    assert_eq!(refused.get_details_error_info().expect("the error has a reason").reason, "NODE_IN_USE");

    // … nor slip in at the address of a member, under the id of that member.
    cluster.node_mut(1).kill();
    foreign.node_mut(1).kill();
    foreign.node_mut(1).addresses = cluster.node(1).addresses.clone();
    foreign.node(1).configure(Sizes::Small);
    foreign.node_mut(1).start();
    workload.until_progress(200, "while a stranger answers at a member's address").await;

    if foreign.node_mut(1).runs() {
        foreign.node_mut(1).kill();
    }
    cluster.node_mut(1).start();
    cluster.until_serving().await;
    check_history(&mut cluster, &workload.stop().await).await;
}
