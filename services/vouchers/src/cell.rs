//! Parses the numbers and dates in a table's cells.
//!
//! Only the plain spelling is accepted, because the meaning of `1,000` or `03/04/25` depends on a spreadsheet's locale.
//! The errors name what a spreadsheet has done to a cell.

use std::str::FromStr;

use jangbu_proto::json::parse_number;

use crate::{json, terms::Day};

pub(crate) const ROUNDED: &str =
    "a spreadsheet has rounded this number: use the original file, or load the column into the spreadsheet as text";
const FORMATTED: &str = "the number has a thousands separator or decimals: write it in plain digits, such as 40000";

pub(crate) fn number<T: FromStr>(cell: &str) -> Result<T, String> {
    parse_number(cell).map_err(|error| explain(cell, error))
}

pub(crate) fn id(cell: &str) -> Result<u128, String> {
    json::id(cell).map_err(|error| explain(cell, error))
}

pub(crate) fn day(cell: &str) -> Result<Day, String> {
    cell.parse::<Day>().map_err(|error| format!("{error}; in a spreadsheet, format the column as YYYY-MM-DD"))
}

/// Returns whether `cell` is in exponent notation, such as `1.23457E+17`, in which spreadsheets save long numbers.
pub(crate) fn is_rounded(cell: &str) -> bool {
    let Some((mantissa, exponent)) = cell.split_once(['E', 'e']) else { return false };
    is_numeric(mantissa) && exponent.parse::<u16>().is_ok()
}

/// Replaces the error for an invalid number if a spreadsheet is the likely cause.
fn explain(cell: &str, error: String) -> String {
    if is_rounded(cell) {
        ROUNDED.to_owned()
    } else if is_numeric(cell) && cell.contains(is_separator) {
        FORMATTED.to_owned()
    } else {
        error
    }
}

/// Returns whether `text` is a number in any locale.
fn is_numeric(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
        && text.chars().all(|character| character.is_ascii_digit() || is_separator(character))
}

fn is_separator(character: char) -> bool {
    matches!(character, ',' | '.' | '\'' | '’') || character.is_whitespace()
}
