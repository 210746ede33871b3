//! Coverage marks: rare situations that the simulation exists for, counted ("sometimes" assertions).
//!
//! A simulation that never reaches them proves nothing, however many seeds are green. So each mark says within how many
//! seeds it must have been reached; a run of at least that many seeds without it fails.
//!
//! To add a mark: a constant with its line in [`TABLE`], and a `recorder.mark` where it happens, or a line in
//! `mark_detection.rs` if it shows in a node's status or in the responses.

use std::collections::BTreeMap;

/// A rare situation that runs should reach.
pub struct Mark {
    pub name: &'static str,
    /// A run of at least this many seeds must have reached the mark. The number is at least eight times the measured
    /// average, so that a run fails by chance only once in thousands.
    pub within_seeds: u64,
}

/// How often a run has reached a mark.
pub struct MarkCount {
    pub name: &'static str,
    pub count: u64,
}

impl Mark {
    /// Returns this mark with the number of times that it was reached.
    pub fn times(&self, count: u64) -> MarkCount {
        MarkCount { name: self.name, count }
    }
}

/// The `within_seeds` of a mark that random seeds need not reach. A scenario can still require it.
pub const NEVER: u64 = u64::MAX;

macro_rules! marks {
    ($($id:ident = $name:literal within $within:expr;)*) => {
        $(pub const $id: Mark = Mark { name: $name, within_seeds: $within };)*
        pub const TABLE: &[Mark] = &[$($id),*];
    };
}

marks! {
    LEADER_DIED = "a leader died" within 30;
    MAJORITY_PROBED = "a majority was repaired while all other faults stayed" within 30;
    SLOW_MAJORITY_PROBED = "a repaired majority kept slow syncs or little bandwidth" within 640;
    LEADER_CLOCK_STEPPED = "a leader's clock was stepped by seconds or more" within 300;
    LEADER_ISOLATED = "a leader was cut off from its peers" within 200;
    READ_IN_LOST_DATA_CENTER = "a client in a lost data centre read from a node there" within 3_200;
    LEADER_DEPOSED = "a leader was deposed with a write in flight" within 30;
    TWO_LEADERS = "two nodes were leader at the same time" within 30;
    DEPOSED_ALONE = "a deposed leader without followers was read within its lease" within 800;
    DEPOSED_WITH_VOTER = "a deposed leader and its follower were read within its lease" within 800;
    DEPOSED_WITH_JOINING = "a deposed leader and two joining nodes were read within its lease" within 1_600;
    DEPOSED_JOINT = "a leader was cut off in a joint configuration, with the new voters" within 1_600;
    DEPOSED_PROMOTING = "a deposed leader with a majority of the old voters was read within its lease" within 1_600;
    JOINT_FINISHED = "a leader finished the joint configuration of its predecessor" within 800;
    WAITED_FOR_HEALING = "a write at a deposed leader was acknowledged after the partition" within 800;
    POWER_OFF_AFTER_INSTALL = "a node lost power after it had installed a snapshot" within 480;
    RESTORED_STOPPED = "a follower that had lost acknowledged entries was stopped" within NEVER;
    ROLLBACK_FENCED = "a voter on an old copy of its disk was fenced" within 3_200;
    POWER_CUT = "all machines lost power" within 800;
    DIED_RECOVERING = "a node died while it recovered" within 300;
    CRASH_AT_DURABILITY_POINT = "the power failed at a durability point" within 300;
    WRITES_TORN = "unsynced writes were torn or lost" within 30;
    TORN_RECORD_FOUND = "recovery found a torn record" within 300;
    HOLE_FOUND = "recovery found intact records behind a hole" within 300;
    CUT_HEADER_FOUND = "recovery found a cut header" within 1_200;
    HEADLESS_FOUND = "recovery found a segment without a header" within 1_600;
    CRASH_IN_REPAIR = "the power failed during the recovery of a torn log" within 800;
    CRASH_AFTER_REPAIR = "the power failed after the recovery of a torn log" within 80;
    CRASH_IN_OLD_TAIL = "the power failed when a torn tail was partly overwritten" within 1_200;
    CRASH_IN_NEXT_SEGMENT = "the power failed in the segment after a torn one" within 1_600;
    CRASH_AFTER_UNSYNCED = "the power failed after recovery had read unsynced records" within 800;
    TRUNCATED = "a follower's log was truncated" within 800;
    NEEDED_LOG_PURGED = "the log was purged under a follower that needed it" within 30;
    SNAPSHOT_INSTALLED = "a snapshot was installed" within 30;
    SNAPSHOT_OVER_TORN = "a snapshot was installed over a torn log" within 3_200;
    SNAPSHOT_CUT_SENDER = "a snapshot's sender crashed during the transfer" within 16_000;
    SNAPSHOT_CUT_RECEIVER = "a snapshot's receiver crashed during the transfer" within 16_000;
    DAMAGED_REFUSED = "a snapshot damaged in transit was refused" within 9_600;
    FOREIGN_REFUSED = "another cluster's snapshot was refused" within 4_800;
    OLD_SNAPSHOT_KNOWN = "an old snapshot was offered to a node that had it" within 40_000;
    BACKUP_READ_SNAPSHOT = "a backup read a snapshot" within 200;
    BACKUP_READ_LOG = "a backup read the log" within 200;
    BACKUP_MET_PURGE = "a backup asked for entries that were purged" within 300;
    BACKUP_MET_STALE = "a stale node refused a backup" within 1_600;
    BACKUP_HISTORY_REFUSED = "a backup of another history was refused" within 300;
    MESSAGE_REPLAYED = "an old message was replayed" within 800;
    LARGE_LOST = "a leader's entries were lost, but not its heartbeats" within 6_400;
    DISK_HUNG = "a node reported a stalled disk" within 60;
    READ_STOPPED = "a node stopped at a failed read" within 6_400;
    FLIP_STOPPED = "a node stopped at a read that returned wrong data" within 3_200;
    ROT_STOPPED = "a node stopped at a corrupted log" within 200;
    SHORT_LOG_REFUSED = "a node refused a log that had lost its end" within 2_400;
    DAMAGED_LOG_ACCEPTED = "a node started with a damaged log" within 2_400;
    FAILING_DISK_STOPPED = "a node stopped because its disk was failing" within 3_200;
    FENCED = "a replica with a wrong digest was fenced" within 1_200;
    STATE_REPAIRED = "a node repaired its damaged state" within 300;
    REOPENED = "a node reopened its store within its process" within 2_400;
    SYNC_STOPPED = "a node stopped at a failed sync" within 1_600;
    FULL_STOPPED = "a node stopped at a full disk" within 3_200;
    DISK_LOST = "a node lost its disk" within 3_200;
    OLD_ID_REFUSED = "a node without its disk was refused under its old id" within 4_800;
    REPLACED = "a node was replaced" within 60;
    RESTARTED = "a node was restarted with other settings" within 30;
    FINALIZED_MIXED = "a newer version was refused while an older binary ran" within 4_800;
    FINALIZED = "the cluster's version was raised" within 4_800;
    DOWNGRADED = "a node was downgraded to an older binary" within 4_800;
    OLDER_REFUSED = "an older binary was refused after the version was raised" within 4_800;
    READ_ENDPOINT_ANSWERED = "a read endpoint answered a read" within 200;
    READ_FELL_BACK = "a read went from a read endpoint to the voters" within 240;
    READ_REPLICA_INSTALLED = "a read replica installed a snapshot" within 1_600;
    RACED_OFTEN = "both sides of a cut often raced for a wallet's last money" within NEVER;
    LIMIT_REFUSED_RETRY = "a limit refused the retry of a batched call" within 80;
    OVERLOADED = "a call was refused for overload, by a node or the library" within NEVER;
    LOAD_SHED = "a node shed load at its concurrency limit" within NEVER;
    ACKNOWLEDGED_LATE = "a write was acknowledged after more than half a second" within 30;
    GROWN = "two nodes were promoted in one change" within NEVER;
    SPARE_PROMOTED = "a spare node was promoted" within 200;
    LEADER_REMOVED = "a leader was removed" within 1_600;
    REMOVED_ENDED = "a removed node ended by itself" within 200;
    ADDRESS_UPDATED = "a member's address was updated" within 2_400;
    REFUSED_NO_QUORUM = "a change of voters that lacked a quorum was refused" within 150;
    REFUSED_SINGLE_VOTER = "a removal that would leave a single voter was refused" within 9_600;
    REFUSED_SILENT_LEARNER = "the promotion of a silent learner was refused" within 4_800;
    REFUSED_REPLICA_VOTE = "the promotion of a read replica was refused" within 9_600;
    REFUSED_UNKNOWN = "a change of an unknown node was refused" within 300;
    REFUSED_USED_ID = "a removed, skipped or repeated node id was refused" within 300;
    REFUSED_UNFIT = "a node with a member's id was refused" within 150;
    REFUSED_SUCCESSOR = "a node that can't lead was refused the leadership" within 300;
    REFUSED_INITIALIZE = "a second initialization was refused" within 150;
    BOUGHT = "vouchers were bought" within 240;
    REFUNDED = "vouchers were refunded" within 240;
    CREDIT_AT_CAP = "a credit was refused at a wallet's holding cap" within 240;
    CANCEL_RACED = "a wallet changed between a cancel's read and its step" within 480;
    CANCEL_ABOVE_CAP = "the operator's cancel lifted a wallet above the holding cap" within 480;
    WITHDRAWAL_MET_HOLD = "a withdrawal found that its card payment was held" within 480;
    PAID_UNDER_LEDGER_ID = "a hostile customer paid under an id of the ledger" within 240;
    COPY_REFUSED = "a copy of a redeemed note was refused" within 240;
    QUOTA_REFUSED_TRANSFER = "a quota refused a pending transfer" within 1_200;
    QUOTA_REFUSED_STEP = "a quota refused a step" within 60;
    QUOTA_REFUSED_GROUP = "a quota refused a group" within 480;
    LOW_DISK_REFUSED_TRANSFER = "low disks refused a transfer" within 640;
    LOW_DISK_REFUSED_STEP = "low disks refused a step" within 640;
    LOW_DISK_REFUSED_GROUP = "low disks refused a group" within 640;
    LOW_DISK_ENDED_HOLD = "a step ended a hold on low disks" within 1_200;
    BOOKED_AFTER_LIMIT = "an attempt that a limit had refused was booked later" within 640;
    FORGERY_SEARCHED = "recovery searched a segment that held a forged record" within 4_800;
    HOLD_EXPIRED = "a hold of several legs expired" within 30;
    SPLIT_REFUNDED = "a split returned its share of a refund" within 30;
    CONDITIONS_HELD = "a step with conditions was booked" within 60;
    BOUND_REFUSED = "a bound refused a step" within 60;
    ACCOUNT_CHANGED = "a step was refused because an account had changed" within 60;
    CONDITIONS_IGNORED = "a booked step was repeated with conditions" within 60;
    NAMES_BEFORE_UPGRADE = "a named call was refused before the upgrade" within 150;
    NAMED_STEP_RETRIED = "a named step was retried with numbers" within 800;
    UNOPENED_REFUSED = "a named step was refused for an unopened account" within 800;
    OPTIONAL_SOURCE_SKIPPED = "a step skipped an optional source that didn't exist" within 800;
    WRITE_SUSPENDED = "a suspension refused a write" within 100;
    COMMAND_SUSPENDED = "a suspension refused an administrator's command" within 600;
    SKIPPED_RETRIED = "a step of a skipped entry was retried" within NEVER;
}

/// Returns the marks that a run of this many seeds must have reached, and has not.
pub fn missing(seeds: u64, reached: &BTreeMap<String, u64>) -> Vec<&'static Mark> {
    TABLE.iter().filter(|mark| mark.within_seeds <= seeds && !reached.contains_key(mark.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_runs_require_more_marks() {
        let reached: BTreeMap<String, u64> =
            TABLE.iter().filter(|mark| mark.within_seeds <= 100).map(|mark| (mark.name.to_owned(), 1)).collect();
        assert!(missing(100, &reached).is_empty());
        assert!(missing(10_000, &reached).iter().any(|mark| mark.name == SNAPSHOT_OVER_TORN.name));
        assert!(missing(30, &BTreeMap::new()).iter().any(|mark| mark.name == LEADER_DIED.name));
        assert!(missing(1, &BTreeMap::new()).is_empty());
    }

    #[test]
    fn no_two_marks_share_a_name() {
        let mut names: Vec<&str> = TABLE.iter().map(|mark| mark.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), TABLE.len());
    }
}
