//! Persists accounts by incremental checkpointing: they are divided into contiguous ranges (*stripes*), which flushes
//! write in turn.
//!
//! All accounts are kept in memory, and are stored in pages of 32 records. With millions of accounts, writing every
//! modified account would dominate the cost of a flush (docs/internals/decisions/0003). Each flush therefore writes
//! only the least recently written stripe, plus the pages that contain new accounts. If there are many stripes, it
//! writes several adjacent stripes at once.
//!
//! At startup, the node reads all pages, and then brings them up to date from the *journal*, the history of balance
//! changes. Each journal event records the new balances of its two accounts. The replay begins at the point where the
//! oldest stripe was written.
//!
//! Invariants
//! * Each stripe has a stored event number, which records how current the stripe is: its pages reflect at least all
//!   earlier events. The journal contains every event from that number on.
//! * Replaying an event that a page already reflects is harmless. Events contain absolute balances, so an account ends
//!   up with the balances from its last event.
//! * Every stripe is rewritten within [`STRIPE_AGE_FLUSHES_MAX`] flushes. If there are no more than
//!   [`ACCOUNTS_PER_STRIPE`] accounts, there is only one stripe, so every flush writes all accounts.
//!
//! Not here: the accounts in memory (`ledger`'s Books), and their overdraft limits, references and memos
//! (`flushed_state/rows.rs`).

use std::ops::Range;

use jangbu_ledger::{Account, AccountRecord, EventNumber};
use jangbu_raft_log::error::StoreError;

use crate::{
    codec::{self, TRAILER_BYTES},
    engine::Engine,
    schema::{self, ACCOUNTS_PER_PAGE, Family},
    state_header::StateHeader,
};

/// The number of accounts in a stripe. Their 16 MiB take a few milliseconds to copy when a flush begins, and add little
/// to the 30 MiB of a full flush.
pub const ACCOUNTS_PER_STRIPE: usize = 131_072;

/// Every stripe is rewritten within this many flushes, which bounds the events that a restart replays.
pub const STRIPE_AGE_FLUSHES_MAX: usize = 32;

/// An encoded account.
type Record = [u8; Account::BYTES];

/// Which accounts a flush writes, and how new the stripes are after it.
pub struct Plan {
    /// The ranges of slots to write. Each range starts at a page boundary.
    pub ranges: Vec<Range<usize>>,
    pub stripes: Vec<EventNumber>,
}

/// Chooses the accounts that a flush writes: the oldest stripe with its neighbours, and the pages of new accounts.
///
/// `before` is the header of the last flush. There are `count` accounts now, and they reflect all events before
/// `next_event`. `per_stripe` is the number of accounts in a stripe, and must be the same in every flush.
pub fn plan(before: &StateHeader, count: usize, next_event: EventNumber, per_stripe: usize) -> Plan {
    let mut stripes = before.stripes.clone();
    let oldest = (0..stripes.len()).min_by_key(|stripe| (stripes[*stripe], *stripe));
    // Stripes that are new are written whole, as all of their accounts are new.
    stripes.resize(count.div_ceil(per_stripe), next_event);
    let rewritten = oldest.map_or(0..0, |oldest| stripes_written_with(oldest, stripes.len()));
    stripes[rewritten.clone()].fill(next_event);

    let mut ranges: Vec<Range<usize>> = rewritten.map(|stripe| slots_of_stripe(stripe, count, per_stripe)).collect();
    let flushed_count = before.accounts_count as usize;
    if count > flushed_count {
        let first_new_page = flushed_count / ACCOUNTS_PER_PAGE * ACCOUNTS_PER_PAGE;
        for stripe in first_new_page / per_stripe..stripes.len() {
            let whole = slots_of_stripe(stripe, count, per_stripe);
            if !ranges.contains(&whole) {
                ranges.push(whole.start.max(first_new_page)..whole.end);
            }
        }
    }
    ranges.sort_by_key(|range| range.start);
    Plan { ranges, stripes }
}

/// Returns the stripes that are written together with `stripe`, so that all `count` stripes are written within
/// [`STRIPE_AGE_FLUSHES_MAX`] flushes. They are adjacent, so that only a small key range has to be compacted.
fn stripes_written_with(stripe: usize, count: usize) -> Range<usize> {
    let together = count.div_ceil(STRIPE_AGE_FLUSHES_MAX);
    let first = stripe / together * together;
    first..(first + together).min(count)
}

fn slots_of_stripe(stripe: usize, count: usize, per_stripe: usize) -> Range<usize> {
    stripe * per_stripe..((stripe + 1) * per_stripe).min(count)
}

/// Encodes consecutive accounts as numbered pages. `first` is the first account's slot, at a page boundary.
pub fn pages(first: usize, accounts: &[AccountRecord]) -> impl Iterator<Item = (u32, Vec<u8>)> {
    assert_eq!(first % ACCOUNTS_PER_PAGE, 0, "what is written begins with a page");
    accounts.chunks(ACCOUNTS_PER_PAGE).zip(first / ACCOUNTS_PER_PAGE..).map(|(accounts, number)| {
        let mut payload = Vec::with_capacity(accounts.len() * Account::BYTES + TRAILER_BYTES);
        for account in accounts {
            let mut record = [0; Account::BYTES];
            account.encode(&mut record);
            payload.extend_from_slice(&record);
        }
        (number as u32, payload)
    })
}

/// Visits the records of a range of slots in order, a page at a time, as they are on disk. The range begins with a
/// page.
pub fn read(
    engine: &dyn Engine,
    header: &StateHeader,
    slots: Range<usize>,
    visit: &mut dyn FnMut(&[Record]),
) -> Result<(), StoreError> {
    assert_eq!(slots.start % ACCOUNTS_PER_PAGE, 0, "what is read begins with a page");
    let end = slots.end.min(header.accounts_count as usize);
    let from = schema::accounts_page((slots.start / ACCOUNTS_PER_PAGE) as u32);
    let to = schema::accounts_page(end.div_ceil(ACCOUNTS_PER_PAGE) as u32);

    let mut seen = slots.start;
    engine.scan(Family::Accounts, &from, &to, &mut |key, value| {
        let payload = codec::verify_checksum(Family::Accounts, key, value)?;
        let (records, rest) = payload.as_chunks::<{ Account::BYTES }>();
        if key != schema::accounts_page((seen / ACCOUNTS_PER_PAGE) as u32) || !rest.is_empty() {
            return Err(codec::corrupt(Family::Accounts, key, "is not the next page"));
        }
        let records = &records[..records.len().min(end - seen)];
        visit(records);
        seen += records.len();
        Ok(())
    })?;
    if seen < end {
        return Err(StoreError::DamagedState(format!("there are {seen} accounts instead of {end}")));
    }
    Ok(())
}

/// The first event that may be newer than the accounts on disk.
pub fn carry_from(header: &StateHeader) -> EventNumber {
    header.stripes.iter().copied().min().unwrap_or(header.head.next_event)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(plan: &Plan) -> usize {
        plan.ranges.iter().map(Range::len).sum()
    }

    #[test]
    fn few_accounts_are_one_stripe_and_written_by_every_flush() {
        let mut header = StateHeader::start();
        for flush in 1..5u64 {
            let plan = plan(&header, 100, EventNumber(flush * 10), 128);
            assert_eq!(plan.ranges, vec![0..100; 1]);
            header = StateHeader { stripes: plan.stripes, accounts_count: 100, ..header };
            assert_eq!(carry_from(&header), EventNumber(flush * 10));
        }
    }

    #[test]
    fn no_stripe_grows_older_than_its_bound_and_new_accounts_are_written_at_once() {
        let mut header = StateHeader::start();
        let mut count = 0;
        for flush in 1..200u64 {
            let new = if flush < 100 { 37 } else { 0 };
            let before = count;
            count += new;
            let plan = plan(&header, count, EventNumber(flush * 10), 64);
            assert!(plan.ranges.iter().all(|range| range.start % ACCOUNTS_PER_PAGE == 0));
            for slot in before..count {
                assert!(plan.ranges.iter().any(|range| range.contains(&slot)), "slot {slot} is new in flush {flush}");
            }
            for (stripe, at) in plan.stripes.iter().enumerate().filter(|(_, at)| **at == EventNumber(flush * 10)) {
                for slot in slots_of_stripe(stripe, count, 64) {
                    assert!(plan.ranges.iter().any(|range| range.contains(&slot)), "stripe {stripe} says {at:?}");
                }
            }
            if flush > 100 {
                assert!(slots(&plan) <= 64 * plan.stripes.len().div_ceil(STRIPE_AGE_FLUSHES_MAX));
            }
            header = StateHeader { stripes: plan.stripes, accounts_count: count as u32, ..header };
            let age = flush - carry_from(&header).0 / 10;
            assert!(age <= STRIPE_AGE_FLUSHES_MAX as u64 + 1, "{age} flushes old");
        }
    }
}
