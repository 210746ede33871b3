//! Opens connections to other systems, for an HTTP client on hyper and rustls.
//!
//! The usual HTTP clients would switch on TLS 1.2 in every binary of the workspace, the node included.

use std::{
    io,
    path::Path,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::Uri;
use http_body::Body;
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connected, Connection},
    },
    rt::{TokioExecutor, TokioIo},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::ring,
        pki_types::{CertificateDer, ServerName},
        version::TLS13,
    },
};

const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// TLS 1.3, trusting the system's certificate authorities, or those that SSL_CERT_FILE names.
pub fn tls() -> io::Result<ClientConfig> {
    tls_trusting(rustls_native_certs::load_native_certs().certs)
}

/// TLS 1.3, trusting only the certificate authorities of a PEM file.
pub fn tls_with_ca(path: &Path) -> io::Result<ClientConfig> {
    let loaded = rustls_native_certs::load_certs_from_paths(Some(path), None);
    match loaded.errors.into_iter().next() {
        Some(error) => Err(io::Error::other(error)),
        None => tls_trusting(loaded.certs),
    }
}

fn tls_trusting(authorities: Vec<CertificateDer<'static>>) -> io::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    // A certificate that can't be parsed is not trusted.
    roots.add_parsable_certificates(authorities);
    #[expect(deprecated, reason = "ring has no post-quantum key exchange; see \"Not defended\" in docs/security.md")]
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_protocol_versions(&[&TLS13]).map_err(io::Error::other)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Opens TCP and TLS connections.
#[derive(Clone)]
pub struct Dialer {
    tls: TlsConnector,
    plain_text_advice: Option<&'static str>,
}

impl tower::Service<Uri> for Dialer {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<Stream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move {
            let dialled = timeout(CONNECT_LIMIT, dialer.dial(&uri)).await;
            dialled.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?.map(TokioIo::new)
        })
    }
}

impl Dialer {
    /// With `plain_text_advice`, `http` is refused, and the error says how to allow it.
    pub fn new(plain_text_advice: Option<&'static str>) -> io::Result<Dialer> {
        Ok(Dialer { tls: Arc::new(tls()?).into(), plain_text_advice })
    }

    /// An HTTP/1.1 client that keeps its connections, and follows no redirects.
    pub fn client<B: Body<Data: Send> + Send>(self) -> Client<Dialer, B> {
        Client::builder(TokioExecutor::new()).build(self)
    }

    async fn dial(&self, uri: &Uri) -> io::Result<Stream> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_tls = uri.scheme_str() == Some("https");
        if let Some(advice) = self.plain_text_advice.filter(|_| !is_tls) {
            return Err(io::Error::other(format!(
                "{host} would be reached in plain text (http): {advice} to allow that"
            )));
        }
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let stream = TcpStream::connect((host.as_str(), port)).await?;
        stream.set_nodelay(true)?;
        if !is_tls {
            return Ok(Box::new(stream));
        }
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        Ok(Box::new(self.tls.connect(name, stream).await?))
    }
}

/// The root cause: the outermost error says only "client error".
pub fn root_cause(error: &dyn std::error::Error) -> String {
    let mut root = error;
    while let Some(source) = root.source() {
        root = source;
    }
    root.to_string()
}

pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for S {}

/// A connection, encrypted or not.
pub type Stream = Box<dyn ReadWrite>;

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
