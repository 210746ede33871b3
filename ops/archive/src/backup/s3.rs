//! HTTP client for S3-compatible services, on hyper and rustls.
//!
//! `object_store` signs requests, parses responses and retries. Its own HTTP client would link TLS 1.2 into every binary of the
//! workspace, so it is given this one.
//!
//! Configured by the usual variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION, AWS_ENDPOINT, or
//! by the machine's role.
//!
//! Invariants
//! * TLS 1.3 with the system's certificate authorities. Plain text only if AWS_ALLOW_HTTP=true.
//!
//! Not here: what is stored (`repository.rs`).

use std::{
    io,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::Uri;
use http_body_util::BodyExt as _;
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connected, Connection},
    },
    rt::{TokioExecutor, TokioIo},
};
use object_store::{
    ClientConfigKey, ClientOptions,
    aws::AmazonS3Builder,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
    },
    path,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, RootCertStore, crypto::ring, pki_types::ServerName, version::TLS13},
};

use super::storage::Storage;

/// For a call with its whole response: 8 MiB at 140 KB/s.
const CALL_LIMIT: Duration = Duration::from_secs(60);

const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// `named`: BUCKET, or BUCKET/PREFIX.
pub fn bucket(named: &str) -> Result<Storage, object_store::Error> {
    let (bucket, prefix) = named.split_once('/').unwrap_or((named, ""));
    let prefix = path::Path::parse(prefix)?;
    let builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_http_connector(Connector);
    // Not every service that speaks S3 can delete many objects in one call.
    let builder = builder.with_disable_bulk_delete(true);
    Ok(Storage::Bucket { store: Arc::new(builder.build()?), prefix })
}

#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let plain_allowed = options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true");
        let tls = tls().map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })?;
        let dialer = Dialer { tls: Arc::new(tls).into(), plain_allowed };
        Ok(HttpClient::new(HttpClientService(Client::builder(TokioExecutor::new()).build(dialer))))
    }
}

fn tls() -> io::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    // A certificate that can't be parsed is not trusted.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    #[expect(deprecated, reason = "ring has no post-quantum key exchange; see \"Not defended\" in docs/security.md")]
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_protocol_versions(&[&TLS13]).map_err(io::Error::other)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Opens TCP and TLS connections.
#[derive(Clone)]
struct Dialer {
    tls: TlsConnector,
    plain_allowed: bool,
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
    async fn dial(&self, uri: &Uri) -> io::Result<Stream> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_tls = uri.scheme_str() == Some("https");
        if !is_tls && !self.plain_allowed {
            return Err(io::Error::other(format!(
                "{host} would be reached in plain text (http): set AWS_ALLOW_HTTP=true to allow that"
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

struct HttpClientService(Client<Dialer, HttpRequestBody>);

impl std::fmt::Debug for HttpClientService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HttpClientService")
    }
}

#[async_trait::async_trait]
impl HttpService for HttpClientService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let answered = async {
            let response = self.0.request(request).await.map_err(|error| {
                let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
                HttpError::new(kind, io::Error::other(root(&error)))
            })?;
            let (parts, body) = response.into_parts();
            let body = body.collect().await.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?;
            Ok(HttpResponse::from_parts(parts, body.to_bytes().into()))
        };
        timeout(CALL_LIMIT, answered).await.map_err(|late| HttpError::new(HttpErrorKind::Timeout, late))?
    }
}

/// The root cause: the outermost error says only "client error".
fn root(error: &dyn std::error::Error) -> String {
    let mut root = error;
    while let Some(source) = root.source() {
        root = source;
    }
    root.to_string()
}

trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for S {}

/// A connection, encrypted or not.
type Stream = Box<dyn ReadWrite>;

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
