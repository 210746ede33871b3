//! Measures how soon a new client pays at an overloaded node, while another address connects to the same port in a
//! loop.
//!
//! An overloaded node limits TLS handshakes, and keeps a reserve for addresses that connect rarely. The loop comes from
//! the address of the other clients, and takes every handshake that it can get. Each newcomer comes from a loopback
//! address of its own.

use std::{
    cell::Cell,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::{BoxFuture, join};
use jangbu_cli::development::load::{
    open_loop::Sender as _,
    request::{Request, Results},
};
use jangbu_client::id;
use jangbu_cluster::{connection, local_cluster::LocalCluster};
use jangbu_ledger::{Account, AccountId, Amount, CreateTransferStatus, Transfer};
use jangbu_program::{credentials::SharedTransport, failure::Failure};
use jangbu_transport::{
    CertificateFiles, ClientAuth, Io, Listener, TcpTransport, TlsCredentials, TlsFiles, TlsTransport, Transport,
};
use serde::Serialize;
use tokio::{
    net::TcpSocket,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    TIMEOUT,
    client::{Kind, LoadClient},
};
use crate::results::Spread;

/// The newcomers pay in a ledger that no other client uses.
const LEDGER: u32 = 702;

/// The first newcomer's address. The others count up from it.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

/// The pause between one newcomer's payment and the next newcomer.
const NEWCOMER_PAUSE: Duration = Duration::from_millis(500);

/// A newcomer repeats a failed payment after this pause.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A newcomer, and a connection of the loop, give up after this time. It is well above the target of 2 s.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The loop opens 50 connections a second, several times what an overloaded node admits.
const LOOP_INTERVAL: Duration = Duration::from_millis(20);

/// The clients that come to the first node, and the loop that competes with them.
pub struct Newcomers {
    /// The kind of the newcomers' client, which decides the port.
    kind: Kind,
    port: String,
    loop_transport: SharedTransport,
    credentials: Arc<TlsCredentials>,
    accounts: [AccountId; 2],
    is_stopped: Cell<bool>,
}

/// When each newcomer and each connection of the loop began, and how it ended.
pub struct Attempts {
    /// A newcomer's wait is absent if it gave up.
    waits: Vec<(Instant, Option<Duration>)>,
    /// A connection's flag says whether its handshake was completed.
    connections: Vec<(Instant, bool)>,
}

#[derive(Debug, Serialize)]
pub struct NewcomersResult {
    pub count: usize,
    pub paid_count: usize,
    /// The time from a newcomer's first connection until its payment was acknowledged. Newcomers that gave up aren't
    /// included.
    pub wait_median_ms: Option<f64>,
    pub wait_worst_ms: Option<f64>,
    pub loop_connections_count: usize,
    /// If the loop completed a handshake on every connection, the node never limited handshakes, and the waits prove
    /// nothing.
    pub loop_handshakes_count: usize,
}

impl Newcomers {
    /// Creates the newcomers' accounts. The newcomers use the same port as clients of the kind `crowd`.
    pub async fn prepare(cluster: &LocalCluster, crowd: Kind) -> Result<Newcomers, Failure> {
        let transport = cluster.transport()?;
        let client = connection::client(&cluster.client_addresses(), None, TIMEOUT, &transport)?;
        let ids = [AccountId(id().0), AccountId(id().0)];
        let accounts = ids.map(|id| Account { id, ledger: LEDGER, code: 1, ..Account::default() });
        client.with_retry_timeout(TIMEOUT).create_accounts(&accounts).await?;

        let node = &cluster.nodes[0];
        let (kind, port) = if crowd.is_http() {
            (Kind::Http, node.api.clone().expect("a new cluster has the HTTP API"))
        } else {
            (Kind::Backoff, node.client.clone())
        };
        let credentials = tls_credentials(cluster)?;
        Ok(Newcomers {
            kind,
            port,
            loop_transport: transport,
            credentials,
            accounts: ids,
            is_stopped: Cell::new(false),
        })
    }

    /// Runs the loop, and sends one newcomer after the other, until [`Self::stop`] is called.
    pub async fn run(&self) -> Result<Attempts, Failure> {
        let (waits, connections) = join(self.send_newcomers(), self.connect_in_a_loop()).await;
        Ok(Attempts { waits: waits?, connections })
    }

    pub fn stop(&self) {
        self.is_stopped.set(true);
    }

    async fn send_newcomers(&self) -> Result<Vec<(Instant, Option<Duration>)>, Failure> {
        let mut waits = Vec::new();
        while !self.is_stopped.get() {
            let address = Ipv4Addr::from(u32::from(FIRST_ADDRESS) + waits.len() as u32);
            let transport = TlsTransport::to_hosts(Arc::new(FromAddress(address)), self.credentials.clone());
            let client = LoadClient::new(self.kind, std::slice::from_ref(&self.port), WAIT_MAX, Arc::new(transport))?;
            let began = Instant::now();
            let has_paid = self.pay(&client, began + WAIT_MAX).await;
            waits.push((began, has_paid.then(|| began.elapsed())));
            sleep(NEWCOMER_PAUSE).await;
        }
        Ok(waits)
    }

    /// Repeats one payment until it is acknowledged. Returns whether that happened before the deadline.
    async fn pay(&self, client: &LoadClient, deadline: Instant) -> bool {
        let request = Request::Create(vec![Transfer {
            id: id(),
            debit_account_id: self.accounts[0],
            credit_account_id: self.accounts[1],
            amount: Amount(1),
            ledger: LEDGER,
            code: 1,
            ..Transfer::default()
        }]);
        while Instant::now() < deadline {
            if let Ok(Results::Transfers(results)) = client.send(&request, deadline).await {
                return matches!(results[0].status, CreateTransferStatus::Created | CreateTransferStatus::Exists);
            }
            sleep(RETRY_PAUSE).await;
        }
        false
    }

    /// Opens connections without waiting for earlier ones, and closes each after its handshake.
    async fn connect_in_a_loop(&self) -> Vec<(Instant, bool)> {
        let mut connections = JoinSet::new();
        while !self.is_stopped.get() {
            let began = Instant::now();
            let connecting = self.loop_transport.connect(self.port.clone());
            connections.spawn(async move {
                let connected = timeout(WAIT_MAX, connecting).await;
                (began, matches!(connected, Ok(Ok(_))))
            });
            sleep(LOOP_INTERVAL).await;
        }
        connections.join_all().await
    }
}

fn tls_credentials(cluster: &LocalCluster) -> Result<Arc<TlsCredentials>, Failure> {
    let credentials = cluster.credentials();
    let (Some(ca), Some(certificate), Some(key)) = (credentials.ca, credentials.cert, credentials.key) else {
        return Err(Failure::general("newcomers need a cluster with TLS"));
    };
    let files = TlsFiles { ca, own: Some(CertificateFiles { certificate, key }) };
    TlsCredentials::open(files, ClientAuth::Optional, None).map_err(|error| Failure::general(error.to_string()))
}

impl Attempts {
    /// Summarizes the attempts that began at or after `from`. Earlier attempts met the preparation of the load, not the
    /// load.
    pub fn since(mut self, from: Instant) -> NewcomersResult {
        self.waits.retain(|(began, _)| *began >= from);
        self.connections.retain(|(began, _)| *began >= from);
        let paid: Vec<Duration> = self.waits.iter().filter_map(|(_, wait)| *wait).collect();
        let waits_ms = Spread::of(paid.iter().map(|wait| wait.as_secs_f64() * 1e3));
        NewcomersResult {
            count: self.waits.len(),
            paid_count: paid.len(),
            wait_median_ms: waits_ms.map(|waits| waits.median),
            wait_worst_ms: waits_ms.map(|waits| waits.max),
            loop_connections_count: self.connections.len(),
            loop_handshakes_count: self.connections.iter().filter(|(_, is_complete)| *is_complete).count(),
        }
    }
}

impl NewcomersResult {
    /// Returns the lines of the report, as pairs of a name and a value.
    pub fn pairs(&self) -> [(&'static str, String); 3] {
        let waits = match (self.wait_median_ms, self.wait_worst_ms) {
            (Some(median), Some(worst)) => format!("median {median:.0} ms, worst {worst:.0} ms"),
            _ => "-".into(),
        };
        let handshakes = format!("{} of {} connections", self.loop_handshakes_count, self.loop_connections_count);
        [
            ("newcomers that paid", format!("{} of {}", self.paid_count, self.count)),
            ("wait of a newcomer", waits),
            ("handshakes of the loop", handshakes),
        ]
    }
}

/// A TCP transport whose connections come from this loopback address.
struct FromAddress(Ipv4Addr);

impl Transport for FromAddress {
    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        TcpTransport.listen(address)
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        Box::pin(connect_from(self.0, address))
    }
}

async fn connect_from(source: Ipv4Addr, address: String) -> io::Result<Io> {
    let destination: SocketAddr = address.parse().map_err(io::Error::other)?;
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((source, 0)))?;
    let stream = socket.connect(destination).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newcomer_that_gave_up_is_counted_and_attempts_before_the_load_are_not() {
        let before = Instant::now();
        let during = before + Duration::from_secs(1);
        let attempts = Attempts {
            waits: vec![(before, Some(WAIT_MAX)), (during, Some(Duration::from_secs(1))), (during, None)],
            connections: vec![(before, true), (during, true), (during, false)],
        };
        let result = attempts.since(during);
        assert_eq!((result.count, result.paid_count, result.wait_worst_ms), (2, 1, Some(1_000.0)));
        assert_eq!((result.loop_connections_count, result.loop_handshakes_count), (2, 1));
    }
}
