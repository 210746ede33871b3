//! Tries accounts and transfers on a copy of what they name, with the ledger's own rules.
//!
//! Each chain gets `Books` of its own, which are thrown away afterwards. So a refusal burns no id, the chain can be
//! tried again later, and memory doesn't grow with the number of transfers.
//!
//! Not here: in which order rows are tried (`plan.rs`).

use std::collections::{HashMap, HashSet};

use jangbu_ledger::{
    Account, AccountId, Amount, Books, CreateAccountStatus, CreateTransferStatus, EventKind, EventNumber, HashKey,
    Head, PendingState, Slot, Transfer, TransferFlags, TransferId,
};
use jangbu_program::clock;

/// How far an effective time may be ahead of a clock, in nanoseconds. A source's clock may be ahead of this machine's
/// and of the cluster's, so an import waits for such a time.
pub const EFFECTIVE_TIME_LEAD_MAX: u64 = 60_000_000_000;

/// The state that the rules read, as it will be after the chains that have passed.
pub struct DryRun {
    pub accounts: HashMap<AccountId, Account>,
    pub originals: HashMap<TransferId, Original>,
    /// The time up to which the dry run's rows have closed each ledger. The cluster's own closings are not known.
    closed_until: HashMap<u32, u64>,
    key: HashKey,
    time: u64,
}

/// A transfer that a post, a void or a refund names.
pub struct Original {
    pub transfer: Transfer,
    /// The state of a pending transfer. Other transfers have none.
    pub state: Option<PendingState>,
    pub refunded: Amount,
}

impl Default for DryRun {
    fn default() -> DryRun {
        let key = HashKey::new(rand::random());
        let time = clock::now_ns();
        DryRun { accounts: HashMap::new(), originals: HashMap::new(), closed_until: HashMap::new(), key, time }
    }
}

impl DryRun {
    /// Adds a chain of new accounts, or returns the index and the status of the one that is refused.
    pub fn create_accounts(&mut self, chain: &[Account]) -> Result<(), (usize, CreateAccountStatus)> {
        use CreateAccountStatus::{Created, LinkedEventFailed};
        let mut results = Vec::new();
        Books::new(self.key).create_accounts(self.time, chain, &mut results);
        if let Some(index) = results.iter().position(|result| !matches!(result.status, Created | LinkedEventFailed)) {
            return Err((index, results[index].status));
        }
        self.accounts.extend(chain.iter().map(|account| (account.id, account.clone())));
        Ok(())
    }

    /// Books a chain of new transfers, or returns the index and the status of the one that is refused. Keeps a transfer
    /// as an original if its id is in `named`.
    pub fn create_transfers(
        &mut self,
        chain: &[Transfer],
        named: &HashSet<TransferId>,
    ) -> Result<(), (usize, CreateTransferStatus)> {
        use CreateTransferStatus::{Created, LinkedEventFailed};
        let mut books = self.books_for(chain);
        let mut results = Vec::new();
        let first = books.head().next_event.0;
        books.create_transfers(self.time_of(chain), chain, &mut results);
        if let Some(index) = results.iter().position(|result| !matches!(result.status, Created | LinkedEventFailed)) {
            return Err((index, results[index].status));
        }

        self.accounts.extend(books.accounts().map(|account| (account.id, account)));
        for event in (first..).map_while(|number| books.recent_event(EventNumber(number))) {
            let transfer = &event.transfer;
            if let Some(original) = self.originals.get_mut(&transfer.named_id()) {
                original.state = event.kind.resolves_to().or(original.state);
                if transfer.flags.contains(TransferFlags::REFUND) {
                    original.refunded = original.refunded.saturating_add(transfer.amount);
                }
            }
            if let Some(closed_until) = transfer.closed_until() {
                self.closed_until.insert(transfer.ledger, closed_until);
            }
            if named.contains(&transfer.id) {
                let state = (event.kind == EventKind::Pending).then_some(PendingState::Open);
                let original = Original { transfer: transfer.clone(), state, refunded: Amount::ZERO };
                self.originals.insert(transfer.id, original);
            }
        }
        Ok(())
    }

    /// Returns the time at which a chain is tried: now, or after its effective times if an import would wait for them.
    fn time_of(&self, chain: &[Transfer]) -> u64 {
        let latest = chain.iter().filter_map(Transfer::backdated_to).max().unwrap_or(0);
        let awaited = latest.min(self.time + EFFECTIVE_TIME_LEAD_MAX);
        self.time.max(awaited + chain.len() as u64)
    }

    /// Returns new books that hold only the originals that the chain names, and the accounts of both.
    fn books_for(&self, chain: &[Transfer]) -> Books {
        let mut originals: Vec<&Original> =
            chain.iter().filter_map(|transfer| self.originals.get(&transfer.named_id())).collect();
        originals.sort_by_key(|original| original.transfer.id);
        originals.dedup_by_key(|original| original.transfer.id);
        let transfers = chain.iter().chain(originals.iter().map(|original| &original.transfer));
        let ids = transfers.flat_map(|transfer| [transfer.debit_account_id, transfer.credit_account_id]);
        let mut accounts: Vec<&Account> = ids.filter_map(|id| self.accounts.get(&id)).collect();
        accounts.sort_by_key(|account| account.id);
        accounts.dedup_by_key(|account| account.id);

        let hashes: Vec<_> = accounts.iter().map(|account| self.key.hash(account.id.0)).collect();
        let mut books = Books::with_account_ids(self.key, &hashes);
        books.restore_accounts(accounts.iter().map(|account| account.record()).collect());
        for (account, slot) in accounts.iter().zip(0..) {
            books.restore_limit(Slot(slot), account.limit);
        }
        for (ledger, closed_until) in &self.closed_until {
            books.restore_closed_until(*ledger, *closed_until);
        }
        books.restore_head(Head {
            next_event: EventNumber(originals.len() as u64),
            pendings_open: originals.len() as u64,
            last_account_timestamp: accounts.last().map_or(0, |account| account.timestamp),
            ..Head::START
        });

        for (original, number) in originals.iter().zip(0..) {
            // The timeout is dropped because these books have no index of expiries. The original's state says whether
            // it has expired.
            let transfer = Transfer { timeout: 0, ..original.transfer.clone() };
            books.load_transfer(EventNumber(number), transfer, original.state);
            books.load_refunded(EventNumber(number), original.refunded);
        }
        books
    }
}
