//! Tracks the progress of backups, as reported in the audit trail: the log index that the newest backup covers, and
//! which continuous backups are monitored.

use jangbu_proto::cluster::v1::{MonitoredBackup, Note};

use crate::NOTE_DONE;

/// The action of an audit note on a backup.
pub const NOTE_BACKUP: &str = "backup run";

/// The action of the audit note with which a restored cluster begins.
pub const NOTE_RESTORE: &str = "backup restore";

/// The action of the audit note with which a recovered cluster begins.
pub const NOTE_RECOVER: &str = "recover";

/// The action of the audit note from which a continuous backup is monitored.
const NOTE_MONITOR: &str = "backup follow";

/// The action of the audit note from which a continuous backup is no longer monitored.
const NOTE_FORGET: &str = "backup forget";

/// The most continuous backups that a cluster monitors. Each of them adds series to the metrics.
pub const MONITORED_BACKUPS_MAX: usize = 8;

/// The suffix of the name under which a location is monitored once its backup has entries that the cluster has lost.
const LOST_HISTORY_SUFFIX: &str = " (lost history)";

/// Returns the name under which a location is monitored after its backup has reported lost history.
pub fn lost_history_name(location: &str) -> String {
    format!("{location}{LOST_HISTORY_SUFFIX}")
}

/// Returns the location in a [`lost_history_name`], or `None` for any other name.
pub fn lost_history_location(name: &str) -> Option<&str> {
    name.strip_suffix(LOST_HISTORY_SUFFIX)
}

/// Returns the backups that are monitored after the audit note in the entry at `log_index`.
pub fn monitored_after(monitored: &[MonitoredBackup], note: &Note, log_index: u64) -> Vec<MonitoredBackup> {
    let mut backups = Backups { monitored: monitored.to_vec(), ..Backups::default() };
    backups.apply(note, log_index, 0);
    backups.monitored
}

/// Returns the audit note on a backup in `location` that reaches to entry `log_index`.
pub fn backup_note(log_index: u64, location: &str) -> Note {
    Note {
        action: NOTE_BACKUP.into(),
        detail: format!("to entry {log_index}, in {location}"),
        outcome: NOTE_DONE.into(),
    }
}

/// Returns the audit note that starts the monitoring of a continuous backup, which reaches to entry `log_index`.
pub fn monitor_note(log_index: u64, location: &str) -> Note {
    Note { action: NOTE_MONITOR.into(), ..backup_note(log_index, location) }
}

/// Returns the audit note that ends the monitoring of a continuous backup.
pub fn forget_note(location: &str) -> Note {
    Note { action: NOTE_FORGET.into(), detail: location.into(), outcome: NOTE_DONE.into() }
}

/// Returns the log index and the location of a [`backup_note`], or `None` for any other note.
pub fn backup_of(note: &Note) -> Option<(u64, &str)> {
    if note.action == NOTE_BACKUP { progress_of(note) } else { None }
}

fn progress_of(note: &Note) -> Option<(u64, &str)> {
    let (log_index, location) = note.detail.strip_prefix("to entry ")?.split_once(", in ")?;
    Some((log_index.parse().ok()?, location))
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backups {
    /// The log time of the latest note on any backup, or 0 if there is none.
    pub(crate) recorded_at: u64,
    /// The last entry that any backup has stored, or 0 if there is none.
    pub(crate) stored_index: u64,
    /// The continuous backups, in the order of their locations.
    pub(crate) monitored: Vec<MonitoredBackup>,
}

impl Backups {
    /// Applies the audit note in the entry at `log_index`, if it concerns backups.
    pub(crate) fn apply(&mut self, note: &Note, log_index: u64, timestamp: u64) {
        if note.outcome != NOTE_DONE {
            return;
        }
        // A backup can't have entries that follow its own note. Such a claim would silence the alert for them.
        let progress = progress_of(note).filter(|(stored_index, _)| *stored_index < log_index);
        match (note.action.as_str(), progress) {
            (NOTE_BACKUP, None) => self.recorded_at = timestamp,
            (NOTE_BACKUP, Some((stored_index, location))) => self.record(location, stored_index, timestamp),
            (NOTE_MONITOR, Some((stored_index, location))) => self.monitor(location, stored_index, timestamp),
            (NOTE_FORGET, _) => self.monitored.retain(|backup| backup.location != note.detail),
            // A new cluster's next notes name the backups that it keeps monitoring.
            (NOTE_RESTORE | NOTE_RECOVER, _) => self.monitored.clear(),
            _ => {}
        }
    }

    fn record(&mut self, location: &str, stored_index: u64, timestamp: u64) {
        self.recorded_at = timestamp;
        self.stored_index = self.stored_index.max(stored_index);
        if let Some(backup) = self.monitored.iter_mut().find(|backup| backup.location == location) {
            backup.stored_index = backup.stored_index.max(stored_index);
            backup.recorded_at = timestamp;
        }
    }

    fn monitor(&mut self, location: &str, stored_index: u64, recorded_at: u64) {
        if let Err(place) = self.monitored.binary_search_by(|backup| backup.location.as_str().cmp(location))
            && self.monitored.len() < MONITORED_BACKUPS_MAX
        {
            self.monitored.insert(place, MonitoredBackup { location: location.into(), stored_index, recorded_at });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the location and the stored index of each backup that is monitored after these notes.
    fn monitored_after_all(notes: &[Note]) -> Vec<(String, u64)> {
        let mut backups = Backups::default();
        for note in notes {
            backups.apply(note, 100, 1);
        }
        backups.monitored.into_iter().map(|backup| (backup.location, backup.stored_index)).collect()
    }

    #[test]
    fn each_continuous_backup_has_its_own_progress() {
        let notes = [monitor_note(1, "b"), monitor_note(2, "a"), backup_note(7, "b"), backup_note(9, "nightly")];
        assert_eq!(monitored_after_all(&notes), [("a".into(), 2), ("b".into(), 7)]);
    }

    #[test]
    fn a_backup_is_monitored_until_it_is_forgotten_or_the_cluster_is_replaced() {
        let restored = Note { action: NOTE_RESTORE.into(), ..forget_note("") };
        for ending in [forget_note("a"), restored] {
            assert_eq!(monitored_after_all(&[monitor_note(1, "a"), ending]), []);
        }
        assert_eq!(monitored_after_all(&[monitor_note(1, "a"), forget_note("b")]).len(), 1);
    }

    #[test]
    fn the_number_of_monitored_backups_is_bounded() {
        let notes = Vec::from_iter((0..20).map(|number| monitor_note(1, &number.to_string())));
        assert_eq!(monitored_after_all(&notes).len(), MONITORED_BACKUPS_MAX);
    }
}
