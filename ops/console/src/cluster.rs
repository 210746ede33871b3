//! The status screen: the cluster's state now and in the last ten minutes, and its problems with their runbook pages.
//!
//! Invariants
//! * The nodes are asked when a browser asks, and not more often than every two seconds for one credential.
//! * What isn't known is absent, never 0.
//!
//! Not here: rates and percentiles (`ops/cluster`), the sentences about a problem (`web/en.js`, `web/ko.js`).

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use jangbu_cluster::{
    connection::GlobalOptions,
    nodes::{Node, Suspension, newest_status, read_replica_warnings},
    outages::{self, OutageKind},
    sample::{Metrics, NodeSample, Sample},
    view::{Replicas, View},
};
use jangbu_program::{clock::now_ns, failure::Failure};
use jangbu_proto::phrases;
use serde::Serialize;

use crate::causes::{self, Cause};

const INTERVAL_MIN: Duration = Duration::from_secs(2);
const HISTORY: Duration = Duration::from_secs(600);

/// The time limit for a node's response, so that an unreachable node doesn't keep the page waiting.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Each kind of problem, and the runbook's page about it, if there is one.
pub const PAGES: &[(&str, Option<&str>)] = &[
    ("no_answer", Some("JangbuNodeDown")),
    ("no_leader", Some("JangbuNoLeader")),
    ("two_leaders", Some("JangbuTwoLeaders")),
    ("writes_suspended", Some("JangbuWritesSuspended")),
    ("writes_failing", Some("JangbuWritesFailing")),
    ("locked_out", Some("JangbuClientLockedOut")),
    ("backup_behind", Some("JangbuBackupBehind")),
    ("clock_jumped", Some("JangbuClockDrift")),
    ("log_time_unacknowledged", Some("JangbuLogTimeAhead")),
    ("other_cluster", None),
    ("not_a_member", None),
    ("payments_stalled", Some("JangbuNoLeader")),
    ("replicas_diverged", Some("JangbuReplicasDiverged")),
    ("turned_away", Some("JangbuNearCapacity")),
    ("node_down", Some("JangbuNodeDown")),
    ("margin_zero", Some("JangbuQuorumMarginZero")),
    ("not_ready", Some("JangbuNodeNotReady")),
    ("near_capacity", Some("JangbuNearCapacity")),
    ("disk_stalled", Some("JangbuDiskStalled")),
    ("clock_skew_exceeded", Some("JangbuClockDrift")),
    ("disk_filling", Some("JangbuDiskFilling")),
    ("log_time_ahead", Some("JangbuLogTimeAhead")),
    ("certificate_ends", Some("JangbuCertificateExpires")),
    ("reload_failed", Some("JangbuCertificateExpires")),
    ("client_certificate_ends", Some("JangbuCertificateExpires")),
    ("read_replica_away", Some("JangbuNodeNotReady")),
    ("backup_stale", Some("JangbuBackupStale")),
    ("backup_never", Some("JangbuBackupStale")),
    ("identities_suspended", None),
];

/// The kinds of problems that need action at once.
const CRITICAL: &[&str] = &[
    "no_answer",
    "no_leader",
    "two_leaders",
    "writes_suspended",
    "writes_failing",
    "locked_out",
    "backup_behind",
    "other_cluster",
    "clock_jumped",
    "log_time_unacknowledged",
    "not_a_member",
    "payments_stalled",
    "replicas_diverged",
    "turned_away",
];

// These thresholds are those of the alerts (ops/deploy/prometheus/alerts.yaml).
const BACKUP_AGE_S_MAX: f64 = 26.0 * 3_600.0;
const DISK_FREE_SHARE_MIN: f64 = 0.15;
const LOAD_MAX: f64 = 0.8;
const LOG_TIME_AHEAD_MS_MAX: u64 = 2_000;

/// The samples of one credential.
#[derive(Default)]
pub struct Watch {
    last: Option<Sample>,
    status: Option<Status>,
    points: VecDeque<(Instant, Point)>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Point {
    /// The time of the sample, in milliseconds since 1970.
    at_ms: u64,
    paid_per_second: f64,
    refused_per_second: Option<f64>,
    turned_away_per_second: Option<f64>,
    p99_seconds: Option<f64>,
}

#[derive(Serialize)]
pub struct Status {
    at_ms: u64,
    /// Whether rates are known, which takes two samples.
    has_rates: bool,
    #[serde(flatten)]
    view: View,
    /// The number of nodes that can commit writes, whether or not writes are suspended.
    nodes_writable: usize,
    accounts_count: Option<u64>,
    /// The number of transfers and expiries since the ledger began.
    events_count: Option<u64>,
    holds_open_count: Option<u64>,
    /// The time of the newest backup in seconds since 1970, or 0 if there is no backup. It is `None` if no node's
    /// metrics can be read.
    backup_at: Option<f64>,
    wrong: Vec<Problem>,
}

#[derive(Debug, PartialEq, Serialize)]
pub struct Problem {
    kind: &'static str,
    page: Option<&'static str>,
    critical: bool,
    /// The id or the address of the affected node. It is empty for a problem of the whole cluster.
    node: String,
    /// A reason in the node's own words, or a number.
    detail: String,
    /// The causes that `detail` describes in English, if the pages can translate them.
    causes: Vec<Cause>,
}

impl Problem {
    fn new(kind: &'static str, node: impl ToString, detail: impl ToString) -> Problem {
        let (_, page) = *PAGES.iter().find(|(known, _)| *known == kind).expect("every kind is listed");
        let critical = CRITICAL.contains(&kind);
        Problem { kind, page, critical, node: node.to_string(), detail: detail.to_string(), causes: Vec::new() }
    }
}

#[derive(Serialize)]
pub struct Overview<'a> {
    #[serde(flatten)]
    status: &'a Status,
    points: Vec<&'a Point>,
}

impl Watch {
    /// Returns the status and the chart's points. Takes a new sample first, unless the last one is recent.
    pub async fn look(&mut self, global: &GlobalOptions) -> Result<Overview<'_>, Failure> {
        if self.last.as_ref().is_none_or(|last| last.at.elapsed() >= INTERVAL_MIN) {
            let now = Sample::take(&GlobalOptions { timeout: ANSWER_MAX, ..global.clone() }).await?;
            // A sample that is older than the chart is dropped: rates since then wouldn't describe the present.
            let last = self.last.take().filter(|last| now.at - last.at < HISTORY);
            let status = Status::between(last.as_ref().unwrap_or(&now), &now);
            if status.has_rates && status.view.quorum_margin.is_some() {
                self.points.push_back((now.at, Point::from(&status)));
            }
            while self.points.front().is_some_and(|(at, _)| now.at - *at > HISTORY) {
                self.points.pop_front();
            }
            self.last = Some(now);
            self.status = Some(status);
        }
        let status = self.status.as_ref().expect("there is a sample");
        Ok(Overview { status, points: self.points.iter().map(|(_, point)| point).collect() })
    }
}

impl From<&Status> for Point {
    fn from(status: &Status) -> Point {
        Point {
            at_ms: status.at_ms,
            paid_per_second: status.view.events_per_second,
            refused_per_second: status.view.refused_per_second,
            turned_away_per_second: status.view.shed_per_second,
            p99_seconds: status.view.payment_p99_seconds,
        }
    }
}

impl Status {
    fn between(before: &Sample, now: &Sample) -> Status {
        let view = View::between(before, now);
        let at_ns = now_ns();
        Status {
            at_ms: at_ns / 1_000_000,
            has_rates: now.at > before.at,
            nodes_writable: now.statuses().filter(|status| status.pays()).count(),
            accounts_count: now.statuses().map(|status| status.accounts_count).max(),
            events_count: now.statuses().map(|status| status.events_count).max(),
            holds_open_count: now
                .statuses()
                .max_by_key(|status| status.applied_index)
                .map(|status| status.pendings_open_count),
            backup_at: newest_backup(&now.nodes),
            wrong: problems(&view, &now.nodes, at_ns as f64 / 1e9),
            view,
        }
    }
}

/// Returns the time at which the newest backup was complete, in seconds since 1970, or 0 if there is no backup.
/// Returns `None` if no node's metrics can be read.
fn newest_backup(nodes: &[NodeSample]) -> Option<f64> {
    let metrics = nodes.iter().filter_map(|sample| sample.metrics.as_ref());
    metrics.filter_map(|metrics| metrics.value("jangbu_backup_newest_timestamp_seconds")).reduce(f64::max)
}

/// Returns the age of the oldest change that isn't archived. Only ready nodes count, because the others may have missed
/// the backup's newest report.
fn backup_lag_s(nodes: &[NodeSample]) -> f64 {
    let ready = nodes.iter().filter(|sample| sample.status().is_some_and(|status| status.ready));
    let metrics = ready.filter_map(|sample| sample.metrics.as_ref());
    metrics.filter_map(|metrics| metrics.value("jangbu_backup_lag_seconds")).fold(0.0, f64::max)
}

/// Returns the problems of the cluster and its nodes, in the order of [`PAGES`].
fn problems(view: &View, nodes: &[NodeSample], now_s: f64) -> Vec<Problem> {
    if view.quorum_margin.is_none() {
        let errors: Vec<&str> = nodes.iter().filter_map(|sample| sample.node.error.as_deref()).collect();
        return vec![Problem::new("no_answer", "", errors.join("; "))];
    }

    let mut wrong = cluster_problems(view, nodes);
    wrong.extend(suspension_problems(&view.suspension));
    wrong.extend(outcome_problems(nodes));
    wrong.extend(membership_problems(nodes));
    wrong.extend(capacity_problem(view));
    for sample in nodes {
        wrong.extend(node_problems(view, sample, now_s));
    }
    wrong.extend(backup_problem(nodes));
    wrong.sort_by_key(|problem| PAGES.iter().position(|(kind, _)| *kind == problem.kind));
    wrong
}

/// Returns the problems of the whole cluster: with its leader, its payments, its replicas' agreement and its quorum.
fn cluster_problems(view: &View, nodes: &[NodeSample]) -> Vec<Problem> {
    let mut wrong = Vec::new();
    if view.leader_id.is_none() {
        wrong.push(Problem::new("no_leader", "", ""));
    }
    let ready = || nodes.iter().filter_map(NodeSample::status).filter(|status| status.ready);
    if let Some(stalled) = ready().next()
        && ready().all(|status| !status.pays())
    {
        wrong.push(Problem::new("payments_stalled", "", &stalled.payments_fail_because));
    }
    if view.replicas == Replicas::Differ {
        wrong.push(Problem::new("replicas_diverged", "", ""));
    }
    if let Some(rate) = view.shed_per_second.filter(|rate| *rate > 0.0) {
        wrong.push(Problem::new("turned_away", "", rate.ceil()));
    }
    if view.leader_id.is_some() && view.quorum_margin == Some(0) && view.voters > 1 {
        wrong.push(Problem::new("margin_zero", "", ""));
    }
    wrong
}

/// Returns a problem if writes are suspended, and another that lists the suspended identities.
fn suspension_problems(suspension: &Suspension) -> Vec<Problem> {
    let mut wrong = Vec::new();
    if suspension.writes_suspended {
        wrong.push(Problem::new("writes_suspended", "", ""));
    }
    if !suspension.suspended_identities.is_empty() {
        wrong.push(Problem::new("identities_suspended", "", suspension.suspended_identities.join(", ")));
    }
    wrong
}

/// Returns the problems that clients and backups experience, or soon will: one for each kind.
fn outcome_problems(samples: &[NodeSample]) -> Vec<Problem> {
    let nodes: Vec<Node> = samples.iter().map(|sample| sample.node.clone()).collect();
    let mut descriptions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for outage in outages::find(&nodes) {
        let kind = match outage.kind {
            OutageKind::TwoLeaders => "two_leaders",
            OutageKind::WritesFailing => "writes_failing",
            OutageKind::LockedOut => "locked_out",
            OutageKind::BackupBehind => "backup_behind",
            OutageKind::ClockJumped => "clock_jumped",
            OutageKind::LogTimeUnacknowledged => "log_time_unacknowledged",
        };
        descriptions.entry(kind).or_default().push(outage.description);
    }
    for warning in outages::certificate_warnings(&nodes) {
        descriptions.entry("client_certificate_ends").or_default().push(warning);
    }

    let mut wrong = Vec::new();
    for (kind, descriptions) in descriptions {
        let causes = match kind {
            "writes_failing" => Vec::from_iter(causes::of_failing_writes(&nodes)),
            "backup_behind" => causes::of_lagging_backups(&nodes, descriptions.len()),
            _ => Vec::new(),
        };
        wrong.push(Problem { causes, ..Problem::new(kind, "", descriptions.join("; ")) });
    }
    wrong
}

/// Returns a problem for each ready node that isn't a member, and one for the read replicas that are silent or behind.
fn membership_problems(samples: &[NodeSample]) -> Vec<Problem> {
    let nodes: Vec<Node> = samples.iter().map(|sample| sample.node.clone()).collect();
    let Some(newest) = newest_status(&nodes) else { return Vec::new() };

    let mut wrong = Vec::new();
    for status in samples.iter().filter_map(NodeSample::status).filter(|status| status.ready) {
        if newest.is_outsider(status.node_id) {
            wrong.push(Problem::new("not_a_member", status.node_id, ""));
        }
    }
    let away_count = read_replica_warnings(&nodes).len();
    if away_count > 0 {
        wrong.push(Problem::new("read_replica_away", "", away_count));
    }
    wrong
}

/// Returns a problem for the busiest node, if its load is above [`LOAD_MAX`].
fn capacity_problem(view: &View) -> Option<Problem> {
    let loads = view.nodes.iter().filter_map(|row| row.node_id.zip(row.load));
    let too_high = loads.filter(|(_, load)| *load > LOAD_MAX);
    let (id, load) = too_high.max_by(|(_, one), (_, other)| one.total_cmp(other))?;
    let percent = (load.min(1.0) * 100.0).round();
    Some(Problem::new("near_capacity", id, percent))
}

/// Returns a problem if there is no backup, or if a change has waited too long to be archived.
fn backup_problem(nodes: &[NodeSample]) -> Option<Problem> {
    if newest_backup(nodes) == Some(0.0) {
        return Some(Problem::new("backup_never", "", ""));
    }
    let lag_s = backup_lag_s(nodes);
    if lag_s > BACKUP_AGE_S_MAX {
        let hours = (lag_s / 3_600.0).floor();
        return Some(Problem::new("backup_stale", "", hours));
    }
    None
}

/// Returns the problems that one node's status and metrics show.
fn node_problems(view: &View, sample: &NodeSample, now_s: f64) -> Vec<Problem> {
    let node = &sample.node;
    if node.is_of_another_cluster() {
        return vec![Problem::new("other_cluster", &node.endpoint, "")];
    }
    let Some(status) = &node.status else {
        return vec![Problem::new("node_down", node.name(), node.error.as_deref().unwrap_or_default())];
    };

    let mut wrong = Vec::new();
    let id = status.node_id;
    if !status.ready && view.leader_id.is_some() {
        wrong.push(Problem::new("not_ready", id, &status.not_ready_because));
    }
    for warning in &status.warnings {
        // `measured_problems` reports a full disk, because only the metrics show how much space is left.
        if warning.starts_with(phrases::DISK_WARNING) && warning != phrases::DISK_FULL_WARNING {
            wrong.push(Problem::new("disk_stalled", id, warning));
        }
        if warning.starts_with(phrases::RELOAD_WARNING) {
            wrong.push(Problem::new("reload_failed", id, warning));
        }
    }
    if status.log_time_ahead_ms > LOG_TIME_AHEAD_MS_MAX && status.role == "Leader" {
        wrong.push(Problem::new("log_time_ahead", id, status.log_time_ahead_ms / 1_000));
    }
    if let Some(metrics) = &sample.metrics {
        wrong.extend(measured_problems(id, metrics, now_s));
    }
    wrong
}

/// Returns the problems that only a node's metrics show: a wrong clock, a filling disk, an expiring certificate.
fn measured_problems(id: u64, metrics: &Metrics, now_s: f64) -> Vec<Problem> {
    let value = |name: &str| metrics.value(name);
    let mut wrong = Vec::new();
    if value("jangbu_clock_skew_exceeded") == Some(1.0) {
        wrong.push(Problem::new("clock_skew_exceeded", id, ""));
    }

    if let Some(free) = value("jangbu_disk_free_bytes")
        && let Some(size) = value("jangbu_disk_size_bytes")
        && size > 0.0
    {
        let reserved = value("jangbu_disk_reserved_bytes").unwrap_or(0.0);
        let free_share = (free - reserved).max(0.0) / size;
        if free_share < DISK_FREE_SHARE_MIN {
            wrong.push(Problem::new("disk_filling", id, (free_share * 100.0).floor()));
        }
    }

    let is_renewal_overdue = metrics.least("jangbu_certificate_renewal_overdue", |overdue| overdue > 0.0).is_some();
    if is_renewal_overdue
        && let Some(expires_at) = metrics.least("jangbu_certificate_expiry_timestamp_seconds", |at| at > 0.0)
    {
        let days_left = ((expires_at - now_s) / 86_400.0).floor().max(0.0);
        wrong.push(Problem::new("certificate_ends", id, days_left));
    }
    wrong
}

#[cfg(test)]
mod tests {
    use jangbu_cluster::testing::{gone, node};

    use super::*;

    const NOW_S: f64 = 1e9;

    fn kinds(nodes: Vec<NodeSample>) -> Vec<(&'static str, String)> {
        let sample = Sample { at: Instant::now(), nodes };
        let view = View::between(&sample, &sample);
        problems(&view, &sample.nodes, NOW_S).into_iter().map(|problem| (problem.kind, problem.node)).collect()
    }

    fn metrics(lines: &str) -> Option<Metrics> {
        Some(Metrics::parse(lines))
    }

    fn three(change: impl FnOnce(&mut Vec<NodeSample>)) -> Vec<(&'static str, String)> {
        let roles = [(1, "Follower"), (2, "Leader"), (3, "Follower")];
        let mut nodes = Vec::from(roles.map(|(id, role)| NodeSample { node: node(id, role, 7), metrics: None }));
        change(&mut nodes);
        kinds(nodes)
    }

    #[test]
    fn a_healthy_cluster_has_no_problem() {
        assert!(three(|_| {}).is_empty());
    }

    #[test]
    fn one_lost_node_is_named_with_its_consequence() {
        let found = three(|nodes| nodes[2].node = gone("c:7400"));
        assert_eq!(found, [("node_down", "c:7400".into()), ("margin_zero", String::new())]);
    }

    #[test]
    fn a_lost_quorum_is_listed_first() {
        let found = three(|nodes| {
            nodes[0].node = gone("a:7400");
            nodes[2].node = gone("c:7400");
            let leader = nodes[1].node.status.as_mut().unwrap();
            leader.ready = false;
            leader.staleness_ns = "9000000000".into();
        });
        assert_eq!(found[0].0, "no_leader", "{found:?}");
        let silent = |endpoint: &str| NodeSample { node: gone(endpoint), metrics: None };
        assert_eq!(kinds(vec![silent("a"), silent("b")]), [("no_answer", String::new())]);
    }

    #[test]
    fn counts_are_unknown_if_no_node_responds() {
        let sample = Sample { at: Instant::now(), nodes: vec![NodeSample { node: gone("a"), metrics: None }] };
        let status = Status::between(&sample, &sample);
        assert_eq!([status.accounts_count, status.events_count, status.holds_open_count], [None; 3]);
    }

    #[test]
    fn entries_that_do_not_commit_are_critical() {
        let found = three(|nodes| {
            for NodeSample { node, .. } in nodes {
                node.status.as_mut().unwrap().payments_fail_because = "commits have stalled for 3 s".into();
            }
        });
        assert_eq!(found, [("payments_stalled", String::new())]);
        assert!(Problem::new("payments_stalled", "", "").critical);
    }

    #[test]
    fn suspended_writes_are_critical_and_a_suspended_identity_is_not() {
        let found = three(|nodes| {
            for NodeSample { node, .. } in nodes {
                let suspension = &mut node.status.as_mut().unwrap().suspension;
                suspension.writes_suspended = true;
                suspension.suspended_identities = vec!["shop".into()];
            }
        });
        assert_eq!(found, [("writes_suspended", String::new()), ("identities_suspended", String::new())]);
        assert!(Problem::new("writes_suspended", "", "").critical);
        assert!(!Problem::new("identities_suspended", "", "").critical);
    }

    #[test]
    fn a_node_of_another_cluster_is_not_reported_as_down() {
        let error = format!("the node at d:7400 {}, 02", phrases::OF_ANOTHER_CLUSTER);
        let foreign = Node { error: Some(error), ..gone("d:7400") };
        let found = three(|nodes| nodes.push(NodeSample { node: foreign, metrics: None }));
        assert_eq!(found, [("other_cluster", "d:7400".into())]);
    }

    #[test]
    fn a_ready_node_that_is_not_a_member_is_a_problem() {
        let found = three(|nodes| nodes.push(NodeSample { node: node(4, "Follower", 7), metrics: None }));
        assert_eq!(found, [("not_a_member", "4".into())]);
    }

    #[test]
    fn the_busiest_node_is_named_when_it_is_near_its_capacity() {
        let began = Instant::now();
        let sample = |seconds, busy: [u32; 3]| {
            let nodes =
                [(1, "Follower"), (2, "Leader"), (3, "Follower")].into_iter().zip(busy).map(|((id, role), busy)| {
                    let metrics = metrics(&format!("jangbu_busy_seconds_total{{threads=\"clients\"}} {busy}"));
                    NodeSample { node: node(id, role, 7), metrics }
                });
            Sample { at: began + Duration::from_secs(seconds), nodes: nodes.collect() }
        };
        let wrong = |busy| Status::between(&sample(0, [0; 3]), &sample(100, busy)).wrong;
        assert_eq!(wrong([10, 79, 10]), []);
        assert_eq!(wrong([85, 93, 10]), [Problem::new("near_capacity", 2, 93)]);
    }

    #[test]
    fn a_full_disk_is_not_reported_as_stalled() {
        let found = three(|nodes| {
            nodes[0].node.status.as_mut().unwrap().warnings = vec![phrases::DISK_FULL_WARNING.into()];
            nodes[0].metrics = metrics("jangbu_disk_free_bytes 1\njangbu_disk_size_bytes 100\n");
            nodes[2].node.status.as_mut().unwrap().warnings = vec!["its disk has stalled for 3.0s".into()];
        });
        let about_disks: Vec<_> = found.into_iter().filter(|(kind, _)| kind.starts_with("disk_")).collect();
        assert_eq!(about_disks, [("disk_stalled", "3".into()), ("disk_filling", "1".into())]);
    }

    #[test]
    fn problems_are_derived_from_metrics() {
        let found = three(|nodes| {
            nodes[0].metrics = metrics(
                "jangbu_backup_newest_timestamp_seconds 0\n\
                 jangbu_certificate_expiry_timestamp_seconds{listener=\"clients\"} 1000172800\n\
                 jangbu_certificate_expiry_timestamp_seconds{listener=\"peers\"} 0\n\
                 jangbu_certificate_renewal_overdue{listener=\"clients\"} 1\n\
                 jangbu_disk_free_bytes 10\njangbu_disk_size_bytes 100\njangbu_clock_skew_exceeded 1\n",
            );
        });
        let one = || "1".to_owned();
        let expected = [
            ("clock_skew_exceeded", one()),
            ("disk_filling", one()),
            ("certificate_ends", one()),
            ("backup_never", String::new()),
        ];
        assert_eq!(found, expected);
        let idle = three(|nodes| nodes[1].metrics = metrics("jangbu_backup_newest_timestamp_seconds 999900000\n"));
        assert!(idle.is_empty(), "{idle:?}");
        let old = three(|nodes| nodes[1].metrics = metrics("jangbu_backup_lag_seconds 100000\n"));
        assert_eq!(old, [("backup_stale", String::new())]);
    }
}
