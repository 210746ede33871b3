//! Certificate, key and authorities of one end, loaded from PEM files and reloaded when these change.
//!
//! Invariants
//! * Nothing older than TLS 1.3 is accepted: rustls is built without it.
//! * Sessions are never resumed: each connection is authenticated by the newest keys and authorities.
//! * Files that are no good never replace good ones: neither unusable ones, nor a certificate that the other ends of
//!   connections would refuse while they accept the one in use.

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
    CertificateError, ClientConfig, Error as TlsError, RootCertStore, ServerConfig,
    client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name},
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier},
    sign::CertifiedKey,
    version::TLS13,
};
use x509_parser::{
    certificate::Validity,
    prelude::{FromDer, X509Certificate},
};

use super::{
    certificate::certificate_info,
    node_verifier::{ExpectedServer, NodeVerifier},
    server_name,
};
use crate::{CertificateInfo, Io};

/// The protocol inside TLS.
const ALPN: &[u8] = b"h2";
/// What a server may speak as well.
const ALPN_HTTP1: &[u8] = b"http/1.1";

/// PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificates of the trusted authorities; two while one replaces the other.
    pub authority: PathBuf,
    /// This end's own certificate. A server must have one.
    pub own: Option<CertificateFiles>,
}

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

/// What a server's own certificate must name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnName {
    /// This node, which shows it as a client, too. The certificate of another identity isn't loaded.
    Node(Identity),
    /// The host of the address (host:port) at which clients connect.
    Address(String),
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
    client_auth: ClientAuth,
    own_name: Option<OwnName>,
    loaded: RwLock<Arc<Loaded>>,
    last_read: Mutex<LastRead>,
    /// The reloads that have removed an authority. Raised after `loaded` is replaced.
    removals_count: AtomicU64,
}

struct LastRead {
    versions: FileVersions,
    /// How many times in a row these versions could not be used.
    failures_count: u32,
}

/// The first failure may have met files that are being written one after the other.
const REPORTED_FAILURE: u32 = 2;

pub(super) struct Loaded {
    authority: Arc<RootCertStore>,
    own: Option<Own>,
    /// Built once, for all incoming connections.
    pub(super) server: Option<Arc<ServerConfig>>,
    /// The same, for servers that also speak HTTP/1.1.
    pub(super) http1_server: Option<Arc<ServerConfig>>,
}

struct Own {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    info: CertificateInfo,
    validity: Validity,
}

/// Why other ends refuse a certificate: its time, its chain, its name.
type Faults = [Option<String>; 3];

/// Tells a changed file: when it, its owner or its permissions changed (seconds, nanoseconds), its length, and its
/// inode.
type FileVersions = Vec<Option<(i64, i64, u64, u64)>>;

impl TlsCredentials {
    /// Loads the files; blocks on the disk. `client_auth` applies to incoming connections. A certificate that other
    /// ends will refuse is loaded, because its successor can follow without a restart: see [`Self::faults`].
    pub fn open(
        files: TlsFiles,
        client_auth: ClientAuth,
        own_name: Option<OwnName>,
    ) -> Result<Arc<Self>, TlsFileError> {
        let last_read = Mutex::new(LastRead { versions: files.versions(), failures_count: 0 });
        let loaded = RwLock::new(Arc::new(Loaded::read(&files, client_auth, own_name.as_ref())?));
        Ok(Arc::new(Self { files, client_auth, own_name, loaded, last_read, removals_count: AtomicU64::new(0) }))
    }

    /// Reloads the files if they have changed, and returns whether new ones are in use. Open connections go on, unless
    /// the authority of their other end was removed. To be called about once a second, with the time since the Unix epoch:
    /// files that can't be used are tried again each time, and reported once, at the second failure.
    pub fn refresh(&self, now: Duration) -> Result<bool, TlsFileError> {
        // Taken before the files are read: a change in between is found the next time.
        let versions = self.files.versions();
        let mut last_read = self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        if last_read.versions != versions {
            *last_read = LastRead { versions, failures_count: 0 };
        } else if last_read.failures_count == 0 {
            return Ok(false);
        }
        match self.read_successor(now) {
            Ok(loaded) => {
                last_read.failures_count = 0;
                let keeps_all = self.loaded().authority.roots.iter().all(|root| loaded.authority.roots.contains(root));
                *self.loaded.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
                self.removals_count.fetch_add(u64::from(!keeps_all), Ordering::Release);
                Ok(true)
            }
            Err(error) => {
                last_read.failures_count = last_read.failures_count.saturating_add(1);
                if last_read.failures_count == REPORTED_FAILURE { Err(error) } else { Ok(false) }
            }
        }
    }

    /// Fails also if the new certificate has a fault that the one in use doesn't have. One that both have is no reason
    /// to refuse: clients may know an authority that this end doesn't.
    fn read_successor(&self, now: Duration) -> Result<Loaded, TlsFileError> {
        let new = Loaded::read(&self.files, self.client_auth, self.own_name.as_ref())?;
        let in_use = self.faults_of(&self.loaded(), now);
        let added =
            self.faults_of(&new, now).into_iter().zip(in_use).find_map(|(new, old)| new.filter(|_| old.is_none()));
        match (added, &self.files.own) {
            (Some(fault), Some(own)) => Err(unusable(&own.certificate, fault)),
            _ => Ok(new),
        }
    }

    /// Why other ends refuse the certificate in use at `now`, the time since the Unix epoch. Empty: they don't, if they
    /// know the same authorities.
    pub fn faults(&self, now: Duration) -> Vec<TlsFileError> {
        let Some(own) = &self.files.own else { return Vec::new() };
        let faults = self.faults_of(&self.loaded(), now).into_iter().flatten();
        faults.map(|fault| unusable(&own.certificate, fault)).collect()
    }

    fn faults_of(&self, loaded: &Loaded, now: Duration) -> Faults {
        let Some(own) = &loaded.own else { return Faults::default() };
        let chain = own.check_chain(&loaded.authority, self.own_name.as_ref(), now);
        [
            own.check_time(now).err(),
            chain.err().map(|error| self.chain_fault(error)),
            own.check_name(self.own_name.as_ref()).err(),
        ]
    }

    fn chain_fault(&self, error: TlsError) -> String {
        match error {
            TlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => format!(
                "no authority in {} has signed it; intermediate certificates must follow it in the same file",
                self.files.authority.display()
            ),
            TlsError::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
                "an intermediate certificate after it has expired".into()
            }
            TlsError::InvalidCertificate(error) => error.to_string(),
            error => error.to_string(),
        }
    }

    /// This end's own certificate.
    pub fn own(&self) -> Option<CertificateInfo> {
        self.loaded().own.as_ref().map(|own| own.info.clone())
    }

    /// When that expires, in seconds since the Unix epoch.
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
    fn versions(&self) -> FileVersions {
        let own = self.own.iter().flat_map(|own| [&own.certificate, &own.key]);
        std::iter::once(&self.authority).chain(own).map(|path| file_version(path)).collect()
    }
}

fn file_version(path: &Path) -> Option<(i64, i64, u64, u64)> {
    use std::os::unix::fs::MetadataExt;
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.ctime(), metadata.ctime_nsec(), metadata.len(), metadata.ino()))
}

impl Loaded {
    fn read(files: &TlsFiles, client_auth: ClientAuth, own_name: Option<&OwnName>) -> Result<Self, TlsFileError> {
        let mut authority = RootCertStore::empty();
        for certificate in certificates(&files.authority)? {
            authority.add(certificate).map_err(|error| unusable(&files.authority, error))?;
        }
        let authority = Arc::new(authority);
        let own = files.own.as_ref().map(|own| Own::read(own, own_name)).transpose()?;
        let server = match (&own, &files.own) {
            (Some(own), Some(at)) => {
                let config = server_config(own, authority.clone(), client_auth);
                Some(Arc::new(config.map_err(|message| unusable(&at.certificate, message))?))
            }
            _ => None,
        };
        let http1_server = server.as_deref().cloned().map(|mut config: ServerConfig| {
            config.alpn_protocols.push(ALPN_HTTP1.to_vec());
            Arc::new(config)
        });
        Ok(Self { authority, own, server, http1_server })
    }

    /// Whether a handshake would still accept the chain that the other end has shown, if it has shown one.
    pub(super) fn verify_other_end(&self, stream: &TlsStream<Io>) -> Result<(), TlsError> {
        match (stream, stream.get_ref().1.peer_certificates()) {
            (TlsStream::Client(_), Some(chain @ [_, ..])) => verify_server(chain, &self.authority, UnixTime::now()),
            (TlsStream::Server(_), Some(chain @ [_, ..])) => verify_client(chain, &self.authority, UnixTime::now()),
            _ => Ok(()),
        }
    }

    pub(super) fn client_config(&self, expected: &ExpectedServer) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
        let builder = match expected {
            ExpectedServer::Host => builder.with_root_certificates(self.authority.clone()),
            ExpectedServer::Node(node) => {
                let verifier = NodeVerifier::new(self.authority.clone(), node.clone(), provider());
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
    fn read(files: &CertificateFiles, name: Option<&OwnName>) -> Result<Self, TlsFileError> {
        let chain = certificates(&files.certificate)?;
        let key = PrivateKeyDer::from_pem_file(&files.key).map_err(|error| unusable(&files.key, error))?;
        check_key(&chain, &key, files)?;
        let info = certificate_info(&chain[0]).map_err(|message| unusable(&files.certificate, message))?;
        if let Some(OwnName::Node(expected)) = name
            && info.identity.as_ref() != Ok(expected)
        {
            let found = info.identity.as_ref().map_or_else(Malformed::to_string, Identity::to_string);
            return Err(unusable(&files.certificate, format!("must be the certificate of {expected}; it is: {found}")));
        }
        let validity = validity(&chain[0]).map_err(|message| unusable(&files.certificate, message))?;
        Ok(Self { chain, key, info, validity })
    }

    fn check_time(&self, now: Duration) -> Result<(), String> {
        let (now_s, Validity { not_before, not_after }) = (now.as_secs() as i64, &self.validity);
        if now_s < not_before.timestamp() {
            return Err(format!("it is valid from {not_before} on, and this machine's clock is before that"));
        }
        if now_s >= not_after.timestamp() {
            return Err(format!("it has expired ({not_after})"));
        }
        Ok(())
    }

    /// Whether an authority has signed it for the use that it is put to; at a time at which this certificate itself is
    /// valid.
    fn check_chain(
        &self,
        authority: &Arc<RootCertStore>,
        name: Option<&OwnName>,
        now: Duration,
    ) -> Result<(), TlsError> {
        let (first, last) = (self.validity.not_before.timestamp(), self.validity.not_after.timestamp());
        let at =
            UnixTime::since_unix_epoch(Duration::from_secs((now.as_secs() as i64).max(first).min(last).max(0) as u64));
        verify_server(&self.chain, authority, at)?;
        if let Some(OwnName::Node(_)) = name {
            verify_client(&self.chain, authority, at)?;
        }
        Ok(())
    }

    fn check_name(&self, name: Option<&OwnName>) -> Result<(), String> {
        let Some(OwnName::Address(address)) = name else { return Ok(()) };
        let host = server_name(address).map_err(|error| format!("{address}: {error}"))?;
        let parsed = ParsedCertificate::try_from(&self.chain[0]).map_err(|error| error.to_string())?;
        verify_server_name(&parsed, &host)
            .map_err(|_| format!("it doesn't name the host of {address}, where clients connect to this node"))
    }
}

/// Verifies a server's chain, which isn't empty, but not its name.
fn verify_server(chain: &[CertificateDer<'_>], authority: &RootCertStore, at: UnixTime) -> Result<(), TlsError> {
    let algorithms = provider().signature_verification_algorithms.all;
    let parsed = ParsedCertificate::try_from(&chain[0])?;
    verify_server_cert_signed_by_trust_anchor(&parsed, authority, &chain[1..], at, algorithms)
}

/// Verifies a client's chain, which isn't empty.
fn verify_client(chain: &[CertificateDer<'_>], authority: &Arc<RootCertStore>, at: UnixTime) -> Result<(), TlsError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(authority.clone(), provider()).build();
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
                "the certificate of the key must come first, then the intermediate ones; it is number {}",
                place + 1
            );
            Err(unusable(&files.certificate, message))
        }
        None => {
            Err(unusable(&files.key, format!("is not the key of the certificate in {}", files.certificate.display())))
        }
    }
}

fn validity(certificate: &CertificateDer<'_>) -> Result<Validity, String> {
    let (_, certificate) = X509Certificate::from_der(certificate).map_err(|error| error.to_string())?;
    Ok(certificate.validity().clone())
}

/// At least one.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match read {
        Ok(certificates) if certificates.is_empty() => Err(unusable(path, "contains no certificate (PEM)")),
        read => read.map_err(|error| unusable(path, error)),
    }
}

fn unusable(path: &Path, message: impl fmt::Display) -> TlsFileError {
    TlsFileError { path: path.to_owned(), message: message.to_string() }
}

fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange; see \"Not defended\" in docs/security.md")]
    let provider = ring::default_provider();
    Arc::new(provider)
}

fn server_config(own: &Own, authority: Arc<RootCertStore>, client_auth: ClientAuth) -> Result<ServerConfig, String> {
    let verifier = WebPkiClientVerifier::builder_with_provider(authority, provider());
    let verifier = match client_auth {
        ClientAuth::Required => verifier,
        ClientAuth::Optional => verifier.allow_unauthenticated(),
    };
    let verifier = verifier.build().map_err(|error| error.to_string())?;
    let text = |error: TlsError| error.to_string();
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).map_err(text)?;
    let builder = builder.with_client_cert_verifier(verifier);
    let mut config = builder.with_single_cert(own.chain.clone(), own.key.clone_key()).map_err(text)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
