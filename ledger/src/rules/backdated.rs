//! Checks the effective time of a single transfer that has the flag `backdated`.
//!
//! Invariants
//! * No transfer is effective after its own timestamp. Reports by effective time rely on that.
//! * No new transfer is effective within its ledger's closed period. One without the flag needs no check, because its
//!   timestamp is later than that of every closing.
//!
//! Not here: a refund's effective time against its original's (`refund.rs`), and steps (`step.rs`).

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
