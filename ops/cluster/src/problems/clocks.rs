//! Finds the problems with a cluster's time: clocks that have jumped, and log time that is far ahead of the clocks.
//!
//! These are problems of the whole cluster, because a problem of a node pauses a rollout on Kubernetes.

use super::{Kind, Problem};
use crate::{
    nodes::{Node, statuses},
    quorum::majority,
};

/// The largest lead of log time that needs no acknowledgement (`node/src/group/log_time_ahead.rs`).
const LOG_TIME_AHEAD_MS_MAX: u64 = 60_000;

/// Returns a problem for each node that is ignoring a jump of its clock.
pub(super) fn jumps(nodes: &[Node]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for status in statuses(nodes).filter(|status| status.clock_jump_ms > 0) {
        let description = format!(
            "the clock of node {} has jumped {} s ahead, and the node is ignoring the jump: correct the clock, or if \
             it is right, run: jangbu cluster accept-clock CURRENT_TIME",
            status.node_id,
            status.clock_jump_ms / 1_000
        );
        problems.push(Problem::of_cluster(Kind::ClockJumped, description));
    }
    problems
}

/// Returns a problem if log time is far ahead at most nodes, and no node knows of an acknowledgement. It isn't a
/// problem if no node could record one, because that would block the upgrade to a release that can.
pub(super) fn unacknowledged_log_time(nodes: &[Node]) -> Option<Problem> {
    let reports_ms = statuses(nodes).map(|status| status.log_time_ahead_ms);
    let leads_ms: Vec<u64> = reports_ms.filter(|ahead_ms| *ahead_ms > LOG_TIME_AHEAD_MS_MAX).collect();
    let is_ahead = leads_ms.len() >= majority(statuses(nodes).count());
    let answers: Vec<bool> = statuses(nodes).filter_map(|status| status.is_log_time_acknowledged).collect();
    if !is_ahead || answers.is_empty() || answers.contains(&true) {
        return None;
    }
    let description = format!(
        "log time is {} s ahead of the clocks, so payments are misdated: follow the runbook page JangbuLogTimeAhead, \
         and then run: jangbu cluster acknowledge-log-time",
        leads_ms.iter().min()? / 1_000
    );
    Some(Problem::of_cluster(Kind::LogTimeUnacknowledged, description))
}
