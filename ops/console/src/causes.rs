//! The causes of failing writes and of lagging backups, as values that a page can put into either language.
//!
//! Not here: whether there is an outage (`ops/cluster/src/outages.rs`), the sentences (`web/en.js`, `web/ko.js`).

use std::{cmp::Reverse, collections::BTreeMap};

use jangbu_cluster::nodes::{Node, statuses};
use jangbu_program::output::shell_word;
use jangbu_proto::cluster::v1::{ContinuousBackup, WriteWindow};
use serde::Serialize;

/// The cause of an outage. The pages have a message `cause.KIND` for each kind.
#[derive(Debug, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Cause {
    /// `percent` of the latest write requests have failed, most of them with `outcome`.
    WritesFailing { outcome: String, percent: u64 },
    /// A continuous backup is running, but is behind.
    BackupSlow { location: String, lag_s: u64 },
    /// A continuous backup is behind, and doesn't report. `command` makes the cluster forget that backup.
    BackupSilent { location: String, lag_s: u64, command: String },
    /// A continuous backup has entries that the cluster has lost.
    HistoryLost { location: String },
}

/// Returns the most frequent failure in the latest window that has write requests, or `None` if none of them failed.
pub(crate) fn of_failing_writes(nodes: &[Node]) -> Option<Cause> {
    let mut reports_by_index: BTreeMap<usize, Vec<&WriteWindow>> = BTreeMap::new();
    for (index, window) in statuses(nodes).flat_map(|status| status.write_windows.iter().enumerate()) {
        if window.requests_count > 0 {
            reports_by_index.entry(index).or_default().push(window);
        }
    }
    let (_, latest) = reports_by_index.pop_last()?;

    let mut counts_by_outcome: BTreeMap<&str, u64> = BTreeMap::new();
    for failures in latest.iter().flat_map(|window| &window.failures) {
        *counts_by_outcome.entry(&failures.outcome).or_default() += failures.count;
    }
    let requests_count: u64 = latest.iter().map(|window| window.requests_count).sum();
    let failures_count: u64 = counts_by_outcome.values().sum();
    let (outcome, _) = counts_by_outcome.into_iter().max_by_key(|(_, count)| *count)?;
    Some(Cause::WritesFailing { outcome: outcome.to_owned(), percent: 100 * failures_count / requests_count })
}

/// Returns the causes for the `count` worst continuous backups. As for the outage, the lowest estimate of a lag counts.
pub(crate) fn of_lagging_backups(nodes: &[Node], count: usize) -> Vec<Cause> {
    let mut by_location: BTreeMap<&str, ContinuousBackup> = BTreeMap::new();
    for reported in statuses(nodes).filter(|status| status.ready).flat_map(|status| &status.continuous_backups) {
        let backup = by_location.entry(&reported.location).or_insert_with(|| reported.clone());
        backup.lag_s = backup.lag_s.min(reported.lag_s);
        backup.is_reporting |= reported.is_reporting;
        backup.has_lost_history |= reported.has_lost_history;
    }
    let mut backups: Vec<ContinuousBackup> = by_location.into_values().collect();
    backups.sort_by_key(|backup| Reverse((backup.has_lost_history, backup.lag_s)));
    backups.into_iter().take(count).map(of_backup).collect()
}

fn of_backup(backup: ContinuousBackup) -> Cause {
    let ContinuousBackup { location, lag_s, is_reporting, has_lost_history } = backup;
    if has_lost_history {
        return Cause::HistoryLost { location };
    }
    if is_reporting {
        return Cause::BackupSlow { location, lag_s };
    }
    let command = format!("jangbu backup forget {}", shell_word(&location));
    Cause::BackupSilent { location, lag_s, command }
}

#[cfg(test)]
mod tests {
    use jangbu_cluster::testing::node;
    use jangbu_proto::cluster::v1::WriteFailures;

    use super::*;

    fn window(requests_count: u64, outcome: &str, count: u64) -> WriteWindow {
        WriteWindow { requests_count, failures: vec![WriteFailures { outcome: outcome.into(), count }] }
    }

    #[test]
    fn the_latest_window_with_requests_explains_failing_writes() {
        let mut nodes = [node(1, "Leader", 7), node(2, "Follower", 7)];
        nodes[0].status.as_mut().unwrap().write_windows =
            vec![window(100, "denied", 100), window(10, "overloaded", 2), WriteWindow::default()];
        nodes[1].status.as_mut().unwrap().write_windows =
            vec![WriteWindow::default(), window(10, "unavailable", 8), WriteWindow::default()];
        let expected = Cause::WritesFailing { outcome: "unavailable".into(), percent: 50 };
        assert_eq!(of_failing_writes(&nodes), Some(expected));
    }

    #[test]
    fn only_the_worst_backups_are_causes() {
        let backup = |location: &str, lag_s: u64, has_lost_history: bool| ContinuousBackup {
            location: location.into(),
            lag_s,
            is_reporting: true,
            has_lost_history,
        };
        let mut nodes = [node(1, "Leader", 7)];
        nodes[0].status.as_mut().unwrap().continuous_backups =
            vec![backup("current", 1, false), backup("slow", 500, false), backup("ahead", 0, true)];
        let lost = Cause::HistoryLost { location: "ahead".into() };
        let slow = Cause::BackupSlow { location: "slow".into(), lag_s: 500 };
        assert_eq!(of_lagging_backups(&nodes, 2), [lost, slow]);
    }
}
