//! Runs `jangbu` to its end, and checks its exit code. The tests of all modules share these functions.
//!
//! Not here: commands in the background, which `Cluster::start_command` starts.

use std::process::{Command, Output};

use jangbu_tests::{Cluster, command_without_aws_variables, jangbu, until};
use serde_json::Value;

// The exit codes, as `jangbu --help` lists them.
pub(crate) const SUCCESS: i32 = 0;
pub(crate) const GENERAL: i32 = 1;
pub(crate) const USAGE: i32 = 2;
pub(crate) const UNHEALTHY: i32 = 3;
pub(crate) const UNAVAILABLE: i32 = 4;
pub(crate) const DENIED: i32 = 5;
pub(crate) const CONFLICT: i32 = 7;

/// Runs a command against all nodes of the cluster.
pub(crate) fn run_command(cluster: &Cluster, arguments: &[&str]) -> Output {
    run_command_at(cluster, &cluster.ids(), arguments)
}

/// Runs a command with the endpoints of these nodes only.
pub(crate) fn run_command_at(cluster: &Cluster, nodes: &[u64], arguments: &[&str]) -> Output {
    output_of(command_without_aws_variables(&jangbu()).args(arguments).envs(cluster.environment(nodes, arguments)))
}

/// Runs a command against all nodes of the cluster, and asserts its exit code.
pub(crate) fn exits(expected: i32, cluster: &Cluster, arguments: &[&str]) -> Output {
    exits_at(expected, cluster, &cluster.ids(), arguments)
}

/// Runs a command with the endpoints of these nodes only, and asserts its exit code.
pub(crate) fn exits_at(expected: i32, cluster: &Cluster, nodes: &[u64], arguments: &[&str]) -> Output {
    let output = run_command_at(cluster, nodes, arguments);
    assert_exit_code(expected, &output, arguments);
    if expected != SUCCESS {
        assert!(!text(&output.stderr).trim().is_empty(), "a failure is reported on standard error");
    }
    output
}

/// Runs a command with `-o json` against all nodes of the cluster, asserts that it succeeds, and parses its output.
pub(crate) fn json_output(cluster: &Cluster, arguments: &[&str]) -> Value {
    let output = exits(SUCCESS, cluster, &[arguments, &["-o", "json"]].concat());
    serde_json::from_slice(&output.stdout).expect("the output is JSON")
}

/// Runs a command without a cluster's environment variables, and asserts its exit code. Returns its standard output
/// and its standard error.
pub(crate) fn exits_standalone(expected: i32, arguments: &[&str]) -> (String, String) {
    let output =
        output_of(command_without_aws_variables(&jangbu()).args(arguments).env_remove("JANGBU_GRPC_ENDPOINTS"));
    assert_exit_code(expected, &output, arguments);
    (text(&output.stdout), text(&output.stderr))
}

/// Runs a command with `-o json` and without a cluster's environment variables, asserts that it succeeds, and parses
/// its output.
pub(crate) fn json_standalone(arguments: &[&str]) -> Value {
    let (stdout, _) = exits_standalone(SUCCESS, &[arguments, &["-o", "json"]].concat());
    serde_json::from_str(&stdout).expect("the output is JSON")
}

/// Waits until `jangbu cluster health` succeeds. A node that has just joined, or was short of CPU time, isn't ready for
/// a moment.
pub(crate) async fn until_healthy(cluster: &Cluster) {
    until("the cluster is healthy", async || {
        let output = run_command(cluster, &["cluster", "health"]);
        output.status.success().then_some(())
    })
    .await;
}

/// Waits for a command without blocking the clients that run on this runtime meanwhile.
pub(crate) fn output_of(command: &mut Command) -> Output {
    tokio::task::block_in_place(|| command.output()).expect("the command starts")
}

/// Asserts the exit code, and shows the command and all its output if the code differs.
pub(crate) fn assert_exit_code(expected: i32, output: &Output, arguments: &[&str]) {
    let stdout = text(&output.stdout);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(expected), "jangbu {}:\n{stdout}\n{stderr}", arguments.join(" "));
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
