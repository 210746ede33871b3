//! Connects the HTTP port to the concurrency limit: which new connections get a handshake, and which calls were abandoned.
//!
//! Not here: when handshakes are limited, and to what rate (`concurrency_limit.rs`); how connections wait for them
//! (`proto/transport/src/accept_queue.rs`).

use std::sync::Arc;

use jangbu_transport::{ConnectionGate, ConnectionInfo};

use crate::{
    concurrency_limit::ConcurrencyLimit,
    metrics::{self, Metrics},
};

/// Limits the TLS handshakes of the HTTP port while the node is overloaded.
pub(super) struct HandshakeGate {
    pub(super) limit: Arc<ConcurrencyLimit>,
    pub(super) metrics: Arc<Metrics>,
}

impl ConnectionGate for HandshakeGate {
    fn admits(&self, client: &ConnectionInfo) -> bool {
        self.limit.admit_http_connection(client.address())
    }

    fn note_closed(&self) {
        self.metrics.shed(metrics::CONNECTIONS);
    }
}

/// Reports a call as abandoned if it is dropped before [`Self::answered`]. The server drops a call when its caller closes the
/// connection or resets the stream.
pub(super) struct AbandonmentWatch<'a> {
    /// `None`: the call was answered.
    limit: Option<&'a ConcurrencyLimit>,
}

impl<'a> AbandonmentWatch<'a> {
    pub(super) fn new(limit: &'a ConcurrencyLimit) -> Self {
        Self { limit: Some(limit) }
    }

    pub(super) fn answered(mut self) {
        self.limit = None;
    }
}

impl Drop for AbandonmentWatch<'_> {
    fn drop(&mut self) {
        if let Some(limit) = self.limit {
            limit.note_abandoned();
        }
    }
}
