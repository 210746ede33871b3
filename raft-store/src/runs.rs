//! The secondary indexes of the journal (the history of change events), as an LSM tree of sorted runs that is stored
//! inside RocksDB.
//!
//! A run is a sorted list of key-value *pairs*, divided into pages. An account's *slot* is its position in the list of
//! all accounts. The table lists the five kinds of run. They index transfers by id, events by account, the outcomes of
//! pending transfers, records by their client-chosen reference, and transaction steps by their identifier
//! (`flushed_state/steps.rs`).
//!
//! | kind        | key                             | value                      |
//! |-------------|---------------------------------|----------------------------|
//! | ids         | keyed hash of the transfer id   | event number, or [`BURNT`] |
//! | history     | account slot, 0 debit, 1 credit | event number               |
//! | resolutions | pending transfer's event number | its final state            |
//! | references  | keyed hash of ledger, reference | event number, or slot      |
//! | steps       | keyed hash of a step's key      | its legs, or "refused"     |
//!
//! Each flush writes one run of each kind. Compaction merges four runs at one level into a single run at the next
//! level, doing a bounded amount of work after each flush (`runs/merge.rs`). This keeps the number of runs small. Each
//! run covers a contiguous range of events, and older runs cover older events.
//!
//! The `ids` and `steps` runs, and their Bloom filters, divide the hash space into equal ranges, with one page per
//! range. Because hashes are uniformly distributed, the pages are about equally full. A lookup can compute the page
//! number directly from the hash, so the pages for a whole request are read in one batch. In the other kinds of run,
//! each page is filled to capacity, and is stored under its first pair.
//!
//! Invariants
//! * The pairs of a run are sorted by key and then by value, and are immutable.
//! * Hashes can collide, so the full id is compared before an event is used.
//! * Clients can't craft ids that have the same hash or fall into the same filter block, because the hash function is
//!   keyed with a secret. The secret is stored with the runs.
//! * Only a few bytes of metadata per run are kept in memory, plus as much of the Bloom filters as fits in a memory
//!   budget (`runs/filter.rs`).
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
    engine::{Engine, RowRef},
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
    References = 3,
    Steps = 4,
}

impl RunKind {
    pub const ALL: [RunKind; 5] =
        [RunKind::Ids, RunKind::History, RunKind::Resolutions, RunKind::References, RunKind::Steps];

    fn from_u8(byte: u8) -> Option<RunKind> {
        RunKind::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }

    /// Returns whether runs of this kind address their pages by hash, and have a filter. Runs of ids and of steps do,
    /// because each new transfer or step looks up a hash, and these hardly ever repeat.
    fn is_hashed(self) -> bool {
        matches!(self, RunKind::Ids | RunKind::Steps)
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
    /// The run's level. A flush writes runs of level 0, and a merge of runs of level n writes a run of level n + 1.
    pub level: u8,
    pub pairs: u64,
    pub first: Pair,
    pub last: Pair,
    /// The least and the greatest transfer id: ids that grow with time are ruled out by these alone. Zero for other
    /// kinds.
    pub ids: (u128, u128),
}

#[derive(Debug)]
pub struct Run {
    pub info: RunInfo,
    pub filter: Filter,
    /// A token that every reader of this run holds. The run isn't deleted before all readers have dropped it.
    in_use: Arc<()>,
}

impl Run {
    fn new(info: RunInfo) -> Arc<Run> {
        Arc::new(Run { filter: Filter::of(&info), info, in_use: Arc::default() })
    }

    fn with_filter_within(&self, budget_bytes: &mut usize) -> Arc<Run> {
        Arc::new(Run { info: self.info.clone(), filter: self.filter.within(budget_bytes), in_use: self.in_use.clone() })
    }

    /// Returns a weak reference that tells whether the run still has readers after the catalogue has dropped it.
    pub fn readers(&self) -> Weak<()> {
        Arc::downgrade(&self.in_use)
    }

    /// Whether the id lies within the run's bounds.
    pub fn spans(&self, id: TransferId) -> bool {
        (self.info.ids.0..=self.info.ids.1).contains(&id.0)
    }

    /// Adds to `found` the run's pairs that have one of these hashes. The hashes must ascend. Reads the disk.
    pub fn find_hashes(&self, engine: &dyn Engine, keys: &[u64], found: &mut Vec<Pair>) -> Result<(), StoreError> {
        let run = self.info.id;
        let mut pairs = Vec::new();
        read_pages(engine, run, RunPart::Page, page::hashed_pages_count(self.info.pairs), keys, &mut |row, wanted| {
            page::read_page(run, Some(row), &mut pairs)?;
            for key in wanted {
                let from = pairs.partition_point(|pair| pair.key < *key);
                found.extend(pairs[from..].iter().take_while(|pair| pair.key == *key));
            }
            Ok(())
        })
    }
}

/// The page of a hash, among pages that each take an equal range.
fn page_of(key: u64, pages_count: u64) -> u64 {
    ((u128::from(key) * u128::from(pages_count)) >> 64) as u64
}

type VisitPage<'v> = dyn FnMut(RowRef<'_>, &[u64]) -> Result<(), StoreError> + 'v;

/// Reads the pages that cover these ascending hashes in one batch, and visits each page with its hashes. A missing page
/// is an error.
fn read_pages(
    engine: &dyn Engine,
    run: u64,
    part: RunPart,
    pages_count: u64,
    keys: &[u64],
    visit: &mut VisitPage<'_>,
) -> Result<(), StoreError> {
    let pages = keys.chunk_by(|one, other| page_of(*one, pages_count) == page_of(*other, pages_count));
    let pages: Vec<_> =
        pages.map(|keys| (schema::run_key(run, part, page_of(keys[0], pages_count), 0), keys)).collect();
    let rows: Vec<&[u8]> = pages.iter().map(|(row, _)| row.as_slice()).collect();
    let mut unread = pages.iter();
    engine.get_many(Family::Runs, &rows, &mut |key, value| match unread.next() {
        Some((row, keys)) if row == key => visit((key, value), keys),
        _ => Err(missing_page(run)),
    })?;
    if unread.next().is_some() {
        return Err(missing_page(run));
    }
    Ok(())
}

fn missing_page(run: u64) -> StoreError {
    StoreError::DamagedState(format!("a page of run {run} is missing"))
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
        let mut writer = RunWriter::new(id, kind, 0, pairs.len() as u64, (0, u128::MAX));
        pairs.iter().for_each(|pair| writer.push(*pair, &mut batch));
        let run = writer.finish(&mut batch);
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
            let from = pair(from, 0);
            let to = pair(to, u64::MAX);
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
            let mut neighbour = of(key - 1);
            let mut cursor = of(key);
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

    /// A run of the ids below 200,000, whose filter has 100 pages; each id is its own value.
    fn run_of_ids(engine: &dyn Engine) -> Arc<Run> {
        let mut pairs: Vec<Pair> = (0..200_000).map(|n| pair(id_key(TransferId(n)), n as u64)).collect();
        pairs.sort_unstable();
        write(engine, 0, RunKind::Ids, &pairs)
    }

    /// The values of these hashes, ascending, and the pages of the filter that were read.
    fn find(engine: &dyn Engine, run: &Run, keys: impl Iterator<Item = u64>) -> Result<(Vec<u64>, u64), StoreError> {
        let mut keys = Vec::from_iter(keys);
        let mut found = Vec::new();
        keys.sort_unstable();
        let reads = run.filter.retain(engine, &mut keys)?;
        run.find_hashes(engine, &keys, &mut found)?;
        found.sort_unstable_by_key(|pair| pair.value);
        Ok((found.iter().map(|pair| pair.value).collect(), reads))
    }

    #[test]
    fn each_page_of_a_filter_is_read_once_if_it_fits_the_budget_and_else_once_per_request() {
        let engine = engine();
        let mut catalogue = Catalogue::default();
        catalogue.of_mut(RunKind::Ids).push(run_of_ids(engine.as_ref()));
        let mut catalogue = Catalogue::decode(&catalogue.encode()).unwrap();
        let keys = || (0..400_000).step_by(97).map(|n| id_key(TransferId(n)));
        let stored: Vec<u64> = (0..200_000).step_by(97).collect();
        for (budget, first_reads, later_reads) in
            [(0, 100, 100), (300_000, 100, 36), (500_000, 36, 0), (150_000, 68, 68)]
        {
            catalogue.keep_filters_within(budget);
            let run = &catalogue.of(RunKind::Ids)[0];
            for reads in [first_reads, later_reads] {
                assert_eq!(find(engine.as_ref(), run, keys()).unwrap(), (stored.clone(), reads), "budget {budget}");
            }
            assert!(run.filter.memory_bytes() <= budget as u64);
        }
    }

    #[test]
    fn a_missing_page_of_ids_or_of_a_filter_is_damage_and_not_a_new_id() {
        for (part, budget) in [(RunPart::Page, 0), (RunPart::Filter, 0), (RunPart::Filter, 1 << 20)] {
            let last = if part == RunPart::Page { page::hashed_pages_count(200_000) - 1 } else { 99 };
            for page in [0, 50, last] {
                let engine = engine();
                let run = run_of_ids(engine.as_ref()).with_filter_within(&mut { budget });
                let mut batch = WriteBatch::new();
                batch.delete(Family::Runs, &schema::run_key(0, part, page, 0));
                engine.write(batch).unwrap();
                let found = find(engine.as_ref(), &run, (0..20_000).map(|n| id_key(TransferId(n))));
                assert!(found.is_err(), "{part:?} {page}, budget {budget}");
            }
        }
    }

    /// Whoever has the hashes' key, from a backup, can choose such ids.
    #[test]
    fn hashes_that_crowd_into_two_pages_are_found_and_merged() {
        let engine = engine();
        let mut pairs: Vec<Pair> = (0..5_000).map(|n| pair(n / 2, n)).collect();
        pairs.extend([pair(2_500, BURNT), pair(u64::MAX, BURNT)]);
        let run = write(engine.as_ref(), 0, RunKind::Ids, &pairs);
        let (values, _) = find(engine.as_ref(), &run, [0, 2_499, 2_500, 1 << 63, u64::MAX].into_iter()).unwrap();
        assert_eq!(values, [0, 1, 4_998, 4_999, BURNT, BURNT]);
        let mut pages = Pages::of(run.info.clone());
        let mut page = Vec::new();
        let mut all = Vec::new();
        while all.is_empty() || !page.is_empty() {
            pages.next(pages.rows(engine.as_ref()).as_mut(), &mut page).unwrap();
            all.extend_from_slice(&page);
        }
        assert_eq!(all, pairs);
    }

    #[test]
    fn a_cursor_that_skips_finds_what_a_new_one_would() {
        let engine = engine();
        let pairs: Vec<Pair> = (0..2_000).map(|n| pair(n * 10, n)).collect();
        let run = write(engine.as_ref(), 0, RunKind::Resolutions, &pairs);
        for step in [15, 5_115, 12_000] {
            let mut cursor = Cursor::new(run.info.clone(), pair(0, 0), pair(u64::MAX, 0));
            for key in (0..30_000).step_by(step) {
                cursor.skip_to(pair(key, 0));
                assert_eq!(cursor.next(engine.as_ref()).unwrap(), pairs.iter().copied().find(|pair| pair.key >= key));
            }
        }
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
