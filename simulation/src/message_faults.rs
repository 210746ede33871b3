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

use crate::{plan::End, random::Rng, time::now_ns};

/// Calls kept for a replay. A new one then replaces any of them, so that some stay for long.
const RECORDED_MAX: usize = 400;

/// Bytes of the largest message that passes a path which loses large ones. Heartbeats and entries with one or two
/// transfers do.
const SMALL_BYTES_MAX: usize = 600;

/// Snapshot transfers kept for a replay.
const SNAPSHOTS_MAX: usize = 8;

/// The message faults of a run, shared by all relays. Clones are the same.
#[derive(Clone)]
pub struct MessageFaults(Arc<Mutex<Inner>>);

struct Inner {
    rng: Rng,
    recorded: Vec<RecordedCall>,
    /// Transfers of snapshots, newest last.
    snapshots: VecDeque<RecordedCall>,
    /// Replays by (simulated time, number).
    due: BTreeMap<(u64, u64), RecordedCall>,
    due_count: u64,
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
    /// host:port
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
            due_count: 0,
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
    pub fn lose_large(&self, host: &str, lost: bool) {
        let mut inner = self.inner();
        match lost {
            true => inner.large_lost.insert(host.into()),
            false => inner.large_lost.remove(host),
        };
    }

    /// Sets whether new connections between `host` and its peers are dropped.
    pub fn firewall(&self, host: &str, is_on: bool) {
        let firewalled = &mut self.inner().firewalled;
        _ = if is_on { firewalled.insert(host.into()) } else { firewalled.remove(host) };
    }

    /// Whether the first packet of a connection between these hosts is dropped.
    pub(crate) fn blocks(&self, from: &str, to: &str) -> bool {
        [from, to].iter().any(|host| self.inner().firewalled.contains(*host))
    }

    /// Repeats earlier calls to `host` within the next `within_ms`. Returns how many.
    pub fn replay(&self, host: &str, calls: u64, within_ms: u64) -> usize {
        let mut inner = self.inner();
        let known: Vec<usize> = (0..inner.recorded.len()).filter(|&place| inner.recorded[place].is_to(host)).collect();
        if known.is_empty() {
            return 0;
        }
        for _ in 0..calls {
            let place = *inner.rng.pick(&known);
            let delay_ms = inner.rng.range(1, within_ms.max(1));
            let call = inner.recorded[place].clone();
            inner.schedule_replay(call, delay_ms);
        }
        calls as usize
    }

    /// Repeats all recorded snapshot transfers to `host`. Returns how many.
    pub fn replay_snapshots(&self, host: &str) -> usize {
        let mut inner = self.inner();
        let known: Vec<RecordedCall> = inner.snapshots.iter().filter(|call| call.is_to(host)).cloned().collect();
        for call in &known {
            let delay_ms = inner.rng.range(1, 300);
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
    pub fn incidents(&self) -> Vec<Incident> {
        std::mem::take(&mut self.inner().incidents)
    }

    pub(crate) fn report(&self, incident: Incident) {
        self.inner().incidents.push(incident);
    }

    pub(crate) fn record(&self, call: RecordedCall) {
        self.inner().record(call);
    }

    /// Whether the next message to this address arrives twice.
    pub(crate) fn duplicates(&self, to: &str) -> bool {
        self.inner().duplicates(to)
    }

    /// Whether a message from this host is lost for its size.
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
        let place = bytes.len() - 1 - from_end;
        bytes[place] ^= 0x40;
        bytes.into()
    }

    pub(crate) fn take_due(&self, now_ns: u64) -> Vec<RecordedCall> {
        let mut inner = self.inner();
        let later = inner.due.split_off(&(now_ns + 1, 0));
        std::mem::replace(&mut inner.due, later).into_values().collect()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

impl Inner {
    fn schedule_replay(&mut self, call: RecordedCall, delay_ms: u64) {
        self.due_count += 1;
        let key = (now_ns() + delay_ms * 1_000_000, self.due_count);
        self.due.insert(key, call);
    }

    fn duplicates(&mut self, to: &str) -> bool {
        let percent = self.duplicated_percent.get(host_of(to)).copied().unwrap_or(0);
        percent > 0 && self.rng.percent(percent)
    }

    fn record(&mut self, call: RecordedCall) {
        if call.is_snapshot() {
            self.snapshots.push_back(call.clone());
            if self.snapshots.len() > SNAPSHOTS_MAX {
                self.snapshots.pop_front();
            }
        }
        if self.duplicates(&call.to) {
            let delay_ms = self.rng.range(0, 20);
            self.schedule_replay(call.clone(), delay_ms);
        }
        if self.recorded.len() < RECORDED_MAX {
            self.recorded.push(call);
        } else {
            let place = self.rng.below(RECORDED_MAX as u64) as usize;
            self.recorded[place] = call;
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

pub(crate) fn host_of(address: &str) -> &str {
    address.split(':').next().unwrap_or(address)
}
