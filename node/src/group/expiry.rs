//! Expires pending transfers: the leader proposes an entry when one is due.
//!
//! Replicas never read a clock while applying, so an expiry entry carries the time, and applying it releases what is
//! due. An expiry entry of a leader that was deposed meanwhile is harmless: it expires what is due at its timestamp, or
//! nothing.
//!
//! Not here: what expires and in which order (`ledger`), how many at once (`raft-store`, bounded per entry).

use std::{sync::Arc, time::Duration};

use jangbu_raft_store::StateReader;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    clock_skew::ClockSkew,
    group::{
        applied_index::AppliedIndex,
        leadership::Leadership,
        write::{ProposalOutcome, proposer::Proposer},
    },
    metrics::Metrics,
};

/// The longest sleep: log time may jump, and an earlier expiry may be added.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(1);

/// The pause after an expiry entry that wasn't applied, or that left the time of the next expiry unchanged.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long an expiry entry is awaited. A leader without a quorum must not wait for ever.
const PROPOSAL_LIMIT: Duration = Duration::from_secs(5);

/// The pause between the expiry entries of a backlog, as a multiple of the time that the last one took. Back to back,
/// they would leave no time for payments, and slower replicas would fall ever further behind. The pause is safe,
/// because a pending transfer that is due can't be posted.
const BACKLOG_PAUSE_FACTOR: u32 = 3;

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
                    sleep(began.elapsed() * BACKLOG_PAUSE_FACTOR).await;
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
