//! Graceful shutdown: a node finishes its work and transfers its leadership.

use bytes::Bytes;
use jangbu_tests::{Cluster, Signal, Workload, check_history};
use tokio::net::TcpStream;
use tonic::codegen::http::Request;

use crate::hostile_clients;

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_are_restarted_one_by_one_under_load() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start(&cluster).await;
    for id in cluster.ids() {
        workload.until_progress(50, "before the next node stops").await;
        cluster.node(id).signal(Signal::Terminate);
        cluster.node_ended(id, "it was told to").await.assert_clean();
        workload.until_progress(50, "while one node is away").await;
        cluster.node_mut(id).start();
        cluster.until_serving().await;
    }
    check_history(&mut cluster, &workload.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_transfers_its_leadership_only_to_a_voter_that_answers() {
    let mut cluster = Cluster::start().await;
    let first = cluster.leader().await;
    // Among equals, the lowest id would be chosen.
    let dead = cluster.ids().into_iter().find(|id| *id != first).expect("there are three");
    cluster.node_mut(dead).kill();
    cluster.node(first).signal(Signal::Terminate);
    let ended = cluster.node_ended(first, "it was told to").await;
    ended.assert_clean();
    assert!(!ended.output.contains("did not take over in time"), "{}", ended.output);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_stops_without_waiting_for_a_successor() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    for follower in cluster.ids().into_iter().filter(|id| *id != leader) {
        cluster.node_mut(follower).kill();
    }
    cluster.node(leader).signal(Signal::Terminate);
    let ended = cluster.node_ended(leader, "it was told to").await;
    ended.assert_clean();
    assert!(!ended.output.contains("did not take over in time"), "{}", ended.output);
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_and_health_watches_do_not_delay_a_stop() {
    // In plain text, for a bare HTTP/2 client.
    let mut cluster = hostile_clients::cluster("drain_ms_max = 600000", false).await;
    let addresses = cluster.node(1).addresses.clone();
    let connect = async |address: &str| TcpStream::connect(address).await.expect("the port is open");
    let _silent = [connect(&addresses.client).await, connect(&addresses.api).await];
    let (sender, connection) = h2::client::handshake(connect(&addresses.client).await).await.expect("it is HTTP/2");
    tokio::spawn(connection);
    let watch = Request::post("http://node/grpc.health.v1.Health/Watch").header("content-type", "application/grpc");
    let (answer, mut body) = sender.ready().await.unwrap().send_request(watch.body(()).unwrap(), false).unwrap();
    body.send_data(Bytes::from_static(&[0; 5]), true).unwrap();
    let mut statuses = answer.await.unwrap().into_body();
    statuses.data().await.expect("the first status comes at once").unwrap();

    cluster.node(1).signal(Signal::Terminate);
    cluster.node_ended(1, "it was told to").await.assert_clean();
}
