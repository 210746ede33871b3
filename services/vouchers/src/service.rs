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
//! * Every operation that has an actor checks it before it reads or writes anything. Those without are the operator's
//!   commands.
//! * The process may stop between any two steps. What it leaves is in the ledger, and is finished by the caller's retry
//!   or by `recovery.rs`.
//! * A purchase or payment that was refused can't be carried out later under the same id and amount.
//! * Money comes from the wallet that was named, or from nowhere: no other source ever replaces it.
//! * A record or a status that the protocol doesn't explain ends the operation, with `Failure::Unexpected`.
//!
//! This file has what the operations in `service/` share. A *chain* is a series of linked transfers, of which all are
//! made or none. A *mark* is the transfer of 0 that numbers a change of a wallet (`rules.rs`). An id is *burnt* if the
//! ledger has refused a transfer with it, and will never accept it.
//!
//! Not here: HTTP (`api.rs`).

mod clock;
mod credits;
mod imports;
mod merchants;
mod paper;
mod payments;
mod purchases;
mod settlement;
mod setup;

use std::{collections::BTreeMap, slice};

pub(crate) use merchants::authorize_merchant;
pub use merchants::{Merchant, MerchantBalance, Sales};
pub use paper::{Note, NoteState};
pub use payments::{Payment, PaymentKey, PaymentState, Receipt};
pub use purchases::{Purchase, Refunded};
pub use settlement::{Booked, Progress};
pub use setup::Shop;

use jangbu_client::{
    Account, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, ClientError, Clock, CreateAccountStatus,
    CreateTransferStatus as Status, EVENTS_MAX, Entropy, IdGenerator, Transfer, TransferId,
};

use crate::{
    bank::{Bank, NoResponse},
    chart::{Chart, Kind, code, is_foreign},
    ledger::Ledger,
    rules::{Credits, Refusal, Wallet},
    secret::Secret,
    terms::Scheme,
};

/// The default limit of an instance's concurrent purchases and refunds. It is low, as their reads aren't batched.
pub const PURCHASES_MAX: usize = 16;

/// How often an operation tries its chain. Each lost attempt means that another change of the same wallet was made, and
/// a person makes one change at a time.
const ATTEMPTS_MAX: usize = 100;
/// The size of the first page of a wallet's credits. A purchase has three, so it holds most people's month.
pub(crate) const CREDITS_PAGE: u32 = 30;
/// The page size of a command's reads. Two ids for each item still fit one lookup.
const PAGE: u32 = 4_000;
/// The number of a command's concurrent calls. It keeps the ledger busy, and leaves capacity for payments.
const AT_ONCE: usize = 64;

/// The index of the guard in a chain that begins with one (`Vouchers::guard`).
const GUARD: usize = 0;

const BUDGET_USED_UP: Refusal = Refusal { reason: "budget_used_up", detail: "the subsidy budget is exhausted" };
const NO_MERCHANT: Refusal = Refusal { reason: "no_such_merchant", detail: "there is no such merchant" };
const CLOSED: Refusal = Refusal { reason: "account_closed", detail: "the wallet or the merchant's account is closed" };
const FROZEN: Refusal =
    Refusal { reason: "account_frozen", detail: "the paying wallet or merchant's account is frozen" };

/// Why an operation has no result.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The actor may not do it, and this call did nothing.
    #[error("{0}")]
    Forbidden(&'static str),
    /// The request makes no sense, and this call did nothing.
    #[error("{field}: {reason}")]
    Invalid { field: &'static str, reason: &'static str },
    /// The rules say no, and this call did nothing.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The id was used before: with another body, or for an attempt that was refused.
    #[error("the id was used before: {0}")]
    Conflict(&'static str),
    /// A command doesn't fit the ledger or the calendar. It moved no money, unless the text says so.
    #[error("{0}")]
    Declined(String),
    #[error("there is no such operation, wallet or merchant")]
    NotFound,
    /// The actor has sent too many wrong short codes, and this call did nothing.
    #[error("too many wrong short codes in this hour: scan the QR code")]
    TooManyAttempts,
    /// Many calls change this wallet at once, and this call did nothing.
    #[error("too many changes of this wallet at once")]
    Contended,
    /// The operation depends on the day, which this instance doesn't know. This call did nothing.
    #[error("the clocks of this instance and of the ledger differ by more than a minute: correct the wrong one")]
    WrongClock,
    /// A call to the ledger has failed. The client's error says whether that call may have had an effect.
    #[error(transparent)]
    Ledger(#[from] ClientError),
    #[error(transparent)]
    Bank(#[from] NoResponse),
    /// A part of the operation is done. A retry or recovery will finish it.
    #[error("the operation is partially complete; its next step failed: {0}")]
    PartlyDone(String),
    /// The ledger's records are inexplicable. The cause is a bug, a wrong import, or another writer of this ledger.
    #[error("the ledger differs from what the service has written: {0}; run `jangbu-vouchers audit`")]
    Unexpected(String),
    #[error("the ledger was set up with another secret: restore that secret's file from its backup")]
    WrongSecret,
    #[error("the ledger isn't set up for vouchers: run `jangbu-vouchers setup`")]
    NotSetUp,
}

impl Failure {
    /// Turns a transient failure into `PartlyDone`. Call it after a step that had an effect.
    fn partly_done(self) -> Failure {
        match self {
            Failure::Ledger(error) => Failure::PartlyDone(error.to_string()),
            Failure::Bank(error) => Failure::PartlyDone(error.to_string()),
            Failure::Contended => Failure::PartlyDone(self.to_string()),
            permanent => permanent,
        }
    }

    /// Returns the failure for a status that the operation has no response of its own for.
    fn of_status(transfer: &Transfer, status: Status) -> Failure {
        match status {
            Status::IdAlreadyFailed => Failure::Conflict(status.name()),
            Status::DebitAccountFrozen => FROZEN.into(),
            _ if is_closed(status) => CLOSED.into(),
            _ => Failure::unexpected(transfer, status),
        }
    }

    fn unexpected(transfer: &Transfer, status: Status) -> Failure {
        Failure::Unexpected(format!("transfer {} with code {} got {status}", transfer.id, transfer.code))
    }
}

/// Whether this call carried an operation out, or an earlier call with the same id did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Execution {
    Now,
    Before,
}

/// One instance of the voucher service, with its connections to the ledger and the bank.
pub struct Vouchers<L, B> {
    pub(crate) ledger: L,
    pub(crate) bank: B,
    pub scheme: Scheme,
    pub chart: Chart,
    pub(crate) clock: Clock,
    clock_check: clock::ClockCheck,
    nonces: IdGenerator,
    wrong_codes: std::sync::Mutex<paper::WrongCodes>,
    /// The progress of recovery. It is locked for a whole pass.
    pub(crate) backlog: tokio::sync::Mutex<Backlog>,
}

/// What an instance remembers between passes of recovery.
#[derive(Default)]
pub(crate) struct Backlog {
    /// The time up to which the marks were read.
    pub(crate) read_to: u64,
    /// The marks whose operations couldn't be finished yet, oldest first.
    pub(crate) waiting: Vec<Transfer>,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Creates an instance. Call `set_up` or `check_secret` before any operation.
    pub fn new(ledger: L, bank: B, scheme: Scheme, secret: &Secret, clock: Clock, entropy: Entropy) -> Self {
        let chart = Chart::new(scheme.ledger, secret);
        let nonces = IdGenerator::new(clock.clone(), entropy);
        Self {
            ledger,
            bank,
            scheme,
            chart,
            clock,
            clock_check: Default::default(),
            nonces,
            wrong_codes: Default::default(),
            backlog: Default::default(),
        }
    }

    /// Reads a wallet, and as many of its credits as decisions need. Opens the wallet if it is new. Blocks on a quorum.
    pub async fn read(&self, number: u128) -> Result<Wallet<'_>, Failure> {
        let id = self.chart.wallet(number);
        let mut filter = newest_credits(id);
        let first = self.ledger.account_transfers(&filter).await?;
        let log_time = first.at.timestamp;

        // The account is read after its credits, so that a change in between takes the mark that a decision needs.
        let accounts = self.ledger.accounts(&self.with_own_accounts(id)).await?;
        check_unfrozen(&accounts)?;
        let account = match accounts.into_iter().find(|account| account.id == id) {
            Some(found) => self.checked_wallet(found)?,
            None => {
                let new = self.chart.account(Kind::Wallet, number);
                self.open_accounts(slice::from_ref(&new)).await?;
                new
            }
        };

        let mut page = first.value;
        let mut transfers = Vec::new();
        loop {
            let older = page.next_account_filter(&filter);
            transfers.extend(page.items.into_iter().filter(|credit| !is_foreign(credit)));
            let credits = Credits { transfers: &transfers, are_all: older.is_none(), log_time };
            if let Some(wallet) = Wallet::read(&self.chart, &account, &credits, self.today()) {
                return Ok(wallet);
            }
            let older = older.expect("all credits suffice to read a wallet");
            // Growing pages, so that a long past takes few reads.
            filter = AccountFilter { limit: (4 * filter.limit).min(EVENTS_MAX as u32), ..older };
            page = self.ledger.account_transfers(&filter).await?.value;
        }
    }

    /// Reads a wallet and up to `limit` credits in one round trip, without a quorum. Returns `None` if these reads
    /// don't suffice for a decision.
    ///
    /// A chain may be based on the result, because the chain fails at its mark if the wallet has changed. A refusal has
    /// no mark, so it must not be based on the result.
    pub(crate) async fn read_stale(&self, id: AccountId, limit: u32) -> Result<Option<Wallet<'_>>, Failure> {
        let filter = AccountFilter { limit, ..newest_credits(id) };
        let ids = self.with_own_accounts(id);
        let (page, found) = tokio::try_join!(biased; self.ledger.statement(&filter), self.ledger.balances(&ids))?;

        // The account must not be older than its credits: see `Credits`.
        if found.at.log_index < page.at.log_index || check_unfrozen(&found.value).is_err() {
            return Ok(None);
        }
        let Some(account) = found.value.iter().find(|account| account.id == id) else {
            return Ok(None);
        };

        let are_all = page.value.next_account_filter(&filter).is_none();
        let credits = Credits { transfers: &page.value.items, are_all, log_time: page.at.timestamp };
        Ok(Wallet::read(&self.chart, &self.checked_wallet(account.clone())?, &credits, self.today()))
    }

    /// Returns a wallet, followed by the service's own accounts that the wallet's chains debit.
    fn with_own_accounts(&self, wallet: AccountId) -> [AccountId; 6] {
        let chart = &self.chart;
        [wallet, chart.trust, chart.subsidy, chart.payable, chart.marks, chart.claims]
    }

    /// Fails if an own account that wallets' chains debit is frozen, because the debit would burn a derived id. Call it
    /// before a write with a derived id, unless `read` has just made this check.
    async fn check_own_accounts(&self) -> Result<(), Failure> {
        let [_, own @ ..] = self.with_own_accounts(self.chart.nonexistent);
        check_unfrozen(&self.ledger.accounts(&own).await?)
    }

    /// Checks that an account is a wallet as the service opens it: an import may have created it.
    pub(crate) fn checked_wallet(&self, found: Account) -> Result<Account, Failure> {
        let expected = self.chart.account(Kind::Wallet, found.user_data_128);
        let identity = |account: &Account| (account.id, account.ledger, account.code);
        if identity(&found) == identity(&expected) && found.flags.contains(expected.flags) {
            return Ok(found);
        }
        Err(Failure::Unexpected(format!("account {} lacks the ledger, code, limit or number of its wallet", found.id)))
    }

    /// Looks up the ids of these transfers.
    pub(crate) async fn look_up(&self, expected: &[Transfer]) -> Result<Found, ClientError> {
        let ids: Vec<TransferId> = expected.iter().map(|transfer| transfer.id).collect();
        let read = self.ledger.transfers(&ids).await?;
        let transfers = read.value.into_iter().map(|transfer| (transfer.id, transfer)).collect();
        Ok(Found { transfers, log_time: read.at.timestamp })
    }

    /// Reads a page without foreign transfers, and sets `filter` to the page after it. Returns `None` at the end.
    async fn next_page(&self, filter: &mut Option<AccountFilter>) -> Result<Option<Vec<Transfer>>, ClientError> {
        let Some(asked) = filter.take() else { return Ok(None) };
        let page = self.ledger.account_transfers(&asked).await?.value;
        *filter = page.next_account_filter(&asked);
        Ok(Some(page.items.into_iter().filter(|transfer| !is_foreign(transfer)).collect()))
    }

    /// Returns a guard: a transfer of 0 between the same accounts, with a new id, to precede `transfer` in a chain. If
    /// an account is frozen, closed or missing, the ledger refuses the guard, and doesn't burn the id of `transfer`.
    fn guard(&self, transfer: &Transfer) -> Transfer {
        self.chart.transfer(self.new_id(), transfer.debit_account_id, transfer.credit_account_id, 0, code::CHECK)
    }

    /// Makes an id unusable, unless a transfer has it.
    async fn burn(&self, id: TransferId) -> Result<Burnt, Failure> {
        let refused = self.chart.transfer(id, self.chart.nonexistent, self.chart.marks, 0, code::CLAIM);
        match self.create(&refused).await? {
            Status::DebitAccountNotFound => Ok(Burnt::Now),
            Status::IdAlreadyFailed => Ok(Burnt::Before),
            status if is_taken(status) => Ok(Burnt::Taken),
            status => Err(Failure::unexpected(&refused, status)),
        }
    }

    /// Creates accounts, where they don't exist yet.
    async fn open_accounts(&self, accounts: &[Account]) -> Result<(), Failure> {
        let statuses = self.ledger.create_accounts(accounts).await?;
        for (account, status) in accounts.iter().zip(statuses) {
            let has_other_name_or_trade = matches!(
                status,
                CreateAccountStatus::ExistsWithDifferentText | CreateAccountStatus::ExistsWithDifferentUserData32
            );
            if has_other_name_or_trade && Kind::of(account.id) != Some(Kind::Wallet) {
                let number = account.user_data_128;
                return Err(Failure::Declined(format!(
                    "merchant {number} is open with another name or trade, which can't be changed"
                )));
            }
            if !matches!(status, CreateAccountStatus::Created | CreateAccountStatus::Exists) {
                return Err(Failure::Unexpected(format!("account {} got {status}", account.id)));
            }
        }
        Ok(())
    }

    async fn create(&self, transfer: &Transfer) -> Result<Status, ClientError> {
        Ok(self.ledger.create_transfers(slice::from_ref(transfer)).await?[0])
    }

    /// Creates a transfer that the ledger has no reason to refuse, unless it exists.
    pub(crate) async fn record(&self, transfer: Transfer) -> Result<(), Failure> {
        match self.create(&transfer).await? {
            Status::Created | Status::Exists => Ok(()),
            status => Err(Failure::unexpected(&transfer, status)),
        }
    }

    /// Creates a chain. The inner error has the index and the status of the transfer that failed it.
    ///
    /// The client library retries a request whose response was lost. So `exists` for the first transfer may mean that
    /// this very call has made the chain.
    async fn create_chain(&self, transfers: &[Transfer]) -> Result<Result<(), (usize, Status)>, ClientError> {
        let statuses = self.ledger.create_transfers(transfers).await?;
        if statuses.iter().all(|status| *status == Status::Created) {
            return Ok(Ok(()));
        }
        let cause = statuses.iter().position(|status| *status != Status::LinkedEventFailed);
        let cause = cause.expect("one transfer of a failed chain has its own status");
        Ok(Err((cause, statuses[cause])))
    }

    pub(crate) fn new_id(&self) -> TransferId {
        self.chart.attempt_id(self.nonces.next())
    }
}

/// The result of a lookup.
pub(crate) struct Found {
    transfers: BTreeMap<TransferId, Transfer>,
    log_time: u64,
}

impl Found {
    /// Returns the transfer under the id of `expected`, if there is one. Fails if it differs in its accounts, code,
    /// pending transfer or operation. Amounts aren't compared, so callers that don't know the amount pass 0.
    pub(crate) fn get(&self, expected: &Transfer) -> Result<Option<Transfer>, Failure> {
        let identity = |transfer: &Transfer| {
            (
                transfer.debit_account_id,
                transfer.credit_account_id,
                transfer.code,
                transfer.pending_id,
                transfer.user_data_128,
            )
        };
        match self.transfers.get(&expected.id) {
            Some(found) if identity(found) != identity(expected) => {
                Err(Failure::Unexpected(format!("transfer {} isn't what its id was derived for", found.id)))
            }
            found => Ok(found.cloned()),
        }
    }

    /// Returns whether an imported lot has the id of this purchase (`opening.rs`).
    pub(crate) fn is_imported(&self, purchase: &Transfer) -> bool {
        matches!(self.get(&Transfer { code: code::OPENING, ..purchase.clone() }), Ok(Some(_)))
    }

    /// Returns a transfer that is known to exist, with the checks of `get`. Fails if it is missing.
    pub(crate) fn require(&self, expected: &Transfer) -> Result<Transfer, Failure> {
        self.get(expected)?.ok_or_else(|| Failure::Unexpected(format!("transfer {} is missing", expected.id)))
    }
}

/// The result of an attempt to burn an id.
enum Burnt {
    Now,
    Before,
    /// A transfer has the id, so it can't be burnt.
    Taken,
}

/// Refuses the call, with the rule that it breaks, unless its actor may make it.
pub(crate) fn authorize(is_allowed: bool, rule: &'static str) -> Result<(), Failure> {
    if is_allowed { Ok(()) } else { Err(Failure::Forbidden(rule)) }
}

/// Refuses 0, and amounts beyond 64 bits, for which the ledger's `overflows_*` would reveal the balances of others.
fn check_amount(amount: u128) -> Result<(), Failure> {
    match u64::try_from(amount) {
        Ok(1..) => Ok(()),
        _ => Err(Failure::Invalid { field: "amount", reason: "must be above 0 and below 2^64" }),
    }
}

/// Returns whether a transfer has the id already, with the same body or another.
fn is_taken(status: Status) -> bool {
    status.is_id_taken()
}

fn is_closed(status: Status) -> bool {
    matches!(status, Status::DebitAccountAlreadyClosed | Status::CreditAccountAlreadyClosed)
}

/// Fails if one of the service's own accounts among these is frozen.
fn check_unfrozen(accounts: &[Account]) -> Result<(), Failure> {
    for account in accounts {
        if Kind::of(account.id) == Some(Kind::Own) && account.flags.contains(AccountFlags::FROZEN) {
            return Err(Failure::Unexpected(format!("the service's own account {} is frozen", account.id)));
        }
    }
    Ok(())
}

fn newest_credits(account_id: AccountId) -> AccountFilter {
    let flags = AccountFilterFlags::CREDITS.with(AccountFilterFlags::REVERSED);
    AccountFilter { account_id, limit: CREDITS_PAGE, flags, ..AccountFilter::default() }
}
