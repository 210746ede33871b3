//! Chooses the queue for a step or a group of linked steps, and resends the calls of a mixed request that was refused.
//!
//! ```text
//! payment, hold ────────────────────────────► shared queue
//! capture, void ─┬─► responses are prompt ──► shared queue, as a guest ─► evicted or refused ─┐
//!                └─► otherwise ─────────────► its own queue ◄─────────────────────────────────┘
//! refund ───────────────────────────────────► its own queue
//! ```
//!
//! One full request costs the cluster much less than two half-empty ones. But a request has the priority of its least
//! urgent step, so the queues separate after a refusal or a late response.
//!
//! Invariants
//! * A capture or void never fails because it waited in the shared queue, and never backs off together with new work.
//! * A call is resent at most once, and within its original deadline.
//! * A call that may have been carried out never ends with an error that says that nothing was done.
//!
//! Not here: how a queue forms its batches, and when it evicts its guests (`batching`).

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    batching::{Batcher, LATE, Role},
    steps::{AppliedSteps, Class, OutgoingStep, check_admitted},
};
use crate::{Client, ClientError, RetryTimer, attempts::Kind};

/// The shortest time for which the queues separate. An overload renews it, and a single stall costs little throughput.
const SEPARATION_MIN: Duration = Duration::from_millis(500);

/// The queues for the numeric steps of one client, or for its named steps.
pub(super) struct StepQueues<S: OutgoingStep> {
    shared: Arc<Batcher<S>>,
    ends_hold: Arc<Batcher<S>>,
    ends_hold_with_new_work: Arc<Batcher<S>>,
    refunds: Arc<Batcher<S>>,
    /// Until when captures and voids stay out of the shared queue.
    separate_until: Mutex<Option<Instant>>,
}

impl<S: OutgoingStep> StepQueues<S> {
    pub(super) fn new(batches_max: u32) -> Self {
        Self {
            shared: Batcher::new(Kind::Write, batches_max),
            ends_hold: Batcher::new(Kind::PostOrVoid, batches_max),
            ends_hold_with_new_work: Batcher::new(Kind::PostOrVoid, batches_max),
            refunds: Batcher::new(Kind::Write, batches_max),
            separate_until: Mutex::new(None),
        }
    }

    /// Books valid steps, in a batch if possible. Waits for a quorum, up to the client's deadline.
    pub(super) async fn call(
        &self,
        client: &Client,
        steps: &[S],
        timer: &RetryTimer,
    ) -> Result<AppliedSteps, ClientError> {
        let class = Class::of(steps);
        let own_queue = self.queue_of(class);
        if class == Class::Refund || !Batcher::<S>::accepts(client, steps) {
            let reply = own_queue.call(client, steps).await?;
            return check_admitted(reply, timer);
        }

        let called_at = Instant::now();
        let is_guest = class != Class::NewWork && !self.are_separate(called_at);
        let (queue, role) = if is_guest { (&self.shared, Role::Guest) } else { (own_queue, Role::Member) };
        let delivery = queue.call_as(role, client, steps).await;
        let outcome = delivery.outcome.and_then(|reply| check_admitted(reply, timer));

        let took = called_at.elapsed();
        if took > LATE || outcome.as_ref().is_err_and(may_be_refusal) {
            // The next response may take as long as this one, and the queues must not merge before it arrives.
            self.separate_for(took.max(SEPARATION_MIN));
        }

        let may_resend = delivery.may_resend && took < client.deadline;
        let first_error = match outcome {
            Err(error) if may_resend && is_worth_resending(&error, role, client) => error,
            outcome => return outcome,
        };

        // After a refusal for overload, only the shared queue backs off. So captures and voids are sent immediately.
        let client = client.until(called_at + client.deadline);
        own_queue.expect_callers();
        let resent = own_queue.call(&client, steps).await;
        let is_in_doubt = !first_error.nothing_was_done();
        match resent.and_then(|reply| check_admitted(reply, timer)) {
            Err(error) if is_in_doubt && error.nothing_was_done() => Err(first_error),
            outcome => outcome,
        }
    }

    fn queue_of(&self, class: Class) -> &Arc<Batcher<S>> {
        match class {
            Class::NewWork => &self.shared,
            Class::EndsHold => &self.ends_hold,
            Class::EndsHoldWithNewWork => &self.ends_hold_with_new_work,
            Class::EndsHoldWithRefund | Class::Refund => &self.refunds,
        }
    }

    fn are_separate(&self, now: Instant) -> bool {
        self.lock().is_some_and(|until| now < until)
    }

    /// Moves captures and voids out of the shared queue, and keeps them out for at least `duration`.
    fn separate_for(&self, duration: Duration) {
        let mut until = self.lock();
        *until = Some(Instant::now() + duration).max(*until);
        drop(until);
        self.shared.evict_guests();
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.separate_until.lock().expect("the lock is not poisoned")
    }
}

/// Returns whether overload or a limit may have caused the error. A call in doubt reports them as an unknown outcome.
fn may_be_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::Overloaded { .. } | ClientError::OutcomeUnknown { .. }) || error.is_at_limit()
}

/// Returns whether a call that was evicted, or has failed in a mixed request, might have succeeded alone.
fn is_worth_resending(error: &ClientError, role: Role, client: &Client) -> bool {
    // A refused mixed request isn't retried as a whole, so the resend replaces the retries of its calls.
    let allows_retries = client.retry_policy().attempts_max > 1;
    match error {
        ClientError::OutcomeUnknown { .. } => allows_retries,
        ClientError::Overloaded { .. } => role == Role::Guest || allows_retries,
        _ => role == Role::Guest && error.is_at_limit(),
    }
}

#[cfg(test)]
mod tests;
