//! A transport that breaks a connection once, right after a large request was written to it.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures_util::future::BoxFuture;
use jangbu_transport::{Io, Listener, TokenSource, Transport};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A handshake, a lookup of one account and a call with one plain event are all smaller.
const LARGE_BYTES: usize = 600;

pub(super) struct BreakingTransport {
    inner: Arc<dyn Transport>,
    has_broken: Arc<AtomicBool>,
}

impl BreakingTransport {
    pub(super) fn new(inner: Arc<dyn Transport>) -> Self {
        Self { inner, has_broken: Arc::default() }
    }

    pub(super) fn has_broken(&self) -> bool {
        self.has_broken.load(Ordering::Relaxed)
    }
}

impl Transport for BreakingTransport {
    fn token(&self) -> Option<&TokenSource> {
        self.inner.token()
    }

    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        self.inner.listen(address)
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        let connecting = self.inner.connect(address);
        let has_any_broken = self.has_broken.clone();
        Box::pin(async move {
            let inner = connecting.await?;
            Ok(Box::new(Connection { inner, has_any_broken, is_broken: false }) as Io)
        })
    }
}

struct Connection {
    inner: Io,
    /// Whether any connection of the transport has broken. Only one ever does.
    has_any_broken: Arc<AtomicBool>,
    is_broken: bool,
}

impl Connection {
    /// Returns the inner connection, or the error of a reset if this connection has broken.
    fn intact(&mut self) -> io::Result<Pin<&mut Io>> {
        if self.is_broken { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(Pin::new(&mut self.inner)) }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.intact()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        // The rest of the request is still written. The next flush or read reports the break.
        let count = ready!(Pin::new(&mut self.inner).poll_write(context, bytes))?;
        if count >= LARGE_BYTES && !self.has_any_broken.load(Ordering::Relaxed) {
            self.has_any_broken.store(true, Ordering::Relaxed);
            self.is_broken = true;
        }
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.intact()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.intact()?.poll_shutdown(context)
    }
}
