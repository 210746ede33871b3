//! Finds the warnings that only a dashboard shows: about load, disk space, backups, log time and the quorum margin.
//!
//! Most of them need the nodes' metrics, which `jangbu cluster health` doesn't fetch. That command shows the quorum
//! margin and the lead of log time as figures.

use super::{Kind, Problem, Values};
use crate::{
    sample::{NodeSample, Sample},
    view::View,
};

const BACKUP_AGE_S_MAX: f64 = 26.0 * 3_600.0;
const DISK_FREE_SHARE_MIN: f64 = 0.15;
const LOAD_MAX: f64 = 0.8;
const LOG_TIME_AHEAD_MS_MAX: u64 = 2_000;

pub(super) fn find(sample: &Sample, view: &View) -> Vec<Problem> {
    let mut problems = Vec::new();
    problems.extend(shed_calls(view));
    problems.extend(zero_margin(view));
    problems.extend(busiest_node(view));
    problems.extend(sample.nodes.iter().filter_map(filling_disk));
    problems.extend(log_time_ahead(sample, view));
    problems.extend(missing_backup(sample));
    problems
}

fn shed_calls(view: &View) -> Option<Problem> {
    let rate = view.shed_per_second.filter(|rate| *rate > 0.0)?;
    let amount = rate.ceil() as u64;
    let description = format!("the nodes are rejecting {amount} call(s) per second");
    Some(Problem::of_cluster(Kind::TurnedAway, description).with(Values::Amount { amount }))
}

fn zero_margin(view: &View) -> Option<Problem> {
    let is_at_risk = view.leader_id.is_some() && view.quorum_margin == Some(0) && view.voters > 1;
    is_at_risk.then(|| Problem::of_cluster(Kind::MarginZero, "the cluster can't tolerate a node failure"))
}

/// Returns a problem for the busiest node, if its load is above [`LOAD_MAX`].
fn busiest_node(view: &View) -> Option<Problem> {
    let loads = view.nodes.iter().filter_map(|row| row.node_id.zip(row.load));
    let too_high = loads.filter(|(_, load)| *load > LOAD_MAX);
    let (id, load) = too_high.max_by(|(_, one), (_, other)| one.total_cmp(other))?;
    let amount = (load.min(1.0) * 100.0).round() as u64;
    let description = format!("node {id} is near capacity: {amount} % busy");
    Some(Problem::of_node(Kind::NearCapacity, id, description).with(Values::Amount { amount }))
}

fn filling_disk(sample: &NodeSample) -> Option<Problem> {
    let id = sample.status()?.node_id;
    let metrics = sample.metrics.as_ref()?;
    let size = metrics.value("jangbu_disk_size_bytes").filter(|size| *size > 0.0)?;
    let free = metrics.value("jangbu_disk_free_bytes")?;
    let reserved = metrics.value("jangbu_disk_reserved_bytes").unwrap_or(0.0);
    let free_share = (free - reserved).max(0.0) / size;
    if free_share >= DISK_FREE_SHARE_MIN {
        return None;
    }
    let amount = (free_share * 100.0).floor() as u64;
    let description = format!("the disk of node {id} is filling up: {amount} % free");
    Some(Problem::of_node(Kind::DiskFilling, id, description).with(Values::Amount { amount }))
}

fn log_time_ahead(sample: &Sample, view: &View) -> Option<Problem> {
    let leader = sample.find(view.leader_id?)?.status()?;
    if leader.log_time_ahead_ms <= LOG_TIME_AHEAD_MS_MAX {
        return None;
    }
    let amount = leader.log_time_ahead_ms / 1_000;
    let description = format!("log time is {amount} s ahead of the clocks");
    Some(Problem::of_cluster(Kind::LogTimeAhead, description).with(Values::Amount { amount }))
}

/// Returns a problem if there is no backup, or if a change has waited too long to be archived.
fn missing_backup(sample: &Sample) -> Option<Problem> {
    if sample.newest_backup_s() == Some(0.0) {
        return Some(Problem::of_cluster(Kind::BackupNever, "the cluster has no backup"));
    }
    // A node that isn't ready may have missed the backup's newest report.
    let ready = sample.nodes.iter().filter(|node| node.status().is_some_and(|status| status.ready));
    let metrics = ready.filter_map(|node| node.metrics.as_ref());
    let lag_s = metrics.filter_map(|metrics| metrics.value("jangbu_backup_lag_seconds")).fold(0.0, f64::max);
    if lag_s <= BACKUP_AGE_S_MAX {
        return None;
    }
    let amount = (lag_s / 3_600.0).floor() as u64;
    let description = format!("changes from {amount} hours ago haven't been backed up");
    Some(Problem::of_cluster(Kind::BackupStale, description).with(Values::Amount { amount }))
}
