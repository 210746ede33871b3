//! Reads the lists of a ledger: an account's statement, and the accounts of one kind.

use jangbu_ledger::{Account, SignedAmount};
use jangbu_proto::{convert::signed_amount_to_wire, jangbu::v1, statement::Statement};

use super::{AccountRef, NamedLedger};
use crate::{ClientError, Pages};

/// Selects a page of a statement. The default selects the newest 100 lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatementQuery {
    /// The earliest timestamp of a line, inclusive, in nanoseconds since the Unix epoch. 0 means no bound.
    pub since: u64,
    /// The latest timestamp of a line, inclusive. 0 means no bound.
    pub until: u64,
    /// The maximum number of lines, from 1 to 1,000. 0 selects the default of 100.
    pub limit: u32,
}

/// Selects a page of the accounts of one kind. The default selects the oldest 100 accounts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccountsQuery {
    /// The lowest balance, inclusive. A balance is the posted credits minus the posted debits.
    pub min_balance: Option<SignedAmount>,
    /// The highest balance, inclusive.
    pub max_balance: Option<SignedAmount>,
    /// The earliest timestamp of an account, inclusive, in nanoseconds since the Unix epoch.
    pub since: u64,
    /// The maximum number of accounts, from 1 to [`EVENTS_MAX`](crate::EVENTS_MAX). 0 selects the default of 100.
    pub limit: u32,
}

/// A page of the accounts of one kind. It may be short or empty even if more accounts follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountsPage {
    /// The accounts, in order of creation.
    pub accounts: Vec<Account>,
    /// The value of [`AccountsQuery::since`] for the next page, or `None` on the last page.
    pub next_since: Option<u64>,
}

impl NamedLedger {
    /// Returns a page of an account's statement, newest first, with one line for each step or single transfer. For the
    /// next page, pass the statement's `next_until` as [`StatementQuery::until`].
    ///
    /// Returns `None` if the ledger has no account with this id. A name that hasn't been opened has no lines.
    pub async fn statement(
        &self,
        account: impl Into<AccountRef>,
        query: StatementQuery,
    ) -> Result<Option<Statement>, ClientError> {
        let (account_id, name) = account.into().into_wire();
        let account = Some(self.named_account(&name));
        let StatementQuery { since, until, limit } = query;
        let message = v1::GetStepStatementRequest { account, account_id, since, until, limit, read: None };
        self.client.get_step_statement(&message).await
    }

    /// Returns a page of the accounts of one kind. To read all pages, use [`account_pages`](Self::account_pages).
    pub async fn accounts(&self, kind: &str, query: AccountsQuery) -> Result<AccountsPage, ClientError> {
        Ok(self.client.list_accounts(&self.accounts_request(kind, query)).await?.value)
    }

    /// Returns all pages of [`accounts`](Self::accounts).
    pub fn account_pages(&self, kind: &str, query: AccountsQuery) -> Pages<Vec<Account>> {
        self.client.listed_account_pages(self.accounts_request(kind, query))
    }

    fn accounts_request(&self, kind: &str, query: AccountsQuery) -> v1::ListAccountsRequest {
        let (ledger, ledger_name) = self.ledger.to_wire();
        v1::ListAccountsRequest {
            ledger,
            ledger_name,
            kind: kind.to_owned(),
            min_balance: query.min_balance.map(signed_amount_to_wire),
            max_balance: query.max_balance.map(signed_amount_to_wire),
            since: query.since,
            limit: query.limit,
            read: None,
        }
    }
}
