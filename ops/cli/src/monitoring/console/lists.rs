//! Queries of the console over many records: the search by reference, the list of accounts, and the trial balance.
//!
//! Invariants
//! * Every read is made with the viewer's own client, so the nodes decide which ledgers it sees.
//! * Each is bounded, a list by its length and the trial balance by time, and says so if it is incomplete.
//!
//! Not here: one account or transfer (`ledger.rs`), how balances as of a time are computed (`balances/as_of.rs`).

use std::time::Duration;

use jangbu_client::{Client, ClientError};
use jangbu_ledger::{QueryFilter, QueryFilterFlags};
use jangbu_proto::json::{AccountView, TransferView};
use jangbu_shared::failure::Failure;
use serde::Serialize;

use super::ledger::ReadAtView;
use crate::{
    common::connection::is_denial,
    ledger::balances::{
        as_of::{BalancesAsOf, LedgerChoice, TimeBasis},
        trial_balance::{Totals, TrialBalance},
    },
};

/// The most accounts or transfers of one query: what a person looks through.
const LISTED_MAX: u32 = 100;

/// The time for which a read of the trial balance is retried. It is enough for a failover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// The accounts and transfers that have a reference, newest first in each ledger.
#[derive(Default, Serialize)]
pub struct Referenced {
    accounts: Vec<AccountView>,
    transfers: Vec<TransferView>,
    /// Whether older matches may have been left out.
    is_cut: bool,
    /// Whether only the ledgers of the names file were searched.
    is_named_only: bool,
}

/// Finds the accounts and transfers with a reference, in all ledgers. A tenant may not search all ledgers, and no call
/// lists its ledgers, so for a tenant this searches each ledger of `named` that it may read.
pub async fn by_reference(client: &Client, reference: String, named: Vec<u32>) -> Result<Referenced, ClientError> {
    let flags = QueryFilterFlags::REVERSED;
    let mut filter = QueryFilter { reference, limit: LISTED_MAX, flags, ..QueryFilter::default() };
    let mut found = Referenced::default();
    if filter.reference.is_empty() || filter.validate().is_err() || found.search(client, &filter).await? {
        return Ok(found);
    }
    found.is_named_only = true;
    for ledger in named {
        filter.ledger = ledger;
        found.search(client, &filter).await?;
    }
    Ok(found)
}

impl Referenced {
    /// Adds the matching accounts and transfers. Returns whether the viewer may read the filter's ledger.
    async fn search(&mut self, client: &Client, filter: &QueryFilter) -> Result<bool, ClientError> {
        let (accounts, transfers) = match tokio::join!(client.query_accounts(filter), client.query_transfers(filter)) {
            (Err(ClientError::NotAllowed { reason, .. }), _) if is_denial(&reason) => return Ok(false),
            (accounts, transfers) => (accounts?.value, transfers?.value),
        };
        self.is_cut |= accounts.len().max(transfers.items.len()) >= LISTED_MAX as usize || transfers.scanned_to != 0;
        self.accounts.extend(accounts.iter().map(AccountView::from));
        self.transfers.extend(transfers.items.iter().map(TransferView::from));
        Ok(true)
    }
}

#[derive(Serialize)]
pub struct Accounts {
    /// The accounts of this page, oldest first.
    accounts: Vec<AccountView>,
    /// The `after` of the next page. It is absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_after: Option<String>,
    read_at: ReadAtView,
}

/// Returns a page of the accounts that were opened after a time. A ledger or code of 0 does not filter.
pub async fn accounts(client: &Client, ledger: u32, code: u16, after: u64) -> Result<Accounts, ClientError> {
    let filter = QueryFilter { ledger, code, timestamp_min: after + 1, limit: LISTED_MAX, ..QueryFilter::default() };
    let page = client.query_accounts(&filter).await?;
    Ok(Accounts {
        accounts: page.value.iter().map(AccountView::from).collect(),
        next_after: page.value.get(LISTED_MAX as usize - 1).map(|last| last.timestamp.to_string()),
        read_at: page.at.into(),
    })
}

#[derive(Serialize)]
pub struct TrialBalanceView {
    /// The time up to which transfers are included, in nanoseconds since 1970.
    at: String,
    /// The totals of each account code in each ledger.
    codes: Vec<TotalsView>,
    /// The totals of each whole ledger. Their `code` is 0.
    ledgers: Vec<TotalsView>,
}

#[derive(Serialize)]
struct TotalsView {
    ledger: u32,
    code: u16,
    accounts_count: u64,
    debits: String,
    credits: String,
    balance: String,
}

/// Computes the trial balance of a ledger, or of all ledgers for ledger 0, as of the given time or else as of now.
/// It waits for a quorum, so the caller must set a timeout.
pub async fn trial_balance(client: &Client, ledger: u32, at: Option<u64>) -> Result<TrialBalanceView, Failure> {
    let client = client.with_retry_timeout(RETRY_TIMEOUT);
    let ledgers = if ledger == 0 { LedgerChoice::All } else { LedgerChoice::Only(ledger) };
    let balances = BalancesAsOf::read(&client, at, ledgers, TimeBasis::Booking, drop::<String>).await?;
    let trial = TrialBalance::of(&balances.accounts);
    let view = |ledger: u32, code: u16, totals: &Totals| TotalsView {
        ledger,
        code,
        accounts_count: totals.accounts_count,
        debits: totals.debits.to_string(),
        credits: totals.credits.to_string(),
        balance: totals.balance(),
    };
    Ok(TrialBalanceView {
        at: balances.at.to_string(),
        codes: trial.codes.iter().map(|(&(ledger, code), totals)| view(ledger, code, totals)).collect(),
        ledgers: trial.ledgers.iter().map(|(&ledger, totals)| view(ledger, 0, totals)).collect(),
    })
}
