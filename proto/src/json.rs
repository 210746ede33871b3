//! The JSON form of accounts, transfers, transactions and change events, for the HTTP API and for `jangbu -o json`.
//!
//! Numbers of 64 and 128 bits are decimal strings, because most JSON libraries read numbers as floating point and would
//! round them. Numbers of 32 and 16 bits are numbers; flags and statuses are names.
//!
//! Invariants
//! * What a request says is never guessed: unknown and repeated fields, `null`, fractions, and numbers in the place of
//!   strings are refused, with the path of the field as the client wrote it (`transfers[3].amount`).
//! * A request takes memory for its records, however its JSON is nested.
//! * No error repeats a reference or a memo.
//!
//! Not here: what the rules of the ledger check. An id of zero passes, and gets a status.

mod declaration;
mod read;
mod statement;
mod step;
mod transaction;
mod value;
mod write;

pub use declaration::DeclarationView;
pub use read::{ACCOUNT_FIELDS, TRANSFER_FIELDS, read_account, read_accounts, read_ids, read_transfer, read_transfers};
pub use statement::LineView;
pub use step::{StepRoute, read_named_step, read_named_steps, read_step, read_steps};
pub use transaction::{BalanceAfterView, BookedStepView, ItemView, StepRefusalView, StepResultView, TransactionView};
pub(crate) use value::shortened;
pub use value::{format_time, parse_id, parse_number, parse_signed_amount, parse_time, parse_time_bound};
pub use write::{
    AccountView, BalanceAtView, BalanceView, ChangeEventView, LegView, PendingView, TransferView, difference,
    event_kind_name, pending_state_name,
};
