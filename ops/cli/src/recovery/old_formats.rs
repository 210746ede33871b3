//! Reads the data directories and backups of formats 5 to 10, and converts them to the current format.
//!
//! This module holds all knowledge of those formats. The node doesn't link it.
//!
//! | directory | backup | state | what the next format changed                                                    |
//! |-----------|--------|-------|---------------------------------------------------------------------------------|
//! | 5         | 5      | 5     | the rule for freezing an account                                                |
//! | 6         | 6      | 5     | transactions, closed periods and reserved ids                                   |
//! | 7         | 7      | 6     | authors in the state's header, and the index of a linked step in a refusal      |
//! | 8         | 8      | 7     | the log's anchor                                                                |
//! | 9         | 8      | 7     | the log's fingerprint in the identity and the anchor; segments' names, versions |
//! | 10        | 8      | 7     | the time and the numbers in a refusal; the version of a full backup's record    |
//!
//! A conversion rewrites the old state into a new directory (`state.rs`), and then applies the log entries that follow
//! that state (`replay.rs`). The state and the entries come from `directory.rs` or from `backup.rs`.
//!
//! Invariants
//! * The old files are only read.
//! * Every old value is verified before it gets a new checksum, and the converted state must match its digest.
//! * Only the digest changes, because it covers the encoding of refusals.
//!
//! Not here: the commands (`convert.rs`, `backup/restore.rs`).

pub(super) mod backup;
pub(super) mod directory;
pub(super) mod replay;
mod state;
pub(super) mod workspace;

use std::ops::RangeInclusive;

use jangbu_raft_store::identity::CONVERTIBLE_FORMAT_MIN;

/// The formats that this module reads.
const FORMATS: RangeInclusive<u32> = CONVERTIBLE_FORMAT_MIN..=10;

/// One of [`FORMATS`]. A backup of format 8 doesn't say whether its nodes had format 8, 9 or 10, which differ only in
/// files that a backup doesn't contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OldFormat(pub(super) u32);

impl OldFormat {
    fn new(number: u32) -> Option<OldFormat> {
        FORMATS.contains(&number).then_some(OldFormat(number))
    }

    /// Returns the version that every value of the state carries.
    fn state_version(self) -> u8 {
        match self.0 {
            ..=6 => 5,
            7 => 6,
            8.. => 7,
        }
    }

    fn has_transactions(self) -> bool {
        self.0 >= 7
    }

    fn has_authors(self) -> bool {
        self.0 >= 8
    }

    fn has_linked_steps(self) -> bool {
        self.0 >= 8
    }

    fn has_anchor(self) -> bool {
        self.0 >= 9
    }

    /// Returns whether everything but the state is laid out as in format 11.
    fn has_current_layout(self) -> bool {
        self.0 >= 10
    }
}
