//! Types for the transfers (*legs*) of a transaction step, both those already booked and those still to be booked. The
//! planning code and the booking code share these types.

use alloc::vec::Vec;

use crate::{AccountId, Amount, Books, EventNumber, Leg, LegRange, LegRole, Name, Transfer, TransferId};

/// A leg of an earlier step.
pub(super) struct BookedLeg<'a> {
    pub(super) number: EventNumber,
    pub(super) transfer: &'a Transfer,
    pub(super) leg: &'a Leg,
}

pub(super) fn booked_legs(books: &Books, range: LegRange) -> Vec<BookedLeg<'_>> {
    let booked_leg = |number| {
        let transfer = books.transfer_at(number);
        BookedLeg { number, transfer, leg: leg_of(transfer) }
    };
    range.numbers().map(booked_leg).collect()
}

pub(super) fn leg_of(transfer: &Transfer) -> &Leg {
    transfer.text.leg().expect("a step's transfers are legs")
}

/// Iterates over the items of a booked step, in the order of booking. Each is given as its legs, at least one.
pub(super) fn by_item<'a, 'b>(legs: &'a [BookedLeg<'b>]) -> impl DoubleEndedIterator<Item = &'a [BookedLeg<'b>]> {
    legs.chunk_by(|one, next| one.leg.item == next.leg.item)
}

/// A leg that a step will book, unless the rules of transfers refuse it.
pub(super) struct PlannedLeg {
    pub(super) item: Name,
    pub(super) role: LegRole,
    pub(super) effect: Effect,
    pub(super) debit: AccountId,
    pub(super) credit: AccountId,
    pub(super) amount: Amount,
    pub(super) code: u16,
}

/// What a leg does with its amount.
#[derive(Clone, Copy)]
pub(super) enum Effect {
    Move,
    /// Reserves the amount for `timeout` seconds, or without a limit if that is zero.
    Reserve {
        timeout: u32,
    },
    /// Posts the amount of a leg that reserved `held`, and releases the rest.
    Post {
        pending_id: TransferId,
        held: Amount,
    },
    Void {
        pending_id: TransferId,
    },
    Refund {
        original_id: TransferId,
    },
}

impl PlannedLeg {
    /// Returns the leg that releases all of a held leg.
    pub(super) fn void(held: &BookedLeg<'_>) -> PlannedLeg {
        PlannedLeg::like(held, Effect::Void { pending_id: held.transfer.id }, held.transfer.amount)
    }

    /// Returns the leg that posts `amount` of a held leg. If the amount is zero, the leg is a void.
    pub(super) fn capture(held: &BookedLeg<'_>, amount: Amount) -> PlannedLeg {
        if amount.is_zero() {
            return PlannedLeg::void(held);
        }
        PlannedLeg::like(held, Effect::Post { pending_id: held.transfer.id, held: held.transfer.amount }, amount)
    }

    /// Returns the leg that gives back `amount` of a paid leg.
    pub(super) fn refund(paid: &BookedLeg<'_>, amount: Amount) -> PlannedLeg {
        let forward = PlannedLeg::like(paid, Effect::Refund { original_id: paid.transfer.id }, amount);
        PlannedLeg { debit: forward.credit, credit: forward.debit, ..forward }
    }

    /// Returns a leg with the item, role, accounts and code of an earlier one.
    fn like(earlier: &BookedLeg<'_>, effect: Effect, amount: Amount) -> PlannedLeg {
        PlannedLeg {
            item: earlier.leg.item.clone(),
            role: earlier.leg.role,
            effect,
            debit: earlier.transfer.debit_account_id,
            credit: earlier.transfer.credit_account_id,
            amount,
            code: earlier.transfer.code,
        }
    }
}
