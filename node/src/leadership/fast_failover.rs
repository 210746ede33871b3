//! Starts an election as soon as the leader's process has died, without waiting for the leader's lease to expire.
//!
//! The *lease* is the period after each message from the leader during which a follower refuses to vote for another
//! node.
//!
//! Whenever a connection to this node's peer port ends, the node checks on the leader:
//!
//! 1. The node tries to connect to the leader. Unless the connection is refused, the node does nothing more, and the
//!    lease stays in force.
//! 2. If the connection is refused, the leader's process has died. The node *drops* the lease: it treats the lease as
//!    expired, so that it can vote for another node.
//! 3. The node starts an election. Each voter first waits for a different length of time, to avoid a split vote.
//!
//! This works because the kernel closes a dead process's connections and refuses new ones within milliseconds. Other
//! failures, such as a power cut, a network partition or a hanging process, give no such signal. They are detected only
//! when the lease and the election timeout expire ([`Timings`](crate::config::Timings)).
//!
//! Invariants
//! * Safety never depends on the lease, because elections and linearizable reads both need a quorum. Dropping a lease
//!   too early can depose a healthy leader, but can't lose a committed entry.
//! * One mistaken node can't depose a healthy leader. A node drops the lease only for itself, and a pre-vote needs a
//!   quorum of nodes that have each dropped the lease or seen it expire.
//! * If the leader or the term changes while the node is trying to connect, a refused connection is ignored.
//!
//! Not here: elections (openraft), the transfer of the leadership at shutdown (`node.rs`).

use std::{io::ErrorKind, sync::Arc};

use jangbu_proto::entry::NodeInfo;
use jangbu_raft_store::{Raft, TypeConfig, Vote};
use openraft::{async_runtime::WatchReceiver, errors::Fatal, raft::TransferLeaderRequest};
use tokio::{
    io::AsyncReadExt,
    time::{sleep, timeout},
};

use crate::peers::Peers;

/// The most attempts to start an election. Other voters refuse their votes until they too notice the leader's death.
const ATTEMPTS_MAX: u32 = 8;

/// Checks whether the leader's process is gone whenever a connection to this node's peer port ends.
pub(super) async fn watch(raft: Raft, peers: Arc<Peers>, avoids_leadership: bool) {
    let probe = LeaderProbe { raft, peers, avoids_leadership };
    loop {
        probe.peers.common.connection_ended.notified().await;
        // An error: Raft has stopped, and the node ends with the cause (`node.rs`).
        if probe.replace_dead_leader().await.is_err() {
            return;
        }
    }
}

/// The most probes of the leader's port. If the port accepts and closes that many connections, its process is alive.
const PROBES_MAX: u32 = 8;

/// The leadership of one node in one term, as this node knows it.
struct LeaderTerm {
    id: u64,
    vote: Vote,
    leader: NodeInfo,
    /// This node's position among the remaining voters. A node that avoids the leadership comes after all others.
    turn: u32,
}

struct LeaderProbe {
    raft: Raft,
    peers: Arc<Peers>,
    avoids_leadership: bool,
}

impl LeaderProbe {
    /// Drops the leader's lease and starts elections, if another node leads and its process is gone.
    async fn replace_dead_leader(&self) -> Result<(), Fatal<TypeConfig>> {
        let Some(term) = self.leader_term() else { return Ok(()) };
        if !self.is_gone(&term.leader).await {
            return Ok(());
        }
        tracing::info!(leader = term.id, "the leader's process has exited");
        // openraft drops a lease only when the leadership is transferred: here, nominally, to the dead leader itself.
        let given_up = TransferLeaderRequest::new(term.vote, term.id, None);
        let _ = self.raft.handle_transfer_leader(given_up).await?;
        // Candidates at the same moment would split the votes.
        let turn = self.peers.common.timings.heartbeat;
        sleep(turn * term.turn).await;
        for _ in 0..ATTEMPTS_MAX {
            // The metrics show a new vote only after its sync, and a further attempt would interrupt that election.
            if self.raft.with_raft_state(|state| *state.vote_ref()).await? != term.vote {
                break;
            }
            self.raft.trigger().elect(true).await?;
            sleep(turn / 4).await;
        }
        Ok(())
    }

    /// Returns the current leader's term. Returns `None` if no other node leads, or if this node isn't a voter.
    fn leader_term(&self) -> Option<LeaderTerm> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.current_leader.filter(|id| *id != metrics.id)?;
        let membership = &metrics.membership_config;
        let position = membership.voter_ids().filter(|voter| *voter != id).position(|voter| voter == metrics.id)?;
        let skipped_turns = if self.avoids_leadership { membership.voter_ids().count() - 1 } else { 0 };
        let turn = (position + skipped_turns) as u32;
        let leader = self.peers.present(id, membership.membership().get_node(&id)?).into_owned();
        Some(LeaderTerm { id, vote: metrics.vote, leader, turn })
    }

    /// Returns whether the leader's machine refuses connections, because no process listens.
    async fn is_gone(&self, leader: &NodeInfo) -> bool {
        let timings = &self.peers.common.timings;
        for _ in 0..PROBES_MAX {
            let mut io = match timeout(timings.connect_timeout, self.peers.connect(&leader.peer_address)).await {
                Ok(Ok(io)) => io,
                Ok(Err(error)) => return error.kind() == ErrorKind::ConnectionRefused,
                Err(_no_answer) => return false,
            };
            // The kernel closes a process's connections before its listener: an accepted connection may still end at
            // once.
            match timeout(timings.heartbeat, io.read_u8()).await {
                Ok(Err(_hung_up)) => {}
                Ok(Ok(_greeting)) => return false,
                Err(_silence) => return false,
            }
        }
        false
    }
}
