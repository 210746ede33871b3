//! Serves the change stream: reads the change events (records of balance changes) after a cursor, and long-polls for
//! new events.
//!
//! Invariants
//! * `HISTORY_CHANGED` means that the cursor doesn't belong to this history, so a replica never returns it merely
//!   because it is lagging. A replica returns it in two cases: it has a different event at the cursor's position, or a
//!   linearizable read finds that the cursor is beyond the last event. If a stale read finds that the cursor is beyond
//!   the last event, the replica may just be lagging, so it returns `STALE`.
//! * Each read within a long poll is admitted and authorized like a separate call, so nothing is delivered after the
//!   caller's credential is revoked.

use std::{sync::Arc, time::Duration};

use jangbu_ledger::{ChangeEventsFilter, EventsStart};
use jangbu_proto::{
    Malformed,
    convert::{ChangeEvents, Consistency},
    reason,
};
use jangbu_raft_store::MissingStart;
use tokio::time::{Instant, sleep, sleep_until};

use super::{CallContext, LedgerService, QUERY_ITEMS};
use crate::{error::CallError, group::read_index::ReadAt};

/// The longest that a long poll waits.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// How long a long poll waits after an entry was applied. Events that come close together then share a response, and a
/// busy node isn't read after each entry.
const PAUSE: Duration = Duration::from_millis(10);

impl LedgerService {
    /// Returns the change events of the caller's ledgers, as soon as there are any, or when `wait` is over. It also
    /// returns when a scan has reached its limit, so that each such scan counts as a call.
    pub async fn get_change_events(
        &self,
        mut call: CallContext,
        mut consistency: Consistency,
        mut filter: ChangeEventsFilter,
        wait: Duration,
    ) -> Result<(ReadAt, ChangeEvents), CallError> {
        if wait > WAIT_MAX {
            return Err(Malformed::new("wait", format!("is longer than {WAIT_MAX:?}")).into());
        }
        if filter.ledger != 0 {
            call.caller.check_query(filter.ledger)?;
        }
        let _polling = if wait.is_zero() { None } else { Some(self.admission.open_long_poll(&call)?) };

        let arrived = Instant::now();
        let wait_until = arrived + wait;
        let read_timeout = call.deadline.saturating_duration_since(arrived);
        loop {
            let (at, page) = self.read_change_events(&call, consistency, filter).await?;
            let has_end_time = filter.timestamp_max != 0;
            let is_past_end_time = has_end_time && filter.timestamp_max <= at.timestamp;
            let is_over = is_past_end_time || Instant::now() >= wait_until;
            if !page.events.is_empty() || page.has_more || is_over || self.stop.is_cancelled() {
                return Ok((at, page));
            }
            tokio::select! {
                biased;
                () = self.stop.cancelled() => {}
                () = sleep_until(wait_until) => {}
                () = self.reader.applied_past(at.log_index) => sleep(PAUSE).await,
            }
            filter.start = EventsStart::After(page.cursor);
            call.deadline = Instant::now() + read_timeout;
            // The state only advances, so it stays as fresh as the call's arrival requires.
            consistency = Consistency::Local;
        }
    }

    /// Reads one page of change events, and turns a start that this replica doesn't have into the fitting error.
    async fn read_change_events(
        &self,
        call: &CallContext,
        consistency: Consistency,
        filter: ChangeEventsFilter,
    ) -> Result<(ReadAt, ChangeEvents), CallError> {
        let granted = call.caller.ledgers().map(Arc::<[u32]>::from);
        let is_granted = move |ledger| granted.as_ref().is_none_or(|granted| granted.contains(&ledger));
        match self.read(call, consistency, QUERY_ITEMS, self.state.change_events(filter, is_granted)).await? {
            (at, Ok(page)) => Ok((at, page)),
            (_, Err(MissingStart::Transfer)) => Err(Malformed::new("transfer_id", "transfer not found").into()),
            (_, Err(MissingStart::Event { is_beyond_end: true, .. })) if consistency != Consistency::Linearizable => {
                let message =
                    "the read starts beyond the last event on this replica; use a linearizable read to find the cause";
                Err(CallError::unavailable(reason::STALE, message))
            }
            (_, Err(MissingStart::Event { last_common, .. })) => Err(CallError::HistoryChanged { last_common }),
        }
    }
}
