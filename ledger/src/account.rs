//! The account record: its fields, flags, balances and 128-byte encoding.
//!
//! Invariants
//! * `decode` and `encode` are inverses over all 128-byte strings: no byte is lost or made up.
//! * `Balances` are only changed by amounts that were checked to fit.
//!
//! Not here: when a balance changes (`rules.rs`).

use core::fmt;

use crate::Amount;
use crate::bytes::{Reader, Writer};
use crate::flags::flags;

/// An account's id, chosen by the client. Neither 0 nor 2^128 - 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct AccountId(pub u128);

impl AccountId {
    pub const ZERO: AccountId = AccountId(0);
    pub const MAX: AccountId = AccountId(u128::MAX);
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An account's index in the order of creation: dense, from 0, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct Slot(pub u32);

impl Slot {
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

flags! {
    /// The flags of an account.
    AccountFlags(u16) {
        /// This event and the next succeed or fail together.
        LINKED = 0 "linked",
        /// Pending and posted debits never exceed posted credits.
        DEBITS_MUST_NOT_EXCEED_CREDITS = 1 "debits_must_not_exceed_credits",
        /// Pending and posted credits never exceed posted debits.
        CREDITS_MUST_NOT_EXCEED_DEBITS = 2 "credits_must_not_exceed_debits",
        /// The balances after each transfer can be queried.
        HISTORY = 3 "history",
        /// The timestamp is the client's.
        IMPORTED = 4 "imported",
        /// Takes part in no transfer, except the void of a pending one.
        CLOSED = 5 "closed",
    }
}

/// The four balances of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Balances {
    pub debits_pending: Amount,
    pub debits_posted: Amount,
    pub credits_pending: Amount,
    pub credits_posted: Amount,
}

/// One account of a change event, as it was right after the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Side {
    pub slot: Slot,
    pub flags: AccountFlags,
    pub balances: Balances,
}

/// An account, as it is stored and returned. As an event of `create_accounts` its fields are not checked yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Account {
    pub id: AccountId,
    pub debits_pending: Amount,
    pub debits_posted: Amount,
    pub credits_pending: Amount,
    pub credits_posted: Amount,
    /// For the client's use; the ledger only compares and filters them.
    pub user_data_128: u128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    /// Zero.
    pub reserved: u32,
    /// The currency, asset or unit. No transfer crosses ledgers. Not zero.
    pub ledger: u32,
    /// The kind of account, numbered by the client. Not zero.
    pub code: u16,
    pub flags: AccountFlags,
    /// Nanoseconds since the Unix epoch. Unique over all accounts and transfers.
    pub timestamp: u64,
}

impl Account {
    pub const BYTES: usize = 128;

    #[inline]
    pub fn encode(&self, out: &mut [u8; Account::BYTES]) {
        let mut out = Writer(out);
        out.u128(self.id.0);
        out.u128(self.debits_pending.0);
        out.u128(self.debits_posted.0);
        out.u128(self.credits_pending.0);
        out.u128(self.credits_posted.0);
        out.u128(self.user_data_128);
        out.u64(self.user_data_64);
        out.u32(self.user_data_32);
        out.u32(self.reserved);
        out.u32(self.ledger);
        out.u16(self.code);
        out.u16(self.flags.0);
        out.u64(self.timestamp);
    }

    #[inline]
    pub fn decode(bytes: &[u8; Account::BYTES]) -> Account {
        let mut bytes = Reader(bytes);
        Account {
            id: AccountId(bytes.u128()),
            debits_pending: Amount(bytes.u128()),
            debits_posted: Amount(bytes.u128()),
            credits_pending: Amount(bytes.u128()),
            credits_posted: Amount(bytes.u128()),
            user_data_128: bytes.u128(),
            user_data_64: bytes.u64(),
            user_data_32: bytes.u32(),
            reserved: bytes.u32(),
            ledger: bytes.u32(),
            code: bytes.u16(),
            flags: AccountFlags(bytes.u16()),
            timestamp: bytes.u64(),
        }
    }

    pub fn balances(&self) -> Balances {
        Balances {
            debits_pending: self.debits_pending,
            debits_posted: self.debits_posted,
            credits_pending: self.credits_pending,
            credits_posted: self.credits_posted,
        }
    }

    /// Sets all that a change event can change to what it was after that event.
    #[inline]
    pub fn set_side(&mut self, side: &Side) {
        self.flags = side.flags;
        self.set_balances(side.balances);
    }

    pub fn set_balances(&mut self, balances: Balances) {
        self.debits_pending = balances.debits_pending;
        self.debits_posted = balances.debits_posted;
        self.credits_pending = balances.credits_pending;
        self.credits_posted = balances.credits_posted;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_prints_as_its_number() {
        assert_eq!(alloc::format!("{}", AccountId(15)), "15");
    }
}
