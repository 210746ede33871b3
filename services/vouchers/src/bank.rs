//! The bank that takes the money for purchases, and pays refunds and merchants: the interface, and a simulation.
//!
//! Invariants
//! * Each movement has an id and is made at most once, however often it is asked for.
//! * An id belongs to the wallet and amount of its first order. An order with others moves nothing, and the first one doesn't
//!   count for it: a ledger that has lost entries accepts an id again.
//! * After `give_back`, money is neither taken for that order nor kept.

pub mod file;
pub mod http;

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
};

use serde::{Deserialize, Serialize};

use self::file::{PayoutFile, Record};
use crate::json::{number, read_number};

/// The bank hasn't answered in time, or hasn't confirmed a movement that is owed. It may or may not have done what it was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bank hasn't answered")]
pub struct NoResponse;

pub trait Bank {
    /// Takes money from a person's bank account. False: refused, for ever; also if the id has another wallet or amount.
    fn take(&self, id: u128, wallet: u128, amount: u128) -> impl Future<Output = Result<bool, NoResponse>>;

    /// Gives back what was taken under this id, wallet and amount, or makes sure that nothing ever is.
    fn give_back(&self, id: u128, wallet: u128, amount: u128) -> impl Future<Output = Result<(), NoResponse>>;

    /// Pays money into a person's bank account. Fails if the id has another wallet or amount.
    fn pay_out(&self, id: u128, wallet: u128, amount: u128) -> impl Future<Output = Result<(), NoResponse>>;
}

/// The books of a simulated bank.
#[derive(Debug, Default)]
pub struct SimulatedBank {
    movements: Mutex<BTreeMap<u128, (Order, Movement)>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Order {
    wallet: u128,
    amount: u128,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Movement {
    Taken,
    PaidOut,
    Refused,
    GivenBack,
}

/// What the bank has moved, in won.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    #[serde(serialize_with = "number", deserialize_with = "read_number")]
    pub taken: u128,
    #[serde(serialize_with = "number", deserialize_with = "read_number")]
    pub paid_out: u128,
}

impl SimulatedBank {
    fn movements(&self) -> MutexGuard<'_, BTreeMap<u128, (Order, Movement)>> {
        self.movements.lock().expect("the lock is not poisoned")
    }

    /// Takes money, or refuses if `is_refused`; the first response counts.
    pub fn take(&self, id: u128, wallet: u128, amount: u128, is_refused: bool) -> bool {
        let (order, first) = (Order { wallet, amount }, if is_refused { Movement::Refused } else { Movement::Taken });
        *self.movements().entry(id).or_insert((order, first)) == (order, Movement::Taken)
    }

    pub fn give_back(&self, id: u128, wallet: u128, amount: u128) {
        let (order, mut movements) = (Order { wallet, amount }, self.movements());
        if movements.get(&id).is_none_or(|(first, _)| *first == order) {
            movements.insert(id, (order, Movement::GivenBack));
        }
    }

    /// False: the id belongs to another order.
    pub fn pay_out(&self, id: u128, wallet: u128, amount: u128) -> bool {
        let paid = (Order { wallet, amount }, Movement::PaidOut);
        *self.movements().entry(id).or_insert(paid) == paid
    }

    /// Pays the rows of a file, but for those that `is_refused`, and returns its answer. The first response to an id counts.
    pub fn pay_merchants(&self, mut file: PayoutFile, mut is_refused: impl FnMut() -> bool) -> PayoutFile {
        for row in &mut file.rows {
            let order = Order { wallet: row.merchant, amount: row.amount };
            let first = if is_refused() { Movement::Refused } else { Movement::PaidOut };
            let is_paid = *self.movements().entry(row.id).or_insert((order, first)) == (order, Movement::PaidOut);
            row.record = if is_paid { Record::Paid } else { Record::Rejected };
        }
        file
    }

    pub fn statement(&self) -> Statement {
        self.movements().values().fold(Statement::default(), |sums, (order, movement)| match movement {
            Movement::Taken => Statement { taken: sums.taken + order.amount, ..sums },
            Movement::PaidOut => Statement { paid_out: sums.paid_out + order.amount, ..sums },
            Movement::Refused | Movement::GivenBack => sums,
        })
    }
}
