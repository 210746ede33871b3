//! Detects the coverage marks that show in the nodes' statuses, in the history of calls, or in the final state.
//!
//! Not here: the list of marks (`marks.rs`), and the marks that a fault or an actor records itself.

pub mod limits;
pub mod names;
pub mod places;

use std::collections::BTreeMap;

use jangbu_proto::cluster::v1::ProblemKind;

use crate::{
    auditor::{Books, codes, records::*},
    invariants::{Observation, leaders_stay::Election},
    marks::{self, Mark, MarkCount},
    time::NS_PER_SECOND,
};

/// Two nodes count as leaders at the same time if both have reported that role within this time.
const SAME_TIME_NS: u64 = 300_000_000;

/// Returns the marks that a node's new status shows. `before` is its previous status, and `all` has the latest status
/// of each node.
pub fn in_status(
    now: &Observation,
    before: Option<&Observation>,
    all: &BTreeMap<usize, Observation>,
) -> Vec<&'static Mark> {
    let others = Vec::from_iter(all.values().filter(|other| other.node != now.node));
    let mut reached = Vec::new();
    if before.is_some_and(|before| has_truncated_log(now, before)) {
        reached.push(&marks::TRUNCATED);
    }
    if now.status.problems.iter().any(|problem| problem.kind() == ProblemKind::DiskStalled) {
        reached.push(&marks::DISK_HUNG);
    }
    if before.is_some_and(|before| before.status.recent_repairs_count < now.status.recent_repairs_count) {
        reached.push(&marks::STATE_REPAIRED);
    }
    if has_purged_needed_entries(now, before, &others) {
        reached.push(&marks::NEEDED_LOG_PURGED);
    }
    if before.is_some_and(|before| is_downgraded(now, before, all)) {
        reached.push(&marks::DOWNGRADED);
    }
    if is_second_leader(now, before, &others) {
        reached.push(&marks::TWO_LEADERS);
    }
    reached
}

/// Returns whether a node's log has become shorter without a restart.
fn has_truncated_log(now: &Observation, before: &Observation) -> bool {
    now.incarnation == before.incarnation && now.status.last_log_index < before.status.last_log_index
}

/// Returns whether a node has just purged the entry that another node needs next.
fn has_purged_needed_entries(now: &Observation, before: Option<&Observation>, others: &[&Observation]) -> bool {
    let purged_before = before.map_or(0, |before| before.status.purged_index);
    let newly_purged = purged_before..now.status.purged_index;
    others.iter().any(|other| newly_purged.contains(&other.status.last_log_index))
}

/// Returns whether a node now runs an older binary, which still supports the cluster's version.
fn is_downgraded(now: &Observation, before: &Observation, all: &BTreeMap<usize, Observation>) -> bool {
    let version_max = now.status.cluster_version_max;
    let supports_cluster = all.values().all(|other| other.status.cluster_version <= version_max);
    version_max < before.status.cluster_version_max && supports_cluster
}

/// Returns whether a node has just become leader while another node still reports that role.
fn is_second_leader(now: &Observation, before: Option<&Observation>, others: &[&Observation]) -> bool {
    let leads = |observation: &Observation| observation.status.role == "Leader";
    let is_recent = |other: &Observation| other.at_ns + SAME_TIME_NS > now.at_ns;
    let was_leader = before.is_some_and(leads);
    leads(now) && !was_leader && others.iter().any(|other| leads(other) && is_recent(other))
}

/// Counts how often the responses and the final state show each mark. `elections` has the time at which each term's
/// leader was first seen.
pub fn in_history(history: &[Call], books: &Books, elections: &[Election]) -> Vec<MarkCount> {
    vec![
        marks::OVERLOADED.times(count_matching(history, |call| is_unavailable_with(call, "overloaded"))),
        marks::LOAD_SHED.times(count_matching(history, |call| is_unavailable_with(call, "more calls than this node"))),
        marks::ACKNOWLEDGED_LATE.times(count_matching(history, is_acknowledged_late)),
        marks::LEADER_DEPOSED.times(count_leader_changes_during_writes(history, elections)),
        marks::CONDITIONS_HELD
            .times(count_steps(history, |step, result| !step.conditions.is_empty() && result.status == CREATED)),
        marks::BOUND_REFUSED.times(count_steps(history, is_refused_by_bound)),
        marks::ACCOUNT_CHANGED.times(count_steps(history, |_, result| result.status == codes::step::ACCOUNT_CHANGED)),
        marks::CONDITIONS_IGNORED.times(count_steps(history, is_repeat_with_conditions)),
        marks::HOLD_EXPIRED.times(count_matching(&books.events, is_expiry_of_second_leg)),
        marks::SPLIT_REFUNDED.times(count_matching(&books.events, is_refund_of_split)),
    ]
}

fn count_matching<T>(items: &[T], matches: impl Fn(&T) -> bool) -> u64 {
    items.iter().filter(|item| matches(item)).count() as u64
}

/// Counts the answered steps of transactions that match, together with their results.
fn count_steps(history: &[Call], matches: fn(&Step, &StepResult) -> bool) -> u64 {
    let mut count = 0;
    for call in history {
        let Op::CreateSteps(steps) = &call.op else { continue };
        let Answer::Written { steps: results, .. } = &call.answer else { continue };
        count += steps.iter().zip(results).filter(|(step, result)| matches(step, result)).count() as u64;
    }
    count
}

/// Counts the leaders, apart from the first, that were first seen while a write was in flight.
fn count_leader_changes_during_writes(history: &[Call], elections: &[Election]) -> u64 {
    let mut count = 0;
    for &Election { at_ns: seen_ns, .. } in elections.iter().skip(1) {
        let is_in_flight = |call: &Call| call.invoked_ns < seen_ns && seen_ns < call.answered_ns;
        if history.iter().any(|call| call.op.is_write() && is_in_flight(call)) {
            count += 1;
        }
    }
    count
}

fn is_unavailable_with(call: &Call, words: &str) -> bool {
    matches!(&call.answer, Answer::Unavailable(message) if message.contains(words))
}

fn is_repeat_with_conditions(step: &Step, result: &StepResult) -> bool {
    result.status == codes::transfer::EXISTS && !step.conditions.is_empty()
}

fn is_refused_by_bound(_: &Step, result: &StepResult) -> bool {
    use codes::step::{ABOVE_MAX_BALANCE, ABOVE_MAX_CREDITS, ABOVE_MAX_DEBITS, BELOW_MIN_BALANCE};
    [BELOW_MIN_BALANCE, ABOVE_MAX_BALANCE, ABOVE_MAX_DEBITS, ABOVE_MAX_CREDITS].contains(&result.status)
}

fn is_acknowledged_late(call: &Call) -> bool {
    matches!(call.answer, Answer::Written { .. }) && call.answered_ns > call.invoked_ns + NS_PER_SECOND / 2
}

/// Returns whether an event expires the second leg of a hold. Each expired hold of several legs has one such event.
fn is_expiry_of_second_leg(event: &ChangeEvent) -> bool {
    event.kind == EXPIRED && event.transfer.leg.is_some_and(|leg| leg.index == 1)
}

fn is_refund_of_split(event: &ChangeEvent) -> bool {
    matches!(event.transfer.leg, Some(Leg { step: StepKind::Refund(_), role: LegRole::Split, .. }))
}
