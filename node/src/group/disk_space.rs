//! Tracks whether a quorum of the voters has disk space left. Each node judges its own disk, and reports that with its digests.
//!
//! Invariants
//! * One node with a full disk refuses nothing: it stops when a write fails, and the others go on.
//! * A node that has never reported, or can't measure its disk, counts as having space.
//! * A node that is silent counts as it last reported: it may have stopped because its disk is full.
//!
//! Not here: asking the other nodes (`digests.rs`), what is refused (`quotas.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use jangbu_raft_store::{
    panics::poisoned,
    vfs::{Space, Vfs},
};

use crate::process::Process;

/// The default minimum: several times what the log and a flush take, and seconds of the highest load until the next report.
const FREE_BYTES_MIN: u64 = 2 << 30;

/// On a small disk the default is at most this part of it, so that the alert at 5 % comes first.
const FREE_PERCENT_MIN: u64 = 4;

pub struct DiskSpace {
    node_id: u64,
    vfs: Arc<dyn Vfs>,
    data_dir: PathBuf,
    free_bytes_min: Option<u64>,
    /// Whether each node's disk was low when it last reported.
    reports: Mutex<BTreeMap<u64, bool>>,
    is_low: AtomicBool,
}

impl DiskSpace {
    pub fn new(Process { config, environment, .. }: &Process) -> Self {
        Self {
            node_id: config.node_id,
            vfs: environment.store.log_vfs.clone(),
            data_dir: config.data_dir.clone(),
            free_bytes_min: config.storage.disk_free_bytes_min,
            reports: Mutex::default(),
            is_low: AtomicBool::new(false),
        }
    }

    /// Whether no quorum has space, as of the last round of reports.
    pub fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    pub fn is_low_here(&self) -> bool {
        self.vfs.space(&self.data_dir).is_some_and(|space| is_below(space, self.free_bytes_min))
    }

    /// Takes a round of other nodes' reports. `configs`: the voters; two sets while they change.
    pub fn judge(&self, reported: BTreeMap<u64, bool>, configs: &[BTreeSet<u64>]) {
        let mut reports = self.reports.lock().unwrap_or_else(poisoned);
        reports.extend(reported);
        reports.insert(self.node_id, self.is_low_here());
        let is_low = !has_quorum_with_space(&reports, configs);
        match (self.is_low.swap(is_low, Ordering::Relaxed), is_low) {
            (false, true) => tracing::error!("no quorum has disk space: new accounts and transfers are refused"),
            (true, false) => tracing::info!("a quorum has disk space again"),
            _ => {}
        }
    }
}

fn is_below(space: Space, free_bytes_min: Option<u64>) -> bool {
    space.free_bytes < free_bytes_min.unwrap_or(FREE_BYTES_MIN.min(space.size_bytes / 100 * FREE_PERCENT_MIN))
}

fn has_quorum_with_space(reports: &BTreeMap<u64, bool>, configs: &[BTreeSet<u64>]) -> bool {
    configs.iter().filter(|voters| !voters.is_empty()).all(|voters| {
        let with_space = voters.iter().filter(|id| reports.get(id) != Some(&true));
        with_space.count() > voters.len() / 2
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_low_only_if_no_quorum_has_any() {
        let has_space = |low: &[u64], configs: &[&[u64]]| {
            let configs: Vec<BTreeSet<u64>> = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
            has_quorum_with_space(&low.iter().map(|id| (*id, true)).collect(), &configs)
        };
        assert!(has_space(&[], &[]));
        assert!(has_space(&[1, 4, 5], &[&[1, 2, 3]]), "learners don't count");
        assert!(!has_space(&[1, 2], &[&[1, 2, 3]]));
        assert!(has_space(&[1, 2], &[&[1, 2, 3, 4, 5]]));
        assert!(!has_space(&[1, 2], &[&[1, 2, 3], &[1, 2, 3, 4, 5]]), "a change needs both quorums");
    }

    #[test]
    fn the_default_minimum_is_reached_after_the_critical_alert() {
        for size_bytes in [24 << 20, 8 << 30, 100 << 30, 4 << 40] {
            assert!(!is_below(Space { free_bytes: size_bytes / 20, size_bytes }, None), "{size_bytes}");
            assert!(is_below(Space { free_bytes: size_bytes / 10_000, size_bytes }, None), "{size_bytes}");
        }
    }
}
