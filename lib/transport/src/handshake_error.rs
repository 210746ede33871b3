//! Explains to a client why its connection failed, in words that say what to do.
//!
//! In TLS 1.3 the client believes that it is connected before the node has checked its certificate. The node's refusal
//! arrives as an alert in the middle of the first call, and HTTP/2 turns it into "transport error". So the connection
//! records the alert for its channel, and the channel puts it into the error of the call.
//!
//! The same holds for a node that is called in plain text and speaks TLS: its alert is not HTTP/2.
//!
//! Invariants
//! * A call's error says that nothing was done ([`HandshakeRefused`]) only if each connection of its channel so far was
//!   refused before the node's first byte. Otherwise only the message changes, never the code: the call may have
//!   reached the node by an earlier connection.
//!
//! Not here: calls that an authorizer refuses, which are answered with a status (`grpc_server.rs`).

use std::{
    error::Error,
    io, iter,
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

/// The error that the node, or this end, refused the connection, so that no call was sent. It is among the sources of
/// the call's [`Status`].
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct HandshakeRefused(String);

impl HandshakeRefused {
    /// Returns whether a refused handshake is the cause of `status`.
    pub fn caused(status: &Status) -> bool {
        iter::successors(status.source(), |&error| error.source()).any(|error| error.is::<Self>())
    }
}

/// Remembers why the last connection of a channel failed, if the reason is known. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct HandshakeError(Arc<Mutex<Connections>>);

#[derive(Debug, Default)]
struct Connections {
    /// The explanation of why the last connection failed.
    explanation: Option<String>,
    /// The number of connections that were opened and not refused, in the channel's whole life.
    accepted_count: u64,
}

impl HandshakeError {
    fn lock(&self) -> MutexGuard<'_, Connections> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the result of an attempt to connect. A new connection is wrapped, so that a later refusal is recorded
    /// too.
    pub(crate) fn observe(&self, connected: io::Result<Io>) -> io::Result<ObservedIo> {
        let mut connections = self.lock();
        match connected {
            Ok(io) => {
                // A channel connects again before the call that failed has its error. So the old explanation stays
                // until the node has responded on a new connection.
                connections.accepted_count += 1;
                Ok(ObservedIo { io, handshake_error: self.clone(), is_new: true })
            }
            Err(error) => {
                connections.explanation = explanation(&error);
                Err(error)
            }
        }
    }

    /// Returns the status of a call that failed with `error`. Its message is the recorded explanation, if there is one.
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

/// Explains an I/O error, if it wraps a TLS error with a known cause.
fn explanation(error: &io::Error) -> Option<String> {
    error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()).and_then(tls_explanation)
}

/// Returns what a TLS error means and what the user should do, or `None` if there is no advice for it.
fn tls_explanation(error: &TlsError) -> Option<String> {
    Some(match error {
        TlsError::AlertReceived(Alert::CertificateRequired) => {
            "the node requires a client certificate: use one signed by its CA; for token-only authentication, \
             configure the node with tls.client_certificates = \"optional\""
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
            "the node doesn't accept the client certificate ({alert:?}): use one signed by this cluster's client CA"
        ),
        // A bad signature: the configured CA has the same name and another key.
        TlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the node's certificate is signed by a CA other than the configured one: configure the CA that signed it \
             (jangbu: --ca; the peer port and the client port use different CAs)"
                .into()
        }
        TlsError::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "the node's certificate has expired: an operator must replace it".into()
        }
        TlsError::InvalidCertificate(error) => {
            format!("the node's certificate is not valid for this connection: {error}")
        }
        TlsError::InvalidMessage(_) => {
            "this port uses plain text, not TLS: either it is the monitoring port, or the node's tls.mode is \"off\" \
             (jangbu: omit --ca, --cert and --key)"
                .into()
        }
        _ => return None,
    })
}

/// Explains the first byte from a server that speaks TLS or HTTP/1 instead of HTTP/2. Returns `None` for any other
/// byte.
fn other_protocol(first_byte: u8) -> Option<&'static str> {
    match first_byte {
        TLS_ALERT => Some(
            "the node speaks TLS, not plain text: specify the cluster's CA and your certificate (jangbu: --ca, --cert \
             and --key)",
        ),
        HTTP_1 => Some("this port doesn't serve gRPC: use the node's client port (listen.client), not an HTTP port"),
        _ => None,
    }
}

/// A connection that records why the other end refuses it.
pub(crate) struct ObservedIo {
    io: Io,
    handshake_error: HandshakeError,
    /// Whether the connection has neither received a byte, nor failed a read, nor been refused.
    is_new: bool,
}

impl ObservedIo {
    /// Records why the connection has failed. If it is still new, it no longer counts as accepted.
    fn record(&mut self, explanation: String) {
        let mut connections = self.handshake_error.lock();
        connections.explanation = Some(explanation);
        if self.is_new {
            self.is_new = false;
            connections.accepted_count -= 1;
        }
    }

    fn record_error(&mut self, error: &io::Error) {
        if let Some(explanation) = explanation(error) {
            self.record(explanation);
        }
    }

    /// Records a refusal if the server speaks another protocol. Otherwise the connection is accepted, and the last
    /// failure is forgotten.
    fn record_first_byte(&mut self, first_byte: u8) {
        match other_protocol(first_byte) {
            Some(explanation) => self.record(explanation.to_owned()),
            None => self.handshake_error.lock().explanation = None,
        }
    }

    /// Passes on the result of a write, and records why the write has failed.
    ///
    /// A node that refuses a connection closes it, so a write may fail before the refusal was read. On a new
    /// connection, the write's error therefore waits for one read.
    fn written<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(error)) = &polled {
            self.record_error(error);
            if self.is_new {
                let read = Pin::new(&mut *self).poll_read(cx, &mut ReadBuf::new(&mut [0]));
                if read.is_pending() {
                    return Poll::Pending;
                }
            }
        }
        polled
    }
}

impl AsyncRead for ObservedIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let filled_before = buf.filled().len();
        let read = ready!(Pin::new(&mut self.io).poll_read(cx, buf));
        if let Err(error) = &read {
            self.record_error(error);
            self.is_new = false;
        } else if self.is_new
            && let Some(&first_byte) = buf.filled().get(filled_before)
        {
            self.record_first_byte(first_byte);
            self.is_new = false;
        }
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
