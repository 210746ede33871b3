//! The two calls for transactions as the protocol has them: one books steps, and one reads a page of a transaction.
//!
//! Not here: a method for each kind of step, with refusals as errors (`transactions.rs`), and which steps share a
//! request (`step_queues.rs`).

use std::sync::Arc;

use jangbu_ledger::{Name, Step, StepKind, StepResult, TransactionLookup};
use jangbu_proto::{Malformed, jangbu::v1, reason, request::Priority};

use super::{missing, step_queues::StepQueues, streamed, stub};
use crate::{
    AppliedAt, Client, ClientError, Read, RetryTimer, SessionToken,
    attempts::{Kind, TimeLimit},
    endpoints::Endpoint,
    error::EARLIER_ATTEMPT,
    named::{self, LedgerRef, WithName},
    retry::Reply,
};

/// The log position of a request of steps, and the result of each step.
pub(super) type AppliedSteps = (AppliedAt, Vec<WithName<StepResult>>);

/// A numeric or a named step. Both are batched and retried in the same way.
pub(crate) trait OutgoingStep: Clone + Send + Sync + 'static {
    fn kind(&self) -> StepKind;

    fn is_linked(&self) -> bool;

    fn includes_legs(&self) -> bool;

    /// Returns whether the step takes no money but what is held. An overloaded node admits such steps for longest.
    fn only_ends_a_hold(&self) -> bool;

    fn to_wire(&self) -> v1::Step;
}

impl OutgoingStep for Step {
    fn kind(&self) -> StepKind {
        Step::kind(self)
    }

    fn is_linked(&self) -> bool {
        self.linked
    }

    fn includes_legs(&self) -> bool {
        self.include_legs
    }

    fn only_ends_a_hold(&self) -> bool {
        Priority::of_step(self) == Priority::PostOrVoid
    }

    fn to_wire(&self) -> v1::Step {
        v1::Step::from(self)
    }
}

/// What the steps of a call do, which decides their queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// The call has only payments and holds.
    NewWork,
    /// The call has only voids, and captures without sources. A node admits these first.
    EndsHold,
    /// The call has a capture or void, and also takes new money. It is urgent for the client, but not for a node.
    EndsHoldWithNewWork,
    /// The call has a capture or void, and a refund. It is sent directly, because queued refunds can be shed.
    EndsHoldWithRefund,
    /// The call has a refund, which reads the disk, and no capture or void.
    Refund,
}

impl Class {
    pub(super) fn of<S: OutgoingStep>(steps: &[S]) -> Self {
        let ends_hold = steps.iter().any(|step| matches!(step.kind(), StepKind::Capture | StepKind::Void));
        let has_refund = steps.iter().any(|step| step.kind() == StepKind::Refund);
        match (ends_hold, has_refund) {
            (false, false) => Self::NewWork,
            (true, false) if steps.iter().all(S::only_ends_a_hold) => Self::EndsHold,
            (true, false) => Self::EndsHoldWithNewWork,
            (true, true) => Self::EndsHoldWithRefund,
            (false, true) => Self::Refund,
        }
    }
}

/// Steps of transactions. Most applications use these calls through [`Client::transactions`].
impl Client {
    /// Books 1 to [`STEPS_MAX`](crate::STEPS_MAX) steps, and waits for a quorum. Returns a result for each step, in
    /// order. The steps are independent unless they are [linked](Step::linked). Concurrent calls are batched if each
    /// contains a single step, or a single group of up to 16 steps.
    ///
    /// Check each result: a refusal by the ledger's rules isn't an error. Use [`StepError::of`](crate::StepError::of)
    /// to interpret a result.
    ///
    /// After [`ClientError::OutcomeUnknown`], resend the same steps. This never moves money twice.
    pub async fn create_steps(&self, steps: &[Step]) -> Result<Vec<StepResult>, ClientError> {
        let (_, results) = self.create_steps_with_position(steps).await?;
        Ok(results)
    }

    /// Books steps like [`create_steps`](Self::create_steps), and also returns the log position at which they were
    /// applied. After a retry, this is the position of the last attempt.
    pub async fn create_steps_with_position(
        &self,
        steps: &[Step],
    ) -> Result<(AppliedAt, Vec<StepResult>), ClientError> {
        // A malformed step would make the node refuse the other calls of its batch too, and a last step that is linked
        // would join another caller's step.
        Step::validate_request(steps).map_err(|invalid| ClientError::InvalidRequest(invalid.into()))?;
        let (at, results) = self.queue_steps(&self.shared.steps, steps).await?;
        Ok((at, results.into_iter().map(|result| result.value).collect()))
    }

    /// Books steps that were built with [`NamedLedger::step`](crate::NamedLedger::step), like
    /// [`create_steps_with_position`](Self::create_steps_with_position).
    pub async fn create_named_steps(
        &self,
        steps: &[named::Step],
    ) -> Result<(AppliedAt, Vec<WithName<StepResult>>), ClientError> {
        // Only the node can validate the steps. But in a batch, it wouldn't notice a link to another caller's step.
        if steps.last().is_none_or(|last| last.is_linked()) {
            return Err(ClientError::InvalidRequest(Malformed::new("steps", "must end with a step that isn't linked")));
        }
        self.queue_steps(&self.shared.named_steps, steps).await
    }

    async fn queue_steps<S: OutgoingStep>(
        &self,
        queues: &StepQueues<S>,
        steps: &[S],
    ) -> Result<AppliedSteps, ClientError> {
        let mut timer = RetryTimer::start(self.retry_timeout);
        loop {
            match queues.call(self, steps, &timer).await {
                Ok(applied) => return Ok(applied),
                Err(error) => timer.wait_or_give_up(error).await?,
            }
        }
    }

    /// Books steps with one request, and its retries. Unless `kind` is [`Kind::Mixed`], the steps decide the kind.
    pub(super) async fn create_steps_now<S: OutgoingStep>(
        &self,
        kind: Kind,
        steps: &[S],
    ) -> Result<Reply<AppliedSteps>, ClientError> {
        let kind = match kind {
            Kind::Mixed => Kind::Mixed,
            _ if steps.iter().all(S::only_ends_a_hold) => Kind::PostOrVoid,
            _ => Kind::Write,
        };
        let send = |node, limit| streamed::create_steps(node, limit, &self.headers, steps);
        let reply = self.write("CreateTransactionSteps", kind, Vec::new, send).await?;

        let at = reply.value.applied_at.ok_or_else(|| missing("applied_at"))?;
        let results = decode_results(&reply.value.results, steps).map_err(ClientError::InvalidReply)?;
        self.observe(&SessionToken::of_voter(at.log_index));
        Ok(Reply { value: (at, results), in_doubt: reply.in_doubt })
    }

    /// Returns a transaction with one page of its steps. If the transaction doesn't exist, returns the latest refusal
    /// of its payment or hold, if any.
    ///
    /// Pass `None` as `cursor` for the first page, and the previous page's `next` for each subsequent page.
    pub async fn get_transaction(
        &self,
        ledger: u32,
        transaction_id: &Name,
        cursor: Option<u64>,
    ) -> Result<Read<TransactionLookup>, ClientError> {
        let Read { at, value } = self.get_transaction_page(&LedgerRef::Number(ledger), transaction_id, cursor).await?;
        Ok(Read { at, value: value.value })
    }

    pub(crate) async fn get_transaction_page(
        &self,
        ledger: &LedgerRef,
        transaction_id: &Name,
        cursor: Option<u64>,
    ) -> Result<Read<WithName<TransactionLookup>>, ClientError> {
        let send = |node: Arc<Endpoint>, limit: TimeLimit, read| {
            let (ledger, ledger_name) = ledger.to_wire();
            let transaction_id = transaction_id.to_string();
            let message = v1::GetTransactionRequest { ledger, ledger_name, transaction_id, cursor, read };
            let request = self.request(limit, message);
            async move { stub(&node).get_transaction(request).await }
        };
        self.read("GetTransaction", send, |reply| (reply.read_at, decode_lookup(&reply))).await
    }
}

fn decode_results<S: OutgoingStep>(
    results: &[v1::StepResult],
    steps: &[S],
) -> Result<Vec<WithName<StepResult>>, Malformed> {
    if results.len() != steps.len() {
        return Err(Malformed::new("results", format!("contains {} results for {} steps", results.len(), steps.len())));
    }
    results.iter().zip(steps).map(|(result, step)| decode_result(result, step)).collect()
}

fn decode_result(wire: &v1::StepResult, step: &impl OutgoingStep) -> Result<WithName<StepResult>, Malformed> {
    let result = StepResult::try_from(wire)?;
    if step.includes_legs() && result.booked && result.legs.is_empty() {
        return Err(Malformed::new("legs", "are missing, although they were requested and the step is booked"));
    }
    Ok(with_name(result, wire.refusal.as_ref()))
}

fn decode_lookup(reply: &v1::GetTransactionReply) -> Result<WithName<TransactionLookup>, Malformed> {
    let lookup = match (&reply.transaction, &reply.refusal) {
        (Some(transaction), _) => TransactionLookup::Found(transaction.try_into()?),
        (None, Some(refusal)) => TransactionLookup::Refused(refusal.try_into()?),
        (None, None) => TransactionLookup::Absent,
    };
    let refusal_before_void = reply.transaction.as_ref().and_then(|transaction| transaction.refusal.as_ref());
    Ok(with_name(lookup, refusal_before_void.or(reply.refusal.as_ref())))
}

fn with_name<T>(value: T, refusal: Option<&v1::StepRefusal>) -> WithName<T> {
    let account_name = refusal.map(|refusal| refusal.account_name.clone());
    WithName { value, account_name: account_name.filter(|name| !name.is_empty()) }
}

/// Returns the limit, such as a quota, at which the node didn't admit a step.
pub(super) fn limit_of(result: &WithName<StepResult>) -> Option<&'static str> {
    reason::of_not_admitted(result.value.status.code())
}

/// Returns the results, or an error because the node didn't admit steps at a limit, such as a quota. Such a step has no
/// stored refusal, so the rules are the same as for transfers ([`super::check_admitted`]).
pub(super) fn check_admitted(reply: Reply<AppliedSteps>, timer: &RetryTimer) -> Result<AppliedSteps, ClientError> {
    let (_, results) = &reply.value;
    let Some(limit) = results.iter().find_map(limit_of) else { return Ok(reply.value) };
    let error = ClientError::at_limit(limit);
    if reply.in_doubt || timer.is_in_doubt() {
        return Err(ClientError::in_doubt(Vec::new(), EARLIER_ATTEMPT, &error));
    }
    let is_any_admitted = results.iter().any(|result| limit_of(result).is_none());
    if is_any_admitted { Ok(reply.value) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Amount, StepStatus, Steps, TransactionState};

    #[test]
    fn a_booked_result_without_the_requested_legs_is_invalid() {
        let result = StepResult {
            status: StepStatus::Created,
            state: Some(TransactionState::Voided),
            booked: true,
            items: vec![(Name::EMPTY, Amount(5))],
            legs: Vec::new(),
            refusal: None,
            balances: Vec::new(),
        };
        let wire = v1::StepResult::from(&result);
        let steps = Steps::new(1);
        assert_eq!(decode_result(&wire, &steps.void("a").unwrap()).unwrap().value, result);
        assert_eq!(decode_result(&wire, &steps.with_legs().void("a").unwrap()).unwrap_err().field, "legs");
    }
}
