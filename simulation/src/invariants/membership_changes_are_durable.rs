//! A membership change that was acknowledged to an operator is missing from at most half of the members' durable logs.
//! Otherwise an operator could switch off a node that the cluster still counts on.
//!
//! Raft promises more: a majority of the voters has the change. But this check counts the nodes that are meant to be
//! voters, which may include learners and exclude a voter that is being replaced. So it accepts exactly half.
//!
//! Not here: the exact quorum of each committed entry, membership entries included (`committed_is_durable.rs`).

use openraft::EntryPayload;

use super::{AcknowledgedMember, Disks, DurableNode, Invariant};

#[derive(Default)]
pub(super) struct MembershipChangesAreDurable;

impl Invariant for MembershipChangesAreDurable {
    fn name(&self) -> &'static str {
        "membership_changes_are_durable"
    }

    fn check_disks(&mut self, disks: &Disks<'_>) -> Option<String> {
        disks.acknowledged_members.iter().find_map(|change| check_change(change, disks.nodes))
    }
}

/// Describes the violation if the logs of more than half of the voters contradict an acknowledged change.
fn check_change(change: &AcknowledgedMember, nodes: &[DurableNode]) -> Option<String> {
    let mut voters_count = 0;
    let mut contradicting = Vec::new();
    for node in nodes {
        // Removed nodes don't count: they are the last to learn of their removal.
        let is_removed_by_change = !change.voter && node.id == change.id;
        if !node.voter || is_removed_by_change {
            continue;
        }
        voters_count += 1;
        if contradicts(node, change) {
            contradicting.push(node.id);
        }
    }

    if contradicting.len() * 2 > voters_count {
        let id = change.id;
        let state = if change.voter { "a voter" } else { "removed" };
        return Some(format!("node {id} was acknowledged as {state}, and is not so on the disks of {contradicting:?}"));
    }
    None
}

/// Returns whether the newest membership in a node's log lacks the change. A log that is unusable, or has purged all
/// its memberships, contradicts nothing.
fn contradicts(node: &DurableNode, change: &AcknowledgedMember) -> bool {
    let Some(log) = node.inspection() else { return false };
    for entry in log.entries.iter().rev() {
        if let EntryPayload::Membership(membership) = &entry.payload {
            let is_member = membership.nodes().any(|(id, _)| *id == change.id);
            let is_voter = membership.voter_ids().any(|id| id == change.id);
            return if change.voter { !is_voter } else { is_member };
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use jangbu_proto::entry::NodeInfo;
    use jangbu_raft_store::{Entry, log::Inspection, log_id};

    use super::*;
    use crate::invariants::Loss;

    /// Returns a node whose log has these members.
    fn node(id: u64, voter: bool, members: &[u64]) -> DurableNode {
        let nodes: BTreeMap<u64, NodeInfo> = members.iter().map(|id| (*id, NodeInfo::default())).collect();
        let voters: BTreeSet<u64> = members.iter().copied().collect();
        let payload = EntryPayload::Membership(openraft::Membership::new(vec![voters], nodes).unwrap());
        let entries = vec![Entry { log_id: log_id(1, 1, 5), payload }];
        let log = Inspection { vote: None, committed: None, purged: None, entries };
        DurableNode { node: id as usize - 1, id, voter, loss: Loss::None, log: Ok(Some(log)) }
    }

    fn is_violation(nodes: &[DurableNode], change: AcknowledgedMember) -> bool {
        MembershipChangesAreDurable
            .check_disks(&Disks { nodes, committed: 0, acknowledged_members: &[change] })
            .is_some()
    }

    #[test]
    fn a_change_that_most_remaining_members_lack_is_a_violation() {
        let change = || AcknowledgedMember { id: 3, voter: false };
        let before = [1, 2, 3];
        let after = [1, 2];
        assert!(!is_violation(&[node(1, true, &after), node(2, true, &after), node(3, false, &before)], change()));
        assert!(is_violation(&[node(1, true, &before), node(2, true, &before), node(3, false, &before)], change()));
    }

    /// Node 1 was removed earlier, so its old disk must not count against the removal of node 3.
    #[test]
    fn a_removed_node_does_not_count() {
        let before = [2, 3, 4, 5];
        let after = [2, 4, 5];
        let nodes = [node(1, false, &[1, 2, 3]), node(2, true, &after), node(4, true, &before), node(5, true, &after)];
        assert!(!is_violation(&nodes, AcknowledgedMember { id: 3, voter: false }));
    }
}
