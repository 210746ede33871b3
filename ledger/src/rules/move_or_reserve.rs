//! Creates an ordinary transfer, which moves money between two accounts, or a pending transfer, which reserves money.
//!
//! Refunds and control transfers reuse some of these functions.
//!
//! Invariants
//! * Balances are checked for overflow before they are checked against the accounts' limits.
//! * Incoming money that is only pending can't be spent. For example, if an account's debits must not exceed its
//!   credits, only its posted credits count.
//! * The overdraft limit is looked up only if the transfer would overdraw the account.
//! * A balancing transfer moves at most the available balance, and never draws on the overdraft.
//!
//! Not here: the checks of the transfer's id (`create_transfer.rs`).

use super::event::EventTime;
use super::{backdated, imported, refuse_if};
use crate::books::Decision;
use crate::{
    AccountFlags, AccountId, AccountRecord, Amount, Books, CreateTransferStatus as Status, EventKind, IdHash, Slot,
    TIMESTAMP_MAX, Transfer, TransferFlags, TransferId,
};

pub(super) const BALANCING: TransferFlags = TransferFlags::BALANCING_DEBIT.with(TransferFlags::BALANCING_CREDIT);
const CLOSING: TransferFlags = TransferFlags::CLOSING_DEBIT.with(TransferFlags::CLOSING_CREDIT);
const BACKDATED_PENDING: TransferFlags = TransferFlags::PENDING.with(TransferFlags::BACKDATED);

/// The results of a transfer's lookups: the hash of its id, and the slots of its accounts if they exist.
#[derive(Clone, Copy)]
pub(super) struct Resolved {
    pub(super) id_hash: IdHash,
    pub(super) debit: Option<Slot>,
    pub(super) credit: Option<Slot>,
}

/// Creates an ordinary or a pending transfer.
#[inline]
pub(super) fn move_or_reserve(
    books: &mut Books,
    event: &Transfer,
    resolved: Resolved,
    time: EventTime,
) -> Result<(), Status> {
    refuse_if!(event.flags.contains(BACKDATED_PENDING), Status::FlagsAreMutuallyExclusive);
    check_fields(event)?;
    let (debit, credit) = find_accounts(books, event, resolved)?;
    book(books, event, resolved.id_hash, debit, credit, time)
}

/// Returns the slots of the debit and the credit account. Both accounts must exist, and be in the transfer's ledger.
/// A named account of another ledger is refused as if it didn't exist.
#[inline]
pub(super) fn find_accounts(books: &Books, event: &Transfer, resolved: Resolved) -> Result<(Slot, Slot), Status> {
    let debit_slot = resolved.debit.ok_or(Status::DebitAccountNotFound)?;
    let debit = books.record_at(debit_slot);
    refuse_if!(debit.is_hidden_from(event.ledger, books), Status::DebitAccountNotFound);
    let credit_slot = resolved.credit.ok_or(Status::CreditAccountNotFound)?;
    let credit = books.record_at(credit_slot);
    refuse_if!(credit.is_hidden_from(event.ledger, books), Status::CreditAccountNotFound);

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
    backdated::check(books, event, time)?;
    let debit = books.record_at(debit_slot);
    let credit = books.record_at(credit_slot);
    refuse_if!(debit.flags.contains(AccountFlags::CLOSED), Status::DebitAccountAlreadyClosed);
    refuse_if!(credit.flags.contains(AccountFlags::CLOSED), Status::CreditAccountAlreadyClosed);
    refuse_if!(debit.flags.contains(AccountFlags::FROZEN), Status::DebitAccountFrozen);

    let transfer = Transfer { amount: amount_to_move(event, debit, credit), timestamp: time.recorded, ..event.clone() };
    let after = balances_after(&transfer, debit, credit)?;
    refuse_if!(expires_too_late(&transfer), Status::OverflowsTimeout);
    check_limits(books, &after, debit_slot, credit_slot)?;

    record(books, &transfer, id_hash, after, time, debit_slot, credit_slot);
    Ok(())
}

/// Checks the fields of a transfer that inherits none, as far as that is possible without its accounts.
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

/// Returns the amount that moves. For a balancing transfer that is at most what its account can give, with or without a
/// limit flag.
fn amount_to_move(event: &Transfer, debit: &AccountRecord, credit: &AccountRecord) -> Amount {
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

/// Returns the balances that the accounts would have after `transfer`, or the status of the first sum that overflows.
fn balances_after(transfer: &Transfer, debit: &AccountRecord, credit: &AccountRecord) -> Result<After, Status> {
    let amount = transfer.amount;
    let is_pending = transfer.flags.contains(TransferFlags::PENDING);

    let mut debits_pending = debit.debits_pending;
    let mut credits_pending = credit.credits_pending;
    if is_pending {
        debits_pending = debits_pending.checked_add(amount).ok_or(Status::OverflowsDebitsPending)?;
        credits_pending = credits_pending.checked_add(amount).ok_or(Status::OverflowsCreditsPending)?;
    }

    // A pending amount must fit into the posted balances too, because it may be posted later.
    let debits_posted = debit.debits_posted.checked_add(amount).ok_or(Status::OverflowsDebitsPosted)?;
    let credits_posted = credit.credits_posted.checked_add(amount).ok_or(Status::OverflowsCreditsPosted)?;
    // The sum of pending and posted must fit as well. Then a post never overflows, and a limit is a plain comparison.
    let debits = debits_posted.checked_add(debit.debits_pending).ok_or(Status::OverflowsDebits)?;
    let credits = credits_posted.checked_add(credit.credits_pending).ok_or(Status::OverflowsCredits)?;

    let mut after = After { debits_pending, debits_posted, credits_pending, credits_posted, debits, credits };
    if is_pending {
        after.debits_posted = debit.debits_posted;
        after.credits_posted = credit.credits_posted;
    }
    Ok(after)
}

fn expires_too_late(transfer: &Transfer) -> bool {
    transfer.expires_at_if_recorded_at(transfer.timestamp).is_none_or(|expires_at| expires_at > TIMESTAMP_MAX)
}

/// Refuses a transfer after which the limited side of an account would exceed the other side plus the overdraft limit.
#[inline]
fn check_limits(books: &Books, after: &After, debit_slot: Slot, credit_slot: Slot) -> Result<(), Status> {
    let exceeds =
        |sum: Amount, other_side: Amount, slot| sum > other_side && sum > other_side.saturating_add(books.limit(slot));
    let debit = books.record_at(debit_slot);
    let credit = books.record_at(credit_slot);

    let debits_are_limited = debit.flags.contains(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
    refuse_if!(debits_are_limited && exceeds(after.debits, debit.credits_posted, debit_slot), Status::ExceedsCredits);

    let credits_are_limited = credit.flags.contains(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS);
    refuse_if!(credits_are_limited && exceeds(after.credits, credit.debits_posted, credit_slot), Status::ExceedsDebits);
    Ok(())
}

/// Records an accepted transfer: stores the new balances, closes the accounts that its flags name, and adds its event.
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
