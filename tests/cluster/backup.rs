//! Backup and restore: to the newest entry or to a point in time, with the same digest; damaged backups are refused by
//! name.

mod lost_history;
mod new_location;
mod requests;

use std::{
    env, fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use jangbu_formats::backup::repository::Location;
use jangbu_ledger::{Text, Transfer};
use jangbu_proto::{
    cluster::v1::{EntryId, ReadLogRequest, StatusReply},
    reason,
};
use jangbu_raft_store::UNFINISHED_RESTORE_FILE;
use jangbu_tests::{
    Cluster, DEADLINE, Node, NodeClient, Payments, Process, Settings, Signal, Sizes, Storage, StorageFault, Workload,
    check_history, command_without_aws_variables, damage, jangbu, jangbud, payment, replicas_agree, until, until_ok,
};
use jangbu_transport::TcpTransport;
use s3s::{auth::SimpleAuth, service::S3ServiceBuilder};
use s3s_fs::FileSystem;
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};

use crate::access_control::metrics;
use crate::command::{
    CONFLICT, DENIED, GENERAL, SUCCESS, UNAVAILABLE, UNHEALTHY, USAGE, assert_exit_code, exits, exits_at,
    exits_standalone, json_standalone, output_of,
};
use crate::export::{assert_wallet_rules_hold, transactions, wallet, write_wallet};
use crate::interrupted_commands::{INTERRUPTED, interrupted};

/// A cluster, and a directory for its backups.
pub(crate) struct Bank {
    pub(crate) cluster: Cluster,
    location: PathBuf,
}

impl Bank {
    pub(crate) async fn open(nodes_count: u64) -> Bank {
        let cluster = Cluster::start_with(Settings { nodes_count, ..Settings::default() }).await;
        let location = cluster.node(1).data.with_file_name("backups");
        Bank { cluster, location }
    }

    /// Starts one node, and takes one full backup of it.
    async fn backed_up() -> Bank {
        let bank = Bank::open(1).await;
        exits(SUCCESS, &bank.cluster, &["backup", "run", &bank.location()]);
        bank
    }

    fn location(&self) -> String {
        self.location.display().to_string()
    }

    /// Archives continuously, as an operator would.
    pub(crate) fn follow(&self, log: &str) -> Process {
        let arguments = ["backup", "run", &self.location(), "--follow", "--interval", "200ms", "-o", "json"];
        self.cluster.start_command(&self.cluster.ids(), &arguments, &self.location.with_file_name(log))
    }

    fn list(&self) -> Value {
        json_standalone(&["backup", "list", &self.location()])
    }

    /// Waits until a backup can be restored up to the entry `index`.
    pub(crate) async fn archives(&self, index: u64) {
        until(format!("entry {index} is archived"), async || {
            let backups = self.list()["backups"].as_array()?.clone();
            backups.iter().any(|backup| backup["restorable_to"].as_u64() >= Some(index)).then_some(())
        })
        .await;
    }

    pub(crate) async fn status(&self) -> StatusReply {
        self.cluster.status(1).await
    }

    /// The environment variables of a command that uses the cluster and a storage.
    fn with_storage(&self, storage: [(&'static str, String); 5]) -> Vec<(&'static str, String)> {
        storage.into_iter().chain(self.cluster.environment(&[1], &["backup"])).collect()
    }
}

/// Runs a command, and asserts its exit code. The variables of `more` override those of `environment`. Returns the
/// output as JSON, which is null for other output, and the standard error.
fn ask(environment: &[(&str, String)], expected: i32, more: &[(&str, &str)], arguments: &[&str]) -> (Value, String) {
    let mut command = command_without_aws_variables(&jangbu());
    command.args(arguments).envs(environment.iter().cloned()).envs(more.iter().copied());
    let output = output_of(&mut command);
    assert_exit_code(expected, &output, arguments);

    let printed = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (printed, String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Starts a complete S3 server (`s3s-fs`) over a directory, and returns the environment of a command that uses its
/// bucket `money`. The server ends with the runtime.
pub(crate) async fn signing_storage(directory: &Path) -> [(&'static str, String); 5] {
    fs::create_dir_all(directory.join("money")).expect("the test's directory takes directories");
    let mut service = S3ServiceBuilder::new(FileSystem::new(directory).expect("it is there"));
    service.set_auth(SimpleAuth::from_single("shop", "between us"));
    let service = service.build();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = service.clone();
            let serving = async move { http1::Builder::new().serve_connection(TokioIo::new(stream), service).await };
            tokio::spawn(serving);
        }
    });
    [
        ("AWS_ENDPOINT", format!("http://{address}")),
        ("AWS_ALLOW_HTTP", "true".into()),
        ("AWS_REGION", "us-east-1".into()),
        ("AWS_ACCESS_KEY_ID", "shop".into()),
        ("AWS_SECRET_ACCESS_KEY", "between us".into()),
    ]
}

/// The arguments of a restore into a directory, for a node that is never started.
fn restore<'a>(location: &'a str, into: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let always = [
        "backup",
        "restore",
        location,
        "--into",
        into,
        "--node-id",
        "4",
        "--peer-address",
        "127.0.0.1:1",
        "--client-address",
        "127.0.0.1:2",
    ];
    [&always[..], more].concat()
}

/// Starts a restored cluster of one, as node 4, and resumes its writes.
pub(crate) async fn restored(bank: &Bank) -> Cluster {
    let mut cluster = Cluster::not_started(Settings { nodes_count: 0, ..Settings::default() });
    restore_to(bank, cluster.new_node(4));
    cluster.node_mut(4).start();
    cluster.until_serving().await;
    assert!(cluster.status(4).await.suspension.is_some_and(|suspension| suspension.writes_suspended));
    exits(SUCCESS, &cluster, &["resume", "writes"]);
    cluster
}

fn restore_to(bank: &Bank, node: &Node) {
    let into = node.data.display().to_string();
    let addresses = &node.addresses;
    let location = bank.location();
    let told = json_standalone(&[
        "backup",
        "restore",
        &location,
        "--into",
        &into,
        "--node-id",
        "4",
        "--peer-address",
        &addresses.peer,
        "--client-address",
        &addresses.client,
        "--data-center",
        "dc-4",
    ]);
    assert_ne!(told["cluster_id"].as_str(), bank.list()["cluster_id"].as_str(), "the new cluster has an id of its own");
}

/// Waits until a node monitors a continuous backup, and returns its location.
pub(crate) async fn until_monitored(cluster: &Cluster, id: u64) -> String {
    let monitored = async || cluster.status(id).await.continuous_backups.pop();
    until(format!("node {id} monitors a backup"), monitored).await.location
}

/// Checks that the only node of a new cluster monitors the old cluster's backup until an operator forgets it.
async fn assert_is_monitored_until_forgotten(bank: &Bank, id: u64) {
    until("the node is ready", async || bank.cluster.status(id).await.ready.then_some(())).await;
    assert_eq!(until_monitored(&bank.cluster, id).await, bank.location());
    exits_at(SUCCESS, &bank.cluster, &[id], &["backup", "forget", &bank.location()]);
    let is_forgotten = async || bank.cluster.status(id).await.continuous_backups.is_empty().then_some(());
    until("the old backup is forgotten", is_forgotten).await;
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_restores_to_its_end_an_index_or_a_time() {
    let bank = Bank::open(3).await;
    let workload = Workload::start_at(&bank.cluster, &[1, 2, 3], Payments::default()).await;
    workload.until_progress(300, "before the first backup").await;
    let mut first = bank.follow("first.log");
    until("the first full backup is there", async || {
        assert!(first.exit_status().is_none(), "it goes on: {}", first.output());
        bank.location.join("full").is_dir().then_some(())
    })
    .await;
    workload.until_progress(300, "while it follows").await;
    // Three moments of one replica, each with its digest.
    let mut moments = Vec::new();
    for _ in 0..3 {
        moments.push(bank.status().await);
        workload.until_progress(100, "between two moments").await;
    }
    first.kill();
    workload.until_progress(100, "while nobody archives").await;
    let second = bank.follow("second.log");
    workload.until_progress(100, "while the second follows").await;
    let history = workload.stop().await;
    let end = bank.status().await;
    bank.archives(end.applied_index).await;
    until("the second follows", async || second.output().contains("archived_to").then_some(())).await;
    second.signal(Signal::Terminate);
    second.ended("it was told to").await.assert_clean();
    let listed = bank.list();
    assert!(listed["backups"].as_array().map(Vec::len) >= Some(2), "each began with a full one: {listed}");
    let verified = json_standalone(&["backup", "verify", &bank.location()]);
    assert_eq!(verified["faults"], Value::Array(vec![]), "{verified}");

    let location = bank.location();
    for (number, moment) in moments.iter().enumerate() {
        let into = bank.location.with_file_name(format!("moment-{number}")).display().to_string();
        let index = moment.applied_index.to_string();
        let told = json_standalone(&restore(&location, &into, &["--index", &index]));
        assert_eq!(told["digest"], hex(&moment.digest), "as of entry {index}: {told}");
        assert_eq!(told["log_index"], moment.applied_index);
        assert_eq!(told["events_count"], moment.events_count);
        let last = told["verified_at"].as_array().and_then(|all| all.last()?.as_u64());
        assert!(last >= Some(moment.applied_index), "a digest from there on was compared: {told}");
        fs::remove_dir_all(&into).expect("it was made");

        let time = moment.last_timestamp.to_string();
        let told = json_standalone(&restore(&location, &into, &["--time", &time]));
        assert_eq!(told["digest"], hex(&moment.digest), "as of log time {time}: {told}");
    }
    let into = bank.location.with_file_name("end").display().to_string();
    let (next, _) = exits_standalone(SUCCESS, &restore(&location, &into, &[]));
    assert!(next.contains("histories can differ after") && next.contains("jangbu resume writes"), "{next}");
    let (_, refused) = exits_standalone(CONFLICT, &restore(&location, "/nowhere/x", &["--index", "999999999"]));
    assert!(refused.contains("ends at entry"), "{refused}");

    let mut again = restored(&bank).await;
    check_history(&mut again, &history).await;
    exits(SUCCESS, &again, &["audit", "verify"]);
    let trail = exits(SUCCESS, &again, &["audit", "list"]);
    let trail = String::from_utf8_lossy(&trail.stdout);
    assert!(trail.contains("backup restore") && trail.contains(&hex(&end.cluster_id)), "{trail}");
    let workload = Workload::start_at(&again, &[4], Payments::default()).await;
    for id in [5, 6] {
        again.new_node(id).start();
        again.add_member(id).await;
    }
    workload.until_progress(100, "as a cluster of three").await;
    workload.stop().await;
    again.until_serving().await;
    replicas_agree(&again).await;
    // A directory that a node has run with is never overwritten.
    again.kill_all();
    let used = again.node(4).data.display().to_string();
    let (_, refused) = exits_standalone(CONFLICT, &restore(&location, &used, &[]));
    assert!(refused.contains("isn't empty"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn text_limits_freezes_and_refunds_are_restored_from_the_snapshot_and_from_the_log() {
    let bank = Bank::open(1).await;
    write_wallet(&bank.cluster, 100).await;
    let _archiver = bank.follow("archiver.log");
    until("the full backup is there", async || bank.location.join("full").is_dir().then_some(())).await;
    write_wallet(&bank.cluster, 200).await;
    bank.archives(bank.status().await.applied_index).await;
    let again = restored(&bank).await;
    for base in [100, 200] {
        assert_eq!(wallet(&again, base).await, wallet(&bank.cluster, base).await);
        assert_wallet_rules_hold(&again, base).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_their_refusals_and_closings_are_restored_from_the_snapshot_and_from_the_log() {
    let bank = Bank::open(1).await;
    let in_snapshot = transactions::write(&bank.cluster, 7).await;
    let _archiver = bank.follow("archiver.log");
    until("the full backup is there", async || bank.location.join("full").is_dir().then_some(())).await;
    let in_log = transactions::write(&bank.cluster, 8).await;
    bank.archives(bank.status().await.applied_index).await;

    // A time between two legs of the payment gives none of them: only ledger 7's legs are there.
    let out = bank.location.with_file_name("cut").display().to_string();
    let time = in_log.booked[0].1[1].timestamp.to_string();
    let cut = json_standalone(&["export", &out, "--from", &bank.location(), "--time", &time]);
    assert_eq!(cut["ledgers"][1]["transfers_count"], 1, "ledger 8 has only its funding: {cut}");

    let again = restored(&bank).await;
    for written in [in_snapshot, in_log] {
        written.assert_refusals_stand(&again).await;
        written.assert_goes_on(&again).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_damaged_or_truncated_objects_are_reported_and_not_restored() {
    let bank = Bank::open(1).await;
    let workload = Workload::start(&bank.cluster).await;
    workload.until_progress(300, "so that there is something to lose").await;
    let key = bank.location.with_file_name("backup.key");
    fs::write(&key, "5a".repeat(32)).expect("a key");
    let location = bank.location();
    let key = key.display().to_string();
    let back_up = ["backup", "run", &location, "--key-file", &key];
    exits(SUCCESS, &bank.cluster, &back_up);
    workload.until_progress(300, "so that there is a log").await;
    workload.stop().await;
    let full = exits(SUCCESS, &bank.cluster, &[&back_up[..], &["-o", "json"]].concat());
    let full: Value = serde_json::from_slice(&full.stdout).expect("JSON");
    let bytes = &full["bytes"];
    let new = &full["bytes_new"];
    let number = |text: &Value| text.as_str().and_then(|text| text.parse::<u64>().ok()).expect("a number");
    assert!(number(new) < number(bytes), "what was there already wasn't sent again: {full}");
    let legible = contents(&bank.location).windows(9).any(|window| window == b"manifest\"");
    assert!(!legible, "a record's field can be read");

    let into = bank.location.with_file_name("into").display().to_string();
    exits_standalone(SUCCESS, &["backup", "verify", &location, "--key-file", &key]);
    let other_key = bank.location.with_file_name("other.key");
    fs::write(&other_key, "a5".repeat(32)).expect("a key");
    for wrong in [&[][..], &["--key-file", &other_key.display().to_string()]] {
        for command in
            [vec!["backup", "verify", &location], vec!["backup", "list", &location], restore(&location, &into, &[])]
        {
            let (_, refused) = exits_standalone(DENIED, &[&command[..], wrong].concat());
            assert!(refused.contains("is encrypted with key"), "{refused}");
        }
    }

    // Before the second full backup: what is there of it comes from the first one, and from the log between them.
    let between = (full["log_index"].as_u64().expect("an index") - 1).to_string();
    let copy = bank.location.with_file_name("copy");
    for harm in [Harm::Missing, Harm::Flipped, Harm::Cut] {
        for (directory, moment) in [("files", &[][..]), ("log", &["--index", &between])] {
            copy_all(&bank.location, &copy);
            let harmed = harm.inflict(&copy.join(directory));
            let name = harmed.strip_prefix(&copy).expect("it lies there").display().to_string();
            let location = copy.display().to_string();
            let keyed = ["--key-file", &key, "-o", "json"];
            let restore = restore(&location, &into, &[&keyed[..2], moment].concat());
            let verify = [&["backup", "verify", &location], &keyed[..]].concat();
            if let (Harm::Missing, "log") = (harm, directory) {
                let (said, _) = exits_standalone(UNHEALTHY, &verify);
                assert!(said.contains("log: entries"), "{said}");
                exits_standalone(CONFLICT, &restore);
            } else {
                let (said, _) = exits_standalone(UNHEALTHY, &verify);
                assert!(said.contains(&name), "{harm:?}: {name} isn't in {said}");
                let (_, refused) = exits_standalone(UNHEALTHY, &restore);
                assert!(refused.contains(&name), "{harm:?}: {name} isn't in {refused}");
            }
            assert!(!is_complete_restore(&into), "no node may start with it");
            let _ = fs::remove_dir_all(&into);
        }
    }

    // This gap ends with a full backup, like one that a purge leaves.
    copy_all(&bank.location, &copy);
    fs::remove_dir_all(copy.join("log")).expect("it is there");
    let (said, _) = exits_standalone(UNHEALTHY, &["backup", "verify", &copy.display().to_string(), "--key-file", &key]);
    assert!(said.contains("log: entries"), "{said}");

    // Half-way, and again.
    let log = bank.location.with_file_name("restore.log");
    let arguments = restore(&location, &into, &["--key-file", &key]);
    let half = Process::start(&jangbu(), &arguments, &log);
    until("the restore has begun", async || Path::new(&format!("{into}/group-0/incoming")).exists().then_some(()))
        .await;
    half.kill();
    assert!(!is_complete_restore(&into), "no node may start with it");
    restore_but_for_the_last_step(&location, &into, &["--key-file", &key]);
    let told = json_standalone(&arguments);
    assert_ne!(told["verified_at"], Value::Array(vec![]), "{told}");
    let (_, refused) = exits_standalone(CONFLICT, &arguments);
    assert!(refused.contains("isn't empty"), "{refused}");

    let scratch = bank.location.with_file_name("scratch");
    fs::create_dir(&scratch).expect("a directory");
    let up = "../".repeat(std::env::current_dir().expect("there is one").components().count() - 1);
    let relative = format!("{up}{}", scratch.display());
    let tested = json_standalone(&["backup", "test-restore", &location, "--key-file", &key, "--dir", &relative]);
    assert_eq!(tested["digest"], tested["restored"]["digest"], "{tested}");
    assert_eq!(fs::read_dir(&scratch).expect("a directory").count(), 0, "a test restore leaves nothing behind");
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_keeps_retained_backups_intact_and_every_node_reports_the_newest() {
    let bank = Bank::open(3).await;
    let location = bank.location();
    let newest_at = |id: u64| {
        let told = metrics(&bank.cluster.node(id).addresses.metrics);
        let line = told.lines().find(|line| line.starts_with("jangbu_backup_newest_timestamp_seconds"));
        let value = line.and_then(|line| line.split(' ').next_back()?.trim().parse::<f64>().ok());
        value.expect("it is among the metrics")
    };
    assert_eq!([1, 2, 3].map(newest_at), [0.0; 3], "there is none yet");
    let workload = Workload::start(&bank.cluster).await;
    let mut fulls = Vec::new();
    for _ in 0..3 {
        workload.until_progress(300, "between two backups").await;
        let full = exits(SUCCESS, &bank.cluster, &["backup", "run", &location, "-o", "json"]);
        fulls.push(serde_json::from_slice::<Value>(&full.stdout).expect("JSON"));
    }
    workload.stop().await;
    let all_know = async || [1, 2, 3].iter().all(|id| newest_at(*id) > 1e9).then_some(());
    until("every node knows of the newest", all_know).await;
    let trail = exits(SUCCESS, &bank.cluster, &["audit", "list"]);
    let trail = String::from_utf8_lossy(&trail.stdout).into_owned();
    for action in ["snapshot read", "log read", "backup run"] {
        assert!(trail.contains(action), "{action} isn't in {trail}");
    }

    let whole = damage::files_under(&bank.location).len();
    let (_, said) = exits_standalone(USAGE, &["backup", "prune", &location]);
    assert!(said.contains("--keep"), "{said}");
    let nothing = json_standalone(&["backup", "prune", &location, "--keep", "3"]);
    assert_eq!(
        (&nothing["full_backups_removed"], &nothing["pieces_removed"]),
        (&Value::from(0), &Value::from(0)),
        "{nothing}"
    );
    json_standalone(&["backup", "prune", &location, "--keep-days", "1"]);
    let would = json_standalone(&["backup", "prune", &location, "--keep", "2", "--dry-run"]);
    assert_eq!(damage::files_under(&bank.location).len(), whole, "nothing has gone yet");
    assert_eq!(would["full_backups_removed"], 1, "{would}");
    let gone = json_standalone(&["backup", "prune", &location, "--keep", "2"]);
    assert_eq!(
        (&gone["pieces_removed"], &gone["segments_removed"], &gone["bytes_removed"]),
        (&would["pieces_removed"], &would["segments_removed"], &would["bytes_removed"])
    );
    let count = |name: &str| gone[name].as_u64().expect("a number") as usize;
    let removed = count("full_backups_removed") + count("segments_removed") + count("pieces_removed");
    assert_eq!(
        (damage::files_under(&bank.location).len(), count("pieces_removed") > 0),
        (whole - removed, true),
        "{gone}"
    );
    assert_eq!(json_standalone(&["backup", "verify", &location])["faults"], Value::Array(vec![]));

    let into = bank.location.with_file_name("into").display().to_string();
    let index = |full: &Value| full["log_index"].as_u64().expect("an index").to_string();
    let (_, said) = exits_standalone(CONFLICT, &restore(&location, &into, &["--index", &index(&fulls[0])]));
    assert!(said.contains("the oldest full backup is at entry"), "{said}");
    let told = json_standalone(&restore(&location, &into, &["--index", &index(&fulls[1])]));
    assert_eq!(told["digest"], fulls[1]["digest"]);

    // When a backup that must be kept is damaged, nothing is removed.
    let newest = damage::files_under(&bank.location.join("files"));
    fs::remove_file(newest.first().expect("there are some")).expect("it is there");
    let before = damage::files_under(&bank.location).len();
    let (_, said) = exits_standalone(UNHEALTHY, &["backup", "prune", &location, "--keep", "2"]);
    assert!(said.contains("is missing") && said.contains("backup run"), "{said}");
    assert_eq!(damage::files_under(&bank.location).len(), before);
}

#[test]
fn the_harness_passes_on_no_aws_variable() {
    // A test can't safely change its own environment, so it runs itself again with the variable.
    if env::var_os("AWS_METADATA_ENDPOINT").is_none() {
        let mock = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let mut rerun = Command::new(env::current_exe().expect("the test has a path"));
        rerun.arg("the_harness_passes_on_no_aws_variable");
        rerun.env("AWS_METADATA_ENDPOINT", format!("http://{}", mock.local_addr().expect("it is bound")));
        let output = rerun.output().expect("the test starts");
        assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
        return;
    }
    let mut printenv = command_without_aws_variables(Path::new("printenv"));
    let output = printenv.arg("AWS_METADATA_ENDPOINT").output().expect("printenv starts");
    assert!(output.stdout.is_empty(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_to_a_faulty_bucket_completes_or_reports_an_error() {
    let bank = Bank::open(1).await;
    let storage = Storage::start().await;
    let environment = bank.with_storage(storage.environment());
    let ask = |expected, more: &[_], arguments: &[_]| ask(&environment, expected, more, arguments);
    let location = "s3://money/bank";
    let run = ["backup", "run", location, "--unencrypted", "-o", "json"];
    let workload = Workload::start(&bank.cluster).await;
    workload.until_progress(500, "so that there is something to lose").await;
    workload.stop().await;

    let (_, told) = ask(DENIED, &[("AWS_ACCESS_KEY_ID", "stranger")], &run);
    assert!(told.contains("403 Forbidden") && told.contains("check the permissions"), "{told}");
    let (_, told) = ask(GENERAL, &[], &["backup", "run", "s3://elsewhere/bank", "--unencrypted"]);
    assert!(told.contains("s3://elsewhere/bank") && told.contains("->"), "{told}");
    let (_, told) = ask(USAGE, &[("AWS_ALLOW_HTTP", "false")], &run);
    assert!(told.contains("set AWS_ALLOW_HTTP=true"), "{told}");
    // Only one upload fails, so a retry would let the command succeed.
    storage.inject([StorageFault::NotImplemented]);
    let (_, told) = ask(USAGE, &[], &run);
    assert!(told.contains("AWS_REQUEST_CHECKSUM_CALCULATION=when_required"), "{told}");
    assert_eq!(storage.objects_count(), 0, "nothing was put");

    // Killed half-way, and again: what is there already isn't sent again, whatever happens to the rest on its way.
    storage.hang("PUT", 3);
    let log = bank.location.with_file_name("s3.log");
    let half = Process::start_in(&environment, None, &jangbu(), &run, &log);
    until("some objects are there", async || (storage.objects_count() == 3).then_some(())).await;
    half.kill();
    storage.stop_hanging();
    storage.inject([StorageFault::CutOff, StorageFault::Busy, StorageFault::Halved, StorageFault::CutOff]);
    let (full, _) = ask(SUCCESS, &[], &run);
    let number = |name: &str| full[name].as_str().and_then(|text| text.parse::<u64>().ok()).expect("a number");
    assert!(number("bytes_new") < number("bytes"), "{full}");
    assert_eq!(storage.faults_left(), 0, "all faults have happened");

    let (listed, _) = ask(SUCCESS, &[], &["backup", "list", location, "-o", "json"]);
    assert_eq!(listed["backups"][0]["digest"], full["digest"], "{listed}");
    let (verified, _) = ask(SUCCESS, &[], &["backup", "verify", location, "-o", "json"]);
    assert_eq!(verified["faults"], Value::Array(vec![]), "{verified}");
    let into = bank.location.with_file_name("into").display().to_string();
    let (told, _) = ask(SUCCESS, &[], &restore(location, &into, &["-o", "json"]));
    assert!(told["log_index"].as_u64() >= full["log_index"].as_u64(), "{told}");
    // Two of the same entry would be one.
    let workload = Workload::start(&bank.cluster).await;
    workload.until_progress(50, "between two backups").await;
    workload.stop().await;
    ask(SUCCESS, &[], &run);
    // Interrupted while the first removal is under way, and again.
    let before = storage.objects_count();
    let prune = ["backup", "prune", location, "--keep", "1", "-o", "json"];
    let unanswered = storage.unanswered_count();
    storage.hang("DELETE", 0);
    let half = Process::start_in(&environment, None, &jangbu(), &prune, &log);
    until("a removal is asked for", async || (storage.unanswered_count() > unanswered).then_some(())).await;
    let ended = interrupted(half, Signal::Interrupt).await;
    assert_eq!(ended.status.code(), Some(INTERRUPTED), "{}", ended.output);
    ended.assert_gave_up_saying(&[
        "interrupted; 0 of ",
        " objects were removed, and possibly a few more",
        "run the command again",
    ]);
    storage.stop_hanging();
    let (pruned, _) = ask(SUCCESS, &[], &prune);
    assert_eq!(pruned["full_backups_removed"], 1, "{pruned}");
    assert!(storage.objects_count() < before);
    let (verified, _) = ask(SUCCESS, &[], &["backup", "verify", location, "-o", "json"]);
    assert_eq!(verified["faults"], Value::Array(vec![]), "{verified}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_backup_round_trips_through_an_s3_server_that_checks_signatures() {
    let bank = Bank::open(1).await;
    let buckets = bank.location.with_file_name("buckets");
    let environment = bank.with_storage(signing_storage(&buckets).await);
    let ask = |expected, more: &[_], arguments: &[_]| ask(&environment, expected, more, arguments);
    let key = bank.location.with_file_name("key");
    fs::write(&key, "5e".repeat(32)).expect("the test's directory takes files");
    let key = key.display().to_string();
    let keyed = ["--key-file", &key, "-o", "json"];
    let verb = |verb| [&["backup", verb, "s3://money/bank"], &keyed[..]].concat();
    let workload = Workload::start(&bank.cluster).await;
    workload.until_progress(300, "so that there is something to lose").await;
    workload.stop().await;

    let (_, told) = ask(DENIED, &[("AWS_SECRET_ACCESS_KEY", "guessed")], &verb("run"));
    assert!(told.contains("403 Forbidden") && told.contains("AWS_SECRET_ACCESS_KEY"), "{told}");
    assert_eq!(damage::files_under(&buckets), Vec::<PathBuf>::new(), "nothing was put");

    let (full, _) = ask(SUCCESS, &[], &verb("run"));
    let (listed, _) = ask(SUCCESS, &[], &verb("list"));
    assert_eq!(listed["backups"][0]["digest"], full["digest"], "{listed}");
    let (_, told) = ask(DENIED, &[], &["backup", "verify", "s3://money/bank"]);
    assert!(told.contains("is encrypted with key"), "{told}");
    let into = bank.location.with_file_name("into").display().to_string();
    let (told, _) = ask(SUCCESS, &[], &restore("s3://money/bank", &into, &keyed));
    assert_eq!(told["digest"], full["digest"], "{told}");

    let workload = Workload::start(&bank.cluster).await;
    workload.until_progress(50, "between two backups").await;
    workload.stop().await;
    ask(SUCCESS, &[], &verb("run"));
    let before = damage::files_under(&buckets).len();
    let (pruned, _) = ask(SUCCESS, &[], &[&verb("prune")[..], &["--keep", "1"]].concat());
    assert_eq!(pruned["full_backups_removed"], 1, "{pruned}");
    assert!(damage::files_under(&buckets).len() < before);
    let (verified, _) = ask(SUCCESS, &[], &verb("verify"));
    assert_eq!(verified["faults"], Value::Array(vec![]), "{verified}");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_errors_give_the_cause_and_advice() {
    let mut bank = Bank::open(1).await;
    let location = bank.location();
    let (_, said) = exits_standalone(USAGE, &["backup", "list", "/no/such/directory"]);
    assert!(said.contains("no such directory") && said.contains("->"), "{said}");
    let (_, said) = exits_standalone(USAGE, &["backup", "restore", &location, "--peer-address", "node4"]);
    assert!(said.contains("expected host:port"), "{said}");
    let (_, said) = exits_standalone(USAGE, &["backup", "run", "ftp://somewhere", "--endpoints", "127.0.0.1:1"]);
    assert!(said.contains("s3://BUCKET/PREFIX"), "{said}");
    let (_, said) = exits_standalone(
        UNAVAILABLE,
        &["backup", "run", &location, "--endpoints", "127.0.0.1:1", "--timeout", "500ms"],
    );
    assert!(said.contains("no node is ready") && said.contains("cluster health"), "{said}");
    let a_file = bank.cluster.node(1).config.display().to_string();
    let (_, said) = exits_standalone(USAGE, &["backup", "run", &a_file]);
    assert!(said.contains("the path is a file") && said.contains("specify a directory"), "{said}");
    let below_a_file = format!("{a_file}/backups");
    let refused = exits(USAGE, &bank.cluster, &["backup", "run", &below_a_file]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("specify a directory"), "{refused:?}");
    let (_, said) = exits_standalone(USAGE, &["backup", "run", &location, "--rate", "0"]);
    assert!(said.contains("--rate"), "{said}");
    exits(SUCCESS, &bank.cluster, &["backup", "run", &location]);
    let into = bank.location.with_file_name("into").display().to_string();
    let mut low = restore(&location, &into, &[]);
    low[6] = "1";
    let (_, said) = exits_standalone(USAGE, &low);
    assert!(said.contains("use an id above 1"), "{said}");

    // Another cluster's backups don't belong here.
    let other = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let refused = exits(CONFLICT, &other, &["backup", "run", &location]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("contains backups of cluster"), "{refused:?}");

    // The node goes away and comes back; the archiver waits.
    let follower = bank.follow("patient.log");
    until("it follows", async || follower.output().contains("archived_to").then_some(())).await;
    bank.cluster.node_mut(1).kill();
    until("it waits", async || follower.output().contains("waiting:").then_some(())).await;
    bank.cluster.node_mut(1).start();
    bank.cluster.until_serving().await;
    let workload = Workload::start(&bank.cluster).await;
    workload.until_progress(50, "after it came back").await;
    workload.stop().await;
    bank.archives(bank.status().await.applied_index).await;
    follower.signal(Signal::Interrupt);
    follower.ended("of Ctrl-C").await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_or_a_deleted_end_fails_restore_and_test_restore_and_a_damaged_record_blocks_nothing() {
    let bank = Bank::open(1).await;
    let location = bank.location();
    let workload = Workload::start(&bank.cluster).await;
    exits(SUCCESS, &bank.cluster, &["backup", "run", &location]);
    workload.until_progress(20, "between two full backups").await;
    let follower = bank.follow("archiver.log");
    until("it follows", async || follower.output().contains("archived_to").then_some(())).await;
    for _ in 0..3 {
        workload.until_progress(20, "for another segment").await;
        bank.archives(bank.status().await.applied_index).await;
    }
    workload.stop().await;
    follower.signal(Signal::Terminate);
    follower.ended("it was told to").await.assert_clean();
    let sorted = |directory: &str| {
        let mut files = damage::files_under(&bank.location.join(directory));
        files.sort();
        files
    };
    let fulls = sorted("full");
    let segments = sorted("log");
    let into = bank.location.with_file_name("into").display().to_string();
    let aside = bank.location.with_file_name("aside");
    exits(SUCCESS, &bank.cluster, &["backup", "verify", &location]);
    let respelled = format!("{location}/../backups/.");
    exits(SUCCESS, &bank.cluster, &["backup", "verify", &respelled]);
    fs::rename(&bank.location, &aside).expect("it is there");
    let moved = exits(UNHEALTHY, &bank.cluster, &["backup", "verify", &aside.display().to_string()]);
    assert!(String::from_utf8_lossy(&moved.stderr).contains("no record of a backup"), "{moved:?}");
    fs::rename(&aside, &bank.location).expect("it is there");

    let before_last = &segments[segments.len() - 2];
    fs::rename(before_last, &aside).expect("it is there");
    let end = bank.list()["backups"][1]["restorable_to"].to_string();
    let (_, refused) = exits_standalone(UNHEALTHY, &restore(&location, &into, &[]));
    assert!(refused.contains(&format!("--index {end}")), "{refused}");
    exits_standalone(UNHEALTHY, &["backup", "test-restore", &location]);
    assert!(bank.list()["faults"].to_string().contains("log: entries"));
    json_standalone(&restore(&location, &into, &["--index", &end]));
    for private in [&bank.location, &fulls[0], Path::new(&into), &bank.cluster.node(1).data.join("identity")] {
        let mode = fs::metadata(private).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o077, 0, "others may read {}", private.display());
    }
    fs::remove_dir_all(&into).expect("it was made");
    fs::rename(&aside, before_last).expect("it is there");

    let last = segments.last().expect("there are some");
    fs::rename(last, &aside).expect("it is there");
    for command in ["verify", "test-restore"] {
        let refused = exits(UNHEALTHY, &bank.cluster, &["backup", command, &respelled]);
        assert!(
            String::from_utf8_lossy(&refused.stderr).contains("but the log was archived up to entry"),
            "{refused:?}"
        );
    }
    fs::rename(&aside, last).expect("it is there");

    damage::flip(&fulls[0], 60);
    let stray = bank.location.join("full/stray");
    fs::write(&stray, "stray").expect("the directory takes files");
    assert_eq!(bank.list()["faults"].as_array().map(Vec::len), Some(2));
    exits_standalone(UNHEALTHY, &["backup", "verify", &location]);
    json_standalone(&restore(&location, &into, &[]));
    exits(SUCCESS, &bank.cluster, &["backup", "run", &location]);
    // No piece is reused unread, and no older backup is removed in favour of a damaged one.
    sorted("files").iter().for_each(|piece| damage::flip(piece, 30));
    exits_standalone(UNHEALTHY, &["backup", "prune", &location, "--keep", "1"]);
    exits(SUCCESS, &bank.cluster, &["backup", "run", &location]);
    json_standalone(&["backup", "prune", &location, "--keep", "1"]);
    fs::remove_file(stray).expect("prune leaves what it can't date");
    exits_standalone(SUCCESS, &["backup", "verify", &location]);
    assert!(!fulls[0].exists(), "a damaged record is pruned like another");
}

#[tokio::test(flavor = "multi_thread")]
async fn following_keeps_up_with_a_log_that_grows_faster_than_the_rate_limit() {
    // With these sizes nothing is purged, so no further full backup can make up for the lag.
    let cluster = Cluster::start_with(Settings { nodes_count: 1, sizes: Sizes::Shipped, ..Settings::default() }).await;
    let location = cluster.node(1).data.with_file_name("backups");
    let bank = Bank { cluster, location };
    let location = bank.location();
    let arguments = ["backup", "run", &location, "--follow", "--interval", "200ms", "--rate", "1", "-o", "json"];
    let follower = bank.cluster.start_command(&[1], &arguments, &bank.location.with_file_name("archiver.log"));
    until("it follows", async || follower.output().contains("archived_to").then_some(())).await;

    // The rules refuse these transfers. At 1 MiB a second, their 73 MiB would take longer than this test waits.
    let text = Text::new("", &"m".repeat(255)).expect("a memo may be so long");
    let refused = vec![Transfer { code: 0, text, ..payment(1) }; 4_000];
    let client = bank.cluster.client(1);
    for _ in 0..50 {
        until_ok("the request is logged", async || client.create_transfers(&refused, DEADLINE).await).await;
    }
    bank.archives(bank.status().await.applied_index).await;
    follower.signal(Signal::Terminate);
    follower.ended("it was told to").await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
async fn following_fails_when_the_directory_has_vanished() {
    let bank = Bank::open(1).await;
    let busy = bank.follow("busy.log");
    let gone = bank.location.with_file_name("gone");
    until("it follows", async || busy.output().contains("archived_to").then_some(())).await;
    fs::rename(&bank.location, &gone).expect("it is there");
    exits(SUCCESS, &bank.cluster, &["account", "create", "--ledger", "1", "--code", "1"]);
    busy.ended("it has a segment to store").await.assert_gave_up_saying(&["the backups are gone"]);
    assert!(!bank.location.exists());

    // Without a segment to store, the last record is what would claim a backup.
    let idle = bank.follow("idle.log");
    until("it follows again", async || idle.output().contains("archived_to").then_some(())).await;
    fs::remove_file(bank.location.join("jangbu-backup")).expect("the marker");
    idle.signal(Signal::Terminate);
    idle.ended("it was told to").await.assert_gave_up_saying(&["the backups are gone"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn following_ends_when_a_restored_cluster_answers_instead_of_the_lost_one() {
    let mut bank = Bank::open(1).await;
    bank.cluster.new_node(4);
    let following = bank.follow("follow.log");
    until("it follows", async || following.output().contains("archived_to").then_some(())).await;
    until_monitored(&bank.cluster, 1).await;
    bank.archives(bank.status().await.applied_index).await;
    bank.cluster.node_mut(1).kill();
    until("it waits", async || following.output().contains("waiting:").then_some(())).await;
    let archived = bank.list();

    restore_to(&bank, bank.cluster.node(4));
    bank.cluster.node_mut(4).start();
    following.ended("another cluster answers").await.assert_gave_up_saying(&["contains backups of cluster"]);
    assert_eq!(bank.list()["backups"], archived["backups"]);
    assert_is_monitored_until_forgotten(&bank, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_location_from_before_a_recovery_is_neither_continued_nor_verified() {
    let mut bank = Bank::open(3).await;
    let following = bank.follow("follow.log");
    until("it follows", async || following.output().contains("archived_to").then_some(())).await;
    until_monitored(&bank.cluster, 3).await;
    replicas_agree(&bank.cluster).await;
    bank.cluster.node_mut(3).kill();
    let workload = Workload::start_at(&bank.cluster, &[1, 2], Payments::default()).await;
    workload.until_progress(300, "without the survivor").await;
    workload.stop().await;
    bank.archives(bank.status().await.applied_index).await;
    for lost in [1, 2] {
        bank.cluster.detach(lost).kill();
    }
    let dir = bank.cluster.node(3).data.display().to_string();
    crate::recover::recover(&[&dir, "--no-backup"]);
    bank.cluster.node_mut(3).start();
    bank.cluster.until_serving().await;

    let old = bank.location();
    let new = format!("{}-new", bank.location());
    for step in ["run", "verify", "test-restore"] {
        exits(CONFLICT, &bank.cluster, &["backup", step, &old]);
    }
    following.ended("another cluster answers").await.assert_gave_up_saying(&["contains backups of cluster"]);
    for step in ["run", "run", "verify"] {
        exits(SUCCESS, &bank.cluster, &["backup", step, &new]);
    }
    assert_is_monitored_until_forgotten(&bank, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_location_that_mixes_the_histories_before_and_after_a_disk_rollback_fails_verification() {
    let mut bank = Bank::backed_up().await;
    let data = bank.cluster.node(1).data.clone();
    let disk_snapshot = data.with_file_name("disk-snapshot");
    bank.cluster.kill_all();
    copy_all(&data, &disk_snapshot);
    bank.cluster.start_all();
    bank.cluster.until_serving().await;
    let following = bank.follow("follow.log");
    let workload = Workload::start_at(&bank.cluster, &[1], Payments::default()).await;
    workload.until_progress(300, "before the rollback").await;
    workload.stop().await;
    bank.archives(bank.status().await.applied_index).await;
    drop(following);

    bank.cluster.kill_all();
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&disk_snapshot, &data)).expect("the disk is rolled back");
    // After two starts, the new history has a higher term than the abandoned one.
    for _ in 0..2 {
        bank.cluster.kill_all();
        bank.cluster.start_all();
        bank.cluster.until_serving().await;
    }
    let new = format!("{}-new", bank.location());
    exits(SUCCESS, &bank.cluster, &["backup", "run", &new]);
    copy_all(&bank.location.join("log"), &Path::new(&new).join("log"));
    let (mixed, _) = exits_standalone(UNHEALTHY, &["backup", "verify", &new]);
    assert!(mixed.contains("history diverges"), "{mixed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_keeps_a_backup_with_a_damaged_record_that_may_be_within_the_retention() {
    let bank = Bank::backed_up().await;
    let location = bank.location();
    exits(SUCCESS, &bank.cluster, &["account", "create", "--id", "987654321", "--ledger", "1", "--code", "1"]);
    exits(SUCCESS, &bank.cluster, &["backup", "run", &location]);
    let mut records = damage::files_under(&bank.location.join("full"));
    records.sort();
    for (record, option, count) in [(1, "--keep", "1"), (0, "--keep", "2"), (0, "--keep-days", "1")] {
        let copy = fs::read(&records[record]).expect("it can be read");
        fs::write(&records[record], "damaged").expect("it can be written");
        assert_eq!(
            json_standalone(&["backup", "prune", &location, option, count])["full_backups_removed"],
            0,
            "{option} {count}"
        );
        fs::write(&records[record], copy).expect("it can be written");
        exits(SUCCESS, &bank.cluster, &["backup", "verify", &location]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_backup_replaces_stored_pieces_that_are_not_those_of_their_file() {
    let bank = Bank::backed_up().await;
    let repository =
        Location::at(&bank.location(), None).expect("a directory").existing().await.expect("it has a backup");
    // Sealed like any other, as when a node's disk had damaged the file that an earlier attempt read.
    for (name, bytes) in repository.list("files").await.expect("it can be listed") {
        repository.put(&name, &vec![0; bytes as usize]).await.expect("it can be replaced");
    }
    exits(SUCCESS, &bank.cluster, &["backup", "run", &bank.location()]);
    exits_standalone(
        SUCCESS,
        &restore(&bank.location(), &bank.location.with_file_name("into").display().to_string(), &[]),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_reports_a_vanished_log_segment() {
    let bank = Bank::backed_up().await;
    let location = bank.location();
    let run = ["backup", "run", &location];
    exits(SUCCESS, &bank.cluster, &["account", "create", "--ledger", "1", "--code", "1"]);
    exits(SUCCESS, &bank.cluster, &run);

    fs::remove_dir_all(bank.location.join("log")).expect("the segments exist");
    let output = exits(UNHEALTHY, &bank.cluster, &run);
    assert!(String::from_utf8_lossy(&output.stderr).contains("log: entries"), "{output:?}");
    exits_standalone(SUCCESS, &["backup", "prune", &location, "--keep", "1"]);
    exits(SUCCESS, &bank.cluster, &run);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_reports_expired_objects_after_it_has_stored_a_complete_backup() {
    let bank = Bank::backed_up().await;
    let location = bank.location();
    let run = ["backup", "run", &location];
    let run_reports = |loss: &str| {
        let output = exits(UNHEALTHY, &bank.cluster, &run);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains(loss) && said.contains("the new backup is complete"), "{said}");
    };

    fs::remove_file(bank.location.join("jangbu-backup")).expect("the marker exists");
    let (_, said) = exits_standalone(UNHEALTHY, &["backup", "list", &location]);
    assert!(said.contains("jangbu-backup is missing"), "{said}");
    run_reports("jangbu-backup is missing");
    exits_standalone(SUCCESS, &["backup", "verify", &location]);

    fs::remove_dir_all(bank.location.join("files")).expect("the pieces exist");
    assert!(bank.list()["faults"].to_string().contains("piece(s)"));
    run_reports("piece(s)");
    exits_standalone(SUCCESS, &["backup", "prune", &location, "--keep", "1"]);
    exits_standalone(SUCCESS, &["backup", "verify", &location]);
    exits(SUCCESS, &bank.cluster, &run);
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_follows_no_link_and_removes_only_objects_of_backups() {
    let bank = Bank::backed_up().await;
    let location = bank.location();
    let victim = bank.location.with_file_name("victim");
    let prune = ["backup", "prune", &location, "--keep", "1"];
    let plant = |file: &Path| {
        fs::create_dir_all(file.parent().expect("a directory")).expect("it can be made");
        fs::write(file, "no object").expect("a file");
    };

    // Under the name of a segment that is older than the full backup.
    let outside = victim.join(format!("{0:020}-{0:020}", 0));
    plant(&outside);
    let _ = fs::remove_dir_all(bank.location.join("log"));
    symlink(&victim, bank.location.join("log")).expect("a link");
    let (_, refused) = exits_standalone(GENERAL, &prune);
    assert!(refused.contains("symbolic link") && outside.exists(), "{refused}");
    fs::remove_file(bank.location.join("log")).expect("the link");

    let strays = ["files/zz/backup.key", "full/0-zz/backup.key"].map(|name| bank.location.join(name));
    strays.iter().for_each(|stray| plant(stray));
    exits_standalone(SUCCESS, &prune);
    assert!(strays.iter().all(|stray| stray.exists()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_work_directory_that_another_user_could_have_planted_is_refused() {
    let bank = Bank::backed_up().await;
    let location = bank.location();
    let out = bank.location.with_file_name("out").display().to_string();
    let into = bank.location.with_file_name("into").display().to_string();
    let restore = (into.clone(), restore(&location, &into, &[]));
    let export = (format!("{out}.exporting"), vec!["export", &out, "--from", &location]);
    for (work, command) in [restore, export] {
        let elsewhere = PathBuf::from(format!("{work}.elsewhere"));
        fs::create_dir(&work).expect("a directory");
        fs::set_permissions(&work, fs::Permissions::from_mode(0o777)).expect("it is there");
        let (_, refused) = exits_standalone(USAGE, &command);
        assert!(
            refused.contains("other users can write to it") && refused.contains("remove the directory"),
            "{refused}"
        );

        fs::set_permissions(&work, fs::Permissions::from_mode(0o755)).expect("it is there");
        fs::rename(&work, &elsewhere).expect("it is there");
        symlink(&elsewhere, &work).expect("a link");
        let (_, refused) = exits_standalone(USAGE, &command);
        assert!(refused.contains("it is a link"), "{refused}");

        fs::remove_file(&work).expect("the link");
        fs::rename(&elsewhere, &work).expect("it is there");
        exits_standalone(SUCCESS, &command);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_is_refused_as_a_target_and_only_a_restore_accepts_a_mount_point() {
    let bank = Bank::backed_up().await;
    let location = bank.location();
    let link = bank.location.with_file_name("link").display().to_string();
    let empty = bank.location.with_file_name("empty");
    fs::create_dir(&empty).expect("a directory");
    symlink(&empty, &link).expect("a link");
    for target in [link.as_str(), &format!("{link}/"), "/proc"] {
        let (_, refused) = exits_standalone(USAGE, &["export", target, "--from", &location]);
        assert!(refused.contains("specify a subdirectory"), "{refused}");
    }
    let (_, refused) = exits_standalone(USAGE, &restore(&location, &link, &[]));
    assert!(refused.contains("it is a link"), "{refused}");
    exits_standalone(SUCCESS, &restore(&location, &format!("{link}/data/."), &[]));

    // A mount point can't be replaced, and a new file system has a `lost+found`.
    let volume = bank.location.with_file_name("volume");
    fs::create_dir_all(volume.join("lost+found")).expect("a directory");
    let inode = fs::metadata(&volume).expect("it exists").ino();
    exits_standalone(SUCCESS, &restore(&location, &volume.display().to_string(), &[]));
    assert_eq!(fs::metadata(&volume).expect("it exists").ino(), inode);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_starts_with_an_unfinished_restore() {
    let mut bank = Bank::backed_up().await;
    let into = bank.cluster.new_node(4).data.display().to_string();
    restore_but_for_the_last_step(&bank.location(), &into, &[]);
    bank.cluster.node_mut(4).start();
    bank.cluster.node_ended(4, "it is unfinished").await.assert_gave_up_saying(&["a restore was interrupted"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forged_piece_of_the_wrong_length_is_refused_by_name() {
    let bank = Bank::backed_up().await;
    let location = bank.location();
    let into = bank.location.with_file_name("into").display().to_string();
    let repository = Location::at(&location, None).expect("a directory").existing().await.expect("it has a backup");
    let name = repository.list("files").await.expect("it can be listed").into_keys().next().expect("a piece");
    let piece = repository.get(&name).await.expect("it is intact");
    for length in [0, piece.len() - 1] {
        repository.put(&name, &piece[..length]).await.expect("it can be replaced");
        let running = Process::start(&jangbu(), &restore(&location, &into, &[]), &bank.location.with_file_name("log"));
        running.ended("a piece is forged").await.assert_gave_up_saying(&[&name, "bytes instead of"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_continue_that_of_another_backup() {
    let bank = Bank::open(1).await;
    let other = Bank::backed_up().await;
    let workload = Workload::start(&bank.cluster).await;
    workload.until_progress(100, "so that its log is the longer one").await;
    workload.stop().await;
    exits(SUCCESS, &bank.cluster, &["backup", "run", &bank.location()]);
    let into = bank.location.with_file_name("into").display().to_string();
    let first = restore_but_for_the_last_step(&bank.location(), &into, &[]);

    let (_, refused) = exits_standalone(CONFLICT, &restore(&other.location(), &into, &[]));
    assert!(refused.contains(&hex(&bank.status().await.cluster_id)), "{refused}");
    assert_eq!(restore_but_for_the_last_step(&bank.location(), &into, &[])["digest"], first["digest"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_continued_restore_reports_only_what_it_compared_and_stays_within_the_backup() {
    let bank = Bank::open(1).await;
    let follower = bank.follow("archiver.log");
    until("it follows", async || follower.output().contains("archived_to").then_some(())).await;
    let workload = Workload::start(&bank.cluster).await;
    workload.until_progress(20, "so that there is a log").await;
    workload.stop().await;
    bank.archives(bank.status().await.applied_index).await;
    follower.kill();
    let location = bank.location();
    let into = bank.location.with_file_name("into").display().to_string();
    let full = bank.list()["backups"][0]["log_index"].as_u64().expect("an index");

    let index = full + 2;
    let moment = ["--index", &index.to_string()];
    restore_but_for_the_last_step(&location, &into, &moment);
    let continued = restore_but_for_the_last_step(&location, &into, &moment);
    let compared = continued["verified_at"].as_array().and_then(|all| all.first()?.as_u64());
    assert!(compared >= Some(index), "{continued}");

    fs::remove_dir_all(bank.location.join("log")).expect("it is there");
    let (_, refused) = exits_standalone(CONFLICT, &restore(&location, &into, &[]));
    assert!(refused.contains(&format!("already been restored to entry {index}")), "{refused}");
}

/// Leaves what a restore leaves that is killed before its last step, and returns its report.
fn restore_but_for_the_last_step(location: &str, into: &str, more: &[&str]) -> Value {
    let told = json_standalone(&restore(location, into, more));
    let key = if more.contains(&"--key-file") { more } else { &[] };
    let listed = json_standalone(&[&["backup", "list", location], key].concat());
    let newest = listed["backups"].as_array().and_then(|backups| backups.last()).expect("there is a full backup");
    let record = damage::files_under(&Path::new(location).join("full")).into_iter().max().expect("it has a record");
    let source = format!(
        "full/{} of cluster {} with digest {}",
        record.file_name().expect("a name").display(),
        listed["cluster_id"].as_str().expect("an id"),
        newest["digest"].as_str().expect("a digest")
    );
    fs::write(Path::new(into).join(UNFINISHED_RESTORE_FILE), source).expect("it was made");
    told
}

fn is_complete_restore(directory: &str) -> bool {
    Path::new(directory).exists() && !Path::new(directory).join(UNFINISHED_RESTORE_FILE).exists()
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_and_restore_name_the_cluster_that_was_backed_up() {
    let bank = Bank::backed_up().await;
    let location = bank.location();
    let into = bank.location.with_file_name("into").display().to_string();
    let cluster_id = hex(&bank.status().await.cluster_id);
    for command in [vec!["backup", "verify", &location], restore(&location, &into, &[])] {
        let (said, _) = exits_standalone(SUCCESS, &command);
        assert!(said.contains(&cluster_id), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_of_a_test_restore_serves_no_other_client() {
    let bank = Bank::backed_up().await;
    let [binary, config, log] = ["jangbud", "test-node.toml", "log"].map(|name| bank.location.with_file_name(name));
    // Pauses the command, so that its node stays; and shows the node's configuration.
    let script = format!(
        "#!/bin/sh\nkill -STOP $PPID\nln -s \"$2\" {}\nexec {} \"$@\"\n",
        config.display(),
        jangbud().display()
    );
    fs::write(&binary, script).expect("a file");
    fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).expect("a binary");
    let location = bank.location();
    let binary = binary.display().to_string();
    let beside = format!("{location}/..");
    let test_restore = ["backup", "test-restore", &location, "--jangbud", &binary, "--dir", &beside];
    let running = Process::start(&jangbu(), &test_restore, &log);

    let config = until("its node is started", async || fs::read_to_string(&config).ok()).await;
    let config: toml::Table = config.parse().expect("a configuration");
    let address = config["listen"]["client"].as_str().expect("an address");
    until("its node listens", async || TcpStream::connect(address).await.ok().map(drop)).await;
    let answer = NodeClient::new(Arc::new(TcpTransport), address).status().await;
    assert!(answer.is_err(), "{answer:?}");
    running.signal(Signal::Resume);
    running.ended("the backup is verified").await.assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_quorum_ends_the_log_stream_instead_of_looking_idle() {
    let mut bank = Bank::open(3).await;
    let status = bank.status().await;
    let after = Some(EntryId { term: status.term, node_id: status.leader_id, index: status.applied_index });
    let log = bank
        .cluster
        .client(1)
        .operator()
        .read_log(ReadLogRequest { after, follow: true, ..ReadLogRequest::default() })
        .await;
    let mut log = log.expect("it serves").into_inner();
    [2, 3].into_iter().for_each(|id| bank.cluster.node_mut(id).kill());
    let ended = async {
        while log.message().await?.is_some() {}
        Ok::<_, tonic::Status>(())
    };
    let ended = tokio::time::timeout(DEADLINE, ended).await.expect("the stream ends").expect_err("with an error");
    assert_eq!(reason::details(&ended).reason, reason::STALE, "{ended:?}");
}

/// It still calls itself ready, and can't know what the others have acknowledged since.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_just_cut_off_does_not_pass_for_current() {
    let mut bank = Bank::open(3).await;
    let location = bank.location();
    let books = format!("{}-books", bank.location());
    [2, 3].into_iter().for_each(|id| bank.cluster.node_mut(id).kill());
    let commands: [(&[&str], _, _); 3] = [
        (&["export", &books], UNAVAILABLE, "no node is ready"),
        (&["backup", "run", &location], UNAVAILABLE, "no node is ready"),
        (&["audit", "list"], SUCCESS, "may be stale"),
    ];
    std::thread::scope(|threads| {
        for (command, code, expected) in commands {
            let environment = bank.cluster.environment(&[1], command);
            threads.spawn(move || {
                let (_, complained) = ask(&environment, code, &[], command);
                assert!(complained.contains(expected), "{command:?}: {complained}");
            });
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_quorum_does_not_confirm_the_end_of_a_backup() {
    let mut bank = Bank::open(3).await;
    let location = bank.location();
    let run = ["backup", "run", &location];
    let verify = ["backup", "verify", &location];
    ask(&bank.cluster.environment(&[1, 2, 3], &run), SUCCESS, &[], &run);
    ask(&bank.cluster.environment(&[1], &verify), SUCCESS, &[], &verify);
    [2, 3].into_iter().for_each(|id| bank.cluster.node_mut(id).kill());
    let (_, complained) = ask(&bank.cluster.environment(&[1], &verify), UNAVAILABLE, &[], &verify);
    assert!(complained.contains("failed to compare the end of the backup"), "{complained}");
}

#[derive(Debug, Clone, Copy)]
enum Harm {
    Missing,
    Flipped,
    Cut,
}

impl Harm {
    /// On the largest object below a directory.
    fn inflict(self, directory: &Path) -> PathBuf {
        let files = damage::files_under(directory);
        let harmed = files.into_iter().max_by_key(|file| fs::metadata(file).map_or(0, |meta| meta.len()));
        let harmed = harmed.expect("there is one");
        match self {
            Harm::Missing => fs::remove_file(&harmed).expect("it is there"),
            Harm::Flipped => damage::flip(&harmed, 60),
            Harm::Cut => {
                let bytes = fs::read(&harmed).expect("it is there");
                fs::write(&harmed, &bytes[..bytes.len() / 2]).expect("it was there");
            }
        }
        harmed
    }
}

fn copy_all(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    for file in damage::files_under(from) {
        let target = to.join(file.strip_prefix(from).expect("it lies below"));
        fs::create_dir_all(target.parent().expect("a directory")).expect("it can be made");
        fs::copy(&file, &target).expect("it can be copied");
    }
}

fn contents(directory: &Path) -> Vec<u8> {
    damage::files_under(directory).into_iter().flat_map(|file| fs::read(file).expect("it is there")).collect()
}
