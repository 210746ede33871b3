//! The in-memory state that transactions need: the stored results of their steps, and each ledger's closed accounting
//! period. `transaction.rs` defines the terms.
//!
//! A step's result is stored under its idempotency key. Before a step is executed, the storage layer loads from disk
//! the results for the following keys:
//! * the step's own key, and the key of the transaction's payment or hold;
//! * if the step is in a group: the group's key;
//! * if the transaction's hold is on disk: the keys of its capture and its void.
//!
//! If the step refunds a payment or capture that is on disk, the storage layer also loads the amount refunded so far
//! for each of the original transfers (*legs*).
//!
//! The storage layer may skip a key if that step's legs are still in memory. If a key has both a result in memory and a
//! result loaded from disk, the one in memory is newer and takes precedence.

use alloc::vec::Vec;

use super::{Books, Change};
use crate::{
    EventNumber, IdHash, LegRange, PendingState, StepEntry, StepKey, StepRecord, StepRefusal, Transfer, TransferFlags,
};

/// Calls of the store.
impl Books {
    /// Adds the legs of a step that the store has read from disk. The first leg has the event number `first`. That leg
    /// alone is enough, unless the request captures, voids or refunds the step.
    pub fn load_step(&mut self, first: EventNumber, legs: Vec<Transfer>) {
        let leg = legs[0].text.leg().expect("a step's transfers are legs");
        let is_first_or_all = legs.len() == 1 || legs.len() == usize::from(leg.count);
        assert!(leg.index == 0 && is_first_or_all, "a step is loaded with its first leg, or with all its legs");
        let range = LegRange { first, count: leg.count };
        self.loaded.steps.insert(leg.step_key(legs[0].ledger), StepRecord::Booked(range));

        for (number, transfer) in range.numbers().zip(legs) {
            // A hold's state follows from its capture, its void and the time. The rules read the state of a single leg
            // only after they have found the hold to be open.
            let state = transfer.flags.contains(TransferFlags::PENDING).then_some(PendingState::Open);
            self.load_transfer(number, transfer, state);
        }
    }

    /// Adds the latest refusal on disk of a key that has no legs there.
    pub fn load_step_refusal(&mut self, key: StepKey, refusal: StepRefusal) {
        self.loaded.steps.insert(key, StepRecord::Refused(refusal));
    }

    /// Returns the latest record of a key, if it was made since the last flush.
    pub fn recent_step(&self, key: &StepKey, hash: IdHash) -> Option<&StepRecord> {
        self.recent_indexes().rev().find_map(|indexes| indexes.steps.find(key, hash))
    }

    /// Returns the decisions about steps that the next seal would hand over, in log order.
    pub fn recent_steps(&self) -> &[StepEntry] {
        self.recent.indexes.steps.entries()
    }

    /// Returns how many refusals of steps the next seal would hand over.
    pub fn recent_step_refusals_count(&self) -> usize {
        self.recent.indexes.steps.refusals_count()
    }

    /// Returns the time up to which a ledger's books are closed, inclusive, if a period was ever closed.
    pub fn closed_until(&self, ledger: u32) -> Option<u64> {
        self.closed_until.get(&ledger).copied()
    }

    /// Returns whether `time` is within the ledger's closed period.
    pub(crate) fn is_closed_at(&self, ledger: u32, time: u64) -> bool {
        self.closed_until(ledger).is_some_and(|closed_until| time <= closed_until)
    }

    pub fn restore_closed_until(&mut self, ledger: u32, closed_until: u64) {
        self.closed_until.insert(ledger, closed_until);
    }
}

/// Calls of the rules.
impl Books {
    /// Looks a key up in the write buffers, and then among the keys that the store has loaded.
    pub(crate) fn find_step(&self, key: &StepKey) -> Option<&StepRecord> {
        self.find_hashed_step(key, self.key.step_hash(key))
    }

    fn find_hashed_step(&self, key: &StepKey, hash: IdHash) -> Option<&StepRecord> {
        self.recent_step(key, hash).or_else(|| self.loaded.steps.get(key))
    }

    /// Stores the decision about a step under its key. This can't be undone, so the step's chain must have ended.
    pub(crate) fn record_step(&mut self, key: StepKey, record: StepRecord) {
        assert!(!self.is_chain_open, "a step is recorded after its chain has ended");
        let hash = self.key.step_hash(&key);
        let earlier = self.find_hashed_step(&key, hash);
        assert!(!matches!(earlier, Some(StepRecord::Booked(_))), "a key is booked at most once");
        let is_first = earlier.is_none();

        if let StepRecord::Refused(refusal) = &record {
            self.head.digest.add_step_refusal(&key, refusal);
        }
        self.recent.indexes.steps.push(StepEntry { key, hash, record, is_first });
    }

    /// Lists a refund under its transaction in the index of references, by the event of its first leg.
    pub(crate) fn index_refund_step(&mut self, key: &StepKey, first: EventNumber) {
        let list = self.key.refunds_key(key.ledger, &key.transaction_id);
        self.recent.indexes.references.insert((list, first.0));
    }

    pub(crate) fn close_period(&mut self, ledger: u32, closed_until: u64) {
        let before = self.closed_until.insert(ledger, closed_until);
        self.note_change(Change::ClosedUntil(ledger, before));
    }

    pub(crate) fn next_event(&self) -> EventNumber {
        self.head.next_event
    }
}
