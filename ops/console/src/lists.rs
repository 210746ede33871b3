//! Queries of the console over many records: the search, the list of accounts, and the trial balance.
//!
//! Invariants
//! * Every read is made with the viewer's own client, so the nodes decide which ledgers it sees.
//! * Each is bounded, a list by its length and the trial balance by time, and says so if it is incomplete.
//!
//! Not here: one account or transfer (`ledger.rs`), how balances as of a time are computed (`ops/cluster`).

use std::{collections::BTreeSet, time::Duration};

use jangbu_client::{Client, ClientError};
use jangbu_cluster::{
    balances::{BalancesAsOf, LedgerChoice, TimeBasis},
    connection::is_denial,
    trial_balance::{Totals, TrialBalance},
};
use jangbu_ledger::{Account, AccountId, EVENTS_MAX, Name, QueryFilter, QueryFilterFlags, TransferId};
use jangbu_program::{
    charts,
    failure::{Failure, Kind},
    text,
};
use jangbu_proto::{
    chart::{self, Charts},
    convert::u128_from_wire,
    json::{AccountView, TransferView},
};
use serde::Serialize;

use crate::{
    ledger::ReadAtView,
    transaction::{self, Extent, TransactionDetails},
};

/// The most accounts or transfers of one query: what a person looks through.
const LISTED_MAX: u32 = 100;

/// The number of transfers at which a search stops adding posts, voids and refunds to its matches.
const RELATED_MAX: usize = 300;

/// The time for which a read of the trial balance is retried. It is enough for a failover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// The records that a search has found. Accounts are newest first in each ledger.
#[derive(Default, Serialize)]
pub struct Referenced {
    accounts: Vec<AccountView>,
    /// The accounts that were found by their name or label. They may also be in `accounts`.
    named: Vec<AccountView>,
    /// The transfers that are not legs, with their posts, voids and refunds. A leg is represented by its transaction.
    transfers: Vec<TransferView>,
    transactions: Vec<TransactionDetails>,
    /// The ledger and the id of each transaction that may match.
    #[serde(skip)]
    candidates: BTreeSet<(u32, Name)>,
    /// Whether older matches may have been left out.
    is_cut: bool,
    /// Whether only the declared ledgers and the chosen one were searched.
    is_named_only: bool,
}

/// Finds the accounts that are named `text`, the records that have it as their reference, and the transactions that
/// have it as their id.
///
/// No call lists undeclared ledgers, so what needs a ledger is searched in the declared ledgers and in `other_ledger`.
/// That is a tenant's search by reference, and every search for a transaction's id.
pub async fn search(client: &Client, text: String, other_ledger: Option<u32>) -> Result<Referenced, ClientError> {
    let charts = charts::read(client).await?;
    let known_ledgers: BTreeSet<u32> = charts.iter().map(|ledger| ledger.number).chain(other_ledger).collect();
    let mut found = by_reference(client, text.clone(), &known_ledgers).await?;
    found.named = named_accounts(client, &charts, &text).await?.iter().map(AccountView::from).collect();
    if let Ok(id) = Name::new(&text)
        && !id.is_empty()
    {
        let active_ledgers = active_ledgers(client).await?;
        found.candidates.extend(known_ledgers.union(&active_ledgers).map(|&ledger| (ledger, id.clone())));
    }
    for (ledger, id) in &found.candidates {
        found.transactions.extend(transaction::read(client, *ledger, id, Extent::Summary).await?);
    }
    Ok(found)
}

/// Returns the accounts whose name is `text`, and then those whose label contains it, ignoring case.
pub async fn named_accounts(client: &Client, charts: &Charts, text: &str) -> Result<Vec<Account>, ClientError> {
    let mut candidates: Vec<(u32, AccountId)> = Vec::new();
    if chart::is_account_name(text) {
        candidates.extend(charts.iter().map(|ledger| (ledger.number, AccountId::named(ledger.number, text))));
    }
    // An id or an order number would match every label that has these digits.
    if !text.is_empty() && text::id(text).is_err() {
        let part = text.to_lowercase();
        for ledger in charts.iter() {
            let labels = ledger.labels.iter().filter(|label| label.text.to_lowercase().contains(&part));
            let ids = labels.map(|label| AccountId(u128_from_wire(&label.account_id)));
            let ids = ids.filter(|id| ![AccountId::ZERO, AccountId::MAX].contains(id));
            candidates.extend(ids.take(LISTED_MAX as usize).map(|id| (ledger.number, id)));
        }
    }

    let mut found = Vec::new();
    for candidates in candidates.chunks(EVENTS_MAX) {
        let ids = Vec::from_iter(candidates.iter().map(|(_, id)| *id));
        let accounts = client.lookup_accounts(&ids).await?.value;
        // A declaration can't label the account of another ledger.
        found.extend(accounts.into_iter().filter(|account| candidates.contains(&(account.ledger, account.id))));
    }
    Ok(found)
}

/// Returns the ledgers of the latest transfers, so that a search needs no declarations. A tenant gets none.
async fn active_ledgers(client: &Client) -> Result<BTreeSet<u32>, ClientError> {
    let filter = QueryFilter { limit: LISTED_MAX, flags: QueryFilterFlags::REVERSED, ..QueryFilter::default() };
    match client.query_transfers(&filter).await {
        Ok(latest) => Ok(latest.value.items.iter().map(|transfer| transfer.ledger).collect()),
        Err(ClientError::NotAllowed { reason, .. }) if is_denial(&reason) => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}

/// Finds the accounts and transfers with a reference in all ledgers, or for a tenant in `known_ledgers`.
async fn by_reference(
    client: &Client,
    reference: String,
    known_ledgers: &BTreeSet<u32>,
) -> Result<Referenced, ClientError> {
    let flags = QueryFilterFlags::REVERSED;
    let mut filter = QueryFilter { reference, limit: LISTED_MAX, flags, ..QueryFilter::default() };
    let mut found = Referenced::default();
    if filter.reference.is_empty() || filter.validate().is_err() || found.search(client, &filter).await? {
        return Ok(found);
    }
    found.is_named_only = true;
    for &ledger in known_ledgers {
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
        let mut plain_ids = Vec::new();
        for transfer in &transfers.items {
            if let Some(leg) = transfer.text.leg() {
                self.candidates.insert((transfer.ledger, leg.transaction_id.clone()));
            } else {
                self.transfers.push(transfer.into());
                plain_ids.push(transfer.id);
            }
        }
        self.add_related(client, plain_ids).await?;
        Ok(true)
    }

    /// Adds the posts, voids and refunds of transfers. Those don't inherit a reference, but an order's sums need them.
    async fn add_related(&mut self, client: &Client, mut unread: Vec<TransferId>) -> Result<(), ClientError> {
        let mut listed: BTreeSet<TransferId> = unread.iter().copied().collect();
        while let Some(id) = unread.pop() {
            if listed.len() >= RELATED_MAX {
                self.is_cut = true;
                break;
            }
            let Some(details) = client.get_transfer(id).await?.value else { continue };
            let listed_refunds_sum: u128 = details.refunds.iter().map(|refund| refund.amount.0).sum();
            self.is_cut |= listed_refunds_sum < details.refunded.0;
            let resolution = details.outcome.and_then(|outcome| outcome.by);
            for related in resolution.iter().chain(&details.refunds) {
                if listed.insert(related.id) {
                    self.transfers.push(related.into());
                    unread.push(related.id);
                }
            }
        }
        Ok(())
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
    /// The effective time up to which transfers are included, in nanoseconds since 1970.
    at: String,
    /// Whether one ledger was chosen, and its books are closed up to `at`.
    is_closed: bool,
    /// The totals of each account code in each ledger.
    codes: Vec<TotalsView>,
    /// The totals of each whole ledger. Their `code` is 0. The list is empty if no account existed at `at`.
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
/// It counts by effective time, as the closing of a period does.
///
/// It waits for a quorum, so the caller must set a timeout.
pub async fn trial_balance(client: &Client, ledger: u32, at: Option<u64>) -> Result<TrialBalanceView, Failure> {
    let client = client.with_retry_timeout(RETRY_TIMEOUT);
    let ledgers = if ledger == 0 { LedgerChoice::All } else { LedgerChoice::Only(ledger) };
    let balances = match BalancesAsOf::read(&client, at, ledgers, TimeBasis::Effective, drop::<String>).await {
        // The command line refuses a time before the first account as a probable typo. Here it is a day to browse.
        Err(failure) if failure.kind == Kind::General => empty_balances(&client, ledger, at).await?.ok_or(failure)?,
        balances => balances?,
    };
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
        is_closed: balances.is_closed,
        codes: trial.codes.iter().map(|(&(ledger, code), totals)| view(ledger, code, totals)).collect(),
        ledgers: trial.ledgers.iter().map(|(&ledger, totals)| view(ledger, 0, totals)).collect(),
    })
}

/// Returns balances without accounts if the ledger had no account at `at`, and `None` otherwise.
async fn empty_balances(client: &Client, ledger: u32, at: Option<u64>) -> Result<Option<BalancesAsOf>, ClientError> {
    let oldest = client.query_accounts(&QueryFilter { ledger, limit: 1, ..QueryFilter::default() }).await?;
    let log_time = oldest.at.timestamp;
    let at = at.unwrap_or(log_time);
    if oldest.value.first().is_some_and(|account| account.timestamp <= at) {
        return Ok(None);
    }
    Ok(Some(BalancesAsOf { at, log_time, is_closed: false, accounts: Vec::new() }))
}
