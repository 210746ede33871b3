//! An extract holds the rows of a source, read once and checked.
//!
//! Accounts are kept in memory. Transfers are kept in a temporary file, with an index in memory. A *key* is an id as
//! the source writes it.
//!
//! Invariants
//! * The same source gives the same rows in the same order, and a row that is in the cluster keeps its id. So an import
//!   can be repeated after an interruption.
//! * Each row of the source is among the rows or among the problems, and no two rows have one id.
//! * A transfer takes 44 bytes of memory, whatever its row holds; more only if it has a problem, names another,
//!   or has two ids (`extract/draft.rs`).
//!
//! Not here: the ledger's rules (`ops/migrate/src/import/plan.rs`).

mod balances;
mod draft;
mod journals;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    fs::File,
    io::{self, BufWriter, Write},
    mem,
    os::unix::fs::FileExt,
};

use jangbu_ledger::{Account, AccountFlags, AccountId, Sum, Text, Transfer, TransferFlags, TransferId};
use serde::Serialize;

pub use self::{
    balances::Balances,
    draft::{Draft, Ids, NewIds},
};
use self::{
    draft::{Alternatives, replaced},
    journals::Journals,
};
use super::{
    amount::Scale,
    csv::{
        CsvOptions, Table,
        row::{BalancesAfter, ParsedAccount, ParsedTransfer, Row},
    },
    date,
    problem::NO_LINE,
};
pub use super::{
    csv::{
        Origin,
        ids::{Derivation, text_id},
        row::NOT_NFC,
    },
    problem::{Problem, ProblemKind, Record},
};
use crate::failure::{Failure, IoContext};

/// The reason that is reported for a file that has only a header.
const NO_ROWS: &str = "no row follows the header";

/// The valid accounts and transfers of a source, and the problems of its other rows.
pub struct Extract {
    pub origin: Origin,
    /// The valid accounts, in the source's order.
    pub accounts: Vec<AccountRow>,
    /// The key of every account that a row of either table names.
    pub account_keys: HashMap<AccountId, String>,
    /// The ids that the transfers name as their `pending_id` or `original_id`.
    pub originals: HashSet<TransferId>,
    /// The problems of the invalid rows, ordered by record and line. If two rows have one id, the later row is invalid.
    pub problems: Vec<Problem>,
    /// The problem of the first table whose header was refused, so that none of its rows was read. It is also in
    /// `problems`.
    pub header_problem: Option<Problem>,
    /// The rows that contradict a recorded balance, that no recorded balance covers, or whose journal doesn't balance.
    pub unbalanced: Vec<Problem>,
    /// A warning of the first row whose id or reference isn't in Unicode's normal form. The row is valid.
    pub first_not_normalized: Option<Problem>,
    /// Whether any transfer has the flag `refund`.
    pub has_refunds: bool,
    /// Whether the transfers' ids are derived from their cells.
    pub has_derived_ids: bool,
    /// Whether an option says if the day or the month of a date comes first.
    pub has_date_order: bool,
    /// The balance that an account's last row records, if it does.
    pub closing_balances: BTreeMap<AccountId, i128>,
    /// The fields that have a column in the table of accounts.
    pub account_fields: BTreeSet<&'static str>,
    /// The fields of the transfers that have a column, have a value for all rows, or are derived.
    pub transfer_fields: BTreeSet<&'static str>,
    /// The names of the columns in the table of transfers that aren't read.
    pub unused_columns: Vec<String>,
    /// The ledgers that the rows of both tables name, including the invalid rows.
    pub source_ledgers: BTreeSet<u32>,
    scale: Scale,
    /// The ledger of the first row that names each account.
    account_ledgers: HashMap<AccountId, u32>,
    /// The sum of each account's rows, if the transfers have a balance column.
    balance_changes: HashMap<AccountId, i128>,
    /// The ids that replace the spelling ids of accounts in `file`.
    replaced_accounts: HashMap<u128, u128>,
    /// The ids that replace the spelling ids of transfers in `file`.
    replaced_transfers: HashMap<u128, u128>,
    /// The transfers, as `encode` writes them.
    file: File,
    /// The place of each transfer in `file`, oldest first.
    entries: Vec<Entry>,
    /// The indexes into `entries`, ordered by the entries' ids.
    by_id: Vec<u32>,
    /// The count and the sum of each ledger's transfers.
    ledgers: BTreeMap<u32, LedgerTally>,
}

#[derive(Default)]
struct LedgerTally {
    transfers_count: u64,
    amount: Sum,
}

#[derive(Clone, Debug)]
pub struct AccountRow {
    pub line: u64,
    pub key: String,
    pub account: Account,
    /// The balance that the source records: credits less debits.
    pub balance: Option<i128>,
    /// The part of the balance that holds reserve, as the source records it.
    pub debits_pending: Option<i128>,
}

#[derive(Clone, Debug)]
pub struct TransferRow {
    pub line: u64,
    /// The id as the source writes it. A derived id is written in decimal.
    pub key: String,
    /// The transfer to create, whose timestamp is 0.
    pub transfer: Transfer,
    /// The row's time in nanoseconds since the Unix epoch, or 0 if the table has no column `timestamp`.
    pub date: u64,
}

impl AccountRow {
    pub fn problem(&self, kind: ProblemKind, reason: impl Into<String>) -> Problem {
        Problem { kind, ..Problem::invalid(Record::Account, self.line, &self.key, reason) }
    }
}

impl TransferRow {
    pub fn problem(&self, kind: ProblemKind, reason: impl Into<String>) -> Problem {
        Problem { kind, ..Problem::invalid(Record::Transfer, self.line, &self.key, reason) }
    }
}

/// Totals to compare with those of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ControlTotals {
    pub rows: u64,
    pub accounts: u64,
    pub transfers: u64,
    pub ledgers: Vec<LedgerTotal>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LedgerTotal {
    pub ledger: u32,
    pub transfers: u64,
    /// The sum of the amounts of the ledger's transfers.
    pub amount: String,
}

/// A transfer's place in the file.
struct Entry {
    /// The transfer's id, as bytes because the alignment of a `u128` would cost 8 more. It overrides the id in the
    /// file, which is a spelling id, and is the same for equal rows.
    id: [u8; 16],
    date: u64,
    offset: u64,
    bytes: u32,
    /// Whether the row has become a problem, so that the entry is about to be removed.
    is_invalid: bool,
}

impl Entry {
    fn id(&self) -> u128 {
        u128::from_ne_bytes(self.id)
    }
}

/// Returns what a transfer adds to the posted sums: its amount, or 0 for a pending transfer and a void.
pub fn posted(transfer: &Transfer) -> u128 {
    let is_unposted = transfer.flags.intersects(TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER));
    if is_unposted { 0 } else { transfer.amount.0 }
}

impl Extract {
    /// Reads and checks the tables of a source, as for an empty cluster. See [`Draft::read`] and [`Draft::finish`].
    pub fn read(
        transfers: impl io::Read,
        accounts: Option<impl io::Read>,
        reading: &CsvOptions,
        origin: Origin,
        is_whole_history: bool,
    ) -> Result<Extract, Failure> {
        Draft::read(transfers, accounts, reading, origin)?.finish(&Ids::default(), NewIds::ByValue, is_whole_history)
    }

    fn new(reading: &CsvOptions, origin: Origin) -> Result<Extract, Failure> {
        Ok(Extract {
            origin,
            accounts: Vec::new(),
            account_keys: HashMap::new(),
            originals: HashSet::new(),
            problems: Vec::new(),
            header_problem: None,
            unbalanced: Vec::new(),
            first_not_normalized: None,
            has_refunds: false,
            has_derived_ids: !reading.id_from.is_empty(),
            has_date_order: reading.date_order != super::date::Order::Ymd,
            closing_balances: BTreeMap::new(),
            account_fields: BTreeSet::new(),
            transfer_fields: BTreeSet::new(),
            unused_columns: Vec::new(),
            source_ledgers: BTreeSet::new(),
            scale: reading.scale.clone(),
            account_ledgers: HashMap::new(),
            balance_changes: HashMap::new(),
            replaced_accounts: HashMap::new(),
            replaced_transfers: HashMap::new(),
            file: tempfile::tempfile().during(temporary_file_failed)?,
            entries: Vec::new(),
            by_id: Vec::new(),
            ledgers: BTreeMap::new(),
        })
    }

    /// Checks the rows against each other, once their ids are final. A file without rows is reported at `first_line`.
    fn check_rows(&mut self, is_whole_history: bool, first_line: u64) -> io::Result<()> {
        self.remove_duplicate_accounts();
        self.build_index()?;
        self.add_up()?;
        let balances = self.check_balances(|_| is_whole_history.then_some(0))?;
        self.unbalanced.extend(balances.problems);
        self.closing_balances = balances.closing;
        self.balance_changes = balances.changes;

        if self.problems.is_empty() {
            self.check_chain_ends()?;
            if self.origin == Origin::File && self.is_empty() && self.accounts.is_empty() {
                self.problems.push(Problem::invalid(Record::Transfer, first_line, "", NO_ROWS));
            }
        }
        self.problems.sort_by_key(|problem| (problem.record, problem.line));
        Ok(())
    }

    /// Returns the number of valid transfers.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether a file's row is invalid because the time zone isn't known.
    pub fn is_missing_time_zone(&self) -> bool {
        self.problems.iter().any(|problem| problem.reason.ends_with(date::FILE_WITHOUT_ZONE))
    }

    /// Reads a transfer from the temporary file. The oldest has index 0.
    pub fn row(&self, index: usize) -> io::Result<TransferRow> {
        let (row, _) = self.row_and_balances(index)?;
        Ok(row)
    }

    pub fn rows(&self) -> impl Iterator<Item = io::Result<TransferRow>> + '_ {
        (0..self.len()).map(|index| self.row(index))
    }

    /// Returns the index of the transfer with this id, without reading the disk.
    pub fn find(&self, id: TransferId) -> Option<usize> {
        let found = self.by_id.binary_search_by_key(&id.0, |index| self.entries[*index as usize].id());
        found.ok().map(|at| self.by_id[at] as usize)
    }

    /// Returns the id of the account that has this key.
    pub fn account_id(&self, key: &str) -> AccountId {
        AccountId(replaced(&self.replaced_accounts, text_id(key)))
    }

    /// Returns a transfer's [`TransferRow::date`], without reading the disk.
    pub fn date(&self, index: usize) -> u64 {
        self.entries[index].date
    }

    /// Returns the decimal places between the source's unit and a ledger's unit. Returns 0 for a ledger that the scale
    /// doesn't list, which can have no valid row.
    pub fn scale_of_ledger(&self, ledger: u32) -> u32 {
        self.scale.of(ledger).unwrap_or_default()
    }

    /// Returns the decimal places of an account that a row names.
    pub fn scale_of_account(&self, id: AccountId) -> u32 {
        self.scale_of_ledger(self.account_ledgers.get(&id).copied().unwrap_or_default())
    }

    pub fn control_totals(&self) -> ControlTotals {
        let mut ledgers = Vec::new();
        for (&ledger, tally) in &self.ledgers {
            ledgers.push(LedgerTotal { ledger, transfers: tally.transfers_count, amount: tally.amount.to_string() });
        }
        let rows = self.len() as u64;
        ControlTotals { rows, accounts: self.accounts.len() as u64, transfers: rows, ledgers }
    }

    /// Reads the valid accounts into memory, and notes a problem for each row that is invalid.
    fn read_accounts(
        &mut self,
        source: impl io::Read,
        table: Table,
        alternatives: &mut Alternatives,
    ) -> Result<(), Failure> {
        let summary = table.each_row(source, |row| {
            self.source_ledgers.extend(row.ledger());
            let ParsedAccount { account, balance, debits_pending } = row.account()?;
            self.note_account(account.id, account.ledger, row.key())?;
            self.note_if_not_normalized(row);
            alternatives.accounts.extend(row.other_ids(Record::Account));
            self.accounts.push(AccountRow {
                line: row.line(),
                key: row.key().into(),
                account,
                balance,
                debits_pending,
            });
            Ok(())
        })?;

        self.problems.extend(summary.problems);
        self.header_problem = summary.header_problem;
        self.account_fields = summary.fields;
        Ok(())
    }

    /// Writes the valid transfers to the temporary file, with an entry in memory for each. Notes the invalid rows, and
    /// the journals that don't balance.
    fn read_transfers(
        &mut self,
        source: impl io::Read,
        table: Table,
        alternatives: &mut Alternatives,
    ) -> Result<(), Failure> {
        let mut out = BufWriter::new(self.file.try_clone().during(temporary_file_failed)?);
        let mut encoded = Vec::new();
        let mut offset = 0;
        // A write error is not a problem of a row, so the first one is kept here and returned at the end.
        let mut written: io::Result<()> = Ok(());
        let mut journals = Journals::default();
        let summary = table.each_row(source, |row| {
            self.source_ledgers.extend(row.ledger());
            let parsed = match row.transfer() {
                Ok(parsed) => parsed,
                Err(reason) => {
                    journals.add_invalid(row);
                    return Err(reason);
                }
            };
            journals.add(row, &parsed);
            self.note_if_not_normalized(row);
            self.note_account(parsed.transfer.debit_account_id, parsed.transfer.ledger, parsed.debit_account_key)?;
            self.note_account(parsed.transfer.credit_account_id, parsed.transfer.ledger, parsed.credit_account_key)?;
            alternatives.accounts.extend(row.other_ids(Record::Account));
            alternatives.transfers.extend(row.other_ids(Record::Transfer));
            alternatives.derived.extend(row.other_derived_ids());

            encode(row, &parsed, &mut encoded);
            if written.is_ok() {
                written = out.write_all(&encoded);
            }
            let id = parsed.transfer.id.0.to_ne_bytes();
            let bytes = encoded.len() as u32;
            self.entries.push(Entry { id, date: parsed.date, offset, bytes, is_invalid: false });
            offset += u64::from(bytes);
            Ok(())
        })?;

        self.problems.extend(summary.problems);
        self.unbalanced.extend(journals.unbalanced(&self.scale));
        self.header_problem = self.header_problem.take().or(summary.header_problem);
        self.transfer_fields = summary.fields;
        self.unused_columns = summary.unused_columns;
        written.during(temporary_file_failed)?;
        out.flush().during(temporary_file_failed)
    }

    /// Remembers the first row whose id or reference isn't in Unicode's normal form.
    fn note_if_not_normalized(&mut self, row: &Row) {
        if self.first_not_normalized.is_none() {
            self.first_not_normalized = row.not_normalized();
        }
    }

    /// Remembers the key and the ledger with which an account is first named. Refuses an id that one row writes as a
    /// number and another as a UUID, because the source may mean two accounts.
    fn note_account(&mut self, id: AccountId, ledger: u32, key: &str) -> Result<(), String> {
        self.account_ledgers.entry(id).or_insert(ledger);
        let first = self.account_keys.entry(id).or_insert_with(|| key.to_string()).as_str();
        if first != key {
            return Err(format!(
                "`{key}` and `{first}` are the same number and therefore the same account: use one form consistently"
            ));
        }
        Ok(())
    }

    /// Turns each account that repeats the id of an earlier row into a problem.
    fn remove_duplicate_accounts(&mut self) {
        let mut lines: HashMap<AccountId, u64> = HashMap::new();
        for row in mem::take(&mut self.accounts) {
            if let Some(first) = lines.get(&row.account.id) {
                self.problems.push(row.problem(ProblemKind::Invalid, duplicate_reason(&row.key, *first)));
                continue;
            }
            lines.insert(row.account.id, row.line);
            self.accounts.push(row);
        }
    }

    /// Builds `by_id`. A row that repeats the id of an earlier row is removed, and noted as a problem.
    fn build_index(&mut self) -> io::Result<()> {
        self.sort_by_id();
        // Rows with equal ids form a run in `by_id`, with the oldest row at its start.
        let mut run_start = 0;
        let mut has_repeats = false;
        for position in 1..self.by_id.len() {
            let original = self.by_id[run_start] as usize;
            let index = self.by_id[position] as usize;
            let id = self.entries[index].id();
            if id != self.entries[original].id() {
                run_start = position;
                continue;
            }
            has_repeats = true;
            let row = self.row(index)?;
            let reason = duplicate_reason(&row.key, self.row(original)?.line);
            self.problems.push(row.problem(ProblemKind::Invalid, reason));
            self.entries[index].is_invalid = true;
        }

        if has_repeats {
            self.entries.retain(|entry| !entry.is_invalid);
            self.sort_by_id();
        }
        Ok(())
    }

    fn sort_by_id(&mut self) {
        self.by_id.clear();
        self.by_id.extend(0..u32::try_from(self.entries.len()).expect("2^32 entries would take 160 GiB"));
        self.by_id.sort_unstable_by_key(|index| (self.entries[*index as usize].id(), *index));
    }

    /// Reads all transfers, to sum them by ledger and to collect the ids that they name.
    fn add_up(&mut self) -> io::Result<()> {
        for index in 0..self.len() {
            let transfer = self.row(index)?.transfer;
            let tally = self.ledgers.entry(transfer.ledger).or_default();
            tally.transfers_count += 1;
            tally.amount.add(transfer.amount);
            self.has_refunds |= transfer.flags.contains(TransferFlags::REFUND);
            if transfer.named_id() != TransferId::ZERO {
                self.originals.insert(transfer.named_id());
            }
        }
        Ok(())
    }

    /// Notes a problem if the last row of a table has the flag `linked`, which leaves its chain without an end.
    fn check_chain_ends(&mut self) -> io::Result<()> {
        let reason = "flags: `linked` is set on the last row";
        if let Some(last) = self.accounts.last()
            && last.account.flags.contains(AccountFlags::LINKED)
        {
            self.problems.push(last.problem(ProblemKind::Invalid, reason));
        }
        if !self.is_empty() {
            let last = self.row(self.len() - 1)?;
            if last.transfer.flags.contains(TransferFlags::LINKED) {
                self.problems.push(last.problem(ProblemKind::Invalid, reason));
            }
        }
        Ok(())
    }

    fn row_and_balances(&self, index: usize) -> io::Result<(TransferRow, BalancesAfter)> {
        let entry = &self.entries[index];
        let mut encoded = vec![0; entry.bytes as usize];
        self.file.read_exact_at(&mut encoded, entry.offset)?;
        let (mut row, balances) = decode(entry, &encoded).ok_or_else(|| io::Error::other("a stored row is corrupt"))?;
        let transfer = &mut row.transfer;
        transfer.debit_account_id.0 = replaced(&self.replaced_accounts, transfer.debit_account_id.0);
        transfer.credit_account_id.0 = replaced(&self.replaced_accounts, transfer.credit_account_id.0);
        transfer.pending_id.0 = replaced(&self.replaced_transfers, transfer.pending_id.0);
        Ok((row, balances))
    }
}

/// The value that the temporary file has where a row records no balance. No amount is parsed to this value.
const NO_BALANCE: i128 = i128::MIN;

/// Replaces `out` by the transfer, the line, the two balances, the text and the key.
fn encode(row: &Row, parsed: &ParsedTransfer, out: &mut Vec<u8>) {
    let mut transfer = [0; Transfer::BYTES];
    parsed.transfer.encode(&mut transfer);
    out.clear();
    out.extend_from_slice(&transfer);
    out.extend_from_slice(&row.line().to_ne_bytes());
    for balance in [parsed.balances_after.debit, parsed.balances_after.credit] {
        out.extend_from_slice(&balance.unwrap_or(NO_BALANCE).to_ne_bytes());
    }
    parsed.transfer.text.encode(out);
    out.extend_from_slice(row.key().as_bytes());
}

/// Decodes what `encode` wrote. The id and the date come from `entry`, and a derived id serves as its own key.
fn decode(entry: &Entry, encoded: &[u8]) -> Option<(TransferRow, BalancesAfter)> {
    let (transfer, rest) = encoded.split_first_chunk::<{ Transfer::BYTES }>()?;
    let (line, rest) = rest.split_first_chunk::<8>()?;
    let (debit, rest) = rest.split_first_chunk::<16>()?;
    let (credit, mut rest) = rest.split_first_chunk::<16>()?;
    let text = Text::decode(&mut rest).ok()?;
    let transfer = Transfer { id: TransferId(entry.id()), text, ..Transfer::decode(transfer) };
    let key = if rest.is_empty() { transfer.id.to_string() } else { String::from_utf8(rest.to_vec()).ok()? };
    let balances = BalancesAfter { debit: decode_balance(*debit), credit: decode_balance(*credit) };
    Some((TransferRow { line: u64::from_ne_bytes(*line), key, transfer, date: entry.date }, balances))
}

fn decode_balance(bytes: [u8; 16]) -> Option<i128> {
    match i128::from_ne_bytes(bytes) {
        NO_BALANCE => None,
        balance => Some(balance),
    }
}

fn duplicate_reason(key: &str, first_line: u64) -> String {
    if first_line == NO_LINE {
        "an earlier row has this id".into()
    } else {
        format!("id {key} is already used on line {first_line}")
    }
}

fn temporary_file_failed() -> String {
    format!("failed to store the rows in a temporary file in {} (TMPDIR)", std::env::temp_dir().display())
}

#[cfg(test)]
mod id_tests;
#[cfg(test)]
mod tests;
