//! Reads the cluster that rows are copied to or compared with: its accounts, its change events and its position.
//!
//! Not here: creating records (`import/run.rs`).

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    ops::RangeInclusive,
    time::Duration,
};

use futures_util::TryStreamExt as _;
use jangbu_client::{ChangeEvent, Client, Read};
use jangbu_formats::import::extract::{Extract, posted};
use jangbu_ledger::{
    Account, AccountId, ChangeEventsFilter, Cursor, EVENTS_MAX, QueryFilter, TransferFlags, TransferId,
};
use jangbu_program::failure::{Failure, Kind};

use crate::records::read_rows;

/// How long to retry while the cluster is unavailable. The time suffices for many elections.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster that rows are copied to, or compared with.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The client should have a retry timeout, so that a failover doesn't end the command.
    pub client: &'a Client,
}

impl Target<'_> {
    /// Looks up accounts, and returns those that exist. Blocks on a quorum.
    pub async fn accounts(self, ids: impl Iterator<Item = AccountId>) -> Result<HashMap<AccountId, Account>, Failure> {
        let ids: Vec<AccountId> = ids.collect();
        let mut found = HashMap::new();
        for ids in ids.chunks(EVENTS_MAX) {
            let accounts = self.client.lookup_accounts(ids).await?.value;
            found.extend(accounts.into_iter().map(|account| (account.id, account)));
        }
        Ok(found)
    }

    /// Returns the first of the extract's accounts that has posted or pending amounts beyond those of its rows. Blocks
    /// on a quorum and on the disk.
    ///
    /// A row's hold counts as open unless a row has posted or voided it, because it may have expired only after the
    /// balances were read. So an expired hold can hide a hold of another writer, but is never mistaken for one.
    pub async fn account_with_other_transfers(self, extract: &Extract) -> Result<Option<AccountId>, Failure> {
        let mut other_posted = HashMap::new();
        let mut other_pending = HashMap::new();
        for (id, account) in self.accounts(extract.account_keys.keys().copied()).await? {
            other_posted.insert(id, account.debits_posted.0.saturating_add(account.credits_posted.0));
            other_pending.insert(id, account.debits_pending.0.saturating_add(account.credits_pending.0));
        }
        if other_posted.is_empty() {
            return Ok(None);
        }

        let subtract = |sums: &mut HashMap<AccountId, u128>, accounts: [AccountId; 2], amount: u128| {
            for id in accounts {
                sums.entry(id).and_modify(|sum| *sum = sum.saturating_sub(amount));
            }
        };
        let resolving = TransferFlags::POST_PENDING_TRANSFER.with(TransferFlags::VOID_PENDING_TRANSFER);
        let mut holds = Vec::new();
        let mut resolved = HashSet::new();
        for start in (0..extract.len()).step_by(EVENTS_MAX) {
            let rows = read_rows(extract, start..extract.len().min(start + EVENTS_MAX))?;
            let ids: Vec<TransferId> = rows.iter().map(|row| row.transfer.id).collect();
            for found in self.client.lookup_transfers(&ids).await?.value {
                let accounts = [found.debit_account_id, found.credit_account_id];
                subtract(&mut other_posted, accounts, posted(&found));
                if found.flags.contains(TransferFlags::PENDING) {
                    holds.push((found.id, accounts, found.amount.0));
                } else if found.flags.intersects(resolving) {
                    resolved.insert(found.pending_id);
                }
            }
        }

        for (_, accounts, amount) in holds.into_iter().filter(|(id, ..)| !resolved.contains(id)) {
            subtract(&mut other_pending, accounts, amount);
        }
        let unexplained = other_posted.into_iter().chain(other_pending).filter(|(_, sum)| *sum > 0);
        Ok(unexplained.map(|(id, _)| id).min())
    }

    /// Returns whether the credential is granted all ledgers. Blocks on a quorum.
    pub async fn sees_all_ledgers(self) -> Result<bool, Failure> {
        let filter = QueryFilter { limit: 1, ..QueryFilter::default() };
        match self.client.query_accounts(&filter).await.map_err(Failure::from) {
            Err(failure) if failure.kind == Kind::Denied => Ok(false),
            read => read.map(|_| true),
        }
    }
}

/// A point in the ledger's history, such as the one up to which the source has the ledger's changes.
#[derive(Clone, Copy, PartialEq)]
pub struct Position {
    pub cursor: Cursor,
    /// Accounts have no change events: the position includes those up to this log time.
    pub log_time: u64,
}

/// Returns the ledger's present position, and its log index. Blocks on a quorum.
pub async fn now(target: Target<'_>) -> Result<(Position, u64), Failure> {
    let cursor = target.client.latest_cursor().await?;
    let at = target.client.lookup_accounts(&[AccountId::ZERO]).await?.at;
    Ok((Position { cursor, log_time: at.timestamp }, at.log_index))
}

/// Returns a filter for the change events of these ledgers. A filter selects one ledger or all (0), so with several
/// ledgers the caller must drop the events of the others.
pub fn events(ledgers: &BTreeSet<u32>, after: Cursor) -> ChangeEventsFilter {
    let ledger = match ledgers.first() {
        Some(only) if ledgers.len() == 1 => *only,
        _ => 0,
    };
    ChangeEventsFilter { ledger, ..ChangeEventsFilter::after(after) }
}

/// Visits the change events of these ledgers from `cursor` to at least the present position, and returns that. Blocks
/// on a quorum.
pub async fn each_event(
    target: Target<'_>,
    ledgers: &BTreeSet<u32>,
    mut cursor: Cursor,
    mut visit: impl FnMut(&ChangeEvent) -> Result<(), Failure>,
) -> Result<Position, Failure> {
    let position = now(target).await?.0;
    let mut pages = target.client.change_event_pages(events(ledgers, cursor));
    while cursor.next_number() < position.cursor.next_number() {
        let Some(Read { value: page, .. }) = pages.try_next().await? else { break };
        for event in &page.events {
            if ledgers.contains(&event.transfer.ledger) {
                visit(event)?;
            }
        }
        cursor = page.cursor;
    }
    Ok(position)
}

/// Visits the accounts of these ledgers that have one of these timestamps. Blocks on a quorum.
pub async fn each_account(
    target: Target<'_>,
    ledgers: &BTreeSet<u32>,
    timestamps: RangeInclusive<u64>,
    mut visit: impl FnMut(Account),
) -> Result<(), Failure> {
    // A node refuses an empty range.
    if timestamps.is_empty() {
        return Ok(());
    }
    let (timestamp_min, timestamp_max) = timestamps.into_inner();
    for ledger in ledgers.iter().copied() {
        let filter =
            QueryFilter { ledger, timestamp_min, timestamp_max, limit: EVENTS_MAX as u32, ..QueryFilter::default() };
        let mut pages = target.client.account_pages(filter);
        while let Some(page) = pages.try_next().await? {
            page.value.into_iter().for_each(&mut visit);
        }
    }
    Ok(())
}
