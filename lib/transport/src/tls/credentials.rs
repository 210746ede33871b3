//! Certificate, key and CAs of one end, loaded from PEM files and reloaded when these change.
//!
//! Invariants
//! * Nothing older than TLS 1.3 is accepted, although rustls is built with TLS 1.2 for connections to other systems.
//! * Sessions are never resumed: each connection is authenticated by the newest keys and CAs.
//! * Bad files never replace good ones. Files are bad if they can't be loaded, or if the other ends of connections
//!   would refuse their certificate for a reason that doesn't apply to the certificate in use.

#[cfg(feature = "server")]
mod server_configs;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use jangbu_proto::{Malformed, identity::Identity};
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, Error as TlsError, RootCertStore,
    client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name},
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem, pem::PemObject},
    server::{ParsedCertificate, WebPkiClientVerifier},
    sign::CertifiedKey,
    version::TLS13,
};
use x509_parser::{
    certificate::Validity,
    prelude::{FromDer, X509Certificate},
};

#[cfg(feature = "server")]
use self::server_configs::ServerConfigs;
#[cfg(feature = "server")]
use super::rejections::{RejectedHandshake, Rejections};
use super::{
    certificate::{CertificateInfo, certificate_info},
    node_verifier::{ExpectedServer, NodeVerifier},
    server_name,
};

/// The name of the protocol inside TLS, which is HTTP/2.
const ALPN: &[u8] = b"h2";

/// A certificate's renewal is overdue in the last tenth of its lifetime. Tools such as cert-manager renew much earlier.
const OVERDUE_SHARE_DIVISOR: i64 = 10;
/// How long before its expiry a renewal is overdue at the earliest, so that a year's certificate isn't for a month.
const OVERDUE_S_MAX: i64 = 7 * 86_400;

/// The paths of the PEM files of one end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The file with the certificates of the trusted CAs. It holds two while one CA replaces another.
    pub ca: PathBuf,
    /// This end's own certificate. A server must have one.
    pub own: Option<CertificateFiles>,
}

/// The paths of a certificate and of its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by any intermediate ones.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Whether a server requires client certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    Required,
    /// Clients without a certificate are accepted as anonymous. If there is one, it must be valid.
    Optional,
}

/// The name that a server's own certificate must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnName {
    /// The identity of this node, which also shows the certificate as a client. The certificate of another identity
    /// isn't loaded.
    Node(Identity),
    /// The host of the address at which clients connect.
    Address {
        /// The address, as host:port.
        address: String,
        /// The file with the CAs by which clients verify the server, if these aren't [`TlsFiles::ca`].
        /// The file only serves to check the server's own certificate: no client is accepted because of it.
        ca: Option<PathBuf>,
    },
}

/// A PEM file that can't be used, or that other ends refuse.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", path.display())]
pub struct TlsFileError {
    pub path: PathBuf,
    pub message: String,
}

/// The newest usable certificates and keys of some files.
pub struct TlsCredentials {
    files: TlsFiles,
    pub(super) server: ServerSettings,
    own_name: Option<OwnName>,
    loaded: RwLock<Arc<Loaded>>,
    last_read: Mutex<LastRead>,
    /// The number of reloads that have removed a CA. It is raised after `loaded` is replaced.
    removals_count: AtomicU64,
}

/// The settings of incoming connections, which outlast a reload.
pub(super) struct ServerSettings {
    #[cfg_attr(not(feature = "server"), expect(dead_code, reason = "only a server checks clients"))]
    client_auth: ClientAuth,
    #[cfg(feature = "server")]
    pub(super) rejections: Rejections,
}

/// The last attempt to read the files.
struct LastRead {
    versions: FileVersions,
    /// Why these versions can't be used, once that has been reported.
    error: Option<TlsFileError>,
    /// How many times in a row these versions could not be used.
    failures_count: u32,
}

/// Which of the consecutive failures to reload is reported. It isn't the first, which may have met files that are being
/// written one after the other.
const REPORTED_FAILURE: u32 = 2;

/// The contents of the files, as they were read at one time.
pub(super) struct Loaded {
    ca: Arc<RootCertStore>,
    own: Option<Own>,
    /// The configurations of incoming connections, or `None` if this end has no certificate of its own.
    #[cfg(feature = "server")]
    pub(super) server: Option<ServerConfigs>,
}

/// This end's own certificate chain and private key.
struct Own {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    info: CertificateInfo,
    validity: Validity,
    /// The CAs by which other ends verify the chain.
    ca: Arc<RootCertStore>,
}

/// The reasons for which other ends refuse a certificate. There is one place for each check: validity period, chain,
/// and name.
type Faults = [Option<String>; 3];

/// The version of each file, or `None` for a file whose metadata can't be read.
type FileVersions = Vec<Option<FileVersion>>;

/// The metadata by which a changed file is recognised.
#[derive(PartialEq, Eq)]
struct FileVersion {
    /// When the file's contents, owner or permissions last changed, in seconds since the Unix epoch.
    changed_at_s: i64,
    /// The nanoseconds to add to `changed_at_s`.
    changed_at_ns: i64,
    bytes: u64,
    inode: u64,
}

impl TlsCredentials {
    /// Loads the files; blocks on the disk. `client_auth` applies to incoming connections. A certificate that other
    /// ends will refuse is loaded, because its successor can follow without a restart: see [`Self::faults`].
    pub fn open(
        files: TlsFiles,
        client_auth: ClientAuth,
        own_name: Option<OwnName>,
    ) -> Result<Arc<Self>, TlsFileError> {
        files.check_paths()?;
        let last_read = Mutex::new(LastRead { versions: files.versions(), error: None, failures_count: 0 });
        let server = ServerSettings {
            client_auth,
            #[cfg(feature = "server")]
            rejections: Rejections::default(),
        };
        let loaded = RwLock::new(Arc::new(Loaded::read(&files, &server, own_name.as_ref())?));
        Ok(Arc::new(Self { files, server, own_name, loaded, last_read, removals_count: AtomicU64::new(0) }))
    }

    /// Reloads the files if they have changed, and returns whether new ones are in use. Open connections go on, unless
    /// the CA of their other end was removed.
    ///
    /// Call this about once a second, with the time since the Unix epoch. Files that can't be used are tried again at
    /// each call, but only their second failure is returned as an error.
    pub fn refresh(&self, now: Duration) -> Result<bool, TlsFileError> {
        // The versions are taken before the files are read, so that the next call finds a change in between.
        let versions = self.files.versions();
        let mut last_read = self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        if last_read.versions != versions {
            *last_read = LastRead { versions, error: None, failures_count: 0 };
        } else if last_read.failures_count == 0 {
            return Ok(false);
        }

        match self.read_successor(now) {
            Ok(loaded) => {
                last_read.failures_count = 0;
                last_read.error = None;
                let keeps_all = self.loaded().ca.roots.iter().all(|root| loaded.ca.roots.contains(root));
                *self.loaded.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
                if !keeps_all {
                    self.removals_count.fetch_add(1, Ordering::Release);
                }
                Ok(true)
            }
            Err(error) => {
                last_read.failures_count = last_read.failures_count.saturating_add(1);
                if last_read.failures_count != REPORTED_FAILURE {
                    return Ok(false);
                }
                last_read.error = Some(error.clone());
                Err(error)
            }
        }
    }

    /// Returns why [`Self::refresh`] can't use the current files, or `None` if they are in use.
    pub fn reload_error(&self) -> Option<TlsFileError> {
        self.last_read.lock().unwrap_or_else(PoisonError::into_inner).error.clone()
    }

    /// Returns a receiver of the incoming handshakes that fail from now on.
    #[cfg(feature = "server")]
    pub fn rejected_handshakes(&self) -> tokio::sync::broadcast::Receiver<RejectedHandshake> {
        self.server.rejections.subscribe()
    }

    /// Reads the files that are to replace those in use. Fails if they can't be loaded, or if the new certificate has a
    /// kind of fault that the one in use doesn't have.
    ///
    /// A fault that both certificates have is not a reason to refuse: clients may know a CA that this end doesn't.
    fn read_successor(&self, now: Duration) -> Result<Loaded, TlsFileError> {
        let new = Loaded::read(&self.files, &self.server, self.own_name.as_ref())?;
        let Some(own_files) = &self.files.own else { return Ok(new) };

        let old_faults = self.faults_of(&self.loaded(), now);
        let new_faults = self.faults_of(&new, now);
        for (new_fault, old_fault) in new_faults.into_iter().zip(old_faults) {
            if let Some(fault) = new_fault
                && old_fault.is_none()
            {
                return Err(unusable(&own_files.certificate, fault));
            }
        }
        Ok(new)
    }

    /// Returns the reasons for which other ends refuse the certificate in use at `now`, the time since the Unix epoch.
    /// If there are none, every end that knows the same CAs accepts the certificate.
    pub fn faults(&self, now: Duration) -> Vec<TlsFileError> {
        let Some(own) = &self.files.own else { return Vec::new() };
        let faults = self.faults_of(&self.loaded(), now).into_iter().flatten();
        faults.map(|fault| unusable(&own.certificate, fault)).collect()
    }

    fn faults_of(&self, loaded: &Loaded, now: Duration) -> Faults {
        let Some(own) = &loaded.own else { return Faults::default() };
        let chain = own.check_chain(self.own_name.as_ref(), now);
        [
            own.check_time(now).err(),
            chain.err().map(|error| self.chain_fault(error)),
            own.check_name(self.own_name.as_ref()).err(),
        ]
    }

    /// Explains to an operator why this end's own chain can't be verified.
    fn chain_fault(&self, error: TlsError) -> String {
        match error {
            TlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => format!(
                "the certificate isn't signed by any CA in {}; any intermediate certificates must follow it in the \
                 same file",
                own_ca_path(&self.files, self.own_name.as_ref()).display()
            ),
            TlsError::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
                "an intermediate certificate in the chain has expired".into()
            }
            TlsError::InvalidCertificate(error) => error.to_string(),
            error => error.to_string(),
        }
    }

    /// Returns the identity and the expiry of this end's own certificate, if it has one.
    pub fn own(&self) -> Option<CertificateInfo> {
        self.loaded().own.as_ref().map(|own| own.info.clone())
    }

    /// Returns whether this end's own certificate has less than a tenth of its lifetime and less than a week left at
    /// `now`, the time since the Unix epoch.
    pub fn is_renewal_overdue(&self, now: Duration) -> bool {
        let loaded = self.loaded();
        let Some(own) = &loaded.own else { return false };
        let expires_at_s = own.validity.not_after.timestamp();
        let lifetime_s = expires_at_s - own.validity.not_before.timestamp();
        let left_s = expires_at_s - now.as_secs() as i64;
        left_s < OVERDUE_S_MAX.min(lifetime_s / OVERDUE_SHARE_DIVISOR)
    }

    /// Returns when this end's own certificate expires, in seconds since the Unix epoch.
    pub(super) fn expires_at_s(&self) -> Option<i64> {
        self.loaded().own.as_ref().map(|own| own.info.expires_at_s)
    }

    pub(super) fn removals_count(&self) -> u64 {
        self.removals_count.load(Ordering::Acquire)
    }

    pub(super) fn loaded(&self) -> Arc<Loaded> {
        self.loaded.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Debug for TlsCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsCredentials").field("files", &self.files).finish_non_exhaustive()
    }
}

impl TlsFiles {
    /// Fails if a setting has PEM text instead of a path. The error names the setting, because the text may be a key.
    fn check_paths(&self) -> Result<(), TlsFileError> {
        let own = self.own.iter().flat_map(|own| [("certificate", &own.certificate), ("key", &own.key)]);
        for (setting, path) in std::iter::once(("ca", &self.ca)).chain(own) {
            if path.to_string_lossy().contains("-----BEGIN") {
                return Err(unusable(Path::new(setting), "must be the path of a file, not PEM text"));
            }
        }
        Ok(())
    }

    fn versions(&self) -> FileVersions {
        let own = self.own.iter().flat_map(|own| [&own.certificate, &own.key]);
        std::iter::once(&self.ca).chain(own).map(|path| file_version(path)).collect()
    }
}

fn file_version(path: &Path) -> Option<FileVersion> {
    use std::os::unix::fs::MetadataExt;
    let metadata = std::fs::metadata(path).ok()?;
    Some(FileVersion {
        changed_at_s: metadata.ctime(),
        changed_at_ns: metadata.ctime_nsec(),
        bytes: metadata.len(),
        inode: metadata.ino(),
    })
}

impl Loaded {
    /// Reads the CAs. If this end has a certificate of its own, also reads that, and builds the server
    /// configurations.
    #[cfg_attr(not(feature = "server"), expect(unused_variables, reason = "only a server checks clients"))]
    fn read(files: &TlsFiles, settings: &ServerSettings, own_name: Option<&OwnName>) -> Result<Self, TlsFileError> {
        let ca = read_cas(&files.ca)?;
        let Some(own_files) = &files.own else {
            return Ok(Self {
                ca,
                own: None,
                #[cfg(feature = "server")]
                server: None,
            });
        };
        let own = Own::read(own_files, own_name, own_ca_path(files, own_name))?;

        #[cfg(feature = "server")]
        let server = ServerConfigs::new(&own, ca.clone(), settings)
            .map_err(|message| unusable(&own_files.certificate, message))?;
        Ok(Self {
            ca,
            own: Some(own),
            #[cfg(feature = "server")]
            server: Some(server),
        })
    }

    /// Fails if a handshake would no longer accept the chain that the other end has shown. An end without a certificate
    /// passes.
    pub(super) fn verify_other_end<S>(&self, stream: &TlsStream<S>) -> Result<(), TlsError> {
        let (_, session) = stream.get_ref();
        let chain = session.peer_certificates().unwrap_or_default();
        if chain.is_empty() {
            return Ok(());
        }
        match stream {
            TlsStream::Client(_) => verify_server(chain, &self.ca, UnixTime::now()),
            TlsStream::Server(_) => verify_client(chain, &self.ca, UnixTime::now()),
        }
    }

    /// Builds the configuration of an outgoing connection. It accepts only the `expected` server, and shows this end's
    /// certificate if there is one.
    pub(super) fn client_config(&self, expected: &ExpectedServer) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
        let builder = match expected {
            ExpectedServer::Host => builder.with_root_certificates(self.ca.clone()),
            ExpectedServer::Node(node) => {
                let verifier = NodeVerifier::new(self.ca.clone(), node.clone(), provider());
                builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
            }
        };

        let mut config = match &self.own {
            Some(own) => builder.with_client_auth_cert(own.chain.clone(), own.key.clone_key())?,
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

impl Own {
    /// Reads a chain and its key. Fails if they don't belong together, or if a node's certificate names another
    /// identity.
    fn read(files: &CertificateFiles, name: Option<&OwnName>, ca: &Path) -> Result<Self, TlsFileError> {
        let chain = certificates(&files.certificate)?;
        let key =
            PrivateKeyDer::from_pem_slice(&read_pem(&files.key)?).map_err(|error| unreadable(&files.key, error))?;
        check_key(&chain, &key, files)?;

        let info = certificate_info(&chain[0]).map_err(|message| unusable(&files.certificate, message))?;
        if let Some(OwnName::Node(expected)) = name
            && info.identity.as_ref() != Ok(expected)
        {
            let found = info.identity.as_ref().map_or_else(Malformed::to_string, Identity::to_string);
            return Err(unusable(&files.certificate, format!("must be the certificate of {expected}; found: {found}")));
        }

        let validity = validity(&chain[0]).map_err(|message| unusable(&files.certificate, message))?;
        Ok(Self { chain, key, info, validity, ca: read_cas(ca)? })
    }

    /// Fails if `now`, the time since the Unix epoch, is outside the certificate's validity period.
    fn check_time(&self, now: Duration) -> Result<(), String> {
        let now_s = now.as_secs() as i64;
        let Validity { not_before, not_after } = &self.validity;
        if now_s < not_before.timestamp() {
            return Err(format!(
                "the certificate isn't valid until {not_before}, and this machine's clock shows an earlier time"
            ));
        }
        if now_s >= not_after.timestamp() {
            return Err(format!("the certificate has expired ({not_after})"));
        }
        Ok(())
    }

    /// Fails unless a trusted CA has signed the certificate for use by a server, and a node's certificate also
    /// for use by a client.
    fn check_chain(&self, name: Option<&OwnName>, now: Duration) -> Result<(), TlsError> {
        // Verify at the nearest time at which the certificate itself is valid: `check_time` reports its expiry.
        let valid_from_s = self.validity.not_before.timestamp();
        let valid_until_s = self.validity.not_after.timestamp();
        let nearest_valid_s = (now.as_secs() as i64).max(valid_from_s).min(valid_until_s);
        let at = UnixTime::since_unix_epoch(Duration::from_secs(nearest_valid_s.max(0) as u64));

        verify_server(&self.chain, &self.ca, at)?;
        if let Some(OwnName::Node(_)) = name {
            verify_client(&self.chain, &self.ca, at)?;
        }
        Ok(())
    }

    /// Fails if the certificate must name the host at which clients connect, and doesn't.
    fn check_name(&self, name: Option<&OwnName>) -> Result<(), String> {
        let Some(OwnName::Address { address, .. }) = name else { return Ok(()) };
        let host = server_name(address).map_err(|error| format!("{address}: {error}"))?;
        let parsed = ParsedCertificate::try_from(&self.chain[0]).map_err(|error| error.to_string())?;
        verify_server_name(&parsed, &host).map_err(|_| {
            format!("the certificate isn't valid for the host in {address}, which clients use to connect to this node")
        })
    }
}

/// Verifies a server's chain, which isn't empty, but not its name.
fn verify_server(chain: &[CertificateDer<'_>], ca: &RootCertStore, at: UnixTime) -> Result<(), TlsError> {
    let algorithms = provider().signature_verification_algorithms.all;
    let parsed = ParsedCertificate::try_from(&chain[0])?;
    verify_server_cert_signed_by_trust_anchor(&parsed, ca, &chain[1..], at, algorithms)
}

/// Verifies a client's chain, which isn't empty.
fn verify_client(chain: &[CertificateDer<'_>], ca: &Arc<RootCertStore>, at: UnixTime) -> Result<(), TlsError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(ca.clone(), provider()).build();
    let verifier = verifier.map_err(|error| TlsError::General(error.to_string()))?;
    verifier.verify_client_cert(&chain[0], &chain[1..], at).map(drop)
}

/// Fails if the key isn't that of the first certificate.
fn check_key(
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
    files: &CertificateFiles,
) -> Result<(), TlsFileError> {
    let key = provider().key_provider.load_private_key(key.clone_key()).map_err(|error| unusable(&files.key, error))?;
    let is_its_key = |certificate: &CertificateDer<'static>| {
        CertifiedKey::new(vec![certificate.clone()], key.clone()).keys_match().is_ok()
    };
    match chain.iter().position(is_its_key) {
        Some(0) => Ok(()),
        Some(place) => {
            let message = format!(
                "the certificate that matches the key must come first, followed by any intermediate certificates; it \
                 is at position {}",
                place + 1
            );
            Err(unusable(&files.certificate, message))
        }
        None => Err(unusable(&files.key, format!("doesn't match the certificate in {}", files.certificate.display()))),
    }
}

fn validity(certificate: &CertificateDer<'_>) -> Result<Validity, String> {
    let (_, certificate) = X509Certificate::from_der(certificate).map_err(|error| error.to_string())?;
    Ok(certificate.validity().clone())
}

/// Returns the file with the CAs by which other ends verify this end.
fn own_ca_path<'a>(files: &'a TlsFiles, own_name: Option<&'a OwnName>) -> &'a Path {
    match own_name {
        Some(OwnName::Address { ca: Some(path), .. }) => path,
        _ => &files.ca,
    }
}

fn read_cas(path: &Path) -> Result<Arc<RootCertStore>, TlsFileError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| unusable(path, error))?;
    }
    Ok(Arc::new(roots))
}

/// Reads the certificates of a PEM file. Fails if the file has none.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let text = read_pem(path)?;
    let sections = CertificateDer::pem_slice_iter(&text);
    let certificates = sections.collect::<Result<Vec<_>, _>>().map_err(|error| unreadable(path, error))?;
    if certificates.is_empty() {
        return Err(unusable(path, "contains no certificate (PEM)"));
    }
    Ok(certificates)
}

fn read_pem(path: &Path) -> Result<Vec<u8>, TlsFileError> {
    crate::small_file::read_pem(path).map(String::into_bytes).map_err(|error| unusable(path, error))
}

/// Describes a file that can't be read as PEM. The parser's own message for a malformed section quotes the section's
/// first line, which is the whole key if the file has lost its line breaks.
fn unreadable(path: &Path, error: pem::Error) -> TlsFileError {
    match error {
        pem::Error::IllegalSectionStart { .. } | pem::Error::MissingSectionEnd { .. } => {
            unusable(path, "contains a malformed PEM section; check its line breaks")
        }
        error => unusable(path, error),
    }
}

fn unusable(path: &Path, message: impl fmt::Display) -> TlsFileError {
    TlsFileError { path: path.to_owned(), message: message.to_string() }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}
