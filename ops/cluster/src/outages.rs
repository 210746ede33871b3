//! Finds the outages of a cluster in what its nodes report about clients, backups and clocks.
//!
//! These problems belong to the whole cluster, and can exist while every node is ready. Each has a critical alert with
//! the same thresholds (`ops/deploy/prometheus/alerts.yaml`), except for log time that is ahead, which has a warning.
//!
//! Not here: how a node collects these outcomes (`node/src/outcomes.rs`, `node/src/group/backup_lag.rs`).

mod clocks;

use std::collections::BTreeMap;

use jangbu_program::{output, text};
use jangbu_proto::cluster::v1::ContinuousBackup;

use crate::nodes::{Node, statuses};

/// A window is failing if more than this percentage of its writes has failed.
const FAILED_PERCENT_MAX: u64 = 10;

/// The number of windows that failures must span. A fault that is shorter than one window can't affect more than two.
const FAILING_WINDOWS_MIN: usize = 3;

/// The age above which a change that a continuous backup hasn't stored is a problem.
const BACKUP_LAG_S_MAX: u64 = 120;

/// A problem that clients experience, or that puts acknowledged payments at risk.
#[derive(Debug, PartialEq, Eq)]
pub struct Outage {
    pub kind: OutageKind,
    /// What is wrong, its likely cause, and what to do.
    pub description: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutageKind {
    TwoLeaders,
    WritesFailing,
    LockedOut,
    BackupBehind,
    ClockJumped,
    LogTimeUnacknowledged,
}

/// Returns the cluster's current outages.
pub fn find(nodes: &[Node]) -> Vec<Outage> {
    let mut outages = Vec::from_iter(two_leaders(nodes));
    outages.extend(failing_writes(nodes));
    outages.extend(lockouts(nodes));
    outages.extend(lagging_backups(nodes));
    outages.extend(clocks::jumps(nodes));
    outages.extend(clocks::unacknowledged_log_time(nodes));
    outages
}

/// Returns a warning for each identity whose certificate should have been renewed by now.
pub fn certificate_warnings(nodes: &[Node]) -> Vec<String> {
    let mut expiries_s: BTreeMap<&str, i64> = BTreeMap::new();
    for certificate in statuses(nodes).flat_map(|status| &status.expiring_client_certificates) {
        let earliest_s = expiries_s.entry(&certificate.identity).or_insert(i64::MAX);
        *earliest_s = certificate.expires_at_s.min(*earliest_s);
    }
    let warning = |(identity, expires_at_s): (&str, i64)| {
        let expiry = text::timestamp_text(expires_at_s as u64 * 1_000_000_000);
        format!("{} has used a certificate in the past hour that expires at {expiry}: renew it", caller(identity))
    };
    expiries_s.into_iter().map(warning).collect()
}

fn two_leaders(nodes: &[Node]) -> Option<Outage> {
    let leaders = statuses(nodes).filter(|status| status.role == "Leader" && status.ready);
    let ids: Vec<String> = leaders.map(|status| status.node_id.to_string()).collect();
    if ids.len() < 2 {
        return None;
    }
    let description = format!(
        "nodes {} each lead a quorum; if this lasts, the ledger has forked: stop the applications' writes",
        ids.join(" and ")
    );
    Some(Outage { kind: OutageKind::TwoLeaders, description })
}

/// The write requests of all nodes in one window.
#[derive(Default)]
struct Window<'a> {
    requests_count: u64,
    failures_by_outcome: BTreeMap<&'a str, u64>,
}

impl Window<'_> {
    fn failures_count(&self) -> u64 {
        self.failures_by_outcome.values().sum()
    }

    fn is_failing(&self) -> bool {
        100 * self.failures_count() > FAILED_PERCENT_MAX * self.requests_count
    }
}

fn failing_writes(nodes: &[Node]) -> Option<Outage> {
    let mut windows: BTreeMap<usize, Window<'_>> = BTreeMap::new();
    for (index, reported) in statuses(nodes).flat_map(|status| status.write_windows.iter().enumerate()) {
        let window = windows.entry(index).or_default();
        window.requests_count += reported.requests_count;
        for failures in &reported.failures {
            *window.failures_by_outcome.entry(&failures.outcome).or_default() += failures.count;
        }
    }

    // A window without requests says nothing, so it neither ends a fault nor prolongs it.
    let newest_first = windows.iter().rev().filter(|(_, window)| window.requests_count > 0);
    let failing: Vec<_> = newest_first.take_while(|(_, window)| window.is_failing()).collect();
    let (latest_index, latest) = *failing.first()?;
    let (earliest_index, _) = *failing.last()?;
    if latest_index - earliest_index + 1 < FAILING_WINDOWS_MIN {
        return None;
    }

    let (outcome, _) = latest.failures_by_outcome.iter().max_by_key(|(_, count)| **count)?;
    let percent = 100 * latest.failures_count() / latest.requests_count;
    let description = format!("{percent} % of the write requests are failing ({outcome}): {}", failure_cause(outcome));
    Some(Outage { kind: OutageKind::WritesFailing, description })
}

fn failure_cause(outcome: &str) -> &'static str {
    match outcome {
        "overloaded" => "the load exceeds the cluster's capacity, or a caller's rate limit",
        "unavailable" => "the nodes that receive them can't reach a leader with a quorum",
        "timed_out" => "they take longer than their callers wait; check the disks and the network between the nodes",
        "quota_exceeded" => "a quota is exhausted; see jangbu quota show",
        "low_disk_space" => "the nodes are running out of disk space",
        "denied" => "an application doesn't have the role or the ledger that it needs; see its log",
        "invalid" => "an application sends malformed or oversized requests; see its log",
        "wrong_cluster" => "an application is configured with the id of another cluster",
        _ => "see the nodes' logs",
    }
}

fn lockouts(nodes: &[Node]) -> Vec<Outage> {
    let reported = statuses(nodes).flat_map(|status| &status.lockouts);
    let reasons: BTreeMap<&str, &str> = reported.map(|lockout| (&*lockout.identity, &*lockout.reason)).collect();
    let outage = |(identity, reason): (&str, &str)| {
        let description = format!("{} is locked out ({reason}): {}", caller(identity), lockout_cause(reason));
        Outage { kind: OutageKind::LockedOut, description }
    };
    reasons.into_iter().map(outage).collect()
}

fn lockout_cause(reason: &str) -> &'static str {
    match reason {
        "expired" => "its certificate or token has expired; give it a new one",
        "untrusted_certificate" => "the nodes don't trust its certificate; check its CA, and the nodes' tls.client.ca",
        "invalid_token" => "the nodes can't verify its token; for OIDC, check that `jangbu oidc keys` is running",
        "not_permitted" => "it doesn't have the role or the ledger that its calls need",
        "quota_exceeded" => "all its writes fail on a quota; see jangbu quota show",
        "wrong_cluster" => "it is configured with the id of another cluster",
        _ => "see its log",
    }
}

/// Names an identity. A caller that is restricted to specific ledgers receives empty names.
fn caller(identity: &str) -> String {
    if identity.is_empty() { "a client".into() } else { format!("`{identity}`") }
}

/// Returns an outage for each continuous backup that lags. A node that has missed the backup's reports overestimates
/// the lag, so the lowest estimate counts. A node that isn't ready may not know of the latest changes.
fn lagging_backups(nodes: &[Node]) -> Vec<Outage> {
    let mut backups: BTreeMap<&str, ContinuousBackup> = BTreeMap::new();
    for reported in statuses(nodes).filter(|status| status.ready).flat_map(|status| &status.continuous_backups) {
        let backup = backups.entry(&reported.location).or_insert_with(|| reported.clone());
        backup.lag_s = backup.lag_s.min(reported.lag_s);
        backup.is_reporting |= reported.is_reporting;
        backup.has_lost_history |= reported.has_lost_history;
    }
    backups
        .values()
        .filter(|backup| backup.has_lost_history || backup.lag_s > BACKUP_LAG_S_MAX)
        .map(backup_outage)
        .collect()
}

fn backup_outage(ContinuousBackup { location, lag_s, is_reporting, has_lost_history }: &ContinuousBackup) -> Outage {
    if *has_lost_history {
        let description = format!(
            "the cluster has lost history: the backup at {location} has entries that the cluster no longer has; run \
             `jangbu suspend writes`, and see docs/operating/recovery.md"
        );
        return Outage { kind: OutageKind::BackupBehind, description };
    }
    let cause = if *is_reporting {
        "it is running, so check its log and its storage".to_owned()
    } else {
        format!(
            "it isn't running, or can't reach the nodes; if it was retired, run: jangbu backup forget {}",
            output::shell_word(location)
        )
    };
    let description = format!("the continuous backup at {location} is {lag_s} s behind: {cause}");
    Outage { kind: OutageKind::BackupBehind, description }
}

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::{Lockout, WriteFailures, WriteWindow};

    use super::*;
    use crate::{health::Health, nodes::NodeStatus, testing::node};

    /// Returns the problems of a cluster of two ready nodes, after each status has been changed.
    fn problems(change: impl Fn(&mut NodeStatus)) -> Vec<String> {
        let mut nodes = [node(1, "Leader", 7), node(2, "Follower", 7)];
        nodes.iter_mut().filter_map(|node| node.status.as_mut()).for_each(change);
        let health = Health::of(&nodes);
        assert_eq!(health.verdict().is_ok(), health.problems.is_empty());
        health.problems
    }

    /// Returns windows of `requests_count` requests, with the given numbers of failures.
    fn windows(requests_count: u64, failed: [u64; 3]) -> Vec<WriteWindow> {
        let failures = |count| vec![WriteFailures { outcome: "overloaded".into(), count }];
        Vec::from(failed.map(|count| WriteWindow { requests_count, failures: failures(count) }))
    }

    #[test]
    fn writes_are_failing_if_more_than_a_tenth_fails_in_each_window() {
        let with = |failed| problems(|status| status.write_windows = windows(100, failed));
        assert!(with([11, 11, 50])[0].starts_with("50 % of the write requests are failing (overloaded)"));
        assert!(with([10, 10, 10]).is_empty());
        assert!(with([0, 100, 100]).is_empty(), "the fault may have been short");
        assert!(with([100, 100, 0]).is_empty(), "the fault has ended");
        assert!(problems(|status| status.write_windows = windows(0, [0; 3])).is_empty(), "the cluster is idle");
    }

    #[test]
    fn writes_are_failing_even_if_some_windows_are_idle() {
        let with = |counts: [u64; 3]| {
            problems(|status| {
                status.write_windows = Vec::from(counts.map(|count| windows(count, [count; 3]).remove(0)))
            })
        };
        assert_eq!(with([1, 0, 1]).len(), 1);
        assert!(with([1, 1, 0]).is_empty(), "the fault may have been short");
    }

    #[test]
    fn failures_at_a_node_that_clients_avoid_are_not_an_outage() {
        let found = problems(|status| {
            status.write_windows = if status.node_id == 1 { windows(100, [0; 3]) } else { windows(5, [5; 3]) };
        });
        assert!(found.is_empty(), "{found:?}");
    }

    #[test]
    fn a_lockout_at_several_nodes_is_one_problem() {
        let lockout = Lockout { identity: "shop".into(), reason: "expired".into() };
        let found = problems(|status| status.lockouts = vec![lockout.clone()]);
        assert!(matches!(&found[..], [problem] if problem.starts_with("`shop` is locked out (expired)")), "{found:?}");
    }

    #[test]
    fn a_backup_lags_only_if_no_ready_node_knows_better() {
        let with = |lags_s: [u64; 2], is_second_ready: bool| {
            let found = problems(|status| {
                let lag_s = lags_s[status.node_id as usize - 1];
                status.continuous_backups =
                    vec![ContinuousBackup { location: "/b".into(), lag_s, ..ContinuousBackup::default() }];
                status.ready = status.node_id == 1 || is_second_ready;
            });
            found.iter().any(|problem| problem.contains("jangbu backup forget /b"))
        };
        assert!(with([300, 121], true));
        assert!(!with([300, 2], true));
        assert!(with([300, 0], false));
    }

    #[test]
    fn log_time_far_ahead_is_a_problem_until_any_node_knows_of_an_acknowledgement() {
        let count = |answers: [Option<bool>; 2]| {
            let found = problems(|status| {
                status.log_time_ahead_ms = 61_000;
                status.is_log_time_acknowledged = answers[status.node_id as usize - 1];
            });
            found.len()
        };
        assert_eq!(count([Some(false), None]), 1);
        assert_eq!(count([Some(false), Some(true)]), 0);
        assert_eq!(count([None, None]), 0, "the nodes must be upgraded before they can record it");
    }

    #[test]
    fn two_ready_leaders_are_a_problem() {
        assert!(problems(|status| status.role = "Leader".into())[0].starts_with("nodes 1 and 2 each lead"));
    }
}
