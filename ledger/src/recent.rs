//! Keeps the change events since the last freeze, and those that are being flushed to disk.
//!
//! ```text
//! Recent  --freeze-->  Arc<Frozen>  --flush-->  the store
//! (grows)              (read only)              (immutable runs)
//! ```
//!
//! Both hold the events by number, a hash table from transfer ids to events, and for each event links to the previous event of
//! both accounts. So an account's history can be walked backwards without an index per account.
//!
//! Invariants
//! * Nothing here is ever iterated in the order of a hash table.
//! * Undoing the last events (`truncate`) leaves no trace of them, neither in the table nor in the lists.
//!
//! Not here: whether an event is accepted (`rules.rs`); the format on disk (the store).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::index::Index;
use crate::{Amount, EventNumber, HashKey, Head, IdHash, IdState, JournalEvent, PendingState, Slot, TransferId};

/// The previous event of the same account: its number plus one, or 0 for none. So "before n" is one comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Link(u64);

impl Link {
    pub(crate) const NONE: Link = Link(0);

    /// So many of `NONE`, in zeroed memory: the system provides its pages when they are used.
    pub(crate) fn none(count: usize) -> Vec<Link> {
        alloc::vec![0; count].into_iter().map(Link).collect()
    }

    pub(crate) fn to(number: EventNumber) -> Link {
        Link(number.0 + 1)
    }

    pub(crate) fn is_before(self, number: EventNumber) -> bool {
        self.0 <= number.0
    }

    pub(crate) fn number(self) -> Option<EventNumber> {
        self.0.checked_sub(1).map(EventNumber)
    }
}

/// The previous events of an event's debit and credit account.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Links {
    /// As in the event, so that following the links never waits for an event to be loaded from main memory.
    pub(crate) debit_slot: Slot,
    pub(crate) debit: Link,
    pub(crate) credit: Link,
}

/// If this bit of a place is set, it is an index into the burnt ids, otherwise into the events.
const BURNT: u32 = 1 << 31;

fn id_at(place: u32, events: &[JournalEvent], burnt: &[TransferId]) -> TransferId {
    match place & BURNT {
        0 => events[place as usize].transfer.id,
        _ => burnt[(place & !BURNT) as usize],
    }
}

fn state_at(place: u32, first: EventNumber) -> IdState {
    match place & BURNT {
        0 => IdState::Event(EventNumber(first.0 + u64::from(place))),
        _ => IdState::Burnt,
    }
}

/// The indexes of refunds and references between two freezes. The store appends them to its own.
#[derive(Default)]
pub struct Indexes {
    /// By the events of an original and of one of its refunds: the sum of the original's refunds up to and with that one.
    pub refunds: BTreeMap<(EventNumber, EventNumber), Amount>,
    /// [`HashKey::reference_key`], and the transfer's event number or the account's slot.
    pub references: BTreeSet<(u64, u64)>,
}

/// Everything since the last freeze.
pub(crate) struct Recent {
    pub(crate) first: EventNumber,
    pub(crate) events: Vec<JournalEvent>,
    pub(crate) links: Vec<Links>,
    ids: Index,
    /// The timestamps of the recorded transfers, ascending.
    transfer_timestamps: Vec<u64>,
    /// The hashes of their ids, in the same order.
    id_hashes: Vec<IdHash>,
    pub(crate) burnt: Vec<TransferId>,
    /// In log order; each pending transfer at most once.
    resolutions: Vec<(EventNumber, PendingState)>,
    resolved: hashbrown::HashMap<EventNumber, PendingState, HashKey>,
    pub(crate) expiries_added: Vec<(u64, EventNumber)>,
    pub(crate) expiries_removed: Vec<(u64, EventNumber)>,
    pub(crate) indexes: Indexes,
}

/// The large lists and the table, emptied for reuse: growing new ones after each freeze would cost page faults.
#[derive(Default)]
pub(crate) struct Buffers {
    events: Vec<JournalEvent>,
    links: Vec<Links>,
    ids: Index,
    transfer_timestamps: Vec<u64>,
    id_hashes: Vec<IdHash>,
}

/// The lengths of the lists of `Recent` at a savepoint.
#[derive(Clone, Copy)]
pub(crate) struct Mark {
    events: usize,
    transfers: usize,
    burnt: usize,
    resolutions: usize,
    expiries_added: usize,
    expiries_removed: usize,
}

impl Recent {
    pub(crate) fn new(first: EventNumber, buffers: Buffers, key: HashKey) -> Recent {
        let Buffers { events, links, ids, transfer_timestamps, id_hashes } = buffers;
        Recent {
            first,
            events,
            links,
            ids,
            transfer_timestamps,
            id_hashes,
            burnt: Vec::new(),
            resolutions: Vec::new(),
            resolved: hashbrown::HashMap::with_hasher(key),
            expiries_added: Vec::new(),
            expiries_removed: Vec::new(),
            indexes: Indexes::default(),
        }
    }

    #[inline]
    pub(crate) fn find(&self, id: TransferId, hash: IdHash) -> Option<IdState> {
        // The slices are made inside the closure: reading a length that was written a moment ago would stall until the whole
        // last event has reached the cache, which takes a third of a transfer's time.
        let place = self.ids.find(hash, |place| id_at(place, &self.events, &self.burnt) == id)?;
        Some(state_at(place, self.first))
    }

    pub(crate) fn event(&self, number: EventNumber) -> Option<(&JournalEvent, &Links)> {
        let place = usize::try_from(number.0.checked_sub(self.first.0)?).ok()?;
        Some((self.events.get(place)?, &self.links[place]))
    }

    pub(crate) fn has_transfer_timestamp(&self, timestamp: u64) -> bool {
        self.transfer_timestamps.binary_search(&timestamp).is_ok()
    }

    pub(crate) fn pending_state(&self, pending: EventNumber) -> Option<PendingState> {
        self.resolved.get(&pending).copied()
    }

    /// `id_hash` is that of the transfer, if the event records one.
    #[inline]
    pub(crate) fn push(&mut self, event: JournalEvent, id_hash: Option<IdHash>, links: Links) {
        let place = self.events.len();
        assert!(place < BURNT as usize, "the store flushes long before two thousand million events");
        if event.kind.records_transfer() {
            self.transfer_timestamps.push(event.transfer.timestamp);
            let hash = id_hash.expect("the id of a recorded transfer was looked up");
            self.id_hashes.push(hash);
            self.ids.insert(hash, place as u32);
        }
        if let Some(state) = event.kind.resolves_to() {
            let pending = event.pending.expect("an event that resolves names what it resolves");
            self.resolutions.push((pending, state));
            let earlier = self.resolved.insert(pending, state);
            assert!(earlier.is_none(), "a pending transfer is resolved once");
        }
        self.events.push(event);
        self.links.push(links);
    }

    pub(crate) fn burn(&mut self, id: TransferId, hash: IdHash) {
        let place = self.burnt.len();
        assert!(place < BURNT as usize, "the store flushes long before two thousand million ids are burnt");
        self.burnt.push(id);
        self.ids.insert(hash, place as u32 | BURNT);
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark {
            events: self.events.len(),
            transfers: self.transfer_timestamps.len(),
            burnt: self.burnt.len(),
            resolutions: self.resolutions.len(),
            expiries_added: self.expiries_added.len(),
            expiries_removed: self.expiries_removed.len(),
        }
    }

    /// Undoes everything since `mark`.
    pub(crate) fn truncate(&mut self, mark: Mark) {
        assert_eq!(self.burnt.len(), mark.burnt, "a chain ends before an id of it is burnt");
        let places = (mark.events..self.events.len()).filter(|place| self.events[*place].kind.records_transfer());
        for (place, hash) in places.zip(self.id_hashes.drain(mark.transfers..)) {
            self.ids.remove(hash, place as u32);
        }
        for (pending, _) in self.resolutions.drain(mark.resolutions..) {
            self.resolved.remove(&pending);
        }
        self.events.truncate(mark.events);
        self.links.truncate(mark.events);
        self.transfer_timestamps.truncate(mark.transfers);
        self.expiries_added.truncate(mark.expiries_added);
        self.expiries_removed.truncate(mark.expiries_removed);
    }

    pub(crate) fn freeze(self, head: Head) -> Frozen {
        let Recent { first, expiries_added, expiries_removed, mut resolutions, resolved, .. } = self;
        // An expiry that was added and removed since the last freeze was never on disk.
        let still_open = |(_, pending): &(u64, EventNumber)| !resolved.contains_key(pending);
        let seen_before = |(_, pending): &(u64, EventNumber)| *pending < first;
        let expiries_added = expiries_added.into_iter().filter(still_open).collect();
        let expiries_removed = expiries_removed.into_iter().filter(seen_before).collect();
        resolutions.sort_unstable_by_key(|(pending, _)| *pending);
        Frozen {
            head,
            first,
            events: self.events,
            id_hashes: self.id_hashes,
            resolutions,
            burnt: self.burnt,
            expiries_added,
            expiries_removed,
            indexes: self.indexes,
            links: self.links,
            ids: self.ids,
            transfer_timestamps: self.transfer_timestamps,
        }
    }
}

/// Everything between two freezes, to be flushed. Together with what was flushed before it is the state at `head`. New accounts
/// are in `Books::accounts`; the changes of all accounts, and of their limits, are in the events.
pub struct Frozen {
    pub head: Head,
    /// The number of `events[0]`.
    pub first: EventNumber,
    pub events: Vec<JournalEvent>,
    /// One for each event that records a transfer: the hash of its id.
    pub id_hashes: Vec<IdHash>,
    /// Ascending by pending event.
    pub resolutions: Vec<(EventNumber, PendingState)>,
    /// In log order.
    pub burnt: Vec<TransferId>,
    /// In log order. What was both added and removed since the last freeze is in neither list.
    pub expiries_added: Vec<(u64, EventNumber)>,
    pub expiries_removed: Vec<(u64, EventNumber)>,
    pub indexes: Indexes,
    links: Vec<Links>,
    ids: Index,
    transfer_timestamps: Vec<u64>,
}

impl Frozen {
    pub(crate) fn into_buffers(self) -> Buffers {
        let Frozen { mut events, mut links, mut ids, mut transfer_timestamps, mut id_hashes, .. } = self;
        events.clear();
        links.clear();
        ids.clear();
        transfer_timestamps.clear();
        id_hashes.clear();
        Buffers { events, links, ids, transfer_timestamps, id_hashes }
    }

    #[inline]
    pub(crate) fn find(&self, id: TransferId, hash: IdHash) -> Option<IdState> {
        let place = self.ids.find(hash, |place| id_at(place, &self.events, &self.burnt) == id)?;
        Some(state_at(place, self.first))
    }

    pub(crate) fn event(&self, number: EventNumber) -> Option<(&JournalEvent, &Links)> {
        let place = usize::try_from(number.0.checked_sub(self.first.0)?).ok()?;
        Some((self.events.get(place)?, &self.links[place]))
    }

    pub(crate) fn has_transfer_timestamp(&self, timestamp: u64) -> bool {
        self.transfer_timestamps.binary_search(&timestamp).is_ok()
    }

    pub(crate) fn pending_state(&self, pending: EventNumber) -> Option<PendingState> {
        let place = self.resolutions.binary_search_by_key(&pending, |(pending, _)| *pending).ok()?;
        Some(self.resolutions[place].1)
    }
}
