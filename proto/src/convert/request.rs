//! Converts requests to create accounts and transfers from typed messages to packed records.
//!
//! A typed request is packed when it arrives, without a list of structs in between; from then on it is bytes.

use jangbu_ledger::{Account, Transfer, TransferFlags};

use super::record::{account_from_wire, account_to_wire, transfer_from_wire, transfer_to_wire};
use crate::{
    Malformed,
    batch::{EVENTS_MAX, Operation, Packed, Packer, RequestView},
    jangbu::v1,
    request::PackedRequest,
};

/// Packs 1 to [`EVENTS_MAX`] accounts.
pub fn pack_accounts(request: &v1::CreateAccountsRequest) -> Result<PackedRequest, Malformed> {
    pack(Operation::CreateAccounts, "accounts", &request.accounts, |wire, packer| {
        let account = account_from_wire(wire)?;
        check_no_limit(&account)?;
        account.encode(packer.push(&account.text));
        Ok(())
    })
}

/// Packs 1 to [`EVENTS_MAX`] transfers.
pub fn pack_transfers(request: &v1::CreateTransfersRequest) -> Result<PackedRequest, Malformed> {
    pack(Operation::CreateTransfers, "transfers", &request.transfers, push_transfer)
}

/// Packs the request of a single transfer.
pub fn pack_transfer(request: &v1::CreateTransferRequest) -> Result<PackedRequest, Malformed> {
    let wire = request.transfer.as_ref().ok_or_else(|| Malformed::new("transfer", "is missing"))?;
    let mut packer = Packer::with_capacity(1);
    push_transfer(wire, &mut packer).map_err(|malformed| malformed.within("transfer"))?;
    Ok(RequestView { operation: Operation::CreateTransfers, events_count: 1, packed: packer.finish() }.into())
}

fn push_transfer(wire: &v1::Transfer, packer: &mut Packer) -> Result<(), Malformed> {
    let transfer = transfer_from_wire(wire)?;
    check_amount_set(transfer.flags, wire.amount.is_some())?;
    transfer.encode(packer.push(&transfer.text));
    Ok(())
}

/// Refuses an account to be created with a limit, for which its record has no place.
fn check_no_limit(account: &Account) -> Result<(), Malformed> {
    match account.limit.is_zero() {
        true => Ok(()),
        false => Err(Malformed::new("limit", "must be 0 in a new account; a transfer with `setting_limit` sets it")),
    }
}

/// Refuses a transfer without an amount where 0 would be a guess: in a post it could mean all, or nothing.
#[inline]
pub(crate) fn check_amount_set(flags: TransferFlags, has_amount: bool) -> Result<(), Malformed> {
    if !has_amount && !flags.intersects(TransferFlags::VOID_PENDING_TRANSFER.with(TransferFlags::CONTROL)) {
        return Err(Malformed::new(
            "amount",
            "is not set; set it even if it is 0 (in a post or a refund, 2^128 - 1 means all)",
        ));
    }
    Ok(())
}

/// Packs 1 to [`EVENTS_MAX`] events, each with `push`. `list` is the name that the events have in an error's path.
fn pack<T>(
    operation: Operation,
    list: &str,
    events: &[T],
    push: impl Fn(&T, &mut Packer) -> Result<(), Malformed>,
) -> Result<PackedRequest, Malformed> {
    check_count(list, events.len())?;
    let mut packer = Packer::with_capacity(events.len());
    for (index, event) in events.iter().enumerate() {
        push(event, &mut packer).map_err(|malformed| malformed.within(&format!("{list}[{index}]")))?;
    }
    Ok(RequestView { operation, events_count: events.len() as u32, packed: packer.finish() }.into())
}

/// Checks that a list has 1 to [`EVENTS_MAX`] elements.
pub(super) fn check_count(list: &str, count: usize) -> Result<(), Malformed> {
    if count == 0 || count > EVENTS_MAX {
        return Err(Malformed::new(list, format!("holds {count}; 1 to {EVENTS_MAX} are allowed")));
    }
    Ok(())
}

/// Decodes one request of a packed stream, with 1 to [`EVENTS_MAX`] records.
pub fn submitted(request: v1::SubmitRequest) -> Result<PackedRequest, Malformed> {
    let operation = match v1::Operation::try_from(request.operation) {
        Ok(v1::Operation::CreateAccounts) => Operation::CreateAccounts,
        Ok(v1::Operation::CreateTransfers) => Operation::CreateTransfers,
        Ok(v1::Operation::Unspecified) | Err(_) => {
            return Err(Malformed::new("operation", format!("unknown operation {}", request.operation)));
        }
    };
    PackedRequest::new(operation, Packed { records: request.records, texts: request.texts })
}

pub fn accounts_to_wire(accounts: &[Account]) -> v1::CreateAccountsRequest {
    v1::CreateAccountsRequest { accounts: accounts.iter().map(account_to_wire).collect() }
}

pub fn transfers_to_wire(transfers: &[Transfer]) -> v1::CreateTransfersRequest {
    v1::CreateTransfersRequest { transfers: transfers.iter().map(transfer_to_wire).collect() }
}
