//! Parses the cells of one row into an account or a transfer.
//!
//! A *key* is an id as the source writes it. An error is the reason why the row is invalid, for the user.
//! A parsed record has spelling ids (`ids.rs`).

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, EFFECTIVE_TIME_MIN, Invalid, SharedFields, Text, Transfer, TransferFlags,
    TransferId,
};
use jangbu_program::table::{self, Defect};
use unicode_normalization::is_nfc;

use super::{
    AMOUNTS, FIELDS, Field, Origin, Table,
    columns::{Columns, Place},
    ids::{self, IdCell, OtherIds},
};
use crate::{
    export::columns::limit_in_cell,
    import::{
        amount, date,
        problem::{Problem, Record},
    },
    text,
};

/// What is wrong with text whose letters aren't composed, as the end of a sentence.
pub const NOT_NFC: &str = "isn't in Unicode normalization form NFC, so it differs from text that looks the same";

/// One row of a table, with what is needed to find and parse its fields.
pub(crate) struct Row<'a> {
    pub(super) cells: &'a table::Row,
    pub(super) columns: &'a Columns,
    pub(super) table: Table<'a>,
}

/// A transfer, with the other values of its row.
pub(crate) struct ParsedTransfer<'a> {
    pub(crate) transfer: Transfer,
    /// The amount, which is negative if it moves from the row's credit account to its debit account.
    pub(crate) signed_amount: i128,
    /// The row's time in nanoseconds since the Unix epoch, or 0 if the table has no column `timestamp`.
    pub(crate) date: u64,
    pub(crate) debit_account_key: &'a str,
    pub(crate) credit_account_key: &'a str,
    pub(crate) balances_after: BalancesAfter,
}

/// The balances that a row records for its transfer's debit and credit account, after the transfer.
pub(crate) struct BalancesAfter {
    pub(crate) debit: Option<i128>,
    pub(crate) credit: Option<i128>,
}

/// An account, with the sums that its row records.
pub(crate) struct ParsedAccount {
    pub(crate) account: Account,
    pub(crate) balance: Option<i128>,
    pub(crate) debits_pending: Option<i128>,
}

/// The direction in which a row moves money.
#[derive(Clone, Copy, PartialEq)]
enum Direction {
    /// The money moves from the row's debit account to its credit account.
    Forward,
    /// The money moves from the row's credit account to its debit account.
    Reverse,
}

/// The fields in which a row describes one of its two accounts.
struct Side {
    account_id: Field,
    balance_after: Field,
}

impl Row<'_> {
    pub(crate) fn line(&self) -> u64 {
        self.table.reported_line(self.cells.line())
    }

    /// Returns the id as the source writes it, or an empty string if ids are derived.
    pub(crate) fn key(&self) -> &str {
        if self.columns.id_from.is_empty() { self.text(Field::Id) } else { "" }
    }

    /// Returns the row's ledger, if that cell is valid.
    pub(crate) fn ledger(&self) -> Option<u32> {
        self.not_zero(Field::Ledger).ok()
    }

    /// Returns the journal entry that the row is a line of.
    pub(crate) fn journal(&self) -> Option<&str> {
        let journal = self.text(Field::Journal);
        if journal.is_empty() { None } else { Some(journal) }
    }

    /// Returns a warning if a text by which the record is found isn't normalized.
    pub(crate) fn not_normalized(&self) -> Option<Problem> {
        let field = [Field::Id, Field::Reference].into_iter().find(|field| !is_nfc(self.text(*field)))?;
        let reason =
            format!("{}: `{}` {NOT_NFC}; other rows with this problem aren't listed", field.name(), self.text(field));
        Some(Problem::invalid(self.table.record, self.line(), self.key(), reason))
    }

    /// Checks that the row is well-formed CSV with one cell for each column, and that each value has a named column.
    pub(super) fn check_cells(&self) -> Result<(), String> {
        let Columns { count, named_count, .. } = *self.columns;
        match self.cells.defect() {
            Some(Defect::NotUtf8 { column }) => return Err(self.encoding_error(column)),
            Some(defect @ Defect::SpansLines { .. }) => {
                return Err(format!("{defect}, or pass --multiline if the file has multi-line cells"));
            }
            Some(defect) => return Err(defect.to_string()),
            None => {}
        }
        // The reader counts cells only if the table has a header.
        if self.cells.cells_count() != count {
            return Err(Defect::CellsCount { cells: self.cells.cells_count(), columns: count }.to_string());
        }
        match (named_count..count).find(|column| !self.cells.get(*column).is_empty()) {
            Some(column) => Err(format!(
                "column {} has a value, but no name: name the column, or quote the cell that contains the separator",
                column + 1
            )),
            None => Ok(()),
        }
    }

    /// Returns the error for a query's cell that isn't UTF-8.
    fn encoding_error(&self, column: usize) -> String {
        let field = self.columns.places.iter().position(|place| matches!(place, Place::Column(at) if *at == column));
        format!(
            "{}: isn't valid UTF-8; convert this row's text from its original encoding, for example with \
             convert_from(convert(convert_to(COLUMN, 'SQL_ASCII'), 'LATIN1', 'UTF8'), 'SQL_ASCII')",
            field.map_or("a column", |field| FIELDS[field])
        )
    }

    /// Returns the spelling id and the other ids of each key of a `record` in this row that has other ids.
    pub(crate) fn other_ids(&self, record: Record) -> impl Iterator<Item = (u128, OtherIds)> {
        let fields: &'static [Field] = match (self.table.origin, self.table.record, record) {
            (Origin::Query, ..) | (_, Record::Account, Record::Transfer) => &[],
            (_, Record::Account, Record::Account) => &[Field::Id],
            (_, Record::Transfer, Record::Account) => &[Field::DebitAccountId, Field::CreditAccountId],
            (_, Record::Transfer, Record::Transfer) => &[Field::Id, Field::PendingId, Field::OriginalId],
        };
        fields.iter().filter_map(move |field| {
            let key = self.text(*field);
            let mut others = ids::other_ids_of_key(key, self.table.reading.text_ids)?;
            others.value = others.value.map_err(|reason| format!("{}: {reason}", field.name()));
            Some((ids::text_id(key), others))
        })
    }

    /// Returns the other ids of the cells that `--id-from` names, or `None` if the table has ids.
    pub(crate) fn other_derived_ids(&self) -> Option<OtherIds> {
        if self.columns.id_from.is_empty() {
            return None;
        }
        let mut cells = Vec::new();
        for part in &self.columns.id_from {
            cells.push(IdCell { text: self.text_at(&part.place), is_fixed: !matches!(part.place, Place::Column(_)) });
        }

        let reading = self.table.reading;
        let places = self.ledger().and_then(|ledger| reading.scale.of(ledger)).unwrap_or(0);
        let mut others = ids::other_ids_of_row(&cells, places, reading);
        others.value = others.value.map_err(|reason| format!("--id-from: {reason}"));
        Some(others)
    }

    /// Returns the account, with its recorded balance and pending debits.
    pub(crate) fn account(&self) -> Result<ParsedAccount, String> {
        let account = Account {
            id: AccountId(self.id(Field::Id)?),
            user_data_128: self.parsed(Field::UserData128, text::id)?.unwrap_or_default(),
            user_data_64: self.number(Field::UserData64)?,
            user_data_32: self.number(Field::UserData32)?,
            ledger: self.not_zero(Field::Ledger)?,
            code: self.not_zero(Field::Code)?,
            flags: self.parsed(Field::Flags, text::account_flags)?.unwrap_or_default(),
            text: self.reference_and_memo()?,
            ..Account::default()
        };
        if account.flags.contains(AccountFlags::FROZEN) {
            return Err(
                "flags: an account can't be created as `frozen`; add a transfer with the `freezing` flag instead"
                    .into(),
            );
        }
        Ok(ParsedAccount {
            account,
            balance: self.money(Field::Balance)?,
            debits_pending: self.money(Field::DebitsPending)?,
        })
    }

    /// Parses the row as a transfer. In a reverse row the two accounts change places, with their recorded balances.
    pub(crate) fn transfer(&self) -> Result<ParsedTransfer<'_>, String> {
        let (amount, direction_of_amount) = self.amount()?;
        let mut debit = Side { account_id: Field::DebitAccountId, balance_after: Field::DebitBalanceAfter };
        let mut credit = Side { account_id: Field::CreditAccountId, balance_after: Field::CreditBalanceAfter };
        let mut signed_amount = amount.0.cast_signed();
        if self.direction(direction_of_amount)? == Direction::Reverse {
            signed_amount = -signed_amount;
            std::mem::swap(&mut debit, &mut credit);
        }

        let flags = self.transfer_flags()?;
        let mut transfer = Transfer {
            id: TransferId(self.transfer_id()?),
            debit_account_id: AccountId(self.id(debit.account_id)?),
            credit_account_id: AccountId(self.id(credit.account_id)?),
            amount,
            user_data_32: self.number(Field::UserData32)?,
            timeout: self.number(Field::Timeout)?,
            ledger: self.not_zero(Field::Ledger)?,
            code: self.not_zero(Field::Code)?,
            flags,
            text: self.reference_and_memo()?,
            ..Transfer::default()
        };
        transfer.set_shared_fields(self.shared_fields(flags)?).map_err(|invalid| invalid.to_string())?;

        // These columns are optional, but a table that has one must fill it in every row.
        for field in [Field::Timestamp, Field::Position] {
            if self.has(field) && self.text(field).is_empty() {
                return Err(format!("{}: missing in this row", field.name()));
            }
        }
        Ok(ParsedTransfer {
            transfer,
            signed_amount,
            date: self.time(Field::Timestamp)?.unwrap_or_default(),
            debit_account_key: self.text(debit.account_id),
            credit_account_key: self.text(credit.account_id),
            balances_after: BalancesAfter {
                debit: self.money(debit.balance_after)?,
                credit: self.money(credit.balance_after)?,
            },
        })
    }

    /// Parses a transfer's flags, and refuses those that can't be imported.
    fn transfer_flags(&self) -> Result<TransferFlags, String> {
        let flags = self.parsed(Field::Flags, text::transfer_flags)?.unwrap_or_default();
        if flags.contains(TransferFlags::LINKED) && self.table.origin == Origin::Query {
            return Err("flags: omit `linked`, because the next row may belong to another transaction".into());
        }
        // What a balancing transfer moves would depend on when it arrives, and on which holds have expired by then.
        if flags.intersects(TransferFlags::BALANCING_DEBIT.with(TransferFlags::BALANCING_CREDIT)) {
            return Err(
                "flags: balancing transfers can't be imported: omit the flag, and specify the amount that moved".into(),
            );
        }
        Ok(flags)
    }

    fn time(&self, field: Field) -> Result<Option<u64>, String> {
        let Table { reading, origin, .. } = self.table;
        let declared_zone = || match origin {
            Origin::File => reading.declared_time_zones.get(&self.ledger()?),
            // A `timestamp` column often holds UTC, whatever the ledger's zone is, so a query must state the zone.
            Origin::Query => None,
        };
        let zone = reading.time_zone.as_ref().or_else(declared_zone);
        self.parsed(field, |text| date::read(text, reading.date_order, zone, origin))
    }

    /// Parses the fields that share their storage in a transfer's record.
    fn shared_fields(&self, flags: TransferFlags) -> Result<SharedFields, String> {
        let limit = match self.money(Field::Limit)? {
            Some(cell) if cell < 0 => return Err("limit: must not be negative".into()),
            Some(cell) => limit_in_cell(cell.unsigned_abs(), flags),
            None => None,
        };
        Ok(SharedFields {
            pending_id: TransferId(self.id_or_zero(Field::PendingId)?),
            original_id: TransferId(self.id_or_zero(Field::OriginalId)?),
            limit,
            user_data_128: self.parsed(Field::UserData128, text::id)?.unwrap_or_default(),
            closed_until: self.closed_until()?,
            effective_at: self.effective_at(flags)?,
            user_data_64: self.number(Field::UserData64)?,
        })
    }

    /// Parses the end of the period that the row closes. A row that closes none has an empty cell, or 0.
    fn closed_until(&self) -> Result<Option<u64>, String> {
        if self.text(Field::ClosedUntil) == "0" {
            return Ok(None);
        }
        let Some(closed_until) = self.time(Field::ClosedUntil)? else { return Ok(None) };
        // Rows are tried without their dates, so only this check keeps the ledger from burning the row's id.
        let date = self.time(Field::Timestamp)?.unwrap_or(u64::MAX);
        if !(EFFECTIVE_TIME_MIN..date).contains(&closed_until) {
            return Err("closed_until: must be after March 1973, and before the row's timestamp".into());
        }
        Ok(Some(closed_until))
    }

    /// Parses the time at which the row counts in reports. A row that counts at its timestamp has an empty cell.
    fn effective_at(&self, flags: TransferFlags) -> Result<Option<u64>, String> {
        // An export fills the column in every row, with the timestamp if the transfer isn't backdated.
        if self.columns.is_exported && !flags.contains(TransferFlags::BACKDATED) {
            return Ok(None);
        }
        let Some(effective_at) = self.time(Field::EffectiveAt)? else { return Ok(None) };
        if flags.intersects(TransferFlags::NOT_POSTING) {
            return Err("effective_at: must be empty for a pending transfer, a void or a control transfer".into());
        }
        // Rows are tried without their dates, so only this check keeps the ledger from burning the row's id.
        let date = self.time(Field::Timestamp)?.unwrap_or(u64::MAX);
        if !(EFFECTIVE_TIME_MIN..=date).contains(&effective_at) {
            return Err("effective_at: must be after March 1973, and not after the row's timestamp".into());
        }
        Ok(Some(effective_at))
    }

    fn has(&self, field: Field) -> bool {
        !matches!(self.columns.places[field as usize], Place::Absent)
    }

    fn text(&self, field: Field) -> &str {
        self.text_at(&self.columns.places[field as usize])
    }

    fn text_at<'s>(&'s self, place: &'s Place) -> &'s str {
        match place {
            Place::Absent => "",
            // In a database `'a '` is another value than `'a'`.
            Place::Column(column) if self.table.origin == Origin::Query => self.cells.untrimmed(*column),
            Place::Column(column) => self.cells.get(*column),
            Place::Value(value) => value,
        }
    }

    /// Parses a field's text with `parse`, and puts the field's name before an error. Returns `None` for empty text.
    fn parsed<T>(&self, field: Field, parse: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, String> {
        let text = self.text(field);
        if text.is_empty() {
            return Ok(None);
        }
        parse(text).map(Some).map_err(|reason| match self.table.reading.map.get(field.name()) {
            Some(column) => format!("{} (`{column}`): {reason}", field.name()),
            None => format!("{}: {reason}", field.name()),
        })
    }

    /// Parses a number. An empty or absent field is 0.
    fn number<N: TryFrom<u128> + Default>(&self, field: Field) -> Result<N, String> {
        let parse = |text: &str| N::try_from(text::number(text)?).map_err(|_| format!("{text} is out of range"));
        Ok(self.parsed(field, parse)?.unwrap_or_default())
    }

    fn not_zero<N: TryFrom<u128> + Default + PartialEq>(&self, field: Field) -> Result<N, String> {
        let number: N = self.number(field)?;
        if number == N::default() { Err(format!("{}: must not be zero", field.name())) } else { Ok(number) }
    }

    /// Parses an id that is optional. An empty or absent field is 0.
    fn id_or_zero(&self, field: Field) -> Result<u128, String> {
        Ok(self.parsed(field, |key| self.id_of_key(field, key))?.unwrap_or_default())
    }

    /// Returns a key's spelling id: the number itself if the key is canonical, and else its hash.
    ///
    /// A key has one id whatever the options, and `text_ids` only accepts more keys. If `007` meant 7 without that
    /// option, a file that is imported again with the option would be booked twice.
    fn id_of_key(&self, field: Field, key: &str) -> Result<u128, String> {
        if let Some(id) = ids::canonical_id(key) {
            return Ok(id);
        }
        if key == "0" && matches!(field, Field::PendingId | Field::OriginalId) {
            return Ok(0);
        }
        // White space may be part of the key, or padding that the application doesn't have.
        if key != key.trim() {
            return Err(format!(
                "`{key}` has leading or trailing whitespace: cast a char(n) column with `::text` to drop the padding, \
                 or map the value to another key"
            ));
        }
        let is_upper_case_uuid =
            self.table.origin == Origin::File && ids::other_ids_of_key(key, false).is_some_and(|ids| ids.value.is_ok());
        if self.table.reading.text_ids || is_upper_case_uuid {
            self.check_hashable(key)?;
            return Ok(ids::text_id(key));
        }
        // The two reserved ids pass here, so that `Row::id` can refuse them with a message that names the bounds.
        if let Ok(reserved @ (0 | u128::MAX)) = text::id(key) {
            return Ok(reserved);
        }

        let advice = match self.table.origin {
            Origin::Query => "a lower-case UUID; text ids require `text_ids = true`",
            Origin::File if is_text(key) => "a UUID; text ids require --text-ids",
            // An earlier import may have booked the row with another spelling of this number, so it must not be hashed.
            Origin::File => {
                ids::check_not_rounded(key)?;
                "a UUID; if a spreadsheet has reformatted it, use the original file"
            }
        };
        Err(format!("`{key}` is not an id: use a decimal number without leading zeros or {advice}"))
    }

    /// Parses an id that is required.
    fn id(&self, field: Field) -> Result<u128, String> {
        match self.id_or_zero(field)? {
            0 if self.text(field).is_empty() => match self.table.origin {
                Origin::File => Err(format!("{}: is empty", field.name())),
                Origin::Query => Err(format!("{}: is NULL", field.name())),
            },
            0 | u128::MAX => Err(format!("{}: must be between 1 and 2^128 - 2", field.name())),
            id => Ok(id),
        }
    }

    /// Returns the transfer's id: the field `id`, or the hash of the cells that `--id-from` names.
    ///
    /// The hash depends on nothing else, so a row that is imported again with other flags is refused, and not created
    /// twice.
    fn transfer_id(&self) -> Result<u128, String> {
        let parts = &self.columns.id_from;
        if parts.is_empty() {
            return self.id(Field::Id);
        }
        // An empty cell suggests a row of totals, which has no time or balance. An amount may be empty, because a row
        // fills only one of two amount columns.
        for (part, name) in parts.iter().zip(&self.table.reading.id_from) {
            if !part.is_amount && self.text_at(&part.place).is_empty() {
                return Err(format!("`{name}` is empty, but --id-from requires a value"));
            }
        }
        Ok(ids::derived_spelling_id(parts.iter().map(|part| self.text_at(&part.place))))
    }

    /// Refuses a file's key that is to be hashed to an id, unless it is in Unicode's normal form NFC.
    ///
    /// Editors change the form of text when they save a file, whose rows would then be booked again under other ids. A
    /// database keeps its keys as they are.
    fn check_hashable(&self, text: &str) -> Result<(), String> {
        if self.table.origin == Origin::File && !is_nfc(text) {
            return Err(format!(
                "`{text}` {NOT_NFC} and would get a different id: convert the file with `uconv -x nfc`"
            ));
        }
        Ok(())
    }

    /// Parses an amount or a balance into the smallest unit of the row's ledger. Returns `None` for an empty field.
    fn money(&self, field: Field) -> Result<Option<i128>, String> {
        let reading = self.table.reading;
        let ledger = self.number(Field::Ledger)?;
        let scale = reading.scale.of(ledger).ok_or_else(|| format!("ledger: `scale` doesn't list ledger {ledger}"))?;
        self.parsed(field, |text| {
            self.check_currency_code(ledger)?;
            if scale == 0 {
                self.check_minor_units(text, ledger)?;
            }
            match (self.table.origin, &reading.currency) {
                // PostgreSQL writes numbers in one notation, with as many zeros as their type has places.
                (Origin::Query, _) => {
                    text::decimal(text, scale).map_err(|reason| format!("{reason}; {}", advice_for_amount(text)))
                }
                (Origin::File, None) => amount::read(text, reading.notation, scale),
                (Origin::File, Some(currency)) => {
                    amount::read(&amount::without_currency(text, currency), reading.notation, scale)
                }
            }
        })
    }

    /// Refuses a `--currency` that has the form of an ISO 4217 code, and isn't the ledger's declared currency.
    fn check_currency_code(&self, ledger: u32) -> Result<(), String> {
        let reading = self.table.reading;
        let (Some(given), Some(declared)) = (&reading.currency, reading.declared_currencies.get(&ledger)) else {
            return Ok(());
        };
        let is_code = given.len() == 3 && given.bytes().all(|byte| byte.is_ascii_uppercase());
        if is_code && !given.eq_ignore_ascii_case(declared) {
            return Err(format!("--currency is {given}, but ledger {ledger} is declared in {declared}"));
        }
        Ok(())
    }

    /// Refuses a cell that is to be read as minor units, but is written in the currency of a ledger that is declared
    /// with decimals. Otherwise, `50.00` and `€50` would be booked as 50 cents.
    fn check_minor_units(&self, text: &str, ledger: u32) -> Result<(), String> {
        let reading = self.table.reading;
        let Some(decimals @ 1..) = reading.declared_decimals.get(&ledger).copied() else { return Ok(()) };
        let has_currency = reading.currency.as_deref().is_some_and(|currency| text.contains(currency));
        if !has_currency && !amount::has_decimal_separator(text, reading.notation) {
            return Ok(());
        }
        let advice = match self.table.origin {
            Origin::File => "specify --in-currency, or write minor units without a decimal separator or currency sign",
            Origin::Query => "set `in_currency = true` (--in-currency), or select minor units as an integer",
        };
        Err(format!("`{text}` is not in minor units, and ledger {ledger} has {decimals} decimals: {advice}"))
    }

    /// Returns the row's one amount, and the direction that the amount's sign or column gives it.
    fn amount(&self) -> Result<(Amount, Direction), String> {
        let mut amounts = Vec::with_capacity(AMOUNTS.len());
        for field in AMOUNTS {
            if let Some(amount) = self.money(field)? {
                amounts.push((field, amount));
            }
        }
        // Some files write 0 in the amount column that a row doesn't use.
        if amounts.len() > 1 {
            amounts.retain(|(_, amount)| *amount != 0);
        }
        let (field, amount) = match amounts[..] {
            [only] => only,
            [] => return Err("amount: missing in this row".into()),
            _ => return Err("amount: this row has more than one amount".into()),
        };

        if amount < 0 && field != Field::SignedAmount {
            return Err(self.negative_amount_error(field));
        }
        let is_reverse = amount < 0 || field == Field::ReverseAmount;
        let direction = if is_reverse { Direction::Reverse } else { Direction::Forward };
        Ok((Amount(amount.unsigned_abs()), direction))
    }

    fn negative_amount_error(&self, field: Field) -> String {
        let name = field.name();
        if self.has(Field::ReverseAmount) && self.table.origin == Origin::File {
            format!(
                "{name}: must not be negative. If outgoing amounts have a minus sign, use --map signed_amount=OUT \
                 --map amount=IN, with the statement's account as credit_account_id"
            )
        } else {
            format!("{name}: must not be negative; only `signed_amount` can be negative")
        }
    }

    /// Returns the direction that the direction column names, or `direction_of_amount` if the table has no such column.
    fn direction(&self, direction_of_amount: Direction) -> Result<Direction, String> {
        let Some(column) = self.columns.direction else { return Ok(direction_of_amount) };
        if direction_of_amount == Direction::Reverse {
            return Err("amount: already specifies a direction: omit --reverse-if and --forward-if".into());
        }

        let reading = self.table.reading;
        let cell = self.cells.get(column);
        let is_reverse = reading.reverse_if.iter().any(|(_, value)| value.trim() == cell);
        let is_forward = reading.forward_if.iter().any(|(_, value)| value.trim() == cell);
        match (is_reverse, is_forward) {
            (true, false) => Ok(Direction::Reverse),
            (false, true) => Ok(Direction::Forward),
            _ => Err(format!("the direction `{cell}` must be listed in exactly one of --reverse-if and --forward-if")),
        }
    }

    /// Returns the row's reference and memo. An error names the refused character, or else the length in bytes.
    fn reference_and_memo(&self) -> Result<Text, String> {
        let text = Text::new(self.text(Field::Reference), self.text(Field::Memo));
        text.map_err(|Invalid { field, reason }| {
            let value = self.text(if field == Field::Memo.name() { Field::Memo } else { Field::Reference });
            match value.chars().find(|character| Text::refuses(*character)) {
                Some(character) => format!("{field}: {reason}, but contains U+{:04X}", u32::from(character)),
                None => format!("{field}: {reason}, but has {}", value.len()),
            }
        })
    }
}

/// Returns the advice for a query's amount that can't be read. The text shows the column's type.
fn advice_for_amount(text: &str) -> &'static str {
    match text.parse::<f64>() {
        Err(_) => "if the column is of type money, cast it with `::numeric`",
        Ok(_) if text.contains('e') => {
            "a floating-point column may have lost precision, and a cast would lose more: map a column with an exact \
             numeric type"
        }
        Ok(_) => "an amount must be a number with at most `scale = N` decimal places",
    }
}

/// Returns whether a key can't be another spelling of a number or a UUID.
fn is_text(key: &str) -> bool {
    text::id(key).is_err() && key.chars().any(|character| character.is_alphabetic() && !character.is_ascii_hexdigit())
}
