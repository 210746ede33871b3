//! The types for transactions: the requests that an application sends, the stored records, and the results.
//!
//! A *transaction* is everything that an application books under one id of its choice, such as an order number. It
//! consists of *steps*, each of which is one request:
//!
//! ```text
//! pay ─────────────────► posted ◄─┐
//! hold ─► held ─capture─► posted ─┴─ refund, any number of times
//!           ├───void────► voided
//!           └──timeout──► expired
//! ```
//!
//! A step has *items*, such as a fare and a tip. In an item, the *sources* pay one account, `to`, which can then pass
//! parts of the amount on to other accounts, the *splits*. The rules expand a step into *legs*: ordinary transfers in
//! one linked chain.
//!
//! Steps of different transactions can be *linked* into a *group*, which is booked atomically. A step can also have
//! *conditions* on the balances of accounts, and is refused if a condition fails.
//!
//! A transaction isn't stored as a record of its own. Each leg records the step and item that it belongs to, and an
//! index maps each step's idempotency key to its legs, or to its latest refusal.
//!
//! Not here: how a step is executed (`rules/step.rs`).

mod condition;
mod encoding;
mod group;
mod key;
mod leg;
mod name;
mod outcome;
mod step;
mod validation;

pub use condition::{CONDITIONS_MAX, Condition, Measure, Requirement};
pub use group::StepGroup;
pub use key::{Fingerprint, StepKey, StepKind};
pub use leg::{Leg, LegRole};
pub use name::Name;
pub use outcome::{
    BookedStep, Breach, ItemTotal, LegRange, StepOutcome, StepRecord, StepRefusal, StepResult, Transaction,
    TransactionLookup, TransactionState, item_amounts,
};
pub use step::{Action, Item, ItemAmount, Portion, RefundItem, Selection, Source, Split, Step};
pub use validation::InvalidStep;

/// The most legs of one step. Each step uses up this many nanoseconds of log time, whatever it books.
pub const LEGS_MAX: usize = 64;

/// The most steps of one request, 127. Together they book no more transfers than the largest request of transfers.
pub const STEPS_MAX: usize = crate::EVENTS_MAX / LEGS_MAX;

/// The earliest time that a caller may give as `effective_at` or `closed_until`, in March 1973. A smaller number is
/// most likely in seconds, milliseconds or microseconds.
pub const EFFECTIVE_TIME_MIN: u64 = 100_000_000_000_000_000;
