//! Turns the JSON body of a step, which can have names and decimals, into the request for a node.
//!
//! The node's own parser and resolver check the body here first. The request still has the accounts' names, so that the
//! node opens the accounts.
//!
//! Invariants
//! * Every amount in a body follows the same rule as `--amount`.

use std::collections::BTreeMap;

use jangbu_client::{Client, ClientError, named};
use jangbu_ledger::{AccountId, Action, Item, ItemAmount, Name, Selection, Step};
use jangbu_program::{charts, failure::Failure};
use jangbu_proto::{
    Malformed,
    chart::Charts,
    json::{StepRoute, read_named_step},
    names::Resolver,
};
use regex::Regex;

use crate::common::named_options::ChosenLedger;

/// The fields of a body that have an amount: those of items, splits, sources and conditions.
const AMOUNT_FIELDS: [&str; 10] = [
    "amount",
    "max",
    "min_balance",
    "max_balance",
    "max_debits",
    "max_credits",
    "debits_pending",
    "debits_posted",
    "credits_pending",
    "credits_posted",
];

/// The body of a step, before it is checked.
pub(super) struct Body {
    pub(super) route: StepRoute,
    pub(super) json: String,
    /// The name of the body's file, or `None` if the body was made from options.
    pub(super) file: Option<String>,
}

/// A valid step, and the names by which its accounts were given.
pub(super) struct Request {
    pub(super) step: Step,
    account_names: BTreeMap<AccountId, String>,
}

impl Body {
    /// Checks the body. It reads the declarations only if the body has a name that `ledger` can't resolve.
    pub(super) async fn parse(&self, ledger: &ChosenLedger, id: &Name, client: &Client) -> Result<Request, Failure> {
        let json = self.in_minor_units(ledger)?;
        let read = |names: &mut Resolver<'_>| {
            read_named_step(ledger.number, id.clone(), self.route.clone(), json.as_bytes(), names)
        };

        let mut charts: Charts = ledger.declaration.iter().cloned().collect();
        let mut names = Resolver::new(&charts, None);
        let mut step = read(&mut names);
        if names.has_unknown_name() && ledger.declaration.is_none() {
            charts = charts::read(client).await?;
            names = Resolver::new(&charts, None);
            step = read(&mut names);
        }

        let explain =
            |Malformed { field, reason }: Malformed| Failure::usage(format!("{}: {reason}", self.place(&field)));
        let account_names = names.into_accounts().into_iter().map(|account| (account.id, account.name)).collect();
        Ok(Request { step: step.map_err(explain)?, account_names })
    }

    /// Returns the JSON with each amount in minor units. It replaces the amounts in the text, because parsing and
    /// printing the JSON would hide a repeated field from the parser, which refuses it.
    fn in_minor_units(&self, ledger: &ChosenLedger) -> Result<String, Failure> {
        // The pattern matches every string, together with its value if it is a key whose value is a string.
        let string = r#"("(?:[^"\\]|\\.)*")"#;
        let pattern = Regex::new(&format!(r"{string}(?:\s*:\s*{string})?")).expect("the pattern is valid");
        let unquoted = |quoted: &str| serde_json::from_str::<String>(quoted).unwrap_or_default();

        let mut json = String::new();
        let mut copied_bytes = 0;
        for captures in pattern.captures_iter(&self.json) {
            let Some(value) = captures.get(2) else { continue };
            let field = unquoted(&captures[1]);
            let written = unquoted(value.as_str());
            if !AMOUNT_FIELDS.contains(&field.as_str()) || written == "all" {
                continue;
            }
            let (sign, magnitude) = written.split_at(usize::from(written.starts_with('-')));
            let amount = ledger.amount(&self.place(&field), magnitude)?;
            json += &format!("{}\"{sign}{amount}\"", &self.json[copied_bytes..value.start()]);
            copied_bytes = value.end();
        }
        json += &self.json[copied_bytes..];
        Ok(json)
    }

    /// Returns where the user has written a field: in the file, or in an option.
    fn place(&self, path: &str) -> String {
        if let Some(file) = &self.file {
            return format!("{file}: {path}");
        }
        match path.rsplit('.').next() {
            Some("account_id") => "--from or --from-balance".to_owned(),
            Some("paid_by") => "--paid-by".to_owned(),
            Some(option @ ("amount" | "to" | "kind" | "code")) => format!("--{option}"),
            _ => path.to_owned(),
        }
    }
}

impl Request {
    /// Returns the step as the client sends it.
    pub(super) fn named_step(&self, client: &Client) -> Result<named::Step, ClientError> {
        let step = &self.step;
        let items = step.items().iter().map(|item| self.named_item(item)).collect();
        let action = match &step.action {
            Action::Pay { .. } => named::Action::Pay { items },
            Action::Hold { timeout, .. } => named::Action::Hold { items, timeout: *timeout },
            Action::Capture { items: Selection::All } => named::Action::Capture { items: Selection::All },
            Action::Capture { .. } => named::Action::Capture { items: Selection::Listed(items) },
            Action::Void => named::Action::Void,
            Action::Refund { refund_id, items } => {
                named::Action::Refund { refund_id: refund_id.to_string(), items: items.clone() }
            }
        };
        let conditions = step
            .conditions
            .iter()
            .map(|condition| named::Condition::new(self.account(condition.account_id), condition.requirement));

        let mut ledger = client.ledger(step.ledger).with_attempt(step.attempt).with_text(step.text.clone());
        if let Some(effective_at) = step.effective_at {
            ledger = ledger.with_effective_at(effective_at);
        }
        if let Some(paid_by) = step.paid_by {
            ledger = ledger.with_paid_by(self.account(paid_by));
        }
        if step.include_legs {
            ledger = ledger.with_legs();
        }
        ledger.with_conditions(conditions).step(step.transaction_id.as_str(), action)
    }

    fn named_item(&self, item: &Item) -> named::Item {
        let mut built = match item.amount {
            ItemAmount::All => named::Item::all(item.name.as_str()),
            ItemAmount::Exactly(amount) => named::Item::new(item.name.as_str(), amount.0),
        };
        if let Some(code) = item.code {
            built = built.code(code);
        }
        if let Some(payee) = item.to {
            built = built.to(self.account(payee));
        }
        for source in &item.sources {
            let payer = self.account(source.account_id);
            let unlimited = if source.up_to_balance { named::Source::up_to_balance(payer) } else { payer.into() };
            built = match source.max {
                Some(max) => built.from(unlimited.max(max.0)),
                None => built.from(unlimited),
            };
        }
        for split in &item.splits {
            built = built.split(named::Split::new(self.account(split.account_id), split.portion).code(split.code));
        }
        built
    }

    fn account(&self, id: AccountId) -> named::AccountRef {
        self.account_names.get(&id).map_or(named::AccountRef::Id(id), named::AccountRef::from)
    }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::jangbu::v1::Declaration;

    use super::*;

    #[test]
    fn every_amount_in_a_file_needs_the_declared_decimals_and_no_other_text_is_changed() {
        let euro = ChosenLedger { number: 978, declaration: Some(Declaration { decimals: 2, ..Default::default() }) };
        let convert =
            |json: &str| Body { route: StepRoute::Capture, json: json.into(), file: None }.in_minor_units(&euro);
        let body = r#"{"memo": "\"amount\": \"1.00\"", "name": "amount", "amount": "all", "min_balance" : "-0.50"}"#;
        assert_eq!(convert(body).unwrap(), body.replace("-0.50", "-50"));
        for field in AMOUNT_FIELDS.into_iter().chain([r"\u0061mount"]) {
            let body = |amount: &str| format!(r#"{{"items": [{{"{field}": "{amount}"}}]}}"#);
            assert_eq!(convert(&body("12.00")).unwrap(), body("1200"));
            assert!(convert(&body("12")).is_err(), "{field}");
        }
    }
}
