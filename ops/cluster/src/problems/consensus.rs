//! Finds the problems of consensus: no leader, two leaders, lost entries, and replicas that differ.

use std::collections::{BTreeMap, BTreeSet};

use super::{Kind, Problem};
use crate::{
    nodes::{Node, statuses},
    quorum,
};

pub(super) fn no_leader(nodes: &[Node]) -> Option<Problem> {
    if quorum::confirmed_leader(nodes).is_some() {
        return None;
    }
    Some(Problem::of_cluster(Kind::NoLeader, "there is no leader"))
}

pub(super) fn two_leaders(nodes: &[Node]) -> Option<Problem> {
    let leaders = statuses(nodes).filter(|status| status.role == "Leader" && status.ready);
    let ids: Vec<String> = leaders.map(|status| status.node_id.to_string()).collect();
    if ids.len() < 2 {
        return None;
    }
    let description = format!(
        "nodes {} each lead a quorum; if this lasts, the ledger has forked: stop the applications' writes",
        ids.join(" and ")
    );
    Some(Problem::of_cluster(Kind::TwoLeaders, description))
}

/// Returns a problem for each member that has lost acknowledged entries.
pub(super) fn lost_entries(nodes: &[Node]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for id in quorum::members_with_lost_entries(nodes) {
        let description = format!(
            "node {id} has lost entries that it had acknowledged, for example after a restore from a disk snapshot, \
             and must not vote again: start a node with a new id, and run `jangbu node replace {id} PEER`"
        );
        problems.push(Problem::of_node(Kind::EntriesLost, id, description));
    }
    problems
}

/// Returns a problem for each log index at which two replicas have different digests.
pub(super) fn diverged_replicas(nodes: &[Node]) -> Vec<Problem> {
    let mut digests_by_index: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for status in statuses(nodes) {
        digests_by_index.entry(status.applied_index).or_default().insert(&status.digest);
    }
    let mut problems = Vec::new();
    for (index, digests) in digests_by_index {
        if digests.len() > 1 {
            let description = format!("replicas differ at log index {index}: run `jangbu verify`");
            problems.push(Problem::of_cluster(Kind::ReplicasDiverged, description));
        }
    }
    problems
}
