//! Scans the journal for transfers and change events that match a filter.

use std::sync::Arc;

use jangbu_ledger::{Amount, ChangeEventsFilter, EventNumber, JournalEvent, QueryFilter, Side, Transfer};
use jangbu_proto::convert::ChangeEvent;
use jangbu_raft_log::error::StoreError;

use super::{Page, Read, StateReader, event_in_memory};
use crate::{flushed_state::FlushedState, journal, state::ReplicaState};

/// Events that one query examines at most: about 0.1 s of work.
pub const EXAMINED_MAX: usize = 65_536;

/// Events that a scan examines each time it takes the lock: some tens of microseconds.
pub(super) const MEMORY_CHUNK: usize = 4_096;

/// Events that a scan reads from disk in one piece of work: other queries wait in the same lane.
const DISK_CHUNK: usize = 4_096;

/// A page of change events ends with this much text. Each event has that of its transfer and of both accounts, and a full page of the longest
/// would take several times as long to encode as any other response.
const PAGE_TEXT_BYTES_MAX: usize = 1 << 20;

impl StateReader {
    pub async fn query_transfers(&self, filter: QueryFilter) -> Result<Read<Page<Transfer>>, StoreError> {
        let (at, end) = {
            let state = self.loaded_state();
            (state.point(), state.books.head().next_event)
        };
        let (min, max) = (filter.timestamp_min, filter.timestamp_max);
        // The scan begins at a transfer of the range, so it has a cursor however many expiries follow.
        let first = if min == 0 { EventNumber(0) } else { self.first_transfer_at(min, end).await? };
        let last = if max == 0 { end } else { self.first_transfer_at(max + 1, end).await? };
        if !filter.reference.is_empty() {
            return Ok(Read { at, value: self.transfers_by_reference(&filter, first.0..last.0).await? });
        }
        let last = self.end_of_transfers(last).await?;
        let (is_reversed, limit) = (filter.is_reversed(), filter.limit as usize);
        let matches = move |event: &JournalEvent| event.kind.records_transfer() && filter.matches(&event.transfer);
        let page = self.scan(first, last, is_reversed, limit, matches).await?;
        Ok(Read { at, value: page.map(|event| event.transfer) })
    }

    /// The change events of these ledgers (`None`: of all), oldest first. `scanned_to` is the time of an event, not of a transfer.
    pub async fn change_events(
        &self,
        filter: ChangeEventsFilter,
        ledgers: Option<Vec<u32>>,
    ) -> Result<Read<Page<ChangeEvent>>, StoreError> {
        let (at, end) = {
            let state = self.loaded_state();
            (state.point(), state.books.head().next_event)
        };
        let first = self.first_event_at(filter.timestamp_min, end).await?;
        let ledgers = ledgers.map(Arc::new);
        let matches = move |event: &JournalEvent| {
            filter.matches(event.timestamp)
                && ledgers.as_ref().is_none_or(|ledgers| ledgers.contains(&event.transfer.ledger))
        };
        let scan = self.run_scan(first, end, false, filter.limit as usize, matches).await?;
        let mut scanned_to = if scan.has_stopped_early() { scan.last_event_timestamp } else { 0 };
        let state = self.loaded_state();
        let (mut items, mut text_bytes) = (Vec::<ChangeEvent>::with_capacity(scan.items.len()), 0);
        for event in scan.items {
            if text_bytes >= PAGE_TEXT_BYTES_MAX {
                scanned_to = items[items.len() - 1].timestamp;
                break;
            }
            let event = change_event(&state, event);
            let texts = [&event.transfer.text, &event.debit_account.text, &event.credit_account.text];
            text_bytes += texts.iter().map(|text| text.reference().len() + text.memo().len()).sum::<usize>();
            items.push(event);
        }
        Ok(Read { at, value: Page { items, scanned_to } })
    }

    /// Scans the events of [first, end) in either direction, on disk and in memory, until `limit` match.
    async fn scan(
        &self,
        first: EventNumber,
        end: EventNumber,
        reversed: bool,
        limit: usize,
        matches: impl Fn(&JournalEvent) -> bool + Clone + Send + 'static,
    ) -> Result<Page<JournalEvent>, StoreError> {
        let scan = self.run_scan(first, end, reversed, limit, matches).await?;
        let scanned_to = if scan.has_stopped_early() { scan.last_timestamp } else { 0 };
        assert_eq!(scanned_to != 0, scan.has_stopped_early(), "a scan begins at a transfer");
        Ok(Page { items: scan.items, scanned_to })
    }

    async fn run_scan(
        &self,
        first: EventNumber,
        end: EventNumber,
        reversed: bool,
        limit: usize,
        matches: impl Fn(&JournalEvent) -> bool + Clone + Send + 'static,
    ) -> Result<Scan, StoreError> {
        let (last_timestamp, last_event_timestamp) = (0, 0);
        let items = Vec::new();
        let mut scan = Scan { first, end, reversed, limit, examined: 0, items, last_timestamp, last_event_timestamp };
        while !scan.is_done() {
            let flushed = {
                let state = self.loaded_state();
                if scan.next() >= state.books.recent_first() {
                    scan.step_in_memory(&state, &matches);
                    continue;
                }
                state.flushed.clone()
            };
            let matches = matches.clone();
            scan = self.on_disk(move || scan.step_on_disk(&flushed, matches)).await?;
        }
        Ok(scan)
    }

    /// The first event at or after a log time, below `end`.
    async fn first_event_at(&self, timestamp: u64, end: EventNumber) -> Result<EventNumber, StoreError> {
        let flushed = {
            let state = self.loaded_state();
            let first = state.books.recent_first();
            if first < end && event_in_memory(&state, first).timestamp < timestamp {
                return Ok(first_where(first, end, |number| event_in_memory(&state, number).timestamp >= timestamp));
            }
            state.flushed.clone()
        };
        self.on_disk(move || flushed.first_event_at(timestamp)).await.map(|number| number.min(end))
    }

    /// The first transfer whose own timestamp is not before `timestamp`; `end` if there is none below it. Log time can't find it: an imported
    /// transfer is recorded later than its own timestamp says.
    async fn first_transfer_at(&self, timestamp: u64, end: EventNumber) -> Result<EventNumber, StoreError> {
        let flushed = {
            let state = self.loaded_state();
            if state.flushed.header.head.last_transfer_timestamp < timestamp {
                return Ok(first_recent_transfer_at(&state, timestamp, end));
            }
            state.flushed.clone()
        };
        self.on_disk(move || flushed.first_transfer_at(timestamp)).await.map(|number| number.min(end))
    }

    /// The number behind the last transfer below `end`.
    async fn end_of_transfers(&self, end: EventNumber) -> Result<EventNumber, StoreError> {
        let (flushed, end) = {
            let state = self.loaded_state();
            let first = state.books.recent_first();
            if let Some(last) = (first.0..end.0).rfind(|number| recent_transfer(&state, *number).is_some()) {
                return Ok(EventNumber(last + 1));
            }
            (state.flushed.clone(), end.min(first))
        };
        self.on_disk(move || flushed.end_of_transfers(end)).await
    }
}

/// The transfer that an event in memory records; `None` for an expiry.
fn recent_transfer(state: &ReplicaState, number: u64) -> Option<&Transfer> {
    let event = event_in_memory(state, EventNumber(number));
    event.kind.records_transfer().then_some(&event.transfer)
}

/// Binary search among the transfers in memory, which steps over expiries.
fn first_recent_transfer_at(state: &ReplicaState, timestamp: u64, end: EventNumber) -> EventNumber {
    let (mut low, mut high, mut found) = (state.books.recent_first().0, end.0, end);
    while low < high {
        let middle = low + (high - low) / 2;
        match (middle..high).find_map(|number| Some((number, recent_transfer(state, number)?))) {
            Some((number, transfer)) if transfer.timestamp < timestamp => low = number + 1,
            Some((number, _)) => (high, found) = (middle, EventNumber(number)),
            None => high = middle,
        }
    }
    found
}

/// Binary search: the first number of [first, end) for which `is_it` holds, as it does for all after it.
fn first_where(first: EventNumber, end: EventNumber, is_it: impl Fn(EventNumber) -> bool) -> EventNumber {
    let (mut low, mut high) = (first.0, end.0);
    while low < high {
        let middle = low + (high - low) / 2;
        if is_it(EventNumber(middle)) { high = middle } else { low = middle + 1 }
    }
    EventNumber(low)
}

/// A scan in progress: [first, end) is left to examine.
struct Scan {
    first: EventNumber,
    end: EventNumber,
    reversed: bool,
    limit: usize,
    examined: usize,
    items: Vec<JournalEvent>,
    /// Of the last transfer that was examined, …
    last_timestamp: u64,
    /// … and of the last event.
    last_event_timestamp: u64,
}

impl Scan {
    /// Whether it has examined as much as it may, and neither found enough nor reached the end.
    fn has_stopped_early(&self) -> bool {
        self.first < self.end && self.items.len() < self.limit
    }

    fn is_done(&self) -> bool {
        self.first >= self.end || self.items.len() >= self.limit || self.examined >= EXAMINED_MAX
    }

    /// The next event.
    fn next(&self) -> EventNumber {
        if self.reversed { EventNumber(self.end.0 - 1) } else { self.first }
    }

    fn look(&mut self, event: &JournalEvent, matches: &impl Fn(&JournalEvent) -> bool) {
        if matches(event) {
            self.items.push(event.clone());
        }
        // An expiry's transfer is older, and its timestamp says nothing about how far the scan got.
        if event.kind.records_transfer() {
            self.last_timestamp = event.transfer.timestamp;
        }
        self.last_event_timestamp = event.timestamp;
        self.examined += 1;
        if self.reversed { self.end.0 -= 1 } else { self.first.0 += 1 }
    }

    fn step_in_memory(&mut self, state: &ReplicaState, matches: &impl Fn(&JournalEvent) -> bool) {
        for _ in 0..MEMORY_CHUNK {
            if self.is_done() || self.next() < state.books.recent_first() {
                return;
            }
            self.look(event_in_memory(state, self.next()), matches);
        }
    }

    /// Continues until the end of what was flushed, the end of the scan, or a chunk is read.
    fn step_on_disk(
        mut self,
        flushed: &FlushedState,
        matches: impl Fn(&JournalEvent) -> bool,
    ) -> Result<Scan, StoreError> {
        let turn_ends = self.examined + DISK_CHUNK;
        while !self.is_done() && self.examined < turn_ends && self.next() < flushed.header.head.next_event {
            let next = self.next();
            let page_first = journal::first_of_page(journal::place(next).0);
            let from = if self.reversed { page_first } else { next };
            let mut events = flushed.events_from(from)?;
            if self.reversed {
                events.truncate((next.0 - from.0 + 1) as usize);
                events.reverse();
            }
            for event in &events {
                if self.is_done() {
                    break;
                }
                self.look(event, &matches);
            }
        }
        Ok(self)
    }
}

fn change_event(state: &ReplicaState, event: JournalEvent) -> ChangeEvent {
    let account_after = |side: &Side| {
        let mut account = *state.books.record_at(side.slot);
        account.set_side(side);
        // The journal doesn't hold the limit of that moment.
        account.with(Amount::ZERO, state.books.account_text(side.slot))
    };
    ChangeEvent {
        timestamp: event.timestamp,
        kind: event.kind,
        transfer: event.transfer,
        debit_account: account_after(&event.debit),
        credit_account: account_after(&event.credit),
    }
}
