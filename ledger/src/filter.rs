//! Query filters: their fields, their validation, and which records they match.
//!
//! A filter field that is zero or empty matches every record.
//!
//! Invariants
//! * An invalid filter produces an error that names the invalid field, rather than an empty result.
//!
//! Not here: how the matching records are found, ordered and limited (`raft-store`).

use alloc::string::String;
use core::{fmt, str::FromStr};

use crate::flags::flags;
use crate::text::check_reference;
use crate::{
    Account, AccountFlags, AccountId, AccountRecord, Balances, Invalid, JournalEvent, Slot, TIMESTAMP_MAX, Transfer,
    TransferFlags, TransferId,
};

/// The most events of one request, and the most results of one answer: what fits in 1 MiB of 128-byte records beside a
/// header.
pub const EVENTS_MAX: usize = 8_189;

flags! {
    /// The flags of an account filter. It selects debits, credits or both.
    AccountFilterFlags(u32) {
        /// Selects transfers that debit the account.
        DEBITS = 0 "debits",
        /// Selects transfers that credit the account.
        CREDITS = 1 "credits",
        /// Returns the newest results first.
        REVERSED = 2 "reversed",
        /// Selects only control transfers. Those among the debits are the account's own freezes and limits.
        CONTROL = 3 "control",
        /// Selects only open holds: pending transfers that still reserve an amount above 0. It requires `REVERSED`,
        /// because the search goes back in time until the holds add up to the account's pending sums.
        OPEN = 4 "open",
        /// Selects only transfers that changed the account's posted balance. It leaves out holds, voids and all
        /// transfers of 0, which include control transfers. It excludes `CONTROL` and `OPEN`.
        POSTED_ONLY = 5 "posted_only",
    }
}

flags! {
    /// The flags of a query filter.
    QueryFilterFlags(u32) {
        /// Returns the newest results first.
        REVERSED = 0 "reversed",
    }
}

/// Selects transfers of one account, or its historical balances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccountFilter {
    pub account_id: AccountId,
    pub user_data_128: u128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    pub code: u16,
    /// The earliest timestamp that matches.
    pub timestamp_min: u64,
    /// The latest timestamp that matches. Zero sets no bound.
    pub timestamp_max: u64,
    /// The most results of a page, from 1 to `EVENTS_MAX`.
    pub limit: u32,
    pub flags: AccountFilterFlags,
}

impl AccountFilter {
    pub fn validate(&self) -> Result<(), Invalid> {
        if self.account_id == AccountId::ZERO {
            return invalid("account_id", "must not be zero");
        }
        if self.account_id == AccountId::MAX {
            return invalid("account_id", "must not be 2^128 - 1");
        }
        validate_range(self.timestamp_min, self.timestamp_max)?;
        validate_limit(self.limit)?;
        if self.flags.0 & !AccountFilterFlags::ALL.0 != 0 {
            return invalid("flags", "has an undefined flag");
        }
        if !self.flags.intersects(AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS)) {
            return invalid("flags", "must include debits, credits or both");
        }
        if self.flags.contains(AccountFilterFlags::OPEN) && !self.is_reversed() {
            return invalid("flags", "must include reversed if open is set: open holds are listed newest first");
        }
        if self.flags.contains(AccountFilterFlags::OPEN.with(AccountFilterFlags::CONTROL)) {
            return invalid("flags", "must not include both open and control: a control transfer is never a hold");
        }
        if self.flags.contains(AccountFilterFlags::POSTED_ONLY)
            && self.flags.intersects(AccountFilterFlags::OPEN.with(AccountFilterFlags::CONTROL))
        {
            return invalid(
                "flags",
                "must not combine posted_only with open or control: holds and control transfers don't post money",
            );
        }
        Ok(())
    }

    pub fn is_reversed(&self) -> bool {
        self.flags.contains(AccountFilterFlags::REVERSED)
    }

    /// Returns a filter for the newest `limit` transfers of an account, newest first.
    pub fn newest(account_id: AccountId, limit: u32) -> AccountFilter {
        let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS).with(AccountFilterFlags::REVERSED);
        AccountFilter { account_id, limit, flags, ..AccountFilter::default() }
    }

    /// Returns whether a transfer's fields match. It ignores the flag `OPEN`, which only the store can judge.
    pub fn matches(&self, transfer: &Transfer) -> bool {
        let debits = self.flags.contains(AccountFilterFlags::DEBITS) && transfer.debit_account_id == self.account_id;
        let credits = self.flags.contains(AccountFilterFlags::CREDITS) && transfer.credit_account_id == self.account_id;
        (debits || credits)
            && (!self.flags.contains(AccountFilterFlags::CONTROL) || transfer.flags.intersects(TransferFlags::CONTROL))
            && (!self.flags.contains(AccountFilterFlags::POSTED_ONLY) || changes_posted_balances(transfer))
            && within(transfer.timestamp, self.timestamp_min, self.timestamp_max)
            && unset_or_equal(self.user_data_128, transfer.shared_fields().user_data_128)
            && unset_or_equal(self.user_data_64, transfer.shared_fields().user_data_64)
            && unset_or_equal(self.user_data_32, transfer.user_data_32)
            && unset_or_equal(self.code, transfer.code)
    }
}

/// Returns whether a recorded transfer added its amount to the posted sums of its accounts, and that amount isn't 0.
fn changes_posted_balances(transfer: &Transfer) -> bool {
    let is_hold_or_void = transfer.flags.intersects(TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER));
    !is_hold_or_void && !transfer.amount.is_zero()
}

/// Selects accounts or transfers by their attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryFilter {
    /// The reference that a record must have, byte for byte. A query with a reference uses an index, and any other
    /// query scans.
    pub reference: String,
    pub user_data_128: u128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    pub ledger: u32,
    pub code: u16,
    /// The earliest timestamp that matches.
    pub timestamp_min: u64,
    /// The latest timestamp that matches. Zero sets no bound.
    pub timestamp_max: u64,
    /// The most results of a page, from 1 to `EVENTS_MAX`.
    pub limit: u32,
    pub flags: QueryFilterFlags,
}

impl QueryFilter {
    pub fn validate(&self) -> Result<(), Invalid> {
        check_reference(&self.reference)?;
        validate_range(self.timestamp_min, self.timestamp_max)?;
        validate_limit(self.limit)?;
        if self.flags.0 & !QueryFilterFlags::ALL.0 != 0 {
            return invalid("flags", "has an undefined flag");
        }
        Ok(())
    }

    pub fn is_reversed(&self) -> bool {
        self.flags.contains(QueryFilterFlags::REVERSED)
    }

    pub fn matches(&self, transfer: &Transfer) -> bool {
        within(transfer.timestamp, self.timestamp_min, self.timestamp_max)
            && unset_or_equal(self.user_data_128, transfer.shared_fields().user_data_128)
            && unset_or_equal(self.user_data_64, transfer.shared_fields().user_data_64)
            && unset_or_equal(self.user_data_32, transfer.user_data_32)
            && unset_or_equal(self.ledger, transfer.ledger)
            && unset_or_equal(self.code, transfer.code)
            && (self.reference.is_empty() || self.reference == transfer.text.reference())
    }

    pub fn matches_account(&self, account: &Account) -> bool {
        self.matches_record(&account.record())
            && (self.reference.is_empty() || self.reference == account.text.reference())
    }

    /// Returns whether an account matches in all fields but the reference, which its record doesn't hold.
    pub fn matches_record(&self, account: &AccountRecord) -> bool {
        within(account.timestamp, self.timestamp_min, self.timestamp_max)
            && unset_or_equal(self.user_data_128, account.user_data_128)
            && unset_or_equal(self.user_data_64, account.user_data_64)
            && unset_or_equal(self.user_data_32, account.user_data_32)
            && unset_or_equal(self.ledger, account.ledger)
            && unset_or_equal(self.code, account.code)
    }
}

/// A position in the change events: behind the event with this number and timestamp. Written `NUMBER-TIMESTAMP`.
///
/// After a restore that lost events their numbers are used again, but with other timestamps, so a node can tell that a
/// cursor isn't of its history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cursor {
    /// The events of all ledgers are numbered together, from 0.
    pub number: u64,
    pub timestamp: u64,
}

impl Cursor {
    /// The cursor before the first event: `0-0`.
    pub const START: Cursor = Cursor { number: 0, timestamp: 0 };

    /// Returns the number of the next event, and so the count of events up to here.
    pub fn next_number(self) -> u64 {
        if self == Cursor::START { 0 } else { self.number.saturating_add(1) }
    }

    fn is_valid(self) -> bool {
        self == Cursor::START || (1..=TIMESTAMP_MAX).contains(&self.timestamp)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.number, self.timestamp)
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Cursor, Self::Err> {
        // The parser of integers would accept a leading plus sign.
        if text.contains('+') {
            return Err(NO_CURSOR);
        }
        let (number, timestamp) = text.split_once('-').ok_or(NO_CURSOR)?;
        let number = number.parse().map_err(|_| NO_CURSOR)?;
        let timestamp = timestamp.parse().map_err(|_| NO_CURSOR)?;

        let cursor = Cursor { number, timestamp };
        if cursor.is_valid() { Ok(cursor) } else { Err(NO_CURSOR) }
    }
}

const NO_CURSOR: &str =
    "is not a cursor: use the NUMBER-TIMESTAMP value from a response or an event, or 0-0 to start at the beginning";

/// Where a read of change events begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventsStart {
    /// The read begins behind this cursor, which must be of the cluster's history.
    After(Cursor),
    /// The read begins at the event with this number. All before it must exist.
    Number(u64),
    /// The read begins at the event that recorded this transfer, which must exist.
    Transfer(TransferId),
}

impl Default for EventsStart {
    fn default() -> EventsStart {
        EventsStart::After(Cursor::START)
    }
}

/// Selects change events, oldest first.
///
/// The time range applies to the time of the event, not of its transfer. It takes or leaves a linked chain as a whole,
/// by the chain's first event. So continue a read at its cursor, and not at a timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeEventsFilter {
    pub start: EventsStart,
    /// The earliest timestamp that matches.
    pub timestamp_min: u64,
    /// The latest timestamp that matches. Zero sets no bound.
    pub timestamp_max: u64,
    pub ledger: u32,
    /// The most results of a page, from 1 to `EVENTS_MAX`. A page has more events only to complete its first chain.
    pub limit: u32,
}

impl ChangeEventsFilter {
    /// Returns a filter for all events behind a cursor, in pages of the largest size.
    pub fn after(cursor: Cursor) -> ChangeEventsFilter {
        ChangeEventsFilter { start: EventsStart::After(cursor), limit: EVENTS_MAX as u32, ..Default::default() }
    }

    pub fn validate(&self) -> Result<(), Invalid> {
        if matches!(self.start, EventsStart::After(cursor) if !cursor.is_valid()) {
            return invalid("cursor", NO_CURSOR);
        }
        validate_range(self.timestamp_min, self.timestamp_max)?;
        validate_limit(self.limit)
    }
}

/// The balances of one account right after one of its transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountBalance {
    pub balances: Balances,
    /// The timestamp of the transfer.
    pub timestamp: u64,
}

impl AccountBalance {
    /// Returns the balance that `event` adds to the history of the account at `slot`, if any: only accounts with the
    /// flag `history` have one, and an expiry adds nothing to it.
    pub fn after(event: &JournalEvent, slot: Slot) -> Option<AccountBalance> {
        let side = [&event.debit, &event.credit].into_iter().find(|side| side.slot == slot)?;
        if !side.flags.contains(AccountFlags::HISTORY) || !event.kind.records_transfer() {
            return None;
        }
        Some(AccountBalance { balances: side.balances, timestamp: event.transfer.timestamp })
    }
}

fn invalid(field: &'static str, reason: &'static str) -> Result<(), Invalid> {
    Err(Invalid { field, reason })
}

fn validate_range(timestamp_min: u64, timestamp_max: u64) -> Result<(), Invalid> {
    if timestamp_min > TIMESTAMP_MAX {
        return invalid("timestamp_min", "must be below 2^63");
    }
    if timestamp_max > TIMESTAMP_MAX {
        return invalid("timestamp_max", "must be below 2^63");
    }
    if timestamp_max != 0 && timestamp_min > timestamp_max {
        return invalid("timestamp_max", "must not be before timestamp_min");
    }
    Ok(())
}

fn validate_limit(limit: u32) -> Result<(), Invalid> {
    if limit == 0 {
        return invalid("limit", "must not be zero");
    }
    if limit as usize > EVENTS_MAX {
        return invalid("limit", "must not exceed 8,189");
    }
    Ok(())
}

fn within(timestamp: u64, min: u64, max: u64) -> bool {
    timestamp >= min && (max == 0 || timestamp <= max)
}

fn unset_or_equal<T: Default + PartialEq>(wanted: T, actual: T) -> bool {
    wanted == T::default() || wanted == actual
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: AccountFilterFlags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS);

    fn of_account() -> AccountFilter {
        AccountFilter { account_id: AccountId(1), limit: 1, flags: BOTH, ..AccountFilter::default() }
    }

    fn field(validated: Result<(), Invalid>) -> &'static str {
        validated.expect_err("it is invalid").field
    }

    #[test]
    fn a_filter_that_makes_no_sense_is_refused_by_the_name_of_its_field() {
        let filter = of_account();
        assert_eq!(filter.validate(), Ok(()));
        assert_eq!(field(AccountFilter { account_id: AccountId::ZERO, ..filter }.validate()), "account_id");
        assert_eq!(field(AccountFilter { account_id: AccountId::MAX, ..filter }.validate()), "account_id");
        assert_eq!(field(AccountFilter { timestamp_min: TIMESTAMP_MAX + 1, ..filter }.validate()), "timestamp_min");
        assert_eq!(field(AccountFilter { limit: 0, ..filter }.validate()), "limit");
        assert_eq!(field(AccountFilter { flags: BOTH.with(AccountFilterFlags(64)), ..filter }.validate()), "flags");
        assert_eq!(field(AccountFilter { flags: AccountFilterFlags::REVERSED, ..filter }.validate()), "flags");
        assert_eq!(AccountFilter { flags: AccountFilterFlags::CREDITS, ..filter }.validate(), Ok(()));

        let open = BOTH.with(AccountFilterFlags::OPEN);
        assert_eq!(field(AccountFilter { flags: open, ..filter }.validate()), "flags");
        assert_eq!(field(AccountFilter { flags: AccountFilterFlags::ALL, ..filter }.validate()), "flags");
        assert_eq!(AccountFilter { flags: open.with(AccountFilterFlags::REVERSED), ..filter }.validate(), Ok(()));

        let posted = BOTH.with(AccountFilterFlags::POSTED_ONLY).with(AccountFilterFlags::REVERSED);
        assert_eq!(AccountFilter { flags: posted, ..filter }.validate(), Ok(()));
        for excluded in [AccountFilterFlags::OPEN, AccountFilterFlags::CONTROL] {
            assert_eq!(field(AccountFilter { flags: posted.with(excluded), ..filter }.validate()), "flags");
        }

        let filter = QueryFilter { limit: 1, ..QueryFilter::default() };
        assert_eq!(filter.validate(), Ok(()));
        assert_eq!(
            field(QueryFilter { timestamp_max: TIMESTAMP_MAX + 1, ..filter.clone() }.validate()),
            "timestamp_max"
        );
        assert_eq!(field(QueryFilter { limit: 0, ..filter.clone() }.validate()), "limit");
        assert_eq!(field(QueryFilter { reference: "r".repeat(65), ..filter.clone() }.validate()), "reference");
        assert_eq!(field(QueryFilter { flags: QueryFilterFlags(2), ..filter }.validate()), "flags");

        let filter = ChangeEventsFilter { limit: 1, ..ChangeEventsFilter::default() };
        assert_eq!(filter.validate(), Ok(()));
        assert_eq!(
            field(ChangeEventsFilter { timestamp_min: 2, timestamp_max: 1, ..filter }.validate()),
            "timestamp_max"
        );
        assert_eq!(field(ChangeEventsFilter { limit: 0, ..filter }.validate()), "limit");
    }

    #[test]
    fn the_bounds_themselves_are_within() {
        let bounds = |timestamp_min, timestamp_max, limit| ChangeEventsFilter {
            timestamp_min,
            timestamp_max,
            limit,
            ..Default::default()
        };
        assert_eq!(bounds(TIMESTAMP_MAX, TIMESTAMP_MAX, EVENTS_MAX as u32).validate(), Ok(()));
        assert_eq!(field(bounds(0, 0, EVENTS_MAX as u32 + 1).validate()), "limit");
        // Zero means no bound, so it does not come before the other one.
        assert_eq!(bounds(7, 0, 1).validate(), Ok(()));
        let matches = |min, max| [4, 5, 6, 7, 8].map(|timestamp| within(timestamp, min, max));
        assert_eq!(matches(5, 7), [false, true, true, true, false]);
        assert_eq!(matches(0, 5), [true, true, false, false, false]);
        assert_eq!(matches(7, 0), [false, false, false, true, true]);
    }

    #[test]
    fn a_cursor_is_the_start_or_has_a_timestamp() {
        for (number, timestamp, next_number) in [(0, 0, 0), (0, 5, 1), (u64::MAX, TIMESTAMP_MAX, u64::MAX)] {
            let cursor = Cursor { number, timestamp };
            assert_eq!(alloc::format!("{cursor}").parse(), Ok(cursor));
            assert_eq!((ChangeEventsFilter::after(cursor).validate(), cursor.next_number()), (Ok(()), next_number));
        }
        for text in ["", "7", "7-", "-7", "7-0", "+7-5", "7-+5", "7-5-3", " 7-5", "7-9223372036854775808"] {
            assert!(text.parse::<Cursor>().is_err(), "{text}");
        }
        for timestamp in [0, TIMESTAMP_MAX + 1] {
            assert_eq!(field(ChangeEventsFilter::after(Cursor { number: 7, timestamp }).validate()), "cursor");
        }
    }

    #[test]
    fn reversed_is_one_bit() {
        let reversed = AccountFilterFlags::REVERSED.with(BOTH);
        assert_eq!(reversed.with(BOTH), reversed);
        assert!(AccountFilter { flags: reversed, ..of_account() }.is_reversed());
        assert!(!of_account().is_reversed());
        assert!(QueryFilter { flags: QueryFilterFlags::REVERSED, ..QueryFilter::default() }.is_reversed());
        assert!(!QueryFilter::default().is_reversed());
    }

    #[test]
    fn each_field_that_is_set_must_be_equal() {
        let transfer = Transfer {
            debit_account_id: AccountId(1),
            credit_account_id: AccountId(2),
            user_data_128: 3,
            user_data_64: 4,
            user_data_32: 5,
            ledger: 6,
            code: 7,
            timestamp: 8,
            ..Transfer::default()
        };
        let filter = AccountFilter { user_data_128: 3, user_data_64: 4, user_data_32: 5, code: 7, ..of_account() };
        assert!(filter.matches(&transfer));
        assert!(AccountFilter { account_id: AccountId(2), ..filter }.matches(&transfer));
        assert!(!AccountFilter { account_id: AccountId(3), ..filter }.matches(&transfer));
        assert!(AccountFilter { flags: AccountFilterFlags::DEBITS, ..filter }.matches(&transfer));
        assert!(!AccountFilter { flags: AccountFilterFlags::CREDITS, ..filter }.matches(&transfer));
        for other in [
            Transfer { user_data_128: 9, ..transfer.clone() },
            Transfer { user_data_64: 9, ..transfer.clone() },
            Transfer { user_data_32: 9, ..transfer.clone() },
            Transfer { code: 9, ..transfer.clone() },
        ] {
            assert!(!filter.matches(&other));
            assert!(of_account().matches(&other));
        }
        assert!(!AccountFilter { timestamp_min: 9, ..filter }.matches(&transfer));
    }

    #[test]
    fn posted_only_matches_the_transfers_that_change_the_posted_balance() {
        let filter = AccountFilter { flags: BOTH.with(AccountFilterFlags::POSTED_ONLY), ..of_account() };
        for (flags, amount, matches) in [
            (TransferFlags::NONE, 5, true),
            (TransferFlags::POST_PENDING_TRANSFER, 5, true),
            (TransferFlags::REFUND, 5, true),
            (TransferFlags::PENDING, 5, false),
            (TransferFlags::VOID_PENDING_TRANSFER, 5, false),
            (TransferFlags::POST_PENDING_TRANSFER, 0, false),
            (TransferFlags::FREEZING, 0, false),
        ] {
            let amount = crate::Amount(amount);
            let transfer = Transfer { debit_account_id: AccountId(1), amount, flags, ..Transfer::default() };
            assert_eq!(filter.matches(&transfer), matches, "{transfer:?}");
            assert!(of_account().matches(&transfer));
        }
    }

    #[test]
    fn a_limit_is_not_taken_for_user_data() {
        let limit = Transfer::setting_limit(TransferId(1), AccountId(1), AccountId(2), crate::Amount(3));
        assert!(of_account().matches(&limit));
        assert!(!AccountFilter { user_data_128: 3, ..of_account() }.matches(&limit));
        assert!(!QueryFilter { user_data_128: 3, ..QueryFilter::default() }.matches(&limit));
    }

    #[test]
    fn a_reference_matches_only_as_a_whole() {
        let text = crate::Text::new("A-17", "apples").unwrap();
        let account = Account { text: text.clone(), ..Account::default() };
        let transfer = Transfer { text, ..Transfer::default() };
        for (reference, matches) in [("A-17", true), ("", true), ("A-1", false), ("a-17", false), ("apples", false)] {
            let query = QueryFilter { reference: reference.into(), ..QueryFilter::default() };
            assert_eq!((query.matches(&transfer), query.matches_account(&account)), (matches, matches), "{reference}");
        }
    }

    #[test]
    fn a_query_asks_transfers_and_accounts_alike() {
        let query = QueryFilter {
            user_data_128: 3,
            user_data_64: 4,
            user_data_32: 5,
            ledger: 6,
            code: 7,
            ..QueryFilter::default()
        };
        let transfer = Transfer {
            user_data_128: 3,
            user_data_64: 4,
            user_data_32: 5,
            ledger: 6,
            code: 7,
            timestamp: 8,
            ..Transfer::default()
        };
        let as_account = |transfer: &Transfer| Account {
            user_data_128: transfer.user_data_128,
            user_data_64: transfer.user_data_64,
            user_data_32: transfer.user_data_32,
            ledger: transfer.ledger,
            code: transfer.code,
            timestamp: transfer.timestamp,
            ..Account::default()
        };
        assert!(query.matches(&transfer) && query.matches_account(&as_account(&transfer)));
        for other in [
            Transfer { user_data_128: 9, ..transfer.clone() },
            Transfer { user_data_64: 9, ..transfer.clone() },
            Transfer { user_data_32: 9, ..transfer.clone() },
            Transfer { ledger: 9, ..transfer.clone() },
            Transfer { code: 9, ..transfer.clone() },
        ] {
            assert!(!query.matches(&other) && !query.matches_account(&as_account(&other)));
            assert!(QueryFilter::default().matches(&other));
            assert!(QueryFilter::default().matches_account(&as_account(&other)));
        }
        let late = QueryFilter { timestamp_min: 9, ..query };
        assert!(!late.matches(&transfer) && !late.matches_account(&as_account(&transfer)));
    }
}
