//! Loads this node's TLS certificates and keys, and reloads them when their files change.
//!
//! ```text
//! tls.client.*   shown to clients; accepts certificates of the clients' authority
//! tls.peer.*     shown to nodes, as caller and as server; accepts certificates of the nodes' authority
//! ```
//!
//! Invariants
//! * A node whose peer certificate isn't of its own cluster and id doesn't start.
//! * A node whose certificate has expired does start, and says so: no other node or client accepts it, so it does no
//!   harm, and it is back as soon as the files are replaced, or the machine's clock is right.
//! * New files apply to new connections, and the removal of an authority to open ones as well. Files that can't be used,
//!   or that other ends would refuse, are ignored, and the old ones stay in use (`proto/transport/src/tls/credentials.rs`).
//!
//! Not here: TLS itself (`transport`), the identity in a certificate (`credentials.rs`).

use std::{sync::Arc, time::Duration};

use jangbu_proto::identity::Identity;
use jangbu_transport::{ClientAuth, OwnName, TlsCredentials, TlsFileError, TlsTransport, Transport};
use tokio::time::{Instant, sleep};

use crate::{
    config::{NodeConfig, TlsFiles},
    environment::Clock,
    error::NodeError,
    metrics::{CLIENTS, Metrics, PEERS},
};

/// How often the files are checked for changes.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often the log warns that a certificate will expire.
const WARN_EVERY: Duration = Duration::from_secs(24 * 3_600);
/// From how long before. Monthly renewals happen earlier and never cause the warning.
const WARN_BEFORE: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The certificates and keys of a node's ports.
pub struct TlsIdentity {
    cluster: String,
    client: Arc<TlsCredentials>,
    peer: Arc<TlsCredentials>,
}

impl TlsIdentity {
    /// Reads the files; blocks on them. `None`: the ports are in plain text.
    pub fn open(config: &NodeConfig) -> Result<Option<Self>, NodeError> {
        let tls = &config.tls;
        let (Some(client), Some(peer)) = (&tls.client, &tls.peer) else { return Ok(None) };
        if !tls.is_on() {
            return Ok(None);
        }
        let callers = tls.client_certificates.into();
        let myself = OwnName::Node(Identity::Node { cluster: tls.cluster.clone(), id: config.node_id });
        let address = OwnName::Address(config.advertise.client.as_ref().unwrap_or(&config.listen.client).clone());
        let peer = TlsCredentials::open(peer.into(), ClientAuth::Required, Some(myself)).map_err(unusable)?;
        let client = TlsCredentials::open(client.into(), callers, Some(address)).map_err(unusable)?;
        Ok(Some(Self { cluster: tls.cluster.clone(), client, peer }))
    }

    pub fn client_transport(&self, below: Arc<dyn Transport>) -> TlsTransport {
        TlsTransport::to_hosts(below, self.client.clone())
    }

    pub fn peer_transport(&self, below: Arc<dyn Transport>) -> TlsTransport {
        TlsTransport::to_nodes(below, self.peer.clone(), &self.cluster)
    }

    /// Why clients or nodes with the same authorities refuse the certificates at `now`, the time since the Unix epoch.
    pub fn faults(&self, now: Duration) -> Vec<TlsFileError> {
        self.ports().into_iter().flat_map(|(_, credentials)| credentials.faults(now)).collect()
    }

    fn ports(&self) -> [(&'static str, &TlsCredentials); 2] {
        [(CLIENTS, &self.client), (PEERS, &self.peer)]
    }

    /// Seconds since the Unix epoch at which the first of the certificates expires. Sets the metric of each.
    fn expires_at_s(&self, metrics: &Metrics) -> i64 {
        let expiries = self.ports().into_iter().filter_map(|(shown_to, credentials)| {
            let expires_at_s = credentials.own()?.expires_at_s;
            metrics.certificate_expires_at(shown_to, expires_at_s);
            Some(expires_at_s)
        });
        expiries.min().unwrap_or(i64::MAX)
    }

    /// Reloads changed files, and warns before certificates expire.
    pub async fn watch(self: Arc<Self>, clock: Arc<dyn Clock>, metrics: Arc<Metrics>) {
        let now = || Duration::from_nanos(clock.wall_ns());
        self.ports().into_iter().for_each(|(shown_to, credentials)| report_faults(shown_to, credentials, now()));
        let mut warned_at: Option<Instant> = None;
        loop {
            self.ports().into_iter().for_each(|(shown_to, credentials)| refresh(shown_to, credentials, now()));
            let left_s = self.expires_at_s(&metrics) - now().as_secs() as i64;
            let is_late = left_s < WARN_BEFORE.as_secs() as i64;
            if is_late && warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                warned_at = Some(Instant::now());
                tracing::warn!(
                    left_hours = left_s / 3_600,
                    "a certificate of this node expires soon, or has expired: replace its files"
                );
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

/// A sentence for each certificate in use that has expired, or soon will.
pub fn expiry_warnings(metrics: &Metrics, clock: &dyn Clock) -> impl Iterator<Item = String> {
    let now_s = Duration::from_nanos(clock.wall_ns()).as_secs() as i64;
    [CLIENTS, PEERS].into_iter().filter_map(move |shown_to| match metrics.certificate_expiry_s(shown_to) {
        at_s if at_s == 0 || at_s - now_s >= WARN_BEFORE.as_secs() as i64 => None,
        at_s if at_s < now_s => Some(format!("its certificate for {shown_to} has expired: replace its files")),
        at_s => Some(format!(
            "its certificate for {shown_to} expires within {} h: replace its files",
            (at_s - now_s) / 3_600 + 1
        )),
    })
}

/// Logs why clients or nodes refuse the certificate in use. The client port's may be of an authority that only they
/// know.
fn report_faults(shown_to: &'static str, credentials: &TlsCredentials, now: Duration) {
    for fault in credentials.faults(now) {
        tracing::error!(
            shown_to,
            %fault,
            "peers and clients with the same authorities refuse this certificate: replace its files; no restart is needed"
        );
    }
}

fn refresh(shown_to: &'static str, credentials: &TlsCredentials, now: Duration) {
    match credentials.refresh(now) {
        Ok(false) => {}
        Ok(true) => {
            let expires_at_s = credentials.own().map(|own| own.expires_at_s);
            tracing::info!(shown_to, expires_at_s, "new certificate files are in use");
            report_faults(shown_to, credentials, now);
        }
        Err(error) => {
            tracing::error!(shown_to, %error, "new certificate files can't be used; the old ones stay in use")
        }
    }
}

fn unusable(error: TlsFileError) -> NodeError {
    NodeError::Config(format!("tls: {error}"))
}

impl From<&TlsFiles> for jangbu_transport::TlsFiles {
    fn from(keys: &TlsFiles) -> Self {
        let own = jangbu_transport::CertificateFiles { certificate: keys.certificate.clone(), key: keys.key.clone() };
        Self { authority: keys.authority.clone(), own: Some(own) }
    }
}
