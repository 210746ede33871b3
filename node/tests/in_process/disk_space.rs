//! Tests a node whose disk is filling up. The node must:
//! * reserve space for open pending transfers;
//! * purge the log before the disk is full, even if it was retaining entries for a backup or an offline voter;
//! * refuse a snapshot that doesn't fit.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures_util::future::join_all;
use jangbu_node::{
    Environment, NodeConfig,
    group::disk_space::{DiskSpace, Reservation},
    service::LedgerService,
};
use jangbu_proto::{
    cluster::v1::{
        EntryId, ReadLogReply, ReadLogRequest, ReadSnapshotRequest, SnapshotMessage, SnapshotOffer,
        TakeSnapshotRequest, Vote, peer_client::PeerClient, snapshot_message::Message,
    },
    jangbu::v1::Transfer,
    reason::{GONE_BY, LOW_DISK_SPACE},
};
use jangbu_raft_store::{
    manifest::{FILE_NAME, Manifest},
    vfs::{OpenMode, Space, StdVfs, Vfs, VfsFile},
};
use serde_json::json;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use crate::{
    harness::{Cluster, PATIENCE, channel, no_log_retention, payment, reason, slow_elections, until},
    quotas::{Outcome, hold, post},
    service::{call, group_with, open_accounts},
    transactions::{legs_of_one, linked, step},
};

const MARGIN_BYTES: u64 = 1 << 20;

/// What a node reserves for each open hold.
const HOLD_BYTES: u64 = 1 << 10;

/// The real file system, with as much free space as the test says.
struct Disk {
    free_bytes: AtomicU64,
}

impl Disk {
    fn with_room(room_bytes: u64) -> Arc<Disk> {
        Arc::new(Disk { free_bytes: AtomicU64::new(MARGIN_BYTES + room_bytes) })
    }

    /// Sets the free space above the margin.
    fn set_room(&self, room_bytes: u64) {
        self.free_bytes.store(MARGIN_BYTES + room_bytes, Ordering::Relaxed);
    }
}

impl Vfs for Disk {
    fn space(&self, _path: &Path) -> Option<Space> {
        Some(Space { free_bytes: self.free_bytes.load(Ordering::Relaxed), size_bytes: 1 << 40 })
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn VfsFile>> {
        StdVfs.open(path, mode)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        StdVfs.list(dir)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        StdVfs.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        StdVfs.rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        StdVfs.hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        StdVfs.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        StdVfs.remove_dir_all(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        StdVfs.sync_dir(dir)
    }

    fn exists(&self, path: &Path) -> bool {
        StdVfs.exists(path)
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        StdVfs.len(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        StdVfs.lock(path)
    }
}

fn frequent_reports(config: &mut NodeConfig) {
    slow_elections(config);
    config.storage.disk_free_bytes_min = Some(MARGIN_BYTES);
    config.storage.digest_interval_ms = 100;
}

fn no_log_behind_snapshots(config: &mut NodeConfig) {
    frequent_reports(config);
    config.storage.log_retention_entries = 0;
}

fn frequent_snapshots(config: &mut NodeConfig) {
    no_log_behind_snapshots(config);
    config.storage.snapshot_after_log_bytes = 64 << 10;
}

/// Starts one node on this disk, with accounts 1 and 2.
async fn node_on(disk: &Arc<Disk>, adjust: fn(&mut NodeConfig)) -> Cluster {
    nodes_on(1, disk, adjust).await
}

/// Starts a cluster whose nodes all have this disk's free space, with accounts 1 and 2.
async fn nodes_on(count: u64, disk: &Arc<Disk>, adjust: fn(&mut NodeConfig)) -> Cluster {
    let disk = disk.clone();
    let world = move |_id: u64| {
        let mut environment = Environment::production();
        environment.store.log_vfs = disk.clone();
        environment
    };
    let cluster = Cluster::in_environments(count, adjust, world).await;
    cluster.open_accounts().await;
    cluster
}

fn hold_without_timeout(id: u128) -> Transfer {
    Transfer { timeout: 0, ..hold(id) }
}

fn is_refused_for_disk_space(outcome: &Outcome) -> bool {
    *outcome == Err(LOW_DISK_SPACE.to_owned())
}

/// Appends about 1 MB to the log. The rules refuse the transfers, so the state doesn't grow.
async fn append_megabyte(cluster: &Cluster) {
    let refused = vec![Transfer { code: 0, ..payment(99, 1) }; 8_000];
    cluster.transfers(1, &refused).await.expect("the request is admitted");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_disk_is_low_when_its_free_space_is_needed_for_open_holds() {
    let disk = Disk::with_room(100 * HOLD_BYTES);
    let cluster = node_on(&disk, frequent_reports).await;
    assert_eq!(cluster.transfers(1, &[hold(1), hold_without_timeout(2)]).await.unwrap(), ["created", "created"]);
    assert_eq!(cluster.metric(1, "jangbu_disk_reserved_bytes").await, 2 * HOLD_BYTES);
    // The rules refuse the probe if it is admitted, and it leaves no trace.
    let probe = [Transfer { code: 0, ..payment(99, 1) }];

    disk.set_room(2 * HOLD_BYTES - 1);
    until(async || cluster.transfers(1, &probe).await, is_refused_for_disk_space).await;

    assert_eq!(cluster.transfers(1, &[post(3, 2)]).await.unwrap(), ["created"]);
    until(async || cluster.transfers(1, &probe).await, |outcome: &Outcome| outcome.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_low_disk_a_step_can_only_end_a_hold_or_be_repeated() {
    let disk = Disk::with_room(100 * HOLD_BYTES);
    let cluster = node_on(&disk, frequent_reports).await;
    let open = |id, kind| step(id, kind, legs_of_one(1));
    let void = |id| step(id, "void", json!({}));
    let booked = [open("a", "hold"), open("b", "hold"), open("paid", "pay"), void("early")];
    assert_eq!(cluster.steps(1, &booked).await.unwrap(), ["created"; 4]);
    assert_eq!(cluster.steps(1, &[open("c", "hold"), open("d", "hold")]).await.unwrap(), ["created"; 2]);

    disk.free_bytes.store(0, Ordering::Relaxed);
    let probe = [Transfer { code: 0, ..payment(99, 1) }];
    until(async || cluster.transfers(1, &probe).await, is_refused_for_disk_space).await;

    assert_eq!(cluster.steps(1, &booked).await.unwrap(), ["exists"; 4]);
    let refund = step("paid", "refund", json!({"refund_id": "r", "all": true}));
    for new in [open("new", "pay"), void("new"), void("paid"), refund, step("a", "capture", legs_of_one(1))] {
        assert!(is_refused_for_disk_space(&cluster.steps(1, &[new]).await));
    }
    assert!(is_refused_for_disk_space(&cluster.steps(1, &[linked(void("a")), void("b")]).await));
    let steps = [step("a", "capture", json!({"all": true})), open("new", "hold"), void("b")];
    assert_eq!(cluster.steps(1, &steps).await.unwrap(), ["created", "low_disk_space", "created"]);

    let bad_capture =
        |attempt: u32| step("c", "capture", json!({"attempt": attempt, "items": [{"name": "absent", "amount": "1"}]}));
    let split = json!({"account_id": "1", "code": 1, "amount": "1"});
    let with_split = step("d", "capture", json!({"items": [{"amount": "1", "splits": [split]}]}));
    let statuses = cluster.steps(1, &[bad_capture(1), bad_capture(2), with_split]).await.unwrap();
    assert_eq!(statuses[1..], ["low_disk_space"; 2], "the reserve covers neither a second refusal nor a split");
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_low_disk_the_splits_of_captures_share_half_of_the_margin() {
    let disk = Disk::with_room(100 * HOLD_BYTES);
    let cluster = node_on(&disk, frequent_reports).await;
    let holds = ["a", "b", "c"].map(|id| step(id, "hold", legs_of_one(2)));
    assert_eq!(cluster.steps(1, &holds).await.unwrap(), ["created"; 3]);
    cluster.operator(1).await.take_snapshot(TakeSnapshotRequest {}).await.expect("it flushes the holds");
    // A finished flush takes effect with the next entry.
    assert_eq!(cluster.steps(1, &holds).await.unwrap(), ["exists"; 3]);

    // Beside half of the margin and the reserve for six held legs, there is space for five splits.
    disk.free_bytes.store(MARGIN_BYTES / 2 + (6 + 5) * HOLD_BYTES, Ordering::Relaxed);
    let probe = [Transfer { code: 0, ..payment(99, 1) }];
    until(async || cluster.transfers(1, &probe).await, is_refused_for_disk_space).await;

    let split = json!({"account_id": "1", "code": 1, "amount": "1"});
    let body = json!({"items": [{"amount": "2", "splits": [split, split]}]});
    let captures = ["absent", "a", "b", "c"].map(|id| step(id, "capture", body.clone()));
    let statuses = cluster.steps(1, &captures).await.unwrap();
    assert_eq!(statuses, ["low_disk_space", "created", "created", "low_disk_space"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn splits_in_flight_count_against_the_space_of_other_captures() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut environment = Environment::production();
    environment.store.log_vfs = Arc::new(Disk { free_bytes: AtomicU64::new(MARGIN_BYTES / 2 + 5 * HOLD_BYTES) });
    let (process, group) = group_with(&directory, frequent_reports, environment).await;
    let space = DiskSpace::new(&process, group.state.clone(), Default::default());
    space.judge(&[[1].into()]);

    let in_flight = [2, 2, 2, 2].map(|splits_count| space.reserve_splits(splits_count));
    assert_eq!(in_flight.each_ref().map(Reservation::count), [2, 2, 1, 0]);
    drop(in_flight);
    assert_eq!(space.reserve_splits(9).count(), 5);
    process.background.stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_low_disk_does_not_offer_the_space_of_unflushed_events_again() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let disk = Disk::with_room(100 * HOLD_BYTES);
    let mut environment = Environment::production();
    environment.store.log_vfs = disk.clone();
    let (process, group) = group_with(&directory, frequent_reports, environment).await;
    let service = LedgerService::new(&process, &group);
    open_accounts(&service).await;
    service.create_steps(&call(), &[step("a", "hold", legs_of_one(2))]).await.unwrap();
    let space = DiskSpace::new(&process, group.state.clone(), Default::default());
    assert!(!space.report().is_low);

    disk.free_bytes.store(MARGIN_BYTES / 2 + 10 * HOLD_BYTES, Ordering::Relaxed);
    assert_eq!(space.report().events_max, Some(2 + 10));
    service.create_steps(&call(), &[step("a", "capture", json!({"all": true}))]).await.unwrap();
    assert_eq!(space.report().events_max, Some(2 + 10));

    group.snapshots.take(call().deadline).await.expect("it flushes");
    // A finished flush takes effect with the next entry.
    open_accounts(&service).await;
    assert_eq!(space.report().events_max, Some(4 + 10), "the free space now accounts for the capture");
    process.background.stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_between_two_reports_get_no_more_space_than_there_is() {
    let disk = Disk::with_room(10 * HOLD_BYTES);
    let cluster = node_on(&disk, frequent_reports).await;
    // The rules refuse these holds if they are admitted before the node has judged its disk.
    let too_many = vec![Transfer { code: 0, ..hold(99) }; 11];
    until(async || cluster.transfers(1, &too_many).await, is_refused_for_disk_space).await;

    let requests: Vec<[Transfer; 1]> = (1..=40).map(|id| [hold_without_timeout(id)]).collect();
    join_all(requests.iter().map(|request| cluster.transfers(1, request))).await;
    assert!(cluster.metric(1, "jangbu_pendings_open").await <= 10, "concurrent requests share the space");

    for request in &requests {
        let _created_or_refused = cluster.transfers(1, request).await;
    }
    assert_eq!(cluster.metric(1, "jangbu_pendings_open").await, 10);
    assert_eq!(cluster.transfers(1, &[hold(41)]).await.unwrap_err(), LOW_DISK_SPACE);
    assert_eq!(cluster.transfers(1, &[payment(42, 1)]).await.unwrap(), ["created"], "a payment needs no reserve");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_reads_a_snapshot_postpones_no_purge_on_a_filling_disk() {
    let disk = Disk::with_room(1 << 30);
    let cluster = node_on(&disk, frequent_snapshots).await;
    let mut operator = cluster.operator(1).await;
    let read_index = operator.take_snapshot(TakeSnapshotRequest {}).await.unwrap().into_inner().log_index;
    let _reading = operator.read_snapshot(tokio_stream::pending::<ReadSnapshotRequest>()).await.unwrap();
    append_megabyte(&cluster).await;

    disk.set_room(512 << 10);
    cluster.until(1, "the log is purged", |status| status.purged_index > read_index).await;
    assert_eq!(cluster.transfers(1, &[payment(1, 1)]).await.unwrap(), ["created"]);
}

/// Begins to follow the log without reading it, appends more than the stream buffers, and takes a snapshot.
/// Returns the stream, and the index of the snapshot.
async fn stalled_backup(cluster: &Cluster) -> (Streaming<ReadLogReply>, u64) {
    let status = cluster.status(1).await.expect("it answers");
    let after = Some(EntryId { term: status.term, node_id: 1, index: status.applied_index });
    let request = ReadLogRequest { after, follow: true, ..ReadLogRequest::default() };
    let mut operator = cluster.operator(1).await.max_decoding_message_size(16 << 20);
    let log = operator.read_log(request).await.unwrap().into_inner();
    for _ in 0..30 {
        append_megabyte(cluster).await;
    }
    // The connection of the stream may be stalled too.
    let taken = cluster.operator(1).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap().into_inner();
    cluster.until(1, "what the backup has got is purged", |status| status.purged_index > 0).await;
    (log, taken.log_index)
}

async fn read_to(log: &mut Streaming<ReadLogReply>, index: u64) -> Result<(), Status> {
    loop {
        let reply = timeout(PATIENCE, log.message()).await.expect("the node replies")?;
        let reply = reply.expect("the stream has no end");
        if reply.mark.is_some_and(|mark| mark.log_index >= index) {
            return Ok(());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_backup_gets_an_error_when_its_node_stops() {
    let disk = Disk::with_room(1 << 30);
    let mut cluster = node_on(&disk, no_log_behind_snapshots).await;
    let (mut log, _) = stalled_backup(&cluster).await;
    let read_late = async {
        // The delay is the fault: the node's queue of replies stays full while the node stops.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        read_to(&mut log, u64::MAX).await.expect_err("the stream ends with an error");
    };
    tokio::join!(cluster.stop(1), read_late);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_spares_the_entries_that_a_backup_has_not_read() {
    let disk = Disk::with_room(1 << 30);
    let cluster = node_on(&disk, no_log_behind_snapshots).await;
    let (mut log, snapshot_index) = stalled_backup(&cluster).await;
    read_to(&mut log, snapshot_index).await.expect("the log has no gap");
    cluster.until(1, "the rest is purged", |status| status.purged_index >= snapshot_index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_a_stalled_backup_is_purged_before_the_disk_is_low_and_the_backup_learns_of_its_gap() {
    let disk = Disk::with_room(1 << 30);
    let cluster = node_on(&disk, |config| {
        no_log_behind_snapshots(config);
        config.storage.snapshot_after_log_bytes = 1 << 20;
    })
    .await;
    let (mut log, snapshot_index) = stalled_backup(&cluster).await;

    disk.set_room(2 << 20);
    cluster.until(1, "the log is purged", |status| status.purged_index >= snapshot_index).await;
    assert_eq!(cluster.transfers(1, &[payment(1, 1)]).await.unwrap(), ["created"]);
    let gap = read_to(&mut log, snapshot_index).await.unwrap_err();
    assert_eq!(reason(&gap), GONE_BY);
}

fn log_only_for_absent_voters(config: &mut NodeConfig) {
    config.storage.disk_free_bytes_min = Some(MARGIN_BYTES);
    config.storage.digest_interval_ms = 100;
    config.storage.log_retention_entries = 0;
}

/// Kills a node, books 10 payments, and takes a snapshot on the two other nodes. Returns each of those nodes with the
/// index of its snapshot.
async fn snapshots_without(cluster: &mut Cluster, away: u64) -> Vec<(u64, u64)> {
    cluster.kill(away).await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != away).collect();
    for id in 1..=10 {
        cluster.pay(others[0], id, 1).await;
    }
    let mut snapshots = Vec::new();
    for id in others {
        cluster.until(id, "it has the payments", |status| status.events_count == 10).await;
        let taken = cluster.operator(id).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap().into_inner();
        snapshots.push((id, taken.log_index));
    }
    snapshots
}

async fn until_purged(cluster: &Cluster, snapshots: &[(u64, u64)]) {
    for (id, snapshot_index) in snapshots {
        cluster.until(*id, "its log is purged", |status| status.purged_index >= *snapshot_index).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_catches_up_from_the_log_although_the_other_voters_have_restarted() {
    let mut cluster = nodes_on(3, &Disk::with_room(1 << 30), log_only_for_absent_voters).await;
    let away = cluster.leader(1).await;
    let snapshots = snapshots_without(&mut cluster, away).await;
    for (id, _) in &snapshots {
        cluster.kill(*id).await;
        cluster.start(*id).await;
    }
    // A new snapshot makes each restarted node decide what to purge.
    cluster.pay(snapshots[0].0, 11, 1).await;
    for (id, _) in &snapshots {
        cluster.until(*id, "it has the payment", |status| status.events_count == 11).await;
        cluster.operator(*id).await.take_snapshot(TakeSnapshotRequest {}).await.unwrap();
    }

    cluster.start(away).await;
    cluster.until(away, "it has caught up", |status| status.events_count == 11).await;
    until_purged(&cluster, &snapshots).await;
    assert_eq!(cluster.status(away).await.expect("it responds").snapshot_index, 0, "it has installed no snapshot");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_for_an_absent_voter_is_purged_beyond_its_limit() {
    let mut cluster = nodes_on(3, &Disk::with_room(1 << 30), |config| {
        log_only_for_absent_voters(config);
        config.storage.absent_voter_log_bytes = 512;
    })
    .await;
    let away = cluster.a_follower().await;
    let snapshots = snapshots_without(&mut cluster, away).await;
    until_purged(&cluster, &snapshots).await;
}

/// Returns the directories in a node's `snapshots` or `incoming` directory.
fn snapshot_directories(cluster: &Cluster, id: u64, parent: &str) -> Vec<PathBuf> {
    StdVfs.list(&cluster.data_dir(id).join("group-0").join(parent)).expect("the directory exists")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_does_not_fit_is_refused_and_frees_the_log_of_an_absent_voter() {
    let room_bytes = 1 << 30;
    let mut cluster = nodes_on(3, &Disk::with_room(room_bytes), log_only_for_absent_voters).await;
    let away = cluster.a_follower().await;
    let snapshots = snapshots_without(&mut cluster, away).await;
    let (receiver, snapshot_index) = snapshots[0];
    let (sender, _) = snapshots[1];

    let path = snapshot_directories(&cluster, receiver, "snapshots")[0].join(FILE_NAME);
    let mut manifest = Manifest::parse(&fs::read(path).unwrap()).unwrap();
    let snapshot_bytes: u64 = manifest.files.iter().map(|file| file.bytes).sum();
    assert_eq!(cluster.metric(receiver, "jangbu_snapshot_size_bytes").await, snapshot_bytes);
    assert_eq!(cluster.metric(receiver, "jangbu_snapshot_files").await, manifest.files.len() as u64);
    assert!(cluster.status(receiver).await.expect("it responds").purged_index < snapshot_index);

    // The offered snapshot is newer than the receiver's state, and 7 bytes too large.
    manifest.last_log_id.as_mut().expect("it has entries").index += 1_000;
    manifest.files[0].bytes += room_bytes - snapshot_bytes + 7;
    let envelope = Some(cluster.envelope(sender, receiver).await);
    let offer = SnapshotOffer { envelope, vote: Some(Vote::default()), manifest: manifest.encode() };
    let messages = tokio_stream::iter([SnapshotMessage { message: Some(Message::Offer(offer)) }]);
    let mut peer = PeerClient::new(channel(&cluster.nodes[&receiver].peer_address));
    let mut replies = peer.install_snapshot(messages).await.unwrap().into_inner();

    let refusal = replies.message().await.unwrap_err();
    assert_eq!(reason(&refusal), LOW_DISK_SPACE);
    assert!(refusal.message().contains("add at least 7 bytes"), "{refusal:?}");
    until_purged(&cluster, &[(receiver, snapshot_index)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_snapshot_is_installed_once_its_receiver_has_space() {
    let disk = Disk::with_room(4 << 30);
    let mut cluster = nodes_on(3, &disk, no_log_retention).await;
    let away = cluster.a_follower().await;
    let snapshots = snapshots_without(&mut cluster, away).await;
    until_purged(&cluster, &snapshots).await;
    let leader = cluster.leader(snapshots[0].0).await;
    let offered = snapshot_directories(&cluster, leader, "snapshots");

    disk.set_room(0);
    cluster.start(away).await;
    until(async || snapshot_directories(&cluster, away, "incoming").len(), |count: &usize| *count > 0).await;
    assert_eq!(cluster.status(away).await.expect("it responds").snapshot_index, 0);

    disk.set_room(4 << 30);
    cluster.until(away, "it has installed the snapshot", |status| status.events_count == 10).await;
    assert_eq!(snapshot_directories(&cluster, leader, "snapshots"), offered, "the sender has taken no other snapshot");
}
