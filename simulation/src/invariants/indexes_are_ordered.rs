//! A node's log indexes are ordered: purged <= snapshot <= applied. So no entry is purged that no snapshot holds.
//!
//! The applied index is not compared with the last index of the log. A status combines two readings, Raft's first and
//! the state's a moment later, so a correct node may report an applied index above its last index.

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
