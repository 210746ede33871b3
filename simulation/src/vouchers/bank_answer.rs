//! The bank's answer to a payout file, and the invariant `a_payout_is_answered_once`.
//!
//! The bank pays some rows and rejects the others. An instance begins to book that answer and crashes. Then two
//! instances book it at once. Finally an instance gets the opposite answer, which it must decline.

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_vouchers::{
    bank::file::{PayoutFile, Record, Row},
    chart::{Chart, code},
    service::{Booked, Failure},
};
use tokio::time::{sleep, timeout};

use super::{Platform, Service, caller_id, is_transient, retry};
use crate::{auditor::records::ChangeEvent, random::Rng};

pub(super) const INVARIANT: &str = "a_payout_is_answered_once";

const INSTANCES: [u64; 2] = [33, 34];

/// The longest time for which the first instance runs. A booking takes about as long.
const LIFETIME_MS_MAX: u64 = 100;

/// A transfer that books a row of the answer.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Booking {
    code: u16,
    row_id: u128,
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

    // The first instance crashes after its lifetime. The later runs book the remaining rows.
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
        book_opposite(platform, &services[1], &answer).await;
    }
    answer.rows
}

async fn book(service: &Service, answer: &PayoutFile) -> Result<Booked, Failure> {
    retry(async || service.book_answer(answer).await).await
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

/// Checks that the ledger has exactly one transfer for each row of the answer: to the trust account if the bank has
/// paid the row, and back to the merchant if the bank has rejected it. Returns the violation, if there is one.
pub(super) fn check(answer: &[Row], chart: &Chart, events: &[ChangeEvent]) -> Option<String> {
    let mut expected: Vec<Booking> = answer.iter().map(|row| Booking::of_row(row, chart)).collect();
    let mut actual: Vec<Booking> = events.iter().filter_map(Booking::of_event).collect();
    expected.sort();
    actual.sort();
    (actual != expected).then(|| format!("the bank's answer needs {expected:?}, and the ledger has {actual:?}"))
}

impl Booking {
    /// Returns the booking that a row of the answer requires.
    fn of_row(row: &Row, chart: &Chart) -> Booking {
        let &Row { id: row_id, merchant, amount, .. } = row;
        match row.record {
            Record::Rejected => {
                Booking { code: code::PAYOUT_REJECTED, row_id, credit_account_id: chart.merchant(merchant).0, amount }
            }
            Record::Paid | Record::Payout => {
                Booking { code: code::PAYOUT_PAID, row_id, credit_account_id: chart.trust.0, amount }
            }
        }
    }

    /// Returns the booking that an event records, or `None` for any other transfer.
    fn of_event(event: &ChangeEvent) -> Option<Booking> {
        let transfer = &event.transfer;
        let is_booking = [code::PAYOUT_PAID, code::PAYOUT_REJECTED].contains(&transfer.code);
        is_booking.then(|| Booking {
            code: transfer.code,
            row_id: caller_id(transfer),
            credit_account_id: transfer.credit_account_id,
            amount: transfer.amount,
        })
    }
}
