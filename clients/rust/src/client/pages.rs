//! Reads all results of a query, as a stream of pages.
//!
//! Not here: where the next page begins (`page`), and waiting for new change events (`follower`).

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use jangbu_ledger::{Account, AccountFilter, Balances, ChangeEventsFilter, EventsStart, QueryFilter, Transfer};
use jangbu_proto::{convert::ChangeEvents, jangbu::v1};

use super::{Client, Read};
use crate::{ClientError, Page};

/// A stream of the result pages of a query. The `limit` in the query's filter sets the page size.
///
/// Each page is fetched by a separate call when the stream is polled, so pages may reflect different states of the
/// ledger. A page may be empty even if more pages follow. The stream ends after the last page or after an error.
///
/// ```no_run
/// # use jangbu_client::{AccountFilter, Client, ClientError};
/// use futures_util::TryStreamExt as _;
///
/// # async fn example(client: Client, filter: AccountFilter) -> Result<(), ClientError> {
/// let mut pages = client.account_transfer_pages(filter);
/// while let Some(page) = pages.try_next().await? {
///     for transfer in page.value {
///         println!("{}", transfer.id);
///     }
/// }
/// # Ok(())
/// # }
/// ```
pub type Pages<T> = BoxStream<'static, Result<Read<T>, ClientError>>;

/// Page streams.
impl Client {
    /// Returns all pages of [`query_accounts`](Self::query_accounts).
    pub fn account_pages(&self, filter: QueryFilter) -> Pages<Vec<Account>> {
        self.pages(filter, |client, filter| async move {
            let Read { at, value: accounts } = client.query_accounts(&filter).await?;
            // A node never stops a scan of accounts early.
            let page = Page { items: accounts, scanned_to: 0 };
            let next_filter = page.next_query_filter(&filter);
            Ok((Read { at, value: page.items }, next_filter))
        })
    }

    /// Returns all pages of [`list_accounts`](Self::list_accounts).
    pub(crate) fn listed_account_pages(&self, message: v1::ListAccountsRequest) -> Pages<Vec<Account>> {
        self.pages(message, |client, message| async move {
            let Read { at, value: page } = client.list_accounts(&message).await?;
            let next_message = page.next_since.map(|since| v1::ListAccountsRequest { since, ..message.clone() });
            Ok((Read { at, value: page.accounts }, next_message))
        })
    }

    /// Returns all pages of [`query_transfers`](Self::query_transfers).
    pub fn transfer_pages(&self, filter: QueryFilter) -> Pages<Vec<Transfer>> {
        self.pages(filter, |client, filter| async move {
            let Read { at, value: page } = client.query_transfers(&filter).await?;
            let next_filter = page.next_query_filter(&filter);
            Ok((Read { at, value: page.items }, next_filter))
        })
    }

    /// Returns all pages of [`get_account_transfers`](Self::get_account_transfers).
    pub fn account_transfer_pages(&self, filter: AccountFilter) -> Pages<Vec<Transfer>> {
        self.pages(filter, |client, filter| async move {
            let Read { at, value: page } = client.get_account_transfers(&filter).await?;
            let next_filter = page.next_account_filter(&filter);
            Ok((Read { at, value: page.items }, next_filter))
        })
    }

    /// Returns all pages of [`get_account_statement`](Self::get_account_statement).
    pub fn account_statement_pages(&self, filter: AccountFilter) -> Pages<Vec<(Transfer, Balances)>> {
        self.pages(filter, |client, filter| async move {
            let Read { at, value: page } = client.get_account_statement(&filter).await?;
            let next_filter = page.next_account_filter(&filter);
            Ok((Read { at, value: page.items }, next_filter))
        })
    }

    /// Returns the pages of [`get_change_events`](Self::get_change_events), up to the latest event. To wait for new
    /// events, use [`follow`](Self::follow).
    pub fn change_event_pages(&self, filter: ChangeEventsFilter) -> Pages<ChangeEvents> {
        self.pages(filter, |client, filter| async move {
            let page = client.get_change_events(&filter).await?;
            if !page.value.has_more {
                return Ok((page, None));
            }
            let next_filter = ChangeEventsFilter { start: EventsStart::After(page.value.cursor), ..filter };
            Ok((page, Some(next_filter)))
        })
    }

    /// Makes a stream from `read_page`, which returns a page and, unless that page is the last, the next page's filter.
    fn pages<Filter, T, F>(&self, first_filter: Filter, read_page: fn(Client, Filter) -> F) -> Pages<T>
    where
        Filter: Send + 'static,
        T: 'static,
        F: Future<Output = Result<(Read<T>, Option<Filter>), ClientError>> + Send + 'static,
    {
        let client = self.clone();
        let next_page = move |filter: Option<Filter>| {
            let client = client.clone();
            async move {
                match filter {
                    Some(filter) => read_page(client, filter).await.map(Some),
                    None => Ok(None),
                }
            }
        };
        stream::try_unfold(Some(first_filter), next_page).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        AccountFilterFlags, AccountId, Cursor,
        fake::{Cluster, payment},
    };

    #[tokio::test(start_paused = true)]
    async fn empty_pages_are_followed_to_the_end_of_the_range_and_an_error_ends_the_stream() {
        let cluster = Cluster::start(1).await;
        let client = cluster.client();
        // The fake node stops the first scan at timestamp 77.
        let filter = AccountFilter {
            account_id: AccountId(1),
            timestamp_max: 77,
            limit: 1,
            flags: AccountFilterFlags::DEBITS,
            ..AccountFilter::default()
        };
        let pages: Vec<_> = client.account_transfer_pages(filter).take(10).collect().await;
        assert!(matches!(pages[..], [Ok(_)]), "{pages:?}");

        let longer = AccountFilter { timestamp_max: 78, ..filter };
        let pages: Vec<_> = client.account_transfer_pages(longer).take(2).collect().await;
        assert!(matches!(pages[..], [Ok(_), Ok(_)]), "{pages:?}");

        let invalid = AccountFilter { limit: 0, ..filter };
        let pages: Vec<_> = client.account_transfer_pages(invalid).take(10).collect().await;
        assert!(matches!(pages[..], [Err(ClientError::InvalidRequest(_))]), "{pages:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn pages_of_change_events_have_each_event_once_and_end_with_the_latest() {
        let cluster = Cluster::start(1).await;
        let client = cluster.client();
        client.create_transfers(&[payment(1, 1), payment(2, 1), payment(3, 1)]).await.unwrap();
        // The fake node puts one event on a page.
        let pages = client.change_event_pages(ChangeEventsFilter::after(Cursor::START)).take(10);
        let ids: Vec<u128> = pages.map(|page| page.unwrap().value.events[0].transfer.id.0).collect().await;
        assert_eq!(ids, [1, 2, 3]);
    }
}
