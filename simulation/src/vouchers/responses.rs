//! The invariant `voucher_responses_are_true`: compares the service's responses with the change events of its ledger.
//!
//! * Money moves only at the request of an actor who may move it, and once for each id.
//! * What was confirmed is in the ledger; a purchase or payment that was refused never is.
//! * A cancelled payment doesn't stand, and is never reported as standing afterwards.
//! * A cancel is refused only to a merchant that was paid out, and only the operator's is advanced.
//! * No refusal is without a reason: so no actor can block another's operation.
//!
//! Transfers are matched with requests by wallet and caller's id, not by the service's derivation of ids.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_vouchers::{
    actor::Actor,
    chart::{Kind, code},
    rules::{HOLDING_CAP, NOT_REFUNDABLE},
    service::PaymentState::{Cancelled, Held, Paid},
    terms::Scheme,
};

use super::{
    bank::BankBooks,
    holding, holding_cap, is_wallet,
    requests::{
        Exchange,
        Operation::{self, Cancel, Capture, Compensate, Hold, Pay, Purchase, Refund},
        Request, Response,
    },
    settlement::is_payout,
};
use crate::auditor::records::{ChangeEvent, EXPIRED, Transfer, transfer_flags};

/// The transfer by which an operation took effect.
#[derive(Debug)]
struct Effect {
    operation: Operation,
    /// Of a payment.
    merchant: Option<u128>,
    /// Of a cancel: the money is the merchant's debt.
    is_advanced: bool,
    transfer: Transfer,
}

/// All that happened to one wallet.
#[derive(Default)]
struct Past<'a> {
    exchanges: Vec<&'a Exchange>,
    effects: Vec<Effect>,
    /// The log time of each change, and what the wallet held after it.
    holdings: Vec<(u64, u128)>,
}

/// Describes each false response, and each transfer that no request explains.
pub(super) fn check(exchanges: &[Exchange], events: &[ChangeEvent], bank: &BankBooks, scheme: &Scheme) -> Vec<String> {
    let mut wallets = BTreeMap::<u128, Past>::new();
    for exchange in exchanges {
        wallets.entry(exchange.request.wallet).or_default().exchanges.push(exchange);
    }
    for event in events {
        if let Some(wallet) = [&event.debit_account, &event.credit_account].into_iter().find(|it| is_wallet(it)) {
            let past = wallets.entry(wallet.user_data_128).or_default();
            past.holdings.push((event.timestamp, holding(wallet)));
            past.effects.extend(Effect::of(event));
        }
    }
    let paid_out: BTreeSet<u128> =
        events.iter().filter(|it| is_payout(it)).map(|it| it.debit_account.user_data_128).collect();
    let is_short = |Exchange { request, response, .. }: &Exchange| {
        (request.operation, request.actor) == (Cancel, Actor::Merchant(request.merchant))
            && *response == Response::Refused("merchant_balance")
            && paid_out.contains(&request.merchant)
    };
    let mut found = Vec::new();
    for (wallet, past) in &wallets {
        for effect in &past.effects {
            found.extend(past.check_effect(effect).err().map(|why| format!("{why}: wallet {wallet}, {effect:?}")));
        }
        for exchange in past.exchanges.iter().copied().filter(|it| !is_short(it)) {
            let checked = past.check_response(exchange, bank, holding_cap(scheme));
            found.extend(checked.err().map(|why| format!("{why}: {exchange:?}")));
        }
    }
    found
}

impl Effect {
    fn of(event: &ChangeEvent) -> Option<Effect> {
        let ChangeEvent { transfer, debit_account, credit_account, .. } = event;
        let phase = transfer.flags & (transfer_flags::PENDING | transfer_flags::POST | transfer_flags::VOID);
        let payee = Some(credit_account.user_data_128);
        let (operation, merchant) = match (transfer.code, phase) {
            // Marks move nothing. Only purchases expire: no run lasts as long as a card payment's timeout.
            _ if transfer.amount == 0 || event.kind == EXPIRED => return None,
            (code::PURCHASE, transfer_flags::POST) => (Purchase, None),
            (code::REFUND, _) => (Refund, None),
            (code::COMPENSATION, _) => (Compensate, None),
            (code::PAYMENT, transfer_flags::PENDING) => (Hold, payee),
            (code::PAYMENT, transfer_flags::POST) => (Capture, payee),
            (code::PAYMENT, transfer_flags::VOID) => (Cancel, payee),
            (code::PAYMENT, _) => (Pay, payee),
            (code::RETURN, _) => (Cancel, Some(debit_account.user_data_128)),
            _ => return None,
        };
        let is_advanced = debit_account.code == Kind::MerchantDebt as u16;
        Some(Effect { operation, merchant, is_advanced, transfer: *transfer })
    }

    /// Whether this is what the request asks for.
    fn fulfils(&self, request: &Request) -> bool {
        let names_amount = matches!(self.operation, Purchase | Pay | Hold | Compensate);
        (self.operation, self.transfer.user_data_128) == (request.operation, request.id)
            && self.merchant.is_none_or(|merchant| merchant == request.merchant)
            && (!self.is_advanced || request.actor == Actor::Operator)
            && (!names_amount || self.transfer.amount == request.amount)
    }
}

impl Past<'_> {
    fn check_effect(&self, effect: &Effect) -> Checked {
        let may_have_caused = |exchange: &&Exchange| {
            let is_denied = matches!(exchange.response, Response::Refused(_) | Response::Conflict | Response::NotFound);
            exchange.request.is_authorized() && effect.fulfils(&exchange.request) && !is_denied
        };
        require(self.exchanges.iter().any(may_have_caused), "no authorized request can have caused it")?;
        let id = effect.transfer.user_data_128;
        require(self.effects(&[effect.operation], id).count() == 1, "an operation took effect twice")?;
        let reverses =
            |payment: &Effect| (payment.merchant, payment.transfer.amount) == (effect.merchant, effect.transfer.amount);
        require(effect.operation != Cancel || self.effects(&[Pay, Hold], id).any(reverses), "it reverses no payment")
    }

    fn check_response(&self, exchange: &Exchange, bank: &BankBooks, cap: u128) -> Checked {
        let Exchange { request, response, .. } = exchange;
        if !request.is_authorized() {
            return require(*response == Response::Forbidden, "an unauthorized request wasn't forbidden");
        }
        let effect = self.effects.iter().find(|effect| effect.fulfils(request));
        match response {
            Response::Unknown => Ok(()),
            Response::Forbidden | Response::Broken(_) => Err("a valid request failed"),
            Response::Done => require(effect.is_some(), "it isn't in the ledger"),
            Response::Refunded(amount) => {
                let refund = effect.map(|effect| effect.transfer).filter(|refund| refund.amount == *amount);
                let refund = refund.ok_or("it isn't in the ledger")?;
                require(bank.paid_out.contains_key(&refund.id), "the bank has never paid it out")
            }
            Response::Payment(Cancelled) => self.check_cancelled(request),
            Response::Payment(state @ (Held | Paid)) => {
                require(effect.is_some() || request.operation == Capture, "it isn't in the ledger")?;
                let transfers: &[Operation] = if *state == Held { &[Hold] } else { &[Pay, Capture] };
                require(self.has_payment(transfers, request), "it isn't in the ledger")?;
                let is_cancelled = self.before(exchange).any(|earlier| {
                    earlier.request.merchant == request.merchant && earlier.response == Response::Payment(Cancelled)
                });
                require(!is_cancelled, "it was reported as cancelled before")
            }
            Response::Refused(reason) => self.check_refusal(exchange, reason, cap),
            Response::Conflict => {
                let same_id = self.exchanges.iter().filter(|it| it.request.id == request.id);
                let is_used = same_id.filter(|it| it.request.is_authorized()).count() > 1;
                require(is_used || exchange.may_repeat_calls, "no other request used its id for this wallet")
            }
            Response::NotFound => require(!self.was_confirmed(exchange), "it was confirmed before"),
        }
    }

    fn check_cancelled(&self, request: &Request) -> Checked {
        let is_its_cancel = |it: &Request| {
            (it.operation, it.id, it.merchant) == (Cancel, request.id, request.merchant) && it.is_authorized()
        };
        require(self.exchanges.iter().any(|it| is_its_cancel(&it.request)), "no authorized request cancelled it")?;
        require(self.has_payment(&[Pay, Hold], request) == self.has_payment(&[Cancel], request), "the payment stands")
    }

    fn check_refusal(&self, exchange: &Exchange, reason: &str, cap: u128) -> Checked {
        let Request { operation, id, amount, .. } = exchange.request;
        match operation {
            Cancel | Capture => return Err("it can't be refused"),
            Purchase => require(self.effects(&[Purchase], id).count() == 0, "it was made nevertheless")?,
            Pay | Hold => require(self.effects(&[Pay, Hold], id).count() == 0, "it was made nevertheless")?,
            Refund | Compensate => {}
        }
        if reason == HOLDING_CAP.reason {
            let next = self.holdings.partition_point(|(at, _)| *at <= exchange.log_time_before);
            let most = self.holdings[next.saturating_sub(1)..].iter().map(|(_, holding)| *holding).max();
            require(most.unwrap_or(0) + amount > cap, "the wallet had room for it all the time")?;
        }
        if reason == NOT_REFUNDABLE.reason && self.was_confirmed(exchange) {
            let refunded_at = self.effects(&[Refund], id).next().map_or(u64::MAX, |refund| refund.transfer.timestamp);
            let is_use = |it: &Effect| matches!(it.operation, Pay | Hold) && it.transfer.timestamp < refunded_at;
            require(self.effects.iter().any(is_use), "the purchase was unused or refunded all the time")?;
        }
        Ok(())
    }

    /// Whether the purchase or payment that a refund or capture names was confirmed before that was sent.
    fn was_confirmed(&self, exchange: &Exchange) -> bool {
        self.before(exchange).any(|earlier| match (exchange.request.operation, &earlier.response) {
            (Refund, Response::Done) => earlier.request.operation == Purchase,
            (Capture, Response::Payment(Held | Paid)) => earlier.request.merchant == exchange.request.merchant,
            _ => false,
        })
    }

    /// The exchanges with the same id that had ended when this one began.
    fn before(&self, exchange: &Exchange) -> impl Iterator<Item = &Exchange> {
        let (id, invoked_ns) = (exchange.request.id, exchange.invoked_ns);
        self.exchanges.iter().copied().filter(move |it| it.request.id == id && it.answered_ns < invoked_ns)
    }

    fn has_payment(&self, operations: &[Operation], request: &Request) -> bool {
        self.effects(operations, request.id).any(|effect| effect.merchant == Some(request.merchant))
    }

    fn effects(&self, operations: &[Operation], id: u128) -> impl Iterator<Item = &Effect> {
        self.effects.iter().filter(move |it| it.transfer.user_data_128 == id && operations.contains(&it.operation))
    }
}

/// What is wrong.
pub(super) type Checked = Result<(), &'static str>;

pub(super) fn require(holds: bool, otherwise: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(otherwise) }
}
