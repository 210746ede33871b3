//! Creates a single transfer, and returns the amount that it moved.
//!
//! The result of a write doesn't include the amount. If the ledger determines the amount, as it does for a balancing
//! transfer, the transfer is read back afterwards.
//!
//! Invariants
//! * A transfer that specifies its exact amount isn't read back.
//! * A failure to read the transfer back is not an error, because the transfer was still created.

use jangbu_ledger::{Amount, CreateTransferStatus, Transfer, TransferFlags};
use jangbu_proto::{convert::Consistency, request::PackedRequest};

use super::{CallContext, Created, LedgerService};
use crate::error::CallError;

/// The response to a request of one transfer.
#[derive(Debug, Clone)]
pub struct CreatedTransfer {
    pub created: Created,
    /// The amount that was moved, reserved or released. It is `None` if the transfer was refused, or couldn't be read.
    pub amount: Option<Amount>,
}

impl LedgerService {
    /// Creates the only transfer of `request`. Blocks on a quorum; twice if the ledger determines the amount.
    pub async fn create_transfer(
        &self,
        call: &CallContext,
        request: PackedRequest,
    ) -> Result<CreatedTransfer, CallError> {
        let transfer = request.packed.transfers().next().expect("a request has an event");
        let created = self.create(call, request).await?;
        let status = created.reply.results().next().expect("one event, one result").status;
        let amount = match CreateTransferStatus::from_code(status) {
            Some(CreateTransferStatus::Created | CreateTransferStatus::Exists) => {
                self.amount_moved(call, &transfer).await
            }
            _ => None,
        };
        Ok(CreatedTransfer { created, amount })
    }

    /// Returns the amount of the existing transfer that was sent as `sent`, or `None` if it can't be read.
    async fn amount_moved(&self, call: &CallContext, sent: &Transfer) -> Option<Amount> {
        if !ledger_determines_amount(sent) {
            return Some(sent.amount);
        }
        let (_, found) = self.lookup_transfers(call, Consistency::Linearizable, vec![sent.id]).await.ok()?;
        found.first().map(|stored| stored.amount)
    }
}

/// Returns whether the stored amount of a transfer may differ from the amount that was sent.
fn ledger_determines_amount(sent: &Transfer) -> bool {
    let is_balancing = sent.flags.intersects(TransferFlags::BALANCING_DEBIT.with(TransferFlags::BALANCING_CREDIT));
    let is_post_or_refund = sent.flags.intersects(TransferFlags::POST_PENDING_TRANSFER.with(TransferFlags::REFUND));
    let is_void = sent.flags.contains(TransferFlags::VOID_PENDING_TRANSFER);
    is_balancing || (is_post_or_refund && sent.amount == Amount::MAX) || (is_void && sent.amount.is_zero())
}
