//! Divides a wallet's balance into *lots*: the purchases, compensations and imports from which its money came.
//!
//! Payments spend the oldest money first. So the lots in a wallet are the newest ones that add up to its balance, and a
//! payment doesn't have to know about lots. A cancelled payment raises the balance, which restores the lots that it had
//! spent. Only a refund or an expiry takes money out of order, so its memo names its lot.
//!
//! The steps that create a lot or take from one have the wallet's [`reference()`], which the ledger indexes. Payments
//! don't have it, so they never slow the search for lots.

use std::collections::BTreeMap;

use jangbu_client::{Account, AccountId, Transfer};

use crate::{
    chart::{Chart, code},
    terms::Day,
    transaction::{Memo, number_of},
};

/// Returns the reference of an account's lots, which is the account's id.
pub fn reference(account: AccountId) -> String {
    account.to_string()
}

/// Money that came into a wallet in one transfer, and what is left of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lot {
    /// The timestamp of the transfer, which identifies the lot.
    pub timestamp: u64,
    /// The caller's id, if this is a purchase that was neither refunded nor expired.
    pub purchase: Option<u128>,
    /// The day whose terms apply. It is 0 for an imported lot without its purchase.
    pub day: Day,
    /// The lot's original amount. For an imported purchase it includes what was spent before the import.
    pub amount: u128,
    /// The state's share of `amount`.
    pub subsidy: u128,
    pub rest: u128,
    /// The part of `rest` that open card payments will take when they are captured.
    pub held: u128,
}

impl Lot {
    /// Returns the lot that a credit has brought, before any payment.
    pub(crate) fn of(chart: &Chart, credit: &Transfer) -> Lot {
        let timestamp = credit.timestamp;
        let rest = credit.amount.0;
        if let Some(Origin { day, amount, subsidy }) = Origin::of(chart, credit) {
            return Lot { timestamp, purchase: Some(credit.user_data_128), day, amount, subsidy, rest, held: 0 };
        }

        let memo = Memo::of(credit);
        let is_purchase = matches!(credit.code, code::PURCHASE | code::PAPER_SALE);
        Lot {
            timestamp,
            purchase: is_purchase.then(|| number_of(credit)),
            day: memo.day(),
            amount: rest,
            subsidy: memo.subsidy,
            rest,
            held: 0,
        }
    }

    pub fn used(&self) -> u128 {
        self.amount - self.rest
    }
}

/// The purchase, from another operator, of which an opening balance is the rest. `opening.rs` encodes it.
pub(crate) struct Origin {
    pub(crate) day: Day,
    pub(crate) amount: u128,
    /// The state's share of `amount`.
    pub(crate) subsidy: u128,
}

impl Origin {
    /// Decodes the purchase from a credit. Returns `None` unless the credit is an opening balance with a refund right.
    pub(crate) fn of(chart: &Chart, credit: &Transfer) -> Option<Origin> {
        let amount = u128::from(credit.user_data_64 >> 32);
        let subsidy = u128::from(credit.user_data_64 as u32);
        let is_valid = credit.code == code::OPENING
            && amount >= credit.amount.0.max(subsidy).max(1)
            && credit.user_data_128 != 0
            && credit.id == chart.opening_id(credit.credit_account_id, credit.user_data_128);
        is_valid.then_some(Origin { day: Day(credit.user_data_32), amount, subsidy })
    }
}

/// A wallet's account and its lots, as of the same moment.
#[derive(Debug, Clone)]
pub struct Wallet {
    pub account: Account,
    /// The lots that have money left, newest first.
    pub lots: Vec<Lot>,
    /// The part of the balance that no lot accounts for yet.
    unexplained: u128,
    /// What refunds and expiries have taken, by the timestamp of the lot.
    taken: BTreeMap<u64, u128>,
}

impl Wallet {
    /// Returns a wallet without lots. Call [`add_older`](Self::add_older) until the wallet is complete.
    pub(crate) fn new(account: Account) -> Wallet {
        let unexplained = account.credits_posted.0.saturating_sub(account.debits_posted.0);
        Wallet { account, lots: Vec::new(), unexplained, taken: BTreeMap::new() }
    }

    /// Returns whether the lots add up to the balance.
    pub(crate) fn is_complete(&self) -> bool {
        self.unexplained == 0
    }

    /// Adds the next older transfer that has the wallet's reference.
    pub(crate) fn add_older(&mut self, chart: &Chart, transfer: &Transfer) {
        if transfer.debit_account_id == self.account.id {
            *self.taken.entry(Memo::of(transfer).lot).or_default() += transfer.amount.0;
        } else if transfer.credit_account_id == self.account.id {
            self.add_older_lot(Lot::of(chart, transfer));
        }
    }

    fn add_older_lot(&mut self, mut lot: Lot) {
        // What was spent of a lot before its refund or expiry can still come back, by a cancel.
        if let Some(taken) = self.taken.get(&lot.timestamp) {
            lot.purchase = None;
            lot.rest = lot.rest.saturating_sub(*taken);
        }
        lot.rest = lot.rest.min(self.unexplained);
        self.unexplained -= lot.rest;

        // A capture takes the oldest money, so the holds reach into this lot if the older lots don't cover them.
        let uncovered = self.account.debits_pending.0.saturating_sub(self.unexplained);
        lot.held = uncovered.min(lot.rest);
        if lot.rest > 0 {
            self.lots.push(lot);
        }
    }
}
