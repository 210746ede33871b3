//! Connects the HTTP port to the concurrency limit, which decides which new connections get a handshake.
//!
//! Not here: when handshakes are limited, and to what rate (`limits/concurrency.rs`); how connections wait for them
//! (`proto/transport/src/accept_queue.rs`).

use std::{sync::Arc, time::Duration};

use jangbu_transport::{ConnectionGate, ConnectionInfo};

use crate::{
    limits::concurrency::ConcurrencyLimit,
    metrics::{self, Metrics},
};

/// Limits the TLS handshakes of the HTTP port.
pub(super) struct HandshakeGate {
    pub(super) limit: Arc<ConcurrencyLimit>,
    pub(super) metrics: Arc<Metrics>,
}

impl ConnectionGate for HandshakeGate {
    fn admits(&self, client: &ConnectionInfo) -> bool {
        self.limit.admit_http_connection(client.address())
    }

    fn end_round(&self, scheduling_delay: Duration) {
        self.limit.end_http_round(scheduling_delay);
    }

    fn note_closed(&self) {
        self.metrics.shed(metrics::CONNECTIONS);
    }
}
