//! Times the comparisons of a leader that still commits, but perhaps far more slowly than another voter would.
//!
//! The cause may be the leader's links, its disk, its state machine, or a slow voter that its quorum depends on. A busy
//! leader regularly measures how quickly it can reach a quorum (`probe.rs`). If the result is slow, the leader asks
//! another voter, the *challenger*, to measure a quorum that excludes the leader. A *contest* is a series of such
//! comparisons. The challenger wins if it is much faster in all of them, for longer than a disk may pause.
//!
//! Invariants
//! * A delay that affects all voters has no winner, because it slows down the challenger too. The exception is a load
//!   that saturates equal links, which delays only the leader's echo.
//! * A backlog of entries has no winner, because probes don't queue behind entries. For the same reason, a leader that
//!   is starved of CPU is rarely replaced.

use std::{collections::BTreeSet, time::Duration};

use jangbu_proto::cluster::v1::Fitness;
use tokio::time::Instant;

use crate::{
    config::Timings,
    leadership::probe::{SMALL_ECHO_BYTES, Speed},
    status::{delays::Lag, local::LocalStatus, members::Reports},
};

/// How many times longer than the challenger the leader may take. On equal links, its load makes it a few times slower.
const SLOWER_BY_MAX: u32 = 8;

/// The growth of the log after which a leader probes its quorum even if its entries are fast. On a slow downlink,
/// requests may queue at their senders, where the leader can't see them.
const PROBE_EVERY_BYTES: u64 = 2 * SMALL_ECHO_BYTES as u64;

/// The pause after a contest is this many times as long as the contest, which spares slow links.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// One comparison of this leader with a challenger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Challenge {
    pub challenger: u64,
    /// If the leader stays within these limits, the challenger isn't asked.
    pub fast_enough: Option<Speed>,
}

/// The result of a [`Challenge`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparison {
    FastEnough,
    /// The challenger can't measure a quorum.
    NoQuorum,
    WithinLimits,
    Lost,
}

impl Challenge {
    /// Returns the limits that the leader must stay within, given the challenger's speed.
    pub(crate) fn limits(challenger: Speed, timings: &Timings) -> Speed {
        let good = good_speed(timings);
        Speed {
            echo_bytes: challenger.echo_bytes,
            // An overloaded leader is slow to handle any message, so the fastest challenger allows it over a second.
            echo: SLOWER_BY_MAX * challenger.echo.max(good.echo),
            sync: good.sync.max(SLOWER_BY_MAX * challenger.sync),
            // The mean includes the waits for a flush, which the challenger may not have had recently.
            apply: good.apply.max(SLOWER_BY_MAX * challenger.apply.max(challenger.sync)),
        }
    }
}

#[derive(Default)]
pub(super) struct Contest {
    entry_lag: Lag,
    has_slow_entry: bool,
    paused_until: Option<Instant>,
    /// The position of the log at the end of the last pause.
    log_position: Option<u64>,
    /// The challengers take turns, because one of them may be as slow as this leader.
    tried: BTreeSet<u64>,
    current: Option<Current>,
    winner: Option<u64>,
}

/// A contest in which the leader has lost every comparison so far.
struct Current {
    challenger: u64,
    began: Instant,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    Comparing {
        since: Instant,
    },
    /// The echo must drain from the link, or it would delay the entries itself.
    Draining {
        until: Instant,
    },
    /// The links are fast, and the mean times of an idle leader may be outdated. Only a slow entry continues a contest.
    AwaitingSlowEntry {
        until: Instant,
    },
}

impl Contest {
    pub(super) fn observe(&mut self, now: Instant, local: &LocalStatus) {
        let entry_lag = self.entry_lag.observe(now, local.raft.applied_index, local.raft.last_index);
        self.has_slow_entry = entry_lag >= slow_entry_time(&local.timings);
    }

    pub(super) fn take_winner(&mut self) -> Option<u64> {
        self.winner.take()
    }

    /// Returns a challenge, if one is due.
    pub(super) fn next_challenge(&mut self, now: Instant, local: &LocalStatus, reports: &Reports) -> Option<Challenge> {
        let Some(current) = &mut self.current else { return self.begin(now, local, reports) };
        let fast_enough = match current.stage {
            Stage::Draining { until } if now >= until => {
                Some(Speed { sync: Duration::MAX, apply: Duration::MAX, ..good_speed(&local.timings) })
            }
            Stage::AwaitingSlowEntry { until } if now >= until => {
                self.end(now);
                return None;
            }
            Stage::AwaitingSlowEntry { .. } if self.has_slow_entry => None,
            _ => return None,
        };
        current.stage = Stage::Comparing { since: now };
        Some(Challenge { challenger: current.challenger, fast_enough })
    }

    pub(super) fn record(&mut self, now: Instant, timings: &Timings, comparison: Comparison) {
        let Some(current) = &mut self.current else { return };
        let Stage::Comparing { since } = current.stage else { return };
        let is_first = since == current.began;
        match comparison {
            Comparison::FastEnough if !is_first => {
                current.stage = Stage::AwaitingSlowEntry { until: now + timings.takeover_max() };
            }
            Comparison::FastEnough => {
                self.tried.clear();
                self.end(now);
            }
            Comparison::NoQuorum => {
                self.end(now);
                self.paused_until = Some(now + timings.election_max);
            }
            Comparison::WithinLimits => self.end(now),
            Comparison::Lost if since - current.began < timings.disk_hang() => {
                current.stage = Stage::Draining { until: now + timings.election_max };
            }
            Comparison::Lost => {
                self.winner = Some(current.challenger);
                self.end(now);
            }
        }
    }

    /// Begins a contest if an entry is slow, or if the log has grown since the last pause.
    fn begin(&mut self, now: Instant, local: &LocalStatus, reports: &Reports) -> Option<Challenge> {
        if self.paused_until.is_some_and(|until| now < until) {
            return None;
        }
        let position_before = *self.log_position.get_or_insert(local.storage.log_position);
        let has_log_grown = local.storage.log_position >= position_before + PROBE_EVERY_BYTES;
        if !self.has_slow_entry && !has_log_grown {
            return None;
        }
        let challenger = self.next_challenger(reports)?;
        let stage = Stage::Comparing { since: now };
        self.current = Some(Current { challenger, began: now, stage });
        Some(Challenge { challenger, fast_enough: Some(good_speed(&local.timings)) })
    }

    fn end(&mut self, now: Instant) {
        let Some(contest) = self.current.take() else { return };
        let pause = (PAUSE_FACTOR * (now - contest.began)).clamp(PAUSE_MIN, PAUSE_MAX);
        self.paused_until = Some(now + pause);
        self.log_position = None;
    }

    /// Returns the fittest voter that hasn't been tried, and starts over when all have been.
    fn next_challenger(&mut self, reports: &Reports) -> Option<u64> {
        let voters = reports.conditions.iter().map(|(id, condition)| (condition.reply.fitness(), *id));
        // Any other voter would soon pass the leadership on.
        let candidates: Vec<(Fitness, u64)> = voters.filter(|(fitness, _)| *fitness <= Fitness::LastChoice).collect();
        if candidates.iter().all(|(_, id)| self.tried.contains(id)) {
            self.tried.clear();
        }
        let (_, id) = candidates.into_iter().filter(|(_, id)| !self.tried.contains(id)).min()?;
        self.tried.insert(id);
        Some(id)
    }
}

/// Returns the time from which an entry that isn't committed and applied yet counts as slow.
pub(super) fn slow_entry_time(timings: &Timings) -> Duration {
    timings.heartbeat / 2
}

/// Returns the limits within which a leader is fast enough, however fast the other voters are.
fn good_speed(timings: &Timings) -> Speed {
    let storage = slow_entry_time(timings);
    Speed { echo_bytes: SMALL_ECHO_BYTES, echo: timings.latency_target, sync: storage, apply: storage }
}
