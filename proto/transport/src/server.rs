//! A gRPC server with limits on what each client can cost, and a bounded shutdown.

use std::{
    convert::Infallible,
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{StreamExt, future};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{Notify, OwnedSemaphorePermit, oneshot},
    time::{Instant, Sleep, sleep, sleep_until},
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::{Connected, Router};
use tower::layer::util::{Identity, Stack};

use crate::{
    CONNECTION_WINDOW_BYTES, ConnectionInfo, FRAME_BYTES_MAX, HEADERS_BYTES_MAX, Http2Settings, Incoming, Io, Listener,
    STREAM_WINDOW_BYTES,
    accept_queue::AcceptQueue,
    auth::{AuthLayer, Authorizer, NoAuth},
    connection_limit::{ConnectionLimit, ConnectionPermit},
    early_refusal::frame::{DATA, Position},
    usage::Charge,
};

/// A server without services yet: add them, then [`serve`].
pub type ServerBuilder = tonic::transport::Server<Layers>;

/// A server with its services.
pub type Server = Router<Layers>;

type Layers = Stack<AuthLayer, Identity>;

/// How many streams a client may open and reset at once before its connection is closed (the "rapid reset" attack).
pub(crate) const RESETS_MAX: usize = 256;

/// The length of HTTP/2's connection preface, which a client sends first.
pub(crate) const PREFACE_BYTES: usize = 24;

/// How long a client may take to send the preface: longer than any useful connection takes to be set up, short enough that
/// silent ones can't use up the connection limit.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);

/// How many times within `stall_timeout` a connection is checked: it is closed at most a quarter later than it could be.
const STALL_CHECKS: u32 = 4;

/// How long a stopping server keeps a connection without calls: for GOAWAY to reach its client, and for the calls that were sent
/// before that to arrive. Two round trips across a continent.
const STOP_NOTICE: Duration = Duration::from_millis(200);

/// A read buffer of up to this size is part of every connection, and limited by their number.
const READ_BUFFER_BYTES: usize = 64 * 1024;

/// A server that accepts every call.
pub fn server(settings: &Http2Settings) -> ServerBuilder {
    server_with_auth(settings, Arc::new(NoAuth))
}

/// A server that accepts the calls which `authorizer` authorises.
pub fn server_with_auth(settings: &Http2Settings, authorizer: Arc<dyn Authorizer>) -> ServerBuilder {
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(settings.keepalive_interval))
        .http2_keepalive_timeout(Some(settings.keepalive_timeout))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_concurrent_streams(settings.streams_max)
        .http2_max_header_list_size(HEADERS_BYTES_MAX)
        .http2_max_pending_accept_reset_streams(Some(RESETS_MAX))
        .layer(AuthLayer { authorizer, message_timeout: settings.stall_timeout, fixed_date: settings.fixed_date })
}

/// Serves the listener's connections until `stop`. Then no new connection is accepted, those without calls are closed, and calls in
/// progress have `grace` to finish. Dropping the future closes all connections at once. `disconnected` is notified
/// whenever a connection has ended.
pub async fn serve(
    server: Server,
    listener: Listener,
    settings: &Http2Settings,
    disconnected: Arc<Notify>,
    stop: impl Future<Output = ()>,
    grace: Duration,
) -> Result<(), tonic::transport::Error> {
    let limit = ConnectionLimit::new(settings);
    let _close_on_drop = limit.close.clone().drop_guard();
    let connections = connections(listener, settings, limit.clone(), disconnected);

    let (stopped, stopping) = oneshot::channel();
    let signal = async {
        stop.await;
        let _ = stopped.send(());
    };
    let grace_over = async {
        match stopping.await {
            Ok(()) => drain(&limit, grace).await,
            Err(_) => future::pending().await,
        }
    };

    let mut serving = pin!(server.serve_with_incoming_shutdown(connections, signal));
    tokio::select! {
        biased;
        served = &mut serving => return served,
        () = grace_over => limit.close.cancel(),
    }
    serving.await
}

/// Closes the connections of a stopping server as they become idle. Returns when `grace` is over.
pub(crate) async fn drain(limit: &ConnectionLimit, grace: Duration) {
    let over_at = Instant::now() + grace;
    while Instant::now() + STOP_NOTICE < over_at {
        sleep(STOP_NOTICE).await;
        limit.close_idle(STOP_NOTICE);
    }
    sleep_until(over_at).await;
}

pub(crate) fn connections(
    listener: Listener,
    settings: &Http2Settings,
    limit: Arc<ConnectionLimit>,
    disconnected: Arc<Notify>,
) -> impl futures_util::Stream<Item = Result<Connection, Infallible>> {
    let stall_timeout = settings.stall_timeout;
    AcceptQueue::new(listener.incoming, settings.connections_max).filter_map(move |(incoming, starting)| {
        let permit = limit.acquire(&incoming.info);
        let connection =
            permit.map(|permit| Connection::new(incoming, starting, permit, disconnected.clone(), stall_timeout));
        future::ready(connection.map(Ok))
    })
}

/// A connection that counts against the server's limit, and is closed when the server stops or its client stalls.
pub(crate) struct Connection {
    io: Io,
    info: ConnectionInfo,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Until the preface has arrived: when it times out.
    preface_timeout: Option<Pin<Box<Sleep>>>,
    read_bytes: usize,
    /// In the frames that were read. The text of HTTP/1.1 has no DATA frame, whose type is a zero byte.
    position: Position,
    disconnected: Arc<Notify>,
    /// The next check for unread responses.
    stall_check: Pin<Box<Sleep>>,
    stall_timeout: Duration,
    /// Until its first read or write, and no longer: a client that stays silent must keep no other waiting.
    starting: Option<OwnedSemaphorePermit>,
    /// hyper's read buffer grows to the largest frame that the client announces, and doesn't shrink.
    read_buffer: Charge,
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

    /// Cancelled when the connection must close.
    pub(crate) fn close(&self) -> CancellationToken {
        self.permit.close.clone()
    }

    /// While the client reads nothing, HTTP/1.1 may only write.
    fn check_unread_if_blocked<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_pending() {
            self.check_open(cx)?;
            self.check_unread(cx)?;
        }
        written
    }

    fn new(
        Incoming { io, info }: Incoming,
        starting: OwnedSemaphorePermit,
        permit: ConnectionPermit,
        disconnected: Arc<Notify>,
        stall_timeout: Duration,
    ) -> Self {
        Self {
            io,
            read_buffer: info.usage().charge(0),
            info,
            closed: Box::pin(permit.close.clone().cancelled_owned()),
            preface_timeout: Some(Box::pin(sleep(PREFACE_TIMEOUT))),
            read_bytes: 0,
            position: Position::new(PREFACE_BYTES),
            disconnected,
            stall_check: Box::pin(sleep(stall_timeout / STALL_CHECKS)),
            stall_timeout,
            starting: Some(starting),
            permit,
        }
    }

    /// Fails if the server has closed the connection, or closes it now for the memory that it holds.
    fn check_open(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.permit.limit.enforce_memory();
        match self.closed.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }

    /// Fails if the client has left a response unread for too long, or the connection is to be closed.
    fn check_unread(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.stall_check.as_mut().poll(cx).is_ready() {
            if self.info.is_closing() {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            let unread = self.info.unread_responses();
            if let Some(waited) = unread.oldest().filter(|waited| *waited >= self.stall_timeout) {
                let (from, bytes) = (self.info.address(), unread.bytes());
                tracing::warn!(?from, ?waited, bytes, "connection closed: responses are left unread");
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.info.usage().write_off_backlog();
            let next = Instant::now() + self.stall_timeout / STALL_CHECKS;
            self.stall_check.as_mut().reset(next);
        }
        Ok(())
    }

    /// Fails if the preface is late, or the server has stopped before it came. HTTP/2 writes before it reads, and during a TLS
    /// handshake that never ends no write ever completes: so reads and writes both check.
    fn check_preface(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let Some(timeout) = &mut self.preface_timeout else { return Ok(()) };
        self.starting = None;
        if self.closed.as_mut().poll(cx).is_ready() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        match timeout.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::TimedOut.into()),
            Poll::Pending => Ok(()),
        }
    }

    fn count_read(&mut self, bytes: &[u8]) {
        let usage = self.info.usage();
        usage.read(bytes.len());
        self.position.advance(bytes, |head| {
            if head.kind == DATA {
                usage.read_data_frame();
            }
        });
        self.read_bytes = self.read_bytes.saturating_add(bytes.len());
        if self.read_bytes >= PREFACE_BYTES {
            self.preface_timeout = None;
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = ConnectionInfo;
    fn connect_info(&self) -> ConnectionInfo {
        self.info.clone()
    }
}

impl AsyncRead for Connection {
    /// HTTP/2 always has a read pending, so this is where a connection notices that it must close.
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.read_buffer.raise_to(buf.remaining().saturating_sub(READ_BUFFER_BYTES));
        self.check_open(cx)?;
        self.check_unread(cx)?;
        self.check_preface(cx)?;
        if self.permit.limit.is_freeing_memory() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let filled_before = buf.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        self.count_read(&buf.filled()[filled_before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_preface(cx)?;
        let written = Pin::new(&mut self.io).poll_write(cx, buf);
        self.check_unread_if_blocked(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_preface(cx)?;
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.check_unread_if_blocked(cx, flushed)
    }

    /// Never waits. All responses are flushed by now, and HTTP/2 polls nothing else: a client that leaves no room for TLS's
    /// close_notify would hold its connection for ever.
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
    use futures_util::{FutureExt, stream};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, duplex};

    use super::*;
    use crate::usage::BACKLOG_AGE;

    async fn accepted(io: Io) -> Connection {
        let incoming = stream::iter([Incoming::from(io)]).chain(stream::pending()).boxed();
        let (listener, settings) = (Listener { address: String::new(), incoming }, Http2Settings::default());
        let mut accepted = pin!(connections(listener, &settings, ConnectionLimit::new(&settings), Arc::default()));
        let Ok(connection) = accepted.next().await.unwrap();
        connection
    }

    #[tokio::test(start_paused = true)]
    async fn the_most_data_frames_that_have_waited_together_stay_charged() {
        let (socket, mut client) = duplex(1 << 20);
        let mut connection = accepted(Box::new(socket)).await;
        let usage = connection.info().usage().clone();
        client.write_all(&[0; PREFACE_BYTES]).await.unwrap();
        connection.read_exact(&mut [0; PREFACE_BYTES]).await.unwrap();
        let mut frames = [0, 0, 1, DATA, 0, 0, 0, 0, 1, 7].repeat(1000);
        for is_taken in [true, false, false] {
            client.write_all(&frames).await.unwrap();
            connection.read_exact(&mut frames).await.unwrap();
            if is_taken {
                (0..1000).for_each(|_| usage.taken(1));
            }
            for _ in 0..2 {
                sleep(BACKLOG_AGE).await;
                usage.write_off_backlog();
            }
            assert_eq!(usage.bytes(), 256_000);
        }
    }

    #[tokio::test]
    async fn a_shutdown_does_not_wait_for_a_client_that_reads_nothing() {
        // Like TLS, the buffer has something left to write at the shutdown.
        let (socket, _client) = duplex(1);
        let mut connection = accepted(Box::new(BufWriter::new(socket))).await;
        connection.write_all(b"close_notify").await.unwrap();
        assert!(connection.shutdown().now_or_never().is_some());
    }
}
