//! The business rules of the vouchers, as pure functions.
//!
//! The ledger enforces the limits: each limit becomes a *condition* of the step that could exceed it, and the ledger
//! checks the condition atomically with the step. So the limits are exact under any concurrency, without a lock.
//!
//! Not here: the terms themselves (`terms.rs`), and the steps of each operation (`service/`).

use jangbu_client::{Account, AccountId, Amount, Condition, Requirement, SignedAmount};

use crate::{
    lots::{Lot, Wallet},
    terms::{Day, Form, Scheme, Terms},
};

/// The reason why the rules refuse an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct Refusal {
    /// The stable name of the reason, for programs.
    pub reason: &'static str,
    /// The explanation for people.
    pub detail: &'static str,
}

pub(crate) const fn refusal(reason: &'static str, detail: &'static str) -> Refusal {
    Refusal { reason, detail }
}

pub const HOLDING_CAP: Refusal = refusal("holding_cap", "the wallet would exceed the holding cap");
pub const PURCHASE_LIMIT: Refusal = refusal("purchase_limit", "the purchase would exceed the monthly limit");
pub const IN_PROGRESS: Refusal =
    refusal("in_progress", "a purchase or card payment is in progress for this wallet: try again when it completes");
pub const OVERDRAFT_LIMIT: Refusal =
    refusal("overdraft_limit", "refunds aren't allowed while the wallet has an overdraft limit");
pub const NOT_REFUNDABLE: Refusal = refusal(
    "not_refundable",
    "the purchase must be unused and within the refund period, or meet the \
     minimum usage and have a remaining balance",
);

/// Requires that a wallet stays within the holding cap. The ledger counts card holds and open purchases as held.
pub(crate) fn holding_cap(wallet: AccountId, terms: &Terms) -> Condition {
    let cap = SignedAmount::new(false, Amount(terms.holding_cap.into()));
    Condition::new(wallet, Requirement::MaxBalance(cap))
}

/// Requires that a person buys at most `limit` in a month, of which `bought` is complete. The ledger adds the open
/// purchases, and everything that the account was credited since it was read.
///
/// Read `account` before the purchases that make up `bought`. A purchase that completes in between then counts twice,
/// whereas in the other order it wouldn't count at all.
pub(crate) fn monthly_limit(account: &Account, bought: u128, limit: u64) -> Condition {
    let credits_max = (account.credits_posted.0 + u128::from(limit)).saturating_sub(bought);
    Condition::new(account.id, Requirement::MaxCredits(Amount(credits_max)))
}

/// Returns a condition that always fails, with `below_min_balance`.
///
/// The service adds it to a step that it refuses by a rule of its own. The ledger then stores the refusal, so that a
/// delayed duplicate can't succeed. If an earlier call has booked the step, the ledger reports that instead.
pub(crate) fn veto(account: AccountId) -> Condition {
    Condition::new(account, Requirement::MinBalance(SignedAmount::new(false, Amount::MAX)))
}

/// Applies the refund rule to a lot of `wallet`, and returns the amount that the person gets.
///
/// The purchase must be new and unused, or used far enough, by the terms of its day. Its rest is divided between the
/// person and the state in the proportion in which they paid.
pub fn refund(wallet: &Wallet, lot: &Lot, scheme: &Scheme, today: Day) -> Result<u128, Refusal> {
    check_refunds_allowed(wallet)?;
    if lot.held > 0 {
        return Err(IN_PROGRESS);
    }

    let terms = scheme.on(lot.day);
    let is_new = lot.used() == 0 && today <= lot.day.plus_days(terms.full_refund_days);
    let is_used_enough = lot.used() >= terms.used_before_refund(lot.amount);
    if !is_new && !is_used_enough {
        return Err(NOT_REFUNDABLE);
    }
    Ok(lot.rest * (lot.amount - lot.subsidy) / lot.amount)
}

/// Refuses all refunds of a wallet that has an overdraft limit or an open purchase.
pub(crate) fn check_refunds_allowed(wallet: &Wallet) -> Result<(), Refusal> {
    if !wallet.account.limit.is_zero() {
        return Err(OVERDRAFT_LIMIT);
    }
    if !wallet.account.credits_pending.is_zero() {
        return Err(IN_PROGRESS);
    }
    Ok(())
}

/// Returns whether a lot has expired. An extension protects the lot even before it comes into force, because an expiry
/// can't be undone. A lot without a day never expires.
pub(crate) fn has_expired(lot: &Lot, scheme: &Scheme, today: Day) -> bool {
    lot.day.is_date() && scheme.valid_until(Form::Digital, lot.day, Day::LAST) < today
}
