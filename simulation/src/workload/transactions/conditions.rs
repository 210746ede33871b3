//! Generates the requests of the habit `Require`: lone steps and groups with conditions.
//!
//! A client reads the accounts of transactions, and its next request has conditions that are close to the sums that it
//! has read. So a bound often holds exactly or fails by one unit, unless another client has changed the account since.
//! Conditions are drawn for each request, so a retry has other conditions than the first request.

use super::Transactions;
use crate::{
    auditor::records::*,
    client_adapter::linked_steps,
    random::Rng,
    workload::{
        Generator,
        items::{self, LEDGERS, Party},
    },
};

/// The most conditions of a step.
const CONDITIONS_MAX: usize = 8;

impl Transactions {
    /// Remembers the sums of the accounts of transactions that a read has returned.
    pub(in crate::workload) fn learn_sums(&mut self, accounts: &[Account]) {
        for account in accounts.iter().filter(|account| LEDGERS.contains(&account.ledger)) {
            self.last_read.insert(account.id, *account);
        }
    }
}

impl Generator {
    /// Alternates between a read of all accounts of transactions, and a lone step or a group with conditions.
    pub(in crate::workload) fn request_for_conditions(&mut self) -> Op {
        if let Some(op) = self.missing_accounts() {
            return op;
        }
        if !self.has_just_read_sums {
            self.has_just_read_sums = true;
            return Op::LookupAccounts(items::accounts().iter().map(|account| account.id).collect());
        }
        self.has_just_read_sums = false;

        let mut members = self.retried_members().unwrap_or_else(|| self.new_members());
        for member in &mut members {
            member.conditions = self.conditions_for(member);
        }
        Op::CreateSteps(self.draw_include_legs(linked_steps(&members)))
    }

    /// Sometimes draws an earlier lone step or group of this habit, with the same or the next attempt.
    fn retried_members(&mut self) -> Option<Vec<Step>> {
        if !self.rng.percent(30) {
            return None;
        }
        let mut members = self.recall(|known| &known.with_conditions)?;
        if self.rng.percent(30) {
            for member in &mut members {
                member.attempt += 1;
            }
        }
        Some(members)
    }

    /// Draws a lone step or the members of a group, and lists them for retries.
    fn new_members(&mut self) -> Vec<Step> {
        let ledger = *self.rng.pick(&LEDGERS);
        let members = match self.rng.below(10) {
            0..4 => vec![self.single_leg_step(ledger)],
            4 | 5 => vec![self.single_leg_step(ledger), self.single_leg_step(ledger)],
            6..9 => vec![self.step()],
            _ => self.group(),
        };
        self.workload.borrow_mut().transactions.with_conditions.push(members.clone());
        members
    }

    /// Draws a new payment or hold with one leg, so that its effect on each account is known.
    fn single_leg_step(&mut self, ledger: u32) -> Step {
        let id = TransactionId { ledger, ..self.new_transaction() };
        let items = vec![self.items(id).with_single_leg()];
        let action = if self.rng.percent(60) { Action::Pay(items) } else { Action::Hold { items, timeout: 1 } };
        self.first_attempt(id, action)
    }

    /// Draws the conditions of a step. Most steps get one or two, and a void can't have any.
    fn conditions_for(&mut self, step: &Step) -> Vec<Condition> {
        if step.kind() == StepKind::Void {
            return Vec::new();
        }
        let count = *self.rng.pick(&[0, 1, 1, 1, 1, 1, 1, 2, 2, 2, 3, CONDITIONS_MAX]);
        (0..count).map(|_| self.condition_for(step)).collect()
    }

    /// Draws a condition that is close to the sums that were last read of its account.
    fn condition_for(&mut self, step: &Step) -> Condition {
        let item = match &step.body.action {
            Action::Pay(items) | Action::Hold { items, .. } | Action::Capture(items) => Some(self.rng.pick(items)),
            _ => None,
        };
        // If the step doesn't tell how much it moves, a small amount is a likely guess.
        let amount = match item.map(|item| item.amount) {
            Some(ItemAmount::Exactly(amount)) => amount.0,
            _ => u128::from(self.rng.range(1, 4)),
        };

        let account_id = draw_account(&mut self.rng, step.transaction.ledger, item);
        let account = self.workload.borrow().transactions.last_read.get(&account_id).copied().unwrap_or_default();
        let requirement = if self.rng.percent(25) {
            Requirement::Unchanged(draw_expected_sums(&mut self.rng, account))
        } else {
            draw_bound(&mut self.rng, account, amount)
        };
        Condition { account_id: AccountId(account_id), requirement }
    }
}

/// Draws mostly an account of `item`, and otherwise any account of the ledger. A few accounts belong to the other
/// ledger, or don't exist.
fn draw_account(rng: &mut Rng, ledger: u32, item: Option<&Item>) -> u128 {
    let party = *rng.pick(&items::existing_parties());
    let any_account = party.id(ledger);
    let payer = item.and_then(|item| item.sources.last()).map(|source| source.account_id.0);
    let payee = item.and_then(|item| item.to).map(|to| to.0);
    match rng.below(50) {
        0 => Party::Absent.id(ledger),
        1..4 => party.id(items::other_ledger(ledger)),
        4..20 => payer.unwrap_or(any_account),
        20..36 => payee.unwrap_or(any_account),
        _ => any_account,
    }
}

/// Draws mostly the sums that were read. Some have another pending sum, or other posted sums with the same balance.
fn draw_expected_sums(rng: &mut Rng, read: Account) -> Balances {
    let expected = match rng.below(10) {
        0 => Account { debits_pending: read.debits_pending.saturating_add(1), ..read },
        1 => Account { credits_pending: read.credits_pending.saturating_add(1), ..read },
        2 | 3 => Account {
            debits_posted: read.debits_posted.saturating_add(1),
            credits_posted: read.credits_posted.saturating_add(1),
            ..read
        },
        _ => read,
    };
    expected.balances()
}

/// Draws a bound for an account as it was read, which the step may move by `amount`. The bound leaves no room, exactly
/// the room for `amount`, or plenty of room. Some bounds are one unit stricter than that.
fn draw_bound(rng: &mut Rng, read: Account, amount: u128) -> Requirement {
    let room = *rng.pick(&[0, 0, amount, amount, amount, 100, AMOUNT_MAX]);
    let stricter_by = u128::from(rng.percent(20));
    let with_room = |sum: u128| Amount(sum.saturating_add(room).saturating_sub(stricter_by));
    let debits_max = with_room(read.all_debits());
    let credits_max = with_room(read.all_credits());
    match rng.below(4) {
        0 => Requirement::MinBalance(SignedAmount::difference(Amount(read.credits_posted), debits_max)),
        1 => Requirement::MaxBalance(SignedAmount::difference(credits_max, Amount(read.debits_posted))),
        2 => Requirement::MaxDebits(debits_max),
        _ => Requirement::MaxCredits(credits_max),
    }
}
