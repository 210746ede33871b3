//! Creates a refund: a single-phase transfer that returns all or part of an earlier transfer, called the *original*.
//!
//! Invariants
//! * The refunds of an original never add up to more than its amount.
//! * A refund uses the same two accounts as the original, with debit and credit swapped.
//! * If a field of the refund is zero, it inherits its value from the original. The reference, the memo and the
//!   effective time are never inherited.
//! * A retry inherits the same values, so its zero fields match the inherited values in the stored refund.
//! * A refund's effective time (accounting date) is never earlier than the original's.

use super::event::EventTime;
use super::move_or_reserve::book;
use super::post_or_void::inherit_fields;
use super::refuse_if;
use crate::{Amount, Books, CreateTransferStatus as Status, IdHash, IdState, Transfer, TransferId};

/// Checks a refund whose id is unused against its original. If it is accepted, books it like an ordinary transfer, and
/// adds its amount to the sum of the original's refunds.
pub(super) fn refund(books: &mut Books, event: &Transfer, id_hash: IdHash, time: EventTime) -> Result<(), Status> {
    let original_id = event.shared_fields().original_id;
    refuse_if!(original_id == TransferId::ZERO, Status::OriginalIdMustNotBeZero);
    refuse_if!(original_id == TransferId::MAX, Status::OriginalIdMustNotBeIntMax);
    refuse_if!(original_id == event.id, Status::OriginalIdMustBeDifferent);
    refuse_if!(event.timeout != 0, Status::TimeoutReservedForPendingTransfer);

    let Some(IdState::Event(number)) = books.find_transfer_id(original_id) else {
        return Err(Status::OriginalNotFound);
    };
    let original = books.transfer_at(number);
    let mut refund = inherit(event, original, event.amount);
    let is_reverse = refund.debit_account_id == original.credit_account_id
        && refund.credit_account_id == original.debit_account_id
        && refund.ledger == original.ledger;
    refuse_if!(!is_reverse, Status::OriginalDiffers);
    refuse_if!(!original.is_refundable(), Status::OriginalNotRefundable);

    let refunded = books.refunded(number);
    let rest = original.amount.checked_sub(refunded).expect("refunds never exceed their original");
    // If nothing is left to refund, the amount stays `Amount::MAX`, so that the next check refuses it.
    if event.amount == Amount::MAX && !rest.is_zero() {
        refund.amount = rest;
    }
    refuse_if!(refund.amount > rest, Status::ExceedsRefundableAmount);
    let is_too_early = refund.backdated_to().is_some_and(|effective_at| effective_at < original.effective_at());
    refuse_if!(is_too_early, Status::EffectiveAtBeforePayment);

    let debit = books.slot(refund.debit_account_id).expect("an original's accounts exist");
    let credit = books.slot(refund.credit_account_id).expect("an original's accounts exist");
    book(books, &refund, id_hash, debit, credit, time)?;
    books.note_refund(number, refunded.checked_add(refund.amount).expect("the sum is at most the original's amount"));
    Ok(())
}

/// Returns the refund as it is recorded. `rest` is what `Amount::MAX` stands for.
pub(super) fn inherit(event: &Transfer, original: &Transfer, rest: Amount) -> Transfer {
    let reversed = Transfer {
        debit_account_id: original.credit_account_id,
        credit_account_id: original.debit_account_id,
        ..original.clone()
    };
    let amount = if event.amount == Amount::MAX { rest } else { event.amount };
    inherit_fields(event, &reversed, amount)
}
