//! `Books`, the ledger's in-memory state: all accounts, the recent change events, and the older records that were
//! loaded from disk for the current request.
//!
//! New change events (records of balance changes) collect in a write buffer, like an LSM tree's memtable (`recent.rs`).
//! *Sealing* makes the buffer read-only, so that it can be flushed to disk while a new buffer fills.
//!
//! `Books` does no I/O. The storage layer (the *store*) calls it for one request at a time, in log order:
//!
//! 1. The store asks which records the request needs that aren't in memory (`unresolved_ids`, `unresolved_timestamps`),
//!    or which pending transfers are about to expire (`due`).
//! 2. The store looks up the missing records on disk, and passes the ones that it finds to `Books` (`load_*`).
//! 3. The store tells `Books` which authenticated caller sent the request (`set_author`).
//! 4. `Books` executes the request (`create_accounts`, `create_transfers`, `create_steps` or `expire`).
//! 5. The store tells `Books` to drop the records that were loaded in step 2 (`unload`).
//!
//! From time to time, the store seals the write buffer between two requests (`seal`) and flushes it. Once the buffer is
//! on disk, the store tells `Books` to stop using it (`forget_sealed`).
//!
//! Invariants
//! * A result never depends on which records happen to be in memory. `Books` assumes that a record doesn't exist unless
//!   it is in a write buffer or was loaded, so the store must follow three rules:
//!   - Load every record that `Books` asks for in step 1, if it exists on disk.
//!   - Don't seal or drop a buffer between steps 1 and 4.
//!   - Call `unload` before the next request.
//! * A failed chain of linked events is rolled back completely (`Savepoint`). The only exception is that the id of the
//!   transfer that failed may be *burnt*: recorded as failed, so that it can't be used again.
//! * The values that `head`, `next_expiry` and `usage` return are up to date after every request.
//!
//! Not here: the rules that accept or refuse an event, including `create_accounts`, `create_transfers` and `expire`
//! (`rules.rs`).

mod transactions;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{hint::black_box, mem, ops::Range};

use hashbrown::{HashMap, HashSet};

use crate::index::Index;
use crate::recent::{Buffers, Link, Links, Mark, Recent};
use crate::retired::Retired;
use crate::{
    Account, AccountFlags, AccountId, AccountRecord, Amount, Author, AuthorNumber, Authors, EventKind, EventNumber,
    HashKey, Head, IdHash, IdState, Indexes, JournalEvent, PendingState, RecordKind, Sealed, Side, Slot, StepKey,
    StepRecord, Text, Transfer, TransferFlags, TransferId, Usage,
};

/// How many accounts are prefetched before the first of them is used: enough that their cache misses overlap, and few
/// enough that they are still in the cache when their turn comes.
pub(crate) const PREFETCHED_AT_ONCE: usize = 64;

/// The ledger number under which references are indexed for searches in all ledgers.
const ALL_LEDGERS: u32 = 0;

/// The highest timestamp: the 64th bit is left to the store.
pub const TIMESTAMP_MAX: u64 = (1 << 63) - 1;

/// The ledger's state in memory. The head of this file shows the order of calls.
pub struct Books {
    key: HashKey,
    /// All accounts, indexed by slot. That is also the order of their timestamps.
    accounts: Vec<AccountRecord>,
    /// The overdraft limits that aren't zero.
    limits: BTreeMap<Slot, Amount>,
    /// The time up to which the books are closed, for each ledger that has closed a period.
    closed_until: BTreeMap<u32, u64>,
    /// The accounts' texts, indexed by slot. The list may end at the last account that has text.
    account_texts: Vec<Text>,
    /// The last event that changed each account since the books were restored, indexed by slot. That event may no
    /// longer be in memory.
    last_events: Vec<Link>,
    /// The index from account ids to slots.
    slots: Index,
    head: Head,
    /// The write buffer that takes new events.
    recent: Recent,
    /// The write buffer that the store is flushing.
    sealed: Option<Arc<Sealed>>,
    /// The write buffer that was flushed last. It serves queries for histories until the next seal reuses its memory.
    flushed: Option<Arc<Sealed>>,
    /// What is left to free of the write buffer that the last seal discarded.
    retired: Option<Retired>,
    loaded: Loaded,
    /// The open pending transfers with a timeout, by the time at which they expire.
    expiries: BTreeSet<(u64, EventNumber)>,
    usage: Usage,
    authors: Authors,
    request_author: RequestAuthor,
    /// The number of accounts before the current request.
    request_accounts_before: usize,
    /// The first change event of the current request.
    request_first: EventNumber,
    /// The accounts that the current request changed: the digest lacks their hashes until the request ends.
    request_touched: Vec<Slot>,
    /// The accounts that the open chain changed, as they were before; newest last.
    undo_accounts: Vec<(Slot, AccountRecord)>,
    undo_changes: Vec<Change>,
    /// Whether a linked chain is open. Changes are logged for undoing only then.
    is_chain_open: bool,
    /// The number and the log time of an expiry. Only the last change event matters, so a restart restores no other.
    last_expiry: Option<(EventNumber, u64)>,
    /// Whether the rules for named accounts apply (`named.rs`).
    has_names: bool,
    /// Whether a void keeps the refusal that it replaces.
    keeps_declines: bool,
    /// Whether the rules of cluster version 5 apply to imported records (`rules/imported.rs`).
    has_revised_imports: bool,
}

/// The author of the current request.
#[derive(Default)]
struct RequestAuthor {
    name: Author,
    /// The author's number in the table. A new author has the table's next number.
    number: AuthorNumber,
}

/// What the store loaded for the current request.
struct Loaded {
    ids: HashMap<TransferId, IdState, HashKey>,
    transfers: HashMap<EventNumber, LoadedTransfer, HashKey>,
    transfer_timestamps: HashSet<u64, HashKey>,
    /// The sum of the refunds on disk, keyed by the event of their original.
    refunded: BTreeMap<EventNumber, Amount>,
    steps: HashMap<StepKey, StepRecord, HashKey>,
}

/// A transfer that the store has read from disk.
struct LoadedTransfer {
    transfer: Transfer,
    /// The state on disk, which only a pending transfer has.
    state: Option<PendingState>,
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
    /// An entry was added to `expiries`, for a pending transfer of this ledger.
    ExpiryAdded((u64, EventNumber), u32),
    /// An entry was removed from `expiries`, for a pending transfer of this ledger.
    ExpiryRemoved((u64, EventNumber), u32),
    /// An account's overdraft limit was changed from this amount.
    Limit(Slot, Amount),
    /// A period of this ledger was closed. The ledger was closed until this time before, if at all.
    ClosedUntil(u32, Option<u64>),
    /// This key was added to the index of refunds.
    RefundAdded((EventNumber, EventNumber)),
    /// This entry was added to the index of references.
    ReferenceAdded((u64, u64)),
}

/// Restores the state at start-up.
impl Books {
    /// Creates empty books. No result depends on `key`.
    pub fn new(key: HashKey) -> Books {
        Books {
            key,
            accounts: Vec::new(),
            limits: BTreeMap::new(),
            closed_until: BTreeMap::new(),
            account_texts: Vec::new(),
            last_events: Vec::new(),
            slots: Index::default(),
            head: Head::START,
            recent: Recent::new(EventNumber(0), Buffers::default(), key),
            sealed: None,
            flushed: None,
            retired: None,
            loaded: Loaded {
                ids: HashMap::with_hasher(key),
                transfers: HashMap::with_hasher(key),
                transfer_timestamps: HashSet::with_hasher(key),
                refunded: BTreeMap::new(),
                steps: HashMap::with_hasher(key),
            },
            expiries: BTreeSet::new(),
            usage: Usage::default(),
            authors: Authors::default(),
            request_author: RequestAuthor::default(),
            request_accounts_before: 0,
            request_first: EventNumber(0),
            request_touched: Vec::new(),
            undo_accounts: Vec::new(),
            undo_changes: Vec::new(),
            is_chain_open: false,
            last_expiry: None,
            has_names: true,
            keeps_declines: true,
            has_revised_imports: true,
        }
    }

    /// Begins to restore books by indexing the hashes of their accounts' ids, in the order of slots. Needs no balances,
    /// so the store can bring those up to date meanwhile. Call `restore_accounts` next.
    pub fn with_account_ids(key: HashKey, ids: &[IdHash]) -> Books {
        let slots = Index::of(ids);
        Books { slots, last_events: Link::none(ids.len()), ..Books::new(key) }
    }

    /// Adds the accounts whose ids were given to [`Self::with_account_ids`], in the same order.
    pub fn restore_accounts(&mut self, accounts: Vec<AccountRecord>) {
        assert_eq!(accounts.len(), self.last_events.len(), "the accounts restored are those that were indexed");
        for run in accounts.chunk_by(|one, next| one.ledger == next.ledger) {
            self.usage.change(run[0].ledger, |counts| counts.accounts += run.len() as u64);
        }
        self.accounts = accounts;
    }

    pub fn restore_authors(&mut self, authors: Authors) {
        self.authors = authors;
    }

    pub fn restore_limit(&mut self, slot: Slot, limit: Amount) {
        self.store_limit(slot, limit);
    }

    /// Sets an account's text. Calls must be in ascending order of slots.
    pub fn restore_account_text(&mut self, slot: Slot, text: Text) {
        assert!(self.account_texts.len() <= slot.index(), "accounts get their text in the order of slots");
        self.account_texts.resize(slot.index(), Text::NONE);
        self.account_texts.push(text);
    }

    pub fn restore_expiry(&mut self, expires_at: u64, pending: EventNumber, ledger: u32) {
        self.index_expiry((expires_at, pending), ledger);
    }

    /// Notes the newest change event of the journal.
    pub fn restore_last_event(&mut self, number: EventNumber, event: &JournalEvent) {
        self.last_expiry = (event.kind == EventKind::Expired).then_some((number, event.timestamp));
    }

    /// Sets the head, which is the last step of restoring the books.
    pub fn restore_head(&mut self, head: Head) {
        assert!(self.recent.events.is_empty() && self.sealed.is_none(), "books are restored before anything happens");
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
    /// Adds to `out` the transfer ids that the store must look up on disk, with their hashes. These are the ids of the
    /// events, and of the transfers that the events post, void or refund, unless memory holds them.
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
        if id.is_usable() && self.find_recent(id, hash).is_none() {
            out.push((id, hash));
        }
    }

    /// Adds to `out` the timestamps of imported accounts that the store must look up, because a transfer on disk may
    /// have the same timestamp.
    pub fn unresolved_timestamps(&self, events: &[Account], out: &mut Vec<u64>) {
        for event in events {
            let imported = event.flags.contains(AccountFlags::IMPORTED);
            // No transfer is later than the last one, and an account that isn't later than the last account is refused
            // anyway.
            let in_doubt = self.head.last_account_timestamp < event.timestamp
                && event.timestamp <= self.head.last_transfer_timestamp;
            if imported && in_doubt && !self.has_recent_transfer_timestamp(event.timestamp) {
                out.push(event.timestamp);
            }
        }
    }

    /// Adds to `out` the pending transfers that `expire(now, limit)` would expire, in order. The store must load those
    /// that are older than [`Self::recent_first`].
    pub fn due(&self, now: u64, limit: usize, out: &mut Vec<EventNumber>) {
        // The legs of a hold are consecutive events that expire at the same instant. The limit never separates them.
        let mut next_leg = None;
        for (count, &(expires_at, pending)) in self.expiries.range(..=(now, EventNumber(u64::MAX))).enumerate() {
            if count >= limit && next_leg != Some((expires_at, pending)) {
                break;
            }
            out.push(pending);
            next_leg = Some((expires_at, EventNumber(pending.0 + 1)));
        }
    }

    /// Adds a transfer that the store has read from disk. A pending transfer has a `state`, and no other transfer has.
    pub fn load_transfer(&mut self, number: EventNumber, transfer: Transfer, state: Option<PendingState>) {
        assert_eq!(
            transfer.flags.contains(TransferFlags::PENDING),
            state.is_some(),
            "a pending transfer has a state, no other has"
        );
        assert!(number < self.recent_first(), "what is in memory is not loaded");
        self.loaded.ids.insert(transfer.id, IdState::Event(number));
        self.loaded.transfers.insert(number, LoadedTransfer { transfer, state });
    }

    /// Notes the sum of the refunds on disk of a loaded transfer. The store must call this for each loaded transfer
    /// that the request refunds, even if the sum is zero.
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

    /// Forgets all that was loaded for the last request.
    pub fn unload(&mut self) {
        self.loaded.ids.clear();
        self.loaded.transfers.clear();
        self.loaded.transfer_timestamps.clear();
        self.loaded.refunded.clear();
        self.loaded.steps.clear();
    }
}

/// The version of the rules.
impl Books {
    /// Sets whether the rules for named accounts apply to the following requests. They apply by default. The store
    /// disables them below cluster version 3, where older binaries must compute the same results.
    pub fn set_has_names(&mut self, has_names: bool) {
        self.has_names = has_names;
    }

    pub(crate) fn has_names(&self) -> bool {
        self.has_names
    }

    /// Sets whether a void keeps the refusal of its transaction's payment or hold. It does by default. The store
    /// disables this below cluster version 4.
    pub fn set_keeps_declines(&mut self, keeps_declines: bool) {
        self.keeps_declines = keeps_declines;
    }

    pub(crate) fn keeps_declines(&self) -> bool {
        self.keeps_declines
    }

    /// Sets whether an expiry bounds the timestamps of later imports, and whether a retry of an imported record may
    /// omit the flag `imported`. Both apply by default. The store disables them below cluster version 5.
    pub fn set_has_revised_imports(&mut self, has_revised_imports: bool) {
        self.has_revised_imports = has_revised_imports;
    }

    pub(crate) fn has_revised_imports(&self) -> bool {
        self.has_revised_imports
    }
}

/// Authors.
impl Books {
    /// Sets the author of the accounts and transfers that the next request creates. It holds for that request only.
    pub fn set_author(&mut self, author: &Author) {
        let number = self.authors.number_of(author).unwrap_or(self.authors.next_number());
        self.request_author = RequestAuthor { name: author.clone(), number };
    }

    pub fn authors(&self) -> &Authors {
        &self.authors
    }

    /// Adds a request's new author to the table if the request has created anything, and unsets the author.
    fn record_author(&mut self, time: u64) {
        let RequestAuthor { name, number } = mem::take(&mut self.request_author);
        let has_events = self.head.next_event > self.request_first;
        let has_accounts = self.accounts.len() > self.request_accounts_before;
        if number == self.authors.next_number() && (has_events || has_accounts) {
            self.head.digest.add_author(number, &name);
            self.authors.push(name);
        }
        self.authors.note_request(number, time);
    }
}

/// Requests that are skipped.
impl Books {
    /// Burns the ids of transfers that are not executed, so that a retry can't execute them later. Ids that were used
    /// before keep their meaning; the store has loaded those that memory doesn't hold.
    pub fn burn_unused(&mut self, ids: impl IntoIterator<Item = TransferId>) {
        for id in ids {
            if id.is_usable() && self.find_transfer_id(id).is_none() {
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
        let record = self.record_at(slot);
        record.with(self.limit(slot), self.account_text(slot), self.authors.get(record.author()))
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

    /// Returns the records of all accounts in the order of slots, which is also the order of their timestamps.
    pub fn records(&self) -> &[AccountRecord] {
        &self.accounts
    }

    /// Iterates over all accounts with their limits and texts, in the order of slots.
    pub fn accounts(&self) -> impl ExactSizeIterator<Item = Account> {
        let mut limits = self.limits.iter().peekable();
        (0..self.next_slot().0).map(Slot).map(move |slot| {
            let limit = match limits.next_if(|(limited, _)| **limited == slot) {
                Some((_, limit)) => *limit,
                None => Amount::ZERO,
            };
            let record = self.record_at(slot);
            record.with(limit, self.account_text(slot), self.authors.get(record.author()))
        })
    }

    /// Looks an id up in memory.
    pub fn recent_id(&self, id: TransferId) -> Option<IdState> {
        self.find_recent(id, self.hash(id))
    }

    fn find_recent(&self, id: TransferId, hash: IdHash) -> Option<IdState> {
        self.recent.find(id, hash).or_else(|| self.sealed.as_ref()?.find(id, hash))
    }

    /// Looks a change event up in memory.
    pub fn recent_event(&self, number: EventNumber) -> Option<&JournalEvent> {
        self.recent_event_and_links(number).map(|(event, _)| event)
    }

    fn recent_event_and_links(&self, number: EventNumber) -> Option<(&JournalEvent, &Links)> {
        self.recent.event(number).or_else(|| self.sealed.as_ref()?.event(number))
    }

    /// Returns the oldest change event in memory, or the next one if there is none.
    pub fn recent_first(&self) -> EventNumber {
        self.sealed.as_ref().map_or(self.recent.first, |sealed| sealed.first)
    }

    /// Returns the oldest change event that [`Self::history`] can return. It may be on disk, too.
    pub fn history_first(&self) -> EventNumber {
        self.flushed.as_ref().map_or(self.recent_first(), |flushed| flushed.first)
    }

    /// Iterates over the change events of an account that are in memory, newest first.
    pub fn history(&self, slot: Slot) -> impl Iterator<Item = (EventNumber, &JournalEvent)> {
        let last_event = self.last_events.get(slot.index()).copied().unwrap_or(Link::NONE);
        self.history_from(slot, last_event.number())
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

    /// Iterates over the refunds of an original since the last flush, newest first. Each item is the refund's event,
    /// and the sum of the original's refunds up to and including that refund.
    pub fn recent_refunds(&self, original: EventNumber) -> impl Iterator<Item = (EventNumber, Amount)> {
        let all = (original, EventNumber(0))..=(original, EventNumber(u64::MAX));
        let refunds = self.recent_indexes().flat_map(move |indexes| indexes.refunds.range(all.clone()));
        refunds.rev().map(|((_, refund), sum)| (*refund, *sum))
    }

    /// Iterates over the event numbers or slots within a range that were indexed under a reference's key since the last
    /// flush, ascending.
    pub fn recent_references(&self, key: u64, within: Range<u64>) -> impl DoubleEndedIterator<Item = u64> {
        let within = (key, within.start)..(key, within.end.max(within.start));
        self.recent_indexes().flat_map(move |indexes| indexes.references.range(within.clone())).map(|(_, value)| *value)
    }

    /// Iterates over the indexes that are not on disk yet: first those of the sealed buffer, then the recent ones.
    fn recent_indexes(&self) -> impl DoubleEndedIterator<Item = &Indexes> {
        self.sealed.iter().map(|sealed| &sealed.indexes).chain([&self.recent.indexes])
    }

    /// Returns the state of a pending transfer if memory holds it: the transfer was resolved since the last flush, or
    /// is itself in memory.
    pub fn recent_pending_state(&self, pending: EventNumber) -> Option<PendingState> {
        let resolved = self.recent.pending_state(pending).or_else(|| self.sealed.as_ref()?.pending_state(pending));
        if resolved.is_some() {
            return resolved;
        }
        let event = self.recent_event(pending)?;
        if event.kind == EventKind::Pending { Some(PendingState::Open) } else { None }
    }
}

/// Hands change events over to the store.
impl Books {
    /// Returns how many change events the next seal would hand over.
    pub fn recent_events_count(&self) -> usize {
        self.recent.events.len()
    }

    /// Returns how many burnt ids the next seal would hand over.
    pub fn recent_burnt_count(&self) -> usize {
        self.recent.burnt.len()
    }

    /// Seals the write buffer, starts a new one, and returns the sealed buffer for the store to flush. Lookups still
    /// search the sealed buffer until [`Self::forget_sealed`].
    pub fn seal(&mut self) -> Arc<Sealed> {
        assert!(self.sealed.is_none(), "one flush after the other");
        // The memory of the last flushed buffer is reused, unless the store still holds a reference to that buffer.
        let discarded = self.flushed.take().and_then(Arc::into_inner);
        let (spare, retired) = discarded.map(Sealed::recycle).unzip();
        self.retired = retired;
        let next = Recent::new(self.head.next_event, spare.unwrap_or_default(), self.key);
        let full = mem::replace(&mut self.recent, next);

        let sealed = Arc::new(full.seal(self.head.clone()));
        self.sealed = Some(Arc::clone(&sealed));
        sealed
    }

    /// Ends lookups in what was sealed. Call it when the store has it on disk.
    pub fn forget_sealed(&mut self) {
        self.flushed = self.sealed.take();
    }
}

/// A balance change that a rule has decided on.
pub(crate) struct Decision<'a> {
    pub(crate) timestamp: u64,
    pub(crate) kind: EventKind,
    pub(crate) transfer: &'a Transfer,
    /// The hash of the transfer's id. An expiry has none, because it records no transfer.
    pub(crate) id_hash: Option<IdHash>,
    /// The event of the pending transfer that is posted, voided or expired.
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

    /// Looks a transfer id up in the write buffers, and then among the ids that the store has loaded.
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
            None => &self.loaded.transfers.get(&number).expect("the store loads what a request names").transfer,
        }
    }

    pub(crate) fn pending_state_at(&self, pending: EventNumber) -> PendingState {
        let loaded = || self.loaded.transfers.get(&pending).and_then(|loaded| loaded.state);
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
        let sealed = || self.sealed.as_ref().is_some_and(|sealed| sealed.has_transfer_timestamp(timestamp));
        self.recent.has_transfer_timestamp(timestamp) || sealed()
    }

    pub(crate) fn last_account_timestamp(&self) -> u64 {
        self.head.last_account_timestamp
    }

    pub(crate) fn last_transfer_timestamp(&self) -> u64 {
        self.head.last_transfer_timestamp
    }

    /// Returns the log time of the last change event, if that event is an expiry.
    pub(crate) fn trailing_expiry_timestamp(&self) -> Option<u64> {
        let (number, timestamp) = self.last_expiry?;
        (number.0 + 1 == self.head.next_event.0).then_some(timestamp)
    }

    fn next_slot(&self) -> Slot {
        Slot(u32::try_from(self.accounts.len()).expect("accounts are counted in 32 bits"))
    }
}

/// Writes for the rules. What was decided always succeeds.
impl Books {
    /// Begins a request whose last event has the log time `time`. Panics unless each event gets a new log time.
    pub(crate) fn begin_request(&mut self, time: u64, events_count: usize) {
        assert!(time <= TIMESTAMP_MAX, "log time fits in 63 bits");
        let before = time.checked_sub(events_count as u64);
        assert!(
            before.is_some_and(|before| before >= self.head.last_timestamp),
            "log time moves on by one for each event"
        );
        self.request_first = self.head.next_event;
        self.request_accounts_before = self.accounts.len();
    }

    /// Adds the accounts that the request changed to the digest again, records its author, and moves log time on.
    pub(crate) fn end_request(&mut self, time: u64) {
        assert!(!self.is_chain_open, "each chain ends in its request");
        for slots in self.request_touched.chunks(PREFETCHED_AT_ONCE) {
            for slot in slots {
                self.prefetch_account(*slot);
            }
            for slot in slots {
                self.head.digest.add_record(&self.accounts[slot.index()]);
            }
        }
        self.request_touched.clear();
        self.record_author(time);
        self.head.last_timestamp = time;
        self.free_retired_share();
    }

    /// Frees the current request's share of the retired write buffer.
    fn free_retired_share(&mut self) {
        let Some(retired) = &mut self.retired else { return };
        let events_count = self.head.next_event.0 - self.request_first.0;
        retired.free_share(events_count as usize);
        if retired.remaining_count() == 0 {
            self.retired = None;
        }
    }

    pub(crate) fn create_account(&mut self, mut account: Account) {
        assert!(account.timestamp > self.head.last_account_timestamp, "accounts are in the order of their timestamps");
        let slot = self.next_slot();
        account.author = self.request_author.name.clone();
        let record = AccountRecord { reserved: self.request_author.number.0, ..account.record() };
        self.insert_account(slot, record);
        self.head.last_account_timestamp = account.timestamp;
        self.head.digest.add_account(&account);
        if !account.text.is_empty() {
            self.index_reference(RecordKind::Account, account.ledger, account.text.reference(), slot.0.into());
            self.restore_account_text(slot, account.text);
        }
    }

    /// Indexes a record by its reference, for searches in its ledger and in all ledgers. `value` is an account's slot,
    /// or a transfer's event number.
    fn index_reference(&mut self, kind: RecordKind, ledger: u32, reference: &str, value: u64) {
        if reference.is_empty() {
            return;
        }
        for ledger in [ledger, ALL_LEDGERS] {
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

    /// Stores an account's overdraft limit without updating the digest, and returns the previous limit.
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

    /// Logs a change so that it can be undone, if a chain is open.
    fn note_change(&mut self, change: Change) {
        if self.is_chain_open {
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
        let author = self.request_author.number;
        let event = JournalEvent { timestamp, kind, author, transfer: transfer.clone(), pending, debit, credit };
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

    /// Applies `change` to an account as part of event `number`. Returns the account's new flags and balances, and the
    /// link to the previous event that changed the account.
    #[inline(always)]
    fn change_account(
        &mut self,
        slot: Slot,
        number: EventNumber,
        change: impl FnOnce(&mut AccountRecord),
    ) -> (Side, Link) {
        let account = &mut self.accounts[slot.index()];
        let last = mem::replace(&mut self.last_events[slot.index()], Link::to(number));
        // The request's first change of an account takes the account out of the digest. `end_request` adds it again.
        if last.is_before(self.request_first) {
            self.head.digest.remove_record(account);
            self.request_touched.push(slot);
        }
        if self.is_chain_open {
            self.undo_accounts.push((slot, *account));
        }

        change(account);
        (Side { slot, flags: account.flags, balances: account.balances() }, last)
    }

    /// Updates the latest timestamps, the count of open pending transfers and the index of expiries for a new event.
    /// `head.next_event` must still be that event's number.
    fn update_head(&mut self, event: &JournalEvent) {
        if event.kind.records_transfer() {
            self.head.last_transfer_timestamp = event.transfer.timestamp;
        } else {
            self.last_expiry = Some((self.head.next_event, event.timestamp));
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
        assert!(!self.is_chain_open, "chains follow each other");
        self.is_chain_open = true;
        Savepoint {
            head: self.head.clone(),
            accounts: self.accounts.len(),
            recent: self.recent.mark(),
            request_touched: self.request_touched.len(),
        }
    }

    /// Keeps what the chain did.
    pub(crate) fn keep_chain(&mut self) {
        self.is_chain_open = false;
        self.undo_accounts.clear();
        self.undo_changes.clear();
    }

    /// Returns to the state at the savepoint.
    pub(crate) fn undo_chain(&mut self, savepoint: Savepoint) {
        self.is_chain_open = false;
        self.undo_events(&savepoint);
        self.undo_account_creations(savepoint.accounts);
        while let Some(change) = self.undo_changes.pop() {
            match change {
                Change::ExpiryAdded(expiry, ledger) => self.unindex_expiry(expiry, ledger),
                Change::ExpiryRemoved(expiry, ledger) => self.index_expiry(expiry, ledger),
                Change::Limit(slot, before) => _ = self.store_limit(slot, before),
                Change::ClosedUntil(ledger, Some(before)) => _ = self.closed_until.insert(ledger, before),
                Change::ClosedUntil(ledger, None) => _ = self.closed_until.remove(&ledger),
                Change::RefundAdded(events) => _ = self.recent.indexes.refunds.remove(&events),
                Change::ReferenceAdded(entry) => _ = self.recent.indexes.references.remove(&entry),
            }
        }
        self.request_touched.truncate(savepoint.request_touched);
        self.head = savepoint.head;
    }

    /// Removes the events since the savepoint, and gives their accounts the earlier balances, flags and last events.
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

    /// Removes all accounts but the first `count`.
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

#[cfg(test)]
mod tests {
    use alloc::{format, vec};

    use super::*;
    use crate::{Action, Item, ItemAmount, LEGS_MAX, Name, Source, Step};

    /// Books payments of one leg, each in its own request.
    fn pay(books: &mut Books, count: usize) {
        for _ in 0..count {
            let item = Item {
                name: Name::EMPTY,
                amount: ItemAmount::Exactly(Amount(1)),
                code: Some(1),
                to: Some(AccountId(2)),
                sources: vec![Source::new(AccountId(1))],
                splits: Vec::new(),
            };
            let time = books.head.last_timestamp + LEGS_MAX as u64;
            let id = Name::new(&format!("order-{time}")).unwrap();
            books.create_steps(time, &[Step::new(1, id, Action::Pay { items: vec![item] })], &mut Vec::new());
        }
    }

    #[test]
    fn old_legs_are_freed_by_later_requests_and_not_by_the_seal() {
        let mut books = Books::new(HashKey::new([1; 16]));
        let accounts = [1, 2].map(|id| Account { id: AccountId(id), ledger: 1, code: 1, ..Account::default() });
        books.create_accounts(1_000, &accounts, &mut Vec::new());
        pay(&mut books, 100);
        books.seal();
        books.forget_sealed();

        let remaining_count = |books: &Books| books.retired.as_ref().map(Retired::remaining_count);
        books.seal();
        assert_eq!(remaining_count(&books), Some(200), "each payment has a text and a key");
        pay(&mut books, 1);
        assert_eq!(remaining_count(&books), Some(192));
        pay(&mut books, 24);
        assert_eq!(remaining_count(&books), None);
    }
}
