//! Detects partial failures: stalled commits, a stalled log sync, a lost quorum and unreachable voters. Logs each when
//! it begins, with its consequence.
//!
//! **Stalled commits.** Heartbeats and votes are small and have their own connection. So a fault can block entries
//! while heartbeats still arrive: a path that loses large packets, a firewall that blocks new connections, or an
//! expired certificate. Raft would then keep a leader that can't commit.
//!
//! If entries wait and a quorum answers heartbeats, but nothing commits within a timeout, the leader becomes *silent*.
//! It sends neither entries nor heartbeats ([`Common::is_silent`]), so that the followers start an election. If they
//! elect no other node in time, the leader resumes with twice the timeout, up to a limit. A commit resets the timeout.
//!
//! openraft's leadership transfer isn't used for this, because it can't be cancelled. After a failed transfer, the
//! leader would refuse writes until the next election.
//!
//! **A hanging disk.** If the leader's own disk hangs while the followers still commit, the leader does transfer the
//! leadership (`step_down.rs`), because one more failure could stop all commits.
//!
//! Invariants
//! * Safety never depends on silence. To the other nodes it looks like a lost connection.
//! * One slow voter or a high load doesn't silence a leader, because every commit restarts the timeout.
//!
//! [`Common::is_silent`]: crate::peers::Common

use std::{
    collections::BTreeSet,
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use jangbu_raft_store::{LogStats, Raft, TypeConfig};
use openraft::{Instant as _, RaftMetrics, ServerState, async_runtime::WatchReceiver};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{config::Timings, group::read_index::Reader, peers::Peers};

/// The timeout for entries that don't commit doubles up to this multiple of its first value.
const STALL_TIMEOUT_FACTOR_MAX: u32 = 64;

pub struct Watchdog {
    pub raft: Raft,
    pub log: LogStats,
    pub reader: Arc<Reader>,
    pub peers: Arc<Peers>,
    /// Whether this node's disk hangs while entries commit without it. A leader then steps down.
    pub is_unfit: watch::Sender<bool>,
}

impl Watchdog {
    /// Checks the disk, the quorum, the peers and the commits once in each election timeout, and publishes the results.
    pub async fn run(self) {
        let timings = self.peers.common.timings.clone();
        let mut commits = Commits::new(&timings, Instant::now());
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
            watch_peers(&metrics, &timings, &mut silent_peers);
            let is_silent = commits.observe(Instant::now(), Observation::of(&metrics, &timings));
            self.peers.common.is_silent.store(is_silent, Ordering::Relaxed);
            let stalled = commits.waiting_since.elapsed();
            self.peers.common.commits_stalled_ms.store(stalled.as_millis() as u64, Ordering::Relaxed);
            let is_unfit = disk_hangs && stalled < timings.takeover_max();
            self.is_unfit.send_if_modified(|before| mem::replace(before, is_unfit) != is_unfit);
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
                "no leader with a quorum is reachable: writes and linearizable reads fail here; stale reads are available"
            ),
            (true, false) => tracing::info!("a leader with a quorum is reachable again"),
            _ => {}
        }
    }
}

/// Logs which voters stop or start to answer this leader.
fn watch_peers(metrics: &RaftMetrics<TypeConfig>, timings: &Timings, silent_before: &mut BTreeSet<u64>) {
    let Some(heartbeats) = &metrics.heartbeat else {
        // This node doesn't lead.
        silent_before.clear();
        return;
    };
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
    let answers = |id: &u64| {
        let answered = heartbeats.get(id).copied().flatten();
        *id == metrics.id || answered.is_some_and(|at| at.elapsed() < timings.takeover_max())
    };
    let silent: BTreeSet<u64> = voters.iter().copied().filter(|id| !answers(id)).collect();
    let may_fail = (voters.len() as i64 - 1) / 2 - silent.len() as i64;
    let consequence = match may_fail {
        1.. => "writes continue",
        0 => "writes continue; one more failure loses the quorum",
        _ => "writes wait for a quorum",
    };
    for peer in silent.difference(silent_before) {
        tracing::warn!(peer, consequence, "a voter is unreachable");
    }
    for peer in silent_before.difference(&silent) {
        tracing::info!(peer, consequence, "a voter is reachable again");
    }
    *silent_before = silent;
}

/// What a node sees of its own leadership.
#[derive(Debug, Clone, Copy)]
struct Observation {
    /// The last entry that a quorum has synced.
    committed: Option<u64>,
    entries_wait: bool,
    leads: bool,
    /// Whether a quorum has answered this leader within the longest election timeout.
    is_followed: bool,
}

impl Observation {
    fn of(metrics: &RaftMetrics<TypeConfig>, timings: &Timings) -> Self {
        let committed = metrics.cluster_committed.as_ref().map(|id| id.index);
        Self {
            committed,
            entries_wait: metrics.last_log_index > committed,
            leads: metrics.state == ServerState::Leader,
            is_followed: metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < timings.election_max),
        }
    }
}

/// Decides when a leader is silent.
struct Commits {
    committed: Option<u64>,
    /// The time since which entries have waited without any being committed.
    waiting_since: Instant,
    /// The time since which entries have waited although this node leads, sends, and is followed by a quorum.
    since: Instant,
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
            waiting_since: now,
            since: now,
            stall_timeout: stall_timeout_min,
            stall_timeout_min,
            silence: timings.takeover_max(),
            silent_until: None,
        }
    }

    /// Takes the next observation, and returns whether this node is silent from now on. A silence begins when commits
    /// have stalled for the timeout. It ends with a commit, with the loss of the leadership, or when its time is up.
    fn observe(&mut self, now: Instant, seen: Observation) -> bool {
        if seen.committed > self.committed || !seen.entries_wait {
            self.waiting_since = now;
        }
        if seen.committed > self.committed {
            self.committed = seen.committed;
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
        } else if !(seen.leads && seen.entries_wait && seen.is_followed) {
            self.since = now;
        } else if now - self.since >= self.stall_timeout {
            self.silent_until = Some(now + self.silence);
            self.stall_timeout = (self.stall_timeout * 2).min(self.stall_timeout_min * STALL_TIMEOUT_FACTOR_MAX);
            tracing::error!(
                waited = ?now - self.since,
                "commits have stalled although a quorum is reachable: this leader suspends its heartbeats for {:?} to force an election",
                self.silence
            );
        }
        self.silent_until.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Network;

    const STALLED: Observation = Observation { committed: Some(7), entries_wait: true, leads: true, is_followed: true };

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
        assert!((4..=6).contains(&silences) && silent_seconds <= 6, "{silences} times, {silent_seconds} s");
    }

    #[test]
    fn a_slow_lone_or_idle_leader_does_not_step_down() {
        let start = Instant::now();
        let slow = |tick| Observation { committed: Some(8 + u64::from(tick) / 100), ..STALLED };
        let idle = |_| Observation { entries_wait: false, ..STALLED };
        let alone = |_| Observation { is_followed: false, ..STALLED };
        assert_eq!(silence(&mut commits(start), start, 60, slow), (0, 0));
        assert_eq!(silence(&mut commits(start), start, 60, idle), (0, 0));
        assert_eq!(silence(&mut commits(start), start, 60, alone), (0, 0));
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
