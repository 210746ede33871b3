//! The outcomes of transaction steps: the records that the ledger stores, and the results that callers receive.

use alloc::{boxed::Box, vec::Vec};

use super::{Fingerprint, LegRole, Name, StepKind};
use crate::{AccountId, Amount, Balances, EventNumber, SignedAmount, StepStatus, Transfer, TransferFlags};

/// The state of a transaction. Refunds don't change it. The number is the wire value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum TransactionState {
    /// The money is reserved, and the hold can be captured or voided.
    Held = 1,
    /// The transaction was paid or captured, and can be refunded.
    Posted = 2,
    /// The hold was released, or a void arrived before any payment or hold was booked.
    Voided = 3,
    /// The hold's timeout has passed, whether or not the money has been released yet.
    Expired = 4,
}

impl TransactionState {
    pub const ALL: [TransactionState; 4] = [Self::Held, Self::Posted, Self::Voided, Self::Expired];

    /// Returns the state, at log time `now`, of a hold that is neither captured nor voided. `leg` is any of its legs.
    pub fn of_unresolved_hold(leg: &Transfer, now: u64) -> TransactionState {
        match leg.expires_at() {
            Some(expires_at) if expires_at <= now => TransactionState::Expired,
            _ => TransactionState::Held,
        }
    }

    pub const fn code(self) -> u8 {
        self as u8
    }

    pub fn from_code(code: u8) -> Option<TransactionState> {
        TransactionState::ALL.into_iter().find(|state| state.code() == code)
    }

    pub const fn name(self) -> &'static str {
        match self {
            TransactionState::Held => "held",
            TransactionState::Posted => "posted",
            TransactionState::Voided => "voided",
            TransactionState::Expired => "expired",
        }
    }
}

/// The place of a step's legs in the journal, where they are consecutive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LegRange {
    pub first: EventNumber,
    /// The number of legs, from 1 to [`LEGS_MAX`](super::LEGS_MAX).
    pub count: u8,
}

impl LegRange {
    pub fn numbers(self) -> impl DoubleEndedIterator<Item = EventNumber> + Clone {
        (self.first.0..self.first.0 + u64::from(self.count)).map(EventNumber)
    }
}

/// What the ledger remembers under a step's key. A later attempt can replace a refusal, but nothing replaces legs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepRecord {
    Booked(LegRange),
    Refused(StepRefusal),
}

/// The refusal of one attempt of a step, or of a group of linked steps. It is stored, so that no attempt up to this one
/// can take effect later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepRefusal {
    /// The attempt that was refused, or [`StepRefusal::ALL_ATTEMPTS`].
    pub attempt: u32,
    pub fingerprint: Fingerprint,
    pub cause: StepStatus,
    /// The log time at which the attempt was refused, in nanoseconds since the Unix epoch. It is 0 if the refusal was
    /// converted from a storage format that didn't record the time.
    pub timestamp: u64,
    /// The member because of which a group was refused, from 0. An outcome counts the members in the order of its
    /// request. A stored refusal counts them in the order of their keys, because a retry may order them otherwise.
    pub step_index: Option<u8>,
    /// The item because of which the step was refused, if the cause lies in one item.
    pub item: Option<Name>,
    /// The account because of which the step was refused, if the cause lies in one account.
    pub account_id: Option<AccountId>,
    /// The account's numbers, if a bound, the account's own limit or a lack of funds caused the refusal. They are boxed
    /// because booked steps share [`StepRecord`] with refusals.
    pub breach: Option<Box<Breach>>,
}

/// The limit that a refused step would have crossed, and the account's value without and with the step.
///
/// The refusal's cause determines [which value](crate::Measure::limited_by) that is. All three numbers are in the
/// ledger's smallest unit, and date from the time of the refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Breach {
    /// The lowest or highest value that was allowed.
    pub limit: SignedAmount,
    /// The account's value before the step, or before the whole group of linked steps.
    pub before: SignedAmount,
    /// The value that failed the check. It includes all legs up to the point at which the step was refused.
    pub after: SignedAmount,
}

impl StepRefusal {
    /// The attempt of a final refusal, which is above all that a caller can send. A void that finds nothing booked
    /// stores such a refusal for the transaction's payment or hold.
    pub const ALL_ATTEMPTS: u32 = u16::MAX as u32 + 1;

    /// The attempt of a declined payment's or hold's refusal, once a void has moved it to the void's own key. It is
    /// below all that a caller can send, so the refusal never answers a step.
    pub const NO_ATTEMPT: u32 = 0;

    pub fn is_final(&self) -> bool {
        self.attempt == StepRefusal::ALL_ATTEMPTS
    }

    /// Returns the lowest attempt that this refusal doesn't cover, unless it covers all.
    pub fn next_attempt(&self) -> Option<u16> {
        u16::try_from(self.attempt).ok()?.checked_add(1)
    }
}

/// The rules' answer to a step. Every replica builds it, so it is small: it has the place of the legs, not the legs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepOutcome {
    pub status: StepStatus,
    /// The transaction's state after the step. A transaction has none until it is paid, held or voided.
    pub state: Option<TransactionState>,
    /// What the step's key has after the step. It has nothing after a void that succeeded without releasing anything.
    /// A member of a group has its own legs or the group's refusal here, and never a refusal of its own key.
    pub record: Option<StepRecord>,
    /// The [amount of each item](item_amounts), if this request booked the step. The list is empty for a repeated key,
    /// so a small request can't make every replica load old legs or build a large reply.
    pub items: Vec<(Name, Amount)>,
}

/// The answer to a step as a caller gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepResult {
    pub status: StepStatus,
    /// The transaction's state after the step. A transaction has none until it is paid, held or voided.
    pub state: Option<TransactionState>,
    /// Whether legs are booked under the step's key, by this request or by an earlier one. It is also true with the
    /// status `exists_with_different_body`.
    pub booked: bool,
    /// The amount that the booked legs paid, held, captured, released or refunded for each item, in booking order.
    pub items: Vec<(Name, Amount)>,
    /// The booked legs. The list is empty unless the step had [`include_legs`](crate::Step::include_legs).
    pub legs: Vec<Transfer>,
    /// The balances of the legs' accounts immediately after the step was booked, in the order of their first legs. The
    /// list is empty if `legs` is.
    pub balances: Vec<(AccountId, Balances)>,
    /// The stored refusal, if the rules refused the step. With `attempt_already_refused` it is the earlier refusal.
    pub refusal: Option<StepRefusal>,
}

/// What a ledger has under a transaction's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionLookup {
    Found(Transaction),
    /// Nothing is booked. This is the latest refusal of the payment or hold.
    Refused(StepRefusal),
    Absent,
}

/// A transaction's state and sums, with one page of its steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub state: TransactionState,
    /// The items of the payment or capture, or else those of the hold, in the order of booking.
    pub items: Vec<ItemTotal>,
    /// Whole steps in the order of booking, with at most [`Transaction::PAGE_LEGS_MAX`] legs in all. There are none if
    /// the transaction was voided before anything was booked.
    pub steps: Vec<BookedStep>,
    /// The cursor of the next page, if more steps follow.
    pub next: Option<u64>,
    /// If the transaction was voided after its payment or hold had been refused, the last such refusal. It is final.
    pub refusal: Option<StepRefusal>,
}

impl Transaction {
    /// The most legs of one page, which then takes less than a megabyte even with the longest texts.
    pub const PAGE_LEGS_MAX: usize = 1_024;
}

/// An item's amount, and the sum of all its refunds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemTotal {
    pub name: Name,
    pub amount: Amount,
    pub refunded: Amount,
}

/// A step that was booked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BookedStep {
    pub kind: StepKind,
    /// The refund's id is empty for other steps.
    pub refund_id: Name,
    pub legs: Vec<Transfer>,
}

/// Returns what the legs of one step paid, held, captured, released or refunded for each item, in the order of booking.
pub fn item_amounts<'a>(legs: impl IntoIterator<Item = &'a Transfer>) -> Vec<(Name, Amount)> {
    let mut items: Vec<(Name, Amount)> = Vec::new();
    for transfer in legs {
        let Some(leg) = transfer.text.leg() else { continue };
        let is_unused_hold =
            leg.step == StepKind::Capture && transfer.flags.contains(TransferFlags::VOID_PENDING_TRANSFER);
        let amount = if leg.role == LegRole::Source && !is_unused_hold { transfer.amount } else { Amount::ZERO };
        match items.last_mut() {
            Some((name, sum)) if *name == leg.item => *sum = sum.saturating_add(amount),
            _ => items.push((leg.item.clone(), amount)),
        }
    }
    items
}
