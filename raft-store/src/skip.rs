//! Finds a poison log entry, which crashes every replica that applies it, and marks the entry as skipped in a stopped
//! node's log.
//!
//! If an assertion fails while an entry is applied, the process exits on every replica, and again after each restart.
//! Skipping the entry lets the cluster continue:
//!
//! 1. On each member, the log is replayed in memory from the last flush until an assertion fails. A confirmation code
//!    is derived from the failing entry, the preceding state and the node id.
//! 2. An operator supplies all members' codes, to confirm that every member fails on the same entry in the same state.
//! 3. Each member rewrites the entry in its log. The entry keeps its log id and requests, but is marked as skipped.
//! 4. When a node later applies the marked entry, it doesn't execute the requests (`StateMachine::apply_skipped`).
//!
//! Invariants
//! * An entry is marked only if this binary can't apply it. An entry whose effects have already been flushed is never
//!   marked.
//! * Only entries that contain client requests can be skipped. Changes to the membership, the cluster version or tokens
//!   use other kinds of entry, and are never skipped.
//! * An interruption leaves the entry either marked or unchanged.
//!
//! Not here: comparing the members' codes (`ops/cli/src/recovery/skip_entry.rs`).

use std::{
    any::Any,
    collections::BTreeSet,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    pin::pin,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryStreamExt as _};
use jangbu_ledger::{Step, Transfer};
use jangbu_proto::batch::{self, Batch, Kind, Operation};
use jangbu_raft_log::{
    log::replace_entry,
    manifest::hex,
    type_config::{Command, Entry, LogId, StoredMembership},
    vfs::StdVfs,
};
use openraft::{EntryPayload, RaftLogReader as _, entry::RaftEntry as _, storage::RaftLogStorage as _};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    DataDirectory, Identity, Keys, LogConfig, StateConfig, StateMark, Store, StoreConfig, StoreEnv, StoreError,
    inspect::Inspector,
    restore::{GROUP, RestoreError},
};

/// The result of applying a stopped node's log in memory. The node's directory stays locked while this value lives.
pub struct ReplayReport {
    pub identity: Identity,
    pub membership: StoredMembership,
    /// The last entry of the log.
    pub last: LogId,
    /// The faulty entry, or `None` if this binary can apply the whole log and has found no marked entry.
    pub faulty: Option<FaultyEntry>,
    data_dir: PathBuf,
    _directory: DataDirectory,
}

/// An entry that this binary can't apply, or one that is marked as skipped already.
#[derive(Debug)]
pub struct FaultyEntry {
    pub log_id: LogId,
    /// The message of the assertion that fails, or `None` if the entry is marked as skipped already.
    pub failure: Option<String>,
    /// The number of accounts that the entry would create.
    pub accounts_count: usize,
    /// The entry's transfers whose ids aren't in the ledger. Skipping the entry refuses them permanently.
    pub transfers: Vec<Transfer>,
    /// The stored transfers whose ids the entry repeats. Skipping the entry doesn't affect them.
    pub existing: Vec<Transfer>,
    /// The entry's steps of transactions. Skipping the entry refuses each attempt that has no answer yet.
    pub steps: Vec<Step>,
    /// The entry's body, without the mark.
    body: Bytes,
    /// The state before the entry.
    before: StateMark,
}

/// Applies the log behind the flushed state, in memory only, up to the first entry whose assertion fails. Without one,
/// finds the last entry that is marked as skipped. Blocks on the disk, for as long as a start of the node does.
pub async fn examine(data_dir: &Path) -> Result<ReplayReport, RestoreError> {
    let inspector = Inspector::open(data_dir)?;
    let identity = inspector.identity();
    let header = inspector.state_for_recovery()?.header;
    drop(inspector);

    let config = StoreConfig {
        node_id: identity.node_id,
        data_dir: data_dir.to_owned(),
        new_incarnation: identity.incarnation,
        new_keys: Keys::random(),
        group: GROUP,
        log: LogConfig::default(),
        state: StateConfig::default(),
    };
    let mut store = crate::open(config, StoreEnv::production()).await?;
    let mut log = store.log.clone();
    let refuse = |reason: String| StoreError::Refused { path: data_dir.to_owned(), reason };
    let last = log.get_log_state().await?.last_log_id.ok_or_else(|| refuse("its log is empty".into()))?;

    let membership = store.newest_membership().await?;
    let faulty = match first_failing(&mut store, header.applied.map_or(0, |applied| applied.index + 1)).await? {
        None => None,
        Some(failing) => Some(FaultyEntry::of(failing).map_err(refuse)?),
    };
    let directory = store.directory.clone();
    Ok(ReplayReport { identity, membership, last, faulty, data_dir: data_dir.to_owned(), _directory: directory })
}

/// An entry, with what the state held before it.
struct Failing {
    entry: Entry,
    before: StateMark,
    existing: Vec<Transfer>,
    /// The assertion that fails, if any does.
    failure: Option<String>,
}

/// Applies the log from index `first` on, in memory, and returns the first entry that panics. If none does, returns the
/// last entry that is marked as skipped.
async fn first_failing(store: &mut Store, first: u64) -> Result<Option<Failing>, RestoreError> {
    let mut log = store.log.clone();
    let mut entries = pin!(log.entries_stream(first..).await);
    let mut marked = None;
    while let Some(entry) = entries.try_next().await? {
        let before = store.reader.mark();
        let existing = existing_transfers(store, &entry).await?;
        // The state is left half changed by a panic, and never used again.
        match AssertUnwindSafe(store.state.apply_in_memory(entry.clone())).catch_unwind().await {
            Ok(applied) => drop(applied?),
            Err(panic) => return Ok(Some(Failing { entry, before, existing, failure: Some(message_of(&*panic)) })),
        }
        if matches!(&entry.payload, EntryPayload::Normal(Command(body)) if batch::unskipped(body).is_some()) {
            marked = Some(Failing { entry, before, existing, failure: None });
        }
    }
    Ok(marked)
}

/// The transfers in the ledger that have an id of this entry, each once.
async fn existing_transfers(store: &Store, entry: &Entry) -> Result<Vec<Transfer>, StoreError> {
    let EntryPayload::Normal(Command(body)) = &entry.payload else { return Ok(Vec::new()) };
    let batch = Batch::parse(batch::unskipped(body).unwrap_or_else(|| body.clone()));
    let Some(batch) = batch.ok().filter(|batch| batch.kind() == Kind::Batch) else { return Ok(Vec::new()) };
    let ids: BTreeSet<_> = transfers_of(&batch).iter().map(|transfer| transfer.id).collect();
    Ok(store.reader.lookup_transfers(ids.into_iter().collect()).await?.value)
}

fn transfers_of(batch: &Batch) -> Vec<Transfer> {
    let requests = batch.requests().filter(|request| request.operation == Operation::CreateTransfers);
    requests.flat_map(|request| request.packed.transfers()).collect()
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "an assertion failed".into())
}

impl FaultyEntry {
    /// Describes what skipping an entry would refuse. Fails with the reason if the entry can't be skipped.
    fn of(Failing { entry, before, existing, failure }: Failing) -> Result<FaultyEntry, String> {
        let log_id = entry.log_id;
        let cause = failure.as_deref().unwrap_or("it is marked to be skipped");
        let not_skippable = |what: &str| {
            format!("entry {} can't be applied ({cause}), and is {what}: it can't be skipped", log_id.index)
        };
        let EntryPayload::Normal(Command(body)) = entry.payload else {
            return Err(not_skippable("not a client request"));
        };
        let body = batch::unskipped(&body).unwrap_or(body);
        let batch = Batch::parse(body.clone()).map_err(|malformed| not_skippable(&malformed.to_string()))?;
        if batch.kind() != Kind::Batch {
            return Err(not_skippable("not a client request"));
        }

        let accounts = batch.requests().filter(|request| request.operation == Operation::CreateAccounts);
        let accounts_count = accounts.map(|request| request.events_count as usize).sum();
        // A retry may be in the same entry as its first attempt: listed twice, it would be paid twice under new ids.
        let mut listed: BTreeSet<_> = existing.iter().map(|transfer| transfer.id).collect();
        let mut transfers = transfers_of(&batch);
        transfers.retain(|transfer| listed.insert(transfer.id));
        let steps = batch.into_requests().flat_map(|request| request.steps).collect();
        Ok(FaultyEntry { log_id, failure, accounts_count, transfers, existing, steps, body, before })
    }
}

impl ReplayReport {
    /// Returns the confirmation code that member `node_id` has if it holds the same faulty entry after the same state.
    /// Returns `None` if this node has no faulty entry.
    pub fn code(&self, node_id: u64) -> Option<String> {
        let FaultyEntry { log_id, body, before, .. } = self.faulty.as_ref()?;
        let numbers = [node_id, log_id.leader_id.term, log_id.leader_id.node_id, log_id.index].map(u64::to_le_bytes);
        let bytes = [
            &self.identity.cluster_id.unwrap_or_default()[..],
            numbers.as_flattened(),
            &before.at.digest,
            &before.audit_hash,
            &xxh3_128(body).to_le_bytes(),
        ];
        // Short enough to be read out over a telephone; it protects from mistakes, not from forgery.
        Some(hex(&xxh3_128(&bytes.concat()).to_be_bytes()[..4]))
    }

    /// Marks the faulty entry as skipped in this node's log; does nothing if it is. Durable when it returns. Blocks on
    /// the disk.
    pub fn mark_skipped(&self) -> Result<(), StoreError> {
        let Some(FaultyEntry { log_id, failure: Some(_), body, .. }) = &self.faulty else { return Ok(()) };
        let skipped = batch::skipped(body).expect("a faulty entry has requests");
        let entry = Entry::new(*log_id, EntryPayload::Normal(Command(skipped)));
        replace_entry(&StdVfs, &self.data_dir.join(format!("group-{GROUP}")).join("log"), GROUP, &entry)
    }
}
