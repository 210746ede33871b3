//! Loads this node's TLS certificates and keys, and reloads them when their files change.
//!
//! ```text
//! tls.client.*   presented to clients; accepts certificates from the clients' CA
//! tls.peer.*     presented to other nodes, as TLS client and as server; accepts certificates from the nodes' CA
//! ```
//!
//! Invariants
//! * A node doesn't start if its peer certificate was issued for another cluster or node id.
//! * The peer certificate that a node starts with determines whether it is a read replica. Reloading the certificate
//!   can't change the node's role.
//! * A node with an expired certificate does start, and reports the problem. That is harmless, because no peer or
//!   client accepts the certificate. The node recovers as soon as the files are replaced or the machine's clock is
//!   corrected.
//! * Reloaded files apply only to new connections, except that removing a CA also affects open connections.
//! * New files that can't be used, or that clients or peers would refuse, are ignored, and the old files stay in use
//!   (`lib/transport/src/tls/credentials.rs`).
//!
//! Not here: TLS itself (`transport`), the identity in a certificate (`credentials.rs`).

use std::{sync::Arc, time::Duration};

use jangbu_proto::{
    cluster::v1::{Problem, ProblemKind},
    identity::Identity,
};
use jangbu_transport::{ClientAuth, OwnName, RejectedHandshake, TlsCredentials, TlsFileError, TlsTransport, Transport};
use tokio::{
    sync::broadcast,
    time::{Instant, sleep},
};

use crate::{
    clock::Clock,
    config::{NodeConfig, TlsFiles},
    error::NodeError,
    telemetry::metrics::{CLIENTS, Metrics, PEERS},
};

/// How often the files are checked for changes.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often the log warns that a certificate will expire.
const WARN_EVERY: Duration = Duration::from_secs(24 * 3_600);

/// The certificates and keys of a node's ports.
#[derive(Clone)]
pub struct TlsIdentity {
    cluster: String,
    pub is_read_replica: bool,
    client: Arc<TlsCredentials>,
    peer: Arc<TlsCredentials>,
}

impl TlsIdentity {
    /// Reads the certificates and keys, or returns `None` if TLS is off. Blocks on the disk.
    pub fn open(config: &NodeConfig) -> Result<Option<Self>, NodeError> {
        let tls = &config.tls;
        let (Some(client), Some(peer)) = (&tls.client, &tls.peer) else { return Ok(None) };
        if !tls.is_on() {
            return Ok(None);
        }
        let callers = tls.client_certificates.into();
        let is_read_replica = names_read_replica(peer)?;
        let cluster = tls.cluster.clone();
        let id = config.node_id;
        let myself = if is_read_replica { Identity::Replica { cluster, id } } else { Identity::Node { cluster, id } };
        let myself = OwnName::Node(myself);
        let address = OwnName::Address {
            address: config.advertise.client.as_ref().unwrap_or(&config.listen.client).clone(),
            ca: tls.server_ca.clone(),
        };
        // Clients reach read replicas by a name that all of them share, and not at their advertised addresses.
        let address = if is_read_replica { None } else { Some(address) };
        let peer = TlsCredentials::open(peer.into(), ClientAuth::Required, Some(myself)).map_err(unusable)?;
        let client = TlsCredentials::open(client.into(), callers, address).map_err(unusable)?;
        Ok(Some(Self { cluster: tls.cluster.clone(), is_read_replica, client, peer }))
    }

    pub fn client_transport(&self, below: Arc<dyn Transport>) -> TlsTransport {
        TlsTransport::to_hosts(below, self.client.clone())
    }

    pub fn peer_transport(&self, below: Arc<dyn Transport>) -> TlsTransport {
        TlsTransport::to_nodes(below, self.peer.clone(), &self.cluster)
    }

    /// Returns why clients or nodes with the same CAs would refuse the certificates at `now`, the time since
    /// the Unix epoch.
    pub fn faults(&self, now: Duration) -> Vec<TlsFileError> {
        self.ports().into_iter().flat_map(|(_, credentials)| credentials.faults(now)).collect()
    }

    /// Returns a receiver of the handshakes that the ports for clients reject from now on.
    pub fn rejected_client_handshakes(&self) -> broadcast::Receiver<RejectedHandshake> {
        self.client.rejected_handshakes()
    }

    fn ports(&self) -> [(&'static str, &TlsCredentials); 2] {
        [(CLIENTS, &self.client), (PEERS, &self.peer)]
    }

    /// Records in the metrics when each certificate expires, and whether its renewal is overdue.
    fn record_expiries(&self, metrics: &Metrics, now: Duration) {
        for (listener, credentials) in self.ports() {
            let Some(certificate) = credentials.own() else { continue };
            let is_overdue = credentials.is_renewal_overdue(now);
            metrics.record_certificate(listener, certificate.expires_at_s, is_overdue);
        }
    }

    /// Reloads changed files, and warns before certificates expire.
    pub async fn watch(self: Arc<Self>, clock: Arc<dyn Clock>, metrics: Arc<Metrics>) {
        let now = || Duration::from_nanos(clock.wall_ns());
        for (listener, credentials) in self.ports() {
            report_faults(listener, credentials, now());
        }

        let mut warned_at: Option<Instant> = None;
        loop {
            for (listener, credentials) in self.ports() {
                refresh(listener, credentials, now());
                metrics.record_certificate_reload(listener, credentials.reload_error().is_some());
            }

            self.record_expiries(&metrics, now());
            if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                for warning in expiry_warnings(&metrics, &*clock) {
                    warned_at = Some(Instant::now());
                    tracing::warn!(warning, "one of this node's certificates expires soon or has expired");
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

/// Returns whether a peer certificate is that of a read replica. Blocks on the disk.
fn names_read_replica(peer: &TlsFiles) -> Result<bool, NodeError> {
    let credentials = TlsCredentials::open(peer.into(), ClientAuth::Required, None).map_err(unusable)?;
    Ok(credentials.own().is_some_and(|own| matches!(own.identity, Ok(Identity::Replica { .. }))))
}

/// Returns a problem for each certificate whose renewal is overdue, and for each changed file that can't be used.
pub fn problems(tls: Option<&TlsIdentity>, metrics: &Metrics, clock: &dyn Clock) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut report = |kind: ProblemKind, detail: String| problems.push(Problem { kind: kind.into(), detail });
    if tls.is_some() {
        expiry_warnings(metrics, clock).for_each(|detail| report(ProblemKind::CertificateExpiring, detail));
    }
    for (listener, credentials) in tls.iter().flat_map(|tls| tls.ports()) {
        if let Some(error) = credentials.reload_error() {
            let detail =
                format!("it failed to load its TLS files for {listener} ({error}); correct them before it restarts");
            report(ProblemKind::ReloadFailed, detail);
        }
    }
    if metrics.oidc_key_files_unusable.get() > 0 {
        let detail = "it failed to load the keys_file of an OIDC provider; its log says why";
        report(ProblemKind::ReloadFailed, detail.into());
    }
    problems
}

/// Returns a warning for each certificate in use whose renewal is overdue.
fn expiry_warnings(metrics: &Metrics, clock: &dyn Clock) -> impl Iterator<Item = String> {
    let now_s = Duration::from_nanos(clock.wall_ns()).as_secs() as i64;
    [CLIENTS, PEERS].into_iter().filter_map(move |listener| {
        let left_s = metrics.overdue_certificate_expiry_s(listener)? - now_s;
        if left_s < 0 {
            return Some(format!("its certificate for {listener} has expired: replace its files"));
        }
        let left_hours = left_s / 3_600 + 1;
        Some(format!("its certificate for {listener} expires within {left_hours} h: replace its files"))
    })
}

/// Logs why clients or nodes with this node's CAs would refuse the certificate in use. Clients may still accept
/// the certificate, if it is of a CA that only they know.
fn report_faults(listener: &'static str, credentials: &TlsCredentials, now: Duration) {
    for fault in credentials.faults(now) {
        tracing::error!(
            listener,
            %fault,
            "peers and clients that use the same CAs will refuse this certificate: replace its files; no restart is \
             needed"
        );
    }
}

/// Reloads the files of one port if they have changed, and logs the result.
fn refresh(listener: &'static str, credentials: &TlsCredentials, now: Duration) {
    match credentials.refresh(now) {
        Ok(false) => {}
        Ok(true) => {
            let expires_at_s = credentials.own().map(|own| own.expires_at_s);
            tracing::info!(listener, expires_at_s, "loaded the new certificate files");
            report_faults(listener, credentials, now);
        }
        Err(error) => {
            tracing::error!(listener, %error, "failed to load the new certificate files; still using the old ones")
        }
    }
}

fn unusable(error: TlsFileError) -> NodeError {
    NodeError::Config(format!("tls: {error}"))
}

impl From<&TlsFiles> for jangbu_transport::TlsFiles {
    fn from(keys: &TlsFiles) -> Self {
        let own = jangbu_transport::CertificateFiles { certificate: keys.certificate.clone(), key: keys.key.clone() };
        Self { ca: keys.ca.clone(), own: Some(own) }
    }
}
