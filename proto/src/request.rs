//! A client's request to create accounts, transfers or steps of transactions: its packed bytes, and a summary for
//! authorisation and admission.
//!
//! The summary is made once, when the request arrives, so that no later step has to decode the records again.

use std::collections::BTreeMap;

use jangbu_ledger::{Account, AccountFlags, Action, Author, Step, Transfer, TransferFlags};

use crate::{
    Malformed,
    batch::{self, Operation, Packed, RECORD_BYTES, RequestView},
    identity::{Role, Roles},
};

/// What a capture or a void weighs beside its declared legs: the lookup of its hold, and a few posts or voids.
/// [`PackedRequest::weigh_hold`] adds the further legs of a large hold.
const HOLD_ENDING_WEIGHT: usize = 4;

/// What a hold weighs beside its legs. If a hold were much lighter than its capture, an overloaded node would admit
/// holds faster than it could capture them.
const HOLD_WEIGHT: usize = HOLD_ENDING_WEIGHT;

/// A request whose lengths and texts were checked, with the summary of its events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackedRequest {
    /// The caller's authenticated name. No client's message has it: the node sets it when it admits the request.
    pub author: Author,
    pub operation: Operation,
    /// The number of events, from 1 to [`EVENTS_MAX`](batch::EVENTS_MAX). A step counts as one event.
    pub events_count: u32,
    pub packed: Packed,
    /// The roles that the request needs: for each event, the weakest role that may send it.
    pub roles: Roles,
    /// The priority of the request's least urgent event.
    pub priority: Priority,
    pub ledgers: RequestLedgers,
    /// The number of events that count against a quota: accounts, and pending transfers with a timeout. Here and in
    /// `pendings_count`, each source of a hold counts as a pending transfer.
    pub counted_count: u32,
    /// The number of pending transfers, with or without a timeout. Each needs disk space for its post, void or expiry.
    pub pendings_count: u32,
    /// The most records that the request can create: one for each account or transfer, or its steps' legs. It bounds
    /// the size of a log entry.
    pub records_count_max: u32,
    /// The request's estimated cost, in transfers. Admission counts it.
    pub weight: u32,
}

/// Which requests are admitted first under overload. Lower is sooner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Posts and voids come first, because their money is already held. So do freezes, which can't wait.
    PostOrVoid = 0,
    /// New transfers and accounts come next.
    Start = 1,
    /// Imports of past records come last.
    Import = 2,
}

impl Priority {
    pub const ALL: [Priority; 3] = [Priority::PostOrVoid, Priority::Start, Priority::Import];

    pub fn name(self) -> &'static str {
        match self {
            Self::PostOrVoid => "finish",
            Self::Start => "start",
            Self::Import => "import",
        }
    }

    fn of_account(account: &Account) -> Self {
        if account.flags.contains(AccountFlags::IMPORTED) { Self::Import } else { Self::Start }
    }

    fn of_transfer(transfer: &Transfer) -> Self {
        if transfer.flags.contains(TransferFlags::IMPORTED) {
            Self::Import
        } else if transfer.flags.intersects(TransferFlags::RESOLVING.with(TransferFlags::FREEZING)) {
            Self::PostOrVoid
        } else {
            Self::Start
        }
    }

    /// Returns the priority of a request that has only this step.
    pub fn of_step(step: &Step) -> Self {
        // A capture with sources may draw money that isn't held. Each new item has sources.
        match step.action {
            Action::Capture { .. } | Action::Void if !step.has_sources() => Self::PostOrVoid,
            _ => Self::Start,
        }
    }
}

/// The ledgers that a request's events name. Nearly all requests name one ledger, which takes no allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestLedgers {
    first: u32,
    /// The index of the first event of each further ledger.
    others: BTreeMap<u32, u32>,
}

impl RequestLedgers {
    /// Returns the ledger of the first event.
    pub fn first(&self) -> u32 {
        self.first
    }

    /// Iterates over the ledgers, each once.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        std::iter::once(self.first).chain(self.others.keys().copied())
    }

    /// Returns the index and the ledger of the first event whose ledger isn't `allowed`. A post, void or refund that
    /// inherits its ledger has ledger 0 here.
    pub fn first_outside(&self, allowed: impl Fn(u32) -> bool) -> Option<(u32, u32)> {
        let others = self.others.iter().map(|(ledger, index)| (*index, *ledger));
        std::iter::once((0, self.first)).chain(others).filter(|(_, ledger)| !allowed(*ledger)).min()
    }
}

impl PackedRequest {
    /// Fails unless `packed` holds 1 to [`EVENTS_MAX`](batch::EVENTS_MAX) whole records and valid texts, or else the
    /// steps of a valid request.
    pub fn new(operation: Operation, packed: Packed) -> Result<Self, Malformed> {
        if operation == Operation::CreateSteps {
            return Ok(summarize_steps(&packed.decode_steps()?, packed));
        }
        let events_count = batch::events_count(packed.records.len())?;
        packed.check()?;
        Ok(RequestView::of_records(operation, events_count, packed).into())
    }

    /// Packs the steps of transactions. Fails, naming the field, unless they are [valid](Step::validate_request).
    pub fn of_steps(steps: &[Step]) -> Result<Self, Malformed> {
        Ok(summarize_steps(steps, Packed::of_steps(steps)?))
    }

    /// Returns the size of the request in the body of a log entry.
    pub fn bytes_in_body(&self) -> usize {
        batch::BatchBuilder::bytes_of(self.author.as_str().len() + self.packed.bytes())
    }

    /// Corrects the weight for one capture or void of the request, whose hold has this many legs.
    pub fn weigh_hold(&mut self, legs_count: usize) {
        self.weight += legs_count.saturating_sub(HOLD_ENDING_WEIGHT) as u32;
    }

    /// Decodes the request's steps again, for the rare request that meets a limit. A request of records has none.
    pub fn steps(&self) -> Vec<Step> {
        match self.operation {
            Operation::CreateAccounts | Operation::CreateTransfers => Vec::new(),
            Operation::CreateSteps => self.packed.decode_steps().expect("the steps were checked when they arrived"),
        }
    }
}

impl From<RequestView> for PackedRequest {
    fn from(request: RequestView) -> Self {
        match request.operation {
            Operation::CreateAccounts => summarize(request, EventSummary::of_account),
            Operation::CreateTransfers => summarize(request, EventSummary::of_transfer),
            Operation::CreateSteps => {
                let summary = summarize_steps(&request.steps, request.packed);
                PackedRequest { author: request.author, ..summary }
            }
        }
    }
}

/// What authorisation and admission need to know of one event.
///
/// Its constructors are inlined, so that only the fields that they use are decoded.
struct EventSummary {
    role: Role,
    priority: Priority,
    ledger: u32,
    counts_against_quota: bool,
    is_pending: bool,
}

impl EventSummary {
    #[inline(always)]
    fn of_account(record: &[u8; RECORD_BYTES]) -> Self {
        let account = Account::decode(record);
        Self {
            role: Role::Writer,
            priority: Priority::of_account(&account),
            ledger: account.ledger,
            counts_against_quota: true,
            is_pending: false,
        }
    }

    #[inline(always)]
    fn of_transfer(record: &[u8; RECORD_BYTES]) -> Self {
        let transfer = Transfer::decode(record);
        Self {
            role: Role::weakest_for(transfer.flags),
            priority: Priority::of_transfer(&transfer),
            ledger: transfer.ledger,
            counts_against_quota: transfer.is_pending_with_timeout(),
            is_pending: transfer.flags.contains(TransferFlags::PENDING),
        }
    }
}

/// Returns the request with the summary of all its events, which takes one pass over its records.
fn summarize(request: RequestView, summarize_event: impl Fn(&[u8; RECORD_BYTES]) -> EventSummary) -> PackedRequest {
    let RequestView { author, operation, events_count, packed, .. } = request;
    let mut roles = Roles::NONE;
    let mut priority = Priority::PostOrVoid;
    let mut counted_count = 0;
    let mut pendings_count = 0;
    let mut first_ledger = None;
    let mut other_ledgers = BTreeMap::new();

    let (records, _) = packed.records.as_chunks::<RECORD_BYTES>();
    for (index, record) in records.iter().enumerate() {
        let event = summarize_event(record);
        roles = roles.with(event.role);
        priority = priority.max(event.priority);
        counted_count += u32::from(event.counts_against_quota);
        pendings_count += u32::from(event.is_pending);

        let first = *first_ledger.get_or_insert(event.ledger);
        if event.ledger != first {
            other_ledgers.entry(event.ledger).or_insert(index as u32);
        }
    }

    let first = first_ledger.expect("a request has at least one event");
    let ledgers = RequestLedgers { first, others: other_ledgers };
    PackedRequest {
        author,
        operation,
        events_count,
        packed,
        roles,
        priority,
        ledgers,
        counted_count,
        pendings_count,
        records_count_max: events_count,
        weight: events_count,
    }
}

/// Returns the request of these valid steps, whose bytes are `packed`, with its summary.
fn summarize_steps(steps: &[Step], packed: Packed) -> PackedRequest {
    let mut request = PackedRequest {
        author: Author::NONE,
        operation: Operation::CreateSteps,
        events_count: steps.len() as u32,
        packed,
        roles: Roles::NONE.with(Role::Writer),
        priority: Priority::PostOrVoid,
        ledgers: RequestLedgers { first: steps[0].ledger, others: BTreeMap::new() },
        counted_count: 0,
        pendings_count: 0,
        records_count_max: 0,
        weight: 0,
    };
    for (index, step) in (0..).zip(steps) {
        let legs_count = step.legs_count_max() as u32;
        request.records_count_max += legs_count;
        request.weight += weight_of(step) as u32;
        request.priority = request.priority.max(Priority::of_step(step));
        if let Action::Hold { timeout, .. } = step.action {
            request.pendings_count += legs_count;
            if timeout != 0 {
                request.counted_count += legs_count;
            }
        }
        if step.ledger != request.ledgers.first {
            request.ledgers.others.entry(step.ledger).or_insert(index);
        }
    }
    request
}

/// Returns a step's estimated cost, in transfers. A refund counts as the worst case, because it can be repeated.
fn weight_of(step: &Step) -> usize {
    let legs_weight = match step.action {
        Action::Capture { .. } | Action::Void => step.declared_legs_count() + HOLD_ENDING_WEIGHT,
        Action::Hold { .. } => step.legs_count_max() + HOLD_WEIGHT,
        Action::Pay { .. } | Action::Refund { .. } => step.legs_count_max(),
    };
    legs_weight + step.conditions.len()
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::{AccountId, Item, ItemAmount, Name, Selection, Source};

    use super::*;

    fn step(ledger: u32, action: Action) -> Step {
        Step::new(ledger, "ride-17".parse().unwrap(), action)
    }

    /// Returns one item with this many sources.
    fn items(sources_count: usize) -> Vec<Item> {
        let sources = vec![Source::up_to_balance(AccountId(1)); sources_count];
        let to = Some(AccountId(2));
        vec![Item { name: Name::EMPTY, amount: ItemAmount::All, code: Some(1), to, sources, splits: Vec::new() }]
    }

    #[test]
    fn steps_weigh_as_their_legs_and_holds_count_their_sources() {
        let steps = [
            step(700, Action::Pay { items: items(1) }),
            step(700, Action::Hold { items: items(2), timeout: 60 }),
            step(710, Action::Hold { items: items(4), timeout: 0 }),
            step(710, Action::Void),
        ];
        let request = PackedRequest::of_steps(&steps).unwrap();
        assert_eq!((request.events_count, request.records_count_max), (4, 1 + 2 + 4 + 64));
        assert_eq!(request.weight, 1 + (2 + 4) + (4 + 4) + 4);
        assert_eq!((request.counted_count, request.pendings_count), (2, 2 + 4));
        assert_eq!(request.roles.to_string(), "writer");
        assert_eq!(request.ledgers.first_outside(|ledger| ledger == 700), Some((2, 710)));
        assert_eq!(request.steps(), steps);
    }

    #[test]
    fn only_steps_that_draw_no_new_money_come_first() {
        let priority = |step| PackedRequest::of_steps(&[step]).unwrap().priority;
        let capture = |sources_count| step(1, Action::Capture { items: Selection::Listed(items(sources_count)) });
        let refund = Action::Refund { refund_id: "case-4".parse().unwrap(), items: Selection::All };
        assert_eq!(priority(step(1, Action::Void)), Priority::PostOrVoid);
        assert_eq!(priority(capture(0)), Priority::PostOrVoid);
        assert_eq!(priority(capture(1)), Priority::Start);
        assert_eq!(priority(step(1, refund)), Priority::Start);
    }

    fn request(transfers: &[(TransferFlags, u32)]) -> PackedRequest {
        let transfer = |&(flags, ledger)| Transfer { flags, ledger, ..Transfer::default() };
        let packed = Packed::of_transfers(&Vec::from_iter(transfers.iter().map(transfer)));
        PackedRequest::new(Operation::CreateTransfers, packed).expect("the records are whole")
    }

    #[test]
    fn a_request_needs_a_role_for_each_of_its_events() {
        use TransferFlags as Flags;
        let roles = |flags: &[Flags]| request(&Vec::from_iter(flags.iter().map(|flags| (*flags, 1)))).roles.to_string();
        assert_eq!(roles(&[Flags::NONE, Flags::REFUND]), "writer");
        assert_eq!(roles(&[Flags::FREEZING, Flags::UNFREEZING.with(Flags::LINKED)]), "freezer");
        assert_eq!(roles(&[Flags::FREEZING.with(Flags::SETTING_LIMIT), Flags::PENDING]), "writer+account-admin");
    }

    #[test]
    fn a_request_has_the_last_of_its_events_priorities() {
        use TransferFlags as Flags;
        let priority = |flags: &[Flags]| request(&flags.iter().map(|flags| (*flags, 1)).collect::<Vec<_>>()).priority;
        assert_eq!(priority(&[Flags::POST_PENDING_TRANSFER, Flags::VOID_PENDING_TRANSFER]), Priority::PostOrVoid);
        assert_eq!(priority(&[Flags::FREEZING]), Priority::PostOrVoid);
        assert_eq!(priority(&[Flags::POST_PENDING_TRANSFER, Flags::PENDING]), Priority::Start);
        assert_eq!(priority(&[Flags::IMPORTED, Flags::NONE, Flags::POST_PENDING_TRANSFER]), Priority::Import);
    }

    #[test]
    fn the_first_event_outside_the_allowed_ledgers_is_found() {
        let ledgers = request(&[700, 720, 700, 710, 720].map(|ledger| (TransferFlags::NONE, ledger))).ledgers;
        assert_eq!(ledgers.first_outside(|ledger| ledger >= 700), None);
        assert_eq!(ledgers.first_outside(|ledger| ledger == 700), Some((1, 720)));
        assert_eq!(ledgers.first_outside(|ledger| ledger != 710), Some((3, 710)));
        assert_eq!(ledgers.first_outside(|_| false), Some((0, 700)));
    }
}
