//! Failover: crashed and paused leaders and followers, and the loss of a quorum.
//!
//! Not here: the leader that is killed under load, which the default suite tests (`tests/leader_crash.rs`), and
//! reads without a quorum (`node/tests/in_process/reads.rs`).

use std::time::{Duration, Instant};

use jangbu_proto::cluster::v1::MoveLeaderRequest;
use jangbu_tests::{Cluster, Consistency, Settings, Signal, Workload, check_history, payment, until};
use tokio::time::sleep;
use tonic::Code;

/// How long a voter must have been fit before a leader that avoids the leadership hands over to it.
const FIT_FOR_MIN: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_follower_causes_no_errors_and_catches_up() {
    let mut cluster = Cluster::start_with_slow_elections().await;
    let leader = cluster.leader().await;
    let follower = cluster.other_than(&[leader]);
    let workload = Workload::start(&cluster).await;
    workload.until_progress(100, "before anything happens").await;

    cluster.node_mut(follower).kill();
    workload.until_progress(200, "without the follower").await;
    assert_eq!(cluster.leader().await, leader, "the leader has no reason to change");

    cluster.node_mut(follower).start();
    cluster.until_serving().await;
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_a_write_fails_and_the_log_says_why() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start(&cluster).await;
    workload.until_progress(100, "before anything happens").await;
    let history = workload.stop().await;
    cluster.until_serving().await;

    let survivor = cluster.leader().await;
    let dead: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != survivor).collect();
    for id in &dead {
        cluster.node_mut(*id).kill();
    }

    // A write: a response within its deadline, and not a yes.
    let transfer = payment(1);
    history.asked(&transfer);
    let deadline = Duration::from_secs(2);
    let refused =
        cluster.client(survivor).create_transfers(std::slice::from_ref(&transfer), deadline).await.unwrap_err();
    assert!(matches!(refused.code(), Code::Unavailable | Code::DeadlineExceeded), "{refused}");

    for line in ["a voter is unreachable", "no leader with a quorum is reachable"] {
        until(format!("the log says: {line}"), async || cluster.node(survivor).output().contains(line).then_some(()))
            .await;
    }

    // One of the two is enough to heal, and the other catches up.
    cluster.node_mut(dead[0]).start();
    cluster.until_serving().await;
    cluster.node_mut(dead[1]).start();
    cluster.until_serving().await;
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_transfers_survive_a_crash_of_all_nodes() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start(&cluster).await;
    workload.until_progress(300, "before anything happens").await;

    cluster.kill_all();
    cluster.start_all();
    cluster.until_serving().await;
    workload.until_progress(100, "after the restart").await;
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_leader_resumes_as_a_follower_and_serves_no_stale_read() {
    let mut cluster = Cluster::start().await;
    let old = cluster.leader().await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    let workload = Workload::start_at(&cluster, &others, Default::default()).await;
    workload.until_progress(100, "before anything happens").await;

    // The old leader still believes that it leads. It must not be believed.
    cluster.node(old).signal(Signal::Pause);
    cluster.leader_among(&others).await;
    workload.until_progress(200, "under the new leader").await;
    let history = workload.stop().await;
    let mut acknowledged = history.payments();
    acknowledged.retain(|sent| matches!(sent.outcome, jangbu_tests::TransferOutcome::Acknowledged { .. }));
    let newest = acknowledged.last().expect("payments were acknowledged").transfer.id;

    // These reads lie in its socket when it wakes: they are what it sees first.
    let client = cluster.client(old).clone();
    let reads: Vec<_> = (0..50)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move { client.transfers(&[newest], Consistency::Linearizable).await })
        })
        .collect();
    tokio::task::yield_now().await;
    cluster.node(old).signal(Signal::Resume);
    for read in reads {
        match read.await.unwrap() {
            Ok((_, found)) => assert_eq!(found.len(), 1, "a linearizable read missed an acknowledged payment"),
            Err(status) => assert!(
                matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled),
                "{status}"
            ),
        }
    }
    cluster.until_serving().await;
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `liveness`"]
async fn a_voter_that_avoids_the_leadership_is_the_last_choice_and_hands_over_once() {
    let mut cluster = Cluster::not_started(Settings::default());
    for id in cluster.ids() {
        let environment =
            [("JANGBU__NETWORK", "metro".to_owned()), ("JANGBU__AVOID_LEADERSHIP", (id == 1).to_string())];
        cluster.node_mut(id).start_in(&environment, None);
    }
    cluster.initialize().await;
    cluster.until_serving().await;

    // Without the setting, the voter with the lowest id would be chosen.
    cluster.move_leader(3).await;
    let moved = cluster.client(3).operator().move_leader(MoveLeaderRequest { node_id: 0 }).await.unwrap();
    assert_eq!(moved.into_inner().leader_id, 2);

    let began = Instant::now();
    cluster.move_leader(1).await;
    sleep(FIT_FOR_MIN - Duration::from_secs(5)).await;
    until("node 1 hands over", async || (cluster.status(1).await.leader_id > 1).then_some(())).await;
    assert!(began.elapsed() >= FIT_FOR_MIN);

    cluster.move_leader(1).await;
    sleep(FIT_FOR_MIN + Duration::from_secs(5)).await;
    assert_eq!(cluster.node(1).output().matches("because avoid_leadership is set").count(), 1);
}
