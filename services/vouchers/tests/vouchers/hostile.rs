//! Hostile callers: chosen ids, unauthorized access, writers of other ledgers, and a ledger that was tampered with.

use jangbu_client::{
    Account, AccountFlags, AccountId, Amount, CreateAccountStatus, CreateTransferStatus, Transfer, TransferFlags,
    TransferId,
};
use jangbu_vouchers::{
    actor::Actor,
    chart::{Chart, Kind, code},
    ledger::Ledger,
    secret::Secret,
    service::{Execution, Failure, Payment, PaymentState},
};

use crate::world::{Faults, Service, World};

const ANN: Actor = Actor::Person(7);
const EVE: Actor = Actor::Person(8);
const SHOP: Actor = Actor::Merchant(1);
const OTHER_SHOP: Actor = Actor::Merchant(2);

/// Ann's payment to the shop.
const PAYMENT: Payment = Payment { id: 100, wallet: 7, merchant: 1, amount: 3_000, is_by_card: false };

/// Ann has bought 50,000 under the id 1.
async fn world() -> (World, Service) {
    let world = World::new(0);
    let service = world.service().await;
    service.purchase(ANN, 1, 7, 50_000).await.expect("nothing disturbs it");
    (world, service)
}

/// Writes to the ledger past the service.
async fn plant(world: &World, transfer: Transfer) {
    assert_eq!(world.create_transfers(&[transfer]).await.expect("it answers"), [CreateTransferStatus::Created]);
}

/// A control transfer that has the code of a purchase.
fn control(chart: &Chart, id: u128, account: AccountId, against: AccountId, flags: TransferFlags) -> Transfer {
    Transfer { flags, ..chart.transfer(TransferId(id), account, against, 0, code::PURCHASE) }
}

pub(crate) fn refusal<T>(outcome: Result<T, Failure>) -> Option<&'static str> {
    if let Err(Failure::Refused(refusal)) = outcome { Some(refusal.reason) } else { None }
}

/// The kinds and amounts in Ann's history, newest first.
async fn history(service: &Service) -> Vec<(&'static str, u128)> {
    let history = service.history(ANN, 7, 20, None).await.expect("it answers").value;
    history.movements.iter().map(|movement| (movement.kind, movement.amount)).collect()
}

async fn available(service: &Service, wallet: u128) -> u128 {
    service.balance(Actor::Operator, wallet).await.expect("it answers").value.expect("it exists").available
}

pub(crate) fn is_forbidden<T>(outcome: Result<T, Failure>) -> bool {
    matches!(outcome, Err(Failure::Forbidden(_)))
}

#[tokio::test(start_paused = true)]
async fn an_actor_accesses_only_its_own_resources() {
    let (world, service) = world().await;
    let held = Payment { is_by_card: true, ..PAYMENT };
    service.pay(ANN, &held).await.expect("it is her wallet");
    let before = world.audit(&service, true).transfers;
    // Among them the merchant with Ann's number, and the person with the shop's.
    for actor in [ANN, EVE, Actor::Person(1), SHOP, OTHER_SHOP, Actor::Merchant(7), Actor::Operator] {
        if actor != ANN {
            assert!(is_forbidden(service.purchase(actor, 2, 7, 1_000).await), "{actor}");
            assert!(is_forbidden(service.pay(actor, &Payment { id: 2, ..PAYMENT }).await), "{actor}");
            assert!(
                matches!(service.refund(actor, 1).await, Err(Failure::Forbidden(_) | Failure::NotFound)),
                "{actor}"
            );
        }
        if ![SHOP, Actor::Operator].contains(&actor) {
            assert!(is_forbidden(service.capture(actor, held.key()).await), "{actor}");
            assert!(is_forbidden(service.cancel_payment(actor, held.key()).await), "{actor}");
        }
        if ![ANN, SHOP, Actor::Operator].contains(&actor) {
            assert!(is_forbidden(service.receipt(actor, held.key()).await), "{actor}");
        }
        if ![ANN, Actor::Operator].contains(&actor) {
            assert!(is_forbidden(service.balance(actor, 7).await), "{actor}");
            assert!(is_forbidden(service.history(actor, 7, 20, None).await), "{actor}");
        }
        if actor != Actor::Operator {
            assert!(is_forbidden(service.compensate(actor, 2, &[7], 1_000).await), "{actor}");
        }
    }
    assert_eq!(world.audit(&service, true).transfers, before);
    assert_eq!(service.capture(Actor::Operator, held.key()).await.expect("the operator may").state, PaymentState::Paid);
    service.cancel_payment(Actor::Operator, held.key()).await.expect("the operator may");
    assert_eq!(available(&service, 7).await, 50_000);
}

#[tokio::test(start_paused = true)]
async fn a_merchant_sees_the_amount_and_time_that_the_payer_authorized() {
    let (world, service) = world().await;
    let held = Payment { amount: 1, is_by_card: true, ..PAYMENT };
    let before = world.now();
    assert!(matches!(service.receipt(SHOP, held.key()).await, Err(Failure::NotFound)));
    service.pay(ANN, &held).await.expect("it is her wallet");
    let read = service.receipt(SHOP, held.key()).await.expect("it is a payment to this merchant");
    assert_eq!((read.state, read.amount, read.at >= before), (PaymentState::Held, 1, true));
    let captured = service.capture(SHOP, held.key()).await.expect("it is held");
    assert_eq!((captured.state, captured.amount, captured.at), (PaymentState::Paid, 1, read.at));
    let to_other_shop = Payment { merchant: 2, ..held };
    assert!(matches!(service.receipt(OTHER_SHOP, to_other_shop.key()).await, Err(Failure::NotFound)));
}

#[tokio::test(start_paused = true)]
async fn no_actor_occupies_burns_or_probes_the_id_of_another() {
    let (world, service) = world().await;
    let to_other_shop = Payment { merchant: 2, ..PAYMENT };
    let interfere = async || {
        service.purchase(EVE, PAYMENT.id, 8, 10_000).await.expect("the id is hers as well");
        service.pay(EVE, &Payment { wallet: 8, ..PAYMENT }).await.expect("the id is hers as well");
        service.cancel_payment(OTHER_SHOP, to_other_shop.key()).await.expect("it is a payment to this merchant");
        assert!(matches!(service.capture(OTHER_SHOP, to_other_shop.key()).await, Err(Failure::NotFound)));
    };
    interfere().await;
    assert_eq!(service.pay(ANN, &PAYMENT).await.ok(), Some((Execution::Now, PaymentState::Paid)));
    interfere().await;
    assert_eq!(service.pay(ANN, &PAYMENT).await.ok(), Some((Execution::Before, PaymentState::Paid)));
    assert!(matches!(service.pay(ANN, &Payment { merchant: 3, ..PAYMENT }).await, Err(Failure::Conflict(_))));
    assert_eq!((available(&service, 7).await, available(&service, 8).await), (47_000, 7_000));
    assert_eq!(world.audit(&service, true).breaches, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_who_knows_the_ids_in_the_ledger_can_neither_steal_nor_block() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    let purchase = chart.purchase_id(wallet, PAYMENT.id);
    let payment = chart.payment_id(wallet, PAYMENT.id);
    let derived = [
        chart.refund_id(TransferId(PAYMENT.id)),
        chart.refund_id(purchase),
        chart.refund_id(payment),
        chart.refund_id(chart.purchase_id(wallet, 1)),
        chart.return_id(payment),
        chart.compensation_id(wallet, 5),
        chart.mark_id(wallet, 2),
    ];
    service.pay(ANN, &PAYMENT).await.expect("she has the money");
    for TransferId(id) in derived {
        let held = Payment { id, amount: 40_000, is_by_card: true, ..PAYMENT };
        service.pay(ANN, &held).await.expect("it is an id like any other");
        assert!(matches!(service.refund(ANN, PAYMENT.id).await, Err(Failure::NotFound)));
        service.cancel_payment(SHOP, held.key()).await.expect("it is released");
    }
    assert_eq!(world.bank_statement().paid_out, 0);
    service.cancel_payment(SHOP, PAYMENT.key()).await.expect("it is returned");
    assert_eq!(service.compensate(Actor::Operator, 5, &[7], 1_000).await.ok(), Some(Vec::new()));
    assert_eq!(service.refund(ANN, 1).await.ok().map(|refunded| refunded.amount), Some(45_000));
    assert_eq!(available(&service, 7).await, 1_000);
    assert_eq!(world.audit(&service, true).breaches, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_huge_amount_reveals_no_balance_of_a_merchant() {
    let (_, service) = world().await;
    let probe = service.pay(ANN, &Payment { amount: u128::MAX - 1, ..PAYMENT }).await;
    assert!(matches!(probe, Err(Failure::Invalid { field: "amount", .. })), "{probe:?}");
}

#[tokio::test(start_paused = true)]
async fn a_writer_of_another_ledger_takes_neither_a_wallet_nor_the_check_value() {
    let world = World::new(0);
    let guess = Chart::new(410, &Secret::new([0; 32]));
    let squatters = [(Kind::SecretCheck, 0), (Kind::Own, 1), (Kind::Merchant, 1), (Kind::Wallet, 7)];
    let squatters = squatters.map(|(kind, number)| Account { ledger: 700, ..guess.account(kind, number) });
    assert_eq!(world.create_accounts(&squatters).await.expect("it answers"), [CreateAccountStatus::Created; 4]);
    let service = world.service().await;
    service.purchase(ANN, 1, 7, 50_000).await.expect("her wallet has another id");
    service.pay(ANN, &PAYMENT).await.expect("so has the merchant");
    let wallets = world.accounts(&[service.chart.wallet(7)]).await.expect("it answers");
    assert_eq!(wallets[0].user_data_128, 7, "its number is readable");
}

#[tokio::test(start_paused = true)]
async fn another_secret_is_refused() {
    let world = World::new(0);
    let other = world.instance(&Secret::new([2; 32]));
    assert!(matches!(other.check_secret().await, Err(Failure::NotSetUp)));
    let service = world.service().await;
    assert!(matches!(other.check_secret().await, Err(Failure::WrongSecret)));
    assert!(matches!(other.set_up(&[1]).await, Err(Failure::WrongSecret)));
    service.check_secret().await.expect("it is the secret of the setup");
    assert_eq!(world.audit(&service, true).transfers, 1, "the budget is paid in once");
}

#[tokio::test(start_paused = true)]
async fn a_foreign_transfer_under_a_derived_id_stops_the_operation() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    service.pay(ANN, &PAYMENT).await.expect("she has the money");
    let refund = chart.refund_id(chart.purchase_id(wallet, 1));
    let returned = chart.return_id(chart.payment_id(wallet, PAYMENT.id));
    for id in [refund, returned, chart.compensation_id(wallet, 5)] {
        plant(&world, chart.transfer(id, wallet, chart.merchant(1), 1_000, code::PAYMENT)).await;
    }
    assert!(matches!(service.refund(ANN, 1).await, Err(Failure::Unexpected(_))));
    assert!(matches!(service.cancel_payment(SHOP, PAYMENT.key()).await, Err(Failure::Unexpected(_))));
    assert!(matches!(service.compensate(Actor::Operator, 5, &[7], 1_000).await, Err(Failure::Unexpected(_))));
    assert_eq!(world.bank_statement().paid_out, 0);
}

#[tokio::test(start_paused = true)]
async fn an_imported_wallet_without_its_limit_or_its_number_is_refused() {
    let (world, service) = world().await;
    let unlimited = Account { flags: AccountFlags::NONE, ..service.chart.account(Kind::Wallet, 8) };
    let unnumbered = Account { user_data_128: 0, ..service.chart.account(Kind::Wallet, 9) };
    world.create_accounts(&[unlimited, unnumbered]).await.expect("it answers");
    for wallet in [8, 9] {
        assert!(matches!(
            service.purchase(Actor::Person(wallet), 1, wallet, 10_000).await,
            Err(Failure::Unexpected(_))
        ));
    }
}

#[tokio::test(start_paused = true)]
async fn the_audit_finds_a_forged_refund_without_the_bank() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    // The ledger refuses the payout of a forged refund while nothing else is owed. Then the payment is its only trace.
    let forged = chart.refund_id(chart.purchase_id(wallet, 100));
    plant(&world, chart.transfer(forged, wallet, chart.merchant(1), 1_000, code::PAYMENT)).await;
    let breaches = world.audit(&service, false).breaches;
    assert!(breaches.len() == 1 && breaches[0].contains("no transfer with this id"), "{breaches:?}");

    // Otherwise the payout takes what is owed to another person.
    service.purchase(EVE, 1, 8, 50_000).await.expect("nothing disturbs it");
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    service.refund(EVE, 1).await.expect("it is owed");
    plant(&world, chart.transfer(chart.pay_out_id(forged), chart.payable, chart.trust, 1_000, code::PAY_OUT)).await;
    let breaches = world.audit(&service, false).breaches;
    assert!(breaches.len() == 2 && breaches[1].contains("has no matching refund"), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_frozen_wallet_refuses_new_payments_and_refunds_until_it_is_unfrozen() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    let held = Payment { id: 99, is_by_card: true, ..PAYMENT };
    service.pay(ANN, &held).await.expect("she has the money");
    plant(&world, control(chart, 1, wallet, chart.trust, TransferFlags::FREEZING)).await;
    assert_eq!(refusal(service.pay(ANN, &PAYMENT).await), Some("account_frozen"));
    assert_eq!(service.capture(SHOP, held.key()).await.expect("the hold is older").state, PaymentState::Paid);
    service.cancel_payment(SHOP, held.key()).await.expect("money may come in");
    assert_eq!(refusal(service.refund(ANN, 1).await), Some("account_frozen"));
    assert_eq!(history(&service).await, [("return", 3_000), ("payment", 3_000), ("purchase", 50_000)]);

    plant(&world, control(chart, 2, wallet, chart.trust, TransferFlags::UNFREEZING)).await;
    assert_eq!(service.refund(ANN, 1).await.ok().map(|refunded| refunded.amount), Some(45_000));
    assert_eq!(world.audit(&service, true).breaches, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn closing_and_reopening_is_not_a_breach_only_for_a_merchants_sales_and_paper() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let [sales, paper, debt] = Kind::OF_MERCHANT.map(|kind| kind.beside(chart.merchant(1)));
    let cases = [
        (debt, sales, TransferFlags::CLOSING_CREDIT, true),
        (debt, paper, TransferFlags::CLOSING_CREDIT, true),
        (sales, debt, TransferFlags::CLOSING_DEBIT, true),
        (sales, debt, TransferFlags::CLOSING_CREDIT, false),
        (sales, debt, TransferFlags::NONE, false),
        (sales, chart.trust, TransferFlags::CLOSING_DEBIT, false),
        (chart.wallet(7), sales, TransferFlags::CLOSING_DEBIT, false),
    ];
    for ((from, to, closes, is_allowed), id) in cases.into_iter().zip(1_u128..) {
        let pending_id = TransferId(id);
        let flags = TransferFlags::PENDING.with(closes);
        plant(&world, Transfer { flags, ..chart.transfer(pending_id, from, to, 0, code::CLOSING) }).await;
        let flags = TransferFlags::VOID_PENDING_TRANSFER;
        plant(&world, Transfer { id: TransferId(100 + id), pending_id, flags, ..Transfer::default() }).await;
        let breaches = world.audit(&service, true).breaches;
        let is_reported = breaches.iter().any(|it| it.contains(&format!("transfer {id} at")));
        assert!(if is_allowed { breaches.is_empty() } else { is_reported }, "case {id}: {breaches:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_control_transfer_is_neither_a_mark_nor_a_cursor() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    for (id, account) in [(1, chart.marks), (2, chart.cursor)] {
        let limit = control(chart, id, account, wallet, TransferFlags::SETTING_LIMIT);
        plant(&world, Transfer { user_data_64: u64::MAX, user_data_32: 9, ..limit }).await;
    }
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    service.refund(ANN, 1).await.expect("it is owed");
    world.set_faults(Faults::default());
    world.wait(std::time::Duration::from_secs(1));
    let recovered = service.recover(0).await.expect("it answers");
    assert_eq!((recovered.paid_out, recovered.waiting), (1, 0));
    let breaches = world.audit(&service, true).breaches;
    assert!(breaches.len() == 2 && breaches.iter().all(|it| it.contains("own accounts")), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cursor_in_the_future_is_ignored_and_reported() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let cursor = chart.transfer(TransferId(1), chart.cursor, chart.marks, 0, code::CURSOR);
    plant(&world, Transfer { user_data_64: 1 << 62, ..cursor }).await;
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    service.refund(ANN, 1).await.expect("it is owed");
    world.set_faults(Faults::default());
    world.wait(std::time::Duration::from_secs(1));
    assert_eq!(service.recover(0).await.expect("it answers").paid_out, 1);
    let breaches = world.audit(&service, true).breaches;
    assert!(breaches.len() == 1 && breaches[0].contains("in the future"), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_frozen_account_of_the_service_only_delays_cancels_and_purchases() {
    let (world, service) = world().await;
    let chart = &service.chart;
    for (id, account) in [(10, chart.claims), (20, chart.marks)] {
        let payment = Payment { id, ..PAYMENT };
        service.pay(ANN, &payment).await.expect("she has the money");
        plant(&world, control(chart, id, account, chart.trust, TransferFlags::FREEZING)).await;
        assert!(matches!(service.cancel_payment(SHOP, payment.key()).await, Err(Failure::Unexpected(_))));
        assert!(matches!(service.purchase(ANN, id, 7, 10_000).await, Err(Failure::Unexpected(_))));
        plant(&world, control(chart, id + 1, account, chart.trust, TransferFlags::UNFREEZING)).await;
        service.cancel_payment(SHOP, payment.key()).await.expect("no id is burnt");
        service.purchase(ANN, id, 7, 10_000).await.expect("no id is burnt");
    }
    assert_eq!(available(&service, 7).await, 70_000);
    assert_eq!(world.audit(&service, true).breaches.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_account_of_the_service_only_delays_compensations_and_payouts() {
    let (world, service) = world().await;
    let chart = &service.chart;
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    service.refund(ANN, 1).await.expect("it is owed");
    world.set_faults(Faults::default());
    for (id, account) in [(10, chart.claims), (20, chart.payable)] {
        plant(&world, control(chart, id, account, chart.trust, TransferFlags::FREEZING)).await;
    }
    assert!(matches!(service.compensate(Actor::Operator, 5, &[7], 1_000).await, Err(Failure::Unexpected(_))));
    assert!(matches!(service.refund(ANN, 1).await, Err(Failure::Unexpected(_))));
    for (id, account) in [(11, chart.claims), (21, chart.payable)] {
        plant(&world, control(chart, id, account, chart.trust, TransferFlags::UNFREEZING)).await;
    }
    assert!(service.compensate(Actor::Operator, 5, &[7], 1_000).await.expect("no id is burnt").is_empty());
    assert!(service.refund(ANN, 1).await.expect("no id is burnt").is_paid_out);
    assert_eq!(world.bank_statement().paid_out, 45_000);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_trust_account_only_delays_a_budget() {
    let world = World::new(0);
    let service = world.instance(&Secret::new([1; 32]));
    let chart = &service.chart;
    world.create_accounts(&[chart.account(Kind::Own, 1), chart.account(Kind::Own, 2)]).await.expect("it answers");
    plant(&world, control(chart, 1, chart.trust, chart.subsidy, TransferFlags::FREEZING)).await;
    assert!(matches!(service.set_up(&[]).await, Err(Failure::Unexpected(_))));
    plant(&world, control(chart, 2, chart.trust, chart.subsidy, TransferFlags::UNFREEZING)).await;
    service.set_up(&[]).await.expect("no id is burnt");
}

#[tokio::test(start_paused = true)]
async fn a_burnt_id_of_a_compensation_gets_a_final_response() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let burnt = [chart.campaign_id(5), chart.compensation_id(chart.wallet(7), 6)];
    let refused = burnt.map(|id| chart.transfer(id, chart.nonexistent, chart.marks, 0, code::CLAIM));
    world.create_transfers(&refused).await.expect("it answers");
    let campaign = service.compensate(Actor::Operator, 5, &[7], 1_000).await;
    assert!(matches!(campaign, Err(Failure::Conflict("id_already_failed"))));
    let unpaid = service.compensate(Actor::Operator, 6, &[7, 8], 1_000).await.expect("the other wallet is paid");
    assert!(matches!(&unpaid[..], [(7, refusal)] if refusal.reason == "id_already_failed"));
    assert_eq!(available(&service, 8).await, 1_000);
}

#[tokio::test(start_paused = true)]
async fn control_transfers_that_credit_a_wallet_hide_nothing_and_are_reported() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    let merchant = chart.merchant(1);
    for id in 1..=5_000 {
        plant(&world, control(chart, 2 * id, merchant, wallet, TransferFlags::FREEZING)).await;
        plant(&world, control(chart, 2 * id + 1, merchant, wallet, TransferFlags::UNFREEZING)).await;
    }
    assert_eq!(history(&service).await, [("purchase", 50_000)]);
    assert_eq!(service.read(7).await.expect("it answers").lots.len(), 1);
    assert!(world.audit(&service, true).breaches[0].contains("credits a wallet"));
}

#[tokio::test(start_paused = true)]
async fn an_overdrawn_wallet_is_empty_and_its_next_purchase_pays_the_debt() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    let limit = control(chart, 1, wallet, chart.trust, TransferFlags::SETTING_LIMIT);
    plant(&world, Transfer { user_data_128: 5_000, ..limit }).await;
    assert_eq!(refusal(service.refund(ANN, 1).await), Some("overdraft_limit"));
    service.pay(ANN, &Payment { amount: 53_000, ..PAYMENT }).await.expect("the ledger allows it");
    assert_eq!(available(&service, 7).await, 0);
    service.purchase(ANN, 2, 7, 10_000).await.expect("nothing disturbs it");
    let lots = service.read(7).await.expect("it answers").lots;
    assert_eq!(lots.iter().map(|lot| (lot.purchase, lot.rest)).collect::<Vec<_>>(), [(Some(2), 7_000)]);
    let breaches = world.audit(&service, true).breaches;
    assert!(breaches.len() == 1 && breaches[0].contains("more is paid than came in"), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_refund_past_the_service_is_not_a_lot_and_is_reported_once() {
    let (world, service) = world().await;
    service.pay(ANN, &PAYMENT).await.expect("she has the money");
    let pending_id = service.chart.payment_id(service.chart.wallet(7), PAYMENT.id);
    let id = TransferId(1);
    let amount = Amount::MAX;
    let flags = TransferFlags::REFUND;
    plant(&world, Transfer { id, pending_id, amount, flags, ..Transfer::default() }).await;
    assert_eq!(history(&service).await, [("correction", 3_000), ("payment", 3_000), ("purchase", 50_000)]);
    assert_eq!(service.refund(ANN, 1).await.ok().map(|refunded| refunded.amount), Some(45_000), "it is unused");
    let breaches = world.audit(&service, true).breaches;
    assert!(breaches.len() == 1 && breaches[0].contains("refunded past the service"), "{breaches:?}");
}
