//! The honest workload of the voucher service: concurrent requests for one wallet, each through another instance.
//!
//! Each round takes a new wallet, gives it a few lots, and mostly fills it to just below the holding cap or the monthly
//! limit. Then it sends bursts of requests that compete: for the remaining room, for one lot, or for one payment. Some
//! are repeated, also with another amount, and some instances end in the middle.
//!
//! Bursts seldom put a payment between a refund's read and its chain while a newer lot could cover it. So a few other
//! rounds, on wallets and instances of their own, send streams of payments during a refund.

use std::{ops::Range, time::Duration};

use futures_util::future::{join, join_all};
use jangbu_vouchers::{actor::Actor, chart::code, rules::HOLDING_CAP, service::PaymentState, terms::Scheme};
use tokio::time::{sleep, timeout};

use super::{
    MERCHANT, Platform, holding, holding_cap,
    ledger::client_number,
    requests::{
        Instance,
        Operation::{self, Cancel, Capture, Compensate, Hold, Pay, Purchase, Refund},
        Request, Response,
    },
};
use crate::{
    auditor::{codes, records::*},
    marks,
    random::Rng,
    recorder::Recorder,
};

/// Also the most requests in a burst.
const INSTANCES_COUNT: u64 = 4;
const BURSTS_COUNT: usize = 3;

/// Amounts are multiples of this part of the holding cap, so that they often fit exactly.
const UNITS_IN_CAP: u64 = 20;

/// The operations that a burst draws from.
const MIXES: &[&[Operation]] = &[
    &[Purchase, Compensate],
    &[Purchase, Compensate, Cancel, Pay],
    &[Refund],
    &[Refund, Pay],
    &[Refund, Cancel, Compensate],
    &[Refund, Refund, Pay, Hold, Cancel, Purchase],
    &[Hold, Pay, Capture, Cancel],
    &Operation::ALL,
];

/// How many requests are repeated, and how many of a burst lose their instance.
const REPEATED_PERCENT: u64 = 20;
const KILLED_PERCENT: u64 = 10;

/// The wallets of the rounds with streams: above the attacker's, which takes its victims from the bursts.
const STREAM_WALLETS: Range<u128> = 2_000_000..2_000_005;
/// The first instance refunds, and each of the others sends a stream.
const STREAM_INSTANCES: Range<u64> = 11..14;
/// One after the other, they outlast the three reads of a refund.
const STREAM_PAYMENTS_COUNT: u64 = 6;

struct Round<'a> {
    instances: &'a [Instance<'a>],
    rng: Rng,
    wallet: u128,
    /// Won.
    unit: u128,
    /// The units that the preparation leaves below the cap or the limit.
    room: u64,
    sent: Vec<Request>,
}

/// Plays rounds until the load ends.
pub(super) async fn run(platform: &Platform) {
    let unit = holding_cap(&platform.scheme) / u128::from(UNITS_IN_CAP);
    join(run_bursts(platform, unit), run_streams(platform, unit)).await;
}

async fn run_bursts(platform: &Platform, unit: u128) {
    let instances: Vec<Instance> = (1..=INSTANCES_COUNT).map(|number| Instance::new(platform, number)).collect();
    for wallet in (1u128..).take_while(|_| platform.is_running()) {
        let mut rng = Rng::new(platform.seed, &format!("wallet {wallet}"));
        let room = rng.range(1, 3);
        let mut round = Round { instances: &instances, rng, wallet, unit, room, sent: Vec::new() };
        round.prepare().await;
        for _ in 0..BURSTS_COUNT {
            round.burst().await;
        }
        round.retry_late().await;
    }
}

async fn run_streams(platform: &Platform, unit: u128) {
    let instances: Vec<Instance> = STREAM_INSTANCES.map(|number| Instance::new(platform, number)).collect();
    for wallet in STREAM_WALLETS.take_while(|_| platform.is_running()) {
        let rng = Rng::new(platform.seed, &format!("wallet {wallet}"));
        let mut round = Round { instances: &instances, rng, wallet, unit, room: 0, sent: Vec::new() };
        round.pay_during_refund().await;
    }
}

impl Round<'_> {
    /// Refunds the oldest lot while small payments take from it. It is used far enough to stay refundable after each of
    /// them.
    async fn pay_during_refund(&mut self) {
        let refund = self.request(Refund, self.new_id(), 0);
        for (operation, units) in [(Purchase, 5), (Pay, 4), (Compensate, 1)] {
            if self.send_alone(operation, units).await == 0 {
                return;
            }
        }
        let payment = Request::new(Pay, self.new_id(), self.wallet, MERCHANT, self.unit / 100);
        let streams = self.instances[1..].iter().map(|instance| async move {
            for turn in 0..STREAM_PAYMENTS_COUNT {
                let id = payment.id + u128::from(instance.number * STREAM_PAYMENTS_COUNT + turn);
                instance.send_until_answered(Request { id, ..payment }).await;
            }
        });
        join(send_and_mark(&self.instances[0], refund), join_all(streams)).await;
    }

    async fn prepare(&mut self) {
        let mut bought = 0;
        for _ in 0..self.rng.range(1, 2) {
            let units = self.rng.range(2, 6);
            bought += self.send_alone(Purchase, units).await;
        }
        let (operation, units) = (*self.rng.pick(&[Pay, Pay, Hold]), self.rng.range(1, 4));
        let spent = if self.rng.percent(50) { self.send_alone(operation, units).await } else { 0 };
        let missing = UNITS_IN_CAP - self.room - bought;
        match self.rng.below(5) {
            0 => 0,
            1 => self.send_alone(Purchase, missing).await,
            _ => self.send_alone(Compensate, missing + spent).await,
        };
    }

    /// Returns the units that have entered or left the wallet.
    async fn send_alone(&mut self, operation: Operation, units: u64) -> u64 {
        let request = self.request(operation, self.new_id(), units);
        self.sent.push(request);
        match self.rng.pick(self.instances).send_until_answered(request).await {
            Response::Done | Response::Payment(PaymentState::Paid) => units,
            _ => 0,
        }
    }

    async fn burst(&mut self) {
        let (mix, count) = (*self.rng.pick(MIXES), self.rng.range(2, INSTANCES_COUNT) as usize);
        let (instances, mut sending) = (self.instances, Vec::new());
        for instance in &instances[..count] {
            let request = self.draw(mix);
            self.sent.push(request);
            let delay = Duration::from_millis(self.rng.below(30));
            let lifetime = self.rng.percent(KILLED_PERCENT).then(|| Duration::from_millis(self.rng.below(60)));
            sending.push(async move {
                sleep(delay).await;
                match lifetime {
                    // Nothing is left of it but what is in the ledger and at the bank.
                    Some(lifetime) => drop(timeout(lifetime, instance.send(request)).await),
                    None => send_and_mark(instance, request).await,
                }
            });
        }
        join_all(sending).await;
    }

    /// Repeats requests when all others have ended: the responses must report the present state.
    async fn retry_late(&mut self) {
        for request in &self.sent {
            if self.rng.percent(REPEATED_PERCENT) {
                self.rng.pick(self.instances).send_until_answered(*request).await;
            }
        }
    }

    fn draw(&mut self, mix: &[Operation]) -> Request {
        if self.rng.percent(REPEATED_PERCENT) {
            // One of the latest, which may still be in progress.
            let earlier = *self.rng.pick(&self.sent[self.sent.len().saturating_sub(3)..]);
            return Request { amount: earlier.amount + u128::from(self.rng.percent(20)), ..earlier };
        }
        let operation = *self.rng.pick(mix);
        let (id, units) = match operation {
            // Each fits into the room, and often no two do.
            Purchase | Compensate => (self.new_id(), self.rng.range(1, self.room)),
            Pay | Hold => (self.new_id(), self.rng.range(1, 4)),
            Refund => (self.earlier_id(&[Purchase]), 0),
            Capture => (self.earlier_id(&[Hold]), 0),
            Cancel => (self.earlier_id(&[Pay, Hold]), 0),
        };
        let request = self.request(operation, id, units);
        let is_by_operator = matches!(operation, Capture | Cancel) && self.rng.percent(20);
        if is_by_operator { Request { actor: Actor::Operator, ..request } } else { request }
    }

    fn request(&self, operation: Operation, id: u128, units: u64) -> Request {
        Request::new(operation, id, self.wallet, MERCHANT, u128::from(units) * self.unit)
    }

    /// Ids count up, so the attacker can predict them.
    fn new_id(&self) -> u128 {
        (self.wallet << 32) + self.sent.len() as u128
    }

    /// The id of an earlier request with one of these operations; if there is none, that of the next request.
    fn earlier_id(&mut self, operations: &[Operation]) -> u128 {
        let ids: Vec<u128> =
            self.sent.iter().filter(|request| operations.contains(&request.operation)).map(|it| it.id).collect();
        if ids.is_empty() { self.new_id() + 1 } else { *self.rng.pick(&ids) }
    }
}

/// Sends a request, and records the races that it has met.
async fn send_and_mark(instance: &Instance<'_>, request: Request) {
    let recorder = &instance.platform.recorder;
    let first = recorder.data().history.len();
    let response = instance.send_until_answered(request).await;
    let own = client_number(instance.number);
    let refused: Vec<(Transfer, u32)> =
        recorder.data().history[first..].iter().filter(|call| call.client == own).filter_map(chain_failure).collect();
    let marks_account = instance.platform.chart().marks.0;
    let lost_mark = refused.iter().any(|(transfer, _)| transfer.debit_account_id == marks_account);
    let lost_money =
        refused.iter().any(|(it, status)| (it.code, *status) == (code::CHECK, codes::transfer::EXCEEDS_CREDITS));
    let reached = [
        (&marks::BOUGHT, request.operation == Purchase && response == Response::Done),
        (&marks::REFUNDED, matches!(response, Response::Refunded(_))),
        (&marks::RACE_AT_CAP, lost_mark && response == Response::Refused(HOLDING_CAP.reason)),
        (&marks::CANCEL_RACED, lost_mark && request.operation == Cancel),
        (&marks::REFUND_RACED, lost_mark && request.operation == Refund),
        (&marks::PAID_DURING_REFUND, lost_money),
    ];
    reached.into_iter().filter(|(_, is_reached)| *is_reached).for_each(|(mark, _)| recorder.mark(mark));
}

/// The transfer for which a call's chain was refused, and its status.
fn chain_failure(call: &Call) -> Option<(Transfer, u32)> {
    let (Op::CreateTransfers(transfers), Answer::Written { results, .. }) = (&call.op, &call.answer) else {
        return None;
    };
    let mut statuses = transfers.iter().copied().zip(results.iter().map(|result| result.status));
    statuses.find(|(_, status)| ![CREATED, codes::transfer::LINKED_EVENT_FAILED].contains(status))
}

pub(super) fn mark_cancels_above_cap(events: &[ChangeEvent], scheme: &Scheme, recorder: &Recorder) {
    for ChangeEvent { transfer, credit_account: wallet, .. } in events {
        if transfer.code == code::RETURN && transfer.amount > 0 && holding(wallet) > holding_cap(scheme) {
            recorder.mark(&marks::CANCEL_ABOVE_CAP);
        }
    }
}
