//! Purchases and their refunds: between two chains of transfers, the bank moves the money.
//!
//! ```text
//! purchase  reserved ─► the bank takes the price ─► posted      refund  owed ─► the bank pays ─► paid out
//!                  └──► refused, or no answer ────► given up
//! ```

use jangbu_client::{AccountId, CreateTransferStatus as Status, Transfer, TransferId};

use super::{ATTEMPTS_MAX, BUDGET_USED_UP, Failure, Made, Vouchers, refused};
use crate::{
    bank::Bank,
    chart::{NUMBER_MAX, PAYABLE, TRUST, chain, code, computed_id, post, void},
    ledger::Ledger,
    rules::{Refusal, discount_of, refund_of},
};

const BANK_REFUSED: Refusal =
    Refusal { reason: "bank_refused", detail: "the bank hasn't paid, and nothing is charged" };

/// What a person gets back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refunded {
    pub amount: u128,
    /// False: it is owed, until the bank answers.
    pub is_paid_out: bool,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Sells vouchers: the person's bank pays the price, the state the rest.
    pub async fn purchase(&self, id: TransferId, wallet: AccountId, amount: u128) -> Result<(Made, Transfer), Failure> {
        let mut stale = self.read_stale(wallet).await?;
        for _ in 0..ATTEMPTS_MAX {
            let (past, is_stale) = match stale.take() {
                Some(past) => (past, true),
                None => (self.read(wallet).await?, false),
            };
            let today = self.today();
            let transfers = match past.purchase(id, amount, self.scheme.on(today), today) {
                Ok(transfers) => transfers,
                Err(_) if is_stale => continue,
                Err(refusal) => return self.refuse_purchase(id, wallet, amount, refusal).await,
            };
            match self.create_chain(&transfers).await? {
                Ok(()) => {
                    self.finish_purchase(&transfers[1]).await.map_err(Failure::partly_done)?;
                    return Ok((Made::Now, transfers[1]));
                }
                // Another chain took the mark.
                Err((2, _)) => {}
                Err((_, status)) => {
                    let refusal = if status == Status::ExceedsCredits { BUDGET_USED_UP } else { refused(status) };
                    return self.refuse_purchase(id, wallet, amount, refusal).await;
                }
            }
        }
        Err(Failure::Contended)
    }

    /// Makes a refusal final, unless the purchase was made by an earlier call.
    async fn refuse_purchase(
        &self,
        id: TransferId,
        wallet: AccountId,
        amount: u128,
        refusal: Refusal,
    ) -> Result<(Made, Transfer), Failure> {
        let Some(found) = self.burn(id).await? else { return Err(refusal.into()) };
        if (found.credit_account_id, found.amount.0, found.code) != (wallet, amount, code::PURCHASE) {
            return Err(Failure::Conflict("exists_with_different_fields"));
        }
        let is_posted = self.ledger.transfers(&[posted(id)]).await.map(|found| !found.is_empty());
        if !is_posted.map_err(|error| Failure::from(error).partly_done())? {
            self.finish_purchase(&found).await.map_err(Failure::partly_done)?;
        }
        Ok((Made::Before, found))
    }

    /// Lets the bank pay for a reserved purchase.
    async fn finish_purchase(&self, purchase: &Transfer) -> Result<(), Failure> {
        let (id, wallet) = (purchase.id, purchase.credit_account_id.0 % NUMBER_MAX);
        let price = purchase.amount.0 - u128::from(purchase.user_data_64);
        if self.bank.take(id.0, wallet, price).await? {
            let discount = discount_of(id);
            let both = chain([post(posted(discount), discount), post(posted(id), id)]);
            if matches!(self.create_chain(&both).await?, Ok(()) | Err((_, Status::Exists))) {
                return Ok(());
            }
            // It was given up in the meantime, or has expired.
        }
        self.give_up_purchase(id).await?;
        Err(BANK_REFUSED.into())
    }

    /// Releases what is reserved for a purchase, and makes sure that the bank keeps nothing. Leaves one that is complete.
    pub(crate) async fn give_up_purchase(&self, id: TransferId) -> Result<(), Failure> {
        let release = |id| void(self.new_id(), id);
        let both = chain([release(discount_of(id)), release(id)]);
        if let Err((_, Status::PendingTransferAlreadyPosted)) = self.create_chain(&both).await? {
            return Ok(());
        }
        self.bank.give_back(id.0).await?;
        self.create(self.transfer(paid_out(id), PAYABLE, TRUST, 0, code::PAY_OUT)).await?;
        Ok(())
    }

    /// Takes back what is left of a purchase, by the terms of its day.
    pub async fn refund(&self, purchase: TransferId) -> Result<Refunded, Failure> {
        for _ in 0..ATTEMPTS_MAX {
            let found = self.ledger.transfers(&[purchase, refund_of(purchase)]).await?;
            let bought = match found[..] {
                [bought] if bought.code == code::PURCHASE => bought,
                [_, refund] => return self.pay_out(&refund).await.map_err(Failure::partly_done),
                _ => return Err(Failure::NotFound),
            };
            let past = self.read(bought.credit_account_id).await?;
            let refund = past.refund(purchase, &self.scheme, self.today(), self.new_id())?;
            if self.create_chain(&refund).await?.is_ok() {
                return self.pay_out(&refund[2]).await.map_err(Failure::partly_done);
            }
            // A payment or another chain came in between.
        }
        Err(Failure::Contended)
    }

    /// Lets the bank pay what is owed for a refund.
    pub(crate) async fn pay_out(&self, refund: &Transfer) -> Result<Refunded, Failure> {
        let (amount, wallet) = (refund.amount.0, refund.debit_account_id.0 % NUMBER_MAX);
        if self.bank.pay_out(refund.id.0, wallet, amount).await.is_err() {
            return Ok(Refunded { amount, is_paid_out: false });
        }
        self.create(self.transfer(paid_out(refund.id), PAYABLE, TRUST, amount, code::PAY_OUT)).await?;
        Ok(Refunded { amount, is_paid_out: true })
    }
}

/// The transfer that completes a reserved one.
pub fn posted(id: TransferId) -> TransferId {
    computed_id("post", id.0, 0)
}

/// The transfer that notes what the bank has paid out for a refund; nothing, for a purchase that was given up.
pub fn paid_out(id: TransferId) -> TransferId {
    computed_id("pay out", id.0, 0)
}
