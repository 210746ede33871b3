//! An open loop of requests to the voucher service: each is sent when it is due, whether or not earlier ones were
//! answered.
//!
//! The capacity is estimated first, with a fixed number of requests in flight, and the load of each phase is a multiple
//! of it. The estimate can be below the highest goodput, which `jangbu-lab drill` searches for.
//!
//! Invariants
//! * In each phase a part of the possible payments and balance reads is answered in time (`open_under_overload`).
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
    ledger::Ledger,
    opening::{COLUMNS, Import},
    service::{Failure, PURCHASES_MAX, Payment},
    terms::Day,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tokio_util::task::TaskTracker;

use super::{MERCHANT, OPERATOR_INSTANCE, Platform, Service, retry};
use crate::{
    plan::{Crowd, LoadPhase, MEASURING_MS, RequestMix},
    random::Rng,
    time::EPOCH_NS,
};

const INVARIANT: &str = "open_under_overload";

/// How long a person waits for a response.
const DEADLINE: Duration = Duration::from_secs(3);

/// The share of the requests within the capacity that must be answered. It only tells a working service from a
/// collapsed service, because speed is measured on real processes.
const ANSWERED_PERCENT_MIN: u64 = 30;

/// With fewer requests than this, the answered share depends too much on chance to be checked.
const JUDGED_COUNT_MIN: u64 = 20;

/// The opening balance of a wallet, and the amounts of each payment and purchase, in won.
const BALANCE: u128 = 300_000;
const PAYMENT: u128 = 1_000;
const PURCHASE: u128 = 10_000;

/// How many wallets an import under load opens with one call.
const IMPORTED_AT_ONCE: usize = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Balance,
    Payment,
    Purchase,
    Refund,
}

const OPERATIONS: [Operation; 4] = [Operation::Balance, Operation::Payment, Operation::Purchase, Operation::Refund];

#[derive(Clone, Copy)]
struct Request {
    operation: Operation,
    id: u128,
    person: u64,
}

/// The requests of one phase, counted by their [`Operation`].
#[derive(Default)]
struct Tally {
    sent: [Cell<u64>; OPERATIONS.len()],
    answered: [Cell<u64>; OPERATIONS.len()],
}

struct Instance {
    service: Service,
    /// The limit on concurrent purchases and refunds that the service's HTTP API has.
    purchase_permits: Semaphore,
}

struct Load {
    platform: Rc<Platform>,
    plan: Crowd,
    began: Instant,
    instances: Vec<Instance>,
    rng: RefCell<Rng>,
    /// The purchases that can be refunded, oldest first.
    purchases: RefCell<VecDeque<Request>>,
}

/// Sends the whole load, and checks what was answered. The plan's times count from `began`.
pub(super) async fn run(platform: Rc<Platform>, plan: Crowd, began: Instant) {
    let mut instances = Vec::new();
    for number in 1..=plan.instances {
        instances.push(Instance { service: platform.service(number), purchase_permits: Semaphore::new(PURCHASES_MAX) });
    }
    let rng = RefCell::new(Rng::new(platform.seed, "crowd"));
    let load = Rc::new(Load { platform, plan, began, instances, rng, purchases: RefCell::default() });

    load.import(0..load.plan.wallets, jangbu_client::EVENTS_MAX).await;
    let capacity = load.measure_capacity().await;
    let (tallies, ()) = join(load.send_phases(capacity), load.import_under_load()).await;

    for (phase, tally) in load.plan.phases.iter().zip(tallies) {
        load.check_phase(*phase, &tally);
    }
}

impl Load {
    /// Returns how many requests per second the service answers in a closed loop.
    async fn measure_capacity(&self) -> u64 {
        sleep_until(self.at(MEASURING_MS.start)).await;
        let tally = Tally::default();
        let callers = (0..self.plan.in_flight).map(|_| self.send_in_closed_loop(&tally));
        // Only the timeout ends the callers.
        let _ = timeout_at(self.at(MEASURING_MS.end), join_all(callers)).await;

        let answered: u64 = tally.answered.iter().map(Cell::get).sum();
        let capacity = answered * 1_000 / (MEASURING_MS.end - MEASURING_MS.start);
        self.platform.recorder.line("crowd", "note", format!("the capacity is {capacity} requests per second"));
        if capacity == 0 {
            self.platform.recorder.violation(INVARIANT, "the service completes no request".into());
        }
        capacity
    }

    /// Sends one request after the other, until the future is dropped.
    async fn send_in_closed_loop(&self, tally: &Tally) {
        loop {
            self.send_random_request(tally).await;
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Sends the requests of each phase at even intervals, and waits until all have ended. Returns each phase's tally.
    async fn send_phases(self: &Rc<Self>, capacity: u64) -> Vec<Rc<Tally>> {
        let requests = TaskTracker::new();
        let mut tallies = Vec::new();
        let mut from_ms = MEASURING_MS.end;
        for phase in &self.plan.phases {
            let tally = Rc::new(Tally::default());
            let count = phase.requests_count(capacity);
            for index in (0..count).take_while(|_| self.platform.is_running()) {
                let due = self.at(from_ms + phase.for_ms * index / count);
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                let load = self.clone();
                let tally = tally.clone();
                requests.spawn_local(async move { load.send_random_request(&tally).await });
            }
            tallies.push(tally);
            from_ms += phase.for_ms;
        }

        requests.close();
        requests.wait().await;
        tallies
    }

    /// Checks that enough payments and balance reads of a phase were answered, and adds all counts to the trace.
    fn check_phase(&self, phase: LoadPhase, tally: &Tally) {
        for operation in OPERATIONS {
            let sent = tally.sent[operation as usize].get();
            let answered = tally.answered[operation as usize].get();
            let within_capacity = sent * 100 / phase.percent.max(100);
            let is_essential = matches!(operation, Operation::Balance | Operation::Payment);
            let has_collapsed = answered * 100 < within_capacity * ANSWERED_PERCENT_MIN;

            let text = format!("load {} %, {operation:?}: {answered} of {sent} answered", phase.percent);
            if is_essential && has_collapsed && within_capacity >= JUDGED_COUNT_MIN {
                self.platform.recorder.violation(INVARIANT, text);
            } else if sent > 0 {
                self.platform.recorder.line("crowd", "note", text);
            }
        }
    }

    /// Sends one request, and counts it. It counts as answered if it succeeds or is refused before the deadline.
    async fn send_random_request(&self, tally: &Tally) {
        let request = self.draw_request();
        tally.sent[request.operation as usize].update(|count| count + 1);

        let deadline = Instant::now() + DEADLINE;
        let Ok(response) = timeout_at(deadline, self.send_with_failover(request)).await else { return };
        if matches!(response, Ok(()) | Err(Failure::Refused(_))) {
            tally.answered[request.operation as usize].update(|count| count + 1);
        }
    }

    /// Sends a request to its person's instance. If that instance is down, or is killed meanwhile, the next instance
    /// gets the request with the same id.
    async fn send_with_failover(&self, request: Request) -> Result<(), Failure> {
        let instance = request.person as usize % self.instances.len();
        let Some(killed_at) = self.outage_start(instance) else { return self.send(instance, request).await };
        if Instant::now() < killed_at {
            let attempt = timeout_at(killed_at, self.send(instance, request)).await;
            if let Ok(response) = attempt {
                return response;
            }
        }
        self.send(instance + 1, request).await
    }

    /// Returns the start of an instance's current or next outage. Only the first instance has outages.
    fn outage_start(&self, instance: usize) -> Option<Instant> {
        if instance != 0 {
            return None;
        }
        let outage = self.plan.outages_ms.iter().find(|outage| Instant::now() < self.at(outage.end))?;
        Some(self.at(outage.start))
    }

    /// Draws a request by the plan's mix. A refund takes the oldest purchase, or becomes a purchase if there is none.
    fn draw_request(&self) -> Request {
        let mut rng = self.rng.borrow_mut();
        let id = u128::from(rng.next_u64());
        let person = rng.below(self.plan.wallets);
        let RequestMix { balances, payments, purchases } = self.plan.requests;
        let operation = match rng.below(100) as u32 {
            drawn if drawn < balances => Operation::Balance,
            drawn if drawn < balances + payments => Operation::Payment,
            drawn if drawn < balances + payments + purchases => Operation::Purchase,
            _ => Operation::Refund,
        };
        if operation != Operation::Refund {
            return Request { operation, id, person };
        }

        match self.purchases.borrow_mut().pop_front() {
            Some(purchase) => Request { operation, ..purchase },
            None => Request { operation: Operation::Purchase, id, person },
        }
    }

    /// Sends a request to one instance, which sheds the purchases and refunds above its limit.
    async fn send(&self, instance: usize, request: Request) -> Result<(), Failure> {
        let Instance { service, purchase_permits } = &self.instances[instance];
        let Request { operation, id, person } = request;
        let wallet = wallet(person);
        let actor = Actor::Person(wallet);

        // Purchases and refunds are rare and have large futures, so they are boxed.
        match operation {
            Operation::Balance => service.balance(actor, wallet).await.map(drop),
            Operation::Payment => {
                let payment = Payment { id, wallet, merchant: MERCHANT, amount: PAYMENT, is_by_card: false };
                service.pay(actor, &payment).await.map(drop)
            }
            Operation::Purchase => {
                let _permit = purchase_permits.try_acquire().map_err(|_| Failure::Contended)?;
                Box::pin(service.purchase(actor, id, wallet, PURCHASE, u128::MAX)).await?;
                self.purchases.borrow_mut().push_back(request);
                Ok(())
            }
            Operation::Refund => {
                let _permit = purchase_permits.try_acquire().map_err(|_| Failure::Contended)?;
                Box::pin(service.refund(actor, id, u128::MAX)).await.map(drop)
            }
        }
    }

    /// Runs each import of the plan at its time, for people who have no wallet yet.
    async fn import_under_load(&self) {
        let mut first_person = self.plan.wallets;
        for import in &self.plan.imports {
            sleep_until(self.at(import.at_ms)).await;
            self.import(first_person..first_person + import.wallets, IMPORTED_AT_ONCE).await;
            first_person += import.wallets;
        }
    }

    /// Opens a wallet with a balance for each person, `at_once` in a call, as in a migration from another operator.
    async fn import(&self, people: Range<u64>, at_once: usize) {
        let recorder = &self.platform.recorder;
        let chart = self.platform.chart();
        let ledger = self.platform.ledger(OPERATOR_INSTANCE);
        let wallets: Vec<u128> = people.map(wallet).collect();

        for batch in wallets.chunks(at_once) {
            let mut csv = COLUMNS.join(",") + "\n";
            for wallet in batch {
                csv += &format!("{wallet},1,{BALANCE},,,\n");
            }
            let import = Import::read("lots", csv.as_bytes(), &chart, &self.platform.scheme, Day::at(EPOCH_NS));
            let Import { accounts, transfers, .. } = import.expect("the balances are within the holding cap");

            let statuses = retry(async || {
                ledger.create_accounts(&accounts).await?;
                Ok(ledger.import(&transfers).await?)
            })
            .await;

            let is_booked = |status: &Status| matches!(status, Status::Created | Status::Exists);
            if !statuses.is_ok_and(|statuses| statuses.iter().all(is_booked)) {
                recorder.violation(INVARIANT, "balances could not be imported".into());
                return;
            }
        }
        recorder.line("crowd", "note", format!("{} balances are imported", wallets.len()));
    }

    /// Converts a time of the plan to an instant.
    fn at(&self, ms: u64) -> Instant {
        self.began + Duration::from_millis(ms)
    }
}

/// Returns the number of a person's wallet. People count from 0, and wallets from 1.
fn wallet(person: u64) -> u128 {
    u128::from(person) + 1
}
