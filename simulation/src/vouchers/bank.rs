//! The bank of the vouchers, with books of its own: what it took from and paid to each person. It loses orders and
//! responses.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use jangbu_vouchers::bank::{Bank, NoResponse, Statement};
use tokio::time::sleep;

use crate::random::Rng;

/// Of the orders; and of the responses to those that arrive.
const LOST_PERCENT: u64 = 10;
/// One purchase in so many isn't covered by its person's account.
const REFUSED_ONE_IN: u128 = 10;

/// Money that moved between a person and the trust account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Movement {
    pub(super) person: u128,
    pub(super) amount: u128,
}

/// Everything by the id of its order.
#[derive(Debug, Clone, Default)]
pub(super) struct BankBooks {
    /// The first order of each id.
    orders: BTreeMap<u128, Movement>,
    /// `None`: refused or given back, for ever.
    withdrawals: BTreeMap<u128, Option<Movement>>,
    pub(super) paid_out: BTreeMap<u128, Movement>,
    /// Orders that were repeated with another person or amount.
    pub(super) altered: Vec<u128>,
}

impl BankBooks {
    /// What the bank took and has kept.
    pub(super) fn taken(&self) -> BTreeMap<u128, Movement> {
        self.withdrawals.iter().filter_map(|(id, movement)| Some((*id, (*movement)?))).collect()
    }

    pub(super) fn statement(&self) -> Statement {
        let sum = |movements: &BTreeMap<u128, Movement>| -> u128 { movements.values().map(|it| it.amount).sum() };
        Statement { taken: sum(&self.taken()), paid_out: sum(&self.paid_out) }
    }

    /// Whether the order has the person and amount of the first one with its id.
    fn admit(&mut self, id: u128, order: Movement) -> bool {
        let is_same = *self.orders.entry(id).or_insert(order) == order;
        if !is_same {
            self.altered.push(id);
        }
        is_same
    }

    fn take(&mut self, id: u128, order: Movement) -> bool {
        let first = (!id.is_multiple_of(REFUSED_ONE_IN)).then_some(order);
        self.admit(id, order) && self.withdrawals.entry(id).or_insert(first).is_some()
    }

    fn give_back(&mut self, id: u128, order: Movement) {
        if self.admit(id, order) {
            self.withdrawals.insert(id, None);
        }
    }

    fn pay_out(&mut self, id: u128, order: Movement) -> Result<(), NoResponse> {
        if !self.admit(id, order) {
            return Err(NoResponse);
        }
        self.paid_out.insert(id, order);
        Ok(())
    }
}

#[derive(Clone)]
pub(super) struct ForgetfulBank {
    books: Rc<RefCell<BankBooks>>,
    rng: Rc<RefCell<Rng>>,
}

impl ForgetfulBank {
    pub(super) fn new(rng: Rng) -> ForgetfulBank {
        ForgetfulBank { books: Rc::default(), rng: Rc::new(RefCell::new(rng)) }
    }

    pub(super) fn books(&self) -> BankBooks {
        self.books.borrow().clone()
    }

    async fn ask<T>(&self, act: impl FnOnce(&mut BankBooks) -> T) -> Result<T, NoResponse> {
        let (delay, is_lost, is_late) = {
            let mut rng = self.rng.borrow_mut();
            (rng.below(30), rng.percent(LOST_PERCENT), rng.percent(LOST_PERCENT))
        };
        sleep(Duration::from_millis(delay)).await;
        if is_lost {
            return Err(NoResponse);
        }
        let answer = act(&mut self.books.borrow_mut());
        if is_late { Err(NoResponse) } else { Ok(answer) }
    }
}

impl Bank for ForgetfulBank {
    async fn take(&self, id: u128, person: u128, amount: u128) -> Result<bool, NoResponse> {
        self.ask(|books| books.take(id, Movement { person, amount })).await
    }

    async fn give_back(&self, id: u128, person: u128, amount: u128) -> Result<(), NoResponse> {
        self.ask(|books| books.give_back(id, Movement { person, amount })).await
    }

    async fn pay_out(&self, id: u128, person: u128, amount: u128) -> Result<(), NoResponse> {
        self.ask(|books| books.pay_out(id, Movement { person, amount })).await?
    }
}
