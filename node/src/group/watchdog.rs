//! Detects partial failures: stalled commits, a stalled log sync, a lost quorum and unreachable voters. Logs each
//! failure when it begins, and makes a leader that can't commit give way to another node.
//!
//! **Stalled commits.** Heartbeats and votes are small and have their own connection. A fault can therefore block
//! entries while heartbeats still arrive. Examples are a network path that drops large packets, a firewall that blocks
//! new connections, or an expired certificate. Raft would then keep a leader that can't commit.
//!
//! **A lost quorum.** With five voters, a leader without a quorum may still reach a follower. Its heartbeats renew that
//! follower's lease, so the follower refuses the vote that a healthy majority needs.
//!
//! In both cases, a leader that makes no progress within a timeout becomes *silent*. It sends neither entries nor
//! heartbeats ([`Common::is_silent`]), so that the followers start an election. If they don't elect another node in
//! time, the leader resumes sending and doubles the timeout, up to a limit. A commit resets the timeout.
//!
//! **A voter that is catching up.** Commits also stall if the leader needs a lagging voter to form a quorum. The leader
//! postpones going silent while that voter makes progress, but only for a limited time, because the leader may be cut
//! off from a majority that is up to date. During that time the leader refuses pre-votes, so an election can interrupt
//! the catch-up only if the other voters form a majority on their own.
//!
//! The leader goes silent instead of using openraft's leadership transfer, because a transfer can't be cancelled. After
//! a failed transfer, the leader would refuse writes until the next election.
//!
//! Invariants
//! * Going silent can't affect safety. To the other nodes, it looks like a lost connection.
//! * One slow voter or a high load doesn't silence a leader, because every commit restarts the timeout.
//!
//! Not here: a leader that commits, but is slow (`slow_leader.rs`) or unreachable for requests (`leader_check.rs`).
//!
//! [`Common::is_silent`]: crate::peers::Common

use std::{
    collections::BTreeSet,
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use jangbu_raft_store::{LogId, LogStats, Raft, TypeConfig};
use openraft::{Instant as _, RaftMetrics, ServerState, async_runtime::WatchReceiver};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::{
    config::{SLOW_SYNC, Timings},
    group::{
        condition::Condition,
        lag::{Lag, sync_allowance},
        membership::last_contact_age,
        read_index::Reader,
    },
    peers::Peers,
};

/// The limit up to which the stall timeout doubles. A majority that becomes healthy may have to wait this long.
const STALL_TIMEOUT_MAX: Duration = Duration::from_secs(20);

/// How long a voter that catches up postpones a silence at first.
const CATCH_UP_TIMEOUT_MIN: Duration = Duration::from_secs(20);

pub struct Watchdog {
    pub raft: Raft,
    pub log: LogStats,
    pub reader: Arc<Reader>,
    pub peers: Arc<Peers>,
    pub condition: Arc<Condition>,
}

impl Watchdog {
    /// Checks the disk, the quorum, the peers and the commits once in each election timeout, and publishes the results.
    pub async fn run(self) {
        let timings = self.peers.common.timings.clone();
        let mut commits = Commits::new(&timings, Instant::now());
        let mut apply_lag = Lag::default();
        let mut silent_peers = BTreeSet::new();
        let mut is_cut_off = false;
        let mut disk_hangs = false;
        let mut ticks = interval(timings.election_max);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.watch_disk(&timings, &mut disk_hangs);
            self.watch_quorum(&timings, &mut is_cut_off);
            let metrics = self.raft.metrics().borrow_watched().clone();
            // A silent leader gets no responses, which says nothing about its peers.
            if !self.peers.common.is_silent() {
                watch_peers(&metrics, &timings, &mut silent_peers);
            }

            let mut findings = self.condition.findings();
            let seen = Observation::of(&metrics, &self.peers, &self.log, &findings.restoring_voters);
            let is_silent = commits.observe(Instant::now(), seen);
            self.peers.common.is_silent.store(is_silent, Ordering::Relaxed);

            let committed_index = index_of(metrics.local_committed);
            let is_lagging = |id: &u64| !silent_peers.contains(id) && matched_index(&metrics, *id) < committed_index;
            findings.is_restoring_quorum = commits.is_restoring_quorum(Instant::now());
            findings.commits_stalled = commits.waiting_since.elapsed();
            findings.apply_lag = apply_lag.observe(index_of(metrics.last_applied), committed_index);
            findings.lagging_voters = other_voters(&metrics).filter(is_lagging).collect();
            findings.unreachable_voters = silent_peers.iter().copied().collect();
        }
    }

    fn watch_disk(&self, timings: &Timings, hangs: &mut bool) {
        let now = self.log.unsynced_for() > timings.disk_hang();
        match (mem::replace(hangs, now), now) {
            (false, true) => {
                tracing::error!("log sync is stalled; this node can't acknowledge entries")
            }
            (true, false) => tracing::info!("log sync has resumed"),
            _ => {}
        }
    }

    fn watch_quorum(&self, timings: &Timings, is_cut_off: &mut bool) {
        // Before the first round there is nothing to lose.
        let Some(staleness) = self.reader.staleness() else { return };
        let now = staleness > timings.takeover_max();
        match (mem::replace(is_cut_off, now), now) {
            (false, true) => tracing::warn!(
                "no leader with a quorum is reachable: writes and linearizable reads fail on this node; stale reads \
                 are available"
            ),
            (true, false) => tracing::info!("a leader with a quorum is reachable again"),
            _ => {}
        }
    }
}

/// Logs which voters stop or start to answer this leader.
fn watch_peers(metrics: &RaftMetrics<TypeConfig>, timings: &Timings, silent_before: &mut BTreeSet<u64>) {
    if metrics.state != ServerState::Leader {
        silent_before.clear();
        return;
    }
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
    let silent: BTreeSet<u64> = voters.iter().copied().filter(|id| !responds(metrics, timings, *id)).collect();
    let may_fail = (voters.len() as i64 - 1) / 2 - silent.len() as i64;
    let consequence = match may_fail {
        1.. => "writes continue",
        0 => "writes continue; the cluster can't tolerate another node failure",
        _ => "writes are waiting for a quorum",
    };
    for peer in silent.difference(silent_before) {
        tracing::warn!(peer, consequence, "a voter is unreachable");
    }
    for peer in silent_before.difference(&silent) {
        tracing::info!(peer, consequence, "a voter is reachable again");
    }
    *silent_before = silent;
}

/// Returns whether a voter is this leader, or has recently responded to it.
fn responds(metrics: &RaftMetrics<TypeConfig>, timings: &Timings, id: u64) -> bool {
    id == metrics.id || last_contact_age(metrics, id).is_some_and(|age| age < timings.takeover_max())
}

fn index_of(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |id| id.index)
}

fn other_voters(metrics: &RaftMetrics<TypeConfig>) -> impl Iterator<Item = u64> {
    metrics.membership_config.voter_ids().filter(|id| *id != metrics.id)
}

/// Returns the index up to which this leader knows that a voter has synced its log.
fn matched_index(metrics: &RaftMetrics<TypeConfig>, id: u64) -> u64 {
    index_of(metrics.replication.as_ref().and_then(|matched| *matched.get(&id)?))
}

/// Returns the highest index that a majority of each configuration has reached, given the index of each voter.
fn quorum_index(metrics: &RaftMetrics<TypeConfig>, index_of_voter: impl Fn(u64) -> u64) -> u64 {
    let of_majority = |voters: &BTreeSet<u64>| {
        let mut indexes: Vec<u64> = voters.iter().copied().map(&index_of_voter).collect();
        indexes.sort_unstable();
        indexes.into_iter().rev().nth(voters.len() / 2).unwrap_or(0)
    };
    metrics.membership_config.get_joint_config().iter().map(of_majority).min().unwrap_or(0)
}

/// What a node sees of its own leadership.
#[derive(Debug, Clone, Copy)]
struct Observation {
    /// The last entry that a quorum has synced.
    committed: Option<u64>,
    /// The index that a quorum of responding voters has reached. It grows without a commit while one catches up.
    replicated_index: u64,
    /// Whether commits can resume as soon as some voters have installed the snapshots that they are receiving.
    awaits_snapshot: bool,
    /// The time that the largest message on its way to a voter may need on a slow link.
    transfer_time: Duration,
    /// The time that an entry may wait for disks that are as slow as this node's.
    sync_time: Duration,
    entries_wait: bool,
    leads: bool,
    /// Whether a quorum has answered this leader within the longest election timeout.
    is_followed: bool,
    /// Whether any other voter responds, and so may be refusing its vote to a candidate.
    renews_leases: bool,
}

impl Observation {
    fn of(metrics: &RaftMetrics<TypeConfig>, peers: &Peers, log: &LogStats, restoring_voters: &[u64]) -> Self {
        let timings = &peers.common.timings;
        let committed = metrics.cluster_committed.as_ref().map(|id| id.index);
        let present_index = |id| if responds(metrics, timings, id) { matched_index(metrics, id) } else { 0 };
        let restored_index = |id| if restoring_voters.contains(&id) { u64::MAX } else { present_index(id) };
        Self {
            committed,
            replicated_index: quorum_index(metrics, present_index),
            awaits_snapshot: !restoring_voters.is_empty() && Some(quorum_index(metrics, restored_index)) > committed,
            transfer_time: other_voters(metrics).map(|id| peers.transfer_time(id)).max().unwrap_or_default(),
            sync_time: sync_allowance(log),
            entries_wait: metrics.last_log_index > committed,
            leads: metrics.state == ServerState::Leader,
            is_followed: metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < timings.election_max),
            renews_leases: other_voters(metrics).any(|id| responds(metrics, timings, id)),
        }
    }
}

/// Decides when a leader is silent.
struct Commits {
    committed: Option<u64>,
    replicated_index: u64,
    /// The time since which entries have waited without any being committed.
    waiting_since: Instant,
    /// The time since which this leader has renewed leases without a commit.
    since: Instant,
    /// When a voter that the quorum needs was last seen catching up, during this stall.
    catching_up_at: Option<Instant>,
    /// How long such a voter postpones a silence.
    catch_up_timeout: Duration,
    /// How long commits may stall before this leader becomes silent.
    stall_timeout: Duration,
    stall_timeout_min: Duration,
    /// How long this leader stays silent, so that another node can be elected.
    silence: Duration,
    silent_until: Option<Instant>,
}

impl Commits {
    fn new(timings: &Timings, now: Instant) -> Self {
        // A dead connection is replaced first: that may be all that is needed.
        let stall_timeout_min = timings.progress_timeout + 2 * timings.election_max;
        Self {
            committed: None,
            replicated_index: 0,
            waiting_since: now,
            since: now,
            catching_up_at: None,
            catch_up_timeout: CATCH_UP_TIMEOUT_MIN,
            stall_timeout: stall_timeout_min,
            stall_timeout_min,
            silence: timings.takeover_max(),
            silent_until: None,
        }
    }

    /// Takes the next observation, and returns whether this node is silent from now on. A silence begins after the
    /// timeout without progress. It ends with a commit, with the loss of the leadership, or when its time is up.
    fn observe(&mut self, now: Instant, seen: Observation) -> bool {
        if seen.committed > self.committed || !seen.entries_wait {
            self.waiting_since = now;
        }
        self.observe_catching_up(now, seen);
        let is_stuck = seen.entries_wait || !seen.is_followed;

        if seen.committed > self.committed {
            self.committed = seen.committed;
            self.catching_up_at = None;
            self.catch_up_timeout = CATCH_UP_TIMEOUT_MIN;
            self.since = now;
            self.stall_timeout = self.stall_timeout_min;
            self.silent_until = None;
        } else if let Some(until) = self.silent_until {
            if seen.leads && now < until {
                return true;
            }
            self.silent_until = None;
            self.since = now;
            tracing::info!(leads = seen.leads, "this node has resumed its heartbeats");
        } else if !(seen.leads && is_stuck && seen.renews_leases) {
            self.since = now;
        } else if now >= self.silence_due_at(seen.transfer_time + seen.sync_time) {
            // An earlier silence may have ended while a candidate was still syncing its vote.
            let is_repeated = self.stall_timeout > self.stall_timeout_min;
            let silence = if is_repeated { self.silence + 2 * SLOW_SYNC } else { self.silence };
            self.silent_until = Some(now + silence);
            self.stall_timeout = (self.stall_timeout * 2).min(STALL_TIMEOUT_MAX);

            let cause = if seen.is_followed {
                "commits have stalled although a quorum is reachable"
            } else {
                "no quorum is responding in time"
            };
            tracing::error!(
                waited = ?now - self.since,
                "{cause}: this leader is suspending its heartbeats for {silence:?} to force an election"
            );
        }
        self.silent_until.is_some()
    }

    fn observe_catching_up(&mut self, now: Instant, seen: Observation) {
        // Without a quorum the replicated index is 0, and a quorum that merely returns has made no progress.
        let index_before = mem::replace(&mut self.replicated_index, seen.replicated_index);
        let has_copied_entries = index_before > 0 && seen.replicated_index > index_before;
        if seen.leads && seen.entries_wait && (has_copied_entries || seen.awaits_snapshot) {
            self.catching_up_at = Some(now);
        } else if !seen.leads && self.catching_up_at.take().is_some() {
            // If no leader does better, one must eventually get the time to send a whole snapshot.
            self.catch_up_timeout = self.catch_up_timeout.saturating_mul(2);
        }
    }

    fn silence_due_at(&self, allowance: Duration) -> Instant {
        let progress_at = self.catching_up_at.map_or(self.since, |at| at.max(self.since));
        let postponed = progress_at - self.since + self.stall_timeout + allowance;
        self.since + postponed.min(self.catch_up_timeout)
    }

    fn is_restoring_quorum(&self, now: Instant) -> bool {
        self.catching_up_at.is_some_and(|at| now - at < self.stall_timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Network;

    const STALLED: Observation = Observation {
        committed: Some(7),
        replicated_index: 7,
        awaits_snapshot: false,
        transfer_time: Duration::ZERO,
        sync_time: Duration::ZERO,
        entries_wait: true,
        leads: true,
        is_followed: true,
        renews_leases: true,
    };

    /// How long the leader was silent in `seconds`, and how often it began to be.
    fn silence(commits: &mut Commits, start: Instant, seconds: u32, seen: impl Fn(u32) -> Observation) -> (u32, u32) {
        let mut silent_ticks = 0;
        let mut silences = 0;
        let mut was_silent = false;
        for tick in 0..seconds * 100 {
            let is_silent = commits.observe(start + Duration::from_millis(10) * tick, seen(tick));
            silences += u32::from(is_silent && !was_silent);
            silent_ticks += u32::from(is_silent);
            was_silent = is_silent;
        }
        (silent_ticks / 100, silences)
    }

    fn commits(start: Instant) -> Commits {
        let mut commits = Commits::new(&Network::Loopback.timings(), start);
        assert!(!commits.observe(start, STALLED), "the first observation is progress");
        commits
    }

    #[test]
    fn step_down_backs_off_while_commits_stall() {
        let start = Instant::now();
        let (silent_seconds, silences) = silence(&mut commits(start), start, 60, |_| STALLED);
        assert!((4..=6).contains(&silences) && silent_seconds <= 15, "{silences} times, {silent_seconds} s");
    }

    #[test]
    fn a_slow_lone_or_idle_leader_does_not_step_down() {
        let start = Instant::now();
        let slow = |tick| Observation { committed: Some(8 + u64::from(tick) / 100), ..STALLED };
        let idle = |_| Observation { entries_wait: false, ..STALLED };
        let alone = |_| Observation { is_followed: false, renews_leases: false, ..STALLED };
        assert_eq!(silence(&mut commits(start), start, 60, slow), (0, 0));
        assert_eq!(silence(&mut commits(start), start, 60, idle), (0, 0));
        assert_eq!(silence(&mut commits(start), start, 60, alone), (0, 0));
    }

    #[test]
    fn an_idle_leader_without_a_quorum_stops_renewing_leases() {
        let start = Instant::now();
        let in_minority = |_| Observation { entries_wait: false, is_followed: false, ..STALLED };
        assert_eq!(silence(&mut commits(start), start, 3, in_minority).1, 1);
    }

    #[test]
    fn a_follower_that_catches_up_counts_as_progress() {
        let start = Instant::now();
        let from_log = |tick| Observation { replicated_index: 1 + u64::from(tick) / 100, ..STALLED };
        let from_snapshot = |_| Observation { awaits_snapshot: true, ..STALLED };
        assert_eq!(silence(&mut commits(start), start, 6, from_log), (0, 0));
        assert_eq!(silence(&mut commits(start), start, 19, from_snapshot), (0, 0));
    }

    #[test]
    fn a_catch_up_postpones_the_silence_for_a_time_that_doubles_when_it_is_interrupted() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let restoring = Observation { awaits_snapshot: true, ..STALLED };
        let mut commits = commits(start);
        assert!(commits.observe(at(20), restoring));
        assert!(commits.is_restoring_quorum(at(20)));

        assert!(!commits.observe(at(21), Observation { leads: false, ..restoring }));
        assert!(!commits.is_restoring_quorum(at(21)));
        assert!(!commits.observe(at(60), restoring));
        assert!(commits.observe(at(61), restoring));
    }

    #[test]
    fn a_large_message_gets_the_time_to_cross_a_slow_link() {
        let start = Instant::now();
        let sending = |_| Observation { transfer_time: Duration::from_secs(4), ..STALLED };
        assert_eq!(silence(&mut commits(start), start, 5, sending).1, 0);
        assert_eq!(silence(&mut commits(start), start, 6, sending).1, 1);
    }

    #[test]
    fn a_new_leader_ends_the_step_down_and_a_commit_resets_the_backoff() {
        let start = Instant::now();
        let mut commits = commits(start);
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(commits.observe(at(2), STALLED));
        assert!(!commits.observe(at(2), Observation { leads: false, ..STALLED }));
        assert!(!commits.observe(at(4), STALLED), "elected again, it waits twice as long");
        assert!(commits.observe(at(5), STALLED));
        assert!(!commits.observe(at(5), Observation { committed: Some(8), ..STALLED }));
        assert!(commits.observe(at(7), Observation { committed: Some(8), ..STALLED }), "as long as at first");
    }
}
