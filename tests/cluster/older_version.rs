//! Files that each released version wrote are read as before: its data directory with transactions and the records of
//! a migration, its backups, its transparency log, a publisher's cursor, and a token.
//!
//! The files lie in `tests/fixtures`, whose README says what is in them.

use std::{
    fs,
    process::{Command, Output},
};

use jangbu_tests::{Cluster, Settings, Sizes, jangbu};
use serde_json::Value;
use tempfile::TempDir;

use crate::command::{CONFLICT, DENIED, SUCCESS, UNHEALTHY, exits, json_output};

const ONE: Settings = Settings { nodes_count: 1, sizes: Sizes::Small, tls: false };

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_with_the_directory_of_an_older_binary() {
    for old in Fixture::all() {
        let cluster = old.start().await;
        assert_includes(&accounts(&cluster), &old.json("accounts.json"));
        // The address that the node had is still its member's, and nobody answers there.
        let now = parse(&exits(UNHEALTHY, &cluster, &["verify", "-o", "json"]));
        let then = old.json("verify.json");
        let state = |verified: &Value| verified["replicas"]["replicas"][0]["digest"].as_str().map(str::to_owned);
        assert!(state(&then).is_some(), "{then}");
        assert_eq!(state(&then), state(&now), "the same books: {now}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_transactions_of_an_older_binary_are_read_retried_and_continued() {
    for old in Fixture::all() {
        let cluster = old.start().await;
        let transaction = |expected: i32, arguments: &str| {
            let line = format!("jangbu transaction {arguments} --ledger 978 -o json");
            parse(&old.ask(expected, &cluster, &line))
        };
        assert_includes(&transaction(SUCCESS, "show ride-17"), &old.json("transaction.json"));

        let retried = transaction(SUCCESS, "refund ride-17 case-4 --item fare --amount 700");
        assert_eq!(retried["status"], "exists", "{retried}");

        // The fare was 1,800, of which 700 are refunded. Its split was 287, of which 111 are refunded.
        let rest = transaction(SUCCESS, "refund ride-17 case-5 --all");
        assert_eq!(rest["items"][0]["amount"], "1100", "{rest}");
        assert_eq!(rest["legs"][0]["amount"], "176", "{rest}");

        // The stored refusal is repeated although the payer now has the money.
        transaction(SUCCESS, "pay top-up --amount 5 --from 22 --to 21 --code 3");
        let pay = "pay ride-18 --amount 5 --from-balance 21 --to 22 --code 3";
        assert_eq!(transaction(CONFLICT, pay)["status"], "sources_insufficient");
        transaction(SUCCESS, &format!("{pay} --attempt 2"));

        let backdated = "pay ride-19 --amount 5 --from 21 --to 22 --code 3 --effective-at 2025-12-31T00:00:00Z";
        assert_eq!(transaction(CONFLICT, backdated)["status"], "period_closed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backups_of_an_older_binary_are_restored() {
    for old in Fixture::all() {
        for location in ["backup", "backup-encrypted --key-file backup.key"] {
            let mut cluster = Cluster::not_started(Settings { nodes_count: 0, ..ONE });
            let addresses = cluster.new_node(4).addresses.clone();
            let reached = format!("--peer-address {} --client-address {}", addresses.peer, addresses.client);
            let mut restore = old.command(&format!("jangbu backup restore {location} --node-id 4 {reached}"));
            run(SUCCESS, restore.args(["--data-center", "dc-4", "--into"]).arg(&cluster.node(4).data));
            cluster.node_mut(4).start();
            cluster.until_serving().await;
            assert_includes(&accounts(&cluster), &old.json("accounts.json"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_receipt_of_an_older_binary_is_verified_offline_and_its_log_is_continued() {
    for old in Fixture::all() {
        let proven = run(SUCCESS, &mut old.command("jangbu-tlog verify --policy policy 112.tlog-proof -o json"));
        assert_includes(&parse(&proven), &old.json("receipt.json"));

        let cluster = old.start().await;
        let audit =
            "jangbu-tlog audit tlog --policy policy --signing-key auditor.key --salt-file salt --out cosigned --full";
        let before = old.ask(SUCCESS, &cluster, audit).stdout;
        old.ask(SUCCESS, &cluster, "jangbu transfer create --id 9000 --from 1 --to 2 --amount 1 --ledger 410 --code 1");
        let written =
            old.ask(SUCCESS, &cluster, "jangbu-tlog write tlog --signing-key log.key --salt-file salt").stdout;
        assert_ne!(written, before);
        assert_eq!(old.ask(SUCCESS, &cluster, audit).stdout, written);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cursor_of_an_older_binary_leads_to_the_same_message() {
    for old in Fixture::all() {
        let cluster = old.start().await;
        let publish = "jangbu-publish exec --cursor-file cursor --ledger 410 --once -- cat";
        let message = old.ask(SUCCESS, &cluster, publish);
        assert_includes(&parse(&message), &old.json("message.json"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_that_an_older_binary_migrated_are_found() {
    for old in Fixture::all() {
        let cluster = old.start().await;
        let config = old.0.path().join("migrate-csv.toml");
        fs::copy("../fixtures/config/migrate-csv.toml", config).expect("the test's directory is writable");

        // The rows' ids are hashes of text: with another hash, every row would be missing.
        old.ask(SUCCESS, &cluster, "jangbu reconcile migrate-csv.toml");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_of_an_older_binary_keeps_its_role_and_ledger() {
    for old in Fixture::all() {
        let cluster = old.start_with(Settings { tls: true, ..ONE }).await;
        let certs = cluster.certs.as_ref().expect("the cluster has TLS");
        let ca = certs.dir.join("client-authority.crt").display().to_string();
        let token = old.0.path().join("reader.token").display().to_string();
        let with_token = |expected: i32, line: &str| {
            let mut arguments = vec!["--ca", ca.as_str(), "--token-file", token.as_str()];
            arguments.extend(line.split(' '));
            exits(expected, &cluster, &arguments);
        };

        with_token(SUCCESS, "account list --ledger 410");
        with_token(DENIED, "account list --ledger 998");
        with_token(DENIED, "account create --id 9000 --ledger 410 --code 1");
    }
}

/// An unpacked archive.
struct Fixture(TempDir);

impl Fixture {
    /// Unpacks one archive after the other, and prints its name for the report of a failure.
    fn all() -> impl Iterator<Item = Fixture> {
        let files =
            fs::read_dir("../fixtures").expect("it is there").map(|entry| entry.expect("it is readable").path());
        let archives: Vec<_> = files.filter(|path| path.to_string_lossy().ends_with(".tar.gz")).collect();
        assert!(!archives.is_empty(), "there are no fixtures");
        archives.into_iter().map(|archive| {
            println!("{}", archive.display());
            let directory = tempfile::tempdir().expect("there is room");
            let status = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(directory.path()).status();
            assert!(status.expect("tar is there").success());
            Fixture(directory)
        })
    }

    /// Starts a node with the data directory, on other ports and without TLS.
    async fn start(&self) -> Cluster {
        self.start_with(ONE).await
    }

    async fn start_with(&self, settings: Settings) -> Cluster {
        let mut cluster = Cluster::not_started(settings);
        let node = cluster.node(1);
        let status = Command::new("mv").arg("-T").arg(self.0.path().join("data")).arg(&node.data).status();
        assert!(status.expect("mv is there").success());
        cluster.node_mut(1).start();
        cluster.until_serving().await;
        cluster
    }

    /// A shipped binary and its arguments, separated by spaces, to run in the fixture's directory.
    fn command(&self, line: &str) -> Command {
        let (binary, arguments) = line.split_once(' ').expect("there are arguments");
        let mut command = Command::new(jangbu().with_file_name(binary));
        command.args(arguments.split(' ')).current_dir(self.0.path());
        command
    }

    fn ask(&self, expected: i32, cluster: &Cluster, line: &str) -> Output {
        run(expected, self.command(line).envs(cluster.environment(&cluster.ids(), &[])))
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).expect("it is there")
    }

    fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.text(name)).expect("JSON")
    }
}

fn run(expected: i32, command: &mut Command) -> Output {
    let output = tokio::task::block_in_place(|| command.output()).expect("the workspace's binaries are built");
    assert_eq!(output.status.code(), Some(expected), "{command:?}: {output:?}");
    output
}

fn parse(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).expect("JSON was asked for")
}

fn accounts(cluster: &Cluster) -> Value {
    json_output(cluster, &["account", "show", "1", "2", "3", "4", "5", "6"])
}

/// Checks that `now` is `then`, apart from fields that were added since.
fn assert_includes(now: &Value, then: &Value) {
    assert!(includes(now, then), "now: {now}\nthen: {then}");
}

fn includes(now: &Value, then: &Value) -> bool {
    match (now, then) {
        (Value::Object(now), Value::Object(then)) => {
            then.iter().all(|(key, then)| now.get(key).is_some_and(|now| includes(now, then)))
        }
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| includes(now, then))
        }
        _ => now == then,
    }
}
