//! Records which peers have accepted this node as their leader, and since when: the proof that a linearizable read needs.
//!
//! openraft keeps such a record, too, but matches responses to requests by log id. A notice of a commit has the log id of the entry
//! before it, so the late response to that entry counts as one to the notice, and can confirm a leader that was replaced in between
//! (docs/internals/decisions/0026). Here each response counts for its own request alone.
//!
//! Not here: the reads (`group/read_index.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use jangbu_raft_store::{LeaderId, TypeConfig, Vote, panics::poisoned};
use openraft::raft::{StreamAppendError, StreamAppendResult};

#[derive(Default)]
pub struct Acknowledgements {
    clock: AtomicU64,
    /// By peer.
    latest: Mutex<BTreeMap<u64, Sent>>,
}

/// A reading of a logical clock: unlike two instants, no two are equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(u64);

/// A heartbeat or a request with entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sent {
    leader: LeaderId,
    at: Moment,
}

impl Acknowledgements {
    pub fn now(&self) -> Moment {
        Moment(self.clock.fetch_add(1, Ordering::SeqCst))
    }

    /// To be called before a request leaves.
    pub fn sending(&self, vote: &Vote) -> Sent {
        Sent { leader: vote.leader_id, at: self.now() }
    }

    pub fn answered(&self, peer: u64, sent: Sent, result: &StreamAppendResult<TypeConfig>) {
        if matches!(result, Ok(_) | Err(StreamAppendError::Conflict(_))) {
            let mut latest = self.latest.lock().unwrap_or_else(poisoned);
            latest.entry(peer).and_modify(|latest| *latest = sent.max(*latest)).or_insert(sent);
        }
    }

    /// The peers that still followed `leader` after that moment.
    pub fn followers(&self, leader: LeaderId, since: Moment) -> BTreeSet<u64> {
        let latest = self.latest.lock().unwrap_or_else(poisoned);
        latest.iter().filter(|(_, sent)| sent.leader == leader && sent.at > since).map(|(peer, _)| *peer).collect()
    }
}
