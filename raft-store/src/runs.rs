//! Secondary indexes of the journal, as an LSM tree (log-structured merge tree) of sorted runs, kept inside RocksDB.
//!
//! | kind        | key                             | value                      |
//! |-------------|---------------------------------|----------------------------|
//! | ids         | keyed hash of the transfer id   | event number, or [`BURNT`] |
//! | history     | account slot, 0 debit, 1 credit | event number               |
//! | resolutions | event number of a pending       | its final state            |
//!
//! Each flush writes one run of each kind; four runs of a level are merged into one of the next, a bounded step after each flush
//! (`runs/merge.rs`). So there are few runs, and each covers consecutive events: those of an older run precede those of a newer one.
//!
//! Invariants
//! * The pairs of a run ascend by key, then value, and are written once.
//! * A hash only narrows the search: the full id is compared before an event is used.
//! * Clients can't choose ids that share a hash or a block of a filter: the hash has a secret key, which is stored with the runs.
//! * Memory holds a few bytes per run, and Bloom filters up to a budget; the other filters are read from disk.
//!
//! Not here: what is written into runs (`flush/flusher.rs`), and the lookups (`flushed_state.rs`).

mod catalogue;
mod cursor;
pub mod filter;
pub mod merge;
mod page;
pub mod sort;
mod writer;

use std::sync::{Arc, Weak};

pub use catalogue::Catalogue;
pub use cursor::{Cursor, Pages};
use filter::Filter;
use jangbu_ledger::{Slot, TransferId};
use jangbu_raft_log::error::StoreError;
pub use writer::{RunRows, RunWriter};

use crate::{
    codec,
    engine::Engine,
    schema::{self, Family, RunPart},
};

/// The value of an id that is burnt.
pub const BURNT: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum RunKind {
    Ids = 0,
    History = 1,
    Resolutions = 2,
}

impl RunKind {
    pub const ALL: [RunKind; 3] = [RunKind::Ids, RunKind::History, RunKind::Resolutions];

    fn from_u8(byte: u8) -> Option<RunKind> {
        RunKind::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }

    /// Only lookups by id are often for absent keys; the others exist, or are ruled out by the run's bounds.
    fn has_filter(self) -> bool {
        self == RunKind::Ids
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pair {
    pub key: u64,
    pub value: u64,
}

pub fn pair(key: u64, value: u64) -> Pair {
    Pair { key, value }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SideKey {
    Debit = 0,
    Credit = 1,
}

/// The key of one side of an account.
pub fn history_key(slot: Slot, side: SideKey) -> u64 {
    u64::from(slot.0) << 1 | side as u64
}

/// The catalogue's description of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunInfo {
    pub id: u64,
    pub kind: RunKind,
    /// 0: written by a flush; n + 1: merged from runs of level n.
    pub level: u8,
    pub pairs: u64,
    pub first: Pair,
    pub last: Pair,
    /// The least and the greatest transfer id: ids that grow with time are ruled out by these alone. Zero for other kinds.
    pub ids: (u128, u128),
}

/// A run, with its filters if they fit the budget.
#[derive(Debug)]
pub struct Run {
    pub info: RunInfo,
    filters: Filters,
    /// Held by every reader of this run: it isn't deleted before they drop it.
    in_use: Arc<()>,
}

#[derive(Debug)]
enum Filters {
    /// This kind has none.
    None,
    /// Each partition under its first key.
    Resident(Vec<(u64, Filter)>),
    OnDisk,
}

impl Run {
    /// Opens a run of the catalogue. Its filters are loaded if they fit the rest of the budget.
    pub fn open(engine: &dyn Engine, info: RunInfo, budget_bytes: &mut usize) -> Result<Arc<Run>, StoreError> {
        let filters = if !info.kind.has_filter() {
            Filters::None
        } else if take_budget(&info, budget_bytes) {
            Filters::Resident(read_filters(engine, &info)?)
        } else {
            Filters::OnDisk
        };
        Ok(Arc::new(Run { info, filters, in_use: Arc::default() }))
    }

    pub fn filter_bytes(&self) -> usize {
        match &self.filters {
            Filters::Resident(partitions) => partitions.iter().map(|(_, filter)| filter.bytes()).sum(),
            Filters::None | Filters::OnDisk => 0,
        }
    }

    /// The same run without its filters in memory.
    pub fn evicted(&self) -> Arc<Run> {
        Arc::new(Run { info: self.info.clone(), filters: Filters::OnDisk, in_use: self.in_use.clone() })
    }

    /// After the catalogue has dropped the run: whether there is still a reader.
    pub fn readers(&self) -> Weak<()> {
        Arc::downgrade(&self.in_use)
    }

    fn may_hold_id(&self, id: TransferId) -> bool {
        (self.info.ids.0..=self.info.ids.1).contains(&id.0)
    }

    /// Whether bounds or filters in memory exclude the id.
    pub fn rules_out(&self, id: TransferId, key: u64) -> bool {
        if !self.may_hold_id(id) {
            return true;
        }
        match &self.filters {
            Filters::Resident(partitions) => {
                !partition_of(partitions, key).is_some_and(|filter| filter.may_contain(key))
            }
            Filters::None | Filters::OnDisk => false,
        }
    }

    /// Adds the values under a key, ascending. Reads the disk.
    pub fn values(&self, engine: &dyn Engine, key: u64, out: &mut Vec<u64>) -> Result<(), StoreError> {
        if matches!(self.filters, Filters::OnDisk) && !self.filter_on_disk_may_contain(engine, key)? {
            return Ok(());
        }
        let mut cursor = Cursor::new(self.info.clone(), pair(key, 0), pair(key, u64::MAX));
        while let Some(pair) = cursor.next(engine)? {
            out.push(pair.value);
        }
        Ok(())
    }

    fn filter_on_disk_may_contain(&self, engine: &dyn Engine, key: u64) -> Result<bool, StoreError> {
        let wanted = schema::run_key(self.info.id, RunPart::Filter, key, u64::MAX);
        let Some((found, value)) = engine.at_or_before(Family::Runs, &wanted)? else {
            return Ok(false);
        };
        if !schema::is_run_part(&found, self.info.id, RunPart::Filter) {
            return Ok(false);
        }
        Ok(decode_filter(&found, &value)?.may_contain(key))
    }
}

fn take_budget(info: &RunInfo, budget_bytes: &mut usize) -> bool {
    let bytes = info.pairs as usize * 2;
    let fits = bytes <= *budget_bytes;
    if fits {
        *budget_bytes -= bytes;
    }
    fits
}

/// Finds the partition of a key. Keys are hashes, spread evenly: it is the one estimated, or next to it.
fn partition_of(partitions: &[(u64, Filter)], key: u64) -> Option<&Filter> {
    let mut place = ((u128::from(key) * partitions.len() as u128) >> 64) as usize;
    while partitions.get(place + 1).is_some_and(|(first, _)| *first <= key) {
        place += 1;
    }
    while partitions.get(place)?.0 > key {
        place = place.checked_sub(1)?;
    }
    Some(&partitions[place].1)
}

fn read_filters(engine: &dyn Engine, info: &RunInfo) -> Result<Vec<(u64, Filter)>, StoreError> {
    let mut partitions = Vec::new();
    let from = schema::run_key(info.id, RunPart::Filter, 0, 0);
    engine.scan(Family::Runs, &from, &schema::run_end(info.id), &mut |key, value| {
        let first = u64::from_be_bytes(key[9..17].try_into().expect("keys of runs have 25 bytes"));
        partitions.push((first, decode_filter(key, value)?));
        Ok(())
    })?;
    Ok(partitions)
}

fn decode_filter(key: &[u8], value: &[u8]) -> Result<Filter, StoreError> {
    let payload = codec::unseal(Family::Runs, key, value)?;
    Filter::decode(payload).ok_or_else(|| codec::corrupt(Family::Runs, key, "is not a filter"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use jangbu_raft_log::vfs::StdVfs;

    use super::*;
    use crate::engine::{EngineFactory, WriteBatch, memory::MemoryEngines};

    fn id_key(id: TransferId) -> u64 {
        jangbu_ledger::HashKey::new([1; 16]).hash(id.0).0
    }

    fn engine() -> Arc<dyn Engine> {
        MemoryEngines::new(Arc::new(StdVfs)).open(Path::new("/nowhere/that/exists")).unwrap()
    }

    fn write(engine: &dyn Engine, id: u64, kind: RunKind, pairs: &[Pair]) -> Arc<Run> {
        let mut batch = WriteBatch::new();
        let mut writer = RunWriter::new(id, kind, 0, (0, u128::MAX), usize::MAX);
        pairs.iter().for_each(|pair| writer.push(*pair, &mut batch));
        let run = writer.finish(&mut batch).unwrap();
        engine.write(batch).unwrap();
        run
    }

    fn forward(engine: &dyn Engine, run: &Run, from: Pair, to: Pair) -> Vec<Pair> {
        let mut cursor = Cursor::new(run.info.clone(), from, to);
        std::iter::from_fn(|| cursor.next(engine).unwrap()).collect()
    }

    fn backward(engine: &dyn Engine, run: &Run, from: Pair, to: Pair) -> Vec<Pair> {
        let mut cursor = Cursor::new(run.info.clone(), from, to);
        let mut pairs: Vec<Pair> = std::iter::from_fn(|| cursor.next_back(engine).unwrap()).collect();
        pairs.reverse();
        pairs
    }

    #[test]
    fn any_range_of_a_run_reads_the_same_in_both_directions() {
        let engine = engine();
        let pairs: Vec<Pair> = (0..3_000).map(|n| pair(n / 7 * 3, n * 2)).collect();
        // Neighbours must not leak into the run between them.
        write(engine.as_ref(), 4, RunKind::History, &[pair(0, 0), pair(9_999, 0)]);
        let run = write(engine.as_ref(), 5, RunKind::History, &pairs);
        write(engine.as_ref(), 6, RunKind::History, &[pair(0, 0), pair(9_999, 0)]);
        for (from, to) in [(0, 10_000), (0, 0), (300, 600), (301, 302), (1_283, 1_290), (5_000, 6_000), (7, 3)] {
            let (from, to) = (pair(from, 0), pair(to, u64::MAX));
            let expected: Vec<Pair> = pairs.iter().copied().filter(|pair| (from..=to).contains(pair)).collect();
            assert_eq!(forward(engine.as_ref(), &run, from, to), expected, "{from:?} to {to:?}");
            assert_eq!(backward(engine.as_ref(), &run, from, to), expected, "{from:?} to {to:?}");
        }
    }

    #[test]
    fn a_cursor_that_is_offered_its_neighbours_page_finds_the_same_pairs() {
        let engine = engine();
        let pairs: Vec<Pair> = (0..2_000).map(|n| pair(n / 7, n)).filter(|pair| pair.key % 5 != 0).collect();
        let run = write(engine.as_ref(), 0, RunKind::History, &pairs);
        let of = |key| Cursor::new(run.info.clone(), pair(key, 0), pair(key, u64::MAX));
        for (key, is_descending) in (1..300).flat_map(|key| [(key, false), (key, true)]) {
            let step = if is_descending { Cursor::next_back } else { Cursor::next };
            let all =
                |mut cursor| std::iter::from_fn(|| step(&mut cursor, engine.as_ref()).unwrap()).collect::<Vec<_>>();
            let (mut neighbour, mut cursor) = (of(key - 1), of(key));
            step(&mut neighbour, engine.as_ref()).unwrap();
            cursor.share_page(&neighbour, is_descending);
            assert_eq!(all(cursor), all(of(key)), "key {key}");
        }
    }

    #[test]
    fn many_values_of_one_key_spread_over_pages() {
        let engine = engine();
        let pairs: Vec<Pair> = (0..2_000).map(|n| pair(8, n * 5)).collect();
        let run = write(engine.as_ref(), 0, RunKind::History, &pairs);
        assert_eq!(forward(engine.as_ref(), &run, pair(8, 3_001), pair(8, 6_000)), pairs[601..=1_200]);
        assert_eq!(backward(engine.as_ref(), &run, pair(8, 3_001), pair(8, 6_000)), pairs[601..=1_200]);
    }

    #[test]
    fn a_filter_gives_the_same_results_from_memory_and_from_disk() {
        let engine = engine();
        let mut pairs: Vec<Pair> = (0..100_000u128).map(|n| pair(id_key(TransferId(n)), n as u64)).collect();
        pairs.sort_unstable();
        let run = write(engine.as_ref(), 0, RunKind::Ids, &pairs);
        let mut catalogue = Catalogue { next_run: 1, runs: Default::default() };
        catalogue.of_mut(RunKind::Ids).push(run.clone());
        let (next_run, infos) = Catalogue::decode(&catalogue.encode()).unwrap();
        assert_eq!(infos, std::slice::from_ref(&run.info));
        for budget in [0, 1 << 20] {
            let reopened = Catalogue::open(engine.as_ref(), next_run, infos.clone(), budget).unwrap();
            let run = &reopened.of(RunKind::Ids)[0];
            assert_eq!(run.filter_bytes() > 0, budget > 0);
            for n in (0..200_000u128).step_by(997) {
                let mut found = Vec::new();
                let key = id_key(TransferId(n));
                if !run.rules_out(TransferId(n), key) {
                    run.values(engine.as_ref(), key, &mut found).unwrap();
                }
                assert_eq!(found, if n < 100_000 { vec![n as u64] } else { vec![] });
            }
        }
    }

    #[test]
    fn filters_beyond_the_budget_are_read_from_disk() {
        let engine = engine();
        let mut keys: Vec<u64> = (0..100_000u128).map(|n| id_key(TransferId(n))).collect();
        keys.sort_unstable();
        let mut batch = WriteBatch::new();
        let mut writer = RunWriter::new(0, RunKind::Ids, 1, (0, u128::MAX), 100_000);
        keys.iter().zip(0..).for_each(|(key, value)| writer.push(pair(*key, value), &mut batch));
        let run = writer.finish(&mut batch).unwrap();
        engine.write(batch).unwrap();
        assert_eq!(run.filter_bytes(), 0, "all or none: a part would rule out what is in the rest");
        let mut found = Vec::new();
        run.values(engine.as_ref(), keys[99_999], &mut found).unwrap();
        assert!(!run.rules_out(TransferId(5), keys[5]));
        assert_eq!(found, [99_999]);
    }

    #[test]
    fn a_burnt_ids_value_is_kept() {
        let engine = engine();
        let run = write(engine.as_ref(), 0, RunKind::Ids, &[pair(3, 7), pair(3, BURNT), pair(u64::MAX, BURNT)]);
        let mut values = Vec::new();
        run.values(engine.as_ref(), 3, &mut values).unwrap();
        run.values(engine.as_ref(), u64::MAX, &mut values).unwrap();
        assert_eq!(values, [7, BURNT, BURNT]);
    }

    #[test]
    fn a_missing_page_is_damage_and_not_an_end() {
        let engine = engine();
        let pairs: Vec<Pair> = (0..2_000).map(|n| pair(n, n)).collect();
        let run = write(engine.as_ref(), 0, RunKind::History, &pairs);
        let mut batch = WriteBatch::new();
        batch.delete(Family::Runs, &schema::run_key(0, RunPart::Page, 1_536, 1_536));
        engine.write(batch).unwrap();
        let mut cursor = Cursor::new(run.info.clone(), pair(0, 0), pair(u64::MAX, 0));
        let end = loop {
            match cursor.next(engine.as_ref()) {
                Ok(Some(_)) => {}
                other => break other,
            }
        };
        assert!(end.is_err());
    }
}
