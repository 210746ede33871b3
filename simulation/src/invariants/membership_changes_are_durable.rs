//! A membership change that was acknowledged to an operator is in the durable logs of a majority of the members.
//! Otherwise an operator could switch off a node that the cluster still counts on.

use openraft::EntryPayload;

use super::{AcknowledgedMember, Disks, DurableNode, Invariant};

#[derive(Default)]
pub(super) struct MembershipChangesAreDurable;

impl Invariant for MembershipChangesAreDurable {
    fn name(&self) -> &'static str {
        "membership_changes_are_durable"
    }

    fn check_disks(&mut self, disks: &Disks<'_>) -> Option<String> {
        disks.told.iter().find_map(|told| {
            // Removed nodes don't count: they are the last to hear of their removal.
            let members = || disks.nodes.iter().filter(|node| node.voter && (told.voter || node.id != told.id));
            let against: Vec<u64> =
                members().filter(|node| agrees(node, told) == Some(false)).map(|node| node.id).collect();
            let asked = members().count();
            let state = if told.voter { "a voter" } else { "removed" };
            (against.len() * 2 > asked).then(|| {
                format!("node {} was acknowledged as {state}, and is not so on the disks of {against:?}", told.id)
            })
        })
    }
}

/// Whether a node's log agrees; `None` if it holds no membership change any more.
fn agrees(node: &DurableNode, told: &AcknowledgedMember) -> Option<bool> {
    let entries = node.inspection()?.entries.iter().rev();
    let membership = entries.into_iter().find_map(|entry| match &entry.payload {
        EntryPayload::Membership(membership) => Some(membership),
        _ => None,
    })?;
    let is_member = membership.nodes().any(|(id, _)| *id == told.id);
    let is_voter = membership.voter_ids().any(|id| id == told.id);
    Some(if told.voter { is_voter } else { !is_member })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use jangbu_proto::entry::NodeInfo;
    use jangbu_raft_store::{Entry, log::Inspection, log_id};

    use super::*;
    use crate::invariants::Loss;

    /// A node whose log has these members.
    fn node(id: u64, voter: bool, members: &[u64]) -> DurableNode {
        let nodes: BTreeMap<u64, NodeInfo> = members.iter().map(|id| (*id, NodeInfo::default())).collect();
        let voters: BTreeSet<u64> = members.iter().copied().collect();
        let payload = EntryPayload::Membership(openraft::Membership::new(vec![voters], nodes).unwrap());
        let entries = vec![Entry { log_id: log_id(1, 1, 5), payload }];
        let log = Inspection { vote: None, committed: None, purged: None, entries };
        DurableNode { node: id as usize - 1, id, voter, loss: Loss::None, log: Ok(Some(log)) }
    }

    fn broken(nodes: &[DurableNode], told: AcknowledgedMember) -> bool {
        MembershipChangesAreDurable.check_disks(&Disks { nodes, committed: 0, told: &[told] }).is_some()
    }

    #[test]
    fn a_majority_of_the_remaining_members_must_store_the_change() {
        let told = || AcknowledgedMember { id: 3, voter: false };
        let (before, after) = ([1, 2, 3], [1, 2]);
        assert!(!broken(&[node(1, true, &after), node(2, true, &after), node(3, false, &before)], told()));
        assert!(broken(&[node(1, true, &before), node(2, true, &before), node(3, false, &before)], told()));
    }

    /// Node 1 was removed earlier, so its old disk must not count against the removal of node 3.
    #[test]
    fn a_removed_node_does_not_count() {
        let (before, after) = ([2, 3, 4, 5], [2, 4, 5]);
        let nodes = [node(1, false, &[1, 2, 3]), node(2, true, &after), node(4, true, &before), node(5, true, &after)];
        assert!(!broken(&nodes, AcknowledgedMember { id: 3, voter: false }));
    }
}
