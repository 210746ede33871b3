//! Compares the ack log, the replicas, the restored backup and the SQL copy, with the shipped commands.
//!
//! The load has ended, and its holds never expire, so the books no longer change. The backup and the publisher must
//! catch up by themselves: a fresh run of either would hide a process that hangs.
//!
//! Each check returns what it has found, for the report.

use std::{fs, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use jangbu_program::text::grouped;
use jangbu_tests::until_ok_with_progress;
use serde::Deserialize;
use serde_json::Value;
use tokio::{process::Command, time::timeout};

use super::deployment::{DATABASE_URL, Deployment, Program, connect_to_database};

/// A command that takes longer than this is taken to hang.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The deadline of a command's calls. In the longest call, a node reads all that it has stored.
const CALL_TIMEOUT_OPTION: &str = "--timeout=10m";

/// Checks that the replicas agree, that their stored data is intact, and that each step of the ack log exists once.
pub async fn acknowledged_steps(deployment: &Deployment<'_>, booked_count: u64) -> Result<String> {
    let ack_log = deployment.ack_log().display().to_string();
    let verified = jangbu(deployment, "verify-steps", &["verify", "--deep", "--acknowledged", &ack_log]).await?;
    // The ack log also has the holds that were booked before the load.
    let checked_count = verified["audit"]["acknowledged_steps"].as_u64().context("the ack log has no steps")?;
    ensure!(checked_count >= booked_count, "the ack log has only {checked_count} of {booked_count} steps");
    Ok(format!("{} steps; all replicas match", grouped(checked_count)))
}

/// Checks that the archived log has no gap, and that a node with the restored backup has the cluster's digest.
pub async fn backup(deployment: &Deployment<'_>) -> Result<String> {
    let books = Books::of(deployment).await?;
    until_caught_up("the backup", books.log_index, async || archived_index(deployment)).await;

    let location = deployment.backup_location.as_str();
    let directory = deployment.directory.display().to_string();
    let restored = jangbu(deployment, "restore", &["backup", "test-restore", location, "--dir", &directory]).await?;
    let digest = restored["digest"].as_str().context("the restore didn't report a digest")?;
    ensure!(digest == books.digest, "the backup's digest is {digest}, but the cluster's is {}", books.digest);

    let verified = jangbu(deployment, "verify-backup", &["backup", "verify", location]).await?;
    let gaps = &verified["gaps"];
    ensure!(gaps.as_array().is_some_and(Vec::is_empty), "the archived log is missing entries {gaps}");
    Ok(format!("digest {digest}"))
}

/// Checks that the SQL copy has all events and accounts of the cluster, and that no row differs.
pub async fn sql_copy(deployment: &Deployment<'_>) -> Result<String> {
    let books = Books::of(deployment).await?;
    let database = connect_to_database().await?;
    let copied_count = async || {
        let row = database.query_one("SELECT event_number + 1 FROM jangbu.publisher_state", &[]).await;
        row.expect("the copy has a position").get::<_, i64>(0) as u64
    };
    until_caught_up("the SQL copy", books.events, copied_count).await;

    let arguments = ["postgres", DATABASE_URL, "--verify"];
    let verified = run(deployment, &deployment.publisher.program, "verify-sql", &arguments).await?;
    // The command also succeeds for a copy that is correct but behind.
    let is_complete = verified["events"] == books.events && verified["accounts"] == books.accounts;
    ensure!(is_complete, "the copy is incomplete: {verified}");
    Ok(format!("{} events, {} accounts", grouped(books.events), grouped(books.accounts)))
}

/// The state on which all replicas agree, as `jangbu verify` reports it.
#[derive(Deserialize)]
struct Books {
    log_index: u64,
    digest: String,
    accounts: u64,
    events: u64,
}

impl Books {
    async fn of(deployment: &Deployment<'_>) -> Result<Books> {
        let verified = jangbu(deployment, "verify-replicas", &["verify"]).await?;
        Ok(Books::deserialize(&verified["replicas"]["replicas"][0])?)
    }
}

/// Returns the last log index that the continuous backup has reported as archived.
fn archived_index(deployment: &Deployment<'_>) -> u64 {
    let output = deployment.backup.process().output();
    let newest = output.lines().rev().find_map(|line| {
        let progress: Value = serde_json::from_str(line).ok()?;
        progress["archived_to"].as_u64()
    });
    newest.unwrap_or(0)
}

/// Waits until `position` has reached `end`. Panics if it stops advancing.
async fn until_caught_up(name: &str, end: u64, position: impl AsyncFn() -> u64) {
    let attempt = async || {
        let reached = position().await;
        if reached >= end { Ok(()) } else { Err(format!("reached {reached} of {end}")) }
    };
    until_ok_with_progress(format!("{name} has caught up"), attempt, &position).await;
}

async fn jangbu(deployment: &Deployment<'_>, log_name: &str, arguments: &[&str]) -> Result<Value> {
    run(deployment, &Program::jangbu(&deployment.cluster.nodes), log_name, arguments).await
}

/// Runs a command, saves its output among the logs, and returns its result. Fails unless its exit code is 0.
async fn run(deployment: &Deployment<'_>, program: &Program, log_name: &str, arguments: &[&str]) -> Result<Value> {
    let mut command = Command::new(&program.binary);
    command.args(arguments).args(["--output=json", CALL_TIMEOUT_OPTION]);
    command.envs(program.environment.clone()).stdin(Stdio::null()).kill_on_drop(true);
    let output =
        timeout(COMMAND_TIMEOUT, command.output()).await.with_context(|| format!("{log_name} timed out"))??;

    let log = deployment.logs.join(format!("{log_name}.log"));
    fs::write(&log, [output.stdout.as_slice(), output.stderr.as_slice()].concat())?;
    ensure!(output.status.success(), "the command failed ({}): see {}", output.status, log.display());
    serde_json::from_slice(&output.stdout).with_context(|| format!("the result in {} is not JSON", log.display()))
}
