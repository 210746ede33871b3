//! Checks a file of lots against what its wallets already hold.
//!
//! Terms
//! * A *lot* is money that came into a wallet at once, such as one purchase. Lots are spent oldest first.
//! * The *holding cap* is the most that a wallet may hold.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::{ClientError, EVENTS_MAX};

use super::Vouchers;
use crate::{bank::Bank, ledger::Ledger, opening::Import};

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Returns a message for each lot that isn't imported yet and would lift its wallet above the holding cap. Blocks
    /// on a quorum.
    pub async fn lots_above_cap(&self, import: &Import) -> Result<Vec<String>, ClientError> {
        // The lots are read before the wallets. A lot that is imported in between counts twice, and is never missed.
        let mut imported = BTreeSet::new();
        let mut holdings = BTreeMap::new();
        for lots in import.transfers.chunks(EVENTS_MAX) {
            let ids: Vec<_> = lots.iter().map(|lot| lot.id).collect();
            imported.extend(self.ledger.transfers(&ids).await?.value.iter().map(|lot| lot.id));
        }
        for wallets in import.accounts.chunks(EVENTS_MAX) {
            let ids: Vec<_> = wallets.iter().map(|wallet| wallet.id).collect();
            for wallet in self.ledger.accounts(&ids).await? {
                let credits = wallet.credits_posted.0.saturating_add(wallet.credits_pending.0);
                holdings.insert(wallet.id.0, credits.saturating_sub(wallet.debits_posted.0));
            }
        }

        let cap = u128::from(self.scheme.on(self.today()).holding_cap);
        let mut problems = Vec::new();
        for lot in import.transfers.iter().filter(|lot| !imported.contains(&lot.id)) {
            let holding: &mut u128 = holdings.entry(lot.credit_account_id.0).or_default();
            *holding = holding.saturating_add(lot.amount.0);
            if *holding > cap {
                let line = import.lines[&lot.id];
                problems.push(format!(
                    "line {line}, remaining: with its balance the wallet would hold {holding}, \
                     and the holding cap is {cap}"
                ));
            }
        }
        Ok(problems)
    }
}
