//! The bank that takes the money for purchases, and pays refunds and merchants: the interface, and a simulation.
//!
//! Invariants
//! * Each movement has an id and is made at most once, however often it is asked for.
//! * An id belongs to the wallet and amount of its first order. A later order with another wallet or amount moves
//!   nothing, and isn't confirmed. Such an order can come if the ledger has lost entries, and accepts an id again.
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

/// The bank hasn't answered in time, or hasn't confirmed a movement that is owed. It may or may not have done what it
/// was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bank didn't respond")]
pub struct NoResponse;

pub trait Bank {
    /// Takes money from a person's bank account. Returns false if the bank refuses, which is final. It also refuses an
    /// id that has another wallet or amount.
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

    /// Records a movement, unless its id has one. Returns the id's movement, or `None` if that is of another order.
    fn record_once(&self, id: u128, order: Order, movement: Movement) -> Option<Movement> {
        let (first_order, recorded) = *self.movements().entry(id).or_insert((order, movement));
        if first_order == order { Some(recorded) } else { None }
    }

    /// Takes money, or refuses if `is_refused`. Returns whether the money is taken. A repetition changes nothing.
    pub fn take(&self, id: u128, wallet: u128, amount: u128, is_refused: bool) -> bool {
        let movement = if is_refused { Movement::Refused } else { Movement::Taken };
        self.record_once(id, Order { wallet, amount }, movement) == Some(Movement::Taken)
    }

    pub fn give_back(&self, id: u128, wallet: u128, amount: u128) {
        let order = Order { wallet, amount };
        let mut movements = self.movements();
        if movements.get(&id).is_none_or(|(first, _)| *first == order) {
            movements.insert(id, (order, Movement::GivenBack));
        }
    }

    /// Pays money to a person. Returns false if the id belongs to another order.
    pub fn pay_out(&self, id: u128, wallet: u128, amount: u128) -> bool {
        self.record_once(id, Order { wallet, amount }, Movement::PaidOut) == Some(Movement::PaidOut)
    }

    /// Pays the rows of a file, and returns the bank's answer. `is_refused` is asked for each row, but an id that was
    /// answered before keeps its answer.
    pub fn pay_merchants(&self, mut file: PayoutFile, mut is_refused: impl FnMut() -> bool) -> PayoutFile {
        for row in &mut file.rows {
            let order = Order { wallet: row.merchant, amount: row.amount };
            let movement = if is_refused() { Movement::Refused } else { Movement::PaidOut };
            let is_paid = self.record_once(row.id, order, movement) == Some(Movement::PaidOut);
            row.record = if is_paid { Record::Paid } else { Record::Rejected };
        }
        file
    }

    pub fn statement(&self) -> Statement {
        let mut statement = Statement::default();
        for (order, movement) in self.movements().values() {
            match movement {
                Movement::Taken => statement.taken += order.amount,
                Movement::PaidOut => statement.paid_out += order.amount,
                Movement::Refused | Movement::GivenBack => {}
            }
        }
        statement
    }
}
