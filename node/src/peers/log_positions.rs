//! Detects a node that starts on an old copy of its disk, before it votes.
//!
//! Such a node has forgotten entries that it acknowledged, so its vote could elect a leader without them. The other
//! members have the evidence, because they poll the node for the *position* in its log's anchor. A position
//! counts all bytes ever written to a log. Unlike a log index, it doesn't decrease when entries are truncated or
//! replaced by a snapshot.
//!
//! Each member stores the highest position of each peer, and every call compares positions in both directions:
//! * The caller sends the position that it remembers for the receiver.
//! * A caller that is starting sends its own position. The receiver refuses the call if it remembers a higher one.
//!
//! A starting node that learns of a higher position from a voter takes itself out of service.
//!
//! Invariants
//! * A node is *starting* until it has caught up with a leader once. Only a starting node can be stopped, so a faulty
//!   peer can't stop a running cluster.
//! * A starting node reports the position at which it started, although its log may grow. Any higher position therefore
//!   comes from an earlier run.
//! * A caller that asks for a vote or sends entries counts as a voter, because the membership in an old copy may not
//!   have it yet.
//! * A position is learned only from a reply at the member's address, never from a call, which a clone could make.
//! * A position belongs to one cluster and one incarnation. It is kept even if the node seems to have left the cluster,
//!   because the membership is empty until Raft has started.
//!
//! Not here: the calls (`envelope.rs`), and a leader's own detection of lost entries (`lost_entries.rs`).

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use jangbu_raft_store::{identity::SideFile, panics::poisoned};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::peers::identity::Identity;

pub struct LogPositions {
    identity: Arc<Identity>,
    /// The end of this node's log when the node started, or 0 if the node isn't starting.
    own_at_start: AtomicU64,
    /// The highest position that each peer has reported, by node id.
    peers: Mutex<BTreeMap<u64, Remembered>>,
    changed: Notify,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Remembered {
    incarnation: [u8; 16],
    position: u64,
}

/// The contents of the side file, in JSON.
#[derive(Serialize, Deserialize)]
struct Stored {
    cluster_id: Option<[u8; 16]>,
    peers: BTreeMap<u64, Remembered>,
}

impl LogPositions {
    /// Loads the positions that this node has stored for its present cluster.
    pub fn new(identity: Arc<Identity>) -> Self {
        let file = identity.side_file(SideFile::LogPositions).unwrap_or_default();
        let peers = match serde_json::from_slice::<Stored>(file) {
            Ok(stored) if stored.cluster_id == identity.cluster_id() => stored.peers,
            _ => BTreeMap::new(),
        };
        Self { identity, own_at_start: AtomicU64::new(0), peers: Mutex::new(peers), changed: Notify::new() }
    }

    /// Notes that this node is starting with a log that ends at `position`.
    pub fn start_at(&self, position: u64) {
        self.own_at_start.store(position, Ordering::SeqCst);
    }

    /// Notes that this node has caught up, and so is no longer starting.
    pub fn note_caught_up(&self) {
        self.own_at_start.store(0, Ordering::SeqCst);
    }

    /// Returns the position at which this node started, or `None` if it isn't starting.
    pub fn own_at_start(&self) -> Option<u64> {
        Some(self.own_at_start.load(Ordering::SeqCst)).filter(|position| *position > 0)
    }

    /// Returns the reason why this node must stop, if it is starting and the voter `peer` remembers a longer log.
    pub fn rollback(&self, peer: u64, remembered: u64) -> Option<String> {
        let own = self.own_at_start().filter(|own| *own < remembered)?;
        let this = self.identity.node_id;
        Some(format!(
            "node {this} has lost the end of its log, which ends at byte {own}, although node {peer} has seen it reach \
             byte {remembered}: its data directory has been rolled back, for example by a restore from a disk \
             snapshot. It must not vote again under its old id: start it with a new node_id and an empty data_dir, and \
             run: jangbu node replace {this} PEER (its peer address). If too few voters remain for that, see \
             \"Disk snapshots\" in docs/operating/recovery.md"
        ))
    }

    /// Returns the highest position that this incarnation of a peer has reported, or 0 if it has reported none.
    pub fn of_peer(&self, node_id: u64, incarnation: &[u8; 16]) -> u64 {
        match self.lock().get(&node_id) {
            Some(remembered) if remembered.incarnation == *incarnation => remembered.position,
            _ => 0,
        }
    }

    /// Remembers the position that this incarnation of a peer has reported, unless it has reported a higher one.
    pub fn remember(&self, node_id: u64, incarnation: [u8; 16], position: u64) {
        if position > self.of_peer(node_id, &incarnation) {
            self.lock().insert(node_id, Remembered { incarnation, position });
            self.changed.notify_one();
        }
    }

    /// Stores the positions whenever they have changed. Never returns.
    pub async fn keep_stored(self: Arc<Self>) {
        loop {
            self.changed.notified().await;
            let stored = Stored { cluster_id: self.identity.cluster_id(), peers: self.lock().clone() };
            let json = serde_json::to_vec(&stored).expect("numbers can always be encoded");
            if let Err(error) = self.identity.write_side_file(SideFile::LogPositions, json).await {
                tracing::warn!(%error, "failed to store the log positions of the other members");
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Remembered>> {
        self.peers.lock().unwrap_or_else(poisoned)
    }
}
