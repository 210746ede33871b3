//! The model of groups of linked steps, which book all their members or none.
//!
//! The product hashes a group's keys and bodies. This model keeps the set of the keys, and the members themselves.
//!
//! Invariants
//! * A refused group changes no transaction's record, and no group reads the refusal of a lone step.
//!
//! Not here: how one member is decided (`transactions.rs`).

use super::Model;
use crate::auditor::{
    codes::{step as sc, transfer as tc},
    records::*,
};

/// The latest refused attempt of a group.
pub(super) struct RefusedGroup {
    members: Vec<Step>,
    cause: Cause,
    timestamp: u64,
    /// The key of the member that was refused. A skipped group has no such member.
    at_fault: Option<StepKey>,
}

/// The part of a result that all members of a group share.
struct GroupAnswer {
    status: u32,
    refusal: Option<Refusal>,
}

impl Model {
    /// Executes one group, or one lone step. `now` is the first of its nanoseconds. The results contain the legs
    /// regardless of `include_legs`.
    pub fn create_group(&mut self, now: u64, members: &[Step]) -> Vec<StepResult> {
        if let [step] = members {
            return vec![self.create_step(now, step)];
        }

        let end = now + steps_time_ns(members) - 1;
        for member in members {
            self.transactions.entry(member.transaction).or_default();
        }
        let answer = match self.stored_group_answer(members) {
            Some(answer) => answer,
            None => self.decide_group(now, end, members),
        };

        let result_of = |member: &Step| {
            let state = self.transactions[&member.transaction].state(end);
            let legs = self.booked_answer(member).map(|booked| booked.legs).unwrap_or_default();
            StepResult::new(answer.status, state, answer.refusal, legs)
        };
        members.iter().map(result_of).collect()
    }

    /// Returns whether neither legs nor a refusal answer this attempt of a group or a lone step yet.
    pub fn is_undecided(&self, members: &[Step]) -> bool {
        match members {
            [step] => self.is_step_undecided(step),
            _ => self.stored_group_answer(members).is_none(),
        }
    }

    /// Returns whether an undecided group or lone step would book legs from the timestamp `now` on. Nothing is booked.
    pub fn would_book(&mut self, now: u64, members: &[Step]) -> bool {
        let end = now + steps_time_ns(members) - 1;
        self.undo = Some(Vec::new());
        let is_booked = self.book_members(now, end, members).is_ok();
        self.roll_back_chain();
        is_booked
    }

    /// Stores the refusal of an attempt of a group or a lone step.
    pub fn store_refusal(&mut self, members: &[Step], cause: Cause, timestamp: u64, at_fault: Option<StepKey>) {
        if let [step] = members {
            self.store_step_refusal(step, cause, timestamp);
            return;
        }
        let refused = RefusedGroup { members: members.to_vec(), cause, timestamp, at_fault };
        self.refused_groups.insert(group_key(members), refused);
    }

    /// Returns the answer that is stored for a group, or `None` if the group is still to be decided.
    fn stored_group_answer(&self, members: &[Step]) -> Option<GroupAnswer> {
        let booked = Vec::from_iter(members.iter().filter_map(|member| self.booked_answer(member)));
        if booked.is_empty() {
            let refused = self.refused_groups.get(&group_key(members))?;
            return refused.answer_to(members);
        }

        let status = if booked.len() < members.len() {
            sc::STEP_ALREADY_BOOKED
        } else if booked.iter().all(|answer| answer.status == tc::EXISTS) {
            tc::EXISTS
        } else {
            sc::EXISTS_WITH_DIFFERENT_BODY
        };
        Some(GroupAnswer { status, refusal: None })
    }

    /// Books all members, or stores the first fault as the group's refusal. `end` is the group's last nanosecond.
    fn decide_group(&mut self, now: u64, end: u64, members: &[Step]) -> GroupAnswer {
        self.undo = Some(Vec::new());
        let legs_by_member = match self.book_members(now, end, members) {
            Ok(legs_by_member) => legs_by_member,
            Err((at_fault, cause)) => {
                self.roll_back_chain();
                self.store_refusal(members, cause, now, Some(at_fault));
                return self.stored_group_answer(members).expect("the refusal was just stored");
            }
        };

        self.undo = None;
        for (member, legs) in members.iter().zip(legs_by_member) {
            self.transactions.entry(member.transaction).or_default().add_booked(member, legs);
        }
        GroupAnswer { status: CREATED, refusal: None }
    }

    /// Books the members in order, and returns the legs of each, or the key and the cause of the first member that is
    /// refused. After an error, the caller undoes the booked legs.
    fn book_members(&mut self, now: u64, end: u64, members: &[Step]) -> Result<Vec<Vec<Transfer>>, (StepKey, Cause)> {
        let mut legs_by_member = Vec::new();
        let mut next_timestamp = now;
        for member in members {
            let state = self.transactions.entry(member.transaction).or_default().state(end);
            let legs = self.book_legs(next_timestamp, member, state).map_err(|cause| (member.key(), cause))?;
            next_timestamp += legs.len() as u64;
            legs_by_member.push(legs);
        }
        Ok(legs_by_member)
    }
}

impl RefusedGroup {
    /// Returns the answer to a group with the same keys in any order, or `None` if that group is a higher attempt.
    fn answer_to(&self, members: &[Step]) -> Option<GroupAnswer> {
        let attempt = self.members[0].attempt;
        if members[0].attempt > attempt {
            return None;
        }

        let mut pairs = members.iter().zip(&self.members);
        let has_same_body = pairs.all(|(sent, refused)| sent.key() == refused.key() && sent.body == refused.body);
        let is_retry = members[0].attempt == attempt && has_same_body;
        let status = if is_retry { self.cause.status } else { sc::ATTEMPT_ALREADY_REFUSED };

        let position = members.iter().position(|member| Some(member.key()) == self.at_fault);
        let refusal = Refusal::Attempt {
            attempt,
            fingerprint: self.members[0].refusal_fingerprint(),
            cause: self.cause,
            timestamp: self.timestamp,
            step_index: position.map(|position| position as u8),
        };
        Some(GroupAnswer { status, refusal: Some(refusal) })
    }
}
