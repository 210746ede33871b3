//! Converts requests to create accounts and transfers from typed messages to packed records.
//!
//! A typed request is packed when it arrives, without a list of structs in between; from then on it is bytes.

use jangbu_ledger::{Account, EFFECTIVE_TIME_MIN, Transfer, TransferFlags};

use super::record::{account_from_wire, account_to_wire, transfer_to_wire, transfer_without_leg};
use crate::{
    Malformed,
    batch::{EVENTS_MAX, Operation, Packed, Packer, RECORD_BYTES, RequestView},
    jangbu::v1,
    request::PackedRequest,
};

/// A transfer with one of these flags has a time that [`check_times`] checks.
const WITH_TIME: TransferFlags = TransferFlags::CLOSING_PERIOD.with(TransferFlags::BACKDATED);

/// Packs 1 to [`EVENTS_MAX`] accounts.
pub fn pack_accounts(request: &v1::CreateAccountsRequest) -> Result<PackedRequest, Malformed> {
    pack(Operation::CreateAccounts, "accounts", &request.accounts, |wire, packer| {
        let account = account_from_wire(wire)?;
        check_no_limit(&account)?;
        if !account.author.is_none() {
            return Err(Malformed::new("author", "must be empty: the node records the caller's authenticated name"));
        }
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
    Ok(RequestView::of_records(Operation::CreateTransfers, 1, packer.finish()).into())
}

#[inline(always)]
fn push_transfer(wire: &v1::Transfer, packer: &mut Packer) -> Result<(), Malformed> {
    if wire.leg.is_some() {
        return Err(Malformed::new("leg", "must not be set; only a step of a transaction books legs"));
    }
    let transfer = transfer_without_leg(wire)?;
    check_times(&transfer)?;
    check_amount_set(transfer.flags, wire.amount.is_some())?;
    transfer.encode(packer.push(&transfer.text));
    Ok(())
}

/// Refuses an account to be created with a limit, for which its record has no place.
fn check_no_limit(account: &Account) -> Result<(), Malformed> {
    match account.limit.is_zero() {
        true => Ok(()),
        false => Err(Malformed::new("limit", "must be 0 in a new account; set it with a `setting_limit` transfer")),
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

/// Refuses a `closed_until` or an `effective_at` that is most likely in the wrong unit, and an `effective_at` in a
/// transfer that posts no money.
#[inline(always)]
pub(crate) fn check_times(transfer: &Transfer) -> Result<(), Malformed> {
    const TOO_EARLY: &str = "is before March 1973; specify the time in nanoseconds since the Unix epoch";
    if !transfer.flags.intersects(WITH_TIME) {
        return Ok(());
    }

    let is_implausible = transfer.closed_until().is_some_and(|closed_until| closed_until < EFFECTIVE_TIME_MIN);
    if is_implausible && !transfer.flags.contains(TransferFlags::IMPORTED) {
        return Err(Malformed::new("closed_until", TOO_EARLY));
    }
    if let Some(effective_at) = transfer.backdated_to() {
        if transfer.flags.intersects(TransferFlags::NOT_POSTING) {
            let reason =
                "must not be set in a pending transfer, a void or a control transfer, because these don't post money";
            return Err(Malformed::new("effective_at", reason));
        }
        if effective_at < EFFECTIVE_TIME_MIN {
            return Err(Malformed::new("effective_at", TOO_EARLY));
        }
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
    Ok(RequestView::of_records(operation, events.len() as u32, packer.finish()).into())
}

/// Checks that a list has 1 to [`EVENTS_MAX`] elements.
pub(super) fn check_count(list: &str, count: usize) -> Result<(), Malformed> {
    if count == 0 || count > EVENTS_MAX {
        return Err(Malformed::new(list, format!("contains {count} elements; 1 to {EVENTS_MAX} are allowed")));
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
    let request = PackedRequest::new(operation, Packed { records: request.records, texts: request.texts })?;

    if operation == Operation::CreateTransfers {
        let (records, _) = request.packed.records.as_chunks::<RECORD_BYTES>();
        for (index, record) in records.iter().enumerate() {
            // Decoding is inlined, so only the flags are read unless the record has a time.
            let transfer = Transfer::decode(record);
            check_times(&transfer).map_err(|malformed| malformed.within(&format!("records[{index}]")))?;
        }
    }
    Ok(request)
}

/// Encodes a request to create accounts. It leaves out the author of an account that was read, as packing does.
pub fn accounts_to_wire(accounts: &[Account]) -> v1::CreateAccountsRequest {
    let without_author = |account: &Account| v1::Account { author: String::new(), ..account_to_wire(account) };
    v1::CreateAccountsRequest { accounts: accounts.iter().map(without_author).collect() }
}

pub fn transfers_to_wire(transfers: &[Transfer]) -> v1::CreateTransfersRequest {
    v1::CreateTransfersRequest { transfers: transfers.iter().map(transfer_to_wire).collect() }
}
