//! An adapter that lets the concurrency limit throttle TLS handshakes on the client ports.
//!
//! Not here: when and how much handshakes are throttled (`limits/concurrency.rs`), and how connections are queued in
//! the meantime (`lib/transport/src/accept_queue.rs`).

use std::{sync::Arc, time::Duration};

use jangbu_transport::{ConnectionGate, ConnectionInfo};

use crate::{
    limits::concurrency::{ClientPort, ConcurrencyLimit},
    process::Process,
    telemetry::metrics::{self, Metrics},
};

/// Returns the gate that limits a port's TLS handshakes.
///
/// A port without TLS has no gate. Its connections are cheap, and a client sends a request before it knows whether the
/// node reads it.
pub fn handshake_gate(process: &Process, port: ClientPort) -> Option<Arc<dyn ConnectionGate>> {
    if !process.config.tls.is_on() {
        return None;
    }
    Some(Arc::new(HandshakeGate { port, limit: process.concurrency.clone(), metrics: process.metrics.clone() }))
}

struct HandshakeGate {
    port: ClientPort,
    limit: Arc<ConcurrencyLimit>,
    metrics: Arc<Metrics>,
}

impl ConnectionGate for HandshakeGate {
    fn admits(&self, client: &ConnectionInfo) -> bool {
        self.limit.admit_connection(self.port, client.address())
    }

    fn end_round(&self, scheduling_delay: Duration) {
        self.limit.end_accept_round(self.port, scheduling_delay);
    }

    fn note_closed(&self) {
        self.metrics.shed(metrics::CONNECTIONS);
    }
}
