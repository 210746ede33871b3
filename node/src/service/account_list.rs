//! Lists a ledger's accounts of one kind, optionally filtered by balance.
//!
//! Not here: the scan (`raft-store/src/reader/account_list.rs`).

use jangbu_ledger::{Account, SignedAmount};
use jangbu_proto::{Malformed, batch::EVENTS_MAX, convert::Consistency};
use jangbu_raft_store::AccountListFilter;

use super::{CallContext, LedgerService};
use crate::{
    error::CallError,
    group::read_index::ReadAt,
    service::admission::{QUERY_ITEMS, ReadCost, ReadSource},
};

/// Selects a page of a ledger's accounts. All bounds are inclusive.
#[derive(Debug, Clone)]
pub struct AccountListQuery {
    pub ledger: u32,
    pub kind: String,
    pub min_balance: Option<SignedAmount>,
    pub max_balance: Option<SignedAmount>,
    pub since: u64,
    pub limit: u32,
}

/// A page of accounts, in order of creation.
#[derive(Debug)]
pub struct AccountList {
    pub accounts: Vec<Account>,
    /// The value of `since` for the next page, or `None` on the last page.
    pub next_since: Option<u64>,
}

impl LedgerService {
    /// Returns a page of the accounts that match a query. Blocks on a quorum if this replica doesn't know the kind.
    pub async fn list_accounts(
        &self,
        call: &CallContext,
        consistency: Consistency,
        query: AccountListQuery,
    ) -> Result<(ReadAt, AccountList), CallError> {
        let AccountListQuery { ledger, kind, min_balance, max_balance, since, limit } = query;
        let limit = limit as usize;
        if !(1..=EVENTS_MAX).contains(&limit) {
            return Err(Malformed::new("limit", "must be from 1 to 8,189").into());
        }
        if min_balance.zip(max_balance).is_some_and(|(min, max)| max < min) {
            return Err(Malformed::new("max_balance", "must not be less than `min_balance`").into());
        }
        // The resolver also refuses a ledger that the caller wasn't granted.
        let resolved = self.resolve(call, kind, |kind, names| {
            let code = names.select_ledger(ledger, "").and_then(|_| names.account_code(kind));
            code.map_err(|reason| Malformed::new("kind", reason))
        });
        let code = resolved.await?.value;

        let filter = AccountListFilter { ledger, code, min_balance, max_balance, since };
        let cost = ReadCost { items_count: QUERY_ITEMS, source: ReadSource::Memory };
        let scan = self.state.list_accounts(filter, limit + 1);
        let (at, mut accounts) = self.admission.run_read(call, consistency, cost, scan).await?;
        let first_of_next_page = if accounts.len() > limit { accounts.pop() } else { None };
        Ok((at, AccountList { accounts, next_since: first_of_next_page.map(|account| account.timestamp) }))
    }
}
