//! Counts the records that stay in memory and are therefore subject to quotas: accounts, and open pending transfers
//! with a timeout. There is a total, and a count for each ledger.
//!
//! Invariants
//! * These counts don't affect any result or the state digest.
//! * Per-ledger counts exist for exactly those ledgers that have at least one account. A refused account or transfer
//!   therefore never creates counts for a new ledger.
//!
//! Not here: the quotas (`raft-store/control`), and their enforcement (`node/src/group/quotas.rs`).

use alloc::collections::BTreeMap;

/// The counts of one ledger, or of all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub accounts: u64,
    /// The number of open pending transfers with a timeout.
    pub expiries: u64,
}

/// The counts of all ledgers together, and of each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    total: Counts,
    ledgers: BTreeMap<u32, Counts>,
}

impl Usage {
    pub fn total(&self) -> Counts {
        self.total
    }

    pub fn of(&self, ledger: u32) -> Counts {
        self.ledgers.get(&ledger).copied().unwrap_or_default()
    }

    /// Iterates over the ledgers that have an account, ascending.
    pub fn ledgers(&self) -> impl ExactSizeIterator<Item = u32> {
        self.ledgers.keys().copied()
    }

    /// Applies `change` to the total and to one ledger's counts. Forgets a ledger whose counts become zero.
    pub(crate) fn change(&mut self, ledger: u32, change: impl Fn(&mut Counts)) {
        change(&mut self.total);
        let counts = self.ledgers.entry(ledger).or_default();
        change(counts);
        if *counts == Counts::default() {
            self.ledgers.remove(&ledger);
        }
    }
}
