//! Builds the message of a step that can have names.

use jangbu_ledger::{AccountId, RefundItem, Requirement, Selection, StepKind};
use jangbu_proto::jangbu::v1;

use super::{AccountRef, Item, NamedLedger};
use crate::{ClientError, client::OutgoingStep};

/// A step that is ready to be sent. Build it with [`NamedLedger::step`], or convert a numeric step with `into`.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    kind: StepKind,
    message: v1::Step,
}

/// What a step does. The variants are those of [`crate::Action`].
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    Pay { items: Vec<Item> },
    Hold { items: Vec<Item>, timeout: u32 },
    Capture { items: Selection<Item> },
    Void,
    Refund { refund_id: String, items: Selection<RefundItem> },
}

/// A requirement that an account must meet, or else the step is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    account: AccountRef,
    requirement: Requirement,
}

impl Condition {
    /// Creates a condition on the account with this name or id.
    pub fn new(account: impl Into<AccountRef>, requirement: Requirement) -> Self {
        Self { account: account.into(), requirement }
    }
}

impl Step {
    /// Builds a numeric step without a ledger, accounts or items, and then adds these to its message.
    pub(super) fn new(ledger: &NamedLedger, transaction_id: &str, action: Action) -> Result<Step, ClientError> {
        let without_account = |condition: &Condition| crate::Condition::new(AccountId::ZERO, condition.requirement);
        let steps = ledger.options.with_conditions(ledger.conditions.iter().map(without_account));
        let (numeric, items) = match action {
            Action::Pay { items } => (steps.pay(transaction_id, [])?, items),
            Action::Hold { items, timeout } => (steps.hold(transaction_id, [], timeout)?, items),
            Action::Capture { items: Selection::Listed(items) } => {
                (steps.capture(transaction_id, Selection::Listed(Vec::new()))?, items)
            }
            Action::Capture { items: Selection::All } => (steps.capture(transaction_id, Selection::All)?, Vec::new()),
            Action::Void => (steps.void(transaction_id)?, Vec::new()),
            Action::Refund { refund_id, items } => (steps.refund(transaction_id, &refund_id, items)?, Vec::new()),
        };

        let Step { kind, mut message } = numeric.into();
        (message.ledger, message.ledger_name) = ledger.ledger.to_wire();
        for (wire, condition) in message.conditions.iter_mut().zip(&ledger.conditions) {
            (wire.account_id, wire.account_name) = condition.account.clone().into_wire();
        }
        let items = items.into_iter().map(|item| item.0).collect();
        match &mut message.action {
            Some(v1::step::Action::Pay(pay)) => pay.items = items,
            Some(v1::step::Action::Hold(hold)) => hold.items = items,
            Some(v1::step::Action::Capture(capture)) => capture.items = items,
            Some(v1::step::Action::Refund(refund)) => {
                (refund.paid_by, refund.paid_by_name) =
                    ledger.paid_by.clone().map(AccountRef::into_wire).unwrap_or_default();
            }
            _ => {}
        }
        Ok(Step { kind, message })
    }

    /// Sets whether this step and the next one of its request are booked atomically.
    #[must_use]
    pub fn linked(mut self, linked: bool) -> Self {
        self.message.linked = linked;
        self
    }
}

impl From<crate::Step> for Step {
    fn from(step: crate::Step) -> Step {
        Step { kind: step.kind(), message: v1::Step::from(&step) }
    }
}

impl OutgoingStep for Step {
    fn kind(&self) -> StepKind {
        self.kind
    }

    fn is_linked(&self) -> bool {
        self.message.linked
    }

    fn includes_legs(&self) -> bool {
        self.message.include_legs
    }

    fn only_ends_a_hold(&self) -> bool {
        match &self.message.action {
            Some(v1::step::Action::Capture(capture)) => capture.items.iter().all(|item| item.sources.is_empty()),
            _ => self.kind == StepKind::Void,
        }
    }

    fn to_wire(&self) -> v1::Step {
        self.message.clone()
    }
}
