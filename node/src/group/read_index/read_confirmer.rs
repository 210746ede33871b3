//! Optimizes Raft's ReadIndex: confirms the leadership with a heartbeat to a single follower, if the leader and that
//! follower form a quorum.
//!
//! openraft sends heartbeats to all followers for each ReadIndex round, although with three voters the first response
//! is enough. To save messages, the follower that responded first becomes the *read confirmer*, and for one second the
//! leader asks only that follower. If the read confirmer fails to confirm in time, the leader goes back to asking all
//! followers until that second is over.
//!
//! Invariants
//! * A slow or failed read confirmer delays only one round. The delay is at most [`MARGIN`] plus twice the response
//!   time that the follower had when it was chosen.
//!
//! Not here: whether the leader and this follower are a quorum (`read_index.rs`).

use std::{sync::Arc, time::Duration};

use jangbu_raft_store::{LeaderId, Vote};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout};

use crate::peers::{Link, heartbeat::Heartbeats};

/// How long a read confirmer is kept; then another may have become quicker.
const TENURE: Duration = Duration::from_secs(1);

/// The extra time that the read confirmer gets to respond, which allows for a busy CPU or a sync of its log.
const MARGIN: Duration = Duration::from_millis(3);

#[derive(Default)]
pub(super) struct ReadConfirmer {
    /// The link to the chosen follower, and the time limit of its responses.
    follower: Option<(Arc<Link>, Duration)>,
    chosen_at: Option<Instant>,
    heartbeats: Heartbeats,
}

impl ReadConfirmer {
    /// Returns whether it is time to choose a new read confirmer.
    pub(super) fn is_due(&self) -> bool {
        self.chosen_at.is_none_or(|at| at.elapsed() >= TENURE)
    }

    /// Returns whether there is a read confirmer to ask.
    pub(super) fn is_present(&self) -> bool {
        self.follower.is_some() && !self.is_due()
    }

    /// Makes `follower` the read confirmer. Its response time `took` sets the time limit of its later responses.
    pub(super) fn choose(&mut self, follower: Arc<Link>, took: Duration) {
        std::mem::take(&mut self.heartbeats).end();
        self.follower = Some((follower, 2 * took + MARGIN));
        self.chosen_at = Some(Instant::now());
    }

    /// Sends a heartbeat of this leader to the read confirmer. Returns the follower's id if it has accepted the
    /// heartbeat in time.
    pub(super) async fn ask(&mut self, leader_id: LeaderId) -> Option<u64> {
        // Taken, so that a call which is dropped dismisses the read confirmer, too.
        let (link, limit) = self.follower.take()?;
        let vote = Vote { leader_id, committed: true };
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let response = timeout(limit, self.heartbeats.send(&link, heartbeat)).await;
        if !matches!(response, Ok(Ok(Ok(_)))) {
            return None;
        }
        let follower = link.id;
        self.follower = Some((link, limit));
        Some(follower)
    }
}
