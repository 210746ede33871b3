//! The section `[storage]` of the configuration, and the configurations of the log and the state that follow from it.

use std::time::Duration;

use jangbu_raft_store::{LogConfig, StateConfig};
use serde::Deserialize;

use super::{NodeConfig, within};

/// The default of `storage.absent_voter_log_bytes`. A start reads the whole log, so this bounds the time of a restart.
const ABSENT_VOTER_LOG_BYTES: u64 = 2 << 30;

/// Sizes on disk, and when snapshots and flushes happen.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Storage {
    /// The bytes of log after which a snapshot is taken and the log behind it is purged. A restart reads the log, so a
    /// higher value makes restarts slower. 4 KiB to 1 TiB.
    pub snapshot_after_log_bytes: u64,
    /// The bytes of log kept behind a snapshot, so that a replica that was briefly away needs no snapshot. 0 to 1 TiB.
    pub log_retention_bytes: u64,
    /// The most entries that are kept behind a snapshot. 0 to 10,000,000.
    pub log_retention_entries: u64,
    /// The most bytes of log that are kept for a voter that is down or behind, so that it needs no snapshot. The free
    /// disk space and 64 times `snapshot_after_log_bytes` also limit that log. 0 to 1 TiB; 0 keeps no extra log.
    pub absent_voter_log_bytes: u64,
    /// Milliseconds between comparisons of the replicas' digests, clocks and disk space. 100 to 10,000. The same poll
    /// tells a node that its cluster was superseded, which must not take longer than 15 s.
    pub digest_interval_ms: u64,
    /// The average rate at which the scrubber verifies stored data. 64 KiB to 1 TiB.
    pub scrub_bytes_per_second: u64,
    /// Milliseconds before each pass of the scrubber. 1 to 2,592,000,000 (30 days).
    pub scrub_pause_ms: u64,
    /// Events after which the working set is written to the state's disk. 1 to 10,000,000.
    pub flush_events: Option<usize>,
    /// Bytes of one log segment. 16 KiB to 1 GiB.
    pub log_segment_bytes: Option<u64>,
    /// The bytes of the newest log entries that stay in memory. Older entries are read from the disk when a replica
    /// lacks them. 4 KiB to 64 GiB.
    pub log_cache_bytes: Option<u64>,
    /// The bytes of memory for the Bloom filters of transfer ids, which take two bytes for each id. 0 to 1 TiB; an
    /// eighth of the memory if it isn't set.
    ///
    /// A filter takes memory only once it is read: for random ids, and for lookups and retries of any stored id.
    /// Filters that don't fit are read from the disk.
    pub id_filter_bytes: Option<usize>,
    /// Bytes of RocksDB's block cache. 8 MiB to 1 TiB; 1/64 of the memory and at least 64 MiB if it isn't set.
    pub block_cache_bytes: Option<usize>,
    /// The free bytes below which this node's disk counts as low, not counting 1 KiB that is reserved for each open
    /// pending transfer. Once no quorum has space, new accounts and transfers are refused.
    ///
    /// 0 turns the check off. The default is 4 % of the disk, but at least 256 MiB and at most 2 GiB.
    pub disk_free_bytes_min: Option<u64>,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            snapshot_after_log_bytes: 128 << 20,
            log_retention_bytes: 64 << 20,
            log_retention_entries: 1_000_000,
            absent_voter_log_bytes: ABSENT_VOTER_LOG_BYTES,
            digest_interval_ms: 5_000,
            scrub_bytes_per_second: 4 << 20,
            scrub_pause_ms: 60_000,
            flush_events: None,
            log_segment_bytes: None,
            log_cache_bytes: None,
            id_filter_bytes: None,
            block_cache_bytes: None,
            disk_free_bytes_min: None,
        }
    }
}

/// The sizes of the store's caches, as configured or as derived from the memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheSizes {
    pub id_filter_bytes: usize,
    pub block_cache_bytes: usize,
}

impl Storage {
    /// Returns the cache sizes for a process with `memory_bytes` of memory. Only `main.rs` calls this function, so that
    /// a node in a simulation or a test doesn't depend on the machine.
    pub fn cache_sizes(&self, memory_bytes: usize) -> CacheSizes {
        CacheSizes {
            id_filter_bytes: self.id_filter_bytes.unwrap_or(memory_bytes / 8),
            block_cache_bytes: self.block_cache_bytes.unwrap_or((memory_bytes / 64).max(64 << 20)),
        }
    }
}

/// The thresholds of the state that a simulation lowers, so that a small run reaches them. `None` keeps the value of
/// [`StateConfig`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StateOverrides {
    pub accounts_per_stripe: Option<usize>,
    pub page_text_bytes_max: Option<usize>,
    pub expiries_per_entry_max: Option<usize>,
    pub cached_pendings_max: Option<usize>,
    pub digest_interval: Option<u64>,
    /// How often the digests are saved to the disk. `None` keeps the default of `repair.rs`.
    pub save_digests_every: Option<Duration>,
    /// The longest that a repair waits for a read error to pass, or for the other voters to form a quorum.
    pub repair_wait_max: Option<Duration>,
}

impl NodeConfig {
    /// Checks that each setting of the section `storage` is within its bounds.
    pub(super) fn check_storage(&self) -> Result<(), String> {
        let storage = &self.storage;
        within("storage.snapshot_after_log_bytes", storage.snapshot_after_log_bytes, 4 << 10, 1 << 40)?;
        within("storage.log_retention_bytes", storage.log_retention_bytes, 0, 1 << 40)?;
        within("storage.log_retention_entries", storage.log_retention_entries, 0, 10_000_000)?;
        within("storage.absent_voter_log_bytes", storage.absent_voter_log_bytes, 0, 1 << 40)?;
        within("storage.digest_interval_ms", storage.digest_interval_ms, 100, 10_000)?;
        within("storage.scrub_bytes_per_second", storage.scrub_bytes_per_second, 64 << 10, 1 << 40)?;
        within("storage.scrub_pause_ms", storage.scrub_pause_ms, 1, 2_592_000_000)?;
        if let Some(events) = storage.flush_events {
            within("storage.flush_events", events as u64, 1, 10_000_000)?;
        }
        if let Some(bytes) = storage.log_segment_bytes {
            within("storage.log_segment_bytes", bytes, 16 << 10, 1 << 30)?;
        }
        if let Some(bytes) = storage.log_cache_bytes {
            within("storage.log_cache_bytes", bytes, 4 << 10, 64 << 30)?;
        }
        if let Some(bytes) = storage.id_filter_bytes {
            within("storage.id_filter_bytes", bytes as u64, 0, 1 << 40)?;
        }
        if let Some(bytes) = storage.block_cache_bytes {
            within("storage.block_cache_bytes", bytes as u64, 8 << 20, 1 << 40)?;
        }
        Ok(())
    }

    pub fn log(&self) -> LogConfig {
        let mut log = LogConfig::default();
        if let Some(bytes) = self.storage.log_segment_bytes {
            log.segment_bytes = bytes;
        }
        if let Some(bytes) = self.storage.log_cache_bytes {
            log.cache_bytes = bytes;
        }
        log
    }

    /// Returns the configuration of the state machine: its defaults, overridden by the settings that are set.
    pub fn state(&self) -> StateConfig {
        let mut state = StateConfig { version_max: self.limits.cluster_version_max, ..StateConfig::default() };
        if let Some(events) = self.storage.flush_events {
            state.flush_events = events;
            // An event takes 128 bytes of log. Allow twice that, or the bound on bytes would trigger the flush first.
            state.flush_log_bytes = state.flush_log_bytes.max(256 * events as u64);
        }
        if let Some(bytes) = self.storage.id_filter_bytes {
            state.id_filter_bytes = bytes;
        }
        if let Some(count) = self.state_overrides.accounts_per_stripe {
            state.accounts_per_stripe = count;
        }
        if let Some(bytes) = self.state_overrides.page_text_bytes_max {
            state.page_text_bytes_max = bytes;
        }
        if let Some(count) = self.state_overrides.expiries_per_entry_max {
            state.expiries_per_entry_max = count;
        }
        if let Some(count) = self.state_overrides.cached_pendings_max {
            state.cached_pendings_max = count;
        }
        if let Some(entries) = self.state_overrides.digest_interval {
            state.digest_interval = entries;
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{SMALLEST, read};

    #[test]
    fn cache_sizes_follow_the_memory_unless_they_are_set() {
        let with = |settings: &str| read(&format!("{SMALLEST}\n[storage]\n{settings}"));
        let unset = with("").unwrap().storage;
        assert_eq!(unset.cache_sizes(64 << 30), CacheSizes { id_filter_bytes: 8 << 30, block_cache_bytes: 1 << 30 });
        assert_eq!(unset.cache_sizes(1 << 30), CacheSizes { id_filter_bytes: 128 << 20, block_cache_bytes: 64 << 20 });
        let set = with("id_filter_bytes = 0\nblock_cache_bytes = 8388608").unwrap();
        assert_eq!(set.storage.cache_sizes(64 << 30), CacheSizes { id_filter_bytes: 0, block_cache_bytes: 8 << 20 });
        assert_eq!(set.state().id_filter_bytes, 0);
        assert!(with("block_cache_bytes = 0").unwrap_err().contains("storage.block_cache_bytes"));
    }
}
