//! Restores a backup into an empty data directory. The node becomes the only member of a new cluster, which other nodes
//! can then join.
//!
//! 1. The files of the backup's snapshot are copied to `incoming/`, verified, and installed as the state.
//! 2. Log entries are applied up to the restore point (the *target*), and a new snapshot is taken.
//! 3. Further entries are applied in memory only, up to the next point at which the backup recorded a digest (checksum)
//!    of the state. Comparing the digests verifies the restore.
//! 4. A new log is started after the new snapshot. It contains the node's vote, and entries that make this node the
//!    only member, add an audit record and suspend writes.
//!
//! A restore runs the same code that a replica uses to receive a snapshot and apply log entries. An interrupted restore
//! can be resumed. Instead of step 1, the caller can write the state itself ([`Restoring::with_state`]).
//!
//! Invariants
//! * A node refuses to start while the directory contains the file [`crate::UNFINISHED_RESTORE_FILE`].
//! * Entries are applied in order and without a gap, and each log id must be a valid successor of the previous log id.
//! * The new cluster has its own id, so old and new nodes refuse to communicate with each other.
//! * The new cluster starts with writes suspended.
//!
//! Not here: locating the backup, and choosing the point to restore to (`ops/cli/src/recovery/backup`).

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use jangbu_control::{NOTE_DONE, VERSION_WITH_ADMIN, monitor_note};
use jangbu_ledger::{Digest, StepKey, StepRecord, StepRefusal};
use jangbu_proto::{
    Malformed,
    batch::{self, Batch, Kind},
    chart::Charts,
    cluster::v1::{
        AdminCommand, ChangeSuspension, MonitoredBackup, Note, PendingRecovery, RaiseVersion, SuspendWrites,
        admin_command, change_suspension::Change,
    },
    entry::NodeInfo,
};
use jangbu_raft_log::{
    log_store::LogStore,
    manifest::{Manifest, hex},
    type_config::{Command, Entry, LeaderId, LogId, Vote, decode_entry, log_id},
};
use openraft::{
    EntryPayload, RaftLogReader as _,
    entry::RaftEntry as _,
    storage::{IOFlushed, RaftLogStorage as _, RaftSnapshotBuilder as _, RaftStateMachine as _},
    type_config::TypeConfigExt as _,
};
use prost::Message as _;

use crate::{
    Identity, Keys, LogConfig, StateConfig, Store, StoreConfig, StoreEnv, StoreError, StoreLoader,
    engine::Engine,
    export_reader::ExportReader,
    group_directory::GroupDirectory,
    loader::Opener,
    snapshot::receive::{Incoming, OfferResponse, ReceiveError},
    state::StateMark,
};

/// A node has one group so far.
pub(crate) const GROUP: u32 = 0;

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup contains invalid data.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The backup's snapshot can't be received or opened.
    #[error(transparent)]
    Snapshot(#[from] ReceiveError),
    /// An error of this node's disk.
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// An audit record that is written without a running cluster.
#[derive(Clone, Debug)]
pub struct AuditNote {
    pub actor: String,
    pub action: String,
    pub detail: String,
    /// Nanoseconds since the Unix epoch.
    pub time: u64,
}

/// The results of an applied entry.
pub struct EntryResults {
    /// The encoded replies to the entry's requests, or the audit record of its administrative command.
    pub replies: Bytes,
    /// The refusals of steps that the entry has stored.
    pub step_refusals: Vec<(StepKey, StepRefusal)>,
}

/// A restore in progress.
pub struct Restoring {
    store: Store,
    incoming: Option<Box<Incoming>>,
    /// The last entry that was applied.
    last: Option<LogId>,
}

impl Restoring {
    /// Begins or resumes a restore. Blocks on the disk, like every method here.
    ///
    /// `snapshot` is the manifest of the backup's snapshot. `new_ids` holds the cluster id and the incarnation that the
    /// directory gets if it has none yet.
    pub async fn open(
        dir: &Path,
        node_id: u64,
        new_ids: ([u8; 16], [u8; 16]),
        snapshot: &[u8],
    ) -> Result<Restoring, RestoreError> {
        let store = open_directory(dir, node_id, new_ids).await?.load().await?;

        // The manifest gets the new cluster's id, because a snapshot of another cluster would be refused.
        let mut manifest = Manifest::parse(snapshot)?;
        manifest.cluster_id = store.directory.identity().cluster_id.map(|id| hex(&id)).unwrap_or_default();
        let incoming = match store.incoming.begin(manifest.encode()).await? {
            OfferResponse::Wanted(incoming) => Some(incoming),
            OfferResponse::Here => None,
        };
        // An earlier attempt may have got as far as `complete`. This attempt may restore more entries than that one.
        let mut log = store.log.clone();
        let log_state = log.get_log_state().await?;
        if log_state.last_log_id != log_state.last_purged_log_id {
            log.truncate_after(log_state.last_purged_log_id).await?;
        }

        let mut restoring = Restoring { store, incoming, last: None };
        restoring.last = restoring.store.state.applied_state().await?.0;
        Ok(restoring)
    }

    /// Begins a restore in an empty directory, from a state that `write_state` writes into an empty engine and flushes.
    /// Fails unless the digest that is recomputed from all records of that state is the one in its header.
    pub async fn with_state(
        dir: &Path,
        node_id: u64,
        new_ids: ([u8; 16], [u8; 16]),
        write_state: impl FnOnce(&dyn Engine) -> Result<(), StoreError>,
    ) -> Result<Restoring, RestoreError> {
        let loader = open_directory(dir, node_id, new_ids).await?;
        let env = StoreEnv::production();
        let group = GroupDirectory::new(env.state_vfs, env.engines, dir.join(format!("group-{GROUP}")));
        write_state(&*group.engines.open(&group.state(0))?)?;

        let mut store = loader.load().await?;
        let report = store.reader.verify(None).await?.expect("no index was asked for, so none can have been passed");
        if report.digest_recount != report.at.digest {
            return Err(Malformed::new("state", "doesn't match its digest").into());
        }
        let last = store.state.applied_state().await?.0;
        Ok(Restoring { store, incoming: None, last })
    }

    pub fn identity(&self) -> Identity {
        self.store.directory.identity()
    }

    /// The snapshot's missing files, each with the offset from which on it is missing.
    pub fn wants(&self) -> Vec<(String, u64)> {
        self.incoming.as_ref().map(|incoming| incoming.wants()).unwrap_or_default()
    }

    /// Writes the next bytes of a missing file. Fails if the file is complete and doesn't match the manifest.
    pub async fn write(&mut self, file: &str, offset: u64, data: Bytes) -> Result<(), RestoreError> {
        let incoming = self.incoming.as_mut().ok_or_else(|| Malformed::new("file", "no file is missing"))?;
        Ok(incoming.write(file, offset, data).await?)
    }

    /// Verifies the complete snapshot and makes it the state.
    pub async fn install(&mut self) -> Result<(), RestoreError> {
        let Some(incoming) = self.incoming.take() else { return Ok(()) };
        let snapshot = incoming.finish().await?;
        self.store.state.install_snapshot(&snapshot.meta, snapshot.snapshot).await?;
        self.last = self.store.state.applied_state().await?.0;
        Ok(())
    }

    /// The log index, time and digest of the state.
    pub fn mark(&self) -> StateMark {
        self.store.reader.mark()
    }

    /// Returns the two sums of which the digest in [`Self::mark`] is the hash.
    pub fn digest(&self) -> Digest {
        self.store.reader.head().digest
    }

    pub fn last(&self) -> Option<LogId> {
        self.last
    }

    /// The highest id of all members that the old cluster ever had.
    pub fn highest_node_id(&self) -> u64 {
        self.store.reader.highest_node_id()
    }

    pub fn events_count(&self) -> u64 {
        self.store.reader.head().next_event.0
    }

    pub fn charts(&self) -> Arc<Charts> {
        self.store.reader.charts()
    }

    /// A reader of everything that is durable.
    pub fn export_reader(&self) -> ExportReader {
        self.store.reader.export_reader()
    }

    /// The log time of the last event in an entry; `None` if it has none.
    pub fn time_of(&self, entry: &[u8]) -> Result<Option<u64>, RestoreError> {
        let EntryPayload::Normal(Command(body)) = decode_entry(Bytes::copy_from_slice(entry))?.payload else {
            return Ok(None);
        };
        let batch = Batch::parse(body)?;
        let before = self.mark().at.timestamp;
        Ok(Some(match batch.kind() {
            Kind::Batch => batch.stamped(before).last().map_or(before, |(time, _)| time),
            Kind::Expiry | Kind::Admin => batch.time().max(before + 1),
            Kind::Skipped => before + 1,
        }))
    }

    /// Applies the next entry in memory. It reaches the disk only by [`Self::flush_if_due`] or [`Self::persist`].
    pub async fn apply(&mut self, entry: Entry) -> Result<EntryResults, RestoreError> {
        self.check_next(entry.log_id)?;
        self.last = Some(entry.log_id);
        let earlier_count = self.store.state.shared.read().books.recent_steps().len();
        let applied = self.store.state.apply_in_memory(entry).await?;

        let mut step_refusals = Vec::new();
        for step in &self.store.state.shared.read().books.recent_steps()[earlier_count..] {
            if let StepRecord::Refused(refusal) = &step.record {
                step_refusals.push((step.key.clone(), refusal.clone()));
            }
        }
        Ok(EntryResults { replies: applied.replies, step_refusals })
    }

    /// Starts writing the applied entries to disk, if they take too much memory.
    pub async fn flush_if_due(&mut self) -> Result<(), RestoreError> {
        Ok(self.store.state.flush_if_due_or_fail().await?)
    }

    fn check_next(&self, next: LogId) -> Result<(), Malformed> {
        let follows = match self.last {
            None => next.index == 0,
            Some(last) => next.index == last.index + 1 && next.leader_id >= last.leader_id,
        };
        if !follows {
            let before = self.last.map_or_else(|| "nothing".to_owned(), |last| last.to_string());
            return Err(Malformed::new("entry", format!("{next} can't follow {before}")));
        }
        Ok(())
    }

    /// Makes what was applied durable, and takes a snapshot of it for new members.
    pub async fn persist(&mut self) -> Result<(), RestoreError> {
        self.store.state.get_snapshot_builder().await.build_snapshot().await?;
        self.store.state.flushes.finish().await?;
        Ok(())
    }

    /// Makes this node the only member of its cluster, with an audit record and with writes suspended. `at` is the
    /// last durable entry. Durable when it returns. Closes the log.
    pub async fn complete(&self, at: LogId, node: NodeInfo, note: &AuditNote) -> Result<(), RestoreError> {
        let mut log = self.store.log.clone();
        log.purge(at).await?;
        let reader = &self.store.reader;
        let commands = first_commands(at, reader.version(), note, &reader.monitored_backups(), None);
        append_single_member(&mut log, at, self.identity().node_id, node, note, commands).await?;
        log.close().await?;
        Ok(())
    }
}

/// Locks the directory of a restore, and opens its log. A new directory gets the cluster id and the incarnation.
async fn open_directory(dir: &Path, node_id: u64, new_ids: ([u8; 16], [u8; 16])) -> Result<StoreLoader, StoreError> {
    let (cluster_id, new_incarnation) = new_ids;
    let config = StoreConfig {
        node_id,
        data_dir: dir.to_owned(),
        new_incarnation,
        new_keys: Keys::random(),
        group: GROUP,
        log: LogConfig::default(),
        state: StateConfig::default(),
    };
    let loader = StoreLoader::open_as(Opener::Restore, config, StoreEnv::production()).await?;
    if loader.directory.identity().cluster_id.is_none() {
        loader.directory.join(cluster_id)?;
    }
    Ok(loader)
}

/// Appends to a log, in a new term, the first entries of a new cluster: a membership of this node alone, and the
/// [`first_commands`]. Saves the node's vote for itself first. Everything is durable when this function returns.
pub(crate) async fn append_single_member(
    log: &mut LogStore,
    last: LogId,
    node_id: u64,
    node: NodeInfo,
    note: &AuditNote,
    commands: Vec<admin_command::Command>,
) -> Result<(), io::Error> {
    let voted = log.read_vote().await?.map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(last.leader_id.term) + 1;
    log.save_vote(&Vote { leader_id: LeaderId { term, node_id }, committed: true }).await?;

    let alone = openraft::Membership::new(vec![BTreeSet::from([node_id])], BTreeMap::from([(node_id, node)]));
    let alone = alone.map_err(io::Error::other)?;
    let mut payloads = vec![EntryPayload::Membership(alone)];
    for command in commands {
        let command =
            AdminCommand { actor: note.actor.clone(), node_id, command: Some(command), ..AdminCommand::default() };
        payloads.push(EntryPayload::Normal(Command(batch::admin(&command.encode_to_vec(), note.time))));
    }

    let entry = |(index, payload)| Entry::new(log_id(term, node_id, index), payload);
    let entries: Vec<Entry> = (last.index + 1..).zip(payloads).map(entry).collect();
    let (done, durable) = crate::TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(done)).await?;
    durable.await.map_err(|_| io::Error::other("the log was closed before it was durable"))?
}

/// Returns the administrative commands with which a restored or recovered cluster begins, after the entry `last`.
pub(crate) fn first_commands(
    last: LogId,
    version: u32,
    note: &AuditNote,
    old_backups: &[MonitoredBackup],
    pending_recovery: Option<PendingRecovery>,
) -> Vec<admin_command::Command> {
    let mut commands = Vec::new();
    // An older cluster version has neither an audit trail nor a suspension.
    if version < VERSION_WITH_ADMIN {
        commands.push(admin_command::Command::RaiseVersion(RaiseVersion { version: VERSION_WITH_ADMIN }));
    }
    let done = Note { action: note.action.clone(), detail: note.detail.clone(), outcome: NOTE_DONE.into() };
    commands.push(admin_command::Command::Note(done));
    // The old backups stay monitored, so that an alert fires if the operator doesn't start new ones.
    for backup in old_backups {
        let monitor = monitor_note(backup.stored_index.min(last.index), &backup.location);
        commands.push(admin_command::Command::Note(monitor));
    }
    let change = Some(Change::SuspendWrites(SuspendWrites { allowed_writers: Vec::new(), pending_recovery }));
    commands.push(admin_command::Command::ChangeSuspension(ChangeSuspension { change }));
    commands
}
