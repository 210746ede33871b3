//! The result of a step that an earlier request has already booked, and its message.

use std::{fmt, ops::Deref};

use jangbu_ledger::{StepKind, StepResult, TransactionState};

/// The details of [`StepError::AlreadyBooked`](crate::StepError::AlreadyBooked). It dereferences to its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BookedEarlier {
    /// The kind of the step that was sent.
    pub kind: StepKind,
    /// The amounts that were booked, and the transaction's current state.
    pub result: StepResult,
}

impl Deref for BookedEarlier {
    type Target = StepResult;

    fn deref(&self) -> &StepResult {
        &self.result
    }
}

impl fmt::Display for BookedEarlier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.kind, self.result.state) {
            (StepKind::Hold, Some(TransactionState::Posted)) => {
                "the transaction was already captured or paid, so nothing is reserved"
            }
            (StepKind::Capture, _) => {
                "the capture was already booked by an earlier request with a different body; a tip or an extra charge \
                 needs its own transaction"
            }
            _ => "the step was already booked by an earlier request with a different body",
        })
    }
}
