//! Converts what callers learn about transactions: the results of steps, refusals, and whole transactions.
//!
//! A refusal's `next_attempt` follows from its `attempt`, so it is only encoded.

use bytes::Bytes;
use jangbu_ledger::{
    AccountId, Amount, Balances, BookedStep, Breach, ItemTotal, Name, StepKind, StepRefusal, StepResult, StepStatus,
    Transaction, TransactionLookup, TransactionState,
};

use super::{
    condition::{read_signed_amount, signed_amount_to_wire},
    number::{enum_from_wire, optional_u128, u128_from_wire, u128_to_wire, uint128},
    record::{fingerprint_from_wire, name_from_wire, transfer_from_wire, transfer_to_wire},
    reply::read_list,
};
use crate::{Malformed, jangbu::v1};

impl From<&StepResult> for v1::StepResult {
    fn from(result: &StepResult) -> v1::StepResult {
        let item_to_wire = |(name, amount): &(Name, Amount)| v1::ItemAmount {
            name: name.as_str().to_owned(),
            amount: Some(uint128(amount.0)),
        };
        v1::StepResult {
            status: result.status.code(),
            booked: result.booked,
            state: result.state.map_or(v1::TransactionState::Unspecified.into(), |state| state.code().into()),
            items: result.items.iter().map(item_to_wire).collect(),
            legs: result.legs.iter().map(transfer_to_wire).collect(),
            balances: result.balances.iter().map(balances_to_wire).collect(),
            refusal: result.refusal.as_ref().map(v1::StepRefusal::from),
        }
    }
}

impl TryFrom<&v1::StepResult> for StepResult {
    type Error = Malformed;

    fn try_from(wire: &v1::StepResult) -> Result<StepResult, Malformed> {
        let state = match v1::TransactionState::try_from(wire.state) {
            Ok(v1::TransactionState::Unspecified) => None,
            _ => Some(enum_from_wire("state", wire.state, TransactionState::from_code)?),
        };
        Ok(StepResult {
            status: StepStatus::from_any_code(wire.status),
            state,
            booked: wire.booked,
            items: read_list("items", &wire.items, read_item_amount)?,
            legs: read_list("legs", &wire.legs, transfer_from_wire)?,
            balances: wire.balances.iter().map(read_balances).collect(),
            refusal: wire.refusal.as_ref().map(StepRefusal::try_from).transpose()?,
        })
    }
}

fn balances_to_wire((id, balances): &(AccountId, Balances)) -> v1::BalanceAfter {
    v1::BalanceAfter {
        account_id: u128_to_wire(id.0),
        account_name: String::new(),
        debits_pending: u128_to_wire(balances.debits_pending.0),
        debits_posted: u128_to_wire(balances.debits_posted.0),
        credits_pending: u128_to_wire(balances.credits_pending.0),
        credits_posted: u128_to_wire(balances.credits_posted.0),
    }
}

fn read_balances(wire: &v1::BalanceAfter) -> (AccountId, Balances) {
    let balances = Balances {
        debits_pending: Amount(u128_from_wire(&wire.debits_pending)),
        debits_posted: Amount(u128_from_wire(&wire.debits_posted)),
        credits_pending: Amount(u128_from_wire(&wire.credits_pending)),
        credits_posted: Amount(u128_from_wire(&wire.credits_posted)),
    };
    (AccountId(u128_from_wire(&wire.account_id)), balances)
}

fn read_item_amount(wire: &v1::ItemAmount) -> Result<(Name, Amount), Malformed> {
    Ok((name_from_wire("name", &wire.name)?, Amount(u128_from_wire(&wire.amount))))
}

impl From<&StepRefusal> for v1::StepRefusal {
    fn from(refusal: &StepRefusal) -> v1::StepRefusal {
        let breach = refusal.breach.as_deref();
        v1::StepRefusal {
            cause: refusal.cause.code(),
            attempt: refusal.attempt,
            next_attempt: refusal.next_attempt().map(u32::from),
            step_index: refusal.step_index.map(u32::from),
            item: refusal.item.as_ref().map(Name::to_string),
            account_id: refusal.account_id.map(|id| uint128(id.0)),
            fingerprint: Bytes::copy_from_slice(&refusal.fingerprint.0),
            timestamp: refusal.timestamp,
            limit: breach.map(|breach| signed_amount_to_wire(breach.limit)),
            before: breach.map(|breach| signed_amount_to_wire(breach.before)),
            after: breach.map(|breach| signed_amount_to_wire(breach.after)),
            account_name: String::new(),
        }
    }
}

impl TryFrom<&v1::StepRefusal> for StepRefusal {
    type Error = Malformed;

    fn try_from(wire: &v1::StepRefusal) -> Result<StepRefusal, Malformed> {
        let step_index = wire.step_index.map(u8::try_from).transpose();
        Ok(StepRefusal {
            attempt: wire.attempt,
            fingerprint: fingerprint_from_wire("refusal.fingerprint", &wire.fingerprint)?,
            cause: StepStatus::from_any_code(wire.cause),
            timestamp: wire.timestamp,
            step_index: step_index.map_err(|_| Malformed::new("refusal.step_index", "is too large"))?,
            item: wire.item.as_deref().map(|item| name_from_wire("refusal.item", item)).transpose()?,
            account_id: optional_u128(wire.account_id).map(AccountId),
            breach: read_breach(wire)?.map(Box::new),
        })
    }
}

fn read_breach(wire: &v1::StepRefusal) -> Result<Option<Breach>, Malformed> {
    match [&wire.limit, &wire.before, &wire.after].map(|number| number.as_ref().map(read_signed_amount)) {
        [Some(limit), Some(before), Some(after)] => Ok(Some(Breach { limit, before, after })),
        [None, None, None] => Ok(None),
        _ => Err(Malformed::new("refusal.limit", "must be set together with `before` and `after`")),
    }
}

/// Encodes a page of a transaction, or the latest refusal under its id, or that the id is unused.
pub fn transaction_reply(read_at: v1::ReadAt, lookup: &TransactionLookup) -> v1::GetTransactionReply {
    let mut reply = v1::GetTransactionReply { read_at: Some(read_at), ..Default::default() };
    match lookup {
        TransactionLookup::Found(transaction) => reply.transaction = Some(transaction.into()),
        TransactionLookup::Refused(refusal) => reply.refusal = Some(refusal.into()),
        TransactionLookup::Absent => {}
    }
    reply
}

impl From<&Transaction> for v1::Transaction {
    fn from(transaction: &Transaction) -> v1::Transaction {
        let item_to_wire = |item: &ItemTotal| v1::ItemTotal {
            name: item.name.to_string(),
            amount: Some(uint128(item.amount.0)),
            refunded: Some(uint128(item.refunded.0)),
        };
        let step_to_wire = |step: &BookedStep| v1::BookedStep {
            step: step.kind.code().into(),
            refund_id: step.refund_id.to_string(),
            legs: step.legs.iter().map(transfer_to_wire).collect(),
        };
        v1::Transaction {
            state: transaction.state.code().into(),
            items: transaction.items.iter().map(item_to_wire).collect(),
            steps: transaction.steps.iter().map(step_to_wire).collect(),
            next: transaction.next,
            refusal: transaction.refusal.as_ref().map(v1::StepRefusal::from),
        }
    }
}

impl TryFrom<&v1::Transaction> for Transaction {
    type Error = Malformed;

    fn try_from(wire: &v1::Transaction) -> Result<Transaction, Malformed> {
        Ok(Transaction {
            state: enum_from_wire("state", wire.state, TransactionState::from_code)?,
            items: read_list("items", &wire.items, read_item_total)?,
            steps: read_list("steps", &wire.steps, read_booked_step)?,
            next: wire.next,
            refusal: wire.refusal.as_ref().map(StepRefusal::try_from).transpose()?,
        })
    }
}

fn read_item_total(wire: &v1::ItemTotal) -> Result<ItemTotal, Malformed> {
    Ok(ItemTotal {
        name: name_from_wire("name", &wire.name)?,
        amount: Amount(u128_from_wire(&wire.amount)),
        refunded: Amount(u128_from_wire(&wire.refunded)),
    })
}

fn read_booked_step(wire: &v1::BookedStep) -> Result<BookedStep, Malformed> {
    Ok(BookedStep {
        kind: enum_from_wire("step", wire.step, StepKind::from_code)?,
        refund_id: name_from_wire("refund_id", &wire.refund_id)?,
        legs: read_list("legs", &wire.legs, transfer_from_wire)?,
    })
}
