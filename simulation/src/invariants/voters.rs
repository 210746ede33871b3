//! The sets of voters that a run has had, as the logs show them.
//!
//! An entry may be committed by the voters of its own time or by any later ones, so an invariant that needs a quorum
//! asks whether some of these sets had one. Thus invariants hold while members change.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_raft_store::log::Inspection;
use openraft::EntryPayload;

use super::{Notice, Observation};

/// A majority of each of these must agree. Two sets while one replaces the other (joint consensus).
type Configuration = Vec<BTreeSet<u64>>;

#[derive(Default)]
pub(super) struct Voters {
    /// By the index of the entry that named them.
    configurations: BTreeMap<u64, Configuration>,
    /// The indexes of those that were acknowledged to an operator. Any other may be one that a deposed leader never
    /// committed, so it doesn't replace those before it.
    acknowledged: BTreeSet<u64>,
    /// The indexes at which the voters are known for certain. A removed node may keep another entry there for good.
    confirmed: BTreeSet<u64>,
}

impl Voters {
    /// Logs show every change; a leader's status stands in for those that all logs have purged.
    pub(super) fn hear(&mut self, Observation { status, .. }: &Observation) {
        let voters: BTreeSet<u64> = status
            .members
            .iter()
            .filter(|member| member.voter)
            .filter_map(|member| Some(member.node.as_ref()?.node_id))
            .collect();
        let known = self.configurations.values().any(|configuration| configuration.contains(&voters));
        let is_committed = status.committed_index == status.last_log_index;
        if status.role == "Leader" && is_committed && !voters.is_empty() && !known {
            self.configurations.entry(status.last_log_index).or_insert_with(|| vec![voters]);
        }
    }

    pub(super) fn read(&mut self, log: &Inspection) {
        for entry in &log.entries {
            if let EntryPayload::Membership(membership) = &entry.payload
                && !self.confirmed.contains(&entry.log_id.index)
            {
                self.configurations.insert(entry.log_id.index, membership.get_joint_config().clone());
            }
        }
    }

    /// Notes the voters that an operator has found committed.
    pub(super) fn confirm(&mut self, notice: &Notice) {
        if let Notice::VotersCommitted { log_index, voters } = notice {
            self.configurations.insert(*log_index, vec![voters.clone()]);
            self.acknowledged.insert(*log_index);
            self.confirmed.insert(*log_index);
        }
    }

    /// Notes that the newest configuration was acknowledged.
    pub(super) fn acknowledge(&mut self) {
        self.acknowledged.extend(self.configurations.keys().next_back());
    }

    /// Whether `nodes` were enough to commit the entry at `index`, then or later.
    pub(super) fn could_commit(&self, index: u64, nodes: &BTreeSet<u64>) -> bool {
        let certain = self.acknowledged.range(..=index).next_back().copied().unwrap_or(0);
        let then = self.configurations.range(..=certain).next_back();
        let later = self.configurations.range(certain + 1..);
        self.configurations.is_empty() || then.into_iter().chain(later).any(|(_, sets)| is_quorum(sets, nodes))
    }

    /// Whether `nodes` were enough to elect a leader at some time.
    pub(super) fn could_elect(&self, nodes: &BTreeSet<u64>) -> bool {
        self.configurations.is_empty() || self.configurations.values().any(|sets| is_quorum(sets, nodes))
    }
}

fn is_quorum(sets: &Configuration, nodes: &BTreeSet<u64>) -> bool {
    sets.iter().all(|set| set.intersection(nodes).count() * 2 > set.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(configurations: &[(u64, &[&[u64]])]) -> Voters {
        let set = |ids: &&[u64]| ids.iter().copied().collect();
        let sets = |(index, sets): &(u64, &[&[u64]])| (*index, sets.iter().map(set).collect());
        Voters { configurations: configurations.iter().map(sets).collect(), ..Voters::default() }
    }

    #[test]
    fn a_quorum_is_a_majority_of_each_voter_set_of_a_current_or_later_membership() {
        let mut voters = voters(&[(0, &[&[1, 2, 3]]), (10, &[&[1, 2, 3], &[2, 3, 4]]), (11, &[&[2, 3, 4]])]);
        assert!(voters.could_commit(11, &[1, 2].into()), "the change may have been truncated");
        voters.acknowledge();
        let could = |index, nodes: &[u64]| voters.could_commit(index, &nodes.iter().copied().collect());
        assert!(could(5, &[1, 2]), "of its own time");
        assert!(could(5, &[3, 4]), "of those that came later");
        assert!(!could(11, &[1, 2]), "one that is no voter any more doesn't count");
        assert!(!could(5, &[1, 4]), "each is one of three");
    }
}
