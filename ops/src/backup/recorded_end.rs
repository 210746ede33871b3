//! The last entry that `backup run` has reported to the cluster as archived in a repository.
//!
//! A repository whose newest objects were deleted looks complete. Only the cluster's audit trail shows that it was longer.

use std::fmt;

use jangbu_archive::backup::repository::Repository;
use jangbu_proto::{
    audit_chain::RECORDS_MAX,
    cluster::v1::{AdminCommand, AuditRecord, admin_command::Command},
};
use jangbu_raft_store::control::backup_of;
use prost::Message as _;
use serde::Serialize;

use crate::{
    connection::Global,
    error::{Failure, Kind},
    nodes, text,
};

/// A log index. `None`: no cluster was named, or it has no record of this place.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct RecordedEnd(Option<u64>);

impl RecordedEnd {
    /// Asks the cluster at `--endpoints`, if there are any. Fails if it doesn't answer, or if these aren't its backups.
    pub async fn ask(global: &Global, repository: &Repository) -> Result<RecordedEnd, Failure> {
        if global.endpoints.iter().all(|endpoint| endpoint.trim().is_empty()) {
            return Ok(RecordedEnd(None));
        }
        newest_record(global, repository).await.map(RecordedEnd).map_err(|failure| {
            Failure::new(failure.kind, format!("the end of the backup wasn't compared with the cluster: {failure}"))
                .advise("to check the backup by itself, repeat the command with --endpoints ''")
        })
    }

    /// Fails if the repository ends earlier.
    pub fn check(self, restorable_to: u64) -> Result<(), Failure> {
        match self.0 {
            Some(recorded) if recorded > restorable_to => Err(Failure::new(
                Kind::Unhealthy,
                format!("the backup ends at entry {restorable_to}, but it was archived to entry {recorded}"),
            )
            .advise("make another full backup now, and find out what has deleted the newest objects")),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for RecordedEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(index) => write!(f, "to entry {}", text::grouped(index)),
            None => write!(f, "not compared: needs --endpoints, and the place as it was named for `backup run`"),
        }
    }
}

/// Searches the audit trail backwards.
async fn newest_record(global: &Global, repository: &Repository) -> Result<Option<u64>, Failure> {
    let (operator, status) = nodes::any(global).await?;
    repository.check_cluster(&text::hex(&status.cluster_id))?;
    let mut last = operator.audit(1, 1).await?.records_count;
    while last > 0 {
        let count = last.min(RECORDS_MAX as u64);
        last -= count;
        let page = operator.audit(last + 1, count as u32).await?.records;
        if let Some(index) = page.iter().rev().find_map(|record| archived_to(record, repository.place())) {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

fn archived_to(record: &AuditRecord, place: &str) -> Option<u64> {
    let Command::Note(note) = AdminCommand::decode(&record.command[..]).ok()?.command? else { return None };
    let (index, recorded_place) = backup_of(&note)?;
    (recorded_place.trim_end_matches('/') == place.trim_end_matches('/')).then_some(index)
}
