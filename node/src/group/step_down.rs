//! Transfers the leadership to a fitter voter while this node is draining, has a wrong clock or a damaged state, or
//! holds the cluster back.
//!
//! Such a node can still win an election, because it may be the only available node that has all committed entries. It
//! then transfers the leadership again, once another voter has caught up.
//!
//! Invariants
//! * The successor is fitter than this node, so two unfit nodes never pass the leadership back and forth.
//!
//! Not here: detecting a wrong clock (`clock_skew.rs`) or a slow leader (`leader_check.rs`), the transfer of the
//! leadership at shutdown (`node.rs`).

use std::{sync::Arc, time::Duration};

use jangbu_proto::cluster::v1::Fitness;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    error::CallError,
    group::{condition::Condition, leadership::Leadership, membership::Membership},
};

/// The pause between attempts. An attempt fails while no fitter voter is known to have caught up.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The time limit of one attempt.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(2);

pub struct StepDown {
    pub clock_is_wrong: watch::Receiver<bool>,
    pub holds_cluster_back: watch::Receiver<bool>,
    pub draining: watch::Receiver<bool>,
    pub damage: watch::Receiver<Option<String>>,
    pub condition: Arc<Condition>,
    pub membership: Arc<Membership>,
    pub leadership: watch::Receiver<Leadership>,
}

impl StepDown {
    /// Tries to step down whenever there is a reason, until the node stops. Each change cancels the current attempt.
    pub async fn run(self) {
        let mut wrong = self.clock_is_wrong.clone();
        let mut holds_back = self.holds_cluster_back.clone();
        let mut draining = self.draining.clone();
        let mut damage = self.damage.clone();
        let mut leadership = self.leadership.clone();
        loop {
            tokio::select! {
                biased;
                changed = wrong.changed() => if changed.is_err() { return },
                changed = holds_back.changed() => if changed.is_err() { return },
                changed = draining.changed() => if changed.is_err() { return },
                changed = damage.changed() => if changed.is_err() { return },
                changed = leadership.changed() => if changed.is_err() { return },
                () = self.step_down_if_unfit() => {}
            }
        }
    }

    /// Makes one attempt to transfer the leadership, and pauses. Never returns if this node needn't step down.
    async fn step_down_if_unfit(&self) {
        let own_fitness = self.own_fitness();
        if own_fitness == Fitness::Fit || !self.leadership.borrow().is_here() {
            return std::future::pending().await;
        }
        if let Err(error) = self.transfer_to_fitter_voter(own_fitness).await {
            tracing::debug!(%error, "leadership can't be transferred yet");
        }
        sleep(RETRY_PAUSE).await;
    }

    fn own_fitness(&self) -> Fitness {
        if *self.clock_is_wrong.borrow() || *self.holds_cluster_back.borrow() {
            Fitness::Unfit
        } else if self.damage.borrow().is_some() {
            Fitness::Damaged
        } else if *self.draining.borrow() {
            Fitness::Draining
        } else {
            Fitness::Fit
        }
    }

    async fn transfer_to_fitter_voter(&self, own_fitness: Fitness) -> Result<(), CallError> {
        let deadline = Instant::now() + ATTEMPT_LIMIT;
        let successor = self.membership.successor(deadline).await?;
        if successor.fitness < own_fitness && !successor.is_lagging {
            self.condition.findings().stepped_down_at = Some(Instant::now());
            self.membership.move_leader(Some(successor.id), deadline).await?;
        }
        Ok(())
    }
}
