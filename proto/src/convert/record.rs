//! Converts accounts and transfers to their messages and back.

use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, SharedFields, Text, Transfer, TransferFlags, TransferId,
};

use super::number::{u16_from_wire, u128_from_wire, u128_to_wire, uint128};
use crate::{Malformed, jangbu::v1};

/// Decodes an account. Fails if its code or flags exceed 16 bits, or if its text is invalid.
pub fn account_from_wire(account: &v1::Account) -> Result<Account, Malformed> {
    Ok(Account {
        id: AccountId(u128_from_wire(&account.id)),
        debits_pending: Amount(u128_from_wire(&account.debits_pending)),
        debits_posted: Amount(u128_from_wire(&account.debits_posted)),
        credits_pending: Amount(u128_from_wire(&account.credits_pending)),
        credits_posted: Amount(u128_from_wire(&account.credits_posted)),
        user_data_128: u128_from_wire(&account.user_data_128),
        user_data_64: account.user_data_64,
        user_data_32: account.user_data_32,
        reserved: account.reserved,
        ledger: account.ledger,
        code: u16_from_wire("code", account.code)?,
        flags: AccountFlags(u16_from_wire("flags", account.flags)?),
        timestamp: account.timestamp,
        limit: Amount(u128_from_wire(&account.limit)),
        text: Text::new(&account.reference, &account.memo)?,
    })
}

pub fn account_to_wire(account: &Account) -> v1::Account {
    v1::Account {
        id: u128_to_wire(account.id.0),
        debits_pending: u128_to_wire(account.debits_pending.0),
        debits_posted: u128_to_wire(account.debits_posted.0),
        credits_pending: u128_to_wire(account.credits_pending.0),
        credits_posted: u128_to_wire(account.credits_posted.0),
        user_data_128: u128_to_wire(account.user_data_128),
        user_data_64: account.user_data_64,
        user_data_32: account.user_data_32,
        reserved: account.reserved,
        ledger: account.ledger,
        code: account.code as u32,
        flags: account.flags.0 as u32,
        timestamp: account.timestamp,
        limit: u128_to_wire(account.limit.0),
        reference: account.text.reference().to_owned(),
        memo: account.text.memo().to_owned(),
    }
}

// Because this is inlined, packing a request copies each field only once: from the message to its record.
/// Decodes a transfer. Fails if its code or flags exceed 16 bits, its text is invalid, or a field doesn't fit its
/// flags.
#[inline(always)]
pub fn transfer_from_wire(transfer: &v1::Transfer) -> Result<Transfer, Malformed> {
    let mut record = Transfer {
        id: TransferId(u128_from_wire(&transfer.id)),
        debit_account_id: AccountId(u128_from_wire(&transfer.debit_account_id)),
        credit_account_id: AccountId(u128_from_wire(&transfer.credit_account_id)),
        amount: Amount(u128_from_wire(&transfer.amount)),
        user_data_64: transfer.user_data_64,
        user_data_32: transfer.user_data_32,
        timeout: transfer.timeout,
        ledger: transfer.ledger,
        code: u16_from_wire("code", transfer.code)?,
        flags: TransferFlags(u16_from_wire("flags", transfer.flags)?),
        timestamp: transfer.timestamp,
        text: Text::new(&transfer.reference, &transfer.memo)?,
        ..Transfer::default()
    };
    record.set_shared_fields(SharedFields {
        pending_id: TransferId(u128_from_wire(&transfer.pending_id)),
        original_id: TransferId(u128_from_wire(&transfer.original_id)),
        limit: transfer.limit.map(|limit| Amount(u128_from_wire(&Some(limit)))),
        user_data_128: u128_from_wire(&transfer.user_data_128),
    })?;
    Ok(record)
}

pub fn transfer_to_wire(transfer: &Transfer) -> v1::Transfer {
    let shared = transfer.shared_fields();
    v1::Transfer {
        id: u128_to_wire(transfer.id.0),
        debit_account_id: u128_to_wire(transfer.debit_account_id.0),
        credit_account_id: u128_to_wire(transfer.credit_account_id.0),
        // The amount is set even if it is zero, because a request without an amount is refused.
        amount: Some(uint128(transfer.amount.0)),
        pending_id: u128_to_wire(shared.pending_id.0),
        original_id: u128_to_wire(shared.original_id.0),
        limit: shared.limit.map(|limit| uint128(limit.0)),
        user_data_128: u128_to_wire(shared.user_data_128),
        user_data_64: transfer.user_data_64,
        user_data_32: transfer.user_data_32,
        timeout: transfer.timeout,
        ledger: transfer.ledger,
        code: transfer.code as u32,
        flags: transfer.flags.0 as u32,
        timestamp: transfer.timestamp,
        reference: transfer.text.reference().to_owned(),
        memo: transfer.text.memo().to_owned(),
    }
}
