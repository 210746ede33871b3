//! Reads the dates and times of a source as nanoseconds since the Unix epoch, and spells them for derived ids.
//!
//! Invariants
//! * Nothing about a timestamp is guessed: not the order of day and month, not the century, not the time zone, not the
//!   unit of an integer.
//! * A local time that the clocks skip or repeat is refused.

mod spelling;

use std::{fmt, str::FromStr};

use jangbu_program::time_zone::TimeZone;
use jiff::{
    Timestamp,
    civil::{Date, DateTime, Time},
    tz::{AmbiguousOffset, Offset},
};

use super::origin::Origin;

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

/// Returns the one spelling of a date or a time of day, or `None` if the text is neither. Ids are derived from the
/// result, so it must never change.
///
/// A time keeps its offset, so that it keeps its day. Digits alone, such as `20261201`, are a number and not a date.
/// Three pairs of digits with hyphens, such as `20-10-30`, aren't a date either, because banks write sort codes that
/// way.
///
/// Fails if `order` doesn't determine the date, or if a spreadsheet has dropped a part of the date.
pub fn canonical(text: &str, order: Order) -> Result<Option<String>, String> {
    let is_sort_code = text.len() == 8 && text.split('-').all(|part| part.len() == 2 && spelling::is_number(part));
    if is_sort_code || spelling::is_number(text) || !text.contains(|character: char| character.is_ascii_digit()) {
        return Ok(None);
    }
    if spelling::is_fragment(text) {
        return Err(format!("`{text}` is only a part of a date, as a spreadsheet saves it: use the original file"));
    }

    let (day, clock) = spelling::split(text);
    let Ok((time, offset)) = spelling::time_and_offset(clock.as_deref().unwrap_or("00:00")) else { return Ok(None) };
    if day.is_empty() && clock.is_some() && offset.is_none() {
        return Ok(Some(time.to_string()));
    }
    let Some(date) = unambiguous_date(&day, order).map_err(|reason| format!("`{text}` {reason}"))? else {
        return Ok(None);
    };

    Ok(Some(match offset {
        Some(offset) => format!("{}{offset}", date.to_datetime(time)),
        None if time == Time::midnight() => date.to_string(),
        None => date.to_datetime(time).to_string(),
    }))
}

/// Parses a day whose year may have two digits. `Order::Ymd` is the default, so it doesn't show that the user has
/// chosen it, and applies only if no other order gives another date.
fn unambiguous_date(text: &str, order: Order) -> Result<Option<Date>, String> {
    let [ymd, dmy, mdy] = [Order::Ymd, Order::Dmy, Order::Mdy].map(|order| Some(spelling::day(text, order)?.date));
    match order {
        Order::Dmy if dmy.is_some() => Ok(dmy),
        Order::Mdy if mdy.is_some() => Ok(mdy),
        _ if [dmy, mdy].into_iter().flatten().all(|other| Some(other) == ymd) => Ok(ymd),
        _ => Err(format!(
            "is a date that {order} order doesn't determine: if its year comes last, specify --date-order dmy or mdy; \
             if its year comes first, write the year with four digits"
        )),
    }
}

/// Parses an integer that can only mean nanoseconds: it has at least 19 digits, and doesn't begin with a date.
fn integer_ns(text: &str, order: Order) -> Option<i128> {
    let integer: i128 = text.parse().ok()?;
    if integer < INTEGER_NS_MIN || !spelling::is_number(text) {
        return None;
    }
    let begins_with_date = spelling::day(&text[..8], order).is_some_and(|day| (1970..2262).contains(&day.date.year()));
    if begins_with_date { None } else { Some(integer) }
}

/// Parses text such as `2026-12-24 10:00+09`. A date alone means the start of its day.
///
/// An error is the rest of a sentence that begins with the text.
fn instant(text: &str, order: Order, zone: Option<&TimeZone>, origin: Origin) -> Result<Timestamp, String> {
    let (day, clock) = spelling::split(text);
    let day = spelling::day(&day, order).filter(|day| day.has_century).ok_or_else(|| match origin {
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
    let Some(clock) = clock else { return start_of_day(day.date, zone.ok_or(without_zone)?) };

    let (time, written_offset) = spelling::time_and_offset(&clock)?;
    let local = day.date.to_datetime(time);
    let offset = match written_offset {
        Some(offset) => offset,
        None => offset_in_zone(local, zone.ok_or(without_zone)?)?,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text;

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
            ("2026-12/24T09:30:15.123000000000 UTC", "ymd", "2026-12-24T09:30:15.123Z"),
            ("3/4/2026 2:15 PM", "mdy", "2026-03-04T05:15:00Z"),
            ("3/4/2026 12:15:30\u{202f}am", "mdy", "2026-03-03T15:15:30Z"),
            ("3/4/2026 12:15 PM -05:00", "mdy", "2026-03-04T17:15:00Z"),
            ("2026. 3. 4.", "ymd", "2026-03-03T15:00:00Z"),
            ("2026. 3. 4. 오후 2:15:00", "ymd", "2026-03-04T05:15:00Z"),
            ("4-Mar-2026", "mdy", "2026-03-03T15:00:00Z"),
            ("20261224 10:00", "ymd", "2026-12-24T01:00:00Z"),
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
            ("1-Dec-26", "dmy"),
            ("2026-123", "ymd"),
            ("-2026-12-24", "ymd"),
            ("2026-12-24 13:00 AM", "ymd"),
            ("2026-12-24 23:59:60", "ymd"),
            ("2026-12-24 10:00+24:00", "ymd"),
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

    /// Ids are derived from these strings. If one changes, files are booked a second time.
    #[test]
    fn each_spelling_of_a_date_has_the_same_canonical_text() {
        for (written, order, expected) in [
            ("2026-12-01", "ymd", "2026-12-01"),
            ("2026-12-01 00:00:00", "dmy", "2026-12-01"),
            ("2026. 12. 1.", "ymd", "2026-12-01"),
            ("2026년 12월 1일 화요일", "ymd", "2026-12-01"),
            ("26年12月1日", "dmy", "2026-12-01"),
            ("12/1/2026 12:00 AM", "mdy", "2026-12-01"),
            ("12/01/26", "mdy", "2026-12-01"),
            ("01.12.26", "dmy", "2026-12-01"),
            ("1-Dec-26", "ymd", "2026-12-01"),
            ("01. Dez 26", "mdy", "2026-12-01"),
            ("1-déc.-26", "dmy", "2026-12-01"),
            ("Dec 1, 26", "dmy", "2026-12-01"),
            ("Tuesday, December 1, 2026", "ymd", "2026-12-01"),
            ("99/12/01", "ymd", "1999-12-01"),
            ("2026-12-01T08:00+09:00", "ymd", "2026-12-01T08:00:00+09"),
            ("2026-12-01 14:15:30", "ymd", "2026-12-01T14:15:30"),
            ("12/1/2026 14:15", "mdy", "2026-12-01T14:15:00"),
            ("12/01/26 02:15 PM", "mdy", "2026-12-01T14:15:00"),
            ("1.12.2026 14.15", "dmy", "2026-12-01T14:15:00"),
            ("2026. 12. 1. 오후 2:15:30", "ymd", "2026-12-01T14:15:30"),
            ("2026-12-02 00:15:30.50+10", "ymd", "2026-12-02T00:15:30.5+10"),
            ("14:15", "ymd", "14:15:00"),
            ("02:15:00 PM", "ymd", "14:15:00"),
        ] {
            assert_eq!(canonical(written, order.parse().unwrap()), Ok(Some(expected.to_owned())), "{written}");
        }
    }

    #[test]
    fn an_ambiguous_or_partial_date_has_no_canonical_text() {
        for (written, order, advice) in [
            ("12/1/2026", "ymd", "--date-order"),
            ("12/01/26 2:15 PM", "ymd", "--date-order"),
            ("12/24/26", "dmy", "--date-order"),
            ("26/12/01", "ymd", "four digits"),
            ("1-Dec", "dmy", "original file"),
            ("Dec-26", "dmy", "original file"),
            ("12월 01일", "ymd", "original file"),
            ("15:30.1", "ymd", "original file"),
        ] {
            assert!(canonical(written, order.parse().unwrap()).unwrap_err().contains(advice), "{written}");
        }
    }

    #[test]
    fn numbers_and_other_text_are_not_dates() {
        for text in [
            "",
            "Rent",
            "4.50",
            "1,012.50",
            "20261201",
            "1, 2, 10",
            "12-34-56",
            "20-10-30",
            "May 2026",
            "Coffee 4.50",
            "2026-12-01-001",
            "2026-12-01 10:00 Coffee",
        ] {
            for order in [Order::Ymd, Order::Dmy, Order::Mdy] {
                assert_eq!(canonical(text, order), Ok(None), "{text}");
            }
        }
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
