//! The voucher service on the simulated cluster: people buy, pay and give back, and instances of the service end in the middle of
//! it, as does a part of what the bank should answer.
//!
//! All its calls are in the history like those of other clients, so the auditor checks the ledger's answers to them. The rules of
//! the vouchers are checked at the end, over all change events, and against the bank's own books.

mod crowd;

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::join_all;
use jangbu_client::{Client, ClientConfig, ClientError, Page, Read, ReadAt};
use jangbu_ledger as product;
use jangbu_ledger::{CreateTransferStatus, EventKind, TransferId};
use jangbu_node::environment::Clock;
use jangbu_vouchers::{
    audit::Audit,
    bank::{Bank, NoAnswer, SimulatedBank, Statement},
    chart::Kind,
    ledger::Ledger,
    service::{Failure, Payment, Vouchers},
    terms::Scheme,
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    actors::{client_address, client_config},
    auditor::{Books, describe, records::*},
    client_adapter::{self, account_filter_in, account_in, account_out, transfer_in, transfer_out},
    environment::SimClock,
    marks,
    plan::Plan,
    random::Rng,
    recorder::{Phase, Recorder},
    time::now_ns,
};

const PEOPLE: u64 = 5;
/// They share these, so that they get in each other's way; then others, before all limits are reached.
const WALLETS: u64 = 2;
const TURNS_WITH_WALLETS: u64 = 8;
/// Of the bank's answers.
const LOST_PERCENT: u64 = 10;
/// How often an instance ends while it works on an operation.
const KILLED_PERCENT: u64 = 20;

type Service = Vouchers<Recorded, ForgetfulBank>;

/// The terms of a plan's vouchers, if it has any.
pub fn scheme(plan: &Plan) -> Option<Scheme> {
    plan.vouchers.as_ref().map(|terms| Scheme::parse(terms).expect("the terms were checked when they were read"))
}

/// What all instances of the service share.
#[derive(Clone)]
struct Platform {
    recorder: Recorder,
    seed: u64,
    nodes: usize,
    scheme: Scheme,
    bank: ForgetfulBank,
    deadline: Duration,
    attempts_max: u32,
}

impl Platform {
    fn service(&self, number: u64) -> Service {
        let (clock, entropy) = (SimClock::default(), self.config(&format!("ids {number}")).entropy);
        Vouchers::new(
            self.ledger(number),
            self.bank.clone(),
            self.scheme.clone(),
            Arc::new(move || clock.wall_ns()),
            entropy,
        )
    }

    fn ledger(&self, number: u64) -> Recorded {
        let first = number as usize % self.nodes;
        let addresses = (first..self.nodes).chain(0..first).map(client_address);
        let client = Client::connect(addresses, self.config(&format!("vouchers {number}"))).expect("addresses");
        Recorded {
            recorder: self.recorder.clone(),
            client,
            number: 6_000 + number as u32,
            retries: self.attempts_max > 1,
        }
    }

    fn config(&self, name: &str) -> ClientConfig {
        client_config(self.seed, name, self.deadline, self.attempts_max)
    }
}

/// Uses the service through all nodes until the load ends, then settles what is left.
pub async fn people(recorder: Recorder, plan: Plan, scheme: Scheme) {
    recorder.data().callers_running += 1;
    while recorder.phase() == Phase::Founding {
        sleep(Duration::from_millis(20)).await;
    }
    let (began, Plan { seed, nodes, crowd, .. }) = (Instant::now(), plan);
    let bank = ForgetfulBank { books: Rc::default(), rng: Rc::new(RefCell::new(Rng::new(seed, "bank"))) };
    let (deadline, attempts_max) = match crowd {
        Some(_) => (Duration::from_secs(2), ClientConfig::default().attempts_max),
        // One attempt, so that each call's outcome is known exactly.
        None => (Duration::from_secs(1), 1),
    };
    let platform =
        Platform { recorder: recorder.clone(), seed, nodes, scheme, bank: bank.clone(), deadline, attempts_max };
    let first = platform.service(0);
    settle(async || first.set_up(&[1]).await).await;
    match crowd {
        Some(crowd) => crowd::run(platform, crowd, began).await,
        None => {
            drop(join_all((1..=PEOPLE).map(|number| person(&recorder, platform.service(number), seed, number))).await)
        }
    }
    // Nothing disturbs it any more.
    while settle(async || first.recover(0).await).await.is_some_and(|recovered| recovered != Default::default()) {}
    recorder.data().bank = Some(bank.books.statement());
    recorder.data().callers_running -= 1;
}

async fn person(recorder: &Recorder, service: Service, seed: u64, number: u64) {
    let mut rng = Rng::new(seed, &format!("person {number}"));
    let id = |person: u64, turn: u64| TransferId(0x70 << 120 | u128::from(person) << 64 | u128::from(turn));
    let merchant = Kind::Merchant.account(1);
    for turn in 1.. {
        sleep(Duration::from_millis(rng.below(100))).await;
        if recorder.phase() != Phase::Load {
            return;
        }
        let wallet = turn / TURNS_WITH_WALLETS * WALLETS + rng.below(WALLETS);
        let wallet = Kind::Wallet.account(wallet.into());
        let amount = u128::from(rng.range(1, 9)) * 50_000;
        let (mine, some) = (id(number, turn), id(rng.range(1, PEOPLE), rng.range(turn.saturating_sub(3).max(1), turn)));
        let payment = Payment { id: mine, wallet, merchant, amount, is_by_card: rng.percent(20) };
        let operation = rng.below(10);
        let once = async || match operation {
            0..4 => service.purchase(mine, wallet, amount).await.map(drop),
            4..7 => service.pay(&payment).await.map(drop),
            7 => service.cancel_payment(some).await,
            8 => service.refund(some).await.map(drop),
            _ => service.compensate(some.0, &[wallet], amount / 10).await.map(drop),
        };
        if rng.percent(KILLED_PERCENT) {
            // Dropped in the middle: nothing of it is left but what is in the ledger and at the bank.
            let _ = timeout(Duration::from_millis(rng.below(60)), once()).await;
        } else {
            let is_done = settle(once).await.is_some();
            if is_done && operation < 4 {
                recorder.mark(&marks::BOUGHT);
            }
            if is_done && operation == 8 {
                recorder.mark(&marks::REFUNDED);
            }
        }
    }
}

/// Repeats an operation until its outcome is known, within a bound. `None`: it is refused, or never got an answer.
async fn settle<T>(operation: impl AsyncFn() -> Result<T, Failure>) -> Option<T> {
    for _ in 0..300 {
        match operation().await {
            Ok(done) => return Some(done),
            Err(Failure::Refused(_) | Failure::Conflict(_) | Failure::NotFound) => return None,
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
    None
}

/// Checks the rules of the vouchers over all that happened.
pub fn breaches(scheme: &Scheme, books: &Books, bank: Statement) -> Vec<String> {
    let mut audit = Audit::new(scheme);
    for event in &books.events {
        audit.event(&jangbu_client::ChangeEvent {
            timestamp: event.timestamp,
            kind: EventKind::from_code(event.kind).expect("a kind"),
            transfer: transfer_out(&event.transfer),
            debit_account: account_out(&event.debit_account),
            credit_account: account_out(&event.credit_account),
        });
    }
    audit.finish(Some(bank)).breaches
}

/// A bank of which some answers never arrive, and some orders neither.
#[derive(Clone)]
struct ForgetfulBank {
    books: Rc<SimulatedBank>,
    rng: Rc<RefCell<Rng>>,
}

impl ForgetfulBank {
    async fn ask<T>(&self, act: impl FnOnce(&SimulatedBank) -> T) -> Result<T, NoAnswer> {
        let (delay, is_lost, is_late) = {
            let mut rng = self.rng.borrow_mut();
            (rng.below(30), rng.percent(LOST_PERCENT), rng.percent(LOST_PERCENT))
        };
        sleep(Duration::from_millis(delay)).await;
        if is_lost {
            return Err(NoAnswer);
        }
        let answer = act(&self.books);
        if is_late { Err(NoAnswer) } else { Ok(answer) }
    }
}

impl Bank for ForgetfulBank {
    async fn take(&self, id: u128, _wallet: u128, amount: u128) -> Result<bool, NoAnswer> {
        self.ask(|books| books.take(id, amount, id.is_multiple_of(7))).await
    }

    async fn give_back(&self, id: u128) -> Result<(), NoAnswer> {
        self.ask(|books| books.give_back(id)).await
    }

    async fn pay_out(&self, id: u128, _wallet: u128, amount: u128) -> Result<(), NoAnswer> {
        self.ask(|books| books.pay_out(id, amount)).await
    }
}

/// A client whose calls are recorded for the auditor.
struct Recorded {
    recorder: Recorder,
    client: Client,
    number: u32,
    retries: bool,
}

/// Records a call when it has ended, or when the service has.
struct OpenCall<'a> {
    recorder: &'a Recorder,
    call: Call,
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.recorder.call(Call { answered_ns: now_ns(), ..self.call.clone() });
    }
}

impl Recorded {
    async fn ask(&self, op: Op, level: Level) -> Result<Answer, ClientError> {
        let answer = Answer::Unknown("the service has ended".into());
        let call = Call {
            client: self.number,
            op,
            level,
            invoked_ns: now_ns(),
            answered_ns: 0,
            answer,
            retried: self.retries,
        };
        let mut open = OpenCall { recorder: &self.recorder, call };
        open.call.answer = client_adapter::call(&self.client, &open.call.op, level).await;
        match open.call.answer.clone() {
            answer @ (Answer::Written { .. } | Answer::Read { .. }) => Ok(answer),
            Answer::Unavailable(message) => Err(ClientError::Unavailable { reason: String::new(), message }),
            answer => Err(ClientError::OutcomeUnknown { ids: Vec::new(), message: describe(&answer) }),
        }
    }

    async fn read<T>(&self, op: Op, level: Level, rows: impl FnOnce(Rows, u64) -> T) -> Result<Read<T>, ClientError> {
        match self.ask(op, level).await? {
            Answer::Read { log_index, timestamp, staleness_ns, rows: found, scanned_to } => {
                Ok(Read { at: ReadAt { log_index, term: 0, timestamp, staleness_ns }, value: rows(found, scanned_to) })
            }
            answer => panic!("a read was answered with {answer:?}"),
        }
    }

    async fn page(
        &self,
        filter: &product::AccountFilter,
        level: Level,
    ) -> Result<Read<Page<product::Transfer>>, ClientError> {
        let page = |rows, scanned_to| Page { items: transfers(rows), scanned_to };
        self.read(Op::AccountTransfers(account_filter_in(filter)), level, page).await
    }
}

impl Ledger for Recorded {
    async fn open_accounts(&self, accounts: &[product::Account]) -> Result<(), ClientError> {
        let op = Op::CreateAccounts(accounts.iter().map(account_in).collect());
        self.ask(op, Level::Linearizable).await.map(drop)
    }

    async fn create_transfers(
        &self,
        transfers: &[product::Transfer],
    ) -> Result<Vec<CreateTransferStatus>, ClientError> {
        let op = Op::CreateTransfers(transfers.iter().map(transfer_in).collect());
        let Answer::Written { results, .. } = self.ask(op, Level::Linearizable).await? else {
            panic!("a write is answered with its results");
        };
        let status = |result: &Outcome| CreateTransferStatus::from_code(result.status).expect("a status");
        Ok(results.iter().map(status).collect())
    }

    async fn accounts(&self, ids: &[product::AccountId]) -> Result<Vec<product::Account>, ClientError> {
        let op = Op::LookupAccounts(ids.iter().map(|id| id.0).collect());
        Ok(self.read(op, Level::Linearizable, |rows, _| accounts(rows)).await?.value)
    }

    async fn balances(&self, ids: &[product::AccountId]) -> Result<Read<Vec<product::Account>>, ClientError> {
        let op = Op::LookupAccounts(ids.iter().map(|id| id.0).collect());
        self.read(op, Level::Local, |rows, _| accounts(rows)).await
    }

    async fn transfers(&self, ids: &[TransferId]) -> Result<Vec<product::Transfer>, ClientError> {
        let op = Op::LookupTransfers(ids.iter().map(|id| id.0).collect());
        Ok(self.read(op, Level::Linearizable, |rows, _| transfers(rows)).await?.value)
    }

    async fn account_transfers(
        &self,
        filter: &product::AccountFilter,
    ) -> Result<Read<Page<product::Transfer>>, ClientError> {
        self.page(filter, Level::Linearizable).await
    }

    async fn statement(&self, filter: &product::AccountFilter) -> Result<Read<Page<product::Transfer>>, ClientError> {
        self.page(filter, Level::Local).await
    }
}

fn accounts(rows: Rows) -> Vec<product::Account> {
    match rows {
        Rows::Accounts(rows) => rows.iter().map(account_out).collect(),
        rows => panic!("accounts were asked for, not {rows:?}"),
    }
}

fn transfers(rows: Rows) -> Vec<product::Transfer> {
    match rows {
        Rows::Transfers(rows) => rows.iter().map(transfer_out).collect(),
        rows => panic!("transfers were asked for, not {rows:?}"),
    }
}
