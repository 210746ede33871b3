//! Checks what a quota of pending transfers and low disks have refused and admitted (docs/operating/quotas.md).
//!
//! A node decides that before a request is in the log, so the replay can't. But a node catches up with the leader
//! before it refuses anything. So it has seen all that any response had shown when the call began.
//!
//! Invariants
//! * No limit refuses a retry, or the end of a hold.
//! * A quota refuses only what doesn't fit, and a node admits no more than fits into the usage that it has seen.
//! * Low disks refuse nothing while they are a minority. A request that meets them creates only ends of holds.
//! * After a refused step, its request books no step of the same transaction.
//!
//! Not here: that a refusal stores nothing (the replay leaves it out).

mod parts;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

pub use parts::{Members, Part, limit_in, parts_of};
use usage::Usage;

use super::{
    Books, Violation,
    codes::transfer::LOW_DISK_SPACE,
    real_time::Responses,
    records::{transfer_flags as tf, *},
};
use crate::plan::PendingsQuota;

pub const REFUSE_RIGHTLY: &str = "limits_refuse_rightly";
pub const ARE_KEPT: &str = "limits_are_kept";

/// The limits that a run has had at any time.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    pub quota: Option<PendingsQuota>,
    /// The log time of a read that a process had served under the quota, by the log time of a write that it took next.
    pub read_before_write: BTreeMap<u64, u64>,
    /// The nodes whose disks were ever low. Their peers keep that report for as long as they can't reach them.
    pub low_disks: BTreeSet<usize>,
    /// Whether the other nodes are too few for a quorum.
    pub may_lack_space: bool,
    /// Whether a disk has had less than half of its margin.
    pub may_refuse_splits: bool,
}

impl Limits {
    /// Returns whether low disks or the quota of pending transfers may have refused some events of a request.
    pub(super) fn may_refuse(&self, op: &Op) -> bool {
        self.may_lack_space || (self.quota.is_some() && matches!(op, Op::CreateTransfers(_)))
    }
}

/// Reports the first wrong refusal and the first wrong admission of each call.
pub(super) fn check(history: &[Call], books: &Books, responses: &Responses, limits: &Limits) -> Vec<Violation> {
    let checker = Checker::new(history, books, responses, limits);
    let mut violations = Vec::new();
    for (index, call) in history.iter().enumerate() {
        let parts = parts_of(call);
        if let Some(text) = checker.first_wrong_refusal(call, &parts) {
            violations.push(Violation { invariant: REFUSE_RIGHTLY, text, call: Some(index) });
        }
        let admission = wrong_admission(call, &parts).or_else(|| checker.exceeded_quota(call, &parts));
        if let Some(text) = admission {
            violations.push(Violation { invariant: ARE_KEPT, text, call: Some(index) });
        }
    }
    violations
}

/// Describes what a request has created although its own refusals forbid that.
fn wrong_admission(call: &Call, parts: &[Part<'_>]) -> Option<String> {
    let Answer::Written { steps: results, .. } = &call.answer else { return None };
    let is_disk_low = parts.iter().any(|part| part.limit == Some(LOW_DISK_SPACE));
    let has_void_without_hold = results.iter().any(|result| result.status == CREATED && !result.booked);
    if is_disk_low && has_void_without_hold {
        return Some("a void without a hold was stored on a low disk".into());
    }

    let mut refused = BTreeSet::new();
    for Part { members, limit, is_created } in parts {
        let mut transactions = members.steps().iter().map(|step| step.transaction);
        if limit.is_some() {
            refused.extend(transactions);
        } else if *is_created && is_disk_low && !members.only_end_holds() {
            return Some(format!("a new record was created on a low disk: {members}"));
        } else if *is_created && transactions.any(|id| refused.contains(&id)) {
            return Some(format!("a step was booked after a limit had refused its transaction: {members}"));
        }
    }
    None
}

/// A lone step or a member of a group, as one call has sent it.
struct SentStep<'a> {
    call: &'a Call,
    step: &'a Step,
    group: &'a [Step],
    /// Whether the response has shown a stored refusal.
    was_refused_by_rules: bool,
}

/// Indexes of the history and of the final state, from which it follows what a node must have known during a call.
struct Checker<'a> {
    history: &'a [Call],
    responses: &'a Responses,
    limits: &'a Limits,
    usage: Option<Usage>,
    /// The event that has created each transfer, except for legs.
    transfers: BTreeMap<u128, &'a ChangeEvent>,
    /// The event of a leg of each booked step.
    booked: BTreeMap<StepKey, &'a ChangeEvent>,
    /// The accounts that were closed at any time.
    closed: BTreeSet<u128>,
    sent: BTreeMap<TransactionId, Vec<SentStep<'a>>>,
}

impl<'a> Checker<'a> {
    fn new(history: &'a [Call], books: &'a Books, responses: &'a Responses, limits: &'a Limits) -> Self {
        let mut transfers = BTreeMap::new();
        let mut booked = BTreeMap::new();
        let mut closed = BTreeSet::new();
        for event in books.events.iter().filter(|event| event.kind != EXPIRED) {
            let transfer = &event.transfer;
            if let Some(leg) = transfer.leg {
                booked.insert(leg.key(), event);
            } else {
                transfers.insert(transfer.id, event);
            }
            if transfer.flags & (tf::CLOSING_DEBIT | tf::CLOSING_CREDIT) != 0 {
                closed.extend([transfer.debit_account_id, transfer.credit_account_id]);
            }
        }

        let usage = limits.quota.map(|quota| Usage::new(quota, &books.events));
        Checker { history, responses, limits, usage, transfers, booked, closed, sent: sent_by_transaction(history) }
    }

    fn first_wrong_refusal(&self, call: &Call, parts: &[Part<'_>]) -> Option<String> {
        for (index, part) in parts.iter().enumerate() {
            if let Some(text) = self.wrong_refusal(call, &parts[..index], part) {
                return Some(text);
            }
        }
        None
    }

    /// Describes why a part shouldn't have been refused, if it was. `earlier` are the parts before it in its request.
    fn wrong_refusal(&self, call: &Call, earlier: &[Part<'_>], part: &Part<'_>) -> Option<String> {
        let limit = part.limit?;
        let is_disk_low = limit == LOW_DISK_SPACE;
        let members = part.members;
        let why = if is_disk_low && !self.limits.may_lack_space {
            "a quorum has always had disk space"
        } else if self.is_retry(call, members) {
            "its outcome was stored before the call began"
        } else if self.may_follow_refusal(call, members) {
            return None;
        } else if self.ends_hold(call, members) {
            "it ends a hold"
        } else if !is_disk_low && self.fits_quota(call, earlier, members) {
            "the quota had room for it throughout the call"
        } else {
            return None;
        };
        Some(format!("a limit refused a part of a request, although {why}: {members}"))
    }

    /// Returns whether an event is older than a response that came before this call.
    fn was_visible(&self, event: &ChangeEvent, call: &Call) -> bool {
        event.timestamp <= self.responses.newest_before(call.invoked_ns).timestamp
    }

    /// Returns whether a transfer with this id exists, and is older than a response that came before this call.
    fn was_transfer_visible(&self, id: u128, call: &Call) -> bool {
        self.transfers.get(&id).is_some_and(|event| self.was_visible(event, call))
    }

    /// Returns whether the outcome of the members was certainly stored before the call began.
    fn is_retry(&self, call: &Call, members: Members<'_>) -> bool {
        match members {
            Members::Accounts(_) => false,
            Members::Transfers(events) => self.was_transfer_visible(events[0].id, call),
            Members::Steps(steps) => self.was_any_booked_before(call, steps) || self.was_refused_before(call, steps),
        }
    }

    /// Returns whether one of the steps was certainly booked before the call began.
    fn was_any_booked_before(&self, call: &Call, steps: &[Step]) -> bool {
        let mut legs = steps.iter().filter_map(|step| self.booked.get(&step.key()));
        legs.any(|leg| self.was_visible(leg, call))
    }

    /// Returns whether a response before the call has shown that the rules refused this attempt of a group, or a higher
    /// attempt.
    fn was_refused_before(&self, call: &Call, steps: &[Step]) -> bool {
        self.sent[&steps[0].transaction].iter().any(|sent| {
            sent.was_refused_by_rules
                && sent.call.answered_ns < call.invoked_ns
                && sent.step.attempt >= steps[0].attempt
                && group_key(sent.group) == group_key(steps)
        })
    }

    /// Returns whether the members may have failed only because of another part of their request or of their batch.
    fn may_follow_refusal(&self, call: &Call, members: Members<'_>) -> bool {
        if let (Members::Transfers(events), Op::CreateTransfers(request)) = (members, &call.op) {
            let names_new_transfer =
                |event: &Transfer| event.pending_id != 0 && !self.was_transfer_visible(event.pending_id, call);
            let has_import = request.iter().any(|event| event.flags & tf::IMPORTED != 0);
            // All events of a chain that repeats an id get `linked_event_failed`, which the client counts as refused.
            let distinct_ids = BTreeSet::from_iter(events.iter().map(|event| event.id));
            let repeats_id = distinct_ids.len() < events.len();
            return has_import || repeats_id || events.iter().any(names_new_transfer);
        }

        // A step fails if a limit has refused an earlier step of its transaction in the same request.
        members.steps().iter().any(|step| {
            let in_same_request = self.sent[&step.transaction].iter().filter(|sent| may_share_request(call, sent.call));
            in_same_request.count() > 1
        })
    }

    /// Returns whether the members certainly end a hold in a way that every limit admits.
    fn ends_hold(&self, call: &Call, members: Members<'_>) -> bool {
        match members {
            Members::Transfers([event]) => self.transfer_ends_hold(call, event),
            Members::Steps([step]) if members.only_end_holds() => self.step_ends_hold(call, step),
            _ => false,
        }
    }

    /// Returns whether a lone transfer voids a pending transfer that its node knew, or posts it between open accounts.
    fn transfer_ends_hold(&self, call: &Call, event: &Transfer) -> bool {
        let Some(pending) = self.transfers.get(&event.pending_id) else { return false };
        let accounts = [pending.transfer.debit_account_id, pending.transfer.credit_account_id];
        let may_be_closed = accounts.iter().any(|id| self.closed.contains(id));
        let is_admitted = event.flags == tf::VOID || (event.flags == tf::POST && !may_be_closed);
        is_admitted && self.was_visible(pending, call)
    }

    /// Returns whether every limit must admit a lone capture or void: its node knew the hold, the opposite step can't
    /// have ended the hold yet, and no disk was too full for its splits.
    fn step_ends_hold(&self, call: &Call, step: &Step) -> bool {
        let Some(opening) = self.booked.get(&step.transaction.key(StepKind::Hold)) else { return false };
        let is_held = opening.transfer.flags & tf::PENDING != 0 && self.was_visible(opening, call);

        let other_end = if step.kind() == StepKind::Void { StepKind::Capture } else { StepKind::Void };
        let other_leg = self.booked.get(&step.transaction.key(other_end));
        let may_have_ended = other_leg.is_some_and(|leg| leg.timestamp <= self.log_time_after(call));

        let has_splits = match &step.body.action {
            Action::Capture(items) => items.iter().any(|item| !item.splits.is_empty()),
            _ => false,
        };
        let may_lack_space = has_splits && self.limits.may_refuse_splits;

        is_held && !may_have_ended && !may_lack_space
    }

    /// Returns whether the members fit into the quota, whatever its usage was during the call.
    fn fits_quota(&self, call: &Call, earlier: &[Part<'_>], members: Members<'_>) -> bool {
        // No run reaches a quota of accounts.
        if let Members::Accounts(_) = members {
            return true;
        }
        let Some(usage) = &self.usage else { return true };
        let own_demand = members.demand();
        // No quota is defined for a transfer without a ledger, which the rules would refuse anyway.
        if own_demand.contains(&0) {
            return false;
        }

        let mut demand = self.competing_demand(call, earlier);
        demand.extend_from_slice(&own_demand);
        let demand_by_pool = usage.by_pool(&demand);

        let from = self.responses.newest_before(call.invoked_ns).timestamp;
        let to = self.log_time_after(call);
        for pool in usage.by_pool(&own_demand).into_keys() {
            for used in usage.between(pool, from, to) {
                if used + demand_by_pool[&pool] > usage.quota.max {
                    return false;
                }
            }
        }
        true
    }

    /// Returns the ledger of each pending transfer that may have taken room in the quota within the same request: those
    /// of the admitted `earlier` parts, and those of all calls that a client may have batched with this call.
    fn competing_demand(&self, call: &Call, earlier: &[Part<'_>]) -> Vec<u32> {
        let mut demand = Vec::new();
        for part in earlier {
            if part.limit.is_none() {
                demand.extend(part.members.demand());
            }
        }
        for other in self.history {
            if may_share_request(call, other) && !std::ptr::eq(call, other) {
                for part in parts_of(other) {
                    demand.extend(part.members.demand());
                }
            }
        }
        demand
    }

    /// Describes how a request has exceeded the quota, if it is known which usage its node had seen.
    fn exceeded_quota(&self, call: &Call, parts: &[Part<'_>]) -> Option<String> {
        let usage = self.usage.as_ref()?;
        let Answer::Written { timestamp, .. } = call.answer else { return None };
        let read_at = *self.limits.read_before_write.get(&timestamp)?;

        let created_parts = parts.iter().filter(|part| part.is_created);
        let created = Vec::from_iter(created_parts.flat_map(|part| part.members.demand()));
        let max = usage.quota.max;
        for (pool, count) in usage.by_pool(&created) {
            // The node has seen one of these values, so the lowest is the most lenient.
            let used = usage.between(pool, read_at, timestamp).into_iter().min()?;
            if used + count > max {
                return Some(format!("{count} pending transfers were admitted while {pool:?} had {used} of {max}"));
            }
        }
        None
    }

    /// Returns a log time that no replica had passed when a call ended: the time of a write that began afterwards.
    fn log_time_after(&self, call: &Call) -> u64 {
        // Calls are recorded when they end.
        let first = self.history.partition_point(|other| other.answered_ns <= call.answered_ns);
        for other in &self.history[first..] {
            if let Answer::Written { timestamp, .. } = other.answer
                && other.invoked_ns > call.answered_ns
            {
                return timestamp;
            }
        }
        u64::MAX
    }
}

/// Returns whether two calls are the same, or a client may have batched them.
fn may_share_request(call: &Call, other: &Call) -> bool {
    if call.answered_ns < other.invoked_ns || other.answered_ns < call.invoked_ns {
        return false;
    }
    match (&call.op, &other.op) {
        (Op::CreateTransfers(_), Op::CreateTransfers(_)) => true,
        (Op::CreateSteps(steps), Op::CreateSteps(others)) if is_one_group(steps) => is_one_group(others),
        _ => std::ptr::eq(call, other),
    }
}

/// Returns whether a call has a lone step or a single group.
fn is_one_group(steps: &[Step]) -> bool {
    groups_of(steps).count() == 1
}

/// Lists every step that any call has sent, by its transaction.
fn sent_by_transaction(history: &[Call]) -> BTreeMap<TransactionId, Vec<SentStep<'_>>> {
    let mut sent: BTreeMap<TransactionId, Vec<SentStep<'_>>> = BTreeMap::new();
    for call in history {
        let Op::CreateSteps(steps) = &call.op else { continue };
        let results: &[StepResult] = match &call.answer {
            Answer::Written { steps, .. } => steps,
            _ => &[],
        };
        let mut results = results.iter();
        for group in groups_of(steps) {
            for step in group {
                let result = results.next();
                let was_refused_by_rules = result.is_some_and(|result| result.refusal.is_some());
                sent.entry(step.transaction).or_default().push(SentStep { call, step, group, was_refused_by_rules });
            }
        }
    }
    sent
}
