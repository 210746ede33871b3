//! What is wrong with a row of a source, and how the row is named.

use std::fmt;

use serde::Serialize;

/// What a row holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Record {
    Account,
    Transfer,
}

impl Record {
    pub fn name(self) -> &'static str {
        match self {
            Record::Account => "account",
            Record::Transfer => "transfer",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// The row can't be read, or has the id of an earlier one.
    Invalid,
    /// The ledger's rules refuse it.
    Refused,
    /// Its id exists with other fields.
    Different,
    /// A record of another ledger has its id, so it can't be a row that was updated after its copy.
    #[serde(rename = "different")]
    Taken,
    /// The balance that it records isn't the previous one plus its amount.
    BalanceAfter,
    /// The row is the last line of a journal entry whose lines don't add up to zero.
    Journal,
    /// The row's position is in the future.
    Position,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub kind: ProblemKind,
    pub record: Record,
    /// 0 if the source is a query.
    pub line: u64,
    /// The id as the source writes it; empty if it has none.
    pub key: String,
    pub reason: String,
}

impl Problem {
    pub(super) fn invalid(record: Record, line: u64, key: &str, reason: impl Into<String>) -> Problem {
        Problem { kind: ProblemKind::Invalid, record, line, key: key.into(), reason: reason.into() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Problem { kind, record, line, key, reason } = self;
        let (file, name) = (if *record == Record::Account { "accounts, " } else { "" }, record.name());
        match *line {
            0 if key.is_empty() => write!(f, "{name}s: {reason}"),
            0 => write!(f, "{name} {key}: {reason}"),
            _ if *kind == ProblemKind::Invalid || key.is_empty() => write!(f, "{file}line {line}: {reason}"),
            _ => write!(f, "{file}line {line}, {name} {key}: {reason}"),
        }
    }
}
