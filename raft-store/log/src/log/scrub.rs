//! Verifies stored entries in the background, so that damage is found before the entries are needed for replication or
//! for a restart.
//!
//! Not here: how fast to scrub, and what to do about damage (`node`).

use super::{EntryOnDisk, Log, read_entry};
use crate::{
    blocking::{Lane, run_blocking},
    error::StoreError,
};

/// The result of verifying a part of the log.
#[derive(Debug)]
pub struct LogScrub {
    /// The index at which to continue. It is at least the end of the requested range if nothing is left.
    pub next_index: u64,
    /// The size of the records that were read.
    pub bytes: u64,
    /// The index of an entry that couldn't be read, and the error. `next_index` is then the index after it.
    pub damage: Option<(u64, StoreError)>,
}

impl Log {
    /// Verifies the durable entries of `start..end` whose bodies fit into `bytes_max`. Blocks on a disk.
    pub(crate) async fn scrub(&self, start: u64, end: u64, bytes_max: u64) -> LogScrub {
        let (entries, next_index) = self.select_durable(start, end, bytes_max);
        let group = self.group;
        let verify = move || {
            let mut bytes = 0;
            for entry in entries {
                bytes += entry.location.bytes();
                let read = || read_entry(&entry.segment, group, entry.index, entry.location);
                // A single failure may be transient.
                if let Err(error) = read().or_else(|_| read()) {
                    return LogScrub { next_index: entry.index + 1, bytes, damage: Some((entry.index, error)) };
                }
            }
            LogScrub { next_index, bytes, damage: None }
        };
        run_blocking(&*self.blocking, Lane::Scrub, verify).await
    }

    /// Returns the entries to verify, and the index at which to continue after them.
    fn select_durable(&self, start: u64, end: u64, bytes_max: u64) -> (Vec<EntryOnDisk>, u64) {
        let memory = self.memory();
        let start = start.max(memory.index.first());
        let last_durable = memory.index.last_before(memory.queue.durable());
        let available_end = last_durable.map_or(0, |last| last + 1).min(end);
        let selected_end = memory.index.end_within(start, available_end, bytes_max);

        let entries = (start..selected_end).map(|index| memory.entry_on_disk(index)).collect();
        let next_index = if selected_end < available_end { selected_end } else { end };
        (entries, next_index)
    }
}
