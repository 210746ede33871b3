//! Converts accounts and transfers to their messages and back.

use bytes::Bytes;
use jangbu_ledger::{
    Account, AccountFlags, AccountId, Amount, Author, Fingerprint, Leg, LegRole, Name, SharedFields, StepKind, Text,
    Transfer, TransferFlags, TransferId,
};

use super::number::{enum_from_wire, optional_u128, u16_from_wire, u128_from_wire, u128_to_wire, uint128};
use crate::{Malformed, jangbu::v1, names::Resolver};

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
        author: Author::new(&account.author)?,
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
        author: account.author.as_str().to_owned(),
        names: None,
    }
}

/// Decodes a transfer, which may be a leg. Fails if its code or flags exceed 16 bits, its text or leg is invalid, or a
/// field doesn't fit its flags.
#[inline]
pub fn transfer_from_wire(transfer: &v1::Transfer) -> Result<Transfer, Malformed> {
    let mut record = transfer_without_leg(transfer)?;
    if let Some(leg) = &transfer.leg {
        record.text = record.text.with_leg(leg_from_wire(leg)?)?;
    }
    Ok(record)
}

// Because this is inlined, packing a request copies each field only once: from the message to its record.
/// Decodes all fields of a transfer but `leg`.
#[inline(always)]
pub(super) fn transfer_without_leg(transfer: &v1::Transfer) -> Result<Transfer, Malformed> {
    let mut record = Transfer {
        id: TransferId(u128_from_wire(&transfer.id)),
        debit_account_id: AccountId(u128_from_wire(&transfer.debit_account_id)),
        credit_account_id: AccountId(u128_from_wire(&transfer.credit_account_id)),
        amount: Amount(u128_from_wire(&transfer.amount)),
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
        original_id: TransferId(u128_from_wire(&transfer.original_id.as_deref().copied())),
        limit: optional_u128(transfer.limit.as_deref().copied()).map(Amount),
        user_data_128: u128_from_wire(&transfer.user_data_128),
        closed_until: transfer.closed_until,
        effective_at: transfer.effective_at,
        user_data_64: transfer.user_data_64,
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
        original_id: u128_to_wire(shared.original_id.0).map(Box::new),
        limit: shared.limit.map(|limit| Box::new(uint128(limit.0))),
        user_data_128: u128_to_wire(shared.user_data_128),
        closed_until: shared.closed_until,
        effective_at: shared.effective_at,
        user_data_64: shared.user_data_64,
        user_data_32: transfer.user_data_32,
        timeout: transfer.timeout,
        ledger: transfer.ledger,
        code: transfer.code as u32,
        flags: transfer.flags.0 as u32,
        timestamp: transfer.timestamp,
        reference: transfer.text.reference().to_owned(),
        memo: transfer.text.memo().to_owned(),
        leg: transfer.text.leg().map(leg_to_wire),
        names: None,
    }
}

pub(super) fn leg_from_wire(wire: &v1::Leg) -> Result<Leg, Malformed> {
    let to_u8 = |field: &str, number: u32| u8::try_from(number).map_err(|_| Malformed::new(field, "is too large"));
    let fingerprint = match &wire.fingerprint[..] {
        [] => None,
        bytes => Some(fingerprint_from_wire("leg.fingerprint", bytes)?),
    };
    Ok(Leg {
        transaction_id: name_from_wire("leg.transaction_id", &wire.transaction_id)?,
        step: enum_from_wire("leg.step", wire.step, StepKind::from_code)?,
        refund_id: name_from_wire("leg.refund_id", &wire.refund_id)?,
        item: name_from_wire("leg.item", &wire.item)?,
        role: enum_from_wire("leg.role", wire.role, LegRole::from_code)?,
        index: to_u8("leg.index", wire.index)?,
        count: to_u8("leg.count", wire.count)?,
        effective_at: wire.effective_at,
        fingerprint,
    })
}

// This isn't inlined, so that it costs nothing for a transfer that is not a leg.
#[inline(never)]
pub(super) fn leg_to_wire(leg: &Leg) -> Box<v1::Leg> {
    Box::new(v1::Leg {
        transaction_id: leg.transaction_id.as_str().to_owned(),
        step: leg.step.code().into(),
        refund_id: leg.refund_id.as_str().to_owned(),
        item: leg.item.as_str().to_owned(),
        role: leg.role.code().into(),
        index: leg.index.into(),
        count: leg.count.into(),
        effective_at: leg.effective_at,
        fingerprint: leg.fingerprint.map(|fingerprint| Bytes::copy_from_slice(&fingerprint.0)).unwrap_or_default(),
    })
}

/// Decodes the id of a transaction or a refund, or the name of an item. `field` is the path for an error.
pub fn name_from_wire(field: &str, name: &str) -> Result<Name, Malformed> {
    Name::new(name).map_err(|reason| Malformed::new(field, reason))
}

/// Decodes the account of a source, a split or a condition, which has either an id or a name.
#[inline]
pub(super) fn read_account_id(
    id: Option<v1::Uint128>,
    name: &str,
    names: &mut Resolver<'_>,
) -> Result<AccountId, Malformed> {
    let resolved = match id {
        _ if name.is_empty() => return Ok(AccountId(u128_from_wire(&id))),
        Some(_) => Err("must not be set together with `account_id`".to_owned()),
        None => names.account(name),
    };
    resolved.map_err(|reason| Malformed::new("account_name", reason))
}

pub(super) fn fingerprint_from_wire(field: &str, bytes: &[u8]) -> Result<Fingerprint, Malformed> {
    let bytes = bytes.try_into().map_err(|_| Malformed::new(field, "must be 16 bytes long"))?;
    Ok(Fingerprint(bytes))
}
