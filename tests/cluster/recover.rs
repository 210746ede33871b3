//! Recovery after the permanent loss of a majority: one survivor goes on, and only after an explicit confirmation.

use jangbu_tests::{Cluster, Payments, Workload, check_history, replicas_agree};
use serde_json::Value;

use crate::command::{CONFLICT, SUCCESS, USAGE, exits, exits_standalone, json_standalone};

#[tokio::test(flavor = "multi_thread")]
async fn of_three_nodes_two_are_destroyed_and_the_third_serves_alone_and_grows_again() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let survivor = cluster.other_than(&[leader]);
    let other = cluster.other_than(&[leader, survivor]);
    let workload = Workload::start_at(&cluster, &[leader], Payments::default()).await;
    workload.until_progress(300, "while all is well").await;
    let dir = cluster.node(survivor).data.display().to_string();
    let (_, refused) = exits_standalone(CONFLICT, &["recover", &dir]);
    assert!(refused.contains("another process has this data directory open"), "{refused}");

    // First the survivor that has less: choosing wrongly must not lose anything.
    cluster.node_mut(survivor).kill();
    workload.until_progress(100, "without the survivor").await;
    let history = workload.stop().await;
    let (_, refused) = exits_standalone(CONFLICT, &["recover", &dir]);
    assert!(refused.contains("it isn't lost"), "the other two serve: {refused}");
    cluster.node_mut(leader).kill();
    cluster.node_mut(other).kill();
    let better = cluster.node(leader).data.display().to_string();
    let (_, refused) = exits_standalone(CONFLICT, &["recover", &dir, "--compare", &better]);
    assert!(refused.contains("has a more recent log"), "{refused}");

    // The better one has all that was acknowledged, so it survives.
    cluster.detach(survivor).wipe();
    let mut lost = cluster.detach(other);
    let (said, refused) = exits_standalone(CONFLICT, &["recover", &better, "-o", "json"]);
    let told: Value = serde_json::from_str(&said).expect("JSON");
    assert_eq!(told["recovered"], false, "{told}");
    assert!(refused.contains("confirmation is required"), "{refused}");
    let last = told["survivor"]["last_index"].as_u64().expect("an index");
    let (_, refused) =
        exits_standalone(CONFLICT, &["recover", &better, "--accept-data-loss-after", &(last + 1).to_string()]);
    assert!(refused.contains("run the command without --accept-data-loss-after first"), "{refused}");
    let told = json_standalone(&["recover", &better, "--accept-data-loss-after", &last.to_string()]);
    assert_eq!(told["recovered"], true, "{told}");
    let (_, refused) = exits_standalone(CONFLICT, &["recover", &lost.data.display().to_string(), "--compare", &better]);
    assert!(refused.contains("already the only voter in the cluster"), "{refused}");
    exits_standalone(USAGE, &["recover", "/no/such/directory"]);

    cluster.node_mut(leader).start();
    cluster.until_serving().await;
    check_history(&mut cluster, &history).await;
    let trail = exits(SUCCESS, &cluster, &["audit", "list"]);
    let trail = String::from_utf8_lossy(&trail.stdout);
    assert!(trail.contains("recover") && trail.contains(&format!("single member after entry {last}")), "{trail}");
    exits(SUCCESS, &cluster, &["audit", "verify"]);

    // A node that wasn't lost after all doesn't belong to the new cluster.
    lost.start();
    lost.ended("it was removed").await.assert_gave_up_saying(&["was removed from the cluster"]);

    let workload = Workload::start_at(&cluster, &[leader], Payments::default()).await;
    for id in [4, 5] {
        cluster.new_node(id).start();
        cluster.add_member(id).await;
    }
    workload.until_progress(100, "as a cluster of three").await;
    workload.stop().await;
    cluster.until_serving().await;
    replicas_agree(&cluster).await;
}
