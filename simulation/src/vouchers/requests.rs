//! Requests to an instance of the voucher service, recorded with their responses.
//!
//! Not here: which requests are sent (`races.rs`, `attacker.rs`), how responses are checked (`responses.rs`).

use std::time::Duration;

use jangbu_vouchers::{
    actor::Actor,
    service::{Failure, Payment, PaymentState},
};
use tokio::time::sleep;

use super::{Platform, Service, is_transient};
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
    Compensate,
}

/// An operation ignores the fields that it has no use for.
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
    /// Of a purchase or a compensation.
    Done,
    /// With what the person gets back.
    Refunded(u128),
    Payment(PaymentState),
    Refused(&'static str),
    Conflict,
    NotFound,
    Forbidden,
    /// A transient failure, or the instance has ended.
    Unknown,
    /// A failure that no request may cause.
    Broken(String),
}

#[derive(Debug, Clone)]
pub(super) struct Exchange {
    pub(super) request: Request,
    pub(super) response: Response,
    pub(super) invoked_ns: u64,
    pub(super) answered_ns: u64,
    /// The log time of a write that was acknowledged before the request was sent.
    pub(super) log_time_before: u64,
    /// Whether the ledger may have got one of its calls twice.
    pub(super) may_repeat_calls: bool,
}

impl Operation {
    pub(super) const ALL: [Operation; 7] =
        [Self::Purchase, Self::Refund, Self::Pay, Self::Hold, Self::Capture, Self::Cancel, Self::Compensate];
}

impl Request {
    /// A request by the actor who usually makes it.
    pub(super) fn new(operation: Operation, id: u128, wallet: u128, merchant: u128, amount: u128) -> Request {
        let actor = match operation {
            Operation::Purchase | Operation::Refund | Operation::Pay | Operation::Hold => Actor::Person(wallet),
            Operation::Capture | Operation::Cancel => Actor::Merchant(merchant),
            Operation::Compensate => Actor::Operator,
        };
        Request { actor, operation, id, wallet, merchant, amount }
    }

    pub(super) fn is_authorized(&self) -> bool {
        let usual = Request::new(self.operation, self.id, self.wallet, self.merchant, self.amount).actor;
        self.actor == usual || matches!((self.actor, usual), (Actor::Operator, Actor::Merchant(_)))
    }
}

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
                Response::Unknown => sleep(Duration::from_millis(100)).await,
                response => return response,
            }
        }
        Response::Unknown
    }

    /// Sends a request once. If the future is dropped, its response stays unknown.
    pub(super) async fn send(&self, request: Request) -> Response {
        let index = self.begin(request);
        // Boxed: the futures of all operations together are large.
        let response = Box::pin(self.execute(request)).await.unwrap_or_else(response_of);
        self.platform.recorder.line("vouchers", "answered", format!("{request:?} -> {response:?}"));
        let exchange = &mut self.platform.exchanges.borrow_mut()[index];
        (exchange.response, exchange.answered_ns) = (response.clone(), now_ns());
        response
    }

    /// Records a request, and returns the index of its exchange.
    fn begin(&self, request: Request) -> usize {
        let written = self.platform.recorder.data().history.iter().rev().find_map(|call| match call.answer {
            Answer::Written { timestamp, .. } => Some(timestamp),
            _ => None,
        });
        let mut exchanges = self.platform.exchanges.borrow_mut();
        exchanges.push(Exchange {
            request,
            response: Response::Unknown,
            invoked_ns: now_ns(),
            answered_ns: u64::MAX,
            log_time_before: written.unwrap_or(0),
            may_repeat_calls: self.platform.has_duplicates || self.platform.retries(self.number),
        });
        exchanges.len() - 1
    }

    async fn execute(&self, request: Request) -> Result<Response, Failure> {
        let (service, Request { actor, operation, id, wallet, merchant, amount }) = (&self.service, request);
        let payment = Payment { id, wallet, merchant, amount, is_by_card: operation == Operation::Hold };
        Ok(match operation {
            Operation::Purchase => service.purchase(actor, id, wallet, amount).await.map(|_| Response::Done)?,
            Operation::Refund => Response::Refunded(service.refund(actor, id).await?.amount),
            Operation::Pay | Operation::Hold => Response::Payment(service.pay(actor, &payment).await?.1),
            Operation::Capture => Response::Payment(service.capture(actor, payment.key()).await?.state),
            Operation::Cancel => {
                service.cancel_payment(actor, payment.key()).await?;
                Response::Payment(PaymentState::Cancelled)
            }
            Operation::Compensate => match service.compensate(actor, id, &[wallet], amount).await?.first() {
                Some((_, refusal)) => Response::Refused(refusal.reason),
                None => Response::Done,
            },
        })
    }
}

pub(super) fn response_of(failure: Failure) -> Response {
    match failure {
        Failure::Refused(refusal) => Response::Refused(refusal.reason),
        Failure::Conflict(_) => Response::Conflict,
        Failure::NotFound => Response::NotFound,
        Failure::Forbidden(_) => Response::Forbidden,
        _ if is_transient(&failure) => Response::Unknown,
        // Also `Contended`: no wallet here changes often enough for that.
        _ => Response::Broken(failure.to_string()),
    }
}
