//! Converts the steps of transactions to their messages and back.
//!
//! A message may have what a [`Step`] can't, such as both an amount and `all`. That is refused here. The path of an
//! error leaves the action out, as the paths of [`Step::validate`] do: `steps[0].items[1].amount`.
//!
//! Not here: unknown fields and the lengths of lists (`codec/steps.rs`), replies (`transaction.rs`).

use jangbu_ledger::{
    AccountId, Action, Amount, Item, ItemAmount, Name, Portion, RefundItem, Selection, Source, Split, Step, Text,
};

use super::{
    condition::{condition_to_wire, read_condition},
    number::{optional_u128, u16_from_wire, u128_to_wire, uint128},
    record::{name_from_wire, read_account_id},
    reply::read_list,
};
use crate::{
    Malformed,
    jangbu::v1::{self, step},
    names::Resolver,
};

/// Decodes a request without names, as [`named_steps`] does.
pub fn steps(request: &v1::CreateTransactionStepsRequest) -> Result<Vec<Step>, Malformed> {
    named_steps(request, &mut Resolver::default())
}

/// Decodes the steps of a request. [`PackedRequest::of_steps`](crate::request::PackedRequest::of_steps) validates them.
pub fn named_steps(
    request: &v1::CreateTransactionStepsRequest,
    names: &mut Resolver<'_>,
) -> Result<Vec<Step>, Malformed> {
    read_list("steps", &request.steps, |step| read_step(step, names))
}

/// Decodes the steps of a request on the `Submit` stream, which must not have names.
pub fn submitted_steps(request: v1::SubmitRequest) -> Result<Vec<Step>, Malformed> {
    steps(&unpack_submitted_steps(request)?)
}

/// Returns the steps of a request on the `Submit` stream. Fails if the request also has an operation, records or texts.
pub fn unpack_submitted_steps(request: v1::SubmitRequest) -> Result<v1::CreateTransactionStepsRequest, Malformed> {
    if request.operation != 0 || !request.records.is_empty() || !request.texts.is_empty() {
        return Err(Malformed::new("steps", "must not be set together with `operation`, `records` or `texts`"));
    }
    Ok(request.steps.unwrap_or_default())
}

pub fn steps_to_wire(steps: &[Step]) -> v1::CreateTransactionStepsRequest {
    v1::CreateTransactionStepsRequest { steps: steps.iter().map(v1::Step::from).collect() }
}

impl TryFrom<&v1::Step> for Step {
    type Error = Malformed;

    fn try_from(wire: &v1::Step) -> Result<Step, Malformed> {
        read_step(wire, &mut Resolver::default())
    }
}

fn read_step(wire: &v1::Step, names: &mut Resolver<'_>) -> Result<Step, Malformed> {
    let Some(action) = &wire.action else {
        return Err(Malformed::new("action", "is missing; set one of pay, hold, capture, void or refund"));
    };
    let ledger = names.select_ledger(wire.ledger, &wire.ledger_name);
    Ok(Step {
        ledger: ledger.map_err(|reason| Malformed::new("ledger_name", reason))?,
        transaction_id: name_from_wire("transaction_id", &wire.transaction_id)?,
        action: read_action(action, names)?,
        attempt: u16_from_wire("attempt", wire.attempt.unwrap_or(1))?,
        effective_at: wire.effective_at,
        paid_by: read_paid_by(action, names)?,
        text: Text::new(&wire.reference, &wire.memo)?,
        conditions: read_list("conditions", &wire.conditions, |condition| read_condition(condition, names))?,
        linked: wire.linked,
        include_legs: wire.include_legs,
    })
}

fn read_action(wire: &step::Action, names: &mut Resolver<'_>) -> Result<Action, Malformed> {
    let is_capture = matches!(wire, step::Action::Capture(_));
    let item = |item: &v1::Item| read_item(item, is_capture, names);
    Ok(match wire {
        step::Action::Pay(pay) => Action::Pay { items: read_list("items", &pay.items, item)? },
        step::Action::Hold(hold) => {
            Action::Hold { items: read_list("items", &hold.items, item)?, timeout: hold.timeout }
        }
        step::Action::Capture(capture) => {
            let items = read_list("items", &capture.items, item)?;
            Action::Capture { items: selection(items, capture.all)? }
        }
        step::Action::Void(_) => Action::Void,
        step::Action::Refund(refund) => {
            let refund_id = name_from_wire("refund_id", &refund.refund_id)?;
            let items = read_list("items", &refund.items, read_refund_item)?;
            Action::Refund { refund_id, items: selection(items, refund.all)? }
        }
    })
}

/// Returns what a capture or a refund applies to. It must have either items or `all`.
pub(crate) fn selection<T>(items: Vec<T>, all: bool) -> Result<Selection<T>, Malformed> {
    match (items.is_empty(), all) {
        (true, true) => Ok(Selection::All),
        (false, false) => Ok(Selection::Listed(items)),
        (true, false) => Err(Malformed::new("items", "must have at least one item, unless `all` is set")),
        (false, true) => Err(Malformed::new("all", "must not be set together with `items`")),
    }
}

fn read_item(wire: &v1::Item, is_capture: bool, names: &mut Resolver<'_>) -> Result<Item, Malformed> {
    let name = name_from_wire("name", &wire.name)?;
    let code = wire.code.map(|code| u16_from_wire("code", code)).transpose()?;
    let is_held = is_capture && wire.sources.is_empty();
    Ok(Item {
        amount: read_amount(wire.amount, wire.all)?,
        to: read_optional_account("to", wire.to, &wire.to_name, names)?,
        code: names.leg_code(code, unless_empty(&wire.kind), !wire.to_name.is_empty() && !is_held, &name)?,
        sources: read_list("sources", &wire.sources, |source| read_source(source, names))?,
        splits: read_list("splits", &wire.splits, |split| read_split(split, &name, names))?,
        name,
    })
}

fn read_paid_by(wire: &step::Action, names: &mut Resolver<'_>) -> Result<Option<AccountId>, Malformed> {
    let step::Action::Refund(refund) = wire else { return Ok(None) };
    read_optional_account("paid_by", refund.paid_by, &refund.paid_by_name, names)
}

/// Reads an account that may be given by its `id` in a field, or by its `name` in the field with the suffix `_name`.
fn read_optional_account(
    field: &str,
    id: Option<v1::Uint128>,
    name: &str,
    names: &mut Resolver<'_>,
) -> Result<Option<AccountId>, Malformed> {
    let account = match (optional_u128(id), unless_empty(name)) {
        (id, None) => return Ok(id.map(AccountId)),
        (None, Some(name)) => names.account(name),
        (Some(_), Some(_)) => Err(format!("must not be set together with `{field}`")),
    };
    account.map(Some).map_err(|reason| Malformed::new(format!("{field}_name"), reason))
}

fn unless_empty(text: &str) -> Option<&str> {
    if text.is_empty() { None } else { Some(text) }
}

fn read_refund_item(wire: &v1::RefundItem) -> Result<RefundItem, Malformed> {
    Ok(RefundItem { name: name_from_wire("name", &wire.name)?, amount: read_amount(wire.amount, wire.all)? })
}

fn read_amount(amount: Option<v1::Uint128>, all: bool) -> Result<ItemAmount, Malformed> {
    match (optional_u128(amount), all) {
        (Some(amount), false) => Ok(ItemAmount::Exactly(Amount(amount))),
        (None, true) => Ok(ItemAmount::All),
        (None, false) => Err(Malformed::new("amount", "is not set; set it even if it is 0, or set `all`")),
        (Some(_), true) => Err(Malformed::new("all", "must not be set together with `amount`")),
    }
}

fn read_source(wire: &v1::Source, names: &mut Resolver<'_>) -> Result<Source, Malformed> {
    Ok(Source {
        account_id: read_account_id(wire.account_id, &wire.account_name, names)?,
        max: optional_u128(wire.max).map(Amount),
        up_to_balance: wire.up_to_balance,
    })
}

fn read_split(wire: &v1::Split, item: &Name, names: &mut Resolver<'_>) -> Result<Split, Malformed> {
    let account_id = read_account_id(wire.account_id, &wire.account_name, names)?;
    let code = if wire.code == 0 { None } else { Some(u16_from_wire("code", wire.code)?) };
    let code = names.leg_code(code, unless_empty(&wire.kind), !wire.account_name.is_empty(), item)?;
    // The step's validation refuses the code 0.
    Ok(Split {
        account_id,
        code: code.unwrap_or(0),
        portion: portion(optional_u128(wire.amount), wire.share, wire.rest)?,
    })
}

/// Returns what a split gets. It must have exactly one of the three fields.
pub(crate) fn portion(amount: Option<u128>, share: Option<v1::Share>, rest: bool) -> Result<Portion, Malformed> {
    match (amount, share, rest) {
        (Some(amount), None, false) => Ok(Portion::Amount(Amount(amount))),
        (None, Some(v1::Share { numerator, denominator }), false) => Ok(Portion::Share { numerator, denominator }),
        (None, None, true) => Ok(Portion::Rest),
        (None, None, false) => Err(Malformed::new("amount", "is missing; a split needs `amount`, `share` or `rest`")),
        (Some(_), Some(_), false) => Err(Malformed::new("share", "must not be set together with `amount`")),
        (_, _, true) => Err(Malformed::new("rest", "must not be set together with `amount` or `share`")),
    }
}

impl From<&Step> for v1::Step {
    fn from(step: &Step) -> v1::Step {
        v1::Step {
            ledger: step.ledger,
            transaction_id: step.transaction_id.as_str().to_owned(),
            action: Some(action_to_wire(step)),
            attempt: Some(step.attempt.into()),
            effective_at: step.effective_at,
            reference: step.text.reference().to_owned(),
            memo: step.text.memo().to_owned(),
            conditions: step.conditions.iter().map(condition_to_wire).collect(),
            linked: step.linked,
            include_legs: step.include_legs,
            ledger_name: String::new(),
        }
    }
}

fn action_to_wire(step: &Step) -> step::Action {
    let items = step.items().iter().map(item_to_wire).collect();
    match &step.action {
        Action::Pay { .. } => step::Action::Pay(step::Pay { items }),
        Action::Hold { timeout, .. } => step::Action::Hold(step::Hold { items, timeout: *timeout }),
        Action::Capture { items: selection } => {
            step::Action::Capture(step::Capture { items, all: *selection == Selection::All })
        }
        Action::Void => step::Action::Void(step::Void {}),
        Action::Refund { refund_id, items: selection } => {
            let paid_by = step.paid_by.map(|id| uint128(id.0));
            let mut refund = step::Refund { refund_id: refund_id.as_str().to_owned(), paid_by, ..Default::default() };
            match selection {
                Selection::All => refund.all = true,
                Selection::Listed(items) => refund.items = items.iter().map(refund_item_to_wire).collect(),
            }
            step::Action::Refund(refund)
        }
    }
}

fn item_to_wire(item: &Item) -> v1::Item {
    v1::Item {
        name: item.name.as_str().to_owned(),
        amount: amount_to_wire(item.amount),
        all: item.amount == ItemAmount::All,
        code: item.code.map(u32::from),
        to: item.to.map(|to| uint128(to.0)),
        sources: item.sources.iter().map(source_to_wire).collect(),
        splits: item.splits.iter().map(split_to_wire).collect(),
        to_name: String::new(),
        kind: String::new(),
    }
}

fn refund_item_to_wire(item: &RefundItem) -> v1::RefundItem {
    v1::RefundItem {
        name: item.name.as_str().to_owned(),
        amount: amount_to_wire(item.amount),
        all: item.amount == ItemAmount::All,
    }
}

fn amount_to_wire(amount: ItemAmount) -> Option<v1::Uint128> {
    match amount {
        ItemAmount::Exactly(amount) => Some(uint128(amount.0)),
        ItemAmount::All => None,
    }
}

fn source_to_wire(source: &Source) -> v1::Source {
    v1::Source {
        account_id: u128_to_wire(source.account_id.0),
        max: source.max.map(|max| uint128(max.0)),
        up_to_balance: source.up_to_balance,
        account_name: String::new(),
    }
}

fn split_to_wire(split: &Split) -> v1::Split {
    let account_id = u128_to_wire(split.account_id.0);
    let mut wire = v1::Split { account_id, code: split.code.into(), ..Default::default() };
    match split.portion {
        Portion::Amount(amount) => wire.amount = Some(uint128(amount.0)),
        Portion::Share { numerator, denominator } => wire.share = Some(v1::Share { numerator, denominator }),
        Portion::Rest => wire.rest = true,
    }
    wire
}
