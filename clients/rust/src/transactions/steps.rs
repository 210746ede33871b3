//! Builds the steps of transactions, without sending them.

use jangbu_ledger::{AccountId, Action, Condition, Item, RefundItem, Selection, Step, Text};

use super::parse_name;
use crate::ClientError;

/// Builds steps in one ledger, for use with [`Client::together`](crate::Client::together).
///
/// The methods take the same arguments as the methods of [`Transactions`](crate::Transactions), where each step is
/// described. They fail with [`ClientError::InvalidRequest`] if an id is not a valid [`Name`](crate::Name).
#[derive(Clone, Debug)]
pub struct Steps {
    pub(super) ledger: u32,
    attempt: u16,
    effective_at: Option<u64>,
    text: Text,
    conditions: Vec<Condition>,
    include_legs: bool,
    paid_by: Option<AccountId>,
}

impl Steps {
    /// Creates a builder. By default, steps have attempt number 1, no text and no conditions, and their effective time
    /// is the time of booking.
    pub fn new(ledger: u32) -> Steps {
        Steps {
            ledger,
            attempt: 1,
            effective_at: None,
            text: Text::NONE,
            conditions: Vec::new(),
            include_legs: false,
            paid_by: None,
        }
    }

    /// Builds a payment.
    pub fn pay(&self, transaction_id: &str, items: impl Into<Vec<Item>>) -> Result<Step, ClientError> {
        self.build(transaction_id, Action::Pay { items: items.into() })
    }

    /// Builds a hold. With a timeout of 0, the hold never expires.
    pub fn hold(
        &self,
        transaction_id: &str,
        items: impl Into<Vec<Item>>,
        timeout_seconds: u32,
    ) -> Result<Step, ClientError> {
        self.build(transaction_id, Action::Hold { items: items.into(), timeout: timeout_seconds })
    }

    /// Builds a capture.
    pub fn capture(&self, transaction_id: &str, items: Selection<Item>) -> Result<Step, ClientError> {
        self.build(transaction_id, Action::Capture { items })
    }

    /// Builds a void. In a group, a void succeeds only if there is an open hold.
    pub fn void(&self, transaction_id: &str) -> Result<Step, ClientError> {
        self.build(transaction_id, Action::Void)
    }

    /// Builds a refund.
    pub fn refund(
        &self,
        transaction_id: &str,
        refund_id: &str,
        items: Selection<RefundItem>,
    ) -> Result<Step, ClientError> {
        let refund_id = parse_name("refund_id", refund_id)?;
        let step = self.build(transaction_id, Action::Refund { refund_id, items })?;
        Ok(Step { paid_by: self.paid_by, ..step })
    }

    /// Returns a clone whose steps use this attempt number instead of 1. All steps in a group must use the same number.
    pub fn with_attempt(&self, attempt: u16) -> Self {
        Self { attempt, ..self.clone() }
    }

    /// Returns a clone that sets this reference and memo on every leg.
    pub fn with_text(&self, text: Text) -> Self {
        Self { text, ..self.clone() }
    }

    /// Returns a clone whose steps use this effective time for reporting. The time is in nanoseconds since the Unix
    /// epoch, and must be in the past.
    pub fn with_effective_at(&self, effective_at: u64) -> Self {
        Self { effective_at: Some(effective_at), ..self.clone() }
    }

    /// Returns a clone whose steps have these conditions, in addition to any added earlier. In a group, a step's
    /// conditions take into account the legs of earlier steps, but not those of later steps.
    pub fn with_conditions(&self, conditions: impl IntoIterator<Item = Condition>) -> Self {
        let mut steps = self.clone();
        steps.conditions.extend(conditions);
        steps
    }

    /// Returns a clone whose refunds are [paid by](crate::Transactions::with_paid_by) this account.
    pub fn with_paid_by(&self, account_id: AccountId) -> Self {
        Self { paid_by: Some(account_id), ..self.clone() }
    }

    /// Returns a clone whose steps request their [legs](crate::StepResult::legs), which are otherwise omitted from the
    /// result. This setting may differ between the steps in a group, and between a step and its retry.
    pub fn with_legs(&self) -> Self {
        Self { include_legs: true, ..self.clone() }
    }

    fn build(&self, transaction_id: &str, action: Action) -> Result<Step, ClientError> {
        Ok(Step {
            ledger: self.ledger,
            transaction_id: parse_name("transaction_id", transaction_id)?,
            action,
            attempt: self.attempt,
            effective_at: self.effective_at,
            text: self.text.clone(),
            conditions: self.conditions.clone(),
            linked: false,
            include_legs: self.include_legs,
            paid_by: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{Amount, Requirement};

    use super::*;

    #[test]
    fn later_conditions_keep_the_earlier_ones() {
        let [daily, monthly] = [5, 50].map(|cap| Condition::new(AccountId(1), Requirement::MaxDebits(Amount(cap))));
        let steps = Steps::new(1).with_conditions([daily]).with_conditions([monthly]);
        assert_eq!(steps.capture("a", Selection::All).unwrap().conditions, [daily, monthly]);
    }
}
