//! Paper notes: their codes, and races for one note. Their rules are in `tests/scripts/`, their interruptions in
//! `interruptions.rs`.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use jangbu_vouchers::{
    actor::Actor,
    chart::Chart,
    note::{Code, Serial, SigningKey},
    secret::Secret,
    service::{Failure, NoteState},
    terms::{Day, Form},
};
use tokio::time::sleep;

use crate::{
    hostile::{is_forbidden, refusal},
    races::retry,
    world::{Faults, Service, World, note, printer, signed},
};

const SEEDS: u64 = 100;
const SHOP: Actor = Actor::Merchant(1);

/// Note 1 is sold.
async fn world(seed: u64) -> (World, Service) {
    let world = World::new(seed);
    let service = world.service().await;
    service.sell_notes(Actor::Operator, 1, 7, &[note(1)]).await.expect("nothing disturbs it");
    (world, service)
}

fn code(text: &str) -> Code {
    text.parse().expect("it has a valid form")
}

/// The short code of note 1 under another secret.
fn wrong_short_code() -> String {
    note(1).short_code(&Chart::new(410, &Secret::new([2; 32])))
}

#[test]
fn a_serial_and_a_code_have_one_spelling() {
    let serial: Serial = "2026-A-10000-0000017".parse().unwrap();
    assert_eq!((Ok(serial), serial.amount()), (Serial::new("2026-A", 10_000, 17), 10_000));
    let series = ["-10000-0000017", "a-10000-0000017", "-A-10000-0000017", "ABCDEFGHI-10000-0000017"];
    let amounts = ["A-0-0000017", "A-010000-0000017", "A-+10000-0000017", "A-4294967296-0000017"];
    let numbers = ["A-10000", "A-10000-17", "A-10000-10000000", "A-10000-0000017 "];
    for text in [series, amounts, numbers].concat() {
        assert!(text.parse::<Serial>().is_err(), "{text}");
    }
    let printed = printer().code(410, serial);
    let signature = printed.split_once('.').unwrap().1;
    assert!(signature.len() == 86 && printed.parse::<Code>().is_ok());
    assert!(format!("{serial}.00000001").parse::<Code>().is_ok());
    let padded = format!("{signature}==");
    for proof in ["", "1234567", "123456789", "+1234567", &signature[2..], padded.as_str()] {
        assert!(format!("{serial}.{proof}").parse::<Code>().is_err(), "{proof}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_forged_code_is_neither_checked_nor_redeemed() {
    let (world, service) = world(0).await;
    let of_note_1 = |text: String| text.replace(&note(2).to_string(), &note(1).to_string());
    for forged in [
        SigningKey::parse(&"b8".repeat(32)).unwrap().code(410, note(1)),
        printer().code(411, note(1)),
        printer().code(410, note(1)).replacen("10000", "50000", 1),
        of_note_1(printer().code(410, note(2))),
        of_note_1(note(2).short_code(&service.chart)),
        wrong_short_code(),
    ] {
        assert_eq!(refusal(service.check_note(SHOP, &code(&forged)).await), Some("note_not_genuine"), "{forged}");
        assert_eq!(refusal(service.redeem(Actor::Merchant(2), 1, 2, &code(&forged)).await), Some("note_not_genuine"));
    }
    service.redeem(SHOP, 1, 1, &code(&note(1).short_code(&service.chart))).await.expect("it is genuine");
    assert_eq!(world.clean_audit(&service).owed_to_merchants, 10_000);
}

#[tokio::test(start_paused = true)]
async fn only_the_operator_sells_a_note_and_only_the_payee_redeems_it() {
    let (world, service) = world(0).await;
    for actor in [Actor::Person(7), SHOP] {
        assert!(is_forbidden(service.sell_notes(actor, 2, 7, &[note(2)]).await), "{actor}");
    }
    for actor in [Actor::Person(1), Actor::Merchant(2), Actor::Operator] {
        assert!(is_forbidden(service.redeem(actor, 1, 1, &signed(note(1))).await), "{actor}");
    }
    assert!(is_forbidden(service.check_note(Actor::Person(7), &signed(note(1))).await));
    assert_eq!(world.clean_audit(&service).owed_by_notes, 10_000);
}

#[tokio::test(start_paused = true)]
async fn ten_wrong_short_codes_block_the_short_codes_of_one_merchant_for_the_hour() {
    let (world, service) = world(0).await;
    let right = code(&note(1).short_code(&service.chart));
    let wrong = code(&wrong_short_code());
    for _ in 0..10 {
        service.check_note(SHOP, &right).await.expect("a right code doesn't count");
        assert_eq!(refusal(service.check_note(SHOP, &wrong).await), Some("note_not_genuine"));
    }
    world.wait(Duration::from_secs(3_599));
    for guess in [&right, &wrong] {
        assert!(matches!(service.check_note(SHOP, guess).await, Err(Failure::TooManyAttempts)));
        assert!(matches!(service.redeem(SHOP, 1, 1, guess).await, Err(Failure::TooManyAttempts)));
    }
    service.check_note(SHOP, &signed(note(1))).await.expect("a signature can't be guessed");
    service.check_note(Actor::Merchant(2), &right).await.expect("it is another merchant");
    world.wait(Duration::from_secs(1));
    service.redeem(SHOP, 1, 1, &right).await.expect("it is the next hour");
    world.clean_audit(&service);
}

#[tokio::test(start_paused = true)]
async fn a_hundred_notes_add_no_account_and_no_open_pending_transfer() {
    let (world, service) = world(0).await;
    let before = world.all_accounts().len();
    let serials: Vec<Serial> = (0..=100).map(|number| Serial::new("B", 1_000, number).unwrap()).collect();
    for invalid in [&serials[..], &serials[..0], &[note(2), note(2)][..]] {
        assert!(matches!(service.sell_notes(Actor::Operator, 2, 7, invalid).await, Err(Failure::Invalid { .. })));
    }
    service.sell_notes(Actor::Operator, 2, 7, &serials[1..]).await.expect("it is below the limit");
    let accounts = world.all_accounts();
    assert!(accounts.len() == before && accounts.iter().all(|account| account.debits_pending.is_zero()));
    assert_eq!(world.clean_audit(&service).owed_by_notes, 110_000);
}

#[tokio::test(start_paused = true)]
async fn of_two_concurrent_sales_of_a_note_one_stands_and_the_other_is_given_back() {
    for seed in 0..SEEDS {
        let world = World::new(seed);
        let service = world.service().await;
        let lost_percent = if seed % 2 == 0 { 0 } else { 5 };
        world.set_faults(Faults { delay_ms: 5, lost_percent, ..Faults::default() });
        let sell = async |wallet: u128, own: u32| {
            retry(async || service.sell_notes(Actor::Operator, 1, wallet, &[note(own), note(1)]).await).await
        };
        let (first, second) = tokio::join!(biased; sell(7, 2), sell(8, 3));
        assert_ne!(first.is_ok(), second.is_ok(), "seed {seed}: {first:?}, {second:?}");
        if lost_percent == 0 {
            assert_eq!(refusal(first.and(second)), Some("note_unavailable"), "seed {seed}");
        }
        let sums = (world.bank_statement().taken, world.clean_audit(&service).owed_by_notes);
        assert_eq!(sums, (19_000, 20_000), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_redemptions_and_a_cancel_end_a_note_once() {
    let mut cancels = 0;
    for seed in 0..SEEDS {
        let (world, service) = world(seed).await;
        world.set_faults(Faults { delay_ms: 5, lost_percent: 10, ..Faults::default() });
        let printed = signed(note(1));
        let redeem = async |id: u128, merchant: u128| {
            retry(async || service.redeem(Actor::Merchant(merchant), id, merchant, &printed).await).await.is_ok()
        };
        let redemptions = async {
            // A cancel has more steps.
            sleep(Duration::from_millis(world.random(0..15))).await;
            join_all([redeem(1, 1), redeem(1, 1), redeem(2, 1), redeem(1, 2)]).await
        };
        let (paid, state) = tokio::join!(biased; redemptions, retry(async || service.cancel_note(note(1)).await));
        let is_cancelled = state.expect("a cancel is never refused") == NoteState::Cancelled;
        assert_eq!(paid[0], paid[1], "seed {seed}: a repetition gets the same response");
        assert_eq!(paid[1..].iter().filter(|is_paid| **is_paid).count(), usize::from(!is_cancelled), "seed {seed}");
        let report = world.clean_audit(&service);
        let owed = if is_cancelled { 0 } else { 10_000 };
        assert_eq!((report.owed_by_notes, report.owed_to_merchants), (0, owed), "seed {seed}");
        cancels += u64::from(is_cancelled);
    }
    assert!((1..SEEDS).contains(&cancels), "each side wins sometimes: {cancels}");
}

#[tokio::test(start_paused = true)]
async fn notes_are_expired_by_the_clusters_clock() {
    let (world, service) = world(0).await;
    let day = Day(20310301);
    let secret = Secret::new([1; 32]);
    let ahead = Service::new(
        world.clone(),
        world.clone(),
        service.scheme,
        &secret,
        Arc::new(move || day.start()),
        Arc::new(|| 1),
    );
    assert_eq!(ahead.expire_notes().await.ok(), Some((0, 0)));
    world.wait_for(day);
    assert_eq!(ahead.expire_notes().await.ok(), Some((1, 10_000)));
}

#[tokio::test(start_paused = true)]
async fn an_extension_applies_from_its_date_to_its_form_and_period() {
    let mut scheme = World::new(0).service().await.scheme;
    let mut until = |vouchers, bought, today| {
        scheme.extensions[0].vouchers = vouchers;
        scheme.extensions[0].bought_from = Some(Day(20250202));
        [Form::Digital, Form::Paper].map(|form| scheme.valid_until(form, Day(bought), Day(today)).0)
    };
    assert_eq!(until(Form::Digital, 20250228, 20250303), [20300228, 20300228]);
    assert_eq!(until(Form::Digital, 20250228, 20250304), [20300302, 20300228]);
    assert_eq!(until(Form::All, 20250202, 20250304), [20300204, 20300204]);
    assert_eq!(until(Form::All, 20250201, 20250304), [20300201, 20300201]);
    assert_eq!(until(Form::All, 20250301, 20250304), [20300301, 20300301]);
}
