//! Transfers the leadership to another voter while this node is being drained, its clock is wrong or its disk hangs.
//!
//! Such a node can still win an election, because it may be the only available node that has all committed entries. It
//! then transfers the leadership again, once another voter has caught up.
//!
//! Not here: detecting a wrong clock (`clock_skew.rs`) or a hanging disk (`watchdog.rs`), the transfer of the
//! leadership at shutdown (`node.rs`).

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::group::{leadership::Leadership, membership::Membership};

/// The pause between attempts. An attempt fails while no other voter is known to have caught up.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The time limit of one attempt.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(2);

pub struct StepDown {
    pub clock_is_wrong: watch::Receiver<bool>,
    pub disk_hangs: watch::Receiver<bool>,
    pub draining: watch::Receiver<bool>,
    pub membership: Arc<Membership>,
    pub leadership: watch::Receiver<Leadership>,
}

impl StepDown {
    /// Tries to step down whenever there is a reason, until the node stops. Each change cancels the current attempt.
    pub async fn run(self) {
        let mut wrong = self.clock_is_wrong.clone();
        let mut hangs = self.disk_hangs.clone();
        let mut draining = self.draining.clone();
        let mut leadership = self.leadership.clone();
        let mut attempted_at = None;
        loop {
            tokio::select! {
                biased;
                changed = wrong.changed() => if changed.is_err() { return },
                changed = hangs.changed() => if changed.is_err() { return },
                changed = draining.changed() => if changed.is_err() { return },
                changed = leadership.changed() => if changed.is_err() { return },
                () = self.transfer_leadership(&mut attempted_at) => {}
            }
        }
    }

    /// Makes one attempt to transfer the leadership. Never returns if this node needn't step down.
    async fn transfer_leadership(&self, attempted_at: &mut Option<Instant>) {
        let unfit = [&self.clock_is_wrong, &self.disk_hangs, &self.draining].iter().any(|reason| *reason.borrow());
        if !(unfit && self.leadership.borrow().is_here()) {
            return std::future::pending().await;
        }
        // The pause also follows a successful attempt. Otherwise two unfit nodes would pass the leadership back and
        // forth, with no time for writes.
        if attempted_at.is_some_and(|at| at.elapsed() < 2 * ATTEMPT_LIMIT) {
            sleep(RETRY_PAUSE).await;
        }
        *attempted_at = Some(Instant::now());
        if let Err(error) = self.membership.move_leader(None, Instant::now() + ATTEMPT_LIMIT).await {
            tracing::debug!(%error, "the leadership can't be transferred yet");
        }
    }
}
