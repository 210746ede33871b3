//! All programs keep the conventions of docs/reference/programs.md: exit codes, errors as JSON, secret files and
//! signals.

use std::{
    net::Shutdown,
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::Command,
};

use jangbu_tests::{Process, Signal, jangbu};
use serde_json::Value;
use tokio::net::TcpListener;

use crate::{
    command::{SUCCESS, USAGE},
    interrupted_commands::asked,
};

/// Each program with a command that ends by itself, and one that runs until it is stopped. `@` is the test's directory.
const PROGRAMS: [[&str; 3]; 5] = [
    ["jangbu", "account list", "events --follow"],
    [
        "jangbu-publish",
        "exec --cursor-file @/c --from start --once -- cat",
        "exec --cursor-file @/c --from start -- cat",
    ],
    [
        "jangbu-tlog",
        "write @/t --signing-key @/key --salt-file @/salt",
        "write @/t --signing-key @/key --salt-file @/salt --interval 1s",
    ],
    [
        "jangbu-fraud --rules ../../services/fraud/rules.toml",
        "alerts --secret-file @/secret",
        "watch --secret-file @/secret",
    ],
    [
        "jangbu-vouchers",
        "audit --terms ../../services/vouchers/terms.toml --secret-file @/secret",
        "serve --terms ../../services/vouchers/terms.toml --secret-file @/secret --dev --listen 127.0.0.1:0",
    ],
];

#[tokio::test(flavor = "multi_thread")]
async fn all_programs_have_the_same_exit_codes_errors_and_signals() {
    let directory = tempfile::tempdir().expect("there is room");
    let start = |line: &str, environment: &[(&str, String)]| {
        let words: Vec<_> =
            line.split(' ').map(|word| word.replace('@', &directory.path().to_string_lossy())).collect();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        Process::start_in(
            environment,
            None,
            &jangbu().with_file_name(words[0]),
            &words[1..],
            &directory.path().join("log"),
        )
    };
    for line in
        ["jangbu-tlog keygen a --out @/key", "jangbu-tlog saltgen --out @/salt", "jangbu-vouchers new-secret @/secret"]
    {
        ends_with(SUCCESS, start(line, &[])).await;
    }
    for [program, finite, endless] in PROGRAMS {
        assert!(
            ends_with(SUCCESS, start(&format!("{program} --help"), &[])).await.contains("6  outcome unknown"),
            "{program}"
        );
        fails_with(USAGE, "--no-such-flag", start(&format!("{program} --no-such-flag --output=json"), &[])).await;

        let finite = format!("{program} -o json {finite}");
        let endless_token =
            [("JANGBU_GRPC_ENDPOINTS", "127.0.0.1:1".to_owned()), ("JANGBU_TOKEN_FILE", "/dev/zero".to_owned())];
        fails_with(USAGE, "/dev/zero: is larger than", start(&finite, &endless_token)).await;

        // The variable without a protocol is refused even if the supported variable names a cluster.
        let two_clusters =
            [("JANGBU_ENDPOINTS", "127.0.0.1:1".to_owned()), ("JANGBU_GRPC_ENDPOINTS", "127.0.0.1:2".to_owned())];
        fails_with(USAGE, "JANGBU_ENDPOINTS environment variable is not supported", start(&finite, &two_clusters))
            .await;

        for (line, signal) in [(finite, Signal::Terminate), (format!("{program} {endless}"), Signal::Interrupt)] {
            let silent = TcpListener::bind("127.0.0.1:0").await.expect("there are ports");
            let running =
                start(&line, &[("JANGBU_GRPC_ENDPOINTS", silent.local_addr().expect("it is bound").to_string())]);
            let _connection = asked(&silent).await.unwrap_or_else(|| panic!("no call: {}", running.output()));
            running.signal(signal);
            match signal {
                Signal::Terminate => fails_with(143, "SIGTERM", running).await,
                _ => _ = ends_with(SUCCESS, running).await,
            }
        }
    }
}

#[test]
fn a_closed_standard_output_ends_a_program_silently_with_141() {
    let directory = tempfile::tempdir().expect("there is room");
    for (program, arguments) in [
        ("jangbu", "cert ca --cluster a"),
        ("jangbu-tlog", "keygen a --out log.key"),
        ("jangbu-vouchers", "paper new-key paper.key"),
    ] {
        // A write fails as on a pipe without a reader. A pipe's reader could live on in a process that another test is
        // starting.
        let (closed, _reader) = UnixStream::pair().expect("there are sockets");
        closed.shutdown(Shutdown::Write).expect("it is connected");
        let mut command = Command::new(jangbu().with_file_name(program));
        command.args(arguments.split(' ')).current_dir(directory.path()).stdout(OwnedFd::from(closed));
        let output = command.output().expect("it starts");
        assert!(output.status.code() == Some(141) && output.stderr.is_empty(), "{program}: {output:?}");
    }
}

/// Checks the exit code, and returns the output.
async fn ends_with(code: i32, running: Process) -> String {
    let ended = running.ended("nothing is left to do").await;
    assert_eq!(ended.status.code(), Some(code), "{}", ended.output);
    ended.output
}

async fn fails_with(code: i32, cause: &str, running: Process) {
    let output = ends_with(code, running).await;
    let last: Value = serde_json::from_str(output.lines().last().unwrap_or_default()).unwrap_or_default();
    assert!(last["error"].as_str().is_some_and(|error| error.contains(cause)), "{output}");
    assert!(last["exit_code"] == code && last.get("advice").is_some(), "{output}");
}
