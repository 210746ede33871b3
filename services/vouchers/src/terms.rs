//! The scheme's dated terms: discount, limits, refund rules, validity and the calendar of payouts, read from a file that is checked at start.
//!
//! Invariants
//! * There are terms for each day from the first section on, and a purchase keeps those of its day.
//!
//! Not here: what the terms mean for a wallet (`rules.rs`).

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, de::Error as _};
use time::{Date, Duration, Month, OffsetDateTime, UtcOffset, Weekday};

use crate::note::PublicKey;

const KOREA: UtcOffset = time::macros::offset!(+9);

/// A day in Korea, as the number that transfers carry: 20250310.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Day(pub u32);

/// The whole file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scheme {
    /// The ledger of the vouchers.
    pub ledger: u32,
    /// The business days from a sale to its payout.
    pub settlement_days: u8,
    pub holidays: Vec<Day>,
    pub paper_keys: Vec<PublicKey>,
    /// The most that a merchant's page queues without a confirmation, in won.
    pub offline_cap: u64,
    /// A smaller payment is refused, in won. The minimum has no date, so that payments don't depend on a clock.
    #[serde(default)]
    pub payment_minimum: u64,
    pub budgets: Vec<Budget>,
    /// In the order of their dates.
    pub terms: Vec<Terms>,
    #[serde(default)]
    pub extensions: Vec<Extension>,
}

/// Compensation by time: more days of validity for the vouchers that were bought in a period.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Extension {
    /// It is in force from this day on.
    pub from: Day,
    pub days: u16,
    pub vouchers: Form,
    pub bought_from: Option<Day>,
    /// Inclusive. Default: `from`.
    pub bought_until: Option<Day>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Form {
    Digital,
    Paper,
    All,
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
    pub from: Day,
    pub discount_percent: u8,
    /// The least that a person may buy at once.
    pub purchase_minimum: u64,
    /// The most that a person may buy in a calendar month.
    pub purchase_limit: u64,
    /// The most that a wallet may hold.
    pub holding_cap: u64,
    /// A note is refused after it. Of digital vouchers the end is only shown.
    pub valid_years: u8,
    /// For so many days after its day, an unused purchase is refunded in full.
    pub full_refund_days: u16,
    /// The share of a purchase that must be used before its rest is refunded.
    pub refund_used_percent: u8,
    /// Up to this amount, the next percentage holds instead.
    pub small_purchase: u64,
    pub small_refund_used_percent: u8,
    pub paper_discount_percent: u8,
    /// The most paper that a person may buy in a calendar month.
    pub paper_purchase_limit: u64,
    /// The most that a merchant is paid for paper in a calendar month.
    pub paper_payout_cap: u64,
}

impl Day {
    /// `at_ns`: nanoseconds since the Unix epoch.
    pub fn at(at_ns: u64) -> Day {
        let utc = OffsetDateTime::from_unix_timestamp_nanos(at_ns.into()).expect("64 bits end in the year 2554");
        Day::of(utc.to_offset(KOREA).date())
    }

    /// Its first moment, in nanoseconds since the Unix epoch.
    pub fn start(self) -> u64 {
        let start = self.date().map_or(0, |date| date.midnight().assume_offset(KOREA).unix_timestamp_nanos());
        start.clamp(1, i64::MAX.into()) as u64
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

    pub fn first_of_month(self) -> Day {
        Day(self.month() * 100 + 1)
    }

    fn previous(self) -> Option<Day> {
        self.date()?.previous_day().filter(|date| date.year() > 0).map(Day::of)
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

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}-{:02}", self.0 / 10_000, self.0 / 100 % 100, self.0 % 100)
    }
}

impl FromStr for Day {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Day, &'static str> {
        let day = text.replace('-', "").parse().ok().map(Day);
        day.filter(|day| day.date().is_some() && day.to_string() == text).ok_or("must be a date, such as 2025-03-01")
    }
}

/// From a date in TOML.
impl<'de> Deserialize<'de> for Day {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Day, D::Error> {
        toml::value::Datetime::deserialize(deserializer)?.to_string().parse().map_err(D::Error::custom)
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
            let percentages = [
                terms.discount_percent,
                terms.paper_discount_percent,
                terms.refund_used_percent,
                terms.small_refund_used_percent,
            ];
            if percentages.iter().any(|percent| *percent > 100) {
                return Err(format!("a percentage of the terms from {} is above 100", terms.from.0));
            }
        }
        if self.settlement_days > 30 {
            return Err("settlement_days is above 30".into());
        }
        for Extension { from, days, bought_from, bought_until, .. } in &self.extensions {
            if *days == 0 || *bought_from > Some(bought_until.unwrap_or(*from)) {
                return Err(format!(
                    "the extension from {from} extends nothing: see its days, bought_from and bought_until"
                ));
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

    /// The last day of a voucher that was bought on a day, with the extensions that are in force today.
    pub fn valid_until(&self, form: Form, bought: Day, today: Day) -> Day {
        let applies = |it: &&Extension| {
            let period = it.bought_from.unwrap_or(bought)..=it.bought_until.unwrap_or(it.from);
            it.from <= today && [form, Form::All].contains(&it.vouchers) && period.contains(&bought)
        };
        let end = bought.plus_years(self.on(bought).valid_years);
        self.extensions.iter().filter(applies).fold(end, |end, extension| end.plus_days(extension.days))
    }

    /// The day on which the sales of a day are paid out.
    pub fn payout_day(&self, sold: Day) -> Day {
        let is_weekend =
            |day: &Day| day.date().is_some_and(|it| matches!(it.weekday(), Weekday::Saturday | Weekday::Sunday));
        let days = std::iter::successors(Some(sold), |day| Some(day.plus_days(1)).filter(|next| next > day));
        let business_days = days.skip(1).filter(|day| !is_weekend(day) && !self.holidays.contains(day));
        business_days.take(self.settlement_days.into()).last().unwrap_or(sold)
    }

    /// The first day whose sales aren't due yet on a payout day. `None`: it is no payout day.
    pub fn cut_off(&self, day: Day) -> Option<Day> {
        let last = std::iter::successors(Some(day), |day| day.previous()).find(|sold| self.payout_day(*sold) <= day)?;
        (self.payout_day(last) == day).then(|| last.plus_days(1))
    }
}

impl Terms {
    /// What the state pays of a purchase.
    pub fn subsidy(&self, amount: u128) -> u128 {
        amount * u128::from(self.discount_percent) / 100
    }

    pub fn paper_subsidy(&self, amount: u128) -> u128 {
        amount * u128::from(self.paper_discount_percent) / 100
    }

    /// How much of a purchase must be used before its rest is refunded.
    pub fn used_before_refund(&self, amount: u128) -> u128 {
        let is_small = amount <= self.small_purchase.into();
        let percent = if is_small { self.small_refund_used_percent } else { self.refund_used_percent };
        (amount * u128::from(percent)).div_ceil(100)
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
