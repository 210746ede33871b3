//! The two certificate authorities, and the certificates that they issue: to nodes, to clients and to the controller.
//!
//! Invariants
//! * A replica's certificate for clients has only the names of the read Service, so it passes neither for a voter nor
//!   for the controller.

use std::{path::Path, sync::Arc, time::Duration};

use jangbu_proto::identity::{Grant, Identity, Ledgers, Role, Roles};
use jangbu_shared::{
    Failure, atomic_file, clock,
    credentials::plain_text,
    failure::During as _,
    issuer::{self, Authority, Files, NewKey, PemPair, Subject},
};
use jangbu_transport::{CertificateFiles, ClientAuth, TlsCredentials, TlsFiles, TlsTransport};

use crate::{
    admission::Admission,
    config::Config,
    enrollment::{EnrollReply, Enrolled, PortCertificates},
    kubernetes::{Document, Kubernetes, Store},
    problems::{Problem, Reason},
    state::Trust,
};

const CLIENT_AUTHORITY: &str = "client-authority";
const PEER_AUTHORITY: &str = "peer-authority";

const AUTHORITY_DAYS: u32 = 3_650;

/// How long before its expiry an authority is reported.
const EXPIRY_NOTICE_S: i64 = 90 * 86_400;

/// Nodes renew at least this often. So they can do without the controller for almost a whole lifetime.
const NODE_RENEWAL_S_MAX: u64 = 3_600;

pub(crate) struct Authorities<'a> {
    config: &'a Config,
    clients: Signer,
    peers: Signer,
}

struct Signer {
    name: &'static str,
    authority: Authority,
    /// The certificates to trust (PEM).
    trusted: String,
}

/// Puts new authorities into the controller's Secret.
pub(crate) fn generate(config: &Config, secret: &mut Document) -> Result<(), Failure> {
    for (name, signs) in [(CLIENT_AUTHORITY, "clients"), (PEER_AUTHORITY, "nodes")] {
        let pair = Authority::generate(&config.name, signs, AUTHORITY_DAYS)?;
        secret.set(&format!("{name}.crt"), &pair.certificate);
        secret.set(&format!("{name}.key"), &pair.key);
    }
    Ok(())
}

impl Signer {
    /// Returns the authority of this name, if the Secret has it.
    fn read(secret: &Document, name: &'static str) -> Result<Option<Signer>, Failure> {
        match (secret.get(&format!("{name}.crt")), secret.get(&format!("{name}.key"))) {
            (Some(trusted), Some(key)) => {
                let authority = Authority::parse(&trusted, &key, &Files::of(Path::new(""), name))?;
                Ok(Some(Signer { name, authority, trusted }))
            }
            (None, None) => Ok(None),
            _ => Err(Failure::usage(format!("a Secret has only one of {name}.crt and {name}.key"))),
        }
    }
}

impl<'a> Authorities<'a> {
    /// Reads the supplied authorities, and takes the others from the controller's own Secret.
    pub(crate) async fn read(config: &'a Config, kubernetes: &Kubernetes, own: &Document) -> Result<Self, Failure> {
        let mut clients = None;
        let mut peers = None;
        if let Some(name) = &config.authorities_secret {
            let supplied = kubernetes.read(Store::Secret, name).await?;
            clients = Signer::read(&supplied, CLIENT_AUTHORITY)?;
            peers = Signer::read(&supplied, PEER_AUTHORITY)?;
            if clients.is_none() && peers.is_none() {
                let files = format!("{CLIENT_AUTHORITY}.crt or {PEER_AUTHORITY}.crt");
                return Err(Failure::usage(format!("there is no Secret {name} with {files}")));
            }
        }
        let or_own = |supplied, name| match supplied {
            Some(signer) => Ok(signer),
            None => Signer::read(own, name)?
                .ok_or_else(|| Failure::general(format!("the controller's Secret has no {name}.crt"))),
        };
        Ok(Authorities { config, clients: or_own(clients, CLIENT_AUTHORITY)?, peers: or_own(peers, PEER_AUTHORITY)? })
    }

    pub(crate) fn trust(&self) -> Trust {
        Trust {
            cluster: self.cluster(),
            client_authority: self.clients.trusted.trim().to_owned(),
            peer_authority: self.peers.trusted.trim().to_owned(),
        }
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let is_expiring = |signer: &&Signer| signer.authority.expires_at_s - clock::now_s() < EXPIRY_NOTICE_S;
        let expiring = [&self.clients, &self.peers].into_iter().filter(is_expiring);
        expiring.map(|signer| Problem::new(Reason::AuthorityExpiring, signer.name))
    }

    /// Returns the reply to an admitted pod, with the certificates of its key.
    pub(crate) fn reply(&self, admission: Admission, public_key: &str) -> Result<EnrollReply, Failure> {
        let config = self.config;
        let cluster = self.cluster();
        let (identity, hosts, assignment) = match admission {
            Admission::Restore(assignment) => return Ok(EnrollReply::Restore(assignment)),
            Admission::Discard => return Ok(EnrollReply::Discard),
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
        let sign = |signer: &Signer, subject| {
            let certificate = signer.authority.sign(&subject, public_key, self.lifetime_s())?;
            Ok::<_, Failure>(PortCertificates { certificate, authority: signer.trusted.clone() })
        };
        Ok(EnrollReply::Enrolled(Enrolled {
            assignment,
            cluster: self.cluster(),
            client: sign(&self.clients, Subject { common_name, identity: None, hosts: &hosts })?,
            peer: sign(&self.peers, Subject { common_name, identity: Some(&identity), hosts: &[] })?,
            renew_after_s: NODE_RENEWAL_S_MAX.min(config.certificate_lifetime.as_secs() / 3),
        }))
    }

    /// Brings the authority's ConfigMap and the clients' Secrets up to date.
    pub(crate) async fn publish(&self, kubernetes: &Kubernetes) -> Result<(), Failure> {
        let mut config_map = kubernetes.read(Store::ConfigMap, &self.config.name_of("ca")).await?;
        if !self.is_trusted_by(&config_map) {
            config_map.set("ca.crt", &self.clients.trusted);
            kubernetes.write(&mut config_map).await?;
        }
        for grant in &self.config.clients {
            let name = self.config.name_of(&format!("client-{}", grant.name));
            let mut secret = kubernetes.read(Store::Secret, &name).await?;
            let identity = self.client_identity(grant.clone());
            if self.is_trusted_by(&secret) && self.is_fresh(&secret, &identity) {
                continue;
            }
            let pair = self.issue(&Subject { common_name: &grant.name, identity: Some(&identity), hosts: &[] })?;
            secret.set("ca.crt", &self.clients.trusted);
            secret.set("tls.crt", &pair.certificate);
            secret.set("tls.key", &pair.key);
            kubernetes.write(&mut secret).await?;
            tracing::info!(secret = name, "issued a client's certificate");
        }
        Ok(())
    }

    fn is_trusted_by(&self, document: &Document) -> bool {
        document.get("ca.crt").as_ref() == Some(&self.clients.trusted)
    }

    /// Returns whether a client's certificate has this identity, and two thirds of a lifetime left.
    fn is_fresh(&self, secret: &Document, identity: &Identity) -> bool {
        let Ok(certificate) = issuer::read(secret.get("tls.crt").unwrap_or_default().as_bytes()) else { return false };
        let left_s = certificate.expires_at_s - clock::now_s();
        certificate.identity == identity.to_string() && left_s > self.lifetime_s() * 2 / 3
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
        let authority = directory.join("ca.crt");
        for (path, text) in [(&authority, &self.clients.trusted), (&certificate, &pair.certificate), (&key, &pair.key)]
        {
            atomic_file::replace(path, text.as_bytes(), 0o600).during(|| path.display().to_string())?;
        }
        Ok(TlsFiles { authority, own: Some(CertificateFiles { certificate, key }) })
    }

    /// Generates a key, and signs its certificate as the clients' authority.
    fn issue(&self, subject: &Subject) -> Result<PemPair, Failure> {
        let key = NewKey::generate()?;
        let certificate = self.clients.authority.sign(subject, &key.public, self.lifetime_s())?;
        Ok(PemPair { certificate, key: key.private })
    }

    fn client_identity(&self, grant: Grant) -> Identity {
        Identity::Client { cluster: self.cluster(), grant: Arc::new(grant) }
    }

    /// Returns the cluster's name. It is that of the clients' authority, so that certificates which a supplied
    /// authority has issued elsewhere are valid here.
    fn cluster(&self) -> String {
        self.clients.authority.cluster.clone()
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
