//! Connections between clients and nodes, and between nodes: TCP, TLS 1.3, and HTTP with limits on both ends.
//!
//! ```text
//! Transport (TCP, TLS over another transport, or a simulated network)
//!    listen  -> Listener -> serve            gRPC: the client port and the peer port of a node
//!               serve_http                   HTTP/1.1 and HTTP/2, for messages that aren't gRPC
//!               with_early_refusal           calls refused for overload before HTTP/2 reads them
//!    connect -> channel                      a client's or a peer's connection to a node
//!               CallStream                   its calls as messages of an open stream, while it is busy
//! ```
//!
//! All that listens and serves needs the feature `server`, which the client library leaves out.
//!
//! One set of settings holds for both ends. Both send pings, because a connection whose other end was unplugged looks
//! like an idle one. Windows are sized for batches of a mebibyte.
//!
//! Invariants
//! * A refused connection never makes a caller spin: reconnecting backs off (`channel`).
//! * A slow DNS lookup or handshake eventually succeeds (`resolver`, `dialer`).
//! * A ping waits behind little data of its own host, so a slow link doesn't look dead (`FRAME_BYTES_MAX`, `tcp`).
//! * A listener survives any error of a single connection, and closes only on request (`tcp`, `server`).
//! * When many clients connect at once, most are served, and none waits for long (`accept_queue`).
//! * Each client is limited in connections, concurrent calls, headers, time to start, incomplete requests and unread
//!   responses (`server`, `connection`).
//! * All connections of a port together are limited in memory (`connection_limit`, `usage`, `allocator`).
//! * When a server has stopped, none of its connections is left (`server`).
//!
//! Not here: messages (`proto`), which node to call (`client`, `node/src/peers`).

mod call_stream;
mod channel;
mod dialer;
mod handshake_error;
mod resolver;
pub mod small_file;
mod tcp;
mod tls;
mod token_source;

#[cfg(feature = "server")]
mod accept_queue;
#[cfg(feature = "server")]
mod allocator;
#[cfg(feature = "server")]
mod connection;
#[cfg(feature = "server")]
mod connection_info;
#[cfg(feature = "server")]
mod connection_limit;
#[cfg(feature = "server")]
mod early_refusal;
#[cfg(feature = "server")]
mod grpc_server;
#[cfg(feature = "server")]
mod http_server;
#[cfg(feature = "server")]
mod log_rate_limit;
#[cfg(feature = "server")]
mod rate_limiter;
#[cfg(feature = "server")]
mod request_memory;
#[cfg(feature = "server")]
mod server;
#[cfg(feature = "server")]
mod unread_responses;
#[cfg(feature = "server")]
mod usage;

use std::{io, net::SocketAddr, time::Duration};

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

pub use call_stream::{Call, CallStream, OpenStream, Requests};
pub use channel::{Channel, channel};
pub use handshake_error::HandshakeRefused;
pub use tcp::{ALL_ADDRESSES_WITHIN, TcpTransport, connect_tcp, is_loopback};
pub use tls::{
    CertificateFiles, CertificateInfo, ClientAuth, OwnName, TlsCredentials, TlsFileError, TlsFiles, TlsTransport,
};
pub use token_source::TokenSource;

#[cfg(feature = "server")]
pub use self::{
    accept_queue::{ConnectionGate, descriptors_max},
    allocator::MeteredAllocator,
    connection_info::ConnectionInfo,
    early_refusal::{EarlyCall, EarlyRefusal, RETRY_AFTER_MIN, RefusalFrame, Verdict},
    grpc_server::{Authorizer, Server, serve},
    http_server::{BodyError, Handler, RequestBody, serve_http},
    rate_limiter::RateLimiter,
    request_memory::{CallKind, Messages},
    tls::{HandshakeFault, RejectedHandshake},
};

/// The fixed limits of a server's connection, from which the node generates its documentation.
#[cfg(feature = "server")]
pub mod limits {
    pub use crate::{
        connection::PREFACE_TIMEOUT,
        http_server::{DISCARD_BYTES_MAX, DISCARD_TIME_MAX},
        request_memory::BYTES_MAX as PARTIAL_MESSAGES_BYTES_MAX,
        server::RESETS_MAX,
        unread_responses::{
            BYTES_MAX as UNREAD_BYTES_MAX, PARTS_LATE as UNREAD_PARTS_LATE, PARTS_MAX as UNREAD_PARTS_MAX,
        },
    };
}

/// The network, real or simulated.
pub trait Transport: Send + Sync + 'static {
    /// Listens on an address (host:port). Port 0 means any free port. A transport that is only for clients needn't
    /// implement this method.
    #[cfg(feature = "server")]
    fn listen(&self, _address: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    /// Makes one connection to `address` (host:port). Neither retries nor times out: both are the caller's task.
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>>;

    /// Resolves `address` (host:port), so that [`Self::connect`] needn't wait for a DNS server later. Returns the IP
    /// addresses, or none if the transport doesn't use DNS.
    fn resolve(&self, _address: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Returns the bearer token that calls send, beside the connection's certificate. A transport in plain text must
    /// have no token, because an eavesdropper would learn it.
    fn token(&self) -> Option<&TokenSource> {
        None
    }
}

/// One end of a connection.
pub type Io = Box<dyn ByteStream>;

/// The traits that a connection must implement.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

/// A listening socket.
#[cfg(feature = "server")]
pub struct Listener {
    /// The listener's address (host:port), with the port that was really bound.
    pub address: String,
    /// Accepted connections. The transport itself retries after accept errors; the stream ends only if the address is
    /// lost.
    pub incoming: futures_util::stream::BoxStream<'static, Incoming>,
}

/// A connection that has just been accepted.
#[cfg(feature = "server")]
pub struct Incoming {
    pub io: Io,
    pub info: ConnectionInfo,
}

/// Wraps a connection of a transport that knows nothing of its clients, such as a simulated network.
#[cfg(feature = "server")]
impl From<Io> for Incoming {
    fn from(io: Io) -> Self {
        Self { io, info: ConnectionInfo::default() }
    }
}

/// HTTP/2 settings of both ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Http2Settings {
    /// How long a connection is silent before a ping is sent.
    pub keepalive_interval: Duration,
    /// How long a ping may stay unanswered before the connection counts as dead.
    pub keepalive_timeout: Duration,
    /// Whether a channel also pings while no call is in progress; servers always do. Thousands of clients that do would
    /// keep a node busy.
    pub keepalive_while_idle: bool,
    /// How long a call waits for a connection. A slower connection can still serve the next call.
    pub connect_timeout: Duration,
    /// How long a call also waits for the first DNS lookup of a name. Callers that retry don't need this.
    pub lookup_timeout: Option<Duration>,
    /// The pause before the second of several connection attempts in quick succession; it doubles with each.
    pub connect_backoff_min: Duration,
    /// The longest pause between two connection attempts. It bounds how late a restarted node is noticed.
    pub connect_backoff_max: Duration,
    /// The most open connections of a server; those beyond are closed at once, or replace one from an address with many
    /// more.
    pub connections_max: usize,
    /// The most open connections from one address; those beyond are closed at once.
    pub connections_per_address_max: usize,
    /// The most open connections without an identity (`ConnectionInfo::set_identity`). Beyond it, a new connection
    /// replaces an old one. It is `None` for a server that doesn't authenticate its clients.
    pub anonymous_connections_max: Option<usize>,
    /// The most memory that all connections of a server and their calls hold together; beyond it some are closed.
    pub connections_bytes_max: usize,
    /// How long a client may leave a response unread before its connection is closed, and a request incomplete or a
    /// stream idle before its call fails.
    pub stall_timeout: Duration,
    /// The most concurrent calls on one connection. tonic's default is no limit.
    pub streams_max: u32,
    /// The age, give or take a quarter, after which a server ends a connection gracefully at its next call. Clients
    /// then connect again, and so spread over the servers behind one address. With `None`, connections stay open.
    pub connection_age_max: Option<Duration>,
}

impl Default for Http2Settings {
    fn default() -> Self {
        Self {
            keepalive_interval: Duration::from_secs(1),
            keepalive_timeout: Duration::from_secs(2),
            keepalive_while_idle: false,
            connect_timeout: Duration::from_secs(1),
            lookup_timeout: None,
            connect_backoff_min: Duration::from_millis(20),
            connect_backoff_max: Duration::from_millis(250),
            connections_max: 10_000,
            connections_per_address_max: 2_000,
            anonymous_connections_max: None,
            connections_bytes_max: 512 << 20,
            stall_timeout: Duration::from_secs(30),
            // Each call may have a response of megabytes in flight. A client with more calls queues them.
            streams_max: 256,
            connection_age_max: None,
        }
    }
}

/// The flow-control window of one call: several full batches, so that none waits for a window update's round trip.
const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// The flow-control window of a connection.
const CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// The size of the largest frame. A ping waits for the frame that is being sent, which takes 0.2 s at 5 Mbit/s.
const FRAME_BYTES_MAX: u32 = 128 * 1024;
/// The limit on the headers of one call. It is enough for tokens, and for the ids of an unknown outcome. h2's own
/// default is 16 MiB.
pub const HEADERS_BYTES_MAX: u32 = 64 * 1024;

#[cfg(test)]
mod tests;
