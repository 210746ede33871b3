//! Computes the ids that a source doesn't state as numbers: those of text keys, and those derived from a row's cells.
//!
//! A file's row or key can have two ids:
//! * Its *spelling id* is the hash of its text. Migrations and `text:KEY` use it, and earlier imports stored it.
//! * Its *value id* depends on what the text means, so it is the same after a spreadsheet has saved the file.
//!
//! A derived value id has three parts, so that a later import can tell the day of a transfer that didn't keep its date:
//!
//! ```text
//!     16 bits   `VALUE_ID_MARK`
//!     16 bits   the earliest date among the values, in days since 1970, or 0 if there is none
//!     96 bits   the hash of the values
//! ```
//!
//! Invariants
//! * Both kinds of id are stored in ledgers, so the id of a given text never changes.
//!
//! Not here: which of its two ids a row gets (`extract/draft.rs`).

use aws_lc_rs::digest::{Context, SHA256};
use jangbu_ledger::TransferId;
use jiff::civil::Date;
use unicode_normalization::UnicodeNormalization;

use super::CsvOptions;
use crate::{
    import::{
        amount::{self, Notation, Scale},
        date,
    },
    text,
};

/// A value id, or the reason why the text doesn't determine one.
pub(crate) type ValueId = Result<u128, String>;

/// The letters `jb`.
const VALUE_ID_MARK: u128 = 0x6a62;
const HASH_BITS: u32 = 96;
const DAY_BITS: u32 = 16;
const EPOCH: Date = Date::constant(1970, 1, 1);

/// What a transfer's id says about the date of the row that it was imported from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdDate {
    /// The id isn't a derived value id.
    Unknown,
    /// The id was derived from values that include no date.
    Undated,
    /// The id was derived from this date, in days since 1970.
    Day(u16),
}

impl IdDate {
    pub fn of(id: TransferId) -> IdDate {
        if id.0 >> (HASH_BITS + DAY_BITS) != VALUE_ID_MARK {
            return IdDate::Unknown;
        }
        match (id.0 >> HASH_BITS) as u16 {
            0 => IdDate::Undated,
            day => IdDate::Day(day),
        }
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

/// Returns the value id of a file's key, or `None` if it is the same as the key's spelling id.
pub(super) fn key_value_id(key: &str) -> Option<ValueId> {
    if let Err(reason) = check_not_rounded(key) {
        return Some(Err(reason));
    }
    if !key.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return None;
    }
    canonical_id(&key.to_ascii_lowercase()).map(Ok)
}

/// Returns the spelling id of a row with these cells.
pub(super) fn derived_spelling_id(cells: &[&str]) -> u128 {
    // Only composed text was ever hashed, and editors change the form of text when they save a file.
    let composed: Vec<String> = cells.iter().map(|cell| cell.nfc().collect()).collect();
    hash(composed.iter().map(String::as_str))
}

/// Returns the value id of a row with these cells. It depends on neither the names nor the order of their columns, nor
/// on the fields that they are mapped to.
pub(super) fn derived_value_id(cells: &[&str], reading: &CsvOptions) -> ValueId {
    let mut values = Vec::new();
    let mut days = Vec::new();
    for cell in cells {
        check_not_rounded(cell)?;
        if let Some(number) = canonical_number(cell, reading) {
            values.push(number);
        } else if let Some(date) = date::canonical(cell, reading.date_order)? {
            days.extend(days_since_epoch(&date));
            values.push(date);
        } else {
            check_not_ambiguous_number(cell, reading)?;
            values.push(canonical_text(cell));
        }
    }
    values.sort_unstable();

    let day = days.into_iter().min().unwrap_or(0);
    let prefix = (VALUE_ID_MARK << DAY_BITS) | u128::from(day);
    Ok(with_prefix(prefix, hash(values.iter().map(String::as_str))))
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

/// Returns the day of a canonical date, or `None` for a time of day and for a date that doesn't fit.
fn days_since_epoch(canonical: &str) -> Option<u16> {
    let date: Date = canonical.get(.."1970-01-01".len())?.parse().ok()?;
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
