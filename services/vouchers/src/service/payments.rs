//! Payments to merchants, by code and by card.
//!
//! ```text
//! by code ───────────────────► paid ──cancel: returned──► cancelled ◄── cancel before the payment arrives
//! by card ─► held ─capture───────┘                           ▲
//!             └──────────── cancel: voided; or expired ──────┘
//! ```
//!
//! A payment is a chain of two transfers. The id of the money is derived from the wallet and the caller's id, so a person uses an id
//! once. The id of the *claim* before it is also derived from the merchant. A cancel burns or finds only the claim: so it stops a
//! payment that is still on its way, and a merchant can neither block nor see a payment to another.

use jangbu_client::{AccountFlags, CreateTransferStatus as Status, Transfer, TransferFlags};

use super::{Burnt, FROZEN, Failure, Made, NO_MERCHANT, Vouchers, authorize, check_amount, is_taken};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::{Kind, chain, code},
    ledger::Ledger,
    rules::{Credit, Refusal},
    terms::Day,
};

/// A card payment is captured within days; after a week its money is free again. In seconds.
const CARD_TIMEOUT: u32 = 7 * 24 * 3_600;

const NO_MONEY: Refusal = Refusal { reason: "insufficient_balance", detail: "the wallet holds less than that" };
const PAYMENT_MINIMUM: Refusal =
    Refusal { reason: "payment_minimum", detail: "the amount is below the smallest payment" };
const IN_DEBT: Refusal = Refusal {
    reason: "merchant_balance",
    detail: "a merchant with a debt can't cancel a sale that was due: ask the operator",
};
const HAS_LIMIT: Refusal =
    Refusal { reason: "merchant_balance", detail: "a merchant with an overdraft limit can't cancel: ask the operator" };
const NO_WALLET: Refusal = Refusal { reason: "no_such_wallet", detail: "there is no such wallet" };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Payment {
    pub id: u128,
    pub wallet: u128,
    pub merchant: u128,
    pub amount: u128,
    /// Only held, until it is captured.
    pub is_by_card: bool,
}

/// Names a payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PaymentKey {
    pub id: u128,
    pub wallet: u128,
    pub merchant: u128,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PaymentState {
    Held,
    Paid,
    /// It doesn't stand and never will; also a hold that has expired.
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
    pub async fn pay(&self, actor: Actor, payment: &Payment) -> Result<(Made, PaymentState), Failure> {
        authorize(actor == Actor::Person(payment.wallet), "only the holder of a wallet pays from it")?;
        check_amount(payment.amount)?;
        let [claim, money] = self.payment_transfers(payment.key(), payment.amount);
        // If the id was used before, perhaps under a lower minimum, the chain below makes nothing and reports that use.
        if payment.amount < u128::from(self.scheme.payment_minimum)
            && let Burnt::Now = self.burn(money.id).await?
        {
            return Err(PAYMENT_MINIMUM.into());
        }
        let (money, state) = match payment.is_by_card {
            true => (Transfer { flags: TransferFlags::PENDING, timeout: CARD_TIMEOUT, ..money }, PaymentState::Held),
            false => (money, PaymentState::Paid),
        };
        match self.create_chain(&chain([claim.clone(), money.clone()])).await? {
            Ok(()) => Ok((Made::Now, state)),
            Err((0, Status::IdAlreadyFailed)) => Ok((Made::Before, PaymentState::Cancelled)),
            Err((0, Status::Exists)) => self.repeat_payment(payment, &money).await,
            Err((0, status)) => Err(Failure::unexpected(&claim, status)),
            Err((_, Status::ExceedsCredits)) => Err(NO_MONEY.into()),
            Err((_, Status::DebitAccountNotFound)) => Err(NO_WALLET.into()),
            Err((_, Status::CreditAccountNotFound)) => Err(NO_MERCHANT.into()),
            Err((_, status)) if is_taken(status) => Err(Failure::Conflict("exists_with_different_fields")),
            Err((_, status)) => Err(Failure::of_status(&money, status)),
        }
    }

    async fn repeat_payment(&self, payment: &Payment, money: &Transfer) -> Result<(Made, PaymentState), Failure> {
        // The payment stands, perhaps by this call: no error may say that nothing was done.
        let found = self.find_payment(payment.key()).await.map_err(Failure::partly_done)?;
        let (found, state) = found.ok_or_else(|| Failure::unexpected(money, Status::Exists))?;
        if (found.amount, found.flags) != (money.amount, money.flags) {
            return Err(Failure::Conflict("exists_with_different_fields"));
        }
        Ok((Made::Before, state))
    }

    /// Reads a payment, with a quorum.
    pub async fn receipt(&self, actor: Actor, key: PaymentKey) -> Result<Receipt, Failure> {
        let readers = [Actor::Person(key.wallet), Actor::Merchant(key.merchant), Actor::Operator];
        authorize(readers.contains(&actor), "only its payer, its merchant or the operator reads a payment")?;
        let (money, state) = self.find_payment(key).await?.ok_or(Failure::NotFound)?;
        Ok(Receipt { state, amount: money.amount.0, at: money.timestamp })
    }

    /// Completes a card payment. Its state then is paid, or cancelled.
    pub async fn capture(&self, actor: Actor, key: PaymentKey) -> Result<Receipt, Failure> {
        authorize_payee(actor, key)?;
        let (money, mut state) = self.find_payment(key).await?.ok_or(Failure::NotFound)?;
        if state == PaymentState::Held {
            state = self.post_hold(key, &money).await?;
        }
        Ok(Receipt { state, amount: money.amount.0, at: money.timestamp })
    }

    async fn post_hold(&self, key: PaymentKey, money: &Transfer) -> Result<PaymentState, Failure> {
        let post = self.chart.post(money);
        match self.create(&post).await? {
            Status::Created => Ok(PaymentState::Paid),
            Status::PendingTransferAlreadyVoided | Status::PendingTransferExpired => Ok(PaymentState::Cancelled),
            // Another call was faster, and a cancel may have followed it.
            Status::Exists => {
                Ok(self.find_payment(key).await.map_err(Failure::partly_done)?.ok_or(Failure::NotFound)?.1)
            }
            status => Err(Failure::of_status(&post, status)),
        }
    }

    /// Makes sure that a payment doesn't stand: it is never made, or its money is released or given back. For the operator, what a
    /// merchant can't give back is advanced, and is its debt.
    pub async fn cancel_payment(&self, actor: Actor, key: PaymentKey) -> Result<(), Failure> {
        authorize_payee(actor, key)?;
        let [claim, _] = self.payment_transfers(key, 0);
        if let Burnt::Now | Burnt::Before = self.burn(claim.id).await? {
            return Ok(());
        }
        let (money, state) =
            self.find_payment(key).await?.ok_or_else(|| Failure::unexpected(&claim, Status::Exists))?;
        if state == PaymentState::Cancelled {
            return Ok(());
        }
        if state == PaymentState::Held {
            let void = self.chart.void(&money);
            match self.create(&void).await? {
                Status::Created | Status::Exists | Status::PendingTransferExpired => return Ok(()),
                Status::PendingTransferAlreadyPosted => {}
                status => return Err(Failure::unexpected(&void, status)),
            }
        }
        let (merchant, amount) = (money.credit_account_id, money.amount.0);
        let from = |from| Credit { from, amount, code: code::RETURN, claim: self.return_claim(&money) };
        let returned = match self.check_return(&money).await {
            Ok(()) => self.credit(key.wallet, &from(merchant)).await,
            refused => refused,
        };
        match returned {
            // Never for the merchant itself: with a customer it could keep the money twice.
            Err(Failure::Refused(_)) if actor == Actor::Operator => {
                self.credit(key.wallet, &from(Kind::MerchantDebt.beside(merchant))).await
            }
            returned => returned,
        }
    }

    /// Checks what the ledger doesn't when a merchant gives a payment back.
    async fn check_return(&self, money: &Transfer) -> Result<(), Failure> {
        let ids =
            [Kind::MerchantPaper, Kind::MerchantDebt, Kind::Merchant].map(|kind| kind.beside(money.credit_account_id));
        for account in self.ledger.accounts(&ids).await? {
            if account.id == ids[0] && account.flags.contains(AccountFlags::FROZEN) {
                return Err(FROZEN.into());
            }
            // The ledger would let it give back what was paid out, and no debt would be booked.
            if account.id == ids[2] && !account.limit.is_zero() {
                return Err(HAS_LIMIT.into());
            }
            // Its new sales would go to a friend, and never repay the debt.
            let is_in_debt = account.id == ids[1] && account.debits_posted > account.credits_posted;
            if is_in_debt && self.was_due(money).await? {
                return Err(IN_DEBT.into());
            }
        }
        Ok(())
    }

    /// Returns whether the payout day of a paid payment has come. May block on a quorum.
    async fn was_due(&self, money: &Transfer) -> Result<bool, Failure> {
        self.check_clock().await?;
        Ok(self.scheme.payout_day(self.day_of_sale(money).await?) <= self.today())
    }

    /// The day from which a paid payment counts for settlement: for a card payment that of its capture. May block on a quorum.
    async fn day_of_sale(&self, money: &Transfer) -> Result<Day, Failure> {
        if !money.flags.contains(TransferFlags::PENDING) {
            return Ok(Day::at(money.timestamp));
        }
        let post = [self.chart.post(money)];
        Ok(Day::at(self.look_up(&post).await?.require(&post[0])?.timestamp))
    }

    /// Returns the money of a payment and its state, if the payment was made to this merchant.
    async fn find_payment(&self, key: PaymentKey) -> Result<Option<(Transfer, PaymentState)>, Failure> {
        let [claim, money] = self.payment_transfers(key, 0);
        let (post, void, returned) = (self.chart.post(&money), self.chart.void(&money), self.return_claim(&money));
        let expected = [claim, money, post, void, returned];
        let found = self.look_up(&expected).await?;
        let [claim, money, post, void, returned] = expected;
        if found.get(&claim)?.is_none() {
            return Ok(None);
        }
        let money = found.require(&money)?;
        let state = if found.get(&void)?.is_some() || found.get(&returned)?.is_some() {
            PaymentState::Cancelled
        } else if found.get(&post)?.is_some() || !money.flags.contains(TransferFlags::PENDING) {
            PaymentState::Paid
        } else if money.expires_at().is_some_and(|at| at <= found.log_time) {
            PaymentState::Cancelled
        } else {
            PaymentState::Held
        };
        Ok(Some((money, state)))
    }

    /// The claim and the money of a payment.
    fn payment_transfers(&self, key: PaymentKey, amount: u128) -> [Transfer; 2] {
        let (wallet, merchant) = (self.chart.wallet(key.wallet), self.chart.merchant(key.merchant));
        let money = self.chart.payment(wallet, merchant, key.id, amount);
        [self.chart.claim(self.chart.claim_id(money.id, merchant), key.id), money]
    }

    fn return_claim(&self, money: &Transfer) -> Transfer {
        self.chart.claim(self.chart.return_id(money.id), money.user_data_128)
    }
}

/// Never the payer, who would keep the goods and take the money back.
fn authorize_payee(actor: Actor, key: PaymentKey) -> Result<(), Failure> {
    let is_allowed = actor == Actor::Merchant(key.merchant) || actor == Actor::Operator;
    authorize(is_allowed, "only its merchant or the operator captures or cancels a payment")
}
