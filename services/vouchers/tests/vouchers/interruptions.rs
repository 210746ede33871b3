//! Ends the service between any two steps of each operation. Then either the caller repeats it, or recovery settles it.
//! Also freezes each account between any two steps.

use std::time::Duration;

use jangbu_client::{AccountId, TransferFlags};
use jangbu_vouchers::{
    actor::Actor,
    audit::Report,
    bank::Bank,
    chart::{Chart, Kind},
    ledger::Ledger,
    recovery::Recovered,
    service::{Failure, Payment, Recipient},
    terms::Day,
    transaction::operation,
};

use crate::{
    hostile::refusal,
    world::{ANY, Faults, Service, World, audit, note, signed},
};

const PURCHASE: u128 = 1;
const PAYMENT: u128 = 2;
const CARD: u128 = 3;
const WALLETS: [u128; 3] = [7, 8, 9];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Operation {
    Purchase,
    Pay,
    PayByCard,
    Capture,
    Cancel,
    Withdraw,
    Refund,
    Expire,
    Compensate,
    SellNotes,
    Redeem,
    CancelNote,
}

impl Operation {
    async fn run(self, service: &Service) -> Result<(), Failure> {
        let wallet = WALLETS[0];
        let holder = Actor::Person(WALLETS[0]);
        let shop = Actor::Merchant(1);
        let payment = |id, is_by_card| Payment { id, wallet, merchant: 1, amount: 35_000, is_by_card };
        match self {
            Operation::Purchase => service.purchase(holder, PURCHASE, wallet, 50_000, ANY).await.map(drop),
            Operation::Pay => service.pay(holder, &payment(PAYMENT, false)).await.map(drop),
            Operation::PayByCard => service.pay(holder, &payment(CARD, true)).await.map(drop),
            Operation::Capture => service.capture(shop, payment(CARD, true).key()).await.map(drop),
            Operation::Cancel => service.cancel_payment(shop, payment(PAYMENT, false).key()).await,
            Operation::Withdraw => service.withdraw_payment(holder, payment(PAYMENT, false).key()).await.map(drop),
            Operation::Refund => service.refund(holder, PURCHASE, ANY).await.map(drop),
            Operation::Expire => service.expire_vouchers(|_| {}).await.map(drop),
            Operation::Compensate => {
                let refused = service.compensate(Actor::Operator, 5, &WALLETS.map(Recipient::Wallet), 10_000).await?;
                assert!(refused.is_empty());
                Ok(())
            }
            Operation::SellNotes => service.sell_notes(Actor::Operator, 6, wallet, &[note(1), note(2)]).await.map(drop),
            Operation::Redeem => service.redeem(shop, 7, 1, &signed(note(1))).await.map(drop),
            Operation::CancelNote => service.cancel_note(note(1)).await.map(drop),
        }
    }

    /// What must have happened before.
    fn after(self) -> &'static [Operation] {
        match self {
            Operation::Purchase | Operation::Compensate | Operation::SellNotes => &[],
            Operation::Redeem | Operation::CancelNote => &[Operation::SellNotes],
            Operation::Pay | Operation::PayByCard | Operation::Withdraw => &[Operation::Purchase],
            Operation::Capture => &[Operation::Purchase, Operation::PayByCard],
            Operation::Cancel | Operation::Refund | Operation::Expire => &[Operation::Purchase, Operation::Pay],
        }
    }

    /// Returns the accounts whose freeze may get the operation a final refusal.
    fn refusing_accounts(self, chart: &Chart) -> Vec<AccountId> {
        match self {
            Operation::Pay | Operation::PayByCard => vec![chart.wallet(WALLETS[0])],
            Operation::Purchase => vec![chart.trust, chart.subsidy],
            Operation::SellNotes => vec![chart.trust, chart.subsidy, chart.account(Kind::Buyer, WALLETS[0]).id],
            _ => Vec::new(),
        }
    }
}

/// Returns a world in which `operation` is the next thing to happen.
async fn prepared(operation: Operation) -> (World, Service) {
    let world = World::new(0);
    let service = world.service().await;
    if operation == Operation::Compensate {
        for wallet in WALLETS {
            world.open_wallet(&service.chart, wallet).await;
        }
    }
    for earlier in operation.after() {
        earlier.run(&service).await.expect("nothing disturbs it");
    }
    if operation == Operation::Expire {
        world.wait_for(Day(20300302));
    }
    (world, service)
}

/// Returns where the money is.
fn sums(report: &Report) -> [u128; 6] {
    [
        report.in_trust,
        report.owed_to_people,
        report.owed_to_merchants,
        report.owed_by_notes,
        report.owed_by_refunds,
        report.left_of_budgets,
    ]
}

/// Returns the id under which the bank moves the money of a transaction that belongs to the first wallet's purchase.
fn bank_id(service: &Service, operation: &str) -> u128 {
    let chart = &service.chart;
    chart.bank_id(&chart.id(operation, PURCHASE, &[chart.wallet(WALLETS[0])]), chart.trust)
}

/// Ends the service at crossing `kill_at` of an operation. `None`: the operation has ended before.
async fn interrupted(operation: Operation, kill_at: u64, faults: Faults) -> Option<World> {
    let (world, service) = prepared(operation).await;
    world.set_faults(Faults { kill_at, ..faults });
    let ended = world.until_killed(operation.run(&service)).await;
    world.set_faults(Faults::default());
    ended.is_none().then_some(world)
}

const ALL: [Operation; 12] = [
    Operation::Purchase,
    Operation::Pay,
    Operation::PayByCard,
    Operation::Capture,
    Operation::Cancel,
    Operation::Withdraw,
    Operation::Refund,
    Operation::Expire,
    Operation::Compensate,
    Operation::SellNotes,
    Operation::Redeem,
    Operation::CancelNote,
];

#[tokio::test(start_paused = true)]
async fn an_interrupted_operation_is_done_once_when_it_is_repeated() {
    for operation in ALL {
        let (undisturbed, service) = prepared(operation).await;
        operation.run(&service).await.expect("nothing disturbs it");
        let expected = undisturbed.audit(&service, true);
        let mut steps = 0;
        while let Some(world) = interrupted(operation, steps + 1, Faults::default()).await {
            steps += 1;
            let service = world.service().await;
            for _ in 0..2 {
                operation.run(&service).await.unwrap_or_else(|error| panic!("{operation:?}, step {steps}: {error}"));
            }
            let report = world.audit(&service, true);
            assert!(report.breaches.is_empty(), "{operation:?}, step {steps}: {report:#?}");
            assert_eq!(sums(&report), sums(&expected), "{operation:?}, step {steps}");
        }
        assert!(steps >= 2, "{operation:?} has steps");
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_operation_that_no_one_repeats_is_finished_or_reversed() {
    for bank_refuses in [false, true] {
        for operation in ALL {
            let mut steps = 0;
            while let Some(world) =
                interrupted(operation, steps + 1, Faults { bank_refuses, ..Faults::default() }).await
            {
                steps += 1;
                world.wait(Duration::from_secs(60));
                let service = world.service().await;
                service.recover(0).await.expect("nothing disturbs it");
                let report = world.audit(&service, true);
                assert!(report.breaches.is_empty(), "{operation:?}, step {steps}: {report:#?}");
                assert_eq!(report.owed_by_refunds, 0, "{operation:?}, step {steps}");
                let is_open = world.all_accounts().iter().any(|account| !account.debits_pending.is_zero());
                let has_hold = [Operation::PayByCard, Operation::Capture].contains(&operation);
                assert!(has_hold || !is_open, "{operation:?}, step {steps}: money is still reserved");
                let again = service.recover(0).await.expect("nothing disturbs it");
                assert_eq!(again, Default::default(), "{operation:?}, step {steps}: nothing is left");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_operation_that_meets_a_freeze_completes_under_its_id_after_the_unfreeze() {
    let chart = World::new(0).service().await.chart;
    let of_person = [Kind::Wallet, Kind::Buyer].map(|kind| chart.account(kind, WALLETS[0]));
    let mut accounts = vec![chart.trust, chart.subsidy, chart.payable, chart.paper, chart.settling];
    accounts.extend(of_person.iter().map(|account| account.id));
    accounts.extend([Kind::Merchant, Kind::MerchantPaper].map(|kind| chart.account(kind, 1).id));

    let mut delayed_count = 0;
    for operation in ALL {
        let (undisturbed, service) = prepared(operation).await;
        let before = sums(&undisturbed.clean_audit(&service));
        operation.run(&service).await.expect("nothing disturbs it");
        let after = sums(&undisturbed.clean_audit(&service));

        for &account in &accounts {
            // The odd crossings are the requests.
            for crossing in (1..).step_by(2) {
                let case = format!("{operation:?}, account {account}, crossing {crossing}");
                let (world, service) = prepared(operation).await;
                world.create_accounts(&of_person).await.expect("it answers");
                let freeze = world.set_frozen(&chart, account, true);
                let Some((first, ())) = world.interleave(crossing, operation.run(&service), freeze).await else {
                    break;
                };
                world.set_frozen(&chart, account, false).await;

                let second = operation.run(&service).await;
                let is_refused = matches!(first, Err(Failure::Refused(_)));
                let is_final = is_refused && operation.refusing_accounts(&chart).contains(&account);
                if is_final {
                    assert!(refusal(second).is_some(), "{case}");
                } else {
                    assert!(second.is_ok(), "{case}: {first:?}, then {second:?}");
                    delayed_count += usize::from(first.is_err());
                }

                // The audit reports a freeze of the service's own accounts, so the freezes are left out.
                let mut transfers = world.all_transfers();
                transfers.retain(|transfer| !transfer.flags.intersects(TransferFlags::CONTROL));
                let report = audit(&service, &transfers, Some(world.bank_statement()));
                assert!(report.breaches.is_empty(), "{case}: {report:#?}");
                assert_eq!(sums(&report), if is_final { before } else { after }, "{case}");
            }
        }
    }
    assert!(delayed_count > 10, "freezes stop operations: {delayed_count}");
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_confirmed_after_the_timeout_is_reversed() {
    let world = World::new(1);
    let service = world.service().await;
    let wallet = WALLETS[0];
    let holder = Actor::Person(WALLETS[0]);
    // Each response is lost: the bank's as well.
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    let bought = service.purchase(holder, PURCHASE, wallet, 50_000, ANY).await;
    assert!(matches!(bought, Err(Failure::PartlyDone(_))), "{bought:?}");
    world.wait(Duration::from_secs(60));
    let waiting = service.recover(0).await.expect("the ledger answers");
    assert_eq!((waiting.given_up, waiting.waiting), (0, 1));

    // The request arrives at last.
    world.set_faults(Faults::default());
    Bank::take(&world, bank_id(&service, operation::PURCHASE), wallet, 45_000).await.expect("it answers");
    assert!(!world.audit(&service, true).breaches.is_empty(), "the bank has money that no one is owed");
    world.wait(Duration::from_secs(60));
    assert_eq!(service.recover(0).await.expect("all answer").given_up, 1);
    assert_eq!(world.audit(&service, true).breaches, [""; 0]);

    let repeated = service.purchase(holder, PURCHASE, wallet, 50_000, ANY).await;
    assert!(matches!(repeated, Err(Failure::Refused(refusal)) if refusal.reason == "bank_refused"), "{repeated:?}");
    assert_eq!(world.audit(&service, true).breaches, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_refund_that_the_bank_keeps_refusing_is_retried_without_listing_finished_operations() {
    let world = World::new(1);
    let service = world.service().await;
    let wallet = WALLETS[0];
    let holder = Actor::Person(WALLETS[0]);
    // The bank has another order under the refund's id.
    Bank::pay_out(&world, bank_id(&service, operation::OWED), wallet, 1).await.expect("it answers");
    service.purchase(holder, PURCHASE, wallet, 50_000, ANY).await.expect("nothing disturbs it");
    assert!(!service.refund(holder, PURCHASE, ANY).await.expect("it is owed").is_paid_out);
    service.purchase(holder, 2, wallet, 50_000, ANY).await.expect("nothing disturbs it");
    world.wait(Duration::from_secs(60));
    let refused = Recovered { waiting: 1, ..Recovered::default() };
    assert_eq!(service.recover(0).await.expect("the ledger answers"), refused);

    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    service.purchase(holder, 3, wallet, 50_000, ANY).await.expect_err("the bank is silent");
    world.set_faults(Faults::default());
    world.wait(Duration::from_secs(60));
    world.take_listed_count();
    assert_eq!(service.recover(0).await.expect("the ledger answers"), Recovered { given_up: 1, ..refused });
    assert_eq!(world.take_listed_count(), 2, "the refund and the open purchase");

    let restarted = world.service().await;
    assert_eq!(restarted.recover(0).await.expect("the ledger answers"), refused, "the refund is still owed");
}

#[tokio::test(start_paused = true)]
async fn thousands_of_waiting_purchases_are_all_reversed() {
    const COUNT: usize = 3_001;
    let world = World::new(1);
    let service = world.service().await;
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    for wallet in 1..=COUNT as u128 {
        service.purchase(Actor::Person(wallet), PURCHASE, wallet, 10_000, ANY).await.expect_err("the bank is silent");
    }
    world.wait(Duration::from_secs(60));
    assert_eq!(service.recover(0).await.expect("the ledger answers").waiting, COUNT);
    world.wait(Duration::from_secs(60));
    world.set_faults(Faults::default());
    assert_eq!(service.recover(0).await.expect("all answer"), Recovered { given_up: COUNT, ..Recovered::default() });
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_that_the_ledger_has_lost_pays_for_no_larger_purchase() {
    let world = World::new(1);
    let service = world.service().await;
    let wallet = WALLETS[0];
    let holder = Actor::Person(WALLETS[0]);
    Bank::take(&world, bank_id(&service, operation::PURCHASE), wallet, 9_000).await.expect("it answers");
    let bought = service.purchase(holder, PURCHASE, wallet, 50_000, ANY).await;
    assert!(matches!(bought, Err(Failure::Refused(refusal)) if refusal.reason == "bank_refused"), "{bought:?}");
    assert_eq!(world.bank_statement().taken, 9_000, "the lost purchase may have been spent or refunded");
}

#[tokio::test(start_paused = true)]
async fn a_purchase_below_the_minimum_is_refused_without_a_call_to_the_ledger() {
    let world = World::new(1);
    let service = world.service().await;
    world.set_faults(Faults { kill_at: 1, ..Faults::default() });
    let bought = world.until_killed(service.purchase(Actor::Person(7), PURCHASE, 7, 9_999, ANY)).await;
    let Some(Err(Failure::Refused(refusal))) = bought else { panic!("{bought:?}") };
    assert_eq!(refusal.reason, "purchase_minimum");
}
