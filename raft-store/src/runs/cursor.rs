//! Iterates over the key-value pairs in a sorted index run. A merge reads the whole run, and a query reads a range.

use jangbu_raft_log::error::StoreError;

use super::{
    Pair, RunInfo,
    page::{behind_page, page_key, read_page},
    pair,
};
use crate::{
    engine::{Engine, Row, Rows},
    schema::{self, Family, RunPart},
};

/// Reads a whole run, page by page, ascending; can be interrupted and resumed.
pub struct Pages {
    info: RunInfo,
    /// The pair in the key of the page that was read last.
    read: Option<Pair>,
    at_end: bool,
}

impl Pages {
    pub fn of(info: RunInfo) -> Pages {
        Pages { info, read: None, at_end: false }
    }

    /// An iterator over the remaining pages. While it exists, the files that they are in are not deleted.
    pub fn rows<'e>(&self, engine: &'e dyn Engine) -> Box<dyn Rows + 'e> {
        let from = match self.read {
            None => page_key(self.info.id, pair(0, 0)).to_vec(),
            Some(first) => behind_page(self.info.id, first),
        };
        engine.rows(Family::Runs, &from, &schema::run_key(self.info.id, RunPart::Filter, 0, 0), 0)
    }

    /// Decodes the next page, which is the next of [`Pages::rows`], into `pairs`; leaves it empty at the end. Reads the
    /// disk.
    pub fn next(&mut self, rows: &mut dyn Rows, pairs: &mut Vec<Pair>) -> Result<(), StoreError> {
        pairs.clear();
        while pairs.is_empty() && !self.at_end {
            self.read = Some(read_page(self.info.id, rows.next()?, pairs)?);
            self.at_end = pairs.last() >= Some(&self.info.last);
        }
        Ok(())
    }
}

/// Iterates over a run's pairs within bounds, in either direction, with one page in memory. Each page is a read of the
/// disk.
pub struct Cursor {
    info: RunInfo,
    from: Pair,
    to: Pair,
    page: Vec<Pair>,
    state: CursorState,
}

enum CursorState {
    /// No page was read yet.
    Start,
    /// `page[next]` comes next (ascending) or `page[next - 1]` (descending).
    Within {
        page_first: Pair,
        next: usize,
    },
    End,
}

impl Cursor {
    /// Creates a cursor over the pairs in `from..=to`.
    pub fn new(info: RunInfo, from: Pair, to: Pair) -> Cursor {
        assert!(!info.kind.is_hashed(), "pages of hashes are found by their number");
        let outside = to < info.first || info.last < from || to < from;
        Cursor { info, from, to, page: Vec::new(), state: if outside { CursorState::End } else { CursorState::Start } }
    }

    /// Copies the page that another cursor of the same run has read, if this cursor hasn't started and its whole range
    /// lies within that page. This cursor then needn't read the disk.
    pub fn share_page(&mut self, other: &Cursor, is_descending: bool) {
        assert_eq!(self.info.id, other.info.id, "cursors share pages of the same run");
        if !matches!(self.state, CursorState::Start) {
            return;
        }
        let &[page_first, .., last] = other.page.as_slice() else { return };
        if page_first < self.from && self.to < last {
            self.page.clone_from(&other.page);
            let next =
                self.page.partition_point(|pair| if is_descending { *pair <= self.to } else { *pair < self.from });
            self.state = CursorState::Within { page_first, next };
        }
    }

    /// Moves an ascending cursor forward to `from`, which must follow the pairs returned so far. The current page is
    /// kept if `from` lies within it.
    pub fn skip_to(&mut self, from: Pair) {
        self.from = from;
        self.state = match self.state {
            CursorState::Within { page_first, .. } if self.page.last() >= Some(&from) => {
                CursorState::Within { page_first, next: self.page.partition_point(|pair| *pair < from) }
            }
            CursorState::End => CursorState::End,
            CursorState::Start | CursorState::Within { .. } => CursorState::Start,
        };
    }

    /// Returns the next pair in ascending order, and reads the next page when the current page is used up.
    pub fn next(&mut self, engine: &dyn Engine) -> Result<Option<Pair>, StoreError> {
        loop {
            match self.state {
                CursorState::End => return Ok(None),
                CursorState::Start => {
                    // The page that begins at or before `from` holds it, unless `from` lies before the first page.
                    let from = self.from.max(self.info.first);
                    let row = engine.at_or_before(Family::Runs, &self.page_key(from))?;
                    self.enter(row, |page| page.partition_point(|pair| *pair < from))?;
                }
                CursorState::Within { page_first, next } => match self.page.get(next).copied() {
                    Some(pair) if pair > self.to => self.state = CursorState::End,
                    Some(pair) => {
                        self.state = CursorState::Within { page_first, next: next + 1 };
                        return Ok(Some(pair));
                    }
                    None if self.page.last().is_none_or(|last| *last >= self.info.last.min(self.to)) => {
                        self.state = CursorState::End
                    }
                    None => {
                        let row = engine.at_or_after(Family::Runs, &behind_page(self.info.id, page_first))?;
                        self.enter(row, |_| 0)?;
                    }
                },
            }
        }
    }

    /// Returns the next pair in descending order. A cursor must be used in one direction only.
    pub fn next_back(&mut self, engine: &dyn Engine) -> Result<Option<Pair>, StoreError> {
        loop {
            match self.state {
                CursorState::End => return Ok(None),
                CursorState::Start => {
                    let to = self.to.min(self.info.last);
                    let row = engine.at_or_before(Family::Runs, &self.page_key(to))?;
                    self.enter(row, |page| page.partition_point(|pair| *pair <= to))?;
                }
                CursorState::Within { page_first, next: 0 } => {
                    if page_first <= self.info.first.max(self.from) {
                        self.state = CursorState::End;
                        continue;
                    }
                    // The greatest possible pair below this page leads to the previous page.
                    let before = if page_first.value > 0 {
                        pair(page_first.key, page_first.value - 1)
                    } else {
                        pair(page_first.key - 1, u64::MAX)
                    };
                    let row = engine.at_or_before(Family::Runs, &self.page_key(before))?;
                    self.enter(row, <[Pair]>::len)?;
                }
                CursorState::Within { page_first, next } => {
                    let pair = self.page[next - 1];
                    if pair < self.from {
                        self.state = CursorState::End;
                    } else {
                        self.state = CursorState::Within { page_first, next: next - 1 };
                        return Ok(Some(pair));
                    }
                }
            }
        }
    }

    fn page_key(&self, pair: Pair) -> [u8; schema::RUN_KEY_BYTES] {
        page_key(self.info.id, pair)
    }

    /// Decodes a page and moves to the index that `place` returns.
    fn enter(&mut self, row: Option<Row>, place: impl FnOnce(&[Pair]) -> usize) -> Result<(), StoreError> {
        let row = row.as_ref().map(|(key, value)| (key.as_slice(), value.as_ref()));
        let page_first = read_page(self.info.id, row, &mut self.page)?;
        self.state = CursorState::Within { page_first, next: place(&self.page) };
        Ok(())
    }
}
