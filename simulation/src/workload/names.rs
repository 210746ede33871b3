//! Draws the requests for the declared ledgers, in their numeric form.
//!
//! The number of keys in use grows throughout a run, so accounts are opened under every fault.
//!
//! Not here: which of them are sent with names (`actors/names.rs`).

use crate::{
    auditor::{
        chart::{BANK, KEYS_COUNT, Kind, LEDGERS, NAMED_IDS, NamedAccount, PAYMENT_CODE, PROMO, SHOP, WALLET},
        records::*,
    },
    client_adapter::labelled_step,
    random::Rng,
};

/// One more key comes into use after this many new transactions.
const TRANSACTIONS_PER_KEY: u64 = 8;

/// Shops come into use more slowly, because an order is refused until its shop has been opened.
const TRANSACTIONS_PER_SHOP: u64 = 64;

/// A repeated step is one of this many newest steps.
const RECENT_STEPS_COUNT: usize = 6;

pub(crate) struct NamesGenerator {
    pub(crate) rng: Rng,
    steps: Vec<Step>,
    /// The id of the newest account or transfer that a probe has used.
    last_probe_id: u128,
}

impl NamesGenerator {
    pub(crate) fn new(seed: u64) -> NamesGenerator {
        NamesGenerator { rng: Rng::new(seed, "names"), steps: Vec::new(), last_probe_id: NAMED_IDS }
    }

    /// Returns a new step, or repeats a recent one. `revisions` has the acknowledged revision of each ledger.
    pub(crate) fn step(&mut self, revisions: [u16; 2]) -> Step {
        let recent = &self.steps[self.steps.len().saturating_sub(RECENT_STEPS_COUNT)..];
        if !recent.is_empty() && self.rng.percent(40) {
            let earlier = self.rng.pick(recent).clone();
            return match earlier.body.action {
                Action::Hold { .. } if self.rng.percent(50) => first_attempt(earlier.transaction, Action::CaptureAll),
                _ => earlier,
            };
        }

        let index = usize::from(self.rng.percent(25));
        let ledger = LEDGERS[index];
        let action = match self.rng.below(4) {
            0 => Action::Pay(vec![self.top_up(ledger, PROMO)]),
            1 => Action::Pay(vec![self.top_up(ledger, WALLET)]),
            2 => Action::Pay(vec![self.order(ledger, revisions[index])]),
            _ => {
                let item = Item { splits: Vec::new(), ..self.order(ledger, revisions[index]) };
                Action::Hold { items: vec![item], timeout: 1 }
            }
        };
        let step = first_attempt(TransactionId { ledger, name: self.steps.len() as Name + 1 }, action);
        self.steps.push(step.clone());
        step
    }

    /// Returns a numeric request whose result depends on the cluster version.
    pub(crate) fn probe(&mut self) -> Op {
        self.last_probe_id += 1;
        let id = self.last_probe_id;
        let [ledger, other_ledger] = LEDGERS;
        let wallet = self.account(ledger, WALLET);
        match self.rng.below(4) {
            0 => Op::CreateAccounts(vec![Account { id, ledger, code: 1, ..Account::default() }]),
            1 => Op::CreateAccounts(vec![wallet.to_account(), self.account(ledger, BANK).to_account()]),
            2 if self.rng.percent(50) => Op::CreateAccounts(vec![self.account(other_ledger, WALLET).to_account()]),
            2 => Op::CreateAccounts(vec![self.account(ledger, SHOP).to_account()]),
            _ => Op::CreateTransfers(vec![Transfer {
                id,
                debit_account_id: wallet.id().0,
                credit_account_id: self.account(other_ledger, WALLET).id().0,
                ledger: *self.rng.pick(&LEDGERS),
                code: 1,
                ..Transfer::default()
            }]),
        }
    }

    /// Returns one of the newest accounts of a kind, or now and then any of its accounts that are in use.
    pub(crate) fn account(&mut self, ledger: u32, kind: Kind) -> NamedAccount {
        let transactions_per_key = if kind.must_exist { TRANSACTIONS_PER_SHOP } else { TRANSACTIONS_PER_KEY };
        let newest_key = self.steps.len() as u64 / transactions_per_key;
        let oldest_key = if self.rng.percent(80) { newest_key.saturating_sub(2) } else { 0 };
        NamedAccount::new(ledger, kind, self.rng.range(oldest_key, newest_key) % KEYS_COUNT)
    }

    fn top_up(&mut self, ledger: u32, kind: Kind) -> Item {
        Item {
            name: 0,
            amount: ItemAmount::Exactly(Amount(self.rng.range(5, 40).into())),
            code: Some(PAYMENT_CODE),
            to: Some(self.account(ledger, kind).id()),
            sources: vec![Source::new(self.account(ledger, BANK).id())],
            splits: Vec::new(),
        }
    }

    /// Returns an order at a shop, with an optional source, and a fee of the newest kind that `revision` declares.
    fn order(&mut self, ledger: u32, revision: u16) -> Item {
        // The last key comes into use last, so its account usually doesn't exist.
        let is_unused = self.rng.percent(50);
        let promo =
            if is_unused { NamedAccount::new(ledger, PROMO, KEYS_COUNT - 1) } else { self.account(ledger, PROMO) };
        let promo = Source { up_to_balance: true, ..Source::new(promo.id()) };
        let wallet = Source { up_to_balance: self.rng.percent(50), ..Source::new(self.account(ledger, WALLET).id()) };
        let fee = Split {
            account_id: self.account(ledger, BANK).id(),
            code: PAYMENT_CODE + revision.saturating_sub(1),
            portion: Portion::Share { numerator: 1, denominator: 5 },
        };
        Item { sources: vec![promo, wallet], splits: vec![fee], ..self.top_up(ledger, SHOP) }
    }
}

fn first_attempt(transaction: TransactionId, action: Action) -> Step {
    labelled_step(transaction, 1, Body { action, effective_at: None, paid_by: None, text: Text::default() })
}
