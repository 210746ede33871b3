//! Executes one step of a transaction: a payment, hold, capture, void or refund.
//!
//! A step normally either books its transfers (*legs*) or is refused, and the result is stored under the step's
//! idempotency key. The exception is a void that finds no open hold, which can succeed without booking anything. To try
//! again after a refusal, a client sends a higher *attempt* number. `transaction.rs` defines the other terms.
//!
//! A step is executed as follows:
//!
//! 1. Look up the idempotency key. If the stored result already answers this attempt, return without executing it.
//! 2. Check the step's `unchanged` conditions, which require accounts to have specific balances (`conditions.rs`).
//! 3. Check that the step's effective time (accounting date) is allowed.
//! 4. Check that the transaction's state allows the step. For example, a capture needs an open hold.
//! 5. Compute the legs (`plan.rs`, `refund.rs`), and book them atomically (`booking.rs`).
//! 6. Check that the new balances are within the bounds that the step specifies (`conditions.rs`).
//! 7. Store the result. If a check failed, roll back the legs and store the refusal.
//!
//! Invariants
//! * Either all legs of a step are booked, consecutively in the journal, or none is.
//! * At most one step is booked per idempotency key. Once an attempt has been refused, only an attempt with a higher
//!   number can be booked.
//! * In each item of a step, the paying accounts (*sources*) together pay exactly the item's amount. The payee passes
//!   on at most that amount to other accounts (*splits*).
//! * The legs of a hold are either all open or all resolved.
//! * Without `paid_by`, a refund in several parts returns the same total on each leg as one refund of their sum.
//! * A step can't be booked with an effective time in a closed accounting period.
//! * A step's result never depends on the records of another ledger.
//!
//! Not here: groups of linked steps (`group.rs`).

mod booking;
mod conditions;
mod fault;
pub(super) mod group;
mod legs;
mod plan;
mod refund;

use alloc::vec::Vec;

pub(super) use self::booking::StepTime;
use self::fault::Fault;
use self::legs::{PlannedLeg, booked_legs, leg_of};
use super::refuse_if;
use crate::{
    Action, Books, Fingerprint, LegRange, Step, StepKey, StepKind, StepOutcome, StepRecord, StepRefusal,
    StepStatus as Status, TransactionState, item_amounts,
};

/// How far a transaction has come, with the legs that its next step builds on.
#[derive(Clone, Copy)]
enum Progress {
    /// Nothing is booked, and a payment or hold is still possible.
    Unused,
    /// These legs of the hold are open.
    Held(LegRange),
    /// These are the legs of the payment or capture.
    Posted(LegRange),
    Voided,
    Expired,
}

impl Progress {
    /// Returns the progress, at log time `now`, of the transaction that `key` belongs to.
    fn of(books: &Books, key: &StepKey, now: u64) -> Progress {
        let opening = match books.find_step(&key.opening()) {
            Some(StepRecord::Booked(legs)) => *legs,
            Some(StepRecord::Refused(refusal)) if refusal.is_final() => return Progress::Voided,
            Some(StepRecord::Refused(_)) | None => return Progress::Unused,
        };
        let first_leg = books.transfer_at(opening.first);
        if leg_of(first_leg).step == StepKind::Pay {
            return Progress::Posted(opening);
        }

        if let Some(StepRecord::Booked(capture)) = books.find_step(&key.capture()) {
            return Progress::Posted(*capture);
        }
        if let Some(StepRecord::Booked(_)) = books.find_step(&key.void()) {
            return Progress::Voided;
        }
        match TransactionState::of_unresolved_hold(first_leg, now) {
            TransactionState::Held => Progress::Held(opening),
            _ => Progress::Expired,
        }
    }

    fn state(self) -> Option<TransactionState> {
        match self {
            Progress::Unused => None,
            Progress::Held(_) => Some(TransactionState::Held),
            Progress::Posted(_) => Some(TransactionState::Posted),
            Progress::Voided => Some(TransactionState::Voided),
            Progress::Expired => Some(TransactionState::Expired),
        }
    }

    /// Returns the status of a step that isn't possible at this progress.
    fn status_of_wrong_step(self) -> Status {
        match self {
            Progress::Unused => Status::TransactionNotFound,
            Progress::Held(_) => Status::TransactionHeld,
            Progress::Posted(_) => Status::TransactionPosted,
            Progress::Voided => Status::TransactionVoided,
            Progress::Expired => Status::TransactionExpired,
        }
    }
}

/// Answers a lone step: from what its key has stored, or else by deciding on it now.
pub(super) fn run(books: &mut Books, step: &Step, time: StepTime) -> StepOutcome {
    let key = step.key();
    let fingerprint = step.fingerprint();
    let (status, record) = match stored_answer(books, &key, step.attempt, fingerprint) {
        Some((status, record)) => (status, Some(record)),
        None => decide(books, step, &key, fingerprint, time),
    };
    outcome_of(books, step, status, record, time)
}

/// Returns the outcome of a step whose status and record are known.
fn outcome_of(books: &Books, step: &Step, status: Status, record: Option<StepRecord>, time: StepTime) -> StepOutcome {
    if let (Status::Created, Some(StepRecord::Booked(legs))) = (status, &record) {
        let items = item_amounts(legs.numbers().map(|number| books.transfer_at(number)));
        return StepOutcome { status, state: Some(state_after_booking(step.kind())), record, items };
    }
    let state = Progress::of(books, &step.key(), time.last).state();
    StepOutcome { status, state, record, items: Vec::new() }
}

/// Returns the state of a transaction that has just booked a step of this kind.
fn state_after_booking(kind: StepKind) -> TransactionState {
    match kind {
        // The shortest timeout is one second, which is much longer than the log time of a request.
        StepKind::Hold => TransactionState::Held,
        StepKind::Pay | StepKind::Capture | StepKind::Refund => TransactionState::Posted,
        StepKind::Void => TransactionState::Voided,
    }
}

/// Stores a refusal for a step that isn't executed, unless its key has an answer for that attempt already.
pub(super) fn skip(books: &mut Books, step: &Step, time: u64) {
    let key = step.key();
    let fingerprint = step.fingerprint();
    if stored_answer(books, &key, step.attempt, fingerprint).is_none() {
        let refusal = Fault::from(Status::Skipped).into_refusal(books, step.attempt.into(), fingerprint, time);
        books.record_step(key, StepRecord::Refused(refusal));
    }
}

/// Returns the answer that follows from a key's record, unless the attempt is a new one that must be decided.
fn stored_answer(books: &Books, key: &StepKey, attempt: u16, fingerprint: Fingerprint) -> Option<(Status, StepRecord)> {
    let attempt = u32::from(attempt);
    let record = books.find_step(key)?;
    let status = match record {
        StepRecord::Booked(legs) if is_repetition(books, *legs, fingerprint) => Status::Exists,
        StepRecord::Booked(_) => Status::ExistsWithDifferentBody,
        StepRecord::Refused(refusal) if attempt > refusal.attempt => return None,
        StepRecord::Refused(refusal) => {
            let is_same = attempt == refusal.attempt && fingerprint == refusal.fingerprint;
            if is_same || refusal.is_final() { refusal.cause } else { Status::AttemptAlreadyRefused }
        }
    };
    Some((status, record.clone()))
}

/// Returns whether a step with this fingerprint asks for what its key has booked as `legs`.
fn is_repetition(books: &Books, legs: LegRange, fingerprint: Fingerprint) -> bool {
    // All voids of a transaction have the same effect, so one with another text is a repetition too.
    let first_leg = leg_of(books.transfer_at(legs.first));
    first_leg.fingerprint == Some(fingerprint) || first_leg.step == StepKind::Void
}

/// Decides on a new attempt of a step, and stores the decision. Returns the status, and the key's new record.
fn decide(
    books: &mut Books,
    step: &Step,
    key: &StepKey,
    fingerprint: Fingerprint,
    time: StepTime,
) -> (Status, Option<StepRecord>) {
    let progress = Progress::of(books, key, time.last);

    // A void also succeeds if nothing is held, so a caller that doesn't know the outcome of its hold can give up.
    match (step.kind(), progress) {
        (StepKind::Void, Progress::Unused) => {
            keep_decline(books, key);
            let voided = Fault::from(Status::TransactionVoided);
            let refusal = voided.into_refusal(books, StepRefusal::ALL_ATTEMPTS, fingerprint, time.first);
            books.record_step(key.opening(), StepRecord::Refused(refusal));
            return (Status::Created, None);
        }
        (StepKind::Void, Progress::Voided | Progress::Expired) => return (Status::Exists, None),
        _ => {}
    }

    let booked = booking::as_one_chain(books, |books| book_step(books, step, fingerprint, progress, time));
    match booked {
        Ok(legs) => {
            record_legs(books, step, legs);
            (Status::Created, Some(StepRecord::Booked(legs)))
        }
        Err(fault) => {
            let status = fault.cause;
            let record = StepRecord::Refused(fault.into_refusal(books, step.attempt.into(), fingerprint, time.first));
            books.record_step(key.clone(), record.clone());
            (status, Some(record))
        }
    }
}

/// Copies the refusal of a transaction's payment or hold, which a void is about to replace, to the void's unused key.
/// Support staff can then still see why the transaction was declined.
fn keep_decline(books: &mut Books, void: &StepKey) {
    if !books.keeps_declines() || books.find_step(void).is_some() {
        return;
    }
    if let Some(StepRecord::Refused(decline)) = books.find_step(&void.opening()) {
        let kept = StepRefusal { attempt: StepRefusal::NO_ATTEMPT, ..decline.clone() };
        books.record_step(void.clone(), StepRecord::Refused(kept));
    }
}

/// Checks a step's conditions and books its legs, within [`booking::as_one_chain`]. Returns the place of the legs.
fn book_step(
    books: &mut Books,
    step: &Step,
    fingerprint: Fingerprint,
    progress: Progress,
    time: StepTime,
) -> Result<LegRange, Fault> {
    conditions::check_before_legs(books, step)?;
    let planned = plan_legs(books, step, progress, time)?;
    let legs = booking::book(books, step, fingerprint, planned, time)?;
    conditions::check_after_legs(books, step)?;
    Ok(legs)
}

/// Stores the place of a step's legs under its key. This can't be undone, so the legs' chain must have been kept.
fn record_legs(books: &mut Books, step: &Step, legs: LegRange) {
    let key = step.key();
    if step.kind() == StepKind::Refund {
        books.index_refund_step(&key, legs.first);
    }
    books.record_step(key, StepRecord::Booked(legs));
}

/// Checks a step's effective time and its transaction's progress, and returns the legs that it would book.
fn plan_legs(books: &Books, step: &Step, progress: Progress, time: StepTime) -> Result<Vec<PlannedLeg>, Fault> {
    let effective_at = time.effective_at(step);
    refuse_if!(effective_at > time.first, Status::EffectiveAtInFuture.into());
    let is_closed = books.closed_until(step.ledger).is_some_and(|closed_until| effective_at <= closed_until);
    refuse_if!(is_closed, Status::PeriodClosed.into());

    match (&step.action, progress) {
        (Action::Pay { .. } | Action::Hold { .. }, Progress::Unused) => plan::pay_or_hold(books, step),
        (Action::Capture { items }, Progress::Held(hold)) => {
            plan::capture(books, step, items, &booked_legs(books, hold))
        }
        (Action::Void, Progress::Held(hold)) => Ok(booked_legs(books, hold).iter().map(PlannedLeg::void).collect()),
        (Action::Refund { items, .. }, Progress::Posted(payment)) => {
            let paid = booked_legs(books, payment);
            refuse_if!(effective_at < paid[0].leg.effective_at, Status::EffectiveAtBeforePayment.into());
            refund::plan(books, step, items, &paid)
        }
        _ => Err(progress.status_of_wrong_step().into()),
    }
}
