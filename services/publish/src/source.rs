//! What all publishers share in reading the cluster: the size of a page, the retries, and the check for gaps.

use jangbu_client::{ChangeEvents, ChangeEventsFilter, ClientError, Cursor, has_gaps};
use jangbu_shared::{Failure, backoff::Backoff, failure::Kind, interruption::interruptible};

/// A page has about 2 MB of messages, so that its read and its sync cost little. A longer chain makes a longer page.
const PAGE_EVENTS: u32 = 2_000;

/// The ledger in a filter that matches all ledgers.
pub(crate) const ALL_LEDGERS: u32 = 0;

pub(crate) fn events_after(cursor: Cursor, ledger: u32) -> ChangeEventsFilter {
    ChangeEventsFilter { ledger, limit: PAGE_EVENTS, ..ChangeEventsFilter::after(cursor) }
}

/// Waits for a read of the cluster, and retries transient errors. The inner error is any other error of the cluster.
/// The outer error means that a signal has arrived.
pub(crate) async fn retry<T>(
    backoff: &mut Backoff,
    mut read: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<Result<T, ClientError>, Failure> {
    loop {
        match interruptible(read()).await? {
            Err(error) if error.is_transient() => interruptible(backoff.failed(&error.to_string())).await?,
            Err(error) => return Ok(Err(error)),
            Ok(value) => {
                backoff.succeeded();
                return Ok(Ok(value));
            }
        }
    }
}

/// Refuses a credential that hides ledgers: it would be a filter that the position doesn't record.
pub(crate) fn check_complete(page: &ChangeEvents, read_after: Cursor, ledger: u32) -> Result<(), Failure> {
    if ledger != ALL_LEDGERS || !has_gaps(page, read_after.next_number()) {
        return Ok(());
    }
    Err(Failure::new(Kind::Denied, "the events have gaps: the credential may not read all ledgers").advise(
        "use one that may, or run a publisher with --ledger for each of its ledgers, and one consumer state for each \
         filter",
    ))
}

/// Describes the ledger of a filter, for a message.
pub(crate) fn describe_ledger(ledger: u32) -> String {
    if ledger == ALL_LEDGERS { "all ledgers".to_owned() } else { format!("ledger {ledger}") }
}
