//! What all publishers share in reading the cluster: the size of a page, the retries, and the check for gaps.

use std::path::PathBuf;

use jangbu_client::{ChangeEvents, ChangeEventsFilter, Client, ClientError, Cursor, has_gaps};
use jangbu_program::{Failure, backoff::Backoff, failure::Kind, interruption::interruptible};

use crate::metrics::Metrics;

/// A page has about 2 MB of messages, so that its read and its sync cost little. A longer chain makes a longer page.
const PAGE_EVENTS: u32 = 2_000;

/// The ledger in a filter that matches all ledgers.
pub(crate) const ALL_LEDGERS: u32 = 0;

pub(crate) fn events_after(cursor: Cursor, ledger: u32) -> ChangeEventsFilter {
    ChangeEventsFilter { ledger, limit: PAGE_EVENTS, ..ChangeEventsFilter::after(cursor) }
}

/// The cluster from which a publisher reads.
pub(crate) struct Source {
    pub(crate) client: Client,
    /// The file in which a new token can arrive, if the client has one.
    pub(crate) token_file: Option<PathBuf>,
}

/// Repeats the reads of the cluster while it is unavailable, and while the publisher waits for a new token.
pub(crate) struct Retries {
    cluster_backoff: Backoff,
    token_backoff: Backoff,
    /// Without a file to wait for, a refused credential ends the publisher.
    awaited_token_file: Option<PathBuf>,
}

impl Retries {
    /// `is_once` means `--once`. A script waits for such a run, so the run doesn't wait for a token.
    pub(crate) fn new(source: &Source, is_once: bool, metrics: &Metrics) -> Retries {
        Retries {
            cluster_backoff: metrics.backoff("cluster"),
            token_backoff: metrics.backoff("token"),
            awaited_token_file: if is_once { None } else { source.token_file.clone() },
        }
    }

    /// Waits for a read of the cluster. The inner error is an error of the cluster that no retry cures. The outer error
    /// means that a signal has arrived.
    pub(crate) async fn read<T>(
        &mut self,
        mut read: impl AsyncFnMut() -> Result<T, ClientError>,
    ) -> Result<Result<T, ClientError>, Failure> {
        loop {
            let error = match interruptible(read()).await? {
                Ok(value) => {
                    self.cluster_backoff.succeeded();
                    self.token_backoff.succeeded();
                    return Ok(Ok(value));
                }
                Err(error) => error,
            };
            if error.is_transient() {
                interruptible(self.cluster_backoff.failed(&error.to_string())).await?;
            } else if let Some(file) = &self.awaited_token_file
                && Failure::from(error.clone()).is_unauthenticated
            {
                let cause = format!("waiting for a new token in {}: {error}", file.display());
                interruptible(self.token_backoff.failed(&cause)).await?;
            } else {
                return Ok(Err(error));
            }
        }
    }
}

/// Refuses a credential that hides ledgers: it would be a filter that the position doesn't record.
pub(crate) fn check_complete(page: &ChangeEvents, read_after: Cursor, ledger: u32) -> Result<(), Failure> {
    if ledger != ALL_LEDGERS || !has_gaps(page, read_after.next_number()) {
        return Ok(());
    }
    Err(Failure::new(Kind::Denied, "the events have gaps: the credential isn't allowed to read all ledgers").advise(
        "use a credential that can read all ledgers, or run one publisher with --ledger for each permitted ledger, \
         and keep separate consumer state for each",
    ))
}

/// Describes the ledger of a filter, for a message.
pub(crate) fn describe_ledger(ledger: u32) -> String {
    if ledger == ALL_LEDGERS { "all ledgers".to_owned() } else { format!("ledger {ledger}") }
}
