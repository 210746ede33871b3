//! The names file: the unit of each ledger, and what codes and well-known accounts are called.
//!
//! Invariants
//! * A file that can't be meant as it is written is refused at the start, with the name of the field.

use std::{collections::BTreeMap, path::Path, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{failure::Failure, text, time_zone::TimeZone};

/// The validated content of a names file.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Names {
    /// The time zone in which days begin and end, such as `Asia/Seoul`. An empty string means UTC.
    pub time_zone: String,
    /// Codes of accounts whose balance is shown as debits less credits: assets and expenses.
    pub debit_side_codes: Vec<u16>,
    /// The name and the unit of each ledger, by the ledger's number.
    pub ledgers: BTreeMap<u32, Ledger>,
    /// Kinds of accounts and of transfers, by code.
    pub account_codes: BTreeMap<u16, String>,
    pub transfer_codes: BTreeMap<u16, String>,
    /// The names of accounts, by id. The file gives an id in decimal, in hexadecimal or as a UUID.
    pub accounts: BTreeMap<u128, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Ledger {
    #[serde(default)]
    pub name: String,
    /// The unit that the ledger counts, such as `KRW` or `points`.
    pub currency: String,
    /// The number of digits after the decimal point.
    #[serde(default)]
    pub decimals: u8,
}

/// A names file as it is written. In TOML, all keys are text.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NamesFile {
    time_zone: String,
    debit_side_codes: Vec<u16>,
    ledgers: BTreeMap<String, Ledger>,
    account_codes: BTreeMap<String, String>,
    transfer_codes: BTreeMap<String, String>,
    accounts: BTreeMap<String, String>,
}

/// The most digits after the decimal point. 10^38 is the largest power of ten that fits in 128 bits.
const DECIMALS_MAX: u8 = 38;

impl Names {
    pub fn read(path: &Path) -> Result<Names, Failure> {
        let text = std::fs::read_to_string(path).map_err(|error| Failure::unreadable(path, &error))?;
        Names::parse(&text).map_err(|error| {
            Failure::usage(format!("{}: {error}", path.display()))
                .advise("see docs/operating/console.md for the format of the names file")
        })
    }

    /// Parses and validates a names file.
    fn parse(text: &str) -> Result<Names, String> {
        let file: NamesFile = toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())?;
        let time_zone = zone_name(&file.time_zone)?;
        for (number, ledger) in &file.ledgers {
            if ledger.currency.is_empty() {
                return Err(format!("ledgers.{number}.currency is empty"));
            }
            if ledger.decimals > DECIMALS_MAX {
                return Err(format!("ledgers.{number}.decimals is {}; the maximum is {DECIMALS_MAX}", ledger.decimals));
            }
        }
        let mut accounts = BTreeMap::new();
        for (id, name) in file.accounts {
            let number = text::id(&id).map_err(|error| format!("accounts.{id}: {error}"))?;
            if accounts.insert(number, name).is_some() {
                return Err(format!("accounts.{id}: this account has two names"));
            }
        }
        Ok(Names {
            time_zone,
            debit_side_codes: file.debit_side_codes,
            ledgers: by_number("ledgers", file.ledgers)?,
            account_codes: by_number("account_codes", file.account_codes)?,
            transfer_codes: by_number("transfer_codes", file.transfer_codes)?,
            accounts,
        })
    }
}

/// Parses the keys of a table. Each must be a positive number in its printed form, so that no two keys are one number.
fn by_number<K: FromStr + ToString + Ord, V>(table: &str, rows: BTreeMap<String, V>) -> Result<BTreeMap<K, V>, String> {
    let parse = |(key, value): (String, V)| match key.parse::<K>() {
        Ok(number) if number.to_string() == key && key != "0" => Ok((number, value)),
        _ => Err(format!("{table}.{key}: `{key}` is not a valid number for {}", table.replace('_', " "))),
    };
    rows.into_iter().map(parse).collect()
}

/// Checks the name of a time zone, and returns it as the IANA database spells it. An empty name stays empty.
fn zone_name(written: &str) -> Result<String, String> {
    if written.is_empty() {
        return Ok(String::new());
    }
    let zone = written.parse::<TimeZone>().map_err(|reason| format!("time_zone: {reason}"))?;
    Ok(zone.name().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_in_the_documentation_is_valid() {
        let page = include_str!("../../../docs/operating/console.md");
        let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("an example");
        let names = Names::parse(example).expect("it is valid");
        assert_eq!(names.ledgers[&410].currency, "KRW");
        assert!(!names.accounts.is_empty() && !names.transfer_codes.is_empty() && !names.account_codes.is_empty());
    }

    #[test]
    fn an_account_may_be_named_by_each_form_of_its_id() {
        let names = Names::parse("[accounts]\n0x10 = 'cash'\n00000000-0000-0000-0000-000000000011 = 'fees'").unwrap();
        assert_eq!(names.accounts.into_iter().collect::<Vec<_>>(), [(16, "cash".to_owned()), (17, "fees".to_owned())]);
    }

    #[test]
    fn an_error_names_the_field() {
        for (text, field) in [
            ("ledger = 1", "ledger"),
            ("time_zone = 'Seoul!'", "time_zone"),
            ("time_zone = 'UTC+9'", "time_zone"),
            ("time_zone = 'leapseconds'", "time_zone"),
            ("[ledgers.410]\nname = 'x'", "currency"),
            ("[ledgers.410]\ncurrency = ''", "ledgers.410.currency"),
            ("[ledgers.410]\ncurrency = 'KRW'\ndecimals = 39", "ledgers.410.decimals"),
            ("[ledgers.won]\ncurrency = 'KRW'", "ledgers.won"),
            ("[account_codes]\n70000 = 'x'", "account_codes.70000"),
            ("[transfer_codes]\n007 = 'x'", "transfer_codes.007"),
            ("[accounts]\ncash = 'x'", "accounts.cash"),
            ("[accounts]\n16 = 'x'\n0x10 = 'y'", "two names"),
        ] {
            let error = Names::parse(text).unwrap_err();
            assert!(error.contains(field), "{text}: {error}");
        }
    }
}
