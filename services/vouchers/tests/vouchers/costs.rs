//! How many calls an operation takes, and how many transfers it reads.

use jangbu_vouchers::{actor::Actor, service::Payment};

use crate::{
    hostile::refusal,
    world::{ANY, Faults, Service, World},
};

const QUIET: u128 = 7;
const BUSY: u128 = 8;

fn payment(id: u128, wallet: u128) -> Payment {
    Payment { id, wallet, merchant: 1, amount: 3_000, is_by_card: false }
}

async fn pay_and_cancel(service: &Service, payment: Payment) {
    service.pay(Actor::Person(payment.wallet), &payment).await.expect("the wallet has the money");
    service.cancel_payment(Actor::Merchant(1), payment.key()).await.expect("nothing refuses it");
}

#[tokio::test(start_paused = true)]
async fn a_payment_by_code_and_a_balance_inquiry_take_one_call_each() {
    let world = World::new(0);
    let holder = Actor::Person(QUIET);
    world.service().await.purchase(holder, 1, QUIET, 50_000, ANY).await.expect("nothing disturbs it");
    // A new instance has cached nothing.
    let service = world.service().await;

    world.set_faults(Faults::default());
    service.pay(holder, &payment(1, QUIET)).await.expect("the wallet has the money");
    assert_eq!(world.calls_count(), 1);
    service.balance(holder, QUIET).await.expect("it answers");
    assert_eq!(world.calls_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn cancelled_payments_and_refused_purchases_do_not_slow_a_wallet_down() {
    let world = World::new(0);
    let service = world.service().await;
    for wallet in [QUIET, BUSY] {
        service.purchase(Actor::Person(wallet), 1, wallet, 50_000, ANY).await.expect("nothing disturbs it");
    }
    world.set_faults(Faults { bank_refuses: true, ..Faults::default() });
    for id in 1_000..3_000 {
        pay_and_cancel(&service, payment(id, BUSY)).await;
        let (amount, reason) = if id < 2_000 { (10_000, "bank_refused") } else { (2_000_000, "holding_cap") };
        assert_eq!(refusal(service.purchase(Actor::Person(BUSY), id, BUSY, amount, ANY).await), Some(reason));
    }

    let costs = async |wallet: u128| {
        world.set_faults(Faults::default());
        world.take_listed_count();
        service.purchase(Actor::Person(wallet), 2, wallet, 20_000, ANY).await.expect("it is within the limits");
        pay_and_cancel(&service, payment(3, wallet)).await;
        service.refund(Actor::Person(wallet), 1, ANY).await.expect("it is unused");
        (world.calls_count(), world.take_listed_count())
    };
    assert_eq!(costs(BUSY).await, costs(QUIET).await);
}
