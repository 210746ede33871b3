//! Streams the rows of a CSV table of transfers or of accounts.
//!
//! | table | required columns | optional columns |
//! |---|---|---|
//! | transfers | `id` `debit_account_id` `credit_account_id` `amount` `ledger` `code` | `pending_id` `original_id` `limit` `closed_until` `effective_at` `user_data_128` `user_data_64` `user_data_32` `timeout` `flags` `reference` `memo` `timestamp` `position` `journal` `debit_balance_after` `credit_balance_after` |
//! | accounts | `id` `ledger` `code` | `user_data_128` `user_data_64` `user_data_32` `flags` `balance` `reference` `memo` |
//!
//! Ids are numbers from 1 to 2^128 - 2, in decimal, or UUIDs. Amounts are described in `amount.rs`, and timestamps in
//! `date.rs`. Flags are names joined by `|`, or a number. A balance is credits less debits.
//!
//! [`CsvOptions`] also finds transfers in other columns. A bank's statement of one account has amounts in both
//! directions. A *reverse* row moves money from its credit account to its debit account, and is marked in one of these
//! ways:
//! * Its amount is in a second column, `reverse_amount`.
//! * Its amount is negative, in the column `signed_amount`.
//! * A direction column says so.
//!
//! Invariants
//! * What can be read in two ways is refused: an amount, a date, a direction, two columns of one name.
//!
//! Not here: separators, quotes and encodings (`lib/program/src/table.rs`).

mod columns;
pub(super) mod ids;
pub(super) mod row;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
};

use jangbu_program::{
    table::{self, Defect, Layout, OpenError},
    time_zone::TimeZone,
};

use self::{columns::Columns, row::Row};
pub use super::origin::Origin;
use super::{
    amount::{Notation, Scale},
    date,
    problem::{NO_LINE, Problem, Record},
};
use crate::failure::Failure;

/// The options that say how to read the tables.
///
/// A table of accounts has a header with its fields' names, so only `notation`, `scale`, `multiline`, `text_ids`,
/// `currency` and `declared_decimals` apply to it.
#[derive(Clone, Debug, Default)]
pub struct CsvOptions {
    /// The name of the column that holds a field, by the field's name.
    pub map: BTreeMap<String, String>,
    /// The value that a field has in every row, by the field's name.
    pub set: BTreeMap<String, String>,
    /// The columns, or fields of `set`, that ids are derived from. The list is empty if the file has ids.
    pub id_from: Vec<String>,
    pub notation: Option<Notation>,
    pub scale: Scale,
    /// Whether a quoted cell may span lines.
    pub multiline: bool,
    /// Whether an id is hashed unless it is a decimal number without zeros in front, or a UUID.
    pub text_ids: bool,
    pub date_order: date::Order,
    /// The time zone of the timestamps that have no offset from UTC.
    pub time_zone: Option<TimeZone>,
    /// The time zones of the declared ledgers, by number. They apply to a file if `time_zone` is `None`.
    pub declared_time_zones: BTreeMap<u32, TimeZone>,
    /// The decimals of the declared ledgers, by number, with which a nonzero scale must agree.
    pub declared_decimals: BTreeMap<u32, u32>,
    /// The currencies of the declared ledgers, by number, with which a code in `currency` must agree.
    pub declared_currencies: BTreeMap<u32, String>,
    /// Pairs of the direction column's name and a value that marks a row as moving from the credit to the debit
    /// account.
    pub reverse_if: Vec<(String, String)>,
    /// Pairs of the direction column's name and a value that marks a row as moving from the debit to the credit
    /// account.
    pub forward_if: Vec<(String, String)>,
    /// A sign or code that amounts may have before or after them.
    pub currency: Option<String>,
    /// Whether the first line is a row. The columns are then called 1, 2, 3 and so on.
    pub no_header: bool,
    /// The byte between two cells. A file without a header requires it.
    pub separator: Option<u8>,
    /// The number of lines above the header, which are ignored.
    pub skip_lines: u64,
    /// Whether the rows are in reverse order.
    pub newest_first: bool,
}

impl CsvOptions {
    /// Fails if options contradict each other, or if an option lacks another that it needs.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let directions = self.reverse_if.iter().chain(&self.forward_if);
        let columns: BTreeSet<String> = directions.map(|(column, _)| column.trim().to_lowercase()).collect();
        if columns.len() > 1 || self.reverse_if.is_empty() != self.forward_if.is_empty() {
            return Err(Failure::usage(
                "--reverse-if and --forward-if must be used together and refer to the same column",
            )
            .advise("list each value of the direction column in one of the two options"));
        }
        if self.no_header && self.separator.is_none() {
            return Err(Failure::usage("--no-header requires --separator")
                .advise("specify the separator, such as --separator ','"));
        }
        if self.map.contains_key("id") && !self.id_from.is_empty() {
            return Err(Failure::usage("--map id and --id-from are mutually exclusive").advise(
                "keep the option that earlier imports from this source used; otherwise their rows would be booked \
                 again",
            ));
        }
        Ok(())
    }

    /// Returns only the options that apply to the table of accounts.
    pub(super) fn for_accounts(&self) -> CsvOptions {
        let CsvOptions { notation, scale, multiline, text_ids, currency, declared_decimals, .. } = self.clone();
        CsvOptions { notation, scale, multiline, text_ids, currency, declared_decimals, ..CsvOptions::default() }
    }

    /// Returns the options for the table of transfers, with `id_from` in a canonical order.
    pub(super) fn for_transfers(&self) -> CsvOptions {
        // Spelling ids must not depend on the order or the case in which columns are named, nor on how often.
        let mut transfers = self.clone();
        transfers.id_from.sort_by_key(|name| name.trim().to_lowercase());
        transfers.id_from.dedup_by_key(|name| name.trim().to_lowercase());
        transfers
    }
}

/// The names of all fields, in the order of `Field`. The fields that only accounts have come last.
const FIELDS: &[&str] = &[
    "id",
    "debit_account_id",
    "credit_account_id",
    "ledger",
    "code",
    "amount",
    "reverse_amount",
    "signed_amount",
    "pending_id",
    "original_id",
    "limit",
    "closed_until",
    "effective_at",
    "user_data_128",
    "user_data_64",
    "user_data_32",
    "timeout",
    "flags",
    "reference",
    "memo",
    "timestamp",
    "position",
    "journal",
    "debit_balance_after",
    "credit_balance_after",
    "balance",
    "debits_pending",
];
pub const TRANSFER_FIELDS: &[&str] = FIELDS.split_at(Field::Balance as usize).0;
const ACCOUNT_FIELDS: &[&str] = &[
    "id",
    "ledger",
    "code",
    "user_data_128",
    "user_data_64",
    "user_data_32",
    "flags",
    "balance",
    "debits_pending",
    "reference",
    "memo",
];
/// The fields that can hold a transfer's amount. A table of transfers needs at least one of them.
const AMOUNTS: [Field; 3] = [Field::Amount, Field::ReverseAmount, Field::SignedAmount];

/// A field of a row. Its discriminant is the index of its name in `FIELDS`.
#[derive(Clone, Copy, PartialEq)]
enum Field {
    Id,
    DebitAccountId,
    CreditAccountId,
    Ledger,
    Code,
    Amount,
    ReverseAmount,
    SignedAmount,
    PendingId,
    OriginalId,
    Limit,
    ClosedUntil,
    EffectiveAt,
    UserData128,
    UserData64,
    UserData32,
    Timeout,
    Flags,
    Reference,
    Memo,
    Timestamp,
    Position,
    Journal,
    DebitBalanceAfter,
    CreditBalanceAfter,
    Balance,
    DebitsPending,
}

impl Field {
    fn name(self) -> &'static str {
        FIELDS[self as usize]
    }
}

/// The accounts or the transfers of a source.
#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    pub(super) record: Record,
    pub(super) origin: Origin,
    pub(super) reading: &'a CsvOptions,
}

/// What a table has besides its valid rows.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) problems: Vec<Problem>,
    /// The problem of a header that was refused, which is also in `problems`.
    pub(super) header_problem: Option<Problem>,
    /// The fields that the table's rows have.
    pub(super) fields: BTreeSet<&'static str>,
    pub(super) unused_columns: Vec<String>,
}

impl Table<'_> {
    /// Reads `source` once, and calls `visit` with each row. An error of `visit` becomes that row's problem in the
    /// summary, and reading continues. If the header is refused, that is the only problem, and no row is read.
    pub(super) fn each_row(
        self,
        source: impl Read,
        mut visit: impl FnMut(&Row) -> Result<(), String>,
    ) -> Result<Summary, Failure> {
        let name = format!("the {}s", self.record.name());
        let (mut rows, columns) = match table::Table::open(source, self.layout(), |cells| self.columns(cells)) {
            Ok(opened) => opened,
            Err(OpenError::Header { line, reason }) => return Ok(self.refused_header(line, reason)),
            Err(error @ OpenError::Empty) => return Ok(self.refused_header(1, error.to_string())),
            Err(error) => return Err(error.into_failure(&name)),
        };

        let mut problems = Vec::new();
        while let Some(cells) = rows.next_row().map_err(|error| OpenError::from(error).into_failure(&name))? {
            if self.origin == Origin::File && matches!(cells.defect(), Some(Defect::NotUtf8 { .. })) {
                return Err(table::encoding_failure(&name, cells.line(), false));
            }
            let row = Row { cells, columns: &columns, table: self };
            if let Err(reason) = row.check_cells().and_then(|()| visit(&row)) {
                problems.push(Problem::invalid(self.record, row.line(), row.key(), reason));
            }
        }
        Ok(Summary { problems, header_problem: None, fields: columns.present, unused_columns: columns.unused })
    }

    fn layout(self) -> Layout {
        let CsvOptions { separator, no_header, multiline, skip_lines, .. } = *self.reading;
        match self.origin {
            Origin::File => Layout { separator, no_header, multiline, skip_lines, keep_blank_rows: false },
            Origin::Query => {
                Layout { separator: Some(b','), multiline: true, keep_blank_rows: true, ..Layout::default() }
            }
        }
    }

    /// Finds the fields among the cells of the first record. Without a header, columns are named by their numbers.
    fn columns(self, first_record: &[String]) -> Result<Columns, String> {
        if !self.reading.no_header {
            return Columns::find(self, first_record);
        }
        let numbers: Vec<String> = (1..=first_record.len()).map(|number| number.to_string()).collect();
        Columns::find(self, &numbers)
    }

    fn refused_header(self, line: u64, reason: String) -> Summary {
        let problem = Problem::invalid(self.record, self.reported_line(line), "", reason);
        Summary { problems: vec![problem.clone()], header_problem: Some(problem), ..Summary::default() }
    }

    /// Returns the line number that a problem reports. The lines of a query's output mean nothing to the user.
    fn reported_line(self, line: u64) -> u64 {
        match self.origin {
            Origin::File => line,
            Origin::Query => NO_LINE,
        }
    }
}
