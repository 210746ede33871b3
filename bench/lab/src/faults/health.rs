//! Checks that `jangbu cluster health` reports a fault while it lasts.
//!
//! The command runs in the clients' network, with an operator's certificate, all nodes as endpoints, and its default
//! timeout.
//!
//! Invariants
//! * The command never runs while a wait is measured.
//! * The cluster is healthy before a fault that is checked, so an earlier problem can't pass for a report of the fault.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use jangbu_tests::{Cluster, DEADLINE, jangbu};
use serde::Deserialize;
use tokio::{process::Command, time::sleep};

/// The faults that the command needn't report, by name, each with the reason. It must report all other faults.
const HARMLESS: [(&str, &str); 15] = [
    ("leader 50 ms away", "payments only take a round trip longer"),
    ("leader's large packets to peers lost", "after the election, libraries send large requests to the other nodes"),
    ("leader and a follower cut from each other", "the lost link isn't needed if the third node leads"),
    ("no new connections to a follower; leader restarted", "open connections suffice if the third node leads"),
    ("all killed, started at once", "the fault is over when the nodes have started"),
    ("slowness: leader's uplink", "the leader is replaced, and the other nodes serve the load"),
    ("slowness: leader's downlink", "the leader is replaced, and the other nodes serve the load"),
    ("slowness: leader's link drops its excess", "the leader is replaced, and the other nodes serve the load"),
    ("slowness: leader loses a quarter of its packets", "the leader is replaced, and the other nodes serve the load"),
    ("slowness: two of five uplinks", "the leader is replaced, and the other nodes serve the load"),
    ("slowness: follower's uplink", "the other nodes are a quorum, and serve the load"),
    ("slowness: distant leader", "payments only take a round trip longer"),
    ("slowness: all uplinks", "an overload is a problem only after two minutes"),
    ("slowness: overload", "an overload is a problem only after two minutes"),
    ("slowness: all syncs, with full batches", "an overload is a problem only after two minutes"),
];

/// How long a repaired cluster may stay unhealthy. The failed writes of earlier faults count for up to two minutes.
const RECOVERY_MAX: Duration = Duration::from_secs(180);

/// The pause between two runs of the command, which leaves the CPUs to the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What the command said about a fault.
pub(super) enum Finding {
    /// The command failed. This is the first problem that it listed.
    Reported(String),
    /// The command succeeded, and may do so for this reason.
    Harmless(&'static str),
    /// The command kept succeeding, although it should have failed.
    Missed,
}

/// Waits until the command succeeds. Panics if it keeps failing.
pub(super) async fn until_healthy(nodes: &Cluster) {
    let began = Instant::now();
    while let Some(problem) = first_problem(nodes).await {
        assert!(began.elapsed() < RECOVERY_MAX, "`cluster health` fails without a fault: {problem}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Runs the command until it reports the fault with this name, which must be in place. A fault that is listed as
/// harmless needs no report once `is_harm_ruled_out` returns true.
pub(super) async fn check(nodes: &Cluster, name: &str, is_harm_ruled_out: impl Fn() -> bool) -> Finding {
    let harmless = HARMLESS.into_iter().find(|(listed, _)| *listed == name);
    let began = Instant::now();
    while began.elapsed() < DEADLINE {
        if let Some(problem) = first_problem(nodes).await {
            return Finding::Reported(problem);
        }
        if let Some((_, reason)) = harmless
            && is_harm_ruled_out()
        {
            return Finding::Harmless(reason);
        }
        sleep(POLL_INTERVAL).await;
    }
    Finding::Missed
}

/// The part of the command's output that the lab reads.
#[derive(Deserialize)]
struct Health {
    problems: Vec<String>,
}

/// Runs the command once. Returns `None` if it succeeds.
async fn first_problem(nodes: &Cluster) -> Option<String> {
    let arguments = ["cluster", "health", "--output=json"];
    let mut command = Command::new(jangbu());
    command.args(arguments).envs(nodes.environment(&nodes.ids(), &arguments)).stdin(Stdio::null());
    let output = command.output().await.expect("`jangbu` starts");
    if output.status.success() {
        return None;
    }
    match serde_json::from_slice::<Health>(&output.stdout) {
        Ok(health) if !health.problems.is_empty() => health.problems.into_iter().next(),
        _ => panic!("`cluster health` failed without listing a problem: {}", String::from_utf8_lossy(&output.stderr)),
    }
}

#[cfg(test)]
mod tests {
    use super::HARMLESS;
    use crate::faults::all_names;

    #[test]
    fn each_harmless_fault_exists() {
        for (name, _) in HARMLESS {
            assert!(all_names().contains(&name), "there is no fault `{name}`");
        }
    }
}
