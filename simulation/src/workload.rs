//! Generates the requests of simulated clients from a seed.
//!
//! Requests are drawn to collide: few accounts with small balances, ids used twice, pending transfers that several
//! clients try to resolve, originals that several refund, requests repeated whole. A [`Generator`] makes requests and
//! learns from the responses. It needs no cluster, so the rules alone can be tested with the same requests.
//!
//! Each request follows one of the client's habits (`plan::Habit`). The submodules draw the requests of the habits.
//! A `match` on `rng.below(n)` is a weighted choice: an arm that covers k numbers is taken in k of n cases.
//!
//! Not here: how requests are sent (`client_adapter.rs`), and when clients stop (`cluster.rs`).

mod items;
mod names;
pub mod race;
mod reads;
#[cfg(test)]
mod tests;
mod transactions;
mod transfers;

use std::{cell::RefCell, collections::VecDeque, rc::Rc};

pub(crate) use self::{items::LEDGERS as TRANSACTION_LEDGERS, names::NamesGenerator};
use crate::{
    auditor::records::{account_flags as af, transfer_flags as tf, *},
    client_adapter::labelled_step,
    plan::{ClientPlan, Habit, Plan, Tuning},
    random::Rng,
};

/// The ledger of all habits except those that send steps.
pub(crate) const MAIN_LEDGER: u32 = 1;

/// A second ledger with few transfers, for the rules that keep ledgers apart.
pub(crate) const FOREIGN_LEDGER: u32 = 2;

/// The account that funds the wallets. It has no limit.
pub(crate) const BANK: u128 = 1;

/// The first of the wallets, whose ids are consecutive. A wallet's debits must not exceed its credits.
const FIRST_WALLET: u128 = 100;

/// Accounts without a limit that receive payments.
pub(crate) const MERCHANTS: &[u128] = &[1_000, 1_001, 1_002];

/// Accounts whose credits must not exceed their debits.
pub(crate) const VAULTS: &[u128] = &[2_000, 2_001];

/// The accounts of the foreign ledger.
const FOREIGN_ACCOUNTS: &[u128] = &[3_000, 3_001];

/// Accounts that are imported with timestamps in the past.
const IMPORTED_ACCOUNTS: &[u128] = &[4_000, 4_001];

/// The code of all initial accounts.
const ACCOUNT_CODE: u16 = 10;

/// The id of the transfer that funds the first wallet. It exists in every run of these habits, and is not pending.
const FIRST_FUNDING_ID: u128 = 1;

/// How many writes, and how many pending transfers, the clients remember. With few, clients often pick the same.
const REMEMBERED_MAX: usize = 64;

/// How many single transfers the clients remember.
const REMEMBERED_TRANSFERS_MAX: usize = 4 * REMEMBERED_MAX;

/// How many transfers of one request are remembered, so that a large request doesn't displace all others.
const REMEMBERED_TRANSFERS_PER_REQUEST: usize = 8;

/// What all clients of a run know together.
#[derive(Default)]
pub struct Workload {
    wallets_count: u64,
    /// The ids of the accounts that responses have shown as created.
    created_accounts: Vec<u128>,
    /// Pending transfers that may still be open.
    recent_pendings: VecDeque<Transfer>,
    /// Transfers that can be refunded, at most one of each request, oldest first.
    originals: Vec<Transfer>,
    /// How many refunds were drawn.
    refunds_count: usize,
    /// Transfers of the latest requests, whatever became of them.
    recent_transfers: VecDeque<Transfer>,
    recent_writes: VecDeque<Op>,
    transactions: transactions::Transactions,
    pub race: race::Race,
    /// The newest log time in a response.
    log_time: u64,
    /// All clients repeat requests without pause while this is set.
    pub storm: bool,
    /// Whether the cluster starts with older binaries, which refuse `paid_by` until the upgrade is finalized.
    pub has_older_nodes: bool,
}

pub type SharedWorkload = Rc<RefCell<Workload>>;

impl Workload {
    pub fn new(tuning: &Tuning) -> Self {
        Self { wallets_count: tuning.wallets, ..Self::default() }
    }

    /// Prepares the workloads of a plan, and returns the requests that the bootstrap actor sends for them.
    pub fn set_up(&mut self, plan: &Plan) -> Vec<Op> {
        let mut requests = if plan.only_races() { Vec::new() } else { self.initial_requests() };
        if plan.races() {
            self.race = race::Race::new(self.wallets_count, plan.only_races());
            requests.extend(self.race.initial_requests());
        }
        requests
    }

    /// Returns the requests that create the accounts and their balances. Imported accounts come first, as their
    /// timestamps lie in the past.
    pub fn initial_requests(&self) -> Vec<Op> {
        vec![
            Op::CreateAccounts(imported_accounts()),
            Op::CreateAccounts(self.ordinary_accounts()),
            Op::CreateTransfers(self.opening_transfers()),
        ]
    }

    /// Returns the initial accounts that aren't imported. The wallets vary in history and text, for queries to select.
    fn ordinary_accounts(&self) -> Vec<Account> {
        let mut accounts = vec![initial_account(BANK, MAIN_LEDGER, af::HISTORY)];
        for index in 0..self.wallets_count {
            let id = FIRST_WALLET + u128::from(index);
            let mut wallet = initial_account(id, MAIN_LEDGER, af::DEBITS_MUST_NOT_EXCEED_CREDITS);
            if index.is_multiple_of(3) {
                wallet.flags |= af::HISTORY;
            }
            wallet.text = Text { reference: (index % 4) as u32, memo: (index % 2) as u32 };
            accounts.push(wallet);
        }
        for &id in MERCHANTS {
            accounts.push(initial_account(id, MAIN_LEDGER, 0));
        }
        for &id in VAULTS {
            accounts.push(initial_account(id, MAIN_LEDGER, af::CREDITS_MUST_NOT_EXCEED_DEBITS | af::HISTORY));
        }
        for &id in FOREIGN_ACCOUNTS {
            let text = Text { reference: 1, memo: 0 };
            accounts.push(Account { text, ..initial_account(id, FOREIGN_LEDGER, 0) });
        }
        accounts
    }

    /// Returns the transfers that give each wallet between 5 and 65 units, and each vault room for credits of 100.
    fn opening_transfers(&self) -> Vec<Transfer> {
        const FIRST_VAULT_TRANSFER_ID: u128 = 10_000;
        let transfer = |id, debit_account_id, credit_account_id, amount| Transfer {
            id,
            debit_account_id,
            credit_account_id,
            amount,
            ledger: MAIN_LEDGER,
            code: 1,
            ..Transfer::default()
        };

        let mut transfers = Vec::new();
        for index in 0..u128::from(self.wallets_count) {
            let balance = 5 + 10 * (index % 7);
            transfers.push(transfer(FIRST_FUNDING_ID + index, BANK, FIRST_WALLET + index, balance));
        }
        for (&vault, id) in VAULTS.iter().zip(FIRST_VAULT_TRANSFER_ID..) {
            transfers.push(transfer(id, vault, BANK, 100));
        }
        transfers
    }

    /// Remembers a write that was drawn, so that later requests can repeat it or refer to its transfers.
    fn remember(&mut self, op: &Op) {
        if let Op::CreateTransfers(events) = op {
            self.recent_transfers.extend(events.iter().take(REMEMBERED_TRANSFERS_PER_REQUEST));
            keep_newest(&mut self.recent_transfers, REMEMBERED_TRANSFERS_MAX);
        }
        if op.is_write() {
            self.recent_writes.push_back(op.clone());
            keep_newest(&mut self.recent_writes, REMEMBERED_MAX);
        }
    }

    /// Learns from a response what later requests build on: the log time, the sums of accounts, and what was created.
    pub fn learn(&mut self, op: &Op, answer: &Answer) {
        let (Answer::Written { timestamp, .. } | Answer::Read { timestamp, .. }) = answer else { return };
        self.log_time = self.log_time.max(*timestamp);
        if let Answer::Read { rows: Rows::Accounts(accounts), .. } = answer {
            self.transactions.learn_sums(accounts);
        }

        let Answer::Written { results, steps: step_results, .. } = answer else { return };
        if race::owns(op) {
            return self.race.note_answered(op);
        }
        match op {
            Op::CreateTransfers(events) => self.learn_transfers(created_events(events, results)),
            Op::CreateSteps(steps) => self.transactions.learn_steps(steps, step_results),
            Op::CreateAccounts(events) if *events == items::accounts() => self.transactions.has_accounts = true,
            Op::CreateAccounts(events) => {
                let accounts = created_events(events, results);
                self.created_accounts.extend(accounts.iter().map(|account| account.id));
            }
            _ => {}
        }
    }

    /// Remembers which of a request's created transfers can later be refunded, posted or voided.
    fn learn_transfers(&mut self, mut created: Vec<Transfer>) {
        created.retain(|transfer| !TRANSACTION_LEDGERS.contains(&transfer.ledger));
        if let Some(original) = created.iter().find(|transfer| transfer.is_refundable()) {
            self.originals.push(*original);
        }
        self.recent_pendings.extend(created.iter().filter(|transfer| transfer.flags & tf::PENDING != 0));
        keep_newest(&mut self.recent_pendings, REMEMBERED_MAX);
    }
}

fn initial_account(id: u128, ledger: u32, flags: u16) -> Account {
    Account { id, ledger, code: ACCOUNT_CODE, flags, ..Account::default() }
}

/// Returns the imported accounts, whose timestamps are 1,000 ns, 2,000 ns, and so on.
fn imported_accounts() -> Vec<Account> {
    let mut accounts = Vec::new();
    for (&id, position) in IMPORTED_ACCOUNTS.iter().zip(1u64..) {
        accounts.push(Account { timestamp: position * 1_000, ..initial_account(id, MAIN_LEDGER, af::IMPORTED) });
    }
    accounts
}

/// Returns the events of a request whose result is `created`.
fn created_events<T: Copy>(events: &[T], results: &[Outcome]) -> Vec<T> {
    let mut created = Vec::new();
    for (index, result) in results.iter().enumerate() {
        if result.status == CREATED {
            created.push(events[index]);
        }
    }
    created
}

fn keep_newest<T>(queue: &mut VecDeque<T>, count_max: usize) {
    while queue.len() > count_max {
        queue.pop_front();
    }
}

/// An operation, and the consistency that it asks for.
pub struct Request {
    pub op: Op,
    pub level: Level,
}

impl Request {
    pub fn linearizable(op: Op) -> Self {
        Self { op, level: Level::Linearizable }
    }
}

/// Generates the requests of one client.
pub struct Generator {
    client: u32,
    plan: ClientPlan,
    rng: Rng,
    /// Decides which steps request their legs, independently of what the steps book.
    legs_rng: Rng,
    /// Decides who pays for each refund, independently of what the refund returns.
    payers_rng: Rng,
    workload: SharedWorkload,
    ids_count: u128,
    /// Whether the last request was the read of the habit `Require`, so that the next one has conditions.
    has_just_read_sums: bool,
}

impl Generator {
    pub fn new(client: u32, plan: ClientPlan, seed: u64, workload: SharedWorkload) -> Self {
        let rng = Rng::new(seed, &format!("client {client}"));
        let legs_rng = Rng::new(seed, &format!("legs of client {client}"));
        let payers_rng = Rng::new(seed, &format!("payers of client {client}"));
        Self { client, plan, rng, legs_rng, payers_rng, workload, ids_count: 0, has_just_read_sums: false }
    }

    /// Draws the pause before the next request, in milliseconds.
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

    /// Draws one of the client's habits, and a request of that habit.
    pub fn request(&mut self) -> Request {
        let op = match self.habit() {
            Habit::Pay => self.transfers(Self::payment),
            Habit::TwoPhase => self.transfers(Self::two_phase),
            Habit::Expire => self.transfers(Self::expiring),
            Habit::Chain => self.chains(Self::chain_member),
            Habit::Control => self.transfers_or_chains(Self::control_or_affected),
            Habit::Refund => self.transfers_or_chains(Self::refund),
            Habit::Balance => self.transfers(Self::balancing),
            Habit::Close => self.transfers(Self::closing),
            Habit::Import => self.imports(),
            Habit::Open => self.open_accounts(),
            Habit::Repeat => self.repetition(),
            Habit::Conflict => self.transfers(Self::conflict),
            Habit::Nonsense => self.transfers(Self::invalid_transfer),
            Habit::Lookup => self.lookup(),
            Habit::Query => self.query(),
            Habit::Stale => return self.stale_read(),
            // These requests aren't remembered, so that they don't dilute what the other habits repeat and vary.
            Habit::Transact => return self.transaction_request(),
            Habit::Link => return Request::linearizable(self.request_with_groups()),
            Habit::Require => return Request::linearizable(self.request_for_conditions()),
            Habit::Race => return Request::linearizable(self.racing_request()),
        };
        self.workload.borrow_mut().remember(&op);
        Request::linearizable(op)
    }

    /// Draws a request for a caller that shares its client. Most have a shape that the client batches, or almost.
    pub fn small_request(&mut self) -> Request {
        let level = match self.rng.below(4) {
            0 => Level::Local,
            1 => Level::Bounded { max_ms: *self.rng.pick(&[50, 5_000]) },
            _ => Level::Linearizable,
        };
        match self.rng.below(20) {
            0 => {
                // In a batch, this transfer would be linked to the transfer of another caller.
                let open_chain = Transfer { flags: tf::LINKED, ..self.payment() };
                Request::linearizable(Op::CreateTransfers(vec![self.payment(), open_chain]))
            }
            1..6 => Request { op: self.small_lookup(), level },
            6..11 => Request { op: self.newest_transfers_query(), level },
            _ => self.request(),
        }
    }

    /// Returns an id that no request has had. Its upper half identifies the client.
    pub fn new_id(&mut self) -> u128 {
        self.ids_count += 1;
        let prefix = u128::from(self.client) + 1;
        (prefix << 64) | self.ids_count
    }

    /// Draws the habit of the next request. During a retry storm, most requests are repetitions.
    fn habit(&mut self) -> Habit {
        if self.has_just_read_sums {
            return Habit::Require;
        }
        let is_storm = self.workload.borrow().storm && !self.plan.only_races();
        if is_storm && self.rng.percent(80) { Habit::Repeat } else { *self.rng.pick(&self.plan.habits) }
    }

    /// Draws a recent write of any client. Returns a read if there has been no write yet.
    fn repetition(&mut self) -> Op {
        let write = pick_from(&mut self.rng, &self.workload.borrow().recent_writes);
        write.unwrap_or_else(|| Op::LookupAccounts(vec![BANK]))
    }

    /// Draws a pending transfer that may still be open.
    fn recent_pending(&mut self) -> Option<Transfer> {
        pick_from(&mut self.rng, &self.workload.borrow().recent_pendings)
    }

    /// Draws a transfer of a recent request, whatever became of it.
    fn recent_transfer(&mut self) -> Option<Transfer> {
        pick_from(&mut self.rng, &self.workload.borrow().recent_transfers)
    }

    /// Draws a wallet. Half of the draws return the first wallet, so that all clients compete for it.
    fn wallet(&mut self) -> u128 {
        let wallets_count = self.workload.borrow().wallets_count;
        let index = if self.rng.percent(50) { 0 } else { self.rng.below(wallets_count) };
        FIRST_WALLET + u128::from(index)
    }

    /// Draws an account of any kind, and mostly a wallet.
    fn any_account(&mut self) -> u128 {
        const ABSENT_ACCOUNT: u128 = 999_999;
        match self.rng.below(20) {
            0 => BANK,
            1..4 => *self.rng.pick(MERCHANTS),
            4 => *self.rng.pick(VAULTS),
            5 => *self.rng.pick(IMPORTED_ACCOUNTS),
            6 => {
                let workload = self.workload.borrow();
                let created = &workload.created_accounts;
                if created.is_empty() { ABSENT_ACCOUNT } else { *self.rng.pick(created) }
            }
            _ => self.wallet(),
        }
    }

    /// Draws a few accounts to create, or a payment to an account that doesn't exist.
    fn open_accounts(&mut self) -> Op {
        if self.rng.percent(30) {
            // The refusal burns the payment's id.
            let mut payment = self.payment();
            payment.credit_account_id = self.new_id();
            return Op::CreateTransfers(vec![payment]);
        }

        let count = self.rng.range(1, 4);
        let mut accounts: Vec<Account> = (0..count).map(|_| self.account_to_create()).collect();
        if count > 1 && self.rng.percent(40) {
            accounts[0].flags |= af::LINKED;
        } else if self.rng.percent(5) {
            // No new account may have this flag.
            accounts[0].flags |= af::FROZEN;
        }
        Op::CreateAccounts(accounts)
    }

    /// Draws an account. Some have the id of a wallet, and some have flags that exclude each other.
    fn account_to_create(&mut self) -> Account {
        const BOTH_LIMITS: u16 = af::DEBITS_MUST_NOT_EXCEED_CREDITS | af::CREDITS_MUST_NOT_EXCEED_DEBITS;
        Account {
            id: if self.rng.percent(80) { self.new_id() } else { FIRST_WALLET },
            ledger: MAIN_LEDGER,
            code: *self.rng.pick(&[ACCOUNT_CODE, ACCOUNT_CODE + 1]),
            user_data_64: self.rng.below(3),
            flags: *self.rng.pick(&[0, af::HISTORY, af::DEBITS_MUST_NOT_EXCEED_CREDITS, af::CLOSED, BOTH_LIMITS]),
            text: draw_text(&mut self.rng),
            ..Account::default()
        }
    }
}

/// Draws one element of a queue, or returns `None` if the queue is empty.
fn pick_from<T: Clone>(rng: &mut Rng, queue: &VecDeque<T>) -> Option<T> {
    if queue.is_empty() {
        return None;
    }
    let index = rng.below(queue.len() as u64) as usize;
    Some(queue[index].clone())
}

/// Draws a reference and a memo. Mostly both are empty.
pub(crate) fn draw_text(rng: &mut Rng) -> Text {
    if rng.percent(70) {
        Text::default()
    } else {
        Text { reference: draw_text_number(rng), memo: draw_text_number(rng) }
    }
}

/// Draws the number that stands for a reference or a memo. A few numbers are frequent, and the others are rare.
fn draw_text_number(rng: &mut Rng) -> u32 {
    let max = if rng.percent(60) { 2 } else { Text::LONGEST };
    rng.range(0, max.into()) as u32
}

/// Returns the first attempt of a payment that has one item, with one source and no splits.
pub(crate) fn single_leg_payment(id: TransactionId, from: u128, to: u128, amount: u128) -> Step {
    let item = Item {
        name: 0,
        amount: ItemAmount::Exactly(Amount(amount)),
        code: Some(1),
        to: Some(AccountId(to)),
        sources: vec![Source::new(AccountId(from))],
        splits: Vec::new(),
    };
    let body = Body { action: Action::Pay(vec![item]), effective_at: None, paid_by: None, text: Text::default() };
    labelled_step(id, 1, body)
}
