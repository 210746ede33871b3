//! The write buffers (memtables) for change events: `Recent` receives new events, and `Sealed` holds the events that
//! are being flushed to disk.
//!
//! ```text
//! Recent  ---seal--->  Arc<Sealed>  --flush-->  immutable files on disk
//! (writable)           (read-only)
//! ```
//!
//! Each buffer consists of an ordered list of events and a hash table that maps transfer ids to events. Each event also
//! links to the previous event of each of its two accounts, so an account's history can be read backwards without a
//! separate index.
//!
//! Invariants
//! * The hash tables are never iterated, because their order isn't deterministic.
//! * Rolling back the last events (`truncate`) removes every trace of them from the buffer, including its hash table.
//!
//! Not here: whether an event is accepted (`rules.rs`), and the format on disk (`raft-store`).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::index::Index;
use crate::retired::Retired;
use crate::{
    Amount, EventNumber, HashKey, Head, IdHash, IdState, JournalEvent, PendingState, Slot, StepIndex, TransferId,
};

/// A link to the previous event of the same account. It holds the event's number plus one, or 0 if there is no such
/// event, so that `is_before` takes one comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Link(u64);

impl Link {
    pub(crate) const NONE: Link = Link(0);

    /// Returns `count` empty links. They are in zeroed memory, whose pages the system provides only when they are used.
    pub(crate) fn none(count: usize) -> Vec<Link> {
        alloc::vec![0; count].into_iter().map(Link).collect()
    }

    pub(crate) fn to(number: EventNumber) -> Link {
        Link(number.0 + 1)
    }

    /// Returns whether the link is empty, or leads to an event before `number`.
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
    /// A copy of the event's debit slot, so that following the links never has to load an event from main memory.
    pub(crate) debit_slot: Slot,
    pub(crate) debit: Link,
    pub(crate) credit: Link,
}

/// The table of ids maps each id to a place. A place with this bit is an index into the burnt ids, and any other place
/// is an index into the events.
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

/// The indexes of refunds, references and steps between two seals. The store appends them to its own.
#[derive(Default)]
pub struct Indexes {
    /// The running sum of each original's refunds. The key is the event of the original, and the event of the last
    /// refund that the sum includes.
    pub refunds: BTreeMap<(EventNumber, EventNumber), Amount>,
    /// Each entry is a [`HashKey::reference_key`], and the transfer's event number or the account's slot.
    /// The refunds of a transaction are listed here too, under [`HashKey::refunds_key`].
    pub references: BTreeSet<(u64, u64)>,
    pub steps: StepIndex,
}

/// The write buffer that holds all changes since the last seal.
pub(crate) struct Recent {
    pub(crate) first: EventNumber,
    pub(crate) events: Vec<JournalEvent>,
    pub(crate) links: Vec<Links>,
    ids: Index,
    /// The timestamps of the recorded transfers, ascending.
    transfer_timestamps: Vec<u64>,
    /// The hashes of the recorded transfers' ids, in the order of `transfer_timestamps`.
    id_hashes: Vec<IdHash>,
    pub(crate) burnt: Vec<TransferId>,
    /// The pending transfers that were posted, voided or expired, in log order. Each is listed at most once.
    resolutions: Vec<(EventNumber, PendingState)>,
    /// The entries of `resolutions`, for lookups.
    resolved: hashbrown::HashMap<EventNumber, PendingState, HashKey>,
    pub(crate) expiries_added: Vec<(u64, EventNumber)>,
    pub(crate) expiries_removed: Vec<(u64, EventNumber)>,
    pub(crate) indexes: Indexes,
}

/// The large lists and the table, emptied for reuse: growing new ones after each seal would cost page faults.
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
        // The slices are made inside the closure: reading a length that was written a moment ago would stall until the
        // whole last event has reached the cache, which takes a third of a transfer's time.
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

    /// Appends a change event, indexes the transfer that it records, and notes the pending transfer that it resolves.
    /// `id_hash` must be given if the event records a transfer.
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

    /// Makes this buffer read-only, in the form in which the store flushes it. `head` is the ledger's current head.
    pub(crate) fn seal(self, head: Head) -> Sealed {
        let Recent { first, expiries_added, expiries_removed, mut resolutions, resolved, .. } = self;
        // An expiry that was added and removed since the last seal was never on disk.
        let still_open = |(_, pending): &(u64, EventNumber)| !resolved.contains_key(pending);
        let is_from_earlier_seal = |(_, pending): &(u64, EventNumber)| *pending < first;
        let expiries_added = expiries_added.into_iter().filter(still_open).collect();
        let expiries_removed = expiries_removed.into_iter().filter(is_from_earlier_seal).collect();

        resolutions.sort_unstable_by_key(|(pending, _)| *pending);
        Sealed {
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

/// A read-only write buffer, with all changes between two seals. Together with what was flushed before, it is the state
/// at `head`.
///
/// New accounts are not in it, but in `Books::accounts`. The changes of accounts and of their limits are in the events.
pub struct Sealed {
    pub head: Head,
    /// The number of `events[0]`.
    pub first: EventNumber,
    pub events: Vec<JournalEvent>,
    /// The hash of the transfer's id, for each event that records a transfer.
    pub id_hashes: Vec<IdHash>,
    /// The pending transfers that were posted, voided or expired, in ascending order of their events.
    pub resolutions: Vec<(EventNumber, PendingState)>,
    /// The ids that were burnt, in log order.
    pub burnt: Vec<TransferId>,
    /// The new entries of the index of expiries, in log order. An entry that was both added and removed in this buffer
    /// is neither here nor in `expiries_removed`.
    pub expiries_added: Vec<(u64, EventNumber)>,
    pub expiries_removed: Vec<(u64, EventNumber)>,
    pub indexes: Indexes,
    links: Vec<Links>,
    ids: Index,
    transfer_timestamps: Vec<u64>,
}

impl Sealed {
    /// Empties the large lists and the table, and returns them for reuse. Also returns what remains to be freed.
    pub(crate) fn recycle(self) -> (Buffers, Retired) {
        let Sealed { mut events, mut links, mut ids, mut transfer_timestamps, mut id_hashes, indexes, .. } = self;
        let texts = events.drain(..).map(|event| event.transfer.text).filter(|text| !text.is_empty()).collect();
        links.clear();
        ids.clear();
        transfer_timestamps.clear();
        id_hashes.clear();
        (Buffers { events, links, ids, transfer_timestamps, id_hashes }, Retired::new(texts, indexes))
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
