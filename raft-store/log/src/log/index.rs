//! The in-memory index of the log: maps each entry to its byte position in the log, and to the leader that proposed it.
//!
//! The index takes sixteen bytes per entry, plus a small record for each change of leader. Recovery builds the index by
//! replaying the log, and every later append, truncation or purge updates it.
//!
//! Invariants
//! * The indexed entries are contiguous.
//! * Positions increase with the log index, and a truncated entry's position is never reused.

use std::collections::VecDeque;

use super::record::record_bytes;
use crate::type_config::{LeaderId, LogId};

/// The place of an entry's record in the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryLocation {
    pub(super) position: u64,
    pub(super) body_bytes: u32,
}

impl EntryLocation {
    /// Returns the size of the whole record, header and padding included.
    pub(super) fn bytes(&self) -> u64 {
        record_bytes(self.body_bytes as usize)
    }

    pub(super) fn end(&self) -> u64 {
        self.position + self.bytes()
    }
}

/// Consecutive entries that one leader has proposed.
#[derive(Debug)]
struct LeaderRun {
    first_index: u64,
    leader_id: LeaderId,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    /// The index that the next entry must have. It is `None` in an empty log that was never purged, which accepts any
    /// index.
    next: Option<u64>,
    /// The locations of all entries that the log holds. The last is that of the entry before `next`.
    locations: VecDeque<EntryLocation>,
    /// The leaders' runs of entries, oldest first. The first run may begin with entries that are purged.
    leaders: VecDeque<LeaderRun>,
    /// The log id of the last purged entry.
    purged: Option<LogId>,
}

impl Index {
    pub(super) fn new(next: Option<u64>, purged: Option<LogId>) -> Self {
        Self { next, purged, ..Self::default() }
    }

    pub(crate) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(crate) fn next(&self) -> Option<u64> {
        self.next
    }

    /// Returns the index after the last entry, or 0 in an empty log that was never purged.
    pub(crate) fn next_or_first(&self) -> u64 {
        self.next.unwrap_or(0)
    }

    /// Returns the first entry's index, or the next entry's index if the log is empty.
    pub(crate) fn first(&self) -> u64 {
        self.next_or_first() - self.locations.len() as u64
    }

    /// Returns the last entry's log id, or that of the last purged entry if the log is empty.
    pub(crate) fn last(&self) -> Option<LogId> {
        match self.locations.len() {
            0 => self.purged,
            _ => Some(self.log_id(self.next_or_first() - 1)),
        }
    }

    pub(super) fn location(&self, index: u64) -> EntryLocation {
        self.locations[(index - self.first()) as usize]
    }

    /// Returns the index of the last entry that begins before `position`. That entry may be purged.
    pub(super) fn last_before(&self, position: u64) -> Option<u64> {
        let count = self.locations.partition_point(|location| location.position < position) as u64;
        (self.first() + count).checked_sub(1)
    }

    pub(super) fn first_position(&self) -> Option<u64> {
        self.locations.front().map(|location| location.position)
    }

    /// Returns the log id of an entry that the log holds.
    pub(crate) fn log_id(&self, index: u64) -> LogId {
        let next_run = self.leaders.partition_point(|run| run.first_index <= index);
        LogId { leader_id: self.leaders[next_run - 1].leader_id, index }
    }

    /// Returns the last log id of each leader, among the entries `first..=last` that the log holds.
    pub(crate) fn key_log_ids(&self, first: u64, last: u64) -> Vec<LogId> {
        let first = first.max(self.first());
        let last = last.min(self.next_or_first().saturating_sub(1));
        if self.locations.is_empty() || first > last {
            return Vec::new();
        }

        let mut log_ids = Vec::new();
        for run in &self.leaders {
            if first < run.first_index && run.first_index <= last {
                // The entry before a run is the last of the previous leader.
                log_ids.push(self.log_id(run.first_index - 1));
            }
        }
        log_ids.push(self.log_id(last));
        log_ids
    }

    /// Shortens the range `start..end` until its entries' bodies fit into `bytes_max`, and returns its new end. The
    /// first entry is always included.
    pub(super) fn end_within(&self, start: u64, end: u64, bytes_max: u64) -> u64 {
        let mut bytes = 0;
        for index in start..end {
            bytes += self.location(index).body_bytes as u64;
            if bytes > bytes_max && index > start {
                return index;
            }
        }
        end
    }

    /// Returns the index up to which to purge, so that the remaining entries up to `last` number at most `entries_kept`
    /// and take at most `bytes_kept`. Returns `None` if there is nothing to purge, or if the log doesn't hold `last`.
    pub(super) fn last_to_purge(&self, last: u64, entries_kept: u64, bytes_kept: u64) -> Option<u64> {
        let first = self.first();
        if !(first..self.next_or_first()).contains(&last) {
            return None;
        }

        let keep_from = self.location(last).end().saturating_sub(bytes_kept);
        let by_bytes = first + self.locations.partition_point(|location| location.position < keep_from) as u64;
        let by_entries = (last + 1).saturating_sub(entries_kept);
        let first_kept = by_bytes.max(by_entries);
        if first_kept > first { Some(first_kept - 1) } else { None }
    }

    /// Fails with the reason if the entry `id` can't be appended next.
    pub(super) fn check_next(&self, id: LogId) -> Result<(), String> {
        match self.next {
            Some(next) if next != id.index => {
                Err(format!("entry {} would leave a gap: the next entry is {next}", id.index))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn append(&mut self, id: LogId, location: EntryLocation) {
        assert!(self.check_next(id).is_ok(), "the caller has checked that {id} is next");
        if self.leaders.back().is_none_or(|run| run.leader_id != id.leader_id) {
            self.leaders.push_back(LeaderRun { first_index: id.index, leader_id: id.leader_id });
        }
        self.locations.push_back(location);
        self.next = Some(id.index + 1);
    }

    /// Removes the entries after the index `after`, or all entries if it is `None`. The next index never falls back
    /// into the purged range.
    pub(super) fn truncate_after(&mut self, after: Option<u64>) {
        // In these comparisons, `None` is less than any index.
        let purged_to = self.purged.map(|purged| purged.index + 1);
        let keep_to = after.map(|after| after + 1).max(purged_to);
        if self.next <= keep_to {
            return;
        }

        let end = keep_to.unwrap_or(0);
        let kept_count = end.saturating_sub(self.first());
        self.locations.truncate(kept_count as usize);
        self.next = keep_to;
        while self.leaders.back().is_some_and(|run| run.first_index >= end) {
            self.leaders.pop_back();
        }
    }

    /// Removes the entries up to `upto`, inclusive. If `upto` lies beyond the last entry, the log continues after
    /// `upto`.
    pub(super) fn purge(&mut self, upto: LogId) {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return;
        }

        let purged_count = (upto.index + 1).saturating_sub(self.first()).min(self.locations.len() as u64);
        self.locations.drain(..purged_count as usize);
        if self.locations.is_empty() {
            self.leaders.clear();
            self.next = self.next.max(Some(upto.index + 1));
        }

        // The oldest run is no longer needed if the run after it begins at or before the first remaining entry.
        while self.leaders.get(1).is_some_and(|run| run.first_index <= upto.index + 1) {
            self.leaders.pop_front();
        }
        self.purged = Some(upto);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::log_id;

    fn index(ids: &[(u64, u64)]) -> Index {
        let mut index = Index::default();
        for (term, at) in ids {
            index.append(log_id(*term, 1, *at), EntryLocation { position: at * 100, body_bytes: 10 });
        }
        index
    }

    fn terms(ids: Vec<LogId>) -> Vec<(u64, u64)> {
        ids.into_iter().map(|id| (id.leader_id.term, id.index)).collect()
    }

    #[test]
    fn key_log_ids_are_the_last_of_each_leader() {
        let index = index(&[(2, 2), (2, 3), (5, 4), (5, 5)]);
        assert_eq!(terms(index.key_log_ids(2, 5)), [(2, 3), (5, 5)]);
        assert_eq!(terms(index.key_log_ids(3, 4)), [(2, 3), (5, 4)]);
        assert_eq!(terms(index.key_log_ids(4, 4)), [(5, 4)]);
    }

    #[test]
    fn truncated_entries_are_removed_and_the_log_continues_after_them() {
        let mut index = index(&[(1, 0), (1, 1), (2, 2), (2, 3)]);
        index.truncate_after(Some(1));
        assert_eq!(index.last(), Some(log_id(1, 1, 1)));
        assert!(index.check_next(log_id(3, 1, 3)).is_err());
        index.append(log_id(3, 1, 2), EntryLocation { position: 900, body_bytes: 1 });
        assert_eq!(terms(index.key_log_ids(0, 2)), [(1, 1), (3, 2)]);
        index.truncate_after(None);
        assert_eq!((index.last(), index.next()), (None, None));
    }

    #[test]
    fn purged_entries_are_removed_and_the_others_keep_their_positions() {
        let mut index = index(&[(1, 0), (1, 1), (2, 2), (2, 3)]);
        index.purge(log_id(1, 1, 1));
        assert_eq!((index.first(), index.first_position()), (2, Some(200)));
        assert_eq!(index.log_id(3), log_id(2, 1, 3));
        index.purge(log_id(9, 1, 20));
        assert_eq!((index.first(), index.last(), index.next()), (21, Some(log_id(9, 1, 20)), Some(21)));
        index.purge(log_id(1, 1, 1));
        assert_eq!(index.purged(), Some(log_id(9, 1, 20)), "an older purge changes nothing");
    }

    #[test]
    fn retention_is_bounded_by_count_and_by_bytes() {
        let mut index = Index::default();
        let bytes = record_bytes(10);
        (0..5).for_each(|at| index.append(log_id(1, 1, at), EntryLocation { position: at * bytes, body_bytes: 10 }));
        assert_eq!(index.last_to_purge(3, 9, 4 * bytes), None);
        assert_eq!(index.last_to_purge(3, 2, 4 * bytes), Some(1));
        assert_eq!(index.last_to_purge(3, 9, 2 * bytes), Some(1));
        assert_eq!(index.last_to_purge(3, 9, 2 * bytes - 1), Some(2), "an entry stays whole or not at all");
        assert_eq!(index.last_to_purge(3, 1, 2 * bytes), Some(2), "the stricter of the two decides");
        assert_eq!((index.last_to_purge(3, 9, 0), index.last_to_purge(3, 0, 4 * bytes)), (Some(3), Some(3)));
        assert_eq!(index.last_to_purge(5, 0, 0), None, "there is no such entry");
        index.purge(log_id(1, 1, 2));
        assert_eq!(index.last_to_purge(4, 2, 4 * bytes), None, "what should go has gone");
        assert_eq!(index.last_to_purge(1, 0, 0), None);
        assert_eq!(index.last_to_purge(4, 1, 4 * bytes), Some(3));
    }

    #[test]
    fn a_byte_limit_always_allows_one_entry() {
        let index = index(&[(1, 0), (1, 1), (1, 2), (1, 3)]);
        assert_eq!(index.end_within(0, 4, 1), 1);
        assert_eq!(index.end_within(0, 4, 20), 2);
        assert_eq!(index.end_within(1, 4, 25), 3);
        assert_eq!(index.end_within(0, 4, 1000), 4);
        assert_eq!(index.end_within(4, 4, 0), 4);
    }
}
