//! Reads the events, accounts and declarations that a copy needs, and notices when the cluster has lost what it has.
//!
//! Accounts have no change events. Their timestamps increase, so they are read in that order. A read fails with
//! `Kind::Conflict` if the cluster lacks the event or the account after which the read begins.

use jangbu_client::{
    Account, AccountFlags, AccountId, ChangeEvents, ChangeEventsFilter, Client, ClientError, Cursor, Declaration,
    EVENTS_MAX, EventStream, EventsStart, QueryFilter, QueryFilterFlags,
};
use jangbu_program::{Failure, failure::Kind};

use crate::source::{self, Retries};

/// A place in the order of the accounts. With the id, it tells one history from another.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct AccountCursor {
    pub(super) id: AccountId,
    pub(super) timestamp: u64,
}

impl AccountCursor {
    /// The place before the first account.
    pub(super) const START: AccountCursor = AccountCursor { id: AccountId::ZERO, timestamp: 0 };

    pub(super) fn of(account: &Account) -> AccountCursor {
        AccountCursor { id: account.id, timestamp: account.timestamp }
    }
}

pub(super) struct AccountPage {
    pub(super) accounts: Vec<Account>,
    /// The next page begins after this cursor.
    pub(super) cursor: AccountCursor,
    pub(super) has_more: bool,
}

/// The cluster's books, of one ledger or of all.
pub(super) struct Books {
    pub(super) client: Client,
    pub(super) ledger: u32,
    /// With retries, an unavailable cluster is awaited for ever. Without them, a read fails at the client's deadline.
    pub(super) retries: Option<Retries>,
}

impl Books {
    pub(super) fn follow(&self, cursor: Cursor) -> EventStream {
        self.client.follow(source::events_after(cursor, self.ledger))
    }

    /// Waits for the next page of a stream that is at `cursor`. Reads on until the page ends between two chains.
    pub(super) async fn events(
        &mut self,
        stream: &mut EventStream,
        mut cursor: Cursor,
    ) -> Result<ChangeEvents, Failure> {
        let mut events = Vec::new();
        loop {
            let page = match self.read(async |_| stream.next_page().await).await? {
                Err(ClientError::HistoryChanged { .. }) => return Err(history_changed(format!("event {cursor}"))),
                page => page?,
            };
            source::check_complete(&page, cursor, self.ledger)?;
            cursor = page.cursor;
            events.extend(page.events);
            if !events.last().is_some_and(|event| event.continues) {
                return Ok(ChangeEvents { events, cursor, has_more: page.has_more });
            }
        }
    }

    /// Returns `cursor` if the cluster has that event. Otherwise returns the cluster's last event up to that time.
    pub(super) async fn last_event_until(&mut self, cursor: Cursor) -> Result<Cursor, Failure> {
        let filter = ChangeEventsFilter { limit: 1, ..source::events_after(cursor, self.ledger) };
        match self.read(async |client| client.get_change_events(&filter).await).await? {
            Ok(_) => Ok(cursor),
            Err(ClientError::HistoryChanged { last_common }) => Ok(last_common),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether the chain of one of the cluster's events goes on after that event.
    pub(super) async fn is_within_chain(&mut self, cursor: Cursor) -> Result<bool, Failure> {
        let start = EventsStart::Number(cursor.number);
        let filter = ChangeEventsFilter { start, limit: 1, ..source::events_after(cursor, self.ledger) };
        let page = self.read(async |client| client.get_change_events(&filter).await).await??.value;
        Ok(page.events.first().is_some_and(|event| event.cursor() == cursor && event.continues))
    }

    /// Returns the next accounts. The query includes the cursor's own account, to check that the cluster still has it.
    pub(super) async fn accounts_after(&mut self, cursor: AccountCursor) -> Result<AccountPage, Failure> {
        let filter = QueryFilter { timestamp_min: cursor.timestamp, ..QueryFilter::default() };
        let mut accounts = self.query_accounts(filter).await?;
        let has_more = accounts.len() == EVENTS_MAX;
        if cursor != AccountCursor::START {
            if accounts.first().map(AccountCursor::of) != Some(cursor) {
                return Err(history_changed(format!("the copy's account {}", cursor.id.0)));
            }
            accounts.remove(0);
        }

        // A chain of accounts that the page has cut is left to the next page.
        let ends_chain = |account: &Account| !account.flags.contains(AccountFlags::LINKED);
        if has_more && let Some(chain_end) = accounts.iter().rposition(ends_chain) {
            accounts.truncate(chain_end + 1);
        }
        let cursor = accounts.last().map_or(cursor, AccountCursor::of);
        Ok(AccountPage { accounts, cursor, has_more })
    }

    /// Returns a page of the accounts up to a timestamp, with the newest first.
    pub(super) async fn accounts_until(&mut self, timestamp_max: u64) -> Result<Vec<Account>, Failure> {
        // A filter would take 0 for no bound.
        if timestamp_max == 0 {
            return Ok(Vec::new());
        }
        let filter = QueryFilter { timestamp_max, flags: QueryFilterFlags::REVERSED, ..QueryFilter::default() };
        self.query_accounts(filter).await
    }

    /// Returns the declarations of the copy's ledgers, in the order of their numbers.
    pub(super) async fn declarations(&mut self) -> Result<Vec<Declaration>, Failure> {
        let mut declarations = self.read(async |client| client.ledgers().await).await??;
        declarations.retain(|declaration| self.ledger == source::ALL_LEDGERS || declaration.number == self.ledger);
        Ok(declarations)
    }

    async fn query_accounts(&mut self, filter: QueryFilter) -> Result<Vec<Account>, Failure> {
        let filter = QueryFilter { ledger: self.ledger, limit: EVENTS_MAX as u32, ..filter };
        let accounts = self.read(async |client| client.query_accounts(&filter).await).await??;
        Ok(accounts.value)
    }

    /// Waits for a read. The two errors are those of `Retries::read`.
    async fn read<T>(
        &mut self,
        mut read: impl AsyncFnMut(&Client) -> Result<T, ClientError>,
    ) -> Result<Result<T, ClientError>, Failure> {
        match &mut self.retries {
            Some(retries) => retries.read(async || read(&self.client).await).await,
            None => Ok(read(&self.client).await),
        }
    }
}

pub(super) fn history_changed(lost: String) -> Failure {
    Failure::new(Kind::Conflict, format!("the history has changed: the cluster doesn't have {lost}")).advise(
        "check that this is the right cluster; after a restore, run the publisher for instructions on rewinding \
             the copy",
    )
}
