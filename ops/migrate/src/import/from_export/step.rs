//! Rebuilds a step of a transaction from its exported legs.
//!
//! The export doesn't have the step's request, with its shares and its bounds. So the rebuilt step states the amount of
//! each leg. It keeps the old timestamp, from which the legs' ids follow, and the old fingerprint, by which the ledger
//! recognizes a retry of the old request.

use jangbu_archive::export::columns::{Expiry, Row as _};
use jangbu_ledger::{
    Action, Imported, Item, ItemAmount, Leg, LegRole, Portion, RefundItem, Selection, Source, Split, Step, StepKind,
    Text, Transfer, TransferFlags, TransferId, item_amounts,
};
use jangbu_shared::failure::{Failure, Kind};

use super::imported;

/// A step to import.
pub(super) struct RebuiltStep {
    pub(super) step: Step,
    /// The legs that the ledger must book for the step. There is at least one.
    pub(super) legs: Vec<Transfer>,
}

impl RebuiltStep {
    /// Rebuilds a step from rows of which the first is a leg. Fails unless the rows are all legs of one step.
    pub(super) fn of_legs(legs: Vec<Transfer>) -> Result<RebuiltStep, Failure> {
        let first = &legs[0];
        if !is_whole_step(&legs) {
            return Err(damaged(first.id, "its step lacks a leg, or has one out of place"));
        }

        let leg = leg_of(first);
        let fingerprint = leg.fingerprint.expect("a first leg has a fingerprint");
        let mut step = Step::new(first.ledger, leg.transaction_id.clone(), action_of(&legs));
        step.text = first.text.without_leg();
        step.imported = Some(Imported { timestamp: first.timestamp, fingerprint });
        if leg.effective_at != first.timestamp {
            step.effective_at = Some(leg.effective_at);
        }
        step.validate().map_err(|invalid| damaged(first.id, &format!("its step is malformed: {invalid}")))?;
        Ok(RebuiltStep { step, legs: legs.into_iter().map(imported).collect() })
    }

    /// Returns the void that replaces the expiry of a hold. Fails unless `expiries` are those of all the `held` legs.
    ///
    /// The void has the fingerprint of a void without text. So such a void gets `exists`, as it does after an expiry.
    pub(super) fn of_expiry(held: &[Transfer], expiries: &[Expiry]) -> Result<RebuiltStep, Failure> {
        if !expiries.iter().map(|expiry| expiry.pending_id).eq(held.iter().map(|leg| leg.id)) {
            return Err(damaged(held[0].id, "only a part of its hold has expired"));
        }

        let plain_void = Step::new(held[0].ledger, leg_of(&held[0]).transaction_id.clone(), Action::Void);
        let mut voids = Vec::new();
        for (pending, expiry) in held.iter().zip(expiries) {
            let mut leg = Leg { step: StepKind::Void, effective_at: expiries[0].timestamp, ..leg_of(pending).clone() };
            if leg.index == 0 {
                leg.fingerprint = Some(plain_void.fingerprint());
            }
            voids.push(Transfer {
                id: TransferId::of_leg(expiry.timestamp),
                pending_id: pending.id,
                flags: pending.flags.without(TransferFlags::PENDING).with(TransferFlags::VOID_PENDING_TRANSFER),
                timestamp: expiry.timestamp,
                text: Text::NONE.with_leg(leg).expect("the void of a valid leg is valid"),
                ..pending.clone()
            });
        }
        RebuiltStep::of_legs(voids)
    }

    /// Returns the step's name in messages.
    pub(super) fn name(&self) -> String {
        let Step { ledger, transaction_id, action, .. } = &self.step;
        let step = match action {
            Action::Refund { refund_id, .. } => format!("refund {refund_id}"),
            _ => format!("step `{}`", self.step.kind().name()),
        };
        format!("{step} of transaction {transaction_id} in ledger {ledger}")
    }

    /// Fails unless the legs that the ledger has `booked` for the step are the exported ones.
    pub(super) fn check_legs(&self, booked: &[Transfer]) -> Result<(), Failure> {
        if booked == self.legs {
            return Ok(());
        }
        let difference = self.legs.iter().zip(booked).find_map(|(exported, booked)| {
            let column = Transfer::COLUMNS.iter().find(|column| (column.get)(exported) != (column.get)(booked))?;
            Some(format!("the {} of leg {} is {}", column.name, exported.id, (column.get)(booked)))
        });
        let difference = difference.unwrap_or_else(|| "its legs have other text".into());
        let message = format!("{} differs from the export: {difference} in the ledger", self.name());
        Err(Failure::new(Kind::Conflict, message)
            .advise("don't use this cluster: export again, and import into an empty one"))
    }
}

/// Returns the failure for a leg that no cluster can have exported in this way.
pub(super) fn damaged(id: TransferId, why: &str) -> Failure {
    Failure::new(Kind::Unhealthy, format!("leg {id} can't be imported: {why}"))
        .advise("export again, and leave no row out")
}

pub(super) fn leg_of(transfer: &Transfer) -> &Leg {
    transfer.text.leg().expect("a step's transfers are legs")
}

/// Returns whether the rows are all legs of one step, in order, with the timestamps and ids that such legs have.
fn is_whole_step(rows: &[Transfer]) -> bool {
    let first = &rows[0];
    let key = leg_of(first).step_key(first.ledger);
    rows.iter().enumerate().all(|(index, row)| {
        let Some(leg) = row.text.leg() else { return false };
        leg.step_key(row.ledger) == key
            && usize::from(leg.index) == index
            && usize::from(leg.count) == rows.len()
            && row.timestamp.checked_sub(first.timestamp) == Some(index as u64)
            && row.id == TransferId::of_leg(row.timestamp)
    })
}

fn action_of(legs: &[Transfer]) -> Action {
    let items = || legs.chunk_by(|one, next| leg_of(one).item == leg_of(next).item).map(item_of).collect();
    let first = leg_of(&legs[0]);
    match first.step {
        StepKind::Pay => Action::Pay { items: items() },
        StepKind::Hold => Action::Hold { items: items(), timeout: 0 },
        StepKind::Capture => Action::Capture { items: Selection::Listed(items()) },
        StepKind::Void => Action::Void,
        StepKind::Refund => {
            let amounts = item_amounts(legs).into_iter();
            let items = amounts.map(|(name, amount)| RefundItem { name, amount: ItemAmount::Exactly(amount) });
            Action::Refund { refund_id: first.refund_id.clone(), items: Selection::Listed(items.collect()) }
        }
    }
}

/// Rebuilds an item of a payment, a hold or a capture from its legs, of which the first is always a source's.
fn item_of(legs: &[Transfer]) -> Item {
    let mut sources = Vec::new();
    let mut splits = Vec::new();
    // The posts and voids of a capture follow from the hold and the item's amount.
    for leg in legs.iter().filter(|leg| !leg.flags.intersects(TransferFlags::RESOLVING)) {
        match leg_of(leg).role {
            LegRole::Source => sources.push(Source { max: Some(leg.amount), ..Source::new(leg.debit_account_id) }),
            LegRole::Split => {
                let portion = Portion::Amount(leg.amount);
                splits.push(Split { account_id: leg.credit_account_id, code: leg.code, portion });
            }
        }
    }
    let (name, amount) = item_amounts(legs).remove(0);
    let amount = ItemAmount::Exactly(amount);
    Item { name, amount, code: Some(legs[0].code), to: Some(legs[0].credit_account_id), sources, splits }
}
