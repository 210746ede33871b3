//! The interface to the key-value engine that stores the state, with two implementations.
//!
//! The keys are divided into five column families. Production uses RocksDB ([`rocks`]). Simulations use an in-memory
//! engine ([`memory`]), which loses unflushed data in a simulated crash. One test suite runs on both
//! (`tests/state/engine_contract.rs`).
//!
//! Invariants
//! * A batch is atomic, both when it is written and when it becomes durable. After a crash, the state reflects a prefix
//!   of the batches.
//! * Every batch that was written before a successful [`Engine::flush`] is durable. Later batches may be lost.
//! * Rows can also be bulk-loaded, independently of the batches: [`Engine::stage`] collects them, and
//!   [`Engine::ingest`] atomically makes them visible and durable. The caller must ingest the rows before it writes
//!   anything that refers to them. A crash can then leave unreferenced rows behind, but never a dangling reference.
//! * Only one thread writes at a time (`Lane::Flush`). Any number of threads may read.
//!
//! Not here: what keys and values mean (`schema.rs`), checksums (`codec.rs`), and when to flush (`flush.rs`).

mod deleted_files;
pub mod memory;
pub mod rocks;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use jangbu_raft_log::error::StoreError;

use crate::schema::Family;

/// A key and its value.
pub type Row = (Vec<u8>, Bytes);

/// A borrowed key and its value.
pub type RowRef<'a> = (&'a [u8], &'a [u8]);

/// The read-ahead of a scan: fewer and larger reads.
const SCAN_AHEAD_BYTES: usize = 2 << 20;

/// The file in an engine's directory that says that damage was found there.
pub const DAMAGE_MARKER: &str = "DAMAGED";

pub trait Engine: Send + Sync + 'static {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Visits the rows of these keys, in their order, without those that don't exist. Cheaper than a `get` for each.
    fn get_many(&self, family: Family, keys: &[&[u8]], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        for key in keys {
            if let Some(value) = self.get(family, key)? {
                visit(key, &value)?;
            }
        }
        Ok(())
    }

    /// The row with the greatest key that is not after `key`.
    fn at_or_before(&self, family: Family, key: &[u8]) -> Result<Option<Row>, StoreError>;

    /// The row with the smallest key that is not before `key`.
    fn at_or_after(&self, family: Family, key: &[u8]) -> Result<Option<Row>, StoreError>;

    /// Iterates over the rows in `from..to`, ascending, without caching them. Concurrent writes may or may not be
    /// included. The engine reads `ahead_bytes` ahead, or chooses the read-ahead itself if that is 0.
    fn rows<'e>(&'e self, family: Family, from: &[u8], to: &[u8], ahead_bytes: usize) -> Box<dyn Rows + 'e>;

    /// Visits the rows from `from` up to, not including, `to`, ascending. An error of the visitor ends the scan.
    fn scan(&self, family: Family, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let mut rows = self.rows(family, from, to, SCAN_AHEAD_BYTES);
        while let Some((key, value)) = rows.next()? {
            visit(key, value)?;
        }
        Ok(())
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StoreError>;

    /// Makes everything written durable. Blocks on the disk.
    fn flush(&self) -> Result<(), StoreError>;

    /// Writes rows without making them visible: the puts of a batch, all of one family, in ascending order. A crash
    /// loses them.
    fn stage(&self, batch: WriteBatch) -> Result<Staged, StoreError>;

    /// Makes staged rows visible and durable, in one step. No row of their family may lie between the first and the
    /// last of one part. Unlike written rows, ingested ones are never rewritten by compaction.
    fn ingest(&self, family: Family, parts: Vec<Staged>) -> Result<(), StoreError>;

    /// Deletes rows from `from` to `to`, inclusive, to which nothing durable refers. A row may remain as long as it
    /// shares a file with one outside; repeating the call is cheap.
    fn delete_unreferenced(&self, family: Family, from: &[u8], to: &[u8]) -> Result<(), StoreError>;

    /// Creates a consistent, synced copy in the new directory `dir`. Cheap: files that never change are linked.
    fn checkpoint(&self, dir: &Path) -> Result<(), StoreError>;

    /// Reads every table and verifies the engine's own checksums.
    fn scrub(&self) -> Result<(), StoreError>;

    /// Fails with [`StoreError::Corrupt`] if a file that the next start needs is missing. Reads don't show that while
    /// the file is open. A deleted table that is still open is copied back instead.
    fn check_files(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Reads all rows of the tables with these file names, and verifies them. By default, it verifies all tables.
    fn verify_tables(&self, _names: &BTreeSet<String>) -> Result<(), StoreError> {
        for family in Family::ALL {
            self.scan(family, &[], AFTER_ALL_KEYS, &mut |key, value| {
                crate::codec::verify_checksum(family, key, value).map(|_| ())
            })?;
        }
        Ok(())
    }

    /// Stops or resumes rewriting old tables. A compaction that reads a damaged block fails all later writes.
    fn set_compaction_paused(&self, _is_paused: bool) {}

    fn is_compaction_paused(&self) -> bool {
        false
    }

    /// Returns the bytes of memory and disk in use, for the metrics.
    fn usage(&self) -> Usage;
}

/// An iterator over rows.
pub trait Rows {
    /// Returns the next row, or `None` at the end. Reads the disk.
    fn next(&mut self) -> Result<Option<RowRef<'_>>, StoreError>;
}

/// Rows that are staged, as the engine keeps them.
pub enum Staged {
    File(PathBuf),
    Rows(Vec<Row>),
}

pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), StoreError> + 'a;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub memory_bytes: u64,
    pub disk_bytes: u64,
}

/// Opens engines; the simulator's factory keeps their durable data over a simulated crash.
pub trait EngineFactory: Send + Sync + 'static {
    /// Opens the engine in `dir`, creating an empty one if there is none.
    fn create(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError>;

    /// Opens the existing engine in `dir`. Compaction is paused if `dir` has a [`DAMAGE_MARKER`].
    fn open(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError>;

    /// Opens an engine or a checkpoint without changing anything in it.
    fn open_read_only(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError>;

    /// Opens a checkpoint like [`Self::open_read_only`], but ignores what other engines have cached of its tables.
    fn open_uncached(&self, dir: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        self.open_read_only(dir)
    }

    /// Forgets the engine in `dir`, which is no longer open. The caller removes the directory's files.
    fn forget(&self, dir: &Path);
}

/// Changes that become visible, and durable, atomically. Later ones win.
#[derive(Default)]
pub struct WriteBatch {
    pub changes: Vec<Change>,
    value_bytes: usize,
}

pub enum Change {
    Put {
        family: Family,
        key: Box<[u8]>,
        value: Vec<u8>,
    },
    Delete {
        family: Family,
        key: Box<[u8]>,
    },
    /// Deletes from `from` up to, not including, `to`.
    DeleteRange {
        family: Family,
        from: Box<[u8]>,
        to: Box<[u8]>,
    },
}

impl WriteBatch {
    pub fn new() -> WriteBatch {
        WriteBatch::default()
    }

    pub fn put(&mut self, family: Family, key: &[u8], value: Vec<u8>) {
        self.value_bytes += value.len();
        self.changes.push(Change::Put { family, key: key.into(), value });
    }

    /// Puts a payload with version and checksum ([`crate::codec`]).
    pub fn put_checksummed(&mut self, family: Family, key: &[u8], payload: Vec<u8>) {
        self.put(family, key, crate::codec::add_checksum(family, key, payload));
    }

    pub fn delete(&mut self, family: Family, key: &[u8]) {
        self.changes.push(Change::Delete { family, key: key.into() });
    }

    pub fn delete_range(&mut self, family: Family, from: &[u8], to: &[u8]) {
        self.changes.push(Change::DeleteRange { family, from: from.into(), to: to.into() });
    }

    /// Returns the size of all values in the batch.
    pub fn value_bytes(&self) -> usize {
        self.value_bytes
    }
}

/// Reads a checksummed value and verifies it.
pub fn get_checksummed(engine: &dyn Engine, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
    let Some(value) = engine.get(family, key)? else {
        return Ok(None);
    };
    let length = crate::codec::verify_checksum(family, key, &value)?.len();
    Ok(Some(value.slice(..length)))
}

/// A key that sorts after every stored key.
pub const AFTER_ALL_KEYS: &[u8] = &[0xff; 40];

/// What was read and verified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    pub values_count: u64,
    pub values_bytes: u64,
}

/// Reads everything in an engine and verifies all checksums.
pub fn scrub(engine: &dyn Engine) -> Result<Scrubbed, StoreError> {
    engine.scrub()?;
    let mut scrubbed = Scrubbed::default();
    for family in Family::ALL {
        engine.scan(family, &[], AFTER_ALL_KEYS, &mut |key, value| {
            crate::codec::verify_checksum(family, key, value)?;
            scrubbed.values_count += 1;
            scrubbed.values_bytes += value.len() as u64;
            Ok(())
        })?;
    }
    Ok(scrubbed)
}
