//! Evaluates the conditions that the voters report to this leader, once in each election timeout.
//!
//! * The leader is *behind* if it lags in more than a third of the polls. It lags if it still hasn't synced or applied
//!   an entry that another voter had already applied at an earlier poll. On a slow disk, a lag counts only once it
//!   has lasted longer than the syncs that the entry may be waiting for.
//! * The leader is *unreachable* if a majority of the voters can't forward requests to it. These failures are ignored
//!   while the leader has a backlog of entries, because a backlog also makes forwarded requests time out.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    config::{SLOW_SYNC, Timings},
    peers::link_health::FAILURES_MEMORY,
    status::{delays::Lag, local::LocalStatus, members::Reports, quorum},
};

/// In how many consecutive polls forwarding must fail. After a stall, the voters need a moment to notice its end.
const FAILED_POLLS_MIN: u32 = 3;

/// The limit of the deficit, so that a long stall is soon forgotten. It exceeds every threshold.
const DEFICIT_MAX: Duration = Duration::from_secs(15);

/// The most syncs that an entry waits for: the one in progress, two that begin a new segment, and its own.
const SYNCS_PER_ENTRY_MAX: u32 = 4;

/// The most syncs that applying waits for. It waits for a flush of the state, which may itself wait for a snapshot.
/// With more syncs, a leader that can't apply entries would outlast the liveness guarantee.
const SYNCS_PER_FLUSH_MAX: u32 = 36;

#[derive(Default)]
pub(super) struct Polls {
    last_poll_at: Option<Instant>,
    lag: Lag,
    /// The time in which this leader has lagged, minus half of the time in which it has kept up. So a series of delays
    /// counts like one long delay, even if the leader catches up at every second poll.
    deficit: Duration,
    failed_polls_count: u32,
    /// Until this time, a backlog explains the failures of forwarded requests.
    excused_until: Option<Instant>,
}

impl Polls {
    pub(super) fn is_behind(&self, timings: &Timings) -> bool {
        self.deficit > timings.disk_hang()
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.failed_polls_count >= FAILED_POLLS_MIN
    }

    /// Evaluates the last poll, unless that was done before.
    pub(super) fn observe(&mut self, now: Instant, local: &LocalStatus, reports: &Reports) {
        let Some(poll_at) = reports.conditions_at.filter(|at| Some(*at) != self.last_poll_at) else { return };
        let elapsed = self.last_poll_at.replace(poll_at).map_or(Duration::ZERO, |before| poll_at - before);

        let own_index = local.raft.applied_index.min(local.storage.synced_index);
        let furthest_index = reports.conditions.values().map(|voter| voter.reply.applied_index).max().unwrap_or(0);
        // The voters flush at different moments, so on equally slow disks each of them trails the others in turn.
        let may_await_flush = local.raft.applied_index < local.storage.synced_index;
        let allowance = if may_await_flush { SYNCS_PER_FLUSH_MAX * slow_sync(local) } else { sync_allowance(local) };
        if self.lag.observe(poll_at, own_index, furthest_index) > allowance {
            self.deficit = DEFICIT_MAX.min(self.deficit + elapsed);
        } else {
            self.deficit = self.deficit.saturating_sub(elapsed / 2);
        }

        // The voters remember their failures for a while after the backlog has gone.
        if local.delays.commits_stalled.max(local.delays.apply_lag) > local.timings.takeover_max() {
            self.excused_until = Some(now + FAILURES_MEMORY);
        }
        let is_excused = self.excused_until.is_some_and(|until| now < until);
        if is_forwarding_failing(local, reports) && !is_excused {
            self.failed_polls_count += 1;
        } else {
            self.failed_polls_count = 0;
        }
    }
}

/// Returns how long an entry may wait for a disk that is slow, but within the liveness guarantee.
pub(super) fn sync_allowance(local: &LocalStatus) -> Duration {
    SYNCS_PER_ENTRY_MAX * slow_sync(local)
}

/// Returns how long a sync of this node's disk may take, within the liveness guarantee.
fn slow_sync(local: &LocalStatus) -> Duration {
    // The mean trails a disk that has just become slow, and some syncs take longer than the mean.
    SLOW_SYNC.min(2 * local.storage.sync_time)
}

/// Returns whether a quorum responds to this leader, but no quorum can forward requests to it.
fn is_forwarding_failing(local: &LocalStatus, reports: &Reports) -> bool {
    let responds = |id| id == local.id || reports.conditions.contains_key(&id);
    let is_served = |id| id == local.id || reports.conditions.get(&id).is_some_and(|voter| voter.reply.reaches_leader);
    let configurations = &local.raft.configurations;
    quorum::is_quorum(configurations, responds) && !quorum::is_quorum(configurations, is_served)
}
