//! What the controller remembers, as `state.json` in its Secret.
//!
//! Invariants
//! * A change is stored before anything is done or issued because of it (`controller.rs`).
//! * The phase never goes back, and the highest id never falls.
//! * The authorities never change, and neither does the origin of a cluster that has a voter.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    config::VOTERS_MIN,
    observation::{Leader, Observation, Voter},
    problems::{Problem, Reason},
    rollout,
};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) phase: Phase,
    /// What the nodes trust. It is recorded before the first certificate is issued.
    pub(crate) trust: Option<Trust>,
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
}

impl State {
    /// Records what later decisions must know about an observation.
    pub(crate) fn learn(&mut self, seen: &Observation) {
        rollout::record_proven(&mut self.proven_revisions, seen);
        let Some(leader) = &seen.leader else { return };
        for (name, enrolled) in &mut self.voters {
            match seen.voters.iter().find(|voter| voter.name == *name) {
                None if seen.voters.len() >= VOTERS_MIN => enrolled.is_scaled_away = true,
                Some(voter) if leader.is_served_by(voter) => enrolled.is_scaled_away = false,
                _ => {}
            }
        }
    }

    /// Returns whether a voter's enrolled node has left the cluster for good, because of a scale-down.
    pub(crate) fn is_retired(&self, leader: &Leader, voter: &Voter) -> bool {
        let Some(enrolled) = self.voters.get(&voter.name) else { return false };
        enrolled.is_scaled_away && leader.member(enrolled.node_id).is_none() && !leader.can_add(enrolled.node_id)
    }

    /// Records the configured authorities and backup. Fails if they contradict what is recorded.
    pub(crate) fn accept(&mut self, trust: Trust, restore_source: Option<&str>) -> Result<(), Problem> {
        let recorded = self.trust.get_or_insert_with(|| trust.clone());
        if *recorded != trust {
            return Err(Problem::new(Reason::AuthorityChanged, &recorded.cluster));
        }
        let origin = self.restore_source.as_deref();
        let has_begun = !self.voters.is_empty() || !matches!(self.phase, Phase::New | Phase::Restoring);
        match restore_source {
            Some(source) if !has_begun => {
                self.phase = Phase::Restoring;
                self.restore_source = Some(source.to_owned());
                Ok(())
            }
            Some(source) if origin != Some(source) => {
                Err(Problem::new(Reason::RestoreRefused, origin.unwrap_or("empty volumes")))
            }
            None if self.phase == Phase::Restoring => {
                Err(Problem::new(Reason::RestoreUnfinished, origin.unwrap_or_default()))
            }
            _ => Ok(()),
        }
    }
}

/// The cluster's name, and the certificates of its authorities (PEM).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Trust {
    pub(crate) cluster: String,
    pub(crate) client_authority: String,
    pub(crate) peer_authority: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// There has never been a cluster. Only in this phase is an empty volume enrolled without a quorum.
    #[default]
    New,
    /// The enrolled voters are the founders. Their cluster may exist already.
    Founding,
    /// The first voter has yet to restore a backup. No empty cluster is ever founded from here.
    Restoring,
    /// The first voter has restored a backup. Its cluster may serve already.
    Restored,
    /// The cluster with this id was seen with a quorum.
    Running { cluster_id: String },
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
