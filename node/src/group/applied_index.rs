//! Publishes the index of the last entry that this replica has applied, and lets tasks wait for an index.

use jangbu_raft_store::Raft;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::process::Tasks;

/// The index of the last entry applied here. Cheap to clone.
#[derive(Clone)]
pub struct AppliedIndex(watch::Receiver<u64>);

impl AppliedIndex {
    pub fn watch(raft: &Raft, tasks: &Tasks) -> Self {
        let mut progress = raft.watch_apply_progress();
        let index = |applied: Option<jangbu_raft_store::LogId>| applied.map_or(0, |id| id.index);
        let (sender, receiver) = watch::channel(index(progress.get()));
        tasks.spawn(async move {
            while progress.changed().await.is_ok() {
                let _ = sender.send(index(progress.get()));
            }
        });
        Self(receiver)
    }

    pub fn get(&self) -> u64 {
        *self.0.borrow()
    }

    /// Waits until `index` is applied here. Returns false if `deadline` passes or the node stops first.
    pub async fn reached(&self, index: u64, deadline: Instant) -> bool {
        if self.get() >= index {
            return true;
        }
        let mut receiver = self.0.clone();
        let reached = receiver.wait_for(|applied| *applied >= index);
        matches!(timeout_at(deadline, reached).await, Ok(Ok(_)))
    }

    /// Waits until an entry after `index` is applied here. Returns false if the node stops first.
    pub async fn past(&self, index: u64) -> bool {
        self.0.clone().wait_for(|applied| *applied > index).await.is_ok()
    }
}
