//! Scaling: a cluster grows, shrinks and moves to other machines without an error for its clients.
//!
//! By the commands that an operator types, in the order of docs/operating/members.md.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use jangbu_tests::{
    Cluster, Payments, Settings, Sizes, Workload, check_history, jangbu, until, until_ok_with_progress,
};
use tempfile::TempDir;

use crate::command::{CONFLICT, SUCCESS, UNAVAILABLE, exits, run_command_at};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_to_five_shrinks_back_and_moves_to_other_machines_without_a_clients_error() {
    // With the smallest sizes five nodes do little else than take snapshots of hundreds of files, and a busy machine
    // takes minutes.
    let mut cluster = Cluster::start_with(Settings { sizes: Sizes::Shipped, ..Settings::default() }).await;
    let first = [1, 2, 3];
    let more = [4, 5];
    let elsewhere = [6, 7, 8];
    for id in more.into_iter().chain(elsewhere) {
        cluster.new_node(id);
    }
    // The new machines' addresses are in the services' configuration before the first of them runs.
    let payments = Payments { batch_count: 20, deadline: Duration::from_secs(20), ..Payments::default() };
    let workload = Workload::start_at(&cluster, &cluster.ids(), payments).await;
    let phase = async |name: &str, since: Instant| {
        workload.until_progress(500, name).await;
        workload.latencies(since).print(name);
    };
    phase("with three nodes", Instant::now()).await;

    let since = Instant::now();
    for id in more {
        enters(&mut cluster, id).await;
    }
    let peers = more.map(|id| cluster.node(id).addresses.peer.clone());
    let add = ["member", "add", &peers[0], &peers[1], "--promote", "--timeout", "300s"];
    typed_until_done(&cluster, &first, &add).await;
    let mut voters = [&first[..], &more].concat();
    serve_healthily(&cluster, &voters).await;
    phase("growing 3 -> 5", since).await;

    // Of the two that go, one leads.
    typed_until_done(&cluster, &voters, &["leader", "move", "5"]).await;
    let since = Instant::now();
    for id in more.into_iter().rev() {
        typed_until_done(&cluster, &voters, &["node", "decommission", &id.to_string()]).await;
        leaves(&mut cluster, id, &mut voters).await;
    }
    phase("shrinking 5 -> 3", since).await;

    let since = Instant::now();
    for (old, new) in first.into_iter().zip(elsewhere) {
        enters(&mut cluster, new).await;
        let old_id = old.to_string();
        let peer = cluster.node(new).addresses.peer.clone();
        let replace = ["node", "replace", &old_id, &peer, "--wait", "300s"];
        if old == first[0] {
            interrupted_half_way(&cluster, &voters, &replace, new).await;
        }
        typed_until_done(&cluster, &voters, &replace).await;
        voters.push(new);
        leaves(&mut cluster, old, &mut voters).await;
    }
    phase("moving 3 nodes", since).await;

    assert_eq!(cluster.ids(), elsewhere, "nothing is left where the cluster was");
    let history = workload.stop().await;
    assert_eq!(history.errors(), Vec::<String>::new(), "clients' errors");
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_are_promoted_in_one_change_and_then_any_two_may_be_lost() {
    // With the sizes as shipped, the whole log is there to be read at the end.
    let mut cluster = Cluster::start_with(Settings { sizes: Sizes::Shipped, ..Settings::default() }).await;
    let workload = Workload::start(&cluster).await;
    for id in [4, 5] {
        cluster.new_node(id);
        enters(&mut cluster, id).await;
    }
    let [fourth, fifth] = [4, 5].map(|id| cluster.node(id).addresses.peer.clone());
    exits(UNAVAILABLE, &cluster, &["member", "add", &fourth, "127.0.0.1:1"]);
    assert_eq!(cluster.status(1).await.members.len(), 3, "all are added or none");
    exits(CONFLICT, &cluster, &["member", "add", &fourth, &fourth]);
    exits(SUCCESS, &cluster, &["member", "add", &fourth, &fifth]);
    exits(CONFLICT, &cluster, &["member", "promote", "4", "99"]);
    // Refused while one of them lags, which passes.
    typed_until_done(&cluster, &[1, 2, 3], &["member", "promote", "4", "5"]).await;
    exits(SUCCESS, &cluster, &["member", "promote", "4", "5"]);
    cluster.until_serving().await;

    let leader = cluster.leader().await;
    let other = cluster.other_than(&[leader]);
    for lost in [leader, other] {
        cluster.node_mut(lost).kill();
    }
    workload.until_progress(100, "with three of five").await;
    let log = Command::new(jangbu())
        .args(["inspect", "log", "-o", "json", "--from", "0", "--limit", "100000"])
        .arg(&cluster.node(other).data)
        .output();
    let log: serde_json::Value = serde_json::from_slice(&log.expect("it starts").stdout).expect("JSON");
    let entries = log["entries"].as_array().expect("entries").iter();
    let changes: Vec<&str> =
        entries.filter(|entry| entry["kind"] == "membership").filter_map(|entry| entry["detail"].as_str()).collect();
    let voters: Vec<&str> =
        changes.iter().filter_map(|change| change.split_once(';')).map(|(voters, _)| voters).collect();
    let three = "[1, 2, 3]";
    let five = "[1, 2, 3, 4, 5]";
    let expected = [three, three, &format!("{three} and {five}"), five].map(|voters| format!("voters {voters}"));
    assert_eq!(voters, expected, "created, two learners, both promoted: never four voters");

    for lost in [leader, other] {
        cluster.node_mut(lost).start();
    }
    cluster.until_serving().await;
    check_history(&mut cluster, &workload.stop().await).await;
}

async fn enters(cluster: &mut Cluster, id: u64) {
    cluster.node_mut(id).start();
    until(format!("the fresh node {id} answers"), async || cluster.client(id).status().await.ok()).await;
}

/// A command refuses what isn't safe at the moment, such as while a node on a busy machine doesn't serve; then it is
/// repeated.
async fn typed_until_done(cluster: &Cluster, nodes: &[u64], command: &[&str]) {
    let ask = async || {
        let output = run_command_at(cluster, nodes, command);
        match output.status.code() {
            Some(SUCCESS) => Ok(()),
            _ => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    };
    until_ok_with_progress(format!("jangbu {} is done", command.join(" ")), ask, async || laggard(cluster).await).await;
}

/// How far the slowest node is: while that changes, it makes progress.
async fn laggard(cluster: &Cluster) -> Option<u64> {
    let mut applied = Vec::new();
    for id in cluster.ids() {
        applied.extend(cluster.client(id).status().await.ok().map(|status| status.applied_index));
    }
    applied.into_iter().min()
}

/// Interrupts the command once the fresh node is a member.
async fn interrupted_half_way(cluster: &Cluster, nodes: &[u64], replace: &[&str], new: u64) {
    let directory = TempDir::new().expect("a temporary directory");
    let log = directory.path().join("replace.log");
    let mut running = cluster.start_command(nodes, replace, &log);
    until(format!("node {new} is a member"), async || {
        if running.exit_status().is_some() {
            running = cluster.start_command(nodes, replace, &log);
        }
        let status = cluster.client(nodes[0]).status().await.ok()?;
        let mut ids = status.members.iter().filter_map(|member| Some(member.node.as_ref()?.node_id));
        ids.any(|id| id == new).then_some(())
    })
    .await;
    running.kill();
}

/// Waits until its process ends by itself, and checks that the others are healthy.
async fn leaves(cluster: &mut Cluster, id: u64, voters: &mut Vec<u64>) {
    cluster.detach(id).ended("it was removed").await.assert_gave_up_saying(&["was removed from the cluster"]);
    voters.retain(|voter| *voter != id);
    serve_healthily(cluster, voters).await;
}

async fn serve_healthily(cluster: &Cluster, voters: &[u64]) {
    let ask = async || {
        let health = run_command_at(cluster, voters, &["cluster", "health", "-o", "json"]);
        let told = String::from_utf8_lossy(&health.stdout).into_owned();
        let health: serde_json::Value = serde_json::from_str(&told).unwrap_or_default();
        if health["healthy"] == true && health["voters"] == voters.len() { Ok(()) } else { Err(told) }
    };
    until_ok_with_progress(format!("nodes {voters:?} are a healthy cluster"), ask, async || laggard(cluster).await)
        .await;
}
