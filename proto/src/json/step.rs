//! Parses the JSON of the steps of transactions.
//!
//! A single step has its key in the URL. A step in a list has the key in fields of its own, beside the same body.
//!
//! Invariants
//! * Every step that is returned has passed [`Step::validate`].

#[cfg(test)]
mod tests;
mod tree;

use jangbu_ledger::{
    AccountId, Action, Amount, Balances, Condition, Item, ItemAmount, Name, RefundItem, STEPS_MAX, Selection,
    SignedAmount, Source, Split, Step, StepKind, Text,
};
use serde::Deserializer;

use self::tree::{Object, Tree};
use super::{
    read::{self, Refusal},
    value::{Value, parse_number, parse_signed_amount},
};
use crate::{Malformed, chart::is_account_name, convert, jangbu::v1, names::Resolver};

/// Which step of a transaction a URL names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepRoute {
    /// The step is a hold if its body has the field `hold`, and a payment otherwise.
    PayOrHold,
    Capture,
    Void,
    /// The step is the refund with this id.
    Refund(Name),
}

/// The fields that a step in a list can have.
const LISTED_STEP_FIELDS: &[&str] = &[
    "ledger",
    "transaction_id",
    "step",
    "refund_id",
    "items",
    "all",
    "hold",
    "conditions",
    "effective_at",
    "attempt",
    "reference",
    "memo",
    "linked",
    "include_legs",
    "ledger_name",
    "paid_by",
];

/// The fields that only some kinds of steps may have, each with those kinds.
const RESTRICTED_FIELDS: [(&str, &[StepKind]); 5] = [
    ("refund_id", &[StepKind::Refund]),
    ("items", &[StepKind::Pay, StepKind::Hold, StepKind::Capture, StepKind::Refund]),
    ("all", &[StepKind::Capture, StepKind::Refund]),
    ("hold", &[StepKind::Hold]),
    ("conditions", &[StepKind::Pay, StepKind::Hold, StepKind::Capture, StepKind::Refund]),
];

impl StepRoute {
    /// Returns the fields that the body of this route can have.
    fn fields(&self) -> &'static [&'static str] {
        match self {
            Self::PayOrHold => {
                &["items", "hold", "conditions", "effective_at", "attempt", "reference", "memo", "include_legs"]
            }
            Self::Capture => {
                &["items", "all", "conditions", "effective_at", "attempt", "reference", "memo", "include_legs"]
            }
            Self::Refund(_) => &[
                "items",
                "all",
                "paid_by",
                "conditions",
                "effective_at",
                "attempt",
                "reference",
                "memo",
                "include_legs",
            ],
            Self::Void => &["attempt", "reference", "memo", "include_legs"],
        }
    }
}

/// Reads one step without names, as [`read_named_step`] does.
pub fn read_step(ledger: u32, transaction_id: Name, route: StepRoute, body: &[u8]) -> Result<Step, Malformed> {
    read_named_step(ledger, transaction_id, route, body, &mut Resolver::default())
}

/// Reads one step, whose key is given beside the body. The body of a void may be empty.
pub fn read_named_step(
    ledger: u32,
    transaction_id: Name,
    route: StepRoute,
    body: &[u8],
    names: &mut Resolver<'_>,
) -> Result<Step, Malformed> {
    names.select_ledger(ledger, "").map_err(|reason| Malformed::new("ledger", reason))?;
    let body: &[u8] = if body.is_empty() && route == StepRoute::Void { b"{}" } else { body };
    let tree = read::read(body, |json, refusal| Tree::parse(json, refusal)).map_err(of_body)?;
    let fields = tree.object(route.fields()).map_err(of_body)?;
    let (kind, refund_id) = match route {
        StepRoute::PayOrHold if fields.has("hold") => (StepKind::Hold, Name::EMPTY),
        StepRoute::PayOrHold => (StepKind::Pay, Name::EMPTY),
        StepRoute::Capture => (StepKind::Capture, Name::EMPTY),
        StepRoute::Void => (StepKind::Void, Name::EMPTY),
        StepRoute::Refund(refund_id) => (StepKind::Refund, refund_id),
    };
    let action = read_action(&fields, kind, refund_id, names)?;
    complete(Step::new(ledger, transaction_id, action), &fields, names)
}

/// Gives the path `body` to an error that names no field.
fn of_body(malformed: Malformed) -> Malformed {
    if malformed.field.is_empty() { malformed.within("body") } else { malformed }
}

/// Reads steps without names, as [`read_named_steps`] does.
pub fn read_steps(body: &[u8]) -> Result<Vec<Step>, Malformed> {
    read_named_steps(body, &mut Resolver::default())
}

/// Reads `{"steps": […]}`, with 1 to [`STEPS_MAX`] steps.
pub fn read_named_steps(body: &[u8], names: &mut Resolver<'_>) -> Result<Vec<Step>, Malformed> {
    read::read_list_with(body, "steps", names)
}

impl<'a> read::Item<Resolver<'a>> for Step {
    const COUNT_MAX: usize = STEPS_MAX;

    fn read<'de, D: Deserializer<'de>>(json: D, refusal: &Refusal, names: &mut Resolver<'a>) -> Result<Step, D::Error> {
        let tree = Tree::parse(json, refusal)?;
        read_listed_step(&tree, names).map_err(|malformed| refusal.raise(malformed))
    }
}

fn read_listed_step(tree: &Tree<'_>, names: &mut Resolver<'_>) -> Result<Step, Malformed> {
    let fields = tree.object(LISTED_STEP_FIELDS)?;
    let ledger = read_ledger(&fields, names)?;
    let transaction_id = fields.required("transaction_id", name)?;
    let kind = fields.required("step", step_kind)?;
    for (field, kinds) in RESTRICTED_FIELDS {
        if !kinds.contains(&kind) && fields.has(field) {
            return Err(Malformed::new(field, format!("is not allowed in a `{}` step", kind.name())));
        }
    }

    let refund_id = fields.optional("refund_id", name)?.unwrap_or_default();
    let action = read_action(&fields, kind, refund_id, names)?;
    complete(Step::new(ledger, transaction_id, action), &fields, names)
}

/// Returns the ledger of a step in a list, and selects it for the step's names.
fn read_ledger(fields: &Object<'_>, names: &mut Resolver<'_>) -> Result<u32, Malformed> {
    if !fields.has("ledger_name") {
        return fields.required("ledger", |value| names.select_ledger(value.number()?, ""));
    }
    let number = fields.optional("ledger", |value| value.number())?.unwrap_or_default();
    fields.required("ledger_name", |value| names.select_ledger(number, value.text()?))
}

/// Adds the fields that don't depend on the step's action, and validates the step.
fn complete(mut step: Step, fields: &Object<'_>, names: &mut Resolver<'_>) -> Result<Step, Malformed> {
    if let Some(attempt) = fields.optional("attempt", |value| value.number())? {
        step.attempt = attempt;
    }
    step.effective_at = fields.optional("effective_at", |value| value.time())?;
    step.paid_by = fields.optional("paid_by", |value| account_id(value, names))?;
    step.conditions = fields.list("conditions", |tree| read_condition(tree, names))?;
    step.linked = fields.optional("linked", |value| value.boolean())?.unwrap_or(false);
    step.include_legs = fields.optional("include_legs", |value| value.boolean())?.unwrap_or(false);

    let reference = fields.optional("reference", |value| value.text().map(str::to_owned))?;
    let memo = fields.optional("memo", |value| value.text().map(str::to_owned))?;
    step.text = Text::new(&reference.unwrap_or_default(), &memo.unwrap_or_default())?;

    step.validate()?;
    Ok(step)
}

fn read_action(
    fields: &Object<'_>,
    kind: StepKind,
    refund_id: Name,
    names: &mut Resolver<'_>,
) -> Result<Action, Malformed> {
    let item = |tree: &Tree<'_>| read_item(tree, kind, names);
    Ok(match kind {
        StepKind::Pay => Action::Pay { items: fields.list("items", item)? },
        StepKind::Hold => {
            let timeout = fields.nested("hold", read_timeout)?.unwrap_or_default();
            Action::Hold { items: fields.list("items", item)?, timeout }
        }
        StepKind::Capture => Action::Capture { items: read_selection(fields, item)? },
        StepKind::Void => Action::Void,
        StepKind::Refund => Action::Refund { refund_id, items: read_selection(fields, read_refund_item)? },
    })
}

fn read_timeout(hold: &Tree<'_>) -> Result<u32, Malformed> {
    let timeout = hold.object(&["timeout"])?.optional("timeout", |value| value.number())?;
    Ok(timeout.unwrap_or_default())
}

fn read_selection<T>(
    fields: &Object<'_>,
    read: impl FnMut(&Tree<'_>) -> Result<T, Malformed>,
) -> Result<Selection<T>, Malformed> {
    let items = fields.list("items", read)?;
    // Unlike protobuf, JSON can have an empty list beside `all`.
    if fields.has("items") && items.is_empty() {
        return Err(Malformed::new("items", "must have 1 to 64 items"));
    }
    convert::selection(items, is_chosen(fields, "all")?)
}

fn read_item(tree: &Tree<'_>, step: StepKind, names: &mut Resolver<'_>) -> Result<Item, Malformed> {
    let fields = tree.object(&["name", "amount", "code", "to", "sources", "splits", "kind"])?;
    let name = fields.optional("name", name)?.unwrap_or_default();
    let amount = fields.required("amount", item_amount)?;
    let to = fields.optional("to", |value| account_id(value, names))?;
    let sources = fields.list("sources", |tree| read_source(tree, names))?;
    let is_held = step == StepKind::Capture && sources.is_empty();
    Ok(Item {
        amount,
        to,
        code: read_code(&fields, is_name(&fields, "to")? && !is_held, &name, names)?,
        sources,
        splits: fields.list("splits", |tree| read_split(tree, &name, names))?,
        name,
    })
}

/// Returns whether a field has an account's name.
fn is_name(fields: &Object<'_>, field: &str) -> Result<bool, Malformed> {
    Ok(fields.optional(field, |value| value.text().map(is_account_name))?.unwrap_or(false))
}

/// Returns the code of an item or of one of its splits.
fn read_code(
    fields: &Object<'_>,
    has_default: bool,
    item: &Name,
    names: &mut Resolver<'_>,
) -> Result<Option<u16>, Malformed> {
    let code = fields.optional("code", |value| value.number())?;
    let kind = fields.optional("kind", |value| value.text().map(str::to_owned))?;
    names.leg_code(code, kind.as_deref(), has_default, item)
}

fn read_refund_item(tree: &Tree<'_>) -> Result<RefundItem, Malformed> {
    let fields = tree.object(&["name", "amount"])?;
    let name = fields.optional("name", name)?.unwrap_or_default();
    Ok(RefundItem { name, amount: fields.required("amount", item_amount)? })
}

fn read_source(tree: &Tree<'_>, names: &mut Resolver<'_>) -> Result<Source, Malformed> {
    let fields = tree.object(&["account_id", "max", "up_to_balance"])?;
    Ok(Source {
        account_id: fields.required("account_id", |value| account_id(value, names))?,
        max: fields.optional("max", amount)?,
        up_to_balance: fields.optional("up_to_balance", |value| value.boolean())?.unwrap_or_default(),
    })
}

fn read_split(tree: &Tree<'_>, item: &Name, names: &mut Resolver<'_>) -> Result<Split, Malformed> {
    let fields = tree.object(&["account_id", "code", "amount", "share", "rest", "kind"])?;
    let amount = fields.optional("amount", |value| value.decimal_string())?;
    let share = fields.optional("share", share)?;
    let account_id = fields.required("account_id", |value| account_id(value, names))?;
    let code = read_code(&fields, is_name(&fields, "account_id")?, item, names)?;
    Ok(Split {
        account_id,
        code: code.ok_or_else(|| Malformed::new("code", "is missing"))?,
        portion: convert::portion(amount, share, is_chosen(&fields, "rest")?)?,
    })
}

fn read_condition(tree: &Tree<'_>, names: &mut Resolver<'_>) -> Result<Condition, Malformed> {
    let fields =
        tree.object(&["account_id", "min_balance", "max_balance", "max_debits", "max_credits", "unchanged"])?;
    let account_id = fields.required("account_id", |value| account_id(value, names))?;
    let alternatives = convert::RequirementFields {
        min_balance: fields.optional("min_balance", signed_amount)?,
        max_balance: fields.optional("max_balance", signed_amount)?,
        max_debits: fields.optional("max_debits", amount)?,
        max_credits: fields.optional("max_credits", amount)?,
        unchanged: fields.nested("unchanged", read_balances)?,
    };
    Ok(Condition::new(account_id, alternatives.into_requirement()?))
}

fn read_balances(tree: &Tree<'_>) -> Result<Balances, Malformed> {
    let fields = tree.object(&["debits_pending", "debits_posted", "credits_pending", "credits_posted"])?;
    Ok(Balances {
        debits_pending: fields.required("debits_pending", amount)?,
        debits_posted: fields.required("debits_posted", amount)?,
        credits_pending: fields.required("credits_pending", amount)?,
        credits_posted: fields.required("credits_posted", amount)?,
    })
}

/// Returns whether a field is present that chooses one of several alternatives. Its only value is `true`.
fn is_chosen(fields: &Object<'_>, field: &str) -> Result<bool, Malformed> {
    match fields.optional(field, |value| value.boolean())? {
        None => Ok(false),
        Some(true) => Ok(true),
        Some(false) => Err(Malformed::new(field, "must be true or omitted")),
    }
}

fn name(value: &Value<'_>) -> Result<Name, String> {
    Ok(Name::new(value.text()?)?)
}

/// Parses an account's id, or resolves its name.
fn account_id(value: &Value<'_>, names: &mut Resolver<'_>) -> Result<AccountId, String> {
    let text = value.text()?;
    if is_account_name(text) { names.account(text) } else { value.id().map(AccountId) }
}

fn step_kind(value: &Value<'_>) -> Result<StepKind, String> {
    StepKind::named(value.text()?).ok_or_else(|| "must be pay, hold, capture, void or refund".to_owned())
}

fn amount(value: &Value<'_>) -> Result<Amount, String> {
    value.decimal_string().map(Amount)
}

/// Parses a string of decimal digits, which may follow a minus sign.
fn signed_amount(value: &Value<'_>) -> Result<SignedAmount, String> {
    match value {
        Value::Text(text) if text.starts_with('-') => parse_signed_amount(text),
        _ => amount(value).map(SignedAmount::from),
    }
}

fn item_amount(value: &Value<'_>) -> Result<ItemAmount, String> {
    match value {
        Value::Text(text) if text == "all" => Ok(ItemAmount::All),
        _ => amount(value).map(ItemAmount::Exactly),
    }
}

fn share(value: &Value<'_>) -> Result<v1::Share, String> {
    let (numerator, denominator) = value.text()?.split_once('/').ok_or("must be a fraction, such as \"19/119\"")?;
    Ok(v1::Share { numerator: parse_number(numerator)?, denominator: parse_number(denominator)? })
}
