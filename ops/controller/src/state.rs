//! What the controller remembers, as `state.json` in its Secret.
//!
//! Invariants
//! * A change is stored before anything is done or issued because of it (`controller.rs`).
//! * The phase never goes back, and the highest id never falls.
//! * The cluster id changes only to that of a successor, or back while its recovery is pending (`recovery.rs`).
//! * Neither the name nor the origin of a cluster changes once it has a voter.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::observation::{Leader, Pod, Voter};

/// The version of this format and of the keys beside it in the Secret. Version 1 had no number.
const FORMAT: u32 = 2;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct State {
    format: u32,
    pub(crate) phase: Phase,
    /// The cluster's name in certificates.
    pub(crate) cluster: String,
    /// The backup with which the cluster begins, unless it begins empty.
    pub(crate) restore_source: Option<String>,
    /// The highest id that was given to a node.
    pub(crate) highest_node_id: u64,
    /// The newest node of each voter's pod, by the pod's name.
    pub(crate) voters: BTreeMap<String, EnrolledVoter>,
    /// The node of each replica's pod, by the pod's UID.
    pub(crate) replicas: BTreeMap<String, EnrolledReplica>,
    /// The revisions of the StatefulSet with which voters have served well, the oldest first (`rollout.rs`).
    pub(crate) proven_revisions: Vec<String>,
    /// The recovery that has created the recorded cluster, until that cluster is seen to allow writes.
    pub(crate) pending_recovery: Option<PendingRecovery>,
}

impl State {
    pub(crate) fn new() -> State {
        State { format: FORMAT, ..State::default() }
    }

    pub(crate) fn parse(text: &str) -> Result<State, String> {
        let json: serde_json::Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let format = json["format"].as_u64().unwrap_or(1);
        if format != u64::from(FORMAT) {
            return Err(format!("the state is in format {format}, but this controller supports only format {FORMAT}"));
        }
        serde_json::from_value(json).map_err(|error| error.to_string())
    }

    /// Returns the cluster's id, once the cluster was seen with a quorum.
    pub(crate) fn cluster_id(&self) -> Option<&str> {
        match &self.phase {
            Phase::Running { cluster_id } => Some(cluster_id.as_str()),
            _ => None,
        }
    }

    pub(crate) fn is_proven(&self, pod: &Pod) -> bool {
        self.proven_revisions.contains(&pod.revision)
    }

    /// Returns whether the leader's cluster is about to be recorded in place of another cluster.
    pub(crate) fn is_changing_to(&self, leader: &Leader) -> bool {
        self.cluster_id().is_some_and(|id| id != leader.cluster_id)
    }

    /// Returns whether a voter's enrolled node has left the cluster for good, because of a scale-down.
    pub(crate) fn is_retired(&self, leader: &Leader, voter: &Voter) -> bool {
        // The node may still be a member of the old cluster.
        if self.pending_recovery.is_some() || self.is_changing_to(leader) {
            return false;
        }
        let Some(enrolled) = self.voters.get(&voter.name) else { return false };
        let has_left = leader.member(enrolled.node_id).is_none() && !leader.can_add(enrolled.node_id);
        enrolled.is_scaled_away && has_left && !leader.is_served_by(voter)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// There has never been a cluster. Only in this phase is an empty volume enrolled without a quorum.
    #[default]
    New,
    /// The enrolled voters are the initial members. Their cluster may exist already.
    #[serde(rename = "founding")] // the name in the stored state
    Bootstrapping,
    /// The first voter has yet to restore a backup. No empty cluster is ever bootstrapped from here.
    Restoring,
    /// The first voter has restored a backup. Its cluster may serve already.
    Restored,
    /// The cluster with this id was seen with a quorum.
    Running { cluster_id: String },
}

/// What the controller needs to return to an old cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PendingRecovery {
    /// The clusters that the recovery would supersede, the oldest first.
    pub(crate) old_cluster_ids: Vec<String>,
    /// The voters that were enrolled before the recovery, by the pod's name.
    pub(crate) old_voters: BTreeMap<String, EnrolledVoter>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EnrolledVoter {
    pub(crate) node_id: u64,
    pub(crate) volume_id: u64,
    /// Whether the StatefulSet was scaled down below this voter, and the node hasn't served since. It is stored before
    /// the node is removed, and only such a node's data is ever discarded.
    pub(crate) is_scaled_away: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EnrolledReplica {
    pub(crate) node_id: u64,
    pub(crate) enrolled_at_s: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Running controllers have this text in their Secret, so it must never be edited.
    const STORED_FORMAT_2: &str = r#"{
        "format": 2, "phase": "founding", "cluster": "bank", "restore_source": null, "highest_node_id": 4,
        "voters": {"bank-0": {"node_id": 1, "volume_id": 7, "is_scaled_away": false}},
        "replicas": {"uid-1": {"node_id": 4, "enrolled_at_s": 9}}, "proven_revisions": ["r1"]
    }"#;

    #[test]
    fn a_stored_state_of_format_2_is_read() {
        let state = State::parse(STORED_FORMAT_2).unwrap();
        assert_eq!(state.phase, Phase::Bootstrapping);
        assert_eq!(state.pending_recovery, None);
        assert_eq!(state.voters["bank-0"].volume_id, 7);
        assert_eq!(state.replicas["uid-1"].node_id, state.highest_node_id);
    }
}
