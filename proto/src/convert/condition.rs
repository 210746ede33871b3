//! Converts the conditions of a step to their messages and back.

use jangbu_ledger::{Amount, Balances, Condition, Requirement, SignedAmount};

use super::{
    number::{optional_u128, u128_from_wire, u128_to_wire, uint128},
    record::read_account_id,
};
use crate::{Malformed, jangbu::v1, names::Resolver};

/// The fields of a condition that are alternatives, as gRPC and JSON have them.
pub(crate) struct RequirementFields {
    pub(crate) min_balance: Option<SignedAmount>,
    pub(crate) max_balance: Option<SignedAmount>,
    pub(crate) max_debits: Option<Amount>,
    pub(crate) max_credits: Option<Amount>,
    pub(crate) unchanged: Option<Balances>,
}

impl RequirementFields {
    /// Returns the requirement of the only field that is set. Fails if no field or more than one field is set.
    pub(crate) fn into_requirement(self) -> Result<Requirement, Malformed> {
        let alternatives = [
            ("min_balance", self.min_balance.map(Requirement::MinBalance)),
            ("max_balance", self.max_balance.map(Requirement::MaxBalance)),
            ("max_debits", self.max_debits.map(Requirement::MaxDebits)),
            ("max_credits", self.max_credits.map(Requirement::MaxCredits)),
            ("unchanged", self.unchanged.map(Requirement::Unchanged)),
        ];
        let mut present = alternatives.into_iter().filter_map(|(name, requirement)| Some((name, requirement?)));

        let Some((first_name, requirement)) = present.next() else {
            let reason = "is missing; a condition needs `min_balance`, `max_balance`, `max_debits`, `max_credits` or \
                          `unchanged`";
            return Err(Malformed::new("min_balance", reason));
        };
        if let Some((second_name, _)) = present.next() {
            let reason = format!("must not be set together with `{first_name}`; use a separate condition for each");
            return Err(Malformed::new(second_name, reason));
        }
        Ok(requirement)
    }
}

pub(super) fn read_condition(wire: &v1::Condition, names: &mut Resolver<'_>) -> Result<Condition, Malformed> {
    let fields = RequirementFields {
        min_balance: wire.min_balance.as_ref().map(read_signed_amount),
        max_balance: wire.max_balance.as_ref().map(read_signed_amount),
        max_debits: optional_u128(wire.max_debits).map(Amount),
        max_credits: optional_u128(wire.max_credits).map(Amount),
        unchanged: wire.unchanged.as_ref().map(read_balances),
    };
    let account_id = read_account_id(wire.account_id, &wire.account_name, names)?;
    Ok(Condition::new(account_id, fields.into_requirement()?))
}

pub fn read_signed_amount(wire: &v1::SignedAmount) -> SignedAmount {
    SignedAmount::new(wire.negative, Amount(u128_from_wire(&wire.magnitude)))
}

fn read_balances(wire: &v1::condition::Balances) -> Balances {
    Balances {
        debits_pending: Amount(u128_from_wire(&wire.debits_pending)),
        debits_posted: Amount(u128_from_wire(&wire.debits_posted)),
        credits_pending: Amount(u128_from_wire(&wire.credits_pending)),
        credits_posted: Amount(u128_from_wire(&wire.credits_posted)),
    }
}

pub(super) fn condition_to_wire(condition: &Condition) -> v1::Condition {
    let mut wire = v1::Condition { account_id: u128_to_wire(condition.account_id.0), ..Default::default() };
    match condition.requirement {
        Requirement::MinBalance(min) => wire.min_balance = Some(signed_amount_to_wire(min)),
        Requirement::MaxBalance(max) => wire.max_balance = Some(signed_amount_to_wire(max)),
        Requirement::MaxDebits(max) => wire.max_debits = Some(uint128(max.0)),
        Requirement::MaxCredits(max) => wire.max_credits = Some(uint128(max.0)),
        Requirement::Unchanged(balances) => wire.unchanged = Some(balances_to_wire(balances)),
    }
    wire
}

pub fn signed_amount_to_wire(amount: SignedAmount) -> v1::SignedAmount {
    v1::SignedAmount { negative: amount.is_negative(), magnitude: u128_to_wire(amount.magnitude().0) }
}

fn balances_to_wire(balances: Balances) -> v1::condition::Balances {
    v1::condition::Balances {
        debits_pending: u128_to_wire(balances.debits_pending.0),
        debits_posted: u128_to_wire(balances.debits_posted.0),
        credits_pending: u128_to_wire(balances.credits_pending.0),
        credits_posted: u128_to_wire(balances.credits_posted.0),
    }
}
