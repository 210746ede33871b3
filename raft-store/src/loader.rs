//! Opens a store in two steps: first its log, and then its state. A corrupt state can be repaired in between.
//!
//! Invariants
//! * A new database is created only when the node starts for the first time.
//! * SST files, snapshots and damaged log segments are deleted only after two conditions are met: the state has loaded,
//!   and the log is known to continue from that state without a gap. Until then, these files may hold the only copy of
//!   some data.
//! * The state is first opened read-only. When RocksDB opens a database for writing, it deletes any SST files that its
//!   manifest doesn't list, so a damaged manifest could cause it to delete live data.
//!
//! Not here: recovering the log (`raft-store/log`), preparing a replacement for the state (`snapshot/repair.rs`).

use std::{path::Path, sync::Arc};

use jangbu_ledger::HashKey;

use crate::{
    DataDirectory, Fatal, LogSetup, LogStore, Repair, SnapshotReceiver, StateConfig, StateMachine, StateReader, Store,
    StoreConfig, StoreEnv, StoreError,
    blocking::{Lane, run_blocking},
    flush::Flusher,
    flushed_state::FlushedState,
    group_directory::GroupDirectory,
    snapshot::{self, Snapshots, repair::log_failed},
    state::ReplicaState,
    vfs::Vfs,
};

/// The file that marks a data directory whose restore hasn't finished. The program that restores creates it first,
/// and removes it last.
pub const UNFINISHED_RESTORE_FILE: &str = "restored-from";

/// Fails if a restore into `data_dir` hasn't finished.
pub(crate) fn check_restore_finished(vfs: &dyn Vfs, data_dir: &Path) -> Result<(), StoreError> {
    if !vfs.exists(&data_dir.join(UNFINISHED_RESTORE_FILE)) {
        return Ok(());
    }
    let reason = "a restore was interrupted; to finish it, run the same `jangbu backup restore` or `jangbu upgrade \
                  convert` command again";
    Err(StoreError::Refused { path: data_dir.to_owned(), reason: reason.into() })
}

/// A locked data directory whose log is open, and whose state has yet to be loaded.
pub struct StoreLoader {
    pub directory: DataDirectory,
    pub repair: Repair,
    log: LogStore,
    snapshots: Snapshots,
    fatal: Fatal,
    config: StoreConfig,
}

/// What a directory is opened for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opener {
    Node,
    Restore,
}

impl StoreLoader {
    /// Locks the data directory and recovers the log, or initializes an empty directory. Blocks on the disk.
    ///
    /// Refuses a directory that was superseded, or in which a recovery or a restore hasn't finished.
    pub async fn open(config: StoreConfig, env: StoreEnv) -> Result<StoreLoader, StoreError> {
        StoreLoader::open_as(Opener::Node, config, env).await
    }

    pub(crate) async fn open_as(opener: Opener, config: StoreConfig, env: StoreEnv) -> Result<StoreLoader, StoreError> {
        let StoreConfig { node_id, group, new_incarnation, .. } = config;
        let group_dir = config.data_dir.join(format!("group-{group}"));
        let group_directory = GroupDirectory::new(env.state_vfs, env.engines, group_dir);

        let lock = {
            let vfs = env.log_vfs.clone();
            let data_dir = config.data_dir.clone();
            let group_directory = group_directory.clone();
            move || {
                let directory = DataDirectory::open(vfs.clone(), &data_dir, node_id)?;
                directory.check_active()?;
                if opener == Opener::Node {
                    check_restore_finished(&*vfs, &data_dir)?;
                }
                if !directory.is_initialized() && has_ledger_data(&group_directory)? {
                    let reason = "the file is missing, although the directory contains state data";
                    return Err(StoreError::damaged(data_dir.join("identity"), 0, reason));
                }
                Ok::<_, StoreError>((directory, snapshot::newest_index(&group_directory)?))
            }
        };
        let (directory, snapshot_index) = run_blocking(&*env.blocking, Lane::Snapshot, lock).await?;
        let is_initialized = directory.is_initialized();

        let fatal = Fatal::default();
        let log_setup = LogSetup {
            dir: group_directory.log(),
            group,
            config: config.log.clone(),
            must_exist: is_initialized,
            new_key: config.new_keys.log,
            snapshot_index,
            owner: Some(directory.clone()),
        };
        let log = LogStore::open(log_setup, env.log_vfs, env.blocking.clone(), fatal.clone()).await?;

        let prepare = {
            let directory = directory.clone();
            let blocking = env.blocking.clone();
            let log = log.clone();
            move || {
                let number = group_directory.prepare(is_initialized)?;
                if !is_initialized {
                    group_directory.engines.create(&group_directory.state(number))?;
                    directory.initialize(new_incarnation, log.fingerprint())?;
                }
                let snapshots = Snapshots::new(group_directory, directory, group, number, blocking);
                Ok::<_, StoreError>((Repair::open(snapshots.clone(), log), snapshots))
            }
        };
        let (repair, snapshots) = run_blocking(&*env.blocking, Lane::Snapshot, prepare).await?;
        Ok(StoreLoader { directory, repair, log, snapshots, fatal, config })
    }

    /// Loads the state, or its replacement if a repair has prepared one. Blocks on the disk for as long as it takes to
    /// read all accounts. After [`StoreError::Corrupt`], the caller can repair the state and call this method again.
    pub async fn load(&self) -> Result<Store, StoreError> {
        let StateConfig { id_filter_bytes, version_max, .. } = self.config.state;
        let (mut state, flusher) = match self.repair.install_replacement(id_filter_bytes).await? {
            Some(installed) => (installed.state, installed.flusher),
            None => {
                let index_min = self.repair.index_min();
                let new_key = self.config.new_keys.state;
                self.snapshots
                    .on_lane(move |snapshots| load_state(snapshots, index_min, id_filter_bytes, new_key))
                    .await?
            }
        };

        let version = state.control.version();
        if version > version_max {
            return Err(StoreError::TooNew { version, version_max });
        }

        // A crash can interrupt the installation of a snapshot before the log is purged. openraft doesn't close that
        // gap if the log ends with an uncommitted entry of a later leader than the snapshot's last entry.
        if let Some(applied) = state.applied {
            self.repair.continue_log_after(applied).await.map_err(log_failed)?;
        }

        let applied_index = state.point().log_index;
        self.snapshots.on_lane(move |snapshots| snapshots.remove_obsolete_files(applied_index)).await?;
        self.log.purge_skipped_segments().await?;
        // The log can't continue such a snapshot. openraft takes a new one when it starts.
        if let Some(newest) = self.snapshots.newest()
            && newest.snapshot.description().last_index() < self.repair.index_min()
        {
            newest.snapshot.set_useless_for_repair();
        }
        state.digest_interval = self.config.state.digest_interval;
        state.saved_digests = self.repair.saved_digests().await;
        state.saved_digests.retain(|index, _| *index <= applied_index);
        Ok(self.assemble(state, flusher))
    }

    fn assemble(&self, state: ReplicaState, flusher: Flusher) -> Store {
        let StoreLoader { directory, repair, log, snapshots, fatal, config } = self;
        let blocking = &snapshots.shared().blocking;
        let state = StateMachine::new(
            state,
            flusher,
            snapshots.clone(),
            log.clone(),
            config.state.clone(),
            blocking.clone(),
            fatal.clone(),
        );
        let reader = StateReader::new(
            state.shared.clone(),
            config.node_id,
            blocking.clone(),
            snapshots.clone(),
            fatal.clone(),
            config.state.page_text_bytes_max,
        );
        let version_max = config.state.version_max;
        let incoming =
            SnapshotReceiver::new(snapshots.clone(), state.shared.clone(), log.stats(), version_max, fatal.clone());
        Store {
            directory: directory.clone(),
            log: log.clone(),
            log_stats: log.stats(),
            state,
            reader,
            incoming,
            repair: repair.clone(),
            fatal: fatal.clone(),
        }
    }
}

/// Returns whether a directory has more than an interrupted first start can leave. Blocks on the disk.
fn has_ledger_data(directory: &GroupDirectory) -> Result<bool, StoreError> {
    if snapshot::newest_index(directory)?.is_some() {
        return Ok(true);
    }
    let state = directory.state(directory.current()?.unwrap_or(0));
    if !directory.vfs.exists(&state) {
        return Ok(false);
    }
    let files = directory.io("listing", &state, directory.vfs.list(&state))?;
    Ok(files.iter().any(|path| snapshot::is_immutable(&path.to_string_lossy())))
}

/// Loads the state in use, which must have applied the entry at `index_min`. Blocks on the disk.
fn load_state(
    snapshots: &Snapshots,
    index_min: u64,
    id_filter_bytes: usize,
    new_key: HashKey,
) -> Result<(ReplicaState, Flusher), StoreError> {
    let directory = &snapshots.shared().directory;
    let number = snapshots.state_number();
    let dir = directory.state(number);
    if !directory.vfs.exists(&dir) {
        return Err(StoreError::corrupt(format!("the state directory is missing: {}", dir.display())));
    }

    let read_only = Arc::new(FlushedState::open(directory.engines.open_read_only(&dir)?, Some(new_key))?);
    let applied_index = read_only.header.applied_index();
    if applied_index < index_min {
        return Err(StoreError::corrupt(format!(
            "{} ends at entry {applied_index}, but the log continues only after entry {index_min}",
            dir.display()
        )));
    }
    let books = read_only.restore_books()?;
    let control = read_only.control()?;
    drop(read_only);

    let writable = FlushedState::open(directory.engines.open(&dir)?, Some(new_key))?;
    if writable.header.applied_index() != applied_index {
        return Err(StoreError::corrupt(format!("two reads of {} end at different entries", dir.display())));
    }
    directory.load_damage(number);
    let (flusher, flushed) = Flusher::new(writable, id_filter_bytes)?;
    Ok((ReplicaState::new(books, control, flushed), flusher))
}
