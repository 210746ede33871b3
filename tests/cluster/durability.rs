//! Disk faults of one node: detected, reported by file, and contained.
//!
//! A node with a damaged log names the file and the offset, and refuses to start. The cluster continues without it,
//! until a new node replaces it. A node with a damaged state repairs itself.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use jangbu_proto::cluster::v1::TakeSnapshotRequest;
use jangbu_tests::{
    Cluster, Payments, Settings, Signal, Sizes, Workload, check_history,
    damage::{self, SmallDisk},
    payment, until,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_byte_in_the_log_is_named_and_the_node_is_replaced() {
    let (mut cluster, workload, harmed) = with_a_follower_killed().await;
    remove_snapshots(&cluster, harmed);
    let segment = log_segments(&cluster, harmed).remove(0);
    let offset = damage::first_log_record(&segment, damage::ENTRY_RECORD).expect("the segment has an entry");
    damage::flip(&segment, offset);

    cluster.node_mut(harmed).start();
    let ended = cluster.node_ended(harmed, "its log is damaged").await;
    ended.assert_gave_up_saying(&["damaged", &name(&segment), "at byte", "jangbu node replace"]);
    goes_on_and_is_replaced(cluster, workload, harmed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_byte_in_a_vote_is_named_and_the_node_never_votes_again() {
    let (mut cluster, workload, harmed) = with_a_follower_killed().await;
    remove_snapshots(&cluster, harmed);
    let (segment, offset) = log_segments(&cluster, harmed)
        .into_iter()
        .find_map(|segment| damage::first_log_record(&segment, damage::VOTE_RECORD).map(|offset| (segment, offset)))
        .expect("it has voted");
    const TERM: u64 = 48;
    damage::flip(&segment, offset + TERM);

    cluster.node_mut(harmed).start();
    let ended = cluster.node_ended(harmed, "its vote is damaged").await;
    ended.assert_gave_up_saying(&["damaged", &name(&segment), &format!("at byte {offset}")]);
    goes_on_and_is_replaced(cluster, workload, harmed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overwritten_last_block_of_the_log_loses_no_payment() {
    loses_no_payment_after(|segment| {
        // The block isn't aligned, so that it always includes a part of the last entry.
        const BLOCK_BYTES: usize = 4 << 10;
        let offset = damage::written_bytes(segment).saturating_sub(BLOCK_BYTES as u64);
        let file = OpenOptions::new().write(true).open(segment).expect("the segment exists");
        file.write_all_at(&[0xa5; BLOCK_BYTES], offset).expect("the segment is writable");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_newest_log_segment_loses_no_payment() {
    loses_no_payment_after(|segment| {
        let file = OpenOptions::new().write(true).open(segment).expect("the segment exists");
        file.set_len(damage::written_bytes(segment) / 2).expect("the segment is writable");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_newest_log_segment_loses_no_payment() {
    loses_no_payment_after(|segment| fs::remove_file(segment).expect("the segment exists")).await;
}

/// Makes payments that only nodes 1 and 2 store, stops both cleanly, and damages node 2's newest log segment. Node 2
/// must then refuse to start, because nodes 2 and 3 would elect a leader that is missing those payments.
async fn loses_no_payment_after(damage_segment: fn(&Path)) {
    // With the shipped sizes, no flush reveals the loss, and no segment is reused.
    let mut cluster = Cluster::not_started(Settings { sizes: Sizes::Shipped, ..Settings::default() });
    for id in cluster.ids() {
        cluster.node(id).adjust("[storage]\nlog_segment_bytes = 65536\n");
    }
    cluster.start_all();
    cluster.initialize().await;
    cluster.until_serving().await;
    stop_cleanly(&mut cluster, 3).await;

    let workload = Workload::start_at(&cluster, &[1, 2], Payments::default()).await;
    workload.until_progress(1_000, "without node 3").await;
    let history = workload.stop().await;
    // The follower stops first, so that no election follows the last payment.
    let leader = cluster.leader_among(&[1, 2]).await;
    for id in [cluster.other_than(&[leader, 3]), leader] {
        stop_cleanly(&mut cluster, id).await;
    }

    let segments = log_segments(&cluster, 2);
    assert!(segments.len() > 1, "the payments fill more than one segment");
    damage_segment(&segments[segments.len() - 1]);
    cluster.node_mut(3).start();
    cluster.node_mut(2).start();
    let ended = cluster.node_ended(2, "the end of its log is missing").await;
    ended.assert_gave_up_saying(&["damaged", "jangbu node replace"]);

    let _damaged = cluster.detach(2);
    cluster.node_mut(1).start();
    check_history(&mut cluster, &history).await;
}

async fn stop_cleanly(cluster: &mut Cluster, id: u64) {
    cluster.node(id).signal(Signal::Terminate);
    cluster.node_ended(id, "it received SIGTERM").await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_state_is_reported_and_repaired_under_the_same_node_id() {
    let (mut cluster, workload, harmed) = with_a_follower_killed().await;
    // On a busy machine its first flush may not have ended, and its tables belong to no state.
    cluster.node_mut(harmed).start();
    cluster.until_serving().await;
    until("it has flushed", async || {
        cluster.client(harmed).operator().take_snapshot(TakeSnapshotRequest {}).await.ok()
    })
    .await;
    cluster.node_mut(harmed).kill();
    flip_each_table(&cluster, harmed);

    cluster.node_mut(harmed).start();
    until("it has repaired its state", async || {
        let status = cluster.client(harmed).status().await.ok()?;
        (status.recent_repairs_count == 1 && status.state_damage.is_empty()).then_some(())
    })
    .await;
    let output = cluster.node(harmed).output();
    for expected in ["Corruption", "group-0/state-", "was repaired"] {
        assert!(output.contains(expected), "the node's log doesn't contain `{expected}`:\n{output}");
    }
    workload.until_progress(200, "with the repaired node").await;
    check_history(&mut cluster, &workload.stop().await).await;
    cluster.client(harmed).verify(true).await.expect("no damage is left");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_byte_in_a_snapshot_is_noticed_before_it_is_installed_and_a_later_one_is() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let away = cluster.other_than(&[leader]);
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != away).collect();
    let workload = Workload::start_at(&cluster, &others, heavy()).await;
    workload.until_progress(1_000, "before anything happens").await;
    cluster.node_mut(away).kill();

    let leader = cluster.leader_among(&others).await;
    let missed_index = cluster.status(leader).await.last_log_index + 1;
    for id in &others {
        until(format!("node {id} has purged entries that node {away} needs"), async || {
            (cluster.status(*id).await.purged_index > missed_index).then_some(())
        })
        .await;
    }
    workload.until_progress(1_000, "so that both nodes have synced their purges").await;
    let history = workload.stop().await;

    // A running node may replace its snapshot at any time, and either node may lead next. So both are stopped, and
    // both get the damage.
    for id in &others {
        cluster.node_mut(*id).kill();
        flip_each_snapshot(&cluster, *id);
    }
    for id in &others {
        start_without_scheduled_snapshots(&mut cluster, *id);
    }

    // The damaged snapshots end before this payment, and any later snapshot contains it.
    let payments = [payment(1)];
    history.asked(&payments[0]);
    let reply = until("a payment is acknowledged", async || {
        let leader = cluster.leader_among(&others).await;
        cluster.client(leader).create_transfers(&payments, Duration::from_secs(5)).await.ok()
    })
    .await;
    let payment_index = reply.applied_at.expect("a reply names its entry").log_index;

    start_without_scheduled_snapshots(&mut cluster, away);
    until("the receiver says that the snapshot is damaged", async || {
        cluster.node(away).output().contains("checksum").then_some(())
    })
    .await;

    // The refusal makes the leader take another snapshot.
    let installed_index = until("the receiver has installed a snapshot", async || {
        let snapshot_index = cluster.status(away).await.snapshot_index;
        (snapshot_index > missed_index).then_some(snapshot_index)
    })
    .await;
    assert!(installed_index >= payment_index, "the damaged snapshot at {installed_index} was installed");
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_stops_the_node_with_a_clear_error_until_space_is_freed() {
    let mut cluster = Cluster::not_started(Default::default());
    let small = 3;
    let Some(disk) = SmallDisk::mount(&cluster.node(small).data, 24) else {
        eprintln!("SKIPPED: only root may mount a small disk. A full disk was NOT tested.");
        return;
    };
    // The log must fill the disk. If the node fell behind a purge, it would refuse the snapshot and keep running.
    let keep_log = [("JANGBU__STORAGE__ABSENT_VOTER_LOG_BYTES", (64_u64 << 20).to_string())];
    for id in cluster.ids() {
        cluster.node_mut(id).start_in(&keep_log, None);
    }
    cluster.initialize().await;
    cluster.until_serving().await;
    let full_speed = Payments { callers_count: 2, batch_count: 2_000, ..Payments::default() };
    let workload = Workload::start_at(&cluster, &[1, 2], full_speed).await;
    let ended = cluster.node_ended(small, "its disk is full").await;
    ended.assert_gave_up_saying(&["No space left"]);
    workload.until_progress(1_000, "without the node whose disk is full").await;
    let history = workload.stop().await;

    disk.resize(1_024);
    cluster.node_mut(small).start();
    check_history(&mut cluster, &history).await;
}

/// Damages RocksDB's manifest in each complete snapshot of a stopped node. The manifest is a copy, whereas a snapshot's
/// tables are shared with the state.
fn flip_each_snapshot(cluster: &Cluster, id: u64) {
    let snapshots = cluster.node(id).data.join("group-0/snapshots");
    let mut manifests = damage::files_under(&snapshots);
    manifests.retain(|file| name(file).starts_with("MANIFEST"));
    manifests.retain(|file| file.parent().is_some_and(|directory| name(directory).starts_with("snap-")));
    assert!(!manifests.is_empty(), "a snapshot holds RocksDB's manifest");
    for manifest in &manifests {
        damage::flip(manifest, damage::written_bytes(manifest) / 2);
    }
}

/// Starts a node whose log never grows enough during a test to cause a snapshot.
fn start_without_scheduled_snapshots(cluster: &mut Cluster, id: u64) {
    const GIBIBYTE: u64 = 1 << 30;
    let environment = [("JANGBU__STORAGE__SNAPSHOT_AFTER_LOG_BYTES", GIBIBYTE.to_string())];
    cluster.node_mut(id).start_in(&environment, None);
}

/// A cluster under load in which a follower was killed after its state was flushed.
async fn with_a_follower_killed() -> (Cluster, Workload, u64) {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let harmed = cluster.other_than(&[leader]);
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != harmed).collect();
    let workload =
        Workload::start_at(&cluster, &others, Payments { callers_count: 2, batch_count: 100, ..Payments::default() })
            .await;
    workload.until_progress(3_000, "so that something lies on the disks").await;
    cluster.node_mut(harmed).kill();
    (cluster, workload, harmed)
}

/// Makes a stopped node need all its log, because it tolerates damage to a segment that a snapshot covers.
fn remove_snapshots(cluster: &Cluster, id: u64) {
    fs::remove_dir_all(cluster.node(id).data.join("group-0/snapshots")).expect("the directory exists");
}

fn flip_each_table(cluster: &Cluster, id: u64) {
    let state = cluster.node(id).data.join("group-0").join(state_in_use(cluster, id));
    let mut tables = damage::files_ending(&state, ".sst");
    // The kill may have come while a table was begun: that one is empty and belongs to no version.
    tables.retain(|table| damage::written_bytes(table) > 0);
    assert!(!tables.is_empty(), "the state was flushed");
    tables.iter().for_each(|table| damage::flip(table, damage::written_bytes(table) / 2));
}

/// Checks that the others serve, that a fresh node can replace the damaged one, and that nothing is lost.
async fn goes_on_and_is_replaced(mut cluster: Cluster, workload: Workload, harmed: u64) {
    workload.until_progress(200, "without the harmed node").await;
    cluster.new_node(4).start();
    cluster.add_member(4).await;
    cluster.remove_member(harmed).await;
    let _harmed = cluster.detach(harmed);
    workload.until_progress(200, "with the fresh node").await;
    check_history(&mut cluster, &workload.stop().await).await;
}

/// Enough in a few seconds for several snapshots of the smallest size.
pub(crate) fn heavy() -> Payments {
    Payments { callers_count: 2, batch_count: 100, ..Payments::default() }
}

/// The directory that `CURRENT` names.
fn state_in_use(cluster: &Cluster, id: u64) -> String {
    let current = fs::read_to_string(cluster.node(id).data.join("group-0/CURRENT")).expect("it has a state");
    current.split_whitespace().next().expect("it names a state").to_owned()
}

fn log_segments(cluster: &Cluster, id: u64) -> Vec<PathBuf> {
    damage::files_ending(&cluster.node(id).data.join("group-0/log"), ".segment")
}

fn name(path: &Path) -> String {
    path.file_name().expect("a file has a name").to_string_lossy().into_owned()
}
