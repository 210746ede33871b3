//! The HTTP API: routes, their JSON, and a bound on the work in progress.
//!
//! ```text
//! PUT  /v1/purchases/{id}        POST /v1/purchases/{id}/refund
//! PUT  /v1/payments/{id}         POST /v1/payments/{id}/capture, …/cancel
//! POST /v1/compensations/{id}
//! GET  /v1/wallets/{number}      GET  /v1/wallets/{number}/transactions
//! ```
//!
//! Invariants
//! * Requests beyond the bound are refused at once, before any work: waiting ones would be answered when no one waits any more.
//! * Payments, purchases and inquiries have bounds of their own. So a bank that is slow holds up no payment, and payments no inquiry.
//!
//! Not here: what the operations do (`service.rs`).

use std::{io, sync::Arc, time::Instant};

use axum::{
    Router,
    body::Bytes,
    extract::{Path, Query, Request, State},
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE},
    },
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use jangbu_client::{AccountId, Client, TransferId};
use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, SemaphorePermit},
};

use crate::{
    bank::http::HttpBank,
    chart::{Kind, NUMBER_MAX},
    json,
    problem::Problem,
    service::{Made, Payment, Vouchers},
    terms::Day,
};

const HISTORY_LIMIT_MAX: u32 = 1_000;
/// Nothing is loaded from elsewhere, and no other page may show this one.
const PAGE_POLICY: &str =
    "default-src 'none'; script-src 'self'; style-src 'unsafe-inline'; connect-src 'self'; frame-ancestors 'none'";

pub struct Api {
    pub vouchers: Vouchers<Client, HttpBank>,
    pub payments: Semaphore,
    /// And refunds and compensations.
    pub purchases: Semaphore,
    pub inquiries: Semaphore,
}

type Answer = Result<Response, Problem>;

/// Serves until `stop`, then finishes the requests in progress.
pub async fn serve(
    listener: TcpListener,
    api: Arc<Api>,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let router = Router::new()
        .route("/", get(page))
        .route("/page.js", get(|| async { ([(CONTENT_TYPE, "text/javascript")], include_str!("page/page.js")) }))
        .route("/livez", get(|| async { "ok\n" }))
        .route("/v1/purchases/{id}", put(purchase).layer(from_fn(timed)))
        .route("/v1/purchases/{id}/refund", post(refund))
        .route("/v1/payments/{id}", put(pay))
        .route("/v1/payments/{id}/capture", post(capture))
        .route("/v1/payments/{id}/cancel", post(cancel))
        .route("/v1/compensations/{id}", post(compensate))
        .route("/v1/wallets/{number}", get(balance))
        .route("/v1/wallets/{number}/transactions", get(history))
        .with_state(api);
    axum::serve(listener, router).with_graceful_shutdown(stop).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PurchaseBody {
    #[serde(deserialize_with = "wallet")]
    wallet: AccountId,
    #[serde(deserialize_with = "json::read_number")]
    amount: u128,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PaymentBody {
    #[serde(deserialize_with = "wallet")]
    wallet: AccountId,
    #[serde(deserialize_with = "merchant")]
    merchant: AccountId,
    #[serde(deserialize_with = "json::read_number")]
    amount: u128,
    #[serde(default)]
    method: Method,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Method {
    #[default]
    Code,
    Card,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CompensationBody {
    #[serde(deserialize_with = "json::read_number")]
    amount: u128,
    wallets: Vec<Wallet>,
}

#[derive(Deserialize)]
struct Wallet(#[serde(deserialize_with = "wallet")] AccountId);

#[derive(Deserialize)]
struct HistoryQuery {
    limit: Option<u32>,
}

async fn purchase(State(api): State<Arc<Api>>, Path(id): Path<String>, body: Bytes) -> Answer {
    let _permit = admit(&api.purchases)?;
    let (id, body): (_, PurchaseBody) = (operation(&id)?, read(&body)?);
    let (made, purchase) = api.vouchers.purchase(id, body.wallet, body.amount).await?;
    let (amount, subsidy) = (purchase.amount.0, u128::from(purchase.user_data_64));
    let price = (amount - subsidy).to_string();
    let day = Day(purchase.user_data_32);
    let Day(end) = day.plus_years(api.vouchers.scheme.on(day).valid_years);
    let answer = json!({
        "id": id.to_string(), "status": "done", "amount": amount.to_string(), "price": price, "subsidy": subsidy.to_string(),
        "valid_until": format!("{}-{:02}-{:02}", end / 10_000, end / 100 % 100, end % 100),
    });
    Ok(made_answer(made, answer))
}

async fn refund(State(api): State<Arc<Api>>, Path(id): Path<String>) -> Answer {
    let _permit = admit(&api.purchases)?;
    let id = operation(&id)?;
    let refunded = api.vouchers.refund(id).await?;
    let status = if refunded.is_paid_out { "refunded" } else { "owed" };
    Ok(answer(StatusCode::OK, json!({"id": id.to_string(), "status": status, "amount": refunded.amount.to_string()})))
}

async fn pay(State(api): State<Arc<Api>>, Path(id): Path<String>, body: Bytes) -> Answer {
    let _permit = admit(&api.payments)?;
    let (id, PaymentBody { wallet, merchant, amount, method }) = (operation(&id)?, read(&body)?);
    let is_by_card = method == Method::Card;
    let made = api.vouchers.pay(&Payment { id, wallet, merchant, amount, is_by_card }).await?;
    let status = if is_by_card { "held" } else { "paid" };
    Ok(made_answer(made, json!({"id": id.to_string(), "status": status})))
}

async fn capture(State(api): State<Arc<Api>>, Path(id): Path<String>) -> Answer {
    let _permit = admit(&api.payments)?;
    let id = operation(&id)?;
    api.vouchers.capture(id).await?;
    Ok(answer(StatusCode::OK, json!({"id": id.to_string(), "status": "paid"})))
}

async fn cancel(State(api): State<Arc<Api>>, Path(id): Path<String>) -> Answer {
    let _permit = admit(&api.payments)?;
    let id = operation(&id)?;
    api.vouchers.cancel_payment(id).await?;
    Ok(answer(StatusCode::OK, json!({"id": id.to_string(), "status": "cancelled"})))
}

async fn compensate(State(api): State<Arc<Api>>, Path(id): Path<String>, body: Bytes) -> Answer {
    let _permit = admit(&api.purchases)?;
    let (id, body): (_, CompensationBody) = (operation(&id)?, read(&body)?);
    let wallets: Vec<AccountId> = body.wallets.into_iter().map(|wallet| wallet.0).collect();
    let refused = api.vouchers.compensate(id.0, &wallets, body.amount).await?;
    let paid = wallets.len() - refused.len();
    let refused =
        refused.iter().map(|(wallet, refusal)| json!({"wallet": number_of(*wallet), "reason": refusal.reason}));
    Ok(answer(StatusCode::OK, json!({"paid": paid, "refused": refused.collect::<Vec<_>>()})))
}

async fn balance(State(api): State<Arc<Api>>, Path(number): Path<String>) -> Answer {
    let _permit = admit(&api.inquiries)?;
    let found = api.vouchers.balance(wallet_in_path(&number)?).await?;
    let balance = found.value.ok_or_else(|| Problem::not_found("there is no such wallet"))?;
    Ok(answer(
        StatusCode::OK,
        json!({
            "wallet": number,
            "balance": balance.available.to_string(),
            "held": balance.held.to_string(),
            "arriving": balance.arriving.to_string(),
            "age_ms": found.age_ms,
        }),
    ))
}

async fn history(State(api): State<Arc<Api>>, Path(number): Path<String>, query: Query<HistoryQuery>) -> Answer {
    let _permit = admit(&api.inquiries)?;
    let limit = query.limit.unwrap_or(20).clamp(1, HISTORY_LIMIT_MAX);
    let found = api.vouchers.history(wallet_in_path(&number)?, limit).await?;
    let transactions = found.value.iter().map(|movement| {
        let sign = if movement.is_credit { "" } else { "-" };
        json!({
            "id": movement.id.to_string(),
            "kind": movement.kind,
            "amount": format!("{sign}{}", movement.amount),
            "at": movement.at.to_string(),
        })
    });
    Ok(answer(StatusCode::OK, json!({"transactions": transactions.collect::<Vec<_>>(), "age_ms": found.age_ms})))
}

/// Tells how long the answer took here, ledger and bank included, in milliseconds (W3C Server Timing).
async fn timed(request: Request, next: Next) -> impl IntoResponse {
    let began = Instant::now();
    let response = next.run(request).await;
    ([("server-timing", format!("total;dur={:.2}", began.elapsed().as_secs_f64() * 1e3))], response)
}

async fn page() -> Response {
    let headers = [(CONTENT_TYPE, "text/html; charset=utf-8"), (CONTENT_SECURITY_POLICY, PAGE_POLICY)];
    (headers, include_str!("page/index.html")).into_response()
}

fn admit(work: &Semaphore) -> Result<SemaphorePermit<'_>, Problem> {
    work.try_acquire().map_err(|_| Problem::overloaded())
}

fn made_answer(made: Made, body: Value) -> Response {
    answer(if made == Made::Now { StatusCode::CREATED } else { StatusCode::OK }, body)
}

fn answer(status: StatusCode, body: Value) -> Response {
    (status, [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")], body.to_string()).into_response()
}

fn read<T: DeserializeOwned>(body: &Bytes) -> Result<T, Problem> {
    serde_json::from_slice(body).map_err(|error| Problem::malformed("body", error))
}

fn operation(id: &str) -> Result<TransferId, Problem> {
    json::id(id).map(TransferId).map_err(|error| Problem::malformed("id", error))
}

fn wallet_in_path(number: &str) -> Result<AccountId, Problem> {
    account(Kind::Wallet, jangbu_proto::json::parse_number(number)).map_err(|error| Problem::malformed("wallet", error))
}

fn account(kind: Kind, number: Result<u128, String>) -> Result<AccountId, String> {
    match number? {
        number if number < NUMBER_MAX => Ok(kind.account(number)),
        _ => Err("must be below 2^120".into()),
    }
}

fn wallet<'de, D: Deserializer<'de>>(deserializer: D) -> Result<AccountId, D::Error> {
    account(Kind::Wallet, Ok(json::read_number(deserializer)?)).map_err(serde::de::Error::custom)
}

fn merchant<'de, D: Deserializer<'de>>(deserializer: D) -> Result<AccountId, D::Error> {
    account(Kind::Merchant, Ok(json::read_number(deserializer)?)).map_err(serde::de::Error::custom)
}

fn number_of(account: AccountId) -> String {
    (account.0 % NUMBER_MAX).to_string()
}
