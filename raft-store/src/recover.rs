//! Recovers from the permanent loss of a majority: makes a stopped survivor the only member of its cluster.
//!
//! Raft's guarantees hold as long as a majority keeps its disks. Here an operator declares that it hasn't, and accepts
//! that what only the lost nodes had may be lost. The survivor keeps everything in its log, also entries that it didn't
//! know to be committed: they may have been acknowledged.
//!
//! Invariants
//! * Nothing that the state lacks is removed from the log: a membership of this node alone, and an audit record, are
//!   appended.
//! * A directory that is in use, that was fenced, that awaits a repair, or whose node had no vote is refused.
//! * A log that has lost its end is only accepted on request. It gets a new anchor last, so the node can't rejoin its
//!   old cluster after an interruption.
//!
//! Not here: whether there is a better survivor, and whether the other nodes are really lost
//! (`ops/cli/src/recovery/recover.rs`).

use std::{path::Path, pin::pin, sync::Arc};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use jangbu_proto::{
    Malformed,
    batch::{Batch, Kind},
    cluster::v1::{AdminCommand, admin_command},
};
use jangbu_raft_log::{
    blocking::Lanes,
    log::{LogSetup, LostEnd},
    log_store::LogStore,
    type_config::{Command, LogId, StoredMembership},
    vfs::StdVfs,
};
use openraft::{EntryPayload, RaftLogReader as _, storage::RaftLogStorage as _};
use prost::Message as _;

use crate::{
    Fatal, Keys, LogConfig, StoreError,
    inspect::Inspector,
    restore::{AuditNote, GROUP, RestoreError, append_single_member},
    state_header::StateHeader,
};

/// Makes the directory's node the only member of its cluster; returns the last entry that it keeps. Durable when it
/// returns. Blocks on the disk.
///
/// A log that ends before its anchor, or has no anchor, is an error unless `accepts_lost_end` is set.
pub async fn make_only_member(
    data_dir: &Path,
    note: &AuditNote,
    accepts_lost_end: bool,
) -> Result<LogId, RestoreError> {
    // The inspector locks the directory until this function returns, so that no node can start meanwhile.
    let inspector = Inspector::open(data_dir)?.accept_lost_end(accepts_lost_end);
    let node_id = inspector.identity().node_id;
    let refuse = |reason: String| StoreError::Refused { path: data_dir.to_owned(), reason };
    let state = inspector.state_for_recovery()?;
    if let Some(reason) = state.fenced {
        return Err(refuse(format!("this replica was fenced: {reason}")).into());
    }

    // This read fails on a loss that the caller hasn't accepted.
    let applied_index = state.header.applied.map_or(0, |applied| applied.index);
    let view = inspector.log(applied_index..applied_index + 1, 1)?;
    if view.lost_end.is_some()
        && let (Some(applied), Some(logged)) = (state.header.applied, view.entries.first())
        && logged.log_id != applied
    {
        // The lost end held a truncation, so the remaining entries don't continue the state.
        let reason = format!("its log and its state disagree on entry {applied_index}; restore a backup instead");
        return Err(refuse(reason).into());
    }

    let setup = LogSetup {
        dir: data_dir.join(format!("group-{GROUP}")).join("log"),
        group: GROUP,
        config: LogConfig::default(),
        must_exist: true,
        snapshot_index: inspector.snapshot_index()?,
        new_key: Keys::random().log,
    };
    let lanes = Arc::new(Lanes::new("recover"));
    let mut log = match view.lost_end {
        Some(_) => LogStore::open_accepting_lost_end(setup, Arc::new(StdVfs), lanes, Fatal::default()).await?,
        None => LogStore::open(setup, Arc::new(StdVfs), lanes, Fatal::default()).await?,
    };
    let logged = log.get_log_state().await?.last_log_id;
    // The state is ahead of the log if the node stopped between the installation of a snapshot and the purge that
    // follows it, or if the log has lost its end.
    let ahead = state.header.applied.filter(|applied| logged.is_none_or(|logged| logged.index < applied.index));
    let last = ahead.or(logged).ok_or_else(|| refuse("its log is empty: there is nothing to recover".into()))?;

    let (membership, version) = as_of_the_log(&mut log, &state.header).await?;
    let is_voter = membership.voter_ids().any(|id| id == node_id);
    let node = match membership.membership().get_node(&node_id) {
        Some(node) if is_voter => node.clone(),
        _ => {
            let reason = format!("node {node_id} was not a voter in its cluster: it may be missing committed entries");
            return Err(refuse(reason).into());
        }
    };

    if let Some(applied) = ahead {
        log.purge(applied).await?;
    } else if let Some(applied) = state.header.applied
        && view.lost_end.is_some()
    {
        // The lost end may have held a purge. The entries after the snapshot stay, because a repair replays them.
        let is_continued = |end: &LogId| view.held.start <= end.index + 1 && end.index <= applied.index;
        log.purge(inspector.snapshot_end()?.filter(is_continued).unwrap_or(applied)).await?;
    }
    if let Some(LostEnd::Short { vote: Some(vote), .. }) = view.lost_end {
        // The new term must be higher than that of any lost entry.
        log.save_vote(&vote).await?;
    }
    append_single_member(&mut log, last, node_id, node, version, note).await?;
    log.close().await?;
    Ok(last)
}

/// Returns the latest membership and cluster version, from the flushed state and all later entries, committed or not.
pub(crate) async fn as_of_the_log(
    log: &mut LogStore,
    header: &StateHeader,
) -> Result<(StoredMembership, u32), RestoreError> {
    let mut membership = header.membership.clone();
    let mut version = header.version;
    let first = header.applied.map_or(0, |applied| applied.index + 1);
    let mut entries = pin!(log.entries_stream(first..).await);
    while let Some(entry) = entries.try_next().await? {
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(newer) => {
                membership = StoredMembership::new(Some(entry.log_id), newer);
                version = crate::state::initial_cluster_version(&membership).unwrap_or(version);
            }
            EntryPayload::Normal(Command(body)) => version = raised_version(body)?.unwrap_or(version),
        }
    }
    Ok((membership, version))
}

/// Returns the cluster version that an entry asks for, if the entry is a command to raise the version.
fn raised_version(body: Bytes) -> Result<Option<u32>, Malformed> {
    let batch = Batch::parse(body)?;
    if batch.kind() != Kind::Admin {
        return Ok(None);
    }
    let command =
        AdminCommand::decode(&batch.admin()[..]).map_err(|error| Malformed::new("admin", error.to_string()))?;
    Ok(match command.command {
        Some(admin_command::Command::RaiseVersion(raise)) => Some(raise.version),
        _ => None,
    })
}
