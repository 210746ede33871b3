//! The TLS configurations of incoming connections.

use std::sync::Arc;

use tokio_rustls::rustls::{
    Error as TlsError, RootCertStore, ServerConfig,
    server::{NoServerSessionStorage, WebPkiClientVerifier},
    version::TLS13,
};

use super::{ALPN, ClientAuth, Own, ServerSettings, provider};
use crate::tls::rejections::ReportingVerifier;

/// The name of HTTP/1.1, which a server may offer as well.
const ALPN_HTTP1: &[u8] = b"http/1.1";

pub(crate) struct ServerConfigs {
    /// The configuration of a server that speaks only HTTP/2.
    pub(crate) http2: Arc<ServerConfig>,
    /// The configuration of a server that also speaks HTTP/1.1.
    pub(crate) with_http1: Arc<ServerConfig>,
}

impl ServerConfigs {
    pub(super) fn new(own: &Own, ca: Arc<RootCertStore>, server: &ServerSettings) -> Result<Self, String> {
        let http2 = server_config(own, ca, server)?;
        let mut with_http1 = http2.clone();
        with_http1.alpn_protocols.push(ALPN_HTTP1.to_vec());
        Ok(Self { http2: Arc::new(http2), with_http1: Arc::new(with_http1) })
    }
}

/// Builds the configuration of incoming connections: TLS 1.3, HTTP/2, client certificates from `ca`, and no
/// session resumption.
fn server_config(own: &Own, ca: Arc<RootCertStore>, server: &ServerSettings) -> Result<ServerConfig, String> {
    let verifier = WebPkiClientVerifier::builder_with_provider(ca, provider());
    let verifier = match server.client_auth {
        ClientAuth::Required => verifier,
        ClientAuth::Optional => verifier.allow_unauthenticated(),
    };
    let inner = verifier.build().map_err(|error| error.to_string())?;
    let verifier = Arc::new(ReportingVerifier { inner, rejections: server.rejections.clone() });

    let text = |error: TlsError| error.to_string();
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).map_err(text)?;
    let builder = builder.with_client_cert_verifier(verifier);
    let mut config = builder.with_single_cert(own.chain.clone(), own.key.clone_key()).map_err(text)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
