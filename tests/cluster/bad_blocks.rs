//! Blocks that are overwritten, unreadable or gone, on all nodes simultaneously.
//!
//! Damage to data that a node doesn't need prevents neither a start nor a recovery. A read error in the newest log
//! segment makes the node refuse to start, and changes nothing.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use jangbu_proto::cluster::v1::TakeSnapshotRequest;
use jangbu_tests::{Cluster, History, Payments, Settings, Sizes, Workload, check_history, damage, until_ok};

use crate::{
    command::{SUCCESS, exits},
    recover::recover,
};

const NODES: [u64; 3] = [1, 2, 3];

const BLOCK_BYTES: usize = 4 << 10;

/// Selects all reads of a file, in strace's syntax.
const ALL_READS: &str = "1+";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn all_nodes_start_with_an_overwritten_block_in_a_covered_segment() {
    all_nodes_start_after(overwrite_first_block).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn all_nodes_start_without_a_covered_segment() {
    all_nodes_start_after(|segment| fs::remove_file(segment).expect("the segment exists")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn all_nodes_start_with_an_unreadable_covered_segment() {
    all_nodes_start_with_failing_reads(covered_segment, ALL_READS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn all_nodes_start_with_an_unreadable_slot_of_the_anchor() {
    // A node tries twice to read the first slot.
    all_nodes_start_with_failing_reads(|cluster, id| cluster.node(id).data.join("group-0/ANCHOR"), "1..2").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn all_nodes_start_with_an_unreadable_manifest() {
    all_nodes_start_with_failing_reads(manifest, ALL_READS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_read_error_in_the_newest_segment_stops_the_start_and_changes_nothing() {
    let (mut cluster, history) = stopped_after_snapshots().await;
    for id in NODES {
        let newest = segments(&cluster, id).pop().expect("the log has a segment");
        let log_contents = |cluster: &Cluster| -> Vec<Vec<u8>> {
            segments(cluster, id).iter().map(|path| fs::read(path).expect("the segment is readable")).collect()
        };
        let before = log_contents(&cluster);
        // The first read returns the segment's header.
        cluster.node_mut(id).start_with_failing_reads(&newest, "2+");
        let ended = cluster.node_ended(id, "its newest segment is unreadable").await;
        ended.assert_gave_up_saying(&[&newest.display().to_string(), "Input/output error"]);
        assert!(log_contents(&cluster) == before, "node {id} has changed its log");
    }
    cluster.start_all();
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_survivor_with_a_bad_covered_segment_is_recovered() {
    let (mut cluster, history) = stopped_after_snapshots().await;
    let _lost = [cluster.detach(1), cluster.detach(2)];
    let segment = covered_segment(&cluster, 3);
    overwrite_first_block(&segment);

    recover(&[&cluster.node(3).data.display().to_string(), "--no-backup"]);
    assert!(segment.exists(), "the segment stays until the state has loaded");
    cluster.node_mut(3).start();
    cluster.until_serving().await;
    exits(SUCCESS, &cluster, &["resume", "writes"]);
    check_history(&mut cluster, &history).await;
}

async fn all_nodes_start_after(damage_segment: fn(&Path)) {
    let (mut cluster, history) = stopped_after_snapshots().await;
    let damaged = NODES.map(|id| covered_segment(&cluster, id));
    for segment in &damaged {
        damage_segment(segment);
    }
    cluster.start_all();
    assert_starts_and_names(&mut cluster, &damaged, &history).await;
    assert!(damaged.iter().all(|segment| !segment.exists()), "the damaged segments are removed");
}

async fn all_nodes_start_with_failing_reads(file_of: fn(&Cluster, u64) -> PathBuf, when: &str) {
    let (mut cluster, history) = stopped_after_snapshots().await;
    let files = NODES.map(|id| file_of(&cluster, id));
    for (id, file) in NODES.into_iter().zip(&files) {
        cluster.node_mut(id).start_with_failing_reads(file, when);
    }
    assert_starts_and_names(&mut cluster, &files, &history).await;
}

/// Asserts that each node serves and has named its file, and that another restart finds every payment.
async fn assert_starts_and_names(cluster: &mut Cluster, files: &[PathBuf], history: &History) {
    cluster.until_serving().await;
    for (id, file) in NODES.into_iter().zip(files) {
        let output = cluster.node(id).output();
        assert!(output.contains(&file.display().to_string()), "node {id} hasn't named {file:?}:\n{output}");
    }
    cluster.kill_all();
    cluster.start_all();
    check_history(cluster, history).await;
}

/// Returns a stopped cluster in which each node has several segments that its snapshot covers.
async fn stopped_after_snapshots() -> (Cluster, History) {
    let mut cluster = Cluster::not_started(Settings { sizes: Sizes::Shipped, ..Settings::default() });
    for id in NODES {
        cluster.node(id).adjust("[storage]\nlog_segment_bytes = 65536\n");
    }
    cluster.start_all();
    cluster.initialize().await;
    cluster.until_serving().await;

    let workload = Workload::start_at(&cluster, &NODES, Payments::default()).await;
    workload.until_progress(2_000, "so that the log has several segments").await;
    let history = workload.stop().await;
    cluster.until_serving().await;
    for id in NODES {
        until_ok(format!("node {id} takes a snapshot"), async || {
            cluster.client(id).operator().take_snapshot(TakeSnapshotRequest {}).await
        })
        .await;
    }
    cluster.kill_all();
    (cluster, history)
}

/// Returns a node's segments, oldest first. Unlike a spare, a segment has a name that begins with its number.
fn segments(cluster: &Cluster, id: u64) -> Vec<PathBuf> {
    let mut files = damage::files_under(&cluster.node(id).data.join("group-0/log"));
    files.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('0')));
    files
}

/// Returns an older segment, which differs from node to node.
fn covered_segment(cluster: &Cluster, id: u64) -> PathBuf {
    let mut older = segments(cluster, id);
    older.pop();
    assert!(older.len() >= NODES.len(), "node {id} has too few segments: {older:?}");
    older.remove(older.len() - id as usize)
}

fn manifest(cluster: &Cluster, id: u64) -> PathBuf {
    let snapshots = cluster.node(id).data.join("group-0/snapshots");
    damage::files_ending(&snapshots, "jangbu.manifest").pop().expect("the node has a snapshot")
}

fn overwrite_first_block(segment: &Path) {
    let file = OpenOptions::new().write(true).open(segment).expect("the segment exists");
    file.write_all_at(&[0xa5; BLOCK_BYTES], 0).expect("the segment is writable");
}
