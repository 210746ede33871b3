//! Recovers from the permanent loss of a majority: makes a stopped survivor the only member of its cluster.
//!
//! Raft's guarantees hold as long as a majority keeps its disks. Here an operator declares that it hasn't, and accepts
//! that what only the lost nodes had may be lost. The survivor keeps everything in its log, also entries that it didn't
//! know to be committed: they may have been acknowledged.
//!
//! Invariants
//! * Nothing that the state lacks is removed from the log: a membership of this node alone, and an audit record, are
//!   appended.
//! * A directory that is in use, that was fenced, or whose node had no vote is refused.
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
    log::LogSetup,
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
pub async fn make_only_member(data_dir: &Path, note: &AuditNote) -> Result<LogId, RestoreError> {
    // The inspector locks the directory until this function returns, so that no node can start meanwhile.
    let inspector = Inspector::open(data_dir)?;
    let node_id = inspector.identity().node_id;
    let refuse = |reason: String| StoreError::Refused { path: data_dir.to_owned(), reason };
    let state = inspector.state()?;
    if let Some(reason) = state.fenced {
        return Err(refuse(format!("this replica was fenced: {reason}")).into());
    }

    let setup = LogSetup {
        dir: data_dir.join(format!("group-{GROUP}")).join("log"),
        group: GROUP,
        config: LogConfig::default(),
        must_exist: true,
        new_key: Keys::random().log,
    };
    let mut log = LogStore::open(setup, Arc::new(StdVfs), Arc::new(Lanes::new("recover")), Fatal::default()).await?;
    let logged = log.get_log_state().await?.last_log_id;
    // The state is ahead of the log if the node stopped between the installation of a snapshot and the purge that
    // follows it.
    let ahead = state.header.applied.filter(|applied| logged.is_none_or(|logged| logged.index < applied.index));
    let last = ahead.or(logged).ok_or_else(|| refuse("its log is empty: there is nothing to recover".into()))?;

    let (membership, version) = as_of_the_log(&mut log, &state.header).await?;
    let is_voter = membership.voter_ids().any(|id| id == node_id);
    let node = match membership.membership().get_node(&node_id) {
        Some(node) if is_voter => node.clone(),
        _ => {
            let reason = format!("node {node_id} had no vote in its cluster: it may lack committed entries");
            return Err(refuse(reason).into());
        }
    };

    if ahead.is_some() {
        log.purge(last).await?;
    }
    append_single_member(&mut log, last, node_id, node, version, note).await?;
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
