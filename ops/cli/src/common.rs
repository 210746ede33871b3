//! What the commands share. Nothing here imports a command.
//!
//! ```text
//!     connection          the global options: which cluster, with which credentials
//!     nodes               asks all nodes, any node, or the leader
//!     http                plain HTTP requests to a node
//!     provider            requests to an OpenID Connect provider
//!     query               options and views of accounts and transfers
//!     ids                 ids that are derived from a name and a number
//!     local_cluster       the directory of a development cluster
//!     process             processes that outlive the command
//!     private_directory   working directories that no other user controls
//!     verdict             the result of a demonstration or a drill
//! ```
//!
//! Not here: what other crates need too, such as output and errors (`lib/program`).

pub mod connection;
pub mod http;
pub mod ids;
pub mod local_cluster;
pub mod nodes;
pub mod private_directory;
pub mod process;
pub mod provider;
pub mod query;
pub mod verdict;
