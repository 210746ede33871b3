//! Checks the conditions that a transaction step places on account balances (`transaction/condition.rs`).
//!
//! An `unchanged` condition is checked before the step's transfers (*legs*) are booked, and a bound on a balance is
//! checked afterwards. If a check fails, the calling code rolls the step back.
//!
//! Invariants
//! * If a step is booked, the balances are within the step's bounds immediately after its last leg.
//! * If a step's conditions are met, its result is the same as it would be without them.
//! * An account's balances are read only after checking that the account is in the step's ledger, so a result never
//!   depends on another ledger.

use super::fault::Fault;
use crate::{Balances, Books, Condition, Requirement, Step, StepStatus as Status};

/// Checks that the account of each condition exists, and that each `unchanged` condition holds.
pub(super) fn check_before_legs(books: &Books, step: &Step) -> Result<(), Fault> {
    for condition in &step.conditions {
        let balances = balances_of(books, step, condition)?;
        if !condition.requirement.is_bound() {
            check(condition, &balances)?;
        }
    }
    Ok(())
}

/// Checks that each bound holds.
pub(super) fn check_after_legs(books: &Books, step: &Step) -> Result<(), Fault> {
    for condition in &step.conditions {
        if condition.requirement.is_bound() {
            check(condition, &balances_of(books, step, condition)?)?;
        }
    }
    Ok(())
}

/// Returns the balances of a condition's account. An account of another ledger is refused as if it didn't exist.
fn balances_of(books: &Books, step: &Step, condition: &Condition) -> Result<Balances, Fault> {
    match books.slot(condition.account_id).map(|slot| books.record_at(slot)) {
        Some(account) if account.ledger == step.ledger => Ok(account.balances()),
        _ => Err(Fault::in_account(Status::AccountNotFound, condition.account_id)),
    }
}

fn check(condition: &Condition, balances: &Balances) -> Result<(), Fault> {
    if condition.requirement.is_met_by(balances) {
        return Ok(());
    }
    let cause = match condition.requirement {
        Requirement::MinBalance(_) => Status::BelowMinBalance,
        Requirement::MaxBalance(_) => Status::AboveMaxBalance,
        Requirement::MaxDebits(_) => Status::AboveMaxDebits,
        Requirement::MaxCredits(_) => Status::AboveMaxCredits,
        Requirement::Unchanged(_) => Status::AccountChanged,
    };
    let fault = Fault::in_account(cause, condition.account_id);
    match condition.requirement.limit() {
        Some((measure, limit)) => Err(fault.with_limit(limit, measure.of(balances))),
        None => Err(fault),
    }
}
