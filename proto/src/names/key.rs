//! Checks the *key* of an account's name, such as `alice` in `wallet:alice`, against the format of its kind.
//!
//! A mistyped key would open a new account. So each key has only one spelling, and the texts that programming languages
//! print for a missing value are refused.

use crate::jangbu::v1::AccountKind;

const MISSING_VALUES: [&str; 4] = ["None", "null", "nil", "undefined"];

/// Checks the part of a name after its first colon. `key` is `None` if the name has no colon.
pub(super) fn check(kind: &AccountKind, key: Option<&str>) -> Result<(), String> {
    let mut parts = key.into_iter().flat_map(|key| key.split(':'));
    for format in kind.key.split_terminator(':') {
        let part = parts.next().ok_or_else(|| wrong_form(kind))?;
        let checked = if format == "uuid" { check_uuid(part) } else { check_text(part) };
        checked.map_err(|rule| format!("{}; {rule}", wrong_form(kind)))?;
    }
    if parts.next().is_some() { Err(wrong_form(kind)) } else { Ok(()) }
}

fn wrong_form(kind: &AccountKind) -> String {
    if kind.key.is_empty() {
        return format!("must be `{}` without a key, because this kind has a single account", kind.name);
    }
    format!("must have the form `{}:{}`", kind.name, kind.key.to_uppercase())
}

fn check_uuid(part: &str) -> Result<(), &'static str> {
    let is_allowed = |(index, byte): (usize, u8)| match index {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
    };
    if part.len() != 36 || !part.bytes().enumerate().all(is_allowed) {
        return Err("a UUID must be in lower case, with hyphens");
    }
    Ok(())
}

fn check_text(part: &str) -> Result<(), &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if part.is_empty() || !part.bytes().all(is_allowed) {
        return Err("a TEXT must consist of one or more of A-Za-z0-9._-");
    }
    if MISSING_VALUES.contains(&part) {
        return Err("a TEXT must not be None, null, nil or undefined, which indicate a missing value");
    }
    Ok(())
}
