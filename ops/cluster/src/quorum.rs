//! The tools' arithmetic for quorums: the size of a majority, the confirmed leader and the quorum margin.

use std::collections::BTreeSet;

use crate::nodes::{Node, NodeStatus, newest_status, statuses};

/// Returns the smallest number that is more than half of `count`.
pub fn majority(count: usize) -> usize {
    count / 2 + 1
}

/// Returns the id of the most recent leader that a quorum has confirmed, if there is one.
pub fn confirmed_leader(nodes: &[Node]) -> Option<u64> {
    // A ready node has heard from a quorum under its leader, which may be out of reach from here. A leader that has
    // lost its quorum leads no node, whether or not it knows that.
    let leaders = statuses(nodes).filter_map(|status| match status.role.as_str() {
        "Leader" if status.has_quorum() => Some((status.term, status.node_id)),
        "Leader" => None,
        _ if status.ready && status.leader_id > 0 => Some((status.term, status.leader_id)),
        _ => None,
    });
    leaders.max().map(|(_term, id)| id)
}

/// Returns the number of voters that may still fail before writes stop, or `None` if no node responded. A negative
/// number says how many are missing.
pub fn margin(nodes: &[Node]) -> Option<i64> {
    let voter_ids = &newest_status(nodes)?.voters;
    let voters = || statuses(nodes).filter(|status| voter_ids.contains(&status.node_id));
    let has_leader = confirmed_leader(nodes).is_some();
    let with_lost_entries = members_with_lost_entries(nodes);
    // Without a leader no voter serves, but each one that responds can help to elect a leader.
    let is_available = |status: &&NodeStatus| match has_leader {
        true => status.serves(),
        false => !with_lost_entries.contains(&status.node_id),
    };
    let available_count = voters().filter(is_available).filter(|status| !status.is_disk_stalled).count();
    let margin = available_count as i64 - majority(voter_ids.len()) as i64;

    // A ready node proves that a quorum responds, even if this command can't reach all of its voters. But a voter
    // responds even while its disk is stalled.
    let has_stalled_voter = voters().any(|status| status.is_disk_stalled);
    if !has_stalled_voter && statuses(nodes).any(|status| status.ready) {
        return Some(margin.max(0));
    }
    Some(margin)
}

/// Returns the members that any node has seen to lose acknowledged entries. They must not vote again.
pub(crate) fn members_with_lost_entries(nodes: &[Node]) -> BTreeSet<u64> {
    statuses(nodes).flat_map(|status| status.members_with_lost_entries.iter().copied()).collect()
}
