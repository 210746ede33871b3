//! The options whose meaning depends on a ledger's declaration: amounts, names of accounts, and days.
//!
//! Invariants
//! * An amount is never ambiguous. If `--ledger` is a name, an amount has exactly the declared decimals. Otherwise it
//!   counts minor units, and has no decimal point.
//!
//! Not here: how results are shown (`notation.rs`).

use std::{fmt, str::FromStr};

use jangbu_client::Client;
use jangbu_ledger::{Account, AccountId, Amount, SignedAmount};
use jangbu_program::{
    charts::{self, LedgerArgument},
    failure::Failure,
    text,
    time_zone::{self, TimeZone},
};
use jangbu_proto::{chart, jangbu::v1::Declaration};
use jiff::civil::Date;

use super::query::account_id;

/// The ledger that `--ledger` has chosen.
pub struct ChosenLedger {
    pub number: u32,
    /// The ledger's declaration, if the ledger was given by its name.
    pub declaration: Option<Declaration>,
}

impl ChosenLedger {
    pub fn by_number(number: u32) -> ChosenLedger {
        ChosenLedger { number, declaration: None }
    }

    /// Reads the declaration if the ledger is given by its name. A number needs no call.
    pub async fn read(argument: &LedgerArgument, client: &Client) -> Result<ChosenLedger, Failure> {
        if let LedgerArgument::Number(number) = argument {
            return Ok(ChosenLedger::by_number(*number));
        }
        let charts = charts::read(client).await?;
        let number = argument.resolve(&charts)?;
        Ok(ChosenLedger { number, declaration: charts.get(number).cloned() })
    }

    /// Converts the amount that an option or a field has to minor units.
    pub fn amount(&self, field: &str, written: &str) -> Result<Amount, Failure> {
        let minor_units = match &self.declaration {
            Some(declaration) => in_currency(written, declaration),
            None if written.contains('.') => Err(format!(
                "`{written}` has a decimal point: use minor units, or give --ledger the ledger's declared name"
            )),
            None => text::number(written),
        };
        minor_units.map(Amount).map_err(|reason| Failure::usage(format!("{field}: {reason}")))
    }

    /// Converts an amount like [`amount`](Self::amount), but it may follow a minus sign.
    pub fn signed_amount(&self, field: &str, written: &str) -> Result<SignedAmount, Failure> {
        let magnitude = written.strip_prefix('-');
        Ok(SignedAmount::new(magnitude.is_some(), self.amount(field, magnitude.unwrap_or(written))?))
    }
}

/// Parses an amount with exactly the declared number of decimals, and returns it in minor units.
fn in_currency(written: &str, declaration: &Declaration) -> Result<u128, String> {
    let Declaration { name, currency, decimals, .. } = declaration;
    let (whole, fraction) = written.split_once('.').unwrap_or((written, ""));
    let digits = format!("{whole}{fraction}");
    let has_decimals = fraction.len() == *decimals as usize && !written.ends_with('.');
    if whole.is_empty() || !has_decimals || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let example = if *decimals == 0 { "50".to_owned() } else { format!("50.{}", "0".repeat(*decimals as usize)) };
        return Err(format!(
            "`{written}` is not an amount in ledger {name}: write {currency} with exactly {decimals} decimals, such as \
             {example}"
        ));
    }
    digits.parse().map_err(|_| format!("`{written}` is too large"))
}

/// Parses a `--ledger` for which the number 0 would mean all ledgers.
pub fn one_ledger(text: &str) -> Result<LedgerArgument, String> {
    match text.parse::<LedgerArgument>()? {
        LedgerArgument::Number(0) => Err("the number of a ledger must be at least 1".into()),
        ledger => Ok(ledger),
    }
}

/// Returns the number of an optional `--ledger`.
pub async fn ledger_number(ledger: Option<&LedgerArgument>, client: &Client) -> Result<Option<u32>, Failure> {
    match ledger {
        Some(ledger) => Ok(Some(ledger.look_up(client).await?)),
        None => Ok(None),
    }
}

/// An account as an option gives it: by its id, or by its name in the ledger of `--ledger`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountArgument {
    Id(AccountId),
    Name(String),
}

impl AccountArgument {
    /// Returns the account's id. The node resolves a name, whose account needn't be open.
    pub async fn id(&self, ledger: Option<u32>, client: &Client) -> Result<AccountId, Failure> {
        match self {
            AccountArgument::Id(id) => Ok(*id),
            AccountArgument::Name(name) => Ok(named_account(name, ledger, client).await?.id),
        }
    }
}

/// Reads a named account. An account that isn't open has the timestamp 0.
pub async fn named_account(name: &str, ledger: Option<u32>, client: &Client) -> Result<Account, Failure> {
    let Some(ledger) = ledger else {
        return Err(Failure::usage(format!("`{name}` is not an id, and the name of an account needs --ledger"))
            .advise("add --ledger; to search by reference: jangbu account list --reference TEXT"));
    };
    Ok(client.ledger(ledger).account(name).await?)
}

impl FromStr for AccountArgument {
    type Err = String;

    fn from_str(text: &str) -> Result<AccountArgument, String> {
        // An id comes first, because an imported `text:KEY` also has the form of a name.
        match account_id(text) {
            Ok(id) => Ok(AccountArgument::Id(id)),
            Err(_) if chart::is_account_name(text) => Ok(AccountArgument::Name(text.to_owned())),
            Err(reason) => Err(reason),
        }
    }
}

impl fmt::Display for AccountArgument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AccountArgument::Id(id) => fmt::Display::fmt(id, f),
            AccountArgument::Name(name) => f.write_str(name),
        }
    }
}

/// The inclusive end of a period: a time, or the end of a day in the ledger's time zone.
#[derive(Clone, Copy, Debug)]
pub enum PeriodEnd {
    Time(u64),
    Day(Date),
}

impl PeriodEnd {
    /// Returns the period's last nanosecond. For a day, it reads the ledger's declaration, which must have a time zone.
    pub async fn timestamp(self, ledger: Option<u32>, client: &Client) -> Result<u64, Failure> {
        let day = match self {
            PeriodEnd::Time(timestamp) => return Ok(timestamp),
            PeriodEnd::Day(day) => day,
        };
        let charts = charts::read(client).await?;
        let declaration = ledger.and_then(|number| charts.get(number));
        let Some(declaration) = declaration.filter(|declaration| !declaration.time_zone.is_empty()) else {
            return Err(Failure::usage(format!("the day {day} needs a --ledger whose declaration has a time zone"))
                .advise(format!("or specify a time, such as {day}T23:59:59.999999999Z")));
        };
        let zone: TimeZone = declaration.time_zone.parse().map_err(Failure::general)?;
        Ok(day.tomorrow().map_or(u64::MAX, |next_day| zone.start_of_day(next_day).saturating_sub(1)))
    }
}

impl FromStr for PeriodEnd {
    type Err = String;

    fn from_str(written: &str) -> Result<PeriodEnd, String> {
        time_zone::parse_day(written).map(PeriodEnd::Day).or_else(|_| text::timestamp(written).map(PeriodEnd::Time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_has_exactly_the_declared_decimals_only_if_the_ledger_is_named() {
        let named =
            |decimals| ChosenLedger { number: 1, declaration: Some(Declaration { decimals, ..Default::default() }) };
        let amount = |ledger: &ChosenLedger, written: &str| ledger.amount("--amount", written).ok();
        let [euro, won, numbered] = [named(2), named(0), ChosenLedger::by_number(1)];
        assert_eq!(amount(&euro, "50.00"), Some(Amount(5_000)));
        assert_eq!(amount(&won, "5000"), Some(Amount(5_000)));
        assert_eq!(amount(&numbered, "50"), Some(Amount(50)));
        for written in ["50", "50.", "50.0", "50.000", ".50", "50,00", "1,000.00", "+5.00", "-5.00", "0x1.00", "1.2."] {
            assert_eq!(amount(&euro, written), None, "{written}");
        }
        for written in ["5.000", "5.", "0x10", ""] {
            assert_eq!(amount(&won, written), None, "{written}");
        }
        assert_eq!(amount(&numbered, "50.00"), None);
    }

    #[test]
    fn an_imported_text_id_is_not_a_name() {
        assert!(matches!("text:alice".parse(), Ok(AccountArgument::Id(_))));
        assert!(matches!("wallet:alice".parse(), Ok(AccountArgument::Name(_))));
    }
}
