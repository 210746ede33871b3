//! The storage layer of a replica: the Raft log (`jangbu_raft_log`), and the state machine, which keeps the ledger's
//! state in memory (`Books`) and periodically flushes it to RocksDB.
//!
//! ```text
//! openraft ── LogStore      -> segment files (`raft-log`)
//!    │
//!    └─────── StateMachine  -> Books (memory)  -> flush -> pages, index runs, rows -> Engine (RocksDB, or memory)
//! queries ─── StateReader   -> Books, or the flushed state
//! ```
//!
//! Invariants
//! * The log must never be lost. The on-disk state is the result of applying the log up to the last flush, and a
//!   restart replays the remaining entries.
//! * All of a Raft group's data is in that group's directory, and every path, record and snapshot identifies its group.
//! * An entry's effects are flushed only after the entry itself is durable in the local log. After a crash, the log is
//!   therefore never behind the state.
//! * Damaged data is never served. A corrupt state is replaced ([`Repair`]); other faults stop the replica ([`Fatal`]).
//!
//! Not here: the accounting rules (`ledger`), connections between replicas (`node`), the encoding of entries (`proto`).

pub mod accounts;
pub mod codec;
mod damage;
pub mod engine;
pub mod export_reader;
pub mod flush;
pub mod flushed_state;
pub mod group_directory;
pub mod inspect;
pub mod journal;
mod loader;
pub mod reader;
pub mod recover;
pub mod refusals;
pub mod restore;
pub mod runs;
pub mod schema;
pub mod skip;
pub mod snapshot;
pub mod state;
pub mod state_header;
pub mod state_machine;
mod step_lookup;
pub mod testing;

use std::{io, path::PathBuf, pin::pin, sync::Arc};

use futures_util::TryStreamExt as _;
use jangbu_ledger::HashKey;
use openraft::{EntryPayload, RaftLogReader as _, storage::RaftStateMachine};

use blocking::{Blocking, Lanes};
use engine::{EngineFactory, rocks::RocksEngines};
use type_config::StoredMembership;
use vfs::{StdVfs, Vfs};

pub use engine::Scrubbed;
pub use flushed_state::FilterUsage;
pub use jangbu_control as control;
pub use jangbu_raft_log::{
    AppliedEntry, ChecksumKey, Command, Damage, DamageKind, DataDirectory, DirectoryStatus, Entry, Fatal, Identity,
    LeaderId, LogConfig, LogId, LogScrub, LogSetup, LogStats, LogStore, RecentMean, Remedy, StoreError, SyncHistogram,
    TypeConfig, Vote, blocking, identity, log, log_id, manifest, panics, responder, runtime, type_config, vfs,
};
pub use loader::{StoreLoader, UNFINISHED_RESTORE_FILE};
pub use reader::{AccountListFilter, MissingStart, Page, Read, ScrubPass, ScrubStep, StateReader, VerifyReport};
pub use snapshot::{
    SnapshotData,
    receive::{Incoming, OfferResponse, ReceiveError, SnapshotReceiver},
    repair::Repair,
};
pub use state::{AppliedPoint, DigestHistory, StateConfig, StateMark};
pub use state_machine::StateMachine;

pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The block cache of the state's engine in tools and tests. A node configures its own.
const CACHE_BYTES: usize = 64 << 20;

/// The parameters for opening a store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    pub node_id: u64,
    pub data_dir: PathBuf,
    /// The directory's incarnation, if it is initialized now.
    pub new_incarnation: [u8; 16],
    /// The keys of a log and a state that have none yet.
    pub new_keys: Keys,
    pub group: u32,
    pub log: LogConfig,
    pub state: StateConfig,
}

/// The secret keys of a store's hashes. They are two, because the state leaves the node in snapshots and backups, and
/// the log doesn't.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    log: ChecksumKey,
    state: HashKey,
}

impl Keys {
    /// Creates the keys from two secrets. Both must be random on a node that serves clients.
    pub fn new(log: [u8; 16], state: [u8; 16]) -> Keys {
        Keys { log: ChecksumKey::new(log), state: HashKey::new(state) }
    }

    #[expect(clippy::disallowed_methods, reason = "for the tools that work on a stopped node, which are not simulated")]
    fn random() -> Keys {
        Keys::new(rand::random(), rand::random())
    }
}

/// The disk, engine and threads of a store: real, or simulated.
#[derive(Clone)]
pub struct StoreEnv {
    /// The file system that holds the log and the identity.
    pub log_vfs: Arc<dyn Vfs>,
    /// The file system that holds what lies beside the engine's own files: pointers, manifests and incoming snapshots.
    pub state_vfs: Arc<dyn Vfs>,
    pub engines: Arc<dyn EngineFactory>,
    pub blocking: Arc<dyn Blocking>,
}

impl StoreEnv {
    /// Returns the real file system, RocksDB and real threads.
    pub fn production() -> StoreEnv {
        StoreEnv {
            log_vfs: Arc::new(StdVfs),
            state_vfs: Arc::new(StdVfs),
            engines: Arc::new(RocksEngines::new(CACHE_BYTES)),
            blocking: Arc::new(Lanes::new("store")),
        }
    }
}

/// One group's open log and state.
pub struct Store {
    pub directory: DataDirectory,
    pub log: LogStore,
    pub log_stats: LogStats,
    pub state: StateMachine,
    pub reader: StateReader,
    pub incoming: SnapshotReceiver,
    pub repair: Repair,
    pub fatal: Fatal,
}

impl Store {
    /// Returns the newest membership, committed or not; to be called before Raft starts. Blocks on the disk: reads the
    /// entries that the state hasn't applied.
    pub async fn newest_membership(&mut self) -> Result<StoredMembership, StoreError> {
        let read = async {
            let (applied, mut membership) = self.state.applied_state().await?;
            let first = applied.map_or(0, |applied| applied.index + 1);
            let mut entries = pin!(self.log.entries_stream(first..).await);
            while let Some(entry) = entries.try_next().await? {
                if let EntryPayload::Membership(newer) = entry.payload {
                    membership = StoredMembership::new(Some(entry.log_id), newer);
                }
            }
            Ok(membership)
        };
        read.await.map_err(|error: io::Error| StoreError::Fenced(error.to_string()))
    }
}

/// Opens a group's log and state, or creates them in an empty directory. Blocks on the disk for as long as it takes to
/// read all accounts and the tail of the log.
pub async fn open(config: StoreConfig, env: StoreEnv) -> Result<Store, StoreError> {
    StoreLoader::open(config, env).await?.load().await
}
