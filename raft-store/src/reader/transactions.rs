//! Serves queries for transactions: a transaction's state and refunds, its steps, and the transfers that they booked.
//!
//! Invariants
//! * A transaction's state, totals and list of steps are consistent as of one log index.
//! * A page of results never ends in the middle of a step. The page's cursor is the event number at which the next step
//!   begins.

use jangbu_ledger::{
    Amount, BookedStep, EventNumber, ItemTotal, JournalEvent, Leg, LegRange, LegRole, Name, Step, StepKey, StepKind,
    StepRecord, StepRefusal, Transaction, TransactionLookup, TransactionState, Transfer, item_amounts,
};
use jangbu_raft_log::error::StoreError;

use super::{EVENTS_AT_ONCE, Read, StateReader};
use crate::{flushed_state::steps::FoundStep, step_lookup::StepLookup};

/// The number of refunds that are taken from the index for one page. At least the last one doesn't fit into the page.
const REFUNDS_PER_PAGE_MAX: usize = Transaction::PAGE_LEGS_MAX + 1;

impl StateReader {
    /// Returns the legs of each range, which this replica must have applied. Ranges that repeat share their reads.
    pub async fn step_legs(&self, ranges: Vec<LegRange>) -> Result<Vec<Vec<Transfer>>, StoreError> {
        let legs_of = |events: Vec<JournalEvent>| events.into_iter().map(|event| event.transfer).collect();
        Ok(self.step_events(ranges).await?.into_iter().map(legs_of).collect())
    }

    /// Returns the legs of each range as [`Self::step_legs`] does, but with the balances of their accounts.
    pub async fn step_events(&self, ranges: Vec<LegRange>) -> Result<Vec<Vec<JournalEvent>>, StoreError> {
        let mut numbers: Vec<EventNumber> = ranges.iter().flat_map(|range| range.numbers()).collect();
        numbers.sort_unstable();
        numbers.dedup();
        let events = self.events_at(numbers.clone()).await?;
        let events_of = |range: &LegRange| {
            let first = numbers.partition_point(|number| *number < range.first);
            events[first..first + usize::from(range.count)].to_vec()
        };
        Ok(ranges.iter().map(events_of).collect())
    }

    /// Returns what each key has, in the order of `keys`: the place of its legs, its latest refusal, or nothing.
    pub async fn step_records(&self, keys: Vec<StepKey>) -> Result<Vec<Option<StepRecord>>, StoreError> {
        Ok(self.find_steps(&keys).await?.value)
    }

    /// Returns the number of legs of a transaction's hold or payment, or `None` unless these legs are in memory.
    pub fn opening_legs_in_memory(&self, key: &StepKey) -> Option<usize> {
        let opening = key.opening();
        let state = self.shared.read();
        let hash = state.flushed.hash_key.step_hash(&opening);
        let range = match state.books.recent_step(&opening, hash) {
            Some(record) => booked_range(Some(record))?,
            None => state.flushed.open_pendings.hold(&opening, hash)?.0,
        };
        Some(range.count.into())
    }

    /// Returns what these steps would read from disk if they were applied now, as a number of lookups of stored ids.
    /// Blocks on the disk, unless memory shows that they would read nothing.
    pub async fn step_lookups(&self, steps: &[Step]) -> Result<usize, StoreError> {
        let (lookup, flushed) = {
            let state = self.shared.read();
            (StepLookup::of(&state, [steps]), state.flushed.clone())
        };
        if !lookup.needs_disk() {
            return Ok(0);
        }
        self.on_disk(move || lookup.lookups_count(&flushed)).await
    }

    /// Returns a transaction with one page of its steps. `cursor` is the `next` of the previous page.
    pub async fn get_transaction(
        &self,
        ledger: u32,
        transaction_id: Name,
        cursor: Option<u64>,
    ) -> Result<Read<TransactionLookup>, StoreError> {
        let key = StepKey::new(ledger, transaction_id, StepKind::Pay, Name::EMPTY);
        let Read { mut at, value: records } = self.find_steps(&[key.opening(), key.capture(), key.void()]).await?;
        let opening = match &records[0] {
            Some(StepRecord::Booked(legs)) => *legs,
            Some(StepRecord::Refused(refusal)) if refusal.is_final() => {
                let state = TransactionState::Voided;
                let refusal = kept_decline(records[2].as_ref());
                let voided = Transaction { state, items: Vec::new(), steps: Vec::new(), next: None, refusal };
                return Ok(Read { at, value: TransactionLookup::Found(voided) });
            }
            Some(StepRecord::Refused(refusal)) => {
                return Ok(Read { at, value: TransactionLookup::Refused(refusal.clone()) });
            }
            None => return Ok(Read { at, value: TransactionLookup::Absent }),
        };
        let capture = booked_range(records[1].as_ref());
        let void = booked_range(records[2].as_ref());

        let itemized = capture.unwrap_or(opening);
        let legs = self.transfers_at(itemized.numbers().collect()).await?;
        let state = match leg_of(&legs[0]).step {
            StepKind::Hold if void.is_some() => TransactionState::Voided,
            StepKind::Hold => TransactionState::of_unresolved_hold(&legs[0], at.timestamp),
            _ => TransactionState::Posted,
        };

        let from = EventNumber(cursor.unwrap_or(0));
        let mut refunds = Refunds::default();
        if state == TransactionState::Posted {
            // Only refunds change a posted transaction, so all that was read so far also holds at their later point.
            Read { at, value: refunds } = self.refunds_of_step(&key, itemized, from).await?;
        }

        let before_refunds = [Some(opening), capture, void].into_iter().flatten();
        let mut ranges: Vec<LegRange> = before_refunds.filter(|range| range.first >= from).collect();
        let next = self.fill_with_refunds(&mut ranges, &key, &refunds.firsts).await?;
        let steps = self.step_legs(ranges).await?.into_iter().map(booked_step).collect();
        let transaction = Transaction { state, items: item_totals(&legs, &refunds.sums), steps, next, refusal: None };
        Ok(Read { at, value: TransactionLookup::Found(transaction) })
    }

    /// Returns the record of each key, from memory or from the disk.
    async fn find_steps(&self, keys: &[StepKey]) -> Result<Read<Vec<Option<StepRecord>>>, StoreError> {
        let (at, mut records, lookup, flushed) = {
            let state = self.shared.read();
            let recent = |key| state.books.recent_step(key, state.flushed.hash_key.step_hash(key)).cloned();
            let records: Vec<Option<StepRecord>> = keys.iter().map(recent).collect();
            (state.point(), records, StepLookup::of_keys(&state, keys.iter().cloned()), state.flushed.clone())
        };
        let stored = match lookup.needs_disk() {
            true => self.on_disk(move || lookup.run(&flushed)).await?,
            false => lookup.run(&flushed)?,
        };
        for (key, record) in keys.iter().zip(&mut records) {
            match stored.found.get(key) {
                Some(FoundStep::Booked(range, _)) => *record = Some(StepRecord::Booked(*range)),
                Some(FoundStep::Refused(refusal)) => *record = Some(StepRecord::Refused(refusal.clone())),
                None => {}
            }
        }
        Ok(Read { at, value: records })
    }

    /// Reads the refunded sums of a payment's or a capture's legs, and lists its refunds from the event `from` on.
    async fn refunds_of_step(
        &self,
        key: &StepKey,
        paid: LegRange,
        from: EventNumber,
    ) -> Result<Read<Refunds>, StoreError> {
        let (at, list, recent_sums, recent_firsts, flushed) = {
            let state = self.shared.read();
            let list = state.flushed.hash_key.refunds_key(key.ledger, &key.transaction_id);
            let recent_sum = |leg| state.books.recent_refunds(leg).next().map(|(_, sum)| sum);
            let sums: Vec<Option<Amount>> = paid.numbers().map(recent_sum).collect();
            let firsts = state.books.recent_references(list, from.0..state.books.head().next_event.0);
            let firsts: Vec<u64> = firsts.take(REFUNDS_PER_PAGE_MAX).collect();
            (state.point(), list, sums, firsts, state.flushed.clone())
        };

        let mut refunds = Refunds { sums: vec![Amount::ZERO; recent_sums.len()], firsts: Vec::new() };
        let flushed_end = flushed.header.head.next_event;
        if paid.first < flushed_end {
            let read = move || {
                let sums = flushed.refunded_sums(paid)?;
                // Most transactions have no refund, and their sums show it without a read of each run.
                let count = if sums.iter().all(|sum| sum.is_zero()) { 0 } else { REFUNDS_PER_PAGE_MAX };
                let firsts = flushed.references(list, from.0..flushed_end.0, false, count)?;
                Ok(Refunds { sums, firsts })
            };
            refunds = self.on_disk(read).await?;
        }

        for (sum, recent) in refunds.sums.iter_mut().zip(recent_sums) {
            *sum = recent.unwrap_or(*sum);
        }
        refunds.firsts.extend(recent_firsts);
        Ok(Read { at, value: refunds })
    }

    /// Adds the refunds that begin at the events `firsts` to a page, while they fit. Returns the next page's cursor.
    async fn fill_with_refunds(
        &self,
        page: &mut Vec<LegRange>,
        opening: &StepKey,
        firsts: &[u64],
    ) -> Result<Option<u64>, StoreError> {
        let mut legs_count: usize = page.iter().map(|range| usize::from(range.count)).sum();
        let (candidates, beyond) = firsts.split_at(firsts.len().min(Transaction::PAGE_LEGS_MAX));
        for chunk in candidates.chunks(EVENTS_AT_ONCE) {
            let numbers: Vec<EventNumber> = chunk.iter().copied().map(EventNumber).collect();
            let transfers = self.transfers_at(numbers.clone()).await?;
            for (first, transfer) in numbers.into_iter().zip(transfers) {
                // The index has only a hash, which another list may share.
                let Some(leg) = transfer.text.leg() else { continue };
                let begins_refund = leg.step == StepKind::Refund && leg.index == 0;
                if !begins_refund || leg.step_key(transfer.ledger).opening() != *opening {
                    continue;
                }
                legs_count += usize::from(leg.count);
                if legs_count > Transaction::PAGE_LEGS_MAX {
                    return Ok(Some(first.0));
                }
                page.push(LegRange { first, count: leg.count });
            }
        }
        Ok(beyond.first().copied())
    }
}

/// What is known of a transaction's refunds.
#[derive(Default)]
struct Refunds {
    /// The refunded sum of each leg of the payment or capture.
    sums: Vec<Amount>,
    /// The event numbers at which refunds begin, ascending. The list is complete up to [`REFUNDS_PER_PAGE_MAX`].
    firsts: Vec<u64>,
}

fn booked_range(record: Option<&StepRecord>) -> Option<LegRange> {
    match record? {
        StepRecord::Booked(legs) => Some(*legs),
        StepRecord::Refused(_) => None,
    }
}

/// Returns the refusal of a payment or hold that a void has kept under its own key. The void has made it final.
fn kept_decline(void: Option<&StepRecord>) -> Option<StepRefusal> {
    match void? {
        StepRecord::Refused(kept) if kept.attempt == StepRefusal::NO_ATTEMPT => {
            Some(StepRefusal { attempt: StepRefusal::ALL_ATTEMPTS, ..kept.clone() })
        }
        _ => None,
    }
}

fn booked_step(legs: Vec<Transfer>) -> BookedStep {
    let first = leg_of(&legs[0]);
    BookedStep { kind: first.step, refund_id: first.refund_id.clone(), legs }
}

/// Returns the items of a step. An item's refunded sum is what its sources got back, by the `sums` of its legs.
fn item_totals(legs: &[Transfer], sums: &[Amount]) -> Vec<ItemTotal> {
    let total = |(name, amount): (Name, Amount)| {
        let mut refunded = Amount::ZERO;
        for (leg, sum) in legs.iter().map(leg_of).zip(sums) {
            if leg.item == name && leg.role == LegRole::Source {
                refunded = refunded.saturating_add(*sum);
            }
        }
        ItemTotal { name, amount, refunded }
    };
    item_amounts(legs).into_iter().map(total).collect()
}

fn leg_of(transfer: &Transfer) -> &Leg {
    transfer.text.leg().expect("a step's transfers are legs")
}
