//! Rebuilds the ledger's in-memory state (`Books`) from disk, using several threads. With millions of accounts, this
//! takes most of a restart's time.
//!
//! The work has two phases, each of which uses two threads:
//!
//! 1. Each thread reads half of the stored accounts.
//! 2. One thread brings the balances up to date by replaying the journal (the history of balance changes). Meanwhile,
//!    the other thread builds the index of account ids.
//!
//! Invariants
//! * The threads only read from the engine, share no mutable data, and are joined before the call returns. The result
//!   therefore doesn't depend on their timing.
//! * Threads are started only if there are more than [`ACCOUNTS_PER_STRIPE`] accounts. Simulations never have that
//!   many.
//!
//! Not here: which pages a flush writes (`accounts.rs`).

use std::{hint::black_box, mem::MaybeUninit, panic, thread};

use jangbu_ledger::{AccountRecord, Books, EventNumber, IdHash, Side};
use jangbu_raft_log::error::StoreError;

use super::FlushedState;
use crate::{
    accounts::{self, ACCOUNTS_PER_STRIPE},
    schema::ACCOUNTS_PER_PAGE,
};

/// The smallest list that gets huge pages. Smaller lists may share their pages with other allocations, and have few
/// page faults to save.
const HUGE_PAGES_BYTES_MIN: usize = 32 << 20;

impl FlushedState {
    /// Rebuilds the books as of the flush: the accounts with their balances, limits and text, the open expiries, the
    /// closed periods, the authors, and the head. Reads all accounts, and at most
    /// [`accounts::STRIPE_AGE_FLUSHES_MAX`] flush intervals of events.
    pub fn restore_books(&self) -> Result<Books, StoreError> {
        let (mut accounts, ids) = self.stored_accounts()?;
        let (rolled, mut books) =
            self.join(|| self.roll_forward(0, &mut accounts), move || Books::with_account_ids(self.hash_key, &ids));
        rolled?;
        books.restore_accounts(accounts);
        books.restore_authors(self.authors()?);
        let slots = 0..self.header.accounts_count;
        self.limits(slots.clone(), &mut |slot, limit| books.restore_limit(slot, limit))?;
        self.account_texts(slots, &mut |slot, text| books.restore_account_text(slot, text))?;
        self.expiries(&mut |at, pending, ledger| books.restore_expiry(at, pending, ledger))?;
        self.closed_periods(&mut |ledger, closed_until| books.restore_closed_until(ledger, closed_until))?;
        if let Some(last) = self.header.head.next_event.0.checked_sub(1).map(EventNumber) {
            books.restore_last_event(last, &self.event(last)?);
        }
        books.restore_head(self.header.head.clone());
        Ok(books)
    }

    /// Brings consecutive accounts from their stored pages up to date, by copying their balances from the journal's
    /// newer events. `first` is the slot of the first account.
    pub(crate) fn roll_forward(&self, first: usize, accounts: &mut [AccountRecord]) -> Result<(), StoreError> {
        // A slot before `first` wraps around, so every slot outside `accounts` gets an index beyond its end.
        let place = |side: &Side| (side.slot.0 as usize).wrapping_sub(first);
        self.each_page(accounts::carry_from(&self.header)..self.header.head.next_event, &mut |events| {
            // Loads the accounts into the CPU's cache first, in a short loop, so that the misses overlap.
            let load = |side: &Side| {
                accounts.get(place(side)).map_or(0, |account| account.debits_pending.0 as u16 ^ account.flags.0)
            };
            black_box(events.iter().fold(0, |bits, event| bits ^ load(&event.debit) ^ load(&event.credit)));
            for event in events {
                for side in [&event.debit, &event.credit] {
                    assert!(side.slot.0 < self.header.accounts_count, "the accounts of an event exist");
                    if let Some(account) = accounts.get_mut(place(side)) {
                        account.set_side(side);
                    }
                }
            }
        })
    }

    /// Reads all accounts as their pages hold them, in two halves, and returns them with the hashes of their ids. The
    /// ids are hashed here, while the accounts are in the CPU's cache.
    fn stored_accounts(&self) -> Result<(Vec<AccountRecord>, Vec<IdHash>), StoreError> {
        let count = self.header.accounts_count as usize;
        let fill = |first: usize, places: &mut [MaybeUninit<AccountRecord>]| {
            let mut ids = Vec::with_capacity(count - first);
            accounts::read(self.engine.as_ref(), &self.header, first..first + places.len(), &mut |records| {
                let places = places[ids.len()..][..records.len()].iter_mut().zip(records);
                ids.extend(places.map(|(place, record)| {
                    let account = place.write(AccountRecord::decode(record));
                    self.hash_key.hash(account.id.0)
                }));
            })?;
            assert_eq!(ids.len(), places.len(), "all accounts are read, or it is an error");
            Ok::<_, StoreError>(ids)
        };

        let half = count / 2 / ACCOUNTS_PER_PAGE * ACCOUNTS_PER_PAGE;
        let mut accounts = with_huge_pages(count);
        let (lower, upper) = accounts.spare_capacity_mut()[..count].split_at_mut(half);
        let (lower, upper) = self.join(|| fill(0, lower), || fill(half, upper));
        let mut ids = lower?;
        ids.extend(upper?);
        // SAFETY: `fill` has written every place of both parts.
        unsafe { accounts.set_len(count) };
        Ok((accounts, ids))
    }

    /// Runs both closures, on two threads if there are many accounts.
    fn join<A, B: Send>(&self, one: impl FnOnce() -> A, other: impl FnOnce() -> B + Send) -> (A, B) {
        if self.header.accounts_count as usize <= ACCOUNTS_PER_STRIPE {
            return (one(), other());
        }
        thread::scope(|scope| {
            let other = scope.spawn(|| jangbu_raft_log::panics::critical(other));
            (one(), other.join().unwrap_or_else(|cause| panic::resume_unwind(cause)))
        })
    }
}

/// An empty list whose memory the kernel is asked to provide in huge pages: one page fault instead of 512.
fn with_huge_pages<T>(capacity: usize) -> Vec<T> {
    let mut list = Vec::<T>::with_capacity(capacity);
    let bytes = capacity * size_of::<T>();
    if bytes >= HUGE_PAGES_BYTES_MIN {
        let start = list.as_mut_ptr().cast::<libc::c_void>();
        // SAFETY: this advice changes no contents of memory. That it fails without huge pages costs speed alone.
        unsafe {
            // The advice begins at the start of the first page. Advice for a part would split the mapping, and the list
            // would then be copied when it grows.
            let before = start.addr() % libc::sysconf(libc::_SC_PAGESIZE) as usize;
            libc::madvise(start.wrapping_byte_sub(before), before + bytes, libc::MADV_HUGEPAGE);
        }
    }
    list
}
