//! The steps of transactions as the bytes of a request.
//!
//! ```text
//! records   nothing, because a step has no fixed size
//! texts     steps_count u8, then each step (`Step::encode`)
//! ```
//!
//! Invariants
//! * Bytes that pass the check hold a [valid](Step::validate_request) request. So no group reaches into the next
//!   request, which may be another caller's.

use bytes::Bytes;
use jangbu_ledger::{InvalidStep, Step};

use super::Packed;
use crate::Malformed;

/// The room that is reserved for a step, which suffices for one item with two splits.
const STEP_BYTES_USUAL: usize = 200;

impl Packed {
    /// Packs the steps of a request. Fails, naming the field, unless they are a valid request.
    pub(crate) fn of_steps(steps: &[Step]) -> Result<Packed, Malformed> {
        Step::validate_request(steps)?;
        let mut bytes = Vec::with_capacity(steps.len() * STEP_BYTES_USUAL);
        bytes.push(steps.len() as u8);
        for step in steps {
            step.encode(&mut bytes);
        }
        Ok(Packed { records: Bytes::new(), texts: bytes.into() })
    }

    /// Returns the number of steps that the bytes claim to hold.
    pub(super) fn steps_count(&self) -> u32 {
        self.texts.first().map_or(0, |count| u32::from(*count))
    }

    /// Decodes the steps of a request. Fails, naming the field, unless they are a valid request.
    pub(crate) fn decode_steps(&self) -> Result<Vec<Step>, Malformed> {
        if !self.records.is_empty() {
            return Err(Malformed::new("records", "must be empty in a request that contains steps"));
        }
        let count = self.steps_count() as usize;
        let mut bytes = self.texts.get(1..).unwrap_or_default();
        let mut steps = Vec::with_capacity(count);
        for index in 0..count {
            steps.push(Step::decode(&mut bytes).map_err(|invalid| malformed_step(index, invalid))?);
        }
        if !bytes.is_empty() {
            return Err(Malformed::new("steps", format!("have {} trailing bytes", bytes.len())));
        }
        Step::validate_groups(&steps)?;
        Ok(steps)
    }
}

fn malformed_step(index: usize, invalid: InvalidStep) -> Malformed {
    Malformed::new(format!("steps[{index}].{}", invalid.field), invalid.reason)
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{Action, Amount, STEPS_MAX, StepOutcome, StepStatus, TransactionState, Transfer};

    use super::*;
    use crate::batch::{Batch, BatchBuilder, EventResult, Operation, Replies, RepliesBuilder};

    fn void(id: &str) -> Step {
        Step::new(1, id.parse().unwrap(), Action::Void)
    }

    /// Returns a body with two steps, and then a transfer.
    fn body() -> Bytes {
        let mut builder = BatchBuilder::new();
        builder.push(Operation::CreateSteps, &Packed::of_steps(&[void("a"), void("b")]).unwrap());
        builder.push(Operation::CreateTransfers, &Packed::of_transfers(&[Transfer::default()]));
        builder.finish(1_000)
    }

    #[test]
    fn each_step_of_a_body_takes_64_nanoseconds() {
        let batch = Batch::parse(body()).unwrap();
        let requests: Vec<_> = batch.stamped(0).map(|(time, request)| (time, request.steps.clone())).collect();
        assert_eq!(requests, [(1_127, vec![void("a"), void("b")]), (1_128, vec![])]);
    }

    #[test]
    fn a_body_with_damaged_steps_is_refused_by_the_field() {
        let refused = |at: usize, value: u8| {
            let mut body = body().to_vec();
            body[at] = value;
            Batch::parse(body.into()).unwrap_err().field
        };
        assert_eq!(refused(20, 1), "body.events_count");
        assert_eq!(refused(32, 1), "body.steps");
        assert_eq!(refused(32, 3), "body.steps[2].bytes");
        assert_eq!(refused(33, 0), "body.steps[0].attempt");
    }

    #[test]
    fn an_invalid_list_of_steps_is_refused_by_the_field() {
        let refused = |steps: &[Step]| Packed::of_steps(steps).unwrap_err().field;
        assert_eq!(refused(&[]), "steps");
        assert_eq!(refused(&vec![void("a"); STEPS_MAX + 1]), "steps");
        assert_eq!(refused(&[void("a"), void("")]), "steps[1].transaction_id");

        let linked = |id| Step { linked: true, ..void(id) };
        assert_eq!(refused(&[void("a"), linked("b")]), "steps[1].linked");
        assert_eq!(refused(&[void("a"), linked("b"), Step { attempt: 2, ..void("c") }]), "steps[2].attempt");
        assert_eq!(refused(&[linked("a"), linked("b"), void("a")]), "steps[2].transaction_id");
        assert!(Packed::of_steps(&[linked("a"), Step { ledger: 2, ..void("a") }, void("a")]).is_ok());
    }

    #[test]
    fn outcomes_and_results_are_passed_on_unchanged() {
        let items = vec![("fare".parse().unwrap(), Amount(20))];
        let outcomes =
            [StepOutcome { status: StepStatus::Exists, state: Some(TransactionState::Voided), record: None, items }];
        let mut builder = RepliesBuilder::new();
        builder.push_steps(100, &outcomes);
        builder.push(101, [EventResult { status: 7, timestamp: 101 }].into_iter());
        let bytes = builder.finish();

        let views = Replies::parse(bytes.clone()).unwrap().into_views();
        assert_eq!(views[0].step_outcomes(), outcomes);
        assert_eq!(views[0].results().len(), 0);
        let mut copy = RepliesBuilder::new();
        for view in &views {
            copy.push_view(view);
        }
        assert_eq!(copy.finish(), bytes);
    }
}
