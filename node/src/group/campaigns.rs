//! Backs off before this node starts an election (*campaigns*), so that an election can finish even if it takes longer
//! than the election timeout.
//!
//! An election needs four disk syncs in sequence: the candidate and then its voters store the vote, and both do so
//! again once the candidate has won. On slow disks, a new campaign would interrupt every election. A node therefore
//! delays its campaign:
//!
//! * after a failed election, for a period that doubles with each term in which nothing is committed;
//! * after a slow disk sync during an election, because the next sync, on another node, may be just as slow;
//! * after stepping down, so that it doesn't regain the leadership before its successor is ready;
//! * while it is a silent leader (`watchdog.rs`). openraft makes a leader campaign after a failed transfer, and that
//!   leader has the longest log, so it would win the election that its silence is meant to force.
//!
//! Invariants
//! * No delay exceeds `DELAY_MAX` or the silence, and the node still grants votes during a delay.
//! * The first election after a leader's failure isn't delayed, and a commit resets the backoff.
//! * A failed pre-vote doesn't increase the backoff, because it doesn't change the term. Granting a vote in a new term
//!   does increase it.

use std::{sync::Arc, time::Duration};

use jangbu_raft_store::{LogId, LogStats, Raft, Vote};
use openraft::{async_runtime::WatchReceiver as _, vote::RaftLeaderId as _};
use tokio::time::{Instant, sleep};

use crate::{
    config::{SLOW_SYNC, Timings},
    environment::Entropy,
    group::condition::Condition,
    peers::Peers,
};

/// The longest delay. It allows four slow syncs, two of which first wait for an earlier sync.
const DELAY_MAX: Duration = SLOW_SYNC.saturating_mul(6);

/// A backoff is shortened by a random share of up to this size, so that the voters don't campaign simultaneously.
const JITTER_PERCENT: u32 = 25;

pub struct Campaigns {
    pub raft: Raft,
    pub log: LogStats,
    pub peers: Arc<Peers>,
    pub condition: Arc<Condition>,
    pub entropy: Arc<dyn Entropy>,
    pub timings: Timings,
}

impl Campaigns {
    /// Enables and disables openraft's election timer, until the node stops.
    ///
    /// This task polls the log. openraft's metrics show a vote only after its sync, when the timer may have fired.
    pub async fn run(self) {
        let mut backoff = Backoff::new(self.timings.election_max, self.log.vote());
        let mut was_delayed = false;
        loop {
            sleep(self.timings.heartbeat).await;
            backoff.observe_vote(self.log.vote(), || self.entropy.next_u64());
            backoff.observe_commit(self.raft.metrics().borrow_watched().local_committed);
            backoff.observe_sync(self.log.unsynced_for());
            self.condition.findings().election_sync_max = backoff.sync_max;

            let is_delayed = Instant::now() < backoff.until
                || self.condition.has_stepped_down_within(DELAY_MAX)
                || self.is_silent_leader();
            if is_delayed != was_delayed {
                self.raft.runtime_config().elect(!is_delayed);
                was_delayed = is_delayed;
            }
        }
    }

    fn is_silent_leader(&self) -> bool {
        self.peers.common.is_silent() && self.raft.metrics().borrow_watched().state.is_leader()
    }
}

struct Backoff {
    election_timeout: Duration,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// How often the term has changed since the last commit.
    terms_count: u32,
    /// The longest sync since the first of those terms began.
    sync_max: Duration,
    /// When this node may campaign again.
    until: Instant,
}

impl Backoff {
    fn new(election_timeout: Duration, vote: Option<Vote>) -> Self {
        Self {
            election_timeout,
            vote,
            committed: None,
            terms_count: 0,
            sync_max: Duration::ZERO,
            until: Instant::now(),
        }
    }

    /// Restarts the delay at each step of an election, unless it is the first election since the last commit.
    fn observe_vote(&mut self, vote: Option<Vote>, random: impl FnOnce() -> u64) {
        if vote == self.vote {
            return;
        }
        let term = |vote: Option<Vote>| vote.map(|vote| vote.leader_id.term());
        if term(vote) != term(self.vote) {
            self.terms_count += 1;
        }
        self.vote = vote;

        let failures_count = self.terms_count.saturating_sub(1);
        if failures_count > 0 {
            let delay = DELAY_MAX.min(self.election_timeout * 2_u32.saturating_pow(failures_count));
            let percent = 100 - random() as u32 % JITTER_PERCENT;
            self.until = Instant::now() + delay * percent / 100;
        }
    }

    fn observe_commit(&mut self, committed: Option<LogId>) {
        if committed > self.committed {
            *self = Self { committed, ..Self::new(self.election_timeout, self.vote) };
        }
    }

    /// Prolongs the delay by twice the time that a sync has taken so far, if an election is in progress.
    fn observe_sync(&mut self, unsynced_for: Duration) {
        if self.terms_count > 0 {
            self.sync_max = self.sync_max.max(unsynced_for);
            self.until = self.until.max(Instant::now() + 2 * unsynced_for.min(SLOW_SYNC));
        }
    }
}

#[cfg(test)]
mod tests {
    use jangbu_raft_store::log_id;

    use super::*;

    fn delay_ms_after(backoff: &mut Backoff, vote: Vote) -> u128 {
        backoff.observe_vote(Some(vote), || 0);
        (backoff.until - Instant::now()).as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn the_delay_doubles_up_to_its_limit_and_a_commit_resets_it() {
        let mut backoff = Backoff::new(Duration::from_millis(500), None);
        let delays_ms: Vec<_> = (1..=100).map(|term| delay_ms_after(&mut backoff, Vote::new(term, 2))).collect();
        assert_eq!(delays_ms[..5], [0, 1_000, 2_000, 4_000, 6_000]);
        assert_eq!(delays_ms[99], 6_000);

        backoff.observe_commit(Some(log_id(100, 2, 7)));
        assert_eq!(delay_ms_after(&mut backoff, Vote::new(101, 2)), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_votes_of_one_term_count_as_one_election() {
        let mut backoff = Backoff::new(Duration::from_millis(500), None);
        for vote in [Vote::new(1, 2), Vote::new(1, 3), Vote::new_committed(1, 3)] {
            assert_eq!(delay_ms_after(&mut backoff, vote), 0);
        }
    }
}
