//! The names that an application chooses: the ids of transactions and refunds, and the names of items.
//!
//! Invariants
//! * A name never needs to be escaped in a URL path, in JSON or in CSV, and a spreadsheet never interprets it as a
//!   formula.

use alloc::sync::Arc;
use core::{fmt, str::FromStr};

/// Up to 64 characters of `A-Za-z0-9._:-`, of which the first is a letter or a digit. A name is cheap to clone.
///
/// A name may be empty, as an item's is by default. [`Step::validate`](crate::Step::validate) refuses an empty id.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Option<Arc<str>>);

impl Name {
    pub const EMPTY: Name = Name(None);
    /// The longest name is enough for a UUID with a prefix, or a SHA-256 in hexadecimal.
    pub const BYTES_MAX: usize = 64;

    /// Creates a name. The error says what is wrong, in words that follow the name of a field.
    pub fn new(name: &str) -> Result<Name, &'static str> {
        let Some(first) = name.bytes().next() else { return Ok(Name::EMPTY) };
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b':' | b'-')) {
            return Err("may contain only the characters A-Z, a-z, 0-9, `.`, `_`, `:` and `-`");
        }
        if !first.is_ascii_alphanumeric() {
            return Err("must begin with a letter or a digit");
        }
        if name.len() > Name::BYTES_MAX {
            return Err("must not be longer than 64 characters");
        }
        Ok(Name(Some(name.into())))
    }

    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

impl FromStr for Name {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Name, Self::Err> {
        Name::new(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}
