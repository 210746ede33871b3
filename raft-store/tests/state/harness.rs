//! The test harness: runs a replica's state machine without Raft. Tests apply entries directly, and simulate a crash by
//! dropping the state.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    path::Path,
    pin::pin,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use jangbu_ledger::{Account, AccountFlags, AccountId, Amount, Text, Transfer, TransferFlags, TransferId};
use jangbu_proto::{
    batch::{BatchBuilder, Operation, Packed, expiry},
    entry::NodeInfo,
};
use jangbu_raft_store::{
    Command, Entry, Keys, LogConfig, StateConfig, Store, StoreConfig, StoreEnv, StoreError, TypeConfig,
    blocking::{Blocking, Lane, Work},
    engine::{Engine, EngineFactory, memory::MemoryEngines, rocks::RocksEngines},
    log_id,
    schema::Family,
    vfs::StdVfs,
};
use openraft::{
    EntryPayload,
    storage::{RaftSnapshotBuilder, RaftStateMachine},
    type_config::alias::SnapshotOf,
};

pub(crate) const SECOND: u64 = 1_000_000_000;

pub(crate) type Snapshot = SnapshotOf<TypeConfig, jangbu_raft_store::SnapshotData>;

pub(crate) type Payload = EntryPayload<Command, openraft::Membership<u64, NodeInfo>>;

/// A kind of storage engine. Every test of the state runs on each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Memory,
    Rocks,
}

pub(crate) const KINDS: [Kind; 2] = [Kind::Memory, Kind::Rocks];

pub(crate) fn engines(kind: Kind) -> Arc<dyn EngineFactory> {
    match kind {
        Kind::Memory => Arc::new(MemoryEngines::new(Arc::new(StdVfs))),
        Kind::Rocks => Arc::new(RocksEngines::new(8 << 20)),
    }
}

/// Does the work at once, on the caller's thread, as a simulation does.
pub(crate) struct Inline;

impl Blocking for Inline {
    fn run(&self, _lane: Lane, work: Work) -> BoxFuture<'static, ()> {
        work();
        futures_util::future::ready(()).boxed()
    }
}

/// Waits for a future that only ever yields, or waits for [`Inline`].
pub(crate) fn now<T>(future: impl Future<Output = T>) -> T {
    /// A future that needs more polls waits for something else, and would never complete.
    const POLLS_MAX: usize = 1_000;

    let mut future = pin!(future);
    for _ in 0..POLLS_MAX {
        if let Some(output) = future.as_mut().now_or_never() {
            return output;
        }
    }
    panic!("the future is still pending after {POLLS_MAX} polls");
}

/// Returns a configuration that flushes after few events, so that short tests reach the disk.
pub(crate) fn tiny() -> StateConfig {
    StateConfig { flush_events: 100, ..StateConfig::default() }
}

/// A replica over a directory, and the log it applied.
pub(crate) struct Replica {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) engines: Arc<dyn EngineFactory>,
    blocking: Arc<dyn Blocking>,
    pub(crate) config: StateConfig,
    /// The store, while the replica is up. Setting it to `None` crashes the replica.
    pub(crate) store: Option<Store>,
    pub(crate) log: Vec<Entry>,
    /// The replies to the log's entries.
    pub(crate) replies: Vec<Bytes>,
}

impl Replica {
    pub(crate) fn new(kind: Kind, config: StateConfig) -> Replica {
        Replica::with_blocking(kind, config, Arc::new(Inline))
    }

    pub(crate) fn with_blocking(kind: Kind, config: StateConfig, blocking: Arc<dyn Blocking>) -> Replica {
        let dir = tempfile::tempdir().unwrap();
        let mut replica = Replica {
            dir,
            engines: engines(kind),
            blocking,
            config,
            store: None,
            log: Vec::new(),
            replies: Vec::new(),
        };
        replica.store = Some(replica.try_open().unwrap());
        replica
    }

    /// Opens a store in the replica's directory, as a restart does.
    pub(crate) fn try_open(&self) -> Result<Store, StoreError> {
        open_with(self.dir.path(), self.engines.clone(), self.config.clone(), self.blocking.clone())
    }

    pub(crate) fn store(&mut self) -> &mut Store {
        self.store.as_mut().expect("the replica is up")
    }

    /// Loses what was not flushed, and applies the log again.
    pub(crate) fn crash_and_replay(&mut self) {
        self.store = None;
        self.store = Some(self.try_open().unwrap());

        let applied = self.applied_index();
        for entry in self.log.clone().into_iter().filter(|entry| entry.log_id.index > applied) {
            let index = entry.log_id.index;
            let replies = apply(self.store(), entry).unwrap();
            assert_eq!(replies, self.replies[index as usize - 1], "a replayed entry has the same replies");
        }
    }

    pub(crate) fn applied_index(&mut self) -> u64 {
        let (applied, _membership) = now(self.store().state.applied_state()).unwrap();
        applied.map_or(0, |id| id.index)
    }

    /// Appends an entry to the log, applies it, and returns its encoded replies.
    pub(crate) fn apply(&mut self, payload: Payload) -> Bytes {
        let index = self.log.last().map_or(1, |entry| entry.log_id.index + 1);
        let entry = Entry { log_id: log_id(1, 1, index), payload };
        self.log.push(entry.clone());
        let replies = apply(self.store(), entry).unwrap();
        self.replies.push(replies.clone());
        replies
    }

    pub(crate) fn apply_body(&mut self, body: Bytes) -> Bytes {
        self.apply(EntryPayload::Normal(Command(body)))
    }

    /// Builds a snapshot, which also flushes the state.
    pub(crate) fn snapshot(&mut self) -> Snapshot {
        let mut builder = now(self.store().state.get_snapshot_builder());
        now(builder.build_snapshot()).unwrap()
    }

    pub(crate) fn digest(&mut self) -> [u8; 16] {
        self.store().reader.applied().digest
    }
}

pub(crate) fn open(dir: &Path, engines: Arc<dyn EngineFactory>, state: StateConfig) -> Result<Store, StoreError> {
    open_with(dir, engines, state, Arc::new(Inline))
}

fn open_with(
    dir: &Path,
    engines: Arc<dyn EngineFactory>,
    state: StateConfig,
    blocking: Arc<dyn Blocking>,
) -> Result<Store, StoreError> {
    let vfs = Arc::new(StdVfs);
    let env = StoreEnv { log_vfs: vfs.clone(), state_vfs: vfs, engines, blocking };
    now(jangbu_raft_store::open(store_config(dir, state), env))
}

pub(crate) fn store_config(dir: &Path, state: StateConfig) -> StoreConfig {
    StoreConfig {
        node_id: 1,
        data_dir: dir.to_owned(),
        new_incarnation: [1; 16],
        new_keys: other_keys(),
        group: 0,
        log: LogConfig { segment_bytes: 64 << 10, ..LogConfig::default() },
        state,
    }
}

/// Returns different keys for each replica and each restart. So every test shows that no result depends on the keys,
/// and that stored keys are kept.
fn other_keys() -> Keys {
    thread_local!(static COUNT: Cell<u128> = const { Cell::new(0) });
    let count = COUNT.replace(COUNT.get() + 1);
    Keys::new(count.to_le_bytes(), count.to_le_bytes())
}

/// Applies an entry, and returns its encoded replies.
pub(crate) fn apply(store: &mut Store, entry: Entry) -> std::io::Result<Bytes> {
    now(store.state.apply_alone(entry)).map(|applied| applied.replies)
}

/// Returns the payload of an entry that makes these nodes the voters.
pub(crate) fn membership(ids: &[u64]) -> Payload {
    let nodes: BTreeMap<u64, NodeInfo> = ids.iter().map(|id| (*id, NodeInfo::default())).collect();
    let configs = vec![ids.iter().copied().collect::<BTreeSet<u64>>()];
    EntryPayload::Membership(openraft::Membership::new(configs, nodes).unwrap())
}

// --- bodies

/// Returns the body of an entry that creates these accounts at the log time `time`.
pub(crate) fn accounts_body(time: u64, accounts: &[Account]) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push(Operation::CreateAccounts, &Packed::of_accounts(accounts));
    batch.finish(time)
}

/// Returns the body of an entry that creates these transfers at the log time `time`.
pub(crate) fn transfers_body(time: u64, transfers: &[Transfer]) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push(Operation::CreateTransfers, &Packed::of_transfers(transfers));
    batch.finish(time)
}

/// Returns the body of an entry that expires the pending transfers that are due at `time`.
pub(crate) fn expiry_body(time: u64) -> Bytes {
    expiry(time)
}

/// Returns all keys of a column family in order, each with its value.
pub(crate) fn rows(engine: &dyn Engine, family: Family) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        Ok(())
    };
    let above_all_keys = [0xff; 40];
    engine.scan(family, &[], &above_all_keys, &mut visit).unwrap();
    rows
}

pub(crate) fn account(id: u128) -> Account {
    Account { id: AccountId(id), ledger: 1, code: 1, flags: AccountFlags::HISTORY, ..Account::default() }
}

pub(crate) fn transfer(id: u128, debit: u128, credit: u128, amount: u128) -> Transfer {
    Transfer {
        id: TransferId(id),
        debit_account_id: AccountId(debit),
        credit_account_id: AccountId(credit),
        amount: Amount(amount),
        ledger: 1,
        code: 1,
        flags: TransferFlags::NONE,
        ..Transfer::default()
    }
}

pub(crate) fn refund(id: u128, original: u128, amount: u128) -> Transfer {
    Transfer {
        id: TransferId(id),
        pending_id: TransferId(original),
        amount: Amount(amount),
        flags: TransferFlags::REFUND,
        ..Transfer::default()
    }
}

pub(crate) fn text(reference: &str, memo: &str) -> Text {
    Text::new(reference, memo).unwrap()
}
