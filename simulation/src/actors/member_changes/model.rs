//! A model of the rules for changes of members, and the search for an order of requests that explains a membership.
//!
//! The model says only what must be refused. A cluster may refuse more, as when a node answers too late.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_proto::cluster::v1::StatusReply;

use super::{index_of, second_peer_address};
use crate::marks::{self, Mark};

/// An operator's request. A node is named by its host's number, which is also its id unless the node is unfit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Request {
    Add(Vec<u64>),
    Promote(Vec<u64>),
    Remove {
        id: u64,
        force: bool,
    },
    Update(u64),
    MoveLeader(u64),
    /// The first of these nodes is asked to create a cluster of all. At least one of them is a voter.
    Initialize(Vec<u64>),
}

impl Request {
    pub(super) fn removes(&self, node: u64) -> bool {
        matches!(self, Request::Remove { id, .. } if *id == node)
    }
}

/// A member's role. The order matters: no request moves a member to an earlier role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    ReadReplica,
    Learner,
    Voter,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Membership {
    pub(super) roles: BTreeMap<u64, Role>,
    /// The members that are recorded with their second address.
    pub(super) moved: BTreeSet<u64>,
    /// The highest id that a member has ever had.
    pub(super) highest_id: u64,
}

/// What the simulator knows about the nodes without asking them.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeFacts {
    /// The nodes that were down or cut off from before the requests until their responses.
    pub(super) unreachable: BTreeSet<u64>,
    /// The nodes that advertise their second address.
    pub(super) moved: BTreeSet<u64>,
    /// The nodes that must never become members, because they have another node's id.
    pub(super) unfit: BTreeSet<u64>,
}

/// A rule that forbids a request is named by the mark that counts its refusals.
type Rule = &'static Mark;

fn require(condition: bool, rule: Rule) -> Result<(), Rule> {
    if condition { Ok(()) } else { Err(rule) }
}

/// Requires that more than half of these voters aren't known to be unreachable.
fn require_majority(voters: &BTreeSet<u64>, facts: &NodeFacts) -> Result<(), Rule> {
    let answering_count = voters.difference(&facts.unreachable).count();
    require(answering_count * 2 > voters.len(), &marks::REFUSED_NO_QUORUM)
}

impl Membership {
    /// Returns the membership that a node's status reports.
    pub(super) fn of(status: &StatusReply) -> Self {
        let mut membership = Membership { highest_id: status.highest_node_id, ..Membership::default() };
        for member in &status.members {
            let Some(node) = &member.node else { continue };
            let role = if member.voter {
                Role::Voter
            } else if node.read_replica {
                Role::ReadReplica
            } else {
                Role::Learner
            };
            membership.roles.insert(node.node_id, role);
            if node.peer_address == second_peer_address(index_of(node.node_id)) {
                membership.moved.insert(node.node_id);
            }
        }
        membership
    }

    pub(super) fn role(&self, id: u64) -> Option<Role> {
        self.roles.get(&id).copied()
    }

    pub(super) fn ids(&self, role: Role) -> BTreeSet<u64> {
        self.roles.keys().copied().filter(|id| self.role(*id) == Some(role)).collect()
    }

    /// Returns whether a node can never be a member again, because it was removed or its id was skipped.
    pub(super) fn excludes(&self, id: u64) -> bool {
        id <= self.highest_id && self.role(id).is_none()
    }

    /// Returns the membership after a request, or the rule that forbids the request.
    pub(super) fn after(&self, request: &Request, facts: &NodeFacts) -> Result<Membership, Rule> {
        let mut next = self.clone();
        match request {
            Request::Add(ids) => next.add(ids, facts)?,
            Request::Promote(ids) => next.promote(ids, facts)?,
            Request::Remove { id, force } => next.remove(*id, *force, facts)?,
            Request::Update(id) => next.update(*id, facts)?,
            Request::MoveLeader(id) => {
                require(self.role(*id) == Some(Role::Voter), &marks::REFUSED_SUCCESSOR)?;
                require(!facts.unreachable.contains(id), &marks::REFUSED_SUCCESSOR)?;
            }
            Request::Initialize(_) => return Err(&marks::REFUSED_INITIALIZE),
        }
        Ok(next)
    }

    /// Adds nodes as learners. Each must be fit, not excluded, and named only once. Members keep their roles.
    fn add(&mut self, ids: &[u64], facts: &NodeFacts) -> Result<(), Rule> {
        for (position, id) in ids.iter().enumerate() {
            require(!facts.unfit.contains(id), &marks::REFUSED_UNFIT)?;
            require(!self.excludes(*id), &marks::REFUSED_USED_ID)?;
            require(!ids[..position].contains(id), &marks::REFUSED_USED_ID)?;
        }
        for &id in ids {
            self.roles.entry(id).or_insert(Role::Learner);
            self.highest_id = self.highest_id.max(id);
        }
        Ok(())
    }

    /// Makes learners voters. Each of them must answer, and so must a majority of the old voters.
    fn promote(&mut self, ids: &[u64], facts: &NodeFacts) -> Result<(), Rule> {
        let old_voters = self.ids(Role::Voter);
        for &id in ids.iter().filter(|id| !old_voters.contains(*id)) {
            require(self.role(id).is_some(), &marks::REFUSED_UNKNOWN)?;
            require(self.role(id) != Some(Role::ReadReplica), &marks::REFUSED_REPLICA_VOTE)?;
            require(!facts.unreachable.contains(&id), &marks::REFUSED_SILENT_LEARNER)?;
            require_majority(&old_voters, facts)?;
            self.roles.insert(id, Role::Voter);
        }
        Ok(())
    }

    /// Removes a node. The removal of a voter needs a majority of the old and of the new voters, and `force` if a
    /// single voter remains.
    fn remove(&mut self, id: u64, force: bool, facts: &NodeFacts) -> Result<(), Rule> {
        require(id <= self.highest_id, &marks::REFUSED_UNKNOWN)?;
        let old_voters = self.ids(Role::Voter);
        self.roles.remove(&id);
        self.moved.remove(&id);
        if !old_voters.contains(&id) {
            return Ok(());
        }

        let new_voters = self.ids(Role::Voter);
        require_majority(&old_voters, facts)?;
        require_majority(&new_voters, facts)?;
        require(force || new_voters.len() > 1, &marks::REFUSED_SINGLE_VOTER)
    }

    /// Records the address that a member now advertises.
    fn update(&mut self, id: u64, facts: &NodeFacts) -> Result<(), Rule> {
        require(!facts.unfit.contains(&id), &marks::REFUSED_UNFIT)?;
        require(self.role(id).is_some(), &marks::REFUSED_UNKNOWN)?;
        if facts.moved.contains(&id) {
            self.moved.insert(id);
        }
        Ok(())
    }

    /// Returns whether all `accepted` requests and any of those `in_doubt`, in some order, lead to `goal`.
    pub(super) fn leads_to(
        &self,
        goal: &Membership,
        accepted: &[Request],
        in_doubt: &BTreeSet<Request>,
        facts: &NodeFacts,
    ) -> bool {
        // A request in doubt may have arrived at any time, so no node is known to have been unreachable then.
        let lasting_facts = NodeFacts { unreachable: BTreeSet::new(), ..facts.clone() };

        // This is a depth-first search, in which each step applies one request.
        let mut visited = BTreeSet::new();
        let mut stack = vec![SearchState { membership: self.clone(), remaining: accepted.to_vec() }];
        while let Some(state) = stack.pop() {
            if state.membership == *goal && state.remaining.is_empty() {
                return true;
            }
            if state.membership.is_past(goal) || visited.contains(&state) {
                continue;
            }
            visited.insert(state.clone());

            for request in in_doubt {
                if let Ok(membership) = state.membership.after(request, &lasting_facts) {
                    stack.push(SearchState { membership, remaining: state.remaining.clone() });
                }
            }
            for position in 0..state.remaining.len() {
                let mut remaining = state.remaining.clone();
                let request = remaining.remove(position);
                if let Ok(membership) = state.membership.after(&request, facts) {
                    stack.push(SearchState { membership, remaining });
                }
            }
        }
        false
    }

    /// Returns whether this membership has a change that `goal` lacks, and that no request can undo.
    fn is_past(&self, goal: &Membership) -> bool {
        let is_further = |id: &u64| self.excludes(*id) || self.role(*id) > goal.role(*id);
        self.highest_id > goal.highest_id || goal.roles.keys().any(is_further)
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SearchState {
    membership: Membership,
    /// The accepted requests that are yet to be applied.
    remaining: Vec<Request>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a cluster that began with three nodes, and in which these remain as voters.
    fn voters(ids: &[u64]) -> Membership {
        let roles = ids.iter().map(|id| (*id, Role::Voter)).collect();
        Membership { roles, moved: BTreeSet::new(), highest_id: 3 }
    }

    fn removal(id: u64) -> Request {
        Request::Remove { id, force: false }
    }

    #[test]
    fn only_a_request_in_doubt_may_or_may_not_take_effect() {
        let before = voters(&[1, 2, 3]);
        let after = voters(&[1, 2]);
        let facts = NodeFacts::default();
        let in_doubt = BTreeSet::from([removal(3)]);
        assert!(before.leads_to(&before, &[], &in_doubt, &facts));
        assert!(before.leads_to(&after, &[], &in_doubt, &facts));
        assert!(!before.leads_to(&after, &[], &BTreeSet::new(), &facts));
        assert!(!before.leads_to(&before, &[removal(3)], &BTreeSet::new(), &facts));
    }

    #[test]
    fn of_three_voters_with_one_down_only_that_one_may_be_removed() {
        let before = voters(&[1, 2, 3]);
        let facts = NodeFacts { unreachable: BTreeSet::from([3]), ..NodeFacts::default() };
        assert!(before.after(&removal(3), &facts).is_ok());
        assert!(before.after(&removal(2), &facts).is_err());
    }
}
