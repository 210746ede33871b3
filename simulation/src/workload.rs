//! Generates the requests of simulated clients from a seed.
//!
//! Requests are drawn to collide: few accounts with small balances, ids used twice, pending transfers that several
//! clients try to resolve, originals that several refund, requests repeated whole. A [`Generator`] makes requests and
//! learns from the responses. It needs no cluster, so the rules alone can be tested with the same requests.
//!
//! Not here: how requests are sent (`client_adapter.rs`), and when clients stop (`cluster.rs`).

mod items;
pub mod race;
mod transactions;

use std::{cell::RefCell, collections::VecDeque, rc::Rc};

pub(crate) use self::items::LEDGERS as TRANSACTION_LEDGERS;
use crate::{
    auditor::records::{account_flags as af, transfer_flags as tf, *},
    plan::{ClientPlan, Habit, Plan, Tuning},
    random::Rng,
};

const BANK: u128 = 1;
const MERCHANTS: &[u128] = &[1_000, 1_001, 1_002];
/// Their credits never exceed their debits.
pub(crate) const VAULTS: &[u128] = &[2_000, 2_001];
/// In another ledger.
const FOREIGN: &[u128] = &[3_000, 3_001];
/// Imported, with a timestamp in the past.
const IMPORTED: &[u128] = &[4_000, 4_001];
const WALLETS: u128 = 100;

/// How many requests are kept for repetition.
const MEMORY: usize = 64;

/// All clients refund the same original, and move on after so many refunds: more than most originals allow.
const REFUNDS_PER_ORIGINAL: usize = 8;

/// Draws a text, mostly none. A few references are frequent, and the others rare.
pub(crate) fn text(rng: &mut Rng) -> Text {
    if rng.percent(70) { Text::default() } else { Text { reference: text_number(rng), memo: text_number(rng) } }
}

fn text_number(rng: &mut Rng) -> u8 {
    let max = if rng.percent(60) { 2 } else { Text::LONGEST };
    rng.range(0, max.into()) as u8
}

/// What all clients of a run know together.
#[derive(Default)]
pub struct Workload {
    wallets: u64,
    opened: Vec<u128>,
    /// Pending transfers that may still be open.
    held: VecDeque<Transfer>,
    /// Transfers that can be refunded, at most one of each request, oldest first.
    originals: Vec<Transfer>,
    /// How many refunds were drawn.
    refunds_count: usize,
    /// Transfers of earlier requests.
    asked: VecDeque<Transfer>,
    requests: VecDeque<Op>,
    transactions: transactions::Transactions,
    pub race: race::Race,
    /// The newest log time in a response.
    told: u64,
    /// All clients repeat requests without pause while this is set.
    pub storm: bool,
}

pub type SharedWorkload = Rc<RefCell<Workload>>;

impl Workload {
    pub fn new(tuning: &Tuning) -> Self {
        Self { wallets: tuning.wallets, ..Self::default() }
    }

    /// Prepares the workloads of a plan, and returns the requests that the founder sends for them.
    pub fn set_up(&mut self, plan: &Plan) -> Vec<Op> {
        let mut requests = if plan.only_races() { Vec::new() } else { self.initial_requests() };
        if plan.races() {
            self.race = race::Race::new(self.wallets, plan.only_races());
            requests.extend(self.race.initial_requests());
        }
        requests
    }

    /// The requests that create the accounts and their balances. Imported accounts come first, as their timestamps lie
    /// in the past.
    pub fn initial_requests(&self) -> Vec<Op> {
        let account = |id, ledger, flags| Account { id, ledger, code: 10, flags, ..Account::default() };
        let imported = IMPORTED
            .iter()
            .zip(1..)
            .map(|(&id, stamp)| Account { timestamp: stamp * 1_000, ..account(id, 1, af::IMPORTED) });
        let mut accounts = vec![account(BANK, 1, af::HISTORY)];
        accounts.extend((0..self.wallets).map(|index| {
            let history = if index % 3 == 0 { af::HISTORY } else { 0 };
            let text = Text { reference: (index % 4) as u8, memo: (index % 2) as u8 };
            Account { text, ..account(WALLETS + u128::from(index), 1, af::DEBITS_MUST_NOT_EXCEED_CREDITS | history) }
        }));
        accounts.extend(MERCHANTS.iter().map(|&id| account(id, 1, 0)));
        accounts.extend(VAULTS.iter().map(|&id| account(id, 1, af::CREDITS_MUST_NOT_EXCEED_DEBITS | af::HISTORY)));
        let text = Text { reference: 1, memo: 0 };
        accounts.extend(FOREIGN.iter().map(|&id| Account { text, ..account(id, 2, 0) }));
        let transfer = |id, debit_account_id, credit_account_id, amount| Transfer {
            id,
            debit_account_id,
            credit_account_id,
            amount,
            ledger: 1,
            code: 1,
            ..Transfer::default()
        };
        let wallets = 0..u128::from(self.wallets);
        let funds = wallets.map(|index| transfer(1 + index, BANK, WALLETS + index, 5 + index % 7 * 10));
        let vaults = VAULTS.iter().zip(0..).map(|(&vault, index)| transfer(10_000 + index, vault, BANK, 100));
        vec![
            Op::CreateAccounts(imported.collect()),
            Op::CreateAccounts(accounts),
            Op::CreateTransfers(funds.chain(vaults).collect()),
        ]
    }

    fn remember(&mut self, op: &Op) {
        if let Op::CreateTransfers(events) = op {
            self.asked.extend(events.iter().take(8));
            while self.asked.len() > 4 * MEMORY {
                self.asked.pop_front();
            }
        }
        if op.is_write() {
            self.requests.push_back(op.clone());
            if self.requests.len() > MEMORY {
                self.requests.pop_front();
            }
        }
    }

    /// Learns from the response to a request.
    pub fn learn(&mut self, op: &Op, answer: &Answer) {
        let (Answer::Written { timestamp, .. } | Answer::Read { timestamp, .. }) = answer else { return };
        self.told = self.told.max(*timestamp);
        let Answer::Written { results, steps: step_results, .. } = answer else { return };
        if race::owns(op) {
            return self.race.note_answered(op);
        }
        let made = results.iter().enumerate().filter(|(_, result)| result.status == CREATED).map(|(index, _)| index);
        match op {
            Op::CreateTransfers(events) => {
                let made = made.map(|index| events[index]).filter(|event| !items::LEDGERS.contains(&event.ledger));
                self.originals.extend(made.clone().find(Transfer::is_refundable));
                self.held.extend(made.filter(|event| event.flags & tf::PENDING != 0));
                while self.held.len() > MEMORY {
                    self.held.pop_front();
                }
            }
            Op::CreateSteps(steps) => self.transactions.learn_steps(steps, step_results),
            Op::CreateAccounts(events) if *events == items::accounts() => self.transactions.has_accounts = true,
            Op::CreateAccounts(events) => self.opened.extend(made.map(|index| events[index].id)),
            _ => {}
        }
    }
}

/// Generates the requests of one client.
pub struct Generator {
    client: u32,
    plan: ClientPlan,
    rng: Rng,
    workload: SharedWorkload,
    ids: u128,
}

impl Generator {
    pub fn new(client: u32, plan: ClientPlan, seed: u64, workload: SharedWorkload) -> Self {
        Self { client, plan, rng: Rng::new(seed, &format!("client {client}")), workload, ids: 0 }
    }

    /// Milliseconds until the next request.
    pub fn think_ms(&mut self) -> u64 {
        if self.workload.borrow().storm {
            return self.rng.below(3);
        }
        // Now and then a client comes back at once, or pauses for long.
        match self.rng.below(20) {
            0 => self.plan.think_ms * 10,
            1..5 => 0,
            _ => self.rng.below(self.plan.think_ms * 2 + 1),
        }
    }

    /// The next request, and the consistency it asks for.
    pub fn request(&mut self) -> (Op, Level) {
        let storm = self.workload.borrow().storm && !self.plan.only_races();
        let habit = if storm && self.rng.percent(80) { Habit::Repeat } else { *self.rng.pick(&self.plan.habits) };
        let mut level = Level::Linearizable;
        let op = match habit {
            Habit::Pay => self.many(Self::payment),
            Habit::TwoPhase => self.many(Self::two_phase),
            Habit::Expire => self.many(Self::expiring),
            Habit::Chain => self.chains(Self::chained),
            Habit::Control => self.many_or_chains(Self::around_control),
            Habit::Refund => self.many_or_chains(Self::refund),
            // The other habits neither repeat nor vary these requests, so they stay as dense as without them.
            Habit::Transact => return self.around_transactions(),
            Habit::Link => return (self.request_with_groups(), level),
            Habit::Race => return (self.racing_request(), level),
            Habit::Balance => self.many(Self::balancing),
            Habit::Close => self.many(Self::closing),
            Habit::Import => self.imports(),
            Habit::Open => self.open_accounts(),
            Habit::Repeat => {
                let workload = self.workload.borrow();
                match workload.requests.len() {
                    0 => None,
                    count => workload.requests.get(self.rng.below(count as u64) as usize).cloned(),
                }
                .unwrap_or_else(|| Op::LookupAccounts(vec![BANK]))
            }
            Habit::Conflict => self.many(Self::conflict),
            Habit::Nonsense => self.many(Self::nonsense),
            Habit::Lookup => self.lookup(),
            Habit::Query => self.query(),
            Habit::Stale => {
                level = match self.rng.below(3) {
                    0 => Level::Bounded { max_ms: *self.rng.pick(&[50, 500, 5_000]) },
                    _ => Level::Local,
                };
                if self.rng.percent(60) { self.lookup() } else { self.query() }
            }
        };
        self.workload.borrow_mut().remember(&op);
        (op, level)
    }

    /// The next request of a caller that shares its client: mostly of a shape that is batched, or just not.
    pub fn small_request(&mut self) -> (Op, Level) {
        let level = match self.rng.below(4) {
            0 => Level::Local,
            1 => Level::Bounded { max_ms: *self.rng.pick(&[50, 5_000]) },
            _ => Level::Linearizable,
        };
        match self.rng.below(20) {
            0 => {
                let open_chain = Transfer { flags: tf::LINKED, ..self.payment() };
                (Op::CreateTransfers(vec![self.payment(), open_chain]), Level::Linearizable)
            }
            1..6 => {
                let count = self.rng.range(1, 3);
                let known_or_absent = |_| if self.rng.percent(80) { self.anyone() } else { self.id() };
                (Op::LookupAccounts((0..count).map(known_or_absent).collect()), level)
            }
            6..11 => {
                let account_id = self.anyone();
                let both = AccountFilter { debits: true, credits: true, reversed: true, ..AccountFilter::default() };
                (Op::AccountTransfers(AccountFilter { account_id, limit: self.rng.range(1, 4) as u32, ..both }), level)
            }
            _ => self.request(),
        }
    }

    /// An id that no request has had.
    pub fn id(&mut self) -> u128 {
        self.ids += 1;
        (u128::from(self.client) + 1) << 64 | self.ids
    }

    fn many(&mut self, mut one: impl FnMut(&mut Self) -> Transfer) -> Op {
        let count = if self.rng.percent(40) { 1 } else { self.rng.range(1, self.plan.events_max) };
        Op::CreateTransfers((0..count).map(|_| one(self)).collect())
    }

    fn many_or_chains(&mut self, one: impl FnMut(&mut Self) -> Transfer) -> Op {
        if self.rng.percent(30) { self.chains(one) } else { self.many(one) }
    }

    fn wallet(&mut self) -> u128 {
        let wallets = self.workload.borrow().wallets;
        // Half of all use the first: an account that every client competes for.
        let index = if self.rng.percent(50) { 0 } else { self.rng.below(wallets) };
        WALLETS + u128::from(index)
    }

    fn anyone(&mut self) -> u128 {
        match self.rng.below(20) {
            0 => BANK,
            1..4 => *self.rng.pick(MERCHANTS),
            4 => *self.rng.pick(VAULTS),
            5 => *self.rng.pick(IMPORTED),
            6 => {
                let workload = self.workload.borrow();
                let count = workload.opened.len() as u64;
                if count == 0 { 999_999 } else { workload.opened[self.rng.below(count) as usize] }
            }
            _ => self.wallet(),
        }
    }

    fn amount(&mut self) -> u128 {
        match self.rng.below(20) {
            0 => 0,
            1 => 1_000,
            _ => u128::from(self.rng.range(1, 9)),
        }
    }

    fn payment(&mut self) -> Transfer {
        let (from, to) = match self.rng.below(10) {
            0..3 => (BANK, self.wallet()),
            _ => (self.wallet(), self.anyone()),
        };
        let to = if to == from && self.rng.percent(95) { *self.rng.pick(MERCHANTS) } else { to };
        // One large top-up would end the competition for a wallet's money for the rest of the run.
        let amount = if from == BANK { self.rng.range(1, 9).into() } else { self.amount() };
        Transfer {
            id: self.id(),
            debit_account_id: from,
            credit_account_id: to,
            amount,
            user_data_128: u128::from(self.rng.below(3)),
            user_data_64: self.rng.below(3),
            user_data_32: self.rng.below(3) as u32,
            ledger: 1,
            code: self.rng.range(1, 3) as u16,
            text: text(&mut self.rng),
            ..Transfer::default()
        }
    }

    fn held(&mut self) -> Option<Transfer> {
        let workload = self.workload.borrow();
        match workload.held.len() as u64 {
            0 => None,
            count => Some(workload.held[self.rng.below(count) as usize]),
        }
    }

    fn two_phase(&mut self) -> Transfer {
        match self.held() {
            Some(held) if self.rng.percent(60) => self.resolve(&held),
            _ => {
                let timeout = if self.rng.percent(50) { 0 } else { self.rng.range(3, 40) as u32 };
                Transfer { flags: tf::PENDING, timeout, ..self.payment() }
            }
        }
    }

    fn resolve(&mut self, held: &Transfer) -> Transfer {
        let void = self.rng.percent(35);
        let amount = match self.rng.below(6) {
            0 => 0,
            1 => held.amount,
            2 => held.amount.saturating_add(1),
            3 | 4 if !void => AMOUNT_MAX,
            _ => held.amount / 2,
        };
        let amount = if void && self.rng.percent(70) { 0 } else { amount };
        let named = self.rng.percent(30);
        Transfer {
            id: self.id(),
            pending_id: held.id,
            amount,
            debit_account_id: if named { held.debit_account_id } else { 0 },
            credit_account_id: if named { held.credit_account_id } else { 0 },
            user_data_64: self.rng.below(2),
            ledger: if named { held.ledger } else { 0 },
            code: if self.rng.percent(10) { 7 } else { 0 },
            flags: if void { tf::VOID } else { tf::POST },
            text: text(&mut self.rng),
            ..Transfer::default()
        }
    }

    /// A transfer of an earlier request, whatever became of it.
    fn asked(&mut self) -> Option<Transfer> {
        let workload = self.workload.borrow();
        match workload.asked.len() as u64 {
            0 => None,
            count => Some(workload.asked[self.rng.below(count) as usize]),
        }
    }

    /// Mostly the original whose turn it is, else one whose refunds may have been flushed since, or the newest.
    fn original(&mut self) -> Option<Transfer> {
        let workload = self.workload.borrow();
        let newest = workload.originals.len().checked_sub(1)?;
        let turn = newest.min(workload.refunds_count / REFUNDS_PER_ORIGINAL);
        let index = match self.rng.below(10) {
            0 => newest,
            1..4 => self.rng.range(0, turn as u64) as usize,
            _ => turn,
        };
        Some(workload.originals[index])
    }

    fn refund(&mut self) -> Transfer {
        self.workload.borrow_mut().refunds_count += 1;
        let original = if self.rng.percent(10) { self.asked() } else { self.original() };
        let Some(original) = original else { return self.payment() };
        let (debit_account_id, credit_account_id, ledger) = match self.rng.below(20) {
            0 => (original.debit_account_id, original.credit_account_id, 0),
            1 => (0, 0, 2),
            2..6 => (original.credit_account_id, original.debit_account_id, original.ledger),
            _ => (0, 0, 0),
        };
        Transfer {
            id: self.id(),
            pending_id: original.id,
            debit_account_id,
            credit_account_id,
            amount: *self.rng.pick(&[0, 1, 1, 1, 2, 2, 3, AMOUNT_MAX]),
            user_data_64: self.rng.below(2),
            ledger,
            code: if self.rng.percent(10) { 7 } else { 0 },
            flags: tf::REFUND,
            text: text(&mut self.rng),
            ..Transfer::default()
        }
    }

    /// A control transfer, or one that it affects. A wallet is frozen for a fifth of the time.
    fn around_control(&mut self) -> Transfer {
        match self.rng.below(15) {
            0 => self.control(tf::FREEZING),
            1..5 => self.control(tf::UNFREEZING),
            5..8 => self.control(tf::SETTING_LIMIT),
            8..12 => self.two_phase(),
            _ => self.payment(),
        }
    }

    fn control(&mut self, flags: u16) -> Transfer {
        // The limits of wallets are small, so that clients still compete for the last unit.
        let (debit_account_id, limit) = match self.rng.below(10) {
            0 => (*self.rng.pick(MERCHANTS), 5),
            1 | 2 => (*self.rng.pick(VAULTS), *self.rng.pick(&[0, 30, (1 << 64) + 1, AMOUNT_MAX])),
            _ => (self.wallet(), *self.rng.pick(&[0, 5, 20, 50])),
        };
        Transfer { flags, debit_account_id, amount: 0, user_data_128: limit, ..self.payment() }
    }

    fn expiring(&mut self) -> Transfer {
        match self.held() {
            Some(held) if self.rng.percent(40) => self.resolve(&held),
            _ => Transfer { flags: tf::PENDING, timeout: self.rng.range(1, 2) as u32, ..self.payment() },
        }
    }

    fn chained(&mut self) -> Transfer {
        match self.held() {
            Some(held) if self.rng.percent(25) => self.resolve(&held),
            _ => self.payment(),
        }
    }

    fn chains(&mut self, mut one: impl FnMut(&mut Self) -> Transfer) -> Op {
        let mut events = Vec::new();
        for _ in 0..self.rng.range(1, 3) {
            let length = self.rng.range(1, 5);
            for place in 0..length {
                let mut event = one(self);
                // No wallet has this amount, so the chain fails. The bank would pay it.
                if self.rng.percent(10) && event.debit_account_id != BANK {
                    event.amount = 100_000;
                }
                if place + 1 < length || self.rng.percent(4) {
                    event.flags |= tf::LINKED;
                }
                events.push(event);
            }
        }
        Op::CreateTransfers(events)
    }

    fn balancing(&mut self) -> Transfer {
        let flags =
            *self.rng.pick(&[tf::BALANCING_DEBIT, tf::BALANCING_CREDIT, tf::BALANCING_DEBIT | tf::BALANCING_CREDIT]);
        let pending = if self.rng.percent(30) { tf::PENDING } else { 0 };
        let amount = *self.rng.pick(&[3, 20, AMOUNT_MAX]);
        let mut transfer = Transfer { flags: flags | pending, amount, ..self.payment() };
        if self.rng.percent(30) {
            (transfer.debit_account_id, transfer.credit_account_id) = (*self.rng.pick(VAULTS), self.wallet());
        }
        transfer
    }

    fn closing(&mut self) -> Transfer {
        match self.held() {
            Some(held) if held.flags & (tf::CLOSING_DEBIT | tf::CLOSING_CREDIT) != 0 && self.rng.percent(70) => {
                Transfer { id: self.id(), pending_id: held.id, flags: tf::VOID, ..Transfer::default() }
            }
            _ if self.rng.percent(30) => {
                let flags = tf::PENDING | *self.rng.pick(&[tf::CLOSING_DEBIT, tf::CLOSING_CREDIT]);
                let timeout = self.rng.range(1, 3) as u32;
                Transfer { flags, timeout, amount: self.rng.below(3).into(), ..self.payment() }
            }
            _ => self.payment(),
        }
    }

    fn imports(&mut self) -> Op {
        let told = self.workload.borrow().told;
        let mut stamp = told + self.rng.range(1, 1_000);
        let mut events = Vec::new();
        for _ in 0..self.rng.range(1, 4) {
            stamp += self.rng.range(1, 50);
            let timestamp = if self.rng.percent(5) {
                *self.rng.pick(&[0, 1_500, u64::MAX, told + 3_600_000_000_000])
            } else {
                stamp
            };
            let flags = if self.rng.percent(4) { 0 } else { tf::IMPORTED };
            let event = match self.rng.below(20) {
                0 => self.refund(),
                1 => self.control(tf::SETTING_LIMIT),
                _ => self.payment(),
            };
            events.push(Transfer { flags: flags | event.flags, timestamp, ..event });
        }
        Op::CreateTransfers(events)
    }

    fn open_accounts(&mut self) -> Op {
        if self.rng.percent(30) {
            // Pays into an account that doesn't exist yet: burns the id.
            let mut payment = self.payment();
            payment.credit_account_id = self.id();
            return Op::CreateTransfers(vec![payment]);
        }
        let count = self.rng.range(1, 4);
        let mut accounts: Vec<Account> = (0..count)
            .map(|_| Account {
                id: if self.rng.percent(80) { self.id() } else { WALLETS },
                ledger: 1,
                code: self.rng.range(10, 11) as u16,
                user_data_64: self.rng.below(3),
                flags: *self.rng.pick(&[0, af::HISTORY, af::DEBITS_MUST_NOT_EXCEED_CREDITS, af::CLOSED, 3 << 1]),
                text: text(&mut self.rng),
                ..Account::default()
            })
            .collect();
        if count > 1 && self.rng.percent(40) {
            accounts[0].flags |= af::LINKED;
        } else if self.rng.percent(5) {
            accounts[0].flags |= af::FROZEN;
        }
        Op::CreateAccounts(accounts)
    }

    fn conflict(&mut self) -> Transfer {
        // An open pending transfer is older, and after a flush it is found in a cache.
        let asked = if self.rng.percent(15) { self.held() } else { self.asked() };
        let Some(mut transfer) = asked else { return self.payment() };
        transfer.flags &= !tf::LINKED;
        match self.rng.below(11) {
            0 => transfer.amount = transfer.amount.wrapping_add(1),
            1 => transfer.debit_account_id = self.wallet(),
            2 => transfer.credit_account_id = self.anyone(),
            3 => transfer.user_data_128 = transfer.user_data_128.wrapping_add(1),
            4 => transfer.user_data_64 += 1,
            5 => transfer.user_data_32 += 1,
            6 => transfer.code = transfer.code.wrapping_add(1),
            7 => transfer.flags ^= tf::PENDING,
            8 | 9 => transfer.text = text(&mut self.rng),
            _ => {}
        }
        transfer
    }

    fn nonsense(&mut self) -> Transfer {
        let mut transfer = self.payment();
        match self.rng.below(33) {
            0 => transfer.id = 0,
            1 => transfer.id = u128::MAX,
            2 => transfer.debit_account_id = 0,
            3 => transfer.credit_account_id = u128::MAX,
            4 => transfer.credit_account_id = transfer.debit_account_id,
            5 => transfer.pending_id = 5,
            6 => transfer.timeout = 5,
            7 => transfer.flags = tf::CLOSING_DEBIT,
            8 => transfer.ledger = 0,
            9 => transfer.code = 0,
            10 => transfer.flags = 1 << 9,
            11 => transfer.flags = tf::POST | tf::VOID,
            12 => transfer.timestamp = 77,
            13 => transfer.credit_account_id = FOREIGN[0],
            14 => transfer.ledger = 2,
            15 => transfer.debit_account_id = u128::MAX,
            16 => transfer.credit_account_id = 0,
            17 => (transfer.flags, transfer.pending_id) = (tf::POST, 0),
            18 => (transfer.flags, transfer.pending_id) = (tf::VOID, u128::MAX),
            19 => (transfer.flags, transfer.pending_id) = (tf::POST, transfer.id),
            20 => (transfer.flags, transfer.pending_id) = (tf::POST, 987_654_321),
            21 => (transfer.flags, transfer.pending_id) = (tf::VOID, 1),
            22 => (transfer.flags, transfer.pending_id, transfer.timeout) = (tf::VOID, 1, 9),
            23 => (transfer.amount, transfer.debit_account_id) = (AMOUNT_MAX / 3, BANK),
            24 => (transfer.flags, transfer.amount, transfer.debit_account_id) = (tf::PENDING, AMOUNT_MAX / 3, BANK),
            25 => transfer.debit_account_id = 123_456,
            26 => transfer.flags = *self.rng.pick(&[tf::FREEZING | tf::UNFREEZING, tf::SETTING_LIMIT | tf::PENDING]),
            27 => transfer.flags = tf::REFUND | *self.rng.pick(&[tf::POST, tf::PENDING, tf::FREEZING]),
            28 => (transfer.flags, transfer.amount) = (tf::FREEZING, 1),
            29 => (transfer.flags, transfer.pending_id) = (tf::UNFREEZING, 1),
            30 => (transfer.flags, transfer.pending_id) = (tf::REFUND, *self.rng.pick(&[0, transfer.id, 987_654_321])),
            _ => (transfer.debit_account_id, transfer.credit_account_id) = (FOREIGN[0], FOREIGN[1]),
        }
        transfer
    }

    fn lookup(&mut self) -> Op {
        if self.rng.percent(50) {
            return Op::LookupAccounts((0..self.rng.range(1, 6)).map(|_| self.anyone()).collect());
        }
        if self.rng.percent(25) {
            let transfer = if self.rng.percent(25) { self.asked() } else { self.original() };
            return Op::GetTransfer(transfer.map_or(1, |transfer| transfer.id));
        }
        let known: Vec<u128> = self.workload.borrow().asked.iter().map(|transfer| transfer.id).collect();
        let ids = (0..self.rng.range(1, 6)).map(|_| match known.len() as u64 {
            0 => 1,
            count => known[self.rng.below(count) as usize],
        });
        Op::LookupTransfers(ids.collect())
    }

    fn query(&mut self) -> Op {
        let told = self.workload.borrow().told;
        let window = *self.rng.pick(&[1_000_000, 300_000_000, 5_000_000_000]);
        let (timestamp_min, timestamp_max) = match self.rng.below(4) {
            0 => (0, 0),
            1 => (told.saturating_sub(window), 0),
            2 => (0, told.saturating_sub(window)),
            _ => (told.saturating_sub(2 * window), told.saturating_sub(window)),
        };
        let limit = *self.rng.pick(&[1, 10, 100]);
        let sides = self.rng.range(1, 3);
        let maybe = |rng: &mut Rng, value: u64| if rng.percent(20) { value } else { 0 };
        let account = AccountFilter {
            account_id: self.anyone(),
            user_data_128: maybe(&mut self.rng, 1).into(),
            user_data_64: maybe(&mut self.rng, 2),
            user_data_32: maybe(&mut self.rng, 1) as u32,
            code: maybe(&mut self.rng, 2) as u16,
            timestamp_min,
            timestamp_max,
            limit,
            debits: sides & 1 != 0,
            credits: sides & 2 != 0,
            control: self.rng.percent(10),
            reversed: self.rng.percent(50),
        };
        let query = QueryFilter {
            reference: if self.rng.percent(60) { text_number(&mut self.rng) } else { 0 },
            user_data_128: account.user_data_128,
            user_data_64: account.user_data_64,
            user_data_32: account.user_data_32,
            ledger: maybe(&mut self.rng, 1) as u32,
            code: account.code,
            timestamp_min,
            timestamp_max,
            limit,
            reversed: account.reversed,
        };
        match self.rng.below(8) {
            0 => Op::QueryAccounts(QueryFilter { code: if query.code == 0 { 0 } else { 10 }, ..query }),
            1 | 2 => Op::QueryTransfers(query),
            3 => Op::ChangeEvents(EventsFilter { number_min: 0, timestamp_min, timestamp_max, limit }),
            4 => Op::AccountBalances(account),
            5 => Op::BalanceAt { account_id: account.account_id, at: told.saturating_sub(window).max(1) },
            _ => Op::AccountTransfers(account),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use jangbu_ledger as product;

    use super::*;
    use crate::{
        auditor::model::Model,
        client_adapter::{account_in, account_out, step_out, step_result_in, transfer_out},
        plan::HABITS,
        time::EPOCH_NS,
    };

    /// Compares the shipped rules with the auditor's model on the same requests, without a cluster.
    fn compare(seed: u64, habits: &[Habit], requests: usize, statuses: &mut BTreeSet<u32>) {
        let tuning = Plan::quiet(seed, 3, 0).tuning;
        let workload = Rc::new(RefCell::new(Workload::new(&tuning)));
        let plan = ClientPlan { habits: habits.into(), think_ms: 1, events_max: 12, data_center: None };
        let mut generator = Generator::new(0, plan, seed, workload.clone());
        let mut rng = Rng::new(seed, "times");
        let (mut books, mut model) = (product::Books::new(product::HashKey::new([1; 16])), Model::default());
        let mut time = EPOCH_NS;
        let founding = workload.borrow().initial_requests();
        for index in 0..requests {
            let op = founding.get(index).cloned().unwrap_or_else(|| generator.request().0);
            if !op.is_write() {
                continue;
            }
            let earliest = time + 10_000;
            time = earliest + rng.below(*rng.clone().pick(&[1_000, 1_000_000_000]));
            // Some holds expire within the nanoseconds of a request of steps.
            if let (Op::CreateSteps(_), Some(expiry)) = (&op, books.next_expiry())
                && (earliest..time).contains(&expiry)
            {
                time = expiry + rng.below(op.log_time_ns());
            }
            if books.next_expiry().is_some_and(|at| at <= time) && rng.percent(70) {
                expire(&mut books, &mut model, time);
                time += 10_000;
            }
            if let Op::CreateSteps(steps) = &op {
                let steps = compare_steps(&mut books, &mut model, time, steps);
                statuses.extend(steps.iter().map(|result| result.status));
                let answer = Answer::Written { log_index: 0, term: 0, timestamp: time, results: Vec::new(), steps };
                workload.borrow_mut().learn(&op, &answer);
                continue;
            }
            let (actual, expected) = match &op {
                Op::CreateAccounts(events) => {
                    let mut results = Vec::new();
                    books.create_accounts(time, &events.iter().map(account_out).collect::<Vec<_>>(), &mut results);
                    let actual: Vec<_> = results.iter().map(|it| (it.status.code(), it.timestamp)).collect();
                    (actual, model.create_accounts(time, events))
                }
                Op::CreateTransfers(events) => {
                    let mut results = Vec::new();
                    books.create_transfers(time, &events.iter().map(transfer_out).collect::<Vec<_>>(), &mut results);
                    let actual: Vec<_> = results.iter().map(|it| (it.status.code(), it.timestamp)).collect();
                    (actual, model.create_transfers(time, events))
                }
                _ => unreachable!("reads were skipped"),
            };
            if matches!(op, Op::CreateTransfers(_)) {
                statuses.extend(expected.iter().map(|it| it.status));
            }
            let expected: Vec<_> = expected.iter().map(|it| (it.status, it.timestamp)).collect();
            assert_eq!(actual, expected, "seed {seed}, request {index}: {op:?}");
            let results = expected.iter().map(|&(status, timestamp)| Outcome { status, timestamp }).collect();
            let answer = Answer::Written { log_index: 0, term: 0, timestamp: time, results, steps: Vec::new() };
            workload.borrow_mut().learn(&op, &answer);
        }
        let actual: Vec<Account> = books.accounts().map(|account| account_in(&account)).collect();
        assert_eq!(actual, model.accounts(), "seed {seed}");
    }

    fn compare_steps(books: &mut product::Books, model: &mut Model, time: u64, steps: &[Step]) -> Vec<StepResult> {
        let sent = Vec::from_iter(steps.iter().map(step_out));
        product::Step::validate_request(&sent).unwrap();
        let mut outcomes = Vec::new();
        books.create_steps(time, &sent, &mut outcomes);

        let mut expected: Vec<StepResult> = Vec::new();
        for members in groups_of(steps) {
            let now = time + 1 - steps_time_ns(&steps[expected.len()..]);
            expected.extend(model.create_group(now, members));
        }
        assert_eq!(outcomes.len(), expected.len());
        for (index, product::StepOutcome { status, state, record }) in outcomes.into_iter().enumerate() {
            let mut actual = product::StepResult { status, state, legs: Vec::new(), refusal: None };
            match record {
                Some(product::StepRecord::Booked(range)) => {
                    actual.legs.extend(range.numbers().map(|leg| books.recent_event(leg).unwrap().transfer.clone()));
                }
                Some(product::StepRecord::Refused(refusal)) => actual.refusal = Some(refusal),
                None => {}
            }
            assert_eq!(step_result_in(&actual), expected[index], "step {index} of {steps:?}");
        }
        expected
    }

    fn expire(books: &mut product::Books, model: &mut Model, time: u64) {
        let first = books.head().next_event;
        let count = books.expire(time, 100) as u64;
        for offset in 0..count {
            let event = books.recent_event(product::EventNumber(first.0 + offset)).expect("it just happened");
            model.expire(event.transfer.id.0, event.timestamp).unwrap();
        }
    }

    #[test]
    fn the_rules_and_the_auditor_agree_on_every_step() {
        let mut statuses = BTreeSet::new();
        for seed in 0..30 {
            compare(seed, &[Habit::Transact], 300, &mut statuses);
            compare(seed, &[Habit::Transact, Habit::Link], 300, &mut statuses);
        }
        assert_eq!(statuses.range(2_000..CREATED).count(), 17, "all that only steps have, but `skipped`: {statuses:?}");
    }

    #[test]
    fn the_rules_and_the_auditor_agree_on_every_result() {
        let mut statuses = BTreeSet::new();
        let habits = Vec::from_iter(HABITS.iter().copied().filter(|habit| !habit.sends_steps()));
        for seed in 0..60 {
            compare(seed, &habits, 400, &mut statuses);
        }
        assert!(statuses.len() >= 62, "{} statuses were seen: {statuses:?}", statuses.len());
        assert_eq!(
            statuses.range(1_000..CREATED).count(),
            14,
            "all of freezes, limits, refunds and text, except exists_with_different_original_id: {statuses:?}"
        );
    }
}
