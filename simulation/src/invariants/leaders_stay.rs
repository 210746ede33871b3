//! A leader is replaced only for a reason: each change of the leader is charged to a recent fault, and each fault pays
//! for a limited number of changes (`impact.rs`).
//!
//! A fault of other nodes is no reason to replace a leader, unless such faults together leave it without a quorum.

use std::collections::BTreeSet;

use super::impact::leader_changes_max;
use crate::{injected_fault::InjectedFault, time::as_seconds};

pub const NAME: &str = "leaders_stay";

/// How long after its end a fault can cause an election on `metro`. A node delays its campaigns for up to 6 s.
pub const AFTERMATH_MS: u64 = 8_000;

/// These faults can replace any leader, whichever nodes they name.
const AFFECT_ANY_LEADER: &[&str] = &[
    "bridge",
    "falls-behind",
    "leader-deposed-growing",
    "partition",
    "replace",
    "snapshot-cut",
    "snapshot-damaged",
    "snapshot-foreign",
];

/// A node may notice these faults at any later time.
const LATENT: &[&str] = &["clock-jump", "damage", "wrong-digest"];

/// The first report of a new leader.
#[derive(Debug, Clone, Copy)]
pub struct Election {
    pub at_ns: u64,
    pub leader: usize,
}

/// A fault, and how many further changes it justifies.
struct Budget<'a> {
    fault: &'a InjectedFault,
    until_ns: u64,
    changes_count: u32,
}

/// Returns the time and the description of the first change of the leader that no fault justifies.
pub fn check(
    elections: &[Election],
    faults: &[InjectedFault],
    voters_count: usize,
    aftermath_ns: u64,
) -> Option<(u64, String)> {
    let mut budgets = Vec::new();
    for fault in faults.iter().filter(|fault| leader_changes_max(fault.kind) > 0) {
        let until_ns = if LATENT.contains(&fault.kind) { u64::MAX } else { fault.to_ns.saturating_add(aftermath_ns) };
        budgets.push(Budget { fault, until_ns, changes_count: leader_changes_max(fault.kind) });
    }

    for pair in elections.windows(2) {
        let old_leader = pair[0].leader;
        let Election { at_ns, leader } = pair[1];
        let mut recent = Vec::from_iter(budgets.iter_mut());
        recent.retain(|budget| (budget.fault.from_ns..=budget.until_ns).contains(&at_ns));

        let mut affected = BTreeSet::from_iter(recent.iter().flat_map(|budget| budget.fault.nodes.iter().copied()));
        affected.remove(&old_leader);
        let may_have_lost_quorum = 2 * affected.len() > voters_count;
        recent.retain(|budget| {
            let InjectedFault { kind, nodes, .. } = budget.fault;
            let affects_leader = nodes.is_empty() || nodes.contains(&old_leader) || AFFECT_ANY_LEADER.contains(kind);
            budget.changes_count > 0 && (affects_leader || may_have_lost_quorum)
        });

        // Charging the leader's own fault, and then the oldest fault, leaves the most for later changes.
        recent.sort_by_key(|budget| (!budget.fault.nodes.contains(&old_leader), budget.until_ns));
        let Some(budget) = recent.first_mut() else {
            let text = format!(
                "n{} replaced the leader n{} at {:.3} s, and no recent fault justifies another election",
                leader + 1,
                old_leader + 1,
                as_seconds(at_ns)
            );
            return Some((at_ns, text));
        };
        budget.changes_count -= 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether faults from 10 to 20 ns justify the changes among three voters, of which node 0 leads first.
    fn are_justified(faults: &[(&'static str, usize)], changes: &[(u64, usize)]) -> bool {
        let fault =
            |&(kind, node)| InjectedFault { kind, from_ns: 10, to_ns: 20, nodes: vec![node], ..Default::default() };
        let elections = [&[(0, 0)], changes].concat().into_iter().map(|(at_ns, leader)| Election { at_ns, leader });
        check(&Vec::from_iter(elections), &Vec::from_iter(faults.iter().map(fault)), 3, 5).is_none()
    }

    #[test]
    fn a_change_needs_a_recent_fault_of_the_leader_or_of_its_quorum() {
        assert!(are_justified(&[("kill", 0)], &[(25, 1)]));
        assert!(are_justified(&[("kill", 1), ("kill", 2)], &[(25, 1)]));
        assert!(!are_justified(&[("kill", 0)], &[(26, 1)]), "the fault is too old");
        assert!(!are_justified(&[("kill", 2)], &[(15, 1)]), "only a follower has failed");
        assert!(!are_justified(&[("kill", 0)], &[(15, 0), (16, 1)]), "the budget is used up");
    }
}
