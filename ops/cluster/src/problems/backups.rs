//! Finds the continuous backups that are behind, or that have entries which the cluster has lost.

use std::collections::BTreeMap;

use jangbu_program::output;
use jangbu_proto::cluster::v1::ContinuousBackup;

use super::{Kind, Problem, Values};
use crate::nodes::{Node, statuses};

/// The age above which a change that a continuous backup hasn't stored is a problem.
const LAG_S_MAX: u64 = 120;

/// Returns a problem for each continuous backup that lags. A node that has missed the backup's reports overestimates
/// the lag, so the lowest estimate counts. A node that isn't ready may not know of the latest changes.
pub(super) fn lagging(nodes: &[Node]) -> Vec<Problem> {
    let mut backups: BTreeMap<&str, ContinuousBackup> = BTreeMap::new();
    for reported in statuses(nodes).filter(|status| status.ready).flat_map(|status| &status.continuous_backups) {
        let backup = backups.entry(&reported.location).or_insert_with(|| reported.clone());
        backup.lag_s = backup.lag_s.min(reported.lag_s);
        backup.is_reporting |= reported.is_reporting;
        backup.has_lost_history |= reported.has_lost_history;
    }
    backups.into_values().filter(|backup| backup.has_lost_history || backup.lag_s > LAG_S_MAX).map(problem).collect()
}

fn problem(backup: ContinuousBackup) -> Problem {
    let ContinuousBackup { location, lag_s, is_reporting, has_lost_history } = backup;
    let command = format!("jangbu backup forget {}", output::shell_word(&location));
    let lag = format!("the continuous backup at {location} is {lag_s} s behind");
    let problem = if has_lost_history {
        let description = format!(
            "the cluster has lost history: the backup at {location} has entries that the cluster no longer has; run \
             `jangbu suspend writes`, and see docs/operating/recovery.md"
        );
        Problem::of_cluster(Kind::HistoryLost, description)
    } else if is_reporting {
        Problem::of_cluster(Kind::BackupBehind, format!("{lag}: it is running, so check its log and its storage"))
    } else {
        let description =
            format!("{lag}: it isn't running, or can't reach the nodes; if it was retired, run: {command}");
        Problem::of_cluster(Kind::BackupSilent, description)
    };
    problem.with(Values::Backup { location, lag_s, command })
}
