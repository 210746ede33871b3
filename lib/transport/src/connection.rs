//! One accepted connection, as hyper reads and writes it: it fails when its client stalls, and enforces the port's
//! memory limit.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{Notify, OwnedSemaphorePermit},
    time::{Instant, Sleep, sleep},
};

use crate::{ConnectionInfo, Incoming, Io, connection_limit::ConnectionPermit};

/// The length of HTTP/2's connection preface, which a client sends first.
pub(crate) const PREFACE_BYTES: usize = 24;

/// How long a client may take to send the preface: longer than any useful connection takes to be set up, short enough
/// that silent ones can't use up the connection limit.
pub const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);

/// How many times within `stall_timeout` a connection is checked: it is closed at most a quarter later than it could
/// be.
const STALL_CHECKS: u32 = 4;

/// A connection that counts against the server's limit.
pub(crate) struct Connection {
    io: Io,
    info: ConnectionInfo,
    /// The deadline for the client's preface, or `None` once the preface has arrived.
    preface_timeout: Option<Pin<Box<Sleep>>>,
    read_bytes: usize,
    /// The signal that is notified when this connection is dropped.
    disconnected: Arc<Notify>,
    /// The next check for unread responses.
    stall_check: Pin<Box<Sleep>>,
    stall_timeout: Duration,
    /// The time since which writes are blocked, or `None` if the last write went through.
    blocked_since: Option<Instant>,
    /// The accept queue's permit to begin a handshake. It is released at the first attempt to read or write, so that a
    /// silent client keeps no other client waiting.
    starting: Option<OwnedSemaphorePermit>,
    permit: ConnectionPermit,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.disconnected.notify_one();
    }
}

impl Connection {
    pub(crate) fn info(&self) -> &ConnectionInfo {
        &self.info
    }

    /// Passes on the result of a write, and checks for a stalled client if the write is blocked. The checks in
    /// `poll_read` aren't enough: HTTP/1.1 may not read while its write is blocked.
    fn check_unread_if_blocked<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.blocked_since = None;
            return written;
        }
        if self.blocked_since.is_none() {
            self.blocked_since = Some(Instant::now());
        }
        self.check_open()?;
        self.check_unread(cx)?;
        written
    }

    /// Wraps an accepted connection, and starts the timers for its preface and for its stall checks.
    pub(crate) fn new(
        Incoming { io, info }: Incoming,
        starting: OwnedSemaphorePermit,
        permit: ConnectionPermit,
        disconnected: Arc<Notify>,
        stall_timeout: Duration,
    ) -> Self {
        Self {
            io,
            info,
            preface_timeout: Some(Box::pin(sleep(PREFACE_TIMEOUT))),
            read_bytes: 0,
            disconnected,
            stall_check: Box::pin(sleep(stall_timeout / STALL_CHECKS)),
            stall_timeout,
            blocked_since: None,
            starting: Some(starting),
            permit,
        }
    }

    /// Fails if the server has closed the connection, or closes it now for the memory that it holds.
    fn check_open(&self) -> io::Result<()> {
        self.info.usage().enforce_memory();
        self.check_not_closed()
    }

    /// Fails if the server has closed the connection. Writes check this too: otherwise a call whose body the server has
    /// cut off would respond that its client is at fault.
    fn check_not_closed(&self) -> io::Result<()> {
        if self.permit.close.is_cancelled() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }

    /// Runs the periodic stall check if it is due, and schedules the next one. Fails if the connection is to be closed,
    /// or if a response has been unread or a write blocked for `stall_timeout`.
    fn check_unread(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.stall_check.as_mut().poll(cx).is_ready() {
            if self.info.is_closing() {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }

            let unread = self.info.unread_responses();
            let blocked_for = self.blocked_since.map(|since| since.elapsed());
            let longest_wait = unread.oldest().max(blocked_for);
            if let Some(waited) = longest_wait
                && waited >= self.stall_timeout
            {
                let from = self.info.address();
                let bytes = unread.bytes();
                tracing::warn!(?from, ?waited, bytes, "connection closed: the client isn't reading its responses");
                return Err(io::ErrorKind::TimedOut.into());
            }

            let next = Instant::now() + self.stall_timeout / STALL_CHECKS;
            self.stall_check.as_mut().reset(next);
        }
        Ok(())
    }

    /// Releases the permit to begin a handshake, and fails if the preface is late.
    ///
    /// Both reads and writes call this: HTTP/2 writes before it reads, and no write completes during a TLS handshake
    /// that never ends.
    fn check_preface(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let Some(timeout) = &mut self.preface_timeout else { return Ok(()) };
        self.starting = None;
        match timeout.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::TimedOut.into()),
            Poll::Pending => Ok(()),
        }
    }

    fn count_read(&mut self, bytes: usize) {
        self.read_bytes = self.read_bytes.saturating_add(bytes);
        if self.read_bytes >= PREFACE_BYTES {
            self.preface_timeout = None;
        }
    }
}

impl AsyncRead for Connection {
    /// Reads after checking all limits. HTTP/2 always has a read pending, so this is where a connection notices that it
    /// must close.
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_open()?;
        self.check_unread(cx)?;
        self.check_preface(cx)?;
        if self.permit.limit.is_freeing_memory() {
            // Yield, so that the tasks of closed connections can end and free their memory.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let filled_before = buf.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        self.count_read(buf.filled().len() - filled_before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_not_closed()?;
        self.check_preface(cx)?;
        let written = Pin::new(&mut self.io).poll_write(cx, buf);
        self.check_unread_if_blocked(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_preface(cx)?;
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.check_unread_if_blocked(cx, flushed)
    }

    /// Shuts the connection down without waiting. All responses are flushed by now, and HTTP/2 polls nothing else, so a
    /// client that leaves no room for TLS's close_notify would otherwise hold its connection for ever.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.io).poll_shutdown(cx) {
            Poll::Pending => Poll::Ready(Ok(())),
            done => done,
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_not_closed()?;
        self.check_preface(cx)?;
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.check_unread_if_blocked(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, BufWriter, duplex},
        sync::Semaphore,
        time::timeout,
    };

    use super::*;
    use crate::{Http2Settings, connection_limit::ConnectionLimit};

    fn accepted(io: Io) -> Connection {
        let incoming = Incoming::from(io);
        let settings = Http2Settings::default();
        let starting = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let permit = ConnectionLimit::new(&settings).acquire(&incoming.info).unwrap();
        Connection::new(incoming, starting, permit, Arc::default(), settings.stall_timeout)
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_closed_on_request() {
        let (socket, mut client) = duplex(1 << 16);
        client.write_all(&[0; PREFACE_BYTES]).await.unwrap();
        let mut connection = accepted(Box::new(socket));
        let mut read = Vec::new();
        timeout(connection.stall_timeout, connection.read_to_end(&mut read)).await.expect_err("it stays open");
        connection.info().close_soon();
        timeout(connection.stall_timeout, connection.read_to_end(&mut read)).await.unwrap().expect_err("it is closed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_takes_no_bytes_is_closed_although_no_response_is_tracked() {
        let (socket, mut client) = duplex(PREFACE_BYTES);
        client.write_all(&[0; PREFACE_BYTES]).await.unwrap();
        let mut connection = accepted(Box::new(socket));
        connection.read_exact(&mut [0; PREFACE_BYTES]).await.unwrap();
        let written = timeout(2 * connection.stall_timeout, connection.write_all(&[0; 100])).await;
        assert_eq!(written.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_connection_that_the_server_has_closed_sends_nothing_more() {
        let (socket, _client) = duplex(1 << 16);
        let mut connection = accepted(Box::new(socket));
        connection.permit.close.cancel();
        connection.write_all(b"HTTP/1.1 400").await.expect_err("it is closed");
    }

    #[tokio::test]
    async fn a_shutdown_does_not_wait_for_a_client_that_reads_nothing() {
        // Like TLS, the buffer has something left to write at the shutdown.
        let (socket, _client) = duplex(1);
        let mut connection = accepted(Box::new(BufWriter::new(socket)));
        connection.write_all(b"close_notify").await.unwrap();
        assert!(connection.shutdown().now_or_never().is_some());
    }
}
