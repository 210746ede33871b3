//! Reads change events, and waits for them (long poll).
//!
//! Invariants
//! * Only a replica that has the event of a cursor, or is known to be current, judges it: staleness is never HISTORY_CHANGED.
//! * Each read of a long poll is admitted and checked like a call of its own, so nothing is delivered after a revocation.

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

/// After something was applied: events that come together are answered together, and a node under load isn't asked at each entry.
const PAUSE: Duration = Duration::from_millis(10);

impl LedgerService {
    /// The change events of the ledgers that the caller was granted. Returns as soon as there are some, or when `wait` is over;
    /// also after a scan that has reached its limit, so that each such scan counts as a call.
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
        let _polling = (!wait.is_zero()).then(|| self.long_polls.acquire(&call.caller)).transpose()?;
        let arrived = Instant::now();
        let (wait_until, time_limit) = (arrived + wait, call.deadline.saturating_duration_since(arrived));
        loop {
            let (at, page) = self.read_change_events(&call, consistency, filter).await?;
            let is_over = (1..=at.timestamp).contains(&filter.timestamp_max) || Instant::now() >= wait_until;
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
            call.deadline = Instant::now() + time_limit;
            // The state only advances, so it stays as fresh as the call's arrival requires.
            consistency = Consistency::Local;
        }
    }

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
            (_, Err(MissingStart::Transfer)) => Err(Malformed::new("transfer_id", "there is no such transfer").into()),
            (_, Err(MissingStart::Event { is_beyond_end: true, .. })) if consistency != Consistency::Linearizable => {
                let message =
                    "this replica has fewer events than the read starts behind; a linearizable read shows why";
                Err(CallError::unavailable(reason::STALE, message))
            }
            (_, Err(MissingStart::Event { last_common, .. })) => Err(CallError::HistoryChanged { last_common }),
        }
    }
}
