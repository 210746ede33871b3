//! Frees the memory of a discarded (*retired*) write buffer incrementally, to avoid a latency spike.
//!
//! A buffer owns many small heap allocations: the metadata (`Text`) of each transfer in a transaction, and the
//! idempotency key of each step. Freeing them all together would stall every replica at the same log entry. Instead,
//! each subsequent request frees a few of them, in proportion to the size of the request.
//!
//! Invariants
//! * A retired buffer is never read again, so it can't affect a result.
//! * At most one retired buffer exists at a time. If it hasn't been completely freed when the next flush begins, the
//!   rest of it is freed at once.

use alloc::collections::{btree_map, btree_set};
use alloc::vec::{self, Vec};

use crate::{Amount, EventNumber, Indexes, StepEntry, Text};

/// How many elements of each list are freed for each new event. An event adds at most three elements to any list, so a
/// retired buffer is empty before the next buffer is full.
const FREED_PER_EVENT: usize = 4;

/// The parts of a discarded write buffer that haven't been freed yet.
pub(crate) struct Retired {
    texts: vec::IntoIter<Text>,
    steps: vec::IntoIter<StepEntry>,
    references: btree_set::IntoIter<(u64, u64)>,
    refunds: btree_map::IntoIter<(EventNumber, EventNumber), Amount>,
}

impl Retired {
    pub(crate) fn new(texts: Vec<Text>, indexes: Indexes) -> Retired {
        Retired {
            texts: texts.into_iter(),
            steps: indexes.steps.into_entries().into_iter(),
            references: indexes.references.into_iter(),
            refunds: indexes.refunds.into_iter(),
        }
    }

    /// Frees the share of a request that has created this many events. A request without events counts as one event.
    pub(crate) fn free_share(&mut self, events_count: usize) {
        let count = FREED_PER_EVENT * events_count.max(1);
        self.texts.by_ref().take(count).for_each(drop);
        self.steps.by_ref().take(count).for_each(drop);
        self.references.by_ref().take(count).for_each(drop);
        self.refunds.by_ref().take(count).for_each(drop);
    }

    /// Returns the number of elements that are left in all lists.
    pub(crate) fn remaining_count(&self) -> usize {
        self.texts.len() + self.steps.len() + self.references.len() + self.refunds.len()
    }
}
