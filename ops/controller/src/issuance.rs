//! Issues certificates from the keyrings in use: to nodes, to clients and to the controller.
//!
//! Invariants
//! * A replica's certificate for clients has only the names of the read Service, so it passes neither for a voter nor
//!   for the controller. A replica never gets the supplied certificate of the voters.
//!
//! Not here: how the keyrings change (`rotation.rs`).

use std::{path::Path, sync::Arc, time::Duration};

use jangbu_program::{
    Failure, atomic_file, clock,
    credentials::plain_text,
    failure::IoContext as _,
    issuer::{self, Ca, Files, NewKey, PemPair, Subject},
};
use jangbu_proto::identity::{Grant, Identity, Ledgers, Role, Roles};
use jangbu_transport::{CertificateFiles, ClientAuth, TlsCredentials, TlsFiles, TlsTransport};

use crate::{
    admission::Admission,
    config::Config,
    enrollment::{EnrollReply, EnrollRequest, Enrolled, PortCertificates},
    keyrings::{self, CLIENT_CA, Keyrings, PEER_CA},
    kubernetes::{Document, Kubernetes, Store},
    problems::{Problem, Reason},
    rotation::Keyring,
};

/// The key of the CAs by which clients verify the nodes, in the ConfigMap and in the clients' Secrets.
pub(crate) const SERVER_CAS_KEY: &str = "ca.crt";

/// The annotation of a client's Secret that has the version of the keyrings from which it was issued.
const VERSION_ANNOTATION: &str = "jangbu/authorities";

/// A CA is reported in the last tenth of its lifetime, but at most this long before its expiry.
const EXPIRY_NOTICE_S_MAX: i64 = 90 * 86_400;

/// Nodes renew at least this often. So they can do without the controller for almost a whole lifetime.
const NODE_RENEWAL_S_MAX: u64 = 3_600;

pub(crate) struct Issuer<'a> {
    config: &'a Config,
    /// The cluster's name in certificates.
    cluster: String,
    keyrings: Keyrings,
    version: String,
    clients: Ca,
    peers: Ca,
}

/// Returns the CA that signs in a keyring.
pub(crate) fn parse(name: &str, keyring: &Keyring) -> Result<Ca, Failure> {
    let signer = keyrings::signer(keyring);
    Ca::parse(&signer.certificate, &signer.key, &Files::of(Path::new(""), name))
}

impl<'a> Issuer<'a> {
    pub(crate) fn new(config: &'a Config, cluster: &str, keyrings: Keyrings) -> Result<Self, Failure> {
        Ok(Issuer {
            config,
            cluster: cluster.to_owned(),
            version: keyrings.version(config),
            clients: parse(CLIENT_CA, &keyrings.clients)?,
            peers: parse(PEER_CA, &keyrings.peers)?,
            keyrings,
        })
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for keyring in [&self.keyrings.clients, &self.keyrings.peers] {
            for signer in keyring.needs().certificates() {
                let notice_s = EXPIRY_NOTICE_S_MAX.min((signer.expires_at_s - signer.valid_from_s) / 10);
                if signer.expires_at_s - clock::now_s() < notice_s {
                    problems.push(Problem::new(Reason::CaExpiring, &signer.name));
                }
            }
        }
        problems
    }

    /// Returns the reply to an admitted pod, with the certificates of its key if it needs new ones.
    pub(crate) fn reply(&self, admission: Admission, request: &EnrollRequest) -> Result<EnrollReply, Failure> {
        let config = self.config;
        let cluster = self.cluster.clone();
        let (identity, hosts, assignment) = match admission {
            Admission::Restore(assignment) => return Ok(EnrollReply::Restore(assignment)),
            Admission::Discard => return Ok(EnrollReply::Discard),
            _ if request.version == self.version && !request.is_renewal_due => return Ok(EnrollReply::Unchanged),
            Admission::Voter { name, assignment } => {
                let mut hosts = [config.hosts(&name), config.hosts(&config.name), config.extra_hosts.clone()].concat();
                // This name is for `kubectl port-forward`.
                hosts.push("localhost".into());
                (Identity::Node { cluster, id: assignment.node_id }, hosts, assignment)
            }
            Admission::Replica(assignment) => {
                let hosts = config.hosts(&config.name_of("read"));
                (Identity::Replica { cluster, id: assignment.node_id }, hosts, assignment)
            }
        };
        let common_name = &format!("node {}", assignment.node_id);
        let sign = |ca: &Ca, subject| ca.sign(&subject, &request.public_key, self.lifetime_s());
        let (certificate, key) = match (&identity, &self.keyrings.server.credential) {
            (Identity::Node { .. }, Some(supplied)) => (supplied.certificate.clone(), Some(supplied.key.clone())),
            _ => (sign(&self.clients, Subject { common_name, identity: None, hosts: &hosts })?, None),
        };
        let client = PortCertificates { certificate, key, ca: self.keyrings.clients.trusted.pem() };
        let certificate = sign(&self.peers, Subject { common_name, identity: Some(&identity), hosts: &[] })?;
        let peer = PortCertificates { certificate, key: None, ca: self.keyrings.peers.trusted.pem() };
        Ok(EnrollReply::Enrolled(Box::new(Enrolled {
            assignment,
            cluster: self.cluster.clone(),
            version: self.version.clone(),
            client,
            peer,
            server_ca: self.keyrings.trusted_by_clients().pem(),
            renew_after_s: NODE_RENEWAL_S_MAX.min(config.certificate_lifetime.as_secs() / 3),
        })))
    }

    /// Brings the CAs' ConfigMap and the clients' Secrets up to date.
    pub(crate) async fn publish(&self, kubernetes: &Kubernetes) -> Result<(), Failure> {
        let server_cas = self.keyrings.trusted_by_clients().pem();
        let published = kubernetes.read(Store::ConfigMap, &self.config.name_of("ca")).await?;
        let mut config_map = published.clone();
        config_map.set(SERVER_CAS_KEY, &server_cas);
        config_map.set(&format!("{CLIENT_CA}.crt"), &self.keyrings.clients.trusted.pem());
        config_map.set(&format!("{PEER_CA}.crt"), &self.keyrings.peers.trusted.pem());
        if !config_map.has_data_of(&published) {
            kubernetes.write(&mut config_map).await?;
        }
        for grant in &self.config.clients {
            let name = self.config.name_of(&format!("client-{}", grant.name));
            let mut secret = kubernetes.read(Store::Secret, &name).await?;
            let identity = self.client_identity(grant.clone());
            let has_cas = secret.get(SERVER_CAS_KEY).as_ref() == Some(&server_cas);
            if has_cas && self.is_fresh(&secret, &identity) {
                continue;
            }
            let pair = self.issue(&Subject { common_name: &grant.name, identity: Some(&identity), hosts: &[] })?;
            secret.annotate(VERSION_ANNOTATION, &self.version);
            secret.set(SERVER_CAS_KEY, &server_cas);
            secret.set("tls.crt", &pair.certificate);
            secret.set("tls.key", &pair.key);
            kubernetes.write(&mut secret).await?;
            tracing::info!(secret = name, "issued a client certificate");
        }
        Ok(())
    }

    /// Returns whether a client's certificate is from these keyrings, has this identity, and has two thirds of a
    /// lifetime left.
    fn is_fresh(&self, secret: &Document, identity: &Identity) -> bool {
        let Ok(certificate) = issuer::read(secret.get("tls.crt").unwrap_or_default().as_bytes()) else { return false };
        let left_s = certificate.expires_at_s - clock::now_s();
        secret.annotation(VERSION_ANNOTATION) == Some(&self.version)
            && certificate.identity == identity.to_uri()
            && left_s > self.lifetime_s() * 2 / 3
    }

    /// Issues the certificate of the enrolment port.
    pub(crate) fn issue_server_files(&self, directory: &Path) -> Result<TlsFiles, Failure> {
        let hosts = &self.config.hosts(&self.config.name_of("controller"));
        self.issue_files(directory, &Subject { common_name: "enrollment", identity: None, hosts })
    }

    /// Issues the certificate with which the controller operates the cluster, and returns a transport that shows it.
    pub(crate) fn operator_transport(&self, directory: &Path) -> Result<TlsTransport, Failure> {
        let common_name = "jangbu-controller";
        let grant = Grant { name: common_name.into(), roles: Roles::of([Role::Operator]), ledgers: Ledgers::All };
        let identity = self.client_identity(grant);
        let files = self.issue_files(directory, &Subject { common_name, identity: Some(&identity), hosts: &[] })?;
        Ok(TlsTransport::to_hosts(plain_text(), load(files)?))
    }

    fn issue_files(&self, directory: &Path, subject: &Subject) -> Result<TlsFiles, Failure> {
        let pair = self.issue(subject)?;
        let Files { certificate, key } = Files::of(directory, subject.common_name);
        let ca = directory.join("ca.crt");
        let trusted = self.keyrings.trusted_by_clients().pem();
        for (path, text) in [(&ca, &trusted), (&certificate, &pair.certificate), (&key, &pair.key)] {
            atomic_file::replace(path, text.as_bytes(), 0o600).during(|| path.display().to_string())?;
        }
        Ok(TlsFiles { ca, own: Some(CertificateFiles { certificate, key }) })
    }

    /// Generates a key, and signs its certificate as the clients' CA.
    fn issue(&self, subject: &Subject) -> Result<PemPair, Failure> {
        let key = NewKey::generate()?;
        let certificate = self.clients.sign(subject, &key.public, self.lifetime_s())?;
        Ok(PemPair { certificate, key: key.private })
    }

    fn client_identity(&self, grant: Grant) -> Identity {
        Identity::Client { cluster: self.cluster.clone(), grant: Arc::new(grant) }
    }

    fn lifetime_s(&self) -> i64 {
        self.config.certificate_lifetime.as_secs() as i64
    }
}

pub(crate) fn load(files: TlsFiles) -> Result<Arc<TlsCredentials>, Failure> {
    TlsCredentials::open(files, ClientAuth::Optional, None).map_err(|error| Failure::general(error.to_string()))
}

pub(crate) fn reload(credentials: &TlsCredentials) -> Result<(), Failure> {
    let now = Duration::from_nanos(clock::now_ns());
    credentials.refresh(now).map(drop).map_err(|error| Failure::general(error.to_string()))
}
