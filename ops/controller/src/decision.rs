//! Decides what to do next, from the stored state and one observation. It is pure.
//!
//! No plan is kept between rounds, so a restarted controller continues wherever the last one was killed.
//!
//! Invariants
//! * A cluster is bootstrapped only by the volumes that were enrolled before [`Phase::Bootstrapping`] was stored.
//! * A voter is removed only when its successor at the same address votes, or when the StatefulSet was scaled down to
//!   at least three voters that are all healthy. Silence removes no voter.
//! * A healthy voter is stopped only while all other voters serve, and an unhealthy one only while a quorum does.
//! * A member's pod is deleted only if `rollout.rs` allows the revision of its successor.
//! * No node is added before an enrolled voter with a lower id, which it would lock out.

use std::fmt;

use crate::{
    config::{PEER_PORT, VOTERS_MIN},
    https,
    observation::{Leader, Observation, Pod, Role, Voter},
    recovery,
    rollout::{self, Change},
    state::{Phase, State},
};

/// How long all voters must be ready before one is evicted. In this time clients reconnect to the last one.
const READY_S_MIN: i64 = 5;

/// How long a retired node's pod may run. Meanwhile its sidecar learns that the next pod must enrol anew.
const RETIRED_POD_S_MAX: i64 = 15;

/// How long replicas wait for a replica with a lower id, before they overtake it.
const JOIN_WAIT_S: i64 = 60;

/// The most replicas that the leader accepts. Further pods wait for a place.
const REPLICAS_MAX: usize = 8;

/// After this many restarts, a replica that is down is given up.
const REPLICA_RESTARTS_MAX: u64 = 3;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    EnterPhase(Phase),
    Bootstrap { client_address: String, peer_addresses: Vec<String> },
    Add { id: u64, peer_address: String },
    Promote { id: u64 },
    Remove { id: u64 },
    EvictPod { name: String, uid: String },
    DeletePod { name: String, uid: String, why: &'static str },
}

/// Records what later decisions must know about an observation.
pub(crate) fn learn(state: &mut State, seen: &Observation) {
    rollout::record_proven(&mut state.proven_revisions, seen);
    if recovery::is_final(state, seen) {
        state.pending_recovery = None;
    }
    let Some(leader) = &seen.leader else { return };
    for (name, enrolled) in &mut state.voters {
        match seen.voters.iter().find(|voter| voter.name == *name) {
            None if seen.voters.len() >= VOTERS_MIN => enrolled.is_scaled_away = true,
            Some(voter) if leader.is_served_by(voter) => enrolled.is_scaled_away = false,
            _ => {}
        }
    }
}

/// Returns the actions that are safe now, the most urgent first. The caller ends the round after the first that
/// succeeds, so an action that keeps failing holds up no other. At most one of them concerns the voters.
pub(crate) fn decide(state: &State, seen: &Observation) -> Vec<Action> {
    let Some(leader) = &seen.leader else {
        let action = recreate_down_voter(state, seen)
            .or_else(|| bootstrap(state, seen))
            .or_else(|| replace_unhealthy_voter(state, seen));
        return Vec::from_iter(action);
    };
    // The id of a new cluster, or of a recovered cluster, is stored before any of its members change.
    if state.cluster_id() != Some(leader.cluster_id.as_str()) {
        return vec![Action::EnterPhase(Phase::Running { cluster_id: leader.cluster_id.clone() })];
    }
    let for_voters = recreate_down_voter(state, seen)
        .or_else(|| seen.voters.iter().find_map(|voter| join_voter(state, seen, leader, voter)))
        .or_else(|| remove_surplus_member(state, seen, leader))
        .or_else(|| restart_retired_voter(state, seen, leader))
        .or_else(|| evict_voter(state, seen, leader))
        .or_else(|| replace_unhealthy_voter(state, seen));

    let mut actions = Vec::from_iter(for_voters);
    actions.extend(remove_replica(state, seen, leader));
    actions.extend(seen.replicas.iter().find_map(|pod| give_up_replica(state, leader, pod)));
    actions.extend(add_replicas(state, seen, leader));
    actions
}

/// Returns how many voters' pods must stay ready for an eviction to be allowed, or `None` if the members aren't known.
///
/// That is all voters but one. It counts the members that a scale-down has left without a pod, and so it allows no
/// eviction until they are removed, even if the controller is down by then.
pub(crate) fn disruption_budget(seen: &Observation) -> Option<usize> {
    let leader = seen.leader.as_ref()?;
    let surplus = seen.surplus_voters.iter().filter(|voter| leader.members_at(voter).next().is_some());
    Some(seen.voters.len() + surplus.count() - 1)
}

/// Returns the next step of the bootstrap, if all initial members are enrolled, answer, and are in no cluster.
fn bootstrap(state: &State, seen: &Observation) -> Option<Action> {
    // A voter that a scale-up has added since the initial members were recorded joins later.
    let is_initial_member = |voter: &&Voter| state.phase == Phase::New || state.voters.contains_key(&voter.name);
    let initial_members: Vec<&Voter> = seen.voters.iter().filter(is_initial_member).collect();
    let first = initial_members.first()?;
    for voter in &initial_members {
        let node = voter.node.as_ref()?;
        if !node.voter_ids.is_empty() || node.id != state.voters.get(&voter.name)?.node_id {
            return None;
        }
    }
    match state.phase {
        Phase::New => Some(Action::EnterPhase(Phase::Bootstrapping)),
        // Every attempt goes to the same node, which bootstraps at most once.
        Phase::Bootstrapping => Some(Action::Bootstrap {
            client_address: first.client_address(),
            peer_addresses: initial_members.iter().map(|voter| voter.peer_address()).collect(),
        }),
        Phase::Restoring | Phase::Restored | Phase::Running { .. } => None,
    }
}

/// Returns the next step that makes a voter's enrolled node vote, in place of the earlier nodes at its address.
fn join_voter(state: &State, seen: &Observation, leader: &Leader, voter: &Voter) -> Option<Action> {
    let id = state.voters.get(&voter.name)?.node_id;
    if !voter.answers_as(id) {
        return None;
    }
    let remove_earlier = |role| {
        let earlier = leader.members_at(voter).find(|member| member.id < id && member.role == role)?;
        Some(Action::Remove { id: earlier.id })
    };
    // An earlier learner has lost its volume while it was joining.
    remove_earlier(Role::Learner).or_else(|| match leader.member(id) {
        None if next_voter_to_add(state, seen, leader) == Some(id) => {
            Some(Action::Add { id, peer_address: voter.peer_address() })
        }
        Some(member) if member.role == Role::Learner && member.has_caught_up => Some(Action::Promote { id }),
        Some(member) if member.role == Role::Voter => remove_earlier(Role::Voter),
        _ => None,
    })
}

/// Returns the lowest id of the enrolled voters that have yet to be added.
fn next_voter_to_add(state: &State, seen: &Observation, leader: &Leader) -> Option<u64> {
    let voters = seen.voters.iter().filter(|voter| !voter.is_of_another_cluster);
    let enrolled = voters.filter_map(|voter| state.voters.get(&voter.name));
    enrolled.map(|voter| voter.node_id).filter(|id| leader.can_add(*id)).min()
}

/// Removes a member whose ordinal the StatefulSet no longer has.
fn remove_surplus_member(state: &State, seen: &Observation, leader: &Leader) -> Option<Action> {
    let is_healthy = |voter: &Voter| {
        // The warning of a voter that awaits its rollback doesn't count, because the rollback waits for this removal.
        let is_rolled_back =
            matches!(rollout::change_for(state, seen, voter), Some(Change::Rollback | Change::Withdrawal));
        leader.is_served_by(voter) && (!voter.has_warning() || is_rolled_back)
    };
    if seen.voters.len() < VOTERS_MIN || !seen.voters.iter().all(is_healthy) {
        return None;
    }
    let member = seen.surplus_voters.iter().rev().flat_map(|voter| leader.members_at(voter)).next()?;
    Some(Action::Remove { id: member.id })
}

/// Deletes a pod that a scale-up has started on the volume of a removed node. The next pod enrols a new node.
///
/// The pod is not a member, so the cluster risks nothing by its next revision.
fn restart_retired_voter(state: &State, seen: &Observation, leader: &Leader) -> Option<Action> {
    seen.voters.iter().find_map(|voter| {
        let pod = voter.pod.as_ref().filter(|pod| !pod.is_terminating)?;
        let is_due = pod.has_started_node() && seen.now_s - pod.created_at_s >= RETIRED_POD_S_MAX;
        (is_due && state.is_retired(leader, voter)).then(|| delete(pod, "its node was removed by a scale-down"))
    })
}

/// Returns the voters whose pod may be replaced by a pod of the present revision, with that pod.
fn replaceable<'a>(state: &'a State, seen: &'a Observation) -> impl Iterator<Item = (&'a Voter, &'a Pod)> {
    // A pod keeps the volume of a deleted claim, which the old cluster of a pending recovery may need.
    let unprotected = seen.voters.iter().filter(|voter| !voter.is_claim_deleted || state.pending_recovery.is_none());
    let allowed = unprotected.filter(|voter| rollout::may_recreate(state, seen, voter));
    allowed.filter_map(|voter| Some((voter, voter.pod.as_ref()?))).filter(|(_, pod)| !pod.is_terminating)
}

/// Deletes a pod that is down anyway, if its successor will differ. So a bad image can be rolled back.
fn recreate_down_voter(state: &State, seen: &Observation) -> Option<Action> {
    replaceable(state, seen).find_map(|(voter, pod)| {
        let is_ready = pod.ready_since_s.is_some() || voter.node.as_ref().is_some_and(|node| node.is_ready);
        if is_ready {
            return None;
        }
        let is_spare = seen.others_have_quorum(voter);
        if voter.is_claim_deleted {
            // The pod keeps its volume from being deleted, and without a quorum that may be the last copy.
            let is_scheduled = pod.data_center.is_some();
            return (is_scheduled && is_spare).then(|| delete(pod, "its claim was deleted"));
        }
        // A node that runs without being ready may still be needed for a quorum. But if there is no quorum, an unproven
        // revision may be the cause.
        let is_stopped = !pod.is_running() && voter.node.is_none();
        let is_suspect = seen.leader.is_none() && !state.is_proven(pod);
        let is_dispensable = is_stopped || is_spare || is_suspect;
        (seen.is_outdated(voter) && is_dispensable).then(|| delete(pod, "it is outdated and down"))
    })
}

/// Evicts a voter that is outdated or whose claim was deleted, the leader last.
fn evict_voter(state: &State, seen: &Observation, leader: &Leader) -> Option<Action> {
    if leader.members_with(Role::Voter).count() != seen.voters.len() {
        return None;
    }
    let serves_steadily = |voter: &Voter| {
        let ready_since_s = voter.pod.as_ref().and_then(|pod| pod.ready_since_s);
        leader.is_served_by(voter) && ready_since_s.is_some_and(|since_s| seen.now_s - since_s >= READY_S_MIN)
    };
    let is_spare = |voter: &Voter| {
        let mut others = seen.voters.iter().filter(|other| other.name != voter.name);
        others.all(serves_steadily) && seen.others_have_quorum(voter)
    };
    let due = replaceable(state, seen).filter(|(voter, _)| seen.is_outdated(voter) || voter.is_claim_deleted);
    // A voter with a warning is upgraded first, as the upgrade may be its remedy. It is rolled back last, so that its
    // warning isn't taken for harm that the rollback does.
    let comes_later = |voter: &Voter| match rollout::change_for(state, seen, voter) {
        Some(Change::Rollback) => voter.has_warning(),
        _ => !voter.has_warning(),
    };
    let spare = due.filter(|(voter, _)| is_spare(voter));
    let (_, pod) = spare.min_by_key(|(voter, _)| (comes_later(voter), voter.answers_as(leader.id)))?;
    Some(Action::EvictPod { name: pod.name.clone(), uid: pod.uid.clone() })
}

/// Takes a bad revision from a voter whose node is ready, when it can't be evicted: other voters have the same fault,
/// another of five voters is down, or the voter leads without answering the controller.
fn replace_unhealthy_voter(state: &State, seen: &Observation) -> Option<Action> {
    replaceable(state, seen).find_map(|(voter, pod)| {
        let is_suspect = match rollout::change_for(state, seen, voter)? {
            Change::Upgrade => !state.is_proven(pod) && !voter.has_ready_pod(),
            Change::Rollback => !voter.has_ready_pod(),
            Change::Withdrawal => !rollout::serves(seen, voter) || voter.has_warning(),
        };
        (is_suspect && seen.others_have_quorum(voter)).then(|| delete(pod, "it is outdated and unhealthy"))
    })
}

/// Removes a replica whose pod has ended.
fn remove_replica(state: &State, seen: &Observation, leader: &Leader) -> Option<Action> {
    let enrolled = seen.replicas.iter().filter_map(|pod| state.replicas.get(&pod.uid));
    let ids_with_pod: Vec<u64> = enrolled.map(|replica| replica.node_id).collect();
    let member = leader.members_with(Role::Replica).find(|member| !ids_with_pod.contains(&member.id))?;
    Some(Action::Remove { id: member.id })
}

/// Deletes the pod of a replica that can't serve under its id. The Deployment then creates another pod.
fn give_up_replica(state: &State, leader: &Leader, pod: &Pod) -> Option<Action> {
    if pod.is_terminating {
        return None;
    }
    let Some(enrolled) = state.replicas.get(&pod.uid) else {
        return pod.has_started_node().then(|| delete(pod, "its node is unknown"));
    };
    let why = match leader.member(enrolled.node_id) {
        None if !leader.can_add(enrolled.node_id) => "its node was removed, or a node with a higher id joined first",
        Some(_) if !pod.is_running() && pod.restarts_count >= REPLICA_RESTARTS_MAX => "its node keeps exiting",
        Some(member) if member.peer_address != peer_address(pod)? => "its address has changed",
        _ => return None,
    };
    Some(delete(pod, why))
}

/// Adds enrolled replicas in the order of their ids.
fn add_replicas(state: &State, seen: &Observation, leader: &Leader) -> Vec<Action> {
    let is_voter_waiting = next_voter_to_add(state, seen, leader).is_some();
    if is_voter_waiting || leader.members_with(Role::Replica).count() >= REPLICAS_MAX {
        return Vec::new();
    }
    let mut waiting: Vec<_> =
        seen.replicas.iter().filter_map(|pod| Some((pod, state.replicas.get(&pod.uid)?))).collect();
    waiting.retain(|(pod, replica)| !pod.is_terminating && leader.can_add(replica.node_id));
    waiting.sort_by_key(|(_, replica)| replica.node_id);

    let mut actions = Vec::new();
    for (pod, replica) in waiting {
        if pod.is_running()
            && let Some(peer_address) = peer_address(pod)
        {
            actions.push(Action::Add { id: replica.node_id, peer_address });
        }
        if seen.now_s - replica.enrolled_at_s < JOIN_WAIT_S {
            break;
        }
    }
    actions
}

fn peer_address(replica: &Pod) -> Option<String> {
    Some(https::address(replica.ip.as_ref()?, PEER_PORT))
}

fn delete(pod: &Pod, why: &'static str) -> Action {
    Action::DeletePod { name: pod.name.clone(), uid: pod.uid.clone(), why }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::EnterPhase(Phase::Running { cluster_id }) => write!(f, "record cluster id {cluster_id}"),
            Action::EnterPhase(phase) => write!(f, "enter phase {phase:?}"),
            Action::Bootstrap { peer_addresses, .. } => {
                write!(f, "bootstrap a cluster with members {}", peer_addresses.join(", "))
            }
            Action::Add { id, peer_address } => write!(f, "add node {id} at {peer_address}"),
            Action::Promote { id } => write!(f, "promote node {id} to voter"),
            Action::Remove { id } => write!(f, "remove node {id}"),
            Action::EvictPod { name, .. } => write!(f, "evict pod {name}"),
            Action::DeletePod { name, why, .. } => write!(f, "delete pod {name} because {why}"),
        }
    }
}
