//! Disaster recovery after the permanent loss of a majority: makes a stopped surviving node the only member of a new
//! cluster.
//!
//! Raft's guarantees hold only while a majority keeps its data. By running a recovery, an operator declares that the
//! majority is lost, and accepts losing the entries that only the lost nodes had. The survivor keeps even those log
//! entries that it doesn't know to be committed, because the old leader may have acknowledged them to clients.
//!
//! 1. [`Survivor::open`] reads the node's directory, without changing it.
//! 2. [`Survivor::begin`] marks the directory as being recovered.
//! 3. [`Recovery::add_committed`] appends any committed entries that the survivor lacks and a backup can supply.
//! 4. [`Recovery::finish`] appends entries that make the survivor the only member, add an audit record and suspend
//!    writes. It then relabels the snapshots with the new cluster id. Finally, a single write stores the new cluster id
//!    and removes the mark.
//!
//! The recovery is then *pending*: the old cluster isn't stopped until an operator allows writes on the new one
//! (`node/src/group/pending_recovery.rs`).
//!
//! Invariants
//! * A node refuses to start while its directory is marked as being recovered, so it never runs with a partly recovered
//!   log.
//! * An interrupted recovery can simply be repeated. [`Survivor::open`] ignores any entries that the interrupted
//!   `finish` appended, and sees only the old cluster's history.
//! * A damaged log segment is skipped if the snapshot already includes its entries. The node deletes the segment later,
//!   once it has loaded its state.
//! * Recovery refuses to run if the directory is in use, if the replica has taken itself out of service (see the fence
//!   file in `group_directory.rs`), or if its state is waiting to be repaired.
//!
//! Not here: whether there is a better survivor, and whether the other nodes are really lost
//! (`ops/cli/src/recovery/recover.rs`).

mod history;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use jangbu_control::suspension_in;
use jangbu_proto::cluster::v1::{OldCluster, OldNode, PendingRecovery};
use jangbu_raft_log::{
    DirectoryStatus,
    blocking::Lanes,
    identity::SideFile,
    log::{LogSetup, LostEnd},
    log_store::LogStore,
    type_config::{LogId, decode_entry},
    vfs::StdVfs,
};
use openraft::storage::{IOFlushed, RaftLogStorage as _};
use prost::Message as _;

pub use self::history::{History, Inheritance, Position};
use crate::{
    Fatal, Keys, LogConfig, StoreError,
    flushed_state::FlushedState,
    inspect::Inspector,
    loader::check_restore_finished,
    restore::{AuditNote, GROUP, RestoreError, append_single_member, first_commands},
    snapshot,
};

/// The directory of a stopped node. It stays locked, so that no node can start with it, until this value is dropped.
pub struct Survivor {
    pub data_dir: PathBuf,
    pub node_id: u64,
    pub cluster_id: [u8; 16],
    pub status: DirectoryStatus,
    pub history: History,
    /// What the log has lost, if the inspector was told to accept such a log.
    pub lost_end: Option<LostEnd>,
    /// Whether the node has found damage in its state, and hasn't repaired it yet.
    pub is_state_damaged: bool,
    /// Whether the node has learned of a removal that its own log doesn't have.
    pub was_removed: bool,
    /// The highest id that a member has had, according to the flushed state.
    pub highest_node_id: u64,
    inspector: Inspector,
    /// The last entry of the flushed state.
    applied: Option<LogId>,
}

/// The cluster that a recovery creates.
pub struct NewCluster {
    pub id: [u8; 16],
    /// Whether the survivor tells the old cluster's nodes to stop, once an operator allows writes.
    pub supersedes_old_cluster: bool,
    /// The location and the last entry of the old cluster's backup, if the recovery has read one.
    pub old_backup: Option<(String, u64)>,
    pub note: AuditNote,
}

/// A recovery that has begun.
pub struct Recovery {
    survivor: Survivor,
    log: LogStore,
    /// The last entry of the old cluster that the new cluster will have.
    last: LogId,
}

impl Survivor {
    /// Reads the end of the log in the directory that `inspector` has locked, and changes nothing. Blocks on the disk,
    /// like every method in this module.
    pub fn open(data_dir: &Path, inspector: Inspector) -> Result<Survivor, RestoreError> {
        let refuse = |reason: String| StoreError::Refused { path: data_dir.to_owned(), reason };
        check_restore_finished(&StdVfs, data_dir)?;
        let state = inspector.state_for_recovery()?;
        if let Some(reason) = state.fenced {
            return Err(refuse(format!("this replica was fenced: {reason}")).into());
        }

        let status = inspector.directory.status();
        let end = match status {
            DirectoryStatus::Recovering { last_index } => last_index + 1,
            DirectoryStatus::Active | DirectoryStatus::Superseded { .. } => u64::MAX,
        };
        let applied = state.header.applied;
        let log = inspector.log_part(state.header.applied_index()..end, usize::MAX)?;
        let mut entries = log.inspection.entries.as_slice();
        let mut logged_at_applied = log.inspection.purged.filter(|purged| purged.index == state.header.applied_index());
        if let Some(applied) = applied
            && let [logged, later @ ..] = entries
            && logged.log_id.index == applied.index
        {
            logged_at_applied = Some(logged.log_id);
            entries = later;
        }
        // This happens if the log's lost end held a truncation. The remaining entries don't continue the state.
        if let Some(logged) = logged_at_applied
            && logged_at_applied != applied
            && log.lost_end.is_some()
        {
            return Err(refuse(format!("its log and its state disagree on entry {}", logged.index)).into());
        }

        let identity = inspector.identity();
        // Damage in these records must not block a recovery. A state that was never flushed has no such records.
        let read =
            if applied.is_some() { read_inheritance(&inspector, state.number) } else { Ok(Inheritance::default()) };
        let is_state_damaged = state.is_damaged || read.is_err();
        let inheritance = read.unwrap_or_default();
        let history = History::new(&state.header, inheritance, entries, log.inspection.committed)?;
        let (Some(history), Some(cluster_id)) = (history, identity.cluster_id) else {
            return Err(refuse("its log is empty: there is nothing to recover".into()).into());
        };
        Ok(Survivor {
            data_dir: data_dir.to_owned(),
            node_id: identity.node_id,
            cluster_id,
            status,
            history,
            lost_end: log.lost_end,
            is_state_damaged,
            was_removed: inspector.directory.was_removed(),
            highest_node_id: state.header.highest_node_id,
            inspector,
            applied,
        })
    }

    /// Returns whether an earlier recovery of this directory has begun, but not finished.
    pub fn was_interrupted(&self) -> bool {
        matches!(self.status, DirectoryStatus::Recovering { .. })
    }

    /// Returns the id of the cluster that has superseded this node's cluster, if the node has learned of one.
    pub fn successor(&self) -> Option<[u8; 16]> {
        match self.status {
            DirectoryStatus::Superseded { successor } => Some(successor),
            DirectoryStatus::Active | DirectoryStatus::Recovering { .. } => None,
        }
    }

    /// Begins a recovery whose history will end with the entry `last`. From now on, the node can't rejoin its old
    /// cluster. The caller must supply the entries up to `last` that the survivor is missing.
    pub async fn begin(self, last: LogId) -> Result<Recovery, RestoreError> {
        // The mark comes first, because an open log can erase the evidence of its lost end.
        let own_last = self.history.last().log_id;
        self.inspector.directory.begin_recovery(own_last.index)?;
        let mut log = self.open_log().await?;
        // An interrupted attempt may have appended the first entries of a new cluster.
        let logged = log.get_log_state().await?.last_log_id;
        if logged.is_some_and(|logged| logged.index > own_last.index) {
            log.truncate_after(Some(own_last)).await?;
            log.synced().await?;
        }
        self.inspector.directory.begin_recovery(last.index)?;

        // The state is ahead of the log if the node stopped between the installation of a snapshot and the purge that
        // follows it, or if the log has lost its end.
        if let Some(applied) = self.applied
            && logged.is_none_or(|logged| logged.index < applied.index)
        {
            log.purge(applied).await?;
        }
        if let Some(LostEnd::Short { vote: Some(vote), .. }) = self.lost_end {
            // The new term must be higher than that of any lost entry.
            log.save_vote(&vote).await?;
        }
        Ok(Recovery { survivor: self, log, last })
    }

    /// Describes the clusters that `cluster` will supersede, or returns `None` if it is only a copy.
    fn pending_recovery(&self, cluster: &NewCluster) -> Option<PendingRecovery> {
        if !cluster.supersedes_old_cluster {
            return None;
        }
        // If the recovery that created the old cluster is still pending, its own old cluster hasn't been stopped.
        let earlier = self.history.last().inheritance.pending_recovery.clone().unwrap_or_default();
        let predecessors = self.inspector.directory.predecessors();
        let mut old_clusters = earlier.old_clusters;
        old_clusters.retain(|old| predecessors.iter().all(|id| id[..] != old.cluster_id[..]));
        for old in &mut old_clusters {
            old.is_unstoppable |= earlier.survivor_id != self.node_id;
        }

        let members = self.history.membership().nodes();
        let others = members.filter(|(id, node)| **id != self.node_id && !node.read_replica);
        let committed = self.history.committed();
        let (backup_location, backup_index) = cluster.old_backup.clone().unwrap_or_default();
        old_clusters.push(OldCluster {
            cluster_id: self.cluster_id.to_vec().into(),
            nodes: others.map(|(id, node)| OldNode { node_id: *id, peer_address: node.peer_address.clone() }).collect(),
            diverges_after_index: committed.log_id.index,
            diverges_after_time: committed.time,
            backup_location,
            backup_index,
            is_unstoppable: false,
        });
        Some(PendingRecovery { cluster_id: cluster.id.to_vec().into(), survivor_id: self.node_id, old_clusters })
    }

    async fn open_log(&self) -> Result<LogStore, StoreError> {
        let setup = LogSetup {
            dir: self.inspector.group.log(),
            group: GROUP,
            config: LogConfig::default(),
            must_exist: true,
            snapshot_index: self.inspector.snapshot_index()?,
            new_key: Keys::random().log,
            owner: Some(self.inspector.directory.clone()),
        };
        let lanes = Arc::new(Lanes::new("recover"));
        match self.lost_end {
            Some(_) => LogStore::open_accepting_lost_end(setup, Arc::new(StdVfs), lanes, Fatal::default()).await,
            None => LogStore::open(setup, Arc::new(StdVfs), lanes, Fatal::default()).await,
        }
    }
}

impl Recovery {
    /// Adds encoded entries that the old cluster has committed, in order. Entries that the survivor knows to be
    /// committed are skipped, and uncommitted entries that conflict are dropped. Durable when it returns.
    pub async fn add_committed(&mut self, entries: impl Iterator<Item = Bytes>) -> Result<(), RestoreError> {
        let history = &mut self.survivor.history;
        for entry in entries {
            let entry = decode_entry(entry)?;
            let previous = history.committed().log_id;
            if entry.log_id.index <= previous.index {
                continue;
            }
            let is_missing = !history.includes_committed(entry.log_id);
            let dropped_count = history.add_committed(&entry)?;
            if dropped_count > 0 {
                self.log.truncate_after(Some(previous)).await?;
            }
            if is_missing {
                self.log.append([entry], IOFlushed::noop()).await?;
            }
        }
        Ok(self.log.synced().await?)
    }

    /// Makes the survivor the only member of a new cluster, whose writes are suspended. Durable when it returns.
    pub async fn finish(self, cluster: &NewCluster) -> Result<(), RestoreError> {
        let Recovery { survivor, mut log, last } = self;
        let pending = survivor.pending_recovery(cluster);
        let Survivor { data_dir, node_id, history, inspector, .. } = survivor;
        let refuse = |reason: String| StoreError::Refused { path: data_dir.clone(), reason };
        if history.last().log_id != last {
            return Err(refuse(format!("its log ends at {}, instead of {last}", history.last().log_id)).into());
        }
        let Some(node) = history.member(node_id).filter(|node| !node.read_replica) else {
            return Err(refuse(format!("node {node_id} is neither a voter nor a learner")).into());
        };

        let Position { version, inheritance, .. } = history.last();
        let commands = first_commands(last, *version, &cluster.note, &inheritance.monitored_backups, pending.clone());
        append_single_member(&mut log, last, node_id, node.clone(), &cluster.note, commands).await?;
        log.close().await?;
        snapshot::relabel(&inspector.group, &cluster.id)?;

        let directory = inspector.directory;
        directory.write_side_file(SideFile::PendingRecovery, &pending.unwrap_or_default().encode_to_vec())?;
        let predecessors = if cluster.supersedes_old_cluster { directory.predecessors() } else { Vec::new() };
        Ok(directory.finish_recovery(cluster.id, predecessors)?)
    }
}

/// Reads what a recovery inherits from the flushed state with this number.
fn read_inheritance(inspector: &Inspector, state_number: u64) -> Result<Inheritance, StoreError> {
    let engine = inspector.group.engines.open_read_only(&inspector.group.state(state_number))?;
    let state = FlushedState::open(engine, None)?;
    let control = state.control()?;
    let mut inheritance =
        Inheritance { monitored_backups: control.monitored_backups().to_vec(), pending_recovery: None };
    if control.suspension().refuses_all_writes() {
        for number in (1..=control.records_count()).rev() {
            if let Some(suspension) = state.audit(number, 1)?.iter().find_map(suspension_in) {
                inheritance.pending_recovery = suspension.pending_recovery;
                break;
            }
        }
    }
    Ok(inheritance)
}
