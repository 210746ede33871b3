//! Parses and formats numbers, amounts, durations, times and flags.
//!
//! Invariants
//! * Money is parsed and printed digit by digit, never as floating point.
//! * Whatever is printed as an id, an amount or a time is accepted as input.

use std::fmt::Write as _;

use jangbu_ledger::{AccountFlags, TransferFlags};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// Parses an exact decimal such as `-12.50`, in units of 10^-scale: at scale 2 that is -1250. More digits than the
/// scale has are refused unless they are zeros: money is not rounded.
pub fn decimal(text: &str, scale: u32) -> Result<i128, String> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if (whole.is_empty() && fraction.is_empty()) || !is_digits(whole) || !is_digits(fraction) {
        return Err(format!("`{text}` is not a decimal number"));
    }

    let places = scale as usize;
    let kept = &fraction[..fraction.len().min(places)];
    if fraction[kept.len()..].bytes().any(|digit| digit != b'0') {
        return Err(format!("`{text}` has more than {scale} decimal places"));
    }

    let padding = std::iter::repeat_n(b'0', places - kept.len());
    let mut value: i128 = 0;
    for digit in whole.bytes().chain(kept.bytes()).chain(padding) {
        value = value
            .checked_mul(10)
            .and_then(|value| value.checked_add(i128::from(digit - b'0')))
            .ok_or_else(|| format!("`{text}` is too large"))?;
    }
    Ok(if negative { -value } else { value })
}

/// Formats a value as [`decimal`] parses it: -1250 at scale 2 is `-12.50`.
pub fn decimal_text(value: i128, scale: u32) -> String {
    with_decimal_point(&value.to_string(), scale)
}

/// Works like [`decimal_text`], but takes the integer as text, so that it can have more than 128 bits.
pub fn with_decimal_point(integer: &str, scale: u32) -> String {
    let (sign, digits) = match integer.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", integer),
    };
    let digits = format!("{digits:0>width$}", width = scale as usize + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale as usize);
    if scale == 0 { format!("{sign}{whole}") } else { format!("{sign}{whole}.{fraction}") }
}

/// Parses a u128 in decimal, or in hexadecimal after `0x`. `_` may group digits.
pub fn number(text: &str) -> Result<u128, String> {
    let plain = text.replace('_', "");
    let parsed = match plain.strip_prefix("0x") {
        Some(hex) => u128::from_str_radix(hex, 16),
        None => plain.parse(),
    };
    parsed.map_err(|_| format!("`{text}` is not a number from 0 to 2^128 - 1"))
}

/// Parses an id: a number, or a UUID with hyphens, whose 128 bits are the number.
pub fn id(text: &str) -> Result<u128, String> {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    let parsed = if is_uuid { number(&format!("0x{}", text.replace('-', ""))) } else { number(text) };
    parsed.map_err(|_| {
        format!(
            "`{text}` is not an id: use a decimal number, a hexadecimal number with the 0x prefix, or a UUID with \
             hyphens"
        )
    })
}

/// Parses a duration such as `500ms`, `5s`, `2m`, `1h` or `2d`. A bare number is seconds.
///
/// The limit is 36500d, so that a duration's nanoseconds can be added to a timestamp.
pub fn duration(text: &str) -> Result<std::time::Duration, String> {
    let split = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (digits, unit) = text.split_at(split);
    let scale_ms = match unit {
        "ms" => 1,
        "s" | "" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(format!("`{text}`: expected a duration such as 500ms, 5s, 2m, 1h or 2d")),
    };

    let thousandths =
        decimal(digits, 3).map_err(|_| format!("`{text}`: expected a duration such as 500ms, 5s, 2m, 1h or 2d"))?;
    let ms = thousandths.saturating_mul(scale_ms) / 1_000;
    match u64::try_from(ms) {
        Ok(ms) if ms <= 36_500 * 86_400_000 => Ok(std::time::Duration::from_millis(ms)),
        _ => Err(format!("`{text}` is too long: the maximum is 36500d")),
    }
}

/// Parses a share such as `10%` or `0.1`, in millionths.
pub fn share(text: &str) -> Result<u32, String> {
    let millionths = match text.strip_suffix('%') {
        Some(percent) => decimal(percent, 4),
        None => decimal(text, 6),
    }?;
    if !(0..=1_000_000).contains(&millionths) {
        return Err(format!("`{text}`: must be between 0 and 1 (or 0% and 100%)"));
    }
    Ok(millionths as u32)
}

/// Parses a timestamp: nanoseconds since the Unix epoch, or RFC 3339 such as `2026-11-22T19:00:00Z`.
pub fn timestamp(text: &str) -> Result<u64, String> {
    jangbu_proto::json::parse_time(text).map_err(|reason| format!("`{text}` {reason}"))
}

/// Formats a ledger's timestamp in UTC, with nanoseconds, because they tell events apart. The timestamp 0 becomes `-`.
pub fn timestamp_text(nanoseconds: u64) -> String {
    if nanoseconds == 0 {
        return "-".into();
    }
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(nanoseconds))
        .ok()
        .and_then(|moment| moment.format(&Rfc3339).ok())
        .unwrap_or_else(|| nanoseconds.to_string())
}

/// Escapes the characters that control a terminal or the direction of text, except line feed and tab. The escapes are
/// those of JSON, so JSON keeps its meaning.
pub fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.chars() {
        let is_directional = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if is_directional || (character.is_control() && !matches!(character, '\n' | '\t')) {
            let _ = write!(printable, "\\u{:04x}", u32::from(character)); // writing to a String cannot fail
        } else {
            printable.push(character);
        }
    }
    printable
}

/// Returns text as a CSV cell that no spreadsheet evaluates. After the quotes are removed, [`from_csv_cell`] is its
/// inverse.
///
/// An apostrophe is put before each `=`, `+`, `-`, `@` or apostrophe that could begin a cell: at the start, or after a
/// comma or a semicolon (a spreadsheet splits at the separator of its locale), with only spaces and quotes between.
pub fn csv_cell(text: &str) -> String {
    // Most cells are ids, amounts and names, which need no escaping.
    if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b':' | b'.')) {
        return text.to_owned();
    }
    let mut cell = String::with_capacity(text.len());
    let mut at_start = true;
    for character in text.chars() {
        if at_start && matches!(character, '=' | '+' | '-' | '@' | '\'' | '＝' | '＋' | '－' | '＠') {
            cell.push('\'');
        }
        cell.push(character);
        at_start = is_cell_start_after(character, at_start);
    }
    if cell.contains([',', ';', '"']) { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell }
}

/// Removes the apostrophes that [`csv_cell`] added from a cell, as a CSV reader returns it.
pub fn from_csv_cell(cell: &str) -> String {
    let mut at_start = true;
    let mut text = String::with_capacity(cell.len());
    for character in cell.chars() {
        let is_escape = at_start && character == '\'';
        if !is_escape {
            text.push(character);
        }
        at_start = is_cell_start_after(character, at_start);
    }
    text
}

/// Returns whether the next character could begin a spreadsheet's cell. `at_start` says whether `character` could.
fn is_cell_start_after(character: char, at_start: bool) -> bool {
    matches!(character, ',' | ';') || (at_start && (character.is_whitespace() || character == '"'))
}

pub fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        let _ = write!(text, "{byte:02x}"); // writing to a String cannot fail
    }
    text
}

/// Formats a number with thousands separators: 1234567 becomes `1,234,567`.
pub fn grouped(number: impl Into<u128>) -> String {
    let digits = number.into().to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Parses an account's flags: names that are separated by commas, `|` or spaces, or the bits as one number.
pub fn account_flags(text: &str) -> Result<AccountFlags, String> {
    flags(text, AccountFlags, AccountFlags::named, &AccountFlags::NAMES)
}

/// Parses a transfer's flags: names that are separated by commas, `|` or spaces, or the bits as one number.
pub fn transfer_flags(text: &str) -> Result<TransferFlags, String> {
    flags(text, TransferFlags, TransferFlags::named, &TransferFlags::NAMES)
}

/// Parses a number as the bits of flags, or a list of names as their union. The error for an unknown name lists all
/// `known` names.
fn flags<F: FromIterator<F>>(
    text: &str,
    of_bits: fn(u16) -> F,
    named: fn(&str) -> Option<F>,
    known: &[(&str, F)],
) -> Result<F, String> {
    if let Ok(bits) = text.trim().parse() {
        return Ok(of_bits(bits));
    }
    let words = text.split([',', '|', ' ']).filter(|word| !word.is_empty());
    let unknown = |word| {
        let known: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        format!("`{word}` is not a flag; valid flags: {}", known.join(", "))
    };
    words.map(|word| named(word).ok_or_else(|| unknown(word))).collect()
}

/// Returns the union of the flags whose command-line switches were given.
pub fn chosen<F: FromIterator<F>>(switches: impl IntoIterator<Item = (bool, F)>) -> F {
    switches.into_iter().filter_map(|(given, flag)| given.then_some(flag)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_are_exact() {
        assert_eq!(decimal("700.00", 2), Ok(70_000));
        assert_eq!(decimal("0.1", 2), Ok(10));
        assert_eq!(decimal("-12.5", 2), Ok(-1_250));
        assert_eq!(decimal("3", 2), Ok(300));
        assert_eq!(decimal(".5", 2), Ok(50));
        assert_eq!(decimal("1.500", 2), Ok(150), "trailing zeros lose nothing");
        assert_eq!(decimal("170141183460469231731687303715884105727", 0), Ok(i128::MAX));
        assert!(duration(&"9".repeat(35)).is_err());
    }

    #[test]
    fn malformed_or_inexact_decimals_are_refused() {
        for text in
            ["", ".", "-", "1.2.3", "1e5", "12,50", " 1", "0.125", "١", "170141183460469231731687303715884105728"]
        {
            assert!(decimal(text, 2).is_err(), "{text}");
        }
    }

    #[test]
    fn decimals_print_as_they_are_read() {
        for text in ["0.00", "0.05", "-0.05", "12.50", "-1234567.89"] {
            assert_eq!(decimal_text(decimal(text, 2).unwrap(), 2), text);
        }
        assert_eq!(decimal_text(-7, 0), "-7");
    }

    #[test]
    fn an_id_is_a_number_or_a_uuid() {
        assert_eq!(id("42"), Ok(42));
        assert_eq!(id("550e8400-e29b-41d4-a716-446655440000"), Ok(0x550e8400e29b41d4a716446655440000));
        assert_eq!(id("00000000-0000-0000-0000-00000000000A"), Ok(10));
        for text in ["", "550e8400e29b41d4a716446655440000", "110-234-567890", "+50e8400-e29b-41d4-a716-446655440000"] {
            assert!(id(text).unwrap_err().contains("UUID"), "{text}");
        }
    }

    #[test]
    fn durations_and_shares_have_units() {
        assert_eq!(duration("250ms").unwrap().as_millis(), 250);
        assert_eq!(duration("1.5s").unwrap().as_millis(), 1_500);
        assert_eq!(duration("2m").unwrap().as_secs(), 120);
        assert_eq!(duration("2d"), duration("48h"));
        assert!(duration("36500d").is_ok() && duration("213504d").is_err(), "its nanoseconds would wrap");
        assert!(duration("5 weeks").is_err());
        assert_eq!(share("10%"), Ok(100_000));
        assert_eq!(share("0.1"), Ok(100_000));
        assert_eq!(share("1"), Ok(1_000_000));
        assert!(share("101%").is_err());
    }

    #[test]
    fn times_print_as_they_are_read() {
        let moment = timestamp("2026-11-22T19:00:00.000000001Z").unwrap();
        assert_eq!(timestamp_text(moment), "2026-11-22T19:00:00.000000001Z");
        assert_eq!(timestamp(&moment.to_string()), Ok(moment));
    }

    #[test]
    fn flags_are_read_by_name_and_by_bits() {
        let flags = account_flags("history|debits_must_not_exceed_credits").unwrap();
        assert!(flags.names().eq(["debits_must_not_exceed_credits", "history"]));
        assert_eq!(transfer_flags("2"), Ok(TransferFlags::PENDING));
        assert_eq!(transfer_flags(""), Ok(TransferFlags::NONE));
        assert!(account_flags("locked").unwrap_err().contains("closed"));
    }

    #[test]
    fn text_in_csv_is_not_a_formula_and_is_read_back_exactly() {
        for (text, cell) in [
            ("A-17 사과", "A-17 사과"),
            ("=1+1", "'=1+1"),
            (" @x", " '@x"),
            ("'-1", "''-1"),
            ("a;=1,b", r#""a;'=1,b""#),
            (r#""+1""#, r#""""'+1""""#),
        ] {
            assert_eq!(csv_cell(text), cell);
            let mut reader = csv::ReaderBuilder::new().has_headers(false).from_reader(cell.as_bytes());
            assert_eq!(from_csv_cell(&reader.records().next().unwrap().unwrap()[0]), text);
        }
    }

    #[test]
    fn long_numbers_are_grouped() {
        assert_eq!(grouped(0u32), "0");
        assert_eq!(grouped(999u32), "999");
        assert_eq!(grouped(49_102u32), "49,102");
    }
}
