//! The account record: its fields, flags, balances and 128-byte encoding.
//!
//! Invariants
//! * Any 128 bytes can be decoded, and encoding the result gives the same bytes. The overdraft limit, the reference and
//!   the memo are stored outside the record.
//! * Every change to `Balances` is checked for overflow first.
//!
//! Not here: when a balance changes (`rules.rs`).

use core::fmt;

use crate::bytes::{Reader, Writer};
use crate::flags::flags;
use crate::{Amount, Author, AuthorNumber, Text};

/// An account's id, chosen by the client. Neither 0 nor 2^128 - 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct AccountId(pub u128);

impl AccountId {
    pub const ZERO: AccountId = AccountId(0);
    pub const MAX: AccountId = AccountId(u128::MAX);

    /// The high half of the ids that were kept free before accounts had names. It spells `JBNAME`.
    const RESERVED_HIGH_HALF: u128 = 0x0000_4A42_4E41_4D45;

    /// Returns whether the id is in the range that no caller may use below cluster version 3. That range is a part of
    /// the [range of named accounts](Self::is_in_named_range).
    pub fn is_reserved(self) -> bool {
        self.0 >> 64 == AccountId::RESERVED_HIGH_HALF
    }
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
        /// Pending and posted debits never exceed posted credits plus the overdraft limit.
        DEBITS_MUST_NOT_EXCEED_CREDITS = 1 "debits_must_not_exceed_credits",
        /// Pending and posted credits never exceed posted debits plus the overdraft limit.
        CREDITS_MUST_NOT_EXCEED_DEBITS = 2 "credits_must_not_exceed_debits",
        /// The balances after each transfer can be queried.
        HISTORY = 3 "history",
        /// The timestamp is the client's.
        IMPORTED = 4 "imported",
        /// The account takes part in no transfer, except control transfers and the void of a pending one.
        CLOSED = 5 "closed",
        /// No new transfer can debit the account. Only control transfers set and clear this flag.
        FROZEN = 14 "frozen",
    }
}

impl AccountFlags {
    /// An account with one of these flags has a limit. No account has both flags.
    pub const LIMITED: AccountFlags =
        AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.with(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS);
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

/// An account. As an event of `create_accounts` its fields are not checked yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Account {
    pub id: AccountId,
    pub debits_pending: Amount,
    pub debits_posted: Amount,
    pub credits_pending: Amount,
    pub credits_posted: Amount,
    /// The three `user_data` fields are for the client's use. The ledger only compares them and filters by them.
    pub user_data_128: u128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    /// This field must be zero.
    pub reserved: u32,
    /// The currency, asset or unit. No transfer crosses ledgers. Not zero.
    pub ledger: u32,
    /// The kind of account, numbered by the client. Not zero.
    pub code: u16,
    pub flags: AccountFlags,
    /// The time of creation, in nanoseconds since the Unix epoch. It is unique over all accounts and transfers.
    pub timestamp: u64,
    /// The overdraft limit: how far the limited side may exceed the other. Zero at creation; a control transfer sets
    /// it.
    pub limit: Amount,
    pub text: Text,
    /// The authenticated name that created the account. The ledger sets it, and a request can't. The accounts of a
    /// change event have none.
    pub author: Author,
}

/// The fields of an [`Account`] that every account has: 128 bytes, in memory as on disk. Limits and text are in tables
/// beside them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct AccountRecord {
    pub id: AccountId,
    pub debits_pending: Amount,
    pub debits_posted: Amount,
    pub credits_pending: Amount,
    pub credits_posted: Amount,
    pub user_data_128: u128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    /// This field must be zero in a request. The books keep the number of the account's author here.
    pub reserved: u32,
    pub ledger: u32,
    pub code: u16,
    pub flags: AccountFlags,
    pub timestamp: u64,
}

/// Builds an `Account` or an `AccountRecord` from the fields that both have, and from those that follow.
macro_rules! from_shared_fields {
    ($type:ident, $from:expr $(, $other:ident)*) => {
        $type {
            id: $from.id,
            debits_pending: $from.debits_pending,
            debits_posted: $from.debits_posted,
            credits_pending: $from.credits_pending,
            credits_posted: $from.credits_posted,
            user_data_128: $from.user_data_128,
            user_data_64: $from.user_data_64,
            user_data_32: $from.user_data_32,
            reserved: $from.reserved,
            ledger: $from.ledger,
            code: $from.code,
            flags: $from.flags,
            timestamp: $from.timestamp,
            $($other,)*
        }
    };
}

impl Account {
    pub const BYTES: usize = 128;

    #[inline]
    pub fn record(&self) -> AccountRecord {
        from_shared_fields!(AccountRecord, self)
    }

    /// Encodes the record: all but the limit, the text and the author.
    #[inline]
    pub fn encode(&self, out: &mut [u8; Account::BYTES]) {
        self.record().encode(out);
    }

    /// Returns an account without limit, text and author.
    #[inline]
    pub fn decode(bytes: &[u8; Account::BYTES]) -> Account {
        let record = AccountRecord::decode(bytes);
        Account { reserved: record.reserved, ..record.with(Amount::ZERO, Text::NONE, Author::NONE) }
    }

    pub fn balances(&self) -> Balances {
        self.record().balances()
    }

    pub fn set_balances(&mut self, balances: Balances) {
        Balances {
            debits_pending: self.debits_pending,
            debits_posted: self.debits_posted,
            credits_pending: self.credits_pending,
            credits_posted: self.credits_posted,
        } = balances;
    }
}

impl AccountRecord {
    /// Returns the whole account, given the parts that are stored beside its record. Its `reserved` is zero.
    #[inline]
    pub fn with(&self, limit: Amount, text: Text, author: Author) -> Account {
        let record = self.without_author();
        from_shared_fields!(Account, record, limit, text, author)
    }

    /// Returns the number of a stored account's author.
    pub fn author(&self) -> AuthorNumber {
        AuthorNumber(self.reserved)
    }

    /// Returns a stored record as clients see it.
    #[inline]
    pub(crate) fn without_author(&self) -> AccountRecord {
        AccountRecord { reserved: 0, ..*self }
    }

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
    pub fn decode(bytes: &[u8; Account::BYTES]) -> AccountRecord {
        let mut bytes = Reader(bytes);
        AccountRecord {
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

    /// Sets the account's flags and balances to those that it had after a change event.
    #[inline]
    pub fn set_side(&mut self, side: &Side) {
        self.flags = side.flags;
        self.debits_pending = side.balances.debits_pending;
        self.debits_posted = side.balances.debits_posted;
        self.credits_pending = side.balances.credits_pending;
        self.credits_posted = side.balances.credits_posted;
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
