//! Error types: errors that fail a single call, and fatal errors that stop the node.
//!
//! Not here: the mapping to gRPC codes (`api/status.rs`). A refusal by the accounting rules is a status, not an error.

use std::time::Duration;

use jangbu_ledger::Cursor;
use jangbu_proto::{Malformed, cluster::v1::StopNotice, cluster_id::ClusterId, reason};
use jangbu_raft_store::{StoreError, identity::superseded_message};

/// Why a call failed, by what the caller should do next.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// The request is invalid. Nothing was done; retrying is useless.
    #[error("{0}")]
    Malformed(#[from] Malformed),
    /// The node has more load than capacity. Nothing was done; retry after `retry_after`.
    #[error("overloaded: {what}; retry in {retry_after:?}")]
    Overloaded { what: &'static str, retry_after: Duration },
    /// The tenant has exceeded its rate of disk lookups. Unlike other overload, this depends on the request's ids, so
    /// other requests of the same caller may pass.
    #[error("overloaded: too many lookups of stored ids for this ledger; retry in {retry_after:?}")]
    TenantLookups { retry_after: Duration },
    /// The cluster can't answer now. Nothing was done; retry, here or at another node.
    #[error("{message}")]
    Unavailable { reason: Reason, message: String },
    /// The deadline passed before the request was proposed. Nothing was done.
    #[error("the deadline passed before the request was proposed; nothing was done")]
    NotProposed,
    /// The request was proposed, and whether it was applied isn't known here. Retrying with the same ids resolves it.
    #[error("the outcome is unknown; retry with the same ids to resolve it")]
    OutcomeUnknown {
        /// The ids of the request's accounts or transfers. The list is empty for steps and administrative actions.
        ids: Vec<u128>,
    },
    /// The caller has no valid credential.
    #[error("{message}")]
    Unauthenticated { reason: Reason, message: String },
    /// The caller is authenticated, and not allowed to do this.
    #[error("{message}")]
    Denied { reason: Reason, message: String },
    /// The calling node isn't a member of this node's cluster. The notice tells the caller whether it must stop.
    #[error("{message}")]
    PeerRefused { reason: Reason, message: String, notice: Box<StopNotice> },
    /// The cluster's state doesn't allow an operator's action or a name, or a write has reached a limit. Nothing was
    /// done.
    #[error("{message}")]
    Precondition { reason: Reason, message: String },
    /// A read of change events starts behind an event that the cluster doesn't have.
    #[error(
        "the cluster doesn't have the event that this read continues from: it was removed by a restore or belongs to \
         another cluster; the last common event is {last_common}"
    )]
    HistoryChanged { last_common: Cursor },
    /// The request names another cluster than this node's, or asks for its id. Nothing was done.
    #[error(
        "this node belongs to cluster {cluster_id}, but the client expects a different cluster; nothing was done. \
         Configure each client with nodes from only one cluster. After a restore or a recovery, give the client the new \
         cluster's id and nodes, and restart the application"
    )]
    WrongCluster { cluster_id: ClusterId },
    /// The store or the Raft core has failed. If it can't be trusted any more, the process ends too (`node.rs`). An
    /// unreadable snapshot file ends only the call. This node's log shows which case it was.
    #[error("internal error: {message}")]
    Internal { message: String },
}

/// A short name for programs: `ErrorInfo.reason` in a gRPC status.
pub type Reason = &'static str;

impl CallError {
    pub fn unavailable(reason: Reason, message: impl Into<String>) -> Self {
        Self::Unavailable { reason, message: message.into() }
    }

    pub fn denied(reason: Reason, message: impl Into<String>) -> Self {
        Self::Denied { reason, message: message.into() }
    }

    pub fn unauthenticated(reason: Reason, message: impl Into<String>) -> Self {
        Self::Unauthenticated { reason, message: message.into() }
    }

    pub fn precondition(reason: Reason, message: impl Into<String>) -> Self {
        Self::Precondition { reason, message: message.into() }
    }

    pub fn outcome_unknown() -> Self {
        Self::OutcomeUnknown { ids: Vec::new() }
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::Internal { message: message.into() }
    }

    /// Returns a short name for metrics and logs. It is the name of the gRPC code, even for a call over HTTP.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "InvalidArgument",
            Self::Overloaded { .. } | Self::TenantLookups { .. } => "ResourceExhausted",
            Self::Unavailable { .. } => "Unavailable",
            Self::NotProposed | Self::OutcomeUnknown { .. } => "DeadlineExceeded",
            Self::Unauthenticated { .. } => "Unauthenticated",
            Self::Denied { .. } | Self::PeerRefused { .. } => "PermissionDenied",
            Self::Precondition { .. } | Self::HistoryChanged { .. } | Self::WrongCluster { .. } => "FailedPrecondition",
            Self::Internal { .. } => "Internal",
        }
    }
}

/// Returns the error for a call that arrives while the node stops.
pub fn shutting_down() -> CallError {
    CallError::unavailable(reason::SHUTTING_DOWN, "this node is stopping; use another node")
}

/// Returns the error for a write that an operator has suspended.
pub fn writes_suspended(caller: &str) -> CallError {
    let message = format!("an operator has suspended the writes of `{caller}`; nothing was done");
    CallError::unavailable(reason::SUSPENDED, message)
}

/// Returns the error for any call of an identity that an operator has suspended.
pub fn identity_suspended(caller: &str) -> CallError {
    let message = format!("an operator has suspended the identity `{caller}`; nothing was done");
    CallError::unavailable(reason::SUSPENDED, message)
}

/// Returns the error for a backup that requests an entry which is no longer in the log.
pub fn entry_purged(index: u64) -> CallError {
    let message = format!("entry {index} was purged from this node's log; take another full backup");
    CallError::precondition(reason::GONE_BY, message)
}

/// Returns the error for a verification that the store has failed.
pub fn verification_failed(error: StoreError) -> CallError {
    match error {
        StoreError::Corrupt(_) | StoreError::DamagedState(_) => {
            CallError::unavailable(reason::STATE_DAMAGED, CallError::from(error).to_string())
        }
        _ => error.into(),
    }
}

impl From<StoreError> for CallError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Corrupt(_) => {
                Self::unavailable(reason::NOT_READY, format!("{error}. This node is attempting a repair"))
            }
            _ => Self::internal(error.to_string()),
        }
    }
}

/// Why a node ended or could not start, and what to do next.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("configuration: {0}")]
    Config(String),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: String, source: std::io::Error },
    #[error("{path}: {message}")]
    Identity { path: String, message: String },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the Raft core has stopped: {0}")]
    RaftStopped(String),
    /// The replica has stopped itself, because it can't be trusted any more.
    #[error("{0}")]
    Fenced(String),
    /// A voter remembers a longer log than the one with which this node has started.
    #[error("{0}")]
    RolledBack(String),
    /// The node must reopen its store for a repair. The process exits only if the store doesn't close in time.
    #[error("timed out closing the damaged state; restart this node to continue the repair")]
    MustReopen,
    #[error(
        "damaged state: {reason}. This node has repaired its state {repairs_count} times within {days} days, so its \
         disk is failing. Replace it with a node that has a new node_id and a different disk (jangbu node replace)"
    )]
    FailingDisk { reason: String, repairs_count: usize, days: u64 },
    /// The cluster knows another data directory under this node's id.
    #[error("{0}")]
    Disowned(String),
    #[error(
        "node {node} was removed from the cluster ({how}). Don't start it again. To reuse this machine, give it a new \
         node_id and an empty data_dir, start it, and run: jangbu member add"
    )]
    Removed { node: u64, how: String },
    /// The member `reported_by` was recovered, and has become the cluster `successor`.
    #[error("node {reported_by} reports that {}", superseded_message(successor))]
    Superseded { reported_by: u64, successor: [u8; 16] },
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The backup, the command line and the Rust library of release a9a6b231 recognize these errors by their wording.
    #[test]
    fn the_wording_that_the_previous_release_matches_is_unchanged() {
        assert!(entry_purged(7).to_string().contains("take another full backup"));

        let retry_after = Duration::from_millis(70);
        let overloaded = CallError::Overloaded { what: "full", retry_after };
        assert_eq!(overloaded.to_string(), "overloaded: full; retry in 70ms");
        let lookups = CallError::TenantLookups { retry_after };
        assert_eq!(lookups.to_string(), "overloaded: too many lookups of stored ids for this ledger; retry in 70ms");

        let damaged = verification_failed(StoreError::unreadable_entry(7, "it is too short"));
        assert!(damaged.to_string().contains("damaged state:"));
    }
}
