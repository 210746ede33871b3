//! Generates the requests of the habit `Transact`: steps, reads of transactions, and transfers that interfere.
//!
//! All clients work on the same few recent transactions, so that their steps race. They also return to old
//! transactions, whose legs and refusals have been flushed since.
//!
//! Not here: items and accounts (`items.rs`), linked steps (`transactions/groups.rs`), and conditions
//! (`transactions/conditions.rs`).

mod at_quota;
mod conditions;
mod groups;

use std::collections::BTreeMap;

use super::{
    Generator, Request, draw_text,
    items::{self, Items, LEDGERS, LIMITED, Party},
};
use crate::{
    auditor::records::{transfer_flags as tf, *},
    client_adapter::{labelled_step, linked_steps},
    random::Rng,
    time::NS_PER_SECOND,
};

/// How many of a list's last elements count as recent. With few, the clients' steps often meet in one transaction.
const RECENT_COUNT: usize = 4;

/// A transaction has at most this many refunds. So their ids collide, and all its legs fit on one page.
const REFUNDS_MAX: u64 = 12;

/// What all clients know together about transactions. Each list has its oldest element first.
#[derive(Default)]
pub(super) struct Transactions {
    pub(super) has_accounts: bool,
    names_count: Name,
    /// The steps that were drawn, whatever became of them.
    drawn: Vec<Step>,
    /// The lone steps that were refused, or that a void has overtaken. Clients send them again.
    refused: Vec<Step>,
    /// The members of each new group that was drawn, whatever became of it.
    drawn_groups: Vec<Vec<Step>>,
    refused_groups: Vec<Vec<Step>>,
    /// The lone steps and groups that the habit `Require` has drawn.
    with_conditions: Vec<Vec<Step>>,
    /// Each account, as the most recent response to a read has shown it.
    last_read: BTreeMap<u128, Account>,
    /// The transactions that a group has tried to pay together with the same id in the other ledger.
    in_two_ledgers: Vec<TransactionId>,
    /// The holds that no response has shown as ended.
    held: Vec<Booking>,
    /// The payments and captures.
    posted: Vec<Booking>,
    /// The time up to which the latest closing has asked to close a ledger.
    closed_until: Option<u64>,
}

/// A booked step, as its result has shown it.
#[derive(Clone)]
struct Booking {
    transaction: TransactionId,
    items: Vec<BookedAmount>,
    /// The legs are known only if the step has requested them.
    legs: Vec<Transfer>,
}

impl Transactions {
    /// Learns the transactions' states from the results of a request, and which steps and groups were refused.
    pub(super) fn learn_steps(&mut self, steps: &[Step], results: &[StepResult]) {
        for (step, result) in steps.iter().zip(results) {
            self.learn_state(step, result);
        }

        // The result of a group's first member shows whether the group was refused.
        let mut first = 0;
        for members in groups_of(steps) {
            let is_refused = results.get(first).is_some_and(|result| result.refusal.is_some());
            if is_refused {
                match members {
                    [step] => self.refused.push(step.clone()),
                    _ => self.refused_groups.push(members.iter().map(Step::alone).collect()),
                }
            }
            first += members.len();
        }
    }

    /// Forgets a hold that has ended, and remembers the bookings that later steps can capture, void or refund.
    fn learn_state(&mut self, step: &Step, result: &StepResult) {
        if result.state.is_some_and(|state| state != TransactionState::Held) {
            self.held.retain(|hold| hold.transaction != step.transaction);
        }
        if result.status != CREATED || result.items.is_empty() {
            return;
        }
        let booking = Booking { transaction: step.transaction, items: result.items.clone(), legs: result.legs.clone() };
        match step.kind() {
            StepKind::Hold => self.held.push(booking),
            StepKind::Pay | StepKind::Capture => self.posted.push(booking),
            _ => {}
        }
    }
}

impl Generator {
    /// Draws a request of the habit `Transact`.
    pub(super) fn transaction_request(&mut self) -> Request {
        let has_accounts = self.workload.borrow().transactions.has_accounts;
        // A few steps arrive before their accounts exist.
        if !has_accounts && self.rng.percent(70) {
            return Request::linearizable(Op::CreateAccounts(items::accounts()));
        }

        let op = match self.rng.below(20) {
            0..3 => {
                let op = Op::GetTransaction(self.earlier_transaction());
                let level = *self.rng.pick(&[Level::Linearizable, Level::Local]);
                return Request { op, level };
            }
            3 => self.recent_events_query(),
            4 => {
                // The second transfer is often refused, which undoes the first.
                let mut first = self.interference();
                first.flags |= tf::LINKED;
                Op::CreateTransfers(vec![first, self.interference()])
            }
            5..7 => self.transfers(Self::interference),
            7 => {
                let transfer = self.transfer_targeting_leg().unwrap_or_else(|| self.interference());
                Op::CreateTransfers(vec![transfer])
            }
            _ => {
                let count = self.rng.range(1, self.plan.events_max);
                let steps = (0..count).map(|_| self.step()).collect();
                Op::CreateSteps(self.draw_include_legs(steps))
            }
        };
        Request::linearizable(op)
    }

    /// Decides for each step whether it requests its legs. A repeated step may differ from its first request in that.
    fn draw_include_legs(&mut self, mut steps: Vec<Step>) -> Vec<Step> {
        for step in &mut steps {
            step.include_legs = self.legs_rng.percent(50);
        }
        steps
    }

    /// Draws a read of recent change events. Its page is small, so that it often ends between the legs of a step.
    fn recent_events_query(&mut self) -> Op {
        let log_time = self.workload.borrow().log_time;
        let timestamp_min = log_time - self.rng.below(2 * NS_PER_SECOND);
        let limit = self.rng.range(1, 12) as u32;
        Op::ChangeEvents(EventsFilter { timestamp_min, limit, ..EventsFilter::default() })
    }

    /// Returns the request that creates the accounts of transactions, until a response has shown that they exist.
    pub fn missing_accounts(&self) -> Option<Op> {
        let has_accounts = self.workload.borrow().transactions.has_accounts;
        if has_accounts { None } else { Some(Op::CreateAccounts(items::accounts())) }
    }

    /// Draws the steps of concurrent calls: two lone steps, often of the same transaction, and sometimes a group.
    pub fn concurrent_steps(&mut self) -> Vec<Vec<Step>> {
        let first = self.step();
        let second = match self.rng.below(10) {
            0 => self.with_nearby_attempt(first.clone()),
            1 => self.with_other_body(first.clone()),
            2 => self.step_in_any_state(first.transaction),
            3..6 if matches!(first.kind(), StepKind::Refund(_)) => self.rival_refund(&first),
            _ => self.step(),
        };

        let mut calls = vec![vec![first], vec![second]];
        if self.rng.percent(50) {
            calls.push(linked_steps(&self.group()));
        }
        self.rng.shuffle(&mut calls);
        calls.into_iter().map(|steps| self.draw_include_legs(steps)).collect()
    }

    /// Draws a refund of the same items as `refund`, but with another id, and perhaps another payer.
    fn rival_refund(&mut self, refund: &Step) -> Step {
        let mut action = refund.body.action.clone();
        if let Action::Refund { id, .. } | Action::RefundAll { id } = &mut action {
            *id = *id % REFUNDS_MAX as Name + 1;
        }
        self.first_attempt(refund.transaction, action)
    }

    /// Draws from one of the shared lists: mostly one of its last elements, and otherwise any.
    fn recall<T: Clone>(&mut self, list: fn(&Transactions) -> &Vec<T>) -> Option<T> {
        let workload = self.workload.borrow();
        let list = list(&workload.transactions);
        let first = if self.rng.percent(60) { list.len().saturating_sub(RECENT_COUNT) } else { 0 };
        if list.is_empty() {
            return None;
        }
        Some(self.rng.pick(&list[first..]).clone())
    }

    /// Draws a lone step of any kind, and remembers it for later requests.
    fn step(&mut self) -> Step {
        let step = self.follow_up_step().unwrap_or_else(|| self.new_payment_or_hold());
        self.workload.borrow_mut().transactions.drawn.push(step.clone());
        step
    }

    /// Draws a step that continues, repeats or overtakes another step. Returns `None` if a new payment or hold is drawn
    /// instead, or if no suitable earlier step is known.
    fn follow_up_step(&mut self) -> Option<Step> {
        match self.rng.below(40) {
            0..6 => {
                let held = self.recall(|known| &known.held)?;
                Some(self.capture_or_void(&held))
            }
            6..15 => {
                let paid = self.recall(|known| &known.posted)?;
                Some(self.refund_step(&paid))
            }
            15..18 => self.recall(|known| &known.drawn),
            18..20 => {
                let earlier = self.recall(|known| &known.drawn)?;
                Some(self.with_other_body(earlier))
            }
            20..25 => {
                let refused = self.recall(|known| &known.refused)?;
                Some(self.with_nearby_attempt(refused))
            }
            25..28 => {
                let earlier = self.recall(|known| &known.drawn)?;
                Some(self.step_in_any_state(earlier.transaction))
            }
            28 => Some(self.overtaking_void()),
            _ => None,
        }
    }

    pub fn new_payment_or_hold(&mut self) -> Step {
        let id = self.new_transaction();
        self.payment_or_hold(id)
    }

    /// Draws the transaction of an earlier step, or a new transaction if no step was drawn yet.
    fn earlier_transaction(&mut self) -> TransactionId {
        match self.recall(|known| &known.drawn) {
            Some(step) => step.transaction,
            None => self.new_transaction(),
        }
    }

    /// Returns an id that no client has used, in a random ledger.
    fn new_transaction(&mut self) -> TransactionId {
        let known = &mut self.workload.borrow_mut().transactions;
        known.names_count += 1;
        TransactionId { ledger: draw_ledger(&mut self.rng), name: known.names_count }
    }

    /// Returns a generator of items for the transaction's ledger.
    fn items(&mut self, id: TransactionId) -> Items<'_> {
        Items { rng: &mut self.rng, ledger: id.ledger }
    }

    fn payment_or_hold(&mut self, id: TransactionId) -> Step {
        if self.rng.percent(35) { self.payment_step(id) } else { self.hold_step(id) }
    }

    fn payment_step(&mut self, id: TransactionId) -> Step {
        let action = Action::Pay(self.items(id).of_payment());
        self.first_attempt(id, action)
    }

    /// Draws a hold. Most holds expire within two seconds, and a hold with the timeout 0 never does.
    fn hold_step(&mut self, id: TransactionId) -> Step {
        let items = self.items(id).of_hold();
        let timeout = *self.rng.pick(&[0, 1, 1, 2, 30]);
        self.first_attempt(id, Action::Hold { items, timeout })
    }

    /// Draws a step that captures or voids a hold.
    fn capture_or_void(&mut self, held: &Booking) -> Step {
        let id = held.transaction;
        let action = match self.rng.below(6) {
            0 => Action::Void,
            1 => Action::CaptureAll,
            _ => Action::Capture(self.items(id).of_capture(&held.items)),
        };
        self.first_attempt(id, action)
    }

    /// Draws a refund of a payment or capture. The refund's id may have been used before.
    fn refund_step(&mut self, paid: &Booking) -> Step {
        let transaction = paid.transaction;
        let id = self.rng.range(1, REFUNDS_MAX) as Name;
        let action = if self.rng.percent(10) {
            Action::RefundAll { id }
        } else {
            Action::Refund { id, items: self.items(transaction).of_refund(&paid.items) }
        };
        self.first_attempt(transaction, action)
    }

    /// Draws a step without regard to its transaction's state, or a payment or hold under its id in the other ledger.
    fn step_in_any_state(&mut self, id: TransactionId) -> Step {
        match self.rng.below(5) {
            0 => self.first_attempt(id, Action::Void),
            1 => self.first_attempt(id, Action::CaptureAll),
            2 => self.first_attempt(id, Action::RefundAll { id: 1 }),
            3 => self.payment_or_hold(id),
            _ => self.payment_or_hold(TransactionId { ledger: items::other_ledger(id.ledger), ..id }),
        }
    }

    /// Returns the void of a new transaction, whose payment or hold is only listed, to be sent later.
    fn overtaking_void(&mut self) -> Step {
        let id = self.new_transaction();
        let overtaken = self.payment_or_hold(id);
        self.workload.borrow_mut().transactions.refused.push(overtaken);
        self.first_attempt(id, Action::Void)
    }

    /// Returns the step with an attempt number that is one lower, the same, or up to two higher.
    fn with_nearby_attempt(&mut self, step: Step) -> Step {
        let attempt = step.attempt.saturating_add_signed(*self.rng.pick(&[-1, 0, 1, 1, 2]));
        Step { attempt: attempt.max(1), ..step }
    }

    /// Changes one part of a step's body, and keeps its key and its attempt.
    fn with_other_body(&mut self, step: Step) -> Step {
        let mut body = step.body;
        match (&mut body.action, self.rng.below(4)) {
            (Action::Pay(items) | Action::Hold { items, .. } | Action::Capture(items), 0) => {
                items[0].amount = ItemAmount::Exactly(Amount(5));
            }
            (Action::Pay(items) | Action::Hold { items, .. }, 1) => items[0].sources[0].max = Some(Amount(0)),
            (Action::Pay(items) | Action::Capture(items), 2) => items[0].splits.clear(),
            (Action::Hold { timeout, .. }, 2) => *timeout += 1,
            (Action::Refund { items, .. }, 0..3) => {
                let (_name, amount) = &mut items[0];
                *amount = ItemAmount::Exactly(Amount(5));
            }
            _ => body.text.memo = (body.text.memo + 1) % Text::LONGEST,
        }
        labelled_step(step.transaction, step.attempt, body)
    }

    /// Makes a step of an action, with a random text. Some of the steps that post money get a reporting time.
    fn first_attempt(&mut self, id: TransactionId, action: Action) -> Step {
        let posts_money = !matches!(action, Action::Hold { .. } | Action::Void);
        let effective_at = if posts_money && self.rng.percent(20) { Some(self.reporting_time()) } else { None };
        let is_refund = matches!(action, Action::Refund { .. } | Action::RefundAll { .. });
        let paid_by = if is_refund { self.refund_payer(id.ledger) } else { None };
        labelled_step(id, 1, Body { action, effective_at, paid_by, text: draw_text(&mut self.rng) })
    }

    /// Draws the account that pays for a refund, if any. It may be the payee, or be poor, frozen, absent or foreign.
    fn refund_payer(&mut self, ledger: u32) -> Option<u128> {
        if self.workload.borrow().has_older_nodes {
            return None;
        }
        match self.payers_rng.below(30) {
            0..5 => Some(Party::Bank.id(ledger)),
            5..10 => Some(self.payers_rng.pick(&LIMITED).id(ledger)),
            10 => Some(Party::Absent.id(ledger)),
            11 => Some(Party::Bank.id(items::other_ledger(ledger))),
            _ => None,
        }
    }

    /// Draws a time of the last seconds, at the border of the closed period, or in the future.
    fn reporting_time(&mut self) -> u64 {
        let workload = self.workload.borrow();
        match (self.rng.below(10), workload.transactions.closed_until) {
            (0, _) => workload.log_time + NS_PER_SECOND,
            (1..4, Some(closed_until)) => closed_until + self.rng.below(2),
            _ => workload.log_time - self.rng.below(3 * NS_PER_SECOND),
        }
    }

    /// Draws a top-up, a freeze, an overdraft limit, or the closing of a period or of an account.
    fn interference(&mut self) -> Transfer {
        let ledger = draw_ledger(&mut self.rng);
        let bank = Party::Bank.id(ledger);
        let account = self.rng.pick(&LIMITED).id(ledger);
        let base = Transfer { id: self.new_id(), ledger, code: 1, ..Transfer::default() };
        let control = |flags| Transfer { debit_account_id: account, credit_account_id: bank, flags, ..base };
        // Only one account is ever frozen or closed, so that most steps succeed.
        let blocking = |flags| Transfer { debit_account_id: Party::SecondWallet.id(ledger), ..control(flags) };

        match self.rng.below(30) {
            0 | 1 => blocking(tf::FREEZING),
            2..6 => blocking(tf::UNFREEZING),
            6 => Transfer { timeout: 1, ..blocking(tf::PENDING | tf::CLOSING_DEBIT) },
            7 => Transfer { user_data_128: self.rng.below(10).into(), ..control(tf::SETTING_LIMIT) },
            8..11 => {
                let closed_until = self.reporting_time();
                self.workload.borrow_mut().transactions.closed_until = Some(closed_until);
                Transfer { user_data_64: closed_until, ..control(tf::CLOSING_PERIOD) }
            }
            _ => {
                let amount = self.rng.range(1, 60).into();
                Transfer { debit_account_id: bank, credit_account_id: account, amount, ..base }
            }
        }
    }

    /// Draws a transfer that takes an id of a leg, or that posts, voids or refunds one leg alone.
    fn transfer_targeting_leg(&mut self) -> Option<Transfer> {
        let flags = *self.rng.pick(&[tf::POST, tf::VOID, tf::REFUND, tf::REFUND]);
        let booking = match flags {
            tf::REFUND => self.recall(|known| &known.posted)?,
            _ => self.recall(|known| &known.held)?,
        };
        if booking.legs.is_empty() {
            return None;
        }
        let leg = *self.rng.pick(&booking.legs);

        if self.rng.percent(30) {
            // A leg's id contains its timestamp, so this is either the leg's id or that of a possible later leg.
            let later_ns = *self.rng.pick(&[0, NS_PER_SECOND]);
            return Some(Transfer { id: leg.id + u128::from(later_ns), ..self.interference() });
        }
        Some(Transfer { id: self.new_id(), pending_id: leg.id, amount: leg.amount, flags, ..Transfer::default() })
    }
}

/// Draws one of the two ledgers, and mostly the first.
fn draw_ledger(rng: &mut Rng) -> u32 {
    if rng.percent(85) { LEDGERS[0] } else { LEDGERS[1] }
}
