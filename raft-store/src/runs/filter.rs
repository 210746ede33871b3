//! The Bloom filter for a sorted run in the index of transfer ids or of transaction steps (`runs.rs`). The filter takes
//! two bytes per key, and each probe reads one cache line.
//!
//! ```text
//! pages on disk   ■■■■■■■■ ■■■■■■■■ ■■■■■■■■ ■■■■■■■■      each page covers an equal range of hashes
//! in memory       ■■■■■■■■ □□□□□□□□                        ■ loaded   □ fits in the memory budget, but not loaded yet
//! ```
//!
//! Filters aren't read at startup. They are loaded on demand, in chunks of several pages. If clients use increasing
//! ids, new transfers don't need the filters at all, because a new id lies outside the id range of every run. Looking
//! up or retrying a stored id does load them. Once the memory budget is used up, the remaining pages are read in
//! batches through the engine's block cache whenever they are needed.
//!
//! Invariants
//! * A page is identical in memory and on disk, so caching changes only the cost of a probe, never its result.
//!
//! Not here: how the memory budget is divided among the runs (`catalogue.rs`).

use std::sync::{Arc, OnceLock};

use jangbu_raft_log::error::StoreError;

use super::{RunInfo, page_of, read_pages};
use crate::{
    codec,
    engine::Engine,
    schema::{self, Family, RunPart},
};

/// The number of blocks in a page. With its key and its checksum, a page fills one 4 KiB block of RocksDB.
const BLOCKS_PER_PAGE: usize = 63;

/// The number of keys per page. With 16 bits per key, about one probe in 1,000 is a false positive (see the tests).
const KEYS_PER_PAGE: u64 = BLOCKS_PER_PAGE as u64 * 32;

const PAGE_BYTES: usize = size_of::<FilterPage>();

/// The number of pages that one read loads into memory. A cold disk reads these 126 KiB almost as fast as one page.
const PAGES_PER_CHUNK: usize = 32;

/// One cache line.
type Block = [u64; 8];

/// A split block Bloom filter: a key sets one bit in each word of one block.
#[derive(Clone, Debug)]
#[repr(align(64))]
pub struct FilterPage([Block; BLOCKS_PER_PAGE]);

impl FilterPage {
    pub const EMPTY: FilterPage = FilterPage([[0; 8]; BLOCKS_PER_PAGE]);

    pub fn insert(&mut self, key: u64) {
        let Probe { block, bits, .. } = Probe::of(key);
        self.0[block].iter_mut().zip(bits).for_each(|(word, bit)| *word |= bit);
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(PAGE_BYTES + codec::TRAILER_BYTES);
        out.extend(self.0.as_flattened().iter().flat_map(|word| word.to_le_bytes()));
        out
    }
}

/// A key, its block in a page, and its bit in each word: the same for all filters.
pub struct Probe {
    key: u64,
    block: usize,
    bits: [u64; 8],
}

impl Probe {
    /// Computes a key's probe. The keys of a page share their high bits, so the low bits choose the block.
    #[inline]
    pub fn of(key: u64) -> Probe {
        let block = (u64::from(key as u32) * BLOCKS_PER_PAGE as u64) >> 32;
        let mixed = key.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Probe { key, block: block as usize, bits: std::array::from_fn(|word| 1 << (mixed >> (16 + 6 * word) & 63)) }
    }

    /// Returns whether the block has all of the key's bits. There is no branch, so that the CPU can fetch the blocks of
    /// many filters at once.
    #[inline]
    fn matches(&self, block: &Block) -> bool {
        self.bits.iter().zip(block).fold(0, |missing, (bit, word)| missing | bit & !word) == 0
    }
}

/// The number of pages of a filter of so many keys.
pub fn pages_count(keys_count: u64) -> u64 {
    keys_count.div_ceil(KEYS_PER_PAGE)
}

#[derive(Debug)]
pub struct Filter {
    run: u64,
    pages_count: u64,
    /// The chunks that fit the memory budget. Each is loaded when it is first needed.
    chunks: Box<[OnceLock<Arc<[FilterPage]>>]>,
}

impl Filter {
    /// Returns a run's filter, without a memory budget. It has no pages if the run's kind has no filter.
    pub fn of(info: &RunInfo) -> Filter {
        let pages_count = if info.kind.is_hashed() { pages_count(info.pairs) } else { 0 };
        Filter { run: info.id, pages_count, chunks: Box::default() }
    }

    /// Returns a copy of this filter that may keep as many chunks in memory as the budget allows, and subtracts their
    /// size from the budget.
    pub fn within(&self, budget_bytes: &mut usize) -> Filter {
        let all = self.pages_count as usize;
        let affordable = *budget_bytes / PAGE_BYTES;
        let pages = if all <= affordable { all } else { affordable - affordable % PAGES_PER_CHUNK };
        *budget_bytes -= pages * PAGE_BYTES;
        let kept = |chunk| self.chunks.get(chunk).cloned().unwrap_or_default();
        Filter { chunks: (0..pages.div_ceil(PAGES_PER_CHUNK)).map(kept).collect(), ..*self }
    }

    pub fn total_bytes(&self) -> u64 {
        self.pages_count * PAGE_BYTES as u64
    }

    pub fn memory_bytes(&self) -> u64 {
        self.chunks.iter().filter_map(OnceLock::get).map(|pages| size_of_val(&**pages) as u64).sum()
    }

    /// Whether the run may have the key; `None` if its page is not in memory.
    #[inline(always)]
    pub fn probe(&self, probe: &Probe) -> Option<bool> {
        let page = page_of(probe.key, self.pages_count) as usize;
        let page = &self.chunks.get(page / PAGES_PER_CHUNK)?.get()?[page % PAGES_PER_CHUNK];
        Some(probe.matches(&page.0[probe.block]))
    }

    /// Keeps the keys that the run may have. The keys must ascend. Returns the number of pages that were read from
    /// disk.
    pub fn retain(&self, engine: &dyn Engine, keys: &mut Vec<u64>) -> Result<u64, StoreError> {
        let chunk_of = |key: &u64| page_of(*key, self.pages_count) as usize / PAGES_PER_CHUNK;
        let beyond = keys.split_off(keys.partition_point(|key| chunk_of(key) < self.chunks.len()));

        // Keys within the memory budget are probed in memory, after their chunks are loaded.
        let mut reads = 0;
        for chunk in keys.iter().map(chunk_of).filter(|chunk| self.chunks[*chunk].get().is_none()) {
            let pages = self.read_chunk(engine, chunk)?;
            reads += self.chunks[chunk].get_or_init(|| pages).len() as u64;
        }
        keys.retain(|key| self.probe(&Probe::of(*key)) != Some(false));

        // Keys beyond the budget are probed in pages that aren't kept.
        read_pages(engine, self.run, RunPart::Filter, self.pages_count, &beyond, &mut |row, wanted| {
            let blocks = blocks(row)?;
            let probes = wanted.iter().copied().map(Probe::of);
            keys.extend(probes.filter(|probe| probe.matches(&blocks(probe.block))).map(|probe| probe.key));
            reads += 1;
            Ok(())
        })?;
        Ok(reads)
    }

    fn read_chunk(&self, engine: &dyn Engine, chunk: usize) -> Result<Arc<[FilterPage]>, StoreError> {
        let first = (chunk * PAGES_PER_CHUNK) as u64;
        let end = self.pages_count.min(first + PAGES_PER_CHUNK as u64);
        let key = |page| schema::run_key(self.run, RunPart::Filter, page, 0);
        let mut rows = engine.rows(Family::Runs, &key(first), &key(end), PAGES_PER_CHUNK << 12);
        let mut pages = Vec::with_capacity(PAGES_PER_CHUNK);
        for page in first..end {
            let row = rows.next()?.filter(|(found, _)| *found == key(page));
            let row = row.ok_or_else(|| super::missing_page(self.run))?;
            pages.push(FilterPage(std::array::from_fn(blocks(row)?)));
        }
        Ok(pages.into())
    }
}

/// Verifies a page's row, and returns its blocks by their index.
fn blocks<'r>((key, value): (&[u8], &'r [u8])) -> Result<impl Fn(usize) -> Block + use<'r>, StoreError> {
    let payload = codec::verify_checksum(Family::Runs, key, value)?;
    if payload.len() != PAGE_BYTES {
        return Err(codec::corrupt(Family::Runs, key, "is not a valid filter page"));
    }
    let (words, _) = payload.as_chunks::<8>();
    Ok(move |block: usize| std::array::from_fn(|word| u64::from_le_bytes(words[block * 8 + word])))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As in a page of a run of billions: they share their high bits.
    fn keys(from: u64, count: u64) -> impl Iterator<Item = u64> {
        (from..from + count).map(|n| 7 << 50 | xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes()) >> 22)
    }

    #[test]
    fn every_key_is_found_and_false_positives_are_rare() {
        let mut page = FilterPage::EMPTY;
        keys(0, KEYS_PER_PAGE).for_each(|key| page.insert(key));
        let is_found = |key: &u64| Probe::of(*key).matches(&page.0[Probe::of(*key).block]);
        assert!(keys(0, KEYS_PER_PAGE).all(|key| is_found(&key)));
        let wrong = keys(1 << 40, 100_000).filter(is_found).count();
        assert!(wrong < 150, "{wrong} of 100,000");
    }
}
