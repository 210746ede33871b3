//! `jangbu`, the operator's command. Its subcommands are grouped as in `jangbu --help`, with one module for each.
//!
//! ```text
//!     cli             the tree of commands
//!     development     dev · demo · load
//!     ledger          account · transfer · balances · events · export
//!     cluster_admin   cluster · member · node · leader · upgrade · quota
//!     security        cert · token · suspend · audit
//!     monitoring      verify · inspect · support_bundle
//!     recovery        backup · recover · skip_entry · convert
//!     common          what the commands share
//! ```
//!
//! It keeps the conventions of all programs: docs/reference/programs.md.
//!
//! Not here: the console (`ops/console`), import, migration and reconciliation (`ops/migrate`), finding a cluster and
//! reading its state (`ops/cluster`), file formats of backups and exports (`ops/formats`), retries (`client`),
//! benchmarks and outage drills (`bench/lab`). Files of a stopped node are read by the node's own code (`raft-store`).

pub mod cli;
pub mod cluster_admin;
pub mod common;
pub mod development;
pub mod ledger;
pub mod monitoring;
pub mod recovery;
pub mod security;
