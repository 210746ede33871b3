//! The reason why a transaction step can't be booked ([`Fault`]), and its conversion into a stored refusal.
//!
//! A check reports a [`Fault`] partway through a step, when some of the step's transfers may already be booked. If a
//! limit was exceeded, the fault records the balance that the account would have reached. The fault is converted into a
//! refusal after the transfers are rolled back, so the refusal can also report the balance before the step.
//!
//! Invariants
//! * A refusal includes an account's balances only if the account is known to be in the step's ledger.

use alloc::boxed::Box;

use crate::{AccountId, Books, Breach, Fingerprint, Measure, Name, SignedAmount, StepRefusal, StepStatus};

/// The reason why a step is refused, with the item and the account that caused it.
pub(super) struct Fault {
    pub(super) cause: StepStatus,
    item: Option<Name>,
    account_id: Option<AccountId>,
    overrun: Option<Box<Overrun>>,
}

/// A limit, and the value beyond it that the step would have left.
struct Overrun {
    limit: SignedAmount,
    after: SignedAmount,
}

impl Fault {
    pub(super) fn in_item(cause: StepStatus, item: &Name, account_id: Option<AccountId>) -> Fault {
        Fault { item: Some(item.clone()), account_id, ..cause.into() }
    }

    pub(super) fn in_account(cause: StepStatus, account_id: AccountId) -> Fault {
        Fault { account_id: Some(account_id), ..cause.into() }
    }

    /// Adds the limit that the fault's account would have crossed, and the value that it would have reached. The cause
    /// must have a [`Measure`], and the account must be in the step's ledger.
    pub(super) fn with_limit(self, limit: SignedAmount, after: SignedAmount) -> Fault {
        Fault { overrun: Some(Box::new(Overrun { limit, after })), ..self }
    }

    /// Returns the refusal to store. All legs of the refused step or group must have been undone.
    pub(super) fn into_refusal(
        self,
        books: &Books,
        attempt: u32,
        fingerprint: Fingerprint,
        timestamp: u64,
    ) -> StepRefusal {
        let breach = self.overrun.as_ref().map(|overrun| {
            Box::new(Breach { limit: overrun.limit, before: self.current_value(books), after: overrun.after })
        });
        StepRefusal {
            attempt,
            fingerprint,
            cause: self.cause,
            timestamp,
            step_index: None,
            item: self.item,
            account_id: self.account_id,
            breach,
        }
    }

    /// Returns the present value of the measure that the fault's limit applies to.
    fn current_value(&self, books: &Books) -> SignedAmount {
        let measure = Measure::limited_by(self.cause).expect("a fault with a limit has a measure");
        let slot = self.account_id.and_then(|id| books.slot(id)).expect("a fault with a limit has an account");
        measure.of(&books.record_at(slot).balances())
    }
}

impl From<StepStatus> for Fault {
    fn from(cause: StepStatus) -> Fault {
        Fault { cause, item: None, account_id: None, overrun: None }
    }
}
