//! File formats of `jangbu`: backups, exports, and files to import.
//!
//! ```text
//!     backup    objects with checksum or encryption, in a directory or an S3 bucket
//!     export    accounts, transfers, expiries and postings as CSV or Parquet, with a manifest
//!     import    CSV files of accounts and transfers
//! ```
//!
//! Invariants
//! * Whatever bytes a file holds, reading it ends with a value or with a [`Failure`](jangbu_program::Failure) that
//!   names the file and the field.
//!
//! Not here: the commands, which talk to a cluster (`ops/cli`, `ops/migrate`); the state inside a snapshot
//! (`raft-store`); directories and buckets (`lib/program`).

pub mod backup;
pub mod export;
pub mod import;

use jangbu_program::{failure, text};
