//! Times the delay before this node starts an election (*campaigns*), so that an election can finish even if it takes
//! longer than the election timeout.
//!
//! An election needs four disk syncs in sequence: the candidate and then its voters store the vote, and both do so
//! again once the candidate has won. On slow disks, a new campaign would interrupt every election. A node therefore
//! delays its campaign:
//!
//! * after a failed election, for a period that doubles with each term in which nothing is committed;
//! * after a slow disk sync during an election, because the next sync, on another node, may be just as slow.
//!
//! Invariants
//! * The first election after a leader's failure isn't delayed, and a commit resets the backoff.
//! * A failed pre-vote doesn't increase the backoff, because it doesn't change the term. Granting a vote in a new term
//!   does increase it.

use std::time::Duration;

use jangbu_raft_store::Vote;
use openraft::vote::RaftLeaderId as _;
use tokio::time::Instant;

use crate::{config::SLOW_SYNC, status::local::LocalStatus};

/// The longest delay. It allows four slow syncs, two of which first wait for an earlier sync.
pub(super) const DELAY_MAX: Duration = SLOW_SYNC.saturating_mul(6);

/// A backoff is shortened by a random share of up to this size, so that the voters don't campaign simultaneously.
const JITTER_PERCENT: u32 = 25;

pub(super) struct Backoff {
    vote: Option<Vote>,
    committed_index: u64,
    /// How often the term has changed since the last commit.
    terms_count: u32,
    /// The longest sync since the first of those terms began.
    sync_max: Duration,
    /// When this node may campaign again.
    until: Instant,
}

impl Backoff {
    pub(super) fn new(now: Instant, vote: Option<Vote>) -> Self {
        Self { vote, committed_index: 0, terms_count: 0, sync_max: Duration::ZERO, until: now }
    }

    pub(super) fn is_delaying(&self, now: Instant) -> bool {
        now < self.until
    }

    pub(super) fn sync_max(&self) -> Duration {
        self.sync_max
    }

    pub(super) fn observe(&mut self, now: Instant, local: &LocalStatus, random: impl FnOnce() -> u64) {
        if local.raft.vote != self.vote {
            self.observe_new_vote(now, local, random);
        }
        if local.raft.applicable_index > self.committed_index {
            *self = Self { committed_index: local.raft.applicable_index, ..Self::new(now, self.vote) };
        }

        let is_electing = self.terms_count > 0;
        if is_electing {
            self.sync_max = self.sync_max.max(local.storage.unsynced_for);
            self.until = self.until.max(now + 2 * local.storage.unsynced_for.min(SLOW_SYNC));
        }
    }

    /// Restarts the delay at each step of an election, unless it is the first election since the last commit.
    fn observe_new_vote(&mut self, now: Instant, local: &LocalStatus, random: impl FnOnce() -> u64) {
        let term = |vote: Option<Vote>| vote.map(|vote| vote.leader_id.term());
        if term(local.raft.vote) != term(self.vote) {
            self.terms_count += 1;
        }
        self.vote = local.raft.vote;

        let failures_count = self.terms_count.saturating_sub(1);
        if failures_count > 0 {
            let delay = DELAY_MAX.min(local.timings.election_max * 2_u32.saturating_pow(failures_count));
            let percent = 100 - random() as u32 % JITTER_PERCENT;
            self.until = now + delay * percent / 100;
        }
    }
}
