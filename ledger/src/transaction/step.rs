//! A step of a transaction, as an application sends it.
//!
//! Not here: which values are allowed (`validation.rs`), and how a step is encoded and hashed (`encoding.rs`).

use alloc::vec::Vec;

use super::{Condition, LEGS_MAX, Name, StepKey, StepKind};
use crate::{AccountId, Amount, Text};

/// One request of a transaction: its payment, hold, capture or void, or one of its refunds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The ledger of the transaction, and of all its accounts. It must not be zero.
    pub ledger: u32,
    /// The application's id for the transaction, which is unique within the ledger.
    pub transaction_id: Name,
    pub action: Action,
    /// The number of the attempt, from 1. A retry keeps the number. To have a refused step decided again, send the
    /// refusal's [`next_attempt`](crate::StepRefusal::next_attempt).
    pub attempt: u16,
    /// The past time at which a payment, capture or refund counts in reports, in nanoseconds since the Unix epoch. The
    /// default is the timestamp of the step's first leg.
    pub effective_at: Option<u64>,
    /// The account that pays for a refund. It pays each item's `to` the refunded amount, unless it is that account, and
    /// the splits return nothing. Other steps can't have it.
    pub paid_by: Option<AccountId>,
    /// The reference and the memo that each leg gets.
    pub text: Text,
    /// Up to [`CONDITIONS_MAX`](crate::CONDITIONS_MAX) requirements on accounts. A void can't have any. Conditions are
    /// not part of the fingerprint, so a retry gets the stored result whatever its conditions are.
    pub conditions: Vec<Condition>,
    /// Whether the next step of the request is in the same [group](crate::StepGroup), which is booked all or none.
    pub linked: bool,
    /// Whether the step's result includes its legs. This is not part of the log entry or of the fingerprint, so a retry
    /// may change it, and the members of a group may differ in it.
    pub include_legs: bool,
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Moves the items' money at once.
    Pay { items: Vec<Item> },
    /// Reserves the items' money for `timeout` seconds, or without a limit if that is zero. No item may have splits.
    Hold { items: Vec<Item>, timeout: u32 },
    /// Posts a hold. A list must name every held item, and may add new items.
    Capture { items: Selection<Item> },
    /// Releases a hold. If no payment or hold is booked yet, makes sure that none ever will be.
    Void,
    /// Returns money of a payment or a capture. The refund's id is unique within the transaction.
    Refund { refund_id: Name, items: Selection<RefundItem> },
}

/// The items that a capture or a refund applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection<T> {
    /// A capture posts all that is held, and a refund returns all that isn't refunded yet.
    All,
    Listed(Vec<T>),
}

/// A part of a payment that can be refunded alone. The sources pay `to`, which pays the splits and keeps the rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The name is unique within the step, and may be empty.
    pub name: Name,
    pub amount: ItemAmount,
    /// The code of the legs from the sources. Only the capture of a held item may leave it out.
    pub code: Option<u16>,
    /// The account that the sources pay. Only the capture of a held item may leave it out.
    pub to: Option<AccountId>,
    /// The accounts that pay, in order. In the capture of a held item, they pay only what exceeds the hold.
    pub sources: Vec<Source>,
    pub splits: Vec<Split>,
}

/// The amount of an item, in the ledger's smallest unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemAmount {
    Exactly(Amount),
    /// All that is held for the item, and all that its sources can give. In a refund, all that isn't refunded yet.
    All,
}

/// An account that pays for an item. It gives what the sources before it have left unpaid, within its bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    pub account_id: AccountId,
    /// The most that the account gives.
    pub max: Option<Amount>,
    /// Whether the account gives at most its available balance: posted credits less posted and pending debits.
    pub up_to_balance: bool,
}

/// An account that gets a part of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    pub account_id: AccountId,
    /// The code of the split's leg. It must not be zero.
    pub code: u16,
    pub portion: Portion,
}

/// How much of an item a split gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Portion {
    Amount(Amount),
    /// A fraction of the item's amount, from 0 to 1. The product is rounded down.
    Share {
        numerator: u64,
        denominator: u64,
    },
    /// What the other splits leave. Only the last split may take it.
    Rest,
}

/// How much of one item a refund returns. An item with an amount of zero is skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefundItem {
    pub name: Name,
    pub amount: ItemAmount,
}

impl Step {
    /// Creates the first attempt of a step, without text or conditions, that is effective when it is booked.
    pub fn new(ledger: u32, transaction_id: Name, action: Action) -> Step {
        Step {
            ledger,
            transaction_id,
            action,
            attempt: 1,
            effective_at: None,
            paid_by: None,
            text: Text::NONE,
            conditions: Vec::new(),
            linked: false,
            include_legs: false,
        }
    }

    pub fn kind(&self) -> StepKind {
        match self.action {
            Action::Pay { .. } => StepKind::Pay,
            Action::Hold { .. } => StepKind::Hold,
            Action::Capture { .. } => StepKind::Capture,
            Action::Void => StepKind::Void,
            Action::Refund { .. } => StepKind::Refund,
        }
    }

    /// Returns the id of a refund, or the empty name for any other step.
    pub fn refund_id(&self) -> Name {
        match &self.action {
            Action::Refund { refund_id, .. } => refund_id.clone(),
            _ => Name::EMPTY,
        }
    }

    pub fn key(&self) -> StepKey {
        StepKey::new(self.ledger, self.transaction_id.clone(), self.kind(), self.refund_id())
    }

    /// Returns the items that a payment, hold or capture lists. Other steps have none.
    pub fn items(&self) -> &[Item] {
        match &self.action {
            Action::Pay { items } | Action::Hold { items, .. } => items,
            Action::Capture { items: Selection::Listed(items) } => items,
            Action::Capture { items: Selection::All } | Action::Void | Action::Refund { .. } => &[],
        }
    }

    /// Returns whether any item names a source. A capture without sources moves only money that is held.
    pub fn has_sources(&self) -> bool {
        self.items().iter().any(|item| !item.sources.is_empty())
    }

    /// Returns the number of sources and splits in all items. Each of them books at most one leg.
    pub fn declared_legs_count(&self) -> usize {
        self.items().iter().map(|item| item.sources.len() + item.splits.len()).sum()
    }

    /// Returns the most legs that the step can book, as far as the step alone shows.
    pub fn legs_count_max(&self) -> usize {
        match self.kind() {
            StepKind::Pay | StepKind::Hold => self.declared_legs_count(),
            StepKind::Capture | StepKind::Void | StepKind::Refund => LEGS_MAX,
        }
    }
}

impl Source {
    /// Creates a source that gives all that is still unpaid. The step is refused if that exceeds the account's limit.
    pub fn new(account_id: AccountId) -> Source {
        Source { account_id, max: None, up_to_balance: false }
    }

    /// Creates a source that gives what it has available, and leaves the rest to the next source.
    pub fn up_to_balance(account_id: AccountId) -> Source {
        Source { account_id, max: None, up_to_balance: true }
    }
}
