//! Validates the timestamps of imported accounts and transfers, which keep the timestamps that they had in another
//! system.
//!
//! A request can't mix imported and ordinary events (accounts or transfers). Its first event determines which kind the
//! request contains.
//!
//! Invariants
//! * An imported timestamp is within 1 .. 2^63 - 1, and earlier than the time of the request.
//! * An imported account's timestamp must be later than that of every existing account, and must not equal that of any
//!   transfer. Likewise, an imported transfer's timestamp must be later than that of every existing transfer, and must
//!   not equal that of any account. This keeps timestamps unique, and keeps both accounts and transfers in timestamp
//!   order.
//! * From cluster version 5, an imported transfer must also be later than the last expiry. Otherwise, it could spend
//!   money at a time when the money was still reserved.
//! * An event's id is checked for duplicates before its timestamp is compared with existing timestamps. A retried
//!   import therefore returns `exists`, even though its timestamp is no longer the latest.
//! * An ordinary event can repeat an imported one, as when an application retries a payment that has been migrated.
//!   Below cluster version 5, their flags count as different.

use super::event::{Event, EventTime};
use super::refuse_if;
use crate::{Books, CreateAccountStatus, CreateTransferStatus, Slot, TIMESTAMP_MAX, Transfer};

/// Returns the times of `event`, which happens at log time `log` in a request at `request_time`. Refuses an event whose
/// flag `imported` differs from the request's, or whose timestamp isn't allowed.
pub(super) fn event_time<E: Event>(
    event: &E,
    request_is_imported: bool,
    request_time: u64,
    log: u64,
) -> Result<EventTime, E::Status> {
    if !event.is_imported() {
        refuse_if!(request_is_imported, E::IMPORTED_EVENT_EXPECTED);
        refuse_if!(event.timestamp() != 0, E::TIMESTAMP_MUST_BE_ZERO);
        return Ok(EventTime { log, recorded: log });
    }
    let given = event.timestamp();
    refuse_if!(!request_is_imported, E::IMPORTED_EVENT_NOT_EXPECTED);
    refuse_if!(given == 0 || given > TIMESTAMP_MAX, E::IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE);
    // The request's time, not the event's: history is older than the request that imports it.
    refuse_if!(given >= request_time, E::IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE);
    Ok(EventTime { log, recorded: given })
}

pub(super) fn check_account_order(books: &Books, recorded: u64) -> Result<(), CreateAccountStatus> {
    let regresses = recorded <= books.last_account_timestamp() || books.has_transfer_with_timestamp(recorded);
    refuse_if!(regresses, CreateAccountStatus::ImportedEventTimestampMustNotRegress);
    Ok(())
}

pub(super) fn check_transfer_order(books: &Books, recorded: u64) -> Result<(), CreateTransferStatus> {
    let regresses = recorded <= books.last_transfer_timestamp() || books.has_account_with_timestamp(recorded);
    // An earlier expiry needs no check, because the transfer that followed it is later than the expiry.
    let precedes_expiry = books.has_revised_imports() && books.trailing_expiry_timestamp() >= Some(recorded);
    refuse_if!(regresses || precedes_expiry, CreateTransferStatus::ImportedEventTimestampMustNotRegress);
    Ok(())
}

/// Checks an imported transfer that resolves no pending one.
pub(super) fn check_transfer(
    books: &Books,
    event: &Transfer,
    debit: Slot,
    credit: Slot,
    recorded: u64,
) -> Result<(), CreateTransferStatus> {
    check_transfer_order(books, recorded)?;
    let debit = books.record_at(debit);
    let credit = books.record_at(credit);
    refuse_if!(recorded <= debit.timestamp, CreateTransferStatus::ImportedEventTimestampMustPostdateDebitAccount);
    refuse_if!(recorded <= credit.timestamp, CreateTransferStatus::ImportedEventTimestampMustPostdateCreditAccount);
    // An imported transfer can't have a timeout: it isn't defined on which clock it would expire.
    refuse_if!(event.timeout != 0, CreateTransferStatus::ImportedEventTimeoutMustBeZero);
    Ok(())
}
