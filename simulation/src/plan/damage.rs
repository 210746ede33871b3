//! The three independent dimensions of the fault `damage`: the file, the kind of damage, and the node's condition.
//!
//! Not here: the effect on the disk (`disk/damage.rs`), and the expected outcomes (`cluster/damage.rs`).

use serde::{Deserialize, Serialize};

use super::Target;

/// Damage to one file of one node.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct Damage {
    pub node: Target,
    pub file: DataFile,
    pub damage: DamageKind,
    pub condition: Condition,
}

/// A kind of file in a data directory. If there are several such files, lasting damage strikes a random one.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum DataFile {
    NewestSegment,
    OlderSegment,
    SpareSegment,
    Anchor,
    Identity,
    /// The file that names the state in use.
    Current,
    /// A table that only the state has. RocksDB's files aren't simulated, so any lasting damage corrupts one value.
    StateTable,
    /// A table that the state shares with the snapshot, so that a repair needs a peer's snapshot.
    SharedTable,
    /// A file that only the snapshot has, other than its manifest.
    SnapshotTable,
    SnapshotManifest,
    /// The saved digests, the record of earlier repairs, or the marker of an unconfirmed copy.
    RepairRecord,
}

impl DataFile {
    pub fn is_segment(self) -> bool {
        matches!(self, DataFile::NewestSegment | DataFile::OlderSegment)
    }

    pub fn is_table(self) -> bool {
        matches!(self, DataFile::StateTable | DataFile::SharedTable | DataFile::SnapshotTable)
    }
}

/// What happens to a file.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum DamageKind {
    FlippedBit,
    /// A block is filled with zeros or with random bytes.
    OverwrittenBlock,
    Truncated,
    /// The file's name is removed. A process that has opened the file can still use it.
    Deleted,
    /// Each read of one block fails, until the whole block is written again.
    UnreadableBlock,
    /// Some reads of all such files fail, for the duration of the fault.
    FailingReads,
    /// Some reads of all such files silently return a flipped bit, for the duration of the fault.
    WrongReads,
}

impl DamageKind {
    /// Returns whether the damage outlasts its fault.
    pub fn is_lasting(self) -> bool {
        !matches!(self, DamageKind::FailingReads | DamageKind::WrongReads)
    }
}

/// The condition of a node when its file is damaged. A stopped or crashed node starts again immediately afterwards.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    Running,
    Stopped,
    Crashed,
}
