//! The double-entry accounting rules, as a deterministic state machine: creates accounts and transfers, and maintains
//! the balances.
//!
//! This crate does no I/O. The storage layer (the *store*) loads the records that a request refers to, calls [`Books`]
//! to execute the request, and persists the changes. An *event* is one account or transfer in a request. A *change
//! event* is the record of a balance change.
//!
//! ```text
//! requests, in log order  ->  Books  ->  results, one per event
//!                               |
//!                               v
//!                         change events  ->  written to disk by the store
//! ```
//!
//! Invariants
//! * After every event, debits equal credits in every ledger, for both pending and posted amounts (`invariants.rs`).
//! * No account exceeds its balance limit, taking into account pending amounts and any permitted overdraft
//!   (`invariants.rs`).
//! * A frozen account's total debits (pending plus posted) never increase.
//! * The refunds of a transfer never exceed its amount.
//! * A transfer id takes effect at most once. Some refusals *burn* the id, so that it can't be used again. Once an id
//!   has taken effect or is burnt, a retry with the same fields always gets the same result.
//! * A refused event changes nothing, except that it may burn its id. When a step of a transaction (`transaction.rs`)
//!   is refused, only the refusal is stored.
//! * A step of a transaction is booked atomically, and at most once (`rules/step.rs`).
//! * A pending transfer ends in exactly one way: it is posted, is voided or expires. Expiry depends only on the
//!   timestamps in the log.
//! * No input can cause an overflow or a panic.
//! * Rounding occurs only when a transaction divides an amount proportionally. The remainder stays in one of the
//!   transaction's accounts, so no money is lost.
//! * The same requests with the same timestamps give the same results, balances, change events and digest. These don't
//!   depend on the machine, on which records are in memory, or on the secret key that the hash tables use (`hash.rs`).
//!
//! Not here: clocks, disks, networks, threads and randomness. The crate is `no_std`, which rules out most of these, and
//! the caller passes in the current time.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod account;
mod amount;
mod author;
mod books;
mod bytes;
mod digest;
mod filter;
mod flags;
mod hash;
mod head;
mod index;
mod invalid;
mod invariants;
mod journal;
mod named;
mod recent;
mod retired;
mod rules;
mod shared_fields;
mod status;
mod step_index;
mod text;
mod transaction;
mod transfer;
mod usage;

pub use account::{Account, AccountFlags, AccountId, AccountRecord, Balances, Side, Slot};
pub use amount::{Amount, SignedAmount};
pub use author::{Author, AuthorNumber, Authors};
pub use books::{Books, TIMESTAMP_MAX};
pub use digest::Digest;
pub use filter::{
    AccountBalance, AccountFilter, AccountFilterFlags, ChangeEventsFilter, Cursor, EVENTS_MAX, EventsStart,
    QueryFilter, QueryFilterFlags,
};
pub use hash::{HashKey, IdHash, RecordKind};
pub use head::Head;
pub use invalid::Invalid;
pub use invariants::{Sum, Totals};
pub use journal::{EventKind, EventNumber, IdState, JournalEvent, PendingState};
pub use recent::{Indexes, Sealed};
pub use shared_fields::SharedFields;
pub use status::{CreateAccountStatus, CreateResult, CreateTransferStatus, StepStatus};
pub use step_index::{StepEntry, StepIndex};
pub use text::Text;
pub use transaction::{
    Action, BookedStep, Breach, CONDITIONS_MAX, Condition, EFFECTIVE_TIME_MIN, Fingerprint, InvalidStep, Item,
    ItemAmount, ItemTotal, LEGS_MAX, Leg, LegRange, LegRole, Measure, Name, Portion, RefundItem, Requirement,
    STEPS_MAX, Selection, Source, Split, Step, StepGroup, StepKey, StepKind, StepOutcome, StepRecord, StepRefusal,
    StepResult, Transaction, TransactionLookup, TransactionState, item_amounts,
};
pub use transfer::{Transfer, TransferFlags, TransferId};
pub use usage::{Counts, Usage};
