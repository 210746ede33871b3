//! Creates a transfer of any kind: checks that its id is unused, and then passes the transfer to the rule for that
//! kind.
//!
//! Ordinary and pending transfers are handled in `move_or_reserve.rs`, posts and voids in `post_or_void.rs`, refunds in
//! `refund.rs`, and control transfers in `control.rs`.
//!
//! Invariants
//! * An id is used only once. An identical retry returns `exists`. If the id exists but the fields differ, the status
//!   names the first field that differs.
//! * Some refusals *burn* the transfer's id, so that it can't be used again. A later transfer with that id returns
//!   `id_already_failed`.

use super::event::{Event, EventTime, event_basics};
use super::move_or_reserve::{BALANCING, Resolved, move_or_reserve};
use super::{control, post_or_void, refund, refuse_if};
use crate::{
    Amount, Books, CreateResult, CreateTransferStatus as Status, IdState, Transfer, TransferFlags, TransferId,
};

/// A transfer with one of these has no other flag but `linked` and `imported`. A refund may also be `backdated`.
const EXCLUSIVE: TransferFlags = TransferFlags::CONTROL.with(TransferFlags::REFUND);
const BACKDATED_REFUND: TransferFlags = TransferFlags::REFUND.with(TransferFlags::BACKDATED);

impl Event for Transfer {
    event_basics!(Status, TransferFlags);

    type Resolved = Resolved;

    fn look_up(&self, books: &Books) -> Resolved {
        Resolved {
            id_hash: books.hash(self.id),
            debit: books.prefetch(self.debit_account_id),
            credit: books.prefetch(self.credit_account_id),
        }
    }

    fn create(&self, books: &mut Books, resolved: Resolved, time: EventTime) -> CreateResult<Status> {
        create(books, self, resolved, time)
    }

    fn burn(&self, books: &mut Books, status: Status) {
        if status.is_transient() {
            books.burn(self.id);
        }
    }
}

/// Decides on one transfer. If its id is taken, the transfer is only compared with the existing one. If its id is
/// unused, the rule that its flags select checks and records it.
fn create(books: &mut Books, event: &Transfer, resolved: Resolved, time: EventTime) -> CreateResult<Status> {
    let refused = |status| CreateResult { timestamp: time.log, status };
    if let Err(status) = check_record(event) {
        return refused(status);
    }

    match books.find_hashed_id(event.id, resolved.id_hash) {
        Some(IdState::Event(number)) => {
            let existing = books.transfer_at(number);
            let imported_differs = existing.is_imported() != event.is_imported();
            let status = match event.status_of_repetition(existing, || named_transfer(books, existing)) {
                Status::ExistsWithDifferentLedger => Status::ExistsWithDifferentLedger,
                _ if imported_differs && !books.has_revised_imports() => Status::ExistsWithDifferentFlags,
                status => status,
            };
            let timestamp = if status == Status::Exists { existing.timestamp } else { time.log };
            return CreateResult { timestamp, status };
        }
        Some(IdState::Burnt) => return refused(Status::IdAlreadyFailed),
        None => {}
    }

    match create_new(books, event, resolved, time) {
        Ok(()) => CreateResult { timestamp: time.recorded, status: Status::Created },
        Err(status) => refused(status),
    }
}

/// Passes a transfer whose id is unused to the rule for its kind, which checks and records it.
#[inline(always)]
pub(super) fn create_new(
    books: &mut Books,
    event: &Transfer,
    resolved: Resolved,
    time: EventTime,
) -> Result<(), Status> {
    if event.flags.intersects(EXCLUSIVE) {
        refund_or_control(books, event, resolved, time)
    } else if event.flags.intersects(TransferFlags::RESOLVING) {
        post_or_void::post_or_void(books, event, resolved.id_hash, time)
    } else {
        move_or_reserve(books, event, resolved, time)
    }
}

/// Returns the transfer that the recorded transfer `existing` posts, voids or refunds.
fn named_transfer<'a>(books: &'a Books, existing: &Transfer) -> &'a Transfer {
    match books.find_transfer_id(existing.named_id()) {
        Some(IdState::Event(number)) => books.transfer_at(number),
        _ => panic!("what was posted, voided or refunded exists, and is loaded"),
    }
}

fn refund_or_control(books: &mut Books, event: &Transfer, resolved: Resolved, time: EventTime) -> Result<(), Status> {
    match event.flags.without(TransferFlags::LINKED.with(TransferFlags::IMPORTED)) {
        TransferFlags::REFUND | BACKDATED_REFUND => refund::refund(books, event, resolved.id_hash, time),
        TransferFlags::FREEZING
        | TransferFlags::UNFREEZING
        | TransferFlags::SETTING_LIMIT
        | TransferFlags::CLOSING_PERIOD => control::control(books, event, resolved, time),
        _ => Err(Status::FlagsAreMutuallyExclusive),
    }
}

/// Makes the checks that precede the lookup of the id.
fn check_record(event: &Transfer) -> Result<(), Status> {
    refuse_if!(event.flags.0 & !TransferFlags::ALL.0 != 0, Status::ReservedFlag);
    refuse_if!(event.id == TransferId::ZERO, Status::IdMustNotBeZero);
    refuse_if!(event.id == TransferId::MAX, Status::IdMustNotBeIntMax);
    refuse_if!(event.id.is_reserved(), Status::IdIsReserved);
    refuse_if!(event.named_id().is_reserved() || event.text.leg().is_some(), Status::BelongsToTransaction);
    Ok(())
}

impl Transfer {
    /// Returns the status of this event if `existing` has its id: `exists`, or the first field that differs.
    ///
    /// `named` returns the transfer that `existing` posts, voids or refunds, from which this event inherits its zero
    /// fields before the comparison. It is not called for other kinds of transfers.
    pub fn status_of_repetition<'a>(&self, existing: &Transfer, named: impl FnOnce() -> &'a Transfer) -> Status {
        let inherits_ledger = self.ledger == 0 && self.flags.intersects(TransferFlags::INHERITING);
        let flags = if existing.is_imported() { self.flags.with(TransferFlags::IMPORTED) } else { self.flags };
        // The flags come right after the ledger: they change what the other fields mean. The flag `backdated` is
        // compared as part of the effective time, because a caller need not set it.
        if self.ledger != existing.ledger && !inherits_ledger {
            Status::ExistsWithDifferentLedger
        } else if flags.without(TransferFlags::BACKDATED) != existing.flags.without(TransferFlags::BACKDATED) {
            Status::ExistsWithDifferentFlags
        } else if self.shared_fields().pending_id != existing.shared_fields().pending_id {
            Status::ExistsWithDifferentPendingId
        } else if self.original_id() != existing.original_id() {
            Status::ExistsWithDifferentOriginalId
        } else if self.timeout != existing.timeout {
            Status::ExistsWithDifferentTimeout
        } else if self.flags.intersects(TransferFlags::RESOLVING) {
            compare_fields(&post_or_void::inherit(self, named()), existing)
        } else if self.flags.contains(TransferFlags::REFUND) {
            compare_fields(&refund::inherit(self, named(), existing.amount), existing)
        } else {
            compare_fields(self, existing)
        }
    }
}

/// Compares an event with the existing transfer of its id, by accounts, amount, the limit or time that it sets, user
/// data, code and text. Returns the status of the first field that differs, or `exists`.
fn compare_fields(event: &Transfer, existing: &Transfer) -> Status {
    if event.debit_account_id != existing.debit_account_id {
        Status::ExistsWithDifferentDebitAccountId
    } else if event.credit_account_id != existing.credit_account_id {
        Status::ExistsWithDifferentCreditAccountId
    } else if !could_have_moved(event, existing.amount) {
        Status::ExistsWithDifferentAmount
    } else if event.limit() != existing.limit() {
        Status::ExistsWithDifferentLimit
    } else if event.closed_until() != existing.closed_until() {
        Status::ExistsWithDifferentClosedUntil
    } else if event.backdated_to() != existing.backdated_to() {
        Status::ExistsWithDifferentEffectiveAt
    } else if event.user_data_128 != existing.user_data_128 {
        Status::ExistsWithDifferentUserData128
    } else if event.user_data_64 != existing.user_data_64 {
        Status::ExistsWithDifferentUserData64
    } else if event.user_data_32 != existing.user_data_32 {
        Status::ExistsWithDifferentUserData32
    } else if event.code != existing.code {
        Status::ExistsWithDifferentCode
    } else if event.text != existing.text {
        Status::ExistsWithDifferentText
    } else {
        Status::Exists
    }
}

/// Returns whether `event` can have moved this amount: a balancing transfer moves up to its amount, any other exactly
/// that.
fn could_have_moved(event: &Transfer, moved: Amount) -> bool {
    if event.flags.intersects(BALANCING) { event.amount >= moved } else { event.amount == moved }
}
