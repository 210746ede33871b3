//! The status screen: the cluster's state now and in the last ten minutes, and its problems with their runbook pages.
//!
//! Invariants
//! * The nodes are asked when a browser asks, and not more often than every two seconds for one credential.
//! * What isn't known is absent, never 0.
//!
//! Not here: rates, percentiles and finding the problems (`ops/cluster`), the sentences about a problem (`web/en.js`,
//! `web/ko.js`).

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use jangbu_cluster::{
    connection::GlobalOptions,
    problems::{self, Kind, Problem},
    sample::{NodeSample, Sample},
    view::View,
};
use jangbu_program::{clock::now_ns, failure::Failure};
use serde::Serialize;

const INTERVAL_MS_MIN: u64 = 2_000;
const HISTORY: Duration = Duration::from_secs(600);

/// The time limit for a node's response, so that an unreachable node doesn't keep the page waiting.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The runbook's pages, and the kinds of problems that link to each page.
pub const PAGES: &[(&str, &[Kind])] = &[
    ("JangbuBackupBehind", &[Kind::HistoryLost, Kind::BackupBehind, Kind::BackupSilent]),
    ("JangbuBackupStale", &[Kind::BackupStale, Kind::BackupNever]),
    ("JangbuCertificateExpires", &[Kind::CertificateEnds, Kind::ReloadFailed, Kind::ClientCertificateEnds]),
    ("JangbuClientLockedOut", &[Kind::LockedOut]),
    ("JangbuClockDrift", &[Kind::ClockJumped, Kind::ClockSkewExceeded]),
    ("JangbuDiskFilling", &[Kind::DiskAlmostFull, Kind::DiskFilling]),
    ("JangbuDiskStalled", &[Kind::FilesMissing, Kind::DiskStalled, Kind::DiskSlowsElection]),
    ("JangbuLogTimeAhead", &[Kind::LogTimeUnacknowledged, Kind::LogTimeAhead]),
    ("JangbuNearCapacity", &[Kind::TurnedAway, Kind::NearCapacity]),
    ("JangbuNoLeader", &[Kind::NoLeader, Kind::PaymentsStalled]),
    ("JangbuNodeDown", &[Kind::NoAnswer, Kind::NodeDown]),
    ("JangbuNodeNotReady", &[Kind::NotReady, Kind::ReadReplicaAway]),
    ("JangbuQuorumMarginZero", &[Kind::MarginZero]),
    ("JangbuReplicasDiverged", &[Kind::ReplicasDiverged]),
    ("JangbuStateDamaged", &[Kind::StateDamaged, Kind::StateUnconfirmed]),
    ("JangbuTwoLeaders", &[Kind::TwoLeaders]),
    ("JangbuWritesFailing", &[Kind::WritesFailing]),
    ("JangbuWritesSuspended", &[Kind::WritesSuspended]),
];

/// The least urgent kind of problem that is shown in red.
const LAST_CRITICAL_KIND: Kind = Kind::TurnedAway;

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
    /// The cluster's problems, the most urgent first.
    wrong: Vec<Notice>,
}

/// A problem, and how the page presents it.
#[derive(Serialize)]
struct Notice {
    #[serde(flatten)]
    problem: Problem,
    page: Option<&'static str>,
    /// Whether the problem makes `jangbu cluster health` fail. The headline isn't green while any problem does.
    is_failure: bool,
    is_critical: bool,
}

impl From<Problem> for Notice {
    fn from(problem: Problem) -> Notice {
        let page = PAGES.iter().find(|(_, kinds)| kinds.contains(&problem.kind)).map(|(page, _)| *page);
        let is_failure = problem.is_failure();
        let is_critical = problem.kind <= LAST_CRITICAL_KIND;
        Notice { problem, page, is_failure, is_critical }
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
        // The age is measured with the wall clock, because the monotonic clock stops while a laptop sleeps.
        let now_ms = now_ns() / 1_000_000;
        if self.status.as_ref().is_none_or(|status| status.at_ms.abs_diff(now_ms) >= INTERVAL_MS_MIN) {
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
        let mut found = problems::find_with_metrics(now, &view);
        found.sort_by_key(|problem| problem.kind);
        Status {
            at_ms: now_ns() / 1_000_000,
            has_rates: now.at > before.at,
            nodes_writable: now.statuses().filter(|status| status.pays()).count(),
            accounts_count: now.statuses().map(|status| status.accounts_count).max(),
            events_count: now.statuses().map(|status| status.events_count).max(),
            holds_open_count: now
                .statuses()
                .max_by_key(|status| status.applied_index)
                .map(|status| status.pendings_open_count),
            backup_at: newest_backup(&now.nodes),
            wrong: found.into_iter().map(Notice::from).collect(),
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

#[cfg(test)]
mod tests {
    use jangbu_cluster::testing::{gone, node};
    use serde_json::json;

    use super::*;

    #[test]
    fn counts_are_unknown_if_no_node_responds() {
        let sample = Sample { at: Instant::now(), nodes: vec![NodeSample { node: gone("a"), metrics: None }] };
        let status = Status::between(&sample, &sample);
        assert_eq!([status.accounts_count, status.events_count, status.holds_open_count], [None; 3]);
    }

    #[test]
    fn the_page_gets_each_problem_with_its_severity_and_its_runbook_page() {
        let nodes = [node(1, "Leader", 7), node(2, "Follower", 7), gone("c:7400")];
        let nodes = Vec::from(nodes.map(|node| NodeSample { node, metrics: None }));
        let sample = Sample { at: Instant::now(), nodes };
        let status = serde_json::to_value(Status::between(&sample, &sample)).unwrap();

        let fields = ["kind", "node", "page", "is_failure", "is_critical"];
        let notice = |index: usize| json!(fields.map(|field| &status["wrong"][index][field]));
        assert_eq!(notice(0), json!(["node_down", "c:7400", "JangbuNodeDown", true, false]));
        assert_eq!(notice(1), json!(["margin_zero", null, "JangbuQuorumMarginZero", false, false]));
    }
}
