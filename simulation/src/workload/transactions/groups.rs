//! Generates the requests of the habit `Link`: groups of linked steps, between lone steps.
//!
//! Groups use the transactions of the habit `Transact`, which also supplies the top-ups, freezes and reads. About half
//! of the groups repeat or vary an earlier group of any client. Members are drawn and remembered as lone steps, and are
//! linked only when they are sent.

use std::collections::BTreeSet;

use crate::{
    auditor::records::*,
    client_adapter::linked_steps,
    workload::{Generator, items},
};

/// Regrouping adds members up to this number. A larger group would almost never be booked.
const MEMBERS_MAX: usize = 5;

impl Generator {
    /// Draws a request with up to three groups, or the request that creates the accounts while they are missing.
    pub(in crate::workload) fn request_with_groups(&mut self) -> Op {
        if let Some(op) = self.missing_accounts() {
            return op;
        }

        let mut steps = Vec::new();
        let groups_count = *self.rng.pick(&[1, 1, 2, 3]);
        for _ in 0..groups_count {
            steps.extend(linked_steps(&self.group()));
            if self.rng.percent(15) {
                steps.push(self.step());
            }
        }
        Op::CreateSteps(self.draw_include_legs(steps))
    }

    /// Draws the members of a well-formed group. A single member is a lone step.
    pub(super) fn group(&mut self) -> Vec<Step> {
        let earlier = match self.rng.below(10) {
            0..2 => self.recall(|known| &known.drawn_groups),
            2..6 => self.recall(|known| &known.refused_groups),
            _ => None,
        };
        if let Some(members) = earlier {
            return well_formed(self.varied_group(members));
        }
        if self.rng.percent(10) {
            // This group is delayed: it is only listed, so its members and its later attempts may overtake it.
            self.new_group();
        }
        self.new_group()
    }

    /// Draws the first attempt of a group, and lists the group and its members for later requests.
    fn new_group(&mut self) -> Vec<Step> {
        let members = match self.rng.below(12) {
            0..2 => self.raise(),
            2..4 => self.partial_capture(),
            4..6 => Some(self.purchase_in_two_ledgers()),
            6 => self.refund_in_two_ledgers(),
            7 => self.chargeback(),
            8 => Some(self.raise_in_any_state()),
            9 | 10 => Some(self.random_members()),
            _ => None,
        };
        let members = members.unwrap_or_else(|| vec![self.new_hold(), self.new_hold()]);
        let members = well_formed(members);

        let known = &mut self.workload.borrow_mut().transactions;
        known.drawn.extend_from_slice(&members);
        known.drawn_groups.push(members.clone());
        members
    }

    /// Draws the group with which an application raises a hold: the void of an open hold, and a new hold.
    fn raise(&mut self) -> Option<Vec<Step>> {
        let held = self.recall(|known| &known.held)?;
        Some(vec![self.first_attempt(held.transaction, Action::Void), self.new_hold()])
    }

    /// Draws a raise whose void comes last, and seldom finds an open hold.
    fn raise_in_any_state(&mut self) -> Vec<Step> {
        let id = self.earlier_transaction();
        vec![self.new_hold(), self.first_attempt(id, Action::Void)]
    }

    /// Draws the capture of half of an open hold, and a new hold that stands for the remainder.
    fn partial_capture(&mut self) -> Option<Vec<Step>> {
        let held = self.recall(|known| &known.held)?;
        let half_of = |item: &BookedAmount| Item::held(item.name, ItemAmount::Exactly(Amount(item.amount / 2)));
        let capture = Action::Capture(held.items.iter().map(half_of).collect());
        Some(vec![self.first_attempt(held.transaction, capture), self.new_hold()])
    }

    /// Draws two payments with the same id, one in each ledger.
    fn purchase_in_two_ledgers(&mut self) -> Vec<Step> {
        let id = self.new_transaction();
        self.workload.borrow_mut().transactions.in_two_ledgers.push(id);
        vec![self.payment_step(id), self.payment_step(in_other_ledger(id))]
    }

    /// Draws the full refunds of both payments of an earlier purchase in two ledgers.
    fn refund_in_two_ledgers(&mut self) -> Option<Vec<Step>> {
        let id = self.recall(|known| &known.in_two_ledgers)?;
        let refund = Action::RefundAll { id: 1 };
        Some(vec![self.first_attempt(in_other_ledger(id), refund.clone()), self.first_attempt(id, refund)])
    }

    /// Draws a new payment that stands for the cover of a chargeback, and the refund of an earlier payment.
    fn chargeback(&mut self) -> Option<Vec<Step>> {
        let paid = self.recall(|known| &known.posted)?;
        let cover = self.new_transaction();
        Some(vec![self.payment_step(cover), self.refund_step(&paid)])
    }

    fn random_members(&mut self) -> Vec<Step> {
        let count = self.rng.range(2, 4);
        (0..count).map(|_| self.step()).collect()
    }

    fn new_hold(&mut self) -> Step {
        let id = self.new_transaction();
        self.hold_step(id)
    }

    /// Returns an earlier group as it was, or with another attempt, order, body or set of members.
    fn varied_group(&mut self, mut members: Vec<Step>) -> Vec<Step> {
        let index = self.rng.below(members.len() as u64) as usize;
        let member = members[index].clone();
        let attempt = member.attempt;
        match self.rng.below(16) {
            0..4 => members[0] = self.with_nearby_attempt(members[0].clone()),
            4..6 => members.rotate_left(1),
            6 | 7 => members[index] = self.with_other_body(member),
            8 | 9 => return vec![member],
            10 => members[index] = Step { attempt, ..self.step() },
            11 => members.push(self.step()),
            // The new group's key differs from the earlier group's key only by one ledger.
            12 | 13 if matches!(member.kind(), StepKind::Pay | StepKind::Hold) => {
                members[index] = Step { attempt, ..self.payment_or_hold(in_other_ledger(member.transaction)) };
            }
            _ => {}
        }
        members
    }
}

/// Keeps the first step of each transaction, and gives all members the attempt of the first member.
fn well_formed(members: Vec<Step>) -> Vec<Step> {
    let attempt = members[0].attempt;
    let mut transactions = BTreeSet::new();
    let mut kept = Vec::new();
    for member in members {
        let is_first_of_transaction = transactions.insert(member.transaction);
        if is_first_of_transaction {
            kept.push(Step { attempt, ..member });
        }
    }
    kept.truncate(MEMBERS_MAX);
    kept
}

fn in_other_ledger(id: TransactionId) -> TransactionId {
    TransactionId { ledger: items::other_ledger(id.ledger), ..id }
}
