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
//!     interruption  signal handling;  temporary_directory: what an interrupted command leaves
//!     private_directory  working directories that no other user controls
//! ```
//!
//! Invariants
//! * Results go to standard output; errors, advice and progress to standard error.
//! * Exit codes are an interface (`error::Kind`).
//! * In JSON, ids, amounts and timestamps are decimal strings, as they don't fit in a double.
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
pub mod interruption;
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
pub mod retry;
pub mod skip_entry;
pub mod support_bundle;
pub mod temporary_directory;
pub mod token;
pub mod top;
pub mod transfer;
pub mod upgrade;
pub mod verdict;
pub mod verify;

use std::process::ExitCode;

use clap::Parser;
use error::{Failure, Kind};
pub use jangbu_shared::{atomic_file, credentials, failure as error, text};

/// Parses the command line and runs the command that `run` makes of it, until it ends or a signal ends it.
pub fn main<C: Parser, F: Future<Output = Result<(), Failure>>>(run: impl FnOnce(C) -> F) -> ExitCode {
    let command = match C::try_parse() {
        Ok(command) => command,
        Err(error) => {
            // clap prints help and version to standard output with 0, mistakes to standard error.
            let _ = error.print();
            return if error.use_stderr() { Kind::Usage.exit_code() } else { ExitCode::SUCCESS };
        }
    };
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Failure::from(error).report(),
    };
    let outcome = runtime.block_on(interruption::run(run(command)));
    // Abandoned calls must not keep the command from ending.
    runtime.shutdown_background();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
