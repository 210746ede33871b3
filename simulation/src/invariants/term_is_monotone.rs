//! A node's term never goes back while it runs, and its durable term never does over any crash: a forgotten vote can be
//! given twice. Source: Raft, "persistent state".
//!
//! A node may report a term that is not durable yet; if it crashes then, no peer has heard of it.

use std::collections::BTreeMap;

use super::{Disks, Invariant, Loss, Observation, Process};

#[derive(Default)]
pub(super) struct TermIsMonotone {
    /// The highest term that each process has reported.
    reported: BTreeMap<Process, u64>,
    /// The highest term that was found on each node's disk.
    durable: BTreeMap<usize, u64>,
}

impl Invariant for TermIsMonotone {
    fn name(&self) -> &'static str {
        "term_is_monotone"
    }

    fn check(&mut self, Observation { node, incarnation, status, .. }: &Observation) -> Option<String> {
        let seen = self.reported.entry(Process { node: *node, incarnation: *incarnation }).or_default();
        if status.term < *seen {
            return Some(format!("n{} was in term {seen} and is in term {}", node + 1, status.term));
        }
        *seen = status.term;
        None
    }

    fn check_disks(&mut self, disks: &Disks<'_>) -> Option<String> {
        for node in disks.nodes {
            let must_keep_term = match node.loss {
                Loss::None => true,
                // A damaged log that is not refused counts like any other.
                Loss::Some => node.inspection().is_some(),
                Loss::All => false,
            };
            if !must_keep_term {
                continue;
            }

            let term = node.durable_term();
            let seen = self.durable.entry(node.node).or_default();
            if term < *seen {
                return Some(format!("n{} had voted in term {seen} durably, and now in term {term}", node.node + 1));
            }
            *seen = term;
        }
        None
    }
}
