//! Prepares the ledger, and checks that the secret is the one that it was prepared with.
//!
//! With another secret, every retry would get new ids and pay again. The check value is the id of the oldest account
//! with the code `Kind::SecretCheck`. It is found by ledger and code, not by a known id, so no writer of another ledger
//! can take its place.

use jangbu_client::{Account, CreateTransferStatus as Status, Text};

use super::{Failure, PAGE, Vouchers, is_taken};
use crate::{
    bank::Bank,
    chart::{Kind, code},
    ledger::Ledger,
};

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

        self.check_own_accounts().await?;
        for budget in &self.scheme.budgets {
            let id = chart.budget_id(&budget.name);
            let transfer = chart.transfer(id, chart.trust, chart.subsidy, budget.amount.into(), code::BUDGET);
            match self.create(&transfer).await? {
                Status::Created | Status::Exists => {}
                Status::IdAlreadyFailed => return Err(Failure::Conflict("a budget was refused, and needs a new name")),
                status if is_taken(status) => return Err(Failure::Conflict("a budget's amount can't be changed")),
                status => return Err(Failure::unexpected(&transfer, status)),
            }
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

    /// Compares the secret with the check value in the ledger. Needs no quorum if the ledger is set up.
    pub async fn check_secret(&self) -> Result<(), Failure> {
        let expected = self.secret_check();
        match self.ledger.oldest_account(expected.ledger, expected.code).await? {
            Some(found) if found.id == expected.id => Ok(()),
            Some(_) => Err(Failure::WrongSecret),
            None => Err(Failure::NotSetUp),
        }
    }

    fn secret_check(&self) -> Account {
        self.chart.account(Kind::SecretCheck, 0)
    }
}
