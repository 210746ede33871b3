//! An immutable view of the on-disk state as of the last flush, for looking up records that aren't in memory.
//!
//! Each flush creates a new `FlushedState`. A reader sees the same state for as long as it holds its `FlushedState`.
//!
//! Terms
//! * The *journal* holds all change events in order, in *pages* of a fixed number of events.
//! * The *tail* is the events after the last full page. It is kept in memory.
//! * An *index run* is a sorted run of a secondary index on the journal (`runs.rs`).
//!
//! Invariants
//! * The number of pages that a query reads grows with the size of its result, but only logarithmically with the size
//!   of the history. A query doesn't scan records that it won't return.
//! * An index lookup yields only a candidate. The record's actual id or timestamp is checked before the record is used.
//!
//! Not here: the changes since the last flush (`ledger`'s Books), and combining the two (`state_machine.rs`,
//! `reader.rs`).

mod books;
mod ids;
mod open_pendings;
pub mod rows;
pub(crate) mod steps;

use std::{
    ops::Range,
    sync::{Arc, atomic::AtomicU64},
};

use jangbu_control::ControlState;
use jangbu_ledger::{Digest, EventNumber, HashKey, JournalEvent, PendingState, TransferId};
use jangbu_proto::cluster::v1::AuditRecord;
use jangbu_raft_log::error::StoreError;
use prost::Message as _;

pub use self::ids::{FilterUsage, FoundId};
use self::open_pendings::OpenPendings;
use crate::{
    codec,
    engine::{Engine, get_checksummed},
    journal::{self, JournalPage},
    runs::{Catalogue, Cursor, RunKind, pair},
    schema::{self, ADMIN, CATALOGUE, EVENTS_PER_PAGE, Family, HASH_KEY, TAIL},
    state_header::StateHeader,
};

pub struct FlushedState {
    pub engine: Arc<dyn Engine>,
    pub header: StateHeader,
    pub catalogue: Catalogue,
    /// The key with which the runs of ids, and the books in memory, hash ids.
    pub hash_key: HashKey,
    /// The last events, fewer than a page.
    pub tail: Vec<JournalEvent>,
    /// The highest timestamp of a transfer before the tail.
    pub tail_floor: u64,
    pub open_pendings: OpenPendings,
    /// The number of filter pages that were read since the state was opened.
    pub filter_page_reads: Arc<AtomicU64>,
}

impl FlushedState {
    /// Opens what the last flush wrote, without a memory budget for filters yet. `new_key` becomes the hash key if
    /// nothing was flushed yet. Pass `None` for a snapshot, which must have a key already.
    pub fn open(engine: Arc<dyn Engine>, new_key: Option<HashKey>) -> Result<FlushedState, StoreError> {
        let header = StateHeader::read(engine.as_ref())?;
        let new_key = if header.applied.is_none() { new_key } else { None };
        let hash_key = read_hash_key(engine.as_ref(), new_key)?;
        let catalogue = match get_checksummed(engine.as_ref(), Family::Meta, CATALOGUE)? {
            None => Catalogue::default(),
            Some(payload) => Catalogue::decode(&payload)
                .ok_or_else(|| codec::corrupt(Family::Meta, CATALOGUE, "is not a valid catalogue"))?,
        };
        let (tail, tail_floor) = read_tail(engine.as_ref(), &header)?;
        Ok(FlushedState {
            engine,
            header,
            catalogue,
            hash_key,
            tail,
            tail_floor,
            open_pendings: OpenPendings::default(),
            filter_page_reads: Arc::default(),
        })
    }

    /// The first event that is not in the journal's pages.
    fn tail_first(&self) -> EventNumber {
        tail_first(&self.header)
    }

    pub fn event(&self, number: EventNumber) -> Result<JournalEvent, StoreError> {
        assert!(number < self.header.head.next_event, "only flushed events are looked up here");
        if number >= self.tail_first() {
            return Ok(self.tail[(number.0 - self.tail_first().0) as usize].clone());
        }
        let (page, index) = journal::place(number);
        self.page(page)?.event(index).ok_or_else(|| not_a_page(page))
    }

    /// Returns the events with these numbers, in the same order. Reads their pages in one batch, and decodes no other
    /// event. Adjacent numbers of the same page share a read.
    pub fn events(&self, numbers: &[EventNumber]) -> Result<Vec<JournalEvent>, StoreError> {
        let key_of = |number: &EventNumber| schema::journal_page(journal::place(*number).0);
        let tail_first = self.tail_first();
        let in_pages = numbers.iter().filter(|number| **number < tail_first);
        let mut keys: Vec<_> = in_pages.clone().map(key_of).collect();
        keys.dedup();
        let keys: Vec<&[u8]> = keys.iter().map(|key| key.as_slice()).collect();

        let mut wanted = in_pages.peekable();
        let mut events = Vec::with_capacity(numbers.len());
        self.engine.get_many(Family::Journal, &keys, &mut |key, value| {
            let found = JournalPage::decode(codec::verify_checksum(Family::Journal, key, value)?, EVENTS_PER_PAGE);
            while let Some(number) = wanted.next_if(|number| key == key_of(number)) {
                let (page, index) = journal::place(*number);
                events.push(found.as_ref().and_then(|found| found.event(index)).ok_or_else(|| not_a_page(page))?);
            }
            Ok(())
        })?;
        if let Some(number) = wanted.next() {
            return Err(missing_page(journal::place(*number).0));
        }

        // The events of the tail are in memory, and are inserted where `numbers` has them.
        for (position, number) in numbers.iter().enumerate().filter(|(_, number)| **number >= tail_first) {
            events.insert(position, self.event(*number)?);
        }
        Ok(events)
    }

    /// Reads a full page of the journal from disk.
    pub fn page(&self, page: u64) -> Result<JournalPage, StoreError> {
        let key = schema::journal_page(page);
        let payload =
            get_checksummed(self.engine.as_ref(), Family::Journal, &key)?.ok_or_else(|| missing_page(page))?;
        JournalPage::decode(payload, EVENTS_PER_PAGE).ok_or_else(|| not_a_page(page))
    }

    /// Returns the events from `number` to the end of its page, or to the end of the tail.
    pub fn events_from(&self, number: EventNumber) -> Result<Vec<JournalEvent>, StoreError> {
        if number >= self.tail_first() {
            return Ok(self.tail[(number.0 - self.tail_first().0) as usize..].to_vec());
        }
        let (page, index) = journal::place(number);
        let mut events = self.page(page)?.events().ok_or_else(|| not_a_page(page))?;
        events.drain(..index);
        Ok(events)
    }

    /// Visits a range of events, oldest first, a page at a time. The range must end at a page boundary, or with the
    /// flushed events. Reads ahead, and bypasses the cache.
    pub(crate) fn each_page(
        &self,
        Range { start: first, end }: Range<EventNumber>,
        visit: &mut dyn FnMut(&[JournalEvent]),
    ) -> Result<(), StoreError> {
        let (mut page, mut skip) = journal::place(first);
        let (end_page, in_tail) = journal::place(end);
        assert!(in_tail == 0 || end == self.header.head.next_event, "only the tail is less than a page");

        let from = schema::journal_page(page);
        let to = schema::journal_page(end_page);
        self.engine.scan(Family::Journal, &from, &to, &mut |key, value| {
            let payload = codec::verify_checksum(Family::Journal, key, value)?;
            if key != schema::journal_page(page) {
                return Err(not_a_page(page));
            }
            let events = JournalPage::decode(payload, EVENTS_PER_PAGE).and_then(|page| page.events());
            visit(&events.ok_or_else(|| not_a_page(page))?[skip..]);
            page += 1;
            skip = 0;
            Ok(())
        })?;
        if page < end_page {
            return Err(missing_page(page));
        }
        visit(&self.tail[skip..in_tail]);
        Ok(())
    }

    /// Returns the first event whose log time is at least `timestamp`, or the end of the journal if there is none.
    pub fn first_event_at(&self, timestamp: u64) -> Result<EventNumber, StoreError> {
        let page = self.last_page_where(|page| page.first_timestamp < timestamp)?;
        self.first_from(page, |event| event.timestamp >= timestamp)
    }

    /// Returns the first transfer whose own timestamp is at least `timestamp`, or else the end of the journal.
    pub fn first_transfer_at(&self, timestamp: u64) -> Result<EventNumber, StoreError> {
        let page = self.last_page_where(|page| page.transfer_floor < timestamp)?;
        self.first_from(page, |event| event.kind.records_transfer() && event.transfer.timestamp >= timestamp)
    }

    /// Returns the number that follows the last transfer below `end`, skipping expiries. Returns 0 if there is none.
    pub fn end_of_transfers(&self, mut end: EventNumber) -> Result<EventNumber, StoreError> {
        while let Some(last) = end.0.checked_sub(1) {
            let (page, index) = journal::place(EventNumber(last));
            let first = journal::first_of_page(page);
            let events = self.events_from(first)?;
            if let Some(index) = events[..=index].iter().rposition(|event| event.kind.records_transfer()) {
                return Ok(EventNumber(first.0 + index as u64 + 1));
            }
            if first < self.tail_first() {
                // The page holds only expiries up to `end`. Its floor is the timestamp of the last transfer before it.
                let last_transfer = self.first_transfer_at(self.page(page)?.transfer_floor)?;
                return Ok(EventNumber(last_transfer.0 + 1));
            }
            end = first;
        }
        Ok(end)
    }

    /// Returns the timestamps, out of an ascending list, that belong to a transfer. One binary search serves the whole
    /// list, so that the timestamps share the reads of pages.
    pub fn transfer_timestamps(&self, timestamps: &[u64]) -> Result<Vec<u64>, StoreError> {
        let tail_page = journal::place(self.tail_first()).0;
        // Each search is a range of pages, with the timestamps that can only be in that range.
        let mut searches = vec![(0..tail_page + 1, timestamps)];
        let mut found = Vec::new();
        while let Some((pages, wanted)) = searches.pop() {
            if wanted.is_empty() {
                continue;
            }
            let middle = pages.start.midpoint(pages.end);
            if middle == pages.start {
                let events = self.events_from(journal::first_of_page(middle))?;
                let transfers = events.iter().filter(|event| event.kind.records_transfer());
                found.extend(
                    transfers.map(|event| event.transfer.timestamp).filter(|at| wanted.binary_search(at).is_ok()),
                );
                continue;
            }
            let floor = if middle == tail_page { self.tail_floor } else { self.page(middle)?.transfer_floor };
            let (before, behind) = wanted.split_at(wanted.partition_point(|timestamp| *timestamp <= floor));
            searches.extend([(middle..pages.end, behind), (pages.start..middle, before)]);
        }
        Ok(found)
    }

    /// Returns the last page for which `holds` is true, or else page 0. This is a binary search: `holds` must be true
    /// for a prefix of the pages.
    fn last_page_where(&self, holds: impl Fn(&JournalPage) -> bool) -> Result<u64, StoreError> {
        let mut low = 0;
        let mut high = journal::place(self.tail_first()).0;
        while low < high {
            let middle = low + (high - low) / 2;
            if holds(&self.page(middle)?) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low.saturating_sub(1))
    }

    /// Returns the first matching event from the start of `page` on, or else the end of the journal.
    fn first_from(&self, page: u64, matches: impl Fn(&JournalEvent) -> bool) -> Result<EventNumber, StoreError> {
        let mut number = journal::first_of_page(page);
        while number < self.header.head.next_event {
            for event in self.events_from(number)? {
                if matches(&event) {
                    return Ok(number);
                }
                number.0 += 1;
            }
        }
        Ok(number)
    }

    /// Reads the control state that was last flushed.
    pub fn control(&self) -> Result<ControlState, StoreError> {
        match get_checksummed(self.engine.as_ref(), Family::Meta, ADMIN)? {
            // The row is written with the first audit record. Until then, only the header has the cluster version.
            None => {
                let mut control = ControlState::default();
                control.begin_at_version(self.header.version);
                Ok(control)
            }
            Some(payload) => ControlState::decode(&payload)
                .ok_or_else(|| codec::corrupt(Family::Meta, ADMIN, "is not a valid control state")),
        }
    }

    /// Reads at most `limit` records of the audit trail from disk, beginning with `number`.
    pub fn audit(&self, number: u64, limit: usize) -> Result<Vec<AuditRecord>, StoreError> {
        let mut records = Vec::new();
        for number in number..=u64::MAX {
            if records.len() >= limit {
                break;
            }
            let key = schema::audit_row(number);
            let Some(payload) = get_checksummed(self.engine.as_ref(), Family::Rows, &key)? else { break };
            let record = AuditRecord::decode(&payload[..]);
            records.push(record.map_err(|_| codec::corrupt(Family::Rows, &key, "is not a valid audit record"))?);
        }
        Ok(records)
    }

    /// Returns the flushed states of pending transfers, whose numbers must ascend. A transfer is open unless a run of
    /// resolutions lists it. Reads the disk, in one pass over each run.
    pub fn pending_states(&self, pendings: &[EventNumber]) -> Result<Vec<PendingState>, StoreError> {
        let mut states = vec![PendingState::Open; pendings.len()];
        for run in self.catalogue.of(RunKind::Resolutions) {
            let last = run.info.last;
            let mut next = run.info.first;
            let mut cursor = Cursor::new(run.info.clone(), next, last);
            for (EventNumber(pending), state) in pendings.iter().zip(&mut states) {
                if *state != PendingState::Open || *pending > last.key {
                    continue;
                }
                if next.key < *pending {
                    cursor.skip_to(pair(*pending, 0));
                    let ends_early =
                        || StoreError::DamagedState(format!("run {} is missing its last pair", run.info.id));
                    next = cursor.next(self.engine.as_ref())?.ok_or_else(ends_early)?;
                }
                if next.key == *pending {
                    *state = u8::try_from(next.value).ok().and_then(PendingState::from_code).ok_or_else(|| {
                        StoreError::DamagedState(format!("event {pending} has an invalid resolution: {}", next.value))
                    })?;
                }
            }
        }
        Ok(states)
    }

    /// Returns up to `count` event numbers or slots that the index of references has under `key`, within a range. They
    /// ascend, or descend if `is_reversed`. Reads a page or two of each run.
    pub fn references(
        &self,
        key: u64,
        within: Range<u64>,
        is_reversed: bool,
        count: usize,
    ) -> Result<Vec<u64>, StoreError> {
        let mut values = Vec::new();
        let Some(last) = within.end.checked_sub(1) else { return Ok(values) };
        let mut runs = Vec::from_iter(self.catalogue.of(RunKind::References));
        if is_reversed {
            runs.reverse();
        }
        let step = if is_reversed { Cursor::next_back } else { Cursor::next };
        for run in runs {
            let mut cursor = Cursor::new(run.info.clone(), pair(key, within.start), pair(key, last));
            while values.len() < count
                && let Some(found) = step(&mut cursor, self.engine.as_ref())?
            {
                values.push(found.value);
            }
        }
        Ok(values)
    }

    /// Visits the pending transfers that expire, with their time and their ledger.
    pub fn expiries(&self, visit: &mut dyn FnMut(u64, EventNumber, u32)) -> Result<(), StoreError> {
        let (from, to) = schema::expiry_rows();
        self.engine.scan(Family::Rows, &from, &to, &mut |key, value| {
            let payload = codec::verify_checksum(Family::Rows, key, value)?;
            let row = schema::parse_expiry_row(key).zip(codec::Decoder::new(payload).u32());
            let ((at, pending), ledger) =
                row.ok_or_else(|| codec::corrupt(Family::Rows, key, "is not a valid expiry row"))?;
            visit(at, pending, ledger);
            Ok(())
        })
    }

    /// Returns the part of the journal's digest that the burnt ids and the refused steps make.
    pub fn refused_digest(&self) -> Result<u128, StoreError> {
        let mut digest = Digest::EMPTY;
        self.burnt_ids(&mut |id| digest.add_burnt(id))?;
        self.step_refusals(&mut |key, refusal| digest.add_step_refusal(key, refusal))?;
        Ok(digest.journal)
    }

    /// Visits the ids that were burnt as of this flush. Later flushes add rows to the same engine, so each row has the
    /// log index of its flush.
    pub fn burnt_ids(&self, visit: &mut dyn FnMut(TransferId)) -> Result<(), StoreError> {
        let (from, to) = schema::burnt_rows();
        self.engine.scan(Family::Rows, &from, &to, &mut |key, value| {
            let payload = codec::verify_checksum(Family::Rows, key, value)?;
            let row = schema::parse_burnt_row(key).zip(codec::Decoder::new(payload).u64());
            let (id, flushed_at) =
                row.ok_or_else(|| codec::corrupt(Family::Rows, key, "is not a valid burnt id row"))?;
            if flushed_at <= self.header.applied_index() {
                visit(id);
            }
            Ok(())
        })
    }
}

/// Returns the stored hash key, or `new_key` if there is none. With any other key, lookups would miss stored ids.
fn read_hash_key(engine: &dyn Engine, new_key: Option<HashKey>) -> Result<HashKey, StoreError> {
    let key = match get_checksummed(engine, Family::Meta, HASH_KEY)? {
        Some(payload) => payload[..].try_into().ok().map(HashKey::new),
        None => new_key,
    };
    key.ok_or_else(|| codec::corrupt(Family::Meta, HASH_KEY, "is missing, or is not a key"))
}

fn tail_first(header: &StateHeader) -> EventNumber {
    journal::first_of_page(journal::place(header.head.next_event).0)
}

fn missing_page(page: u64) -> StoreError {
    StoreError::DamagedState(format!("page {page} of the journal is missing"))
}

fn not_a_page(page: u64) -> StoreError {
    codec::corrupt(Family::Journal, &schema::journal_page(page), "is not a valid event page")
}

/// The events of the tail, and the highest timestamp of a transfer before them.
fn read_tail(engine: &dyn Engine, header: &StateHeader) -> Result<(Vec<JournalEvent>, u64), StoreError> {
    let count = (header.head.next_event.0 - tail_first(header).0) as usize;
    if count == 0 {
        return Ok((Vec::new(), header.head.last_transfer_timestamp));
    }
    let damaged = || codec::corrupt(Family::Meta, TAIL, "is not the tail of this journal");
    let payload = get_checksummed(engine, Family::Meta, TAIL)?.ok_or_else(damaged)?;
    let page = JournalPage::decode(payload, count).ok_or_else(damaged)?;
    Ok((page.events().ok_or_else(damaged)?, page.transfer_floor))
}
