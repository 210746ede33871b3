//! The bank of the vouchers, with books of its own: what it took from and paid to each person. It loses orders and
//! responses.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use jangbu_vouchers::bank::{Bank, NoResponse, Statement};
use tokio::time::sleep;

use crate::random::Rng;

/// The share of the orders that are lost. The same share of the other orders loses its response.
const LOST_PERCENT: u64 = 10;
/// An order takes less than this to reach the bank.
const DELAY_MS_MAX: u64 = 30;
/// The bank refuses one purchase in this many, as if the person's account didn't cover it.
const REFUSED_ONE_IN: u128 = 10;

/// Money that moved between a person and the trust account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Movement {
    pub(super) person: u128,
    pub(super) amount: u128,
}

/// The bank's own records. The key of each map is the id of an order.
#[derive(Debug, Clone, Default)]
pub(super) struct BankBooks {
    /// The first order of each id.
    orders: BTreeMap<u128, Movement>,
    /// A withdrawal is `None` if it was refused or given back, which is final.
    withdrawals: BTreeMap<u128, Option<Movement>>,
    pub(super) paid_out: BTreeMap<u128, Movement>,
    /// Orders that were repeated with another person or amount.
    pub(super) altered: Vec<u128>,
}

impl BankBooks {
    /// Returns the withdrawals that the bank has made and not given back.
    pub(super) fn taken(&self) -> BTreeMap<u128, Movement> {
        let mut taken = BTreeMap::new();
        for (id, withdrawal) in &self.withdrawals {
            if let Some(movement) = withdrawal {
                taken.insert(*id, *movement);
            }
        }
        taken
    }

    /// Returns the sums that have entered and left the trust account.
    pub(super) fn statement(&self) -> Statement {
        Statement {
            taken: self.taken().values().map(|movement| movement.amount).sum(),
            paid_out: self.paid_out.values().map(|movement| movement.amount).sum(),
        }
    }

    /// Records an order. Returns whether it has the person and the amount of the first order with its id.
    fn admit(&mut self, id: u128, order: Movement) -> bool {
        let first = *self.orders.entry(id).or_insert(order);
        let is_same = first == order;
        if !is_same {
            self.altered.push(id);
        }
        is_same
    }

    /// Withdraws money from a person's account, at most once for an id. Returns whether the bank has that money now.
    fn take(&mut self, id: u128, order: Movement) -> bool {
        if !self.admit(id, order) {
            return false;
        }
        let is_covered = !id.is_multiple_of(REFUSED_ONE_IN);
        let withdrawal = self.withdrawals.entry(id).or_insert(is_covered.then_some(order));
        withdrawal.is_some()
    }

    /// Reverses the withdrawal with this id, or prevents it if its order hasn't arrived yet.
    fn give_back(&mut self, id: u128, order: Movement) {
        if self.admit(id, order) {
            self.withdrawals.insert(id, None);
        }
    }

    /// Pays money to a person, at most once for an id.
    fn pay_out(&mut self, id: u128, order: Movement) -> Result<(), NoResponse> {
        if !self.admit(id, order) {
            return Err(NoResponse);
        }
        self.paid_out.insert(id, order);
        Ok(())
    }
}

/// The bank behind a lossy connection. Clones are the same bank.
#[derive(Clone)]
pub(super) struct UnreliableBank {
    books: Rc<RefCell<BankBooks>>,
    rng: Rc<RefCell<Rng>>,
}

impl UnreliableBank {
    pub(super) fn new(rng: Rng) -> UnreliableBank {
        UnreliableBank { books: Rc::default(), rng: Rc::new(RefCell::new(rng)) }
    }

    pub(super) fn books(&self) -> BankBooks {
        self.books.borrow().clone()
    }

    /// Executes an order on the books after a delay. The order or its response may be lost.
    async fn send_order<T>(&self, execute: impl FnOnce(&mut BankBooks) -> T) -> Result<T, NoResponse> {
        let delay_ms = self.rng.borrow_mut().below(DELAY_MS_MAX);
        let is_order_lost = self.rng.borrow_mut().percent(LOST_PERCENT);
        let is_response_lost = self.rng.borrow_mut().percent(LOST_PERCENT);

        sleep(Duration::from_millis(delay_ms)).await;
        if is_order_lost {
            return Err(NoResponse);
        }
        let response = execute(&mut self.books.borrow_mut());
        if is_response_lost { Err(NoResponse) } else { Ok(response) }
    }
}

impl Bank for UnreliableBank {
    async fn take(&self, id: u128, person: u128, amount: u128) -> Result<bool, NoResponse> {
        self.send_order(|books| books.take(id, Movement { person, amount })).await
    }

    async fn give_back(&self, id: u128, person: u128, amount: u128) -> Result<(), NoResponse> {
        self.send_order(|books| books.give_back(id, Movement { person, amount })).await
    }

    async fn pay_out(&self, id: u128, person: u128, amount: u128) -> Result<(), NoResponse> {
        self.send_order(|books| books.pay_out(id, Movement { person, amount })).await?
    }
}
