//! Requests to create accounts and transfers: typed messages to packed records.
//!
//! A typed request is packed when it arrives, without a list of structs in between; from then on it is bytes.

use bytes::{BufMut, Bytes, BytesMut};
use jangbu_ledger::{Account, Transfer, TransferFlags};

use super::record::{account_from_wire, account_to_wire, transfer_from_wire, transfer_to_wire};
use crate::{
    Malformed,
    batch::{EVENTS_MAX, Operation, RECORD_BYTES},
    jangbu::v1,
    request::PackedRequest,
};

pub(crate) const AMOUNT_NOT_SET: &str =
    "is not set; set it even if it is 0 (in a post, 2^128 - 1 means all that is pending)";

/// Packs 1 to [`EVENTS_MAX`] accounts.
pub fn pack_accounts(request: &v1::CreateAccountsRequest) -> Result<PackedRequest, Malformed> {
    pack(Operation::CreateAccounts, "accounts", &request.accounts, |account, record| {
        account_from_wire(account)?.encode(record);
        Ok(())
    })
}

/// Packs 1 to [`EVENTS_MAX`] transfers. Only a void may leave the amount out: a post could mean all by that, or nothing.
pub fn pack_transfers(request: &v1::CreateTransfersRequest) -> Result<PackedRequest, Malformed> {
    pack(Operation::CreateTransfers, "transfers", &request.transfers, |transfer, record| {
        let typed = transfer_from_wire(transfer)?;
        if transfer.amount.is_none() && !typed.flags.contains(TransferFlags::VOID_PENDING_TRANSFER) {
            return Err(Malformed::new("amount", AMOUNT_NOT_SET));
        }
        typed.encode(record);
        Ok(())
    })
}

fn pack<T>(
    operation: Operation,
    list: &str,
    events: &[T],
    encode: impl Fn(&T, &mut [u8; RECORD_BYTES]) -> Result<(), Malformed>,
) -> Result<PackedRequest, Malformed> {
    check_count(list, events.len())?;
    let mut records = BytesMut::with_capacity(events.len() * RECORD_BYTES);
    let mut record = [0; RECORD_BYTES];
    for (index, event) in events.iter().enumerate() {
        encode(event, &mut record).map_err(|refusal| refusal.within(&format!("{list}[{index}]")))?;
        records.put_slice(&record);
    }
    PackedRequest::new(operation, records.freeze())
}

/// Checks that a list has 1 to [`EVENTS_MAX`] elements.
pub(super) fn check_count(list: &str, count: usize) -> Result<(), Malformed> {
    if count == 0 || count > EVENTS_MAX {
        return Err(Malformed::new(list, format!("holds {count}; 1 to {EVENTS_MAX} are allowed")));
    }
    Ok(())
}

/// One request of a packed stream, with 1 to [`EVENTS_MAX`] records.
pub fn submitted(request: v1::SubmitRequest) -> Result<PackedRequest, Malformed> {
    let operation = match v1::Operation::try_from(request.operation) {
        Ok(v1::Operation::CreateAccounts) => Operation::CreateAccounts,
        Ok(v1::Operation::CreateTransfers) => Operation::CreateTransfers,
        Ok(v1::Operation::Unspecified) | Err(_) => {
            return Err(Malformed::new("operation", format!("unknown operation {}", request.operation)));
        }
    };
    PackedRequest::new(operation, request.records)
}

/// Packs accounts or transfers.
pub fn packed<R>(records: &[R], encode: impl Fn(&R, &mut [u8; RECORD_BYTES])) -> Bytes {
    let mut bytes = BytesMut::zeroed(records.len() * RECORD_BYTES);
    for (record, place) in records.iter().zip(bytes.as_chunks_mut().0) {
        encode(record, place);
    }
    bytes.freeze()
}

/// The ids in packed records.
pub fn record_ids(records: &[u8]) -> impl ExactSizeIterator<Item = u128> + '_ {
    let (records, _) = records.as_chunks::<RECORD_BYTES>();
    records.iter().map(|record| {
        let (id, _) = record.split_first_chunk().expect("a record starts with its id");
        u128::from_le_bytes(*id)
    })
}

pub fn accounts_to_wire(accounts: &[Account]) -> v1::CreateAccountsRequest {
    v1::CreateAccountsRequest { accounts: accounts.iter().map(account_to_wire).collect() }
}

pub fn transfers_to_wire(transfers: &[Transfer]) -> v1::CreateTransfersRequest {
    v1::CreateTransfersRequest { transfers: transfers.iter().map(transfer_to_wire).collect() }
}

/// The accounts in packed records.
pub fn unpack_accounts(records: &[u8]) -> impl ExactSizeIterator<Item = Account> + '_ {
    records.as_chunks::<RECORD_BYTES>().0.iter().map(Account::decode)
}

/// The transfers in packed records.
pub fn unpack_transfers(records: &[u8]) -> impl ExactSizeIterator<Item = Transfer> + '_ {
    records.as_chunks::<RECORD_BYTES>().0.iter().map(Transfer::decode)
}
