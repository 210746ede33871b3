//! The `jangbu.v1.Ledger` gRPC service: decodes requests, calls the [`LedgerService`] and encodes its responses.
//!
//! Not here: what the operations do (`service.rs`), the streams (`ledger/submit.rs`, `ledger/histories.rs`).

mod histories;
mod names;
mod submit;

use std::{sync::Arc, time::Duration};

use futures_util::stream::BoxStream;
use jangbu_ledger::{AccountId, TransferId};
use jangbu_proto::{
    Malformed,
    convert::{self, consistency},
    jangbu::v1::{self, ledger_server::Ledger},
    names::NamedAccount,
};
use jangbu_transport::ConnectionInfo;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use self::names::AddNames;
use super::{
    LIMIT_DEFAULT,
    authentication::authorization_of,
    deadline,
    status::{span_error, to_status},
};
use crate::{
    auth::{
        authorization::Authorization,
        operations::{self, Operation},
    },
    error::CallError,
    group::{
        outcomes::{Outcomes, TrackedCall},
        read_index::ReadAt,
    },
    process::Process,
    service::{
        AccountListQuery, CallContext, Created, CreatedSteps, CreatedTransfer, LedgerService, Resolved,
        StatementAccount, StatementQuery,
    },
    telemetry::traces::Parent,
};

#[derive(Clone)]
pub struct LedgerApi {
    pub process: Arc<Process>,
    pub service: LedgerService,
    pub outcomes: Arc<Outcomes>,
}

/// What the headers of a stream say about all its requests.
struct StreamCaller {
    authorization: Authorization,
    parent: Parent,
    connection: ConnectionInfo,
}

#[tonic::async_trait]
impl Ledger for LedgerApi {
    type BatchGetAccountTransfersStream = BoxStream<'static, Result<v1::BatchGetAccountTransfersReply, Status>>;
    type SubmitStream = BoxStream<'static, Result<v1::SubmitReply, Status>>;

    async fn create_accounts(
        &self,
        request: Request<v1::CreateAccountsRequest>,
    ) -> Result<Response<v1::CreateAccountsReply>, Status> {
        let work = async |call: CallContext, asked: v1::CreateAccountsRequest| {
            let request = converted(asked, convert::pack_accounts)?;
            let created = self.service.create(&call, request).await?;
            Ok(convert::create_accounts_reply(applied_at(&created), &created.reply))
        };
        self.answer(&operations::CREATE_ACCOUNTS, request, work).await
    }

    async fn create_transfers(
        &self,
        request: Request<v1::CreateTransfersRequest>,
    ) -> Result<Response<v1::CreateTransfersReply>, Status> {
        let work = async |call: CallContext, asked: v1::CreateTransfersRequest| {
            let request = converted(asked, convert::pack_transfers)?;
            let created = self.service.create(&call, request).await?;
            Ok(convert::create_transfers_reply(applied_at(&created), &created.reply))
        };
        self.answer(&operations::CREATE_TRANSFERS, request, work).await
    }

    async fn create_transfer(
        &self,
        request: Request<v1::CreateTransferRequest>,
    ) -> Result<Response<v1::CreateTransferReply>, Status> {
        let work = async |call: CallContext, asked: v1::CreateTransferRequest| {
            let request = converted(asked, convert::pack_transfer)?;
            let CreatedTransfer { created, amount } = self.service.create_transfer(&call, request).await?;
            Ok(convert::create_transfer_reply(applied_at(&created), &created.reply, amount))
        };
        self.answer(&operations::CREATE_TRANSFER, request, work).await
    }

    async fn create_transaction_steps(
        &self,
        request: Request<v1::CreateTransactionStepsRequest>,
    ) -> Result<Response<v1::CreateTransactionStepsReply>, Status> {
        let work =
            async |call: CallContext, asked: v1::CreateTransactionStepsRequest| self.create_steps(&call, asked).await;
        self.answer(&operations::CREATE_TRANSACTION_STEPS, request, work).await
    }

    async fn get_transaction(
        &self,
        request: Request<v1::GetTransactionRequest>,
    ) -> Result<Response<v1::GetTransactionReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetTransactionRequest| {
            let consistency = consistency(asked.read.as_ref())?;
            let id = convert::name_from_wire("transaction_id", &asked.transaction_id)?;
            let ledger = self.service.resolve_ledger(&call, "ledger_name", asked.ledger, &asked.ledger_name).await?;
            let (at, lookup) = self.service.get_transaction(&call, consistency, ledger, id, asked.cursor).await?;
            Ok(self.with_names(&call.caller, convert::transaction_reply(at.into(), &lookup)))
        };
        self.answer(&operations::GET_TRANSACTION, request, work).await
    }

    async fn list_ledgers(
        &self,
        request: Request<v1::ListLedgersRequest>,
    ) -> Result<Response<v1::ListLedgersReply>, Status> {
        let work = async |call: CallContext, asked: v1::ListLedgersRequest| {
            let (at, ledgers) = self.service.list_ledgers(&call, consistency(asked.read.as_ref())?).await?;
            Ok(v1::ListLedgersReply { read_at: Some(at.into()), ledgers })
        };
        self.answer(&operations::LIST_LEDGERS, request, work).await
    }

    async fn get_named_account(
        &self,
        request: Request<v1::GetNamedAccountRequest>,
    ) -> Result<Response<v1::GetNamedAccountReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetNamedAccountRequest| {
            let consistency = consistency(asked.read.as_ref())?;
            let named = self.resolve_account(&call, asked.account).await?;
            let (at, account) = self.service.get_named_account(&call, consistency, &named).await?;
            let account = Some(convert::account_to_wire(&account));
            Ok(self.with_names(&call.caller, v1::GetNamedAccountReply { read_at: Some(at.into()), account }))
        };
        self.answer(&operations::GET_NAMED_ACCOUNT, request, work).await
    }

    async fn open_named_account(
        &self,
        request: Request<v1::OpenNamedAccountRequest>,
    ) -> Result<Response<v1::OpenNamedAccountReply>, Status> {
        let work = async |call: CallContext, asked: v1::OpenNamedAccountRequest| {
            let named = self.resolve_account(&call, asked.account).await?;
            let created = self.service.open_named_account(&call, &named).await?;
            let mut reply = convert::create_accounts_reply(applied_at(&created), &created.reply);
            let account_id = convert::u128_to_wire(named.id.0);
            Ok(v1::OpenNamedAccountReply { applied_at: reply.applied_at, result: reply.results.pop(), account_id })
        };
        self.answer(&operations::OPEN_NAMED_ACCOUNT, request, work).await
    }

    async fn get_step_statement(
        &self,
        request: Request<v1::GetStepStatementRequest>,
    ) -> Result<Response<v1::GetStepStatementReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetStepStatementRequest| {
            let consistency = consistency(asked.read.as_ref())?;
            let account = self.statement_account(&call, asked.account, asked.account_id).await?;
            let query = StatementQuery { since: asked.since, until: asked.until, limit: limit_or_default(asked.limit) };
            let (at, statement) = self.service.get_step_statement(&call, consistency, &account, query).await?;
            Ok(convert::step_statement_reply(at.into(), statement))
        };
        self.answer(&operations::GET_STEP_STATEMENT, request, work).await
    }

    async fn list_accounts(
        &self,
        request: Request<v1::ListAccountsRequest>,
    ) -> Result<Response<v1::ListAccountsReply>, Status> {
        let work = async |call: CallContext, asked: v1::ListAccountsRequest| {
            let consistency = consistency(asked.read.as_ref())?;
            let query = AccountListQuery {
                ledger: self.service.resolve_ledger(&call, "ledger_name", asked.ledger, &asked.ledger_name).await?,
                kind: asked.kind,
                min_balance: asked.min_balance.as_ref().map(convert::read_signed_amount),
                max_balance: asked.max_balance.as_ref().map(convert::read_signed_amount),
                since: asked.since,
                limit: limit_or_default(asked.limit),
            };
            let (at, list) = self.service.list_accounts(&call, consistency, query).await?;
            let reply = v1::ListAccountsReply {
                read_at: Some(at.into()),
                accounts: list.accounts.iter().map(convert::account_to_wire).collect(),
                next_since: list.next_since.unwrap_or(0),
            };
            Ok(self.with_names(&call.caller, reply))
        };
        self.answer(&operations::LIST_ACCOUNTS, request, work).await
    }

    async fn lookup_accounts(
        &self,
        request: Request<v1::LookupAccountsRequest>,
    ) -> Result<Response<v1::LookupAccountsReply>, Status> {
        let work = async |call: CallContext, asked: v1::LookupAccountsRequest| {
            let ids = convert::ids(&asked.ids)?.into_iter().map(AccountId).collect();
            let (at, accounts) = self.service.lookup_accounts(&call, consistency(asked.read.as_ref())?, ids).await?;
            Ok(self.with_names(&call.caller, convert::lookup_accounts_reply(at.into(), &accounts)))
        };
        self.answer(&operations::LOOKUP_ACCOUNTS, request, work).await
    }

    async fn lookup_transfers(
        &self,
        request: Request<v1::LookupTransfersRequest>,
    ) -> Result<Response<v1::LookupTransfersReply>, Status> {
        let work = async |call: CallContext, asked: v1::LookupTransfersRequest| {
            let consistency = consistency(asked.read.as_ref())?;
            let ids = convert::ids(&asked.ids)?.into_iter().map(TransferId).collect();
            let (at, transfers) = self.service.lookup_transfers(&call, consistency, ids).await?;
            Ok(self.with_names(&call.caller, convert::lookup_transfers_reply(at.into(), &transfers)))
        };
        self.answer(&operations::LOOKUP_TRANSFERS, request, work).await
    }

    async fn lookup_refusals(
        &self,
        request: Request<v1::LookupRefusalsRequest>,
    ) -> Result<Response<v1::LookupRefusalsReply>, Status> {
        let work = async |call: CallContext, asked: v1::LookupRefusalsRequest| {
            let consistency = consistency(asked.read.as_ref())?;
            let ids = convert::ids(&asked.ids)?.into_iter().map(TransferId).collect();
            let (at, refusals) = self.service.lookup_refusals(&call, consistency, ids).await?;
            Ok(self.with_names(&call.caller, convert::refusals_reply(at.into(), &refusals)))
        };
        self.answer(&operations::LOOKUP_REFUSALS, request, work).await
    }

    async fn get_transfer(
        &self,
        request: Request<v1::GetTransferRequest>,
    ) -> Result<Response<v1::GetTransferReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetTransferRequest| {
            let consistency = consistency(asked.read.as_ref())?;
            let id = TransferId(convert::u128_from_wire(&asked.id));
            let (at, found) = self.service.get_transfer(&call, consistency, id).await?;
            Ok(self.with_names(&call.caller, convert::transfer_details_reply(at.into(), found)))
        };
        self.answer(&operations::GET_TRANSFER, request, work).await
    }

    async fn get_account_transfers(
        &self,
        request: Request<v1::GetAccountTransfersRequest>,
    ) -> Result<Response<v1::GetAccountTransfersReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetAccountTransfersRequest| {
            let filter = convert::account_filter(asked.filter.as_ref())?;
            let consistency = consistency(asked.read.as_ref())?;
            let (at, page) = self.service.get_account_transfers(&call, consistency, filter).await?;
            Ok(match page {
                Some(page) => self.with_names(
                    &call.caller,
                    convert::account_transfers_reply(at.into(), &page.items, page.scanned_to),
                ),
                None => v1::GetAccountTransfersReply {
                    read_at: Some(at.into()),
                    account_found: false,
                    ..Default::default()
                },
            })
        };
        self.answer(&operations::GET_ACCOUNT_TRANSFERS, request, work).await
    }

    async fn batch_get_account_transfers(
        &self,
        request: Request<Streaming<v1::BatchGetAccountTransfersRequest>>,
    ) -> Result<Response<Self::BatchGetAccountTransfersStream>, Status> {
        let caller = self.stream_caller(&request);
        Ok(Response::new(histories::serve(self.clone(), caller, request.into_inner())))
    }

    async fn get_statement(
        &self,
        request: Request<v1::GetStatementRequest>,
    ) -> Result<Response<v1::GetStatementReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetStatementRequest| {
            let filter = convert::account_filter(asked.filter.as_ref())?;
            let consistency = consistency(asked.read.as_ref())?;
            let (at, page) = self.service.get_statement(&call, consistency, filter).await?;
            Ok(match page {
                Some(page) => {
                    self.with_names(&call.caller, convert::statement_reply(at.into(), &page.items, page.scanned_to))
                }
                None => v1::GetStatementReply { read_at: Some(at.into()), account_found: false, ..Default::default() },
            })
        };
        self.answer(&operations::GET_STATEMENT, request, work).await
    }

    async fn get_account_balances(
        &self,
        request: Request<v1::GetAccountBalancesRequest>,
    ) -> Result<Response<v1::GetAccountBalancesReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetAccountBalancesRequest| {
            let filter = convert::account_filter(asked.filter.as_ref())?;
            let consistency = consistency(asked.read.as_ref())?;
            let (at, page) = self.service.get_account_balances(&call, consistency, filter).await?;
            Ok(match page {
                Some(page) => convert::balances_reply(at.into(), &page.items, page.scanned_to),
                None => {
                    v1::GetAccountBalancesReply { read_at: Some(at.into()), account_found: false, ..Default::default() }
                }
            })
        };
        self.answer(&operations::GET_ACCOUNT_BALANCES, request, work).await
    }

    async fn get_balance_at(
        &self,
        request: Request<v1::GetBalanceAtRequest>,
    ) -> Result<Response<v1::GetBalanceAtReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetBalanceAtRequest| {
            let id = AccountId(convert::u128_from_wire(&asked.account_id));
            let consistency = consistency(asked.read.as_ref())?;
            let (at, balance) = self.service.get_balance_at(&call, consistency, id, asked.at).await?;
            Ok(convert::balance_at_reply(at.into(), balance))
        };
        self.answer(&operations::GET_BALANCE_AT, request, work).await
    }

    async fn query_accounts(
        &self,
        request: Request<v1::QueryAccountsRequest>,
    ) -> Result<Response<v1::QueryAccountsReply>, Status> {
        let work = async |call: CallContext, asked: v1::QueryAccountsRequest| {
            let filter = convert::query_filter(asked.filter.as_ref())?;
            let (at, accounts) = self.service.query_accounts(&call, consistency(asked.read.as_ref())?, filter).await?;
            Ok(self.with_names(&call.caller, convert::query_accounts_reply(at.into(), &accounts)))
        };
        self.answer(&operations::QUERY_ACCOUNTS, request, work).await
    }

    async fn query_transfers(
        &self,
        request: Request<v1::QueryTransfersRequest>,
    ) -> Result<Response<v1::QueryTransfersReply>, Status> {
        let work = async |call: CallContext, asked: v1::QueryTransfersRequest| {
            let filter = convert::query_filter(asked.filter.as_ref())?;
            let (at, page) = self.service.query_transfers(&call, consistency(asked.read.as_ref())?, filter).await?;
            Ok(self.with_names(&call.caller, convert::query_transfers_reply(at.into(), &page.items, page.scanned_to)))
        };
        self.answer(&operations::QUERY_TRANSFERS, request, work).await
    }

    async fn get_change_events(
        &self,
        request: Request<v1::GetChangeEventsRequest>,
    ) -> Result<Response<v1::GetChangeEventsReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetChangeEventsRequest| {
            let filter = convert::change_events_filter(asked.filter.as_ref())?;
            let consistency = consistency(asked.read.as_ref())?;
            let wait = Duration::from_millis(asked.wait_ms.into());
            let caller = call.caller.clone();
            let (at, page) = self.service.get_change_events(call, consistency, filter, wait).await?;
            Ok(self.with_names(&caller, convert::change_events_reply(at.into(), &page)))
        };
        self.answer(&operations::GET_CHANGE_EVENTS, request, work).await
    }

    async fn submit(
        &self,
        request: Request<Streaming<v1::SubmitRequest>>,
    ) -> Result<Response<Self::SubmitStream>, Status> {
        let caller = self.stream_caller(&request);
        Ok(Response::new(submit::serve(self.clone(), caller, request.into_inner())))
    }
}

/// Converts a message and frees it, before its call waits. A decoded message is several times as large as the result.
fn converted<M, T>(message: M, convert: impl FnOnce(&M) -> T) -> T {
    convert(&message)
}

fn limit_or_default(limit: u32) -> u32 {
    if limit == 0 { LIMIT_DEFAULT } else { limit }
}

impl LedgerApi {
    /// Books the steps of a unary call, or of a request on the `Submit` stream.
    async fn create_steps(
        &self,
        call: &CallContext,
        request: v1::CreateTransactionStepsRequest,
    ) -> Result<v1::CreateTransactionStepsReply, CallError> {
        let Resolved { value: steps, accounts } = self.service.resolve(call, request, convert::named_steps).await?;
        let mut reply = steps_reply(self.service.create_named_steps(call, &steps, &accounts).await?);
        reply.add_names(&mut self.service.namer(&call.caller, &accounts));
        Ok(reply)
    }

    async fn resolve_account(
        &self,
        call: &CallContext,
        account: Option<v1::NamedAccount>,
    ) -> Result<NamedAccount, CallError> {
        let account = account.ok_or_else(|| Malformed::new("account", "is missing"))?;
        self.service.resolve_account(call, "ledger_name", account).await.map_err(|error| match error {
            CallError::Malformed(malformed) => malformed.within("account").into(),
            error => error,
        })
    }

    /// Returns the account of a statement, which has either a name in `account` or an `id`.
    async fn statement_account(
        &self,
        call: &CallContext,
        account: Option<v1::NamedAccount>,
        id: Option<v1::Uint128>,
    ) -> Result<StatementAccount, CallError> {
        if id.is_none() {
            return self.resolve_account(call, account).await.map(StatementAccount::Named);
        }
        let v1::NamedAccount { ledger, ledger_name, name } = account.unwrap_or_default();
        if !name.is_empty() {
            return Err(Malformed::new("account.name", "must not be set together with `account_id`").into());
        }
        let ledger = self.service.resolve_ledger(call, "account.ledger_name", ledger, &ledger_name).await?;
        Ok(StatementAccount::Numeric { ledger, id: AccountId(convert::u128_from_wire(&id)) })
    }

    fn with_names<R: AddNames>(&self, caller: &Authorization, mut reply: R) -> R {
        reply.add_names(&mut self.service.namer(caller, &[]));
        reply
    }

    /// Runs one unary call: gives `work` the caller and the deadline, and records the call in metrics and traces.
    async fn answer<Q, A>(
        &self,
        operation: &Operation,
        request: Request<Q>,
        work: impl AsyncFnOnce(CallContext, Q) -> Result<A, CallError>,
    ) -> Result<Response<A>, Status> {
        let method = operation.metric;
        let traces = &self.process.environment.traces;
        let span = traces.call(method, &traces.parent(request.metadata().as_ref()));
        let measured = self.process.metrics.call(method, span);
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let tracked: TrackedCall = request.extensions().get().cloned().unwrap_or_default();
        tracked.begin();
        let call = CallContext {
            caller: authorization_of(&request),
            deadline,
            trace: measured.trace(),
            tracked: tracked.clone(),
            waits_for_capacity: false,
        };
        let answer = work(call, request.into_inner()).await;
        measured.end(&answer, span_error);
        tracked.end(&answer);
        answer.map(Response::new).map_err(to_status)
    }

    fn stream_caller<T>(&self, request: &Request<T>) -> StreamCaller {
        let parent = self.process.environment.traces.parent(request.metadata().as_ref());
        let connection = request.extensions().get().cloned().unwrap_or_default();
        StreamCaller { authorization: authorization_of(request), parent, connection }
    }

    /// Runs one request of a stream as a call of its own, in the trace that the stream belongs to.
    async fn answer_message<A>(
        &self,
        operation: &Operation,
        caller: &StreamCaller,
        deadline_ms: u32,
        work: impl AsyncFnOnce(CallContext) -> Result<A, CallError>,
    ) -> Result<A, CallError> {
        let Process { config, environment, metrics, .. } = &*self.process;
        let method = operation.metric;
        let measured = metrics.call(method, environment.traces.call(method, &caller.parent));
        let limit = match deadline_ms {
            0 => config.limits.deadline_default(),
            ms => Duration::from_millis(ms.into()).min(config.limits.deadline_max()),
        };
        let tracked = self.outcomes.track(&caller.authorization, !operation.is_read());
        tracked.begin();
        let call = CallContext {
            caller: caller.authorization.clone(),
            deadline: Instant::now() + limit,
            trace: measured.trace(),
            tracked: tracked.clone(),
            waits_for_capacity: false,
        };
        let answer = match call.caller.renew() {
            Ok(()) => work(call).await,
            Err(error) => Err(error),
        };
        measured.end(&answer, span_error);
        tracked.end(&answer);
        answer
    }
}

fn steps_reply(created: CreatedSteps) -> v1::CreateTransactionStepsReply {
    let CreatedSteps { log_index, term, timestamp, results } = created;
    v1::CreateTransactionStepsReply {
        applied_at: Some(v1::AppliedAt { log_index, term, timestamp }),
        results: results.iter().map(v1::StepResult::from).collect(),
    }
}

pub fn applied_at(created: &Created) -> v1::AppliedAt {
    convert::applied_at(created.log_index, created.term, &created.reply)
}

impl From<ReadAt> for v1::ReadAt {
    fn from(ReadAt { log_index, term, timestamp, staleness_ns }: ReadAt) -> Self {
        Self { log_index, term, timestamp, staleness_ns }
    }
}
