//! Implements the client operations for transactions: books steps (such as a hold or a capture), and reads a
//! transaction.
//!
//! A request is authorized, admitted and then proposed to Raft. If the response needs the transfers that a step booked
//! (its *legs*), the node waits until its own replica has applied the entry, and then reads them.
//!
//! The state machine's reply contains the amounts of each new step and the position of its legs in the journal, but not
//! the legs themselves. The node therefore reads the legs if the client asked for them. It also reads them when a
//! client retries a step that is already booked, because the amounts must then be computed from the legs.
//!
//! Invariants
//! * A result is never incomplete. If the required legs can't be read, the outcome is reported as unknown.
//! * Admission control never refuses a request after it is committed, because the client would then lose the results of
//!   all its steps.
//! * If the caller doesn't have access to a ledger, transactions in it are reported as not found, without a lookup.

use std::collections::BTreeSet;

use jangbu_ledger::{
    AccountId, Balances, JournalEvent, LegRange, Name, Step, StepKind, StepOutcome, StepRecord, StepResult, StepStatus,
    TransactionLookup, item_amounts,
};
use jangbu_proto::{
    Malformed,
    convert::Consistency,
    request::{PackedRequest, Priority},
};
use jangbu_raft_store::{Read, control::VERSION_WITH_PAID_BY};

use super::{CallContext, LedgerService, only_reply};
use crate::{
    error::CallError,
    group::{read_index::ReadAt, write::EntryReplies},
    service::admission::{QUERY_ITEMS, ReadCost, ReadSource},
};

/// The response to a request of steps that was applied.
#[derive(Debug, Clone)]
pub struct CreatedSteps {
    pub log_index: u64,
    pub term: u64,
    /// The request's log time.
    pub timestamp: u64,
    /// One result for each step, in the request's order. Refused steps have a result, too.
    pub results: Vec<StepResult>,
}

impl LedgerService {
    /// Books 1 to 127 steps. Blocks on a quorum, and perhaps on this replica's progress and on the disk.
    pub async fn create_steps(&self, call: &CallContext, steps: &[Step]) -> Result<CreatedSteps, CallError> {
        let mut request = PackedRequest::of_steps(steps)?;
        call.caller.check_roles(request.roles)?;
        call.caller.check_request(&request.ledgers)?;
        // An older binary can't decode `paid_by`, so it must not reach the log while the cluster can roll back.
        if steps.iter().any(|step| step.paid_by.is_some()) && self.state.version() < VERSION_WITH_PAID_BY {
            Box::pin(self.catch_up(call)).await?;
            self.check_version(VERSION_WITH_PAID_BY, "`paid_by` requires")?;
        }
        self.weigh_holds(steps, &mut request);
        let priority = request.priority;

        // Admission may wait, so the credential is checked again afterwards.
        let (mut permit, refused_steps) = self.admission.admit_write(call, &mut request, steps).await?;
        call.caller.check_credential_for_change(call.deadline).await?;

        let queue_slot = permit.take_queue_slot();
        let EntryReplies { log_index, term, replies } =
            self.batcher.submit(vec![request], queue_slot, call.deadline, call.trace.clone()).await?;
        let reply = only_reply(call, replies)?;
        let timestamp = reply.timestamp;
        let mut outcomes = reply.into_step_outcomes();
        refused_steps.insert_outcomes(&mut outcomes);

        // The steps are decided. Any other error would tell the caller that nothing was done.
        let legs = self.read_legs(call, priority, log_index, steps, &outcomes).await;
        let legs = legs.map_err(|_| CallError::outcome_unknown())?;
        if permit.has_reserved_splits() {
            // Until this replica's journal has the splits, only the permit keeps their space from being offered again.
            let _is_applied = self.applied.reached(log_index, call.deadline).await;
        }
        Ok(CreatedSteps { log_index, term, timestamp, results: results_of(steps, outcomes, legs) })
    }

    /// Adds the holds that captures and voids work on to their request's weight. A hold that is only on disk counts
    /// against its tenant's lookups instead. A hold that this replica hasn't applied yet keeps the default weight.
    fn weigh_holds(&self, steps: &[Step], request: &mut PackedRequest) {
        for step in steps.iter().filter(|step| matches!(step.kind(), StepKind::Capture | StepKind::Void)) {
            if let Some(legs_count) = self.state.opening_legs_in_memory(&step.key()) {
                request.weigh_hold(legs_count);
            }
        }
    }

    /// Returns the legs of each step that needs them. If any does, blocks until the entry `log_index` is applied here.
    async fn read_legs(
        &self,
        call: &CallContext,
        priority: Priority,
        log_index: u64,
        steps: &[Step],
        outcomes: &[StepOutcome],
    ) -> Result<Vec<Vec<JournalEvent>>, CallError> {
        let mut ranges: Vec<LegRange> = Vec::new();
        let mut cost = ReadCost { items_count: 0, source: ReadSource::Memory };
        let mut repeated_count = 0;
        let mut retried = BTreeSet::new();
        for (step, outcome) in steps.iter().zip(outcomes) {
            let Some(range) = legs_to_read(step, outcome) else { continue };
            ranges.push(range);
            cost.items_count += usize::from(range.count);
            if outcome.status == StepStatus::Created {
                continue;
            }
            // The legs of an earlier request may have been flushed, so they wait for their turn as a query does.
            cost.source = ReadSource::Disk;
            // Admission has weighed a retry like its first attempt, so the retry's legs are free, once in a request.
            let is_free = outcome.status == StepStatus::Exists && retried.insert(range.first);
            if !is_free {
                repeated_count += usize::from(range.count);
            }
        }
        if ranges.is_empty() {
            return Ok(Vec::new());
        }

        // Only the outcomes show what the reply repeats: another request may have booked a key after admission.
        self.admission.charge_repeated_legs(call, priority, outcomes.len(), repeated_count);
        if !self.applied.reached(log_index, call.deadline).await {
            return Err(CallError::outcome_unknown());
        }
        self.admission.run_query(call, cost, self.state.step_events(ranges)).await
    }

    /// Returns what a ledger has under a transaction's id. `cursor` is the `next` of the previous page, if any.
    pub async fn get_transaction(
        &self,
        call: &CallContext,
        consistency: Consistency,
        ledger: u32,
        transaction_id: Name,
        cursor: Option<u64>,
    ) -> Result<(ReadAt, TransactionLookup), CallError> {
        if ledger == 0 {
            return Err(Malformed::new("ledger", "must not be zero").into());
        }
        if transaction_id.is_empty() {
            return Err(Malformed::new("transaction_id", "must not be empty").into());
        }

        let query = async {
            if call.caller.includes(ledger) {
                return self.state.get_transaction(ledger, transaction_id, cursor).await;
            }
            // The empty lookup gives the position of the state, which every response has.
            let at = self.state.lookup_accounts(Vec::new()).await?.at;
            Ok(Read { at, value: TransactionLookup::Absent })
        };
        self.read(call, consistency, QUERY_ITEMS, query).await
    }
}

/// Returns the place of a step's legs, if its result can't be built without them.
fn legs_to_read(step: &Step, outcome: &StepOutcome) -> Option<LegRange> {
    let Some(StepRecord::Booked(range)) = outcome.record else { return None };
    let is_repeated = outcome.status != StepStatus::Created;
    (step.include_legs || is_repeated).then_some(range)
}

/// Joins the outcomes of steps with `legs`, which has a list for each step that has [`legs_to_read`].
fn results_of(steps: &[Step], outcomes: Vec<StepOutcome>, legs: Vec<Vec<JournalEvent>>) -> Vec<StepResult> {
    let mut legs = legs.into_iter();
    let mut results = Vec::with_capacity(outcomes.len());
    for (step, outcome) in steps.iter().zip(outcomes) {
        let were_legs_read = legs_to_read(step, &outcome).is_some();
        let StepOutcome { status, state, record, items } = outcome;
        let mut result =
            StepResult { status, state, booked: false, items, legs: Vec::new(), balances: Vec::new(), refusal: None };
        match record {
            Some(StepRecord::Booked(_)) => result.booked = true,
            Some(StepRecord::Refused(refusal)) => result.refusal = Some(refusal),
            None => {}
        }
        if were_legs_read {
            let events = legs.next().expect("each range of legs was read");
            result.items = item_amounts(events.iter().map(|event| &event.transfer));
            if step.include_legs {
                result.balances = balances_after(&events);
                result.legs = events.into_iter().map(|event| event.transfer).collect();
            }
        }
        results.push(result);
    }
    results
}

/// Returns the balances of each account after its last leg among a step's `events`, in the order of the first legs.
fn balances_after(events: &[JournalEvent]) -> Vec<(AccountId, Balances)> {
    let mut balances: Vec<(AccountId, Balances)> = Vec::new();
    for JournalEvent { transfer, debit, credit, .. } in events {
        for (id, side) in [(transfer.debit_account_id, debit), (transfer.credit_account_id, credit)] {
            match balances.iter_mut().find(|(listed, _)| *listed == id) {
                Some((_, earlier)) => *earlier = side.balances,
                None => balances.push((id, side.balances)),
            }
        }
    }
    balances
}
