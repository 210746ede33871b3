//! Converts between protobuf messages and ledger types.
//!
//! Invariants
//! * A value that is converted to a message and back is the same.
//! * An error names the path of the field as the client wrote it: `transfers[3].code`, `filter.limit`.
//! * What the rules of the ledger check isn't checked here: an id of zero passes, and gets a status.
//! * A request's amount that isn't set is never taken for zero. In replies it is.
//!
//! Not here: gRPC statuses (`reason`), the body of a log entry (`batch`).

mod condition;
mod histories;
mod node;
mod number;
mod read;
mod record;
mod reply;
mod request;
mod statement;
mod step;
#[cfg(test)]
mod tests;
mod transaction;

pub(crate) use condition::RequirementFields;
pub use condition::{read_signed_amount, signed_amount_to_wire};
pub use histories::{BATCH_FILTERS_MAX, batch_filters, check_batch_filter, pack_page, unpack_page};
pub use node::{bytes_16, node_from_wire, node_to_wire};
pub use number::{u128_from_wire, u128_to_wire};
pub use read::{
    Consistency, STALENESS_MAX, account_filter, account_filter_to_wire, change_events_filter,
    change_events_filter_to_wire, consistency, consistency_to_wire, ids, ids_to_wire, query_filter,
    query_filter_to_wire,
};
pub use record::{account_from_wire, account_to_wire, name_from_wire, transfer_from_wire, transfer_to_wire};
pub(crate) use reply::read_list;
pub use reply::{
    ChangeEvent, ChangeEvents, CreateStatus, PendingOutcome, PostedBalance, REFUNDS_LISTED_MAX, Refusal,
    TransferDetails, account_transfers_reply, accounts, applied, applied_at, balance_at, balance_at_reply, balances,
    balances_reply, change_events, change_events_reply, create_accounts_reply, create_transfer_reply,
    create_transfers_reply, event_result, lookup_accounts_reply, lookup_transfers_reply, query_accounts_reply,
    query_transfers_reply, refusals, refusals_reply, results, results_of, statement, statement_reply, transfer_details,
    transfer_details_reply, transfers, view_of_applied,
};
pub use request::{accounts_to_wire, pack_accounts, pack_transfer, pack_transfers, submitted, transfers_to_wire};
pub(crate) use request::{check_amount_set, check_times};
pub use statement::{step_statement, step_statement_reply};
pub use step::{named_steps, steps, steps_to_wire, submitted_steps, unpack_submitted_steps};
pub(crate) use step::{portion, selection};
pub use transaction::transaction_reply;
