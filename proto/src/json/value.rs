//! The value of one field, and its conversions.

use std::{borrow::Cow, fmt, str::FromStr};

use jangbu_ledger::{Amount, SignedAmount};
use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The most strings that are kept of a list. Only flags are lists, and no record has more flags.
const TEXTS_MAX: usize = 16;

/// The JSON value of a field. A value that no field accepts is only described (`Other`), so that it takes no memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value<'a> {
    Text(Cow<'a, str>),
    Number(u64),
    Boolean(bool),
    Texts(Vec<Cow<'a, str>>),
    Other(&'static str),
}

impl<'de> Deserialize<'de> for Value<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValue)
    }
}

pub(super) struct AnyValue;

impl<'de> Visitor<'de> for AnyValue {
    type Value = Value<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Value<'de>, E> {
        Ok(Value::Text(Cow::Borrowed(text)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value<'de>, E> {
        Ok(Value::Text(Cow::Owned(text.to_owned())))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value<'de>, E> {
        Ok(Value::Number(number))
    }

    fn visit_i64<E>(self, _: i64) -> Result<Value<'de>, E> {
        Ok(Value::Other("a negative number"))
    }

    fn visit_f64<E>(self, _: f64) -> Result<Value<'de>, E> {
        Ok(Value::Other("a fraction, or a number too large for JSON"))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value<'de>, E> {
        Ok(Value::Boolean(value))
    }

    fn visit_unit<E>(self) -> Result<Value<'de>, E> {
        Ok(Value::Other("null; omit unset fields"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value<'de>, A::Error> {
        let mut texts = Vec::new();
        let mut is_texts = true;
        while let Some(element) = list.next_element::<Value<'de>>()? {
            match element {
                Value::Text(text) if texts.len() < TEXTS_MAX => texts.push(text),
                _ => is_texts = false,
            }
        }
        Ok(if is_texts {
            Value::Texts(texts)
        } else {
            Value::Other("a list that is too long or has elements of the wrong type")
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value<'de>, A::Error> {
        while fields.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(Value::Other("an object"))
    }
}

impl Value<'_> {
    /// Parses a number of 64 or 128 bits, which must be written as a decimal string.
    pub(super) fn decimal_string<T: FromStr>(&self) -> Result<T, String> {
        match self {
            Self::Text(text) => parse_number(text),
            other => Err(format!("must be a string of decimal digits, such as \"1000\", but is {}", other.kind())),
        }
    }

    pub(super) fn id(&self) -> Result<u128, String> {
        parse_id(self.text()?)
    }

    pub(super) fn text(&self) -> Result<&str, String> {
        match self {
            Self::Text(text) => Ok(text),
            other => Err(format!("must be a string, but is {}", other.kind())),
        }
    }

    /// Parses a string with a time in RFC 3339 or in nanoseconds since 1970.
    pub(super) fn time(&self) -> Result<u64, String> {
        parse_time(self.text()?)
    }

    pub(super) fn boolean(&self) -> Result<bool, String> {
        match self {
            Self::Boolean(value) => Ok(*value),
            other => Err(format!("must be true or false, but is {}", other.kind())),
        }
    }

    /// Returns a number of at most 32 bits, which must be written as a JSON number.
    pub(super) fn number<T: TryFrom<u64>>(&self) -> Result<T, String> {
        match self {
            Self::Number(number) => T::try_from(*number).map_err(|_| format!("{number} is too large")),
            other => Err(format!("must be a number, but is {}", other.kind())),
        }
    }

    /// Converts a list of names to a set of flags. `known` lists all flags with their names.
    pub(super) fn flags<F: FromIterator<F> + Copy>(&self, known: &[(&str, F)]) -> Result<F, String> {
        let Self::Texts(names) = self else {
            return Err(format!("must be a list of names, but is {}", self.kind()));
        };
        let flag = |name: &str| {
            known.iter().find(|(known, _)| *known == name).map(|(_, flag)| *flag).ok_or_else(|| {
                let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
                format!("`{}` is not a flag; valid flags are {}", shortened(name), names.join(", "))
            })
        };
        names.iter().map(|name| flag(name)).collect()
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::Text(_) => "a string",
            Self::Number(_) => "a number",
            Self::Boolean(_) => "true or false",
            Self::Texts(_) => "a list",
            Self::Other(kind) => kind,
        }
    }
}

/// Parses decimal digits without a sign and without leading zeros, which some programs read as octal.
pub fn parse_number<T: FromStr>(text: &str) -> Result<T, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
    let number = if is_plain { text.parse().ok() } else { None };
    number.ok_or_else(|| format!("`{}` is not a whole number in decimal digits, or is too large", shortened(text)))
}

/// Parses an amount as [`parse_number`] does, but it may follow a minus sign.
pub fn parse_signed_amount(text: &str) -> Result<SignedAmount, String> {
    let digits = text.strip_prefix('-');
    Ok(SignedAmount::new(digits.is_some(), Amount(parse_number(digits.unwrap_or(text))?)))
}

/// Parses an id: a decimal number, `0x` and hexadecimal digits, or a UUID with hyphens, whose 128 bits are the number.
pub fn parse_id(text: &str) -> Result<u128, String> {
    let parsed = if let Some(digits) = text.strip_prefix("0x") {
        parse_hex(digits)
    } else if text.len() == 36 && text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) {
        parse_hex(&text.replace('-', ""))
    } else {
        parse_number(text).ok()
    };
    parsed.ok_or_else(|| {
        format!(
            "`{}` is not an id: use a decimal number, 0x followed by hexadecimal digits, or a UUID with hyphens",
            shortened(text)
        )
    })
}

/// Parses hexadecimal digits. Unlike `from_str_radix`, it accepts no sign.
fn parse_hex(digits: &str) -> Option<u128> {
    if !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    u128::from_str_radix(digits, 16).ok()
}

/// Parses a time in RFC 3339, or as nanoseconds since 1970. Returns the nanoseconds. The error is to be read after the
/// name of a field.
pub fn parse_time(text: &str) -> Result<u64, String> {
    if let Ok(time_ns) = parse_number(text) {
        return Ok(time_ns);
    }
    match u64::try_from(parse_rfc_3339(text)?) {
        Ok(time_ns) if time_ns <= jangbu_ledger::TIMESTAMP_MAX => Ok(time_ns),
        _ => Err("must be between the years 1970 and 2261".to_owned()),
    }
}

/// Parses the start or the end of a period. Unlike [`parse_time`], it takes a date outside the range of timestamps for
/// the nearest time inside, because programs write the years 1 and 9999 for "always".
pub fn parse_time_bound(text: &str) -> Result<u64, String> {
    // One timestamp is left above it, so that "after this time" is a valid filter too.
    const LATEST_NS: i128 = jangbu_ledger::TIMESTAMP_MAX as i128 - 1;
    if let Ok(time_ns) = parse_number(text) {
        return Ok(time_ns);
    }
    Ok(parse_rfc_3339(text)?.clamp(0, LATEST_NS) as u64)
}

/// Returns the nanoseconds since 1970, which are negative for an earlier time.
fn parse_rfc_3339(text: &str) -> Result<i128, String> {
    let moment = OffsetDateTime::parse(text, &Rfc3339).map_err(
        |_| "must be an RFC 3339 time with a UTC offset, such as 2026-02-01T00:00:00+09:00, or nanoseconds since 1970",
    )?;
    Ok(moment.unix_timestamp_nanos())
}

/// Formats nanoseconds since 1970 in RFC 3339, in UTC.
pub fn format_time(time_ns: u64) -> String {
    let moment = OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_nanos(time_ns);
    moment.format(&Rfc3339).expect("its year has four digits")
}

/// Returns the text, or only its start if it is long, for use in an error message.
pub(crate) fn shortened(text: &str) -> String {
    const CHARS_MAX: usize = 60;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_three_notations() {
        assert_eq!(parse_id("42"), Ok(42));
        assert_eq!(parse_id("0x2a"), Ok(42));
        assert_eq!(parse_id("00000000-0000-0000-0000-00000000002A"), Ok(42));
        assert_eq!(parse_id(&u128::MAX.to_string()), Ok(u128::MAX));
        assert_eq!(parse_id(&format!("0x{:x}", u128::MAX)), Ok(u128::MAX));
        let too_long = format!("0x1{:032x}", 0);
        for text in
            ["", "0x", "0x+1", "+1", "-1", " 1", "1e3", "042", "1_000", "550e8400e29b41d4a716446655440000", &too_long]
        {
            assert!(parse_id(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_number_has_one_notation() {
        assert_eq!(parse_number("0"), Ok(0_u128));
        assert_eq!(parse_number("18446744073709551615"), Ok(u64::MAX));
        for text in ["", "00", "01", "+1", "-1", "1.0", "1e3", " 1", "1 ", "0x1", "١", "18446744073709551616"] {
            assert!(parse_number::<u64>(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_has_two_notations() {
        for text in ["1500000000", "1970-01-01T00:00:01.5Z", "1970-01-01T09:00:01.5+09:00"] {
            assert_eq!(parse_time(text), Ok(1_500_000_000), "{text}");
        }
        for text in ["", "-1", "2026-02-01", "2026-02-01T00:00:00", "1969-12-31T23:59:59Z", "2263-01-01T00:00:00Z"] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_long_text_is_not_repeated_in_full() {
        assert_eq!(shortened("short"), "short");
        assert_eq!(shortened(&"é".repeat(1_000)).chars().count(), 61);
    }
}
