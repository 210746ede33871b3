//! Serves a port with hyper, with limits on what each client can cost, and a bounded shutdown.
//!
//! ```text
//! listener ─► accept_queue ─► connection_limit ─► connection ─► hyper ─► Protocol: grpc_server or http_server
//!                                                 └──────── measured as the connection's memory (usage) ───────┘
//! ```
//!
//! Invariants
//! * When the server has stopped, none of its connections is left.

use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture};
use http::{HeaderValue, Request, Response, Version, header::CONNECTION};
use hyper::{body::Incoming, rt::Executor, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto,
};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use crate::{
    ConnectionGate, ConnectionInfo, HEADERS_BYTES_MAX, Http2Settings, Listener, accept_queue::AcceptQueue,
    connection::Connection, connection_limit::ConnectionLimit, unread_responses::TrackedBody,
};

/// How many streams a client may open and reset at once before its connection is closed (the "rapid reset" attack).
pub const RESETS_MAX: usize = 256;

/// How long a stopping server keeps a connection without calls. In this time GOAWAY reaches the client, and the calls
/// that were sent before that arrive. It is two round trips across a continent.
const STOP_NOTICE: Duration = Duration::from_millis(200);

/// Successive connections get these percentages of `connection_age_max`, so that connections which were opened together
/// don't end together.
const AGE_PERCENTAGES: [u32; 11] = [100, 75, 115, 90, 125, 80, 105, 95, 120, 85, 110];

pub(crate) type Builder = auto::Builder<CallExecutor>;

/// The protocol that a port speaks on top of HTTP.
pub(crate) trait Protocol: Send + Sync + 'static {
    /// Adds the protocol's own settings to those that all ports share.
    fn configure(&self, builder: Builder) -> Builder;

    /// Returns the gate that limits the rate of new connections, if there is one.
    fn connection_gate(&self) -> Option<Arc<dyn ConnectionGate>>;

    /// Returns whether a stopping server needn't wait for a call of this path.
    fn is_auxiliary(&self, path: &str) -> bool;

    /// Responds to a request, which also has `client` among its extensions.
    fn call(&self, request: Request<Incoming>, client: &ConnectionInfo) -> BoxFuture<'static, Response<Body>>;
}

/// Spawns the tasks of one connection's HTTP/2 streams.
#[derive(Clone)]
pub(crate) struct CallExecutor(ConnectionInfo);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for CallExecutor {
    fn execute(&self, call: F) {
        tokio::spawn(self.0.metered(call));
    }
}

/// Serves each connection that the limits admit in a task of its own, until `stop` or until the listener ends.
///
/// Then calls in progress have `grace` to finish, and the connections that remain after it are closed. `disconnected`
/// is notified whenever a connection has ended.
pub(crate) async fn serve_port(
    protocol: Arc<dyn Protocol>,
    listener: Listener,
    settings: &Http2Settings,
    disconnected: Arc<Notify>,
    stop: impl Future<Output = ()>,
    grace: Duration,
) {
    let stopping = CancellationToken::new();
    let limit = ConnectionLimit::new(settings);
    let gate = protocol.connection_gate();
    let mut incoming = AcceptQueue::new(listener.incoming, settings.connections_max, gate.clone());
    let mut open = JoinSet::new();
    let mut stop = pin!(stop);
    let mut age_percentages = AGE_PERCENTAGES.into_iter().cycle();

    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut stop => break,
            Some(_) = open.join_next() => continue,
            accepted = incoming.next() => accepted,
        };
        let Some((accepted, starting)) = accepted else {
            tracing::error!(address = listener.address, "the listener has stopped: this port is no longer served");
            break;
        };

        let Some(permit) = limit.acquire(&accepted.info) else {
            if let Some(gate) = &gate {
                gate.note_closed();
            }
            continue;
        };
        let close = permit.close.clone();
        let client = accepted.info.clone();
        let connection = Connection::new(accepted, starting, permit, disconnected.clone(), settings.stall_timeout);
        let age_percentage = age_percentages.next().expect("a cycle has no end");
        let old_at = settings.connection_age_max.map(|age| Instant::now() + age * age_percentage / 100);
        let serving = serve_connection(protocol.clone(), connection, settings.clone(), stopping.child_token(), old_at);
        // The future is boxed, because each of the two wrappers would otherwise reserve twice its size.
        open.spawn(close.run_until_cancelled_owned(client.metered(serving.boxed())));
    }

    drop(incoming);
    stopping.cancel();
    tokio::select! {
        biased;
        () = async { while open.join_next().await.is_some() {} } => {}
        () = drain(&limit, grace) => {}
    }
    open.shutdown().await;
}

/// Closes the connections of a stopping server as they become idle. Returns when `grace` is over.
async fn drain(limit: &ConnectionLimit, grace: Duration) {
    let over_at = Instant::now() + grace;
    while Instant::now() + STOP_NOTICE < over_at {
        sleep(STOP_NOTICE).await;
        limit.close_idle(STOP_NOTICE);
    }
    sleep_until(over_at).await;
}

/// Serves one connection with hyper until it ends, and tracks its calls and unread responses. Once `stopping` is
/// cancelled, or a call arrives after `old_at`, the connection shuts down gracefully.
async fn serve_connection(
    protocol: Arc<dyn Protocol>,
    connection: Connection,
    settings: Http2Settings,
    stopping: CancellationToken,
    old_at: Option<Instant>,
) {
    let client = connection.info().clone();
    let mut builder = Builder::new(CallExecutor(client.clone()));
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(settings.keepalive_interval)
        .keep_alive_timeout(settings.keepalive_timeout)
        .max_concurrent_streams(settings.streams_max)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX);
    let builder = protocol.configure(builder);

    let go_away = stopping.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        // HTTP/2 announces the end by GOAWAY. HTTP/1.1 must announce it in a response, or a request could be lost.
        let is_old = old_at.is_some_and(|old_at| Instant::now() >= old_at);
        let is_http1 = request.version() < Version::HTTP_2;
        if is_old && !is_http1 {
            go_away.cancel();
        }

        let call = client.usage().open_call(protocol.is_auxiliary(request.uri().path()));
        request.extensions_mut().insert(client.clone());
        let answering = protocol.call(request, &client);
        let client = client.clone();
        answering.map(move |mut response| {
            if is_old && is_http1 {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| TrackedBody::new(body, client.unread_responses().clone(), call)))
        })
    });

    let mut serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
    let ended = tokio::select! {
        biased;
        ended = &mut serving => ended,
        () = stopping.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended");
    }
}
