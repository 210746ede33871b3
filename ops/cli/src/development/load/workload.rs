//! Generates the requests of a load from a seed, without I/O.
//!
//! Invariants
//! * The same parameters and seed give the same amounts between the same accounts; only ids differ.
//! * A pending transfer is posted or voided once, in full, by the client that created it, after it was acknowledged.
//!   The hold of a transaction is captured in the same way.

use jangbu_ledger::{AccountId, Amount, Item, Step, StepKind, Transfer, TransferFlags, TransferId};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{Arguments, request::Request, steps};
use crate::common::ids;

pub const ACCOUNT_CODE: u16 = 1;
const TRANSFER_CODE: u16 = 1;
const SOURCE: &str = "load";

/// Parameters of a load.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub accounts: u64,
    pub batch: u32,
    /// Whether writes are steps of transactions instead of transfers.
    pub transactions: bool,
    /// The share of transfers that debit the hot account. It is in millionths, as are `two_phase` and `read`.
    pub hot: u32,
    pub two_phase: u32,
    pub read: u32,
    pub ledger: u32,
    pub run_id: u128,
}

impl Shape {
    pub fn of(arguments: &Arguments, run_id: u128) -> Shape {
        Shape {
            accounts: arguments.accounts,
            batch: arguments.batch,
            transactions: arguments.transactions,
            hot: arguments.hot,
            two_phase: arguments.two_phase,
            read: arguments.read,
            ledger: arguments.ledger,
            run_id,
        }
    }

    /// Returns the id of the account with this number. A ledger's account ids are the same in every run.
    pub fn account_id(&self, number: u64) -> AccountId {
        AccountId(ids::derived(SOURCE, 1, u64::from(self.ledger) << 32 | number))
    }
}

/// The requests of one client.
pub struct Workload {
    shape: Shape,
    random: StdRng,
    /// Acknowledged pending transfers that aren't posted or voided yet.
    holds: Vec<Transfer>,
    /// Acknowledged holds of transactions that aren't captured yet.
    open_rides: Vec<Step>,
}

impl Workload {
    pub fn new(shape: Shape, seed: u64) -> Workload {
        Workload { shape, random: StdRng::seed_from_u64(seed), holds: Vec::new(), open_rides: Vec::new() }
    }

    /// Returns the next request: a read or a write.
    pub fn request(&mut self, next_id: impl Fn() -> u128) -> Request {
        if self.happens(self.shape.read) {
            Request::Lookup(self.accounts_to_read())
        } else if self.shape.transactions {
            Request::Steps(self.steps(next_id))
        } else {
            Request::Create(self.transfers(next_id))
        }
    }

    /// Returns random accounts for a lookup: as many as a request has transfers, at most 100.
    pub fn accounts_to_read(&mut self) -> Vec<AccountId> {
        (0..self.shape.batch.min(100)).map(|_| self.account()).collect()
    }

    pub fn transfers(&mut self, next_id: impl Fn() -> u128) -> Vec<Transfer> {
        (0..self.shape.batch).map(|_| self.transfer(TransferId(next_id()))).collect()
    }

    /// Returns `count` new pending transfers.
    pub fn holds(&mut self, count: usize, next_id: impl Fn() -> u128) -> Vec<Transfer> {
        (0..count).map(|_| self.payment(TransferId(next_id()), TransferFlags::PENDING)).collect()
    }

    /// Notes an acknowledged transfer. If it is pending, a later request may post or void it.
    pub fn acknowledged(&mut self, transfer: &Transfer) {
        if transfer.flags.contains(TransferFlags::PENDING) {
            self.holds.push(transfer.clone());
        }
    }

    /// Returns a single-phase transfer, a pending transfer, or the post or void of an acknowledged one.
    fn transfer(&mut self, id: TransferId) -> Transfer {
        if !self.happens(self.shape.two_phase) {
            return self.payment(id, TransferFlags::NONE);
        }
        let resolves = !self.holds.is_empty() && self.random.random_range(0..2) == 0;
        if !resolves {
            return self.payment(id, TransferFlags::PENDING);
        }
        let index = self.random.random_range(0..self.holds.len());
        let hold = self.holds.swap_remove(index);
        // Three of four are posted, one is voided.
        let flags = match self.random.random_range(0..4) {
            0 => TransferFlags::VOID_PENDING_TRANSFER,
            _ => TransferFlags::POST_PENDING_TRANSFER,
        };
        // All fields are set as they will be recorded, so that a verification can compare whole records.
        Transfer { id, pending_id: hold.id, flags, timestamp: 0, ..hold }
    }

    fn payment(&mut self, id: TransferId, flags: TransferFlags) -> Transfer {
        let debit = self.payer();
        let credit = self.account_other_than(debit);
        Transfer {
            id,
            debit_account_id: debit,
            credit_account_id: credit,
            amount: self.amount(),
            user_data_128: self.shape.run_id,
            ledger: self.shape.ledger,
            code: TRANSFER_CODE,
            flags,
            ..Transfer::default()
        }
    }

    /// Returns the holds of `count` new rides.
    pub fn rides(&mut self, count: usize, next_id: impl Fn() -> u128) -> Vec<Step> {
        (0..count).map(|_| self.ride(next_id())).collect()
    }

    /// Notes an acknowledged step. If it is a hold, a later request may capture it.
    pub fn step_acknowledged(&mut self, step: &Step) {
        if step.kind() == StepKind::Hold {
            self.open_rides.push(step.clone());
        }
    }

    fn steps(&mut self, next_id: impl Fn() -> u128) -> Vec<Step> {
        (0..self.shape.batch).map(|_| self.step(next_id())).collect()
    }

    /// Returns an order, the hold of a new ride, or the capture of an acknowledged hold.
    fn step(&mut self, id: u128) -> Step {
        if !self.happens(self.shape.two_phase) {
            let item = self.item();
            let recipients = self.split_recipients(&item);
            return steps::order(self.shape.ledger, id, item, recipients);
        }
        let captures = !self.open_rides.is_empty() && self.random.random_range(0..2) == 0;
        if !captures {
            return self.ride(id);
        }
        let index = self.random.random_range(0..self.open_rides.len());
        let hold = self.open_rides.swap_remove(index);
        let recipients = self.split_recipients(&hold.items()[0]);
        steps::capture(&hold, recipients)
    }

    fn ride(&mut self, id: u128) -> Step {
        let item = self.item();
        steps::hold(self.shape.ledger, id, item)
    }

    fn item(&mut self) -> Item {
        let payer = self.payer();
        let payee = self.account_other_than(payer);
        steps::item(payer, payee, self.amount())
    }

    fn split_recipients(&mut self, item: &Item) -> [AccountId; 2] {
        let payee = item.to.expect("the items of a load name their payee");
        [self.account_other_than(payee), self.account_other_than(payee)]
    }

    fn amount(&mut self) -> Amount {
        Amount(u128::from(self.random.random_range(1..=100_000u32)))
    }

    fn payer(&mut self) -> AccountId {
        if self.happens(self.shape.hot) { self.shape.account_id(0) } else { self.account() }
    }

    fn account_other_than(&mut self, excluded: AccountId) -> AccountId {
        loop {
            let account = self.account();
            if account != excluded {
                return account;
            }
        }
    }

    fn account(&mut self) -> AccountId {
        let number = self.random.random_range(0..self.shape.accounts);
        self.shape.account_id(number)
    }

    /// Returns true with a probability of `share` millionths.
    fn happens(&mut self, share: u32) -> bool {
        share > 0 && self.random.random_range(0..1_000_000) < share
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeSet};

    use super::*;

    fn shape() -> Shape {
        Shape {
            accounts: 10,
            batch: 50,
            transactions: false,
            hot: 500_000,
            two_phase: 400_000,
            read: 0,
            ledger: 7,
            run_id: 9,
        }
    }

    fn ids() -> impl Fn() -> u128 {
        let next = Cell::new(0);
        move || {
            next.set(next.get() + 1);
            next.get()
        }
    }

    #[test]
    fn the_same_seed_asks_for_the_same_money() {
        let ask = |seed| Workload::new(shape(), seed).transfers(ids());
        assert_eq!(ask(1), ask(1));
        assert_ne!(ask(1), ask(2));
    }

    #[test]
    fn shares_are_kept_and_no_account_pays_itself() {
        let mut workload = Workload::new(Shape { batch: 8_000, ..shape() }, 1);
        let transfers = workload.transfers(ids());
        let hot = transfers.iter().filter(|t| t.debit_account_id == shape().account_id(0)).count();
        let held = transfers.iter().filter(|t| t.flags.contains(TransferFlags::PENDING)).count();
        assert!((4_100..4_700).contains(&hot), "half, and a tenth of the other half: {hot}");
        assert!((2_900..3_500).contains(&held), "no hold is acknowledged yet, so all of the 40 % are new: {held}");
        assert!(transfers.iter().all(|t| t.debit_account_id != t.credit_account_id));
    }

    #[test]
    fn a_hold_is_resolved_once_in_full_and_only_after_it_was_acknowledged() {
        let mut workload = Workload::new(Shape { two_phase: 1_000_000, ..shape() }, 1);
        let next_id = ids();
        let holds = workload.transfers(&next_id);
        assert!(holds.iter().all(|t| t.flags == TransferFlags::PENDING));
        holds.iter().for_each(|hold| workload.acknowledged(hold));
        let mut resolved = BTreeSet::new();
        for _ in 0..10 {
            for transfer in workload.transfers(&next_id).iter().filter(|t| t.pending_id != TransferId::ZERO) {
                let hold = holds.iter().find(|hold| hold.id == transfer.pending_id).expect("one of ours");
                assert_eq!(transfer.amount, hold.amount);
                assert!(resolved.insert(transfer.pending_id));
            }
        }
        assert_eq!(resolved.len(), holds.len());
    }

    #[test]
    fn orders_and_rides_are_valid_and_only_acknowledged_holds_are_captured_once() {
        let mut workload = Workload::new(Shape { accounts: 2, transactions: true, ..shape() }, 1);
        let next_id = ids();
        let mut open_rides = BTreeSet::new();
        for hold in workload.rides(20, &next_id) {
            workload.step_acknowledged(&hold);
            open_rides.insert(hold.transaction_id);
        }
        for step in (0..10).flat_map(|_| workload.steps(&next_id)) {
            assert!(step.validate().is_ok(), "{step:?}");
            let item = &step.items()[0];
            match (step.kind(), item.sources.len(), item.splits.len()) {
                (StepKind::Pay, 1, 2) | (StepKind::Hold, 1, 0) => {}
                (StepKind::Capture, 0, 2) => assert!(open_rides.remove(&step.transaction_id)),
                _ => panic!("an unexpected step: {step:?}"),
            }
        }
        assert!(open_rides.is_empty());
    }
}
