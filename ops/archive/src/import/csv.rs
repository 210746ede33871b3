//! Parses transfers, and optionally accounts, from CSV files with a header line.
//!
//! | file | required columns | optional columns |
//! |---|---|---|
//! | transfers | `id` `debit_account_id` `credit_account_id` `amount` `ledger` `code` | `pending_id` `user_data_128` `user_data_64` `user_data_32` `timeout` `flags` `reference` `memo` |
//! | accounts | `id` `ledger` `code` | `user_data_128` `user_data_64` `user_data_32` `flags` `balance` `reference` `memo` |
//!
//! Ids are numbers from 1 to 2^128 - 2, in decimal or after `0x`, or UUIDs. Amounts are described in `amount.rs`. Flags are
//! names joined by `|`, or a number. `balance` is the expected balance after the import: credits less debits. Cells are
//! separated by commas, semicolons, tabs or `|`: by the one that separates the header into the columns that are needed.
//!
//! [`Reading`] finds transfers in files with other columns, too. A bank's statement of one account has amounts in both
//! directions. What moves from the credit to the debit account is in a second column, `reverse_amount`; or all amounts are in
//! `signed_amount`, and these are negative.
//!
//! Invariants
//! * What can be read in two ways is refused: an amount, two columns of one name, a value both in the file and on the command
//!   line, an account's id in two notations.
//! * No row is lost in a quoted cell: see `csv/quoting.rs`.

mod quoting;

use std::collections::BTreeMap;

use jangbu_ledger::{Account, AccountFlags, AccountId, Amount, Text, Transfer, TransferFlags, TransferId};
use ring::digest::{Context, SHA256};

use super::{
    amount::{self, Notation},
    plan::{File, Plan, RecordedBalance, RefusedRow},
};
use crate::text;

/// How to read the files. The columns are those of transfers; accounts have their own names.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// From a field's name to the name of its column.
    pub map: BTreeMap<String, String>,
    /// From a field's name to its value in every row.
    pub set: BTreeMap<String, String>,
    /// The columns, or fields of `set`, that ids are derived from; empty if the file has ids.
    pub id_from: Vec<String>,
    pub notation: Option<Notation>,
    /// Decimal places between the file's unit and the ledger's.
    pub scale: u32,
    /// Whether a quoted cell may span lines.
    pub multiline: bool,
}

pub const TRANSFER_FIELDS: &[&str] = &[
    "id",
    "debit_account_id",
    "credit_account_id",
    "ledger",
    "code",
    "amount",
    "reverse_amount",
    "signed_amount",
    "pending_id",
    "user_data_128",
    "user_data_64",
    "user_data_32",
    "timeout",
    "flags",
    "reference",
    "memo",
];
const ACCOUNT_FIELDS: &[&str] =
    &["id", "ledger", "code", "user_data_128", "user_data_64", "user_data_32", "flags", "balance", "reference", "memo"];
/// One of them is required.
const AMOUNTS: [&str; 3] = ["amount", "reverse_amount", "signed_amount"];

/// Rows that can't be imported are listed in `Plan::refused`.
pub fn plan(transfers: &str, accounts: Option<&str>, reading: &Reading) -> Plan {
    let mut plan = Plan { scale: reading.scale, ..Plan::default() };
    let mut notations = BTreeMap::new();
    if let Some(accounts) = accounts {
        let reading = Reading {
            notation: reading.notation,
            scale: reading.scale,
            multiline: reading.multiline,
            ..Reading::default()
        };
        let mut lines = BTreeMap::new();
        each_row(File::Accounts, accounts, &reading, &mut plan, |plan, line, row| {
            let (account, recorded) = account(row)?;
            check_notation(&mut notations, row, "id")?;
            if let Some(first) = lines.insert(account.id, line) {
                return Err(format!("id {} is already on line {first}", account.id));
            }
            plan.accounts.push((line, account.clone()));
            plan.recorded.extend(recorded.map(|balance| RecordedBalance { account_id: account.id, balance }));
            Ok(())
        });
    }
    // Ids must not depend on the order or the case in which columns are named, nor on how often.
    let mut reading = reading.clone();
    reading.id_from.sort_by_key(|name| name.to_lowercase());
    reading.id_from.dedup_by_key(|name| name.to_lowercase());
    let mut lines = BTreeMap::new();
    each_row(File::Transfers, transfers, &reading, &mut plan, |plan, line, row| {
        let transfer = transfer(row)?;
        check_notation(&mut notations, row, "debit_account_id")?;
        check_notation(&mut notations, row, "credit_account_id")?;
        match lines.insert(transfer.id, line) {
            Some(first) if !reading.id_from.is_empty() => {
                return Err(format!("the columns of --id-from are as on line {first}: name one more that differs"));
            }
            Some(first) => return Err(format!("id {} is already on line {first}", transfer.id)),
            None => {}
        }
        if is_padded(row.text("id")) {
            plan.padded_id.get_or_insert_with(|| row.text("id").to_string());
        }
        plan.rows_count += 1;
        plan.transfers.push((line, transfer));
        Ok(())
    });
    let padded = notations.into_values().find(|text| is_padded(text));
    plan.padded_id = padded.or(plan.padded_id.take());
    if plan.refused.is_empty() {
        check_ends(&mut plan);
    }
    plan
}

/// Refuses an account's id that is `12345` here and `0012345` there: the file's source may mean two accounts.
fn check_notation(notations: &mut BTreeMap<u128, String>, row: &Row, field: &str) -> Result<(), String> {
    let text = row.text(field);
    let first = notations.entry(row.id(field)?).or_insert_with(|| text.to_string());
    if first == text || !(is_padded(first) || is_padded(text)) {
        return Ok(());
    }
    Err(format!("{field}: `{text}` and `{first}` are the same number, so one account: write it in one way"))
}

fn is_padded(id: &str) -> bool {
    id.starts_with('0') && id.bytes().all(|byte| byte.is_ascii_digit())
}

/// Refuses files without rows, and a chain of linked rows that has no end.
fn check_ends(plan: &mut Plan) {
    let mut refuse = |file, line, reason: &str| plan.refused.push(RefusedRow { file, line, reason: reason.into() });
    if let Some((line, _)) = plan.accounts.last().filter(|(_, account)| account.flags.contains(AccountFlags::LINKED)) {
        refuse(File::Accounts, *line, "flags: `linked`, but no row follows");
    }
    match plan.transfers.last() {
        Some((line, transfer)) if transfer.flags.contains(TransferFlags::LINKED) => {
            refuse(File::Transfers, *line, "flags: `linked`, but no row follows");
        }
        None if plan.accounts.is_empty() => refuse(File::Transfers, 1, "no row follows the header"),
        _ => {}
    }
}

/// A record whose fields are found by name.
struct Row<'a> {
    record: &'a csv::StringRecord,
    columns: &'a Columns,
    reading: &'a Reading,
}

impl Row<'_> {
    /// Empty where there is neither a value for all rows nor one in this row.
    fn text(&self, field: &str) -> &str {
        let cell = || self.columns.fields.get(field).and_then(|&column| self.record.get(column));
        self.reading.set.get(field).map(String::as_str).or_else(cell).unwrap_or("")
    }

    /// `None` where the text is empty.
    fn parsed<T>(&self, field: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, String> {
        let text = self.text(field);
        if text.is_empty() {
            return Ok(None);
        }
        parse(text).map(Some).map_err(|reason| match self.reading.map.get(field) {
            Some(column) => format!("{field} (`{column}`): {reason}"),
            None => format!("{field}: {reason}"),
        })
    }

    fn number<N: TryFrom<u128> + Default>(&self, field: &str) -> Result<N, String> {
        let parse = |text: &str| N::try_from(text::number(text)?).map_err(|_| format!("{text} is out of range"));
        Ok(self.parsed(field, parse)?.unwrap_or_default())
    }

    fn not_zero<N: TryFrom<u128> + Default + PartialEq>(&self, field: &str) -> Result<N, String> {
        let number: N = self.number(field)?;
        if number == N::default() { Err(format!("{field}: must not be zero")) } else { Ok(number) }
    }

    fn id_or_zero(&self, field: &str) -> Result<u128, String> {
        Ok(self.parsed(field, text::id)?.unwrap_or_default())
    }

    fn id(&self, field: &str) -> Result<u128, String> {
        match self.id_or_zero(field)? {
            0 | u128::MAX => Err(format!("{field}: must lie between 1 and 2^128 - 2")),
            id => Ok(id),
        }
    }

    fn money(&self, field: &str) -> Result<Option<i128>, String> {
        self.parsed(field, |text| amount::read(text, self.reading.notation, self.reading.scale))
    }

    fn reference_and_memo(&self) -> Result<Text, String> {
        let text = Text::new(self.text("reference"), self.text("memo"));
        text.map_err(|invalid| format!("{}: {}", invalid.field, invalid.reason))
    }

    /// The amount, and whether it moves from the credit to the debit account.
    fn amount(&self) -> Result<(Amount, bool), String> {
        let mut amounts = Vec::with_capacity(AMOUNTS.len());
        for field in AMOUNTS {
            amounts.extend(self.money(field)?.map(|amount| (field, amount)));
        }
        if amounts.len() > 1 {
            amounts.retain(|(_, amount)| *amount != 0);
        }
        match amounts[..] {
            [(field, amount)] if amount >= 0 || field == "signed_amount" => {
                Ok((Amount(amount.unsigned_abs()), amount < 0 || field == "reverse_amount"))
            }
            [(field, _)] => Err(format!("{field}: must not be negative; only a `signed_amount` can be")),
            [] => Err("amount: this row has none".into()),
            _ => Err("amount: this row has more than one".into()),
        }
    }

    /// The id, or the first half of the SHA-256 of the cells that it is derived from, each after its length. It depends on
    /// nothing else: a row that is imported again with other flags is refused, and not created twice.
    fn transfer_id(&self) -> Result<u128, String> {
        if self.reading.id_from.is_empty() {
            return self.id("id");
        }
        let mut hash = Context::new(&SHA256);
        for (name, column) in self.reading.id_from.iter().zip(&self.columns.id_from) {
            let cell = column.map_or_else(|| self.text(name), |column| &self.record[column]);
            let is_amount = column
                .is_some_and(|column| AMOUNTS.iter().any(|field| self.columns.fields.get(field) == Some(&column)));
            // A row of totals has no time or balance. One of two amounts is always empty.
            if cell.is_empty() && !is_amount {
                return Err(format!("`{name}` is empty, and --id-from needs it"));
            }
            hash.update(&(cell.len() as u64).to_be_bytes());
            hash.update(cell.as_bytes());
        }
        let half = hash.finish().as_ref()[..16].try_into().expect("SHA-256 has 32 bytes");
        Ok(u128::from_be_bytes(half))
    }
}

fn each_row(
    file: File,
    content: &str,
    reading: &Reading,
    plan: &mut Plan,
    mut take: impl FnMut(&mut Plan, u64, &Row) -> Result<(), String>,
) {
    let (mut reader, separator, columns) = match open(file, content, reading) {
        Ok(opened) => opened,
        Err(reason) => return plan.refused.push(RefusedRow { file, line: 1, reason }),
    };
    let mut source = quoting::Source::new(content, separator, reading.multiline);
    if let (line, Err(reason)) = source.check_to(reader.position().byte()) {
        return plan.refused.push(RefusedRow { file, line, reason });
    }
    let mut record = csv::StringRecord::new();
    while let Some(read) = reader.read_record(&mut record).map(|is_there| is_there.then_some(())).transpose() {
        let (line, quoting) = source.check_to(reader.position().byte());
        let taken = read.map_err(|error| error.to_string()).and(quoting).and_then(|()| match record.len() {
            // Spreadsheets leave such rows at the end.
            _ if record.iter().all(str::is_empty) => Ok(()),
            count if count == columns.count => take(plan, line, &Row { record: &record, columns: &columns, reading }),
            count => Err(format!(
                "{count} cells under {} columns; a cell that contains the separator needs quotes: \"12,500\"",
                columns.count
            )),
        });
        if let Err(reason) = taken {
            plan.refused.push(RefusedRow { file, line, reason });
        }
    }
    plan.unused_columns.extend(columns.unused);
}

/// Finds the separator by which the header has the columns that are needed. No header has them by two.
fn open<'a>(file: File, content: &'a str, reading: &Reading) -> Result<(csv::Reader<&'a [u8]>, u8, Columns), String> {
    let (mut most, mut refused) = (0, "the file is empty".to_string());
    for separator in *b",;\t|" {
        let mut builder = csv::ReaderBuilder::new();
        builder.delimiter(separator).trim(csv::Trim::All).flexible(true);
        let mut reader = builder.from_reader(content.as_bytes());
        let header = reader.headers().map_err(|error| error.to_string())?;
        match Columns::find(file, header, reading) {
            Ok(columns) => return Ok((reader, separator, columns)),
            Err(reason) if header.len() > most => (most, refused) = (header.len(), reason),
            Err(_) => {}
        }
    }
    Err(refused)
}

/// Where a file has its fields.
struct Columns {
    fields: BTreeMap<&'static str, usize>,
    /// In the order of `Reading::id_from`; `None` for a field of `Reading::set`.
    id_from: Vec<Option<usize>>,
    unused: Vec<String>,
    count: usize,
}

impl Columns {
    fn find(file: File, header: &csv::StringRecord, reading: &Reading) -> Result<Columns, String> {
        let (known, required) = match file {
            File::Transfers => (TRANSFER_FIELDS, &TRANSFER_FIELDS[..5]),
            File::Accounts => (ACCOUNT_FIELDS, &ACCOUNT_FIELDS[..3]),
        };
        let (mut fields, mut id_from, mut missing) = (BTreeMap::new(), Vec::new(), Vec::new());
        for name in &reading.id_from {
            match column(header, name)? {
                None if !reading.set.contains_key(name) => missing.push(name.as_str()),
                column => id_from.push(column),
            }
        }
        for (field, name) in &reading.map {
            let field =
                known.iter().find(|known| *known == field).ok_or_else(|| format!("there is no field `{field}`"))?;
            match column(header, name)? {
                Some(column) => _ = fields.insert(*field, column),
                None => missing.push(name),
            }
        }
        let is_set = |field: &str| reading.set.contains_key(field) || (field == "id" && !reading.id_from.is_empty());
        let is_made_for_import = reading.map.is_empty() && reading.set.is_empty() && reading.id_from.is_empty();
        for field in known.iter().filter(|field| !reading.map.contains_key(**field)) {
            // A bank's text may be personal data, which can't be erased from the ledger: it is loaded only by --map.
            if !is_made_for_import && matches!(*field, "reference" | "memo") {
                continue;
            }
            // A column that --map or --id-from names is not also the field of its name.
            let is_taken = |column: &usize| {
                fields.values().any(|taken| taken == column) || (*field == "id" && id_from.contains(&Some(*column)))
            };
            match column(header, field)?.filter(|column| !is_taken(column)) {
                Some(_) if is_set(field) => {
                    return Err(format!(
                        "{field} is a column of the file and given by --set or --id-from: \
                         leave those out, or rename the column"
                    ));
                }
                Some(column) => _ = fields.insert(*field, column),
                None if required.contains(field) && !is_set(field) => missing.push(field),
                None => {}
            }
        }
        if file == File::Transfers && !AMOUNTS.iter().any(|field| fields.contains_key(field) || is_set(field)) {
            missing.push("amount");
        }
        if !missing.is_empty() {
            let advice = match file {
                File::Accounts => "",
                File::Transfers => {
                    ". To name a column: --map id=COLUMN; a value for all rows: --set ledger=700; the columns that make an id: \
                     --id-from COLUMN. `jangbu import --help` shows how to load a bank's statement"
                }
            };
            let there = quoted(header.iter());
            return Err(format!(
                "there is no column {}; the header, which is the first line, has {there}{advice}",
                quoted(missing)
            ));
        }
        let is_used = |column: &usize| id_from.contains(&Some(*column)) || fields.values().any(|used| used == column);
        let unused: Vec<String> =
            (0..header.len()).filter(|column| !is_used(column)).map(|column| header[column].to_string()).collect();
        match unused.first() {
            // The name is misspelt.
            Some(name) if is_made_for_import => {
                Err(format!("column `{name}` is unknown; there are: {}", known.join(", ")))
            }
            _ => Ok(Columns { fields, id_from, unused, count: header.len() }),
        }
    }
}

/// The column of this name, in capitals or not.
fn column(header: &csv::StringRecord, name: &str) -> Result<Option<usize>, String> {
    let name = name.trim().to_lowercase();
    let mut found = (0..header.len()).filter(|column| header[*column].to_lowercase() == name);
    match (found.next(), found.next()) {
        (Some(first), Some(second)) => {
            Err(format!("columns {} and {} are both called `{name}`: rename one in the file", first + 1, second + 1))
        }
        (first, _) => Ok(first),
    }
}

fn quoted<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn transfer(row: &Row) -> Result<Transfer, String> {
    let (amount, is_reverse) = row.amount()?;
    let (debit, credit) = (AccountId(row.id("debit_account_id")?), AccountId(row.id("credit_account_id")?));
    let (debit_account_id, credit_account_id) = if is_reverse { (credit, debit) } else { (debit, credit) };
    let flags = row.parsed("flags", text::transfer_flags)?.unwrap_or_default();
    if flags.contains(TransferFlags::SETTING_LIMIT) && row.text("user_data_128").is_empty() {
        return Err("user_data_128: `setting_limit` needs the new limit here, in the ledger's unit".into());
    }
    Ok(Transfer {
        id: TransferId(row.transfer_id()?),
        debit_account_id,
        credit_account_id,
        amount,
        pending_id: TransferId(row.id_or_zero("pending_id")?),
        user_data_128: row.id_or_zero("user_data_128")?,
        user_data_64: row.number("user_data_64")?,
        user_data_32: row.number("user_data_32")?,
        timeout: row.number("timeout")?,
        ledger: row.not_zero("ledger")?,
        code: row.not_zero("code")?,
        flags,
        timestamp: 0,
        text: row.reference_and_memo()?,
    })
}

fn account(row: &Row) -> Result<(Account, Option<i128>), String> {
    let account = Account {
        id: AccountId(row.id("id")?),
        user_data_128: row.id_or_zero("user_data_128")?,
        user_data_64: row.number("user_data_64")?,
        user_data_32: row.number("user_data_32")?,
        ledger: row.not_zero("ledger")?,
        code: row.not_zero("code")?,
        flags: row.parsed("flags", text::account_flags)?.unwrap_or_default(),
        text: row.reference_and_memo()?,
        ..Account::default()
    };
    if account.flags.contains(AccountFlags::FROZEN) {
        return Err("flags: an account can't be created `frozen`; add a transfer with the flag `freezing`".into());
    }
    Ok((account, row.money("balance")?))
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{AccountFlags, TransferFlags};

    use super::*;

    fn reasons(plan: &Plan) -> Vec<(u64, &str)> {
        plan.refused.iter().map(|row| (row.line, row.reason.as_str())).collect()
    }

    #[test]
    fn transfers_and_accounts_are_read_by_the_names_of_their_columns() {
        let plan = plan(
            "code,ledger,amount,credit_account_id,debit_account_id,id,flags\n9,1,2.50,20,10,0x1f,pending\n",
            Some("id,ledger,code,flags,balance\n10,1,3,history,-2.50\n20,1,3,,2.50\n"),
            &Reading { scale: 2, ..Reading::default() },
        );
        assert_eq!(reasons(&plan), []);
        assert_eq!((plan.accounts.len(), plan.accounts[0].1.flags), (2, AccountFlags::HISTORY));
        assert_eq!(plan.recorded[0], RecordedBalance { account_id: AccountId(10), balance: -250 });
        let (line, transfer) = &plan.transfers[0];
        assert_eq!((*line, transfer.id, transfer.amount, transfer.code), (2, TransferId(31), Amount(250), 9));
        assert_eq!(transfer.flags, TransferFlags::PENDING);
    }

    #[test]
    fn totals_and_end_balances_are_exact_sums_also_below_zero() {
        let plan = plan(
            "id,debit_account_id,credit_account_id,amount,ledger,code\n1,10,20,100.00,7,1\n2,20,30,2000.00,7,1\n",
            Some("id,ledger,code,balance\n10,7,1,-100.00\n20,7,1,-1900.00\n30,7,1,2000.10\n"),
            &Reading { scale: 2, ..Reading::default() },
        );
        let totals = plan.control_totals();
        assert_eq!((totals.rows, totals.accounts, totals.transfers), (2, 3, 2));
        assert_eq!(
            (totals.ledgers[0].ledger, totals.ledgers[0].transfers, &*totals.ledgers[0].amount),
            (7, 2, "210000")
        );
        let sums = plan.sums().unwrap();
        assert_eq!(sums[&AccountId(20)].balance(), Some(-190_000));
        assert_eq!(sums.values().map(|sums| sums.balance().unwrap()).sum::<i128>(), 0, "debits equal credits");
        let differ = plan.end_balances_that_differ(&sums);
        let [differs] = &differ[..] else { panic!("one differs") };
        assert_eq!((&*differs.account_id, &*differs.balance, &*differs.difference), ("30", "2000.00", "0.10"));
    }

    #[test]
    fn a_map_finds_fields_under_other_names_and_ignores_the_rest() {
        let map = [("id", "nr"), ("amount", "betrag")].map(|(field, column)| (field.into(), column.into())).into();
        let plan = plan(
            "nr,debit_account_id,credit_account_id,betrag,ledger,code,note\n1,10,20,5,1,1,hello\n",
            None,
            &Reading { map, ..Reading::default() },
        );
        assert_eq!(reasons(&plan), []);
        assert_eq!(plan.transfers[0].1.amount, Amount(5));
    }

    #[test]
    fn each_row_that_cannot_be_loaded_is_named_with_its_reason() {
        let header = "id,debit_account_id,credit_account_id,amount,ledger,code\n";
        for (row, reason) in [
            ("0,10,20,1,1,1", "id: must lie between 1 and 2^128 - 2"),
            ("1,10,20,0.5,1,1", "amount: `0.5` has more than 0 decimal places"),
            ("1,10,20,-5,1,1", "amount: must not be negative; only a `signed_amount` can be"),
            ("1,10,20,,1,1", "amount: this row has none"),
            (
                "1,10,20,12,500,1,1",
                "7 cells under 6 columns; a cell that contains the separator needs quotes: \"12,500\"",
            ),
            ("1,10,20,5,1,1,", "7 cells under 6 columns; a cell that contains the separator needs quotes: \"12,500\""),
            ("1,10,20,5,0,1", "ledger: must not be zero"),
            ("1,10,20,5,1,65536", "code: 65536 is out of range"),
        ] {
            let plan = plan(&format!("{header}{row}\n"), None, &Reading::default());
            assert_eq!(reasons(&plan), [(2, reason)]);
        }
    }

    #[test]
    fn a_missing_or_a_misspelt_column_is_refused() {
        let missing = plan("id,amount\n1,2\n", None, &Reading::default());
        assert!(missing.refused[0].reason.contains("no column `debit_account_id`"));
        let misspelt =
            plan("id,debit_account_id,credit_account_id,amount,ledger,code,flag\n", None, &Reading::default());
        assert!(misspelt.refused[0].reason.contains("column `flag` is unknown"));
    }

    #[test]
    fn an_id_used_twice_is_refused_the_second_time() {
        let header = "id,debit_account_id,credit_account_id,amount,ledger,code\n";
        let plan = plan(&format!("{header}1,10,20,5,1,1\n1,10,20,5,1,1\n"), None, &Reading::default());
        assert_eq!(reasons(&plan), [(3, "id 1 is already on line 2")]);
    }

    const HEADER: &str = "id,debit_account_id,credit_account_id,amount,ledger,code\n";

    fn of(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(field, value)| (field.to_string(), value.to_string())).collect()
    }

    /// One account's view, as banks write it: no ids, no ledger, a column for each direction, newest first, a row without cells.
    const STATEMENT: &str = "거래일자;적요;출금액;입금액;잔액\n\
        2026-12-02;coffee;\"4,500\";0;\"8,000\"\n2026-12-01;salary;;\"12,500\";\"12,500\"\n;;;;\n";

    fn statement_reading() -> Reading {
        Reading {
            map: of(&[("amount", "출금액"), ("reverse_amount", "입금액")]),
            set: of(&[("debit_account_id", "41"), ("credit_account_id", "9000"), ("ledger", "410"), ("code", "1")]),
            id_from: ["debit_account_id", "거래일자", "잔액"].map(String::from).to_vec(),
            notation: Some("1,234.56".parse().unwrap()),
            ..Reading::default()
        }
    }

    #[test]
    fn a_bank_statement_is_loaded_from_the_view_of_its_account() {
        let plan_of = |statement: &str| plan(statement, None, &statement_reading());
        let plan = plan_of(STATEMENT);
        assert_eq!(reasons(&plan), []);
        assert_eq!(plan.unused_columns, ["적요"]);
        let moved: Vec<_> = plan
            .transfers
            .iter()
            .map(|(_, row)| (row.debit_account_id.0, row.credit_account_id.0, row.amount.0, row.ledger))
            .collect();
        assert_eq!(moved, [(41, 9000, 4_500, 410), (9000, 41, 12_500, 410)]);

        let ids = |plan: &Plan| plan.transfers.iter().map(|(_, row)| row.id).collect::<Vec<_>>();
        let longer = plan_of(&STATEMENT.replace("잔액\n", "잔액\n2026-12-03;rent;100;;\"7,900\"\n"));
        assert_eq!(ids(&longer)[1..], ids(&plan), "a row keeps its id in the next statement");
        let totals = plan_of(&STATEMENT.replace(";;;;", "total;;\"4,500\";;"));
        assert_eq!(reasons(&totals), [(4, "`잔액` is empty, and --id-from needs it")]);
        let both = plan_of(&STATEMENT.replace(";0;", ";1;"));
        assert_eq!(reasons(&both), [(2, "amount: this row has more than one")]);
        let twice = plan_of(&STATEMENT.replace(";;;;", "2026-12-01;fee;10;;\"12,500\""));
        assert_eq!(reasons(&twice), [(4, "the columns of --id-from are as on line 3: name one more that differs")]);
    }

    #[test]
    fn text_is_read_by_name_but_from_a_statement_only_by_a_map() {
        let text = |file: &str, reading: Reading| plan(file, None, &reading).transfers.remove(0).1.text;
        let file = HEADER.replace("code", "code,reference,memo") + "1,2,3,4,1,1,A-17,\"a, b\"\n";
        assert_eq!(text(&file, Reading::default()), Text::new("A-17", "a, b").unwrap());
        let long = plan(&file.replace("A-17", &"r".repeat(65)), None, &Reading::default());
        assert_eq!(reasons(&long), [(2, "reference: must not be longer than 64 bytes of UTF-8")]);
        let (statement, mut reading) = (STATEMENT.replace("적요", "Memo"), statement_reading());
        assert_eq!(text(&statement, reading.clone()), Text::NONE);
        reading.map.insert("memo".into(), "Memo".into());
        assert_eq!(text(&statement, reading).memo(), "coffee");
    }

    #[test]
    fn a_freeze_or_a_limit_that_would_be_lost_is_refused() {
        let refused =
            |transfers: &str, accounts| plan(transfers, accounts, &Reading::default()).refused.remove(0).reason;
        assert!(refused(HEADER, Some("id,ledger,code,flags\n1,1,1,frozen\n")).contains("`freezing`"));
        assert!(refused(HEADER, Some("id,ledger,code,limit\n1,1,1,5\n")).contains("`limit` is unknown"));
        let unset = HEADER.replace("code", "code,flags") + "1,2,3,0,1,1,setting_limit\n";
        assert!(refused(&unset, None).starts_with("user_data_128"));
    }

    #[test]
    fn derived_ids_ignore_the_order_case_and_repetition_of_names() {
        let id = |names: &[&str]| {
            let id_from = names.iter().map(|name| name.to_string()).collect();
            let statement = STATEMENT.replace("거래일자", "Date").replace("잔액", "Rest");
            plan(&statement, None, &Reading { id_from, ..statement_reading() }).transfers[0].1.id
        };
        let expected = id(&["debit_account_id", "Date", "Rest"]);
        assert_eq!(id(&["Rest", "Date", "debit_account_id"]), expected);
        assert_eq!(id(&["date", "Rest", "debit_account_id", "DATE"]), expected);
    }

    #[test]
    fn a_stray_quote_hides_no_rows() {
        let read = |texts: [&str; 3], end: &str, multiline| {
            let rows = texts.iter().zip(1..).map(|(text, id)| format!("{id},10,20,5,1,{text}{end}"));
            let file: String = [HEADER.replace("code\n", "text") + end].into_iter().chain(rows).collect();
            let plan = plan(&file, None, &Reading { set: of(&[("code", "1")]), multiline, ..Reading::default() });
            (plan.transfers.len(), plan.refused.first().map(|row| (row.line, row.reason.clone())).unwrap_or_default())
        };
        for end in ["\n", "\r\n", "\r"] {
            for (texts, multiline, why) in [
                (["pay", "\"pizza 12 inch", "fuel"], false, "is never closed"),
                (["pay", "\"pizza 12 inch", "fuel"], true, "is never closed"),
                (["pay", "\"pizza", "12\""], false, "spans lines 3 to 4"),
                (["pay", "\"pizza", "\"big\" fee"], true, "spans lines 3 to 4"),
            ] {
                let (_, (line, reason)) = read(texts, end, multiline);
                assert!(line == 3 && reason.contains(why), "{texts:?} {end:?}: line {line}: {reason}");
            }
            assert_eq!(read(["\"two\nlines\"", "12\" pizza", "\"a \"\"b\"\"\""], end, true), (3, Default::default()));
        }
        let header = format!("{},\"text\n1,10,20,5,1,1,a\"\n2,10,20,5,1,1,b\n", HEADER.trim_end());
        let refused = plan(&header, None, &Reading { set: of(&[("timeout", "0")]), ..Reading::default() });
        assert!(refused.refused[0].reason.contains("spans lines 1 to 2"), "{:?}", refused.refused);
    }

    #[test]
    fn a_signed_amount_moves_in_both_directions() {
        let reading = Reading {
            map: of(&[("signed_amount", "Amount")]),
            set: of(&[("debit_account_id", "9000"), ("credit_account_id", "41"), ("ledger", "1"), ("code", "1")]),
            scale: 2,
            ..Reading::default()
        };
        let plan = plan("ID\tAmount\n1\t10.00\n2\t-2.50\n", None, &reading);
        assert_eq!(reasons(&plan), []);
        let debits: Vec<_> = plan.transfers.iter().map(|(_, row)| (row.debit_account_id.0, row.amount.0)).collect();
        assert_eq!(debits, [(9000, 1_000), (41, 250)]);
    }

    #[test]
    fn ambiguous_columns_are_refused() {
        let reading = |map, set| Reading { map, set, ..Reading::default() };
        let twice = "id,debit_account_id,credit_account_id,금액,금액 ,ledger,code\n1,2,3,4,5,1,1\n";
        let refused = plan(twice, None, &reading(of(&[("amount", "금액")]), of(&[])));
        assert_eq!(reasons(&refused), [(1, "columns 4 and 5 are both called `금액`: rename one in the file")]);
        let capitals = plan(&HEADER.replace("code", "code,Amount"), None, &Reading::default());
        assert!(capitals.refused[0].reason.contains("columns 4 and 7 are both called `amount`"));
        let set = plan(HEADER, None, &reading(of(&[]), of(&[("ledger", "410")])));
        assert!(set.refused[0].reason.contains("ledger is a column of the file and given by --set"));
    }

    #[test]
    fn an_account_under_two_notations_is_refused_and_leading_zeros_are_named() {
        let accounts = |ids: [&str; 2]| format!("id,ledger,code\n{},1,1\n{},1,1\n", ids[0], ids[1]);
        for ids in [
            ["12345", "0012345"],
            ["0012345", "12345"],
            ["012", "0012"],
            ["31", "0x1f"],
            ["7", "7"],
            ["0x0f", "00000000-0000-0000-0000-00000000000f"],
        ] {
            let refused = plan(HEADER, Some(&accounts(ids)), &Reading::default());
            assert_eq!((refused.refused.len(), refused.refused[0].line), (1, 3), "{ids:?}");
        }
        let across =
            plan(&format!("{HEADER}1,0012345,2,5,1,1\n"), Some(&accounts(["12345", "2"])), &Reading::default());
        assert!(reasons(&across)[0].1.contains("`0012345` and `12345` are the same number"));
        let padded =
            plan(&format!("{HEADER}1,0012345,2,5,1,1\n"), Some(&accounts(["0012345", "2"])), &Reading::default());
        assert_eq!((reasons(&padded), padded.padded_id.as_deref()), (vec![], Some("0012345")));
    }

    #[test]
    fn an_incomplete_file_or_header_is_reported() {
        let refused = |transfers: &str| plan(transfers, None, &Reading::default()).refused.remove(0).reason;
        assert_eq!(refused(""), "the file is empty");
        assert_eq!(refused(HEADER), "no row follows the header");
        assert_eq!(refused(&format!("{HEADER},,,,,\n,,\n")), "no row follows the header");
        let linked = HEADER.replace("code", "code,flags") + "1,2,3,4,1,1,linked\n";
        assert_eq!(refused(&linked), "flags: `linked`, but no row follows");
        let statement = refused(STATEMENT);
        assert!(
            statement.contains("`id`, `debit_account_id`") && statement.contains("has `거래일자`, `적요`"),
            "{statement}"
        );
    }

    #[test]
    fn the_separator_is_the_one_that_gives_the_columns() {
        for separator in [",", ";", "\t", "|"] {
            let file = format!("\u{feff}{HEADER}1,10,20,5,1,1\n").replace(',', separator);
            let plan = plan(&file, None, &Reading::default());
            assert_eq!((reasons(&plan), plan.transfers.len()), (vec![], 1), "{separator}");
        }
    }
}
