//! The auditor's own types for transactions: steps, legs, and the answers about them.

use std::{collections::BTreeSet, fmt};

use super::{
    AccountId, Condition, ItemAmount, LegRole, SignedAmount, Source, Split, Text, TransactionState, Transfer,
    transfer_flags,
};

/// The most legs of a step, and the nanoseconds of log time that each step takes.
pub const LEGS_MAX: usize = 64;

/// The lowest id of a leg. A leg's id is this number plus the leg's timestamp.
pub const LEG_IDS: u128 = 0x0000_4A42_4C45_4753 << 64;

/// The id of a transaction or a refund, or the name of an item, by its number. The number 0 is the empty name.
pub type Name = u32;

/// The first bytes of the product's fingerprint of a step. The auditor uses them only as a label, to find the request
/// behind legs or a refusal whose response was lost. To tell a retry from another request, it compares the bodies.
pub type Fingerprint = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionId {
    pub ledger: u32,
    pub name: Name,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StepKind {
    Pay,
    Hold,
    Capture,
    Void,
    Refund(Name),
}

/// The idempotency key of a step. A hold has the key of a payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StepKey(TransactionId, StepKind);

impl fmt::Display for StepKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let StepKey(TransactionId { ledger, name }, kind) = self;
        match kind {
            StepKind::Pay | StepKind::Hold => write!(f, "transaction {name} in ledger {ledger}"),
            StepKind::Capture => write!(f, "the capture of transaction {name} in ledger {ledger}"),
            StepKind::Void => write!(f, "the void of transaction {name} in ledger {ledger}"),
            StepKind::Refund(id) => write!(f, "refund {id} of transaction {name} in ledger {ledger}"),
        }
    }
}

impl TransactionId {
    /// Returns the key of this transaction's step of a kind. A payment and a hold share one key.
    pub fn key(self, kind: StepKind) -> StepKey {
        match kind {
            StepKind::Hold => StepKey(self, StepKind::Pay),
            _ => StepKey(self, kind),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub transaction: TransactionId,
    pub attempt: u32,
    pub body: Body,
    pub fingerprint: Fingerprint,
    /// The conditions are not part of the body, so a retry may have others.
    pub conditions: Vec<Condition>,
    /// Whether the next step of the request belongs to the same group.
    pub linked: bool,
    /// The fingerprint of the step's group. A lone step has none.
    pub group_fingerprint: Option<Fingerprint>,
    /// Whether the result should contain the legs. This is not part of the body, so a retry may differ in it.
    pub include_legs: bool,
}

impl Step {
    pub fn kind(&self) -> StepKind {
        match self.body.action {
            Action::Pay(_) => StepKind::Pay,
            Action::Hold { .. } => StepKind::Hold,
            Action::Capture(_) | Action::CaptureAll => StepKind::Capture,
            Action::Void => StepKind::Void,
            Action::Refund { id, .. } | Action::RefundAll { id } => StepKind::Refund(id),
        }
    }

    pub fn key(&self) -> StepKey {
        self.transaction.key(self.kind())
    }

    /// Returns the fingerprint that a refusal of this step, or of its group, has.
    pub fn refusal_fingerprint(&self) -> Fingerprint {
        self.group_fingerprint.unwrap_or(self.fingerprint)
    }

    /// Returns the same step outside any group.
    pub fn alone(&self) -> Step {
        Step { linked: false, group_fingerprint: None, ..self.clone() }
    }
}

/// The idempotency key of a group is the set of its members' keys.
pub type GroupKey = BTreeSet<StepKey>;

pub fn group_key(members: &[Step]) -> GroupKey {
    members.iter().map(Step::key).collect()
}

/// Splits a request into its groups. A lone step counts as a group with one member.
pub fn groups_of(steps: &[Step]) -> impl Iterator<Item = &[Step]> {
    steps.split_inclusive(|step| !step.linked)
}

/// Returns the nanoseconds of log time that these steps take.
pub fn steps_time_ns(steps: &[Step]) -> u64 {
    (steps.len() * LEGS_MAX) as u64
}

/// What a step asks for. A retry has the same body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Body {
    pub action: Action,
    pub effective_at: Option<u64>,
    /// The account that pays for a refund.
    pub paid_by: Option<u128>,
    pub text: Text,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Pay(Vec<Item>),
    Hold { items: Vec<Item>, timeout: u32 },
    Capture(Vec<Item>),
    CaptureAll,
    Void,
    Refund { id: Name, items: Vec<(Name, ItemAmount)> },
    RefundAll { id: Name },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub name: Name,
    pub amount: ItemAmount,
    pub code: Option<u16>,
    pub to: Option<AccountId>,
    pub sources: Vec<Source>,
    pub splits: Vec<Split>,
}

impl Item {
    /// Creates the item of a capture that takes everything but its amount from the hold.
    pub fn held(name: Name, amount: ItemAmount) -> Item {
        Item { name, amount, code: None, to: None, sources: Vec::new(), splits: Vec::new() }
    }
}

/// A transfer's place in its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leg {
    pub transaction: TransactionId,
    pub step: StepKind,
    pub item: Name,
    pub role: LegRole,
    pub index: u8,
    pub count: u8,
    pub effective_at: u64,
    /// Only the first leg of a step has the fingerprint.
    pub fingerprint: Option<Fingerprint>,
}

impl Leg {
    pub fn key(&self) -> StepKey {
        self.transaction.key(self.step)
    }
}

/// The legs of one item of a payment, a hold or a capture, without the held legs that a capture has voided.
#[derive(Debug, Clone)]
pub struct BookedItem {
    pub name: Name,
    pub sources: Vec<Transfer>,
    pub splits: Vec<Transfer>,
}

impl BookedItem {
    /// Groups the legs of one step by their items, in the order of booking.
    pub fn list(legs: &[Transfer]) -> Vec<BookedItem> {
        let mut items: Vec<BookedItem> = Vec::new();
        for transfer in legs {
            let leg = transfer.leg.expect("a step books only legs");
            let begins_item = items.last().is_none_or(|item| item.name != leg.item);
            if begins_item {
                items.push(BookedItem { name: leg.item, sources: Vec::new(), splits: Vec::new() });
            }
            let item = items.last_mut().expect("the leg's item is listed");
            match leg.role {
                LegRole::Source if transfer.flags & transfer_flags::VOID != 0 => {}
                LegRole::Source => item.sources.push(*transfer),
                LegRole::Split => item.splits.push(*transfer),
            }
        }
        items
    }

    pub fn amount(&self) -> u128 {
        self.sources.iter().map(|source| source.amount).sum()
    }
}

/// The reason why a step is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cause {
    pub status: u32,
    pub item: Option<Name>,
    pub account_id: Option<u128>,
    pub breach: Option<Breach>,
}

/// The limit that a refused step would have crossed, and the account's value before and after the step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Breach {
    pub limit: SignedAmount,
    /// For a member of a group, this is the value before the whole group.
    pub before: SignedAmount,
    pub after: SignedAmount,
}

impl Cause {
    pub fn of_step(status: u32) -> Cause {
        Cause { status, item: None, account_id: None, breach: None }
    }

    pub fn of_item(status: u32, item: Name) -> Cause {
        Cause { item: Some(item), ..Cause::of_step(status) }
    }

    pub fn of_account(status: u32, item: Name, account_id: u128) -> Cause {
        Cause { account_id: Some(account_id), ..Cause::of_item(status, item) }
    }
}

/// A stored refusal. Its timestamp is the first nanosecond of the step or group that stored it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    Attempt {
        attempt: u32,
        fingerprint: Fingerprint,
        cause: Cause,
        timestamp: u64,
        /// The position of the refused member in the group that gets this answer. A lone step has none.
        step_index: Option<u8>,
    },
    /// A void came first, so no attempt of the payment or hold can succeed.
    Final { cause: Cause, timestamp: u64 },
}

/// The response to one step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepResult {
    pub status: u32,
    pub state: Option<TransactionState>,
    pub refusal: Option<Refusal>,
    /// Whether the step's key has legs, from this request or an earlier one.
    pub booked: bool,
    pub items: Vec<BookedAmount>,
    pub legs: Vec<Transfer>,
}

impl StepResult {
    /// Creates the full result of a step whose key has these legs, which may be none.
    pub fn new(status: u32, state: Option<TransactionState>, refusal: Option<Refusal>, legs: Vec<Transfer>) -> Self {
        StepResult { status, state, refusal, booked: !legs.is_empty(), items: BookedAmount::list(&legs), legs }
    }
}

/// The amount of one item that a step has paid, held, captured, released or refunded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BookedAmount {
    pub name: Name,
    pub amount: u128,
}

impl BookedAmount {
    /// Returns the amount of each item in the legs of one step, in the order of booking.
    fn list(legs: &[Transfer]) -> Vec<BookedAmount> {
        let mut amounts = Vec::new();
        for item in BookedItem::list(legs) {
            // A void reports what it has released. A capture reports only what it has posted.
            let is_release = |leg: Leg| leg.step == StepKind::Void && leg.item == item.name;
            let releases = legs.iter().filter(|transfer| transfer.leg.is_some_and(is_release));
            let released: u128 = releases.map(|transfer| transfer.amount).sum();
            amounts.push(BookedAmount { name: item.name, amount: item.amount() + released });
        }
        amounts
    }
}

/// What a ledger has under a transaction's id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionLookup {
    Found { state: TransactionState, items: Vec<ItemTotal>, steps: Vec<(StepKind, Vec<Transfer>)> },
    Refused(Refusal),
    Absent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ItemTotal {
    pub name: Name,
    pub amount: u128,
    pub refunded: u128,
}
