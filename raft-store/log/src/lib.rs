//! The on-disk Raft log, and the building blocks that all storage code shares: the data directory's layout and
//! identity, snapshot manifests, and the interfaces to the disk and to I/O threads. This crate builds without RocksDB.
//!
//! ```text
//! openraft
//!   └─► log_store.rs            implements openraft's log storage traits
//!         └─► log/              stores votes and entries as one ordered stream of records, in segment files
//!               ├─► vfs.rs        accesses the file system (real or simulated)
//!               └─► blocking.rs   runs disk I/O on dedicated threads (real or simulated)
//! ```
//!
//! Invariants
//! * The replica stops if it can't trust its storage ([`Fatal`]).
//!
//! Not here: the state machine and its snapshots (`raft-store`), connections between replicas (`node`), and the
//! encoding of an entry (`proto`).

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

pub use error::{Damage, DamageKind, Fatal, Remedy, StoreError};
pub use identity::{DataDirectory, DirectoryStatus, Identity};
pub use log::{ChecksumKey, LogConfig, LogScrub, LogSetup, LogStats, SyncHistogram};
pub use log_store::LogStore;
pub use recent_mean::RecentMean;
pub use type_config::{AppliedEntry, Command, Entry, LeaderId, LogId, TypeConfig, Vote, log_id};
