//! Reads a wallet with its lots.

use jangbu_client::{Account, QueryFilter, QueryFilterFlags, Read};

use super::{CONFLICTS_MAX, Failure, Vouchers};
use crate::{
    bank::Bank,
    chart::Kind,
    ledger::{Freshness, Ledger},
    lots::{self, Wallet},
};

/// The page size of the search for lots. A purchase has two legs, so one page is enough for most wallets.
const LOTS_PAGE: u32 = 200;

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Reads a wallet and its lots, as of the same moment. Fails with `NotFound` if there is no such wallet.
    pub async fn read_wallet(&self, number: u128, freshness: Freshness) -> Result<Read<Wallet>, Failure> {
        for _ in 0..CONFLICTS_MAX {
            let Read { at, value: account } = self.wallet_account(number, freshness).await?;
            let account = Read { at, value: account.ok_or(Failure::NotFound)? };
            if let Some(wallet) = self.read_lots(account, freshness).await? {
                return Ok(wallet);
            }
        }
        Err(Failure::Contended)
    }

    /// Finds the lots that explain an account's balance. Returns `None` if the account must be read again, because its
    /// lots have changed since, or because a replica that is further behind has responded.
    async fn read_lots(&self, account: Read<Account>, freshness: Freshness) -> Result<Option<Read<Wallet>>, Failure> {
        let Read { at, value: account } = account;
        let lots = self.by_reference(&lots::reference(account.id));
        let mut filter = Some(QueryFilter { flags: QueryFilterFlags::REVERSED, limit: LOTS_PAGE, ..lots });

        let mut wallet = Wallet::new(account);
        while !wallet.is_complete()
            && let Some(page) = self.next_page(&mut filter, freshness).await?
        {
            let has_changed = page.value.first().is_some_and(|newest| newest.timestamp > at.timestamp);
            if has_changed || page.at.timestamp < at.timestamp {
                return Ok(None);
            }
            for transfer in &page.value {
                wallet.add_older(&self.chart, transfer);
            }
        }
        Ok(Some(Read { at, value: wallet }))
    }

    /// Reads a wallet's account. The value is `None` if there is no such wallet.
    pub(crate) async fn wallet_account(
        &self,
        number: u128,
        freshness: Freshness,
    ) -> Result<Read<Option<Account>>, Failure> {
        let expected = self.chart.account(Kind::Wallet, number);
        let Read { at, value: mut found } = self.ledger.accounts(&[expected.id], freshness).await?;
        let account = found.pop().map(|found| check_account(found, &expected)).transpose()?;
        Ok(Read { at, value: account })
    }
}

/// Checks that an account has the fields that the service gives it, because an import may have created it.
pub(super) fn check_account(found: Account, expected: &Account) -> Result<Account, Failure> {
    let identity = |account: &Account| (account.ledger, account.code, account.user_data_128);
    if identity(&found) == identity(expected) && found.flags.contains(expected.flags) {
        return Ok(found);
    }
    Err(Failure::Unexpected(format!(
        "account {} doesn't have the ledger, code, limit or number expected for its wallet",
        found.id
    )))
}
