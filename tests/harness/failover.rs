//! The failover that tests run on clusters with different settings.

use crate::{Cluster, Workload, check_history};

/// Kills the leader while clients pay, restarts it, and checks that payments went on and that none was lost.
pub async fn kill_the_leader_under_load(mut cluster: Cluster) {
    let workload = Workload::start(&cluster).await;
    workload.until_progress(100, "before anything happens").await;

    let leader = cluster.leader().await;
    cluster.node_mut(leader).kill();
    workload.until_progress(200, "without the dead leader").await;
    assert_ne!(cluster.leader().await, leader);

    cluster.node_mut(leader).start();
    cluster.until_serving().await;
    workload.until_progress(100, "with all three again").await;
    check_history(&mut cluster, &workload.stop().await).await;
}
