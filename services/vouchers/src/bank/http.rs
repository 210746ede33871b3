//! The simulated bank as a separate process, and the service's connection to it.
//!
//! ```text
//! PUT /movements/{id}/take|give_back|pay_out  {"wallet": "7", "amount": "45000"}  ->  true, or false: refused
//! POST /payouts                               a payout file  ->  its answer
//! PUT /settings                               how it misbehaves
//! GET /statement                              what it has moved
//! ```

use std::{
    future::pending,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Path, State},
    http::{Request, StatusCode},
    routing::{get, post, put},
};
use http_body_util::{BodyExt, Full};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use jangbu_client::Entropy;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};

use super::{Bank, NoResponse, SimulatedBank, Statement, file::PayoutFile};
use crate::json;

/// The deadline of a call to the bank. It is short, because a person waits for the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of the largest payout file: two rows for each of 300,000 merchants.
const FILE_BYTES_MAX: usize = 64 << 20;

/// How the bank misbehaves. The percentages are of all movements.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    pub delay_ms: u64,
    pub refuse_percent: u8,
    /// The share of movements that the bank neither makes nor responds to.
    pub silent_percent: u8,
    /// The share of movements that the bank makes, but never responds to.
    pub late_percent: u8,
}

#[derive(Debug, Serialize, Deserialize)]
struct Movement {
    #[serde(serialize_with = "json::number", deserialize_with = "json::read_number")]
    wallet: u128,
    #[serde(serialize_with = "json::number", deserialize_with = "json::read_number")]
    amount: u128,
}

struct Server {
    books: SimulatedBank,
    settings: Mutex<Settings>,
    entropy: Entropy,
}

/// Serves a simulated bank until the process ends.
pub async fn serve(listener: TcpListener, entropy: Entropy) -> io::Result<()> {
    let server = Server { books: SimulatedBank::default(), settings: Mutex::default(), entropy };
    let router = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/movements/{id}/{what}", put(move_money))
        .route("/payouts", post(pay_merchants).layer(DefaultBodyLimit::max(FILE_BYTES_MAX)))
        .route("/settings", put(set))
        .route("/statement", get(statement))
        .with_state(Arc::new(server));
    axum::serve(listener, router).await
}

async fn set(State(server): State<Arc<Server>>, body: Bytes) -> Result<&'static str, (StatusCode, String)> {
    let settings = serde_json::from_slice(&body).map_err(bad_request)?;
    *server.settings.lock().expect("the lock is not poisoned") = settings;
    Ok("ok\n")
}

async fn statement(State(server): State<Arc<Server>>) -> String {
    serde_json::to_string(&server.books.statement()).expect("the value is serializable")
}

async fn pay_merchants(State(server): State<Arc<Server>>, body: Bytes) -> Result<String, (StatusCode, String)> {
    let file = PayoutFile::read("the payout file", &body).map_err(bad_request)?;
    let percent = server.settings.lock().expect("the lock is not poisoned").refuse_percent;
    Ok(server.books.pay_merchants(file, || (server.entropy)() % 100 < percent.into()).to_string())
}

/// Handles the order of one movement, with the delay and the random faults of the settings.
async fn move_money(
    State(server): State<Arc<Server>>,
    Path((id, what)): Path<(String, String)>,
    body: Bytes,
) -> Result<&'static str, (StatusCode, String)> {
    let id = json::id(&id).map_err(bad_request)?;
    let Movement { wallet, amount } = serde_json::from_slice(&body).map_err(bad_request)?;
    let settings = *server.settings.lock().expect("the lock is not poisoned");
    // A sleep of no time lasts until the timer's next tick: a millisecond or two.
    if settings.delay_ms > 0 {
        sleep(Duration::from_millis(settings.delay_ms)).await;
    }

    // The faults take consecutive ranges of one random number: silent, late, refused. A late movement also counts as
    // refused, unless `refuse_percent` is 0.
    let random = ((server.entropy)() % 100) as u8;
    if random < settings.silent_percent {
        return pending().await;
    }
    let random = random - settings.silent_percent;
    let is_late = random < settings.late_percent;
    let is_refused = random.saturating_sub(settings.late_percent) < settings.refuse_percent;

    let is_done = match what.as_str() {
        "take" => server.books.take(id, wallet, amount, is_refused),
        "give_back" => {
            server.books.give_back(id, wallet, amount);
            true
        }
        "pay_out" => server.books.pay_out(id, wallet, amount),
        _ => return Err(bad_request("a movement must be take, give_back or pay_out")),
    };
    if is_late {
        return pending().await;
    }
    Ok(if is_done { "true" } else { "false" })
}

fn bad_request(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::BAD_REQUEST, error.to_string())
}

/// A connection to the simulated bank.
pub struct HttpBank {
    /// The bank's address, as `host:port`.
    address: String,
    client: Client<HttpConnector, Full<Bytes>>,
}

impl HttpBank {
    pub fn new(address: String) -> Self {
        let mut connector = HttpConnector::new();
        // The time to connect is divided among the addresses of the bank's name, so a silent address is left.
        connector.set_connect_timeout(Some(RESPONSE_TIMEOUT));
        Self { address, client: Client::builder(TokioExecutor::new()).build(connector) }
    }

    /// Orders a movement, and returns whether the bank has made it.
    async fn ask(&self, id: u128, what: &str, wallet: u128, amount: u128) -> Result<bool, NoResponse> {
        let body = serde_json::to_vec(&Movement { wallet, amount }).expect("the value is serializable");
        let request = Request::put(format!("http://{}/movements/{id}/{what}", self.address));
        self.call(request.body(Full::new(body.into())).map_err(|_| NoResponse)?).await
    }

    /// Asks for a movement that is owed. After a refusal it stays owed, and recovery asks again.
    async fn pay(&self, id: u128, what: &str, wallet: u128, amount: u128) -> Result<(), NoResponse> {
        if self.ask(id, what, wallet, amount).await? {
            return Ok(());
        }
        tracing::warn!(%id, what, "the bank refused to pay an amount that is owed");
        Err(NoResponse)
    }

    /// Asks for a movement that moves nothing.
    pub async fn probe(&self) -> Result<(), NoResponse> {
        self.ask(1, "give_back", 0, 0).await.map(drop)
    }

    pub async fn statement(&self) -> Result<Statement, NoResponse> {
        let request = Request::get(format!("http://{}/statement", self.address));
        self.call(request.body(Full::default()).map_err(|_| NoResponse)?).await
    }

    async fn call<T: DeserializeOwned>(&self, request: Request<Full<Bytes>>) -> Result<T, NoResponse> {
        let exchange = async {
            let response = self.client.request(request).await.map_err(|_| NoResponse)?;
            if response.status() != StatusCode::OK {
                return Err(NoResponse);
            }
            let body = response.into_body().collect().await.map_err(|_| NoResponse)?.to_bytes();
            serde_json::from_slice(&body).map_err(|_| NoResponse)
        };
        timeout(RESPONSE_TIMEOUT, exchange).await.map_err(|_| NoResponse)?
    }
}

impl Bank for HttpBank {
    async fn take(&self, id: u128, wallet: u128, amount: u128) -> Result<bool, NoResponse> {
        self.ask(id, "take", wallet, amount).await
    }

    async fn give_back(&self, id: u128, wallet: u128, amount: u128) -> Result<(), NoResponse> {
        self.pay(id, "give_back", wallet, amount).await
    }

    async fn pay_out(&self, id: u128, wallet: u128, amount: u128) -> Result<(), NoResponse> {
        self.pay(id, "pay_out", wallet, amount).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_confirmed_movement_counts_as_done() {
        for (status, body, taken) in [
            (StatusCode::OK, "true", Ok(true)),
            (StatusCode::OK, "false", Ok(false)),
            (StatusCode::OK, "{}", Err(NoResponse)),
            (StatusCode::ACCEPTED, "true", Err(NoResponse)),
            (StatusCode::BAD_GATEWAY, "false", Err(NoResponse)),
        ] {
            let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let bank = HttpBank::new(socket.local_addr().unwrap().to_string());
            let router: Router = Router::new().fallback(move || async move { (status, body) });
            tokio::spawn(axum::serve(socket, router).into_future());
            let paid = if taken == Ok(true) { Ok(()) } else { Err(NoResponse) };
            let found = (bank.take(1, 7, 900).await, bank.give_back(1, 7, 900).await, bank.pay_out(2, 7, 900).await);
            assert_eq!(found, (taken, paid, paid), "{status} {body}");
        }
    }

    #[tokio::test]
    async fn an_id_counts_only_for_its_first_wallet_and_amount() {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bank = HttpBank::new(socket.local_addr().unwrap().to_string());
        tokio::spawn(serve(socket, Arc::new(|| 0)));
        for (wallet, amount, is_first) in [(7, 900, true), (7, 901, false), (8, 900, false), (7, 900, true)] {
            assert_eq!(bank.take(1, wallet, amount).await, Ok(is_first));
            assert_eq!(bank.pay_out(2, wallet, amount).await.is_ok(), is_first);
        }
        for (wallet, amount, taken) in [(7, 901, 900), (8, 900, 900), (7, 900, 0)] {
            assert_eq!(bank.give_back(1, wallet, amount).await, Ok(()));
            assert_eq!(bank.statement().await, Ok(Statement { taken, paid_out: 900 }));
        }
    }
}
