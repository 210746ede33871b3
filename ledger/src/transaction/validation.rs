//! Validates a transaction step without reading the ledger's state.
//!
//! A step that fails these checks is malformed. It never enters the log, so the client can correct it and resend it
//! with the same attempt number.

use alloc::{format, string::String};
use core::fmt;

use super::{
    Action, CONDITIONS_MAX, EFFECTIVE_TIME_MIN, Item, ItemAmount, LEGS_MAX, Name, Portion, RefundItem, STEPS_MAX,
    Selection, Source, Split, Step, StepGroup, StepKind,
};
use crate::{AccountId, Invalid, TIMESTAMP_MAX};

/// The reason why a step is malformed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidStep {
    /// The path of the field within the step or the request, such as `items[1].splits[0].share`.
    pub field: String,
    /// What is wrong with the field, to be read after the field's name.
    pub reason: &'static str,
}

impl InvalidStep {
    /// Returns this error for a field of the element `index` of a list.
    fn within(self, list: &str, index: usize) -> InvalidStep {
        InvalidStep { field: format!("{list}[{index}].{}", self.field), reason: self.reason }
    }
}

impl From<Invalid> for InvalidStep {
    fn from(invalid: Invalid) -> InvalidStep {
        InvalidStep { field: invalid.field.into(), reason: invalid.reason }
    }
}

impl fmt::Display for InvalidStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.reason)
    }
}

impl core::error::Error for InvalidStep {}

impl Step {
    /// Fails unless `steps` are 1 to [`STEPS_MAX`] valid steps in valid groups. The error names a wrong step and its
    /// field, such as `steps[1].attempt`.
    pub fn validate_request(steps: &[Step]) -> Result<(), InvalidStep> {
        for (index, step) in steps.iter().enumerate() {
            step.validate().map_err(|invalid| invalid.within("steps", index))?;
        }
        Step::validate_groups(steps)
    }

    /// Does the checks of [`Step::validate_request`] that remain if each step is known to be valid, as a decoded step
    /// is: the number of steps, and how they are linked.
    pub fn validate_groups(steps: &[Step]) -> Result<(), InvalidStep> {
        require((1..=STEPS_MAX).contains(&steps.len()), "steps", "must have 1 to 127 steps")?;
        let mut index = 0;
        for group in StepGroup::all_of(steps) {
            for position in 0..group.members().len() {
                validate_member(group, position).map_err(|invalid| invalid.within("steps", index))?;
                index += 1;
            }
        }
        Ok(())
    }

    /// Fails, naming the first wrong field, if the step is malformed.
    pub fn validate(&self) -> Result<(), InvalidStep> {
        require(self.ledger != 0, "ledger", "must not be zero")?;
        require(!self.transaction_id.is_empty(), "transaction_id", "must not be empty")?;
        require(self.attempt != 0, "attempt", "must be from 1 to 65,535")?;
        require(self.text.leg().is_none(), "text", "must not contain leg metadata")?;
        self.validate_effective_at()?;
        self.validate_conditions()?;
        if let Some(paid_by) = self.paid_by {
            require(self.kind() == StepKind::Refund, "paid_by", "is allowed only in a refund")?;
            validate_account(paid_by, "paid_by")?;
        }

        match &self.action {
            Action::Void | Action::Capture { items: Selection::All } => Ok(()),
            Action::Pay { .. } | Action::Hold { .. } | Action::Capture { .. } => self.validate_items(),
            Action::Refund { refund_id, items } => validate_refund(refund_id, items),
        }
    }

    fn validate_effective_at(&self) -> Result<(), InvalidStep> {
        let Some(effective_at) = self.effective_at else { return Ok(()) };
        let posts_money = !matches!(self.kind(), StepKind::Hold | StepKind::Void);
        require(posts_money, "effective_at", "is allowed only in a payment, a capture or a refund")?;
        let is_plausible = effective_at >= EFFECTIVE_TIME_MIN;
        require(
            is_plausible,
            "effective_at",
            "is before March 1973; specify the time in nanoseconds since the Unix epoch",
        )?;
        require(effective_at <= TIMESTAMP_MAX, "effective_at", "must be from 1 to 2^63 - 1")
    }

    fn validate_conditions(&self) -> Result<(), InvalidStep> {
        if self.conditions.is_empty() {
            return Ok(());
        }
        require(self.kind() != StepKind::Void, "conditions", "are not allowed in a void")?;
        require(self.conditions.len() <= CONDITIONS_MAX, "conditions", "must have at most 8 conditions")?;
        for (index, condition) in self.conditions.iter().enumerate() {
            validate_account(condition.account_id, "account_id")
                .map_err(|invalid| invalid.within("conditions", index))?;
        }
        Ok(())
    }

    fn validate_items(&self) -> Result<(), InvalidStep> {
        validate_names(self.items(), |item| &item.name)?;
        let fits = self.declared_legs_count() <= LEGS_MAX;
        require(fits, "items", "have too many legs: a step may have at most 64 sources and splits in total")?;
        for (index, item) in self.items().iter().enumerate() {
            validate_item(item, self.kind()).map_err(|invalid| invalid.within("items", index))?;
        }
        Ok(())
    }
}

/// Checks the member of a group at `position` against the members before it.
fn validate_member(group: StepGroup<'_>, position: usize) -> Result<(), InvalidStep> {
    let members = group.members();
    let step = &members[position];
    require(step.attempt == group.attempt(), "attempt", "must be the same in all linked steps")?;

    // A member never depends on another member's record, so the records can be stored when the whole group is booked.
    let is_same_transaction = |other: &Step| other.ledger == step.ledger && other.transaction_id == step.transaction_id;
    let is_new = !members[..position].iter().any(is_same_transaction);
    require(
        is_new,
        "transaction_id",
        "is already used by an earlier step; only steps of different transactions can be linked",
    )?;

    let is_followed = position + 1 < members.len();
    require(is_followed || !step.linked, "linked", "must not be set in the last step, as it links a step to the next")
}

/// Checks that there are 1 to [`LEGS_MAX`] items, and that their names differ.
fn validate_names<T>(items: &[T], name_of: impl Fn(&T) -> &Name) -> Result<(), InvalidStep> {
    require((1..=LEGS_MAX).contains(&items.len()), "items", "must have 1 to 64 items")?;
    for (index, item) in items.iter().enumerate() {
        let is_new = items[..index].iter().all(|earlier| name_of(earlier) != name_of(item));
        require(is_new, "name", "is already used by an earlier item; give each item a unique name")
            .map_err(|invalid| invalid.within("items", index))?;
    }
    Ok(())
}

/// Checks an item of a payment, a hold or a capture.
fn validate_item(item: &Item, step: StepKind) -> Result<(), InvalidStep> {
    // An item of a capture may be a held one, which has these three already. Only the books show whether it is.
    if step != StepKind::Capture {
        require(item.code.is_some(), "code", "is missing")?;
        require(item.to.is_some(), "to", "is missing")?;
        require(!item.sources.is_empty(), "sources", "must have at least one source")?;
    }
    if step == StepKind::Hold {
        require(item.splits.is_empty(), "splits", "are not allowed in a hold; specify them in the capture")?;
    }
    require(item.code != Some(0), "code", "must not be zero")?;
    if let Some(to) = item.to {
        validate_account(to, "to")?;
    }

    for (index, source) in item.sources.iter().enumerate() {
        validate_source(source, item).map_err(|invalid| invalid.within("sources", index))?;
    }
    for (index, split) in item.splits.iter().enumerate() {
        let is_last = index + 1 == item.splits.len();
        validate_split(split, item, is_last).map_err(|invalid| invalid.within("splits", index))?;
    }
    Ok(())
}

fn validate_source(source: &Source, item: &Item) -> Result<(), InvalidStep> {
    validate_account(source.account_id, "account_id")?;
    require(item.to != Some(source.account_id), "account_id", "must differ from the item's `to`")?;
    if item.amount == ItemAmount::All {
        let is_bounded = source.up_to_balance || source.max.is_some();
        require(is_bounded, "up_to_balance", "or `max` must be set if the item's amount is `all`")?;
    }
    Ok(())
}

fn validate_split(split: &Split, item: &Item, is_last: bool) -> Result<(), InvalidStep> {
    validate_account(split.account_id, "account_id")?;
    let is_another_account = item.to != Some(split.account_id);
    require(
        is_another_account,
        "account_id",
        "must differ from the item's `to`, which receives the remainder after the splits",
    )?;
    require(split.code != 0, "code", "must not be zero")?;
    match split.portion {
        Portion::Amount(_) => Ok(()),
        Portion::Share { numerator, denominator } => {
            require(denominator != 0 && numerator <= denominator, "share", "must be a fraction from 0 to 1")
        }
        Portion::Rest => require(is_last, "rest", "is allowed only in the last split"),
    }
}

fn validate_refund(refund_id: &Name, items: &Selection<RefundItem>) -> Result<(), InvalidStep> {
    require(!refund_id.is_empty(), "refund_id", "must not be empty")?;
    let Selection::Listed(items) = items else { return Ok(()) };
    validate_names(items, |item| &item.name)
}

fn validate_account(id: AccountId, field: &'static str) -> Result<(), InvalidStep> {
    require(id != AccountId::ZERO && id != AccountId::MAX, field, "must be neither 0 nor 2^128 - 1")
}

fn require(condition: bool, field: &'static str, reason: &'static str) -> Result<(), InvalidStep> {
    if condition { Ok(()) } else { Err(Invalid { field, reason }.into()) }
}
