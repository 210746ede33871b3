//! Defines the label sets of the metrics, and the fixed values that callers pass for them.

use prometheus_client::encoding::EncodeLabelSet;

/// The outcome of checking an OIDC token that wasn't in the cache.
#[derive(Debug, Clone, Copy)]
pub enum OidcOutcome {
    Accepted,
    /// The token is valid, but no rule matches it.
    NoRule,
    Invalid,
    /// The node lacks the token's key, which may still arrive.
    KeyMissing,
    /// The token wasn't checked, because of its connection's limit.
    Limited,
}

impl OidcOutcome {
    pub const ALL: [Self; 5] = [Self::Accepted, Self::NoRule, Self::Invalid, Self::KeyMissing, Self::Limited];

    pub fn name(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::NoRule => "no_rule",
            Self::Invalid => "invalid",
            Self::KeyMissing => "key_missing",
            Self::Limited => "limited",
        }
    }
}

/// The label of the certificate that is shown to clients, and of the threads that serve clients.
pub const CLIENTS: &str = "clients";

/// The label of the certificate that is shown to other nodes.
pub const PEERS: &str = "peers";

/// The label of the threads that don't serve clients.
pub const CORE: &str = "core";

/// The class of refused reads. The class of a refused write is its priority.
pub const READS: &str = "read";

/// The class of new connections that were closed before their handshakes.
pub const CONNECTIONS: &str = "connection";

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct CallLabels {
    pub(super) method: &'static str,
    pub(super) code: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct MethodLabels {
    pub(super) method: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ClassLabels {
    pub(super) class: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ReasonLabels {
    pub(super) reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct QuotaLabels {
    pub(super) resource: &'static str,
    pub(super) scope: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct PeerLabels {
    pub(super) peer: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct OutcomeLabels {
    pub(super) outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ProviderLabels {
    pub(super) provider: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct CertificateLabels {
    pub(super) listener: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct BackupLabels {
    pub(super) location: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ThreadsLabels {
    pub(super) threads: &'static str,
}
