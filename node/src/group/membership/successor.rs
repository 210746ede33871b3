//! Chooses the voter to which a leader transfers the leadership.
//!
//! The leader polls the voters afresh for each choice, because nodes are often stopped or drained in quick succession.
//!
//! Invariants
//! * A voter is chosen only if it has just shown that it can reach a quorum itself. A voter that can't would lose the
//!   election, and all writes would stop until the next one.

use std::{collections::BTreeMap, future::ready};

use futures_util::StreamExt as _;
use jangbu_proto::{cluster::v1::Fitness, reason};
use tokio::time::{Instant, sleep};

use super::{LAG_ENTRIES_MAX, Membership, lag_entries};
use crate::{error::CallError, peers::conditions::ask_electable_voters};

/// A voter that could take over. The best successor sorts first, so the order of the fields matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Successor {
    /// Whether the voter is missing too many entries to take over now.
    pub is_lagging: bool,
    pub fitness: Fitness,
    pub lag_entries: u64,
    pub id: u64,
}

impl Membership {
    /// Returns the best successor among the voters that reach a quorum. Blocks on them.
    pub async fn successor(&self, deadline: Instant) -> Result<Successor, CallError> {
        let limit = self.answer_limit(deadline);
        let ends_at = Instant::now() + limit;
        let mut responses = ask_electable_voters(&self.peers, &self.metrics().membership_config, limit);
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

    /// Fails unless a voter reaches a quorum. Blocks on that voter.
    pub(super) async fn check_is_electable(&self, id: u64, deadline: Instant) -> Result<(), CallError> {
        let limit = self.answer_limit(deadline);
        let responses = ask_electable_voters(&self.peers, &self.metrics().membership_config, limit);
        if responses.any(|(responder, _)| ready(responder == id)).await {
            return Ok(());
        }
        let message = format!("node {id} can't connect to a quorum of the voters, so leadership was not transferred");
        Err(CallError::precondition(reason::NO_QUORUM_LEFT, message))
    }

    fn best_of(&self, fitness_by_id: &BTreeMap<u64, Fitness>) -> Option<Successor> {
        let metrics = self.metrics();
        let successors = fitness_by_id.iter().map(|(&id, &fitness)| {
            let lag_entries = lag_entries(&metrics, id).unwrap_or(u64::MAX);
            Successor { is_lagging: lag_entries > LAG_ENTRIES_MAX, fitness, lag_entries, id }
        });
        successors.min()
    }
}
