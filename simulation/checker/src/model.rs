//! The model: one wallet, on one machine that executes one operation at a time and never fails.
//!
//! Porcupine searches for an order of a wallet's operations in which this model gives the recorded responses. Each
//! operation must take effect between its call and its return.

use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Wallet {
    pub totals: Totals,
    decisions: BTreeMap<Id, Decision>,
}

/// The id of a transfer or a payment, as a serial number.
pub type Id = u32;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Totals {
    pub received: u128,
    pub spent: u128,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Decision {
    Booked,
    Refused,
}

#[derive(Debug, Clone, Copy)]
pub enum Operation {
    Write {
        id: Id,
        change: Change,
        response: Response,
    },
    /// A read has seen these totals, or has not found the wallet.
    Read(Option<Totals>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    TopUp(u128),
    Spend(u128),
}

/// What a client has learnt about its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response {
    /// This call made the decision.
    DecidedNow(Decision),
    /// Another call with the same id had made the decision.
    DecidedBefore(Decision),
    /// The response doesn't say which call made the decision.
    Decided(Decision),
    Unknown,
}

impl Wallet {
    /// Executes an operation, and returns whether its recorded response is right.
    pub fn execute(&mut self, operation: Operation) -> bool {
        match operation {
            Operation::Read(seen) => seen == Some(self.totals),
            Operation::Write { id, change, response } => {
                // An id is decided once. A repetition moves no money, even if a refused write could now succeed.
                let is_new = !self.decisions.contains_key(&id);
                if is_new {
                    let decision = self.decide(change);
                    self.decisions.insert(id, decision);
                }
                let decision = self.decisions[&id];
                match response {
                    Response::DecidedNow(told) => told == decision && is_new,
                    Response::DecidedBefore(told) => told == decision && !is_new,
                    Response::Decided(told) => told == decision,
                    Response::Unknown => true,
                }
            }
        }
    }

    /// Books a change, unless it would overdraw the wallet.
    fn decide(&mut self, change: Change) -> Decision {
        let balance = self.totals.received - self.totals.spent;
        match change {
            Change::TopUp(amount) => self.totals.received += amount,
            Change::Spend(amount) if amount <= balance => self.totals.spent += amount,
            Change::Spend(_) => return Decision::Refused,
        }
        Decision::Booked
    }
}

impl porcupine_rs::Model for Wallet {
    type State = Wallet;
    type Op = Operation;
    type Metadata = ();

    fn init() -> Wallet {
        Wallet::default()
    }

    fn step(before: &Wallet, operation: &Operation) -> (bool, Wallet) {
        let mut after = before.clone();
        let is_right = after.execute(*operation);
        (is_right, after)
    }
}
