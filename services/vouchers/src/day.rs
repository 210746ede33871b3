//! Calendar days in Korea, whose time zone decides all dates of the scheme.
//!
//! Not here: holidays and payout days (`terms.rs`).

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, de::Error as _};
use time::{Date, Duration, Month, OffsetDateTime, UtcOffset, Weekday};

const KOREA: UtcOffset = time::macros::offset!(+9);

/// A day in Korea, as the number that transfers carry: 20250310. A number from a transfer may not be a valid date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Day(pub u32);

impl Day {
    /// A day that is later than any day of the scheme.
    pub(crate) const LAST: Day = Day(99_991_231);

    /// Returns the day of a time, which is in nanoseconds since the Unix epoch.
    pub fn at(at_ns: u64) -> Day {
        let utc = OffsetDateTime::from_unix_timestamp_nanos(at_ns.into()).expect("64 bits end in the year 2554");
        Day::of(utc.to_offset(KOREA).date())
    }

    /// Returns the day's first moment as a valid timestamp of the ledger, in nanoseconds since the Unix epoch.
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

    pub(crate) fn is_date(self) -> bool {
        self.date().is_some()
    }

    /// Returns the year and the month, such as 202503.
    pub fn month(self) -> u32 {
        self.0 / 100
    }

    pub fn first_of_month(self) -> Day {
        Day(self.month() * 100 + 1)
    }

    pub(crate) fn previous(self) -> Option<Day> {
        self.date()?.previous_day().filter(|date| date.year() > 0).map(Day::of)
    }

    pub(crate) fn is_weekend(self) -> bool {
        self.date().is_some_and(|date| matches!(date.weekday(), Weekday::Saturday | Weekday::Sunday))
    }

    /// Returns a later day. A number that is not a valid date stays as it is.
    pub fn plus_days(self, days: u16) -> Day {
        self.date().map_or(self, |date| Day::of(date.saturating_add(Duration::days(days.into()))))
    }

    /// Returns the same day of a later year. 29 February becomes 1 March, unless that year is a leap year.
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
        match text.replace('-', "").parse().map(Day) {
            Ok(day) if day.date().is_some() && day.to_string() == text => Ok(day),
            _ => Err("must be a date, such as 2025-03-01"),
        }
    }
}

/// A day is deserialized from a TOML date.
impl<'de> Deserialize<'de> for Day {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Day, D::Error> {
        toml::value::Datetime::deserialize(deserializer)?.to_string().parse().map_err(D::Error::custom)
    }
}
