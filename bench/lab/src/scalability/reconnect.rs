//! Measures how soon thousands of clients are served again when their node dies: each needs a new TLS connection at
//! once.

use std::time::{Duration, Instant};

use jangbu_client::{Client, ClientConfig};
use jangbu_tests::{Cluster, History, Settings, Sizes, check_history, open_accounts, payment};
use tokio::task::JoinSet;

use super::Metric;
use crate::results::Spread;

const CLIENTS_COUNT: usize = 5_000;

/// Clients that connect together before the kill.
const OPENING_COUNT: usize = 50;

/// Before a call that has failed is made again, and for how long.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const WAIT_MAX: Duration = Duration::from_secs(60);

pub async fn measure() -> Vec<Metric> {
    let mut cluster = Cluster::not_started(Settings { sizes: Sizes::Shipped, tls: true, ..Settings::default() });
    // All clients have one address here.
    let settings =
        [("JANGBU__NETWORK", "metro".into()), ("JANGBU__LIMITS__CONNECTIONS_PER_ADDRESS_MAX", "10000".into())];
    cluster.ids().into_iter().for_each(|id| cluster.node_mut(id).start_in(&settings, None));
    cluster.initialize().await;
    cluster.until_serving().await;
    let leader = cluster.leader().await;
    open_accounts(&cluster, leader).await;

    let mut ids = cluster.ids();
    ids.sort_by_key(|id| *id != leader);
    let endpoints: Vec<String> = ids.iter().map(|id| cluster.node(*id).addresses.client.clone()).collect();
    let config = ClientConfig { transport: cluster.transport(), learns_cluster_id: true, ..ClientConfig::default() };
    let client = |_| Client::connect(&endpoints, config.clone()).expect("the harness made these addresses");
    let clients: Vec<Client> = (0..CLIENTS_COUNT).map(client).collect();
    let history = History::default();
    for clients in clients.chunks(OPENING_COUNT) {
        pay(clients, &history, Instant::now()).await;
    }

    let killed_at = Instant::now();
    cluster.node_mut(leader).kill();
    let waits = pay(&clients, &history, killed_at).await;
    drop(clients);
    cluster.node_mut(leader).start_in(&settings, None);
    check_history(&mut cluster, &history).await;
    let waits_ms = Spread::of(waits.iter().map(|wait| wait.as_secs_f64() * 1e3)).expect("there are clients");
    vec![("reconnect_wait_median_ms", waits_ms.median), ("reconnect_wait_worst_ms", waits_ms.max)]
}

/// All clients make one payment at once, and repeat it until it is answered. Returns when each was, from `since`.
async fn pay(clients: &[Client], history: &History, since: Instant) -> Vec<Duration> {
    let mut payments = JoinSet::new();
    for client in clients {
        let client = client.clone();
        let transfer = payment(1);
        history.asked(&transfer);
        payments.spawn(async move {
            loop {
                match client.create_transfers(std::slice::from_ref(&transfer)).await {
                    Ok(created) => return (transfer.id, created.results[0], since.elapsed()),
                    Err(error) => assert!(since.elapsed() < WAIT_MAX, "a client isn't served: {error}"),
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        });
    }
    let mut waits = Vec::new();
    for (id, result, wait) in payments.join_all().await {
        history.answered(id, result.status, result.timestamp);
        waits.push(wait);
    }
    waits
}
