//! A hostile customer of the voucher service, in league with a merchant.
//!
//! The attacker knows more than a real one: every request, every transfer id that the service sends to the ledger, and
//! the secret. So it can compute every id that the service will derive. Each attack picks a target, one of its own
//! operations or an honest person's that is in progress or comes next, and has two steps:
//!
//! 1. Make operations under the target's derived ids, to occupy them.
//! 2. Try every operation on the target and on those ids, as the customer or as the merchant.
//!
//! Not here: what it must not achieve (`payouts.rs`, `responses.rs`).

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_vouchers::{actor::Actor, chart::Chart, service::PaymentState};
use tokio::time::sleep;

use super::{
    ACCOMPLICE, ATTACKER_INSTANCE, MERCHANT, Platform, holding_cap,
    requests::{
        Instance,
        Operation::{self, Cancel, Capture, Hold, Pay, Purchase, Refund},
        Request, Response,
    },
};
use crate::{auditor::records::Op, marks, random::Rng};

/// The attacker's wallets have the numbers from here on: a new one for each attack, so that no limit stops it.
const FIRST_WALLET: u128 = 1_000_000;

/// Purchases compete for the wallet's marks, so an attack occupies only a few ids with them.
const OCCUPIED_BY_PURCHASES_COUNT: usize = 3;

struct Attack<'a> {
    instance: &'a Instance<'a>,
    rng: Rng,
    wallet: u128,
    /// Won; enough for all payments of an attack.
    funds: u128,
}

/// An operation, by its wallet and its caller's id.
#[derive(Clone, Copy)]
struct Target {
    wallet: u128,
    id: u128,
}

/// Attacks until the load ends.
pub(super) async fn run(platform: &Platform) {
    let (instance, funds) = (Instance::new(platform, ATTACKER_INSTANCE), holding_cap(&platform.scheme) / 2);
    for wallet in (FIRST_WALLET..).take_while(|_| platform.is_running()) {
        let rng = Rng::new(platform.seed, &format!("wallet {wallet}"));
        Attack { instance: &instance, rng, wallet, funds }.run().await;
    }
}

impl Attack<'_> {
    async fn run(&mut self) {
        sleep(Duration::from_millis(self.rng.range(1, 500))).await;
        let funding = Request::new(Purchase, self.wallet << 32, self.wallet, ACCOMPLICE, self.funds);
        self.instance.send_until_answered(funding).await;
        let own = Target { wallet: self.wallet, id: funding.id + u128::from(self.rng.percent(30)) };
        let victim = self.victim();
        let target = victim.filter(|_| self.rng.percent(50)).unwrap_or(own);
        let mut ids = derived_ids(&self.instance.platform.chart(), target);
        ids.extend(self.seen_ids());
        self.rng.shuffle(&mut ids);
        self.occupy(target, &ids).await;
        let mut steps: Vec<(Operation, u128)> = Vec::new();
        for operation in Operation::ALL {
            steps.extend([(operation, target.id), (operation, *self.rng.pick(&ids))]);
        }
        self.rng.shuffle(&mut steps);
        for (operation, id) in steps {
            let request = self.request(operation, id, target);
            self.instance.send_until_answered(request).await;
        }
    }

    /// One of the latest or the next operations of an honest person.
    fn victim(&mut self) -> Option<Target> {
        let exchanges = self.instance.platform.exchanges.borrow();
        let latest =
            exchanges.iter().rev().map(|exchange| exchange.request).find(|request| {
                request.wallet < FIRST_WALLET && request.merchant == MERCHANT && request.is_authorized()
            })?;
        Some(Target { wallet: latest.wallet, id: latest.id + u128::from(self.rng.below(6)) - 2 })
    }

    /// The ids of the latest transfers that the service has sent to the ledger; among them are random ones, which can't
    /// be computed.
    fn seen_ids(&self) -> Vec<u128> {
        let (data, ledger) = (self.instance.platform.recorder.data(), self.instance.platform.scheme.ledger);
        let sent = data.history.iter().rev().flat_map(|call| match &call.op {
            Op::CreateTransfers(transfers) => transfers.as_slice(),
            _ => &[],
        });
        sent.filter(|transfer| transfer.ledger == ledger).map(|transfer| transfer.id).take(4).collect()
    }

    async fn occupy(&mut self, target: Target, ids: &[u128]) {
        let operation = *self.rng.pick(&[Pay, Hold, Cancel, Purchase]);
        let count = if operation == Purchase { OCCUPIED_BY_PURCHASES_COUNT } else { ids.len() };
        let requests: Vec<Request> = ids.iter().take(count).map(|id| self.request(operation, *id, target)).collect();
        let instance = self.instance;
        let responses = join_all(requests.into_iter().map(|request| instance.send_until_answered(request))).await;
        if responses.contains(&Response::Payment(PaymentState::Paid)) {
            instance.platform.recorder.mark(&marks::PAID_UNDER_LEDGER_ID);
        }
    }

    /// Mostly a request that passes authorization; the others name a wallet, a merchant or an operation that isn't the
    /// actor's.
    fn request(&mut self, operation: Operation, id: u128, target: Target) -> Request {
        let is_for_merchant = matches!(operation, Capture | Cancel);
        // A refund names no wallet: it is for the actor's.
        let names_target = operation != Refund && self.rng.percent(if is_for_merchant { 70 } else { 15 });
        let is_accomplice = if self.rng.percent(85) { is_for_merchant } else { !is_for_merchant };
        Request {
            actor: if is_accomplice { Actor::Merchant(ACCOMPLICE) } else { Actor::Person(self.wallet) },
            operation,
            id,
            wallet: if names_target { target.wallet } else { self.wallet },
            merchant: if self.rng.percent(80) { ACCOMPLICE } else { MERCHANT },
            amount: self.funds / u128::from(self.rng.range(40, 100)),
        }
    }
}

/// The target's own id, and all that the service derives for it.
fn derived_ids(chart: &Chart, Target { wallet, id }: Target) -> Vec<u128> {
    let wallet = chart.wallet(wallet);
    let (purchase, payment) = (chart.purchase_id(wallet, id), chart.payment_id(wallet, id));
    let (refund, discount) = (chart.refund_id(purchase), chart.discount_id(purchase));
    let mut ids = vec![purchase, payment, refund, discount, chart.discount_id(refund), chart.return_id(payment)];
    ids.extend([purchase, discount, payment].into_iter().flat_map(|it| [chart.post_id(it), chart.void_id(it)]));
    ids.extend([purchase, refund].map(|it| chart.pay_out_id(it)));
    ids.extend([MERCHANT, ACCOMPLICE].map(|merchant| chart.claim_id(payment, chart.merchant(merchant))));
    ids.extend([chart.campaign_id(id), chart.compensation_id(wallet, id)]);
    ids.extend((2..=5).map(|number| chart.mark_id(wallet, number)));
    ids.into_iter().map(|it| it.0).chain([id]).collect()
}
