//! Books several steps as one group, all or none, and says what the group's results mean.
//!
//! Invariants
//! * An error has all results, because other steps than the one that it names may have moved money.
//! * A group of which only a part is booked is never reported as [`StepError::AlreadyBooked`], which callers take for
//!   paid.

use std::fmt;

use jangbu_ledger::{Step, StepResult, StepStatus};

use super::StepError;
use crate::{Client, ClientError, client::OutgoingStep};

/// The reason why a group of linked steps didn't complete as requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupError {
    /// The underlying error. If `step_index` is set, the error refers to that step.
    ///
    /// The cause `step_already_booked` means that other calls have already booked some of the steps, so the group can
    /// never be booked.
    pub error: StepError,
    /// The zero-based position of the step that caused the error.
    pub step_index: Option<usize>,
    /// The result of each step, in order. Empty if the error is [`StepError::Client`].
    pub results: Vec<StepResult>,
}

impl Client {
    /// Atomically books 1 to [`STEPS_MAX`](crate::STEPS_MAX) steps, and waits for a quorum. Returns a result for each
    /// step, in order.
    ///
    /// The steps must belong to different transactions, which may be in different ledgers. Each step sees the balances
    /// that result from the preceding steps. It is always safe to repeat the call with the same steps.
    ///
    /// ```no_run
    /// use jangbu_client::{Client, Item, Steps};
    ///
    /// # async fn example(client: Client, three_nights: Item) -> Result<(), Box<dyn std::error::Error>> {
    /// // Raises a hold. If the new hold is refused, the old one stays open.
    /// let eur = Steps::new(978);
    /// client.together([eur.void("stay-7:1")?, eur.hold("stay-7:2", [three_nights], 3_600)?]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn together(&self, steps: impl Into<Vec<Step>>) -> Result<Vec<StepResult>, GroupError> {
        let mut steps = steps.into();
        let steps_count = steps.len();
        for (index, step) in steps.iter_mut().enumerate() {
            step.linked = index + 1 < steps_count;
        }

        let results = self.create_steps(&steps).await?;
        check_group(&steps, results)
    }
}

/// Returns the results of a group, or an error if they need the caller's attention.
pub(crate) fn check_group(
    steps: &[impl OutgoingStep],
    results: Vec<StepResult>,
) -> Result<Vec<StepResult>, GroupError> {
    let step_index = step_at_fault(steps, &results);
    // All results have the group's status, so the first one serves if no single step is at fault.
    let index = step_index.unwrap_or(0);
    match StepError::in_group(steps[index].kind(), &results[index]) {
        Some(error) => Err(GroupError { error, step_index, results }),
        None => Ok(results),
    }
}

/// Returns the position of the step that needs the caller's attention, if a single step does.
fn step_at_fault(steps: &[impl OutgoingStep], results: &[StepResult]) -> Option<usize> {
    if let Some(refusal) = &results[0].refusal {
        return refusal.step_index.map(usize::from).filter(|index| *index < steps.len());
    }
    if results[0].status == StepStatus::StepAlreadyBooked {
        return results.iter().position(|result| result.booked);
    }

    // All steps are booked. But a hold may have ended since, or a payment's id may be that of an open hold.
    let errors: Vec<_> =
        steps.iter().zip(results).map(|(step, result)| StepError::in_group(step.kind(), result)).collect();
    let ended = errors.iter().position(|error| matches!(error, Some(StepError::HoldEnded(_))));
    let unpaid = errors.iter().position(|error| matches!(error, Some(StepError::Refused { .. })));
    ended.or(unpaid)
}

impl From<ClientError> for GroupError {
    fn from(error: ClientError) -> GroupError {
        GroupError { error: error.into(), step_index: None, results: Vec::new() }
    }
}

impl fmt::Display for GroupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, None)
    }
}

impl GroupError {
    /// Writes the error's message, in which the account that caused a refusal has this name.
    pub(crate) fn write(&self, f: &mut fmt::Formatter<'_>, account_name: Option<&str>) -> fmt::Result {
        if let Some(index) = self.step_index {
            write!(f, "steps[{index}]: ")?;
        }
        f.write_str(&self.error.describe(account_name))?;
        let booked_count = self.results.iter().filter(|result| result.booked).count();
        if booked_count > 0 {
            write!(f, "; earlier calls have booked {booked_count} of the group's {} steps", self.results.len())?;
        }
        Ok(())
    }
}

impl std::error::Error for GroupError {}
