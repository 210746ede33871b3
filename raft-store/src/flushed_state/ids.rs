//! Looks up all of a request's transfer ids in the on-disk index, as one batch.
//!
//! A lookup has three possible results: the id is unused, it belongs to a stored transfer, or it is *burnt*. A burnt id
//! was used by a transfer that failed, and can't be used again. The index consists of sorted runs with Bloom filters
//! (`runs.rs`).
//!
//! 1. Each run records the range of ids that it contains. An id is ruled out for a run if it lies outside that range,
//!    or if a cached page of the run's filter excludes it. This step doesn't read the disk.
//! 2. For the remaining ids, the lookup reads any filter pages that aren't cached, and then the index pages.
//! 3. For each match in the index, the lookup reads the transfer from the journal, or the row that records the burnt
//!    id.
//!
//! Invariants
//! * A call reads each page at most once.
//! * The index stores hashes of ids. Hashes can collide, so each match is confirmed by comparing the full id.
//!
//! Not here: ids used since the last flush (`ledger`'s Books).

use std::{collections::BTreeMap, sync::atomic::Ordering};

use jangbu_ledger::{EventNumber, IdHash, Transfer, TransferId};
use jangbu_raft_log::error::StoreError;

use super::FlushedState;
use crate::{
    engine::get_checksummed,
    runs::{BURNT, Pair, Run, RunKind, filter::Probe},
    schema::{self, Family},
};

/// What a transfer id was used for.
#[derive(Clone, Debug)]
pub enum FoundId {
    Event(EventNumber, Transfer),
    Burnt,
}

/// The Bloom filters over transfer ids and the keys of steps, for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilterUsage {
    /// The size of all filters on disk.
    pub total_bytes: u64,
    pub memory_bytes: u64,
    /// Pages of 4 KiB that were read from the engine since the state was opened.
    pub page_reads: u64,
}

impl FlushedState {
    /// Keeps the suspects: the ids that the runs' bounds and the filters in memory can't rule out.
    pub fn retain_suspects(&self, ids: &mut Vec<(TransferId, IdHash)>) {
        let greatest = self.catalogue.of(RunKind::Ids).iter().map(|run| TransferId(run.info.ids.1)).max();
        ids.retain(|(id, _)| Some(*id) <= greatest);
        // Unlike `any`, `fold` has no branch between two probes, so their cache misses overlap.
        ids.retain(|(id, hash)| self.probes(*id, *hash).fold(false, |any, found| any | (found != Some(false))));
    }

    /// Whether a filter in memory has the id: then it is stored, or a false positive.
    pub fn is_likely_stored(&self, id: TransferId, hash: IdHash) -> bool {
        self.probes(id, hash).any(|found| found == Some(true))
    }

    /// Counts the hits of these ids in all filters, false positives included. Reads the disk.
    pub fn count_likely_stored(&self, mut ids: Vec<(TransferId, IdHash)>) -> Result<usize, StoreError> {
        ids.sort_unstable_by_key(|(_, IdHash(key))| *key);
        ids.dedup_by_key(|(id, _)| *id);
        self.catalogue.of(RunKind::Ids).iter().map(|run| Ok(self.filtered(run, &ids)?.len())).sum()
    }

    /// Probes the filter of each run whose bounds include the id. Yields `None` for a filter that isn't in memory.
    fn probes(&self, id: TransferId, IdHash(key): IdHash) -> impl Iterator<Item = Option<bool>> {
        let runs = self.catalogue.of(RunKind::Ids).iter();
        let probe = Probe::of(key);
        runs.filter(move |run| run.spans(id)).map(move |run| run.filter.probe(&probe))
    }

    /// Finds the ids that are used: by a transfer, or burnt. Reads the disk.
    pub fn find_ids(&self, mut ids: Vec<(TransferId, IdHash)>) -> Result<BTreeMap<TransferId, FoundId>, StoreError> {
        ids.sort_unstable_by_key(|(id, IdHash(key))| (*key, *id));
        ids.dedup_by_key(|(id, _)| *id);
        let ids_with_hash = |key| {
            let from = ids.partition_point(|(_, hash)| hash.0 < key);
            ids[from..].iter().take_while(move |(_, hash)| hash.0 == key).map(|(id, _)| *id)
        };

        // A pair's value is an event number, or `BURNT`, which sorts last.
        let mut pairs = self.pairs_of(&ids)?;
        pairs.sort_unstable_by_key(|pair| pair.value);
        let (stored, burnt) = pairs.split_at(pairs.partition_point(|pair| pair.value != BURNT));
        let numbers: Vec<EventNumber> = stored.iter().map(|pair| EventNumber(pair.value)).collect();

        let mut found = BTreeMap::new();
        for (pair, event) in stored.iter().zip(self.events(&numbers)?) {
            if ids_with_hash(pair.key).any(|id| id == event.transfer.id) {
                found.insert(event.transfer.id, FoundId::Event(EventNumber(pair.value), event.transfer));
            }
        }
        for id in burnt.iter().flat_map(|pair| ids_with_hash(pair.key)) {
            if get_checksummed(self.engine.as_ref(), Family::Rows, &schema::burnt_row(id))?.is_some() {
                found.entry(id).or_insert(FoundId::Burnt);
            }
        }
        Ok(found)
    }

    /// Returns the pairs of all runs that have the hash of one of these ids. The ids must be sorted by hash.
    fn pairs_of(&self, ids: &[(TransferId, IdHash)]) -> Result<Vec<Pair>, StoreError> {
        let mut pairs = Vec::new();
        for run in self.catalogue.of(RunKind::Ids) {
            run.find_hashes(self.engine.as_ref(), &self.filtered(run, ids)?, &mut pairs)?;
        }
        Ok(pairs)
    }

    /// The hashes of those ids that the run's bounds and filter don't rule out. Reads the disk.
    fn filtered(&self, run: &Run, ids: &[(TransferId, IdHash)]) -> Result<Vec<u64>, StoreError> {
        let mut keys = ids.iter().filter(|(id, _)| run.spans(*id)).map(|(_, IdHash(key))| *key).collect();
        let reads = run.filter.retain(self.engine.as_ref(), &mut keys)?;
        self.filter_page_reads.fetch_add(reads, Ordering::Relaxed);
        Ok(keys)
    }

    pub fn filter_usage(&self) -> FilterUsage {
        let filters = || self.catalogue.all().map(|run| &run.filter);
        FilterUsage {
            total_bytes: filters().map(|filter| filter.total_bytes()).sum(),
            memory_bytes: filters().map(|filter| filter.memory_bytes()).sum(),
            page_reads: self.filter_page_reads.load(Ordering::Relaxed),
        }
    }
}
