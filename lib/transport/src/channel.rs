//! A lazily connected client channel to one node, with backoff between connection attempts.
//!
//! tonic reconnects for each call that finds the connection gone, and a refused connection fails within microseconds: a
//! caller that retries would use up a core and all ephemeral ports. So attempts are spaced out here, once for all
//! callers. The first attempt after a quiet second is made at once; each further one in quick succession waits longer.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use http::{Request, Response, header::AUTHORIZATION};
use hyper_util::rt::TokioIo;
use jangbu_proto::Malformed;
use tokio::time::{Instant, sleep_until};
use tonic::{
    Status,
    body::Body,
    transport::{self, Endpoint},
};
use tower::Service;

use crate::{
    CONNECTION_WINDOW_BYTES, FRAME_BYTES_MAX, HEADERS_BYTES_MAX, Http2Settings, STREAM_WINDOW_BYTES, TokenSource,
    Transport, dialer::Dialer, handshake_error::HandshakeError,
};

/// After this long without a connection attempt, the backoff starts again from its minimum. The time is longer than the
/// longest backoff.
const QUIET: Duration = Duration::from_secs(1);

/// A channel to one node, for the generated clients. Cheap to clone; clones share the connection.
#[derive(Debug, Clone)]
pub struct Channel {
    inner: transport::Channel,
    /// The bearer token sent with each call, beside the connection's certificate.
    token: Option<TokenSource>,
    handshake_error: HandshakeError,
}

impl Channel {
    /// Returns a number that changes whenever the channel's token does.
    pub fn token_version(&self) -> u64 {
        self.token.as_ref().map_or(0, TokenSource::version)
    }

    /// Reads the token's file at once, if there is one.
    pub fn reload_token(&self) {
        if let Some(token) = &self.token {
            token.reload();
        }
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx).map_err(|error| self.handshake_error.to_status(error))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(token) = &self.token {
            request.headers_mut().insert(AUTHORIZATION, token.header());
        }
        ResponseFuture { inner: self.inner.call(request), handshake_error: self.handshake_error.clone() }
    }
}

/// The response to a call on a [`Channel`]. If the connection was refused, its error says why.
pub struct ResponseFuture {
    inner: transport::channel::ResponseFuture,
    handshake_error: HandshakeError,
}

impl Future for ResponseFuture {
    type Output = Result<Response<Body>, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.inner).poll(cx).map_err(|error| self.handshake_error.to_status(error))
    }
}

/// Returns a channel to `address` that connects on its first call. Fails if the address isn't host:port, or if the
/// transport's token is malformed.
pub fn channel(transport: Arc<dyn Transport>, address: &str, settings: &Http2Settings) -> Result<Channel, Malformed> {
    let backoff = Backoff::new(settings);
    let token = transport.token().cloned();
    if let Some(token) = &token {
        token.check()?;
    }

    let dialer = Arc::new(Dialer::new(transport, address, settings));
    let handshake_error = HandshakeError::default();
    let recorder = handshake_error.clone();
    let connector = tower::service_fn(move |_: http::Uri| {
        let dialer = dialer.clone();
        let backoff = backoff.clone();
        let recorder = recorder.clone();
        async move {
            let connected = backoff.run(dialer.connect()).await;
            recorder.observe(connected).map(TokioIo::new)
        }
    });

    let inner = endpoint(address, settings)?.connect_with_connector_lazy(connector);
    Ok(Channel { inner, token, handshake_error })
}

/// Returns tonic's endpoint for `address`, with our HTTP/2 settings. Fails unless the address is exactly host:port.
fn endpoint(address: &str, settings: &Http2Settings) -> Result<Endpoint, Malformed> {
    let no_address = || Malformed::new("address", format!("`{address}` is not in host:port format"));
    let uri: http::Uri = format!("http://{address}").parse().map_err(|_| no_address())?;
    let is_host_and_port = uri.authority().is_some_and(|authority| {
        authority.as_str() == address && authority.port_u16().is_some() && !authority.host().is_empty()
    });
    if !is_host_and_port || address.contains('@') {
        return Err(no_address());
    }

    let endpoint = Endpoint::from(uri)
        .http2_keep_alive_interval(settings.keepalive_interval)
        .keep_alive_timeout(settings.keepalive_timeout)
        .keep_alive_while_idle(settings.keepalive_while_idle)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .http2_max_header_list_size(HEADERS_BYTES_MAX);
    Ok(endpoint)
}

/// Exponential backoff between connection attempts.
#[derive(Clone)]
struct Backoff {
    min: Duration,
    max: Duration,
    // tonic makes one attempt at a time for a channel, so no two attempts read the same pause.
    state: Arc<Mutex<BackoffState>>,
}

#[derive(Clone, Copy)]
struct BackoffState {
    /// The earliest time of the next attempt, or `None` before the first attempt.
    next_at: Option<Instant>,
    /// The pause between the last attempt and `next_at`.
    pause: Duration,
}

impl Backoff {
    fn new(settings: &Http2Settings) -> Self {
        let min = settings.connect_backoff_min;
        let max = settings.connect_backoff_max;
        Self { min, max, state: Arc::new(Mutex::new(BackoffState { next_at: None, pause: min })) }
    }

    /// Runs `attempt` after the pause that is due.
    async fn run<T>(&self, attempt: impl Future<Output = T>) -> T {
        let BackoffState { next_at, pause } = *self.lock();
        let pause = match next_at {
            Some(at) if Instant::now() < at + QUIET => {
                sleep_until(at).await;
                (pause * 2).min(self.max)
            }
            _ => self.min,
        };
        let output = attempt.await;
        // A success is followed by a pause too: a node that accepts connections and drops them is no better than one
        // that refuses them.
        *self.lock() = BackoffState { next_at: Some(Instant::now() + pause), pause };
        output
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BackoffState> {
        self.state.lock().expect("nothing here panics while it holds the lock")
    }
}
