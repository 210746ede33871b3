//! Chooses the voter to which a leader transfers the leadership.
//!
//! The voters are asked anew for each choice, because nodes are often stopped or drained within moments of each other.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt as _;
use jangbu_proto::{cluster::v1::Fitness, reason};
use tokio::time::{Instant, sleep};

use super::{LAG_ENTRIES_MAX, Membership, lag_entries};
use crate::{error::CallError, group::condition::ask_voters};

/// A voter that could take over. The best successor sorts first, so the order of the fields matters.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Successor {
    /// Whether the voter is missing too many entries to take over now.
    pub is_lagging: bool,
    pub fitness: Fitness,
    lag_entries: u64,
    pub id: u64,
}

impl Membership {
    /// Returns the best successor among the voters that respond. Blocks on them. Fails unless they form a quorum with
    /// this node, because no successor could be elected otherwise.
    pub async fn successor(&self, deadline: Instant) -> Result<Successor, CallError> {
        let limit = self.answer_limit(deadline);
        let ends_at = Instant::now() + limit;
        let mut responses = ask_voters(&self.peers, &self.metrics().membership_config, limit);
        let mut fitness_by_id = BTreeMap::new();
        let mut is_complete = false;
        loop {
            // The lags are evaluated periodically too, because a voter may be just about to catch up.
            tokio::select! {
                biased;
                response = responses.next(), if !is_complete => match response {
                    Some((id, report)) => {
                        fitness_by_id.insert(id, report.fitness());
                    }
                    None => is_complete = true,
                },
                () = sleep(self.peers.common.timings.heartbeat) => {}
            }

            let best = self.best_of(&fitness_by_id);
            let is_decided = match &best {
                Some(best) => !best.is_lagging && (best.fitness == Fitness::Fit || is_complete),
                None => is_complete,
            };
            if is_decided || Instant::now() >= ends_at {
                let message = "either there is no other voter, or too few voters are responding to form a quorum";
                return best.ok_or_else(|| CallError::precondition(reason::UNKNOWN_NODE, message));
            }
        }
    }

    /// Returns the best of the voters that have responded, or `None` if they don't form a quorum with this node.
    fn best_of(&self, fitness_by_id: &BTreeMap<u64, Fitness>) -> Option<Successor> {
        let metrics = self.metrics();
        let has_responded = |id: &&u64| **id == metrics.id || fitness_by_id.contains_key(id);
        let is_quorum = |voters: &BTreeSet<u64>| voters.iter().filter(has_responded).count() > voters.len() / 2;
        if !metrics.membership_config.get_joint_config().iter().all(is_quorum) {
            return None;
        }
        let successors = fitness_by_id.iter().map(|(&id, &fitness)| {
            let lag_entries = lag_entries(&metrics, id).unwrap_or(u64::MAX);
            Successor { is_lagging: lag_entries > LAG_ENTRIES_MAX, fitness, lag_entries, id }
        });
        successors.min()
    }
}
