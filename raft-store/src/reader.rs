//! Serves queries from the applied state. Each response is consistent as of one log index, and includes that index.
//!
//! A query takes the read lock, and collects the data that it needs from memory, the applied log index, and an
//! immutable view of the on-disk state. It then releases the lock. If the query also needs data from disk, a background
//! thread reads the data through that view.
//!
//! All accounts are in memory, and so are the transfers since the last flush. Older transfers are in the on-disk
//! journal, and are found through the indexes by id, account or reference (`runs.rs`), or by a scan.
//!
//! Invariants
//! * A response reflects the moment when the lock was held, even if it includes events that were read from disk
//!   afterwards, because change events are immutable. The exception is a list of accounts (`account_list.rs`).
//! * Long in-memory searches (through all accounts, or through one account's events) work in chunks, and release the
//!   lock and yield after each chunk. Dropping the future, for example at a deadline, therefore stops the search.
//! * Queued disk reads are cancelled when their caller's future is dropped.
//! * A query examines at most [`EXAMINED_MAX`] events. If it reaches that limit, it returns how far it got
//!   (`scanned_to`). That position is within the requested range, so a caller that continues from it makes progress.
//!
//! Not here: whether this replica is fresh enough to serve a read (`node`), and the encoding of responses (`proto`).

mod account_list;
mod references;
mod scan;
mod scrub;
mod transactions;
mod transfers;
mod verify;

use std::{
    ops::Range,
    sync::{self, Arc},
};

pub use account_list::AccountListFilter;
use jangbu_control::{Quotas, Suspension};
use jangbu_ledger::{
    Account, AccountId, Authors, EventNumber, Head, JournalEvent, QueryFilter, Slot, Transfer, TransferId,
};
use jangbu_proto::{
    chart::Charts,
    cluster::v1::{AdminCommand, AuditRecord, MonitoredBackup, Token},
};
use jangbu_raft_log::{
    blocking::{Blocking, Lane, run_blocking},
    error::{Damage, Fatal, StoreError},
    type_config::LogId,
};
pub use scan::{EXAMINED_MAX, MissingStart};
pub use scrub::{ScrubPass, ScrubStep};
use tokio::{
    sync::{Mutex, watch},
    task::yield_now,
};
pub use verify::VerifyReport;

pub use crate::state::PAGE_TEXT_BYTES_MAX;
use crate::{
    engine::Usage,
    export_reader::ExportReader,
    flushed_state::FilterUsage,
    snapshot::Snapshots,
    state::{AppliedPoint, DigestHistory, ReplicaState, SharedState, StateMark},
};

/// The number of accounts that a query examines each time it takes the lock: some hundreds of microseconds of work.
const ACCOUNTS_CHUNK: usize = 16_384;

/// The number of events that are read from the journal together. Their pages, up to three megabytes, stay in the
/// engine's cache meanwhile.
const EVENTS_AT_ONCE: usize = 128;

/// A response, and the point in the log at which it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read<T> {
    pub at: AppliedPoint,
    pub value: T,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The timestamp at which the scan stopped because it had examined too many events, or 0 if it didn't stop early.
    /// The page has every match up to this timestamp (down to it, if reversed).
    pub scanned_to: u64,
}

impl<T> Page<T> {
    fn whole(items: Vec<T>) -> Page<T> {
        Page { items, scanned_to: 0 }
    }

    fn map<U>(self, to: impl FnMut(T) -> U) -> Page<U> {
        Page { items: self.items.into_iter().map(to).collect(), scanned_to: self.scanned_to }
    }
}

/// Reads the state that a `StateMachine` writes. Clones are cheap.
#[derive(Clone)]
pub struct StateReader {
    shared: SharedState,
    /// The node whose replica this is.
    node_id: u64,
    blocking: Arc<dyn Blocking>,
    snapshots: Snapshots,
    fatal: Fatal,
    /// A page of change events ends with this much text.
    page_text_bytes_max: usize,
    /// The lock that a verification holds while it reads a piece of the journal.
    recounting: Arc<Mutex<()>>,
    /// The lock that a scrub holds while it reads the whole state.
    scrubbing: Arc<Mutex<()>>,
}

impl StateReader {
    pub(crate) fn new(
        shared: SharedState,
        node_id: u64,
        blocking: Arc<dyn Blocking>,
        snapshots: Snapshots,
        fatal: Fatal,
        page_text_bytes_max: usize,
    ) -> StateReader {
        StateReader {
            shared,
            node_id,
            blocking,
            snapshots,
            fatal,
            page_text_bytes_max,
            recounting: Arc::default(),
            scrubbing: Arc::default(),
        }
    }

    /// Whether this replica has reached the entry that made its node a member. Until then, it holds nothing, or a part
    /// of the cluster's history from before the node existed.
    pub fn has_state(&self) -> bool {
        // Ids only increase, so no earlier membership has an id as high as this node's.
        self.highest_node_id() >= self.node_id
    }

    pub fn applied(&self) -> AppliedPoint {
        self.shared.read().point()
    }

    pub fn mark(&self) -> StateMark {
        self.shared.read().mark()
    }

    pub fn head(&self) -> Head {
        self.shared.read().books.head()
    }

    /// Returns the number of events that are in the state on disk. Later events are only in the log and in memory.
    pub fn flushed_events_count(&self) -> u64 {
        self.shared.read().flushed.header.head.next_event.0
    }

    pub fn accounts_count(&self) -> u64 {
        self.shared.read().books.accounts_count() as u64
    }

    /// Returns the number of transfers, steps and groups that the rules have refused since this state was opened.
    pub fn refusals_count(&self) -> u64 {
        self.shared.read().refusals.count
    }

    /// When the next pending transfer expires, in log time.
    pub fn next_expiry(&self) -> Option<u64> {
        self.shared.read().books.next_expiry()
    }

    /// The cluster's version; entries and snapshots are of it or of an earlier one.
    pub fn version(&self) -> u32 {
        self.shared.read().control.version()
    }

    /// Returns the declarations of all ledgers, without copying them.
    pub fn charts(&self) -> Arc<Charts> {
        self.shared.read().control.charts().clone()
    }

    /// Returns the token with this id, even if it is revoked.
    pub fn token(&self, id: &str) -> Option<Token> {
        self.shared.read().control.token(id).cloned()
    }

    /// The tokens that match, by id.
    pub fn tokens(&self, matches: impl Fn(&Token) -> bool) -> Vec<Token> {
        self.shared.read().control.tokens().filter(|token| matches(token)).cloned().collect()
    }

    /// Estimates how many stored ids and timestamps these events would look up on disk if they were applied now. Also
    /// returns the ids that memory can't judge, which [`Self::count_likely_stored`] can count.
    pub fn disk_lookups(&self, accounts: &[Account], transfers: &[Transfer]) -> (usize, Vec<TransferId>) {
        let state = self.shared.read();
        crate::state_machine::DiskLookup::of(&state, accounts, transfers).estimate(&state.flushed)
    }

    /// Returns how many of these ids are stored on disk, by the filters: a few in a hundred too many. Blocks on the
    /// disk.
    pub async fn count_likely_stored(&self, ids: Vec<TransferId>) -> Result<usize, StoreError> {
        let flushed = self.shared.read().flushed.clone();
        let ids = ids.into_iter().map(|id| (id, flushed.hash_key.hash(id.0))).collect();
        self.on_disk(move || flushed.count_likely_stored(ids)).await
    }

    /// Returns the refusal that a command on tokens, quotas or declarations would get if it were applied now.
    pub fn check_admin(&self, command: &AdminCommand) -> Result<(), String> {
        self.shared.read().control.check(command)
    }

    /// Reads the quotas and what is used of them, at one log index.
    pub fn read_quotas<T>(&self, read: impl FnOnce(&Quotas, &jangbu_ledger::Usage) -> T) -> T {
        let state = self.shared.read();
        read(state.control.quotas(), state.books.usage())
    }

    /// Reads what is suspended, at one log index.
    pub fn read_suspension<T>(&self, read: impl FnOnce(&Suspension) -> T) -> T {
        read(self.shared.read().control.suspension())
    }

    /// Reads the table of authors, at one log index.
    pub fn read_authors<T>(&self, read: impl FnOnce(&Authors) -> T) -> T {
        let state = self.shared.read();
        read(state.books.authors())
    }

    /// Returns the log time at which the last backup was completed, or 0 if there was none.
    pub fn backed_up_at(&self) -> u64 {
        self.shared.read().control.backed_up_at()
    }

    /// Returns the index of the last entry that a backup has reported as archived, or 0 if there is none.
    pub fn backed_up_index(&self) -> u64 {
        self.shared.read().control.backed_up_index()
    }

    /// Returns the continuous backups that the cluster monitors, in the order of their locations.
    pub fn monitored_backups(&self) -> Vec<MonitoredBackup> {
        self.shared.read().control.monitored_backups().to_vec()
    }

    /// Returns at most `limit` audit records from `number` on, the length of the whole audit trail, and the hash of its
    /// last record. Records are numbered from 1.
    pub async fn audit(&self, number: u64, limit: usize) -> Result<(Vec<AuditRecord>, u64, [u8; 32]), StoreError> {
        let (flushed, recent, count, last_hash) = {
            let state = self.shared.read();
            let recent: Vec<AuditRecord> = state.control.recent_from(number).take(limit).cloned().collect();
            (state.flushed.clone(), recent, state.control.records_count(), state.control.last_hash())
        };
        let mut records = self.on_disk(move || flushed.audit(number, limit)).await?;
        let missing = records.last().map_or(number, |record| record.number + 1);
        records.extend(recent.into_iter().filter(|record| record.number >= missing));
        records.truncate(limit);
        Ok((records, count, last_hash))
    }

    /// Returns the highest node id in all memberships that were ever applied here. Node ids are never reused.
    pub fn highest_node_id(&self) -> u64 {
        self.shared.read().highest_node_id
    }

    /// The digests at every 1,024th index, newest last. Those before the last start are not among them.
    pub fn digests(&self) -> Vec<(u64, [u8; 16])> {
        self.shared.read().digests()
    }

    /// Returns [`Self::digests`], and the digest after each of the last 1,024 entries. Includes saved digests from
    /// before the last start.
    pub fn digest_history(&self) -> DigestHistory {
        self.shared.read().digest_history()
    }

    /// Returns a channel that holds the damage that was found in the state in use, if any.
    pub fn damage(&self) -> watch::Receiver<Option<Damage>> {
        self.snapshots.shared().directory.damage.subscribe()
    }

    /// Records that the state in use is damaged, also for later starts. Blocks on the disk.
    pub async fn record_damage(&self, damage: Damage) {
        let this = self.clone();
        let record = move || this.record_damage_of(this.snapshots.state_number(), &damage);
        run_blocking(&*self.blocking, Lane::Read, record).await;
    }

    fn record_damage_of(&self, state_number: u64, damage: &Damage) {
        let engine = self.shared.read().flushed.engine.clone();
        self.snapshots.record_damage(state_number, &*engine, damage);
    }

    /// Clears the mark on the state if a read error has caused it. The caller must have checked [`Self::is_intact`].
    /// Blocks on the disk.
    pub async fn clear_read_error(&self) {
        let snapshots = self.snapshots.clone();
        let engine = self.shared.read().flushed.engine.clone();
        run_blocking(&*self.blocking, Lane::Read, move || snapshots.clear_read_error(&*engine)).await;
    }

    /// The log index of the last flush: a restart applies the entries after it.
    pub fn flushed_index(&self) -> u64 {
        self.shared.read().flushed.header.applied_index()
    }

    /// A reader of everything that was flushed.
    pub fn export_reader(&self) -> ExportReader {
        ExportReader::of(self.shared.read().flushed.clone())
    }

    /// The memory and disk space that the state's engine uses.
    pub fn usage(&self) -> Usage {
        let flushed = self.shared.read().flushed.clone();
        flushed.engine.usage()
    }

    pub fn filter_usage(&self) -> FilterUsage {
        let flushed = self.shared.read().flushed.clone();
        flushed.filter_usage()
    }

    /// Stops this replica because its state or its log differs from the others', and prevents any start with this
    /// state. Blocks on the disk, on the caller's thread: the process may end as soon as the error is raised, and the
    /// fence must exist by then.
    pub fn fence(&self, reason: impl Into<String>) {
        let reason = reason.into();
        self.snapshots.write_fence(&reason);
        self.fatal.raise(StoreError::Fenced(reason));
    }

    /// Waits for a fatal error; for ever, if all goes well.
    pub async fn fatal(&self) -> Arc<StoreError> {
        self.fatal.raised().await
    }

    /// Returns the log id of the committed membership if the node was removed from the cluster, and `None` otherwise.
    pub fn removed(&self, node_id: u64) -> Option<LogId> {
        let state = self.shared.read();
        let is_member = state.membership.membership().get_node(&node_id).is_some();
        // Ids only increase: one above all former members is of a node that is yet to be added.
        let was_member = node_id <= state.highest_node_id;
        if was_member && !is_member { *state.membership.log_id() } else { None }
    }

    /// Returns the accounts that exist, in the order of `ids`.
    pub async fn lookup_accounts(&self, ids: Vec<AccountId>) -> Result<Read<Vec<Account>>, StoreError> {
        let state = self.shared.read();
        let value = ids.iter().filter_map(|id| state.books.account(*id)).collect();
        Ok(Read { at: state.point(), value })
    }

    /// Returns the accounts that match a filter. The candidates are the accounts of the filter's time range, narrowed
    /// by the index if the filter has a reference.
    ///
    /// The fields that a filter compares never change, so the search may release the lock. The matches are then read at
    /// one moment, together with the matching accounts that were created meanwhile.
    pub async fn query_accounts(&self, filter: QueryFilter) -> Result<Read<Vec<Account>>, StoreError> {
        let (count, slots) = {
            let state = self.shared.read();
            let accounts = state.books.records();
            let max = if filter.timestamp_max == 0 { u64::MAX } else { filter.timestamp_max };
            let first = accounts.partition_point(|account| account.timestamp < filter.timestamp_min);
            let end = accounts.partition_point(|account| account.timestamp <= max);
            (accounts.len() as u32, first as u32..end as u32)
        };
        let found = match filter.reference.is_empty() {
            true => self.scan_accounts(&filter, slots).await,
            false => self.slots_by_reference(&filter, slots).await?,
        };

        let state = self.shared.read();
        let newer = (count..state.books.accounts_count() as u32).map(Slot);
        let newer = newer.filter(|slot| filter.matches_account(&state.books.account_at(*slot)));
        let limit = filter.limit as usize;
        let account = |slot| state.books.account_at(slot);
        let value = match filter.is_reversed() {
            true => newer.rev().chain(found).take(limit).map(account).collect(),
            false => found.into_iter().chain(newer).take(limit).map(account).collect(),
        };
        Ok(Read { at: state.point(), value })
    }

    /// Returns the slots in a range whose accounts match a filter without a reference, in the filter's order.
    async fn scan_accounts(&self, filter: &QueryFilter, mut slots: Range<u32>) -> Vec<Slot> {
        let mut found = Vec::new();
        let limit = filter.limit as usize;
        loop {
            {
                let state = self.shared.read();
                let chunk = std::iter::from_fn(|| if filter.is_reversed() { slots.next_back() } else { slots.next() });
                let matches = |slot: &Slot| filter.matches_record(state.books.record_at(*slot));
                found.extend(chunk.take(ACCOUNTS_CHUNK).map(Slot).filter(matches).take(limit - found.len()));
            }
            if slots.is_empty() || found.len() == limit {
                return found;
            }
            yield_now().await;
        }
    }

    /// Returns the first `limit` accounts whose ids are in the range of named accounts, but which have no name. Only a
    /// cluster below version 3 can create such accounts.
    pub async fn unnamed_accounts_in_named_range(&self, limit: usize) -> Vec<Account> {
        let mut found = Vec::new();
        let mut slots = 0..self.accounts_count() as u32;
        while !slots.is_empty() && found.len() < limit {
            {
                let books = &self.shared.read().books;
                let chunk = slots.by_ref().take(ACCOUNTS_CHUNK).map(Slot);
                let in_range = chunk.filter(|slot| books.record_at(*slot).id.is_in_named_range());
                found.extend(in_range.map(|slot| books.account_at(slot)).filter(|account| !account.is_named()));
            }
            yield_now().await;
        }
        found.truncate(limit);
        found
    }

    /// The transfers of these events, from memory or from the disk.
    async fn transfers_at(&self, numbers: Vec<EventNumber>) -> Result<Vec<Transfer>, StoreError> {
        Ok(self.events_at(numbers).await?.into_iter().map(|event| event.transfer).collect())
    }

    /// Returns these events, from memory or from the disk.
    async fn events_at(&self, numbers: Vec<EventNumber>) -> Result<Vec<JournalEvent>, StoreError> {
        let (recent, flushed) = {
            let state = self.shared.read();
            let event = |number: &EventNumber| state.books.recent_event(*number).cloned();
            (Vec::from_iter(numbers.iter().map(event)), state.flushed.clone())
        };
        let older = numbers.into_iter().zip(&recent).filter(|(_, found)| found.is_none());
        let older = Vec::from_iter(older.map(|(number, _)| number));
        let older = if older.is_empty() { Vec::new() } else { self.on_disk(move || flushed.events(&older)).await? };
        let mut older = older.into_iter();
        Ok(recent.into_iter().filter_map(|found| found.or_else(|| older.next())).collect())
    }

    /// Runs a query's disk work in the read lane, unless the caller is cancelled first. The lane's queue holds only a
    /// weak reference to the work, so that any number of cancelled calls cost no reads and keep little memory.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let owned = Arc::new(sync::Mutex::new(Some(self.handling_errors(work))));
        let queued = Arc::downgrade(&owned);
        let unless_cancelled = move || {
            let Some(owned) = queued.upgrade() else { return Ok(None) };
            let work = owned.lock().expect("no work is done under this lock").take();
            work.map(|work| work()).transpose()
        };
        let value = run_blocking(&*self.blocking, Lane::Read, unless_cancelled).await?;
        Ok(value.expect("work is skipped only if this future was dropped"))
    }

    /// Makes disk work handle its own error, because its caller may be gone by then. Corruption fails the call and is
    /// recorded. Any other error stops the replica.
    fn handling_errors<T, W>(&self, work: W) -> impl FnOnce() -> Result<T, StoreError> + Send + 'static + use<T, W>
    where
        T: 'static,
        W: FnOnce() -> Result<T, StoreError> + Send + 'static,
    {
        let this = self.clone();
        let state_number = self.snapshots.state_number();
        move || {
            work().map_err(|error| match &error {
                StoreError::Corrupt(damage) => {
                    this.record_damage_of(state_number, damage);
                    error
                }
                _ => StoreError::Fenced(this.fatal.raise(error).to_string()),
            })
        }
    }
}

fn event_in_memory(state: &ReplicaState, number: EventNumber) -> &JournalEvent {
    state.books.recent_event(number).expect("memory holds every event from the first it names")
}
