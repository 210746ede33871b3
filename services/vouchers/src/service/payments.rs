//! Payments to merchants, by code and by card.
//!
//! ```text
//! by code ───────────────────► paid ──cancel: returned──► cancelled ◄── cancel before the payment arrives
//! by card ─► held ─capture───────┘                           ▲
//!             └──────────── cancel: voided; or expired ──────┘
//! ```
//!
//! A payment is a chain of two transfers. The id of the money is derived from the wallet and the caller's id, so a
//! person uses an id once. The id of the *claim* before it is also derived from the merchant. A cancel burns or finds
//! only the claim: so it stops a payment that is still on its way, and a merchant can neither block nor see a payment
//! to another.
//!
//! Terms
//! * A *chain* is a series of linked transfers, of which all are made or none.
//! * A *claim* is a transfer of 0 whose id is derived from its operation. The ledger takes an id once, so a chain with
//!   a claim is made at most once.
//! * An id is *burnt* if the ledger has refused a transfer with it, and will never accept it.

use jangbu_client::{AccountFlags, CreateTransferStatus as Status, Transfer, TransferFlags};

use super::{Burnt, Execution, FROZEN, Failure, NO_MERCHANT, Vouchers, authorize, check_amount, is_taken};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::{Kind, chain, code},
    ledger::Ledger,
    rules::{Credit, Refusal},
    terms::Day,
};

/// The timeout of a card hold, in seconds. A card payment is captured within days, so a week suffices.
const CARD_TIMEOUT: u32 = 7 * 24 * 3_600;
/// The index of the claim in a payment's chain.
const CLAIM: usize = 0;

const NO_MONEY: Refusal = Refusal { reason: "insufficient_balance", detail: "the wallet holds less than that" };
const PAYMENT_MINIMUM: Refusal =
    Refusal { reason: "payment_minimum", detail: "the amount is below the smallest payment" };
const IN_DEBT: Refusal = Refusal {
    reason: "merchant_balance",
    detail: "a merchant with a debt can't cancel a sale that was due: ask the operator",
};
const HAS_LIMIT: Refusal =
    Refusal { reason: "merchant_balance", detail: "a merchant with an overdraft limit can't cancel: ask the operator" };
const CANCEL_PERIOD_OVER: Refusal = Refusal {
    reason: "cancel_period_over",
    detail: "the sale is too old for its merchant to cancel: ask the operator",
};
const NO_WALLET: Refusal = Refusal { reason: "no_such_wallet", detail: "there is no such wallet" };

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PaymentState {
    Held,
    Paid,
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

/// The result of a payment's lookup.
struct FoundPayment {
    money: Transfer,
    state: PaymentState,
    /// The cluster's time as of the last write before the lookup, in nanoseconds since the Unix epoch.
    log_time: u64,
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
        authorize(actor == Actor::Person(payment.wallet), "only the holder of a wallet pays from it")?;
        check_amount(payment.amount)?;

        let [claim, mut money] = self.payment_transfers(payment.key(), payment.amount);
        // If the id was used before, perhaps under a lower minimum, the chain below makes nothing and reports that use.
        if payment.amount < u128::from(self.scheme.payment_minimum)
            && let Burnt::Now = self.burn(money.id).await?
        {
            return Err(PAYMENT_MINIMUM.into());
        }
        if payment.is_by_card {
            money.flags = TransferFlags::PENDING;
            money.timeout = CARD_TIMEOUT;
        }

        match self.create_chain(&chain([claim.clone(), money.clone()])).await? {
            Ok(()) if payment.is_by_card => Ok((Execution::Now, PaymentState::Held)),
            Ok(()) => Ok((Execution::Now, PaymentState::Paid)),
            // A cancel has come first, and has burnt the claim.
            Err((CLAIM, Status::IdAlreadyFailed)) => Ok((Execution::Before, PaymentState::Cancelled)),
            Err((CLAIM, Status::Exists)) => self.repeat_payment(payment, &money).await,
            Err((CLAIM, status)) => Err(Failure::unexpected(&claim, status)),
            Err((_, Status::ExceedsCredits)) => Err(NO_MONEY.into()),
            Err((_, Status::DebitAccountNotFound)) => Err(NO_WALLET.into()),
            Err((_, Status::CreditAccountNotFound)) => Err(NO_MERCHANT.into()),
            Err((_, status)) if is_taken(status) => Err(Failure::Conflict("exists_with_different_fields")),
            Err((_, status)) => Err(Failure::of_status(&money, status)),
        }
    }

    /// Returns the state of a payment that exists. Fails with a conflict if it has another amount or method.
    async fn repeat_payment(&self, payment: &Payment, money: &Transfer) -> Result<(Execution, PaymentState), Failure> {
        // The payment exists, perhaps by this call: no error may say that nothing was done.
        let found = self.find_payment(payment.key()).await.map_err(Failure::partly_done)?;
        let FoundPayment { money: found, state, .. } =
            found.ok_or_else(|| Failure::unexpected(money, Status::Exists))?;
        if found.amount != money.amount || found.flags != money.flags {
            return Err(Failure::Conflict("exists_with_different_fields"));
        }
        Ok((Execution::Before, state))
    }

    /// Reads a payment, with a quorum.
    pub async fn receipt(&self, actor: Actor, key: PaymentKey) -> Result<Receipt, Failure> {
        let readers = [Actor::Person(key.wallet), Actor::Merchant(key.merchant), Actor::Operator];
        authorize(readers.contains(&actor), "only its payer, its merchant or the operator reads a payment")?;
        let FoundPayment { money, state, .. } = self.find_payment(key).await?.ok_or(Failure::NotFound)?;
        Ok(Receipt { state, amount: money.amount.0, at: money.timestamp })
    }

    /// Completes a card payment. Its state then is paid, or cancelled.
    pub async fn capture(&self, actor: Actor, key: PaymentKey) -> Result<Receipt, Failure> {
        authorize_payee(actor, key)?;
        let FoundPayment { money, mut state, .. } = self.find_payment(key).await?.ok_or(Failure::NotFound)?;
        if state == PaymentState::Held {
            state = self.post_hold(key, &money).await?;
        }
        Ok(Receipt { state, amount: money.amount.0, at: money.timestamp })
    }

    /// Posts a card hold, and returns the payment's state afterwards.
    async fn post_hold(&self, key: PaymentKey, money: &Transfer) -> Result<PaymentState, Failure> {
        let post = self.chart.post(money);
        match self.create(&post).await? {
            Status::Created => Ok(PaymentState::Paid),
            Status::PendingTransferAlreadyVoided | Status::PendingTransferExpired => Ok(PaymentState::Cancelled),
            // Another call was faster, and a cancel may have followed it.
            Status::Exists => {
                let found = self.find_payment(key).await.map_err(Failure::partly_done)?;
                Ok(found.ok_or(Failure::NotFound)?.state)
            }
            status => Err(Failure::of_status(&post, status)),
        }
    }

    /// Cancels a payment in any state. A payment that hasn't arrived is prevented, a hold is voided, and money that was
    /// paid is returned. After `merchant_cancel_days`, only the operator can have the money returned.
    pub async fn cancel_payment(&self, actor: Actor, key: PaymentKey) -> Result<(), Failure> {
        authorize_payee(actor, key)?;
        let [claim, _] = self.payment_transfers(key, 0);
        if let Burnt::Now | Burnt::Before = self.burn(claim.id).await? {
            return Ok(());
        }
        let FoundPayment { money, state, log_time } =
            self.find_payment(key).await?.ok_or_else(|| Failure::unexpected(&claim, Status::Exists))?;
        if state == PaymentState::Cancelled {
            return Ok(());
        }
        if state == PaymentState::Held {
            let void = self.chart.void(&money);
            match self.create(&void).await? {
                Status::Created | Status::Exists | Status::PendingTransferExpired => return Ok(()),
                // A capture has come in between.
                Status::PendingTransferAlreadyPosted => {}
                status => return Err(Failure::unexpected(&void, status)),
            }
        }
        if actor != Actor::Operator {
            // The burn above was a write, so log time is current, and an instance with a wrong clock can still cancel.
            self.check_cancel_period(&money, Day::at(log_time)).await?;
        }
        self.return_payment(actor, key.wallet, &money).await
    }

    /// Refuses a merchant's cancel of an old sale. Money at a friendly shop counts as used and lies outside the
    /// holding cap, so the period limits how long one payment can park it there. May block on a quorum.
    async fn check_cancel_period(&self, money: &Transfer, today: Day) -> Result<(), Failure> {
        let sold = self.day_of_sale(money).await?;
        let last_day = sold.plus_days(self.scheme.merchant_cancel_days);
        if today > last_day {
            return Err(CANCEL_PERIOD_OVER.into());
        }
        Ok(())
    }

    /// Returns a paid payment to its wallet, from the merchant's sales. If that is refused and the actor is the
    /// operator, the money is advanced, and becomes the merchant's debt.
    async fn return_payment(&self, actor: Actor, wallet: u128, money: &Transfer) -> Result<(), Failure> {
        let merchant = money.credit_account_id;
        let credit_from =
            |from| Credit { from, amount: money.amount.0, code: code::RETURN, claim: self.return_claim(money) };
        let returned = match self.check_return(money).await {
            Ok(()) => self.credit(wallet, &credit_from(merchant)).await,
            refused => refused,
        };
        match returned {
            // A merchant can't ask for an advance itself: together with a customer, it could get the money twice.
            Err(Failure::Refused(_)) if actor == Actor::Operator => {
                self.credit(wallet, &credit_from(Kind::MerchantDebt.beside(merchant))).await
            }
            returned => returned,
        }
    }

    /// Refuses a return from a merchant's sales in the cases that the ledger wouldn't refuse. Blocks on a quorum.
    async fn check_return(&self, money: &Transfer) -> Result<(), Failure> {
        let sales = money.credit_account_id;
        let paper = Kind::MerchantPaper.beside(sales);
        let debt = Kind::MerchantDebt.beside(sales);
        for account in self.ledger.accounts(&[paper, debt, sales]).await? {
            if account.id == paper && account.flags.contains(AccountFlags::FROZEN) {
                return Err(FROZEN.into());
            }
            // With an overdraft limit, a merchant could return what was paid out, and no debt would be booked.
            if account.id == sales && !account.limit.is_zero() {
                return Err(HAS_LIMIT.into());
            }
            // By cancelling a friend's old payments, a merchant could pass on the new sales that should repay its debt.
            let is_in_debt = account.id == debt && account.debits_posted > account.credits_posted;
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

    /// Returns the day from which a paid payment counts for settlement: for a card payment that of its capture. May
    /// block on a quorum.
    async fn day_of_sale(&self, money: &Transfer) -> Result<Day, Failure> {
        if !money.flags.contains(TransferFlags::PENDING) {
            return Ok(Day::at(money.timestamp));
        }
        let post = [self.chart.post(money)];
        let capture = self.look_up(&post).await?.require(&post[0])?;
        Ok(Day::at(capture.timestamp))
    }

    /// Returns the money of a payment and its state, if the payment was made to this merchant.
    async fn find_payment(&self, key: PaymentKey) -> Result<Option<FoundPayment>, Failure> {
        let [claim, money] = self.payment_transfers(key, 0);
        let post = self.chart.post(&money);
        let void = self.chart.void(&money);
        let returned = self.return_claim(&money);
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
        Ok(Some(FoundPayment { money, state, log_time: found.log_time }))
    }

    /// Returns the claim and the money of a payment.
    fn payment_transfers(&self, key: PaymentKey, amount: u128) -> [Transfer; 2] {
        let wallet = self.chart.wallet(key.wallet);
        let merchant = self.chart.merchant(key.merchant);
        let money = self.chart.payment(wallet, merchant, key.id, amount);
        [self.chart.claim(self.chart.claim_id(money.id, merchant), key.id), money]
    }

    fn return_claim(&self, money: &Transfer) -> Transfer {
        self.chart.claim(self.chart.return_id(money.id), money.user_data_128)
    }
}

/// Admits a payment's merchant and the operator. The payer would keep the goods and take the money back.
fn authorize_payee(actor: Actor, key: PaymentKey) -> Result<(), Failure> {
    let is_allowed = actor == Actor::Merchant(key.merchant) || actor == Actor::Operator;
    authorize(is_allowed, "only its merchant or the operator captures or cancels a payment")
}
