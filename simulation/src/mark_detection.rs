//! Detects the coverage marks that show in the nodes' statuses, in the history of calls, or in the final state.
//!
//! Not here: the list of marks (`marks.rs`), and the marks that a fault or an actor records itself.

mod groups;
pub mod limits;
pub mod places;

use std::collections::BTreeMap;

use crate::{
    auditor::{Books, codes, model::is_over_limit, records::*},
    invariants::Observation,
    marks::{self, Mark, MarkCount},
    time::NS_PER_SECOND,
};

/// Two nodes count as leaders at the same time if both have reported that role within this time.
const SAME_TIME_NS: u64 = 300_000_000;

/// A read counts as stale from this replica staleness on.
const STALE_NS_MIN: u64 = 1_000_000;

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
    if now.status.warnings.iter().any(|warning| warning.contains("disk")) {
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

/// Counts how often the responses and the final state show each mark. `leaders` has the time at which each term's
/// leader was first seen.
pub fn in_history(history: &[Call], books: &Books, leaders: &[u64]) -> Vec<MarkCount> {
    let mut counts = vec![
        marks::OVERLOADED.times(count_matching(history, |call| is_unavailable_with(call, "overloaded"))),
        marks::LOAD_SHED.times(count_matching(history, |call| is_unavailable_with(call, "more calls than this node"))),
        marks::ACKNOWLEDGED_LATE.times(count_matching(history, is_acknowledged_late)),
        marks::LEADER_DEPOSED.times(count_leader_changes_during_writes(history, leaders)),
        marks::STALE_READ.times(count_matching(history, is_stale_read)),
        marks::INSUFFICIENT_BALANCE.times(count_transfers(history, codes::transfer::EXCEEDS_CREDITS)),
        marks::OVERDRAWN.times(count_matching(&books.events, draws_on_overdraft)),
        marks::FROZEN_REFUSED.times(count_transfers(history, codes::transfer::DEBIT_ACCOUNT_FROZEN)),
        marks::POSTED_FROZEN.times(count_matching(&books.events, is_post_while_frozen)),
        marks::REFUND_EXCEEDED.times(count_transfers(history, codes::transfer::EXCEEDS_REFUNDABLE_AMOUNT)),
        marks::REFUND_UNDONE.times(count_matching(history, has_refund_in_failed_chain)),
        marks::TEXT_DIFFERED.times(count_transfers(history, codes::transfer::EXISTS_WITH_DIFFERENT_TEXT)),
        marks::REFERENCE_FOUND.times(count_matching(history, found_by_reference)),
        marks::PAGE_CUT.times(count_matching(history, is_short_page)),
        marks::CHAIN_UNDONE.times(count_transfers(history, codes::transfer::LINKED_EVENT_FAILED)),
        marks::EXPIRY_LATE.times(count_transfers(history, codes::transfer::PENDING_TRANSFER_EXPIRED)),
        marks::EXPIRY_CLOSE.times(count_posts_close_to_expiry(books)),
        marks::STEP_REPEATED
            .times(count_steps(history, |_, result| result.status == codes::step::EXISTS_WITH_DIFFERENT_BODY)),
        marks::REPEATED_WITHOUT_LEGS.times(count_steps(history, is_repeat_without_legs)),
        marks::ATTEMPT_LATE
            .times(count_steps(history, |_, result| result.status == codes::step::ATTEMPT_ALREADY_REFUSED)),
        marks::ATTEMPT_BOOKED.times(count_steps(history, |step, result| step.attempt > 1 && result.status == CREATED)),
        marks::VOID_OVERTOOK
            .times(count_steps(history, |_, result| matches!(result.refusal, Some(Refusal::Final { .. })))),
        marks::PERIOD_CLOSED.times(count_steps(history, |_, result| result.status == codes::step::PERIOD_CLOSED)),
        marks::CONDITIONS_HELD
            .times(count_steps(history, |step, result| !step.conditions.is_empty() && result.status == CREATED)),
        marks::BOUND_REFUSED.times(count_steps(history, is_refused_by_bound)),
        marks::ACCOUNT_CHANGED.times(count_steps(history, |_, result| result.status == codes::step::ACCOUNT_CHANGED)),
        marks::CONDITIONS_IGNORED.times(count_steps(history, is_repeat_with_conditions)),
        marks::HOLD_EXPIRED.times(count_matching(&books.events, is_expiry_of_second_leg)),
        marks::SPLIT_REFUNDED.times(count_matching(&books.events, is_refund_of_split)),
    ];
    counts.extend(groups::in_history(history));
    counts
}

fn count_matching<T>(items: &[T], matches: impl Fn(&T) -> bool) -> u64 {
    items.iter().filter(|item| matches(item)).count() as u64
}

/// Counts the transfers that were answered with this status.
fn count_transfers(history: &[Call], status: u32) -> u64 {
    let mut count = 0;
    for call in history {
        let Op::CreateTransfers(_) = &call.op else { continue };
        let Answer::Written { results, .. } = &call.answer else { continue };
        count += count_matching(results, |result| result.status == status);
    }
    count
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
fn count_leader_changes_during_writes(history: &[Call], leaders_seen_ns: &[u64]) -> u64 {
    let mut count = 0;
    for &seen_ns in leaders_seen_ns.iter().skip(1) {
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

fn is_repeat_without_legs(step: &Step, result: &StepResult) -> bool {
    result.booked && result.status != CREATED && !step.include_legs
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

fn is_stale_read(call: &Call) -> bool {
    let Answer::Read { staleness_ns, .. } = call.answer else { return false };
    call.level != Level::Linearizable && staleness_ns >= STALE_NS_MIN
}

/// Returns whether the debited account has a balance that only its overdraft limit allows.
fn draws_on_overdraft(event: &ChangeEvent) -> bool {
    is_over_limit(&Account { limit: 0, ..event.debit_account })
}

/// Returns whether an event expires the second leg of a hold. Each expired hold of several legs has one such event.
fn is_expiry_of_second_leg(event: &ChangeEvent) -> bool {
    event.kind == EXPIRED && event.transfer.leg.is_some_and(|leg| leg.index == 1)
}

fn is_refund_of_split(event: &ChangeEvent) -> bool {
    matches!(event.transfer.leg, Some(Leg { step: StepKind::Refund(_), role: Role::Split, .. }))
}

fn is_post_while_frozen(event: &ChangeEvent) -> bool {
    event.transfer.flags & transfer_flags::POST != 0 && event.debit_account.flags & account_flags::FROZEN != 0
}

fn has_refund_in_failed_chain(call: &Call) -> bool {
    let Op::CreateTransfers(events) = &call.op else { return false };
    let Answer::Written { results, .. } = &call.answer else { return false };
    events.iter().zip(results).any(|(event, result)| {
        event.flags & transfer_flags::REFUND != 0 && result.status == codes::transfer::LINKED_EVENT_FAILED
    })
}

/// Returns whether a query filtered by a reference, and got at least one row.
fn found_by_reference(call: &Call) -> bool {
    matches!(&call.op, Op::QueryAccounts(filter) | Op::QueryTransfers(filter) if filter.reference != 0)
        && matches!(&call.answer, Answer::Read { rows, .. } if rows.count() > 0)
}

/// Returns whether a read of change events got fewer than it asked for, although there were more.
fn is_short_page(call: &Call) -> bool {
    let Op::ChangeEvents(filter) = &call.op else { return false };
    let Answer::Read { rows: Rows::Events(page), .. } = &call.answer else { return false };
    page.has_more && page.events.len() < filter.limit as usize
}

/// Counts the posts that were booked less than a second before their pending transfer would have expired.
fn count_posts_close_to_expiry(books: &Books) -> u64 {
    let mut expiries = BTreeMap::<u128, u64>::new();
    let mut count = 0;
    for event in books.events.iter().filter(|event| event.kind != EXPIRED) {
        let transfer = &event.transfer;
        if transfer.flags & transfer_flags::PENDING != 0 && transfer.timeout > 0 {
            expiries.insert(transfer.id, transfer.timestamp + u64::from(transfer.timeout) * NS_PER_SECOND);
        }
        if transfer.flags & transfer_flags::POST != 0
            && let Some(expires_at) = expiries.get(&transfer.pending_id)
            && expires_at.saturating_sub(transfer.timestamp) < NS_PER_SECOND
        {
            count += 1;
        }
    }
    count
}
