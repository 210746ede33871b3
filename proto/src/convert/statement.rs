//! Converts a page of a statement by step to its reply and back.

use jangbu_ledger::{AccountId, SignedAmount, StepKind, TransferId};

use super::{
    condition::{read_signed_amount, signed_amount_to_wire},
    number::{enum_from_wire, optional_u128, u16_from_wire, u128_from_wire, uint128},
    record::name_from_wire,
    reply::read_list,
};
use crate::{
    Malformed,
    jangbu::v1,
    statement::{KindAmount, Line, Origin, Statement},
};

/// Encodes a page of a statement. `statement` is `None` if the account doesn't exist.
pub fn step_statement_reply(read_at: v1::ReadAt, statement: Option<Statement>) -> v1::GetStepStatementReply {
    let account_found = statement.is_some();
    let Statement { lines, next_until } = statement.unwrap_or_default();
    v1::GetStepStatementReply {
        read_at: Some(read_at),
        account_found,
        lines: lines.into_iter().map(line_to_wire).collect(),
        next_until: next_until.unwrap_or(0),
    }
}

/// Decodes a page of a statement. Returns `None` if the account doesn't exist.
pub fn step_statement(reply: &v1::GetStepStatementReply) -> Result<Option<Statement>, Malformed> {
    if !reply.account_found {
        return Ok(None);
    }
    let next_until = if reply.next_until == 0 { None } else { Some(reply.next_until) };
    Ok(Some(Statement { lines: read_list("lines", &reply.lines, read_line)?, next_until }))
}

fn line_to_wire(line: Line) -> v1::Line {
    let part_to_wire = |part: KindAmount| v1::KindAmount {
        code: part.code.into(),
        kind: part.kind,
        amount: Some(signed_amount_to_wire(part.amount)),
    };
    let mut wire = v1::Line {
        timestamp: line.timestamp,
        effective_at: line.effective_at,
        reference: line.reference,
        memo: line.memo,
        counterparty_id: Some(uint128(line.counterparty_id.0)),
        counterparty_name: line.counterparty_name,
        amount: Some(signed_amount_to_wire(line.amount)),
        by_kind: line.by_kind.into_iter().map(part_to_wire).collect(),
        balance_after: Some(signed_amount_to_wire(line.balance_after)),
        ..Default::default()
    };
    match line.origin {
        Origin::Step { transaction_id, step, refund_id } => {
            wire.transaction_id = transaction_id.to_string();
            wire.step = step.code().into();
            wire.refund_id = refund_id.to_string();
        }
        Origin::Transfer(id) => wire.transfer_id = Some(uint128(id.0)),
    }
    wire
}

fn read_line(wire: &v1::Line) -> Result<Line, Malformed> {
    let origin = match optional_u128(wire.transfer_id) {
        Some(id) => Origin::Transfer(TransferId(id)),
        None => Origin::Step {
            transaction_id: name_from_wire("transaction_id", &wire.transaction_id)?,
            step: enum_from_wire("step", wire.step, StepKind::from_code)?,
            refund_id: name_from_wire("refund_id", &wire.refund_id)?,
        },
    };
    Ok(Line {
        timestamp: wire.timestamp,
        effective_at: wire.effective_at,
        origin,
        reference: wire.reference.clone(),
        memo: wire.memo.clone(),
        counterparty_id: AccountId(u128_from_wire(&wire.counterparty_id)),
        counterparty_name: wire.counterparty_name.clone(),
        amount: required_amount("amount", &wire.amount)?,
        by_kind: read_list("by_kind", &wire.by_kind, read_kind_amount)?,
        balance_after: required_amount("balance_after", &wire.balance_after)?,
    })
}

fn read_kind_amount(wire: &v1::KindAmount) -> Result<KindAmount, Malformed> {
    Ok(KindAmount {
        code: u16_from_wire("code", wire.code)?,
        kind: wire.kind.clone(),
        amount: required_amount("amount", &wire.amount)?,
    })
}

fn required_amount(field: &str, wire: &Option<v1::SignedAmount>) -> Result<SignedAmount, Malformed> {
    wire.as_ref().map(read_signed_amount).ok_or_else(|| Malformed::new(field, "is missing"))
}
