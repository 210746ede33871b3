//! Measures the backup lag: the age of the oldest change that no backup has reported as archived.
//!
//! A backup reports the index of the last entry that it has stored, and that index becomes part of the replicated
//! state. Each node searches its own log for the first change after that index. So every node can report the lag as a
//! metric, even if the backup's process has died.
//!
//! Invariants
//! * Only entries that can affect accounts, transfers, tokens or quotas count as changes. Entries for elections,
//!   memberships, the cluster version and audit notes don't count. A backup's report is itself an audit note, so it
//!   causes no new lag.
//! * If the search reaches an entry that was already purged, the lag counts from the time of the backup's report.
//!
//! Not here: recording a backup's report (`administration.rs`).

use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use jangbu_proto::{
    batch::{Batch, Kind},
    cluster::v1::{AdminCommand, admin_command},
};
use jangbu_raft_store::{Command, Entry, LogStore, StateReader, panics::poisoned, type_config::decode_entry};
use openraft::EntryPayload;
use prost::Message as _;
use tokio::time::sleep;

use super::applied_index::AppliedIndex;

/// How often the search is continued. The metric has a resolution of one second.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub struct BackupLag {
    log: LogStore,
    state: StateReader,
    applied: AppliedIndex,
    /// The log time of the oldest change that isn't archived. It is `None` if all changes are archived.
    oldest_change_at: Mutex<Option<u64>>,
}

/// A search for the first change after an archived entry.
struct Search {
    archived_index: u64,
    next_index: u64,
    /// The log time of the change, once it is found.
    found_at: Option<u64>,
}

impl Search {
    fn after(archived_index: u64) -> Self {
        Self { archived_index, next_index: archived_index + 1, found_at: None }
    }
}

impl BackupLag {
    pub fn new(log: LogStore, state: StateReader, applied: AppliedIndex) -> Self {
        Self { log, state, applied, oldest_change_at: Mutex::new(None) }
    }

    /// Returns the age at log time `now` of the oldest change that isn't archived, or zero if all changes are archived.
    pub fn age(&self, now: u64) -> Duration {
        let oldest_change_at = *self.oldest_change_at.lock().unwrap_or_else(poisoned);
        match oldest_change_at {
            Some(changed_at) => Duration::from_nanos(now.saturating_sub(changed_at)),
            None => Duration::ZERO,
        }
    }

    /// Runs until the log can't be read, which stops the node.
    pub async fn run(self: Arc<Self>) {
        let mut search = Search::after(0);
        loop {
            sleep(CHECK_EVERY).await;
            let archived_index = self.state.backed_up_index();
            if archived_index != search.archived_index {
                search = Search::after(archived_index);
            }
            if self.advance(&mut search).await.is_err() {
                return;
            }
            *self.oldest_change_at.lock().unwrap_or_else(poisoned) = search.found_at;
        }
    }

    /// Continues a search until it finds a change, or has seen all applied entries. Blocks on the disk.
    async fn advance(&self, search: &mut Search) -> io::Result<()> {
        while search.found_at.is_none() && search.next_index <= self.applied.get() {
            let index = search.next_index;
            let mut entries = self.log.encoded_entries(index, index + 1).await?;
            search.found_at = match entries.pop() {
                Some(encoded) => decode_entry(encoded).ok().and_then(time_of_change),
                None => Some(self.state.backed_up_at()),
            };
            search.next_index += 1;
        }
        Ok(())
    }
}

/// Returns the log time of an entry, if the entry can change accounts, transfers, tokens or quotas.
fn time_of_change(entry: Entry) -> Option<u64> {
    let EntryPayload::Normal(Command(body)) = entry.payload else { return None };
    let batch = Batch::parse(body).ok()?;
    let is_change = match batch.kind() {
        Kind::Batch | Kind::Expiry | Kind::Skipped => true,
        Kind::Admin => changes_settings(batch.admin()),
    };
    is_change.then_some(batch.time())
}

fn changes_settings(encoded: &[u8]) -> bool {
    use admin_command::Command::{ChangeSuspension, CreateToken, Note, RaiseVersion, RevokeToken, SetQuota};
    let command = AdminCommand::decode(encoded).ok().and_then(|admin| admin.command);
    match command {
        Some(CreateToken(_) | RevokeToken(_) | SetQuota(_) | ChangeSuspension(_)) => true,
        Some(Note(_) | RaiseVersion(_)) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use jangbu_proto::{batch, cluster::v1::Quota};
    use jangbu_raft_store::{control::backup_note, log_id};
    use openraft::entry::RaftEntry as _;

    use super::*;

    fn entry(body: Bytes) -> Entry {
        Entry::new(log_id(1, 1, 1), EntryPayload::Normal(Command(body)))
    }

    fn admin_entry(command: admin_command::Command) -> Entry {
        let command = AdminCommand { command: Some(command), ..AdminCommand::default() };
        entry(batch::admin(&command.encode_to_vec(), 7))
    }

    #[test]
    fn the_entries_of_an_idle_cluster_are_not_changes() {
        assert_eq!(time_of_change(Entry::new_blank(log_id(1, 1, 1))), None);
        assert_eq!(time_of_change(admin_entry(admin_command::Command::Note(backup_note(1, "location")))), None);
        assert_eq!(time_of_change(admin_entry(admin_command::Command::SetQuota(Quota::default()))), Some(7));
        assert_eq!(time_of_change(entry(batch::expiry(7))), Some(7));
    }
}
