//! Books the steps of transactions one by one, and turns each result that needs the caller's attention into an error.
//!
//! Invariants
//! * A lone step that has moved money is never reported as refused.
//! * A lone hold succeeds only if its money is reserved. A hold that isn't captured is never reported as a payment.
//! * Only the caller raises a step's attempt.
//!
//! Not here: retries and batches (`client/steps.rs`), linked steps (`transactions/group.rs`), and the rules
//! (`docs/reference/transactions.md`).

mod booked_earlier;
mod group;
mod steps;

use jangbu_ledger::{
    AccountId, Condition, Item, Name, RefundItem, Selection, Step, StepKind, StepRefusal, StepResult, StepStatus, Text,
    Transaction, TransactionLookup, TransactionState,
};
use jangbu_proto::{Malformed, explain_result, explain_with_name};

pub(crate) use self::group::check_group;
pub use self::{booked_earlier::BookedEarlier, group::GroupError, steps::Steps};
use crate::{Client, ClientError, named::LedgerRef};

/// A handle for the transactions in one ledger. It is cheap to clone, and inherits the settings of the client that
/// created it.
///
/// Every method that books a step waits for a quorum. It is always safe to call the method again with the same
/// arguments, and you should do so after a crash or [`ClientError::OutcomeUnknown`].
///
/// ```no_run
/// use jangbu_client::{AccountId, Amount, Client, Item, ItemAmount, Portion, Selection, Source, Split, StepError};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let [promo, wallet, driver, fees] = [1, 2, 3, 4].map(AccountId);
/// let a_fifth = Portion::Share { numerator: 1, denominator: 5 };
/// let fare = Item {
///     name: "fare".parse()?,
///     amount: ItemAmount::Exactly(Amount(2_000)),
///     code: Some(3),
///     // The promo credit is spent first, and the wallet pays the rest.
///     sources: vec![Source::up_to_balance(promo), Source::new(wallet)],
///     to: Some(driver),
///     splits: vec![Split { account_id: fees, code: 5, portion: a_fifth }],
/// };
///
/// let rides = client.transactions(978);
/// match rides.pay("ride-17", [fare]).await {
///     Ok(_) => println!("paid"),
///     Err(StepError::AlreadyBooked(_)) => println!("booked earlier: {:?}", rides.get("ride-17").await?),
///     Err(StepError::Refused { cause, .. }) => println!("refused: {cause}"),
///     Err(error) => return Err(error.into()),
/// }
///
/// // Later, the rider complains.
/// rides.refund("ride-17", "case-4", Selection::All).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Transactions {
    client: Client,
    steps: Steps,
}

/// The reason why a step didn't complete as requested.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// The ledger's rules refused the step, and this attempt will never be booked.
    ///
    /// To have the step re-evaluated, resend it with `next_attempt` as its [attempt
    /// number](Transactions::with_attempt). To ensure that no attempt of a payment or hold is ever booked,
    /// [void](Transactions::void) the transaction. No attempt can succeed if the cause [is a final
    /// state](StepStatus::is_final_state).
    #[error("{}", describe_refusal(*.status, .refusal.as_deref()))]
    Refused {
        status: StepStatus,
        /// The reason for the refusal. This is usually the same as `status`. If the status is
        /// `attempt_already_refused`, it is the reason for the original refusal.
        ///
        /// If a payment reuses the id of an open hold, the cause is `transaction_held` and there is no next attempt.
        cause: StepStatus,
        /// The stored refusal, with its time and with the item, account and numbers that caused it. It is `None` if the
        /// step conflicts with one that is already booked.
        refusal: Option<Box<StepRefusal>>,
        /// The lowest attempt number that can still be evaluated, or `None` if the refusal is final.
        next_attempt: Option<u16>,
        /// The transaction's state, or `None` if it hasn't been paid, held or voided.
        state: Option<TransactionState>,
    },

    /// The step was already booked by an earlier request with a different body, or it is a hold that has already been
    /// captured. This is not a refusal, so don't ask the payer to pay again. The result contains the amounts that were
    /// booked and the transaction's current state.
    ///
    /// Use [`Transactions::get`] to find out what was paid: the amounts in the result may belong to a hold that was
    /// captured for a smaller amount.
    #[error("{0}")]
    AlreadyBooked(Box<BookedEarlier>),

    /// The transaction of this payment or hold has been voided or has expired. A new payment or hold requires a new id.
    #[error("the transaction is {}, so nothing is paid or reserved", .0.name())]
    HoldEnded(TransactionState),

    /// The call failed without a result. The inner error indicates whether the step may have been booked.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl Client {
    /// Returns a handle for booking and reading the transactions in `ledger`.
    pub fn transactions(&self, ledger: u32) -> Transactions {
        Transactions { client: self.clone(), steps: Steps::new(ledger) }
    }

    /// Reads all pages of a transaction.
    pub(crate) async fn get_whole_transaction(
        &self,
        ledger: &LedgerRef,
        transaction_id: &str,
    ) -> Result<Option<Transaction>, ClientError> {
        let transaction_id = parse_name("transaction_id", transaction_id)?;
        let mut steps = Vec::new();
        let mut cursor = None;
        loop {
            let lookup = self.get_transaction_page(ledger, &transaction_id, cursor).await?.value;
            let page = match lookup.value {
                TransactionLookup::Found(page) => page,
                _ if cursor.is_none() => return Ok(None),
                _ => return Err(ClientError::unavailable("the transaction was not found when reading a later page")),
            };
            steps.extend(page.steps);
            cursor = page.next;
            if cursor.is_none() {
                // A refund may be booked between two pages. Only the sums of the last page cover all the steps.
                return Ok(Some(Transaction { steps, ..page }));
            }
        }
    }
}

impl Transactions {
    /// Moves the funds for all items immediately and atomically.
    pub async fn pay(&self, transaction_id: &str, items: impl Into<Vec<Item>>) -> Result<StepResult, StepError> {
        self.book(self.steps.pay(transaction_id, items)?).await
    }

    /// Reserves the funds for the items, which must not have splits. With a timeout of 0, the hold never expires.
    ///
    /// A repeated hold succeeds only while the funds are reserved. After a capture, it fails with
    /// [`StepError::AlreadyBooked`]. After a void or an expiry, it fails with [`StepError::HoldEnded`].
    pub async fn hold(
        &self,
        transaction_id: &str,
        items: impl Into<Vec<Item>>,
        timeout_seconds: u32,
    ) -> Result<StepResult, StepError> {
        self.book(self.steps.hold(transaction_id, items, timeout_seconds)?).await
    }

    /// Posts a hold, and releases any unused amount. An explicit list of items must include every held item, and may
    /// add new items.
    pub async fn capture(&self, transaction_id: &str, items: Selection<Item>) -> Result<StepResult, StepError> {
        self.book(self.steps.capture(transaction_id, items)?).await
    }

    /// Releases a hold. If no payment or hold has been booked yet, prevents one from ever being booked under this id.
    pub async fn void(&self, transaction_id: &str) -> Result<StepResult, StepError> {
        self.book(self.steps.void(transaction_id)?).await
    }

    /// Refunds a payment or capture, in full or in part. Each refund in a transaction requires its own `refund_id`.
    pub async fn refund(
        &self,
        transaction_id: &str,
        refund_id: &str,
        items: Selection<RefundItem>,
    ) -> Result<StepResult, StepError> {
        self.book(self.steps.refund(transaction_id, refund_id, items)?).await
    }

    /// Returns a transaction with all its steps, or `None` if it hasn't been paid, held or voided. Each page of steps
    /// requires one call to the cluster.
    pub async fn get(&self, transaction_id: &str) -> Result<Option<Transaction>, ClientError> {
        self.client.get_whole_transaction(&LedgerRef::Number(self.steps.ledger), transaction_id).await
    }

    /// Returns the latest stored refusal of a transaction's payment or hold. Returns `None` if there is none, or if the
    /// transaction has since been paid, held or voided. After a void, the refusal is in [`Transaction::refusal`]. The
    /// refusal of a group of linked steps can't be read this way.
    pub async fn get_refusal(&self, transaction_id: &str) -> Result<Option<StepRefusal>, ClientError> {
        let transaction_id = parse_name("transaction_id", transaction_id)?;
        match self.client.get_transaction(self.steps.ledger, &transaction_id, None).await?.value {
            TransactionLookup::Refused(refusal) => Ok(Some(refusal)),
            TransactionLookup::Found(_) | TransactionLookup::Absent => Ok(None),
        }
    }

    /// Returns a clone whose steps use this attempt number instead of 1. Pass the `next_attempt` from a refusal.
    pub fn with_attempt(&self, attempt: u16) -> Self {
        Self { client: self.client.clone(), steps: self.steps.with_attempt(attempt) }
    }

    /// Returns a clone that sets this reference and memo on every leg.
    pub fn with_text(&self, text: Text) -> Self {
        Self { client: self.client.clone(), steps: self.steps.with_text(text) }
    }

    /// Returns a clone whose steps use this effective time for reporting. The time is in nanoseconds since the Unix
    /// epoch, and must be in the past. A hold or void with an effective time fails with
    /// [`ClientError::InvalidRequest`].
    pub fn with_effective_at(&self, effective_at: u64) -> Self {
        Self { client: self.client.clone(), steps: self.steps.with_effective_at(effective_at) }
    }

    /// Returns a clone whose steps are refused unless these conditions, and any added earlier, are met. A void with
    /// conditions, or a step with more than [`CONDITIONS_MAX`](crate::CONDITIONS_MAX) conditions in total, fails with
    /// [`ClientError::InvalidRequest`].
    ///
    /// ```no_run
    /// # use jangbu_client::*;
    /// # async fn pay(euros: Transactions, wallet: AccountId, item: Item) -> Result<(), StepError> {
    /// let keep_minimum = Condition::new(wallet, Requirement::MinBalance(Amount(1_000).into()));
    /// euros.with_conditions([keep_minimum]).pay("order-7", [item]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_conditions(&self, conditions: impl IntoIterator<Item = Condition>) -> Self {
        Self { client: self.client.clone(), steps: self.steps.with_conditions(conditions) }
    }

    /// Returns a clone whose refunds are paid by this account. It pays the refunded amount to each item's `to` account,
    /// which repays the sources, and the splits return nothing. To keep a fee at the payee's expense, specify the `to`
    /// account itself. Other kinds of step ignore this option.
    pub fn with_paid_by(&self, account_id: AccountId) -> Self {
        Self { client: self.client.clone(), steps: self.steps.with_paid_by(account_id) }
    }

    /// Returns a clone whose results include the booked [legs](StepResult::legs), and the resulting
    /// [balances](StepResult::balances). This requires an extra read on the node for each step. Results always include
    /// the [amount of each item](StepResult::items), even without this setting.
    pub fn with_legs(&self) -> Self {
        Self { client: self.client.clone(), steps: self.steps.with_legs() }
    }

    async fn book(&self, step: Step) -> Result<StepResult, StepError> {
        let kind = step.kind();
        let result = self.client.create_steps(&[step]).await?.pop().expect("each step has a result");
        match StepError::of(kind, &result) {
            Some(error) => Err(error),
            None => Ok(result),
        }
    }
}

impl StepError {
    /// Converts `result` into the corresponding error for a lone step of this kind. Returns `None` if it succeeded.
    pub fn of(kind: StepKind, result: &StepResult) -> Option<StepError> {
        let is_captured_hold = kind == StepKind::Hold && result.state == Some(TransactionState::Posted);
        match StepError::in_group(kind, result) {
            None if is_captured_hold => Some(StepError::already_booked(kind, result)),
            error => error,
        }
    }

    /// Converts the result of a group's step. A repeated group succeeds even if its hold has been captured since.
    fn in_group(kind: StepKind, result: &StepResult) -> Option<StepError> {
        // Such a step may be booked, but its group has not succeeded, and never will.
        if result.status == StepStatus::StepAlreadyBooked {
            return Some(StepError::refusal_in(result));
        }
        // The state comes first, because a caller takes `exists` and `AlreadyBooked` for paid or reserved money.
        if matches!(kind, StepKind::Pay | StepKind::Hold)
            && let Some(state @ (TransactionState::Voided | TransactionState::Expired)) = result.state
        {
            return Some(StepError::HoldEnded(state));
        }
        if kind == StepKind::Pay && result.state == Some(TransactionState::Held) {
            return Some(StepError::Refused {
                status: result.status,
                cause: StepStatus::TransactionHeld,
                refusal: None,
                next_attempt: None,
                state: result.state,
            });
        }
        if matches!(result.status, StepStatus::Created | StepStatus::Exists) {
            return None;
        }
        if result.booked {
            return Some(StepError::already_booked(kind, result));
        }
        if let Some(limit) = crate::reason::of_not_admitted(result.status.code()) {
            return Some(StepError::Client(ClientError::at_limit(limit)));
        }
        Some(StepError::refusal_in(result))
    }

    /// Returns the error's message, in which the account that caused a refusal has this name.
    pub(crate) fn describe(&self, account_name: Option<&str>) -> String {
        match (self, account_name) {
            (StepError::Refused { status, refusal: Some(refusal), .. }, Some(name)) => {
                explain_with_name(*status, refusal, name)
            }
            _ => self.to_string(),
        }
    }

    fn already_booked(kind: StepKind, result: &StepResult) -> StepError {
        StepError::AlreadyBooked(Box::new(BookedEarlier { kind, result: result.clone() }))
    }

    fn refusal_in(result: &StepResult) -> StepError {
        let refusal = result.refusal.as_ref();
        StepError::Refused {
            status: result.status,
            cause: refusal.map_or(result.status, |refusal| refusal.cause),
            refusal: refusal.cloned().map(Box::new),
            next_attempt: refusal.and_then(|refusal| refusal.next_attempt()),
            state: result.state,
        }
    }
}

fn describe_refusal(status: StepStatus, refusal: Option<&StepRefusal>) -> String {
    match (refusal, status) {
        (Some(refusal), _) => explain_result(status, refusal),
        (None, StepStatus::ExistsWithDifferentBody) => {
            format!("the id belongs to an open hold, so nothing has been paid ({status}); capture or void the hold")
        }
        (None, StepStatus::StepAlreadyBooked) => {
            format!("another call has already booked part of the group, so the group can never be booked ({status})")
        }
        (None, _) => format!("the ledger's rules refused the step ({status})"),
    }
}

pub(crate) fn parse_name(field: &str, name: &str) -> Result<Name, ClientError> {
    Name::new(name).map_err(|reason| ClientError::InvalidRequest(Malformed::new(field, reason)))
}

#[cfg(test)]
mod tests;
