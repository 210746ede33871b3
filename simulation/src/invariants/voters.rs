//! The sets of voters that a run has had, as the logs show them.
//!
//! An entry may be committed by the voters of its own time or by any later ones, so an invariant that needs a quorum
//! asks whether some of these sets had one. Thus invariants hold while members change.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_raft_store::log::Inspection;
use openraft::EntryPayload;

use super::{Notice, Observation, member_id};

/// Sets of voters, of each of which a majority must agree. There are two sets during a change (joint consensus).
type Configuration = Vec<BTreeSet<u64>>;

#[derive(Default)]
pub(super) struct Voters {
    /// The configurations, by the index of the entry that named them.
    configurations: BTreeMap<u64, Configuration>,
    /// The indexes of the configurations that were acknowledged to an operator. Any other configuration may come from a
    /// deposed leader that never committed it, so it doesn't replace those before it.
    acknowledged: BTreeSet<u64>,
    /// The indexes at which the voters are known for certain. A removed node may keep another entry there for good.
    confirmed: BTreeSet<u64>,
}

impl Voters {
    /// Adds the voters that a leader reports, if they are new and its whole log is committed. This covers the changes
    /// that all logs have purged before the disks were checked.
    pub(super) fn learn_from_status(&mut self, Observation { status, .. }: &Observation) {
        let voting_members = status.members.iter().filter(|member| member.voter);
        let voters: BTreeSet<u64> = voting_members.filter_map(member_id).collect();

        let is_known = self.configurations.values().any(|configuration| configuration.contains(&voters));
        let is_committed = status.committed_index == status.last_log_index;
        if status.role == "Leader" && is_committed && !voters.is_empty() && !is_known {
            self.configurations.entry(status.last_log_index).or_insert_with(|| vec![voters]);
        }
    }

    /// Adds the configurations in a durable log, except at indexes whose voters are confirmed.
    pub(super) fn learn_from_log(&mut self, log: &Inspection) {
        for entry in &log.entries {
            if let EntryPayload::Membership(membership) = &entry.payload
                && !self.confirmed.contains(&entry.log_id.index)
            {
                self.configurations.insert(entry.log_id.index, membership.get_joint_config().clone());
            }
        }
    }

    /// Notes the voters that an operator has found committed.
    pub(super) fn learn_from_notice(&mut self, notice: &Notice) {
        if let Notice::VotersCommitted { log_index, voters } = notice {
            self.configurations.insert(*log_index, vec![voters.clone()]);
            self.acknowledged.insert(*log_index);
            self.confirmed.insert(*log_index);
        }
    }

    /// Notes that the newest configuration was acknowledged.
    pub(super) fn acknowledge(&mut self) {
        if let Some((&newest_index, _)) = self.configurations.last_key_value() {
            self.acknowledged.insert(newest_index);
        }
    }

    /// Returns whether `nodes` were enough to commit the entry at `index`: as a quorum of the last configuration that
    /// was acknowledged up to that index, or of any later one. While no voters are known, any nodes are enough.
    pub(super) fn could_commit(&self, index: u64, nodes: &BTreeSet<u64>) -> bool {
        if self.configurations.is_empty() {
            return true;
        }

        let last_acknowledged = self.acknowledged.range(..=index).next_back();
        let certain_index = last_acknowledged.copied().unwrap_or(0);
        let certain = self.configurations.range(..=certain_index).next_back();
        let later = self.configurations.range(certain_index + 1..);
        let mut possible = certain.into_iter().chain(later);
        possible.any(|(_, sets)| is_quorum(sets, nodes))
    }

    /// Returns whether `nodes` were enough to elect a leader at some time.
    pub(super) fn could_elect(&self, nodes: &BTreeSet<u64>) -> bool {
        self.configurations.is_empty() || self.configurations.values().any(|sets| is_quorum(sets, nodes))
    }
}

/// Returns whether `nodes` include a majority of each set of voters.
fn is_quorum(sets: &Configuration, nodes: &BTreeSet<u64>) -> bool {
    sets.iter().all(|set| set.intersection(nodes).count() * 2 > set.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_a_majority_of_each_voter_set_of_a_current_or_later_membership() {
        let old = BTreeSet::from([1, 2, 3]);
        let new = BTreeSet::from([2, 3, 4]);
        let joint = vec![old.clone(), new.clone()];
        let configurations = BTreeMap::from([(0, vec![old]), (10, joint), (11, vec![new])]);
        let mut voters = Voters { configurations, ..Voters::default() };
        assert!(voters.could_commit(11, &[1, 2].into()), "the change may have been truncated");

        voters.acknowledge();
        let could = |index, nodes: &[u64]| voters.could_commit(index, &nodes.iter().copied().collect());
        assert!(could(5, &[1, 2]), "a majority of the old voters");
        assert!(could(5, &[3, 4]), "a majority of the new voters");
        assert!(!could(11, &[1, 2]), "node 1 is not a voter any more");
        assert!(!could(5, &[1, 4]), "a majority of neither set");
    }
}
