//! Scans the journal (the history of balance changes) for transfers and change events that match a filter.
//!
//! Invariants
//! * A page of change events doesn't end in the middle of a *chain*, a group of events that took effect atomically.
//!   Linked transfers form a chain, as do the transfers that one transaction step books. When a transaction's hold
//!   expires, the resulting expiry events also form a chain.
//! * There is one exception. The total size of the strings in a page (references, memos and names) is limited. If the
//!   first chain exceeds that limit by itself, the chain is split across pages.

use jangbu_ledger::{
    Amount, Author, ChangeEventsFilter, Cursor, EventNumber, EventsStart, JournalEvent, QueryFilter, Side, Transfer,
    TransferFlags,
};
use jangbu_proto::convert::{ChangeEvent, ChangeEvents};
use jangbu_raft_log::error::StoreError;
use tokio::task::yield_now;

use super::{Page, Read, StateReader, event_in_memory};
use crate::{
    flushed_state::{FlushedState, FoundId},
    journal,
    state::ReplicaState,
};

/// The most events that one query examines: about 0.1 s of work. A read of change events also completes its last chain.
pub const EXAMINED_MAX: usize = 65_536;

/// The number of events that a scan examines each time it takes the lock: some tens of microseconds of work.
pub(super) const MEMORY_CHUNK: usize = 4_096;

/// The number of events that a scan reads from disk at a time, while other queries wait in the same lane.
const DISK_CHUNK: usize = 4_096;

/// Why a read of change events can't begin where its filter says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingStart {
    /// There is no such transfer.
    Transfer,
    /// This replica doesn't have the event before the start. If that `is_beyond_end`, a stale replica may still get it.
    Event { last_common: Cursor, is_beyond_end: bool },
}

impl StateReader {
    /// Returns the transfers that match a filter: by the index if it has a reference, and otherwise by a scan of its
    /// time range. A bound of 0 leaves that end of the range open.
    pub async fn query_transfers(&self, filter: QueryFilter) -> Result<Read<Page<Transfer>>, StoreError> {
        let (at, end) = {
            let state = self.shared.read();
            (state.point(), state.books.head().next_event)
        };
        let min = filter.timestamp_min;
        let max = filter.timestamp_max;
        // The scan begins at a transfer of the range, so it has a cursor however many expiries follow.
        let first = if min == 0 { EventNumber(0) } else { self.first_transfer_at(min, end).await? };
        let last = if max == 0 { end } else { self.first_transfer_at(max + 1, end).await? };
        if !filter.reference.is_empty() {
            return Ok(Read { at, value: self.transfers_by_reference(&filter, first.0..last.0).await? });
        }

        let last = self.end_of_transfers(last).await?;
        let order = if filter.is_reversed() { Order::NewestFirst } else { Order::OldestFirst };
        let limit = filter.limit as usize;
        let matches = move |event: &JournalEvent| event.kind.records_transfer() && filter.matches(&event.transfer);
        let page = self.scan(first, last, order, limit, matches).await?;
        Ok(Read { at, value: page.map(|event| event.transfer) })
    }

    /// Returns a page of matching change events of the granted ledgers, oldest first. If the filter starts at a
    /// transfer of a ledger that isn't granted, that transfer is reported as missing.
    ///
    /// The time range takes or leaves a chain as a whole, by the chain's first event.
    pub async fn change_events(
        &self,
        filter: ChangeEventsFilter,
        is_granted: impl Fn(u32) -> bool + Clone + Send + 'static,
    ) -> Result<Read<Result<ChangeEvents, MissingStart>>, StoreError> {
        let start = match filter.start {
            EventsStart::After(cursor) => Some(EventNumber(cursor.next_number())),
            EventsStart::Number(number) => Some(EventNumber(number)),
            EventsStart::Transfer(id) => match self.find_ids(&[id]).await?.value.remove(&id) {
                Some(FoundId::Event(number, transfer)) if is_granted(transfer.ledger) => Some(number),
                _ => None,
            },
        };
        let (at, end) = {
            let state = self.shared.read();
            (state.point(), state.books.head().next_event)
        };
        let Some(start) = start else { return Ok(Read { at, value: Err(MissingStart::Transfer) }) };
        if let Some(missing) = self.check_start(filter.start, start, end).await? {
            return Ok(Read { at, value: Err(missing) });
        }

        let min = filter.timestamp_min;
        let max = filter.timestamp_max;
        let first = if min == 0 { start } else { self.first_chain_at(min, end).await?.max(start) };
        let last = if max == 0 { end } else { self.first_chain_at(max + 1, end).await? };
        let matches = move |event: &JournalEvent| {
            is_granted(event.transfer.ledger) && (filter.ledger == 0 || filter.ledger == event.transfer.ledger)
        };
        let limit = filter.limit as usize;
        let scan = self.run_scan(first, last, Order::ByChains, limit, matches).await?;

        let mut events = with_accounts(&self.shared.read(), &scan.items, self.page_text_bytes_max);
        events.truncate(page_length(&events, limit));
        let cut_at = scan.items.get(events.len()).map(|left_out| left_out.number);
        let next = cut_at.unwrap_or(scan.first);
        let cursor = self.cursor_before(next).await?;
        Ok(Read { at, value: Ok(ChangeEvents { events, cursor, has_more: next < last }) })
    }

    /// Checks that a read can begin at event `number`, where `start` points, in this journal of `end` events. Returns
    /// the reason if it can't: the start is beyond the end, or its cursor belongs to a different history.
    async fn check_start(
        &self,
        start: EventsStart,
        number: EventNumber,
        end: EventNumber,
    ) -> Result<Option<MissingStart>, StoreError> {
        let is_beyond_end = number > end;
        let common_end = match start {
            EventsStart::After(cursor) if is_beyond_end || self.cursor_before(number).await? != cursor => {
                self.first_event_at(cursor.timestamp + 1, end).await?
            }
            _ if is_beyond_end => end,
            _ => return Ok(None),
        };
        Ok(Some(MissingStart::Event { last_common: self.cursor_before(common_end).await?, is_beyond_end }))
    }

    /// The cursor of the event before `next`, which exists.
    async fn cursor_before(&self, next: EventNumber) -> Result<Cursor, StoreError> {
        let Some(number) = next.0.checked_sub(1) else { return Ok(Cursor::START) };
        let flushed = {
            let state = self.shared.read();
            if let Some(event) = state.books.recent_event(EventNumber(number)) {
                return Ok(Cursor { number, timestamp: event.timestamp });
            }
            state.flushed.clone()
        };
        let event = self.on_disk(move || flushed.event(EventNumber(number))).await?;
        Ok(Cursor { number, timestamp: event.timestamp })
    }

    /// Scans the events of [first, end) in either direction, on disk and in memory, until `limit` match.
    async fn scan(
        &self,
        first: EventNumber,
        end: EventNumber,
        order: Order,
        limit: usize,
        matches: impl Fn(&JournalEvent) -> bool + Clone + Send + 'static,
    ) -> Result<Page<JournalEvent>, StoreError> {
        let scan = self.run_scan(first, end, order, limit, matches).await?;
        let scanned_to = if scan.has_stopped_early() { scan.last_timestamp } else { 0 };
        assert_eq!(scanned_to != 0, scan.has_stopped_early(), "a scan begins at a transfer");
        Ok(Page { items: scan.items.into_iter().map(|found| found.event).collect(), scanned_to })
    }

    /// Runs a scan of `first..end` until it is done, a chunk at a time, from memory or from disk. Returns the finished
    /// scan, which holds the matches and the range that is left.
    async fn run_scan(
        &self,
        first: EventNumber,
        end: EventNumber,
        order: Order,
        limit: usize,
        matches: impl Fn(&JournalEvent) -> bool + Clone + Send + 'static,
    ) -> Result<Scan, StoreError> {
        let mut scan =
            Scan { first, end, order, limit, examined: 0, items: Vec::new(), last_timestamp: 0, open_chain: None };
        while !scan.is_done() {
            let flushed = {
                let state = self.shared.read();
                if scan.next() >= state.books.recent_first() {
                    scan.step_in_memory(&state, &matches);
                    None
                } else {
                    Some(state.flushed.clone())
                }
            };
            if let Some(flushed) = flushed {
                let matches = matches.clone();
                scan = self.on_disk(move || scan.step_on_disk(&flushed, matches)).await?;
            } else if !scan.is_done() {
                yield_now().await;
            }
        }
        Ok(scan)
    }

    /// Returns the first event at or after a log time that doesn't belong to an earlier event's chain; at most `end`.
    async fn first_chain_at(&self, timestamp: u64, end: EventNumber) -> Result<EventNumber, StoreError> {
        let first = self.first_event_at(timestamp, end).await?;
        if first.0 == 0 || first == end {
            return Ok(first);
        }
        let previous = EventNumber(first.0 - 1);
        let to_chain_end = self.run_scan(previous, end, Order::OldestFirst, 1, |event| !is_linked(event)).await?;
        Ok(to_chain_end.first)
    }

    /// The first event at or after a log time, below `end`.
    async fn first_event_at(&self, timestamp: u64, end: EventNumber) -> Result<EventNumber, StoreError> {
        let flushed = {
            let state = self.shared.read();
            let first = state.books.recent_first();
            if first < end && event_in_memory(&state, first).timestamp < timestamp {
                return Ok(first_where(first, end, |number| event_in_memory(&state, number).timestamp >= timestamp));
            }
            state.flushed.clone()
        };
        self.on_disk(move || flushed.first_event_at(timestamp)).await.map(|number| number.min(end))
    }

    /// The first transfer whose own timestamp is not before `timestamp`; `end` if there is none below it. Log time
    /// can't find it: an imported transfer's own timestamp may be earlier or later than that of its event.
    async fn first_transfer_at(&self, timestamp: u64, end: EventNumber) -> Result<EventNumber, StoreError> {
        let flushed = {
            let state = self.shared.read();
            if state.flushed.header.head.last_transfer_timestamp < timestamp {
                return Ok(first_recent_transfer_at(&state, timestamp, end));
            }
            state.flushed.clone()
        };
        self.on_disk(move || flushed.first_transfer_at(timestamp)).await.map(|number| number.min(end))
    }

    /// Returns the number that follows the last transfer below `end`, skipping expiries.
    async fn end_of_transfers(&self, end: EventNumber) -> Result<EventNumber, StoreError> {
        let (flushed, end) = {
            let state = self.shared.read();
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

/// Returns the first transfer in memory whose timestamp is at least `timestamp`, or else `end`. The binary search steps
/// over expiries.
fn first_recent_transfer_at(state: &ReplicaState, timestamp: u64, end: EventNumber) -> EventNumber {
    let mut low = state.books.recent_first().0;
    let mut high = end.0;
    let mut found = end;
    while low < high {
        let middle = low + (high - low) / 2;
        match (middle..high).find_map(|number| Some((number, recent_transfer(state, number)?))) {
            Some((number, transfer)) if transfer.timestamp < timestamp => low = number + 1,
            Some((number, _)) => {
                high = middle;
                found = EventNumber(number);
            }
            None => high = middle,
        }
    }
    found
}

/// Returns the first number in `first..end` that `matches`, by binary search. All later numbers must match too.
fn first_where(first: EventNumber, end: EventNumber, matches: impl Fn(EventNumber) -> bool) -> EventNumber {
    let mut low = first.0;
    let mut high = end.0;
    while low < high {
        let middle = low + (high - low) / 2;
        if matches(EventNumber(middle)) { high = middle } else { low = middle + 1 }
    }
    EventNumber(low)
}

/// Returns whether the journal's next event belongs to the same chain.
fn is_linked(event: &JournalEvent) -> bool {
    if event.kind.records_transfer() {
        return event.transfer.flags.contains(TransferFlags::LINKED);
    }
    // An expiry only repeats the flags of its pending transfer. But the legs of a hold expire together, in their order.
    event.transfer.text.leg().is_some_and(|leg| !leg.is_last())
}

/// The order in which a scan examines events.
#[derive(Clone, Copy, PartialEq)]
enum Order {
    OldestFirst,
    NewestFirst,
    /// Oldest first, and beyond the scan's limits to the end of a chain. A chain has at most 8,189 events.
    ByChains,
}

/// An event that a scan has found.
struct Found {
    number: EventNumber,
    event: JournalEvent,
    /// Whether the next event that was found belongs to the same chain. Only a scan by chains sets it.
    continues: bool,
}

/// A scan in progress: [first, end) is left to examine.
struct Scan {
    first: EventNumber,
    end: EventNumber,
    order: Order,
    limit: usize,
    examined: usize,
    items: Vec<Found>,
    /// The timestamp of the last transfer that was examined.
    last_timestamp: u64,
    /// Where the scan entered the chain that the next event belongs to; `None` between chains.
    open_chain: Option<EventNumber>,
}

impl Scan {
    /// Returns whether a finished scan has neither found enough nor reached the end of its range.
    fn has_stopped_early(&self) -> bool {
        self.first < self.end && self.items.len() < self.limit
    }

    fn is_done(&self) -> bool {
        let is_at_limit = self.items.len() >= self.limit || self.examined >= EXAMINED_MAX;
        self.first >= self.end || (is_at_limit && self.open_chain.is_none())
    }

    fn is_reversed(&self) -> bool {
        self.order == Order::NewestFirst
    }

    /// The next event.
    fn next(&self) -> EventNumber {
        if self.is_reversed() { EventNumber(self.end.0 - 1) } else { self.first }
    }

    /// Examines the scan's next event: keeps it if it matches, tracks its linked chain, and moves past it.
    fn examine(&mut self, event: &JournalEvent, matches: &impl Fn(&JournalEvent) -> bool) {
        let number = self.next();
        let chain_first = self.open_chain.unwrap_or(number);
        if matches(event) {
            if let Some(previous) = self.items.last_mut() {
                previous.continues = self.open_chain.is_some() && previous.number >= chain_first;
            }
            self.items.push(Found { number, event: event.clone(), continues: false });
        }
        if self.order == Order::ByChains {
            self.open_chain = if is_linked(event) { Some(chain_first) } else { None };
        }
        // An expiry's transfer is older, and its timestamp says nothing about how far the scan got.
        if event.kind.records_transfer() {
            self.last_timestamp = event.transfer.timestamp;
        }
        self.examined += 1;
        if self.is_reversed() { self.end.0 -= 1 } else { self.first.0 += 1 }
    }

    fn step_in_memory(&mut self, state: &ReplicaState, matches: &impl Fn(&JournalEvent) -> bool) {
        for _ in 0..MEMORY_CHUNK {
            if self.is_done() || self.next() < state.books.recent_first() {
                return;
            }
            self.examine(event_in_memory(state, self.next()), matches);
        }
    }

    /// Continues until the end of what was flushed, the end of the scan, or a chunk is read.
    fn step_on_disk(
        mut self,
        flushed: &FlushedState,
        matches: impl Fn(&JournalEvent) -> bool,
    ) -> Result<Scan, StoreError> {
        let chunk_end = self.examined + DISK_CHUNK;
        while !self.is_done() && self.examined < chunk_end && self.next() < flushed.header.head.next_event {
            let next = self.next();
            let page_first = journal::first_of_page(journal::place(next).0);
            let from = if self.is_reversed() { page_first } else { next };
            let mut events = flushed.events_from(from)?;
            if self.is_reversed() {
                events.truncate((next.0 - from.0 + 1) as usize);
                events.reverse();
            }
            for event in &events {
                if self.is_done() {
                    break;
                }
                self.examine(event, &matches);
            }
        }
        Ok(self)
    }
}

/// Returns the change events, up to the event with which they have `text_bytes_max` of text. Authors and the names
/// of legs are text.
fn with_accounts(state: &ReplicaState, found: &[Found], text_bytes_max: usize) -> Vec<ChangeEvent> {
    let mut events = Vec::with_capacity(found.len());
    let mut text_bytes = 0;
    for found in found {
        if text_bytes >= text_bytes_max {
            break;
        }
        let event = change_event(state, found);
        let texts = [&event.transfer.text, &event.debit_account.text, &event.credit_account.text];
        text_bytes += texts.iter().map(|text| text.reference().len() + text.memo().len()).sum::<usize>();
        text_bytes += event.author.as_str().len();
        if let Some(leg) = event.transfer.text.leg() {
            text_bytes += leg.transaction_id.as_str().len() + leg.refund_id.as_str().len() + leg.item.as_str().len();
        }
        events.push(event);
    }
    events
}

/// Returns how many of these events make a page: the whole chains within `limit`, or else what there is of the first
/// chain.
fn page_length(events: &[ChangeEvent], limit: usize) -> usize {
    let ends_chain = |event: &ChangeEvent| !event.continues;
    let last_within_limit = events.iter().take(limit).rposition(ends_chain);
    match last_within_limit.or_else(|| events.iter().position(ends_chain)) {
        Some(last) => last + 1,
        None => events.len(),
    }
}

/// Builds the change event of a journal event, with both accounts as they were right after it.
fn change_event(state: &ReplicaState, found: &Found) -> ChangeEvent {
    let Found { number, event, continues } = found;
    let account_after = |side: &Side| {
        let mut account = *state.books.record_at(side.slot);
        account.set_side(side);
        // The journal doesn't hold the limit of that moment. The accounts' authors would only enlarge each event.
        account.with(Amount::ZERO, state.books.account_text(side.slot), Author::NONE)
    };
    ChangeEvent {
        number: number.0,
        timestamp: event.timestamp,
        kind: event.kind,
        continues: *continues,
        author: state.books.authors().get(event.author),
        transfer: event.transfer.clone(),
        debit_account: account_after(&event.debit),
        credit_account: account_after(&event.credit),
    }
}
