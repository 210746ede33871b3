//! Many clients change one wallet at once. Time is simulated, and each seed gives another order.

use std::{cell::RefCell, time::Duration};

use futures_util::future::join_all;
use jangbu_vouchers::{
    actor::Actor,
    service::{Failure, Payment, PaymentKey, PaymentState, Refunded},
};
use tokio::time::sleep;

use crate::world::{Faults, Service, World, balance};

const SEEDS: u64 = 300;
const WALLET: u128 = 7;
const HOLDER: Actor = Actor::Person(WALLET);

fn simulate(test: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().expect("a runtime").block_on(test);
}

/// Repeats an operation as long as its outcome is unknown.
pub(crate) async fn retry<T>(operation: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    loop {
        match operation().await {
            Err(Failure::Ledger(_) | Failure::Bank(_) | Failure::PartlyDone(_) | Failure::Contended) => {}
            Err(Failure::Unexpected(what)) => panic!("{what}"),
            known => return known,
        }
    }
}

/// A client that does this and that, also with what others have bought. Returns how many refunds it got.
async fn client(world: &World, service: &Service, number: u64, by_card: bool, bought: &RefCell<Vec<u128>>) -> usize {
    let wallet = WALLET;
    let shop = Actor::Merchant(1);
    let id = |turn: u64| u128::from(number * 1_000 + turn);
    let mut refunds = 0;
    for turn in 1..=12 {
        // Of any client, and of any kind.
        let some = u128::from(world.random(1..6) * 1_000 + world.random(1..13));
        let key = PaymentKey { id: some, wallet, merchant: 1 };
        let amount = u128::from(world.random(1..9) * 100_000);
        let payment = |is_by_card| Payment { id: id(turn), wallet, merchant: 1, amount: amount / 2, is_by_card };
        match world.random(0..12) {
            0..4 => {
                if retry(async || service.purchase(HOLDER, id(turn), wallet, amount).await).await.is_ok() {
                    bought.borrow_mut().push(id(turn));
                }
            }
            4..7 => drop(retry(async || service.pay(HOLDER, &payment(false)).await).await),
            7 => drop(retry(async || service.pay(HOLDER, &payment(by_card)).await).await),
            8 => drop(retry(async || service.capture(shop, key).await).await),
            9 => drop(retry(async || service.cancel_payment(shop, key).await).await),
            10 => {
                let newest = bought.borrow().last().copied().unwrap_or(some);
                refunds += retry(async || service.refund(HOLDER, newest).await).await.is_ok() as usize;
            }
            _ => drop(retry(async || service.compensate(Actor::Operator, some, &[wallet], amount / 10).await).await),
        }
    }
    refunds
}

#[test]
fn five_clients_at_once_break_no_rule() {
    let mut purchases = 0;
    let mut refunds = 0;
    for seed in 0..SEEDS {
        simulate(async {
            let world = World::new(seed);
            let services = [world.service().await, world.service().await];
            world.set_faults(Faults { delay_ms: 5, lost_percent: 3, ..Faults::default() });
            let bought = RefCell::default();
            // There is no refund while a card payment is open, so half of the seeds have none.
            let by_card = seed % 2 == 0;
            let clients = (1..6).map(|number| client(&world, &services[number as usize % 2], number, by_card, &bought));
            refunds += join_all(clients).await.iter().sum::<usize>();
            purchases += bought.borrow().len();
            world.set_faults(Faults::default());
            world.wait(Duration::from_secs(60));
            services[0].recover(0).await.expect("everything answers again");
            let report = world.audit(&services[0], true);
            assert!(report.breaches.is_empty(), "seed {seed}: {report:#?}");
            assert_eq!(report.owed_by_refunds, 0, "seed {seed}: all refunds are paid out");
        });
    }
    println!("{SEEDS} seeds: {purchases} purchases, {refunds} refunds");
    assert!(purchases > 1_000 && refunds > 100, "the clients do something: {purchases}, {refunds}");
}

#[test]
fn a_thousand_purchases_at_once_end_exactly_at_the_cap() {
    simulate(async {
        let world = World::new(0);
        let service = world.service().await;
        world.set_faults(Faults { delay_ms: 5, ..Faults::default() });
        let wallet = service.chart.wallet(WALLET);
        let purchases = (1..=1_000).map(|id| service.purchase(HOLDER, id, WALLET, 50_000));
        let made = join_all(purchases).await.iter().filter(|made| made.is_ok()).count();
        let account = jangbu_vouchers::ledger::Ledger::accounts(&world, &[wallet]).await.expect("it answers").remove(0);
        assert_eq!((made, balance(&account)), (40, 2_000_000));
        assert!(world.audit(&service, true).breaches.is_empty());
    });
}

#[test]
fn no_purchase_is_refused_because_of_a_stale_read() {
    simulate(async {
        let world = World::new(1);
        let service = world.service().await;
        service.purchase(HOLDER, 1, WALLET, 10_000).await.expect("it opens the wallet");
        world.set_faults(Faults { stale_purchase: 1_000_000_000, ..Faults::default() });
        service.purchase(HOLDER, 2, WALLET, 10_000).await.expect("the wallet is far below its cap");
    });
}

#[test]
fn concurrent_refunds_all_succeed_and_each_purchase_is_paid_out_once() {
    for seed in 0..SEEDS {
        simulate(async {
            let world = World::new(seed);
            let service = world.service().await;
            for id in [1, 2] {
                service.purchase(HOLDER, id, WALLET, 50_000).await.expect("nothing disturbs it");
            }
            world.set_faults(Faults { delay_ms: 5, ..Faults::default() });
            for refunded in join_all([1, 1, 1, 2, 2].map(|id| service.refund(HOLDER, id))).await {
                assert_eq!(refunded.ok(), Some(Refunded { amount: 45_000, is_paid_out: true }), "seed {seed}");
            }
            assert_eq!(world.bank_statement().paid_out, 90_000, "seed {seed}");
            assert_eq!(world.audit(&service, true).breaches, [""; 0], "seed {seed}");
        });
    }
}

#[test]
fn a_cancelled_payment_never_stands_whatever_races_with_the_cancel() {
    for seed in 0..SEEDS {
        simulate(async {
            let world = World::new(seed);
            let service = world.service().await;
            service.purchase(HOLDER, 1, WALLET, 50_000).await.expect("nothing disturbs it");
            world.set_faults(Faults { delay_ms: 5, lost_percent: 3, ..Faults::default() });
            let payment = Payment { id: 2, wallet: WALLET, merchant: 1, amount: 3_000, is_by_card: seed % 2 == 0 };
            let shop = Actor::Merchant(1);
            let key = payment.key();
            let cancel = async |after_ms: u64| {
                sleep(Duration::from_millis(world.random(0..after_ms))).await;
                retry(async || service.cancel_payment(shop, key).await).await.expect("a cancel is never refused");
            };
            let pay_and_capture = async {
                retry(async || service.pay(HOLDER, &payment).await).await.expect("the wallet has the money");
                drop(retry(async || service.capture(shop, key).await).await);
            };
            tokio::join!(biased; pay_and_capture, cancel(10), cancel(20));
            world.set_faults(Faults::default());
            let (_, state) = service.pay(HOLDER, &payment).await.expect("it reports the state");
            let left = service.balance(HOLDER, WALLET).await.expect("it answers").value.expect("it exists");
            assert_eq!((state, left.available), (PaymentState::Cancelled, 50_000), "seed {seed}");
            assert_eq!(world.audit(&service, true).breaches, [""; 0], "seed {seed}");
        });
    }
}
