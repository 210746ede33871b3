//! Expires pending transfers whose timeout has passed. The leader proposes an *expiry entry* when one is due.
//!
//! Applying an entry must be deterministic, so replicas can't read their clocks to decide what is due. Instead the
//! entry carries a timestamp, and each replica expires the transfers that are due at that timestamp. A late or
//! duplicate entry, for example from a deposed leader, is harmless: at worst it finds nothing to expire.
//!
//! Not here: which transfers expire and in which order (`ledger`), how many expire in one entry (`raft-store`).

use std::{sync::Arc, time::Duration};

use jangbu_raft_store::StateReader;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    clock::skew::ClockSkew,
    group::{
        applied_index::AppliedIndex,
        known_leader::Leadership,
        write::{ProposalOutcome, proposer::Proposer},
    },
    telemetry::metrics::Metrics,
};

/// The longest sleep until the next check. Meanwhile log time may jump, or a new transfer may be due sooner.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(1);

/// The pause after an expiry entry that wasn't applied, or that left the time of the next expiry unchanged.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long an expiry entry is awaited. A leader without a quorum must not wait for ever.
const PROPOSAL_LIMIT: Duration = Duration::from_secs(5);

/// The pause between the expiry entries of a backlog, as a multiple of the time that the last one took. Back to back,
/// they would leave no time for payments, and slower replicas would fall ever further behind. The pause is safe,
/// because a pending transfer that is due can't be posted.
const BACKLOG_PAUSE_FACTOR: u32 = 3;

/// The limit of that pause. An entry that took longer has waited for a disk or a peer, which a pause doesn't relieve.
const BACKLOG_PAUSE_MAX: Duration = Duration::from_secs(2);

pub struct Expiry {
    pub proposer: Arc<Proposer>,
    pub state: StateReader,
    pub applied: AppliedIndex,
    pub leadership: watch::Receiver<Leadership>,
    pub clock_skew: Arc<ClockSkew>,
    pub metrics: Arc<Metrics>,
}

impl Expiry {
    pub async fn run(mut self) {
        while self.step().await {}
    }

    /// Waits until this node leads. Then proposes an expiry entry if a pending transfer is due, or else waits until one
    /// may be. Returns false if the node stops.
    async fn step(&mut self) -> bool {
        if self.leadership.wait_for(Leadership::is_here).await.is_err() {
            return false;
        }
        let applied = self.applied.get();
        let due_at = self.state.next_expiry();
        // Goes on from the log time of earlier leaders, also if that is ahead of all clocks.
        let log_time = self.clock_skew.reach(self.state.head().last_timestamp);
        let time_left_ns = due_at.map(|at| at.saturating_sub(log_time));
        match time_left_ns {
            Some(0) => {
                self.metrics.expiry_entries.inc();
                let began = Instant::now();
                let outcome = timeout(PROPOSAL_LIMIT, self.proposer.expire()).await;
                let is_applied = matches!(outcome, Ok(ProposalOutcome::Applied(_)));
                let moved_on = is_applied && self.state.next_expiry() != due_at;
                // Many may be due at one instant. Even so, an entry that changes nothing must not be repeated at once.
                if !moved_on {
                    sleep(RETRY_PAUSE).await;
                } else if self.state.next_expiry().is_some_and(|next| next <= log_time) {
                    sleep(backlog_pause(began.elapsed())).await;
                }
                true
            }
            Some(left_ns) => {
                sleep(Duration::from_nanos(left_ns).min(LOOK_EVERY_MAX)).await;
                true
            }
            // Nothing is pending: only a new entry can change that.
            None => tokio::select! {
                biased;
                more = self.applied.past(applied) => more,
                changed = self.leadership.changed() => changed.is_ok(),
            },
        }
    }
}

fn backlog_pause(last_entry_took: Duration) -> Duration {
    (last_entry_took * BACKLOG_PAUSE_FACTOR).min(BACKLOG_PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_commit_does_not_suspend_expiries_for_long() {
        assert_eq!(backlog_pause(Duration::from_millis(20)), Duration::from_millis(60));
        assert_eq!(backlog_pause(PROPOSAL_LIMIT), BACKLOG_PAUSE_MAX);
    }
}
