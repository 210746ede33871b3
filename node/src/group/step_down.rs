//! Transfers the leadership to a healthier voter when this node is draining, has a wrong clock or a damaged state, or
//! is slowing the cluster down.
//!
//! Such a node can still win an election, because it may be the only available node that has all committed entries. In
//! that case, it hands over the leadership as soon as another voter has caught up.
//!
//! A leader also steps down if `avoid_leadership` is set. Because nothing is wrong with such a leader, it attempts a
//! transfer only rarely, and only to a voter that has been healthy for a while.
//!
//! Invariants
//! * The successor is healthier than this node, so two unhealthy nodes never pass the leadership back and forth.
//!
//! Not here: detecting a wrong clock (`clock_skew.rs`) or a slow leader (`leader_check.rs`), the transfer of the
//! leadership at shutdown (`node.rs`).

use std::{future::pending, sync::Arc, time::Duration};

use jangbu_proto::cluster::v1::Fitness;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    error::CallError,
    group::{
        condition::{Condition, VoterFitness},
        leadership::Leadership,
        membership::Membership,
    },
};

/// The pause between attempts. An attempt fails while no fitter voter is known to have caught up.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The time limit of one attempt.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(4);

/// How long a voter must have been fit before it takes over from a leader that avoids the leadership.
const FIT_FOR_MIN: Duration = Duration::from_secs(30);

/// The least time between two such transfers. The other voters may have a fault that shows only while they lead.
const AVOIDANCE_INTERVAL: Duration = Duration::from_mins(10);

pub struct StepDown {
    /// This node's setting `avoid_leadership`.
    pub avoids_leadership: bool,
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
        let mut may_avoid_from = Instant::now();
        loop {
            tokio::select! {
                biased;
                changed = wrong.changed() => if changed.is_err() { return },
                changed = holds_back.changed() => if changed.is_err() { return },
                changed = draining.changed() => if changed.is_err() { return },
                changed = damage.changed() => if changed.is_err() { return },
                changed = leadership.changed() => if changed.is_err() { return },
                () = self.step_down_if_needed(&mut may_avoid_from) => {}
            }
        }
    }

    /// Makes one attempt to transfer the leadership, and pauses. Never returns if this node needn't step down.
    async fn step_down_if_needed(&self, may_avoid_from: &mut Instant) {
        if !self.leadership.borrow().is_here() {
            return pending().await;
        }
        let outcome = match self.own_fitness() {
            Fitness::Fit => return pending().await,
            Fitness::LastChoice => self.transfer_to_steady_voter(may_avoid_from).await,
            own_fitness => self.transfer_to_fitter_voter(own_fitness).await,
        };
        if let Err(error) = outcome {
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
        } else if self.avoids_leadership {
            Fitness::LastChoice
        } else {
            Fitness::Fit
        }
    }

    /// Transfers the leadership to a voter that has been fit for a while, and postpones the next such transfer.
    async fn transfer_to_steady_voter(&self, may_avoid_from: &mut Instant) -> Result<(), CallError> {
        sleep_until(*may_avoid_from).await;
        let steady_voters = self.steady_voters();
        if steady_voters.is_empty() {
            return Ok(());
        }
        let deadline = Instant::now() + ATTEMPT_LIMIT;
        let successor = self.membership.successor(deadline).await?;
        if successor.fitness == Fitness::Fit && !successor.is_lagging && steady_voters.contains(&successor.id) {
            *may_avoid_from = Instant::now() + AVOIDANCE_INTERVAL;
            tracing::info!(successor = successor.id, "this leader is stepping down because avoid_leadership is set");
            self.membership.move_leader(Some(successor.id), deadline).await?;
        }
        Ok(())
    }

    fn steady_voters(&self) -> Vec<u64> {
        let is_steady = |voter: &VoterFitness| voter.fitness == Fitness::Fit && voter.since.elapsed() >= FIT_FOR_MIN;
        self.condition.findings().voters.iter().filter(|(_, voter)| is_steady(voter)).map(|(id, _)| *id).collect()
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
