//! Files that an older binary wrote are read as before: its data directory, configuration, backup and export.
//!
//! They lie in `tests/fixtures`, whose README says what is in them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use jangbu_tests::{Cluster, Settings, Sizes};
use serde_json::Value;
use tempfile::TempDir;

use crate::cli::{UNHEALTHY, USAGE, WELL, exits, told};

const ONE: Settings = Settings { nodes_count: 1, sizes: Sizes::Small, tls: false };

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_with_the_directory_and_configuration_of_an_older_binary() {
    let old = unpacked();
    let mut cluster = Cluster::not_started(ONE);
    let node = cluster.node(1);
    fs::rename(old.path().join("data"), &node.data).expect("the directory moves");
    let config = fs::read_to_string(old.path().join("jangbud.toml")).expect("there is one");
    let config = config
        .replace("\"data\"", &format!("{:?}", node.data))
        .replace("127.0.0.1:21001", &node.addresses.client)
        .replace("127.0.0.1:21002", &node.addresses.peer)
        .replace("127.0.0.1:21003", &node.addresses.http);
    fs::write(&node.config, config).expect("the test's directory takes files");
    cluster.node_mut(1).start();
    cluster.until_serving().await;

    assert_eq!(accounts(&cluster), json(&old.path().join("accounts.json")));
    // The address that the node had is still its member's, and nobody answers there.
    let verified = exits(UNHEALTHY, &cluster, &["verify", "-o", "json"]);
    let now: Value = serde_json::from_slice(&verified.stdout).expect("JSON was asked for");
    let then = json(&old.path().join("verify.json"));
    let state = |verified: &Value| verified["replicas"]["replicas"][0]["digest"].as_str().map(str::to_owned);
    assert!(state(&then).is_some(), "{then}");
    assert_eq!(state(&then), state(&now), "the same books: {now}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_an_older_binary_is_restored() {
    let old = unpacked();
    let mut cluster = Cluster::not_started(Settings { nodes_count: 0, ..ONE });
    let node = cluster.new_node(4);
    let place = old.path().join("backup").display().to_string();
    let (into, addresses) = (node.data.display().to_string(), node.addresses.clone());
    let restore = ["backup", "restore", &place, "--into", &into, "--node-id", "4", "--data-center", "dc-4"];
    let reached = ["--peer-address", &addresses.peer, "--client-address", &addresses.client];
    exits(WELL, &cluster, &[&restore[..], &reached].concat());
    cluster.node_mut(4).start();
    cluster.until_serving().await;
    assert_eq!(accounts(&cluster), json(&old.path().join("accounts.json")));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_export_of_an_older_binary_is_imported() {
    let old = unpacked();
    let cluster = Cluster::start_with(ONE).await;
    let export = old.path().join("export-csv");
    let imported = told(&cluster, &["import", &export.display().to_string(), "--format", "export"]);
    assert_eq!(imported["balances_digest"], json(&export.join("manifest.json"))["balances_digest"], "{imported}");

    let parquet = old.path().join("export-parquet").display().to_string();
    let refused = exits(USAGE, &cluster, &["import", &parquet, "--format", "export"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("export again as CSV"), "{refused:?}");
}

fn unpacked() -> TempDir {
    let directory = tempfile::tempdir().expect("there is room");
    let archive = PathBuf::from("fixtures/format-4.tar.gz");
    let status = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(directory.path()).status();
    assert!(status.expect("tar is there").success());
    directory
}

fn accounts(cluster: &Cluster) -> Value {
    told(cluster, &["account", "show", "1", "2", "3", "4", "5", "6"])
}

fn json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).expect("it is there")).expect("JSON")
}
