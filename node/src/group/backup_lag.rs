//! Measures the backup lag: the age of the oldest change that a backup hasn't reported as stored.
//!
//! A backup reports the index of the last entry that it has stored, and each node searches its own log for the first
//! change after that index. Every node can therefore report the lag, even if the backup process has died.
//!
//! A one-off backup records that index in the replicated state when it finishes, and a continuous backup does so every
//! few minutes. A continuous backup also reports directly to each node every few seconds, but the nodes keep those
//! reports only in memory.
//!
//! Invariants
//! * Only entries that can affect accounts, transfers, tokens, quotas or declarations count as changes. Entries for
//!   elections, memberships, the cluster version and audit notes don't count. The entry that records a backup's index
//!   is itself an audit note, so it doesn't create new lag.
//! * If the search reaches an entry that was already purged, the time of the oldest change is unknown. The lag is then
//!   measured from the time when the backup last recorded its index.
//!
//! Not here: recording a backup's report (`administration.rs`).

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use jangbu_proto::{
    batch::{Batch, Kind},
    cluster::v1::{AdminCommand, ContinuousBackup, MonitoredBackup, admin_command},
};
use jangbu_raft_store::{
    Command, Entry, LogStore, StateReader, control::lost_history_location, panics::poisoned, type_config::decode_entry,
};
use openraft::EntryPayload;
use prost::Message as _;
use tokio::time::{Instant, sleep};

use super::applied_index::AppliedIndex;

/// How often the search is continued. The metric has a resolution of one second.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A continuous backup counts as running for this long after a report.
const REPORTING_FOR: Duration = Duration::from_secs(30);

pub struct BackupLag {
    log: LogStore,
    state: StateReader,
    applied: AppliedIndex,
    /// The search for the first change that is in no backup.
    any: Mutex<Search>,
    /// The monitored continuous backups, by location.
    continuous: Mutex<BTreeMap<String, Continuous>>,
}

#[derive(Default)]
struct Continuous {
    /// The index in the latest report to this node.
    reported_index: u64,
    reported_at: Option<Instant>,
    search: Search,
}

/// A search for the first change after a stored entry.
#[derive(Clone, Copy, Default)]
struct Search {
    stored_index: u64,
    /// The last entry that the search has examined.
    examined_index: u64,
    /// The log time of the change, once it is found.
    found_at: Option<u64>,
}

impl Search {
    /// Returns the age of the change at log time `now`, or zero if there is no such change.
    fn age(&self, now: u64) -> Duration {
        self.found_at.map_or(Duration::ZERO, |found_at| Duration::from_nanos(now.saturating_sub(found_at)))
    }
}

impl BackupLag {
    pub fn new(log: LogStore, state: StateReader, applied: AppliedIndex) -> Self {
        Self { log, state, applied, any: Mutex::default(), continuous: Mutex::default() }
    }

    /// Returns the age at log time `now` of the oldest change that is in no backup, or zero if there is none.
    pub fn age(&self, now: u64) -> Duration {
        self.any.lock().unwrap_or_else(poisoned).age(now)
    }

    /// Returns the lag of each continuous backup at log time `now`.
    pub fn continuous(&self, now: u64) -> Vec<ContinuousBackup> {
        let describe = |(name, backup): (&String, &Continuous)| ContinuousBackup {
            location: lost_history_location(name).unwrap_or(name).to_owned(),
            has_lost_history: lost_history_location(name).is_some(),
            lag_s: backup.search.age(now).as_secs(),
            is_reporting: backup.reported_at.is_some_and(|at| at.elapsed() < REPORTING_FOR),
        };
        self.lock_continuous().iter().map(describe).collect()
    }

    /// Notes that a continuous backup has stored the log up to `stored_index`. Does nothing if it isn't monitored.
    pub fn note_report(&self, location: &str, stored_index: u64) {
        if let Some(backup) = self.lock_continuous().get_mut(location) {
            // A claim beyond the end of the log would hide later changes.
            backup.reported_index = stored_index.min(self.applied.get());
            backup.reported_at = Some(Instant::now());
        }
    }

    /// Runs until the log can't be read, which stops the node.
    pub async fn run(self: Arc<Self>) {
        loop {
            sleep(CHECK_EVERY).await;
            if self.update().await.is_err() {
                return;
            }
        }
    }

    /// Continues every search. Blocks on the disk.
    async fn update(&self) -> io::Result<()> {
        let search = *self.any.lock().unwrap_or_else(poisoned);
        let search = self.advance(search, self.state.backed_up_index(), self.state.backed_up_at()).await?;
        *self.any.lock().unwrap_or_else(poisoned) = search;

        let monitored = self.state.monitored_backups();
        self.lock_continuous().retain(|location, _| monitored.iter().any(|backup| backup.location == *location));
        for MonitoredBackup { location, stored_index, recorded_at } in monitored {
            let known = self.lock_continuous().get(&location).map(|backup| (backup.search, backup.reported_index));
            let (search, reported_index) = known.unwrap_or_default();
            let search = self.advance(search, stored_index.max(reported_index), recorded_at).await?;
            self.lock_continuous().entry(location).or_default().search = search;
        }
        Ok(())
    }

    /// Continues a search until it finds a change after `stored_index`, or has seen all applied entries. `recorded_at`
    /// is the log time of the backup's last record. Blocks on the disk.
    async fn advance(&self, mut search: Search, stored_index: u64, recorded_at: u64) -> io::Result<Search> {
        if search.stored_index != stored_index {
            search = Search { stored_index, examined_index: stored_index, found_at: None };
        }
        while search.found_at.is_none() && search.examined_index < self.applied.get() {
            let index = search.examined_index + 1;
            let mut entries = self.log.encoded_entries(index, index + 1).await?;
            search.found_at = match entries.pop() {
                Some(encoded) => decode_entry(encoded).ok().and_then(time_of_change),
                None => Some(recorded_at),
            };
            search.examined_index = index;
        }
        Ok(search)
    }

    fn lock_continuous(&self) -> MutexGuard<'_, BTreeMap<String, Continuous>> {
        self.continuous.lock().unwrap_or_else(poisoned)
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
    use admin_command::Command::{
        ChangeSuspension, CreateToken, DeclareLedger, Note, RaiseVersion, RevokeToken, SetQuota,
    };
    let command = AdminCommand::decode(encoded).ok().and_then(|admin| admin.command);
    match command {
        Some(CreateToken(_) | RevokeToken(_) | SetQuota(_) | ChangeSuspension(_) | DeclareLedger(_)) => true,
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
        assert_eq!(time_of_change(admin_entry(admin_command::Command::DeclareLedger(Default::default()))), Some(7));
        assert_eq!(time_of_change(entry(batch::expiry(7))), Some(7));
    }
}
