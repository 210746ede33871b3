//! Computes the transfers (*legs*) of a refund, which reverses the items of a payment or capture, last item first.
//!
//! In the original item, the *sources* paid the account `to`, which then paid the *splits*. In a refund, the splits
//! first return their proportional shares to `to`. Then `to` repays the sources in reverse order. For example, a wallet
//! is repaid before the promotional credit that was spent ahead of it.
//!
//! Invariants
//! * Refunding an item in several parts returns the same total on each leg as refunding the same amount all at once.
//! * A further refund of an item never reduces the total that has been refunded on any of its legs.
//! * Once an item is fully refunded, each of its legs has been refunded exactly its original amount.
//! * The rounding rule must never change, because each refund builds on the totals that earlier refunds have stored.

use alloc::vec::Vec;

use super::fault::Fault;
use super::legs::{BookedLeg, PlannedLeg, by_item};
use crate::rules::refuse_if;
use crate::{Amount, Books, ItemAmount, LegRole, RefundItem, Selection, StepStatus as Status};

/// Plans a refund of the payment or capture whose legs are `paid`.
pub(super) fn plan(
    books: &Books,
    items: &Selection<RefundItem>,
    paid: &[BookedLeg<'_>],
) -> Result<Vec<PlannedLeg>, Fault> {
    if let Selection::Listed(items) = items {
        for item in items {
            let is_known = paid.iter().any(|paid| paid.leg.item == item.name);
            refuse_if!(!is_known, Fault::in_item(Status::ItemNotFound, &item.name, None));
        }
    }

    let mut planned = Vec::new();
    for legs in by_item(paid).rev() {
        let item = PaidItem { books, legs };
        let amount = item.amount_to_refund(items)?;
        item.take_back_splits(amount, &mut planned);
        item.repay_sources(amount, &mut planned);
    }
    // Only legs record a step, so a refund that moves nothing can't be booked.
    refuse_if!(planned.is_empty(), Status::ExceedsRefundableAmount.into());
    Ok(planned)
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
    /// Each split's share is computed of what the splits before it have left, so the remainders of the rounding pass
    /// on to the later splits. If each share were rounded by itself, the account `to` would have to bear the
    /// remainders even if it had kept nothing of the payment.
    fn take_back_splits(&self, amount: Amount, planned: &mut Vec<PlannedLeg>) {
        let mut amount_left = self.amount();
        let mut refunds_left = self.refunded().saturating_add(amount);
        for split in self.legs(LegRole::Split) {
            let returned_in_all = refunds_left.fraction(split.transfer.amount.0, amount_left.0);
            amount_left = amount_left.saturating_sub(split.transfer.amount);
            refunds_left = refunds_left.saturating_sub(returned_in_all);

            let returned_now = returned_in_all.saturating_sub(self.books.refunded(split.number));
            if !returned_now.is_zero() {
                planned.push(PlannedLeg::refund(split, returned_now));
            }
        }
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
