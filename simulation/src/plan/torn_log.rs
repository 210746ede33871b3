//! The fields of the fault `torn-log`. Its effect is in `cluster/torn_log.rs`.

use serde::{Deserialize, Serialize};

/// Which nodes crash. The fault's target is always among them.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Extent {
    One,
    Majority,
    All,
}

/// What a crash leaves of the records that are being synced.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Tear {
    /// Only the beginning of the write survives.
    Prefix,
    /// Up to one sector is lost, and the records behind it are intact.
    Hole,
    /// The write ends within a record's header.
    CutHeader,
    /// The write ends with a sector of random bytes.
    Garbage,
    /// Each sector survives or is lost by itself.
    Scattered,
    /// Only the process dies. The records stay readable, but aren't durable.
    Kill,
}

impl Tear {
    /// The shapes that a power failure can leave.
    pub const OF_POWER_FAILURE: &[Tear] = &[Tear::Prefix, Tear::Hole, Tear::CutHeader, Tear::Garbage, Tear::Scattered];
}

/// When the power fails after the node has started again.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum SecondCrash {
    /// The power fails while recovery syncs its repair.
    InRecovery,
    /// The power fails after recovery, before anything else is synced.
    AfterRecovery,
    /// The power fails during one of the first appends, which overwrite the old tail.
    FirstAppends,
    /// The power fails during the first write to the next segment.
    NextSegment,
}
