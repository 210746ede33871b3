//! Reads the operator's lists of shops and of wallets, which are tables without a header.
//!
//! A shop's name is public and permanent, so a list is checked completely before any shop is created.

use std::{collections::BTreeMap, path::Path};

use jangbu_client::Text;
use jangbu_program::{
    Failure,
    table::{self, Columns},
};
use jangbu_proto::json::parse_number;

use crate::{cell, service::Shop};

/// What a spreadsheet saves in place of a formula that failed. It takes a name such as `+Coffee` for a formula.
const FORMULA_ERRORS: [&str; 4] = ["#NAME?", "#N/A", "#REF!", "#VALUE!"];

/// Reads a wallet's number from each row.
pub fn read_wallets(path: &Path) -> Result<Vec<u128>, Failure> {
    let mut wallets = Vec::new();
    table::read_file(path, Columns::Positional(&["wallet"]), |row| {
        wallets.push(row.parse("wallet", cell::number::<u128>)?);
        Ok(())
    })?;
    Ok(wallets)
}

/// Reads rows of the form `NUMBER[/TRADE][,NAME]`.
pub fn read_shops(path: &Path) -> Result<Vec<Shop>, Failure> {
    let mut shops = Vec::new();
    let mut details = BTreeMap::new();
    table::read_file(path, Columns::Positional(&["merchant", "name"]), |row| {
        let (number, trade) = row.parse("merchant", parse_number_and_trade)?;
        let name = row.parse_optional("name", parse_name)?.unwrap_or_default();
        let earlier = details.insert(number, (trade, name.clone()));
        if earlier.is_some_and(|(earlier_trade, earlier_name)| earlier_trade != trade || earlier_name != name) {
            return Err("merchant: an earlier row has the same number, with a different name or trade".into());
        }
        shops.push(Shop { number, trade, name });
        Ok(())
    })?;
    Ok(shops)
}

fn parse_number_and_trade(text: &str) -> Result<(u128, u32), &'static str> {
    let (number, trade) = text.split_once('/').unwrap_or((text, "0"));
    match (parse_number(number), parse_number(trade)) {
        (Ok(number), Ok(trade)) => Ok((number, trade)),
        _ if cell::is_rounded(text) => Err(cell::ROUNDED),
        _ => Err("must be a number such as 12, or 12/5 with a trade below 2^32; if a spreadsheet has turned it into \
                  a date or added a thousands separator, format the column as text and enter it again"),
    }
}

/// Parses a shop's name. Refuses text that is more likely a spreadsheet's damage: `234` from the number `1,234`, a date
/// from `7-11`, or `???` from an encoding without Hangul.
fn parse_name(text: &str) -> Result<Text, String> {
    if FORMULA_ERRORS.contains(&text) {
        return Err(format!("`{text}` is a spreadsheet's error: format the column as text and enter the name again"));
    }
    // Rows such as `1,23457E+17;Shop` have both separators, so a semicolon may be the border of another column.
    let has_word = |part: &str| part.contains(char::is_alphabetic) && !cell::is_rounded(part);
    // Shops have names such as `1004`. Three digits may follow a thousands separator, and more than four may be a date.
    let is_numeric_name = matches!(text.len(), 1 | 2 | 4) && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_numeric_name && !text.split(';').all(has_word) {
        return Err("must contain a word, on both sides of any semicolon; check whether a spreadsheet has saved a \
                    number, a date, `?` or another column here"
            .into());
    }
    Text::new("", text).map_err(|invalid| invalid.reason.to_string())
}
