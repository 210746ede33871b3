//! Decides under which id a pod gets certificates. It is pure: the caller stores the state, and then signs.
//!
//! Invariants
//! * The pod's service account decides between voter and replica. Nothing in the request does.
//! * Once a cluster may exist, an empty volume is enrolled only with a quorum, one at a time, and only if the node that
//!   it replaces doesn't answer. It never gets the id of another volume, and never restores a backup.
//! * A volume is emptied only if a scale-down has removed its node, and a quorum serves without it.
//! * A repeated request gets the same id. It needs no quorum, so a cluster whose certificates have expired recovers.

use crate::{
    config::{CLIENT_PORT, PEER_PORT},
    enrollment::{Assignment, Contents, EnrollRequest},
    https,
    observation::{Leader, Observation, Pod, Role, Voter},
    problems::{Problem, Reason},
    state::{EnrolledReplica, EnrolledVoter, Phase, State},
};

/// How many ids in a row may go to replicas that never join. The leader refuses a jump of more than 1,000, and a
/// voter's replacement must stay possible.
const UNUSED_IDS_MAX: u64 = 900;

#[derive(Debug, PartialEq)]
pub(crate) enum Admission {
    Voter {
        name: String,
        assignment: Assignment,
    },
    Replica(Assignment),
    /// The pod must restore the backup, and then ask again.
    Restore(Assignment),
    /// The pod must delete the data of a removed node, and then ask again.
    Discard,
}

impl Admission {
    /// Returns the id of the node that is entitled to certificates, if there is one.
    pub(crate) fn node_id(&self) -> Option<u64> {
        match self {
            Admission::Voter { assignment, .. } | Admission::Replica(assignment) => Some(assignment.node_id),
            Admission::Restore(_) | Admission::Discard => None,
        }
    }
}

#[derive(Debug, PartialEq)]
pub(crate) enum Refusal {
    /// A later request is likely to succeed.
    Wait(&'static str),
    Problem(Problem),
}

pub(crate) fn admit(
    state: &mut State,
    seen: &Observation,
    restore_node_id: Option<u64>,
    pod_uid: &str,
    request: &EnrollRequest,
) -> Result<Admission, Refusal> {
    if let Some(pod) = seen.replicas.iter().find(|pod| pod.uid == pod_uid) {
        let ip = pod.ip.as_ref().ok_or(Refusal::Wait("the pod has no address yet"))?;
        return Ok(Admission::Replica(assignment(replica_id(state, seen, pod)?, ip, pod)));
    }
    let mut voters = seen.voters.iter().filter_map(|voter| Some((voter, voter.pod.as_ref()?)));
    let Some((voter, pod)) = voters.find(|(_, pod)| pod.uid == pod_uid) else {
        return Err(Refusal::Wait("the token's pod is neither a voter nor a replica of this release"));
    };

    // An old cluster's volume can come back after it was replaced, and its certificates may have expired meanwhile.
    let old = state.pending_recovery.as_ref().and_then(|recovery| recovery.old_voters.get(&voter.name));
    let mut known =
        state.voters.get(&voter.name).into_iter().chain(old).find(|known| known.volume_id == request.volume_id);
    if let Contents::Node { id } = request.contents {
        // A volume gets a second node when its data is discarded, which an old copy of the state doesn't know.
        known = known.filter(|known| known.node_id == id);
    }
    if known.is_some_and(|known| known.is_scaled_away) {
        let is_retired = seen.leader.as_ref().is_some_and(|leader| state.is_retired(leader, voter));
        match request.contents {
            // The data is discarded already, so the volume must never get its old id again.
            Contents::Empty => known = None,
            _ if is_retired && seen.others_have_quorum(voter) => return Ok(Admission::Discard),
            _ => {}
        }
    }
    let is_scaled_away = known.is_some_and(|known| known.is_scaled_away);
    let is_new = state.phase == Phase::New;
    let is_restoring = state.phase == Phase::Restoring;
    let node_id = match (known, request.contents, restore_node_id) {
        (Some(known), _, _) => known.node_id,
        // The state is older than the node, as after the Secret was restored from a copy.
        (None, Contents::Node { id }, _) if voter.answers_as(id) => id,
        (None, Contents::Empty, None) if is_new => voter.ordinal,
        (None, _, _) if is_restoring && seen.is_outdated(voter) => {
            return Err(Refusal::Wait("this pod is outdated and may specify a different backup"));
        }
        (None, Contents::Empty, Some(id)) if is_restoring && voter.ordinal == 1 => {
            return Ok(Admission::Restore(assignment(id, &voter.host, pod)));
        }
        (None, Contents::Empty, _) if is_restoring => {
            return Err(Refusal::Wait("waiting for the first voter to restore the backup"));
        }
        (None, Contents::Data, Some(id)) if is_restoring && voter.ordinal == 1 => {
            state.phase = Phase::Restored;
            id
        }
        (None, Contents::Empty, _) => new_voter_id(state, seen, voter)?,
        (None, _, _) => return Err(Refusal::Problem(Problem::new(Reason::UnknownVolume, &voter.name))),
    };
    state.highest_node_id = state.highest_node_id.max(node_id);
    state.voters.insert(voter.name.clone(), EnrolledVoter { node_id, volume_id: request.volume_id, is_scaled_away });
    Ok(Admission::Voter { name: voter.name.clone(), assignment: assignment(node_id, &voter.host, pod) })
}

/// Returns the id for an empty volume that replaces a voter, or adds one.
fn new_voter_id(state: &State, seen: &Observation, voter: &Voter) -> Result<u64, Refusal> {
    let Some(leader) = &seen.leader else {
        return Err(Refusal::Problem(Problem::new(Reason::EmptyVolume, &voter.name)));
    };
    if state.is_changing_to(leader) {
        return Err(Refusal::Wait("the cluster's id has yet to be recorded"));
    }
    if voter.node.is_some() || leader.members_at(voter).any(|member| member.answers) {
        return Err(Refusal::Wait("the node that this pod would replace is still responding"));
    }
    // A voter that loses its volume while it joins keeps its turn. Otherwise two such voters would wait for each other.
    if !is_joining(state, leader, voter) && seen.voters.iter().any(|other| is_joining(state, leader, other)) {
        return Err(Refusal::Wait("another voter is joining"));
    }
    Ok(next_id(state, leader))
}

/// Returns whether a voter's node is enrolled, and has yet to be added or promoted.
fn is_joining(state: &State, leader: &Leader, voter: &Voter) -> bool {
    let Some(enrolled) = state.voters.get(&voter.name) else { return false };
    match leader.member(enrolled.node_id) {
        Some(member) => member.role == Role::Learner,
        None => !voter.is_of_another_cluster && leader.can_add(enrolled.node_id),
    }
}

/// Returns the one id that a replica's pod ever gets.
fn replica_id(state: &mut State, seen: &Observation, pod: &Pod) -> Result<u64, Refusal> {
    if let Some(known) = state.replicas.get(&pod.uid) {
        return Ok(known.node_id);
    }
    let leader = seen.leader.as_ref().ok_or(Refusal::Wait("the cluster has no quorum"))?;
    let node_id = next_id(state, leader);
    if node_id - leader.highest_node_id > UNUSED_IDS_MAX {
        return Err(Refusal::Wait("too many replicas have failed to join: fix the cause, then replace a voter"));
    }
    state.highest_node_id = node_id;
    state.replicas.retain(|uid, _| seen.replicas.iter().any(|pod| pod.uid == *uid));
    state.replicas.insert(pod.uid.clone(), EnrolledReplica { node_id, enrolled_at_s: seen.now_s });
    Ok(node_id)
}

fn next_id(state: &State, leader: &Leader) -> u64 {
    state.highest_node_id.max(leader.highest_node_id) + 1
}

fn assignment(node_id: u64, host: &str, pod: &Pod) -> Assignment {
    Assignment {
        node_id,
        peer_address: https::address(host, PEER_PORT),
        client_address: https::address(host, CLIENT_PORT),
        data_center: pod.data_center.clone().unwrap_or_default(),
    }
}

/// Records the configured backup. Fails if it contradicts what is recorded.
pub(crate) fn accept_restore(state: &mut State, restore_source: Option<&str>) -> Result<(), Problem> {
    let origin = state.restore_source.as_deref();
    let has_begun = !state.voters.is_empty() || !matches!(state.phase, Phase::New | Phase::Restoring);
    match restore_source {
        Some(source) if !has_begun => {
            state.phase = Phase::Restoring;
            state.restore_source = Some(source.to_owned());
            Ok(())
        }
        Some(source) if origin != Some(source) => {
            Err(Problem::new(Reason::RestoreRefused, origin.unwrap_or("empty volumes")))
        }
        None if state.phase == Phase::Restoring => {
            Err(Problem::new(Reason::RestoreUnfinished, origin.unwrap_or_default()))
        }
        _ => Ok(()),
    }
}
