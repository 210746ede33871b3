//! A server for HTTP/1.1 and HTTP/2 whose requests and responses are whole messages, with limits on what each client
//! can cost.
//!
//! ```text
//! connection ─► hyper ─► Request<RequestBody> ─► Handler ─► Response<Bytes> ─► hyper ─► connection
//! ```
//!
//! Invariants
//! * Headers, bodies and unread responses are limited in bytes and in time; a connection is closed when its client
//!   stalls.
//! * A body is kept only when the handler asks for it: what is refused by its headers costs no memory.
//! * On HTTP/1.1 one request of a connection is answered at a time. What a client sends beyond it stays in the socket.
//!
//! Not here: gRPC (`grpc_server`), routes and messages (`node/src/api/http.rs`).

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::{
    HeaderValue, Method, Request, Response, Version,
    header::{CONTENT_LENGTH, EXPECT},
};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioTimer;
use tokio::time::timeout;
use tonic::body::Body;

use crate::{
    ConnectionGate, ConnectionInfo, HEADERS_BYTES_MAX, Http2Settings, Listener, request_memory,
    server::{Builder, Protocol, serve_port},
};

/// The flow-control window of one HTTP/2 request. A body that the handler doesn't read yet takes no more memory than
/// this.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// The flow-control window of one HTTP/2 connection.
const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// The most bytes of a refused body that are read and dropped. It is twice the default limit of a request, so that a
/// client which exceeds that limit still gets its status 413.
pub const DISCARD_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The most bytes of a refused body that are read and dropped over HTTP/2. A client can send this much without being
/// asked, so dropping it costs no further traffic.
const HTTP2_DISCARD_BYTES_MAX: u64 = STREAM_WINDOW_BYTES as u64;

/// How long a refusal waits while its request's body is discarded. The libraries give up an attempt after this time.
pub const DISCARD_TIME_MAX: Duration = Duration::from_secs(2);

/// Answers requests. The connection that a request came by is among its extensions ([`crate::ConnectionInfo`]).
pub trait Handler: Send + Sync + 'static {
    fn answer(self: Arc<Self>, request: Request<RequestBody>) -> BoxFuture<'static, Response<Bytes>>;

    /// Returns the gate that limits the rate of the port's new connections, if there is one. It is called once, when
    /// the server starts.
    fn connection_gate(&self) -> Option<Arc<dyn ConnectionGate>> {
        None
    }
}

/// The body of a request, which has yet to be read.
pub struct RequestBody {
    incoming: Incoming,
    client: ConnectionInfo,
    timeout: Duration,
    /// How much of the body is read if the request is refused. It is `None` if the client sends no body until the
    /// server asks for it (`expect: 100-continue`).
    discard_bytes_max: Option<u64>,
}

/// Why a body could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("the body is larger than {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    #[error("the body was incomplete after {0:?}")]
    TimedOut(Duration),
    #[error("the body ended early: {0}")]
    Broken(String),
}

impl RequestBody {
    /// Reads the whole body. First reserves its length from the connection's request memory, and waits while other
    /// bodies hold that memory. Fails if the body exceeds `bytes_max`, ends early, or isn't complete in time.
    pub async fn read(self, bytes_max: usize) -> Result<Bytes, BodyError> {
        // A body without a length (`transfer-encoding: chunked`) may become as large as is allowed.
        let announced = self.incoming.size_hint().upper().unwrap_or(bytes_max as u64);
        if announced > bytes_max as u64 {
            self.discard().await;
            return Err(BodyError::TooLarge { bytes_max });
        }

        let Self { incoming, client, timeout: limit, .. } = self;
        let reading = async {
            let reserved_bytes = (announced as usize).min(request_memory::BYTES_MAX) as u32;
            let memory = client.request_memory().semaphore();
            let _reservation = memory.acquire_many_owned(reserved_bytes).await.expect("it is never closed");
            collect(incoming, bytes_max).await
        };
        timeout(limit, reading).await.unwrap_or(Err(BodyError::TimedOut(limit)))
    }

    /// Reads and drops the body of a refused request, within limits of bytes and time.
    ///
    /// A connection or an HTTP/2 stream that is closed with unread bytes is reset. Many clients, such as curl 7.88,
    /// then report the reset instead of the refusal.
    pub async fn discard(self) {
        let Self { mut incoming, discard_bytes_max, .. } = self;
        let Some(bytes_max) = discard_bytes_max else { return };
        if incoming.size_hint().lower() > bytes_max {
            return;
        }
        let reading = async {
            let mut discarded_bytes = 0;
            while discarded_bytes <= bytes_max {
                let Some(Ok(frame)) = incoming.frame().await else { break };
                discarded_bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
            }
        };
        let _ = timeout(DISCARD_TIME_MAX, reading).await; // beyond a limit, the connection is closed after the response
    }
}

/// Reads a body of at most `bytes_max` into one buffer, and ignores its trailers.
async fn collect(mut incoming: Incoming, bytes_max: usize) -> Result<Bytes, BodyError> {
    let mut body = BytesMut::new();
    while let Some(frame) = incoming.frame().await {
        let frame = frame.map_err(|error| BodyError::Broken(error.to_string()))?;
        let Ok(data) = frame.into_data() else { continue };
        if body.len() + data.len() > bytes_max {
            return Err(BodyError::TooLarge { bytes_max });
        }
        body.extend_from_slice(&data);
    }
    Ok(body.freeze())
}

/// Serves the listener's connections until `stop`. Then no new connection is accepted, those without requests are
/// closed, and requests in progress have `grace` to be answered. Dropping the future closes all connections at
/// once.
pub async fn serve_http(
    handler: Arc<dyn Handler>,
    listener: Listener,
    settings: &Http2Settings,
    stop: impl Future<Output = ()>,
    grace: Duration,
) {
    let http = Arc::new(Http { handler, stall_timeout: settings.stall_timeout });
    serve_port(http, listener, settings, Arc::default(), stop, grace).await;
}

struct Http {
    handler: Arc<dyn Handler>,
    stall_timeout: Duration,
}

impl Protocol for Http {
    fn configure(&self, mut builder: Builder) -> Builder {
        builder
            .http1()
            .timer(TokioTimer::new())
            // This timeout also closes connections that are idle for so long.
            .header_read_timeout(self.stall_timeout)
            .max_buf_size(HEADERS_BYTES_MAX as usize);
        builder
            .http2()
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        builder
    }

    fn connection_gate(&self) -> Option<Arc<dyn ConnectionGate>> {
        self.handler.connection_gate()
    }

    fn is_auxiliary(&self, _: &str) -> bool {
        false
    }

    /// Passes a request to the handler, with its body still unread. The response to HEAD keeps only its body's length.
    fn call(&self, request: Request<Incoming>, client: &ConnectionInfo) -> BoxFuture<'static, Response<Body>> {
        let is_head = request.method() == Method::HEAD;
        let discard_bytes_max = match request.version() {
            _ if request.headers().contains_key(EXPECT) => None,
            Version::HTTP_2 => Some(HTTP2_DISCARD_BYTES_MAX),
            _ => Some(DISCARD_BYTES_MAX),
        };
        let handler = self.handler.clone();
        let client = client.clone();
        let timeout = self.stall_timeout;
        let request = request.map(|incoming| RequestBody { incoming, client, timeout, discard_bytes_max });
        Box::pin(async move {
            let mut response = handler.answer(request).await;
            // hyper leaves the body out only over HTTP/1.1.
            if is_head {
                let length = std::mem::take(response.body_mut()).len();
                response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
            }
            response.map(|body| Body::new(Full::new(body)))
        })
    }
}
