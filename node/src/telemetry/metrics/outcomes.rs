//! Defines the metrics that show whether clients can authenticate, and whether their writes succeed (`outcomes.rs`).

use jangbu_proto::cluster::v1;
use jangbu_transport::HandshakeFault;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::{OutcomeLabels, ReasonLabels};
use crate::telemetry::outcome_labels::{Rejection, WriteOutcome};

#[derive(Default)]
pub struct OutcomeMetrics {
    write_requests: Family<OutcomeLabels, Counter>,
    handshakes_rejected: Family<ReasonLabels, Counter>,
    credentials_rejected: Family<ReasonLabels, Counter>,
    locked_out: Family<ReasonLabels, Gauge>,
    client_certificate_expiry: Gauge,
    client_certificate_overdue: Gauge,
}

impl OutcomeMetrics {
    /// Registers the metrics, and starts each series at 0.
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "write_requests",
            "Write requests of authenticated clients, by outcome",
            self.write_requests.clone(),
        );
        registry.register(
            "handshakes_rejected",
            "Failed TLS handshakes on the client ports, by reason",
            self.handshakes_rejected.clone(),
        );
        registry.register(
            "credentials_rejected",
            "Calls rejected because of their credential, by reason",
            self.credentials_rejected.clone(),
        );
        registry.register(
            "identities_locked_out",
            "Writers whose calls have all been rejected for at least a minute, by reason",
            self.locked_out.clone(),
        );
        registry.register_with_unit(
            "client_certificate_expiry_timestamp",
            "Earliest expiry of the client certificates used in the past hour, as a Unix timestamp; 0 if there is none",
            Unit::Seconds,
            self.client_certificate_expiry.clone(),
        );
        registry.register(
            "client_certificate_renewal_overdue",
            "1 if a client uses a certificate that has less than a fifth of its lifetime and less than 30 days left",
            self.client_certificate_overdue.clone(),
        );

        for fault in HandshakeFault::ALL {
            drop(self.handshakes_rejected.get_or_create(&ReasonLabels { reason: fault.name() }));
        }
        for rejection in Rejection::ALL.into_iter().filter(|rejection| *rejection != Rejection::QuotaExceeded) {
            drop(self.credentials_rejected.get_or_create(&ReasonLabels { reason: rejection.name() }));
        }
        self.record_lockouts(&[]);
    }

    /// Returns the counter of the write requests with this outcome.
    pub fn write_requests(&self, outcome: WriteOutcome) -> Counter {
        self.write_requests.get_or_create(&OutcomeLabels { outcome: outcome.name() }).clone()
    }

    pub fn handshake_rejected(&self, fault: HandshakeFault) {
        self.handshakes_rejected.get_or_create(&ReasonLabels { reason: fault.name() }).inc();
    }

    pub fn credential_rejected(&self, rejection: Rejection) {
        self.credentials_rejected.get_or_create(&ReasonLabels { reason: rejection.name() }).inc();
    }

    pub fn record_lockouts(&self, lockouts: &[v1::Lockout]) {
        for reason in Rejection::ALL.map(Rejection::name) {
            let count = lockouts.iter().filter(|lockout| lockout.reason == reason).count();
            self.locked_out.get_or_create(&ReasonLabels { reason }).set(count as i64);
        }
    }

    /// Records when the first of the clients' certificates expires, in seconds since the Unix epoch.
    pub fn record_client_certificates(&self, earliest_expiry_s: Option<i64>, is_renewal_overdue: bool) {
        self.client_certificate_expiry.set(earliest_expiry_s.unwrap_or(0));
        self.client_certificate_overdue.set(is_renewal_overdue.into());
    }
}
