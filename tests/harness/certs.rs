//! Certificates for a cluster under test: valid ones by the shipped command, and invalid ones that it wouldn't make.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use jangbu_proto::{
    Secret,
    identity::{Grant, Identity},
    token::BearerToken,
};
use jangbu_transport::{CertificateFiles, ClientAuth, TcpTransport, TlsCredentials, TlsFiles, TlsTransport, Transport};
use rcgen::{CertificateParams, DistinguishedName, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};

use crate::{binaries::jangbu, workload::LEDGER};

/// The name of every cluster under test.
pub const CLUSTER: &str = "test";

/// The clients of a cluster under test, each with the least privilege for its job (docs/security/roles.md).
#[derive(Debug, Clone, Copy)]
pub(crate) enum Principal {
    /// A writer of the workload's ledger.
    Service,
    /// A writer of all ledgers, for tests that choose their own.
    Writer,
    /// An operator and auditor of all ledgers.
    Operator,
    /// An admin of all ledgers, who manages tokens and declarations.
    Admin,
    /// The backup role on all ledgers.
    Backup,
}

impl Principal {
    /// Returns the principal with the least privilege that may run `jangbu` with these arguments.
    pub(crate) fn of_command(arguments: &[&str]) -> Principal {
        match arguments.first() {
            Some(&("account" | "transaction" | "transfer" | "import" | "migrate" | "load")) => Principal::Writer,
            Some(&("token" | "ledger")) => Principal::Admin,
            Some(&"backup") if arguments.get(1) != Some(&"forget") => Principal::Backup,
            _ => Principal::Operator,
        }
    }

    fn name(self) -> String {
        format!("test-{self:?}").to_lowercase()
    }
}

/// A directory with certificate authorities and what they signed.
#[derive(Debug, Clone)]
pub struct Certs {
    pub dir: PathBuf,
}

impl Certs {
    /// Creates new CAs in `dir`, which no other cluster trusts.
    pub fn new(dir: &Path) -> Certs {
        let certs = Certs { dir: dir.to_owned() };
        certs.make(&["ca", "--cluster", CLUSTER]);
        certs
    }

    /// Creates new CAs in `dir`, and a certificate for each [`Principal`].
    pub(crate) fn with_principals(dir: &Path) -> Certs {
        let certs = Certs::new(dir);
        certs.client(&Principal::Service.name(), "writer", &LEDGER.to_string());
        certs.client(&Principal::Writer.name(), "writer", "all");
        certs.client(&Principal::Operator.name(), "operator,auditor", "all");
        certs.client(&Principal::Admin.name(), "admin", "all");
        certs.client(&Principal::Backup.name(), "backup", "all");
        certs
    }

    pub(crate) fn files_of(&self, principal: Principal) -> CertificateFiles {
        self.files(&format!("client-{}", principal.name()))
    }

    /// Makes the certificates of node `id`, for the host 127.0.0.1, unless they are there.
    pub fn node(&self, id: u64) {
        if !self.files(&format!("node-{id}-peer")).key.exists() {
            self.make(&["node", &id.to_string(), "--host", "127.0.0.1"]);
        }
    }

    /// Issues a client certificate. `roles` and `ledgers` are written as for `jangbu cert client`.
    pub fn client(&self, name: &str, roles: &str, ledgers: &str) -> CertificateFiles {
        self.make(&["client", name, "--roles", roles, "--ledgers", ledgers]);
        self.files(&format!("client-{name}"))
    }

    /// Issues a client certificate that has already expired.
    pub fn expired_client(&self, name: &str, roles: &str, ledgers: &str) -> CertificateFiles {
        let grant = Grant {
            name: name.to_owned(),
            roles: roles.parse().expect("the roles are known"),
            ledgers: ledgers.parse().expect("the ledgers are valid"),
        };
        let uri = Identity::Client { cluster: CLUSTER.to_owned(), grant: Arc::new(grant) }.to_uri();

        let mut params = CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
        self.sign("client", &format!("client-{name}"), params, &uri)
    }

    /// Issues a client certificate with any URI as its identity, also one that nodes refuse.
    pub fn client_with_uri(&self, name: &str, uri: &str) -> CertificateFiles {
        self.sign("client", &format!("client-{name}"), CertificateParams::default(), uri)
    }

    /// Replaces the peer certificate of node `id` with one that expires at the time `after` from now.
    pub fn expiring_node(&self, id: u64, after: Duration) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
        let mut params = CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + after;
        self.sign("peer", &format!("node-{id}-peer"), params, &format!("jangbu://{CLUSTER}/node/{id}"));
    }

    /// Issues the certificate `name` for the identity `uri`, without the checks of `jangbu cert`. `ca` is
    /// "client" or "peer".
    fn sign(&self, ca: &str, name: &str, mut params: CertificateParams, uri: &str) -> CertificateFiles {
        let read = |file: &str| fs::read_to_string(self.dir.join(file)).expect("the CA is there");
        let ca_key = KeyPair::from_pem(&read(&format!("{ca}-authority.key"))).expect("the CA's key is valid");
        let ca_certificate = read(&format!("{ca}-authority.crt"));
        let issuer = Issuer::from_ca_cert_pem(&ca_certificate, ca_key).expect("the CA's certificate is valid");

        params.distinguished_name = DistinguishedName::new();
        params.subject_alt_names = vec![SanType::URI(uri.to_owned().try_into().expect("the URI is ASCII"))];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("randomness is available");
        let certificate = params.signed_by(&key, &issuer).expect("a certificate can be signed");

        let files = self.files(name);
        fs::write(&files.certificate, certificate.pem()).expect("the directory is writable");
        fs::write(&files.key, key.serialize_pem()).expect("the directory is writable");
        files
    }

    /// Runs `jangbu cert`.
    pub fn make(&self, arguments: &[&str]) {
        let mut command = Command::new(jangbu());
        command.arg("cert").args(arguments).arg("--dir").arg(&self.dir);
        let output = command.output().expect("the command starts");
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Returns the paths of the certificate `name` and of its key.
    pub fn files(&self, name: &str) -> CertificateFiles {
        CertificateFiles {
            certificate: self.dir.join(format!("{name}.crt")),
            key: self.dir.join(format!("{name}.key")),
        }
    }

    /// Returns a transport to client ports that presents the certificate `own`.
    pub fn transport(&self, own: Option<CertificateFiles>) -> Arc<dyn Transport> {
        Arc::new(self.client_transport(own))
    }

    /// Returns a transport to client ports that presents an API token and no certificate.
    pub fn transport_with_token(&self, token: &BearerToken) -> Arc<dyn Transport> {
        self.transport_with_secret(token.to_secret())
    }

    /// Returns a transport to client ports that presents the text of an API token or of a JWT, and no certificate.
    pub fn transport_with_secret(&self, token: Secret) -> Arc<dyn Transport> {
        Arc::new(self.client_transport(None).with_token(token))
    }

    fn client_transport(&self, own: Option<CertificateFiles>) -> TlsTransport {
        let files = TlsFiles { ca: self.dir.join("client-authority.crt"), own };
        let credentials = TlsCredentials::open(files, ClientAuth::Optional, None).expect("the files are valid");
        TlsTransport::to_hosts(Arc::new(TcpTransport), credentials)
    }

    /// Returns a transport to peer ports that presents the certificate `own`.
    pub fn peer_transport(&self, own: CertificateFiles) -> TlsTransport {
        let files = TlsFiles { ca: self.dir.join("peer-authority.crt"), own: Some(own) };
        let credentials = TlsCredentials::open(files, ClientAuth::Required, None).expect("the files are valid");
        TlsTransport::to_nodes(Arc::new(TcpTransport), credentials, CLUSTER)
    }

    /// Returns the environment variables by which `jangbu` authenticates as `principal`.
    pub(crate) fn environment(&self, principal: Principal) -> [(&'static str, String); 3] {
        let CertificateFiles { certificate, key } = self.files_of(principal);
        [("JANGBU_CA", self.dir.join("client-authority.crt")), ("JANGBU_CERT", certificate), ("JANGBU_KEY", key)]
            .map(|(name, path)| (name, path.display().to_string()))
    }

    /// Returns the TLS section of a node's configuration.
    pub fn settings(&self, id: u64) -> String {
        let section = |port: &str, own: &str| {
            let CertificateFiles { certificate, key } = self.files(&format!("node-{id}-{own}"));
            let ca = self.dir.join(format!("{port}-authority.crt"));
            format!("[tls.{port}]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {ca:?}\n")
        };
        let client = section("client", "client-port");
        let peer = section("peer", "peer");
        format!("[tls]\nmode = \"on\"\ncluster = \"{CLUSTER}\"\nclient_certificates = \"optional\"\n{client}{peer}")
    }
}

/// Returns a principal's transport to client ports. Without certificates, the transport is plain TCP.
pub(crate) fn transport(certs: Option<&Certs>, principal: Principal) -> Arc<dyn Transport> {
    match certs {
        Some(certs) => certs.transport(Some(certs.files_of(principal))),
        None => Arc::new(TcpTransport),
    }
}
