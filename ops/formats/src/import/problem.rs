//! What is wrong with a row of a source, and how the row is named.

use std::fmt;

use serde::Serialize;

/// The line number of a query's row, which has none. The lines of a file are counted from 1.
pub(super) const NO_LINE: u64 = 0;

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
    /// The ledger's rules refuse the row.
    Refused,
    /// A record with the row's id exists, and has other fields.
    Different,
    /// A record of another ledger has the row's id. So the row can't be one that was updated after it was copied.
    #[serde(rename = "different")]
    Taken,
    /// The row's derived id is new, but the ledger has the same payment under another id.
    Repeated,
    /// The balance that the row records isn't the previous balance plus the row's amount, or no balance covers the row.
    BalanceAfter,
    /// The row is the last line of a journal entry whose lines don't add up to zero.
    Journal,
    /// The row's position is in the future.
    Position,
}

/// What is wrong with one row, and where the row is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub kind: ProblemKind,
    pub record: Record,
    /// The row's first line in its file, or 0 if the source is a query.
    pub line: u64,
    /// The row's id as the source writes it. It is empty if the row has none.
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
        let name = record.name();
        if *line == NO_LINE {
            return if key.is_empty() { write!(f, "{name}s: {reason}") } else { write!(f, "{name} {key}: {reason}") };
        }

        let file = match record {
            Record::Account => "accounts, ",
            Record::Transfer => "",
        };
        if *kind == ProblemKind::Invalid || key.is_empty() {
            write!(f, "{file}line {line}: {reason}")
        } else {
            write!(f, "{file}line {line}, {name} {key}: {reason}")
        }
    }
}
