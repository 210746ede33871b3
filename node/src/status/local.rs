//! A snapshot of this node: its Raft state, its storage, its clock and its settings.
//!
//! Not here: what these facts mean for readiness (`health.rs`) and for the leadership (`leadership/policy.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use jangbu_proto::cluster::v1::Problem;
use jangbu_raft_store::{Damage, Vote};
use openraft::ServerState;

use super::delays::Delays;
use crate::config::Timings;

#[cfg_attr(test, derive(Default))]
pub struct LocalStatus {
    pub id: u64,
    pub timings: Timings,
    /// The setting `avoid_leadership`.
    pub avoids_leadership: bool,
    pub is_read_replica: bool,
    pub is_in_cluster: bool,
    pub is_draining: bool,
    /// Whether a majority of the nodes disagrees with this node's clock.
    pub is_clock_wrong: bool,
    /// Whether this node can timestamp entries. It can't if its clock is wrong, and has never been confirmed.
    pub has_log_time: bool,
    /// An upper bound of the state's staleness. It is `None` until the node has caught up for the first time.
    pub staleness: Option<Duration>,
    /// False if the writes or the reads that this node forwards to the leader keep failing.
    pub reaches_leader: bool,
    /// Why the leader on another node completes no writes, as that leader has last reported.
    pub leader_fault: Option<String>,
    /// The problems with this node's certificates and keys.
    pub credential_problems: Vec<Problem>,
    pub raft: RaftStatus,
    pub storage: StorageStatus,
    pub delays: Delays,
    pub policy: PolicyStatus,
}

/// The state of Raft. An index is 0 if there is no such entry.
#[derive(Default)]
pub struct RaftStatus {
    pub state: ServerState,
    /// Why the Raft core has stopped, if it has.
    pub stopped_because: Option<String>,
    pub term: u64,
    /// The newest vote in the log, whether or not it is durable.
    pub vote: Option<Vote>,
    pub leader_id: Option<u64>,
    /// The voters, as `quorum.rs` takes them. The list is empty until the node has a membership.
    pub configurations: Vec<BTreeSet<u64>>,
    pub last_index: u64,
    /// The last entry that a quorum has synced.
    pub committed_index: u64,
    /// The last committed entry that this node has in its log.
    pub applicable_index: u64,
    pub applied_index: u64,
    /// How long ago this leader sent the last request that a quorum has answered.
    pub quorum_contact_age: Option<Duration>,
    /// The other voters, if this node leads.
    pub followers: BTreeMap<u64, Follower>,
}

/// What a leader knows about another voter from replicating the log.
#[derive(Default)]
pub struct Follower {
    /// The last entry that the voter has synced.
    pub synced_index: u64,
    /// How long ago this leader sent the last request that the voter has answered.
    pub contact_age: Option<Duration>,
    /// The time that the largest message on its way to the voter may need on a slow link.
    pub transfer_time: Duration,
}

#[derive(Default)]
pub struct StorageStatus {
    /// The last entry that is durable on this node, in the log or in a snapshot.
    pub synced_index: u64,
    /// The number of bytes that were ever appended to the log.
    pub log_position: u64,
    /// How long records have waited without the disk syncing any.
    pub unsynced_for: Duration,
    /// The mean duration of the last few syncs.
    pub sync_time: Duration,
    /// Why the log acknowledges nothing, if files are lost that it can't copy back.
    pub lost_files: Option<String>,
    /// A segment of the log that was truncated or lost.
    pub lost_segment: Option<PathBuf>,
    /// A lost file that the log has recently copied back.
    pub copied_back: Option<PathBuf>,
    pub is_low_on_space: bool,
    /// Whether this node has received the cluster's state.
    pub has_state: bool,
    pub damage: Option<Damage>,
    /// Whether the state is a copy of a peer's state that no majority has confirmed yet.
    pub is_unconfirmed_copy: bool,
}

/// What the leadership policy tells the rest of the node.
#[derive(Clone, Copy, Default)]
pub struct PolicyStatus {
    /// Whether this leader has suspended its heartbeats to force an election.
    pub is_silent: bool,
    /// Whether this node leads, and commits have stalled until a voter has caught up.
    pub is_restoring_quorum: bool,
    /// Whether this node has recently stepped down because it wasn't fit to lead.
    pub is_suspect: bool,
    /// The longest sync of the log during the current election.
    pub election_sync_max: Duration,
}

impl LocalStatus {
    pub fn is_leader(&self) -> bool {
        self.raft.state == ServerState::Leader
    }

    /// Returns the current term, if this node leads in it.
    pub fn led_term(&self) -> Option<u64> {
        self.is_leader().then_some(self.raft.term)
    }

    pub fn is_voter(&self) -> bool {
        self.raft.configurations.iter().any(|voters| voters.contains(&self.id))
    }

    /// Returns whether a quorum has answered this leader within the longest election timeout.
    pub fn has_quorum_contact(&self) -> bool {
        self.raft.quorum_contact_age.is_some_and(|age| age < self.timings.election_max)
    }

    /// Returns whether a voter is this leader, or has recently responded to it.
    pub fn responds(&self, voter: u64) -> bool {
        let contact_age = self.raft.followers.get(&voter).and_then(|follower| follower.contact_age);
        voter == self.id || contact_age.is_some_and(|age| age < self.timings.takeover_max())
    }

    /// Returns the voters that don't respond to this leader.
    pub fn unreachable_voters(&self) -> BTreeSet<u64> {
        self.raft.followers.keys().copied().filter(|id| !self.responds(*id)).collect()
    }

    /// Returns the last entry that this leader knows a voter to have synced.
    pub fn synced_index_of(&self, voter: u64) -> u64 {
        if voter == self.id {
            return self.storage.synced_index;
        }
        self.raft.followers.get(&voter).map_or(0, |follower| follower.synced_index)
    }
}
