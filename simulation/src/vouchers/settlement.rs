//! Two runs of one day's settlement at once, during the other workloads, and the invariant `a_day_has_one_payout_file`.
//!
//! A payment that they have paid out is then cancelled: its merchant can't give it back, and the operator advances it.

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_vouchers::{actor::Actor, bank::file::PayoutFile, chart::code, service::Failure, terms::Day};
use tokio::time::sleep;

use super::{
    Platform, QUIET_MERCHANT, Service, is_transient, repeat,
    requests::{Instance, Operation, Request, Response},
};
use crate::{auditor::records::ChangeEvent, marks, random::Rng};

const INSTANCES: [u64; 2] = [31, 32];
/// Above the wallets of the other workloads.
const WALLET: u128 = 4_000_000;

/// Returns the file of each run that has finished.
pub(super) async fn run(platform: &Platform) -> Vec<PayoutFile> {
    let instances = INSTANCES.map(|number| Instance::new(platform, number));
    let request = |operation| Request::new(operation, WALLET << 32, WALLET, QUIET_MERCHANT, 10_000);
    for operation in [Operation::Compensate, Operation::Pay] {
        instances[0].send_until_answered(request(operation)).await;
    }
    sleep(Duration::from_millis(Rng::new(platform.seed, "settlement").below(6_000))).await;
    let day = instances[0].service.today();
    let mut files = Vec::new();
    for run in join_all(instances.iter().map(|instance| settle(&instance.service, day))).await {
        match run {
            Ok(file) => files.push(file),
            // Faults of the nodes' clocks have moved log time to another day.
            Err(Failure::Declined(_)) => {}
            Err(failure) if is_transient(&failure) => {}
            Err(failure) => platform.recorder.violation("a_day_has_one_payout_file", failure.to_string()),
        }
    }
    let cancel = request(Operation::Cancel);
    if let Response::Refused(_) = instances[0].send_until_answered(cancel).await {
        platform.recorder.mark(&marks::CANCEL_AFTER_PAYOUT);
        instances[1].send_until_answered(Request { actor: Actor::Operator, ..cancel }).await;
    }
    files
}

async fn settle(service: &Service, day: Day) -> Result<PayoutFile, Failure> {
    repeat(async || service.settle(day, |_| {}).await).await
}

/// Describes a file that hasn't exactly the payouts of the ledger.
pub(super) fn check(file: &PayoutFile, events: &[ChangeEvent]) -> Option<String> {
    let payouts = events.iter().filter(|it| is_payout(it));
    let payouts =
        Vec::from_iter(payouts.map(|it| (it.transfer.id, it.debit_account.user_data_128, it.transfer.amount)));
    let rows = Vec::from_iter(file.rows.iter().map(|row| (row.id, row.merchant, row.amount)));
    (rows != payouts).then(|| format!("a file has the rows {rows:?}, the ledger the payouts {payouts:?}"))
}

pub(super) fn is_payout(event: &ChangeEvent) -> bool {
    event.transfer.code == code::PAYOUT && event.transfer.amount > 0
}
