//! Detects the marks of named accounts in a run's history.

use std::collections::BTreeSet;

use crate::{
    auditor::{
        Books,
        chart::{NAMING_CLIENT, is_optional_source},
        codes,
        records::*,
    },
    marks::{self, Mark},
};

/// Returns a mark for each time that it was reached.
pub fn in_history(history: &[Call], books: &Books) -> Vec<&'static Mark> {
    let exists_at = |id: AccountId, timestamp: u64| {
        books.accounts.iter().any(|account| account.id == id.0 && account.timestamp < timestamp)
    };
    let mut reached = Vec::new();
    let mut booked_with_names = BTreeSet::new();
    for call in history {
        let (Op::CreateSteps(steps), Answer::Written { steps: results, timestamp, .. }) = (&call.op, &call.answer)
        else {
            continue;
        };
        let ([step], [result]) = (&steps[..], &results[..]) else { continue };
        if call.client != NAMING_CLIENT {
            if result.status == codes::transfer::EXISTS && booked_with_names.contains(&step.key()) {
                reached.push(&marks::NAMED_STEP_RETRIED);
            }
        } else if result.status == codes::step::ACCOUNT_NOT_FOUND {
            reached.push(&marks::UNOPENED_REFUSED);
        } else if result.status == CREATED {
            booked_with_names.insert(step.key());
            if let Action::Pay(items) | Action::Hold { items, .. } = &step.body.action
                && is_optional_source(&items[0], 0)
                && !exists_at(items[0].sources[0].account_id, *timestamp)
            {
                reached.push(&marks::OPTIONAL_SOURCE_SKIPPED);
            }
        }
    }
    reached
}
