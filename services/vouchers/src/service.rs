//! The operations of the voucher service. Each is one or two transactions, which `transaction.rs` lists.
//!
//! This file has what the operations in `service/` share.
//!
//! Invariants
//! * Every operation that has an actor checks it before it reads or writes anything. Those without are the operator's
//!   commands.
//! * The process may stop between any two calls. What it leaves is an open hold in the ledger, which the caller's retry
//!   or `recovery.rs` finishes.
//! * Money comes from the wallet that was named, or from nowhere: no other source ever replaces it.
//!
//! Not here: HTTP (`api.rs`).

mod booking;
mod cancels;
mod clock;
mod compensations;
mod expiry;
mod imports;
mod merchants;
mod paper;
mod payments;
mod purchases;
mod refunds;
mod settlement;
mod setup;
mod wallets;

pub use compensations::Recipient;
pub use expiry::Expired;
pub(crate) use merchants::authorize_merchant;
pub use merchants::{Merchant, MerchantBalance, Sales};
pub use paper::{Note, NoteState};
pub use payments::{Payment, PaymentKey, PaymentState, Receipt, SalePayments};
pub use purchases::{Purchase, PurchaseState};
pub use refunds::Refunded;
pub use settlement::{Booked, Progress};
pub use setup::Shop;

use jangbu_client::{ClientError, Clock, Entropy, IdGenerator, Steps};

use crate::{
    bank::{Bank, NoResponse},
    chart::Chart,
    ledger::Ledger,
    rules::Refusal,
    secret::Secret,
    terms::Scheme,
};

/// The default limit of an instance's concurrent purchases and refunds. It is low, as each takes several calls.
pub const PURCHASES_MAX: usize = 16;

/// How often an operation starts again because a concurrent call has changed its accounts.
const CONFLICTS_MAX: usize = 100;
/// The page size of the reads that list many accounts or transfers.
const PAGE: u32 = 4_000;
/// The number of a command's concurrent calls. It keeps the ledger busy, and leaves capacity for payments.
const AT_ONCE: usize = 64;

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
    /// The id was used before, with another body.
    #[error("the id has already been used: {0}")]
    Conflict(&'static str),
    /// A command doesn't fit the ledger or the calendar. It moved no money, unless the text says so.
    #[error("{0}")]
    Declined(String),
    #[error("operation, wallet or merchant not found")]
    NotFound,
    /// The actor has sent too many wrong short codes, and this call did nothing.
    #[error("too many incorrect short codes this hour: scan the QR code")]
    TooManyAttempts,
    /// The wallet has too many open card holds, and this call did nothing.
    #[error("the wallet has too many open card payments: wait until one is captured or cancelled")]
    TooManyHolds,
    /// Many calls change this wallet at once, and this call did nothing.
    #[error("too many concurrent changes to this wallet")]
    Contended,
    /// The operation depends on the day, which this instance doesn't know. This call did nothing.
    #[error("this instance's clock differs from the ledger's clock by more than a minute: correct whichever is wrong")]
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
    #[error("the ledger differs from what the service wrote: {0}; run `jangbu-vouchers audit`")]
    Unexpected(String),
    #[error("the ledger was set up with a different secret: restore the original secret file from a backup")]
    WrongSecret,
    #[error("the ledger isn't set up for vouchers: run `jangbu-vouchers setup`")]
    NotSetUp,
}

/// The failure of a call whose id was booked with another body.
const DIFFERENT_BODY: Failure = Failure::Conflict("exists_with_different_fields");

impl Failure {
    /// Turns a transient failure into `PartlyDone`. Call it after a step that may have had an effect.
    fn partly_done(self) -> Failure {
        match self {
            Failure::Ledger(error) => Failure::PartlyDone(error.to_string()),
            Failure::Bank(error) => Failure::PartlyDone(error.to_string()),
            Failure::Contended => Failure::PartlyDone(self.to_string()),
            permanent => permanent,
        }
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
    /// The builder of steps in the vouchers' ledger.
    steps: Steps,
    pub(crate) clock: Clock,
    clock_check: clock::ClockCheck,
    nonces: IdGenerator,
    wrong_codes: std::sync::Mutex<paper::WrongCodes>,
}

impl<L: Ledger, B: Bank> Vouchers<L, B> {
    /// Creates an instance. Call `set_up` or `check_secret` before any operation.
    pub fn new(ledger: L, bank: B, scheme: Scheme, secret: &Secret, clock: Clock, entropy: Entropy) -> Self {
        Self {
            ledger,
            bank,
            chart: Chart::new(scheme.ledger, secret),
            steps: Steps::new(scheme.ledger),
            scheme,
            nonces: IdGenerator::new(clock.clone(), entropy),
            clock,
            clock_check: Default::default(),
            wrong_codes: Default::default(),
        }
    }
}

/// Refuses the call, with the rule that it breaks, unless its actor may make it.
pub(crate) fn authorize(is_allowed: bool, rule: &'static str) -> Result<(), Failure> {
    if is_allowed { Ok(()) } else { Err(Failure::Forbidden(rule)) }
}

/// Refuses 0, and amounts beyond 64 bits, for which the ledger's `overflows_*` would reveal the balances of others.
fn check_amount(amount: u128) -> Result<(), Failure> {
    match u64::try_from(amount) {
        Ok(1..) => Ok(()),
        _ => Err(Failure::Invalid { field: "amount", reason: "must be greater than 0 and less than 2^64" }),
    }
}
