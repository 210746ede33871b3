//! Starts the shipped binaries as real processes, injects faults, and checks what is left.
//!
//! ```text
//!     binaries      where `jangbud` and `jangbu` are
//!     process       one running process: its output, its exit
//!     node          a node: its directory, its addresses, its process
//!     cluster       several nodes, their membership and their leader
//!     certs         certificate authorities, and what they sign
//!     node_client   gRPC calls to one node, without retries
//!     workload      clients that send transfers through the client library
//!     history       what those clients sent, and what was answered
//!     checker       checks a history against every replica
//!     damage        disk faults
//!     fixture       the archives that older versions wrote
//!     relay         cuts or delays the connections to a node
//!     s3            object storage on loopback, with network faults
//!     wait          named conditions under a deadline
//! ```
//!
//! Invariants
//! * Nothing here knows the inside of a node: only its configuration, its directory and its ports.
//! * A cluster has TLS, and each of its clients the least privilege for its job, unless a test says otherwise
//!   (`certs`).
//! * A test waits for a named condition, never for time to pass (`wait`).
//! * A process is ended by the test that started it, by its own pid, and doesn't outlive the test binary (`process`).
//! * When a test fails, the end of each node's log is printed (`cluster`).
//!
//! A failure here panics with a sentence, as a test should.
//!
//! Not here: what is guaranteed, which is in `cluster/`, one module per guarantee.

mod binaries;
mod certs;
mod checker;
mod cluster;
pub mod damage;
mod failover;
pub mod fixture;
mod history;
mod node;
mod node_client;
mod process;
mod relay;
mod s3;
mod wait;
mod workload;

pub use binaries::{jangbu, jangbu_lab, jangbu_tlog, jangbud, scratch_dir};
pub use certs::{CLUSTER, Certs};
pub use checker::{check_history, replicas_agree};
pub use cluster::{Cluster, Settings};
pub use failover::kill_the_leader_under_load;
pub use history::{History, SentTransfer, TransferOutcome};
pub use jangbu_proto::convert::Consistency;
pub use node::{Addresses, Node, Sizes};
pub use node_client::NodeClient;
pub use process::{Ended, Process, Signal, command_without_aws_variables};
pub use relay::Relay;
pub use s3::{Storage, StorageFault};
pub use wait::{DEADLINE, until, until_ok, until_ok_with_progress};
pub use workload::{
    ACCOUNTS, AnswerTimes, LEDGER, Latencies, Payments, Workload, library_client, open_accounts, payment,
};
