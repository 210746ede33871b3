//! Takes snapshots and purges the log behind them: after a number of log bytes, on request, or when a peer refused the last one.
//!
//! openraft counts entries, but an entry may hold one transfer or eight thousand, so bytes are counted here: those after which the
//! next snapshot is taken, and those kept in the log behind it for peers that were briefly away. A restart reads what isn't purged.
//!
//! A peer that was sent a snapshot needs the log behind it. If the next snapshot purged that log, the peer would need the next one,
//! and under load so on for ever; so the node waits for the peer, up to `PATIENCE` times as many bytes. A backup is
//! waited for in the same way.
//!
//! Not here: the contents of a snapshot (`raft-store`), sending it (`peers/snapshot_sender.rs`).

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use jangbu_proto::reason;
use jangbu_raft_store::{LogStats, Raft};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout, timeout_at};

use super::applied_index::AppliedIndex;
use crate::{
    config::Storage,
    error::CallError,
    peers::{Peers, snapshot_sender::OutgoingSnapshots},
};

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// How many times larger than usual the log may grow while a peer needs it.
const PATIENCE: u64 = 64;

/// Short compared with a large snapshot, long compared with a check.
const RETRY_AFTER: Duration = Duration::from_millis(100);

pub struct SnapshotSchedule {
    raft: Raft,
    log: LogStats,
    applied: AppliedIndex,
    after_log_bytes: u64,
    /// What stays in the log behind a snapshot: the less of the two.
    log_entries_kept: u64,
    log_bytes_kept: u64,
    transfers: Arc<OutgoingSnapshots>,
}

impl SnapshotSchedule {
    pub fn new(storage: &Storage, raft: Raft, log: LogStats, applied: AppliedIndex, peers: &Peers) -> Self {
        Self {
            raft,
            log,
            applied,
            after_log_bytes: storage.snapshot_after_log_bytes,
            log_entries_kept: storage.log_entries_kept,
            log_bytes_kept: storage.log_bytes_kept,
            transfers: peers.common.outgoing_snapshots.clone(),
        }
    }

    /// Runs until openraft has ended.
    pub async fn run(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.take_when_due() => {}
            () = self.purge_behind_them() => {}
        }
    }

    async fn take_when_due(&self) {
        // Not while the accounts load: it would wait for them, and all entries behind it.
        self.applied.past(0).await;
        let mut ticks = interval(CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The log bytes after the last snapshot; entries that are kept behind it don't count twice.
        let mut base = 0;
        loop {
            ticks.tick().await;
            // Checked once a tick, so that a peer that refuses every snapshot doesn't keep the disk busy.
            if self.transfers.refused.notified().now_or_never().is_some() {
                tracing::warn!("a peer refused the snapshot that it was sent; taking another");
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
            let log_bytes = self.log.bytes_unpurged();
            base = log_bytes.min(base);
            let patience = if self.transfers.need_log(Instant::now()) { PATIENCE } else { 1 };
            if log_bytes - base >= self.after_log_bytes.saturating_mul(patience) {
                base = log_bytes;
                tracing::info!(applied = self.applied.get(), log_bytes, "taking a snapshot");
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
        }
    }

    /// openraft purges at once, or when no peer is being sent those entries.
    async fn purge_behind_them(&self) {
        let mut taken = self.raft.watch_snapshot_progress();
        while let Ok(last) = taken.next().await {
            let upto = |last| self.log.last_to_purge(last, self.log_entries_kept, self.log_bytes_kept);
            if let Some(upto) = last.and_then(|last| upto(last.index))
                && self.raft.trigger().purge_log(upto).await.is_err()
            {
                return;
            }
        }
    }

    /// Takes a snapshot of at least what is applied now; returns its index. Blocks on the disk.
    pub async fn take(&self, deadline: Instant) -> Result<u64, CallError> {
        let applied = self.applied.get();
        if applied == 0 {
            return Err(CallError::precondition(
                reason::NOT_INITIALIZED,
                "there is no state yet to take a snapshot of",
            ));
        }
        let mut progress = self.raft.watch_snapshot_progress();
        let taken = async {
            loop {
                self.raft.trigger().snapshot().await.map_err(|fatal| CallError::internal(fatal.to_string()))?;
                // While one is being taken no other is started, and that one may not include everything applied: then it is retried.
                let taken = progress.wait_until(move |at| at.as_ref().is_some_and(|id| id.index >= applied));
                match timeout(RETRY_AFTER, taken).await {
                    Ok(Ok(at)) => return Ok(at.map_or(0, |id| id.index)),
                    Ok(Err(_)) => return Err(crate::admission::shutting_down()),
                    Err(_) => {}
                }
            }
        };
        let late = || CallError::unavailable(reason::NOT_READY, "the snapshot is still being taken; check again later");
        timeout_at(deadline, taken).await.unwrap_or_else(|_| Err(late()))
    }
}
