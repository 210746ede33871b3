//! The ledger's rules: decides which accounts and transfers are created, and keeps the balances.
//!
//! All state is in memory, and the same input always gives the same result. The store loads what a request names, calls
//! [`Books`] for the decision, and persists what changed:
//!
//! ```text
//! requests, in log order  ->  Books  ->  results, one per event
//!                               |
//!                               v
//!                         change events  ->  the store, at each flush
//! ```
//!
//! Invariants
//! * Debits equal credits: in every ledger, pending and posted, after every event (`invariants.rs`).
//! * No account exceeds its limit, pending amounts and its overdraft included (`invariants.rs`).
//! * The debits of a frozen account, pending plus posted, never grow.
//! * The refunds of a transfer never exceed its amount.
//! * A transfer id has at most one effect, ever. The same id with the same body always gets the same result, once it
//!   has had an effect or was burnt.
//! * A refused event leaves no trace, except a burnt id. A refused step of a transaction leaves only its refusal.
//! * A step of a transaction is booked whole or not at all, and at most once (`rules/step.rs`).
//! * A pending transfer is posted, voided or expired: exactly one of them, and expiry depends on log time alone.
//! * Amounts never wrap: no input makes a sum overflow, and none makes this crate panic. Only the shares of a
//!   transaction are rounded, and their remainder stays with one of its accounts.
//! * The same requests at the same times give the same results, balances, change events and digest, on every machine
//!   and whatever part of the history is in memory, and whatever the key of the hash tables (`hash.rs`).
//!
//! Not here: clocks, disks, networks, threads, randomness. The compiler keeps most of them out (`no_std`); time is an
//! argument.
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
