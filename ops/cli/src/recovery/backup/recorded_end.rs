//! The last entry that `backup run` has reported to the cluster as archived in a repository.
//!
//! A repository whose newest objects were deleted looks complete. Only the cluster's audit trail shows that it was
//! longer.

use std::fmt;

use jangbu_cluster::{connection::GlobalOptions, nodes};
use jangbu_formats::backup::repository::Repository;
use jangbu_program::{
    failure::{Failure, Kind},
    operator::Operator,
    text,
};
use jangbu_proto::{
    audit_chain::RECORDS_MAX,
    cluster::v1::{AdminCommand, AuditRecord, admin_command::Command},
};
use jangbu_raft_store::control::backup_of;
use prost::Message as _;
use serde::Serialize;

/// The index up to which the cluster has recorded a repository as archived, or `None` if no cluster has told it.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct RecordedEnd(Option<u64>);

impl RecordedEnd {
    /// Asks the cluster, if there is one. Fails if it has no quorum, or has no record of these backups.
    pub async fn ask(global: &GlobalOptions, repository: &Repository) -> Result<RecordedEnd, Failure> {
        if !global.has_cluster()? {
            return Ok(RecordedEnd(None));
        }
        recorded_index(global, repository).await.map(|index| RecordedEnd(Some(index))).map_err(|failure| {
            let message = format!("failed to compare the end of the backup with the cluster: {failure}");
            Failure { message, ..failure }
                .advise("to check the backup on its own, run the command again with --endpoints ''")
        })
    }

    /// Fails if the repository ends before the recorded index.
    pub fn check(self, restorable_to: u64) -> Result<(), Failure> {
        match self.0 {
            Some(recorded) if recorded > restorable_to => Err(Failure::new(
                Kind::Unhealthy,
                format!("the backup ends at entry {restorable_to}, but the log was archived up to entry {recorded}"),
            )
            .advise("take a new full backup now, and find out what deleted the newest objects")),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for RecordedEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(index) => write!(f, "up to entry {}", text::grouped(index)),
            None => write!(f, "not compared: needs a cluster (--endpoints) with a record of this location"),
        }
    }
}

/// Returns the index in the audit trail's newest record of a backup in this repository. Fails if there is no such
/// record.
async fn recorded_index(global: &GlobalOptions, repository: &Repository) -> Result<u64, Failure> {
    let (operator, status) = nodes::any(global).await?;
    // Without a quorum, the node's audit trail may lack the newest records.
    if !nodes::has_quorum(&status) {
        return Err(nodes::no_leader(&operator.address));
    }
    repository.check_cluster(&text::hex(&status.cluster_id))?;
    let location = repository.canonical_location()?;
    match newest_backup_record(&operator, &location).await? {
        Some(index) => Ok(index),
        None => Err(Failure::new(Kind::Unhealthy, format!("its audit trail has no record of a backup in {location}"))),
    }
}

/// Searches the audit trail from the newest record back, and returns the index of the first backup in `location`.
async fn newest_backup_record(operator: &Operator, location: &str) -> Result<Option<u64>, Failure> {
    let mut last = operator.audit(1, 1).await?.records_count;
    while last > 0 {
        let count = last.min(RECORDS_MAX as u64);
        last -= count;
        let page = operator.audit(last + 1, count as u32).await?.records;
        if let Some(index) = page.iter().rev().find_map(|record| archived_index(record, location)) {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// Returns the index up to which a record says that `location` is archived, or `None` if it is about anything else.
fn archived_index(record: &AuditRecord, location: &str) -> Option<u64> {
    let Command::Note(note) = AdminCommand::decode(&record.command[..]).ok()?.command? else { return None };
    let (index, recorded_location) = backup_of(&note)?;
    (recorded_location == location && record.refused.is_empty()).then_some(index)
}
