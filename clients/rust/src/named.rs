//! Transactions in declared ledgers, whose accounts and kinds of transfer have names.
//!
//! The [crate's example](crate) pays by name.
//!
//! The node resolves the names, and opens the accounts that a step uses for the first time. A named step and its
//! numeric form are the same step, so each is a retry of the other. Amounts are always in minor units.
//!
//! Not here: which names are valid (`docs/reference/ledgers.md`). The library only passes names on.

mod error;
mod item;
mod lists;
mod step;

use jangbu_ledger::{
    Account, AccountId, CreateAccountStatus, RefundItem, Selection, StepRefusal, StepResult, Text, Transaction,
    TransactionLookup,
};
use jangbu_proto::jangbu::v1;
pub use jangbu_proto::statement::{KindAmount, Line, Origin, Statement};

pub use self::{
    error::Error,
    item::{AccountRef, Item, Source, Split},
    lists::{AccountsPage, AccountsQuery, StatementQuery},
    step::{Action, Condition, Step},
};
use crate::{
    Client, ClientError, GroupError, Read, StepError, Steps,
    client::OutgoingStep,
    transactions::{check_group, parse_name},
};

/// A handle for one ledger, whose steps can have names in place of numbers. It is cheap to clone, and inherits the
/// settings of the client that created it.
///
/// The methods behave like those of [`Transactions`](crate::Transactions), where each step and option is described.
#[derive(Clone)]
pub struct NamedLedger {
    client: Client,
    ledger: LedgerRef,
    /// The builder that holds the options of each step, except for those that can have names.
    options: Steps,
    conditions: Vec<Condition>,
    paid_by: Option<AccountRef>,
}

/// A ledger's name or number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LedgerRef {
    Number(u32),
    Name(String),
}

/// A result that may contain a refusal, with the name of the account that caused the refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithName<T> {
    pub value: T,
    /// The account's name. It is `None` if there is no refusal, or if no named account caused it.
    pub account_name: Option<String>,
}

/// The result of opening a named account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    pub id: AccountId,
    /// `created`, or `exists` if the account was already open.
    pub status: CreateAccountStatus,
}

impl Client {
    /// Returns a handle for the ledger with this name or number. An unknown name fails the handle's first call.
    pub fn ledger(&self, ledger: impl Into<LedgerRef>) -> NamedLedger {
        NamedLedger {
            client: self.clone(),
            ledger: ledger.into(),
            options: Steps::new(0),
            conditions: Vec::new(),
            paid_by: None,
        }
    }

    /// Atomically books steps that were built with [`NamedLedger::step`], like [`together`](Self::together).
    pub async fn together_named(&self, steps: impl Into<Vec<Step>>) -> Result<Vec<StepResult>, Error<GroupError>> {
        let steps: Vec<Step> = steps.into();
        let steps_count = steps.len();
        let link = |(index, step): (usize, Step)| step.linked(index + 1 < steps_count);
        let steps: Vec<Step> = steps.into_iter().enumerate().map(link).collect();

        let (_, results) = self.create_named_steps(&steps).await?;
        let account_name = results.iter().find_map(|result| result.account_name.clone());
        let results = results.into_iter().map(|result| result.value).collect();
        check_group(&steps, results).map_err(|error| Error { error, account_name })
    }
}

impl NamedLedger {
    /// Moves the funds for all items immediately and atomically.
    pub async fn pay(&self, transaction_id: &str, items: impl Into<Vec<Item>>) -> Result<StepResult, Error> {
        self.book(transaction_id, Action::Pay { items: items.into() }).await
    }

    /// Reserves the funds for the items, which must not have splits. With a timeout of 0, the hold never expires.
    pub async fn hold(
        &self,
        transaction_id: &str,
        items: impl Into<Vec<Item>>,
        timeout_seconds: u32,
    ) -> Result<StepResult, Error> {
        self.book(transaction_id, Action::Hold { items: items.into(), timeout: timeout_seconds }).await
    }

    /// Posts a hold, and releases any unused amount.
    pub async fn capture(&self, transaction_id: &str, items: Selection<Item>) -> Result<StepResult, Error> {
        self.book(transaction_id, Action::Capture { items }).await
    }

    /// Releases a hold. If no payment or hold has been booked yet, prevents one from ever being booked under this id.
    pub async fn void(&self, transaction_id: &str) -> Result<StepResult, Error> {
        self.book(transaction_id, Action::Void).await
    }

    /// Refunds a payment or capture, in full or in part. Each refund in a transaction requires its own `refund_id`.
    pub async fn refund(
        &self,
        transaction_id: &str,
        refund_id: &str,
        items: Selection<RefundItem>,
    ) -> Result<StepResult, Error> {
        self.book(transaction_id, Action::Refund { refund_id: refund_id.to_owned(), items }).await
    }

    /// Builds a step without sending it, for [`Client::together_named`] or [`Client::create_named_steps`].
    pub fn step(&self, transaction_id: &str, action: Action) -> Result<Step, ClientError> {
        Step::new(self, transaction_id, action)
    }

    /// Returns a transaction with all its steps, or `None` if it hasn't been paid, held or voided.
    pub async fn get(&self, transaction_id: &str) -> Result<Option<Transaction>, ClientError> {
        self.client.get_whole_transaction(&self.ledger, transaction_id).await
    }

    /// Returns one page of a transaction, or its latest refusal, like [`Client::get_transaction`]. For a voided
    /// transaction, the name is that of the account in [`Transaction::refusal`].
    pub async fn get_page(
        &self,
        transaction_id: &str,
        cursor: Option<u64>,
    ) -> Result<Read<WithName<TransactionLookup>>, ClientError> {
        let transaction_id = parse_name("transaction_id", transaction_id)?;
        self.client.get_transaction_page(&self.ledger, &transaction_id, cursor).await
    }

    /// Returns the latest stored refusal of a transaction's payment or hold, unless it has since been booked.
    pub async fn get_refusal(&self, transaction_id: &str) -> Result<Option<WithName<StepRefusal>>, ClientError> {
        let WithName { value, account_name } = self.get_page(transaction_id, None).await?.value;
        match value {
            TransactionLookup::Refused(value) => Ok(Some(WithName { value, account_name })),
            TransactionLookup::Found(_) | TransactionLookup::Absent => Ok(None),
        }
    }

    /// Returns the account with this name. An account that hasn't been opened has zero balances, and the timestamp 0.
    pub async fn account(&self, name: &str) -> Result<Account, ClientError> {
        self.client.get_named_account(&self.named_account(name)).await
    }

    /// Opens the account with this name unless it is open, and waits for a quorum. Steps open their own accounts,
    /// except for those of a `must_exist` kind.
    pub async fn open(&self, name: &str) -> Result<Opened, ClientError> {
        self.client.open_named_account(&self.named_account(name)).await
    }

    /// Returns a clone whose steps use this attempt number instead of 1. Pass the `next_attempt` from a refusal.
    pub fn with_attempt(&self, attempt: u16) -> Self {
        Self { options: self.options.with_attempt(attempt), ..self.clone() }
    }

    /// Returns a clone that sets this reference and memo on every leg.
    pub fn with_text(&self, text: Text) -> Self {
        Self { options: self.options.with_text(text), ..self.clone() }
    }

    /// Returns a clone whose steps use this effective time, in nanoseconds since the Unix epoch.
    pub fn with_effective_at(&self, effective_at: u64) -> Self {
        Self { options: self.options.with_effective_at(effective_at), ..self.clone() }
    }

    /// Returns a clone whose steps are refused unless these conditions, and any added earlier, are met.
    pub fn with_conditions(&self, conditions: impl IntoIterator<Item = Condition>) -> Self {
        let mut ledger = self.clone();
        ledger.conditions.extend(conditions);
        ledger
    }

    /// Returns a clone whose refunds are [paid by](crate::Transactions::with_paid_by) the account with this name or id.
    pub fn with_paid_by(&self, account: impl Into<AccountRef>) -> Self {
        Self { paid_by: Some(account.into()), ..self.clone() }
    }

    /// Returns a clone whose results include the booked [legs](StepResult::legs), and the resulting
    /// [balances](StepResult::balances).
    pub fn with_legs(&self) -> Self {
        Self { options: self.options.with_legs(), ..self.clone() }
    }

    async fn book(&self, transaction_id: &str, action: Action) -> Result<StepResult, Error> {
        let step = self.step(transaction_id, action)?;
        let kind = step.kind();
        let (_, mut results) = self.client.create_named_steps(&[step]).await?;
        let WithName { value: result, account_name } = results.pop().expect("each step has a result");
        match StepError::of(kind, &result) {
            Some(error) => Err(Error { error, account_name }),
            None => Ok(result),
        }
    }

    fn named_account(&self, name: &str) -> v1::NamedAccount {
        let (ledger, ledger_name) = self.ledger.to_wire();
        v1::NamedAccount { ledger, ledger_name, name: name.to_owned() }
    }
}

impl LedgerRef {
    /// Returns the fields `ledger` and `ledger_name` of a message.
    pub(crate) fn to_wire(&self) -> (u32, String) {
        match self {
            Self::Number(number) => (*number, String::new()),
            Self::Name(name) => (0, name.clone()),
        }
    }
}

impl From<u32> for LedgerRef {
    fn from(number: u32) -> Self {
        Self::Number(number)
    }
}

impl From<&str> for LedgerRef {
    fn from(name: &str) -> Self {
        Self::Name(name.to_owned())
    }
}

impl From<&String> for LedgerRef {
    fn from(name: &String) -> Self {
        Self::Name(name.clone())
    }
}

impl From<String> for LedgerRef {
    fn from(name: String) -> Self {
        Self::Name(name)
    }
}

#[cfg(test)]
mod tests;
