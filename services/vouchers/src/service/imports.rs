//! Checks a file of lots against what its wallets already have. `opening.rs` describes imported lots.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{AccountId, EVENTS_MAX};

use super::{Failure, Vouchers};
use crate::{
    bank::Bank,
    ledger::{Freshness, Ledger},
    opening::Import,
    transaction::operation,
};

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Returns whether a wallet has an imported lot with this id. Blocks on a quorum.
    pub(super) async fn is_imported(&self, wallet: AccountId, lot: u128) -> Result<bool, Failure> {
        Ok(!self.ledger.transfers(&[self.chart.opening_id(wallet, lot)]).await?.is_empty())
    }

    /// Returns a message for each lot that isn't imported yet, and that would lift its wallet above the holding cap or
    /// has the id of a purchase. Blocks on a quorum.
    pub async fn check_import(&self, import: &Import) -> Result<Vec<String>, Failure> {
        // The lots are read before the wallets. A lot that is imported in between counts twice, and is never missed.
        let mut imported = BTreeSet::new();
        let mut holdings = BTreeMap::new();
        for lots in import.transfers.chunks(EVENTS_MAX) {
            let ids: Vec<_> = lots.iter().map(|lot| lot.id).collect();
            imported.extend(self.ledger.transfers(&ids).await?.iter().map(|lot| lot.id));
        }
        for wallets in import.accounts.chunks(EVENTS_MAX) {
            let ids: Vec<_> = wallets.iter().map(|wallet| wallet.id).collect();
            for wallet in self.ledger.accounts(&ids, Freshness::Linearizable).await?.value {
                let credits = wallet.credits_posted.0.saturating_add(wallet.credits_pending.0);
                holdings.insert(wallet.id.0, credits.saturating_sub(wallet.debits_posted.0));
            }
        }

        let cap = u128::from(self.scheme.on(self.today()).holding_cap);
        let existing: BTreeSet<u128> = holdings.keys().copied().collect();
        let mut problems = Vec::new();
        for lot in import.transfers.iter().filter(|lot| !imported.contains(&lot.id)) {
            let line = import.lines[&lot.id];
            let purchase = self.chart.id(operation::PURCHASE, lot.user_data_128, &[lot.credit_account_id]);
            if existing.contains(&lot.credit_account_id.0) && self.find(&purchase).await?.is_some() {
                problems.push(format!("line {line}, lot: the wallet already has a purchase with this id"));
            }
            let holding: &mut u128 = holdings.entry(lot.credit_account_id.0).or_default();
            *holding = holding.saturating_add(lot.amount.0);
            if *holding > cap {
                problems.push(format!(
                    "line {line}, remaining: including its current balance, the wallet would hold {holding}, but the \
                     holding cap is {cap}"
                ));
            }
        }
        Ok(problems)
    }
}
