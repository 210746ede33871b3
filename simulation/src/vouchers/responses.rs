//! The invariant `voucher_responses_are_true`: compares the service's responses with the change events of its ledger.
//!
//! * Money moves only at the request of an actor who may move it, and once for each id.
//! * What was confirmed is in the ledger; a purchase or payment that was refused never is.
//! * A cancelled payment is reversed, and is never reported as held or paid afterwards.
//! * A payment whose withdrawal was answered as cancelled is never made, unless its merchant has reversed it. A
//!   withdrawal moves no money, so it can't explain the release of a hold.
//! * A cancel is refused only to a merchant. Only the operator may advance the money, or exceed the holding cap.
//! * Each refusal has a cause in the wallet's history, so no actor can block another's operation.
//!
//! Transfers are matched with requests by wallet, merchant and caller's id, not by the service's derivation of ids.

use std::collections::{BTreeMap, BTreeSet};

use jangbu_vouchers::{
    actor::Actor,
    chart::{Chart, Kind, code},
    rules::{HOLDING_CAP, NOT_REFUNDABLE},
    service::PaymentState::{self, Cancelled, Held, Paid},
    terms::Scheme,
};

use super::{
    bank::BankBooks,
    caller_id, holding, holding_cap, is_wallet,
    payouts::refund_order_id,
    requests::{
        Exchange,
        Operation::{self, Cancel, Capture, Compensate, Hold, Pay, Purchase, Refund, Withdraw},
        Request, Response,
    },
    settlement::is_payout,
};
use crate::auditor::records::{ChangeEvent, Transfer, transfer_flags};

const NOT_IN_LEDGER: &str = "it isn't in the ledger";
const HAD_ROOM: &str = "the wallet had room for it all the time";

/// The transfer by which an operation took effect.
#[derive(Debug)]
struct Effect {
    operation: Operation,
    /// The id that the caller gave the operation.
    id: u128,
    /// The merchant of a payment, a capture or a cancel.
    merchant: Option<u128>,
    /// Whether this is a cancel that has advanced the money, or has left the wallet above the holding cap.
    needs_operator: bool,
    transfer: Transfer,
}

/// All that happened to one wallet.
#[derive(Default)]
struct WalletHistory<'a> {
    exchanges: Vec<&'a Exchange>,
    effects: Vec<Effect>,
    /// What the wallet held after each change, oldest first.
    holdings: Vec<Holding>,
}

struct Holding {
    log_time: u64,
    amount: u128,
}

/// Describes each false response, and each transfer that no request explains.
pub(super) fn check(
    exchanges: &[Exchange],
    events: &[ChangeEvent],
    bank: &BankBooks,
    chart: &Chart,
    scheme: &Scheme,
) -> Vec<String> {
    let cap = holding_cap(scheme);
    let payouts = events.iter().filter(|event| is_payout(event));
    let paid_out_merchants: BTreeSet<u128> = payouts.map(|payout| payout.debit_account.user_data_128).collect();

    let mut violations = Vec::new();
    for (wallet, history) in histories_by_wallet(exchanges, events, cap) {
        for effect in &history.effects {
            if let Err(why) = history.check_effect(effect) {
                violations.push(format!("{why}: wallet {wallet}, {effect:?}"));
            }
        }
        for exchange in &history.exchanges {
            if is_cancel_refused_after_payout(exchange, &paid_out_merchants) {
                continue;
            }
            if let Err(why) = history.check_response(exchange, bank, chart, cap) {
                violations.push(format!("{why}: {exchange:?}"));
            }
        }
    }
    violations
}

/// Groups the requests and the change events by the number of their wallet. `cap` is the holding cap.
fn histories_by_wallet<'a>(
    exchanges: &'a [Exchange],
    events: &[ChangeEvent],
    cap: u128,
) -> BTreeMap<u128, WalletHistory<'a>> {
    let mut histories = BTreeMap::<u128, WalletHistory<'a>>::new();
    for exchange in exchanges {
        histories.entry(exchange.request.wallet).or_default().exchanges.push(exchange);
    }
    for event in events {
        let accounts = [&event.debit_account, &event.credit_account];
        let Some(wallet) = accounts.into_iter().find(|account| is_wallet(account)) else { continue };
        let history = histories.entry(wallet.user_data_128).or_default();
        history.holdings.push(Holding { log_time: event.timestamp, amount: holding(wallet) });
        history.effects.extend(Effect::of(event, cap));
    }
    histories
}

/// Returns whether a merchant's cancel was refused for lack of money, and the merchant was indeed paid out.
fn is_cancel_refused_after_payout(exchange: &Exchange, paid_out_merchants: &BTreeSet<u128>) -> bool {
    let request = &exchange.request;
    request.operation == Cancel
        && request.actor == Actor::Merchant(request.merchant)
        && exchange.response == Response::Refused("merchant_balance")
        && paid_out_merchants.contains(&request.merchant)
}

impl Effect {
    /// Returns the effect that an event of a wallet records, or `None` if the event completes no operation.
    ///
    /// The transfer's code tells the operation:
    /// * A purchase is pending until the bank has paid, so only its posting counts.
    /// * A refund pays vouchers back to the customer's bank account, and a compensation grants vouchers.
    /// * A payment goes to a merchant, at once or in two phases. A return gives a completed payment back.
    fn of(event: &ChangeEvent, cap: u128) -> Option<Effect> {
        let ChangeEvent { transfer, debit_account, credit_account, .. } = event;
        let phase = transfer.flags & (transfer_flags::PENDING | transfer_flags::POST | transfer_flags::VOID);
        let operation = match (transfer.code, phase) {
            (code::PURCHASE, transfer_flags::POST) => Purchase,
            (code::REFUND, _) => Refund,
            (code::COMPENSATION, _) => Compensate,
            (code::PAYMENT, transfer_flags::PENDING) => Hold,
            (code::PAYMENT, transfer_flags::POST) => Capture,
            (code::PAYMENT, transfer_flags::VOID) | (code::RETURN, _) => Cancel,
            (code::PAYMENT, _) => Pay,
            _ => return None,
        };
        let merchant = match transfer.code {
            code::PAYMENT => Some(credit_account.user_data_128),
            code::RETURN => Some(debit_account.user_data_128),
            _ => None,
        };
        let is_advanced = debit_account.code == Kind::MerchantDebt as u16;
        let needs_operator = transfer.code == code::RETURN && (is_advanced || holding(credit_account) > cap);
        Some(Effect { operation, id: caller_id(transfer), merchant, needs_operator, transfer: *transfer })
    }

    /// Returns whether this effect is what the request asks for.
    fn fulfils(&self, request: &Request) -> bool {
        let is_same_operation = self.operation == request.operation && self.id == request.id;
        let is_same_merchant = self.merchant.is_none_or(|merchant| merchant == request.merchant);
        let is_same_amount = match self.operation {
            Purchase | Pay | Hold | Compensate => self.transfer.amount == request.amount,
            // These requests name no amount.
            Refund | Capture | Cancel | Withdraw => true,
        };
        let is_permitted = !self.needs_operator || request.actor == Actor::Operator;
        is_same_operation && is_same_merchant && is_same_amount && is_permitted
    }
}

impl WalletHistory<'_> {
    /// Checks that an effect was requested and happened once, and that a cancel reverses a matching payment.
    fn check_effect(&self, effect: &Effect) -> Checked {
        let may_have_caused = |exchange: &&Exchange| {
            let is_denied = matches!(exchange.response, Response::Refused(_) | Response::Conflict | Response::NotFound);
            exchange.request.is_authorized() && effect.fulfils(&exchange.request) && !is_denied
        };
        require(self.exchanges.iter().any(may_have_caused), "no authorized request can have caused it")?;

        // A payment's id belongs to its wallet and its merchant together.
        let id = effect.id;
        let same_count = self.effects(&[effect.operation], id).filter(|same| same.merchant == effect.merchant).count();
        require(same_count == 1, "an operation took effect twice")?;

        if effect.operation == Cancel {
            let is_reversed = |payment: &Effect| {
                payment.merchant == effect.merchant && payment.transfer.amount == effect.transfer.amount
            };
            require(self.effects(&[Pay, Hold], id).any(is_reversed), "it reverses no payment")?;
        }
        Ok(())
    }

    /// Checks a response against the ledger, the bank and the earlier responses. `cap` is the holding cap.
    fn check_response(&self, exchange: &Exchange, bank: &BankBooks, chart: &Chart, cap: u128) -> Checked {
        let Exchange { request, response, .. } = exchange;
        if !request.is_authorized() {
            return require(*response == Response::Forbidden, "an unauthorized request wasn't forbidden");
        }
        match response {
            Response::Unknown => Ok(()),
            Response::Forbidden | Response::Broken(_) => Err("a valid request failed"),
            Response::Done => require(self.effect_of(request).is_some(), NOT_IN_LEDGER),
            Response::Refunded(amount) => self.check_refunded(request, *amount, bank, chart),
            Response::Payment(Cancelled) => self.check_cancelled(request),
            Response::Payment(state @ (Held | Paid)) => self.check_held_or_paid(exchange, state),
            Response::Refused(reason) => self.check_refusal(exchange, reason, cap),
            Response::Conflict => self.check_conflict(exchange),
            Response::NotFound => require(!self.was_confirmed(exchange), "it was confirmed before"),
        }
    }

    /// Checks that the ledger has a refund of the reported amount, and that the bank has paid it out.
    fn check_refunded(&self, request: &Request, amount: u128, bank: &BankBooks, chart: &Chart) -> Checked {
        let refund = self.effect_of(request).ok_or(NOT_IN_LEDGER)?;
        require(refund.transfer.amount == amount, NOT_IN_LEDGER)?;
        // The person's share of the last won is rounded down to nothing.
        let is_paid_out = bank.paid_out.contains_key(&refund_order_id(chart, request.wallet, request.id));
        require(is_paid_out || amount == 0, "the bank has never paid it out")
    }

    /// Checks that a payment has reached the reported state, and that no earlier response reported it as cancelled.
    fn check_held_or_paid(&self, exchange: &Exchange, state: &PaymentState) -> Checked {
        let request = &exchange.request;
        // A withdrawal has no transfer of its own, and neither has the capture of a payment that was never held.
        if !matches!(request.operation, Capture | Withdraw) {
            require(self.effect_of(request).is_some(), NOT_IN_LEDGER)?;
        }
        let operations: &[Operation] = if *state == Held { &[Hold] } else { &[Pay, Capture] };
        require(self.has_payment(operations, request), NOT_IN_LEDGER)?;

        let was_cancelled = self.before(exchange).any(|earlier| {
            earlier.request.merchant == request.merchant && earlier.response == Response::Payment(Cancelled)
        });
        require(!was_cancelled, "it was reported as cancelled before")
    }

    /// Checks that a conflict has a cause: a request for the same purchase, payment or compensation with another body.
    fn check_conflict(&self, exchange: &Exchange) -> Checked {
        let request = &exchange.request;
        let conflicts = |other: Request| match (request.operation, other.operation) {
            (Purchase, Purchase) | (Compensate, Compensate) => other.amount != request.amount,
            (Pay | Hold, Pay | Hold) => {
                let is_same_body = other.operation == request.operation && other.amount == request.amount;
                other.merchant == request.merchant && !is_same_body
            }
            _ => false,
        };
        require(self.authorized_requests(request.id).any(conflicts), "no other request used its id for this wallet")
    }

    /// Checks that a cancel or a withdrawal was requested, and that the payment was either reversed or never made.
    fn check_cancelled(&self, request: &Request) -> Checked {
        let ends_it =
            |other: Request| matches!(other.operation, Cancel | Withdraw) && other.merchant == request.merchant;
        require(self.authorized_requests(request.id).any(ends_it), "no authorized request cancelled or withdrew it")?;

        let was_made = self.has_payment(&[Pay, Hold], request);
        let was_reversed = self.has_payment(&[Cancel], request);
        require(was_made == was_reversed, "the payment stands")
    }

    /// Checks that a refused purchase or payment was never made, and that the refusal's reason was true at some time.
    fn check_refusal(&self, exchange: &Exchange, reason: &str, cap: u128) -> Checked {
        let Request { operation, id, amount, .. } = exchange.request;
        match operation {
            Capture | Withdraw => return Err("it can't be refused"),
            Cancel => return self.check_cancel_refusal(exchange, reason, cap),
            Purchase => require(self.effects(&[Purchase], id).count() == 0, "it was made nevertheless")?,
            Pay | Hold => require(!self.has_payment(&[Pay, Hold], &exchange.request), "it was made nevertheless")?,
            Refund | Compensate => {}
        }

        if reason == HOLDING_CAP.reason {
            // The refusal of a purchase is final, so a repetition gets the refusal of the first request.
            let since = if operation == Purchase { self.first_purchase_time(id) } else { exchange.log_time_before };
            require(self.holding_max_since(since) + amount > cap, HAD_ROOM)?;
        }
        if reason == NOT_REFUNDABLE.reason && self.was_confirmed(exchange) {
            require(self.has_spent_before_refund(id), "the purchase was unused or refunded all the time")?;
        }
        Ok(())
    }

    /// Checks that a refused cancel is a merchant's, and that the wallet lacked room or had a refund after the sale.
    fn check_cancel_refusal(&self, exchange: &Exchange, reason: &str, cap: u128) -> Checked {
        let request = &exchange.request;
        require(request.actor != Actor::Operator, "the operator's cancel can't be refused")?;
        let sale = self.effects(&[Pay, Capture], request.id).find(|sale| sale.merchant == Some(request.merchant));
        let sale = sale.ok_or("only the cancel of a paid payment can be refused")?.transfer;

        match reason {
            "holding_cap" => require(self.holding_max_since(exchange.log_time_before) + sale.amount > cap, HAD_ROOM),
            "refunded_since" => {
                let mut refunds = self.effects.iter().filter(|effect| effect.operation == Refund);
                require(refunds.any(|refund| refund.transfer.timestamp > sale.timestamp), "nothing was refunded since")
            }
            _ => Err("a cancel can't be refused for that reason"),
        }
    }

    /// Returns a log time from before the first request for a purchase.
    fn first_purchase_time(&self, id: u128) -> u64 {
        let is_its_request = |request: &Request| request.operation == Purchase && request.id == id;
        let first = self.exchanges.iter().find(|exchange| is_its_request(&exchange.request));
        first.map_or(0, |exchange| exchange.log_time_before)
    }

    /// Returns the most that the wallet has held at this log time or later.
    fn holding_max_since(&self, log_time: u64) -> u128 {
        let earlier_count = self.holdings.partition_point(|change| change.log_time <= log_time);
        // The last of the earlier changes says what the wallet held at that time.
        let changes = &self.holdings[earlier_count.saturating_sub(1)..];
        changes.iter().map(|change| change.amount).max().unwrap_or(0)
    }

    /// Returns whether the wallet made any payment while this purchase wasn't refunded.
    fn has_spent_before_refund(&self, purchase_id: u128) -> bool {
        let refunded_at = match self.effects(&[Refund], purchase_id).next() {
            Some(refund) => refund.transfer.timestamp,
            None => u64::MAX,
        };
        let mut payments = self.effects.iter().filter(|effect| matches!(effect.operation, Pay | Hold));
        payments.any(|payment| payment.transfer.timestamp < refunded_at)
    }

    /// Returns whether a refund's purchase, or a capture's payment, had been confirmed when the request was sent.
    fn was_confirmed(&self, exchange: &Exchange) -> bool {
        self.before(exchange).any(|earlier| match (exchange.request.operation, &earlier.response) {
            (Refund, Response::Done) => earlier.request.operation == Purchase,
            (Capture, Response::Payment(Held | Paid)) => earlier.request.merchant == exchange.request.merchant,
            _ => false,
        })
    }

    /// Returns the exchanges with the same id that had ended when this exchange began.
    fn before(&self, exchange: &Exchange) -> impl Iterator<Item = &Exchange> {
        let id = exchange.request.id;
        let invoked_ns = exchange.invoked_ns;
        self.exchanges.iter().copied().filter(move |other| other.request.id == id && other.answered_ns < invoked_ns)
    }

    fn authorized_requests(&self, id: u128) -> impl Iterator<Item = Request> {
        let requests = self.exchanges.iter().map(|exchange| exchange.request);
        requests.filter(move |request| request.id == id && request.is_authorized())
    }

    fn effect_of(&self, request: &Request) -> Option<&Effect> {
        self.effects.iter().find(|effect| effect.fulfils(request))
    }

    /// Returns whether one of the operations took effect with the request's id and merchant.
    fn has_payment(&self, operations: &[Operation], request: &Request) -> bool {
        self.effects(operations, request.id).any(|effect| effect.merchant == Some(request.merchant))
    }

    /// Returns the effects of these operations that have this caller's id.
    fn effects(&self, operations: &[Operation], id: u128) -> impl Iterator<Item = &Effect> {
        self.effects.iter().filter(move |effect| effect.id == id && operations.contains(&effect.operation))
    }
}

/// The result of a check. The error says what is wrong.
pub(super) type Checked = Result<(), &'static str>;

pub(super) fn require(holds: bool, otherwise: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(otherwise) }
}
