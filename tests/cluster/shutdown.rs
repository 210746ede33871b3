//! Graceful shutdown: a node finishes its work and transfers its leadership.

use std::time::Duration;

use jangbu_tests::{Cluster, Payments, Signal, Workload, check_history};

#[tokio::test(flavor = "multi_thread")]
async fn a_leaders_graceful_stop_is_not_noticed_by_callers_of_the_other_nodes() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    // The library retries within the deadline, which must not be too short for a busy machine.
    let payments = Payments { deadline: Duration::from_secs(20), ..Payments::default() };
    let workload = Workload::start_at(&cluster, &others, payments).await;
    workload.until_progress(100, "before anything happens").await;

    cluster.node(leader).signal(Signal::Terminate);
    cluster.node_ended(leader, "it was told to").await.assert_clean();
    workload.until_progress(100, "without the node that went").await;

    cluster.node_mut(leader).start();
    cluster.until_serving().await;
    let history = workload.stop().await;
    assert_eq!(history.troubles(), Vec::<String>::new(), "no caller noticed anything");
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_are_restarted_one_by_one_under_load() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start(&cluster).await;
    for id in cluster.ids() {
        workload.until_progress(50, "before the next node stops").await;
        cluster.node(id).signal(Signal::Terminate);
        cluster.node_ended(id, "it was told to").await.assert_clean();
        workload.until_progress(50, "while one node is away").await;
        cluster.node_mut(id).start();
        cluster.until_serving().await;
    }
    check_history(&mut cluster, &workload.stop().await).await;
}
