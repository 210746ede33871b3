//! Creates a transfer: moves money between two accounts, or reserves it (pending).
//!
//! Every transfer starts here, with the checks of its record and its id. Posts and voids then continue in `post_or_void.rs`,
//! refunds in `refund.rs`, control transfers in `control.rs`.
//!
//! Invariants
//! * An id is used once. Repeating the same event answers `exists`; another transfer under the same id answers the first field that
//!   differs; a burnt id answers `id_already_failed`.
//! * A sum that doesn't fit into a balance is refused before the limits are checked.
//! * A limit compares with the amounts posted on the other side; money that is only pending there can't be spent.
//! * An overdraft limit is read only where the transfer would be refused without it. A balancing transfer never draws on it.

use super::event::{Event, EventTime, event_basics};
use super::{control, imported, post_or_void, refund, refuse_if};
use crate::books::Decision;
use crate::{
    AccountFlags, AccountId, AccountRecord, Amount, Books, CreateResult, CreateTransferStatus as Status, EventKind,
    IdHash, IdState, Slot, TIMESTAMP_MAX, Transfer, TransferFlags, TransferId,
};

/// A transfer with one of these has no other flag but `linked` and `imported`.
const EXCLUSIVE: TransferFlags = TransferFlags::CONTROL.with(TransferFlags::REFUND);
const BALANCING: TransferFlags = TransferFlags::BALANCING_DEBIT.with(TransferFlags::BALANCING_CREDIT);
const CLOSING: TransferFlags = TransferFlags::CLOSING_DEBIT.with(TransferFlags::CLOSING_CREDIT);

/// What a transfer names: the hash of its id, and its accounts if they exist.
#[derive(Clone, Copy)]
pub(super) struct Named {
    pub(super) id_hash: IdHash,
    debit: Option<Slot>,
    credit: Option<Slot>,
}

impl Event for Transfer {
    event_basics!(Status, TransferFlags);

    type Found = Named;

    fn look_up(&self, books: &Books) -> Named {
        Named {
            id_hash: books.hash(self.id),
            debit: books.prefetch(self.debit_account_id),
            credit: books.prefetch(self.credit_account_id),
        }
    }

    fn create(&self, books: &mut Books, found: Named, time: EventTime) -> CreateResult<Status> {
        create(books, self, found, time)
    }

    fn burn(&self, books: &mut Books, status: Status) {
        if status.is_transient() {
            books.burn(self.id);
        }
    }
}

fn create(books: &mut Books, event: &Transfer, named: Named, time: EventTime) -> CreateResult<Status> {
    let refused = |status| CreateResult { timestamp: time.log, status };
    if let Err(status) = check_record(event) {
        return refused(status);
    }
    match books.find_hashed_id(event.id, named.id_hash) {
        Some(IdState::Event(number)) => {
            let existing = books.transfer_at(number);
            let status = event.status_of_repetition(existing, || match books.find_transfer_id(existing.named_id()) {
                Some(IdState::Event(pending)) => books.transfer_at(pending),
                _ => panic!("what was posted, voided or refunded exists, and is loaded"),
            });
            let timestamp = if status == Status::Exists { existing.timestamp } else { time.log };
            return CreateResult { timestamp, status };
        }
        Some(IdState::Burnt) => return refused(Status::IdAlreadyFailed),
        None => {}
    }
    let created = if event.flags.intersects(EXCLUSIVE) {
        refund_or_control(books, event, named, time)
    } else if event.flags.intersects(TransferFlags::RESOLVING) {
        post_or_void::post_or_void(books, event, named.id_hash, time)
    } else {
        transfer(books, event, named, time)
    };
    match created {
        Ok(()) => CreateResult { timestamp: time.recorded, status: Status::Created },
        Err(status) => refused(status),
    }
}

fn refund_or_control(books: &mut Books, event: &Transfer, named: Named, time: EventTime) -> Result<(), Status> {
    match event.flags.without(TransferFlags::LINKED.with(TransferFlags::IMPORTED)) {
        TransferFlags::REFUND => refund::refund(books, event, named.id_hash, time),
        TransferFlags::FREEZING | TransferFlags::UNFREEZING | TransferFlags::SETTING_LIMIT => {
            control::control(books, event, named, time)
        }
        _ => Err(Status::FlagsAreMutuallyExclusive),
    }
}

fn check_record(event: &Transfer) -> Result<(), Status> {
    refuse_if!(event.flags.0 & !TransferFlags::ALL.0 != 0, Status::ReservedFlag);
    refuse_if!(event.id == TransferId::ZERO, Status::IdMustNotBeZero);
    refuse_if!(event.id == TransferId::MAX, Status::IdMustNotBeIntMax);
    Ok(())
}

impl Transfer {
    /// Returns the status of this event if `existing` has its id: `exists`, or the first field that differs. `pending`
    /// returns the transfer that `existing` posts, voids or refunds, and is called only then.
    pub fn status_of_repetition<'a>(&self, existing: &Transfer, pending: impl FnOnce() -> &'a Transfer) -> Status {
        let inherits_ledger = self.ledger == 0 && self.flags.intersects(TransferFlags::INHERITING);
        // The flags come right after the ledger: they change what the other fields mean.
        if self.ledger != existing.ledger && !inherits_ledger {
            Status::ExistsWithDifferentLedger
        } else if self.flags != existing.flags {
            Status::ExistsWithDifferentFlags
        } else if self.shared_fields().pending_id != existing.shared_fields().pending_id {
            Status::ExistsWithDifferentPendingId
        } else if self.original_id() != existing.original_id() {
            Status::ExistsWithDifferentOriginalId
        } else if self.timeout != existing.timeout {
            Status::ExistsWithDifferentTimeout
        } else if self.flags.intersects(TransferFlags::RESOLVING) {
            compare_fields(&post_or_void::inherit(self, pending()), existing)
        } else if self.flags.contains(TransferFlags::REFUND) {
            compare_fields(&refund::inherit(self, pending(), existing.amount), existing)
        } else {
            compare_fields(self, existing)
        }
    }
}

fn compare_fields(event: &Transfer, existing: &Transfer) -> Status {
    if event.debit_account_id != existing.debit_account_id {
        Status::ExistsWithDifferentDebitAccountId
    } else if event.credit_account_id != existing.credit_account_id {
        Status::ExistsWithDifferentCreditAccountId
    } else if !could_have_moved(event, existing.amount) {
        Status::ExistsWithDifferentAmount
    } else if event.limit() != existing.limit() {
        Status::ExistsWithDifferentLimit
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

/// Whether `event` can have moved this amount: a balancing transfer moves up to its amount, any other exactly that.
fn could_have_moved(event: &Transfer, moved: Amount) -> bool {
    if event.flags.intersects(BALANCING) { event.amount >= moved } else { event.amount == moved }
}

/// Creates an ordinary or a pending transfer.
fn transfer(books: &mut Books, event: &Transfer, named: Named, time: EventTime) -> Result<(), Status> {
    check_fields(event)?;
    let (debit, credit) = find_accounts(books, event, named)?;
    book(books, event, named.id_hash, debit, credit, time)
}

#[inline]
pub(super) fn find_accounts(books: &Books, event: &Transfer, named: Named) -> Result<(Slot, Slot), Status> {
    let debit_slot = named.debit.ok_or(Status::DebitAccountNotFound)?;
    let credit_slot = named.credit.ok_or(Status::CreditAccountNotFound)?;
    let (debit, credit) = (books.record_at(debit_slot), books.record_at(credit_slot));
    let are_both_elsewhere = debit.ledger != event.ledger && credit.ledger != event.ledger;
    refuse_if!(are_both_elsewhere, Status::TransferMustHaveTheSameLedgerAsAccounts);
    refuse_if!(debit.ledger != credit.ledger, Status::AccountsMustHaveTheSameLedger);
    Ok((debit_slot, credit_slot))
}

/// Moves or reserves the amount of a transfer whose fields are valid, if the state of its accounts allows it.
#[inline]
pub(super) fn book(
    books: &mut Books,
    event: &Transfer,
    id_hash: IdHash,
    debit_slot: Slot,
    credit_slot: Slot,
    time: EventTime,
) -> Result<(), Status> {
    if event.flags.contains(TransferFlags::IMPORTED) {
        imported::check_transfer(books, event, debit_slot, credit_slot, time.recorded)?;
    }
    let (debit, credit) = (books.record_at(debit_slot), books.record_at(credit_slot));
    refuse_if!(debit.flags.contains(AccountFlags::CLOSED), Status::DebitAccountAlreadyClosed);
    refuse_if!(credit.flags.contains(AccountFlags::CLOSED), Status::CreditAccountAlreadyClosed);
    refuse_if!(debit.flags.contains(AccountFlags::FROZEN), Status::DebitAccountFrozen);
    let transfer = Transfer { amount: clip(event, debit, credit), timestamp: time.recorded, ..event.clone() };
    let after = add(&transfer, debit, credit)?;
    refuse_if!(expires_too_late(&transfer), Status::OverflowsTimeout);
    check_limits(books, &after, debit_slot, credit_slot)?;
    record(books, &transfer, id_hash, after, time, debit_slot, credit_slot);
    Ok(())
}

#[inline]
pub(super) fn check_fields(event: &Transfer) -> Result<(), Status> {
    refuse_if!(event.debit_account_id == AccountId::ZERO, Status::DebitAccountIdMustNotBeZero);
    refuse_if!(event.debit_account_id == AccountId::MAX, Status::DebitAccountIdMustNotBeIntMax);
    refuse_if!(event.credit_account_id == AccountId::ZERO, Status::CreditAccountIdMustNotBeZero);
    refuse_if!(event.credit_account_id == AccountId::MAX, Status::CreditAccountIdMustNotBeIntMax);
    refuse_if!(event.credit_account_id == event.debit_account_id, Status::AccountsMustBeDifferent);
    refuse_if!(event.pending_id != TransferId::ZERO, Status::PendingIdMustBeZero);
    if !event.flags.contains(TransferFlags::PENDING) {
        refuse_if!(event.timeout != 0, Status::TimeoutReservedForPendingTransfer);
        refuse_if!(event.flags.intersects(CLOSING), Status::ClosingTransferMustBePending);
    }
    refuse_if!(event.ledger == 0, Status::LedgerMustNotBeZero);
    refuse_if!(event.code == 0, Status::CodeMustNotBeZero);
    Ok(())
}

/// Returns the amount that moves. For a balancing transfer that is at most what its account can give, with or without a limit
/// flag.
fn clip(event: &Transfer, debit: &AccountRecord, credit: &AccountRecord) -> Amount {
    let mut amount = event.amount;
    if event.flags.contains(TransferFlags::BALANCING_DEBIT) {
        let spent = debit.debits_pending.checked_add(debit.debits_posted).expect("an account's debits fit together");
        amount = amount.min(debit.credits_posted.saturating_sub(spent));
    }
    if event.flags.contains(TransferFlags::BALANCING_CREDIT) {
        let received =
            credit.credits_pending.checked_add(credit.credits_posted).expect("an account's credits fit together");
        amount = amount.min(credit.debits_posted.saturating_sub(received));
    }
    amount
}

/// The balances of the two accounts after the transfer.
struct After {
    debits_pending: Amount,
    debits_posted: Amount,
    credits_pending: Amount,
    credits_posted: Amount,
    /// Pending and posted debits of the debit account.
    debits: Amount,
    /// Pending and posted credits of the credit account.
    credits: Amount,
}

fn add(transfer: &Transfer, debit: &AccountRecord, credit: &AccountRecord) -> Result<After, Status> {
    let amount = transfer.amount;
    let is_pending = transfer.flags.contains(TransferFlags::PENDING);
    let debits_pending = debit.debits_pending.checked_add(amount).ok_or(Status::OverflowsDebitsPending);
    let credits_pending = credit.credits_pending.checked_add(amount).ok_or(Status::OverflowsCreditsPending);
    if is_pending {
        debits_pending?;
        credits_pending?;
    }
    let debits_posted = debit.debits_posted.checked_add(amount).ok_or(Status::OverflowsDebitsPosted)?;
    let credits_posted = credit.credits_posted.checked_add(amount).ok_or(Status::OverflowsCreditsPosted)?;
    // Together they must fit as well: then a post never overflows, and a limit is always a plain comparison.
    let debits = debits_posted.checked_add(debit.debits_pending).ok_or(Status::OverflowsDebits)?;
    let credits = credits_posted.checked_add(credit.credits_pending).ok_or(Status::OverflowsCredits)?;
    if is_pending {
        let (debits_pending, credits_pending) = (debits_pending?, credits_pending?);
        let (debits_posted, credits_posted) = (debit.debits_posted, credit.credits_posted);
        return Ok(After { debits_pending, debits_posted, credits_pending, credits_posted, debits, credits });
    }
    let (debits_pending, credits_pending) = (debit.debits_pending, credit.credits_pending);
    Ok(After { debits_pending, debits_posted, credits_pending, credits_posted, debits, credits })
}

fn expires_too_late(transfer: &Transfer) -> bool {
    transfer.expires_at_if_recorded_at(transfer.timestamp).is_none_or(|expires_at| expires_at > TIMESTAMP_MAX)
}

#[inline]
fn check_limits(books: &Books, after: &After, debit_slot: Slot, credit_slot: Slot) -> Result<(), Status> {
    let exceeds =
        |sum: Amount, other_side: Amount, slot| sum > other_side && sum > other_side.saturating_add(books.limit(slot));
    let (debit, credit) = (books.record_at(debit_slot), books.record_at(credit_slot));
    let debits_are_limited = debit.flags.contains(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
    refuse_if!(debits_are_limited && exceeds(after.debits, debit.credits_posted, debit_slot), Status::ExceedsCredits);
    let credits_are_limited = credit.flags.contains(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS);
    refuse_if!(credits_are_limited && exceeds(after.credits, credit.debits_posted, credit_slot), Status::ExceedsDebits);
    Ok(())
}

fn record(
    books: &mut Books,
    transfer: &Transfer,
    id_hash: IdHash,
    after: After,
    time: EventTime,
    debit: Slot,
    credit: Slot,
) {
    let is_pending = transfer.flags.contains(TransferFlags::PENDING);
    let kind = if is_pending { EventKind::Pending } else { EventKind::SinglePhase };
    let closes_debit = transfer.flags.contains(TransferFlags::CLOSING_DEBIT);
    let closes_credit = transfer.flags.contains(TransferFlags::CLOSING_CREDIT);
    let decision =
        Decision { timestamp: time.log, kind, transfer, id_hash: Some(id_hash), pending: None, debit, credit };
    books.record(
        decision,
        |account| {
            account.debits_pending = after.debits_pending;
            account.debits_posted = after.debits_posted;
            if closes_debit {
                account.flags = account.flags.with(AccountFlags::CLOSED);
            }
        },
        |account| {
            account.credits_pending = after.credits_pending;
            account.credits_posted = after.credits_posted;
            if closes_credit {
                account.flags = account.flags.with(AccountFlags::CLOSED);
            }
        },
    );
}
