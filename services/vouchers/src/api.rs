//! The HTTP API: routes, their JSON, and a bound on the work in progress.
//!
//! ```text
//! public listener       PUT  /v1/purchases/{id}     POST /v1/purchases/{id}/refund
//!                       GET  /v1/purchases/{id}     GET  /v1/purchases/{id}/refund
//!                       POST /v1/payments/{id}/withdraw
//!                       PUT  /v1/payments/{id}      PUT  /v1/redemptions/{id}      GET /v1/actor, and the pages
//! both                  GET  /v1/payments/{id}      POST /v1/payments/{id}/capture, …/cancel
//!                       GET  /v1/wallets/{number}, …/vouchers, …/transactions
//!                       GET  /v1/merchants/{number}, …/balance, …/transactions, …/sales/{id}
//!                       POST /v1/notes/check
//!                       GET  /v1/status, /v1/notices, /v1/notices.atom, /v1/terms, /livez, /readyz: open to all
//! operator's listener   POST /v1/compensations/{id} PUT  /v1/paper-sales/{id}
//! ```
//!
//! Invariants
//! * Requests beyond the bound are refused at once, before any work: in a queue they would outlast their callers'
//!   deadlines.
//! * Payments, purchases and inquiries have bounds of their own. So a bank that is slow holds up no payment, and
//!   payments no inquiry.
//! * A purchase, refund, cancel, withdrawal or card payment passes its wallet's limit (`api/wallet_limit.rs`) before
//!   it takes a shared permit.
//! * Read replicas answer only what is displayed (`Api::inquirer`). No decision about money rests on them, and neither
//!   does the check of a note, on which a merchant hands over goods.
//!
//! Not here: who is let in (`api/call.rs`); what the operations do, and which actor may (`service.rs`).

mod call;
mod keep_alive;
mod notices;
mod pages;
mod shops;
mod wallet_limit;

use std::{
    io,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::{Path, Request, State},
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    middleware::{Next, from_fn, map_response_with_state},
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use jangbu_client::{Client, ClientError};
use jangbu_proto::json::parse_number;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, oneshot},
    time::{sleep, timeout},
};

pub use self::call::Access;
use self::{call::Call, keep_alive::Connection, wallet_limit::WalletLimit};
use crate::{
    actor::Actor,
    bank::http::HttpBank,
    chart::Kind,
    json,
    ledger::{Freshness, Ledger as _, StaleRead},
    metrics::Metrics,
    problem::Problem,
    service::{
        Execution, Failure, Payment, PaymentKey, PaymentState, Purchase, PurchaseState, Receipt, Recipient, Refunded,
        Vouchers,
    },
    statement::{History, Movement, Voucher},
    status::{Function, Layer, Outcome, Probes, Status},
    terms::{Day, Form},
};

const HISTORY_LIMIT_DEFAULT: u32 = 20;
/// How long a shutdown waits for requests in progress. A half-sent one might never end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The deadline of a probe. It equals the deadline of an inquiry.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that all listeners of an instance share.
pub struct Api {
    pub vouchers: Vouchers<Client, HttpBank>,
    /// A second copy of the service, which answers inquiries about balances, histories and names. Its client may read
    /// from the read replicas, whereas the client of `vouchers` calls only the voters.
    pub inquirer: Vouchers<Client, HttpBank>,
    pub payments: Semaphore,
    /// The permits for redemptions of notes. Each redemption reads twice before it writes, and shops retry it every
    /// second. With the permits of payments, those retries would keep the ledger overloaded after a peak.
    pub redemptions: Semaphore,
    /// The permits for purchases, refunds, compensations and sales of paper.
    pub purchases: Semaphore,
    pub inquiries: Semaphore,
    /// The permits for checks of notes. They are separate, so that a crowd that asks for its balances can't stop paper.
    pub checks: Semaphore,
    pub status: Status,
    pub metrics: Metrics,
    /// The age by which a connection ends with its next response. Without it, callers may keep their connections.
    pub connection_age_max: Option<Duration>,
    /// This is set once the ledger has confirmed the secret. Until then only the status, the terms and the pages are
    /// served.
    pub secret_checked: OnceLock<()>,
    /// This is set once a signal has arrived. The instance still serves, but sends its callers to other instances.
    pub shutting_down: OnceLock<()>,
}

impl Api {
    /// Runs an operation within the bound of its function, and counts its result for the status.
    async fn run<T>(&self, function: Function, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Problem> {
        let permits = match function {
            Function::Payment => &self.payments,
            Function::Paper => &self.redemptions,
            Function::Purchase => &self.purchases,
            Function::Inquiry => &self.inquiries,
        };
        self.run_within(permits, function, work).await
    }

    /// Runs an operation with one of these permits, or refuses it at once if none is free. Counts the result for the
    /// status of `function`.
    async fn run_within<T>(
        &self,
        permits: &Semaphore,
        function: Function,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Problem> {
        if self.secret_checked.get().is_none() {
            return Err(Problem::starting());
        }
        let Ok(_permit) = permits.try_acquire() else {
            self.record(function, Outcome::Shed(Layer::Service));
            return Err(Problem::overloaded());
        };

        let began = Instant::now();
        let result = work.await;
        self.metrics.observe_duration(function, began.elapsed());
        let outcome = match &result {
            Ok(_) => Outcome::Worked,
            Err(Failure::Ledger(ClientError::InvalidRequest(_))) => Outcome::Refused,
            Err(Failure::Ledger(ClientError::Overloaded { is_local: true, .. })) => Outcome::Shed(Layer::Library),
            Err(Failure::Ledger(ClientError::Overloaded { is_local: false, .. })) => Outcome::Shed(Layer::Node),
            Err(
                Failure::Ledger(_)
                | Failure::Bank(_)
                | Failure::PartlyDone(_)
                | Failure::Unexpected(_)
                | Failure::WrongClock,
            ) => Outcome::Failed,
            Err(_) => Outcome::Refused,
        };
        self.record(function, outcome);
        Ok(result?)
    }

    fn record(&self, function: Function, outcome: Outcome) {
        self.status.record(function, outcome);
        self.metrics.count(function, outcome);
    }

    /// Asks a quorum, any replica, and the bank. Changes nothing.
    pub async fn probe(&self) -> Probes {
        async fn works<T, E>(probe: impl Future<Output = Result<T, E>>) -> bool {
            matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(_)))
        }

        if self.secret_checked.get().is_none() {
            return Probes::default();
        }
        let Vouchers { ledger, bank, chart, .. } = &self.vouchers;
        let ids = [chart.trust];
        let inquiry = self.inquirer.ledger.accounts(&ids, Freshness::Stale);
        let quorum = ledger.accounts(&ids, Freshness::Linearizable);
        let (quorum, replica, bank) = tokio::join!(works(quorum), works(inquiry), works(bank.probe()));
        Probes { quorum, replica, bank }
    }

    fn valid_until(&self, form: Form, bought: Day) -> String {
        self.vouchers.scheme.valid_until(form, bought, self.vouchers.today()).to_string()
    }
}

/// The state of one listener's handlers.
#[derive(Clone)]
struct Listener {
    api: Arc<Api>,
    access: Arc<Access>,
    wallets: Arc<WalletLimit>,
}

type Handled = Result<Response, Problem>;

/// Serves until `stop`, then finishes the requests in progress, for a limited time.
pub async fn serve(
    socket: TcpListener,
    api: Arc<Api>,
    access: Access,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let common = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(readiness))
        .route("/v1/status", get(status))
        .route("/v1/notices", get(notices::list))
        .route("/v1/notices.atom", get(notices::feed))
        .route("/v1/terms", get(terms))
        .route("/v1/payments/{id}", get(receipt))
        .route("/v1/payments/{id}/capture", post(capture))
        .route("/v1/payments/{id}/cancel", post(cancel))
        .route("/v1/wallets/{number}", get(balance))
        .route("/v1/wallets/{number}/transactions", get(history))
        .route("/v1/wallets/{number}/vouchers", get(vouchers))
        .route("/v1/merchants/{number}", get(shops::name))
        .route("/v1/merchants/{number}/balance", get(shops::balance))
        .route("/v1/merchants/{number}/transactions", get(shops::history))
        .route("/v1/merchants/{number}/sales/{id}", get(shops::sale))
        .route("/v1/notes/check", post(shops::check))
        .fallback(|| async { Problem::not_found("route not found on this listener") });
    let router = if access.is_for_operator {
        common.route("/v1/compensations/{id}", post(compensate)).route("/v1/paper-sales/{id}", put(shops::sell))
    } else {
        common
            .merge(pages::routes(access.token.is_none()))
            .route("/v1/redemptions/{id}", put(shops::redeem))
            .route("/v1/actor", get(actor))
            .route("/v1/purchases/{id}", put(purchase).layer(from_fn(timed)).get(find_purchase))
            .route("/v1/purchases/{id}/refund", post(refund).get(find_refund))
            .route("/v1/payments/{id}", put(pay))
            .route("/v1/payments/{id}/withdraw", post(withdraw))
    };
    let router = router.layer(map_response_with_state(api.clone(), keep_alive::close_when_due));
    let router: Router = router.with_state(Listener { api, access: Arc::new(access), wallets: Arc::default() });
    serve_and_drain(socket, router, stop).await
}

/// Serves until `stop`, then waits up to `DRAIN_TIMEOUT` for the requests in progress. Connections that outlast the
/// drain end with the process.
async fn serve_and_drain(
    socket: TcpListener,
    router: Router,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let (begin_drain, drain_begun) = oneshot::channel::<()>();
    // Given a plain `Router`, axum rebuilds all routes for each connection.
    let service = router.into_make_service_with_connect_info::<Connection>();
    let server = axum::serve(socket, service).with_graceful_shutdown(async move { _ = drain_begun.await });
    let deadline = async move {
        stop.await;
        _ = begin_drain.send(());
        sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        served = server.into_future() => served,
        () = deadline => {
            tracing::warn!("shutting down with requests still in progress; aborting them");
            Ok(())
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PurchaseBody {
    wallet: Number,
    amount: Number,
    /// The price that the person has confirmed.
    price: Number,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RefundBody {
    /// What was left of the purchase when the person confirmed the refund.
    rest: Number,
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

/// The body of a capture, a cancel or a withdrawal, and the query that reads a payment.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parties {
    wallet: Number,
    merchant: Number,
}

impl Parties {
    fn key(&self, id: u128) -> PaymentKey {
        PaymentKey { id, wallet: self.wallet.0, merchant: self.merchant.0 }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CompensationBody {
    amount: Number,
    #[serde(default)]
    wallets: Vec<Number>,
    #[serde(default)]
    merchants: Vec<Number>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HistoryQuery {
    limit: Option<u32>,
    before: Option<u64>,
}

#[derive(Deserialize)]
struct Number(#[serde(deserialize_with = "json::read_number")] u128);

async fn actor(call: Call) -> Handled {
    let session = call.session.clone();
    Ok(json_response(StatusCode::OK, json!({"actor": call.without_input()?.to_string(), "session": session})))
}

/// Tells a load balancer whether to send requests here. An outage of the ledger or the bank doesn't count: it would
/// remove all instances at once, and with them the inquiries, the status and the notice.
async fn readiness(State(Listener { api, .. }): State<Listener>) -> (StatusCode, &'static str) {
    if api.shutting_down.get().is_some() {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready: shutting down\n")
    } else if api.secret_checked.get().is_none() {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready: no node has confirmed the secret yet\n")
    } else {
        (StatusCode::OK, "ok\n")
    }
}

async fn status(State(Listener { api, .. }): State<Listener>) -> Response {
    json_response(StatusCode::OK, json!(api.status.report()))
}

/// Responds with today's terms, and with what a merchant's page needs to check notes without a network.
async fn terms(State(Listener { api, .. }): State<Listener>) -> Response {
    let scheme = &api.vouchers.scheme;
    let today = api.vouchers.today();
    let terms = scheme.on(today);
    let body = json!({
        "ledger": scheme.ledger,
        "discount_percent": terms.discount_percent,
        "purchase_minimum": terms.purchase_minimum.to_string(),
        "purchase_limit": terms.purchase_limit.to_string(),
        "holding_cap": terms.holding_cap.to_string(),
        "valid_until": api.valid_until(Form::Digital, today),
        "full_refund_days": terms.full_refund_days,
        "refund_used_percent": terms.refund_used_percent,
        "payment_minimum": scheme.payment_minimum.to_string(),
        "offline_cap": scheme.offline_cap.to_string(),
        "paper_keys": scheme.paper_keys.iter().map(ToString::to_string).collect::<Vec<_>>(),
    });
    json_response(StatusCode::OK, body)
}

async fn purchase(
    State(Listener { api, wallets, .. }): State<Listener>,
    Path(id): Path<String>,
    call: Call,
) -> Handled {
    let id = operation_id(&id)?;
    let (actor, body) = call.with_body::<PurchaseBody>()?;
    let _wallet_permit = wallets.admit(actor, body.wallet.0)?;
    let buying = api.vouchers.purchase(actor, id, body.wallet.0, body.amount.0, body.price.0);
    let (made, purchase) = api.run(Function::Purchase, buying).await?;
    Ok(execution_response(made, purchase_json(id, purchase, api.valid_until(Form::Digital, purchase.day))))
}

async fn find_purchase(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Handled {
    let id = operation_id(&id)?;
    let actor = call.without_input()?;
    // Like the lookup of a payment, this waits for a quorum, but not for the bank. So it takes no purchase's permit.
    let body = match api.run(Function::Payment, api.vouchers.find_purchase(actor, id)).await? {
        PurchaseState::Done(purchase) => purchase_json(id, purchase, api.valid_until(Form::Digital, purchase.day)),
        PurchaseState::Pending => json!({"id": id.to_string(), "status": "pending"}),
        PurchaseState::Failed => json!({"id": id.to_string(), "status": "failed"}),
    };
    Ok(json_response(StatusCode::OK, body))
}

async fn refund(State(Listener { api, wallets, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Handled {
    let id = operation_id(&id)?;
    let (actor, body) = call.with_body::<RefundBody>()?;
    let _wallet_permit = match actor {
        Actor::Person(wallet) => Some(wallets.admit(actor, wallet)?),
        // The service refuses a refund by these actors.
        Actor::Merchant(_) | Actor::Operator => None,
    };
    let refunded = api.run(Function::Purchase, api.vouchers.refund(actor, id, body.rest.0)).await?;
    Ok(json_response(StatusCode::OK, refund_json(id, refunded)))
}

async fn find_refund(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Handled {
    let id = operation_id(&id)?;
    let actor = call.without_input()?;
    let refunded = api.run(Function::Payment, api.vouchers.find_refund(actor, id)).await?;
    Ok(json_response(StatusCode::OK, refund_json(id, refunded)))
}

async fn pay(State(Listener { api, wallets, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Handled {
    let id = operation_id(&id)?;
    let (actor, body) = call.with_body::<PaymentBody>()?;
    let payment = Payment {
        id,
        wallet: body.wallet.0,
        merchant: body.merchant.0,
        amount: body.amount.0,
        is_by_card: body.method == Method::Card,
    };
    // The limit of open holds is checked by a read, which concurrent card payments would all pass.
    let _wallet_permit = if payment.is_by_card { Some(wallets.admit(actor, payment.wallet)?) } else { None };
    let (made, state) = api.run(Function::Payment, api.vouchers.pay(actor, &payment)).await?;
    Ok(execution_response(made, payment_json(id, state)))
}

async fn withdraw(
    State(Listener { api, wallets, .. }): State<Listener>,
    Path(id): Path<String>,
    call: Call,
) -> Handled {
    let id = operation_id(&id)?;
    let (actor, body) = call.with_body::<Parties>()?;
    let _wallet_permit = wallets.admit(actor, body.wallet.0)?;
    let body = match api.run(Function::Payment, api.vouchers.withdraw_payment(actor, body.key(id))).await? {
        Some(receipt) => receipt_json(id, receipt),
        None => payment_json(id, PaymentState::Cancelled),
    };
    Ok(json_response(StatusCode::OK, body))
}

async fn receipt(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Handled {
    let id = operation_id(&id)?;
    let (actor, query) = call.with_query::<Parties>()?;
    // This read counts as a payment, not as an inquiry: it is a step of a sale, and waits for a quorum.
    let receipt = api.run(Function::Payment, api.vouchers.receipt(actor, query.key(id))).await?;
    Ok(json_response(StatusCode::OK, receipt_json(id, receipt)))
}

async fn capture(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Handled {
    let id = operation_id(&id)?;
    let (actor, body) = call.with_body::<Parties>()?;
    let receipt = api.run(Function::Payment, api.vouchers.capture(actor, body.key(id))).await?;
    Ok(json_response(StatusCode::OK, receipt_json(id, receipt)))
}

async fn cancel(State(Listener { api, wallets, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Handled {
    let id = operation_id(&id)?;
    let (actor, body) = call.with_body::<Parties>()?;
    let _wallet_permit = wallets.admit(actor, body.wallet.0)?;
    api.run(Function::Payment, api.vouchers.cancel_payment(actor, body.key(id))).await?;
    Ok(json_response(StatusCode::OK, payment_json(id, PaymentState::Cancelled)))
}

async fn compensate(State(Listener { api, .. }): State<Listener>, Path(id): Path<String>, call: Call) -> Handled {
    let id = operation_id(&id)?;
    let (actor, body) = call.with_body::<CompensationBody>()?;
    let wallets = body.wallets.iter().map(|wallet| Recipient::Wallet(wallet.0));
    let merchants = body.merchants.iter().map(|merchant| Recipient::Merchant(merchant.0));
    let recipients: Vec<Recipient> = wallets.chain(merchants).collect();
    let refused = api.run(Function::Purchase, api.vouchers.compensate(actor, id, &recipients, body.amount.0)).await?;
    let paid = recipients.len() - refused.len();
    let refused = refused.iter().map(|(recipient, refusal)| match recipient {
        Recipient::Wallet(number) => json!({"wallet": number.to_string(), "reason": refusal.reason}),
        Recipient::Merchant(number) => json!({"merchant": number.to_string(), "reason": refusal.reason}),
    });
    Ok(json_response(StatusCode::OK, json!({"paid": paid, "refused": refused.collect::<Vec<_>>()})))
}

/// Responds with a wallet's balance and its age.
async fn balance(State(Listener { api, .. }): State<Listener>, Path(wallet): Path<String>, call: Call) -> Handled {
    let wallet = number("wallet", &wallet)?;
    let actor = call.without_input()?;
    let found = api.run(Function::Inquiry, api.inquirer.balance(actor, wallet)).await?;
    let balance = found.value.ok_or_else(|| Problem::not_found("wallet not found"))?;
    Ok(json_response(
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

/// Responds with the lots in a wallet, each with the amount of its refund or the reason why it has none.
async fn vouchers(
    State(Listener { api, wallets, .. }): State<Listener>,
    Path(wallet): Path<String>,
    call: Call,
) -> Handled {
    let wallet = number("wallet", &wallet)?;
    let actor = call.without_input()?;
    let _wallet_permit = wallets.admit(actor, wallet)?;
    let found = api.run(Function::Inquiry, api.inquirer.vouchers(actor, wallet)).await?;
    let vouchers = found.value.iter().map(|Voucher { lot, refund }| {
        // An opening balance may have no day.
        let day = lot.day.is_date().then_some(lot.day);
        let subsidy = if lot.purchase.is_some() { lot.subsidy } else { 0 };
        json!({
            "purchase": lot.purchase.map(|id| id.to_string()),
            "amount": lot.amount.to_string(),
            "rest": lot.rest.to_string(),
            "subsidy": subsidy.to_string(),
            "day": day.map(|day| day.to_string()),
            "valid_until": day.map(|day| api.valid_until(Form::Digital, day)),
            "refund": refund.and_then(Result::ok).map(|amount| amount.to_string()),
            "refund_refusal": refund.and_then(Result::err).map(|refusal| refusal.reason),
        })
    });
    Ok(json_response(StatusCode::OK, json!({"vouchers": vouchers.collect::<Vec<_>>(), "age_ms": found.age_ms})))
}

async fn history(State(Listener { api, .. }): State<Listener>, Path(wallet): Path<String>, call: Call) -> Handled {
    let wallet = number("wallet", &wallet)?;
    let (actor, query) = call.with_query::<HistoryQuery>()?;
    let limit = query.limit.unwrap_or(HISTORY_LIMIT_DEFAULT);
    let found = api.run(Function::Inquiry, api.inquirer.history(actor, wallet, limit, query.before)).await?;
    Ok(history_response(&api, found))
}

fn history_response(api: &Api, found: StaleRead<History>) -> Response {
    let transactions: Vec<Value> = found.value.movements.iter().map(|movement| movement_json(api, movement)).collect();
    let body = json!({
        "transactions": transactions,
        "has_more": found.value.earlier.is_some(),
        "earlier": found.value.earlier.map(|at| at.to_string()),
        "age_ms": found.age_ms,
    });
    json_response(StatusCode::OK, body)
}

/// Renders one line of a history. A debit has a negative amount.
fn movement_json(api: &Api, movement: &Movement) -> Value {
    let sign = if movement.is_credit { "" } else { "-" };
    let mut line = json!({
        "id": movement.id.to_string(),
        "kind": movement.kind,
        "amount": format!("{sign}{}", movement.amount),
        "at": movement.at.to_string(),
    });
    if let Some(purchase) = movement.purchase {
        line["subsidy"] = purchase.subsidy.to_string().into();
        line["valid_until"] = api.valid_until(Form::Digital, purchase.day).into();
    }
    match &movement.party {
        Some(party) if Kind::of(party.account) == Some(Kind::Wallet) => {
            line["wallet"] = party.number.to_string().into()
        }
        Some(party) => line["merchant"] = json!({"number": party.number.to_string(), "name": party.name}),
        None => {}
    }
    line
}

/// Tells how long the response took here, ledger and bank included, in milliseconds (W3C Server Timing).
async fn timed(request: Request, next: Next) -> impl IntoResponse {
    let began = Instant::now();
    let response = next.run(request).await;
    ([("server-timing", format!("total;dur={:.2}", began.elapsed().as_secs_f64() * 1e3))], response)
}

/// Responds with 201 if this call has carried the operation out, and with 200 if it was a repetition.
fn execution_response(made: Execution, body: Value) -> Response {
    json_response(if made == Execution::Now { StatusCode::CREATED } else { StatusCode::OK }, body)
}

fn json_response(status: StatusCode, body: Value) -> Response {
    (status, [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")], body.to_string()).into_response()
}

fn purchase_json(id: u128, purchase: Purchase, valid_until: String) -> Value {
    json!({
        "id": id.to_string(),
        "status": if purchase.is_refunded { "refunded" } else { "done" },
        "amount": purchase.amount.to_string(),
        "price": purchase.price().to_string(),
        "subsidy": purchase.subsidy.to_string(),
        "valid_until": valid_until,
    })
}

fn refund_json(id: u128, refunded: Refunded) -> Value {
    let status = if refunded.is_paid_out { "refunded" } else { "owed" };
    json!({"id": id.to_string(), "status": status, "amount": refunded.amount.to_string()})
}

fn payment_json(id: u128, state: PaymentState) -> Value {
    json!({"id": id.to_string(), "status": state.name()})
}

fn receipt_json(id: u128, Receipt { state, amount, at }: Receipt) -> Value {
    json!({"id": id.to_string(), "status": state.name(), "amount": amount.to_string(), "at": at.to_string()})
}

fn operation_id(id: &str) -> Result<u128, Problem> {
    json::id(id).map_err(|error| Problem::malformed("id", error))
}

fn number(field: &str, text: &str) -> Result<u128, Problem> {
    parse_number(text).map_err(|error| Problem::malformed(field, error))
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
