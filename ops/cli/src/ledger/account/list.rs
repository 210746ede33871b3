//! `jangbu account list`: lists accounts by their attributes, or a ledger's accounts of one kind by their balance.

use clap::Args;
use jangbu_client::{Client, Pages, named::AccountsQuery};
use jangbu_cluster::connection::GlobalOptions;
use jangbu_ledger::Account;
use jangbu_program::failure::Failure;

use crate::common::{
    named_options::ChosenLedger,
    notation::Notation,
    query::{ListArgs, accounts_text},
};

/// The options that a list of one kind doesn't support.
const OTHER_FILTERS: [&str; 7] =
    ["reference", "code", "user_data_128", "user_data_64", "user_data_32", "until", "reversed"];

#[derive(Debug, Args)]
pub struct AccountListArgs {
    #[command(flatten)]
    common: ListArgs,
    /// List the accounts of this kind, from the declaration of --ledger.
    #[arg(long, requires = "ledger", conflicts_with_all = OTHER_FILTERS)]
    kind: Option<String>,
    /// The lowest balance (posted credits minus posted debits), inclusive. It has exactly the declared decimals if
    /// --ledger is a name, and otherwise counts minor units.
    #[arg(long, value_name = "AMOUNT", requires = "kind", allow_negative_numbers = true)]
    #[arg(conflicts_with_all = OTHER_FILTERS)]
    min_balance: Option<String>,
    /// The highest balance, inclusive.
    #[arg(long, value_name = "AMOUNT", requires = "kind", allow_negative_numbers = true)]
    #[arg(conflicts_with_all = OTHER_FILTERS)]
    max_balance: Option<String>,
}

impl AccountListArgs {
    pub(super) async fn run(&self, global: &GlobalOptions) -> Result<(), Failure> {
        let client = self.common.consistency.client(global)?;
        let accounts = self.common.window.collect(self.pages(&client).await?).await?;
        let notation = Notation::of_accounts(&client, &accounts.items).await;
        accounts.show(global.output, |view| notation.name_account(view), |_| accounts_text(&accounts.items, &notation))
    }

    async fn pages(&self, client: &Client) -> Result<Pages<Vec<Account>>, Failure> {
        let (Some(kind), Some(ledger)) = (&self.kind, &self.common.ledger) else {
            return Ok(client.account_pages(self.common.filter(client).await?));
        };
        let ledger = ChosenLedger::read(ledger, client).await?;
        let bound = |option: &str, written: &Option<String>| {
            written.as_deref().map(|written| ledger.signed_amount(option, written)).transpose()
        };
        let query = AccountsQuery {
            min_balance: bound("--min-balance", &self.min_balance)?,
            max_balance: bound("--max-balance", &self.max_balance)?,
            since: self.common.window.since,
            limit: self.common.window.page_size(),
        };
        Ok(client.ledger(ledger.number).account_pages(kind, query))
    }
}
