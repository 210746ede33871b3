//! Disk faults of one node: detected, reported by file, and contained.
//!
//! A replica that can't trust its disk says which file and where, stops, and never votes or answers with it. The
//! cluster goes on without it, and a fresh node takes its place.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use jangbu_proto::cluster::v1::TakeSnapshotRequest;
use jangbu_tests::{
    Cluster, Ended, Payments, Workload, check_history,
    damage::{self, SmallDisk},
    payment, until,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_byte_in_the_log_is_named_and_the_node_is_replaced() {
    let (mut cluster, workload, harmed) = with_a_follower_killed().await;
    let segment = log_segments(&cluster, harmed).remove(0);
    damage::flip(&segment, damage::written_bytes(&segment) / 2);

    cluster.node_mut(harmed).start();
    let ended = cluster.node_ended(harmed, "its log is damaged").await;
    ended.assert_gave_up_saying(&["damaged", &name(&segment), "at byte", "jangbu node replace"]);
    goes_on_and_is_replaced(cluster, workload, harmed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_byte_in_a_vote_is_named_and_the_node_never_votes_again() {
    let (mut cluster, workload, harmed) = with_a_follower_killed().await;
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
async fn corrupted_state_is_reported_and_never_served() {
    let (mut cluster, workload, harmed) = with_a_follower_killed().await;
    // On a busy machine its first flush may not have ended, and its tables belong to no state.
    cluster.node_mut(harmed).start();
    cluster.until_serving().await;
    until("it has flushed", async || {
        cluster.client(harmed).operator().take_snapshot(TakeSnapshotRequest {}).await.ok()
    })
    .await;
    cluster.node_mut(harmed).kill();
    let mut ended = None;
    for _attempt in 0..5 {
        flip_each_table(&cluster, harmed);
        cluster.node_mut(harmed).start();
        ended = ended_when_recounted(&mut cluster, harmed).await;
        if ended.is_some() {
            break;
        }
        cluster.node_mut(harmed).kill();
    }
    let ended = ended.expect("one of five attempts meets damage that no snapshot has healed");
    // RocksDB names the table, or its own manifest where it can't read what a table says of itself.
    ended.assert_gave_up_saying(&["Corruption", "group-0/state-", "jangbu node replace"]);
    goes_on_and_is_replaced(cluster, workload, harmed).await;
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

fn flip_each_table(cluster: &Cluster, id: u64) {
    let state = cluster.node(id).data.join("group-0").join(state_in_use(cluster, id));
    let mut tables = damage::files_ending(&state, ".sst");
    // The kill may have come while a table was begun: that one is empty and belongs to no version.
    tables.retain(|table| damage::written_bytes(table) > 0);
    assert!(!tables.is_empty(), "the state was flushed");
    tables.iter().for_each(|table| damage::flip(table, damage::written_bytes(table) / 2));
}

/// A damaged file is detected when it is opened or read: at the latest when everything is read. `None`: on a busy
/// machine the log that the node lacked was purged, and a snapshot has replaced the damaged state.
async fn ended_when_recounted(cluster: &mut Cluster, id: u64) -> Option<Ended> {
    let client = cluster.client(id).clone();
    let recounts = tokio::spawn(async move {
        loop {
            // A recount reads no indexes, and on a busy machine the only damaged block may be in one.
            let _ = client.verify(true).await;
            tokio::task::yield_now().await;
        }
    });
    let was_replaced = until("the damage is noticed, or the state is replaced", async || {
        let words = cluster.node(id).output();
        let is_noticed = words.contains("Corruption").then_some(false);
        is_noticed.or(words.contains("installed a snapshot").then_some(true))
    })
    .await;
    let ended = if was_replaced { None } else { Some(cluster.node_ended(id, "its state is damaged").await) };
    recounts.abort();
    ended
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
    let current = std::fs::read_to_string(cluster.node(id).data.join("group-0/CURRENT")).expect("it has a state");
    current.split_whitespace().next().expect("it names a state").to_owned()
}

fn log_segments(cluster: &Cluster, id: u64) -> Vec<PathBuf> {
    damage::files_ending(&cluster.node(id).data.join("group-0/log"), ".log")
}

fn name(path: &Path) -> String {
    path.file_name().expect("a file has a name").to_string_lossy().into_owned()
}
