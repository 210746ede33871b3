//! The check of an instance's clock, while time passes or the clock jumps.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use jangbu_vouchers::{actor::Actor, recovery::ABANDONED_AFTER, secret::Secret, service::Failure};

use crate::world::{ANY, Faults, Service, World};

const ANN: Actor = Actor::Person(7);
const HOUR_NS: u64 = 3_600_000_000_000;

/// Returns an instance whose clock is ahead by the present value of `ahead_ns`.
async fn instance(world: &World, ahead_ns: Arc<AtomicU64>) -> Service {
    let scheme = world.service().await.scheme;
    let time = world.clone();
    let clock = Arc::new(move || time.now() + ahead_ns.load(Relaxed));
    Service::new(world.clone(), world.clone(), scheme, &Secret::new([1; 32]), clock, Arc::new(|| 1))
}

#[tokio::test(start_paused = true)]
async fn a_jump_of_the_clock_is_noticed_at_once_and_an_idle_ledger_is_not_a_jump() {
    let world = World::new(0);
    let ahead_ns = Arc::new(AtomicU64::new(0));
    let service = instance(&world, ahead_ns.clone()).await;
    world.wait(Duration::from_nanos(100 * HOUR_NS));
    service.purchase(ANN, 1, 7, 10_000, ANY).await.expect("only log time is behind");
    ahead_ns.store(HOUR_NS, Relaxed);
    assert!(matches!(service.purchase(ANN, 2, 7, 10_000, ANY).await, Err(Failure::WrongClock)));
    ahead_ns.store(0, Relaxed);
    service.purchase(ANN, 2, 7, 10_000, ANY).await.expect("the clock is right again");
}

#[tokio::test(start_paused = true)]
async fn an_instance_whose_clock_is_ahead_gives_up_no_purchase_of_another() {
    let world = World::new(0);
    let ahead = instance(&world, Arc::new(AtomicU64::new(HOUR_NS))).await;
    let right = world.service().await;
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    assert!(matches!(right.purchase(ANN, 1, 7, 10_000, ANY).await, Err(Failure::PartlyDone(_))));
    world.set_faults(Faults::default());
    assert!(matches!(ahead.recover(ABANDONED_AFTER).await, Err(Failure::WrongClock)));
    right.purchase(ANN, 1, 7, 10_000, ANY).await.expect("it is still reserved");
}
