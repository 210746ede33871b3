//! Shows ledgers, kinds and accounts by their names, and amounts in their declared currency.
//!
//! Invariants
//! * An amount that is followed by a currency has the declared decimals. An amount without one counts minor units.
//!
//! Not here: the names and amounts in options (`named_options.rs`).

use std::{collections::BTreeMap, fmt::Display};

use jangbu_client::{Client, ClientError};
use jangbu_ledger::{Account, AccountId, Transfer};
use jangbu_program::{charts, output, text};
use jangbu_proto::{
    chart::Charts,
    json::{AccountView, TransferView},
};

/// The declarations and account names that a result needs. The default shows numbers and minor units.
#[derive(Default)]
pub struct Notation {
    pub charts: Charts,
    pub account_names: BTreeMap<AccountId, String>,
}

impl Notation {
    /// Reads the declarations, and the names of these accounts. If that fails, it prints a note and returns the
    /// default, because the command already has its result.
    pub async fn read(client: &Client, ids: Vec<AccountId>) -> Notation {
        Notation::try_read(client, ids).await.unwrap_or_else(|error| {
            output::note(format!("failed to read names ({error}); showing numbers and minor units"));
            Notation::default()
        })
    }

    async fn try_read(client: &Client, ids: Vec<AccountId>) -> Result<Notation, ClientError> {
        Ok(Notation { charts: charts::read(client).await?, account_names: charts::account_names(client, ids).await? })
    }

    /// Returns the notation for accounts that have already been read.
    pub async fn of_accounts<'a>(client: &Client, accounts: impl IntoIterator<Item = &'a Account>) -> Notation {
        let named = accounts.into_iter().filter_map(|account| Some((account.id, charts::name_of(account)?.to_owned())));
        let account_names = named.collect();
        Notation { account_names, ..Notation::read(client, Vec::new()).await }
    }

    pub async fn of_transfers<'a>(client: &Client, transfers: impl IntoIterator<Item = &'a Transfer>) -> Notation {
        let sides = transfers.into_iter().flat_map(|transfer| [transfer.debit_account_id, transfer.credit_account_id]);
        Notation::read(client, sides.collect()).await
    }

    pub fn ledger(&self, ledger: u32) -> String {
        self.charts.get(ledger).map_or_else(|| ledger.to_string(), |declaration| declaration.name.clone())
    }

    /// Returns the name of the account whose id is given in decimal. It is empty if the account has no name.
    pub fn name(&self, id: impl Display) -> &str {
        let id = id.to_string().parse::<u128>().map(AccountId);
        id.ok().and_then(|id| self.account_names.get(&id)).map_or("", String::as_str)
    }

    /// Returns an account's name, or else its id.
    pub fn account(&self, id: impl Display) -> String {
        match self.name(&id) {
            "" => id.to_string(),
            name => name.to_owned(),
        }
    }

    /// Adds names to the JSON of an account, as the HTTP API does.
    pub fn name_account(&self, view: &mut AccountView) {
        let Some(declaration) = self.charts.get(view.ledger) else { return };
        view.ledger_name.clone_from(&declaration.name);
        view.name = self.name(&view.id).to_owned();
        view.kind = declaration.account_kind_with_code(view.code).map(|kind| kind.name.clone()).unwrap_or_default();
    }

    /// Adds names to the JSON of a transfer, as the HTTP API does.
    pub fn name_transfer(&self, view: &mut TransferView) {
        let Some(declaration) = self.charts.get(view.ledger) else { return };
        view.ledger_name.clone_from(&declaration.name);
        view.kind = declaration.transfer_kind_with_code(view.code).map(|kind| kind.name.clone()).unwrap_or_default();
        view.debit_account_name = self.name(&view.debit_account_id).to_owned();
        view.credit_account_name = self.name(&view.credit_account_id).to_owned();
    }

    /// Returns the free text that describes an account. It is empty if there is none.
    pub fn label(&self, account: &Account) -> String {
        let label = self.charts.get(account.ledger).and_then(|declaration| declaration.label_of(account.id));
        label.unwrap_or_default().to_owned()
    }

    pub fn account_kind(&self, ledger: u32, code: u16) -> String {
        let kind = self.charts.get(ledger).and_then(|declaration| declaration.account_kind_with_code(code));
        kind.map_or_else(|| code.to_string(), |kind| kind.name.clone())
    }

    pub fn transfer_kind(&self, ledger: u32, code: u16) -> String {
        let kind = self.charts.get(ledger).and_then(|declaration| declaration.transfer_kind_with_code(code));
        kind.map_or_else(|| code.to_string(), |kind| kind.name.clone())
    }

    /// Formats a signed number of minor units, such as `-12.50 EUR` for -1250. It takes the number as text, because a
    /// balance can need more than 128 bits.
    pub fn amount(&self, ledger: u32, minor_units: impl Display) -> String {
        let minor_units = minor_units.to_string();
        let Some(declaration) = self.charts.get(ledger) else { return minor_units };
        let amount = text::with_decimal_point(&minor_units, declaration.decimals);
        format!("{amount} {}", declaration.currency)
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::jangbu::v1::Declaration;

    use super::*;

    #[test]
    fn an_amount_has_decimals_only_together_with_its_currency() {
        let declare = |number, currency: &str, decimals| Declaration {
            number,
            currency: currency.into(),
            decimals,
            ..Declaration::default()
        };
        let charts = Charts::from_iter([declare(978, "EUR", 2), declare(410, "KRW", 0)]);
        let notation = Notation { charts, ..Notation::default() };
        assert_eq!(notation.amount(978, 1_250), "12.50 EUR");
        assert_eq!(notation.amount(978, -5), "-0.05 EUR");
        assert_eq!(notation.amount(410, 5_000), "5000 KRW");
        assert_eq!(notation.amount(700, 1_250), "1250");
    }
}
