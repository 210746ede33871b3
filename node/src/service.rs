//! The client operations, whatever the protocol: authorize, admit, then write through the log or read the state.
//!
//! A protocol authenticates the caller, decodes the request and encodes the response (`api` does so for gRPC). What is
//! admitted is a priority and a size, so a protocol that knows them can ask for the permit before it decodes a body.
//!
//! Invariants
//! * A caller changes nothing in a ledger that it wasn't granted, and sees its records as if they didn't exist.
//! * Each event of a write is allowed by a role of its caller, whichever protocol brought it.
//! * A write is queued only if its credential is still valid after its body has arrived and it was admitted.
//! * Once a write is applied, its only error is "outcome unknown".
//! * A read is answered only if its credential is still valid after the state was read.
//!
//! Not here: what a caller may do (`authorization.rs`), what the accounting rules refuse, which is in the replies.

mod change_events;
mod event_status;
mod repeated_chain;
mod single_transfer;

use std::sync::Arc;

use jangbu_ledger::{
    Account, AccountBalance, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Balances, PendingState,
    QueryFilter, TIMESTAMP_MAX, Transfer, TransferId,
};
use jangbu_proto::{
    Malformed,
    batch::{BatchBuilder, Operation, ReplyView},
    convert::{Consistency, PostedBalance, Refusal, TransferDetails},
    identity::{Role, Roles},
    reason,
    request::{PackedRequest, Priority},
};
use jangbu_raft_store::{Page, Read, StateReader, StoreError};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

pub use self::{event_status::EventStatus, single_transfer::CreatedTransfer};
use crate::{
    admission::Admission,
    authorization::Authorization,
    clock_skew::ClockSkew,
    concurrency_limit::{ConcurrencyLimit, Demand, Permit},
    error::CallError,
    group::{
        Group,
        quotas::QuotaCheck,
        read_index::{ReadAt, ReadPermit, Reader, check_has_state},
        write::batcher::Batcher,
    },
    identity_limit::IdentityLimit,
    process::Process,
    tenant_reads::{ALL_LEDGERS, TenantReads},
    traces::TraceContext,
};

/// What a page of a query counts as, in records looked up: some ten rows, each read from the journal.
pub const QUERY_ITEMS: usize = 16;

/// Bloom filters fail to rule out some new ids: one in 1,000 for each run, and ten billion transfers have under 50. A tenant isn't charged for those.
const EVENTS_PER_FREE_LOOKUP: usize = 16;

/// So few ids share no pages of filters on disk, and cost about as much new as stored: a payment needn't wait to be told apart.
const UNCHECKED_IDS_MAX: usize = 16;

#[derive(Clone)]
pub struct LedgerService {
    admission: Arc<Admission>,
    concurrency: Arc<ConcurrencyLimit>,
    tenant_reads: Arc<TenantReads>,
    batcher: Batcher,
    quotas: Arc<QuotaCheck>,
    reader: Arc<Reader>,
    state: StateReader,
    long_polls: Arc<IdentityLimit>,
    clock: Arc<ClockSkew>,
    /// Ends long polls when the node stops.
    stop: CancellationToken,
}

/// The response to a request that was applied. Refused events are in the reply, too.
#[derive(Debug, Clone)]
pub struct Created {
    pub log_index: u64,
    pub term: u64,
    pub reply: ReplyView,
    operation: Operation,
}

impl Created {
    /// One per event, in the request's order.
    pub fn outcomes(&self) -> Vec<EventOutcome> {
        let status = |code| EventStatus::from_code(self.operation, code);
        self.reply
            .results()
            .map(|result| EventOutcome { status: status(result.status), timestamp: result.timestamp })
            .collect()
    }
}

/// The result of one event, whichever kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventOutcome {
    pub status: EventStatus,
    pub timestamp: u64,
}

impl EventOutcome {
    /// Whether the event stands in the ledger, by this request or an earlier one.
    pub fn stands(&self) -> bool {
        self.status.is_created() || self.status.existed_already()
    }
}

/// On whose behalf a call is made, and when it must be answered.
pub struct CallContext {
    pub caller: Authorization,
    pub deadline: Instant,
    pub trace: TraceContext,
    /// Whether it waits for a moment before it is refused for overload ([`ConcurrencyLimit::start_or_wait`]).
    pub waits_for_capacity: bool,
}

impl LedgerService {
    pub fn new(process: &Process, group: &Group) -> Self {
        Self {
            admission: process.admission.clone(),
            concurrency: process.concurrency.clone(),
            tenant_reads: process.tenant_reads.clone(),
            batcher: group.batcher.clone(),
            quotas: group.quotas.clone(),
            reader: group.reader.clone(),
            state: group.state.clone(),
            long_polls: process.long_polls.clone(),
            clock: process.clock_skew.clone(),
            stop: process.clients.stop.clone(),
        }
    }

    /// Refuses a write that would be refused whatever its priority, for protocols that can ask before they read a body.
    pub fn check_capacity(&self) -> Result<(), CallError> {
        self.admission.admit(Priority::Finish, None, 0).map(drop)
    }

    /// Creates accounts or transfers. Blocks on a quorum; for a linked chain that is sent again, twice.
    pub async fn create(&self, call: &CallContext, mut request: PackedRequest) -> Result<Created, CallError> {
        call.caller.check_roles(request.roles)?;
        call.caller.check_request(&request.ledgers)?;
        let started = self.start(call, Demand::write(&request)).await?;
        let tenant = call.caller.tenant().filter(|_| !is_one_control(&request));
        let permit = self.admission.admit(request.priority, tenant, BatchBuilder::bytes_of(request.packed.bytes()))?;
        if let Some(tenant) = tenant {
            self.admit_lookups(call, tenant, &request).await?;
        }
        let (operation, packed) = (request.operation, request.packed.clone());
        let outcome_unknown = || CallError::OutcomeUnknown { ids: packed.ids().collect() };
        let (refused, _reservation) = self.quotas.admit(&mut request, call.deadline).await?;
        call.caller.check_credential_for_change(call.deadline).await?;
        let applied = self.batcher.submit(vec![request], permit, call.deadline, call.trace.clone()).await;
        let applied = applied.map_err(|error| match error {
            CallError::OutcomeUnknown { .. } => outcome_unknown(),
            error => error,
        })?;
        let mut reply = refused.mark(applied.replies.into_iter().next().expect("one request, one reply"));
        if repeated_chain::has_failed_chain(&reply) {
            // The lookup is admitted by itself. Boxed, so that the usual write doesn't carry its state.
            drop(started);
            let corrected = Box::pin(self.correct_repeated_chains(call, operation, &packed, reply)).await;
            reply = corrected.map_err(|_| outcome_unknown())?;
        }
        Ok(Created { log_index: applied.log_index, term: applied.term, reply, operation })
    }

    /// Charges a tenant for the stored ids and timestamps that its request names. Blocks on the disk where the filters of ids
    /// aren't in memory.
    async fn admit_lookups(&self, call: &CallContext, tenant: u32, request: &PackedRequest) -> Result<(), CallError> {
        let (mut count, undecided) = match request.operation {
            Operation::CreateAccounts => self.state.disk_lookups(&Vec::from_iter(request.packed.accounts()), &[]),
            Operation::CreateTransfers => self.state.disk_lookups(&[], &Vec::from_iter(request.packed.transfers())),
        };
        let free = request.events_count as usize / EVENTS_PER_FREE_LOOKUP;
        if undecided.len() > UNCHECKED_IDS_MAX {
            // Only the filters can tell new ids, which pass in debt too; they can't save a request that is charged already.
            if count > free {
                self.admission.check_debt(request.priority, tenant)?;
            }
            // Boxed, so that the usual write doesn't carry its state.
            let stored = Box::pin(timeout_at(
                call.deadline,
                self.tenant_reads.run(Some(tenant), self.state.count_likely_stored(undecided)),
            ));
            count += stored.await.map_err(|_| slow())??;
        }
        self.admission.admit_lookups(request.priority, tenant, count.saturating_sub(free))
    }

    pub async fn lookup_accounts(
        &self,
        call: &CallContext,
        consistency: Consistency,
        ids: Vec<AccountId>,
    ) -> Result<(ReadAt, Vec<Account>), CallError> {
        let count = ids.len();
        let (at, mut accounts) = self.read_unqueued(call, consistency, count, self.state.lookup_accounts(ids)).await?;
        accounts.retain(|account| call.caller.includes(account.ledger));
        Ok((at, accounts))
    }

    pub async fn lookup_transfers(
        &self,
        call: &CallContext,
        consistency: Consistency,
        ids: Vec<TransferId>,
    ) -> Result<(ReadAt, Vec<Transfer>), CallError> {
        let count = ids.len();
        let (at, mut transfers) = self.read(call, consistency, count, self.state.lookup_transfers(ids)).await?;
        transfers.retain(|transfer| call.caller.includes(transfer.ledger));
        Ok((at, transfers))
    }

    /// A refusal that names no ledger is only for callers with all ledgers.
    pub async fn lookup_refusals(
        &self,
        call: &CallContext,
        consistency: Consistency,
        ids: Vec<TransferId>,
    ) -> Result<(ReadAt, Vec<Refusal>), CallError> {
        let count = ids.len();
        let (at, mut refusals) = self.read(call, consistency, count, self.state.lookup_refusals(ids)).await?;
        let is_granted = |refusal: &Refusal| call.caller.includes(refusal.transfer.ledger);
        refusals.retain(is_granted);
        refusals.iter_mut().for_each(|refusal| refusal.chain.retain(is_granted));
        Ok((at, refusals))
    }

    /// Returns a page of an account's transfers, or `None` if there is no such account.
    pub async fn get_account_transfers(
        &self,
        call: &CallContext,
        consistency: Consistency,
        filter: AccountFilter,
    ) -> Result<(ReadAt, Option<Page<Transfer>>), CallError> {
        let query = self.state.get_account_transfers(filter);
        self.read(call, consistency, QUERY_ITEMS, self.of_granted_account(&call.caller, filter.account_id, query)).await
    }

    /// Returns a page of an account's transfers, each with the account's balances right after it, or `None` if there is
    /// no such account.
    pub async fn get_statement(
        &self,
        call: &CallContext,
        consistency: Consistency,
        filter: AccountFilter,
    ) -> Result<(ReadAt, Option<Page<(Transfer, Balances)>>), CallError> {
        let query = self.state.get_account_statement(filter);
        self.read(call, consistency, QUERY_ITEMS, self.of_granted_account(&call.caller, filter.account_id, query)).await
    }

    /// The posted sums of an account after its transfers with a timestamp up to `time`, which must be past. `None`: the
    /// account didn't exist then.
    pub async fn get_balance_at(
        &self,
        call: &CallContext,
        consistency: Consistency,
        id: AccountId,
        time: u64,
    ) -> Result<(ReadAt, Option<PostedBalance>), CallError> {
        if time == 0 {
            return Err(Malformed::new("at", "must be set, to a time after the start of 1970").into());
        }
        // Before the read: a time that passes during it is later than the state that it sees.
        let now = self.clock.timestamp();
        let (at, balance) = self.read(call, consistency, QUERY_ITEMS, self.balance_at(&call.caller, id, time)).await?;
        // The log's time stands still in an idle cluster, and may be ahead of this node's clock in a busy one.
        if time > at.timestamp {
            let now = now.ok_or_else(|| CallError::unavailable(reason::NOT_READY, "this node's clock is wrong"))?;
            if time >= now {
                return Err(Malformed::new("at", format!("must be past: the cluster's clock is at {now}")).into());
            }
        }
        Ok((at, balance))
    }

    /// Reads the newest row of the statement up to `time`. Imported transfers are in the order of their timestamps too.
    async fn balance_at(
        &self,
        caller: &Authorization,
        account_id: AccountId,
        time: u64,
    ) -> Result<Read<Option<PostedBalance>>, StoreError> {
        let Read { at, value: found } = self.granted_account(caller, account_id).await?;
        if found.is_none_or(|account| account.timestamp > time) {
            return Ok(Read { at, value: None });
        }
        let flags = AccountFilterFlags::DEBITS.with(AccountFilterFlags::CREDITS).with(AccountFilterFlags::REVERSED);
        let timestamp_max = time.min(TIMESTAMP_MAX);
        let filter = AccountFilter { account_id, timestamp_max, limit: 1, flags, ..AccountFilter::default() };
        // Every row matches, so an empty page is the end.
        let Read { at, value: page } = self.state.get_account_statement(filter).await?;
        let Balances { debits_posted, credits_posted, .. } =
            page.items.first().map(|(_, after)| *after).unwrap_or_default();
        Ok(Read { at, value: Some(PostedBalance { debits_posted, credits_posted }) })
    }

    /// A transfer and what became of it: the outcome of a pending one, the refunds of a refundable one.
    pub async fn get_transfer(
        &self,
        call: &CallContext,
        consistency: Consistency,
        id: TransferId,
    ) -> Result<(ReadAt, Option<TransferDetails>), CallError> {
        let details = self.state.transfer_details(id, |ledger| call.caller.includes(ledger));
        let (at, mut found) = self.read(call, consistency, 1, details).await?;
        // What is due can't be posted any more, whether or not the ledger has released it yet.
        if let Some(TransferDetails { transfer: pending, outcome: Some(outcome), .. }) = &mut found
            && outcome.state == PendingState::Open
            && pending.expires_at().is_some_and(|expires_at| expires_at <= at.timestamp)
        {
            outcome.state = PendingState::Expired;
        }
        Ok((at, found))
    }

    /// Returns a page of an account's balances after each of its transfers, or `None` if there is no such account.
    /// Refuses an account without the flag `history`.
    pub async fn get_account_balances(
        &self,
        call: &CallContext,
        consistency: Consistency,
        filter: AccountFilter,
    ) -> Result<(ReadAt, Option<Page<AccountBalance>>), CallError> {
        let query = self.of_granted_account(&call.caller, filter.account_id, self.state.get_account_balances(filter));
        let (at, page) = self.read(call, consistency, QUERY_ITEMS, query).await?;
        if page.is_some() {
            // The flag never changes, so it may be read from a later state than the page.
            let account = self.granted_account(&call.caller, filter.account_id).await?.value;
            if account.is_some_and(|account| !account.flags.contains(AccountFlags::HISTORY)) {
                return Err(Malformed::new("filter.account_id", "must name an account with the flag `history`").into());
            }
        }
        Ok((at, page))
    }

    pub async fn query_accounts(
        &self,
        call: &CallContext,
        consistency: Consistency,
        filter: QueryFilter,
    ) -> Result<(ReadAt, Vec<Account>), CallError> {
        call.caller.check_query(filter.ledger)?;
        // The index by reference is on the disk.
        let queue = (!filter.reference.is_empty()).then(|| queue_of(call));
        let query = self.tenant_reads.run(queue, self.state.query_accounts(filter));
        self.read_unqueued(call, consistency, QUERY_ITEMS, query).await
    }

    pub async fn query_transfers(
        &self,
        call: &CallContext,
        consistency: Consistency,
        filter: QueryFilter,
    ) -> Result<(ReadAt, Page<Transfer>), CallError> {
        call.caller.check_query(filter.ledger)?;
        self.read(call, consistency, QUERY_ITEMS, self.state.query_transfers(filter)).await
    }

    /// Returns an account, if it exists in a ledger that the caller was granted.
    async fn granted_account(
        &self,
        caller: &Authorization,
        id: AccountId,
    ) -> Result<Read<Option<Account>>, StoreError> {
        let Read { at, value: found } = self.state.lookup_accounts(vec![id]).await?;
        Ok(Read { at, value: found.into_iter().find(|account| caller.includes(account.ledger)) })
    }

    /// Runs a query of one account, or returns `None` if the account doesn't exist in a ledger that the caller was
    /// granted. The query doesn't run then, because even an empty page has a cursor that would reveal the account.
    async fn of_granted_account<T>(
        &self,
        caller: &Authorization,
        id: AccountId,
        query: impl Future<Output = Result<Read<Page<T>>, StoreError>>,
    ) -> Result<Read<Option<Page<T>>>, StoreError> {
        let account = self.granted_account(caller, id).await?;
        if account.value.is_none() {
            return Ok(Read { at: account.at, value: None });
        }
        let Read { at, value: page } = query.await?;
        Ok(Read { at, value: Some(page) })
    }

    async fn start(&self, call: &CallContext, demand: Demand) -> Result<Permit, CallError> {
        Ok(match call.waits_for_capacity {
            true => self.concurrency.start_or_wait(demand, call.deadline).await?,
            false => self.concurrency.start(demand)?,
        })
    }

    /// Admits a read of so many items, and waits until the state here is fresh enough. Linearizable reads block on a quorum.
    async fn start_read(
        &self,
        call: &CallContext,
        consistency: Consistency,
        items_count: usize,
    ) -> Result<(Permit, ReadPermit, Option<OwnedSemaphorePermit>), CallError> {
        let started = self.start(call, Demand::read(consistency, call.caller.own_ledger(), items_count)).await?;
        if consistency != Consistency::Linearizable {
            started.take_turn().await;
        }
        let permit = self.reader.prepare(consistency, call.deadline).await?;
        // After the round: a read that a quorum confirms waits for the state to arrive.
        check_has_state(&self.state)?;
        // Only now: a tenant's reads that wait for a round may take all slots, as they free them together and soon.
        Ok((started, permit, self.tenant_reads.admit(call.caller.tenant())?))
    }

    /// The same, and runs a query that can go to the disk.
    fn read<T>(
        &self,
        call: &CallContext,
        consistency: Consistency,
        items_count: usize,
        query: impl Future<Output = Result<Read<T>, StoreError>>,
    ) -> impl Future<Output = Result<(ReadAt, T), CallError>> {
        // A few ids take one visit to the disk, and needn't wait for the scans of other callers of all ledgers.
        let queue = Some(queue_of(call)).filter(|queue| *queue != ALL_LEDGERS || items_count >= QUERY_ITEMS);
        self.read_unqueued(call, consistency, items_count, self.tenant_reads.run(queue, query))
    }

    /// Admits a read and runs its query outside the tenant's queue, which suits accounts: they are all in memory.
    async fn read_unqueued<T>(
        &self,
        call: &CallContext,
        consistency: Consistency,
        items_count: usize,
        query: impl Future<Output = Result<Read<T>, StoreError>>,
    ) -> Result<(ReadAt, T), CallError> {
        let (_started, permit, _of_tenant) = self.start_read(call, consistency, items_count).await?;
        let Read { at, value } = timeout_at(call.deadline, query).await.map_err(|_| slow())??;
        call.caller.check_credential()?;
        Ok((self.reader.read_at(&permit, &at)?, value))
    }
}

fn queue_of(call: &CallContext) -> u32 {
    call.caller.tenant().unwrap_or(ALL_LEDGERS)
}

/// Such a request is exempt from its tenant's limits of bytes and lookups, or a writer could keep out the freeze that stops it.
fn is_one_control(request: &PackedRequest) -> bool {
    request.events_count == 1 && !request.roles.has_any_of(Roles::of([Role::Writer]))
}

fn slow() -> CallError {
    CallError::unavailable(reason::NOT_READY, "the read exceeded its deadline")
}
