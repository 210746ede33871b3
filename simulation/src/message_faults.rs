//! Faults on the messages between clients and nodes: duplicated, replayed, lost or tampered with.
//!
//! ```text
//!     plan ── cluster/messages.rs ──> MessageFaults <── relay.rs records each call, and asks what to do to it
//!                                          └── calls that are due again ──> relay::replayer
//! ```
//!
//! TCP neither duplicates nor replays: a message that arrives twice stands for one that was sent over two connections.
//!
//! Not here: when a fault begins and ends (`plan.rs`), how messages are intercepted (`environment/relay.rs`), and what
//! a client may conclude where messages can arrive twice (`recorder.rs`).

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use http::uri::PathAndQuery;
use tonic::metadata::MetadataMap;

use crate::{
    plan::End,
    random::Rng,
    time::{NS_PER_MS, now_ns},
};

/// How many calls are kept for replays. A further call replaces a random one, so that some stay for long.
const RECORDED_MAX: usize = 400;

/// The size of the largest message that passes while large messages are lost. Heartbeats pass, and so do entries with
/// one or two transfers.
const SMALL_BYTES_MAX: usize = 600;

/// How many snapshot transfers are kept for replays.
const SNAPSHOTS_MAX: usize = 8;

/// Replays of snapshot transfers are spread over this time, so that they arrive in any order.
const SNAPSHOT_REPLAY_DELAY_MS_MAX: u64 = 300;

/// The duplicate of a whole call is sent within this time, so that it can race with its original.
const DUPLICATE_DELAY_MS_MAX: u64 = 20;

/// The bit that flips in a damaged chunk. Any bit would do.
const FLIPPED_BIT: u8 = 0x40;

/// The message faults of a run, shared by all relays. Clones are the same.
#[derive(Clone)]
pub struct MessageFaults(Arc<Mutex<Inner>>);

struct Inner {
    rng: Rng,
    recorded: Vec<RecordedCall>,
    /// Transfers of snapshots, newest last.
    snapshots: VecDeque<RecordedCall>,
    /// The scheduled replays, by their simulated time in nanoseconds.
    due: BTreeMap<u64, Vec<RecordedCall>>,
    /// Percentage of the messages to a host that arrive twice.
    duplicated_percent: BTreeMap<String, u64>,
    /// Hosts whose large messages are lost.
    large_lost: BTreeSet<String>,
    /// Hosts that get no new connections to or from peers.
    firewalled: BTreeSet<String>,
    /// Applied to the next transfer of a snapshot.
    snapshot_fault: Option<SnapshotFault>,
    incidents: Vec<Incident>,
}

/// A gRPC call as it was made.
#[derive(Clone)]
pub(crate) struct RecordedCall {
    /// The node's address, as host:port.
    pub(crate) to: String,
    pub(crate) path: PathAndQuery,
    pub(crate) metadata: MetadataMap,
    pub(crate) messages: Vec<Bytes>,
}

/// A fault in the transfer of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotFault {
    /// One end dies after this many messages.
    Cut { end: End, after: u64 },
    /// A bit flips in a chunk.
    Damage,
    /// The offer names another cluster, and is otherwise valid.
    Foreign,
}

/// An effect of these faults that the cluster has to act on, or to record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Incident {
    /// This host dies now.
    Cut {
        end: End,
        host: String,
    },
    Damaged,
    Foreign,
    /// Entries were lost, and all that follows on their connection.
    LargeLost {
        from: String,
        to: String,
    },
    /// The receiver refused a transfer that was tampered with.
    Refused {
        fault: SnapshotFault,
        why: String,
    },
}

impl MessageFaults {
    pub fn new(rng: Rng) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            rng,
            recorded: Vec::new(),
            snapshots: VecDeque::new(),
            due: BTreeMap::new(),
            duplicated_percent: BTreeMap::new(),
            large_lost: BTreeSet::new(),
            firewalled: BTreeSet::new(),
            snapshot_fault: None,
            incidents: Vec::new(),
        })))
    }

    /// Sets how many of the messages to `host` arrive twice.
    pub fn duplicate(&self, host: &str, percent: u64) {
        self.inner().duplicated_percent.insert(host.into(), percent);
    }

    /// Sets whether large messages from `host` are lost.
    pub fn lose_large(&self, host: &str, is_on: bool) {
        let mut inner = self.inner();
        if is_on {
            inner.large_lost.insert(host.into());
        } else {
            inner.large_lost.remove(host);
        }
    }

    /// Sets whether new connections between `host` and its peers are dropped.
    pub fn firewall(&self, host: &str, is_on: bool) {
        let mut inner = self.inner();
        if is_on {
            inner.firewalled.insert(host.into());
        } else {
            inner.firewalled.remove(host);
        }
    }

    /// Returns whether the first packet of a connection between these hosts is dropped.
    pub(crate) fn blocks(&self, from: &str, to: &str) -> bool {
        let inner = self.inner();
        inner.firewalled.contains(from) || inner.firewalled.contains(to)
    }

    /// Schedules replays of random earlier calls to `host`, within the next `within_ms`. Returns how many it scheduled.
    pub fn replay(&self, host: &str, calls_count: u64, within_ms: u64) -> usize {
        let mut inner = self.inner();
        let candidates = Vec::from_iter((0..inner.recorded.len()).filter(|index| inner.recorded[*index].is_to(host)));
        if candidates.is_empty() {
            return 0;
        }

        for _ in 0..calls_count {
            let index = *inner.rng.pick(&candidates);
            let delay_ms = inner.rng.range(1, within_ms.max(1));
            let call = inner.recorded[index].clone();
            inner.schedule_replay(call, delay_ms);
        }
        calls_count as usize
    }

    /// Repeats all recorded snapshot transfers to `host`. Returns how many.
    pub fn replay_snapshots(&self, host: &str) -> usize {
        let mut inner = self.inner();
        let known: Vec<RecordedCall> = inner.snapshots.iter().filter(|call| call.is_to(host)).cloned().collect();
        for call in &known {
            let delay_ms = inner.rng.range(1, SNAPSHOT_REPLAY_DELAY_MS_MAX);
            inner.schedule_replay(call.clone(), delay_ms);
        }
        known.len()
    }

    /// Applies a fault to the next transfer of a snapshot.
    pub fn tamper(&self, fault: SnapshotFault) {
        self.inner().snapshot_fault = Some(fault);
    }

    /// Ends all faults.
    pub fn clear(&self) {
        let mut inner = self.inner();
        inner.due.clear();
        inner.duplicated_percent.clear();
        inner.large_lost.clear();
        inner.firewalled.clear();
        inner.snapshot_fault = None;
    }

    /// Takes the incidents since the last call.
    pub fn take_incidents(&self) -> Vec<Incident> {
        std::mem::take(&mut self.inner().incidents)
    }

    pub(crate) fn report(&self, incident: Incident) {
        self.inner().incidents.push(incident);
    }

    pub(crate) fn record(&self, call: RecordedCall) {
        self.inner().record(call);
    }

    /// Draws whether the next message to this address arrives twice.
    pub(crate) fn draw_duplicate(&self, to: &str) -> bool {
        self.inner().draw_duplicate(to)
    }

    /// Returns whether a message from this host is lost for its size.
    pub(crate) fn loses(&self, from: &str, message: &Bytes) -> bool {
        message.len() > SMALL_BYTES_MAX && self.inner().large_lost.contains(from)
    }

    pub(crate) fn take_snapshot_fault(&self) -> Option<SnapshotFault> {
        self.inner().snapshot_fault.take()
    }

    /// Flips a bit in the second half of a message, where a chunk has its data.
    pub(crate) fn flip_bit(&self, message: &Bytes) -> Bytes {
        let mut bytes = message.to_vec();
        let from_end = self.inner().rng.below(bytes.len() as u64 / 2) as usize;
        let index = bytes.len() - 1 - from_end;
        bytes[index] ^= FLIPPED_BIT;
        bytes.into()
    }

    /// Removes and returns the replays that are due, earliest first.
    pub(crate) fn take_due(&self, now_ns: u64) -> Vec<RecordedCall> {
        let mut inner = self.inner();
        let later = inner.due.split_off(&(now_ns + 1));
        let due_now = std::mem::replace(&mut inner.due, later);
        due_now.into_values().flatten().collect()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

impl Inner {
    fn schedule_replay(&mut self, call: RecordedCall, delay_ms: u64) {
        let due_ns = now_ns() + delay_ms * NS_PER_MS;
        self.due.entry(due_ns).or_default().push(call);
    }

    fn draw_duplicate(&mut self, to: &str) -> bool {
        let percent = self.duplicated_percent.get(host_of(to)).copied().unwrap_or(0);
        percent > 0 && self.rng.percent(percent)
    }

    /// Keeps a call for later replays. While messages to its node are duplicated, may also schedule a replay at once.
    fn record(&mut self, call: RecordedCall) {
        if call.is_snapshot() {
            self.snapshots.push_back(call.clone());
            if self.snapshots.len() > SNAPSHOTS_MAX {
                self.snapshots.pop_front();
            }
        }

        if self.draw_duplicate(&call.to) {
            let delay_ms = self.rng.range(0, DUPLICATE_DELAY_MS_MAX);
            self.schedule_replay(call.clone(), delay_ms);
        }

        if self.recorded.len() < RECORDED_MAX {
            self.recorded.push(call);
        } else {
            let index = self.rng.below(RECORDED_MAX as u64) as usize;
            self.recorded[index] = call;
        }
    }
}

impl RecordedCall {
    fn is_to(&self, host: &str) -> bool {
        host_of(&self.to) == host
    }

    pub(crate) fn is_snapshot(&self) -> bool {
        self.path.path().ends_with("/InstallSnapshot")
    }

    pub(crate) fn method(&self) -> &str {
        self.path.path().rsplit('/').next().unwrap_or_default()
    }
}

/// Returns the host of an address of the form host:port.
pub(crate) fn host_of(address: &str) -> &str {
    address.split(':').next().unwrap_or(address)
}
