//! Collects what a report by effective time needs from the change events after its time: the transfers that were
//! booked later but are effective by then, and the closings that rule out more such transfers.
//!
//! No transfer is effective after its own timestamp. So a report by effective time is the report by booking time, plus
//! these transfers.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_client::ChangeEvent;
use jangbu_ledger::{Account, EventKind};

use super::PostedAccount;

#[derive(Debug, Default)]
pub(super) struct Backdated {
    /// The sums of the backdated transfers alone, by the timestamps of their accounts.
    accounts: BTreeMap<u64, PostedAccount>,
    /// The ledgers whose books are closed up to the report's time, or further.
    closed_ledgers: BTreeSet<u32>,
}

impl Backdated {
    /// Takes note of an event whose transfer was booked after the report's time `at`.
    pub(super) fn see(&mut self, event: &ChangeEvent, at: u64) {
        let transfer = &event.transfer;
        if transfer.closed_until().is_some_and(|closed_until| closed_until >= at) {
            self.closed_ledgers.insert(transfer.ledger);
        }
        let is_posting = matches!(event.kind, EventKind::SinglePhase | EventKind::Posted);
        if is_posting && transfer.effective_at() <= at {
            // These are parts of an account's posted sums, so they can't overflow.
            self.sums_of(&event.debit_account).debits += transfer.amount.0;
            self.sums_of(&event.credit_account).credits += transfer.amount.0;
        }
    }

    fn sums_of(&mut self, account: &Account) -> &mut PostedAccount {
        let without_sums = || PostedAccount { debits: 0, credits: 0, ..PostedAccount::from(account) };
        self.accounts.entry(account.timestamp).or_insert_with(without_sums)
    }

    /// Adds the backdated transfers to `accounts`, which are in the order of their timestamps and stay so.
    pub(super) fn add_to(&self, accounts: &mut Vec<PostedAccount>) {
        for backdated in self.accounts.values() {
            match accounts.binary_search_by_key(&backdated.timestamp, |account| account.timestamp) {
                Ok(index) => {
                    accounts[index].debits += backdated.debits;
                    accounts[index].credits += backdated.credits;
                }
                // A transfer can be effective before its account was created. Without that account, the ledger's
                // debits would differ from its credits.
                Err(index) => accounts.insert(index, backdated.clone()),
            }
        }
    }

    pub(super) fn is_closed(&self, ledger: u32) -> bool {
        self.closed_ledgers.contains(&ledger)
    }
}
