//! Computes the transfers (*legs*) of a refund, which reverses the items of a payment or capture, last item first.
//!
//! In the original item, the *sources* paid the account `to`, which then paid the *splits*. In a refund, the splits
//! first return their proportional shares to `to`. Then `to` repays the sources in reverse order. For example, a wallet
//! is repaid before the promotional credit that was spent ahead of it.
//!
//! If the refund has a `paid_by` account, that account pays `to` the whole amount, and the splits return nothing.
//!
//! Invariants
//! * Without `paid_by`, refunding an item in several parts returns the same total on each leg as refunding the same
//!   amount all at once.
//! * A further refund of an item never reduces the total that has been refunded on any of its legs.
//! * Once an item is fully refunded, each source has been refunded exactly its original amount. So has each split,
//!   unless a refund had `paid_by`.
//! * The rounding rule must never change, because each refund builds on the totals that earlier refunds have stored.

use alloc::vec::Vec;

use super::fault::Fault;
use super::legs::{BookedLeg, Effect, PlannedLeg, by_item};
use crate::rules::refuse_if;
use crate::{AccountId, Amount, Books, ItemAmount, LegRole, RefundItem, Selection, Step, StepStatus as Status};

/// Plans a refund of the payment or capture whose legs are `paid`.
pub(super) fn plan(
    books: &Books,
    step: &Step,
    items: &Selection<RefundItem>,
    paid: &[BookedLeg<'_>],
) -> Result<Vec<PlannedLeg>, Fault> {
    if let Selection::Listed(items) = items {
        for item in items {
            let is_known = paid.iter().any(|paid| paid.leg.item == item.name);
            refuse_if!(!is_known, Fault::in_item(Status::ItemNotFound, &item.name, None));
        }
    }

    if let Some(paid_by) = step.paid_by {
        let is_in_ledger = books.slot(paid_by).is_some_and(|slot| books.record_at(slot).ledger == step.ledger);
        refuse_if!(!is_in_ledger, Fault::in_account(Status::AccountNotFound, paid_by));
    }

    let mut planned = Vec::new();
    for legs in by_item(paid).rev() {
        let item = PaidItem { books, legs };
        let amount = item.amount_to_refund(items)?;
        match step.paid_by {
            Some(paid_by) => item.collect_from(paid_by, amount, &mut planned),
            None => item.take_back_splits(amount, &mut planned),
        }
        item.repay_sources(amount, &mut planned);
    }
    if let Some(paid_by) = step.paid_by {
        check_sources_pay_nothing(books, paid, paid_by, &planned)?;
    }
    // Only legs record a step, so a refund that moves nothing can't be booked.
    refuse_if!(planned.is_empty(), Status::ExceedsRefundableAmount.into());
    Ok(planned)
}

/// Refuses a refund with `paid_by` if a source of a refunded item would also pay in it.
///
/// * If the source is `paid_by`, it would pay for its own refund, or promotional credit would be repaid as cash.
/// * If the source is the `to` of another refunded item, both moved the same money, and `paid_by` would pay twice.
fn check_sources_pay_nothing(
    books: &Books,
    paid: &[BookedLeg<'_>],
    paid_by: AccountId,
    planned: &[PlannedLeg],
) -> Result<(), Fault> {
    let is_refunded = |legs: &&[BookedLeg<'_>]| planned.iter().any(|leg| leg.item == legs[0].leg.item);
    for legs in by_item(paid).rev().filter(is_refunded) {
        for source in (PaidItem { books, legs }).legs(LegRole::Source) {
            let id = source.transfer.debit_account_id;
            let pays = id == paid_by || planned.iter().any(|leg| leg.debit == id);
            refuse_if!(pays, Fault::in_item(Status::AccountsMustBeDifferent, &source.leg.item, Some(id)));
        }
    }
    Ok(())
}

/// One item of a payment or capture.
struct PaidItem<'a> {
    books: &'a Books,
    legs: &'a [BookedLeg<'a>],
}

impl PaidItem<'_> {
    /// Iterates over the legs with this role that moved money. The voids of a capture are left out.
    fn legs(&self, role: LegRole) -> impl DoubleEndedIterator<Item = &BookedLeg<'_>> {
        self.legs.iter().filter(move |paid| paid.leg.role == role && paid.transfer.is_refundable())
    }

    fn amount(&self) -> Amount {
        self.legs(LegRole::Source).map(|paid| paid.transfer.amount).fold(Amount::ZERO, Amount::saturating_add)
    }

    /// Returns the sum of the item's earlier refunds.
    fn refunded(&self) -> Amount {
        let sums = self.legs(LegRole::Source).map(|paid| self.books.refunded(paid.number));
        sums.fold(Amount::ZERO, Amount::saturating_add)
    }

    /// Returns how much of this item a refund of `items` returns. That is zero if its list doesn't name this item.
    fn amount_to_refund(&self, items: &Selection<RefundItem>) -> Result<Amount, Fault> {
        let name = &self.legs[0].leg.item;
        let refundable = self.amount().saturating_sub(self.refunded());
        let Selection::Listed(items) = items else { return Ok(refundable) };
        let Some(item) = items.iter().find(|item| item.name == *name) else { return Ok(Amount::ZERO) };
        let was_free = self.amount().is_zero();
        match item.amount {
            ItemAmount::All if was_free || !refundable.is_zero() => Ok(refundable),
            ItemAmount::Exactly(amount) if amount <= refundable => Ok(amount),
            _ => Err(Fault::in_item(Status::ExceedsRefundableAmount, name, None)),
        }
    }

    /// Adds the legs by which the splits return their shares of a refund of `amount`.
    ///
    /// A split returns the growth of its share of all refunds. So it never makes up for a refund that another account
    /// has paid for.
    fn take_back_splits(&self, amount: Amount, planned: &mut Vec<PlannedLeg>) {
        let shares_before = self.shares_of(self.refunded());
        let shares_after = self.shares_of(self.refunded().saturating_add(amount));
        for (split, (before, after)) in self.legs(LegRole::Split).zip(shares_before.zip(shares_after)) {
            let returned = after.saturating_sub(before);
            if !returned.is_zero() {
                planned.push(PlannedLeg::refund(split, returned));
            }
        }
    }

    /// Iterates over the splits' shares of refunds that add up to `refunds`.
    ///
    /// Each split's share is computed of what the splits before it have left, so the remainders of the rounding pass
    /// on to the later splits. If each share were rounded by itself, the account `to` would have to bear the
    /// remainders even if it had kept nothing of the payment.
    fn shares_of(&self, refunds: Amount) -> impl Iterator<Item = Amount> {
        let mut amount_left = self.amount();
        let mut refunds_left = refunds;
        self.legs(LegRole::Split).map(move |split| {
            let share = refunds_left.fraction(split.transfer.amount.0, amount_left.0);
            amount_left = amount_left.saturating_sub(split.transfer.amount);
            refunds_left = refunds_left.saturating_sub(share);
            share
        })
    }

    /// Adds the leg by which the account `paid_by` gives `to` the `amount` that `to` must repay.
    fn collect_from(&self, paid_by: AccountId, amount: Amount, planned: &mut Vec<PlannedLeg>) {
        // An item begins with a leg from a source to `to`.
        let first = &self.legs[0];
        let to = first.transfer.credit_account_id;
        if amount.is_zero() || paid_by == to {
            return;
        }
        planned.push(PlannedLeg {
            item: first.leg.item.clone(),
            // Released clients reject an unknown role, and the legs of the sources must add up to the item's amount.
            role: LegRole::Split,
            effect: Effect::Move,
            debit: paid_by,
            credit: to,
            amount,
            code: first.transfer.code,
        });
    }

    /// Adds the legs that repay `amount` to the sources, the last source first.
    fn repay_sources(&self, amount: Amount, planned: &mut Vec<PlannedLeg>) {
        let mut missing = amount;
        for source in self.legs(LegRole::Source).rev() {
            let refundable = source.transfer.amount.saturating_sub(self.books.refunded(source.number));
            let repaid = missing.min(refundable);
            if !repaid.is_zero() {
                planned.push(PlannedLeg::refund(source, repaid));
            }
            missing = missing.saturating_sub(repaid);
        }
    }
}
