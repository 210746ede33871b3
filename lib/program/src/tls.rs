//! The TLS settings of connections to other systems, such as buckets, webhooks, databases and identity providers.
//!
//! These connections allow TLS 1.2 and 1.3, because many load balancers and managed services offer nothing newer.
//!
//! Not here: Jangbu's own ports, which allow only TLS 1.3 (`lib/transport/src/tls.rs`).

use std::{env, path::Path, sync::Arc};

use tokio_rustls::rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, pem::PemObject as _},
    version::{TLS12, TLS13},
};

use crate::{failure::Failure, small_file};

/// The CAs by which a server's certificate is verified.
#[derive(Debug, Clone, Copy)]
pub enum Trust<'a> {
    /// The system's CAs, or those that the variables `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
    System,
    /// Only the CAs in this PEM file.
    File(&'a Path),
    /// No CA, for a client that uses only plain text.
    Nothing,
}

/// Returns a configuration without a client certificate. Fails if a file of CAs can't be read, or has no certificate.
pub fn client_config(trust: Trust<'_>) -> Result<ClientConfig, Failure> {
    let roots = match trust {
        Trust::System => system_roots().map_err(Failure::usage)?,
        Trust::File(path) => roots_in(path)?,
        Trust::Nothing => RootCertStore::empty(),
    };
    Ok(client_builder().with_root_certificates(roots).with_no_client_auth())
}

/// Begins a configuration, for a caller that has its own verifier or a client certificate.
pub(crate) fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&TLS13, &TLS12])
        .expect("the provider has cipher suites for both versions")
}

/// Returns the CAs of [`Trust::System`]. Fails if `SSL_CERT_FILE` names a file without a certificate.
pub(crate) fn system_roots() -> Result<RootCertStore, String> {
    // The library would skip such a file, or a certificate after a byte order mark. Each connection would then fail
    // with "unknown issuer".
    let mut roots = RootCertStore::empty();
    let file = env::var_os("SSL_CERT_FILE").unwrap_or_default();
    if !file.is_empty() {
        roots = roots_in(Path::new(&file)).map_err(|failure| format!("SSL_CERT_FILE: {failure}"))?;
    }
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Ok(roots)
}

/// Reads the CAs of a PEM file. A bundle may include old certificates that rustls can't parse, which aren't trusted.
fn roots_in(path: &Path) -> Result<RootCertStore, Failure> {
    let pem = small_file::read_pem(path)?;
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| Failure::usage(format!("{} is not a valid PEM file", path.display())))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(Failure::usage(format!("{} contains no certificate (PEM)", path.display())));
    }
    Ok(roots)
}
