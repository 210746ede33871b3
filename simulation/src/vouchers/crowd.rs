//! An open loop of requests to the voucher service: each is sent when it is due, whether or not earlier ones were
//! answered.
//!
//! As in `jangbu-lab drill`, the capacity is measured first, with a fixed number of requests in flight, and the load of
//! each phase is a multiple of it.
//!
//! Invariants
//! * In each phase a part of the possible payments and inquiries is answered in time (`open_under_overload`).
//!
//! Not here: the service's HTTP port and its limits; they use real sockets.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    ops::Range,
    rc::Rc,
    time::Duration,
};

use futures_util::future::{join, join_all};
use jangbu_ledger::CreateTransferStatus as Status;
use jangbu_vouchers::{
    actor::Actor,
    chart::{Kind, code},
    ledger::Ledger,
    service::{Failure, PURCHASES_MAX, Payment},
};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tokio_util::task::TaskTracker;

use super::{MERCHANT, OPERATOR_INSTANCE, Platform, Service, repeat};
use crate::{
    plan::{Crowd, LoadPhase, MEASURING_MS},
    random::Rng,
    recorder::Phase,
};

/// How long a person waits for a response.
const PATIENCE: Duration = Duration::from_secs(3);

/// Of what is asked for and within the capacity. It tells a service that works from one that has collapsed; speed is
/// measured on real processes.
const ANSWERED_PERCENT_MIN: u64 = 30;

/// A share of fewer requests says nothing.
const JUDGED_COUNT_MIN: u64 = 20;

/// Won: what a wallet begins with, and what is paid or bought at once.
const BALANCE: u128 = 300_000;
const PAYMENT: u128 = 1_000;
const PURCHASE: u128 = 10_000;

const IMPORTED_AT_ONCE: usize = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Balance,
    Payment,
    Purchase,
    Refund,
}

/// Counts of each kind of [`Request`].
#[derive(Default)]
struct Tally {
    sent: [Cell<u64>; 4],
    answered: [Cell<u64>; 4],
}

struct Load {
    platform: Rc<Platform>,
    plan: Crowd,
    began: Instant,
    /// Each with the bound on purchases and refunds that its HTTP API has.
    instances: Vec<(Service, Semaphore)>,
    rng: RefCell<Rng>,
    /// Purchases that can be refunded: id and person.
    purchases: RefCell<VecDeque<(u128, u64)>>,
}

/// Sends the whole load, and checks what was answered. `began`: when the plan's times begin.
pub(super) async fn run(platform: Rc<Platform>, plan: Crowd, began: Instant) {
    let instances =
        (1..=plan.instances).map(|number| (platform.service(number), Semaphore::new(PURCHASES_MAX))).collect();
    let rng = RefCell::new(Rng::new(platform.seed, "crowd"));
    let load = Rc::new(Load { platform, plan, began, instances, rng, purchases: RefCell::default() });
    load.import(0..load.plan.wallets, jangbu_client::EVENTS_MAX).await;
    let capacity = load.capacity().await;
    let (tallies, ()) = join(load.send_phases(capacity), load.import_beside()).await;
    load.plan.phases.iter().zip(tallies).for_each(|(phase, tally)| load.judge(*phase, &tally));
}

impl Load {
    /// Answers a second.
    async fn capacity(&self) -> u64 {
        sleep_until(self.at(MEASURING_MS.start)).await;
        let tally = Tally::default();
        let one_after_the_other = async |_| {
            loop {
                self.request(&tally).await;
                sleep(Duration::from_millis(1)).await;
            }
        };
        let _: Result<Vec<()>, _> =
            timeout_at(self.at(MEASURING_MS.end), join_all((0..self.plan.in_flight).map(one_after_the_other))).await;
        let answered: u64 = tally.answered.iter().map(Cell::get).sum();
        let capacity = answered * 1_000 / (MEASURING_MS.end - MEASURING_MS.start);
        self.platform.recorder.line("crowd", "note", format!("the capacity is {capacity} requests per second"));
        if capacity == 0 {
            self.platform.recorder.violation("open_under_overload", "the service completes no request".into());
        }
        capacity
    }

    async fn send_phases(self: &Rc<Self>, capacity: u64) -> Vec<Rc<Tally>> {
        let (requests, mut tallies, mut from_ms) = (TaskTracker::new(), Vec::new(), MEASURING_MS.end);
        for phase in &self.plan.phases {
            let (tally, count) = (Rc::new(Tally::default()), capacity * phase.percent * phase.for_ms / 100_000);
            for index in (0..count).take_while(|_| self.platform.recorder.phase() == Phase::Load) {
                let due = self.at(from_ms + phase.for_ms * index / count);
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                let (load, tally) = (self.clone(), tally.clone());
                requests.spawn_local(async move { load.request(&tally).await });
            }
            tallies.push(tally);
            from_ms += phase.for_ms;
        }
        requests.close();
        requests.wait().await;
        tallies
    }

    fn judge(&self, phase: LoadPhase, tally: &Tally) {
        for request in [Request::Balance, Request::Payment, Request::Purchase, Request::Refund] {
            let (sent, answered) = (tally.sent[request as usize].get(), tally.answered[request as usize].get());
            let possible = sent * 100 / phase.percent.max(100);
            let text = format!("load {} %, {request:?}: {answered} of {sent} answered", phase.percent);
            let is_judged = matches!(request, Request::Balance | Request::Payment) && possible >= JUDGED_COUNT_MIN;
            if is_judged && answered * 100 < possible * ANSWERED_PERCENT_MIN {
                self.platform.recorder.violation("open_under_overload", text);
            } else if sent > 0 {
                self.platform.recorder.line("crowd", "note", text);
            }
        }
    }

    /// One person's request. If their instance is down, or is killed meanwhile, they ask the next one with the same id.
    async fn request(&self, tally: &Tally) {
        let (request, id, person) = self.draw();
        tally.sent[request as usize].update(|count| count + 1);
        let (now, own) = (Instant::now(), person as usize % self.instances.len());
        let ask = |instance: usize| self.ask(instance, request, id, person);
        let outage = self.plan.outages_ms.iter().find(|outage| own == 0 && now < self.at(outage.end));
        let answer = timeout_at(now + PATIENCE, async {
            let Some(killed_at) = outage.map(|outage| self.at(outage.start)) else { return ask(own).await };
            if now < killed_at
                && let Ok(answer) = timeout_at(killed_at, ask(own)).await
            {
                return answer;
            }
            ask(own + 1).await
        });
        if let Ok(Ok(()) | Err(Failure::Refused(_))) = answer.await {
            tally.answered[request as usize].update(|count| count + 1);
        }
    }

    fn draw(&self) -> (Request, u128, u64) {
        let mut rng = self.rng.borrow_mut();
        let (id, person) = (u128::from(rng.next_u64()), rng.below(self.plan.wallets));
        let [balance, payment, purchase] = self.plan.requests.map(u64::from);
        match rng.below(100) {
            drawn if drawn < balance => (Request::Balance, id, person),
            drawn if drawn < balance + payment => (Request::Payment, id, person),
            drawn if drawn < balance + payment + purchase => (Request::Purchase, id, person),
            _ => match self.purchases.borrow_mut().pop_front() {
                Some((purchase, buyer)) => (Request::Refund, purchase, buyer),
                None => (Request::Purchase, id, person),
            },
        }
    }

    async fn ask(&self, instance: usize, request: Request, id: u128, person: u64) -> Result<(), Failure> {
        let (service, purchases) = &self.instances[instance];
        let permit = matches!(request, Request::Purchase | Request::Refund).then(|| purchases.try_acquire());
        let _permit = permit.transpose().map_err(|_| Failure::Contended)?;
        let (wallet, actor) = (wallet(person), Actor::Person(wallet(person)));
        let payment = Payment { id, wallet, merchant: MERCHANT, amount: PAYMENT, is_by_card: false };
        // The rare ones are boxed: their futures are large.
        match request {
            Request::Balance => service.balance(actor, wallet).await.map(drop),
            Request::Payment => service.pay(actor, &payment).await.map(drop),
            Request::Purchase => {
                Box::pin(service.purchase(actor, id, wallet, PURCHASE)).await?;
                self.purchases.borrow_mut().push_back((id, person));
                Ok(())
            }
            Request::Refund => Box::pin(service.refund(actor, id)).await.map(drop),
        }
    }

    async fn import_beside(&self) {
        let mut first = self.plan.wallets;
        for &(at_ms, count) in &self.plan.imports {
            sleep_until(self.at(at_ms)).await;
            self.import(first..first + count, IMPORTED_AT_ONCE).await;
            first += count;
        }
    }

    /// Opens wallets, each with a balance from another operator.
    async fn import(&self, people: Range<u64>, at_once: usize) {
        let (recorder, chart) = (&self.platform.recorder, self.platform.chart());
        let (ledger, wallets) = (self.platform.ledger(OPERATOR_INSTANCE), people.map(wallet).collect::<Vec<_>>());
        for wallets in wallets.chunks(at_once) {
            let opening = |to| chart.transfer(chart.opening_id(to), chart.trust, to, BALANCE, code::OPENING);
            let accounts: Vec<_> = wallets.iter().map(|wallet| chart.account(Kind::Wallet, *wallet)).collect();
            let transfers: Vec<_> = accounts.iter().map(|account| opening(account.id)).collect();
            let statuses = repeat(async || {
                ledger.create_accounts(&accounts).await?;
                Ok(ledger.create_transfers(&transfers).await?)
            });
            let is_made = |status: &Status| matches!(status, Status::Created | Status::Exists);
            if !statuses.await.is_ok_and(|statuses| statuses.iter().all(is_made)) {
                return recorder.violation("open_under_overload", "balances could not be imported".into());
            }
        }
        recorder.line("crowd", "note", format!("{} balances are imported", wallets.len()));
    }

    fn at(&self, ms: u64) -> Instant {
        self.began + Duration::from_millis(ms)
    }
}

fn wallet(person: u64) -> u128 {
    u128::from(person) + 1
}
