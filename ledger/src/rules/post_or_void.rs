//! Posts or voids a pending transfer.
//!
//! Invariants
//! * A pending transfer is resolved once: posted, voided or expired.
//! * A post moves at most the reserved amount and releases the rest. A void releases all of it.
//! * A post or void can't overflow a balance or exceed a limit, because the reserved amount was checked when the
//!   pending transfer was created.
//! * If a field of the post or void is zero, it inherits its value from the pending transfer. The reference, the memo
//!   and the effective time (accounting date) are never inherited.
//! * A retry inherits the same values, so its zero fields match the inherited values in the stored post or void.
//! * Freezing an account blocks neither a post nor a void, because the money was reserved before the freeze.

use super::event::EventTime;
use super::{backdated, imported, refuse_if};
use crate::books::Decision;
use crate::{
    AccountFlags, AccountId, AccountRecord, Amount, Books, CreateTransferStatus as Status, EventKind, EventNumber,
    IdHash, IdState, PendingState, Transfer, TransferFlags, TransferId,
};

/// Flags that exclude a post or a void.
const EXCLUDED: TransferFlags = TransferFlags::PENDING
    .with(TransferFlags::BALANCING_DEBIT)
    .with(TransferFlags::BALANCING_CREDIT)
    .with(TransferFlags::CLOSING_DEBIT)
    .with(TransferFlags::CLOSING_CREDIT);

/// Checks a post or void whose id is unused against its pending transfer. If it is accepted, resolves that transfer.
pub(super) fn post_or_void(
    books: &mut Books,
    event: &Transfer,
    id_hash: IdHash,
    time: EventTime,
) -> Result<(), Status> {
    check_fields(event)?;
    let number = find_pending(books, event.pending_id)?;
    let pending = books.transfer_at(number).clone();
    check_against(event, &pending)?;

    let transfer = &Transfer { timestamp: time.recorded, ..inherit(event, &pending) };
    check_amount(transfer, &pending)?;
    check_open(books, number, &pending, time)?;
    if event.flags.contains(TransferFlags::IMPORTED) {
        imported::check_transfer_order(books, time.recorded)?;
    }
    backdated::check(books, transfer, time)?;

    let debit = books.slot(pending.debit_account_id).expect("a pending transfer's accounts exist");
    let credit = books.slot(pending.credit_account_id).expect("a pending transfer's accounts exist");
    if posts(event) {
        refuse_if!(is_closed(books.record_at(debit)), Status::DebitAccountAlreadyClosed);
        refuse_if!(is_closed(books.record_at(credit)), Status::CreditAccountAlreadyClosed);
    }

    let kind = if posts(event) { EventKind::Posted } else { EventKind::Voided };
    let posted = if posts(event) { transfer.amount } else { Amount::ZERO };
    let decision =
        Decision { timestamp: time.log, kind, transfer, id_hash: Some(id_hash), pending: Some(number), debit, credit };
    resolve(books, decision, &pending, posted);
    Ok(())
}

fn posts(event: &Transfer) -> bool {
    event.flags.contains(TransferFlags::POST_PENDING_TRANSFER)
}

fn is_closed(account: &AccountRecord) -> bool {
    account.flags.contains(AccountFlags::CLOSED)
}

fn check_fields(event: &Transfer) -> Result<(), Status> {
    let is_both = event.flags.contains(TransferFlags::RESOLVING);
    refuse_if!(is_both || event.flags.intersects(EXCLUDED), Status::FlagsAreMutuallyExclusive);
    refuse_if!(!posts(event) && event.backdated_to().is_some(), Status::FlagsAreMutuallyExclusive);
    refuse_if!(event.pending_id == TransferId::ZERO, Status::PendingIdMustNotBeZero);
    refuse_if!(event.pending_id == TransferId::MAX, Status::PendingIdMustNotBeIntMax);
    refuse_if!(event.pending_id == event.id, Status::PendingIdMustBeDifferent);
    refuse_if!(event.timeout != 0, Status::TimeoutReservedForPendingTransfer);
    Ok(())
}

fn find_pending(books: &Books, id: TransferId) -> Result<EventNumber, Status> {
    match books.find_transfer_id(id) {
        Some(IdState::Event(number)) => Ok(number),
        Some(IdState::Burnt) | None => Err(Status::PendingTransferNotFound),
    }
}

/// Checks that `pending` is a pending transfer, and that it has the ledger, accounts and code of `event`. A field that
/// is zero in `event` is not compared.
fn check_against(event: &Transfer, pending: &Transfer) -> Result<(), Status> {
    refuse_if!(event.ledger != 0 && event.ledger != pending.ledger, Status::PendingTransferHasDifferentLedger);
    refuse_if!(!pending.flags.contains(TransferFlags::PENDING), Status::PendingTransferNotPending);
    let differs = |given: AccountId, held: AccountId| given != AccountId::ZERO && given != held;
    refuse_if!(
        differs(event.debit_account_id, pending.debit_account_id),
        Status::PendingTransferHasDifferentDebitAccountId
    );
    refuse_if!(
        differs(event.credit_account_id, pending.credit_account_id),
        Status::PendingTransferHasDifferentCreditAccountId
    );
    refuse_if!(event.code != 0 && event.code != pending.code, Status::PendingTransferHasDifferentCode);
    Ok(())
}

fn check_amount(transfer: &Transfer, pending: &Transfer) -> Result<(), Status> {
    refuse_if!(transfer.amount > pending.amount, Status::ExceedsPendingTransferAmount);
    refuse_if!(!posts(transfer) && transfer.amount < pending.amount, Status::PendingTransferHasDifferentAmount);
    Ok(())
}

/// Refuses if the pending transfer is resolved already, or if its timeout has passed.
fn check_open(books: &Books, number: EventNumber, pending: &Transfer, time: EventTime) -> Result<(), Status> {
    match books.pending_state_at(number) {
        PendingState::Posted => Err(Status::PendingTransferAlreadyPosted),
        PendingState::Voided => Err(Status::PendingTransferAlreadyVoided),
        PendingState::Expired => Err(Status::PendingTransferExpired),
        PendingState::Open => {
            // The result must not depend on whether `expire` has run yet. Log time counts, also for an import.
            let has_expired = pending.expires_at().is_some_and(|expires_at| expires_at <= time.log);
            refuse_if!(has_expired, Status::PendingTransferExpired);
            Ok(())
        }
    }
}

/// Returns the post or void as it is recorded: fields that are zero come from the pending transfer. The whole amount is
/// `Amount::MAX` in a post, and zero in a void.
pub(super) fn inherit(event: &Transfer, pending: &Transfer) -> Transfer {
    let all = if posts(event) { Amount::MAX } else { Amount::ZERO };
    let amount = if event.amount == all { pending.amount } else { event.amount };
    inherit_fields(event, pending, amount)
}

/// Returns `event` with this amount, and with the fields of `named` where its own are zero.
pub(super) fn inherit_fields(event: &Transfer, named: &Transfer, amount: Amount) -> Transfer {
    fn or<T: Default + PartialEq>(given: T, inherited: T) -> T {
        if given == T::default() { inherited } else { given }
    }
    // An effective time is stored in `user_data_64`. It is neither inherited, nor replaced by inherited user data.
    let user_data_64 = match event.backdated_to() {
        Some(effective_at) => effective_at,
        None => or(event.user_data_64, named.shared_fields().user_data_64),
    };
    Transfer {
        debit_account_id: or(event.debit_account_id, named.debit_account_id),
        credit_account_id: or(event.credit_account_id, named.credit_account_id),
        amount,
        user_data_128: or(event.user_data_128, named.user_data_128),
        user_data_64,
        user_data_32: or(event.user_data_32, named.user_data_32),
        ledger: or(event.ledger, named.ledger),
        code: or(event.code, named.code),
        ..event.clone()
    }
}

/// Releases the reserved amount of `pending` and posts `posted` of it. Reopens the accounts that `pending` closed; a
/// post never gets here with a closed account.
pub(super) fn resolve(books: &mut Books, decision: Decision<'_>, pending: &Transfer, posted: Amount) {
    const HELD: &str = "what a pending transfer holds is in the balance until it is resolved";
    const FITS: &str = "what was held fits when it is posted";
    let opens_debit = pending.flags.contains(TransferFlags::CLOSING_DEBIT);
    let opens_credit = pending.flags.contains(TransferFlags::CLOSING_CREDIT);

    books.record(
        decision,
        |account| {
            account.debits_pending = account.debits_pending.checked_sub(pending.amount).expect(HELD);
            account.debits_posted = account.debits_posted.checked_add(posted).expect(FITS);
            if opens_debit {
                account.flags = account.flags.without(AccountFlags::CLOSED);
            }
        },
        |account| {
            account.credits_pending = account.credits_pending.checked_sub(pending.amount).expect(HELD);
            account.credits_posted = account.credits_posted.checked_add(posted).expect(FITS);
            if opens_credit {
                account.flags = account.flags.without(AccountFlags::CLOSED);
            }
        },
    );
}
