//! Writes the calls of a run as lines of JSON, for checkers outside the simulator.
//!
//! `docs/internals/double-spend.md` describes the format, and `simulation/checker` reads it.

use serde::Serialize;
use serde_json::{Value, json};

use super::{codes, records::*, status_name};

/// Returns the whole file. Its first line has the number of calls, so that a reader notices a truncated file.
pub fn json_lines(history: &[Call]) -> String {
    let mut text = format!("{}\n", json!({ "format": "jangbu-history-2", "calls": history.len() }));
    for (index, call) in history.iter().enumerate() {
        let line = Line {
            call: index,
            client: format!("c{}", call.client),
            invoked_ns: call.invoked_ns,
            returned_ns: call.answered_ns,
            operation: call.op.name(),
            consistency: consistency(call.level),
            may_retry: call.retried,
            request: request(&call.op),
            response: response(call),
        };
        text += &serde_json::to_string(&line).expect("a line has only strings as keys");
        text.push('\n');
    }
    text
}

#[derive(Serialize)]
struct Line {
    call: usize,
    client: String,
    invoked_ns: u64,
    returned_ns: u64,
    operation: &'static str,
    consistency: String,
    may_retry: bool,
    request: Value,
    response: Value,
}

/// A value as the history file spells it.
pub(crate) trait ToJson {
    fn to_json(&self) -> Value;
}

/// Makes an object of those fields that aren't zero, false or empty.
macro_rules! object {
    ($($name:ident: $value:expr),* $(,)?) => {{
        let mut fields = serde_json::Map::new();
        $(fields.insert(stringify!($name).to_owned(), $value.to_json());)*
        fields.retain(|_, value| !is_default(value));
        Value::Object(fields)
    }};
}

/// Returns whether a field is left out of its object. Large integers are strings, so `"0"` is a zero too.
fn is_default(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !*is_set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text == "0",
        Value::Array(elements) => elements.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

fn consistency(level: Level) -> String {
    match level {
        Level::Linearizable => "linearizable".into(),
        Level::Bounded { max_ms } => format!("bounded:{max_ms}ms"),
        Level::Local => "local".into(),
    }
}

fn request(op: &Op) -> Value {
    match op {
        Op::CreateAccounts(accounts) => accounts.to_json(),
        Op::CreateTransfers(transfers) => transfers.to_json(),
        Op::CreateSteps(steps) => steps.to_json(),
        Op::GetTransaction(id) => id.to_json(),
        Op::LookupAccounts(ids) | Op::LookupTransfers(ids) => ids.to_json(),
        Op::GetTransfer(id) => object! { id: id },
        Op::BalanceAt { account_id, at } => object! { account_id: account_id, at: at },
        Op::AccountTransfers(filter) | Op::AccountBalances(filter) => filter.to_json(),
        Op::QueryAccounts(filter) | Op::QueryTransfers(filter) => filter.to_json(),
        Op::ChangeEvents(filter) => filter.to_json(),
    }
}

fn response(call: &Call) -> Value {
    match &call.answer {
        Answer::Written { log_index, timestamp, results, steps, .. } => {
            let of_event = |result: &Outcome| {
                let status = status_name(&call.op, result.status).to_lowercase();
                object! { status: status, timestamp: result.timestamp }
            };
            // A response has the results of either events or steps.
            let mut results = Vec::from_iter(results.iter().map(of_event));
            results.extend(steps.iter().map(StepResult::to_json));
            let log = object! { index: log_index, time: timestamp };
            json!({ "outcome": "written", "results": results, "log": log })
        }
        Answer::Read { log_index, timestamp, staleness_ns, rows, scanned_to } => {
            let log = object! { index: log_index, time: timestamp, staleness_ns: staleness_ns, scanned_to: scanned_to };
            json!({ "outcome": "read", "rows": rows.to_json(), "log": log })
        }
        Answer::Malformed(error) => json!({ "outcome": "malformed", "error": error }),
        Answer::Unavailable(error) => json!({ "outcome": "unavailable", "error": error }),
        Answer::Unknown(error) => json!({ "outcome": "unknown", "error": error }),
    }
}

/// Implements `ToJson` for types that share one expression.
macro_rules! scalars {
    ($($scalar:ty),* => |$value:ident| $json:expr) => {
        $(impl ToJson for $scalar {
            fn to_json(&self) -> Value {
                let $value = self;
                $json
            }
        })*
    };
}

scalars!(bool, u8, u16, u32, str, Value => |value| json!(value));
// Many readers of JSON round large numbers.
scalars!(u64, u128, AccountId, Amount, Author, SignedAmount => |value| Value::String(value.to_string()));
scalars!(StepKind, LegRole, TransactionState => |value| Value::String(format!("{value:?}").to_lowercase()));

/// Implements `ToJson` for structs whose fields keep their names.
macro_rules! records {
    ($($record:ident: $($field:ident),*;)*) => {
        $(impl ToJson for $record {
            fn to_json(&self) -> Value {
                object! { $($field: self.$field),* }
            }
        })*
    };
}

records! {
    Text: reference, memo;
    Account: id, debits_pending, debits_posted, credits_pending, credits_posted, user_data_128, user_data_64,
        user_data_32, reserved, ledger, code, flags, timestamp, limit, text, author;
    Transfer: id, debit_account_id, credit_account_id, amount, pending_id, user_data_128, user_data_64, user_data_32,
        timeout, ledger, code, flags, timestamp, text, leg;
    Details: transfer, refunded, refunds;
    Balance: debits_pending, debits_posted, credits_pending, credits_posted, timestamp;
    ChangeEvent: number, timestamp, kind, continues, author, transfer, debit_account, credit_account;
    EventsPage: events, cursor, has_more;
    QueryFilter: reference, user_data_128, user_data_64, user_data_32, ledger, code, timestamp_min, timestamp_max,
        limit, reversed;
    EventsFilter: number_min, timestamp_min, timestamp_max, limit;
    Item: name, amount, code, to, sources, splits;
    Split: account_id, code, portion;
    Balances: debits_pending, debits_posted, credits_pending, credits_posted;
    Leg: transaction, step, item, role, index, count, effective_at;
    BookedAmount: name, amount;
    ItemTotal: name, amount, refunded;
    Breach: limit, before, after;
}

impl<T: ToJson> ToJson for Vec<T> {
    fn to_json(&self) -> Value {
        Value::Array(self.iter().map(T::to_json).collect())
    }
}

impl<T: ToJson> ToJson for Option<T> {
    fn to_json(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_json)
    }
}

impl<A: ToJson, B: ToJson> ToJson for (A, B) {
    fn to_json(&self) -> Value {
        Value::Array(vec![self.0.to_json(), self.1.to_json()])
    }
}

impl ToJson for Rows {
    fn to_json(&self) -> Value {
        match self {
            Rows::Accounts(rows) => rows.to_json(),
            Rows::Transfers(rows) => rows.to_json(),
            Rows::Details(rows) => rows.to_json(),
            Rows::Balances(rows) => rows.to_json(),
            Rows::Events(page) => page.to_json(),
            Rows::Transaction(TransactionLookup::Found { state, items, steps }) => {
                object! { state: state, items: items, steps: steps }
            }
            Rows::Transaction(TransactionLookup::Refused(refusal)) => object! { refusal: refusal },
            Rows::Transaction(TransactionLookup::Absent) => Value::Null,
        }
    }
}

impl ToJson for AccountFilter {
    fn to_json(&self) -> Value {
        let mut filter = object! {
            account_id: self.account_id,
            user_data_128: self.user_data_128,
            user_data_64: self.user_data_64,
            user_data_32: self.user_data_32,
            code: self.code,
            timestamp_min: self.timestamp_min,
            timestamp_max: self.timestamp_max,
            limit: self.limit,
        };
        for flag in self.flags.names() {
            filter[flag] = json!(true);
        }
        filter
    }
}

impl ToJson for TransactionId {
    fn to_json(&self) -> Value {
        object! { id: self.name.to_string(), ledger: self.ledger }
    }
}

impl ToJson for Step {
    fn to_json(&self) -> Value {
        let action = match &self.body.action {
            Action::Pay(items) => object! { kind: "pay", items: items },
            Action::Hold { items, timeout } => object! { kind: "hold", items: items, timeout: timeout },
            Action::Capture(items) => object! { kind: "capture", items: items },
            Action::CaptureAll => object! { kind: "capture_all" },
            Action::Void => object! { kind: "void" },
            Action::Refund { id, items } => object! { kind: "refund", refund_id: id, items: items },
            Action::RefundAll { id } => object! { kind: "refund_all", refund_id: id },
        };
        object! {
            id: self.transaction.name.to_string(),
            ledger: self.transaction.ledger,
            attempt: self.attempt,
            linked: self.linked,
            include_legs: self.include_legs,
            action: action,
            conditions: self.conditions,
            effective_at: self.body.effective_at,
            paid_by: self.body.paid_by,
            text: self.body.text,
        }
    }
}

impl ToJson for Condition {
    fn to_json(&self) -> Value {
        let (field, value) = match self.requirement {
            Requirement::MinBalance(min) => ("min_balance", min.to_json()),
            Requirement::MaxBalance(max) => ("max_balance", max.to_json()),
            Requirement::MaxDebits(max) => ("max_debits", max.to_json()),
            Requirement::MaxCredits(max) => ("max_credits", max.to_json()),
            Requirement::Unchanged(sums) => ("unchanged", sums.to_json()),
        };
        // The field's name tells the kind of the condition, so it is written even if its value is zero.
        let mut condition = object! { account_id: self.account_id };
        condition[field] = value;
        condition
    }
}

impl ToJson for Source {
    fn to_json(&self) -> Value {
        let mut source = object! { account_id: self.account_id, up_to_balance: self.up_to_balance };
        // A maximum of zero differs from no maximum.
        if let Some(max) = self.max {
            source["max"] = max.to_json();
        }
        source
    }
}

impl ToJson for ItemAmount {
    fn to_json(&self) -> Value {
        match self {
            ItemAmount::Exactly(amount) => amount.to_json(),
            ItemAmount::All => json!("all"),
        }
    }
}

impl ToJson for Portion {
    fn to_json(&self) -> Value {
        match self {
            Portion::Amount(amount) => amount.to_json(),
            Portion::Share { numerator, denominator } => Value::String(format!("{numerator}/{denominator}")),
            Portion::Rest => json!("rest"),
        }
    }
}

impl ToJson for StepResult {
    fn to_json(&self) -> Value {
        let status = codes::step_status_name(self.status).to_lowercase();
        object! {
            status: status,
            state: self.state,
            refusal: self.refusal,
            booked: self.booked,
            items: self.items,
            legs: self.legs,
        }
    }
}

impl ToJson for Refusal {
    fn to_json(&self) -> Value {
        match self {
            Refusal::Attempt { attempt, cause, timestamp, step_index, .. } => {
                object! { attempt: attempt, cause: cause, timestamp: timestamp, step_index: step_index }
            }
            Refusal::Final { cause, timestamp } => object! { is_final: true, cause: cause, timestamp: timestamp },
        }
    }
}

impl ToJson for Cause {
    fn to_json(&self) -> Value {
        let status = codes::step_status_name(self.status).to_lowercase();
        object! { status: status, item: self.item, account_id: self.account_id, breach: self.breach }
    }
}
