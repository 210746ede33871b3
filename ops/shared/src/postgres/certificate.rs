//! Verifies a server's certificate against a file of trusted certificates.
//!
//! The usual OpenSSL commands make certificates that the web's rules refuse: a self-signed one is marked as an
//! authority, and has its host only in the common name. So a certificate that is itself in the file needs no chain. Any
//! other follows the web's rules.
//!
//! Invariants
//! * Every certificate must be valid now and name the host, and the server must prove that it has the private key.

use std::{io, net::IpAddr, path::Path, sync::Arc};

use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName};

use crate::tls::{self, Trust};

/// Returns a configuration for TLS 1.3 that trusts only the authorities and the servers in a PEM file.
pub(super) fn tls_trusting(path: &Path) -> io::Result<ClientConfig> {
    let pem = std::fs::read(path)?;
    let trusted: Vec<_> = CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>().map_err(io::Error::other)?;
    if trusted.is_empty() {
        return Err(io::Error::other("the file has no certificate in PEM"));
    }
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(trusted.iter().filter(|certificate| is_authority(certificate)).cloned());

    let mut config = tls::client_config(Trust::Nothing).map_err(std::io::Error::other)?;
    let algorithms = config.crypto_provider().signature_verification_algorithms;
    config.dangerous().set_certificate_verifier(Arc::new(Verifier { trusted, authorities, algorithms }));
    Ok(config)
}

#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    authorities: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.trusted.contains(certificate) {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.authorities,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            verify_server_name(&parsed, host)?;
            return Ok(ServerCertVerified::assertion());
        }

        let certificate = parse(certificate)?;
        let now = now.as_secs().cast_signed();
        if now < certificate.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > certificate.validity().not_after.timestamp() {
            return Err(CertificateError::Expired.into());
        }
        if !host_names(&certificate)?.iter().any(|name| covers(name, host)) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // The library's own parser refuses a certificate of X.509 version 1.
        let certificate = parse(certificate)?;
        let public_key = certificate.public_key().raw.into();
        verify_tls13_signature_with_raw_key(message, &public_key, signature, &self.algorithms)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Returns whether a trusted certificate may vouch for others. An old root has no extension that says so, but is
/// self-issued.
fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    let Ok(certificate) = parse(certificate) else { return false };
    match certificate.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        Ok(None) => certificate.subject() == certificate.issuer(),
        Err(_) => false,
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed)
}

/// Returns the hosts of a certificate: its subject alternative names or, without that extension, its common names.
fn host_names(certificate: &X509Certificate<'_>) -> Result<Vec<String>, Error> {
    let Some(extension) = certificate.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)? else {
        let common_names = certificate.subject().iter_common_name();
        return Ok(common_names.filter_map(|name| name.as_str().ok()).map(String::from).collect());
    };
    let host_name = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_string()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    };
    Ok(extension.value.general_names.iter().filter_map(host_name).collect())
}

/// Returns whether a certificate's name matches the host. A leading `*` matches the first label of a DNS name.
fn covers(name: &str, host: &ServerName<'_>) -> bool {
    match (name.strip_prefix("*."), host) {
        (Some(domain), ServerName::DnsName(host)) => {
            host.as_ref().split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
        }
        _ => name.eq_ignore_ascii_case(&host.to_str()),
    }
}
