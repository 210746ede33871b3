//! `jangbu`, the operator's command: its subcommands, and what they share.
//!
//! ```text
//!     cli           the tree of commands, and every --help
//!     one file per command: account · audit · backup · balances · cert · cluster · console · demo · dev · events · export · import ·
//!                   inspect · leader · load · member · migrate · node · quota · reconcile · recover · support_bundle ·
//!                   token · top · transfer · upgrade · verify
//!     connection    global options: which cluster, with which credentials;  operator: client of one node's operator API
//!     nodes         asks all nodes, any node, or the leader
//!     output        table or JSON;  progress: progress bars;  query: shared options and views of accounts and transfers
//!     private_directory  working directories that no other user controls
//! ```
//!
//! It keeps the conventions of all programs: docs/reference/programs.md.
//!
//! Not here: file formats of backups, exports and imports (`archive`), retries (`client`), benchmarks and outage drills
//! (`tests/lab`). Files of a stopped node are read by the node's own code (`raft-store`).

pub mod account;
pub mod audit;
pub mod backup;
pub mod balances;
pub mod cert;
pub mod cli;
pub mod clock;
pub mod cluster;
pub mod connection;
pub mod console;
pub mod demo;
pub mod dev;
pub mod events;
pub mod export;
pub mod http;
pub mod ids;
pub mod import;
pub mod inspect;
pub mod leader;
pub mod load;
pub mod member;
pub mod migrate;
pub mod node;
pub mod nodes;
pub mod operator;
pub mod output;
pub mod private_directory;
pub mod progress;
pub mod query;
pub mod quota;
pub mod reconcile;
pub mod recover;
pub mod skip_entry;
pub mod support_bundle;
pub mod token;
pub mod top;
pub mod transfer;
pub mod upgrade;
pub mod verdict;
pub mod verify;

pub use jangbu_shared::{
    atomic_file, credentials, failure as error, interruption, program::main, temporary_directory, text,
};
