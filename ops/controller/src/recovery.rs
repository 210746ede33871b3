//! Decides which cluster the controller manages when `jangbu recover` has created a successor. It is pure.
//!
//! A recovery is *pending* until an operator first allows writes on the successor. Meanwhile the old nodes may run, and
//! the controller manages the successor only while the old cluster has no quorum.
//!
//! Invariants
//! * The controller never returns to an old cluster once it has seen that the successor has allowed writes.
//! * While a return is possible, no volume is emptied (`state.rs`) or released (`decision.rs`), and the old volumes
//!   still get certificates (`admission.rs`).
//! * A cluster that is unrelated to the recorded cluster is never managed.

use crate::{
    observation::{ClusterReport, Leader, Observation},
    state::{PendingRecovery, Phase, State},
};

/// Chooses `seen.leader` among the nodes that lead a quorum, and sets aside the nodes of all other clusters.
pub(crate) fn choose_leader(state: &State, seen: &mut Observation, mut leaders: Vec<Leader>) {
    if let Some(recorded_id) = state.cluster_id() {
        let chosen_id = choose_cluster(state, seen, recorded_id);
        leaders.retain(|leader| Some(leader.cluster_id.as_str()) == chosen_id);
    }
    // Two nodes claim to lead only around an election. The next round will know which of them does.
    seen.leader = if leaders.len() == 1 { leaders.pop() } else { None };

    // A survivor has the same node id in both clusters, so it would be taken for a member of the old cluster.
    let Some(leader) = &seen.leader else { return };
    for voter in &mut seen.voters {
        let cluster_id = voter.node.as_ref().map_or("", |node| node.cluster.id.as_str());
        if !cluster_id.is_empty() && cluster_id != leader.cluster_id {
            voter.node = None;
            voter.is_of_another_cluster = true;
        }
    }
}

/// Returns the first of these that has a quorum and isn't superseded: an old cluster to which the controller may
/// return, the recorded cluster, and a successor of either.
fn choose_cluster<'a>(state: &'a State, seen: &'a Observation, recorded_id: &'a str) -> Option<&'a str> {
    let is_superseded = |id: &str| reports(seen).any(|report| contains(&report.superseded_ids, id));
    let has_quorum = |id: &str| reports(seen).any(|report| report.id == id && report.has_quorum);

    // A successor that doesn't report its recovery may have allowed writes, and suspended them again.
    let may_be_final = has_quorum(recorded_id) && pending_ids(seen, recorded_id).is_empty();
    let mut known_ids: Vec<&str> = Vec::new();
    if let Some(recovery) = &state.pending_recovery
        && !may_be_final
        && !is_final(state, seen)
    {
        known_ids.extend(recovery.old_cluster_ids.iter().map(String::as_str));
    }
    known_ids.push(recorded_id);

    let mut successor_ids: Vec<&str> = Vec::new();
    for report in reports(seen) {
        if known_ids.iter().any(|id| contains(&report.superseded_ids, id) || contains(&report.pending_ids, id)) {
            successor_ids.push(&report.id);
        }
    }
    known_ids.into_iter().chain(successor_ids).find(|&id| has_quorum(id) && !is_superseded(id))
}

/// Changes the phase. If that records a successor whose recovery is pending, it also records what a return needs.
pub(crate) fn enter_phase(state: &mut State, seen: &Observation, phase: Phase) {
    state.phase = phase;
    let earlier = state.pending_recovery.take();
    let Some(cluster_id) = state.cluster_id() else { return };
    let old_cluster_ids = pending_ids(seen, cluster_id);
    if !old_cluster_ids.is_empty() {
        let old_voters = earlier.map_or_else(|| state.voters.clone(), |earlier| earlier.old_voters);
        state.pending_recovery = Some(PendingRecovery { old_cluster_ids, old_voters });
    }
}

/// Returns whether a node shows that the recorded recovery is no longer pending.
pub(crate) fn is_final(state: &State, seen: &Observation) -> bool {
    let (Some(recorded_id), Some(recovery)) = (state.cluster_id(), &state.pending_recovery) else { return false };
    reports(seen).filter(|report| report.id == recorded_id).any(|report| {
        let is_armed = recovery.old_cluster_ids.iter().all(|id| report.superseded_ids.contains(id));
        // A node that hasn't caught up may be missing the suspension with which its cluster began.
        is_armed || (report.has_quorum && report.allows_writes && report.pending_ids.is_empty())
    })
}

/// Returns the old clusters of a cluster's pending recovery. The list is empty if no node reports such a recovery.
fn pending_ids(seen: &Observation, cluster_id: &str) -> Vec<String> {
    let report = reports(seen).find(|report| report.id == cluster_id && !report.pending_ids.is_empty());
    report.map(|report| report.pending_ids.clone()).unwrap_or_default()
}

fn reports(seen: &Observation) -> impl Iterator<Item = &ClusterReport> {
    seen.voters.iter().filter_map(|voter| voter.node.as_ref()).map(|node| &node.cluster)
}

fn contains(ids: &[String], id: &str) -> bool {
    ids.iter().any(|other| other == id)
}
