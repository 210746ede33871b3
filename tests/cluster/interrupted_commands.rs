//! Interrupted commands: each ends at once, reports truthfully what was done, leaves nothing half-made under its final
//! name, and continues when it is repeated.
//!
//! The commands are those that `--help` shows, so that a new one can't be forgotten: each has a row in [`COMMANDS`].
//!
//! Not here: interruptions of a change in progress, command by command (`interrupted_changes.rs`).

#[path = "../../ops/cli/tests/failure_modes/commands.rs"]
mod commands;

use std::{
    fs,
    io::Write as _,
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use commands::commands;
use futures_util::future::join_all;
use jangbu_tests::{
    Cluster, Ended, Payments, Process, Settings, Signal, Sizes, Workload, check_history,
    fixture::{Fixture, NEW_NODE_ID, assert_includes, new_node_options, run_expecting},
    jangbu, jangbu_lab, jangbud, until,
};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

use crate::command::{CONFLICT, SUCCESS, exits, exits_at, run_command, run_command_at};

pub(crate) const INTERRUPTED: i32 = 130;
pub(crate) const TERMINATED: i32 = 143;

/// Longer than a command needs to end at once on a busy machine; far shorter than any deadline here.
const AT_ONCE: Duration = Duration::from_secs(5);

/// How the interruption of a command is tested.
enum Tried {
    /// Run like this against a server that accepts connections and never answers; it stands for S3 and PostgreSQL as
    /// well. The second is part of its last message.
    Waiting(&'static str, &'static str),
    /// It ends before it could be interrupted, for this reason.
    Instant(&'static str),
    /// By a test whose name begins so, here or in quick_start.rs.
    In(&'static str),
}
use Tried::{In, Instant as Brief, Waiting};

const UNCHANGED: &str = "nothing was changed";
const PERHAPS: &str = "may have";

const COMMANDS: &[(&str, Tried)] = &[
    ("dev start", In("a_cluster_on_this_machine_")),
    ("dev stop", In("a_cluster_on_this_machine_")),
    ("dev restart", In("a_cluster_on_this_machine_")),
    ("dev status", Brief("asks processes of this machine")),
    ("dev env", Brief("reads a file and asks a node of this machine")),
    ("dev kill", Brief("one SIGKILL")),
    ("cluster init", Waiting("cluster init 127.0.0.1:1", PERHAPS)),
    ("cluster status", Waiting("cluster status", UNCHANGED)),
    ("cluster health", Waiting("cluster health", UNCHANGED)),
    ("cluster accept-clock", Waiting("cluster accept-clock 2027-01-01T00:00:00Z", UNCHANGED)),
    ("cluster acknowledge-log-time", Waiting("cluster acknowledge-log-time", UNCHANGED)),
    ("cert ca", Brief("files of this machine, each put whole")),
    ("cert node", Brief("files of this machine, each put whole")),
    ("cert client", Brief("files of this machine, each put whole")),
    ("cert show", Brief("reads files of this machine")),
    ("oidc keys", Waiting("oidc keys http://SERVER --file DIRECTORY/keys.json", UNCHANGED)),
    ("token create", In("an_interrupted_request_reports_")),
    ("token list", Waiting("token list", UNCHANGED)),
    ("token revoke", Waiting("token revoke shop", UNCHANGED)),
    ("suspend writes", Waiting("suspend writes", UNCHANGED)),
    ("suspend identity", Waiting("suspend identity shop", UNCHANGED)),
    ("resume writes", Waiting("resume writes", UNCHANGED)),
    ("resume identity", Waiting("resume identity shop", UNCHANGED)),
    ("quota show", Waiting("quota show", UNCHANGED)),
    ("quota set", Waiting("quota set accounts 5", UNCHANGED)),
    ("member list", Waiting("member list", UNCHANGED)),
    ("member add", Waiting("member add 127.0.0.1:1", UNCHANGED)),
    ("member update", Waiting("member update 127.0.0.1:1", UNCHANGED)),
    ("member promote", Waiting("member promote 2", UNCHANGED)),
    ("member remove", Waiting("member remove 2", UNCHANGED)),
    ("node drain", In("drain_replace_and_decommission_")),
    ("node undrain", In("drain_replace_and_decommission_")),
    ("node decommission", In("drain_replace_and_decommission_")),
    ("node replace", In("drain_replace_and_decommission_")),
    ("upgrade status", Waiting("upgrade status", UNCHANGED)),
    ("upgrade finalize", Waiting("upgrade finalize", UNCHANGED)),
    ("upgrade convert", In("a_killed_conversion_")),
    ("audit list", Waiting("audit list", UNCHANGED)),
    ("audit verify", Waiting("audit verify", UNCHANGED)),
    ("backup run", In("an_interrupted_backup_or_export_")),
    ("backup list", Waiting("backup list s3://bank/main", UNCHANGED)),
    ("backup verify", Waiting("backup verify s3://bank/main", UNCHANGED)),
    (
        "backup restore",
        Waiting(
            "backup restore s3://bank/main --into DIRECTORY/into --node-id 4 --peer-address a:1 --client-address a:2",
            "DIRECTORY/into",
        ),
    ),
    ("backup test-restore", In("an_interrupted_backup_or_export_")),
    ("backup prune", Waiting("backup prune s3://bank/main --keep 1", UNCHANGED)),
    ("backup forget", Waiting("backup forget s3://bank/main", UNCHANGED)),
    ("recover", In("a_killed_recovery_")),
    ("skip-entry", Brief("files of this machine, of which one is replaced whole")),
    ("leader show", Waiting("leader show", UNCHANGED)),
    ("leader move", In("an_interrupted_request_reports_")),
    ("ledger init", Brief("prints what it knows")),
    ("ledger apply", Waiting("ledger apply DIRECTORY/eur.toml", UNCHANGED)),
    ("ledger list", Waiting("ledger list", UNCHANGED)),
    ("ledger show", Waiting("ledger show eur", UNCHANGED)),
    ("ledger from-names", Waiting("ledger from-names DIRECTORY/names.toml", UNCHANGED)),
    ("account open", Waiting("account open wallet:alice --ledger 1", PERHAPS)),
    ("account create", Waiting("account create --ledger 1 --code 1", PERHAPS)),
    ("account show", Waiting("account show 1", UNCHANGED)),
    ("account statement", Waiting("account statement 1", UNCHANGED)),
    ("account history", Waiting("account history 1", UNCHANGED)),
    ("account list", Waiting("account list", UNCHANGED)),
    ("account freeze", Waiting("account freeze 1 --against 2 --ledger 1", "with --id ")),
    ("account unfreeze", Waiting("account unfreeze 1 --against 2", UNCHANGED)),
    ("account set-limit", Waiting("account set-limit 1 --limit 5 --against 2", UNCHANGED)),
    ("transaction pay", Waiting("transaction pay a --ledger 1 --amount 5 --from 1 --to 2 --code 1", PERHAPS)),
    ("transaction hold", Waiting("transaction hold a --ledger 1 --amount 5 --from 1 --to 2 --code 1", PERHAPS)),
    ("transaction capture", Waiting("transaction capture a --ledger 1 --all", PERHAPS)),
    ("transaction void", Waiting("transaction void a --ledger 1", PERHAPS)),
    ("transaction refund", Waiting("transaction refund a b --ledger 1 --all", PERHAPS)),
    ("transaction show", Waiting("transaction show a --ledger 1", UNCHANGED)),
    ("transfer create", Waiting("transfer create --id 1 --from 1 --to 2 --amount 5 --ledger 1 --code 1", "with --id ")),
    ("transfer show", Waiting("transfer show 1", UNCHANGED)),
    ("transfer post", Waiting("transfer post 1", "with --id ")),
    ("transfer void", Waiting("transfer void 1", "with --id ")),
    ("transfer refund", Waiting("transfer refund 1 --id 2 --all", "with --id ")),
    ("transfer list", Waiting("transfer list", UNCHANGED)),
    ("balances", Waiting("balances", UNCHANGED)),
    (
        "close-period",
        Waiting("close-period --ledger 1 --until 2020-01-01T00:00:00Z --account 1 --against 2", "with --id "),
    ),
    ("events", Waiting("events", UNCHANGED)),
    ("import", Waiting("import DIRECTORY/payments.csv --format csv --accounts DIRECTORY/accounts.csv", UNCHANGED)),
    ("migrate assess", Waiting("migrate assess DIRECTORY/migrate.toml", UNCHANGED)),
    ("migrate run", Waiting("migrate run DIRECTORY/migrate.toml", UNCHANGED)),
    ("migrate cutover", Waiting("migrate cutover DIRECTORY/migrate.toml", UNCHANGED)),
    ("migrate failback", Waiting("migrate failback DIRECTORY/migrate.toml", UNCHANGED)),
    ("reconcile", Waiting("reconcile DIRECTORY/migrate.toml", UNCHANGED)),
    ("export", In("an_interrupted_backup_or_export_")),
    ("load", Waiting("load", PERHAPS)),
    ("inspect log", Brief("reads a directory of this machine")),
    ("inspect vote", Brief("reads a directory of this machine")),
    ("inspect snapshot", Brief("reads a directory of this machine")),
    ("inspect state", Brief("reads a directory of this machine")),
    ("support-bundle", Waiting("support-bundle --file DIRECTORY/bundle.tar", UNCHANGED)),
    ("verify", Waiting("verify --deep", UNCHANGED)),
    ("demo", In("an_interrupted_or_invalid_demo_")),
    ("console", Brief("serves pages that change nothing, until it is interrupted")),
    ("completion", Brief("prints what it knows")),
    ("version", Brief("prints what it knows")),
];

#[test]
fn every_command_has_its_row_and_every_row_its_command_and_test() {
    let known = commands(&jangbu());
    let rows: Vec<&str> = COMMANDS.iter().map(|(name, _)| *name).collect();
    for command in &known {
        assert!(
            rows.contains(&command.as_str()),
            "jangbu {command}: say in this file what it does when it is interrupted"
        );
    }
    for (name, tried) in COMMANDS {
        assert!(known.iter().any(|command| command == name), "there is no `jangbu {name}`");
        match tried {
            In(test) => {
                let tests = [include_str!("interrupted_commands.rs"), include_str!("quick_start.rs")];
                assert!(tests.iter().any(|tests| tests.contains(&format!("async fn {test}"))), "there is no {test}");
            }
            Waiting(line, _) => assert!(line.starts_with(name), "{line}"),
            Brief(reason) => assert!(!reason.is_empty()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_waiting_for_a_response_exits_at_once_and_reports_unknown_outcomes() {
    let rows: Vec<(&str, &str)> = COMMANDS
        .iter()
        .filter_map(|(_, tried)| if let Waiting(line, word) = tried { Some((*line, *word)) } else { None })
        .collect();
    for some in rows.chunks(8) {
        let mut tries = Vec::new();
        for (line, word) in some.iter().copied() {
            for (signal, code) in [(Signal::Interrupt, INTERRUPTED), (Signal::Terminate, TERMINATED)] {
                tries.push(waits_in_vain(line, word, signal, code));
            }
        }
        join_all(tries).await;
    }
}

async fn waits_in_vain(line: &'static str, word: &'static str, signal: Signal, code: i32) {
    let directory = TempDir::new().expect("a temporary directory");
    let location = directory.path().display().to_string();
    fs::write(directory.path().join("accounts.csv"), "id,ledger,code\n1,7,1\n2,7,1\n").expect("it is written");
    let payments = "id,debit_account_id,credit_account_id,amount,ledger,code\n9,1,2,1,7,1\n";
    fs::write(directory.path().join("payments.csv"), payments).expect("it is written");
    let declaration = "name = 'eur'\nnumber = 978\ncurrency = 'EUR'\ndecimals = 2\n";
    fs::write(directory.path().join("eur.toml"), declaration).expect("it is written");
    let names = "ledgers.1.currency = 'A'\nledgers.2.currency = 'B'\naccounts.1 = 'Cash'\n";
    fs::write(directory.path().join("names.toml"), names).expect("it is written");
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("there are ports");
    let address = silent.local_addr().expect("it is bound").to_string();
    let mapping = "accounts = 'TABLE accounts'\ntransfers = 'TABLE transfers'\nwrite_block = ['accounts', 'transfers']";
    let migration = format!("source = 'postgres://migrator@{address}/bank'\n{mapping}\n");
    fs::write(directory.path().join("migrate.toml"), migration).expect("it is written");
    let environment = [
        ("JANGBU_GRPC_ENDPOINTS", address.clone()),
        ("AWS_ENDPOINT", format!("http://{address}")),
        ("AWS_ALLOW_HTTP", "true".into()),
        ("AWS_REGION", "us-east-1".into()),
        ("AWS_ACCESS_KEY_ID", "anybody".into()),
        ("AWS_SECRET_ACCESS_KEY", "whatever".into()),
    ];
    let fill_in = |word: &str| word.replace("SERVER", &address).replace("DIRECTORY", &location);
    let words: Vec<String> = line.split(' ').map(fill_in).collect();
    let arguments: Vec<&str> = words.iter().map(String::as_str).chain(["--timeout", "60s"]).collect();
    let log = TempDir::new().expect("a temporary directory");
    let running = Process::start_in(&environment, None, &jangbu(), &arguments, &log.path().join("log"));
    let _connection =
        asked(&silent).await.unwrap_or_else(|| panic!("jangbu {line} makes no call: {}", running.output()));
    let ended = interrupted(running, signal).await;
    assert_eq!(ended.status.code(), Some(code), "jangbu {line}: {}", ended.output);
    assert!(
        ended.output.contains(&word.replace("DIRECTORY", &location)),
        "jangbu {line} never says `{word}`: {}",
        ended.output
    );
    assert!(ended.output.contains("\n  -> "), "jangbu {line} doesn't say what to do next: {}", ended.output);
    let left: Vec<_> =
        fs::read_dir(directory.path()).expect("a directory").flatten().map(|entry| entry.file_name()).collect();
    assert_eq!(left.len(), 5, "jangbu {line} leaves something behind: {left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_command_can_be_interrupted() {
    let directory = TempDir::new().expect("a temporary directory");
    let pipe = directory.path().join("payments.csv");
    let log = directory.path().join("log");
    create_pipe(&pipe);
    // No process writes to the pipe, so the reader blocks in the kernel.
    let import = ["import", pipe.to_str().expect("a plain path"), "--format", "csv", "--endpoints", "127.0.0.1:1"];
    let running = Process::start(&jangbu(), &import, &log);
    until("it listens", async || listens(running.pid()).then_some(())).await;
    let ended = interrupted(running, Signal::Interrupt).await;
    assert_eq!(ended.status.code(), Some(INTERRUPTED), "{}", ended.output);
    ended.assert_gave_up_saying(&[UNCHANGED, "run the command again"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipe_that_ends_with_the_signal_is_not_taken_for_the_whole_input() {
    let directory = TempDir::new().expect("a temporary directory");
    let pipe = directory.path().join("payments.csv");
    let log = directory.path().join("log");
    create_pipe(&pipe);
    let import = ["import", pipe.to_str().expect("a plain path"), "--format", "csv", "--dry-run"];
    let running = Process::start(&jangbu(), &import, &log);
    let open = || fs::File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&pipe);
    let mut writer = until("it opens the pipe", async || open().ok()).await;
    let rows = b"id,debit_account_id,credit_account_id,amount,ledger,code\n9,1,2,1,7,1\n";
    writer.write_all(rows).expect("the pipe has room");
    running.signal(Signal::Interrupt);
    drop(writer);
    let ended = running.ended("it was told to").await;
    assert_eq!(ended.status.code(), Some(INTERRUPTED), "{}", ended.output);
}

fn create_pipe(path: &Path) {
    let named = std::ffi::CString::new(path.as_os_str().as_encoded_bytes()).expect("a plain path");
    // SAFETY: a plain system call on a string that lives.
    assert_eq!(unsafe { libc::mkfifo(named.as_ptr(), 0o600) }, 0, "a pipe");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hangup_ends_a_command_unless_it_was_started_to_ignore_it() {
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("there are ports");
    let address = silent.local_addr().expect("it is bound").to_string();
    let directory = TempDir::new().expect("a temporary directory");
    let log = directory.path().join("log");
    let waits = ["cluster", "status", "--timeout", "60s", "--endpoints", &address];

    let running = Process::start(&jangbu(), &waits, &log);
    let _connection = asked(&silent).await.expect("it asks");
    send(running.pid(), libc::SIGHUP);
    let ended = running.ended("its terminal went").await;
    assert_eq!(ended.status.code(), Some(129), "{}", ended.output);
    ended.assert_gave_up_saying(&["SIGHUP", UNCHANGED]);

    let line = format!("trap '' HUP; exec {} {}", jangbu().display(), waits.join(" "));
    let running = Process::start(Path::new("/bin/sh"), &["-c", &line], &log);
    let _connection = asked(&silent).await.expect("it asks");
    send(running.pid(), libc::SIGHUP);
    let ended = interrupted(running, Signal::Terminate).await;
    assert_eq!(ended.status.code(), Some(TERMINATED), "it went on until then: {}", ended.output);
}

/// Waits until a client connects, or returns `None` after the deadline. The client waits for a response for as long as
/// the caller holds the connection.
pub(crate) async fn asked(silent: &TcpListener) -> Option<TcpStream> {
    let connection = tokio::time::timeout(jangbu_tests::DEADLINE, silent.accept()).await.ok()?;
    Some(connection.expect("it is accepted").0)
}

/// Interrupts a process, and asserts that it ends at once.
pub(crate) async fn interrupted(running: Process, signal: Signal) -> Ended {
    running.signal(signal);
    let began = Instant::now();
    let ended = running.ended("it was told to").await;
    assert!(began.elapsed() < AT_ONCE, "it took {:?} to end; it said:\n{}", began.elapsed(), ended.output);
    ended
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_request_reports_an_unknown_outcome_and_how_to_resolve_it() {
    let mut cluster = Cluster::start().await;
    cluster.move_leader(1).await;
    let directory = TempDir::new().expect("a temporary directory");
    let log = directory.path().join("log");
    let followers = |cluster: &Cluster, signal| [2, 3].into_iter().for_each(|id| cluster.node(id).signal(signal));
    let create = ["token", "create", "--role", "reader", "--ledgers", "all", "--out"];

    // The request waits only until the leader notices that it has no quorum, and the signal may come later. Such an
    // attempt may still create its token, so each has its own name.
    let mut attempts_count = 0;
    let (name, out, ended) = until("the request for a token is interrupted", async || {
        attempts_count += 1;
        let name = format!("shop{attempts_count}");
        let out = directory.path().join(&name).display().to_string();
        cluster.move_leader(1).await;
        cluster.client(1).status().await.ok().filter(|status| status.ready)?;
        followers(&cluster, Signal::Pause);
        let running = cluster.start_command(&[1], &[&create[..], &[out.as_str(), name.as_str()]].concat(), &log);
        let ended = interrupted_when(running, |_| Path::new(&out).exists()).await;
        followers(&cluster, Signal::Resume);
        // The file is synced before the request is sent, which can take longer than a signal waits.
        Some((name, out, ended.filter(|ended| !ended.output.contains(UNCHANGED))?))
    })
    .await;
    ended.assert_gave_up_saying(&[
        format!("may have completed: token {name}").as_str(),
        format!("if `jangbu token list` shows {name}, the token in").as_str(),
    ]);
    let token = [&create[..], &[out.as_str(), name.as_str()]].concat();
    // As it was told: it is there, or is made.
    until("the token is there", async || {
        let listed = run_command(&cluster, &["token", "list"]);
        if listed.status.code() != Some(SUCCESS) || String::from_utf8_lossy(&listed.stdout).contains(&name) {
            return (listed.status.code() == Some(SUCCESS)).then_some(());
        }
        let _ = fs::remove_file(&out); // gone already, if it was tried before
        (run_command(&cluster, &token).status.code() == Some(SUCCESS)).then_some(())
    })
    .await;

    let ended = until("the transfer of leadership is interrupted", async || {
        cluster.move_leader(1).await;
        cluster.node(2).signal(Signal::Pause);
        let running = cluster.start_command(&[1], &["leader", "move", "2"], &log);
        // Whether it has sent the request by then can't be seen from outside.
        let ended = interrupted_when(running, listens).await;
        cluster.node(2).signal(Signal::Resume);
        ended
    })
    .await;
    let is_told = ["may have completed: the transfer of leadership to node 2", UNCHANGED]
        .iter()
        .any(|word| ended.output.contains(word));
    assert!(is_told, "{}", ended.output);
    cluster.until_serving().await;
    typed_until_done(&cluster, &cluster.ids(), &["leader", "move", "2"]).await;
}

/// Sends SIGINT once a condition holds for the process id. `None` unless that ends it: it may get its response first.
async fn interrupted_when(mut running: Process, is_due: impl Fn(u32) -> bool) -> Option<Ended> {
    let pid = running.pid();
    until("it can be interrupted, or ends", async || (is_due(pid) || running.exit_status().is_some()).then_some(()))
        .await;
    if running.exit_status().is_some() {
        return None;
    }
    Some(interrupted(running, Signal::Interrupt).await).filter(|ended| ended.status.code() == Some(INTERRUPTED))
}

/// Whether it has installed its signal handler. Before that it ends by any signal, having done nothing.
fn listens(pid: u32) -> bool {
    has_signal(pid, &["SigCgt:"], libc::SIGTERM)
}

/// Whether SIGTERM is pending for it while it is paused.
fn has_sigterm_pending(pid: u32) -> bool {
    has_signal(pid, &["ShdPnd:", "SigPnd:"], libc::SIGTERM)
}

fn has_signal(pid: u32, sets: &[&str], signal: i32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let lines = status.lines().filter(|line| sets.iter().any(|set| line.starts_with(set)));
    let mut masks = lines.filter_map(|line| u64::from_str_radix(line.split_whitespace().nth(1)?, 16).ok());
    masks.any(|signals| signals & (1 << (signal - 1)) != 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_replace_and_decommission_survive_repeated_interruption() {
    let mut cluster = Cluster::start_with(Settings { sizes: Sizes::Shipped, ..Settings::default() }).await;
    cluster.new_node(4).start();
    let directory = TempDir::new().expect("a temporary directory");
    let log = directory.path().join("log");
    let payments = Payments { deadline: Duration::from_secs(20), ..Payments::default() };
    let workload = Workload::start_at(&cluster, &cluster.ids(), payments).await;
    workload.until_progress(100, "before anything happens").await;
    let nodes = [1, 2, 3];

    // After its plan, which it prints first.
    for signal in [Signal::Interrupt, Signal::Terminate, Signal::Kill] {
        broken_off(cluster.start_command(&nodes, &["node", "drain", "1"], &log), "afterwards", signal).await;
        workload.until_progress(50, "while node 1 is drained, or isn't").await;
        typed_until_done(&cluster, &nodes, &["node", "drain", "1"]).await;
        assert!(cluster.status(1).await.draining);
        broken_off(cluster.start_command(&nodes, &["node", "undrain", "1"], &log), "", signal).await;
        typed_until_done(&cluster, &nodes, &["node", "undrain", "1"]).await;
        assert!(!cluster.status(1).await.draining);
    }

    // Before the fresh node answers, then after each step that is reported.
    let peer = cluster.node(4).addresses.peer.clone();
    let replace = ["node", "replace", "1", &peer, "--wait", "60s"];
    cluster.node(4).signal(Signal::Pause);
    // Refused while a node on a busy machine doesn't serve; then it is repeated.
    until("it is interrupted while the new node is paused", async || {
        let ended = broken_off(cluster.start_command(&nodes, &replace, &log), "afterwards", Signal::Interrupt).await;
        (ended.status.code() == Some(INTERRUPTED)).then_some(())
    })
    .await;
    cluster.node(4).signal(Signal::Resume);
    let moments = [
        ("is a member", Signal::Interrupt),
        ("is a member", Signal::Kill),
        (" votes", Signal::Terminate),
        ("is drained", Signal::Kill),
    ];
    for (moment, signal) in moments {
        broken_off(cluster.start_command(&nodes, &replace, &log), moment, signal).await;
        workload.until_progress(50, "between two attempts").await;
    }
    typed_until_done(&cluster, &[2, 3, 4], &replace).await;
    cluster.detach(1).ended("it was removed").await.assert_gave_up_saying(&["was removed from the cluster"]);
    workload.until_progress(100, "with the new node").await;

    let decommission = ["node", "decommission", "2", "--force"];
    broken_off(cluster.start_command(&[3, 4], &decommission, &log), "afterwards", Signal::Interrupt).await;
    typed_until_done(&cluster, &[3, 4], &decommission).await;
    cluster.detach(2).ended("it was removed").await.assert_gave_up_saying(&["was removed from the cluster"]);
    workload.until_progress(100, "with two").await;
    exits_at(CONFLICT, &cluster, &[3, 4], &["node", "replace", "2", &peer]);

    let history = workload.stop().await;
    check_history(&mut cluster, &history).await;

    // Commands that watch, or run until they are interrupted, end with success.
    let watched = cluster.start_command(&[3, 4], &["events", "--follow"], &log);
    broken_off(watched, " -> ", Signal::Interrupt).await.assert_clean();
    let before = cluster.status(3).await.events_count;
    let load = cluster.start_command(&[3, 4], &["load", "--duration", "60s", "--ledger", "9"], &log);
    until("it pays", async || (cluster.status(3).await.events_count > before + 2_000).then_some(())).await;
    let ended = interrupted(load, Signal::Interrupt).await;
    ended.assert_clean();
    assert!(ended.output.contains("finishing in-flight requests"), "{}", ended.output);

    exits_at(SUCCESS, &cluster, &[3, 4], &["verify", "--audit", "--timeout", "60s"]);
}

/// Sends a signal after a certain output, if the process hasn't ended by then; its last message must be a complete one.
async fn broken_off(mut running: Process, moment: &str, signal: Signal) -> Ended {
    until(format!("it says `{moment}`, or ends"), async || {
        let says_so = running.output().contains(moment) && listens(running.pid());
        (says_so || running.exit_status().is_some()).then_some(())
    })
    .await;
    if running.exit_status().is_none() {
        running.signal(signal);
    }
    let began = Instant::now();
    let ended = running.ended("it was told to").await;
    assert!(began.elapsed() < AT_ONCE, "it took {:?} to end; it said:\n{}", began.elapsed(), ended.output);
    // Refused for the moment, such as during an election; or done before the signal came.
    let codes = [Some(SUCCESS), Some(CONFLICT), Some(crate::command::UNAVAILABLE), Some(INTERRUPTED), Some(TERMINATED)];
    let is_an_end = codes.contains(&ended.status.code()) || matches!(signal, Signal::Kill);
    assert!(is_an_end, "{}: {}", ended.status, ended.output);
    if ended.status.code() != Some(SUCCESS) && !matches!(signal, Signal::Kill) {
        assert!(ended.output.contains("\n  -> "), "it doesn't say what to do next: {}", ended.output);
    }
    ended
}

async fn typed_until_done(cluster: &Cluster, nodes: &[u64], arguments: &[&str]) {
    jangbu_tests::until_ok(format!("jangbu {} is done", arguments.join(" ")), async || {
        let output = run_command_at(cluster, nodes, arguments);
        match output.status.code() {
            Some(SUCCESS) => Ok(()),
            _ => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_backup_or_export_leaves_no_partial_result() {
    let cluster = Cluster::start_with(Settings { nodes_count: 1, ..Settings::default() }).await;
    let workload = Workload::start_at(&cluster, &[1], Payments { batch_count: 200, ..Payments::default() }).await;
    // Some seconds to read, at a mebibyte a second.
    workload.until_progress(30_000, "so that there is something to read").await;
    let history = workload.stop().await;
    let beside = |name: &str| cluster.node(1).data.with_file_name(name);
    let location = beside("backups");
    let out = beside("books");
    let log = beside("log");
    let named = location.display().to_string();
    let exported = out.display().to_string();
    let slowly = ["--rate", "1"];

    let back_up = ["backup", "run", &named, "--unencrypted"];
    for (signal, code) in [(Signal::Interrupt, Some(INTERRUPTED)), (Signal::Kill, None)] {
        let _ = fs::remove_dir_all(&location); // what the one before it has put
        let running = cluster.start_command(&[1], &[&back_up[..], &slowly].concat(), &log);
        until("files are put", async || location.join("files").exists().then_some(())).await;
        let ended = interrupted(running, signal).await;
        assert_eq!(ended.status.code(), code, "{}", ended.output);
        assert!(code.is_none() || ended.output.contains("won't be copied again"), "{}", ended.output);
        assert!(!location.join("full").exists(), "no backup that isn't whole");
    }
    exits(SUCCESS, &cluster, &back_up);
    exits(SUCCESS, &cluster, &["backup", "verify", &named]);

    let export = ["export", &exported];
    let work = beside("books.exporting");
    for (signal, code) in [(Signal::Interrupt, Some(INTERRUPTED)), (Signal::Kill, None)] {
        let running = cluster.start_command(&[1], &[&export[..], &slowly].concat(), &log);
        until("it reads", async || work.join("books").exists().then_some(())).await;
        exits(CONFLICT, &cluster, &export);
        let ended = interrupted(running, signal).await;
        assert_eq!(ended.status.code(), code, "{}", ended.output);
        assert_eq!(work.exists(), code.is_none(), "only what is killed leaves its directory");
        assert!(!out.exists(), "nothing that isn't whole bears its name");
    }
    exits(SUCCESS, &cluster, &export);
    let books: Vec<_> = fs::read_dir(&out).expect("it is there").flatten().map(|entry| entry.file_name()).collect();
    assert_eq!(books.len(), 5, "four tables and the manifest: {books:?}");
    assert!(!work.exists());

    let scratch = beside("scratch");
    fs::create_dir(&scratch).expect("a directory");
    let scratch_named = scratch.display().to_string();
    let test_restore = ["backup", "test-restore", &named, "--dir", &scratch_named];
    for signal in [Signal::Terminate, Signal::Kill] {
        let running = cluster.start_command(&[1], &test_restore, &log);
        until("its node runs", async || (!nodes_in(&scratch).is_empty()).then_some(())).await;
        // A paused node can't be compared, nor stopped in time: the command is still at work when the signal comes.
        for pid in nodes_in(&scratch) {
            stand_still(pid);
        }
        let ended = interrupted(running, signal).await;
        assert!(ended.status.code() != Some(SUCCESS), "{}", ended.output);
        until("no node is left", async || nodes_in(&scratch).is_empty().then_some(())).await;
        let left = fs::read_dir(&scratch).expect("a directory").count();
        assert_eq!(left, usize::from(matches!(signal, Signal::Kill)), "{}", ended.output);
    }
    exits(SUCCESS, &cluster, &test_restore);
    let mut cluster = cluster;
    check_history(&mut cluster, &history).await;
}

/// Returns the pids of the nodes that have a path below this directory on their command line.
pub(crate) fn nodes_in(directory: &Path) -> Vec<u32> {
    let directory = directory.display().to_string();
    let processes = fs::read_dir("/proc").expect("Linux shows its processes").flatten();
    let pids = processes.filter_map(|process| process.file_name().to_str()?.parse().ok());
    let is_one = |pid: &u32| {
        let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        command.contains("jangbud\0") && command.contains(&directory)
    };
    pids.filter(is_one).collect()
}

fn stand_still(pid: u32) {
    send(pid, libc::SIGSTOP);
}

fn go_on(pid: u32) {
    send(pid, libc::SIGCONT);
}

/// Sends a signal to a process that this test didn't start itself, or one that other tests don't need.
fn send(pid: u32, signal: i32) {
    let pid = i32::try_from(pid).expect("Linux's pids fit");
    // SAFETY: a plain system call; an error means that it is gone.
    unsafe { libc::kill(pid, signal) };
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_recovery_can_be_repeated_and_its_survivor_serves() {
    let mut cluster = Cluster::start().await;
    let workload = Workload::start_at(&cluster, &[1], Payments::default()).await;
    workload.until_progress(100, "before the majority is lost").await;
    let history = workload.stop().await;
    cluster.until_serving().await;
    cluster.kill_all();
    let dir = cluster.node(1).data.display().to_string();
    let log = cluster.node(1).data.with_file_name("recover.log");
    let told = run_command(&cluster, &["recover", &dir, "--no-backup"]);
    let told = String::from_utf8_lossy(&told.stderr).into_owned();
    let last = told
        .split("--accept-data-loss-after ")
        .nth(1)
        .and_then(|rest| rest.split_whitespace().next())
        .expect("it tells the entry");
    let recover = ["recover", &dir, "--no-backup", "--accept-data-loss-after", last];
    for signal in [Signal::Kill, Signal::Interrupt] {
        broken_off(cluster.start_command(&[1], &recover, &log), "", signal).await;
    }
    let done = run_command(&cluster, &recover);
    let said = String::from_utf8_lossy(&done.stderr).into_owned();
    assert!(done.status.code() == Some(SUCCESS) || said.contains("already the only voter"), "{said}");
    for id in [2, 3] {
        let _lost = cluster.detach(id);
    }
    cluster.node_mut(1).start();
    cluster.until_serving().await;
    assert!(run_command(&cluster, &["resume", "writes"]).status.success());
    check_history(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_this_machine_is_started_and_stopped_by_commands_that_are_interrupted() {
    let directory = TempDir::new().expect("a temporary directory");
    let dir = directory.path().join("dev");
    let log = directory.path().join("log");
    let named = dir.display().to_string();
    // What a start leaves that is killed while it makes certificates.
    fs::create_dir_all(dir.join("certs.making")).expect("a directory");
    fs::write(dir.join("certs.making/client-authority.key"), "half").expect("a file");
    let start = ["dev", "start", "--nodes", "1", "--dir", &named];
    let typed = |arguments: &[&str]| Process::start(&jangbu(), arguments, &log);
    let node = |nodes: Vec<u32>| *nodes.first().expect("it runs");

    let running = typed(&start);
    stand_still(until("its node runs", async || nodes_in(&dir).first().copied()).await);
    let ended = interrupted(running, Signal::Interrupt).await;
    assert_eq!(ended.status.code(), Some(INTERRUPTED), "{}", ended.output);
    ended.assert_gave_up_saying(&["done: node 1 is running", "jangbu dev start --dir", "jangbu dev stop --dir"]);
    // The kernel may end a paused process when its parent ends. A start that finds it ending says so.
    nodes_in(&dir).into_iter().for_each(go_on);
    let started = async || typed(&start).ended("it serves, or doesn't").await.status.success().then_some(());
    until("the cluster is started", started).await;

    for (command, code) in [("restart", INTERRUPTED), ("stop", TERMINATED)] {
        stand_still(node(nodes_in(&dir)));
        let which = if command == "restart" { &["1"][..] } else { &[] };
        let line = [&["dev", command], which, &["--dir", &named, "--timeout", "60s"]].concat();
        let running = typed(&line);
        until("its node is told to end", async || has_sigterm_pending(node(nodes_in(&dir))).then_some(())).await;
        let signal = if code == INTERRUPTED { Signal::Interrupt } else { Signal::Terminate };
        let ended = interrupted(running, signal).await;
        assert_eq!(ended.status.code(), Some(code), "{}", ended.output);
        go_on(node(nodes_in(&dir)));
        typed(&line).ended("it is typed again").await.assert_clean();
        assert_eq!(nodes_in(&dir).len(), usize::from(command == "restart"), "{command}");
    }
    // Killed by the very node that it starts, before anything else can happen.
    let other = directory.path().join("killed");
    let binary = directory.path().join("jangbud");
    let script = format!("#!/bin/sh\nkill -9 $PPID\nexec {} \"$@\"\n", jangbud().display());
    fs::write(&binary, script).expect("a file");
    fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).expect("a binary");
    let other_named = other.display().to_string();
    let binary = binary.display().to_string();
    let start = ["dev", "start", "--nodes", "1", "--dir", &other_named, "--jangbud", &binary];
    let ended = typed(&start).ended("its node kills it").await;
    assert_eq!(ended.status.code(), None, "{}", ended.output);
    assert_eq!(nodes_in(&other).len(), 1, "the node runs");
    typed(&["dev", "stop", "--remove", "--dir", &other_named]).ended("it finds the node").await.assert_clean();
    assert!(nodes_in(&other).is_empty() && !other.exists());
    // Half removed, by one that was killed: what says that there is a cluster is there still.
    fs::remove_dir_all(dir.join("certs")).expect("it is there");
    typed(&["dev", "stop", "--remove", "--dir", &named]).ended("it is removed").await.assert_clean();
    assert!(!dir.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_that_is_interrupted_reports_what_it_measured_and_leaves_nothing() {
    let directory = TempDir::new().expect("a temporary directory");
    let dir: PathBuf = directory.path().join("bench");
    let named = dir.display().to_string();
    let bench = ["compare", "--systems", "jangbu", "--seconds", "60", "--dir", &named];
    let running = Process::start(&jangbu_lab(), &bench, &directory.path().join("log"));
    until("its nodes run", async || (nodes_in(&dir).len() == 3).then_some(())).await;
    let ended = interrupted(running, Signal::Interrupt).await;
    assert_eq!(ended.status.code(), Some(INTERRUPTED), "{}", ended.output);
    assert!(nodes_in(&dir).is_empty() && !dir.exists(), "{}", ended.output);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_conversion_can_be_run_again() {
    let old = Fixture::unpack(9);
    let mut cluster = Cluster::not_started(Settings { nodes_count: 0, sizes: Sizes::Small, tls: false });
    let options = new_node_options(&mut cluster);
    let new = cluster.node(NEW_NODE_ID).data.clone();
    let mut convert = old.command("jangbu upgrade convert data");
    convert.args(options);

    // Each attempt is killed when it has reached one of these stages, and begins with what the previous one has left.
    for stage in ["old-format", "identity", "group-0/snapshots/building"] {
        let mut attempt = convert.spawn().expect("the command starts");
        while !new.join(stage).exists() && attempt.try_wait().expect("it is a child").is_none() {
            std::thread::yield_now();
        }
        attempt.kill().expect("it is a child");
        attempt.wait().expect("it is a child");
        let has_finished = !new.join("restored-from").exists();
        if has_finished {
            fs::remove_dir_all(&new).expect("the directory was created");
        }
    }

    run_expecting(SUCCESS, &mut convert);
    cluster.start_all();
    cluster.until_serving().await;
    old.ask(SUCCESS, &cluster, "jangbu verify --deep");
    let accounts = old.ask_json(SUCCESS, &cluster, "jangbu account show 1 2 3 4 5 6 -o json");
    assert_includes(&accounts, &old.recorded("accounts.json"));
}
