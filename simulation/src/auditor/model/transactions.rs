//! The model of transactions: their keys, attempts and states.
//!
//! The product derives everything from legs. This model instead keeps a record of each transaction, with the whole
//! body of each step and one refunded sum for each item.
//!
//! Not here: which legs a step has (`legs.rs`), what its conditions require (`conditions.rs`), a refusal's
//! numbers (`breaches.rs`), and linked steps (`groups.rs`).

use std::collections::BTreeMap;

use super::{Model, expires_at, legs::Draft, refuse_if};
use crate::auditor::{
    codes::{step as sc, transfer as tc},
    records::*,
};

/// All that is known of one transaction.
#[derive(Default)]
pub(super) struct Transaction {
    /// The steps that have legs, in the order of booking.
    booked: Vec<BookedStep>,
    /// The latest refused attempt of each key.
    refused: BTreeMap<StepKey, RefusedStep>,
    /// Whether a void came before any payment or hold was booked.
    is_given_up: bool,
    /// The time of that void. If its response was lost, the time is unknown until a refusal shows it.
    given_up_at: Option<u64>,
    /// The sum of each item's refunds.
    refunded: BTreeMap<Name, u128>,
}

struct BookedStep {
    step: Step,
    legs: Vec<Transfer>,
}

struct RefusedStep {
    step: Step,
    cause: Cause,
    timestamp: u64,
}

/// The answer to a step whose key has legs.
pub(super) struct BookedAnswer {
    pub(super) status: u32,
    pub(super) legs: Vec<Transfer>,
}

impl Transaction {
    fn legs(&self, kind: StepKind) -> Option<&[Transfer]> {
        let booked = self.booked.iter().find(|booked| booked.step.kind() == kind)?;
        Some(&booked.legs)
    }

    /// Returns the legs of the payment or the capture.
    fn posted_legs(&self) -> Option<&[Transfer]> {
        self.legs(StepKind::Pay).or(self.legs(StepKind::Capture))
    }

    /// Returns the items of the payment or the capture, or else those of the hold.
    pub(super) fn items(&self) -> Vec<BookedItem> {
        let legs = self.posted_legs().or(self.legs(StepKind::Hold));
        BookedItem::list(legs.unwrap_or_default())
    }

    pub(super) fn refunded(&self, item: Name) -> u128 {
        self.refunded.get(&item).copied().unwrap_or(0)
    }

    /// Returns the state at the log time `now`, or `None` if nothing was booked or voided.
    pub(super) fn state(&self, now: u64) -> Option<TransactionState> {
        if self.posted_legs().is_some() {
            return Some(TransactionState::Posted);
        }
        if self.is_given_up || self.legs(StepKind::Void).is_some() {
            return Some(TransactionState::Voided);
        }

        let held_legs = self.legs(StepKind::Hold)?;
        let first = &held_legs[0];
        let is_expired = first.timeout > 0 && expires_at(first) <= now;
        Some(if is_expired { TransactionState::Expired } else { TransactionState::Held })
    }

    fn refusal(&self, key: StepKey) -> Option<Refusal> {
        let RefusedStep { step, cause, timestamp } = self.refused.get(&key)?;
        Some(Refusal::Attempt {
            attempt: step.attempt,
            fingerprint: step.fingerprint,
            cause: *cause,
            timestamp: *timestamp,
            step_index: None,
        })
    }

    pub(super) fn add_booked(&mut self, step: &Step, legs: Vec<Transfer>) {
        if let StepKind::Refund(_) = step.kind() {
            for item in BookedItem::list(&legs) {
                *self.refunded.entry(item.name).or_default() += item.amount();
            }
        }
        self.booked.push(BookedStep { step: step.clone(), legs });
    }

    /// Returns the answer to a step if its key has legs. A second void is a repetition, whatever its body is.
    fn booked_answer(&self, step: &Step) -> Option<BookedAnswer> {
        let booked = self.booked.iter().find(|booked| booked.step.key() == step.key())?;
        let is_repetition = booked.step.body == step.body || step.kind() == StepKind::Void;
        let status = if is_repetition { tc::EXISTS } else { sc::EXISTS_WITH_DIFFERENT_BODY };
        Some(BookedAnswer { status, legs: booked.legs.clone() })
    }

    /// Returns the answer that is stored for a lone step, or `None` if the step is still to be decided.
    fn stored_answer(&self, now: u64, step: &Step) -> Option<StepResult> {
        let state = self.state(now);
        if let Some(BookedAnswer { status, legs }) = self.booked_answer(step) {
            return Some(StepResult::new(status, state, None, legs));
        }
        if self.is_given_up && matches!(step.kind(), StepKind::Pay | StepKind::Hold) {
            let cause = Cause::of_step(sc::TRANSACTION_VOIDED);
            let refusal = Some(Refusal::Final { cause, timestamp: self.given_up_at.unwrap_or(0) });
            return Some(StepResult::new(sc::TRANSACTION_VOIDED, state, refusal, Vec::new()));
        }

        let RefusedStep { step: refused, cause, .. } = self.refused.get(&step.key())?;
        if step.attempt > refused.attempt {
            return None;
        }
        let is_retry = step.attempt == refused.attempt && step.body == refused.body;
        let status = if is_retry { cause.status } else { sc::ATTEMPT_ALREADY_REFUSED };
        Some(StepResult::new(status, state, self.refusal(step.key()), Vec::new()))
    }
}

impl Model {
    /// Executes one lone step. `now` is the first of the step's nanoseconds.
    pub fn create_step(&mut self, now: u64, step: &Step) -> StepResult {
        // A hold that expires within the nanoseconds of a step counts as expired for the whole step.
        let end = now + LEGS_MAX as u64 - 1;
        let transaction = self.transactions.entry(step.transaction).or_default();
        if let Some(answer) = transaction.stored_answer(end, step) {
            return answer;
        }

        let state = transaction.state(end);
        let has_money = matches!(state, Some(TransactionState::Held | TransactionState::Posted));
        if step.kind() == StepKind::Void && !has_money {
            // The void has nothing to release. If it comes first, it bars a later payment or hold.
            let comes_first = state.is_none();
            if comes_first {
                transaction.is_given_up = true;
                transaction.given_up_at = Some(now);
            }
            let status = if comes_first { CREATED } else { tc::EXISTS };
            return StepResult::new(status, transaction.state(end), None, Vec::new());
        }

        let booking = self.book_step(now, step, state);
        let transaction = self.transactions.entry(step.transaction).or_default();
        match booking {
            Ok(legs) => {
                transaction.add_booked(step, legs.clone());
                StepResult::new(CREATED, transaction.state(end), None, legs)
            }
            Err(cause) => {
                transaction.refused.insert(step.key(), RefusedStep { step: step.clone(), cause, timestamp: now });
                StepResult::new(cause.status, state, transaction.refusal(step.key()), Vec::new())
            }
        }
    }

    /// Returns the answer to a step if its key has legs, whether they were booked alone or in a group.
    pub(super) fn booked_answer(&self, step: &Step) -> Option<BookedAnswer> {
        self.transactions.get(&step.transaction)?.booked_answer(step)
    }

    /// Returns whether neither legs nor a refusal answer this attempt yet.
    pub(super) fn is_step_undecided(&self, step: &Step) -> bool {
        let Some(transaction) = self.transactions.get(&step.transaction) else { return true };
        // The time affects only the state in an answer, and not whether there is an answer.
        transaction.stored_answer(0, step).is_none()
    }

    /// Stores the refusal of an attempt that left no other trace.
    pub(super) fn store_step_refusal(&mut self, step: &Step, cause: Cause, timestamp: u64) {
        let transaction = self.transactions.entry(step.transaction).or_default();
        transaction.refused.insert(step.key(), RefusedStep { step: step.clone(), cause, timestamp });
    }

    /// Records a void that left no other trace. Does nothing if the transaction has legs.
    pub fn assume_given_up(&mut self, id: TransactionId) {
        let transaction = self.transactions.entry(id).or_default();
        transaction.is_given_up = transaction.booked.is_empty();
    }

    /// Records the time of a void that left no other trace. Does nothing if that time is already known.
    pub fn assume_given_up_at(&mut self, id: TransactionId, timestamp: u64) {
        self.transactions.entry(id).or_default().given_up_at.get_or_insert(timestamp);
    }

    /// Returns what a read at log time `now` finds under a transaction's id.
    pub fn transaction(&self, now: u64, id: TransactionId) -> TransactionLookup {
        let Some(transaction) = self.transactions.get(&id) else { return TransactionLookup::Absent };
        let Some(state) = transaction.state(now) else {
            let refusal = transaction.refusal(id.key(StepKind::Pay));
            return refusal.map_or(TransactionLookup::Absent, TransactionLookup::Refused);
        };

        let total = |item: &BookedItem| ItemTotal {
            name: item.name,
            amount: item.amount(),
            refunded: transaction.refunded(item.name),
        };
        let items = transaction.items().iter().map(total).collect();
        let steps = transaction.booked.iter().map(|booked| (booked.step.kind(), booked.legs.clone())).collect();
        TransactionLookup::Found { state, items, steps }
    }

    /// Books all legs of a step, or none.
    fn book_step(&mut self, now: u64, step: &Step, state: Option<TransactionState>) -> Result<Vec<Transfer>, Cause> {
        self.undo = Some(Vec::new());
        let booking = self.book_legs(now, step, state);
        if booking.is_err() {
            self.roll_back_chain();
        }
        self.undo = None;
        booking
    }

    /// Books the legs of a step from the timestamp `now` on, and checks its conditions. After an error, the caller
    /// undoes the booked legs.
    pub(super) fn book_legs(
        &mut self,
        now: u64,
        step: &Step,
        state: Option<TransactionState>,
    ) -> Result<Vec<Transfer>, Cause> {
        self.check_conditions_before_legs(step)?;
        self.check_time_and_state(now, step, state).map_err(Cause::of_step)?;
        let legs = Draft::legs_of(self, now, step)?;
        for transfer in &legs {
            if let Err(status) = self.apply_transfer(transfer.timestamp, transfer) {
                let item = transfer.leg.map(|leg| leg.item);
                let account_id = account_at_fault(status, transfer);
                return Err(Cause { status, item, account_id, breach: self.breach_of_leg(status, transfer) });
            }
        }
        self.check_bounds(step)?;
        Ok(legs)
    }

    /// Checks that a step's effective time is allowed, and that its transaction's state allows its kind.
    fn check_time_and_state(&self, now: u64, step: &Step, state: Option<TransactionState>) -> Result<(), u32> {
        let effective_at = step.body.effective_at.unwrap_or(now);
        refuse_if(effective_at > now, sc::EFFECTIVE_AT_IN_FUTURE)?;
        refuse_if(effective_at <= self.closed_until(step.transaction.ledger), sc::PERIOD_CLOSED)?;

        let transaction = &self.transactions[&step.transaction];
        match (step.kind(), state) {
            (StepKind::Pay | StepKind::Hold, None) => Ok(()),
            (StepKind::Capture | StepKind::Void, Some(TransactionState::Held)) => Ok(()),
            (StepKind::Refund(_), Some(TransactionState::Posted)) => {
                let posted_legs = transaction.posted_legs().expect("the transaction is posted");
                let payment = posted_legs[0].leg.expect("a step books only legs");
                refuse_if(effective_at < payment.effective_at, sc::EFFECTIVE_AT_BEFORE_PAYMENT)
            }
            (_, None) => Err(sc::TRANSACTION_NOT_FOUND),
            (_, Some(TransactionState::Held)) => Err(sc::TRANSACTION_HELD),
            (_, Some(TransactionState::Posted)) => Err(sc::TRANSACTION_POSTED),
            (_, Some(TransactionState::Voided)) => Err(sc::TRANSACTION_VOIDED),
            (_, Some(TransactionState::Expired)) => Err(sc::TRANSACTION_EXPIRED),
        }
    }

    /// Returns the time up to which a ledger is closed, or 0.
    pub(super) fn closed_until(&self, ledger: u32) -> u64 {
        let closings = self.closings.iter().filter(|closing| closing.ledger == ledger);
        closings.map(|closing| closing.user_data_64).max().unwrap_or(0)
    }
}

/// Returns the account that the refusal of a leg names.
fn account_at_fault(status: u32, leg: &Transfer) -> Option<u128> {
    match status {
        tc::ACCOUNTS_MUST_BE_DIFFERENT
        | tc::DEBIT_ACCOUNT_ALREADY_CLOSED
        | tc::DEBIT_ACCOUNT_FROZEN
        | tc::OVERFLOWS_DEBITS_PENDING
        | tc::OVERFLOWS_DEBITS_POSTED
        | tc::OVERFLOWS_DEBITS
        | tc::EXCEEDS_CREDITS => Some(leg.debit_account_id),
        tc::CREDIT_ACCOUNT_ALREADY_CLOSED
        | tc::OVERFLOWS_CREDITS_PENDING
        | tc::OVERFLOWS_CREDITS_POSTED
        | tc::OVERFLOWS_CREDITS
        | tc::EXCEEDS_DEBITS => Some(leg.credit_account_id),
        _ => None,
    }
}
