//! Information about a connection's client: its address, its certificate, and how much of the server's memory it uses.
//!
//! tonic puts the [`ConnectionInfo`] of a connection among the extensions of each of its requests.

use std::{
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
};

use jangbu_proto::{Malformed, identity::Identity};

use crate::{Io, request_memory::RequestMemory, unread_responses::UnreadResponses, usage::Usage};

/// A connection that has just been accepted.
pub struct Incoming {
    pub io: Io,
    pub info: ConnectionInfo,
}

/// From a transport that knows nothing of its clients: memory, or a simulated network.
impl From<Io> for Incoming {
    fn from(io: Io) -> Self {
        Self { io, info: ConnectionInfo::default() }
    }
}

/// The client's end of a connection, as far as the transport knows it. Clones describe the same connection.
#[derive(Debug, Clone, Default)]
pub struct ConnectionInfo(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    address: Option<IpAddr>,
    unread_responses: Arc<UnreadResponses>,
    request_memory: RequestMemory,
    usage: Arc<Usage>,
    identity: OnceLock<String>,
    tenant: AtomicU32,
    is_closing: AtomicBool,
    is_expected: AtomicBool,
    /// Set when the TLS handshake is over, before any byte of a request is read. Never set: the connection is in plain text.
    certificate: OnceLock<Option<CertificateInfo>>,
}

/// A certificate that an accepted authority has signed and whose key the other end has proved to hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// An error if the certificate names no identity: it is reported to each call, not at the handshake, so that the client
    /// learns the reason.
    pub identity: Result<Identity, Malformed>,
    /// Seconds since the Unix epoch.
    pub expires_at_s: i64,
}

impl ConnectionInfo {
    pub fn from(address: IpAddr) -> Self {
        Self(Arc::new(Inner { address: Some(address), ..Inner::default() }))
    }

    /// `None`: the transport doesn't know.
    pub fn address(&self) -> Option<IpAddr> {
        self.0.address
    }

    /// Records that the server expects connections from this address. Until it has authenticated, such a connection is
    /// closed only after those of strangers.
    pub fn set_expected(&self) {
        self.0.is_expected.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::set_expected`] was called.
    pub fn is_expected(&self) -> bool {
        self.0.is_expected.load(Ordering::Relaxed)
    }

    /// `None`: the client sent no certificate.
    pub fn certificate(&self) -> Option<&CertificateInfo> {
        self.0.certificate.get()?.as_ref()
    }

    /// Records that a call was authenticated. The connection's memory counts against the first identity that is named.
    pub fn set_identity(&self, name: &str) {
        self.0.identity.get_or_init(|| name.to_owned());
    }

    /// `None`: the connection is anonymous.
    pub fn identity(&self) -> Option<&str> {
        self.0.identity.get().map(String::as_str)
    }

    /// For a task that a service spawns for a call: what it allocates counts as this connection's memory, like that of the call.
    pub fn metered<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        self.0.usage.clone().metered(task)
    }

    /// Whose share of the server the latest authenticated call has used; 0 before the first. For decisions that are made before a
    /// call's credentials are read.
    pub fn tenant(&self) -> u32 {
        self.0.tenant.load(Ordering::Relaxed)
    }

    pub fn set_tenant(&self, tenant: u32) {
        self.0.tenant.store(tenant, Ordering::Relaxed);
    }

    /// Has the server close the connection within a quarter of `stall_timeout`, so that its client makes a new one.
    pub fn close_soon(&self) {
        self.0.is_closing.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.0.is_closing.load(Ordering::Relaxed)
    }

    /// Whether the client leaves so many responses unread that it must get no further ones.
    pub fn has_too_many_unread_responses(&self) -> bool {
        self.unread_responses().are_too_many()
    }

    pub(crate) fn unread_responses(&self) -> &Arc<UnreadResponses> {
        &self.0.unread_responses
    }

    pub(crate) fn request_memory(&self) -> &RequestMemory {
        &self.0.request_memory
    }

    pub(crate) fn usage(&self) -> &Arc<Usage> {
        &self.0.usage
    }

    /// Records the result of the TLS handshake.
    pub(crate) fn set_certificate(&self, certificate: Option<CertificateInfo>) {
        let first = self.0.certificate.set(certificate).is_ok();
        assert!(first, "a connection has one handshake");
    }
}
