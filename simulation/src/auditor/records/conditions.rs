//! The auditor's own types for the conditions of a step.

use std::fmt;

use super::Account;

/// A requirement on one account. A step whose condition fails is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Condition {
    pub account_id: u128,
    pub requirement: Requirement,
}

/// Either one of the four *bounds*, which must hold after the step's legs, or `Unchanged`, which must hold before them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    MinBalance(SignedAmount),
    MaxBalance(SignedAmount),
    MaxDebits(u128),
    MaxCredits(u128),
    Unchanged(Sums),
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Requirement::MinBalance(min) => write!(f, "min_balance {min}"),
            Requirement::MaxBalance(max) => write!(f, "max_balance {max}"),
            Requirement::MaxDebits(max) => write!(f, "max_debits {max}"),
            Requirement::MaxCredits(max) => write!(f, "max_credits {max}"),
            Requirement::Unchanged(sums) => {
                let Sums { debits_pending, debits_posted, credits_pending, credits_posted } = sums;
                write!(f, "unchanged {debits_pending}/{debits_posted}/{credits_pending}/{credits_posted}")
            }
        }
    }
}

/// A number from -(2^128 - 1) to 2^128 - 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignedAmount {
    pub is_negative: bool,
    pub magnitude: u128,
}

impl SignedAmount {
    /// Returns `minuend - subtrahend`.
    pub fn difference(minuend: u128, subtrahend: u128) -> SignedAmount {
        SignedAmount { is_negative: minuend < subtrahend, magnitude: minuend.abs_diff(subtrahend) }
    }
}

impl fmt::Display for SignedAmount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        write!(f, "{sign}{}", self.magnitude)
    }
}

/// The four sums of an account. The pending and the posted sum of one side together fit into 128 bits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sums {
    pub debits_pending: u128,
    pub debits_posted: u128,
    pub credits_pending: u128,
    pub credits_posted: u128,
}

impl Sums {
    pub fn of(account: &Account) -> Sums {
        let Account { debits_pending, debits_posted, credits_pending, credits_posted, .. } = *account;
        Sums { debits_pending, debits_posted, credits_pending, credits_posted }
    }

    pub fn all_debits(&self) -> u128 {
        self.debits_posted + self.debits_pending
    }

    pub fn all_credits(&self) -> u128 {
        self.credits_posted + self.credits_pending
    }
}
