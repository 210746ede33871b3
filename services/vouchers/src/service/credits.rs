//! Credits to a wallet other than purchases: compensations, and payments that are returned.
//!
//! A credit is a chain of three transfers. The *claim* has a derived id, so the credit is made once. The money has a
//! new id in each attempt. The wallet's next *mark* fails the chain if the wallet has changed since it was read.
//!
//! Terms
//! * A *chain* is a series of linked transfers, of which all are made or none.
//! * A *compensation* is money that the operator grants to a wallet from the budget.
//! * A *mark* is the transfer of 0 that numbers a change of a wallet (`rules.rs`).

use futures_util::{StreamExt, TryStreamExt, stream};
use jangbu_client::CreateTransferStatus as Status;

use super::{AT_ONCE, ATTEMPTS_MAX, BUDGET_USED_UP, Failure, Vouchers, authorize, check_amount, is_taken};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::code,
    ledger::Ledger,
    rules::{
        Credit, Refusal,
        credit_chain::{CLAIM, MARK, MONEY},
    },
};

/// The most wallets of one compensation. It bounds the time of the call.
const WALLETS_MAX: usize = 10_000;

const MERCHANT_SHORT: Refusal = Refusal {
    reason: "merchant_balance",
    detail: "the merchant's unpaid sales are less than the payment: ask the operator",
};

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Pays people from the public budget, each once for this id. Returns the wallets that were refused; a repetition
    /// tries them again.
    pub async fn compensate(
        &self,
        actor: Actor,
        id: u128,
        wallets: &[u128],
        amount: u128,
    ) -> Result<Vec<(u128, Refusal)>, Failure> {
        authorize(actor == Actor::Operator, "only the operator pays compensations")?;
        check_amount(amount)?;
        self.check_clock().await?;
        self.claim_campaign(id, wallets, amount).await?;

        let refusals = stream::iter(wallets.iter().copied()).map(async |wallet| {
            let claim = self.chart.claim(self.chart.compensation_id(self.chart.wallet(wallet), id), id);
            let credit = Credit { from: self.chart.subsidy, amount, code: code::COMPENSATION, claim };
            match self.credit(wallet, &credit).await {
                Ok(()) => Ok(None),
                Err(Failure::Refused(refusal)) => Ok(Some((wallet, refusal))),
                Err(Failure::Conflict(reason)) => {
                    Ok(Some((wallet, Refusal { reason, detail: "this wallet needs a compensation with a new id" })))
                }
                // Other wallets may have been paid.
                Err(error) => Err(error.partly_done()),
            }
        });
        refusals.buffer_unordered(AT_ONCE).try_filter_map(async |refused| Ok(refused)).try_collect().await
    }

    /// Binds the id of a compensation to its amount and its set of wallets.
    async fn claim_campaign(&self, id: u128, wallets: &[u128], amount: u128) -> Result<(), Failure> {
        let digest = self.chart.digest("body", &encode_campaign(wallets, amount)?);
        let claim = self.chart.claim(self.chart.campaign_id(id), digest);
        self.check_own_accounts().await?;
        match self.create(&claim).await? {
            Status::Created | Status::Exists => Ok(()),
            Status::ExistsWithDifferentUserData128 => Err(Failure::Conflict("exists_with_different_fields")),
            Status::IdAlreadyFailed => Err(Failure::Conflict(Status::IdAlreadyFailed.name())),
            status => Err(Failure::unexpected(&claim, status)),
        }
    }

    /// Credits a wallet, unless the credit was made before. Decides again whenever the wallet has changed meanwhile.
    pub(super) async fn credit(&self, wallet: u128, credit: &Credit) -> Result<(), Failure> {
        for _ in 0..ATTEMPTS_MAX {
            let past = self.read(wallet).await?;
            let today = self.today();
            let transfers = match past.credit(credit, self.scheme.on(today), today, self.new_id()) {
                Ok(transfers) => transfers,
                Err(refusal) => {
                    // The wallet may be at its cap because an earlier call has made this very credit.
                    let made = self.look_up(std::slice::from_ref(&credit.claim)).await?.get(&credit.claim)?;
                    return if made.is_some() { Ok(()) } else { Err(refusal.into()) };
                }
            };

            match self.create_chain(&transfers).await? {
                Ok(()) | Err((CLAIM, Status::Exists)) => return Ok(()),
                Err((CLAIM, status @ Status::IdAlreadyFailed)) => return Err(Failure::Conflict(status.name())),
                Err((MONEY, Status::ExceedsCredits)) if credit.code == code::RETURN => {
                    return Err(MERCHANT_SHORT.into());
                }
                Err((MONEY, Status::ExceedsCredits)) => return Err(BUDGET_USED_UP.into()),
                // The client library has retried a refusal; the next attempt learns its reason.
                Err((MONEY, Status::IdAlreadyFailed)) => {}
                Err((MONEY, status)) => return Err(Failure::of_status(&transfers[MONEY], status)),
                // Another chain took the mark.
                Err((MARK, status)) if is_taken(status) => {}
                Err((index, status)) => return Err(Failure::unexpected(&transfers[index], status)),
            }
        }
        Err(Failure::Contended)
    }
}

/// Checks the wallets of a compensation, and encodes its body so that their order doesn't matter.
fn encode_campaign(wallets: &[u128], amount: u128) -> Result<Vec<u8>, Failure> {
    let invalid = |reason| Err(Failure::Invalid { field: "wallets", reason });
    if !(1..=WALLETS_MAX).contains(&wallets.len()) {
        return invalid("must name 1 to 10,000 wallets");
    }
    let mut sorted = wallets.to_vec();
    sorted.sort_unstable();
    if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
        return invalid("names a wallet twice");
    }
    Ok([amount].into_iter().chain(sorted).flat_map(u128::to_be_bytes).collect())
}
