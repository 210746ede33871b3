//! Prefetches the stored records that are needed to execute the transaction steps in a log entry, and computes the cost
//! of those lookups.
//!
//! Each step of a transaction is stored under its own identifier (its *key*), together with the transfers that it
//! booked (its *legs*). Executing a new step requires the earlier steps of the same transaction. In the table, each row
//! is a kind of new step, and the columns show what is loaded from each stored step. "Own key" is the new step's key,
//! which is looked up to detect a retry. "Sums" are the amounts that have already been refunded.
//!
//! | step            | own key   | payment or hold | capture        | void      |
//! |-----------------|-----------|-----------------|----------------|-----------|
//! | payment or hold | first leg | first leg       | first leg      | first leg |
//! | capture or void | first leg | legs            | first leg      | first leg |
//! | refund          | first leg | legs and sums   | legs and sums  | first leg |
//!
//! If a step was refused and never booked, its latest refusal is loaded instead of its legs. A group of linked steps
//! has a key of its own, which is looked up too.
//!
//! A key isn't read from disk if its record is in memory, or if the Bloom filters rule it out. A new payment therefore
//! doesn't normally need a disk read.
//!
//! Invariants
//! * All keys that an entry needs are read in one batch, and each key is read once.
//! * Only a capture, void or refund loads all legs of an earlier step (at most 64).
//!
//! Not here: how a key is found (`flushed_state/steps.rs`).

use std::collections::BTreeMap;

use jangbu_ledger::{Amount, Books, EventNumber, Step, StepGroup, StepKey, StepKind, TransferFlags};
use jangbu_raft_log::error::StoreError;

use crate::{
    flushed_state::{
        FlushedState,
        steps::{FoundStep, Need},
    },
    state::ReplicaState,
};

/// This many legs, or their refunded sums, count as one more lookup. They are half a page of the journal, and unlike
/// the neighbours of a stored id they must all be decoded.
const LEGS_PER_LOOKUP: usize = 16;

/// The keys that some steps need, and that have no record in the write buffers.
#[derive(Default)]
pub(crate) struct StepLookup {
    /// The keys that may be stored on disk.
    on_disk: BTreeMap<StepKey, Need>,
    /// The keys of holds that the cache of open pending transfers has.
    cached: BTreeMap<StepKey, Need>,
}

/// What was found under the keys of a [`StepLookup`].
pub(crate) struct StepLookupResults {
    pub(crate) found: BTreeMap<StepKey, FoundStep>,
    /// The sum of the refunds of each leg that a refund may undo.
    refunded: Vec<(EventNumber, Amount)>,
}

impl StepLookup {
    /// Determines, from memory alone, what must be loaded before the steps of these requests can be decided.
    pub(crate) fn of<'a>(state: &ReplicaState, requests: impl IntoIterator<Item = &'a [Step]>) -> StepLookup {
        let mut lookup = StepLookup::default();
        for steps in requests {
            for step in steps {
                lookup.add_step(state, step);
            }
            lookup.add_groups(state, steps);
        }
        lookup
    }

    /// Determines, from memory alone, what must be loaded before these steps can be skipped.
    pub(crate) fn of_skipped(state: &ReplicaState, steps: &[Step]) -> StepLookup {
        let mut lookup = StepLookup::of_keys(state, steps.iter().map(Step::key));
        lookup.add_groups(state, steps);
        lookup
    }

    /// Determines, from memory alone, what must be loaded to know the records of these keys.
    pub(crate) fn of_keys(state: &ReplicaState, keys: impl IntoIterator<Item = StepKey>) -> StepLookup {
        let mut lookup = StepLookup::default();
        for key in keys {
            lookup.add_key(state, &key, Need::FirstLeg);
        }
        lookup
    }

    fn add_step(&mut self, state: &ReplicaState, step: &Step) {
        let (of_opening, of_capture) = match step.kind() {
            StepKind::Pay | StepKind::Hold => (Need::FirstLeg, Need::FirstLeg),
            StepKind::Capture | StepKind::Void => (Need::Legs, Need::FirstLeg),
            StepKind::Refund => (Need::LegsAndSums, Need::LegsAndSums),
        };
        let key = step.key();
        let opening = key.opening();
        self.add_key(state, &opening, of_opening);
        if key != opening {
            self.add_key(state, &key, Need::FirstLeg);
        }

        // The disk has no capture or void of a hold that is in memory, or that was open at the last flush.
        if self.on_disk.contains_key(&opening) {
            self.add_key(state, &key.capture(), of_capture);
            self.add_key(state, &key.void(), Need::FirstLeg);
        }
    }

    fn add_groups(&mut self, state: &ReplicaState, steps: &[Step]) {
        for group in StepGroup::all_of(steps).filter(|group| !group.is_lone_step()) {
            self.add_key(state, &group.key(), Need::FirstLeg);
        }
    }

    fn add_key(&mut self, state: &ReplicaState, key: &StepKey, need: Need) {
        let hash = state.flushed.hash_key.step_hash(key);
        if !state.flushed.may_have_step(hash) || state.books.recent_step(key, hash).is_some() {
            return;
        }
        let is_cached = state.flushed.open_pendings.hold(key, hash).is_some();
        let keys = if is_cached { &mut self.cached } else { &mut self.on_disk };
        let needed = keys.entry(key.clone()).or_insert(need);
        *needed = need.max(*needed);
    }

    pub(crate) fn needs_disk(&self) -> bool {
        !self.on_disk.is_empty()
    }

    /// Returns how many lookups of stored ids cost at least as much as [`Self::run`]. Reads the runs from disk, but
    /// neither the journal nor any row.
    pub(crate) fn lookups_count(&self, flushed: &FlushedState) -> Result<usize, StoreError> {
        let mut count = 0;
        for candidate in flushed.step_candidates(&self.on_disk)? {
            count += match (candidate.legs, candidate.need) {
                (None, _) | (Some(_), Need::FirstLeg) => 1,
                (Some(legs), Need::Legs) => lookups_of_legs(legs.count),
                (Some(legs), Need::LegsAndSums) => 2 * lookups_of_legs(legs.count),
            };
        }
        Ok(count)
    }

    /// Finds what the keys have in `flushed`, the state from which this lookup was made. Reads the disk, but only if
    /// [`Self::needs_disk`].
    pub(crate) fn run(self, flushed: &FlushedState) -> Result<StepLookupResults, StoreError> {
        let mut found = if self.needs_disk() { flushed.find_steps(&self.on_disk)? } else { BTreeMap::new() };

        let mut refunded = Vec::new();
        for (key, step) in &found {
            let FoundStep::Booked(range, legs) = step else { continue };
            let is_hold = legs[0].flags.contains(TransferFlags::PENDING);
            if self.on_disk[key] == Need::LegsAndSums && !is_hold {
                refunded.extend(range.numbers().zip(flushed.refunded_sums(*range)?));
            }
        }

        for (key, need) in self.cached {
            let hold = flushed.open_pendings.hold(&key, flushed.hash_key.step_hash(&key));
            let (range, legs) = hold.expect("the cache of a flushed state never changes");
            let needed = legs.take(need.part_of(range).count.into());
            found.insert(key, FoundStep::Booked(range, needed.cloned().collect()));
        }
        Ok(StepLookupResults { found, refunded })
    }
}

fn lookups_of_legs(legs_count: u8) -> usize {
    1 + usize::from(legs_count) / LEGS_PER_LOOKUP
}

impl StepLookupResults {
    pub(crate) fn load(self, books: &mut Books) {
        for (key, step) in self.found {
            match step {
                FoundStep::Booked(range, legs) => books.load_step(range.first, legs),
                FoundStep::Refused(refusal) => books.load_step_refusal(key, refusal),
            }
        }
        for (leg, sum) in self.refunded {
            books.load_refunded(leg, sum);
        }
    }
}
