//! The handlers of the HTTP API: decode the parameters and the body, call the [`LedgerService`], and encode the
//! response.
//!
//! Invariants
//! * A 200 or 201 response to a PUT means that the account or transfer exists in the ledger.
//! * Every result and every refusal includes the id of its account or transfer.
//!
//! Not here: what the operations do (`service.rs`), the records' JSON (`proto::json`).

mod ledgers;
mod names;
pub mod transactions;

use bytes::Bytes;
use http::{
    HeaderValue, Response, StatusCode,
    header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE},
};
use jangbu_ledger::{
    AccountFilter, AccountFilterFlags, AccountId, Amount, ChangeEventsFilter, Invalid, QueryFilter, QueryFilterFlags,
    TransferId,
};
use jangbu_proto::{
    Malformed,
    convert::{Consistency, TransferDetails},
    json::{self, AccountView, BalanceAtView, BalanceView, ChangeEventView, PendingView, TransferView, difference},
    request::PackedRequest,
};
use serde::Serialize;

use self::transactions::LedgerPath;
use super::{
    parameters::{Parameters, Window},
    problem::Problem,
};
use crate::{
    auth::operations::Endpoint,
    error::CallError,
    group::read_index::ReadAt,
    service::{CallContext, Created, CreatedTransfer, EventOutcome, LedgerService},
};

const DOCUMENT: &str = include_str!("openapi.json");
const PAGE: &str = include_str!("index.html");

/// The size of a new response buffer, which has room for one account or step.
const RESPONSE_BYTES_USUAL: usize = 1_000;

/// A request that is authorized, with its body.
pub struct Call {
    pub endpoint: Endpoint,
    pub context: CallContext,
    /// The id in the request's path. It is 0, and unused, if the route has no id.
    pub id: u128,
    /// The ledger in the request's path, and what follows it. It is empty, and unused, if the route has no ledger.
    pub path: LedgerPath,
    pub parameters: Parameters,
    pub body: Bytes,
}

type Answer = Result<Response<Bytes>, CallError>;

/// Runs the operation of a call's endpoint, and encodes the response. May block on a quorum or on the disk.
///
/// Each operation's future is boxed, so that a call doesn't carry and copy the state of the largest operation.
pub async fn answer(service: &LedgerService, call: Call) -> Answer {
    let Call { endpoint, context, id, path, parameters, body } = call;
    match endpoint {
        Endpoint::CreateAccount => {
            parameters.end()?;
            let request = json::read_account(&body, id)?;
            let created = Box::pin(service.create(&context, request)).await?;
            Ok(created_one(id, &created, None))
        }
        Endpoint::CreateTransfer => {
            parameters.end()?;
            let request = json::read_transfer(&body, id)?;
            let CreatedTransfer { created, amount } = Box::pin(service.create_transfer(&context, request)).await?;
            Ok(created_one(id, &created, amount))
        }
        Endpoint::CreateAccounts | Endpoint::CreateTransfers => {
            parameters.end()?;
            let request = match endpoint {
                Endpoint::CreateAccounts => json::read_accounts(&body)?,
                _ => json::read_transfers(&body)?,
            };
            // The body is freed before the call waits, because it is larger than what admission counts.
            drop(body);
            Box::pin(create_many(service, &context, request)).await
        }
        Endpoint::CreateStep(step) => {
            parameters.end()?;
            Box::pin(transactions::create_step(service, &context, step, path, body)).await
        }
        Endpoint::CreateSteps => {
            parameters.end()?;
            Box::pin(transactions::create_steps(service, &context, body)).await
        }
        Endpoint::GetTransaction => Box::pin(transactions::get_transaction(service, &context, parameters, path)).await,
        Endpoint::ListLedgers => Box::pin(ledgers::list_ledgers(service, &context, parameters)).await,
        Endpoint::GetNamedAccount => Box::pin(ledgers::get_named_account(service, &context, parameters, path)).await,
        Endpoint::GetStepStatement => Box::pin(ledgers::get_statement(service, &context, parameters, path)).await,
        Endpoint::ListAccounts => Box::pin(ledgers::list_accounts(service, &context, parameters, path)).await,
        Endpoint::OpenNamedAccount => {
            parameters.end()?;
            Box::pin(ledgers::open_named_account(service, &context, path, &body)).await
        }
        Endpoint::GetAccount => Box::pin(get_account(service, &context, parameters, id)).await,
        Endpoint::GetTransfer => Box::pin(get_transfer(service, &context, parameters, id)).await,
        Endpoint::LookupAccounts => {
            let (consistency, ids) = decode_lookup(parameters, body, AccountId)?;
            let (at, accounts) = Box::pin(service.lookup_accounts(&context, consistency, ids)).await?;
            let accounts = service.namer(&context.caller, &[]).account_views(&accounts);
            Ok(ok(&Accounts { accounts, next: None, read_at: at.into() }))
        }
        Endpoint::LookupTransfers => {
            let (consistency, ids) = decode_lookup(parameters, body, TransferId)?;
            let (at, transfers) = Box::pin(service.lookup_transfers(&context, consistency, ids)).await?;
            let transfers = service.namer(&context.caller, &[]).transfer_views(&transfers);
            Ok(ok(&Transfers { transfers, next: None, read_at: at.into() }))
        }
        Endpoint::LookupRefusals => {
            let (consistency, ids) = decode_lookup(parameters, body, TransferId)?;
            let (at, refusals) = Box::pin(service.lookup_refusals(&context, consistency, ids)).await?;
            let mut namer = service.namer(&context.caller, &[]);
            let views = refusals.iter().map(|refusal| RefusalView {
                transfer: namer.transfer_view(&refusal.transfer),
                status: refusal.status.name(),
            });
            Ok(ok(&Transfers { transfers: views.collect(), next: None, read_at: at.into() }))
        }
        Endpoint::GetStatement => Box::pin(get_statement(service, &context, parameters, id)).await,
        Endpoint::GetAccountBalances => Box::pin(get_balances(service, &context, parameters, id)).await,
        Endpoint::GetBalanceAt => Box::pin(get_balance_at(service, &context, parameters, id)).await,
        Endpoint::QueryAccounts => Box::pin(query_accounts(service, &context, parameters)).await,
        Endpoint::QueryTransfers => Box::pin(query_transfers(service, &context, parameters)).await,
        Endpoint::GetChangeEvents => Box::pin(get_change_events(service, context, parameters)).await,
        Endpoint::Document => {
            parameters.end()?;
            Ok(response(StatusCode::OK, "application/json", DOCUMENT))
        }
        Endpoint::Page => {
            parameters.end()?;
            let mut page = response(StatusCode::OK, "text/html; charset=utf-8", PAGE);
            let own_only = HeaderValue::from_static("default-src 'self' 'unsafe-inline'; frame-ancestors 'none'");
            page.headers_mut().insert(CONTENT_SECURITY_POLICY, own_only);
            Ok(page)
        }
    }
}

/// Decodes the consistency and the ids of a lookup, and frees the body before the call waits.
fn decode_lookup<Id>(
    mut parameters: Parameters,
    body: Bytes,
    to_id: impl Fn(u128) -> Id,
) -> Result<(Consistency, Vec<Id>), CallError> {
    let consistency = parameters.consistency()?;
    parameters.end()?;
    let ids = json::read_ids(&body)?;
    drop(body);
    Ok((consistency, ids.into_iter().map(to_id).collect()))
}

fn response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    // A balance from a proxy's cache would be a wrong balance.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn json_response(status: StatusCode, body: &impl Serialize) -> Response<Bytes> {
    let mut json = Vec::with_capacity(RESPONSE_BYTES_USUAL);
    serde_json::to_writer(&mut json, body).expect("it is plain data");
    response(status, "application/json", json)
}

fn ok(body: &impl Serialize) -> Response<Bytes> {
    json_response(StatusCode::OK, body)
}

fn views<'a, T: 'a, V: From<&'a T>>(items: impl IntoIterator<Item = &'a T>) -> Vec<V> {
    items.into_iter().map(V::from).collect()
}

/// Which state a read saw.
#[derive(Serialize)]
struct ReadAtView {
    log_index: String,
    /// The log time of the state's last entry, in nanoseconds since 1970.
    timestamp: String,
    /// An upper bound on the replica's staleness. It is absent if the staleness is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    staleness_ms: Option<u64>,
}

impl From<ReadAt> for ReadAtView {
    fn from(at: ReadAt) -> Self {
        let is_staleness_known = at.staleness_ns != u64::MAX;
        let staleness_ms = if is_staleness_known { Some(at.staleness_ns.div_ceil(1_000_000)) } else { None };
        Self { log_index: at.log_index.to_string(), timestamp: at.timestamp.to_string(), staleness_ms }
    }
}

#[derive(Serialize)]
struct CreatedOne {
    id: String,
    status: &'static str,
    timestamp: String,
    log_index: String,
    /// The amount that a transfer moved, reserved or released. It is absent for an account.
    #[serde(skip_serializing_if = "Option::is_none")]
    amount: Option<String>,
}

/// Encodes the response to a PUT: the result of its only event, or a problem if the rules refused that event.
fn created_one(id: u128, created: &Created, amount: Option<Amount>) -> Response<Bytes> {
    let outcomes = created.outcomes();
    let outcome = outcomes.first().expect("one event, one outcome");
    if !outcome.exists() {
        return Problem::refused(outcome).about(id).into_response();
    }
    let status = if outcome.status.is_created() { StatusCode::CREATED } else { StatusCode::OK };
    let created = CreatedOne {
        id: id.to_string(),
        status: outcome.status.name(),
        timestamp: outcome.timestamp.to_string(),
        log_index: created.log_index.to_string(),
        amount: amount.map(|amount| amount.to_string()),
    };
    json_response(status, &created)
}

#[derive(Serialize)]
struct ResultView {
    id: String,
    status: &'static str,
    timestamp: String,
}

#[derive(Serialize)]
struct CreatedMany {
    results: Vec<ResultView>,
    refused_count: usize,
    log_index: String,
}

/// Creates a request's accounts or transfers. The response is a problem only if the rules refuse every event.
async fn create_many(service: &LedgerService, call: &CallContext, request: PackedRequest) -> Answer {
    let packed = request.packed.clone();
    let created = service.create(call, request).await?;
    let outcomes = created.outcomes();
    let result = |(id, outcome): (u128, &EventOutcome)| ResultView {
        id: id.to_string(),
        status: outcome.status.name(),
        timestamp: outcome.timestamp.to_string(),
    };
    let created = CreatedMany {
        results: packed.ids().zip(&outcomes).map(result).collect(),
        refused_count: outcomes.iter().filter(|outcome| !outcome.exists()).count(),
        log_index: created.log_index.to_string(),
    };
    if created.refused_count < outcomes.len() {
        return Ok(ok(&created));
    }
    // The cause is an event that failed by itself, and not merely because its chain failed.
    let cause = outcomes.iter().find(|outcome| !outcome.status.failed_with_its_chain()).unwrap_or(&outcomes[0]);
    Ok(Problem::all_refused(cause).with(&created).into_response())
}

#[derive(Serialize)]
struct FoundAccount {
    account: AccountView,
    read_at: ReadAtView,
}

async fn get_account(service: &LedgerService, call: &CallContext, mut parameters: Parameters, id: u128) -> Answer {
    let consistency = parameters.consistency()?;
    parameters.end()?;
    let (at, accounts) = service.lookup_accounts(call, consistency, vec![AccountId(id)]).await?;
    Ok(match accounts.first() {
        Some(account) => {
            let account = service.namer(&call.caller, &[]).account_view(account);
            ok(&FoundAccount { account, read_at: at.into() })
        }
        None => absent("account", id, at),
    })
}

/// Responds with a transfer, with its outcome if it is a pending transfer, and with its refunds if it is refundable.
async fn get_transfer(service: &LedgerService, call: &CallContext, mut parameters: Parameters, id: u128) -> Answer {
    #[derive(Serialize)]
    struct Found {
        transfer: TransferView,
        #[serde(skip_serializing_if = "Option::is_none")]
        pending: Option<PendingView>,
        /// The sum of all refunds of the transfer, if the transfer is refundable.
        #[serde(skip_serializing_if = "Option::is_none")]
        refunded: Option<String>,
        /// The newest refunds of the transfer, if the transfer is refundable.
        #[serde(skip_serializing_if = "Option::is_none")]
        refunds: Option<Vec<TransferView>>,
        read_at: ReadAtView,
    }
    let consistency = parameters.consistency()?;
    parameters.end()?;
    let (at, found) = service.get_transfer(call, consistency, TransferId(id)).await?;
    let Some(TransferDetails { transfer, outcome, refunded, refunds }) = found else {
        return Ok(absent("transfer", id, at));
    };

    let pending = outcome.map(|outcome| PendingView::new(&transfer, &outcome));
    let mut namer = service.namer(&call.caller, &[]);
    let mut found =
        Found { transfer: namer.transfer_view(&transfer), pending, refunded: None, refunds: None, read_at: at.into() };
    if transfer.is_refundable() {
        found.refunded = Some(refunded.to_string());
        found.refunds = Some(namer.transfer_views(&refunds));
    }
    Ok(ok(&found))
}

/// Returns the 404 response for a record that doesn't exist in the state that was read.
fn absent(what: &str, id: u128, at: ReadAt) -> Response<Bytes> {
    #[derive(Serialize)]
    struct Absent {
        read_at: ReadAtView,
    }
    Problem::not_found(what, id).with(&Absent { read_at: at.into() }).into_response()
}

#[derive(Serialize)]
struct Accounts {
    accounts: Vec<AccountView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    read_at: ReadAtView,
}

#[derive(Serialize)]
struct Transfers<V> {
    transfers: Vec<V>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    read_at: ReadAtView,
}

#[derive(Serialize)]
struct RefusalView {
    #[serde(flatten)]
    transfer: TransferView,
    status: &'static str,
}

/// One line of an account's statement.
#[derive(Serialize)]
struct StatementLine {
    #[serde(flatten)]
    transfer: TransferView,
    /// The account's posted credits less its posted debits, right after the transfer.
    balance_after: String,
}

/// Reads all remaining parameters as a filter on the history of the account `id`.
fn account_filter(parameters: &mut Parameters, id: u128) -> Result<(Window, AccountFilter), Malformed> {
    let is_open = parameters.flag("open")?;
    let is_control = parameters.flag("control")?;
    let is_posted_only = parameters.flag("posted_only")?;
    if is_open && is_control {
        return Err(Malformed::new("control", "must not be set together with `open`"));
    }
    if is_posted_only && (is_open || is_control) {
        return Err(Malformed::new("posted_only", "must not be set together with `open` or `control`"));
    }
    let window = if is_open { parameters.window_of_open_holds()? } else { parameters.window()? };
    let open = if is_open { AccountFilterFlags::OPEN } else { AccountFilterFlags::NONE };
    let reversed = if window.reversed { AccountFilterFlags::REVERSED } else { AccountFilterFlags::NONE };
    let control = if is_control { AccountFilterFlags::CONTROL } else { AccountFilterFlags::NONE };
    let posted_only = if is_posted_only { AccountFilterFlags::POSTED_ONLY } else { AccountFilterFlags::NONE };
    let filter = AccountFilter {
        account_id: AccountId(id),
        user_data_128: parameters.id("user_data_128")?,
        user_data_64: parameters.number("user_data_64")?,
        user_data_32: parameters.number("user_data_32")?,
        code: parameters.number("code")?,
        timestamp_min: window.since,
        timestamp_max: window.until,
        limit: window.limit,
        flags: parameters.sides()?.with(reversed).with(control).with(open).with(posted_only),
    };
    parameters.end()?;
    filter.validate().map_err(of_parameter)?;
    Ok((window, filter))
}

async fn get_statement(service: &LedgerService, call: &CallContext, mut parameters: Parameters, id: u128) -> Answer {
    let consistency = parameters.consistency()?;
    let (window, filter) = account_filter(&mut parameters, id)?;
    let (at, page) = service.get_statement(call, consistency, filter).await?;
    let Some(page) = page else { return Ok(absent("account", id, at)) };
    let last = page.items.last().map(|(transfer, _)| transfer.timestamp);
    let next = window.next(page.items.len(), last, page.scanned_to);
    let mut namer = service.namer(&call.caller, &[]);
    let lines = page.items.iter().map(|(transfer, balances)| StatementLine {
        transfer: namer.transfer_view(transfer),
        balance_after: difference(balances.credits_posted.0, balances.debits_posted.0),
    });
    let next = next.map(|timestamp| parameters.next(&window, timestamp));
    Ok(ok(&Transfers { transfers: lines.collect(), next, read_at: at.into() }))
}

async fn get_balances(service: &LedgerService, call: &CallContext, mut parameters: Parameters, id: u128) -> Answer {
    #[derive(Serialize)]
    struct Balances {
        balances: Vec<BalanceView>,
        #[serde(skip_serializing_if = "Option::is_none")]
        next: Option<String>,
        read_at: ReadAtView,
    }
    let consistency = parameters.consistency()?;
    let (window, filter) = account_filter(&mut parameters, id)?;
    let (at, page) = service.get_account_balances(call, consistency, filter).await.map_err(in_terms_of_url)?;
    let Some(page) = page else { return Ok(absent("account", id, at)) };
    let last = page.items.last().map(|balance| balance.timestamp);
    let next = window.next(page.items.len(), last, page.scanned_to);
    let next = next.map(|timestamp| parameters.next(&window, timestamp));
    Ok(ok(&Balances { balances: views(&page.items), next, read_at: at.into() }))
}

/// Rewords the refusal of an account without the flag `history`: a URL calls the account `id`, and has another route.
fn in_terms_of_url(error: CallError) -> CallError {
    let CallError::Malformed(malformed) = error else { return error };
    Malformed::new("id", format!("{}; use /transfers to get the posted balances of any account", malformed.reason))
        .into()
}

async fn get_balance_at(service: &LedgerService, call: &CallContext, mut parameters: Parameters, id: u128) -> Answer {
    #[derive(Serialize)]
    struct Found {
        #[serde(flatten)]
        balance: BalanceAtView,
        read_at: ReadAtView,
    }
    let consistency = parameters.consistency()?;
    let time = parameters.end_time("at")?;
    parameters.end()?;
    let (at, posted) = service.get_balance_at(call, consistency, AccountId(id), time).await?;
    Ok(match posted {
        Some(posted) => ok(&Found { balance: BalanceAtView::new(AccountId(id), time, posted), read_at: at.into() }),
        None => absent("historical balance of account", id, at),
    })
}

/// Reads all remaining parameters as the filter of a query for accounts or transfers.
fn query_filter(parameters: &mut Parameters) -> Result<(Window, QueryFilter), Malformed> {
    let window = parameters.window()?;
    let filter = QueryFilter {
        reference: parameters.text("reference")?,
        user_data_128: parameters.id("user_data_128")?,
        user_data_64: parameters.number("user_data_64")?,
        user_data_32: parameters.number("user_data_32")?,
        ledger: parameters.number("ledger")?,
        code: parameters.number("code")?,
        timestamp_min: window.since,
        timestamp_max: window.until,
        limit: window.limit,
        flags: if window.reversed { QueryFilterFlags::REVERSED } else { QueryFilterFlags::NONE },
    };
    parameters.end()?;
    filter.validate().map_err(of_parameter)?;
    Ok((window, filter))
}

/// Rewords the error of an invalid filter, so that it names the URL's parameter instead of the filter's field.
fn of_parameter(invalid: Invalid) -> Malformed {
    let name = match invalid.field {
        "timestamp_min" => "since",
        "timestamp_max" => "until",
        "account_id" => "id",
        same => same,
    };
    Malformed::new(name, invalid.reason.replace("timestamp_min", "since"))
}

async fn query_accounts(service: &LedgerService, call: &CallContext, mut parameters: Parameters) -> Answer {
    let consistency = parameters.consistency()?;
    let (window, filter) = query_filter(&mut parameters)?;
    let (at, accounts) = service.query_accounts(call, consistency, filter).await?;
    let next = window.next(accounts.len(), accounts.last().map(|account| account.timestamp), 0);
    let next = next.map(|timestamp| parameters.next(&window, timestamp));
    let accounts = service.namer(&call.caller, &[]).account_views(&accounts);
    Ok(ok(&Accounts { accounts, next, read_at: at.into() }))
}

async fn query_transfers(service: &LedgerService, call: &CallContext, mut parameters: Parameters) -> Answer {
    let consistency = parameters.consistency()?;
    let (window, filter) = query_filter(&mut parameters)?;
    let (at, page) = service.query_transfers(call, consistency, filter).await?;
    let last = page.items.last().map(|transfer| transfer.timestamp);
    let next = window.next(page.items.len(), last, page.scanned_to);
    let next = next.map(|timestamp| parameters.next(&window, timestamp));
    let transfers = service.namer(&call.caller, &[]).transfer_views(&page.items);
    Ok(ok(&Transfers { transfers, next, read_at: at.into() }))
}

#[derive(Serialize)]
struct ChangeEvents {
    events: Vec<ChangeEventView>,
    cursor: String,
    has_more: bool,
    read_at: ReadAtView,
}

async fn get_change_events(service: &LedgerService, call: CallContext, mut parameters: Parameters) -> Answer {
    let consistency = parameters.consistency()?;
    let (ledger, ledger_name) = parameters.ledger()?;
    let mut filter = ChangeEventsFilter {
        start: parameters.events_start()?,
        timestamp_min: match parameters.start_time("after")? {
            0 => 0,
            after => after.saturating_add(1),
        },
        timestamp_max: parameters.end_time("until")?,
        ledger,
        limit: parameters.limit()?,
    };
    let wait = parameters.duration("wait")?.unwrap_or_default();
    parameters.end()?;
    filter.validate().map_err(|invalid| match invalid.field {
        "timestamp_min" => Malformed::new("after", invalid.reason),
        "timestamp_max" => Malformed::new("until", "must be greater than `after` and less than 2^63"),
        _ => of_parameter(invalid),
    })?;
    filter.ledger = service.resolve_ledger(&call, "ledger", ledger, &ledger_name).await?;
    let caller = call.caller.clone();
    let (at, page) = service.get_change_events(call, consistency, filter, wait).await?;
    let mut namer = service.namer(&caller, &[]);
    let events = page.events.iter().map(|event| namer.event_view(event)).collect();
    let cursor = page.cursor.to_string();
    Ok(ok(&ChangeEvents { events, cursor, has_more: page.has_more, read_at: at.into() }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use jangbu_ledger::{Account, Transfer};
    use serde_json::Value;

    use super::*;
    use crate::api::http::routes;

    fn document() -> Value {
        serde_json::from_str(DOCUMENT).expect("JSON")
    }

    /// The fields of an object or of a schema.
    fn fields(object: &Value) -> BTreeSet<String> {
        object.as_object().expect("an object").keys().cloned().collect()
    }

    #[test]
    fn the_document_has_exactly_these_routes() {
        let documented = document()["paths"]
            .as_object()
            .expect("paths")
            .iter()
            .flat_map(|(path, methods)| {
                let methods = methods.as_object().expect("methods").keys().filter(|method| *method != "parameters");
                methods.map(|method| format!("{} {path}", method.to_uppercase())).collect::<Vec<_>>()
            })
            .collect::<BTreeSet<_>>();
        let routes = routes::all().map(|(_, route)| format!("{} {}", route.method, route.path)).collect();
        assert_eq!(documented, routes);
    }

    #[test]
    fn the_document_has_the_fields_of_all_records() {
        let schemas = &document()["components"]["schemas"];
        let properties = |name: &str| fields(&schemas[name]["properties"]);
        let names = |known: &[&str]| known.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let word = || "a".to_owned();
        let account = AccountView {
            author: Some("-".into()),
            ledger_name: word(),
            name: word(),
            kind: word(),
            ..AccountView::from(&Account::default())
        };
        let transfer = TransferView {
            limit: Some("0".into()),
            closed_until: Some("0".into()),
            effective_at: Some("0".into()),
            leg: Some(Box::default()),
            ledger_name: word(),
            kind: word(),
            debit_account_name: word(),
            credit_account_name: word(),
            ..TransferView::from(&Transfer::default())
        };
        assert_eq!(properties("NewAccount"), names(json::ACCOUNT_FIELDS));
        assert_eq!(properties("NewTransfer"), names(json::TRANSFER_FIELDS));
        assert_eq!(properties("Account"), fields(&serde_json::to_value(account).expect("JSON")));
        assert_eq!(properties("Transfer"), fields(&serde_json::to_value(transfer).expect("JSON")));
    }
}
