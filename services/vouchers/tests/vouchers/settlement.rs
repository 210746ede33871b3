//! Settlement under races and interruptions, and the booking of the bank's answer. Its rules are in `tests/scripts/`.

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_client::Text;
use jangbu_vouchers::{
    actor::Actor,
    bank::file::{PayoutFile, Record},
    chart::Kind,
    service::{Booked, Failure, Payment, Progress, Shop},
    statement::History,
    terms::Day,
};
use tokio::time::sleep;

use crate::{
    hostile::{is_forbidden, refusal},
    races::retry,
    world::{ANY, Faults, Service, World, note, signed},
};

const SEEDS: u64 = 60;
const ANN: Actor = Actor::Person(7);
/// Of the sales of 1 March.
const PAYOUT_DAY: Day = Day(20250305);
/// Merchants and amounts. Merchant 1 also has paper.
const DUE: [(u128, u128); 4] = [(1, 1_000), (1, 10_000), (2, 2_000), (300, 300_000)];

fn payment(merchant: u128) -> Payment {
    Payment { id: merchant, wallet: 7, merchant, amount: 1_000 * merchant, is_by_card: false }
}

/// The morning on which `DUE` is due.
async fn world(seed: u64) -> (World, Service) {
    world_with(seed, &[300]).await
}

/// The same morning, with these merchants besides 1 to 9.
async fn world_with(seed: u64, merchants: &[u128]) -> (World, Service) {
    let world = World::new(seed);
    let service = world.service().await;
    service.set_up(merchants).await.expect("nothing disturbs it");
    service.purchase(ANN, 1, 7, 500_000, ANY).await.expect("nothing disturbs it");
    for merchant in [1, 2, 300] {
        service.pay(ANN, &payment(merchant)).await.expect("she has the money");
    }
    service.sell_notes(Actor::Operator, 1, 7, &[note(1)]).await.expect("nothing disturbs it");
    service.redeem(Actor::Merchant(1), 1, 1, &signed(note(1))).await.expect("it is valid");
    world.wait_for(PAYOUT_DAY);
    (world, service)
}

fn rows(file: &PayoutFile) -> Vec<(u128, u128)> {
    file.rows.iter().map(|row| (row.merchant, row.amount)).collect()
}

/// Settles, lets the bank pay, and books its answer.
async fn run(world: &World, service: &Service) -> Result<PayoutFile, Failure> {
    let file = service.settle(PAYOUT_DAY, |_| {}).await?;
    service.book_answer(&world.pay_merchants(&file, false)).await?;
    Ok(file)
}

#[tokio::test(start_paused = true)]
async fn a_payout_day_skips_weekends_and_holidays() {
    let mut scheme = World::new(0).service().await.scheme;
    // 3 March 2025 is a Monday and a holiday.
    let paid = [227, 228, 301, 303, 304, 306, 307, 309].map(|sold| scheme.payout_day(Day(20250000 + sold)).0 % 1_000);
    assert_eq!(paid, [304, 305, 305, 305, 306, 310, 311, 311]);
    let cut_offs = [303, 304, 305, 308, 310, 311].map(|day| scheme.cut_off(Day(20250000 + day)).map(|it| it.0 % 1_000));
    assert_eq!(cut_offs, [None, Some(228), Some(304), None, Some(307), Some(310)]);
    scheme.settlement_days = 0;
    assert_eq!((scheme.payout_day(Day(20250301)), scheme.cut_off(Day(20250301))), (Day(20250301), Some(Day(20250302))));
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_settlement_repeated_twice_at_once_gives_the_same_file() {
    let expected = {
        let (world, service) = world(0).await;
        run(&world, &service).await.expect("nothing disturbs it")
    };
    assert_eq!(rows(&expected), DUE);
    for kill_at in 1.. {
        let (world, service) = world(kill_at).await;
        world.set_faults(Faults { kill_at, ..Faults::default() });
        if world.until_killed(run(&world, &service)).await.is_some() {
            assert!(kill_at > 20, "it has steps");
            break;
        }
        world.set_faults(Faults { delay_ms: 5, lost_percent: 3, ..Faults::default() });
        let repeat = async || retry(async || run(&world, &service).await).await.expect("nothing refuses it");
        let (first, second) = tokio::join!(biased; repeat(), repeat());
        assert_eq!((&first, &second), (&expected, &expected), "step {kill_at}");
        let report = world.clean_audit(&service);
        let sums = (report.owed_to_merchants, report.owed_by_payouts, world.bank_statement().paid_out);
        assert_eq!(sums, (0, 0, expected.sum()), "step {kill_at}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_day_is_finished_before_the_next_begins() {
    // Merchant 300 is in the second batch.
    let (world, service) = world_with(0, &Vec::from_iter(10..=300)).await;
    let kill_after_the_first_batch = |_: Progress| {
        world.set_faults(Faults { kill_at: 1, ..Faults::default() });
    };
    assert!(world.until_killed(service.settle(PAYOUT_DAY, kill_after_the_first_batch)).await.is_none());
    world.set_faults(Faults::default());
    let next_day = PAYOUT_DAY.plus_days(1);
    world.wait_for(next_day);
    let early = service.settle(next_day, |_| {}).await;
    assert!(matches!(&early, Err(Failure::Declined(why)) if why.contains("--day 2025-03-05")), "{early:?}");

    let mut batches = Vec::new();
    let file = service.settle(PAYOUT_DAY, |batch| batches.push(batch.merchants)).await.expect("it starts again");
    assert_eq!((rows(&file), batches), (DUE.to_vec(), vec![250, 50, 0]));
    assert!(service.settle(next_day, |_| {}).await.expect("the day before is finished").rows.is_empty());
    assert_eq!(run(&world, &service).await.ok(), Some(file));
    world.clean_audit(&service);
}

#[tokio::test(start_paused = true)]
async fn a_freeze_during_a_settlement_stops_both_payouts_of_that_merchant_or_neither() {
    let mut stopped = 0;
    for seed in 0..SEEDS {
        let (world, service) = world(seed).await;
        let kind = if seed % 2 == 0 { Kind::Merchant } else { Kind::MerchantPaper };
        let account = kind.beside(service.chart.merchant(1));
        world.set_faults(Faults { delay_ms: 5, ..Faults::default() });
        let freeze = async {
            sleep(Duration::from_millis(world.random(0..70))).await;
            world.set_frozen(&service.chart, account, true).await;
        };
        let (file, ()) = tokio::join!(biased; run(&world, &service), freeze);
        let file = file.expect("the others are paid");
        assert!(rows(&file) == DUE || rows(&file) == DUE[2..], "seed {seed}: {file}");
        stopped += u64::from(file.rows.len() == 2);

        world.set_frozen(&service.chart, account, false).await;
        assert_eq!(run(&world, &service).await.ok().as_ref(), Some(&file), "seed {seed}: a day's file is final");
        world.wait_for(PAYOUT_DAY.plus_days(1));
        let next = service.settle(service.today(), |_| {}).await.expect("it is a business day");
        assert_eq!([rows(&next), rows(&file)].concat(), DUE, "seed {seed}");
        world.clean_audit(&service);
    }
    assert!((1..SEEDS).contains(&stopped), "each side wins sometimes: {stopped}");
}

#[tokio::test(start_paused = true)]
async fn a_frozen_settling_account_only_delays_the_banks_answer() {
    let mut delayed_count = 0;
    // The odd crossings are the requests.
    for crossing in (1..).step_by(2) {
        let (world, service) = world(0).await;
        let chart = &service.chart;
        let freeze = world.set_frozen(chart, chart.settling, true);
        let Some((first, ())) = world.interleave(crossing, run(&world, &service), freeze).await else { break };
        delayed_count += usize::from(first.is_err());
        world.set_frozen(chart, chart.settling, false).await;

        let file = run(&world, &service).await.unwrap_or_else(|error| panic!("crossing {crossing}: {error}"));
        let sums = (service.unanswered().await.ok(), world.bank_statement().paid_out);
        assert_eq!((rows(&file), sums), (DUE.to_vec(), (Some(0), file.sum())), "crossing {crossing}");
    }
    assert!(delayed_count > 0);
}

#[tokio::test(start_paused = true)]
async fn a_payment_that_is_cancelled_during_a_settlement_is_returned_or_paid_out() {
    let mut returned = 0;
    for seed in 0..SEEDS {
        let (world, service) = world(seed).await;
        world.set_faults(Faults { delay_ms: 5, ..Faults::default() });
        let cancel = async {
            sleep(Duration::from_millis(world.random(0..20))).await;
            service.cancel_payment(Actor::Merchant(2), payment(2).key()).await
        };
        let (file, cancelled) = tokio::join!(biased; run(&world, &service), cancel);
        let paid = rows(&file.expect("the others are paid"));
        if cancelled.is_ok() {
            assert_eq!(paid, [DUE[0], DUE[1], DUE[3]], "seed {seed}");
            returned += 1;
        } else {
            assert_eq!((paid, refusal(cancelled)), (DUE.to_vec(), Some("merchant_balance")), "seed {seed}");
        }
        world.clean_audit(&service);
    }
    assert!((1..SEEDS).contains(&returned), "each side wins sometimes: {returned}");
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_differs_from_the_file_books_nothing() {
    let (world, service) = world(0).await;
    let answer = world.pay_merchants(&service.settle(PAYOUT_DAY, |_| {}).await.expect("it is due"), false);
    let book = async |text: String| {
        let parsed = PayoutFile::read("answer", text.as_bytes()).map_err(|error| Failure::Declined(error.message))?;
        service.book_answer(&parsed).await
    };
    let edited = |edit: fn(&mut PayoutFile)| {
        let mut file = answer.clone();
        edit(&mut file);
        file.to_string()
    };
    let without =
        |part: &str| answer.to_string().lines().filter(|line| !line.contains(part)).collect::<Vec<_>>().join("\n");
    let last_row = book(edited(|file| file.rows = file.rows.split_off(3))).await;
    assert_eq!(last_row.ok(), Some(Booked { paid: 1, ..Booked::default() }));
    let before = world.all_transfers().len();
    for (text, why) in [
        (edited(|file| file.rows[2].amount += 1), "no payout"),
        (edited(|file| file.rows[2].merchant = 3), "no payout"),
        (edited(|file| file.rows[2].id ^= 1), "no payout"),
        (edited(|file| file.day = Day(20250306)), "no payout"),
        (edited(|file| file.rows[2].record = Record::Payout), "record must be"),
        (edited(|file| file.rows[3].record = Record::Rejected), "the opposite response"),
        (edited(|file| file.rows[2] = file.rows[0]), "line 4, id"),
        (without("total"), "the last row must contain the total"),
        (answer.to_string().repeat(2), "line 7, record: no row may follow the total"),
        (without(",2,1,2000"), "line 5, the rows add up to"),
    ] {
        let booked = book(text).await;
        assert!(matches!(&booked, Err(Failure::Declined(it)) if it.contains(why)), "{why}: {booked:?}");
    }
    assert_eq!((world.all_transfers().len(), service.unanswered().await.ok()), (before, Some(13_000)));
    assert_eq!(book(answer.to_string()).await.ok(), Some(Booked { paid: 3, rejected: 0, booked_before: 1 }));
    assert_eq!(world.clean_audit(&service).owed_by_payouts, 0);
}

#[tokio::test(start_paused = true)]
async fn a_history_names_the_other_party_and_only_its_merchant_reads_it() {
    let (world, service) = world(0).await;
    let named = |name: &str| [Shop { number: 301, trade: 0, name: Text::new("", name).expect("it is a memo") }];
    service.open_merchants(&named("Bakery")).await.expect("it is new");
    assert!(matches!(service.open_merchants(&named("Florist")).await, Err(Failure::Declined(_))));
    service.pay(ANN, &Payment { amount: 1_000, ..payment(301) }).await.expect("she has the money");
    let party = |history: History| history.movements[0].party.clone().map(|party| (party.number, party.name));
    assert_eq!(party(service.history(ANN, 7, 1, None).await.unwrap().value), Some((301, "Bakery".to_string())));
    assert_eq!(
        party(service.merchant_history(Actor::Operator, 301, 1, None).await.unwrap().value),
        Some((7, String::new()))
    );
    for actor in [Actor::Person(301), Actor::Merchant(1)] {
        assert!(is_forbidden(service.merchant_history(actor, 301, 1, None).await), "{actor}");
        assert!(is_forbidden(service.merchant_balance(actor, 301).await), "{actor}");
    }
    assert!(matches!(service.merchant_balance(Actor::Operator, 302).await, Err(Failure::NotFound)));
    world.clean_audit(&service);
}

#[tokio::test(start_paused = true)]
async fn a_merchant_that_keeps_cancelling_delays_only_its_own_payout() {
    let world = World::new(0);
    let service = world.service().await;
    service.purchase(ANN, 1, 7, 500_000, ANY).await.expect("nothing disturbs it");
    service.pay(ANN, &Payment { amount: 100_000, ..payment(1) }).await.expect("she has the money");
    service.pay(ANN, &payment(2)).await.expect("she has the money");
    let friends = 100..140;
    let small = |wallet| (1..=100).map(move |id| Payment { id, wallet, merchant: 1, amount: 1, is_by_card: false });
    for wallet in friends.clone() {
        service.purchase(Actor::Person(wallet), 1, wallet, 10_000, ANY).await.expect("nothing disturbs it");
        for payment in small(wallet) {
            service.pay(Actor::Person(wallet), &payment).await.expect("the wallet has the money");
        }
    }

    world.wait_for(PAYOUT_DAY);
    world.set_faults(Faults { delay_ms: 5, ..Faults::default() });
    let cancels = friends.map(async |wallet| {
        for payment in small(wallet) {
            service.cancel_payment(Actor::Merchant(1), payment.key()).await.expect("the sales aren't paid out");
        }
    });
    let mut withheld = Vec::new();
    let settle = async {
        // By now the cancels are no longer in step with each other.
        sleep(Duration::from_millis(200)).await;
        service.settle(PAYOUT_DAY, |page| withheld.extend(page.withheld)).await
    };
    let (file, _) = tokio::join!(biased; settle, join_all(cancels));
    assert_eq!((rows(&file.expect("the others are paid")), withheld), (vec![(2, 2_000)], vec![1]));
    world.clean_audit(&service);
}
