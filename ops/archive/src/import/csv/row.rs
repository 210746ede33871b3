//! Parses the cells of one row into an account or a transfer.

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, Invalid, SharedFields, Text, Transfer, TransferFlags, TransferId,
};
use ring::digest::{Context, SHA256};
use unicode_normalization::is_nfc;

use super::{
    AMOUNTS, FIELDS, Field, Origin, Table,
    columns::{Columns, Place},
    records::Cells,
};
use crate::{
    export::columns::limit_in_cell,
    import::{amount, date, problem::Problem},
    text,
};

/// What is wrong with text whose letters aren't composed, as the end of a sentence.
pub const NOT_NFC: &str = "isn't in Unicode's normal form NFC, so it differs from text that looks the same";

pub(crate) struct Row<'a> {
    pub(super) cells: &'a Cells,
    pub(super) columns: &'a Columns,
    pub(super) table: Table<'a>,
}

/// A transfer, and what else its row has. The pairs are of the transfer's debit and credit account.
pub(crate) struct Parsed<'a> {
    pub(crate) transfer: Transfer,
    /// The amount, which is negative if it moves from the row's credit account to its debit account.
    pub(crate) signed_amount: i128,
    pub(crate) date: u64,
    pub(crate) account_keys: [&'a str; 2],
    pub(crate) balances_after: [Option<i128>; 2],
}

impl Row<'_> {
    pub(crate) fn line(&self) -> u64 {
        self.table.origin.choose(self.cells.line, 0)
    }

    /// The id as the source writes it; empty if it is derived.
    pub(crate) fn key(&self) -> &str {
        if self.columns.id_from.is_empty() { self.text(Field::Id) } else { "" }
    }

    /// Returns the journal entry that the row is a line of.
    pub(crate) fn journal(&self) -> Option<&str> {
        Some(self.text(Field::Journal)).filter(|journal| !journal.is_empty())
    }

    /// Returns a warning if a text by which the record is found isn't normalized.
    pub(crate) fn not_normalized(&self) -> Option<Problem> {
        let field = [Field::Id, Field::Reference].into_iter().find(|field| !is_nfc(self.text(*field)))?;
        let reason = format!("{}: `{}` {NOT_NFC}; other such rows aren't listed", field.name(), self.text(field));
        Some(Problem::invalid(self.table.record, self.line(), self.key(), reason))
    }

    /// Returns what is wrong with a query's row that isn't UTF-8.
    pub(super) fn encoding_defect(&self) -> Option<String> {
        let column = self.cells.not_utf8?;
        let field = self.columns.places.iter().position(|place| matches!(place, Place::Column(at) if *at == column));
        Some(format!(
            "{}: isn't UTF-8; convert this row's text from its encoding, as in \
             convert_from(convert(convert_to(COLUMN, 'SQL_ASCII'), 'LATIN1', 'UTF8'), 'SQL_ASCII')",
            field.map_or("a column", |field| FIELDS[field])
        ))
    }

    /// Returns the account, with its recorded balance and pending debits.
    pub(crate) fn account(&self) -> Result<(Account, [Option<i128>; 2]), String> {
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
            return Err("flags: an account can't be created `frozen`; add a transfer with the flag `freezing`".into());
        }
        Ok((account, [self.money(Field::Balance)?, self.money(Field::DebitsPending)?]))
    }

    pub(crate) fn transfer(&self) -> Result<Parsed<'_>, String> {
        let (amount, is_reverse) = self.amount()?;
        let mut sides =
            [(Field::DebitAccountId, Field::DebitBalanceAfter), (Field::CreditAccountId, Field::CreditBalanceAfter)];
        let mut signed_amount = amount.0.cast_signed();
        if self.is_reverse(is_reverse)? {
            signed_amount = -signed_amount;
            sides.reverse();
        }
        let [(debit, debit_balance), (credit, credit_balance)] = sides;
        let flags = self.parsed(Field::Flags, text::transfer_flags)?.unwrap_or_default();
        if flags.contains(TransferFlags::LINKED) && self.table.origin == Origin::Query {
            return Err("flags: leave `linked` out: the next row can be of another transaction".into());
        }
        // What it moves would depend on when it arrives, and on which holds have expired by then.
        if flags.intersects(TransferFlags::BALANCING_DEBIT.with(TransferFlags::BALANCING_CREDIT)) {
            return Err("flags: a row can't be balancing: leave the flag out, and write the amount that moved".into());
        }
        let mut transfer = Transfer {
            id: TransferId(self.transfer_id()?),
            debit_account_id: AccountId(self.id(debit)?),
            credit_account_id: AccountId(self.id(credit)?),
            amount,
            user_data_64: self.number(Field::UserData64)?,
            user_data_32: self.number(Field::UserData32)?,
            timeout: self.number(Field::Timeout)?,
            ledger: self.not_zero(Field::Ledger)?,
            code: self.not_zero(Field::Code)?,
            flags,
            text: self.reference_and_memo()?,
            ..Transfer::default()
        };
        transfer.set_shared_fields(self.shared_fields(flags)?).map_err(|invalid| invalid.to_string())?;
        let is_empty = |field: &Field| self.has(*field) && self.text(*field).is_empty();
        if let Some(field) = [Field::Timestamp, Field::Position].into_iter().find(is_empty) {
            return Err(format!("{}: this row has none", field.name()));
        }
        let reading = self.table.reading;
        let date = self
            .parsed(Field::Timestamp, |text| date::read(text, reading.dates, reading.utc_offset, self.table.origin))?;
        Ok(Parsed {
            transfer,
            signed_amount,
            date: date.unwrap_or_default(),
            account_keys: [self.text(debit), self.text(credit)],
            balances_after: [self.money(debit_balance)?, self.money(credit_balance)?],
        })
    }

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
        })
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

    /// `None` where the text is empty.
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

    fn number<N: TryFrom<u128> + Default>(&self, field: Field) -> Result<N, String> {
        let parse = |text: &str| N::try_from(text::number(text)?).map_err(|_| format!("{text} is out of range"));
        Ok(self.parsed(field, parse)?.unwrap_or_default())
    }

    fn not_zero<N: TryFrom<u128> + Default + PartialEq>(&self, field: Field) -> Result<N, String> {
        let number: N = self.number(field)?;
        if number == N::default() { Err(format!("{}: must not be zero", field.name())) } else { Ok(number) }
    }

    /// A key has one id whatever the options: `text_ids` only accepts more keys. If `007` were 7 without it, a file that is
    /// imported again with it would be booked twice.
    fn id_or_zero(&self, field: Field) -> Result<u128, String> {
        let parse = |text: &str| match canonical_id(text) {
            Some(id) => Ok(id),
            None if text == "0" && matches!(field, Field::PendingId | Field::OriginalId) => Ok(0),
            // It may be part of the key, or padding that the application doesn't have.
            None if text != text.trim() => Err(format!(
                "`{text}` has white space at an end: `::text` drops the padding of char(n); else map it to another key"
            )),
            None if self.table.reading.text_ids => self.check_hashed(text).map(|()| text_id(text)),
            // No record has these: `id` refuses them with the bounds.
            None => text::id(text).ok().filter(|id| [0, u128::MAX].contains(id)).ok_or_else(|| {
                let option = self.table.origin.choose("--text-ids", "`text_ids = true`");
                let ids = "a decimal number without leading zeros or a lower-case UUID";
                format!("`{text}` is no id: write {ids}; ids that are text need {option}")
            }),
        };
        Ok(self.parsed(field, parse)?.unwrap_or_default())
    }

    fn id(&self, field: Field) -> Result<u128, String> {
        match self.id_or_zero(field)? {
            0 if self.text(field).is_empty() => {
                Err(format!("{}: is {}", field.name(), self.table.origin.choose("empty", "NULL")))
            }
            0 | u128::MAX => Err(format!("{}: must lie between 1 and 2^128 - 2", field.name())),
            id => Ok(id),
        }
    }

    /// The id, or the hash of the cells that it is derived from. It depends on nothing else: a row that is imported again with
    /// other flags is refused, and not created twice.
    fn transfer_id(&self) -> Result<u128, String> {
        let parts = &self.columns.id_from;
        if parts.is_empty() {
            return self.id(Field::Id);
        }
        for (place, _) in parts {
            self.check_hashed(self.text_at(place))?;
        }
        // A row of totals has no time or balance. One of two amounts is always empty.
        match parts.iter().position(|(place, is_amount)| !is_amount && self.text_at(place).is_empty()) {
            Some(empty) => Err(format!("`{}` is empty, and --id-from needs it", self.table.reading.id_from[empty])),
            None => Ok(hash(parts.iter().map(|(place, _)| self.text_at(place)))),
        }
    }

    /// Refuses a file's text that is to be hashed to an id, unless it is normalized. Programs change the form of text when they
    /// save a file, and its rows would then be booked again under other ids. A database keeps its keys as they are.
    fn check_hashed(&self, text: &str) -> Result<(), String> {
        if self.table.origin == Origin::File && !is_nfc(text) {
            return Err(format!("`{text}` {NOT_NFC}, and would get another id: convert the file with `uconv -x nfc`"));
        }
        Ok(())
    }

    fn money(&self, field: Field) -> Result<Option<i128>, String> {
        let reading = self.table.reading;
        let ledger = self.number(Field::Ledger)?;
        let scale = reading.scale.of(ledger).ok_or_else(|| format!("ledger: `scale` doesn't list ledger {ledger}"))?;
        self.parsed(field, |text| match (self.table.origin, &reading.currency) {
            // PostgreSQL writes numbers in one notation, with as many zeros as their type has places.
            (Origin::Query, _) => {
                text::decimal(text, scale).map_err(|reason| format!("{reason}; {}", advice_for_amount(text)))
            }
            (Origin::File, None) => amount::read(text, reading.notation, scale),
            (Origin::File, Some(currency)) => {
                amount::read(&amount::without_currency(text, currency), reading.notation, scale)
            }
        })
    }

    /// The amount, and whether its sign or its column moves it from the credit to the debit account.
    fn amount(&self) -> Result<(Amount, bool), String> {
        let mut amounts = Vec::with_capacity(AMOUNTS.len());
        for field in AMOUNTS {
            amounts.extend(self.money(field)?.map(|amount| (field, amount)));
        }
        if amounts.len() > 1 {
            amounts.retain(|(_, amount)| *amount != 0);
        }
        match amounts[..] {
            [(field, amount)] if amount >= 0 || field == Field::SignedAmount => {
                Ok((Amount(amount.unsigned_abs()), amount < 0 || field == Field::ReverseAmount))
            }
            [(field, _)] if self.has(Field::ReverseAmount) && self.table.origin == Origin::File => Err(format!(
                "{}: must not be negative. If what was paid out has a minus: --map signed_amount=OUT --map amount=IN, with \
                 the statement's account as credit_account_id",
                field.name()
            )),
            [(field, _)] => Err(format!("{}: must not be negative; only a `signed_amount` can be", field.name())),
            [] => Err("amount: this row has none".into()),
            _ => Err("amount: this row has more than one".into()),
        }
    }

    /// Whether the row moves from the credit to the debit account: by the direction column, if there is one.
    fn is_reverse(&self, is_reverse_by_amount: bool) -> Result<bool, String> {
        let Some(column) = self.columns.direction else { return Ok(is_reverse_by_amount) };
        let (reading, cell) = (self.table.reading, self.cells.get(column));
        let is_in = |values: &[(String, String)]| values.iter().any(|(_, value)| value.trim() == cell);
        match (is_in(&reading.reverse_if), is_in(&reading.forward_if)) {
            _ if is_reverse_by_amount => {
                Err("amount: it has a direction of its own: leave --reverse-if and --forward-if out".into())
            }
            (is_reverse, is_forward) if is_reverse != is_forward => Ok(is_reverse),
            _ => Err(format!("the direction `{cell}` must be a value of either --reverse-if or --forward-if")),
        }
    }

    fn reference_and_memo(&self) -> Result<Text, String> {
        let text = Text::new(self.text(Field::Reference), self.text(Field::Memo));
        text.map_err(|Invalid { field, reason }| {
            let value = self.text(if field == Field::Memo.name() { Field::Memo } else { Field::Reference });
            match value.chars().find(|character| Text::refuses(*character)) {
                Some(character) => format!("{field}: {reason}, and has U+{:04X}", u32::from(character)),
                None => format!("{field}: {reason}, and has {}", value.len()),
            }
        })
    }
}

/// Returns the advice for a query's amount that can't be read. The text shows the column's type.
fn advice_for_amount(text: &str) -> &'static str {
    match text.parse::<f64>() {
        Err(_) => "if the column has the type money, cast it with `::numeric`",
        Ok(_) if text.contains('e') => {
            "a floating-point column may have lost digits, and a cast would lose more: map an exact column"
        }
        Ok(_) => "an amount is a number with at most `scale = N` decimal places",
    }
}

/// The id that a key has where ids are text.
pub fn text_id(key: &str) -> u128 {
    canonical_id(key).unwrap_or_else(|| hash([key]))
}

/// A valid id that is written as a database writes a number or a UUID.
fn canonical_id(text: &str) -> Option<u128> {
    let id: Option<u128> = match text.contains('-') {
        true => text::id(text).ok().filter(|_| !text.bytes().any(|byte| byte.is_ascii_uppercase())),
        false => text.parse().ok().filter(|_| !text.starts_with(['0', '+'])),
    };
    id.filter(|id| (1..u128::MAX).contains(id))
}

/// The first half of the SHA-256 of the cells, each after its length.
fn hash<'a>(cells: impl IntoIterator<Item = &'a str>) -> u128 {
    let mut context = Context::new(&SHA256);
    for cell in cells {
        context.update(&(cell.len() as u64).to_be_bytes());
        context.update(cell.as_bytes());
    }
    first_half(context)
}

/// The id of the `count`th row, from 2 on, whose cells derive `id`.
pub(crate) fn repeated_id(id: u128, count: u64) -> u128 {
    let mut context = Context::new(&SHA256);
    // No cell has this length, so no cells give the same id.
    context.update(&u64::MAX.to_be_bytes());
    context.update(&id.to_be_bytes());
    context.update(&count.to_be_bytes());
    first_half(context)
}

fn first_half(context: Context) -> u128 {
    u128::from_be_bytes(context.finish().as_ref()[..16].try_into().expect("SHA-256 has 32 bytes"))
}
