//! Tracks whether an operator has acknowledged that log time is far ahead of the clocks.
//!
//! An acknowledgement is a note in the audit trail, so it reaches every node and survives restarts. A node searches the
//! trail only while log time is ahead.
//!
//! Invariants
//! * An acknowledgement covers only what remains of the lead at which it was made, so it never hides a later jump.
//!
//! Not here: how log time catches up (`log_time.rs`), and the health check (`ops/cluster/src/problems/clocks.rs`).

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use jangbu_proto::{
    audit_chain::RECORDS_MAX,
    cluster::v1::{AdminCommand, AuditRecord, Note, admin_command::Command},
};
use jangbu_raft_store::{
    StateReader, StoreError,
    control::{NOTE_DONE, VERSION_WITH_ADMIN},
    panics::poisoned,
};
use prost::Message as _;
use tokio::time::sleep;

use crate::{
    clock::{log_time::SLOWER_BY, skew::ClockSkew, trusted_clock::TrustedClock},
    process::Process,
};

/// The largest lead that needs no acknowledgement. It equals the largest jump of a clock that is followed.
const AHEAD_MAX: Duration = Duration::from_secs(60);

/// How often the new audit records are searched.
const SEARCH_EVERY: Duration = Duration::from_secs(1);

/// The action of the audit note. Later versions read it, so it must not change.
const NOTE_ACTION: &str = "cluster acknowledge-log-time";

/// The note's detail is this text, followed by the clocks' time in nanoseconds since the Unix epoch.
const NOTE_DETAIL_PREFIX: &str = "the clocks showed ";

pub struct LogTimeAhead {
    state: StateReader,
    clock: Arc<TrustedClock>,
    clock_skew: Arc<ClockSkew>,
    search: Mutex<Search>,
}

#[derive(Default)]
struct Search {
    /// Whether the search has reached the end of the audit trail at least once.
    is_complete: bool,
    newest: Option<Acknowledgement>,
}

/// The log time and the clocks' time at which an operator acknowledged their difference.
#[derive(Debug, Clone, Copy)]
struct Acknowledgement {
    log_time_ns: u64,
    clock_ns: u64,
}

impl LogTimeAhead {
    pub fn new(process: &Process, state: StateReader) -> Self {
        Self { state, clock: process.clock.clone(), clock_skew: process.clock_skew.clone(), search: Mutex::default() }
    }

    /// Returns whether the lead of log time is acknowledged. Returns `None` if the lead is small, if the audit trail
    /// hasn't been searched yet, or if the cluster has no audit trail, so that no acknowledgement is possible.
    pub fn is_acknowledged(&self) -> Option<bool> {
        let ahead = self.clock_skew.log_time_ahead();
        if ahead <= AHEAD_MAX || self.state.version() < VERSION_WITH_ADMIN {
            return None;
        }
        let clock_ns = self.clock_skew.clock_time();
        let search = self.search();
        search.is_complete.then_some(search.newest.is_some_and(|newest| newest.covers(ahead, clock_ns)))
    }

    /// Returns the audit note that acknowledges the current lead.
    pub fn note(&self) -> Note {
        let detail = format!("{NOTE_DETAIL_PREFIX}{}", self.clock_skew.clock_time());
        Note { action: NOTE_ACTION.into(), detail, outcome: NOTE_DONE.into() }
    }

    /// Applies an audit record, if it is a new acknowledgement.
    pub fn observe(&self, record: &AuditRecord) {
        let Some(found) = Acknowledgement::of(record) else { return };
        let mut search = self.search();
        if search.newest.is_none_or(|newest| newest.log_time_ns < found.log_time_ns) {
            search.newest = Some(found);
            self.clock.forget_highest();
        }
    }

    /// Searches the audit trail whenever log time is far ahead. Never returns.
    pub async fn run(self: Arc<Self>) {
        let mut next_number = 1;
        loop {
            sleep(SEARCH_EVERY).await;
            if self.clock_skew.log_time_ahead() <= AHEAD_MAX {
                continue;
            }
            if let Err(error) = self.search_from(&mut next_number).await {
                tracing::warn!(%error, "failed to search the audit trail for an acknowledgement of log time");
            }
        }
    }

    /// Reads the audit trail from a record to its end, and advances `next_number`. Blocks on the disk.
    async fn search_from(&self, next_number: &mut u64) -> Result<(), StoreError> {
        loop {
            let (records, _, _) = self.state.audit(*next_number, RECORDS_MAX).await?;
            for record in &records {
                self.observe(record);
                *next_number = record.number + 1;
            }
            if records.len() < RECORDS_MAX {
                self.search().is_complete = true;
                return Ok(());
            }
        }
    }

    fn search(&self) -> MutexGuard<'_, Search> {
        self.search.lock().unwrap_or_else(poisoned)
    }
}

impl Acknowledgement {
    fn of(record: &AuditRecord) -> Option<Self> {
        let command = AdminCommand::decode(&record.command[..]).ok()?;
        let Some(Command::Note(note)) = command.command else { return None };
        if note.action != NOTE_ACTION || !record.refused.is_empty() {
            return None;
        }
        let clock_ns = note.detail.strip_prefix(NOTE_DETAIL_PREFIX)?.parse().ok()?;
        Some(Self { log_time_ns: record.timestamp, clock_ns })
    }

    /// Returns whether this acknowledgement explains that log time is `ahead` when the clocks show `clock_ns`.
    fn covers(self, ahead: Duration, clock_ns: u64) -> bool {
        let acknowledged_ns = self.log_time_ns.saturating_sub(self.clock_ns);
        let caught_up_ns = clock_ns.saturating_sub(self.clock_ns) / SLOWER_BY;
        ahead <= Duration::from_nanos(acknowledged_ns.saturating_sub(caught_up_ns)) + AHEAD_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn an_acknowledgement_covers_only_what_remains_of_its_lead() {
        let of_an_hour = Acknowledgement { log_time_ns: 3_600 * SECOND, clock_ns: 0 };
        for (elapsed_s, ahead_s, is_covered) in
            [(0, 3_600, true), (0, 3_661, false), (18_000, 1_800, true), (18_000, 3_600, false), (99_000, 61, false)]
        {
            let covers = of_an_hour.covers(Duration::from_secs(ahead_s), elapsed_s * SECOND);
            assert_eq!(covers, is_covered, "{ahead_s} s ahead after {elapsed_s} s");
        }
    }
}
