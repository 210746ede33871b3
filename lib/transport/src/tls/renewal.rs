//! Lets a client outlive its certificate and its CAs, if their files are renewed.
//!
//! Each connection is made with the current files. It keeps that certificate, and a node refuses its calls once the
//! certificate has expired. So shortly before the expiry, the connection is closed as soon as the files have a newer
//! certificate. Clients retry after that. If there is no newer certificate, the node's refusal explains the failure.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};
use tokio_rustls::rustls::pki_types::UnixTime;

use crate::{Io, TlsCredentials};

/// How long before its certificate's expiry a connection is replaced. It allows for a node whose clock is ahead.
const MARGIN_S: i64 = 10;

/// How often the files are checked from then on.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Reloads the files if they have changed. Blocks on the disk.
pub(super) fn reload(credentials: &TlsCredentials) {
    if let Err(error) = credentials.refresh(Duration::from_secs(UnixTime::now().as_secs())) {
        tracing::warn!(%error, "failed to load the new certificate files; still using the old ones");
    }
}

/// A connection whose writes fail once it must be replaced. Even an idle connection writes, in response to pings.
pub(super) struct ExpiringIo {
    io: Io,
    credentials: Arc<TlsCredentials>,
    /// When the connection's certificate expires, in seconds since the Unix epoch.
    expires_at_s: i64,
    next_check_at: Instant,
}

impl ExpiringIo {
    pub(super) fn new(io: Io, credentials: Arc<TlsCredentials>, expires_at_s: i64) -> Self {
        let usable_s = expires_at_s - MARGIN_S - UnixTime::now().as_secs() as i64;
        let next_check_at = Instant::now() + Duration::from_secs(usable_s.max(0) as u64);
        Self { io, credentials, expires_at_s, next_check_at }
    }

    fn must_be_replaced(&mut self) -> bool {
        if Instant::now() < self.next_check_at {
            return false;
        }
        reload(&self.credentials);
        let is_renewed = self.credentials.expires_at_s() > Some(self.expires_at_s);
        if !is_renewed {
            self.next_check_at = Instant::now() + CHECK_INTERVAL;
        }
        is_renewed
    }
}

impl AsyncRead for ExpiringIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for ExpiringIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.must_be_replaced() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
