//! Callers without the client library: each lookup is a gRPC call or an HTTP request of its own.

use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http_body_util::{BodyExt as _, Empty};
use hyper::{StatusCode, client::conn::http1, header::HOST};
use hyper_util::rt::TokioIo;
use jangbu_cluster::local_cluster::Node;
use jangbu_proto::{
    convert,
    jangbu::v1::{LookupAccountsRequest, ledger_client::LedgerClient},
};
use serde::Deserialize;
use tokio::net::TcpStream;
use tonic::transport::Channel;

use super::{RETRY_PAUSE, STALENESS_MAX, TIMEOUT, account_id, consistency, one_found};
use crate::compare::{
    system::{Caller, PLACES},
    workload::{Access, Freshness, Request, Row, Work},
};

/// Callers that are spread over the nodes, which are in the order of [`PLACES`].
pub async fn callers(row: &Row, nodes: &[Node]) -> Result<Vec<Box<dyn Caller>>> {
    let Work::Lookup(freshness) = row.work else { bail!("only lookups are sent without the library") };
    let mut clients = Vec::new();
    let mut addresses = Vec::new();
    for node in nodes {
        match row.access {
            Access::Http => addresses.push(node.api.clone().context("a node has no HTTP API")?),
            _ => clients.push(connect_grpc(node).await?),
        }
    }
    let mut callers: Vec<Box<dyn Caller>> = Vec::new();
    for number in 0..row.callers_count as usize {
        let place = number % PLACES.len();
        let protocol = match row.access {
            Access::Http => {
                let connection = Some(connect_http(&addresses[place]).await?);
                Protocol::Http(Http { addresses: addresses.clone(), connection })
            }
            _ => Protocol::Grpc(clients.clone()),
        };
        callers.push(Box::new(UnbatchedCaller { protocol, place, freshness }));
    }
    Ok(callers)
}

struct UnbatchedCaller {
    protocol: Protocol,
    place: usize,
    freshness: Freshness,
}

enum Protocol {
    /// A connection to each node, which all callers share.
    Grpc(Vec<LedgerClient<Channel>>),
    Http(Http),
}

/// The outer error: another node may answer. The inner one: the answer is wrong.
type Attempt = Result<Result<()>>;

impl Caller for UnbatchedCaller {
    fn ask<'a>(&'a mut self, request: &'a Request) -> BoxFuture<'a, Result<()>> {
        async move {
            let Request::Lookup(number) = *request else { bail!("only lookups are sent without the library") };
            let began = Instant::now();
            loop {
                let attempt = match &mut self.protocol {
                    Protocol::Grpc(clients) => lookup_grpc(&mut clients[self.place], number, self.freshness).await,
                    Protocol::Http(http) => http.lookup(self.place, number, self.freshness).await,
                };
                match attempt {
                    Ok(checked) => return checked,
                    Err(error) if began.elapsed() > TIMEOUT => return Err(error),
                    // The node was killed, or is overloaded.
                    Err(_) => self.place = (self.place + 1) % PLACES.len(),
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        .boxed()
    }

    fn place(&self) -> usize {
        self.place
    }
}

pub async fn connect_grpc(node: &Node) -> Result<LedgerClient<Channel>> {
    let endpoint = Channel::from_shared(format!("http://{}", node.client))?;
    Ok(LedgerClient::new(endpoint.connect().await?))
}

pub async fn lookup_grpc(client: &mut LedgerClient<Channel>, number: u64, freshness: Freshness) -> Attempt {
    let ids = convert::ids_to_wire([account_id(number).0]);
    let read = Some(convert::consistency_to_wire(consistency(freshness)));
    let reply = client.lookup_accounts(LookupAccountsRequest { ids, read }).await?;
    Ok(one_found(reply.get_ref().accounts.len(), number))
}

/// One caller's HTTP/1.1 client.
struct Http {
    addresses: Vec<String>,
    /// To the caller's current node; `None` after a failed attempt.
    connection: Option<HttpConnection>,
}

type HttpConnection = http1::SendRequest<Empty<Bytes>>;

async fn connect_http(address: &str) -> Result<HttpConnection> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = http1::handshake::<_, Empty<Bytes>>(TokioIo::new(stream)).await?;
    tokio::spawn(connection); // it ends with its sender
    Ok(sender)
}

impl Http {
    async fn lookup(&mut self, place: usize, number: u64, freshness: Freshness) -> Attempt {
        let address = self.addresses[place].as_str();
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => connect_http(address).await?,
        };
        let id = account_id(number).0;
        let path = match freshness {
            Freshness::Linearizable => format!("/v1/accounts/{id}?read=linearizable"),
            Freshness::BoundedStaleness => format!("/v1/accounts/{id}?read={}ms", STALENESS_MAX.as_millis()),
            Freshness::Local => format!("/v1/accounts/{id}?read=local"),
        };
        let request = hyper::Request::get(path).header(HOST, address).body(Empty::<Bytes>::new())?;
        connection.ready().await?;
        let response = connection.send_request(request).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            bail!("{status}: {}", String::from_utf8_lossy(&body));
        }
        self.connection = Some(connection);
        Ok(check_account(status, &body, id))
    }
}

#[derive(Deserialize)]
struct Found<'a> {
    #[serde(borrow)]
    account: Balances<'a>,
}

#[derive(Deserialize)]
#[allow(dead_code, reason = "the balances must be there; their values aren't known")]
struct Balances<'a> {
    id: &'a str,
    debits_pending: &'a str,
    debits_posted: &'a str,
    credits_pending: &'a str,
    credits_posted: &'a str,
}

fn check_account(status: StatusCode, body: &[u8], id: u128) -> Result<()> {
    ensure!(status == StatusCode::OK, "account {id}: {status}: {}", String::from_utf8_lossy(body));
    let found: Found<'_> = serde_json::from_slice(body)?;
    let found_id: u128 = found.account.id.parse()?;
    ensure!(found_id == id, "a lookup of account {id} returned account {found_id}");
    Ok(())
}
