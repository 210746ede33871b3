//! Decides which voters may get the StatefulSet's present revision, so that a bad image or setting reaches only one.
//!
//! Kubernetes gives the present revision to every new pod. So each deletion of a pod is an upgrade, whatever its
//! reason, and `decision.rs` asks [`may_recreate`] before each.
//!
//! The first voter with a revision is its *canary*. A revision is *proven* once its canary has been healthy for the
//! canary time, or once all voters serve with it. A return to an earlier proven revision is a rollback.
//!
//! Invariants (checked in `tests/model.rs`)
//! * An upgrade goes on only while all upgraded voters are healthy, and one has been for the canary time.
//! * While a voter has an unproven revision, no other voter that can start becomes a canary.
//! * A rollback waits for no voter's health. It stops only if the old revision doesn't start, or harms a healthy
//!   cluster.
//!
//! Not here: whether the cluster can spare a voter now (`decision.rs`).

use std::collections::BTreeMap;

use crate::{
    observation::{Observation, Pod, Voter},
    state::State,
};

/// How many proven revisions are remembered. Helm keeps as many releases.
const REVISIONS_MAX: usize = 10;

/// How long a node runs before it counts as started. A bad setting or an unreadable volume stops it sooner.
const STARTED_AFTER_S: i64 = 5;

/// What the present revision means for an outdated pod.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Change {
    Upgrade,
    /// The pod's revision is proven, and the present revision was proven before it.
    Rollback,
    /// The pod's revision isn't proven, and the present revision is. This is the rollback of a failed upgrade.
    Withdrawal,
}

/// Why an upgraded voter stops an upgrade.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fault {
    NotServing,
    /// The node has a warning that an outdated voter lacks.
    NewWarning,
}

/// Returns what a new pod would change for a voter, or `None` if the voter isn't outdated.
pub(crate) fn change_for(state: &State, seen: &Observation, voter: &Voter) -> Option<Change> {
    let pod = voter.pod.as_ref()?;
    let present = seen.revision.as_ref()?;
    if pod.revision == *present {
        return None;
    }
    let position = |revision: &String| state.proven_revisions.iter().position(|proven| proven == revision);
    Some(match (position(present), position(&pod.revision)) {
        (Some(_), None) => Change::Withdrawal,
        (Some(present), Some(own)) if present < own => Change::Rollback,
        _ => Change::Upgrade,
    })
}

/// Returns whether a voter's pod may be replaced by a pod of the present revision.
pub(crate) fn may_recreate(state: &State, seen: &Observation, voter: &Voter) -> bool {
    // Until Kubernetes has named the present revision, a new pod's revision is unknown.
    let (Some(pod), Some(_)) = (&voter.pod, &seen.revision) else { return false };
    // A voter that is down with a revision that has never served is most likely to recover with the present revision.
    let has_nothing_to_lose = !serves(seen, voter) && !state.is_proven(pod);
    match change_for(state, seen, voter) {
        None | Some(Change::Withdrawal) => true,
        Some(_) if has_nothing_to_lose => true,
        Some(_) if upgraded(seen).next().is_none() => may_be_canary(state, seen, voter, pod),
        // Even a proven revision can fail to start, as an old binary does after `jangbu upgrade finalize`.
        Some(Change::Rollback) => {
            upgraded(seen).any(|other| has_started(seen, other)) && !upgraded(seen).any(|other| is_harmed(seen, other))
        }
        Some(Change::Upgrade) => has_passed(seen) || is_rescue(seen, pod),
    }
}

fn may_be_canary(state: &State, seen: &Observation, voter: &Voter, pod: &Pod) -> bool {
    if pod.cannot_start {
        return true;
    }
    if seen.voters.iter().filter_map(|other| other.pod.as_ref()).any(|other| !state.is_proven(other)) {
        return !state.is_proven(pod);
    }
    // A container that merely restarts may be about to restore the quorum.
    seen.others_have_quorum(voter)
}

/// Returns whether all upgraded voters are healthy, and one of them has been for the canary time.
fn has_passed(seen: &Observation) -> bool {
    upgraded(seen).all(|voter| voter.healthy_for_s.is_some())
        && upgraded(seen).any(|voter| voter.healthy_for_s >= Some(seen.canary_s))
}

/// Returns whether the old revision has brought the cluster down, as a memory limit that has become too low does. The
/// canary can't be healthy without a quorum, so it only has to run.
fn is_rescue(seen: &Observation, pod: &Pod) -> bool {
    let runs_well = |voter: &Voter| has_started(seen, voter) && !has_new_warning(seen, voter);
    seen.leader.is_none() && pod.cannot_start && upgraded(seen).any(runs_well)
}

/// Returns whether a rollback has given a voter a warning, while all voters that it has yet to reach are healthy. A
/// value that was once right can have become wrong.
fn is_harmed(seen: &Observation, voter: &Voter) -> bool {
    let created_at_s = |voter: &Voter| voter.pod.as_ref().map(|pod| pod.created_at_s);
    let is_older_and_healthy =
        |other: &Voter| created_at_s(other) < created_at_s(voter) && serves(seen, other) && !other.has_warning();
    let mut outdated = seen.voters.iter().filter(|other| seen.is_outdated(other));
    voter.has_warning() && outdated.all(is_older_and_healthy)
}

/// Returns the voters that have the present revision, or whose next pod is about to get it.
fn upgraded(seen: &Observation) -> impl Iterator<Item = &Voter> {
    seen.voters
        .iter()
        .filter(|voter| !seen.is_outdated(voter) || voter.pod.as_ref().is_some_and(|pod| pod.is_terminating))
}

/// Returns whether a voter's node runs and answers. A node that has crashed before must have run for the canary time.
fn has_started(seen: &Observation, voter: &Voter) -> bool {
    let Some(pod) = &voter.pod else { return false };
    let needed_s = if pod.restarts_count == 0 { STARTED_AFTER_S } else { seen.canary_s };
    let has_run = pod.running_since_s.is_some_and(|since_s| seen.now_s - since_s >= needed_s);
    has_run && !pod.is_terminating && voter.node.is_some()
}

/// Returns whether a voter counts for the quorum, and clients reach it through the Service.
pub(crate) fn serves(seen: &Observation, voter: &Voter) -> bool {
    voter.has_ready_pod() && seen.leader.as_ref().is_some_and(|leader| leader.is_served_by(voter))
}

fn present_fault(seen: &Observation, voter: &Voter) -> Option<Fault> {
    if !serves(seen, voter) {
        return Some(Fault::NotServing);
    }
    has_new_warning(seen, voter).then_some(Fault::NewWarning)
}

/// Returns whether a voter has a warning that some outdated voter lacks. What all voters warn of isn't due to the
/// revision, and the upgrade may be its remedy.
fn has_new_warning(seen: &Observation, voter: &Voter) -> bool {
    let mut outdated = seen.voters.iter().filter(|other| seen.is_outdated(other));
    outdated.any(|other| !voter.shares_all_warnings_with(other))
}

/// Returns the upgraded voters that stop an upgrade. A voter that has crashed counts until it has passed the canary
/// time, so that a loop of crashes is one lasting fault.
pub(crate) fn faults<'a>(state: &State, seen: &'a Observation) -> Vec<(&'a Voter, Fault)> {
    let is_under_way = |change| seen.voters.iter().any(|voter| change_for(state, seen, voter) == Some(change));
    if is_under_way(Change::Rollback) {
        return upgraded(seen).filter(|voter| is_harmed(seen, voter)).map(|voter| (voter, Fault::NewWarning)).collect();
    }
    if !is_under_way(Change::Upgrade) || state.proven_revisions.is_empty() {
        return Vec::new();
    }
    let fault = |voter: &Voter| {
        let has_crashed = voter.pod.as_ref().is_some_and(|pod| pod.restarts_count > 0);
        let is_on_probation = has_crashed && voter.healthy_for_s < Some(seen.canary_s);
        present_fault(seen, voter).or(is_on_probation.then_some(Fault::NotServing))
    };
    upgraded(seen).filter_map(|voter| Some((voter, fault(voter)?))).collect()
}

/// Returns whether all voters serve with the present revision.
pub(crate) fn is_complete(seen: &Observation) -> bool {
    let is_upgraded = |voter: &Voter| !seen.is_outdated(voter) && serves(seen, voter);
    seen.leader.is_some() && seen.revision.is_some() && seen.voters.iter().all(is_upgraded)
}

/// Adds the present revision to the proven revisions if it has earned that. After a rollback, it forgets the revisions
/// that were rolled back.
pub(crate) fn record_proven(proven: &mut Vec<String>, seen: &Observation) {
    let (Some(_), Some(present)) = (&seen.leader, &seen.revision) else { return };
    if proven.is_empty() {
        // If an upgrade has overlapped the bootstrap, the cluster begins with the earlier revision.
        let is_upgrading = seen.voters.iter().any(|voter| seen.is_outdated(voter));
        let first = seen.voters.iter().find(|voter| serves(seen, voter) && seen.is_outdated(voter) == is_upgrading);
        proven.extend(first.and_then(|voter| voter.pod.as_ref()).map(|pod| pod.revision.clone()));
    }
    match proven.iter().position(|revision| revision == present) {
        Some(position) if is_complete(seen) => proven.truncate(position + 1),
        None if is_complete(seen) || has_passed(seen) => proven.push(present.clone()),
        _ => {}
    }
    if proven.len() > REVISIONS_MAX {
        proven.remove(0);
    }
}

/// Remembers since when each voter has been healthy. It isn't stored, so a new controller watches the canary anew.
#[derive(Default)]
pub(crate) struct HealthHistory {
    /// The times by the pod's UID, its count of restarts and the start of its readiness. These two reveal a crash
    /// between two rounds, of the node or of a sidecar.
    healthy_since_s: BTreeMap<(String, u64, Option<i64>), i64>,
}

impl HealthHistory {
    /// Records an observation, and sets its voters' `healthy_for_s`.
    pub(crate) fn update(&mut self, seen: &mut Observation) {
        let earlier = std::mem::take(&mut self.healthy_since_s);
        for index in 0..seen.voters.len() {
            let voter = &seen.voters[index];
            let mut healthy_for_s = None;
            if let (Some(pod), None) = (&voter.pod, present_fault(seen, voter)) {
                let key = (pod.uid.clone(), pod.restarts_count, pod.ready_since_s);
                let since_s = earlier.get(&key).copied().unwrap_or(seen.now_s);
                self.healthy_since_s.insert(key, since_s);
                healthy_for_s = Some(seen.now_s - since_s);
            }
            seen.voters[index].healthy_for_s = healthy_for_s;
        }
    }
}
