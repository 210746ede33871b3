//! Reports the TLS handshakes that a server has rejected, and the identity that each rejected certificate claims.

use std::{io, sync::Arc};

use jangbu_proto::identity::Identity;
use tokio::sync::broadcast;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error as TlsError, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};

use super::certificate::certificate_info;

/// The most reports that wait for their receiver. Further reports replace the oldest ones.
const WAITING_MAX: usize = 256;

/// A handshake that has failed at the server's end.
#[derive(Debug, Clone)]
pub struct RejectedHandshake {
    pub fault: HandshakeFault,
    /// The identity in the rejected certificate. It isn't authenticated.
    pub claimed_identity: Option<Identity>,
}

/// Why a handshake has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandshakeFault {
    /// The client's certificate has expired, or isn't valid yet.
    Expired,
    UntrustedCertificate,
    NoCertificate,
    /// The client has aborted the handshake, usually because it doesn't accept the server's certificate.
    AbortedByClient,
    /// The client doesn't speak TLS 1.3, or has closed the connection.
    Protocol,
}

impl HandshakeFault {
    pub const ALL: [Self; 5] =
        [Self::Expired, Self::UntrustedCertificate, Self::NoCertificate, Self::AbortedByClient, Self::Protocol];

    /// Returns the fault's name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::UntrustedCertificate => "untrusted_certificate",
            Self::NoCertificate => "no_certificate",
            Self::AbortedByClient => "aborted_by_client",
            Self::Protocol => "protocol",
        }
    }
}

/// The channel on which a server reports its rejected handshakes. Clones share the channel.
#[derive(Debug, Clone)]
pub(super) struct Rejections(broadcast::Sender<RejectedHandshake>);

impl Default for Rejections {
    fn default() -> Self {
        Self(broadcast::Sender::new(WAITING_MAX))
    }
}

impl Rejections {
    pub(super) fn subscribe(&self) -> broadcast::Receiver<RejectedHandshake> {
        self.0.subscribe()
    }

    /// Reports a failed handshake, unless [`ReportingVerifier`] has reported it.
    pub(super) fn report_error(&self, error: &io::Error) {
        let fault = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(TlsError::InvalidCertificate(_)) => return,
            Some(TlsError::NoCertificatesPresented) => HandshakeFault::NoCertificate,
            Some(TlsError::AlertReceived(_)) => HandshakeFault::AbortedByClient,
            _ => HandshakeFault::Protocol,
        };
        self.report(fault, None);
    }

    fn report(&self, fault: HandshakeFault, claimed_identity: Option<Identity>) {
        // A port without a subscriber needs no reports.
        let _ = self.0.send(RejectedHandshake { fault, claimed_identity });
    }
}

/// Reports the certificates that another verifier rejects. The error of a handshake doesn't include the certificate.
#[derive(Debug)]
pub(super) struct ReportingVerifier {
    pub(super) inner: Arc<dyn ClientCertVerifier>,
    pub(super) rejections: Rejections,
}

impl ClientCertVerifier for ReportingVerifier {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        self.inner.verify_client_cert(certificate, intermediates, now).inspect_err(|error| {
            let fault = match error {
                TlsError::InvalidCertificate(
                    CertificateError::Expired
                    | CertificateError::ExpiredContext { .. }
                    | CertificateError::NotValidYet
                    | CertificateError::NotValidYetContext { .. },
                ) => HandshakeFault::Expired,
                _ => HandshakeFault::UntrustedCertificate,
            };
            let claimed_identity = certificate_info(certificate).ok().and_then(|info| info.identity.ok());
            self.rejections.report(fault, claimed_identity);
        })
    }

    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
