//! The rows of a source, read once and checked: transfers in a temporary file with an index in memory, accounts in memory.
//!
//! Invariants
//! * An extract depends on the source alone: the same ids in the same order. So an import can be repeated after an interruption.
//! * Each row of the source is among the rows or among the problems, and no two rows have one id.
//! * A transfer takes 44 bytes of memory, whatever its row holds; more only if it has a problem or names another.
//!
//! Not here: the ledger's rules (`ops/migrate/src/import/plan.rs`).

mod journals;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    fs::File,
    io::{self, BufWriter, Write},
    os::unix::fs::FileExt,
};

use jangbu_ledger::{Account, AccountFlags, AccountId, Sum, Text, Transfer, TransferFlags, TransferId};
use serde::Serialize;

use self::journals::Journals;
use super::{
    amount::Scale,
    csv::{
        Reading, Table,
        row::{Parsed, Row, repeated_id},
    },
};
pub use super::{
    csv::{
        Origin,
        row::{NOT_NFC, text_id},
    },
    problem::{Problem, ProblemKind, Record},
};
use crate::{
    failure::{During, Failure},
    text,
};

/// The reason of the problem of a file that has only a header.
pub const NO_ROWS: &str = "no row follows the header";

pub struct Extract {
    pub origin: Origin,
    /// The valid ones, in the source's order.
    pub accounts: Vec<AccountRow>,
    /// Every account that a row of either table names, as the source writes it.
    pub account_keys: HashMap<AccountId, String>,
    /// Every `pending_id` and `original_id`.
    pub originals: HashSet<TransferId>,
    /// The invalid rows, ordered by record and line. Of two rows with one id, the later one.
    pub problems: Vec<Problem>,
    /// The rows whose recorded balance doesn't follow from the account's previous one, or whose journal doesn't balance.
    pub unbalanced: Vec<Problem>,
    /// A warning of the first row whose id or reference isn't in Unicode's normal form. The row is valid.
    pub first_not_normalized: Option<Problem>,
    /// Whether any transfer has the flag `refund`.
    pub has_refunds: bool,
    /// The balance that an account's last row records, if it does.
    pub closing_balances: BTreeMap<AccountId, i128>,
    /// The fields that have a column or a value for all rows, and a derived id.
    pub account_fields: BTreeSet<&'static str>,
    pub transfer_fields: BTreeSet<&'static str>,
    /// Columns of the transfers that aren't loaded.
    pub unused_columns: Vec<String>,
    scale: Scale,
    /// The ledger of the first row that names each account.
    account_ledgers: HashMap<AccountId, u32>,
    /// The transfers, as `encode` writes them.
    file: File,
    /// Oldest first.
    entries: Vec<Entry>,
    /// Indexes of `entries`, ordered by id.
    by_id: Vec<u32>,
    /// The count and the sum of each ledger's transfers.
    ledgers: BTreeMap<u32, (u64, Sum)>,
}

#[derive(Clone, Debug)]
pub struct AccountRow {
    pub line: u64,
    pub key: String,
    pub account: Account,
    /// As the source records it: credits less debits.
    pub balance: Option<i128>,
    /// As the source records them: what holds reserve of it.
    pub debits_pending: Option<i128>,
}

#[derive(Clone, Debug)]
pub struct TransferRow {
    pub line: u64,
    /// The id as the source writes it; a derived one in decimal.
    pub key: String,
    /// Its timestamp is 0.
    pub transfer: Transfer,
    /// Nanoseconds since the Unix epoch; 0 without a column `timestamp`.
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
    /// The sum of their amounts.
    pub amount: String,
}

/// A transfer's place in the file.
struct Entry {
    /// As bytes, because the alignment of a `u128` would cost 8 more. Of a repeated row, the file has the first one's id.
    id: [u8; 16],
    date: u64,
    offset: u64,
    /// 0 marks a duplicate until it is removed.
    bytes: u32,
}

impl Entry {
    fn id(&self) -> u128 {
        u128::from_ne_bytes(self.id)
    }
}

/// What a transfer adds to the posted sums: its amount, or 0 for a pending transfer and a void.
pub fn posted(transfer: &Transfer) -> u128 {
    let is_unposted = transfer.flags.intersects(TransferFlags::PENDING.with(TransferFlags::VOID_PENDING_TRANSFER));
    if is_unposted { 0 } else { transfer.amount.0 }
}

impl Extract {
    /// Reads each table once, so it can be a pipe. Blocks on the disk. Fails at an I/O error, at a file that isn't UTF-8, and at an
    /// incomplete direction column.
    ///
    /// With `is_whole_history`, an account's balance before its first row is 0; otherwise that row's balance isn't checked.
    pub fn read(
        transfers: impl io::Read,
        accounts: Option<impl io::Read>,
        reading: &Reading,
        origin: Origin,
        is_whole_history: bool,
    ) -> Result<Extract, Failure> {
        let (of_accounts, of_transfers) = reading.of_tables()?;
        let mut extract = Extract {
            origin,
            accounts: Vec::new(),
            account_keys: HashMap::new(),
            originals: HashSet::new(),
            problems: Vec::new(),
            unbalanced: Vec::new(),
            first_not_normalized: None,
            has_refunds: false,
            closing_balances: BTreeMap::new(),
            account_fields: BTreeSet::new(),
            transfer_fields: BTreeSet::new(),
            unused_columns: Vec::new(),
            scale: reading.scale.clone(),
            account_ledgers: HashMap::new(),
            file: tempfile::tempfile().during(temporary_file)?,
            entries: Vec::new(),
            by_id: Vec::new(),
            ledgers: BTreeMap::new(),
        };
        if let Some(accounts) = accounts {
            extract.read_accounts(accounts, Table { record: Record::Account, origin, reading: &of_accounts })?;
        }
        extract.read_transfers(transfers, Table { record: Record::Transfer, origin, reading: &of_transfers })?;
        if reading.newest_first {
            extract.entries.reverse();
        }
        extract.index(!reading.id_from.is_empty()).during(temporary_file)?;
        extract.add_up(is_whole_history).during(temporary_file)?;
        if extract.problems.is_empty() {
            extract.check_ends().during(temporary_file)?;
            if origin == Origin::File && extract.is_empty() && extract.accounts.is_empty() {
                let line = reading.skip_lines.saturating_add(1);
                extract.problems.push(Problem::invalid(Record::Transfer, line, "", NO_ROWS));
            }
        }
        extract.problems.sort_by_key(|problem| (problem.record, problem.line));
        Ok(extract)
    }

    /// The count of valid transfers.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Reads a transfer from the temporary file. The oldest has index 0.
    pub fn row(&self, index: usize) -> io::Result<TransferRow> {
        Ok(self.row_and_balances(index)?.0)
    }

    pub fn rows(&self) -> impl Iterator<Item = io::Result<TransferRow>> + '_ {
        (0..self.len()).map(|index| self.row(index))
    }

    /// The index of the transfer with this id, from memory.
    pub fn find(&self, id: TransferId) -> Option<usize> {
        let found = self.by_id.binary_search_by_key(&id.0, |index| self.entries[*index as usize].id());
        found.ok().map(|at| self.by_id[at] as usize)
    }

    /// A transfer's [`TransferRow::date`], from memory.
    pub fn date(&self, index: usize) -> u64 {
        self.entries[index].date
    }

    /// Returns the decimal places between the source's unit and a ledger's. It is 0 for a ledger that can have no valid row.
    pub fn scale_of_ledger(&self, ledger: u32) -> u32 {
        self.scale.of(ledger).unwrap_or_default()
    }

    /// Returns the decimal places of an account that a row names.
    pub fn scale_of_account(&self, id: AccountId) -> u32 {
        self.scale_of_ledger(self.account_ledgers.get(&id).copied().unwrap_or_default())
    }

    pub fn control_totals(&self) -> ControlTotals {
        let total = |(ledger, (transfers, amount)): (&u32, &(u64, Sum))| LedgerTotal {
            ledger: *ledger,
            transfers: *transfers,
            amount: amount.to_string(),
        };
        let (rows, accounts) = (self.len() as u64, self.accounts.len() as u64);
        ControlTotals { rows, accounts, transfers: rows, ledgers: self.ledgers.iter().map(total).collect() }
    }

    fn read_accounts(&mut self, source: impl io::Read, table: Table) -> Result<(), Failure> {
        let mut lines: HashMap<AccountId, u64> = HashMap::new();
        let summary = table.each_row(source, |row| {
            let (account, [balance, debits_pending]) = row.account()?;
            self.name_account(account.id, account.ledger, row.key())?;
            self.note_form(row);
            if let Some(first) = lines.get(&account.id) {
                return Err(duplicate(row.key(), *first));
            }
            lines.insert(account.id, row.line());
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
        self.account_fields = summary.fields;
        Ok(())
    }

    fn read_transfers(&mut self, source: impl io::Read, table: Table) -> Result<(), Failure> {
        let mut out = BufWriter::new(self.file.try_clone().during(temporary_file)?);
        let (mut encoded, mut offset, mut written) = (Vec::new(), 0, io::Result::Ok(()));
        let mut journals = Journals::default();
        let summary = table.each_row(source, |row| {
            let parsed = row.transfer().inspect_err(|_| journals.add_invalid(row))?;
            journals.add(row, &parsed);
            self.note_form(row);
            self.name_account(parsed.transfer.debit_account_id, parsed.transfer.ledger, parsed.account_keys[0])?;
            self.name_account(parsed.transfer.credit_account_id, parsed.transfer.ledger, parsed.account_keys[1])?;
            encode(row, &parsed, &mut encoded);
            if written.is_ok() {
                written = out.write_all(&encoded);
            }
            let (id, bytes) = (parsed.transfer.id.0.to_ne_bytes(), encoded.len() as u32);
            self.entries.push(Entry { id, date: parsed.date, offset, bytes });
            offset += u64::from(bytes);
            Ok(())
        })?;
        self.problems.extend(summary.problems);
        self.unbalanced.extend(journals.unbalanced(&self.scale));
        (self.transfer_fields, self.unused_columns) = (summary.fields, summary.unused_columns);
        written.and_then(|()| out.flush()).during(temporary_file)
    }

    fn note_form(&mut self, row: &Row) {
        if self.first_not_normalized.is_none() {
            self.first_not_normalized = row.not_normalized();
        }
    }

    /// Refuses an account's id that is a number here and a UUID there: the source may mean two accounts.
    fn name_account(&mut self, id: AccountId, ledger: u32, key: &str) -> Result<(), String> {
        self.account_ledgers.entry(id).or_insert(ledger);
        let first = self.account_keys.entry(id).or_insert_with(|| key.to_string()).as_str();
        if first != key {
            return Err(format!("`{key}` and `{first}` are the same number, so one account: write it in one way"));
        }
        Ok(())
    }

    /// Orders `by_id`. A row with the id of an earlier one gets another id if ids are derived, and is invalid otherwise.
    fn index(&mut self, are_ids_derived: bool) -> io::Result<()> {
        self.sort();
        let (mut first, mut has_repeats) = (0, false);
        for at in 1..self.by_id.len() {
            let (original, index) = (self.by_id[first] as usize, self.by_id[at] as usize);
            let id = self.entries[index].id();
            if id != self.entries[original].id() {
                first = at;
                continue;
            }
            has_repeats = true;
            if are_ids_derived {
                self.entries[index].id = repeated_id(id, (at - first + 1) as u64).to_ne_bytes();
            } else {
                let row = self.row(index)?;
                let reason = duplicate(&row.key, self.row(original)?.line);
                self.problems.push(row.problem(ProblemKind::Invalid, reason));
                self.entries[index].bytes = 0;
            }
        }
        if has_repeats {
            self.entries.retain(|entry| entry.bytes != 0);
            self.sort();
        }
        Ok(())
    }

    fn sort(&mut self) {
        self.by_id.clear();
        self.by_id.extend(0..u32::try_from(self.entries.len()).expect("2^32 entries would take 160 GiB"));
        self.by_id.sort_unstable_by_key(|index| (self.entries[*index as usize].id(), *index));
    }

    /// Sums the transfers by ledger, and checks their recorded balances. The check continues from a recorded balance, so a wrong row
    /// is named once or twice, not with all that follow.
    fn add_up(&mut self, is_whole_history: bool) -> io::Result<()> {
        let has_balances = self.transfer_fields.iter().any(|field| field.ends_with("_balance_after"));
        let mut balances: HashMap<AccountId, Option<i128>> = HashMap::new();
        for index in 0..self.len() {
            let (row, [debit_after, credit_after]) = self.row_and_balances(index)?;
            let transfer = &row.transfer;
            let (count, sum) = self.ledgers.entry(transfer.ledger).or_default();
            *count += 1;
            sum.add(transfer.amount);
            self.has_refunds |= transfer.flags.contains(TransferFlags::REFUND);
            if transfer.named_id() != TransferId::ZERO {
                self.originals.insert(transfer.named_id());
            }
            if !has_balances {
                continue;
            }
            let amount = i128::try_from(posted(transfer)).expect("an amount is read as an i128");
            for (account, change, recorded) in
                [(transfer.debit_account_id, -amount, debit_after), (transfer.credit_account_id, amount, credit_after)]
            {
                let balance = balances.entry(account).or_insert(is_whole_history.then_some(0));
                let expected = balance.map(|balance| balance.saturating_add(change));
                *balance = recorded.or(expected);
                let Some(recorded) = recorded else {
                    self.closing_balances.remove(&account);
                    continue;
                };
                self.closing_balances.insert(account, recorded);
                if let Some(expected) = expected.filter(|expected| *expected != recorded) {
                    let scale = self.scale_of_ledger(transfer.ledger);
                    let [recorded, expected] = [recorded, expected].map(|value| text::decimal_text(value, scale));
                    let key = &self.account_keys[&account];
                    let reason =
                        format!("the balance of account {key} is recorded as {recorded}, but the rows give {expected}");
                    self.unbalanced.push(row.problem(ProblemKind::BalanceAfter, reason));
                }
            }
        }
        Ok(())
    }

    /// Refuses a chain of linked rows that has no end.
    fn check_ends(&mut self) -> io::Result<()> {
        let reason = "flags: `linked`, but no row follows";
        let account = self.accounts.last().filter(|row| row.account.flags.contains(AccountFlags::LINKED));
        self.problems.extend(account.map(|row| row.problem(ProblemKind::Invalid, reason)));
        let last = self.len().checked_sub(1).map(|index| self.row(index)).transpose()?;
        let transfer = last.filter(|row| row.transfer.flags.contains(TransferFlags::LINKED));
        self.problems.extend(transfer.map(|row| row.problem(ProblemKind::Invalid, reason)));
        Ok(())
    }

    fn row_and_balances(&self, index: usize) -> io::Result<(TransferRow, [Option<i128>; 2])> {
        let entry = &self.entries[index];
        let mut encoded = vec![0; entry.bytes as usize];
        self.file.read_exact_at(&mut encoded, entry.offset)?;
        decode(entry, &encoded).ok_or_else(|| io::Error::other("a row isn't as it was written"))
    }
}

/// Stands for no balance in the temporary file. No amount is read as it.
const NO_BALANCE: i128 = i128::MIN;

/// Replaces `out` by the transfer, the line, the two balances, the text and the key.
fn encode(row: &Row, parsed: &Parsed, out: &mut Vec<u8>) {
    let mut transfer = [0; Transfer::BYTES];
    parsed.transfer.encode(&mut transfer);
    out.clear();
    out.extend_from_slice(&transfer);
    out.extend_from_slice(&row.line().to_ne_bytes());
    for balance in parsed.balances_after {
        out.extend_from_slice(&balance.unwrap_or(NO_BALANCE).to_ne_bytes());
    }
    parsed.transfer.text.encode(out);
    out.extend_from_slice(row.key().as_bytes());
}

fn decode(entry: &Entry, encoded: &[u8]) -> Option<(TransferRow, [Option<i128>; 2])> {
    let (transfer, rest) = encoded.split_first_chunk::<{ Transfer::BYTES }>()?;
    let (line, rest) = rest.split_first_chunk::<8>()?;
    let (debit, rest) = rest.split_first_chunk::<16>()?;
    let (credit, mut rest) = rest.split_first_chunk::<16>()?;
    let text = Text::decode(&mut rest).ok()?;
    let transfer = Transfer { id: TransferId(entry.id()), text, ..Transfer::decode(transfer) };
    let key = if rest.is_empty() { transfer.id.to_string() } else { String::from_utf8(rest.to_vec()).ok()? };
    let balances = [debit, credit].map(|bytes| Some(i128::from_ne_bytes(*bytes)).filter(|value| *value != NO_BALANCE));
    Some((TransferRow { line: u64::from_ne_bytes(*line), key, transfer, date: entry.date }, balances))
}

fn duplicate(key: &str, first_line: u64) -> String {
    if first_line == 0 {
        "an earlier row has this id".into()
    } else {
        format!("id {key} is already on line {first_line}")
    }
}

fn temporary_file() -> String {
    format!("the rows can't be kept in a temporary file in {} (TMPDIR)", std::env::temp_dir().display())
}

#[cfg(test)]
mod tests;
