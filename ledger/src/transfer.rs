//! The transfer record: its fields, flags and 128-byte encoding.
//!
//! Invariants
//! * Any 128 bytes can be decoded, and encoding the result gives the same bytes. The reference and the memo are stored
//!   outside the record.
//! * A recorded transfer never changes. The state of a pending transfer is stored separately (`PendingState`).
//!
//! Not here: which combinations of flags are valid (`rules.rs`), and the fields `original_id`, `limit`, `closed_until`
//! and `effective_at` (`shared_fields.rs`).

use core::fmt;

use crate::bytes::{Reader, Writer};
use crate::flags::flags;
use crate::{AccountId, Amount, Text};

/// A transfer's id and idempotency key, chosen by the client before the first attempt. Neither 0 nor 2^128 - 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct TransferId(pub u128);

impl TransferId {
    pub const ZERO: TransferId = TransferId(0);
    pub const MAX: TransferId = TransferId(u128::MAX);

    /// The high half of the ids of legs. It spells `JBLEGS`. It is below all time-ordered ids, so that the store can
    /// still recognize a new one of these by its being the highest.
    const LEG_HIGH_HALF: u128 = 0x0000_4A42_4C45_4753;

    /// Returns the id of the transaction's leg that has this timestamp.
    pub fn of_leg(timestamp: u64) -> TransferId {
        TransferId(TransferId::LEG_HIGH_HALF << 64 | u128::from(timestamp))
    }

    /// Returns whether the id is in the range of legs. A caller can neither create a transfer with such an id, nor
    /// post, void or refund one.
    #[inline]
    pub fn is_reserved(self) -> bool {
        self.0 >> 64 == TransferId::LEG_HIGH_HALF
    }

    /// Returns whether a caller's transfer can have this id.
    #[inline]
    pub(crate) fn is_usable(self) -> bool {
        self != TransferId::ZERO && self != TransferId::MAX && !self.is_reserved()
    }
}

impl fmt::Display for TransferId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

flags! {
    /// The flags of a transfer.
    TransferFlags(u16) {
        /// This event and the next succeed or fail together.
        LINKED = 0 "linked",
        /// Reserves the amount on both accounts until it is posted, voided or expires.
        PENDING = 1 "pending",
        /// Posts the reserved amount of a pending transfer, or part of it.
        POST_PENDING_TRANSFER = 2 "post_pending_transfer",
        /// Releases the reserved amount of a pending transfer.
        VOID_PENDING_TRANSFER = 3 "void_pending_transfer",
        /// Moves at most what keeps the debit account's debits within its credits.
        BALANCING_DEBIT = 4 "balancing_debit",
        /// Moves at most what keeps the credit account's credits within its debits.
        BALANCING_CREDIT = 5 "balancing_credit",
        /// Closes the debit account.
        CLOSING_DEBIT = 6 "closing_debit",
        /// Closes the credit account.
        CLOSING_CREDIT = 7 "closing_credit",
        /// The timestamp is the client's.
        IMPORTED = 8 "imported",
        /// A control transfer that closes its ledger's books up to [`Transfer::closed_until`].
        CLOSING_PERIOD = 10 "closing_period",
        /// A control transfer that unfreezes the debit account.
        UNFREEZING = 11 "unfreezing",
        /// A control transfer that freezes the debit account: no new transfer can debit it.
        FREEZING = 12 "freezing",
        /// A control transfer that sets the debit account's overdraft limit to [`Transfer::limit`].
        SETTING_LIMIT = 13 "setting_limit",
        /// Returns all or part of the transfer that [`Transfer::original_id`] names.
        REFUND = 14 "refund",
        /// Counts in reports at [`Transfer::backdated_to`], and not at its timestamp.
        BACKDATED = 15 "backdated",
    }
}

impl TransferFlags {
    /// A transfer with one of these is a control transfer: it has the amount 0, and acts on its debit account or
    /// on its ledger.
    pub const CONTROL: TransferFlags = TransferFlags::UNFREEZING
        .with(TransferFlags::FREEZING)
        .with(TransferFlags::SETTING_LIMIT)
        .with(TransferFlags::CLOSING_PERIOD);
    /// A transfer with one of these resolves a pending transfer.
    pub const RESOLVING: TransferFlags =
        TransferFlags::POST_PENDING_TRANSFER.with(TransferFlags::VOID_PENDING_TRANSFER);
    /// A transfer with one of these names another ([`Transfer::named_id`]), and takes its zero fields from that one.
    pub const INHERITING: TransferFlags = TransferFlags::RESOLVING.with(TransferFlags::REFUND);
    /// A transfer with one of these posts no money, so it can't be backdated.
    pub const NOT_POSTING: TransferFlags =
        TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER).with(TransferFlags::CONTROL);
}

/// A transfer, as it is stored and returned. As an event of `create_transfers` its fields are not checked yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Transfer {
    pub id: TransferId,
    pub debit_account_id: AccountId,
    pub credit_account_id: AccountId,
    /// The amount to move or reserve.
    ///
    /// In a post, zero (as in `Transfer::default()`) transfers nothing and releases all; [`Amount::MAX`] transfers all.
    /// In a refund, [`Amount::MAX`] is all that is not refunded yet.
    pub amount: Amount,
    /// The pending transfer that this one posts or voids; otherwise zero.
    /// A refund stores its original here: use [`Transfer::refund`] and [`Transfer::original_id`].
    pub pending_id: TransferId,
    /// The three `user_data` fields are for the client's use. The ledger only compares them and filters by them.
    /// A transfer that sets a limit stores the limit here: use [`Transfer::setting_limit`] and [`Transfer::limit`].
    pub user_data_128: u128,
    /// A transfer that closes a period stores the time here: use [`Transfer::closing_period`].
    /// A backdated transfer stores its effective time here: use [`Transfer::with_effective_at`].
    pub user_data_64: u64,
    pub user_data_32: u32,
    /// The number of seconds until a pending transfer expires. With zero it never expires.
    pub timeout: u32,
    /// The ledger of both accounts.
    pub ledger: u32,
    /// The kind of transfer, numbered by the client. Not zero.
    pub code: u16,
    pub flags: TransferFlags,
    /// The time of creation, in nanoseconds since the Unix epoch. It is unique over all accounts and transfers.
    pub timestamp: u64,
    pub text: Text,
}

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

impl Transfer {
    pub const BYTES: usize = 128;

    /// Encodes all but the text.
    #[inline]
    pub fn encode(&self, out: &mut [u8; Transfer::BYTES]) {
        let mut out = Writer(out);
        out.u128(self.id.0);
        out.u128(self.debit_account_id.0);
        out.u128(self.credit_account_id.0);
        out.u128(self.amount.0);
        out.u128(self.pending_id.0);
        out.u128(self.user_data_128);
        out.u64(self.user_data_64);
        out.u32(self.user_data_32);
        out.u32(self.timeout);
        out.u32(self.ledger);
        out.u16(self.code);
        out.u16(self.flags.0);
        out.u64(self.timestamp);
    }

    /// Returns a transfer without text.
    #[inline]
    pub fn decode(bytes: &[u8; Transfer::BYTES]) -> Transfer {
        let mut bytes = Reader(bytes);
        Transfer {
            id: TransferId(bytes.u128()),
            debit_account_id: AccountId(bytes.u128()),
            credit_account_id: AccountId(bytes.u128()),
            amount: Amount(bytes.u128()),
            pending_id: TransferId(bytes.u128()),
            user_data_128: bytes.u128(),
            user_data_64: bytes.u64(),
            user_data_32: bytes.u32(),
            timeout: bytes.u32(),
            ledger: bytes.u32(),
            code: bytes.u16(),
            flags: TransferFlags(bytes.u16()),
            timestamp: bytes.u64(),
            text: Text::NONE,
        }
    }

    /// Returns the time from which this pending transfer can neither be posted nor voided, if it has a timeout.
    pub fn expires_at(&self) -> Option<u64> {
        if self.timeout == 0 {
            return None;
        }
        // All legs of a hold expire at one instant, which is counted from the first leg.
        let leg_index = self.text.leg().map_or(0, |leg| leg.index);
        let expires_at = self.expires_at_if_recorded_at(self.timestamp.saturating_sub(leg_index.into()));
        Some(expires_at.expect("a pending transfer whose expiry does not fit is refused"))
    }

    /// Returns the time at which this transfer counts in reports: its own or its step's effective time, or else its
    /// timestamp.
    pub fn effective_at(&self) -> u64 {
        match self.text.leg() {
            Some(leg) => leg.effective_at,
            None => self.backdated_to().unwrap_or(self.timestamp),
        }
    }

    /// Returns whether a refund can name this recorded transfer: a single-phase transfer or a post, and no refund or
    /// control transfer.
    pub fn is_refundable(&self) -> bool {
        !self.flags.intersects(TransferFlags::NOT_POSTING.with(TransferFlags::REFUND))
    }

    /// Returns whether this is a pending transfer with a timeout. Such a transfer takes memory in the index of expiries
    /// for as long as it is open.
    pub fn is_pending_with_timeout(&self) -> bool {
        self.timeout != 0 && self.flags.contains(TransferFlags::PENDING)
    }

    /// Returns `timestamp` plus the timeout, or `None` if that sum does not fit into 64 bits.
    pub(crate) fn expires_at_if_recorded_at(&self, timestamp: u64) -> Option<u64> {
        // 2^32 seconds are 4.3e18 nanoseconds: the product always fits in 64 bits, the sum need not.
        timestamp.checked_add(u64::from(self.timeout) * NANOSECONDS_PER_SECOND)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_prints_as_its_number() {
        assert_eq!(alloc::format!("{}", TransferId(15)), "15");
    }

    #[test]
    fn a_pending_transfer_expires_its_timeout_after_its_timestamp() {
        let transfer = Transfer { timestamp: 5, timeout: 2, ..Transfer::default() };
        assert_eq!(transfer.expires_at(), Some(2_000_000_005));
        assert_eq!(Transfer { timeout: 0, ..transfer }.expires_at(), None);
    }
}
