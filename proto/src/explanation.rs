//! Explains the stored refusal of a step in one English sentence.
//!
//! The HTTP API, the Rust library and the command line all show this sentence, and the other libraries repeat it from
//! the HTTP API. It isn't stored, so its wording may change in any release.

use jangbu_ledger::{Breach, Measure, StepRefusal, StepStatus as Status};

use crate::json::format_time;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// Returns why a step was refused, followed by the status, the item and the time in UTC. Amounts are in the ledger's
/// smallest unit.
///
/// For example: "the total debits of account 2 would have gone from 0 to 35000, above the limit of 10000
/// (above_max_debits at 2027-01-05T14:02:07Z)".
pub fn explain_refusal(refusal: &StepRefusal) -> String {
    sentence(refusal, "")
}

fn sentence(refusal: &StepRefusal, account_name: &str) -> String {
    let account = match account_name {
        "" => refusal.account_id.map(|id| id.to_string()),
        name => Some(format!("`{name}`")),
    };
    let reason = match (account.as_deref(), &refusal.breach, Measure::limited_by(refusal.cause)) {
        (Some(account), Some(breach), Some(measure)) => {
            breach_reason(account, breach, measure) + uncounted_part(refusal)
        }
        (Some(account), _, _) => account_reason(refusal.cause, account),
        (None, _, _) => step_reason(refusal.cause).to_owned(),
    };
    let item = match &refusal.item {
        Some(item) if !item.is_empty() => format!(" in item `{item}`"),
        _ => String::new(),
    };
    let time = match refusal.timestamp {
        0 => String::new(),
        timestamp => format!(" at {}", format_time(timestamp - timestamp % NANOSECONDS_PER_SECOND)),
    };
    format!("{reason} ({}{item}{time})", refusal.cause)
}

/// Explains the refusal in a result with this status. With `attempt_already_refused`, the sentence says that the
/// refusal is another request's, because its numbers don't describe the caller's step.
pub fn explain_result(status: Status, refusal: &StepRefusal) -> String {
    explain_with_name(status, refusal, "")
}

/// Explains a refusal as [`explain_result`] does, but calls its account by `account_name` unless that is empty.
pub fn explain_with_name(status: Status, refusal: &StepRefusal, account_name: &str) -> String {
    let explanation = sentence(refusal, account_name);
    match status {
        Status::AttemptAlreadyRefused => format!("an earlier, different request was refused because {explanation}"),
        _ => explanation,
    }
}

/// Returns the clause that says what a refusal's numbers leave out. The rules stop at the first check that fails, and a
/// refusal doesn't record whether anything followed.
fn uncounted_part(refusal: &StepRefusal) -> &'static str {
    match (&refusal.item, refusal.step_index) {
        (Some(_), Some(_)) => ", not counting any later items or linked steps",
        (Some(_), None) => ", not counting any later items",
        (None, Some(_)) => ", not counting any later linked steps",
        (None, None) => "",
    }
}

fn breach_reason(account: &str, breach: &Breach, measure: Measure) -> String {
    let Breach { limit, before, after } = breach;
    let value = match measure {
        Measure::AvailableBalance => "the available balance",
        Measure::PotentialBalance => "the balance, including pending credits,",
        Measure::TotalDebits => "the total debits",
        Measure::TotalCredits => "the total credits",
    };
    let direction = if after < limit { "below" } else { "above" };
    if before == after {
        return format!("{value} of account {account} stood at {before}, already {direction} the limit of {limit}");
    }
    format!("{value} of account {account} would have gone from {before} to {after}, {direction} the limit of {limit}")
}

/// Explains a refusal that names an account, but has no numbers.
fn account_reason(cause: Status, account: &str) -> String {
    let problem = match cause {
        Status::AccountChanged => "no longer had the balances that the `unchanged` condition requires",
        Status::AccountNotFound => "didn't exist in this ledger",
        Status::DebitAccountFrozen => "was frozen",
        Status::DebitAccountAlreadyClosed | Status::CreditAccountAlreadyClosed => "was closed",
        Status::AccountsMustBeDifferent => {
            "would have paid itself, or is a source that would have paid in a refund with `paid_by`"
        }
        Status::SplitsExceedAmount => "would have received a split that exceeds the rest of the item's amount",
        Status::SourcesInsufficient => "was the item's last source, and had reached its `max` or had nothing to give",
        Status::OverflowsDebitsPending
        | Status::OverflowsDebitsPosted
        | Status::OverflowsDebits
        | Status::OverflowsCreditsPending
        | Status::OverflowsCreditsPosted
        | Status::OverflowsCredits => "would have had a balance that doesn't fit into 128 bits",
        _ => "caused the refusal",
    };
    format!("account {account} {problem}")
}

/// Explains a refusal that names no account.
fn step_reason(cause: Status) -> &'static str {
    match cause {
        Status::Skipped => "an operator skipped the log entry that contained the step",
        Status::EffectiveAtInFuture => "`effective_at` was in the future",
        Status::EffectiveAtBeforePayment => "the refund's `effective_at` was earlier than the payment's",
        Status::PeriodClosed => "the effective time was in a closed period",
        Status::TransactionNotFound => "the transaction hadn't been paid or held",
        Status::TransactionHeld => "the transaction had an open hold",
        Status::TransactionPosted => "the transaction had already been paid or captured",
        Status::TransactionVoided => "the transaction had been voided",
        Status::TransactionExpired => "the transaction's hold had expired",
        Status::ItemNotFound => "the payment has no item with this name",
        Status::ExceedsRefundableAmount => "the refund exceeded the amount that was left to refund",
        Status::ItemsDiffer => {
            "a capture must list every held item with its `to` and `code` unchanged, and a new item needs `to`, `code` \
             and `sources`"
        }
        Status::SourcesInsufficient => {
            "the capture was larger than the hold, and listed no `sources` to take the difference from"
        }
        Status::TooManyLegs => "the step would have booked more than 64 legs",
        Status::OverflowsTimeout => "the hold would have expired after the latest time that the ledger supports",
        _ => "the ledger's rules refused the step",
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{AccountId, Fingerprint, Name};

    use super::*;

    /// Returns a refusal on account 2 at 14:02:07.5 UTC on 5 January 2027.
    fn refusal(cause: Status) -> StepRefusal {
        StepRefusal {
            attempt: 1,
            fingerprint: Fingerprint([0; 16]),
            cause,
            timestamp: 1_799_157_727_500_000_000,
            step_index: None,
            item: None,
            account_id: Some(AccountId(2)),
            breach: None,
        }
    }

    fn breach(limit: i128, before: i128, after: i128) -> Option<Box<Breach>> {
        Some(Box::new(Breach { limit: limit.into(), before: before.into(), after: after.into() }))
    }

    #[test]
    fn a_breach_is_explained_with_its_account_numbers_and_time() {
        let item = Some(Name::new("fare").unwrap());
        let overdrawn = StepRefusal { item, breach: breach(-50, 10, -90), ..refusal(Status::ExceedsCredits) };
        assert_eq!(
            explain_refusal(&overdrawn),
            "the available balance of account 2 would have gone from 10 to -90, below the limit of -50, not counting \
             any later items (exceeds_credits in item `fare` at 2027-01-05T14:02:07Z)"
        );

        let already_over = StepRefusal { breach: breach(100, 120, 120), ..refusal(Status::AboveMaxDebits) };
        assert!(explain_refusal(&already_over).contains("stood at 120, already above the limit of 100"));
    }

    #[test]
    fn a_refusal_without_a_time_is_not_dated_1970() {
        let converted = StepRefusal { timestamp: 0, ..refusal(Status::DebitAccountFrozen) };
        assert!(explain_refusal(&converted).ends_with("(debit_account_frozen)"));
    }

    #[test]
    fn a_capture_above_its_hold_is_told_to_list_sources() {
        let refusal = StepRefusal { account_id: None, ..refusal(Status::SourcesInsufficient) };
        assert!(explain_refusal(&refusal).starts_with("the capture was larger than the hold"));
    }

    #[test]
    fn every_stored_cause_has_an_explanation_of_its_own() {
        let stored_causes = Status::ALL.iter().skip_while(|status| **status != Status::Skipped);
        for &cause in stored_causes.filter(|status| **status != Status::Created) {
            let is_explained = Measure::limited_by(cause).is_some()
                || account_reason(cause, "2") != account_reason(Status::Unknown(0), "2")
                || step_reason(cause) != step_reason(Status::Unknown(0));
            assert!(is_explained, "{cause}");
        }
    }
}
