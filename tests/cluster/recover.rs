//! `jangbu recover`: what it refuses, what it takes from a backup, and that it survives a crash.

mod checklist;
mod pending;

use std::{fs, path::Path, process::Command};

use jangbu_proto::cluster::v1::TakeSnapshotRequest;
use jangbu_tests::{Cluster, History, Node, Payments, Settings, Signal, Sizes, Workload, check_history, jangbu, until};
use serde_json::Value;

use crate::command::{
    CONFLICT, SUCCESS, USAGE, exits, exits_at, exits_standalone, json_standalone, output_of, run_command, until_healthy,
};

/// Previews a recovery, and returns the arguments of the command that confirms it.
fn confirmation(arguments: &[&str]) -> Vec<String> {
    let (_, advice) = exits_standalone(CONFLICT, &[&["recover"], arguments].concat());
    let (_, command) = advice.rsplit_once(": jangbu ").expect("the advice ends with a command");
    command.split_whitespace().map(str::to_owned).collect()
}

/// Previews and confirms a recovery, and returns its report.
pub(crate) fn recover(arguments: &[&str]) -> Value {
    json_standalone(&words(&confirmation(arguments)))
}

fn words(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

fn refusal(arguments: &[&str]) -> String {
    exits_standalone(CONFLICT, &[&["recover"], arguments].concat()).1
}

fn data_dir(cluster: &Cluster, id: u64) -> String {
    cluster.node(id).data.display().to_string()
}

fn copy_directory(from: &str, to: &str) {
    let _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").args(["-a", from, to]).status().expect("cp starts").success());
}

/// A cluster whose node 3 is stopped, and is missing payments that the backup has.
struct Incident {
    cluster: Cluster,
    backup: String,
    /// A copy of node 2's directory that is older than node 3's.
    outdated_copy: String,
    history: History,
}

impl Incident {
    async fn prepare() -> Incident {
        let settings = Settings { sizes: Sizes::Shipped, ..Settings::default() };
        let mut cluster = Cluster::start_with(settings).await;
        let backup = cluster.node(1).data.with_file_name("backup").display().to_string();
        let outdated_copy = format!("{}-outdated", data_dir(&cluster, 2));
        cluster.node_mut(2).kill();
        copy_directory(&data_dir(&cluster, 2), &outdated_copy);
        cluster.node_mut(2).start();
        cluster.until_serving().await;

        let workload = Workload::start_at(&cluster, &[1, 2], Payments::default()).await;
        workload.until_progress(100, "with all nodes").await;
        exits(SUCCESS, &cluster, &["backup", "run", &backup]);
        cluster.until_serving().await;
        cluster.client(3).operator().take_snapshot(TakeSnapshotRequest {}).await.unwrap();

        cluster.node_mut(3).kill();
        workload.until_progress(100, "without node 3").await;
        let history = workload.stop().await;
        exits_at(SUCCESS, &cluster, &[1, 2], &["backup", "run", &backup]);
        Incident { cluster, backup, outdated_copy, history }
    }

    fn lose_the_majority(&mut self) {
        for id in [1, 2] {
            self.cluster.detach(id).kill();
        }
    }

    /// Starts the recovered node 3, and checks that it has every acknowledged payment.
    async fn assert_nothing_is_lost(&mut self) {
        self.cluster.node_mut(3).start();
        self.cluster.until_serving().await;
        exits(SUCCESS, &self.cluster, &["resume", "writes"]);
        check_history(&mut self.cluster, &self.history).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_that_would_lose_or_fork_the_ledger_is_refused() {
    let mut incident = Incident::prepare().await;
    let backup = incident.backup.clone();
    let survivor = data_dir(&incident.cluster, 3);
    let better = data_dir(&incident.cluster, 1);
    exits_standalone(USAGE, &["recover", &survivor]);
    exits_standalone(USAGE, &["recover", "/no/such/directory", "--no-backup"]);
    assert!(refusal(&[&better, "--no-backup"]).contains("another process has this data directory open"));
    assert!(refusal(&[&survivor, "--no-backup"]).contains("it isn't lost"));

    let foreign = incident.cluster.start_foreign().await;
    let foreign_backup = format!("{backup}-foreign");
    exits(SUCCESS, &foreign, &["backup", "run", &foreign_backup]);
    assert!(refusal(&[&survivor, "--backup", &foreign_backup]).contains("is a backup of cluster"));

    incident.lose_the_majority();
    let advice = refusal(&[&survivor, "--no-backup", "--compare", &better]);
    assert!(advice.contains("recover node 1 instead, on its own machine"), "{advice}");
    assert_preview_shows_both_logs(&better, &survivor);
    assert!(refusal(&[&survivor, "--backup", &backup, "--accept-data-loss-after", "1"]).contains("not 1"));

    let with_gap = format!("{backup}-gap");
    copy_directory(&backup, &with_gap);
    fs::remove_dir_all(Path::new(&with_gap).join("log")).expect("the log was archived");
    let advice = refusal(&[&survivor, "--backup", &with_gap]);
    assert!(advice.contains(&format!("jangbu backup restore {with_gap} --into")), "{advice}");

    let (preview, _) = exits_standalone(CONFLICT, &["recover", &survivor, "--backup", &backup]);
    assert!(preview.contains("The old cluster isn't stopped until you allow writes"), "{preview}");
    let report = recover(&[&survivor, "--backup", &backup]);
    assert!(report["backup_entries_count"].as_u64() > Some(0), "{report}");
    assert!(refusal(&[&survivor, "--backup", &backup]).contains("already the only voter"));
    assert!(refusal(&[&better, "--no-backup", "--compare", &survivor]).contains("would create a second ledger"));
    incident.assert_nothing_is_lost().await;
}

/// Checks the preview of a recovery that compares two of three voters, and so claims that nothing is lost.
fn assert_preview_shows_both_logs(recent: &str, outdated: &str) {
    let arguments = ["recover", recent, "--no-backup", "--compare", outdated];
    let (preview, _) = exits_standalone(CONFLICT, &arguments);
    assert!(preview.contains("No acknowledged payment is lost"), "{preview}");
    assert!(preview.contains("isn't an earlier copy"), "{preview}");

    let (json, _) = exits_standalone(CONFLICT, &[&arguments[..], &["-o", "json"]].concat());
    let report: Value = serde_json::from_str(&json).expect("the output is JSON");
    let logs = [&report["compared"][0], &report["compared"][1]];
    assert!(logs[0]["last_index"].as_u64() > logs[1]["last_index"].as_u64(), "{report}");
    for (directory, log) in [recent, outdated].into_iter().zip(logs) {
        let index = log["last_index"].to_string();
        let cells = [directory, index.as_str(), log["last_time"].as_str().expect("a time")];
        assert!(preview.lines().any(|row| cells.iter().all(|cell| row.contains(*cell))), "{preview}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_node_is_refused_and_the_suggested_restore_works() {
    let Incident { mut cluster, backup, .. } = Incident::prepare().await;
    cluster.new_node(4).start();
    cluster.add_member(4).await;
    cluster.remove_member(3).await;
    exits_at(SUCCESS, &cluster, &[1, 2], &["backup", "run", &backup]);
    let removed = data_dir(&cluster, 3);

    // Only the backup knows of the removal, and that the id 4 is taken.
    let advice = refusal(&[&removed, "--backup", &backup]);
    let (_, restore) = advice.rsplit_once(": jangbu ").expect("the advice ends with a command");
    let restore = restore.replace("EMPTY_DIR", &format!("{backup}-restored"));
    exits_standalone(SUCCESS, &restore.split_whitespace().collect::<Vec<_>>());

    cluster.node_mut(3).start();
    cluster.node_ended(3, "it was removed").await;
    cluster.kill_all();
    let advice = refusal(&[&removed, "--no-backup"]);
    assert!(advice.contains("node 3 was removed from the cluster"), "{advice}");
    recover(&[&removed, "--no-backup", "--copy"]);
    cluster.node_mut(3).start();
    cluster.until_serving().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_that_the_backup_can_continue_is_preferred_to_a_restore() {
    let mut incident = Incident::prepare().await;
    let backup = format!("{}-late", incident.backup);
    let other = format!("{}-copy", data_dir(&incident.cluster, 2));
    let cluster = &mut incident.cluster;
    // The copy of node 2 ends between the first full backup and the end of the archived log.
    exits_at(SUCCESS, cluster, &[1, 2], &["backup", "run", &backup]);
    cluster.node(2).signal(Signal::Terminate);
    cluster.node_ended(2, "it was stopped").await;
    copy_directory(&data_dir(cluster, 2), &other);
    cluster.node_mut(2).start();
    cluster.leader_among(&[1, 2]).await;
    exits_at(SUCCESS, cluster, &[1, 2], &["suspend", "writes"]);
    exits_at(SUCCESS, cluster, &[1, 2], &["backup", "run", &backup]);
    incident.lose_the_majority();

    let advice = refusal(&[&data_dir(&incident.cluster, 3), "--backup", &backup, "--compare", &other]);
    assert!(advice.contains("recover node 2 instead"), "{advice}");
}

/// The snapshot that the survivor took in the old cluster serves both purposes.
#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_node_repairs_its_state_and_is_joined_by_a_new_node() {
    let mut incident = Incident::prepare().await;
    incident.lose_the_majority();
    recover(&[&data_dir(&incident.cluster, 3), "--backup", &incident.backup]);
    let survivor = incident.cluster.node(3);
    fs::write(survivor.data.join("group-0/state-0/CURRENT"), "damaged").expect("the state is there");
    survivor.adjust("[storage]\nlog_retention_entries = 0\nlog_retention_bytes = 0\n");
    incident.assert_nothing_is_lost().await;

    let Incident { mut cluster, history, .. } = incident;
    assert_eq!(cluster.status(3).await.recent_repairs_count, 1);
    until("the log is purged up to the snapshot", async || (cluster.status(3).await.purged_index > 0).then_some(()))
        .await;
    cluster.new_node(4).start();
    cluster.add_member(4).await;
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_node_that_cannot_repair_its_state_is_stopped_too() {
    // The nodes haven't taken a snapshot yet, so a repair needs a peer.
    let mut cluster = Cluster::start_with(Settings { sizes: Sizes::Shipped, ..Settings::default() }).await;
    cluster.kill_all();
    cluster.detach(2);
    let mut damaged = cluster.detach(1);
    recover(&[&data_dir(&cluster, 3), "--no-backup"]);
    cluster.node_mut(3).start();
    cluster.until_serving().await;
    exits(SUCCESS, &cluster, &["resume", "writes"]);

    fs::write(damaged.data.join("group-0/state-0/CURRENT"), "damaged").expect("the state is there");
    damaged.start();
    damaged.ended("its cluster was superseded").await.assert_gave_up_saying(&["was superseded by cluster"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_recovery_of_a_superseded_cluster_names_the_first_successor() {
    let Incident { mut cluster, backup, .. } = Incident::prepare().await;
    let mut old_nodes = [1, 2].map(|id| cluster.detach(id));
    old_nodes.iter_mut().for_each(Node::kill);
    let report = recover(&[&data_dir(&cluster, 3), "--backup", &backup]);
    cluster.node_mut(3).start();
    cluster.until_serving().await;
    exits(SUCCESS, &cluster, &["resume", "writes"]);
    old_nodes[1].start();
    old_nodes[1].ended("its cluster was superseded").await;
    cluster.kill_all();

    let [unaware, superseded] = old_nodes.each_ref().map(|node| node.data.display().to_string());
    let previews = [[&unaware, &superseded], [&superseded, &unaware]].map(|[survivor, other]| {
        exits_standalone(CONFLICT, &["recover", survivor, "--no-backup", "--compare", other]).0
    });
    // The node with the older log, if there is one, gets no preview.
    let preview = previews.concat();
    let successor = report["new_cluster_id"].as_str().expect("an id");
    assert!(preview.contains(&format!("already recovered, as cluster {successor}")), "{preview}");
    assert!(!preview.contains("No acknowledged payment is lost"), "{preview}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_copy_does_not_stop_the_cluster_even_at_a_members_address() {
    let Incident { mut cluster, .. } = Incident::prepare().await;
    let original = data_dir(&cluster, 3);
    let saved = format!("{original}-saved");
    copy_directory(&original, &saved);
    recover(&[&original, "--no-backup", "--copy"]);
    cluster.node_mut(3).start();

    until("the copy is ready", async || cluster.status(3).await.ready.then_some(())).await;
    exits_at(SUCCESS, &cluster, &[3], &["resume", "writes"]);
    cluster.node_mut(1).kill();
    cluster.node_mut(1).start();
    cluster.leader_among(&[1, 2]).await;
    let health = failing_health_report(&cluster);
    assert!(health.contains("belongs to another cluster"), "{health}");

    cluster.node_mut(3).kill();
    copy_directory(&saved, &original);
    cluster.node_mut(3).start();
    until_healthy(&cluster).await;
}

/// Returns the report of `jangbu cluster health`, which must fail.
fn failing_health_report(cluster: &Cluster) -> String {
    let output = run_command(cluster, &["cluster", "health"]);
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs strace; runs in the suite `recovery`"]
async fn a_recovery_that_is_killed_at_any_write_is_finished_by_the_same_command() {
    let mut incident = Incident::prepare().await;
    let more_recent = data_dir(&incident.cluster, 1);
    incident.lose_the_majority();
    let survivor = data_dir(&incident.cluster, 3);
    let original = format!("{survivor}-original");
    copy_directory(&survivor, &original);
    // The two directories intersect every quorum, but the backup shows that one of them is out of date.
    let arguments = [&survivor, "--backup", &incident.backup, "--compare", &incident.outdated_copy].map(str::to_owned);
    let identity = fs::read(Path::new(&original).join("identity")).expect("a node has an identity");
    let command = confirmation(&words(&arguments));

    let mut unfinished_count = 0;
    for system_call in ["pwrite64", "fdatasync", "fsync", "/^rename"] {
        // strace counts the calls of each thread separately.
        for call_number in 1.. {
            copy_directory(&original, &survivor);
            let kill = format!("inject={system_call}:signal=KILL:when={call_number}");
            let mut strace = Command::new("strace");
            strace.args(["-f", "-o", "/dev/null", "-e", &kill]).arg(jangbu()).args(&command);
            if output_of(&mut strace).status.success() {
                break;
            }

            let has_begun = fs::read(Path::new(&survivor).join("identity")).expect("it is replaced whole") != identity;
            let preview = refusal(&[&survivor, "--backup", &incident.backup]);
            let has_finished = preview.contains("already the only voter");
            if has_begun && !has_finished {
                unfinished_count += 1;
                incident.cluster.node_mut(3).start();
                let ended = incident.cluster.node_ended(3, "its recovery is unfinished").await;
                ended.assert_gave_up_saying(&["a recovery was interrupted"]);
                // A more recent survivor can still be recovered instead.
                confirmation(&[&more_recent, "--no-backup", "--compare", &survivor]);
            }
            if !has_finished {
                exits_standalone(SUCCESS, &words(&command));
            }
            incident.assert_nothing_is_lost().await;
            let audit_trail = String::from_utf8(exits(SUCCESS, &incident.cluster, &["audit", "list"]).stdout).unwrap();
            assert_eq!(audit_trail.matches("histories can differ after").count(), 1, "{kill}: {audit_trail}");
            assert!(!audit_trail.contains("no acknowledged payment is lost"), "{kill}: {audit_trail}");
            incident.cluster.node_mut(3).kill();
        }
    }
    assert!(unfinished_count >= 5, "only {unfinished_count} crashes left the recovery unfinished");
}
