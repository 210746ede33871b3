//! The model of a refusal's numbers: a limit, and an account's value before and after the refused step.
//!
//! The product reads the value before the step once it has undone the legs. This model instead finds the account in the
//! undo log while the legs are still booked.
//!
//! Not here: whether a step is refused (`conditions.rs`, `legs.rs` and `transactions.rs`).

use super::{Model, Undo};
use crate::auditor::{codes::transfer as tc, records::*};

impl Model {
    /// Returns the numbers of a requirement that an account doesn't meet after a step's legs. Only a bound has numbers.
    pub(super) fn breach_of_bound(&self, after: &Account, requirement: Requirement) -> Option<Breach> {
        let breach = match requirement {
            Requirement::MinBalance(min) => self.breach(min, available_balance, after),
            Requirement::MaxBalance(max) => self.breach(max, potential_balance, after),
            Requirement::MaxDebits(max) => self.breach(difference(max.0, 0), total_debits, after),
            Requirement::MaxCredits(max) => self.breach(difference(max.0, 0), total_credits, after),
            Requirement::Unchanged(_) => return None,
        };
        Some(breach)
    }

    /// Returns the numbers of a leg that was refused with `status`, if an account's own limit has refused it.
    pub(super) fn breach_of_leg(&self, status: u32, leg: &Transfer) -> Option<Breach> {
        match status {
            tc::EXCEEDS_CREDITS => {
                let mut after = self.account_pair(leg).debit;
                after.debits_posted += leg.amount;
                Some(self.breach(difference(0, after.limit), available_balance, &after))
            }
            tc::EXCEEDS_DEBITS => {
                let mut after = self.account_pair(leg).credit;
                after.credits_posted += leg.amount;
                Some(self.breach(difference(after.limit, 0), potential_balance, &after))
            }
            _ => None,
        }
    }

    /// Returns the numbers of a source that would be `shortfall` below zero if it paid the rest of its item.
    pub(super) fn breach_of_source(&self, id: u128, shortfall: u128) -> Breach {
        let before = available_balance(&self.account_before_legs(id));
        Breach { limit: difference(0, 0), before, after: difference(0, shortfall) }
    }

    fn breach(&self, limit: SignedAmount, value_of: fn(&Account) -> SignedAmount, after: &Account) -> Breach {
        Breach { limit, before: value_of(&self.account_before_legs(after.id)), after: value_of(after) }
    }

    /// Returns an account as it was before the step or group that is being booked.
    fn account_before_legs(&self, id: u128) -> Account {
        for undo in self.undo.iter().flatten() {
            let Undo::Entry { accounts_before, .. } = undo else { continue };
            for account in [accounts_before.debit, accounts_before.credit] {
                if account.id == id {
                    return account;
                }
            }
        }
        *self.account(id).expect("only an account that exists has numbers")
    }
}

fn available_balance(account: &Account) -> SignedAmount {
    difference(account.credits_posted, account.all_debits())
}

fn potential_balance(account: &Account) -> SignedAmount {
    difference(account.all_credits(), account.debits_posted)
}

fn total_debits(account: &Account) -> SignedAmount {
    difference(account.all_debits(), 0)
}

fn total_credits(account: &Account) -> SignedAmount {
    difference(account.all_credits(), 0)
}

fn difference(plus: u128, minus: u128) -> SignedAmount {
    SignedAmount::new(plus < minus, Amount(plus.abs_diff(minus)))
}
