//! Times the *silence* of a leader that can't commit: a period in which it sends neither entries nor heartbeats.
//!
//! **Stalled commits.** Heartbeats and votes are small and have their own connection. A fault can therefore block
//! entries while heartbeats still arrive. Examples are a network path that drops large packets, a firewall that blocks
//! new connections, or an expired certificate. Raft would then keep a leader that can't commit.
//!
//! **A lost quorum.** With five voters, a leader without a quorum may still reach a follower. Its heartbeats renew that
//! follower's lease, so the follower refuses the vote that a healthy majority needs.
//!
//! In both cases, the leader goes silent after a timeout, so that the followers start an election. If they don't elect
//! another node in time, the leader resumes sending and doubles the timeout, up to a limit. A commit resets the
//! timeout.
//!
//! **A voter that is catching up.** Commits also stall if the leader needs a lagging voter to form a quorum. The leader
//! postpones going silent while that voter makes progress, but only for a limited time, because the leader may be cut
//! off from a majority that is up to date. During that time the leader refuses pre-votes, so an election can interrupt
//! the catch-up only if the other voters form a majority on their own.
//!
//! The leader goes silent instead of using openraft's leadership transfer, because a transfer can't be cancelled. After
//! a failed transfer, the leader would refuse writes until the next election.

use std::{mem, time::Duration};

use tokio::time::Instant;

use super::polls::sync_allowance;
use crate::{
    config::{SLOW_SYNC, Timings},
    status::{local::LocalStatus, members::Reports, quorum},
};

/// The limit up to which the stall timeout doubles. A majority that becomes healthy may have to wait this long.
const TIMEOUT_MAX: Duration = Duration::from_secs(20);

/// How long a voter that catches up postpones a silence at first.
const CATCH_UP_TIMEOUT_MIN: Duration = Duration::from_secs(20);

pub(super) struct Stall {
    committed_index: u64,
    /// The index that a quorum of responding voters has reached. It grows without a commit while one catches up.
    replicated_index: u64,
    /// The time since which this leader has renewed leases without a commit.
    since: Instant,
    /// When a voter that the quorum needs was last seen catching up, during this stall.
    catching_up_at: Option<Instant>,
    /// How long such a voter postpones a silence.
    catch_up_timeout: Duration,
    /// How long commits may stall before this leader becomes silent.
    timeout: Duration,
    silent_until: Option<Instant>,
}

impl Stall {
    pub(super) fn new(now: Instant, timings: &Timings) -> Self {
        Self {
            committed_index: 0,
            replicated_index: 0,
            since: now,
            catching_up_at: None,
            catch_up_timeout: CATCH_UP_TIMEOUT_MIN,
            timeout: timeout_min(timings),
            silent_until: None,
        }
    }

    pub(super) fn is_silent(&self) -> bool {
        self.silent_until.is_some()
    }

    pub(super) fn is_restoring_quorum(&self, now: Instant) -> bool {
        self.catching_up_at.is_some_and(|at| now - at < self.timeout)
    }

    /// Begins a silence after the timeout without progress. Ends it after a commit, after the loss of the leadership,
    /// or when its time is up.
    pub(super) fn observe(&mut self, now: Instant, local: &LocalStatus, reports: &Reports) {
        let LocalStatus { timings, raft, .. } = local;
        self.observe_catching_up(now, local, reports);

        if raft.committed_index > self.committed_index {
            let replicated_index = self.replicated_index;
            *self = Self { committed_index: raft.committed_index, replicated_index, ..Self::new(now, timings) };
        } else if let Some(until) = self.silent_until {
            if now >= until || !local.is_leader() {
                self.silent_until = None;
                self.since = now;
            }
        } else if !blocks_election(local) {
            self.since = now;
        } else if now >= self.silence_due_at(local) {
            // An earlier silence may have ended while a candidate was still syncing its vote.
            let extension = if self.timeout > timeout_min(timings) { 2 * SLOW_SYNC } else { Duration::ZERO };
            self.silent_until = Some(now + timings.takeover_max() + extension);
            self.timeout = TIMEOUT_MAX.min(2 * self.timeout);
        }
    }

    fn observe_catching_up(&mut self, now: Instant, local: &LocalStatus, reports: &Reports) {
        let raft = &local.raft;
        let present_index = |id| if local.responds(id) { local.synced_index_of(id) } else { 0 };
        let replicated_index = quorum::reached(&raft.configurations, present_index).unwrap_or(0);
        // Without a quorum the replicated index is 0, and a quorum that merely returns has made no progress.
        let index_before = mem::replace(&mut self.replicated_index, replicated_index);
        let has_copied_entries = index_before > 0 && replicated_index > index_before;

        let is_restoring = |id| reports.conditions.get(&id).is_some_and(|voter| voter.reply.is_restoring_snapshot);
        let will_commit = |id| is_restoring(id) || present_index(id) > raft.committed_index;
        let awaits_snapshot = reports.conditions.keys().any(|id| is_restoring(*id))
            && quorum::is_quorum(&raft.configurations, will_commit);

        if local.is_leader() && entries_wait(local) && (has_copied_entries || awaits_snapshot) {
            self.catching_up_at = Some(now);
        } else if !local.is_leader() && self.catching_up_at.take().is_some() {
            // If no leader does better, one must eventually get the time to send a whole snapshot.
            self.catch_up_timeout = self.catch_up_timeout.saturating_mul(2);
        }
    }

    fn silence_due_at(&self, local: &LocalStatus) -> Instant {
        let transfer_time = local.raft.followers.values().map(|follower| follower.transfer_time).max();
        let allowance = transfer_time.unwrap_or_default() + sync_allowance(local);
        let progress_at = self.catching_up_at.map_or(self.since, |at| at.max(self.since));
        let postponed = progress_at - self.since + self.timeout + allowance;
        self.since + postponed.min(self.catch_up_timeout)
    }
}

/// Returns the first timeout. It leaves the time to replace a dead connection, which may be all that is needed.
fn timeout_min(timings: &Timings) -> Duration {
    timings.progress_timeout + 2 * timings.election_max
}

fn entries_wait(local: &LocalStatus) -> bool {
    local.raft.last_index > local.raft.committed_index
}

/// Returns whether this node leads without committing, and makes another voter refuse its vote to a candidate.
fn blocks_election(local: &LocalStatus) -> bool {
    let is_stuck = entries_wait(local) || !local.has_quorum_contact();
    let renews_leases = local.raft.followers.keys().any(|id| local.responds(*id));
    local.is_leader() && is_stuck && renews_leases
}
