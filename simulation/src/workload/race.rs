//! Generates the requests of the habit `Race`: clients compete for the last money in the same few wallets.
//!
//! ```text
//!     bank ── small top-ups ──> wallets ── transfers, and payments of one leg ──> shop
//! ```
//!
//! Invariants, on which the search of `simulation/checker` relies
//! * A write touches one wallet, and its id is always sent with the same body.
//! * At most `UNANSWERED_MAX` of the ids that clients draw for a wallet are without a response.
//!
//! Not here: the customers and the final calls of a race (`actors/race.rs`), and its summary (`race_summary.rs`).

use super::{Generator, MAIN_LEDGER, initial_account, single_leg_payment};
use crate::{
    auditor::records::{account_flags::DEBITS_MUST_NOT_EXCEED_CREDITS, *},
    random::Rng,
};

/// The race has a ledger of its own, so that no other habit fills or freezes its wallets.
pub const LEDGER: u32 = 20;
pub const BANK: u128 = 18_000;
pub const SHOP: u128 = 19_000;
const FIRST_WALLET: u128 = 20_001;

/// Ids are short, and unlike any other number in a trace. They are odd, so that `spell_name` doesn't pad them.
const FIRST_ID: Name = 7_000_001;

const OPENING_BALANCE: u128 = 20;

/// Each id without a response doubles the states that a linearizability checker may have to search.
const UNANSWERED_MAX: usize = 4;

/// How many of a wallet's latest writes count as recent.
const RECENT_COUNT: usize = 8;

/// How many wallets one read asks for.
const READ_WALLETS_MAX: usize = 4;

/// A transfer or a payment of the race.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Movement {
    pub id: u128,
    pub from: u128,
    pub to: u128,
    pub amount: u128,
}

impl Movement {
    /// Returns the first movement of a request, if the request belongs to the race.
    pub fn of(op: &Op) -> Option<Movement> {
        match op {
            Op::CreateTransfers(transfers) => {
                let transfer = transfers.first().filter(|transfer| transfer.ledger == LEDGER)?;
                Some(Movement {
                    id: transfer.id,
                    from: transfer.debit_account_id,
                    to: transfer.credit_account_id,
                    amount: transfer.amount,
                })
            }
            Op::CreateSteps(steps) => {
                let step = steps.first().filter(|step| step.transaction.ledger == LEDGER)?;
                let Action::Pay(items) = &step.body.action else { return None };
                let item = items.first()?;
                let ItemAmount::Exactly(Amount(amount)) = item.amount else { return None };
                let from = item.sources.first()?.account_id.0;
                Some(Movement { id: step.transaction.name.into(), from, to: item.to?.0, amount })
            }
            _ => None,
        }
    }
}

/// What all racing clients know together.
#[derive(Default)]
pub struct Race {
    /// Whether the run sends only calls that the outside checker knows.
    pub is_exclusive: bool,
    wallets: Vec<Wallet>,
    ids_count: Name,
}

struct Wallet {
    id: u128,
    /// All writes that were drawn, oldest first.
    drawn: Vec<Op>,
    /// The writes that no response has shown as booked or refused.
    unanswered: Vec<Op>,
}

impl Wallet {
    /// Draws an earlier write to send again, or returns `None` if a new write should follow. The write may be that of
    /// another client, which may be on the other side of a partition.
    fn write_to_repeat(&self, rng: &mut Rng) -> Option<Op> {
        if self.unanswered.len() >= UNANSWERED_MAX {
            return Some(self.unanswered[0].clone());
        }
        if !self.drawn.is_empty() && rng.percent(20) {
            let first = if rng.percent(70) { self.drawn.len().saturating_sub(RECENT_COUNT) } else { 0 };
            return Some(rng.pick(&self.drawn[first..]).clone());
        }
        None
    }
}

impl Race {
    pub fn new(wallets_count: u64, is_exclusive: bool) -> Race {
        let ids = FIRST_WALLET..FIRST_WALLET + u128::from(wallets_count);
        let wallets = ids.map(|id| Wallet { id, drawn: Vec::new(), unanswered: Vec::new() }).collect();
        Race { is_exclusive, wallets, ids_count: 0 }
    }

    /// Returns the requests that create the accounts and fill the wallets.
    pub fn initial_requests(&mut self) -> Vec<Op> {
        let mut accounts = vec![initial_account(BANK, LEDGER, 0), initial_account(SHOP, LEDGER, 0)];
        if self.is_exclusive {
            // The finisher pays this merchant. With a limit, it is one more wallet for the checker.
            accounts.push(initial_account(super::BANK, MAIN_LEDGER, 0));
            accounts.push(initial_account(super::MERCHANTS[0], MAIN_LEDGER, DEBITS_MUST_NOT_EXCEED_CREDITS));
        }

        let mut funds = Vec::new();
        for wallet in self.wallet_ids() {
            accounts.push(initial_account(wallet, LEDGER, DEBITS_MUST_NOT_EXCEED_CREDITS));
            funds.push(self.transfer(BANK, wallet, OPENING_BALANCE));
        }
        vec![Op::CreateAccounts(accounts), Op::CreateTransfers(funds)]
    }

    pub fn wallet_ids(&self) -> Vec<u128> {
        self.wallets.iter().map(|wallet| wallet.id).collect()
    }

    /// Creates a transfer with a new id.
    pub fn transfer(&mut self, debit_account_id: u128, credit_account_id: u128, amount: u128) -> Transfer {
        let id = self.next_id().into();
        Transfer { id, debit_account_id, credit_account_id, amount, ledger: LEDGER, code: 1, ..Transfer::default() }
    }

    /// Creates a step that pays the shop, with a new transaction id.
    fn payment(&mut self, wallet: u128, amount: u128) -> Step {
        let id = TransactionId { ledger: LEDGER, name: self.next_id() };
        single_leg_payment(id, wallet, SHOP, amount)
    }

    /// Draws a read of a few wallets.
    fn draw_read(&self, rng: &mut Rng) -> Op {
        let mut ids = self.wallet_ids();
        rng.shuffle(&mut ids);
        ids.truncate(READ_WALLETS_MAX);
        ids.sort_unstable();
        Op::LookupAccounts(ids)
    }

    /// Draws a write to a random wallet: a repetition, a top-up, or a purchase by a transfer or by a step.
    fn draw_write(&mut self, rng: &mut Rng) -> Op {
        let index = rng.below(self.wallets.len() as u64) as usize;
        let wallet = &self.wallets[index];
        if let Some(op) = wallet.write_to_repeat(rng) {
            return op;
        }

        // Top-ups bring half as much as the clients try to spend, so a wallet stays almost empty.
        let wallet_id = wallet.id;
        let price = u128::from(rng.range(1, 9));
        let op = match rng.below(5) {
            0 => Op::CreateTransfers(vec![self.transfer(BANK, wallet_id, price + 5)]),
            1 | 2 => Op::CreateTransfers(vec![self.transfer(wallet_id, SHOP, price)]),
            _ => Op::CreateSteps(vec![self.payment(wallet_id, price)]),
        };
        self.wallets[index].drawn.push(op.clone());
        self.wallets[index].unanswered.push(op.clone());
        op
    }

    fn next_id(&mut self) -> Name {
        let id = FIRST_ID + 2 * self.ids_count;
        self.ids_count += 1;
        id
    }

    /// Notes that a response has shown a write as booked or refused.
    pub(super) fn note_answered(&mut self, op: &Op) {
        for wallet in &mut self.wallets {
            wallet.unanswered.retain(|unanswered| unanswered != op);
        }
    }
}

/// Returns whether a write belongs to the race.
pub(super) fn owns(op: &Op) -> bool {
    match op {
        Op::CreateAccounts(accounts) => accounts.iter().any(|account| account.ledger == LEDGER),
        _ => Movement::of(op).is_some(),
    }
}

impl Generator {
    /// Draws a request of the habit `Race`.
    pub(super) fn racing_request(&mut self) -> Op {
        let mut workload = self.workload.borrow_mut();
        if self.rng.percent(20) {
            workload.race.draw_read(&mut self.rng)
        } else {
            workload.race.draw_write(&mut self.rng)
        }
    }
}
