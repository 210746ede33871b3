//! Every command, with invalid arguments and without a reachable node: it names the cause, and its exit code is the one
//! that `--help` promises.
//!
//! The commands are those that `--help` shows, so that a new one can't be forgotten.
//!
//! Not here: commands that are interrupted (`tests/cluster/interrupted_commands.rs`), which needs a cluster.

mod commands;

use std::{
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::{Duration, Instant},
};

use commands::commands;

/// Nothing listens there.
const UNREACHABLE: &str = "127.0.0.1:1";

const USAGE: i32 = 2;
const UNAVAILABLE: i32 = 4;
const OUTCOME_UNKNOWN: i32 = 6;

/// How each command that asks a cluster is typed.
const ASK_A_CLUSTER: &[&str] = &[
    "cluster init 127.0.0.1:1",
    "cluster status",
    "cluster health",
    "cluster accept-clock 2027-01-01T00:00:00Z",
    "cluster acknowledge-log-time",
    "token create shop --role reader --ledgers all",
    "token list",
    "token revoke shop",
    "suspend writes",
    "suspend identity shop",
    "resume writes",
    "resume identity shop",
    "quota show",
    "quota set accounts 5",
    "member list",
    "member add 127.0.0.1:1",
    "member update 127.0.0.1:1",
    "member promote 2",
    "member remove 2",
    "node drain 2",
    "node undrain 2",
    "node decommission 2",
    "node replace 2 127.0.0.1:1",
    "upgrade status",
    "upgrade finalize",
    "audit list",
    "audit verify",
    "backup run NOWHERE --unencrypted",
    "backup forget NOWHERE",
    "export NOWHERE",
    "leader show",
    "leader move",
    "account create --ledger 1 --code 1",
    "ledger list",
    "ledger show eur",
    "account open wallet:alice --ledger eur",
    "account show 1",
    "account statement 1",
    "account history 1",
    "account list",
    "account freeze 1 --against 2",
    "account unfreeze 1 --against 2",
    "account set-limit 1 --limit 5 --against 2",
    "transaction pay a --ledger 1 --amount 5 --from 1 --to 2 --code 1",
    "transaction hold a --ledger 1 --amount 5 --from 1 --to 2 --code 1",
    "transaction capture a --ledger 1 --all",
    "transaction void a --ledger 1",
    "transaction refund a b --ledger 1 --all",
    "transaction show a --ledger 1",
    "transfer create --id 1 --from 1 --to 2 --amount 5 --ledger 1 --code 1",
    "transfer show 1",
    "transfer post 1",
    "transfer void 1",
    "transfer refund 1 --id 2 --all",
    "transfer list",
    "balances",
    "close-period --ledger 1 --until 2020-01-01T00:00:00Z --account 1 --against 2",
    "events",
    "load --duration 1s",
    "verify",
    "verify --deep",
    "verify --audit",
];

/// How each command that needs a file, a directory or a word is typed where that is missing, and the word that must be
/// named.
const ASK_A_FILE: &[(&str, &str)] = &[
    ("dev start --dir NOWHERE --jangbud NOWHERE", "NOWHERE"),
    ("dev stop --dir NOWHERE", "NOWHERE"),
    ("dev status --dir NOWHERE", "NOWHERE"),
    ("dev env --dir NOWHERE", "NOWHERE"),
    ("dev kill 1 --dir NOWHERE", "NOWHERE"),
    ("dev restart --dir NOWHERE", "NOWHERE"),
    ("cert node 1 --host a --dir NOWHERE", "NOWHERE"),
    ("cert client shop --roles reader --ledgers all --dir NOWHERE", "NOWHERE"),
    ("cert show NOWHERE", "NOWHERE"),
    ("oidc keys https://127.0.0.1:1 --file NOWHERE/keys --provider-ca NOWHERE", "NOWHERE"),
    ("cert ca --cluster a/b --dir NOWHERE", "a/b"),
    ("backup list NOWHERE", "NOWHERE"),
    ("backup verify NOWHERE", "NOWHERE"),
    ("backup restore NOWHERE --into NOWHERE/2 --node-id 4 --peer-address a:1 --client-address a:2", "NOWHERE"),
    ("backup test-restore NOWHERE", "NOWHERE"),
    ("backup prune NOWHERE --keep 2", "NOWHERE"),
    ("recover NOWHERE --no-backup", "NOWHERE"),
    ("skip-entry NOWHERE", "NOWHERE"),
    ("upgrade convert NOWHERE --into NOWHERE/2 --node-id 4 --peer-address a:1 --client-address a:2", "NOWHERE"),
    ("transaction pay a --ledger 1 --file NOWHERE", "NOWHERE"),
    ("ledger init loyalty --currency points", "--decimals"),
    ("ledger apply NOWHERE", "NOWHERE"),
    ("ledger from-names NOWHERE", "NOWHERE"),
    ("import NOWHERE --format csv", "NOWHERE"),
    ("migrate assess NOWHERE", "NOWHERE"),
    ("migrate run NOWHERE", "NOWHERE"),
    ("migrate cutover NOWHERE", "NOWHERE"),
    ("migrate failback NOWHERE", "NOWHERE"),
    ("reconcile NOWHERE", "NOWHERE"),
    ("inspect log NOWHERE", "NOWHERE"),
    ("inspect vote NOWHERE", "NOWHERE"),
    ("inspect snapshot NOWHERE", "NOWHERE"),
    ("inspect state NOWHERE", "NOWHERE"),
    ("demo --data NOWHERE", "NOWHERE"),
    ("console --names NOWHERE", "jangbu ledger from-names"),
    ("completion tcsh", "tcsh"),
];

/// Those that can't fail in either way: they gather what there is, or ask nobody.
const NEITHER: &[&str] = &["support-bundle", "version"];

const JANGBU: &str = env!("CARGO_BIN_EXE_jangbu");

/// A path where there is nothing.
fn nowhere() -> PathBuf {
    std::env::temp_dir().join(format!("jangbu-nowhere-{}", std::process::id()))
}

fn command(line: &str) -> Command {
    let nowhere = nowhere().display().to_string();
    let mut command = Command::new(JANGBU);
    command.args(line.split(' ').map(|word| word.replace("NOWHERE", &nowhere)));
    command.env_remove("JANGBU_GRPC_ENDPOINTS").current_dir(std::env::temp_dir()).stdin(Stdio::null());
    command
}

fn run(line: &str) -> Output {
    command(line).output().expect("the command was built beside this test")
}

fn complaint(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn a_wrong_flag_is_named_by_every_command_and_nothing_is_done() {
    for line in commands(Path::new(JANGBU)) {
        let output = run(&format!("{line} --no-such-flag"));
        assert_eq!(output.status.code(), Some(USAGE), "jangbu {line}: {}", complaint(&output));
        assert!(complaint(&output).contains("--no-such-flag"), "jangbu {line}: {}", complaint(&output));
        assert!(output.stdout.is_empty(), "jangbu {line}");
    }
}

#[test]
fn a_payment_or_refund_without_an_id_is_refused() {
    for line in ["transfer create --from 1 --to 2 --amount 5 --ledger 1 --code 1", "transfer refund 1 --amount 5"] {
        let output = run(&format!("{line} --endpoints {UNREACHABLE} --timeout 1s"));
        assert_eq!(output.status.code(), Some(USAGE), "jangbu {line}: {}", complaint(&output));
        assert!(complaint(&output).contains("--id"), "jangbu {line}: {}", complaint(&output));
    }
}

#[test]
fn every_command_has_a_failure_case() {
    let tried = || ASK_A_CLUSTER.iter().chain(ASK_A_FILE.iter().map(|(line, _)| line)).chain(NEITHER);
    for command in commands(Path::new(JANGBU)) {
        let is_tried = tried().any(|line| *line == command || line.starts_with(&format!("{command} ")));
        assert!(is_tried, "jangbu {command}: say in this file how it fails");
    }
}

#[test]
fn every_command_fails_fast_and_names_the_unreachable_address() {
    for line in ASK_A_CLUSTER {
        let began = Instant::now();
        let output = run(&format!("{line} --endpoints {UNREACHABLE} --timeout 1s"));
        let said = complaint(&output) + &String::from_utf8_lossy(&output.stdout);
        // Of a write whose time is up while a connection is tried, the client library doesn't claim that nothing was
        // done.
        let writes = ["transaction", "transfer", "close-period", "account create", "load"]
            .iter()
            .any(|write| line.starts_with(write));
        let codes = if writes { &[UNAVAILABLE, OUTCOME_UNKNOWN][..] } else { &[UNAVAILABLE] };
        let code = output.status.code().expect("it ends by itself");
        assert!(codes.contains(&code), "jangbu {line}: exit code {code}: {said}");
        assert!(said.contains(UNREACHABLE), "jangbu {line} doesn't name {UNREACHABLE}: {said}");
        assert!(said.contains("->"), "jangbu {line} doesn't say what to do next: {said}");
        assert!(began.elapsed() < Duration::from_secs(30), "jangbu {line} took {:?}", began.elapsed());
        assert!(!nowhere().exists(), "jangbu {line} leaves a directory behind that it has nothing to put into");
    }
}

#[test]
fn a_missing_prerequisite_is_reported() {
    for (line, named) in ASK_A_FILE {
        let output = run(line);
        let said = complaint(&output);
        assert_eq!(output.status.code(), Some(USAGE), "jangbu {line}: {said}");
        let named = named.replace("NOWHERE", &nowhere().display().to_string());
        assert!(said.contains(&named), "jangbu {line} doesn't name {named}: {said}");
        assert!(!nowhere().exists(), "jangbu {line} makes what it misses");
    }
}
