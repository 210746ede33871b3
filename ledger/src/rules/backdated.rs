//! Validates the effective time (accounting date) of a transfer that has the flag `backdated`.
//!
//! Invariants
//! * A transfer's effective time is never later than its timestamp. Reports by effective time rely on that.
//! * A new transfer's effective time can't fall within its ledger's closed accounting period. Only backdated transfers
//!   need this check. Any other transfer is effective at its own timestamp, which is always after the closed period.
//!
//! Not here: comparing a refund's effective time with that of the refunded transfer (`refund.rs`), and the steps of
//! transactions (`step.rs`).

use super::event::EventTime;
use super::refuse_if;
use crate::{Books, CreateTransferStatus as Status, Transfer};

/// Refuses a backdated transfer whose effective time is in the future or in a closed period. A post or a refund must
/// have inherited its ledger already.
#[inline]
pub(super) fn check(books: &Books, transfer: &Transfer, time: EventTime) -> Result<(), Status> {
    if let Some(effective_at) = transfer.backdated_to() {
        refuse_if!(effective_at > time.recorded, Status::EffectiveAtInFuture);
        refuse_if!(books.is_closed_at(transfer.ledger, effective_at), Status::PeriodClosed);
    }
    Ok(())
}
