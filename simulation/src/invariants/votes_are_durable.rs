//! A leader was elected by votes that would survive a power failure of all machines: a quorum of voters has its leader
//! id or a higher one on disk. Source: Raft, "persistent state"; a vote that is given before it is durable can be given
//! twice.
//!
//! A node whose synced data the plan destroyed counts as if it still had its vote.

use std::collections::BTreeSet;

use super::{Disks, DurableNode, Invariant, Loss, Notice, Observation, voters::Voters};

#[derive(Default)]
pub(super) struct VotesAreDurable {
    voters: Voters,
    /// The highest id of a leader that was seen.
    leader: LeaderId,
}

/// Leader ids are ordered by term, and then by node id. The default is below the id of any leader.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct LeaderId {
    term: u64,
    node_id: u64,
}

impl Invariant for VotesAreDurable {
    fn name(&self) -> &'static str {
        "votes_are_durable"
    }

    fn on_notice(&mut self, notice: &Notice) {
        self.voters.learn_from_notice(notice);
    }

    fn check(&mut self, observation: &Observation) -> Option<String> {
        self.voters.learn_from_status(observation);
        let status = &observation.status;
        if status.role == "Leader" {
            self.leader = self.leader.max(LeaderId { term: status.term, node_id: status.leader_id });
        }
        None
    }

    fn check_disks(&mut self, disks: &Disks<'_>) -> Option<String> {
        let mut voted = BTreeSet::new();
        for node in disks.nodes {
            if let Some(log) = node.inspection() {
                self.voters.learn_from_log(log);
            }
            if node.loss != Loss::None || durable_vote(node) >= self.leader {
                voted.insert(node.id);
            }
        }

        if self.voters.could_elect(&voted) {
            return None;
        }
        let LeaderId { term, node_id } = self.leader;
        Some(format!("node {node_id} leads in term {term}, and that vote is durable only on nodes {voted:?}"))
    }
}

/// Returns the leader for which a node's disk has a vote, or the lowest id if it has no vote.
fn durable_vote(node: &DurableNode) -> LeaderId {
    match node.inspection().and_then(|log| log.vote) {
        Some(vote) => LeaderId { term: vote.leader_id.term, node_id: vote.leader_id.node_id },
        None => LeaderId::default(),
    }
}
