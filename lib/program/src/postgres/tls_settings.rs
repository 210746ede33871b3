//! The TLS settings of a database's address, under libpq's names: `sslmode`, `sslrootcert`, `sslcert` and `sslkey`.
//!
//! Invariants
//! * The server's certificate is always verified. Its name is too, except with `verify-ca`, which needs a CA file:
//!   anyone can get a certificate for some name from the system's CAs.
//! * An error names the parameter or the variable. It repeats neither the value, which may be a key instead of its
//!   path, nor a line of the file.

use std::{env, fmt::Display, path::PathBuf, sync::Arc};

use jangbu_transport::small_file;
use tokio_postgres::config::SslMode;
use tokio_rustls::rustls::{
    ClientConfig, RootCertStore,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{
    address::Address,
    certificate::{self, Verification, Verifier},
};
use crate::{failure::Failure, tls};

pub(super) struct TlsSettings {
    /// The mode that the address asks for. `Prefer` leaves the choice to the caller.
    pub(super) mode: SslMode,
    verification: Verification,
    /// The file of trusted certificates. Without it, the system's CAs are trusted.
    trusted: Option<PemFile>,
    identity: Option<Identity>,
}

impl TlsSettings {
    /// Takes the settings out of the address. A file that the address doesn't name comes from the environment.
    pub(super) fn take_from(address: &mut Address<'_>) -> Result<TlsSettings, &'static str> {
        let (mode, verification) = match address.take("sslmode")?.as_deref() {
            Some("disable") => (SslMode::Disable, Verification::Full),
            Some("prefer") | None => (SslMode::Prefer, Verification::Full),
            Some("require" | "verify-full") => (SslMode::Require, Verification::Full),
            Some("verify-ca") => (SslMode::Require, Verification::CaOnly),
            Some(_) => return Err("sslmode must be disable, prefer, require, verify-ca or verify-full"),
        };
        let trusted = PemFile::named(address, "sslrootcert", "PGSSLROOTCERT")?;
        let trusted = trusted.filter(|file| file.path.as_os_str() != "system");
        if verification == Verification::CaOnly && trusted.is_none() {
            return Err("sslmode=verify-ca requires the server's own CA file in sslrootcert or PGSSLROOTCERT");
        }

        if address.take("sslpassword")?.is_some() {
            return Err("sslpassword isn't supported: decrypt the key with `openssl pkey`");
        }
        let certificate = PemFile::named(address, "sslcert", "PGSSLCERT")?;
        let key = PemFile::named(address, "sslkey", "PGSSLKEY")?;
        let identity = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(Identity { certificate, key }),
            (None, None) => None,
            _ => {
                return Err("a client certificate requires two settings: sslcert or PGSSLCERT, and sslkey or PGSSLKEY");
            }
        };
        Ok(TlsSettings { mode, verification, trusted, identity })
    }

    pub(super) fn has_client_certificate(&self) -> bool {
        self.identity.is_some()
    }

    /// Reads the files, and returns the configuration for a session in this mode. Blocks on the disk.
    pub(super) fn load(&self, mode: SslMode) -> Result<ClientConfig, Failure> {
        let builder = tls::client_builder();
        let provider = Arc::clone(builder.crypto_provider());
        let builder = match &self.trusted {
            Some(file) => {
                let algorithms = provider.signature_verification_algorithms;
                let verifier = Verifier::new(file.certificates()?, self.verification, algorithms);
                builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
            }
            // Plain text must also work on a machine that has no CAs.
            None if mode == SslMode::Disable => builder.with_root_certificates(RootCertStore::empty()),
            None => builder.with_root_certificates(tls::system_roots().map_err(Failure::usage)?),
        };
        let Some(identity) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let resolver = SingleCertAndKey::from(identity.load(&provider)?);
        Ok(builder.with_client_cert_resolver(Arc::new(resolver)))
    }
}

/// A client certificate, which its intermediate CAs may follow, and its private key.
struct Identity {
    certificate: PemFile,
    key: PemFile,
}

impl Identity {
    fn load(&self, provider: &CryptoProvider) -> Result<CertifiedKey, Failure> {
        let chain = self.certificate.certificates()?;
        let Ok(key) = provider.key_provider.load_private_key(self.key.private_key()?) else {
            return Err(self.key.invalid("the key must be ECDSA, Ed25519, or RSA with at least 2048 bits"));
        };

        // The library's own comparison refuses a certificate of X.509 version 1, which `openssl x509 -req` makes.
        let certified_key = match certificate::parse(&chain[0]) {
            Ok(parsed) => parsed.public_key().raw.to_vec(),
            Err(_) => return Err(self.certificate.invalid("the certificate is malformed")),
        };
        if key.public_key().is_some_and(|public_key| public_key[..] != certified_key[..]) {
            let setting = self.certificate.setting;
            return Err(self.key.invalid(format!("the key doesn't match the first certificate in {setting}")));
        }
        Ok(CertifiedKey::new(chain, key))
    }
}

struct PemFile {
    /// The parameter or the variable that names the file.
    setting: &'static str,
    path: PathBuf,
}

impl PemFile {
    /// Returns the file that the parameter names, or else the file that the variable names.
    fn named(
        address: &mut Address<'_>,
        parameter: &'static str,
        variable: &'static str,
    ) -> Result<Option<PemFile>, &'static str> {
        Ok(match address.take(parameter)? {
            Some(path) => Some(PemFile { setting: parameter, path: path.into() }),
            None => env::var_os(variable).map(|path| PemFile { setting: variable, path: path.into() }),
        })
    }

    /// Returns the file's certificates, of which there is at least one.
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Failure> {
        let pem = self.read()?;
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
        match certificates {
            Ok(certificates) if certificates.is_empty() => Err(self.invalid("the file contains no PEM certificate")),
            Ok(certificates) => Ok(certificates),
            Err(_) => Err(self.invalid("the file is not valid PEM")),
        }
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, Failure> {
        let pem = self.read()?;
        PrivateKeyDer::from_pem_slice(&pem)
            .map_err(|_| self.invalid("the file contains no unencrypted PEM private key"))
    }

    fn read(&self) -> Result<Vec<u8>, Failure> {
        let text = small_file::read_pem(&self.path);
        text.map(String::into_bytes).map_err(|error| self.invalid(format!("failed to read the file: {error}")))
    }

    fn invalid(&self, why: impl Display) -> Failure {
        Failure::usage(format!("{}: {why}", self.setting))
    }
}
