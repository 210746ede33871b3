//! Purchases and their refunds: between two chains of transfers, the bank moves the money.
//!
//! ```text
//! purchase  reserved ─► the bank takes the price ─► posted      refund  owed ─► the bank pays ─► paid out
//!                  └──► refused, or no response ────► given up
//! ```
//!
//! A chain that changes a wallet ends with the wallet's next *mark* (`rules.rs`). If another chain has taken that mark,
//! the operation reads the wallet and decides again. A refusal *burns* the purchase's id, so no retry can succeed.
//!
//! Terms
//! * A *chain* is a series of linked transfers, of which all are made or none.
//! * A *lot* is money that came into a wallet at once, such as one purchase. Lots are spent oldest first.

use jangbu_client::{CreateTransferStatus as Status, Transfer};

use super::{
    ATTEMPTS_MAX, BUDGET_USED_UP, Burnt, CREDITS_PAGE, Execution, Failure, Vouchers, authorize, check_amount,
    is_closed, is_taken,
};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::chain,
    ledger::Ledger,
    note::Serial,
    rules::{PURCHASE_MINIMUM, Refusal, purchase_chain, refund_chain},
    terms::Day,
};

pub(super) const NOTE_UNAVAILABLE: Refusal =
    Refusal { reason: "note_unavailable", detail: "one of the notes is sold already, or cancelled" };
const BANK_REFUSED: Refusal =
    Refusal { reason: "bank_refused", detail: "the bank hasn't paid, and nothing is charged" };

/// A purchase that the bank has paid for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Purchase {
    pub amount: u128,
    /// The state's share of `amount`.
    pub subsidy: u128,
    pub day: Day,
    pub is_refunded: bool,
}

/// What a person gets back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refunded {
    pub amount: u128,
    /// Whether the bank has confirmed the payment. Until then the amount is owed.
    pub is_paid_out: bool,
}

impl Purchase {
    pub(crate) fn of(transfer: &Transfer, is_refunded: bool) -> Purchase {
        Purchase {
            amount: transfer.amount.0,
            subsidy: transfer.user_data_64.into(),
            day: Day(transfer.user_data_32),
            is_refunded,
        }
    }

    /// Returns what the person pays.
    pub fn price(&self) -> u128 {
        self.amount - self.subsidy
    }
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Sells vouchers: the person's bank pays the price, the state the rest. A repetition returns the present state.
    pub async fn purchase(
        &self,
        actor: Actor,
        id: u128,
        wallet: u128,
        amount: u128,
    ) -> Result<(Execution, Purchase), Failure> {
        authorize(actor == Actor::Person(wallet), "only the holder of a wallet buys for it")?;
        check_amount(amount)?;
        // An amount that no terms ever allowed can't be the retry of a purchase, so its id needn't be burnt.
        if self.scheme.terms.iter().all(|terms| amount < terms.purchase_minimum.into()) {
            return Err(PURCHASE_MINIMUM.into());
        }
        self.check_clock().await?;

        let asked = self.chart.purchase(self.chart.wallet(wallet), id, amount);
        // The first attempt uses a stale read, which is faster.
        let mut stale = self.read_stale(asked.credit_account_id, CREDITS_PAGE).await?;
        for _ in 0..ATTEMPTS_MAX {
            let is_stale = stale.is_some();
            let past = match stale.take() {
                Some(past) => past,
                None => self.read(wallet).await?,
            };
            let today = self.today();
            let transfers = match past.purchase(id, amount, self.scheme.on(today), today) {
                Ok(transfers) => transfers,
                // A refusal is final, so it needs a fresh read.
                Err(_) if is_stale => continue,
                Err(refusal) => return self.refuse_purchase(&asked, wallet, &[], refusal).await,
            };
            if let Some(bought) = self.attempt_purchase(&asked, wallet, &[], &transfers).await? {
                return Ok(bought);
            }
        }
        Err(Failure::Contended)
    }

    /// Sends the chain that reserves a purchase, and finishes the purchase. Returns `None` if another chain took the
    /// mark: the caller must then decide again. `notes` is empty for a digital purchase.
    pub(super) async fn attempt_purchase(
        &self,
        asked: &Transfer,
        wallet: u128,
        notes: &[Serial],
        transfers: &[Transfer],
    ) -> Result<Option<(Execution, Purchase)>, Failure> {
        use purchase_chain::{DISCOUNT, MARK, PURCHASE};

        let bought = match self.create_chain(transfers).await? {
            Ok(()) => {
                let reserved = &transfers[PURCHASE];
                self.finish_purchase(reserved, wallet, notes).await.map_err(Failure::partly_done)?;
                (Execution::Now, Purchase::of(reserved, false))
            }
            Err((DISCOUNT, Status::ExceedsCredits | Status::IdAlreadyFailed)) => {
                self.refuse_purchase(asked, wallet, notes, BUDGET_USED_UP).await?
            }
            Err((DISCOUNT | PURCHASE, status)) if is_taken(status) => {
                self.repeat_purchase(asked, wallet, notes).await?
            }
            Err((PURCHASE, status)) => return Err(Failure::of_status(asked, status)),
            Err((MARK, status)) if is_taken(status) => return Ok(None),
            Err((index, status)) => return Err(Failure::unexpected(&transfers[index], status)),
        };
        Ok(Some(bought))
    }

    /// Makes a refusal final by burning the purchase's id. If an earlier call has reserved the purchase, continues that
    /// purchase instead. `notes` is empty for a digital purchase.
    pub(super) async fn refuse_purchase(
        &self,
        asked: &Transfer,
        wallet: u128,
        notes: &[Serial],
        refusal: Refusal,
    ) -> Result<(Execution, Purchase), Failure> {
        match self.burn(asked.id).await? {
            Burnt::Now => Err(refusal.into()),
            Burnt::Before => Err(Failure::Conflict(Status::IdAlreadyFailed.name())),
            Burnt::Taken => self.repeat_purchase(asked, wallet, notes).await,
        }
    }

    /// Continues a purchase that was reserved before. Fails with a conflict if it has another amount or other notes.
    async fn repeat_purchase(
        &self,
        asked: &Transfer,
        wallet: u128,
        notes: &[Serial],
    ) -> Result<(Execution, Purchase), Failure> {
        let post = self.chart.post(asked);
        let refund = self.chart.refund(asked.credit_account_id, asked.user_data_128, 0);
        let expected = [asked.clone(), post, refund];
        let found = self.look_up(&expected).await.map_err(|error| Failure::from(error).partly_done())?;
        let [_, post, refund] = expected;

        if found.is_imported(asked) {
            return Err(Failure::Conflict("exists_with_different_fields"));
        }
        let purchase = found.require(asked)?;
        if purchase.amount != asked.amount || purchase.text != asked.text {
            return Err(Failure::Conflict("exists_with_different_fields"));
        }
        if found.get(&post)?.is_none() {
            self.finish_purchase(&purchase, wallet, notes).await.map_err(Failure::partly_done)?;
        }
        let is_refunded = found.get(&refund)?.is_some();
        Ok((Execution::Before, Purchase::of(&purchase, is_refunded)))
    }

    /// Asks the bank for the price of a reserved purchase, and posts the purchase. Gives it up if either is refused.
    async fn finish_purchase(&self, purchase: &Transfer, wallet: u128, notes: &[Serial]) -> Result<(), Failure> {
        let price = Purchase::of(purchase, false).price();
        let has_paid = self.bank.take(purchase.id.0, wallet, price).await?;
        let posted = if has_paid { self.post_purchase(purchase, notes).await } else { Err(BANK_REFUSED.into()) };
        if matches!(posted, Err(Failure::Refused(_))) {
            self.give_up_purchase(purchase, wallet).await?;
        }
        posted
    }

    /// Posts a reserved purchase and issues its notes, in one chain. A refusal means that it can never be posted.
    async fn post_purchase(&self, purchase: &Transfer, notes: &[Serial]) -> Result<(), Failure> {
        const DISCOUNT: usize = 0;
        const PURCHASE: usize = 1;
        const FIRST_ISSUE: usize = 3;

        let day = Day(purchase.user_data_32);
        let mut transfers = vec![self.chart.post(&self.chart.discount(purchase)), self.chart.post(purchase)];
        let issues: Vec<Transfer> = notes.iter().map(|serial| self.chart.issue(*serial, day)).collect();
        if let Some(first) = issues.first() {
            transfers.push(self.guard(first));
        }
        transfers.extend(issues);
        let transfers = chain(transfers);

        match self.create_chain(&transfers).await? {
            Ok(()) | Err((DISCOUNT, Status::Exists)) => Ok(()),
            // The purchase was given up in the meantime, or has expired.
            Err((_, Status::PendingTransferAlreadyVoided | Status::PendingTransferExpired)) => Err(BANK_REFUSED.into()),
            // The wallet was closed in the meantime, which also burns the id of the post.
            Err((PURCHASE, status)) if is_closed(status) || status == Status::IdAlreadyFailed => {
                Err(BANK_REFUSED.into())
            }
            Err((FIRST_ISSUE.., status)) if is_taken(status) => Err(NOTE_UNAVAILABLE.into()),
            Err((index, status)) => Err(Failure::unexpected(&transfers[index], status)),
        }
    }

    /// Releases what is reserved for a purchase, and makes sure that the bank keeps nothing. Does nothing if the
    /// purchase is posted.
    pub(crate) async fn give_up_purchase(&self, purchase: &Transfer, wallet: u128) -> Result<(), Failure> {
        const DISCOUNT: usize = 0;

        let voids = chain([self.chart.void(&self.chart.discount(purchase)), self.chart.void(purchase)]);
        match self.create_chain(&voids).await? {
            Ok(()) | Err((DISCOUNT, Status::Exists | Status::PendingTransferExpired)) => {}
            Err((DISCOUNT, Status::PendingTransferAlreadyPosted)) => return Ok(()),
            Err((index, status)) => return Err(Failure::unexpected(&voids[index], status)),
        }

        self.bank.give_back(purchase.id.0, wallet, Purchase::of(purchase, false).price()).await?;
        self.check_own_accounts().await?;
        // This transfer tells recovery that the purchase has ended.
        self.record(self.chart.pay_out(purchase, 0)).await
    }

    /// Takes back what is left of one of the actor's purchases, by the terms of its day, and asks the bank to pay the
    /// refund. A repetition continues the refund, or returns its result.
    pub async fn refund(&self, actor: Actor, id: u128) -> Result<Refunded, Failure> {
        use refund_chain::{CHECK, MARK, REFUND};

        let Actor::Person(wallet) = actor else {
            return Err(Failure::Forbidden("only the person who made a purchase has it refunded"));
        };
        self.check_clock().await?;

        let account = self.chart.wallet(wallet);
        let purchase = self.chart.purchase(account, id, 0);
        let refund = self.chart.refund(account, id, 0);
        let paid_out = self.chart.pay_out(&refund, 0);
        let expected = [purchase, refund, paid_out];
        let [purchase, refund, paid_out] = &expected;
        for _ in 0..ATTEMPTS_MAX {
            let found = self.look_up(&expected).await?;
            if !found.is_imported(purchase) && found.get(purchase)?.is_none() {
                return Err(Failure::NotFound);
            }
            match (found.get(refund)?, found.get(paid_out)?) {
                (Some(refund), Some(_)) => return Ok(Refunded { amount: refund.amount.0, is_paid_out: true }),
                (Some(refund), None) => return self.pay_out(&refund, wallet).await.map_err(Failure::partly_done),
                (None, _) => {}
            }

            let past = self.read(wallet).await?;
            let transfers = match past.refund(id, &self.scheme, self.today(), self.new_id()) {
                Ok(transfers) => transfers,
                Err(refusal) => {
                    // A refusal has no mark that would notice a concurrent change, such as this refund by another call.
                    let changes = self.ledger.transfers(&[refund.id, past.next_mark_id()]).await?.value;
                    if changes.is_empty() {
                        return Err(refusal.into());
                    }
                    continue;
                }
            };
            match self.create_chain(&transfers).await? {
                Ok(()) | Err((CHECK, Status::Exists)) => {
                    return self.pay_out(&transfers[REFUND], wallet).await.map_err(Failure::partly_done);
                }
                // A payment came in between.
                Err((CHECK, Status::ExceedsCredits | Status::IdAlreadyFailed)) => {}
                Err((CHECK, status)) => return Err(Failure::of_status(&transfers[CHECK], status)),
                // Another chain has made the refund, or taken the mark.
                Err((REFUND | MARK, status)) if is_taken(status) => {}
                Err((index, status)) => return Err(Failure::unexpected(&transfers[index], status)),
            }
        }
        Err(Failure::Contended)
    }

    /// Asks the bank to pay a refund, and records the payment. Without the bank's confirmation the refund stays owed.
    pub(crate) async fn pay_out(&self, refund: &Transfer, wallet: u128) -> Result<Refunded, Failure> {
        let amount = refund.amount.0;
        if self.bank.pay_out(refund.id.0, wallet, amount).await.is_err() {
            return Ok(Refunded { amount, is_paid_out: false });
        }
        self.check_own_accounts().await?;
        self.record(self.chart.pay_out(refund, amount)).await?;
        Ok(Refunded { amount, is_paid_out: true })
    }
}
