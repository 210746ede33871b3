//! Information about a connection's client: its address, its certificate, and how much of the server's memory it uses.
//!
//! tonic puts the [`ConnectionInfo`] of a connection among the extensions of each of its requests.

use std::{
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
};

use crate::{
    CertificateInfo, RateLimiter, request_memory::RequestMemory, unread_responses::UnreadResponses, usage::Usage,
};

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
    refused_tokens: Mutex<RateLimiter>,
    is_closing: AtomicBool,
    is_expected: AtomicBool,
    /// The client's certificate, if it sent one. The cell is set when the TLS handshake is over, before any byte of a
    /// request is read. On a connection in plain text it is never set.
    certificate: OnceLock<Option<CertificateInfo>>,
}

impl ConnectionInfo {
    /// Describes a new connection from `address`.
    pub fn from(address: IpAddr) -> Self {
        Self(Arc::new(Inner { address: Some(address), ..Inner::default() }))
    }

    /// Returns the client's address, or `None` if the transport doesn't know it.
    pub fn address(&self) -> Option<IpAddr> {
        self.0.address
    }

    /// Records that the server expects connections from this address. Until it has authenticated, such a connection is
    /// closed only after those of strangers.
    pub fn set_expected(&self) {
        self.0.is_expected.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Self::set_expected`] was called.
    pub fn is_expected(&self) -> bool {
        self.0.is_expected.load(Ordering::Relaxed)
    }

    /// Returns the client's certificate, or `None` if the client sent none.
    pub fn certificate(&self) -> Option<&CertificateInfo> {
        self.0.certificate.get()?.as_ref()
    }

    /// Records that a call was authenticated. The connection's memory counts against the first identity that is named.
    pub fn set_identity(&self, name: &str) {
        self.0.identity.get_or_init(|| name.to_owned());
    }

    /// Returns the name of the client's identity, or `None` while the connection is anonymous.
    pub fn identity(&self) -> Option<&str> {
        self.0.identity.get().map(String::as_str)
    }

    /// Wraps a task so that its allocations count as this connection's memory. A service uses this for the tasks that
    /// it spawns for a call.
    pub fn metered<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        self.0.usage.clone().metered(task)
    }

    /// Returns the tenant of the latest authenticated call, for decisions that are made before a call's credentials are
    /// read. Returns 0 before the first such call, and if its caller is not a tenant.
    pub fn tenant(&self) -> u32 {
        self.0.tenant.load(Ordering::Relaxed)
    }

    /// Records the tenant of an authenticated call, or 0 if its caller is not a tenant.
    pub fn set_tenant(&self, tenant: u32) {
        self.0.tenant.store(tenant, Ordering::Relaxed);
    }

    /// Locks the limiter to which the server charges this connection's refused tokens.
    pub fn refused_tokens(&self) -> MutexGuard<'_, RateLimiter> {
        self.0.refused_tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has the server close the connection within a quarter of `stall_timeout`, so that its client makes a new one.
    pub fn close_soon(&self) {
        self.0.is_closing.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.0.is_closing.load(Ordering::Relaxed)
    }

    /// Returns whether the client leaves so many responses unread that its further calls must be refused.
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
