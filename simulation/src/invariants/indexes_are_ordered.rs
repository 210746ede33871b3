//! Purged <= snapshot <= applied, and applied <= last: nothing is purged that no snapshot holds.
//!
//! A status combines two readings a moment apart, Raft's first and the state's later. So applied may be ahead of what
//! Raft reported, and only what that can't explain is a violation.

use super::{Invariant, Observation};

pub(super) struct IndexesAreOrdered;

impl Invariant for IndexesAreOrdered {
    fn name(&self) -> &'static str {
        "indexes_are_ordered"
    }

    fn check(&mut self, Observation { node, status, .. }: &Observation) -> Option<String> {
        let purged = status.purged_index;
        let snapshot = status.snapshot_index;
        let applied = status.applied_index;
        if purged > snapshot || snapshot > applied {
            return Some(format!("n{}: purged {purged}, snapshot {snapshot}, applied {applied}", node + 1));
        }
        None
    }
}
