//! The error of this crate: bytes or a message that can't be decoded.

/// A message or record that can't be decoded. Nothing was done with it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct Malformed {
    /// The path of the field as the sender wrote it, such as `transfers[3].code`.
    pub field: String,
    /// What is wrong with the field, to be read after the field's name.
    pub reason: String,
}

impl Malformed {
    pub fn new(field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { field: field.into(), reason: reason.into() }
    }

    /// Returns this error with `outer`, the name of the enclosing message, at the start of the field's path. An
    /// empty path stands for that message as a whole.
    pub fn within(self, outer: &str) -> Self {
        if self.field.is_empty() {
            return Self::new(outer, self.reason);
        }
        Self { field: format!("{outer}.{}", self.field), reason: self.reason }
    }
}

impl From<jangbu_ledger::Invalid> for Malformed {
    fn from(invalid: jangbu_ledger::Invalid) -> Self {
        Self::new(invalid.field, invalid.reason)
    }
}

impl From<jangbu_ledger::InvalidStep> for Malformed {
    fn from(invalid: jangbu_ledger::InvalidStep) -> Self {
        Self::new(invalid.field, invalid.reason)
    }
}
