//! Hostile callers: chosen ids, unauthorized access, writers of other ledgers, and a ledger that was tampered with.

use std::time::Duration;

use jangbu_client::{
    Account, AccountFlags, AccountId, Amount, Condition, CreateAccountStatus, CreateTransferStatus, Requirement,
    Selection, SignedAmount, Step, StepStatus, Steps, Transfer, TransferFlags, TransferId,
};
use jangbu_vouchers::{
    actor::Actor,
    chart::{Chart, Kind, code},
    ledger::{Freshness, Ledger},
    lots::{self, Lot},
    secret::Secret,
    service::{Execution, Failure, Payment, PaymentState, Recipient},
    transaction::{Memo, item, operation},
};

use crate::world::{ANY, Faults, Service, World, single_transfer};

const ANN: Actor = Actor::Person(7);
const EVE: Actor = Actor::Person(8);
const SHOP: Actor = Actor::Merchant(1);
const OTHER_SHOP: Actor = Actor::Merchant(2);
const TO_ANN: [Recipient; 1] = [Recipient::Wallet(7)];

/// Ann's payment to the shop.
const PAYMENT: Payment = Payment { id: 100, wallet: 7, merchant: 1, amount: 3_000, is_by_card: false };

/// Ann has bought 50,000 under the id 1.
async fn world() -> (World, Service) {
    let world = World::new(0);
    let service = world.service().await;
    service.purchase(ANN, 1, 7, 50_000, ANY).await.expect("nothing disturbs it");
    (world, service)
}

/// Writes to the ledger past the service.
async fn plant(world: &World, transfer: Transfer) {
    assert_eq!(world.create_transfers(&[transfer]).await.expect("it answers"), [CreateTransferStatus::Created]);
}

/// Books a step past the service, and returns its first leg.
async fn plant_step(world: &World, step: Step) -> Transfer {
    let mut result = world.create_steps(&[Step { include_legs: true, ..step }]).await.expect("it answers").remove(0);
    assert_eq!(result.status, StepStatus::Created);
    result.legs.remove(0)
}

/// Pays 1,000 from Ann's wallet to the shop under a transaction id, past the service. Returns the leg.
async fn plant_payment(world: &World, chart: &Chart, id: &str) -> Transfer {
    let goods = [item("goods", 1_000, code::PAYMENT, chart.wallet(7), chart.merchant(1))];
    plant_step(world, Steps::new(chart.ledger).pay(id, goods).expect("the id is valid")).await
}

fn is_reported(breaches: &[String], transfer: TransferId) -> bool {
    breaches.iter().any(|breach| breach.contains(&format!("transfer {transfer} at")))
}

/// The lots in Ann's wallet, newest first.
async fn lots_of_ann(service: &Service) -> Vec<Lot> {
    service.read_wallet(7, Freshness::Linearizable).await.expect("it answers").value.lots
}

/// A control transfer that has the code of a purchase.
fn control(chart: &Chart, id: u128, account: AccountId, against: AccountId, flags: TransferFlags) -> Transfer {
    Transfer { flags, ..single_transfer(chart, TransferId(id), account, against, 0, code::PURCHASE) }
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
            assert!(is_forbidden(service.purchase(actor, 2, 7, 1_000, ANY).await), "{actor}");
            assert!(is_forbidden(service.pay(actor, &Payment { id: 2, ..PAYMENT }).await), "{actor}");
            assert!(is_forbidden(service.withdraw_payment(actor, Payment { id: 2, ..PAYMENT }.key()).await), "{actor}");
            assert!(
                matches!(service.refund(actor, 1, ANY).await, Err(Failure::Forbidden(_) | Failure::NotFound)),
                "{actor}"
            );
        }
        if ![SHOP, Actor::Operator].contains(&actor) {
            assert!(is_forbidden(service.capture(actor, held.key()).await), "{actor}");
            assert!(is_forbidden(service.cancel_payment(actor, held.key()).await), "{actor}");
            assert!(is_forbidden(service.sale_payments(actor, 1, held.id).await), "{actor}");
        }
        if ![ANN, SHOP, Actor::Operator].contains(&actor) {
            assert!(is_forbidden(service.receipt(actor, held.key()).await), "{actor}");
        }
        if ![ANN, Actor::Operator].contains(&actor) {
            assert!(is_forbidden(service.balance(actor, 7).await), "{actor}");
            assert!(is_forbidden(service.history(actor, 7, 20, None).await), "{actor}");
        }
        if actor != Actor::Operator {
            assert!(is_forbidden(service.compensate(actor, 2, &TO_ANN, 1_000).await), "{actor}");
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
async fn no_actor_occupies_blocks_or_probes_the_id_of_another() {
    let (world, service) = world().await;
    let to_other_shop = Payment { merchant: 2, ..PAYMENT };
    let interfere = async || {
        service.purchase(EVE, PAYMENT.id, 8, 10_000, ANY).await.expect("the id is hers as well");
        service.pay(EVE, &Payment { wallet: 8, ..PAYMENT }).await.expect("the id is hers as well");
        service.cancel_payment(OTHER_SHOP, to_other_shop.key()).await.expect("it is a payment to this merchant");
        assert!(matches!(service.capture(OTHER_SHOP, to_other_shop.key()).await, Err(Failure::NotFound)));
    };
    interfere().await;
    assert_eq!(service.pay(ANN, &PAYMENT).await.ok(), Some((Execution::Now, PaymentState::Paid)));
    interfere().await;
    assert_eq!(service.pay(ANN, &PAYMENT).await.ok(), Some((Execution::Before, PaymentState::Paid)));
    let to_third_shop = service.pay(ANN, &Payment { merchant: 3, ..PAYMENT }).await;
    assert_eq!(to_third_shop.ok(), Some((Execution::Now, PaymentState::Paid)), "each merchant has ids of its own");
    assert_eq!((available(&service, 7).await, available(&service, 8).await), (44_000, 7_000));
    assert_eq!(world.audit(&service, true).breaches, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_who_knows_the_ids_in_the_ledger_can_neither_steal_nor_block() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    service.pay(ANN, &PAYMENT).await.expect("she has the money");
    // Her purchase, a later compensation, her purchase's order at the bank, her wallet, and each transfer.
    let mut ids = vec![1, 5, chart.bank_id(&chart.id(operation::PURCHASE, 1, &[wallet]), chart.trust), wallet.0];
    ids.extend(world.all_transfers().iter().map(|transfer| transfer.id.0));
    for id in ids {
        let held = Payment { id, amount: 40_000, is_by_card: true, ..PAYMENT };
        service.pay(ANN, &held).await.expect("it is an id like any other");
        assert!(matches!(service.refund(ANN, PAYMENT.id, ANY).await, Err(Failure::NotFound)));
        service.cancel_payment(SHOP, held.key()).await.expect("it is released");
    }
    assert_eq!(world.bank_statement().paid_out, 0);
    service.cancel_payment(SHOP, PAYMENT.key()).await.expect("it is returned");
    assert_eq!(service.compensate(Actor::Operator, 5, &TO_ANN, 1_000).await.ok(), Some(Vec::new()));
    assert_eq!(service.refund(ANN, 1, ANY).await.ok().map(|refunded| refunded.amount), Some(45_000));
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
    let squatters = [(Kind::SecretCheck, 1), (Kind::Own, 1), (Kind::Merchant, 1), (Kind::Wallet, 7)];
    let squatters = squatters.map(|(kind, number)| Account { ledger: 700, ..guess.account(kind, number) });
    assert_eq!(world.create_accounts(&squatters).await.expect("it answers"), [CreateAccountStatus::Created; 4]);
    let service = world.service().await;
    service.purchase(ANN, 1, 7, 50_000, ANY).await.expect("her wallet has another id");
    service.pay(ANN, &PAYMENT).await.expect("so has the merchant");
    assert_eq!(world.account(service.chart.wallet(7)).user_data_128, 7, "its number is readable");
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
async fn a_ledger_of_an_older_format_is_refused() {
    let world = World::new(0);
    let service = world.instance(&Secret::new([1; 32]));
    world.create_accounts(&[service.chart.account(Kind::SecretCheck, 0)]).await.expect("it answers");
    for outcome in [service.check_secret().await, service.set_up(&[1]).await] {
        assert!(matches!(&outcome, Err(Failure::Declined(why)) if why.contains("format 0")), "{outcome:?}");
    }
    assert_eq!(world.all_accounts().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_merchant_cannot_use_up_the_attempts_that_the_operator_needs_for_a_cancel() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let [wallet, merchant] = [chart.wallet(7), chart.merchant(1)];
    service.pay(ANN, &PAYMENT).await.expect("she has the money");
    service.compensate(Actor::Operator, 5, &TO_ANN, 1_953_000).await.expect("it fills the wallet to the cap");

    // This refusal stands for all earlier attempts, and leaves only the last one.
    let cap = Condition::new(wallet, Requirement::MaxBalance(SignedAmount::new(false, Amount(2_000_000))));
    let steps = Steps::new(chart.ledger).with_attempt(u16::MAX - 1).with_conditions([cap]);
    let id = chart.id(operation::CANCEL, PAYMENT.id, &[wallet, merchant]);
    let step = steps.pay(&id, [item("goods", 3_000, code::RETURN, merchant, wallet)]).expect("the id is valid");
    assert_eq!(world.create_steps(&[step]).await.expect("it answers")[0].status, StepStatus::AboveMaxBalance);

    assert_eq!(refusal(service.cancel_payment(SHOP, PAYMENT.key()).await), Some("holding_cap"));
    service.cancel_payment(Actor::Operator, PAYMENT.key()).await.expect("an attempt is left");
    assert_eq!(available(&service, 7).await, 2_003_000);
}

#[tokio::test(start_paused = true)]
async fn a_foreign_transaction_under_a_derived_id_moves_no_further_money_and_is_reported() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    service.pay(ANN, &Payment { amount: 30_000, ..PAYMENT }).await.expect("she has the money");
    let ids = [
        chart.id(operation::REFUND, 1, &[wallet]),
        chart.id(operation::CANCEL, PAYMENT.id, &[wallet, chart.merchant(1)]),
        chart.id(operation::GIFT, 5, &[wallet]),
    ];
    let mut planted = Vec::new();
    for id in &ids {
        planted.push(plant_payment(&world, chart, id).await.id);
    }
    assert!(service.refund(ANN, 1, ANY).await.is_err());
    assert!(matches!(service.cancel_payment(SHOP, PAYMENT.key()).await, Err(Failure::Unexpected(_))));
    assert!(matches!(service.compensate(Actor::Operator, 5, &TO_ANN, 1_000).await, Err(Failure::Unexpected(_))));
    assert_eq!((world.bank_statement().paid_out, available(&service, 7).await), (0, 17_000));
    let breaches = world.audit(&service, true).breaches;
    assert!(planted.iter().all(|leg| is_reported(&breaches, *leg)), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn an_imported_wallet_without_its_limit_or_its_number_is_refused() {
    let (world, service) = world().await;
    let unlimited = Account { flags: AccountFlags::NONE, ..service.chart.account(Kind::Wallet, 8) };
    let unnumbered = Account { user_data_128: 0, ..service.chart.account(Kind::Wallet, 9) };
    world.create_accounts(&[unlimited, unnumbered]).await.expect("it answers");
    for wallet in [8, 9] {
        assert!(matches!(
            service.purchase(Actor::Person(wallet), 1, wallet, 10_000, ANY).await,
            Err(Failure::Unexpected(_))
        ));
    }
}

#[tokio::test(start_paused = true)]
async fn the_audit_finds_a_forged_refund_without_the_bank() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    let forged = plant_payment(&world, chart, &chart.id(operation::REFUND, 100, &[wallet])).await;
    let breaches = world.audit(&service, false).breaches;
    assert!(breaches.len() == 1 && is_reported(&breaches, forged.id), "{breaches:?}");

    // Its payout can't take what is owed to another person, because that money is held.
    service.purchase(EVE, 1, 8, 50_000, ANY).await.expect("nothing disturbs it");
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    service.refund(EVE, 1, ANY).await.expect("it is owed");
    let payout = single_transfer(chart, TransferId(1), chart.payable, chart.trust, 1_000, code::PAY_OUT);
    assert_eq!(world.create_transfers(&[payout]).await.expect("it answers"), [CreateTransferStatus::ExceedsCredits]);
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
    assert_eq!(refusal(service.refund(ANN, 1, ANY).await), Some("account_frozen"));
    assert_eq!(history(&service).await, [("return", 3_000), ("payment", 3_000), ("purchase", 50_000)]);

    plant(&world, control(chart, 2, wallet, chart.trust, TransferFlags::UNFREEZING)).await;
    assert_eq!(service.refund(ANN, 1, ANY).await.ok().map(|refunded| refunded.amount), Some(45_000));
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
        plant(&world, Transfer { flags, ..single_transfer(chart, pending_id, from, to, 0, code::CLOSING) }).await;
        let flags = TransferFlags::VOID_PENDING_TRANSFER;
        plant(&world, Transfer { id: TransferId(100 + id), pending_id, flags, ..Transfer::default() }).await;
        let breaches = world.audit(&service, true).breaches;
        let is_right = if is_allowed { breaches.is_empty() } else { is_reported(&breaches, pending_id) };
        assert!(is_right, "case {id}: {breaches:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_control_transfer_with_a_wallets_reference_is_not_a_refund() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    service.pay(ANN, &PAYMENT).await.expect("she has the money");
    let memo = Memo { lot: lots_of_ann(&service).await[0].timestamp, used: 3_000, ..Memo::default() };
    for (id, flags) in [(1, TransferFlags::FREEZING), (2, TransferFlags::UNFREEZING)] {
        let text = memo.text(&lots::reference(wallet));
        plant(&world, Transfer { code: code::REFUND, text, ..control(chart, id, wallet, chart.trust, flags) }).await;
    }
    service.cancel_payment(SHOP, PAYMENT.key()).await.expect("nothing was refunded since the sale");
    assert_eq!(service.refund(ANN, 1, ANY).await.ok().map(|refunded| refunded.amount), Some(45_000));
}

#[tokio::test(start_paused = true)]
async fn a_foreign_hold_neither_reaches_the_bank_nor_stops_recovery_and_is_reported() {
    let (world, service) = world().await;
    let chart = &service.chart;
    plant(&world, single_transfer(chart, TransferId(1), chart.trust, chart.payable, 1_000, code::REFUND)).await;
    let steps = Steps::new(chart.ledger).with_text(Memo { customer: 8, ..Memo::default() }.text(""));
    let owed = [item("refund", 1_000, code::PAY_OUT, chart.payable, chart.trust)];
    let foreign = plant_step(&world, steps.hold("owed:1:guessed", owed, 0).expect("the id is valid")).await;
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    service.refund(ANN, 1, ANY).await.expect("it is owed");
    world.set_faults(Faults::default());

    world.wait(Duration::from_secs(1));
    let recovered = service.recover(0).await.expect("it answers");
    assert_eq!((recovered.paid_out, recovered.waiting, world.bank_statement().paid_out), (1, 1, 45_000));
    let breaches = world.audit(&service, true).breaches;
    assert!(is_reported(&breaches, foreign.id), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_frozen_account_of_the_service_only_delays_purchases_and_stops_no_cancel() {
    let (world, service) = world().await;
    let chart = &service.chart;
    for (id, account) in [(10, chart.trust), (20, chart.subsidy)] {
        let payment = Payment { id, ..PAYMENT };
        service.pay(ANN, &payment).await.expect("she has the money");
        world.set_frozen(chart, account, true).await;
        service.cancel_payment(SHOP, payment.key()).await.expect("it uses no account of the service");
        assert!(matches!(service.purchase(ANN, id, 7, 10_000, ANY).await, Err(Failure::Unexpected(_))));
        world.set_frozen(chart, account, false).await;
        service.purchase(ANN, id, 7, 10_000, ANY).await.expect("the id is still free");
    }
    assert_eq!(available(&service, 7).await, 70_000);
    assert_eq!(world.audit(&service, true).breaches.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_account_of_the_service_only_delays_compensations_and_refunds() {
    let (world, service) = world().await;
    let chart = &service.chart;
    for account in [chart.subsidy, chart.payable] {
        world.set_frozen(chart, account, true).await;
    }
    assert!(matches!(service.compensate(Actor::Operator, 5, &TO_ANN, 1_000).await, Err(Failure::Unexpected(_))));
    assert!(matches!(service.refund(ANN, 1, ANY).await, Err(Failure::Unexpected(_))));
    for account in [chart.subsidy, chart.payable] {
        world.set_frozen(chart, account, false).await;
    }
    assert!(service.compensate(Actor::Operator, 5, &TO_ANN, 1_000).await.expect("the id is still free").is_empty());
    assert!(service.refund(ANN, 1, ANY).await.expect("the id is still free").is_paid_out);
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
    service.set_up(&[]).await.expect("the id is still free");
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
    assert_eq!(lots_of_ann(&service).await.len(), 1);
    assert!(world.audit(&service, true).breaches[0].contains("credits a wallet"));
}

#[tokio::test(start_paused = true)]
async fn an_overdrawn_wallet_is_empty_and_its_next_purchase_pays_the_debt() {
    let (world, service) = world().await;
    let chart = &service.chart;
    let wallet = service.chart.wallet(7);
    let limit = control(chart, 1, wallet, chart.trust, TransferFlags::SETTING_LIMIT);
    plant(&world, Transfer { user_data_128: 5_000, ..limit }).await;
    assert_eq!(refusal(service.refund(ANN, 1, ANY).await), Some("overdraft_limit"));
    service.pay(ANN, &Payment { amount: 53_000, ..PAYMENT }).await.expect("the ledger allows it");
    assert_eq!(available(&service, 7).await, 0);
    service.purchase(ANN, 2, 7, 10_000, ANY).await.expect("nothing disturbs it");
    let lots = lots_of_ann(&service).await;
    assert_eq!(lots.iter().map(|lot| (lot.purchase, lot.rest)).collect::<Vec<_>>(), [(Some(2), 7_000)]);
    let breaches = world.audit(&service, true).breaches;
    assert!(breaches.len() == 1 && breaches[0].contains("the wallet spent more than it received"), "{breaches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_refund_past_the_service_is_not_a_lot_and_is_reported_once() {
    let (world, service) = world().await;
    service.pay(ANN, &PAYMENT).await.expect("she has the money");
    let chart = &service.chart;
    let id = chart.id(operation::PAYMENT, PAYMENT.id, &[chart.wallet(7), chart.merchant(1)]);
    plant_step(&world, Steps::new(chart.ledger).refund(&id, "1", Selection::All).expect("the ids are valid")).await;
    assert!(matches!(service.cancel_payment(Actor::Operator, PAYMENT.key()).await, Err(Failure::Unexpected(_))));
    assert_eq!(history(&service).await, [("correction", 3_000), ("payment", 3_000), ("purchase", 50_000)]);
    assert_eq!(service.refund(ANN, 1, ANY).await.ok().map(|refunded| refunded.amount), Some(45_000), "it is unused");
    let breaches = world.audit(&service, true).breaches;
    assert!(breaches.len() == 1 && breaches[0].contains("refunded outside the service"), "{breaches:?}");
}
