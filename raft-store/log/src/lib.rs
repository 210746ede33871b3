//! The replicated log on disk, and what all storage shares: the data directory's layout and identity, manifests, and
//! access to disk and threads. Builds without RocksDB.
//!
//! ```text
//! openraft ── LogStore (log_store.rs) ── log/       one ordered stream of records, in segment files
//!                                         │
//!                          vfs.rs, blocking.rs      the disk and the threads: real, or simulated
//! ```
//!
//! Invariants
//! * What this replica can't trust stops it ([`Fatal`]).
//!
//! Not here: the state that applying the log gives, its snapshots (`raft-store`), connections between replicas
//! (`node`), what lies in the bytes of an entry (`proto`).

pub mod log;
pub mod log_store;

pub mod identity;
pub mod manifest;

pub mod responder;
pub mod runtime;
pub mod type_config;

pub mod blocking;
pub mod error;
pub mod panics;
mod recent_mean;
pub mod testing;
pub mod vfs;

pub use error::{Fatal, StoreError};
pub use identity::{DataDirectory, DirectoryStatus, Identity};
pub use log::{ChecksumKey, LogConfig, LogScrub, LogSetup, LogStats, SyncHistogram};
pub use log_store::LogStore;
pub use recent_mean::RecentMean;
pub use type_config::{AppliedEntry, Command, Entry, LeaderId, LogId, TypeConfig, Vote, log_id};
