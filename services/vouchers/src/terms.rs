//! The scheme's dated terms: discount, limits and refund rules, read from a file that is checked at start.
//!
//! Invariants
//! * There are terms for each day from the first section on, and a purchase keeps those of its day.
//!
//! Not here: what the terms mean for a wallet (`rules.rs`).

use serde::{Deserialize, Deserializer, de::Error as _};
use time::{Date, Duration, Month, OffsetDateTime, UtcOffset};

/// A day in Korea, as the number that transfers carry: 20250310.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Day(pub u32);

/// The whole file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scheme {
    /// The ledger of the vouchers.
    pub ledger: u32,
    pub budgets: Vec<Budget>,
    /// In the order of their dates.
    pub terms: Vec<Terms>,
}

/// Public money for discounts and compensations.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Budget {
    pub name: String,
    pub amount: u64,
}

/// What holds from a day on. Amounts are in won.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Terms {
    #[serde(deserialize_with = "day")]
    pub from: Day,
    pub discount_percent: u8,
    /// The least that a person may buy at once.
    pub purchase_minimum: u64,
    /// The most that a person may buy in a calendar month.
    pub purchase_limit: u64,
    /// The most that a wallet may hold.
    pub holding_cap: u64,
    /// Buyers are told when their vouchers end; nothing is taken away then.
    pub valid_years: u8,
    /// For so many days after its day, an unused purchase is refunded in full.
    pub full_refund_days: u16,
    /// The share of a purchase that must be used before its rest is refunded.
    pub refund_used_percent: u8,
    /// Up to this amount, the next percentage holds instead.
    pub small_purchase: u64,
    pub small_refund_used_percent: u8,
}

impl Day {
    /// `at_ns`: nanoseconds since the Unix epoch.
    pub fn at(at_ns: u64) -> Day {
        let korea = UtcOffset::from_hms(9, 0, 0).expect("it is an offset");
        let utc = OffsetDateTime::from_unix_timestamp_nanos(at_ns.into()).expect("64 bits end in the year 2554");
        Day::of(utc.to_offset(korea).date())
    }

    /// Reads a date such as 2025-03-01.
    pub(crate) fn parse(text: &str) -> Option<Day> {
        let day = Day(text.replace('-', "").parse().ok()?);
        (day.date()?.to_string() == text).then_some(day)
    }

    fn of(date: Date) -> Day {
        Day(date.year() as u32 * 10_000 + u32::from(u8::from(date.month())) * 100 + u32::from(date.day()))
    }

    fn date(self) -> Option<Date> {
        let month = Month::try_from((self.0 / 100 % 100) as u8).ok()?;
        Date::from_calendar_date((self.0 / 10_000) as i32, month, (self.0 % 100) as u8).ok()
    }

    /// The month, such as 202503.
    pub fn month(self) -> u32 {
        self.0 / 100
    }

    pub fn plus_days(self, days: u16) -> Day {
        self.date().map_or(self, |date| Day::of(date.saturating_add(Duration::days(days.into()))))
    }

    /// The same day so many years later; 29 February becomes 1 March.
    pub fn plus_years(self, years: u8) -> Day {
        let later = Day(self.0.saturating_add(u32::from(years) * 10_000));
        if later.date().is_some() { later } else { Day(later.0 / 10_000 * 10_000 + 301) }
    }
}

impl Scheme {
    /// Reads and checks the file's text. An error names what is wrong.
    pub fn parse(text: &str) -> Result<Scheme, String> {
        let scheme: Scheme = toml::from_str(text).map_err(|error| error.to_string())?;
        scheme.check()?;
        Ok(scheme)
    }

    fn check(&self) -> Result<(), String> {
        if self.ledger == 0 || self.terms.is_empty() {
            return Err("a scheme has a ledger above 0 and at least one section `terms`".into());
        }
        for pair in self.terms.windows(2) {
            if pair[0].from >= pair[1].from {
                return Err(format!("the terms from {} come after those from {}", pair[1].from.0, pair[0].from.0));
            }
        }
        for terms in &self.terms {
            if terms.valid_years == 0 {
                return Err(format!("valid_years of the terms from {} is 0", terms.from.0));
            }
            let percentages = [terms.discount_percent, terms.refund_used_percent, terms.small_refund_used_percent];
            if percentages.iter().any(|percent| *percent > 100) {
                return Err(format!("a percentage of the terms from {} is above 100", terms.from.0));
            }
        }
        let names = self.budgets.iter().enumerate().map(|(index, budget)| (index, &budget.name));
        if let Some((_, name)) =
            names.clone().find(|(index, name)| self.budgets[..*index].iter().any(|b| b.name == **name))
        {
            return Err(format!("two budgets are called {name}: each is paid in once, by its name"));
        }
        Ok(())
    }

    /// The terms of a day; those of the first section also for days before it.
    pub fn on(&self, day: Day) -> &Terms {
        self.terms.iter().rev().find(|terms| terms.from <= day).unwrap_or(&self.terms[0])
    }
}

impl Terms {
    /// What the state pays of a purchase.
    pub fn subsidy(&self, amount: u128) -> u128 {
        amount * u128::from(self.discount_percent) / 100
    }

    /// How much of a purchase must be used before its rest is refunded.
    pub fn used_before_refund(&self, amount: u128) -> u128 {
        let is_small = amount <= self.small_purchase.into();
        let percent = if is_small { self.small_refund_used_percent } else { self.refund_used_percent };
        (amount * u128::from(percent)).div_ceil(100)
    }
}

fn day<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Day, D::Error> {
    let written = toml::value::Datetime::deserialize(deserializer)?;
    match written.date {
        Some(date) if written.time.is_none() => {
            Ok(Day(u32::from(date.year) * 10_000 + u32::from(date.month) * 100 + u32::from(date.day)))
        }
        _ => Err(D::Error::custom("must be a date, such as 2025-03-01")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_from_any_user_data_can_be_advanced() {
        assert!(Day(99_991_231).plus_days(7) >= Day(99_991_231));
        assert!(Day(u32::MAX).plus_years(5) >= Day(99_991_231));
    }

    const FILE: &str = include_str!("../terms.toml");

    #[test]
    fn a_day_begins_at_midnight_in_korea() {
        let march: u64 = 1_740_754_800_000_000_000; // 2025-02-28 15:00 UTC
        assert_eq!((Day::at(march - 1), Day::at(march)), (Day(20250228), Day(20250301)));
        assert_eq!(Day(20250228).plus_days(7), Day(20250307));
        assert_eq!((Day(20240229).plus_years(5), Day(20240229).plus_years(4)), (Day(20290301), Day(20280229)));
    }

    #[test]
    fn terms_hold_from_their_day_until_the_next() {
        let scheme = Scheme::parse(FILE).expect("the file in the repository is right");
        let discounts = [20250109, 20250110, 20250210, 20250211].map(|day| scheme.on(Day(day)).discount_percent);
        assert_eq!(discounts, [10, 15, 15, 10]);
    }

    #[test]
    fn invalid_terms_are_refused_with_the_reason() {
        let refused = |from: &str, to: &str| Scheme::parse(&FILE.replacen(from, to, 1)).expect_err("it makes no sense");
        assert!(refused("2025-01-10", "2025-02-11").contains("20250211"));
        assert!(refused("discount_percent = 15", "discount_percent = 101").contains("20250110"));
        assert!(refused("valid_years = 5", "valid_years = 0").contains("valid_years"));
        assert!(refused("purchase_limit", "purchase_limits").contains("purchase_limits"));
        assert!(refused("2025-01-10", "2025-01-10T00:00:00").contains("must be a date"));
        assert!(refused("[[terms]]", "[[budgets]]\nname = \"2025\"\namount = 1\n[[terms]]").contains("2025"));
    }
}
