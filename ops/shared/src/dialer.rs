//! Opens connections to other systems, for an HTTP client on hyper and rustls.
//!
//! The usual HTTP clients would switch on TLS 1.2 in every binary of the workspace, the node included.

use std::{
    io,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response, Uri};
use http_body::Body;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connected, Connection, proxy::Tunnel},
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
        crypto::aws_lc_rs,
        pki_types::{CertificateDer, ServerName, pem::PemObject as _},
        version::TLS13,
    },
};

use crate::failure::{Failure, Kind};

const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// Returns a configuration for TLS 1.3 that trusts the system's certificate authorities, or those that SSL_CERT_FILE
/// names.
pub fn tls() -> io::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    // A certificate that can't be parsed is not trusted.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    tls_with_roots(roots)
}

fn tls_with_roots(roots: RootCertStore) -> io::Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_protocol_versions(&[&TLS13]).map_err(io::Error::other)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Opens TCP and TLS connections.
#[derive(Clone)]
pub struct Dialer {
    tls: TlsConnector,
    /// If this is set, `http` is refused, and this text tells the user how to allow it.
    plain_text_advice: Option<&'static str>,
    proxy: Option<Proxy>,
}

/// An HTTP proxy that opens tunnels with `CONNECT`.
#[derive(Clone)]
pub struct Proxy {
    /// The proxy's URL has no credentials, so errors may name it.
    pub url: Uri,
    /// The value of the header `Proxy-Authorization`.
    pub authorization: Option<HeaderValue>,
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
    /// Returns a dialer without a proxy. If `plain_text_advice` is given, `http` is refused with that advice on how to
    /// allow it.
    pub fn new(plain_text_advice: Option<&'static str>) -> io::Result<Dialer> {
        Ok(Dialer { tls: Arc::new(tls()?).into(), plain_text_advice, proxy: None })
    }

    /// Returns a dialer without a proxy that trusts only these certificate authorities (PEM).
    pub fn trusting(authorities: &[u8]) -> io::Result<Dialer> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(authorities) {
            roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
        }
        Ok(Dialer { tls: Arc::new(tls_with_roots(roots)?).into(), plain_text_advice: None, proxy: None })
    }

    /// Sets the proxy of all connections. TLS still ends at the destination.
    pub fn with_proxy(self, proxy: Option<Proxy>) -> Dialer {
        Dialer { proxy, ..self }
    }

    /// Returns an HTTP/1.1 client that keeps its connections, and follows no redirects.
    pub fn client<B: Body<Data: Send> + Send>(self) -> Client<Dialer, B> {
        Client::builder(TokioExecutor::new()).build(self)
    }

    /// Connects to a URI's host, directly or through the proxy. For `https`, also completes the TLS handshake.
    async fn dial(&self, uri: &Uri) -> io::Result<Stream> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_tls = uri.scheme_str() == Some("https");
        if !is_tls && let Some(advice) = self.plain_text_advice {
            return Err(io::Error::other(format!(
                "{host} would be reached in plain text (http): {advice} to allow that"
            )));
        }

        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let stream: Stream = match &self.proxy {
            Some(proxy) => self.open_tunnel(proxy, uri).await?,
            None => {
                let stream = TcpStream::connect((host.as_str(), port)).await?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
        };
        if !is_tls {
            return Ok(stream);
        }
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        Ok(Box::new(self.tls.connect(name, stream).await?))
    }

    async fn open_tunnel(&self, proxy: &Proxy, destination: &Uri) -> io::Result<Stream> {
        let mut tunnel = Tunnel::new(proxy.url.clone(), self.clone().with_proxy(None));
        if let Some(authorization) = &proxy.authorization {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        match tower::Service::call(&mut tunnel, destination.clone()).await {
            Ok(stream) => Ok(stream.into_inner()),
            Err(error) => Err(io::Error::other(format!("proxy {}: {}", proxy.url, root_cause(&error)))),
        }
    }
}

/// Sends a request, and returns its whole response whatever the status is. Fails if the response has more than
/// `bytes_max` bytes, or takes longer than `limit`.
pub async fn exchange(
    client: &Client<Dialer, Full<Bytes>>,
    request: Request<Full<Bytes>>,
    bytes_max: usize,
    limit: Duration,
) -> Result<Response<Bytes>, Failure> {
    let url = request.uri().clone();
    let failed = |why: String| Failure::new(Kind::Unavailable, format!("{url}: {why}"));
    let exchange = async {
        let response = client.request(request).await.map_err(|error| failed(root_cause(&error)))?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, bytes_max).collect().await;
        Ok(Response::from_parts(head, body.map_err(|error| failed(error.to_string()))?.to_bytes()))
    };
    timeout(limit, exchange).await.map_err(|_| failed("no response in time".into()))?
}

/// Returns the message of an error's innermost source. The HTTP client's outermost error says only "client error".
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
