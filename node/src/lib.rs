//! The node process, `jangbud`: serves clients, takes part in Raft and keeps a replica of the ledger.
//!
//! ```text
//! api ──► auth ──► service ──► limits ──► group/write/batcher ─┬─► proposer ──► Raft ──► raft-store
//!                     │                                        └─► forwarder ──► the leader's peer port
//!                     └─────────────────► group/read_index ────────────────────────────► raft-store
//! ```
//!
//! A module may import only the modules that are listed below it:
//!
//! ```text
//! node         starts and stops a node, and opens its ports
//! api          gRPC, HTTP and monitoring
//! service      the client operations, whatever the protocol
//! leadership   replaces a leader that has failed or is slow
//! integrity    finds and repairs damage
//! group        a Raft group: its writes, reads, membership, snapshots, expiry and administration
//! process      what all ports and tasks share
//! auth         credentials, roles and TLS
//! limits       the counters of admission control
//! peers        connections and calls to other nodes
//! environment  the network, the disk and randomness, which the simulator replaces
//! clock        trusted time, log time and clock skew
//! telemetry    metrics and traces
//! status       the snapshot of this node, the members' reports, quorums and health
//! config       the settings
//! error        the errors of calls and of the process
//! ```
//!
//! [`run`] runs a node from startup to shutdown. It depends only on an [`Environment`], so the simulator runs the same
//! code.
//!
//! Not here: the accounting rules (`ledger`), storage (`raft-store`), message formats (`proto`).

pub mod api;
pub mod auth;
pub mod clock;
pub mod config;
pub mod environment;
pub mod error;
pub mod group;
pub mod integrity;
pub mod leadership;
pub mod limits;
pub mod node;
pub mod peers;
pub mod process;
pub mod service;
pub mod status;
pub mod telemetry;

pub use config::NodeConfig;
pub use environment::Environment;
pub use error::NodeError;
pub use node::{Node, run};
