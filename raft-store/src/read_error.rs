//! Determines whether a damage report describes an I/O error during a read, or data that is actually wrong or missing.

use std::{fmt::Display, path::Path};

use jangbu_raft_log::error::StoreError;

/// The words that identify a read error in the description of damage.
const UNREADABLE: &str = "is unreadable:";

/// Returns the error for a file of the state or of a snapshot that the disk has failed to read.
pub(crate) fn unreadable(path: &Path, error: impl Display) -> StoreError {
    StoreError::Corrupt(format!("{} {UNREADABLE} {error}", path.display()))
}

/// Returns whether `damage` describes a failed read, as opposed to wrong or missing data.
pub fn is_read_error(damage: &str) -> bool {
    damage.contains(UNREADABLE)
}
