//! Creates an account.
//!
//! Invariants
//! * An account starts with zero balances.
//! * An id is used only once. An identical retry returns `exists`. If the id exists but the fields differ, the status
//!   names the first field that differs.
//! * An account in the range of named accounts is created only if its ledger and reference hash to its id.
//! * A retry's flags are compared with the account's current flags, not with its original flags. If the account has
//!   been closed in the meantime, the retry therefore returns `exists_with_different_flags`. Freezing an account
//!   doesn't affect retries, because the comparison ignores the `frozen` flag.

use super::event::{Event, EventTime, event_basics};
use super::{imported, refuse_if};
use crate::{Account, AccountFlags, AccountId, Amount, Books, CreateAccountStatus as Status, CreateResult};

impl Event for Account {
    event_basics!(Status, AccountFlags);

    type Resolved = ();

    /// Looks nothing up: an earlier event of this request may create the same account.
    fn look_up(&self, _books: &Books) {}

    fn create(&self, books: &mut Books, _resolved: (), time: EventTime) -> CreateResult<Status> {
        create(books, self, time)
    }

    /// Burns nothing: no account status is transient.
    fn burn(&self, _books: &mut Books, _status: Status) {}
}

/// Creates the account, unless the event is invalid or its id is taken.
fn create(books: &mut Books, event: &Account, time: EventTime) -> CreateResult<Status> {
    if let Err(status) = check_record(books, event) {
        return CreateResult { timestamp: time.log, status };
    }
    if let Some(existing) = books.account(event.id) {
        let imported_differs = existing.is_imported() != event.is_imported();
        let status = match event.status_of_repetition(&existing) {
            Status::ExistsWithDifferentLedger => Status::ExistsWithDifferentLedger,
            _ if imported_differs && !books.has_revised_imports() => Status::ExistsWithDifferentFlags,
            status => status,
        };
        let timestamp = if status == Status::Exists { existing.timestamp } else { time.log };
        return CreateResult { timestamp, status };
    }
    if let Err(status) = check_new(books, event, time) {
        return CreateResult { timestamp: time.log, status };
    }
    books.create_account(Account { timestamp: time.recorded, ..event.clone() });
    CreateResult { timestamp: time.recorded, status: Status::Created }
}

/// Makes the checks that precede the comparison with an existing account.
fn check_record(books: &Books, event: &Account) -> Result<(), Status> {
    refuse_if!(event.reserved != 0 || !event.limit.is_zero() || event.text.leg().is_some(), Status::ReservedField);
    let allowed_flags = AccountFlags::ALL.without(AccountFlags::FROZEN);
    refuse_if!(!allowed_flags.contains(event.flags), Status::ReservedFlag);
    refuse_if!(event.id == AccountId::ZERO, Status::IdMustNotBeZero);
    refuse_if!(event.id == AccountId::MAX, Status::IdMustNotBeIntMax);
    refuse_if!(is_id_reserved(books, event), Status::IdIsReserved);
    Ok(())
}

/// Returns whether the event may not use its id. The result never depends on the accounts of another ledger.
fn is_id_reserved(books: &Books, event: &Account) -> bool {
    if !books.has_names() {
        return event.id.is_reserved();
    }
    if !event.id.is_in_named_range() || event.is_named() {
        return false;
    }
    // An account that was created in the range before there were names can still be retried.
    let is_retry = books.account(event.id).is_some_and(|old| old.ledger == event.ledger && !old.is_named());
    !is_retry
}

impl Account {
    /// Returns the status of this event if `existing` has its id: `exists`, or the first field that differs.
    pub fn status_of_repetition(&self, existing: &Account) -> Status {
        let flags = if existing.is_imported() { self.flags.with(AccountFlags::IMPORTED) } else { self.flags };
        if self.ledger != existing.ledger {
            Status::ExistsWithDifferentLedger
        } else if flags != existing.flags.without(AccountFlags::FROZEN) {
            Status::ExistsWithDifferentFlags
        } else if self.user_data_128 != existing.user_data_128 {
            Status::ExistsWithDifferentUserData128
        } else if self.user_data_64 != existing.user_data_64 {
            Status::ExistsWithDifferentUserData64
        } else if self.user_data_32 != existing.user_data_32 {
            Status::ExistsWithDifferentUserData32
        } else if self.code != existing.code {
            Status::ExistsWithDifferentCode
        } else if self.text != existing.text {
            Status::ExistsWithDifferentText
        } else {
            Status::Exists
        }
    }
}

/// Checks the fields of an account whose id is unused.
fn check_new(books: &Books, event: &Account, time: EventTime) -> Result<(), Status> {
    refuse_if!(event.flags.contains(AccountFlags::LIMITED), Status::FlagsAreMutuallyExclusive);
    refuse_if!(event.debits_pending != Amount::ZERO, Status::DebitsPendingMustBeZero);
    refuse_if!(event.debits_posted != Amount::ZERO, Status::DebitsPostedMustBeZero);
    refuse_if!(event.credits_pending != Amount::ZERO, Status::CreditsPendingMustBeZero);
    refuse_if!(event.credits_posted != Amount::ZERO, Status::CreditsPostedMustBeZero);
    refuse_if!(event.ledger == 0, Status::LedgerMustNotBeZero);
    refuse_if!(event.code == 0, Status::CodeMustNotBeZero);
    if event.flags.contains(AccountFlags::IMPORTED) {
        imported::check_account_order(books, time.recorded)?;
        // The account would be a new row in the reports of the closed period.
        refuse_if!(books.is_closed_at(event.ledger, time.recorded), Status::PeriodClosed);
    }
    Ok(())
}
