//! A client with one voter and one read endpoint.

use super::*;
use crate::{
    AccountId, Client, ClientError, ClusterId, Consistency, Resolution, TransferId,
    fake::{Cluster, payment},
};

const VOTER: usize = 0;
const REPLICA: usize = 1;
const BOUNDED: Consistency = Consistency::BoundedStaleness(Duration::from_secs(1));

/// Returns settings that allow no retry, so that a fallback to the voter can't be one.
fn config(cluster: &Cluster) -> ClientConfig {
    ClientConfig {
        read_endpoints: vec![cluster.addresses().remove(REPLICA)],
        cluster_id: Some(ClusterId([1; 16])),
        attempts_max: 1,
        ..cluster.config()
    }
}

fn connect(cluster: &Cluster, config: ClientConfig) -> Client {
    Client::connect([cluster.addresses().remove(VOTER)], config).unwrap()
}

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(2).await;
    let client = connect(&cluster, config(&cluster));
    (cluster, client)
}

/// Makes `count` lookups, and returns how many requests the voter and the replica received for them.
async fn look_up(cluster: &Cluster, client: &Client, count: usize) -> [usize; 2] {
    let before = [VOTER, REPLICA].map(|node| cluster.nodes[node].lookups_count());
    for _ in 0..count {
        assert_eq!(client.lookup_accounts(&[AccountId(1)]).await.unwrap().value.len(), 1);
    }
    [VOTER, REPLICA].map(|node| cluster.nodes[node].lookups_count() - before[node])
}

#[tokio::test(start_paused = true)]
async fn reads_take_turns_on_connections_that_are_opened_when_needed() {
    let (cluster, client) = start().await;
    assert_eq!(look_up(&cluster, &client, 3).await, [0, 3]);
    assert_eq!(cluster.network.connections_count(), 3);
    assert_eq!(look_up(&cluster, &client, 100).await, [0, 100]);
    assert_eq!(cluster.network.connections_count(), CONNECTIONS_COUNT);
}

#[tokio::test(start_paused = true)]
async fn writes_and_their_resolution_use_only_the_voter() {
    let (cluster, client) = start().await;
    client.create_transfers(&[payment(1, 1)]).await.unwrap();
    assert!(matches!(client.resolve(&[TransferId(1)]).await.unwrap()[..], [Resolution::Recorded(_)]));
    assert_eq!(look_up(&cluster, &client.without_read_endpoints(), 1).await, [1, 0]);
    assert_eq!(cluster.network.connections_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_replica_is_not_asked_before_the_cluster_is_known() {
    let cluster = Cluster::start(2).await;
    let client = connect(&cluster, ClientConfig { cluster_id: None, ..config(&cluster) });
    assert_eq!(look_up(&cluster, &client, 1).await, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn the_voter_serves_while_the_replica_is_down() {
    let (mut cluster, client) = start().await;
    cluster.nodes[REPLICA].die();
    assert_eq!(look_up(&cluster, &client, 100).await, [100, 0]);
    cluster.start_node(REPLICA).await;
    assert_eq!(look_up(&cluster, &client, 100).await, [100, 0]);
    tokio::time::sleep(AVOIDED_FOR).await;
    assert_eq!(look_up(&cluster, &client, 100).await, [0, 100]);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_hangs_delays_one_read() {
    let (cluster, client) = start().await;
    cluster.nodes[REPLICA].set_silent(true);
    let started = Instant::now();
    assert_eq!(look_up(&cluster, &client, 100).await, [100, 1]);
    assert!(started.elapsed() < 2 * WAIT_MAX, "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_lags_does_not_hide_the_clients_write() {
    let (cluster, client) = start().await;
    client.create_transfers(&[payment(1, 1)]).await.unwrap();
    cluster.nodes[REPLICA].lags(1);
    assert_eq!(look_up(&cluster, &client.with_consistency(BOUNDED), 1).await, [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_log_index_that_a_replica_made_up_costs_one_linearizable_read() {
    let (cluster, client) = start().await;
    // The replica claims a log index that the voter never reaches.
    cluster.nodes[VOTER].lags(50);
    assert_eq!(look_up(&cluster, &client, 1).await, [0, 1]);

    let other = connect(&cluster, cluster.config()).with_consistency(BOUNDED);
    other.observe(&client.session().to_string().parse().unwrap());
    assert_eq!(look_up(&cluster, &other, 1).await, [2, 0]);
    assert_eq!(look_up(&cluster, &other, 1).await, [1, 0]);
}

#[tokio::test]
async fn a_malformed_read_endpoint_is_refused() {
    let config = ClientConfig { read_endpoints: vec!["a:1".into(), "b".into()], ..ClientConfig::default() };
    let Err(ClientError::InvalidRequest(malformed)) = Client::connect(["a:1"], config) else { panic!("accepted") };
    assert_eq!(malformed.field, "read_endpoints[1]");
}

fn token(id: &str) -> TokenSource {
    crate::Secret::new(format!("jangbu.{id}.{}", "a7".repeat(32))).into()
}

fn config_with_tokens(cluster: &Cluster, own: Option<&str>, read: Option<&str>) -> ClientConfig {
    let transport = WithToken { inner: cluster.config().transport, token: own.map(token) };
    ClientConfig { transport: Arc::new(transport), read_token: read.map(token), ..config(cluster) }
}

#[tokio::test(start_paused = true)]
async fn a_replica_never_sees_the_clients_own_token() {
    let cluster = Cluster::start(2).await;
    let client = connect(&cluster, config_with_tokens(&cluster, Some("writer"), Some("reader")));
    cluster.nodes[REPLICA].set_silent(true);
    assert_eq!(look_up(&cluster, &client, 1).await, [1, 1]);
    for (node, id) in [(REPLICA, "reader"), (VOTER, "writer")] {
        assert_eq!(
            cluster.nodes[node].lookup_header("authorization"),
            Some(format!("Bearer {}", token(id).current().reveal()))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn read_endpoints_need_two_different_tokens_or_none() {
    let cluster = Cluster::start(2).await;
    for (own, read) in [(Some("writer"), None), (Some("writer"), Some("writer")), (None, Some("reader"))] {
        let connected = Client::connect(["a:1"], config_with_tokens(&cluster, own, read));
        let Err(ClientError::InvalidRequest(malformed)) = connected else { panic!("accepted {own:?} and {read:?}") };
        assert_eq!(malformed.field, "read_token");
    }
}
