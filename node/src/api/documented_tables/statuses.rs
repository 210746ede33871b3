//! Generates the documentation's tables of result statuses. The rows, their order, and each status's number and name
//! come from the code.
//!
//! The table for transaction steps has extra, hand-written columns that explain each status. The generator preserves
//! them.

use jangbu_ledger::{CreateAccountStatus, CreateTransferStatus, StepStatus};
use jangbu_proto::reason;

use super::{Page, header, mark, row};

const STEP_TITLES: &[&str] = &["number", "status", "meaning", "what to do"];

/// The statuses of a step that is booked now, or was decided earlier. The rules' other statuses are stored refusals.
const BOOKED_OR_REPEATED: [StepStatus; 5] = [
    StepStatus::Created,
    StepStatus::Exists,
    StepStatus::ExistsWithDifferentBody,
    StepStatus::StepAlreadyBooked,
    StepStatus::AttemptAlreadyRefused,
];

pub(super) fn of_accounts() -> String {
    let mut text = header(&["number", "status"]);
    for status in CreateAccountStatus::ALL {
        text += &row(&[&status.code().to_string(), &format!("`{status}`")]);
    }
    text
}

pub(super) fn of_transfers() -> String {
    let mut text = header(&["number", "status", "[burns the id](#burnt-ids)"]);
    for status in CreateTransferStatus::ALL {
        text += &row(&[&status.code().to_string(), &format!("`{status}`"), mark(status.is_transient())]);
    }
    text
}

pub(super) fn of_events_at_a_limit() -> String {
    let limits = [
        (CreateTransferStatus::QuotaExceeded, reason::QUOTA_EXCEEDED),
        (CreateTransferStatus::LowDiskSpace, reason::LOW_DISK_SPACE),
    ];
    let mut text =
        header(&["number", "status (accounts and transfers)", "reason (if no event in the request is admitted)"]);
    for (status, reason) in limits {
        text += &row(&[&status.code().to_string(), &format!("`{status}`"), &format!("`{reason}`")]);
    }
    text
}

pub(super) fn of_booked_or_repeated_steps(page: &Page) -> String {
    explained(page, BOOKED_OR_REPEATED)
}

pub(super) fn of_refused_steps(page: &Page) -> String {
    explained(page, stored_refusals())
}

pub(super) fn of_steps_at_a_limit(page: &Page) -> String {
    explained(page, [StepStatus::QuotaExceeded, StepStatus::LowDiskSpace])
}

fn stored_refusals() -> impl Iterator<Item = StepStatus> {
    StepStatus::ALL.iter().copied().filter(|status| !BOOKED_OR_REPEATED.contains(status))
}

/// Returns a table of `statuses`, each with the explanation that it has in `page`. Panics if a status has none.
fn explained(page: &Page, statuses: impl IntoIterator<Item = StepStatus>) -> String {
    let mut text = header(STEP_TITLES);
    for status in statuses {
        let start = format!("| {} | `{status}` |", status.code());
        let Some(line) = page.text.lines().find(|line| line.starts_with(&start)) else {
            panic!("explain the status in {}, in a row that begins with\n  {start}", page.path.display());
        };
        text.push_str(line);
        text.push('\n');
    }
    text
}
