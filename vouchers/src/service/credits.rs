//! Money that a wallet gets without buying it: compensations, and payments that are returned.

use futures_util::{StreamExt, TryStreamExt, stream};
use jangbu_client::{AccountId, CreateTransferStatus as Status};

use super::{ATTEMPTS_MAX, BUDGET_USED_UP, Failure, Vouchers, refused};
use crate::{
    bank::Bank,
    chart::{SUBSIDY, code, computed_id},
    ledger::Ledger,
    rules::{Credit, Refusal},
};

/// Keeps the ledger busy, and leaves capacity for payments.
const COMPENSATIONS_AT_ONCE: usize = 64;

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Pays people from the public budget, each once for a campaign. Returns the wallets that were refused.
    pub async fn compensate(
        &self,
        campaign: u128,
        wallets: &[AccountId],
        amount: u128,
    ) -> Result<Vec<(AccountId, Refusal)>, Failure> {
        let paid = stream::iter(wallets.iter().copied()).map(async |wallet| {
            let once = computed_id(&format!("compensation {campaign}"), wallet.0, 0);
            let credit = Credit { from: SUBSIDY, amount, code: code::COMPENSATION, once };
            match self.credit(wallet, &credit).await {
                Ok(()) => Ok(None),
                Err(Failure::Refused(refusal)) => Ok(Some((wallet, refusal))),
                // Others may be paid.
                Err(error) => Err(error.partly_done()),
            }
        });
        paid.buffer_unordered(COMPENSATIONS_AT_ONCE).try_filter_map(async |refused| Ok(refused)).try_collect().await
    }

    /// Credits a wallet once.
    pub(super) async fn credit(&self, wallet: AccountId, credit: &Credit) -> Result<(), Failure> {
        for _ in 0..ATTEMPTS_MAX {
            let past = self.read(wallet).await?;
            let today = self.today();
            let refusal = match past.credit(credit, self.scheme.on(today), today, self.new_id()) {
                Ok(transfers) => match self.create_chain(&transfers).await? {
                    Ok(()) | Err((1, _)) => return Ok(()),
                    Err((2, _)) => continue,
                    Err((_, Status::ExceedsCredits)) => BUDGET_USED_UP,
                    Err((_, status)) => refused(status),
                },
                Err(refusal) => refusal,
            };
            // Perhaps because it was done already.
            let is_done = !self.ledger.transfers(&[credit.once]).await?.is_empty();
            return if is_done { Ok(()) } else { Err(refusal.into()) };
        }
        Err(Failure::Contended)
    }
}
