//! Requests to an instance of the voucher service, recorded with their responses.
//!
//! Not here: which requests are sent (`races.rs`, `attacker.rs`), how responses are checked (`responses.rs`).

use jangbu_vouchers::{
    actor::Actor,
    service::{Failure, Payment, PaymentState, Recipient},
};
use tokio::time::sleep;

use super::{Platform, RETRY_PAUSE, Service, is_transient};
use crate::{auditor::records::Answer, time::now_ns};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Purchase,
    Refund,
    Pay,
    /// A payment by card.
    Hold,
    Capture,
    Cancel,
    /// The payer's request that a payment in doubt is never booked.
    Withdraw,
    /// A credit to a wallet from the public budget.
    Compensate,
}

/// A request for any operation. An operation ignores the fields that it doesn't need.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) actor: Actor,
    pub(super) operation: Operation,
    pub(super) id: u128,
    pub(super) wallet: u128,
    pub(super) merchant: u128,
    pub(super) amount: u128,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Response {
    /// A purchase, a compensation or the redemption of a note has succeeded.
    Done,
    /// A refund has succeeded, and the person gets this amount back.
    Refunded(u128),
    Payment(PaymentState),
    Refused(&'static str),
    Conflict,
    NotFound,
    Forbidden,
    /// The failure was transient, or the instance has crashed.
    Unknown,
    /// A failure that no request may cause.
    Broken(String),
}

/// A request with its response and its times.
#[derive(Debug, Clone)]
pub(super) struct Exchange {
    pub(super) request: Request,
    pub(super) response: Response,
    pub(super) invoked_ns: u64,
    /// The time of the response, or `u64::MAX` while there is none.
    pub(super) answered_ns: u64,
    /// The log time of a write that was acknowledged before the request was sent.
    pub(super) log_time_before: u64,
}

impl Operation {
    pub(super) const ALL: [Operation; 8] = [
        Self::Purchase,
        Self::Refund,
        Self::Pay,
        Self::Hold,
        Self::Capture,
        Self::Cancel,
        Self::Withdraw,
        Self::Compensate,
    ];
}

impl Request {
    /// Creates a request by the actor who usually makes it.
    pub(super) fn new(operation: Operation, id: u128, wallet: u128, merchant: u128, amount: u128) -> Request {
        let actor = match operation {
            Operation::Purchase | Operation::Refund | Operation::Pay | Operation::Hold | Operation::Withdraw => {
                Actor::Person(wallet)
            }
            Operation::Capture | Operation::Cancel => Actor::Merchant(merchant),
            Operation::Compensate => Actor::Operator,
        };
        Request { actor, operation, id, wallet, merchant, amount }
    }

    /// Returns whether the actor may make this request. Besides the usual actor, the operator may act for a merchant.
    pub(super) fn is_authorized(&self) -> bool {
        let usual = Request::new(self.operation, self.id, self.wallet, self.merchant, self.amount).actor;
        let acts_for_merchant = self.actor == Actor::Operator && matches!(usual, Actor::Merchant(_));
        self.actor == usual || acts_for_merchant
    }
}

/// Returns the id of a wallet's first request. The ids of different wallets are too far apart to collide.
pub(super) fn first_id(wallet: u128) -> u128 {
    wallet << 32
}

/// An instance of the service whose requests are recorded.
pub(super) struct Instance<'a> {
    pub(super) platform: &'a Platform,
    pub(super) number: u64,
    pub(super) service: Service,
}

impl<'a> Instance<'a> {
    pub(super) fn new(platform: &'a Platform, number: u64) -> Instance<'a> {
        Instance { platform, number, service: platform.service(number) }
    }

    /// Repeats a request until its outcome is known, or the load ends.
    pub(super) async fn send_until_answered(&self, request: Request) -> Response {
        while self.platform.is_running() {
            match self.send(request).await {
                Response::Unknown => sleep(RETRY_PAUSE).await,
                response => return response,
            }
        }
        Response::Unknown
    }

    /// Sends a request once. If the future is dropped, its response stays unknown.
    pub(super) async fn send(&self, request: Request) -> Response {
        let index = self.begin(request);
        // The future is boxed, because it contains the futures of all operations.
        let response = Box::pin(self.execute(request)).await.unwrap_or_else(response_of);
        self.platform.recorder.line("vouchers", "answered", format!("{request:?} -> {response:?}"));

        let exchange = &mut self.platform.exchanges.borrow_mut()[index];
        exchange.response = response.clone();
        exchange.answered_ns = now_ns();
        response
    }

    /// Records a request, and returns the index of its exchange.
    fn begin(&self, request: Request) -> usize {
        let mut exchanges = self.platform.exchanges.borrow_mut();
        exchanges.push(Exchange {
            request,
            response: Response::Unknown,
            invoked_ns: now_ns(),
            answered_ns: u64::MAX,
            log_time_before: self.last_acknowledged_log_time(),
        });
        exchanges.len() - 1
    }

    /// Returns the log time of the write that was last acknowledged to any client, or 0 if there is none.
    fn last_acknowledged_log_time(&self) -> u64 {
        let data = self.platform.recorder.data();
        for call in data.history.iter().rev() {
            if let Answer::Written { timestamp, .. } = call.answer {
                return timestamp;
            }
        }
        0
    }

    /// Calls the service's method for the request's operation.
    async fn execute(&self, request: Request) -> Result<Response, Failure> {
        let Request { actor, operation, id, wallet, merchant, amount } = request;
        let payment = Payment { id, wallet, merchant, amount, is_by_card: operation == Operation::Hold };
        match operation {
            Operation::Purchase => {
                self.service.purchase(actor, id, wallet, amount, u128::MAX).await?;
                Ok(Response::Done)
            }
            Operation::Refund => {
                let refund = self.service.refund(actor, id, u128::MAX).await?;
                Ok(Response::Refunded(refund.amount))
            }
            Operation::Pay | Operation::Hold => {
                let (_made, state) = self.service.pay(actor, &payment).await?;
                Ok(Response::Payment(state))
            }
            Operation::Capture => {
                let captured = self.service.capture(actor, payment.key()).await?;
                Ok(Response::Payment(captured.state))
            }
            Operation::Cancel => {
                self.service.cancel_payment(actor, payment.key()).await?;
                Ok(Response::Payment(PaymentState::Cancelled))
            }
            Operation::Withdraw => {
                let booked = self.service.withdraw_payment(actor, payment.key()).await?;
                Ok(Response::Payment(booked.map_or(PaymentState::Cancelled, |receipt| receipt.state)))
            }
            Operation::Compensate => {
                let refused = self.service.compensate(actor, id, &[Recipient::Wallet(wallet)], amount).await?;
                match refused.first() {
                    Some((_recipient, refusal)) => Ok(Response::Refused(refusal.reason)),
                    None => Ok(Response::Done),
                }
            }
        }
    }
}

/// Returns the response that stands for a failure of the service.
pub(super) fn response_of(failure: Failure) -> Response {
    match failure {
        Failure::Refused(refusal) => Response::Refused(refusal.reason),
        Failure::Conflict(_) => Response::Conflict,
        Failure::NotFound => Response::NotFound,
        Failure::Forbidden(_) => Response::Forbidden,
        _ if is_transient(&failure) => Response::Unknown,
        // This includes `Contended` and `TooManyHolds`, because no wallet here has enough requests for them.
        _ => Response::Broken(failure.to_string()),
    }
}
