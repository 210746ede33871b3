//! Executes a *group*: two or more linked transaction steps (its *members*), which are booked atomically.
//!
//! The request may be a retry, so the stored results are checked first. In the table below, the first matching row
//! applies. A step's *body* is its content, excluding the attempt number and conditions.
//!
//! | stored result                                          | status                       |
//! |--------------------------------------------------------|------------------------------|
//! | all members are already booked, with the same bodies   | `exists`                     |
//! | all members are already booked, but a body differs     | `exists_with_different_body` |
//! | only some members are already booked                   | `step_already_booked`        |
//! | this attempt was already refused, with the same bodies | the same status as before    |
//! | this attempt was refused with different bodies         | `attempt_already_refused`    |
//! | an attempt with a higher number was refused            | `attempt_already_refused`    |
//! | anything else                                          | the group is executed now    |
//!
//! In the first three cases, no result is stored. A member is already booked and can't be booked again, so neither this
//! attempt nor any later one can book the group.
//!
//! Invariants
//! * Either every member books its transfers (*legs*), or none does.
//! * A void that finds no open hold makes its group fail, even though the same void would succeed on its own. A group
//!   can replace a hold by voiding it and placing a new one. Without this rule, two groups could both replace the same
//!   expired hold, and the money would be reserved twice.
//! * A group's refusal is stored under an idempotency key for the group as a whole, not under the members' keys. The
//!   refusal therefore doesn't prevent a member from being booked later, alone or in another group. Likewise, a step
//!   that was refused alone or in another group can still be booked in this group.
//! * A member's conditions are checked against balances that include the legs of earlier members, but not of later
//!   ones.
//! * The legs of all members form one chain, with consecutive timestamps.

use alloc::vec::Vec;

use super::fault::Fault;
use super::{Progress, StepTime, book_step, booking, is_repetition, outcome_of, record_legs};
use crate::{Books, LegRange, Step, StepGroup, StepOutcome, StepRecord, StepRefusal, StepStatus as Status};

/// The part of an outcome that all members share.
struct Answer {
    status: Status,
    /// The group's refusal, as it is stored.
    refusal: Option<StepRefusal>,
}

/// Answers a group from what is stored, or else by deciding on it now. Adds one outcome for each member.
pub(in crate::rules) fn run(books: &mut Books, group: StepGroup<'_>, time: StepTime, outcomes: &mut Vec<StepOutcome>) {
    let answer = match stored_answer(books, group) {
        Some(answer) => answer,
        None => decide(books, group, time),
    };
    let refusal = answer.refusal.map(|refusal| in_request_order(group, refusal));

    for step in group.members() {
        let record = match &refusal {
            Some(refusal) => Some(StepRecord::Refused(refusal.clone())),
            None => legs_of(books, step).map(StepRecord::Booked),
        };
        outcomes.push(outcome_of(books, step, answer.status, record, time));
    }
}

/// Stores a refusal for a group that isn't executed, unless that attempt has an answer already.
pub(in crate::rules) fn skip(books: &mut Books, group: StepGroup<'_>, time: u64) {
    if stored_answer(books, group).is_none() {
        let refusal =
            Fault::from(Status::Skipped).into_refusal(books, group.attempt().into(), group.fingerprint(), time);
        books.record_step(group.key(), StepRecord::Refused(refusal));
    }
}

/// Returns the answer that follows from what is stored, unless the attempt is a new one that must be decided.
fn stored_answer(books: &Books, group: StepGroup<'_>) -> Option<Answer> {
    if let Some(status) = status_of_booked_members(books, group) {
        return Some(Answer { status, refusal: None });
    }
    match super::stored_answer(books, &group.key(), group.attempt(), group.fingerprint())? {
        (status, StepRecord::Refused(refusal)) => Some(Answer { status, refusal: Some(refusal) }),
        (_, StepRecord::Booked(_)) => unreachable!("a group's key has only refusals"),
    }
}

/// Returns the group's status if any member has legs, whether it was booked alone or in any group.
fn status_of_booked_members(books: &Books, group: StepGroup<'_>) -> Option<Status> {
    let mut booked_count = 0;
    let mut has_same_bodies = true;
    for step in group.members() {
        if let Some(legs) = legs_of(books, step) {
            booked_count += 1;
            has_same_bodies &= is_repetition(books, legs, step.fingerprint());
        }
    }

    if booked_count == 0 {
        None
    } else if booked_count < group.members().len() {
        Some(Status::StepAlreadyBooked)
    } else if has_same_bodies {
        Some(Status::Exists)
    } else {
        Some(Status::ExistsWithDifferentBody)
    }
}

fn legs_of(books: &Books, step: &Step) -> Option<LegRange> {
    match books.find_step(&step.key())? {
        StepRecord::Booked(legs) => Some(*legs),
        StepRecord::Refused(_) => None,
    }
}

/// Decides on a new attempt of a group, and stores the decision.
fn decide(books: &mut Books, group: StepGroup<'_>, time: StepTime) -> Answer {
    match booking::as_one_chain(books, |books| book_members(books, group, time)) {
        Ok(booked) => {
            for (step, legs) in group.members().iter().zip(booked) {
                record_legs(books, step, legs);
            }
            Answer { status: Status::Created, refusal: None }
        }
        Err((step, fault)) => {
            let refusal = fault.into_refusal(books, group.attempt().into(), group.fingerprint(), time.first);
            let refusal = StepRefusal { step_index: Some(sorted_index_of(group, step)), ..refusal };
            books.record_step(group.key(), StepRecord::Refused(refusal.clone()));
            Answer { status: refusal.cause, refusal: Some(refusal) }
        }
    }
}

/// Books the members in order, each with the balances that the earlier members leave. Returns the place of each
/// member's legs, or the first member that fails and its fault.
fn book_members<'a>(
    books: &mut Books,
    group: StepGroup<'a>,
    mut time: StepTime,
) -> Result<Vec<LegRange>, (&'a Step, Fault)> {
    let mut booked = Vec::with_capacity(group.members().len());
    for step in group.members() {
        let legs = book_member(books, step, time).map_err(|fault| (step, fault))?;
        time.first += u64::from(legs.count);
        booked.push(legs);
    }
    Ok(booked)
}

fn book_member(books: &mut Books, step: &Step, time: StepTime) -> Result<LegRange, Fault> {
    let progress = Progress::of(books, &step.key(), time.last);
    book_step(books, step, step.fingerprint(), progress, time)
}

/// Returns the position of a member in the order of the group's keys.
fn sorted_index_of(group: StepGroup<'_>, step: &Step) -> u8 {
    group.sorted_keys().binary_search(&step.key()).expect("the step is a member") as u8
}

/// Returns a stored refusal with the index that its failed member has in this request's group.
fn in_request_order(group: StepGroup<'_>, stored: StepRefusal) -> StepRefusal {
    let Some(sorted_index) = stored.step_index else { return stored };
    let failed = &group.sorted_keys()[usize::from(sorted_index)];
    let index = group.members().iter().position(|step| step.key() == *failed).expect("the key is a member's");
    StepRefusal { step_index: Some(index as u8), ..stored }
}
