//! The operator who executes the plan's commands: snapshots, leadership transfers, upgrades, replacements and growth.
//!
//! Not here: arbitrary changes of members, including those that must be refused (`member_changes.rs`).

use std::{cell::RefCell, rc::Rc, time::Duration};

use jangbu_proto::cluster::v1::{
    AddMemberRequest, FinalizeUpgradeRequest, MemberStatus, MoveLeaderRequest, PromoteMemberRequest,
    RemoveMemberRequest, StatusRequest, TakeSnapshotRequest,
};
use tokio::time::sleep;
use tonic::Status;

use super::{OperatorApi, Stub, asking_all_peers_max, deposition, peer_address};
use crate::{
    invariants::{AcknowledgedMember, Notice},
    marks,
    recorder::{Command, Phase, Recorder},
    time::now_ns,
};

const DEADLINE: Duration = Duration::from_secs(5);

/// This deadline is short, because a node that is down delays the call, and further commands may be waiting.
const FINALIZE_DEADLINE: Duration = Duration::from_secs(2);

/// How many attempts a call may make. A call to more nodes than this may try each of them.
const CALL_ATTEMPTS: usize = 3;

/// The operator gives up a replacement or a growth after this many rounds, which take at least 50 seconds.
const ROUNDS_MAX: usize = 200;
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// Only one of this many rounds reports its error, which keeps the trace short.
const ROUNDS_PER_TRACE_LINE: usize = 10;

/// Executes the commands that the cluster queues, one at a time. `ids` has the id of each node, by its index.
pub async fn operator(recorder: Recorder, seed: u64, ids: Rc<RefCell<Vec<u64>>>, members: Rc<RefCell<Vec<usize>>>) {
    while recorder.phase() != Phase::Done {
        sleep(Duration::from_millis(50)).await;
        let command = recorder.data().commands.pop_front();
        let Some(command) = command else { continue };

        recorder.data().command_running = Some(command.clone());
        recorder.line("operator", "command", format!("{command:?}"));
        let members = members.borrow().clone();
        match execute(&recorder, seed, command, &ids, &members).await {
            Ok(text) => recorder.line("operator", "done", text),
            Err(error) => recorder.line("operator", "failed", error.message().to_owned()),
        }
        recorder.data().command_running = None;
    }
}

/// Executes one command, and returns a description of its result for the trace.
async fn execute(
    recorder: &Recorder,
    seed: u64,
    command: Command,
    ids: &RefCell<Vec<u64>>,
    members: &[usize],
) -> Result<String, Status> {
    // A node that is in no cluster yet answers too, but knows no members.
    let serving = members.iter().copied().filter(|node| !is_added_by(&command, *node));
    let cluster = OperatorApi::new(serving, DEADLINE, members.len().max(CALL_ATTEMPTS));
    let id_of = |node: usize| ids.borrow()[node];

    match command {
        Command::Snapshot { node } => {
            let at_node = OperatorApi::new([node], DEADLINE, CALL_ATTEMPTS);
            let reply = at_node.call(Stub::take_snapshot, TakeSnapshotRequest {}).await?;
            recorder.confirm_fault("snapshot", Some(node));
            Ok(format!("snapshot at {}", reply.log_index))
        }
        Command::MoveLeader => {
            // With the id 0, the leader chooses its successor.
            let reply = cluster.call(Stub::move_leader, MoveLeaderRequest { node_id: 0 }).await?;
            recorder.confirm_fault("move-leader", None);
            Ok(format!("leader is {}", reply.leader_id))
        }
        Command::Finalize => finalize(recorder, &cluster).await,
        Command::Replace { old, new } => replace(recorder, &cluster, id_of(old), id_of(new), new).await,
        Command::Grow { new, deposition } => {
            if let Some((stages, for_ms)) = deposition {
                for stage in stages {
                    deposition::interrupt_growth(recorder, seed, &cluster, members, new, stage, for_ms).await;
                }
            }
            grow(recorder, &cluster, &new.map(id_of), &new).await
        }
    }
}

fn is_added_by(command: &Command, node: usize) -> bool {
    match command {
        Command::Replace { new, .. } => *new == node,
        Command::Grow { new, .. } => new.contains(&node),
        _ => false,
    }
}

/// Asks the cluster to raise its version, and tells the invariants during which time the version may rise.
async fn finalize(recorder: &Recorder, cluster: &OperatorApi) -> Result<String, Status> {
    recorder.notify(&Notice::FinalizeRequested { at_ns: now_ns() });
    let request = FinalizeUpgradeRequest { dry_run: false };
    let result = cluster.with_deadline(FINALIZE_DEADLINE).call(Stub::finalize_upgrade, request).await;
    // If the call was cut off, the leader may still be asking its peers.
    let at_ns = now_ns() + asking_all_peers_max(recorder).as_nanos() as u64;
    recorder.notify(&Notice::FinalizeEnded { at_ns });

    let reply = result?;
    recorder.confirm_fault("finalize", None);
    if reply.version > reply.version_before {
        recorder.mark(&marks::FINALIZED);
    } else if reply.nodes.iter().any(|node| node.cluster_version_max > reply.version) {
        recorder.mark(&marks::FINALIZED_MIXED);
    }
    let nodes: Vec<String> =
        reply.nodes.iter().map(|node| format!("{}: {}", node.node_id, node.cluster_version_max)).collect();
    Ok(format!("version {} -> {} ({})", reply.version_before, reply.version, nodes.join(", ")))
}

/// The steps that replace a node, in their order.
#[derive(Debug, Clone, Copy)]
enum ReplacementStep {
    Add,
    Promote,
    Remove,
}

/// Adds the node with the index `new`, promotes it, and removes the old node. Repeats each step until it is done.
async fn replace(
    recorder: &Recorder,
    cluster: &OperatorApi,
    old_id: u64,
    new_id: u64,
    new: usize,
) -> Result<String, Status> {
    for round in 0..ROUNDS_MAX {
        let status = cluster.call(Stub::status, StatusRequest {}).await;
        let members = status.map(|status| status.members).unwrap_or_default();
        if members.is_empty() {
            sleep(ROUND_PAUSE).await;
            continue;
        }

        let Some(step) = next_replacement_step(&members, old_id, new_id) else {
            recorder.mark(&marks::REPLACED);
            return Ok(format!("node {old_id} replaced by {new_id}"));
        };
        let result = match step {
            ReplacementStep::Add => add(cluster, &[new]).await,
            ReplacementStep::Promote => promote(recorder, cluster, &[new_id]).await,
            ReplacementStep::Remove => remove(recorder, cluster, old_id).await,
        };
        if let Err(error) = result
            && round.is_multiple_of(ROUNDS_PER_TRACE_LINE)
        {
            let step = format!("{step:?}").to_lowercase();
            recorder.line("operator", "retry", format!("{step}: {}", error.message()));
        }
        sleep(ROUND_PAUSE).await;
    }
    Err(Status::unavailable("the node could not be replaced"))
}

/// Returns the first step that `members` doesn't show as done, or `None` if the replacement is complete.
fn next_replacement_step(members: &[MemberStatus], old_id: u64, new_id: u64) -> Option<ReplacementStep> {
    let Some(new_member) = find_member(members, new_id) else { return Some(ReplacementStep::Add) };
    if !new_member.voter {
        Some(ReplacementStep::Promote)
    } else if find_member(members, old_id).is_some() {
        Some(ReplacementStep::Remove)
    } else {
        None
    }
}

fn find_member(members: &[MemberStatus], id: u64) -> Option<&MemberStatus> {
    members.iter().find(|member| member.node.as_ref().is_some_and(|node| node.node_id == id))
}

/// Adds the nodes with the indexes `new`, and promotes them in one change. Repeats both steps until they succeed.
async fn grow(recorder: &Recorder, cluster: &OperatorApi, new_ids: &[u64], new: &[usize]) -> Result<String, Status> {
    for _ in 0..ROUNDS_MAX {
        let mut result = add(cluster, new).await;
        if result.is_ok() {
            result = promote(recorder, cluster, new_ids).await;
        }
        if result.is_ok() {
            recorder.mark(&marks::GROWN);
            return Ok(format!("nodes {new_ids:?} are voters"));
        }
        sleep(ROUND_PAUSE).await;
    }
    Err(Status::unavailable("the nodes could not be added"))
}

/// Adds nodes as learners. A node that is already a member keeps its role.
async fn add(cluster: &OperatorApi, nodes: &[usize]) -> Result<(), Status> {
    let peer_addresses = nodes.iter().copied().map(peer_address).collect();
    cluster.call(Stub::add_member, AddMemberRequest { peer_addresses }).await?;
    Ok(())
}

/// Promotes learners, and records the acknowledgement, so that the disks are checked for the change.
async fn promote(recorder: &Recorder, cluster: &OperatorApi, ids: &[u64]) -> Result<(), Status> {
    cluster.call(Stub::promote_member, PromoteMemberRequest { node_ids: ids.to_vec() }).await?;
    for &id in ids {
        recorder.data().acknowledged_members.push(AcknowledgedMember { id, voter: true });
    }
    Ok(())
}

/// Removes a member, and records the acknowledgement, so that the disks are checked for the change.
async fn remove(recorder: &Recorder, cluster: &OperatorApi, id: u64) -> Result<(), Status> {
    cluster.call(Stub::remove_member, RemoveMemberRequest { node_id: id, force: true }).await?;
    recorder.data().acknowledged_members.push(AcknowledgedMember { id, voter: false });
    Ok(())
}
