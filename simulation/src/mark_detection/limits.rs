//! Finds the marks of quotas and low disks in the responses.
//!
//! A *part* is what a limit admits or refuses as a whole, such as a chain of transfers or a group of steps.

use std::collections::BTreeSet;

use crate::{
    auditor::{
        codes::transfer::{LOW_DISK_SPACE, QUOTA_EXCEEDED},
        limits::{Members, Part, parts_of},
        records::Call,
    },
    marks::{self, Mark},
};

/// Returns each mark as often as it was reached.
pub fn in_history(history: &[Call]) -> Vec<&'static Mark> {
    let mut reached = Vec::new();
    let mut refused_attempts = BTreeSet::new();
    for parts in history.iter().map(parts_of) {
        reached.extend(parts.iter().filter_map(mark_of_refusal));

        let is_disk_low = parts.iter().any(|part| part.limit == Some(LOW_DISK_SPACE));
        for part in &parts {
            let Some(step) = part.members.steps().first() else { continue };
            let attempt = (step.key(), step.attempt);
            if part.limit.is_some() {
                refused_attempts.insert(attempt);
            } else if part.is_created && is_disk_low {
                // On low disks, only a step that ends a hold is still booked.
                reached.push(&marks::LOW_DISK_ENDED_HOLD);
            } else if part.is_created && refused_attempts.contains(&attempt) {
                reached.push(&marks::BOOKED_AFTER_LIMIT);
            }
        }
    }
    reached
}

/// Returns the mark for a part that a limit has refused.
fn mark_of_refusal(part: &Part<'_>) -> Option<&'static Mark> {
    match (part.limit?, part.members) {
        (QUOTA_EXCEEDED, Members::Transfers(_)) => Some(&marks::QUOTA_REFUSED_TRANSFER),
        (QUOTA_EXCEEDED, Members::Steps([_])) => Some(&marks::QUOTA_REFUSED_STEP),
        (QUOTA_EXCEEDED, Members::Steps(_)) => Some(&marks::QUOTA_REFUSED_GROUP),
        (LOW_DISK_SPACE, Members::Transfers(_)) => Some(&marks::LOW_DISK_REFUSED_TRANSFER),
        (LOW_DISK_SPACE, Members::Steps([_])) => Some(&marks::LOW_DISK_REFUSED_STEP),
        (LOW_DISK_SPACE, Members::Steps(_)) => Some(&marks::LOW_DISK_REFUSED_GROUP),
        _ => None,
    }
}
