//! Disks that fail under running nodes: read errors, wrong reads, stalled syncs and corrupt tables.
//!
//! These tests inject faults with `strace`, which needs root to attach to a node.

use std::{
    fs,
    path::{Path, PathBuf},
};

use jangbu_proto::cluster::v1::{StatusReply, TakeSnapshotRequest};
use jangbu_tests::{
    Cluster, History, Node, Payments, Process, Settings, Signal, Sizes, Workload, check_history, damage, until,
    until_ok,
};
use serde_json::Value;

use crate::command::{SUCCESS, exits, exits_standalone, run_command};

/// What a node logs when its replacement state is ready.
const WAITING_TO_REOPEN: &str = "waiting until the other voters form a quorum";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_passing_read_error_on_all_nodes_leaves_no_lasting_effect() {
    for nodes_count in [3, 1] {
        let (mut cluster, history) = with_history(nodes_count).await;
        let mut faults = Vec::new();
        for id in cluster.ids() {
            let node = cluster.node(id);
            faults.push(inject(node, "pread64", "error=EIO", &damage::files_ending(&node.data, ".sst")).await);
        }
        for id in cluster.ids() {
            let status = until_status(&cluster, id, "has found the error", is_damaged).await;
            assert!(status.state_damage.contains("Input/output error"), "{}", status.state_damage);
        }

        for fault in faults {
            fault.signal(Signal::Terminate);
            fault.ended("it received SIGTERM").await;
        }
        for id in cluster.ids() {
            let status = until_status(&cluster, id, "is intact again", |status| !is_damaged(status)).await;
            assert_eq!(status.recent_repairs_count, 0);
        }
        exits(SUCCESS, &cluster, &["backup", "run", &backup_location(&cluster)]);
        check_history(&mut cluster, &history).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_passing_read_error_in_a_flush_or_a_snapshot_stops_no_node() {
    for is_in_flush in [true, false] {
        let (mut cluster, history) = with_history(1).await;
        let workload = Workload::continue_at(&cluster, &[1], Payments::default(), history);
        workload.until_progress(200, "so that there is something to flush").await;
        let state = cluster.node(1).data.join("group-0/state-0");
        let mut files = if is_in_flush { possible_tables(&state) } else { damage::files_ending(&state, "") };
        // Only the new tables of a flush, or only RocksDB's manifest, which a snapshot copies.
        files.retain(|file| if is_in_flush { !file.exists() } else { file.to_string_lossy().contains("MANIFEST") });

        let fault = inject(cluster.node(1), "read,pread64", "error=EIO", &files).await;
        assert!(cluster.client(1).operator().take_snapshot(TakeSnapshotRequest {}).await.is_err());
        fault.signal(Signal::Terminate);
        fault.ended("it received SIGTERM").await;

        until_status(&cluster, 1, "is intact again", |status| status.ready && !is_damaged(status)).await;
        workload.until_progress(200, "after the read error").await;
        check_history(&mut cluster, &workload.stop().await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_damaged_node_neither_exits_nor_reopens_while_another_voters_disk_is_stalled() {
    let (mut cluster, history) = with_history(3).await;
    for repairs_count in 1..=2 {
        flip_largest(tables_in_use(cluster.node(2)));
        until_repaired(&cluster, 2, repairs_count).await;
    }
    cluster.until_serving().await;
    cluster.move_leader(1).await;

    let workload = Workload::continue_at(&cluster, &[1, 2], Payments::default(), history);
    let stall = inject(cluster.node(3), "fsync,fdatasync", "delay_enter=600s", &[]).await;
    until("node 3 reports its stalled disk", async || {
        let status = cluster.client(3).status().await.ok()?;
        status.warnings.iter().any(|warning| warning.contains("has stalled")).then_some(())
    })
    .await;
    let health = run_command(&cluster, &["cluster", "health", "-o", "json"]);
    let health: Value = serde_json::from_slice(&health.stdout).expect("the output is JSON");
    assert_eq!(health["quorum_margin"], 0, "{health}");

    flip_largest(tables_in_use(cluster.node(2)));
    until_logged(cluster.node(2), WAITING_TO_REOPEN, 3).await;
    workload.until_progress(500, "while the quorum needs the damaged node").await;
    assert_eq!(cluster.status(2).await.recent_repairs_count, 2, "node 2 has reopened its store");

    drop(stall);
    until_repaired(&cluster, 2, 3).await;
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_node_whose_reads_are_wrong_does_not_keep_the_others_scrubbing() {
    let (mut cluster, _) = with_history(3).await;
    cluster.move_leader(1).await;
    cluster.until_serving().await;
    take_snapshots(&cluster).await;
    // strace needs the path of each table that node 3 may download. Each request for a snapshot adds a few entries.
    let StatusReply { snapshot_index, term, .. } = cluster.status(1).await;
    let data = &cluster.node(3).data;
    let mut tables = damage::files_ending(data, ".sst");
    for index in snapshot_index..snapshot_index + 10 {
        tables.extend(possible_tables(&data.join(format!("group-0/repair/snap-{index:020}-{term}"))));
    }
    let _fault = inject(cluster.node(3), "pread64", "poke_exit=@arg2=a5a5", &tables).await;

    // Node 3 asks both voters in turn, and refuses each download.
    until_logged(cluster.node(3), "failed to repair the state from a peer", 16).await;
    for id in [1, 2] {
        let checks_count = cluster.node(id).output().matches("verifying all local data").count();
        assert!((1..=3).contains(&checks_count), "node {id} has verified its data {checks_count} times");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_table_that_is_corrupted_before_its_first_snapshot_is_not_backed_up() {
    let settings = [("JANGBU__STORAGE__FLUSH_EVENTS", "5000"), ("JANGBU__STORAGE__SCRUB_PAUSE_MS", "3600000")];
    let mut cluster = start_with(1, &settings).await;
    let workload = Workload::start(&cluster).await;
    take_snapshots(&cluster).await;
    let old_tables = tables_in_use(cluster.node(1));
    workload.until_progress(6_000, "so that the node flushes").await;
    let history = workload.stop().await;

    let new_tables = until("the journal has a new table", async || {
        let mut tables = tables_in_use(cluster.node(1));
        tables.retain(|table| !old_tables.contains(table) && file_bytes(table) > 20_000);
        (!tables.is_empty()).then_some(tables)
    })
    .await;
    flip_largest(new_tables);

    // The first snapshot reveals the damage, and the node then repairs itself from its previous snapshot.
    let location = backup_location(&cluster);
    exits(SUCCESS, &cluster, &["backup", "run", &location]);
    exits_standalone(SUCCESS, &["backup", "test-restore", &location]);
    until_repaired(&cluster, 1, 1).await;
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_damaged_node_with_an_outdated_membership_says_that_it_must_be_replaced() {
    let (mut cluster, _) = with_history(3).await;
    cluster.move_leader(1).await;
    let mut outdated = cluster.detach(3);
    outdated.kill();
    cluster.new_node(4).start();
    cluster.add_member(4).await;
    cluster.remove_member(2).await;
    cluster.node_ended(2, "it was removed").await;

    for table in tables_in_use(&outdated) {
        fs::write(table, "").expect("the table is writable");
    }
    // The node saves its digests only once a minute, so the file may not exist.
    let _ = fs::remove_file(outdated.data.join("group-0/digests"));
    outdated.start();
    until_logged(&outdated, "its membership is outdated, so this node must be replaced", 1).await;
}

/// Starts a cluster with the shipped sizes, so that it takes no snapshot by itself.
async fn start_with(nodes_count: u64, settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::not_started(Settings { nodes_count, sizes: Sizes::Shipped, ..Settings::default() });
    let environment: Vec<(&str, String)> = settings.iter().map(|&(name, value)| (name, value.to_owned())).collect();
    for id in cluster.ids() {
        cluster.node_mut(id).start_in(&environment, None);
    }
    cluster.initialize().await;
    cluster.until_serving().await;
    cluster
}

/// Starts a cluster whose nodes scrub continuously, and have a snapshot with some payments.
async fn with_history(nodes_count: u64) -> (Cluster, History) {
    let cluster = start_with(nodes_count, &[("JANGBU__STORAGE__SCRUB_PAUSE_MS", "100")]).await;
    let workload = Workload::start(&cluster).await;
    workload.until_progress(2_000, "so that the tables have many blocks").await;
    let history = workload.stop().await;
    take_snapshots(&cluster).await;
    (cluster, history)
}

pub(crate) async fn take_snapshots(cluster: &Cluster) {
    for id in cluster.ids() {
        until_ok(format!("node {id} takes a snapshot"), async || {
            cluster.client(id).operator().take_snapshot(TakeSnapshotRequest {}).await
        })
        .await;
    }
}

/// Injects a fault into a node's system calls on these files, or on all files, until the returned process ends.
pub(crate) async fn inject(node: &Node, calls: &str, fault: &str, files: &[PathBuf]) -> Process {
    let pid = node.pid().to_string();
    let trace = format!("trace={calls}");
    let inject = format!("inject={calls}:{fault}");
    let mut arguments = vec!["-f", "-p", pid.as_str(), "-e", trace.as_str(), "-e", inject.as_str()];
    for file in files {
        arguments.extend(["-P", file.to_str().expect("the path is UTF-8")]);
    }
    let strace = Process::start(Path::new("strace"), &arguments, &node.config.with_extension("strace"));
    until("strace has attached", async || strace.output().contains("attached").then_some(())).await;
    strace
}

/// Returns the paths that the first tables in a directory have, or will have.
fn possible_tables(dir: &Path) -> Vec<PathBuf> {
    (0..100).map(|number| dir.join(format!("{number:06}.sst"))).collect()
}

fn tables_in_use(node: &Node) -> Vec<PathBuf> {
    let group = node.data.join("group-0");
    let pointer = fs::read_to_string(group.join("CURRENT")).expect("the node has a state");
    let state = pointer.split_whitespace().next().expect("the pointer names a state");
    damage::files_ending(&group.join(state), ".sst")
}

/// Flips a bit in the middle of the largest table. That table is part of the journal, which new payments don't read.
fn flip_largest(tables: Vec<PathBuf>) {
    let table = tables.into_iter().max_by_key(|table| file_bytes(table)).expect("there is a table");
    damage::flip(&table, file_bytes(&table) / 2);
}

pub(crate) fn file_bytes(file: &Path) -> u64 {
    fs::metadata(file).map_or(0, |metadata| metadata.len())
}

fn backup_location(cluster: &Cluster) -> String {
    cluster.node(1).data.with_file_name("backups").display().to_string()
}

fn is_damaged(status: &StatusReply) -> bool {
    !status.state_damage.is_empty()
}

async fn until_status(cluster: &Cluster, id: u64, what: &str, condition: impl Fn(&StatusReply) -> bool) -> StatusReply {
    until(format!("node {id} {what}"), async || cluster.client(id).status().await.ok().filter(&condition)).await
}

async fn until_repaired(cluster: &Cluster, id: u64, repairs_count: u32) {
    let is_repaired = |status: &StatusReply| status.ready && status.recent_repairs_count == repairs_count;
    until_status(cluster, id, "is repaired", is_repaired).await;
}

async fn until_logged(node: &Node, text: &str, count: usize) {
    let what = format!("node {} has logged `{text}` {count} times", node.id);
    until(what, async || (node.output().matches(text).count() >= count).then_some(())).await;
}
