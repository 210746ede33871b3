//! The part of the history's format that the model covers. Any other field is an error.

#![expect(dead_code, reason = "the fields that the model doesn't use are listed, so that all others can be refused")]

use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

/// A field that may be there, and whose value is never read.
type Unused = Option<IgnoredAny>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    pub format: String,
    pub calls: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    pub call: usize,
    pub client: String,
    pub invoked_ns: i64,
    pub returned_ns: i64,
    pub operation: String,
    pub consistency: String,
    pub may_retry: bool,
    pub request: Value,
    pub response: Reply,
}

#[derive(Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case", deny_unknown_fields)]
pub enum Reply {
    Written { results: Vec<WriteResult>, log: Unused },
    Read { rows: Vec<Account>, log: Unused },
    Unavailable { error: Unused },
    Unknown { error: Unused },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WriteResult {
    pub status: String,
    timestamp: Unused,
    state: Unused,
    refusal: Unused,
    booked: Unused,
    items: Unused,
    legs: Unused,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Account {
    pub id: String,
    #[serde(default)]
    pub flags: u16,
    #[serde(default)]
    pub debits_posted: Amount,
    #[serde(default)]
    pub credits_posted: Amount,
    ledger: Unused,
    code: Unused,
    timestamp: Unused,
    author: Unused,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transfer {
    pub id: String,
    pub debit_account_id: String,
    pub credit_account_id: String,
    pub amount: Amount,
    ledger: Unused,
    code: Unused,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    pub id: String,
    pub attempt: u32,
    pub action: Action,
    include_legs: Unused,
    ledger: Unused,
}

#[derive(Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    Pay { items: [Item; 1] },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Item {
    pub amount: Amount,
    pub sources: [Source; 1],
    pub to: String,
    code: Unused,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Source {
    pub account_id: String,
}

/// An amount has at most 64 bits here, so that the model's sums can't overflow.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
pub struct Amount(pub u128);

impl TryFrom<String> for Amount {
    type Error = String;

    fn try_from(text: String) -> Result<Amount, String> {
        let amount: u64 = text.parse().map_err(|_| format!("the amount {text} is not a number of 64 bits"))?;
        Ok(Amount(amount.into()))
    }
}
