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
//! The separator is a comma, a semicolon, a tab or `|`: whichever splits the header into the required columns. It is
//! never guessed from a row, whose text a payer may have chosen.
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
//! * No row is lost in a quoted cell: see `csv/records.rs`.

mod columns;
mod records;
pub(super) mod row;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
};

use jangbu_program::time_zone::TimeZone;

use self::{
    columns::Columns,
    records::{Cells, RECORD_BYTES_MAX, Records},
    row::Row,
};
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
    /// Whether an id is hashed unless it is a decimal number without zeros in front, or a UUID in lower case.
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
        // Ids must not depend on the order or the case in which columns are named, nor on how often.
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

/// What the first record of a table says about its rows.
struct Header {
    separator: u8,
    columns: Columns,
}

impl Table<'_> {
    /// Reads `source` once, and calls `visit` with each row. An error of `visit` becomes that row's problem in the
    /// summary, and reading continues.
    pub(super) fn each_row(
        self,
        mut source: impl Read,
        visit: impl FnMut(&Row) -> Result<(), String>,
    ) -> Result<Summary, Failure> {
        // The beginning is kept in memory, because the header is tried with each separator, and a pipe can't be reread.
        let mut head = Vec::new();
        let read = source.by_ref().take(RECORD_BYTES_MAX as u64).read_to_end(&mut head);
        let byte_order_mark = "\u{feff}".as_bytes();
        let head = head.strip_prefix(byte_order_mark).unwrap_or(&head);
        read.map_err(|error| self.unreadable(&error, head))?;

        self.read_rows(head, source, visit).map_err(|error| self.unreadable(&error, head))
    }

    /// Returns the failure for a read error. If the table isn't UTF-8, the advice guesses its encoding from `head`, the
    /// table's first bytes.
    fn unreadable(self, error: &io::Error, head: &[u8]) -> Failure {
        let failure = Failure::usage(format!("failed to read the {}s: {error}", self.record.name()));
        if error.kind() != io::ErrorKind::InvalidData {
            return failure;
        }
        // CSV doesn't name its encoding, so only UTF-8 is read, which no other encoding is mistaken for.
        let is_utf16 = head.starts_with(b"\xff\xfe") || head.starts_with(b"\xfe\xff");
        let advice = if is_utf16 {
            "convert the file first: iconv -f utf-16 -t utf-8 OLD.csv > NEW.csv"
        } else {
            "convert the file first: iconv -f cp949 -t utf-8 OLD.csv > NEW.csv (cp949 is for Korean; use windows-1252 \
             for Western European languages)"
        };
        failure.advise(advice)
    }

    /// Reads the table whose bytes are `head` followed by `rest`, and collects the problems of its rows. If the header
    /// is refused, that is the only problem, and no row is read.
    fn read_rows(
        self,
        head: &[u8],
        rest: impl Read,
        mut visit: impl FnMut(&Row) -> Result<(), String>,
    ) -> io::Result<Summary> {
        let Header { separator, columns } = match self.header(head)? {
            Ok(header) => header,
            Err(problem) => {
                let header_problem = Some(problem.clone());
                return Ok(Summary { problems: vec![problem], header_problem, ..Summary::default() });
            }
        };
        let mut records = self.records(head.chain(rest), separator);
        let mut cells = Cells::default();
        if !self.reading.no_header {
            // Skip the header.
            records.read(&mut cells)?;
        }

        let mut problems = Vec::new();
        while records.read(&mut cells)? {
            let row = Row { cells: &cells, columns: &columns, table: self };
            if let Err(reason) = self.visit_row(&row, &mut visit) {
                problems.push(Problem::invalid(self.record, row.line(), row.key(), reason));
            }
        }
        Ok(Summary { problems, header_problem: None, fields: columns.present, unused_columns: columns.unused })
    }

    /// Calls `visit` if the row is well-formed CSV with one cell for each column. Skips a file's row of empty cells.
    fn visit_row(self, row: &Row, visit: &mut impl FnMut(&Row) -> Result<(), String>) -> Result<(), String> {
        if let Some(defect) = &row.cells.defect {
            return Err(defect.clone());
        }
        if let Some(defect) = row.encoding_defect() {
            return Err(defect);
        }
        // Spreadsheets leave blank rows at the end.
        if self.origin == Origin::File && row.cells.is_blank() {
            return Ok(());
        }
        if row.cells.count() != row.columns.count {
            return Err(format!(
                "{} cells, but {} columns; a cell that contains the separator must be quoted: \"12,500\"",
                row.cells.count(),
                row.columns.count
            ));
        }
        visit(row)
    }

    /// Finds the separator that splits the first record of `head` into the required columns.
    ///
    /// If no separator does, returns the problem with the one that gave the most cells, as that is likely the real one.
    fn header(self, head: &[u8]) -> io::Result<Result<Header, Problem>> {
        let separators: &[u8] = match (&self.reading.separator, self.origin) {
            (Some(named), _) => std::slice::from_ref(named),
            (None, Origin::Query) => b",",
            (None, Origin::File) => b"\t;|,",
        };

        let mut problem = Problem::invalid(self.record, self.reported_line(1), "", "the file is empty");
        let mut cells_count_max = 0;
        let mut cells = Cells::default();
        for &separator in separators {
            let has_record = self.records(head, separator).read(&mut cells)?;
            // A record that no separator splits is taken as one column, but only after all separators were tried.
            let is_last_separator = separators.last() == Some(&separator);
            if !has_record || (cells.count() == 1 && !is_last_separator) {
                continue;
            }
            match self.columns(&cells) {
                Ok(columns) => return Ok(Ok(Header { separator, columns })),
                Err(reason) if cells.count() > cells_count_max => {
                    cells_count_max = cells.count();
                    problem = Problem::invalid(self.record, self.reported_line(cells.line), "", reason);
                }
                Err(_) => {}
            }
        }
        Ok(Err(problem))
    }

    /// Finds the fields among the columns of the first record. Without a header, columns are named by their numbers.
    fn columns(self, first_record: &Cells) -> Result<Columns, String> {
        if let Some(defect) = &first_record.defect {
            return Err(defect.clone());
        }
        let names: Vec<String> = if self.reading.no_header {
            (1..=first_record.count()).map(|number| number.to_string()).collect()
        } else {
            (0..first_record.count()).map(|column| first_record.get(column).to_string()).collect()
        };
        Columns::find(self, &names)
    }

    /// Returns the line number that a problem reports. The lines of a query's output mean nothing to the user.
    fn reported_line(self, line: u64) -> u64 {
        match self.origin {
            Origin::File => line,
            Origin::Query => NO_LINE,
        }
    }

    fn records<R: Read>(self, source: R, separator: u8) -> Records<R> {
        let multiline = self.reading.multiline || self.origin == Origin::Query;
        Records::new(source, self.origin, separator, multiline, self.reading.skip_lines)
    }
}
