//! Ends the service between any two steps of each operation. Then either the caller repeats it, or recovery settles it.

use std::time::Duration;

use jangbu_vouchers::{
    actor::Actor,
    recovery::Recovered,
    service::{Failure, Payment},
};

use crate::world::{Faults, Service, World, note, signed};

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
    Refund,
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
            Operation::Purchase => service.purchase(holder, PURCHASE, wallet, 50_000).await.map(drop),
            Operation::Pay => service.pay(holder, &payment(PAYMENT, false)).await.map(drop),
            Operation::PayByCard => service.pay(holder, &payment(CARD, true)).await.map(drop),
            Operation::Capture => service.capture(shop, payment(CARD, true).key()).await.map(drop),
            Operation::Cancel => service.cancel_payment(shop, payment(PAYMENT, false).key()).await,
            Operation::Refund => service.refund(holder, PURCHASE).await.map(drop),
            Operation::Compensate => {
                let refused = service.compensate(Actor::Operator, 5, &WALLETS, 10_000).await?;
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
            Operation::Pay | Operation::PayByCard => &[Operation::Purchase],
            Operation::Capture => &[Operation::Purchase, Operation::PayByCard],
            Operation::Cancel | Operation::Refund => &[Operation::Purchase, Operation::Pay],
        }
    }
}

/// Ends the service at crossing `kill_at` of an operation. `None`: the operation has ended before.
async fn interrupted(operation: Operation, kill_at: u64, faults: Faults) -> Option<World> {
    let world = World::new(kill_at);
    let service = world.service().await;
    for earlier in operation.after() {
        earlier.run(&service).await.expect("nothing disturbs it");
    }
    world.set_faults(Faults { kill_at, ..faults });
    let ended = world.until_killed(operation.run(&service)).await;
    world.set_faults(Faults::default());
    ended.is_none().then_some(world)
}

const ALL: [Operation; 10] = [
    Operation::Purchase,
    Operation::Pay,
    Operation::PayByCard,
    Operation::Capture,
    Operation::Cancel,
    Operation::Refund,
    Operation::Compensate,
    Operation::SellNotes,
    Operation::Redeem,
    Operation::CancelNote,
];

#[tokio::test(start_paused = true)]
async fn an_interrupted_operation_is_done_once_when_it_is_repeated() {
    for operation in ALL {
        let undisturbed = World::new(0);
        let service = undisturbed.service().await;
        for each in operation.after().iter().chain([&operation]) {
            each.run(&service).await.expect("nothing disturbs it");
        }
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
            let sums = |report: &jangbu_vouchers::audit::Report| {
                let owed = [report.owed_to_people, report.owed_to_merchants, report.owed_by_notes];
                (report.in_trust, owed, report.left_of_budgets)
            };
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
async fn a_withdrawal_confirmed_after_the_timeout_is_reversed() {
    let world = World::new(1);
    let service = world.service().await;
    let wallet = WALLETS[0];
    let holder = Actor::Person(WALLETS[0]);
    // Each response is lost: the bank's as well.
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    let bought = service.purchase(holder, PURCHASE, wallet, 50_000).await;
    assert!(matches!(bought, Err(Failure::PartlyDone(_))), "{bought:?}");
    world.wait(Duration::from_secs(60));
    let waiting = service.recover(0).await.expect("the ledger answers");
    assert_eq!((waiting.given_up, waiting.waiting), (0, 1));

    // The request arrives at last.
    world.set_faults(Faults::default());
    let id = service.chart.purchase_id(service.chart.wallet(wallet), PURCHASE);
    jangbu_vouchers::bank::Bank::take(&world, id.0, wallet, 45_000).await.expect("it answers");
    assert!(!world.audit(&service, true).breaches.is_empty(), "the bank has money that no one is owed");
    assert_eq!(service.recover(0).await.expect("all answer").given_up, 1);
    assert_eq!(world.audit(&service, true).breaches, [""; 0]);

    let repeated = service.purchase(holder, PURCHASE, wallet, 50_000).await;
    assert!(matches!(repeated, Err(Failure::Refused(refusal)) if refusal.reason == "bank_refused"), "{repeated:?}");
    assert_eq!(world.audit(&service, true).breaches, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_refund_that_the_bank_keeps_refusing_is_retried_without_reading_later_marks_again() {
    let world = World::new(1);
    let service = world.service().await;
    let wallet = WALLETS[0];
    let holder = Actor::Person(WALLETS[0]);
    // The bank has another order under the refund's id.
    let refund = service.chart.refund_id(service.chart.purchase_id(service.chart.wallet(wallet), PURCHASE));
    jangbu_vouchers::bank::Bank::pay_out(&world, refund.0, wallet, 1).await.expect("it answers");
    service.purchase(holder, PURCHASE, wallet, 50_000).await.expect("nothing disturbs it");
    assert!(!service.refund(holder, PURCHASE).await.expect("it is owed").is_paid_out);
    service.purchase(holder, 2, wallet, 50_000).await.expect("nothing disturbs it");
    world.wait(Duration::from_secs(60));
    let refused = Recovered { waiting: 1, ..Recovered::default() };
    assert_eq!(service.recover(0).await.expect("the ledger answers"), refused);

    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    service.purchase(holder, 3, wallet, 50_000).await.expect_err("the bank is silent");
    world.set_faults(Faults::default());
    world.wait(Duration::from_secs(60));
    world.take_listed_count();
    assert_eq!(service.recover(0).await.expect("the ledger answers"), Recovered { given_up: 1, ..refused });
    assert_eq!(world.take_listed_count(), 2, "the cursor and the new mark");

    let restarted = world.service().await;
    assert_eq!(restarted.recover(0).await.expect("the ledger answers"), refused, "the cursor hasn't passed it");
}

#[tokio::test(start_paused = true)]
async fn more_waiting_purchases_than_an_instance_remembers_are_all_reversed() {
    const COUNT: usize = 3_001;
    let world = World::new(1);
    let service = world.service().await;
    world.set_faults(Faults { bank_is_silent: true, ..Faults::default() });
    for wallet in 1..=COUNT as u128 {
        service.purchase(Actor::Person(wallet), PURCHASE, wallet, 10_000).await.expect_err("the bank is silent");
    }
    world.wait(Duration::from_secs(60));
    assert_eq!(service.recover(0).await.expect("the ledger answers").waiting, COUNT);
    world.set_faults(Faults::default());
    assert_eq!(service.recover(0).await.expect("all answer"), Recovered { given_up: COUNT, ..Recovered::default() });
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_that_the_ledger_has_lost_pays_for_no_larger_purchase() {
    let world = World::new(1);
    let service = world.service().await;
    let wallet = WALLETS[0];
    let holder = Actor::Person(WALLETS[0]);
    let id = service.chart.purchase_id(service.chart.wallet(wallet), PURCHASE);
    jangbu_vouchers::bank::Bank::take(&world, id.0, wallet, 9_000).await.expect("it answers");
    let bought = service.purchase(holder, PURCHASE, wallet, 50_000).await;
    assert!(matches!(bought, Err(Failure::Refused(refusal)) if refusal.reason == "bank_refused"), "{bought:?}");
    assert_eq!(world.bank_statement().taken, 9_000, "the lost purchase may have been spent or refunded");
}

#[tokio::test(start_paused = true)]
async fn a_purchase_below_the_minimum_is_refused_without_a_call_to_the_ledger() {
    let world = World::new(1);
    let service = world.service().await;
    world.set_faults(Faults { kill_at: 1, ..Faults::default() });
    let bought = world.until_killed(service.purchase(Actor::Person(7), PURCHASE, 7, 9_999)).await;
    let Some(Err(Failure::Refused(refusal))) = bought else { panic!("{bought:?}") };
    assert_eq!(refusal.reason, "purchase_minimum");
}
