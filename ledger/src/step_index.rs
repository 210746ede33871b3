//! The index of the transaction steps in a write buffer (memtable). It maps a step's idempotency key to the position of
//! the step's transfers or, if the step was refused, to the refusal.

use alloc::vec::Vec;

use crate::index::Index;
use crate::{IdHash, StepKey, StepRecord};

/// One decision about a step.
#[derive(Clone, Debug)]
pub struct StepEntry {
    pub key: StepKey,
    /// The key's hash, by [`HashKey::step_hash`](crate::HashKey::step_hash).
    pub hash: IdHash,
    pub record: StepRecord,
    /// Whether the key had no record before this one, neither in memory nor on disk.
    pub is_first: bool,
}

/// The decisions about steps between two flushes.
#[derive(Default)]
pub struct StepIndex {
    entries: Vec<StepEntry>,
    /// The place in `entries` of each key's latest entry.
    latest: Index,
    refusals_count: usize,
}

impl StepIndex {
    /// Returns all decisions in log order. A key has one entry for each refused attempt, and a last one for its legs.
    pub fn entries(&self) -> &[StepEntry] {
        &self.entries
    }

    pub(crate) fn into_entries(self) -> Vec<StepEntry> {
        self.entries
    }

    pub(crate) fn refusals_count(&self) -> usize {
        self.refusals_count
    }

    /// Returns the latest record of a key.
    pub(crate) fn find(&self, key: &StepKey, hash: IdHash) -> Option<&StepRecord> {
        let place = self.place_of(key, hash)?;
        Some(&self.entries[place as usize].record)
    }

    fn place_of(&self, key: &StepKey, hash: IdHash) -> Option<u32> {
        self.latest.find(hash, |place| self.entries[place as usize].key == *key)
    }

    pub(crate) fn push(&mut self, entry: StepEntry) {
        if let Some(earlier) = self.place_of(&entry.key, entry.hash) {
            self.latest.remove(entry.hash, earlier);
        }
        let place = u32::try_from(self.entries.len()).expect("the store flushes long before 2^32 steps");
        self.latest.insert(entry.hash, place);
        if matches!(entry.record, StepRecord::Refused(_)) {
            self.refusals_count += 1;
        }
        self.entries.push(entry);
    }
}
