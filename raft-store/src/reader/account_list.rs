//! Scans the accounts in memory for those with a ledger, a code and a range of balances.
//!
//! The scan releases the lock between chunks, so it doesn't delay payments. Each account is checked and copied under
//! one lock, so it matches the filter as it is returned, but the list is not a snapshot.

use jangbu_ledger::{Account, AccountRecord, SignedAmount, Slot};
use jangbu_raft_log::error::StoreError;
use tokio::task::yield_now;

use super::{ACCOUNTS_CHUNK, Read, StateReader};

/// Selects accounts. All bounds are inclusive.
#[derive(Clone, Copy, Debug)]
pub struct AccountListFilter {
    pub ledger: u32,
    pub code: u16,
    /// The lowest value of posted credits minus posted debits.
    pub min_balance: Option<SignedAmount>,
    /// The highest value of posted credits minus posted debits.
    pub max_balance: Option<SignedAmount>,
    /// The earliest timestamp of an account.
    pub since: u64,
}

impl AccountListFilter {
    fn matches(&self, account: &AccountRecord) -> bool {
        if account.ledger != self.ledger || account.code != self.code {
            return false;
        }
        let balance = SignedAmount::difference(account.credits_posted, account.debits_posted);
        self.min_balance.is_none_or(|min| balance >= min) && self.max_balance.is_none_or(|max| balance <= max)
    }
}

impl StateReader {
    /// Returns the first `limit` accounts that match a filter, in order of creation. No account is older than the
    /// returned point in the log.
    pub async fn list_accounts(
        &self,
        filter: AccountListFilter,
        limit: usize,
    ) -> Result<Read<Vec<Account>>, StoreError> {
        let (at, mut slots) = {
            let state = self.shared.read();
            let accounts = state.books.records();
            let first = accounts.partition_point(|account| account.timestamp < filter.since);
            (state.point(), first as u32..accounts.len() as u32)
        };
        let mut found = Vec::new();
        loop {
            {
                let books = &self.shared.read().books;
                let chunk = slots.by_ref().take(ACCOUNTS_CHUNK).map(Slot);
                let matching = chunk.filter(|slot| filter.matches(books.record_at(*slot)));
                found.extend(matching.take(limit - found.len()).map(|slot| books.account_at(slot)));
            }
            if slots.is_empty() || found.len() == limit {
                return Ok(Read { at, value: found });
            }
            yield_now().await;
        }
    }
}
