//! Verifies a node's certificate by the identity in it instead of the address, because a node's address may change.

use std::{fmt, io, sync::Arc};

use jangbu_proto::identity::Identity;
use tokio_rustls::rustls::{
    self, CertificateError, DigitallySignedStruct, Error as TlsError, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::certificate::certificate_info;

/// Which server a connection must reach.
#[derive(Debug, Clone)]
pub(super) enum ExpectedServer {
    /// The server's certificate must name the host that was connected to.
    Host,
    /// The server's certificate must name this node.
    Node(ExpectedNode),
}

/// A node of this cluster, whatever its address.
#[derive(Debug, Clone)]
pub(super) struct ExpectedNode {
    pub(super) cluster: String,
    /// The node's identity, or `None` if any node of the cluster is accepted, even a read replica.
    pub(super) identity: Option<Identity>,
}

impl ExpectedNode {
    fn accepts(&self, shown: &Identity) -> bool {
        match &self.identity {
            Some(expected) => shown == expected,
            None => {
                matches!(shown, Identity::Node { .. } | Identity::Replica { .. }) && shown.cluster() == self.cluster
            }
        }
    }
}

impl fmt::Display for ExpectedNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.identity {
            Some(Identity::Node { id, .. }) => write!(f, "node {id} of cluster {}", self.cluster),
            Some(other) => write!(f, "{other}"),
            None => write!(f, "a node of cluster {}", self.cluster),
        }
    }
}

#[derive(Debug)]
pub(super) struct NodeVerifier {
    ca: Arc<RootCertStore>,
    expected: ExpectedNode,
    provider: Arc<CryptoProvider>,
}

impl NodeVerifier {
    pub(super) fn new(ca: Arc<RootCertStore>, expected: ExpectedNode, provider: Arc<CryptoProvider>) -> Self {
        Self { ca, expected, provider }
    }
}

impl ServerCertVerifier for NodeVerifier {
    /// Accepts a certificate that a trusted CA has signed and that names the expected node. The host name is
    /// ignored.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.ca, intermediates, now, algorithms)?;

        match certificate_info(end_entity).map_err(TlsError::General)?.identity {
            Ok(shown) if self.expected.accepts(&shown) => Ok(ServerCertVerified::assertion()),
            Ok(other) => Err(rejected(format!("expected {}, but the certificate belongs to {other}", self.expected))),
            Err(malformed) => Err(rejected(malformed.to_string())),
        }
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(TlsError::General("TLS 1.2 is not supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn rejected(message: String) -> TlsError {
    TlsError::InvalidCertificate(CertificateError::Other(rustls::OtherError(Arc::new(io::Error::other(message)))))
}
