//! Follows the change events from a cursor on.
//!
//! While there are events to catch up with, they are read like anything else. At the end, a long poll waits for more. It goes to one
//! node, outside the retries, which would take its silence for a failure. If it fails, an ordinary read follows: that finds a
//! working node, or the error to report.

use std::time::Duration;

use jangbu_ledger::{ChangeEventsFilter, EventsStart};
use jangbu_proto::{
    convert::{self, ChangeEvents},
    jangbu::v1,
};
use tokio::time::{sleep, timeout};

use super::{Client, stub};
use crate::{ClientError, attempts::TimeLimit};

/// How long a node waits for an event. One that is cut off or hangs delays the events by up to twice this.
const WAIT: Duration = Duration::from_secs(2);

/// After a failure, at most: failures that come at once must not make a busy loop.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Reads the change events that match a filter: each once, in order, through failovers.
///
/// ```no_run
/// # use jangbu_client::{ChangeEventsFilter, Client, ClientError, Cursor};
/// # async fn example(client: Client, stored: Cursor) -> Result<(), ClientError> {
/// let mut follower = client.follow(ChangeEventsFilter { ledger: 410, ..ChangeEventsFilter::after(stored) });
/// loop {
///     match follower.next_page().await {
///         Ok(page) => println!("{} events; store {} with their effects", page.events.len(), page.cursor),
///         Err(error) if error.is_transient() => eprintln!("waiting: {error}"),
///         Err(error) => return Err(error),
///     }
/// }
/// # }
/// ```
pub struct Follower {
    client: Client,
    filter: ChangeEventsFilter,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    Behind,
    AtEnd,
    Failed,
}

impl Client {
    /// Follows the change events from the filter's start on. Its `limit` is the size of a page.
    pub fn follow(&self, filter: ChangeEventsFilter) -> Follower {
        Follower { client: self.clone(), filter, state: State::Behind }
    }
}

/// Whether a page that was read from event `first_number` on leaves out an event.
///
/// Without a filter, that means that the credential may not read all ledgers.
pub fn has_gaps(page: &ChangeEvents, first_number: u64) -> bool {
    !page.events.iter().map(|event| event.number).eq(first_number..page.cursor.next_number())
}

impl Follower {
    /// Returns the next page, which may be empty. After one without `has_more`, it waits up to 2 seconds for an event.
    ///
    /// After an error, or if the future is dropped, the next call continues at the same place. It never goes back:
    /// [`ClientError::HistoryChanged`] is final.
    pub async fn next_page(&mut self) -> Result<ChangeEvents, ClientError> {
        let polled = match self.state {
            State::AtEnd => self.poll().await,
            State::Behind | State::Failed => None,
        };
        let page = match polled {
            Some(page) => page,
            None => self.read().await?,
        };
        self.filter.start = EventsStart::After(page.cursor);
        self.state = if page.has_more { State::Behind } else { State::AtEnd };
        Ok(page)
    }

    async fn read(&mut self) -> Result<ChangeEvents, ClientError> {
        if !matches!(self.state, State::Behind) {
            sleep(self.client.retrier().random_up_to(PAUSE_MAX)).await;
        }
        self.state = State::Failed;
        Ok(self.client.get_change_events(&self.filter).await?.value)
    }

    async fn poll(&self) -> Option<ChangeEvents> {
        let request = v1::GetChangeEventsRequest {
            filter: Some(convert::change_events_filter_to_wire(&self.filter)),
            read: Some(convert::consistency_to_wire(self.client.consistency)),
            wait_ms: WAIT.as_millis() as u32,
        };
        let endpoints = &self.client.retrier().endpoints;
        let mut node = stub(endpoints.get(endpoints.pick(|_| ())));
        let reply = timeout(2 * WAIT, node.get_change_events(TimeLimit(2 * WAIT).request(request))).await;
        let reply = reply.ok()?.ok()?.into_inner();
        Some(self.client.seen(reply.read_at, convert::change_events(&reply)).ok()?.value)
    }
}
