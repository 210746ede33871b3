//! The server's end of a TLS handshake.

use std::{
    future, io,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::{FutureExt, StreamExt};
use jangbu_proto::Malformed;
use tokio_rustls::{Accept, TlsAcceptor, TlsStream};

use super::{
    EncryptedIo, State, TlsCredentials,
    certificate::{CertificateInfo, certificate_info},
    rejections::Rejections,
};
use crate::{ConnectionInfo, Incoming, Io, Listener, log_rate_limit::LogRateLimit};

/// Wraps each connection of a listener in TLS. The handshake begins at the connection's first use.
pub(super) fn encrypt_all(listener: Listener, credentials: Arc<TlsCredentials>, accepts_http1: bool) -> Listener {
    let log_rate_limit = Arc::new(LogRateLimit::default());
    let encrypt =
        move |incoming| future::ready(encrypted(&credentials, accepts_http1, incoming, log_rate_limit.clone()));
    Listener { address: listener.address, incoming: listener.incoming.filter_map(encrypt).boxed() }
}

/// Wraps an accepted connection in TLS, without beginning the handshake. Returns `None` if the credentials have no
/// certificate of their own, and so can only be used by clients.
fn encrypted(
    credentials: &Arc<TlsCredentials>,
    accepts_http1: bool,
    Incoming { io, info }: Incoming,
    log_rate_limit: Arc<LogRateLimit>,
) -> Option<Incoming> {
    let loaded = credentials.loaded();
    let configs = loaded.server.as_ref()?;
    let config = if accepts_http1 { configs.with_http1.clone() } else { configs.http2.clone() };
    let accept = Box::new(TlsAcceptor::from(config).accept(io));
    let rejections = credentials.server.rejections.clone();
    let state = State::Handshake(Handshake { accept, info: info.clone(), rejections, log_rate_limit });
    let io = Box::new(EncryptedIo { state, credentials: credentials.clone(), removals_count: 0 });
    Some(Incoming { io, info })
}

/// A handshake in progress.
pub(super) struct Handshake {
    accept: Box<Accept<Io>>,
    info: ConnectionInfo,
    rejections: Rejections,
    /// The limit on logging failed handshakes, which all connections of the listener share.
    log_rate_limit: Arc<LogRateLimit>,
}

impl Handshake {
    /// Continues the handshake. At its end, records the client's certificate or reports the failure.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<TlsStream<Io>>> {
        let accepted = ready!(self.accept.poll_unpin(cx)).map(TlsStream::Server);
        match &accepted {
            Ok(stream) => self.info.set_certificate(client_certificate(stream)),
            Err(error) => {
                self.rejections.report_error(error);
                if let Some(suppressed) = self.log_rate_limit.acquire() {
                    let from = self.info.address();
                    tracing::info!(?from, %error, suppressed, "connection refused: TLS handshake failed");
                }
            }
        }
        Poll::Ready(accepted)
    }
}

/// Describes the certificate that the client has shown, if any. One that can't be parsed has an error as its identity.
fn client_certificate(stream: &TlsStream<Io>) -> Option<CertificateInfo> {
    let (_, session) = stream.get_ref();
    let certificate = session.peer_certificates()?.first()?;
    let unreadable = |message| CertificateInfo {
        identity: Err(Malformed::new("certificate", message)),
        valid_from_s: 0,
        expires_at_s: 0,
    };
    Some(certificate_info(certificate).unwrap_or_else(unreadable))
}
