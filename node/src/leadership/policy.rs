//! Decides what this node does about the leadership. [`Policy::decide`] is a function of the time, this node's status
//! and the members' reports. It performs no I/O.
//!
//! A leader steps down in these cases. The times are those of the default network setting, `metro`.
//!
//! | the leader | action | successor |
//! |---|---|---|
//! | has committed nothing for 3.1 s while entries wait, or has had no quorum for as long | goes silent | any voter |
//! | has a wrong clock | transfers | any voter that isn't unfit |
//! | trails another voter in syncing or applying entries, for 4 s in all | transfers | any voter that isn't unfit |
//! | can't be reached by a majority's forwarded requests, in three polls | transfers | any voter that isn't unfit |
//! | has been slow, and eight times slower than a challenger, for 4 s | transfers | the challenger |
//! | has a damaged state, or is draining | transfers | any fitter voter |
//! | has the setting `avoid_leadership` | transfers, at most every 10 minutes | a voter that has been fit for 30 s |
//!
//! Slow disks extend the limits for committing and for trailing. A voter that is catching up extends the limit for
//! committing. Any node delays its campaigns after a failed election, and after it has stepped down.
//!
//! Four modules keep the timers of these rules: `stall` for the silence, `polls` for the voters' reports, `contest` for
//! the challenger, and `backoff` for the campaigns. `tests.rs` shows each rule in a table of situations.
//!
//! Invariants
//! * Safety never depends on the policy. A wrong decision can only cause or prevent an election.
//! * A delay that affects all voters, such as one caused by overload or equally slow disks, replaces no leader.
//!   Saturated links are the known exception (`docs/known-issues.md`).
//! * The successor of an unhealthy leader is healthier, so two such nodes never pass the leadership back and forth.

mod backoff;
mod contest;
mod polls;
mod stall;
#[cfg(test)]
mod tests;

use std::{fmt, time::Duration};

use jangbu_proto::cluster::v1::Fitness;
use tokio::time::Instant;

pub(super) use self::contest::{Challenge, Comparison};
use self::{backoff::Backoff, contest::Contest, polls::Polls, stall::Stall};
use crate::{
    config::Timings,
    group::membership::Successor,
    status::{
        local::{LocalStatus, PolicyStatus},
        members::Reports,
    },
};

/// The pause between attempts to step down. An attempt fails while no fitter voter has caught up.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long a node is a poor successor after it has stepped down. Some faults show only while a node leads, so two
/// such nodes would otherwise pass the leadership back and forth.
const SUSPECT_FOR: Duration = Duration::from_secs(30);

/// How long a voter must have been fit before it takes over from a leader that avoids the leadership.
const FIT_FOR_MIN: Duration = Duration::from_secs(30);

/// The least time between two such transfers. The other voters may have a fault that shows only while they lead.
const AVOIDANCE_INTERVAL: Duration = Duration::from_mins(10);

/// What a node should do. The first three actions last until the policy returns another of them. Each of the other
/// three is performed once, and ends with an [`Outcome`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Stay,
    /// Starts no election, but still grants votes.
    DelayCampaign,
    /// Sends neither entries nor heartbeats, so that the followers elect another node. A silent leader doesn't
    /// campaign, because it has the longest log, and would win that election.
    GoSilent,
    Challenge(Challenge),
    /// Asks the voters afresh, because nodes are often stopped or drained in quick succession.
    FindSuccessor,
    Transfer {
        to: u64,
        reason: Reason,
    },
}

/// How an action has ended.
pub(super) enum Outcome {
    Challenged(Comparison),
    Found(Option<Successor>),
    /// The transfer has failed, or this node hasn't noticed its success yet.
    TransferEnded,
}

/// Why a leader transfers the leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    WrongClock,
    Behind,
    Unreachable,
    Slow,
    Damaged,
    Draining,
    AvoidsLeadership,
}

pub(super) struct Policy {
    stall: Stall,
    backoff: Backoff,
    tenure: Tenure,
    /// When this node last began a transfer because it wasn't fit to lead.
    stepped_down_at: Option<Instant>,
    /// When this node last began a transfer because of `avoid_leadership`.
    avoided_at: Option<Instant>,
}

/// What is forgotten whenever this node gains or loses the leadership.
#[derive(Default)]
struct Tenure {
    term: Option<u64>,
    polls: Polls,
    contest: Contest,
    handover: Handover,
}

/// The progress of an attempt to step down.
#[derive(Default)]
enum Handover {
    #[default]
    None,
    AwaitsOutcome,
    Found(Successor),
    FailedAt(Instant),
}

impl Policy {
    pub(super) fn new(now: Instant, local: &LocalStatus) -> Self {
        Self {
            stall: Stall::new(now, &local.timings),
            backoff: Backoff::new(now, local.raft.vote),
            tenure: Tenure::default(),
            stepped_down_at: None,
            avoided_at: None,
        }
    }

    /// Returns how soon the policy needs to see the next status.
    pub(super) fn interval(local: &LocalStatus) -> Duration {
        if local.is_leader() { contest::slow_entry_time(&local.timings) } else { local.timings.heartbeat }
    }

    /// Returns the next action. When [`LocalStatus::led_term`] changes, the caller must first cancel all actions that
    /// are in progress.
    pub(super) fn decide(
        &mut self,
        now: Instant,
        local: &LocalStatus,
        reports: &Reports,
        random: impl FnOnce() -> u64,
    ) -> Action {
        if self.tenure.term != local.led_term() {
            self.tenure = Tenure { term: local.led_term(), ..Tenure::default() };
        }
        self.stall.observe(now, local, reports);
        self.backoff.observe(now, local, random);
        self.tenure.polls.observe(now, local, reports);
        self.tenure.contest.observe(now, local);

        if self.stall.is_silent() {
            return Action::GoSilent;
        }
        if local.is_leader() {
            if let Some(action) = self.step_down(now, local, reports) {
                return action;
            }
            // Payments wait for a voter that is catching up, and a challenge would take bandwidth from that voter.
            if !self.stall.is_restoring_quorum(now)
                && let Some(challenge) = self.tenure.contest.next_challenge(now, local, reports)
            {
                return Action::Challenge(challenge);
            }
        }
        // A node that has stepped down must not regain the leadership before its successor is ready.
        if self.backoff.is_delaying(now) || is_within(now, self.stepped_down_at, backoff::DELAY_MAX) {
            return Action::DelayCampaign;
        }
        Action::Stay
    }

    pub(super) fn record(&mut self, now: Instant, timings: &Timings, outcome: Outcome) {
        match outcome {
            Outcome::Challenged(comparison) => self.tenure.contest.record(now, timings, comparison),
            Outcome::Found(Some(successor)) => self.tenure.handover = Handover::Found(successor),
            Outcome::Found(None) | Outcome::TransferEnded => self.tenure.handover = Handover::FailedAt(now),
        }
    }

    pub(super) fn status(&self, now: Instant) -> PolicyStatus {
        PolicyStatus {
            is_silent: self.stall.is_silent(),
            is_restoring_quorum: self.stall.is_restoring_quorum(now),
            is_suspect: is_within(now, self.stepped_down_at, SUSPECT_FOR),
            election_sync_max: self.backoff.sync_max(),
        }
    }

    /// Returns the next step of a transfer, if this leader has a reason for one.
    fn step_down(&mut self, now: Instant, local: &LocalStatus, reports: &Reports) -> Option<Action> {
        match self.tenure.handover {
            Handover::AwaitsOutcome => None,
            Handover::FailedAt(at) if now < at + RETRY_PAUSE => None,
            Handover::None | Handover::FailedAt(_) => {
                if let Some(challenger) = self.tenure.contest.take_winner() {
                    return Some(self.transfer(now, challenger, Reason::Slow));
                }
                self.reason_to_step_down(now, local, reports)?;
                self.tenure.handover = Handover::AwaitsOutcome;
                Some(Action::FindSuccessor)
            }
            Handover::Found(successor) => {
                self.tenure.handover = Handover::FailedAt(now);
                let reason = self.reason_to_step_down(now, local, reports)?;
                if !may_take_over(now, successor, reason, reports) {
                    return None;
                }
                Some(self.transfer(now, successor.id, reason))
            }
        }
    }

    /// Returns the most serious reason for this leader to look for a successor.
    fn reason_to_step_down(&self, now: Instant, local: &LocalStatus, reports: &Reports) -> Option<Reason> {
        let may_avoid = || {
            let has_steady_voter = reports.conditions.keys().any(|id| is_steady(now, *id, reports));
            has_steady_voter && !is_within(now, self.avoided_at, AVOIDANCE_INTERVAL)
        };
        if local.is_clock_wrong {
            Some(Reason::WrongClock)
        } else if self.tenure.polls.is_behind(&local.timings) {
            Some(Reason::Behind)
        } else if self.tenure.polls.is_unreachable() {
            Some(Reason::Unreachable)
        } else if local.storage.damage.is_some() {
            Some(Reason::Damaged)
        } else if local.is_draining {
            Some(Reason::Draining)
        } else if local.avoids_leadership && may_avoid() {
            Some(Reason::AvoidsLeadership)
        } else {
            None
        }
    }

    fn transfer(&mut self, now: Instant, to: u64, reason: Reason) -> Action {
        match reason {
            Reason::AvoidsLeadership => self.avoided_at = Some(now),
            _ => self.stepped_down_at = Some(now),
        }
        self.tenure.handover = Handover::AwaitsOutcome;
        Action::Transfer { to, reason }
    }
}

/// Returns whether a voter would do better than a leader that steps down for `reason`.
fn may_take_over(now: Instant, successor: Successor, reason: Reason, reports: &Reports) -> bool {
    let is_fitter = match reason {
        Reason::WrongClock | Reason::Behind | Reason::Unreachable | Reason::Slow => successor.fitness < Fitness::Unfit,
        Reason::Damaged => successor.fitness < Fitness::Damaged,
        Reason::Draining => successor.fitness < Fitness::Draining,
        Reason::AvoidsLeadership => successor.fitness == Fitness::Fit && is_steady(now, successor.id, reports),
    };
    is_fitter && !successor.is_lagging
}

/// Returns whether a voter has been fit for long enough to take over from a leader that has no fault.
fn is_steady(now: Instant, voter: u64, reports: &Reports) -> bool {
    let Some(condition) = reports.conditions.get(&voter) else { return false };
    condition.reply.fitness() == Fitness::Fit && now - condition.fitness_since >= FIT_FOR_MIN
}

fn is_within(now: Instant, event_at: Option<Instant>, period: Duration) -> bool {
    event_at.is_some_and(|at| now - at < period)
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::WrongClock => "its clock is wrong",
            Self::Behind => "it is far behind another voter in syncing or applying entries",
            Self::Unreachable => "a majority of the voters can't forward requests to it",
            Self::Slow => "its links or its storage are far slower than another voter's",
            Self::Damaged => "its state is damaged",
            Self::Draining => "it is draining",
            Self::AvoidsLeadership => "avoid_leadership is set",
        })
    }
}
