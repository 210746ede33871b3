//! The job that ends expired digital vouchers, and returns their money to the budget.
//!
//! A payment doesn't look at lots, so an expired voucher can be spent until this job has run.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jangbu_client::{Condition, QueryFilter, StepStatus as Status};

use super::{AT_ONCE, CONFLICTS_MAX, Failure, PAGE, Vouchers, booking::require_booked};
use crate::{
    bank::Bank,
    chart::{Kind, code},
    ledger::{Freshness, Ledger},
    lots::{self, Lot},
    rules,
    terms::Day,
    transaction::{Memo, item, operation},
};

/// What a run of the job has done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Expired {
    /// The number of wallets that were examined.
    pub wallets: u64,
    /// The number of lots that were ended.
    pub lots: u64,
    /// The money that returned to the budget, in won.
    pub amount: u128,
    /// The numbers of the wallets that keep expired money, because they are frozen, closed or constantly changing.
    pub skipped: Vec<u128>,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Ends the expired lots of all wallets, by the cluster's clock. `progress` is called after each page of wallets.
    /// The job may be interrupted, repeated, or run twice at the same time.
    pub async fn expire_vouchers(&self, mut progress: impl FnMut(&Expired)) -> Result<Expired, Failure> {
        let today = self.ledger_today().await?;
        let mut filter =
            QueryFilter { ledger: self.chart.ledger, code: Kind::Wallet as u16, limit: PAGE, ..Default::default() };
        let mut total = Expired::default();
        loop {
            let wallets = self.ledger.query_accounts(&filter, Freshness::Linearizable).await?;
            let Some(last) = wallets.last() else { return Ok(total) };
            filter.timestamp_min = last.timestamp + 1;
            total.wallets += wallets.len() as u64;

            let with_money = wallets.iter().filter(|wallet| wallet.credits_posted > wallet.debits_posted);
            let runs = stream::iter(with_money).map(|wallet| self.expire_wallet(wallet.user_data_128, today));
            for expired in runs.buffered(AT_ONCE).try_collect::<Vec<_>>().await? {
                total.lots += expired.lots;
                total.amount += expired.amount;
                total.skipped.extend(expired.skipped);
            }
            progress(&total);
        }
    }

    /// Ends a wallet's expired lots, one at a time. Money that a card payment holds is left for a later run.
    async fn expire_wallet(&self, number: u128, today: Day) -> Result<Expired, Failure> {
        let is_due = |lot: &&Lot| lot.rest > lot.held && rules::has_expired(lot, &self.scheme, today);
        let mut expired = Expired::default();
        let mut conflicts_count = 0;
        while conflicts_count < CONFLICTS_MAX {
            let wallet = match self.read_wallet(number, Freshness::Linearizable).await {
                // A wallet that changes without pause must not stop the job for all others.
                Err(Failure::Contended) => break,
                read => read?.value,
            };
            let Some(lot) = wallet.lots.iter().find(is_due) else { return Ok(expired) };

            let account = wallet.account.id;
            let amount = lot.rest - lot.held;
            // The id can be random, because `unchanged` already refuses a second expiry that is based on this read.
            let id = self.chart.id(operation::EXPIRY, self.nonces.next(), &[account]);
            let steps = self.steps.with_conditions([Condition::unchanged(&wallet.account)]);
            let steps = steps.with_text(Memo { lot: lot.timestamp, ..Memo::default() }.text(&lots::reference(account)));
            let step = steps.pay(&id, [item("rest", amount, code::EXPIRY, account, self.chart.subsidy)])?;
            let result = self.book(vec![step]).await?;
            if result.refusal.as_ref().is_some_and(|refusal| refusal.cause == Status::AccountChanged) {
                conflicts_count += 1;
                continue;
            }
            match require_booked(&result) {
                Ok(_) => {
                    expired.lots += 1;
                    expired.amount += amount;
                }
                Err(Failure::Refused(_)) => break,
                Err(failure) => return Err(failure),
            }
        }
        expired.skipped.push(number);
        Ok(expired)
    }
}
