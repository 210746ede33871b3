//! Keeps the ledger's state in memory: all accounts, the change events since the last freeze, and what was loaded for the
//! current request.
//!
//! The store calls it for one request after the other, in log order:
//!
//! ```text
//! unresolved_ids / unresolved_timestamps / due   returns what memory doesn't hold
//!   -> load_*                                    the store reads that from disk and adds what exists
//!   -> create_accounts / create_transfers / expire
//!   -> unload
//! freeze -> (flush) -> forget_frozen             from time to time
//! ```
//!
//! Invariants
//! * A result never depends on what happens to be in memory: what is not recent, not frozen and not loaded does not exist. For
//!   that, the store loads everything that was returned as unresolved, freezes and forgets nothing between that call and the
//!   decision, and unloads before the next request.
//! * A failed chain leaves no trace (`Savepoint`), except one burnt id.
//! * `head`, `next_expiry` and `usage` are exact after each request.
//!
//! Not here: whether an event is accepted (`rules.rs`, with `create_accounts`, `create_transfers` and `expire`); anything that
//! blocks.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{hint::black_box, mem, ops::Range};

use hashbrown::{HashMap, HashSet};

use crate::index::Index;
use crate::recent::{Buffers, Link, Links, Mark, Recent};
use crate::{
    Account, AccountFlags, AccountId, AccountRecord, Amount, EventKind, EventNumber, Frozen, HashKey, Head, IdHash,
    IdState, Indexes, JournalEvent, PendingState, RecordKind, Side, Slot, Text, Transfer, TransferFlags, TransferId,
    Usage,
};

/// How many accounts are prefetched before the first of them is used: enough that their cache misses overlap, and few enough
/// that they are still in the cache when their turn comes.
pub(crate) const PREFETCHED_AT_ONCE: usize = 64;

/// The highest timestamp: the 64th bit is left to the store.
pub const TIMESTAMP_MAX: u64 = (1 << 63) - 1;

/// The ledger's state in memory. The head of this file shows the order of calls.
pub struct Books {
    key: HashKey,
    /// By slot, and so by timestamp as well.
    accounts: Vec<AccountRecord>,
    /// The overdraft limits that aren't zero.
    limits: BTreeMap<Slot, Amount>,
    /// By slot, up to the last account that has text.
    account_texts: Vec<Text>,
    /// By slot: the last event that changed the account, in memory or on disk.
    last_events: Vec<Link>,
    slots: Index,
    head: Head,
    recent: Recent,
    frozen: Option<Arc<Frozen>>,
    /// What was frozen and is on disk now. It answers queries for histories until the next `Recent` takes over its lists.
    flushed: Option<Arc<Frozen>>,
    loaded: Loaded,
    /// The open pending transfers with a timeout, by the time at which they expire.
    expiries: BTreeSet<(u64, EventNumber)>,
    usage: Usage,
    /// The first change event of the current request.
    request_first: EventNumber,
    /// The accounts that the current request changed: the digest lacks their hashes until the request ends.
    request_touched: Vec<Slot>,
    /// The accounts that the open chain changed, as they were before; newest last.
    undo_accounts: Vec<(Slot, AccountRecord)>,
    undo_changes: Vec<Change>,
    /// Whether a chain is open.
    undo_is_on: bool,
}

/// What the store loaded for the current request.
struct Loaded {
    ids: HashMap<TransferId, IdState, HashKey>,
    transfers: HashMap<EventNumber, (Transfer, Option<PendingState>), HashKey>,
    transfer_timestamps: HashSet<u64, HashKey>,
    /// By original: the sum of its refunds on disk.
    refunded: BTreeMap<EventNumber, Amount>,
}

/// The state to return to when a chain fails.
pub(crate) struct Savepoint {
    head: Head,
    accounts: usize,
    recent: Mark,
    request_touched: usize,
}

/// A change of a table that the open chain made.
enum Change {
    /// With the ledger of the pending transfer.
    ExpiryAdded((u64, EventNumber), u32),
    ExpiryRemoved((u64, EventNumber), u32),
    /// With the limit before it.
    Limit(Slot, Amount),
    RefundAdded((EventNumber, EventNumber)),
    ReferenceAdded((u64, u64)),
}

/// Restores the state at start-up.
impl Books {
    /// Empty books. No result depends on `key`.
    pub fn new(key: HashKey) -> Books {
        Books {
            key,
            accounts: Vec::new(),
            limits: BTreeMap::new(),
            account_texts: Vec::new(),
            last_events: Vec::new(),
            slots: Index::default(),
            head: Head::START,
            recent: Recent::new(EventNumber(0), Buffers::default(), key),
            frozen: None,
            flushed: None,
            loaded: Loaded {
                ids: HashMap::with_hasher(key),
                transfers: HashMap::with_hasher(key),
                transfer_timestamps: HashSet::with_hasher(key),
                refunded: BTreeMap::new(),
            },
            expiries: BTreeSet::new(),
            usage: Usage::default(),
            request_first: EventNumber(0),
            request_touched: Vec::new(),
            undo_accounts: Vec::new(),
            undo_changes: Vec::new(),
            undo_is_on: false,
        }
    }

    /// Begins to restore books by indexing the hashes of their accounts' ids, in the order of slots. Needs no balances, so the store
    /// can bring those up to date meanwhile. Call `restore_accounts` next.
    pub fn with_account_ids(key: HashKey, ids: &[IdHash]) -> Books {
        let slots = Index::of(ids);
        Books { slots, last_events: Link::none(ids.len()), ..Books::new(key) }
    }

    /// Adds the accounts of those ids.
    pub fn restore_accounts(&mut self, accounts: Vec<AccountRecord>) {
        assert_eq!(accounts.len(), self.last_events.len(), "the accounts restored are those that were indexed");
        for run in accounts.chunk_by(|one, next| one.ledger == next.ledger) {
            self.usage.change(run[0].ledger, |counts| counts.accounts += run.len() as u64);
        }
        self.accounts = accounts;
    }

    pub fn restore_limit(&mut self, slot: Slot, limit: Amount) {
        self.store_limit(slot, limit);
    }

    /// Call it in the order of slots.
    pub fn restore_account_text(&mut self, slot: Slot, text: Text) {
        assert!(self.account_texts.len() <= slot.index(), "accounts get their text in the order of slots");
        self.account_texts.resize(slot.index(), Text::NONE);
        self.account_texts.push(text);
    }

    pub fn restore_expiry(&mut self, expires_at: u64, pending: EventNumber, ledger: u32) {
        self.index_expiry((expires_at, pending), ledger);
    }

    /// Sets the head. Call it last.
    pub fn restore_head(&mut self, head: Head) {
        assert!(self.recent.events.is_empty() && self.frozen.is_none(), "books are restored before anything happens");
        let last_account = self.accounts.last().map_or(0, |account| account.timestamp);
        assert_eq!(head.last_account_timestamp, last_account, "the accounts restored are those of the head");
        self.recent = Recent::new(head.next_event, Buffers::default(), self.key);
        self.head = head;
    }

    pub fn head(&self) -> Head {
        self.head.clone()
    }
}

/// Loads what a request needs and memory doesn't hold.
impl Books {
    /// Adds the transfer ids that memory doesn't hold, with their hashes: those of the events, and of the transfers that they name.
    pub fn unresolved_ids(&self, events: &[Transfer], out: &mut Vec<(TransferId, IdHash)>) {
        for event in events {
            self.push_unresolved(event.id, out);
            if event.flags.intersects(TransferFlags::INHERITING) {
                self.push_unresolved(event.named_id(), out);
            }
        }
    }

    fn push_unresolved(&self, id: TransferId, out: &mut Vec<(TransferId, IdHash)>) {
        let hash = self.hash(id);
        if id != TransferId::ZERO && id != TransferId::MAX && self.find_recent(id, hash).is_none() {
            out.push((id, hash));
        }
    }

    /// Adds the timestamps of imported accounts that a transfer on disk may have.
    pub fn unresolved_timestamps(&self, events: &[Account], out: &mut Vec<u64>) {
        for event in events {
            let imported = event.flags.contains(AccountFlags::IMPORTED);
            // No transfer is later than the last one, and an account that isn't later than the last account is refused anyway.
            let in_doubt = self.head.last_account_timestamp < event.timestamp
                && event.timestamp <= self.head.last_transfer_timestamp;
            if imported && in_doubt && !self.has_recent_transfer_timestamp(event.timestamp) {
                out.push(event.timestamp);
            }
        }
    }

    /// Adds the pending transfers that `expire(now, limit)` would expire, in order. Those before `recent_first` must be loaded.
    pub fn due(&self, now: u64, limit: usize, out: &mut Vec<EventNumber>) {
        let due = self.expiries.range(..=(now, EventNumber(u64::MAX)));
        out.extend(due.take(limit).map(|(_, pending)| *pending));
    }

    /// `state` is that of a pending transfer, and `None` for any other.
    pub fn load_transfer(&mut self, number: EventNumber, transfer: Transfer, state: Option<PendingState>) {
        assert_eq!(
            transfer.flags.contains(TransferFlags::PENDING),
            state.is_some(),
            "a pending transfer has a state, no other has"
        );
        assert!(number < self.recent_first(), "what is in memory is not loaded");
        self.loaded.ids.insert(transfer.id, IdState::Event(number));
        self.loaded.transfers.insert(number, (transfer, state));
    }

    /// Adds the sum of the refunds on disk, zero too, of a loaded transfer that a refund of the request names.
    pub fn load_refunded(&mut self, original: EventNumber, sum: Amount) {
        self.loaded.refunded.insert(original, sum);
    }

    pub fn load_burnt(&mut self, id: TransferId) {
        self.loaded.ids.insert(id, IdState::Burnt);
    }

    /// Notes that a transfer on disk has this timestamp.
    pub fn load_transfer_timestamp(&mut self, timestamp: u64) {
        self.loaded.transfer_timestamps.insert(timestamp);
    }

    pub fn unload(&mut self) {
        self.loaded.ids.clear();
        self.loaded.transfers.clear();
        self.loaded.transfer_timestamps.clear();
        self.loaded.refunded.clear();
    }
}

/// Requests that are skipped.
impl Books {
    /// Burns the ids of transfers that are not executed, so that a retry can't execute them later. Ids that were used before keep their
    /// meaning; the store has loaded those that memory doesn't hold.
    pub fn burn_unused(&mut self, ids: impl IntoIterator<Item = TransferId>) {
        for id in ids {
            if id != TransferId::ZERO && id != TransferId::MAX && self.find_transfer_id(id).is_none() {
                self.burn(id);
            }
        }
    }
}

/// Log time.
impl Books {
    /// Returns when the next pending transfer expires.
    pub fn next_expiry(&self) -> Option<u64> {
        self.expiries.first().map(|(expires_at, _)| *expires_at)
    }

    /// Moves log time on without an event.
    pub fn advance(&mut self, time: u64) {
        assert!(time <= TIMESTAMP_MAX, "log time fits in 63 bits");
        self.head.last_timestamp = self.head.last_timestamp.max(time);
    }
}

/// Reads.
impl Books {
    pub fn account(&self, id: AccountId) -> Option<Account> {
        self.slot(id).map(|slot| self.account_at(slot))
    }

    #[inline]
    pub fn slot(&self, id: AccountId) -> Option<Slot> {
        let found = self.slots.find(self.key.hash(id.0), |slot| self.accounts[slot as usize].id == id);
        found.map(Slot)
    }

    pub fn account_at(&self, slot: Slot) -> Account {
        self.record_at(slot).with(self.limit(slot), self.account_text(slot))
    }

    pub fn record_at(&self, slot: Slot) -> &AccountRecord {
        &self.accounts[slot.index()]
    }

    pub fn account_text(&self, slot: Slot) -> Text {
        self.account_texts.get(slot.index()).cloned().unwrap_or_default()
    }

    pub(crate) fn limit(&self, slot: Slot) -> Amount {
        self.limits.get(&slot).copied().unwrap_or_default()
    }

    pub fn accounts_count(&self) -> usize {
        self.accounts.len()
    }

    pub fn usage(&self) -> &Usage {
        &self.usage
    }

    /// In the order of slots, which is that of timestamps.
    pub fn records(&self) -> &[AccountRecord] {
        &self.accounts
    }

    /// In the order of slots.
    pub fn accounts(&self) -> impl ExactSizeIterator<Item = Account> {
        let mut limits = self.limits.iter().peekable();
        (0..self.next_slot().0).map(Slot).map(move |slot| {
            let limit = limits.next_if(|(limited, _)| **limited == slot).map_or(Amount::ZERO, |(_, limit)| *limit);
            self.record_at(slot).with(limit, self.account_text(slot))
        })
    }

    /// Looks an id up in memory.
    pub fn recent_id(&self, id: TransferId) -> Option<IdState> {
        self.find_recent(id, self.hash(id))
    }

    fn find_recent(&self, id: TransferId, hash: IdHash) -> Option<IdState> {
        self.recent.find(id, hash).or_else(|| self.frozen.as_ref()?.find(id, hash))
    }

    /// Looks a change event up in memory.
    pub fn recent_event(&self, number: EventNumber) -> Option<&JournalEvent> {
        self.recent_event_and_links(number).map(|(event, _)| event)
    }

    fn recent_event_and_links(&self, number: EventNumber) -> Option<(&JournalEvent, &Links)> {
        self.recent.event(number).or_else(|| self.frozen.as_ref()?.event(number))
    }

    /// Returns the oldest change event in memory, or the next one if there is none.
    pub fn recent_first(&self) -> EventNumber {
        self.frozen.as_ref().map_or(self.recent.first, |frozen| frozen.first)
    }

    /// Returns the oldest change event that [`Self::history`] can return. It may be on disk, too.
    pub fn history_first(&self) -> EventNumber {
        self.flushed.as_ref().map_or(self.recent_first(), |flushed| flushed.first)
    }

    /// Iterates over the change events of an account that are in memory, newest first.
    pub fn history(&self, slot: Slot) -> impl Iterator<Item = (EventNumber, &JournalEvent)> {
        self.history_from(slot, self.last_events.get(slot.index()).copied().unwrap_or(Link::NONE).number())
    }

    /// Continues [`Self::history`] at an event of that account. Empty if the event is no longer in memory.
    pub fn history_from(
        &self,
        slot: Slot,
        mut next: Option<EventNumber>,
    ) -> impl Iterator<Item = (EventNumber, &JournalEvent)> {
        core::iter::from_fn(move || {
            let number = next?;
            let (event, links) =
                self.recent_event_and_links(number).or_else(|| self.flushed.as_ref()?.event(number))?;
            let link = if links.debit_slot == slot { links.debit } else { links.credit };
            next = link.number();
            Some((number, event))
        })
    }

    /// Iterates over the refunds of an original since the last flush, newest first: each one's event, and the sum up to and with it.
    pub fn recent_refunds(&self, original: EventNumber) -> impl Iterator<Item = (EventNumber, Amount)> {
        let all = (original, EventNumber(0))..=(original, EventNumber(u64::MAX));
        let refunds = self.recent_indexes().flat_map(move |indexes| indexes.refunds.range(all.clone()));
        refunds.rev().map(|((_, refund), sum)| (*refund, *sum))
    }

    /// Iterates over the event numbers or slots within a range that were indexed under a reference's key since the last flush, ascending.
    pub fn recent_references(&self, key: u64, within: Range<u64>) -> impl DoubleEndedIterator<Item = u64> {
        let within = (key, within.start)..(key, within.end.max(within.start));
        self.recent_indexes().flat_map(move |indexes| indexes.references.range(within.clone())).map(|(_, value)| *value)
    }

    /// The older first.
    fn recent_indexes(&self) -> impl DoubleEndedIterator<Item = &Indexes> {
        self.frozen.iter().map(|frozen| &frozen.indexes).chain([&self.recent.indexes])
    }

    /// Returns the state of a pending transfer if memory holds it: the transfer was resolved since the last flush, or is itself
    /// in memory.
    pub fn recent_pending_state(&self, pending: EventNumber) -> Option<PendingState> {
        let resolved = self.recent.pending_state(pending).or_else(|| self.frozen.as_ref()?.pending_state(pending));
        resolved.or_else(|| {
            let event = self.recent_event(pending)?;
            (event.kind == EventKind::Pending).then_some(PendingState::Open)
        })
    }
}

/// Hands change events over to the store.
impl Books {
    /// Returns how many change events the next freeze would hand over.
    pub fn recent_events_count(&self) -> usize {
        self.recent.events.len()
    }

    /// Returns how many burnt ids the next freeze would hand over.
    pub fn recent_burnt_count(&self) -> usize {
        self.recent.burnt.len()
    }

    /// Returns everything since the last freeze. Lookups still find it until `forget_frozen`.
    pub fn freeze(&mut self) -> Arc<Frozen> {
        assert!(self.frozen.is_none(), "one flush after the other");
        // New lists, if the store still holds a reference.
        let spare = self.flushed.take().and_then(Arc::into_inner).map(Frozen::into_buffers);
        let next = Recent::new(self.head.next_event, spare.unwrap_or_default(), self.key);
        let frozen = Arc::new(mem::replace(&mut self.recent, next).freeze(self.head.clone()));
        self.frozen = Some(Arc::clone(&frozen));
        frozen
    }

    /// Ends lookups in what was frozen. Call it when the store has it on disk.
    pub fn forget_frozen(&mut self) {
        self.flushed = self.frozen.take();
    }
}

/// A balance change that a rule has decided on.
pub(crate) struct Decision<'a> {
    pub(crate) timestamp: u64,
    pub(crate) kind: EventKind,
    pub(crate) transfer: &'a Transfer,
    /// Of the transfer's id; `None` for an expiry, which records no transfer.
    pub(crate) id_hash: Option<IdHash>,
    pub(crate) pending: Option<EventNumber>,
    pub(crate) debit: Slot,
    pub(crate) credit: Slot,
}

/// Reads for the rules.
impl Books {
    /// Returns an account's slot, and loads all that a decision reads of the account into the processor's cache.
    pub(crate) fn prefetch(&self, id: AccountId) -> Option<Slot> {
        let slot = self.slot(id)?;
        self.prefetch_account(slot);
        black_box(self.last_events[slot.index()]);
        Some(slot)
    }

    /// Reads an account's first and last field, as it takes two cache lines.
    fn prefetch_account(&self, slot: Slot) {
        let account = self.record_at(slot);
        black_box((account.id, account.timestamp));
    }

    #[inline]
    pub(crate) fn hash(&self, id: TransferId) -> IdHash {
        self.key.hash(id.0)
    }

    pub(crate) fn find_transfer_id(&self, id: TransferId) -> Option<IdState> {
        self.find_hashed_id(id, self.hash(id))
    }

    pub(crate) fn find_hashed_id(&self, id: TransferId, hash: IdHash) -> Option<IdState> {
        let found = self.find_recent(id, hash);
        if found.is_some() || self.loaded.ids.is_empty() {
            return found;
        }
        self.loaded.ids.get(&id).copied()
    }

    pub(crate) fn transfer_at(&self, number: EventNumber) -> &Transfer {
        match self.recent_event(number) {
            Some(event) => &event.transfer,
            None => &self.loaded.transfers.get(&number).expect("the store loads what a request names").0,
        }
    }

    pub(crate) fn pending_state_at(&self, pending: EventNumber) -> PendingState {
        let loaded = || self.loaded.transfers.get(&pending).and_then(|(_, state)| *state);
        let state = self.recent_pending_state(pending).or_else(loaded);
        state.expect("a pending transfer has a state, in memory or loaded")
    }

    /// Returns the sum of an original's refunds.
    pub(crate) fn refunded(&self, original: EventNumber) -> Amount {
        match self.recent_refunds(original).next() {
            Some((_, sum)) => sum,
            None if original >= self.recent_first() => Amount::ZERO,
            None => *self.loaded.refunded.get(&original).expect("the store loads the sum of an original's refunds"),
        }
    }

    pub(crate) fn has_transfer_with_timestamp(&self, timestamp: u64) -> bool {
        self.has_recent_transfer_timestamp(timestamp) || self.loaded.transfer_timestamps.contains(&timestamp)
    }

    pub(crate) fn has_account_with_timestamp(&self, timestamp: u64) -> bool {
        self.accounts.binary_search_by_key(&timestamp, |account| account.timestamp).is_ok()
    }

    fn has_recent_transfer_timestamp(&self, timestamp: u64) -> bool {
        let frozen = || self.frozen.as_ref().is_some_and(|frozen| frozen.has_transfer_timestamp(timestamp));
        self.recent.has_transfer_timestamp(timestamp) || frozen()
    }

    pub(crate) fn last_account_timestamp(&self) -> u64 {
        self.head.last_account_timestamp
    }

    pub(crate) fn last_transfer_timestamp(&self) -> u64 {
        self.head.last_transfer_timestamp
    }

    fn next_slot(&self) -> Slot {
        Slot(u32::try_from(self.accounts.len()).expect("accounts are counted in 32 bits"))
    }
}

/// Writes for the rules. What was decided always succeeds.
impl Books {
    pub(crate) fn begin_request(&mut self, time: u64, events_count: usize) {
        assert!(time <= TIMESTAMP_MAX, "log time fits in 63 bits");
        let before = time.checked_sub(events_count as u64);
        assert!(
            before.is_some_and(|before| before >= self.head.last_timestamp),
            "log time moves on by one for each event"
        );
        self.request_first = self.head.next_event;
    }

    pub(crate) fn end_request(&mut self, time: u64) {
        assert!(!self.undo_is_on, "each chain ends in its request");
        for slots in self.request_touched.chunks(PREFETCHED_AT_ONCE) {
            slots.iter().for_each(|slot| self.prefetch_account(*slot));
            slots.iter().for_each(|slot| self.head.digest.add_record(&self.accounts[slot.index()]));
        }
        self.request_touched.clear();
        self.head.last_timestamp = time;
    }

    pub(crate) fn create_account(&mut self, account: Account) {
        assert!(account.timestamp > self.head.last_account_timestamp, "accounts are in the order of their timestamps");
        let slot = self.next_slot();
        self.insert_account(slot, account.record());
        self.head.last_account_timestamp = account.timestamp;
        self.head.digest.add_account(&account);
        if !account.text.is_empty() {
            self.index_reference(RecordKind::Account, account.ledger, account.text.reference(), slot.0.into());
            self.restore_account_text(slot, account.text);
        }
    }

    /// Indexes a record for searches in its ledger and in all ledgers.
    fn index_reference(&mut self, kind: RecordKind, ledger: u32, reference: &str, value: u64) {
        if reference.is_empty() {
            return;
        }
        for ledger in [ledger, 0] {
            let entry = (self.key.reference_key(kind, ledger, reference), value);
            self.recent.indexes.references.insert(entry);
            self.note_change(Change::ReferenceAdded(entry));
        }
    }

    pub(crate) fn set_limit(&mut self, slot: Slot, limit: Amount) {
        let before = self.store_limit(slot, limit);
        self.head.digest.change_limit(self.record_at(slot).id, before, limit);
        self.note_change(Change::Limit(slot, before));
    }

    /// Returns the limit before.
    fn store_limit(&mut self, slot: Slot, limit: Amount) -> Amount {
        let before = if limit.is_zero() { self.limits.remove(&slot) } else { self.limits.insert(slot, limit) };
        before.unwrap_or_default()
    }

    /// Notes that the last event refunds `original`, whose refunds now add up to `sum`.
    pub(crate) fn note_refund(&mut self, original: EventNumber, sum: Amount) {
        let events = (original, EventNumber(self.head.next_event.0 - 1));
        self.recent.indexes.refunds.insert(events, sum);
        self.note_change(Change::RefundAdded(events));
    }

    fn note_change(&mut self, change: Change) {
        if self.undo_is_on {
            self.undo_changes.push(change);
        }
    }

    fn insert_account(&mut self, slot: Slot, account: AccountRecord) {
        self.accounts.push(account);
        self.last_events.push(Link::NONE);
        self.usage.change(account.ledger, |counts| counts.accounts += 1);
        self.slots.insert(self.key.hash(account.id.0), slot.0);
    }

    /// Changes the two accounts of `decision` and adds the change event to the journal.
    #[inline]
    pub(crate) fn record(
        &mut self,
        decision: Decision<'_>,
        change_debit: impl FnOnce(&mut AccountRecord),
        change_credit: impl FnOnce(&mut AccountRecord),
    ) {
        let number = self.head.next_event;
        let (debit, debit_link) = self.change_account(decision.debit, number, change_debit);
        let (credit, credit_link) = self.change_account(decision.credit, number, change_credit);
        let Decision { timestamp, kind, transfer, id_hash, pending, .. } = decision;
        let event = JournalEvent { timestamp, kind, transfer: transfer.clone(), pending, debit, credit };
        self.update_head(&event);
        self.head.digest.add_event(number, &event);
        if !event.transfer.text.is_empty() && kind.records_transfer() {
            self.index_reference(
                RecordKind::Transfer,
                event.transfer.ledger,
                event.transfer.text.reference(),
                number.0,
            );
        }
        self.head.next_event = EventNumber(number.0 + 1);
        self.recent.push(event, id_hash, Links { debit_slot: debit.slot, debit: debit_link, credit: credit_link });
    }

    #[inline(always)]
    fn change_account(
        &mut self,
        slot: Slot,
        number: EventNumber,
        change: impl FnOnce(&mut AccountRecord),
    ) -> (Side, Link) {
        let account = &mut self.accounts[slot.index()];
        let last = mem::replace(&mut self.last_events[slot.index()], Link::to(number));
        if last.is_before(self.request_first) {
            self.head.digest.remove_record(account);
            self.request_touched.push(slot);
        }
        if self.undo_is_on {
            self.undo_accounts.push((slot, *account));
        }
        change(account);
        (Side { slot, flags: account.flags, balances: account.balances() }, last)
    }

    fn update_head(&mut self, event: &JournalEvent) {
        if event.kind.records_transfer() {
            self.head.last_transfer_timestamp = event.transfer.timestamp;
        }
        if event.kind == EventKind::Pending {
            self.head.pendings_open += 1;
            if let Some(expires_at) = event.transfer.expires_at() {
                self.add_expiry((expires_at, self.head.next_event), event.transfer.ledger);
            }
        }
        if let Some(pending) = event.pending {
            self.head.pendings_open -= 1;
            let transfer = self.transfer_at(pending);
            if let Some(expires_at) = transfer.expires_at() {
                self.remove_expiry((expires_at, pending), transfer.ledger);
            }
        }
    }

    fn add_expiry(&mut self, expiry: (u64, EventNumber), ledger: u32) {
        self.index_expiry(expiry, ledger);
        self.recent.expiries_added.push(expiry);
        self.note_change(Change::ExpiryAdded(expiry, ledger));
    }

    fn remove_expiry(&mut self, expiry: (u64, EventNumber), ledger: u32) {
        self.unindex_expiry(expiry, ledger);
        self.recent.expiries_removed.push(expiry);
        self.note_change(Change::ExpiryRemoved(expiry, ledger));
    }

    fn index_expiry(&mut self, expiry: (u64, EventNumber), ledger: u32) {
        let new = self.expiries.insert(expiry);
        assert!(new, "a pending transfer expires once");
        self.usage.change(ledger, |counts| counts.expiries += 1);
    }

    fn unindex_expiry(&mut self, expiry: (u64, EventNumber), ledger: u32) {
        let found = self.expiries.remove(&expiry);
        assert!(found, "an open pending transfer with a timeout is in the index of expiries");
        self.usage.change(ledger, |counts| counts.expiries -= 1);
    }

    /// Burns an id: from now on it answers `id_already_failed`.
    pub(crate) fn burn(&mut self, id: TransferId) {
        self.recent.burn(id, self.hash(id));
        self.head.digest.add_burnt(id);
    }
}

/// Chains for the rules: all events succeed, or none.
impl Books {
    pub(crate) fn open_chain(&mut self) -> Savepoint {
        assert!(!self.undo_is_on, "chains follow each other");
        self.undo_is_on = true;
        Savepoint {
            head: self.head.clone(),
            accounts: self.accounts.len(),
            recent: self.recent.mark(),
            request_touched: self.request_touched.len(),
        }
    }

    /// Keeps what the chain did.
    pub(crate) fn keep_chain(&mut self) {
        self.undo_is_on = false;
        self.undo_accounts.clear();
        self.undo_changes.clear();
    }

    /// Returns to the state at the savepoint.
    pub(crate) fn undo_chain(&mut self, savepoint: Savepoint) {
        self.undo_is_on = false;
        self.undo_events(&savepoint);
        self.undo_account_creations(savepoint.accounts);
        while let Some(change) = self.undo_changes.pop() {
            match change {
                Change::ExpiryAdded(expiry, ledger) => self.unindex_expiry(expiry, ledger),
                Change::ExpiryRemoved(expiry, ledger) => self.index_expiry(expiry, ledger),
                Change::Limit(slot, before) => _ = self.store_limit(slot, before),
                Change::RefundAdded(events) => _ = self.recent.indexes.refunds.remove(&events),
                Change::ReferenceAdded(entry) => _ = self.recent.indexes.references.remove(&entry),
            }
        }
        self.request_touched.truncate(savepoint.request_touched);
        self.head = savepoint.head;
    }

    fn undo_events(&mut self, savepoint: &Savepoint) {
        while let Some((slot, account)) = self.undo_accounts.pop() {
            self.accounts[slot.index()] = account;
        }
        let first = savepoint.head.next_event.0;
        for number in (first..self.head.next_event.0).rev() {
            let (event, links) = self.recent.event(EventNumber(number)).expect("a chain's events are recent");
            self.last_events[event.debit.slot.index()] = links.debit;
            self.last_events[event.credit.slot.index()] = links.credit;
        }
        self.recent.truncate(savepoint.recent);
    }

    fn undo_account_creations(&mut self, count: usize) {
        for slot in count..self.accounts.len() {
            self.usage.change(self.accounts[slot].ledger, |counts| counts.accounts -= 1);
            self.slots.remove(self.key.hash(self.accounts[slot].id.0), slot as u32);
        }
        self.accounts.truncate(count);
        self.account_texts.truncate(count);
        self.last_events.truncate(count);
    }
}
