//! Tracks how far each backup has read this node's log, so that a purge can retain the entries that a backup still
//! needs.
//!
//! Not here: sending the log (`api/backup.rs`), and the limit on the log that is kept (`snapshot_schedule.rs`).

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use jangbu_raft_store::panics::poisoned;
use tokio::time::Instant;

/// How long a reader's position counts after its call has ended. `backup run --follow` retries every second.
const RECONNECT_LIMIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct LogReaders(Mutex<Positions>);

#[derive(Default)]
struct Positions {
    next_id: u64,
    by_id: BTreeMap<u64, Position>,
}

struct Position {
    /// The last entry that the reader has got.
    index: u64,
    /// When the position stops counting. It is `None` while the reader's call lasts.
    expires_at: Option<Instant>,
}

/// One call that reads the log. The call ends when this is dropped.
pub struct LogReader<'a> {
    readers: &'a LogReaders,
    id: u64,
}

impl LogReaders {
    /// Registers a reader that has the entries up to `index`.
    pub fn begin(&self, index: u64) -> LogReader<'_> {
        let mut positions = self.positions();
        let id = positions.next_id;
        positions.next_id += 1;
        positions.by_id.insert(id, Position { index, expires_at: None });
        LogReader { readers: self, id }
    }

    /// Returns the last entry that the slowest reader has got. Readers whose next entry was purged already don't count.
    pub fn slowest(&self, purged_index: u64) -> Option<u64> {
        let positions = self.positions();
        let indexes = positions.by_id.values().map(|position| position.index);
        indexes.filter(|index| *index >= purged_index).min()
    }

    /// Locks the positions, and removes those that have expired.
    fn positions(&self) -> MutexGuard<'_, Positions> {
        let now = Instant::now();
        let mut positions = self.0.lock().unwrap_or_else(poisoned);
        positions.by_id.retain(|_, position| position.expires_at.is_none_or(|expires_at| now < expires_at));
        positions
    }
}

impl LogReader<'_> {
    /// Records that the reader has got the entries up to `index`.
    pub fn advance(&self, index: u64) {
        self.readers.positions().by_id.insert(self.id, Position { index, expires_at: None });
    }
}

impl Drop for LogReader<'_> {
    fn drop(&mut self) {
        let mut positions = self.readers.positions();
        if let Some(position) = positions.by_id.get_mut(&self.id) {
            position.expires_at = Some(Instant::now() + RECONNECT_LIMIT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_slowest_reader_counts_until_it_has_had_time_to_reconnect() {
        let readers = LogReaders::default();
        let slow = readers.begin(5);
        let _fast = readers.begin(20);
        slow.advance(7);
        assert_eq!(readers.slowest(7), Some(7));
        assert_eq!(readers.slowest(8), Some(20), "the slow reader has a gap already");
        drop(slow);
        assert_eq!(readers.slowest(0), Some(7));
        tokio::time::advance(RECONNECT_LIMIT).await;
        assert_eq!(readers.slowest(0), Some(20));
    }
}
