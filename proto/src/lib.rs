//! Messages, their encodings, and the error reasons of all calls. Opens no socket.
//!
//! ```text
//! jangbu/v1/*.proto    the API for clients                      -> jangbu::v1
//! cluster/v1/*.proto   the APIs for operators and between nodes -> cluster::v1
//! codec                decodes gRPC messages, after counting their lists
//! convert              messages to ledger types and back
//! json                 the same records in JSON
//! chart                the declarations of ledgers
//! names                resolves the names in a request to numbers
//! statement            an account's statement, with a line for each step
//! request              a client's request, packed and summarised
//! batch                the body of a log entry, and its replies
//! entry                a log entry, on disk and between replicas
//! reason               error reasons, and what a client should do about each
//! explanation          a step's refusal, in one sentence
//! cluster_id           the id by which a client keeps to one cluster
//! identity, token      identities, roles and ledgers, in certificates and bearer tokens
//! audit_chain          the hash chain of the audit trail
//! ```
//!
//! Invariants
//! * Bytes decode completely, or fail with a [`Malformed`] that names the field.
//! * A number that was ever sent or stored never gets a second meaning.
//!
//! Not here: what a request means (`ledger`), who may send it (`node`), connections (`transport`), storage (`raft-log`,
//! `raft-store`).

pub mod audit_chain;
pub mod batch;
pub mod chart;
pub mod cluster_id;
mod codec;
#[cfg(test)]
mod compatibility;
pub mod convert;
pub mod entry;
mod explanation;
pub mod identity;
pub mod json;
mod malformed;
pub mod names;
mod quota;
mod reader;
pub mod reason;
pub mod request;
mod secret;
pub mod statement;
pub mod token;
mod uint128;

use std::time::Duration;

pub use codec::steps::ELEMENTS_MAX as STEP_ELEMENTS_MAX;
pub use explanation::{explain_refusal, explain_result, explain_with_name};
pub use malformed::Malformed;
pub use secret::Secret;

/// The largest request message. A request of 8,189 typed events fits even with the longest texts, and takes less than a
/// third of this size without text.
pub const CLIENT_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The largest reply message: 8,189 change events take up to 4 MiB without text, and 14 MiB as legs with the
/// longest texts or authors. The node shortens a page of events whose declared names wouldn't fit.
pub const CLIENT_REPLY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The largest message between nodes: several full entries in one append.
pub const PEER_MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Returns the time that a node has for a call whose caller waits for `left`. A margin is subtracted, so that the
/// response still reaches the caller. Otherwise the caller would time out first, and never learn whether anything was
/// done.
pub fn less_answer_margin(left: Duration) -> Duration {
    left - Duration::from_millis(20).min(left / 10)
}

/// The API for clients.
pub mod jangbu {
    pub mod v1 {
        pub use crate::uint128::Uint128;

        tonic::include_proto!("jangbu.v1");
    }
}

/// The APIs for operators and between nodes.
pub mod cluster {
    pub mod v1 {
        tonic::include_proto!("cluster.v1");
    }
}

/// Descriptors of the services on the client port, for gRPC reflection: `jangbu.v1.Ledger` and `cluster.v1.Operator`.
pub const CLIENT_API_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/client_api.bin"));
