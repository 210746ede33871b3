//! A hostile customer of the voucher service, who colludes with a merchant, the accomplice.
//!
//! The attacker knows more than a real one: every request, every step that the service sends to the ledger, and the
//! secret. Each attack picks a target, one of its own operations or an honest person's that is in progress or comes
//! next, and has two steps:
//!
//! 1. Make operations under the target's id, and under numbers that the service uses, to occupy them.
//! 2. Try every operation on the target and on those ids, as the customer or as the merchant.
//!
//! Not here: what it must not achieve (`payouts.rs`, `responses.rs`).

use std::time::Duration;

use futures_util::future::join_all;
use jangbu_vouchers::{actor::Actor, chart::Chart, service::PaymentState, transaction::operation};
use tokio::time::sleep;

use super::{
    ACCOMPLICE, ATTACKER_INSTANCE, MERCHANT, Platform, holding_cap,
    requests::{
        Instance,
        Operation::{self, Cancel, Capture, Hold, Pay, Purchase, Refund, Withdraw},
        Request, Response, first_id,
    },
};
use crate::{
    auditor::{records::Op, text::spell_name},
    marks,
    random::Rng,
};

/// The attacker's wallets have the numbers from here on: a new one for each attack, so that no limit stops it.
const FIRST_WALLET: u128 = 1_000_000;

/// How many ids an attack copies from the service's latest steps.
const SEEN_IDS_COUNT: usize = 4;

struct Attack<'a> {
    instance: &'a Instance<'a>,
    rng: Rng,
    wallet: u128,
    /// What the attacker buys first, in won. It covers all payments of an attack.
    funds: u128,
}

/// An operation, by its wallet and its caller's id.
#[derive(Clone, Copy)]
struct Target {
    wallet: u128,
    id: u128,
}

/// An operation that the second step of an attack tries on an id.
struct Probe {
    operation: Operation,
    id: u128,
}

/// Attacks until the load ends.
pub(super) async fn run(platform: &Platform) {
    let instance = Instance::new(platform, ATTACKER_INSTANCE);
    let funds = holding_cap(&platform.scheme) / 2;
    for wallet in (FIRST_WALLET..).take_while(|_| platform.is_running()) {
        let rng = Rng::new(platform.seed, &format!("wallet {wallet}"));
        Attack { instance: &instance, rng, wallet, funds }.run().await;
    }
}

impl Attack<'_> {
    /// Funds the attacker's wallet, picks a target, and takes both steps of the attack.
    async fn run(&mut self) {
        sleep(Duration::from_millis(self.rng.range(1, 500))).await;
        let funding = Request::new(Purchase, first_id(self.wallet), self.wallet, ACCOMPLICE, self.funds);
        self.instance.send_until_answered(funding).await;

        let target = self.draw_target(funding.id);
        let mut ids = derived_ids(&self.instance.platform.chart(), target);
        ids.extend(self.seen_ids());
        self.rng.shuffle(&mut ids);

        self.occupy(target, &ids).await;
        self.try_every_operation(target, &ids).await;
    }

    /// Draws the attacker's own purchase, the unused id after it, or an operation of an honest person.
    fn draw_target(&mut self, funding_id: u128) -> Target {
        let own_id = if self.rng.percent(30) { funding_id + 1 } else { funding_id };
        let own = Target { wallet: self.wallet, id: own_id };
        let Some(victim) = self.draw_victim() else { return own };
        if self.rng.percent(50) { victim } else { own }
    }

    /// Draws one of the latest or the next operations of an honest person. Returns `None` before their first request.
    fn draw_victim(&mut self) -> Option<Target> {
        let is_honest = |request: &Request| {
            request.wallet < FIRST_WALLET && request.merchant == MERCHANT && request.is_authorized()
        };
        let exchanges = self.instance.platform.exchanges.borrow();
        let latest = exchanges.iter().map(|exchange| exchange.request).rfind(is_honest)?;

        // Honest ids count up, so this is one of the latest three operations, or of the next three.
        let id = latest.id + u128::from(self.rng.below(6)) - 2;
        Some(Target { wallet: latest.wallet, id })
    }

    /// Returns the numbers in the ids of the latest steps that the service has sent to the ledger: the ids of other
    /// callers, serials of notes, days, and random numbers.
    fn seen_ids(&self) -> Vec<u128> {
        let platform = self.instance.platform;
        let data = platform.recorder.data();
        let sent = data.history.iter().rev().flat_map(|call| match &call.op {
            Op::CreateSteps(steps) => steps.as_slice(),
            _ => &[],
        });
        let sent_by_service = sent.filter(|step| step.transaction.ledger == platform.scheme.ledger);
        let ids = sent_by_service.map(|step| spell_name(step.transaction.name));
        let numbers = ids.filter_map(|id| id.split(':').nth(1)?.parse::<u128>().ok());
        numbers.take(SEEN_IDS_COUNT).collect()
    }

    /// Takes the first step: sends operations of one kind at once, each with one of `ids` as its caller's id.
    async fn occupy(&mut self, target: Target, ids: &[u128]) {
        let instance = self.instance;
        let operation = *self.rng.pick(&[Pay, Hold, Cancel, Withdraw, Purchase]);
        let mut sending = Vec::new();
        for &id in ids {
            let request = self.draw_request(operation, id, target);
            sending.push(instance.send_until_answered(request));
        }

        let responses = join_all(sending).await;
        if responses.contains(&Response::Payment(PaymentState::Paid)) {
            instance.platform.recorder.mark(&marks::PAID_UNDER_LEDGER_ID);
        }
    }

    /// Takes the second step: tries each operation on the target and on one of `ids`, in a random order.
    async fn try_every_operation(&mut self, target: Target, ids: &[u128]) {
        let mut probes = Vec::new();
        for operation in Operation::ALL {
            probes.push(Probe { operation, id: target.id });
            probes.push(Probe { operation, id: *self.rng.pick(ids) });
        }
        self.rng.shuffle(&mut probes);

        for probe in probes {
            let request = self.draw_request(probe.operation, probe.id, target);
            self.instance.send_until_answered(request).await;
        }
    }

    /// Draws the rest of a request. Most requests pass authorization. The others name a wallet, a merchant or an
    /// operation that isn't the actor's.
    fn draw_request(&mut self, operation: Operation, id: u128, target: Target) -> Request {
        let names_target = match operation {
            // A refund names no wallet: it is always for the actor's.
            Refund => false,
            Capture | Cancel => self.rng.percent(70),
            _ => self.rng.percent(15),
        };
        let is_for_merchant = matches!(operation, Capture | Cancel);
        let has_right_role = self.rng.percent(85);
        let is_by_accomplice = if has_right_role { is_for_merchant } else { !is_for_merchant };

        Request {
            actor: if is_by_accomplice { Actor::Merchant(ACCOMPLICE) } else { Actor::Person(self.wallet) },
            operation,
            id,
            wallet: if names_target { target.wallet } else { self.wallet },
            merchant: if self.rng.percent(80) { ACCOMPLICE } else { MERCHANT },
            amount: self.funds / u128::from(self.rng.range(40, 100)),
        }
    }
}

/// Returns the target's own id, the id of its wallet's account, and the ids under which the bank may move its money.
fn derived_ids(chart: &Chart, target: Target) -> Vec<u128> {
    let wallet = chart.wallet(target.wallet);
    let bank_id = |name: &str| chart.bank_id(&chart.id(name, target.id, &[wallet]), chart.trust);
    vec![target.id, wallet.0, bank_id(operation::PURCHASE), bank_id(operation::OWED)]
}
