//! A client whose endpoints belong to two clusters uses only one of them.

use jangbu_client::{Client, ClientConfig, ClientError, ClusterId, CreateTransferStatus, reason};
use jangbu_tests::{Cluster, DEADLINE, Settings, damage, open_accounts, payment};

use crate::command::{CONFLICT, SUCCESS, exits, json_output};

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_not_booked_in_another_cluster_and_the_error_says_what_to_do() {
    let mut own = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let foreign = own.start_foreign().await;
    open_accounts(&own, 1).await;
    open_accounts(&foreign, 1).await;
    let [own_address, foreign_address] = [&own, &foreign].map(|cluster| cluster.node(1).addresses.client.clone());
    let own_id = ClusterId(own.status(1).await.cluster_id[..].try_into().expect("a cluster id has 16 bytes"));
    let config = ClientConfig {
        transport: own.transport(),
        deadline: DEADLINE,
        learns_cluster_id: true,
        ..ClientConfig::default()
    };

    // A client that is given its cluster's id passes over the foreign node, although that is its first.
    let told = ClientConfig { cluster_id: Some(own_id), ..config.clone() };
    let told = Client::connect([&foreign_address, &own_address], told).unwrap();
    let created = told.create_transfers(&[payment(5)]).await.unwrap();
    assert_eq!(created.results[0].status, CreateTransferStatus::Created);

    // Another one keeps to the cluster that has responded first. Without hedges, that is its first node's.
    let client = Client::connect([&own_address, &foreign_address], ClientConfig { attempts_max: 2, ..config }).unwrap();
    let transfers = [payment(7)];
    client.create_transfers(&transfers).await.unwrap();
    own.node_mut(1).kill();
    // The first retry may find the old connection, and end in doubt.
    let _ = client.create_transfers(&transfers).await.unwrap_err();
    match client.create_transfers(&transfers).await.unwrap_err() {
        ClientError::NotAllowed { reason, message } => {
            assert_eq!(reason, reason::WRONG_CLUSTER);
            assert!(message.contains(&foreign_address) && message.contains("restart the application"), "{message}");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(foreign.status(1).await.events_count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_keeps_to_the_cluster_that_it_is_given() {
    let own = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let foreign = own.start_foreign().await;
    let own_id = ClusterId(own.status(1).await.cluster_id[..].try_into().expect("a cluster id has 16 bytes"));
    let foreign_address = &foreign.node(1).addresses.client;
    let foreign_first = format!("{foreign_address},{}", own.node(1).addresses.client);
    let run = |code: i32, command: &str, endpoints: &str| {
        let line = format!("{command} --endpoints {endpoints} --cluster-id {own_id}");
        let words: Vec<&str> = line.split(' ').collect();
        exits(code, &own, &words);
    };

    run(SUCCESS, "load --count 10 --accounts 2 --clients 2", &foreign_first);
    run(SUCCESS, "member list", &foreign_first);
    run(CONFLICT, "member list", foreign_address);
    run(CONFLICT, "transfer create --id 1 --from 1 --to 2 --amount 5 --ledger 1 --code 1", foreign_address);
    assert_eq!(own.status(1).await.events_count, 10);
    assert_eq!(foreign.status(1).await.events_count, 0);

    let backups = tempfile::tempdir().unwrap();
    let location = backups.path().to_str().unwrap();
    exits(SUCCESS, &foreign, &["backup", "run", location, "--unencrypted"]);
    run(CONFLICT, &format!("backup prune {location} --keep 1"), &foreign_first);

    // Without --cluster-id, `prune` compares the location with the cluster that it is connected to.
    exits(SUCCESS, &foreign, &["backup", "run", location, "--unencrypted"]);
    let files_count = damage::files_under(backups.path()).len();
    exits(CONFLICT, &own, &["backup", "prune", location, "--keep", "1"]);
    assert_eq!(damage::files_under(backups.path()).len(), files_count);
    let pruned = json_output(&own, &["backup", "prune", location, "--keep", "1", "--endpoints", ""]);
    assert_eq!(pruned["full_backups_removed"], 1, "{pruned}");
}
