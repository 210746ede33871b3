//! Checks the balances that rows record for their accounts.
//!
//! A *blank* row is a file's row that moves money, but records no balance. It is covered if a later balance includes
//! it, as when a bank states only the balance at the end of each day. Any other blank row may be pending or reverted.
//!
//! Invariants
//! * If a file has a balance column, each row that moves money is covered by a balance or is among the problems.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io, mem,
};

use jangbu_ledger::AccountId;

use super::{Extract, Origin, Problem, ProblemKind, posted};
use crate::text;

const NOT_COVERED: &str = "no recorded balance includes this row: remove the row if it is pending or was reverted, and \
    otherwise enter its balance";

/// The result of a check.
#[derive(Default)]
pub struct Balances {
    /// The rows that contradict a recorded balance, or that no recorded balance covers, ordered by line.
    pub problems: Vec<Problem>,
    /// The balance that an account's last row records, if it does.
    pub(super) closing: BTreeMap<AccountId, i128>,
    /// The sum of each account's rows: credits less debits.
    pub(super) changes: HashMap<AccountId, i128>,
}

/// An account's balance after the rows that have been read.
struct Running {
    /// The balance, or `None` while it is unknown.
    balance: Option<i128>,
    /// The blank rows since the last recorded balance.
    blanks: Vec<Blank>,
}

struct Blank {
    index: usize,
    change: i128,
}

impl Extract {
    /// Checks the recorded balances again, given each account's balance after all rows. This also checks an account's
    /// first rows, which have no predecessor in the source. Blocks on the disk.
    pub fn check_balances_ending_at(&self, end: impl Fn(AccountId) -> Option<i128>) -> io::Result<Balances> {
        self.check_balances(|id| end(id)?.checked_sub(*self.balance_changes.get(&id)?))
    }

    /// Reads all transfers, oldest first. `opening` returns an account's balance before its first row, if it is known.
    ///
    /// An account's running balance continues from each recorded balance, even a wrong one. So one wrong row causes one
    /// or two problems, and not one for every row that follows.
    pub(super) fn check_balances(&self, opening: impl Fn(AccountId) -> Option<i128>) -> io::Result<Balances> {
        let mut checked = Balances::default();
        if !["debit_balance_after", "credit_balance_after"].iter().any(|field| self.transfer_fields.contains(field)) {
            return Ok(checked);
        }

        let mut accounts: HashMap<AccountId, Running> = HashMap::new();
        // These are the indexes of the blank rows that no balance has followed yet.
        let mut uncovered = BTreeSet::new();
        // These are the indexes of the blank rows that add up to zero, so that no balance can confirm them.
        let mut cancelling = Vec::new();
        let mut has_confirmed_blanks = false;
        for index in 0..self.len() {
            let (row, recorded) = self.row_and_balances(index)?;
            let amount = i128::try_from(posted(&row.transfer)).expect("an amount is read as an i128");
            let has_balance = recorded.debit.is_some() || recorded.credit.is_some();
            let is_blank = self.origin == Origin::File && amount != 0 && !has_balance;

            let debit_side = (row.transfer.debit_account_id, -amount, recorded.debit);
            let credit_side = (row.transfer.credit_account_id, amount, recorded.credit);
            for (id, change, recorded) in [debit_side, credit_side] {
                let sum = checked.changes.entry(id).or_default();
                *sum = sum.saturating_add(change);
                let running =
                    accounts.entry(id).or_insert_with(|| Running { balance: opening(id), blanks: Vec::new() });
                let expected = running.balance.map(|balance| balance.saturating_add(change));
                running.balance = recorded.or(expected);
                if is_blank {
                    running.blanks.push(Blank { index, change });
                    uncovered.insert(index);
                }

                let Some(recorded) = recorded else {
                    checked.closing.remove(&id);
                    continue;
                };
                checked.closing.insert(id, recorded);
                let blanks = mem::take(&mut running.blanks);
                for blank in &blanks {
                    uncovered.remove(&blank.index);
                }
                if sum_of(&blanks) == 0 {
                    cancelling.extend(blanks.iter().map(|blank| blank.index));
                } else if expected == Some(recorded) {
                    has_confirmed_blanks = true;
                }
                let Some(expected) = expected.filter(|expected| *expected != recorded) else { continue };
                let missing = missing_blanks(&blanks, expected.saturating_sub(recorded));
                if missing.is_empty() {
                    let reason = self.mismatch_reason(id, recorded, expected, row.transfer.ledger);
                    checked.problems.push(row.problem(ProblemKind::BalanceAfter, reason));
                    uncovered.extend(blanks.iter().map(|blank| blank.index));
                }
                for missing_index in missing {
                    checked.problems.push(self.row(missing_index)?.problem(ProblemKind::BalanceAfter, NOT_COVERED));
                }
            }
        }

        // If the statement has a balance for each settled row, they are a reverted payment and its reversal.
        if !has_confirmed_blanks {
            uncovered.extend(cancelling);
        }
        for index in uncovered {
            checked.problems.push(self.row(index)?.problem(ProblemKind::BalanceAfter, NOT_COVERED));
        }
        checked.problems.sort_by_key(|problem| problem.line);
        Ok(checked)
    }

    fn mismatch_reason(&self, account: AccountId, recorded: i128, expected: i128, ledger: u32) -> String {
        let scale = self.scale_of_ledger(ledger);
        let recorded = text::decimal_text(recorded, scale);
        let expected = text::decimal_text(expected, scale);
        let key = &self.account_keys[&account];
        format!("the balance of account {key} is recorded as {recorded}, but the rows add up to {expected}")
    }
}

/// Returns the indexes of the blank rows that explain why the rows exceed a recorded balance by `excess`: all of them
/// if that is their sum, and otherwise each one of that amount.
fn missing_blanks(blanks: &[Blank], excess: i128) -> Vec<usize> {
    let sum = sum_of(blanks);
    blanks.iter().filter(|blank| sum == excess || blank.change == excess).map(|blank| blank.index).collect()
}

fn sum_of(blanks: &[Blank]) -> i128 {
    blanks.iter().map(|blank| blank.change).fold(0, i128::saturating_add)
}
