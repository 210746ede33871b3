//! Clocks that jump ahead: nodes ignore the jump until a majority or an operator accepts it.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use jangbu_proto::cluster::v1::{AcceptClockRequest, ListTokensRequest, StatusReply};
use jangbu_tests::{Cluster, Settings, open_accounts, payment, until, until_ok};
use tempfile::TempDir;

use crate::{
    access_control::metrics,
    command::{SUCCESS, exits, run_command, until_healthy},
};

pub(crate) const JUMP_S: u64 = 7_200;
const JUMP_NS: u64 = JUMP_S * 1_000_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_of_all_clocks_is_ignored_even_by_a_restarted_leader_until_a_majority_accepts_it() {
    let clocks = FakeClocks::new();
    let mut cluster = clocks.start_cluster().await;
    clocks.set_ahead(JUMP_S);
    until_all(&cluster, "ignores the jump", |status| status.clock_jump_ms > 0).await;
    until_health_reports(&cluster, "has jumped").await;

    let leader = cluster.leader().await;
    cluster.node_mut(leader).kill();
    cluster.node_mut(leader).start_in(&clocks.environment, None);
    cluster.until_serving().await;
    cluster.move_leader(leader).await;
    assert!(!is_payment_ahead(&cluster).await);

    clocks.set_ahead(0);
    until_healthy(&cluster).await;

    clocks.set_ahead(JUMP_S);
    for id in [1, 2] {
        let request = AcceptClockRequest { time_ns: now_ns() + JUMP_NS };
        until_ok("the clock is accepted", async || cluster.client(id).operator().accept_clock(request).await).await;
    }
    until_all(&cluster, "follows the majority", |status| status.clock_jump_ms == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_time_that_is_ahead_fails_health_until_it_is_acknowledged() {
    let clocks = FakeClocks::new();
    let mut cluster = clocks.start_cluster().await;
    clocks.set_ahead(JUMP_S);
    until_all(&cluster, "ignores the jump", |status| status.clock_jump_ms > 0).await;
    let refused = run_command(&cluster, &["cluster", "accept-clock", &now_ns().to_string()]);
    assert!(!refused.status.success(), "the clocks don't show that time");
    exits(SUCCESS, &cluster, &["cluster", "accept-clock", &(now_ns() + JUMP_NS).to_string()]);
    until("log time follows the clocks", async || is_payment_ahead(&cluster).await.then_some(())).await;

    clocks.set_ahead(0);
    until_all(&cluster, "needs an acknowledgement", |status| status.is_log_time_acknowledged == Some(false)).await;

    exits(SUCCESS, &cluster, &["token", "create", "shop", "--role", "reader", "--ledgers", "all", "--expires", "1h"]);
    let leader = cluster.leader().await;
    let tokens = cluster.client(leader).admin().list_tokens(ListTokensRequest {}).await.unwrap().into_inner().tokens;
    assert!(tokens[0].expires_at > tokens[0].created_at, "a token's lifetime counts from log time");

    until_health_reports(&cluster, "acknowledge-log-time").await;
    exits(SUCCESS, &cluster, &["cluster", "acknowledge-log-time"]);
    cluster.kill_all();
    cluster.start_all();
    cluster.until_serving().await;
    until_all(&cluster, "finds the acknowledgement", |status| status.is_log_time_acknowledged == Some(true)).await;
    until_healthy(&cluster).await;
}

/// The wall clocks of all nodes, which libfaketime shifts by the offset in a file.
pub(crate) struct FakeClocks {
    directory: TempDir,
    environment: Vec<(&'static str, String)>,
    /// The process that owns the library's shared memory, which a killed node would otherwise leave behind.
    wrapper: Child,
}

impl FakeClocks {
    pub(crate) fn new() -> Self {
        let mut wrapper = Command::new("faketime")
            .args(["-m", "-f", "+0", "sh", "-c", "printenv LD_PRELOAD FAKETIME_SHARED; cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("faketime is installed");
        let mut lines = BufReader::new(wrapper.stdout.take().unwrap()).lines();
        let environment = vec![
            ("LD_PRELOAD", lines.next().unwrap().unwrap()),
            ("FAKETIME_SHARED", lines.next().unwrap().unwrap()),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            // The boot clock and the timers must keep working as usual.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("FAKETIME_FORCE_MONOTONIC_FIX", "0".to_owned()),
            // The library locks its shared memory to fake file times, and a killed node wouldn't release the lock.
            ("NO_FAKE_STAT", "1".to_owned()),
        ];
        let mut clocks = Self { directory: tempfile::tempdir().unwrap(), environment, wrapper };
        let offset_file = clocks.offset_file().display().to_string();
        clocks.environment.push(("FAKETIME_TIMESTAMP_FILE", offset_file));
        clocks.set_ahead(0);
        clocks
    }

    /// Starts three nodes with these clocks, and waits until each has compared its clock with another node's.
    async fn start_cluster(&self) -> Cluster {
        let mut cluster = Cluster::not_started(Settings::default());
        for id in cluster.ids() {
            cluster.node_mut(id).start_in(&self.environment, None);
        }
        cluster.initialize().await;
        cluster.until_serving().await;
        open_accounts(&cluster, 1).await;
        until_clocks_are_compared(&cluster).await;
        cluster
    }

    /// Restarts a cluster with these clocks, sets them ahead by [`JUMP_S`], and waits until all nodes ignore the jump.
    pub(crate) async fn restart_and_jump(&self, cluster: &mut Cluster) {
        cluster.kill_all();
        for id in cluster.ids() {
            cluster.node_mut(id).start_in(&self.environment, None);
        }
        cluster.until_serving().await;
        until_clocks_are_compared(cluster).await;
        self.set_ahead(JUMP_S);
        until_all(cluster, "ignores the jump", |status| status.clock_jump_ms > 0).await;
    }

    fn set_ahead(&self, seconds: u64) {
        // The file is replaced atomically, because the nodes read it all the time.
        let new_file = self.directory.path().join("new");
        fs::write(&new_file, format!("+{seconds}")).unwrap();
        fs::rename(new_file, self.offset_file()).unwrap();
    }

    fn offset_file(&self) -> PathBuf {
        self.directory.path().join("offset")
    }
}

impl Drop for FakeClocks {
    fn drop(&mut self) {
        // Waiting closes the wrapper's input, which ends it.
        let _ = self.wrapper.wait();
    }
}

fn now_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64
}

/// Makes a payment, and returns whether its timestamp shows the jump.
async fn is_payment_ahead(cluster: &Cluster) -> bool {
    let pay = async || cluster.client(1).create_transfers(&[payment(1)], Duration::from_secs(10)).await;
    until_ok("a payment is booked", pay).await.results[0].timestamp > now_ns() + JUMP_NS / 2
}

async fn until_clocks_are_compared(cluster: &Cluster) {
    for id in cluster.ids() {
        let address = &cluster.node(id).addresses.metrics;
        let has_compared = async || metrics(address).contains("jangbu_clock_offset_seconds{").then_some(());
        until(format!("node {id} has compared its clock"), has_compared).await;
    }
}

async fn until_all(cluster: &Cluster, what: &str, condition: impl Fn(&StatusReply) -> bool) {
    for id in cluster.ids() {
        until(format!("node {id} {what}"), async || condition(&cluster.status(id).await).then_some(())).await;
    }
}

async fn until_health_reports(cluster: &Cluster, problem: &str) {
    until(format!("health fails with `{problem}`"), async || {
        let output = run_command(cluster, &["cluster", "health"]);
        let is_reported = String::from_utf8_lossy(&output.stdout).contains(problem);
        (is_reported && !output.status.success()).then_some(())
    })
    .await;
}
