//! The on-disk index of transaction steps: maps a step's key to the transfers that the step booked (its *legs*), or to
//! its refused attempts.
//!
//! A step's *key* is the identifier under which the step is stored. All attempts at a step share the same key. The
//! index consists of sorted runs with Bloom filters (`runs.rs`).
//!
//! 1. A lookup checks the key against each run's filter. If the key may be in the run, it reads the relevant index
//!    page.
//! 2. If the step was booked, the index gives the position of its legs, and the lookup reads them from the journal.
//! 3. If the step was only refused, the lookup reads the row that records the latest refused attempt.
//!
//! Invariants
//! * A key appears in the index at most twice: it is added when the step is first refused, and when the step is booked.
//!   Further refusals aren't indexed, so repeated attempts can't overfill a page.
//! * If a step was both refused and booked, a lookup returns the legs, because the booking is always more recent.
//! * Each refusal is stored in an immutable row, with the applied log index of the flush that wrote it. A reader uses
//!   that index to ignore rows that are newer than its own view of the state.
//! * A call reads each page at most once.
//! * The index stores hashes of keys. Hashes can collide, so each match is confirmed by comparing the full key.
//!
//! Not here: which keys a step needs (`step_lookup.rs`).

use std::{collections::BTreeMap, sync::atomic::Ordering};

use jangbu_ledger::{EventNumber, IdHash, LEGS_MAX, LegRange, Sealed, StepKey, StepRecord, StepRefusal, Transfer};
use jangbu_raft_log::error::StoreError;

use super::FlushedState;
use crate::{
    codec,
    engine::WriteBatch,
    runs::{Pair, RunKind, filter::Probe, pair},
    schema::{self, Family},
};

/// The value of a pair whose key was refused. Any other value is the place of a step's legs.
const REFUSED: u64 = u64::MAX;

/// How much of a booked step a caller needs. Each variant includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// The first leg has the step's kind, its fingerprint and its timeout.
    FirstLeg,
    Legs,
    /// The caller also reads each leg's refunded sum.
    LegsAndSums,
}

impl Need {
    /// Returns the needed part of a step's legs.
    pub(crate) fn part_of(self, legs: LegRange) -> LegRange {
        match self {
            Need::FirstLeg => LegRange { first: legs.first, count: 1 },
            Need::Legs | Need::LegsAndSums => legs,
        }
    }
}

/// A pair of the runs that has the hash of a wanted key.
pub(crate) struct Candidate<'k> {
    key: &'k StepKey,
    pub(crate) need: Need,
    /// The place of the legs, unless the pair stands for refusals.
    pub(crate) legs: Option<LegRange>,
}

/// What a key has on disk.
pub(crate) enum FoundStep {
    /// The place of all legs, and those legs that were needed.
    Booked(LegRange, Vec<Transfer>),
    Refused(StepRefusal),
}

/// Returns the pairs that the sealed decisions add to the runs of steps.
pub(crate) fn step_pairs(sealed: &Sealed) -> Vec<Pair> {
    let mut pairs = Vec::new();
    for entry in sealed.indexes.steps.entries() {
        match entry.record {
            StepRecord::Booked(legs) => pairs.push(pair(entry.hash.0, pack_range(legs))),
            StepRecord::Refused(_) if entry.is_first => pairs.push(pair(entry.hash.0, REFUSED)),
            StepRecord::Refused(_) => {}
        }
    }
    pairs
}

fn pack_range(legs: LegRange) -> u64 {
    legs.first.0 * LEGS_MAX as u64 + u64::from(legs.count - 1)
}

fn unpack_range(value: u64) -> LegRange {
    LegRange { first: EventNumber(value / LEGS_MAX as u64), count: (value % LEGS_MAX as u64) as u8 + 1 }
}

/// Writes a row for each sealed refusal. `flushed_at` is the applied log index of this flush.
pub(crate) fn write_step_refusals(sealed: &Sealed, flushed_at: u64, batch: &mut WriteBatch) {
    for entry in sealed.indexes.steps.entries() {
        let StepRecord::Refused(refusal) = &entry.record else { continue };
        let mut payload = flushed_at.to_le_bytes().to_vec();
        refusal.encode(&mut payload);
        batch.put_checksummed(Family::Rows, &schema::step_refusal_row(&entry.key, refusal.attempt), payload);
    }
}

impl FlushedState {
    /// Returns whether a key may be stored: whether the filters in memory fail to rule its hash out.
    pub(crate) fn may_have_step(&self, IdHash(hash): IdHash) -> bool {
        let probe = Probe::of(hash);
        self.catalogue.of(RunKind::Steps).iter().any(|run| run.filter.probe(&probe) != Some(false))
    }

    /// Finds the legs, or else the latest refusal, of each wanted key that has any. Reads the disk.
    pub(crate) fn find_steps(
        &self,
        wanted: &BTreeMap<StepKey, Need>,
    ) -> Result<BTreeMap<StepKey, FoundStep>, StoreError> {
        let mut booked = Vec::new();
        let mut refused = Vec::new();
        for Candidate { key, need, legs } in self.step_candidates(wanted)? {
            match legs {
                Some(range) => booked.push((key, range, need.part_of(range))),
                None => refused.push(key),
            }
        }

        // In the order of the journal, the steps of one page share its read.
        booked.sort_unstable_by_key(|(_, range, _)| range.first);
        let numbers: Vec<EventNumber> = booked.iter().flat_map(|(_, _, needed)| needed.numbers()).collect();
        let mut transfers = self.events(&numbers)?.into_iter().map(|event| event.transfer);

        let mut found = BTreeMap::new();
        for (key, range, needed) in booked {
            let legs: Vec<Transfer> = transfers.by_ref().take(needed.count.into()).collect();
            if key_of_step(range, &legs[0])? == *key {
                found.insert(key.clone(), FoundStep::Booked(range, legs));
            }
        }
        for key in refused {
            if !found.contains_key(key)
                && let Some(refusal) = self.latest_step_refusal(key)?
            {
                found.insert(key.clone(), FoundStep::Refused(refusal));
            }
        }
        Ok(found)
    }

    /// Returns the pairs of all runs that have the hash of a wanted key. Reads the runs and their filters from disk.
    pub(crate) fn step_candidates<'k>(
        &self,
        wanted: &'k BTreeMap<StepKey, Need>,
    ) -> Result<Vec<Candidate<'k>>, StoreError> {
        let hashes: Vec<u64> = wanted.keys().map(|key| self.hash_key.step_hash(key).0).collect();
        let pairs = self.step_pairs_with(hashes.clone())?;

        let mut candidates = Vec::new();
        for ((key, &need), hash) in wanted.iter().zip(hashes) {
            let from = pairs.partition_point(|pair| pair.key < hash);
            for pair in pairs[from..].iter().take_while(|pair| pair.key == hash) {
                let legs = if pair.value == REFUSED { None } else { Some(unpack_range(pair.value)) };
                candidates.push(Candidate { key, need, legs });
            }
        }
        Ok(candidates)
    }

    /// Returns the pairs of all runs of steps that have one of these hashes, sorted.
    fn step_pairs_with(&self, mut hashes: Vec<u64>) -> Result<Vec<Pair>, StoreError> {
        hashes.sort_unstable();
        hashes.dedup();
        let mut pairs = Vec::new();
        for run in self.catalogue.of(RunKind::Steps) {
            let mut suspects = hashes.clone();
            let reads = run.filter.retain(self.engine.as_ref(), &mut suspects)?;
            self.filter_page_reads.fetch_add(reads, Ordering::Relaxed);
            run.find_hashes(self.engine.as_ref(), &suspects, &mut pairs)?;
        }
        pairs.sort_unstable();
        Ok(pairs)
    }

    /// Reads the refusal of a key's highest attempt as of this flush.
    fn latest_step_refusal(&self, key: &StepKey) -> Result<Option<StepRefusal>, StoreError> {
        let from = schema::step_refusal_row(key, u32::MAX);
        // The end is exclusive, and the row of `NO_ATTEMPT` sorts last.
        let mut to = schema::step_refusal_row(key, StepRefusal::NO_ATTEMPT);
        to.push(0);
        let mut rows = self.engine.rows(Family::Rows, &from, &to, 0);
        while let Some((row, value)) = rows.next()? {
            if let Some(refusal) = self.decode_step_refusal(row, value)? {
                return Ok(Some(refusal));
            }
        }
        Ok(None)
    }

    /// Visits every refused attempt of a step as of this flush.
    pub(super) fn step_refusals(&self, visit: &mut dyn FnMut(&StepKey, &StepRefusal)) -> Result<(), StoreError> {
        let (from, to) = schema::step_refusal_rows();
        self.engine.scan(Family::Rows, &from, &to, &mut |row, value| {
            if let Some(refusal) = self.decode_step_refusal(row, value)? {
                let key = schema::parse_step_refusal_row(row).ok_or_else(|| not_a_refusal(row))?;
                visit(&key, &refusal);
            }
            Ok(())
        })
    }

    /// Verifies and decodes the row of a refusal. Returns `None` if a later flush wrote the row.
    fn decode_step_refusal(&self, row: &[u8], value: &[u8]) -> Result<Option<StepRefusal>, StoreError> {
        let payload = codec::verify_checksum(Family::Rows, row, value)?;
        let (flushed_at, mut encoded) = payload.split_first_chunk().ok_or_else(|| not_a_refusal(row))?;
        if u64::from_le_bytes(*flushed_at) > self.header.applied_index() {
            return Ok(None);
        }
        StepRefusal::decode(&mut encoded).map(Some).map_err(|_| not_a_refusal(row))
    }
}

/// Returns the key of the step that a run places at `range`. Fails unless `first` is the first leg of such a step.
fn key_of_step(range: LegRange, first: &Transfer) -> Result<StepKey, StoreError> {
    match first.text.leg() {
        Some(leg) if leg.index == 0 && leg.count == range.count => Ok(leg.step_key(first.ledger)),
        _ => {
            Err(StoreError::DamagedState(format!("no step of {} legs begins at event {}", range.count, range.first.0)))
        }
    }
}

fn not_a_refusal(row: &[u8]) -> StoreError {
    codec::corrupt(Family::Rows, row, "is not a valid row for a refused step")
}
