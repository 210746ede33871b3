//! The voters remember each other's log positions, so a node on an old copy of its disk stops before it votes.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use jangbu_ledger::TransferId;
use jangbu_proto::cluster::v1::{DigestsRequest, peer_client::PeerClient};
use jangbu_tests::{Cluster, Settings, damage, open_accounts, until, until_ok};
use serde_json::Value;

use super::{copy_directory, copy_running_node, is_booked, pay_at, replace_voters, start_with_long_timeouts};
use crate::{peer_port::KeyHolder, recover::recover};

/// The only node that keeps the last payment.
const INTACT: u64 = 1;

/// The node whose directory is replaced by an earlier copy.
const RESTORED: u64 = 2;

/// The node that has seen the restored node's log grow, but is down during the last payment.
const WITNESS: u64 = 3;

/// How long a node with [`start_with_long_timeouts`] waits for a peer that doesn't respond.
const LONG_ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_follower_is_fenced_before_it_votes() {
    let output = Rollback::prepare(INTACT).await.assert_is_fenced_and_nothing_is_lost().await;
    assert!(!output.contains("serving"), "the node took part in Raft: {output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_leader_is_fenced_before_it_votes() {
    let output = Rollback::prepare(RESTORED).await.assert_is_fenced_and_nothing_is_lost().await;
    assert!(!output.contains("serving"), "the node took part in Raft: {output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_before_the_cluster_was_initialized_is_fenced_before_it_votes() {
    let mut cluster = Cluster::not_started(Settings::default());
    cluster.start_all();
    cluster.status(RESTORED).await;
    let disk_snapshot = take_disk_snapshot(&cluster);
    cluster.initialize().await;
    cluster.until_serving().await;
    open_accounts(&cluster, INTACT).await;

    let rollback = Rollback::to(disk_snapshot, cluster, Roles { intact: INTACT, witness: WITNESS, leader: INTACT });
    rollback.await.assert_is_fenced_and_nothing_is_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_before_both_other_voters_were_replaced_is_fenced_before_it_votes() {
    let mut cluster = Cluster::start().await;
    open_accounts(&cluster, RESTORED).await;
    let disk_snapshot = take_disk_snapshot(&cluster);
    replace_voters(&mut cluster, [1, 3]).await;

    let rollback = Rollback::to(disk_snapshot, cluster, Roles { intact: 4, witness: 5, leader: 4 });
    rollback.await.assert_is_fenced_and_nothing_is_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_damaged_file_and_a_recovery_of_a_short_log_stop_no_node() {
    let Rollback { mut cluster, disk_snapshot, .. } = Rollback::prepare(INTACT).await;
    let [restored, witness] = [RESTORED, WITNESS].map(|id| cluster.node(id).data.clone());
    let saved_witness = witness.with_extension("saved");
    copy_directory(&witness, &saved_witness);
    let positions = witness.join("log-positions");
    for is_missing in [true, false] {
        if is_missing {
            fs::remove_file(&positions).expect("the file exists");
        } else {
            // This damages only the checksum, so the positions would still be readable.
            damage::flip(&positions, fs::metadata(&positions).expect("the file exists").len() - 1);
        }
        for id in [WITNESS, RESTORED] {
            cluster.node_mut(id).start();
        }
        pay_at(&cluster, RESTORED).await;
        cluster.kill_all();
        copy_directory(&saved_witness, &witness);
        copy_directory(&disk_snapshot, &restored);
    }

    fs::remove_file(restored.join("group-0/ANCHOR")).expect("the anchor exists");
    recover(&[&restored.display().to_string(), "--no-backup", "--accept-short-log"]);
    cluster.node_mut(WITNESS).start();
    cluster.status(WITNESS).await;
    cluster.node_mut(RESTORED).start();
    until("the survivor is ready, although the witness has called it", async || {
        let status = cluster.status(RESTORED).await;
        (status.ready && status.calling_old_node_ids.contains(&WITNESS)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_caught_up_ignores_a_higher_position() {
    let cluster = Cluster::start().await;
    open_accounts(&cluster, 1).await;
    let mut voter = KeyHolder::of(&cluster, 1, 2).await;
    // A starting node always reports the same position.
    let first = reported_position(&voter).await;
    until("the node reports that its log grows", async || {
        pay_at(&cluster, 2).await;
        (reported_position(&voter).await > first).then_some(())
    })
    .await;

    voter.envelope.to_log_position = u64::MAX;
    reported_position(&voter).await;
    let transfer = pay_at(&cluster, 2).await;
    assert!(is_booked(&cluster, 2, transfer).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_start_together_do_not_wait_for_the_timeout() {
    let mut cluster = Cluster::start().await;
    // A busy machine can delay an attempt. If starting nodes didn't respond, every attempt would be too slow.
    until("all nodes start within their election timeout", async || {
        cluster.kill_all();
        let began = Instant::now();
        for id in cluster.ids() {
            start_with_long_timeouts(cluster.node_mut(id));
        }
        for id in cluster.ids() {
            cluster.status(id).await;
        }
        (began.elapsed() < LONG_ELECTION_TIMEOUT).then_some(())
    })
    .await;
}

/// A stopped cluster in which one of the two nodes that have acknowledged a payment was rolled back.
struct Rollback {
    cluster: Cluster,
    disk_snapshot: PathBuf,
    transfer: TransferId,
    roles: Roles,
}

/// The ids of the nodes that have the roles of [`INTACT`] and [`WITNESS`], and of the leader during the last payment.
struct Roles {
    intact: u64,
    witness: u64,
    leader: u64,
}

impl Rollback {
    async fn prepare(leader: u64) -> Rollback {
        let mut cluster = Cluster::start().await;
        open_accounts(&cluster, INTACT).await;
        cluster.until_serving().await;
        let disk_snapshot = take_disk_snapshot(&cluster);
        Rollback::to(disk_snapshot, cluster, Roles { intact: INTACT, witness: WITNESS, leader }).await
    }

    /// Makes payments, stops the cluster, and replaces the restored node's directory with `disk_snapshot`.
    async fn to(disk_snapshot: PathBuf, mut cluster: Cluster, roles: Roles) -> Rollback {
        // The copy may have bytes that weren't synced yet, so the stored position must rise several times.
        for _ in 0..3 {
            let before = remembered_position(&cluster, roles.witness);
            until("the witness stores a higher position", async || {
                pay_at(&cluster, roles.intact).await;
                (remembered_position(&cluster, roles.witness) > before).then_some(())
            })
            .await;
        }
        cluster.move_leader(roles.leader).await;
        cluster.node_mut(roles.witness).kill();
        let transfer = pay_at(&cluster, roles.intact).await;
        cluster.kill_all();
        copy_directory(&disk_snapshot, &cluster.node(RESTORED).data);
        Rollback { cluster, disk_snapshot, transfer, roles }
    }

    /// Checks the fence and the last payment. Returns the restored node's output from the run in which it was fenced.
    async fn assert_is_fenced_and_nothing_is_lost(self) -> String {
        let Rollback { mut cluster, transfer, roles, .. } = self;
        // The witness starts first, so it must keep what it remembers while it polls its peers in vain.
        cluster.node_mut(roles.witness).start();
        cluster.status(roles.witness).await;
        start_with_long_timeouts(cluster.node_mut(RESTORED));
        let advice = format!("jangbu node replace {RESTORED} PEER");
        let ended = cluster.node_ended(RESTORED, "the witness remembers a longer log").await;
        ended.assert_gave_up_saying(&["has lost the end of its log", &advice]);

        cluster.node_mut(roles.witness).kill();
        cluster.node_mut(RESTORED).start();
        cluster.node_ended(RESTORED, "it was fenced").await.assert_gave_up_saying(&["was fenced", &advice]);

        for id in [roles.intact, roles.witness] {
            cluster.node_mut(id).start();
        }
        assert!(is_booked(&cluster, roles.witness, transfer).await);
        ended.output
    }
}

/// Copies the restored node's directory, and returns the copy's path.
fn take_disk_snapshot(cluster: &Cluster) -> PathBuf {
    let disk_snapshot = cluster.node(RESTORED).data.with_extension("snapshot");
    copy_running_node(cluster.node(RESTORED), &disk_snapshot);
    disk_snapshot
}

/// Returns the position of the restored node's log that the witness has stored, or 0 if it has stored none.
fn remembered_position(cluster: &Cluster, witness: u64) -> u64 {
    let file = fs::read(cluster.node(witness).data.join("log-positions")).unwrap_or_default();
    let Some((json, _checksum)) = file.split_last_chunk::<4>() else { return 0 };
    let stored: Value = serde_json::from_slice(json).expect("the file is replaced atomically");
    stored["peers"][RESTORED.to_string()]["position"].as_u64().unwrap_or(0)
}

/// Polls a node as another voter does, and returns the position of its log.
async fn reported_position(voter: &KeyHolder) -> u64 {
    let poll = async || {
        let request = DigestsRequest { envelope: Some(voter.envelope.clone()), with_history: false };
        PeerClient::new(voter.channel.clone()).digests(request).await
    };
    until_ok("the node reports its log position", poll).await.into_inner().log_position
}
