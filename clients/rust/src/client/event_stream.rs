//! The event stream, which reads the change events from a cursor on.
//!
//! While the stream is behind, it makes ordinary reads. After the latest event, a long poll waits for more events. The
//! long poll goes to one node and bypasses the retries, which would take its silence for a failure. If the long poll
//! fails, an ordinary read follows, which finds a working node or the error to report.

use std::time::Duration;

use jangbu_ledger::{ChangeEventsFilter, EventsStart};
use jangbu_proto::{
    convert::{self, ChangeEvents},
    jangbu::v1,
};
use tokio::time::{sleep, timeout};

use super::{Client, stub};
use crate::{ClientError, attempts::TimeLimit};

/// How long a node waits for an event. A node that is cut off or hangs delays the events by up to twice this time.
const WAIT: Duration = Duration::from_secs(2);

/// The longest pause after a failure. The pause keeps immediate failures from making a busy loop.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// A stream that returns each change event that matches a filter exactly once and in order, even across failovers.
///
/// ```no_run
/// # use jangbu_client::{ChangeEventsFilter, Client, ClientError, Cursor};
/// # async fn example(client: Client, stored: Cursor) -> Result<(), ClientError> {
/// let mut stream = client.follow(ChangeEventsFilter { ledger: 410, ..ChangeEventsFilter::after(stored) });
/// loop {
///     match stream.next_page().await {
///         Ok(page) => println!("{} events; store {} with their effects", page.events.len(), page.cursor),
///         Err(error) if error.is_transient() => eprintln!("waiting: {error}"),
///         Err(error) => return Err(error),
///     }
/// }
/// # }
/// ```
pub struct EventStream {
    client: Client,
    filter: ChangeEventsFilter,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    /// More events may be ready to be read.
    Behind,
    /// The last page reached the latest event.
    AtEnd,
    /// The last ordinary read failed or was cancelled.
    Failed,
}

impl Client {
    /// Returns an event stream that begins at the filter's start position. The filter's `limit` sets the page size.
    pub fn follow(&self, filter: ChangeEventsFilter) -> EventStream {
        EventStream { client: self.without_read_endpoints(), filter, state: State::Behind }
    }
}

/// Returns whether any events are missing from a page that was read starting at event number `first_number`.
///
/// If the read requested all events, a gap means that the credential doesn't have access to all ledgers.
pub fn has_gaps(page: &ChangeEvents, first_number: u64) -> bool {
    let numbers = page.events.iter().map(|event| event.number);
    let expected_numbers = first_number..page.cursor.next_number();
    !numbers.eq(expected_numbers)
}

impl EventStream {
    /// Returns the next page, which may be empty. If `has_more` was false on the previous page, waits up to 2 seconds
    /// for an event.
    ///
    /// Returns the same errors as [`Client::get_change_events`]. After an error, or if the future is dropped, the next
    /// call resumes from the same position. The stream never rewinds, so [`ClientError::HistoryChanged`] is final.
    pub async fn next_page(&mut self) -> Result<ChangeEvents, ClientError> {
        let polled = match self.state {
            State::AtEnd => self.long_poll().await,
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

    /// Reads a page with retries. Pauses first if the previous read or the long poll has failed.
    async fn read(&mut self) -> Result<ChangeEvents, ClientError> {
        if !matches!(self.state, State::Behind) {
            sleep(self.client.retrier().random_up_to(PAUSE_MAX)).await;
        }
        // The state stays `Failed` if the read fails, or if this future is dropped.
        self.state = State::Failed;
        Ok(self.client.get_change_events(&self.filter).await?.value)
    }

    /// Asks one node to wait for new events. Returns `None` after any failure.
    async fn long_poll(&self) -> Option<ChangeEvents> {
        let request = v1::GetChangeEventsRequest {
            filter: Some(convert::change_events_filter_to_wire(&self.filter)),
            read: Some(convert::consistency_to_wire(self.client.consistency)),
            wait_ms: WAIT.as_millis() as u32,
        };
        let endpoints = &self.client.retrier().endpoints;
        let preferred_node = endpoints.pick(|_| ());
        let node = endpoints.get(preferred_node);

        let time_limit = 2 * WAIT;
        let request = self.client.request(TimeLimit(time_limit), request);
        let mut stub = stub(node);
        let attempt = async move { stub.get_change_events(request).await };
        let attempt = self.client.observer("GetChangeEvents").observe(node, attempt);
        let Ok(Ok(response)) = timeout(time_limit, attempt).await else { return None };

        let reply = response.into_inner();
        let page = self.client.finish_read(reply.read_at, convert::change_events(&reply)).ok()?;
        Some(page.value)
    }
}
