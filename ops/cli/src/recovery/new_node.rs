//! The first node of a new cluster, as a restore or a conversion creates it: its options, its directory and its first
//! log entries.
//!
//! Invariants
//! * The directory is marked as unfinished before anything else is written to it. No node starts while it is marked.
//! * The files of a directory without that mark are never overwritten.
//!
//! Not here: where the node's state comes from (`backup/restore.rs`, `convert.rs`).

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::Args;
use jangbu_cluster::private_directory;
use jangbu_program::{
    clock::now_ns,
    failure::{Failure, IoContext as _, Kind},
};
use jangbu_proto::entry::NodeInfo;
use jangbu_raft_store::{
    LogId, UNFINISHED_RESTORE_FILE,
    control::{NOTE_RESTORE, VERSION_MAX},
    restore::{AuditNote, RestoreError, Restoring},
    vfs::{StdVfs, create_dir_durable, replace_file},
};

use super::{next_steps, old_formats::directory::is_old_directory, operator_name};
use crate::monitoring::inspect;

#[derive(Debug, Args)]
pub struct NewNode {
    /// The node's data_dir. It must be empty or not yet exist, and may be a mount point. If it exists, run the
    /// command as its owner.
    #[arg(long, value_name = "DIR")]
    pub into: PathBuf,
    /// The id of the new node. Ids are never reused, so it must be higher than any id that the old cluster used.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub node_id: u64,
    /// The peer address at which other nodes will reach the node (host:port).
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    pub peer_address: String,
    /// The client address at which clients will reach the node (host:port).
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    pub client_address: String,
    /// The name of the node's data centre.
    #[arg(long, value_name = "NAME", default_value = "")]
    pub data_center: String,
}

impl NewNode {
    /// Fails unless this user may create the node in its directory.
    pub(super) fn check_directory(&self) -> Result<(), Failure> {
        inspect::check_owner(&self.into)?;
        check_target(&self.into)
    }

    /// Returns the node's entry in the membership, without the fields that [`create_cluster`] fills in.
    pub(super) fn info(&self) -> NodeInfo {
        NodeInfo {
            peer_address: self.peer_address.clone(),
            client_address: self.client_address.clone(),
            data_center: self.data_center.clone(),
            ..NodeInfo::default()
        }
    }
}

/// Makes `node` the only member of a new cluster, after the durable entry `at`. The audit trail records `detail`.
pub(super) async fn create_cluster(
    restoring: &Restoring,
    at: LogId,
    node: NodeInfo,
    detail: String,
) -> Result<(), RestoreError> {
    let record = AuditNote { actor: operator_name(), action: NOTE_RESTORE.into(), detail, time: now_ns() };
    let node = NodeInfo { incarnation: restoring.identity().incarnation, cluster_version_max: VERSION_MAX, ..node };
    restoring.complete(at, node, &record).await
}

/// Returns what an operator does with the finished directory.
pub(super) fn instructions(node_id: u64, directory: &Path) -> String {
    format!(
        "In the node's configuration, set node_id = {node_id} and data_dir = \"{}\". Issue its certificates\nfrom a \
         new peer CA.\n{}",
        directory.display(),
        next_steps(node_id)
    )
}

fn address(text: &str) -> Result<String, &'static str> {
    let is_valid = |(host, port): (&str, &str)| !host.is_empty() && port.parse().is_ok_and(|port: u16| port > 0);
    if text.rsplit_once(':').is_some_and(is_valid) { Ok(text.to_owned()) } else { Err("expected host:port") }
}

/// Fails unless `node_id` is above `used`, the highest id in the old cluster.
pub(super) fn check_node_id(node_id: u64, used: u64) -> Result<(), Failure> {
    if node_id > used {
        return Ok(());
    }
    Err(Failure::usage(format!("node id {node_id} may have been used in the old cluster"))
        .advise(format!("use an id above {used}, both here and in the node's configuration")))
}

/// Fails unless the directory doesn't exist, is empty, or holds an unfinished restore.
fn check_target(directory: &Path) -> Result<(), Failure> {
    // An old version left the mark in a directory after the restore had finished.
    let is_unfinished = directory.join(UNFINISHED_RESTORE_FILE).exists() && !is_old_directory(directory);
    if !directory.exists() || is_unfinished {
        return Ok(());
    }
    let listing = || directory.display().to_string();
    for entry in fs::read_dir(directory).during(listing)? {
        // A new file system has `lost+found`, and a crash can leave the mark under its temporary name.
        let path = entry.during(listing)?.path();
        if !path.ends_with("lost+found") && path.file_stem() != Some(UNFINISHED_RESTORE_FILE.as_ref()) {
            return Err(Failure::new(
                Kind::Conflict,
                format!("{} already exists and isn't empty", directory.display()),
            )
            .advise("specify another directory: existing files are never overwritten"));
        }
    }
    Ok(())
}

/// Marks the directory as an unfinished restore from `source`, or accepts one with the same source. The store can't
/// tell: it takes any state at a later index for a continuation of the snapshot.
pub(super) fn claim_directory(directory: &Path, source: &str) -> Result<(), Failure> {
    // `DIR/.` can't be created.
    let directory = directory.components().as_path();
    let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_dir_durable(&StdVfs, parent).during(|| parent.display().to_string())?;
    private_directory::create(directory)?;
    sync_directory(parent)?;
    check_target(directory)?;

    let mark = directory.join(UNFINISHED_RESTORE_FILE);
    if !mark.exists() {
        return replace_file(&StdVfs, &mark, format!("{source}\n").as_bytes()).during(|| mark.display().to_string());
    }
    let recorded = fs::read_to_string(&mark).during(|| mark.display().to_string())?;
    let recorded = recorded.trim_end();
    if recorded == source {
        return Ok(());
    }
    let message = format!("{} was restored from {recorded}, not from {source}", directory.display());
    Err(Failure::new(Kind::Conflict, message).advise("empty it to start again"))
}

/// Lets a node start with the restored directory. Durable when it returns.
pub(super) fn mark_finished(directory: &Path) -> Result<(), Failure> {
    let mark = directory.join(UNFINISHED_RESTORE_FILE);
    fs::remove_file(&mark).during(|| mark.display().to_string())?;
    sync_directory(directory)
}

pub fn sync_directory(directory: &Path) -> Result<(), Failure> {
    fs::File::open(directory).and_then(|opened| opened.sync_all()).during(|| directory.display().to_string())
}
