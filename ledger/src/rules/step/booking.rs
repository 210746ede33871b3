//! Books the planned transfers (*legs*) of a transaction step as one atomic chain, using the rules for ordinary
//! transfers.
//!
//! Invariants
//! * If a leg is refused, the earlier legs of its chain are rolled back.
//! * A leg's id is derived from its timestamp. It can't collide with another id, because timestamps are unique and
//!   clients aren't allowed to use ids of this form.

use alloc::vec::Vec;

use super::fault::Fault;
use super::legs::{Effect, PlannedLeg};
use crate::rules::event::{Event as _, EventTime};
use crate::rules::{create_transfer, refuse_if};
use crate::{
    AccountId, Books, CreateTransferStatus, Fingerprint, LEGS_MAX, Leg, LegRange, Measure, SignedAmount, Step,
    StepStatus, Transfer, TransferFlags, TransferId,
};

/// The log time of a step or of a group: [`LEGS_MAX`] nanoseconds for each step, one for each leg that it may book.
#[derive(Clone, Copy)]
pub(in crate::rules) struct StepTime {
    /// The log time of the first leg.
    pub(in crate::rules) first: u64,
    /// The last nanosecond of a lone step, or of a member's whole group. Holds are judged at this time, so that none
    /// can expire between two legs of a chain.
    pub(in crate::rules) last: u64,
}

impl StepTime {
    pub(super) fn effective_at(self, step: &Step) -> u64 {
        step.effective_at.unwrap_or(self.first)
    }
}

/// Runs `book_legs` as one chain: if it fails, all legs that it has booked are undone.
pub(super) fn as_one_chain<T, E>(
    books: &mut Books,
    book_legs: impl FnOnce(&mut Books) -> Result<T, E>,
) -> Result<T, E> {
    let savepoint = books.open_chain();
    let booked = book_legs(books);
    match booked {
        Ok(_) => books.keep_chain(),
        Err(_) => books.undo_chain(savepoint),
    }
    booked
}

/// Books the `legs` of a step, within [`as_one_chain`]. Returns their place in the journal.
pub(super) fn book(
    books: &mut Books,
    step: &Step,
    fingerprint: Fingerprint,
    legs: Vec<PlannedLeg>,
    time: StepTime,
) -> Result<LegRange, Fault> {
    refuse_if!(legs.len() > LEGS_MAX, StepStatus::TooManyLegs.into());
    let range = LegRange { first: books.next_event(), count: legs.len() as u8 };

    for (index, planned) in (0..range.count).zip(&legs) {
        let leg = Leg {
            transaction_id: step.transaction_id.clone(),
            step: step.kind(),
            refund_id: step.refund_id(),
            item: planned.item.clone(),
            role: planned.role,
            index,
            count: range.count,
            effective_at: time.effective_at(step),
            fingerprint: (index == 0).then_some(fingerprint),
        };
        let transfer = transfer_of(step, planned, leg, time);
        if let Err(status) = book_leg(books, &transfer, index, time) {
            return Err(fault_of(books, planned, &transfer, status));
        }
    }
    Ok(range)
}

/// Returns a leg as the transfer that a caller would send to get the same effect.
fn transfer_of(step: &Step, planned: &PlannedLeg, leg: Leg, time: StepTime) -> Transfer {
    let timestamp = time.first + u64::from(leg.index);
    let id = TransferId::of_leg(timestamp);
    let flagged = |flags| Transfer { id, amount: planned.amount, flags, ..Transfer::default() };
    let mut transfer = match planned.effect {
        Effect::Move => flagged(TransferFlags::NONE),
        Effect::Reserve { timeout } => Transfer { timeout, ..flagged(TransferFlags::PENDING) },
        Effect::Post { pending_id, .. } => Transfer { pending_id, ..flagged(TransferFlags::POST_PENDING_TRANSFER) },
        Effect::Void { pending_id } => Transfer { pending_id, ..flagged(TransferFlags::VOID_PENDING_TRANSFER) },
        Effect::Refund { original_id } => Transfer::refund(id, original_id, planned.amount),
    };

    transfer.debit_account_id = planned.debit;
    transfer.credit_account_id = planned.credit;
    transfer.ledger = step.ledger;
    transfer.code = planned.code;
    if step.linked || !leg.is_last() {
        transfer.flags = transfer.flags.with(TransferFlags::LINKED);
    }
    transfer.text = step.text.with_leg(leg).expect("a valid step has valid legs");
    transfer
}

fn book_leg(books: &mut Books, transfer: &Transfer, index: u8, time: StepTime) -> Result<(), CreateTransferStatus> {
    let log_time = time.first + u64::from(index);
    let event_time = EventTime { log: log_time, recorded: log_time };
    let resolved = transfer.look_up(books);
    create_transfer::create_new(books, transfer, resolved, event_time)
}

/// Returns the fault of a leg that the rules of transfers have refused with `status`.
fn fault_of(books: &Books, planned: &PlannedLeg, transfer: &Transfer, status: CreateTransferStatus) -> Fault {
    let cause = StepStatus::from_any_code(status.code());
    let fault = Fault::in_item(cause, &planned.item, account_at_fault(status, transfer));
    let balances_and_overdraft = |id| {
        let slot = books.slot(id).expect("a limit is checked only on an account that exists");
        (books.record_at(slot).balances(), books.limit(slot))
    };

    // The rules check for overflows before they check a limit, so these sums fit.
    match status {
        CreateTransferStatus::ExceedsCredits => {
            let (mut balances, overdraft) = balances_and_overdraft(planned.debit);
            balances.debits_pending = balances.debits_pending.saturating_add(planned.amount);
            fault.with_limit(SignedAmount::new(true, overdraft), Measure::AvailableBalance.of(&balances))
        }
        CreateTransferStatus::ExceedsDebits => {
            let (mut balances, overdraft) = balances_and_overdraft(planned.credit);
            balances.credits_pending = balances.credits_pending.saturating_add(planned.amount);
            fault.with_limit(overdraft.into(), Measure::PotentialBalance.of(&balances))
        }
        _ => fault,
    }
}

/// Returns the account because of which a leg was refused. The caller didn't write the leg, so the account is also
/// named for the statuses that name none for a plain transfer.
fn account_at_fault(status: CreateTransferStatus, leg: &Transfer) -> Option<AccountId> {
    use CreateTransferStatus as Status;
    match status {
        Status::AccountsMustBeDifferent
        | Status::OverflowsDebitsPending
        | Status::OverflowsDebitsPosted
        | Status::OverflowsDebits => Some(leg.debit_account_id),
        Status::OverflowsCreditsPending | Status::OverflowsCreditsPosted | Status::OverflowsCredits => {
            Some(leg.credit_account_id)
        }
        _ => status.account_at_fault(leg),
    }
}
