//! The last entry that `backup run` has reported to the cluster as archived in a repository.
//!
//! A repository whose newest objects were deleted looks complete. Only the cluster's audit trail shows that it was
//! longer.
//!
//! A repository of a history that `jangbu recover` has abandoned looks valid too, because the cluster keeps its id and
//! uses the indexes again. If such a repository appears under the name of a later location, the time of its newest full
//! backup reveals it.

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

use super::catalog::Catalog;
use crate::recovery::recover;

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
/// record, or if the cluster was recovered since.
async fn recorded_index(global: &GlobalOptions, repository: &Repository) -> Result<u64, Failure> {
    let (operator, status) = nodes::any(global).await?;
    // Without a quorum, the node's audit trail may lack the newest records.
    if !nodes::has_quorum(&status) {
        return Err(nodes::no_leader(&operator.address));
    }
    repository.check_cluster(&text::hex(&status.cluster_id))?;
    let location = repository.canonical_location()?;
    if is_abandoned(&operator, &Catalog::read(repository).await?).await? {
        return Err(Failure::new(Kind::Unhealthy, recovered_after_full(&location)));
    }
    match Newest::find(&operator, &location).await? {
        Some(Newest::Backup { index }) => Ok(index),
        Some(Newest::Recovery(_)) => Err(Failure::new(Kind::Unhealthy, recovered_since(&location))),
        None => Err(Failure::new(Kind::Unhealthy, format!("its audit trail has no record of a backup in {location}"))),
    }
}

/// Returns whether the cluster was recovered after the newest full backup of a location that isn't empty. Without an
/// intact record, that backup may be of any time.
pub async fn is_abandoned(operator: &Operator, catalog: &Catalog) -> Result<bool, Failure> {
    if catalog.last_archived() == 0 {
        return Ok(false);
    }
    let time = catalog.newest().map_or(0, |full| full.taken_at);
    // The search goes back in time, and ends at a recovery or at the first record that is older than the backup.
    let decide = |record: AuditRecord| {
        if record.timestamp < time {
            return Some(false);
        }
        match Newest::of(record, "") {
            Some(Newest::Recovery(_)) => Some(true),
            Some(Newest::Backup { .. }) | None => None,
        }
    };
    Ok(search_audit_trail(operator, decide).await?.unwrap_or(false))
}

/// Returns the first result of `find`, from the newest record back.
async fn search_audit_trail<T>(
    operator: &Operator,
    find: impl Fn(AuditRecord) -> Option<T>,
) -> Result<Option<T>, Failure> {
    let mut last = operator.audit(1, 1).await?.records_count;
    while last > 0 {
        let count = last.min(RECORDS_MAX as u64);
        last -= count;
        let page = operator.audit(last + 1, count as u32).await?.records;
        if let Some(found) = page.into_iter().rev().find_map(&find) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

pub fn recovered_after_full(location: &str) -> String {
    format!(
        "the cluster was recovered, and {location} has no intact full backup from after the recovery: use a new backup \
         location"
    )
}

pub fn recovered_since(location: &str) -> String {
    format!("the cluster was recovered, and has recorded no backup in {location} since then: use a new backup location")
}

/// The newest record in the audit trail that concerns a backup location.
#[derive(PartialEq)]
pub enum Newest {
    Backup { index: u64 },
    Recovery(AuditRecord),
}

impl Newest {
    pub async fn find(operator: &Operator, location: &str) -> Result<Option<Newest>, Failure> {
        search_audit_trail(operator, |record| Newest::of(record, location)).await
    }

    /// Returns what a record says about `location`, or `None` if it is neither a recovery nor a backup there.
    fn of(record: AuditRecord, location: &str) -> Option<Newest> {
        let Command::Note(note) = AdminCommand::decode(&record.command[..]).ok()?.command? else { return None };
        if note.action == recover::ACTION {
            return Some(Newest::Recovery(record));
        }
        let (index, recorded_location) = backup_of(&note)?;
        (recorded_location == location).then_some(Newest::Backup { index })
    }
}
