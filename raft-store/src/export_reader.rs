//! Reads the whole on-disk state sequentially for an export: the accounts, the change events, and the digest (checksum)
//! that verifies them.
//!
//! Invariants
//! * The export is a consistent view of the state as of a single flush. Entries that are applied during the export
//!   aren't included.
//! * Only one chunk is in memory at a time, however large the state is.
//! * A client that reads everything can recompute the digest.
//!
//! Not here: the format of an export (`ops/cli/src/ledger/export`).

use std::sync::Arc;

use jangbu_ledger::{Account, AccountRecord, Amount, Authors, Digest, EventNumber, JournalEvent, Text};
use jangbu_raft_log::error::StoreError;

use crate::{accounts, flushed_state::FlushedState, journal, schema::ACCOUNTS_PER_PAGE};

/// The number of accounts in one piece: 176 MiB, and their text. Each piece costs a scan of the events since the oldest
/// stripe was written.
const ACCOUNTS_AT_ONCE: usize = (1 << 20) / ACCOUNTS_PER_PAGE * ACCOUNTS_PER_PAGE;

/// The number of events in one piece: 3 MiB.
const EVENTS_AT_ONCE: usize = 8_192;

/// A reader of one flushed state. Its methods block on the disk.
#[derive(Clone)]
pub struct ExportReader {
    flushed: Arc<FlushedState>,
}

impl ExportReader {
    pub(crate) fn of(flushed: Arc<FlushedState>) -> ExportReader {
        ExportReader { flushed }
    }

    /// Returns the index of the last entry that was applied to the state.
    pub fn log_index(&self) -> u64 {
        self.flushed.header.applied_index()
    }

    /// Returns the log time of the state.
    pub fn timestamp(&self) -> u64 {
        self.flushed.header.head.last_timestamp
    }

    /// The digest that was maintained while entries were applied.
    pub fn digest(&self) -> Digest {
        self.flushed.header.head.digest
    }

    pub fn accounts_count(&self) -> u64 {
        self.flushed.header.accounts_count.into()
    }

    pub fn events_count(&self) -> u64 {
        self.flushed.header.head.next_event.0
    }

    /// Returns the number of pending transfers that are neither posted, voided nor expired.
    pub fn pendings_open(&self) -> u64 {
        self.flushed.header.head.pendings_open
    }

    /// Returns the number of open pending transfers that have a timeout.
    pub fn pendings_expiring(&self) -> Result<u64, StoreError> {
        let mut count = 0;
        self.flushed.expiries(&mut |_, _, _| count += 1)?;
        Ok(count)
    }

    /// Returns the next piece of accounts in the order of creation, with their balances, limits and text. `first` is
    /// the number of accounts that earlier calls returned. The result is empty at the end.
    pub fn accounts(&self, first: u64) -> Result<Vec<Account>, StoreError> {
        let header = &self.flushed.header;
        if first >= self.accounts_count() {
            return Ok(Vec::new());
        }
        let first = first as usize;
        let range = first..(first + ACCOUNTS_AT_ONCE).min(header.accounts_count as usize);
        let slots = range.start as u32..range.end as u32;

        let mut found = Vec::with_capacity(range.len());
        accounts::read(self.flushed.engine.as_ref(), header, range, &mut |records| {
            found.extend(records.iter().map(AccountRecord::decode))
        })?;
        self.flushed.roll_forward(first, &mut found)?;

        let authors = self.authors()?;
        let with_author = |record: &AccountRecord| record.with(Amount::ZERO, Text::NONE, authors.get(record.author()));
        let mut found: Vec<Account> = found.iter().map(with_author).collect();
        self.flushed.limits(slots.clone(), &mut |slot, limit| found[slot.0 as usize - first].limit = limit)?;
        self.flushed.account_texts(slots, &mut |slot, text| found[slot.0 as usize - first].text = text)?;
        Ok(found)
    }

    /// Returns the table of authors, whose numbers the events have. The table is a part of the journal's digest.
    pub fn authors(&self) -> Result<Authors, StoreError> {
        self.flushed.authors()
    }

    /// Returns the next piece of events, beginning with `first`. The result is empty at the end.
    pub fn events(&self, first: EventNumber) -> Result<Vec<JournalEvent>, StoreError> {
        let end = journal::first_of_page(journal::place(EventNumber(first.0 + EVENTS_AT_ONCE as u64)).0);
        let end = end.min(self.flushed.header.head.next_event);
        let mut events = Vec::with_capacity(EVENTS_AT_ONCE);
        self.flushed.each_page(first.min(end)..end, &mut |page| events.extend_from_slice(page))?;
        Ok(events)
    }

    /// Returns the part of the journal's digest that the burnt ids and the refused steps make.
    pub fn refused_digest(&self) -> Result<u128, StoreError> {
        self.flushed.refused_digest()
    }
}
