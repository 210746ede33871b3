//! Finds the marks of linked steps in the responses.
//!
//! A *group* is a sequence of linked steps, its *members*, which are booked together or not at all.

use std::collections::BTreeSet;

use crate::{
    auditor::{codes::step as status, records::*},
    marks::{self, MarkCount},
};

/// A group or a lone step, with the results of its members.
struct Answered<'a> {
    members: &'a [Step],
    results: &'a [StepResult],
}

/// Counts how often the responses show each mark.
pub(super) fn in_history(history: &[Call]) -> Vec<MarkCount> {
    let answered = answered_in(history);
    let count = |matches: fn(&Answered<'_>) -> bool| {
        let groups = answered.iter().filter(|group| group.members.len() > 1);
        groups.filter(|group| matches(group)).count() as u64
    };
    vec![
        marks::HOLD_RAISED.times(count(|group| group.has_booked(&[StepKind::Void, StepKind::Hold]))),
        marks::REST_HELD.times(count(|group| group.has_booked(&[StepKind::Capture, StepKind::Hold]))),
        marks::GROUP_IN_TWO_LEDGERS.times(count(|group| group.status() == CREATED && group.has_one_id_twice())),
        marks::GROUP_REFUNDED.times(count(|group| group.status() == CREATED && group.has_refund())),
        marks::GROUP_UNDONE.times(count(|group| group.is_refused_for_later_member())),
        marks::GROUP_PARTLY_BOOKED.times(count(|group| group.status() == status::STEP_ALREADY_BOOKED)),
        marks::GROUP_ATTEMPT_LATE.times(count(|group| group.status() == status::ATTEMPT_ALREADY_REFUSED)),
        marks::GROUP_ATTEMPT_BOOKED.times(count(|group| group.status() == CREATED && group.members[0].attempt > 1)),
        marks::GROUP_MET_EXPIRY.times(count(|group| group.status() == status::TRANSACTION_EXPIRED)),
        marks::MEMBER_BOOKED_ALONE.times(count_members_booked_alone(&answered)),
    ]
}

/// Splits each answered call with steps into its groups and lone steps.
fn answered_in(history: &[Call]) -> Vec<Answered<'_>> {
    let mut answered = Vec::new();
    for call in history {
        let Op::CreateSteps(steps) = &call.op else { continue };
        let Answer::Written { steps: all_results, .. } = &call.answer else { continue };
        let mut first = 0;
        for members in groups_of(steps) {
            // The auditor reports a response that lacks results.
            let Some(results) = all_results.get(first..first + members.len()) else { break };
            answered.push(Answered { members, results });
            first += members.len();
        }
    }
    answered
}

/// Counts the lone steps that were booked after a group with their key had been refused.
fn count_members_booked_alone(answered: &[Answered<'_>]) -> u64 {
    let mut in_refused_groups = BTreeSet::<StepKey>::new();
    let mut count = 0;
    for group in answered {
        if let [step] = group.members {
            if group.status() == CREATED && in_refused_groups.contains(&step.key()) {
                count += 1;
            }
        } else if group.results[0].refusal.is_some() {
            in_refused_groups.extend(group_key(group.members));
        }
    }
    count
}

impl Answered<'_> {
    /// Returns the status of the group, which is that of its first member.
    fn status(&self) -> u32 {
        self.results[0].status
    }

    /// Returns whether the group was booked, and has exactly these kinds of steps in this order.
    fn has_booked(&self, kinds: &[StepKind]) -> bool {
        self.status() == CREATED && self.members.iter().map(Step::kind).eq(kinds.iter().copied())
    }

    /// Returns whether the first two members have the same transaction id, whatever their ledgers are.
    fn has_one_id_twice(&self) -> bool {
        self.members[0].transaction.name == self.members[1].transaction.name
    }

    fn has_refund(&self) -> bool {
        self.members.iter().any(|member| matches!(member.kind(), StepKind::Refund(_)))
    }

    /// Returns whether this call was refused because of a member after the first, so that earlier legs were rolled
    /// back.
    fn is_refused_for_later_member(&self) -> bool {
        let names_later_member =
            matches!(self.results[0].refusal, Some(Refusal::Attempt { step_index: Some(1..), .. }));
        names_later_member && self.status() != status::ATTEMPT_ALREADY_REFUSED
    }
}
