//! A backup gets the entries that the cluster has committed, and digests and log times that the nodes really had.
//!
//! The references are the committed parts of the durable logs, the nodes' statuses, and the backup's other reads.
//!
//! Not here: the order of entries, and what a node must refuse (`actors/backup.rs`).

use std::collections::BTreeMap;

use jangbu_raft_store::{Entry, log::Inspection, manifest::hex};

use super::{Disks, DurableNode, Invariant, Loss, Notice, Observation};

pub const NAME: &str = "backups_are_true";

/// What identifies the state at one log index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    pub log_index: u64,
    /// The ledger's digest, in hexadecimal.
    pub digest: String,
    pub timestamp: u64,
}

/// All maps have log indexes as their keys.
#[derive(Default)]
pub(super) struct BackupsAreTrue {
    archived_entries: BTreeMap<u64, Entry>,
    archived_states: BTreeMap<u64, State>,
    committed_entries: BTreeMap<u64, Entry>,
    observed_states: BTreeMap<u64, State>,
    /// A violation that a notice has shown, until the next check returns it.
    violation: Option<String>,
}

impl Invariant for BackupsAreTrue {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_notice(&mut self, notice: &Notice) {
        match notice {
            Notice::EntryArchived(entry) => {
                let first = self.archived_entries.entry(entry.log_id.index).or_insert_with(|| entry.clone());
                if *first != *entry {
                    self.violation =
                        Some(format!("a backup got entry {}, then another as {}", first.log_id, entry.log_id));
                }
            }
            Notice::StateArchived(state) => {
                let first = self.archived_states.entry(state.log_index).or_insert_with(|| state.clone());
                if *first != *state {
                    self.violation = Some(format!("a backup got {first:?}, and then {state:?}"));
                }
            }
            _ => {}
        }
    }

    fn check(&mut self, Observation { status, .. }: &Observation) -> Option<String> {
        let log_index = status.applied_index;
        let state = || State { log_index, digest: hex(&status.digest), timestamp: status.last_timestamp };
        self.observed_states.entry(log_index).or_insert_with(state);
        self.violation.take()
    }

    fn check_disks(&mut self, disks: &Disks<'_>) -> Option<String> {
        // A backup begins with the state of a snapshot, so a run without a backup keeps no entries.
        if self.archived_states.is_empty() {
            return None;
        }

        let intact_nodes = disks.nodes.iter().filter(|node| node.loss == Loss::None);
        for log in intact_nodes.filter_map(DurableNode::inspection) {
            for entry in committed_part(log) {
                self.committed_entries.entry(entry.log_id.index).or_insert_with(|| entry.clone());
            }
        }
        self.find_wrong_entry().or_else(|| self.find_wrong_state())
    }
}

impl BackupsAreTrue {
    fn find_wrong_entry(&self) -> Option<String> {
        for (index, archived) in &self.archived_entries {
            let Some(committed) = self.committed_entries.get(index) else { continue };
            if archived != committed {
                return Some(format!(
                    "a backup's entry {} differs from the committed entry {}",
                    archived.log_id, committed.log_id
                ));
            }
        }
        None
    }

    fn find_wrong_state(&self) -> Option<String> {
        for (index, archived) in &self.archived_states {
            let Some(observed) = self.observed_states.get(index) else { continue };
            if archived != observed {
                return Some(format!("a backup got {archived:?}, and a node had {observed:?}"));
            }
        }
        None
    }
}

/// Returns the entries up to the one that the log names as committed. A log that lacks this entry may hold entries
/// that a snapshot has superseded, so none of its entries count.
fn committed_part(log: &Inspection) -> &[Entry] {
    match log.entries.iter().position(|entry| Some(entry.log_id) == log.committed) {
        Some(last) => &log.entries[..=last],
        None => &[],
    }
}
