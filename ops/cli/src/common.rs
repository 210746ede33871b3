//! What the commands share. Nothing here imports a command.
//!
//! ```text
//!     query     options and views of accounts and transfers
//!     ids       ids that are derived from a name and a number
//!     verdict   the result of a demonstration or a drill
//! ```
//!
//! Not here: the global options and the nodes' statuses (`ops/cluster`), output and errors (`lib/program`).

pub mod ids;
pub mod query;
pub mod verdict;
