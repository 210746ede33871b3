//! Lets a TLS session read the server's alert, even if the server has closed the connection by then.
//!
//! PostgreSQL rejects a client certificate with an alert, and closes the connection immediately. The client may still
//! be writing its handshake or its startup message. If that write failed, the session would report "Broken pipe"
//! instead of reading the alert. So such a write is discarded, and the next read reports the alert or the end of the
//! connection.

use std::{
    io::{self, ErrorKind},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::{
    Socket,
    tls::{MakeTlsConnect, TlsConnect},
};

/// Wraps a TLS connector, so that its sessions run on a [`DiscardingSocket`].
pub(super) struct AlertReader<T>(pub(super) T);

impl<T: MakeTlsConnect<DiscardingSocket>> MakeTlsConnect<Socket> for AlertReader<T> {
    type Stream = T::Stream;
    type TlsConnect = AlertReader<T::TlsConnect>;
    type Error = T::Error;

    fn make_tls_connect(&mut self, domain: &str) -> Result<Self::TlsConnect, Self::Error> {
        self.0.make_tls_connect(domain).map(AlertReader)
    }
}

impl<T: TlsConnect<DiscardingSocket>> TlsConnect<Socket> for AlertReader<T> {
    type Stream = T::Stream;
    type Error = T::Error;
    type Future = T::Future;

    fn connect(self, socket: Socket) -> Self::Future {
        self.0.connect(DiscardingSocket(socket))
    }
}

/// A socket that discards writes after the server has closed the connection.
pub(super) struct DiscardingSocket(Socket);

impl AsyncRead for DiscardingSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for DiscardingSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match ready!(Pin::new(&mut self.0).poll_write(cx, buf)) {
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                Poll::Ready(Ok(buf.len()))
            }
            written => Poll::Ready(written),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
