//! The people of a drill: what they ask of the voucher service, and what becomes of it.
//!
//! An open loop: each request is sent when it is due, however late earlier ones are answered. A phone turns to the other instance of the
//! service if one can't be reached, with the same id. A request that is answered with "retry later" counts as refused.
//! This module also stands for the gateway in front of the service: it has the gateway's token, and names each request's actor.
//!
//! Invariants
//! * Latency counts from when a request was due.
//! * Every payment that the service confirmed is recorded, also one that was confirmed too late for its person.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use jangbu_client::id;
use jangbu_transport::TcpTransport;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::time::{sleep_until, timeout_at};

use super::plan::Requests;
use crate::{
    http::pool::{Pool, request_with},
    load::open_loop::{Schedule, Step, tally::Tally},
};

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

/// Lets this program, and those that it starts, have as many connections as the system allows. The usual limit is 1,024.
pub fn allow_connections() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls only use the struct that they are given, which lives here.
    unsafe {
        if libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) == 0 {
            limit.rlim_cur = limit.rlim_max;
            libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit);
        }
    }
}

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
#[derive(Default)]
pub struct Experience {
    /// Of the requests that were due in each second.
    pub seconds: Vec<ByAsk<Tally>>,
    /// When requests were answered, from the beginning.
    pub answered_at: ByAsk<Vec<Duration>>,
    /// Requests that were neither answered nor refused, by reason.
    pub failures: BTreeMap<String, u64>,
    /// All that were sent.
    pub payments: Vec<Payment>,
}

/// The connections to the instances of the service, and the token that they require.
struct Gateway {
    instances: Vec<Pool>,
    token: String,
}

pub struct People {
    gateway: Rc<Gateway>,
    requests: Requests,
    count: u64,
    random: SmallRng,
    /// Purchases that can be refunded.
    purchases: VecDeque<Payment>,
    experience: Experience,
}

struct Asked {
    ask: Ask,
    payment: Payment,
    due: Duration,
}

enum Answer {
    Done,
    /// The rules of the service or of the ledger don't allow it. That is an answer, too.
    NotAllowed,
    /// Nothing was done: too many people.
    ComeBackLater,
    Failed(String),
}

impl People {
    pub fn new(addresses: &[String], token: String, requests: Requests, count: u64) -> People {
        let instances = addresses.iter().map(|address| Pool::new(address.clone(), Arc::new(TcpTransport))).collect();
        People {
            gateway: Rc::new(Gateway { instances, token }),
            requests,
            count,
            random: SmallRng::seed_from_u64(1),
            purchases: VecDeque::new(),
            experience: Experience::default(),
        }
    }

    /// Has so many requests in flight for some time, each sent when another is answered.
    pub async fn saturate(mut self, in_flight: usize, lasts: Duration) -> Experience {
        let (began, mut calls) = (Instant::now(), FuturesUnordered::new());
        while began.elapsed() < lasts || !calls.is_empty() {
            while began.elapsed() < lasts && calls.len() < in_flight {
                let asked = self.next(began.elapsed());
                calls.push(call(self.gateway.clone(), asked, began));
            }
            if let Some((asked, answer)) = calls.next().await {
                self.answered(&asked, answer, began.elapsed());
            }
        }
        self.experience
    }

    /// Sends the requests of all steps when they are due.
    pub async fn come(mut self, steps: &[Step], began: Instant) -> Experience {
        let mut schedule = Schedule::new(steps, 0, 1).peekable();
        let mut calls = FuturesUnordered::new();
        loop {
            while let Some(due) = schedule.next_if(|due| *due <= began.elapsed()) {
                let asked = self.next(due);
                if calls.len() < IN_FLIGHT_MAX {
                    calls.push(call(self.gateway.clone(), asked, began));
                } else {
                    self.answered(&asked, Answer::Failed("no connection".into()), due);
                }
            }
            let next = schedule.peek().map(|due| began + *due);
            tokio::select! {
                biased;
                Some((asked, answer)) = calls.next() => self.answered(&asked, answer, began.elapsed()),
                () = sleep_until(next.unwrap_or(began).into()), if next.is_some() => {}
                else => return self.experience,
            }
        }
    }

    fn next(&mut self, due: Duration) -> Asked {
        let Requests { balance, payment, purchase, .. } = self.requests;
        let ask = match self.random.random_range(0..100) {
            drawn if drawn < balance => Ask::Balance,
            drawn if drawn < balance + payment => Ask::Payment,
            drawn if drawn < balance + payment + purchase => Ask::Purchase,
            _ if self.purchases.is_empty() => Ask::Purchase,
            _ => Ask::Refund,
        };
        let new = Payment {
            id: id().0,
            wallet: self.random.random_range(1..=self.count),
            merchant: self.random.random_range(1..=MERCHANTS_COUNT),
            amount: self.random.random_range(10..50) * 100,
            is_confirmed: false,
        };
        let payment = if ask == Ask::Refund { self.purchases.pop_front().expect("there is one") } else { new };
        self.second(due)[ask as usize].offered += 1;
        Asked { ask, payment, due }
    }

    fn second(&mut self, due: Duration) -> &mut ByAsk<Tally> {
        let (seconds, index) = (&mut self.experience.seconds, due.as_secs() as usize);
        if seconds.len() <= index {
            seconds.resize(index + 1, ByAsk::default());
        }
        &mut seconds[index]
    }

    fn answered(&mut self, asked: &Asked, answer: Answer, at: Duration) {
        let Asked { ask, payment, due } = *asked;
        if ask == Ask::Payment {
            self.experience.payments.push(Payment { is_confirmed: matches!(answer, Answer::Done), ..payment });
        }
        if ask == Ask::Purchase && matches!(answer, Answer::Done) {
            self.purchases.push_back(payment);
        }
        match answer {
            Answer::Done | Answer::NotAllowed if at - due <= PATIENCE => {
                self.second(due)[ask as usize].answered(at - due);
                self.experience.answered_at[ask as usize].push(at);
            }
            Answer::Done | Answer::NotAllowed => self.failed("answered too late".into()),
            Answer::ComeBackLater => self.second(due)[ask as usize].refused += 1,
            Answer::Failed(why) => self.failed(why),
        }
    }

    fn failed(&mut self, why: String) {
        *self.experience.failures.entry(why).or_default() += 1;
    }
}

async fn call(gateway: Rc<Gateway>, asked: Asked, began: Instant) -> (Asked, Answer) {
    let Payment { id, wallet, merchant, amount, .. } = asked.payment;
    let token = &gateway.token;
    let fields = format!("host: localhost\r\nauthorization: Bearer {token}\r\nvoucher-actor: person:{wallet}\r\n");
    let request = |method: &str, path: &str, body: &str| request_with(method, path, &fields, body);
    let request = match asked.ask {
        Ask::Balance => request("GET", &format!("/v1/wallets/{wallet}"), ""),
        Ask::Payment => {
            let body = format!(r#"{{"wallet":"{wallet}","merchant":"{merchant}","amount":"{amount}"}}"#);
            request("PUT", &format!("/v1/payments/{id}"), &body)
        }
        Ask::Purchase => {
            let body = format!(r#"{{"wallet":"{wallet}","amount":"{PURCHASE}"}}"#);
            request("PUT", &format!("/v1/purchases/{id}"), &body)
        }
        Ask::Refund => request("POST", &format!("/v1/purchases/{id}/refund"), ""),
    };
    let deadline = (began + asked.due + PATIENCE).into();
    let answer = match timeout_at(deadline, send(&gateway.instances, wallet, &request)).await {
        Ok(Ok(200 | 201)) => Answer::Done,
        Ok(Ok(404 | 409 | 422)) => Answer::NotAllowed,
        Ok(Ok(429 | 503)) => Answer::ComeBackLater,
        Ok(Ok(status)) => Answer::Failed(format!("status {status}")),
        Ok(Err(error)) => Answer::Failed(format!("connection: {}", error.kind())),
        Err(_) => Answer::Failed("no answer in time".into()),
    };
    (asked, answer)
}

/// Won, of each purchase.
const PURCHASE: u64 = 10_000;

/// Each person has an instance, and another one if that can't be reached.
async fn send(instances: &[Pool], wallet: u64, request: &str) -> io::Result<u16> {
    let own = wallet as usize % instances.len();
    let mut outcome = Err(io::ErrorKind::NotConnected.into());
    for instance in instances[own..].iter().chain(&instances[..own]) {
        outcome = instance.send(request).await.map(|(status, _)| status);
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}
