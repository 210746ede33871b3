//! Spreads reads over the read endpoints, which lead to read replicas.
//!
//! One address may be a load balancer that picks a replica for each connection. So reads take turns on many
//! connections. A replica ends each connection after a while, and the next connection may reach a new replica.
//!
//! Invariants
//! * A read makes at most one short attempt here. The attempt costs no retry, and its error never reaches the caller.
//! * The cluster's id is never learnt here, and nothing is sent while the client waits to learn it.
//! * The client's own token is never sent here, because a replica could replay it at a voter.
//!
//! Not here: the call to the voters that follows a failure (`client`), and a replica's log index (`session`).

use std::{
    io,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use jangbu_proto::{Malformed, reason};
use jangbu_transport::{Io, TokenSource, Transport, channel};
use tokio::time::{Instant, timeout};
use tonic::{Code, Response, Status};

use crate::{ClientConfig, attempts::TimeLimit, cluster_pin::ClusterPin, endpoints::Endpoint};

/// The connections to each address. With fewer, chance would often leave one of three replicas with few reads.
const CONNECTIONS_COUNT: usize = 32;

/// The longest wait for a replica. A call waits for at most a quarter of its deadline.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// How long a connection is avoided after a failure.
const AVOIDED_FOR: Duration = Duration::from_secs(1);

/// After a failure, all connections to the address are avoided for this many times as long as the attempt took. So a
/// caller spends at most a tenth of its time on an address that hangs.
const AVOIDANCE_FACTOR: u32 = 10;

pub(crate) struct ReadEndpoints {
    connections: Vec<Connection>,
    next_turn: AtomicUsize,
}

struct Connection {
    endpoint: Arc<Endpoint>,
    /// Until this time, the voters take this connection's turns.
    avoided_until: Mutex<Instant>,
}

impl Connection {
    fn avoid_for(&self, duration: Duration) {
        let mut until = self.avoided_until();
        *until = (Instant::now() + duration).max(*until);
    }

    fn avoided_until(&self) -> MutexGuard<'_, Instant> {
        self.avoided_until.lock().expect("the lock is not poisoned")
    }
}

/// The connections of another transport, without that transport's token.
pub(crate) struct WithToken {
    pub(crate) inner: Arc<dyn Transport>,
    pub(crate) token: Option<TokenSource>,
}

impl Transport for WithToken {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        self.inner.connect(address)
    }

    fn token(&self) -> Option<&TokenSource> {
        self.token.as_ref()
    }
}

/// Checks that a client with read endpoints has either two different tokens, or none.
fn check_read_token(config: &ClientConfig) -> Result<(), Malformed> {
    if config.read_endpoints.is_empty() {
        return Ok(());
    }
    let reason = match (config.transport.token(), &config.read_token) {
        (None, None) => return Ok(()),
        (Some(own), Some(read)) if own.current() != read.current() => return Ok(()),
        (Some(_), _) => {
            "must be a separate token with only the reader role, because a read replica could replay the client's \
             own token against a voter"
        }
        // Only a transport that has a token is known not to be plain text.
        (None, Some(_)) => "can be set only if the client also has its own token",
    };
    Err(Malformed::new("read_token", reason))
}

impl ReadEndpoints {
    /// Returns the read endpoints without connecting. Fails if an address isn't `host:port`, or the tokens don't fit.
    pub(crate) fn new(config: &ClientConfig, cluster: &ClusterPin) -> Result<Self, Malformed> {
        check_read_token(config)?;
        let transport = Arc::new(WithToken { inner: config.transport.clone(), token: config.read_token.clone() });
        let default_http2 = Default::default();
        let http2 = config.http2.as_ref().unwrap_or(&default_http2);
        let mut connections = Vec::new();
        for _ in 0..CONNECTIONS_COUNT {
            for (index, address) in config.read_endpoints.iter().cloned().enumerate() {
                let channel = channel(transport.clone(), &address, http2)
                    .map_err(|refusal| Malformed::new(format!("read_endpoints[{index}]"), refusal.reason))?;
                let endpoint = Endpoint::new(address, channel, cluster.clone());
                connections.push(Connection { endpoint: Arc::new(endpoint), avoided_until: Instant::now().into() });
            }
        }
        Ok(Self { connections, next_turn: AtomicUsize::new(0) })
    }

    /// Makes one attempt on the connection whose turn it is. Returns `None` if the voters must serve the read.
    pub(crate) async fn try_read<T, F>(
        &self,
        deadline: Duration,
        attempt: impl FnOnce(Arc<Endpoint>, TimeLimit) -> F,
    ) -> Option<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let connection = self.next_connection()?;
        let wait = WAIT_MAX.min(deadline / 4);
        let sent_at = Instant::now();
        // Boxed, so that the future of every read doesn't grow by that of an attempt.
        let reply = Box::pin(attempt(connection.endpoint.clone(), TimeLimit(wait)));
        let status = match timeout(wait, reply).await {
            Ok(Ok(response)) => return Some(response.into_inner()),
            Ok(Err(status)) => status,
            Err(_) => Status::deadline_exceeded("no reply in time"),
        };
        self.note_failure(connection, &status, sent_at.elapsed().min(wait));
        None
    }

    fn next_connection(&self) -> Option<&Connection> {
        if self.connections.is_empty() {
            return None;
        }
        let turn = self.next_turn.fetch_add(1, Ordering::Relaxed);
        let connection = &self.connections[turn % self.connections.len()];
        let is_usable = !connection.endpoint.cluster.is_learning() && *connection.avoided_until() <= Instant::now();
        is_usable.then_some(connection)
    }

    fn note_failure(&self, failed: &Connection, status: &Status, took: Duration) {
        let address = &failed.endpoint.address;
        tracing::debug!(address, %status, "a read endpoint failed; falling back to the voters");
        for connection in self.connections.iter().filter(|it| it.endpoint.address == *address) {
            connection.avoid_for(took * AVOIDANCE_FACTOR);
        }

        if status.code() == Code::Unauthenticated {
            failed.endpoint.channel.reload_token();
        }

        // A healthy replica refuses a bad request, and is often a moment behind this client's latest write.
        let is_bad_request = matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied);
        if !is_bad_request && reason::details(status).reason != reason::STALE {
            failed.avoid_for(AVOIDED_FOR);
        }
    }
}

#[cfg(test)]
mod tests;
