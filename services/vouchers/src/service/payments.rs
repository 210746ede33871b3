//! Payments to merchants, by code and by card.
//!
//! ```text
//! by code ───────────────────► paid ──cancel: returned──► cancelled ◄── cancel or withdrawal before it arrives
//! by card ─► held ─capture───────┘                           ▲
//!             └──────────── cancel: voided; or expired ──────┘
//! ```
//!
//! A payment's transaction id belongs to its wallet and its merchant together. So a merchant can neither block nor see
//! a payment to another merchant.
//!
//! Not here: cancels (`cancels.rs`).

use std::cmp::Reverse;

use futures_util::future::try_join_all;
use jangbu_client::{
    AccountFilter, AccountFilterFlags, AccountId, Selection, StepStatus as Status, TransactionState, Transfer,
};

use super::{
    DIFFERENT_BODY, Execution, Failure, Vouchers, authorize, authorize_merchant,
    booking::{REFUSED_BEFORE, failure_of, first_leg},
    check_amount,
};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::code,
    ledger::{Freshness, Ledger},
    rules::{self, Refusal, refusal},
    transaction::{Memo, item, operation},
};

/// The timeout of a card hold, in seconds. A card payment is captured within days, so a week suffices.
const CARD_TIMEOUT: u32 = 7 * 24 * 3_600;
/// The most open card holds of a wallet. Holds count towards a quota of the ledger, which all wallets share.
const CARD_HOLDS_MAX: u32 = 20;
/// The most payments that the lookup of a sale returns. An honest sale has one.
const SALE_PAYMENTS_MAX: usize = 20;
/// The most payments of a sale whose state is read. It bounds the work of one call.
const SALE_LOOKUPS_MAX: usize = 200;

const PAYMENT_MINIMUM: Refusal = refusal("payment_minimum", "the amount is below the minimum payment");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Payment {
    pub id: u128,
    pub wallet: u128,
    pub merchant: u128,
    pub amount: u128,
    /// Whether the money is only held, until the merchant captures it.
    pub is_by_card: bool,
}

/// The values that identify a payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PaymentKey {
    pub id: u128,
    pub wallet: u128,
    pub merchant: u128,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PaymentState {
    Paid,
    Held,
    /// The payment was prevented, voided or returned, or its hold has expired. This state is final.
    Cancelled,
}

/// A payment as the ledger has it. The payer chose its amount and its id, so a merchant compares it with the sale.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    pub state: PaymentState,
    pub amount: u128,
    /// When the payer made it, in nanoseconds since the Unix epoch.
    pub at: u64,
}

/// The payments that a merchant has received under one id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SalePayments {
    /// The number of each wallet that has paid, and its payment. They are ordered by state, and then by amount,
    /// largest first.
    pub payments: Vec<(u128, Receipt)>,
    pub has_more: bool,
    /// Whether a wallet has withdrawn its payment of this sale, perhaps after a refusal. Another wallet can still pay.
    pub has_withdrawal: bool,
}

impl Payment {
    pub fn key(&self) -> PaymentKey {
        PaymentKey { id: self.id, wallet: self.wallet, merchant: self.merchant }
    }
}

impl PaymentState {
    pub fn name(self) -> &'static str {
        match self {
            PaymentState::Held => "held",
            PaymentState::Paid => "paid",
            PaymentState::Cancelled => "cancelled",
        }
    }
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Pays a merchant, or holds the money for a card payment. A repetition returns the present state.
    pub async fn pay(&self, actor: Actor, payment: &Payment) -> Result<(Execution, PaymentState), Failure> {
        authorize(actor == Actor::Person(payment.wallet), "only the wallet's holder can pay from it")?;
        check_amount(payment.amount)?;

        let [wallet, merchant] = self.parties(payment.key());
        let id = self.chart.id(operation::PAYMENT, payment.id, &[wallet, merchant]);
        let goods = [item("goods", payment.amount, code::PAYMENT, wallet, merchant)];
        let mut steps = self.steps.with_text(Memo::default().text(&self.sale_reference(merchant, payment.id)));
        if payment.amount < self.scheme.payment_minimum.into() {
            steps = steps.with_conditions([rules::veto(wallet)]);
        }

        let (step, state) = if payment.is_by_card {
            self.check_card_holds(wallet, &id).await?;
            (steps.hold(&id, goods, CARD_TIMEOUT)?, PaymentState::Held)
        } else {
            (steps.pay(&id, goods)?, PaymentState::Paid)
        };
        let result = self.book(vec![step]).await?;
        match result.status {
            Status::Created => Ok((Execution::Now, state)),
            Status::Exists | Status::ExistsWithDifferentBody => {
                // The payment exists, perhaps by this call, so no error may say that nothing was done.
                match self.find_payment(payment.key()).await.map_err(Failure::partly_done)? {
                    Some(_) if result.status == Status::ExistsWithDifferentBody => Err(DIFFERENT_BODY),
                    Some(receipt) => Ok((Execution::Before, receipt.state)),
                    // A withdrawal has taken the id.
                    None => Ok((Execution::Before, PaymentState::Cancelled)),
                }
            }
            // A cancel came first.
            Status::TransactionVoided => Ok((Execution::Before, PaymentState::Cancelled)),
            Status::AttemptAlreadyRefused => Err(REFUSED_BEFORE),
            Status::BelowMinBalance => Err(PAYMENT_MINIMUM.into()),
            _ => Err(failure_of(&result)),
        }
    }

    /// Refuses a new card payment if its wallet has too many open holds. Blocks on a quorum.
    async fn check_card_holds(&self, wallet: AccountId, id: &str) -> Result<(), Failure> {
        let flags = [AccountFilterFlags::DEBITS, AccountFilterFlags::OPEN, AccountFilterFlags::REVERSED];
        let filter =
            AccountFilter { flags: flags.into_iter().collect(), ..AccountFilter::newest(wallet, CARD_HOLDS_MAX) };
        let holds = self.ledger.account_transfers(&filter, Freshness::Linearizable).await?.value;
        let has_too_many = holds.next_account_filter(&filter).is_some();
        if has_too_many && self.find(id).await?.is_none() {
            return Err(Failure::TooManyHolds);
        }
        Ok(())
    }

    /// Makes sure that a payment in doubt is never booked, unless it is booked already. Returns the payment in that
    /// case.
    ///
    /// The withdrawal takes the payment's id with a record. A void would also prevent the payment, but it would release
    /// a card hold that has arrived first, and for which the merchant has handed over the goods.
    pub async fn withdraw_payment(&self, actor: Actor, key: PaymentKey) -> Result<Option<Receipt>, Failure> {
        authorize(actor == Actor::Person(key.wallet), "only the payer can withdraw a payment")?;
        let record = self.steps.pay(&self.payment_id(key), [self.chart.record()])?;
        // Payments are sent only as attempt 1. So any stored result prevents the payment, even a refusal.
        let result = self.book(vec![record]).await?;
        match result.status {
            Status::ExistsWithDifferentBody => self.find_payment(key).await,
            _ if result.booked || result.refusal.is_some() => self.report_unpaid(key).await.map(|()| None),
            _ => Err(failure_of(&result)),
        }
    }

    /// Books a record by which the merchant learns that a payment will never be booked. The record has an id of its
    /// own, because a refusal may have taken the payment's id.
    async fn report_unpaid(&self, key: PaymentKey) -> Result<(), Failure> {
        let [wallet, merchant] = self.parties(key);
        let id = self.chart.id(operation::UNPAID, key.id, &[wallet, merchant]);
        let steps = self.steps.with_text(Memo::default().text(&self.sale_reference(merchant, key.id)));
        let record = steps.pay(&id, [self.chart.record()])?;
        let result = self.insist_on(Actor::Person(key.wallet), vec![record]).await.map_err(Failure::partly_done)?;
        // A refusal, such as for a frozen budget, must not hide from the payer that the payment is withdrawn.
        if !result.booked {
            tracing::warn!(status = %result.status, "failed to report a withdrawal to its merchant");
        }
        Ok(())
    }

    /// Reads a payment. Blocks on a quorum.
    pub async fn receipt(&self, actor: Actor, key: PaymentKey) -> Result<Receipt, Failure> {
        let readers = [Actor::Person(key.wallet), Actor::Merchant(key.merchant), Actor::Operator];
        authorize(readers.contains(&actor), "only the payer, the merchant or the operator can read a payment")?;
        self.find_payment(key).await?.ok_or(Failure::NotFound)
    }

    /// Finds the payments of a sale whose id the merchant chose, from any wallet. Blocks on a quorum.
    pub async fn sale_payments(&self, actor: Actor, merchant: u128, id: u128) -> Result<SalePayments, Failure> {
        authorize_merchant(actor, merchant)?;
        let reference = self.sale_reference(self.chart.merchant(merchant), id);
        let mut legs = self.find_all(self.by_reference(&reference)).await?;
        let has_withdrawal = legs.iter().any(|leg| leg.code == code::RECORD);
        legs.retain(|leg| leg.code != code::RECORD);
        let has_more = legs.len() > SALE_PAYMENTS_MAX;
        legs.sort_by_key(|leg| Reverse(leg.amount));
        legs.truncate(SALE_LOOKUPS_MAX);

        let found = try_join_all(legs.iter().map(|leg| self.sale_payment(leg, merchant, id))).await?;
        let mut payments: Vec<(u128, Receipt)> = found.into_iter().flatten().collect();
        // With this order, neither small, held nor cancelled payments can hide the payment of the full amount.
        payments.sort_by_key(|(_, receipt)| (receipt.state, Reverse(receipt.amount)));
        payments.truncate(SALE_PAYMENTS_MAX);
        Ok(SalePayments { payments, has_more, has_withdrawal })
    }

    /// Returns the number of the wallet that a leg debits, and that wallet's payment of a sale. Blocks on a quorum.
    async fn sale_payment(&self, leg: &Transfer, merchant: u128, id: u128) -> Result<Option<(u128, Receipt)>, Failure> {
        let payer = self.ledger.accounts(&[leg.debit_account_id], Freshness::Linearizable).await?.value.pop();
        let wallet = payer.ok_or(Failure::NotFound)?.user_data_128;
        let receipt = self.find_payment(PaymentKey { id, wallet, merchant }).await?;
        Ok(receipt.map(|receipt| (wallet, receipt)))
    }

    /// Completes a card payment. Its state then is paid, or cancelled.
    pub async fn capture(&self, actor: Actor, key: PaymentKey) -> Result<Receipt, Failure> {
        authorize_payee(actor, key)?;
        let receipt = self.find_payment(key).await?.ok_or(Failure::NotFound)?;
        if receipt.state != PaymentState::Held {
            return Ok(receipt);
        }

        let capture = self.steps.capture(&self.payment_id(key), Selection::All)?;
        let result = self.insist_on(actor, vec![capture]).await?;
        match result.state {
            _ if result.status == Status::Created => Ok(Receipt { state: PaymentState::Paid, ..receipt }),
            Some(TransactionState::Held) => Err(failure_of(&result)),
            // Another call has captured or cancelled the payment, or the hold has expired.
            _ => self.find_payment(key).await.map_err(Failure::partly_done)?.ok_or(Failure::NotFound),
        }
    }

    /// Reads a payment. Returns `None` if no money was ever paid or held. Blocks on a quorum.
    async fn find_payment(&self, key: PaymentKey) -> Result<Option<Receipt>, Failure> {
        let Some(payment) = self.find(&self.payment_id(key)).await? else { return Ok(None) };
        let Some(leg) = first_leg(&payment).filter(|leg| leg.code == code::PAYMENT) else { return Ok(None) };
        let state = match payment.state {
            TransactionState::Held => PaymentState::Held,
            TransactionState::Posted if self.find(&self.cancel_id(key)).await?.is_none() => PaymentState::Paid,
            TransactionState::Posted | TransactionState::Voided | TransactionState::Expired => PaymentState::Cancelled,
        };
        Ok(Some(Receipt { state, amount: leg.amount.0, at: leg.timestamp }))
    }

    pub(super) fn payment_id(&self, key: PaymentKey) -> String {
        self.chart.id(operation::PAYMENT, key.id, &self.parties(key))
    }

    pub(super) fn cancel_id(&self, key: PaymentKey) -> String {
        self.chart.id(operation::CANCEL, key.id, &self.parties(key))
    }

    /// Returns the accounts of a payment's wallet and merchant.
    pub(super) fn parties(&self, key: PaymentKey) -> [AccountId; 2] {
        [self.chart.wallet(key.wallet), self.chart.merchant(key.merchant)]
    }

    /// Returns the reference by which a merchant finds a payment without knowing the payer.
    fn sale_reference(&self, merchant: AccountId, id: u128) -> String {
        self.chart.id("sale", id, &[merchant])
    }
}

/// Admits a payment's merchant and the operator. The payer would keep the goods and take the money back.
pub(super) fn authorize_payee(actor: Actor, key: PaymentKey) -> Result<(), Failure> {
    let is_allowed = actor == Actor::Merchant(key.merchant) || actor == Actor::Operator;
    authorize(is_allowed, "only the merchant or the operator can capture or cancel a payment")
}
