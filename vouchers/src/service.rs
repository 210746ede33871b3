//! The operations of the voucher service.
//!
//! ```text
//! read the wallet's past ─► decide (rules.rs) ─► one chain of transfers ─► the bank ─► post, void or pay out
//!        ▲                                                │
//!        └── another chain took the mark, or a payment ───┘
//!            took money in between
//! ```
//!
//! Invariants
//! * The service may end between any two steps. What it leaves is in the ledger, and is finished by a repetition or by
//!   `recovery.rs`.
//! * An operation that was refused can't be carried out later under the same id.
//! * Money comes from the wallet that was named, or from nowhere: no other source ever stands in.
//!
//! Here is what they share; the operations are in `service/`. Not here: HTTP (`api.rs`).

mod credits;
mod payments;
mod purchases;

pub use payments::Payment;
pub use purchases::{Refunded, paid_out, posted};

use jangbu_client::{
    Account, AccountFilter, AccountFilterFlags, AccountId, ClientError, Clock, CreateTransferStatus as Status, Entropy,
    IdGenerator, Transfer, TransferId,
};

use crate::{
    bank::{Bank, NoAnswer},
    chart::{CURSOR, Kind, MARKS, NONEXISTENT, PAYABLE, SUBSIDY, TRUST, account, code, computed_id, transfer},
    ledger::Ledger,
    rules::{Credits, Refusal, Wallet},
    terms::{Day, Scheme},
};

/// Purchases and refunds that an instance should have in progress at once: their reads aren't batched.
pub const PURCHASES_MAX: usize = 16;

/// Each time, another change of the same wallet was made instead; a person at a telephone makes one.
const ATTEMPTS_MAX: usize = 100;
/// The purchases of a month in one page, for nearly everyone: each has three transfers.
const CREDITS_PAGE: u32 = 30;

const BUDGET_USED_UP: Refusal = Refusal { reason: "budget_used_up", detail: "the public money for this is used up" };
const NO_WALLET: Refusal = Refusal { reason: "no_such_wallet", detail: "there is no such wallet" };

/// Why an operation has no result.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The rules say no, and this call did nothing.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The id was used before: for something else, or for an attempt that was refused.
    #[error("the id was used before: {0}")]
    Conflict(&'static str),
    #[error("there is no purchase with this id")]
    NotFound,
    /// Many change this wallet at once, and this call did nothing.
    #[error("too many changes of this wallet at once")]
    Contended,
    /// The ledger hasn't answered; whether it has done something, the error knows.
    #[error(transparent)]
    Ledger(#[from] ClientError),
    #[error(transparent)]
    Bank(#[from] NoAnswer),
    /// A part of it is done. A repetition or recovery will finish it.
    #[error("it has begun, and the next step failed: {0}")]
    PartlyDone(String),
}

impl Failure {
    /// The same failure after a step that had an effect.
    fn partly_done(self) -> Failure {
        match self {
            Failure::Ledger(error) => Failure::PartlyDone(error.to_string()),
            Failure::Bank(error) => Failure::PartlyDone(error.to_string()),
            Failure::Contended => Failure::PartlyDone(self.to_string()),
            final_one => final_one,
        }
    }
}

/// Whether this call did it, or an earlier one with the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Made {
    Now,
    Before,
}

pub struct Vouchers<L, B> {
    pub(crate) ledger: L,
    pub(crate) bank: B,
    pub scheme: Scheme,
    pub(crate) clock: Clock,
    ids: IdGenerator,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    pub fn new(ledger: L, bank: B, scheme: Scheme, clock: Clock, entropy: Entropy) -> Self {
        let ids = IdGenerator::new(clock.clone(), entropy);
        Self { ledger, bank, scheme, clock, ids }
    }

    pub fn today(&self) -> Day {
        Day::at((self.clock)())
    }

    /// Opens the service's accounts and those of merchants, and pays the budgets in. May be repeated.
    pub async fn set_up(&self, merchants: &[u128]) -> Result<(), Failure> {
        let merchants = merchants.iter().map(|number| Kind::Merchant.account(*number));
        let own = [TRUST, SUBSIDY, PAYABLE, MARKS, CURSOR];
        let accounts: Vec<Account> =
            own.into_iter().chain(merchants).map(|id| account(self.scheme.ledger, id)).collect();
        for accounts in accounts.chunks(jangbu_client::EVENTS_MAX) {
            self.ledger.open_accounts(accounts).await?;
        }
        for budget in &self.scheme.budgets {
            let id = computed_id(&budget.name, SUBSIDY.0, 0);
            let status = self.create(self.transfer(id, TRUST, SUBSIDY, budget.amount.into(), code::BUDGET)).await?;
            if !matches!(status, Status::Created | Status::Exists) {
                return Err(Failure::Conflict(status.name()));
            }
        }
        Ok(())
    }

    /// Reads what decisions about a wallet need; opens the wallet if it is new.
    pub async fn read(&self, id: AccountId) -> Result<Wallet, Failure> {
        let mut filter = newest_credits(id);
        let first = self.ledger.account_transfers(&filter).await?;
        let log_time = first.at.timestamp;
        // After its transfers: see `Credits`.
        let mut found = self.ledger.accounts(&[id]).await?;
        if found.is_empty() {
            self.ledger.open_accounts(&[account(self.scheme.ledger, id)]).await?;
            found = self.ledger.accounts(&[id]).await?;
        }
        let account = found.first().ok_or(NO_WALLET)?;
        let (mut page, mut transfers) = (first.value, Vec::new());
        loop {
            let reached = match page.scanned_to {
                0 if page.items.len() < CREDITS_PAGE as usize => 0,
                0 => page.items.last().map_or(0, |oldest| oldest.timestamp),
                scanned_to => scanned_to,
            };
            transfers.append(&mut page.items);
            let credits = Credits { transfers: &transfers, are_all: reached <= 1, log_time };
            if let Some(wallet) = Wallet::read(account, &credits, self.today()) {
                return Ok(wallet);
            }
            filter.timestamp_max = reached - 1;
            page = self.ledger.account_transfers(&filter).await?.value;
        }
    }

    /// The same with one round trip and without a quorum, so perhaps out of date. `None`: that doesn't suffice.
    ///
    /// Any read is out of date when its chain arrives, and the mark shows whether that matters. But a refusal has no chain, and
    /// must not rest on this.
    async fn read_stale(&self, id: AccountId) -> Result<Option<Wallet>, Failure> {
        let (filter, ids) = (newest_credits(id), [id]);
        let (page, found) = tokio::try_join!(biased; self.ledger.statement(&filter), self.ledger.balances(&ids))?;
        // Not older than its transfers: see `Credits`.
        let account = found.value.first().filter(|_| found.at.log_index >= page.at.log_index);
        let are_all = page.value.scanned_to == 0 && page.value.items.len() < CREDITS_PAGE as usize;
        let credits = Credits { transfers: &page.value.items, are_all, log_time: page.at.timestamp };
        Ok(account.and_then(|account| Wallet::read(account, &credits, self.today())))
    }

    /// Makes an id unusable. Returns the transfer that stands under it, if there is one.
    async fn burn(&self, id: TransferId) -> Result<Option<Transfer>, Failure> {
        match self.create(self.transfer(id, NONEXISTENT, TRUST, 0, code::ONCE)).await? {
            Status::DebitAccountNotFound => Ok(None),
            Status::IdAlreadyFailed => Err(Failure::Conflict(Status::IdAlreadyFailed.name())),
            _ => Ok(self.ledger.transfers(&[id]).await?.first().copied()),
        }
    }

    async fn create(&self, transfer: Transfer) -> Result<Status, ClientError> {
        Ok(self.ledger.create_transfers(&[transfer]).await?[0])
    }

    /// Makes a chain. The inner error is the transfer that failed, and why; then none was made.
    async fn create_chain(&self, transfers: &[Transfer]) -> Result<Result<(), (usize, Status)>, ClientError> {
        let statuses = self.ledger.create_transfers(transfers).await?;
        if statuses.iter().all(|status| matches!(status, Status::Created | Status::Exists)) {
            return Ok(Ok(()));
        }
        let cause = statuses.iter().position(|status| *status != Status::LinkedEventFailed);
        let cause = cause.expect("one transfer of a failed chain has its own status");
        Ok(Err((cause, statuses[cause])))
    }

    fn transfer(&self, id: TransferId, from: AccountId, to: AccountId, amount: u128, code: u16) -> Transfer {
        transfer(self.scheme.ledger, id, from, to, amount, code)
    }

    pub(crate) fn new_id(&self) -> TransferId {
        TransferId(self.ids.next())
    }
}

fn newest_credits(account_id: AccountId) -> AccountFilter {
    let flags = AccountFilterFlags::CREDITS.with(AccountFilterFlags::REVERSED);
    AccountFilter { account_id, limit: CREDITS_PAGE, flags, ..AccountFilter::default() }
}

fn refused(status: Status) -> Refusal {
    Refusal { reason: status.name(), detail: "the rules of the ledger refuse it" }
}
