//! The HTTP API: routes, their JSON, and a bound on the work in progress.
//!
//! ```text
//! public listener       PUT  /v1/purchases/{id}     POST /v1/purchases/{id}/refund
//!                       PUT  /v1/payments/{id}      GET  /v1/actor, and the page
//! both                  GET  /v1/payments/{id}      POST /v1/payments/{id}/capture, …/cancel
//!                       GET  /v1/wallets/{number}, …/transactions
//! operator's listener   POST /v1/compensations/{id}
//! ```
//!
//! Invariants
//! * Requests beyond the bound are refused at once, before any work: waiting ones would be answered when no one waits any more.
//! * Payments, purchases and inquiries have bounds of their own. So a bank that is slow holds up no payment, and payments no inquiry.
//! * A purchase, refund or cancel passes its wallet's limit (`api/wallet_limit.rs`) before it takes a shared permit.
//!
//! Not here: who is let in (`api/call.rs`); what the operations do, and which actor may (`service.rs`).

mod call;
mod wallet_limit;

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::{Path, Request, State},
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE},
    },
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use jangbu_client::Client;
use jangbu_proto::json::parse_number;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, SemaphorePermit, oneshot},
    time::sleep,
};

pub use self::call::Access;
use self::{call::Call, wallet_limit::WalletLimit};
use crate::{
    actor::Actor,
    bank::http::HttpBank,
    json,
    problem::Problem,
    service::{Made, Payment, PaymentKey, PaymentState, Receipt, Vouchers},
    terms::Day,
};

const HISTORY_LIMIT_DEFAULT: u32 = 20;
/// How long a shutdown waits for requests in progress. A half-sent one might never end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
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

/// The state of one listener's handlers.
#[derive(Clone)]
struct Listener {
    api: Arc<Api>,
    access: Arc<Access>,
    wallets: Arc<WalletLimit>,
}

type Answer = Result<Response, Problem>;

/// Serves until `stop`, then finishes the requests in progress, for a limited time.
pub async fn serve(
    socket: TcpListener,
    api: Arc<Api>,
    access: Access,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let common = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/v1/payments/{id}", get(receipt))
        .route("/v1/payments/{id}/capture", post(capture))
        .route("/v1/payments/{id}/cancel", post(cancel))
        .route("/v1/wallets/{number}", get(balance))
        .route("/v1/wallets/{number}/transactions", get(history))
        .fallback(|| async { Problem::not_found("this listener has no such route") });
    let router = if access.is_for_operator {
        common.route("/v1/compensations/{id}", post(compensate))
    } else {
        common
            .route("/", get(page))
            .route("/page.js", get(|| async { ([(CONTENT_TYPE, "text/javascript")], include_str!("page/page.js")) }))
            .route("/v1/actor", get(actor))
            .route("/v1/purchases/{id}", put(purchase).layer(from_fn(timed)))
            .route("/v1/purchases/{id}/refund", post(refund))
            .route("/v1/payments/{id}", put(pay))
    };
    let router: Router = router.with_state(Listener { api, access: Arc::new(access), wallets: Arc::default() });
    serve_and_drain(socket, router, stop).await
}

/// Connections that outlast the drain end with the process.
async fn serve_and_drain(
    socket: TcpListener,
    router: Router,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let (begin_drain, drain_begun) = oneshot::channel::<()>();
    // Given a plain `Router`, axum rebuilds all routes for each connection.
    let server =
        axum::serve(socket, router.into_make_service()).with_graceful_shutdown(async move { _ = drain_begun.await });
    let deadline = async move {
        stop.await;
        _ = begin_drain.send(());
        sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        served = server.into_future() => served,
        () = deadline => {
            tracing::warn!("the shutdown cuts off requests that are still in progress");
            Ok(())
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PurchaseBody {
    wallet: Number,
    amount: Number,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PaymentBody {
    wallet: Number,
    merchant: Number,
    amount: Number,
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

/// The body of a capture or a cancel, and the query that reads a payment.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parties {
    wallet: Number,
    merchant: Number,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CompensationBody {
    amount: Number,
    wallets: Vec<Number>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HistoryQuery {
    limit: Option<u32>,
}

#[derive(Deserialize)]
struct Number(#[serde(deserialize_with = "json::read_number")] u128);

async fn actor(call: Call) -> Answer {
    Ok(answer(StatusCode::OK, json!({"actor": call.without_input()?.to_string()})))
}

async fn purchase(State(Listener { api, wallets, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Answer {
    let (id, (actor, body)) = (operation(&id)?, call.with_body::<PurchaseBody>()?);
    let _wallet_permit = wallets.admit(actor, body.wallet.0)?;
    let _permit = admit(&api.purchases)?;
    let (made, purchase) = api.vouchers.purchase(actor, id, body.wallet.0, body.amount.0).await?;
    let Day(end) = purchase.day.plus_years(api.vouchers.scheme.on(purchase.day).valid_years);
    let answer = json!({
        "id": id.to_string(),
        "status": if purchase.is_refunded { "refunded" } else { "done" },
        "amount": purchase.amount.to_string(),
        "price": purchase.price().to_string(),
        "subsidy": purchase.subsidy.to_string(),
        "valid_until": format!("{}-{:02}-{:02}", end / 10_000, end / 100 % 100, end % 100),
    });
    Ok(made_answer(made, answer))
}

async fn refund(State(Listener { api, wallets, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Answer {
    let (id, actor) = (operation(&id)?, call.without_input()?);
    let _wallet_permit = match actor {
        Actor::Person(wallet) => Some(wallets.admit(actor, wallet)?),
        // The service refuses them.
        Actor::Merchant(_) | Actor::Operator => None,
    };
    let _permit = admit(&api.purchases)?;
    let refunded = api.vouchers.refund(actor, id).await?;
    let status = if refunded.is_paid_out { "refunded" } else { "owed" };
    Ok(answer(StatusCode::OK, json!({"id": id.to_string(), "status": status, "amount": refunded.amount.to_string()})))
}

async fn pay(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Answer {
    let (id, (actor, body)) = (operation(&id)?, call.with_body::<PaymentBody>()?);
    let _permit = admit(&api.payments)?;
    let (wallet, merchant, amount) = (body.wallet.0, body.merchant.0, body.amount.0);
    let payment = Payment { id, wallet, merchant, amount, is_by_card: body.method == Method::Card };
    let (made, state) = api.vouchers.pay(actor, &payment).await?;
    Ok(made_answer(made, payment_json(id, state)))
}

async fn receipt(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Answer {
    let (id, (actor, query)) = (operation(&id)?, call.with_query::<Parties>()?);
    // A step of a sale, which waits for a quorum as no inquiry does.
    let _permit = admit(&api.payments)?;
    let key = PaymentKey { id, wallet: query.wallet.0, merchant: query.merchant.0 };
    Ok(answer(StatusCode::OK, receipt_json(id, api.vouchers.receipt(actor, key).await?)))
}

async fn capture(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Answer {
    let (id, (actor, body)) = (operation(&id)?, call.with_body::<Parties>()?);
    let _permit = admit(&api.payments)?;
    let receipt =
        api.vouchers.capture(actor, PaymentKey { id, wallet: body.wallet.0, merchant: body.merchant.0 }).await?;
    Ok(answer(StatusCode::OK, receipt_json(id, receipt)))
}

async fn cancel(State(Listener { api, wallets, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Answer {
    let (id, (actor, body)) = (operation(&id)?, call.with_body::<Parties>()?);
    let _wallet_permit = wallets.admit(actor, body.wallet.0)?;
    let _permit = admit(&api.payments)?;
    api.vouchers.cancel_payment(actor, PaymentKey { id, wallet: body.wallet.0, merchant: body.merchant.0 }).await?;
    Ok(answer(StatusCode::OK, payment_json(id, PaymentState::Cancelled)))
}

async fn compensate(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Answer {
    let (id, (actor, body)) = (operation(&id)?, call.with_body::<CompensationBody>()?);
    let _permit = admit(&api.purchases)?;
    let wallets: Vec<u128> = body.wallets.into_iter().map(|wallet| wallet.0).collect();
    let refused = api.vouchers.compensate(actor, id, &wallets, body.amount.0).await?;
    let paid = wallets.len() - refused.len();
    let refused =
        refused.iter().map(|(wallet, refusal)| json!({"wallet": wallet.to_string(), "reason": refusal.reason}));
    Ok(answer(StatusCode::OK, json!({"paid": paid, "refused": refused.collect::<Vec<_>>()})))
}

async fn balance(State(Listener { api, .. }): State<Listener>, Path(number): Path<String>, call: Call) -> Answer {
    let (wallet, actor) = (wallet(&number)?, call.without_input()?);
    let _permit = admit(&api.inquiries)?;
    let found = api.vouchers.balance(actor, wallet).await?;
    let balance = found.value.ok_or_else(|| Problem::not_found("there is no such wallet"))?;
    Ok(answer(
        StatusCode::OK,
        json!({
            "wallet": wallet.to_string(),
            "balance": balance.available.to_string(),
            "held": balance.held.to_string(),
            "arriving": balance.arriving.to_string(),
            "age_ms": found.age_ms,
        }),
    ))
}

async fn history(State(Listener { api, .. }): State<Listener>, Path(number): Path<String>, call: Call) -> Answer {
    let (wallet, (actor, query)) = (wallet(&number)?, call.with_query::<HistoryQuery>()?);
    let _permit = admit(&api.inquiries)?;
    let found = api.vouchers.history(actor, wallet, query.limit.unwrap_or(HISTORY_LIMIT_DEFAULT)).await?;
    let transactions = found.value.movements.iter().map(|movement| {
        let sign = if movement.is_credit { "" } else { "-" };
        json!({
            "id": movement.id.to_string(),
            "kind": movement.kind,
            "amount": format!("{sign}{}", movement.amount),
            "at": movement.at.to_string(),
        })
    });
    let transactions: Vec<Value> = transactions.collect();
    let body = json!({"transactions": transactions, "has_more": found.value.has_more, "age_ms": found.age_ms});
    Ok(answer(StatusCode::OK, body))
}

/// Tells how long the response took here, ledger and bank included, in milliseconds (W3C Server Timing).
async fn timed(request: Request, next: Next) -> impl IntoResponse {
    let began = Instant::now();
    let response = next.run(request).await;
    ([("server-timing", format!("total;dur={:.2}", began.elapsed().as_secs_f64() * 1e3))], response)
}

async fn page(State(Listener { access, .. }): State<Listener>) -> Response {
    let headers = [(CONTENT_TYPE, "text/html; charset=utf-8"), (CONTENT_SECURITY_POLICY, PAGE_POLICY)];
    let main = if access.token.is_none() { "<main data-dev>" } else { "<main>" };
    (headers, include_str!("page/index.html").replace("<main>", main)).into_response()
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

fn payment_json(id: u128, state: PaymentState) -> Value {
    json!({"id": id.to_string(), "status": state.name()})
}

fn receipt_json(id: u128, Receipt { state, amount, at }: Receipt) -> Value {
    json!({"id": id.to_string(), "status": state.name(), "amount": amount.to_string(), "at": at.to_string()})
}

fn operation(id: &str) -> Result<u128, Problem> {
    json::id(id).map_err(|error| Problem::malformed("id", error))
}

fn wallet(number: &str) -> Result<u128, Problem> {
    parse_number(number).map_err(|error| Problem::malformed("wallet", error))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::{io::AsyncWriteExt as _, net::TcpStream, sync::Notify, time::timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_never_ends_does_not_block_shutdown() {
        let arrived = Arc::new(Notify::new());
        let handler = |State(arrived): State<Arc<Notify>>| async move {
            arrived.notify_one();
            pending::<StatusCode>().await
        };
        let router: Router = Router::new().route("/", get(handler)).with_state(arrived.clone());
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut caller = TcpStream::connect(socket.local_addr().unwrap()).await.unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let server = tokio::spawn(serve_and_drain(socket, router, async move { _ = stopped.await }));
        caller.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        arrived.notified().await;
        stop.send(()).unwrap();
        timeout(DRAIN_TIMEOUT * 2, server).await.expect("the drain has a deadline").unwrap().unwrap();
    }
}
