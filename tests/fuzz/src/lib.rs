//! Fuzz targets, one function for each decoder of untrusted bytes: no input may make it panic, or break the decoder's
//! invariants.
//!
//! ```text
//! identity            identities in certificates, bearer tokens
//! jwt                 JSON Web Tokens, their signed claims, and key sets
//! client_message      requests of clients: typed messages to records, filters, ids
//! packed_stream       packed requests, and their replies
//! http_json           bodies of the HTTP API
//! account_names       names of ledgers, accounts and kinds, in JSON and protobuf
//! declaration         declarations of ledgers and their changes, in TOML and protobuf
//! early_refusal       calls that are refused by their HTTP/2 frames, between a client and a server
//! peer_message        messages of peers
//! log_entry           an entry, as on disk and on the wire
//! log_record          a record of the log's files
//! log_recovery        recovery after a crash, from reused segments with chosen bodies
//! snapshot_manifest   the manifest of a snapshot
//! csv_table           separators, quotes and lines of CSV files
//! import_csv          files that users import
//! transaction_steps   steps of transactions, decoded, planned and booked
//! ```
//!
//! Not here: what is only reached through a running node (`node/src/peers/envelope.rs`, HTTP/2 itself):
//! `tests/cluster/malformed_requests.rs`.

// `declaration::file` is a module of `jangbu-cli`, which imports `jangbu_control` as `jangbu_raft_store::control`.
extern crate self as jangbu_raft_store;
use jangbu_control as control;

mod declaration;
mod early_refusal;
mod import;
mod json;
mod jwt;
mod log;
mod names;
mod snapshot;
mod steps;
mod table;
mod wire;

pub use declaration::declaration;
pub use early_refusal::early_refusal;
pub use import::import_csv;
pub use json::http_json;
pub use jwt::jwt;
pub use log::{log_entry, log_record, log_recovery};
pub use names::account_names;
pub use snapshot::snapshot_manifest;
pub use steps::transaction_steps;
pub use table::csv_table;
pub use wire::{client_message, identity, packed_stream, peer_message};
