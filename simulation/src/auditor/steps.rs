//! Replays the steps of transactions, and the reads of transactions.
//!
//! The steps of a request are independent, so each is replayed alone. An attempt whose response was lost shows in one
//! of two ways:
//! * If it was booked, its legs are in the final state. The step with their key and fingerprint is replayed at their
//!   time, and must book exactly these legs.
//! * If it was refused, or was a void that found nothing, only a later response shows it. That response is believed if
//!   a call with that very step can have had an unanswered attempt by then.
//!
//! Not here: lost responses to accounts and transfers (`unacknowledged.rs`).

use std::collections::BTreeMap;

use super::{Happening, Judge, codes, describe_rows, records::*};

/// Every step that was sent, with the index of its call, by key and then by the start of the call.
pub(super) type SentSteps<'a> = BTreeMap<StepKey, Vec<(usize, &'a Step)>>;

pub(super) fn sent_steps(history: &[Call]) -> SentSteps<'_> {
    let mut sent = SentSteps::new();
    for (call, Call { op, .. }) in history.iter().enumerate() {
        let Op::CreateSteps(steps) = op else { continue };
        for step in steps {
            sent.entry(step.key()).or_default().push((call, step));
        }
    }
    for steps in sent.values_mut() {
        steps.sort_by_key(|(call, _)| history[*call].invoked_ns);
    }
    sent
}

impl<'a> Judge<'a> {
    /// Replays an answered request of steps, whose last nanosecond is `timestamp`.
    pub(super) fn replay_steps(&mut self, timestamp: u64, call: usize, steps: &[Step], results: &[StepResult]) {
        if results.len() != steps.len() {
            let text = format!("{} steps were sent, {} results returned", steps.len(), results.len());
            return self.violate("one_result_per_event", Some(call), text);
        }
        for (index, (step, result)) in steps.iter().zip(results).enumerate() {
            if let Some(refusal) = result.refusal {
                self.believe_refused(call, step.key(), refusal);
            }
            if result.state == Some(TransactionState::Voided) && result.status != CREATED {
                self.believe_given_up(call, step.transaction);
            }

            let now = timestamp + 1 - ((steps.len() - index) * LEGS_MAX) as u64;
            let expected = self.model.create_step(now, step);
            if *result != expected {
                let text = format!("step {index} at log time {now}: {}; {step:?}", describe_result(result, &expected));
                self.violate("every_result_is_right", Some(call), text);
            }
        }
    }

    /// Returns what a read of a transaction should have found at log time `now`. `found` is what it did find.
    pub(super) fn expected_transaction(&mut self, now: u64, call: usize, id: TransactionId, found: &Rows) -> Rows {
        match found {
            Rows::Transaction(TransactionLookup::Refused(refusal)) => {
                self.believe_refused(call, id.key(StepKind::Pay), *refusal);
            }
            Rows::Transaction(TransactionLookup::Found { state: TransactionState::Voided, .. }) => {
                self.believe_given_up(call, id);
            }
            _ => {}
        }
        Rows::Transaction(self.model.transaction(now, id))
    }

    /// Finds the booked steps that no response covers. `writes` are the answered writes, by log time.
    pub(super) fn find_unanswered_steps(&self, writes: &[(u64, usize)]) -> Vec<Happening> {
        let is_answered = |at: u64| {
            let next = writes.get(writes.partition_point(|(timestamp, _)| *timestamp < at));
            next.is_some_and(|&(timestamp, call)| timestamp - at < self.history[call].op.log_time_ns())
        };
        let mut found = Vec::new();
        for (event, ChangeEvent { timestamp, kind, transfer, .. }) in self.books.events.iter().enumerate() {
            let begins_step = *kind != EXPIRED && transfer.leg.is_some_and(|leg| leg.index == 0);
            if begins_step && !is_answered(*timestamp) {
                found.push(Happening::UnansweredStep { timestamp: *timestamp, event });
            }
        }
        found
    }

    /// Finds the call behind the legs that begin at the change event `first`, and replays its step.
    pub(super) fn replay_unanswered_step(&mut self, now: u64, first: usize) {
        let events = &self.books.events[first..];
        let leg = events[0].transfer.leg.expect("the event begins a step");
        let stored = Vec::from_iter(events.iter().take(leg.count.into()).map(|event| event.transfer));

        let mut candidates = self.unanswered_attempts(leg.key(), u64::MAX);
        candidates.retain(|(_, step)| Some(step.fingerprint) == leg.fingerprint);
        let Some(&(call, step)) = candidates.first() else {
            let text = format!("{leg:?} was booked at {now}; no call can have had an attempt that was still undecided");
            return self.violate("no_phantom", None, text);
        };
        let expected = self.model.create_step(now, step);
        if stored != expected.legs {
            let text = format!("the legs at log time {now}: {}; {step:?}", describe_rows(&stored, &expected.legs));
            self.violate("the_state_matches_the_responses", Some(call), text);
        }
        self.silent.push((now, call));
    }

    /// Accepts a refusal that the response to `call` shows, if an unanswered attempt may have stored it.
    fn believe_refused(&mut self, call: usize, key: StepKey, refusal: Refusal) {
        let Refusal::Attempt { attempt, fingerprint, cause } = refusal else { return };
        let candidates = self.unanswered_attempts(key, self.history[call].answered_ns);
        let refused = candidates.iter().find(|(_, step)| step.attempt == attempt && step.fingerprint == fingerprint);
        if let Some((_, step)) = refused {
            self.model.assume_refused(step, cause);
        }
    }

    /// Accepts the state `voided` that the response to `call` shows, if an unanswered void may have come first.
    fn believe_given_up(&mut self, call: usize, id: TransactionId) {
        if !self.unanswered_attempts(id.key(StepKind::Void), self.history[call].answered_ns).is_empty() {
            self.model.assume_given_up(id);
        }
    }

    /// Returns the steps with this key that the model hasn't decided, and that may have been applied without a
    /// response by the simulated time `until_ns`.
    fn unanswered_attempts(&self, key: StepKey, until_ns: u64) -> Vec<(usize, &'a Step)> {
        let mut attempts = self.sent_steps.get(&key).cloned().unwrap_or_default();
        attempts.retain(|&(call, step)| {
            let call = &self.history[call];
            call.invoked_ns <= until_ns && call.may_have_unanswered_attempt() && self.model.is_undecided(step)
        });
        attempts
    }
}

fn describe_result(actual: &StepResult, expected: &StepResult) -> String {
    let summary = |result: &StepResult| {
        format!("{} in the state {:?} with {:?}", codes::step_status_name(result.status), result.state, result.refusal)
    };
    let legs = describe_rows(&actual.legs, &expected.legs);
    format!("answered {}, should be {}; legs: {legs}", summary(actual), summary(expected))
}
