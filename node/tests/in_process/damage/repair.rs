//! Tests the repair of a damaged state or log entry while the cluster keeps accepting payments.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use jangbu_node::{NodeConfig, NodeError};
use jangbu_proto::cluster::v1::{
    AddMemberRequest, ConditionRequest, DigestsRequest, Fitness, StatusReply, peer_client::PeerClient,
};
use jangbu_raft_store::manifest::{self, Manifest};
use tokio::time::{Instant, sleep, timeout};

use super::{
    file_name, files_under, marked_payment, never_scrub, pay_batch, read_everything, scrub_often, take_snapshot,
    until_applied,
};
use crate::harness::{Cluster, PATIENCE, POLL_INTERVAL, channel, local, no_log_retention, slow_elections, until};

/// The payments in each of the three tables of the journal that a test begins with. They take several blocks.
const TABLE_PAYMENTS_COUNT: u128 = 320;

/// A payment in the middle of each of those tables. Neither a start nor a new payment reads its block.
const OLD_PAYMENTS: [u128; 3] = [150, 470, 790];

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_the_scrubber_finds_on_the_leader_is_repaired_under_load() {
    let mut bank = Bank::with_history(3, with_scrubber).await;
    let leader = bank.cluster.leader(1).await;
    let follower = bank.cluster.a_follower().await;
    flip_bit_of_payment(&bank.state_dir(leader), OLD_PAYMENTS[0]);

    bank.pay_until(follower, leader, is_repaired).await;
    bank.assert_nothing_is_lost(&[1, 2, 3]).await;
    until(async || bank.cluster.metric(leader, "jangbu_state_repairs_recent").await, |count| *count == 1).await;
    assert_eq!(bank.cluster.metric(leader, "jangbu_state_damaged").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrubber_reports_its_progress_and_stays_within_its_rate() {
    const BYTES_PER_SECOND: u64 = 256 << 10;
    let mut bank = Bank::with_history(1, without_scrubber).await;
    bank.cluster.stop(1).await;
    bank.cluster.adjust = |config| {
        with_scrubber(config);
        config.storage.scrub_bytes_per_second = BYTES_PER_SECOND;
    };
    let began = Instant::now();
    bank.start(1).await;

    let passes_count = async || bank.cluster.metric(1, "jangbu_scrub_passes_total").await;
    until(passes_count, |count| *count > 0).await;
    let bytes = bank.cluster.metric(1, "jangbu_scrub_bytes_total").await as f64;
    assert!(bytes > bank.payments_count as f64 * 128.0, "{bytes} bytes can't include every payment");
    // The pause after the last step may not be over, but that step is at most one of two passes.
    let bytes_max = 2.0 * began.elapsed().as_secs_f64() * BYTES_PER_SECOND as f64;
    assert!(bytes <= bytes_max, "the scrubber has read {bytes} bytes in {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_repaired_while_another_voter_is_down() {
    let mut bank = Bank::with_history(3, with_scrubber).await;
    bank.cluster.stop(3).await;
    flip_bit_of_payment(&bank.state_dir(2), OLD_PAYMENTS[0]);

    // Each of these payments needs the damaged node's acknowledgement.
    bank.pay_until(1, 2, is_repaired).await;
    bank.assert_nothing_is_lost(&[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_node_reopens_its_store_only_when_the_other_voters_form_a_quorum() {
    let mut bank = Bank::with_history(3, |config| {
        with_scrubber(config);
        config.state_overrides.repair_wait_max = None;
    })
    .await;
    bank.cluster.stop(3).await;
    flip_bit_of_payment(&bank.state_dir(2), OLD_PAYMENTS[0]);

    let replacement = bank.cluster.data_dir(2).join("group-0/replacement");
    until(async || replacement.exists(), |exists| *exists).await;
    for _ in 0..50 {
        bank.pay(2).await;
    }
    let status = bank.cluster.status(2).await.expect("the node responds");
    assert!(status.ready && status.recent_repairs_count == 0, "{status:?}");

    bank.start(3).await;
    bank.pay_until(1, 2, is_repaired).await;
    bank.assert_nothing_is_lost(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mark_that_a_passing_read_error_has_left_on_all_nodes_is_cleared_without_a_repair() {
    let mut bank = Bank::with_history(3, without_scrubber).await;
    for id in 1..=3 {
        fs::write(bank.state_dir(id).join("DAMAGED"), "000012.sst is unreadable: Input/output error").unwrap();
    }
    bank.restart_all(without_scrubber).await;
    for id in 1..=3 {
        let is_intact = |status: &StatusReply| status.ready && status.state_damage.is_empty();
        let status = bank.cluster.until(id, "it is intact", is_intact).await;
        assert_eq!(status.recent_repairs_count, 0);
        assert!(!bank.state_dir(id).join("DAMAGED").exists());
    }
    bank.assert_nothing_is_lost(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_damaged_nodes_keep_paying_remember_the_damage_and_send_no_snapshot() {
    let mut bank = Bank::with_history(3, without_retention).await;
    for (id, payment) in (1..=3).zip(OLD_PAYMENTS) {
        bank.until_log_is_purged(id).await;
        flip_bit_of_payment(&bank.state_dir(id), payment);
    }
    bank.restart_all(with_scrubber).await;
    for id in 1..=3 {
        bank.pay_until(id, id, |status| !status.state_damage.is_empty()).await;
    }

    // Without the scrubber, nothing finds the damage again.
    bank.restart_all(without_scrubber).await;
    for id in 1..=3 {
        bank.pay(id).await;
        let status = bank.cluster.status(id).await.expect("the node responds");
        assert!(!status.state_damage.is_empty(), "node {id} has forgotten the damage");
        assert_eq!(status.recent_repairs_count, 0, "node {id} has installed a damaged snapshot");
    }

    // Any node without damage would be preferred as the leader.
    let request = ConditionRequest { envelope: Some(bank.cluster.envelope(2, 1).await), requires_quorum: false };
    let condition = PeerClient::new(channel(&bank.cluster.nodes[&1].peer_address)).condition(request).await.unwrap();
    assert!(condition.into_inner().fitness() >= Fitness::Damaged);

    // The log is purged, so a new learner needs a snapshot.
    bank.cluster.start(4).await;
    let request = AddMemberRequest { peer_addresses: vec![bank.cluster.nodes[&4].peer_address.clone()] };
    let mut operator = bank.cluster.operator(1).await;
    tokio::spawn(async move {
        while operator.add_member(request.clone()).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    });
    bank.pay_until(1, 4, |status| status.term > 0).await;
    for _ in 0..50 {
        bank.pay(1).await;
    }
    let received = files_under(&bank.cluster.data_dir(4).join("group-0/incoming"));
    assert!(received.is_empty(), "{received:?}");
    assert_eq!(bank.cluster.metric(4, "jangbu_snapshots_refused_total").await, 0);
    assert_eq!(bank.cluster.status(4).await.expect("the node responds").snapshot_index, 0);
    for id in 1..=3 {
        bank.assert_balance(id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_needs_a_damaged_value_to_apply_an_entry_repairs_itself_first() {
    let mut bank = Bank::with_history(3, without_scrubber).await;
    let payment = OLD_PAYMENTS[0];
    bank.cluster.stop(3).await;
    flip_bit_of_payment(&bank.state_dir(3), payment);
    bank.start(3).await;
    let status = bank.cluster.until(3, "it is ready", |status| status.ready).await;
    assert!(status.state_damage.is_empty() && status.recent_repairs_count == 0, "{status:?}");

    // To apply a retry, every node compares it with the stored transfer.
    pay_batch(&bank.cluster, 1, payment..=payment).await;
    bank.cluster.until(3, "it is repaired", is_repaired).await;
    bank.assert_nothing_is_lost(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_needs_a_damaged_value_keeps_retrying_while_no_voter_has_an_intact_state() {
    let mut bank = Bank::with_history(3, without_scrubber).await;
    bank.cluster.stop(3).await;
    let mut tables = files_under(&bank.state_dir(3));
    tables.retain(|file| file_name(file).ends_with(".sst"));
    let intact: Vec<Vec<u8>> = tables.iter().map(|table| fs::read(table).unwrap()).collect();
    for (id, payment) in (1..=3).zip(OLD_PAYMENTS) {
        flip_bit_of_payment(&bank.state_dir(id), payment);
    }
    bank.start(3).await;

    // Node 3 can't apply this retry. It asks each voter for a snapshot, and refuses both.
    pay_batch(&bank.cluster, 1, OLD_PAYMENTS[2]..=OLD_PAYMENTS[2]).await;
    for id in [1, 2] {
        bank.pay_until(id, id, |status| !status.state_damage.is_empty()).await;
    }

    // The disk returns the right data again.
    for (table, bytes) in tables.iter().zip(intact) {
        OpenOptions::new().write(true).open(table).unwrap().write_all_at(&bytes, 0).unwrap();
    }
    bank.cluster.until_ready(3).await;
    bank.assert_balance(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_cannot_be_opened_is_replaced_by_a_snapshot_that_is_ahead_of_the_log() {
    let mut bank = Bank::with_history(3, without_retention).await;
    bank.cluster.stop(3).await;
    for _ in 0..10 {
        bank.pay(1).await;
    }
    bank.take_snapshots(&[1, 2]).await;
    empty_all_tables(&bank.state_dir(3));

    bank.start(3).await;
    bank.cluster.until(3, "it is repaired", is_repaired).await;
    bank.assert_nothing_is_lost(&[1, 2, 3]).await;

    // The repaired node survives a restart, and counts toward a quorum.
    bank.cluster.stop(3).await;
    bank.start(3).await;
    bank.cluster.stop(1).await;
    bank.assert_nothing_is_lost(&[2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_whose_snapshot_is_refused_finds_its_own_damage_and_the_follower_catches_up() {
    let mut bank = Bank::with_history(3, without_retention).await;
    bank.cluster.stop(3).await;
    for _ in 0..10 {
        bank.pay(1).await;
    }
    let missed_index = bank.cluster.status(1).await.expect("the node responds").applied_index;
    bank.take_snapshots(&[1, 2]).await;
    for id in [1, 2] {
        bank.cluster.until(id, "its log is purged", |status| status.purged_index >= missed_index).await;
    }
    let sender = bank.cluster.leader(1).await;
    flip_bit_of_payment(&bank.state_dir(sender), OLD_PAYMENTS[0]);

    bank.start(3).await;
    bank.cluster.until(sender, "it is repaired", is_repaired).await;
    bank.cluster.until(3, "it has installed a snapshot", |status| status.snapshot_index >= missed_index).await;
    bank.assert_nothing_is_lost(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_a_damaged_rocksdb_manifest_starts_from_its_snapshot() {
    let damages: [fn(&Path); 2] = [|state| fs::remove_file(state.join("CURRENT")).unwrap(), truncate_manifest];
    for damage in damages {
        let mut bank = Bank::with_history(1, without_retention).await;
        bank.until_log_is_purged(1).await;
        // This payment is only in the log.
        bank.pay(1).await;
        bank.cluster.stop(1).await;
        damage(&bank.state_dir(1));

        bank.start(1).await;
        bank.cluster.until(1, "it is repaired", is_repaired).await;
        bank.assert_nothing_is_lost(&[1]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_without_an_intact_snapshot_refuses_to_start_and_keeps_its_files() {
    let mut bank = Bank::with_history(1, without_retention).await;
    bank.until_log_is_purged(1).await;
    bank.cluster.stop(1).await;
    flip_bit_of_payment(&bank.state_dir(1), OLD_PAYMENTS[0]);
    truncate_manifest(&bank.state_dir(1));
    let mut files = files_under(&bank.state_dir(1));
    files.extend(files_under(&bank.cluster.data_dir(1).join("group-0/snapshots")));

    for _ in 0..2 {
        let started = timeout(PATIENCE, bank.cluster.try_start(1)).await.expect("the node doesn't wait for a peer");
        started.expect_err("there is nothing to repair the state from");
    }
    files.retain(|file| !file.exists());
    assert!(files.is_empty(), "a refused start deleted {files:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_start_although_each_has_a_damaged_log_entry_that_its_snapshot_covers() {
    let mut bank = Bank::with_history(3, without_scrubber).await;
    for (id, payment) in (1..=3).zip(OLD_PAYMENTS) {
        bank.cluster.stop(id).await;
        flip_bit_of_payment(&bank.cluster.data_dir(id).join("group-0/log"), payment);
    }
    for id in 1..=3 {
        bank.start(id).await;
        let status = bank.cluster.until(id, "the damaged entry is purged", |status| status.purged_index > 0).await;
        assert_eq!(status.recent_repairs_count, 0);
    }
    bank.assert_nothing_is_lost(&[1, 2, 3]).await;

    bank.restart_all(without_scrubber).await;
    bank.assert_nothing_is_lost(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_after_two_recent_repairs_stops_the_node_unless_the_quorum_needs_it() {
    let mut bank = Bank::with_history(3, with_scrubber).await;
    bank.cluster.stop(3).await;
    for repairs_count in 1..=2 {
        flip_bit_of_payment(&bank.state_dir(3), OLD_PAYMENTS[0]);
        bank.start(3).await;
        let is_done = |status: &StatusReply| is_repaired(status) && status.recent_repairs_count == repairs_count;
        bank.cluster.until(3, "it is repaired", is_done).await;
        bank.cluster.stop(3).await;
    }

    flip_bit_of_payment(&bank.state_dir(3), OLD_PAYMENTS[0]);
    // A restart doesn't reset the count.
    for _ in 0..2 {
        let cause = bank.cluster.start_and_end(3).await;
        assert!(matches!(cause, NodeError::FailingDisk { .. }), "{cause}");
    }
    bank.assert_nothing_is_lost(&[1, 2]).await;

    bank.cluster.stop(2).await;
    bank.start(3).await;
    bank.cluster.until(3, "it is repaired", is_repaired).await;
    bank.assert_nothing_is_lost(&[1, 3]).await;
}

/// If the source has diverged, the copy's digests would otherwise help to outvote the voter that is down.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_only_earlier_digests_confirm_reports_none_until_the_third_voter_agrees() {
    let mut bank = Bank::with_history(3, without_scrubber).await;
    bank.cluster.stop(1).await;
    bank.pay(2).await;
    bank.take_snapshots(&[2]).await;
    bank.cluster.stop(3).await;
    // After its restart, the source shares only saved digests with node 1.
    bank.cluster.stop(2).await;
    bank.start(2).await;
    empty_all_tables(&bank.state_dir(1));
    bank.start(1).await;
    bank.cluster.until(1, "it is repaired", is_repaired).await;
    bank.assert_nothing_is_lost(&[1, 2]).await;

    bank.cluster.stop(1).await;
    bank.start(1).await;
    let request = DigestsRequest { envelope: Some(bank.cluster.envelope(2, 1).await), with_history: true };
    let copy = PeerClient::new(channel(&bank.cluster.nodes[&1].peer_address));
    let digests_count = async || copy.clone().digests(request.clone()).await.unwrap().into_inner().digests.len();
    assert_eq!(digests_count().await, 0);

    // Damage to the file that marks the copy doesn't confirm it.
    bank.cluster.stop(1).await;
    fs::write(bank.cluster.data_dir(1).join("group-0/unconfirmed"), "").unwrap();
    bank.start(1).await;
    until(async || copy.clone().digests(request.clone()).await.is_ok(), |responds| *responds).await;
    assert_eq!(digests_count().await, 0);

    bank.start(3).await;
    until(digests_count, |count| *count > 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_again_after_the_scrubber_has_found_a_bad_block_in_its_newest_segment() {
    let mut bank = Bank::with_history(1, with_scrubber).await;
    bank.pay(1).await;
    let log = files_under(&bank.cluster.data_dir(1).join("group-0/log"));
    let segment = log.into_iter().rfind(|path| !file_name(path).starts_with("spare-")).unwrap();
    OpenOptions::new().write(true).open(&segment).unwrap().write_all_at(&[0; 4 << 10], 0).unwrap();
    until(async || segment.exists(), |exists| !exists).await;

    bank.cluster.stop(1).await;
    bank.start(1).await;
    bank.assert_nothing_is_lost(&[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_entry_that_is_kept_for_an_absent_voter_does_not_stop_the_leader() {
    let mut bank = Bank::with_history(3, without_scrubber).await;
    bank.cluster.stop(3).await;
    bank.pay_many(1, TABLE_PAYMENTS_COUNT).await;
    bank.take_snapshots(&[1, 2]).await;
    for id in [1, 2] {
        // A restart empties the log's cache.
        bank.cluster.stop(id).await;
        bank.start(id).await;
        flip_bit_of_payment(&bank.cluster.data_dir(id).join("group-0/log"), bank.payments_count - 100);
    }

    bank.start(3).await;
    until_applied(&bank.cluster, 3, bank.payments_count).await;
    bank.assert_nothing_is_lost(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_keeps_its_checksum_across_a_repair() {
    let mut bank = Bank::with_history(1, without_scrubber).await;
    let snapshots = bank.cluster.data_dir(1).join("group-0/snapshots");
    let newest_manifest = || {
        let path = files_under(&snapshots).into_iter().rfind(|path| file_name(path) == manifest::FILE_NAME).unwrap();
        Manifest::parse(&fs::read(path).unwrap()).unwrap()
    };
    bank.cluster.stop(1).await;
    let before = newest_manifest();
    fs::remove_file(bank.state_dir(1).join("CURRENT")).unwrap();
    bank.start(1).await;
    bank.pay(1).await;

    flip_bit_of_payment(&bank.state_dir(1), OLD_PAYMENTS[0]);
    bank.take_snapshots(&[1]).await;
    for table in newest_manifest().files.iter().filter(|file| file.name.ends_with(".sst")) {
        assert!(before.file(&table.name).is_none_or(|earlier| earlier.xxh3_128 == table.xxh3_128), "{}", table.name);
    }
}

fn without_scrubber(config: &mut NodeConfig) {
    slow_elections(config);
    never_scrub(config);
    config.storage.digest_interval_ms = 100;
    config.storage.log_segment_bytes = Some(256 << 10);
    // The last leader to stop would otherwise wait for a successor.
    config.limits.drain_ms_max = 500;
}

fn with_scrubber(config: &mut NodeConfig) {
    without_scrubber(config);
    scrub_often(config);
}

/// Purges the whole log behind each snapshot, and runs no scrubber.
fn without_retention(config: &mut NodeConfig) {
    without_scrubber(config);
    no_log_retention(config);
}

fn is_repaired(status: &StatusReply) -> bool {
    status.recent_repairs_count > 0 && status.state_damage.is_empty() && status.ready
}

/// A cluster, and the payments that it has acknowledged.
struct Bank {
    cluster: Cluster,
    /// The acknowledged payments have the ids 1 to `payments_count`.
    payments_count: u128,
}

impl Bank {
    /// Starts a cluster in which each node has three tables of payments, and a snapshot that links to them.
    async fn with_history(nodes_count: u64, adjust: fn(&mut NodeConfig)) -> Self {
        let mut bank = Self { cluster: Cluster::adjusted(nodes_count, adjust).await, payments_count: 0 };
        bank.cluster.open_accounts().await;
        let ids: Vec<u64> = (1..=nodes_count).collect();
        for _ in OLD_PAYMENTS {
            bank.pay_many(1, TABLE_PAYMENTS_COUNT).await;
            bank.take_snapshots(&ids).await;
        }
        bank
    }

    /// Starts a node, with a deadline: a start waits indefinitely for a peer to repair its state from.
    async fn start(&mut self, id: u64) {
        timeout(PATIENCE, self.cluster.start(id)).await.expect("the start completes");
    }

    /// Stops all three nodes, and starts them with another configuration.
    async fn restart_all(&mut self, adjust: fn(&mut NodeConfig)) {
        for id in 1..=3 {
            self.cluster.stop(id).await;
        }
        self.cluster.adjust = adjust;
        for id in 1..=3 {
            self.start(id).await;
        }
    }

    async fn pay(&mut self, through: u64) {
        self.pay_many(through, 1).await;
    }

    async fn pay_many(&mut self, through: u64, count: u128) {
        pay_batch(&self.cluster, through, self.payments_count + 1..=self.payments_count + count).await;
        self.payments_count += count;
    }

    /// Keeps paying through one node until the status of node `watched` meets `condition`.
    async fn pay_until(&mut self, through: u64, watched: u64, condition: fn(&StatusReply) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.pay(through).await;
            let status = self.cluster.status(watched).await;
            if status.as_ref().is_some_and(condition) {
                return;
            }
            assert!(Instant::now() < deadline, "node {watched} didn't reach the expected status: {status:#?}");
            // This pace keeps the payments few enough for a single lookup.
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Takes a snapshot with all payments on each of these nodes.
    async fn take_snapshots(&self, ids: &[u64]) {
        for &id in ids {
            until_applied(&self.cluster, id, self.payments_count).await;
        }
        for &id in ids {
            take_snapshot(&self.cluster, id).await;
        }
    }

    async fn until_log_is_purged(&self, id: u64) {
        let is_purged = |status: &StatusReply| status.purged_index > 0 && status.purged_index >= status.snapshot_index;
        self.cluster.until(id, "its log is purged", is_purged).await;
    }

    /// Checks that each of these nodes accepts a payment, has every payment exactly once, and has no damage left.
    async fn assert_nothing_is_lost(&mut self, ids: &[u64]) {
        for &id in ids {
            self.pay(id).await;
            self.assert_balance(id).await;
            read_everything(&self.cluster, id, self.payments_count).await.expect("the state is intact");
        }
        self.cluster.until_equal().await;
    }

    async fn assert_balance(&self, id: u64) {
        until_applied(&self.cluster, id, self.payments_count).await;
        assert_eq!(self.cluster.paid(id, local()).await.expect("the node responds"), self.payments_count);
    }

    /// Returns the directory of the state that a node uses.
    fn state_dir(&self, id: u64) -> PathBuf {
        let group = self.cluster.data_dir(id).join("group-0");
        let pointer = fs::read_to_string(group.join("CURRENT")).unwrap();
        group.join(pointer.split_whitespace().next().expect("the pointer names a state"))
    }
}

/// Flips a bit of a payment's memo in each file under `directory` that holds it. Hard links see the change too.
fn flip_bit_of_payment(directory: &Path, id: u128) {
    let memo = marked_payment(id).memo.into_bytes();
    let mut is_found = false;
    for path in files_under(directory) {
        // A compaction may have removed the file.
        let Ok(bytes) = fs::read(&path) else { continue };
        let Some(offset) = bytes.windows(memo.len()).position(|window| window == memo) else { continue };
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(&[bytes[offset] ^ 1], offset as u64).unwrap();
        is_found = true;
    }
    assert!(is_found, "no file in {} holds payment {id}", directory.display());
}

/// Cuts RocksDB's manifest short, so that it describes the state of an earlier flush.
fn truncate_manifest(state_dir: &Path) {
    let name = fs::read_to_string(state_dir.join("CURRENT")).unwrap();
    let manifest = OpenOptions::new().write(true).open(state_dir.join(name.trim())).unwrap();
    manifest.set_len(manifest.metadata().unwrap().len() / 2).unwrap();
}

/// Makes a state unusable, and with it the node's own snapshot, which links to the same tables.
fn empty_all_tables(state_dir: &Path) {
    for file in files_under(state_dir) {
        if file_name(&file).ends_with(".sst") {
            fs::write(file, "").unwrap();
        }
    }
}
