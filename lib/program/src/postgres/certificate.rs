//! Verifies a server's certificate against a file of trusted certificates.
//!
//! The usual OpenSSL commands make certificates that the web's rules refuse: a self-signed one is marked as a
//! CA, and has its host only in the common name. So a certificate that is itself in the file needs no chain. Any
//! other follows the web's rules, except that `verify-ca` also takes X.509 version 1 directly from a CA in the file.
//!
//! Invariants
//! * Every certificate must be valid now, and the server must prove that it has the private key.
//! * Every certificate must name the host, except with `Verification::CaOnly`.

use std::net::IpAddr;

use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime},
    server::ParsedCertificate,
    sign::public_key_to_spki,
};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, x509::X509Version};

/// What a server's certificate must prove.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Verification {
    /// The certificate is trusted, and names the host.
    Full,
    /// The certificate is trusted, whatever it names. This is `sslmode=verify-ca`.
    CaOnly,
}

/// A verifier that trusts only the CAs and the servers of one file.
#[derive(Debug)]
pub(super) struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    verification: Verification,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(
        trusted: Vec<CertificateDer<'static>>,
        verification: Verification,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Verifier {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().filter(|certificate| is_ca(certificate)).cloned());
        Verifier { trusted, roots, verification, algorithms }
    }

    /// Returns whether a certificate has X.509 version 1, and a CA in the file has signed it. The library refuses that
    /// version, which has no extensions that could restrict the certificate's use.
    fn has_issued_version_1(&self, certificate: &CertificateDer<'_>) -> bool {
        let Ok(certificate) = parse(certificate) else { return false };
        if certificate.version() != X509Version::V1 {
            return false;
        }
        let message: &[u8] = certificate.tbs_certificate.as_ref();
        let signature: &[u8] = &certificate.signature_value.data;
        for ca in self.trusted.iter().filter(|trusted| is_ca(trusted)) {
            let Ok(ca) = parse(ca) else { continue };
            let is_issuer = ca.subject().as_raw() == certificate.issuer().as_raw();
            if is_issuer && has_signed(&ca, message, signature, self.algorithms.all) {
                return true;
            }
        }
        false
    }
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
        let checks_name = self.verification == Verification::Full;
        let is_trusted_directly =
            self.trusted.contains(certificate) || (!checks_name && self.has_issued_version_1(certificate));
        if !is_trusted_directly {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
            if checks_name {
                verify_server_name(&parsed, host)?;
            }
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
        if checks_name && !host_names(&certificate)?.iter().any(|name| covers(name, host)) {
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
        // For TLS 1.2, the library has no function that takes a raw key, as a certificate of version 1 needs.
        let certificate = parse(certificate)?;
        for (scheme, algorithms) in self.algorithms.mapping {
            if *scheme == signature.scheme && has_signed(&certificate, message, signature.signature(), algorithms) {
                return Ok(HandshakeSignatureValid::assertion());
            }
        }
        Err(CertificateError::BadSignature.into())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Returns whether a certificate's key has signed the message, by one of the algorithms that fit this type of key.
fn has_signed(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let key_info = signer.public_key();
    let key: &[u8] = &key_info.subject_public_key.data;
    algorithms.iter().any(|algorithm| {
        let fitting_key_info = public_key_to_spki(&algorithm.public_key_alg_id(), key);
        fitting_key_info[..] == *key_info.raw && algorithm.verify_signature(key, message, signature).is_ok()
    })
}

/// Returns whether a trusted certificate may vouch for others. An old root has no extension that says so, but is
/// self-issued.
fn is_ca(certificate: &CertificateDer<'_>) -> bool {
    let Ok(certificate) = parse(certificate) else { return false };
    match certificate.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        Ok(None) => certificate.subject() == certificate.issuer(),
        Err(_) => false,
    }
}

pub(super) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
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

#[cfg(test)]
mod tests {
    use rcgen::SigningKey as _;

    use super::*;

    #[test]
    fn a_signature_holds_only_for_its_key_and_its_message() {
        let algorithms = crate::tls::client_builder().crypto_provider().signature_verification_algorithms.all;
        let own = rcgen::generate_simple_self_signed(["db".to_owned()]).unwrap();
        let other = rcgen::generate_simple_self_signed(["db".to_owned()]).unwrap();
        let signature = own.signing_key.sign(b"handshake").unwrap();

        assert!(has_signed(&parse(own.cert.der()).unwrap(), b"handshake", &signature, algorithms));
        assert!(!has_signed(&parse(own.cert.der()).unwrap(), b"another", &signature, algorithms));
        assert!(!has_signed(&parse(other.cert.der()).unwrap(), b"handshake", &signature, algorithms));
    }
}
