//! Refunds of purchases. The money leaves the wallet first, and a hold keeps it owed until the bank has paid it.
//!
//! ```text
//! payment from the wallet, linked to a hold of what is owed ─► the bank pays ─► capture
//! ```

use jangbu_client::{Condition, Selection, Step, StepStatus as Status, Transaction, TransactionState, Transfer};

use super::{
    Failure, Vouchers,
    booking::{first_leg, require_booked},
    purchases::buyer,
};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::code,
    ledger::{Freshness, Ledger},
    lots,
    rules::{self, NOT_REFUNDABLE, Refusal, refusal},
    transaction::{Memo, id_of, item, operation},
};

const REST_INCREASED: Refusal =
    refusal("rest_increased", "more is left of the purchase than was confirmed, so nothing was refunded");

/// What a person gets back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refunded {
    pub amount: u128,
    /// Whether the bank has confirmed the payment. Until then the amount is owed.
    pub is_paid_out: bool,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Takes back what is left of one of the actor's purchases, by the terms of its day, and asks the bank to pay the
    /// refund. A repetition continues the refund, or returns its result.
    ///
    /// `confirmed_rest` is the most that may be taken from the wallet, in won.
    pub async fn refund(&self, actor: Actor, id: u128, confirmed_rest: u128) -> Result<Refunded, Failure> {
        let wallet = buyer(actor)?;
        self.check_clock().await?;

        let result =
            self.insist(actor, &[Status::AccountChanged], || self.plan_refund(wallet, id, confirmed_rest)).await;
        let refusal = match result.and_then(|result| require_booked(&result)) {
            Ok(_) => None,
            Err(Failure::Refused(refusal)) => Some(refusal),
            Err(failure) => return Err(failure),
        };

        // The rules also refuse a purchase that an earlier call has refunded, so the ledger has the last word.
        if let Some(refunded) = self.finish_refund(wallet, id).await.map_err(Failure::partly_done)? {
            return Ok(refunded);
        }
        let refusal =
            refusal.ok_or_else(|| Failure::Unexpected(format!("refund {id} has no hold for the amount owed")))?;
        let account = self.chart.wallet(wallet);
        let purchase = self.find(&self.chart.id(operation::PURCHASE, id, &[account])).await?;
        if purchase.is_none() && !self.is_imported(account, id).await? {
            return Err(Failure::NotFound);
        }
        Err(refusal.into())
    }

    /// Reads the refund of one of the actor's purchases, and books nothing. Blocks on a quorum.
    pub async fn find_refund(&self, actor: Actor, id: u128) -> Result<Refunded, Failure> {
        let owed = self.find_owed(buyer(actor)?, id).await?.ok_or(Failure::NotFound)?;
        let hold = first_leg(&owed).ok_or(Failure::NotFound)?;
        Ok(Refunded { amount: hold.amount.0, is_paid_out: owed.state == TransactionState::Posted })
    }

    /// Reads the transaction that holds the amount of a refund until the bank has paid it. Blocks on a quorum.
    async fn find_owed(&self, wallet: u128, id: u128) -> Result<Option<Transaction>, Failure> {
        self.find(&self.chart.id(operation::OWED, id, &[self.chart.wallet(wallet)])).await
    }

    /// Applies the refund rule to the wallet's present lots, and returns the steps of the refund. Blocks on a quorum.
    async fn plan_refund(&self, number: u128, id: u128, confirmed_rest: u128) -> Result<Vec<Step>, Failure> {
        let wallet = self.read_wallet(number, Freshness::Linearizable).await?.value;
        rules::check_refunds_allowed(&wallet)?;
        let lot = wallet.lots.iter().find(|lot| lot.purchase == Some(id)).ok_or(NOT_REFUNDABLE)?;
        let to_person = rules::refund(&wallet, lot, &self.scheme, self.today())?;
        if lot.rest > confirmed_rest {
            return Err(REST_INCREASED.into());
        }

        let chart = &self.chart;
        let account = wallet.account.id;
        let shares = [
            item("person", to_person, code::REFUND, account, chart.payable),
            item("state", lot.rest - to_person, code::DISCOUNT, account, chart.subsidy),
        ];
        let memo = Memo { lot: lot.timestamp, used: lot.used(), ..Memo::default() };
        // A payment or a cancel since the read would have changed the lot's rest, and so the decision.
        let steps = self.steps.with_conditions([Condition::unchanged(&wallet.account)]);
        let steps = steps.with_text(memo.text(&lots::reference(account)));
        let refund = steps.pay(&chart.id(operation::REFUND, id, &[account]), shares)?;

        let owed = [item("refund", to_person, code::PAY_OUT, chart.payable, chart.trust)];
        let steps = self.steps.with_text(Memo { customer: number, ..Memo::default() }.text(""));
        Ok(vec![refund, steps.hold(&chart.id(operation::OWED, id, &[account]), owed, 0)?])
    }

    /// Pays a refund out if it is still owed. Returns `None` if the purchase wasn't refunded.
    async fn finish_refund(&self, wallet: u128, id: u128) -> Result<Option<Refunded>, Failure> {
        let Some(owed) = self.find_owed(wallet, id).await? else { return Ok(None) };
        let Some(hold) = first_leg(&owed) else { return Ok(None) };
        let is_paid_out = match owed.state {
            TransactionState::Posted => true,
            _ => match self.pay_out(hold).await {
                Ok(()) => true,
                Err(Failure::Bank(_)) => false,
                Err(failure) => return Err(failure),
            },
        };
        Ok(Some(Refunded { amount: hold.amount.0, is_paid_out }))
    }

    /// Has the bank pay what a hold owes, and then captures the hold.
    pub(crate) async fn pay_out(&self, hold: &Transfer) -> Result<(), Failure> {
        let bank_id = self.chart.bank_id(id_of(hold), self.chart.trust);
        self.bank.pay_out(bank_id, Memo::of(hold).customer, hold.amount.0).await?;
        let capture = self.steps.capture(id_of(hold), Selection::All)?;
        require_booked(&self.insist_on(Actor::Operator, vec![capture]).await?).map(drop)
    }
}
