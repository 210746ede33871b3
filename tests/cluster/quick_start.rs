//! The first commands of a new user, as they are typed: a cluster made and grown by hand, a pending transfer, an
//! interrupted demo.

use std::{
    fs,
    net::{TcpListener, TcpStream},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Output},
};

use jangbu_ledger::{Amount, Transfer, TransferId};
use jangbu_tests::{Cluster, Process, Settings, Signal, jangbu, jangbu_lab, replicas_agree, until};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    command::{CONFLICT, DENIED, SUCCESS, UNAVAILABLE, UNHEALTHY, USAGE, exits, run_command, until_healthy},
    drill,
    interrupted_commands::nodes_in,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_made_of_fresh_nodes_by_hand_and_grows() {
    let mut cluster = Cluster::not_started(Settings::default());
    cluster.start_all();
    for id in cluster.ids() {
        until("the fresh node answers", async || cluster.client(id).status().await.ok()).await;
    }
    let unmade = exits(UNAVAILABLE, &cluster, &["cluster", "health"]);
    assert!(complaint(&unmade).contains("jangbu cluster init"), "{}", complaint(&unmade));
    assert!(said(&exits(SUCCESS, &cluster, &["cluster", "status"])).contains("not in a cluster"));

    let peers: Vec<&str> = cluster.ids().into_iter().map(|id| cluster.node(id).addresses.peer.as_str()).collect();
    let with_a_stranger = [&peers[..], &["127.0.0.1:1"]].concat().join(",");
    let peers = peers.join(",");
    let unreached = exits(UNAVAILABLE, &cluster, &["cluster", "init", &with_a_stranger]);
    assert!(complaint(&unreached).contains("no node is responding at 127.0.0.1:1"), "{}", complaint(&unreached));
    exits(SUCCESS, &cluster, &["cluster", "init", &peers]);
    let made = exits(CONFLICT, &cluster, &["cluster", "init", &peers]);
    assert!(complaint(&made).contains("already in a cluster"), "{}", complaint(&made));
    cluster.until_serving().await;
    until_healthy(&cluster).await;
    pay(&cluster);

    let fresh = cluster.new_node(4).addresses.peer.clone();
    exits(UNAVAILABLE, &cluster, &["member", "add", &fresh]);
    cluster.node_mut(4).start();
    until("the fresh node answers", async || cluster.client(4).status().await.ok()).await;
    exits(SUCCESS, &cluster, &["member", "add", &fresh]);
    // Refused while it lags, which passes.
    until("node 4 votes", async || {
        (run_command(&cluster, &["member", "promote", "4"]).status.code() == Some(SUCCESS)).then_some(())
    })
    .await;
    cluster.until_serving().await;
    until_healthy(&cluster).await;
    replicas_agree(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_is_voided_by_command_once_and_load_keeps_to_the_given_node() {
    let cluster = Cluster::start().await;
    open_two_accounts(&cluster);
    let hold = ["transfer", "create", "--id", "77", "--from", "1", "--to", "2", "--amount", "50", "--ledger", "1"];
    exits(SUCCESS, &cluster, &[&hold[..], &["--code", "1", "--pending"]].concat());
    assert_eq!(held(&cluster), "50");

    exits(USAGE, &cluster, &["transfer", "void"]);
    exits(USAGE, &cluster, &["transfer", "void", "seventy-seven"]);
    exits(CONFLICT, &cluster, &["transfer", "void", "99"]);
    for status in ["created", "exists"] {
        let voided = exits(SUCCESS, &cluster, &["transfer", "void", "77", "--id", "78"]);
        assert_eq!(said(&voided).trim(), format!("78  {status}  50 released"));
    }
    assert_eq!(held(&cluster), "0");
    for again in [&["transfer", "void", "77"][..], &["transfer", "post", "77"]] {
        let refused = exits(CONFLICT, &cluster, again);
        assert!(complaint(&refused).contains("pending_transfer_already_voided"), "{}", complaint(&refused));
    }

    let hold = hold.map(|word| if word == "77" { "79" } else { word });
    let reserved = exits(SUCCESS, &cluster, &[&hold[..], &["--code", "1", "--pending"]].concat());
    assert_eq!(said(&reserved).trim(), "79  created  50 reserved");
    let posted = exits(SUCCESS, &cluster, &["transfer", "post", "79", "--id", "80", "--amount", "0"]);
    assert_eq!(said(&posted).trim(), "80  created  0 posted, 50 released");

    let load = ["load", "--node", "2", "--count", "50", "--clients", "2", "--duration", "60s", "-o", "json"];
    let report = json(&exits(SUCCESS, &cluster, &load));
    assert_eq!(report["transfers_acknowledged"], 50);
    let through: Vec<&String> = report["by_endpoint"].as_object().expect("by node").keys().collect();
    assert_eq!(through, [&cluster.node(2).addresses.client]);
    for nowhere in ["0", "4", "two"] {
        exits(USAGE, &cluster, &["load", "--node", nowhere]);
    }
    exits(USAGE, &cluster, &["verify", "--acknowledged", "no-such-file"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_has_ids_of_the_chosen_kind_that_no_other_run_repeats() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let path = cluster.node(1).data.with_file_name("acks");
    let acks = path.to_str().expect("a plain path");
    for kind in ["time", "random", "random"] {
        let size = ["--count", "100", "--batch", "50", "--clients", "1", "--duration", "60s"];
        exits(SUCCESS, &cluster, &[&["load", "--ids", kind, "--ack-log", acks][..], &size].concat());
        let log = fs::read(&path).expect("it was written");
        // The first record is the header.
        let ids = log.as_chunks().0[1..].iter().map(|record| Transfer::decode(record).id);
        assert_eq!((ids.len(), ids.is_sorted()), (100, kind == "time"));
    }
    exits(SUCCESS, &cluster, &["verify", "--acknowledged", acks]);
    assert_eq!(cluster.status(1).await.events_count, 300);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_of_transactions_is_verified_and_a_forged_ack_log_fails() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let path = cluster.node(1).data.with_file_name("acks");
    let acks = path.to_str().expect("a plain path");
    let verify = ["verify", "--acknowledged", acks, "-o", "json"];
    let load = |options: &str| {
        let mut command = vec!["load", "--transactions", "--two-phase", "50%", "--ack-log", acks, "-o", "json"];
        command.extend(options.split_whitespace());
        json(&exits(SUCCESS, &cluster, &command))
    };
    exits(USAGE, &cluster, &["load", "--transactions", "--batch", "128"]);

    // The second run has the same seed, and must book new transactions all the same.
    let mut legs_count = 0;
    for _ in 0..2 {
        let report = load("--count 60 --clients 1 --duration 60s");
        assert_eq!(report["steps"]["acknowledged"], 60);
        assert!(report["finish"]["answered"].as_u64().expect("a count") > 0, "some holds were captured");
        legs_count += report["transfers_acknowledged"].as_u64().expect("a count");

        let verified = json(&exits(SUCCESS, &cluster, &verify));
        assert_eq!(verified["audit"]["acknowledged_steps"], 60);
        assert_eq!(verified["audit"]["events"], legs_count);
    }

    load("--rate 100 --batch 5 --clients 1 --duration 1s --retry-timeout 30s");
    exits(SUCCESS, &cluster, &verify);

    // The first leg follows the header, which is as long as a record.
    let mut log = fs::read(&path).expect("it was written");
    let leg = Transfer::decode(&log.as_chunks().0[1]);
    let lost = Transfer { id: TransferId(1), ..leg.clone() };
    let altered = Transfer { amount: Amount(1), ..leg };
    for (finding, forged_leg) in [("lost", lost), ("altered", altered)] {
        let mut forged_log = log.clone();
        forged_leg.encode(&mut forged_log.as_chunks_mut().0[1]);
        fs::write(&path, forged_log).expect("it is written");
        assert_eq!(json(&exits(UNHEALTHY, &cluster, &verify))["audit"][finding], 1);
    }

    log.extend_from_slice(b"not a step");
    fs::write(&path, log).expect("it is written");
    exits(USAGE, &cluster, &verify);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_or_invalid_demo_leaves_nothing_behind() {
    let directory = TempDir::new().expect("a temporary directory");
    let dir = directory.path().join("demo");
    let log = directory.path().join("demo.log");
    let demo = ["demo", "--dir", dir.to_str().expect("a plain path")];
    for senseless in [&["--data", "no-such-file"][..], &["--duration", "0s"], &["--clients", "1"], &["--nodes", "3"]] {
        let output = Command::new(jangbu()).args(demo).args(senseless).output().expect("the command starts");
        assert_eq!(output.status.code(), Some(USAGE), "{senseless:?}: {}", complaint(&output));
        assert!(!dir.exists(), "{senseless:?} started something");
    }

    let plan = directory.path().join("plan.toml");
    fs::write(&plan, drill::plan()).expect("it is written");
    let drill = ["drill", plan.to_str().expect("a plain path"), "--dir", demo[2]];
    let demo = [&demo[..], &["--duration", "60s"]].concat();
    for (binary, command, begun) in [(jangbu(), demo, "are sending"), (jangbu_lab(), drill.to_vec(), "are ready")] {
        let running = Process::start(&binary, &command, &log);
        until(begun, async || running.output().contains(begun).then_some(())).await;
        assert_eq!(nodes_in(&dir).len(), 3, "three nodes run");
        running.signal(Signal::Interrupt);
        running.ended("it was interrupted").await.assert_gave_up_saying(&["interrupted"]);
        assert_eq!(nodes_in(&dir).len(), 0, "no node is left");
        assert!(!dir.exists(), "nor what they kept");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dev_cluster_accepts_a_token_alone_and_refuses_a_client_without_credentials() {
    let directory = TempDir::new().expect("a temporary directory");
    let binary = jangbu();
    let jangbu = |arguments: &[&str]| {
        let mut command = Command::new(jangbu());
        command.args(arguments).current_dir(directory.path()).env_remove("JANGBU_GRPC_ENDPOINTS");
        command.output().expect("the command starts")
    };
    let well = |arguments: &[&str]| {
        let output = jangbu(arguments);
        assert_eq!(output.status.code(), Some(SUCCESS), "{arguments:?}: {}", complaint(&output));
        output
    };
    assert!(said(&well(&["dev", "start", "--nodes", "1"])).contains("HTTP API"));
    let variables = json(&well(&["dev", "env", "-o", "json"]));
    assert!(
        said(&well(&["dev", "status"]))
            .contains(variables["JANGBU_HTTP_ENDPOINTS"].as_str().expect("the HTTP address"))
    );
    let in_another_directory = r#"eval "$("$0" dev env)" && cd / && "$0" cluster status"#;
    let mut shell = Command::new("sh");
    let ended = shell.args(["-c", in_another_directory]).arg(&binary).current_dir(directory.path()).output();
    assert_eq!(ended.expect("the shell starts").status.code(), Some(SUCCESS));
    well(&["token", "create", "shop", "--role", "reader", "--ledgers", "7", "--out", "shop.token"]);
    let status = json(&well(&["cluster", "status", "-o", "json"]));
    let cluster_id = variables["JANGBU_CLUSTER_ID"].as_str().expect("the cluster is running");
    assert_eq!(status[0]["status"]["cluster_id"], cluster_id);
    assert!(said(&well(&["cluster", "status"])).contains(&format!("cluster id: {cluster_id}")));
    let endpoint = status[0]["endpoint"].as_str().expect("it has an address");
    let stranger = ["--endpoints", endpoint, "--ca", "jangbu-dev/certs/client-authority.crt"];
    let ask = ["account", "list", "--ledger", "7"];
    well(&[&stranger[..], &["--token-file", "shop.token"], &ask].concat());
    well(&[&["--token-file", "shop.token"][..], &ask].concat());
    let not_granted = jangbu(&["--token-file", "shop.token", "account", "list", "--ledger", "8"]);
    assert_eq!(not_granted.status.code(), Some(DENIED), "only the CA is a default");
    well(&["cert", "client", "eight", "--roles", "reader", "--ledgers", "8", "--dir", "jangbu-dev/certs"]);
    let certificate = ["--cert", "jangbu-dev/certs/client-eight.crt", "--key", "jangbu-dev/certs/client-eight.key"];
    for (token, code) in [(&[][..], SUCCESS), (&["--token-file", "shop.token"][..], DENIED)] {
        let mut command = Command::new(&binary);
        command.env_clear().env("JANGBU_TOKEN_FILE", "shop.token").current_dir(directory.path());
        let ended = command.args(["account", "list", "--ledger", "8"]).args(certificate).args(token).output();
        assert_eq!(ended.expect("it starts").status.code(), Some(code), "--cert overrides only the variable");
    }
    let elsewhere = jangbu(&[&["--endpoints", "127.0.0.1:1", "--token-file", "shop.token"][..], &ask].concat());
    assert_eq!(elsewhere.status.code(), Some(USAGE), "{}", complaint(&elsewhere));
    // The first has the name of the nodes' CA and another key; the second has another name.
    well(&["cert", "ca", "--cluster", "dev", "--dir", "other"]);
    for ca in ["other/client-authority.crt", "other/peer-authority.crt"] {
        let with_dead_node = format!("{endpoint},127.0.0.1:1");
        let listed = jangbu(&[&["--ca", ca, "--endpoints", &with_dead_node][..], &ask].concat());
        assert_eq!(listed.status.code(), Some(DENIED), "{}", complaint(&listed));

        let listed = jangbu(&[&["--ca", ca][..], &ask].concat());
        let told = complaint(&listed);
        assert_eq!(listed.status.code(), Some(DENIED), "{told}");
        assert!(told.contains("a CA other than") && told.contains("check that --ca"), "{told}");

        let export = jangbu(&["--ca", ca, "export", "books"]);
        let told = complaint(&export);
        assert_eq!(export.status.code(), Some(DENIED), "{told}");
        assert!(told.contains("a CA other than") && told.contains("the CA that signed it (jangbu: --ca"), "{told}");
    }
    well(&["backup", "run", "backup", "--unencrypted"]);
    let compared = said(&well(&["backup", "verify", "backup"]));
    assert!(!compared.contains("not compared"), "{compared}");
    let alone = said(&well(&["backup", "verify", "backup", "--endpoints", ""]));
    assert!(alone.contains("not compared"), "{alone}");
    // Neither check can promise that the backup has the cluster's newest entries.
    for report in [compared, alone] {
        assert!(report.lines().any(|line| line.contains("not archived") && line.contains("any after")), "{report}");
    }
    for command in [&["backup", "run", "backup"][..], &["export", "books"]] {
        let refused = jangbu(&[&["--token-file", "shop.token"][..], command].concat());
        assert_eq!(refused.status.code(), Some(DENIED), "{command:?}: {}", complaint(&refused));
    }
    let refused = jangbu(&[&stranger[..], &ask].concat());
    assert_eq!(refused.status.code(), Some(DENIED), "{}", complaint(&refused));
    assert!(complaint(&refused).contains("--token-file"), "{}", complaint(&refused));
    well(&["dev", "stop", "--remove"]);
}

#[test]
fn dev_start_prints_why_a_node_exited_and_refuses_options_that_the_cluster_lacks() {
    let directory = TempDir::new().expect("a temporary directory");
    let start = |options: &str| {
        let mut command = Command::new(jangbu());
        command.args(["dev", "start"]).args(options.split_whitespace()).current_dir(directory.path());
        command.output().expect("the command starts")
    };
    // The node never starts, so nothing is left running.
    let first = "--nodes 1 --data-centers a --network metro --set storage.id_filter_bytes=64KiB";
    for options in [first, first, ""] {
        let cause = complaint(&start(options));
        assert!(cause.contains("invalid type") && cause.contains("`storage.id_filter_bytes`"), "{options}: {cause}");
    }
    let others =
        ["--nodes 3", "--data-centers b", "--jangbud /bin/sh", "--network loopback", "--plaintext", "--port 7400"];
    for options in others.into_iter().chain(["--set storage.id_filter_bytes=65536"]) {
        let refused = start(options);
        assert_eq!(refused.status.code(), Some(USAGE), "{options}: {}", complaint(&refused));
        let option = options.split(' ').next().expect("it has a name");
        assert!(complaint(&refused).contains(&format!("{option} doesn't match")), "{}", complaint(&refused));
    }
}

#[test]
fn dev_start_refuses_a_cluster_that_another_user_could_have_planted() {
    let directory = TempDir::new().expect("a temporary directory");
    assert!(start_without_nodes(directory.path()).status.success());
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o777)).expect("it is there");
    let refused = start_without_nodes(directory.path());
    assert_eq!(refused.status.code(), Some(USAGE), "{}", complaint(&refused));
    assert!(complaint(&refused).contains("other users can write to it"), "{}", complaint(&refused));
}

#[test]
fn dev_start_refuses_a_directory_whose_files_dev_stop_would_remove() {
    let directory = TempDir::new().expect("a temporary directory");
    fs::write(directory.path().join("notes.txt"), "mine").expect("a file");
    let refused = start_without_nodes(directory.path());
    assert_eq!(refused.status.code(), Some(CONFLICT), "{}", complaint(&refused));
    assert_eq!(fs::read_dir(directory.path()).expect("a directory").count(), 1, "nothing was added");
}

#[test]
fn dev_start_names_a_port_that_cannot_be_used_and_creates_nothing() {
    let dev = DevDirectory::new();
    let other_process = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = other_process.local_addr().expect("it is bound").port();
    let free = first_of_free_ports(18_000, 1);
    for (code, options, reason) in [
        (CONFLICT, format!("--port {taken}"), format!("listen.client of node 1: 127.0.0.1:{taken} is in use")),
        (CONFLICT, format!("--set listen.api=0.0.0.0:{taken}"), format!("0.0.0.0:{taken} is in use")),
        (USAGE, format!("--set listen.api=0.0.0.0:{free}"), "listen.api of node 2 can't both".to_owned()),
        (USAGE, "--set listen.api=127.0.0.1:0".to_owned(), "listen.api of node 1 must be".to_owned()),
        (USAGE, "--port 65530".to_owned(), "--port 65530 is too high".to_owned()),
    ] {
        let error = complaint(&dev.exits(code, &format!("start {options}")));
        assert!(error.contains(&reason), "{options}: {error}");
        assert!(!dev.0.path().join("jangbu-dev").exists(), "{options}");
    }
}

#[test]
fn dev_commands_print_the_addresses_in_use_also_after_a_restart() {
    let dev = DevDirectory::new();
    let first = first_of_free_ports(19_000, 6);
    let assert_api_port = |port: u16| {
        let api = format!("127.0.0.1:{port}");
        for command in ["start", "env", "status"] {
            let printed = said(&dev.exits(SUCCESS, command));
            assert!(printed.contains(&api) && printed.contains(&format!("127.0.0.1:{first}")), "{command}: {printed}");
        }
        TcpStream::connect(&api).expect("the node listens there");
    };
    let old_port = first + 4;
    let new_port = first + 5;
    let listeners = format!("--set listen.client=0.0.0.0:{first} --set listen.api=0.0.0.0:{old_port}");
    dev.exits(SUCCESS, &format!("start --nodes 1 --port {first} {listeners}"));
    assert_api_port(old_port);

    // An edit has no effect until the node restarts.
    let path = dev.0.path().join("jangbu-dev/node-1/config.toml");
    let config = fs::read_to_string(&path).expect("it is there");
    fs::write(&path, config.replace(&format!(":{old_port}"), &format!(":{new_port}"))).expect("it is writable");
    assert_api_port(old_port);

    let other_process = TcpListener::bind(("127.0.0.1", new_port)).expect("it is free");
    assert!(complaint(&dev.exits(CONFLICT, "restart 1")).contains("is in use"));
    drop(other_process);
    dev.exits(SUCCESS, "restart");
    assert_api_port(new_port);
}

/// A directory in which `jangbu dev` runs. Dropping it stops its nodes.
struct DevDirectory(TempDir);

impl DevDirectory {
    fn new() -> DevDirectory {
        DevDirectory(TempDir::new().expect("a temporary directory"))
    }

    fn run(&self, words: &str) -> Output {
        let mut command = Command::new(jangbu());
        command.arg("dev").args(words.split_whitespace()).args(["--timeout", "60s"]).current_dir(self.0.path());
        command.output().expect("the command starts")
    }

    fn exits(&self, code: i32, words: &str) -> Output {
        let output = self.run(words);
        assert_eq!(output.status.code(), Some(code), "{words}: {}", complaint(&output));
        output
    }
}

impl Drop for DevDirectory {
    fn drop(&mut self) {
        self.run("stop");
    }
}

/// Returns the first of `count` consecutive free ports, searching upwards from `lowest`.
fn first_of_free_ports(lowest: u16, count: u16) -> u16 {
    let are_free = |first: u16| (first..first + count).all(|port| TcpListener::bind(("0.0.0.0", port)).is_ok());
    (lowest..lowest + 900).find(|first| are_free(*first)).expect("there are free ports")
}

/// `dev start` with a binary that ends at once, so that nothing is left running.
fn start_without_nodes(directory: &Path) -> Output {
    let mut command = Command::new(jangbu());
    command.args(["dev", "start", "--nodes", "1", "--no-init", "--jangbud", "/bin/true", "--dir"]).arg(directory);
    command.output().expect("the command starts")
}

fn pay(cluster: &Cluster) {
    open_two_accounts(cluster);
    let payment = "transfer create --id 1 --from 1 --to 2 --amount 5 --ledger 1 --code 1";
    let words: Vec<&str> = payment.split(' ').collect();
    exits(SUCCESS, cluster, &words);
}

fn open_two_accounts(cluster: &Cluster) {
    for id in ["1", "2"] {
        exits(SUCCESS, cluster, &["account", "create", "--id", id, "--ledger", "1", "--code", "1"]);
    }
}

/// What account 1 holds for others.
fn held(cluster: &Cluster) -> String {
    let accounts = json(&exits(SUCCESS, cluster, &["account", "show", "1", "-o", "json"]));
    accounts[0]["debits_pending"].as_str().expect("an amount").to_owned()
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error} in:\n{}", said(output)))
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn complaint(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}
