//! Conditions on account balances, which must hold for a transaction step to be booked.
//!
//! A *bound*, such as a minimum balance, must hold after the step's transfers. An *unchanged* condition requires an
//! account's balances to equal the specified values before the step.
//!
//! A bound assumes the worst case for pending amounts. For example, a minimum balance counts pending debits but not
//! pending credits. If a hold satisfies a bound, capturing or voiding that hold therefore can't violate the bound.
//!
//! Not here: when conditions are checked, and what happens if one fails (`rules/step/conditions.rs`).

use crate::{Account, AccountId, Amount, Balances, SignedAmount, StepStatus};

/// The maximum number of conditions in one step.
pub const CONDITIONS_MAX: usize = 8;

/// A requirement on one account. If it isn't met, the step is refused and books nothing.
///
/// The account must be in the step's ledger, but the step doesn't have to use it. A condition applies only to its own
/// step, and isn't stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition {
    pub account_id: AccountId,
    pub requirement: Requirement,
}

/// What a [`Condition`] requires. Amounts are in the ledger's smallest unit, and all bounds are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// After the step, the posted credits minus the posted and pending debits are at least this amount.
    MinBalance(SignedAmount),
    /// After the step, the posted and pending credits minus the posted debits are at most this amount.
    MaxBalance(SignedAmount),
    /// After the step, the posted and pending debits add up to at most this amount.
    MaxDebits(Amount),
    /// After the step, the posted and pending credits add up to at most this amount.
    MaxCredits(Amount),
    /// Before the step, the account has exactly these four balances.
    Unchanged(Balances),
}

impl Condition {
    pub fn new(account_id: AccountId, requirement: Requirement) -> Condition {
        Condition { account_id, requirement }
    }

    /// Creates the condition that an account still has the balances that were read as `account`.
    pub fn unchanged(account: &Account) -> Condition {
        Condition::new(account.id, Requirement::Unchanged(account.balances()))
    }
}

impl Requirement {
    /// Returns whether this requirement is checked after the step's legs, and not before them.
    pub fn is_bound(&self) -> bool {
        !matches!(self, Requirement::Unchanged(_))
    }

    /// Returns the measure that a bound applies to, and its limit. Returns `None` for `Unchanged`.
    pub fn limit(&self) -> Option<(Measure, SignedAmount)> {
        match *self {
            Requirement::MinBalance(min) => Some((Measure::AvailableBalance, min)),
            Requirement::MaxBalance(max) => Some((Measure::PotentialBalance, max)),
            Requirement::MaxDebits(max) => Some((Measure::TotalDebits, max.into())),
            Requirement::MaxCredits(max) => Some((Measure::TotalCredits, max.into())),
            Requirement::Unchanged(_) => None,
        }
    }

    /// Returns whether an account with these balances meets the requirement.
    pub fn is_met_by(&self, balances: &Balances) -> bool {
        match *self {
            Requirement::MinBalance(min) => Measure::AvailableBalance.of(balances) >= min,
            Requirement::MaxBalance(max) => Measure::PotentialBalance.of(balances) <= max,
            Requirement::MaxDebits(max) => Measure::TotalDebits.of(balances) <= max.into(),
            Requirement::MaxCredits(max) => Measure::TotalCredits.of(balances) <= max.into(),
            Requirement::Unchanged(expected) => *balances == expected,
        }
    }
}

/// A value of an account that a limit can apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// The posted credits minus the posted and pending debits.
    AvailableBalance,
    /// The posted and pending credits minus the posted debits.
    PotentialBalance,
    /// The posted and pending debits.
    TotalDebits,
    /// The posted and pending credits.
    TotalCredits,
}

impl Measure {
    /// Returns the measure whose limit is reported by a refusal with this cause, or `None` if the cause isn't a limit.
    pub fn limited_by(cause: StepStatus) -> Option<Measure> {
        use StepStatus as Status;
        match cause {
            Status::BelowMinBalance | Status::ExceedsCredits | Status::SourcesInsufficient => {
                Some(Measure::AvailableBalance)
            }
            Status::AboveMaxBalance | Status::ExceedsDebits => Some(Measure::PotentialBalance),
            Status::AboveMaxDebits => Some(Measure::TotalDebits),
            Status::AboveMaxCredits => Some(Measure::TotalCredits),
            _ => None,
        }
    }

    /// Returns this measure's value for an account with these balances.
    pub fn of(self, balances: &Balances) -> SignedAmount {
        // The rules of transfers refuse whatever would make these sums overflow.
        let debits = balances.debits_posted.saturating_add(balances.debits_pending);
        let credits = balances.credits_posted.saturating_add(balances.credits_pending);
        match self {
            Measure::AvailableBalance => SignedAmount::difference(balances.credits_posted, debits),
            Measure::PotentialBalance => SignedAmount::difference(credits, balances.debits_posted),
            Measure::TotalDebits => debits.into(),
            Measure::TotalCredits => credits.into(),
        }
    }
}
