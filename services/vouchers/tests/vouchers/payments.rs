//! The limit of a wallet's card holds, and the lookup of a sale. The other rules of payments are in `tests/scripts/`.

use jangbu_vouchers::{
    actor::Actor,
    service::{Execution, Failure, Payment, PaymentState},
};

use crate::world::{ANY, World};

const ANN: Actor = Actor::Person(7);
const SHOP: Actor = Actor::Merchant(1);

#[tokio::test(start_paused = true)]
async fn a_wallet_has_at_most_twenty_open_card_holds() {
    let world = World::new(0);
    let service = world.service().await;
    for wallet in [7, 8] {
        service.purchase(Actor::Person(wallet), 1, wallet, 50_000, ANY).await.expect("nothing disturbs it");
    }
    let card = |id| Payment { id, wallet: 7, merchant: 1, amount: 1_000, is_by_card: true };
    for id in 1..=20 {
        service.pay(ANN, &card(id)).await.expect("it is within the limit");
    }
    assert!(matches!(service.pay(ANN, &card(21)).await, Err(Failure::TooManyHolds)));

    assert_eq!(service.pay(ANN, &card(20)).await.ok(), Some((Execution::Before, PaymentState::Held)));
    service.pay(ANN, &Payment { is_by_card: false, ..card(100) }).await.expect("a payment by code holds nothing");
    service.pay(Actor::Person(8), &Payment { wallet: 8, ..card(21) }).await.expect("it is another wallet");

    service.capture(SHOP, card(1).key()).await.expect("it is held");
    service.cancel_payment(SHOP, card(2).key()).await.expect("it is held");
    for id in [21, 22] {
        assert_eq!(service.pay(ANN, &card(id)).await.ok(), Some((Execution::Now, PaymentState::Held)));
    }
    assert!(matches!(service.pay(ANN, &card(23)).await, Err(Failure::TooManyHolds)));
    world.clean_audit(&service);
}

#[tokio::test(start_paused = true)]
async fn small_payments_do_not_hide_the_full_payment_of_a_sale() {
    const SALE: u128 = 100;
    let world = World::new(0);
    let service = world.service().await;
    let pay = async |wallet: u128, merchant: u128, amount: u128| {
        let payer = Actor::Person(wallet);
        service.purchase(payer, 1, wallet, 50_000, ANY).await.expect("nothing disturbs it");
        let payment = Payment { id: SALE, wallet, merchant, amount, is_by_card: false };
        service.pay(payer, &payment).await.expect("the wallet has the money");
    };
    for wallet in 1..=20 {
        pay(wallet, 1, 1_000).await;
    }
    let sale = service.sale_payments(SHOP, 1, SALE).await.expect("it is the merchant's sale");
    assert_eq!((sale.payments.len(), sale.has_more), (20, false));

    pay(21, 1, 30_000).await;
    pay(22, 2, 40_000).await;
    let sale = service.sale_payments(Actor::Operator, 1, SALE).await.expect("the operator may");
    let (wallet, largest) = sale.payments[0];
    assert_eq!((wallet, largest.amount, sale.payments.len(), sale.has_more), (21, 30_000, 20, true));

    for wallet in 31..=50 {
        service.purchase(Actor::Person(wallet), 1, wallet, 50_000, ANY).await.expect("nothing disturbs it");
        let hold = Payment { id: SALE, wallet, merchant: 1, amount: 40_000, is_by_card: true };
        service.pay(Actor::Person(wallet), &hold).await.expect("the wallet has the money");
    }
    let sale = service.sale_payments(SHOP, 1, SALE).await.expect("it is the merchant's sale");
    assert_eq!(sale.payments[0].0, 21, "larger card holds don't hide it either");

    let other = service.sale_payments(Actor::Merchant(2), 2, SALE).await.expect("the id is its own as well");
    assert_eq!(other.payments.iter().map(|(wallet, _)| *wallet).collect::<Vec<_>>(), [22]);
}
