//! What the commands share. Nothing here imports a command.
//!
//! ```text
//!     query           options and views of accounts and transfers
//!     named_options   amounts, account names and days, which depend on a ledger's declaration
//!     notation        names and amounts as people read them
//!     ids             ids that are derived from a name and a number
//!     verdict         the result of a demonstration or a drill
//! ```
//!
//! Not here: the global options and the nodes' statuses (`ops/cluster`), output and errors (`lib/program`).

pub mod ids;
pub mod named_options;
pub mod notation;
pub mod query;
pub mod verdict;
