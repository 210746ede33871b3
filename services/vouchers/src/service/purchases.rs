//! Purchases and their refunds: between two chains of transfers, the bank moves the money.
//!
//! ```text
//! purchase  reserved ─► the bank takes the price ─► posted      refund  owed ─► the bank pays ─► paid out
//!                  └──► refused, or no response ────► given up
//! ```

use jangbu_client::{CreateTransferStatus as Status, Transfer};

use super::{
    ATTEMPTS_MAX, BUDGET_USED_UP, Burnt, CREDITS_PAGE, Failure, Made, Vouchers, authorize, check_amount, is_closed,
    is_taken, paper,
};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::chain,
    ledger::Ledger,
    note::Serial,
    rules::{PURCHASE_MINIMUM, Refusal},
    terms::Day,
};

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
    /// False: it is owed, until the bank answers.
    pub is_paid_out: bool,
}

impl Purchase {
    pub(crate) fn of(transfer: &Transfer, is_refunded: bool) -> Purchase {
        let (amount, subsidy, day) = (transfer.amount.0, transfer.user_data_64.into(), Day(transfer.user_data_32));
        Purchase { amount, subsidy, day, is_refunded }
    }

    /// What the person pays.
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
    ) -> Result<(Made, Purchase), Failure> {
        authorize(actor == Actor::Person(wallet), "only the holder of a wallet buys for it")?;
        check_amount(amount)?;
        // No terms allow it, so it is no repetition of a purchase that was made, and its id needn't be burnt.
        if self.scheme.terms.iter().all(|terms| amount < terms.purchase_minimum.into()) {
            return Err(PURCHASE_MINIMUM.into());
        }
        self.check_clock().await?;
        let asked = self.chart.purchase(self.chart.wallet(wallet), id, amount);
        let mut stale = self.read_stale(asked.credit_account_id, CREDITS_PAGE).await?;
        for _ in 0..ATTEMPTS_MAX {
            let (past, is_stale) = match stale.take() {
                Some(past) => (past, true),
                None => (self.read(wallet).await?, false),
            };
            let today = self.today();
            let transfers = match past.purchase(id, amount, self.scheme.on(today), today) {
                Ok(transfers) => transfers,
                Err(_) if is_stale => continue,
                Err(refusal) => return self.refuse_purchase(&asked, wallet, &[], refusal).await,
            };
            if let Some(bought) = self.attempt_purchase(&asked, wallet, &[], &transfers).await? {
                return Ok(bought);
            }
        }
        Err(Failure::Contended)
    }

    /// Sends the chain that reserves a purchase, and finishes it. `None`: another chain took the mark, so decide again.
    pub(super) async fn attempt_purchase(
        &self,
        asked: &Transfer,
        wallet: u128,
        notes: &[Serial],
        transfers: &[Transfer],
    ) -> Result<Option<(Made, Purchase)>, Failure> {
        let bought = match self.create_chain(transfers).await? {
            Ok(()) => {
                self.finish_purchase(&transfers[1], wallet, notes).await.map_err(Failure::partly_done)?;
                (Made::Now, Purchase::of(&transfers[1], false))
            }
            Err((0, Status::ExceedsCredits | Status::IdAlreadyFailed)) => {
                self.refuse_purchase(asked, wallet, notes, BUDGET_USED_UP).await?
            }
            Err((0 | 1, status)) if is_taken(status) => self.repeat_purchase(asked, wallet, notes).await?,
            Err((1, status)) => return Err(Failure::of_status(asked, status)),
            Err((2, status)) if is_taken(status) => return Ok(None),
            Err((index, status)) => return Err(Failure::unexpected(&transfers[index], status)),
        };
        Ok(Some(bought))
    }

    /// Makes a refusal final, unless the purchase was made by an earlier call. `notes`: those that are bought, if it is paper.
    pub(super) async fn refuse_purchase(
        &self,
        asked: &Transfer,
        wallet: u128,
        notes: &[Serial],
        refusal: Refusal,
    ) -> Result<(Made, Purchase), Failure> {
        match self.burn(asked.id).await? {
            Burnt::Now => Err(refusal.into()),
            Burnt::Before => Err(Failure::Conflict(Status::IdAlreadyFailed.name())),
            Burnt::No => self.repeat_purchase(asked, wallet, notes).await,
        }
    }

    /// Continues a purchase that was reserved before.
    async fn repeat_purchase(
        &self,
        asked: &Transfer,
        wallet: u128,
        notes: &[Serial],
    ) -> Result<(Made, Purchase), Failure> {
        let (post, refund) =
            (self.chart.post(asked), self.chart.refund(asked.credit_account_id, asked.user_data_128, 0));
        let expected = [asked.clone(), post, refund];
        let found = self.look_up(&expected).await.map_err(|error| Failure::from(error).partly_done())?;
        let [_, post, refund] = expected;
        if found.is_imported(asked) {
            return Err(Failure::Conflict("exists_with_different_fields"));
        }
        let purchase = found.require(asked)?;
        if (purchase.amount, &purchase.text) != (asked.amount, &asked.text) {
            return Err(Failure::Conflict("exists_with_different_fields"));
        }
        if found.get(&post)?.is_none() {
            self.finish_purchase(&purchase, wallet, notes).await.map_err(Failure::partly_done)?;
        }
        Ok((Made::Before, Purchase::of(&purchase, found.get(&refund)?.is_some())))
    }

    /// Lets the bank pay for a reserved purchase, and issues its notes.
    async fn finish_purchase(&self, purchase: &Transfer, wallet: u128, notes: &[Serial]) -> Result<(), Failure> {
        let (bought, mut refusal) = (Purchase::of(purchase, false), BANK_REFUSED);
        if self.bank.take(purchase.id.0, wallet, bought.price()).await? {
            let mut all = vec![self.chart.post(&self.chart.discount(purchase)), self.chart.post(purchase)];
            let issues: Vec<Transfer> = notes.iter().map(|serial| self.chart.issue(*serial, bought.day)).collect();
            all.extend(issues.first().map(|first| self.guard(first)).into_iter().chain(issues));
            let all = chain(all);
            match self.create_chain(&all).await? {
                Ok(()) | Err((0, Status::Exists)) => return Ok(()),
                // It was given up in the meantime, or has expired.
                Err((_, Status::PendingTransferAlreadyVoided | Status::PendingTransferExpired)) => {}
                // The wallet was closed in the meantime, which also burns the id of the post.
                Err((1, status)) if is_closed(status) || status == Status::IdAlreadyFailed => {}
                Err((3.., status)) if is_taken(status) => refusal = paper::UNAVAILABLE,
                Err((index, status)) => return Err(Failure::unexpected(&all[index], status)),
            }
        }
        self.give_up_purchase(purchase, wallet).await?;
        Err(refusal.into())
    }

    /// Releases what is reserved for a purchase, and makes sure that the bank keeps nothing. Leaves one that is complete.
    pub(crate) async fn give_up_purchase(&self, purchase: &Transfer, wallet: u128) -> Result<(), Failure> {
        let both = chain([self.chart.void(&self.chart.discount(purchase)), self.chart.void(purchase)]);
        match self.create_chain(&both).await? {
            Ok(()) | Err((0, Status::Exists | Status::PendingTransferExpired)) => {}
            Err((0, Status::PendingTransferAlreadyPosted)) => return Ok(()),
            Err((index, status)) => return Err(Failure::unexpected(&both[index], status)),
        }
        self.bank.give_back(purchase.id.0, wallet, Purchase::of(purchase, false).price()).await?;
        self.check_own_accounts().await?;
        self.record(self.chart.pay_out(purchase, 0)).await
    }

    /// Takes back what is left of one of the actor's purchases, by the terms of its day.
    pub async fn refund(&self, actor: Actor, id: u128) -> Result<Refunded, Failure> {
        let Actor::Person(wallet) = actor else {
            return Err(Failure::Forbidden("only the person who made a purchase has it refunded"));
        };
        self.check_clock().await?;
        let account = self.chart.wallet(wallet);
        let (purchase, refund) = (self.chart.purchase(account, id, 0), self.chart.refund(account, id, 0));
        let paid_out = self.chart.pay_out(&refund, 0);
        let expected = [purchase, refund, paid_out];
        let [purchase, refund, paid_out] = &expected;
        for _ in 0..ATTEMPTS_MAX {
            let found = self.look_up(&expected).await?;
            if !found.is_imported(purchase) {
                found.get(purchase)?.ok_or(Failure::NotFound)?;
            }
            match (found.get(refund)?, found.get(paid_out)?) {
                (Some(refund), Some(_)) => return Ok(Refunded { amount: refund.amount.0, is_paid_out: true }),
                (Some(refund), None) => return self.pay_out(&refund, wallet).await.map_err(Failure::partly_done),
                (None, _) => {}
            }
            let past = self.read(wallet).await?;
            let transfers = match past.refund(id, &self.scheme, self.today(), self.new_id()) {
                Ok(transfers) => transfers,
                // A refusal has no chain that would notice a concurrent change, such as this very refund by another call.
                Err(refusal) => match self.ledger.transfers(&[refund.id, past.next_mark_id()]).await?.value[..] {
                    [] => return Err(refusal.into()),
                    _ => continue,
                },
            };
            match self.create_chain(&transfers).await? {
                Ok(()) | Err((0, Status::Exists)) => {
                    return self.pay_out(&transfers[2], wallet).await.map_err(Failure::partly_done);
                }
                // A payment came in between.
                Err((0, Status::ExceedsCredits | Status::IdAlreadyFailed)) => {}
                Err((0, status)) => return Err(Failure::of_status(&transfers[0], status)),
                // Another chain has made the refund, or taken the mark.
                Err((2 | 4, status)) if is_taken(status) => {}
                Err((index, status)) => return Err(Failure::unexpected(&transfers[index], status)),
            }
        }
        Err(Failure::Contended)
    }

    /// Lets the bank pay what is owed for a refund.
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
