//! Classifies how a write ended and why a credential was rejected, for the metrics and for the node's status.
//!
//! Not here: counting the outcomes (`outcomes.rs`).

use jangbu_proto::reason;

use crate::error::CallError;

/// How a write request has ended. A refusal by the ledger's rules is [`WriteOutcome::Ok`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    Ok,
    Overloaded,
    Unavailable,
    /// The deadline passed, or the caller cancelled the request.
    TimedOut,
    QuotaExceeded,
    LowDiskSpace,
    Denied,
    Invalid,
    WrongCluster,
    Internal,
}

impl WriteOutcome {
    /// All outcomes, in the order of their declaration.
    pub const ALL: [Self; 10] = [
        Self::Ok,
        Self::Overloaded,
        Self::Unavailable,
        Self::TimedOut,
        Self::QuotaExceeded,
        Self::LowDiskSpace,
        Self::Denied,
        Self::Invalid,
        Self::WrongCluster,
        Self::Internal,
    ];

    /// Returns the outcome of a write that failed. Returns `None` if the write isn't counted, because its caller isn't
    /// authenticated or an operator has suspended it.
    pub fn of(error: &CallError) -> Option<Self> {
        Some(match error {
            CallError::Unauthenticated { .. } | CallError::Unavailable { reason: reason::SUSPENDED, .. } => {
                return None;
            }
            CallError::Overloaded { .. } | CallError::TenantLookups { .. } => Self::Overloaded,
            CallError::Unavailable { .. } => Self::Unavailable,
            CallError::NotProposed | CallError::OutcomeUnknown { .. } => Self::TimedOut,
            CallError::Precondition { reason: reason::WRONG_VERSION | reason::REFUSED, .. } => Self::Invalid,
            CallError::Precondition { reason, .. } => Self::of_limit(reason),
            CallError::Denied { .. } | CallError::PeerRefused { .. } => Self::Denied,
            CallError::Malformed(_) | CallError::HistoryChanged { .. } => Self::Invalid,
            CallError::WrongCluster { .. } => Self::WrongCluster,
            CallError::Internal { .. } => Self::Internal,
        })
    }

    /// Returns the outcome of a write that a limit has refused for this reason.
    pub fn of_limit(reason: &str) -> Self {
        match reason {
            reason::QUOTA_EXCEEDED => Self::QuotaExceeded,
            reason::LOW_DISK_SPACE => Self::LowDiskSpace,
            _ => Self::Unavailable,
        }
    }

    /// Returns the outcome's name in the metrics and in a status.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Overloaded => "overloaded",
            Self::Unavailable => "unavailable",
            Self::TimedOut => "timed_out",
            Self::QuotaExceeded => "quota_exceeded",
            Self::LowDiskSpace => "low_disk_space",
            Self::Denied => "denied",
            Self::Invalid => "invalid",
            Self::WrongCluster => "wrong_cluster",
            Self::Internal => "internal",
        }
    }
}

/// Why a caller was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// The caller presented no credential that names an identity.
    Missing,
    Expired,
    UntrustedCertificate,
    /// The API token is unknown or revoked, or the JWT can't be verified.
    InvalidToken,
    /// The identity doesn't have the role or the ledger that the call needs.
    NotPermitted,
    /// The client is configured with the id of another cluster.
    WrongCluster,
    /// A quota has refused the caller's write. This is the only rejection that isn't about the credential.
    QuotaExceeded,
}

impl Rejection {
    pub const ALL: [Self; 7] = [
        Self::Missing,
        Self::Expired,
        Self::UntrustedCertificate,
        Self::InvalidToken,
        Self::NotPermitted,
        Self::WrongCluster,
        Self::QuotaExceeded,
    ];

    /// Returns the rejection that an error reports, or `None` if the error isn't about the caller.
    pub fn of(error: &CallError) -> Option<Self> {
        match error {
            CallError::Unauthenticated { reason: reason::IDENTITY_EXPIRED, .. } => Some(Self::Expired),
            CallError::Unauthenticated { .. } => Some(Self::InvalidToken),
            CallError::Denied { reason: reason::WRONG_CLUSTER, .. } => Some(Self::UntrustedCertificate),
            CallError::Denied { .. } => Some(Self::NotPermitted),
            CallError::WrongCluster { .. } => Some(Self::WrongCluster),
            _ => None,
        }
    }

    /// Returns the rejection's name in the metrics and in a status.
    pub fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Expired => "expired",
            Self::UntrustedCertificate => "untrusted_certificate",
            Self::InvalidToken => "invalid_token",
            Self::NotPermitted => "not_permitted",
            Self::QuotaExceeded => "quota_exceeded",
            Self::WrongCluster => "wrong_cluster",
        }
    }
}
