//! Many clients change one wallet at once. Time is simulated, and each seed gives another order.

use std::{cell::RefCell, collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use jangbu_vouchers::{
    actor::Actor,
    service::{Failure, Payment, PaymentKey, PaymentState, Recipient, Refunded},
    terms::Day,
};
use tokio::time::sleep;

use crate::{
    hostile::refusal,
    world::{ANY, Faults, Service, World, balance},
};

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

/// Runs one operation at a crossing of the other. `pauses_first` chooses the operation that is paused.
async fn interleave<T, U>(
    world: &World,
    pauses_first: bool,
    crossing: u64,
    first: impl Future<Output = T>,
    second: impl Future<Output = U>,
) -> Option<(T, U)> {
    if pauses_first {
        return world.interleave(crossing, first, second).await;
    }
    let (second, first) = world.interleave(crossing, second, first).await?;
    Some((first, second))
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
                if retry(async || service.purchase(HOLDER, id(turn), wallet, amount, ANY).await).await.is_ok() {
                    bought.borrow_mut().push(id(turn));
                }
            }
            4..7 => drop(retry(async || service.pay(HOLDER, &payment(false)).await).await),
            7 => drop(retry(async || service.pay(HOLDER, &payment(by_card)).await).await),
            8 => drop(retry(async || service.capture(shop, key).await).await),
            9 => drop(retry(async || service.cancel_payment(shop, key).await).await),
            10 => {
                let newest = bought.borrow().last().copied().unwrap_or(some);
                refunds += retry(async || service.refund(HOLDER, newest, ANY).await).await.is_ok() as usize;
            }
            _ => {
                let recipients = [Recipient::Wallet(wallet)];
                drop(retry(async || service.compensate(Actor::Operator, some, &recipients, amount / 10).await).await);
            }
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
        let purchases = (1..=1_000).map(|id| service.purchase(HOLDER, id, WALLET, 50_000, ANY));
        let made = join_all(purchases).await.iter().filter(|made| made.is_ok()).count();
        assert_eq!((made, balance(&world.account(wallet))), (40, 2_000_000));
        assert!(world.audit(&service, true).breaches.is_empty());
    });
}

#[test]
fn no_purchase_is_refused_because_of_a_stale_read() {
    simulate(async {
        let world = World::new(1);
        let service = world.service().await;
        service.purchase(HOLDER, 1, WALLET, 10_000, ANY).await.expect("it opens the wallet");
        world.set_faults(Faults { stale_purchase: 1_000_000_000, ..Faults::default() });
        service.purchase(HOLDER, 2, WALLET, 10_000, ANY).await.expect("the wallet is far below its cap");
    });
}

#[test]
fn concurrent_refunds_all_succeed_and_each_purchase_is_paid_out_once() {
    for seed in 0..SEEDS {
        simulate(async {
            let world = World::new(seed);
            let service = world.service().await;
            for id in [1, 2] {
                service.purchase(HOLDER, id, WALLET, 50_000, ANY).await.expect("nothing disturbs it");
            }
            world.set_faults(Faults { delay_ms: 5, ..Faults::default() });
            for refunded in join_all([1, 1, 1, 2, 2].map(|id| service.refund(HOLDER, id, ANY))).await {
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
            service.purchase(HOLDER, 1, WALLET, 50_000, ANY).await.expect("nothing disturbs it");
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

#[tokio::test(start_paused = true)]
async fn a_withdrawal_prevents_a_payment_or_leaves_it_untouched_whatever_races_with_it() {
    let mut prevented_count = 0;
    for seed in 0..SEEDS {
        let world = World::new(seed);
        let service = world.service().await;
        service.purchase(HOLDER, 1, WALLET, 50_000, ANY).await.expect("nothing disturbs it");
        world.set_faults(Faults { delay_ms: 5, lost_percent: 10, ..Faults::default() });
        let payment = Payment { id: 2, wallet: WALLET, merchant: 1, amount: 3_000, is_by_card: seed % 2 == 0 };
        let shop_cancels = seed % 3 == 0;
        let shop = Actor::Merchant(1);
        let key = payment.key();

        let pay_and_capture = async {
            let (_, state) = retry(async || service.pay(HOLDER, &payment).await).await.expect("she has the money");
            drop(retry(async || service.capture(shop, key).await).await);
            state
        };
        let withdraw = async {
            sleep(Duration::from_millis(world.random(0..15))).await;
            retry(async || service.withdraw_payment(HOLDER, key).await).await.expect("a withdrawal is never refused")
        };
        let cancel = async {
            if shop_cancels {
                sleep(Duration::from_millis(world.random(0..20))).await;
                retry(async || service.cancel_payment(shop, key).await).await.expect("nothing refuses the cancel");
            }
        };
        let (at_the_till, booked, ()) = tokio::join!(biased; pay_and_capture, withdraw, cancel);

        world.set_faults(Faults::default());
        let state = service.receipt(HOLDER, key).await.ok().map(|receipt| receipt.state);
        match booked {
            None => {
                assert_eq!((at_the_till, state), (PaymentState::Cancelled, None), "seed {seed}");
                prevented_count += 1;
            }
            Some(_) if shop_cancels => assert_eq!(state, Some(PaymentState::Cancelled), "seed {seed}"),
            Some(receipt) => {
                assert_ne!(receipt.state, PaymentState::Cancelled, "seed {seed}");
                assert_eq!(state, Some(PaymentState::Paid), "seed {seed}");
            }
        }
        let left = service.balance(HOLDER, WALLET).await.expect("it answers").value.expect("it exists");
        assert_eq!(left.available, if state == Some(PaymentState::Paid) { 47_000 } else { 50_000 }, "seed {seed}");
        world.clean_audit(&service);
    }
    assert!((1..SEEDS).contains(&prevented_count), "each side wins sometimes: {prevented_count}");
}

#[tokio::test(start_paused = true)]
async fn purchases_that_race_with_payments_end_exactly_at_the_monthly_limit() {
    const AMOUNT: u128 = 300_000;
    for seed in 0..SEEDS {
        let world = World::new(seed);
        let service = world.service().await;
        // Each purchase is spent at once, so that the holding cap doesn't stop the next.
        let buy_and_spend = async |id: u128, delay_ms: u64| {
            sleep(Duration::from_millis(delay_ms)).await;
            let is_bought = retry(async || service.purchase(HOLDER, id, WALLET, AMOUNT, ANY).await).await.is_ok();
            if is_bought {
                let payment = Payment { id, wallet: WALLET, merchant: 1, amount: AMOUNT, is_by_card: false };
                retry(async || service.pay(HOLDER, &payment).await).await.expect("she has the money");
            }
            is_bought
        };
        world.set_faults(Faults { delay_ms: 5, lost_percent: 3, ..Faults::default() });
        let mut are_bought = join_all((1..=12).map(|id| buy_and_spend(id, world.random(0..80)))).await;

        // A race may refuse a purchase that would have fitted. It must not use up any of the limit.
        world.set_faults(Faults::default());
        for id in 13..=18 {
            are_bought.push(buy_and_spend(id, 0).await);
        }
        assert_eq!(are_bought.iter().filter(|is_bought| **is_bought).count(), 6, "seed {seed}");
        assert_eq!(
            refusal(service.purchase(HOLDER, 19, WALLET, 200_001, ANY).await),
            Some("purchase_limit"),
            "seed {seed}"
        );
        service.purchase(HOLDER, 20, WALLET, 200_000, ANY).await.expect("it is the rest of the limit");
        world.clean_audit(&service);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shop_never_cancels_the_payment_that_has_earned_a_concurrent_refund() {
    let payment = Payment { id: 2, wallet: WALLET, merchant: 1, amount: 60_000, is_by_card: false };
    let mut outcomes = BTreeSet::new();
    for pauses_refund in [false, true] {
        for crossing in 1.. {
            let world = World::new(0);
            let service = world.service().await;
            service.purchase(HOLDER, 1, WALLET, 100_000, ANY).await.expect("nothing disturbs it");
            service.pay(HOLDER, &payment).await.expect("she has the money");

            let refund = service.refund(HOLDER, 1, ANY);
            let cancel = service.cancel_payment(Actor::Merchant(1), payment.key());
            let Some((refunded, cancelled)) = interleave(&world, pauses_refund, crossing, refund, cancel).await else {
                break;
            };
            let refunded = refunded.expect("the purchase is unused, or used enough");
            outcomes.insert((refunded.amount, cancelled.is_ok(), refusal(cancelled)));
            service.cancel_payment(Actor::Operator, payment.key()).await.expect("the operator may");
            world.clean_audit(&service);
        }
    }
    assert_eq!(outcomes, BTreeSet::from([(36_000, false, Some("refunded_since")), (90_000, true, None)]));
}

#[tokio::test(start_paused = true)]
async fn a_shops_cancel_and_a_concurrent_purchase_never_exceed_the_cap_together() {
    let payment = Payment { id: 2, wallet: WALLET, merchant: 1, amount: 500_000, is_by_card: false };
    let mut outcomes = BTreeSet::new();
    for pauses_purchase in [false, true] {
        for crossing in 1.. {
            let world = World::new(0);
            let service = world.service().await;
            service.purchase(HOLDER, 1, WALLET, 2_000_000, ANY).await.expect("nothing disturbs it");
            world.wait_for(Day(20250401));
            service.pay(HOLDER, &payment).await.expect("she has the money");

            let purchase = service.purchase(HOLDER, 3, WALLET, 500_000, ANY);
            let cancel = service.cancel_payment(Actor::Merchant(1), payment.key());
            let Some((bought, cancelled)) = interleave(&world, pauses_purchase, crossing, purchase, cancel).await
            else {
                break;
            };
            outcomes.insert((
                refusal(bought),
                refusal(cancelled),
                balance(&world.account(service.chart.wallet(WALLET))),
            ));
            service.cancel_payment(Actor::Operator, payment.key()).await.expect("the operator may");
            world.clean_audit(&service);
        }
    }
    let refused = Some("holding_cap");
    assert_eq!(outcomes, BTreeSet::from([(None, refused, 2_000_000), (refused, None, 2_000_000)]));
}
