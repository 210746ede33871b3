//! Inspection: of a stopped node's directory without changing it, and of a running cluster.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use jangbu_proto::{cluster::v1::TakeSnapshotRequest, jangbu::v1 as wire};
use jangbu_tests::{Cluster, Payments, Workload, check_history, damage, jangbu, replicas_agree, until};
use serde_json::Value;

use crate::command::{CONFLICT, SUCCESS, UNHEALTHY, USAGE, exits};
use crate::export::write_wallet;

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_nodes_log_vote_snapshots_and_state_are_shown_and_nothing_is_changed() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let stopped = cluster.other_than(&[leader]);
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != stopped).collect();
    let workload = Workload::start_at(&cluster, &others, Payments::default()).await;
    workload.until_progress(300, "so that there is a log").await;
    // As an operator would: a snapshot of its own, and the log behind it purged.
    until("it has taken a snapshot", async || {
        let reply = cluster.client(stopped).operator().take_snapshot(TakeSnapshotRequest {}).await;
        reply.ok().filter(|reply| reply.get_ref().log_index > 0)
    })
    .await;
    workload.until_progress(100, "so that there is a log behind the snapshot").await;

    let dir = cluster.node(stopped).data.display().to_string();
    for what in ["log", "vote", "snapshot", "state"] {
        let refused = inspect(&[what, &dir]);
        assert_eq!(refused.status.code(), Some(CONFLICT), "a directory in use: {refused:?}");
        assert!(String::from_utf8_lossy(&refused.stderr).contains("another process has this data directory open"));
    }
    let status = cluster.client(stopped).status().await.expect("it runs");
    cluster.node_mut(stopped).kill();
    let before = contents(Path::new(&dir));

    let log = json(&["log", &dir, "--limit", "5"]);
    let entries = log["entries"].as_array().expect("entries");
    let indexes: Vec<u64> = entries.iter().map(|entry| entry["index"].as_u64().expect("an index")).collect();
    let last = log["last_index"].as_u64().expect("an index");
    assert!(last >= status.committed_index, "what it knew to be committed is in its log");
    assert_eq!(indexes, (last - 4..=last).collect::<Vec<_>>(), "the newest five");
    assert!(entries.iter().all(|entry| entry["kind"] != "unreadable"), "{entries:?}");
    assert!(entries.iter().any(|entry| entry["events"].as_u64() > Some(0)), "payments are among them: {entries:?}");
    let first = log["first_index"].as_u64().expect("an index");
    let part = json(&["log", &dir, "--from", &first.to_string(), "--to", &(first + 1).to_string()]);
    assert_eq!(part["entries"].as_array().map(Vec::len), Some(2));

    let vote = json(&["vote", &dir]);
    assert_eq!(vote["vote"]["term"], status.term);
    assert_eq!(vote["owner"]["node_id"], stopped);
    let snapshots = json(&["snapshot", &dir]);
    let newest = snapshots.as_array().and_then(|all| all.last()).expect("it took one");
    assert!(newest["damage"].is_null() && newest["events_count"].as_u64() > Some(0), "{newest}");
    let state = json(&["state", &dir]);
    assert_eq!(state["voters"], serde_json::json!(cluster.ids()));
    assert!(state["applied"]["index"].as_u64() >= newest["last"]["index"].as_u64(), "{state}");
    assert!(state["fenced"].is_null());
    for what in ["log", "vote", "snapshot", "state"] {
        assert_eq!(inspect(&[what, &dir]).status.code(), Some(SUCCESS), "as text");
    }

    let after = contents(Path::new(&dir));
    let differing: Vec<&PathBuf> =
        after.keys().chain(before.keys()).filter(|path| before.get(*path) != after.get(*path)).collect();
    assert_eq!(differing, Vec::<&PathBuf>::new(), "looking changes nothing");

    // Each damage is undone, so that the node can start again.
    let group = Path::new(&dir).join("group-0");
    let manifest = damage::files_ending(&group.join("snapshots"), "jangbu.manifest").pop().expect("it took one");
    damage::flip(&manifest, 0);
    assert_eq!(inspect(&["snapshot", &dir]).status.code(), Some(UNHEALTHY));
    damage::flip(&manifest, 0);
    fs::rename(group.join("log"), group.join("aside")).unwrap();
    fs::create_dir(group.join("log")).unwrap();
    for what in ["log", "vote"] {
        assert_eq!(inspect(&[what, &dir]).status.code(), Some(UNHEALTHY), "the log is missing");
    }
    fs::rename(group.join("aside"), group.join("log")).unwrap();

    cluster.node_mut(stopped).start();
    cluster.until_serving().await;
    check_history(&mut cluster, &workload.stop().await).await;
}

#[test]
fn a_directory_without_node_data_is_refused_with_advice() {
    let refused = inspect(&["state", "/tmp"]);
    assert_eq!(refused.status.code(), Some(USAGE));
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(said.contains("not a node's data directory") && said.contains("data_dir"), "{said}");
    let refused = inspect(&["log", "/tmp", "--limit", "0"]);
    assert_eq!(refused.status.code(), Some(USAGE));
}

fn inspect(arguments: &[&str]) -> Output {
    Command::new(jangbu()).arg("inspect").args(arguments).output().expect("the command starts")
}

fn json(arguments: &[&str]) -> Value {
    let output = inspect(&[arguments, &["-o", "json"]].concat());
    assert_eq!(output.status.code(), Some(SUCCESS), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// Every file below, but for the messages that RocksDB writes beside its tables.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = damage::files_under(dir);
    files.retain(|path| !path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("LOG")));
    files.into_iter().map(|path| (path.clone(), fs::read(&path).expect("it can be read"))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_support_bundle_has_diagnostics_and_no_secret() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let stopped = cluster.other_than(&[leader]);
    cluster.node_mut(stopped).kill();
    // Secrets, in all the places where they could be.
    let config = cluster.node(stopped).config.with_extension("told.toml");
    let settings = fs::read_to_string(&cluster.node(stopped).config).expect("it was written");
    let secrets = "# HUSH in a comment\n[vault]\nkey_file = \"/etc/jangbu/key.pem\"\nkey_password = \"HUSH\"\n\
                   [[tokens]]\nname = \"till\"\nsecret = \"HUSH\"\n";
    fs::write(&config, format!("{settings}{secrets}")).expect("the directory takes files");
    let log = config.with_extension("log");
    let lines = "it began\nauthorization: Bearer HUSH\ntoken=HUSH\n-----BEGIN PRIVATE KEY-----\nHUSH\n-----END PRIVATE KEY-----\n";
    fs::write(&log, lines).expect("the directory takes files");

    let bundle = config.with_extension("tar");
    let paths = [&bundle, &config, &log].map(|path| path.display().to_string());
    let asked = ["support-bundle", "--file", &paths[0], "--config", &paths[1], "--log", &paths[2]];
    exits(SUCCESS, &cluster, &asked);
    let bytes = fs::read(&bundle).expect("it was written");
    let text = String::from_utf8_lossy(&bytes);
    assert!(!text.contains("HUSH"), "a secret is in the bundle");
    for part in [
        "jangbu-support/README.txt",
        "jangbu-support/cluster/health.json",
        &format!("jangbu-support/node-{leader}/metrics.txt"),
        "[+] read",
        "jangbu_raft_is_leader{",
        "it began",
        "/etc/jangbu/key.pem",
        "\"for_node_id\"",
        "Connection refused",
    ] {
        assert!(text.contains(part), "`{part}` is missing in the bundle");
    }
    // An existing file is not overwritten.
    exits(USAGE, &cluster, &asked);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_reference_or_memo_reaches_a_log_an_error_an_inspection_or_a_support_bundle() {
    let mut cluster = Cluster::start().await;
    write_wallet(&cluster, 100).await;
    let invalid = wire::Account { ledger: 1, code: 1, memo: "HUSH\n".into(), ..Default::default() };
    let request = wire::CreateAccountsRequest { accounts: vec![invalid] };
    let refused = cluster.client(1).ledger().create_accounts(request).await.expect_err("it has a line break");
    assert!(refused.message().contains("memo"), "{refused}");
    replicas_agree(&cluster).await;
    let mut outputs: Vec<String> = cluster.ids().into_iter().map(|id| cluster.node(id).output()).collect();
    outputs.push(refused.to_string());

    let leader = cluster.leader().await;
    let stopped = cluster.other_than(&[leader]);
    cluster.node_mut(stopped).kill();
    let node = cluster.node(stopped);
    let [dir, config, bundle] =
        [&node.data, &node.config, &node.config.with_extension("tar")].map(|path| path.display().to_string());
    outputs.extend(["log", "snapshot", "state"].map(|what| json(&[what, &dir]).to_string()));
    exits(SUCCESS, &cluster, &["support-bundle", "--file", &bundle, "--config", &config]);
    outputs.push(String::from_utf8_lossy(&fs::read(&bundle).expect("it was written")).into_owned());
    for output in outputs {
        assert!(!output.contains("HUSH"), "{output}");
    }
}
