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

/// A log index. `None`: it wasn't compared.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct RecordedEnd(Option<u64>);

impl RecordedEnd {
    /// Asks the cluster, if there is one. Fails if it doesn't answer, or has no record of these backups.
    pub async fn ask(global: &Global, repository: &Repository) -> Result<RecordedEnd, Failure> {
        if !global.has_cluster()? {
            return Ok(RecordedEnd(None));
        }
        newest_record(global, repository).await.map(|index| RecordedEnd(Some(index))).map_err(|failure| {
            Failure::new(failure.kind, format!("the end of the backup wasn't compared with the cluster: {failure}"))
                .advise("to check the backup by itself, repeat the command with --endpoints ''")
        })
    }

    pub fn is_known(self) -> bool {
        self.0.is_some()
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
            None => write!(f, "not compared: needs a cluster (--endpoints) with a record of this place"),
        }
    }
}

/// Searches the audit trail backwards.
async fn newest_record(global: &Global, repository: &Repository) -> Result<u64, Failure> {
    let place = repository.canonical_place()?;
    let (operator, status) = nodes::any(global).await?;
    repository.check_cluster(&text::hex(&status.cluster_id))?;
    let mut last = operator.audit(1, 1).await?.records_count;
    while last > 0 {
        let count = last.min(RECORDS_MAX as u64);
        last -= count;
        let page = operator.audit(last + 1, count as u32).await?.records;
        if let Some(index) = page.iter().rev().find_map(|record| archived_to(record, &place)) {
            return Ok(index);
        }
    }
    Err(Failure::new(Kind::Unhealthy, format!("its audit trail has no record of a backup in {place}")))
}

fn archived_to(record: &AuditRecord, place: &str) -> Option<u64> {
    let Command::Note(note) = AdminCommand::decode(&record.command[..]).ok()?.command? else { return None };
    let (index, recorded_place) = backup_of(&note)?;
    (recorded_place == place).then_some(index)
}
