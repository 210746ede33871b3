//! Files that disappear under running nodes, as when a clean-up job runs on every machine or a volume is unmounted.

use std::{fs, path::PathBuf, process::Command, time::Duration};

use jangbu_proto::cluster::v1::TakeSnapshotRequest;
use jangbu_tests::{
    Cluster, History, Payments, Settings, Signal, Sizes, Workload, check_history, damage, payment, until,
};

use crate::{
    command::{UNHEALTHY, exits},
    durability::heavy,
    failing_disks::{file_bytes, inject, take_snapshots},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn segments_and_anchors_that_are_deleted_on_all_nodes_are_copied_back() {
    let (cluster, workload) = start_without_purges().await;
    let deleted = [".log", ".segment", "ANCHOR"].map(|ending| delete_on_all_nodes(&cluster, "group-0", ending));
    until_they_exist(&deleted[1..].concat()).await;
    assert_health_says(&cluster, "was copied back").await;
    workload.until_progress(200, "after the deletion").await;
    assert_restart_loses_nothing(cluster, workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn the_oldest_segments_of_a_quiet_cluster_are_copied_back() {
    let (cluster, workload) = start_without_purges().await;
    let history = workload.stop().await;
    let oldest = Vec::from_iter(cluster.ids().into_iter().map(|id| segments(&cluster, id).remove(0)));
    oldest.iter().for_each(|segment| fs::remove_file(segment).expect("the segment exists"));
    until_they_exist(&oldest).await;
    assert_restart_loses_nothing(cluster, history).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_busy_cluster_purges_its_log_although_the_oldest_segments_are_deleted() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start_at(&cluster, &cluster.ids(), heavy()).await;
    workload.until_progress(1_000, "before the deletion").await;
    for id in cluster.ids() {
        // The node may have recycled the segment since it was listed.
        let _ = fs::remove_file(segments(&cluster, id).remove(0));
    }
    workload.until_progress(20_000, "so that new segments are begun").await;
    // A purge past this index frees the segments that were deleted.
    let last_index = cluster.status(1).await.last_log_index;
    for id in cluster.ids() {
        until(format!("node {id} has purged its log"), async || {
            (cluster.status(id).await.purged_index > last_index).then_some(())
        })
        .await;
        assert!(cluster.node_mut(id).runs());
    }
    assert_restart_loses_nothing(cluster, workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_leader_whose_directory_is_emptied_reports_that_and_is_replaced() {
    let (mut cluster, workload) = start_without_purges().await;
    let emptied = cluster.leader().await;
    empty_directory(&cluster, emptied);
    assert_health_says(&cluster, "its files are missing").await;
    let others = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != emptied));
    cluster.leader_among(&others).await;
    workload.until_progress(200, "with another leader").await;

    let history = workload.stop().await;
    assert!(cluster.node_mut(emptied).runs());
    cluster.detach(emptied).kill();
    assert_restart_loses_nothing(cluster, history).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn nodes_whose_directories_are_all_emptied_keep_running_and_acknowledge_nothing() {
    let (mut cluster, workload) = start_without_purges().await;
    cluster.ids().into_iter().for_each(|id| empty_directory(&cluster, id));
    assert_nothing_is_acknowledged(&cluster, &workload.history).await;
    workload.stop().await;
    for id in cluster.ids() {
        assert!(cluster.node_mut(id).runs());
        assert!(!cluster.node(id).data.join("group-0").exists(), "node {id} has recreated its directory");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn payments_resume_when_the_unmounted_volumes_of_all_nodes_return() {
    let (cluster, workload) = start_without_purges().await;
    let mount_points = Vec::from_iter(cluster.ids().into_iter().map(|id| cluster.node(id).data.clone()));
    for data in &mount_points {
        fs::rename(data, data.with_extension("unmounted")).expect("the directory exists");
        fs::create_dir(data).expect("the parent is writable");
    }
    for id in cluster.ids() {
        // This needs a flush, which must not leave the state marked as damaged.
        let _ = cluster.client(id).operator().take_snapshot(TakeSnapshotRequest {}).await;
    }
    assert_nothing_is_acknowledged(&cluster, &workload.history).await;

    for data in &mount_points {
        fs::rename(data.with_extension("unmounted"), data).expect("the mount point is still empty");
    }
    workload.until_progress(200, "after the volumes have returned").await;
    take_snapshots(&cluster).await;
    assert_restart_loses_nothing(cluster, workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn an_older_copy_under_a_mount_point_is_not_mistaken_for_the_volume() {
    let (mut cluster, workload) = start_without_purges().await;
    let history = workload.stop().await;
    cluster.kill_all();
    let mount_points = Vec::from_iter(cluster.ids().into_iter().map(|id| cluster.node(id).data.clone()));
    for data in &mount_points {
        let copied = Command::new("cp").arg("-a").arg(data).arg(data.with_extension("older")).status();
        assert!(copied.expect("cp is installed").success());
    }
    cluster.start_all();
    cluster.until_serving().await;

    for data in &mount_points {
        fs::rename(data, data.with_extension("unmounted")).expect("the directory exists");
        fs::rename(data.with_extension("older"), data).expect("the copy exists");
    }
    assert_nothing_is_acknowledged(&cluster, &history).await;

    cluster.kill_all();
    cluster.node_mut(1).start();
    let ended = cluster.node_ended(1, "its directory is an outdated copy").await;
    ended.assert_gave_up_saying(&["ANCHOR.replaced", "Put the original directory back"]);

    for data in &mount_points {
        fs::remove_dir_all(data).expect("the copy exists");
        fs::rename(data.with_extension("unmounted"), data).expect("the original exists");
    }
    assert_restart_loses_nothing(cluster, history).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn tables_and_snapshots_that_are_deleted_on_all_nodes_are_restored_without_a_repair() {
    let (cluster, workload) = start_without_purges().await;
    let history = workload.stop().await;
    take_snapshots(&cluster).await;
    assert!(!delete_on_all_nodes(&cluster, "group-0", ".sst").is_empty());
    take_snapshots(&cluster).await;

    for id in cluster.ids() {
        // The node may be taking another snapshot.
        let _ = fs::remove_dir_all(cluster.node(id).data.join("group-0/snapshots"));
    }
    let workload = Workload::continue_at(&cluster, &cluster.ids(), Payments::default(), history);
    workload.until_progress(200, "after the deletion").await;
    take_snapshots(&cluster).await;
    for id in cluster.ids() {
        let status = cluster.status(id).await;
        assert_eq!((status.recent_repairs_count, status.state_damage.as_str()), (0, ""));
    }
    assert_restart_loses_nothing(cluster, workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn nodes_that_all_lose_the_files_named_current_repair_themselves_from_a_new_checkpoint() {
    for is_flushed in [true, false] {
        let (cluster, workload) = start_without_purges().await;
        if is_flushed {
            take_snapshots(&cluster).await;
        }
        delete_on_all_nodes(&cluster, "group-0", "CURRENT");
        until_replacements_are_ready(&cluster).await;
        workload.until_progress(200, "after the deletion").await;
        assert_restart_loses_nothing(cluster, workload.stop().await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn nodes_that_all_lose_their_manifests_acknowledge_nothing_until_the_files_return() {
    let (cluster, workload) = start_without_purges().await;
    take_snapshots(&cluster).await;
    let lost = Vec::from_iter(cluster.ids().into_iter().flat_map(|id| manifests(&cluster, id)));
    lost.iter().for_each(|file| fs::rename(file, file.with_extension("moved")).expect("the manifest exists"));
    assert_nothing_is_acknowledged(&cluster, &workload.history).await;
    assert_health_says(&cluster, "don't restart it").await;

    lost.iter().for_each(|file| fs::rename(file.with_extension("moved"), file).expect("the manifest was moved"));
    until_replacements_are_ready(&cluster).await;
    workload.until_progress(200, "after the manifests have returned").await;
    assert_restart_loses_nothing(cluster, workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_leader_that_loses_its_manifests_is_repaired_from_a_peer() {
    let (mut cluster, workload) = start_without_purges().await;
    take_snapshots(&cluster).await;
    let harmed = cluster.leader().await;
    manifests(&cluster, harmed).iter().for_each(|file| fs::remove_file(file).expect("the manifest exists"));
    until(format!("node {harmed} is repaired"), async || {
        (cluster.status(harmed).await.recent_repairs_count > 0).then_some(())
    })
    .await;
    workload.until_progress(200, "after the repair").await;
    assert_restart_loses_nothing(cluster, workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn segments_and_identities_that_are_truncated_on_all_nodes_are_replaced() {
    let (mut cluster, workload) = start_without_purges().await;
    let history = workload.stop().await;
    // A follower that is behind would need the truncated entries.
    cluster.until_serving().await;
    let mut truncated = Vec::from_iter(cluster.ids().into_iter().flat_map(|id| segments(&cluster, id)));
    truncated.extend(cluster.ids().into_iter().map(|id| cluster.node(id).data.join("identity")));
    truncated.iter().for_each(|file| fs::write(file, "").expect("the file is writable"));

    let is_replaced = |file: &PathBuf| !file.exists() || (file.ends_with("identity") && file_bytes(file) > 0);
    until("the truncated files are replaced", async || truncated.iter().all(is_replaced).then_some(())).await;
    assert_restart_loses_nothing(cluster, history).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_follower_that_needs_truncated_segments_gets_a_snapshot() {
    let (mut cluster, workload) = start_without_purges().await;
    let behind = 3;
    let ahead = [1, 2];
    cluster.node_mut(behind).kill();
    workload.until_progress(2_000, "that one node misses").await;
    let history = workload.stop().await;

    // The restart empties the caches. The follower waits paused, so that it needs the entries before they are purged.
    cluster.kill_all();
    cluster.node_mut(behind).start();
    cluster.status(behind).await;
    cluster.node(behind).signal(Signal::Pause);
    for id in ahead {
        cluster.node_mut(id).start();
    }
    let workload = Workload::continue_at(&cluster, &ahead, Payments::default(), history);
    workload.until_progress(200, "after the restart").await;
    let history = workload.stop().await;

    let truncated = Vec::from_iter(ahead.into_iter().flat_map(|id| segments(&cluster, id)));
    truncated.iter().for_each(|file| fs::write(file, "").expect("the file is writable"));
    cluster.node(behind).signal(Signal::Resume);
    until("the truncated segments are purged", async || truncated.iter().all(|file| !file.exists()).then_some(()))
        .await;
    cluster.until_serving().await;
    for id in cluster.ids() {
        assert!(cluster.node_mut(id).runs(), "node {id} has exited");
    }
    assert_restart_loses_nothing(cluster, history).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn deleted_segments_that_are_unreadable_on_all_nodes_are_purged() {
    let (cluster, workload) = start_without_purges().await;
    let mut faults = Vec::new();
    for id in cluster.ids() {
        let oldest = segments(&cluster, id).remove(0);
        let deleted = PathBuf::from(format!("{} (deleted)", oldest.display()));
        faults.push(inject(cluster.node(id), "pread64", "error=EIO", &[oldest.clone(), deleted]).await);
        fs::remove_file(oldest).expect("the segment exists");
    }
    for id in cluster.ids() {
        until(format!("node {id} has purged its log"), async || {
            (cluster.status(id).await.purged_index > 0).then_some(())
        })
        .await;
    }
    workload.until_progress(200, "after the purge").await;
    drop(faults);
    assert_restart_loses_nothing(cluster, workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; runs in the suite `disks`"]
async fn a_node_refuses_to_start_with_the_files_of_another_node() {
    let (mut cluster, workload) = start_without_purges().await;
    workload.stop().await;
    cluster.kill_all();
    let [own, other] = [2, 3].map(|id| cluster.node(id).data.join("group-0"));
    fs::remove_dir_all(&own).expect("the directory exists");
    fs::rename(other, own).expect("the directory exists");

    cluster.node_mut(2).start();
    let ended = cluster.node_ended(2, "it has another node's log").await;
    ended.assert_gave_up_saying(&["belongs to another node", "jangbu node replace"]);
}

/// Starts a cluster under load whose logs have several segments, and whose scrubbers run often.
async fn start_without_purges() -> (Cluster, Workload) {
    let mut cluster = Cluster::not_started(Settings { sizes: Sizes::Shipped, ..Settings::default() });
    for id in cluster.ids() {
        cluster.node(id).adjust("[storage]\nlog_segment_bytes = 65536\nscrub_pause_ms = 500\n");
    }
    cluster.start_all();
    cluster.initialize().await;
    cluster.until_serving().await;
    let workload = Workload::start(&cluster).await;
    workload.until_progress(2_000, "before any file is lost").await;
    (cluster, workload)
}

fn segments(cluster: &Cluster, id: u64) -> Vec<PathBuf> {
    damage::files_ending(&cluster.node(id).data, ".segment")
}

/// Returns RocksDB's manifests in a node's state and snapshots.
fn manifests(cluster: &Cluster, id: u64) -> Vec<PathBuf> {
    let mut files = damage::files_under(&cluster.node(id).data);
    files.retain(|file| file.file_name().is_some_and(|name| name.to_string_lossy().starts_with("MANIFEST-")));
    files
}

/// Deletes the files with this ending below a directory of each node, and returns their paths.
fn delete_on_all_nodes(cluster: &Cluster, directory: &str, ending: &str) -> Vec<PathBuf> {
    let files_of = |id| damage::files_ending(&cluster.node(id).data.join(directory), ending);
    let mut files = Vec::from_iter(cluster.ids().into_iter().flat_map(files_of));
    files.retain(|file| fs::remove_file(file).is_ok());
    files
}

/// Empties a node's data directory. The files are moved out first, because the node may still be creating new ones.
fn empty_directory(cluster: &Cluster, id: u64) {
    let data = &cluster.node(id).data;
    let trash = data.with_extension("trash");
    fs::rename(data, &trash).expect("the directory exists");
    fs::create_dir(data).expect("the parent is writable");
    fs::remove_dir_all(trash).expect("the directory is writable");
}

async fn until_they_exist(files: &[PathBuf]) {
    until("the deleted files are back", async || files.iter().all(|file| file.exists()).then_some(())).await;
}

/// Waits until each node has a replacement for its state, or has installed one.
async fn until_replacements_are_ready(cluster: &Cluster) {
    for id in cluster.ids() {
        until(format!("node {id} has a replacement for its state"), async || {
            let is_ready = cluster.node(id).data.join("group-0/replacement").exists();
            (is_ready || cluster.status(id).await.recent_repairs_count > 0).then_some(())
        })
        .await;
    }
}

async fn assert_health_says(cluster: &Cluster, warning: &str) {
    until(format!("a node warns: {warning}"), async || {
        let mut warnings = Vec::new();
        for id in cluster.ids() {
            warnings.extend(cluster.status(id).await.warnings);
        }
        warnings.iter().any(|text| text.contains(warning)).then_some(())
    })
    .await;
    let output = exits(UNHEALTHY, cluster, &["cluster", "health"]);
    let health = String::from_utf8_lossy(&output.stdout);
    assert!(health.contains(warning), "{health}");
}

/// Waits until all nodes have noticed that their files are missing, and asserts that a payment then fails on each.
async fn assert_nothing_is_acknowledged(cluster: &Cluster, history: &History) {
    for id in cluster.ids() {
        until(format!("node {id} has noticed the loss"), async || {
            let warnings = cluster.status(id).await.warnings;
            warnings.iter().any(|warning| warning.contains("its files are missing")).then_some(())
        })
        .await;
        assert!(cluster.status(id).await.is_disk_stalled, "other voters must not count on node {id}");
    }
    for id in cluster.ids() {
        let payments = [payment(1)];
        history.asked(&payments[0]);
        assert!(cluster.client(id).create_transfers(&payments, Duration::from_secs(2)).await.is_err());
    }
}

async fn assert_restart_loses_nothing(mut cluster: Cluster, history: History) {
    cluster.kill_all();
    cluster.start_all();
    check_history(&mut cluster, &history).await;
}
