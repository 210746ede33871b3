//! Within one term, each leader has a higher node number than the leaders before it.
//!
//! A leader's id is a term and a node: openraft lets a node with a higher number follow another in the same term, which
//! keeps Raft's Election Safety for ids instead of terms. Source: openraft, `leader_id_adv`.
//!
//! Leaders of different terms are not compared. Statuses are polled and votes can be delayed, so the leader of an old
//! term may first be seen after its successor.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub(super) struct LeaderIdsRise {
    /// The leaders of each term, in the order in which they were seen.
    leaders: BTreeMap<u64, Vec<usize>>,
}

impl Invariant for LeaderIdsRise {
    fn name(&self) -> &'static str {
        "leader_ids_rise"
    }

    fn check(&mut self, Observation { node, status, .. }: &Observation) -> Option<String> {
        if status.role != "Leader" {
            return None;
        }
        let leaders = self.leaders.entry(status.term).or_default();
        if leaders.contains(node) {
            return None;
        }
        leaders.push(*node);

        let higher_predecessor = leaders.iter().find(|earlier| *earlier > node)?;
        Some(format!("n{} led in term {} after n{}", node + 1, status.term, higher_predecessor + 1))
    }
}
