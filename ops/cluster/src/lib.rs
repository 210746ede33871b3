//! Finds a cluster and reads its state, for the operator's tools: the command, the console and the migration.
//!
//! These modules find the cluster:
//!
//! ```text
//!     connection          the global options: which cluster, with which credentials
//!     local_cluster       the directory of a development cluster, which is the default
//!     process             its processes, which outlive the command
//!     private_directory   working directories that no other user controls
//! ```
//!
//! These modules read its state, and change nothing:
//!
//! ```text
//!     nodes               asks all nodes, any node, or the leader for their status
//!     quorum              majorities, the confirmed leader and the quorum margin
//!     problems            the only list of the cluster's problems, and which of them make it unhealthy
//!     health              the report and the exit code of `jangbu cluster health`
//!     http                requests to a node's port for metrics and health checks
//!     sample              the status and the metrics of each node at one time
//!     view                the rates and percentiles between two samples
//!     replicas            compares the replicas' digests and sums at one log index
//!     balances            the posted sums of all accounts as of a time
//!     trial_balance       their totals by ledger and code
//! ```
//!
//! Not here: the commands (`ops/cli`), and what the services need too, such as credentials and errors (`lib/program`).

pub mod balances;
pub mod connection;
pub mod health;
pub mod http;
pub mod local_cluster;
pub mod nodes;
pub mod private_directory;
pub mod problems;
pub mod process;
pub mod quorum;
pub mod replicas;
pub mod sample;
pub mod testing;
pub mod trial_balance;
pub mod view;
