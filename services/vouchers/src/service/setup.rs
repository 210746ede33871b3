//! Prepares the ledger, and checks that the secret is the one that it was prepared with.
//!
//! With another secret, every retry would get new ids and pay again. The check value is the id of the oldest account
//! with the code `Kind::SecretCheck`. It is found by ledger and code, not by a known id, so no writer of another ledger
//! can take its place.

use jangbu_client::{Account, CreateAccountStatus, QueryFilter, StepStatus, Text};

use super::{Failure, PAGE, Vouchers, booking::require_booked};
use crate::{
    actor::Actor,
    bank::Bank,
    chart::{Kind, code},
    ledger::{Freshness, Ledger},
    transaction::item,
};

/// The version of the service's accounts and transactions. It is the number of the account that checks the secret.
const FORMAT_VERSION: u128 = 1;

/// A merchant as it is opened.
#[derive(Default)]
pub struct Shop {
    pub number: u128,
    /// The number of the merchant's trade, by which fraud detection compares it with others. It is stored in
    /// `user_data_32`.
    pub trade: u32,
    /// The shop's name, which becomes the memo of its account of digital sales.
    pub name: Text,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Records the check value, opens the service's accounts and those of merchants, and pays the budgets in. May be
    /// repeated.
    pub async fn set_up(&self, merchants: &[u128]) -> Result<(), Failure> {
        match self.check_secret().await {
            Err(Failure::NotSetUp) => {
                self.open_accounts(&[self.secret_check()]).await?;
                // A setup with another secret may have come first.
                self.check_secret().await?;
            }
            checked => checked?,
        }

        let chart = &self.chart;
        self.open_accounts(&chart.own_accounts().collect::<Vec<_>>()).await?;
        let shops: Vec<Shop> = merchants.iter().map(|number| Shop { number: *number, ..Shop::default() }).collect();
        self.open_merchants(&shops).await?;

        for budget in &self.scheme.budgets {
            let paid_in = [item("budget", budget.amount.into(), code::BUDGET, chart.trust, chart.subsidy)];
            let step = self.steps.pay(&chart.budget_id(&budget.name), paid_in)?;
            let result = self.insist_on(Actor::Operator, vec![step]).await?;
            if result.status == StepStatus::ExistsWithDifferentBody {
                return Err(Failure::Conflict("a budget's amount can't be changed"));
            }
            require_booked(&result)?;
        }
        Ok(())
    }

    /// Opens the accounts of merchants. May be repeated, with the same names and trades.
    pub async fn open_merchants(&self, merchants: &[Shop]) -> Result<(), Failure> {
        for merchants in merchants.chunks(PAGE as usize) {
            // The account that takes payments comes last, so that no merchant has only that.
            for kind in Kind::OF_MERCHANT.into_iter().rev() {
                let accounts = merchants.iter().map(|shop| Account {
                    user_data_32: shop.trade,
                    text: if kind == Kind::Merchant { shop.name.clone() } else { Text::NONE },
                    ..self.chart.account(kind, shop.number)
                });
                self.open_accounts(&accounts.collect::<Vec<_>>()).await?;
            }
        }
        Ok(())
    }

    /// Creates accounts, where they don't exist yet. Blocks on a quorum.
    pub(super) async fn open_accounts(&self, accounts: &[Account]) -> Result<(), Failure> {
        use CreateAccountStatus::{Created, Exists, ExistsWithDifferentText, ExistsWithDifferentUserData32};

        let statuses = self.ledger.create_accounts(accounts).await?;
        for (account, status) in accounts.iter().zip(statuses) {
            let number = account.user_data_128;
            match status {
                Created | Exists => {}
                ExistsWithDifferentText | ExistsWithDifferentUserData32 if account.code != Kind::Wallet as u16 => {
                    let reason = format!(
                        "merchant {number} already exists with a different name or trade, which can't be changed"
                    );
                    return Err(Failure::Declined(reason));
                }
                _ => return Err(Failure::Unexpected(format!("creating account {} returned {status}", account.id))),
            }
        }
        Ok(())
    }

    /// Compares the secret with the check value in the ledger. Needs no quorum if the ledger is set up.
    pub async fn check_secret(&self) -> Result<(), Failure> {
        let expected = self.secret_check();
        let oldest = QueryFilter { ledger: expected.ledger, code: expected.code, limit: 1, ..QueryFilter::default() };
        // Accounts are never deleted, so a stale replica that has such an account has the oldest.
        let mut found = self.ledger.query_accounts(&oldest, Freshness::Stale).await?;
        if found.is_empty() {
            found = self.ledger.query_accounts(&oldest, Freshness::Linearizable).await?;
        }
        match found.first() {
            Some(found) if found.id == expected.id => Ok(()),
            Some(found) if found.user_data_128 != FORMAT_VERSION => Err(Failure::Declined(format!(
                "the ledger was set up by an incompatible version of the service (format {}, expected \
                 {FORMAT_VERSION}): set up a new ledger",
                found.user_data_128
            ))),
            Some(_) => Err(Failure::WrongSecret),
            None => Err(Failure::NotSetUp),
        }
    }

    fn secret_check(&self) -> Account {
        self.chart.account(Kind::SecretCheck, FORMAT_VERSION)
    }
}
