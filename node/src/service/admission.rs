//! The entry points of admission control, for writes and for reads. `limits.rs` lists the stages of each.

use std::sync::Arc;

use jangbu_ledger::{Author, LEGS_MAX, Step};
use jangbu_proto::{
    Malformed,
    batch::Operation,
    convert::Consistency,
    reason,
    request::{PackedRequest, Priority},
};
use jangbu_raft_store::{Read, StateReader, StoreError};
use tokio::time::timeout_at;

use crate::{
    error::{CallError, writes_suspended},
    group::{
        Group,
        disk_space::Reservation,
        quotas::{QuotaCheck, Refused},
        read_index::{ReadAt, Reader, check_has_state},
    },
    limits::{
        concurrency::{ConcurrencyLimit, Demand, WorkSlot, is_single_control},
        per_identity::{IdentityLimit, OpenCall},
        tenant::{Scope, Tenant},
        tenant_reads::{ReadQueue, TenantReads},
        write_capacity::{QueueSlot, WriteCapacity, queued_bytes},
    },
    process::Process,
    service::call::CallContext,
    telemetry::outcome_labels::WriteOutcome,
};

/// The number of looked-up records that a page of a query counts as. A page has some ten rows, each from the journal.
pub const QUERY_ITEMS: usize = 16;

/// A tenant gets one free lookup for this many events, because Bloom filters mistake some new ids for stored ones:
/// one in 1,000 for each sorted run of ids, and ten billion transfers have fewer than 50 runs.
const EVENTS_PER_FREE_LOOKUP: usize = 16;

/// The most ids that pass without a check against the filters on disk. So few ids share no pages of filters, and cost
/// about the same whether they are new or stored, so a single payment needn't wait for the check.
const UNCHECKED_IDS_MAX: usize = 16;

/// The legs of earlier requests that a reply may repeat without a charge, for each step of its request. For a full
/// request, that is as much as a page of a transaction has.
const FREE_REPEATED_LEGS_PER_STEP: usize = 8;

/// Applies all limits of the node and of one group to clients' calls.
pub struct Admission {
    concurrency: Arc<ConcurrencyLimit>,
    write_capacity: Arc<WriteCapacity>,
    tenant_reads: Arc<TenantReads>,
    long_polls: Arc<IdentityLimit>,
    quotas: Arc<QuotaCheck>,
    reader: Arc<Reader>,
    state: StateReader,
}

/// The capacity that an admitted write holds. Dropping the permit releases it, the last stage first.
pub struct Permit<'a> {
    disk_space: Option<Reservation<'a>>,
    queue_slot: Option<QueueSlot>,
    work_slot: Option<WorkSlot>,
}

impl Permit<'_> {
    /// Takes the write's place in the queue, for the batcher: a queued request may outlive its call.
    pub fn take_queue_slot(&mut self) -> QueueSlot {
        self.queue_slot.take().expect("a write is queued only once")
    }

    /// Returns whether the write has reserved space on a low disk for the splits of its captures.
    pub fn has_reserved_splits(&self) -> bool {
        self.disk_space.as_ref().is_some_and(|reservation| reservation.has_splits)
    }

    /// Stops counting the write against the concurrency limit.
    pub fn end_work(&mut self) {
        self.work_slot = None;
    }
}

/// The estimated cost of a read.
#[derive(Debug, Clone, Copy)]
pub struct ReadCost {
    pub items_count: usize,
    pub source: ReadSource,
}

/// The slowest place that a query may have to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadSource {
    Memory,
    Disk,
}

impl Admission {
    pub fn new(process: &Process, group: &Group) -> Self {
        Self {
            concurrency: process.concurrency.clone(),
            write_capacity: process.write_capacity.clone(),
            tenant_reads: process.tenant_reads.clone(),
            long_polls: process.long_polls.clone(),
            quotas: group.quotas.clone(),
            reader: group.reader.clone(),
            state: group.state.clone(),
        }
    }

    /// Admits a write, or refuses it. May block on the disk, and at a quota on a quorum.
    ///
    /// If only some events exceed a quota or the disk space, they are blanked in `request`, and their statuses are
    /// returned beside the permit. Steps of transactions are removed instead.
    ///
    /// This also sets the request's author. No protocol can omit that, because the batcher needs the permit.
    ///
    /// `steps` are the steps from which `request` was packed, or empty for accounts and transfers.
    pub async fn admit_write(
        &self,
        call: &CallContext,
        request: &mut PackedRequest,
        steps: &[Step],
    ) -> Result<(Permit<'_>, Refused), CallError> {
        request.author = Author::new(call.caller.name()).map_err(Malformed::from)?;
        // The state machine enforces the suspension. This check only keeps the refused requests out of the log.
        if !self.state.read_suspension(|suspension| suspension.allows_write(call.caller.name())) {
            return Err(writes_suspended(call.caller.name()));
        }
        let bytes = queued_bytes(request);
        let demand = Demand::write(request, call.caller.scope());
        let work_slot = self.start_work(call, demand, request.priority, bytes).await?;
        let queue_slot = self.write_capacity.admit(request.priority, bytes)?;

        // Without this exemption, a writer could use up its tenant's lookups and keep out the freeze that stops it.
        let scope = if is_single_control(request) { Scope::AllLedgers } else { call.caller.scope() };
        if let Scope::Tenant(tenant) = scope {
            // Any step may turn out to repeat a key, but the legs of a single step are always free.
            if steps.len() > 1 {
                self.write_capacity.check_repeated_legs_rate(request.priority, tenant)?;
            }
            self.charge_lookups(call, tenant, request, steps).await?;
        }

        let (refused, disk_space) = self.quotas.admit(request, call.deadline).await?;
        if let Some(reason) = refused.first_reason() {
            call.tracked.note_partial_failure(WriteOutcome::of_limit(reason));
        }
        let permit = Permit { disk_space, queue_slot: Some(queue_slot), work_slot: Some(work_slot) };
        Ok((permit, refused))
    }

    /// Admits a read, and runs its query once the replica is fresh enough. A linearizable read blocks on a quorum.
    pub async fn run_read<T>(
        &self,
        call: &CallContext,
        consistency: Consistency,
        cost: ReadCost,
        query: impl Future<Output = Result<Read<T>, StoreError>>,
    ) -> Result<(ReadAt, T), CallError> {
        let scope = call.caller.scope();
        let demand = Demand::read(consistency, scope, cost.items_count);
        // A waiting read has the lowest claim to memory.
        let work_slot = self.start_work(call, demand, Priority::Import, cost.items_count * size_of::<u128>()).await?;
        if consistency != Consistency::Linearizable {
            work_slot.take_turn().await;
        }

        let freshness = self.reader.prepare(consistency, call.deadline).await?;
        // This check comes second, so that a read that a quorum has confirmed waits for the state to arrive.
        check_has_state(&self.state)?;

        // Reads that wait for a quorum don't count against their tenant, because they end together and soon.
        let _tenant_slot = self.tenant_reads.admit(scope)?;
        let result = timeout_at(call.deadline, self.tenant_reads.run(read_queue(scope, cost), query)).await;
        let Read { at, value } = result.map_err(|_| read_timed_out())??;

        // The credential may have expired or been revoked during the waits above.
        call.caller.check_credential()?;
        Ok((self.reader.read_at(&freshness, &at)?, value))
    }

    /// Runs a query for a write that holds its permit. The query waits for its turn, but isn't refused for overload.
    pub async fn run_query<T>(
        &self,
        call: &CallContext,
        cost: ReadCost,
        query: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, CallError> {
        let queue = read_queue(call.caller.scope(), cost);
        let result = timeout_at(call.deadline, self.tenant_reads.run(queue, query)).await;
        let value = result.map_err(|_| read_timed_out())??;
        call.caller.check_credential()?;
        Ok(value)
    }

    /// Returns an error if the write queue would refuse even an empty request of the highest priority.
    pub fn check_write_capacity(&self) -> Result<(), CallError> {
        self.write_capacity.admit(Priority::PostOrVoid, 0)?;
        Ok(())
    }

    /// Counts a long poll against its caller until the result is dropped. Each of its reads is admitted separately.
    pub fn open_long_poll(&self, call: &CallContext) -> Result<OpenCall<'_>, CallError> {
        self.long_polls.acquire(call.caller.identity_key())
    }

    /// Takes a call through the concurrency limit. While it waits, it counts as a write of `priority` and `bytes`.
    async fn start_work(
        &self,
        call: &CallContext,
        demand: Demand,
        priority: Priority,
        bytes: usize,
    ) -> Result<WorkSlot, CallError> {
        if !call.waits_for_capacity && !demand.is_batch() {
            return Ok(self.concurrency.start(demand)?);
        }
        let reserve_memory = || self.write_capacity.admit_waiting(priority, bytes);
        let slot = self.concurrency.start_or_wait(demand, call.deadline, reserve_memory).await?;
        // The credential may have expired or been revoked during the wait.
        call.caller.check_credential()?;
        Ok(slot)
    }

    /// Charges a tenant for the stored ids and timestamps that its request names, which each replica must look up on
    /// disk. Blocks on the disk if the Bloom filters of the ids aren't in memory.
    async fn charge_lookups(
        &self,
        call: &CallContext,
        tenant: Tenant,
        request: &PackedRequest,
        steps: &[Step],
    ) -> Result<(), CallError> {
        let (mut lookups_count, undecided_ids) = match request.operation {
            Operation::CreateAccounts => self.state.disk_lookups(&Vec::from_iter(request.packed.accounts()), &[]),
            Operation::CreateTransfers => self.state.disk_lookups(&[], &Vec::from_iter(request.packed.transfers())),
            // The future is boxed, so that other writes don't carry its state.
            Operation::CreateSteps => (Box::pin(self.step_lookups(call, tenant, steps)).await?, Vec::new()),
        };
        let free_count = request.events_count as usize / EVENTS_PER_FREE_LOOKUP;

        // A request of new ids passes even if its tenant is over the rate, and only the filters show that ids are new.
        if undecided_ids.len() > UNCHECKED_IDS_MAX {
            if lookups_count > free_count {
                // This request is charged whatever the filters say, so it can be refused without reading them.
                self.write_capacity.check_lookup_rate(request.priority, tenant)?;
            }
            // The future is boxed, so that the usual write doesn't carry its state.
            let stored_count = Box::pin(timeout_at(
                call.deadline,
                self.tenant_reads.run(ReadQueue::Tenant(tenant), self.state.count_likely_stored(undecided_ids)),
            ));
            lookups_count += stored_count.await.map_err(|_| read_timed_out())??;
        }
        self.write_capacity.admit_lookups(request.priority, tenant, lookups_count.saturating_sub(free_count))
    }

    /// Returns the lookups that a request's steps are charged. Blocks on the disk if a key may be stored there.
    async fn step_lookups(&self, call: &CallContext, tenant: Tenant, steps: &[Step]) -> Result<usize, CallError> {
        // A few steps needn't wait for their tenant's queries, as a few transfers don't. But a tenant that is over its
        // rate could occupy all read threads with requests that are then refused.
        let must_wait = steps.len() > UNCHECKED_IDS_MAX || self.write_capacity.is_over_lookup_rate(tenant);
        let queue = if must_wait { ReadQueue::Tenant(tenant) } else { ReadQueue::Bypass };
        let counted = timeout_at(call.deadline, self.tenant_reads.run(queue, self.state.step_lookups(steps))).await;
        Ok(counted.map_err(|_| read_timed_out())??)
    }

    /// Charges a tenant for the legs of earlier requests that its reply needs. A small request could otherwise cause
    /// reads of megabytes repeatedly. The request is already committed, so this never fails. Instead, the tenant's
    /// later requests of several steps with the same priority are refused until the debt is paid off.
    ///
    /// The legs of one full step are free, and so are those of a batch of ordinary steps. `legs_count` leaves out the
    /// legs of unchanged retries, which their weight covers.
    pub fn charge_repeated_legs(&self, call: &CallContext, priority: Priority, steps_count: usize, legs_count: usize) {
        let Scope::Tenant(tenant) = call.caller.scope() else { return };
        let free_count = LEGS_MAX.max(steps_count * FREE_REPEATED_LEGS_PER_STEP);
        if legs_count > free_count {
            self.write_capacity.charge_repeated_legs(priority, tenant, legs_count - free_count);
        }
    }
}

/// Returns the queue in which a query waits for its turn.
fn read_queue(scope: Scope, cost: ReadCost) -> ReadQueue {
    if cost.source == ReadSource::Memory {
        return ReadQueue::Bypass;
    }
    match scope {
        Scope::Tenant(tenant) => ReadQueue::Tenant(tenant),
        // A few ids take one visit to the disk, and needn't wait for the scans of other callers.
        Scope::AllLedgers if cost.items_count < QUERY_ITEMS => ReadQueue::Bypass,
        Scope::AllLedgers => ReadQueue::AllLedgers,
    }
}

fn read_timed_out() -> CallError {
    CallError::unavailable(reason::NOT_READY, "the read exceeded its deadline")
}
