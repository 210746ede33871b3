//! Errors of a call, divided by what the caller can do next.
//!
//! A refusal by the ledger's rules isn't an error: it is a status in the results.

use std::time::Duration;

use jangbu_ledger::Cursor;
use jangbu_proto::{
    Malformed,
    reason::{LOW_DISK_SPACE, QUOTA_EXCEEDED, WRONG_CLUSTER},
};

/// Why a call has no result, and whether it may have been carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The request is malformed or too large, and nothing was done. Correct it; a retry is useless.
    #[error("invalid request: {0}")]
    InvalidRequest(Malformed),

    /// The cluster has more load than capacity, and nothing was done. Retry after `retry_after`.
    #[error("overloaded: {message}; retry in {retry_after:?}")]
    Overloaded { retry_after: Duration, message: String },

    /// No node could answer in time, and nothing was done. Retry with the same ids or others. `reason` is one of
    /// [`crate::reason`]. If no node replied, it is [`ClientError::HANDSHAKE_REFUSED`] or empty.
    #[error("unavailable: {message}")]
    Unavailable { reason: String, message: String },

    /// The request may or may not have been carried out. Retry with the same ids: that resolves it, and never moves
    /// money twice. `ids` lists the accounts or transfers of the call, and is empty for steps of transactions.
    #[error("the outcome is unknown ({message}): retry with the same id{}", if ids.len() == 1 { "" } else { "s" })]
    OutcomeUnknown { ids: Vec<u128>, message: String },

    /// Nothing was done, because the state of the cluster, a quota or the client's roles don't allow the call, or
    /// because the node belongs to another cluster. `reason` is one of [`crate::reason`], or empty.
    #[error("not allowed: {message}")]
    NotAllowed { reason: String, message: String },

    /// A read of change events starts after an event that the cluster doesn't have. Either a restore has removed the
    /// event, or the cursor is from another cluster. The events that you processed after `last_common` are no longer in
    /// the ledger, and a retry is useless.
    ///
    /// Check that you have seen `last_common`. If an abandoned history was restored, the last common event is earlier.
    #[error(
        "the history has changed: the cluster doesn't have the cursor's event; the last common event is {last_common}"
    )]
    HistoryChanged { last_common: Cursor },

    /// The reply can't be decoded: client and node have incompatible versions. A write was carried out.
    #[error("invalid reply: {0}")]
    InvalidReply(Malformed),
}

impl ClientError {
    /// The reason of [`ClientError::Unavailable`] if a node or this client has refused the handshake, as with a wrong
    /// CA or an expired certificate. A retry may succeed on another node, or after a certificate was renewed.
    pub const HANDSHAKE_REFUSED: &str = "HANDSHAKE_REFUSED";

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::Unavailable { reason: String::new(), message: message.into() }
    }

    /// Returns the error for events that a node didn't admit at a limit. `reason` is one of [`crate::reason`].
    pub fn at_limit(reason: &str) -> Self {
        let message =
            format!("the cluster has reached a limit ({reason}); an operator must raise the limit or add capacity");
        Self::NotAllowed { reason: reason.to_owned(), message }
    }

    /// Returns whether a quota or low disk space has refused the call.
    pub(crate) fn is_at_limit(&self) -> bool {
        matches!(self, Self::NotAllowed { reason, .. } if reason == QUOTA_EXCEEDED || reason == LOW_DISK_SPACE)
    }

    /// Adds the address of the last node that was tried.
    pub(crate) fn at(self, address: &str) -> Self {
        match self {
            Self::Unavailable { reason, message } => {
                Self::Unavailable { reason, message: format!("{address}: {message}") }
            }
            // The address may belong to another service, or to a node of another cluster.
            Self::NotAllowed { reason, message } if reason.is_empty() || reason == WRONG_CLUSTER => {
                Self::NotAllowed { reason, message: format!("{address}: {message}") }
            }
            other => other,
        }
    }

    /// Whether the same call may succeed later, without anything being corrected.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Overloaded { .. } | Self::Unavailable { .. } | Self::OutcomeUnknown { .. })
    }

    /// Whether it is certain that the request was not carried out.
    pub fn nothing_was_done(&self) -> bool {
        !matches!(self, Self::OutcomeUnknown { .. } | Self::InvalidReply(_))
    }
}
