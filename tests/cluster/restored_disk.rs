//! A node that runs on an earlier copy of its data directory, as after a restore of its virtual machine or volume.

mod cloned_node;
mod log_positions;

use std::{fs, path::Path, process::Command, time::Duration};

use jangbu_ledger::TransferId;
use jangbu_proto::{cluster::v1::RemoveMemberRequest, convert::Consistency};
use jangbu_raft_store::{log, vfs::StdVfs};
use jangbu_tests::{Cluster, Node, Signal, Sizes, open_accounts, payment, until, until_ok};

use crate::command::{CONFLICT, SUCCESS, UNHEALTHY, exits, exits_at, run_command_at};

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_lost_an_acknowledged_transfer_stops_for_good() {
    let Incident { mut cluster, leader, restored, away, transfer } = Incident::prepare().await;
    cluster.node_mut(restored).start();
    let ended = cluster.node_ended(restored, "it has lost entries").await;
    let advice = format!("jangbu node replace {restored} PEER");
    ended.assert_gave_up_saying(&["disk snapshot", &advice]);

    cluster.node_mut(away).start();
    cluster.until_serving().await;
    let health = String::from_utf8(exits_at(UNHEALTHY, &cluster, &[leader], &["cluster", "health"]).stdout).unwrap();
    // If the leader has happened to poll the node's log position, the node stops before the leader can notice the loss.
    if !ended.output.contains("has lost the end of its log") {
        ended.assert_gave_up_saying(&["which it had acknowledged"]);
        assert!(health.contains(&format!("node {restored} has lost entries")) && health.contains(&advice), "{health}");
    }

    // It needs no leader to remember that.
    cluster.node_mut(leader).kill();
    cluster.node_mut(restored).start();
    cluster.node_ended(restored, "it was fenced").await.assert_gave_up_saying(&["was fenced", &advice]);
    cluster.node_mut(leader).start();
    assert!(is_booked(&cluster, away, transfer).await);
}

/// No node can prevent this loss: the only one that knew of the longer log was away.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_keeps_committed_entries_that_the_others_have_lost() {
    let Incident { mut cluster, leader, restored, away, transfer } = Incident::prepare().await;
    let data = cluster.node(leader).data.clone();
    until("the idle leader has written down its last commit", async || {
        let log = log::inspect(&StdVfs, &data.join("group-0/log"), 0).ok()?;
        (log.committed? == log.entries.last()?.log_id).then_some(())
    })
    .await;
    cluster.node_mut(leader).kill();
    cluster.node_mut(restored).start();
    cluster.node_mut(away).start();
    cluster.until_serving().await;

    cluster.node_mut(leader).start();
    let ended = cluster.node_ended(leader, "it is told to drop committed entries").await;
    ended.assert_gave_up_saying(&["is committed on this node", "only copy", "recovery.md"]);

    // As that page says: the directory is recovered as a copy, and then shows the transfer.
    cluster.detach(restored).kill();
    cluster.detach(away).kill();
    fs::remove_file(data.join("group-0/FENCED")).unwrap();
    let dir = data.display().to_string();
    crate::recover::recover(&[&dir, "--copy", "--no-backup"]);
    cluster.node_mut(leader).start();
    cluster.until_serving().await;
    exits(SUCCESS, &cluster, &["transfer", "show", &transfer.0.to_string()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_a_new_address_only_when_no_process_answers_at_the_old_one() {
    let mut cluster = Cluster::start_with_slow_elections().await;
    let leader = cluster.leader().await;
    let moved = cluster.other_than(&[leader]);
    let directory = tempfile::tempdir().unwrap();
    let mut copy = Node::new(moved, directory.path(), Sizes::Small, cluster.certs.as_ref());
    let address = copy.addresses.peer.clone();
    let update = ["member", "update", &address];
    // A copy stops as soon as the original's log has grown, in which case the attempt is repeated.
    until_ok("the copy's address is refused because the original is running", async || {
        copy_running_node(cluster.node(moved), &copy.data);
        copy.start();
        let has_started = async || (!copy.runs() || copy.client.status().await.is_ok()).then_some(());
        until("the copy responds or stops", has_started).await;
        let output = run_command_at(&cluster, &[leader], &update);
        copy.kill();
        copy.wipe();
        assert!(!output.status.success(), "{output:?}");
        let refusal = String::from_utf8(output.stderr).unwrap();
        let is_refused = output.status.code() == Some(CONFLICT) && refusal.contains("is still responding at");
        if is_refused { Ok(()) } else { Err(refusal) }
    })
    .await;

    // A directory that was moved while its node was stopped has lost nothing.
    cluster.node_mut(moved).kill();
    copy_directory(&cluster.node(moved).data, &copy.data);
    copy.start();
    until("the moved node answers", async || copy.client.status().await.ok()).await;
    exits_at(SUCCESS, &cluster, &[leader], &update);
    until("the moved node is ready", async || copy.client.status().await.ok().filter(|status| status.ready)).await;
}

/// A cluster in which only the leader runs, and only the leader has an acknowledged transfer.
struct Incident {
    cluster: Cluster,
    leader: u64,
    /// This follower has acknowledged the transfer. Its directory was then replaced by an earlier copy.
    restored: u64,
    /// This follower was down when the transfer was made.
    away: u64,
    transfer: TransferId,
}

impl Incident {
    async fn prepare() -> Incident {
        let mut cluster = Cluster::start_with_slow_elections().await;
        open_accounts(&cluster, 1).await;
        let leader = cluster.leader().await;
        let restored = cluster.other_than(&[leader]);
        let away = cluster.other_than(&[leader, restored]);

        cluster.node_mut(restored).kill();
        let data = cluster.node(restored).data.clone();
        let snapshot = data.with_extension("snapshot");
        copy_directory(&data, &snapshot);
        cluster.node_mut(restored).start();
        cluster.node_mut(away).kill();
        let transfer = pay_at(&cluster, leader).await;

        cluster.node_mut(restored).kill();
        cluster.node_mut(restored).wipe();
        fs::rename(&snapshot, &data).unwrap();
        Incident { cluster, leader, restored, away, transfer }
    }
}

/// Replaces two running voters with the new nodes 4 and 5, and stops the replaced nodes.
pub(crate) async fn replace_voters(cluster: &mut Cluster, replaced: [u64; 2]) {
    for id in [4, 5] {
        cluster.new_node(id).start();
        cluster.add_member(id).await;
    }
    cluster.move_leader(4).await;
    for node_id in replaced {
        let request = || RemoveMemberRequest { node_id, force: false };
        until_ok("the voter is removed", async || cluster.client(4).operator().remove_member(request()).await).await;
        cluster.detach(node_id).kill();
    }
}

/// Copies a node's directory as of one moment, as a volume snapshot does.
pub(crate) fn copy_running_node(node: &Node, to: &Path) {
    node.signal(Signal::Pause);
    copy_directory(&node.data, to);
    node.signal(Signal::Resume);
}

/// Makes a payment at a node, and returns its id once it is acknowledged.
pub(crate) async fn pay_at(cluster: &Cluster, id: u64) -> TransferId {
    let transfers = [payment(1)];
    let pay = async || cluster.client(id).create_transfers(&transfers, Duration::from_secs(5)).await;
    until_ok("a transfer is acknowledged", pay).await;
    transfers[0].id
}

async fn is_booked(cluster: &Cluster, id: u64, transfer: TransferId) -> bool {
    let ids = [transfer];
    let read = async || cluster.client(id).transfers(&ids, Consistency::Linearizable).await;
    !until_ok("the transfer is looked up", read).await.1.is_empty()
}

/// Starts a node with an election timeout of several seconds, which is also how long it waits for its peers' responses.
fn start_with_long_timeouts(node: &mut Node) {
    node.start_in(&[("JANGBU__NETWORK", "continent".to_owned())], None);
}

/// Replaces the directory `to`, if it exists, with a copy of `from`.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}
