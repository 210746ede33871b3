//! Purchases of vouchers, digital or on paper. A hold reserves the purchase while the bank takes the price.
//!
//! ```text
//! hold ─► the bank takes the price ─► capture
//!   └───► refused, or abandoned ────► void, linked to the hold of a reversal ─► the bank reverses ─► void
//! ```
//!
//! The hold has no timeout, so it stays open until the service has dealt with the bank. That is how recovery finds it.

use jangbu_client::{
    Account, AccountFlags, AccountId, Condition, QueryFilter, Selection, StepStatus as Status, TransactionState,
    Transfer,
};

use super::{
    DIFFERENT_BODY, Execution, Failure, Vouchers, authorize,
    booking::{FROZEN, REFUSED_BEFORE, failure_of, require_booked},
    check_amount,
    wallets::check_account,
};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::{Kind, code},
    ledger::{Freshness, Ledger},
    lots::{self, Lot},
    note::Serial,
    rules::{self, Refusal, refusal},
    terms::Day,
    transaction::{Memo, id_of, item, number_of, operation},
};

const PURCHASE_MINIMUM: Refusal = refusal("purchase_minimum", "the amount is below the minimum purchase");
const PRICE_INCREASED: Refusal =
    refusal("price_increased", "the price is higher than the price that was confirmed, and nothing was charged");
pub(super) const BANK_REFUSED: Refusal =
    refusal("bank_refused", "the bank didn't make the payment, and nothing was charged");
pub(super) const NOTE_UNAVAILABLE: Refusal =
    refusal("note_unavailable", "one of the notes has already been sold or cancelled");

/// A purchase that the bank has paid for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Purchase {
    pub amount: u128,
    /// The state's share of `amount`.
    pub subsidy: u128,
    pub day: Day,
    pub is_refunded: bool,
}

impl Purchase {
    /// Reads a purchase from its leg that credits the buyer.
    pub(crate) fn of(leg: &Transfer) -> Purchase {
        let memo = Memo::of(leg);
        Purchase { amount: leg.amount.0, subsidy: memo.subsidy, day: memo.day(), is_refunded: false }
    }

    /// Returns what the person pays.
    pub fn price(&self) -> u128 {
        self.amount.saturating_sub(self.subsidy)
    }
}

/// How far a purchase has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PurchaseState {
    /// The purchase is reserved. It may yet be completed or given up.
    Pending,
    Done(Purchase),
    /// The purchase was given up, and can never be completed. The bank returns anything that it took.
    Failed,
}

/// What a person wants to buy.
pub(super) struct Order<'a> {
    /// The caller's id.
    pub(super) id: u128,
    /// The wallet, or for paper the buyer's account.
    pub(super) account: Account,
    pub(super) amount: u128,
    /// The notes that are sold. There are none in a digital purchase.
    pub(super) notes: &'a [Serial],
    pub(super) memo: Memo,
    pub(super) conditions: Vec<Condition>,
    /// The refusal that a veto among the conditions stands for, in this call or in an earlier one.
    pub(super) veto_reason: Refusal,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Sells vouchers: the person's bank pays the price, the state the rest. A repetition returns the present state.
    ///
    /// `confirmed_price` is the most that the bank may take, in won. A repetition of a booked purchase ignores it.
    pub async fn purchase(
        &self,
        actor: Actor,
        id: u128,
        wallet: u128,
        amount: u128,
        confirmed_price: u128,
    ) -> Result<(Execution, Purchase), Failure> {
        authorize(actor == Actor::Person(wallet), "only the wallet's holder can buy vouchers for it")?;
        check_amount(amount)?;
        // An amount that no terms ever allowed can't be the retry of a purchase, so its refusal needn't be stored.
        if self.scheme.terms.iter().all(|terms| amount < terms.purchase_minimum.into()) {
            return Err(PURCHASE_MINIMUM.into());
        }
        // The ledger would check the budget first, so its refusals of huge amounts would reveal the budget's balance.
        if self.scheme.terms.iter().all(|terms| amount > terms.purchase_limit.into()) {
            return Err(rules::PURCHASE_LIMIT.into());
        }
        self.check_clock().await?;

        let account_id = self.chart.wallet(wallet);
        let (account, is_imported) =
            tokio::try_join!(biased; self.open_buyer(Kind::Wallet, wallet), self.is_imported(account_id, id))?;
        if is_imported {
            return Err(DIFFERENT_BODY);
        }

        let today = self.today();
        let terms = self.scheme.on(today);
        let bought = self.bought_this_month(&account, today).await?;
        let mut conditions =
            vec![rules::holding_cap(account_id, terms), rules::monthly_limit(&account, bought, terms.purchase_limit)];
        let subsidy = terms.subsidy(amount);
        let is_too_small = amount < terms.purchase_minimum.into();
        if is_too_small || amount - subsidy > confirmed_price {
            conditions.insert(0, rules::veto(account_id));
        }
        let veto_reason = if is_too_small { PURCHASE_MINIMUM } else { PRICE_INCREASED };
        let memo = Memo { customer: wallet, day: today.0, subsidy, ..Memo::default() };
        let order = Order { id, account, amount, notes: &[], memo, conditions, veto_reason };
        let (execution, mut purchase) = self.buy(order).await?;

        if execution == Execution::Before {
            purchase.is_refunded = self.is_refunded(account_id, id).await.map_err(Failure::partly_done)?;
        }
        Ok((execution, purchase))
    }

    /// Reads one of the actor's digital purchases, and neither books nor continues it. Blocks on a quorum.
    pub async fn find_purchase(&self, actor: Actor, id: u128) -> Result<PurchaseState, Failure> {
        let wallet = self.chart.wallet(buyer(actor)?);
        let found = self.find(&self.chart.id(operation::PURCHASE, id, &[wallet])).await?.ok_or(Failure::NotFound)?;
        let hold = found.steps.first().and_then(|step| step.legs.last()).ok_or(Failure::NotFound)?;
        Ok(match found.state {
            TransactionState::Held => PurchaseState::Pending,
            TransactionState::Posted => {
                PurchaseState::Done(Purchase { is_refunded: self.is_refunded(wallet, id).await?, ..Purchase::of(hold) })
            }
            TransactionState::Voided | TransactionState::Expired => PurchaseState::Failed,
        })
    }

    async fn is_refunded(&self, wallet: AccountId, id: u128) -> Result<bool, Failure> {
        Ok(self.find(&self.chart.id(operation::REFUND, id, &[wallet])).await?.is_some())
    }

    /// Reads the account that a person's purchase credits, and opens it if it is new. Blocks on a quorum.
    pub(super) async fn open_buyer(&self, kind: Kind, number: u128) -> Result<Account, Failure> {
        let new = self.chart.account(kind, number);
        let ids = [new.id, self.chart.trust, self.chart.subsidy];
        let found = self.ledger.accounts(&ids, Freshness::Linearizable).await?.value;

        // The ledger would refuse the purchase too, but that refusal is final, and wouldn't show in the status.
        let is_frozen_source = |found: &&Account| found.id != new.id && found.flags.contains(AccountFlags::FROZEN);
        if let Some(source) = found.iter().find(is_frozen_source) {
            return Err(Failure::Unexpected(format!("the service's own account {} is frozen", source.id)));
        }
        match found.into_iter().find(|found| found.id == new.id) {
            Some(found) => check_account(found, &new),
            None => self.open_accounts(std::slice::from_ref(&new)).await.map(|()| new),
        }
    }

    /// Sums the complete purchases of this month, including those that were refunded since. Blocks on a quorum.
    pub(super) async fn bought_this_month(&self, account: &Account, today: Day) -> Result<u128, Failure> {
        // A purchase counts in the month of the day in its memo. The margin of a day allows for clocks that differ.
        let timestamp_min = today.first_of_month().previous().map_or(0, Day::start);
        let filter = QueryFilter { timestamp_min, ..self.by_reference(&lots::reference(account.id)) };
        let mut bought = 0;
        for credit in self.find_all(filter).await?.iter().filter(|leg| leg.credit_account_id == account.id) {
            let lot = Lot::of(&self.chart, credit);
            if lot.purchase.is_some() && lot.day.month() == today.month() {
                bought += lot.amount;
            }
        }
        Ok(bought)
    }

    /// Reserves an order and completes it, or continues the purchase that an earlier call has reserved.
    pub(super) async fn buy(&self, order: Order<'_>) -> Result<(Execution, Purchase), Failure> {
        let chart = &self.chart;
        let is_digital = order.notes.is_empty();
        let code = if is_digital { code::PURCHASE } else { code::PAPER_SALE };
        let items = [
            item("discount", order.memo.subsidy, code::DISCOUNT, chart.subsidy, chart.trust),
            item("vouchers", order.amount, code, chart.trust, order.account.id),
        ];
        let id = chart.id(operation::PURCHASE, order.id, &[order.account.id]);
        let steps = self.steps.with_text(order.memo.text("")).with_conditions(order.conditions).with_legs();
        let result = self.book(vec![steps.hold(&id, items, 0)?]).await?;

        let execution = match result.status {
            Status::BelowMinBalance => return Err(order.veto_reason.into()),
            Status::DebitAccountFrozen => return Err(FROZEN.into()),
            Status::AttemptAlreadyRefused => return Err(REFUSED_BEFORE),
            _ => require_booked(&result)?,
        };
        // A retry on a later day has another day and discount, so only the caller's part of the body is compared.
        let hold = result.legs.last().expect("the step asked for its legs");
        if hold.amount.0 != order.amount || Memo::of(hold).digest != order.memo.digest {
            return Err(DIFFERENT_BODY);
        }
        if result.state != Some(TransactionState::Posted) {
            let is_held = result.state == Some(TransactionState::Held);
            self.finish_purchase(hold, is_held, order.notes).await.map_err(Failure::partly_done)?;
        }
        Ok((execution, Purchase::of(hold)))
    }

    /// Has the bank take the price of a held purchase, and delivers the vouchers. Gives the purchase up otherwise.
    async fn finish_purchase(&self, hold: &Transfer, is_held: bool, notes: &[Serial]) -> Result<(), Failure> {
        let memo = Memo::of(hold);
        let bank_id = self.chart.bank_id(id_of(hold), self.chart.trust);
        let mut refusal = BANK_REFUSED;
        if is_held && self.bank.take(bank_id, memo.customer, Purchase::of(hold).price()).await? {
            // The capture creates the lot, so it gets the reference by which lots are found.
            let lot = memo.text(&lots::reference(hold.credit_account_id));
            let mut steps = vec![self.steps.with_text(lot).capture(id_of(hold), Selection::All)?];
            for serial in notes {
                steps.push(self.issue_note(*serial, hold.credit_account_id, memo.day())?);
            }

            let capture = self.book(steps).await?;
            if capture.booked {
                return Ok(());
            }
            refusal = match capture.status {
                // Recovery has given the purchase up in the meantime.
                _ if capture.state == Some(TransactionState::Voided) => BANK_REFUSED,
                Status::StepAlreadyBooked | Status::TransactionVoided => NOTE_UNAVAILABLE,
                Status::DebitAccountFrozen => FROZEN,
                _ => BANK_REFUSED,
            };
        }

        let is_given_up = self.give_up_purchase(hold).await?;
        if is_given_up { Err(refusal.into()) } else { Ok(()) }
    }

    /// Releases a purchase's hold, and makes sure that the bank keeps nothing. Returns false, and does nothing, if
    /// another call has completed the purchase.
    pub(crate) async fn give_up_purchase(&self, hold: &Transfer) -> Result<bool, Failure> {
        let chart = &self.chart;
        let id = chart.id(operation::REVERSAL, number_of(hold), &[hold.credit_account_id]);
        let price = [item("price", Purchase::of(hold).price(), code::REVERSAL, chart.reversing, chart.trust)];
        let reversal = self.steps.with_text(Memo::of(hold).text("")).hold(&id, price, 0)?;

        let void = self.insist_on(Actor::Operator, vec![self.steps.void(id_of(hold))?, reversal]).await?;
        if void.state == Some(TransactionState::Posted) {
            return Ok(false);
        }
        require_booked(&void)?;
        self.reverse(id_of(hold), &id, Memo::of(hold).customer, Purchase::of(hold).price()).await?;
        Ok(true)
    }

    /// Has the bank reverse the withdrawal of a purchase, and then ends the hold of that reversal.
    pub(crate) async fn reverse(
        &self,
        purchase: &str,
        reversal: &str,
        wallet: u128,
        price: u128,
    ) -> Result<(), Failure> {
        self.bank.give_back(self.chart.bank_id(purchase, self.chart.trust), wallet, price).await?;
        let void = self.insist_on(Actor::Operator, vec![self.steps.void(reversal)?]).await?;
        if void.refusal.is_some() { Err(failure_of(&void)) } else { Ok(()) }
    }
}

/// Returns the number of the wallet whose purchases an actor may read or have refunded. Only a person has one.
pub(super) fn buyer(actor: Actor) -> Result<u128, Failure> {
    match actor {
        Actor::Person(wallet) => Ok(wallet),
        _ => Err(Failure::Forbidden("only the person who made a purchase can look it up or request its refund")),
    }
}
