//! Cancels of payments.
//!
//! A cancel first voids the payment's transaction, which releases a card hold, or stops a payment that is still on its
//! way. If the money has moved already, a second transaction returns it.
//!
//! That return is a payment, and not a refund step, because a refund always debits the payee. The operator must be able
//! to cancel the sale of a merchant that is frozen or paid out, by advancing the money as the merchant's debt.

use jangbu_client::{
    AccountFlags, Condition, Item, QueryFilter, Read, Source, Step, StepStatus as Status, TransactionState, Transfer,
};

use super::{
    Failure, Merchant, PaymentKey, Vouchers,
    booking::{CLOSED, FROZEN, failure_of, require_paid},
    payments::authorize_payee,
};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::code,
    ledger::{Freshness, Ledger},
    lots,
    rules::{self, Refusal, refusal},
    terms::Day,
    transaction::{Memo, item},
};

const MERCHANT_SHORT: Refusal =
    refusal("merchant_balance", "the merchant's unpaid sales don't cover the payment: contact the operator");
const IN_DEBT: Refusal = refusal(
    "merchant_balance",
    "a merchant with a debt can't cancel a sale that was already due for payout: contact the operator",
);
const CANCEL_PERIOD_OVER: Refusal =
    refusal("cancel_period_over", "the sale is too old for the merchant to cancel: contact the operator");
const REFUNDED_SINCE: Refusal = refusal(
    "refunded_since",
    "the customer was refunded the remainder of a purchase after this sale: contact the operator",
);

/// A payment whose money has moved.
struct Sale {
    key: PaymentKey,
    /// The leg that paid the merchant. For a card payment, that is the capture's leg.
    leg: Transfer,
    /// The day of the cancel, by the cluster's clock.
    today: Day,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Cancels a payment in any state. A payment that hasn't arrived is prevented, a hold is voided, and money that was
    /// paid is returned.
    pub async fn cancel_payment(&self, actor: Actor, key: PaymentKey) -> Result<(), Failure> {
        authorize_payee(actor, key)?;
        let void = self.insist_on(actor, vec![self.steps.void(&self.payment_id(key))?]).await?;
        match void.status {
            Status::Created | Status::Exists => return Ok(()),
            _ if void.state == Some(TransactionState::Posted) => {}
            _ => return Err(failure_of(&void)),
        }

        let Some(sale) = self.find_sale(key).await? else { return Ok(()) };
        // The wallet or the merchant's unpaid sales can change after a plan has read them.
        let conflicts = [Status::AccountChanged, Status::SourcesInsufficient];
        let returned = match actor {
            Actor::Operator => self.insist(actor, &conflicts, || self.plan_operators_return(&sale)).await,
            _ => self.insist(actor, &conflicts, || self.plan_merchants_return(&sale)).await,
        };
        match returned.and_then(|result| require_paid(&result, sale.leg.debit_account_id, sale.leg.amount.0)) {
            // The rules may refuse because an earlier call has made this very return.
            Err(Failure::Refused(_)) if self.find(&self.cancel_id(key)).await?.is_some() => Ok(()),
            returned => returned,
        }
    }

    /// Reads a posted payment. Returns `None` if its transaction is the record of a withdrawal. Blocks on a quorum.
    async fn find_sale(&self, key: PaymentKey) -> Result<Option<Sale>, Failure> {
        let Read { at, value } = self.read(&self.payment_id(key), Freshness::Linearizable).await?;
        let payment = value.ok_or(Failure::NotFound)?;
        if payment.items.iter().any(|item| !item.refunded.is_zero()) {
            return Err(Failure::Unexpected(format!("{} was refunded outside the service", self.payment_id(key))));
        }
        let leg = payment.steps.into_iter().flat_map(|step| step.legs).rfind(|leg| leg.code == code::PAYMENT);
        // The void was a write, so the read's time is current, and an instance with a wrong clock can still cancel.
        Ok(leg.map(|leg| Sale { key, leg, today: Day::at(at.timestamp) }))
    }

    /// Plans a merchant's return, which is subject to all rules. Blocks on a quorum.
    async fn plan_merchants_return(&self, sale: &Sale) -> Result<Vec<Step>, Failure> {
        if sale.today > Day::at(sale.leg.timestamp).plus_days(self.scheme.merchant_cancel_days) {
            return Err(CANCEL_PERIOD_OVER.into());
        }
        let merchant = self.read_merchant(sale.key.merchant, Freshness::Linearizable).await?.value;
        let returned = self.return_from_sales(&merchant, sale)?;

        // A customer could otherwise pay a friendly shop to reach the minimum usage, have the rest of the purchase
        // refunded, and have the payment cancelled. The condition `unchanged` covers a refund after these reads.
        let wallet = self.wallet_account(sale.key.wallet, Freshness::Linearizable).await?.value;
        let wallet = wallet.ok_or(Failure::NotFound)?;
        let lots = self.by_reference(&lots::reference(wallet.id));
        let refunds = QueryFilter { code: code::REFUND, timestamp_min: sale.leg.timestamp, ..lots };
        if self.find_all(refunds).await?.iter().any(|refund| Memo::of(refund).used > 0) {
            return Err(REFUNDED_SINCE.into());
        }

        let conditions = [Condition::unchanged(&wallet), rules::holding_cap(wallet.id, self.scheme.on(sale.today))];
        Ok(vec![self.steps.with_conditions(conditions).with_legs().pay(&self.cancel_id(sale.key), [returned])?])
    }

    /// Plans the operator's return. If the merchant's sales can't pay it, the money is advanced as the merchant's debt.
    /// A merchant can't ask for an advance itself: together with a customer, it could get the money twice. Blocks on a
    /// quorum.
    async fn plan_operators_return(&self, sale: &Sale) -> Result<Vec<Step>, Failure> {
        let merchant = self.read_merchant(sale.key.merchant, Freshness::Linearizable).await?.value;
        let advance = item("goods", sale.leg.amount.0, code::RETURN, merchant.debt.id, sale.leg.debit_account_id);
        let returned = self.return_from_sales(&merchant, sale).unwrap_or(advance);
        // The memo tells the audit which rules apply. It also makes the body differ from the merchant's, so a stored
        // refusal of the merchant's step is never taken for a refusal of this one.
        let steps = self.steps.with_text(Memo { by_operator: true, ..Memo::default() }.text(""));
        Ok(vec![steps.with_legs().pay(&self.cancel_id(sale.key), [returned])?])
    }

    /// Returns the item that returns a sale from its merchant's unpaid sales, if they may be used for that.
    fn return_from_sales(&self, merchant: &Merchant, sale: &Sale) -> Result<Item, Refusal> {
        let Merchant { sales, paper, .. } = merchant;
        if sales.flags.contains(AccountFlags::FROZEN) || paper.flags.contains(AccountFlags::FROZEN) {
            return Err(FROZEN);
        }
        if sales.flags.contains(AccountFlags::CLOSED) {
            return Err(CLOSED);
        }
        // By cancelling a friend's old payments, a merchant could pass on the new sales that should repay its debt.
        if merchant.owes() > 0 && self.scheme.payout_day(Day::at(sale.leg.timestamp)) <= sale.today {
            return Err(IN_DEBT);
        }
        if merchant.unpaid().digital < sale.leg.amount.0 {
            return Err(MERCHANT_SHORT);
        }

        // `up_to_balance` ignores an overdraft limit, with which a merchant could return what was paid out.
        let returned = item("goods", sale.leg.amount.0, code::RETURN, sales.id, sale.leg.debit_account_id);
        Ok(Item { sources: vec![Source::up_to_balance(sales.id)], ..returned })
    }
}
