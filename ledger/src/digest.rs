//! An incremental checksum (*digest*) of the ledger's state, which is used to detect diverged replicas.
//!
//! The digest consists of two sums of hashes, modulo 2^128. The first covers the current value of every account: when
//! an account changes, its old hash is subtracted and its new hash is added. The second covers the history: change
//! events with their numbers, the ids of failed transfers that can't be reused, refused transaction steps, and caller
//! names. Both sums can be recomputed from disk, in any order.
//!
//! Invariants
//! * Replicas that have applied the same entries have the same digest.
//! * The incremental digest equals the recomputed digest (`tests/invariants/`).
//!
//! Not here: protection against forgery. The hash is fast rather than cryptographic. Crafted input can't cause a
//! slowdown, because the hash isn't used for hash tables. Nor can it cause a false mismatch, because all replicas hash
//! the same bytes.

use alloc::vec::Vec;

use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use crate::bytes::{Reader, Writer};
use crate::{
    Account, AccountId, AccountRecord, Amount, Author, AuthorNumber, Balances, EventNumber, JournalEvent, Side,
    StepKey, StepRefusal, Text, Transfer, TransferId,
};

/// The first field of the hashed bytes: it separates the kinds of summands.
const EVENT: u16 = 1;
const BURNT: u16 = 2;
const LIMIT: u16 = 3;
const STEP_REFUSAL: u16 = 4;
const AUTHOR: u16 = 5;

/// The digest of all accounts and of the whole history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The sum of `of_account` over all accounts.
    pub accounts: u128,
    /// The sum of `of_event` over all events, of `of_burnt` over all burnt ids, of `of_step_refusal` over all refused
    /// attempts of steps, and of the hashes of all authors with their numbers.
    pub journal: u128,
}

impl Digest {
    pub const BYTES: usize = 32;
    /// The digest of an empty ledger.
    pub const EMPTY: Digest = Digest { accounts: 0, journal: 0 };

    /// Returns the sum of the hashes of an account's record, limit, text and author. A limit of zero, an empty text and
    /// an absent author add nothing.
    pub fn of_account(account: &Account) -> u128 {
        Digest::of_record(&account.record())
            .wrapping_add(of_limit(account.id, account.limit))
            .wrapping_add(of_text(&account.text, account.timestamp))
            .wrapping_add(of_account_author(account))
    }

    /// Returns the hash of a stored record as clients see it. The author is hashed once, by its name.
    fn of_stored_record(account: &AccountRecord) -> u128 {
        Digest::of_record(&account.without_author())
    }

    // This is inlined, so that leaving out the author costs no copy of the record.
    #[inline(always)]
    fn of_record(account: &AccountRecord) -> u128 {
        let mut bytes = [0; Account::BYTES];
        account.encode(&mut bytes);
        xxh3_128(&bytes)
    }

    /// Returns the hash of a change event: of its number, author and transfer, and of both accounts after it.
    pub fn of_event(number: EventNumber, event: &JournalEvent) -> u128 {
        // The balances are hashed separately, because this hash function is fastest below 241 bytes.
        let balances = of_balances(number, &event.debit.balances, &event.credit.balances);
        let mut bytes = [0; 2 + 8 + 8 + 2 + 8 + Transfer::BYTES + 6 + 6 + 16];
        let mut out = Writer(&mut bytes);
        out.u16(EVENT);
        out.u64(number.0);
        out.u64(event.timestamp);
        out.u16(event.kind.code().into());
        out.u64(event.pending.map_or(u64::MAX, |pending| pending.0));
        put_transfer(&mut out, &event.transfer);
        put_side(&mut out, &event.debit);
        put_side(&mut out, &event.credit);
        out.u128(balances);
        xxh3_128_with_seed(&bytes, u64::from(event.author.0)).wrapping_add(of_text(&event.transfer.text, number.0))
    }

    pub fn of_burnt(id: TransferId) -> u128 {
        let mut bytes = [0; 2 + 16];
        let mut out = Writer(&mut bytes);
        out.u16(BURNT);
        out.u128(id.0);
        xxh3_128(&bytes)
    }

    pub fn of_step_refusal(key: &StepKey, refusal: &StepRefusal) -> u128 {
        let mut bytes = Vec::from(STEP_REFUSAL.to_le_bytes());
        key.encode(&mut bytes);
        refusal.encode(&mut bytes);
        xxh3_128(&bytes)
    }

    pub fn add_step_refusal(&mut self, key: &StepKey, refusal: &StepRefusal) {
        self.journal = self.journal.wrapping_add(Digest::of_step_refusal(key, refusal));
    }

    pub fn add_account(&mut self, account: &Account) {
        self.accounts = self.accounts.wrapping_add(Digest::of_account(account));
    }

    pub(crate) fn add_record(&mut self, account: &AccountRecord) {
        self.accounts = self.accounts.wrapping_add(Digest::of_stored_record(account));
    }

    pub(crate) fn remove_record(&mut self, account: &AccountRecord) {
        self.accounts = self.accounts.wrapping_sub(Digest::of_stored_record(account));
    }

    pub(crate) fn change_limit(&mut self, account: AccountId, old: Amount, new: Amount) {
        self.accounts = self.accounts.wrapping_sub(of_limit(account, old)).wrapping_add(of_limit(account, new));
    }

    pub fn add_event(&mut self, number: EventNumber, event: &JournalEvent) {
        self.journal = self.journal.wrapping_add(Digest::of_event(number, event));
    }

    pub(crate) fn add_author(&mut self, number: AuthorNumber, author: &Author) {
        let mut bytes = Vec::from(AUTHOR.to_le_bytes());
        bytes.extend_from_slice(&number.0.to_le_bytes());
        bytes.extend_from_slice(author.as_str().as_bytes());
        self.journal = self.journal.wrapping_add(xxh3_128(&bytes));
    }

    pub fn add_burnt(&mut self, id: TransferId) {
        self.journal = self.journal.wrapping_add(Digest::of_burnt(id));
    }

    pub fn encode(&self, out: &mut [u8; Digest::BYTES]) {
        let mut out = Writer(out);
        out.u128(self.accounts);
        out.u128(self.journal);
    }

    pub fn decode(bytes: &[u8; Digest::BYTES]) -> Digest {
        let mut bytes = Reader(bytes);
        Digest { accounts: bytes.u128(), journal: bytes.u128() }
    }

    /// Returns both sums as one value, to compare and print.
    pub fn to_bytes(&self) -> [u8; 16] {
        let mut bytes = [0; Digest::BYTES];
        self.encode(&mut bytes);
        xxh3_128(&bytes).to_be_bytes()
    }
}

fn of_limit(account: AccountId, limit: Amount) -> u128 {
    if limit.is_zero() {
        return 0;
    }
    let mut bytes = [0; 2 + 16 + 16];
    let mut out = Writer(&mut bytes);
    out.u16(LIMIT);
    out.u128(account.0);
    out.u128(limit.0);
    xxh3_128(&bytes)
}

/// Returns the hash of a text, or 0 if the text is empty. `owner` is unique to the account or event, so that two of
/// them can't swap their texts unnoticed.
#[inline]
fn of_text(text: &Text, owner: u64) -> u128 {
    if text.is_empty() { 0 } else { xxh3_128_with_seed(&text.digested_bytes(), owner) }
}

/// Returns the hash of the name of an account's author. It covers the stored number too, by which the name was found.
fn of_account_author(account: &Account) -> u128 {
    if account.author.is_none() {
        return 0;
    }
    xxh3_128_with_seed(account.author.as_str().as_bytes(), account.timestamp)
}

fn of_balances(number: EventNumber, debit: &Balances, credit: &Balances) -> u128 {
    let mut bytes = [0; 128];
    let mut out = Writer(&mut bytes);
    for balances in [debit, credit] {
        out.u128(balances.debits_pending.0);
        out.u128(balances.debits_posted.0);
        out.u128(balances.credits_pending.0);
        out.u128(balances.credits_posted.0);
    }
    xxh3_128_with_seed(&bytes, number.0)
}

fn put_transfer(out: &mut Writer<'_>, transfer: &Transfer) {
    let (bytes, rest) = core::mem::take(&mut out.0).split_first_chunk_mut().expect("the transfer has its place");
    transfer.encode(bytes);
    out.0 = rest;
}

fn put_side(out: &mut Writer<'_>, side: &Side) {
    out.u32(side.slot.0);
    out.u16(side.flags.0);
}
