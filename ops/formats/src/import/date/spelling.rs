//! Recognizes the ways in which banks and spreadsheets write a day and a time. jiff parses the normalized text.
//!
//! Ids are derived from what this file recognizes (see `canonical`), so a new spelling changes the ids of its rows.

use jiff::{
    civil::{Date, Time},
    fmt::strtime,
    tz::Offset,
};

use super::Order;

/// The names of each month in English, German, French, Spanish, Italian, Portuguese and Dutch.
const MONTHS: [&str; 12] = [
    "january jänner janvier enero gennaio janeiro januari",
    "february février febrero febbraio fevereiro februari",
    "march märz mrz mars marzo março maart mrt",
    "april avril abril aprile",
    "may mai mayo maggio maio mei",
    "june juni juin junio giugno junho",
    "july juli juillet julio luglio julho",
    "august août agosto augustus",
    "september septembre septiembre settembre setembro",
    "october oktober octobre octubre ottobre outubro",
    "november novembre noviembre novembro",
    "december dezember décembre diciembre dicembre dezembro",
];

const BEFORE_NOON: [&str; 5] = ["a.m.", "a. m.", "오전", "午前", "上午"];
const AFTER_NOON: [&str; 5] = ["p.m.", "p. m.", "오후", "午後", "下午"];

const TIME_FORMATS: [&str; 7] =
    ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f %p", "%I:%M %p", "%p %I:%M:%S%.f", "%p %I:%M", "%H.%M"];

/// A day as a file writes it.
pub(super) struct Day {
    pub(super) date: Date,
    /// Whether the year has four digits. A year of two digits is read as 1969 to 2068.
    pub(super) has_century: bool,
}

/// Splits text into its day, and its time of day with any offset.
pub(super) fn split(text: &str) -> (String, Option<String>) {
    let mut text = text.replace(char::is_whitespace, " ");
    for (words, english) in [(BEFORE_NOON, "AM"), (AFTER_NOON, "PM")] {
        if let Some(word) = words.into_iter().find(|word| text.contains(*word)) {
            text = text.replace(word, english);
        }
    }

    let before_hour = if let Some((before_colon, _)) = text.split_once(':') {
        before_colon.trim_end_matches(|character: char| character.is_ascii_digit()).trim_end()
    } else if let Some((day, clock)) = text.rsplit_once(' ')
        && Time::strptime("%H.%M", clock).is_ok()
    {
        day
    } else {
        return (text, None);
    };
    let day = before_hour.strip_suffix("AM").or_else(|| before_hour.strip_suffix("PM")).unwrap_or(before_hour);
    let clock = text[day.len()..].trim();
    (day.trim_end_matches([' ', 'T']).to_owned(), Some(clock.to_owned()))
}

/// Parses a day of three parts, or of eight digits. `order` is ignored if the text shows its own order, because it
/// begins with its year or names its month.
pub(super) fn day(text: &str, order: Order) -> Option<Day> {
    if text.len() == 8 && is_number(text) {
        let format = match order {
            Order::Ymd => "%Y%m%d",
            Order::Dmy => "%d%m%Y",
            Order::Mdy => "%m%d%Y",
        };
        return Some(Day { date: Date::strptime(format, text).ok()?, has_century: true });
    }
    if !text.starts_with(char::is_alphanumeric) {
        return None;
    }

    let [first, second, third] = parts(text)[..] else { return None };
    let begins_with_year = (first.len() == 4 && is_number(first)) || text.contains(['년', '年']);
    let (year, month, day) = match order {
        _ if begins_with_year => (first, second, third),
        _ if month_number(first).is_some() => (third, first, second),
        _ if month_number(second).is_some() => (third, second, first),
        _ if !text.contains(['-', '.', '/']) => return None,
        Order::Ymd => (first, second, third),
        Order::Dmy => (third, second, first),
        Order::Mdy => (third, first, second),
    };
    let format = match year.len() {
        4 if is_number(year) => "%Y-%m-%d",
        2 => "%y-%m-%d",
        _ => return None,
    };
    let month = month_number(month).map_or_else(|| month.to_owned(), |number| number.to_string());
    let date = Date::strptime(format, format!("{year}-{month}-{day}")).ok()?;
    Some(Day { date, has_century: year.len() == 4 })
}

/// Parses a time such as `9:30`, `2:15 PM` or `09:30:15.123+09`. An error is the rest of a sentence about the text.
pub(super) fn time_and_offset(text: &str) -> Result<(Time, Option<Offset>), &'static str> {
    let offset_start = text.find(['+', '-', 'Z', 'U']).unwrap_or(text.len());
    let (clock, written_offset) = text.split_at(offset_start);
    let time = time(clock.trim()).ok_or("has no valid time of day, such as 23:59:59 or 2:15 PM")?;
    if written_offset.is_empty() {
        return Ok((time, None));
    }
    let offset = offset(written_offset).ok_or("has a malformed offset: use a format such as +09:00")?;
    Ok((time, Some(offset)))
}

/// Returns whether text has a form in which Excel saves only a part of a date: `1-Dec`, `Dec-26`, `12월 01일`, or
/// `15:30.1` for a time with a fraction of a second.
pub(super) fn is_fragment(text: &str) -> bool {
    let formats = ["%d-%b", "%b-%y", "%m월 %d일", "%m月%d日", "%M:%S.%f"];
    formats.into_iter().any(|format| strtime::parse(format, text).is_ok())
}

pub(super) fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the numbers and words of a day, without the name of its weekday.
fn parts(text: &str) -> Vec<&str> {
    let parts = text.split(['-', '.', '/', ',', ' ', '년', '월', '일', '年', '月', '日']);
    parts.filter(|part| !part.is_empty() && (is_number(part) || !is_weekday(part))).collect()
}

fn is_weekday(word: &str) -> bool {
    // A Korean weekday ends with 요일, whose last syllable is also a separator.
    word.ends_with('요') || strtime::parse("%a", word).is_ok() || strtime::parse("%A", word).is_ok()
}

/// Returns the number of the month whose name begins with `word`, which has at least three letters.
fn month_number(word: &str) -> Option<usize> {
    if word.chars().count() < 3 {
        return None;
    }
    let word = word.to_lowercase();
    let index = MONTHS.iter().position(|names| names.split(' ').any(|name| name.starts_with(word.as_str())))?;
    Some(index + 1)
}

fn time(clock: &str) -> Option<Time> {
    // jiff would read second 60 as 59.
    if clock.contains(":60") {
        return None;
    }
    // jiff reads only nine decimal places, even if the others are zeros.
    let mut clock = clock.replace(',', ".");
    while clock.ends_with('0') && clock.split_once('.').is_some_and(|(_, fraction)| fraction.len() > 9) {
        clock.pop();
    }
    TIME_FORMATS.into_iter().find_map(|format| Time::strptime(format, &clock).ok())
}

/// Parses an offset from UTC: `+09:00`, `+0900`, `+09`, `Z` or `UTC`.
fn offset(text: &str) -> Option<Offset> {
    if matches!(text, "Z" | "UTC") {
        return Some(Offset::UTC);
    }
    let offset = ["%:::z", "%z"].into_iter().find_map(|format| strtime::parse(format, text).ok()?.offset())?;
    (offset.seconds().abs() < 24 * 3_600).then_some(offset)
}
