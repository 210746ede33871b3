//! Translates a failed call to a peer into the error that tells openraft when to retry.

use jangbu_raft_store::TypeConfig;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use tonic::{Code, Status};

use super::Link;

/// Converts a peer's status, and notes a refusal on the link. After a refusal, or when the peer is dead, openraft waits
/// before it retries. After other errors it retries at once.
pub fn rpc_error(link: &Link, status: Status) -> RPCError<TypeConfig> {
    link.note_refusal(&status);
    match status.code() {
        Code::PermissionDenied | Code::FailedPrecondition | Code::Unavailable | Code::Unknown => {
            Unreachable::from_string(status.message()).into()
        }
        // A read replica must not keep the leader busy with retries.
        _ if link.is_read_replica => Unreachable::from_string(status.message()).into(),
        _ => network_error(status.message().to_owned()),
    }
}

/// Returns the error for a message that this leader holds back so that another node is elected. openraft waits before
/// it tries again.
pub fn silent() -> RPCError<TypeConfig> {
    Unreachable::from_string("this leader has suspended its heartbeats").into()
}

/// Returns the error for a read replica's response that openraft must not see. openraft waits before it tries again.
pub fn ignored_response() -> RPCError<TypeConfig> {
    Unreachable::from_string("the read replica follows another leader, or its response doesn't match the request")
        .into()
}

pub fn network_error(message: String) -> RPCError<TypeConfig> {
    NetworkError::from_string(message).into()
}
