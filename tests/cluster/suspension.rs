//! A suspended write is never booked, and a suspended identity can do nothing.

use std::time::Duration;

use jangbu_client::{Client, ClientConfig, ClientError, CreateTransferStatus, reason};
use jangbu_ledger::{Transfer, TransferFlags};
use jangbu_proto::{
    Secret,
    cluster::v1::{DrainRequest, ReadSnapshotRequest, TakeSnapshotRequest},
};
use jangbu_tests::{
    ACCOUNTS, Cluster, DEADLINE, NodeClient, Relay, Settings, Signal, Workload, check_history, open_accounts, payment,
    until, until_ok,
};

use crate::command::{CONFLICT, DENIED, SUCCESS, exits, exits_at, json_output};

/// Waits until a node refuses a new payment because of a suspension, and returns that payment. Fails if the node books
/// a payment instead.
async fn suspended_payment(cluster: &Cluster, id: u64) -> Transfer {
    let transfer = payment(1);
    until(format!("node {id} reports the suspension"), async || {
        let result = cluster.client(id).create_transfers(std::slice::from_ref(&transfer), DEADLINE).await;
        let refusal = result.expect_err("a suspended write was booked");
        (reason::details(&refusal).reason == reason::SUSPENDED).then_some(())
    })
    .await;
    transfer
}

/// Starts a cluster that node 1 leads. Node 3 lags behind while the relay is cut.
async fn cluster_with_relay() -> (Cluster, Relay) {
    let mut cluster = Cluster::not_started(Settings::default());
    let relay = Relay::in_front_of(cluster.node(3), Duration::ZERO).await;
    for id in cluster.ids() {
        // With these timeouts, a follower keeps forwarding to a leader that it doesn't hear.
        cluster.node_mut(id).start_in(&[("JANGBU__NETWORK", "continent".to_owned())], None);
    }
    cluster.initialize().await;
    cluster.until_serving().await;
    cluster.move_leader(1).await;
    (cluster, relay)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_operator_can_neither_drain_nor_back_up_a_lagging_node() {
    let (cluster, mut relay) = cluster_with_relay().await;
    let token = json_output(&cluster, &["token", "create", "eve", "--role", "operator", "--ledgers", "all"]);
    let secret = Secret::new(token["token"].as_str().expect("the secret is shown"));
    let transport = cluster.certs.as_ref().expect("the cluster has TLS").transport_with_secret(secret);
    let eve = NodeClient::new(transport, &cluster.node(3).addresses.client);
    until_ok("node 3 accepts the token", async || eve.operator().take_snapshot(TakeSnapshotRequest {}).await).await;

    relay.cut().await;
    exits_at(SUCCESS, &cluster, &[1], &["suspend", "identity", "token:eve"]);
    let drain = eve.operator().drain(DrainRequest::default()).await.map(drop);
    let backup = eve.operator().read_snapshot(tokio_stream::once(ReadSnapshotRequest::default())).await.map(drop);
    for refusal in [drain.unwrap_err(), backup.unwrap_err()] {
        assert_eq!(reason::details(&refusal).reason, reason::SUSPENDED, "{refusal}");
    }
    // The node must not give up on the audit note, and drain, when the caller's deadline is about to expire.
    cluster.node(1).signal(Signal::Pause);
    let mut hurried = tonic::Request::new(DrainRequest::default());
    hurried.set_timeout(Duration::from_millis(500));
    eve.operator().drain(hurried).await.expect_err("a suspended operator drained the node");
    let status = cluster.status(3).await;
    assert!(!status.draining && status.suspension.unwrap().suspended_identities.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_write_is_not_booked_through_a_lagging_node_or_a_new_leader() {
    let (mut cluster, mut relay) = cluster_with_relay().await;
    let workload = Workload::start(&cluster).await;
    workload.until_progress(100, "before the suspension").await;

    relay.cut().await;
    exits_at(SUCCESS, &cluster, &[1], &["suspend", "writes"]);
    let events_count = cluster.status(1).await.events_count;
    let refused = suspended_payment(&cluster, 3).await;
    assert!(!cluster.status(3).await.suspension.unwrap().writes_suspended, "node 3 didn't lag");

    cluster.node_mut(1).kill();
    relay.open().await;
    for id in [2, 3] {
        suspended_payment(&cluster, id).await;
    }
    cluster.node_mut(1).start();
    let history = workload.stop().await;
    cluster.until_serving().await;
    assert_eq!(cluster.status(1).await.events_count, events_count);

    // The checker books the refused payment, whose id must not be burnt. It also finds any payment that was booked
    // although its client was told that nothing was done.
    exits(SUCCESS, &cluster, &["resume", "writes"]);
    history.asked(&refused);
    check_history(&mut cluster, &history).await;
    let booked = cluster.client(1).create_transfers(&[refused], DEADLINE).await.unwrap();
    assert_eq!(CreateTransferStatus::from_code(booked.results[0].status), Some(CreateTransferStatus::Exists));
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_listed_writers_and_expiry_continue_while_writes_are_suspended() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    open_accounts(&cluster, 1).await;
    exits(CONFLICT, &cluster, &["suspend", "writes", "--except", "token:typo"]);
    exits(SUCCESS, &cluster, &["suspend", "writes", "--except", "test-writer"]);
    let hold = Transfer { flags: TransferFlags::PENDING, timeout: 1, ..payment(5) };
    cluster.client(1).create_transfers(&[hold], DEADLINE).await.expect("the writer is listed");

    exits(SUCCESS, &cluster, &["suspend", "writes"]);
    suspended_payment(&cluster, 1).await;
    until("the hold has expired", async || (cluster.status(1).await.events_count == 2).then_some(())).await;
    exits(SUCCESS, &cluster, &["account", "show", &ACCOUNTS[0].0.to_string()]);
    let audit_trail = String::from_utf8(exits(SUCCESS, &cluster, &["audit", "list"]).stdout).unwrap();
    assert!(audit_trail.contains("suspend writes") && audit_trail.contains("except test-writer"), "{audit_trail}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_certificate_or_token_is_refused_on_its_open_streams() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    open_accounts(&cluster, 1).await;
    let certs = cluster.certs.as_ref().expect("the cluster has TLS");
    let token = json_output(&cluster, &["token", "create", "shop", "--role", "writer", "--ledgers", "all"]);
    let secret = token["token"].as_str().expect("the secret is shown");
    let callers =
        [("test-writer", cluster.transport()), ("token:shop", certs.transport_with_secret(Secret::new(secret)))];

    for (identity, transport) in callers {
        // The library sends its payments on one stream, which stays open.
        let config = ClientConfig {
            transport,
            deadline: Duration::from_secs(2),
            learns_cluster_id: true,
            ..ClientConfig::default()
        };
        let client = Client::connect([&cluster.node(1).addresses.client], config).unwrap();
        until_ok("the client pays", async || client.create_transfers(&[payment(1)]).await).await;

        exits(SUCCESS, &cluster, &["suspend", "identity", identity]);
        let write = client.create_transfers(&[payment(1)]).await.unwrap_err();
        let read = client.lookup_accounts(&ACCOUNTS).await.unwrap_err();
        for error in [write, read] {
            assert!(
                matches!(&error, ClientError::Unavailable { reason, .. } if reason == reason::SUSPENDED),
                "{error}"
            );
            assert!(error.to_string().contains(&format!("suspended the identity `{identity}`")), "{error}");
        }

        exits(SUCCESS, &cluster, &["resume", "identity", identity]);
        until_ok("the client pays again", async || client.create_transfers(&[payment(1)]).await).await;
    }

    exits(CONFLICT, &cluster, &["suspend", "identity", "test-operator"]);
    exits(SUCCESS, &cluster, &["suspend", "identity", "test-admin"]);
    exits(DENIED, &cluster, &["token", "list"]);
}
