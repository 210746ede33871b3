//! Selects which events (accounts or transfers) of a request to refuse because of a quota or low disk space, so that
//! the other events can still be proposed. This module doesn't perform I/O.
//!
//! The events use up the remaining quota, called *room*, in request order. A refused event is replaced by a blank
//! record, which the ledger's rules reject without storing anything. This way, the other events keep their positions
//! and timestamps. In the reply, the blank record's status is replaced by the reason for the refusal.
//!
//! An event counts against the ledger that it names. A client can't evade a quota by naming the wrong ledger, because
//! the rules reject a transfer whose accounts are in another ledger.
//!
//! A *chain* is a sequence of linked events, which succeed or fail together. An id is *burnt* if a transfer with that
//! id has failed, and the id can never be used again. An id is *used* if it is burnt, or belongs to an existing account
//! or transfer. The id of another ledger's named account counts as unused.
//!
//! Invariants
//! * An event whose id is used is never refused.
//! * A chain is refused as a whole, and a refused chain doesn't use up any room.
//! * The exception is a chain that contains a used id. The ledger's rules end such a chain at that id, so the chain
//!   can't create anything. Only the events before the first used id are checked, and only those events can be refused.
//! * A post, void or refund is refused if the transfer that it names was refused earlier in this request. It would
//!   otherwise fail and burn its id.
//! * While disk space is low, a post or void is also refused if its pending transfer doesn't exist, and a post is
//!   refused if either account is closed. These events would fail and burn their ids, and storing a burnt id takes disk
//!   space.
//! * Once an imported event is refused, all later new events in the request are refused too. Imported timestamps must
//!   increase, so admitting a later event would make it impossible to retry the refused one.
//! * In all other cases, a post or void is refused only if another event in its chain is refused.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use jangbu_ledger::{
    Account, AccountFlags, CreateTransferStatus as Status, StepOutcome, StepStatus, Transfer, TransferFlags, Usage,
};
use jangbu_proto::{
    batch::{EventResult, Operation, Packed, Replies, RepliesBuilder, ReplyView},
    cluster::v1::Resource,
    reason,
    request::PackedRequest,
};
use jangbu_raft_store::control::Quotas;

use super::{is_new, left, resource_of};

/// The ids that are used. The value is true if the account or transfer exists, and false if the id is burnt.
pub(super) type UsedIds = BTreeMap<u128, bool>;

/// What the selection needs of an account or a transfer.
pub(super) struct Event {
    pub(super) id: u128,
    /// The pending transfer that the event names, if it is a post or void.
    pub(super) pending_id: Option<u128>,
    /// The original transfer that the event names, if it is a refund.
    original_id: Option<u128>,
    is_post: bool,
    pub(super) ledger: u32,
    is_counted: bool,
    is_linked: bool,
    is_imported: bool,
}

impl Event {
    pub(super) fn all_of(request: &PackedRequest) -> Vec<Event> {
        match request.operation {
            Operation::CreateAccounts => request.packed.accounts().map(Event::of_account).collect(),
            Operation::CreateTransfers => request.packed.transfers().map(Event::of_transfer).collect(),
            Operation::CreateSteps => unreachable!("steps have a selection of their own"),
        }
    }

    fn of_account(account: Account) -> Event {
        Event {
            id: account.id.0,
            pending_id: None,
            original_id: None,
            is_post: false,
            ledger: account.ledger,
            is_counted: true,
            is_linked: account.flags.contains(AccountFlags::LINKED),
            is_imported: account.flags.contains(AccountFlags::IMPORTED),
        }
    }

    fn of_transfer(transfer: Transfer) -> Event {
        Event {
            id: transfer.id.0,
            pending_id: transfer.flags.intersects(TransferFlags::RESOLVING).then_some(transfer.pending_id.0),
            original_id: transfer.original_id().map(|id| id.0),
            is_post: transfer.flags.contains(TransferFlags::POST_PENDING_TRANSFER),
            ledger: transfer.ledger,
            is_counted: transfer.is_pending_with_timeout(),
            is_linked: transfer.flags.contains(TransferFlags::LINKED),
            is_imported: transfer.flags.contains(TransferFlags::IMPORTED),
        }
    }
}

/// Why an event is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    /// The quota of a resource in one ledger. Without a ledger, it is the quota of the whole cluster.
    Quota(Resource, Option<u32>),
    DiskSpace,
    /// The limit on the authors of the caller's OIDC provider.
    Authors,
}

impl Limit {
    pub(super) fn reason(self) -> &'static str {
        match self {
            Limit::Quota(..) | Limit::Authors => reason::QUOTA_EXCEEDED,
            Limit::DiskSpace => reason::LOW_DISK_SPACE,
        }
    }

    fn status(self) -> Status {
        match self {
            Limit::Quota(..) | Limit::Authors => Status::QuotaExceeded,
            Limit::DiskSpace => Status::LowDiskSpace,
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Limit::Quota(resource, ledger) => {
                let scope = ledger.map_or("the cluster".to_owned(), |ledger| format!("ledger {ledger}"));
                let resource = resource.name();
                write!(f, "{scope} has reached its quota of {resource}; an operator can raise it: jangbu quota set")
            }
            Limit::DiskSpace => f.write_str("no quorum of nodes has disk space left; an operator must add disk space"),
            Limit::Authors => f.write_str(
                "the caller is a new subject, and its OIDC provider has reached the author limit; an operator can \
                 raise the oidc.authors_max setting",
            ),
        }
    }
}

/// The disk space that a quorum has for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disk {
    HasSpace,
    /// The request may only end pending transfers and holds. Its captures may have this many splits together.
    Low {
        splits_left: u64,
    },
}

/// What a request may still create.
#[derive(Clone)]
pub(super) struct Room {
    resource: Resource,
    pub(super) disk: Disk,
    /// Whether the caller is a new subject beyond its provider's limit of authors, and so may only end holds.
    pub(super) is_author_over_limit: bool,
    /// The ledger of each pending transfer that the request names and that has a closed account, by the transfer's id.
    /// It is filled only while disk space is low.
    pub(super) closed_pendings: BTreeMap<u128, u32>,
    total_left: u64,
    ledgers_left: u64,
    left_by_ledger: BTreeMap<u32, u64>,
    /// The request's ledgers that have no account yet.
    new_ledgers: BTreeSet<u32>,
    /// The ledger and id of each event that has taken room. A duplicate within the request takes no more room.
    taken: BTreeSet<(u32, u128)>,
    /// The room that the current chain has taken, which is given back if the chain is refused.
    taken_by_chain: Vec<Taken>,
}

/// The room that one event has taken.
#[derive(Clone)]
struct Taken {
    ledger: u32,
    id: u128,
    /// Whether the event creates the first account of its ledger, and so counts against the quota of ledgers.
    is_first: bool,
}

impl Room {
    pub(super) fn new(quotas: &Quotas, usage: &Usage, request: &PackedRequest, disk: Disk) -> Room {
        let resource = resource_of(request.operation);
        let left_in = |ledger| (ledger, left(quotas, usage, resource, Some(ledger)));
        Room {
            resource,
            disk,
            is_author_over_limit: false,
            closed_pendings: BTreeMap::new(),
            total_left: left(quotas, usage, resource, None),
            ledgers_left: left(quotas, usage, Resource::Ledgers, None),
            left_by_ledger: request.ledgers.iter().map(left_in).collect(),
            new_ledgers: request.ledgers.iter().filter(|ledger| is_new(usage, resource, *ledger)).collect(),
            taken: BTreeSet::new(),
            taken_by_chain: Vec::new(),
        }
    }

    /// Takes the room for an event with a new id, or returns the limit that refuses it.
    fn take(&mut self, event: &Event, used: &UsedIds) -> Result<(), Limit> {
        // A post in another ledger burns nothing, and must not learn that an account is closed.
        let is_closed = |id| self.closed_pendings.get(&id).is_some_and(|ledger| [0, *ledger].contains(&event.ledger));
        let resolves = event.pending_id.is_some_and(|id| {
            let pending_exists = used.get(&id) == Some(&true);
            let posts_on_closed_account = event.is_post && is_closed(id);
            pending_exists && !posts_on_closed_account
        });
        if self.disk != Disk::HasSpace && !resolves {
            return Err(Limit::DiskSpace);
        }
        if self.is_author_over_limit && event.pending_id.is_none() {
            return Err(Limit::Authors);
        }
        if !event.is_counted || self.taken.contains(&(event.ledger, event.id)) {
            return Ok(());
        }
        let ledger_left = self.left_by_ledger.entry(event.ledger).or_default();
        if *ledger_left == 0 {
            return Err(Limit::Quota(self.resource, Some(event.ledger)));
        }
        if self.total_left == 0 {
            return Err(Limit::Quota(self.resource, None));
        }
        let is_first = self.new_ledgers.contains(&event.ledger);
        if is_first {
            self.ledgers_left = self.ledgers_left.checked_sub(1).ok_or(Limit::Quota(Resource::Ledgers, None))?;
            self.new_ledgers.remove(&event.ledger);
        }
        *ledger_left -= 1;
        self.total_left -= 1;
        self.taken.insert((event.ledger, event.id));
        self.taken_by_chain.push(Taken { ledger: event.ledger, id: event.id, is_first });
        Ok(())
    }

    /// Takes the room for the `count` pending transfers of a hold, or returns the limit that refuses them all.
    pub(super) fn take_pendings(&mut self, ledger: u32, count: u64) -> Result<(), Limit> {
        let ledger_left = self.left_by_ledger.entry(ledger).or_default();
        if *ledger_left < count {
            return Err(Limit::Quota(self.resource, Some(ledger)));
        }
        self.total_left = self.total_left.checked_sub(count).ok_or(Limit::Quota(self.resource, None))?;
        *ledger_left -= count;
        Ok(())
    }

    fn give_back_chain(&mut self) {
        for Taken { ledger, id, is_first } in self.taken_by_chain.drain(..) {
            self.taken.remove(&(ledger, id));
            self.total_left += 1;
            *self.left_by_ledger.entry(ledger).or_default() += 1;
            if is_first {
                self.ledgers_left += 1;
                self.new_ledgers.insert(ledger);
            }
        }
    }
}

/// Returns the events that are refused. Each chain in turn takes room for its events before the first used id. If one
/// of those events meets a limit, all of them are refused, and the chain gives its room back.
pub(super) fn select(events: &[Event], used: &UsedIds, mut room: Room) -> Refused {
    let mut refused = Refused::default();
    let mut refused_ids: BTreeMap<u128, Limit> = BTreeMap::new();
    let mut refused_import: Option<Limit> = None;
    // An id may be in a refused chain and in an admitted one, and then it can be named.
    let mut admitted_ids = BTreeSet::new();
    let mut chain_start = 0;
    for chain in events.chunk_by(|event, _| event.is_linked) {
        room.taken_by_chain.clear();
        let new_count = chain.iter().take_while(|event| !used.contains_key(&event.id)).count();
        let is_new_chain = new_count == chain.len();

        let mut first_refusal = None;
        for (place, event) in chain[..new_count].iter().enumerate() {
            let limit_of_named = match event.pending_id.or(event.original_id) {
                Some(named_id) if !admitted_ids.contains(&named_id) => refused_ids.get(&named_id).copied(),
                _ => None,
            };
            let admission = match refused_import.or(limit_of_named) {
                Some(limit) => Err(limit),
                None => room.take(event, used),
            };
            if let Err(limit) = admission {
                first_refusal = Some((place, limit));
                break;
            }
        }

        if let Some((cause, limit)) = first_refusal {
            room.give_back_chain();
            for (place, event) in chain[..new_count].iter().enumerate() {
                let own_limit = if is_new_chain && place == cause { Some(limit) } else { None };
                refused.0.insert(chain_start + place, own_limit);
                refused_ids.insert(event.id, limit);
            }
            if refused_import.is_none() && is_new_chain && chain[0].is_imported {
                refused_import = Some(limit);
            }
        } else if is_new_chain {
            admitted_ids.extend(chain.iter().map(|event| event.id));
        }
        chain_start += chain.len();
    }
    refused
}

/// The refused events of a request, by index, each with its limit. An event without a limit fails with its chain.
#[derive(Debug, Default)]
pub struct Refused(BTreeMap<usize, Option<Limit>>);

impl Refused {
    pub(super) fn insert(&mut self, index: usize, limit: Limit) {
        self.0.insert(index, Some(limit));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn first_limit(&self) -> Option<Limit> {
        self.0.values().find_map(|limit| *limit)
    }

    /// Returns the reason for which the first event was refused, or `None` if no event was refused.
    pub fn first_reason(&self) -> Option<&'static str> {
        self.first_limit().map(Limit::reason)
    }

    /// Replaces the refused events by records without an id and without text. The flag `imported` is kept, because the
    /// first event's flag decides whether the whole request is an import. Refused steps are removed, and at least one
    /// step must remain.
    pub(super) fn blank(&self, request: &mut PackedRequest) {
        request.packed = match request.operation {
            Operation::CreateAccounts => Packed::of_accounts(&self.replaced(request.packed.accounts(), |account| {
                Account { flags: AccountFlags(account.flags.0 & AccountFlags::IMPORTED.0), ..Account::default() }
            })),
            Operation::CreateTransfers => {
                Packed::of_transfers(&self.replaced(request.packed.transfers(), |transfer| Transfer {
                    flags: TransferFlags(transfer.flags.0 & TransferFlags::IMPORTED.0),
                    ..Transfer::default()
                }))
            }
            Operation::CreateSteps => {
                let mut steps = request.steps();
                for index in self.0.keys().rev() {
                    steps.remove(*index);
                }
                let admitted = PackedRequest::of_steps(&steps).expect("whole groups of a valid request are valid");
                *request = PackedRequest { author: request.author.clone(), ..admitted };
                return;
            }
        };
    }

    fn replaced<T>(&self, events: impl Iterator<Item = T>, blank: impl Fn(T) -> T) -> Vec<T> {
        events
            .enumerate()
            .map(|(index, event)| if self.0.contains_key(&index) { blank(event) } else { event })
            .collect()
    }

    /// Inserts an outcome for each refused step among the `outcomes` of the steps that were proposed.
    pub fn insert_outcomes(&self, outcomes: &mut Vec<StepOutcome>) {
        for (index, limit) in &self.0 {
            let status = match limit.expect("each refused step has its limit") {
                Limit::Quota(..) | Limit::Authors => StepStatus::QuotaExceeded,
                Limit::DiskSpace => StepStatus::LowDiskSpace,
            };
            outcomes.insert(*index, StepOutcome { status, state: None, record: None, items: Vec::new() });
        }
    }

    /// Puts the statuses of these events into the reply to the blanked request. Their codes are the same for accounts
    /// and transfers.
    pub fn mark(&self, reply: ReplyView) -> ReplyView {
        if self.is_empty() {
            return reply;
        }
        let marked = |(index, result): (usize, EventResult)| match self.0.get(&index) {
            Some(limit) => {
                EventResult { status: limit.map_or(Status::LinkedEventFailed, Limit::status).code(), ..result }
            }
            None => result,
        };
        let mut replies = RepliesBuilder::new();
        replies.push(reply.timestamp, reply.results().enumerate().map(marked));
        Replies::parse(replies.finish()).expect("it was built here").into_views().remove(0)
    }
}

#[cfg(test)]
mod tests {
    use jangbu_ledger::Text;

    use super::*;

    const FULL: Option<Limit> = Some(Limit::Quota(Resource::Pendings, Some(1)));
    const DISK: Option<Limit> = Some(Limit::DiskSpace);

    /// Room for so many in ledger 1, and for ten in ledger 2 and in all. Id 100 exists, and 101 is burnt.
    fn refused(events: &[Event], left: u64, is_disk_low: bool) -> Vec<(usize, Option<Limit>)> {
        let room = Room {
            resource: Resource::Pendings,
            disk: if is_disk_low { Disk::Low { splits_left: 0 } } else { Disk::HasSpace },
            is_author_over_limit: false,
            closed_pendings: BTreeMap::new(),
            total_left: 10,
            ledgers_left: 0,
            left_by_ledger: BTreeMap::from([(1, left), (2, 10)]),
            new_ledgers: BTreeSet::new(),
            taken: BTreeSet::new(),
            taken_by_chain: Vec::new(),
        };
        select(events, &UsedIds::from([(100, true), (101, false)]), room).0.into_iter().collect()
    }

    fn payment(id: u128) -> Event {
        Event {
            id,
            pending_id: None,
            original_id: None,
            is_post: false,
            ledger: 1,
            is_counted: false,
            is_linked: false,
            is_imported: false,
        }
    }

    fn hold(id: u128) -> Event {
        Event { is_counted: true, ..payment(id) }
    }

    fn post(id: u128, pending_id: u128) -> Event {
        Event { pending_id: Some(pending_id), ..payment(id) }
    }

    fn linked(event: Event) -> Event {
        Event { is_linked: true, ..event }
    }

    #[test]
    fn only_new_events_beyond_the_quota_are_refused() {
        let events = [hold(1), hold(2), payment(3), hold(100), hold(101), post(4, 100), Event { ledger: 2, ..hold(5) }];
        assert_eq!(refused(&events, 1, false), [(1, FULL)]);
    }

    #[test]
    fn a_repeated_id_counts_once_against_each_ledgers_quota() {
        assert_eq!(refused(&[hold(1), hold(1)], 1, false), []);
        assert_eq!(refused(&[Event { ledger: 2, ..hold(1) }, hold(1)], 0, false), [(1, FULL)]);
    }

    #[test]
    fn a_chain_is_refused_as_a_whole_and_a_used_id_in_it_gets_its_result() {
        let events = [linked(payment(1)), linked(hold(2)), payment(3), payment(4)];
        assert_eq!(refused(&events, 0, false), [(0, None), (1, FULL), (2, None)]);
        assert_eq!(refused(&[linked(hold(100)), hold(1)], 0, false), []);
        assert_eq!(refused(&[linked(hold(1)), payment(101)], 0, false), [(0, None)]);
    }

    #[test]
    fn a_refused_chain_leaves_its_room_to_later_events() {
        let events = [hold(1), linked(hold(2)), hold(3), hold(4), hold(2)];
        assert_eq!(refused(&events, 2, false), [(1, None), (2, FULL), (4, FULL)]);
    }

    #[test]
    fn the_post_of_a_refused_hold_does_not_burn_its_id() {
        assert_eq!(refused(&[hold(1), post(2, 1), post(3, 99)], 0, false), [(0, FULL), (1, FULL)]);
    }

    #[test]
    fn a_hold_that_is_both_refused_and_admitted_can_be_posted() {
        assert_eq!(refused(&[linked(hold(1)), hold(2), hold(1), post(3, 1)], 1, false), [(0, None), (1, FULL)]);
        assert_eq!(refused(&[hold(1), linked(hold(1)), hold(2), post(3, 1)], 1, false), [(1, None), (2, FULL)]);
    }

    #[test]
    fn a_refund_is_refused_with_its_original_and_at_low_disk_space() {
        let refund = |id, original_id| Event { original_id: Some(original_id), ..payment(id) };
        let events = [hold(1), post(2, 1), refund(3, 2), refund(4, 100)];
        assert_eq!(refused(&events, 0, false), [(0, FULL), (1, FULL), (2, FULL)]);
        assert_eq!(refused(&[refund(4, 100)], 0, true), [(0, DISK)]);
    }

    #[test]
    fn a_blanked_event_loses_its_text_and_the_others_keep_theirs() {
        let transfers =
            ["a", "b", "c"].map(|memo| Transfer { text: Text::new("", memo).unwrap(), ..Transfer::default() });
        let mut request = PackedRequest::new(Operation::CreateTransfers, Packed::of_transfers(&transfers)).unwrap();
        Refused(BTreeMap::from([(1, FULL)])).blank(&mut request);
        let [first, _, last] = transfers;
        assert_eq!(Vec::from_iter(request.packed.transfers()), [first, Transfer::default(), last]);
    }

    #[test]
    fn no_import_overtakes_a_refused_one() {
        let imported = |event| Event { is_imported: true, ..event };
        let events = [hold(1), Event { ledger: 2, ..hold(2) }, hold(100)].map(imported);
        assert_eq!(refused(&events, 0, false), [(0, FULL), (1, FULL)]);
    }

    #[test]
    fn low_disk_space_admits_only_used_ids_and_posts_of_what_exists() {
        let events = [payment(1), payment(100), payment(101), post(2, 100), post(3, 101), post(4, 99)];
        assert_eq!(refused(&events, 10, true), [(0, DISK), (4, DISK), (5, DISK)]);
    }
}
