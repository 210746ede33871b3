//! Time zones of the IANA database, and their calendar days.
//!
//! A zone's rules come from the machine's database, which is updated more often than a binary. A copy of the database
//! in the binary serves machines that lack the zone.
//!
//! Invariants
//! * Every machine accepts the same names, with or without `/usr/share/zoneinfo`.
//! * A day lasts until the next day starts, so a later timestamp never has an earlier day.

use std::str::FromStr;

use jiff::{Timestamp, civil::Date, tz};

/// A time zone that was parsed from its IANA name, such as `Europe/Berlin`. The default is UTC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeZone(tz::TimeZone);

impl Default for TimeZone {
    fn default() -> TimeZone {
        TimeZone(tz::TimeZone::UTC)
    }
}

impl FromStr for TimeZone {
    type Err = String;

    fn from_str(name: &str) -> Result<TimeZone, String> {
        // The machine's directory can't decide what a name is: it has other files too, such as `localtime`.
        match tz::TimeZoneDatabase::bundled().get(name) {
            // `Etc/Unknown` and `Factory` are placeholders for a zone that hasn't been chosen.
            Ok(bundled) if !bundled.is_unknown() && bundled.iana_name() != Some("Factory") => {
                Ok(TimeZone(tz::TimeZone::get(name).unwrap_or(bundled)))
            }
            _ => Err(format!("`{name}` is not an IANA time zone name, such as Asia/Seoul or UTC")),
        }
    }
}

impl TimeZone {
    /// Returns the zone's name, in the upper and lower case that the database uses.
    pub fn name(&self) -> &str {
        self.0.iana_name().expect("the zone was found by its name")
    }

    /// Returns the rules that convert between local times and instants.
    pub fn rules(&self) -> &tz::TimeZone {
        &self.0
    }

    /// Returns the local day of a ledger's timestamp.
    pub fn day(&self, timestamp: u64) -> Date {
        let day = self.0.to_datetime(instant(timestamp)).date();
        // Some zones have put their clocks back across midnight. The repeated time belongs to the day that had started.
        match day.tomorrow() {
            Ok(next_day) if self.start_of_day(next_day) <= timestamp => next_day,
            _ => day,
        }
    }

    /// Returns the hour that a local clock shows at a ledger's timestamp, from 0 to 23.
    pub fn hour(&self, timestamp: u64) -> i8 {
        self.0.to_datetime(instant(timestamp)).hour()
    }

    /// Returns the first timestamp of a local day, also if the clocks skip or repeat its midnight. The result saturates
    /// at 0 and at `u64::MAX`.
    pub fn start_of_day(&self, day: Date) -> u64 {
        let bound = if day.year() <= 1970 { 0 } else { u64::MAX };
        let Ok(start) = day.to_zoned_datetime(self.0.clone()) else { return bound };
        u64::try_from(start.timestamp().as_nanosecond()).unwrap_or(bound)
    }
}

/// Converts a ledger's timestamp, which counts nanoseconds since the Unix epoch.
pub fn instant(timestamp: u64) -> Timestamp {
    Timestamp::from_nanosecond(i128::from(timestamp)).expect("64 bits of nanoseconds end before the year 9999")
}

/// Parses a day such as `2026-12-24`, in 1970 or later.
pub fn parse_day(text: &str) -> Result<Date, String> {
    match text.parse::<Date>() {
        // jiff also accepts a day with a time, and drops the time.
        Ok(day) if day.year() >= 1970 && day.to_string() == text => Ok(day),
        _ => Err("expected a date such as 2026-12-24, in 1970 or later".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text;

    #[test]
    fn only_names_of_the_iana_database_are_accepted() {
        for (written, name) in [("UTC", "UTC"), ("europe/berlin", "Europe/Berlin"), ("Etc/GMT-9", "Etc/GMT-9")] {
            assert_eq!(written.parse::<TimeZone>().unwrap().name(), name);
        }
        let offsets = ["UTC+9", "GMT+9", "+09:00", "KST-9", "KST", "Z"];
        let files = ["localtime", "posixrules", "right/UTC", "posix/Asia/Seoul", "leapseconds", "/etc/localtime"];
        for name in offsets.into_iter().chain(files).chain(["", "Asia", "Etc/Unknown", "factory"]) {
            assert!(name.parse::<TimeZone>().is_err(), "{name}");
        }
    }

    #[test]
    fn a_day_lasts_from_its_first_instant_until_the_next_day_starts() {
        const MINUTE_NS: u64 = 60 * 1_000_000_000;
        for (name, day, start, minutes) in [
            ("Europe/Berlin", "2024-03-31", "2024-03-30T23:00:00Z", 23 * 60),
            ("Europe/Berlin", "2024-10-27", "2024-10-26T22:00:00Z", 25 * 60),
            ("Australia/Lord_Howe", "2024-10-06", "2024-10-05T13:30:00Z", 23 * 60 + 30),
            // This day has no midnight.
            ("America/Santiago", "2024-09-08", "2024-09-08T04:00:00Z", 23 * 60),
            // The clocks went back from 00:01 to 23:01.
            ("America/St_Johns", "2010-11-07", "2010-11-07T02:30:00Z", 25 * 60),
        ] {
            let zone: TimeZone = name.parse().unwrap();
            let day = parse_day(day).unwrap();
            let start = text::timestamp(start).unwrap();
            assert_eq!(zone.start_of_day(day), start, "{name}");
            assert_eq!(zone.start_of_day(day.tomorrow().unwrap()), start + minutes * MINUTE_NS, "{name}");
            assert!((0..minutes).all(|minute| zone.day(start + minute * MINUTE_NS) == day), "{name}");
        }
    }

    #[test]
    fn a_day_with_a_time_or_in_another_form_is_refused() {
        for written in ["2026-12-24T23:00:00-05:00", "20261224", "2026-02-29", "1969-12-31"] {
            assert!(parse_day(written).is_err(), "{written}");
        }
    }
}
