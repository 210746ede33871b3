//! `jangbu ledger init`: prints a commented declaration to start from.

use std::ops::Range;

use clap::Args;
use iso_currency::Currency;
use jangbu_program::{failure::Failure, time_zone::TimeZone};

use super::file::{DeclarationFile, quoted};

/// The numbers that are suggested for units without an ISO 4217 number, which has at most three digits.
const OTHER_NUMBERS: Range<u32> = 1_000..10_000;

#[derive(Debug, Args)]
pub struct InitArgs {
    /// The ledger's name: lower-case letters, digits and underscores. It can never be changed.
    name: String,
    /// The unit that the ledger counts: an ISO 4217 code such as EUR, or any other word, such as points.
    #[arg(long)]
    currency: String,
    /// The number of digits after the decimal point. Default: the number that ISO 4217 gives for the currency.
    #[arg(long, value_name = "N")]
    decimals: Option<u32>,
    /// The ledger's number. Default: the currency's ISO 4217 number, or else a number derived from the name.
    #[arg(long, value_name = "N")]
    number: Option<u32>,
    /// The IANA time zone in which the ledger's days begin and end.
    #[arg(long, value_name = "ZONE", default_value = "UTC")]
    time_zone: TimeZone,
}

impl InitArgs {
    /// Returns the text of a valid declaration.
    pub(super) fn text(&self) -> Result<String, Failure> {
        let iso = Currency::from_code(&self.currency);
        let Some(decimals) = self.decimals.or(iso.and_then(Currency::exponent).map(u32::from)) else {
            return Err(Failure::usage(format!("ISO 4217 defines no decimals for `{}`", self.currency))
                .advise("specify --decimals, or use a currency code in upper case, such as EUR"));
        };
        let derived = OTHER_NUMBERS.start + crc32c::crc32c(self.name.as_bytes()) % OTHER_NUMBERS.len() as u32;
        let text = format!(
            include_str!("init.template"),
            name = quoted(&self.name),
            number = self.number.unwrap_or(iso.map_or(derived, |currency| currency.numeric().into())),
            currency = quoted(&self.currency),
            decimals = decimals,
            time_zone = quoted(self.time_zone.name()),
        );
        let file: DeclarationFile = toml::from_str(&text).map_err(|error| Failure::usage(error.to_string()))?;
        file.declaration(None).map_err(Failure::usage)?;
        Ok(text.trim_end().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::declaration::file::tests::parse;

    /// Returns the number and the decimals of the starting declaration, if there is one.
    fn init(currency: &str, decimals: Option<u32>) -> Option<(u32, u32)> {
        let time_zone = "UTC".parse().unwrap();
        let arguments = InitArgs { name: "shop".into(), currency: currency.into(), decimals, number: None, time_zone };
        let declaration = parse(&arguments.text().ok()?, None).unwrap();
        Some((declaration.number, declaration.decimals))
    }

    #[test]
    fn decimals_come_from_iso_4217_and_are_never_guessed() {
        assert_eq!(init("EUR", None), Some((978, 2)));
        assert_eq!(init("KRW", None), Some((410, 0)));
        assert_eq!(init("KWD", None), Some((414, 3)));
        assert_eq!(init("XAU", None), None);
        assert_eq!(init("points", None), None);
        assert!(init("points", Some(0)).is_some_and(|(number, _)| OTHER_NUMBERS.contains(&number)));
    }
}
