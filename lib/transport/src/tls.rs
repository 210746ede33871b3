//! TLS 1.3 over another transport: both ends are authenticated before the first byte of a request is read.
//!
//! The handshake of an incoming connection is driven by its first read or write. So it happens in the connection's own
//! task, within the time limit for a connection's first bytes (`server`), and delays no other connection.
//!
//! Invariants
//! * A node is identified by its certificate, whatever its address; a client port is identified by its address.
//! * Credentials are only replaced by usable ones (`tls/credentials.rs`).
//! * After a CA was removed, no byte is read from or written to an end that only this CA had signed for:
//!   its connection fails at its next use, whichever end has opened it.
//!
//! Not here: what the holder of a certificate may do (`node/src/auth/authorization.rs`).

#[cfg(feature = "server")]
mod acceptor;
mod certificate;
mod credentials;
mod node_verifier;
#[cfg(feature = "server")]
mod rejections;
mod renewal;

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::{FutureExt, future::BoxFuture};
use jangbu_proto::identity::Identity;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{TlsConnector, TlsStream, rustls::pki_types::ServerName};

use crate::{Io, TokenSource, Transport};
pub use certificate::CertificateInfo;
pub use credentials::{CertificateFiles, ClientAuth, OwnName, TlsCredentials, TlsFileError, TlsFiles};
use node_verifier::{ExpectedNode, ExpectedServer};
#[cfg(feature = "server")]
pub use rejections::{HandshakeFault, RejectedHandshake};

/// A transport whose connections are encrypted.
#[derive(Clone)]
pub struct TlsTransport {
    inner: Arc<dyn Transport>,
    credentials: Arc<TlsCredentials>,
    expected: ExpectedServer,
    token: Option<TokenSource>,
    /// Whether servers also speak HTTP/1.1.
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only a server reads it"))]
    accepts_http1: bool,
}

impl TlsTransport {
    /// Returns a transport that connects to servers whose certificate names the host or address that is connected to.
    /// It reloads changed files for each new connection, and replaces a connection before its certificate expires.
    pub fn to_hosts(inner: Arc<dyn Transport>, credentials: Arc<TlsCredentials>) -> Self {
        Self { inner, credentials, expected: ExpectedServer::Host, token: None, accepts_http1: false }
    }

    /// Returns a transport that connects to the nodes of `cluster`.
    pub fn to_nodes(inner: Arc<dyn Transport>, credentials: Arc<TlsCredentials>, cluster: &str) -> Self {
        let expected = ExpectedServer::Node(ExpectedNode { cluster: cluster.to_owned(), identity: None });
        Self { inner, credentials, expected, token: None, accepts_http1: false }
    }

    /// Makes the calls over this transport send `token`: a fixed `Secret`, or [`TokenSource::file`].
    pub fn with_token(self, token: impl Into<TokenSource>) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// Makes the servers on this transport speak HTTP/1.1 as well as HTTP/2.
    pub fn accepting_http1(self) -> Self {
        Self { accepts_http1: true, ..self }
    }

    /// Returns when the certificate that new connections show expires, in seconds since the Unix epoch.
    pub fn expires_at_s(&self) -> Option<i64> {
        self.credentials.expires_at_s()
    }

    /// Returns a copy that connects only to the node with this id, and to no read replica. A transport made by
    /// [`Self::to_hosts`] is copied unchanged.
    pub fn to_node(&self, id: u64) -> Self {
        self.expecting(|cluster| Identity::Node { cluster, id })
    }

    /// Returns a copy that connects only to the read replica with this id.
    pub fn to_read_replica(&self, id: u64) -> Self {
        self.expecting(|cluster| Identity::Replica { cluster, id })
    }

    fn expecting(&self, identity_in: impl FnOnce(String) -> Identity) -> Self {
        let mut to_node = self.clone();
        if let ExpectedServer::Node(expected) = &mut to_node.expected {
            expected.identity = Some(identity_in(expected.cluster.clone()));
        }
        to_node
    }
}

impl Transport for TlsTransport {
    #[cfg(feature = "server")]
    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<crate::Listener>> {
        let listening = self.inner.listen(address);
        let credentials = self.credentials.clone();
        let accepts_http1 = self.accepts_http1;
        async move { Ok(acceptor::encrypt_all(listening.await?, credentials, accepts_http1)) }.boxed()
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        let connecting = self.inner.connect(address.clone());
        let credentials = self.credentials.clone();
        let expected = self.expected.clone();
        async move {
            // A node reloads its credentials and replaces its connections to peers itself.
            let is_client = matches!(expected, ExpectedServer::Host);
            if is_client {
                renewal::reload(&credentials);
            }
            let expires_at_s = credentials.expires_at_s();
            let config = credentials.loaded().client_config(&expected).map_err(io::Error::other)?;
            let name = server_name(&address)?;
            let io = TlsConnector::from(Arc::new(config)).connect(name, connecting.await?).await?;
            let state = State::Open(Box::new(TlsStream::Client(io)));
            let io: Io = Box::new(EncryptedIo { state, credentials: credentials.clone(), removals_count: 0 });
            match expires_at_s {
                Some(at_s) if is_client => Ok(Box::new(renewal::ExpiringIo::new(io, credentials, at_s)) as Io),
                _ => Ok(io),
            }
        }
        .boxed()
    }

    fn resolve(&self, address: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn token(&self) -> Option<&TokenSource> {
        self.token.as_ref()
    }
}

/// Returns the host of an address (host:port), as the name that a certificate must have.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    ServerName::try_from(host).map_err(io::Error::other)
}

/// One end of an encrypted connection.
struct EncryptedIo {
    state: State,
    credentials: Arc<TlsCredentials>,
    /// The credentials' count of removed CAs when the other end was last verified. It starts at 0, because a
    /// removal may overlap the handshake.
    removals_count: u64,
}

enum State {
    /// The handshake is in progress. Only a server's end has this state.
    #[cfg(feature = "server")]
    Handshake(acceptor::Handshake),
    Open(Box<TlsStream<Io>>),
    Failed,
}

impl EncryptedIo {
    /// Returns the encrypted stream, after completing the handshake if necessary. Fails if the handshake does, or if
    /// the other end is no longer trusted.
    #[cfg_attr(not(feature = "server"), expect(unused_variables, reason = "a client's end is open from the start"))]
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<Io>>>> {
        #[cfg(feature = "server")]
        if let State::Handshake(handshake) = &mut self.state {
            match ready!(handshake.poll(cx)) {
                Ok(stream) => self.state = State::Open(Box::new(stream)),
                Err(error) => {
                    self.state = State::Failed;
                    return Poll::Ready(Err(error));
                }
            }
        }

        self.close_if_untrusted();
        Poll::Ready(match &mut self.state {
            State::Open(stream) => Ok(Pin::new(&mut **stream)),
            _ => Err(io::ErrorKind::NotConnected.into()),
        })
    }

    /// Verifies the other end again if a CA was removed since the last check, and closes the connection if that
    /// fails.
    ///
    /// No alert is sent. The other end sees a lost connection, and retries its calls on a new one.
    fn close_if_untrusted(&mut self) {
        let removals_count = self.credentials.removals_count();
        if removals_count == self.removals_count {
            return;
        }
        self.removals_count = removals_count;

        if let State::Open(stream) = &self.state
            && let Err(error) = self.credentials.loaded().verify_other_end(stream)
        {
            tracing::info!(%error, "connection closed: the remote certificate is no longer trusted");
            self.state = State::Failed;
        }
    }
}

impl AsyncRead for EncryptedIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_read(cx, buf)
    }
}

impl AsyncWrite for EncryptedIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_flush(cx)
    }

    /// Shuts TLS down. Before the handshake is complete, and after a failure, there is nothing to shut down.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Open(stream) => Pin::new(&mut **stream).poll_shutdown(cx),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}
