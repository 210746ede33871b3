//! Reads the dates and times of a source as nanoseconds since the Unix epoch.
//!
//! Invariants
//! * Nothing is guessed: not the order of day and month, not the century, not the time zone, not the unit of an
//!   integer.

use std::{fmt, str::FromStr};

use time::{Date, Month};

use super::origin::Origin;
use crate::text;

const SECOND_NS: i128 = 1_000_000_000;
/// The start of 2262, during which nanoseconds outgrow the 63 bits of a ledger's timestamp.
const END_NS: i128 = 9_214_646_400 * SECOND_NS;
/// The least integer that is read as nanoseconds: it has 19 digits, and lies in 2001. A shorter integer may be in
/// another unit, or a compact time such as yyyyMMddHHmmssSSS.
const INTEGER_NS_MIN: i128 = 10_i128.pow(18);

/// The order of year, month and day in a date. A date such as `2026-12-24` is accepted under every order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    Ymd,
    Dmy,
    Mdy,
}

impl FromStr for Order {
    type Err = String;

    fn from_str(text: &str) -> Result<Order, String> {
        match text {
            "ymd" => Ok(Order::Ymd),
            "dmy" => Ok(Order::Dmy),
            "mdy" => Ok(Order::Mdy),
            _ => Err("write ymd, dmy or mdy".into()),
        }
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Order::Ymd => "ymd",
            Order::Dmy => "dmy",
            Order::Mdy => "mdy",
        })
    }
}

/// A local time's offset from UTC: `+09:00`, `+0900`, `+09`, `Z` or `UTC`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offset(i32);

impl Offset {
    /// Returns the offset in seconds, which is positive east of Greenwich.
    pub fn seconds(self) -> i32 {
        self.0
    }
}

impl FromStr for Offset {
    type Err = String;

    fn from_str(text: &str) -> Result<Offset, String> {
        offset_seconds(text).map(Offset).ok_or_else(|| "write an offset such as +09:00".into())
    }
}

/// Parses an [`Offset`] into seconds east of Greenwich.
fn offset_seconds(text: &str) -> Option<i32> {
    if matches!(text, "Z" | "UTC") {
        return Some(0);
    }
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let (hours, rest) = text.strip_prefix(['+', '-'])?.split_at_checked(2)?;
    let minutes = if rest.is_empty() { "00" } else { rest.strip_prefix(':').unwrap_or(rest) };
    if minutes.len() != 2 {
        return None;
    }

    let hours: i32 = digits(hours)?;
    let minutes: i32 = digits(minutes)?;
    if hours >= 24 || minutes >= 60 {
        return None;
    }
    Some(sign * (hours * 3_600 + minutes * 60))
}

/// Reads a date with an optional time and offset, or an integer of nanoseconds. The result is at least 1, because 0
/// means that a row has no date.
///
/// `offset` applies to a date that has no offset of its own. `origin` selects the advice in an error.
pub(super) fn read(text: &str, order: Order, offset: Option<Offset>, origin: Origin) -> Result<u64, String> {
    let nanoseconds = match integer_ns(text, order) {
        Some(nanoseconds) => nanoseconds,
        None => date_time_ns(text, order, offset, origin)?,
    };
    match nanoseconds {
        0..END_NS => Ok(nanoseconds.max(1) as u64),
        _ => Err(format!("`{text}` isn't in the years 1970 to 2261")),
    }
}

/// Parses an integer that can only mean nanoseconds: it has at least 19 digits, and doesn't begin with a date.
fn integer_ns(text: &str, order: Order) -> Option<i128> {
    let integer: i128 = digits(text)?;
    if integer < INTEGER_NS_MIN {
        return None;
    }
    let begins_with_date = date(&text[..8], order).is_some_and(|day| (1970..2262).contains(&day.year()));
    if begins_with_date { None } else { Some(integer) }
}

/// Parses text such as `2026-12-24 10:00+09` into nanoseconds since the Unix epoch. A date alone means its midnight.
fn date_time_ns(text: &str, order: Order, default_offset: Option<Offset>, origin: Origin) -> Result<i128, String> {
    let (day, rest) = text.split_once(['T', ' ']).unwrap_or((text, "0:00"));
    let zone_start = rest.find(['+', '-', 'Z', 'U']).unwrap_or(rest.len());
    let (clock, zone) = rest.split_at(zone_start);

    let day = date(day, order).ok_or_else(|| match origin {
        Origin::File => {
            format!("`{text}` is no date in the order {order} with a year of four digits; --dates names the order")
        }
        Origin::Query => {
            format!("`{text}` is no time in the years 1970 to 2261: give the row a timestamptz, with CASE if need be")
        }
    })?;
    let since_midnight_ns = clock_ns(clock.trim()).ok_or_else(|| format!("`{text}` has no time such as 23:59:59"))?;
    let offset: Offset = if zone.is_empty() {
        let advice = match origin {
            Origin::File => "name it with --utc-offset",
            Origin::Query => "add AT TIME ZONE 'ZONE' to the column",
        };
        default_offset.ok_or_else(|| format!("`{text}` has no offset from UTC: {advice}"))?
    } else {
        zone.parse().map_err(|reason| format!("`{text}`: {reason}"))?
    };

    let midnight_seconds = day.midnight().assume_utc().unix_timestamp() - i64::from(offset.seconds());
    Ok(i128::from(midnight_seconds) * SECOND_NS + since_midnight_ns)
}

/// Parses a date of three parts that `-`, `.` or `/` separate, or a date of eight digits. The year has four digits.
/// If the first of three separated parts is the year, `order` is ignored.
fn date(text: &str, order: Order) -> Option<Date> {
    let is_compact = text.len() == 8 && digits::<u32>(text).is_some();
    let parts: Vec<&str> = if is_compact {
        match order {
            Order::Ymd => vec![&text[..4], &text[4..6], &text[6..]],
            Order::Dmy | Order::Mdy => vec![&text[..2], &text[2..4], &text[4..]],
        }
    } else {
        text.split(['-', '.', '/']).collect()
    };

    let (year, month, day) = match (&parts[..], order) {
        (&[year, month, day], _) if year.len() == 4 => (year, month, day),
        (&[day, month, year], Order::Dmy) | (&[month, day, year], Order::Mdy) if year.len() == 4 => (year, month, day),
        _ => return None,
    };
    let month = Month::try_from(digits::<u8>(month)?).ok()?;
    Date::from_calendar_date(digits(year)?, month, digits(day)?).ok()
}

/// Parses a time such as `9:30`, `09:30:15` or `09:30:15.123` into nanoseconds since midnight.
fn clock_ns(clock: &str) -> Option<i128> {
    let (hours, rest) = clock.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    let hours: i128 = digits(hours)?;
    let minutes: i128 = digits(minutes)?;
    let nanoseconds = text::decimal(seconds, 9).ok()?;
    if hours >= 24 || minutes >= 60 || nanoseconds >= 60 * SECOND_NS {
        return None;
    }
    Some((hours * 60 + minutes) * 60 * SECOND_NS + nanoseconds)
}

/// Parses a number that has no sign.
fn digits<N: FromStr>(text: &str) -> Option<N> {
    if text.starts_with(['+', '-']) {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_seoul(text: &str, order: &str) -> Result<u64, String> {
        read(text, order.parse().unwrap(), Some("+09:00".parse().unwrap()), Origin::File)
    }

    #[test]
    fn dates_are_read_in_the_named_order_and_offset() {
        for (written, order, utc) in [
            ("2026-12-24 10:00:00.123+00", "ymd", "2026-12-24T10:00:00.123Z"),
            ("2026-12-24T10:00:00.000000001Z", "dmy", "2026-12-24T10:00:00.000000001Z"),
            ("2026-12-24 10:00:00 -0330", "ymd", "2026-12-24T13:30:00Z"),
            ("2026.12.24 9:30", "ymd", "2026-12-24T00:30:00Z"),
            ("20261224", "ymd", "2026-12-23T15:00:00Z"),
            ("02.12.2026", "dmy", "2026-12-01T15:00:00Z"),
            ("02122026", "dmy", "2026-12-01T15:00:00Z"),
            ("12/2/2026", "mdy", "2026-12-01T15:00:00Z"),
            ("2261-12-31 23:59:59Z", "ymd", "2261-12-31T23:59:59Z"),
            ("1000000000000000000", "ymd", "2001-09-09T01:46:40Z"),
        ] {
            assert_eq!(in_seoul(written, order).map(text::timestamp_text).as_deref(), Ok(utc), "{written}");
        }
    }

    #[test]
    fn a_date_that_needs_a_guess_or_does_not_exist_is_refused() {
        for (written, order) in [
            ("02.12.2026", "ymd"),
            ("02.12.26", "dmy"),
            ("26-12-02", "ymd"),
            ("12/24/2026", "dmy"),
            ("2026-02-29", "ymd"),
            ("2026-12-24 24:00", "ymd"),
            ("2026-12-24 1:00 PM", "ymd"),
            ("2026-12-24 10:00+9", "ymd"),
            ("2026-12-24 10:00:00+00 BC", "ymd"),
            ("1969-12-31", "ymd"),
            ("2262-01-01 00:00Z", "ymd"),
            ("1798106400", "ymd"),
            ("1798106400000000", "ymd"),
            ("20261201103000123", "ymd"),
            ("2026120110300012345", "ymd"),
            ("infinity", "ymd"),
        ] {
            assert!(in_seoul(written, order).is_err(), "{written}");
        }
        let local = read("2026-12-24", Order::Ymd, None, Origin::File);
        assert_eq!(local, Err("`2026-12-24` has no offset from UTC: name it with --utc-offset".into()));
    }
}
