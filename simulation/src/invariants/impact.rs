//! How much each kind of fault may cost: the pause of payments, and the number of leader changes.
//!
//! The bounds follow from the node's timeouts on `metro`, and exceed the maximum over 1,000 seeds. They grow with the
//! election timeout on `continent`.
//!
//! Not here: the checks (`payments_go_on.rs`, `leaders_stay.rs`).

/// How hard a fault is for the other nodes to notice. The variants are in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Impact {
    /// The fault is no reason for a pause or an election.
    Harmless,
    /// A node stops or becomes unreachable, which an election timeout detects.
    Complete,
    /// A node works in part, which only the watchdog or the comparison of the voters detects.
    Partial,
    /// A node makes just enough progress to restart the watchdog's timeout.
    Trickle,
}

const HARMLESS: &[&str] = &["clock-drift", "disk-low", "finalize", "grow", "retry-storm", "snapshot", "snapshot-older"];

const COMPLETE: &[&str] = &[
    "crash-at-step",
    "crash-loop",
    "damage",
    "data-center-lost",
    "disk-full",
    "disk-restored",
    "disk-rolled-back",
    "entry-skipped",
    "gradual-partition",
    "kill",
    "leader-alone",
    "leader-deposed",
    "leader-deposed-growing",
    "move-leader",
    "partition",
    "pause",
    "power-cut",
    "power-off",
    "quorum-lost",
    "replace",
    "rolling-restart",
    "rolling-upgrade",
    "snapshot-cut",
    "snapshot-damaged",
    "snapshot-foreign",
    "storage-hangs",
    "sync-fails",
    "torn-log",
    "wipe",
    "wrong-digest",
];

const TRICKLE: &[&str] = &["slow-cpu", "slow-uplink"];

impl Impact {
    /// Returns the impact of the fault with this name. A fault that no list has is a partial failure.
    pub(super) fn of(kind: &str) -> Impact {
        if HARMLESS.contains(&kind) {
            Impact::Harmless
        } else if COMPLETE.contains(&kind) {
            Impact::Complete
        } else if TRICKLE.contains(&kind) {
            Impact::Trickle
        } else {
            Impact::Partial
        }
    }

    /// Returns the longest pause, if this is the highest impact among `kinds_count` kinds of recent faults.
    pub(super) fn pause_ms_max(self, kinds_count: usize) -> u64 {
        match self {
            // An election takes up to 2.2 s (`Timings::takeover_max`), and the nodes may first have to start.
            Impact::Harmless | Impact::Complete => 3_500,
            // A stall is detected within 4.6 s (`Timings::disk_hang`, and one round of checks). An election follows.
            Impact::Partial if kinds_count <= 2 => 7_000,
            // The first attempt to replace the leader may fail.
            Impact::Partial => 14_000,
            // The watchdog's timeout is limited to 20 s.
            Impact::Trickle => 25_000,
        }
    }
}

/// Returns how many leader changes one fault of a kind justifies.
pub(super) fn leader_changes_max(kind: &str) -> u32 {
    match (kind, Impact::of(kind)) {
        // These faults stop nodes again and again.
        ("crash-loop" | "damage" | "rolling-restart" | "rolling-upgrade" | "torn-log", _) => 5,
        // These faults slow all nodes equally, so no other node would be a better leader.
        ("low-bandwidth" | "slow-syncs", _) => 0,
        (_, Impact::Harmless) => 0,
        (_, Impact::Complete) => 1,
        // The leader's first successor may be affected too.
        (_, Impact::Partial | Impact::Trickle) => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::KINDS;

    #[test]
    fn the_lists_name_only_faults_that_exist() {
        for name in [HARMLESS, COMPLETE, TRICKLE].concat() {
            assert!(KINDS.iter().any(|kind| kind.name == name), "{name}");
        }
    }
}
