//! Finds the transfers and steps that two responses report as created.
//!
//! This check needs neither the final state nor one order of the log, so it also works after a split brain.

use std::{collections::BTreeMap, fmt};

use super::records::*;

pub const NAME: &str = "nothing_is_booked_twice";

/// The idempotency key of a transfer or a step.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Booking {
    Transfer(u128),
    Step(StepKey),
}

impl fmt::Display for Booking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Booking::Transfer(id) => write!(f, "transfer {id}"),
            Booking::Step(key) => key.fmt(f),
        }
    }
}

/// Two calls that have booked the same key, by their indexes in the history.
pub struct DoubleBooking {
    pub booking: Booking,
    pub first_call: usize,
    pub second_call: usize,
}

/// Returns all double bookings, in the order of their second responses.
pub fn find(history: &[Call]) -> Vec<DoubleBooking> {
    let mut booked_by = BTreeMap::new();
    let mut found = Vec::new();
    for (index, call) in history.iter().enumerate() {
        for booking in bookings_of(call) {
            if let Some(first_call) = booked_by.insert(booking, index) {
                found.push(DoubleBooking { booking, first_call, second_call: index });
            }
        }
    }
    found
}

fn bookings_of(call: &Call) -> Vec<Booking> {
    match (&call.op, &call.answer) {
        (Op::CreateTransfers(transfers), Answer::Written { results, .. }) => {
            let created = transfers.iter().zip(results).filter(|(_, result)| result.status == CREATED);
            created.map(|(transfer, _)| Booking::Transfer(transfer.id)).collect()
        }
        (Op::CreateSteps(steps), Answer::Written { steps: results, .. }) => {
            // A void that has nothing to release books nothing.
            let has_booked = |result: &StepResult| result.status == CREATED && result.booked;
            let created = steps.iter().zip(results).filter(|(_, result)| has_booked(result));
            created.map(|(step, _)| Booking::Step(step.key())).collect()
        }
        _ => Vec::new(),
    }
}
