//! The job that ends expired vouchers, in races. Its rules are in `tests/scripts/`, its interruptions in
//! `interruptions.rs`.

use std::collections::BTreeSet;

use jangbu_vouchers::{actor::Actor, service::Payment, terms::Day};

use crate::{
    races::retry,
    world::{ANY, Faults, Service, World, balance},
};

const SEEDS: u64 = 100;
const WALLETS: [u128; 3] = [7, 8, 9];

/// Each wallet has two expired lots of 10,000 won, and a valid lot of 30,000 won.
async fn world(seed: u64) -> (World, Service) {
    let world = World::new(seed);
    let service = world.service().await;
    for (id, amount, day) in [(1, 10_000, 20250302), (2, 10_000, 20250303), (3, 30_000, 20300304)] {
        world.wait_for(Day(day));
        for wallet in WALLETS {
            service.purchase(Actor::Person(wallet), id, wallet, amount, ANY).await.expect("nothing disturbs it");
        }
    }
    (world, service)
}

fn balances(world: &World, service: &Service) -> [u128; 3] {
    WALLETS.map(|wallet| balance(&world.account(service.chart.wallet(wallet))))
}

#[tokio::test(start_paused = true)]
async fn two_runs_at_once_end_each_lot_once() {
    for seed in 0..SEEDS {
        let (world, service) = world(seed).await;
        let other = world.service().await;
        let lost_percent = if seed % 2 == 0 { 0 } else { 3 };
        world.set_faults(Faults { delay_ms: 5, lost_percent, ..Faults::default() });
        let first = retry(async || service.expire_vouchers(|_| {}).await);
        let second = retry(async || other.expire_vouchers(|_| {}).await);
        let (first, second) = tokio::join!(biased; first, second);
        let [first, second] = [first, second].map(|run| run.expect("nothing refuses it"));

        assert_eq!(balances(&world, &service), [30_000; 3], "seed {seed}");
        if lost_percent == 0 {
            assert_eq!((first.lots + second.lots, first.amount + second.amount), (6, 60_000), "seed {seed}");
        }
        world.clean_audit(&service);
    }
}

#[tokio::test(start_paused = true)]
async fn money_that_is_spent_during_a_run_does_not_expire_as_well() {
    let payment = Payment { id: 4, wallet: 7, merchant: 1, amount: 20_000, is_by_card: false };
    let mut outcomes = BTreeSet::new();
    for crossing in 1.. {
        let (world, service) = world(0).await;
        let pay = service.pay(Actor::Person(7), &payment);
        let Some((expired, paid)) = world.interleave(crossing, service.expire_vouchers(|_| {}), pay).await else {
            break;
        };
        paid.expect("the valid lot covers it");
        outcomes.insert((expired.expect("nothing refuses it").amount, balances(&world, &service)[0]));
        world.clean_audit(&service);
    }
    // The payment comes before both expiries of its wallet, between them, or after both.
    assert_eq!(outcomes, BTreeSet::from([(40_000, 30_000), (50_000, 20_000), (60_000, 10_000)]));
}
