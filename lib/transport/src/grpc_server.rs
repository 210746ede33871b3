//! A gRPC server that authorises each call before its service sees it, and before a byte of its message is read.
//!
//! Invariants
//! * A connection with too many unread responses gets no further calls until some are read (`unread_responses`).
//! * A request is limited in time and memory until it has ended (`request_memory`).
//!
//! Not here: who may make which call (`node/src/auth/authorization.rs`), `grpc-timeout` (each service keeps the
//! deadline itself, as only it can tell the caller whether anything was done).

use std::{future::ready, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Extensions, HeaderMap, Request, Response};
use hyper::body::Incoming;
use jangbu_proto::reason;
use tokio::sync::Notify;
use tonic::{Status, body::Body, service::Routes};
use tower::Service as _;

use crate::{
    CONNECTION_WINDOW_BYTES, ConnectionGate, ConnectionInfo, FRAME_BYTES_MAX, Http2Settings, Listener,
    STREAM_WINDOW_BYTES,
    request_memory::{CallKind, LimitedBody, Messages},
    server::{Builder, Protocol, serve_port},
};

/// How long a client with too many unread responses is asked to wait before it retries.
const UNREAD_RETRY: Duration = Duration::from_millis(500);

/// Decides which calls a server accepts.
pub trait Authorizer: Send + Sync + 'static {
    /// Accepts or refuses a call of `path` (`/package.Service/Method`). The service finds the values that this method
    /// adds to `extensions` in its request.
    fn authorize(
        &self,
        client: &ConnectionInfo,
        path: &str,
        headers: &HeaderMap,
        extensions: &mut Extensions,
    ) -> Result<(), Status>;

    /// Returns whether authorised clients are trusted to complete their messages. If not, their requests are limited in
    /// time and memory (`request_memory`).
    fn trusts_clients(&self) -> bool {
        false
    }

    /// Returns the limits that apply to a call of `path`.
    fn call_kind(&self, _path: &str) -> CallKind {
        CallKind { messages: Messages::UntimedStream, is_auxiliary: false, unmetered_bytes: 0 }
    }
}

/// An authorizer that accepts every call.
struct NoAuth;

impl Authorizer for NoAuth {
    fn authorize(&self, _: &ConnectionInfo, _: &str, _: &HeaderMap, _: &mut Extensions) -> Result<(), Status> {
        Ok(())
    }
}

/// The services of a port, and who may call them.
pub struct Server {
    routes: Routes,
    authorizer: Arc<dyn Authorizer>,
    gate: Option<Arc<dyn ConnectionGate>>,
}

impl Server {
    /// Returns a server that accepts every call.
    pub fn new(routes: Routes) -> Self {
        Self::with_auth(routes, Arc::new(NoAuth))
    }

    /// Returns a server that accepts the calls which `authorizer` authorises.
    pub fn with_auth(routes: Routes, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { routes: routes.prepare(), authorizer, gate: None }
    }

    /// Sets the gate that limits the rate of the port's new connections. By default there is none.
    pub fn with_gate(self, gate: Option<Arc<dyn ConnectionGate>>) -> Self {
        Self { gate, ..self }
    }
}

/// Serves the listener's connections until `stop`, or until the listener ends. Then no new connection is accepted,
/// those without calls are closed, and calls in progress have `grace` to finish. Dropping the future closes all
/// connections at once. `disconnected` is notified whenever a connection has ended.
pub async fn serve(
    server: Server,
    listener: Listener,
    settings: &Http2Settings,
    disconnected: Arc<Notify>,
    stop: impl Future<Output = ()>,
    grace: Duration,
) {
    let grpc = Arc::new(Grpc { server, message_timeout: settings.stall_timeout });
    serve_port(grpc, listener, settings, disconnected, stop, grace).await;
}

struct Grpc {
    server: Server,
    /// How long a request message may take from its first byte to its last, and a stream may be idle.
    message_timeout: Duration,
}

impl Protocol for Grpc {
    fn configure(&self, mut builder: Builder) -> Builder {
        builder
            .http2()
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            // This limit is off, because it counts over a connection's whole life, and includes the streams that are
            // refused under overload.
            .max_local_error_reset_streams(None);
        builder.http2_only()
    }

    fn connection_gate(&self) -> Option<Arc<dyn ConnectionGate>> {
        self.server.gate.clone()
    }

    fn is_auxiliary(&self, path: &str) -> bool {
        self.server.authorizer.call_kind(path).is_auxiliary
    }

    /// Refuses a call if its client has too many unread responses or isn't authorised. Otherwise routes the call to its
    /// service, with limits on its body unless clients are trusted.
    fn call(&self, request: Request<Incoming>, client: &ConnectionInfo) -> BoxFuture<'static, Response<Body>> {
        let Server { routes, authorizer, .. } = &self.server;
        let (mut head, body) = request.into_parts();
        let authorized = if client.has_too_many_unread_responses() {
            Err(reason::overloaded(
                "too many unread responses on this connection: read them before sending more requests",
                UNREAD_RETRY,
            ))
        } else {
            authorizer.authorize(client, head.uri.path(), &head.headers, &mut head.extensions)
        };
        if let Err(status) = authorized {
            return ready(status.into_http()).boxed();
        }

        let mut body = Body::new(body);
        if !authorizer.trusts_clients() {
            let kind = authorizer.call_kind(head.uri.path());
            body = Body::new(LimitedBody::new(body, client.request_memory(), kind, self.message_timeout));
        }
        // Routes are always ready.
        routes.clone().call(Request::from_parts(head, body)).map(|Ok(response)| response).boxed()
    }
}
