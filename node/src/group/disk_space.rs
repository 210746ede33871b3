//! Tracks whether a quorum of the voters has disk space left, and checks whether a snapshot fits on this node's disk.
//!
//! Each node measures its own disk, and reports the result when a peer polls it (`digests.rs`).
//!
//! Posting, voiding or expiring a pending transfer writes one more change event, and must remain possible when the disk
//! is nearly full. The *reserve* is the space set aside for those events. The *margin* allows for the data that is
//! written between two reports. A disk is *low* when its free space is less than the reserve plus the margin.
//!
//! Capturing a transaction's hold may book additional transfers, such as fees (*splits*). The reserve doesn't cover
//! splits, because a hold doesn't declare them in advance. When a disk is low, splits may use half of the margin
//! instead, so that holds can still be captured.
//!
//! Invariants
//! * Requests aren't refused for lack of space as long as a quorum has space. If one node's disk fills up, that node
//!   stops at its first failed write, and the other nodes continue.
//! * A node that has never reported, or can't measure its disk, is assumed to have space.
//! * The last report of an unreachable node stays valid, because the node may have stopped with a full disk.
//! * Space is reserved for a new pending transfer as soon as its request is admitted. Otherwise the transfers admitted
//!   between two reports could need more space than the margin provides.
//! * When a disk is low, space for splits is likewise reserved as soon as their request is admitted. Other nodes may be
//!   admitting splits too, so a report states the total number of change events that the disk can hold, rather than the
//!   number that can still be added. Each node compares that total with the current number of events in its replica,
//!   which includes the splits that other nodes have admitted and booked since the report.
//! * An event doesn't occupy disk space until it is flushed. On a low disk, the space that unflushed events will need
//!   is therefore treated as already used.
//!
//! Not here: asking the other nodes (`digests.rs`), which requests are refused (`quotas.rs`), purging the log before
//! the disk is low (`snapshot_schedule.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use jangbu_proto::reason;
use jangbu_raft_store::{
    StateReader,
    vfs::{Space, Vfs},
};

use crate::{
    error::CallError,
    process::Process,
    status::{
        members::{DiskReport, Members},
        quorum,
    },
};

/// The default margin. It is several times the space that the log and a flush need, and covers the seconds of peak load
/// between two reports.
const FREE_BYTES_MIN: u64 = 2 << 30;

/// The share of a small disk that the default margin takes, so that the alert at 5 % comes first.
const FREE_PERCENT_MIN: u64 = 4;

/// The least default margin. With less, full batches could fill the disk between two reports.
const FREE_BYTES_FLOOR: u64 = 256 << 20;

/// The reserve for one open pending transfer. Its post, void or expiry takes at most 730 bytes in the journal, with
/// full text. The event also has five pairs of 16 bytes in index runs, which exist twice during a merge. The event's
/// log entry needs no reserve, because the log is purged. The margin covers a leg's long names beside a full text.
/// A split of a capture counts as much.
const RESERVE_BYTES_PER_PENDING: u64 = 1 << 10;

pub struct DiskSpace {
    node_id: u64,
    vfs: Arc<dyn Vfs>,
    data_dir: PathBuf,
    free_bytes_min: Option<u64>,
    state: StateReader,
    members: Members,
    /// Whether no quorum had space in the last round of reports.
    is_low: AtomicBool,
    /// How many open pending transfers a quorum had space for in the last round of reports.
    pendings_max: AtomicU64,
    /// The pending transfers in the requests that this node has admitted and not answered yet.
    pendings_in_flight: AtomicU64,
    /// How long the journal may grow by splits, according to a quorum in the last round of reports.
    events_max: AtomicU64,
    /// The splits that this node has admitted on a low disk, and not answered yet.
    splits_in_flight: AtomicU64,
    /// The length of the journal when this node's disk last had space. The margin covers the flush of those events.
    events_before_low: AtomicU64,
    snapshot_shortfall_bytes: Arc<AtomicU64>,
}

/// Counts the pending transfers or the splits of one request as in flight, until it is dropped.
pub struct Reservation<'a> {
    in_flight: &'a AtomicU64,
    count: u64,
    /// Whether the space is for splits of captures, which are reserved only while disk space is low.
    pub has_splits: bool,
}

impl DiskSpace {
    pub fn new(process: &Process, state: StateReader, members: Members) -> Self {
        let Process { config, environment, snapshot_shortfall_bytes, .. } = process;
        Self {
            node_id: config.node_id,
            vfs: environment.store.log_vfs.clone(),
            data_dir: config.data_dir.clone(),
            free_bytes_min: config.storage.disk_free_bytes_min,
            state,
            members,
            is_low: AtomicBool::new(false),
            pendings_max: AtomicU64::new(u64::MAX),
            pendings_in_flight: AtomicU64::new(0),
            events_max: AtomicU64::new(u64::MAX),
            splits_in_flight: AtomicU64::new(0),
            events_before_low: AtomicU64::new(0),
            snapshot_shortfall_bytes: snapshot_shortfall_bytes.clone(),
        }
    }

    /// Whether no quorum has space, as of the last round of reports.
    pub fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    /// Reserves space for the new pending transfers of a request. Returns `None` if no quorum has that space.
    pub fn reserve(&self, pendings_count: u64) -> Option<Reservation<'_>> {
        if pendings_count == 0 {
            return Some(Reservation { in_flight: &self.pendings_in_flight, count: pendings_count, has_splits: false });
        }
        let of_other_requests = self.pendings_in_flight.fetch_add(pendings_count, Ordering::Relaxed);
        let reservation = Reservation { in_flight: &self.pendings_in_flight, count: pendings_count, has_splits: false };
        let total = self.state.head().pendings_open + of_other_requests + pendings_count;
        let fits = total <= self.pendings_max.load(Ordering::Relaxed);
        // A reservation that doesn't fit is dropped, which takes its count back.
        if fits { Some(reservation) } else { None }
    }

    /// Reserves space for up to `splits_count` splits of captures: for as many as leave a quorum its reserve and half
    /// of its margin.
    pub fn reserve_splits(&self, splits_count: u64) -> Reservation<'_> {
        // The splits in flight are read before the journal, so a split that is booked meanwhile isn't overlooked.
        let of_other_requests = self.splits_in_flight.fetch_add(splits_count, Ordering::SeqCst);
        let head = self.state.head();
        let pendings_count = head.pendings_open + self.pendings_in_flight.load(Ordering::Relaxed);
        let promised_count = head.next_event.0 + pendings_count + of_other_requests;

        let room = self.events_max.load(Ordering::Relaxed).saturating_sub(promised_count);
        let count = splits_count.min(room);
        self.splits_in_flight.fetch_sub(splits_count - count, Ordering::SeqCst);
        Reservation { in_flight: &self.splits_in_flight, count, has_splits: count > 0 }
    }

    /// Measures this node's disk.
    pub fn report(&self) -> DiskReport {
        // The flushed events are counted before the disk is measured, so that the free space accounts for all of them.
        let covered_count = self.state.flushed_events_count().max(self.events_before_low.load(Ordering::Relaxed));
        let Some(space) = self.vfs.space(&self.data_dir) else { return DiskReport::default() };
        let report = report_of(space, self.free_bytes_min, self.reserved_bytes(), covered_count);
        if !report.is_low {
            self.events_before_low.store(self.state.head().next_event.0, Ordering::Relaxed);
        }
        report
    }

    /// The space that the open pending transfers will still need.
    pub fn reserved_bytes(&self) -> u64 {
        self.state.head().pendings_open * RESERVE_BYTES_PER_PENDING
    }

    /// How much this node can write before its disk is low. A disk that can't be measured has unlimited room.
    pub fn room_bytes(&self) -> u64 {
        let Some(space) = self.vfs.space(&self.data_dir) else { return u64::MAX };
        let above_margin = space.free_bytes.saturating_sub(margin_bytes(space, self.free_bytes_min));
        above_margin.saturating_sub(self.reserved_bytes())
    }

    /// Returns how much more free space a snapshot needed, if one was refused since the last call.
    pub fn take_snapshot_shortfall_bytes(&self) -> Option<u64> {
        let bytes = self.snapshot_shortfall_bytes.swap(0, Ordering::Relaxed);
        if bytes > 0 { Some(bytes) } else { None }
    }

    /// Measures this node's disk after a round of reports, and decides whether a quorum has space.
    pub fn judge(&self, configs: &[BTreeSet<u64>]) {
        let own = self.report();
        let disks = &mut self.members.reports().disks;
        disks.insert(self.node_id, own);
        self.pendings_max.store(limit_of_quorum(disks, configs, |report| report.pendings_max), Ordering::Relaxed);
        self.events_max.store(limit_of_quorum(disks, configs, |report| report.events_max), Ordering::Relaxed);
        let is_low = !has_quorum_with_space(disks, configs);
        match (self.is_low.swap(is_low, Ordering::Relaxed), is_low) {
            (false, true) => tracing::error!("no quorum has disk space: new accounts and transfers are refused"),
            (true, false) => tracing::info!("a quorum has disk space again"),
            _ => {}
        }
    }
}

impl Reservation<'_> {
    pub fn count(&self) -> u64 {
        self.count
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        // Payments reserve nothing, and shouldn't contend for the counter.
        if self.count > 0 {
            self.in_flight.fetch_sub(self.count, Ordering::SeqCst);
        }
    }
}

/// Checks that the disk has space for the `missing_bytes` of a snapshot that this node is about to receive.
///
/// After a refusal, a running node purges the log that it keeps for absent voters, if that can free enough space. So
/// the caller should retry. A disk that can't be measured counts as having space.
pub fn check_snapshot_fits(process: &Process, missing_bytes: u64) -> Result<(), CallError> {
    let Process { config, environment, snapshot_shortfall_bytes, .. } = process;
    let Some(space) = environment.store.log_vfs.space(&config.data_dir) else { return Ok(()) };
    // A snapshot may use most of a large margin, because its installation frees the old state.
    let headroom_bytes = margin_bytes(space, config.storage.disk_free_bytes_min).min(FREE_BYTES_FLOOR);
    let shortfall_bytes = missing_bytes.saturating_add(headroom_bytes).saturating_sub(space.free_bytes);
    snapshot_shortfall_bytes.store(shortfall_bytes, Ordering::Relaxed);
    if shortfall_bytes == 0 {
        return Ok(());
    }
    let message = format!(
        "the snapshot doesn't fit on the disk of node {}: it needs {missing_bytes} bytes and {headroom_bytes} bytes of \
         headroom, but {} bytes are free; add at least {shortfall_bytes} bytes of disk space",
        config.node_id, space.free_bytes,
    );
    Err(CallError::precondition(reason::LOW_DISK_SPACE, message))
}

/// Returns the report of a disk on which the first `covered_count` events of the journal need no further space.
fn report_of(space: Space, free_bytes_min: Option<u64>, reserved_bytes: u64, covered_count: u64) -> DiskReport {
    let is_guard_off = free_bytes_min == Some(0);
    if is_guard_off {
        return DiskReport::default();
    }
    let margin_bytes = margin_bytes(space, free_bytes_min);
    let events_above = |kept_bytes| space.free_bytes.saturating_sub(kept_bytes) / RESERVE_BYTES_PER_PENDING;
    DiskReport {
        is_low: space.free_bytes < margin_bytes.saturating_add(reserved_bytes),
        pendings_max: Some(events_above(margin_bytes)),
        events_max: Some(covered_count + events_above(margin_bytes / 2)),
    }
}

fn margin_bytes(space: Space, free_bytes_min: Option<u64>) -> u64 {
    let share_bytes = space.size_bytes / 100 * FREE_PERCENT_MIN;
    free_bytes_min.unwrap_or(share_bytes.clamp(FREE_BYTES_FLOOR, FREE_BYTES_MIN))
}

fn has_quorum_with_space(reports: &BTreeMap<u64, DiskReport>, configs: &[BTreeSet<u64>]) -> bool {
    quorum::is_quorum(configs, |id| reports.get(&id).is_none_or(|report| !report.is_low))
}

/// Returns the highest value of a reported limit that a majority of each set of voters has space for.
fn limit_of_quorum(
    reports: &BTreeMap<u64, DiskReport>,
    configs: &[BTreeSet<u64>],
    limit: fn(&DiskReport) -> Option<u64>,
) -> u64 {
    let of_node = |id: u64| reports.get(&id).and_then(limit).unwrap_or(u64::MAX);
    quorum::reached(configs, of_node).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sets(configs: &[&[u64]]) -> Vec<BTreeSet<u64>> {
        configs.iter().map(|voters| voters.iter().copied().collect()).collect()
    }

    #[test]
    fn space_is_low_only_if_no_quorum_has_any() {
        let has_space = |low: &[u64], configs: &[&[u64]]| {
            let report = DiskReport { is_low: true, ..DiskReport::default() };
            has_quorum_with_space(&low.iter().map(|id| (*id, report)).collect(), &sets(configs))
        };
        assert!(has_space(&[], &[]));
        assert!(has_space(&[1, 4, 5], &[&[1, 2, 3]]), "learners don't count");
        assert!(!has_space(&[1, 2], &[&[1, 2, 3]]));
        assert!(has_space(&[1, 2], &[&[1, 2, 3, 4, 5]]));
        assert!(!has_space(&[1, 2], &[&[1, 2, 3], &[1, 2, 3, 4, 5]]), "a change needs both quorums");
    }

    #[test]
    fn pending_transfers_are_limited_by_the_smallest_disk_of_the_best_quorum() {
        let report = |pendings_max: u64| DiskReport { pendings_max: Some(pendings_max), ..DiskReport::default() };
        let reports = BTreeMap::from([(1, report(10)), (2, report(30)), (3, report(20))]);
        let pendings_max = |configs: &[&[u64]]| limit_of_quorum(&reports, &sets(configs), |report| report.pendings_max);
        assert_eq!(pendings_max(&[]), u64::MAX);
        assert_eq!(pendings_max(&[&[1, 2, 3]]), 20);
        assert_eq!(pendings_max(&[&[1, 2, 4]]), 30, "node 4 has never reported");
        assert_eq!(pendings_max(&[&[1, 2, 3], &[1, 2]]), 10, "a change needs both quorums");
    }

    #[test]
    fn the_default_minimum_is_reached_after_the_critical_alert() {
        let is_low = |free_bytes: u64, size_bytes: u64| report_of(Space { free_bytes, size_bytes }, None, 0, 0).is_low;
        for size_bytes in [8 << 30, 100 << 30, 4 << 40] {
            assert!(!is_low(size_bytes / 20, size_bytes), "{size_bytes}");
            assert!(is_low(size_bytes / 10_000, size_bytes), "{size_bytes}");
        }
    }

    #[test]
    fn only_the_default_margin_has_a_floor() {
        let space = Space { free_bytes: 0, size_bytes: 1 << 30 };
        assert_eq!(margin_bytes(space, None), 256 << 20);
        assert_eq!(margin_bytes(space, Some(1 << 20)), 1 << 20);
    }

    #[test]
    fn a_minimum_of_zero_turns_the_reserve_off_too() {
        let space = Space { free_bytes: 1 << 20, size_bytes: 1 << 30 };
        assert!(report_of(space, Some(1), 1 << 20, 0).is_low);
        assert_eq!(report_of(space, Some(0), 2 << 20, 0), DiskReport::default());
    }
}
