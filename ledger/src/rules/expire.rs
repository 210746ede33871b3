//! Expires a pending transfer that was neither posted nor voided in time.
//!
//! Invariants
//! * An expiry records a change event, but doesn't create a transfer.
//! * An expiry releases the whole reserved amount.
//! * A pending transfer can close an account. When such a transfer expires, the account is reopened, even if another
//!   transfer has also closed it.

use super::post_or_void;
use crate::books::Decision;
use crate::{Amount, Books, EventKind, EventNumber};

/// Expires the pending transfer `number` at log time `at`.
pub(super) fn expire(books: &mut Books, number: EventNumber, at: u64) {
    let pending = books.transfer_at(number).clone();
    let debit = books.slot(pending.debit_account_id).expect("a pending transfer's accounts exist");
    let credit = books.slot(pending.credit_account_id).expect("a pending transfer's accounts exist");
    let decision = Decision {
        timestamp: at,
        kind: EventKind::Expired,
        transfer: &pending,
        id_hash: None,
        pending: Some(number),
        debit,
        credit,
    };
    post_or_void::resolve(books, decision, &pending, Amount::ZERO);
}
