//! Lists an account's *open holds*: its pending transfers that haven't yet been posted, voided or expired.
//!
//! There is no index of holds by account, so the search reads the account's history, newest first. To stop early, it
//! tracks an upper bound on the total amount of the open holds that it hasn't reached yet, and stops when that bound
//! reaches zero:
//! * The bound starts at the account's pending balance, and each open hold that is found reduces it.
//! * At each event, the bound is also capped at the pending balance that the account had just after that event. Any
//!   older hold that is still open must have been part of that balance. The cap matters for later pages of results:
//!   they never see the holds on earlier pages, so subtraction alone wouldn't bring the bound to zero.
//!
//! Invariants
//! * A page lists the holds that were open at the log index that it reports, despite concurrent writes and flushes.
//! * To fill a page, the search examines the account's events in memory, and at most [`EXAMINED_MAX`] events on disk.
//! * A hold of amount 0 is never listed, because the pending balance doesn't reveal whether such a hold exists.

use std::{collections::BTreeSet, ops::ControlFlow};

use jangbu_ledger::{
    AccountFilter, AccountFilterFlags, Balances, EventKind, EventNumber, JournalEvent, PendingState, Slot,
};
use jangbu_raft_log::error::StoreError;

use super::{Walk, history_on_disk};
use crate::{
    flushed_state::FlushedState,
    reader::{EVENTS_AT_ONCE, EXAMINED_MAX, Page, Read, StateReader},
};

impl StateReader {
    /// Returns the events of an account's open holds that match a filter, newest first. May block on the disk.
    pub(super) async fn open_holds(
        &self,
        slot: Slot,
        filter: AccountFilter,
    ) -> Result<Read<Page<JournalEvent>>, StoreError> {
        assert!(filter.is_reversed(), "a valid filter of open holds is reversed");
        loop {
            let (at, mut search, walk, flushed) = {
                let state = self.shared.read();
                let search = HoldSearch::new(slot, filter, state.books.record_at(slot).balances());
                (state.point(), search, Walk::new(&state, slot), state.flushed.clone())
            };
            let visit = |number: EventNumber, event: &JournalEvent| search.examine(number, event);
            let (before, _) = self.walk_history(walk, visit).await;
            if search.is_done() {
                return Ok(Read { at, value: Page::whole(search.found) });
            }
            if before <= flushed.header.head.next_event {
                let page = self.on_disk(move || search.finish_on_disk(&flushed, before)).await?;
                return Ok(Read { at, value: page });
            }
            // Two flushes or a snapshot have taken events out of memory that `flushed` lacks. A newer flushed state
            // has these events, but also the resolutions that came after `at`. So the search starts again.
        }
    }
}

/// A search in progress for one page of open holds.
struct HoldSearch {
    slot: Slot,
    filter: AccountFilter,
    /// An upper bound of the open holds that debit the account, and are older than the examined events.
    debits_left: u128,
    /// An upper bound of the open holds that credit the account, and are older than the examined events.
    credits_left: u128,
    /// The holds that are known to have ended, and that the search hasn't reached yet.
    ended: BTreeSet<EventNumber>,
    /// Whether the search has reached a transfer before the filter's time range.
    is_before_range: bool,
    found: Vec<JournalEvent>,
}

impl HoldSearch {
    fn new(slot: Slot, filter: AccountFilter, balances: Balances) -> HoldSearch {
        let wants_debits = filter.flags.contains(AccountFilterFlags::DEBITS);
        let wants_credits = filter.flags.contains(AccountFilterFlags::CREDITS);
        HoldSearch {
            slot,
            filter,
            debits_left: if wants_debits { balances.debits_pending.0 } else { 0 },
            credits_left: if wants_credits { balances.credits_pending.0 } else { 0 },
            ended: BTreeSet::new(),
            is_before_range: false,
            found: Vec::new(),
        }
    }

    fn is_done(&self) -> bool {
        let has_found_all = self.debits_left == 0 && self.credits_left == 0;
        let is_full = self.found.len() >= self.filter.limit as usize;
        has_found_all || is_full || self.is_before_range
    }

    /// Examines the account's next older event, and breaks if the search is done.
    fn examine(&mut self, number: EventNumber, event: &JournalEvent) -> ControlFlow<()> {
        let is_debit = event.debit.slot == self.slot;
        let balances = if is_debit { event.debit.balances } else { event.credit.balances };
        self.debits_left = self.debits_left.min(balances.debits_pending.0);
        self.credits_left = self.credits_left.min(balances.credits_pending.0);

        if let Some(hold) = event.pending {
            self.ended.insert(hold);
        }
        let has_ended = self.ended.remove(&number);
        let amount = event.transfer.amount.0;
        if event.kind == EventKind::Pending && !has_ended && amount > 0 {
            let left = if is_debit { &mut self.debits_left } else { &mut self.credits_left };
            // The bound of a side that the filter doesn't select is already zero.
            *left = left.saturating_sub(amount);
            if self.filter.matches(&event.transfer) {
                self.found.push(event.clone());
            }
        }

        // An expiry's transfer is the older hold, whose timestamp says nothing about how far the search got.
        self.is_before_range = event.kind.records_transfer() && event.transfer.timestamp < self.filter.timestamp_min;
        if self.is_done() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// Continues the search with the events that precede `before`, and returns the page. Reads the disk.
    fn finish_on_disk(mut self, flushed: &FlushedState, before: EventNumber) -> Result<Page<JournalEvent>, StoreError> {
        let mut history = history_on_disk(flushed, before, self.slot, self.filter_of_sides_left())?;
        let mut examined = 0;
        loop {
            let count = EVENTS_AT_ONCE.min(EXAMINED_MAX - examined);
            let numbers: Vec<EventNumber> = history.by_ref().take(count).collect::<Result<_, _>>()?;
            if numbers.is_empty() {
                return Ok(Page::whole(self.found));
            }
            let events = flushed.events(&numbers)?;
            self.load_resolutions(flushed, &numbers, &events)?;
            for (number, event) in numbers.iter().zip(&events) {
                if self.examine(*number, event).is_break() {
                    return Ok(Page::whole(self.found));
                }
                examined += 1;
                if examined == EXAMINED_MAX {
                    return Ok(Page { items: self.found, scanned_to: event.transfer.timestamp });
                }
            }
        }
    }

    /// Returns the filter without a side that has no more open holds, so that the history of that side isn't read.
    fn filter_of_sides_left(&self) -> AccountFilter {
        let mut filter = self.filter;
        if self.debits_left == 0 {
            filter.flags = filter.flags.without(AccountFilterFlags::DEBITS);
        }
        if self.credits_left == 0 {
            filter.flags = filter.flags.without(AccountFilterFlags::CREDITS);
        }
        filter
    }

    /// Looks up which holds among these events, newest first, had ended at the flush. The history on disk can't tell:
    /// it has no expiries, and the search skips its events after the filter's time range.
    fn load_resolutions(
        &mut self,
        flushed: &FlushedState,
        numbers: &[EventNumber],
        events: &[JournalEvent],
    ) -> Result<(), StoreError> {
        let mut holds = Vec::new();
        for (number, event) in numbers.iter().zip(events).rev() {
            if event.kind == EventKind::Pending {
                holds.push(*number);
            }
        }
        let states = flushed.pending_states(&holds)?;
        for (hold, state) in holds.into_iter().zip(states) {
            if state != PendingState::Open {
                self.ended.insert(hold);
            }
        }
        Ok(())
    }
}
