//! Reads the dates and times of a source as nanoseconds since the Unix epoch.
//!
//! Invariants
//! * Nothing is guessed: not the order of day and month, not the century, not the time zone, not the unit of an
//!   integer.
//! * A local time that the clocks skip or repeat is refused.

use std::{fmt, str::FromStr};

use jangbu_program::time_zone::TimeZone;
use jiff::{
    Timestamp,
    civil::{Date, DateTime, Time},
    tz::{AmbiguousOffset, Offset},
};

use super::origin::Origin;
use crate::text;

const SECOND_NS: i128 = 1_000_000_000;
/// The start of 2262, during which nanoseconds outgrow the 63 bits of a ledger's timestamp.
const END_NS: i128 = 9_214_646_400 * SECOND_NS;
/// The least integer that is read as nanoseconds: it has 19 digits, and lies in 2001. A shorter integer may be in
/// another unit, or a compact time such as yyyyMMddHHmmssSSS.
const INTEGER_NS_MIN: i128 = 10_i128.pow(18);
const OUT_OF_RANGE: &str = "is outside the years 1970 to 2261";
/// The end of the error for a file's time that can be read only with a time zone.
pub(super) const FILE_WITHOUT_ZONE: &str =
    "has no UTC offset: specify the time zone with --time-zone, or declare it for the ledger";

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
            _ => Err("must be ymd, dmy or mdy".into()),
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

/// Reads a date with an optional time and offset, or an integer of nanoseconds. The result is at least 1, because 0
/// means that a row has no date.
///
/// `zone` applies to a date that has no offset of its own. `origin` selects the advice in an error.
pub(super) fn read(text: &str, order: Order, zone: Option<&TimeZone>, origin: Origin) -> Result<u64, String> {
    let nanoseconds = match integer_ns(text, order) {
        Some(nanoseconds) => nanoseconds,
        None => instant(text, order, zone, origin).map_err(|reason| format!("`{text}` {reason}"))?.as_nanosecond(),
    };
    match nanoseconds {
        0..END_NS => Ok(nanoseconds.max(1) as u64),
        _ => Err(format!("`{text}` {OUT_OF_RANGE}")),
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

/// Parses text such as `2026-12-24 10:00+09`. A date alone means the start of its day.
///
/// An error is the rest of a sentence that begins with the text.
fn instant(text: &str, order: Order, zone: Option<&TimeZone>, origin: Origin) -> Result<Timestamp, String> {
    let (day, rest) = match text.split_once(['T', ' ']) {
        Some((day, rest)) => (day, Some(rest)),
        None => (text, None),
    };
    let day = date(day, order).ok_or_else(|| match origin {
        Origin::File => {
            format!("is not a date in {order} order with a four-digit year; specify the order with --date-order")
        }
        Origin::Query => {
            "is not a time between the years 1970 and 2261: return a timestamptz for this row, using CASE if necessary"
                .to_owned()
        }
    })?;
    let without_zone = match origin {
        Origin::File => FILE_WITHOUT_ZONE,
        Origin::Query => "has no UTC offset: add AT TIME ZONE 'ZONE' to the column",
    };
    let Some(rest) = rest else { return start_of_day(day, zone.ok_or(without_zone)?) };

    let offset_start = rest.find(['+', '-', 'Z', 'U']).unwrap_or(rest.len());
    let (clock, written_offset) = rest.split_at(offset_start);
    let local = day.to_datetime(time(clock.trim()).ok_or("has no valid time of day, such as 23:59:59")?);
    let offset = if written_offset.is_empty() {
        offset_in_zone(local, zone.ok_or(without_zone)?)?
    } else {
        offset(written_offset).ok_or("has a malformed offset: use a format such as +09:00")?
    };
    offset.to_timestamp(local).map_err(|_| OUT_OF_RANGE.to_owned())
}

/// Returns the first instant of a day, which needn't be midnight. Fails if the zone has skipped the whole day.
fn start_of_day(day: Date, zone: &TimeZone) -> Result<Timestamp, String> {
    let start = day.to_zoned_datetime(zone.rules().clone()).map_err(|_| OUT_OF_RANGE)?;
    if start.date() != day {
        return Err(format!("doesn't exist in {}, which skipped that day", zone.name()));
    }
    Ok(start.timestamp())
}

/// Returns the offset that a zone has at a local time. Fails if the clocks skip or repeat that time.
fn offset_in_zone(local: DateTime, zone: &TimeZone) -> Result<Offset, String> {
    let name = zone.name();
    match zone.rules().to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => Ok(offset),
        AmbiguousOffset::Gap { .. } => {
            Err(format!("doesn't exist in {name}, because the clocks skip it: check the time and --time-zone"))
        }
        AmbiguousOffset::Fold { before, after } => {
            Err(format!("occurs twice in {name}: append {before} for the earlier time, or {after} for the later"))
        }
    }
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
    Date::new(digits(year)?, digits(month)?, digits(day)?).ok()
}

/// Parses a time such as `9:30`, `09:30:15` or `09:30:15.123`.
fn time(clock: &str) -> Option<Time> {
    let (hours, rest) = clock.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    let nanoseconds = text::decimal(seconds, 9).ok()?;
    let second = i8::try_from(nanoseconds / SECOND_NS).ok()?;
    let fraction_ns = (nanoseconds % SECOND_NS) as i32;
    Time::new(digits(hours)?, digits(minutes)?, second, fraction_ns).ok()
}

/// Parses an offset from UTC: `+09:00`, `+0900`, `+09`, `Z` or `UTC`.
fn offset(text: &str) -> Option<Offset> {
    if matches!(text, "Z" | "UTC") {
        return Some(Offset::UTC);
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
    Offset::from_seconds(sign * (hours * 3_600 + minutes * 60)).ok()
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
        read(text, order.parse().unwrap(), Some(&"Asia/Seoul".parse::<TimeZone>().unwrap()), Origin::File)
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
        assert_eq!(local, Err(format!("`2026-12-24` {FILE_WITHOUT_ZONE}")));
    }

    fn in_zone(written: &str, zone: &str) -> Result<String, String> {
        let zone: TimeZone = zone.parse().unwrap();
        read(written, Order::Ymd, Some(&zone), Origin::File).map(text::timestamp_text)
    }

    #[test]
    fn each_local_time_gets_the_offset_that_its_zone_had_then() {
        for (written, zone, utc) in [
            ("2024-01-31 23:30", "Europe/Berlin", "2024-01-31T22:30:00Z"),
            ("2024-06-30 23:30", "Europe/Berlin", "2024-06-30T21:30:00Z"),
            ("2024-10-27 02:30+01", "Europe/Berlin", "2024-10-27T01:30:00Z"),
            // This day has no midnight.
            ("2024-09-08", "America/Santiago", "2024-09-08T04:00:00Z"),
            // This day has two midnights.
            ("2024-11-03", "America/Havana", "2024-11-03T04:00:00Z"),
        ] {
            assert_eq!(in_zone(written, zone).as_deref(), Ok(utc), "{written}");
        }
    }

    #[test]
    fn a_local_time_that_is_skipped_or_repeated_is_refused() {
        for (written, zone, reason) in [
            ("2024-03-31 02:30", "Europe/Berlin", "doesn't exist"),
            ("2024-10-27 02:30", "Europe/Berlin", "occurs twice in Europe/Berlin: append +02"),
            ("2024-09-08 00:00", "America/Santiago", "doesn't exist"),
            ("2011-12-30", "Pacific/Apia", "doesn't exist"),
            ("9999-12-31 23:59", "America/Santiago", "1970 to 2261"),
        ] {
            let error = in_zone(written, zone).unwrap_err();
            assert!(error.contains(written) && error.contains(reason), "{error}");
        }
    }
}
