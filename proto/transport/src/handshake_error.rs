//! Explains to a client why its connection failed, in words that say what to do.
//!
//! In TLS 1.3 the client believes that it is connected before the node has checked its certificate. The node's refusal arrives as
//! an alert in the middle of the first call, and HTTP/2 turns it into "transport error". So the connection records the alert for
//! its channel, and the channel puts it into the error of the call.
//!
//! The same holds for a node that is called in plain text and speaks TLS: its alert is no HTTP/2.
//!
//! Invariants
//! * A call's error says that nothing was done ([`HandshakeRefused`]) only if each connection of its channel so far was
//!   refused before the node's first byte. Otherwise only the message changes, never the code: the call may have
//!   reached the node by an earlier connection.
//!
//! Not here: calls that an authorizer refuses, which are answered with a status (`auth`).

use std::{
    error::Error,
    io, iter, mem,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::{AlertDescription as Alert, CertificateError, Error as TlsError};
use tonic::{ConnectError, Status, transport};

use crate::Io;

/// The first byte of a TLS alert. HTTP/2 begins with the length of a short frame, so with 0.
const TLS_ALERT: u8 = 0x15;
/// The first byte of an HTTP/1 response.
const HTTP_1: u8 = b'H';

/// The node, or this end, refused the connection: no call was sent. A source of the call's [`Status`].
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct HandshakeRefused(String);

impl HandshakeRefused {
    /// Whether a call failed for that reason.
    pub fn caused(status: &Status) -> bool {
        iter::successors(status.source(), |&error| error.source()).any(|error| error.is::<Self>())
    }
}

/// Why the last connection of a channel failed, if TLS gave a reason.
#[derive(Debug, Clone, Default)]
pub(crate) struct HandshakeError(Arc<Mutex<Connections>>);

#[derive(Debug, Default)]
struct Connections {
    /// Of the last one.
    explanation: Option<String>,
    /// Those that were opened and not refused, in the channel's whole life.
    accepted_count: u64,
}

impl HandshakeError {
    fn lock(&self) -> MutexGuard<'_, Connections> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A new connection of the channel, or the error instead of it, with its explanation recorded from now on.
    pub(crate) fn observe(&self, connected: io::Result<Io>) -> io::Result<ObservedIo> {
        let mut connections = self.lock();
        // A channel connects again before the call that failed has its error: the reason stays until a connection is accepted.
        if let Err(error) = &connected {
            connections.explanation = explanation(error);
        }
        connections.accepted_count += u64::from(connected.is_ok());
        connected.map(|io| ObservedIo { io, handshake_error: self.clone(), is_new: true })
    }

    /// The status of a call that failed with `error`, with the explanation as message if there is one.
    pub(crate) fn to_status(&self, error: transport::Error) -> Status {
        let source: Arc<dyn Error + Send + Sync> = Arc::new(error);
        let status = Status::from_error(Box::new(source.clone()));
        let connections = self.lock();
        let Some(explained) = connections.explanation.clone() else { return status };
        if connections.accepted_count == 0 {
            return Status::from_error(Box::new(ConnectError(Box::new(HandshakeRefused(explained)))));
        }
        let mut status = Status::new(status.code(), explained);
        status.set_source(source);
        status
    }
}

fn explanation(error: &io::Error) -> Option<String> {
    error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()).and_then(tls_explanation)
}

fn tls_explanation(error: &TlsError) -> Option<String> {
    Some(match error {
        TlsError::AlertReceived(Alert::CertificateRequired) => {
            "the node requires a client certificate: use one that its authority has signed; to accept a token alone, the node \
             needs tls.client_certificates = \"optional\""
                .into()
        }
        TlsError::AlertReceived(Alert::CertificateExpired) => {
            "the client certificate has expired: get a new one".into()
        }
        TlsError::AlertReceived(
            alert @ (Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::DecryptError
            | Alert::AccessDenied),
        ) => format!(
            "the node doesn't accept the client certificate ({alert:?}): use one that this cluster's authority for clients \
             has signed"
        ),
        // A bad signature: the configured authority has the same name and another key.
        TlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the node's certificate is signed by another authority than the configured one: configure the one that \
             signed it (jangbu: --ca; the peer port has another than the client port)"
                .into()
        }
        TlsError::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "the node's certificate has expired: its operator must replace it".into()
        }
        TlsError::InvalidCertificate(error) => {
            format!("the node's certificate is not valid for this connection: {error}")
        }
        TlsError::InvalidMessage(_) => {
            "this port uses plain text, not TLS: this is the HTTP port, or a node whose tls.mode is \"off\" (jangbu: \
             without --ca, --cert and --key)"
                .into()
        }
        _ => return None,
    })
}

/// What answers instead of HTTP/2, by its first byte.
fn other_protocol(first_byte: u8) -> Option<&'static str> {
    match first_byte {
        TLS_ALERT => Some(
            "the node speaks TLS, not plain text: name the cluster's authority and your certificate (jangbu: --ca, \
             --cert and --key)",
        ),
        HTTP_1 => Some("this port doesn't serve gRPC: use the node's client port (listen.client), not its HTTP port"),
        _ => None,
    }
}

/// A connection that records why the other end refuses it.
pub(crate) struct ObservedIo {
    io: Io,
    handshake_error: HandshakeError,
    /// Nothing was read yet, and it wasn't refused.
    is_new: bool,
}

impl ObservedIo {
    fn record(&mut self, explained: Option<String>) {
        let Some(explained) = explained else { return };
        let mut connections = self.handshake_error.lock();
        connections.explanation = Some(explained);
        connections.accepted_count -= u64::from(mem::take(&mut self.is_new));
    }

    /// A node that refuses a connection closes it, and a write may fail before the refusal was read: the write's error waits for it.
    fn written<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(error)) = &polled {
            self.record(explanation(error));
            if self.is_new && Pin::new(&mut *self).poll_read(cx, &mut ReadBuf::new(&mut [0])).is_pending() {
                return Poll::Pending;
            }
        }
        polled
    }
}

impl AsyncRead for ObservedIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let filled_before = buf.filled().len();
        let read = ready!(Pin::new(&mut self.io).poll_read(cx, buf));
        let first_byte = buf.filled().get(filled_before).copied();
        match &read {
            Ok(()) if !self.is_new => {}
            Ok(()) => match first_byte.map(other_protocol) {
                Some(None) => self.handshake_error.lock().explanation = None,
                refused => self.record(refused.flatten().map(str::to_owned)),
            },
            Err(error) => self.record(explanation(error)),
        }
        self.is_new &= read.is_ok() && first_byte.is_none();
        Poll::Ready(read)
    }
}

impl AsyncWrite for ObservedIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write(cx, buf);
        self.written(cx, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_flush(cx);
        self.written(cx, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_shutdown(cx);
        self.written(cx, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.written(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
