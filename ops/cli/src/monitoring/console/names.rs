//! The names file: the unit of each ledger, and what codes and well-known accounts are called.
//!
//! Invariants
//! * A file that can't be meant as it is written is refused at the start, with the name of the field.

use std::{collections::BTreeMap, path::Path};

use jangbu_client::{Client, ClientError};
use jangbu_ledger::{AccountId, EVENTS_MAX, QueryFilter, TIMESTAMP_MAX};
use jangbu_shared::{failure::Failure, text};
use serde::{Deserialize, Serialize};

use crate::common::connection::is_denial;

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Names {
    /// The time zone in which days begin and end, such as `Asia/Seoul`. An empty string means UTC.
    pub time_zone: String,
    /// Codes of accounts whose balance is shown as debits less credits: assets and expenses.
    pub debit_side_codes: Vec<u16>,
    /// The name and the unit of each ledger, by the ledger's number.
    pub ledgers: BTreeMap<String, Ledger>,
    /// Kinds of accounts and of transfers, by code.
    pub account_codes: BTreeMap<String, String>,
    pub transfer_codes: BTreeMap<String, String>,
    /// The names of accounts, by decimal id. The file may also give an id in hexadecimal or as a UUID.
    pub accounts: BTreeMap<String, String>,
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

/// The most digits after the decimal point. 10^38 is the largest power of ten that fits in 128 bits.
const DECIMALS_MAX: u8 = 38;

/// The directory of Linux's time zones. Small containers lack it, and then any well-formed name is accepted.
const ZONES: &str = "/usr/share/zoneinfo";

impl Names {
    pub fn read(path: &Path) -> Result<Names, Failure> {
        let text = std::fs::read_to_string(path).map_err(|error| Failure::unreadable(path, &error))?;
        Names::parse(&text).map_err(|error| {
            Failure::usage(format!("{}: {error}", path.display()))
                .advise("docs/operating/console.md describes the names file")
        })
    }

    /// Returns the names of the ledgers and accounts that a client may read. Codes belong to no ledger, and are all
    /// kept.
    pub async fn readable_by(&self, client: &Client) -> Result<Names, ClientError> {
        let mut names = self.clone();
        if may_read(client, 0).await? {
            return Ok(names);
        }
        for number in self.ledgers.keys() {
            if !may_read(client, number.parse().expect("it was checked at the start")).await? {
                names.ledgers.remove(number);
            }
        }
        let ids = self.accounts.keys().map(|id| AccountId(id.parse().expect("it was checked at the start")));
        let ids: Vec<AccountId> = ids.filter(|id| ![AccountId::ZERO, AccountId::MAX].contains(id)).collect();
        names.accounts.clear();
        for ids in ids.chunks(EVENTS_MAX) {
            for account in client.lookup_accounts(ids).await?.value {
                let id = account.id.0.to_string();
                if let Some(name) = self.accounts.get(&id) {
                    names.accounts.insert(id, name.clone());
                }
            }
        }
        Ok(names)
    }

    /// Parses and validates a names file, and converts its account ids to decimal.
    fn parse(text: &str) -> Result<Names, String> {
        let mut names: Names = toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())?;
        check_zone(&names.time_zone)?;
        for (number, ledger) in &names.ledgers {
            check_number::<u32>("ledgers", number)?;
            if ledger.currency.is_empty() {
                return Err(format!("ledgers.{number}.currency is empty"));
            }
            if ledger.decimals > DECIMALS_MAX {
                return Err(format!("ledgers.{number}.decimals is {}; the most is {DECIMALS_MAX}", ledger.decimals));
            }
        }
        names.account_codes.keys().try_for_each(|code| check_number::<u16>("account_codes", code))?;
        names.transfer_codes.keys().try_for_each(|code| check_number::<u16>("transfer_codes", code))?;
        let mut accounts = BTreeMap::new();
        for (id, name) in names.accounts {
            let number = text::id(&id).map_err(|error| format!("accounts.{id}: {error}"))?;
            if accounts.insert(number.to_string(), name).is_some() {
                return Err(format!("accounts.{id}: this account has two names"));
            }
        }
        names.accounts = accounts;
        Ok(names)
    }
}

/// Returns whether a client may read a ledger, or all ledgers for ledger 0. It tries a query that matches nothing.
pub async fn may_read(client: &Client, ledger: u32) -> Result<bool, ClientError> {
    let filter = QueryFilter { ledger, timestamp_min: TIMESTAMP_MAX, limit: 1, ..QueryFilter::default() };
    match client.query_transfers(&filter).await {
        Ok(_) => Ok(true),
        Err(ClientError::NotAllowed { reason, .. }) if is_denial(&reason) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Checks that a key is a positive number in its printed form. Keys are compared as text: `007` would match nothing.
fn check_number<T: std::str::FromStr + ToString>(table: &str, key: &str) -> Result<(), String> {
    match key.parse::<T>() {
        Ok(number) if number.to_string() == key && key != "0" => Ok(()),
        _ => Err(format!("{table}.{key}: `{key}` is no number of {}", table.replace('_', " "))),
    }
}

fn check_zone(zone: &str) -> Result<(), String> {
    let is_plain = zone.chars().all(|character| character.is_ascii_alphanumeric() || "/_+-".contains(character));
    let zones = Path::new(ZONES);
    if is_plain && !zone.starts_with('/') && (zone.is_empty() || !zones.exists() || zones.join(zone).is_file()) {
        return Ok(());
    }
    Err(format!("time_zone: `{zone}` is no time zone such as Asia/Seoul"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_in_the_documentation_is_valid() {
        let page = include_str!("../../../../../docs/operating/console.md");
        let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("an example");
        let names = Names::parse(example).expect("it is valid");
        assert_eq!(names.ledgers["410"].currency, "KRW");
        assert!(!names.accounts.is_empty() && !names.transfer_codes.is_empty() && !names.account_codes.is_empty());
    }

    #[test]
    fn an_account_may_be_named_by_each_form_of_its_id() {
        let names = Names::parse("[accounts]\n0x10 = 'cash'\n00000000-0000-0000-0000-000000000011 = 'fees'").unwrap();
        assert_eq!(
            names.accounts.into_iter().collect::<Vec<_>>(),
            [("16".to_owned(), "cash".to_owned()), ("17".to_owned(), "fees".to_owned())]
        );
    }

    #[test]
    fn an_error_names_the_field() {
        for (text, field) in [
            ("ledger = 1", "ledger"),
            ("time_zone = 'Seoul!'", "time_zone"),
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
