//! Reads the identity and the expiry from an X.509 certificate.

use jangbu_proto::{Malformed, identity::Identity};
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate};

/// A certificate that an accepted CA has signed and whose key the other end has proved to hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The identity that the certificate names. If it names none, the error is reported to each call, not at the
    /// handshake, so that the client learns the reason.
    pub identity: Result<Identity, Malformed>,
    /// When the certificate becomes valid, in seconds since the Unix epoch.
    pub valid_from_s: i64,
    /// When the certificate expires, in seconds since the Unix epoch.
    pub expires_at_s: i64,
}

/// Parses a certificate's period of validity and identity.
pub(super) fn certificate_info(certificate: &CertificateDer<'_>) -> Result<CertificateInfo, String> {
    let (_, certificate) = X509Certificate::from_der(certificate).map_err(|error| error.to_string())?;
    let valid_from_s = certificate.validity().not_before.timestamp();
    let expires_at_s = certificate.validity().not_after.timestamp();
    Ok(CertificateInfo { identity: identity(&certificate), valid_from_s, expires_at_s })
}

/// Returns the identity that a certificate names. Exactly one of its subject alternative names must be a `jangbu://`
/// URI.
fn identity(certificate: &X509Certificate<'_>) -> Result<Identity, Malformed> {
    let names = certificate.extensions().iter().filter_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => Some(&names.general_names),
        _ => None,
    });
    let mut identity_uris = names.flatten().filter_map(|name| match name {
        GeneralName::URI(uri) if Identity::has_scheme(uri) => Some(*uri),
        _ => None,
    });
    match (identity_uris.next(), identity_uris.next()) {
        (Some(uri), None) => Identity::from_uri(uri),
        (None, _) => Err(Malformed::new("certificate", "contains no identity: it has no jangbu://… URI")),
        (Some(_), Some(_)) => Err(Malformed::new("certificate", "contains more than one identity")),
    }
}
