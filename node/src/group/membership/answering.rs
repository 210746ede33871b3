//! Checks that enough members are responding for the leader to safely change the voters or transfer the leadership.
//!
//! Not here: contacting the members (`membership.rs`).

use std::collections::BTreeSet;

use jangbu_proto::reason;

use crate::{
    error::CallError,
    status::{health::list_nodes, quorum},
};

/// A planned change of the voters.
pub(super) struct VoterChange {
    pub(super) before: BTreeSet<u64>,
    pub(super) after: BTreeSet<u64>,
    /// Whether the change may leave only one voter that answers, and so no second copy of new entries.
    pub(super) allows_single_voter: bool,
}

impl VoterChange {
    /// Refuses the change unless it can be committed by the `answering` nodes, and leaves them a quorum.
    pub(super) fn check(&self, answering: &BTreeSet<u64>) -> Result<(), CallError> {
        if let Some(silent) = self.after.difference(&self.before).find(|promoted| !answering.contains(promoted)) {
            let message =
                format!("node {silent} isn't responding to the leader, so it can't be promoted; start it or remove it");
            return Err(CallError::precondition(reason::LAGGING, message));
        }
        check_majority("before the change", &self.before, answering)?;
        check_majority("after the change", &self.after, answering)?;
        if self.after.intersection(answering).count() < 2 && !self.allows_single_voter {
            let message = "only one voter would remain, with no redundancy; use --force to override";
            return Err(CallError::precondition(reason::NO_QUORUM_LEFT, message));
        }
        Ok(())
    }
}

/// Refuses a transfer of the leadership unless the successor answers, and with it a majority that can elect it.
pub(super) fn check_successor(
    voters: &BTreeSet<u64>,
    successor: u64,
    answering: &BTreeSet<u64>,
) -> Result<(), CallError> {
    if !answering.contains(&successor) {
        let message = format!("node {successor} isn't responding to the leader, so leadership was not transferred");
        return Err(CallError::precondition(reason::LAGGING, message));
    }
    check_majority("for the election", voters, answering)
}

fn check_majority(when: &str, voters: &BTreeSet<u64>, answering: &BTreeSet<u64>) -> Result<(), CallError> {
    let answering_count = voters.intersection(answering).count();
    let majority = quorum::majority(voters.len());
    if answering_count >= majority {
        return Ok(());
    }
    let silent = list_nodes(voters.difference(answering).copied());
    let mut message =
        format!("{when}, {answering_count} of {} voters are responding; {majority} are needed", voters.len());
    if !silent.is_empty() {
        message += &format!(" (no response from {silent})");
    }
    Err(CallError::precondition(reason::NO_QUORUM_LEFT, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(before: &[u64], after: &[u64], answering: &[u64]) -> bool {
        let set = |ids: &[u64]| ids.iter().copied().collect();
        VoterChange { before: set(before), after: set(after), allows_single_voter: false }
            .check(&set(answering))
            .is_ok()
    }

    #[test]
    fn a_promoted_node_must_answer_even_if_the_quorum_does_not_need_it() {
        assert!(is_allowed(&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 4]));
        assert!(!is_allowed(&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3]));
    }

    #[test]
    fn a_majority_must_answer_before_and_after_the_change() {
        assert!(!is_allowed(&[1, 2, 3], &[1, 2, 3, 4, 5], &[1, 4, 5]), "before");
        assert!(!is_allowed(&[1, 2, 3], &[1, 2], &[1, 3]), "after");
    }

    #[test]
    fn a_dead_voter_can_be_removed() {
        assert!(is_allowed(&[1, 2, 3], &[1, 2], &[1, 2]));
    }
}
