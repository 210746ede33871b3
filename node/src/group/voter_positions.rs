//! Tracks the log positions of the other voters, so that a purge can retain the entries that an offline voter needs.
//!
//! Followers track the positions too, because any of them may be the leader when the absent voter returns.
//!
//! The positions are kept only in memory. After a restart, a voter that hasn't reported yet is assumed to need the
//! whole remaining log, which includes whatever was kept for that voter before the restart.
//!
//! Not here: asking the voters (`digests.rs`), and the limit on the log that is kept (`snapshot_schedule.rs`).

use std::{collections::BTreeMap, sync::Mutex};

use jangbu_raft_store::panics::poisoned;

/// The last committed entry that each voter has stored durably, by node id.
#[derive(Default)]
pub struct VoterPositions(Mutex<BTreeMap<u64, u64>>);

impl VoterPositions {
    /// Records a voter's report. A position never decreases: a restarted voter may report less than its log holds.
    pub fn record(&self, voter: u64, index: u64) {
        let mut positions = self.0.lock().unwrap_or_else(poisoned);
        let position = positions.entry(voter).or_default();
        *position = index.max(*position);
    }

    /// Returns a voter's position. A voter that hasn't reported is placed at `purged_index`, and stays there until it
    /// reports. So once its entries are purged, no further log is kept for it.
    pub fn get_or_assume(&self, voter: u64, purged_index: u64) -> u64 {
        *self.0.lock().unwrap_or_else(poisoned).entry(voter).or_insert(purged_index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_higher_report_moves_a_position() {
        let positions = VoterPositions::default();
        assert_eq!(positions.get_or_assume(2, 10), 10);
        assert_eq!(positions.get_or_assume(2, 50), 10);
        positions.record(2, 70);
        positions.record(2, 60);
        assert_eq!(positions.get_or_assume(2, 50), 70);
    }
}
