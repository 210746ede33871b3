//! The people of a drill: what they ask of the voucher service, and what becomes of it.
//!
//! An open loop: each request is sent when it is due, however late earlier ones are answered. A phone turns to the
//! other instance of the service if one can't be reached, with the same id. A request that is answered with "retry
//! later" counts as refused. This module also stands for the gateway in front of the service: it has the gateway's
//! token, and names each request's actor.
//!
//! Invariants
//! * Every payment that the service confirmed is recorded, also one that was confirmed too late for its person.

use std::{
    cell::RefCell,
    collections::VecDeque,
    fmt::Display,
    io,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use jangbu_cli::development::load::{
    driver::{self, Call, Pace, Schedule, Step},
    tally::{Outcome, Tally},
};
use jangbu_client::id;
use jangbu_transport::TcpTransport;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::time::timeout_at;

use super::plan::Requests;
use crate::http_pool::{Pool, request_with};

/// What people ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    Balance,
    Payment,
    Purchase,
    Refund,
}

impl Ask {
    pub const ALL: [Ask; 4] = [Ask::Balance, Ask::Payment, Ask::Purchase, Ask::Refund];
}

/// A value for each [`Ask`].
pub type ByAsk<T> = [T; 4];

/// How long a person looks at the phone before the request has failed.
pub const PATIENCE: Duration = Duration::from_secs(3);

/// Requests that wait for an answer. Who comes while there are more gets no connection.
const IN_FLIGHT_MAX: usize = 6_000;

pub const MERCHANTS_COUNT: u64 = 1_000;

/// A payment, as it was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Payment {
    pub id: u128,
    pub wallet: u64,
    pub merchant: u64,
    pub amount: u64,
    pub is_confirmed: bool,
}

/// What people experienced.
pub struct Experience {
    /// The class of a request is its [`Ask`].
    pub tally: Tally,
    /// All that were sent.
    pub payments: Vec<Payment>,
}

impl Experience {
    /// Returns the function with the lowest share of served requests in these seconds, and that share.
    pub fn least_served(&self, seconds: Range<usize>) -> (Ask, f64) {
        let shares = Ask::ALL.map(|ask| {
            let summary = self.tally.summary(ask as usize, seconds.clone());
            (ask, if summary.offered == 0 { 1.0 } else { summary.answered as f64 / summary.offered as f64 })
        });
        shares.into_iter().min_by(|(_, one), (_, other)| one.total_cmp(other)).expect("there are functions")
    }
}

pub struct People {
    /// The connections to the instances of the service, and the token that they require.
    instances: Vec<Pool>,
    token: String,
    requests: Requests,
    count: u64,
    /// Purchases that can be refunded.
    purchases: RefCell<VecDeque<Payment>>,
    payments: RefCell<Vec<Payment>>,
}

impl People {
    pub fn new(addresses: &[String], token: String, requests: Requests, count: u64) -> People {
        let instances = pools(addresses);
        People { instances, token, requests, count, purchases: RefCell::default(), payments: RefCell::default() }
    }

    /// Sends the requests of all steps when they are due.
    pub async fn come(self, steps: &[Step], began: Instant) -> Experience {
        let pace = Pace::open(began, Schedule::new(steps, 0, 1), IN_FLIGHT_MAX);
        let people = &self;
        let mut random = SmallRng::seed_from_u64(1);
        let next = move |due: Instant| {
            let (ask, payment) = people.draw(&mut random);
            Some(Call { class: ask as usize, may_skip: false, outcome: people.call(ask, payment, due) })
        };
        let tally = driver::drive(pace.with_retry_timeout(PATIENCE), next).await;
        Experience { tally, payments: self.payments.into_inner() }
    }

    fn draw(&self, random: &mut SmallRng) -> (Ask, Payment) {
        let Requests { balance, payment, purchase, .. } = self.requests;
        let ask = match random.random_range(0..100) {
            drawn if drawn < balance => Ask::Balance,
            drawn if drawn < balance + payment => Ask::Payment,
            drawn if drawn < balance + payment + purchase => Ask::Purchase,
            _ => match self.purchases.borrow_mut().pop_front() {
                Some(purchase) => return (Ask::Refund, purchase),
                None => Ask::Purchase,
            },
        };
        let new = Payment {
            id: id().0,
            wallet: random.random_range(1..=self.count),
            merchant: random.random_range(1..=MERCHANTS_COUNT),
            amount: random.random_range(10..50) * 100,
            is_confirmed: false,
        };
        (ask, new)
    }

    async fn call(&self, ask: Ask, payment: Payment, due: Instant) -> Outcome {
        let request = self.request(ask, payment);
        let (status, outcome) = send(&self.instances, payment.wallet, &request, due).await;
        let is_confirmed = matches!(status, Some(200 | 201));
        match ask {
            Ask::Payment => self.payments.borrow_mut().push(Payment { is_confirmed, ..payment }),
            Ask::Purchase if is_confirmed => self.purchases.borrow_mut().push_back(payment),
            _ => {}
        }
        outcome
    }

    fn request(&self, ask: Ask, Payment { id, wallet, merchant, amount, .. }: Payment) -> String {
        let fields = fields(&self.token, format_args!("person:{wallet}"));
        let request = |method: &str, path: &str, body: &str| request_with(method, path, &fields, body);
        match ask {
            Ask::Balance => request("GET", &format!("/v1/wallets/{wallet}"), ""),
            Ask::Payment => {
                let body = format!(r#"{{"wallet":"{wallet}","merchant":"{merchant}","amount":"{amount}"}}"#);
                request("PUT", &format!("/v1/payments/{id}"), &body)
            }
            Ask::Purchase => {
                let body = format!(r#"{{"wallet":"{wallet}","amount":"{PURCHASE}","price":"{PURCHASE}"}}"#);
                request("PUT", &format!("/v1/purchases/{id}"), &body)
            }
            Ask::Refund => {
                request("POST", &format!("/v1/purchases/{id}/refund"), &format!(r#"{{"rest":"{PURCHASE}"}}"#))
            }
        }
    }
}

/// Won, of each purchase.
const PURCHASE: u64 = 10_000;

pub fn pools(addresses: &[String]) -> Vec<Pool> {
    addresses.iter().map(|address| Pool::new(address.clone(), Arc::new(TcpTransport))).collect()
}

/// The header fields that a gateway adds.
pub fn fields(token: &str, actor: impl Display) -> String {
    format!("host: localhost\r\nauthorization: Bearer {token}\r\nvoucher-actor: {actor}\r\n")
}

/// Sends the request of the wallet or merchant with this number. Returns the response's status, if one came in time,
/// and its meaning.
pub async fn send(instances: &[Pool], number: u64, request: &str, due: Instant) -> (Option<u16>, Outcome) {
    match timeout_at((due + PATIENCE).into(), exchange(instances, number, request)).await {
        // A refusal by the rules of the service or of the ledger is an answer, too.
        Ok(Ok(status @ (200 | 201 | 404 | 409 | 422))) => (Some(status), Outcome::Answered),
        Ok(Ok(status @ (429 | 503))) => (Some(status), Outcome::Refused),
        Ok(Ok(status)) => (Some(status), Outcome::failed(format!("status {status}"))),
        Ok(Err(error)) => (None, Outcome::failed(format!("connection: {}", error.kind()))),
        Err(_) => (None, Outcome::failed("timeout")),
    }
}

/// Each caller has an instance, and another one if that can't be reached.
async fn exchange(instances: &[Pool], number: u64, request: &str) -> io::Result<u16> {
    let own = number as usize % instances.len();
    let mut outcome = Err(io::ErrorKind::NotConnected.into());
    for instance in instances[own..].iter().chain(&instances[..own]) {
        outcome = instance.send(request).await.map(|(status, _)| status);
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}
