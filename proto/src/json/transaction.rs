//! Serializes the results of steps, their refusals, and whole transactions to JSON.

use jangbu_ledger::{
    AccountId, Amount, Balances, BookedStep, ItemTotal, Name, Step, StepRefusal, StepResult, StepStatus, Transaction,
    TransactionState,
};
use serde::Serialize;

use super::write::{TransferView, difference, unless_empty};
use crate::explain_with_name;

/// The JSON form of a step's result. It repeats the step's key.
#[derive(Debug, Serialize)]
pub struct StepResultView {
    pub ledger: u32,
    pub transaction_id: String,
    pub step: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refund_id: Option<String>,
    pub status: &'static str,
    /// Whether the step's key has legs, by this request or by an earlier one.
    pub booked: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<&'static str>,
    pub items: Vec<ItemView>,
    /// The legs are present only if the step had `include_legs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub legs: Option<Vec<TransferView>>,
    /// The balances are present only if the step had `include_legs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balances: Option<Vec<BalanceAfterView>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<StepRefusalView>,
}

impl StepResultView {
    pub fn new(step: &Step, result: &StepResult) -> StepResultView {
        let item_view = |(name, amount): &(Name, Amount)| ItemView {
            name: name.to_string(),
            amount: amount.to_string(),
            refunded: None,
        };
        StepResultView {
            ledger: step.ledger,
            transaction_id: step.transaction_id.to_string(),
            step: step.kind().name(),
            refund_id: unless_empty(&step.refund_id()),
            status: result.status.name(),
            booked: result.booked,
            state: result.state.map(TransactionState::name),
            items: result.items.iter().map(item_view).collect(),
            legs: step.include_legs.then(|| result.legs.iter().map(TransferView::from).collect()),
            balances: step.include_legs.then(|| result.balances.iter().map(BalanceAfterView::from).collect()),
            refusal: result.refusal.as_ref().map(|refusal| StepRefusalView::new(result.status, refusal, String::new())),
        }
    }
}

/// The JSON form of an account's balances immediately after a step.
#[derive(Debug, Serialize)]
pub struct BalanceAfterView {
    pub account_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub account_name: String,
    pub balance: String,
    pub debits_pending: String,
    pub credits_pending: String,
}

impl From<&(AccountId, Balances)> for BalanceAfterView {
    fn from((id, balances): &(AccountId, Balances)) -> BalanceAfterView {
        BalanceAfterView {
            account_id: id.to_string(),
            account_name: String::new(),
            balance: difference(balances.credits_posted.0, balances.debits_posted.0),
            debits_pending: balances.debits_pending.to_string(),
            credits_pending: balances.credits_pending.to_string(),
        }
    }
}

/// The JSON form of an item's amount, in a step or in a whole transaction.
#[derive(Debug, Serialize)]
pub struct ItemView {
    pub name: String,
    pub amount: String,
    /// The sum of the item's refunds, which only a whole transaction shows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refunded: Option<String>,
}

/// The JSON form of a step's stored refusal. A final refusal has neither `attempt` nor `next_attempt`.
#[derive(Debug, Serialize)]
pub struct StepRefusalView {
    pub cause: &'static str,
    /// The refusal [in one sentence](crate::explain_refusal).
    pub message: String,
    pub timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_attempt: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_index: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub item: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub account_name: String,
}

impl From<&StepRefusal> for StepRefusalView {
    fn from(refusal: &StepRefusal) -> StepRefusalView {
        StepRefusalView::new(refusal.cause, refusal, String::new())
    }
}

impl StepRefusalView {
    /// Returns the view of the refusal in a result with this status. `account_name` is empty if there is no name.
    pub fn new(status: StepStatus, refusal: &StepRefusal, account_name: String) -> StepRefusalView {
        let breach = refusal.breach.as_deref();
        StepRefusalView {
            cause: refusal.cause.name(),
            message: explain_with_name(status, refusal, &account_name),
            timestamp: refusal.timestamp.to_string(),
            attempt: if refusal.is_final() { None } else { Some(refusal.attempt) },
            next_attempt: refusal.next_attempt(),
            step_index: refusal.step_index,
            item: refusal.item.as_ref().map(Name::to_string),
            account_id: refusal.account_id.map(|id| id.to_string()),
            limit: breach.map(|breach| breach.limit.to_string()),
            before: breach.map(|breach| breach.before.to_string()),
            after: breach.map(|breach| breach.after.to_string()),
            account_name,
        }
    }
}

/// The JSON form of a transaction. If the steps are only one page, the caller must say where the next page is.
#[derive(Debug, Serialize)]
pub struct TransactionView {
    pub ledger: u32,
    pub transaction_id: String,
    pub state: &'static str,
    pub items: Vec<ItemView>,
    pub steps: Vec<BookedStepView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<StepRefusalView>,
}

impl TransactionView {
    pub fn new(ledger: u32, transaction_id: &Name, transaction: &Transaction) -> TransactionView {
        let item_view = |item: &ItemTotal| ItemView {
            name: item.name.to_string(),
            amount: item.amount.to_string(),
            refunded: Some(item.refunded.to_string()),
        };
        let step_view = |step: &BookedStep| BookedStepView {
            step: step.kind.name(),
            refund_id: unless_empty(&step.refund_id),
            legs: step.legs.iter().map(TransferView::from).collect(),
        };
        TransactionView {
            ledger,
            transaction_id: transaction_id.to_string(),
            state: transaction.state.name(),
            items: transaction.items.iter().map(item_view).collect(),
            steps: transaction.steps.iter().map(step_view).collect(),
            refusal: transaction.refusal.as_ref().map(StepRefusalView::from),
        }
    }
}

/// The JSON form of a step that was booked.
#[derive(Debug, Serialize)]
pub struct BookedStepView {
    pub step: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refund_id: Option<String>,
    pub legs: Vec<TransferView>,
}
