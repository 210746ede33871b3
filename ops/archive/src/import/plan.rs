//! The plan of an import: accounts and transfers to create, worked out before anything is sent to the cluster.
//!
//! Invariants
//! * A plan depends on the file alone: the same ids in the same order. So an import can be repeated after an interruption, and
//!   what exists already is answered with `exists`.
//! * Sums are exact integers in the ledger's smallest unit.
//!
//! Not here: creating them (`ops/cli/src/import/run.rs`).

use std::{collections::BTreeMap, fmt};

use jangbu_ledger::{Account, AccountId, Sum, Transfer, TransferFlags};
use serde::Serialize;

use crate::text;

/// What to create, and what is wrong with the file.
#[derive(Debug, Default)]
pub struct Plan {
    pub rows_count: u64,
    /// Each with its line in the file.
    pub accounts: Vec<(u64, Account)>,
    /// In the order of creation, each with its line in the file.
    pub transfers: Vec<(u64, Transfer)>,
    /// Rows that can't be imported. With any of them, nothing is created.
    pub refused: Vec<RefusedRow>,
    /// Balances that the accounts should have afterwards, where the file records them.
    pub recorded: Vec<RecordedBalance>,
    /// Columns of the transfers that aren't loaded.
    pub unused_columns: Vec<String>,
    /// An id with leading zeros, if there is one: they aren't part of the number.
    pub padded_id: Option<String>,
    /// Decimal places between the file's unit and the ledger's.
    pub scale: u32,
}

/// One of the files of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum File {
    Accounts,
    Transfers,
}

impl File {
    /// A line of it, as errors name it.
    pub fn line(self, line: u64) -> String {
        match self {
            File::Accounts => format!("accounts, line {line}"),
            File::Transfers => format!("line {line}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RefusedRow {
    pub file: File,
    pub line: u64,
    pub reason: String,
}

impl fmt::Display for RefusedRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file.line(self.line), self.reason)
    }
}

/// An account's balance after the import, as the file records it: credits less debits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedBalance {
    pub account_id: AccountId,
    pub balance: i128,
}

/// The sums of an account's transfers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sums {
    pub debits: u128,
    pub credits: u128,
}

impl Sums {
    /// Credits less debits. `None` if it is beyond what a file can record.
    pub fn balance(&self) -> Option<i128> {
        let size = i128::try_from(self.credits.abs_diff(self.debits)).ok()?;
        Some(if self.credits < self.debits { -size } else { size })
    }
}

/// Adds a transfer to the sums of its two accounts. `None` if its effect depends on the ledger, as with pending or balancing
/// ones.
pub fn add(sums: &mut BTreeMap<AccountId, Sums>, transfer: &Transfer) -> Option<()> {
    if !matches!(transfer.flags, TransferFlags::NONE | TransferFlags::LINKED) {
        return None;
    }
    let debit = &mut sums.entry(transfer.debit_account_id).or_default().debits;
    *debit = debit.checked_add(transfer.amount.0)?;
    let credit = &mut sums.entry(transfer.credit_account_id).or_default().credits;
    *credit = credit.checked_add(transfer.amount.0)?;
    Some(())
}

/// Totals to compare with those of the file's source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ControlTotals {
    pub rows: u64,
    pub accounts: u64,
    pub transfers: u64,
    pub ledgers: Vec<LedgerTotal>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LedgerTotal {
    pub ledger: u32,
    pub transfers: u64,
    /// The sum of their amounts.
    pub amount: String,
}

/// A recorded balance that isn't the account's. In the file's unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct EndBalance {
    pub account_id: String,
    pub recorded: String,
    /// After the import. Of a dry run: the sum of the account's transfers in the file.
    pub balance: String,
    pub difference: String,
}

impl Plan {
    pub fn control_totals(&self) -> ControlTotals {
        let mut ledgers: BTreeMap<u32, (u64, Sum)> = BTreeMap::new();
        for (_, transfer) in &self.transfers {
            let (count, amount) = ledgers.entry(transfer.ledger).or_default();
            *count += 1;
            amount.add(transfer.amount);
        }
        let total = |(ledger, (transfers, amount)): (u32, (u64, Sum))| LedgerTotal {
            ledger,
            transfers,
            amount: amount.to_string(),
        };
        ControlTotals {
            rows: self.rows_count,
            accounts: self.accounts.len() as u64,
            transfers: self.transfers.len() as u64,
            ledgers: ledgers.into_iter().map(total).collect(),
        }
    }

    /// The exact sums per account; `None` if they depend on the ledger, as with pending or balancing transfers.
    pub fn sums(&self) -> Option<BTreeMap<AccountId, Sums>> {
        let mut sums = BTreeMap::new();
        self.transfers.iter().try_for_each(|(_, transfer)| add(&mut sums, transfer))?;
        Some(sums)
    }

    /// The recorded balances that differ from those of `sums`, where a missing account has 0.
    pub fn end_balances_that_differ(&self, sums: &BTreeMap<AccountId, Sums>) -> Vec<EndBalance> {
        let money = |value: Option<i128>| {
            value.map_or_else(|| "out of range".into(), |value| text::decimal_text(value, self.scale))
        };
        let compare = |recorded: &RecordedBalance| {
            let balance = sums.get(&recorded.account_id).map_or(Some(0), Sums::balance);
            (Some(recorded.balance) != balance).then(|| EndBalance {
                account_id: recorded.account_id.to_string(),
                recorded: money(Some(recorded.balance)),
                balance: money(balance),
                difference: money(balance.and_then(|balance| recorded.balance.checked_sub(balance))),
            })
        };
        self.recorded.iter().filter_map(compare).collect()
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::Amount;

    use super::*;

    #[test]
    fn large_sums_neither_wrap_nor_saturate() {
        let transfer = Transfer { amount: Amount::MAX, ..Transfer::default() };
        let recorded = vec![RecordedBalance { account_id: AccountId(1), balance: -1 }];
        let plan = Plan { transfers: vec![(2, transfer.clone()), (3, transfer)], recorded, ..Plan::default() };
        let sums = BTreeMap::from([(AccountId(1), Sums { debits: 0, credits: u128::MAX })]);
        assert_eq!(plan.end_balances_that_differ(&sums)[0].balance, "out of range");
        assert_eq!(plan.control_totals().ledgers[0].amount, format!("1 x 2^128 + {}", u128::MAX - 1));
    }

    #[test]
    fn sums_are_unknown_once_a_transfer_depends_on_the_ledger() {
        let transfer = Transfer { amount: Amount(5), flags: TransferFlags::PENDING, ..Transfer::default() };
        let plan = Plan { transfers: vec![(2, transfer)], ..Plan::default() };
        assert_eq!(plan.sums(), None);
    }
}
