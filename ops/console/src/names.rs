//! Restricts the names file to what a viewer may read.

use jangbu_client::{Client, ClientError};
use jangbu_ledger::{AccountId, EVENTS_MAX, QueryFilter, TIMESTAMP_MAX};
pub use jangbu_program::names::Names;

use jangbu_cluster::connection::is_denial;

/// Returns the names of the ledgers and accounts that a client may read. Codes belong to no ledger, and are all kept.
pub async fn readable_names(all: &Names, client: &Client) -> Result<Names, ClientError> {
    let mut names = all.clone();
    if may_read(client, 0).await? {
        return Ok(names);
    }
    for number in all.ledgers.keys() {
        if !may_read(client, *number).await? {
            names.ledgers.remove(number);
        }
    }
    let ids = all.accounts.keys().copied().map(AccountId);
    let ids: Vec<AccountId> = ids.filter(|id| ![AccountId::ZERO, AccountId::MAX].contains(id)).collect();
    names.accounts.clear();
    for ids in ids.chunks(EVENTS_MAX) {
        for account in client.lookup_accounts(ids).await?.value {
            if let Some(name) = all.accounts.get(&account.id.0) {
                names.accounts.insert(account.id.0, name.clone());
            }
        }
    }
    Ok(names)
}

/// Returns whether a client may read a ledger, or all ledgers for ledger 0. It tries a query that matches nothing.
pub async fn may_read(client: &Client, ledger: u32) -> Result<bool, ClientError> {
    let filter = QueryFilter { ledger, timestamp_min: TIMESTAMP_MAX, limit: 1, ..QueryFilter::default() };
    match client.query_transfers(&filter).await {
        Ok(_) => Ok(true),
        Err(ClientError::NotAllowed { reason, .. }) if is_denial(&reason) => Ok(false),
        Err(error) => Err(error),
    }
}
