//! The honest workload of the voucher service: concurrent requests for one wallet, each through another instance.
//!
//! Each round takes a new wallet, gives it a few lots, and mostly fills it to just below the holding cap or the monthly
//! limit. Then it sends bursts of requests that compete: for the remaining room, for one lot, or for one payment. Some
//! are repeated, also with another amount, and some instances crash.
//!
//! A refund or a merchant's cancel reads the wallet, and its step is refused if the wallet has changed since the read.
//! Bursts seldom put a payment between a refund's read and its write while a newer lot could cover it. So a few other
//! rounds, on wallets and instances of their own, send streams of payments during a refund.
//!
//! Terms
//! * A *lot* is money that came into a wallet at once. A wallet spends its oldest lot first.
//! * A *unit* is a fixed fraction of the *holding cap*, which is the most that a wallet may hold.

use std::{ops::Range, time::Duration};

use futures_util::future::{join, join_all};
use jangbu_vouchers::{actor::Actor, chart::code, rules::HOLDING_CAP, service::PaymentState, terms::Scheme};
use tokio::time::{sleep, timeout};

use super::{
    MERCHANT, Platform, holding, holding_cap,
    ledger::client_number,
    requests::{
        Instance,
        Operation::{self, Cancel, Capture, Compensate, Hold, Pay, Purchase, Refund, Withdraw},
        Request, Response, first_id,
    },
};
use crate::{
    auditor::{
        codes,
        records::{Answer, ChangeEvent},
    },
    marks,
    random::Rng,
    recorder::Recorder,
};

/// How many instances serve the bursts. Each gets at most one request of a burst.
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
    &[Hold, Hold, Pay, Withdraw, Withdraw],
    &Operation::ALL,
];

/// The share of the requests that are repeated.
const REPEATED_PERCENT: u64 = 20;
/// A burst repeats only one of this many latest requests, which may still be in progress.
const REPEATABLE_COUNT: usize = 3;
/// The share of a burst's requests whose instance crashes.
const CRASHED_PERCENT: u64 = 10;

/// The wallets of the rounds with streams. They are above the attacker's wallets, so the attacker doesn't target them.
const STREAM_WALLETS: Range<u128> = 2_000_000..2_000_005;
/// The first instance refunds, and each of the others sends a stream.
const STREAM_INSTANCES: Range<u64> = 11..14;
/// This many payments, one after the other, outlast the reads of a refund.
const STREAM_PAYMENTS_COUNT: u64 = 6;

/// The requests for one wallet.
struct Round<'a> {
    instances: &'a [Instance<'a>],
    rng: Rng,
    wallet: u128,
    /// The size of a unit, in won.
    unit: u128,
    /// The units that the preparation leaves below the cap or the limit.
    room: u64,
    sent: Vec<Request>,
}

/// Runs both kinds of rounds until the load ends.
pub(super) async fn run(platform: &Platform) {
    let unit = holding_cap(&platform.scheme) / u128::from(UNITS_IN_CAP);
    join(run_bursts(platform, unit), run_streams(platform, unit)).await;
}

/// Runs rounds with bursts of competing requests, each on a new wallet, until the load ends.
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

/// Runs the few rounds that send streams of payments during a refund.
async fn run_streams(platform: &Platform, unit: u128) {
    let instances: Vec<Instance> = STREAM_INSTANCES.map(|number| Instance::new(platform, number)).collect();
    for wallet in STREAM_WALLETS.take_while(|_| platform.is_running()) {
        let rng = Rng::new(platform.seed, &format!("wallet {wallet}"));
        let mut round = Round { instances: &instances, rng, wallet, unit, room: 0, sent: Vec::new() };
        round.pay_during_refund().await;
    }
}

impl Round<'_> {
    /// Refunds the oldest lot while streams of small payments spend from it.
    async fn pay_during_refund(&mut self) {
        let purchase_id = self.new_id();
        let refund = self.request(Refund, purchase_id, 0);

        // Enough of the purchase is spent for its rest to be refundable. The compensation is the newer lot.
        for (operation, units) in [(Purchase, 5), (Pay, 4), (Compensate, 1)] {
            let moved_units = self.send_alone(operation, units).await;
            if moved_units == 0 {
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

    /// Gives the wallet one or two lots, may spend from them, and mostly fills the wallet until only `room` is left.
    async fn prepare(&mut self) {
        let mut bought = 0;
        for _ in 0..self.rng.range(1, 2) {
            let units = self.rng.range(2, 6);
            bought += self.send_alone(Purchase, units).await;
        }

        let operation = *self.rng.pick(&[Pay, Pay, Hold]);
        let units = self.rng.range(1, 4);
        let spends = self.rng.percent(50);
        let spent = if spends { self.send_alone(operation, units).await } else { 0 };

        let missing = UNITS_IN_CAP - self.room - bought;
        match self.rng.below(5) {
            0 => {}
            // The purchases approach the monthly limit, whatever was spent.
            1 => {
                self.send_alone(Purchase, missing).await;
            }
            // The balance approaches the holding cap.
            _ => {
                self.send_alone(Compensate, missing + spent).await;
            }
        }
    }

    /// Sends a new request, and waits for its response. Returns the units that have entered or left the wallet.
    async fn send_alone(&mut self, operation: Operation, units: u64) -> u64 {
        let request = self.request(operation, self.new_id(), units);
        self.sent.push(request);
        let instance = self.rng.pick(self.instances);
        match instance.send_until_answered(request).await {
            Response::Done | Response::Payment(PaymentState::Paid) => units,
            _ => 0,
        }
    }

    /// Sends requests of one mix at about the same time, each to another instance. Some of the instances crash.
    async fn burst(&mut self) {
        let mix = *self.rng.pick(MIXES);
        let count = self.rng.range(2, INSTANCES_COUNT) as usize;
        let instances = self.instances;

        let mut sending = Vec::new();
        for instance in &instances[..count] {
            let request = self.draw_request(mix);
            self.sent.push(request);
            let delay = Duration::from_millis(self.rng.below(30));
            let crashes = self.rng.percent(CRASHED_PERCENT);
            let lifetime = if crashes { Some(Duration::from_millis(self.rng.below(60))) } else { None };
            sending.push(async move {
                sleep(delay).await;
                if let Some(lifetime) = lifetime {
                    // The timeout is the crash: only what has reached the ledger or the bank remains.
                    let _ = timeout(lifetime, instance.send(request)).await;
                } else {
                    send_and_mark(instance, request).await;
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

    /// Draws a request of a burst: a repetition, or one of the operations of `mix`.
    fn draw_request(&mut self, mix: &[Operation]) -> Request {
        if self.rng.percent(REPEATED_PERCENT) {
            return self.draw_repetition();
        }

        let operation = *self.rng.pick(mix);
        let id = match operation {
            Purchase | Compensate | Pay | Hold => self.new_id(),
            Refund => self.earlier_id(&[Purchase]),
            Capture => self.earlier_id(&[Hold]),
            Cancel => self.earlier_id(&[Pay, Hold]),
            Withdraw => self.id_to_withdraw(),
        };
        let units = match operation {
            // Each credit fits into the room by itself, but two credits often don't.
            Purchase | Compensate => self.rng.range(1, self.room),
            Pay | Hold => self.rng.range(1, 4),
            Refund | Capture | Cancel | Withdraw => 0,
        };

        let mut request = self.request(operation, id, units);
        if matches!(operation, Capture | Cancel) && self.rng.percent(20) {
            request.actor = Actor::Operator;
        }
        request
    }

    /// Draws one of the latest requests again, sometimes with a conflicting amount.
    fn draw_repetition(&mut self) -> Request {
        let first_index = self.sent.len().saturating_sub(REPEATABLE_COUNT);
        let mut request = *self.rng.pick(&self.sent[first_index..]);
        if self.rng.percent(20) {
            request.amount += 1;
        }
        request
    }

    fn request(&self, operation: Operation, id: u128, units: u64) -> Request {
        Request::new(operation, id, self.wallet, MERCHANT, u128::from(units) * self.unit)
    }

    /// Returns the id for the request that is sent next. Ids count up, so that the attacker can predict them.
    fn new_id(&self) -> u128 {
        first_id(self.wallet) + self.sent.len() as u128
    }

    /// Returns the id of the latest request if that is a payment, and else of the following request. So a withdrawal
    /// mostly races with a payment of its own burst.
    fn id_to_withdraw(&self) -> u128 {
        match self.sent.last() {
            Some(latest) if matches!(latest.operation, Pay | Hold) => latest.id,
            _ => self.new_id() + 1,
        }
    }

    /// Draws the id of an earlier request with one of these operations. If there is none, returns the id of the
    /// following request, so that a cancel, for example, can overtake its payment.
    fn earlier_id(&mut self, operations: &[Operation]) -> u128 {
        let earlier = Vec::from_iter(self.sent.iter().filter(|request| operations.contains(&request.operation)));
        if earlier.is_empty() {
            return self.new_id() + 1;
        }
        self.rng.pick(&earlier).id
    }
}

/// Sends a request, and records the coverage marks of its response and of the races that it has lost. If a merchant's
/// cancel is refused, the operator cancels the payment.
async fn send_and_mark(instance: &Instance<'_>, request: Request) {
    let recorder = &instance.platform.recorder;
    let first_call = recorder.data().history.len();
    let response = instance.send_until_answered(request).await;

    if request.operation == Cancel && has_met_change(instance, first_call) {
        recorder.mark(&marks::CANCEL_RACED);
    }

    match (request.operation, response) {
        (Purchase, Response::Done) => recorder.mark(&marks::BOUGHT),
        (Refund, Response::Refunded(_)) => recorder.mark(&marks::REFUNDED),
        (Purchase | Compensate, Response::Refused(reason)) if reason == HOLDING_CAP.reason => {
            recorder.mark(&marks::CREDIT_AT_CAP);
        }
        (Withdraw, Response::Payment(PaymentState::Held)) => recorder.mark(&marks::WITHDRAWAL_MET_HOLD),
        (Cancel, Response::Refused(_)) => {
            instance.send_until_answered(Request { actor: Actor::Operator, ..request }).await;
        }
        _ => {}
    }
}

/// Returns whether the ledger has refused a step of an instance because an account had changed since it was read. Only
/// the history from the index `first_call` on counts.
fn has_met_change(instance: &Instance<'_>, first_call: usize) -> bool {
    let client = client_number(instance.number);
    let data = instance.platform.recorder.data();
    data.history[first_call..].iter().any(|call| {
        let Answer::Written { steps, .. } = &call.answer else { return false };
        call.client == client && steps.iter().any(|result| result.status == codes::step::ACCOUNT_CHANGED)
    })
}

/// Records a coverage mark for each cancel that lifted its wallet above the holding cap, as only the operator's may.
pub(super) fn mark_cancels_above_cap(events: &[ChangeEvent], scheme: &Scheme, recorder: &Recorder) {
    for ChangeEvent { transfer, credit_account: wallet, .. } in events {
        if transfer.code == code::RETURN && holding(wallet) > holding_cap(scheme) {
            recorder.mark(&marks::CANCEL_ABOVE_CAP);
        }
    }
}
