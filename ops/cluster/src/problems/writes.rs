//! Decides whether write requests are failing, from the counts of all nodes.
//!
//! A fault is reported slowly, so that an election doesn't count, and cleared quickly. Each node therefore reports its
//! last four minutes twice: in *windows* of 40 s, which show that a fault has lasted, and in single seconds, which show
//! that it has ended.
//!
//! Only requests that succeed prove a recovery. If the clients stop writing during a fault, it is reported until its
//! windows are too old.
//!
//! Not here: how a node counts its requests (its module `outcomes`).

use std::{collections::BTreeMap, mem};

use jangbu_proto::cluster::v1::WriteWindow;

use super::{Kind, Problem, Values};
use crate::nodes::{Node, statuses};

/// A period is failing if more than this percentage of its writes has failed.
const FAILED_PERCENT_MAX: u64 = 10;

/// The number of windows that failures must span. A fault that is shorter than one window can't affect more than two.
const FAILING_WINDOWS_MIN: usize = 3;

/// A period is clean if at most this percentage has failed. The gap to [`FAILED_PERCENT_MAX`] prevents flapping.
const CLEAN_PERCENT_MAX: u64 = 2;

/// The number of seconds with requests that prove a recovery.
const PROOF_SECONDS_MIN: usize = 5;

/// A recovery is proved by so many requests that the fault would have failed this many of them. The chance that a
/// lasting fault spares them all is below 0.3 %.
const PROOF_EXPECTED_FAILURES: u64 = 6;

/// The most requests that a proof needs. At five requests per second, they arrive within 7 s.
const PROOF_REQUESTS_MAX: u64 = 35;

/// Failures that come in this many separate bursts are an intermittent fault, and a pause doesn't prove its end.
const INTERMITTENT_BURSTS_MIN: usize = 3;

/// The write requests of all nodes in a period of time.
#[derive(Default)]
struct Period<'a> {
    requests_count: u64,
    failures_by_outcome: BTreeMap<&'a str, u64>,
}

impl<'a> Period<'a> {
    fn add(&mut self, reported: &'a WriteWindow) {
        self.requests_count += reported.requests_count;
        for failures in &reported.failures {
            *self.failures_by_outcome.entry(&failures.outcome).or_default() += failures.count;
        }
    }

    fn failures_count(&self) -> u64 {
        self.failures_by_outcome.values().sum()
    }

    /// Returns the percentage of failed requests. The period must have requests.
    fn failed_percent(&self) -> u64 {
        100 * self.failures_count() / self.requests_count
    }

    fn is_failing(&self) -> bool {
        100 * self.failures_count() > FAILED_PERCENT_MAX * self.requests_count
    }

    fn is_clean(&self) -> bool {
        100 * self.failures_count() <= CLEAN_PERCENT_MAX * self.requests_count
    }
}

/// Returns a problem if writes have failed for several windows, and haven't recovered since.
pub(super) fn failing(nodes: &[Node]) -> Option<Problem> {
    let mut windows: BTreeMap<usize, Period<'_>> = BTreeMap::new();
    for (index, reported) in statuses(nodes).flat_map(|status| status.write_windows.iter().enumerate()) {
        windows.entry(index).or_default().add(reported);
    }

    // A window without requests says nothing, so it neither ends a fault nor prolongs it.
    let newest_first = windows.iter().rev().filter(|(_, window)| window.requests_count > 0);
    let failing: Vec<_> = newest_first.take_while(|(_, window)| window.is_failing()).collect();
    let (latest_index, latest) = *failing.first()?;
    let (earliest_index, _) = *failing.last()?;
    if latest_index - earliest_index + 1 < FAILING_WINDOWS_MIN {
        return None;
    }
    let worst_percent = failing.iter().map(|(_, window)| window.failed_percent()).max()?;
    if has_recovered(nodes, worst_percent) {
        return None;
    }

    let (outcome, _) = latest.failures_by_outcome.iter().max_by_key(|(_, count)| **count)?;
    let percent = latest.failed_percent();
    let description = format!("{percent} % of the write requests are failing ({outcome}): {}", failure_cause(outcome));
    let values = Values::Writes { percent, outcome: String::from(*outcome) };
    Some(Problem::of_cluster(Kind::WritesFailing, description).with(values))
}

/// Returns whether the latest requests prove the end of a fault that has failed `fault_percent` of the requests.
fn has_recovered(nodes: &[Node], fault_percent: u64) -> bool {
    // A node of an earlier release reports no seconds, so requests may still be failing there.
    if statuses(nodes).any(|status| status.write_seconds.is_empty()) {
        return false;
    }
    let requests_min = PROOF_REQUESTS_MAX.min(100 * PROOF_EXPECTED_FAILURES / fault_percent);
    let periods = short_periods(nodes, requests_min);
    let is_latest_clean = periods.first().is_some_and(Period::is_clean);
    let bursts = periods.split(Period::is_clean).filter(|run| run.iter().any(Period::is_failing));
    is_latest_clean && bursts.count() < INTERMITTENT_BURSTS_MIN
}

/// Groups the seconds that have requests into the shortest periods that could prove a recovery, the newest first.
fn short_periods(nodes: &[Node], requests_min: u64) -> Vec<Period<'_>> {
    let mut reports_by_age: BTreeMap<usize, Vec<&WriteWindow>> = BTreeMap::new();
    for (age_s, reported) in statuses(nodes).flat_map(|status| status.write_seconds.iter().rev().enumerate()) {
        if reported.requests_count > 0 {
            reports_by_age.entry(age_s).or_default().push(reported);
        }
    }

    let mut periods = Vec::new();
    let mut period = Period::default();
    let mut seconds_count = 0;
    for reports in reports_by_age.into_values() {
        for reported in reports {
            period.add(reported);
        }
        seconds_count += 1;
        if seconds_count >= PROOF_SECONDS_MIN && period.requests_count >= requests_min {
            periods.push(mem::take(&mut period));
            seconds_count = 0;
        }
    }
    periods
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

#[cfg(test)]
mod tests {
    use jangbu_proto::cluster::v1::WriteFailures;

    use super::*;
    use crate::testing::node;

    /// The number of requests in one second, and how many of them have failed.
    type Second = (u64, u64);

    const IDLE: Second = (0, 0);
    const SUCCEEDING: Second = (5, 0);
    const FAILING: Second = (5, 5);

    /// Returns a node that has seen these runs of equal seconds, the oldest first. Before them, it was idle.
    fn after(runs: &[(usize, Second)]) -> Node {
        let mut seconds = vec![IDLE; 240];
        for (count, second) in runs {
            seconds.extend(vec![*second; *count]);
        }
        let seconds = &seconds[seconds.len() - 240..];
        let mut node = node(1, "Leader", 7);
        let status = node.status.as_mut().unwrap();
        status.write_windows = seconds.chunks(40).map(window).collect();
        status.write_seconds = seconds.chunks(1).map(window).collect();
        node
    }

    fn window(seconds: &[Second]) -> WriteWindow {
        let requests_count = seconds.iter().map(|(requests_count, _)| requests_count).sum();
        let count = seconds.iter().map(|(_, failures_count)| failures_count).sum();
        WriteWindow { requests_count, failures: vec![WriteFailures { outcome: "overloaded".into(), count }] }
    }

    fn is_reported(runs: &[(usize, Second)]) -> bool {
        failing(&[after(runs)]).is_some()
    }

    #[test]
    fn writes_are_failing_if_more_than_a_tenth_fails_in_each_window() {
        let problem = failing(&[after(&[(80, (100, 11)), (40, (100, 50))])]).unwrap();
        assert!(problem.description.starts_with("50 % of the write requests are failing (overloaded)"));
        assert_eq!(problem.values, Some(Values::Writes { percent: 50, outcome: "overloaded".into() }));
        assert!(!is_reported(&[(240, (100, 10))]));
        assert!(!is_reported(&[]), "the cluster is idle");
    }

    #[test]
    fn a_short_fault_is_never_reported() {
        for elapsed_s in 0..240 {
            assert!(!is_reported(&[(240, SUCCEEDING), (40, FAILING), (elapsed_s, SUCCEEDING)]));
            assert!(!is_reported(&[(40, FAILING), (elapsed_s, IDLE)]));
        }
    }

    #[test]
    fn writes_are_failing_even_if_some_windows_are_idle() {
        assert!(is_reported(&[(1, (1, 1)), (80, IDLE), (1, (1, 1))]));
    }

    #[test]
    fn failures_at_a_node_that_clients_avoid_are_not_an_outage() {
        assert_eq!(failing(&[after(&[(240, (100, 0))]), after(&[(240, FAILING)])]), None);
    }

    #[test]
    fn a_fault_is_cleared_within_seconds_of_a_recovery() {
        // The last fault is mild, and the one before it has many retries.
        for (fault, recovered) in [(FAILING, SUCCEEDING), ((1, 1), (1, 0)), ((500, 500), SUCCEEDING), ((9, 1), (5, 0))]
        {
            assert!(is_reported(&[(130, fault)]));
            for elapsed_s in 7..240 {
                assert!(!is_reported(&[(130, fault), (elapsed_s, recovered)]), "{fault:?} after {elapsed_s} s");
            }
        }
    }

    #[test]
    fn a_recovery_counts_if_the_clients_have_moved_to_another_node() {
        let abandoned = after(&[(100, FAILING), (7, IDLE)]);
        assert_eq!(failing(&[abandoned, after(&[(7, SUCCEEDING)])]), None);
    }

    #[test]
    fn a_pause_in_traffic_neither_proves_nor_undoes_a_recovery() {
        assert!(is_reported(&[(100, FAILING), (60, IDLE)]));
        assert!(!is_reported(&[(100, FAILING), (7, SUCCEEDING), (60, IDLE)]));
        assert!(!is_reported(&[(100, FAILING), (160, IDLE)]), "the windows are too old");
    }

    #[test]
    fn a_lasting_partial_fault_does_not_flap() {
        // One fault fails every eighth request on average. The other fails all requests for 10 s in every 30 s.
        for (fault, pause_s) in [((1, FAILING), 7), ((10, FAILING), 20)] {
            let mut runs = [(pause_s, SUCCEEDING), fault].repeat(30);
            for _ in 0..pause_s {
                runs.push((1, SUCCEEDING));
                assert!(is_reported(&runs), "{runs:?}");
            }
        }
    }

    #[test]
    fn a_few_successes_do_not_clear_a_mild_fault() {
        assert!(is_reported(&[(240, (5, 1)), (5, SUCCEEDING)]));
    }

    #[test]
    fn a_node_of_an_earlier_release_may_still_be_failing() {
        let mut earlier = after(&[(240, FAILING)]);
        earlier.status.as_mut().unwrap().write_seconds.clear();
        assert!(failing(&[earlier, after(&[(240, SUCCEEDING)])]).is_some());
    }
}
