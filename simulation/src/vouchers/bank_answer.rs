//! The bank's answer to a payout file, and the invariant `a_payout_is_answered_once`.
//!
//! The bank pays some rows and rejects the others. An instance begins to book that answer and ends in the middle. Then
//! two instances book it at once. At last an instance gets the opposite answer, which it must decline.

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_vouchers::{
    bank::file::{PayoutFile, Record, Row},
    chart::{Chart, code},
    service::{Booked, Failure},
};
use tokio::time::{sleep, timeout};

use super::{Platform, Service, is_transient, repeat};
use crate::{auditor::records::ChangeEvent, marks, random::Rng};

pub(super) const INVARIANT: &str = "a_payout_is_answered_once";

const INSTANCES: [u64; 2] = [33, 34];

/// The longest time for which the first instance runs. A booking takes about as long.
const LIFETIME_MS_MAX: u64 = 100;

/// A transfer that books a row of the answer.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Booking {
    code: u16,
    merchant: u128,
    credit_account_id: u128,
    amount: u128,
}

/// Lets the bank answer a file, and books the answer. Returns its rows.
pub(super) async fn run(platform: &Platform, file: &PayoutFile) -> Vec<Row> {
    if file.rows.is_empty() {
        return Vec::new();
    }
    let mut rng = Rng::new(platform.seed, "answer of the bank");
    let services = INSTANCES.map(|number| platform.service(number));
    let mut answer = file.clone();
    for row in &mut answer.rows {
        row.record = *rng.pick(&[Record::Paid, Record::Rejected]);
    }
    sleep(Duration::from_millis(rng.below(1_000))).await;

    // The later runs book whatever this one leaves.
    let lifetime = Duration::from_millis(rng.below(LIFETIME_MS_MAX));
    let _ = timeout(lifetime, services[0].book_answer(&answer)).await;

    let mut is_booked = false;
    for run in join_all(services.iter().map(|service| book(service, &answer))).await {
        match run {
            Ok(booked) if booked.paid + booked.rejected + booked.booked_before == answer.rows.len() => is_booked = true,
            Err(failure) if is_transient(&failure) => {}
            other => platform.recorder.violation(INVARIANT, format!("booking {answer:?} gave {other:?}")),
        }
    }
    if is_booked {
        platform.recorder.mark(&marks::ANSWER_BOOKED);
        book_opposite(platform, &services[1], &answer).await;
    }
    answer.rows
}

async fn book(service: &Service, answer: &PayoutFile) -> Result<Booked, Failure> {
    repeat(async || service.book_answer(answer).await).await
}

/// Checks that the service declines the opposite of an answer that is booked.
async fn book_opposite(platform: &Platform, service: &Service, booked: &PayoutFile) {
    let mut opposite = booked.clone();
    for row in &mut opposite.rows {
        row.record = if row.record == Record::Paid { Record::Rejected } else { Record::Paid };
    }
    match book(service, &opposite).await {
        Err(Failure::Declined(_)) => {}
        Err(failure) if is_transient(&failure) => {}
        other => platform.recorder.violation(INVARIANT, format!("booking the opposite answer gave {other:?}")),
    }
}

/// Returns what the bank has paid to merchants from the trust account.
pub(super) fn paid_sum(answer: &[Row]) -> u128 {
    answer.iter().filter(|row| row.record == Record::Paid).map(|row| row.amount).sum()
}

/// Describes a ledger that hasn't exactly one transfer for each row of the answer: to the trust account if the bank has
/// paid the row, and back to the merchant if the bank has rejected it.
pub(super) fn check(answer: &[Row], chart: &Chart, events: &[ChangeEvent]) -> Option<String> {
    let mut expected: Vec<Booking> = answer.iter().map(|row| Booking::of_row(row, chart)).collect();
    let mut actual: Vec<Booking> = events.iter().filter_map(Booking::of_event).collect();
    expected.sort();
    actual.sort();
    (actual != expected).then(|| format!("the bank's answer needs {expected:?}, and the ledger has {actual:?}"))
}

impl Booking {
    fn of_row(row: &Row, chart: &Chart) -> Booking {
        let (code, credit_account) = match row.record {
            Record::Rejected => (code::PAYOUT_REJECTED, chart.merchant(row.merchant)),
            Record::Paid | Record::Payout => (code::PAYOUT_PAID, chart.trust),
        };
        Booking { code, merchant: row.merchant, credit_account_id: credit_account.0, amount: row.amount }
    }

    fn of_event(event: &ChangeEvent) -> Option<Booking> {
        let transfer = &event.transfer;
        let is_booking = [code::PAYOUT_PAID, code::PAYOUT_REJECTED].contains(&transfer.code);
        is_booking.then_some(Booking {
            code: transfer.code,
            merchant: transfer.user_data_128,
            credit_account_id: transfer.credit_account_id,
            amount: transfer.amount,
        })
    }
}
