//! Ends a connection when it is old, or when the instance shuts down, so that its caller connects again.
//!
//! A load balancer of connections, such as a Kubernetes Service, chooses an instance only for a new connection. An
//! instance that was added would otherwise get no request from callers that keep their connections.
//!
//! Invariants
//! * A connection is ended only by `Connection: close` in a response. HTTP/1.1 has no other way to announce the end,
//!   and a connection that is closed while idle may lose a request that is on its way.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    extract::{ConnectInfo, State, connect_info::Connected},
    http::{HeaderValue, header::CONNECTION},
    response::Response,
    serve::IncomingStream,
};
use jangbu_client::system_entropy;
use tokio::net::TcpListener;

use super::Api;

#[derive(Clone)]
pub(super) struct Connection {
    opened: Instant,
    /// This connection's share of the maximum age. It is random, from 50 to 100, so that connections which were opened
    /// together don't end together.
    lifetime_percent: u32,
}

impl Connected<IncomingStream<'_, TcpListener>> for Connection {
    fn connect_info(_: IncomingStream<'_, TcpListener>) -> Connection {
        let entropy = system_entropy();
        Connection { opened: Instant::now(), lifetime_percent: 50 + (entropy() % 51) as u32 }
    }
}

impl Connection {
    fn has_expired(&self, age_max: Duration) -> bool {
        self.opened.elapsed() >= age_max * self.lifetime_percent / 100
    }
}

/// Makes this response the last of its connection, if the connection has expired or the instance shuts down.
pub(super) async fn close_when_due(
    State(api): State<Arc<Api>>,
    ConnectInfo(connection): ConnectInfo<Connection>,
    mut response: Response,
) -> Response {
    let has_expired = api.connection_age_max.is_some_and(|age_max| connection.has_expired(age_max));
    if has_expired || api.shutting_down.get().is_some() {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
