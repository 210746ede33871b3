//! Two runs of one day's settlement at once, during the other workloads, and the invariant `a_day_has_one_payout_file`.
//!
//! A payment that they have paid out is then cancelled: its merchant can't give it back, and the operator advances it.

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_client::AccountId;
use jangbu_vouchers::{
    actor::Actor,
    bank::file::PayoutFile,
    chart::{Chart, code},
    service::Failure,
    terms::Day,
};
use tokio::time::sleep;

use super::{
    Platform, QUIET_MERCHANT, Service, is_transient,
    requests::{Instance, Operation, Request, Response, first_id},
    retry, transaction_id,
};
use crate::{auditor::records::ChangeEvent, random::Rng};

pub(super) const INVARIANT: &str = "a_day_has_one_payout_file";

const INSTANCES: [u64; 2] = [31, 32];

/// The paying wallet's number is above those of the other workloads.
const WALLET: u128 = 4_000_000;

/// The amount of each of the wallet's operations, in won.
const AMOUNT: u128 = 10_000;

/// Pays a merchant, settles the day on two instances at once, and cancels the payment. Returns the payout file of each
/// settlement that has finished.
pub(super) async fn run(platform: &Platform) -> Vec<PayoutFile> {
    let instances = INSTANCES.map(|number| Instance::new(platform, number));
    let request = |operation| Request::new(operation, first_id(WALLET), WALLET, QUIET_MERCHANT, AMOUNT);
    // The purchase opens the wallet. The bank may refuse it, so the compensation brings the money for the payment.
    for operation in [Operation::Purchase, Operation::Compensate, Operation::Pay] {
        instances[0].send_until_answered(request(operation)).await;
    }

    let delay_ms = Rng::new(platform.seed, "settlement").below(6_000);
    sleep(Duration::from_millis(delay_ms)).await;
    let day = instances[0].service.today();
    let mut files = Vec::new();
    for run in join_all(instances.iter().map(|instance| settle(&instance.service, day))).await {
        match run {
            Ok(file) => files.push(file),
            // Faults of the nodes' clocks have moved log time to another day.
            Err(Failure::Declined(_)) => {}
            Err(failure) if is_transient(&failure) => {}
            Err(failure) => platform.recorder.violation(INVARIANT, failure.to_string()),
        }
    }

    let cancel = request(Operation::Cancel);
    let response = instances[0].send_until_answered(cancel).await;
    if matches!(response, Response::Refused(_)) {
        instances[1].send_until_answered(Request { actor: Actor::Operator, ..cancel }).await;
    }
    files
}

async fn settle(service: &Service, day: Day) -> Result<PayoutFile, Failure> {
    retry(async || service.settle(day, |_| {}).await).await
}

/// Checks that a file has exactly the payouts of the ledger, by merchant. Returns the violation, if there is one.
pub(super) fn check(file: &PayoutFile, chart: &Chart, events: &[ChangeEvent]) -> Option<String> {
    let rows = Vec::from_iter(file.rows.iter().map(|row| (row.id, row.merchant, row.amount)));
    let mut payouts = Vec::new();
    for payout in events.iter().filter(|event| is_payout(event)) {
        let merchant = payout.debit_account.user_data_128;
        let id = chart.bank_id(&transaction_id(&payout.transfer), AccountId(payout.debit_account.id));
        payouts.push((id, merchant, payout.transfer.amount));
    }
    payouts.sort_by_key(|(_id, merchant, _amount)| *merchant);
    (rows != payouts).then(|| format!("a file has the rows {rows:?}, the ledger the payouts {payouts:?}"))
}

/// Returns whether an event pays money out to a merchant.
pub(super) fn is_payout(event: &ChangeEvent) -> bool {
    event.transfer.code == code::PAYOUT && event.transfer.amount > 0
}
