//! Serves queries for transfers: lookups by id, and the history of an account.

mod open_holds;

use std::{
    collections::{BTreeMap, VecDeque},
    hint::black_box,
    iter,
    ops::ControlFlow,
    sync::Arc,
};

use futures_util::{StreamExt as _, stream};
use jangbu_ledger::{
    AccountBalance, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Amount, Balances, EventNumber, IdState,
    JournalEvent, PendingState, Slot, Transfer, TransferFlags, TransferId,
};
use jangbu_proto::convert::{PendingOutcome, REFUNDS_LISTED_MAX, Refusal, TransferDetails};
use jangbu_raft_log::error::StoreError;
use tokio::task::yield_now;

use super::{
    EVENTS_AT_ONCE, Page, Read, StateReader, event_in_memory,
    scan::{EXAMINED_MAX, MEMORY_CHUNK},
};
use crate::{
    flushed_state::{FlushedState, FoundId},
    runs::{Cursor, RunKind, SideKey, history_key, pair},
    state::ReplicaState,
};

/// Events of an account that are examined after a pending transfer, to find the one that posted or voided it. There is
/// no index by pending transfer, and most are resolved soon.
const RESOLVING_EXAMINED_MAX: usize = 4_096;

impl StateReader {
    /// Returns the transfers that exist, in the order of `ids`.
    pub async fn lookup_transfers(&self, ids: Vec<TransferId>) -> Result<Read<Vec<Transfer>>, StoreError> {
        let Read { at, value: found } = self.find_ids(&ids).await?;
        let transfer = |id| match found.get(id)? {
            FoundId::Event(_, transfer) => Some(transfer.clone()),
            FoundId::Burnt => None,
        };
        Ok(Read { at, value: ids.iter().filter_map(transfer).collect() })
    }

    /// Returns the ids among `ids` that a transfer uses, or that are burnt.
    pub async fn used_transfer_ids(&self, ids: &[TransferId]) -> Result<BTreeMap<TransferId, IdState>, StoreError> {
        let state = |(id, found)| match found {
            FoundId::Event(number, _) => (id, IdState::Event(number)),
            FoundId::Burnt => (id, IdState::Burnt),
        };
        Ok(self.find_ids(ids).await?.value.into_iter().map(state).collect())
    }

    /// Returns what is known about the transfers that were refused and haven't been created since, in the order of
    /// `ids`. If there is only one id, its refusal includes its linked chain.
    pub async fn lookup_refusals(&self, ids: Vec<TransferId>) -> Result<Read<Vec<Refusal>>, StoreError> {
        // The refusals are read before the ids, so that a transfer that is created in between isn't reported.
        let noted: Vec<_> = {
            let state = self.shared.read();
            let chain = |id| if ids.len() == 1 { state.refusals.chain(id) } else { Vec::new() };
            ids.iter().map(|id| state.refusals.get(*id).map(|noted| Refusal { chain: chain(*id), ..noted })).collect()
        };
        let Read { at, value: found } = self.find_ids(&ids).await?;
        let refusal = |(id, noted): (TransferId, Option<Refusal>)| match found.get(&id) {
            Some(FoundId::Burnt) => match noted {
                // Only a transient status can be the reason for which the id was burnt.
                Some(noted) if noted.status.is_transient() => Some(noted),
                _ => Some(Refusal::of_burnt(id)),
            },
            Some(FoundId::Event(..)) => None,
            None => noted,
        };
        Ok(Read { at, value: ids.into_iter().zip(noted).filter_map(refusal).collect() })
    }

    /// Finds the ids that are used: by a transfer, or burnt.
    pub(super) async fn find_ids(&self, ids: &[TransferId]) -> Result<Read<BTreeMap<TransferId, FoundId>>, StoreError> {
        let mut found = BTreeMap::new();
        let mut unknown = Vec::new();
        let (at, flushed) = {
            let state = self.shared.read();
            for id in ids.iter().copied() {
                match state.books.recent_id(id) {
                    Some(IdState::Event(number)) => {
                        found.insert(id, FoundId::Event(number, event_in_memory(&state, number).transfer.clone()));
                    }
                    Some(IdState::Burnt) => {
                        found.insert(id, FoundId::Burnt);
                    }
                    None => unknown.push((id, state.flushed.hash_key.hash(id.0))),
                }
            }
            (state.point(), state.flushed.clone())
        };
        flushed.retain_suspects(&mut unknown);
        if !unknown.is_empty() {
            found.append(&mut self.on_disk(move || flushed.find_ids(unknown)).await?);
        }
        Ok(Read { at, value: found })
    }

    pub async fn get_account_transfers(&self, filter: AccountFilter) -> Result<Read<Page<Transfer>>, StoreError> {
        self.account_events(filter, AccountFlags::NONE, |_, event| event.transfer.clone()).await
    }

    /// Returns a page of transfers for each filter, all from the same state. The page is empty, and no history is read,
    /// if no granted ledger has the account. Up to `parallel_max` queries (at least 1) read the disk simultaneously.
    ///
    /// Panics unless each filter asks for an account's [newest](AccountFilter::newest) transfers.
    pub async fn batch_get_account_transfers(
        &self,
        filters: Vec<AccountFilter>,
        parallel_max: usize,
        is_granted: impl Fn(u32) -> bool,
    ) -> Result<Read<Vec<Page<Transfer>>>, StoreError> {
        let mut queries = Vec::with_capacity(filters.len());
        let at = {
            // A walk ignores events that are newer than its start, so all walks start under one lock.
            let state = self.shared.read();
            for filter in filters {
                assert_eq!(filter, AccountFilter::newest(filter.account_id, filter.limit), "a batch needs no scan");
                let mut walk = None;
                if let Some(slot) = state.books.slot(filter.account_id)
                    && is_granted(state.books.record_at(slot).ledger)
                {
                    prefetch_history(&state, slot, EVENTS_AT_ONCE.min(filter.limit as usize));
                    walk = Some(Walk::new(&state, slot));
                }
                queries.push(self.page_of_batch(walk, filter));
            }
            state.point()
        };

        let mut pages = Vec::with_capacity(queries.len());
        let mut results = stream::iter(queries).buffered(parallel_max);
        while let Some(page) = results.next().await {
            pages.push(page?);
        }
        Ok(Read { at, value: pages })
    }

    /// Runs one query of a batch. An absent account has no walk.
    async fn page_of_batch(&self, walk: Option<Walk>, filter: AccountFilter) -> Result<Page<Transfer>, StoreError> {
        let Some(walk) = walk else { return Ok(Page::whole(Vec::new())) };
        self.history_page(walk, filter, |_, event| event.transfer.clone()).await
    }

    /// The transfers of an account, each with the account's balances right after it, whatever its flags.
    pub async fn get_account_statement(
        &self,
        filter: AccountFilter,
    ) -> Result<Read<Page<(Transfer, Balances)>>, StoreError> {
        let row = |slot, event: &JournalEvent| {
            let side = if event.debit.slot == slot { event.debit } else { event.credit };
            (event.transfer.clone(), side.balances)
        };
        self.account_events(filter, AccountFlags::NONE, row).await
    }

    /// Returns a transfer with its outcome if it is pending, or with its refunds if it is refundable.
    ///
    /// Returns `None` if no granted ledger has the transfer. Nothing more is read then, so that the response time
    /// doesn't reveal what became of another ledger's transfer.
    pub async fn transfer_details(
        &self,
        id: TransferId,
        is_granted: impl Fn(u32) -> bool,
    ) -> Result<Read<Option<TransferDetails>>, StoreError> {
        let Read { mut at, value: mut found } = self.find_ids(&[id]).await?;
        let Some(FoundId::Event(number, transfer)) = found.remove(&id) else { return Ok(Read { at, value: None }) };
        if !is_granted(transfer.ledger) {
            return Ok(Read { at, value: None });
        }

        let mut outcome = None;
        let mut refunded = Amount::ZERO;
        let mut refunds = Vec::new();
        // Either branch may read a later state, which has the same transfer, so `at` moves to that state.
        if transfer.flags.contains(TransferFlags::PENDING) {
            Read { at, value: outcome } = self.resolution_of(number, transfer.debit_account_id).await?;
        } else if transfer.is_refundable() {
            Read { at, value: (refunded, refunds) } = self.refunds_of(number).await?;
        }
        Ok(Read { at, value: Some(TransferDetails { transfer, outcome, refunded, refunds }) })
    }

    /// The sum of an original's refunds, and the newest of them.
    async fn refunds_of(&self, original: EventNumber) -> Result<Read<(Amount, Vec<Transfer>)>, StoreError> {
        let (at, mut refunds, flushed) = {
            let state = self.shared.read();
            let recent = state.books.recent_refunds(original).take(REFUNDS_LISTED_MAX);
            (state.point(), Vec::from_iter(recent), state.flushed.clone())
        };
        if original < flushed.header.head.next_event {
            let missing = REFUNDS_LISTED_MAX - refunds.len();
            refunds.extend(self.on_disk(move || flushed.refunds(original, missing)).await?);
        }
        let sum = refunds.first().map_or(Amount::ZERO, |(_, sum)| *sum);
        let transfers = self.transfers_at(refunds.into_iter().map(|(refund, _)| refund).collect()).await?;
        Ok(Read { at, value: (sum, transfers) })
    }

    /// Returns the state of a pending transfer, with the transfer that posted or voided it. That transfer is searched
    /// in the history of `debit`, the debited account: first in memory, then on disk.
    async fn resolution_of(
        &self,
        pending: EventNumber,
        debit: AccountId,
    ) -> Result<Read<Option<PendingOutcome>>, StoreError> {
        let debit = self.shared.read().books.slot(debit).expect("a transfer's accounts exist");
        let (at, recent, walk, mut flushed) = {
            let state = self.shared.read();
            (state.point(), state.books.recent_pending_state(pending), Walk::new(&state, debit), state.flushed.clone())
        };
        let is_posted_or_voided = matches!(recent, Some(PendingState::Posted | PendingState::Voided));
        let mut by = None;
        if is_posted_or_voided {
            let visit = |_: EventNumber, event: &JournalEvent| {
                if event.pending != Some(pending) {
                    return ControlFlow::Continue(());
                }
                by = Some(event.transfer.clone());
                ControlFlow::Break(())
            };
            flushed = self.walk_history(walk, visit).await.1;
        }
        let resolution = match recent {
            Some(state) if !is_posted_or_voided || by.is_some() => PendingOutcome { state, by },
            _ => self.on_disk(move || resolution_on_disk(&flushed, pending, debit)).await?,
        };
        Ok(Read { at, value: Some(resolution) })
    }

    /// Returns an account's balances after each matching transfer, or nothing unless the account keeps its history.
    pub async fn get_account_balances(&self, filter: AccountFilter) -> Result<Read<Page<AccountBalance>>, StoreError> {
        let balance =
            |slot, event: &JournalEvent| AccountBalance::after(event, slot).expect("the event is one of this account");
        self.account_events(filter, AccountFlags::HISTORY, balance).await
    }

    /// Returns a row for each matching transfer of an account, from memory and from disk, in the filter's order. The
    /// page is empty if the account doesn't exist, or lacks the `required` flags.
    async fn account_events<T>(
        &self,
        filter: AccountFilter,
        required: AccountFlags,
        row: impl Fn(Slot, &JournalEvent) -> T,
    ) -> Result<Read<Page<T>>, StoreError> {
        let limit = filter.limit as usize;
        let (at, slot, walk) = {
            let state = self.shared.read();
            let account = state
                .books
                .slot(filter.account_id)
                .filter(|slot| state.books.record_at(*slot).flags.contains(required));
            let Some(slot) = account else {
                return Ok(Read { at: state.point(), value: Page::whole(Vec::new()) });
            };
            prefetch_history(&state, slot, limit.min(EVENTS_AT_ONCE));
            (state.point(), slot, Walk::new(&state, slot))
        };
        if filter.flags.contains(AccountFilterFlags::OPEN) {
            let holds = self.open_holds(slot, filter).await?;
            return Ok(Read { at: holds.at, value: holds.value.map(|event| row(slot, &event)) });
        }
        let page = self.history_page(walk, filter, row).await?;
        Ok(Read { at, value: page })
    }

    /// Returns a row for each matching transfer that an account had when `walk` was created, in the filter's order.
    async fn history_page<T>(
        &self,
        walk: Walk,
        filter: AccountFilter,
        row: impl Fn(Slot, &JournalEvent) -> T,
    ) -> Result<Page<T>, StoreError> {
        let limit = filter.limit as usize;
        let slot = walk.slot;

        // The walk goes from newest to oldest. `recent` keeps the first `limit` rows in the filter's order.
        let mut recent = VecDeque::new();
        let visit = |_: EventNumber, event: &JournalEvent| {
            if event.kind.records_transfer() && filter.matches(&event.transfer) {
                match filter.is_reversed() {
                    true => recent.push_back(row(slot, event)),
                    false => recent.push_front(row(slot, event)),
                }
                recent.truncate(limit);
            }
            // Log time can't end the walk: an imported transfer's own timestamp may be later than that of its event.
            let is_too_old = event.kind.records_transfer() && event.transfer.timestamp < filter.timestamp_min;
            let is_full = filter.is_reversed() && recent.len() == limit;
            if is_too_old || is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let (before, flushed) = self.walk_history(walk, visit).await;
        let recent = Vec::from(recent);

        let is_all_in_memory = before == EventNumber(0) || slot.0 >= flushed.header.accounts_count;
        let value = if is_all_in_memory {
            Page::whole(recent)
        } else if filter.is_reversed() {
            let mut page = Page::whole(recent);
            if page.items.len() < limit {
                let wanted = limit - page.items.len();
                let older =
                    self.on_disk(move || account_events_on_disk(&flushed, before, slot, &filter, wanted)).await?;
                page.items.extend(older.items.iter().map(|event| row(slot, event)));
                page.scanned_to = older.scanned_to;
            }
            page
        } else {
            let older = self.on_disk(move || account_events_on_disk(&flushed, before, slot, &filter, limit)).await?;
            let mut page = older.map(|event| row(slot, &event));
            // If the scan of the disk stopped early, appending the recent rows would leave a gap.
            if page.scanned_to == 0 {
                page.items.extend(recent);
                page.items.truncate(limit);
            }
            page
        };
        Ok(value)
    }

    /// Visits an account's events in memory, newest first, until `visit` breaks. Returns the event before which the
    /// account's events are on disk, and a flushed state that holds them. Both are read at the end, because a flush may
    /// take events out of memory between two chunks.
    async fn walk_history(
        &self,
        mut walk: Walk,
        mut visit: impl FnMut(EventNumber, &JournalEvent) -> ControlFlow<()>,
    ) -> (EventNumber, Arc<FlushedState>) {
        loop {
            {
                let state = self.shared.read();
                walk.step(&state, &mut visit);
                if walk.next.is_none() {
                    return (state.books.history_first().min(walk.visited_from), state.flushed.clone());
                }
            }
            yield_now().await;
        }
    }
}

/// A walk in progress through an account's events in memory.
struct Walk {
    slot: Slot,
    /// The next event to visit, or `None` once the walk has ended.
    next: Option<EventNumber>,
    /// The account's events from this one on were visited, or are newer than the walk.
    visited_from: EventNumber,
}

impl Walk {
    fn new(state: &ReplicaState, slot: Slot) -> Walk {
        let next = state.books.history(slot).next().map(|(number, _)| number);
        Walk { slot, next, visited_from: state.books.head().next_event }
    }

    fn step(&mut self, state: &ReplicaState, visit: &mut impl FnMut(EventNumber, &JournalEvent) -> ControlFlow<()>) {
        let mut events = state.books.history_from(self.slot, self.next.take());
        for (number, event) in events.by_ref().take(MEMORY_CHUNK) {
            self.visited_from = number;
            if visit(number, event).is_break() {
                return;
            }
        }
        self.next = events.next().map(|(number, _)| number);
    }
}

/// Returns the flushed state of a pending transfer. Includes the transfer that posted or voided it, if that is among
/// the next [`RESOLVING_EXAMINED_MAX`] debits of its account.
fn resolution_on_disk(flushed: &FlushedState, pending: EventNumber, debit: Slot) -> Result<PendingOutcome, StoreError> {
    let state = flushed.pending_states(&[pending])?[0];
    if !matches!(state, PendingState::Posted | PendingState::Voided) {
        return Ok(PendingOutcome { state, by: None });
    }
    let key = history_key(debit, SideKey::Debit);
    let first = pair(key, pending.0 + 1);
    let last = pair(key, u64::MAX);
    let mut examined = 0;
    for run in flushed.catalogue.of(RunKind::History) {
        let mut cursor = Cursor::new(run.info.clone(), first, last);
        while let Some(found) = cursor.next(flushed.engine.as_ref())? {
            let event = flushed.event(EventNumber(found.value))?;
            if event.pending == Some(pending) {
                return Ok(PendingOutcome { state, by: Some(event.transfer) });
            }
            examined += 1;
            if examined == RESOLVING_EXAMINED_MAX {
                return Ok(PendingOutcome { state, by: None });
            }
        }
    }
    Ok(PendingOutcome { state, by: None })
}

/// Loads an account's newest events into the CPU's cache in a short loop, so that the misses overlap.
fn prefetch_history(state: &ReplicaState, slot: Slot, count: usize) {
    let first = state.books.history(slot).take(count);
    black_box(
        first
            .fold(0, |bits, (_, event)| bits ^ event.timestamp ^ event.transfer.id.0 as u64 ^ event.transfer.timestamp),
    );
}

/// Reads up to `limit` matching transfers of an account that precede the event `before`, in the filter's order, through
/// the history index. Stops early, and sets `scanned_to`, after [`EXAMINED_MAX`] events.
fn account_events_on_disk(
    flushed: &FlushedState,
    before: EventNumber,
    slot: Slot,
    filter: &AccountFilter,
    limit: usize,
) -> Result<Page<JournalEvent>, StoreError> {
    let mut numbers = history_on_disk(flushed, before, slot, *filter)?;
    let mut page = Page::whole(Vec::new());
    let mut examined = 0;
    while page.items.len() < limit {
        // Reads no more events than the page has room for.
        let count = (limit - page.items.len()).min(EVENTS_AT_ONCE).min(EXAMINED_MAX - examined);
        let wanted: Vec<EventNumber> = numbers.by_ref().take(count).collect::<Result<_, _>>()?;
        if wanted.is_empty() {
            break;
        }
        let events = flushed.events(&wanted)?;
        page.items.extend(events.iter().filter(|event| filter.matches(&event.transfer)).cloned());
        examined += events.len();
        if examined == EXAMINED_MAX && page.items.len() < limit {
            page.scanned_to = events[events.len() - 1].transfer.timestamp;
            break;
        }
    }
    Ok(page)
}

/// Iterates over the event numbers of an account's transfers that precede the event `before`. Of the filter, only the
/// sides, the time range and the order apply. Reads the history index.
fn history_on_disk(
    flushed: &FlushedState,
    before: EventNumber,
    slot: Slot,
    filter: AccountFilter,
) -> Result<impl Iterator<Item = Result<EventNumber, StoreError>>, StoreError> {
    let first =
        if filter.timestamp_min == 0 { EventNumber(0) } else { flushed.first_transfer_at(filter.timestamp_min)? };
    let end = match filter.timestamp_max {
        0 => before,
        max => flushed.first_transfer_at(max + 1)?.min(before),
    };

    let sides = [(AccountFilterFlags::DEBITS, SideKey::Debit), (AccountFilterFlags::CREDITS, SideKey::Credit)];
    let keys: Vec<u64> = sides
        .iter()
        .filter(|(flag, _)| filter.flags.contains(*flag))
        .map(|(_, side)| history_key(slot, *side))
        .collect();
    // A run holds consecutive events: the runs follow each other as the events do.
    let runs = flushed.catalogue.of(RunKind::History);
    let mut in_order: Vec<_> = if first < end { runs.iter().collect() } else { Vec::new() };
    if filter.is_reversed() {
        in_order.reverse();
    }
    let numbers = in_order.into_iter().flat_map(move |run| {
        let last = end.0 - 1;
        let cursors =
            keys.iter().map(|key| Cursor::new(run.info.clone(), pair(*key, first.0), pair(*key, last))).collect();
        let mut numbers = MergedCursors { cursors, heads: Vec::new(), reversed: filter.is_reversed() };
        iter::from_fn(move || numbers.next(flushed).transpose())
    });
    Ok(numbers)
}

/// The event numbers of one or two keys of a run, merged.
struct MergedCursors {
    cursors: Vec<Cursor>,
    /// The next event number of each cursor, or `None` for an exhausted cursor. The first call of `next` fills it.
    heads: Vec<Option<u64>>,
    reversed: bool,
}

impl MergedCursors {
    /// Returns the least event number that the cursors have left, or the greatest if the order is reversed.
    fn next(&mut self, flushed: &FlushedState) -> Result<Option<EventNumber>, StoreError> {
        while self.heads.len() < self.cursors.len() {
            // The keys of an account's two sides are neighbours, and most often in one page.
            if let [debits, credits] = &mut self.cursors[..] {
                credits.share_page(debits, self.reversed);
            }
            let head = self.pull(self.heads.len(), flushed)?;
            self.heads.push(head);
        }
        let present = (0..self.heads.len()).filter(|index| self.heads[*index].is_some());
        let nearest = if self.reversed {
            present.max_by_key(|index| self.heads[*index])
        } else {
            present.min_by_key(|index| self.heads[*index])
        };
        let Some(nearest) = nearest else {
            return Ok(None);
        };
        let number = self.heads[nearest];
        self.heads[nearest] = self.pull(nearest, flushed)?;
        Ok(number.map(EventNumber))
    }

    fn pull(&mut self, index: usize, flushed: &FlushedState) -> Result<Option<u64>, StoreError> {
        let cursor = &mut self.cursors[index];
        let engine = flushed.engine.as_ref();
        let pair = if self.reversed { cursor.next_back(engine)? } else { cursor.next(engine)? };
        Ok(pair.map(|pair| pair.value))
    }
}
