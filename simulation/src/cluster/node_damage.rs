//! What the simulation remembers about the damage and the wrong digest that it has given to a node.
//!
//! Not here: the faults, and their checks (`damage.rs`, `divergence.rs`).

use std::path::PathBuf;

use crate::{disk::SavedFile, plan::Damage};

/// The lasting damage that a node has suffered.
#[derive(Default)]
pub(super) struct NodeDamage {
    /// The damage that waits for the node to stop, with the index of each fault in `RunData::faults`.
    pub(super) planned: Vec<(usize, Damage)>,
    /// The damaged files that the node hasn't replaced or removed yet.
    pub(super) files: Vec<DamagedFile>,
    /// The number of the state that has a corrupt value, while that state is in use.
    pub(super) state_number: Option<u64>,
    /// Whether the node has replaced its state with a snapshot, and has yet to apply the log that follows it.
    pub(super) is_replaying: bool,
    /// How often a table was damaged. Each time justifies one repair.
    pub(super) tables_count: u32,
    /// Whether the log was ever damaged, so that the invariants can't always read it.
    pub(super) has_struck_log: bool,
    /// Whether a snapshot was ever lost, so that the node may be unable to recover from other damage.
    pub(super) has_lost_snapshot: bool,
}

pub(super) struct DamagedFile {
    pub(super) damage: Damage,
    pub(super) path: PathBuf,
    /// The file's inode number, or `None` if the file was deleted.
    pub(super) inode: Option<usize>,
    /// The intact file, if the node was down when the file was damaged.
    pub(super) intact: Option<SavedFile>,
    /// The index of the file's last entry, if the file is an older segment that the node's snapshot covered.
    pub(super) covered_index: Option<u64>,
    /// The index of an applied entry that is damaged, which the node must purge or copy back.
    pub(super) applied_index: Option<u64>,
    /// The position in the log at which the damaged records end.
    pub(super) end_position: u64,
}

/// A wrong digest that a node has.
pub(super) struct Divergence {
    /// The time at which all other faults ended.
    pub(super) healed_at_ms: Option<u64>,
}
