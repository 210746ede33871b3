//! The protocol-independent implementation of the client operations: authorizes and admits each call, and then writes
//! through the Raft log or reads the state.
//!
//! The gRPC and HTTP layers (`api`) authenticate the caller, decode the request and encode the response.
//!
//! Invariants
//! * A caller can change only the ledgers to which it has access. Records in other ledgers appear not to exist.
//! * The caller must have a role that permits each account or transfer in its write, whichever protocol it uses.
//! * A write is queued only if the caller's credential is still valid after the request has been fully received and
//!   admitted.
//! * Once a write is executed, the only error that it can return is "outcome unknown".
//! * A read returns its result only if the caller's credential is still valid after the state has been read.
//!
//! Not here: what a caller may do (`authorization.rs`), which calls are admitted (`limits.rs`), the accounting rules
//! (`ledger`).

mod account_list;
pub mod admission;
pub mod call;
mod change_events;
mod event_status;
mod ledgers;
mod naming;
mod opening;
mod repeated_chain;
mod single_transfer;
mod statement;
mod transactions;

use std::sync::Arc;

use jangbu_ledger::{
    Account, AccountBalance, AccountFilter, AccountFilterFlags, AccountFlags, AccountId, Balances, PendingState,
    QueryFilter, TIMESTAMP_MAX, Transfer, TransferId,
};
use jangbu_proto::{
    Malformed,
    batch::{Operation, ReplyView},
    convert::{Consistency, PostedBalance, Refusal, TransferDetails},
    reason,
    request::PackedRequest,
};
use jangbu_raft_store::{Page, Read, StateReader, StoreError, blocking::READ_THREADS};
use tokio_util::sync::CancellationToken;

pub use self::{
    account_list::AccountListQuery,
    event_status::EventStatus,
    ledgers::Resolved,
    naming::Namer,
    single_transfer::CreatedTransfer,
    statement::{StatementAccount, StatementQuery},
    transactions::CreatedSteps,
};
pub use crate::service::call::CallContext;
use crate::{
    auth::authorization::Authorization,
    clock::skew::ClockSkew,
    error::{CallError, writes_suspended},
    group::{
        Group,
        applied_index::AppliedIndex,
        read_index::{ReadAt, Reader},
        write::batcher::Batcher,
    },
    limits::tenant::Scope,
    process::Process,
    service::admission::{Admission, QUERY_ITEMS, ReadCost, ReadSource},
};

/// The operations that clients can call on one group.
#[derive(Clone)]
pub struct LedgerService {
    admission: Arc<Admission>,
    batcher: Batcher,
    applied: AppliedIndex,
    reader: Arc<Reader>,
    state: StateReader,
    clock: Arc<ClockSkew>,
    /// This token is cancelled when the node stops, which ends the long polls.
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
    /// Returns the outcome of each event, in the request's order.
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
    /// Returns whether the event's record exists in the ledger, created by this request or by an earlier one.
    pub fn exists(&self) -> bool {
        self.status.is_created() || self.status.existed_already()
    }
}

/// Returns the reply to a call's only request. Fails if the request wasn't executed, because a suspension precedes it
/// in the log.
fn only_reply(call: &CallContext, replies: Vec<ReplyView>) -> Result<ReplyView, CallError> {
    let reply = replies.into_iter().next().expect("one request, one reply");
    if reply.is_suspended() { Err(writes_suspended(call.caller.name())) } else { Ok(reply) }
}

impl LedgerService {
    pub fn new(process: &Process, group: &Group) -> Self {
        Self {
            admission: Arc::new(Admission::new(process, group)),
            batcher: group.batcher.clone(),
            applied: group.applied.clone(),
            reader: group.reader.clone(),
            state: group.state.clone(),
            clock: process.clock_skew.clone(),
            stop: process.clients.stop.clone(),
        }
    }

    /// Refuses a write that would be refused whatever its priority, for protocols that can ask before they read a body.
    pub fn check_capacity(&self) -> Result<(), CallError> {
        self.admission.check_write_capacity()
    }

    /// Creates accounts or transfers. Blocks on a quorum, and does so twice for a linked chain that is sent again.
    pub async fn create(&self, call: &CallContext, mut request: PackedRequest) -> Result<Created, CallError> {
        // Authorize.
        call.caller.check_roles(request.roles)?;
        call.caller.check_request(&request.ledgers)?;

        // Admission may blank events in the request, so the events are kept as they were sent.
        let operation = request.operation;
        let sent = request.packed.clone();
        let outcome_unknown = || CallError::OutcomeUnknown { ids: sent.ids().collect() };

        // Admit. That may wait, so the credential is checked again afterwards.
        let (mut permit, refused_events) = self.admission.admit_write(call, &mut request, &[]).await?;
        call.caller.check_credential_for_change(call.deadline).await?;

        // Propose.
        let queue_slot = permit.take_queue_slot();
        let applied = match self.batcher.submit(vec![request], queue_slot, call.deadline, call.trace.clone()).await {
            Ok(applied) => applied,
            Err(CallError::OutcomeUnknown { .. }) => return Err(outcome_unknown()),
            Err(error) => return Err(error),
        };

        // Respond.
        let ledger_reply = only_reply(call, applied.replies)?;
        let mut reply = refused_events.mark(ledger_reply);
        if repeated_chain::has_failed_chain(&reply) {
            // The correction's lookup is admitted as a read, and the call must not count twice.
            permit.end_work();
            // The future is boxed, so that the usual write doesn't carry its state.
            let corrected = Box::pin(self.correct_repeated_chains(call, operation, &sent, reply)).await;
            reply = corrected.map_err(|_| outcome_unknown())?;
        }
        Ok(Created { log_index: applied.log_index, term: applied.term, reply, operation })
    }

    /// Returns the accounts with these ids that exist in the caller's ledgers.
    pub async fn lookup_accounts(
        &self,
        call: &CallContext,
        consistency: Consistency,
        ids: Vec<AccountId>,
    ) -> Result<(ReadAt, Vec<Account>), CallError> {
        let cost = ReadCost { items_count: ids.len(), source: ReadSource::Memory };
        let (at, mut accounts) =
            self.admission.run_read(call, consistency, cost, self.state.lookup_accounts(ids)).await?;
        accounts.retain(|account| call.caller.includes(account.ledger));
        Ok((at, accounts))
    }

    /// Returns the transfers with these ids that exist in the caller's ledgers.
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

    /// Returns the recorded refusals of these transfer ids in the caller's ledgers. A refusal that names no ledger is
    /// shown only to callers of all ledgers.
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
        for refusal in &mut refusals {
            refusal.chain.retain(is_granted);
        }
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

    /// Returns a page of transfers for each filter, all from the same state. An absent account has an empty page.
    /// The batch is admitted once, at the cost of all its queries. Each filter must ask for the newest transfers.
    pub async fn batch_get_account_transfers(
        &self,
        call: &CallContext,
        consistency: Consistency,
        filters: Vec<AccountFilter>,
    ) -> Result<(ReadAt, Vec<Page<Transfer>>), CallError> {
        let items_count = filters.len() * QUERY_ITEMS;
        let parallel_max = match call.caller.scope() {
            // The batch takes one turn in its tenant's queue, so it may occupy only one read thread.
            Scope::Tenant(_) => 1,
            Scope::AllLedgers => READ_THREADS,
        };
        let query =
            self.state.batch_get_account_transfers(filters, parallel_max, |ledger| call.caller.includes(ledger));
        self.read(call, consistency, items_count, query).await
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

    /// Returns an account's posted sums after its transfers with a timestamp up to `time`, which must be in the past.
    /// Returns `None` if the account didn't exist at that time.
    pub async fn get_balance_at(
        &self,
        call: &CallContext,
        consistency: Consistency,
        id: AccountId,
        time: u64,
    ) -> Result<(ReadAt, Option<PostedBalance>), CallError> {
        if time == 0 {
            return Err(Malformed::new("at", "must be set to a time after the start of 1970").into());
        }
        // The clock is read first: a time that passes during the read is later than the state that the read sees.
        let now = self.clock.timestamp();
        let (at, balance) = self.read(call, consistency, QUERY_ITEMS, self.balance_at(&call.caller, id, time)).await?;
        // The log's time stops in an idle cluster, and may be ahead of this node's clock in a busy one.
        if time > at.timestamp {
            let now = now.ok_or_else(|| CallError::unavailable(reason::NOT_READY, "this node's clock is wrong"))?;
            if time >= now {
                return Err(
                    Malformed::new("at", format!("must be in the past: the current cluster time is {now}")).into()
                );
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

    /// Returns a transfer with its outcome if it is a pending transfer, and with its refunds if it is refundable.
    pub async fn get_transfer(
        &self,
        call: &CallContext,
        consistency: Consistency,
        id: TransferId,
    ) -> Result<(ReadAt, Option<TransferDetails>), CallError> {
        let details = self.state.transfer_details(id, |ledger| call.caller.includes(ledger));
        let (at, mut found) = self.read(call, consistency, 1, details).await?;
        // A pending transfer that is due can't be posted any more, whether or not the ledger has released it yet.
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
                return Err(
                    Malformed::new("filter.account_id", "must refer to an account with the `history` flag").into()
                );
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
        // Accounts are in memory, but their index by reference is on the disk.
        let source = if filter.reference.is_empty() { ReadSource::Memory } else { ReadSource::Disk };
        let cost = ReadCost { items_count: QUERY_ITEMS, source };
        self.admission.run_read(call, consistency, cost, self.state.query_accounts(filter)).await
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

    /// Admits a read of `items_count` records, and runs its query, which may go to the disk.
    fn read<T>(
        &self,
        call: &CallContext,
        consistency: Consistency,
        items_count: usize,
        query: impl Future<Output = Result<Read<T>, StoreError>>,
    ) -> impl Future<Output = Result<(ReadAt, T), CallError>> {
        let cost = ReadCost { items_count, source: ReadSource::Disk };
        self.admission.run_read(call, consistency, cost, query)
    }
}
