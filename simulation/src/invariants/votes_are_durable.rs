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
    /// The highest id of a leader that was seen: its term and its node id.
    leader: (u64, u64),
}

impl Invariant for VotesAreDurable {
    fn name(&self) -> &'static str {
        "votes_are_durable"
    }

    fn hear(&mut self, notice: &Notice) {
        self.voters.confirm(notice);
    }

    fn check(&mut self, observation: &Observation) -> Option<String> {
        self.voters.hear(observation);
        if observation.status.role == "Leader" {
            self.leader = self.leader.max((observation.status.term, observation.status.leader_id));
        }
        None
    }

    fn check_disks(&mut self, disks: &Disks<'_>) -> Option<String> {
        disks.nodes.iter().filter_map(DurableNode::inspection).for_each(|log| self.voters.read(log));
        let voted = |node: &&DurableNode| {
            let vote = node.inspection().and_then(|log| log.vote);
            let voted_for = vote.map_or((0, 0), |vote| (vote.leader_id.term, vote.leader_id.node_id));
            node.loss != Loss::None || voted_for >= self.leader
        };
        let voted: BTreeSet<u64> = disks.nodes.iter().filter(voted).map(|node| node.id).collect();
        let (term, leader) = self.leader;
        (!self.voters.could_elect(&voted))
            .then(|| format!("node {leader} leads in term {term}, and that vote is durable only on nodes {voted:?}"))
    }
}
