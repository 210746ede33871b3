//! Verifies (*scrubs*) all stored data in the background, at a limited rate. Nothing else reads old data regularly, so
//! damage could otherwise go unnoticed.
//!
//! The remedy depends on where the damage is:
//!
//! * If the state is damaged, the node repairs it (`repair.rs`).
//! * If only the snapshot is damaged, the node takes a new snapshot.
//! * If an applied log entry is damaged, the node starts a new log segment, takes a new snapshot, and purges all
//!   earlier segments.
//! * If a log segment is lost, the node takes those same three steps, without waiting for the next scrubbing pass.
//!
//! When a peer rejects this node's snapshot, a scrubbing pass runs immediately and at full speed, because the peer is
//! waiting. Each peer can trigger only a few such passes (`peers/refusals.rs`).
//!
//! Not here: reading the state (`raft-store/src/reader/scrub.rs`).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use jangbu_raft_store::{ScrubPass, StoreError};
use tokio::time::{Instant, sleep};

use crate::{group::Group, process::Process};

/// How many bytes of the log one step reads.
const LOG_STEP_BYTES: u64 = 1 << 20;

/// The shortest pause after a pass at full speed, so that an unreadable snapshot can't keep the disk busy.
const REFUSAL_PAUSE_MIN: Duration = Duration::from_secs(1);

/// How long the snapshot that covers a damaged entry may take. If it takes longer, the next pass purges the entry.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(600);

/// How long followers and backups get to read the newest entries before a damaged log is purged.
const PURGE_DELAY: Duration = Duration::from_secs(1);

const LOST_SEGMENT_CHECK_EVERY: Duration = Duration::from_millis(500);

/// The time that a purge gets to complete before another one begins. Each attempt begins a new segment.
const LOST_SEGMENT_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// How long the purge of a lost segment waits until the newest entries are applied.
const LOST_SEGMENT_APPLY_WAIT_MAX: Duration = Duration::from_secs(5);

pub struct Scrubber {
    pub process: Arc<Process>,
    pub group: Arc<Group>,
}

/// The rate and the progress of one pass.
struct Progress {
    bytes_per_second: u64,
    bytes_read: u64,
    bytes_estimate: u64,
}

impl Scrubber {
    /// Verifies this node's data, and remedies what it finds. Never returns.
    pub async fn run(self) {
        tokio::join!(self.run_passes(), self.purge_lost_segments());
    }

    async fn purge_lost_segments(&self) {
        loop {
            sleep(LOST_SEGMENT_CHECK_EVERY).await;
            let Some(path) = self.group.log_stats.lost_segment() else { continue };
            // The snapshot of a damaged state would fail.
            if !self.is_state_damaged() {
                tracing::error!(path = %path.display(), "a log segment is lost; replacing the log with a snapshot");
                self.process.metrics.integrity.scrub_errors.inc();
                self.purge_applied_entries().await;
                sleep(LOST_SEGMENT_RETRY_PAUSE).await;
            }
        }
    }

    /// Frees the log's present segments as far as their entries are applied. The newest entries may be committed only
    /// after this purge, because the quorum may depend on a follower that needs the snapshot.
    async fn purge_applied_entries(&self) {
        let Group { log, applied, raft, .. } = &*self.group;
        let Ok(last_index) = log.start_new_segment() else { return };
        applied.reached(last_index, Instant::now() + LOST_SEGMENT_APPLY_WAIT_MAX).await;
        let Ok(snapshot_index) = self.group.take_snapshot(Instant::now() + SNAPSHOT_LIMIT).await else { return };
        sleep(PURGE_DELAY).await;

        let upto = last_index.min(snapshot_index);
        let _ = raft.trigger().purge_log(upto).await;
        // openraft postpones the purge while it replicates those entries, which never ends if they are lost.
        self.process.peers.common.urgent_purge_index.fetch_max(upto, Ordering::Relaxed);
    }

    async fn run_passes(&self) {
        let storage = &self.process.config.storage;
        loop {
            let regular_pass = async {
                sleep(Duration::from_millis(storage.scrub_pause_ms)).await;
                self.pass(storage.scrub_bytes_per_second).await;
            };
            tokio::select! {
                biased;
                () = self.process.peers.common.outgoing_snapshots.refused.notified() => self.check_after_refusal().await,
                () = regular_pass => {}
            }
        }
    }

    async fn check_after_refusal(&self) {
        tracing::warn!("this node's snapshot was refused or is unreadable: verifying all local data");
        self.process.peers.common.outgoing_snapshots.refusals().note_check_began();
        let began = Instant::now();
        self.pass(u64::MAX).await;
        if !self.is_state_damaged() {
            tracing::info!("the state is intact; taking a new snapshot");
            self.trigger_snapshot().await;
        }
        sleep(began.elapsed().max(REFUSAL_PAUSE_MIN)).await;
    }

    async fn pass(&self, bytes_per_second: u64) {
        let state = ScrubPass::new(&self.group.state);
        let bytes_estimate = state.bytes_estimate + self.group.log_stats.bytes_unpurged();
        let mut progress = Progress { bytes_per_second, bytes_read: 0, bytes_estimate };
        if let Err(error) = self.scrub_state(state, &mut progress).await {
            tracing::warn!(%error, "scrubbing of the state has stopped");
            return;
        }
        // The log comes last, because its remedy replaces the snapshot that could repair a damaged state.
        self.scrub_log(&mut progress).await;
        self.process.metrics.integrity.scrub_progress.set(1.0);
        self.process.metrics.integrity.scrub_passes.inc();
    }

    async fn scrub_state(&self, mut pass: ScrubPass, progress: &mut Progress) -> Result<(), StoreError> {
        while let Some(step) = pass.step().await? {
            if let Some(file) = step.damaged_snapshot_file {
                tracing::error!(file, "a snapshot file is damaged; taking a new snapshot");
                self.process.peers.common.outgoing_snapshots.refusals().note_damage_found();
                self.process.metrics.integrity.scrub_errors.inc();
                self.trigger_snapshot().await;
            }
            self.advance(progress, step.bytes).await;
        }
        Ok(())
    }

    async fn scrub_log(&self, progress: &mut Progress) {
        let end = self.group.applied.get() + 1;
        let mut next = 0;
        while next < end {
            let step = self.group.log.scrub(next, end, LOG_STEP_BYTES).await;
            next = step.next_index;
            if let Some((index, _)) = step.damage {
                tracing::error!(index, "an applied log entry is damaged; replacing the log with a snapshot");
                self.process.metrics.integrity.scrub_errors.inc();
                return self.purge_all_segments().await;
            }
            self.advance(progress, step.bytes).await;
        }
    }

    /// Frees the log's present segments. Purging one entry isn't enough, because a start reads its whole segment. After
    /// a failure, the next pass finds the damage again.
    async fn purge_all_segments(&self) {
        let Group { log, applied, raft, .. } = &*self.group;
        let deadline = Instant::now() + SNAPSHOT_LIMIT;
        let Ok(last_index) = log.start_new_segment() else { return };
        if applied.reached(last_index, deadline).await && self.group.take_snapshot(deadline).await.is_ok() {
            sleep(PURGE_DELAY).await;
            let _ = raft.trigger().purge_log(last_index).await;
        }
    }

    /// Reports that `bytes` were read, and pauses for as long as the rate requires.
    async fn advance(&self, progress: &mut Progress, bytes: u64) {
        let metrics = &self.process.metrics.integrity;
        progress.bytes_read += bytes;
        let ratio = progress.bytes_read as f64 / progress.bytes_estimate.max(1) as f64;
        metrics.scrub_progress.set(ratio.min(1.0));
        metrics.scrub_bytes.inc_by(bytes);
        sleep(Duration::from_secs_f64(bytes as f64 / progress.bytes_per_second as f64)).await;
    }

    fn is_state_damaged(&self) -> bool {
        self.group.state.damage().borrow().is_some()
    }

    async fn trigger_snapshot(&self) {
        // A Raft core that has stopped ends the process elsewhere.
        self.group.snapshots.trigger().await;
    }
}
