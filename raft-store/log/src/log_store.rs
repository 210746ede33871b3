//! Implements openraft's log storage traits on the segmented log (`log/`), to persist Raft's vote and entries.
//!
//! A [`LogStore`] is cheap to clone. The Raft core, each replication stream and the state machine's task share one log.
//!
//! Invariants
//! * `append` returns as soon as the entries can be read. Its callback fires once they are durable, and callbacks fire
//!   in the order of the appends.
//! * `save_vote` returns when the vote is durable.
//! * Truncating and purging return without waiting for a sync. This is safe because the log is written in order, so a
//!   later append or vote can't become durable before the truncation or purge does.
//! * Reading never delays writing.
//! * A read for replication or for the state machine either starts at the requested entry or returns nothing. A
//!   concurrent purge never causes a gap in the result.
//!
//! Not here: the on-disk format (`log/`), and applying entries (`raft-store/src/state_machine.rs`).

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds, RangeInclusive},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::{
    OptionalSend, RaftLogReader, RaftTypeConfig,
    storage::{IOFlushed, LogState, RaftLogStorage},
    type_config::TypeConfigExt,
};

use crate::{
    blocking::Blocking,
    error::{Fatal, StoreError},
    log::{IfLost, Log, LogScrub, LogSetup, LogStats, Skipped},
    type_config::{Entry, LogId, TypeConfig, Vote, encode_entry},
    vfs::Vfs,
};

/// A handle on a group's log, which implements openraft's storage traits.
#[derive(Clone)]
pub struct LogStore(Arc<Log>);

impl LogStore {
    /// Recovers the log: cuts off what was never acknowledged, fails on damage. Blocks on a disk.
    ///
    /// If this process had the same log open before, that store must be [closed](Self::close), or its lanes idle.
    pub async fn open(
        setup: LogSetup,
        vfs: Arc<dyn Vfs>,
        blocking: Arc<dyn Blocking>,
        fatal: Fatal,
    ) -> Result<Self, StoreError> {
        Ok(Self(Log::open(setup, false, vfs, blocking, fatal).await?))
    }

    /// Opens the log like [`Self::open`], even if it ends before its anchor or has no anchor. Blocks on a disk.
    ///
    /// Such a log is left without an anchor until [`Self::close`], so that no node starts with it if the caller is
    /// interrupted.
    pub async fn open_accepting_lost_end(
        setup: LogSetup,
        vfs: Arc<dyn Vfs>,
        blocking: Arc<dyn Blocking>,
        fatal: Fatal,
    ) -> Result<Self, StoreError> {
        Ok(Self(Log::open(setup, true, vfs, blocking, fatal).await?))
    }

    /// Syncs the log, and records its end in both slots of the anchor. Blocks on a disk. Afterwards, every clone
    /// rejects entries and votes.
    ///
    /// If the store has failed, this still anchors what was synced, and then returns the failure.
    pub async fn close(&self) -> Result<(), StoreError> {
        self.0.begin_closing();
        self.check_files().await;
        let synced = match self.stats().lost_files() {
            None => self.synced().await,
            Some(reason) => Err(StoreError::Fenced(reason)),
        };
        self.0.finish_closing().await?;
        synced
    }

    /// Checks that the paths of the unpurged segments, the anchor and the identity still lead to the open files, and
    /// copies a lost segment or anchor back. Blocks on a disk.
    ///
    /// If a loss remains, the log acknowledges nothing until a later check succeeds ([`LogStats::lost_files`]).
    pub async fn check_files(&self) {
        self.0.check_files().await;
    }

    /// Reports a missing file of the state that would prevent a restart, or withdraws the report with `None`. The next
    /// [check](Self::check_files) treats the file like a lost file of the log that can't be copied back.
    pub fn set_lost_state_file(&self, description: Option<String>) {
        self.0.set_lost_state_file(description);
    }

    /// Starts recording the log's durable end in the anchor, if that end has advanced. Returns immediately.
    pub fn update_anchor(&self) {
        self.0.update_anchor();
    }

    /// Durably purges and removes the segments that were skipped when the log was opened. Blocks on a disk.
    ///
    /// Call this before Raft starts, and only once a state has loaded that includes all purged entries.
    pub async fn purge_skipped_segments(&self) -> Result<(), StoreError> {
        let Skipped { paths, last_entry } = std::mem::take(&mut self.0.memory().skipped);
        if let Some(last_entry) = last_entry {
            self.0.purge(last_entry).map_err(|error| StoreError::Fenced(error.to_string()))?;
            self.synced().await?;
            self.0.wait_for_lanes().await;
        }
        if paths.is_empty() { Ok(()) } else { self.0.remove_skipped(paths).await }
    }

    /// Reads and verifies the durable, unpurged entries of `start..end`, bypassing the log's cache. Blocks on a disk.
    ///
    /// Reads as many bodies as fit into `bytes_max`, but at least one. Stops at the first entry that fails twice, and
    /// reports it without stopping the store.
    pub async fn scrub(&self, start: u64, end: u64, bytes_max: u64) -> LogScrub {
        self.0.scrub(start, end, bytes_max).await
    }

    /// Returns the value that distinguishes this log from the log of any other node or incarnation.
    pub fn fingerprint(&self) -> u64 {
        self.0.memory().fingerprint()
    }

    pub fn stats(&self) -> LogStats {
        LogStats(self.0.clone())
    }

    /// Waits until everything that was queued is durable. Blocks on a disk.
    pub async fn synced(&self) -> Result<(), StoreError> {
        let (done, durable) = TypeConfig::oneshot();
        let synced = match self.0.when_durable(IOFlushed::signal(done)) {
            Ok(()) => durable.await.unwrap_or_else(|_| Err(io::Error::other("the log was closed"))),
            Err(error) => Err(error),
        };
        synced.map_err(|error| StoreError::Fenced(error.to_string()))
    }

    /// Fills a file for the next segment, unless one is ready. Returns false if that fails. Blocks on a disk.
    pub async fn prepare_spare(&self) -> bool {
        self.0.prepare_spare().await
    }

    /// Begins a new segment, unless the current one holds no entry. Returns the index up to which to purge in order to
    /// free all earlier segments.
    pub fn start_new_segment(&self) -> io::Result<u64> {
        self.0.start_new_segment()
    }

    /// Returns the log id of an entry that the log holds, or of the last entry that it purged.
    pub fn log_id_at(&self, index: u64) -> Option<LogId> {
        self.0.memory().log_id_at(index)
    }

    /// Writes down which entry was committed last, unless a record names it already. Returns at once, and fails if the
    /// store has.
    ///
    /// Each record names the last committed entry, so only a log that has become idle needs this. Without it, a
    /// restarted node wouldn't know that its newest entries are committed, and [`Self::find_replaced_commit`] couldn't
    /// protect them.
    pub fn write_committed(&self) -> io::Result<()> {
        self.0.write_committed()
    }

    /// Returns the index of an entry that this log knows to be committed, and in whose place a leader has another one.
    ///
    /// `leaders_entries` are ascending ids from the log of the leader with this `vote`. Raft's Leader Completeness
    /// rules such an entry out, so finding one shows that a quorum has lost entries. The log of a deposed leader may
    /// rightly differ, and isn't compared.
    pub fn find_replaced_commit(&self, vote: &Vote, leaders_entries: impl Iterator<Item = LogId>) -> Option<u64> {
        let memory = self.0.memory();
        if memory.vote.is_some_and(|own| own.leader_id > vote.leader_id) {
            return None;
        }
        let committed = memory.committed?;
        // While a snapshot is installed, the log may still hold entries that the snapshot supersedes.
        if memory.log_id_at(committed.index) != Some(committed) {
            return None;
        }

        for theirs in leaders_entries.take_while(|entry| entry.index <= committed.index) {
            let differs = match memory.log_id_at(theirs.index) {
                Some(own) => own != theirs,
                // The entry is purged here, but it can't be of a later leader than the entries after it.
                None => theirs.leader_id > committed.leader_id,
            };
            if differs {
                return Some(theirs.index);
            }
        }
        None
    }

    /// Returns the encoded entries of `start..end` that fit into one message. The first entry always fits, but none are
    /// returned if `start` was purged, or if one is lost. Blocks on a disk for entries that are no longer in memory.
    pub async fn encoded_entries(&self, start: u64, end: u64) -> io::Result<Vec<Bytes>> {
        let entries = self.clone().limited_get_log_entries(start, end).await?;
        let encoded = |entry: &Entry| {
            let (header, payload) = encode_entry(entry);
            [&header[..], &payload].concat().into()
        };
        Ok(entries.iter().map(encoded).collect())
    }

    async fn read(&self, start: u64, end: u64, bytes_max: u64, if_lost: IfLost) -> io::Result<Vec<Entry>> {
        let selection = self.0.select(start, end, bytes_max)?;
        self.0.read(selection, if_lost).await
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let Range { start, end } = half_open(&range);
        self.read(start, end, u64::MAX, IfLost::Fail).await
    }

    /// Returns the entries of one message to a follower. They are limited in bytes here, because openraft limits only
    /// their count, and one entry may be a megabyte.
    ///
    /// Returns no entries if `start` was purged meanwhile: a later entry in its place would leave a hole in the
    /// follower's log. Also returns none if a committed entry is in a lost segment, which the node is about to purge.
    /// openraft then sends a heartbeat instead, and reads again after 10 ms.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self.read(start, end, self.0.config.append_bytes_max, IfLost::ReturnNothing).await?;
        if entries.first().is_some_and(|first| first.log_id.index != start) {
            entries.clear();
        }
        Ok(entries)
    }

    /// Streams the entries of `range`, and fails if the next entry was purged. Reads one message's worth at a time, so
    /// that a caller which doesn't collect the stream can replay a long log without holding it in memory.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let Range { start, end } = half_open(&range);
        stream::try_unfold((self.clone(), start), move |(log, start)| async move {
            let entries = log.read(start, end, log.0.config.append_bytes_max, IfLost::Fail).await?;
            if entries.first().is_some_and(|first| first.log_id.index != start) {
                return Err(io::Error::other(format!("entry {start} was purged before it was applied")));
            }
            let Some(last) = entries.last() else { return Ok(None) };
            let next_start = last.log_id.index + 1;
            let page = stream::iter(entries).map(Ok);
            Ok::<_, io::Error>(Some((page, (log, next_start))))
        })
        .try_flatten()
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.0.memory().vote)
    }

    /// Returns the last log id of each leader, which is what openraft's engine expects. The trait's own comment asks
    /// for the first log id, and is outdated.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> Result<Vec<LogId>, io::Error> {
        Ok(self.0.memory().index.key_log_ids(range.start().index, range.end().index))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let memory = self.0.memory();
        Ok(LogState { last_purged_log_id: memory.index.purged(), last_log_id: memory.index.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// Saves the vote, and returns when it is durable. Blocks on a disk.
    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (done, durable) = TypeConfig::oneshot();
        self.0.save_vote(*vote, IOFlushed::signal(done))?;
        durable.await.map_err(|_| io::Error::other("the log was closed before the vote was durable"))?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.0.save_committed(committed)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.0.memory().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = <TypeConfig as RaftTypeConfig>::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.0.append(entries.into_iter(), callback)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.0.truncate_after(last_log_id)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.0.purge(log_id)
    }
}

/// Converts any range of indexes to one that includes its start and excludes its end.
fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;

    use super::*;
    use crate::{
        ChecksumKey, LogConfig, log_id,
        testing::{CrashVfs, ManualLanes, Survival},
    };

    /// Returns a log whose entries 0 to 9 are of term 1, and committed.
    async fn committed_log(disk: &CrashVfs, lanes: &ManualLanes) -> LogStore {
        let config = LogConfig { segment_bytes: 1 << 16, ..LogConfig::default() };
        let setup = LogSetup {
            dir: "/log".into(),
            group: 0,
            config,
            must_exist: false,
            snapshot_index: None,
            new_key: ChecksumKey::new([1; 16]),
            owner: None,
        };
        let opening = LogStore::open(setup, Arc::new(disk.clone()), Arc::new(lanes.clone()), Fatal::default());
        let mut log = lanes.finish(opening).await.unwrap();
        log.append((0..10).map(|index| Entry::new_blank(log_id(1, 1, index))), IOFlushed::noop()).await.unwrap();
        lanes.drain();
        log.save_committed(Some(log_id(1, 1, 9))).await.unwrap();
        log
    }

    #[tokio::test]
    async fn a_replaced_commit_is_found_also_after_it_was_purged() {
        let mut log = committed_log(&CrashVfs::default(), &ManualLanes::default()).await;
        log.purge(log_id(1, 1, 5)).await.unwrap();
        let find = |theirs: LogId| log.find_replaced_commit(&Vote::new_committed(2, 2), [theirs].into_iter());
        for index in [3, 7] {
            assert_eq!(find(log_id(1, 1, index)), None);
            assert_eq!(find(log_id(2, 2, index)), Some(index));
        }
        assert_eq!(find(log_id(2, 2, 10)), None, "it follows the committed entries");
    }

    #[tokio::test]
    async fn a_commit_that_is_learned_during_a_write_survives_a_power_failure() {
        let disk = CrashVfs::default();
        let lanes = ManualLanes::default();
        let mut log = committed_log(&disk, &lanes).await;
        let last = log_id(1, 1, 10);
        log.append([Entry::new_blank(last)], IOFlushed::noop()).await.unwrap();
        log.save_committed(Some(last)).await.unwrap();
        lanes.drain();
        log.write_committed().unwrap();
        lanes.drain();

        let disk = disk.restart(Survival::Lost);
        assert_eq!(crate::log::inspect(&disk, "/log".as_ref(), 0).unwrap().committed, Some(last));
    }

    #[tokio::test]
    async fn an_idle_log_writes_its_last_commit_once() {
        let disk = CrashVfs::default();
        let lanes = ManualLanes::default();
        let log = committed_log(&disk, &lanes).await;
        log.write_committed().unwrap();
        lanes.drain();
        assert_eq!(crate::log::inspect(&disk, "/log".as_ref(), 0).unwrap().committed, Some(log_id(1, 1, 9)));

        let position = log.stats().position();
        log.write_committed().unwrap();
        assert_eq!(log.stats().position(), position);
    }
}
