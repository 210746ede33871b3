//! Sums accounts by ledger and code: the trial balance.
//!
//! Invariants
//! * Sums are exact, also beyond 128 bits: only each account's own sums are limited to those.

use std::{collections::BTreeMap, fmt};

use crate::balances::PostedAccount;

#[derive(Debug, Default)]
pub struct TrialBalance {
    /// The totals for each pair of a ledger and an account code.
    pub codes: BTreeMap<(u32, u16), Totals>,
    pub ledgers: BTreeMap<u32, Totals>,
}

impl TrialBalance {
    pub fn of(accounts: &[PostedAccount]) -> TrialBalance {
        let mut trial = TrialBalance::default();
        for account in accounts {
            trial.codes.entry((account.ledger, account.code)).or_default().include(account);
            trial.ledgers.entry(account.ledger).or_default().include(account);
        }
        trial
    }

    /// Returns the first ledger whose debits differ from its credits.
    pub fn unbalanced_ledger(&self) -> Option<u32> {
        self.ledgers.iter().find(|(_, totals)| totals.debits != totals.credits).map(|(ledger, _)| *ledger)
    }
}

/// The posted sums of some accounts.
#[derive(Debug, Default)]
pub struct Totals {
    pub accounts_count: u64,
    pub debits: Sum,
    pub credits: Sum,
}

impl Totals {
    fn include(&mut self, account: &PostedAccount) {
        self.accounts_count += 1;
        self.debits = self.debits.plus(account.debits);
        self.credits = self.credits.plus(account.credits);
    }

    /// Returns credits less debits, in decimal; it may be negative.
    pub fn balance(&self) -> String {
        match self.credits >= self.debits {
            true => self.credits.minus(self.debits).to_string(),
            false => format!("-{}", self.debits.minus(self.credits)),
        }
    }
}

/// A sum of amounts: `high` * `BASE` + `low`. Unlike `jangbu_ledger::Sum`, it always prints in decimal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sum {
    high: u128,
    /// The last 38 decimal digits, so this is less than [`BASE`].
    low: u128,
}

/// The base of a sum's two parts. It is a power of ten, so that the parts can be printed one after the other.
/// Two values below it can be added in 128 bits.
const BASE: u128 = 10u128.pow(38);

impl Sum {
    fn plus(self, amount: u128) -> Sum {
        let low = self.low + amount % BASE;
        Sum { high: self.high + amount / BASE + low / BASE, low: low % BASE }
    }

    fn minus(self, smaller: Sum) -> Sum {
        let borrow = u128::from(self.low < smaller.low);
        Sum { high: self.high - smaller.high - borrow, low: self.low + borrow * BASE - smaller.low }
    }
}

impl fmt::Display for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.high {
            0 => write!(f, "{}", self.low),
            high => write!(f, "{high}{:038}", self.low),
        }
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::AccountId;

    use super::*;

    fn account(ledger: u32, code: u16, debits: u128, credits: u128) -> PostedAccount {
        PostedAccount { id: AccountId(1), debits, credits, timestamp: 1, ledger, code, reference: Box::default() }
    }

    #[test]
    fn sums_beyond_128_bits_are_exact() {
        let max = u128::MAX;
        let trial =
            TrialBalance::of(&[account(1, 1, max, 0), account(1, 1, max, BASE - 1), account(1, 2, 1, BASE + 7)]);
        let first = &trial.codes[&(1, 1)];
        assert_eq!(first.debits.to_string(), "680564733841876926926749214863536422910");
        assert_eq!(first.balance(), "-580564733841876926926749214863536422911");
        assert_eq!(trial.ledgers[&1].credits.to_string(), (2 * BASE + 6).to_string());
    }

    #[test]
    fn each_ledger_must_balance_by_itself() {
        let unbalanced =
            |ledger| TrialBalance::of(&[account(1, 1, 5, 0), account(ledger, 2, 0, 5)]).unbalanced_ledger();
        assert_eq!((unbalanced(1), unbalanced(2)), (None, Some(1)));
    }
}
