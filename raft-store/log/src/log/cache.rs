//! Caches the newest log entries, so that replication and the state machine don't read the disk unless they fall
//! behind.
//!
//! Entry bodies are reference-counted (`Bytes`), so returning an entry doesn't copy it.
//!
//! Invariants
//! * The cached entries are a contiguous suffix of the log.
//!
//! Not here: when to evict an entry (`log.rs`, which does so only after the entry is written).

use std::collections::VecDeque;

use crate::type_config::Entry;

#[derive(Default)]
pub(crate) struct Cache {
    entries: VecDeque<CachedEntry>,
    bytes: u64,
}

struct CachedEntry {
    entry: Entry,
    body_bytes: u32,
}

impl Cache {
    /// Returns the total size of the cached entries' bodies.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the index of the oldest cached entry.
    pub(super) fn first(&self) -> Option<u64> {
        self.entries.front().map(|oldest| oldest.entry.log_id.index)
    }

    pub(super) fn push(&mut self, entry: Entry, body_bytes: u32) {
        self.entries.push_back(CachedEntry { entry, body_bytes });
        self.bytes += body_bytes as u64;
    }

    /// Drops the oldest entry.
    pub(super) fn evict(&mut self) {
        if let Some(oldest) = self.entries.pop_front() {
            self.bytes -= oldest.body_bytes as u64;
        }
    }

    /// Drops the entries from `next` on.
    pub(super) fn truncate(&mut self, next: u64) {
        while let Some(newest) = self.entries.back()
            && newest.entry.log_id.index >= next
        {
            self.bytes -= newest.body_bytes as u64;
            self.entries.pop_back();
        }
    }

    /// Drops the entries before `first`.
    pub(super) fn purge(&mut self, first: u64) {
        while self.first().is_some_and(|index| index < first) {
            self.evict();
        }
    }

    /// Returns the entries with the indexes `start..end`, which must all be cached.
    pub(super) fn range(&self, start: u64, end: u64) -> Vec<Entry> {
        if start >= end {
            return Vec::new();
        }
        let Some(first) = self.first() else { return Vec::new() };
        let offsets = (start - first) as usize..(end - first) as usize;
        self.entries.range(offsets).map(|cached| cached.entry.clone()).collect()
    }
}
