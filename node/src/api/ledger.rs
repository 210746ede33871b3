//! gRPC's `jangbu.v1.Ledger`: decodes requests, calls the [`LedgerService`] and encodes its responses.
//!
//! Not here: what the operations do (`service.rs`), the packed streams (`ledger/`).

mod histories;
mod submit;

use std::{sync::Arc, time::Duration};

use futures_util::stream::BoxStream;
use jangbu_ledger::{AccountId, TransferId};
use jangbu_proto::{
    convert::{self, consistency},
    jangbu::v1::{self, ledger_server::Ledger},
};
use jangbu_transport::ConnectionInfo;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::{
    authentication::authorization_of,
    deadline,
    status::{span_error, to_status},
};
use crate::{
    authorization::Authorization,
    error::CallError,
    group::read_index::ReadAt,
    process::Process,
    service::{CallContext, Created, LedgerService},
    traces::Parent,
};

#[derive(Clone)]
pub struct LedgerApi {
    pub process: Arc<Process>,
    pub service: LedgerService,
}

/// What the headers of a stream say about all its requests.
struct StreamCaller {
    authorization: Authorization,
    parent: Parent,
    connection: ConnectionInfo,
}

#[tonic::async_trait]
impl Ledger for LedgerApi {
    type SubmitStream = BoxStream<'static, Result<v1::SubmitReply, Status>>;
    type HistoriesStream = BoxStream<'static, Result<v1::HistoriesReply, Status>>;

    async fn create_accounts(
        &self,
        request: Request<v1::CreateAccountsRequest>,
    ) -> Result<Response<v1::CreateAccountsReply>, Status> {
        let work = async |call: CallContext, asked: v1::CreateAccountsRequest| {
            let request = converted(asked, convert::pack_accounts)?;
            let created = self.service.create(&call, request).await?;
            Ok(convert::create_accounts_reply(applied_at(&created), &created.reply))
        };
        self.answer("create_accounts", request, work).await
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
        self.answer("create_transfers", request, work).await
    }

    async fn lookup_accounts(
        &self,
        request: Request<v1::LookupAccountsRequest>,
    ) -> Result<Response<v1::AccountsReply>, Status> {
        let work = async |call: CallContext, asked: v1::LookupAccountsRequest| {
            let ids = convert::ids(&asked.ids)?.into_iter().map(AccountId).collect();
            let (at, accounts) = self.service.lookup_accounts(&call, consistency(asked.read.as_ref())?, ids).await?;
            Ok(convert::accounts_reply(at.into(), &accounts))
        };
        self.answer("lookup_accounts", request, work).await
    }

    async fn lookup_transfers(
        &self,
        request: Request<v1::LookupTransfersRequest>,
    ) -> Result<Response<v1::TransfersReply>, Status> {
        let work = async |call: CallContext, asked: v1::LookupTransfersRequest| {
            let consistency = consistency(asked.read.as_ref())?;
            if asked.with_outcome {
                let id = convert::id_for_outcome(&asked)?;
                let (at, found) = self.service.get_transfer(&call, consistency, id).await?;
                return Ok(convert::outcome_reply(at.into(), found));
            }
            let ids = convert::ids(&asked.ids)?.into_iter().map(TransferId).collect();
            if asked.refused {
                let (at, refusals) = self.service.lookup_refusals(&call, consistency, ids).await?;
                return Ok(convert::refusals_reply(at.into(), &refusals));
            }
            let (at, transfers) = self.service.lookup_transfers(&call, consistency, ids).await?;
            Ok(convert::transfers_reply(at.into(), &transfers, 0))
        };
        self.answer("lookup_transfers", request, work).await
    }

    async fn get_account_transfers(
        &self,
        request: Request<v1::GetAccountTransfersRequest>,
    ) -> Result<Response<v1::TransfersReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetAccountTransfersRequest| {
            let consistency = consistency(asked.read.as_ref())?;
            if asked.with_balances && asked.further_filters.is_empty() {
                let filter = convert::account_filter(asked.filter.as_ref())?;
                let (at, page) = self.service.get_account_statement(&call, consistency, filter).await?;
                return Ok(convert::statement_reply(at.into(), &page.items, page.scanned_to));
            }
            let filters = convert::account_filters(&asked)?;
            let pages = self.service.get_account_transfers(&call, consistency, &filters).await?;
            let mut replies =
                pages.into_iter().map(|(at, page)| convert::transfers_reply(at.into(), &page.items, page.scanned_to));
            let first = replies.next().expect("a request has a filter");
            Ok(v1::TransfersReply { further_replies: replies.collect(), ..first })
        };
        self.answer("get_account_transfers", request, work).await
    }

    async fn get_account_balances(
        &self,
        request: Request<v1::GetAccountBalancesRequest>,
    ) -> Result<Response<v1::AccountBalancesReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetAccountBalancesRequest| {
            let filter = convert::account_filter(asked.filter.as_ref())?;
            let consistency = consistency(asked.read.as_ref())?;
            let (at, page) = self.service.get_account_balances(&call, consistency, filter).await?;
            Ok(convert::balances_reply(at.into(), &page.items, page.scanned_to))
        };
        self.answer("get_account_balances", request, work).await
    }

    async fn get_balance_at(
        &self,
        request: Request<v1::GetBalanceAtRequest>,
    ) -> Result<Response<v1::BalanceAtReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetBalanceAtRequest| {
            let id = AccountId(convert::u128_from_wire(&asked.account_id));
            let consistency = consistency(asked.read.as_ref())?;
            let (at, balance) = self.service.get_balance_at(&call, consistency, id, asked.at).await?;
            Ok(convert::balance_at_reply(at.into(), balance))
        };
        self.answer("get_balance_at", request, work).await
    }

    async fn query_accounts(
        &self,
        request: Request<v1::QueryAccountsRequest>,
    ) -> Result<Response<v1::AccountsReply>, Status> {
        let work = async |call: CallContext, asked: v1::QueryAccountsRequest| {
            let filter = convert::query_filter(asked.filter.as_ref())?;
            let (at, accounts) = self.service.query_accounts(&call, consistency(asked.read.as_ref())?, filter).await?;
            Ok(convert::accounts_reply(at.into(), &accounts))
        };
        self.answer("query_accounts", request, work).await
    }

    async fn query_transfers(
        &self,
        request: Request<v1::QueryTransfersRequest>,
    ) -> Result<Response<v1::TransfersReply>, Status> {
        let work = async |call: CallContext, asked: v1::QueryTransfersRequest| {
            let filter = convert::query_filter(asked.filter.as_ref())?;
            let (at, page) = self.service.query_transfers(&call, consistency(asked.read.as_ref())?, filter).await?;
            Ok(convert::transfers_reply(at.into(), &page.items, page.scanned_to))
        };
        self.answer("query_transfers", request, work).await
    }

    async fn get_change_events(
        &self,
        request: Request<v1::GetChangeEventsRequest>,
    ) -> Result<Response<v1::ChangeEventsReply>, Status> {
        let work = async |call: CallContext, asked: v1::GetChangeEventsRequest| {
            let filter = convert::change_events_filter(asked.filter.as_ref())?;
            let (consistency, wait) = (consistency(asked.read.as_ref())?, Duration::from_millis(asked.wait_ms.into()));
            let (at, page) = self.service.get_change_events(call, consistency, filter, wait).await?;
            Ok(convert::change_events_reply(at.into(), &page))
        };
        let method = if request.get_ref().wait_ms == 0 { "get_change_events" } else { "follow_change_events" };
        self.answer(method, request, work).await
    }

    async fn submit(
        &self,
        request: Request<Streaming<v1::SubmitRequest>>,
    ) -> Result<Response<Self::SubmitStream>, Status> {
        Ok(Response::new(submit::serve(self.clone(), self.stream_caller(&request), request.into_inner())))
    }

    async fn histories(
        &self,
        request: Request<Streaming<v1::HistoriesRequest>>,
    ) -> Result<Response<Self::HistoriesStream>, Status> {
        Ok(Response::new(histories::serve(self.clone(), self.stream_caller(&request), request.into_inner())))
    }
}

/// Frees a message before its call waits: decoded, it is several times as large as what it is converted to.
fn converted<M, T>(message: M, convert: impl FnOnce(&M) -> T) -> T {
    convert(&message)
}

impl LedgerApi {
    /// Runs one unary call: measured, traced and answered in time.
    async fn answer<Q, A>(
        &self,
        method: &'static str,
        request: Request<Q>,
        work: impl AsyncFnOnce(CallContext, Q) -> Result<A, CallError>,
    ) -> Result<Response<A>, Status> {
        let traces = &self.process.environment.traces;
        let measured =
            self.process.metrics.call(method, traces.call(method, &traces.parent(request.metadata().as_ref())));
        let deadline = deadline(request.metadata(), &self.process.config.limits);
        let call = CallContext {
            caller: authorization_of(&request),
            deadline,
            trace: measured.trace(),
            waits_for_capacity: false,
        };
        let answer = work(call, request.into_inner()).await;
        measured.end(&answer, span_error);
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
        method: &'static str,
        caller: &StreamCaller,
        deadline_ms: u32,
        work: impl AsyncFnOnce(CallContext) -> Result<A, CallError>,
    ) -> Result<A, CallError> {
        let Process { config, environment, metrics, .. } = &*self.process;
        let measured = metrics.call(method, environment.traces.call(method, &caller.parent));
        let limit = match deadline_ms {
            0 => config.limits.deadline_default(),
            ms => Duration::from_millis(ms.into()).min(config.limits.deadline_max()),
        };
        let call = CallContext {
            caller: caller.authorization.clone(),
            deadline: Instant::now() + limit,
            trace: measured.trace(),
            waits_for_capacity: false,
        };
        let answer = match call.caller.renew() {
            Ok(()) => work(call).await,
            Err(error) => Err(error),
        };
        measured.end(&answer, span_error);
        answer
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
