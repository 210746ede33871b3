//! Raft's state machine: applies each committed entry by loading the records that it needs from disk, running the
//! ledger's rules, and replying.
//!
//! 1. Decode the entry, and determine which of the records that it needs aren't in memory.
//! 2. Read those records from disk.
//! 3. Take the write lock, add the records to the in-memory state temporarily, execute the entry's requests, and remove
//!    the added records again.
//! 4. Send the replies, and start a flush if one is due.
//!
//! Invariants
//! * Applying is deterministic: an entry's effect depends only on that entry and the earlier ones, never on a clock,
//!   randomness or the machine. Time comes from the entry's timestamp, which is adjusted so that it always increases.
//! * Operators can suspend writes, and the suspension is itself a log entry. If a request follows that entry in the log
//!   and the suspension applies to its caller, the request isn't executed, even if a node admitted it before the
//!   suspension.
//! * Every proposer that is waiting for an entry gets a reply, but only after the entry has been applied.
//! * The replica stops if this binary can't decode an entry, or if any disk error occurs.
//!
//! Not here: the rules (`ledger`), when to flush (`flush.rs`), snapshots (`snapshot.rs`).

use std::{collections::BTreeMap, io, sync::Arc};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use jangbu_control::{
    ControlError, VERSION_WITH_ADMIN, VERSION_WITH_NAMES, VERSION_WITH_PAID_BY, VERSION_WITH_REVISED_IMPORTS,
};
use jangbu_ledger::{
    Account, Amount, CreateAccountStatus, CreateResult, CreateTransferStatus, EventNumber, IdHash, PendingState, Step,
    StepOutcome, Transfer, TransferFlags, TransferId,
};
use jangbu_proto::{
    batch::{Batch, Kind, Operation, RepliesBuilder, RequestView},
    convert::event_result,
};
use jangbu_raft_log::{
    AppliedEntry, Command, Entry, Fatal, LogId, LogStore, RecentMean, StoreError, TypeConfig,
    blocking::{Blocking, Lane, run_blocking},
    type_config::{SnapshotMeta, StoredMembership},
};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{EntryResponder, RaftStateMachine},
};
use prost::Message as _;
use tokio::time::Instant;

use crate::{
    flush::{Flusher, Flushes},
    flushed_state::{FlushedState, FoundId},
    snapshot::{Snapshot, SnapshotBuilder, SnapshotData, Snapshots, install},
    state::{ReplicaState, SharedState, StateConfig},
    step_lookup::StepLookup,
};

/// The state machine yields after it has applied this many bytes, a millisecond or two of work, because Raft's
/// heartbeats may need the same thread.
const YIELD_AFTER_BYTES: usize = 256 << 10;

/// openraft's state machine: the state of one group.
pub struct StateMachine {
    pub(crate) shared: SharedState,
    pub(crate) snapshots: Snapshots,
    pub(crate) log: LogStore,
    pub(crate) flushes: Flushes,
    pub(crate) config: StateConfig,
    pub(crate) blocking: Arc<dyn Blocking>,
    pub(crate) fatal: Fatal,
    scratch: Scratch,
    apply_time: Arc<RecentMean>,
}

/// Buffers that are reused from entry to entry.
#[derive(Default)]
struct Scratch {
    /// The accounts and the transfers of all requests of the entry, in order.
    accounts: Vec<Account>,
    transfers: Vec<Transfer>,
    account_results: Vec<CreateResult<CreateAccountStatus>>,
    transfer_results: Vec<CreateResult<CreateTransferStatus>>,
    step_outcomes: Vec<StepOutcome>,
}

/// What an entry needs that is not in memory.
#[derive(Default)]
pub(crate) struct DiskLookup {
    /// Open pending transfers that the cache had.
    cached: Vec<(EventNumber, Transfer)>,
    /// The transfer ids that may be stored on disk.
    ids: Vec<(TransferId, IdHash)>,
    /// The ids that refunds name.
    originals: Vec<TransferId>,
    /// The timestamps of imported accounts, which no stored transfer may have.
    timestamps: Vec<u64>,
    /// The flushed pending transfers that are due to expire.
    due: Vec<EventNumber>,
}

/// What was found on the disk.
#[derive(Default)]
struct DiskLookupResults {
    /// Open pending transfers.
    open: Vec<(EventNumber, Transfer)>,
    found: BTreeMap<TransferId, FoundId>,
    /// The states of the pending transfers in `found`.
    states: BTreeMap<EventNumber, PendingState>,
    /// The sum of the refunds of each original in `found`.
    refunded: BTreeMap<EventNumber, Amount>,
    timestamps: Vec<u64>,
}

impl StateMachine {
    pub(crate) fn new(
        state: ReplicaState,
        flusher: Flusher,
        snapshots: Snapshots,
        log: LogStore,
        config: StateConfig,
        blocking: Arc<dyn Blocking>,
        fatal: Fatal,
    ) -> StateMachine {
        let shared = SharedState::new(state);
        StateMachine {
            flushes: Flushes::new(flusher, shared.clone(), log.clone(), blocking.clone(), fatal.clone()),
            shared,
            snapshots,
            log,
            config,
            blocking,
            fatal,
            scratch: Scratch::default(),
            apply_time: Arc::default(),
        }
    }

    /// Returns the mean time in which recent entries were applied, including lookups and waits for a flush.
    pub fn apply_time(&self) -> Arc<RecentMean> {
        self.apply_time.clone()
    }

    /// Applies one committed entry of any kind in memory, and returns its encoded replies.
    async fn apply_entry(&mut self, entry: Entry) -> Result<AppliedEntry, StoreError> {
        self.flushes.adopt_finished()?;
        let id = entry.log_id;
        let replies = match entry.payload {
            EntryPayload::Blank => {
                self.shared.write().advance(id);
                Bytes::new()
            }
            EntryPayload::Membership(membership) => {
                let mut state = self.shared.write();
                state.adopt_membership(StoredMembership::new(Some(id), membership), self.config.version_max)?;
                state.advance(id);
                Bytes::new()
            }
            EntryPayload::Normal(Command(body)) => {
                self.flushes.count(body.len());
                let batch =
                    Batch::parse(body).map_err(|error| StoreError::unreadable_entry(id.index, &error.to_string()))?;
                match batch.kind() {
                    Kind::Batch => self.apply_requests(id, &batch).await?,
                    Kind::Expiry => self.apply_expiry(id, batch.time()).await?,
                    Kind::Admin => self.apply_admin(id, &batch)?,
                    Kind::Skipped => self.apply_skipped(id, &batch).await?,
                }
            }
        };
        Ok(AppliedEntry { log_index: id.index, term: id.leader_id.term, replies })
    }

    /// Executes a batch of clients' requests: loads what they need, decides each request, and records the entry as
    /// applied. Returns the encoded replies.
    async fn apply_requests(&mut self, id: LogId, batch: &Batch) -> Result<Bytes, StoreError> {
        self.scratch.unpack(batch);
        if batch.requests().any(|request| request.operation == Operation::CreateSteps) {
            let lookup = StepLookup::of(&self.shared.read(), batch.requests().map(|request| request.steps.as_slice()));
            self.load_steps(lookup).await?;
        }
        let lookup = self.disk_lookup();
        let results = self.look_up_on_disk(lookup).await?;

        let mut replies = RepliesBuilder::new();
        let mut state = self.shared.write();
        // The books don't store these switches. They are set here because every request passes here, also in a replay.
        let version = state.control.version();
        state.books.set_has_names(version >= VERSION_WITH_NAMES);
        state.books.set_keeps_declines(version >= VERSION_WITH_PAID_BY);
        state.books.set_has_revised_imports(version >= VERSION_WITH_REVISED_IMPORTS);
        let scratch = &mut self.scratch;
        load(&mut state, results);

        let mut accounts = scratch.accounts.as_slice();
        let mut transfers = scratch.transfers.as_slice();
        for (time, request) in batch.stamped(state.books.head().last_timestamp) {
            if !state.control.suspension().allows_write(request.author.as_str()) {
                match request.operation {
                    Operation::CreateAccounts => accounts = &accounts[request.events_count as usize..],
                    Operation::CreateTransfers => transfers = &transfers[request.events_count as usize..],
                    Operation::CreateSteps => {}
                }
                state.books.advance(time);
                replies.push_suspended();
                continue;
            }
            state.books.set_author(&request.author);
            match request.operation {
                Operation::CreateAccounts => {
                    let events = take_events(&mut accounts, request);
                    scratch.account_results.clear();
                    state.books.create_accounts(time, events, &mut scratch.account_results);
                    replies.push(time, scratch.account_results.iter().map(event_result));
                }
                Operation::CreateTransfers => {
                    let events = take_events(&mut transfers, request);
                    scratch.transfer_results.clear();
                    state.books.create_transfers(time, events, &mut scratch.transfer_results);
                    state.refusals.note(events, &scratch.transfer_results);
                    replies.push(time, scratch.transfer_results.iter().map(event_result));
                }
                Operation::CreateSteps => {
                    scratch.step_outcomes.clear();
                    let refusals_before = state.books.recent_step_refusals_count();
                    state.books.create_steps(time, &request.steps, &mut scratch.step_outcomes);
                    let stored_count = state.books.recent_step_refusals_count() - refusals_before;
                    state.refusals.count_steps(&request.steps, &scratch.step_outcomes, stored_count);
                    self.flushes.count_steps(&request.steps, &scratch.step_outcomes);
                    replies.push_steps(time, &scratch.step_outcomes);
                }
            }
        }

        state.books.unload();
        state.advance(id);
        Ok(replies.finish())
    }

    /// Applies an expiry entry: expires the pending transfers that are due. The expiries get consecutive timestamps,
    /// which begin at `time`, or right after the last timestamp if that is later.
    async fn apply_expiry(&mut self, id: LogId, time: u64) -> Result<Bytes, StoreError> {
        let mut lookup = DiskLookup::default();
        let mut due = Vec::new();
        let now = {
            let state = self.shared.read();
            let now = time.max(state.books.head().last_timestamp + 1);
            state.books.due(now, self.config.expiries_per_entry_max, &mut due);
            lookup.due.extend(due.iter().copied().filter(|number| *number < state.books.recent_first()));
            now
        };

        let results = self.look_up_on_disk(lookup).await?;
        let mut state = self.shared.write();
        load(&mut state, results);
        if due.is_empty() {
            state.books.advance(now);
        } else {
            let expired = state.books.expire(now + due.len() as u64 - 1, due.len());
            assert_eq!(expired, due.len(), "what was due a moment ago is due still");
        }
        state.books.unload();
        state.advance(id);
        Ok(Bytes::new())
    }

    /// Applies an administrative command, and returns its encoded audit record.
    fn apply_admin(&mut self, id: LogId, batch: &Batch) -> Result<Bytes, StoreError> {
        execute_admin(&mut self.shared.write(), id, batch.time(), batch.admin(), self.config.version_max)
    }

    /// Applies an entry that an operator marked as skipped. Executes none of its requests, burns the unused ids of
    /// their transfers, refuses their steps, and records that in the audit trail. The entry's time is ignored, because
    /// it may have caused the fault.
    async fn apply_skipped(&mut self, id: LogId, batch: &Batch) -> Result<Bytes, StoreError> {
        self.scratch.unpack(batch);
        self.scratch.accounts.clear();
        // Only the ids are looked up: any other field may have caused the fault.
        for skipped in &mut self.scratch.transfers {
            *skipped = Transfer { id: skipped.id, ..Transfer::default() };
        }
        let steps: Vec<Step> = batch.requests().flat_map(|request| &request.steps).cloned().collect();
        let own_keys = StepLookup::of_skipped(&self.shared.read(), &steps);
        self.load_steps(own_keys).await?;

        let lookup = self.disk_lookup();
        let results = self.look_up_on_disk(lookup).await?;
        let mut state = self.shared.write();
        load(&mut state, results);
        state.books.burn_unused(self.scratch.transfers.iter().map(|skipped| skipped.id));
        state.books.skip_steps(&steps);
        state.books.unload();

        if state.control.version() < VERSION_WITH_ADMIN {
            state.advance(id);
            return Ok(Bytes::new());
        }
        let note = jangbu_control::skipped_note(batch.requests().len(), batch.events_count());
        execute_admin(&mut state, id, 0, &note, self.config.version_max)
    }

    fn disk_lookup(&self) -> DiskLookup {
        DiskLookup::of(&self.shared.read(), &self.scratch.accounts, &self.scratch.transfers)
    }

    async fn look_up_on_disk(&self, lookup: DiskLookup) -> Result<DiskLookupResults, StoreError> {
        if lookup.ids.is_empty() && lookup.timestamps.is_empty() && lookup.due.is_empty() {
            return Ok(DiskLookupResults { open: lookup.cached, ..DiskLookupResults::default() });
        }
        let flushed = self.shared.read().flushed.clone();
        run_blocking(&*self.blocking, Lane::Apply, move || lookup.run(&flushed)).await
    }

    /// Loads the stored legs and refusals that an entry's steps need into the books, where only the rules see them.
    /// Blocks on the disk, unless memory has them all.
    async fn load_steps(&self, lookup: StepLookup) -> Result<(), StoreError> {
        let flushed = self.shared.read().flushed.clone();
        let results = match lookup.needs_disk() {
            true => run_blocking(&*self.blocking, Lane::Apply, move || lookup.run(&flushed)).await?,
            false => lookup.run(&flushed)?,
        };
        results.load(&mut self.shared.write().books);
        Ok(())
    }

    /// Makes a snapshot the state. Blocks on the disk.
    async fn install(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), StoreError> {
        self.flushes.finish().await?;
        // A truncation of the log must be durable first, or a crash could bring back entries that conflict with the
        // snapshot.
        self.log.synced().await?;
        let (applied, old_engine) = {
            let state = self.shared.read();
            (state.applied, state.flushed.engine.clone())
        };
        install::check(&snapshot, meta, applied)?;

        let snapshots = self.snapshots.clone();
        let id_filter_bytes = self.config.id_filter_bytes;
        let work = run_blocking(&*self.blocking, Lane::Snapshot, move || snapshots.install(&snapshot, id_filter_bytes));
        let install::Installed { number, mut state, flusher } = work.await?;
        state.digest_interval = self.config.digest_interval;
        let old_state = self.flushes.replace_state(state, flusher);
        self.snapshots.retire_state(number, &old_engine);
        drop(old_engine);

        let snapshots = self.snapshots.clone();
        let remove_old_state = move || {
            // Freeing millions of accounts must not block the threads that answer the watchdog and the liveness probe.
            drop(old_state);
            snapshots.sweep()
        };
        run_blocking(&*self.blocking, Lane::Snapshot, remove_old_state).await
    }

    /// Raises a fatal error, which ends the process; openraft gets its cause.
    pub(crate) fn fail(&self, error: StoreError) -> io::Error {
        io::Error::other(self.fatal.raise(error))
    }

    /// Applies one entry without openraft, for tests and measurements.
    pub async fn apply_alone(&mut self, entry: Entry) -> io::Result<AppliedEntry> {
        let applied = self.apply_or_fail(entry).await?;
        self.flush_if_due_or_fail().await?;
        Ok(applied)
    }

    /// Applies one entry without openraft, and never flushes. Memory grows with each call.
    pub(crate) async fn apply_in_memory(&mut self, entry: Entry) -> io::Result<AppliedEntry> {
        self.apply_or_fail(entry).await
    }

    /// Applies entries in order, sends each entry's response, and starts flushes when they are due.
    async fn apply_stream<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut bytes_since_yield = 0;
        while let Some((entry, responder)) = entries.try_next().await? {
            if let EntryPayload::Normal(Command(body)) = &entry.payload {
                bytes_since_yield += body.len();
            }
            let began = Instant::now();
            let applied = self.apply_or_fail(entry).await?;
            // The response doesn't depend on the flush, so it is sent before the flush can block.
            if let Some(responder) = responder {
                responder.send(applied);
            }
            self.flush_if_due_or_fail().await?;
            self.apply_time.record(began.elapsed());
            if bytes_since_yield >= YIELD_AFTER_BYTES {
                bytes_since_yield = 0;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn apply_or_fail(&mut self, entry: Entry) -> io::Result<AppliedEntry> {
        self.fatal.check()?;
        self.apply_entry(entry).await.map_err(|error| self.fail(error))
    }

    pub(crate) async fn flush_if_due_or_fail(&mut self) -> io::Result<()> {
        self.flushes.start_if_due(&self.config).await.map_err(|error| self.fail(error))
    }
}

impl Scratch {
    fn unpack(&mut self, batch: &Batch) {
        self.accounts.clear();
        self.transfers.clear();
        for request in batch.requests() {
            match request.operation {
                Operation::CreateAccounts => self.accounts.extend(request.packed.accounts()),
                Operation::CreateTransfers => self.transfers.extend(request.packed.transfers()),
                Operation::CreateSteps => {}
            }
        }
    }
}

/// Executes an administrative command, `time` being when it was proposed. Returns the audit record.
fn execute_admin(
    state: &mut ReplicaState,
    id: LogId,
    time: u64,
    command: &[u8],
    version_max: u32,
) -> Result<Bytes, StoreError> {
    let now = time.max(state.books.head().last_timestamp + 1);
    let record = state.control.apply(id.index, now, command, version_max).map_err(|error| match error {
        ControlError::TooNew { version, version_max } => StoreError::TooNew { version, version_max },
        ControlError::Unreadable(_) => StoreError::unreadable_entry(id.index, &error.to_string()),
    })?;
    let reply = record.encode_to_vec();
    state.books.advance(now);
    state.advance(id);
    Ok(reply.into())
}

/// Splits off the events of the next request.
fn take_events<'a, T>(events: &mut &'a [T], request: &RequestView) -> &'a [T] {
    let (first, rest) = events.split_at(request.events_count as usize);
    *events = rest;
    first
}

impl DiskLookup {
    /// Determines, from memory alone, what must be loaded before these events can be decided.
    pub(crate) fn of(state: &ReplicaState, accounts: &[Account], transfers: &[Transfer]) -> DiskLookup {
        let mut lookup = DiskLookup::default();
        state.books.unresolved_timestamps(accounts, &mut lookup.timestamps);
        lookup.ids.reserve(transfers.len());
        state.books.unresolved_ids(transfers, &mut lookup.ids);
        // Most ids are new, and the filters in memory rule them out.
        state.flushed.retain_suspects(&mut lookup.ids);
        lookup.ids.retain(|(id, _)| {
            let cached = state.flushed.open_pendings.get(*id);
            let is_missing = cached.is_none();
            lookup.cached.extend(cached);
            is_missing
        });
        if !lookup.ids.is_empty() {
            lookup.originals.extend(transfers.iter().filter_map(|transfer| transfer.original_id()));
        }
        lookup.timestamps.retain(|timestamp| *timestamp <= state.flushed.header.head.last_transfer_timestamp);
        lookup
    }

    /// Returns how many of the timestamps and ids are likely stored, and the ids whose filters are not in memory.
    pub(crate) fn estimate(self, flushed: &FlushedState) -> (usize, Vec<TransferId>) {
        let undecided = self.ids.iter().filter(|(id, hash)| !flushed.is_likely_stored(*id, *hash));
        let undecided: Vec<TransferId> = undecided.map(|(id, _)| *id).collect();
        (self.timestamps.len() + self.ids.len() - undecided.len(), undecided)
    }

    /// Reads from disk what the rules need for an entry:
    /// * which of its ids are used, and the states of the pending transfers among them;
    /// * how much is refunded already of each transfer that a refund names (its *original*);
    /// * the pending transfers that are due to expire;
    /// * which timestamps of its imported accounts are taken by a stored transfer.
    fn run(mut self, flushed: &FlushedState) -> Result<DiskLookupResults, StoreError> {
        let found = flushed.find_ids(self.ids)?;
        let pendings = found.values().filter_map(|found| match found {
            FoundId::Event(number, transfer) => transfer.flags.contains(TransferFlags::PENDING).then_some(*number),
            FoundId::Burnt => None,
        });
        let mut pendings = Vec::from_iter(pendings);
        pendings.sort_unstable();
        let states = pendings.iter().copied().zip(flushed.pending_states(&pendings)?).collect();

        let mut refunded = BTreeMap::new();
        for original in &self.originals {
            if let Some(FoundId::Event(number, _)) = found.get(original)
                && !refunded.contains_key(number)
            {
                refunded.insert(*number, flushed.refunded(*number)?);
            }
        }
        let mut results = DiskLookupResults { open: self.cached, found, states, refunded, timestamps: Vec::new() };

        // Only open pending transfers are due, so their states need no lookup.
        self.due.sort_unstable();
        let due = flushed.events(&self.due)?.into_iter().map(|event| event.transfer);
        results.open.extend(self.due.into_iter().zip(due));
        self.timestamps.sort_unstable();
        results.timestamps = flushed.transfer_timestamps(&self.timestamps)?;
        Ok(results)
    }
}

/// Loads what was found on disk into the books. If a pending transfer was resolved since the last flush, the books keep
/// that newer state.
fn load(state: &mut ReplicaState, results: DiskLookupResults) {
    for (number, transfer) in results.open {
        state.books.load_transfer(number, transfer, Some(PendingState::Open));
    }
    for (id, found) in results.found {
        match found {
            FoundId::Event(number, transfer) => {
                state.books.load_transfer(number, transfer, results.states.get(&number).copied())
            }
            FoundId::Burnt => state.books.load_burnt(id),
        }
    }
    for (original, sum) in results.refunded {
        state.books.load_refunded(original, sum);
    }
    for timestamp in results.timestamps {
        state.books.load_transfer_timestamp(timestamp);
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let state = self.shared.read();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        self.apply_stream(entries).await
    }

    /// Seals the write buffers here, between two entries. The flush and the checkpoint run concurrently with the
    /// entries that follow.
    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let flushing = self.flushes.start(&self.config).await.map_err(|error| self.fatal.raise(error));
        SnapshotBuilder::new(self.snapshots.clone(), flushing, self.fatal.clone())
    }

    async fn install_snapshot(
        &mut self,
        meta: &jangbu_raft_log::type_config::SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        match self.install(meta, snapshot).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.fail(error)),
        }
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.snapshots.newest())
    }
}
