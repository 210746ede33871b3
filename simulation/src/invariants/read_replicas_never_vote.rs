//! Every node knows a read replica as one, and no membership has it as a voter.
//!
//! Not here: that a read replica counts for no quorum. `committed_is_durable`, `votes_are_durable` and
//! `log_time_is_right` show that, because they leave read replicas out.

use std::collections::BTreeSet;

use super::{Invariant, Notice, Observation};

#[derive(Default)]
pub(super) struct ReadReplicasNeverVote {
    ids: BTreeSet<u64>,
}

impl Invariant for ReadReplicasNeverVote {
    fn name(&self) -> &'static str {
        "read_replicas_never_vote"
    }

    fn on_notice(&mut self, notice: &Notice) {
        if let Notice::ReadReplica { id } = notice {
            self.ids.insert(*id);
        }
    }

    fn check(&mut self, observation: &Observation) -> Option<String> {
        for member in &observation.status.members {
            let Some(node) = &member.node else { continue };
            if self.ids.contains(&node.node_id) && (member.voter || !node.read_replica) {
                let role = if member.voter { "a voter" } else { "an ordinary learner" };
                return Some(format!("n{} knows the read replica {} as {role}", observation.node + 1, node.node_id));
            }
        }
        None
    }
}
