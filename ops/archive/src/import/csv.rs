//! Streams the rows of a CSV table of transfers or of accounts.
//!
//! | table | required columns | optional columns |
//! |---|---|---|
//! | transfers | `id` `debit_account_id` `credit_account_id` `amount` `ledger` `code` | `pending_id` `original_id` `limit` `user_data_128` `user_data_64` `user_data_32` `timeout` `flags` `reference` `memo` `timestamp` `position` `journal` `debit_balance_after` `credit_balance_after` |
//! | accounts | `id` `ledger` `code` | `user_data_128` `user_data_64` `user_data_32` `flags` `balance` `reference` `memo` |
//!
//! Ids are numbers from 1 to 2^128 - 2, in decimal or after `0x`, or UUIDs. Amounts are described in `amount.rs`, timestamps in
//! `date.rs`. Flags are names joined by `|`, or a number. A balance is credits less debits. Cells are separated by commas,
//! semicolons, tabs or `|`: by the one that separates the header into the columns that are needed. It is never guessed from a
//! row, whose text a payer may have chosen.
//!
//! [`Reading`] finds transfers in files with other columns, too. A bank's statement of one account has amounts in both
//! directions. What moves from the credit to the debit account is in a second column, `reverse_amount`; or all amounts are in
//! `signed_amount`, and these are negative; or a column names the direction.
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

use self::{
    columns::Columns,
    records::{Cells, RECORD_BYTES_MAX, Records},
    row::Row,
};
use super::{
    amount::{Notation, Scale},
    date,
    problem::{Problem, Record},
};
use crate::failure::Failure;

/// How to read the tables. Accounts have a header with their fields' names: only `notation`, `scale`, `multiline`, `text_ids` and
/// `currency` apply to them.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// From a field's name to the name of its column.
    pub map: BTreeMap<String, String>,
    /// From a field's name to its value in every row.
    pub set: BTreeMap<String, String>,
    /// The columns, or fields of `set`, that ids are derived from; empty if the file has ids.
    pub id_from: Vec<String>,
    pub notation: Option<Notation>,
    pub scale: Scale,
    /// Whether a quoted cell may span lines.
    pub multiline: bool,
    /// Whether an id is hashed unless it is a decimal number without zeros in front, or a UUID in lower case.
    pub text_ids: bool,
    pub dates: date::Order,
    /// Of timestamps that have none.
    pub utc_offset: Option<date::Offset>,
    /// The direction column, with each value of rows that move from the credit to the debit account.
    pub reverse_if: Vec<(String, String)>,
    /// The same column, with each of its other values.
    pub forward_if: Vec<(String, String)>,
    /// A sign or code that amounts may have before or after them.
    pub currency: Option<String>,
    /// Whether the first line is a row. The columns are then called 1, 2, 3 and so on.
    pub no_header: bool,
    /// Between cells; required without a header.
    pub separator: Option<u8>,
    /// Lines above the header.
    pub skip_lines: u64,
    /// Whether the rows are in reverse order.
    pub newest_first: bool,
}

impl Reading {
    /// Returns how to read the accounts, and how the transfers.
    pub(super) fn of_tables(&self) -> Result<(Reading, Reading), Failure> {
        let directions = self.reverse_if.iter().chain(&self.forward_if);
        let columns: BTreeSet<String> = directions.map(|(column, _)| column.trim().to_lowercase()).collect();
        if columns.len() > 1 || self.reverse_if.is_empty() != self.forward_if.is_empty() {
            return Err(Failure::usage("--reverse-if and --forward-if are needed together, for one column")
                .advise("name each value of the direction column with one of them"));
        }
        if self.no_header && self.separator.is_none() {
            return Err(Failure::usage("--no-header needs --separator").advise("name it, such as --separator ','"));
        }
        if self.map.contains_key("id") && !self.id_from.is_empty() {
            return Err(Failure::usage("--map id and --id-from exclude each other").advise(
                "keep the one that earlier imports of this source have used: with the other, their rows would be booked again",
            ));
        }
        let Reading { notation, scale, multiline, text_ids, currency, .. } = self.clone();
        // Ids must not depend on the order or the case in which columns are named, nor on how often.
        let mut transfers = self.clone();
        transfers.id_from.sort_by_key(|name| name.trim().to_lowercase());
        transfers.id_from.dedup_by_key(|name| name.trim().to_lowercase());
        Ok((Reading { notation, scale, multiline, text_ids, currency, ..Reading::default() }, transfers))
    }
}

/// Where the CSV comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    File,
    /// PostgreSQL's `COPY` with a header: separated by commas, with cells that may span lines. Its rows have no line numbers.
    Query,
}

impl Origin {
    pub(super) fn choose<T>(self, of_file: T, of_query: T) -> T {
        if self == Origin::File { of_file } else { of_query }
    }
}

/// The fields of transfers, the required ones first; then those that only accounts have.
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
/// One of them is required.
const AMOUNTS: [Field; 3] = [Field::Amount, Field::ReverseAmount, Field::SignedAmount];

/// An index into `FIELDS`.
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
    pub(super) reading: &'a Reading,
}

/// What a table has besides its valid rows.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) problems: Vec<Problem>,
    pub(super) fields: BTreeSet<&'static str>,
    pub(super) unused_columns: Vec<String>,
}

impl Table<'_> {
    /// Reads `source` once, and gives each row to `take`, whose error is the row's problem.
    pub(super) fn each_row(
        self,
        mut source: impl Read,
        take: impl FnMut(&Row) -> Result<(), String>,
    ) -> Result<Summary, Failure> {
        // The header is tried with each separator, and a pipe can't be read again.
        let mut head = Vec::new();
        let read = source.by_ref().take(RECORD_BYTES_MAX as u64).read_to_end(&mut head);
        let head = head.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&head);
        read.and_then(|_| self.read(head, source, take)).map_err(|error| {
            let failure = Failure::usage(format!("the {}s can't be read: {error}", self.record.name()));
            if error.kind() != io::ErrorKind::InvalidData {
                return failure;
            }
            // CSV doesn't name its encoding, so only UTF-8 is read, which no other encoding is mistaken for.
            let is_utf16 = head.starts_with(b"\xff\xfe") || head.starts_with(b"\xfe\xff");
            let (encoding, others) =
                if is_utf16 { ("utf-16", "") } else { ("cp949", " (Korean; Western: windows-1252)") };
            failure.advise(format!("convert it first: iconv -f {encoding} -t utf-8 OLD.csv > NEW.csv{others}"))
        })
    }

    fn read(
        self,
        head: &[u8],
        rest: impl Read,
        mut take: impl FnMut(&Row) -> Result<(), String>,
    ) -> io::Result<Summary> {
        let (separator, columns) = match self.header(head)? {
            Ok(found) => found,
            Err(problem) => return Ok(Summary { problems: vec![problem], ..Summary::default() }),
        };
        let (mut records, mut cells) = (self.records(head.chain(rest), separator), Cells::default());
        if !self.reading.no_header {
            records.read(&mut cells)?;
        }
        let mut problems = Vec::new();
        while records.read(&mut cells)? {
            let row = Row { cells: &cells, columns: &columns, table: self };
            let defect = cells.defect.clone().or_else(|| row.encoding_defect());
            let taken = match (defect, cells.count()) {
                (Some(defect), _) => Err(defect),
                // Spreadsheets leave such rows at the end.
                (None, count) if self.origin == Origin::File && (0..count).all(|at| cells.get(at).is_empty()) => Ok(()),
                (None, count) if count == columns.count => take(&row),
                (None, count) => Err(format!(
                    "{count} cells under {} columns; a cell that contains the separator needs quotes: \"12,500\"",
                    columns.count
                )),
            };
            problems.extend(taken.err().map(|reason| Problem::invalid(self.record, row.line(), row.key(), reason)));
        }
        Ok(Summary { problems, fields: columns.present, unused_columns: columns.unused })
    }

    /// Finds the separator by which the first record has the columns that are needed.
    fn header(self, head: &[u8]) -> io::Result<Result<(u8, Columns), Problem>> {
        let (mut most, mut line, mut refused) = (0, 1, "the file is empty".to_string());
        let mut cells = Cells::default();
        let named = self.reading.separator.or(self.origin.choose(None, Some(b',')));
        let separators = if named.is_some() { named.as_slice() } else { b"\t;|," };
        for &separator in separators {
            let is_there = self.records(head, separator).read(&mut cells)?;
            let count = cells.count();
            if !is_there || (count == 1 && separators.last() != Some(&separator)) {
                continue;
            }
            let name =
                |at: usize| if self.reading.no_header { (at + 1).to_string() } else { cells.get(at).to_string() };
            let names: Vec<String> = (0..count).map(name).collect();
            match cells.defect.clone().map_or_else(|| Columns::find(self, &names), Err) {
                Ok(columns) => return Ok(Ok((separator, columns))),
                Err(reason) if count > most => (most, line, refused) = (count, cells.line, reason),
                Err(_) => {}
            }
        }
        Ok(Err(Problem::invalid(self.record, self.origin.choose(line, 0), "", refused)))
    }

    fn records<R: Read>(self, source: R, separator: u8) -> Records<R> {
        Records::new(
            source,
            self.origin,
            separator,
            self.reading.multiline || self.origin == Origin::Query,
            self.reading.skip_lines,
        )
    }
}
