//! Computes the ids that a source doesn't state as numbers: those of text keys, and those derived from a row's cells.
//!
//! A file's row or key can have two ids:
//! * Its *spelling id* is the hash of its text. Migrations and `text:KEY` use it, and earlier imports stored it.
//! * Its *value id* depends on what the text means, so it is the same after a spreadsheet has saved the file.
//!
//! A derived value id records how it was derived, so that a later import can recognize a row whose id has changed:
//!
//! ```text
//!     16 bits   `VALUE_ID_MARK`
//!     16 bits   the hash of the names of the `--id-from` columns
//!     16 bits   the latest date among the values, in days since 1970, or 0 if there is none
//!     80 bits   the hash of the values, in the order of the columns' names
//! ```
//!
//! Invariants
//! * Both kinds of id are stored in ledgers, so the id of a given text never changes.
//!
//! Not here: which of its two ids a row gets (`extract/draft.rs`).

use std::slice;

use aws_lc_rs::digest::{Context, SHA256};
use jangbu_ledger::TransferId;
use jiff::{ToSpan as _, civil::Date};
use unicode_normalization::UnicodeNormalization;

use super::CsvOptions;
use crate::{
    import::{
        amount::{self, Notation, Scale},
        date,
    },
    text,
};

/// The ids that a row or a key can have, besides the spelling id of its text.
pub(crate) struct OtherIds {
    /// The value id, or the reason why the text doesn't determine one.
    pub(crate) value: Result<u128, String>,
    /// The spelling ids of the other texts that an earlier import may have seen, if the file was saved again.
    pub(crate) respelled: Vec<u128>,
}

/// A cell that `--id-from` names.
pub(super) struct IdCell<'a> {
    pub(super) text: &'a str,
    /// Whether the text comes from `--set`, so that no spreadsheet has changed it.
    pub(super) is_fixed: bool,
}

/// The most spellings of one row that are looked up. A date and three numbers have fewer.
const SPELLINGS_MAX: usize = 128;

/// The letters `jb`.
const VALUE_ID_MARK: u16 = 0x6a62;
const HASH_BITS: u32 = 80;
const EPOCH: Date = Date::constant(1970, 1, 1);

/// What a derived value id says about the row that it was derived from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Derivation {
    /// The hash of the names of the `--id-from` columns.
    pub columns: u16,
    /// The row's date in days since 1970, if the columns have one.
    pub day: Option<u16>,
}

impl Derivation {
    /// Returns `None` if the id isn't a derived value id.
    pub fn of(id: TransferId) -> Option<Derivation> {
        let [mark, columns, day] = [32, 16, 0].map(|shift| (id.0 >> (HASH_BITS + shift)) as u16);
        (mark == VALUE_ID_MARK).then_some(Derivation { columns, day: (day != 0).then_some(day) })
    }

    /// Returns the derivation that the row would have with the other `--date-order`, if its date is valid in both.
    pub fn with_day_and_month_swapped(self) -> Option<Derivation> {
        let date = EPOCH.checked_add(i64::from(self.day?).days()).ok()?;
        let swapped = Date::new(date.year(), date.day(), date.month()).ok()?;
        Some(Derivation { day: Some(days_since_epoch(swapped)?), ..self })
    }

    fn id(self, hash: u128) -> u128 {
        let parts = [VALUE_ID_MARK, self.columns, self.day.unwrap_or(0)];
        let prefix = parts.into_iter().fold(0, |prefix, part| (prefix << u16::BITS) | u128::from(part));
        with_prefix(prefix, hash)
    }
}

/// Returns the id of a key when ids may be text: a canonical number or UUID is itself, and any other key is hashed.
pub fn text_id(key: &str) -> u128 {
    canonical_id(key).unwrap_or_else(|| hash([key]))
}

/// Parses a valid id that is written as a database writes it: as a UUID in lower case, or as a decimal number without a
/// sign or leading zeros.
pub(super) fn canonical_id(text: &str) -> Option<u128> {
    let is_uuid = text.contains('-');
    let id: u128 = if is_uuid {
        if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return None;
        }
        text::id(text).ok()?
    } else {
        if text.starts_with(['0', '+']) {
            return None;
        }
        text.parse().ok()?
    };
    if id == 0 || id == u128::MAX { None } else { Some(id) }
}

/// Returns the other ids of a file's key, or `None` if it has none. With `text_ids`, an earlier import may have hashed
/// a UUID in upper case.
pub(super) fn other_ids_of_key(key: &str, text_ids: bool) -> Option<OtherIds> {
    if let Err(reason) = check_not_rounded(key) {
        return Some(OtherIds { value: Err(reason), respelled: Vec::new() });
    }
    let has_upper_case = key.bytes().any(|byte| byte.is_ascii_uppercase());
    if !key.contains('-') || !(has_upper_case || text_ids) {
        return None;
    }
    let uuid = canonical_id(&key.to_ascii_lowercase())?;
    Some(OtherIds { value: Ok(uuid), respelled: vec![text_id(&key.to_ascii_uppercase())] })
}

/// Returns the spelling id of a row with these cells.
pub(super) fn derived_spelling_id(cells: impl Iterator<Item = impl AsRef<str>>) -> u128 {
    // Only composed text was ever hashed, and editors change the form of text when they save a file.
    let composed: Vec<String> = cells.map(|cell| cell.as_ref().nfc().collect()).collect();
    hash(composed.iter().map(String::as_str))
}

/// Returns the other ids of a row with these cells, whose amounts have `places` decimal places.
pub(super) fn other_ids_of_row(cells: &[IdCell], places: u32, reading: &CsvOptions) -> OtherIds {
    let values: Vec<Result<Value, String>> = cells.iter().map(|cell| Value::of(cell.text, reading)).collect();
    let mut rows: Vec<Vec<String>> = vec![Vec::new()];
    for (cell, value) in cells.iter().zip(&values) {
        let mut spellings = vec![cell.text.to_owned()];
        if let Ok(value) = value
            && !cell.is_fixed
        {
            for spelling in value.common_spellings(cell.text, places, reading) {
                if !spellings.contains(&spelling) {
                    spellings.push(spelling);
                }
            }
        }
        let extended =
            rows.iter().flat_map(|row| spellings.iter().map(|last| [&row[..], slice::from_ref(last)].concat()));
        rows = extended.take(SPELLINGS_MAX).collect();
    }

    // The first row has the file's own spelling.
    let respelled = rows[1..].iter().map(|row| derived_spelling_id(row.iter())).collect();
    let values: Result<Vec<Value>, String> = values.into_iter().collect();
    OtherIds { value: values.map(|values| value_id(&values, reading)), respelled }
}

fn value_id(values: &[Value], reading: &CsvOptions) -> u128 {
    let names: Vec<String> = reading.id_from.iter().map(|name| canonical_text(&name.to_lowercase())).collect();
    let columns = hash(names.iter().map(String::as_str)) as u16;
    let day = values.iter().filter_map(Value::day).max();
    Derivation { columns, day }.id(hash(values.iter().map(Value::text)))
}

/// What a cell means, in one canonical spelling.
enum Value {
    Number(String),
    /// A date, a time of day, or both.
    Date(String),
    Text(String),
}

impl Value {
    fn of(cell: &str, reading: &CsvOptions) -> Result<Value, String> {
        check_not_rounded(cell)?;
        if let Some(number) = canonical_number(cell, reading) {
            return Ok(Value::Number(number));
        }
        if let Some(date) = date::canonical(cell, reading.date_order)? {
            return Ok(Value::Date(date));
        }
        check_not_ambiguous_number(cell, reading)?;
        Ok(Value::Text(canonical_text(cell)))
    }

    /// Returns the spellings that a bank or a spreadsheet commonly gives this value, which `cell` has.
    fn common_spellings(&self, cell: &str, places: u32, reading: &CsvOptions) -> Vec<String> {
        match self {
            Value::Number(number) => amount::common_spellings(number, reading.notation, places),
            Value::Date(date) => vec![date.replace('T', " "), with_leading_zeros(cell)],
            Value::Text(_) => Vec::new(),
        }
    }

    fn text(&self) -> &str {
        let (Value::Number(text) | Value::Date(text) | Value::Text(text)) = self;
        text
    }

    fn day(&self) -> Option<u16> {
        let Value::Date(date) = self else { return None };
        days_since_epoch(date.get(.."1970-01-01".len())?.parse().ok()?)
    }
}

/// Returns the spelling id of the `count`th row whose cells derive `id`. The first row keeps `id`.
pub(crate) fn repeated_spelling_id(id: u128, count: u64) -> u128 {
    if count == 1 {
        return id;
    }
    let mut context = Context::new(&SHA256);
    // No cell has this length, so no cells give the same id.
    context.update(&u64::MAX.to_be_bytes());
    context.update(&id.to_be_bytes());
    context.update(&count.to_be_bytes());
    first_half(context)
}

/// Returns the value id of the `count`th row whose cells derive `id`. The first row keeps `id`.
pub(crate) fn repeated_value_id(id: u128, count: u64) -> u128 {
    with_prefix(id >> HASH_BITS, repeated_spelling_id(id, count))
}

fn with_prefix(prefix: u128, hash: u128) -> u128 {
    (prefix << HASH_BITS) | (hash % (1 << HASH_BITS))
}

/// Refuses a number such as `1.23457E+17`, which is how a spreadsheet saves a long number without its last digits.
pub(super) fn check_not_rounded(text: &str) -> Result<(), String> {
    let Some((mantissa, exponent)) = text.split_once(['E', 'e']) else { return Ok(()) };
    let unsigned = mantissa.trim_start_matches('-');
    let is_rounded = match unsigned.split_once(['.', ',']) {
        Some((whole, fraction)) => {
            is_digits(whole) && is_digits(fraction) && is_digits(exponent.trim_start_matches(['+', '-']))
        }
        // `12E345` and `12E-345` are more likely keys.
        None => is_digits(unsigned) && exponent.strip_prefix('+').is_some_and(is_digits),
    };
    if is_rounded {
        return Err(format!("`{text}` is a number that a spreadsheet has rounded: use the original file"));
    }
    Ok(())
}

/// Returns a number in the file's notation, or a plain decimal number, without leading and trailing zeros.
fn canonical_number(cell: &str, reading: &CsvOptions) -> Option<String> {
    // The amount column that a row doesn't use is either empty or 0.
    if cell.is_empty() {
        return Some("0".into());
    }
    let notation = reading.notation.unwrap_or_else(|| notation_of("1234.56"));
    let plain = match read_number(cell, notation, reading) {
        Some(number) => text::decimal_text(number, Scale::PLACES_MAX),
        // A reference number may have more digits than an amount.
        None => cell.to_owned(),
    };

    let unsigned = plain.strip_prefix('-').unwrap_or(&plain);
    let sign = &plain[..plain.len() - unsigned.len()];
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    if !is_digits(whole) || !is_digits(fraction) {
        return None;
    }
    let whole = whole.trim_start_matches('0');
    match fraction.trim_end_matches('0') {
        "" => Some(format!("{sign}{whole:0>1}")),
        fraction => Some(format!("{sign}{whole:0>1}.{fraction}")),
    }
}

/// Refuses a number with separators, unless the options say what the separators mean.
fn check_not_ambiguous_number(cell: &str, reading: &CsvOptions) -> Result<(), String> {
    let is_number_in = |example: &str| read_number(cell, notation_of(example), reading).is_some();
    if reading.notation.is_none() && (is_number_in("1,234.56") || is_number_in("1.234,56")) {
        return Err(format!("`{cell}` is a number with separators: specify its format with --amount-format"));
    }
    Ok(())
}

fn read_number(cell: &str, notation: Notation, reading: &CsvOptions) -> Option<i128> {
    let number = match &reading.currency {
        Some(currency) => amount::without_currency(cell, currency),
        None => cell.to_owned(),
    };
    amount::read(&number, Some(notation), Scale::PLACES_MAX).ok()
}

fn notation_of(example: &str) -> Notation {
    example.parse().expect("the example is a valid notation")
}

/// Returns a UUID in lower case. Returns any other text in Unicode's form NFC, with one space between its words.
fn canonical_text(cell: &str) -> String {
    if cell.contains('-') && text::id(cell).is_ok() {
        return cell.to_ascii_lowercase();
    }
    let words: Vec<&str> = cell.split_whitespace().collect();
    words.join(" ").as_str().nfc().collect()
}

/// Writes each single digit of a date with two digits: `3/1/2026` becomes `03/01/2026`.
fn with_leading_zeros(date: &str) -> String {
    let parts = date.split_inclusive(|character: char| !character.is_ascii_digit());
    let has_one_digit = |part: &str| part.bytes().filter(u8::is_ascii_digit).count() == 1;
    parts.map(|part| if has_one_digit(part) { format!("0{part}") } else { part.to_owned() }).collect()
}

fn days_since_epoch(date: Date) -> Option<u16> {
    u16::try_from(date.duration_since(EPOCH).as_hours() / 24).ok()
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the first half of the SHA-256 of the cells, each prefixed with its length.
fn hash<'a>(cells: impl IntoIterator<Item = &'a str>) -> u128 {
    let mut context = Context::new(&SHA256);
    for cell in cells {
        context.update(&(cell.len() as u64).to_be_bytes());
        context.update(cell.as_bytes());
    }
    first_half(context)
}

fn first_half(context: Context) -> u128 {
    u128::from_be_bytes(context.finish().as_ref()[..16].try_into().expect("SHA-256 has 32 bytes"))
}
