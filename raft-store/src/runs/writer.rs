//! Writes a sorted run of a secondary index (`runs.rs`): its pages, and the Bloom filter over its keys.

use std::sync::Arc;

use super::{
    Pair, Run, RunInfo, RunKind,
    filter::{self, FilterPage},
    page::{PAIRS_PER_PAGE, encode_page, hashed_pages_count},
    page_of, pair,
};
use crate::{
    engine::WriteBatch,
    schema::{self, Family, RunPart},
};

/// Writes one run, pair by pair, in ascending order.
pub struct RunWriter {
    info: RunInfo,
    pushed: u64,
    page: Vec<Pair>,
    filter: Box<FilterPage>,
    /// The number of the page that is being filled. Like `filter_number`, it is used only if the keys are hashes.
    page_number: u64,
    filter_number: u64,
}

/// Takes the rows of a run: its pages ascend, and so do its filters, which sort behind them.
pub trait RunRows {
    fn put_page(&mut self, key: &[u8], payload: Vec<u8>);
    fn put_filter(&mut self, key: &[u8], payload: Vec<u8>);
}

impl RunRows for WriteBatch {
    fn put_page(&mut self, key: &[u8], payload: Vec<u8>) {
        self.put_checksummed(Family::Runs, key, payload);
    }

    fn put_filter(&mut self, key: &[u8], payload: Vec<u8>) {
        self.put_checksummed(Family::Runs, key, payload);
    }
}

impl RunWriter {
    /// Begins a run of exactly `pairs` pairs, at least one. `ids` holds the least and the greatest transfer id in it.
    pub fn new(id: u64, kind: RunKind, level: u8, pairs: u64, ids: (u128, u128)) -> RunWriter {
        assert!(pairs > 0, "a run is never empty");
        let info = RunInfo { id, kind, level, pairs, first: pair(0, 0), last: pair(0, 0), ids };
        let page = Vec::with_capacity(PAIRS_PER_PAGE);
        let filter = Box::new(FilterPage::EMPTY);
        RunWriter { info, pushed: 0, page, filter, page_number: 0, filter_number: 0 }
    }

    /// Adds the next pair, after writing the pages that are complete without it.
    pub fn push(&mut self, pair: Pair, rows: &mut impl RunRows) {
        if self.pushed == 0 {
            self.info.first = pair;
        }
        assert!(self.info.last <= pair, "pairs of a run ascend");
        self.info.last = pair;
        self.pushed += 1;
        if self.info.kind.is_hashed() {
            self.write_hashed_before(|count| page_of(pair.key, count), rows);
            self.filter.insert(pair.key);
        } else if self.page.len() == PAIRS_PER_PAGE {
            self.write_page(self.page[0], rows);
        }
        self.page.push(pair);
    }

    pub fn finish(mut self, rows: &mut impl RunRows) -> Arc<Run> {
        assert_eq!(self.pushed, self.info.pairs, "a run neither loses nor gains a pair");
        match self.info.kind.is_hashed() {
            true => self.write_hashed_before(|count| count, rows),
            false => self.write_page(self.page[0], rows),
        }
        Run::new(self.info)
    }

    /// Writes the completed pages of pairs and of the filter. `end` maps the total number of such pages to the first
    /// page that isn't complete. Empty pages are written too, because readers treat a missing page as damage.
    fn write_hashed_before(&mut self, end: impl Fn(u64) -> u64, rows: &mut impl RunRows) {
        while self.page_number < end(hashed_pages_count(self.info.pairs)) {
            self.write_page(pair(self.page_number, 0), rows);
            self.page_number += 1;
        }
        while self.filter_number < end(filter::pages_count(self.info.pairs)) {
            rows.put_filter(
                &schema::run_key(self.info.id, RunPart::Filter, self.filter_number, 0),
                self.filter.encode(),
            );
            *self.filter = FilterPage::EMPTY;
            self.filter_number += 1;
        }
    }

    fn write_page(&mut self, under: Pair, rows: &mut impl RunRows) {
        let key = schema::run_key(self.info.id, RunPart::Page, under.key, under.value);
        rows.put_page(&key, encode_page(under.key, &self.page));
        self.page.clear();
    }
}
