//! Errors of a call, divided by what the caller can do next.
//!
//! A refusal by the ledger's rules isn't an error: it is a status in the results.

use std::time::Duration;

use jangbu_ledger::Cursor;
use jangbu_proto::{
    Malformed,
    reason::{LOW_DISK_SPACE, QUOTA_EXCEEDED, WRONG_CLUSTER},
};

/// Describes an attempt with an unknown outcome whose own error is no longer known.
pub(crate) const EARLIER_ATTEMPT: &str = "an earlier attempt may have taken effect";

/// The reason why a call failed, and whether it may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The request is malformed or too large, and had no effect. Correct the request; retrying won't help.
    #[error("invalid request: {0}")]
    InvalidRequest(Malformed),

    /// The cluster is overloaded, and the request had no effect. Retry after `retry_after`. `is_local` is true if the
    /// client's own queue refused the call, and false if a node did.
    ///
    /// `is_lookup_limit` is true if the request's ids have exceeded the tenant's rate of disk lookups. Requests with
    /// other ids may then succeed immediately.
    #[error("{message}")]
    Overloaded { retry_after: Duration, message: String, is_local: bool, is_lookup_limit: bool },

    /// No node was able to respond in time, and the request had no effect. Retry with the same ids or new ones.
    /// `reason` is one of the constants in [`crate::reason`]. If no node replied, it is
    /// [`ClientError::HANDSHAKE_REFUSED`] or empty.
    #[error("unavailable: {message}")]
    Unavailable { reason: String, message: String },

    /// The request may or may not have taken effect. Retry with the same ids: this resolves the outcome, and never
    /// moves money twice. `ids` lists the accounts or transfers in the call, and is empty for transaction steps.
    #[error("the outcome is unknown ({message}): retry with the same id{}", if ids.len() == 1 { "" } else { "s" })]
    OutcomeUnknown { ids: Vec<u128>, message: String },

    /// The request had no effect, because the state of the cluster, a quota or the client's roles don't allow it, or
    /// because the node belongs to a different cluster. `reason` is one of the constants in [`crate::reason`], or
    /// empty.
    #[error("not allowed: {message}")]
    NotAllowed { reason: String, message: String },

    /// The cursor refers to a change event that isn't in the cluster's history. Either a restore has removed the event,
    /// or the cursor is from a different cluster. Any events that you processed after `last_common` are no longer in
    /// the ledger, and retrying won't help.
    ///
    /// Verify that you have seen `last_common`. If an abandoned history was restored, the actual last common event is
    /// earlier.
    #[error("the history has changed: the event at the cursor was not found; the last common event is {last_common}")]
    HistoryChanged { last_common: Cursor },

    /// The reply couldn't be decoded, because the client and node versions are incompatible. If the call was a write,
    /// it took effect.
    #[error("invalid reply: {0}")]
    InvalidReply(Malformed),
}

impl ClientError {
    /// The `reason` in [`ClientError::Unavailable`] if a node or this client refused the handshake, for example because
    /// of a wrong CA or an expired certificate. A retry may succeed on another node, or after the certificate has been
    /// renewed.
    pub const HANDSHAKE_REFUSED: &str = "HANDSHAKE_REFUSED";

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::Unavailable { reason: String::new(), message: message.into() }
    }

    /// Returns the error of a write in doubt. `doubt` describes the attempt that may have taken effect.
    ///
    /// The message of the `last` error is never quoted, because it may say that nothing was done. If that error needs
    /// an operator's attention, its reason is added.
    pub(crate) fn in_doubt(ids: Vec<u128>, doubt: &str, last: &ClientError) -> Self {
        let message = match last {
            Self::NotAllowed { reason, .. } if !reason.is_empty() => format!("{doubt}; a retry failed with {reason}"),
            _ => doubt.to_owned(),
        };
        Self::OutcomeUnknown { ids, message }
    }

    /// Returns the error for events that weren't admitted because the cluster has reached a limit. `reason` is one of
    /// the constants in [`crate::reason`].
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

    /// Returns whether the same call may succeed later without any changes.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Overloaded { .. } | Self::Unavailable { .. } | Self::OutcomeUnknown { .. })
    }

    /// Returns whether the request definitely had no effect.
    pub fn nothing_was_done(&self) -> bool {
        !matches!(self, Self::OutcomeUnknown { .. } | Self::InvalidReply(_))
    }
}
