//! Clients that use no library, and how each behaves when it is refused.

use std::{
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use http::Uri;
use jangbu_cli::development::load::{
    open_loop::Sender,
    request::{Request, Results},
    tally::Outcome,
};
use jangbu_program::credentials::SharedTransport;
use jangbu_proto::{
    convert,
    jangbu::v1::{CreateTransfersReply, LookupAccountsReply, LookupAccountsRequest},
    reason,
};
use tokio::{
    sync::Mutex,
    time::{sleep, timeout_at},
};
use tonic::{Code, Status};

use super::{
    failures::{NO_REPLY_IN_TIME, OUTCOME_UNKNOWN},
    grpc_connection::GrpcConnection,
    http_client::{self, HttpClient},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// A gRPC client that waits for the delay in RetryInfo before it retries.
    Grpc,
    /// A gRPC client that retries up to three times, without waiting.
    GrpcWithImmediateRetries,
    /// An HTTP API client with a pool of 32 connections, plus extra connections for posts and voids.
    Http,
}

/// A client with its own connection.
pub enum PlainClient {
    Grpc(GrpcClient),
    Http(HttpClient),
}

impl PlainClient {
    pub fn new(protocol: Protocol, address: String, transport: SharedTransport) -> PlainClient {
        match protocol {
            Protocol::Http => PlainClient::Http(HttpClient::new(address, transport)),
            Protocol::Grpc | Protocol::GrpcWithImmediateRetries => {
                PlainClient::Grpc(GrpcClient { protocol, transport, address, connection: Mutex::default() })
            }
        }
    }
}

impl Sender for PlainClient {
    async fn send(&self, request: &Request, deadline: Instant) -> Result<Results, Outcome> {
        let in_time = match self {
            // Boxed, so that a call that isn't sent is small.
            PlainClient::Grpc(client) => timeout_at(deadline.into(), Box::pin(client.call(request, deadline))).await,
            PlainClient::Http(client) => timeout_at(deadline.into(), Box::pin(client.call(request))).await,
        };
        in_time.unwrap_or(Err(Outcome::failed(NO_REPLY_IN_TIME)))
    }

    fn connections_count(&self) -> usize {
        match self {
            PlainClient::Http(_) => http_client::CONNECTIONS_MAX,
            PlainClient::Grpc(_) => 1,
        }
    }
}

/// A client that someone else might have written: one call for each request, and retries of its own.
pub struct GrpcClient {
    protocol: Protocol,
    transport: SharedTransport,
    address: String,
    connection: Mutex<Option<Arc<GrpcConnection>>>,
}

/// Of a client that doesn't wait.
const RETRIES_MAX: u32 = 3;

/// The pause after a refusal without RetryInfo.
const BACKOFF_DEFAULT: Duration = Duration::from_millis(100);

impl GrpcClient {
    async fn connection(&self) -> Result<Arc<GrpcConnection>, Status> {
        let mut kept = self.connection.lock().await;
        match kept.as_ref().filter(|connection| connection.is_open()) {
            Some(connection) => Ok(connection.clone()),
            None => {
                let opened = Box::pin(GrpcConnection::open(&self.transport, &self.address)).await?;
                Ok(kept.insert(Arc::new(opened)).clone())
            }
        }
    }

    async fn attempt(&self, request: &Request, deadline: Instant) -> Result<Results, Status> {
        static LOOKUP: LazyLock<Uri> =
            LazyLock::new(|| Uri::from_static("http://node/jangbu.v1.Ledger/LookupAccounts"));
        static CREATE: LazyLock<Uri> =
            LazyLock::new(|| Uri::from_static("http://node/jangbu.v1.Ledger/CreateTransfers"));
        let connection = self.connection().await?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        match request {
            Request::Lookup(ids) => {
                let request =
                    LookupAccountsRequest { ids: convert::ids_to_wire(ids.iter().map(|id| id.0)), read: None };
                connection.call::<LookupAccountsReply>(&LOOKUP, &request, timeout).await.map(|_| Results::Lookup)
            }
            Request::Create(transfers) => {
                let request = convert::transfers_to_wire(transfers);
                let reply: CreateTransfersReply = connection.call(&CREATE, &request, timeout).await?;
                convert::results(&reply.results, transfers.len())
                    .map(Results::Transfers)
                    .map_err(|malformed| Status::internal(malformed.to_string()))
            }
            Request::Steps(_) => unreachable!("this experiment sends no transactions"),
        }
    }

    /// Sends the request with the same ids until it is answered, has failed, or would be retried after the deadline.
    async fn call(&self, request: &Request, deadline: Instant) -> Result<Results, Outcome> {
        let mut retries_count = 0;
        let mut in_doubt = None;
        loop {
            let status = match self.attempt(request, deadline).await {
                Ok(results) => return Ok(results),
                Err(status) => status,
            };
            if status.code() != Code::ResourceExhausted {
                in_doubt = Some(Outcome::failed(name(status.code())));
            }
            let pause = pause(self.protocol, &status, retries_count, rand::random());
            let Some(pause) = pause.filter(|pause| Instant::now() + *pause < deadline) else {
                return Err(in_doubt.unwrap_or(Outcome::Refused));
            };
            if !pause.is_zero() {
                sleep(pause).await;
            }
            retries_count += 1;
        }
    }
}

/// How long a client waits before its next attempt; `None`: it gives up. `random`: from 0 to 1.
fn pause(protocol: Protocol, status: &Status, retries_count: u32, random: f64) -> Option<Duration> {
    match protocol {
        Protocol::Grpc if status.code() == Code::ResourceExhausted => {
            let delay = reason::details(status).retry_after.unwrap_or(BACKOFF_DEFAULT);
            Some(delay + delay.mul_f64(random))
        }
        Protocol::GrpcWithImmediateRetries if retries_count < RETRIES_MAX => Some(Duration::ZERO),
        _ => None,
    }
}

/// For the report.
fn name(code: Code) -> &'static str {
    match code {
        Code::Unavailable => "unavailable",
        Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Internal => OUTCOME_UNKNOWN,
        _ => "not_allowed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_backs_off_waits_for_the_retry_delay_and_retries_nothing_else() {
        let refused = reason::overloaded("full", Duration::from_millis(200));
        let pause = |status: &Status, random| pause(Protocol::Grpc, status, 50, random);
        assert_eq!(pause(&refused, 0.0), Some(Duration::from_millis(200)));
        assert_eq!(pause(&refused, 0.5), Some(Duration::from_millis(300)));
        assert_eq!(pause(&Status::resource_exhausted("by a proxy"), 0.0), Some(BACKOFF_DEFAULT));
        assert_eq!(pause(&Status::unavailable("no leader"), 0.0), None);
    }

    #[test]
    fn a_storm_waits_for_nothing_and_ends_after_three_retries() {
        let refused = reason::overloaded("full", Duration::from_secs(5));
        let pauses =
            [0, 2, 3].map(|retries_count| pause(Protocol::GrpcWithImmediateRetries, &refused, retries_count, 0.7));
        assert_eq!(pauses, [Some(Duration::ZERO), Some(Duration::ZERO), None]);
    }
}
