//! The model of a step's conditions.
//!
//! The product compares signs and magnitudes. This model never subtracts: it moves each negative term to the other side
//! of the comparison, and adds with a carry.
//!
//! Not here: when the conditions are checked, and how a refused step is undone (`transactions.rs`).

use std::cmp::Ordering;

use super::Model;
use crate::auditor::{codes::step as sc, records::*};

impl Model {
    /// Refuses a step with its first condition whose account the step's ledger doesn't have, or has changed.
    pub(super) fn check_conditions_before_legs(&self, step: &Step) -> Result<(), Cause> {
        for condition in &step.conditions {
            let account = match self.account(condition.account_id.0) {
                Some(account) if account.ledger == step.transaction.ledger => account,
                _ => return Err(cause_of(sc::ACCOUNT_NOT_FOUND, condition)),
            };
            if let Requirement::Unchanged(expected) = condition.requirement
                && account.balances() != expected
            {
                return Err(cause_of(sc::ACCOUNT_CHANGED, condition));
            }
        }
        Ok(())
    }

    /// Refuses a step, whose legs were just booked, with its first bound that doesn't hold.
    pub(super) fn check_bounds(&self, step: &Step) -> Result<(), Cause> {
        for condition in &step.conditions {
            let account = self.account(condition.account_id.0).expect("the account was found before the legs");
            let status = match condition.requirement {
                Requirement::MinBalance(min) if compare(account.credits_posted, account.all_debits(), min).is_lt() => {
                    sc::BELOW_MIN_BALANCE
                }
                Requirement::MaxBalance(max) if compare(account.all_credits(), account.debits_posted, max).is_gt() => {
                    sc::ABOVE_MAX_BALANCE
                }
                Requirement::MaxDebits(max) if account.all_debits() > max.0 => sc::ABOVE_MAX_DEBITS,
                Requirement::MaxCredits(max) if account.all_credits() > max.0 => sc::ABOVE_MAX_CREDITS,
                _ => continue,
            };
            let breach = self.breach_of_bound(account, condition.requirement);
            return Err(Cause { breach, ..cause_of(status, condition) });
        }
        Ok(())
    }
}

/// Returns the cause of a refusal by a condition, which names the account and no item.
fn cause_of(status: u32, condition: &Condition) -> Cause {
    Cause { account_id: Some(condition.account_id.0), ..Cause::of_step(status) }
}

/// Compares the balance `credits - debits` with a bound.
fn compare(credits: u128, debits: u128, bound: SignedAmount) -> Ordering {
    let Amount(magnitude) = bound.magnitude();
    if bound.is_negative() {
        wide_sum(credits, magnitude).cmp(&wide_sum(debits, 0))
    } else {
        wide_sum(credits, 0).cmp(&wide_sum(debits, magnitude))
    }
}

/// Returns a sum as its carry and its lower 128 bits. Such pairs are ordered like the sums.
fn wide_sum(first: u128, second: u128) -> (bool, u128) {
    let (lower_bits, carry) = first.overflowing_add(second);
    (carry, lower_bits)
}
