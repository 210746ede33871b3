//! A recovery is pending, and can be abandoned, until an operator allows writes. Only then is the survivor armed to
//! stop the old nodes.

use std::fs;

use jangbu_program::text;
use jangbu_tests::{Cluster, Node, Payments, Settings, Sizes, Workload, check_history, open_accounts, until};

use super::{Incident, copy_directory, data_dir, failing_health_report, recover};
use crate::{
    command::{CONFLICT, SUCCESS, UNHEALTHY, exits, exits_at, json_output, run_command_at, until_healthy},
    failing_disks::take_snapshots,
    restored_disk::{pay_at, replace_voters},
};

const SURVIVOR: u64 = 3;

const RESUME: [&str; 2] = ["resume", "writes"];

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_recovery_costs_one_replacement() {
    let Incident { mut cluster, backup, history, .. } = Incident::prepare().await;
    cluster.kill_all();
    recover(&[&data_dir(&cluster, SURVIVOR), "--backup", &backup]);
    cluster.start_all();
    until_an_old_node_calls(&cluster).await;
    let workload = Workload::continue_at(&cluster, &[1, 2], Payments::default(), history);
    workload.until_progress(100, "while the survivor is running").await;

    let prefers_old = async || failing_health_report(&cluster).contains("can still be abandoned").then_some(());
    until("the health check prefers the old cluster", prefers_old).await;
    let health = String::from_utf8(exits_at(UNHEALTHY, &cluster, &[SURVIVOR], &["cluster", "health"]).stdout).unwrap();
    assert!(health.contains("abandon the recovery"), "{health}");

    for command in [&RESUME[..], &["suspend", "writes", "--except", "test-writer"]] {
        let advice = refusal_at(&cluster, SURVIVOR, command).await;
        assert!(advice.contains("abandon this recovery"), "{advice}");
    }
    fs::rename(&backup, format!("{backup}-moved")).expect("the backup exists");
    let advice = refusal_at(&cluster, SURVIVOR, &RESUME).await;
    assert!(advice.contains("--ignore-old-backup") && !advice.contains("--accept-data-loss"), "{advice}");
    let advice = refusal_at(&cluster, SURVIVOR, &["resume", "writes", "--ignore-old-backup"]).await;
    assert!(advice.contains("of the old cluster is running"), "{advice}");

    let misspelt = ["suspend", "writes", "--except", "token:", "--accept-data-loss"];
    assert!(!run_command_at(&cluster, &[SURVIVOR], &misspelt).status.success());
    assert_is_pending(&cluster, SURVIVOR).await;
    workload.until_progress(100, "after the refused commands").await;

    cluster.detach(SURVIVOR).kill();
    cluster.new_node(4).start();
    cluster.status(4).await;
    exits_at(SUCCESS, &cluster, &[1, 2], &["node", "replace", "3", &cluster.node(4).addresses.peer]);
    until_healthy(&cluster).await;
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_allowed_despite_a_grown_backup_only_on_request_and_that_is_final() {
    let Incident { mut cluster, backup, .. } = Incident::prepare().await;
    cluster.kill_all();
    let report = recover(&[&data_dir(&cluster, SURVIVOR), "--backup", &backup]);
    for id in [1, 2] {
        cluster.node_mut(id).start();
    }
    cluster.until_serving().await;
    exits_at(SUCCESS, &cluster, &[1, 2], &["backup", "run", &backup]);
    cluster.kill_all();
    let [mut old_node, _] = [1, 2].map(|id| cluster.detach(id));
    cluster.node_mut(SURVIVOR).start();
    cluster.until_serving().await;

    let said = refusal_at(&cluster, SURVIVOR, &RESUME).await;
    let old_id = report["survivor"]["cluster_id"].as_str().expect("an id");
    assert!(said.contains(&format!("stops the old cluster, {old_id}, permanently")), "{said}");
    assert!(said.contains(&format!("after entry {},", report["diverges_after"]["log_index"])), "{said}");
    assert!(said.contains("has grown from entry"), "{said}");

    let moved = format!("{backup}-moved");
    fs::rename(&backup, &moved).expect("the backup exists");
    let said = refusal_at(&cluster, SURVIVOR, &RESUME).await;
    assert!(said.contains("failed to check whether the old backup has grown"), "{said}");
    let said = refusal_at(&cluster, SURVIVOR, &["resume", "writes", "--old-backup", &moved]).await;
    assert!(said.contains("has grown from entry"), "{said}");

    exits(SUCCESS, &cluster, &["resume", "writes", "--ignore-old-backup"]);
    let audit_trail = json_output(&cluster, &["audit", "list"]).to_string();
    assert!(audit_trail.contains("supersede") && audit_trail.contains(", --ignore-old-backup"), "{audit_trail}");

    exits(SUCCESS, &cluster, &["suspend", "writes"]);
    cluster.kill_all();
    cluster.start_all();
    cluster.until_serving().await;
    assert!(cluster.status(SURVIVOR).await.pending_recovery.is_none());
    assert_is_stopped(&mut old_node).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `recovery`"]
async fn a_backup_that_has_grown_only_by_entries_of_the_survivor_does_not_block_writes() {
    let mut cluster = Cluster::start_with(Settings { sizes: Sizes::Shipped, ..Settings::default() }).await;
    let backup = format!("{}-backup", data_dir(&cluster, SURVIVOR));
    let earlier_backup = format!("{backup}-earlier");
    open_accounts(&cluster, 1).await;
    exits(SUCCESS, &cluster, &["backup", "run", &backup]);
    copy_directory(&backup, &earlier_backup);
    pay_at(&cluster, 1).await;
    exits(SUCCESS, &cluster, &["backup", "run", &backup]);
    // After a snapshot, the survivor's disk shows that all entries in the backup are committed.
    cluster.until_serving().await;
    take_snapshots(&cluster).await;
    cluster.kill_all();
    let _lost = [1, 2].map(|id| cluster.detach(id));

    recover(&[&data_dir(&cluster, SURVIVOR), "--backup", &earlier_backup]);
    cluster.start_all();
    cluster.until_serving().await;
    exits(SUCCESS, &cluster, &["resume", "writes", "--old-backup", &backup]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `recovery`"]
async fn calls_of_old_nodes_that_the_survivor_never_knew_block_writes() {
    let mut cluster = Cluster::start().await;
    cluster.node_mut(SURVIVOR).kill();
    replace_voters(&mut cluster, [1, 2]).await;
    let _running = [4, 5].map(|id| cluster.detach(id));
    recover(&[&data_dir(&cluster, SURVIVOR), "--no-backup"]);
    cluster.start_all();
    until_an_old_node_calls(&cluster).await;
    let said = refusal_at(&cluster, SURVIVOR, &RESUME).await;
    assert!(said.contains("is calling the survivor"), "{said}");

    exits(SUCCESS, &cluster, &["resume", "writes", "--accept-data-loss"]);
    let audit_trail = json_output(&cluster, &["audit", "list"]).to_string();
    assert!(audit_trail.contains(", --accept-data-loss"), "{audit_trail}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `recovery`"]
async fn another_leader_has_the_survivor_check_the_old_nodes_and_arms_it() {
    let (mut cluster, mut old_node) = successor_with_three_voters().await;
    exits(SUCCESS, &cluster, &["suspend", "writes"]);
    cluster.until_serving().await;
    start(&mut old_node).await;
    let said = refusal_at(&cluster, 5, &RESUME).await;
    assert!(said.contains("node 1 of the old cluster"), "{said}");
    assert_is_pending(&cluster, SURVIVOR).await;

    old_node.kill();
    cluster.move_leader(4).await;
    exits_at(SUCCESS, &cluster, &[5], &RESUME);
    assert_eq!(cluster.status(SURVIVOR).await.predecessor_cluster_ids.len(), 1);
    assert_is_stopped(&mut old_node).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `recovery`"]
async fn without_the_survivor_the_operator_must_confirm_that_the_old_nodes_are_destroyed() {
    for is_removed in [false, true] {
        let (mut cluster, mut old_node) = successor_with_three_voters().await;
        cluster.node_mut(SURVIVOR).kill();
        if is_removed {
            cluster.remove_member(SURVIVOR).await;
        }
        cluster.leader_among(&[4, 5]).await;
        let said = refusal_at(&cluster, 4, &RESUME).await;
        assert!(said.contains("--old-nodes-destroyed"), "{said}");
        exits_at(SUCCESS, &cluster, &[4], &["resume", "writes", "--old-nodes-destroyed"]);

        if !is_removed {
            cluster.node_mut(SURVIVOR).start();
            assert_is_stopped(&mut old_node).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `recovery`"]
async fn a_second_recovery_of_a_pending_survivor_still_checks_and_stops_the_first_cluster() {
    let (mut cluster, mut old_node) = successor_with_three_voters().await;
    cluster.kill_all();
    let _lost = [4, 5].map(|id| cluster.detach(id));
    recover(&[&data_dir(&cluster, SURVIVOR), "--no-backup"]);
    cluster.start_all();
    cluster.until_serving().await;

    let first_id = start(&mut old_node).await;
    let said = refusal_at(&cluster, SURVIVOR, &RESUME).await;
    assert!(said.contains(&first_id) && said.contains("node 1 of the old cluster"), "{said}");
    old_node.kill();
    exits(SUCCESS, &cluster, &RESUME);
    assert_eq!(cluster.status(SURVIVOR).await.predecessor_cluster_ids.len(), 2);
    assert_is_stopped(&mut old_node).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `recovery`"]
async fn a_second_recovery_from_an_added_node_requires_that_the_first_cluster_is_destroyed() {
    for is_flushed in [false, true] {
        let (mut cluster, mut old_node) = successor_with_three_voters().await;
        if is_flushed {
            take_snapshots(&cluster).await;
        }
        cluster.kill_all();
        let _lost = [SURVIVOR, 5].map(|id| cluster.detach(id));
        recover(&[&data_dir(&cluster, 4), "--no-backup"]);
        cluster.start_all();
        cluster.until_serving().await;

        let first_id = start(&mut old_node).await;
        let said = refusal_at(&cluster, 4, &RESUME).await;
        assert!(said.contains(&format!("no node can stop cluster {first_id}")), "{said}");
        let confirmed = ["resume", "writes", "--old-nodes-destroyed"];
        let said = refusal_at(&cluster, 4, &confirmed).await;
        assert!(said.contains("node 1 of the old cluster"), "{said}");
        old_node.kill();
        exits(SUCCESS, &cluster, &confirmed);
    }
}

/// Returns a pending successor that node 4 leads, and the stopped node 1 of the old cluster.
async fn successor_with_three_voters() -> (Cluster, Node) {
    let mut cluster = Cluster::start().await;
    cluster.kill_all();
    let [old_node, _] = [1, 2].map(|id| cluster.detach(id));
    recover(&[&data_dir(&cluster, SURVIVOR), "--no-backup"]);
    cluster.start_all();
    for id in [4, 5] {
        cluster.new_node(id).start();
        cluster.add_member(id).await;
    }
    cluster.move_leader(4).await;
    cluster.until_serving().await;
    (cluster, old_node)
}

async fn until_an_old_node_calls(cluster: &Cluster) {
    until("the survivor is ready, and has refused an old node", async || {
        let status = cluster.status(SURVIVOR).await;
        (status.ready && !status.calling_old_node_ids.is_empty()).then_some(())
    })
    .await;
}

/// Runs a command that must be refused, and checks that the recovery is still pending. Returns the standard error.
async fn refusal_at(cluster: &Cluster, id: u64, command: &[&str]) -> String {
    let output = exits_at(CONFLICT, cluster, &[id], command);
    assert_is_pending(cluster, id).await;
    String::from_utf8(output.stderr).expect("it is text")
}

async fn assert_is_pending(cluster: &Cluster, id: u64) {
    let status = cluster.status(id).await;
    assert!(status.pending_recovery.is_some() && status.predecessor_cluster_ids.is_empty(), "{status:?}");
    assert!(status.suspension.is_some_and(|writes| writes.writes_suspended && writes.allowed_writers.is_empty()));
}

/// Starts an old node, and returns its cluster's id once it responds.
async fn start(old_node: &mut Node) -> String {
    old_node.start();
    let status = until("the old node responds", async || old_node.client.status().await.ok()).await;
    text::hex(&status.cluster_id)
}

/// Starts an old node, and waits until the survivor has stopped it.
async fn assert_is_stopped(old_node: &mut Node) {
    old_node.start();
    old_node.ended("its cluster was superseded").await.assert_gave_up_saying(&["was superseded by cluster"]);
}
