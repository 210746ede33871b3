//! The node process, `jangbud`: serves clients, takes part in Raft and keeps a replica of the ledger.
//!
//! ```text
//! api ──► authorization ──► limits ───► group/write/batcher ─┬─► proposer ──► Raft ──► raft-store
//!              │                                             └─► forwarder ──► the leader's peer port
//!              └────────► group/read_index ────────────────────────────────► raft-store
//! ```
//!
//! * `api`: gRPC for clients and operators. `peers`: RPC between nodes.
//! * `service`: the client operations. `limits`: admission control.
//! * `group`: a Raft group, with its writes, reads, leadership, membership, snapshots, expiry and administration.
//!
//! [`run`] runs a node from startup to shutdown. It depends only on an [`Environment`], so the simulator runs the same
//! code.
//!
//! Not here: the accounting rules (`ledger`), storage (`raft-store`), message formats (`proto`).

pub mod api;
pub mod authorization;
pub mod call;
pub mod clock;
pub mod clock_skew;
pub mod config;
pub mod credentials;
#[cfg(test)]
mod documented_tables;
pub mod environment;
pub mod error;
pub mod group;
pub mod identity;
pub mod integrity;
pub mod leadership;
pub mod limits;
pub mod loading;
pub mod log_time;
pub mod metrics;
pub mod monitoring;
pub mod node;
pub mod oidc;
pub mod operations;
pub mod outcome_labels;
pub mod outcomes;
pub mod peers;
pub mod ports;
pub mod process;
pub mod process_stats;
pub mod repair;
pub mod service;
pub mod status;
pub mod systemd;
pub mod tls;
pub mod traces;
pub mod trusted_clock;
pub mod trusted_time;

pub use config::NodeConfig;
pub use environment::Environment;
pub use error::NodeError;
pub use node::{Node, run};
